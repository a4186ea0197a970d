//! Random histories of faults. No slot ever has two writers, a shard whose members reach each other keeps its lease, and
//! the cluster is whole within a bound after the faults end.
//!
//! `LARDER_TEST_SEEDS` sets the number of histories, and `LARDER_TEST_FAULTS` the number of faults in each.

use super::cluster::{LOCAL_ROUND_TRIP, Node, SimulatedCluster, id, node_of};
use super::{ms, secs};
use crate::control_plane::ControlRequest;
use crate::id::Id;
use crate::topology::{Topology, TopologyChange};
use larder_testing::{seeds_after, setting};
use std::collections::BTreeMap;
use std::time::Duration;

/// After this time without a fault among its members, a shard has its lease. Earlier promises have expired by then.
const RENEWAL_MAX: Duration = secs(3);

/// After this time without any fault, every shard is served and in sync. It covers an election with the slowest clock, the
/// grace period for a lost copy, and the moves of a shard's slots.
const RECOVERY_MAX: Duration = secs(40);

/// With more drained nodes, so few vote that the loss of one may be that of the majority.
const DRAINS_MAX: usize = 2;

#[derive(Debug)]
enum Fault {
    Kill(Node),
    PowerOff(Node),
    Restart(Node),
    KillAndRestart(Node),
    Stop(Node),
    Pause(Vec<Node>, Duration),
    Throttle(bool),
    RoundTrip(Duration),
    Loss(usize),
    CutOneWay { from: Vec<Node>, to: Vec<Node> },
    CutLink(Node, Node),
    Isolate(Vec<Node>),
    MendNetwork,
    SlowDisks(Vec<Node>, Duration),
    FullDisks(Vec<Node>),
    MendDisks,
    Drain(Node),
    FailOver { node: Node, forced: bool },
    RemoveRunning(Node),
    KillAndRemove(Node),
    Replace(Node),
    LoseMajority(Vec<Node>),
}

struct FaultHistory {
    world: SimulatedCluster,
    nodes: Node,
    drains: usize,
    /// Whether a node is lost for good. Only one fault of a history does that.
    has_lost_node: bool,
    has_lost_majority: bool,
    /// The nodes that are replaced when the faults end.
    to_replace: Vec<Node>,
    /// Since when each primary has been undisturbed, by the epoch of its topology.
    undisturbed_since: BTreeMap<(Node, u64), Duration>,
}

impl FaultHistory {
    /// Starts six or seven nodes.
    fn new(seed: u64) -> FaultHistory {
        let nodes = 6 + (seed % 2) as Node;
        let mut world = SimulatedCluster::serving(seed, nodes);
        world.history.push(format!("{nodes} nodes"));
        FaultHistory {
            world,
            nodes,
            drains: 0,
            has_lost_node: false,
            has_lost_majority: false,
            to_replace: Vec::new(),
            undisturbed_since: BTreeMap::new(),
        }
    }

    fn pick(&mut self, nodes: &[Node]) -> Option<Node> {
        nodes.get(self.world.random.below(nodes.len().max(1))).copied()
    }

    /// One running node, the members of a shard, about half of the nodes, or all.
    fn pick_group(&mut self, running: &[Node]) -> Vec<Node> {
        let Some(one) = self.pick(running) else { return Vec::new() };
        match self.world.random.below(5) {
            0 | 1 => vec![one],
            2 => {
                let topology = self.world.topology();
                let shard_of = |node: Node| topology.node(id(node)).and_then(|node| node.shard);
                running.iter().copied().filter(|node| shard_of(*node) == shard_of(one)).collect()
            }
            3 => running.iter().copied().filter(|_| self.world.random.once_in(2)).collect(),
            _ => running.to_vec(),
        }
    }

