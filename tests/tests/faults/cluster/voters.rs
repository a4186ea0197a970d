//! Enough nodes vote that the loss of a minority of the nodes leaves a majority of the voters.

use crate::cluster::side_by_side;
use crate::cluster::status::run_cluster_command;
use larder_tests::cluster::Cluster;

#[test]
#[ignore = "a variation; tests/long runs it"]
fn eight_nodes_serve_all_slots_after_the_loss_of_three_primaries() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(8, &[("--cluster-replicas", "1")]);
    cluster.wait_until("seven nodes vote, and there are four shards", |cluster| {
        (0..8).all(|node| cluster.status_of(node).is_some_and(|seen| seen.voters == 7 && seen.primaries().len() == 4))
    });
    cluster.wait_until_healthy();
    let primaries: Vec<usize> = cluster.status().primaries().iter().map(|line| cluster.at_port(line.port)).collect();
    primaries[..3].iter().for_each(|node| cluster.kill(*node));
    cluster.wait_until_healthy();
}

#[test]
fn a_drain_that_leaves_two_nodes_warns_and_keeps_three_voters() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "1")]);
    cluster.set(2, "--cluster-witness", "yes");
    cluster.run_until_settled();
    run_cluster_command(&cluster, 0, &format!("drain {}", cluster.address(2)));
    cluster.wait_until("it warns", |cluster| run_cluster_command(cluster, 0, "status").contains("only one votes"));
    assert_eq!(cluster.status().voters, 3);
    cluster.kill(0);
    cluster.wait_until("the other node serves", |cluster| !cluster.client(1).call("SET key value").is_error());
}
