//! Clusters of control planes in one process. They have real logs on simulated disks, clocks with different speeds,
//! and a network that delays and loses messages and splits.

use super::super::bus::{ChangeOutcome, Message};
use super::super::consensus::MemberId;
use super::super::consensus::journal::simulated::SimulatedDisk;
use super::super::consensus::journal::{Journal, JournalOwner, JournalStart};
use super::super::consensus::tests::random::{Random, random_from, seeds};
use super::super::id::{Id, ShardId};
use super::super::topology::{NodeEndpoint, NodeFacts, Topology, TopologyChange};
use super::{ControlPlane, ControlRequest, LocalNode, OrchestratorSettings, TICK};
use larder_wire::slot::Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const CLUSTER: Id = Id::new([99; 20]);
const STEP: Duration = Duration::from_millis(5);

fn id(node: u8) -> Id {
    Id::new([node; 20])
}

struct ControlPlaneHost {
    control: ControlPlane<SimulatedDisk>,
    /// By how many thousandths its clock is fast.
    clock_drift: i64,
    began: Duration,
    last_tick: Duration,
    /// Until then the node does not run, and messages wait for it.
    paused_until: Duration,
    /// Whether the node keeps announcing that it is about to stop.
    is_stopping: bool,
    /// Whether the leader has told it that it need not wait.
    may_stop: bool,
}

struct ControlPlaneCluster {
    random: Random,
    now: Duration,
    hosts: BTreeMap<u8, ControlPlaneHost>,
    down: BTreeMap<u8, (SimulatedDisk, u64)>,
    /// Nodes can only reach nodes of the same group. The default is group 0.
    groups: BTreeMap<u8, u8>,
    /// The percentage of messages that are lost.
    dropped: usize,
    /// An additional delay of Raft messages, as if disks were slow.
    raft_delay: Duration,
    in_flight: BTreeMap<(Duration, u64), (u8, u64, u8, Message)>,
    sent: u64,
    /// Nodes that are about to join.
    joining: BTreeSet<u8>,
    promotions: u64,
    settled: BTreeMap<u64, ChangeOutcome>,
    trace: bool,
}

/// The facts of a node. Nodes 1 and 11 have the same address, as do 2 and 12, and so on.
fn facts(node: u8, incarnation: u64) -> NodeFacts {
    let host_number = u16::from(node % 10);
    let address = NodeEndpoint { host: format!("h{host_number}"), port: host_number, bus_port: 1000 + host_number };
    NodeFacts { address, incarnation, is_witness: false, weight: 100, zone: String::new(), client_ports: None }
}

impl ControlPlaneCluster {
    /// Creates a cluster of one node.
    fn create(mut random: Random, replicas: u8) -> ControlPlaneCluster {
        let mut topology = Topology::default();
        topology
            .apply(1, &TopologyChange::FoundCluster { cluster: CLUSTER, first: 1, replicas_wanted: replicas })
            .expect("it fits");
        let start = JournalStart::Found { voters: BTreeSet::from([MemberId(1)]), state: topology.encode() };
        // As in earlier versions of Larder, the first bit is 0.
        let incarnation = random.next() >> 1;
        let mut world = ControlPlaneCluster {
            random,
            now: Duration::from_secs(5),
            hosts: BTreeMap::new(),
            down: BTreeMap::new(),
            groups: BTreeMap::new(),
            dropped: 0,
            raft_delay: Duration::ZERO,
            in_flight: BTreeMap::new(),
            sent: 0,
            joining: BTreeSet::new(),
            promotions: 0,
            settled: BTreeMap::new(),
            trace: std::env::var_os("LARDER_TEST_TRACE").is_some(),
        };
        world.host(1, 1, incarnation, |owner| Journal::create(SimulatedDisk::default(), owner, start).expect("room"));
        world
    }

    /// Creates three shards with a replica each, and waits until five nodes vote.
    fn with_six_nodes(random: Random) -> ControlPlaneCluster {
        let mut world = ControlPlaneCluster::create(random, 1);
        (2..=6).for_each(|node| world.join(node));
        world.run_until("six nodes serve", |world| {
            world.is_at_rest(6, 1) && world.hosts[&1].control.members().voters.len() == 5
        });
        world
    }

