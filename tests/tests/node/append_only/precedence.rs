//! Which data a node starts with if there are snapshots and append-only files.

use crate::append_only::{ALWAYS, aof_folder, names, restart, start_in};
use larder_tests::{Launch, Node, wait_until};
use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

const OFF: [(&str, &str); 1] = [("--appendonly", "no")];

#[test]
fn the_append_only_file_precedes_the_snapshot() {
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &ALWAYS);
    node.check("SET a 1", "OK");
    node.check("SAVE", "OK");
    node.check("SET a 2", "OK");
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("GET a", r#""2""#);
    // The node knows that it has newer data than the snapshot, so it keeps no copy.
    node.check("SAVE", "OK");
    assert!(!names(launch.folder()).iter().any(|name| name.contains("kept")));
}

#[test]
fn turning_the_setting_on_loses_no_data() {
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &OFF);
    node.check("SET a 1", "OK");
    node.check("SAVE", "OK");
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("GET a", r#""1""#);
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("GET a", r#""1""#);
}

#[test]
fn a_node_logs_which_newer_data_it_does_not_load() {
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &ALWAYS);
    node.check("SET a 1", "OK");
    restart(launch.folder(), &mut node, &OFF);
    node.check("GET a", "nil");
    let log = node.log();
    assert!(log.contains("appendonlydir has data, and is not loaded because appendonly is off"), "{log}");
    node.check("SAVE", "OK");
    let snapshot = launch.folder().join("dump.rdb");
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("GET a", r#""1""#);
    let saved = fs::metadata(snapshot).unwrap().modified().unwrap();
    wait_until("the append-only file is newer", || {
        node.check("SET a 2", "OK");
        changed(&aof_folder(launch.folder())) > saved
    });
    restart(launch.folder(), &mut node, &OFF);
    assert!(node.log().contains("dump.rdb is loaded, although it is older than appendonlydir"), "{}", node.log());
}

#[test]
fn a_node_warns_of_a_snapshot_that_it_saved_after_the_file_was_turned_off() {
    const WARNING: &str = "appendonlydir is loaded, although dump.rdb was saved later";
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &ALWAYS);
    node.check("SET a old", "OK");
    wait_for_a_later_second(launch.folder());
    node.check("SAVE", "OK");
    restart(launch.folder(), &mut node, &ALWAYS);
    assert!(!node.log().contains(WARNING), "{}", node.log());

    node.check("CONFIG SET appendonly no", "OK");
    node.check("SET a new", "OK");
    node.check("SAVE", "OK");
    for _ in 0..2 {
        restart(launch.folder(), &mut node, &ALWAYS);
        node.check("GET a", "old");
        assert!(node.log().contains(WARNING), "{}", node.log());
        node.check("SET other 1", "OK");
    }

    // The warning gives this advice.
    let snapshot = launch.folder().join("dump.rdb");
    restart(launch.folder(), &mut node, &[("--appendonly", "yes"), ("--load", snapshot.to_str().unwrap())]);
    node.check("GET a", "new");
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("GET a", "new");
}

#[test]
fn a_node_keeps_no_copy_of_its_own_snapshot() {
    let launch = Launch::new();
    let flags = [("--appendonly", "yes"), ("--save", "3600 1")];
    let mut node = start_in(launch.folder(), &flags);
    for _ in 0..3 {
        node.call("INCR stops");
        wait_for_a_later_second(launch.folder());
        node.terminate();
        assert!(node.wait_for_exit().success());
        node = start_in(launch.folder(), &flags);
    }
    node.check("GET stops", r#""3""#);
    assert!(!names(launch.folder()).iter().any(|name| name.contains("kept")), "{}", node.log());
}

/// Snapshots have their time in seconds. Waits until that is later than the last change of a node's append-only files.
fn wait_for_a_later_second(folder: &Path) {
    let seconds = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap().as_secs();
    wait_until("the second is over", || seconds(SystemTime::now()) > seconds(changed(&aof_folder(folder))));
}

/// When a file of a folder was changed last.
fn changed(folder: &Path) -> SystemTime {
    let files = fs::read_dir(folder).unwrap().flatten();
    files.filter_map(|entry| entry.metadata().ok()?.modified().ok()).max().unwrap()
}

/// Earlier versions had no append-only file. They continued from the snapshot of a Redis, and saved newer ones beside its
/// append-only files.
#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_newer_snapshot_of_larder_precedes_the_files_of_redis() {
    let mut redis = Node::reference(&ALWAYS);
    redis.check("SET a old", "OK");
    let mut node = start_in(redis.folder(), &OFF);
    node.check("SET a new", "OK");
    wait_for_a_later_second(redis.folder());
    node.check("SAVE", "OK");
    restart(redis.folder(), &mut node, &ALWAYS);
    node.check("GET a", "new");
    assert!(names(&aof_folder(redis.folder())).iter().any(|name| name.contains(".kept-")));
}

#[test]
fn two_nodes_do_not_write_the_same_files() {
    let launch = Launch::new();
    let _first = start_in(launch.folder(), &ALWAYS);
    let other = Launch::new();
    let folder = launch.folder().to_str().expect("temporary folders have plain names");
    let port = other.port();
    let ended = other.args(&format!("--port {port} --save '' --appendonly yes --dir {folder}")).run();
    assert!(ended.stderr.contains("another node is using"), "{}", ended.stderr);
}
