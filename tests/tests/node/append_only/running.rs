//! The append-only file of a running node: settings, rewrites and replicas.

use crate::append_only::{ALWAYS, aof_folder, names, restart, start_in};
use larder_testing::seed;
use larder_tests::digest::{Digest, check_same_data};
use larder_tests::writes::WriteLoad;
use larder_tests::{Launch, Node, TestClient, wait_until};

#[track_caller]
fn wait_for_rewrites(node: &mut Node) {
    wait_until("no rewrite is running", || {
        node.info_number("aof_rewrite_in_progress") + node.info_number("aof_rewrite_scheduled") == 0
    });
}

#[test]
fn it_can_be_turned_on_and_off() {
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &[("--appendfsync", "always")]);
    node.check("SET a 1", "OK");
    for value in ["2", "3"] {
        node.check("CONFIG SET appendonly yes", "OK");
        node.check(&format!("SET a {value}"), "OK");
        node.check("WAITAOF 1 0 0", "[1, 0]");
        assert_eq!(node.info("aof_enabled").as_deref(), Some("1"));
        wait_for_rewrites(&mut node);
        node.check("CONFIG SET appendonly no", "OK");
        assert_eq!(node.info("aof_enabled").as_deref(), Some("0"));
        node.check("SET a lost", "OK");
    }
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("GET a", r#""3""#);
}

#[test]
fn it_is_complete_when_info_says_so_after_an_interrupted_start() {
    for round in 0..5 {
        let launch = Launch::new();
        let mut node = start_in(launch.folder(), &[("--appendfsync", "always")]);
        node.check(r#"EVAL "for i = 1, 20000 do redis.call('SET', i, i) end" 0"#, "nil");
        for value in ["yes", "no", "yes"] {
            node.check(&format!("CONFIG SET appendonly {value}"), "OK");
            for _ in 0..round {
                node.check("PING", "PONG");
            }
        }
        wait_for_rewrites(&mut node);
        assert_eq!(node.info("aof_last_bgrewrite_status").as_deref(), Some("ok"));
        node.check("SET last 1", "OK");
        restart(launch.folder(), &mut node, &ALWAYS);
        node.check("DBSIZE", "20001");
    }
}

#[test]
fn a_rewrite_while_it_is_off_saves_the_data_once() {
    let launch = Launch::new();
    for (afterwards, keys) in [("SET b 2", "1"), ("FLUSHALL", "0")] {
        let mut node = start_in(launch.folder(), &[]);
        node.check("SET a 1", "OK");
        node.check("BGREWRITEAOF", "Background append only file rewriting started");
        wait_until("the rewrite has ended", || node.info_number("aof_rewrites") == 1);
        assert_eq!(node.info("aof_enabled").as_deref(), Some("0"));
        node.check(afterwards, "OK");
        restart(launch.folder(), &mut node, &ALWAYS);
        node.check("DBSIZE", keys);
    }
}

#[test]
fn waitaof_fails_when_appendonly_is_turned_off() {
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &ALWAYS);
    let mut waiting = node.connect();
    waiting.send("WAITAOF 1 1 0");
    wait_until("it waits", || node.info_number("blocked_clients") == 1);
    node.check("CONFIG SET appendonly no", "OK");
    waiting.expect("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.");
}

#[test]
fn it_is_rewritten_while_clients_write() {
    let launch = Launch::new();
    let flags = [&ALWAYS[..], &[("--auto-aof-rewrite-min-size", "64kb")]].concat();
    let mut node = start_in(launch.folder(), &flags);
    let load = WriteLoad { seed: seed(), keys: 3_000, writers: 3, commands: 30_000 };
    load.fill(&node);
    let before = node.info_number("aof_rewrites");
    let (_, tally) = load.run_during(&node, || {
        let mut client = node.connect();
        for _ in 0..5 {
            let done = rewrites(&mut client);
            client.call("BGREWRITEAOF");
            // A snapshot waits until the rewrite has ended, or the other way round.
            client.call("BGSAVE");
            wait_until("it is rewritten", || rewrites(&mut client) > done);
        }
    });
    assert!(!tally.is_broken);
    wait_for_rewrites(&mut node);
    assert!(node.info_number("aof_rewrites") >= before + 5);
    wait_until("no snapshot is written", || node.info_number("rdb_bgsave_in_progress") == 0);
    assert_eq!(node.info("rdb_last_bgsave_status").as_deref(), Some("ok"));
    assert_eq!(node.info("aof_last_bgrewrite_status").as_deref(), Some("ok"));
    assert_eq!(names(&aof_folder(launch.folder())).len(), 3, "a base, an increment and the manifest");
    let expected = Digest::of(&mut node);
    restart(launch.folder(), &mut node, &flags);
    assert_eq!(Digest::of(&mut node).sum(), expected.sum());
}

fn rewrites(client: &mut TestClient) -> u64 {
    let info = client.text("INFO persistence");
    let field = info.split("\\n").find_map(|line| line.strip_prefix("aof_rewrites:")).expect("INFO has this field");
    field.trim_end_matches("\\r").parse().expect("it is a number")
}

#[test]
fn expired_and_evicted_keys_stay_deleted() {
    let launch = Launch::new();
    let mut node = start_in(launch.folder(), &ALWAYS);
    node.check("RPUSH l 1", "1");
    node.check("PEXPIRE l 1", "1");
    wait_until("it has expired", || node.int("EXISTS l") == 0);
    node.check("RPUSH l 2", "1");
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("LRANGE l 0 -1", r#"["2"]"#);
    node.check("TTL l", "-1");
}

#[test]
fn a_replica_has_its_own_file() {
    let Some(mut primary) = Node::larder() else { return };
    primary.check("SET a 1", "OK");
    let launch = Launch::new();
    let upstream = format!("127.0.0.1 {}", primary.address().port());
    let flags = [&ALWAYS[..], &[("--replicaof", &upstream)]].concat();
    let mut replica = start_in(launch.folder(), &flags);
    wait_until("the node is a replica", || replica.info("master_link_status").as_deref() == Some("up"));
    wait_for_rewrites(&mut replica);
    primary.check("SET b 2", "OK");
    primary.check("WAITAOF 0 1 0", "[0, 1]");
    check_same_data(&[&primary, &replica]);
    restart(launch.folder(), &mut replica, &ALWAYS);
    replica.check("MGET a b", r#"["1", "2"]"#);
    assert!(!aof_folder(primary.folder()).exists());
}
