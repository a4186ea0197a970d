//! Purges that come between a miss and its write.

use super::fills::{RULE, ttl_ms};
use super::{RuleTest, waits};
use larder_engine::session::{ForwardedClients, SessionKind};
use larder_pipeline::testing::TestClient;

const PURGES: [&str; 12] = [
    "DEL hot:1",
    "UNLINK hot:1",
    "GETDEL hot:1",
    "EXPIRE hot:1 0",
    "DELEX hot:1",
    "SET hot:1 gone PXAT 1",
    "CACHE.CLEAR hot:",
    "FLUSHDB",
    "FLUSHALL",
    "KEYS hot:*",
    "KEYS *",
    "SCAN 0 MATCH h?t:[0-9]",
];

#[test]
fn a_value_that_was_read_before_a_purge_does_not_stay() {
    for purge in PURGES {
        for write in [
            "SET hot:1 old",
            "SET hot:1 old EX 300",
            "SETEX hot:1 300 old",
            "MSET hot:1 old",
            "MSETEX 1 hot:1 old EX 300",
            "CACHE.SET hot:1 old",
            "JSON.SET hot:1 $ [1]",
            "EVAL \"redis.call('set',KEYS[1],'old')\" 1 hot:1",
        ] {
            for is_pooled in [false, true] {
                let mut test = RuleTest::new(RULE);
                test.client.call_all(&["MSET a 1 b 2 {hot:1} 3", "GET hot:1"]);
                let mut other = test.client.connect();
                other.run(purge);
                let reply = if is_pooled { test.client.connect().run(write) } else { test.client.run(write) };
                assert!(!reply.starts_with('-'), "{reply}");
                assert_eq!(ttl_ms(&mut other, "hot:1"), -2, "{purge}, {write}");
                other.call_all(&["GET hot:1", "SET hot:1 new EX 300"]);
                assert_eq!(ttl_ms(&mut other, "hot:1"), 300_000, "{purge}, {write}");
            }
        }
    }
}

#[test]
fn no_later_reader_waits_for_an_outdated_load() {
    for purge in PURGES {
        for read in ["GET hot:1", "MGET hot:1", "CACHE.GET hot:1"] {
            let mut test = RuleTest::new("lease on lease-mget on");
            test.client.run(read);
            let mut later = test.client.connect();
            later.run(purge);
            let reply = later.run(read);
            assert!(!waits(&later) && !reply.contains("$4\r\nwait\r\n$5"), "{purge}, {read}");
        }
    }
}

#[test]
fn searches_for_other_keys_outdate_nothing() {
    for lines in [&["KEYS hot:2*"][..], &["SCAN 0"], &["SCAN 7 MATCH hot:*"], &["SELECT 1", "KEYS hot:*", "FLUSHDB"]] {
        let mut test = RuleTest::new(RULE);
        test.client.check("GET hot:1", "$-1");
        test.client.connect().call_all(lines);
        test.client.check("SET hot:1 v", "+OK");
        assert_eq!(ttl_ms(&mut test.client, "hot:1"), -1, "{lines:?}");
    }
}

#[test]
fn the_load_after_a_purge_stays() {
    let mut test = RuleTest::new(RULE);
    let mut later = test.client.connect();
    for key in ["hot:1", "hot:2"] {
        test.client.run(&format!("GET {key}"));
        later.call_all(&[&format!("DEL {key}"), &format!("GET {key}")]);
    }
    test.client.check("SET hot:1 old", "+OK");
    later.check("SET hot:1 new", "+OK");
    test.client.check("GET hot:1", "$3 new");
    // The first load of this one has found no row.
    later.check("SET hot:2 new", "+OK");
    test.client.check("GET hot:2", "$3 new");
}

/// Spring reads on one connection and writes on another.
#[test]
fn an_old_value_is_never_served_in_whichever_order_the_writes_come() {
    for values in [["old", "new"], ["new", "old"]] {
        let mut test = RuleTest::new(RULE);
        let mut writer = test.client.connect();
        test.client.check("GET hot:1", "$-1");
        writer.check("UNLINK hot:1", ":0");
        test.client.check("GET hot:1", "$-1");
        for value in values {
            writer.check(&format!("SET hot:1 {value}"), "+OK");
            writer.check("EXISTS hot:1", ":0");
        }
        test.client.check("GET hot:1", "$-1");
        writer.check("SET hot:1 new", "+OK");
        test.client.check("GET hot:1", "$3 new");
    }
}

