//! The limits of a rule on concurrent loads, memory and request rate, and its counters.

use super::{RuleTest, waits};
use larder_pipeline::maintenance;
use larder_pipeline::testing::TestClient;
use std::collections::BTreeSet;

/// A counter of a rule.
fn count(client: &mut TestClient, rule: &str, name: &str) -> u64 {
    let reply = client.run(&format!("CACHE.STATS {rule}"));
    let rest = reply.split(&format!("{name}\r\n:")).nth(1).unwrap_or_else(|| panic!("no {name} in {reply}"));
    rest.split("\r\n").next().and_then(|number| number.parse().ok()).expect("a count is a number")
}

#[test]
fn concurrent_loads_are_limited() {
    let mut test = RuleTest::new("lease on lease-wait 5s origin-concurrency 2");
    let [mut one, mut two, mut three, mut four] = std::array::from_fn(|_| test.client.connect());
    one.check("GET hot:1", "$-1");
    two.check("GET hot:2", "$-1");
    for (client, key) in [(&mut three, 3), (&mut four, 4)] {
        assert_eq!(client.run(&format!("GET hot:{key}")), "");
        assert!(waits(client), "hot:{key} is one too many");
    }
    assert!(test.client.run("CACHE.GET hot:5").contains("$4\r\nwait"));
    test.pass(100);
    one.check("SET hot:1 v", "+OK");
    // The client that waited longest gets the lease.
    three.check("GET hot:3", "$-1");
    four.check("GET hot:4", "");
    // So does the next one when a connection with a lease ends.
    maintenance::disconnect(&test.client.node, two.session);
    four.check("GET hot:4", "$-1");
    assert!(test.client.run("CACHE.GET hot:5").contains("$4\r\nwait"));
    // A load whose time is over no longer counts.
    test.pass(10_000);
    assert!(test.client.run("CACHE.GET hot:5").contains("$5\r\nlease"));
    assert_eq!(count(&mut test.client, "hot:", "waits_for_others"), 4);
    assert_eq!(count(&mut test.client, "hot:", "wait_ms"), 200);
}

#[test]
fn stale_values_are_served_at_the_limit_of_loads() {
    let mut test = RuleTest::new("lease on stale-while-revalidate 60s origin-concurrency 1");
    let mut other = test.client.connect();
    test.client.check("SET hot:1 old PX 100", "+OK");
    test.pass(101);
    other.check("GET hot:2", "$-1");
    test.client.check("GET hot:1", "$3 old");
    other.check("DEL hot:2", ":0");
    test.client.check("GET hot:1", "$-1");
}

#[test]
fn entries_and_memory_of_a_rule_are_limited() {
    let mut test = RuleTest::new("max-entries 50");
    test.client.check("CACHE.RULE SET fat: max-memory 100kb", "+OK");
    let value = "v".repeat(5_000);
    for number in 0..200 {
        test.client.check(&format!("SET hot:{number} v"), "+OK");
        test.client.check(&format!("SET fat:{number} {value}"), "+OK");
        test.client.check(&format!("SET other:{number} v"), "+OK");
    }
    let names =
        |client: &mut TestClient, pattern: &str| client.run(&format!("KEYS {pattern}")).matches("\r\n$").count();
    assert_eq!([names(&mut test.client, "hot:*"), names(&mut test.client, "other:*")], [50, 200]);
    assert_eq!([count(&mut test.client, "hot:", "entries"), count(&mut test.client, "hot:", "evicted")], [50, 150]);
    let (entries, bytes) = (count(&mut test.client, "fat:", "entries"), count(&mut test.client, "fat:", "bytes"));
    assert!((17..=20).contains(&entries) && bytes <= 100 * 1024, "{entries} keys take {bytes} bytes");
    // As reported by MEMORY USAGE.
    let name = test.client.run("KEYS fat:*").split("\r\n").nth(2).expect("there are some").to_owned();
    let used: u64 = test.client.run(&format!("MEMORY USAGE {name}")).trim()[1..].parse().expect("a number");
    assert_eq!(used * entries, bytes, "of {name}, as all are of one length");
    // A lower limit applies from the next write on. Without a limit all keys stay.
    test.client.check("CACHE.RULE SET hot: max-entries 10", "+OK");
    test.client.check("SET hot:new v", "+OK");
    assert_eq!(names(&mut test.client, "hot:*"), 10);
    test.client.check("CACHE.RULE DEL hot:", ":1");
    (0..100).for_each(|number| test.client.check(&format!("SET hot:{number} v"), "+OK"));
    assert!(names(&mut test.client, "hot:*") >= 100);
    test.client.node.store.each_stripe(|stripe| stripe.check());
}

#[test]
fn negative_entries_do_not_count_as_entries_of_a_rule() {
    let mut test = RuleTest::new("max-entries 20 absent-value none negative-ttl 1m");
    (0..20).for_each(|number| test.client.check(&format!("SET hot:{number} v"), "+OK"));
    (0..200).for_each(|number| test.client.check(&format!("SET hot:absent:{number} none"), "+OK"));
    assert_eq!([count(&mut test.client, "hot:", "entries"), count(&mut test.client, "hot:", "evicted")], [20, 0]);
    (0..20).for_each(|number| test.client.check(&format!("GET hot:{number}"), "$1 v"));
    test.client.check("SET hot:absent:7 v", "+OK");
    assert_eq!([count(&mut test.client, "hot:", "entries"), count(&mut test.client, "hot:", "evicted")], [20, 1]);
}

