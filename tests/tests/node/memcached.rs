//! Memcached clients on `memcached-port`.
//!
//! * `LARDER_TEST_MEMCACHED=/path/to/memcached` names the memcached to compare with, if there is none on the PATH.
//! * `LARDER_TEST_REPLAY=7` sends the same commands again. `LARDER_TEST_COMMANDS=200000` sends more.

use larder_testing::{Random, seed, setting};
use larder_tests::cluster::Cluster;
use larder_tests::memcached::{MemcachedClient, MemcachedServer};
use larder_tests::{Launch, Node, free_address, wait_until};
use std::collections::HashMap;
use std::net::SocketAddr;

/// A node with a port for memcached clients.
fn start(flags: &[(&str, &str)]) -> (Node, SocketAddr) {
    let address = free_address();
    let port = address.port().to_string();
    let flags: Vec<_> = [("--memcached-port", &port[..])].into_iter().chain(flags.iter().copied()).collect();
    (Node::start_with(&flags), address)
}

/// A command with its data, and the key that it names. `{cas}` stands for the last CAS value of that key.
fn command(random: &mut Random) -> (String, String) {
    // Counters have keys of their own, and never get shorter: memcached pads a number that does.
    let key = format!("key:{}", random.below(8));
    let counter = format!("counter:{}", random.below(3));
    let len = if random.percent(3) { 5_000 } else { random.below(30) };
    let data: String = (0..len).map(|_| char::from(b' ' + random.below(90) as u8)).collect();
    let (flags, ttl) =
        (random.pick(&["0", "1", "4294967295"]).to_owned(), random.pick(&["0", "0", "1000", "-1"]).to_owned());
    let quiet = random.pick(&["", "", "", " noreply"]);
    let line = match random.below(22) {
        0..4 => format!("get {key}"),
        4 => format!("get {key} key:1 key:2 missing"),
        5 | 6 => format!("gets {key}"),
        7 => format!("gat {ttl} {key}"),
        8 | 9 => format!("set {key} {flags} {ttl} {len}{quiet}\r\n{data}"),
        10 => format!("{} {key} {flags} {ttl} {len}{quiet}\r\n{data}", random.pick(&["add", "replace"])),
        11 => format!("{} {key} 0 0 {len}{quiet}\r\n{data}", random.pick(&["append", "prepend"])),
        12 => format!("cas {key} {flags} 0 {len} {{cas}}{quiet}\r\n{data}"),
        13 => format!("delete {key}{quiet}"),
        14 => format!("touch {key} {ttl}{quiet}"),
        15 => return (format!("{} {counter} {}{quiet}", random.pick(&["incr", "decr"]), random.below(10)), counter),
        16 => return (format!("set {counter} 0 0 8{quiet}\r\n50000000"), counter),
        17 => {
            let flags = random.pick(&["v", "v c t f s k O1", "c", "q v", "s", "t T1000 f", "v k q O2"]);
            return (format!("mg {key} {flags}"), key);
        }
        18 | 19 => {
            let flags = random.pick(&[
                "",
                " c",
                " F5 T1000 k",
                " ME",
                " MR",
                " MA",
                " MP q",
                " C{cas}",
                " C{cas} MR c O3",
                " q k",
            ]);
            format!("ms {key} {len}{flags}\r\n{data}")
        }
        20 => format!("md {key}{}", random.pick(&["", " q", " C{cas} k", " O4 k"])),
        _ => {
            let flags = random.pick(&["v", "D5 v t", "MD D3 v", "q", "N0 J50000000 v", "k O5"]);
            return (format!("ma {counter} {flags}"), counter);
        }
    };
    (line, key)
}

/// One of the two servers, with the last CAS value that it has returned for each key.
struct MemcachedSide {
    client: MemcachedClient,
    last_cas: HashMap<String, String>,
}

impl MemcachedSide {
    fn new(address: SocketAddr) -> MemcachedSide {
        MemcachedSide { client: MemcachedClient::connect(address), last_cas: HashMap::new() }
    }

