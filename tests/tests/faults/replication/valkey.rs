//! Replication of Valkey features that Redis 7.0 lacks. Without Valkey the tests are ignored.

use larder_tests::chain::{ReplicationPair, ServerKind, follow, settle};
use larder_tests::{Node, wait_until};

/// Both directions of replication.
const BOTH: [[ServerKind; 2]; 2] = [[ServerKind::Valkey, ServerKind::Larder], [ServerKind::Larder, ServerKind::Valkey]];

/// More fields than the compact encoding of a hash allows.
const MANY: usize = 600;

/// A time far beyond the end of the test.
const LATER: u64 = 9_000_000_000_000;

/// Hashes of which some fields expire, all, and none: each small, and one large.
pub fn put_hashes(server: &mut Node) {
    server.check("HSET some a 1 b two c 3", "3");
    server.check(&format!("HPEXPIREAT some {LATER} FIELDS 1 b"), "[1]");
    server.check("HSET all a 1 b 2", "2");
    server.check(&format!("HPEXPIREAT all {LATER} FIELDS 1 a"), "[1]");
    server.check(&format!("HPEXPIREAT all {} FIELDS 1 b", LATER + 7), "[1]");
    server.check("HSET none a 1", "1");
    server.check("PEXPIREAT some 9100000000000", "1");
    for at in 0..MANY {
        server.check(&format!("HSET large field:{at} {at}"), "1");
        if at % 3 == 0 {
            server.check(&format!("HPEXPIREAT large {} FIELDS 1 field:{at}", LATER + at as u64), "[1]");
        }
    }
}

/// Expects a replica to have these hashes as its primary has them.
#[track_caller]
pub fn check_hashes(primary: &mut Node, replica: &mut Node, keys: &[&str]) {
    for key in keys {
        let reply = primary.call(&format!("HKEYS {key}"));
        let fields: Vec<_> =
            reply.as_slice().expect("HKEYS returns an array").iter().map(larder_tests::render).collect();
        for line in [
            format!("HLEN {key}"),
            format!("PEXPIRETIME {key}"),
            format!("HMGET {key} {}", fields.join(" ")),
            format!("HPEXPIRETIME {key} FIELDS {} {}", fields.len(), fields.join(" ")),
        ] {
            let expected = primary.text(&line);
            replica.check(&line, &expected);
        }
    }
}