#[test]
fn a_value_stays_that_comes_more_often_than_there_are_outdated_loads() {
    let mut test = RuleTest::new("lease on lease-wait 0s");
    let mut writer = test.client.connect();
    test.client.call_all(&["GET hot:1"; 2]);
    writer.check("DEL hot:1", ":0");
    test.client.call_all(&["GET hot:1"; 6]);
    for (value, exists) in [("old", 0), ("old", 0), ("new", 0), ("new", 0), ("new", 1), ("new", 1), ("other", 0)] {
        writer.check(&format!("SET hot:1 {value}"), "+OK");
        writer.check("EXISTS hot:1", &format!(":{exists}"));
    }
}

#[test]
fn the_connections_of_a_pool_prove_nothing() {
    let mut test = RuleTest::new(RULE);
    let mut other = test.client.connect();
    test.client.check("GET hot:2", "$-1");
    other.check("SET hot:2 v", "+OK");
    test.client.check("GET hot:1", "$-1");
    other.call_all(&["DEL hot:1", "GET hot:1", "SET hot:1 old"]);
    other.check("EXISTS hot:1", ":0");
}

/// The connection of another node.
fn connect_node(test: &RuleTest) -> TestClient {
    let mut node = test.client.connect();
    node.session.kind = SessionKind::Forwarder(ForwardedClients::default());
    node
}

#[test]
fn a_pool_over_several_nodes_keeps_the_value_that_it_loads_after_a_purge() {
    let mut test = RuleTest::new(RULE);
    let mut node = connect_node(&test);
    test.client.check("GET hot:1", "$-1");
    node.check("SET hot:1 old", "+OK");
    node.check("DEL hot:1", ":1");
    node.run("GET hot:1");
    test.client.check("SET hot:1 new", "+OK");
    test.client.check("GET hot:1", "$3 new");
}

#[test]
fn a_forwarded_write_shows_a_pool_only_by_answering_a_direct_nil() {
    for is_read_forwarded in [false, true] {
        let mut test = RuleTest::new(RULE);
        let mut reader = if is_read_forwarded { connect_node(&test) } else { test.client.connect() };
        reader.run("GET hot:2");
        connect_node(&test).check("SET hot:2 v", "+OK");
        test.client.check("GET hot:1", "$-1");
        let mut other = test.client.connect();
        other.call_all(&["DEL hot:1", "GET hot:1", "SET hot:1 v"]);
        // In a pool, that may be the value of the first load.
        other.check("EXISTS hot:1", if is_read_forwarded { ":1" } else { ":0" });
    }
}

#[test]
fn an_outdated_value_does_not_stay_in_place_of_a_newer_one() {
    for between in [&["SET hot:1 new EX 300"][..], &["GET hot:1", "SET hot:1 new EX 300"]] {
        let mut test = RuleTest::new(RULE);
        test.client.check("GET hot:1", "$-1");
        let mut other = test.client.connect();
        other.call_all(&[&["MULTI", "DEL hot:1"], between, &["EXEC"]].concat());
        test.client.check("SET hot:1 old EX 300", "+OK");
        assert_eq!(ttl_ms(&mut other, "hot:1"), -2, "{between:?}");
    }
}

#[test]
fn the_further_writes_of_an_outdated_loader_do_not_stay() {
    let mut test = RuleTest::new(RULE);
    let mut editor = test.client.connect();
    test.client.check("GET hot:1", "$-1");
    editor.check("FLUSHDB", "+OK");
    test.client.call_all(&["SET hot:1 old", "SET hot:1:body old", "SET unruled v"]);
    editor.check("SET hot:2 v", "+OK");
    editor.check("MGET hot:1:body unruled hot:2", "*3 $-1 $1 v $1 v");
    test.client.call_all(&["GET hot:1", "SET hot:1 new", "SET hot:1:other new"]);
    editor.check("GET hot:1:other", "$3 new");
}

