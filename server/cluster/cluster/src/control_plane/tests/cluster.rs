//! The simulated cluster: its network, the starts and ends of its processes, and the check for two writers.
//!
//! Time jumps from one event to the next, so a quiet second is cheap.

use super::host::{Host, HostInput};
use super::{ms, secs};
use crate::bus::{self, ChangeOutcome, Message};
use crate::consensus::MemberId;
use crate::consensus::journal::simulated::SimulatedDisk;
use crate::consensus::journal::{Journal, JournalOwner, JournalStart, RecoveredLog};
use crate::control_plane::{ControlPlane, ControlRequest, LocalNode};
use crate::id::{Id, ShardId};
use crate::orchestrator::OrchestratorSettings;
use crate::topology::{NodeEndpoint, NodeFacts, Shard, Topology, TopologyChange};
use larder_testing::Random;
use larder_wire::slot::Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const CLUSTER: Id = Id::new([99; 20]);

/// Nodes whose names differ by a multiple of this have the same address.
const ADDRESSES: Node = 1000;

/// The round trip of a healthy network.
pub(super) const LOCAL_ROUND_TRIP: Duration = ms(2);

/// A throttled process runs for the first time in each period of the second.
const THROTTLED_RUN: Duration = ms(20);
const THROTTLED_PERIOD: Duration = ms(220);

/// The name of a node in a test.
pub(super) type Node = u16;

pub(super) fn id(node: Node) -> Id {
    let mut bytes = [1; 20];
    bytes[..2].copy_from_slice(&node.to_be_bytes());
    Id::new(bytes)
}

pub(super) fn node_of(id: Id) -> Node {
    Node::from_be_bytes([id.bytes()[0], id.bytes()[1]])
}

enum SimulationEvent {
    /// The input arrives from this node.
    Arrival(Node, HostInput),
    Wake,
    /// A node that is not a member yet asks to join.
    JoinAttempt,
}

/// The work of one node.
#[derive(Default)]
pub(super) struct WorkMeter {
    pub node: Node,
    pub sent: u64,
    pub received: u64,
    pub bytes_sent: u64,
    pub cpu: Duration,
}

pub(super) struct SimulatedCluster {
    pub random: Random,
    pub now: Duration,
    pub hosts: BTreeMap<Node, Host>,
    /// The disks and the Raft numbers of nodes that do not run.
    pub down: BTreeMap<Node, (SimulatedDisk, u64)>,
    /// Nodes that are about to join.
    pub joining: BTreeMap<Node, NodeFacts>,
    /// Messages from the first node of a pair to the second are lost.
    pub cuts: BTreeSet<(Node, Node)>,
    pub round_trip: Duration,
    /// The percentage of messages that are lost, or are late by seconds.
    pub loss: usize,
    pub is_throttled: bool,
    pub checks_writers: bool,
    pub meter: Option<WorkMeter>,
    pub outcomes: BTreeMap<u64, ChangeOutcome>,
    /// What a failing test prints.
    pub history: Vec<String>,
    seed: u64,
    /// Nodes whose process has ended while their machine runs.
    refusing: BTreeSet<Node>,
    events: BTreeMap<(Duration, u64), (Node, SimulationEvent)>,
    last_event: u64,
    last_request: u64,
}

impl SimulatedCluster {
    /// Starts the nodes 1 to `nodes`. Several nodes start with shards and voters, as if they had joined before.
    pub fn start(seed: u64, nodes: Node, replicas: u8) -> SimulatedCluster {
        let mut world = SimulatedCluster {
            random: Random::new(seed),
            now: secs(5),
            hosts: BTreeMap::new(),
            down: BTreeMap::new(),
            joining: BTreeMap::new(),
            cuts: BTreeSet::new(),
            round_trip: LOCAL_ROUND_TRIP,
            loss: 0,
            is_throttled: false,
            checks_writers: true,
            meter: None,
            outcomes: BTreeMap::new(),
            history: Vec::new(),
            seed,
            refusing: BTreeSet::new(),
            events: BTreeMap::new(),
            last_event: 0,
            last_request: 0,
        };
        let all: Vec<(Node, NodeFacts)> = (1..=nodes).map(|node| (node, world.new_facts(node))).collect();
        let state = founding_topology(if nodes > 1 { &all[..] } else { &[] }, replicas).encode();
        let voters: BTreeSet<MemberId> = (1..=u64::from((nodes - 1) | 1).min(7)).map(MemberId).collect();
        for (node, facts) in all {
            let start = JournalStart::Found { voters: voters.clone(), state: state.clone() };
            world.start_empty(node, node.into(), facts, start);
        }
        world
    }

