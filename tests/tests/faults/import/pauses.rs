//! A pause needs an operator or a flag, has a limit, and causes no failover.

use super::{Importer, fill, named, replicate, run, user_url};
use larder_tests::digest::check_same_data;
use larder_tests::{FaultProxy, Launch, Node, free_address, kill_with_test, program, programs, wait_until};
use std::process::{Child, Command, Stdio};

const CUTOVER: &str = "--cutover --pause-max 1m";

#[test]
fn a_terminal_that_closes_at_ready_pauses_nothing() {
    for hangs_up in [true, false] {
        let (mut source, target) = (Node::start(), Node::start());
        let mut importer = Importer::between(&source, &target, CUTOVER);
        importer.expect("ready");
        if hangs_up {
            importer.signal("HUP");
        }
        importer.close_input();
        assert_eq!(importer.wait_for("switch"), None);
        assert_eq!(importer.child.wait().unwrap().code(), Some(1));
        source.check("SET served 1", "OK");
    }
}

#[test]
fn a_hangup_closed_input_or_the_limit_ends_the_pause_and_the_waiting_writes_run() {
    for (event, expected) in [("hangup", "hung up"), ("close", "input is closed"), ("limit", "not confirmed within")] {
        let (mut source, target) = (Node::start(), Node::start());
        let limit = if event == "limit" { "1s" } else { "1h" };
        let mut importer = Importer::between(&source, &target, &format!("{CUTOVER} --switch-max {limit}"));
        importer.pause();
        source.connection().send(&["SET", "waiting", "1"]).unwrap();
        match event {
            "hangup" => importer.signal("HUP"),
            "close" => importer.close_input(),
            _ => {}
        }
        let report = importer.fails(expected);
        assert_eq!(named(&report, "different_keys"), [r#""waiting" it was written on the source after the pause"#]);
        assert!(!source.connection().receive().unwrap().is_error());
        source.check("EXISTS waiting", "1");
    }
}

#[test]
fn a_script_gives_a_flag_and_confirms_with_a_signal() {
    let (mut source, target) = (Node::start(), Node::start());
    fill(&mut source, 10);
    let mut importer = Importer::between(&source, &target, &format!("{CUTOVER} --yes"));
    importer.close_input();
    importer.expect("switch");
    importer.signal("TERM");
    importer.succeeds();
    assert_eq!(check_same_data(&[&source, &target]), 10);
}

#[test]
fn the_flag_is_refused_for_a_source_that_cannot_be_paused() {
    let (mut source, target) = (Node::start(), Node::start());
    let url = user_url(&mut source, "~* +@all -client|pause");
    Importer::start(url, target.address(), &format!("{CUTOVER} --yes")).fails("--yes cannot hold back its writers");
}

#[test]
fn a_waiting_write_that_is_sent_again_after_a_backoff_is_named() {
    let (mut source, target) = (Node::start(), Node::start());
    let mut importer = Importer::between(&source, &target, CUTOVER);
    importer.pause();
    source.connection().send(&["SET", "order", "1"]).unwrap();
    wait_until("the write waits", || source.connect().text("CLIENT LIST").contains("flags=b"));
    importer.press_enter();
    source.expect_closed();
    let mut client = source.connect();
    // The client's backoff.
    target.connect().check("BLPOP nothing 1.5", "nil");
    client.check("SET order 1", "OK");
    importer.fails("clients still write to the source (SET: 1)");
}

#[test]
fn a_write_that_timed_out_in_the_pause_and_is_sent_again_is_named() {
    let (source, target) = (Node::start(), Node::start());
    let mut importer = Importer::between(&source, &target, CUTOVER);
    importer.pause();
    let has_waiting_write = || source.connect().text("CLIENT LIST").contains("flags=b");
    let mut impatient = source.connect();
    impatient.connection().send(&["SET", "order", "1"]).unwrap();
    wait_until("the write waits", has_waiting_write);
    drop(impatient);
    wait_until("the source has dropped the write", || !has_waiting_write());
    importer.press_enter();
    // The client's backoff.
    target.connect().check("BLPOP nothing 2", "nil");
    source.connect().check("SET order 1", "OK");
    importer.fails("clients still write to the source (SET: 1)");
}

#[test]
fn a_reset_of_the_sources_statistics_after_the_switch_hides_no_write() {
    let (mut source, target) = (Node::start(), Node::start());
    let mut importer = Importer::between(&source, &target, CUTOVER);
    importer.pause();
    importer.press_enter();
    source.expect_closed();
    let mut client = source.connect();
    client.check("SET order 1", "OK");
    client.check("CONFIG RESETSTAT", "OK");
    let report = importer.fails("unknown whether clients still write");
    assert_eq!(named(&report, "different_keys"), [r#""order" it was written on the source after the pause"#]);
}

#[test]
fn a_target_that_restarts_just_after_the_switch_fails_the_cutover() {
    let (mut source, target, restarted) = (Node::start(), Node::start(), Node::start());
    fill(&mut source, 10);
    let proxy = FaultProxy::to(target.address());
    let mut importer = Importer::start(source.address(), proxy.address(), CUTOVER);
    importer.pause();
    importer.press_enter();
    source.expect_closed();
    proxy.set_target(restarted.address());
    proxy.cut();
    importer.fails("point all clients at the source");
}

#[test]
fn a_source_that_was_flushed_is_not_recommended_over_a_target_that_has_restarted() {
    for is_confirmed in [true, false] {
        let (mut source, target, restarted) = (Node::start(), Node::start(), Node::start());
        fill(&mut source, 10);
        let proxy = FaultProxy::to(target.address());
        let mut importer = Importer::start(source.address(), proxy.address(), CUTOVER);
        importer.pause();
        if is_confirmed {
            importer.press_enter();
            source.expect_closed();
            source.connect().check("FLUSHALL", "OK");
        } else {
            source.connection().send(&["FLUSHALL"]).unwrap();
            wait_until("the flush waits", || source.connect().text("CLIENT LIST").contains("flags=b"));
        }
        proxy.set_target(restarted.address());
        proxy.cut();
        importer.fails("either side may lack keys");
    }
}

#[test]
fn evictions_of_the_target_just_after_the_switch_are_reported() {
    let (mut source, mut target) = (Node::start(), Node::start_with(&[("--compress-values", "no")]));
    fill(&mut source, 100);
    let mut importer = Importer::between(&source, &target, CUTOVER);
    importer.pause();
    importer.press_enter();
    source.expect_closed();
    target.check("CONFIG SET maxmemory 8mb", "OK");
    for number in 0..100 {
        target.int(&format!("SETRANGE new:{number} 200000 x"));
    }
    importer.fails("the target has evicted");
}

#[test]
fn a_failed_switch_names_the_commands_that_have_run_and_what_a_merge_leaves() {
    let (mut source, target) = (Node::start(), Node::start());
    fill(&mut source, 10);
    let mut importer = Importer::between(&source, &target, &format!("{CUTOVER} --merge"));
    importer.pause();
    source.connection().send(&["FLUSHDB"]).unwrap();
    wait_until("the flush waits", || source.connect().text("CLIENT LIST").contains("flags=b"));
    importer.signal("HUP");
    let report = importer.fails("since the pause (FLUSHDB: 1)");
    for advice in ["a flush would delete", "stay until you delete them"] {
        assert!(report["error"].as_str().unwrap().contains(advice), "{report}");
    }
}

#[test]
fn a_missing_permission_to_disconnect_clients_is_named_before_the_pause() {
    let (mut source, target) = (Node::start(), Node::start());
    let url = user_url(&mut source, "~* +@all -client|kill");
    let checked = Importer::start(&url, target.address(), "--check").expect("checked");
    assert!(checked["notes"].to_string().contains("refuses CLIENT KILL"), "{checked}");
    let mut importer = Importer::start(&url, target.address(), CUTOVER);
    importer.expect("ready");
    importer.check_warning("refuses CLIENT KILL");
}

#[test]
fn a_pause_that_cannot_be_lifted_is_waited_out() {
    let (mut source, target) = (Node::start(), Node::start());
    let mut importer =
        Importer::start(user_url(&mut source, "~* +@all -client|kill -client|unpause"), target.address(), CUTOVER);
    importer.pause();
    source.connection().send(&["SET", "order", "1"]).unwrap();
    importer.press_enter();
    importer.fails("clients still write to the source (SET: 1)");
}

#[test]
fn a_hangup_ends_an_import_unless_it_runs_under_nohup() {
    let (mut source, mut target) = (Node::start(), Node::start());
    let mut importer = Importer::between(&source, &target, "--follow");
    importer.expect("following");
    importer.signal("HUP");
    importer.fails("hung up");
    let mut nohup = Command::new("nohup");
    nohup.arg(program());
    let mut importer = Importer::run(nohup, source.address(), target.address(), "--follow");
    importer.expect("following");
    importer.signal("HUP");
    run(&mut source, &["SET later 1"]);
    wait_until("the target follows", || target.int("DBSIZE") == 1);
    importer.signal("TERM");
    importer.succeeds();
}

#[test]
fn a_target_that_hangs_does_not_hold_the_pause() {
    let (mut source, target) = (Node::start(), Node::start());
    let proxy = FaultProxy::to(target.address());
    let mut importer = Importer::start(source.address(), proxy.address(), &format!("{CUTOVER} --switch-max 1h"));
    importer.pause();
    proxy.stall();
    importer.signal("HUP");
    source.check("SET served 1", "OK");
    proxy.heal();
    importer.fails("hung up");
}

#[test]
fn a_lost_link_does_not_end_the_pause_but_a_restart_of_the_target_does() {
    for restarts in [false, true] {
        let (mut source, target, restarted) = (Node::start(), Node::start(), Node::start());
        fill(&mut source, 10);
        let proxies = [&source, &target].map(|node| FaultProxy::to(node.address()));
        let mut importer = Importer::start(proxies[0].address(), proxies[1].address(), CUTOVER);
        importer.pause();
        if restarts {
            proxies[1].set_target(restarted.address());
        }
        proxies[usize::from(restarts)].cut();
        importer.press_enter();
        if restarts {
            importer.fails("point all clients at the source");
        } else {
            importer.succeeds();
        }
        source.connect().check("SET served 1", "OK");
    }
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_worker_whose_wait_times_out_in_the_pause_has_not_written() {
    for source in [Node::redis_8(&[]), Node::start()] {
        let target = Node::start();
        let mut importer = Importer::between(&source, &target, CUTOVER);
        importer.expect("ready");
        let mut worker = source.connect();
        worker.connection().send(&["BRPOP", "jobs", "2"]).unwrap();
        importer.press_enter();
        importer.expect("switch");
        worker.connection().receive().unwrap();
        importer.press_enter();
        importer.succeeds();
    }
}

#[test]
fn a_source_that_restarts_during_the_switch_leaves_the_only_copy_on_the_target() {
    let (mut source, restarted, target) = (Node::start(), Node::start(), Node::start());
    fill(&mut source, 10);
    let proxy = FaultProxy::to(source.address());
    let mut importer = Importer::start(proxy.address(), target.address(), CUTOVER);
    importer.pause();
    proxy.set_target(restarted.address());
    proxy.cut();
    importer.fails("point all clients at the target, and do not use --replace");
}

#[test]
fn evictions_of_the_target_during_the_switch_are_reported() {
    let (mut source, mut target) =
        (Node::start(), Node::start_with(&[("--maxmemory", "8mb"), ("--compress-values", "no")]));
    fill(&mut source, 100);
    let mut importer = Importer::between(&source, &target, CUTOVER);
    importer.pause();
    for number in 0..3000 {
        target.int(&format!("SETRANGE new:{number} 5000 x"));
    }
    importer.press_enter();
    importer.fails("the target has evicted");
}

/// A Sentinel that fails over alone. Dropping it kills the process.
struct Sentinel {
    child: Child,
    _folder: Launch,
}

impl Sentinel {
    fn watch(primary: &mut Node, replica: &mut Node) -> Sentinel {
        let settings = format!(
            "bind 127.0.0.1\nport {}\nsentinel monitor cache 127.0.0.1 {} 1\nsentinel down-after-milliseconds cache 3000\n",
            free_address().port(),
            primary.address().port()
        );
        let folder = Launch::new().file("sentinel.conf", settings);
        let mut command = Command::new(programs::REDIS_8.path());
        command.args(["sentinel.conf", "--sentinel"]).current_dir(folder.folder()).stdout(Stdio::null());
        kill_with_test(&mut command);
        let sentinel = Sentinel { child: command.spawn().unwrap(), _folder: folder };
        for node in [primary, replica] {
            wait_until("Sentinel watches", || node.text("CLIENT LIST TYPE pubsub").contains("name=sentinel-"));
        }
        sentinel
    }
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        // These fail only if it has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_pause_makes_no_sentinel_fail_over() {
    let (mut source, mut replica, target) = (Node::redis_8(&[]), Node::redis_8(&[]), Node::start());
    fill(&mut source, 100);
    replicate(&mut replica, &mut source);
    let _sentinel = Sentinel::watch(&mut source, &mut replica);
    let mut importer = Importer::between(&source, &target, CUTOVER);
    importer.pause();
    // Sentinel greets the replica every two seconds. A failover would come within four greetings.
    let mut listener = replica.connect();
    listener.call("SUBSCRIBE __sentinel__:hello");
    for _ in 0..6 {
        listener.connection().receive().unwrap();
        assert_eq!(replica.info("role").unwrap(), "slave");
    }
    let mut subscriber = replica.connect();
    subscriber.call("SUBSCRIBE news");
    importer.press_enter();
    importer.succeeds();
    importer.check_warning("Sentinels watch the source");
    importer.check_warning("subscribers of the source's replicas miss the target's messages: 2");
    assert_eq!(check_same_data(&[&source, &target]), 100);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_cutover_that_could_not_calm_sentinel_is_refused() {
    let (mut source, mut replica, target) = (Node::redis_8(&[]), Node::redis_8(&[]), Node::start());
    replicate(&mut replica, &mut source);
    let _sentinel = Sentinel::watch(&mut source, &mut replica);
    Importer::start(user_url(&mut source, "~* +@all -client|kill"), target.address(), CUTOVER).fails("Sentinels watch");
}

#[test]
fn a_failover_during_the_pause_fails_the_cutover() {
    let (mut source, mut replica, target) = (Node::start(), Node::start(), Node::start());
    replicate(&mut replica, &mut source);
    let mut importer = Importer::between(&source, &target, CUTOVER);
    importer.pause();
    run(&mut replica, &["REPLICAOF NO ONE", "SET lost 1"]);
    importer.press_enter();
    importer.fails("the source has failed over");
}
