//! Primaries that are killed or paused.

use crate::cluster::load::{StopOnDrop, append_to_the_end};
use crate::cluster::{alone, alone_if_timed, under_load};
use larder_testing::{Random, seed, setting};
use larder_tests::cluster::{Cluster, SHORT_NODE_TIMEOUT, WAIT_MAX, WriteHistory, check_histories};
use larder_tests::{check_duration, render, runs, wait_until};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::{Duration, Instant};

/// How long writes to a slot may fail after its primary was killed or paused.
const GAP_MAX: Duration = Duration::from_secs(3);

const SIX: (usize, &[(&str, &str)]) = (6, &[("--cluster-replicas", "1")]);

/// Kills the primary of a key, waits until the key can be written to, and starts it again. Returns how long that took.
fn fail_over(cluster: &mut Cluster, key: &str) -> Duration {
    let old = cluster.primary_of(key);
    let mut router = cluster.cluster_client();
    router.call(WAIT_MAX, &["SET", key, "before"]);
    cluster.kill(old);
    let (_, gap) = router.call(WAIT_MAX, &["SET", key, "after"]);
    cluster.run(old);
    cluster.wait_until_healthy();
    let new = cluster.primary_of(key);
    assert_ne!(new, old);
    assert!(cluster.replicas_of(new).contains(&old), "the old primary is a replica of the new one");
    check_same_data(cluster, new, old);
    gap
}

/// Expects two nodes to hold the same strings.
fn check_same_data(cluster: &Cluster, one: usize, other: usize) {
    let [mut one, mut other] = [one, other].map(|node| cluster.client(node));
    other.check("READONLY", "OK");
    let keys = one.call("KEYS *");
    let mut keys: Vec<_> = keys.as_slice().expect("KEYS returns a list").iter().map(render).collect();
    wait_until("both have as many keys", || one.int("DBSIZE") == other.int("DBSIZE"));
    keys.sort();
    for key in keys {
        let value = one.text(&format!("GET \"{key}\""));
        other.check(&format!("GET \"{key}\""), &value);
    }
}

#[test]
fn a_killed_primary_is_replaced_and_comes_back_as_a_replica() {
    let _permit = alone_if_timed();
    let mut cluster = Cluster::start(SIX.0, SIX.1);
    let mut random = Random::new(seed());
    let mut router = cluster.cluster_client();
    (0..200).for_each(|number| drop(router.call(WAIT_MAX, &["SET", &format!("key {number}"), "from the beginning"])));
    for _ in 0..runs(3) {
        let gap = fail_over(&mut cluster, &format!("key {}", random.below(200)));
        eprintln!("no writes for {gap:?}");
        check_duration("the failover", gap, GAP_MAX);
    }
}

#[test]
#[ignore = "timed; tests/long runs it"]
fn many_kills() {
    let _alone = alone();
    let mut cluster = Cluster::start(SIX.0, SIX.1);
    let mut random = Random::new(seed());
    let kills = setting("LARDER_TEST_KILLS").unwrap_or(50);
    let mut gaps: Vec<_> = (0..kills).map(|_| fail_over(&mut cluster, &format!("key {}", random.next()))).collect();
    gaps.sort();
    let (median, worst) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
    eprintln!("{kills} kills: no writes for {median:?} at the median, {worst:?} at the worst");
    assert!(worst <= GAP_MAX, "too slow: {gaps:?}");
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn no_write_acknowledged_at_quorum_is_lost_with_its_primary() {
    let _permit = under_load();
    kill_under_load("1", runs(5));
}

#[test]
fn no_write_acknowledged_at_quorum_is_lost_with_the_primary_of_two_replicas() {
    let _permit = under_load();
    kill_under_load("2", runs(5));
}

/// Kills primaries in a six-node cluster under `quorum` writes, then compares the data with the replies that the
/// writers got.
fn kill_under_load(replicas: &str, kills: u64) {
    const WRITERS: usize = 4;
    const KEYS: usize = 4;
    let mut cluster = Cluster::start(6, &[("--cluster-replicas", replicas)]);
    let mut random = Random::new(seed());
    let (stop, acknowledged) = (AtomicBool::new(false), AtomicUsize::new(0));
    let histories: Vec<WriteHistory> = thread::scope(|scope| {
        let _ending = StopOnDrop(&stop);
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                let keys = (0..KEYS).map(|key| format!("list {writer} {key}")).collect();
                let router = cluster.cluster_client().at_quorum();
                let (stop, acknowledged) = (&stop, &acknowledged);
                scope.spawn(move || append_to_the_end(router, keys, stop, acknowledged))
            })
            .collect();
        let wait_for_writes = |more: usize| {
            let enough = acknowledged.load(Relaxed) + more;
            wait_until("writes succeed", || acknowledged.load(Relaxed) >= enough);
        };
        for kill in 0..kills {
            wait_for_writes(100 + random.below(400));
            let key = format!("list {} {}", random.below(WRITERS), random.below(KEYS));
            let primary = cluster.primary_of(&key);
            cluster.kill(primary);
            wait_for_writes(1 + random.below(500));
            cluster.run(primary);
            cluster.wait_until_healthy();
            eprintln!("kill {kill}: {} acknowledged writes so far", acknowledged.load(Relaxed));
        }
        stop.store(true, Relaxed);
        writers.into_iter().flat_map(|writer| writer.join().expect("a writer does not fail")).collect()
    });
    let [acknowledged, unknown, refused] = check_histories(&mut cluster.cluster_client(), &histories);
    eprintln!("{acknowledged} acknowledged, {unknown} unknown, {refused} refused");
    assert!(acknowledged > 100, "{acknowledged} acknowledged, {unknown} unknown, {refused} refused");
}