    /// Starts shards with a replica each, and waits until they serve. The first nodes vote.
    pub fn serving(seed: u64, nodes: Node) -> SimulatedCluster {
        let mut world = SimulatedCluster::start(seed, nodes, 1);
        world.run_until("all nodes serve", |world| world.is_at_rest(nodes, 1));
        world
    }

    // --- processes

    fn new_facts(&mut self, node: Node) -> NodeFacts {
        let incarnation = self.random.next();
        let address = NodeEndpoint { host: format!("h{}", node % ADDRESSES), port: 6379, bus_port: 16379 };
        NodeFacts { address, incarnation, is_witness: false, weight: 100, zone: String::new(), client_ports: None }
    }

    fn start_empty(&mut self, node: Node, number: u64, facts: NodeFacts, start: JournalStart) {
        let journal = Journal::create(SimulatedDisk::default(), owner(node, number), start).expect("there is room");
        self.start_process(LocalNode { node: id(node), number, facts }, journal, false);
    }

    fn start_process(&mut self, me: LocalNode, journal: (Journal<SimulatedDisk>, RecoveredLog), is_restart: bool) {
        let node = node_of(me.node);
        let control = ControlPlane::new(me, OrchestratorSettings::default(), journal).expect("the journal is valid");
        let clock_rate = 970 + self.random.below(61) as u32;
        self.hosts.insert(node, Host::new(self.now, control, clock_rate, is_restart));
        self.refusing.remove(&node);
        let startup = Duration::from_micros(1 + self.random.below_u64(50_000));
        self.pause(node, startup);
        self.wake(node, self.now + startup);
    }

    pub fn host(&mut self, node: Node) -> &mut Host {
        self.hosts.get_mut(&node).expect("the node runs")
    }

    pub fn join(&mut self, node: Node) {
        let facts = self.new_facts(node);
        self.joining.insert(node, facts);
        self.schedule(self.now, node, SimulationEvent::JoinAttempt);
    }

    /// Ends a process. Connections to it are refused.
    pub fn kill(&mut self, node: Node) {
        self.power_off(node);
        self.refusing.insert(node);
    }

    /// Ends a process with its machine, so that nothing answers.
    pub fn power_off(&mut self, node: Node) {
        let Some(host) = self.hosts.remove(&node) else { return };
        let number = host.control.me.number;
        let disk = host.control.journal.into_disk().crash(&mut self.random);
        self.down.insert(node, (disk, number));
    }

    pub fn restart(&mut self, node: Node) {
        let Some((disk, number)) = self.down.remove(&node) else { return };
        let journal = Journal::open(disk, owner(node, number)).expect("the journal was synced");
        let facts = self.new_facts(node);
        self.start_process(LocalNode { node: id(node), number, facts }, journal, true);
    }

    /// Kills a node, and starts one with an empty folder at its address.
    pub fn replace(&mut self, node: Node) {
        self.kill(node);
        self.join(node + ADDRESSES);
    }

    pub fn pause(&mut self, node: Node, time: Duration) {
        let until = self.now + time;
        self.host(node).paused_until = until;
        // This pause may replace a longer one.
        self.wake(node, until);
    }

    /// Submits a request on the leader, or else on any node. Returns its number in `outcomes`.
    pub fn submit(&mut self, request: ControlRequest) -> u64 {
        self.last_request += 1;
        let node = self.leader().or(self.hosts.keys().next().copied());
        if let Some(host) = node.and_then(|node| self.hosts.get_mut(&node)) {
            let clock = host.clock(self.now);
            host.control.submit(clock, self.last_request, request);
        }
        self.last_request
    }

