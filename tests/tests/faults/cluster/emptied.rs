//! Nodes that come back with an empty folder, as containers without a volume do.

use crate::cluster::side_by_side;
use larder_tests::cluster::{Cluster, NodeLine, SHORT_NODE_TIMEOUT, WAIT_MAX};

const SIX: (usize, &[(&str, &str)]) = (6, &[("--cluster-replicas", "1"), SHORT_NODE_TIMEOUT]);

fn fill(cluster: &Cluster) {
    let mut router = cluster.cluster_client().at_quorum();
    for number in 0..300 {
        router.call(WAIT_MAX, &["SET", &format!("key {number}"), &number.to_string()]);
    }
}

/// Expects three shards with a replica each, and no other node in the cluster.
#[track_caller]
fn wait_for_three_pairs(cluster: &Cluster) {
    cluster.wait_until_healthy();
    cluster.wait_until("there are three shards with a replica each", |cluster| {
        let seen = cluster.status();
        let has_replica = |primary: &&NodeLine| seen.replicas_of(&primary.id).len() == 1;
        seen.nodes.len() == 6 && seen.primaries().len() == 3 && seen.primaries().iter().all(has_replica)
    });
    cluster.wait_until_healthy();
}

#[test]
fn a_node_that_returns_with_an_empty_folder_loses_no_key() {
    empty_in_turn(1);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_rolling_restart_with_empty_folders_loses_no_key() {
    empty_in_turn(6);
}

fn empty_in_turn(nodes: usize) {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(SIX.0, SIX.1);
    fill(&cluster);
    for node in 0..nodes {
        cluster.kill(node);
        cluster.empty(node);
        cluster.run(node);
        wait_for_three_pairs(&cluster);
    }
    let mut router = cluster.cluster_client();
    for number in 0..300 {
        let (value, _) = router.call(WAIT_MAX, &["GET", &format!("key {number}")]);
        assert_eq!(value.as_bytes(), Some(number.to_string().as_bytes()), "key {number}");
    }
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_rolling_restart_with_empty_folders_that_does_not_wait_ends_with_all_slots_served() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(SIX.0, SIX.1);
    fill(&cluster);
    for node in 0..6 {
        cluster.stop(node);
        cluster.empty(node);
        cluster.run(node);
    }
    wait_for_three_pairs(&cluster);
    fill(&cluster);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_node_joins_although_the_others_dial_the_lost_node_at_its_address() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[]);
    cluster.kill(2);
    cluster.empty(2);
    // Without a leader, the remaining node dials all members. It reaches the joining node instead of the lost one.
    cluster.pause(0);
    cluster.wait_for_log(1, "the cluster has no leader");
    cluster.run(2);
    cluster.wait_for_log(2, "this node has not joined a cluster yet");
    cluster.resume(0);
    cluster.wait_until_healthy();
}
