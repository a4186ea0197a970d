//! The writes that answer a lease.

use super::RuleTest;
use larder_pipeline::testing::TestClient;

pub(super) const RULE: &str = "lease on lease-wait 0s stale-while-revalidate 30s";

pub(super) fn ttl_ms(client: &mut TestClient, key: &str) -> i64 {
    client.run(&format!("PTTL {key}")).trim_start_matches(':').trim_end().parse().expect("it is a number")
}

#[test]
fn deletions_outside_of_a_load_change_no_ttl() {
    let mut test = RuleTest::new(RULE);
    for line in ["DEL hot:1", "GET hot:1", "SET hot:1 v", "DEL hot:1", "SET hot:1 v EX 300", "GET hot:2", "DEL hot:2"] {
        test.client.run(line);
    }
    assert_eq!(ttl_ms(&mut test.client, "hot:1"), 300_000);
    test.pass(10_000);
    test.client.check("SET hot:2 v EX 300", "+OK");
    assert_eq!(ttl_ms(&mut test.client, "hot:2"), 300_000);
}

#[test]
fn a_replica_keeps_counters_and_locks_as_its_primary_does() {
    let (mut client, follower) = TestClient::primary_with_replica(Default::default());
    let mut replica = TestClient::replica();
    [&client, &replica].iter().for_each(|node| node.clock.stop_at(1_700_000_000_000));
    for node in [&client, &replica] {
        node.connect().check("CACHE.RULE SET n lease on soft-ttl 1s", "+OK");
    }
    for line in ["SET n:lock v NX EX 600", "GET n", "DEL n", "SET n 0 EX 600", "INCR n"] {
        client.run(line);
    }
    for command in client.stream(follower) {
        replica.call(&command.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    replica.connect().check("GET n", "$1 1");
    replica.connect().check("TTL n", ":600");
    replica.clock.stop_at(1_700_000_002_000);
    for key in ["n", "n:lock"] {
        assert!(replica.connect().run(&format!("CACHE.GET {key}")).contains("hit"), "{key}");
    }
}

#[test]
fn a_look_and_the_load_after_it_count_once() {
    let mut test = RuleTest::new(RULE);
    for line in ["MGET hot:1", "GET hot:1", "SET hot:1 v EX 9", "DEL hot:1", "GET hot:1", "SET hot:1 v EX 9"] {
        test.client.run(line);
    }
    assert_eq!(ttl_ms(&mut test.client, "hot:1"), 9000);
}

#[test]
fn a_load_that_loses_with_nx_is_over() {
    let mut test = RuleTest::new(RULE);
    for line in
        ["GET hot:1", "GET hot:1", "SET hot:1 v NX EX 9", "SET hot:1 v NX EX 9", "DEL hot:1", "SET hot:1 v EX 9"]
    {
        test.client.run(line);
    }
    assert_eq!(ttl_ms(&mut test.client, "hot:1"), 9000);
}

#[test]
fn a_fill_with_nx_keeps_its_ttl_and_is_then_served_stale() {
    let mut test = RuleTest::new("lease on soft-ttl 1s ttl-jitter 50% stale-while-revalidate 30s");
    test.client.check("GET hot:1", "$-1");
    test.client.connect().check("SET hot:1 v NX EX 100", "+OK");
    test.pass(99_999);
    test.client.check("GET hot:1", "$1 v");
    test.client.check("SET hot:1 w NX EX 100", "$-1");
    test.pass(2);
    test.client.check("GET hot:1", "$-1");
    test.client.connect().check("GET hot:1", "$1 v");
    test.client.check("SET hot:1 w NX EX 100", "+OK");
}

#[test]
fn a_write_with_nx_never_replaces_a_live_value() {
    for (write, refusal) in [("SET hot:1 new NX EX 100", "$-1"), ("SETNX hot:1 new", ":0")] {
        let mut test = RuleTest::new("lease on soft-ttl 1s");
        test.client.check("SET hot:1 old EX 100", "+OK");
        test.pass(1001);
        test.client.check("GET hot:1", "$-1");
        test.client.check(write, refusal);
        // Nobody is asked to load it in vain again.
        test.pass(20_000);
        test.client.check("GET hot:1", "$3 old");
    }
}

#[test]
fn a_counter_is_neither_refreshed_nor_served_stale() {
    let mut test = RuleTest::new("lease on lease-wait 0s soft-ttl 1s stale-while-revalidate 1m");
    test.client.check("SET hot:1 0 EX 10", "+OK");
    test.client.check("INCR hot:1", ":1");
    test.pass(9000);
    test.client.check("GET hot:1", "$1 1");
    test.pass(1001);
    (0..2).for_each(|_| test.client.connect().check("GET hot:1", "$-1"));
}

#[test]
fn locks_counters_and_sessions_under_a_rule_are_reported() {
    for (line, expected) in [
        ("SET hot:a v NX EX 9", "as locks"),
        ("INCR hot:a", "as counters"),
        ("SET hot:1:django.contrib.sessions.a v", "hold sessions"),
    ] {
        let mut test = RuleTest::new(RULE);
        for harmless in [
            "GET hot:1",
            "GET hot:1",
            "SET hot:1 v NX",
            "SET hot:1 v NX",
            "SET hot:sessions:1 v",
            "SET hot:unread v NX",
            "INCR n",
        ] {
            test.client.run(harmless);
        }
        assert!(!test.client.run("CACHE.RULE EXPLAIN hot:1").contains("Keys of this rule"));
        test.client.run(line);
        assert!(test.client.run("CACHE.RULE EXPLAIN hot:1").contains(expected), "{line}");
    }
}

#[test]
fn a_value_that_nobody_reloads_is_gone() {
    for (fields, pause_ms, served) in [
        // The load counts as running for its `lease-time`.
        ("", 400, 24),
        ("", 200, 49),
        ("lease-time 2s", 400, 4),
        ("lease-time 2s back-off 1h stale-if-error 1h", 400, 59),
        ("lease-time 2s back-off 1h stale-if-error 4s", 400, 9),
    ] {
        let mut test = RuleTest::new(&format!("{RULE} {fields}"));
        test.client.check("GET hot:1", "$-1");
        test.client.check("SET hot:1 page EX 2", "+OK");
        test.pass(2001);
        let is_served = |_: &u32| {
            let reply = test.client.run("GET hot:1");
            test.pass(pause_ms);
            reply.contains("page")
        };
        assert_eq!((0..60).filter(is_served).count(), served, "{fields}, every {pause_ms} ms");
    }
}

#[test]
fn every_way_to_delete_a_key_deletes_its_stale_value() {
    for (line, reply) in [
        ("DEL hot:1", ":0"),
        ("UNLINK hot:1", ":0"),
        ("GETDEL hot:1", "$-1"),
        ("EXPIRE hot:1 0", ":0"),
        ("PEXPIRE hot:1 -1", ":0"),
        ("EXPIREAT hot:1 1", ":0"),
        ("GETEX hot:1 PXAT 1", "$-1"),
        ("SET hot:1 w PXAT 1", "+OK"),
        ("DELEX hot:1", ":0"),
        ("DELEX hot:1 IFEQ v", ":0"),
        ("DELIFEQ hot:1 v", ":0"),
        ("KEYS hot:*", "*0"),
        ("SCAN 0 MATCH hot:* COUNT 1000", "*2 $1 0 *0"),
    ] {
        let mut test = RuleTest::new(RULE);
        test.client.check("SET hot:1 v PX 100", "+OK");
        test.pass(101);
        test.client.check(line, reply);
        test.client.check("GET hot:1", "$-1");
        assert_eq!(test.client.connect().run("GET hot:1"), "$-1\r\n", "{line}");
    }
}

#[test]
fn scans_that_do_not_single_out_a_key_leave_its_stale_value() {
    let mut test = RuleTest::new(RULE);
    test.client.check("SET hot:1 v PX 100", "+OK");
    test.pass(101);
    for line in ["KEYS *", "KEYS hot:2*", "SCAN 0 COUNT 1000", "EXPIRE hot:1 100"] {
        assert!(!test.client.run(line).contains("hot:1"), "{line}");
    }
    test.client.check("GET hot:1", "$-1");
    test.client.connect().check("GET hot:1", "$1 v");
}

#[test]
fn with_lease_mget_one_reader_reloads_a_stale_key() {
    for (rule, ttl) in [("soft-ttl 100ms", "EX 100"), ("stale-while-revalidate 30s", "PX 100")] {
        let mut test = RuleTest::new(&format!("lease on lease-mget on {rule}"));
        test.client.check(&format!("SET hot:1 v {ttl}"), "+OK");
        test.client.check("LPUSH hot:list x", ":1");
        test.client.check("MGET hot:1 hot:list", "*2 $1 v $-1");
        test.pass(101);
        test.client.check("MGET hot:1", "*1 $-1");
        test.client.connect().check("MGET hot:1", "*1 $1 v");
    }
}

#[test]
fn a_reader_gets_the_stale_value_at_any_moment_of_a_load() {
    let mut test = RuleTest::new(RULE);
    test.client.call_all(&["GET hot:1", "SET hot:1 page PX 100"]);
    test.pass(101);
    test.client.check("GET hot:1", "$-1");
    for pause_ms in [500, 5000] {
        test.pass(pause_ms);
        test.client.connect().check("GET hot:1", "$4 page");
    }
}

#[test]
fn one_of_the_transactions_that_only_read_refreshes_a_stale_value() {
    for (rule, read, stale) in [
        ("stale-while-revalidate 30s", "GET hot:1", "$4 page"),
        ("stale-while-revalidate 30s lease-mget on", "MGET hot:1", "*1 $4 page"),
    ] {
        let mut test = RuleTest::new(&format!("lease on {rule}"));
        test.client.check("SET hot:1 page PX 100", "+OK");
        test.pass(101);
        let served = |before: &[&str], second: &str| {
            let mut client = test.client.connect();
            client.call_all(&[before, &["MULTI", second, read]].concat());
            client.run("EXEC").replace("\r\n", " ").contains(stale)
        };
        // These build on what they read, so they take no lease.
        assert!(!served(&[], "SET other 1") && !served(&[], "SET other 1") && !served(&["WATCH other"], "PING"));
        assert_eq!([(); 3].map(|()| served(&[], "PTTL hot:1")), [false, true, true], "{read}");
    }
}

#[test]
fn jitter_leaves_the_locks_and_counters_of_libraries_alone() {
    for lines in [
        &["EVAL \"redis.call('hincrby',KEYS[1],'me',1)redis.call('pexpire',KEYS[1],30000)\" 1 hot:1"][..],
        &["HSET hot:1 me 1", "EVAL \"redis.call('pexpire',KEYS[1],30000)\" 1 hot:1"],
        &["EVAL \"redis.call('exists',KEYS[1])redis.call('setex',KEYS[1],30,'me')\" 1 hot:1"],
        &["MULTI", "HINCRBY hot:1 calls 1", "EXPIRE hot:1 30", "EXEC"],
        &["ZINCRBY hot:1 1 me", "EXPIRE hot:1 30"],
        &["ZREMRANGEBYSCORE hot:1 0 1", "ZADD hot:1 2 me", "EXPIRE hot:1 30"],
        &["HSETNX hot:1 me 1", "EXPIRE hot:1 30"],
        &["WATCH hot:1", "MULTI", "SET hot:1 me EX 30", "EXEC"],
    ] {
        let mut test = RuleTest::new("ttl-jitter 50%");
        test.client.call_all(lines);
        assert_eq!(ttl_ms(&mut test.client, "hot:1"), 30_000, "{lines:?}");
    }
    let mut test = RuleTest::new("ttl-jitter 50%");
    test.client.call_all(&["HSET hot:1 name honey", "EXPIRE hot:1 3000000"]);
    assert!(ttl_ms(&mut test.client, "hot:1") < 3_000_000_000, "a cached row is shortened");
}
