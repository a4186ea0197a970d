//! Enough nodes vote that the loss of a minority of the nodes leaves a majority of the voters.

use crate::cluster::side_by_side;
use crate::cluster::status::run_cluster_command;
use larder_tests::cluster::Cluster;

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
