//! Failover: promotes a replica when the primary of a shard has failed.

use super::OrchestratorView;
use crate::id::{Id, ShardId};
use crate::topology::{Shard, TopologyChange};
use std::cmp::Reverse;
use std::time::Duration;

/// A promotion in place of the primary of an epoch.
pub(super) struct Promotion {
    pub shard: ShardId,
    pub epoch: u64,
    pub node: Id,
    pub forced: bool,
}

impl From<Promotion> for TopologyChange {
    fn from(Promotion { shard, epoch, node, forced }: Promotion) -> TopologyChange {
        TopologyChange::Promote { shard, epoch, node, forced }
    }
}

/// Returns the promotions that are due.
pub(super) fn decide(view: &OrchestratorView<'_>) -> Vec<Promotion> {
    let promotion = |(&id, shard): (&ShardId, &Shard)| {
        let requested =
            view.orchestrator.requests.get(&id).filter(|request| request.forced).map(|request| request.node);
        let forced = requested.is_some();
        let node = match shard.lacks_complete_copy() {
            // Without a complete copy there is no lease to wait for.
            true => requested.or_else(|| most_complete_member(view, shard)),
            false if is_lease_over(view, id, shard) => {
                requested.or_else(|| best_replica(view, shard).filter(|_| has_primary_failed(view, id, shard)))
            }
            false => None,
        };
        Some(Promotion { shard: id, epoch: shard.epoch, node: node?, forced })
    };
    view.topology.shards().iter().filter_map(promotion).collect()
}

/// Whether all leases of the primary have expired, including those of a former leader.
pub(super) fn is_lease_over(view: &OrchestratorView<'_>, id: ShardId, shard: &Shard) -> bool {
    let lease = view.settings().lease + view.settings().lease_slack;
    // A primary that has restarted after a crash has no lease and gets none, so there is nothing to wait for.
    let last_lease = view.orchestrator.last_leases.get(&id).filter(|(epoch, _)| *epoch == shard.epoch);
    let last = last_lease.map_or(view.orchestrator.leader_since, |(_, at)| *at);
    // A former leader may have granted leases until its last confirmation was too old.
    let confirmation_age =
        if shard.has_valid_primary() { view.settings().confirmation_age_max } else { Duration::ZERO };
    view.now.saturating_sub(last) > lease
        && view.now.saturating_sub(view.orchestrator.leader_since) > lease + confirmation_age
}

/// Whether the primary has restarted or fallen silent. One that still reports has lost its lease only because the
/// leader could not grant it, and a successor would get none either.
fn has_primary_failed(view: &OrchestratorView<'_>, id: ShardId, shard: &Shard) -> bool {
    // A proposed promotion may still be committed, so the primary must not get its lease back.
    let is_being_replaced = view.orchestrator.promoting.contains(&(id, shard.epoch));
    is_being_replaced || !shard.has_valid_primary() || view.silence(shard.primary) > view.settings().lease
}

/// Chooses the replica with the highest offset among those that have all writes acknowledged at `quorum`.
fn best_replica(view: &OrchestratorView<'_>, shard: &Shard) -> Option<Id> {
    let candidates = shard.replicas.iter().copied().filter(|id| shard.has_complete_copy(*id) && view.is_alive(*id));
    candidates.min_by_key(|id| {
        // A node that is being drained or stopped would have to hand over again.
        (view.is_leaving(*id) || view.is_stopping(*id), Reverse(view.report(*id).and_then(|report| report.offset)), *id)
    })
}

/// Chooses a primary when no member has all acknowledged writes, because the last one that did has restarted. The
/// member with the most data wins, once all members have reported.
///
/// * A silent member delays the choice for a limited time. One that is still loading always does,
///   since it may have the most data.
/// * A member that has never been in sync does not win while one that has is silent. That one would have to discard
///   the data it saved.
fn most_complete_member(view: &OrchestratorView<'_>, shard: &Shard) -> Option<Id> {
    let (mut reported, mut silent) = (Vec::new(), Vec::new());
    for id in shard.members() {
        match view.report(id).filter(|report| view.is_alive(id) && view.is_current(report)) {
            Some(report) => reported.push((Reverse(report.offset?), view.is_leaving(id), id != shard.primary, id)),
            None if view.silence(id) > view.settings().grace_period => silent.push(id),
            None => return None,
        }
    }
    let was_in_sync = |id: &Id| shard.quorum_members.contains(id);
    reported.into_iter().min().map(|(.., id)| id).filter(|id| was_in_sync(id) || !silent.iter().any(was_in_sync))
}
