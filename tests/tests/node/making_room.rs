//! A full node compresses, then evicts, then refuses. Nothing optional causes an eviction.

use larder_client::resp::Reply;
use larder_testing::Random;
use larder_tests::load::{peak_bytes, requests, resident_bytes};
use larder_tests::{Node, TestClient, program, wait_until};
use std::ops::Range;
use std::process::Command;

/// Requests that are sent before their replies are read.
const DEPTH: usize = 200;

/// A page that shrinks to about a thirtieth.
fn page(number: usize, len: usize) -> String {
    let mut random = Random::new(number as u64 + 1);
    let row = "<td class=\"price\">in stock</td>".repeat(15);
    (0..len / 500).map(|_| format!("<tr id=\"{:016x}\">{row:469}</tr>", random.next())).collect()
}

/// Runs a command for each number, which replaces its `#`. `PAGE` stands for a page of `len` bytes. None may fail.
#[track_caller]
fn run_each(client: &mut TestClient, command: &str, numbers: Range<usize>, len: usize) -> Vec<Reply> {
    let words = |number: usize| {
        let word = |word: &str| if word == "PAGE" { page(number, len) } else { word.replace('#', &number.to_string()) };
        command.split(' ').map(word).collect()
    };
    let mut replies = Vec::new();
    for from in numbers.clone().step_by(DEPTH) {
        let count = DEPTH.min(numbers.end - from);
        client.send_raw(requests(count, |at| words(from + at)));
        replies.extend((0..count).map(|_| client.connection().receive().expect("a reply arrives")));
    }
    assert_eq!(replies.iter().find(|reply| reply.is_error()), None, "{command}");
    replies
}

#[track_caller]
fn check_pages(client: &mut TestClient, count: usize, len: usize, suffix: &str) {
    let replies = run_each(client, "GET page:#", 0..count, 0);
    let is_intact = |number: &usize| replies[*number].as_bytes() == Some((page(*number, len) + suffix).as_bytes());
    assert_eq!((0..count).filter(is_intact).count(), count);
}

/// A node whose pages are all compressed, and which then gets a limit of 16 MiB.
fn compressed_node(policy: &str, count: usize, len: usize) -> Option<Node> {
    let mut node = Node::larder()?;
    for from in (0..count).step_by(100) {
        run_each(&mut node, "SET page:# PAGE", from..from + 100, len);
        node.check("DEBUG COMPRESS-VALUES", "100");
    }
    node.check(&format!("CONFIG SET maxmemory 16mb maxmemory-policy {policy}"), "OK");
    Some(node)
}

fn empty_node(policy: &str) -> Option<Node> {
    compressed_node(policy, 0, 0)
}

#[test]
fn a_burst_is_compressed_before_a_key_is_evicted_or_a_write_refused() {
    for policy in ["allkeys-larder", "allkeys-lru", "noeviction"] {
        let Some(mut node) = empty_node(policy) else { return };
        run_each(&mut node, "SET page:# PAGE", 0..2500, 20_000);
        check_pages(&mut node, 2500, 20_000, "");
    }
}