#[test]
fn a_page_of_django_does_not_stay_on_whichever_connection_it_comes() {
    let mut test = RuleTest::new(RULE);
    let write = |number| format!("SET hot::1:views.decorators.cache.cache_page..GET.{number} page");
    test.client.call_all(&[&write(1), "DBSIZE", "GET hot:header", "FLUSHDB", "SET hot:header old"]);
    test.client.connect().check(&write(1), "+OK");
    test.client.check("DBSIZE", ":0");
    test.pass(1000);
    test.client.call_all(&["FLUSHDB", "GET hot:other", "SET hot:other new"]);
    test.client.connect().check(&write(2), "+OK");
    test.client.check("DBSIZE", ":2");
}

#[test]
fn a_tag_that_was_invalidated_during_the_load_outdates_it() {
    let mut test = RuleTest::new(RULE);
    test.client.call_all(&["GET hot:1", "GET hot:2", "CACHE.INVALIDATE red"]);
    test.client.call_all(&["CACHE.SET hot:1 v EX 300 TAGS 1 red", "CACHE.SET hot:2 v EX 300 TAGS 1 blue"]);
    assert_eq!(["hot:1", "hot:2"].map(|key| ttl_ms(&mut test.client, key)), [-2, 300_000]);
}

#[test]
fn invalidating_the_tag_of_a_stale_value_outdates_its_load() {
    for (rule, ttl) in [("soft-ttl 100ms", "EX 100"), ("stale-while-revalidate 30s", "PX 100")] {
        let mut test = RuleTest::new(&format!("lease on {rule}"));
        test.client.check(&format!("CACHE.SET hot:1 v {ttl} TAGS 1 red"), "+OK");
        test.pass(101);
        test.client.check("GET hot:1", "$-1");
        test.client.connect().run("CACHE.INVALIDATE red");
        test.client.check("SET hot:1 old EX 300", "+OK");
        assert_eq!(ttl_ms(&mut test.client, "hot:1"), -2, "{rule}");
    }
}

#[test]
fn a_nil_without_a_lease_is_outdated_too() {
    for reads in [&["MGET hot:1"][..], &["MULTI", "GET hot:1", "EXEC"]] {
        let mut test = RuleTest::new(RULE);
        test.client.call_all(&[reads, &["DEL hot:1", "SET hot:1 old EX 300"]].concat());
        assert_eq!(ttl_ms(&mut test.client, "hot:1"), -2, "{reads:?}");
    }
}

#[test]
fn a_purge_during_a_load_takes_no_lock_or_counter() {
    for (lines, ttl) in [
        (&["SET hot:1 v NX EX 60"][..], 60_000),
        (&["SETNX hot:1 v", "EXPIRE hot:1 60"], 60_000),
        (&["SET hot:1 v NX EX 60", "SET hot:1 w KEEPTTL"], 60_000),
        (&["SET hot:1 v NX EX 9", "SET hot:1 w XX EX 60"], 60_000),
        (&["CACHE.RULE SET hot: ttl-jitter 0", "INCR hot:1", "DEL hot:1", "SET hot:1 0 EX 60"], 60_000),
        (&["MSETNX hot:1 v"], -1),
        (&["WATCH hot:1", "MULTI", "SET hot:1 v", "EXEC"], -1),
        (&["EVAL \"redis.call('exists',KEYS[1])redis.call('setex',KEYS[1],60,'me')\" 1 hot:1"], 60_000),
        (&["INCR hot:1", "EXPIRE hot:1 60"], 60_000),
        (&["INCREX hot:1 EX 60"], 60_000),
        (&["SET hot:1 0 EX 60", "INCR hot:1"], 60_000),
        (&["SET hot:1 0 EX 60", "INCREX hot:1"], 60_000),
        (&["SET hot:1 5", "EXPIRE hot:1 60", "INCR hot:1"], 60_000),
        (&["GETSET hot:1 me"], -1),
        (&["SET hot:1 me GET"], -1),
        (&["SETNX hot:1 me", "SET hot:1 me"], -1),
        (&["SET hot:1 0 EX 60", "INCRBYFLOAT hot:1 0.5"], 60_000),
        (&["CACHE.RULE SET hot: shorten-doubtful off ttl-jitter 0", "SET hot:1 v EX 60"], 60_000),
    ] {
        let mut test = RuleTest::new(&format!("{RULE} ttl-jitter 50%"));
        test.client.call_all(&[&["GET hot:1"; 6][..], &["DEL hot:1"], lines].concat());
        assert_eq!(ttl_ms(&mut test.client, "hot:1"), ttl, "{lines:?}");
    }
}