    /// Recovers the control plane on the node with the newest log, as an operator does.
    pub fn recover(&mut self) {
        let newest = self.hosts.values_mut().max_by_key(|host| {
            let (term, index) = host.control.consensus.last_entry();
            (term.0, index.0)
        });
        newest.expect("one runs").control.recover(secs(1_800_000_000) + self.now).expect("it is a member");
    }

    // --- the network

    pub fn cut_link(&mut self, one: Node, other: Node) {
        self.cuts.extend([(one, other), (other, one)]);
    }

    /// Cuts all links between these nodes and the others.
    pub fn isolate(&mut self, group: &[Node]) {
        let all = self.hosts.keys().chain(self.down.keys()).chain(self.joining.keys());
        let others: Vec<Node> = all.copied().filter(|node| !group.contains(node)).collect();
        for other in others {
            group.iter().for_each(|node| self.cut_link(*node, other));
        }
    }

    pub fn are_linked(&self, one: Node, other: Node) -> bool {
        !self.cuts.contains(&(one, other)) && !self.cuts.contains(&(other, one))
    }

    fn send(&mut self, from: Node, to: Node, input: HostInput) {
        let half = self.round_trip.as_micros() as u64 / 2;
        let mut delay = Duration::from_micros(half - self.random.below_u64(half / 4));
        if self.random.below(100) < self.loss {
            if !self.random.once_in(4) {
                return;
            }
            delay += ms(self.random.below_u64(3000));
        }
        self.schedule(self.now + delay, to, SimulationEvent::Arrival(from, input));
    }

    fn deliver(&mut self, from: Node, to: Node, input: HostInput) {
        if self.cuts.contains(&(from, to)) {
            return;
        }
        if let Some(host) = self.hosts.get_mut(&to) {
            host.enqueue(input);
            if let Some(meter) = self.meter.as_mut().filter(|meter| meter.node == to) {
                meter.received += 1;
            }
            return self.run_host(to);
        }
        match input {
            HostInput::Message(_, Message::ChangeOutcome { outcome: ChangeOutcome::Joined { number }, .. }) => {
                if let Some(facts) = self.joining.remove(&to) {
                    self.start_empty(to, number, facts, JournalStart::Join);
                }
            }
            // The control plane does not learn of the connections that leases open.
            HostInput::Message(_, Message::Lease(_)) | HostInput::Refusal(_) => {}
            HostInput::Message(..) if self.refusing.contains(&to) => self.send(to, from, HostInput::Refusal(id(to))),
            HostInput::Message(..) => {}
        }
    }

    // --- events

    fn schedule(&mut self, at: Duration, node: Node, event: SimulationEvent) {
        self.last_event += 1;
        self.events.insert((at, self.last_event), (node, event));
    }

    /// Lets a node run at this time, unless it will before.
    fn wake(&mut self, node: Node, at: Duration) {
        let now = self.now;
        let host = self.host(node);
        if host.wake_at <= now || at < host.wake_at {
            host.wake_at = at;
            self.schedule(at, node, SimulationEvent::Wake);
        }
    }

    fn try_to_join(&mut self, node: Node) {
        let Some(facts) = self.joining.get(&node).cloned() else { return };
        let at = self.random.below(self.hosts.len().max(1));
        if let Some(via) = self.hosts.keys().nth(at).copied() {
            let change = TopologyChange::Join { node: id(node), number: None, facts };
            self.send(node, via, HostInput::Message((id(node), 0), Message::Propose { number: 7, change }));
        }
        self.schedule(self.now + ms(500), node, SimulationEvent::JoinAttempt);
    }