    fn host(
        &mut self,
        node: u8,
        number: u64,
        incarnation: u64,
        journal: impl FnOnce(JournalOwner) -> (Journal<SimulatedDisk>, super::super::consensus::journal::RecoveredLog),
    ) {
        let owner = JournalOwner { cluster: CLUSTER, node: id(node), member: MemberId(number) };
        let me = LocalNode { node: id(node), number, facts: facts(node, incarnation) };
        let control =
            ControlPlane::new(me, OrchestratorSettings::default(), journal(owner)).expect("the journal is valid");
        let clock_drift = self.random.below(60) as i64 - 30;
        let (last_tick, paused_until, is_stopping, may_stop) = Default::default();
        let host =
            ControlPlaneHost { control, clock_drift, began: self.now, last_tick, paused_until, is_stopping, may_stop };
        self.hosts.insert(node, host);
    }

    /// The time on the clock of a node.
    fn clock(&self, host: &ControlPlaneHost) -> Duration {
        let passed = (self.now - host.began).as_micros() as i64;
        Duration::from_micros((10_000_000 + passed + passed * host.clock_drift / 1000) as u64)
    }

    fn join(&mut self, node: u8) {
        self.joining.insert(node);
    }

    fn crash(&mut self, node: u8) {
        let Some(host) = self.hosts.remove(&node) else { return };
        let number = host.control.me.number;
        let disk = host.control.journal.into_disk().crash(&mut self.random);
        self.down.insert(node, (disk, number));
    }

    fn restart(&mut self, node: u8) {
        let Some((disk, number)) = self.down.remove(&node) else { return };
        let incarnation = NodeFacts::incarnation_from(self.random.next());
        self.host(node, number, incarnation, |owner| Journal::open(disk, owner).expect("the journal was synced"));
    }

    fn pause(&mut self, node: u8, time: Duration) {
        if let Some(host) = self.hosts.get_mut(&node) {
            host.paused_until = self.now + time;
        }
    }

    fn is_paused(&self, node: u8) -> bool {
        self.hosts.get(&node).is_some_and(|host| self.now < host.paused_until)
    }

    fn leader(&self) -> Option<u8> {
        self.hosts.iter().find(|(_, host)| host.control.is_leader()).map(|(node, _)| *node)
    }

    /// The primary and the epoch of each shard.
    fn primaries(&self) -> BTreeSet<(Id, u64)> {
        let topology = self.hosts.values().next().expect("one runs").control.topology();
        topology.shards().values().map(|shard| (shard.primary, shard.epoch)).collect()
    }

    fn reaches(&self, one: u8, other: u8) -> bool {
        self.groups.get(&one) == self.groups.get(&other)
    }

    fn send(&mut self, from: u8, number: u64, to: Id, message: Message) {
        if self.random.below(100) < self.dropped {
            return;
        }
        let mut delay = Duration::from_millis(1 + self.random.below(20) as u64);
        if matches!(message, Message::Raft(_)) {
            delay += self.raft_delay;
        }
        self.sent += 1;
        self.in_flight.insert((self.now + delay, self.sent), (from, number, to.bytes()[0], message));
    }

    fn step(&mut self) {
        self.now += STEP;
        while let Some(entry) = self.in_flight.first_entry().filter(|entry| entry.key().0 <= self.now) {
            let ((_, sent), (from, number, to, message)) = entry.remove_entry();
            if !self.reaches(from, to) {
                continue;
            }
            if self.is_paused(to) {
                // The node ticks before it reads its sockets.
                self.in_flight.insert((self.hosts[&to].paused_until + STEP, sent), (from, number, to, message));
                continue;
            }
            if self.joining.contains(&to)
                && let Message::ChangeOutcome { outcome: ChangeOutcome::Joined { number }, .. } = message
            {
                self.joining.remove(&to);
                self.host(to, number, 1, |owner| {
                    Journal::create(SimulatedDisk::default(), owner, JournalStart::Join).expect("room")
                });
                continue;
            }
            let now = self.hosts.get(&to).map(|host| self.clock(host));
            if let (Some(host), Some(now)) = (self.hosts.get_mut(&to), now) {
                host.control.receive(now, (id(from), number), message).expect("all messages are valid");
            }
        }
        for node in self.joining.clone() {
            let via = self.hosts.keys().nth(self.random.below(self.hosts.len().max(1))).copied();
            if let Some(via) = via.filter(|_| self.random.once_in(100)) {
                let change = TopologyChange::Join { node: id(node), number: None, facts: facts(node, 1) };
                self.send(node, 0, id(via), Message::Propose { number: 7, change });
            }
        }
        for node in self.hosts.keys().copied().filter(|node| !self.is_paused(*node)).collect::<Vec<_>>() {
            self.run(node);
        }
        self.check();
    }