    /// Draws a fault. `None` if it is impossible now.
    fn draw(&mut self) -> Option<Fault> {
        let running: Vec<Node> = self.world.hosts.keys().copied().collect();
        let down: Vec<Node> = self.world.down.keys().copied().collect();
        let node = self.pick(&running)?;
        let group = self.pick_group(&running);
        let leader = self.world.leader().unwrap_or(node);
        // One node keeps running, also if all that have announced a stop exit.
        let may_end = self.world.hosts.values().filter(|host| !host.is_stopping).count() > 1;
        let may_lose = may_end && !self.has_lost_node;
        Some(match self.world.random.below(30) {
            0 | 1 if may_end => Fault::Kill(node),
            2 if may_end => Fault::PowerOff(node),
            3..=5 => Fault::Restart(self.pick(&down)?),
            6 | 7 => Fault::KillAndRestart(node),
            8 if may_end => Fault::Stop(node),
            9 | 10 => Fault::Pause(group, ms(self.world.random.below_u64(5000))),
            11 => Fault::Throttle(!self.world.is_throttled),
            12 => Fault::RoundTrip(ms(2 + self.world.random.below_u64(299))),
            13 => Fault::Loss(self.world.random.below(40)),
            14 => Fault::CutOneWay { from: group, to: self.pick_group(&running) },
            15 => Fault::CutLink(node, self.pick(&running)?),
            16 => Fault::CutLink(node, leader),
            17 | 18 => Fault::Isolate(group),
            19 | 20 => Fault::MendNetwork,
            21 => Fault::SlowDisks(group, ms(self.world.random.below_u64(1500))),
            22 => Fault::FullDisks(group),
            23 => Fault::MendDisks,
            24 if self.drains < DRAINS_MAX => Fault::Drain(node),
            25 | 26 => Fault::FailOver { node, forced: !self.world.random.once_in(3) },
            27 if may_lose && self.may_remove_running(node) => Fault::RemoveRunning(node),
            28 if may_lose => Fault::KillAndRemove(node),
            29 if may_lose => Fault::Replace(node),
            _ => return None,
        })
    }

    /// Whether a removal by force is safe while the node runs: another member remains.
    fn may_remove_running(&self, node: Node) -> bool {
        let has_partner = |topology: &Topology| {
            let shard = topology.node(id(node)).and_then(|node| topology.shard(node.shard?));
            shard.is_some_and(|shard| shard.quorum_members.iter().any(|member| *member != id(node)))
        };
        self.drains == 0 && has_partner(self.world.topology()) && has_partner(self.world.hosts[&node].leases.topology())
    }

    fn apply(&mut self, fault: Fault) {
        let world = &mut self.world;
        world.history.push(format!("{:?}: {fault:?}", world.now));
        let forget = |node| ControlRequest::Change(TopologyChange::Forget { node: id(node), forced: true });
        match fault {
            Fault::Kill(node) => world.kill(node),
            Fault::PowerOff(node) => world.power_off(node),
            Fault::Restart(node) => world.restart(node),
            Fault::KillAndRestart(node) => {
                world.kill(node);
                world.restart(node);
            }
            Fault::Stop(node) => world.host(node).is_stopping = true,
            Fault::Pause(nodes, time) => nodes.into_iter().for_each(|node| world.pause(node, time)),
            Fault::Throttle(is_on) => world.is_throttled = is_on,
            Fault::RoundTrip(time) => world.round_trip = time,
            Fault::Loss(percent) => world.loss = percent,
            Fault::CutOneWay { from, to } => {
                from.into_iter().for_each(|from| world.cuts.extend(to.iter().map(|to| (from, *to))));
            }
            Fault::CutLink(one, other) => world.cut_link(one, other),
            Fault::Isolate(group) => world.isolate(&group),
            Fault::MendNetwork => {
                world.cuts.clear();
                world.loss = 0;
                world.round_trip = LOCAL_ROUND_TRIP;
                world.is_throttled = false;
            }
            Fault::SlowDisks(nodes, time) => nodes.into_iter().for_each(|node| world.host(node).sync_time = time),
            Fault::FullDisks(nodes) => nodes.into_iter().for_each(|node| world.host(node).is_disk_full = true),
            Fault::MendDisks => {
                for host in world.hosts.values_mut() {
                    host.is_disk_full = false;
                    host.sync_time = Duration::ZERO;
                }
            }
            Fault::Drain(node) => {
                self.drains += 1;
                world.submit(ControlRequest::Change(TopologyChange::SetLeaving { node: id(node), is_leaving: true }));
            }
            Fault::FailOver { node, forced } => {
                world.submit(ControlRequest::FailOver { node: id(node), forced });
            }
            Fault::RemoveRunning(node) => {
                world.submit(forget(node));
                // A drain could take the remaining member out of the shard.
                self.drains = DRAINS_MAX;
                self.has_lost_node = true;
                self.to_replace.push(node);
            }
            Fault::KillAndRemove(node) => {
                self.destroy(node);
                self.world.submit(forget(node));
                self.to_replace.push(node);
            }
            Fault::Replace(node) => {
                self.destroy(node);
                self.world.replace(node);
            }
            Fault::LoseMajority(nodes) => {
                nodes.iter().for_each(|node| self.destroy(*node));
                self.has_lost_majority = true;
                self.to_replace = nodes;
            }
        }
    }

    /// Kills a node and discards its disk.
    fn destroy(&mut self, node: Node) {
        self.world.kill(node);
        self.world.down.remove(&node);
        self.has_lost_node = true;
    }

