//! Shards keep serving while nodes, links or disks are slow, and while the control plane is down.
//!
//! `tests/availability/run` measures the same conditions beside Valkey Cluster.

use crate::cluster::load::StopOnDrop;
use crate::cluster::under_load;
use larder_tests::cluster::{
    AttemptResult, Cluster, ClusterClient, ClusterStatus, Network, NodeLine, Route, SHORT_NODE_TIMEOUT, WAIT_MAX,
    on_a_network,
};
use larder_tests::small_disk::{SmallDisk, with_small_disks};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::Duration;

const ONE_REPLICA: &[(&str, &str)] = &[("--cluster-replicas", "1"), SHORT_NODE_TIMEOUT];

/// How long a fault lasts that has to outlast the default `cluster-node-timeout` of three seconds.
const BEYOND_NODE_TIMEOUT: Duration = Duration::from_secs(4);

/// The pause between two writes of one client.
const PAUSE: Duration = Duration::from_millis(10);

/// The writes of each client to wait for, before a fault and after it.
const WRITES: usize = 20;

/// Runs for three seconds, and then writes.
const LONG_SCRIPT: &str =
    "local deadline = os.clock() + 3 while os.clock() < deadline do end return redis.call('INCR', KEYS[1])";

#[test]
fn a_pause_of_all_nodes_causes_no_error() {
    let _permit = under_load();
    let mut cluster = Cluster::start(6, ONE_REPLICA);
    check_undisturbed(&mut cluster, |cluster| cluster.pause_all_for(BEYOND_NODE_TIMEOUT));
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn throttled_nodes_cause_no_error() {
    let _permit = under_load();
    let mut cluster = Cluster::start(6, ONE_REPLICA);
    check_undisturbed(&mut cluster, |cluster| cluster.throttle_all_for(BEYOND_NODE_TIMEOUT));
}

#[test]
#[cfg_attr(any(missing = "namespaces", missing = "ip"), ignore = "needs namespaces and ip")]
fn round_trips_of_300_ms_cause_no_error() {
    let _permit = under_load();
    on_a_network(6, |network| {
        check_undisturbed(&mut start_on(network, ONE_REPLICA), |_| {
            network.set_between_nodes(Route::slow(Duration::from_millis(150)));
            thread::sleep(BEYOND_NODE_TIMEOUT);
        });
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_short_pause_of_a_primary_causes_no_failover() {
    let _permit = under_load();
    let mut cluster = Cluster::start(6, ONE_REPLICA);
    let primary = primary_beside_leader(&cluster);
    check_undisturbed(&mut cluster, |cluster| pause_for(cluster, primary, Duration::from_millis(1100)));
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_long_script_during_a_rule_change_causes_no_failover() {
    let _permit = under_load();
    // On a busy machine the script takes longer, which must not lead to `BUSY` errors.
    let mut cluster =
        Cluster::start(6, &[("--cluster-replicas", "1"), SHORT_NODE_TIMEOUT, ("--busy-reply-threshold", "60000")]);
    let busy = primary_beside_leader(&cluster);
    let key = key_on(&cluster, busy, "counter");
    let other = leader(&cluster);
    check_undisturbed(&mut cluster, |cluster| {
        let mut client = cluster.client(busy);
        client.send(&format!("EVAL \"{LONG_SCRIPT}\" 1 {key}"));
        // A node cannot report that its script has started, since it answers nothing meanwhile.
        thread::sleep(Duration::from_millis(500));
        cluster.client(other).check("CACHE.RULE SET page: lease on", "OK");
        client.expect("1");
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_primary_without_a_link_to_the_leader_keeps_serving() {
    let _permit = under_load();
    on_a_network(3, |network| {
        check_undisturbed(&mut start_on(network, &[]), |cluster| {
            network.set_both(leader(cluster), primary_beside_leader(cluster), Route::CUT);
            thread::sleep(BEYOND_NODE_TIMEOUT);
            network.heal();
        });
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn a_replica_that_restarts_while_syncs_are_slow_causes_no_error() {
    let _permit = under_load();
    let mut cluster = Cluster::prepare(6, ONE_REPLICA);
    cluster.give_slow_disks();
    cluster.run_until_settled();
    let replica = cluster.replicas_of(primary_beside_leader(&cluster))[0];
    check_all_served(&mut cluster, |cluster| {
        cluster.delay_syncs(Duration::from_secs(1));
        cluster.kill(replica);
        cluster.run(replica);
        thread::sleep(BEYOND_NODE_TIMEOUT);
        cluster.delay_syncs(Duration::ZERO);
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_replica_that_restarts_while_disks_are_full_causes_no_error() {
    let _permit = under_load();
    with_small_disks(|| {
        let mut cluster = Cluster::prepare(6, ONE_REPLICA);
        let disks: Vec<_> = (0..6).map(|node| SmallDisk::mount(&cluster.data(node).join("cluster"), 1024)).collect();
        cluster.run_until_settled();
        let primary = primary_beside_leader(&cluster);
        let replica = cluster.replicas_of(primary)[0];
        check_all_served(&mut cluster, |cluster| {
            disks.iter().for_each(SmallDisk::fill);
            // Each log has reserved some room, which these changes use up.
            let mut client = cluster.client(primary);
            let refused = (0..200)
                .find(|rule| client.call(&format!("CACHE.RULE SET {rule}: absent-value {rule:01000}")).is_error());
            assert!(refused.is_some(), "the full disks took all changes");
            cluster.kill(replica);
            cluster.run(replica);
            thread::sleep(BEYOND_NODE_TIMEOUT);
            disks.iter().for_each(SmallDisk::make_room);
            if cluster.has_exited(replica) {
                cluster.kill(replica);
                cluster.run(replica);
            }
        });
    });
}

#[test]
fn an_untouched_shard_keeps_serving_without_a_majority_of_voters() {
    let _permit = under_load();
    let mut cluster = Cluster::start(6, ONE_REPLICA);
    let primary = primary_beside_leader(&cluster);
    let replica = cluster.replicas_of(primary)[0];
    let key = key_on(&cluster, primary, "list");
    check_served(&mut cluster, &[key], |cluster| {
        // Five of the six nodes vote, so at most two voters are left.
        (0..6).filter(|node| ![primary, replica].contains(node)).for_each(|node| cluster.kill(node));
        thread::sleep(BEYOND_NODE_TIMEOUT);
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_silent_primary_is_replaced() {
    let _permit = under_load();
    let mut cluster = Cluster::start(6, ONE_REPLICA);
    let old = primary_beside_leader(&cluster);
    let new = cluster.replicas_of(old)[0];
    let key = key_on(&cluster, old, "key");
    cluster.cluster_client().at_quorum().call(WAIT_MAX, &["SET", &key, "before"]);
    cluster.pause(old);
    cluster.wait_until("the replica serves the key", |cluster| {
        cluster.client(new).text(&format!("GET {key}")) == "before"
    });
    cluster.client(new).check(&format!("SET {key} after"), "OK");
    cluster.resume(old);
    cluster.wait_until_healthy();
    assert_eq!(cluster.replicas_of(new), [old]);
    cluster.client(new).check(&format!("GET {key}"), "after");
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_stale_replica_is_not_promoted_after_a_short_pause() {
    let _permit = under_load();
    on_a_network(6, |network| {
        let mut cluster = start_on(network, ONE_REPLICA);
        let primary = primary_beside_leader(&cluster);
        let replica = cluster.replicas_of(primary)[0];
        let replica_id = cluster.id(replica);
        let key = key_on(&cluster, primary, "key");
        let mut client = cluster.cluster_client();
        network.set_both(primary, replica, Route::CUT);
        cluster.wait_until("the replica is known to be behind", |cluster| {
            client.call(WAIT_MAX, &["SET", &key, "unreplicated"]);
            !cluster.status().in_sync.contains(&replica_id)
        });
        pause_for(&mut cluster, primary, BEYOND_NODE_TIMEOUT);
        network.heal();
        cluster.wait_until_healthy();
        assert_eq!(cluster.primary_of(&key), primary);
        assert_eq!(client.call(WAIT_MAX, &["GET", &key]).0.as_bytes(), Some(b"unreplicated".as_slice()));
    });
}

/// Like [`check_all_served`], and also checks that no replica needed a full resync.
#[track_caller]
fn check_undisturbed(cluster: &mut Cluster, fault: impl FnOnce(&mut Cluster)) {
    let before = full_resyncs(cluster);
    check_all_served(cluster, fault);
    assert_eq!(full_resyncs(cluster), before, "full resyncs by node");
}

/// Checks that a fault causes no error on any shard and no failover, and that the cluster is healthy after it.
#[track_caller]
fn check_all_served(cluster: &mut Cluster, fault: impl FnOnce(&mut Cluster)) {
    let before = primaries(cluster);
    let keys: Vec<String> = before.iter().map(|primary| key_on(cluster, *primary, "list")).collect();
    check_served(cluster, &keys, |cluster| {
        fault(cluster);
        cluster.wait_until_healthy();
    });
    assert_eq!(primaries(cluster), before, "the primaries");
}

/// Checks that clients that append to these keys throughout a fault get no error, and lose no write.
#[track_caller]
fn check_served(cluster: &mut Cluster, keys: &[String], fault: impl FnOnce(&mut Cluster)) {
    let stop = AtomicBool::new(false);
    let counts: Vec<AtomicUsize> = keys.iter().map(|_| AtomicUsize::new(0)).collect();
    thread::scope(|scope| {
        let stopper = StopOnDrop(&stop);
        let mut writers = Vec::new();
        for (key, count) in keys.iter().zip(&counts) {
            let client = cluster.cluster_client().with_timeout(WAIT_MAX);
            let stop = &stop;
            writers.push(scope.spawn(move || append_until_error(client, key, count, stop)));
        }
        let wait_for_writes = |cluster: &Cluster| {
            for (writer, count) in writers.iter().zip(&counts) {
                let enough = count.load(Relaxed) + WRITES;
                cluster.wait_until("writes succeed or fail", |_| count.load(Relaxed) >= enough || writer.is_finished());
            }
        };
        wait_for_writes(cluster);
        fault(cluster);
        wait_for_writes(cluster);
        drop(stopper);
        writers.into_iter().for_each(|writer| writer.join().expect("a client gets no error and loses no write"));
    });
}

/// Appends to a new list until `stop`, and counts the writes. Panics at the first error or lost write.
fn append_until_error(mut client: ClusterClient, key: &str, count: &AtomicUsize, stop: &AtomicBool) {
    while !stop.load(Relaxed) {
        let length = count.load(Relaxed) + 1;
        match client.attempt(&["RPUSH", key, "element"]) {
            AttemptResult::Answered(reply) => assert_eq!(reply.as_int(), Some(length as i64), "the length of {key}"),
            AttemptResult::Refused(why) | AttemptResult::Unknown(why) => panic!("write {length} to {key}: {why}"),
        }
        count.store(length, Relaxed);
        thread::sleep(PAUSE);
    }
}

#[track_caller]
fn start_on(network: &Network, flags: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::prepare_on(network, flags);
    cluster.run_until_settled();
    cluster
}

fn pause_for(cluster: &mut Cluster, node: usize, time: Duration) {
    cluster.pause(node);
    thread::sleep(time);
    cluster.resume(node);
}

#[track_caller]
fn primaries(cluster: &Cluster) -> Vec<usize> {
    cluster.status().primaries().iter().map(|line| cluster.at_port(line.port)).collect()
}

/// The leader of the control plane.
#[track_caller]
pub fn leader(cluster: &Cluster) -> usize {
    let mut port = None;
    cluster.wait_until("a leader is known", |cluster| {
        let reply = cluster.client(0).call("CLUSTER TOPOLOGY");
        let topology = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default());
        let is_leader = |line: &NodeLine| topology.contains(&format!(r#""leader":"{}""#, line.id));
        port = cluster.status().nodes.into_iter().find(is_leader).map(|line| line.port);
        port.is_some()
    });
    cluster.at_port(port.expect("it was just found"))
}

/// A primary whose shard does not include the leader.
#[track_caller]
fn primary_beside_leader(cluster: &Cluster) -> usize {
    let leader = leader(cluster);
    let is_beside = |primary: &usize| *primary != leader && !cluster.replicas_of(*primary).contains(&leader);
    primaries(cluster).into_iter().find(is_beside).expect("there are several shards")
}

/// A key with this prefix that a primary serves.
#[track_caller]
fn key_on(cluster: &Cluster, primary: usize, prefix: &str) -> String {
    let mut keys = (0..1000).map(|number| format!("{prefix}:{number}"));
    keys.find(|key| cluster.primary_of(key) == primary).expect("the primary has a share of the slots")
}

/// The line `sync_full` of each node's statistics.
#[track_caller]
fn full_resyncs(cluster: &Cluster) -> Vec<String> {
    let line_of = |node: usize| {
        let reply = cluster.client(node).call("INFO stats");
        let info = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default());
        info.lines().find(|line| line.starts_with("sync_full:")).expect("INFO counts full resyncs").to_owned()
    };
    cluster.running_nodes().into_iter().map(line_of).collect()
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_primary_that_stops_waits_for_a_replica_that_is_seconds_behind() {
    check_stop_with_slow_replicas(50, |_| true);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_primary_that_stops_waits_for_a_replica_that_is_out_of_sync() {
    check_stop_with_slow_replicas(200, |status| status.in_sync.len() == 1);
}

/// Writes values of 64 KiB over slow links, and stops the primary once its view of the cluster satisfies the condition.
fn check_stop_with_slow_replicas(values: usize, condition: fn(&ClusterStatus) -> bool) {
    let _permit = under_load();
    on_a_network(3, |network| {
        let mut cluster = start_on(network, &[("--cluster-replicas", "2"), ("--shutdown-timeout", "50")]);
        let primary = cluster.primary_of("key");
        let mut client = cluster.client(primary);
        // TCP then passes less than a megabyte a second.
        network.set_between_nodes(Route::slow(Duration::from_millis(150)));
        let value = "v".repeat(64 << 10);
        for _ in 0..values {
            client.call_words(&["SET", "key", &value]);
        }
        client.check("SET key last", "OK");
        cluster.wait_until("the replicas are that far behind", |cluster| {
            cluster.status_of(primary).is_some_and(|status| condition(&status))
        });
        cluster.stop(primary);
        let log = cluster.log(primary);
        assert!(log.contains("now a replica"), "it has not handed its shard over");
        network.heal();
        cluster.wait_until("all know the successor", |cluster| cluster.primary_of("key") != primary);
        cluster.client(cluster.primary_of("key")).check("GETRANGE key 0 3", "last");
    });
}

#[test]
fn a_primary_that_stops_holds_no_write_for_a_replica_that_hangs() {
    let flags = [ONE_REPLICA, &[("--appendonly", "yes"), ("--shutdown-timeout", "8")]].concat();
    let mut cluster = Cluster::start(4, &flags);
    let primary = cluster.primary_of("key");
    let replica = cluster.replicas_of(primary)[0];
    let replica_id = cluster.id(replica);
    cluster.pause(replica);
    let mut client = cluster.client(primary);
    client.check("SET key first", "OK");
    cluster.wait_until("the replica is out of sync", |cluster| {
        cluster.status_of(primary).is_some_and(|status| !status.in_sync.contains(&replica_id))
    });
    cluster.request_stop(primary);
    cluster.wait_for_log(primary, "it serves on for up to 8 s");
    // That is more than the sockets hold.
    for _ in 0..16 {
        client.check(&format!("SET key {}", "x".repeat(1 << 20)), "OK");
    }
    client.check("SET key last", "OK");
    client.check("SHUTDOWN ABORT", "ERR The shutdown cannot be aborted: the cluster is replacing this node.");
    cluster.stop(primary);
    let log = cluster.log(primary);
    assert!(!log.contains("writes wait until a replica has caught up"), "{log}");
    assert!(log.contains("this node is stopping with the only complete copy"), "{log}");
    // The replica lacks the last write, so the shard waits for its primary.
    cluster.resume(replica);
    thread::sleep(BEYOND_NODE_TIMEOUT);
    assert!(cluster.client(replica).call("GET key").is_error());
    cluster.run(primary);
    cluster.wait_until_healthy();
    cluster.client(cluster.primary_of("key")).check("GET key", "last");
}

#[test]
fn a_replica_that_hangs_does_not_prevent_the_hand_over_to_another() {
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "2"), SHORT_NODE_TIMEOUT]);
    let primary = cluster.primary_of("key");
    let [hung, healthy] = cluster.replicas_of(primary)[..] else { panic!("the shard has two replicas") };
    let hung_id = cluster.id(hung);
    cluster.pause(hung);
    let mut client = cluster.client(primary);
    client.check("SET key first", "OK");
    cluster.wait_until("the replica is out of sync", |cluster| {
        cluster.status_of(primary).is_some_and(|status| !status.in_sync.contains(&hung_id))
    });
    client.check("SET key last", "OK");
    cluster.request_stop(primary);
    cluster.wait_for_log(primary, "now a replica");
    cluster.wait_for_log(healthy, "now the primary of its shard");
    cluster.client(healthy).check("GET key", "last");
}
