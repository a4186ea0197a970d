//! `--cutover`: no acknowledged write is lost, and a doubt leaves the source in charge.

use super::{Importer, fill, named, run};
use larder_tests::digest::check_same_data;
use larder_tests::{Node, wait_until};
use std::thread;

/// Counts on a connection until that is closed. Returns the last count that was acknowledged.
fn count_until_closed(node: &Node, command: &'static [&'static str]) -> thread::JoinHandle<i64> {
    let mut client = node.connect();
    thread::spawn(move || {
        let replies = (0..5_000_000).map_while(|_| client.connection().call(command).ok()?.as_int());
        replies.last().unwrap()
    })
}

fn keeps_every_acknowledged_write(mut source: Node, mut target: Node) {
    fill(&mut source, 2000);
    let script = "for number = 1, 6000 do redis.call('RPUSH', 'busy', number .. string.rep('x', 800)) end";
    assert!(!source.call_words(&["EVAL", script, "0"]).is_error());
    run(&mut source, &["XADD jobs 1-1 a b", "XGROUP CREATE jobs all 0"]);
    let writers = [&["INCR", "count"][..], &["RPUSH", "busy", "x"]].map(|command| count_until_closed(&source, command));
    let mut importer = Importer::between(&source, &target, "--cutover --pause-max 1m");
    importer.expect("ready");
    // Tracking does not report this.
    run(&mut source, &["XREADGROUP GROUP all ann STREAMS jobs >"]);
    importer.press_enter();
    importer.expect("switch");
    target.check_matches("XPENDING jobs all", "[1, *");
    importer.press_enter();
    importer.succeeds();
    assert_eq!(writers.map(|writer| writer.join().unwrap()), [target.int("GET count"), target.int("LLEN busy")]);
    assert_eq!(check_same_data(&[&source, &target]), 2003, "the writes that waited have not run");
    source.connect().check("SET resumed 1", "OK");
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_cutover_from_redis_keeps_every_acknowledged_write() {
    keeps_every_acknowledged_write(Node::redis_8(&[]), Node::start());
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn a_cutover_back_keeps_every_acknowledged_write() {
    keeps_every_acknowledged_write(Node::with_workers(2), Node::valkey(&[]));
}

#[test]
fn keys_that_expire_meanwhile_are_no_differences() {
    let (mut source, target) = (Node::start(), Node::start());
    let script = "for number = 1, 20000 do redis.call('SET', number, 1, 'PX', number) end";
    assert!(!source.call_words(&["EVAL", script, "0"]).is_error());
    let mut importer = Importer::between(&source, &target, "--cutover --pause-max 1m");
    importer.pause();
    wait_until("more keys have expired", || source.int("EXISTS 3000") == 0);
    importer.signal("TERM");
    importer.succeeds();
}

#[test]
fn a_write_to_the_target_refuses_the_cutover() {
    let (mut source, mut target) = (Node::start(), Node::start());
    fill(&mut source, 100);
    let mut importer = Importer::between(&source, &target, "--cutover --pause-max 1m");
    importer.expect("ready");
    run(&mut target, &["SET key:7 early"]);
    importer.press_enter();
    let report = importer.fails("the cutover is refused");
    assert_eq!(named(&report, "different_keys"), [r#""key:7" the values differ"#]);
    source.check("SET key:7 served", "OK");
    target.check("GET key:7", "early");
}

#[test]
fn a_lapsed_pause_names_the_writes_that_stayed_behind() {
    let (mut source, target) = (Node::start(), Node::start());
    let mut importer = Importer::between(&source, &target, "--cutover --pause-max 1m");
    importer.pause();
    importer.signal("STOP");
    run(&mut source, &["CLIENT UNPAUSE", "SET late 1"]);
    importer.signal("CONT");
    let report = importer.fails("has lapsed");
    assert_eq!(named(&report, "different_keys"), [r#""late" it was written on the source during the pause"#]);
}

#[test]
fn the_source_resumes_after_the_importer_is_killed() {
    let (mut source, target) = (Node::start(), Node::start());
    let mut importer = Importer::between(&source, &target, "--cutover --pause-max 1m");
    importer.pause();
    drop(importer);
    source.check("SET resumed 1", "OK");
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_service_that_blocks_commands_moves_once_its_writers_stop() {
    // Those of a managed service, of a serverless one, and the least that the manual names.
    for rules in [
        "+@all -psync -sync -config -replicaof -debug",
        "+@all -@admin -client -memory -function -time -hello",
        "+@read +@connection +info +time +cluster|nodes +function|dump",
    ] {
        let (mut source, mut target) = (Node::redis_8(&[]), Node::start());
        fill(&mut source, 3000);
        run(&mut source, &[&format!("ACL SETUSER mover on >hush ~* {rules}")]);
        let url = format!("redis://mover:hush@{}", source.address());
        let mut importer = Importer::start(url, target.address(), "--cutover --pause-max 1m");
        let can_pause = importer.expect("ready")["can_pause"] == true;
        assert_eq!(can_pause, !rules.contains("-client"));
        let arguments = std::fs::read(format!("/proc/{}/cmdline", importer.child.id())).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&arguments).contains("hush"));
        run(&mut source, &["DEL key:1", "SET key:2 changed"]);
        wait_until("the target follows", || target.text("GET key:2") == "changed");
        run(&mut source, &["DEL key:3", "SET key:4 last"]);
        importer.press_enter();
        if can_pause {
            importer.expect("switch");
            importer.press_enter();
        }
        importer.succeeds();
        if !can_pause {
            importer.check_warning("refuses CLIENT TRACKING");
        }
        assert_eq!(check_same_data(&[&source, &target]), 2998);
    }
}
