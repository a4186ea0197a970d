//! Clusters whose nodes have lost each other's addresses.

use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;

/// Makes two nodes meet.
fn meet(cluster: &Cluster, node: usize, other: usize) {
    let address = cluster.address(other);
    let command = format!("CLUSTER MEET {} {} {}", address.ip(), address.port(), cluster.bus_port(other));
    cluster.client(node).check(&command, "OK");
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_chain_of_meetings_repairs_a_cluster_whose_addresses_have_all_changed() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(4, &[("--cluster-replicas", "0")]);
    cluster.kill_all();
    for node in 0..4 {
        cluster.assign_new_ports(node);
        cluster.set(node, "--cluster-nodes", "");
        cluster.set(node, "--cluster-enabled", "yes");
    }
    cluster.run_all();
    cluster.wait_for_log(0, "send this node CLUSTER MEET with the new address");
    (1..4).for_each(|node| meet(&cluster, node, node - 1));
    cluster.wait_until_healthy();
}
