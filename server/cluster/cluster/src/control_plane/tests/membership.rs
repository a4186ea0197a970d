//! Nodes that join, stop, are drained and are replaced, and what becomes of their votes.

use super::cluster::{Node, SimulatedCluster, id};
use super::{ms, secs};
use crate::bus::{ChangeOutcome, Message};
use crate::consensus::MemberId;
use crate::control_plane::ControlRequest;
use crate::topology::TopologyChange;
use larder_testing::seeds;
use std::collections::BTreeSet;

fn voters(world: &SimulatedCluster) -> BTreeSet<MemberId> {
    world.leader().map(|leader| world.hosts[&leader].control.members().voters).unwrap_or_default()
}

#[test]
fn one_node_serves_all_slots() {
    let mut world = SimulatedCluster::start(1, 1, 0);
    let took = world.run_until("one node serves", |world| world.is_at_rest(1, 0));
    assert!(took < secs(4), "after {took:?}");
}

#[test]
fn six_nodes_become_three_shards_with_a_replica_each() {
    let mut world = SimulatedCluster::start(2, 1, 1);
    (2..=6).for_each(|node| world.join(node));
    world.run_until("six nodes serve", |world| {
        world.is_at_rest(6, 1) && world.topology().slots().slot_counts().values().all(|it| [5461, 5462].contains(it))
    });
    world.run_until("five vote", |world| voters(world).len() == 5);
}

#[test]
fn nodes_that_come_back_empty_take_over_their_former_votes() {
    for seed in seeds(3) {
        let mut world = SimulatedCluster::serving(seed, 6);
        let is_whole = |world: &SimulatedCluster| {
            let numbers: BTreeSet<_> = world.hosts.values().map(|host| MemberId(host.control.me.number)).collect();
            let is_settled = world.hosts.values().all(|host| !host.control.members().is_changing());
            is_settled && world.is_at_rest(6, 1) && voters(world).len() == 5 && voters(world).is_subset(&numbers)
        };
        for node in 1..=6 {
            world.replace(node);
            world.run_until("a new node has replaced it and votes", is_whole);
        }
        // The old folder reappears: the node joins again, and has at most one vote.
        world.restart(6);
        world.run_until("seven nodes serve", |world| world.topology().nodes().len() == 7 && voters(world).len() == 7);
        world.run_for(secs(5));
    }
}

/// A joining node would get the number of the node through which it asks.
#[test]
fn an_outcome_from_before_a_restart_answers_no_later_request() {
    let mut world = SimulatedCluster::serving(1, 4);
    let leader = world.leader().expect("the cluster serves");
    let mut earlier = Vec::new();
    for _ in 0..2 {
        world.kill(4);
        world.restart(4);
        world.run_for(secs(5));
        let now = world.hosts[&4].clock(world.now);
        let control = &mut world.host(4).control;
        let change = TopologyChange::SetLeaving { node: id(4), is_leaving: false };
        (0..10).for_each(|number| control.submit(now, number, ControlRequest::Change(change.clone())));
        for number in earlier.drain(..) {
            let late = Message::ChangeOutcome { number, outcome: ChangeOutcome::Joined { number: 4 } };
            control.receive(now, (id(leader), leader.into()), late).unwrap();
        }
        assert_eq!(control.out.outcomes, []);
        for (_, message) in &control.out.messages {
            if let Message::Propose { number, .. } = message {
                earlier.push(*number);
            }
        }
        assert_eq!(earlier.len(), 10);
    }
}

/// Creates five voters and kills two, among them the one with the lowest number. Also returns the next leader.
fn three_of_five_voters(seed: u64) -> (SimulatedCluster, Node) {
    let mut world = SimulatedCluster::serving(seed, 5);
    (1..=2).for_each(|node| world.power_off(node));
    world.run_until("there is a new leader", |world| world.leader().is_some());
    world.run_for(secs(4));
    let leader = world.leader().expect("it stays");
    (world, leader)
}

/// Lets two nodes join, and returns the voters afterwards.
#[track_caller]
fn voters_after_two_joins(world: &mut SimulatedCluster, leader: Node) -> BTreeSet<MemberId> {
    (6..=7).for_each(|node| world.join(node));
    world.run_for(secs(15));
    assert!(world.joining.is_empty(), "nodes {:?} have not joined", world.joining);
    world.hosts[&leader].control.members().voters
}

#[test]
fn a_stopping_leader_does_not_hand_over_to_a_dead_voter() {
    for seed in seeds(3) {
        let (mut world, leader) = three_of_five_voters(seed);
        // The majority depends on the leader, so it waits for a replacement.
        world.host(leader).is_stopping = true;
        let voters = voters_after_two_joins(&mut world, leader);
        assert_eq!(voters, (3..=7).map(MemberId).collect(), "the new nodes have replaced the dead ones");
        assert!(world.hosts[&leader].may_stop && world.leader() != Some(leader));
    }
}

#[test]
fn a_drained_leader_does_not_hand_over_to_a_dead_voter() {
    for seed in seeds(3) {
        let (mut world, leader) = three_of_five_voters(seed);
        world.submit(ControlRequest::Change(TopologyChange::SetLeaving { node: id(leader), is_leaving: true }));
        world.run_for(secs(1));
        let number = MemberId(world.hosts[&leader].control.me.number);
        let voters = voters_after_two_joins(&mut world, leader);
        assert!(!voters.contains(&number), "{number:?} is still one of {voters:?}");
    }
}

#[test]
fn stops_in_quick_succession_keep_a_majority_of_the_voters() {
    for seed in seeds(80) {
        let mut world = SimulatedCluster::serving(seed, 6);
        // Some nodes then ask while the voters change.
        world.round_trip = ms(30);
        // In this order, each stopping leader hands over to the node that stops next.
        for node in 1..=6 {
            world.host(node).is_stopping = true;
            let took = world.run_until("it may stop", |world| world.hosts[&node].may_stop);
            assert!(took < secs(30), "node {node} has waited for {took:?}");
            let exit_delay = ms(world.random.below_u64(400));
            world.run_for(exit_delay);
            world.replace(node);
        }
        world.run_until("all nodes are replaced", |world| world.is_at_rest(6, 1));
    }
}
