//! The simulated cluster.

mod events;
mod invariants;
mod leases;

use super::super::{MemberNumbers, NodeReport, Orchestrator, OrchestratorSettings, ProposedChange, VoterChange};
use crate::id::{Id, ShardId};
use crate::node_state::{CopyPosition, NodeState, StopIntent};
use crate::shard_lease::{LeaseView, ShardLeases};
use crate::topology::{NodeEndpoint, NodeFacts, Shard, Topology, TopologyChange};
use larder_testing::Random;
use larder_wire::slot::Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The time between two steps.
const STEP: Duration = Duration::from_millis(50);

/// Steps between two reports of a node.
const REPORT_EVERY: u64 = 5;

/// Every cluster must become stable within this many steps.
const REST_STEPS_MAX: usize = 60_000;

/// A cluster is stable after this many steps without a change.
const REST_STEPS: usize = 80;

pub(super) struct World {
    random: Random,
    now: Duration,
    /// The topology at the end of the log.
    truth: Arc<Topology>,
    index: u64,
    members: MemberNumbers,
    /// The new voters, during a change. Until a majority of them is reachable,
    /// decisions need a majority of both sets.
    joint: Option<BTreeSet<u64>>,
    leader: Option<(Id, Orchestrator)>,
    /// The messages about leases, by the step in which they arrive.
    in_flight: BTreeMap<u64, Vec<leases::Envelope>>,
    /// When the next election may succeed.
    election: Duration,
    nodes: BTreeMap<Id, SimulatedNode>,
    /// The nodes that have had each Raft number. The topology would search all nodes.
    ids_by_number: BTreeMap<u64, Id>,
    /// When each node last reported.
    last_reports: BTreeMap<Id, Duration>,
    /// The writes that were acknowledged at `quorum`.
    acknowledged: BTreeMap<ShardId, Vec<u64>>,
    /// The shards and epochs whose primary is known to have all of them.
    checked: BTreeSet<(ShardId, u64)>,
    next_write: u64,
    next_node: u64,
    /// No nodes are added beyond this number. Otherwise the cluster would keep growing.
    nodes_max: usize,
    stats: SimulationStats,
}

/// Counts of what has happened.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SimulationStats {
    pub steps: u64,
    pub changes: u64,
    pub refused: u64,
    pub moved: usize,
    pub promotions: u64,
    pub elections: u64,
    pub acknowledged: u64,
    /// How often all members that could become primary were lost.
    pub losses: u64,
}

impl fmt::Display for SimulationStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SimulationStats { steps, changes, refused, moved, promotions, elections, acknowledged, losses: _ } = self;
        write!(
            f,
            "{steps} steps, {changes} changes, {refused} rejected ones, {moved} slots moved, {promotions} \
             promotions, {elections} elections, {acknowledged} writes acknowledged at quorum"
        )
    }
}

struct SimulatedNode {
    is_alive: bool,
    /// Nodes can only reach nodes of the same group.
    group: u8,
    facts: NodeFacts,
    number: Option<u64>,
    /// The topology as this node knows it.
    view: Arc<Topology>,
    /// The voters as this node knows them; empty while they change.
    voters: BTreeSet<u64>,
    leases: ShardLeases,
    /// The latest epoch whose lease the node has given up.
    relinquished_epoch: u64,
    /// The speed of its clock, in thousandths.
    clock_rate: u32,
    hand_over_to: Option<Id>,
    /// The writes of its shard, and the primary they come from.
    writes: Vec<u64>,
    source: Option<(ShardId, u64, u64)>,
    /// Whether the node has discarded its data and is still receiving that of its primary.
    is_loading: bool,
    /// Replicas that must acknowledge writes, although the topology does not list them as in sync yet.
    required_acks: BTreeSet<Id>,
    /// Slots that this node no longer serves because it has handed them over, with the
    /// index at which their moves started.
    fenced: BTreeMap<Slot, u64>,
    reports_at: u64,
    /// When the node ends at the latest, if it is stopping.
    stops_at: Option<Duration>,
}

