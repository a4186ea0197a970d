//! Planned stops: what the cluster would lose if a node stopped now.

use super::voters::{self, MemberNumbers};
use super::{Orchestrator, OrchestratorView};
use crate::id::Id;
use crate::topology::{ClusterNode, Shard, Topology};
use std::cmp::Reverse;
use std::collections::BTreeSet;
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
    /// Whether its slots are moving to other shards.
    pub is_vacating: bool,
}

impl StopImpact {
    /// Whether the node should delay its stop.
    pub fn should_wait(&self) -> bool {
        (self.is_last_copy || self.is_vote_needed) && self.is_replacement_coming
    }
}

/// What would be lost with a node. `None` if the leader does not know yet which nodes are alive, or while the voters change:
/// until then, the log also needs a majority of the former voters.
pub(super) fn impact(
    view: &OrchestratorView<'_>,
    members: &MemberNumbers,
    id: Id,
    node: &ClusterNode,
) -> Option<StopImpact> {
    if members.is_changing || !view.knows_nodes() {
        return None;
    }
    let (is_last_copy, is_copy_coming) = copies(view, id, node);
    let is_vote_needed = members.voters.contains(&node.number) && !keeps_majority(view, &members.voters);
    let is_replacement_coming = is_last_copy && is_copy_coming || is_vote_needed && is_voter_coming(view, members, id);
    let is_vacating = view.has_vacating_shard(node);
    Some(StopImpact { is_last_copy, is_vote_needed, is_replacement_coming, is_vacating })
}

/// The replica that should take the shard of a stopping primary. One that is not in sync has to catch up first.
pub(super) fn successor(view: &OrchestratorView<'_>, shard: &Shard) -> Option<Id> {
    let staying = shard.replicas.iter().copied().filter(|id| view.stays_up(*id));
    staying.min_by_key(|id| (!shard.in_sync.contains(id), view.is_leaving(*id), Reverse(view.position(*id))))
}

impl Orchestrator {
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

/// Whether most of these voters stay up.
fn keeps_majority(view: &OrchestratorView<'_>, voters: &BTreeSet<u64>) -> bool {
    let staying =
        view.topology.nodes().iter().filter(|(id, node)| voters.contains(&node.number) && view.stays_up(**id));
    2 * staying.count() > voters.len()
}

/// Whether the majority is about to do without a stopping node: another node gets a vote or returns, or the voters become
/// fewer, now or once the stopping nodes have handed their slots over.
fn is_voter_coming(view: &OrchestratorView<'_>, members: &MemberNumbers, stopping: Id) -> bool {
    let nodes = view.topology.nodes().iter();
    let is_new = |id: Id, node: &ClusterNode| !members.voters.contains(&node.number) && view.stays_up(id);
    let mut others = nodes.filter(|(id, node)| **id != stopping && !node.is_leaving);
    let departs = |node: &ClusterNode| voters::has_departed(node) || view.has_vacating_shard(node);
    others.any(|(id, node)| is_new(*id, node) || view.may_return(*id))
        || keeps_majority(view, &voters::choose_voters(view, members, departs))
}
