//! A node that joins inherits the settings and rules of the cluster.

use crate::cluster::side_by_side;
use larder_tests::cluster::{Cluster, WAIT_MAX};

#[track_caller]
fn check_setting(cluster: &Cluster, node: usize, name: &str, value: &str) {
    cluster.client(node).check(&format!("CONFIG GET {name}"), &format!(r#"["{name}", "{value}"]"#));
}

#[test]
fn a_node_that_joins_the_ready_made_three_behaves_as_they_do() {
    let _permit = side_by_side();
    let mut cluster = Cluster::from_configs("three");
    cluster.run_until_settled();
    let new = cluster.add();
    cluster.set(new, "--cluster-secret", "change this for more than one machine");
    cluster.set(new, "--save", "3600 1");
    cluster.run(new);
    cluster.wait_until("the new node has its share", |cluster| {
        cluster.status().at(cluster.address(new).port()).is_some_and(|line| line.slot_count() == 4096)
    });
    cluster.wait_until_healthy();

    let key = (0..1000).map(|number| format!("cache:{number}")).find(|key| cluster.primary_of(key) == new).unwrap();
    let mut client = cluster.client(new);
    assert_eq!(client.call("CACHE.RULE GET cache:"), cluster.client(0).call("CACHE.RULE GET cache:"));
    client.check(&format!("SET {key} (none)"), "OK");
    assert!((1..=30).contains(&client.int(&format!("TTL {key}"))), "a negative entry expires");
    client.check(&format!("SET {key} old"), "OK");
    client.check_matches("CACHE.WARM NOW", "*list-status*ok*");

    cluster.wait_for_log(0, &format!("{} has cluster-abandon-after", cluster.address(new)));
    cluster.kill(new);
    cluster.wait_for_log(0, "DATA LOST");
    let (reply, _) = cluster.cluster_client_of_first(3).call(WAIT_MAX, &["EXISTS", &key]);
    assert_eq!(reply.as_int(), Some(0));
}

#[test]
fn inherited_policies_survive_a_restart_and_yield_to_the_nodes_own() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(1, &[("--cluster-replicas", "1")]);
    cluster.set(0, "--maxmemory-policy", "noeviction");
    cluster.set(0, "--cluster-abandon-after", "60");
    cluster.set(0, "--forward-timeout", "7000");
    cluster.set(0, "--rule", "hot: lease on");
    let new = cluster.add();
    cluster.set(new, "--cluster-abandon-after", "0");
    cluster.run_all();
    cluster.wait_for_log(new, "joined the cluster");
    check_setting(&cluster, new, "forward-timeout", "7000");
    check_setting(&cluster, new, "cluster-abandon-after", "0");
    let rule = cluster.client(0).call("CACHE.RULE GET hot:");

    // No other node runs, so the values come from the node's folder.
    cluster.kill_all();
    cluster.set(new, "--forward-timeout", "5000");
    cluster.run(new);
    check_setting(&cluster, new, "maxmemory-policy", "noeviction");
    check_setting(&cluster, new, "forward-timeout", "5000");
    cluster.wait_until("the rule applies", |cluster| cluster.client(new).call("CACHE.RULE GET hot:") == rule);
}