impl SimulatedNode {
    fn state(&self, now: Duration) -> NodeState {
        let position = CopyPosition { offset: self.writes.len() as u64, ..CopyPosition::default() };
        let intent = match self.stops_at {
            None => StopIntent::Stays,
            // As in the control plane, nodes that stop together first learn of each other.
            Some(at) if at.saturating_sub(now) > Duration::from_secs(9) => StopIntent::Stops,
            Some(_) => StopIntent::Vacates,
        };
        NodeState { position, is_loading: self.is_loading, intent, ..NodeState::default() }
    }
}

impl World {
    /// Creates the nodes of a new cluster.
    pub fn new(seed: u64, nodes: usize, replicas: u8) -> World {
        let first = nodes.min(3) as u64;
        let mut world = World {
            random: Random::new(seed ^ 0x5eed),
            now: Duration::from_secs(1),
            truth: Arc::default(),
            index: 0,
            members: MemberNumbers { voters: (1..=first).collect(), ..MemberNumbers::default() },
            joint: None,
            leader: None,
            in_flight: BTreeMap::new(),
            election: Duration::ZERO,
            nodes: BTreeMap::new(),
            ids_by_number: BTreeMap::new(),
            last_reports: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            checked: BTreeSet::new(),
            next_write: 0,
            next_node: 0,
            nodes_max: nodes + nodes / 10 + 12,
            stats: SimulationStats::default(),
        };
        world.commit(&TopologyChange::FoundCluster { cluster: Id::new([1; 20]), first, replicas_wanted: replicas });
        for number in 1..=nodes as u64 {
            let id = world.add_node();
            if number <= first {
                world.node(id).number = Some(number);
            }
        }
        world
    }

    fn node(&mut self, id: Id) -> &mut SimulatedNode {
        self.nodes.get_mut(&id).expect("the node exists")
    }

    pub fn stats(&self) -> SimulationStats {
        self.stats
    }

    pub fn add_node(&mut self) -> Id {
        self.add(false, None)
    }

    /// Removes a node for good, and adds a new one with the same address.
    pub fn replace(&mut self, id: Id) -> Id {
        self.kill(id);
        let address = self.nodes.remove(&id).map(|node| node.facts.address);
        self.add(false, address)
    }

    pub fn add_witness(&mut self) -> Id {
        self.add(true, None)
    }

    /// Adds a node whose registration is always rejected.
    pub fn add_rejected_node(&mut self) {
        let id = self.add_node();
        self.node(id).facts.weight = 0;
    }

    fn add(&mut self, is_witness: bool, address: Option<NodeEndpoint>) -> Id {
        self.next_node += 1;
        let mut bytes = [0; 20];
        bytes[..8].copy_from_slice(&self.random.next().to_be_bytes());
        bytes[8..16].copy_from_slice(&self.next_node.to_be_bytes());
        let id = Id::new(bytes);
        let port = self.next_node as u16;
        let address = address.unwrap_or(NodeEndpoint { host: "10.0.0.1".into(), port, bus_port: 10_000 + port });
        let zone = ["a", "b", "c"][self.random.below(3)].to_owned();
        let facts = NodeFacts { address, incarnation: 1, is_witness, weight: 100, zone, client_ports: None };
        let clock_rate = 970 + self.random.below(61) as u32;
        let node = SimulatedNode {
            is_alive: true,
            group: 0,
            facts,
            number: None,
            view: Arc::default(),
            voters: BTreeSet::new(),
            leases: ShardLeases::new(leases::clock_at(self.now, clock_rate), (id, 1), false),
            relinquished_epoch: 0,
            clock_rate,
            hand_over_to: None,
            writes: Vec::new(),
            source: None,
            is_loading: false,
            required_acks: BTreeSet::new(),
            fenced: BTreeMap::new(),
            reports_at: self.random.next() % REPORT_EVERY,
            stops_at: None,
        };
        self.nodes.insert(id, node);
        id
    }

