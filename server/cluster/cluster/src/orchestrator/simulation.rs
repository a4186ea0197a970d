//! A simulation of clusters with hundreds of nodes and all kinds of failures, in one
//! thread and reproducible by a seed.
//!
//! The topology, the orchestrator, the shard leases and the reactions of the nodes are real. Two things are simplified: the
//! Raft log is a list that the leader appends to while it reaches a majority (`consensus` has a simulation of its
//! own), and the data of a shard is a list of writes.
//!
//! After each step, these hold:
//!
//! * No slot has two nodes that would accept a write, even if their topologies differ.
//! * A primary that accepts writes has every write that was acknowledged at `quorum`.
//! * After a change of the voters, a majority of them is reachable.
//!
//! After all failures are repaired, every slot has an owner, the slots are balanced, nothing moves, and every shard
//! has its replicas.
//!
//! `LARDER_TEST_SEEDS` sets the number of histories, and `LARDER_TEST_EVENTS` the length of those with 500 nodes.

mod world;

use larder_testing::{Random, seeds, setting};
use world::World;

/// Subjects a cluster to random events, then repairs it and waits until it is stable.
fn run(seed: u64, nodes: usize, replicas: u8, events: usize) -> World {
    // In a large cluster, events follow each other faster.
    let steps_max = if nodes < 100 { 6 } else { 2 };
    let mut random = Random::new(seed);
    let mut world = World::new(seed, nodes, replicas);
    world.run_until_at_rest("the cluster is formed");
    for _ in 0..events {
        world.random_event();
        for _ in 0..1 + random.below(steps_max) {
            world.step();
        }
    }
    world.heal();
    world.place_automatically();
    world.run_until_at_rest("the cluster has recovered");
    world
}

#[test]
fn small_clusters_survive_random_events() {
    for seed in seeds(1) {
        for nodes in [1, 2, 3, 4, 6, 9] {
            for replicas in 0..3 {
                run(seed, nodes, replicas, 120);
            }
        }
    }
}

#[test]
fn five_hundred_nodes_survive_random_events() {
    for seed in seeds(1) {
        let world = run(seed, 500, 1, setting("LARDER_TEST_EVENTS").unwrap_or(1_500) as usize);
        eprintln!("seed {seed}: {}", world.stats());
    }
}

#[test]
#[should_panic(expected = "accept writes for shard")]
fn a_planted_second_writer_among_five_hundred_nodes_is_found() {
    let mut world = World::new(7, 500, 1);
    world.run_until_at_rest("the cluster is formed");
    world.isolate_and_turn_clock_back(world.primaries()[100]);
    for _ in 0..200 {
        world.step();
    }
}

#[test]
fn adding_and_removing_shards_moves_as_few_slots_as_possible() {
    let mut world = World::new(7, 3, 0);
    world.run_until_at_rest("three shards");
    assert_eq!(world.shares(), [5461, 5461, 5462]);
    let before = world.stats().moved;
    world.add_node();
    world.run_until_at_rest("four shards");
    assert_eq!(world.shares(), [4096, 4096, 4096, 4096]);
    assert_eq!(world.stats().moved - before, 4096);
    let (fifth, before) = (world.add_node(), world.stats().moved);
    world.run_until_at_rest("five shards");
    assert_eq!(world.shares(), [3276, 3277, 3277, 3277, 3277]);
    assert_eq!(world.stats().moved - before, world.slots_of(fifth));
    let before = world.stats().moved;
    let had = world.slots_of(fifth);
    world.drain(fifth);
    world.run_until_at_rest("four shards again");
    assert_eq!(world.shares(), [4096, 4096, 4096, 4096]);
    assert_eq!(world.stats().moved - before, had);
}

#[test]
fn a_single_new_node_is_a_spare_until_another_joins() {
    let mut world = World::new(7, 6, 1);
    world.run_until_at_rest("three shards with a replica each");
    assert_eq!(world.sizes(), [2, 2, 2]);
    world.add_node();
    world.run_until_at_rest("one more node");
    assert_eq!(world.sizes(), [2, 2, 3]);
    world.add_node();
    world.run_until_at_rest("two more nodes");
    assert_eq!(world.sizes(), [2, 2, 2, 2]);
}

