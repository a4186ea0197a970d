//! Function libraries belong to the cluster, whichever node gets a change and whichever was away.

use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;
use larder_tests::wait_until;

/// The command that loads a library whose function of the same name returns a number.
fn load(options: &str, name: &str, number: u32) -> String {
    format!(
        "FUNCTION LOAD {options} \"#!lua name={name}\\nredis.register_function('{name}', function() return {number} end)\""
    )
}

fn three(flags: &[(&str, &str)]) -> Cluster {
    Cluster::start(3, &[&[("--cluster-replicas", "0")], flags].concat())
}

fn call(cluster: &Cluster, node: usize, name: &str) -> String {
    cluster.client(node).text(&format!("FCALL {name} 0"))
}

fn check_everywhere(cluster: &Cluster, name: &str, expected: &str) {
    for node in cluster.running_nodes() {
        assert_eq!(call(cluster, node, name), expected, "{name} on node {node}");
    }
}

const NOT_FOUND: &str = "ERR Function not found";

#[test]
fn changes_in_a_transaction_reach_all_primaries_and_a_refused_one_reaches_none() {
    let _permit = side_by_side();
    let cluster = three(&[("--routing", "forward")]);
    let key = (0..).map(|number| format!("k{number}")).find(|key| cluster.primary_of(key) == 2).unwrap();
    let mut client = cluster.client(0);
    client.check("MULTI", "OK");
    client.check_all(&[&load("", "a", 1), &load("", "a", 2), &load("", "b", 1), "FUNCTION DELETE b"], "QUEUED");
    client.check("EXEC", "[\"a\", error(ERR Library 'a' already exists), \"b\", OK]");
    check_everywhere(&cluster, "a", "1");
    check_everywhere(&cluster, "b", NOT_FOUND);
    cluster.client(1).check(&load("", "a", 3), "ERR Library 'a' already exists");
    check_everywhere(&cluster, "a", "1");
    // This transaction runs on another node.
    client.check("MULTI", "OK");
    client.check_all(&[&format!("SET {key} v"), &load("REPLACE", "a", 4)], "QUEUED");
    client.check("EXEC", "[OK, \"a\"]");
    check_everywhere(&cluster, "a", "4");
}

#[test]
fn a_node_that_returns_empty_or_with_old_libraries_gets_those_of_the_cluster() {
    let _permit = side_by_side();
    let mut cluster = three(&[]);
    let mut client = cluster.client(0);
    client.check(&load("", "kept", 1), "kept");
    client.check(&load("", "deleted", 1), "deleted");
    cluster.client(1).check("SAVE", "OK");
    client.check(&load("REPLACE", "kept", 2), "kept");
    client.check("FUNCTION DELETE deleted", "OK");
    cluster.kill(1);
    cluster.kill(2);
    cluster.run_all();
    cluster.wait_until_healthy();
    let has_returned = |cluster: &Cluster| (0..3).all(|node| call(cluster, node, "kept") == "2");
    cluster.wait_until("all nodes have the library", has_returned);
    check_everywhere(&cluster, "deleted", NOT_FOUND);
    // After a crash of all nodes, the newest snapshot decides.
    cluster.client(2).check("SAVE", "OK");
    cluster.kill_all();
    cluster.run_all();
    cluster.wait_until("all nodes have the library again", has_returned);
    check_everywhere(&cluster, "deleted", NOT_FOUND);
}

#[test]
fn a_load_changes_nothing_while_a_shard_is_down() {
    let _permit = side_by_side();
    let mut cluster = three(&[("--forward-timeout", "500")]);
    let port = cluster.address(2).port();
    cluster.kill(2);
    wait_until("the node counts as failed", || cluster.status().at(port).is_some_and(|line| line.is_failed));
    let mut client = cluster.client(0);
    client.check_matches(&load("", "a", 1), "CLUSTERDOWN *");
    client.check("MULTI", "OK");
    client.check_matches(&load("", "a", 1), "CLUSTERDOWN *");
    client.check_matches("EXEC", "EXECABORT *");
    check_everywhere(&cluster, "a", NOT_FOUND);
}

#[test]
fn a_load_just_after_a_crash_is_either_refused_or_reaches_all_primaries() {
    let _permit = side_by_side();
    let mut cluster = three(&[("--forward-timeout", "500"), ("--cluster-node-timeout", "30000")]);
    cluster.kill(2);
    let reply = cluster.client(0).text(&load("", "a", 1));
    // The leader may have noticed the closed connection already.
    let expected = if reply.starts_with("CLUSTERDOWN") { NOT_FOUND } else { "1" };
    check_everywhere(&cluster, "a", expected);
    cluster.run(2);
    cluster.wait_until_healthy();
    wait_until("the node has the same libraries", || call(&cluster, 2, "a") == expected);
}
