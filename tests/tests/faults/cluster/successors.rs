//! A primary that hands its shard to a replica redirects clients only once that successor serves them.

use crate::cluster::{alone, side_by_side};
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::{TestClient, check_duration};
use std::time::{Duration, Instant};

/// The others commit a promotion without a node whose disk is this slow, so it learns of it last.
const SYNC_DELAY: Duration = Duration::from_millis(200);

#[test]
fn a_failover_redirects_no_client_to_a_successor_that_does_not_know_of_it() {
    let _permit = side_by_side();
    let (cluster, primary, successor) = pair_with_a_slow_replica();
    let mut clients = [cluster.client(primary), cluster.client(successor)];
    clients[1].check("CLUSTER FAILOVER", "OK");
    read_until_redirected(&mut clients[0]);
    clients[1].check("GET k", "value");
}

#[test]
fn a_stopping_primary_stays_until_its_successor_serves() {
    let _permit = side_by_side();
    let (cluster, primary, successor) = pair_with_a_slow_replica();
    let mut clients = [cluster.client(primary), cluster.client(successor)];
    cluster.request_stop(primary);
    read_until_redirected(&mut clients[0]);
    clients[1].check("GET k", "value");
}

#[test]
#[ignore = "timed; tests/long runs it"]
fn a_quick_successor_ends_the_wait_at_once() {
    let _permit = alone();
    let (cluster, mut primary, mut successor) = pair();
    for _ in 0..5 {
        cluster.client(successor).check("CLUSTER FAILOVER", "OK");
        let took = read_until_redirected(&mut cluster.client(primary));
        check_duration("the redirection", took, Duration::from_millis(190));
        cluster.wait_until_healthy();
        (primary, successor) = (successor, primary);
    }
}

/// One shard with the key `k`. Returns the primary and the replica, too.
fn pair() -> (Cluster, usize, usize) {
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "1")]);
    // The first node is the leader. A stopping leader could pass its office to the replica, which would learn first.
    cluster.set(0, "--cluster-witness", "yes");
    cluster.run_until_settled();
    let primary = cluster.primary_of("k");
    let replica = cluster.replicas_of(primary)[0];
    cluster.client(primary).check("SET k value", "OK");
    (cluster, primary, replica)
}

fn pair_with_a_slow_replica() -> (Cluster, usize, usize) {
    let (mut cluster, primary, replica) = pair();
    // Only the restarted node gets the slow disk.
    cluster.give_slow_disks();
    cluster.stop(replica);
    cluster.run_until_settled();
    cluster.delay_syncs(SYNC_DELAY);
    (cluster, primary, replica)
}

/// Reads the key without a pause, and returns how long the read took that was redirected.
fn read_until_redirected(client: &mut TestClient) -> Duration {
    let start = Instant::now();
    loop {
        let sent_at = Instant::now();
        let reply = client.text("GET k");
        if reply.starts_with("MOVED ") {
            return sent_at.elapsed();
        }
        assert_eq!(reply, "value");
        assert!(start.elapsed() < WAIT_MAX, "the primary keeps its shard");
    }
}