#[test]
fn a_rejected_node_does_not_disturb_the_others() {
    let mut world = World::new(7, 3, 0);
    world.add_rejected_node();
    world.run_until_at_rest("three shards");
    assert_eq!(world.shares(), [5461, 5461, 5462]);
    assert!(world.stats().refused > 0);
}

#[test]
fn two_nodes_and_a_witness_survive_the_loss_of_one() {
    let mut world = World::new(7, 2, 1);
    world.add_witness();
    world.run_until_at_rest("a shard of two nodes and a witness");
    assert_eq!(world.voters(), 3);
    let primary = world.primaries()[0];
    world.kill(primary);
    let steps = world.steps_until(|world| world.serves_all());
    assert!(steps < 60, "{steps} steps of 50 ms until another node serves");
    world.restart(primary);
    world.run_until_at_rest("the old primary is a replica");
    assert_ne!(world.primaries()[0], primary);
}

#[test]
fn nodes_that_come_back_empty_one_by_one_lose_no_data() {
    let mut world = World::new(7, 6, 1);
    world.run_until_at_rest("three shards with a replica each");
    for id in world.ids() {
        world.replace(id);
        world.run_until_at_rest("a new node has replaced it");
        assert_eq!((world.sizes(), world.ids().len()), (vec![2, 2, 2], 6));
        assert!(world.voters() >= 3, "five vote, or three if four nodes share a zone");
        assert_eq!(world.stats().losses, 0, "a shard lost its data");
    }
}

#[test]
fn slots_that_an_operator_has_placed_stay_until_placement_is_automatic_again() {
    let mut world = World::new(7, 3, 0);
    world.run_until_at_rest("three shards");
    let target = world.primaries()[1];
    let placed = world.place_slots(target);
    world.run_until_at_rest("the slots have moved");
    assert_eq!(world.manual_slots(), &placed);
    world.add_node();
    world.run_until_at_rest("four shards");
    let owned = world.owned_by(target);
    assert!(placed.iter().all(|slot| owned.contains(slot)), "{placed} are among {owned}");
    world.place_automatically();
    world.run_until_at_rest("an even distribution");
    assert_eq!(world.shares(), [4096, 4096, 4096, 4096]);
}

#[test]
fn a_stopping_node_hands_its_slots_over_and_gets_its_share_back() {
    let mut world = World::new(7, 3, 0);
    world.run_until_at_rest("three shards");
    for id in world.ids() {
        let (before, had) = (world.stats().moved, world.slots_of(id));
        world.stop(id);
        world.steps_until(|world| !world.is_running(id));
        assert_eq!(world.shares(), [8192, 8192]);
        assert_eq!(world.stats().moved - before, had);
        world.restart(id);
        world.run_until_at_rest("three shards again");
        assert_eq!(world.shares(), [5461, 5461, 5462]);
    }
}

#[test]
fn slots_go_only_to_shards_that_stay_up() {
    let mut world = World::new(7, 5, 0);
    world.run_until_at_rest("five shards");
    let [dead, first, second, ..] = world.ids()[..] else { panic!("there are five nodes") };
    let had = world.slots_of(dead);
    world.kill(dead);
    world.stop(first);
    world.steps_until(|world| !world.is_running(first));
    assert_eq!((world.slots_of(first), world.slots_of(dead)), (0, had));
    assert!(world.slots_of(second) > had);
}

#[test]
fn nodes_that_all_stop_at_once_move_nothing() {
    let mut world = World::new(7, 3, 0);
    world.run_until_at_rest("three shards");
    let before = world.stats().moved;
    for id in world.ids() {
        world.stop(id);
    }
    world.steps_until(|world| world.ids().into_iter().all(|id| !world.is_running(id)));
    assert_eq!(world.stats().moved, before);
}

#[test]
fn a_node_that_has_handed_over_and_stays_away_is_removed() {
    let mut world = World::new(7, 4, 0);
    world.run_until_at_rest("four shards");
    let id = world.ids()[0];
    world.stop(id);
    let steps = world.steps_until(|world| world.ids().len() == 3);
    assert!(steps > 12_000, "{steps} steps of 50 ms");
    world.run_until_at_rest("three shards");
    assert_eq!((world.shares(), world.voters()), (vec![5461, 5461, 5462], 3));
}