    fn play(&mut self, faults: u64) {
        if self.world.random.once_in(10) {
            let voters = (self.nodes - 1) | 1;
            let first = self.world.random.below(usize::from(voters)) as Node;
            self.apply(Fault::LoseMajority((0..=voters / 2).map(|at| 1 + (first + at) % voters).collect()));
        }
        for _ in 0..faults {
            let fault = std::iter::repeat_with(|| self.draw()).flatten().next().expect("some fault is possible");
            self.apply(fault);
            // Half of the faults come before the leases from before the last one have expired.
            let steps_max = if self.world.random.once_in(2) { 6 } else { 45 };
            for _ in 0..=self.world.random.below(steps_max) {
                self.check_renewal();
                self.world.run_for(ms(100));
                self.exit_stopped_nodes();
            }
        }
    }

    fn exit_stopped_nodes(&mut self) {
        let stopped = self.world.hosts.iter().find(|(_, host)| host.may_stop).map(|(node, _)| *node);
        if let Some(node) = stopped {
            self.apply(Fault::Kill(node));
        }
    }

    /// Whether a node has served in its epoch, and all its members run, reach it and know that epoch.
    fn is_undisturbed(&self, node: Node) -> bool {
        let world = &self.world;
        let primary = &world.hosts[&node];
        let Some((shard_id, shard)) = primary.led_shard() else { return false };
        let answers = |member: Id| {
            let Some(host) = world.hosts.get(&node_of(member)) else { return false };
            let topology = host.leases.topology();
            host.paused_until <= world.now
                && (member == shard.primary || world.are_linked(node, node_of(member)))
                && topology.shard(shard_id).is_some_and(|known| known.epoch == shard.epoch)
        };
        world.loss == 0
            && !world.is_throttled
            && primary.leases.lease().is_some_and(|(epoch, _)| epoch == primary.served_epoch)
            && shard.members().all(answers)
    }

    fn check_renewal(&mut self) {
        let now = self.world.now;
        let mut undisturbed_since = BTreeMap::new();
        for (node, host) in self.world.hosts.iter().filter(|(node, _)| self.is_undisturbed(**node)) {
            let key = (*node, host.leases.topology().epoch());
            let since = self.undisturbed_since.get(&key).copied().unwrap_or(now);
            let is_serving = host.served_shard(now).is_some();
            assert!(is_serving || now - since < RENEWAL_MAX, "node {node} reaches its members, but has no lease");
            undisturbed_since.insert(key, since);
        }
        self.undisturbed_since = undisturbed_since;
    }

    fn end_faults(&mut self) {
        self.apply(Fault::MendNetwork);
        self.apply(Fault::MendDisks);
        let now = self.world.now;
        self.world.hosts.values_mut().for_each(|host| host.paused_until = now);
        let to_replace = std::mem::take(&mut self.to_replace);
        to_replace.iter().for_each(|node| self.destroy(*node));
        let stopping = self.world.hosts.iter().filter(|(_, host)| host.is_stopping).map(|(node, _)| *node);
        let absent: Vec<Node> = stopping.chain(self.world.down.keys().copied()).collect();
        absent.into_iter().for_each(|node| self.apply(Fault::KillAndRestart(node)));
        if self.has_lost_majority {
            self.world.run_for(secs(3));
            self.world.recover();
        }
        to_replace.into_iter().for_each(|node| self.apply(Fault::Replace(node)));
    }

    /// Whether a drain was cancelled after the spare nodes had formed a shard, so that no node is left to replicate the
    /// drained one. Every shard is served and in sync all the same.
    fn has_extra_shard(&self) -> bool {
        let shards = usize::from(self.nodes / 2 + 1);
        self.drains > 0 && self.nodes % 2 == 1 && self.world.is_at_rest_with(self.nodes, shards, 0)
    }

    fn expect_recovery(&mut self) {
        let began = self.world.now;
        while !self.world.is_at_rest(self.nodes, 1) && !self.has_extra_shard() {
            assert!(
                self.world.now - began < RECOVERY_MAX,
                "the faults ended at {began:?}, but the cluster is not whole"
            );
            let drained = self.world.topology().nodes().iter().find(|(_, node)| node.is_leaving).map(|(id, _)| *id);
            if let Some(node) = drained {
                self.world.submit(ControlRequest::Change(TopologyChange::SetLeaving { node, is_leaving: false }));
            }
            self.world.run_for(ms(200));
        }
    }
}

/// Seeds that once failed.
const REGRESSIONS: &[u64] = &[967_382_596];

#[test]
fn no_slot_ever_has_two_writers_and_the_cluster_recovers() {
    let faults = setting("LARDER_TEST_FAULTS").unwrap_or(12);
    for seed in seeds_after(REGRESSIONS, 500) {
        let mut history = FaultHistory::new(seed);
        history.play(faults);
        history.end_faults();
        history.expect_recovery();
    }
}
