//! `larder cluster`, `larder health`, `CLUSTER INFO` and the admin port agree with what clients get.

use crate::cluster::side_by_side;
use larder_tests::cluster::{Cluster, SHORT_NODE_TIMEOUT};
use larder_tests::http::get;
use larder_tests::{Launch, ProgramOutput, free_address};
use std::net::SocketAddr;

fn run(cluster: &Cluster, node: usize, words: &str) -> ProgramOutput {
    Launch::new().args(&format!("{words} --at {}", cluster.address(node))).run()
}

/// Starts a primary, which is the only voter, and its replica. Returns their indexes, and the replica's admin port.
fn start_pair() -> (Cluster, [usize; 2], SocketAddr) {
    let mut cluster = Cluster::start(1, &[("--cluster-replicas", "1"), SHORT_NODE_TIMEOUT]);
    let replica = cluster.add();
    let admin = free_address();
    cluster.set(replica, "--admin-port", &admin.port().to_string());
    cluster.run(replica);
    cluster.wait_until_healthy();
    (cluster, [0, replica], admin)
}

#[test]
fn a_node_that_does_not_vote_reports_the_loss_of_its_leader_and_primary() {
    let _permit = side_by_side();
    let (mut cluster, [primary, replica], admin) = start_pair();
    let voters = format!("voters: {} (leader)\n", cluster.address(primary));
    cluster
        .wait_until("the voter is listed", |cluster| run(cluster, replica, "cluster status").stdout.contains(&voters));
    cluster.kill(primary);
    assert_eq!(run(&cluster, replica, "cluster status").status.code(), Some(1), "it asks the primary");
    cluster.wait_until("the node is not ready", |_| get(admin, "/health/ready").body.contains("no_majority"));
    let info = cluster.client(replica).text("CLUSTER INFO");
    for field in ["cluster_state:fail", "cluster_slots_fail:16384", "cluster_leader:none", "cluster_voters_reachable:0"]
    {
        assert!(info.contains(field), "{info}");
    }
    assert!(cluster.client(replica).text("CLUSTER NODES").contains("master,fail"));
    let metrics = get(admin, "/metrics").body;
    assert!(metrics.contains("larder_cluster_has_leader 0") && metrics.contains("larder_cluster_shards_down 1"));
    assert_eq!(run(&cluster, replica, "health").status.code(), Some(1));
    let advice = run(&cluster, replica, "cluster status").stderr;
    assert!(advice.contains("larder cluster recover") && !advice.contains("--force"), "{advice}");
}

#[test]
fn a_primary_that_may_have_been_replaced_gives_no_backup() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "2")]);
    let primary = cluster.primary_of("key");
    assert!(run(&cluster, primary, "backup backup.rdb").status.success());
    for replica in cluster.replicas_of(primary) {
        cluster.kill(replica);
    }
    let has_no_lease = |cluster: &Cluster| cluster.client(primary).text("CLUSTER INFO").contains("no_majority");
    cluster.wait_until("its lease has ended", has_no_lease);
    let output = run(&cluster, primary, "backup backup.rdb");
    assert!(!output.status.success() && output.stderr.contains("does not serve its slots"), "{}", output.stderr);
}

#[test]
fn a_cluster_that_serves_without_a_leader_is_ready_with_a_warning() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "0")]);
    let admin = free_address();
    cluster.set(0, "--admin-port", &admin.port().to_string());
    cluster.set(1, "--cluster-witness", "yes");
    cluster.set(2, "--cluster-witness", "yes");
    cluster.run_all();
    cluster.wait_until("all nodes vote", |cluster| {
        let info = cluster.client(0).text("CLUSTER INFO");
        info.contains("cluster_state:ok") && info.contains("cluster_voters:3")
    });
    cluster.kill(1);
    cluster.kill(2);
    cluster.wait_until("the node warns", |_| get(admin, "/health/ready").body.contains("larder cluster recover"));
    cluster.client(0).check("SET key value", "OK");
    assert_eq!(get(admin, "/health/ready").status, 200);
    assert!(cluster.client(0).text("CLUSTER INFO").contains("cluster_state:ok"));
    for command in ["health", "cluster status"] {
        let ended = run(&cluster, 0, command);
        let output = ended.stdout + &ended.stderr;
        assert!(ended.status.success() && output.contains("larder cluster recover"), "{command}: {output}");
    }
}

#[test]
fn rebalance_returns_once_a_new_node_has_its_slots() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(1, &[("--cluster-replicas", "0")]);
    let second = cluster.add();
    cluster.run(second);
    cluster.wait_until("it has joined", |cluster| cluster.client(0).text("CLUSTER INFO").contains("known_nodes:2"));
    let ended = run(&cluster, 0, "cluster rebalance");
    assert!(ended.status.success(), "{}", ended.stderr);
    assert_eq!(ended.stdout.matches(" 8192 ").count(), 2, "{}", ended.stdout);
}
