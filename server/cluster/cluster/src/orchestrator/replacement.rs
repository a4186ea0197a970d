//! Replaces nodes that have come back with an empty data folder, like containers without a volume.
//!
//! Such a node has a new id, so the cluster sees a new node and a dead one, both with the same address. Once the old
//! node is silent, it is removed from the cluster. That leaves a gap in its shard, which the new node fills.
//!
//! An old node that is alive at another address is not silent, so it remains. If it is only down while another node
//! has its address, it joins again when it is back. Its data is still on the other members of its shard. If it was
//! the only complete copy, the orchestrator waits longer: see [`decide`].

use super::OrchestratorView;
use crate::id::Id;
use crate::topology::{ClusterNode, TopologyChange};
use std::time::Duration;

/// A node that announced its stop counts as stopped after this much silence.
const STOPPED_AFTER: Duration = Duration::from_millis(300);

/// Returns the removals of nodes that have been replaced.
///
/// * If another member has all data, the old node is removed as soon as it is silent. If it was the primary, a
///   failover comes first where one is possible.
/// * If the old node had the only complete copy, it is removed after
///   [`grace_period`](super::OrchestratorSettings::grace_period). By then its memory and its folder are lost for
///   good. Its slots are served again, without their data.
pub(super) fn decide(view: &OrchestratorView<'_>) -> Vec<TopologyChange> {
    let nodes = view.topology.nodes();
    let new_nodes = nodes.iter().filter(|(id, node)| node.shard.is_none() && view.is_alive(**id));
    let replaced = new_nodes.filter_map(|(_, node)| predecessor(view, node));
    let is_due = |(id, node): &(Id, &ClusterNode)| is_stopped(view, *id) && can_be_removed(view, *id, node);
    replaced.filter(is_due).map(|(id, _)| TopologyChange::Forget { node: id, forced: true }).collect()
}

/// Whether a new node must wait for its role, because it may replace a node that is not yet known to be dead. Two
/// live nodes with one address are a configuration error, and both get a role.
pub(super) fn must_wait(view: &OrchestratorView<'_>, id: Id, node: &ClusterNode) -> bool {
    let since = view.orchestrator.reports.get(&id).map_or(view.now, |last| last.first_seen);
    let is_settled = view.now.saturating_sub(since) > view.settings().silence_max;
    predecessor(view, node).is_some_and(|(old, _)| !is_settled || !view.is_alive(old))
}

/// The older node that is registered with the address of this one.
fn predecessor<'a>(view: &OrchestratorView<'a>, node: &ClusterNode) -> Option<(Id, &'a ClusterNode)> {
    let has_same_address = |old: &ClusterNode| old.number < node.number && old.facts.address == node.facts.address;
    // A witness only replaces a witness, since it cannot take over data.
    let can_replace = |old: &ClusterNode| old.shard.is_none() || !node.facts.is_witness;
    let mut all = view.topology.nodes().iter();
    all.find(|(_, old)| has_same_address(old) && can_replace(old)).map(|(id, old)| (*id, old))
}

fn is_stopped(view: &OrchestratorView<'_>, id: Id) -> bool {
    !view.is_alive(id) || view.is_stopping(id) && view.silence(id) > STOPPED_AFTER
}

fn can_be_removed(view: &OrchestratorView<'_>, id: Id, node: &ClusterNode) -> bool {
    let Some(shard) = node.shard.and_then(|id| view.topology.shard(id)) else { return true };
    let mut complete = shard.members().filter(|other| *other != id && shard.has_complete_copy(*other)).peekable();
    if complete.peek().is_none() || shard.primary == id && shard.stopped_in.is_some() {
        return view.silence(id) > view.settings().grace_period;
    }
    let can_fail_over = complete.any(|member| view.is_alive(member));
    shard.primary != id || !can_fail_over && super::failover::has_waited_for_reports(view)
}
