//! Shards without a live member: their requests fail at once, and with `cluster-abandon-after` their keys become misses.

use crate::cluster::side_by_side;
use crate::cluster::status::run_cluster_command;
use larder_tests::Launch;
use larder_tests::cluster::{Cluster, WAIT_MAX};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::thread;
use std::time::{Duration, Instant};

/// Starts three shards, and sets a key on the last node. Returns the key.
fn start(flags: &[(&str, &str)]) -> (Cluster, String) {
    let cluster = Cluster::start(3, flags);
    let key = (0..1000).map(|number| format!("key{number}")).find(|key| cluster.primary_of(key) == 2).unwrap();
    cluster.client(2).check(&format!("SET {key} old"), "OK");
    (cluster, key)
}

/// Starts with the setting on, and waits until the last node has recorded it.
fn start_abandoning() -> (Cluster, String) {
    let (cluster, key) = start(&[("--cluster-replicas", "0"), ("--cluster-abandon-after", "3s")]);
    cluster.wait_for_log(0, &format!("{} has cluster-abandon-after 3s", cluster.address(2)));
    (cluster, key)
}

#[track_caller]
fn check_miss(cluster: &Cluster, key: &str) {
    let (reply, _) = cluster.cluster_client_of_first(2).call(WAIT_MAX, &["GET", key]);
    assert_eq!(reply.as_bytes(), None);
}

#[track_caller]
fn check_returns_empty(cluster: &Cluster, key: &str) {
    cluster.wait_for_log(2, "discarded its keys");
    cluster.wait_until_healthy();
    check_miss(cluster, key);
    cluster.client(2).check("DBSIZE", "0");
}

#[test]
fn the_keys_of_a_dead_node_become_misses_and_do_not_return_from_its_snapshot() {
    let _permit = side_by_side();
    let (mut cluster, key) = start_abandoning();
    let mut client = cluster.client(2);
    client.check(&format!("SET {{{key}}}session old EX 600"), "OK");
    client.check(&format!("RPUSH {{{key}}}queue job"), "1");
    client.check(&format!("INCRBY {{{key}}}counter 7"), "7");
    client.check("SAVE", "OK");
    cluster.kill(2);
    cluster.wait_for_log(0, "DATA LOST");
    check_miss(&cluster, &key);
    cluster.run(2);
    check_returns_empty(&cluster, &key);
    let snapshot = std::fs::read(cluster.data(2).join("dump.rdb")).unwrap_or_default();
    assert!(!snapshot.windows(key.len()).any(|bytes| bytes == key.as_bytes()));

    // The command in the log restores what cannot be loaded again, and overwrites nothing.
    let mut client = cluster.cluster_client();
    let mut call =
        |command: &str, name: &str| client.call(WAIT_MAX, &[command, &format!("{{{key}}}{name}")]).0.as_int();
    assert_eq!(call("INCR", "counter"), Some(1));
    let log = cluster.log(2);
    let advice = log.lines().find_map(|line| line.split_once("again: larder ")).expect("the log has advice").1;
    let ended = Launch::new().args(advice).run();
    assert!(ended.status.success(), "{advice}: {}", ended.stderr);
    assert_eq!(
        [call("LLEN", "queue"), call("INCR", "counter"), call("EXISTS", "session")],
        [Some(1), Some(2), Some(0)]
    );
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_node_that_wakes_after_its_abandonment_serves_no_old_key() {
    let _permit = side_by_side();
    let (mut cluster, key) = start_abandoning();
    let mut client = cluster.client(2);
    cluster.pause(2);
    cluster.wait_for_log(0, "DATA LOST");
    client.send(&format!("GET {key}"));
    cluster.resume(2);
    let reply = client.call("PING");
    assert_ne!(reply.as_bytes(), Some(&b"old"[..]), "the reply to GET");
    check_returns_empty(&cluster, &key);
}

#[test]
fn requests_for_a_dead_shard_do_not_wait_for_the_forward_timeout() {
    let _permit = side_by_side();
    let flags = [("--cluster-replicas", "0"), ("--routing", "forward"), ("--forward-timeout", "600000")];
    let (mut cluster, key) = start(&flags);
    cluster.kill(2);
    cluster.client(0).check_matches(&format!("GET {key}"), "CLUSTERDOWN *");
}

/// For a while, replies on a bus port to each greeting with that of protocol version 9.
fn answer_with_another_version(listener: &TcpListener, time: Duration) {
    let greeting = [&b"LDRB\x01"[..], &[0; 57], b"VERSION=\0\x09", &[0; 22]].concat();
    let until = Instant::now() + time;
    listener.set_nonblocking(true).unwrap();
    while Instant::now() < until {
        match listener.accept() {
            Ok((mut stream, _)) => {
                stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
                let _ = stream.read_exact(&mut vec![0; greeting.len()]).and_then(|()| stream.write_all(&greeting));
            }
            Err(_) => thread::sleep(Duration::from_millis(10)),
        }
    }
}

#[test]
fn a_node_that_runs_another_version_is_named_and_keeps_its_keys() {
    let _permit = side_by_side();
    let (mut cluster, key) = start_abandoning();
    cluster.client(2).check("SAVE", "OK");
    let (id, address) = (cluster.id(2), cluster.address(2));
    cluster.kill(2);
    let listener = TcpListener::bind((cluster.address(2).ip(), cluster.bus_port(2))).unwrap();
    answer_with_another_version(&listener, Duration::from_secs(6));
    // One of the two nodes is not the leader.
    for node in [0, 1] {
        let run = |words: &str| {
            thread::scope(|scope| {
                let tool = scope.spawn(|| run_cluster_command(&cluster, node, words));
                while !tool.is_finished() {
                    answer_with_another_version(&listener, Duration::from_millis(50));
                }
                tool.join().unwrap()
            })
        };
        cluster.wait_until("the status names the version", |_| run("status").contains("other version"));
        for words in
            [format!("remove {id}"), format!("remove {id} --force"), format!("drain {id}"), "recover --yes".to_owned()]
        {
            let output = run(&words);
            assert!(output.contains(&format!("{address} runs with another protocol version")), "{words}: {output}");
        }
    }
    let logs = cluster.log(0) + &cluster.log(1);
    assert!(logs.contains("it has protocol version 9, and this node has"), "{logs}");
    drop(listener);
    cluster.run(2);
    cluster.wait_until_healthy();
    cluster.client(2).check(&format!("GET {key}"), "old");
}

#[test]
fn a_new_node_says_that_its_seed_has_another_version() {
    let seed = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut cluster = Cluster::prepare_alone(1, &[]);
    cluster.set(0, "--join", &format!("127.0.0.1:1@{}", seed.local_addr().unwrap().port()));
    cluster.run(0);
    cluster.wait_until("it explains its wait", |cluster| {
        answer_with_another_version(&seed, Duration::from_millis(200));
        cluster.log(0).contains("has not joined a cluster yet")
    });
    let log = cluster.log(0);
    assert!(log.contains("has not joined a cluster yet: rejected the connection"), "{log}");
}