#[test]
fn the_request_rate_of_a_rule_is_limited() {
    let mut test = RuleTest::new("max-rate 10/s");
    (0..5).for_each(|_| test.client.check("MGET hot:1 cold hot:2", "*3 $-1 $-1 $-1"));
    let refusal = "-RATELIMIT the rule for 'hot:' allows 10 keys per second on this node; retry in 100 ms";
    test.client.check("SET hot:1 v", refusal);
    test.client.check("GET cold", "$-1");
    test.pass(100);
    test.client.check("SET hot:1 v", "+OK");
    test.client.check("GET hot:1", refusal);
    // In a transaction the command is refused when it is queued, and the transaction with it.
    test.client.check("MULTI", "+OK");
    test.client.check("GET hot:1", refusal);
    test.client.check("EXEC", "-EXECABORT Transaction discarded because of previous errors.");
    assert_eq!(count(&mut test.client, "hot:", "refused"), 3);
}

#[test]
fn the_connections_of_a_rule_are_limited() {
    let mut test = RuleTest::new("max-connections 2");
    let [mut one, mut two] = std::array::from_fn(|_| test.client.connect());
    one.check("GET hot:1", "$-1");
    two.check("MGET cold hot:1 hot:2", "*3 $-1 $-1 $-1");
    let refusal = "-CONNLIMIT the rule for 'hot:' is used by 2 connections to this node, which is its limit; share one of them, \
                   or close one";
    test.client.check("SET hot:1 v", refusal);
    test.client.check("SET cold v", "+OK");
    one.check("SET hot:1 v", "+OK");
    assert_eq!(count(&mut test.client, "hot:", "connections"), 2);
    one.check("RESET", "+RESET");
    test.client.check("GET hot:1", "$1 v");
    one.check("GET hot:1", refusal);
    // A connection that ends frees its place.
    maintenance::disconnect(&test.client.node, two.session);
    one.check("GET hot:1", "$1 v");
    assert_eq!([count(&mut test.client, "hot:", "connections"), count(&mut test.client, "hot:", "refused")], [2, 2]);
}

#[test]
fn a_rule_counts_its_replies() {
    let mut test = RuleTest::new("absent-value none negative-ttl 1m");
    test.client.check("MSET hot:1 v hot:2 none", "+OK");
    (0..3).for_each(|_| test.client.check("GET hot:1", "$1 v"));
    test.client.check("MGET hot:1 hot:2 hot:3 cold", "*4 $1 v $4 none $-1 $-1");
    test.client.check("GET hot:4", "$-1");
    assert!(test.client.run("CACHE.GET hot:1").contains("$3\r\nhit"));
    test.client.check("CACHE.TAG hot:1 page", ":1");
    test.client.check("CACHE.INVALIDATE page", ":1");
    test.client.check("GET hot:1", "$-1");
    for (name, expected) in [("hits", 6), ("negative_hits", 1), ("misses", 3), ("invalidated", 1), ("entries", 0)] {
        assert_eq!(count(&mut test.client, "hot:", name), expected, "{name}");
    }
    assert!(test.client.run("INFO rules").contains("larder_rules_hits:6\r\n"));
}

#[test]
fn an_expired_lease_is_counted_at_the_next_request() {
    let mut test = RuleTest::new("lease on lease-time 1s");
    test.client.check("GET hot:1", "$-1");
    test.pass(1_000);
    assert_eq!(count(&mut test.client, "hot:", "leases_expired"), 0);
    test.client.connect().check("GET hot:1", "$-1");
    assert_eq!(count(&mut test.client, "hot:", "leases_expired"), 1);
}

#[test]
fn a_replica_keeps_the_entries_that_its_primary_keeps() {
    let (mut client, follower) = TestClient::primary_with_replica(Default::default());
    let mut replica = TestClient::replica();
    for node in [&mut client, &mut replica.connect()] {
        node.check("CACHE.RULE SET hot: max-entries 30", "+OK");
    }
    for number in 0..200 {
        for line in ["SET hot:{} v", "RPUSH hot:list:{} v", "INCR hot:number:{}"] {
            client.run(&line.replace("{}", &(number * 7 % 90).to_string()));
        }
        for command in client.stream(follower) {
            replica.call(&command.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
    }
    let held = |client: &mut TestClient| {
        let keys = client.run("KEYS *");
        let names: BTreeSet<&str> = keys.split("\r\n").filter(|line| line.starts_with("hot:")).collect();
        names.into_iter().map(|name| (name.to_owned(), client.run(&format!("DUMP {name}")))).collect::<Vec<_>>()
    };
    assert_eq!(held(&mut client).len(), 30);
    assert_eq!(held(&mut replica.connect()), held(&mut client));
}

#[test]
fn a_flood_of_absent_keys_leaves_other_leases_alone() {
    let mut test = RuleTest::new("lease on lease-wait 5s");
    test.client.check("CACHE.RULE SET p: lease on lease-wait 5s", "+OK");
    let mut waiter = test.client.connect();
    // The tag keeps all keys in one stripe.
    test.client.check("GET hot:{a}before", "$-1");
    test.client.check("GET p:{a}awaited", "$-1");
    waiter.check("GET p:{a}awaited", "");
    for number in 0..3000 {
        test.pass(1);
        test.client.check(&format!("GET p:{{a}}{number}"), "$-1");
    }
    test.client.check("GET hot:{a}after", "$-1");
    for key in ["hot:{a}before", "hot:{a}after", "p:{a}awaited", "p:{a}2999"] {
        assert_eq!(test.client.connect().run(&format!("GET {key}")), "", "{key}");
    }
    test.client.connect().check("GET p:{a}0", "$-1");
}
