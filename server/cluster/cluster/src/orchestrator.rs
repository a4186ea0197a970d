//! The orchestrator: the decisions of the Raft leader about the cluster.
//!
//! Every node reports its state to the leader several times a second. From the reports and the topology, the
//! orchestrator derives the next changes: failovers, members of shards, moves of slots, and voters. Each round starts
//! from the current state. So it does not matter which earlier proposals succeeded, or whether another leader made
//! them.
//!
//! A primary accepts writes only while it has a lease [from its shard](super::shard_lease). So no decision here can give a
//! shard two writers.

mod abandonment;
mod failover;
mod moves;
mod replacement;
mod roles;
#[cfg(test)]
mod simulation;
mod stopping;
#[cfg(test)]
mod tests;
mod vacating;
mod voters;

use super::id::{Id, ShardId};
use super::node_state::{CopyPosition, NodeState, StopIntent};
use super::shard_lease::{PrimaryContact, QuietShards};
use super::topology::{Shard, Topology, TopologyChange};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
pub use stopping::StopImpact;
pub use voters::{MemberNumbers, VoterChange};

/// Timeouts and limits of the orchestrator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrchestratorSettings {
    /// The setting `cluster-node-timeout`. A node that has not reported for this long is not promoted, and loses its vote
    /// if another node can take it. As a primary it is replaced, unless its replica still hears it.
    pub silence_max: Duration,
    /// A node that has not reported for this long is considered lost, and is replaced if there is a spare one.
    pub lost_after: Duration,
    /// A node without a shard that has not reported for this long is removed. It rejoins if it starts again.
    pub forget_after: Duration,
    /// How long to wait for missing nodes: for the founding nodes before slots are assigned,
    /// and for nodes that may come back.
    pub grace_period: Duration,
    /// The nodes of `cluster-nodes` that are expected. Only the first founds the cluster, so the topology does not know of the
    /// others before they join.
    pub founding_nodes: u64,
    /// The limits for the number of slots that move at a time, from one shard and to one shard. Within them, a shard
    /// moves as many at a time as it did in the last second.
    pub moves_min: usize,
    pub moves_max: usize,
    /// The maximum number of voters; must be odd.
    pub voters_max: usize,
}

impl Default for OrchestratorSettings {
    fn default() -> OrchestratorSettings {
        OrchestratorSettings {
            silence_max: Duration::from_secs(3),
            lost_after: Duration::from_secs(60),
            forget_after: Duration::from_secs(600),
            grace_period: Duration::from_secs(10),
            founding_nodes: 1,
            moves_min: 64,
            moves_max: 1024,
            voters_max: 7,
        }
    }
}

/// The report of a node to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReport {
    pub node: Id,
    pub incarnation: u64,
    /// The epoch of the node's topology.
    pub epoch: u64,
    pub contact: PrimaryContact,
    pub state: NodeState,
}

/// The leader's reply to a report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReportReply {
    /// The replica to which the node should hand over its shard. It must hold writes back until the replica has all
    /// of them, and then propose the promotion.
    pub hand_over_to: Option<Id>,
    /// What the cluster would lose with a node that is about to stop. `None` while the leader cannot tell.
    pub impact: Option<StopImpact>,
}

/// A change that the orchestrator wants to be proposed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposedChange {
    Change(TopologyChange),
    Voters(VoterChange),
}

