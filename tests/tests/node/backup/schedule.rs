//! `snapshot-every` and `snapshot-keep`.

use crate::backup::{larder, succeeds};
use larder_tests::{Node, wait_long};
use std::fs;
use std::time::Duration;

fn wait_for_lines(node: &Node, text: &str, count: usize) {
    wait_long(Duration::from_secs(90), text, || (node.log().matches(text).count() >= count, node.log()));
}

#[test]
fn the_newest_snapshots_are_kept() {
    let mut node = Node::start();
    let (old, foreign) = ("dump-20200101T000000Z.rdb", "dump-mine.rdb");
    [old, foreign].iter().for_each(|name| fs::write(node.folder().join(name), "").unwrap());
    node.check_all(&["SET a kept", "CONFIG SET snapshot-every 1 snapshot-keep 2"], "OK");
    wait_for_lines(&node, "scheduled snapshot written", 3);
    node.terminate();
    assert!(node.wait_for_exit().success());
    let names = fs::read_dir(node.folder()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| name.ends_with(".rdb")).collect();
    names.sort();
    assert!(names.len() == 3 && names[0] != old && names[2] == foreign, "{names:?}");
    let mut target = Node::start();
    succeeds(larder("restore", target.address(), node.folder().join(&names[1])));
    target.check("GET a", "kept");
}

#[test]
fn a_failure_neither_deletes_snapshots_nor_stops_writes() {
    let mut node = Node::start();
    let old = ["dump-20200101T000000Z.rdb", "dump-20200102T000000Z.rdb"].map(|name| node.folder().join(name));
    old.iter().for_each(|file| fs::write(file, "").unwrap());
    fs::create_dir(node.folder().join(format!("temp-{}-scheduled.rdb", node.process_id()))).unwrap();
    node.check("CONFIG SET save \"3600 1\" snapshot-every 1 snapshot-keep 1", "OK");
    wait_for_lines(&node, "a scheduled snapshot failed", 1);
    node.check("SET a 1", "OK");
    assert!(old.iter().all(|file| file.exists()));
}
