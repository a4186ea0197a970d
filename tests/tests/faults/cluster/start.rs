//! Cluster formation.

use crate::cluster::side_by_side;
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::{Launch, free_address, poll, program, programs};
use std::fs::{self, File};
use std::process::Command;

/// Runs `redis-cli --cluster check`.
fn check_with_redis_cli(cluster: &Cluster) {
    let address = cluster.address(0).to_string();
    let output = programs::REDIS_CLI.command().args(["--cluster", "check", &address]).output();
    let output = output.expect("redis-cli can be started");
    let stdout = String::from_utf8_lossy(&output.stdout);
    for expected in ["All nodes agree about slots configuration", "All 16384 slots covered"] {
        assert!(output.status.success() && stdout.contains(expected), "no {expected:?}: {stdout}");
    }
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn ready_made_clusters_pass_the_check_of_redis_cli() {
    let _permit = side_by_side();
    for name in ["three", "six"] {
        let mut cluster = Cluster::from_configs(name);
        cluster.run_until_settled();
        check_with_redis_cli(&cluster);
    }
}

#[test]
fn three_ready_made_nodes_share_all_slots() {
    let _permit = side_by_side();
    let mut cluster = Cluster::from_configs("three");
    cluster.run_until_settled();
    let seen = cluster.status();
    let mut slots: Vec<_> = seen.primaries().iter().map(|primary| primary.slot_count()).collect();
    slots.sort();
    assert_eq!(slots, [5461, 5461, 5462]);
    assert_eq!(seen.nodes.len(), 3);
}

#[test]
fn slots_are_placed_once_the_last_listed_node_has_joined() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "0")]);
    cluster.run(0);
    cluster.run(1);
    cluster.wait_for_log(0, "once all nodes in cluster-nodes are running");
    cluster.run(2);
    cluster.wait_until_healthy();
    for line in cluster.status().nodes {
        assert!(line.slots.len() == 1 && line.slot_count() >= 5461, "{line:?}");
    }
    assert!(!cluster.log(0).contains("slots have moved"));
}

#[test]
fn most_listed_nodes_start_without_the_last() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "0")]);
    cluster.run(0);
    cluster.run(1);
    cluster.wait_until("both have their slots", |cluster| {
        cluster.status_of(1).is_some_and(|status| status.primaries().iter().map(|line| line.slot_count()).eq([8192; 2]))
    });
}

#[test]
fn six_ready_made_nodes_are_three_primaries_and_a_replica_of_each() {
    let _permit = side_by_side();
    let mut cluster = Cluster::from_configs("six");
    cluster.run_until_settled();
    let seen = cluster.status();
    assert_eq!(seen.primaries().len(), 3, "{seen:?}");
    for primary in seen.primaries() {
        assert_eq!(seen.replicas_of(&primary.id).len(), 1, "{seen:?}");
    }
    let mut router = cluster.cluster_client();
    for number in 0..100 {
        let key = format!("key {number}");
        assert_eq!(router.call(WAIT_MAX, &["RPUSH", &key, "x"]).0.as_int(), Some(1));
    }
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn an_extra_node_that_joins_becomes_another_replica() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(6, &[("--cluster-replicas", "1")]);
    let mut router = cluster.cluster_client();
    (0..100).for_each(|number| drop(router.call(WAIT_MAX, &["SET", &format!("key {number}"), "before"])));
    let before = cluster.status();
    let seventh = cluster.add();
    cluster.run(seventh);
    cluster.wait_until_healthy();
    let after = cluster.status();
    assert_eq!(after.nodes.len(), 7);
    let primary = after.at(cluster.address(seventh).port()).and_then(|line| line.primary.clone());
    let primary = primary.expect("it follows a primary");
    assert_eq!(after.replicas_of(&primary).len(), 2, "{after:?}");
    for line in &before.nodes {
        assert_eq!(after.at(line.port), Some(line), "no other node has changed");
    }
    let primary = after.nodes.iter().find(|line| line.id == primary).expect("a primary is known");
    let keys = cluster.client(cluster.at_port(primary.port)).int("DBSIZE");
    assert!(keys > 0);
    assert_eq!(cluster.client(seventh).int("DBSIZE"), keys, "a replica in sync has what its primary has");
}

#[test]
fn a_node_waits_while_the_name_of_a_neighbour_resolves_to_it() {
    let launch = Launch::new();
    let port = launch.port();
    let bus = free_address().port();
    // The resolver turns `127.1` into 127.0.0.1 without a name server.
    let nodes = format!("127.0.0.1:{port}@{bus},127.1:{port}@{bus}");
    let args = format!("--bind 127.0.0.1 --port {port} --bus-port {bus} --cluster-nodes {nodes}");
    let path = launch.folder().join("waiting.log");
    let file = File::create(&path).expect("a file can be created");
    let mut command = Command::new(program());
    command.env_clear().args(args.split(' ')).current_dir(launch.folder());
    command.stdout(file.try_clone().expect("a file handle can be copied")).stderr(file);
    let mut child = command.spawn().expect("the program can be started");
    let log = poll(|| fs::read_to_string(&path).ok().filter(|log| log.contains("cluster-announce-ip")));
    let _ = child.kill();
    let _ = child.wait();
    assert!(log.as_ref().is_some_and(|log| log.contains("waiting for DNS")), "{log:?}");
    launch
        .args(&format!("{args} --cluster-announce-ip 127.0.0.1"))
        .reachable_node()
        .check_matches("PING", "LOADING the node has not joined a cluster yet*");
}