/// The leader's knowledge besides the topology. See the [module documentation](self).
#[derive(Debug)]
pub struct Orchestrator {
    settings: OrchestratorSettings,
    /// When this node became the leader.
    leader_since: Duration,
    /// When this leader began to expect reports from each node. `None` before the first decision.
    expected_since: Option<BTreeMap<Id, Duration>>,
    /// The registered incarnation of each node, and when this leader first saw it in the topology.
    registrations: BTreeMap<Id, (u64, Duration)>,
    reports: BTreeMap<Id, LastReport>,
    /// The primaries that should hand over, and to which replica.
    hand_overs: BTreeMap<ShardId, Id>,
    /// The failovers that were requested.
    requests: BTreeMap<ShardId, FailoverRequest>,
    /// The nodes at whose address nothing has listened since their last report.
    gone: BTreeSet<Id>,
    /// When each node last answered with another protocol version.
    other_version_at: BTreeMap<Id, Duration>,
    /// The latest report of quiet shards from each voter, and when it arrived.
    quiet: BTreeMap<Id, (Duration, QuietShards)>,
    /// When a failover was last proposed.
    promoted_at: Option<Duration>,
    /// The epochs whose last write nodes say that they have. A restarted node says so before it is registered.
    final_epochs: BTreeMap<Id, u64>,
    /// The target placement of all slots.
    plan: Option<moves::PlacementPlan>,
}

/// A requested failover, and when the request expires.
#[derive(Clone, Copy, Debug)]
struct FailoverRequest {
    node: Id,
    forced: bool,
    until: Duration,
}

/// Why a replica cannot become the primary of its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FailoverError {
    #[error("the cluster has no node {0}")]
    UnknownNode(Id),
    #[error("node {0} is not in a shard")]
    NotInShard(Id),
    #[error("node {0} is already the primary of its shard")]
    AlreadyPrimary(Id),
    /// The replica lacks writes, and the failover is not forced.
    #[error("node {0} is not in sync with its primary; wait until it is, or force the failover and lose writes")]
    NotInSync(Id),
    /// The replica has not reported recently.
    #[error("node {0} has not reported recently")]
    Silent(Id),
    /// The primary may be serving without knowing of the replica.
    #[error("node {0} has never heard from its primary, which may still be serving; stop or remove the primary first")]
    UnknownToPrimary(Id),
}

#[derive(Clone, Debug)]
struct LastReport {
    /// When this leader got the first report from the current incarnation of the node.
    first_seen: Duration,
    received_at: Duration,
    returns: voters::ReturnHistory,
    report: NodeReport,
}

/// The input of a decision.
#[derive(Clone, Copy)]
struct OrchestratorView<'a> {
    orchestrator: &'a Orchestrator,
    topology: &'a Topology,
    now: Duration,
}

impl Orchestrator {
    /// Starts to lead. All times come from one monotonic clock.
    pub fn new(now: Duration, settings: OrchestratorSettings) -> Orchestrator {
        Orchestrator {
            settings,
            leader_since: now,
            expected_since: None,
            registrations: BTreeMap::new(),
            reports: BTreeMap::new(),
            hand_overs: BTreeMap::new(),
            requests: BTreeMap::new(),
            final_epochs: BTreeMap::new(),
            other_version_at: BTreeMap::new(),
            gone: BTreeSet::new(),
            quiet: BTreeMap::new(),
            promoted_at: None,
            plan: None,
        }
    }

    /// Changes [`OrchestratorSettings::silence_max`].
    pub fn set_node_timeout(&mut self, timeout: Duration) {
        self.settings.silence_max = timeout;
    }

    /// Records that nothing listens at the address of a node, so that its process has ended.
    pub fn note_gone(&mut self, id: Id) {
        self.gone.insert(id);
    }

    /// Records that a node runs, but cannot report because it has another protocol version. Its data is not given up.
    pub fn note_other_version(&mut self, now: Duration, id: Id) {
        self.other_version_at.insert(id, now);
        self.gone.remove(&id);
    }

    /// The nodes that have just answered with another protocol version, and have not stopped since.
    pub fn nodes_of_other_version(&self, now: Duration) -> BTreeSet<Id> {
        let is_running =
            |id: &Id, at: Duration| now.saturating_sub(at) <= self.settings.silence_max && !self.gone.contains(id);
        self.other_version_at.iter().filter(|(id, at)| is_running(id, **at)).map(|(id, _)| *id).collect()
    }