    fn run(&mut self, node: u8) {
        let host = &self.hosts[&node];
        let now = self.clock(host);
        let is_due = now - host.last_tick >= TICK;
        let proposed_changes = if is_due { self.proposed_changes(node, now) } else { Vec::new() };
        let Some(host) = self.hosts.get_mut(&node) else { return };
        if is_due {
            host.last_tick = now;
            host.control.tick(now, Some(0));
            // A node may exit before it asks again, and still report until then.
            if host.is_stopping && !host.may_stop {
                host.may_stop = host.control.prepare_stop(now).is_some_and(|impact| !impact.should_wait());
            }
            for change in proposed_changes {
                // As the bus does when a primary hands over its shard.
                if let TopologyChange::Promote { epoch, .. } = change {
                    host.control.relinquish_lease(epoch);
                }
                host.control.submit(now, 0, ControlRequest::Change(change));
            }
        }
        let before = host.control.topology.clone();
        let number = host.control.me.number;
        let out = host.control.step().expect("the disk works");
        for (shard, after) in host.control.topology.shards() {
            let old_primary = before.shards().get(shard).map(|shard| shard.primary);
            self.promotions += u64::from(old_primary.is_some_and(|old_primary| old_primary != after.primary));
        }
        if self.trace && out.topology_changed {
            eprintln!("{:?} node {node}: epoch {}", self.now, self.hosts[&node].control.topology.epoch());
        }
        self.settled.extend(out.outcomes.into_iter().filter(|(number, _)| *number > 0));
        out.messages.into_iter().for_each(|(to, message)| self.send(node, number, to, message));
    }

    /// The changes that a primary proposes: reachable replicas are in sync, moves are complete, and a requested
    /// successor is promoted.
    fn proposed_changes(&self, node: u8, now: Duration) -> Vec<TopologyChange> {
        let control = &self.hosts[&node].control;
        let topology = control.topology();
        let Some((id, epoch)) = control.writable_shard(now) else { return Vec::new() };
        let shard = topology.shard(id).expect("the shard exists");
        let mut proposed_changes = Vec::new();
        for replica in &shard.replicas {
            let other = replica.bytes()[0];
            let is_reachable = self.hosts.contains_key(&other) && self.reaches(node, other);
            if is_reachable != shard.in_sync.contains(replica) {
                let data_epoch = topology.node(*replica).map_or(0, |node| node.data_epoch);
                proposed_changes.push(TopologyChange::SetInSync {
                    shard: id,
                    epoch,
                    node: *replica,
                    data_epoch,
                    is_in: is_reachable,
                });
            }
        }
        for (slot, slot_move) in topology.moves().iter().filter(|(_, slot_move)| slot_move.from == id) {
            let to_epoch = topology.shard(slot_move.to).map_or(0, |shard| shard.epoch);
            proposed_changes.push(TopologyChange::EndMove {
                slots: [*slot].into_iter().collect(),
                began: slot_move.began,
                from_epoch: epoch,
                to_epoch,
            });
        }
        if let Some(successor) = control.hand_over_to().filter(|successor| shard.in_sync.contains(successor)) {
            proposed_changes.push(TopologyChange::Promote { shard: id, epoch, node: successor, forced: false });
        }
        proposed_changes
    }

    /// Checks that no two nodes may accept writes for one shard at a time.
    fn check(&self) {
        let mut held: BTreeMap<ShardId, u8> = BTreeMap::new();
        for (node, host) in &self.hosts {
            if let Some((shard, _)) = host.control.writable_shard(self.clock(host)) {
                let other = held.insert(shard, *node);
                assert_eq!(other, None, "nodes {other:?} and {node} both hold shard {shard} at {:?}", self.now);
            }
        }
    }

