//! Users that all nodes have.

use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;

#[test]
fn a_user_is_the_same_on_all_nodes() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    cluster.client(0).check("ACL SETUSER alice on >pw ~a* +@all", "OK");
    cluster.wait_until("all have the user", |cluster| {
        (0..3).all(|node| cluster.client(node).text("AUTH alice pw") == "OK")
    });
    for node in 0..3 {
        let mut alice = cluster.client(node);
        alice.check("AUTH alice pw", "OK");
        // Whichever node has the keys.
        for number in 0..20 {
            alice.check(&format!("SET a{number} x"), "OK");
            alice.check(&format!("GET b{number}"), "NOPERM No permissions to access a key");
            let script = format!("EVAL \"return redis.pcall('get', 'b{{a{number}}}')\" 1 a{number}");
            alice.check(&script, "ERR ACL failure in script: No permissions to access a key");
            alice.check(&format!("EVAL \"return redis.call('get', KEYS[1])\" 1 a{number}"), "x");
            alice.check(
                &format!("SORT a{{{number}}}list GET a{{{number}}}*"),
                "ERR GET option of SORT denied due to insufficient ACL permissions.",
            );
        }
    }
    // Nodes need no user for each other.
    cluster.client(0).check("ACL SETUSER admin on nopass +@all", "OK");
    cluster.client(1).check("ACL SETUSER default off", "OK");
    cluster.wait_until("no node is open", |cluster| {
        (0..3).all(|node| cluster.client(node).text("PING").starts_with("NOAUTH"))
    });
    cluster.kill(2);
    cluster.run(2);
    cluster
        .wait_until("the node has come back with the user", |cluster| cluster.client(2).text("AUTH alice pw") == "OK");
    let mut alice = cluster.client(2);
    alice.check("AUTH alice pw", "OK");
    for number in 20..40 {
        alice.check(&format!("SET a{number} x"), "OK");
    }
    let mut admin = cluster.client(1);
    admin.check("AUTH admin x", "OK");
    admin.check("ACL DELUSER alice", "1");
    cluster.wait_until("the user is gone", |cluster| {
        (0..3).all(|node| cluster.client(node).text("AUTH alice pw").starts_with("WRONGPASS"))
    });
}

#[test]
fn replicas_follow_without_a_user() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "2")]);
    cluster.wait_until_healthy();
    let primary = cluster.primary_of("k");
    let replica = cluster.replicas_of(primary)[0];
    let mut admin = cluster.client(primary);
    admin.check("ACL SETUSER admin on nopass +@all ~* &*", "OK");
    admin.check("ACL SETUSER default off", "OK");
    cluster.kill(replica);
    cluster.run(replica);
    cluster.wait_until("the replica follows again", |cluster| {
        let mut client = cluster.client(replica);
        client.text("AUTH admin x") == "OK" && client.text("INFO replication").contains("master_link_status:up")
    });
}

#[test]
fn limits_count_clients_and_no_other_nodes() {
    let _permit = side_by_side();
    let cluster = Cluster::start(3, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    let mut clients: Vec<_> = (0..3).map(|node| cluster.client(node)).collect();
    clients[0].check("ACL SETUSER default max-connections=1", "OK");
    for client in &mut clients {
        cluster.wait_until("the node has the limit", |_| client.text("ACL LIST").contains("max-connections=1"));
        client.check("PING", "PONG");
    }
    for (node, client) in clients.iter_mut().enumerate() {
        (0..20).for_each(|number| client.check(&format!("SET k{number} x"), "OK"));
        cluster.client(node).check_matches("PING", "CONNLIMIT *");
    }
}
