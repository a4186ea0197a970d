//! Cold values are compressed near `maxmemory`, and no client sees a difference.

use larder_client::resp::Reply;
use larder_testing::Random;
use larder_tests::load::requests;
use larder_tests::memcached::MemcachedClient;
use larder_tests::{Launch, Node, TestClient, free_address, wait_until};
use std::ops::Range;

/// Requests that are sent before their replies are read.
const DEPTH: usize = 250;

/// About 2 KB of JSON, which shrinks to less than a third with a dictionary.
fn value(number: usize) -> String {
    let mut random = Random::new(number as u64 + 1);
    let line = |_| {
        let (article, cents) = (random.below(100_000), random.below(10_000));
        format!(r#"{{"article":{article},"price_in_cents":{cents},"currency":"EUR","availability":"in stock"}}"#)
    };
    format!("[{}]", (0..24).map(line).collect::<Vec<_>>().join(","))
}

fn write(client: &mut TestClient, prefix: &str, numbers: Range<usize>) {
    for from in numbers.clone().step_by(DEPTH) {
        let count = DEPTH.min(numbers.end - from);
        client
            .send_raw(requests(count, |at| vec!["SET".to_owned(), format!("{prefix}{}", from + at), value(from + at)]));
        (0..count).for_each(|_| client.expect("OK"));
    }
}

/// Checks the values of the first keys, and returns how many of them exist.
fn count_intact(client: &mut TestClient, prefix: &str, count: usize) -> usize {
    let mut found = 0;
    for from in (0..count).step_by(DEPTH) {
        let numbers = from..count.min(from + DEPTH);
        client.send_raw(requests(numbers.len(), |at| vec!["GET".to_owned(), format!("{prefix}{}", from + at)]));
        for number in numbers {
            let reply = client.connection().receive().expect("a reply arrives");
            if reply != Reply::Null {
                assert_eq!(reply.as_bytes(), Some(value(number).as_bytes()), "{prefix}{number}");
                found += 1;
            }
        }
    }
    found
}

fn is_compressed(client: &mut TestClient, prefix: &str, number: usize) -> bool {
    client.int(&format!("MEMORY USAGE {prefix}{number}")) < value(number).len() as i64
}

#[test]
fn more_keys_fit_and_load_again() {
    const LIMIT: i64 = 24 << 20;
    const KEYS: usize = 24_000;
    if Node::larder().is_none() {
        return;
    }
    let mut node = Node::start_with(&[("--maxmemory", "24mb")]);
    for from in (0..KEYS).step_by(DEPTH) {
        write(&mut node, "order:", from..from + DEPTH);
        wait_until("compression has caught up", || node.info_number("larder_arena_live_bytes") < LIMIT * 3 / 4);
    }
    let plain_keys_max = LIMIT as usize / value(0).len();
    assert!(count_intact(&mut node, "order:", KEYS) > plain_keys_max * 3 / 2);
    assert!(node.info_number("larder_compression_saved_bytes") > LIMIT / 2);
    assert!(node.info_number("larder_compression_dictionaries") > 0);
    node.check("DEBUG RELOAD", "OK");
    assert!(node.int("DBSIZE") as usize > plain_keys_max * 3 / 2);
}

#[test]
fn recorded_commands_are_compressed_while_they_load() {
    const LIMIT: i64 = 16 << 20;
    const KEYS: usize = 17_000;
    if Node::larder().is_none() {
        return;
    }
    let commands = requests(KEYS, |at| vec!["SET".to_owned(), format!("order:{at}"), value(at)]);
    let place = Launch::new().file("appendonly.aof", commands);
    let mut node = Node::start_with(&[
        ("--dir", place.folder().to_str().expect("temporary folders have plain names")),
        ("--appendonly", "yes"),
        ("--maxmemory", "16mb"),
        ("--maxmemory-policy", "noeviction"),
    ]);
    wait_until("the file is loaded", || node.info_number("loading") == 0);
    assert_eq!(count_intact(&mut node, "order:", KEYS), KEYS);
    let peak = node.info_number("used_memory_peak");
    assert!(peak < LIMIT * 3 / 2, "{peak} bytes");
}

#[test]
fn the_setting_is_live_and_rules_exempt_keys() {
    let Some(mut node) = Node::larder() else { return };
    node.check("CONFIG SET compress-values no maxmemory-policy allkeys-larder", "OK");
    node.check("CACHE.RULE SET exempt: compress off", "OK");
    write(&mut node, "order:", 0..3000);
    write(&mut node, "exempt:", 0..3000);
    // The exempt keys alone keep the node near this limit.
    let limit = node.info_number("larder_arena_live_bytes") * 5 / 8;
    node.check(&format!("CONFIG SET maxmemory-policy noeviction maxmemory {limit}"), "OK");
    assert_eq!(node.info_number("larder_compressed_values"), 0);
    node.check("CONFIG SET compress-values yes", "OK");
    wait_until("all other values are compressed", || node.info_number("larder_compressed_values") >= 3000);
    assert!((0..100).all(|at| is_compressed(&mut node, "order:", at) && !is_compressed(&mut node, "exempt:", at)));
    node.check("CACHE.RULE DEL exempt:", "1");
    wait_until("the exemption has ended", || node.info_number("larder_compressed_values") > 3000);
    node.check("CONFIG SET compress-values no", "OK");
    assert_eq!(count_intact(&mut node, "order:", 3000), 3000);
}

#[test]
fn replicas_dumps_and_memcached_clients_get_the_plain_values() {
    if Node::larder().is_none() {
        return;
    }
    let address = free_address();
    let mut node = Node::start_with(&[("--memcached-port", &address.port().to_string())]);
    write(&mut node, "order:", 0..500);
    let (dump, digest) = (node.call("DUMP order:7"), node.text("DEBUG DIGEST"));
    node.check("DEBUG COMPRESS-VALUES", "500");
    assert!(is_compressed(&mut node, "order:", 7));
    assert_eq!((node.call("DUMP order:7"), node.text("DEBUG DIGEST")), (dump, digest));
    let reply = MemcachedClient::connect(address).call(b"get order:7\r\n");
    assert_eq!(
        String::from_utf8_lossy(&reply),
        format!("VALUE order:7 0 {}\r\n{}\r\nEND\r\n", value(7).len(), value(7))
    );

    let mut replica = Node::start();
    replica.check(&format!("REPLICAOF {} {}", node.address().ip(), node.address().port()), "OK");
    wait_until("the replica has the data", || replica.info("master_link_status").as_deref() == Some("up"));
    assert_eq!(count_intact(&mut replica, "order:", 500), 500);
    replica.check("CONFIG SET maxmemory 1mb", "OK");
    wait_until("the replica compresses", || replica.info_number("larder_compressed_values") > 0);
    assert_eq!(count_intact(&mut replica, "order:", 500), 500);
}

#[test]
fn a_hot_value_becomes_plain_and_dictionaries_go_with_their_values() {
    let Some(mut node) = Node::larder() else { return };
    for delete in ["FLUSHALL", "EVAL \"for i = 0, 499 do redis.call('DEL', 'order:' .. i) end\" 0"] {
        write(&mut node, "order:", 0..500);
        node.check("DEBUG COMPRESS-VALUES", "500");
        assert!(node.info_number("larder_compression_dictionary_bytes") > 0);
        for _ in 0..40 {
            count_intact(&mut node, "order:", 1);
        }
        assert!(!is_compressed(&mut node, "order:", 0) && is_compressed(&mut node, "order:", 1));
        node.call(delete);
        wait_until("the dictionary is freed", || node.info_number("larder_compression_dictionary_bytes") == 0);
        assert_eq!(node.info_number("larder_compression_dictionaries"), 0);
    }
}
