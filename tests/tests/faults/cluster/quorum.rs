//! What a primary may do while other members of its shard are silent.

use crate::cluster::availability::leader;
use crate::cluster::side_by_side;
use larder_cluster::shard_lease::LENGTH_MAX;
use larder_tests::cluster::{Cluster, WAIT_MAX};
use std::thread;

#[test]
fn a_quorum_write_waits_for_each_replica_that_may_be_promoted() {
    let _permit = side_by_side();
    let flags = [("--cluster-replicas", "2"), ("--durability-timeout", "1000"), ("--repl-timeout", "3600")];
    let mut cluster = Cluster::start(3, &flags);
    let primary = cluster.primary_of("key");
    let mut client = cluster.client(primary);
    client.check("CLIENT DURABILITY quorum", "OK");
    for replica in [(primary + 1) % 3, (primary + 2) % 3] {
        cluster.wait_until_healthy();
        let id = cluster.id(replica);
        cluster.wait_until("a write is acknowledged", |_| client.text("SET key all") == "OK");
        cluster.pause(replica);
        let reply = client.text("SET key some");
        // On a busy machine, the primary may give up on the replica before the write times out.
        let is_in_sync = cluster.status_of(primary).expect("the primary answers").in_sync.contains(&id);
        assert!(reply.starts_with("NOTDURABLE ") || !is_in_sync, "{reply}, though a replica in sync lacks the write");
        cluster.wait_until("the paused replica is not in sync", |cluster| {
            cluster.status_of(primary).is_some_and(|status| !status.in_sync.contains(&id))
        });
        cluster.wait_until("two copies of three suffice", |_| client.text("SET key most") == "OK");
        cluster.resume(replica);
    }
}

#[test]
fn one_replica_of_two_that_hangs_fails_no_request() {
    let _permit = side_by_side();
    // The primary gives up on the replica after 2.5 s.
    let flags = [("--cluster-replicas", "2"), ("--durability", "quorum"), ("--durability-timeout", "2200")];
    let mut cluster = Cluster::start(3, &flags);
    let primary = cluster.primary_of("key");
    let mut writer = cluster.client(primary);
    let mut reader = cluster.client(primary);
    // An election would add to the time that the cluster takes.
    let leader = leader(&cluster);
    cluster.pause((0..3).find(|node| *node != primary && *node != leader).unwrap());
    writer.send("SET key value");
    cluster.wait_until("the write is read", |_| {
        let reply = reader.text("GET key");
        assert!(reply == "value" || reply == "nil", "{reply}");
        reply == "value"
    });
    writer.expect("OK");
}

#[test]
fn a_pop_keeps_its_element_while_the_only_replica_hangs() {
    let _permit = side_by_side();
    let flags = [("--cluster-replicas", "1"), ("--durability", "quorum"), ("--durability-timeout", "50")];
    let mut cluster = Cluster::prepare(3, &flags);
    cluster.set(2, "--cluster-witness", "yes");
    cluster.run_until_settled();
    let primary = cluster.primary_of("jobs");
    let mut producer = cluster.client(primary);
    producer.check("CLIENT DURABILITY async", "OK");
    producer.check("RPUSH jobs first", "1");
    let mut blocked = cluster.client(primary);
    blocked.send("BZPOPMIN later 0");
    cluster.wait_until("the pop waits", |_| producer.text("INFO clients").contains("blocked_clients:1"));
    cluster.pause(1 - primary);
    producer.check("ZADD later 1 second", "1");
    let mut worker = cluster.client(primary);
    worker.send("BRPOP jobs 0");
    cluster.wait_until("both have popped", |_| producer.int("EXISTS jobs") + producer.int("EXISTS later") == 0);
    cluster.client(primary).check_matches("SET other value", "NOTDURABLE *");
    cluster.resume(1 - primary);
    worker.expect(r#"["jobs", "first"]"#);
    blocked.expect(r#"["later", "second", "1"]"#);
}

#[test]
fn a_pop_that_cannot_reach_a_quorum_removes_nothing() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "1")]);
    cluster.set(2, "--cluster-witness", "yes");
    cluster.run_until_settled();
    let primary = cluster.primary_of("jobs");
    let mut client = cluster.client(primary);
    client.check("RPUSH jobs first", "1");
    let replica = cluster.id(1 - primary);
    cluster.kill(1 - primary);
    cluster.wait_until("the replica is not in sync", |cluster| {
        cluster.status_of(primary).is_some_and(|status| !status.in_sync.contains(&replica))
    });
    client.check("CLIENT DURABILITY quorum", "OK");
    for command in ["LPOP jobs", "BRPOP jobs 0", "LMPOP 1 jobs LEFT", "GETDEL jobs", "SPOP jobs", "ZPOPMAX jobs"] {
        client.check_matches(command, "NOREPLICAS * nothing was removed");
    }
    client.check("CLIENT DURABILITY async", "OK");
    client.check("LPOP jobs", "first");
}

#[test]
fn a_primary_serves_nothing_without_its_lease() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "2")]);
    cluster.cluster_client().at_quorum().call(WAIT_MAX, &["SET", "key", "before"]);
    let primary = cluster.primary_of("key");
    let replicas = [(primary + 1) % 3, (primary + 2) % 3];
    let mut client = cluster.client(primary);
    replicas.iter().for_each(|replica| cluster.pause(*replica));
    // This shortens the time for which commands wait for a renewal.
    client.check("CONFIG SET cluster-node-timeout 1000", "OK");
    thread::sleep(LENGTH_MAX);
    for command in ["SET key late", "GET key", "APPEND key late"] {
        client.check_matches(command, "CLUSTERDOWN *");
    }
    replicas.iter().for_each(|replica| cluster.resume(*replica));
    let (value, _) = cluster.cluster_client().call(WAIT_MAX, &["GET", "key"]);
    assert_eq!(value.as_bytes(), Some(b"before".as_slice()));
}
