//! Standalone clients: any node serves them by forwarding to the key's owner.

use crate::cluster::load::{StopOnDrop, pause};
use crate::cluster::{side_by_side, under_load};
use larder_client::connection::Connection;
use larder_client::resp::Reply;
use larder_testing::{Random, seed};
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::{TestClient, free_address, render, wait_long, wait_until};
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

const FORWARDS: (&str, &str) = ("--routing", "forward");

/// A cluster of three shards without replicas, and a client of its first node.
pub fn three() -> (Cluster, TestClient) {
    let cluster = Cluster::start(3, &[("--cluster-replicas", "0"), FORWARDS]);
    let client = cluster.client(0);
    (cluster, client)
}

/// A key that the first node does not own.
pub fn elsewhere(cluster: &Cluster, name: &str) -> String {
    elsewhere_than(cluster, 0, name)
}

/// A key that `node` does not own.
fn elsewhere_than(cluster: &Cluster, node: usize, name: &str) -> String {
    (0..).map(|number| format!("{name}{number}")).find(|key| cluster.primary_of(key) != node).expect("a number")
}

#[test]
fn a_script_is_known_and_runs_wherever_its_keys_are() {
    let _permit = side_by_side();
    let (cluster, mut client) = three();
    let digest = "4e6d8fc8bb01276962cce5371fa795a7763657ae";
    client.check("SCRIPT LOAD \"return redis.call('get', KEYS[1])\"", digest);
    for node in 0..3 {
        let mut other = cluster.client(node);
        for number in 0..20 {
            other.check(&format!("SET key{number} {node}"), "OK");
            other.check(&format!("EVALSHA {digest} 1 key{number}"), &format!("\"{node}\""));
            other.check(&format!("EVAL \"return redis.call('incr', KEYS[1])\" 1 key{number}"), &(node + 1).to_string());
        }
        other.check("MULTI", "OK");
        other.check_all(&["SET {a}1 1", "EVAL \"return redis.call('incr', KEYS[1])\" 1 {a}1"], "QUEUED");
        other.check("EXEC", "[OK, 2]");
        other.check("EVAL \"return #ARGV\" 0 a b", "2");
    }
    client.check("SCRIPT FLUSH", "OK");
    for node in 0..3 {
        cluster.client(node).check(&format!("SCRIPT EXISTS {digest}"), "[0]");
    }
}

#[test]
fn all_shards_have_the_same_functions_even_new_ones() {
    let _permit = side_by_side();
    let (mut cluster, mut client) = three();
    let code = "#!lua name=lib\nredis.register_function('f', function(keys) return redis.call('INCR', keys[1]) end)";
    assert_eq!(render(&client.call_words(&["FUNCTION", "LOAD", code])), "lib");
    for node in 0..3 {
        let mut other = cluster.client(node);
        for number in 0..20 {
            other.check(&format!("FCALL f 1 key{number}"), &(node + 1).to_string());
        }
    }
    let new = cluster.add();
    cluster.run(new);
    let port = cluster.address(new).port();
    cluster.wait_until("the new shard has slots", |cluster| {
        cluster.status().at(port).is_some_and(|line| line.slot_count() > 0)
    });
    cluster.client(new).check_matches("FUNCTION LIST", "[[\"library_name\", \"lib\", *");
    client.check("FUNCTION DELETE lib", "OK");
    for node in [0, 1, 2, new] {
        cluster.client(node).check("FUNCTION LIST", "[]");
    }
}