    /// Sends a command, and returns the reply without what may differ: CAS values, and the seconds of a TTL.
    fn call(&mut self, (command, key): &(String, String)) -> String {
        // Without one, a value that neither server has handed out.
        let cas = self.last_cas.get(key).map_or("4000000000", |cas| cas);
        let reply = self.client.call(format!("{}\r\n", command.replace("{cas}", cas)).as_bytes());
        let reply = String::from_utf8_lossy(&reply).into_owned();
        let (first, rest) = reply.split_once("\r\n").unwrap_or((&reply, ""));
        let mut words: Vec<&str> = first.split(' ').collect();
        let place = match words[0] {
            "VALUE" if words.len() == 5 => Some(4),
            "HD" | "VA" => words.iter().position(|word| is_number(word, 'c')),
            _ => None,
        };
        if let Some(place) = place {
            self.last_cas.insert(key.clone(), words[place].trim_start_matches('c').to_owned());
            words[place] = "CAS";
        }
        words.iter_mut().filter(|word| is_number(word, 't')).for_each(|word| *word = "TTL");
        format!("{}\r\n{rest}", words.join(" "))
    }
}

/// Whether a word is a letter and a number, and not the size of a value.
fn is_number(word: &str, letter: char) -> bool {
    word.strip_prefix(letter).is_some_and(|number| number.parse::<u64>().is_ok())
}

#[test]
#[cfg_attr(missing = "memcached", ignore = "needs memcached")]
fn random_commands_have_the_replies_of_memcached() {
    let memcached = MemcachedServer::start();
    if Node::larder().is_none() {
        return;
    }
    let (_node, address) = start(&[]);
    let (mut own, mut reference) = (MemcachedSide::new(address), MemcachedSide::new(memcached.address()));
    let mut random = Random::new(seed());
    let mut before = Vec::new();
    for _ in 0..setting("LARDER_TEST_COMMANDS").unwrap_or(5_000) {
        let command = command(&mut random);
        let (seen, expected) = (own.call(&command), reference.call(&command));
        before.push(command.0);
        let recent = &before[before.len().saturating_sub(20)..];
        assert_eq!(seen, expected, "the last of {recent:#?}");
    }
}

#[test]
fn flags_survive_restarts_and_reach_replicas() {
    if Node::larder().is_none() {
        return;
    }
    let home = Launch::new();
    let folder = home.folder().to_str().expect("temporary folders have plain names");
    let flags = [("--dir", folder), ("--save", "3600 1")];
    let (mut node, address) = start(&flags);
    let mut client = MemcachedClient::connect(address);
    client.check("set a 7 0 1|x", "STORED");
    client.check("set b 8 1000 1|1", "STORED");
    node.check("SET plain value", "OK");
    node.terminate();
    assert!(node.wait_for_exit().success());
    let (mut node, address) = start(&flags);
    let mut client = MemcachedClient::connect(address);
    client.check("get a b plain", "VALUE a 7 1|x|VALUE b 8 1|1|VALUE plain 0 5|value|END");

    let primary = format!("127.0.0.1 {}", node.address().port());
    let (mut replica, replica_address) = start(&[("--replicaof", &primary)]);
    wait_until("the replica has the snapshot", || replica.info("master_link_status").as_deref() == Some("up"));
    client.check("set c 9 0 1|y", "STORED");
    client.check("incr b 1", "2");
    client.check("prepend a 0 0 1|w", "STORED");
    client.check("touch a 500", "TOUCHED");
    // This connection waits for its own write, which follows the others.
    node.check("SET last 1", "OK");
    node.check("WAIT 1 0", "1");
    let mut reader = MemcachedClient::connect(replica_address);
    reader.check("get a b c", "VALUE a 7 2|wx|VALUE b 8 1|2|VALUE c 9 1|y|END");
    reader.check("set a 0 0 1|x", "SERVER_ERROR READONLY You can't write against a read only replica.");
    replica.check_ttl("a", 500);
}

