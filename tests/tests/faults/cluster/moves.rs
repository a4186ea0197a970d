//! Slot migration to joining nodes and from leaving ones.

use crate::cluster::load::{StopOnDrop, append_to_the_end};
use crate::cluster::under_load;
use larder_testing::{Random, seed};
use larder_tests::cluster::{Cluster, ClusterClient, ClusterStatus, WAIT_MAX, WriteHistory, check_histories};
use larder_tests::runs;
use larder_tests::{render, wait_long};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::Duration;

/// The lists that a writer appends to.
fn lists(writer: usize) -> Vec<String> {
    (0..50).map(|key| format!("list {writer} {key}")).collect()
}

/// The port of each slot's owner.
fn owners(seen: &ClusterStatus) -> Vec<u16> {
    let owner = |slot: u16| seen.nodes.iter().find(|line| line.has_slot(slot)).map_or(0, |line| line.port);
    (0..16384).map(owner).collect()
}

/// Waits until every node sees the slots spread evenly over `shards` shards. The timeout restarts on each change, so a
/// slow machine only has to make progress.
#[track_caller]
pub fn wait_until_even(cluster: &Cluster, shards: usize) {
    let counts = |seen: &ClusterStatus| seen.nodes.iter().map(|line| line.slot_count()).collect::<Vec<_>>();
    let is_even = |seen: &ClusterStatus| {
        let held: Vec<usize> = counts(seen).into_iter().filter(|held| *held > 0).collect();
        let (most, least) = (held.iter().max(), held.iter().min());
        held.len() == shards && held.iter().sum::<usize>() == 16384 && most.zip(least).is_some_and(|(a, b)| a - b <= 1)
    };
    let (mut is_done, mut before) = (false, None);
    while !is_done {
        wait_long(WAIT_MAX, &format!("{shards} shards share all slots"), || {
            let seen: Vec<ClusterStatus> =
                cluster.running_nodes().iter().filter_map(|node| cluster.status_of(*node)).collect();
            is_done = seen.len() == cluster.running_nodes().len() && seen.iter().all(is_even);
            let now = seen.first().map(counts);
            let has_changed = now.is_some() && std::mem::replace(&mut before, now.clone()) != now;
            (is_done || has_changed, format!("{:?}", seen.first()))
        });
    }
}

/// Static keys of several types: the write, the read, and its expected reply.
const KINDS: &[(&str, &str, &str)] = &[
    ("SET string:# hello:#", "GET string:#", "hello:#"),
    ("HSET hash:# f 1 g #", "HGET hash:# g", "#"),
    ("ZADD zset:# 1 a 2 b:#", "ZRANGE zset:# 1 1", "[\"b:#\"]"),
    ("SADD set:# a:#", "SMEMBERS set:#", "[\"a:#\"]"),
    ("XADD stream:# 1-1 f #", "XRANGE stream:# - +", "[[\"1-1\", [\"f\", \"#\"]]]"),
    ("SET short:# soon PX 3600000", "GET short:#", "soon"),
];