#[test]
fn a_backup_fits_a_node_of_the_same_size() {
    let Some(node) = compressed_node("allkeys-larder", 2500, 20_000) else { return };
    let mut target = empty_node("allkeys-larder").expect("it is Larder");
    for (command, at) in [("backup", node.address()), ("restore", target.address())] {
        let file = node.folder().join("backup.rdb");
        let output = Command::new(program()).args([command, "--at", &at.to_string()]).arg(file).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    check_pages(&mut target, 2500, 20_000, "");
}

#[test]
fn a_lower_limit_is_reached_by_compression() {
    let Some(mut node) = Node::larder() else { return };
    run_each(&mut node, "SET page:# PAGE", 0..2000, 20_000);
    node.check("CONFIG SET maxmemory 16mb maxmemory-policy allkeys-larder", "OK");
    run_each(&mut node, "SET page:# PAGE", 2000..2100, 20_000);
    wait_until("the node is within its limit", || node.info_number("used_memory") <= 16 << 20);
    check_pages(&mut node, 2100, 20_000, "");
}

#[test]
fn reads_evict_nothing_then_or_later() {
    let Some(mut node) = compressed_node("allkeys-larder", 400, 50_000) else { return };
    run_each(&mut node, "SET small:# x", 0..5000, 0);
    for _ in 0..16 {
        run_each(&mut node, "GETRANGE page:# 0 0", 0..400, 0);
    }
    assert!(node.info_number("larder_compressed_values") < 400, "hot values use the free room");
    assert_eq!(node.info_number("evicted_keys"), 0);
    run_each(&mut node, "HSET hash:# body PAGE", 0..1000, 3000);
    assert_eq!(node.info_number("evicted_keys"), 0);
    check_pages(&mut node, 400, 50_000, "");
}

#[test]
fn short_edits_of_compressed_values_stay_within_the_limit() {
    const SCRIPT: &str = "for i = 0, 599 do redis.call('APPEND', 'page:' .. i, '!') end return redis.call('INFO')";
    for policy in ["allkeys-larder", "noeviction"] {
        for way in ["pipeline", "transaction", "script"] {
            let Some(mut node) = compressed_node(policy, 600, 60_000) else { return };
            let info = match way {
                "script" => node.call_words(&["EVAL", SCRIPT, "0"]),
                "transaction" => {
                    node.check("MULTI", "OK");
                    run_each(&mut node, "APPEND page:# !", 0..600, 0);
                    node.check("INFO", "QUEUED");
                    node.call("EXEC").as_slice().and_then(<[Reply]>::last).expect("it has run").clone()
                }
                _ => {
                    run_each(&mut node, "APPEND page:# !", 0..600, 0);
                    node.call("INFO")
                }
            };
            let info = String::from_utf8_lossy(info.as_bytes().expect("INFO replies a text")).into_owned();
            let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")?.parse::<u64>().ok());
            assert!(used.is_some_and(|used| used < 20 << 20), "{policy}, {way}: {used:?} bytes");
            check_pages(&mut node, 600, 60_000, "!");
        }
    }
}

/// Gives all pages a TTL during a snapshot. Both must succeed.
fn expire_during_a_snapshot(mut node: Node, count: usize, len: usize, is_atomic: bool) {
    node.check("CONFIG SET save \"3600 1\"", "OK");
    node.check("BGSAVE", "Background saving started");
    wait_until("the snapshot has begun", || {
        node.folder().join(format!("temp-{}.rdb", node.process_id())).exists() || node.info_number("rdb_saves") > 0
    });
    if is_atomic {
        node.check(&format!("EVAL \"for i = 1, {count} do redis.call('EXPIRE', 'page:' .. i - 1, 900) end\" 0"), "nil");
    } else {
        run_each(&mut node, "EXPIRE page:# 900", 0..count, 0);
    }
    wait_until("the snapshot has ended", || node.info_number("rdb_bgsave_in_progress") == 0);
    node.check("SET after 1", "OK");
    assert_eq!(node.info("rdb_last_bgsave_status").as_deref(), Some("ok"));
    node.check("DEBUG RELOAD NOSAVE", "OK");
    check_pages(&mut node, count, len, "");
}

#[test]
fn a_snapshot_of_compressed_values_survives_changes_of_all_keys() {
    let Some(node) = compressed_node("allkeys-larder", 1000, 120_000) else { return };
    expire_during_a_snapshot(node, 1000, 120_000, false);
}

#[test]
fn a_snapshot_of_plain_values_survives_changes_of_all_keys() {
    for is_atomic in [false, true] {
        let Some(mut node) = Node::larder() else { return };
        run_each(&mut node, "SET page:# PAGE", 0..1000, 120_000);
        expire_during_a_snapshot(node, 1000, 120_000, is_atomic);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn writes_that_wait_for_room_stay_in_their_socket() {
    if Node::larder().is_none() {
        return;
    }
    let mut node = Node::start_with(&[("--maxmemory", "64mb"), ("--maxmemory-policy", "allkeys-larder")]);
    let program_bytes = resident_bytes(node.process_id()).expect("Linux has /proc");
    for (len, count) in [(2000, 33_000), (40_000, 3000)] {
        let value = "x".repeat(len);
        node.send_raw(requests(count, |at| vec!["HSET".into(), format!("{len}:{at}"), "body".into(), value.clone()]));
        (0..count).for_each(|_| node.expect("1"));
    }
    let grown = peak_bytes(node.process_id()).expect("Linux has /proc") - program_bytes;
    assert!(grown < 96 << 20, "{} MiB became resident", grown >> 20);
}

#[test]
fn a_rule_keeps_a_queue_beside_a_cache() {
    for policy in ["allkeys-larder", "allkeys-lru", "volatile-ttl"] {
        let Some(mut node) = empty_node(policy) else { return };
        node.check("CONFIG SET compress-values no", "OK");
        run_each(&mut node, "RPUSH jobs:queue PAGE", 0..2000, 500);
        node.check("CACHE.RULE SET jobs: evict off", "OK");
        run_each(&mut node, "SET jobs:# PAGE EX 900", 0..2000, 1000);
        run_each(&mut node, "SET page:# PAGE EX 9000", 0..5000, 6000);
        assert!(node.info_number("evicted_keys") > 2000 && node.int("DBSIZE") > 2500, "{policy}");
        node.check("LLEN jobs:queue", "2000");
        assert!(!run_each(&mut node, "GET jobs:#", 0..2000, 0).contains(&Reply::Null), "{policy}");

        // Once only exempt keys are left, the node refuses writes as Redis does.
        let value = page(0, 50_000);
        let refused = (0..400).map(|at| node.call_words(&["SET", &format!("jobs:more:{at}"), &value, "EX", "900"]));
        let refused = refused.filter(Reply::is_error).count();
        assert!((1..300).contains(&refused), "{policy}: {refused} writes were refused");
        node.check("LLEN jobs:queue", "2000");
        assert!(!node.log().contains("was evicted"));

        node.check("CACHE.RULE DEL jobs:", "1");
        run_each(&mut node, "SET page:# PAGE EX 9000", 0..1000, 6000);
    }
}

#[test]
fn the_first_evicted_queue_is_logged_with_the_remedy() {
    for add in ["RPUSH jobs:# PAGE", "XADD jobs:# * body PAGE"] {
        let Some(mut node) = empty_node("allkeys-larder") else { return };
        run_each(&mut node, add, 0..500, 50_000);
        wait_until("the log has the remedy", || node.log().contains("CACHE.RULE SET jobs: evict off"));
        run_each(&mut node, add, 500..1000, 50_000);
        assert_eq!(node.log().matches("evict off").count(), 1);
    }
}
