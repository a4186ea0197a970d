//! Slot migrations interrupted at each step: the source or target is killed, or both, or the migration is cancelled.
//! Afterwards each slot has one owner with all its data.

use crate::cluster::load::{StopOnDrop, append_to_the_end};
use crate::cluster::moves::wait_until_even;
use crate::cluster::{alone, under_load};
use larder_testing::{Random, seed};
use larder_tests::cluster::{Cluster, WAIT_MAX, WriteHistory, check_histories};
use larder_tests::wait_long;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::Duration;

/// As `DEBUG MOVE-STOP` names them.
const STEPS: &[&str] = &["cleared", "copied", "confirmed", "held", "brought", "asked", "handed-over"];

/// How a migration is interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    SourceDies,
    TargetDies,
    BothDie,
    Cancelled,
}

const INTERRUPTIONS: &[Interruption] =
    &[Interruption::SourceDies, Interruption::TargetDies, Interruption::BothDie, Interruption::Cancelled];

const WRITERS: usize = 2;
/// Keys of each writer.
const KEYS: usize = 30;

fn all() -> Vec<(&'static str, Interruption)> {
    STEPS.iter().flat_map(|step| INTERRUPTIONS.iter().map(|interruption| (*step, *interruption))).collect()
}

#[test]
fn a_migration_whose_source_dies_leaves_each_slot_with_one_owner_and_all_its_data() {
    let _permit = under_load();
    run_cases(&[("asked", Interruption::SourceDies)], &mut Random::new(seed()));
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn migrations_interrupted_at_each_step_leave_each_slot_with_one_owner_and_all_its_data() {
    let _alone = alone();
    run_cases(&all(), &mut Random::new(seed()));
}

fn run_cases(cases: &[(&str, Interruption)], random: &mut Random) {
    for (step, interruption) in cases {
        eprintln!("{step}: {interruption:?}");
        let mut cluster = Cluster::start(6, &[("--cluster-replicas", "1"), ("--enable-debug-command", "local")]);
        wait_until_even(&cluster, 3);
        let keys = |writer| (0..KEYS).map(|key| format!("list {writer} {key}")).collect();
        let (stop, acknowledged) = (AtomicBool::new(false), AtomicUsize::new(0));
        let histories: Vec<WriteHistory> = thread::scope(|scope| {
            let _ending = StopOnDrop(&stop);
            let (stop, acknowledged) = (&stop, &acknowledged);
            let writer = |writer| {
                let (router, keys) = (cluster.cluster_client().at_quorum(), keys(writer));
                scope.spawn(move || append_to_the_end(router, keys, stop, acknowledged))
            };
            let writers: Vec<_> = (0..WRITERS).map(writer).collect();
            wait_for_writes(acknowledged);
            interrupt_migration(&mut cluster, step, *interruption, random);
            wait_for_writes(acknowledged);
            stop.store(true, Relaxed);
            writers.into_iter().flat_map(|writer| writer.join().expect("a writer does not fail")).collect()
        });
        let [acknowledged, unknown, refused] = check_histories(&mut cluster.cluster_client(), &histories);
        eprintln!("{step}: {interruption:?}: {acknowledged} acknowledged, {unknown} unknown, {refused} refused");
        cluster.wait_until("each key is there once", |cluster| {
            let primaries = cluster.status().primaries().iter().map(|line| line.port).collect::<Vec<_>>();
            let keys = |port| cluster.client(cluster.at_port(port)).int("DBSIZE") as usize;
            primaries.into_iter().map(keys).sum::<usize>() == WRITERS * KEYS
        });
    }
}

/// Waits for a few more writes to every key.
fn wait_for_writes(acknowledged: &AtomicUsize) {
    let enough = acknowledged.load(Relaxed) + 5 * WRITERS * KEYS;
    wait_long(WAIT_MAX, "writes succeed", || {
        (acknowledged.load(Relaxed) >= enough, format!("{acknowledged:?} of {enough}"))
    });
}

/// Adds a shard and interrupts one migration to it after `step`.
fn interrupt_migration(cluster: &mut Cluster, step: &str, interruption: Interruption, random: &mut Random) {
    let primaries: Vec<usize> = cluster.status().primaries().iter().map(|line| cluster.at_port(line.port)).collect();
    let source = primaries[random.below(primaries.len())];
    let logged = cluster.log(source).len();
    cluster.client(source).check(&format!("DEBUG MOVE-STOP {step}"), "OK");
    let new = [cluster.add(), cluster.add()];
    cluster.run_all();
    let mut target = None;
    cluster.wait_until("a migration stops at the step", |cluster| {
        let log = cluster.log(source).split_off(logged);
        let address = log.split_once("MOVE-STOP: the move to ").and_then(|(_, rest)| rest.split(' ').next());
        target = address.and_then(|address| Some(cluster.at_port(address.rsplit_once(':')?.1.parse().ok()?)));
        target.is_some()
    });
    let target = target.expect("it was just seen");
    match interruption {
        Interruption::SourceDies => kill_for_a_while(cluster, &[source], random),
        Interruption::TargetDies => kill_for_a_while(cluster, &[target], random),
        Interruption::BothDie => kill_for_a_while(cluster, &[source, target], random),
        Interruption::Cancelled => leave(cluster, source, new),
    }
    cluster.client(source).check("DEBUG MOVE-STOP off", "OK");
    if interruption == Interruption::Cancelled {
        cluster.wait_until("the nodes that leave serve no slots", |cluster| {
            let seen = cluster.status();
            let is_empty =
                |node: &usize| seen.at(cluster.address(*node).port()).is_none_or(|line| line.slots.is_empty());
            new.iter().all(is_empty)
        });
        new.iter().for_each(|node| cluster.kill(*node));
    } else {
        wait_until_even(cluster, 4);
    }
    cluster.wait_until_healthy();
}

/// Kills nodes, and restarts them after a delay.
fn kill_for_a_while(cluster: &mut Cluster, nodes: &[usize], random: &mut Random) {
    nodes.iter().for_each(|node| cluster.kill(*node));
    thread::sleep(Duration::from_millis(random.below(1500) as u64));
    nodes.iter().for_each(|node| cluster.run(*node));
}

/// Removes nodes from the cluster.
fn leave(cluster: &Cluster, via: usize, nodes: [usize; 2]) {
    for node in nodes {
        let id = cluster.id(node);
        cluster.wait_until("the cluster accepts the change", |cluster| {
            let answer = cluster.client(via).text(&format!("CLUSTER CHANGE LEAVE {id}"));
            // The cluster may be about to change its leader.
            let not_yet = ["TRYAGAIN", "CLUSTERDOWN", "ERR Unknown node"];
            let is_late = not_yet.iter().any(|text| answer.starts_with(text));
            let is_done = answer.parse::<u64>().is_ok() || answer.contains("there is nothing to change");
            assert!(is_late || is_done, "CLUSTER CHANGE LEAVE: {answer}");
            is_done
        });
    }
}
