//! What a node that joins or returns has missed: renewed TTLs, negative entries, its replicas' data, and its own removal.

use crate::cluster::moves::wait_until_even;
use crate::cluster::side_by_side;
use larder_tests::cluster::{Cluster, SHORT_NODE_TIMEOUT};
use larder_tests::{TestClient, wait_until};
use std::time::{Duration, Instant};

const SAVES: (&str, &str) = ("--save", "3600 1");

/// One shard of two nodes, and a witness. Returns the primary and the replica, too.
fn pair(flags: &[(&str, &str)]) -> (Cluster, usize, usize) {
    let mut cluster = Cluster::prepare(3, &[&[("--cluster-replicas", "1"), SAVES], flags].concat());
    cluster.set(2, "--cluster-witness", "yes");
    cluster.run_until_settled();
    let primary = cluster.primary_of("k");
    let replica = cluster.replicas_of(primary)[0];
    (cluster, primary, replica)
}

/// Sends a command for each number, which takes the place of `#`, and checks the replies.
fn for_all(client: &mut TestClient, count: usize, command: &str, expected: &str) {
    for from in (0..count).step_by(500) {
        let numbers = from..count.min(from + 500);
        for number in numbers.clone() {
            client.send(&command.replace('#', &number.to_string()));
        }
        for _ in numbers {
            client.expect(expected);
        }
    }
}

fn fail_over(cluster: &Cluster, replica: usize) {
    cluster.client(replica).check("CLUSTER FAILOVER", "OK");
    cluster.wait_until("the replica is promoted", |cluster| cluster.primary_of("k") == replica);
    cluster.wait_until_healthy();
}

fn field(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let info = cluster.client(node).text("INFO everything");
    let value = info.split(&format!("\\n{name}:")).nth(1).and_then(|rest| rest.split('\\').next()?.parse().ok());
    value.unwrap_or_else(|| panic!("INFO has no number {name}"))
}

#[test]
fn a_restarted_replica_expires_nothing_before_it_knows_its_role() {
    const SESSIONS: usize = 2000;
    let _permit = side_by_side();
    let (mut cluster, primary, replica) = pair(&[]);
    let mut client = cluster.client(primary);
    let ttl = Duration::from_secs(5);
    for_all(&mut client, SESSIONS, &format!("SET session:# user PX {}", ttl.as_millis()), "OK");
    let expired_at = Instant::now() + ttl;
    client.check("WAIT 1 0", "1");
    cluster.stop(replica);
    for_all(&mut client, SESSIONS, "EXPIRE session:# 3600", "1");
    wait_until("the old TTLs end", || Instant::now() > expired_at);
    // Without a leader the replica gets no role, while its background work runs.
    cluster.pause(primary);
    cluster.pause(2);
    cluster.run(replica);
    wait_until("the replica has run for a while", || field(&cluster, replica, "uptime_in_seconds") >= 1);
    assert_eq!(field(&cluster, replica, "expired_keys"), 0);
    cluster.resume(primary);
    cluster.resume(2);
    cluster.wait_until_healthy();
    assert_eq!(field(&cluster, primary, "sync_partial_ok"), 1);
    fail_over(&cluster, replica);
    for_all(&mut cluster.client(replica), SESSIONS, "GET session:#", "user");
}

#[test]
fn negative_entries_stay_negative_through_moves_replicas_and_files() {
    const ROWS: usize = 200;
    let _permit = side_by_side();
    let (mut cluster, primary, _) = pair(&[("--routing", "forward")]);
    let mut client = cluster.client(primary);
    client.check("CACHE.RULE SET row: absent-value none negative-ttl 1h", "OK");
    for_all(&mut client, ROWS, "SET row:# none", "OK");
    for_all(&mut client, ROWS, "CACHE.SET other:# null EX 3600 NEGATIVE", "OK");
    client.check("SET k value", "OK");
    let check = |cluster: &Cluster| {
        let mut client = cluster.client(0);
        for_all(&mut client, ROWS, "GET row:#", "none");
        for_all(&mut client, ROWS, "GET other:#", "null");
        wait_until("only the one value counts as a key", || client.int("DBSIZE") == 1);
    };
    for _ in 0..2 {
        let new = cluster.add();
        cluster.run(new);
    }
    wait_until_even(&cluster, 2);
    cluster.wait_until_healthy();
    check(&cluster);
    for primary in cluster.status().primaries() {
        let replica = cluster.replicas_of(cluster.at_port(primary.port))[0];
        cluster.client(replica).check("CLUSTER FAILOVER", "OK");
        wait_until("the replica is promoted", || cluster.replicas_of(replica).len() == 1);
    }
    cluster.wait_until_healthy();
    check(&cluster);
    cluster.stop_together(&cluster.running_nodes());
    cluster.run_all();
    cluster.wait_until_healthy();
    check(&cluster);
}

#[test]
fn a_replica_is_advertised_and_serves_reads_once_it_is_in_sync() {
    let _permit = side_by_side();
    let (mut cluster, primary, replica) = pair(&[]);
    let mut client = cluster.client(primary);
    client.check("SET k value", "OK");
    cluster.kill(replica);
    // The resync waits while the primary sends a snapshot to a client that does not read.
    for_all(&mut client, 20_000, &format!("SET filler:# {}", "v".repeat(1000)), "OK");
    let mut other = cluster.client(primary);
    other.send("SYNC");
    cluster.run(replica);
    let port = cluster.address(replica).port().to_string();
    wait_until("the node has its role", || cluster.client(replica).text("ROLE").contains("slave"));
    let mut reader = cluster.client(replica);
    reader.check("READONLY", "OK");
    reader.check_matches("GET k", "MOVED *");
    assert!(!reader.text("CLUSTER SLOTS").contains(&port));
    drop(other);
    wait_until("the replica serves", || {
        let reply = reader.text("GET k");
        assert!(reply == "value" || reply.starts_with("MOVED"), "{reply}");
        reply == "value"
    });
    wait_until("it is advertised", || client.text("CLUSTER SLOTS").contains(&port));
}