    fn reaches(&self, one: Id, other: Id) -> bool {
        let (one, other) = (self.nodes.get(&one), self.nodes.get(&other));
        let up = |node: Option<&SimulatedNode>| node.is_some_and(|node| node.is_alive);
        up(one) && up(other) && one.map(|node| node.group) == other.map(|node| node.group)
    }

    /// Finds a node by its Raft number. A founding node may not have registered yet.
    fn numbered(&self, number: u64) -> Option<Id> {
        let first = || self.nodes.iter().find(|(_, node)| node.number == Some(number)).map(|(id, _)| *id);
        let has_number = |id: &Id| self.truth.node(*id).is_some_and(|node| node.number == number);
        self.ids_by_number.get(&number).copied().filter(has_number).or_else(first)
    }

    /// Whether a node can reach a majority of the voters.
    fn has_majority(&self, id: Id) -> bool {
        let most = |voters: &BTreeSet<u64>| {
            let voting = voters.iter().filter_map(|number| self.numbered(*number));
            2 * voting.filter(|voter| self.reaches(id, *voter)).count() > voters.len()
        };
        most(&self.members.voters) && self.joint.as_ref().is_none_or(most)
    }

    /// Proposes a change. Returns whether the leader was reachable and could commit it.
    fn propose(&mut self, from: Id, change: &TopologyChange) -> bool {
        let leader = self.leader.as_ref().map(|(id, _)| *id);
        let is_reachable = leader.is_some_and(|leader| self.reaches(from, leader) && self.has_majority(leader));
        if is_reachable {
            self.commit(change);
        }
        is_reachable
    }

    fn commit(&mut self, change: &TopologyChange) {
        self.index += 1;
        self.check_detach(change);
        match Arc::make_mut(&mut self.truth).apply(self.index, change) {
            Ok(()) => {
                if let TopologyChange::Detach { shard, .. } = change {
                    // The other members may have died just now.
                    self.allow_loss(*shard);
                }
                if let TopologyChange::Join { node, .. } = change {
                    self.ids_by_number.insert(self.truth.nodes()[node].number, *node);
                }
                self.stats.changes += 1;
                self.stats.promotions += u64::from(matches!(change, TopologyChange::Promote { .. }));
                if let TopologyChange::EndMove { slots, .. } = change {
                    self.stats.moved += slots.len();
                }
            }
            Err(_) => self.stats.refused += 1,
        }
    }

    /// Simulates one step.
    pub fn step(&mut self) {
        self.now += STEP;
        self.stats.steps += 1;
        self.elect();
        self.spread();
        self.renew_leases();
        self.report();
        self.lead();
        let ids: Vec<Id> = self.nodes.keys().copied().collect();
        for id in ids {
            if self.nodes[&id].is_alive {
                self.serve(id);
                self.continue_stop(id);
            }
        }
        self.check_owners();
    }

    /// Begins a planned stop, which takes ten seconds at most.
    pub fn stop(&mut self, id: Id) {
        let until = self.now + Duration::from_secs(10);
        self.node(id).stops_at.get_or_insert(until);
    }

    /// A stopping node ends once it has no shard or is out of time.
    fn continue_stop(&mut self, id: Id) {
        let node = &self.nodes[&id];
        let Some(until) = node.stops_at else { return };
        if self.now >= until || !node.view.is_primary(id) {
            self.kill(id);
        }
    }

    pub fn is_running(&self, id: Id) -> bool {
        self.nodes[&id].is_alive
    }

