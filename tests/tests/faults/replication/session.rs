//! What clients and operators see of replication, at both ends.

use larder_testing::seed;
use larder_tests::chain::{ReplicationPair, follow, following, for_pairs, settle};
use larder_tests::digest::check_same_data;
use larder_tests::writes::WriteLoad;
use larder_tests::{FaultProxy, Node, wait_until};

const READONLY: &str = "READONLY You can't write against a read only replica.";

fn field(node: &mut Node, name: &str) -> String {
    node.info(name).unwrap_or_else(|| panic!("INFO has no field {name}"))
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_replica_refuses_writes_of_clients() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        pair.primary.check("SET k v", "OK");
        pair.settle();
        let replica = &mut pair.replica;
        replica.check("GET k", "v");
        replica.check_all(
            &["SET k w", "DEL k", "EXPIRE k 1", "LPUSH l a", "FLUSHALL", "XADD s * f v", "SPOP set"],
            READONLY,
        );
        replica.check("MULTI", "OK");
        replica.check("SET k w", READONLY);
        replica.check("EXEC", "EXECABORT Transaction discarded because of previous errors.");
        replica.check("GET k", "v");
        // Writes to a writable replica stay local.
        replica.check("CONFIG SET replica-read-only no", "OK");
        replica.check("SET own 1", "OK");
        replica.check("CONFIG SET replica-read-only yes", "OK");
        replica.check("SET own 2", READONLY);
        pair.primary.check("EXISTS own", "0");
        replica.check("REPLICAOF NO ONE", "OK");
        replica.check("SET k w", "OK");
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn role_is_reported_on_both_sides() {
    for_pairs(|[first, second]| {
        let mut primary = first.start(&[]);
        let mut replica = second.start(&[]);
        primary.check("ROLE", r#"["master", 0, []]"#);
        let address = primary.address();
        follow(&mut replica, address);
        replica.check_matches("ROLE", &format!(r#"["slave", "127.0.0.1", {}, "*", *]"#, address.port()));
        settle(&mut [&mut primary, &mut replica]);
        primary.check("SET k v", "OK");
        settle(&mut [&mut primary, &mut replica]);
        let offset = replica.info_number("slave_repl_offset");
        assert!(offset > 0);
        replica.check_matches("ROLE", &format!(r#"["slave", "127.0.0.1", {}, "connected", #]"#, address.port()));
        // The offset that the replica has acknowledged comes once a second.
        let port = replica.address().port();
        let expected = format!(r#"["master", #, [["127.0.0.1", "{port}", "{offset}"]]]"#);
        wait_until("the primary has the acknowledgement", || {
            larder_tests::matches(&expected, &primary.text("ROLE"))
                || primary.info_number("master_repl_offset") > offset
        });
        primary.check_matches("ROLE", &format!(r##"["master", #, [["127.0.0.1", "{port}", "#"]]]"##));
        replica.check("REPLICAOF NO ONE", "OK");
        replica.check_matches("ROLE", r#"["master", #, []]"#);
        wait_until("the primary has none", || larder_tests::matches(r#"["master", #, []]"#, &primary.text("ROLE")));
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn info_on_a_primary_lists_its_replicas() {
    for_pairs(|[first, second]| {
        let mut primary = first.start(&[("--repl-backlog-size", "2mb")]);
        assert_eq!(field(&mut primary, "role"), "master");
        assert_eq!(field(&mut primary, "connected_slaves"), "0");
        assert_eq!(field(&mut primary, "repl_backlog_active"), "0");
        assert_eq!(field(&mut primary, "second_repl_offset"), "-1");
        assert_eq!(field(&mut primary, "master_replid2"), "0".repeat(40));
        assert_eq!(field(&mut primary, "master_failover_state"), "no-failover");
        let id = field(&mut primary, "master_replid");
        assert!(
            id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit() && !byte.is_ascii_uppercase()),
            "{id}"
        );
        let mut replica = second.start(&[]);
        follow(&mut replica, primary.address());
        settle(&mut [&mut primary, &mut replica]);
        primary.check("SET k v", "OK");
        settle(&mut [&mut primary, &mut replica]);
        assert_eq!(field(&mut primary, "connected_slaves"), "1");
        let line = format!("ip=127.0.0.1,port={},state=online,offset=#,lag=#*", replica.address().port());
        wait_until("the replica is online", || larder_tests::matches(&line, &field(&mut primary, "slave0")));
        assert_eq!(field(&mut primary, "repl_backlog_active"), "1");
        assert_eq!(field(&mut primary, "repl_backlog_size"), "2097152");
        // Read INFO once, since pings move the offset.
        let info = primary.call("INFO replication");
        let info = String::from_utf8_lossy(info.as_bytes().expect("INFO returns a string")).into_owned();
        let number = |name: &str| -> i64 {
            let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            line.and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("no number {name} in {info}"))
        };
        let (offset, first) = (number("master_repl_offset"), number("repl_backlog_first_byte_offset"));
        assert!(offset > 0 && first >= 1, "{info}");
        assert_eq!(number("repl_backlog_histlen"), offset - first + 1, "{info}");
        assert_eq!(number("second_repl_offset"), -1);
        assert_eq!(field(&mut primary, "sync_full"), "1");
        assert_eq!(field(&mut primary, "sync_partial_ok"), "0");
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn info_on_a_replica_describes_its_primary() {
    for_pairs(|kinds| {
        // Valkey's default is larger.
        let mut pair = ReplicationPair::start(kinds, &[("--repl-backlog-size", "1mb")]);
        pair.primary.check("SET k v", "OK");
        pair.settle();
        let port = pair.link.address().port().to_string();
        let id = field(&mut pair.primary, "master_replid");
        for (name, expected) in [
            ("role", "slave"),
            ("master_host", "127.0.0.1"),
            ("master_port", &port),
            ("master_link_status", "up"),
            ("master_sync_in_progress", "0"),
            ("slave_priority", "100"),
            ("slave_read_only", "1"),
            ("replica_announced", "1"),
            ("connected_slaves", "0"),
            ("master_failover_state", "no-failover"),
            ("master_replid", &id),
            ("master_replid2", &"0".repeat(40)),
            ("second_repl_offset", "-1"),
            ("repl_backlog_active", "1"),
            ("repl_backlog_size", "1048576"),
        ] {
            assert_eq!(field(&mut pair.replica, name), expected, "{name}");
        }
        assert!(pair.replica.info_number("master_last_io_seconds_ago") >= 0);
        let offset = pair.replica.info_number("slave_repl_offset");
        assert!(pair.replica.info_number("slave_read_repl_offset") >= offset);
        assert!(pair.replica.info_number("master_repl_offset") >= offset);
        pair.link.refuse();
        wait_until("the link is down", || field(&mut pair.replica, "master_link_status") == "down");
        assert_eq!(field(&mut pair.replica, "master_last_io_seconds_ago"), "-1");
        assert!(pair.replica.info_number("master_link_down_since_seconds") >= 0);
        assert_eq!(field(&mut pair.replica, "role"), "slave");
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn wait_counts_the_replicas_that_have_a_write() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        pair.primary.check("SET k v", "OK");
        pair.primary.check("WAIT 1 0", "1");
        pair.replica.check("GET k", "v");
        pair.primary.check("SET k w", "OK");
        // It counts the replicas that have already acknowledged.
        pair.primary.check_range("WAIT 0 100", 0..=1);
        pair.primary.check("WAIT 1 3600000", "1");
        pair.primary.check("SET k x", "OK");
        pair.primary.check_range("WAIT 2 100", 0..=1);
        pair.replica.signal("STOP");
        pair.primary.check("SET k y", "OK");
        pair.primary.check("WAIT 1 100", "0");
        // A connection without writes has nothing to wait for.
        pair.primary.connect().check("WAIT 1 100", "1");
        // WAIT returns as soon as the replica resumes.
        pair.primary.send("WAIT 1 0");
        pair.replica.signal("CONT");
        pair.primary.expect("1");
        pair.replica.check("GET k", "y");
        pair.replica.check_matches("WAIT 1 100", "ERR WAIT cannot be used with replica instances.*");
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn min_replicas_to_write_rejects_writes() {
    const REFUSAL: &str = "NOREPLICAS Not enough good replicas to write.";
    for_pairs(|kinds| {
        let flags = [("--min-replicas-to-write", "1"), ("--min-replicas-max-lag", "3600")];
        let mut primary = kinds[0].start(&flags);
        primary.check_all(&["SET k v", "LPUSH l a", "FLUSHALL"], REFUSAL);
        primary.check("GET k", "nil");
        primary.check("MULTI", "OK");
        primary.check("SET k v", REFUSAL);
        primary.check("EXEC", "EXECABORT Transaction discarded because of previous errors.");
        let mut replica = kinds[1].start(&[]);
        let link = FaultProxy::to(primary.address());
        follow(&mut replica, link.address());
        wait_until("a write is accepted", || primary.text("SET k v") == "OK");
        assert_eq!(field(&mut primary, "min_slaves_good_slaves"), "1");
        link.refuse();
        wait_until("a write is refused", || primary.text("SET k v") == REFUSAL);
        primary.check("CONFIG SET min-replicas-to-write 0", "OK");
        primary.check("SET k v", "OK");
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_replica_can_refuse_to_serve_stale_data() {
    const REFUSAL: &str = "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.";
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        pair.primary.check("SET k v", "OK");
        pair.settle();
        pair.replica.check("CONFIG SET replica-serve-stale-data no", "OK");
        pair.replica.check("GET k", "v");
        pair.link.refuse();
        wait_until("reads are refused", || pair.replica.text("GET k") == REFUSAL);
        pair.replica.check_all(&["EXISTS k", "KEYS *", "PING"], REFUSAL);
        // Commands that read no data still work.
        pair.replica.check_matches("ROLE", r#"["slave", *]"#);
        assert_eq!(field(&mut pair.replica, "master_link_status"), "down");
        pair.replica.check("CONFIG SET replica-serve-stale-data yes", "OK");
        pair.replica.check("GET k", "v");
        pair.replica.check("CONFIG SET replica-serve-stale-data no", "OK");
        pair.link.heal();
        wait_until("reads are served again", || pair.replica.text("GET k") == "v");
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn replicaof_at_startup_works_with_disk_and_diskless_sync() {
    for_pairs(|kinds| {
        for diskless in ["yes", "no"] {
            let mut primary = kinds[0].start(&[("--repl-diskless-sync", diskless)]);
            WriteLoad { seed: seed(), keys: 2_000, writers: 1, commands: 0 }.fill(&primary);
            let mut replica = kinds[1].start(&[("--replicaof", &following(primary.address()))]);
            settle(&mut [&mut primary, &mut replica]);
            assert!(check_same_data(&[&primary, &replica]) > 2_000);
        }
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_primary_may_ask_for_a_password() {
    for_pairs(|kinds| {
        let mut primary = kinds[0].start(&[("--requirepass", "secret")]);
        primary.check("AUTH secret", "OK");
        primary.check("SET k v", "OK");
        let mut replica = kinds[1].start(&[("--masterauth", "wrong")]);
        let link = FaultProxy::to(primary.address());
        follow(&mut replica, link.address());
        wait_until("the replica has failed and retried", || link.connections() >= 2);
        assert_eq!(field(&mut replica, "master_link_status"), "down");
        replica.check("CONFIG SET masterauth secret", "OK");
        settle(&mut [&mut primary, &mut replica]);
        replica.check("GET k", "v");
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_replica_can_announce_its_address() {
    for_pairs(|kinds| {
        let mut primary = kinds[0].start(&[]);
        let flags = [("--replica-announce-ip", "10.1.2.3"), ("--replica-announce-port", "1234")];
        let mut replica = kinds[1].start(&flags);
        follow(&mut replica, primary.address());
        settle(&mut [&mut primary, &mut replica]);
        wait_until("the primary lists the announced address", || {
            field(&mut primary, "slave0").starts_with("ip=10.1.2.3,port=1234,state=online,")
        });
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn replicaof_changes_the_primary_and_shows_in_config() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        let (host, port) = (pair.link.address().ip(), pair.link.address().port());
        // It is linked already.
        pair.replica.check(&format!("REPLICAOF {host} {port}"), "OK Already connected to specified master");
        pair.replica.check("REPLICAOF 127.0.0.1 nonsense", "ERR Invalid master port");
        pair.replica.check("REPLICAOF 127.0.0.1 70000", "ERR Invalid master port");
        pair.replica.check_matches("REPLICAOF 127.0.0.1", "ERR wrong number of arguments for 'replicaof' command");
        pair.replica.check("CONFIG GET replicaof", &format!(r#"["replicaof", "{host} {port}"]"#));
        pair.replica.check("SLAVEOF NO ONE", "OK");
        pair.replica.check("CONFIG GET replicaof", r#"["replicaof", ""]"#);
        assert_eq!(field(&mut pair.replica, "role"), "master");
        pair.replica.check(&format!("SLAVEOF {host} {port}"), "OK");
        pair.settle();
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn messages_reach_subscribers_on_a_replica() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        let mut subscriber = pair.replica.connect();
        subscriber.check("SUBSCRIBE news", r#"["subscribe", "news", 1]"#);
        pair.primary.check("PUBLISH news hello", "0");
        subscriber.expect(r#"["message", "news", "hello"]"#);
        pair.settle();
    });
}
