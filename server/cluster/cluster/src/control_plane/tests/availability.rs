//! What clients notice of a fault: which shards keep serving, and how soon a primary is replaced.

use super::cluster::{Node, SimulatedCluster, id, node_of};
use super::{ms, secs};
use crate::bus::ChangeOutcome;
use crate::control_plane::ControlRequest;
use crate::id::ShardId;
use crate::topology::TopologyChange;
use larder_testing::seeds;
use std::time::Duration;

/// Three shards with a replica each, long after the last change of the voters.
fn six_nodes(seed: u64) -> SimulatedCluster {
    let mut world = SimulatedCluster::serving(seed, 6);
    world.run_for(secs(3));
    world
}

/// Each scenario with each of several seeds.
fn with_seeds<T: Copy, const N: usize>(scenarios: [T; N]) -> impl Iterator<Item = (u64, T)> {
    seeds(5).flat_map(move |seed| scenarios.map(|scenario| (seed, scenario)))
}

/// A shard of which the leader is no member, with its primary and its replica.
fn shard_without_leader(world: &SimulatedCluster) -> (ShardId, Node, Node) {
    let leader = id(world.leader().expect("there is a leader"));
    let mut shards = world.topology().shards().iter();
    let (id, shard) = shards.find(|(_, shard)| shard.members().all(|it| it != leader)).expect("there are three");
    (*id, node_of(shard.primary), node_of(*shard.replicas.first().expect("it has a replica")))
}

/// Expects the same nodes to serve all the time.
#[track_caller]
fn expect_service(world: &mut SimulatedCluster, time: Duration) {
    let writers = world.writers();
    assert_eq!(writers.len(), 3);
    let until = world.now + time;
    while world.now < until {
        world.run_for(ms(5));
        assert_eq!(world.writers(), writers);
    }
}

#[track_caller]
fn time_until_replaced(world: &mut SimulatedCluster, shard: ShardId, primary: Node) -> Duration {
    world.run_until("another node serves", |world| world.writers().get(&shard).is_some_and(|node| *node != primary))
}

/// Makes a node the primary of its shard by a hand-over.
fn promote(world: &mut SimulatedCluster, node: Node) {
    world.run_until("there is a leader", |world| world.leader().is_some());
    world.run_for(secs(1));
    if !world.topology().is_primary(id(node)) {
        world.submit(ControlRequest::FailOver { node: id(node), forced: false });
    }
    world.run_until("it serves", |world| world.writers().values().any(|writer| *writer == node));
}

fn isolate_shards(world: &mut SimulatedCluster) {
    let shards = world.topology().shards().values();
    let groups: Vec<Vec<Node>> = shards.map(|shard| shard.members().map(node_of).collect()).collect();
    groups.iter().for_each(|group| world.isolate(group));
}

#[test]
fn a_new_leader_accepts_a_failover_to_a_replica_that_runs() {
    for (seed, is_running) in with_seeds([true, false]) {
        let mut world = six_nodes(seed);
        let (leader, (_, _, replica)) = (world.leader().expect("there is one"), shard_without_leader(&world));
        world.kill(leader);
        world.restart(leader);
        if !is_running {
            world.kill(replica);
        }
        world.run_until("there is a new leader", |world| world.leader().is_some());
        let request = world.submit(ControlRequest::FailOver { node: id(replica), forced: true });
        world.run_until("it has an outcome", |world| world.outcomes.contains_key(&request));
        match &world.outcomes[&request] {
            ChangeOutcome::Applied(_) if is_running => {
                world.run_until("it serves", |world| world.writers().values().any(|node| *node == replica));
            }
            ChangeOutcome::Refused(why) if !is_running => assert!(why.ends_with("has not reported recently"), "{why}"),
            other => panic!("seed {seed}: {other:?}"),
        }
    }
}

#[test]
fn a_killed_primary_is_replaced_within_two_seconds() {
    for seed in seeds(5) {
        let mut world = six_nodes(seed);
        let (shard, primary, _) = shard_without_leader(&world);
        world.kill(primary);
        let took = time_until_replaced(&mut world, shard, primary);
        assert!(took <= secs(2), "after {took:?}");
        world.restart(primary);
        world.run_until("the cluster has recovered", |world| world.is_at_rest(6, 1));
    }
}