    /// Keeps the leader if it has a majority, or elects a new one after a while.
    fn elect(&mut self) {
        let leads = self.leader.as_ref().is_some_and(|(id, _)| self.has_majority(*id));
        if leads {
            return;
        }
        if self.leader.take().is_some() {
            self.election = self.now + STEP * (8 + self.random.below(12) as u32);
        }
        if self.now < self.election {
            return;
        }
        let voters: Vec<Id> = self.members.voters.iter().filter_map(|number| self.numbered(*number)).collect();
        let fit: Vec<Id> = voters.into_iter().filter(|id| self.has_majority(*id)).collect();
        if !fit.is_empty() {
            self.stats.elections += 1;
            let id = fit[self.random.below(fit.len())];
            self.leader = Some((id, Orchestrator::new(self.now, OrchestratorSettings::default())));
        }
    }

    /// Copies the log to the nodes that the leader reaches, to some of them late.
    fn spread(&mut self) {
        let Some(leader) = self.leader.as_ref().map(|(id, _)| *id) else { return };
        let voters = if self.joint.is_some() { BTreeSet::new() } else { self.members.voters.clone() };
        let view = LeaseView::new(self.truth.clone(), voters.clone());
        let group = self.nodes[&leader].group;
        for (id, node) in &mut self.nodes {
            let is_behind = node.view.epoch() != self.truth.epoch() || node.voters != voters;
            if is_behind && node.is_alive && node.group == group && (*id == leader || self.random.below(3) > 0) {
                node.view = self.truth.clone();
                node.voters.clone_from(&voters);
                node.leases.set_view(node.clock(self.now), view.clone());
            }
        }
    }

    /// Lets nodes register and report.
    fn report(&mut self) {
        let Some(leader) = self.leader.as_ref().map(|(id, _)| *id) else { return };
        let due = self.nodes.iter().filter(|(_, node)| node.reports_at == self.stats.steps % REPORT_EVERY);
        let due: Vec<Id> = due.map(|(id, _)| *id).filter(|id| self.reaches(*id, leader)).collect();
        for id in due {
            let node = &self.nodes[&id];
            if self.truth.node(id).is_none_or(|known| known.facts != node.facts) {
                self.propose(id, &TopologyChange::Join { node: id, number: node.number, facts: node.facts.clone() });
                continue;
            }
            self.last_reports.insert(id, self.now);
            let report = NodeReport {
                node: id,
                incarnation: node.facts.incarnation,
                epoch: node.view.epoch(),
                contact: node.leases.primary_contact(node.clock(self.now)),
                state: node.state(self.now),
            };
            let Some((_, orchestrator)) = &mut self.leader else { return };
            let reply = orchestrator.handle_report(self.now, &self.truth, &self.members, report);
            // Some replies are lost.
            if self.random.below(10) > 0 {
                self.node(id).hand_over_to = reply.hand_over_to;
            }
        }
    }

    /// The leader makes its decisions.
    fn lead(&mut self) {
        if !self.leader.as_ref().is_some_and(|(id, _)| self.has_majority(*id)) {
            return;
        }
        if let Some(voters) = self.joint.take() {
            (self.members.voters, self.members.is_changing) = (voters, false);
        }
        let Some((id, orchestrator)) = &mut self.leader else { return };
        let id = *id;
        let proposed = orchestrator.decide(self.now, &self.truth, &self.members);
        for change in proposed {
            match change {
                ProposedChange::Change(change) => drop(self.propose(id, &change)),
                ProposedChange::Voters(change) => self.change_voters(change),
            }
        }
    }

    fn change_voters(&mut self, change: VoterChange) {
        let VoterChange { promote, demote, add, remove } = change;
        // If the only vote went to a node that was lost for good just now, the cluster would be lost, too.
        let is_there = |number: &u64| self.numbered(*number).is_some_and(|id| self.nodes.contains_key(&id));
        if !promote.iter().all(is_there) {
            return;
        }
        let MemberNumbers { voters, learners, .. } = &mut self.members;
        let mut voters = voters.clone();
        assert!(
            promote.is_subset(learners) && demote.is_subset(&voters),
            "only learners are promoted and only voters demoted"
        );
        learners.extend(add);
        learners.retain(|number| !remove.contains(number) && !promote.contains(number));
        voters.extend(promote.iter().copied());
        voters.retain(|number| !demote.contains(number));
        learners.extend(demote.iter().copied());
        let reported = |number: &u64| self.truth.node_by_number(*number).is_some_and(|(id, _)| self.has_reported(id));
        if voters != self.members.voters {
            let living = voters.iter().filter(|number| reported(number)).count();
            assert!(2 * living > voters.len(), "a majority of the voters {voters:?} has not reported recently");
            (self.joint, self.members.is_changing) = (Some(voters), true);
        }
    }