    fn run_for(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.step();
        }
    }

    /// Steps until a condition holds.
    #[track_caller]
    fn run_until(&mut self, what: &str, condition: impl Fn(&ControlPlaneCluster) -> bool) {
        let until = self.now + Duration::from_secs(300);
        while !condition(self) {
            if self.now >= until {
                for (node, host) in &self.hosts {
                    let (status, members) = (host.control.raft_status(), host.control.members());
                    eprintln!(
                        "node {node}: {status:?} {members:?} holds {:?}",
                        host.control.writable_shard(self.clock(host))
                    );
                }
                let topologies: Vec<&Topology> = self.hosts.values().map(|host| host.control.topology()).collect();
                eprintln!(
                    "{:?}\n{:?}\n{:?}",
                    topologies[0].nodes(),
                    topologies[0].shards(),
                    topologies[0].slots().slot_counts()
                );
                panic!("never happened: {what}");
            }
            self.step();
        }
    }

    /// Whether all nodes have the same topology, every slot is served, and nothing moves.
    fn is_at_rest(&self, nodes: usize, replicas: usize) -> bool {
        let shards = nodes / (replicas + 1);
        let Some(one) = self.hosts.values().next() else { return false };
        let topology = one.control.topology();
        let is_whole = |id: &ShardId| {
            let shard = topology.shard(*id).expect("the shard exists");
            shard.replicas.len() >= replicas && shard.in_sync.len() == shard.replicas.len() + 1
        };
        let is_known = |control: &ControlPlane<_>| {
            topology.node(control.me.node).map(|node| &node.facts) == Some(&control.me.facts)
        };
        let holds = |host: &ControlPlaneHost| host.control.writable_shard(self.clock(host)).is_some();
        self.joining.is_empty()
            && self.hosts.len() == nodes
            && topology.nodes().len() == nodes
            && topology.shards().len() == shards
            && self.hosts.values().all(|host| is_known(&host.control))
            && topology.moves().is_empty()
            && topology.slots().owners().iter().all(Option::is_some)
            && topology.shards().keys().all(is_whole)
            && self.hosts.values().all(|host| host.control.topology() == topology)
            && self.hosts.values().filter(|host| holds(host)).count() == topology.shards().len()
    }
}

#[test]
fn one_node_serves_all_slots() {
    let mut world = ControlPlaneCluster::create(Random::new(1), 0);
    let began = world.now;
    world.run_until("one node serves", |world| world.is_at_rest(1, 0));
    assert!(world.now - began < Duration::from_secs(4), "after {:?}", world.now - began);
}

#[test]
fn six_nodes_become_three_shards_with_a_replica_each() {
    let mut world = ControlPlaneCluster::create(Random::new(2), 1);
    (2..=6).for_each(|node| world.join(node));
    world.run_until("six nodes serve", |world| {
        let held = world.hosts[&1].control.topology().slots().slot_counts();
        world.is_at_rest(6, 1) && held.values().all(|held| [5461, 5462].contains(held))
    });
    world.run_until("five vote", |world| world.hosts[&1].control.members().voters.len() == 5);
}

#[test]
fn a_killed_primary_is_replaced_in_time() {
    let mut late = Vec::new();
    for seed in seeds(5) {
        let mut world = ControlPlaneCluster::with_six_nodes(random_from(seed));
        for node in 1..=6 {
            let topology = world.hosts[&node].control.topology();
            let Some((&shard, _)) = topology.shards().iter().find(|(_, shard)| shard.primary == id(node)) else {
                continue;
            };
            world.crash(node);
            let began = world.now;
            let is_held = move |world: &ControlPlaneCluster| {
                let mut held = world.hosts.values().filter_map(|host| host.control.writable_shard(world.clock(host)));
                held.any(|(held, _)| held == shard)
            };
            world.run_until("another primary", is_held);
            let took = world.now - began;
            assert!(took < Duration::from_secs(5), "node {node} was replaced after {took:?}");
            late.extend((took >= Duration::from_millis(2900)).then_some(took));
            world.restart(node);
            world.run_until("the cluster has recovered", |world| world.is_at_rest(6, 1));
        }
    }
    // If the killed primary was also the leader, the next election may have a split vote, about once in 500 times.
    assert!(late.len() < 2, "nodes were replaced only after {late:?}");
}

