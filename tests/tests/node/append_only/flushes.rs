//! Flushed keys stay gone after a crash, whichever files the next start reads.

use crate::append_only::{ALWAYS, names, restart, start_in};
use larder_tests::{Launch, Node, wait_until};
use std::fs;

const SAVE_POINTS: [(&str, &str); 1] = [("--save", "3600 1")];

const LOAD_FUNCTION: [&str; 3] =
    ["FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('one', function() return 1 end)"];

/// Flushes every key in each way that a client can.
const FLUSHES: [fn(&mut Node); 6] = [
    |node| node.check("FLUSHALL", "OK"),
    |node| node.check("FLUSHALL ASYNC", "OK"),
    |node| node.check("FLUSHDB", "OK"),
    |node| node.check("FLUSHDB STRINGS", "OK"),
    |node| node.check(r#"EVAL "return redis.call('FLUSHALL')" 0"#, "OK"),
    |node| {
        node.check("MULTI", "OK");
        node.check("FLUSHALL", "QUEUED");
        node.check("EXEC", "[OK]");
    },
];

#[test]
fn the_snapshot_loses_its_keys_and_keeps_its_functions() {
    for flags in [&SAVE_POINTS[..], &[]] {
        let launch = Launch::new();
        let mut node = start_in(launch.folder(), flags);
        node.call_words(&LOAD_FUNCTION);
        for flush in FLUSHES {
            node.check("SET a 1", "OK");
            node.check("SAVE", "OK");
            flush(&mut node);
            restart(launch.folder(), &mut node, flags);
            node.check("DBSIZE", "0");
            node.check("FCALL one 0", "1");
        }
        assert!(!names(launch.folder()).iter().any(|name| name.contains("kept")));
    }
}

#[test]
fn flushing_one_database_leaves_the_others_in_the_snapshot() {
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &SAVE_POINTS);
    node.check_all(&["SET a 1", "SELECT 1", "SET b 2", "SAVE", "FLUSHDB"], "OK");
    restart(launch.folder(), &mut node, &SAVE_POINTS);
    node.check("GET a", r#""1""#);
}

#[test]
fn flushing_strings_leaves_the_other_keys_in_the_snapshot() {
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &SAVE_POINTS);
    node.check("RPUSH list a", "1");
    node.check_all(&["SET a 1", "RENAME list kept", "SAVE", "FLUSHDB STRINGS"], "OK");
    restart(launch.folder(), &mut node, &SAVE_POINTS);
    node.check("LLEN kept", "1");
    node.check_all(&["SET kept 1", "SAVE", "SELECT 1", "SET b 2", "FLUSHDB STRINGS"], "OK");
    restart(launch.folder(), &mut node, &SAVE_POINTS);
    node.check("GET kept", r#""1""#);
}

#[test]
fn the_append_only_file_is_synced_before_the_reply() {
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &[("--appendonly", "yes"), ("--appendfsync", "no")]);
    for flush in FLUSHES {
        node.check("SET a 1", "OK");
        flush(&mut node);
        // With this setting, nothing else syncs the file.
        node.check("WAITAOF 1 0 1", "[1, 0]");
    }
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("DBSIZE", "0");
}

#[test]
fn append_only_files_that_were_turned_off_lose_their_keys() {
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &ALWAYS);
    node.check_all(&["SET a 1", "CONFIG SET appendonly no", "FLUSHALL"], "OK");
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("DBSIZE", "0");
}

#[test]
fn the_list_of_hot_keys_brings_no_flushed_key_back() {
    const WARM: [(&str, &str); 1] = [("--warm", "yes")];
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &WARM);
    for flush in FLUSHES {
        node.check("SET a value", "OK");
        node.check_matches("CACHE.WARM NOW", "*\"list-keys\", 1,*");
        flush(&mut node);
        restart(launch.folder(), &mut node, &WARM);
        wait_until("the list is loaded or refused", || node.info("larder_warm_state").as_deref() == Some("on"));
        node.check("DBSIZE", "0");
    }
}

#[test]
fn a_replica_empties_its_snapshot() {
    let mut primary = Node::start();
    let launch = Launch::new();
    let mut replica = start_in(launch.folder(), &SAVE_POINTS);
    primary.check("SET a 1", "OK");
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", primary.address().port()), "OK");
    wait_until("the replica is in sync", || replica.info("master_link_status").as_deref() == Some("up"));
    replica.check("SAVE", "OK");
    primary.check("FLUSHALL", "OK");
    primary.check("WAIT 1 0", "1");
    restart(launch.folder(), &mut replica, &SAVE_POINTS);
    replica.check("DBSIZE", "0");
}

#[test]
fn a_snapshot_that_cannot_be_replaced_is_removed_or_reported() {
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &ALWAYS);
    // A folder takes the place of the temporary file.
    fs::create_dir(launch.folder().join(format!("temp-{}-flushed.rdb", node.process_id()))).unwrap();
    node.check_all(&["SET a 1", "SAVE", "FLUSHALL"], "OK");
    assert!(!launch.folder().join("dump.rdb").exists());
    node.call_words(&LOAD_FUNCTION);
    node.check_all(&["SET a 1", "SAVE"], "OK");
    node.check_matches("FLUSHALL", "MISCONF The keys are deleted, but may return at the next start: cannot create *");
    // The flush is recorded all the same.
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("DBSIZE", "0");
}