    /// A node acts according to its role.
    fn serve(&mut self, id: Id) {
        let node = &self.nodes[&id];
        let view = node.view.clone();
        // A topology from before the last start gives the node no role.
        let known = view.node(id).filter(|known| known.facts.incarnation == node.facts.incarnation);
        let Some(shard_id) = known.and_then(|node| node.shard) else { return };
        let Some(shard) = view.shard(shard_id) else { return };
        if shard.primary != id {
            return self.follow(id, shard_id, shard.epoch, shard.primary);
        }
        if shard.epoch <= node.relinquished_epoch {
            return self.settle_hand_over(id, shard_id, shard);
        }
        if node.served_shard(self.now).is_none() {
            return;
        }
        let source = (shard_id, shard.epoch, node.facts.incarnation);
        if node.source != Some(source) {
            let is_same_shard = node.source.is_some_and(|before| before.0 == shard_id);
            let node = self.node(id);
            node.source = Some(source);
            node.required_acks.clear();
            if !is_same_shard {
                node.writes.clear();
            }
        }
        self.check_writes(id, shard_id, shard.epoch);
        self.update_replicas(id, shard_id, &view);
        self.write(id, shard_id, &view);
        self.hand_slots_over(id, shard_id, &view);
        self.hand_shard_over(id, shard_id, &view);
    }

    /// A replica copies the writes of its primary, if that one considers itself the primary.
    fn follow(&mut self, id: Id, shard: ShardId, epoch: u64, primary: Id) {
        // A primary that has restarted has a new incarnation. It has nothing to copy until it gets a lease.
        let source = self
            .nodes
            .get(&primary)
            .and_then(|node| node.source)
            .filter(|source| (source.0, source.1) == (shard, epoch));
        if source.is_none() || !self.reaches(id, primary) {
            // A partial copy is useless.
            self.node(id).is_loading = false;
            return;
        }
        let takes_nothing =
            if self.nodes[&id].is_loading { self.random.below(30) > 0 } else { self.random.below(4) == 0 };
        if takes_nothing {
            return;
        }
        let theirs = self.nodes[&primary].writes.clone();
        let node = &self.nodes[&id];
        if node.is_loading || theirs.starts_with(&node.writes) {
            let node = self.node(id);
            (node.writes, node.source, node.is_loading) = (theirs, source, false);
            return;
        }
        // The replica has writes that its primary lacks, so it must discard its data before a full resync.
        let known =
            node.view.node(id).filter(|_| node.view.shard(shard).is_some_and(|shard| shard.has_complete_copy(id)));
        if let Some(data_epoch) = known.map(|known| known.data_epoch) {
            self.propose(id, &TopologyChange::DiscardData { node: id, data_epoch });
            return;
        }
        let node = self.node(id);
        (node.source, node.is_loading) = (None, true);
        node.writes.clear();
    }

    /// Whether a replica has all writes of its primary.
    fn has_caught_up(&self, replica: Id, primary: Id) -> bool {
        let one = self.nodes.get(&primary);
        let other = self.nodes.get(&replica);
        let (Some(one), Some(other)) = (one, other) else { return false };
        other.source == one.source && other.writes.len() == one.writes.len()
    }

