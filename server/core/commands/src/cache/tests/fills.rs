//! The writes that answer a lease, and the deletions that come between a miss and its write.

use super::RuleTest;
use larder_pipeline::testing::TestClient;

const RULE: &str = "lease on lease-wait 0s stale-while-revalidate 30s";

fn ttl_ms(client: &mut TestClient, key: &str) -> i64 {
    client.run(&format!("PTTL {key}")).trim_start_matches(':').trim_end().parse().expect("it is a number")
}

#[test]
fn a_value_that_was_read_before_a_deletion_stays_for_a_second() {
    let deletions = [
        "DEL hot:1",
        "UNLINK hot:1",
        "GETDEL hot:1",
        "EXPIRE hot:1 0",
        "DELEX hot:1",
        "SET hot:1 gone PXAT 1",
        "CACHE.CLEAR hot:",
        "FLUSHDB",
        "FLUSHALL",
    ];
    let writes = ["SET hot:1 old EX 300", "SETEX hot:1 300 old", "MSETEX 1 hot:1 old EX 300"];
    for (deletion, write) in deletions.into_iter().flat_map(|deletion| writes.map(|write| (deletion, write))) {
        let mut test = RuleTest::new(RULE);
        test.client.check("GET hot:1", "$-1");
        test.client.connect().run(deletion);
        // A pool sends the value on another connection.
        let mut pooled = test.client.connect();
        pooled.run(write);
        assert_eq!(ttl_ms(&mut pooled, "hot:1"), 1000, "{deletion}, {write}");
        test.pass(1001);
        test.client.check("GET hot:1", "$-1");
        pooled.check("GET hot:1", "$-1");
        test.client.check("SET hot:1 new EX 300", "+OK");
        assert_eq!(ttl_ms(&mut pooled, "hot:1"), 300_000, "{deletion}, {write}");
    }
}

#[test]
fn an_outdated_value_does_not_stay_in_place_of_a_newer_one() {
    for between in [&["SET hot:1 new EX 300"][..], &["GET hot:1", "SET hot:1 new EX 300"]] {
        let mut test = RuleTest::new(RULE);
        test.client.check("GET hot:1", "$-1");
        let mut other = test.client.connect();
        for line in ["MULTI", "DEL hot:1"].iter().chain(between).chain(&["EXEC"]) {
            other.run(line);
        }
        test.client.check("SET hot:1 old EX 300", "+OK");
        assert_eq!(ttl_ms(&mut other, "hot:1"), 1000, "{between:?}");
    }
}

#[test]
fn a_tag_that_was_invalidated_during_the_load_makes_the_value_doubtful() {
    let mut test = RuleTest::new(RULE);
    test.client.check("GET hot:1", "$-1");
    test.client.check("GET hot:2", "$-1");
    test.client.check("CACHE.INVALIDATE red", ":0");
    test.client.check("CACHE.SET hot:1 v EX 300 TAGS 1 red", "+OK");
    test.client.check("CACHE.SET hot:2 v EX 300 TAGS 1 blue", "+OK");
    assert_eq!(["hot:1", "hot:2"].map(|key| ttl_ms(&mut test.client, key)), [1000, 300_000]);
}