#[test]
fn any_node_serves_all_keys() {
    let _permit = side_by_side();
    let cluster = Cluster::start(3, &[("--cluster-replicas", "0"), FORWARDS]);
    let mut client = cluster.client(0);
    let keys: Vec<String> = (0..300).map(|number| format!("key{number}")).collect();
    for (number, key) in keys.iter().enumerate() {
        client.check(&format!("SET {key} {number}"), "OK");
    }
    let mut other = cluster.client(1);
    other.check("GET key123", "\"123\"");
    other.check("MGET key1 key2 nothing key3", r#"["1", "2", nil, "3"]"#);
    other.check("EXISTS key1 key2 nothing key3", "3");
    other.check("DEL key1 key2 nothing", "2");
    other.check("MSET key1 one key2 two key3 three", "OK");
    client.check("MGET key1 key2 key3", r#"["one", "two", "three"]"#);
    client.check("DBSIZE", "300");
    let Reply::Array(found) = client.call("KEYS key*") else { panic!("it is an array") };
    assert_eq!(found.len(), 300);
    let (mut cursor, mut seen) = ("0".to_owned(), std::collections::BTreeSet::new());
    loop {
        let reply = client.call(&format!("SCAN {cursor} COUNT 20"));
        let [next, Reply::Array(keys)] = reply.as_slice().expect("it is an array") else { panic!("{reply:?}") };
        seen.extend(keys.iter().map(render));
        cursor = String::from_utf8_lossy(next.as_bytes().expect("it is a cursor")).into_owned();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(seen.len(), 300, "a scan goes through all shards");
    assert!(render(&client.call("RANDOMKEY")).contains("key"));
    client.check("WAIT 0 100", "0");
    client.check_matches("SINTERSTORE key1 key2", "CROSSSLOT Keys in request don't hash to the same slot, and *");
    let far = elsewhere(&cluster, "far");
    client.check(&format!("LPUSH {far} x"), "1");
    client.check(&format!("GET {far}"), "WRONGTYPE Operation against a key holding the wrong kind of value");
    client.check("FLUSHALL", "OK");
    other.check("DBSIZE", "0");
}

#[test]
fn a_pipeline_over_all_nodes_is_answered_in_its_order() {
    let _permit = under_load();
    let (cluster, _) = three();
    let mut random = Random::new(seed());
    let mut connection = Connection::open(cluster.address(2)).expect("the node listens");
    let mut counts = vec![0i64; 200];
    for _ in 0..20 {
        let (mut requests, mut expected) = (Vec::new(), Vec::new());
        for _ in 0..1000 {
            let (one, other) = (random.below(counts.len()), random.below(counts.len()));
            let name = |number: usize| format!("count{number}");
            match random.below(6) {
                0..3 => {
                    counts[one] += 1;
                    requests.push(vec!["INCR".to_owned(), name(one)]);
                    expected.push(counts[one].to_string());
                }
                3 => {
                    requests.push(vec!["INCRBY".to_owned(), name(one), "0".to_owned()]);
                    expected.push(counts[one].to_string());
                }
                4 if one != other => {
                    (counts[one], counts[other]) = (7, 8);
                    requests.push(vec!["MSET".to_owned(), name(one), "7".to_owned(), name(other), "8".to_owned()]);
                    expected.push("OK".to_owned());
                }
                _ => {
                    requests.push(vec!["ECHO".to_owned(), name(one)]);
                    expected.push(name(one));
                }
            }
        }
        let replies = connection.pipeline(&requests).expect("they are answered");
        for ((request, reply), expected) in requests.iter().zip(&replies).zip(&expected) {
            assert_eq!(render(reply).trim_matches('"'), expected, "{request:?}");
        }
    }
}

#[test]
fn transactions_and_waits_reach_other_nodes() {
    let _permit = side_by_side();
    let (cluster, mut client) = three();
    let far = elsewhere(&cluster, "far");
    let mut other = cluster.client(1);
    for (interferes, expected) in [(false, r#"[OK, "a"]"#), (true, "nil")] {
        client.check(&format!("WATCH {far}"), "OK");
        if interferes {
            other.check(&format!("SET {far} b"), "OK");
        }
        client.check("MULTI", "OK");
        client.check(&format!("SET {far} a"), "QUEUED");
        client.check(&format!("GET {far}"), "QUEUED");
        client.check("EXEC", expected);
    }
    let list = elsewhere(&cluster, "list");
    client.send(&format!("BLPOP {list} 0"));
    let owner = cluster.primary_of(&list);
    cluster.wait_until("a client is blocked", |cluster| {
        cluster.client(owner).text("INFO clients").contains("blocked_clients:1")
    });
    other.check(&format!("RPUSH {list} x"), "1");
    client.expect(&format!("[\"{list}\", \"x\"]"));
    client.check(&format!("BLPOP {list} 0.05"), "nil");
    // A client that disconnects while blocked pops nothing.
    client.send(&format!("BLPOP {list} 0"));
    cluster.wait_until("a client is blocked", |cluster| {
        cluster.client(owner).text("INFO clients").contains("blocked_clients:1")
    });
    drop(client);
    cluster.wait_until("no client is blocked", |cluster| {
        cluster.client(owner).text("INFO clients").contains("blocked_clients:0")
    });
    other.check(&format!("RPUSH {list} y"), "1");
    other.check(&format!("LRANGE {list} 0 -1"), r#"["y"]"#);
    let mut waiting = cluster.client(0);
    let id = waiting.int("CLIENT ID");
    waiting.send(&format!("BLPOP {far}0 0"));
    wait_long(WAIT_MAX, "the client is unblocked", || {
        let unblocked = cluster.client(0).int(&format!("CLIENT UNBLOCK {id} ERROR"));
        (unblocked == 1, unblocked.to_string())
    });
    waiting.expect("UNBLOCKED client unblocked via CLIENT UNBLOCK");
}

#[test]
fn messages_reach_the_subscribers_of_every_node() {
    let _permit = side_by_side();
    let cluster = Cluster::start(4, &[("--cluster-replicas", "1"), FORWARDS]);
    let mut subscribers: Vec<TestClient> = (0..4).map(|node| cluster.client(node)).collect();
    for subscriber in &mut subscribers {
        subscriber.check("SUBSCRIBE news", r#"["subscribe", "news", 1]"#);
    }
    for publisher in 0..4 {
        let receivers = cluster.client(publisher).int(&format!("PUBLISH news from{publisher}"));
        assert!(receivers >= 1, "{receivers}");
        for subscriber in &mut subscribers {
            subscriber.expect(&format!(r#"["message", "news", "from{publisher}"]"#));
        }
    }
    let mut client = cluster.client(0);
    client.check("MULTI", "OK");
    client.check("PUBLISH news queued", "QUEUED");
    client.check("EXEC", "[4]");
    for subscriber in &mut subscribers {
        subscriber.expect(r#"["message", "news", "queued"]"#);
    }
    let channel = elsewhere(&cluster, "channel");
    let owner = cluster.primary_of(&channel);
    let mut listener = cluster.client(owner);
    listener.check(&format!("SSUBSCRIBE {channel}"), &format!(r#"["ssubscribe", "{channel}", 1]"#));
    client.check(&format!("SPUBLISH {channel} hello"), "1");
    listener.expect(&format!(r#"["smessage", "{channel}", "hello"]"#));
}

#[test]
fn events_invalidations_and_scripts_never_cover_only_one_shard() {
    let _permit = side_by_side();
    let cluster = Cluster::start(3, &[("--cluster-replicas", "0"), FORWARDS, ("--notify-keyspace-events", "E$")]);
    let far = elsewhere(&cluster, "far");
    let mut owner = cluster.client(cluster.primary_of(&far));
    let mut subscriber = cluster.client(0);
    subscriber.check("SUBSCRIBE __keyevent@0__:set", r#"["subscribe", "__keyevent@0__:set", 1]"#);
    owner.check("PUBSUB NUMSUB __keyevent@0__:set", r#"["__keyevent@0__:set", 1]"#);
    owner.check(&format!("SET {far} old"), "OK");
    subscriber.expect(&format!(r#"["message", "__keyevent@0__:set", "{far}"]"#));

    let mut reader = cluster.client(0);
    reader.check_matches("HELLO 3", "*");
    reader.check("CLIENT TRACKING ON", "OK");
    reader.check(&format!("GET {far}"), "old");
    owner.check(&format!("SET {far} new"), "OK");
    wait_until("the key is invalidated", || {
        reader.check("PING", "PONG");
        reader.connection().take_pushes().iter().any(|push| push[0].as_bytes() == Some(b"invalidate"))
    });

    for call in ["'flushdb'", "'keys', '*'"] {
        owner.check_matches(&format!("EVAL \"return redis.call({call})\" 0"), "ERR * only one shard *");
    }
    owner.check("DBSIZE", "1");
}

/// Increments one client's counters through one node and checks each reply. Returns the number of commands and of
/// broken connections.
fn count_on(address: SocketAddr, name: &str, stop: &AtomicBool) -> (usize, usize) {
    let keys = 100;
    let mut counts: Vec<Option<i64>> = vec![Some(0); keys];
    let (mut done, mut breaks, mut random) = (0, 0, Random::new(seed()));
    let mut connection = Connection::open(address).expect("the node listens");
    while !stop.load(Relaxed) {
        pause();
        let chosen: Vec<usize> = (0..20).map(|_| random.below(keys)).collect();
        let requests: Vec<Vec<String>> =
            chosen.iter().map(|key| vec!["INCR".to_owned(), format!("{name}{key}")]).collect();
        match connection.pipeline(&requests) {
            Ok(replies) => {
                for (key, reply) in chosen.iter().zip(&replies) {
                    let count = reply.as_int().unwrap_or_else(|| panic!("{name}{key}: {reply:?}"));
                    if let Some(before) = counts[*key] {
                        assert_eq!(count, before + 1, "{name}{key}: each command is run once");
                    }
                    counts[*key] = Some(count);
                }
                done += chosen.len();
            }
            Err(_) => {
                // Commands without a reply may have run.
                breaks += 1;
                chosen.iter().for_each(|key| counts[*key] = None);
                connection = Connection::open(address).expect("the node listens");
            }
        }
    }
    (done, breaks)
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn no_command_is_lost_or_repeated_while_nodes_join_and_leave() {
    let _permit = under_load();
    let mut cluster = Cluster::start(4, &[("--cluster-replicas", "1"), FORWARDS]);
    cluster.wait_until_healthy();
    let stop = AtomicBool::new(false);
    let sums: Vec<(usize, usize)> = thread::scope(|scope| {
        let _ending = StopOnDrop(&stop);
        let clients: Vec<_> = (0..4)
            .map(|node| {
                let (address, stop) = (cluster.address(node), &stop);
                scope.spawn(move || count_on(address, &format!("client {node} "), stop))
            })
            .collect();
        let slots = |cluster: &Cluster, node: usize| {
            let port = cluster.address(node).port();
            cluster.status().at(port).map_or(0, |line| line.slot_count())
        };
        let primaries = |cluster: &Cluster| -> Vec<usize> {
            cluster.status().primaries().iter().map(|line| cluster.at_port(line.port)).collect()
        };
        let before = primaries(&cluster);
        let new = [cluster.add(), cluster.add()];
        new.iter().for_each(|node| cluster.run(*node));
        // If the nodes join one after the other, the first may replace a replica, which then leads the new shard.
        let new_primary = |cluster: &Cluster| primaries(cluster).into_iter().find(|node| !before.contains(node));
        cluster.wait_until("a third shard has its share", |cluster| {
            new_primary(cluster).is_some_and(|node| slots(cluster, node) >= 5461)
        });
        let leader = new_primary(&cluster).expect("it was just seen");
        cluster.wait_until_healthy();
        let id = cluster.id(leader);
        let reply = cluster.client(0).text(&format!("CLUSTER CHANGE leave {id}"));
        assert!(!reply.starts_with("ERR"), "{reply}");
        cluster.wait_until("it owns no slots", |cluster| slots(cluster, leader) == 0);
        stop.store(true, Relaxed);
        clients.into_iter().map(|client| client.join().expect("a client does not fail")).collect()
    });
    eprintln!("commands, breaks: {sums:?}");
    assert!(sums.iter().all(|(done, breaks)| *done > 500 && *breaks == 0), "{sums:?}");
}

/// Increments a key in long pipelines, and checks that each reply is the next number.
fn count_in_order(address: SocketAddr, key: &str, stop: &AtomicBool) {
    let mut connection = Connection::open(address).expect("the node listens");
    let requests = vec![["INCR", key]; 3000];
    let mut count = 0;
    while !stop.load(Relaxed) {
        for reply in connection.pipeline(&requests).expect("they are answered") {
            count += 1;
            assert_eq!(reply.as_int(), Some(count), "{}", render(&reply));
        }
    }
}

#[test]
fn a_pipeline_keeps_its_order_and_connection_through_failovers_to_a_slow_replica() {
    let _permit = under_load();
    let mut cluster = Cluster::start(4, &[("--cluster-replicas", "1"), FORWARDS]);
    let mut primary = cluster.primary_of("{a}");
    let mut heir = cluster.replicas_of(primary)[0];
    let others = (0..4).filter(|node| ![primary, heir].contains(node));
    let addresses: Vec<SocketAddr> = others.map(|node| cluster.address(node)).collect();
    let stop = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(stop);
        for address in addresses {
            scope.spawn(move || count_in_order(address, &format!("{{a}}{address}"), stop));
        }
        for _ in 0..15 {
            cluster.client(heir).check("CLUSTER FAILOVER", "OK");
            let mut observer = cluster.client(primary);
            wait_until("the nodes have changed their roles", || {
                cluster.pause(heir);
                thread::sleep(Duration::from_millis(30));
                let has_changed = observer.text("ROLE").contains("slave");
                cluster.resume(heir);
                has_changed
            });
            cluster.wait_until_healthy();
            (primary, heir) = (heir, primary);
        }
    });
}

#[test]
fn forwarding_continues_after_a_primary_is_killed() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(4, &[("--cluster-replicas", "1"), FORWARDS, ("--forward-timeout", "600000")]);
    let killed = cluster.primary_of("k");
    let asked = (0..4).find(|node| *node != killed).expect("there are others");
    let key = |cluster: &Cluster, at: usize| {
        (0..).map(|number| format!("on{number}")).find(|key| cluster.primary_of(key) == at).expect("a number")
    };
    let (lost, mut client) = (key(&cluster, killed), cluster.client(asked));
    client.check("CLIENT DURABILITY quorum", "OK");
    client.check(&format!("SET {lost} before"), "OK");
    client.check("CLIENT DURABILITY async", "OK");
    cluster.kill(killed);
    // A read, and a write that never reached the old primary, are served once the failover ends.
    client.check(&format!("GET {lost}"), "before");
    client.check(&format!("SET {lost} after"), "OK");
    client.check(&format!("GET {lost}"), "after");
    cluster.run(killed);
    wait_long(WAIT_MAX, "it serves again", || {
        let reply = cluster.client(killed).text(&format!("GET {lost}"));
        (reply == "after", reply)
    });
}

#[test]
fn a_node_that_shuts_down_sends_its_clients_moving() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(4, &[("--cluster-replicas", "1"), FORWARDS]);
    let leaving = cluster.primary_of("k");
    let (successor, far) = (cluster.replicas_of(leaving)[0], elsewhere_than(&cluster, leaving, "far"));
    let mut client = cluster.client(leaving);
    client.check_matches("HELLO 3", "*");
    client.check("CLIENT MAINT_NOTIFICATIONS ON MOVING-ENDPOINT-TYPE internal-ip", "OK");
    client.check("SET k v", "OK");
    client.check(&format!("SET {far} w"), "OK");
    cluster.client(leaving).send("SHUTDOWN NOSAVE");
    let mut pushes = Vec::new();
    wait_long(WAIT_MAX, "the client gets a MOVING push", || {
        client.check("PING", "PONG");
        pushes.extend(client.connection().take_pushes());
        let is_moving = |push: &Vec<Reply>| push[0].as_bytes() == Some(b"MOVING");
        (pushes.iter().any(is_moving), format!("{pushes:?}"))
    });
    let moving = pushes.iter().find(|push| push[0].as_bytes() == Some(b"MOVING")).expect("the push has arrived");
    assert_eq!(moving[3], Reply::Null, "a client would stay at another address for good");
    let mut there = cluster.client(successor);
    there.check("GET k", "v");
    there.check(&format!("GET {far}"), "w");
    drop(client);
    wait_long(WAIT_MAX, "the node ends", || (cluster.has_exited(leaving), String::new()));
    // The successor may learn of its promotion after the old primary has exited.
    wait_long(WAIT_MAX, "the shard was handed over", || {
        let role = cluster.client(successor).text("ROLE");
        (role.contains("\"master\""), role)
    });
}

#[test]
fn the_forward_port_serves_standalone_clients() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "0")]);
    let forwards = free_address();
    cluster.set(0, "--forward-port", &forwards.port().to_string());
    cluster.run_until_settled();
    let key = elsewhere(&cluster, "key");
    let mut plain = cluster.client_at(0, forwards);
    // Cluster commands do not turn forwarding off.
    plain.check_matches("CLUSTER SLOTS", "*");
    plain.check(&format!("SET {key} value"), "OK");
    plain.check(&format!("GET {key}"), "value");
    // The other port redirects, and commands without keys are about the node alone.
    let mut client = cluster.client(0);
    client.check_matches(&format!("GET {key}"), "MOVED *");
    for (number, count) in [(0, "0"), (cluster.primary_of(&key), "1")] {
        cluster.client(number).check("DBSIZE", count);
    }
    plain.check("DBSIZE", "1");
    client.check("FLUSHALL", "OK");
    plain.check("DBSIZE", "1");
    plain.check("FLUSHALL", "OK");
    plain.check("DBSIZE", "0");
}