#[test]
fn no_write_waits_for_a_member_that_has_stopped() {
    let _permit = side_by_side();
    // A primary needs longer than this to give up a replica that has merely disconnected.
    let (mut cluster, primary, replica) = pair(&[("--durability-timeout", "450"), ("--save", "")]);
    // The second stop hands the shard to a node that has just restarted.
    for (stopped, serving) in [(replica, primary), (primary, replica)] {
        let mut client = cluster.client(serving);
        cluster.stop(stopped);
        let reply = client.call("CACHE.INVALIDATE tag");
        assert!(!reply.is_error(), "{reply:?}");
        cluster.run(stopped);
        cluster.wait_until_healthy();
    }
}

#[test]
fn after_a_stop_of_all_nodes_either_member_of_a_shard_serves_alone() {
    let _permit = side_by_side();
    let (mut cluster, ..) = pair(&[SHORT_NODE_TIMEOUT]);
    for (round, returns_primary) in [true, false].into_iter().enumerate() {
        let primary = cluster.primary_of("k");
        let returning = if returns_primary { primary } else { cluster.replicas_of(primary)[0] };
        cluster.client(primary).check(&format!("SET k round-{round}"), "OK");
        cluster.stop_together(&[0, 1, 2]);
        cluster.run(returning);
        cluster.run(2);
        wait_until("the shard is served", || cluster.client(returning).text("GET k") == format!("round-{round}"));
        cluster.run_all();
        cluster.wait_until_healthy();
    }
}

#[test]
fn a_replica_gets_the_last_writes_of_a_primary_that_is_slow_to_stop() {
    let _permit = side_by_side();
    let (mut cluster, primary, replica) = pair(&[SHORT_NODE_TIMEOUT, ("--shutdown-timeout", "25")]);
    let mut client = cluster.client(primary);
    client.check("CONFIG SET shutdown-timeout 5", "OK");
    client.check("SETRANGE large 30000000 v", "30000001");
    client.check("SET k value", "OK");
    // A reply that is never read keeps the primary until its timeout.
    client.send("GET large");
    cluster.stop_together(&[0, 1, 2]);
    assert_eq!(cluster.log(primary).matches("saving before the node stops").count(), 1);
    cluster.run(replica);
    cluster.run(2);
    wait_until("the shard is served", || cluster.client(replica).text("GET k") == "value");
}

#[test]
fn a_replica_that_has_missed_writes_does_not_take_its_shard() {
    let _permit = side_by_side();
    let (mut cluster, primary, replica) = pair(&[SHORT_NODE_TIMEOUT, ("--shutdown-timeout", "1")]);
    cluster.client(primary).check("SET k old", "OK");
    cluster.stop_together(&[0, 1, 2]);
    cluster.run(primary);
    cluster.run(2);
    wait_until("the primary serves", || cluster.client(primary).text("SET k new") == "OK");
    cluster.kill(primary);
    cluster.run(replica);
    cluster.wait_until("the primary counts as failed", |cluster| {
        // A node that has just started lists only itself.
        let port = cluster.address(primary).port();
        cluster.status_of(replica).is_some_and(|seen| seen.at(port).is_some_and(|line| line.is_failed))
    });
    wait_until("a claim would have been made", || field(&cluster, replica, "uptime_in_seconds") >= 6);
    cluster.client(replica).check_matches("GET k", "MOVED *");
}

#[test]
fn a_planned_failover_keeps_a_guard_and_a_crash_lets_keys_pass() {
    let _permit = side_by_side();
    let (mut cluster, primary, replica) = pair(&[]);
    let mut client = cluster.client(primary);
    client.check("CACHE.GUARD RESERVE rows 1e-9 1000", "OK");
    client.check("CACHE.RULE SET row: guard rows absent-value none negative-ttl 1h", "OK");
    fail_over(&cluster, replica);
    cluster.client(replica).check("GET row:1", "none");
    cluster.kill(replica);
    wait_until("the other node serves", || cluster.client(primary).text("GET row:1") == "nil");
    assert!(cluster.log(primary).contains("16384 filters of the guard rows"));
    cluster.run(replica);
    cluster.wait_until_healthy();
    fail_over(&cluster, replica);
    cluster.client(replica).check("GET row:2", "nil");
}

#[test]
fn a_removed_node_that_returns_rejoins_without_its_keys() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0"), ("--routing", "forward"), SAVES]);
    let (mut client, id) = (cluster.client(0), cluster.id(2));
    for_all(&mut client, 100, "SET key:# old", "OK");
    cluster.client(2).check("SAVE", "OK");
    client.call(&format!("CLUSTER CHANGE leave {id}"));
    wait_until("the node can be removed", || !client.call(&format!("CLUSTER CHANGE forget {id}")).is_error());
    cluster.wait_for_log(2, "was removed from its cluster");
    let snapshot = cluster.data(2).join("dump.rdb");
    let old_keys = std::fs::read(&snapshot).unwrap();
    cluster.stop(2);
    std::fs::write(snapshot, old_keys).unwrap();
    for_all(&mut client, 100, "DEL key:#", "1");
    cluster.run(2);
    wait_until_even(&cluster, 3);
    for_all(&mut cluster.client(2), 100, "GET key:#", "nil");
}