#[test]
fn invalidating_the_tag_of_a_stale_value_makes_the_next_one_doubtful() {
    for (rule, ttl) in [("soft-ttl 100ms", "EX 100"), ("stale-while-revalidate 30s", "PX 100")] {
        let mut test = RuleTest::new(&format!("lease on {rule}"));
        test.client.check(&format!("CACHE.SET hot:1 v {ttl} TAGS 1 red"), "+OK");
        test.pass(101);
        test.client.check("GET hot:1", "$-1");
        test.client.connect().run("CACHE.INVALIDATE red");
        test.client.check("SET hot:1 old EX 300", "+OK");
        assert_eq!(ttl_ms(&mut test.client, "hot:1"), 1000, "{rule}");
    }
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
fn a_deletion_during_a_load_shortens_no_lock_counter_or_lasting_value() {
    for (lines, ttl) in [
        (&["SET hot:1 v NX EX 60"][..], 60_000),
        (&["SETNX hot:1 v", "EXPIRE hot:1 60"], 60_000),
        (&["SET hot:1 v NX EX 60", "SET hot:1 w KEEPTTL"], 60_000),
        (&["CACHE.RULE SET hot: ttl-jitter 0", "INCR hot:1", "DEL hot:1", "SET hot:1 0 EX 60"], 60_000),
        (&["MSETNX hot:1 v"], -1),
        (&["SET hot:1 v"], -1),
        (&["MSET hot:1 v"], -1),
        (&["INCR hot:1", "EXPIRE hot:1 60"], 60_000),
        (&["INCREX hot:1 EX 60"], 60_000),
        (&["SET hot:1 0 EX 60", "INCR hot:1"], 60_000),
        (&["SET hot:1 0 EX 60", "INCRBYFLOAT hot:1 0.5"], 60_000),
        (&["SET hot:1 v EX 9", "EXPIRE hot:1 60"], 60_000),
        (&["SET hot:1 v EX 9", "SET hot:1 w XX EX 60"], 60_000),
        (&["SET hot:1 v EX 9", "PERSIST hot:1"], -1),
        (&["CACHE.RULE SET hot: shorten-doubtful off ttl-jitter 0", "SET hot:1 v EX 60"], 60_000),
    ] {
        let mut test = RuleTest::new(&format!("{RULE} ttl-jitter 50%"));
        ["GET hot:1"; 6].iter().chain(&["DEL hot:1"]).chain(lines).for_each(|line| _ = test.client.run(line));
        assert_eq!(ttl_ms(&mut test.client, "hot:1"), ttl, "{lines:?}");
    }
}

#[test]
fn other_readers_reload_a_value_that_is_probably_outdated() {
    let mut test = RuleTest::new(RULE);
    for line in ["GET hot:1", "SET hot:1 v EX 9", "DEL hot:1", "GET hot:1", "DEL hot:1", "SET hot:1 old EX 9"] {
        test.client.run(line);
    }
    test.client.check("GET hot:1", "$3 old");
    let mut other = test.client.connect();
    other.check("GET hot:1", "$-1");
    other.check("SET hot:1 new EX 9", "+OK");
    test.client.check("GET hot:1", "$3 new");
    test.client.check("TTL hot:1", ":9");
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
fn a_nil_without_a_lease_counts_for_the_deletion_race() {
    for reads in [&["MGET hot:1"][..], &["MULTI", "GET hot:1", "EXEC"]] {
        let mut test = RuleTest::new(RULE);
        reads.iter().chain(&["DEL hot:1", "SET hot:1 old EX 300"]).for_each(|line| _ = test.client.run(line));
        assert_eq!(ttl_ms(&mut test.client, "hot:1"), 1000, "{reads:?}");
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
fn the_new_value_of_a_client_that_has_deleted_the_key_is_served() {
    let mut test = RuleTest::new(RULE);
    ["GET hot:1", "SET hot:1 v EX 9", "DEL hot:1", "GET hot:1"].iter().for_each(|line| _ = test.client.run(line));
    test.client.connect().call_all(&["DEL hot:1", "SET hot:1 0 EX 60"]);
    test.client.connect().check("GET hot:1", "$1 0");
    // A counter gets its TTL back even after that second.
    test.pass(2000);
    test.client.check("INCR hot:1", ":1");
    test.client.check("TTL hot:1", ":58");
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
    for (line, expected) in
        [("SET hot:a v NX EX 9", "as locks"), ("INCR hot:a", "as counters"), ("SET hot:sessions.a v", "like sessions")]
    {
        let mut test = RuleTest::new(RULE);
        for harmless in ["GET hot:1", "GET hot:1", "SET hot:1 v NX", "SET hot:1 v NX", "SET hot:obsession v", "INCR n"]
        {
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
        ("", 400, 0),
        // Among many readers, the load counts as running for its `lease-time`.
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
