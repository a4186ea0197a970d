//! Failover: promotes a replica when the primary of a shard has failed.

use super::OrchestratorView;
use crate::id::{Id, ShardId};
use crate::topology::{Shard, TopologyChange};
use std::cmp::Reverse;
use std::time::Duration;

/// The silence after which a node that refuses connections counts as dead.
pub(super) const GONE_AFTER: Duration = Duration::from_millis(600);

/// A replica that is known to be behind replaces a silent primary only after this many times the usual silence. If the
/// primary returns before, no write is lost.
const STALE_WAIT_FACTOR: u32 = 5;

/// The time that a promoted replica gets for its first lease.
const SUCCESSION_MAX: Duration = Duration::from_secs(1);

/// The same if the new primary has to outwait a recent restart or change of the voters. Another change would start that wait anew.
const DELAYED_SUCCESSION_MAX: Duration = crate::shard_lease::LENGTH_MAX.saturating_add(Duration::from_millis(600));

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
        let node = if shard.lacks_complete_copy() {
            requested.or_else(|| most_complete_member(view, shard))
        } else if has_waited_for_reports(view) {
            requested.or_else(|| best_replica(view, shard).filter(|node| has_primary_failed(view, shard, *node)))
        } else {
            None
        };
        Some(Promotion { shard: id, epoch: shard.epoch, node: node?, forced })
    };
    view.topology.shards().iter().filter_map(promotion).collect()
}

/// Whether the running nodes have had the time to report to this leader, so that it knows which replica has the most data.
pub(super) fn has_waited_for_reports(view: &OrchestratorView<'_>) -> bool {
    view.now.saturating_sub(view.orchestrator.leader_since) > GONE_AFTER
}

/// Whether the primary has restarted, or neither the leader nor the `successor` has heard from it for too long.
fn has_primary_failed(view: &OrchestratorView<'_>, shard: &Shard, successor: Id) -> bool {
    if !shard.has_valid_primary() {
        return true;
    }
    let silence_max = match view.orchestrator.gone.contains(&shard.primary) {
        true => GONE_AFTER,
        false if shard.in_sync.contains(&successor) => view.settings().silence_max,
        false => view.settings().silence_max * STALE_WAIT_FACTOR,
    };
    let report = view.report(successor);
    // An older report is about a former primary.
    let has_lost_contact =
        report.is_none_or(|report| report.epoch >= shard.epoch && report.contact.silence > silence_max);
    view.silence(shard.primary) > silence_max && has_lost_contact
}

/// Whether a failover has just been proposed, or may be in a moment.
pub(super) fn is_near(view: &OrchestratorView<'_>) -> bool {
    let is_suspect = |shard: &Shard| {
        let silence = view.silence(shard.primary);
        (GONE_AFTER / 2..view.settings().silence_max + SUCCESSION_MAX).contains(&silence)
            && best_replica(view, shard).is_some()
    };
    view.orchestrator.promoted_at.is_some_and(|at| view.now.saturating_sub(at) < DELAYED_SUCCESSION_MAX)
        || view.topology.shards().values().any(is_suspect)
}

/// Chooses the replica with the highest offset among those that have all writes acknowledged at `quorum`.
///
/// There is none while the whole cluster stops. The promotion might only be committed at the next start, and would then depose
/// a primary that has saved all writes.
fn best_replica(view: &OrchestratorView<'_>, shard: &Shard) -> Option<Id> {
    if !view.topology.nodes().keys().any(|id| view.stays_up(*id)) {
        return None;
    }
    let candidates = shard.replicas.iter().copied().filter(|id| shard.has_complete_copy(*id) && view.is_alive(*id));
    candidates.min_by_key(|id| {
        // A node that is being drained or stopped would have to hand over again.
        let is_staying = !view.is_leaving(*id) && !view.is_stopping(*id);
        (!shard.in_sync.contains(id), !is_staying, Reverse(view.report(*id).and_then(|report| report.offset)), *id)
    })
}

/// Chooses a primary when no member has all acknowledged writes, because the last one that did has restarted. The
/// member with the most data wins, once all members have reported.
///
/// * A member whose stream ends in an earlier epoch than another's does not win. Its last writes may be ones that a
///   failover has given up.
/// * A silent member delays the choice for a limited time. One that is still loading always does,
///   since it may have the most data.
/// * A member that has never been in sync does not win while one that has is silent. That one would have to discard
///   the data it saved.
fn most_complete_member(view: &OrchestratorView<'_>, shard: &Shard) -> Option<Id> {
    let (mut reported, mut silent) = (Vec::new(), Vec::new());
    for id in shard.members() {
        match view.report(id).filter(|report| view.is_alive(id) && view.is_current(report)) {
            Some(report) => reported.push((Reverse(report.offset?), view.is_leaving(id), id != shard.primary, id)),
            None if view.absence(id) > view.settings().grace_period => silent.push(id),
            None => return None,
        }
    }
    let stream_epoch = |id: Id| view.report(id).and_then(|report| report.stream_epoch);
    let latest = reported.iter().filter_map(|(.., id)| stream_epoch(*id)).max();
    reported.retain(|(.., id)| stream_epoch(*id).is_none_or(|epoch| Some(epoch) == latest));
    let was_in_sync = |id: &Id| shard.quorum_members.contains(id);
    reported.into_iter().min().map(|(.., id)| id).filter(|id| was_in_sync(id) || !silent.iter().any(was_in_sync))
}