#[test]
fn a_pause_of_all_nodes_does_not_replace_primaries() {
    for seed in seeds(2) {
        let mut world = ControlPlaneCluster::with_six_nodes(random_from(seed));
        let primaries = world.primaries();
        for pause in (400..1200).step_by(25).map(Duration::from_millis) {
            (1..=6).for_each(|node| world.pause(node, pause));
            world.run_for(pause + Duration::from_secs(1));
            world.run_until("the cluster has recovered", |world| world.is_at_rest(6, 1));
            assert_eq!(world.primaries(), primaries, "after a pause of {pause:?}");
        }
    }
}

#[test]
fn a_slow_log_does_not_replace_primaries() {
    for seed in seeds(2) {
        let mut world = ControlPlaneCluster::with_six_nodes(random_from(seed));
        let primaries = world.primaries();
        // Too slow for leases, but fast enough to keep the leader.
        world.raft_delay = Duration::from_millis(150);
        world.run_for(Duration::from_secs(10));
        let has_lease = |host: &ControlPlaneHost| host.control.writable_shard(world.clock(host)).is_some();
        assert!(!world.hosts.values().any(has_lease), "the delay is too short to end the leases");
        world.raft_delay = Duration::ZERO;
        world.run_for(Duration::from_secs(3));
        world.run_until("the cluster has recovered", |world| world.is_at_rest(6, 1));
        assert_eq!(world.primaries(), primaries, "after {} promotions", world.promotions / 6);
    }
}

#[test]
fn no_two_nodes_ever_hold_a_shard_and_the_cluster_recovers() {
    for seed in seeds(larder_testing::runs(6)) {
        let mut world = ControlPlaneCluster::create(random_from(seed), 1);
        (2..=7).for_each(|node| world.join(node));
        world.run_for(Duration::from_secs(10));
        for _ in 0..40 {
            let node = 1 + world.random.below(7) as u8;
            match world.random.below(9) {
                0 => world.crash(node),
                1 => world.restart(node),
                2 => {
                    world.groups.insert(node, world.random.below(3) as u8);
                }
                3 => world.groups.clear(),
                4 => world.dropped = world.random.below(40),
                5 => world.groups.extend([(2, 1), (4, 1), (6, 1)]),
                6 => {
                    let time = world.random.below(1500) as u64;
                    world.pause(node, Duration::from_millis(time));
                }
                7 => world.raft_delay = Duration::from_millis(world.random.below(200) as u64),
                _ => (world.dropped, world.raft_delay) = (0, Duration::ZERO),
            }
            let time = world.random.below(3000) as u64;
            world.run_for(Duration::from_millis(time));
        }
        world.groups.clear();
        (world.dropped, world.raft_delay) = (0, Duration::ZERO);
        (1..=7).for_each(|node| world.restart(node));
        world.run_until("the cluster has recovered", |world| world.is_at_rest(7, 1));
    }
}

#[test]
fn nodes_that_come_back_empty_take_over_their_former_votes() {
    for seed in seeds(3) {
        let mut world = ControlPlaneCluster::create(random_from(seed), 1);
        (2..=6).for_each(|node| world.join(node));
        let votes =
            |world: &ControlPlaneCluster| world.hosts.values().next().expect("one runs").control.members().voters;
        let is_whole = |world: &ControlPlaneCluster| {
            let numbers: BTreeSet<_> = world.hosts.values().map(|host| MemberId(host.control.me.number)).collect();
            world.is_at_rest(6, 1) && votes(world).len() == 5 && votes(world).is_subset(&numbers)
        };
        world.run_until("six nodes serve", is_whole);
        for node in 1..=6 {
            world.crash(node);
            world.join(10 + node);
            world.run_until("a new node has replaced it and votes", is_whole);
        }
        // The old folder reappears: the node joins again, and has at most one vote.
        world.restart(6);
        world.run_until("seven nodes serve", |world| {
            let Some(one) = world.hosts.values().next() else { return false };
            one.control.topology().nodes().len() == 7 && votes(world).len() == 5
        });
        world.run_for(Duration::from_secs(5));
    }
}

