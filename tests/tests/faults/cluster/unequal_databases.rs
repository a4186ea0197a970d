//! Clusters in which a member has restarted with fewer databases.

use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;
use larder_tests::render;

const FLAGS: [(&str, &str); 3] = [("--cluster-replicas", "0"), ("--routing", "forward"), ("--databases", "64")];

const NO_SUCH_DATABASE: &str = "ERR DB index is out of range";

fn restart_with_fewer_databases(cluster: &mut Cluster, node: usize) {
    cluster.kill(node);
    cluster.set(node, "--databases", "16");
    cluster.run_until_settled();
}

#[test]
fn a_forwarded_write_runs_in_its_database_or_not_at_all() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &FLAGS);
    restart_with_fewer_databases(&mut cluster, 2);
    let key_of = |node| (0..).map(|number| format!("key{number}")).find(|key| cluster.primary_of(key) == node).unwrap();
    let (on_large, on_small) = (key_of(1), key_of(2));

    let mut client = cluster.client(0);
    client.check("MULTI", "OK");
    client.check_all(&["SELECT 20", &format!("SET {on_small} v")], "QUEUED");
    assert!(render(&client.call("EXEC")).contains("--databases 21"));
    client.check_all(&["SELECT 20", &format!("SET {on_large} v")], "OK");
    assert!(render(&client.call(&format!("SET {on_small} v"))).contains("--databases 21"));
    client.check("SELECT 0", "OK");
    client.check(&format!("EXISTS {on_small} {on_large}"), "0");

    // A client of the small node gets an error, and stays in its database.
    let mut client = cluster.client(2);
    client.check("MULTI", "OK");
    client.check_all(&["SELECT 20", &format!("EXISTS {on_large}")], "QUEUED");
    assert!(render(&client.call("EXEC")).contains(NO_SUCH_DATABASE));
}

#[test]
fn slots_wait_for_a_node_that_has_their_databases() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(2, &FLAGS);
    restart_with_fewer_databases(&mut cluster, 1);
    let mut client = cluster.client(0);
    client.check("SELECT 20", "OK");
    let key = (0..).map(|number| format!("key{number}")).find(|key| cluster.primary_of(key) == 0).unwrap();
    client.check(&format!("SET {key} v"), "OK");
    cluster.client(0).check_matches(&format!("CLUSTER CHANGE LEAVE {}", cluster.id(0)), "#");
    cluster.wait_for_log(0, "--databases 21");
    client.check(&format!("EXISTS {key}"), "1");
    assert!(!render(&cluster.client(1).call("INFO keyspace")).contains("db0:"));
}