#[test]
fn commands_for_other_nodes_are_forwarded() {
    if Node::larder().is_none() {
        return;
    }
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "0")]);
    let address = free_address();
    cluster.set(0, "--memcached-port", &address.port().to_string());
    cluster.run_all();
    cluster.wait_until_healthy();
    let mut client = MemcachedClient::connect(address);
    let keys: Vec<String> = (0..60).map(|number| format!("key:{number}")).collect();
    for key in &keys {
        client.check(&format!("set {key} 3 0 5|value"), "STORED");
    }
    let values: String = keys.iter().map(|key| format!("VALUE {key} 3 5|value|")).collect();
    client.check(&format!("get {}", keys.join(" ")), &format!("{values}END"));
    client.check("get missing:1 missing:2 missing:3 missing:4", "END");
    for key in &keys {
        client.check(&format!("mg {key} v f"), "VA 5 f3|value");
        cluster.client(cluster.primary_of(key)).check(&format!("GET {key}"), "value");
    }
    let lists: Vec<String> = (0..20).map(|number| format!("list:{number}")).collect();
    for list in &lists {
        cluster.client(cluster.primary_of(list)).check(&format!("RPUSH {list} a"), "1");
    }
    client.check("flush_all", "OK");
    client.check(&format!("get {}", keys.join(" ")), "END");
    for list in &lists {
        cluster.client(cluster.primary_of(list)).check(&format!("LLEN {list}"), "1");
    }
}

#[test]
fn the_reply_to_an_invalidation_waits_like_that_of_any_write() {
    if Node::larder().is_none() {
        return;
    }
    let (mut node, address) = start(&[("--durability-timeout", "1")]);
    node.check("MSET a 1 b 2", "OK");
    node.check("CONFIG SET durability replica", "OK");
    let mut client = MemcachedClient::connect(address);
    for command in ["md a\r\n", "md b I\r\n"] {
        let reply = String::from_utf8(client.call(command.as_bytes())).expect("the reply is text");
        assert!(reply.contains("NOTDURABLE"), "{command}: {reply}");
    }
}