/// Creates five voters and kills two, among them the one with the lowest number. Also returns the next leader.
fn three_of_five_voters(seed: u64) -> (ControlPlaneCluster, u8) {
    let mut world = ControlPlaneCluster::create(random_from(seed), 1);
    (2..=5).for_each(|node| world.join(node));
    world.run_until("five nodes vote", |world| {
        world.is_at_rest(5, 1) && world.hosts.values().all(|host| host.control.members().voters.len() == 5)
    });
    (1..=2).for_each(|node| world.crash(node));
    world.run_until("there is a new leader", |world| world.leader().is_some());
    world.run_for(Duration::from_secs(3));
    let leader = world.leader().expect("it stays");
    (world, leader)
}

/// Lets two nodes join, and expects the leader to lose its vote.
#[track_caller]
fn expect_replacement_of_the_leader(world: &mut ControlPlaneCluster, leader: u8) {
    let number = MemberId(world.hosts[&leader].control.me.number);
    (6..=7).for_each(|node| world.join(node));
    world.run_for(Duration::from_secs(15));
    assert!(world.joining.is_empty(), "nodes {:?} have not joined", world.joining);
    let voters = world.hosts[&leader].control.members().voters;
    assert!(!voters.contains(&number), "{number:?} is still one of {voters:?}");
}

#[test]
fn a_stopping_leader_does_not_hand_over_to_a_dead_voter() {
    for seed in seeds(3) {
        let (mut world, leader) = three_of_five_voters(seed);
        // The majority depends on the leader, so it waits for a replacement.
        world.hosts.get_mut(&leader).expect("it runs").is_stopping = true;
        expect_replacement_of_the_leader(&mut world, leader);
    }
}

#[test]
fn a_drained_leader_does_not_hand_over_to_a_dead_voter() {
    for seed in seeds(3) {
        let (mut world, leader) = three_of_five_voters(seed);
        let now = world.clock(&world.hosts[&leader]);
        let drain = ControlRequest::Change(TopologyChange::SetLeaving { node: id(leader), is_leaving: true });
        world.hosts.get_mut(&leader).expect("it runs").control.submit(now, 1, drain);
        world.run_for(Duration::from_secs(1));
        expect_replacement_of_the_leader(&mut world, leader);
    }
}

#[test]
fn stops_in_quick_succession_keep_a_majority_of_the_voters() {
    // With this seed, a node asks while the voters change.
    for seed in [703_978_270].into_iter().chain(seeds(larder_testing::runs(8))) {
        let mut world = ControlPlaneCluster::with_six_nodes(random_from(seed));
        let mut nodes: Vec<u8> = (1..=6).collect();
        // In this order, each stopping leader hands over to the node that stops next.
        nodes.sort_by_key(|node| world.hosts[node].control.me.number);
        for node in nodes {
            world.hosts.get_mut(&node).expect("it runs").is_stopping = true;
            let until = world.now + Duration::from_secs(30);
            world.run_until("it may stop", |world| world.hosts[&node].may_stop || world.now > until);
            assert!(world.hosts[&node].may_stop, "node {node} is still waiting");
            let exit_delay = world.random.below(400) as u64;
            world.run_for(Duration::from_millis(exit_delay));
            world.crash(node);
            world.join(10 + node);
        }
        world.run_until("all nodes are replaced", |world| world.is_at_rest(6, 1));
    }
}

#[test]
fn placement_by_hand_waits_until_all_nodes_can_read_it() {
    let mut world = ControlPlaneCluster::create(Random::new(3), 0);
    world.run_until("one node serves", |world| world.is_at_rest(1, 0));
    let me = id(1);
    let slots = || std::iter::once(Slot::all().next().expect("there are slots")).collect();
    let place = |world: &mut ControlPlaneCluster, number| {
        let change = TopologyChange::PlaceSlots { slots: slots(), primary: me, may_move: true };
        let now = world.now;
        let host = world.hosts.get_mut(&1).expect("it runs");
        host.control.submit(now, number, ControlRequest::Change(change));
        world.run_until("there is an outcome", |world| world.settled.contains_key(&number));
        world.settled[&number].clone()
    };
    // Its incarnation is that of an earlier version.
    let reason = format!(
        "node {me} runs an earlier version of Larder, which does not support manual slot placement: upgrade it first"
    );
    assert_eq!(place(&mut world, 1), ChangeOutcome::Refused(reason));
    world.crash(1);
    world.restart(1);
    world.run_until("it serves again", |world| world.is_at_rest(1, 0));
    assert!(matches!(place(&mut world, 2), ChangeOutcome::Applied(_)));
}
