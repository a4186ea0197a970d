//! An import ends, and stays within the limits of both servers.

use super::{Importer, eval, fill, named, run};
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::digest::check_same_data;
use larder_tests::load::SetOnDrop;
use larder_tests::{Node, wait_until};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

/// Adds entries of about a kilobyte that do not compress.
fn fill_stream(node: &mut Node, key: &str, entries: usize) {
    let script = format!(
        "for n = 1, {entries} do
            local parts = {{}}
            for part = 1, 25 do parts[part] = redis.sha1hex(n .. ':' .. part) end
            redis.call('XADD', '{key}', n, 'text', table.concat(parts))
        end"
    );
    eval(node, &script);
}

/// Makes a server evict once it needs this share of its memory more.
fn leave_free(node: &mut Node, percent: i64) {
    let limit = node.info_number("used_memory") * (100 + percent) / 100;
    run(node, &[&format!("CONFIG SET maxmemory-policy allkeys-lru maxmemory {limit}")]);
}

/// What `XINFO STREAM FULL` tells about the groups, with all times.
fn groups(node: &mut Node, key: &str) -> String {
    let full = node.text(&format!("XINFO STREAM {key} FULL COUNT 0"));
    full[full.find("\"groups\"").unwrap()..].to_owned()
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_large_stream_makes_the_source_evict_nothing() {
    let _permit = TestPermit::acquire(TestLoad::UnderLoad);
    let (mut source, target) = (Node::redis_8(&[]), Node::start());
    fill(&mut source, 20_000);
    fill_stream(&mut source, "events", 20_000);
    leave_free(&mut source, 25);
    Importer::between(&source, &target, "--source-load 100").succeeds();
    Importer::between(&source, &target, "--verify --source-load 100").succeeds();
    assert_eq!(source.info_number("evicted_keys"), 0);
    run(&mut source, &["CONFIG SET maxmemory 0"]);
    assert_eq!(check_same_data(&[&source, &target]), 20_001);
}

#[test]
#[cfg_attr(any(missing = "redis-8", missing = "redis-server"), ignore = "needs redis-8 and redis-server")]
fn a_stream_in_pieces_keeps_its_groups_in_all_directions() {
    let (mut redis, mut larder, mut back) = (Node::redis_8(&[]), Node::start(), Node::redis_8(&[]));
    fill_stream(&mut redis, "jobs", 6000);
    run(&mut redis, &["XGROUP CREATE jobs all 0", "XGROUP CREATE jobs idle $", "XGROUP CREATECONSUMER jobs idle cy"]);
    for consumer in ["ann", "bob", "ann"] {
        run(&mut redis, &[&format!("XREADGROUP GROUP all {consumer} COUNT 450 STREAMS jobs >")]);
    }
    run(&mut redis, &["XCLAIM jobs all bob 0 3 700 IDLE 5000 RETRYCOUNT 9", "XACK jobs all 1", "XDEL jobs 600 6000"]);
    run(&mut redis, &["XTRIM jobs MINID 20", "PEXPIREAT jobs 4000000000000"]);
    Importer::between(&redis, &larder, "--source-load 100").succeeds();
    Importer::between(&larder, &back, "--source-load 100").succeeds();
    assert!(back.info("cmdstat_xadd").is_some() && larder.info("cmdstat_xadd").is_some());
    assert_eq!(check_same_data(&[&redis, &larder, &back]), 1);
    assert_eq!(groups(&mut back, "jobs"), groups(&mut redis, "jobs"));
    let old = Node::reference(&[]);
    Importer::between(&larder, &old, "--source-load 100").succeeds();
    Importer::between(&old, &redis, "--verify --source-load 100").succeeds();
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn long_elements_among_short_ones_make_the_source_evict_nothing() {
    let (mut source, mut target) = (Node::redis_8(&[]), Node::start());
    fill(&mut source, 3000);
    let script = "for n = 1, 5000 do
        local text = ('x'):rep(n > 2000 and n <= 2100 and 100000 or 8)
        redis.call('RPUSH', 'list', text) redis.call('XADD', 'stream', n, 'f', text)
    end";
    eval(&mut source, script);
    leave_free(&mut source, 10);
    Importer::between(&source, &target, "--source-load 100").succeeds();
    Importer::between(&source, &target, "--verify --source-load 100").succeeds();
    assert_eq!((source.info_number("evicted_keys"), target.int("DBSIZE")), (0, 3002));
}

#[test]
fn a_large_stream_that_keeps_growing_is_copied() {
    let (mut source, mut target) = (Node::start(), Node::start());
    fill_stream(&mut source, "log", 6000);
    let is_over = AtomicBool::new(false);
    let mut writer = source.connect();
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..1_000_000).take_while(|_| !is_over.load(Relaxed)) {
                assert!(!writer.call("XADD log * a b").is_error());
            }
        });
        let _end = SetOnDrop(&is_over);
        Importer::between(&source, &target, "--source-load 100").succeeds();
    });
    assert!(target.int("XLEN log") >= 6000);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_value_that_can_only_be_read_whole_needs_room_on_the_source() {
    let (mut source, mut target) = (Node::redis_8(&[]), Node::start());
    fill_stream(&mut source, "events", 6000);
    run(&mut source, &["XADD events IDMP producer 1 * a b", "SET small 1"]);
    leave_free(&mut source, 25);
    let checked = Importer::between(&source, &target, "--check").expect("checked");
    assert!(checked["problems"][0].as_str().unwrap().contains("it can only be read whole"), "{checked}");
    let report = Importer::between(&source, &target, "").fails("not copied: 1");
    assert!(named(&report, "not_copied_keys")[0].ends_with("Raise the source's maxmemory"));
    assert_eq!((source.info_number("evicted_keys"), target.int("DBSIZE")), (0, 1));
    run(&mut source, &["CONFIG SET maxmemory 0"]);
    Importer::between(&source, &target, "--replace").succeeds();
    assert!(target.text("XINFO STREAM events").contains("\"iids-added\", 1"));
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn batches_shrink_until_the_source_can_send_them() {
    let mut source = Node::redis_8(&[("--rdbcompression", "no")]);
    let target = Node::start();
    eval(
        &mut source,
        "for n = 1, 500 do redis.call('SETRANGE', n, 20000, n) end redis.call('SETRANGE', 'big', 2500000, 1)",
    );
    run(&mut source, &[r#"CONFIG SET client-output-buffer-limit "normal 1mb 0 0""#]);
    Importer::between(&source, &target, "--source-load 100").succeeds();
    assert!((1..30).contains(&source.info_number("client_output_buffer_limit_disconnections")));
    run(&mut source, &[r#"CONFIG SET client-output-buffer-limit "normal 0 0 0""#]);
    assert_eq!(check_same_data(&[&source, &target]), 501);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_key_that_breaks_the_connection_alone_is_named_and_the_others_arrive() {
    let mut source = Node::redis_8(&[("--rdbcompression", "no")]);
    let mut target = Node::start_with(&[("--proto-max-bulk-len", "1mb")]);
    fill(&mut source, 100);
    fill_stream(&mut source, "pieces", 2000);
    eval(&mut source, "redis.call('RPUSH', 'element', ('x'):rep(2000000))");
    let report = Importer::between(&source, &target, "--cutover --source-load 100").fails("not copied: 1");
    assert!(named(&report, "not_copied_keys")[0].starts_with("\"element\" it breaks the connection"), "{report}");
    assert_eq!((target.int("DBSIZE"), target.int("XLEN pieces")), (101, 2000));
}

#[test]
fn a_cutover_that_does_not_catch_up_says_so_and_ends() {
    let _permit = TestPermit::acquire(TestLoad::UnderLoad);
    let (mut source, mut target) = (Node::start(), Node::start());
    let mut importer = Importer::between(&source, &target, "--cutover --source-load 1% --pause-max 1s");
    importer.expect("ready");
    let is_over = AtomicBool::new(false);
    let mut writer = source.connect();
    run(&mut source, &["SET other 1"]);
    thread::scope(|scope| {
        scope.spawn(|| {
            let script = "for n = 1, 500 do redis.call('SET', (ARGV[1] + n) % 12000, n) end";
            for round in (0..100_000).take_while(|_| !is_over.load(Relaxed)) {
                let start = (round * 500).to_string();
                assert!(!writer.call_words(&["EVAL", script, "0", &start]).is_error());
            }
        });
        let _end = SetOnDrop(&is_over);
        wait_until("the import is behind", || target.int("DBSIZE") > 5000);
        let warning = importer.expect("warning");
        let text = warning["text"].as_str().unwrap();
        assert!(text.contains("does not catch up at --source-load 1%") && text.contains("changes a second"), "{text}");
        importer.press_enter();
        // A fast machine copies the rest within the pause.
        if importer.wait_for("switch").is_some() {
            importer.close_input();
        }
        assert_eq!(importer.child.wait().unwrap().code(), Some(1));
    });
}