#[test]
fn a_paused_primary_rejects_writes_on_resume_and_becomes_a_replica() {
    let _permit = alone_if_timed();
    let mut cluster = Cluster::start(4, &[("--cluster-replicas", "1"), SHORT_NODE_TIMEOUT]);
    pause_primaries(&mut cluster, runs(2) as usize, |cluster, old, _| cluster.resume(old));
}

#[test]
fn a_primary_whose_machine_was_suspended_takes_no_write_when_it_wakes() {
    let _permit = alone_if_timed();
    let mut cluster = Cluster::prepare(4, &[("--cluster-replicas", "1"), SHORT_NODE_TIMEOUT]);
    cluster.give_clocks();
    cluster.run_until_settled();
    pause_primaries(&mut cluster, 1, |cluster, old, slept| cluster.wake(old, slept));
}

/// Pauses up to `primaries_max` primaries in turn, each until it is replaced. Then calls `resume` with the length of
/// the pause.
fn pause_primaries(cluster: &mut Cluster, primaries_max: usize, resume: impl Fn(&mut Cluster, usize, Duration)) {
    // The default of `cluster-node-timeout`.
    const NODE_TIMEOUT: Duration = Duration::from_secs(3);
    // Pause both shards' primaries, since one of them may also be the cluster's leader.
    let primaries: Vec<_> = cluster.status().primaries().iter().map(|line| cluster.at_port(line.port)).collect();
    assert_eq!(primaries.len(), 2);
    for old in primaries.into_iter().take(primaries_max) {
        let key =
            (0..).map(|number| format!("key{number}")).find(|key| cluster.primary_of(key) == old).expect("a number");
        let mut router = cluster.cluster_client().with_timeout(Duration::from_millis(100));
        cluster.cluster_client().call(WAIT_MAX, &["SET", &key, "before"]);
        let mut clients: Vec<_> = (0..8).map(|_| cluster.client(old)).collect();
        cluster.pause(old);
        let begin = Instant::now();
        // These wait in the sockets and are read as soon as the node resumes.
        clients.iter_mut().for_each(|client| client.send(&format!("SET {key} late")));
        let (_, gap) = router.call(WAIT_MAX, &["SET", &key, "new"]);
        eprintln!("no writes for {gap:?}");
        check_duration("the failover", gap, NODE_TIMEOUT + GAP_MAX);
        resume(cluster, old, begin.elapsed());
        let is_refusal = |text: &str| text.starts_with("MOVED ") || text.starts_with("CLUSTERDOWN ");
        for client in &mut clients {
            let seen = client.connection().receive().expect("the resumed node replies");
            assert!(is_refusal(&render(&seen)), "{seen:?}");
        }
        let mut client = cluster.client(old);
        wait_until("the node is a replica", || {
            let seen = client.text(&format!("SET {key} later"));
            assert!(is_refusal(&seen), "{seen}");
            client.text("ROLE").starts_with("[\"slave\"")
        });
        cluster.wait_until_healthy();
        let (value, _) = router.call(WAIT_MAX, &["GET", &key]);
        assert_eq!(render(&value), "new");
        assert!(cluster.replicas_of(cluster.primary_of(&key)).contains(&old));
    }
}
