//! Commands that block on keys of a shard whose primary becomes a replica.

use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;
use larder_tests::{TestClient, wait_until};

/// A cluster of two shards with this routing mode.
fn start(routing: &str) -> Cluster {
    Cluster::start(4, &[("--cluster-replicas", "1"), ("--routing", routing)])
}

/// Sends a blocking command, and returns once it blocks.
fn block(cluster: &Cluster, node: usize, command: &str) -> TestClient {
    let mut client = cluster.client(node);
    client.send(command);
    let mut observer = cluster.client(node);
    let name = command.split(' ').next().unwrap_or_default().to_lowercase();
    wait_until("the command waits", || {
        let clients = observer.text("CLIENT LIST");
        clients.split("\\n").any(|line| line.contains(&format!("cmd={name} ")) && flags(line).contains('b'))
    });
    client
}

/// The flags of a line of `CLIENT LIST`.
fn flags(line: &str) -> &str {
    let field = line.split(' ').find_map(|field| field.strip_prefix("flags="));
    field.unwrap_or_default()
}

/// Fails a primary over to its replica.
fn hand_over(cluster: &Cluster, primary: usize) -> usize {
    let replica = cluster.replicas_of(primary)[0];
    cluster.client(replica).check("CLUSTER FAILOVER", "OK");
    cluster.wait_until("the replica is promoted", |cluster| cluster.replicas_of(replica) == [primary]);
    cluster.wait_until_healthy();
    replica
}

#[test]
fn a_standalone_client_stays_blocked_across_a_failover() {
    let _permit = side_by_side();
    let cluster = start("forward");
    let primary = cluster.primary_of("key");
    let other = (0..4).find(|node| *node != primary && cluster.replicas_of(*node).len() == 1).expect("another shard");
    cluster.client(primary).check("XADD {key}stream 1-1 field old", "1-1");
    let mut at_the_primary = block(&cluster, primary, "BLPOP key 0");
    let mut reader = block(&cluster, primary, "XREAD BLOCK 0 STREAMS {key}stream $");
    let mut at_another = block(&cluster, other, "BRPOP {key}2 0");
    hand_over(&cluster, other);
    cluster.client(primary).check("RPUSH {key}2 element", "1");
    at_another.expect(r#"["{key}2", "element"]"#);
    let promoted = hand_over(&cluster, primary);
    cluster.client(promoted).check("RPUSH key element", "1");
    at_the_primary.expect(r#"["key", "element"]"#);
    cluster.client(promoted).check("XADD {key}stream 2-1 field new", "2-1");
    reader.expect(r#"[["{key}stream", [["2-1", ["field", "new"]]]]]"#);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_blocked_cluster_client_is_redirected_after_a_failover() {
    let _permit = side_by_side();
    let cluster = start("redirect");
    let primary = cluster.primary_of("key");
    let mut pop = block(&cluster, primary, "BLPOP key 0");
    let mut wait = block(&cluster, primary, "WAIT 2 0");
    let promoted = hand_over(&cluster, primary);
    pop.expect_matches(&format!("MOVED # {}", cluster.address(promoted)));
    pop.check("PING", "PONG");
    wait.expect_matches("UNBLOCKED *");
    wait.expect_closed();
}