    /// Proposes replicas that have caught up as in sync, and the removal of unreachable ones.
    fn update_replicas(&mut self, id: Id, shard_id: ShardId, view: &Topology) {
        let Some(shard) = view.shard(shard_id) else { return };
        self.node(id).required_acks.retain(|replica| shard.replicas.contains(replica));
        for replica in shard.replicas.iter().copied() {
            let has_caught_up = self.reaches(id, replica) && self.has_caught_up(replica, id);
            let is_in_sync = shard.in_sync.contains(&replica);
            let data_epoch = view.node(replica).map_or(0, |node| node.data_epoch);
            let set = |is_in| TopologyChange::SetInSync {
                shard: shard_id,
                epoch: shard.epoch,
                node: replica,
                data_epoch,
                is_in,
            };
            if has_caught_up && !is_in_sync && !self.nodes[&id].required_acks.contains(&replica) {
                // From now on writes need its acknowledgement, whether or not this node
                // sees that the change was applied.
                self.node(id).required_acks.insert(replica);
                self.propose(id, &set(true));
            } else if has_caught_up && !is_in_sync && self.random.below(10) == 0 {
                self.propose(id, &set(true));
            } else if is_in_sync && !self.reaches(id, replica) && self.random.below(20) == 0 {
                self.propose(id, &set(false));
                self.node(id).required_acks.remove(&replica);
            }
        }
    }

    /// Accepts a write now and then, and acknowledges those that all in-sync members have.
    fn write(&mut self, id: Id, shard_id: ShardId, view: &Topology) {
        if self.random.below(8) == 0 && self.nodes[&id].hand_over_to.is_none() {
            self.next_write += 1;
            let write = self.next_write;
            self.node(id).writes.push(write);
        }
        let Some(shard) = view.shard(shard_id) else { return };
        let required_acks = &self.nodes[&id].required_acks;
        let source = self.nodes[&id].source;
        let held_by = |replica: &Id| {
            let node = &self.nodes.get(replica);
            node.filter(|node| node.source == source && self.reaches(id, *replica)).map_or(0, |node| node.writes.len())
        };
        let others = shard.in_sync.iter().chain(required_acks).filter(|other| **other != id);
        let held = others.map(held_by).min().unwrap_or(usize::MAX).min(self.nodes[&id].writes.len());
        if shard.has_quorum() && shard.in_sync.contains(&id) {
            let acknowledged = self.acknowledged.entry(shard_id).or_default();
            let known = acknowledged.len();
            if known < held {
                acknowledged.extend_from_slice(&self.nodes[&id].writes[known..held]);
                self.stats.acknowledged += (held - known) as u64;
            }
        }
    }

    /// Hands over moving slots after a while. The node stops serving them before it proposes the end of the move.
    fn hand_slots_over(&mut self, id: Id, shard_id: ShardId, view: &Topology) {
        if view.moves().is_empty() {
            return self.node(id).fenced.clear();
        }
        let moves: Vec<(Slot, u64, ShardId)> = view
            .moves()
            .iter()
            .filter(|(_, slot_move)| slot_move.from == shard_id)
            .map(|(slot, slot_move)| (*slot, slot_move.began, slot_move.to))
            .collect();
        let began = |slot: Slot| view.moves().get(&slot).map(|slot_move| slot_move.began);
        self.node(id).fenced.retain(|slot, since| began(*slot) == Some(*since));
        let mut ends: BTreeMap<(u64, ShardId), Vec<Slot>> = BTreeMap::new();
        for (slot, began, to) in moves {
            let is_reached = view.shard(to).is_some_and(|target| self.reaches(id, target.primary));
            if is_reached && self.random.below(3) == 0 {
                self.node(id).fenced.insert(slot, began);
                ends.entry((began, to)).or_default().push(slot);
            }
        }
        for ((began, to), slots) in ends {
            let (Some(from), Some(target)) = (view.shard(shard_id), view.shard(to)) else { continue };
            let slots = slots.into_iter().collect();
            self.propose(id, &TopologyChange::EndMove { slots, began, from_epoch: from.epoch, to_epoch: target.epoch });
        }
    }

