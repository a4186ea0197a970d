//! The output of `larder cluster` and the log while nodes are down or waiting to join.

use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;
use larder_tests::{Launch, WAIT_MAX, free_address, wait_long, wait_until};
use std::thread;
use std::time::Duration;

/// Runs `larder cluster` against a node and returns its output.
pub fn run_cluster_command(cluster: &Cluster, node: usize, words: &str) -> String {
    let ended = Launch::new().args(&format!("cluster {words} --at {}", cluster.address(node))).run();
    ended.stdout + &ended.stderr
}

/// The line about a node.
fn line_of(cluster: &Cluster, status: &str, node: usize) -> String {
    let address = cluster.address(node).to_string();
    status.lines().find(|line| line.contains(&address)).unwrap_or_default().to_owned()
}

#[test]
fn a_survivor_reports_unreachable_nodes_and_their_return() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0")]);
    wait_long(WAIT_MAX, "the leader's view is shown", || {
        let status = run_cluster_command(&cluster, 2, "status");
        let is_from_leader = status.contains("states are those known to the cluster's leader, 127.0.0.1:");
        (is_from_leader && line_of(&cluster, &status, 0).ends_with("up, only copy"), status)
    });
    [0, 1].into_iter().for_each(|node| cluster.kill(node));
    cluster.wait_until("both are listed as unreachable", |cluster| {
        let status = run_cluster_command(cluster, 2, "status");
        let is_away = |node| line_of(cluster, &status, node).ends_with("unreachable");
        let source = format!("states are what {} can reach itself", cluster.address(2));
        is_away(0) && is_away(1) && line_of(cluster, &status, 2).contains("up") && status.contains(&source)
    });
    let lost = |cluster: &Cluster, node| format!("the node at {} has stopped answering", cluster.address(node));
    cluster.wait_for_log(2, &lost(&cluster, 0));
    cluster.wait_for_log(2, &lost(&cluster, 1));
    cluster.wait_for_log(2, "cannot fail over or change its topology until a majority of its 3 voters is reachable");
    cluster.run_all();
    cluster.wait_until_healthy();
    cluster.wait_for_log(2, &format!("the node at {} is answering again", cluster.address(0)));
    cluster.wait_for_log(2, "the cluster has a leader again");
}

#[test]
fn a_joining_node_logs_what_it_waits_for() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(2, &[]);
    let unused_address = free_address();
    cluster.use_join(1);
    cluster.set(1, "--join", &unused_address.to_string());
    cluster.run(1);
    cluster.wait_for_log(
        1,
        &format!("not serving keys until this node has joined its cluster: waiting for {unused_address} (join)"),
    );
    assert!(!cluster.log(1).contains("Ready to accept"), "{}", cluster.log(1));
    cluster.wait_for_log(
        1,
        "this node has not joined a cluster yet: none of the nodes in `join` belongs to a cluster yet",
    );
    cluster.wait_for_log(1, "(nothing is listening there)");
}

#[test]
fn new_nodes_log_that_they_are_ready_once_they_have_joined() {
    let _permit = side_by_side();
    let cluster = Cluster::start(3, &[]);
    (0..3).for_each(|node| cluster.wait_for_log(node, "Ready to accept connections"));
}

#[test]
fn a_node_listens_for_others_on_all_its_addresses() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(1, &[("--bind", "127.0.0.1 127.0.0.2")]);
    let nodes = cluster.client(0).text("CLUSTER NODES");
    let place = nodes.split(' ').nth(1).expect("an address").trim_start_matches("127.0.0.1").to_owned();
    let second = cluster.add();
    cluster.set(second, "--bind", "127.0.0.1");
    cluster.set(second, "--join", &format!("127.0.0.2{place}"));
    cluster.run(second);
    cluster.wait_until("it has joined", |cluster| cluster.status().nodes.len() == 2);
}

#[test]
fn a_drain_that_cannot_finish_reports_why() {
    let _permit = side_by_side();
    let cluster = Cluster::start(1, &[]);
    let output = run_cluster_command(&cluster, 0, &format!("drain {}", cluster.address(0)));
    assert!(output.contains("still holds data: no other node can take it over"), "{output}");
}

#[test]
fn a_drain_can_be_cancelled() {
    let _permit = side_by_side();
    let cluster = Cluster::start(1, &[]);
    let is_draining = |cluster: &Cluster| run_cluster_command(cluster, 0, "status").contains("being drained");
    run_cluster_command(&cluster, 0, &format!("drain {}", cluster.address(0)));
    assert!(is_draining(&cluster));
    let output = run_cluster_command(&cluster, 0, &format!("drain {} --cancel", cluster.address(0)));
    assert!(output.contains("no longer being drained"), "{output}");
    cluster.wait_until("the node stays", |cluster| !is_draining(cluster));
    cluster.client(0).check("SET k v", "OK");
}

/// An election may outlast the time that a stopping node waits for a leader's reply.
#[test]
#[ignore = "timed; tests/long runs it"]
fn a_node_that_is_stopped_during_an_election_learns_from_the_new_leader_that_its_vote_is_needed() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0")]);
    let status = run_cluster_command(&cluster, 0, "status");
    let is_leader = |node: &usize| status.contains(&format!("the cluster's leader, {}", cluster.address(*node)));
    let leader = (0..3).find(is_leader).unwrap_or_else(|| panic!("no leader: {status}"));
    let (stopping, voter) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.pause(leader);
    cluster.pause(voter);
    cluster.request_stop(stopping);
    // The new leader needs as long again to learn which nodes are alive.
    thread::sleep(Duration::from_millis(1600));
    cluster.resume(voter);
    cluster.wait_for_log(stopping, "without this node the cluster would lose its majority of voters");
    assert!(!cluster.has_exited(stopping), "it waits for another voter");
    cluster.resume(leader);
    wait_until("the node stops, as it is not needed any longer", || cluster.has_exited(stopping));
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_restarted_replica_is_offered_in_place_of_a_primary_that_stays_away() {
    let _permit = side_by_side();
    let flags = [("--cluster-replicas", "1"), ("--appendonly", "yes"), ("--appendfsync", "always")];
    let mut cluster = Cluster::prepare(3, &flags);
    cluster.set(2, "--cluster-witness", "yes");
    cluster.run_until_settled();
    let primary = cluster.primary_of("key");
    let replica = 1 - primary;
    let mut client = cluster.client(primary);
    client.check("RPUSH key element", "1");
    client.check("WAITAOF 1 1 0", "[1, 1]");
    cluster.kill_all();
    [replica, 2].into_iter().for_each(|node| cluster.run(node));
    let advice = format!("failover {} --force", cluster.address(replica));
    cluster.wait_until("it is offered", |cluster| run_cluster_command(cluster, replica, "status").contains(&advice));
    assert_eq!(run_cluster_command(&cluster, replica, &advice), "The node is now the primary of its shard.\n");
    cluster.wait_until("it serves", |cluster| cluster.client(replica).call("LLEN key").as_int() == Some(1));
}
