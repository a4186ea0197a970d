//! The simulated cluster.

mod invariants;

use super::super::{
    MemberNumbers, NodeReport, Orchestrator, OrchestratorSettings, ProposedChange, ReportReply, VoterChange,
};
use crate::id::{Id, ShardId};
use crate::primary_lease::PrimaryLease;
use crate::slot_ranges::SlotRanges;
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
const REPORT_EVERY: u64 = 3;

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
    /// A former leader that has not noticed its loss of leadership, and until when.
    stale: Option<(Id, Orchestrator, Duration)>,
    /// When the next election may succeed.
    election: Duration,
    nodes: BTreeMap<Id, SimulatedNode>,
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
    lease: PrimaryLease,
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
    /// The position of the node in the stream of its shard.
    fn offset(&self) -> Option<u64> {
        (!self.is_loading).then_some(self.writes.len() as u64)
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
            stale: None,
            election: Duration::ZERO,
            nodes: BTreeMap::new(),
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
        let node = SimulatedNode {
            is_alive: true,
            group: 0,
            facts,
            number: None,
            view: Arc::default(),
            lease: PrimaryLease::default(),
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
        self.truth.node_by_number(number).map(|(id, _)| id).or_else(first)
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

    /// A stopping node asks the leader to take its slots, and ends once it has no shard or is out of time.
    fn continue_stop(&mut self, id: Id) {
        let node = &self.nodes[&id];
        let Some(until) = node.stops_at else { return };
        if self.now >= until || !node.view.is_primary(id) {
            return self.kill(id);
        }
        let incarnation = node.facts.incarnation;
        if self.leader.as_ref().is_some_and(|(leader, _)| self.reaches(id, *leader))
            && let Some((_, orchestrator)) = &mut self.leader
        {
            orchestrator.prepare_stop(self.now, &self.truth, &self.members, (id, incarnation));
            // After a refusal it waits for its deadline, which gives other events more time.
            let _ = orchestrator.fail_over(self.now, &self.truth, id, false);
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
        if let Some((id, orchestrator)) = self.leader.take() {
            self.election = self.now + STEP * (8 + self.random.below(12) as u32);
            self.stale = Some((id, orchestrator, self.now + 2 * (self.election - self.now)));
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
        let ids: Vec<Id> = self.nodes.keys().copied().collect();
        for id in ids {
            if self.reaches(id, leader) && (id == leader || self.random.below(3) > 0) {
                self.node(id).view = self.truth.clone();
            }
        }
    }

    /// Lets nodes register and report.
    fn report(&mut self) {
        let leader = self.leader.as_ref().map(|(id, _)| *id);
        self.stale.take_if(|(_, _, until)| *until < self.now);
        let ids: Vec<Id> = self.nodes.keys().copied().collect();
        for id in ids {
            let node = &self.nodes[&id];
            if self.stats.steps % REPORT_EVERY != node.reports_at {
                continue;
            }
            if !leader.is_some_and(|leader| self.reaches(id, leader)) {
                self.report_to_stale(id);
                continue;
            }
            let (facts, number, offset, epoch) = (node.facts.clone(), node.number, node.offset(), node.view.epoch());
            if self.truth.node(id).is_none_or(|known| known.facts != facts) {
                self.propose(id, &TopologyChange::Join { node: id, number, facts });
                continue;
            }
            self.last_reports.insert(id, self.now);
            let report = NodeReport {
                node: id,
                incarnation: facts.incarnation,
                epoch,
                offset,
                contact: None,
                stream_epoch: None,
            };
            let (now, truth) = (self.now, self.truth.clone());
            let reply = self.leader.as_mut().map(|(_, orchestrator)| orchestrator.handle_report(now, &truth, report));
            // Some replies are lost.
            if self.random.below(10) > 0 {
                let reply: ReportReply = reply.unwrap_or_default();
                let node = self.node(id);
                node.lease.renew(now, &reply, OrchestratorSettings::default().lease);
                node.hand_over_to = reply.hand_over_to;
            }
        }
    }

    /// A reachable former leader still replies, with what it knows.
    fn report_to_stale(&mut self, id: Id) {
        let Some(stale) = self.stale.as_ref().map(|(stale, _, _)| *stale).filter(|stale| self.reaches(id, *stale))
        else {
            return;
        };
        let (node, view) = (&self.nodes[&id], self.nodes[&stale].view.clone());
        let (incarnation, epoch, offset) = (node.facts.incarnation, node.view.epoch(), node.offset());
        let report = NodeReport { node: id, incarnation, epoch, offset, contact: None, stream_epoch: None };
        let now = self.now;
        let reply = self.stale.as_mut().map(|(_, orchestrator, _)| orchestrator.handle_report(now, &view, report));
        self.node(id).lease.renew(now, &reply.unwrap_or_default(), OrchestratorSettings::default().lease);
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
        orchestrator.confirm_leadership(self.now);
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
        if node.lease.has_relinquished(shard.epoch) {
            return self.settle_hand_over(id, shard_id, shard);
        }
        if node.lease.writable_shard(self.now, &view, id).is_none() {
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
            self.node(id).lease.relinquish(shard.epoch);
            self.settle_hand_over(id, shard_id, shard);
        }
    }

    /// After a primary has given up its lease, it proposes a promotion until there is a new epoch. That is the
    /// replica, or itself if the replica is not in sync.
    fn settle_hand_over(&mut self, id: Id, shard_id: ShardId, shard: &Shard) {
        let to = self.nodes[&id].hand_over_to.filter(|to| shard.in_sync.contains(to)).unwrap_or(id);
        self.propose(id, &TopologyChange::Promote { shard: shard_id, epoch: shard.epoch, node: to, forced: false });
    }

    /// Triggers a random event.
    pub fn random_event(&mut self) {
        let ids: Vec<Id> = self.nodes.keys().copied().collect();
        let id = ids[self.random.below(ids.len())];
        match self.random.below(29) {
            0..4 => self.kill(id),
            4..9 => self.restart_some(),
            9..11 => self.kill_leader(),
            11 => self.split(),
            12..15 => self.nodes.values_mut().for_each(|node| node.group = 0),
            15 | 16 if self.nodes.len() < self.nodes_max => drop(self.add_node()),
            17 => self.drain(id),
            18 => self.operate(&TopologyChange::SetLeaving { node: id, is_leaving: false }),
            19 if self.cluster_survives(id) => drop(self.replace(id)),
            21 | 22 => drop(self.place_slots(id)),
            23 => {
                let slots = self.random_slots();
                self.operate(&TopologyChange::ReleaseSlots { slots });
            }
            24 => {
                let primary = ids[self.random.below(ids.len())];
                self.replicate(id, primary);
            }
            25 => self.operate(&TopologyChange::PlaceAutomatically),
            26.. if self.nodes[&id].is_alive => self.stop(id),
            _ => self.forget(id),
        }
    }

    fn random_slots(&mut self) -> SlotRanges {
        let first = self.random.below(16_000);
        let len = self.random.below(384);
        Slot::all().skip(first).take(1 + len).collect()
    }

    /// An operator places some slots in the shard of a node.
    pub fn place_slots(&mut self, primary: Id) -> SlotRanges {
        let slots = self.random_slots();
        let may_assign = self.leader.as_ref().is_some_and(|(_, leader)| leader.may_assign_slots(self.now, &self.truth));
        if may_assign {
            self.operate(&TopologyChange::PlaceSlots { slots: slots.clone(), primary, may_move: true });
        }
        slots
    }

    /// An operator makes a node a replica.
    fn replicate(&mut self, node: Id, primary: Id) {
        if self.has_predecessor(node) {
            return;
        }
        let former = self.truth.node(node).and_then(|node| node.shard);
        self.operate(&TopologyChange::Replicate { node, primary });
        // The other members may have died just now.
        former.into_iter().for_each(|former| self.allow_loss(former));
    }

    /// Lets the cluster place everything again.
    pub fn place_automatically(&mut self) {
        self.steps_until(|world| world.leader.is_some());
        self.operate(&TopologyChange::PlaceAutomatically);
    }

    pub fn manual_slots(&self) -> &SlotRanges {
        self.truth.manual_slots()
    }

    /// The slots in the shard of a node.
    pub fn owned_by(&self, id: Id) -> SlotRanges {
        self.truth.node(id).and_then(|node| node.shard).map_or_else(SlotRanges::default, |id| self.truth.slots_of(id))
    }

    /// Whether a majority of the voters remains if this node is lost for good. Otherwise
    /// the whole cluster would be lost.
    fn cluster_survives(&self, id: Id) -> bool {
        let lives = |voter: &&u64| {
            let other = self.numbered(**voter).filter(|other| *other != id);
            other.and_then(|other| self.nodes.get(&other)).is_some_and(|node| node.is_alive)
        };
        let voters = &self.members.voters;
        let left = voters.iter().filter(lives).count();
        self.joint.is_none() && left + 1 >= voters.len() && 2 * left > voters.len()
    }

    fn operate(&mut self, change: &TopologyChange) {
        if let Some(leader) = self.leader.as_ref().map(|(id, _)| *id) {
            self.propose(leader, change);
        }
    }

    pub fn drain(&mut self, id: Id) {
        self.operate(&TopologyChange::SetLeaving { node: id, is_leaving: true });
    }

    /// Whether the cluster still knows an earlier node at the address of this one. While this one has no role, it shows that the
    /// earlier one is gone.
    fn has_predecessor(&self, id: Id) -> bool {
        let Some(node) = self.nodes.get(&id) else { return false };
        self.truth.nodes().iter().any(|(other, it)| *other != id && it.facts.address == node.facts.address)
    }

    /// Removes a drained node from the cluster.
    fn forget(&mut self, id: Id) {
        let is_drained = self.truth.node(id).is_some_and(|node| node.is_leaving && node.shard.is_none());
        let next_voters = self.joint.iter().flatten();
        let voters: Vec<u64> = self.members.voters.iter().chain(next_voters).copied().collect();
        let votes = self.truth.node(id).is_some_and(|node| voters.contains(&node.number));
        if is_drained
            && !votes
            && !self.has_predecessor(id)
            && self.leader.as_ref().is_some_and(|(leader, _)| *leader != id)
        {
            self.operate(&TopologyChange::Forget { node: id, forced: false });
            if self.truth.node(id).is_none() {
                self.nodes.remove(&id);
            }
        }
    }

    fn split(&mut self) {
        let ids: Vec<Id> = self.nodes.keys().copied().collect();
        for id in ids {
            let group = self.random.below(3) as u8 / 2;
            self.node(id).group = group;
        }
    }

    fn kill_leader(&mut self) {
        if let Some(id) = self.leader.as_ref().map(|(id, _)| *id) {
            self.kill(id);
        }
    }

    /// Kills a node. Its data is lost.
    pub fn kill(&mut self, id: Id) {
        self.leader.iter_mut().for_each(|(_, orchestrator)| orchestrator.note_gone(id));
        let node = self.node(id);
        node.is_alive = false;
        node.stops_at = None;
        node.writes.clear();
        (node.source, node.is_loading) = (None, false);
        if let Some(shard) = self.truth.node(id).and_then(|node| node.shard) {
            self.allow_loss(shard);
        }
    }

    /// If no member that could become primary is left, the acknowledged writes may be lost. The
    /// guarantee only covers a minority.
    fn allow_loss(&mut self, id: ShardId) {
        let Some(shard) = self.truth.shard(id) else { return };
        let acknowledged = self.acknowledged.get(&id).map_or(&[][..], |writes| writes);
        // A restarted node only counts once the topology has its new incarnation.
        let is_known = |id: &Id, node: &SimulatedNode| {
            self.truth.node(*id).is_some_and(|known| known.facts.incarnation == node.facts.incarnation)
        };
        let is_whole = |id: &Id| {
            let node = self.nodes.get(id).filter(|node| node.is_alive && is_known(id, node));
            node.is_some_and(|node| node.writes.starts_with(acknowledged))
        };
        if !shard.members().any(|id| shard.has_complete_copy(id) && is_whole(&id)) {
            self.acknowledged.remove(&id);
            self.stats.losses += 1;
        }
    }

    /// Restarts a node.
    pub fn restart(&mut self, id: Id) {
        let node = self.node(id);
        node.is_alive = true;
        node.facts.incarnation += 1;
        node.lease = PrimaryLease::default();
        node.hand_over_to = None;
        node.required_acks.clear();
        node.fenced.clear();
    }

    fn restart_some(&mut self) {
        let dead: Vec<Id> = self.nodes.iter().filter(|(_, node)| !node.is_alive).map(|(id, _)| *id).collect();
        if !dead.is_empty() {
            let id = dead[self.random.below(dead.len())];
            self.restart(id);
        }
    }

    /// Restarts all dead nodes, and ends all partitions.
    pub fn heal(&mut self) {
        let ids: Vec<Id> = self.nodes.keys().copied().collect();
        for id in ids {
            self.node(id).group = 0;
            if self.nodes[&id].stops_at.is_some() {
                self.kill(id);
            }
            if !self.nodes[&id].is_alive {
                self.restart(id);
            }
        }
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
        let holds = |(id, node): (&Id, &SimulatedNode)| {
            let held = node.lease.writable_shard(self.now, &node.view, *id).map(|(shard, _)| shard);
            held.filter(|_| node.is_alive)
        };
        let holding: BTreeSet<ShardId> = self.nodes.iter().filter_map(holds).collect();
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