#[test]
fn a_counter_keeps_its_start_until_the_next_purge() {
    let mut test = RuleTest::new(RULE);
    test.client.call_all(&["GET hot:1", "DEL hot:1", "SET hot:1 100 EX 60"]);
    test.pass(2000);
    test.client.check("DECR hot:1", ":99");
    test.client.check("TTL hot:1", ":58");
    test.client.call_all(&["GET hot:2", "DEL hot:2", "SET hot:2 100", "DEL hot:2"]);
    test.client.check("DECR hot:2", ":-1");
}

/// WordPress fills with `NX`.
#[test]
fn of_two_fills_with_nx_the_one_from_after_the_purge_wins() {
    let mut test = RuleTest::new(RULE);
    let mut later = test.client.connect();
    test.client.check("GET hot:1", "$-1");
    later.call_all(&["DEL hot:1", "GET hot:1"]);
    test.client.check("SET hot:1 old NX", "$-1");
    later.check("SET hot:1 new NX", "+OK");
    test.client.check("GET hot:1", "$3 new");
    // A client that takes a lock gets it at its next attempt.
    test.client.check("GET hot:2", "$-1");
    later.call_all(&["DEL hot:2", "GET hot:2"]);
    test.client.check("SETNX hot:2 me", ":0");
    test.client.check("SETNX hot:2 me", ":1");
}

#[test]
fn a_replica_gets_no_discarded_value() {
    let (mut client, follower) = TestClient::primary_with_replica(Default::default());
    client.call_all(&["CACHE.RULE SET hot: lease on", "GET hot:1", "DEL hot:1", "MSET hot:1 old other v"]);
    let mut replica = TestClient::replica();
    for command in client.stream(follower) {
        replica.call(&command.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    replica.connect().check("MGET hot:1 other", "*2 $-1 $1 v");
}

#[test]
fn another_write_before_the_purge_does_not_end_the_load() {
    let mut test = RuleTest::new(RULE);
    let mut editor = test.client.connect();
    test.client.check("GET hot:1", "$-1");
    editor.call_all(&["SET hot:1 new", "DEL hot:1"]);
    test.client.call_all(&["SET hot:1 old"]);
    editor.check("EXISTS hot:1", ":0");
    // A pool's write has ended the load, so the next one stays.
    test.client.check("GET hot:2", "$-1");
    editor.call_all(&["SET hot:2 old", "DEL hot:2"]);
    test.client.check("GET hot:2", "$-1");
    editor.call_all(&["SET hot:2 new"]);
    editor.check("EXISTS hot:2", ":1");
    editor.call_all(&["DEL hot:2", "GET hot:2"]);
    test.client.call_all(&["SET hot:2 newer"]);
    editor.check("EXISTS hot:2", ":1");
}

#[test]
fn an_outdated_loader_leaves_no_second_value_and_no_part_of_one() {
    for second in ["SET hot:1 old EX 99", "APPEND hot:1 tail"] {
        let mut test = RuleTest::new(RULE);
        let mut later = test.client.connect();
        test.client.check("GET hot:1", "$-1");
        later.call_all(&["DEL hot:1", "GET hot:1"]);
        test.client.call_all(&["SET hot:1 old", second]);
        later.check("EXISTS hot:1", ":0");
    }
}

#[test]
fn an_outdated_loader_keeps_its_locks_and_counters() {
    for lines in [
        &["SETNX hot:2 me", "SETEX hot:2 9 me"][..],
        &["SET hot:2 me NX EX 1", "SETEX hot:2 9 me"],
        &["SET hot:2 1", "EXPIRE hot:2 9"],
    ] {
        let mut test = RuleTest::new(RULE);
        test.client.call_all(&[&["GET hot:1", "DEL hot:1", "SET hot:1 old"], lines].concat());
        assert_eq!(ttl_ms(&mut test.client, "hot:2"), 9000, "{lines:?}");
    }
}

#[test]
fn a_script_sees_that_a_lock_has_expired() {
    let mut test = RuleTest::new(RULE);
    test.client.call_all(&["GET hot:1", "SET hot:1 me NX PX 100"]);
    test.pass(200);
    test.client.connect().check("GET hot:1", "$-1");
    test.client.check(r#"EVAL "return redis.call('GET', KEYS[1])" 1 hot:1"#, "$-1");
}