    fn hand_shard_over(&mut self, id: Id, shard_id: ShardId, view: &Topology) {
        let Some(to) = self.nodes[&id].hand_over_to else { return };
        let Some(shard) = view.shard(shard_id) else { return };
        if self.has_caught_up(to, id) && shard.in_sync.contains(&to) {
            // The node accepts no more writes, whether or not it learns that the change was applied.
            let node = self.node(id);
            node.relinquished_epoch = shard.epoch;
            node.leases.relinquish(shard.epoch);
            self.settle_hand_over(id, shard_id, shard);
        }
    }

    /// After a primary has given up its lease, it proposes a promotion until there is a new epoch. That is the
    /// replica, or itself if the replica is not in sync.
    fn settle_hand_over(&mut self, id: Id, shard_id: ShardId, shard: &Shard) {
        let to = self.nodes[&id].hand_over_to.filter(|to| shard.in_sync.contains(to)).unwrap_or(id);
        self.propose(id, &TopologyChange::Promote { shard: shard_id, epoch: shard.epoch, node: to, forced: false });
    }

    /// Steps until nothing changes any more, and checks the final state.
    pub fn run_until_at_rest(&mut self, what: &str) {
        let mut rest = (self.stats.changes, 0);
        for _ in 0..REST_STEPS_MAX {
            self.step();
            let changes = self.stats.changes;
            rest = if rest.0 == changes { (rest.0, rest.1 + 1) } else { (changes, 0) };
            // A lease may have expired just now, if several replies in a row were lost. A lost node may not be removed
            // yet, and a busy replica may take longer to catch up.
            let is_in_sync = |shard: &Shard| shard.members().all(|id| shard.in_sync.contains(&id));
            let is_whole = self.serves_all()
                && self.truth.nodes().keys().all(|id| self.nodes.contains_key(id))
                && self.truth.shards().values().all(is_in_sync);
            if rest.1 >= REST_STEPS && (is_whole || rest.1 >= 4 * REST_STEPS) {
                return self.check_rest(what);
            }
        }
        panic!("{what}: not stable after {REST_STEPS_MAX} steps; {}", self.stats);
    }

    /// Whether every slot has a node that accepts writes.
    pub fn serves_all(&self) -> bool {
        let holding: BTreeSet<ShardId> = self.nodes.values().filter_map(|node| node.served_shard(self.now)).collect();
        self.truth.slots().iter().all(|(_, owner)| owner.is_some_and(|owner| holding.contains(&owner)))
    }

    /// Steps until a condition holds. Returns the number of steps.
    pub fn steps_until(&mut self, condition: impl Fn(&World) -> bool) -> usize {
        for steps in 1..REST_STEPS_MAX {
            self.step();
            if condition(self) {
                return steps;
            }
        }
        panic!("it never happened; {}", self.stats);
    }

    /// The numbers of slots of all shards that own any, in ascending order.
    pub fn shares(&self) -> Vec<usize> {
        let mut shares: Vec<usize> = self.truth.slots().slot_counts().into_values().collect();
        shares.sort_unstable();
        shares
    }

    /// The numbers of members of all shards, in ascending order.
    pub fn sizes(&self) -> Vec<usize> {
        let mut sizes: Vec<usize> = self.truth.shards().values().map(|shard| shard.members().count()).collect();
        sizes.sort_unstable();
        sizes
    }

    /// The nodes in the topology.
    pub fn ids(&self) -> Vec<Id> {
        self.truth.nodes().keys().copied().collect()
    }

    pub fn primaries(&self) -> Vec<Id> {
        self.truth.shards().values().map(|shard| shard.primary).collect()
    }

    pub fn voters(&self) -> usize {
        self.members.voters.len()
    }

    /// The number of slots in the shard of a node.
    pub fn slots_of(&self, id: Id) -> usize {
        let shard = self.truth.node(id).and_then(|node| node.shard);
        shard.map_or(0, |shard| self.truth.slots_of(shard).len())
    }
}