/// Expects no replication errors in the logs.
#[track_caller]
fn check_understood(nodes: [&Node; 2]) {
    for node in nodes {
        let log = node.log();
        assert!(!log.contains("a replicated or recorded command failed"), "{log}");
        assert!(!log.contains("replication stream") && !log.contains("to its primary"), "{log}");
    }
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn field_ttls_survive_a_full_resync() {
    for [first, second] in BOTH {
        let mut primary = first.start(&[]);
        put_hashes(&mut primary);
        let mut replica = second.start(&[]);
        follow(&mut replica, primary.address());
        settle(&mut [&mut primary, &mut replica]);
        check_hashes(&mut primary, &mut replica, &["some", "all", "none", "large"]);
        primary.check("HPEXPIRE some 1 FIELDS 1 b", "[1]");
        wait_until("the expired field is deleted on the replica", || replica.int("HLEN some") == 2);
    }
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn field_ttls_are_replicated_in_the_stream() {
    for kinds in BOTH {
        let mut pair = ReplicationPair::start(kinds, &[]);
        put_hashes(&mut pair.primary);
        for line in [
            "HSETEX some PX 100000 FIELDS 2 d 4 e 5",
            "HSETEX some FXX KEEPTTL FIELDS 1 d 6",
            "HSETEX new FNX EXAT 9000000000 FIELDS 1 a 1",
            "HSETEX some EXAT 1 FIELDS 1 c 1",
            "HGETEX some EX 100 FIELDS 1 a",
            "HGETEX all PERSIST FIELDS 1 a",
            "HGETDEL all FIELDS 2 b none",
            "HINCRBYFLOAT some a 1.5",
            "HINCRBY some d 2",
            "HPERSIST large FIELDS 2 field:0 field:1",
            "COPY some copy",
            "RENAME new renamed",
        ] {
            let reply = pair.primary.call(line);
            assert!(!reply.is_error(), "{line}: {}", larder_tests::render(&reply));
        }
        pair.settle();
        check_hashes(&mut pair.primary, &mut pair.replica, &["some", "all", "none", "large", "copy", "renamed"]);
        pair.primary.check("HPEXPIRE some 1 FIELDS 2 d e", "[1, 1]");
        wait_until("the expired fields are deleted on the replica", || pair.replica.int("HLEN some") == 2);
        pair.settle();
        check_understood([&pair.primary, &pair.replica]);
    }
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn a_hash_that_is_restored_keeps_its_fields_expiries() {
    for [first, second] in BOTH {
        let mut pair = ReplicationPair::start([first, second], &[]);
        // As each of the two dumps it.
        for kind in [first, second] {
            let mut other = kind.start(&[]);
            put_hashes(&mut other);
            for key in ["some", "all", "none", "large"] {
                let payload = other.call(&format!("DUMP {key}"));
                let payload = payload.as_bytes().expect("DUMP returns a string");
                let words = [b"RESTORE", key.as_bytes(), b"9000000000000", payload, b"REPLACE", b"ABSTTL"];
                let reply = pair.primary.call_words(&words);
                let reply = larder_tests::render(&reply);
                // Valkey cannot read field expiries in Redis's encoding.
                let is_foreign = pair.primary.info("valkey_version").is_some() && kind == ServerKind::Larder;
                assert!(reply == "OK" || is_foreign && key != "none", "{key} of {kind:?}: {reply}");
            }
            pair.settle();
            for key in ["some", "all", "none", "large"] {
                if pair.primary.int(&format!("EXISTS {key}")) == 1 {
                    check_hashes(&mut pair.primary, &mut pair.replica, &[key]);
                }
            }
        }
        check_understood([&pair.primary, &pair.replica]);
    }
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn new_forms_of_commands_mean_the_same_on_both_sides() {
    for kinds in BOTH {
        let mut pair = ReplicationPair::start(kinds, &[]);
        for line in [
            "SET k v",
            "SET k w IFEQ v EX 100",
            "SET k x IFEQ w GET",
            "SET l v",
            "DELIFEQ l v",
            "MSETEX 2 a 1 b 2 EX 100",
            "MSETEX 2 a 1 b 2 XX KEEPTTL",
            "SET gone v",
            "GETEX gone PXAT 1",
            "GEOADD geo 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 2.35 48.85 Paris",
            "GEOSEARCHSTORE near geo FROMLONLAT 15 37 BYRADIUS 500 km",
            "XADD stream 1-1 f v",
            "XGROUP CREATE stream group 0",
            "XREADGROUP GROUP group alice STREAMS stream >",
            "XADD stream MAXLEN ~ 1 2-1 f v",
            "SWAPDB 3 4",
            "PUBLISH channel message",
        ] {
            let reply = pair.primary.call(line);
            assert!(!reply.is_error(), "{line}: {}", larder_tests::render(&reply));
        }
        pair.settle_and_compare();
        check_understood([&pair.primary, &pair.replica]);
    }
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn a_stored_polygon_search_is_replicated() {
    let mut pair = ReplicationPair::start([ServerKind::Valkey, ServerKind::Larder], &[]);
    pair.primary.check("GEOADD geo 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 2.35 48.85 Paris", "3");
    pair.primary.check("GEOSEARCHSTORE near geo BYPOLYGON 4 12 37 12 40 16 40 16 37", "2");
    pair.primary.check("GEOSEARCHSTORE far geo BYPOLYGON 3 12 37 12 40 16 40 DESC COUNT 1 STOREDIST", "1");
    pair.settle_and_compare();
    check_understood([&pair.primary, &pair.replica]);
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn effects_of_scripts_and_functions_are_replicated() {
    let mut pair = ReplicationPair::start([ServerKind::Valkey, ServerKind::Larder], &[]);
    pair.primary.check("EVAL \"return server.call('hsetex', 'h', 'ex', 100, 'fields', 1, 'a', 'b')\" 0", "1");
    load(&mut pair.primary, "one");
    pair.primary.check("FCALL one 0", "1");
    pair.settle_and_compare();
    check_hashes(&mut pair.primary, &mut pair.replica, &["h"]);
    check_understood([&pair.primary, &pair.replica]);
}

/// Loads a library with one function, both of this name.
fn load(server: &mut Node, name: &str) {
    let code = format!(
        "#!lua name={name}\nserver.register_function('{name}', function() return server.call('incr', 'n') end)"
    );
    let reply = server.call_words(&["FUNCTION", "LOAD", "REPLACE", &code]);
    assert_eq!(larder_tests::render(&reply), name);
}

/// The libraries that a replica of Larder receives.
#[track_caller]
fn replicated_libraries(larder: &Node) -> String {
    let mut last = ServerKind::Valkey.start(&[]);
    follow(&mut last, larder.address());
    wait_until("the last is linked", || last.info("master_link_status").as_deref() == Some("up"));
    let reply = last.call("FUNCTION LIST");
    let libraries = reply.as_slice().expect("FUNCTION LIST returns an array").iter();
    let mut names: Vec<_> =
        libraries.map(|library| larder_tests::render(&library.as_slice().expect("it has fields")[1])).collect();
    names.sort();
    names.join(" ")
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn function_libraries_reach_sub_replicas() {
    let mut primary = ServerKind::Valkey.start(&[]);
    load(&mut primary, "one");
    let mut larder = ServerKind::Larder.start(&[]);
    follow(&mut larder, primary.address());
    settle(&mut [&mut primary, &mut larder]);
    // By full resync, and then in the stream.
    assert_eq!(replicated_libraries(&larder), "one");
    load(&mut primary, "two");
    load(&mut primary, "one");
    settle(&mut [&mut primary, &mut larder]);
    assert_eq!(replicated_libraries(&larder), "one two");
    let dump = primary.call("FUNCTION DUMP");
    primary.check("FUNCTION DELETE one", "OK");
    settle(&mut [&mut primary, &mut larder]);
    assert_eq!(replicated_libraries(&larder), "two");
    primary.check("FUNCTION FLUSH", "OK");
    settle(&mut [&mut primary, &mut larder]);
    assert_eq!(replicated_libraries(&larder), "");
    load(&mut primary, "three");
    let dump = dump.as_bytes().expect("FUNCTION DUMP returns a string");
    let restored = primary.call_words(&[b"FUNCTION", b"RESTORE".as_slice(), dump, b"APPEND"]);
    assert_eq!(larder_tests::render(&restored), "OK");
    settle(&mut [&mut primary, &mut larder]);
    assert_eq!(replicated_libraries(&larder), "one three two");
    check_understood([&primary, &larder]);
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn a_valkey_primary_can_fail_over_to_its_replica() {
    hand_over(ReplicationPair::start([ServerKind::Valkey, ServerKind::Larder], &[]));
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_redis_primary_can_fail_over_to_its_replica() {
    hand_over(ReplicationPair::start([ServerKind::Redis, ServerKind::Larder], &[]));
}

fn hand_over(mut pair: ReplicationPair) {
    pair.primary.check("SET k v", "OK");
    pair.settle();
    // Bypass the proxy: FAILOVER needs the address that the replica announces.
    let (host, port) = (pair.replica.address().ip(), pair.replica.address().port());
    pair.primary.check(&format!("FAILOVER TO {host} {port} TIMEOUT 3600000"), "OK");
    wait_until("the replica is promoted", || pair.replica.info("role").as_deref() == Some("master"));
    wait_until("the old primary is a replica", || pair.primary.info("master_link_status").as_deref() == Some("up"));
    pair.replica.check("SET k w", "OK");
    settle(&mut [&mut pair.replica, &mut pair.primary]);
    pair.primary.check("GET k", "w");
    assert_eq!(pair.replica.info_number("sync_full"), 0, "no full resync is needed");
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn dual_channel_replication_falls_back_to_one_link() {
    for kinds in BOTH {
        let mut primary = kinds[0].start(&[]);
        let mut replica = kinds[1].start(&[]);
        for node in [&mut primary, &mut replica] {
            if node.info("valkey_version").is_some() {
                node.check("CONFIG SET dual-channel-replication-enabled yes", "OK");
            }
        }
        put_hashes(&mut primary);
        follow(&mut replica, primary.address());
        settle(&mut [&mut primary, &mut replica]);
        check_hashes(&mut primary, &mut replica, &["some", "all", "large"]);
    }
}
