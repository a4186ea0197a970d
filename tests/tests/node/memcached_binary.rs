//! Memcached clients that speak the binary protocol, and the tools that list keys. The head of `memcached.rs` lists the
//! variables.

use larder_testing::{Random, seed, setting};
use larder_tests::cluster::Cluster;
use larder_tests::memcached::{MemcachedClient, MemcachedServer, Packet};
use larder_tests::{Node, free_address, wait_until};
use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;

const GET: u8 = 0x00;
const SET: u8 = 0x01;
const GETKQ: u8 = 0x0d;
const SETQ: u8 = 0x11;

fn start() -> (Node, SocketAddr) {
    let address = free_address();
    (Node::start_with(&[("--memcached-port", &address.port().to_string())]), address)
}

fn get(opcode: u8, key: &str) -> Packet {
    Packet { opcode, key: key.into(), ..Packet::default() }
}

fn set(opcode: u8, key: &str, value: &[u8]) -> Packet {
    Packet { extras: vec![0; 8], value: value.to_vec(), ..get(opcode, key) }
}

/// A random request. A CAS value of 1 stands for the last one of its key.
fn request(random: &mut Random) -> Packet {
    let key = format!("key \r\n{}", random.below(6));
    let ttl = [0u32, 1000][random.below(2)].to_be_bytes().to_vec();
    let len = if random.percent(3) { 40_000 } else { random.below(30) };
    let value = vec![random.below(256) as u8; len];
    let cas = u64::from(random.percent(30));
    let (kind, choice) = (random.below(10), random.below(60));
    let pick = |opcodes: &[u8]| get(opcodes[choice % opcodes.len()], &key);
    match kind {
        0..3 => pick(&[0x00, 0x09, 0x0c, 0x0d]),
        3 => Packet { extras: ttl, ..pick(&[0x1c, 0x1d, 0x1e, 0x23, 0x24]) },
        4..7 => {
            let extras = [vec![random.below(3) as u8; 4], ttl].concat();
            Packet { extras, value, cas, ..pick(&[0x01, 0x02, 0x03, 0x11, 0x12, 0x13]) }
        }
        7 => Packet { value, cas, ..pick(&[0x0e, 0x0f, 0x19, 0x1a]) },
        8 => Packet { cas, ..pick(&[0x04, 0x14]) },
        _ => {
            // Counters have keys of their own, and never get shorter: memcached pads a number that does.
            let ttl = if random.percent(50) { vec![0xff; 4] } else { ttl };
            let extras = [3u64.to_be_bytes().to_vec(), 50_000_000u64.to_be_bytes().to_vec(), ttl].concat();
            let key = format!("counter:{}", random.below(30)).into_bytes();
            Packet { key, extras, cas, ..pick(&[0x05, 0x06, 0x15, 0x16]) }
        }
    }
}

#[test]
#[cfg_attr(missing = "memcached", ignore = "needs memcached")]
fn random_packets_have_the_responses_of_memcached() {
    let memcached = MemcachedServer::start();
    if Node::larder().is_none() {
        return;
    }
    let (_node, address) = start();
    let mut sides =
        [address, memcached.address()].map(|to| (MemcachedClient::connect(to), HashMap::<Vec<u8>, u64>::new()));
    let mut random = Random::new(seed());
    for number in 0..setting("LARDER_TEST_COMMANDS").unwrap_or(3_000) {
        let request = request(&mut random);
        let [seen, expected] = sides.each_mut().map(|(client, last_cas)| {
            // Without one, a value that neither server has handed out.
            let cas = request.cas * last_cas.get(&request.key).copied().unwrap_or(4_000_000_000);
            let mut responses = client.exchange(&[Packet { cas, ..request.clone() }]);
            for response in responses.iter_mut().filter(|response| response.cas != 0) {
                last_cas.insert(request.key.clone(), std::mem::replace(&mut response.cas, 1));
            }
            responses
        });
        assert_eq!(seen, expected, "request {number}: {request:?}");
    }
}

#[test]
fn a_long_value_needs_no_byte_after_it() {
    if Node::larder().is_none() {
        return;
    }
    let (mut node, address) = start();
    let mut client = MemcachedClient::connect(address);
    for len in [0, 16_000, 70_000, 3_000_000] {
        let value: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        client.send(&set(SET, "a", &value).encode());
        assert_eq!(client.read_packet().status, 0);
        assert!(client.exchange(&[get(GET, "a")])[0].value == value, "a value of {len} bytes was damaged");
    }
    assert_eq!(node.int("STRLEN a"), 3_000_000);
}

#[test]
fn a_binary_client_waits_for_a_lease() {
    if Node::larder().is_none() {
        return;
    }
    let (mut node, address) = start();
    node.check("CACHE.RULE SET page: lease on lease-time 120s lease-wait 120s", "OK");
    let mut loader = MemcachedClient::connect(address);
    loader.send(&get(GET, "page:1").encode());
    assert_eq!(loader.read_packet().status, 1);
    let mut reader = MemcachedClient::connect(address);
    reader.send(&get(GET, "page:1").encode());
    wait_until("the second client waits", || node.info_number("blocked_clients") == 1);
    assert_eq!(loader.exchange(&[set(SET, "page:1", b"value")])[0].status, 0);
    assert_eq!(reader.read_packet().value, b"value");
}

#[test]
fn packets_dumps_and_delayed_flushes_reach_the_whole_cluster() {
    if Node::larder().is_none() {
        return;
    }
    let mut cluster = Cluster::prepare(2, &[("--cluster-replicas", "0")]);
    let address = free_address();
    cluster.set(0, "--memcached-port", &address.port().to_string());
    cluster.run_all();
    cluster.wait_until_healthy();
    let mut binary = MemcachedClient::connect(address);
    let keys: Vec<String> = (0..1000).map(|number| format!("key-{number}")).collect();
    let sets: Vec<Packet> = keys.iter().map(|key| set(SETQ, key, b"value")).collect();
    assert_eq!(binary.exchange(&sets), Vec::<Packet>::new());
    let gets: Vec<Packet> = keys.iter().map(|key| get(GETKQ, key)).collect();
    let found: Vec<String> =
        binary.exchange(&gets).into_iter().map(|hit| String::from_utf8(hit.key).unwrap()).collect();
    assert_eq!(found, keys);

    let mut text = MemcachedClient::connect(address);
    let dump = String::from_utf8(text.call(b"lru_crawler metadump all\r\n")).unwrap();
    let listed: BTreeSet<&str> = dump.split_whitespace().filter_map(|word| word.strip_prefix("key=")).collect();
    assert_eq!(listed, keys.iter().map(String::as_str).collect::<BTreeSet<&str>>());
    text.check("flush_all 1", "OK");
    wait_until("all shards have flushed", || binary.exchange(&gets).is_empty());
}
