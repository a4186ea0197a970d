//! Nodes that come back: all at once, under other addresses, or beside a witness.

use crate::cluster::side_by_side;
use larder_tests::cluster::{Cluster, ClusterStatus, SHORT_NODE_TIMEOUT, WAIT_MAX};
use larder_tests::wait_until;

/// Node ids and the slots of each shard. They survive a restart even if the primaries change.
fn stable_topology(seen: &ClusterStatus) -> (Vec<String>, Vec<Vec<(u16, u16)>>) {
    let mut shards: Vec<_> = seen.primaries().iter().map(|line| line.slots.clone()).collect();
    shards.sort();
    (seen.nodes.iter().map(|line| line.id.clone()).collect(), shards)
}

/// Writes some keys, saves on all nodes, and returns the topology.
fn fill_and_save(cluster: &Cluster) -> (Vec<String>, Vec<Vec<(u16, u16)>>) {
    // Slots may still be migrating to shards that joined late.
    wait_until("the slots are settled", || cluster.status().is_settled);
    let mut router = cluster.cluster_client().at_quorum();
    for number in 0..100 {
        router.call(WAIT_MAX, &["SET", &format!("key {number}"), &number.to_string()]);
    }
    cluster.running_nodes().into_iter().for_each(|node| cluster.client(node).check("SAVE", "OK"));
    stable_topology(&cluster.status())
}

fn check_filled(cluster: &Cluster) {
    let mut router = cluster.cluster_client();
    for number in 0..100 {
        let (value, _) = router.call(WAIT_MAX, &["GET", &format!("key {number}")]);
        assert_eq!(value.as_bytes(), Some(number.to_string().as_bytes()), "key {number}");
    }
}

#[test]
fn a_cluster_of_which_all_nodes_were_killed_comes_back_as_it_was() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(6, &[("--cluster-replicas", "1")]);
    let before = fill_and_save(&cluster);
    cluster.kill_all();
    cluster.run_all();
    cluster.wait_until_healthy();
    assert_eq!(stable_topology(&cluster.status()), before);
    check_filled(&cluster);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn clients_wait_through_a_full_restart_until_the_cluster_state_is_ok() {
    let _permit = side_by_side();
    let flags = [("--cluster-replicas", "0"), ("--routing", "forward"), ("--forward-timeout", "30000")];
    let mut cluster = Cluster::start(3, &flags);
    let key_of = |node| (0..).map(|number| format!("key{number}")).find(|key| cluster.primary_of(key) == node);
    let keys: Vec<String> = (0..3).filter_map(key_of).collect();
    for (node, key) in keys.iter().enumerate() {
        cluster.client(node).check(&format!("SET {key} value"), "OK");
        cluster.client(node).check("SAVE", "OK");
    }
    cluster.kill_all();
    cluster.run_all();
    for node in 0..3 {
        let mut client = cluster.client(node);
        keys.iter().for_each(|key| client.check(&format!("GET {key}"), "value"));
    }
    cluster.kill_all();
    cluster.run_all();
    cluster.wait_until("a node reports cluster_state:ok", |cluster| {
        cluster.client(0).text("CLUSTER INFO").contains("cluster_state:ok")
    });
    for (node, key) in keys.iter().enumerate() {
        // A cluster client does not wait.
        let mut client = cluster.client(node);
        client.check("CONFIG SET routing redirect", "OK");
        client.check(&format!("SET {key} value"), "OK");
    }
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn nodes_that_all_come_back_under_other_addresses_find_each_other() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(4, &[("--cluster-replicas", "1")]);
    let before = fill_and_save(&cluster);
    let all_nodes = 0..4;
    for uses_join in [false, true] {
        cluster.kill_all();
        for node in all_nodes.clone() {
            cluster.assign_new_ports(node);
            if uses_join {
                cluster.use_join(node);
            }
        }
        cluster.run_all();
        cluster.wait_until_healthy();
        assert_eq!(stable_topology(&cluster.status()), before, "with --join: {uses_join}");
        check_filled(&cluster);
    }
}

#[test]
fn a_node_keeps_its_id_when_its_address_changes() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(4, &[("--cluster-replicas", "1"), SHORT_NODE_TIMEOUT]);
    let before = stable_topology(&cluster.status());
    let id = cluster.id(3);
    cluster.kill(3);
    cluster.assign_new_ports(3);
    cluster.use_join(3);
    cluster.run(3);
    cluster.wait_until_healthy();
    assert_eq!(cluster.id(3), id);
    assert_eq!(stable_topology(&cluster.status()), before);
}

#[test]
fn two_nodes_with_data_and_a_witness_survive_one_of_them() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "1"), ("--durability-timeout", "1000")]);
    let witness = 2;
    cluster.set(witness, "--cluster-witness", "yes");
    cluster.run_until_settled();
    let mut router = cluster.cluster_client().at_quorum();
    router.call(WAIT_MAX, &["SET", "k", "before"]);
    let old = cluster.primary_of("k");
    let new = cluster.replicas_of(old)[0];
    assert!(old != witness && new != witness);
    cluster.client(witness).check_matches("SET k v", "MOVED #*");
    cluster.kill(old);
    let (value, gap) = router.call(WAIT_MAX, &["GET", "k"]);
    assert_eq!(value.as_bytes(), Some(&b"before"[..]));
    eprintln!("nothing for {gap:?}");
    assert_eq!(cluster.primary_of("k"), new);
    // One of two nodes is no quorum. Only `quorum` writes are affected.
    let mut client = cluster.client(new);
    client.check("CLIENT DURABILITY quorum", "OK");
    client.check_matches("SET k alone", "NOTDURABLE *");
    client.check("CLIENT DURABILITY async", "OK");
    client.check("SET k after", "OK");
    cluster.run(old);
    cluster.wait_until_healthy();
    assert_eq!(cluster.replicas_of(new), [old]);
    let mut client = cluster.client(old);
    client.check("READONLY", "OK");
    client.check("GET k", "after");
}
