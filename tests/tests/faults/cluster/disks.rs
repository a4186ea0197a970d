//! A node whose disk has no room left for the log of the cluster.

use crate::cluster::load::{StopOnDrop, append_to_the_end};
use crate::cluster::{side_by_side, under_load};
use larder_tests::cluster::{Cluster, WAIT_MAX, WriteHistory, check_histories};
use larder_tests::small_disk::{SmallDisk, with_small_disks};
use larder_tests::{check_duration, wait_until};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::Duration;

/// How long writes may fail, as if the node had died.
const GAP_MAX: Duration = Duration::from_secs(3);

#[test]
#[cfg_attr(missing = "namespaces", ignore = "needs namespaces")]
fn writes_go_on_while_a_disk_is_full_and_its_node_catches_up_when_there_is_space() {
    write_while_the_disk_is_full(0);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn writes_go_on_while_the_disk_of_a_replica_is_full() {
    write_while_the_disk_is_full(3);
}

fn write_while_the_disk_is_full(full: usize) {
    let _permit = under_load();
    with_small_disks(|| {
        // One shard. The first node is both its primary and the cluster's leader.
        let mut cluster = Cluster::prepare(4, &[("--cluster-replicas", "3")]);
        let disk = SmallDisk::mount(&cluster.data(full).join("cluster"), 1024);
        cluster.run_until_settled();
        let is_primary = cluster.primary_of("list") == full;
        let (stop, acknowledged) = (AtomicBool::new(false), AtomicUsize::new(0));
        let histories = thread::scope(|scope| {
            let _ending = StopOnDrop(&stop);
            let router = cluster.cluster_client().at_quorum();
            let writer = scope.spawn(|| append_to_the_end(router, vec!["list".to_owned()], &stop, &acknowledged));
            let wait_for_writes = || {
                let enough = acknowledged.load(Relaxed) + 100;
                cluster.wait_until("writes succeed", |_| acknowledged.load(Relaxed) >= enough);
            };
            wait_for_writes();
            fill(&cluster, full, &disk);
            wait_for_writes();
            disk.make_room();
            cluster.wait_until_healthy();
            wait_for_writes();
            stop.store(true, Relaxed);
            writer.join().expect("a writer does not fail")
        });
        let gap = histories.iter().map(WriteHistory::gap).max().unwrap_or_default();
        eprintln!("node {full} had no room, a primary: {is_primary}; no writes for {gap:?}");
        check_duration("the gap between two writes", gap, GAP_MAX);
        // The log entries that it has written since are readable.
        cluster.kill(full);
        cluster.run(full);
        cluster.wait_until_healthy();
        check_histories(&mut cluster.cluster_client(), &histories);
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_replica_that_restarts_on_a_full_disk_renews_the_lease_of_its_primary() {
    let _permit = side_by_side();
    with_small_disks(|| {
        // The first two nodes are the shard. With the witness, there are three voters.
        let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "1")]);
        cluster.set(2, "--cluster-witness", "yes");
        let disks = [0, 1].map(|node| SmallDisk::mount(&cluster.data(node).join("cluster"), 1024));
        cluster.run_until_settled();
        let primary = cluster.primary_of("key");
        let replica = 1 - primary;
        cluster.kill(2);
        cluster.kill(replica);
        disks[replica].fill();
        let is_served =
            |cluster: &Cluster| cluster.client(primary).text("CLUSTER INFO").contains("cluster_my_state:ok");
        cluster.wait_until("the lease lapses", |cluster| !is_served(cluster));
        cluster.run(replica);
        cluster.wait_for_log(replica, "the disk is full");
        cluster.wait_until("the primary has its lease again", is_served);
        cluster.client(primary).check("SET key value", "OK");
        disks[replica].make_room();
        cluster.run(2);
        cluster.wait_until_healthy();
    });
}

#[test]
fn a_node_that_cannot_create_its_log_joins_once_it_can() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(2, &[]);
    cluster.run(1);
    let log = cluster.data(1).join("cluster/log");
    cluster.wait_for_log(1, "waiting for");
    assert!(!log.exists(), "a standalone node has no cluster log");
    std::fs::write(&log, "a file where the folder has to be").expect("the folder can be written");
    cluster.run(0);
    cluster.wait_for_log(1, "cannot create the log of the cluster");
    std::fs::remove_file(&log).expect("the file is there");
    cluster.wait_until_healthy();
}

#[test]
#[cfg_attr(missing = "namespaces", ignore = "needs namespaces")]
fn a_primary_that_cannot_save_yields_its_shard_and_stops() {
    let _permit = side_by_side();
    with_small_disks(|| {
        let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "2"), ("--save", "3600 1")]);
        let disk = SmallDisk::mount(&cluster.data(0), 4096);
        cluster.run_until_settled();
        assert_eq!(cluster.primary_of("key"), 0);
        cluster.client(0).check("SET key value", "OK");
        disk.fill();
        cluster.client(0).call("BGSAVE");
        cluster.wait_until("a replica has the shard", |cluster| cluster.primary_of("key") != 0);
        assert_eq!(cluster.cluster_client().call(WAIT_MAX, &["DEL", "key"]).0.as_int(), Some(1));
        cluster.request_stop(0);
        wait_until("it has stopped", || cluster.has_exited(0));
    });
}

/// Fills a node's disk, and waits until the node logs the error. A primary goes on serving.
#[track_caller]
fn fill(cluster: &Cluster, full: usize, disk: &SmallDisk) {
    disk.fill();
    let other = (full + 1) % 4;
    let mut number = 0;
    cluster.wait_until("the node logs the full disk", |cluster| {
        // These entries use up the room that the log has reserved. The reply is ignored because the full node may be the leader.
        number += 1;
        cluster.client(other).call(&format!("ACL SETUSER filler reset ~{number:020000}"));
        cluster.log(full).contains("the cluster's log cannot be written, so the others continue without this node")
    });
}