    /// Handles the report of a node and returns the reply.
    pub fn handle_report(
        &mut self,
        now: Duration,
        topology: &Topology,
        members: &MemberNumbers,
        report: NodeReport,
    ) -> ReportReply {
        let id = report.node;
        let NodeState { position, intent, .. } = report.state;
        if position.is_final {
            self.final_epochs.insert(id, position.epoch);
        } else {
            self.final_epochs.remove(&id);
        }
        let Some(node) = topology.node(id).filter(|node| node.facts.incarnation == report.incarnation) else {
            // The node must register first. Until then, nothing depends on it.
            return ReportReply { hand_over_to: None, impact: Some(StopImpact::default()) };
        };
        let previous = self.reports.get(&id).filter(|last| last.report.incarnation == report.incarnation);
        let first_seen = previous.map_or(now, |last| last.first_seen);
        let is_steady = previous.is_some_and(|last| now.saturating_sub(last.received_at) <= self.settings.silence_max);
        let returns = match self.reports.get(&id) {
            Some(last) if is_steady => last.returns,
            Some(last) => last.returns.after_return(now, &self.settings),
            None => voters::ReturnHistory::default(),
        };
        self.reports.insert(id, LastReport { first_seen, received_at: now, returns, report });
        self.gone.remove(&id);
        self.other_version_at.remove(&id);
        let view = OrchestratorView { orchestrator: self, topology, now };
        let is_stopping = intent != StopIntent::Stays;
        let successor = node.shard.and_then(|shard_id| {
            let shard = topology.shard(shard_id).filter(|shard| shard.primary == id && shard.has_valid_primary())?;
            let chosen = self.hand_overs.get(&shard_id).copied().filter(|to| shard.replicas.contains(to));
            if is_stopping { stopping::successor(&view, shard) } else { chosen }
        });
        let impact = if is_stopping { stopping::impact(&view, members, id, node) } else { None };
        ReportReply { hand_over_to: successor, impact }
    }

    /// When this node became the leader.
    pub fn leader_since(&self) -> Duration {
        self.leader_since
    }

    /// Requests a failover to this replica. The primary hands over first. A `forced` failover does not wait for
    /// that, and accepts that the replica may lack writes.
    ///
    /// # Errors
    ///
    /// [`FailoverError`], if the failover is impossible.
    pub fn fail_over(
        &mut self,
        now: Duration,
        topology: &Topology,
        node: Id,
        forced: bool,
    ) -> Result<(), FailoverError> {
        let shard = topology.node(node).ok_or(FailoverError::UnknownNode(node))?.shard;
        let shard = shard.and_then(|id| Some((id, topology.shard(id)?)));
        let (id, shard) = shard.ok_or(FailoverError::NotInShard(node))?;
        if shard.primary == node {
            return Err(FailoverError::AlreadyPrimary(node));
        }
        if !forced && !shard.in_sync.contains(&node) {
            return Err(FailoverError::NotInSync(node));
        }
        if self.reports.get(&node).is_none_or(|last| now.saturating_sub(last.received_at) > self.settings.silence_max) {
            return Err(FailoverError::Silent(node));
        }
        let has_heard = self.reports.get(&node).is_some_and(|last| last.report.contact.is_known);
        let is_known = has_heard || shard.quorum_members.contains(&node);
        if !is_known && shard.has_valid_primary() && !self.gone.contains(&shard.primary) {
            return Err(FailoverError::UnknownToPrimary(node));
        }
        self.requests.insert(id, FailoverRequest { node, forced, until: now + self.settings.grace_period });
        Ok(())
    }