    /// When a node gets the processor; now if it has it.
    fn runs_at(&self, node: Node) -> Duration {
        let at = self.now.max(self.hosts[&node].paused_until);
        if !self.is_throttled {
            return at;
        }
        let phase = (at + ms(37) * u32::from(node)).as_nanos() % THROTTLED_PERIOD.as_nanos();
        let phase = Duration::from_nanos(phase as u64);
        if phase < THROTTLED_RUN { at } else { at + THROTTLED_PERIOD - phase }
    }

    /// The replicas that replicate from a node.
    fn followers(&self, node: Node) -> BTreeSet<Id> {
        let primary = &self.hosts[&node];
        let follows = |replica: &Id| {
            let host = self.hosts.get(&node_of(*replica));
            host.is_some_and(|host| host.is_registered_in(primary.leases.topology()))
                && self.are_linked(node, node_of(*replica))
        };
        let replicas = primary.led_shard().into_iter().flat_map(|(_, shard)| shard.replicas.iter().copied());
        replicas.filter(follows).collect()
    }

    fn run_host(&mut self, node: Node) {
        let now = self.now;
        let runs_at = self.runs_at(node);
        if runs_at > now {
            return self.wake(node, runs_at);
        }
        let followers = if self.hosts[&node].is_review_due(now) { self.followers(node) } else { BTreeSet::new() };
        let began = self.meter.as_ref().filter(|meter| meter.node == node).map(|_| Instant::now());
        let output = self.host(node).run(now, &followers);
        if let (Some(meter), Some(began)) = (&mut self.meter, began) {
            meter.sent += output.messages.len() as u64;
            meter.bytes_sent += output.messages.iter().map(|(_, it)| bus::encode(it).len() as u64).sum::<u64>();
            meter.cpu += began.elapsed();
        }
        if output.has_new_claim && self.checks_writers {
            self.check_writers(node);
        }
        self.wake(node, output.due_at);
        self.outcomes.extend(output.outcomes);
        let sender = (id(node), self.hosts[&node].control.me.number);
        for (to, message) in output.messages {
            self.send(node, node_of(to), HostInput::Message(sender, message));
        }
    }

    /// Checks that no other node, paused or not, may accept writes for the shard or for a slot of this one.
    fn check_writers(&self, node: Node) {
        let host = &self.hosts[&node];
        let Some(shard) = host.served_shard(self.now) else { return };
        for (other, rival) in self.hosts.iter().filter(|(other, _)| **other != node) {
            let Some(rival_shard) = rival.served_shard(self.now) else { continue };
            assert_ne!(shard, rival_shard, "nodes {node} and {other} serve the same shard");
            if host.leases.topology().epoch() != rival.leases.topology().epoch() {
                let is_shared =
                    |slot: &Slot| host.accepts_writes(shard, *slot) && rival.accepts_writes(rival_shard, *slot);
                assert_eq!(Slot::all().find(is_shared), None, "nodes {node} and {other} accept writes for one slot");
            }
        }
    }