#[test]
fn flushed_strings_stay_deleted_after_a_crash() {
    if Node::larder().is_none() {
        return;
    }
    let home = Launch::new();
    let folder = home.folder().to_str().expect("temporary folders have plain names");
    let flags = [("--dir", folder), ("--appendonly", "yes"), ("--appendfsync", "always")];
    let (mut node, address) = start(&flags);
    let mut client = MemcachedClient::connect(address);
    node.check("MSET a 1 b 2", "OK");
    node.check("RPUSH jobs a", "1");
    client.check("flush_all", "OK");
    client.check("set b 0 0 1|3", "STORED");
    node.signal("KILL");
    node.wait_for_exit();
    let (mut node, _) = start(&flags);
    node.check("MGET a b", r#"[nil, "3"]"#);
    node.check("LLEN jobs", "1");
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_redis_replica_follows_flush_all() {
    if Node::larder().is_none() {
        return;
    }
    let (mut node, address) = start(&[]);
    node.check("MSET a 1 b 2", "OK");
    node.check("RPUSH jobs a", "1");
    let mut replica = Node::reference(&[]);
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", node.address().port()), "OK");
    wait_until("the replica has the snapshot", || replica.info("master_link_status").as_deref() == Some("up"));
    MemcachedClient::connect(address).check("flush_all", "OK");
    wait_until("the replica has deleted the strings", || replica.int("EXISTS a b") == 0);
    replica.check("LLEN jobs", "1");
}

#[test]
fn a_rule_lets_one_client_load_a_key_while_others_wait() {
    if Node::larder().is_none() {
        return;
    }
    let (mut node, address) = start(&[]);
    node.check("CACHE.RULE SET page: lease on lease-wait 10m lease-time 10m", "OK");
    let (mut first, mut second) = (MemcachedClient::connect(address), MemcachedClient::connect(address));
    first.check("get page:1", "END");
    second.send(b"get page:1\r\n");
    wait_until("the second client waits", || node.info_number("blocked_clients") == 1);
    first.check("set page:1 4 100 5|value", "STORED");
    second.check("version", "VALUE page:1 4 5|value|END|VERSION 1.6.18");
}

#[test]
fn a_value_that_was_loaded_before_a_purge_does_not_stay() {
    if Node::larder().is_none() {
        return;
    }
    let (mut node, address) = start(&[]);
    node.check("CACHE.RULE SET page: lease on lease-time 10m", "OK");
    let mut early = MemcachedClient::connect(address);
    let mut late = MemcachedClient::connect(address);
    for (key, purge, reply) in [("page:1", "delete page:1", "NOT_FOUND"), ("page:2", "flush_all", "OK")] {
        let read = format!("get {key}");
        early.check(&read, "END");
        late.check(purge, reply);
        early.check(&format!("set {key} 4 100 3|old"), "STORED");
        late.check(&read, "END");
        late.check(&format!("set {key} 4 100 3|new"), "STORED");
        early.check(&read, &format!("VALUE {key} 4 3|new|END"));
    }
}

#[test]
fn values_of_all_sizes_pass_while_many_clients_read() {
    if Node::larder().is_none() {
        return;
    }
    let (mut node, address) = start(&[]);
    let value = |len: usize| (0..len).map(|at| (at * 7 % 251) as u8).collect::<Vec<u8>>();
    let sizes = [0, 1, 100, 4_000, 4_160, 16_000, 16_384, 70_000, 300_000, 3_000_000];
    let mut clients: Vec<_> = (0..30).map(|_| MemcachedClient::connect(address)).collect();
    for (number, &len) in sizes.iter().enumerate() {
        let command = [format!("set k{number} 1 0 {len}\r\n").as_bytes(), &value(len), b"\r\n"].concat();
        assert_eq!(clients[number].call(&command), b"STORED\r\n");
    }
    let line: String = (0..sizes.len()).map(|number| format!(" k{number}")).collect();
    // All requests arrive before the first reply is read, so most replies wait for their clients.
    clients.iter_mut().for_each(|client| client.send(format!("get{line}\r\n").as_bytes()));
    let expected: Vec<u8> = sizes.iter().enumerate().fold(Vec::new(), |mut all, (number, &len)| {
        all.extend_from_slice(format!("VALUE k{number} 1 {len}\r\n").as_bytes());
        all.extend_from_slice(&value(len));
        all.extend_from_slice(b"\r\n");
        all
    });
    for client in &mut clients {
        assert!(client.call(b"") == [&expected[..], b"END\r\n"].concat(), "a value was damaged");
    }
    assert_eq!(node.text("CLIENT LIST").matches("lib-name=memcached").count(), 30);
    assert!(node.call_words(&["GET", "k9"]).as_bytes().is_some_and(|bytes| *bytes == value(3_000_000)));
}

#[test]
fn the_password_and_the_limit_of_clients_hold_on_this_port() {
    if Node::larder().is_none() {
        return;
    }
    let (_node, address) = start(&[("--requirepass", "secret"), ("--maxclients", "3")]);
    let mut client = MemcachedClient::connect(address);
    client.send(b"get a\r\nset x 0 0 9\r\nme secret\r\nset a 0 0 1\r\nx\r\nquit\r\n");
    assert_eq!(client.read_to_end(), "CLIENT_ERROR unauthenticated\r\nSTORED\r\nSTORED\r\n");
    let (mut node, address) = start(&[("--maxclients", "2")]);
    let _first = MemcachedClient::connect(address);
    wait_until("the client is listed", || node.info_number("connected_clients") == 2);
    assert_eq!(MemcachedClient::connect(address).read_to_end(), "ERROR Too many open connections\r\n");
}

#[test]
fn other_protocols_get_a_clear_log_line() {
    if Node::larder().is_none() {
        return;
    }
    let (node, address) = start(&[]);
    let mut client = MemcachedClient::connect(address);
    client.send(b"*1\r\n");
    assert_eq!(client.read_to_end(), "");
    wait_until("the log says why", || node.log().contains("it speaks the Redis protocol"));
}

#[test]
fn a_counter_may_have_spaces_around_it() {
    let address = free_address();
    let _node = Node::start_with(&[("--memcached-port", &address.port().to_string())]);
    let mut client = MemcachedClient::connect(address);
    client.check("set n 0 0 3| 1 ", "STORED");
    client.check("incr n 1", "2");
}