    /// Returns the next changes. The caller proposes all of them and calls this again once it knows all outcomes.
    pub fn decide(&mut self, now: Duration, topology: &Topology, members: &MemberNumbers) -> Vec<ProposedChange> {
        self.track_nodes(now, topology);
        self.requests.retain(|id, request| {
            let shard = topology.shard(*id).filter(|shard| shard.replicas.contains(&request.node));
            shard.is_some() && now < request.until
        });
        let mut plan = self.plan.take();
        let view = OrchestratorView { orchestrator: self, topology, now };
        let mut changes = replacement::decide(&view);
        changes.extend(vacating::forget_absent_nodes(&view));
        let (mut roles, hand_overs) = roles::decide(&view);
        if voters::is_replacing_removed(&view, members) {
            // A complete shard tells operators that the next node may go, which must not cost the majority.
            roles.retain(|change| !matches!(change, TopologyChange::Attach { .. }));
        }
        changes.extend(roles);
        let promotions = failover::decide(&view);
        let is_promoting = promotions.iter().any(|change| matches!(change, TopologyChange::Promote { .. }));
        // After a change of the voters, a new primary would have to wait for its first lease.
        let keeps_voters = is_promoting || failover::is_near(&view);
        let mut proposed: Vec<ProposedChange> = promotions.into_iter().map(ProposedChange::Change).collect();
        // If a new shard is being created, it gets the unowned slots first.
        if !changes.iter().any(|change| matches!(change, TopologyChange::NewShard { .. })) {
            changes.extend(moves::decide(&view, &mut plan));
        }
        changes.extend(abandonment::decide(&view, members));
        proposed.extend(changes.into_iter().map(ProposedChange::Change));
        let change = voters::decide(&view, members);
        let is_of_voters = |change: &VoterChange| !change.promote.is_empty() || !change.demote.is_empty();
        proposed.extend(change.filter(|change| !(keeps_voters && is_of_voters(change))).map(ProposedChange::Voters));
        if is_promoting {
            self.promoted_at = Some(now);
        }
        self.hand_overs = hand_overs;
        self.plan = plan;
        proposed
    }

    /// Forgets removed nodes, and gives a node that has just joined or restarted time for its first report.
    fn track_nodes(&mut self, now: Duration, topology: &Topology) {
        self.reports.retain(|id, _| topology.node(*id).is_some());
        self.final_epochs.retain(|id, _| topology.node(*id).is_some());
        self.gone.retain(|id| topology.node(*id).is_some());
        self.other_version_at.retain(|id, _| topology.node(*id).is_some());
        let expected_since = topology.nodes().keys().map(|id| (*id, self.expected_since(*id, now))).collect();
        self.expected_since = Some(expected_since);
        self.registrations.retain(|id, (incarnation, _)| {
            topology.node(*id).is_some_and(|node| node.facts.incarnation == *incarnation)
        });
        for (id, node) in topology.nodes() {
            self.registrations.entry(*id).or_insert((node.facts.incarnation, now));
        }
    }

    /// When this leader began to expect reports from a node: at its own election, or when the node joined.
    fn expected_since(&self, id: Id, now: Duration) -> Duration {
        self.expected_since.as_ref().map_or(self.leader_since, |since| since.get(&id).copied().unwrap_or(now))
    }

    /// Whether another incarnation of this node has reported recently.
    pub fn has_duplicate_id(&self, now: Duration, id: Id, incarnation: u64) -> bool {
        self.reports.get(&id).is_some_and(|last| {
            last.report.incarnation != incarnation && now.saturating_sub(last.received_at) <= self.settings.silence_max
        })
    }

    /// Whether slots without an owner may get one now: see [`Topology::released_at`].
    pub fn may_assign_slots(&self, now: Duration, topology: &Topology) -> bool {
        OrchestratorView { orchestrator: self, topology, now }.may_assign_slots()
    }

    /// The nodes that have not reported recently, and the stream offsets of all others.
    pub fn health(&self, now: Duration, topology: &Topology) -> (BTreeSet<Id>, BTreeMap<Id, u64>) {
        let view = OrchestratorView { orchestrator: self, topology, now };
        // After a change of the leader, all nodes first get time to report.
        let is_silent = |id: &Id| view.has_failed(*id);
        let (silent, alive): (Vec<Id>, Vec<Id>) = topology.nodes().keys().copied().partition(is_silent);
        let offsets =
            alive.into_iter().filter_map(|id| Some((id, view.report(id)?.state.loaded_position()?.offset))).collect();
        (silent.into_iter().collect(), offsets)
    }
}

