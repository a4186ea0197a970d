//! Planned stops: what the cluster would lose if a node stopped now.

use super::voters::MemberNumbers;
use super::{Orchestrator, OrchestratorView};
use crate::id::Id;
use crate::topology::{ClusterNode, Topology};
use std::time::Duration;

/// What the cluster loses if a node stops now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StopImpact {
    /// No other live member has all data of its shard.
    pub is_last_copy: bool,
    /// The remaining voters are not a majority.
    pub is_vote_needed: bool,
    /// Whether another node is about to take its place.
    pub is_replacement_coming: bool,
}

impl StopImpact {
    /// Whether the node should delay its stop.
    pub fn should_wait(&self) -> bool {
        (self.is_last_copy || self.is_vote_needed) && self.is_replacement_coming
    }
}

impl Orchestrator {
    /// Records that this incarnation of a node is about to stop, and returns what would be lost with it. Returns
    /// `None` if the leader does not know yet which nodes are alive, or while the voters change. The node repeats the
    /// request until it stops.
    pub fn prepare_stop(
        &mut self,
        now: Duration,
        topology: &Topology,
        members: &MemberNumbers,
        (id, incarnation): (Id, u64),
    ) -> Option<StopImpact> {
        let Some(node) = topology.node(id).filter(|node| node.facts.incarnation == incarnation) else {
            return Some(StopImpact::default());
        };
        self.stopping.insert(id, incarnation);
        if members.is_changing {
            // Until the change is complete, the log also needs a majority of the former voters.
            return None;
        }
        let view = OrchestratorView { orchestrator: self, topology, now };
        if !view.knows_nodes() {
            return None;
        }
        let (is_last_copy, is_copy_coming) = copies(&view, id, node);
        let (is_vote_needed, is_voter_coming) = votes(&view, members, node.number);
        let is_replacement_coming = is_last_copy && is_copy_coming || is_vote_needed && is_voter_coming;
        Some(StopImpact { is_last_copy, is_vote_needed, is_replacement_coming })
    }

    /// Whether a node is alive and not about to stop.
    pub fn stays_up(&self, now: Duration, topology: &Topology, id: Id) -> bool {
        OrchestratorView { orchestrator: self, topology, now }.stays_up(id)
    }

    /// Forgets all reports after a suspension of the leader: the silence of other nodes says nothing about them.
    pub fn resume_after_pause(&mut self, now: Duration) {
        self.leader_since = now;
        self.expected_since = None;
        self.reports.clear();
    }
}

impl OrchestratorView<'_> {
    /// Whether each node has reported to this leader, or has had the time for it.
    pub(super) fn knows_nodes(&self) -> bool {
        let Orchestrator { reports, gone, leader_since, settings, .. } = self.orchestrator;
        self.now.saturating_sub(*leader_since) > settings.silence_max
            || self
                .topology
                .nodes()
                .keys()
                .all(|id| reports.contains_key(id) || gone.contains(id) && self.has_failed(*id))
    }

    /// Whether a node is alive and not about to stop.
    pub(super) fn stays_up(&self, id: Id) -> bool {
        self.is_alive(id) && !self.is_stopping(id)
    }

    /// Whether a free node is about to fill a gap in a shard.
    pub(super) fn has_new_replica(&self) -> bool {
        let is_new_node = |(id, node): (&Id, &ClusterNode)| {
            node.shard.is_none() && !node.facts.is_witness && !node.is_leaving && self.stays_up(*id)
        };
        self.topology.replicas_wanted() > 0 && self.topology.nodes().iter().any(is_new_node)
    }

    /// Whether a stopped node, or its replacement, may come back soon. It must not have been away for long, and other
    /// nodes must stay up. Otherwise the whole cluster is stopping.
    fn may_return(&self, id: Id) -> bool {
        let others_stay_up = || self.topology.nodes().keys().any(|other| self.stays_up(*other));
        !self.stays_up(id) && self.silence(id) <= self.settings().grace_period && others_stay_up()
    }
}

/// Whether a node has the only copy of its shard's data, and whether another node is about to get one.
fn copies(view: &OrchestratorView<'_>, id: Id, node: &ClusterNode) -> (bool, bool) {
    let Some((shard_id, shard)) = node.shard.and_then(|id| Some((id, view.topology.shard(id)?))) else {
        return (false, false);
    };
    let others = || shard.members().filter(|other| *other != id && view.stays_up(*other));
    let has_slots = view.topology.has_slots(shard_id);
    let is_last = has_slots && shard.has_complete_copy(id) && !others().any(|other| shard.has_complete_copy(other));
    let is_coming = others().next().is_some()
        || view.has_new_replica()
        || shard.members().any(|other| other != id && view.may_return(other));
    (is_last, is_coming)
}

/// Whether a majority of the voters depends on the node with this number, and whether
/// another node can become a voter.
fn votes(view: &OrchestratorView<'_>, members: &MemberNumbers, number: u64) -> (bool, bool) {
    let stays_up =
        |other: &u64| *other != number && view.topology.node_by_number(*other).is_some_and(|(id, _)| view.stays_up(id));
    let is_majority = 2 * members.voters.iter().filter(|voter| stays_up(voter)).count() > members.voters.len();
    let is_needed = members.voters.contains(&number) && !is_majority;
    let is_coming = view.topology.nodes().iter().any(|(id, node)| {
        let is_new_node = !members.voters.contains(&node.number) && stays_up(&node.number);
        node.number != number && !node.is_leaving && (is_new_node || view.may_return(*id))
    });
    (is_needed, is_coming)
}