    pub fn run_for(&mut self, time: Duration) {
        let until = self.now + time;
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= until) {
            let ((at, _), (node, event)) = entry.remove_entry();
            self.now = at;
            match event {
                SimulationEvent::Arrival(from, input) => self.deliver(from, node, input),
                SimulationEvent::JoinAttempt => self.try_to_join(node),
                SimulationEvent::Wake if self.hosts.get(&node).is_some_and(|host| host.wake_at == at) => {
                    self.run_host(node);
                }
                SimulationEvent::Wake => {}
            }
        }
        self.now = until;
    }

    /// Runs until a condition holds. Returns how long that took.
    #[track_caller]
    pub fn run_until(&mut self, what: &str, condition: impl Fn(&SimulatedCluster) -> bool) -> Duration {
        let began = self.now;
        while !condition(self) {
            assert!(self.now - began < secs(120), "never happened: {what}");
            self.run_for(ms(10));
        }
        self.now - began
    }

    // --- state

    pub fn leader(&self) -> Option<Node> {
        let leaders = self.hosts.iter().filter(|(_, host)| host.control.is_leader());
        leaders.max_by_key(|(_, host)| host.control.raft_status().term.0).map(|(node, _)| *node)
    }

    /// The newest topology of any running node.
    pub fn topology(&self) -> &Topology {
        let all = self.hosts.values().map(|host| host.control.topology());
        all.max_by_key(|topology| topology.epoch()).expect("one runs")
    }

    /// The primary and the epoch of each shard.
    pub fn primaries(&self) -> Vec<(Node, u64)> {
        self.topology().shards().values().map(|shard| (node_of(shard.primary), shard.epoch)).collect()
    }

    /// The node that accepts writes for each shard that has one.
    pub fn writers(&self) -> BTreeMap<ShardId, Node> {
        self.hosts.iter().filter_map(|(node, host)| Some((host.served_shard(self.now)?, *node))).collect()
    }

    /// Whether all nodes have the same topology, every slot is served, all replicas are in sync, and nothing moves.
    pub fn is_at_rest(&self, nodes: Node, replicas: usize) -> bool {
        self.is_at_rest_with(nodes, usize::from(nodes) / (replicas + 1), replicas)
    }

    /// Like [`SimulatedCluster::is_at_rest`], with this many shards that have at least so many replicas.
    pub fn is_at_rest_with(&self, nodes: Node, shards: usize, replicas: usize) -> bool {
        let nodes = usize::from(nodes);
        if self.hosts.len() != nodes || !self.joining.is_empty() {
            return false;
        }
        let topology = self.topology();
        let is_whole =
            |shard: &Shard| shard.replicas.len() >= replicas && shard.in_sync.len() == shard.replicas.len() + 1;
        let is_current =
            |host: &Host| host.leases.topology().epoch() == topology.epoch() && host.is_registered_in(topology);
        topology.nodes().len() == nodes
            && topology.shards().len() == shards
            && topology.moves().is_empty()
            && topology.nodes().values().all(|node| node.shard.is_some() && !node.is_leaving)
            && topology.shards().values().all(is_whole)
            && self.hosts.values().all(is_current)
            && self.writers().len() == topology.shards().len()
            && topology.slots().owners().iter().all(Option::is_some)
    }
}

impl Drop for SimulatedCluster {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        eprintln!("failed at {:?} with the seed {}, after:", self.now, self.seed);
        self.history.iter().for_each(|line| eprintln!("  {line}"));
        for (node, host) in self.hosts.iter().take(16) {
            let control = &host.control;
            eprintln!("node {node} ({}), at {:?}: {:?}", id(*node), host.clock(self.now), control.raft_status());
            eprintln!(
                "  epoch {}, lease {:?}, {:?}",
                control.topology().epoch(),
                host.leases.lease(),
                control.members()
            );
        }
        if !self.hosts.is_empty() {
            eprintln!("{:?}\n{:?}", self.topology().shards(), self.topology().slots().slot_counts());
        }
    }
}

fn owner(node: Node, number: u64) -> JournalOwner {
    JournalOwner { cluster: CLUSTER, node: id(node), member: MemberId(number) }
}

/// A topology in which consecutive nodes form shards and are in sync. The leader assigns the slots.
fn founding_topology(nodes: &[(Node, NodeFacts)], replicas: u8) -> Topology {
    let mut topology = Topology::default();
    let mut apply = |change: TopologyChange| topology.apply(1, &change).expect("it fits");
    apply(TopologyChange::FoundCluster { cluster: CLUSTER, first: 1, replicas_wanted: replicas });
    for (node, facts) in nodes {
        apply(TopologyChange::Join { node: id(*node), number: (*node == 1).then_some(1), facts: facts.clone() });
    }
    for (members, shard) in nodes.chunks_exact(usize::from(replicas) + 1).zip(1..) {
        let replicas: Vec<Id> = members[1..].iter().map(|(node, _)| id(*node)).collect();
        apply(TopologyChange::NewShard { primary: id(members[0].0), replicas: replicas.clone() });
        for node in replicas {
            apply(TopologyChange::SetInSync { shard: ShardId(shard), epoch: 1, node, data_epoch: 1, is_in: true });
        }
    }
    topology
}