#[test]
fn nodes_that_all_restart_one_after_another_register_without_a_timeout() {
    for seed in seeds(10) {
        let mut world = SimulatedCluster::serving(seed, 3);
        (1..=3).for_each(|node| world.kill(node));
        for node in 1..=3 {
            world.restart(node);
            world.run_for(ms(100));
        }
        world.run_until("there is a leader", |world| world.leader().is_some());
        let is_registered = |world: &SimulatedCluster, node| world.hosts[&node].is_registered_in(world.topology());
        let time = world.run_until("all are registered", |world| (1..=3).all(|node| is_registered(world, node)));
        assert!(time < secs(2), "seed {seed}: {time:?}");
    }
}

#[test]
fn a_killed_primary_that_leads_is_replaced_within_two_seconds() {
    let mut times = Vec::new();
    for seed in seeds(40) {
        let mut world = six_nodes(seed);
        let leader = world.leader().expect("there is a leader");
        promote(&mut world, leader);
        let shard = world.hosts[&leader].served_shard(world.now).expect("it serves");
        world.kill(leader);
        let took = time_until_replaced(&mut world, shard, leader);
        assert!(took < secs(4), "after {took:?}");
        times.push((seed, took));
    }
    // An election may have a split vote.
    let late: Vec<_> = times.iter().filter(|(_, took)| *took > secs(2)).collect();
    assert!(late.len() <= times.len().div_ceil(8), "seeds and times: {late:?}");
}

#[test]
fn a_silent_primary_is_replaced_after_the_node_timeout() {
    for seed in seeds(5) {
        let mut world = six_nodes(seed);
        let (shard, primary, _) = shard_without_leader(&world);
        world.pause(primary, secs(6));
        let took = time_until_replaced(&mut world, shard, primary);
        assert!((ms(2600)..secs(4)).contains(&took), "after {took:?}");
        world.run_until("it is a replica", |world| world.is_at_rest(6, 1));
    }
}

#[test]
fn a_stale_replica_replaces_a_silent_primary_only_after_a_long_wait() {
    for seed in seeds(5) {
        let mut world = six_nodes(seed);
        let (shard, primary, replica) = shard_without_leader(&world);
        world.cut_link(primary, replica);
        expect_service(&mut world, secs(2));
        assert!(!world.topology().shards()[&shard].in_sync.contains(&id(replica)));
        world.power_off(primary);
        let took = time_until_replaced(&mut world, shard, primary);
        assert!((secs(14)..secs(17)).contains(&took), "after {took:?}");
    }
}

#[test]
fn a_short_pause_of_any_node_replaces_no_primary() {
    for seed in seeds(5) {
        let mut world = six_nodes(seed);
        let primaries = world.primaries();
        for node in 1..=6 {
            world.pause(node, ms(1100));
            world.run_for(ms(1200));
            expect_service(&mut world, secs(2));
            assert_eq!(world.primaries(), primaries, "after a pause of node {node}");
        }
    }
}

#[test]
fn a_pause_of_all_nodes_replaces_no_primary() {
    for seed in seeds(5) {
        let mut world = six_nodes(seed);
        let primaries = world.primaries();
        for pause in [400, 550, 800, 1100, 2900, 3100, 5000, 20_000].map(ms) {
            (1..=6).for_each(|node| world.pause(node, pause));
            world.run_for(pause + ms(100));
            expect_service(&mut world, secs(2));
            assert_eq!(world.primaries(), primaries, "after a pause of {pause:?}");
        }
    }
}

#[test]
fn a_cut_link_to_the_leader_changes_nothing() {
    for seed in seeds(5) {
        let mut world = six_nodes(seed);
        let primaries = world.primaries();
        let (_, primary, _) = shard_without_leader(&world);
        let leader = world.leader().expect("there is a leader");
        world.cut_link(primary, leader);
        expect_service(&mut world, secs(20));
        assert_eq!(world.primaries(), primaries);
    }
}