impl OrchestratorView<'_> {
    fn settings(&self) -> &OrchestratorSettings {
        &self.orchestrator.settings
    }

    /// The time since a node's last report. If it has sent none, how long the leader has waited for one.
    fn silence(&self, id: Id) -> Duration {
        let last = self.orchestrator.reports.get(&id).map(|last| last.received_at);
        self.now.saturating_sub(last.unwrap_or_else(|| self.orchestrator.expected_since(id, self.now)))
    }

    /// Like [`OrchestratorView::silence`], but the registration after a restart counts as a report.
    fn absence(&self, id: Id) -> Duration {
        let registered_at = self.orchestrator.registrations.get(&id).map_or(Duration::ZERO, |(_, at)| *at);
        self.silence(id).min(self.now.saturating_sub(registered_at))
    }

    /// Whether the node has reported recently. A new leader has no reports at first.
    fn is_alive(&self, id: Id) -> bool {
        self.orchestrator.reports.contains_key(&id) && !self.has_failed(id)
    }

    /// Whether the node's process has ended, or it has been silent for too long. A refused connection alone may come from
    /// before its last report, or from a firewall.
    fn has_failed(&self, id: Id) -> bool {
        let is_gone = self.orchestrator.gone.contains(&id);
        self.silence(id) > if is_gone { failover::GONE_AFTER } else { self.settings().silence_max }
    }

    /// Whether the node has been silent for so long that it is considered lost.
    fn is_lost(&self, id: Id) -> bool {
        self.silence(id) > self.settings().lost_after
    }

    /// Whether the node has announced that it is about to stop.
    fn is_stopping(&self, id: Id) -> bool {
        self.state(id).is_some_and(|state| state.intent != StopIntent::Stays)
    }

    fn is_leaving(&self, id: Id) -> bool {
        self.topology.node(id).is_none_or(|node| node.is_leaving)
    }

    /// Whether the node is expected to remain a member of its shard.
    fn is_staying(&self, id: Id) -> bool {
        !self.is_leaving(id) && !self.is_lost(id)
    }

    /// Whether a report comes from the current incarnation of the node.
    fn is_current(&self, report: &NodeReport) -> bool {
        self.topology.node(report.node).is_some_and(|node| node.facts.incarnation == report.incarnation)
    }

    fn report(&self, id: Id) -> Option<&NodeReport> {
        self.orchestrator.reports.get(&id).map(|last| &last.report)
    }

    /// What the current incarnation of a node has said last.
    fn state(&self, id: Id) -> Option<NodeState> {
        self.report(id).filter(|report| self.is_current(report)).map(|report| report.state)
    }

    /// The position of a node that has loaded its data.
    fn position(&self, id: Id) -> Option<CopyPosition> {
        self.state(id)?.loaded_position()
    }

    /// Whether no primary still accepts writes for slots that an operator has taken away from it. Each has reported that
    /// it knows the change, or its process has ended.
    fn may_assign_slots(&self) -> bool {
        let released_at = self.topology.released_at();
        let knows = |id: Id| {
            let report = self.report(id).filter(|report| self.is_current(report));
            // A shard renews its lease without the leader, so silence does not end it.
            let has_ended = self.orchestrator.gone.contains(&id) && self.has_failed(id);
            report.is_some_and(|report| report.epoch >= released_at) || has_ended
        };
        released_at == 0 || self.topology.shards().values().all(|shard| knows(shard.primary))
    }

    /// The shards that should own slots: those with a member that is not being drained, unless they are vacating or have to
    /// be dissolved. If there are none, all shards.
    fn staying_shards(&self) -> BTreeSet<ShardId> {
        let stays = |shard: &Shard| shard.members().any(|id| !self.is_leaving(id)) && !self.is_vacating(shard);
        let mut staying: BTreeSet<_> =
            self.topology.shards().iter().filter(|(_, shard)| stays(shard)).map(|(id, _)| *id).collect();
        roles::drop_surplus_shards(self, &mut staying);
        if staying.is_empty() { self.topology.shards().keys().copied().collect() } else { staying }
    }
}
