//! Function libraries belong to the cluster, whichever node gets a change and whichever was away.

use crate::cluster::faces::Faces;
use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;
use larder_tests::{TestClient, render, wait_until};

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
fn forward_port_confirms_no_change_twice() {
    let _permit = side_by_side();
    let faces = Faces::start(3, &[("--cluster-replicas", "0")]);
    let [mut first, mut second, mut third] = [0, 1, 2].map(|node| faces.plain(node));
    let exists = "ERR Library 'a' already exists";
    first.check(&load("", "a", 1), "a");
    second.check(&load("", "a", 1), exists);
    first.check("MULTI", "OK");
    first.check_all(&[&format!("GET {}", faces.key_of(2, "k")), &load("", "a", 1)], "QUEUED");
    first.check("EXEC", &format!("[nil, error({exists})]"));

    first.check("FUNCTION DELETE a", "OK");
    third.check("FUNCTION DELETE a", "ERR Library not found");

    first.check(&load("", "b", 1), "b");
    let dump = first.call("FUNCTION DUMP");
    let restore = [&b"FUNCTION"[..], b"RESTORE", dump.as_bytes().unwrap()];
    assert_eq!(render(&second.call_words(&restore)), "ERR Library b already exists");
}

#[test]
fn a_replica_takes_a_change_in_a_transaction() {
    let _permit = side_by_side();
    let cluster = Cluster::start(4, &[("--cluster-replicas", "1"), ("--routing", "forward")]);
    let mut client = cluster.client(cluster.replicas_of(cluster.primary_of("k"))[0]);
    client.check("MULTI", "OK");
    client.check(&load("", "a", 1), "QUEUED");
    client.check("EXEC", "[\"a\"]");
    for primary in cluster.status().primaries() {
        assert_eq!(call(&cluster, cluster.at_port(primary.port), "a"), "1");
    }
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

#[test]
fn a_change_reaches_a_primary_that_is_about_to_get_its_first_slots() {
    let _permit = side_by_side();
    let mut cluster = three(&[("--enable-debug-command", "local")]);
    let mut client = cluster.client(0);
    client.check(&load("", "deleted", 1), "deleted");
    for source in 0..3 {
        cluster.client(source).check("DEBUG MOVE-STOP confirmed", "OK");
    }
    let new = cluster.add();
    cluster.run(new);
    cluster.wait_for_log(0, "MOVE-STOP: the move to ");
    assert_eq!(call(&cluster, new, "deleted"), "1");
    client.check("FUNCTION DELETE deleted", "OK");
    client.check("FUNCTION DELETE deleted", "ERR Library not found");
    client.check("MULTI", "OK");
    client.check(&load("", "added", 1), "QUEUED");
    client.check("EXEC", "[\"added\"]");
    check_everywhere(&cluster, "deleted", NOT_FOUND);
    check_everywhere(&cluster, "added", "1");
}

#[test]
fn a_change_holds_on_all_primaries_while_a_new_one_gets_its_slots() {
    let _permit = side_by_side();
    let mut cluster = three(&[("--routing", "forward")]);
    cluster.client(0).check(&load("", "kept", 1), "kept");
    let new = cluster.add();
    cluster.run(new);
    let port = cluster.address(new).port();
    let slots_of_new = |cluster: &Cluster| cluster.status().at(port).map_or(0, |line| line.slot_count());
    let mut clients: Vec<TestClient> = (0..=new).map(|node| cluster.client(node)).collect();
    // Each move compares the libraries, so changes follow each other closely to meet one.
    cluster.wait_until("the new shard has got slots in many moves", |cluster| {
        let slots = slots_of_new(cluster);
        let serving = if slots > 0 { 4 } else { 3 };
        for origin in [0, 1, 2].repeat(5) {
            let changes = [
                (load("", "lib", 1), "lib", "1"),
                (load("REPLACE", "lib", 2), "lib", "2"),
                ("FUNCTION DELETE lib".to_owned(), "OK", NOT_FOUND),
            ];
            for (change, reply, result) in changes {
                clients[origin].check(&change, reply);
                for client in &mut clients[..serving] {
                    client.check("FCALL lib 0", result);
                    client.check("FCALL kept 0", "1");
                }
            }
        }
        slots >= 400
    });
}

#[test]
fn a_replica_keeps_the_libraries_and_deletions_that_its_primary_has_merged() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(6, &[("--cluster-replicas", "1")]);
    let [late, other] =
        [0, 1].map(|nth| (0..6).filter(|node| !cluster.replicas_of(*node).is_empty()).nth(nth).unwrap());
    let replica = cluster.replicas_of(late)[0];
    let mut client = cluster.client(other);
    client.check(&load("", "deleted", 1), "deleted");
    wait_until("the replica has the library", || cluster.client(replica).text("FUNCTION LIST").contains("deleted"));
    for node in [late, replica] {
        cluster.client(node).check("SAVE", "OK");
    }
    client.check("FUNCTION FLUSH", "OK");
    client.check(&load("", "kept", 1), "kept");
    cluster.kill(replica);
    cluster.kill(late);
    cluster.run_all();
    cluster.wait_until_healthy();
    let expected = client.text("FUNCTION LIST");
    assert!(expected.contains("kept") && !expected.contains("deleted"), "{expected}");
    for node in 0..6 {
        wait_until("the node has the same libraries", || cluster.client(node).text("FUNCTION LIST") == expected);
    }
}