fn each_kind(router: &mut ClusterClient, mut with: impl FnMut(&mut ClusterClient, [&str; 3])) {
    for number in 0..100 {
        for (make, ask, expected) in KINDS {
            let of = |text: &str| text.replace('#', &number.to_string());
            with(router, [&of(make), &of(ask), &of(expected)]);
        }
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn shards_join_and_leave_with_the_fewest_moves_and_no_write_is_lost_or_refused() {
    let _permit = under_load();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0")]);
    wait_until_even(&cluster, 3);
    let mut router = cluster.cluster_client();
    each_kind(&mut router, |router, [make, ..]| drop(router.call(WAIT_MAX, &words(make))));
    let (stop, acknowledged) = (AtomicBool::new(false), AtomicUsize::new(0));
    let histories: Vec<WriteHistory> = thread::scope(|scope| {
        let _ending = StopOnDrop(&stop);
        let writers: Vec<_> = (0..2)
            .map(|writer| {
                let (router, stop, acknowledged) =
                    (cluster.cluster_client().with_timeout(WAIT_MAX), &stop, &acknowledged);
                scope.spawn(move || append_to_the_end(router, lists(writer), stop, acknowledged))
            })
            .collect();
        let mut before = owners(&cluster.status());
        for (shards, ideal) in [(4, 4096), (5, 3277)] {
            let node = cluster.add();
            cluster.run(node);
            wait_until_even(&cluster, shards);
            let after = owners(&cluster.status());
            let port = cluster.address(node).port();
            let moved = before.iter().zip(&after).filter(|(before, after)| before != after).count();
            let strayed =
                before.iter().zip(&after).filter(|(before, after)| before != after && **after != port).count();
            eprintln!("{shards} shards: {moved} slots moved, the minimum is {ideal}");
            assert!(moved <= ideal && strayed == 0, "{moved} slots moved, {strayed} of them between old shards");
            before = after;
        }
        let id = cluster.id(4);
        let leave_reply = cluster.client(0).text(&format!("CLUSTER CHANGE leave {id}"));
        assert!(!leave_reply.starts_with("ERR"), "{leave_reply}");
        wait_until_even(&cluster, 4);
        let after = owners(&cluster.status());
        let left = cluster.address(4).port();
        assert!(before.iter().zip(&after).all(|(before, after)| before == after || *before == left));
        stop.store(true, Relaxed);
        writers.into_iter().flat_map(|writer| writer.join().expect("a writer does not fail")).collect()
    });
    let [acknowledged, unknown, refused] = check_histories(&mut router, &histories);
    eprintln!("{acknowledged} acknowledged, {unknown} unknown, {refused} refused");
    assert!(acknowledged > 1000 && unknown == 0);
    // Source and target may briefly redirect to each other, beyond the client's redirect limit.
    assert!(refused <= 1 + acknowledged / 1000, "{refused} of {acknowledged} writes were refused");
    each_kind(&mut router, |router, [_, ask, expected]| {
        let (reply, _) = router.call(WAIT_MAX, &words(ask));
        assert_eq!(render(&reply).trim_matches('"'), expected.trim_matches('"'), "{ask}");
    });
    let (ttl, _) = router.call(WAIT_MAX, &["PTTL", "short:7"]);
    assert!(ttl.as_int().is_some_and(|ttl| ttl > 3_000_000 && ttl <= 3_600_000), "{ttl:?}");
    // Migrated keys are deleted from the source.
    let keys = |cluster: &Cluster| (0..4).map(|node| cluster.client(node).int("DBSIZE")).sum::<i64>();
    cluster.wait_until("no key is listed twice", |cluster| keys(cluster) == 700);
    assert_eq!(cluster.client(4).int("DBSIZE"), 0);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn kills_during_migration_leave_each_slot_with_one_owner_and_its_data() {
    let _permit = under_load();
    let mut random = Random::new(seed());
    let mut cluster = Cluster::start(4, &[("--cluster-replicas", "1")]);
    cluster.wait_until_healthy();
    let (stop, acknowledged) = (AtomicBool::new(false), AtomicUsize::new(0));
    let histories: Vec<WriteHistory> = thread::scope(|scope| {
        let _ending = StopOnDrop(&stop);
        let writers: Vec<_> = (0..2)
            .map(|writer| {
                let (router, stop, acknowledged) = (cluster.cluster_client().at_quorum(), &stop, &acknowledged);
                scope.spawn(move || append_to_the_end(router, lists(writer), stop, acknowledged))
            })
            .collect();
        let new = [cluster.add(), cluster.add()];
        new.iter().for_each(|node| cluster.run(*node));
        for _ in 0..runs(4) {
            let share = random.below(5000);
            // The new shard is the smallest one. Any node may lead it.
            let arrived = |seen: &ClusterStatus| -> usize {
                let counts: Vec<usize> = seen.primaries().iter().map(|line| line.slot_count()).collect();
                counts.iter().copied().min().filter(|_| counts.len() > 2).unwrap_or(0)
            };
            cluster.wait_until("slots move", |cluster| arrived(&cluster.status()) >= share.min(5461));
            let primaries: Vec<u16> = cluster.status().primaries().iter().map(|line| line.port).collect();
            let killed = cluster.at_port(primaries[random.below(primaries.len())]);
            eprintln!("node {killed} is killed when {} slots have arrived", arrived(&cluster.status()));
            cluster.kill(killed);
            thread::sleep(Duration::from_millis(random.below(1500) as u64));
            cluster.run(killed);
            cluster.wait_until_healthy();
        }
        wait_until_even(&cluster, 3);
        stop.store(true, Relaxed);
        writers.into_iter().flat_map(|writer| writer.join().expect("a writer does not fail")).collect()
    });
    cluster.wait_until_healthy();
    let [acknowledged, unknown, refused] = check_histories(&mut cluster.cluster_client(), &histories);
    eprintln!("{acknowledged} acknowledged, {unknown} unknown, {refused} refused");
    assert!(acknowledged > 100);
}