#[test]
fn shards_serve_without_a_leader() {
    for seed in seeds(5) {
        let mut world = six_nodes(seed);
        isolate_shards(&mut world);
        expect_service(&mut world, secs(30));
        assert_eq!(world.leader(), None);
        world.cuts.clear();
        expect_service(&mut world, secs(15));
        assert!(world.leader().is_some());
    }
}

#[test]
fn shards_serve_over_a_slow_or_lossy_network() {
    for (seed, (round_trip, loss)) in with_seeds([(200, 0), (300, 0), (150, 5)]) {
        let mut world = six_nodes(seed);
        world.round_trip = ms(round_trip);
        expect_service(&mut world, secs(3));
        world.loss = loss;
        expect_service(&mut world, secs(20));
    }
}

#[test]
fn throttled_nodes_serve() {
    for seed in seeds(5) {
        let mut world = six_nodes(seed);
        world.is_throttled = true;
        expect_service(&mut world, secs(20));
    }
}

#[test]
fn shards_serve_with_slow_or_full_disks_while_a_replica_restarts() {
    for (seed, is_full) in with_seeds([false, true]) {
        let mut world = six_nodes(seed);
        let primaries = world.primaries();
        let (.., replica) = shard_without_leader(&world);
        let set_disks = |world: &mut SimulatedCluster, is_bad: bool| {
            for host in world.hosts.values_mut() {
                host.is_disk_full = is_bad && is_full;
                host.sync_time = if is_bad && !is_full { secs(1) } else { Duration::ZERO };
            }
        };
        set_disks(&mut world, true);
        world.kill(replica);
        expect_service(&mut world, ms(300));
        world.restart(replica);
        set_disks(&mut world, true);
        expect_service(&mut world, secs(20));
        set_disks(&mut world, false);
        world.run_until("the replica is in sync", |world| world.is_at_rest(6, 1));
        assert_eq!(world.primaries(), primaries);
    }
}

#[test]
fn an_untouched_shard_serves_after_the_majority_is_lost_and_a_recovery_repairs_the_others() {
    for seed in seeds(5) {
        let mut world = six_nodes(seed);
        [1, 2, 3].into_iter().for_each(|node| world.power_off(node));
        for _ in 0..1000 {
            world.run_for(ms(10));
            assert_eq!(world.writers().get(&ShardId(3)), Some(&5));
        }
        world.recover();
        world.run_until("the surviving replica serves", |world| world.writers().get(&ShardId(2)) == Some(&4));
        [1, 2, 3].into_iter().for_each(|node| world.replace(node));
        world.run_until("the cluster is whole", |world| world.is_at_rest(6, 1));
    }
}

#[test]
fn a_primary_that_is_cut_off_can_be_replaced_or_removed_by_force() {
    for (seed, is_removed) in with_seeds([false, true]) {
        let mut world = six_nodes(seed);
        let (shard, primary, replica) = shard_without_leader(&world);
        let leader = world.leader().expect("there is a leader");
        // It still reaches its replica and most voters.
        world.cut_link(primary, leader);
        world.submit(match is_removed {
            true => ControlRequest::Change(TopologyChange::Forget { node: id(primary), forced: true }),
            false => ControlRequest::FailOver { node: id(replica), forced: true },
        });
        let took = time_until_replaced(&mut world, shard, primary);
        assert!(took < secs(4), "after {took:?}");
        expect_service(&mut world, secs(5));
    }
}

#[test]
fn released_slots_get_no_owner_while_their_shard_may_still_serve_them() {
    for seed in seeds(5) {
        let mut world = six_nodes(seed);
        let (shard, primary, replica) = shard_without_leader(&world);
        world.isolate(&[primary, replica]);
        let slots = world.topology().slots_of(shard);
        let first = slots.iter().next().expect("the shard has slots");
        world.submit(ControlRequest::Change(TopologyChange::ReleaseSlots { slots }));
        world.run_until("they have no owner", |world| world.topology().owner(first).is_none());
        world.submit(ControlRequest::Change(TopologyChange::PlaceAutomatically));
        world.run_for(secs(8));
        assert_eq!(world.topology().owner(first), None);
        world.cuts.clear();
        world.run_until("they have an owner", |world| world.is_at_rest(6, 1));
    }
}
