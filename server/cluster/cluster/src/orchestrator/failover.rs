//! Failover: promotes a member when the primary of a shard has failed, stopped or restarted.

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

/// Returns the promotions that are due, and the stops to record.
pub(super) fn decide(view: &OrchestratorView<'_>) -> Vec<TopologyChange> {
    view.topology.shards().iter().filter_map(|(id, shard)| next_change(view, *id, shard)).collect()
}

fn next_change(view: &OrchestratorView<'_>, id: ShardId, shard: &Shard) -> Option<TopologyChange> {
    let epoch = shard.epoch;
    let promote = |node, forced| TopologyChange::Promote { shard: id, epoch, node, forced };
    let knows_members = shard.lacks_complete_copy() || has_waited_for_reports(view);
    if let Some(request) = view.orchestrator.requests.get(&id).filter(|request| request.forced && knows_members) {
        return Some(promote(request.node, true));
    }
    if let Some(last) = unrecorded_stop(view, shard) {
        return Some(TopologyChange::StopShard { shard: id, epoch, last });
    }
    // The primary still has its data after a suspension, a cancelled stop, or the removal of its predecessor.
    if shard.eligible.contains(&shard.primary) && view.stays_up(shard.primary) {
        return Some(promote(shard.primary, false));
    }
    if let Some(last) = shard.stopped_in {
        return successor_after_stop(view, shard, last).map(|node| promote(node, true));
    }
    let node = if shard.lacks_complete_copy() {
        most_complete_member(view, shard)
    } else {
        best_replica(view, shard).filter(|node| knows_members && has_primary_failed(view, shard, *node))
    };
    node.map(|node| promote(node, false))
}

/// The epoch in which the primary has stopped in order, if a member says so and the topology does not.
///
/// A primary's restart has ended its epoch. Its word counts all the same, since no other member was promoted meanwhile.
fn unrecorded_stop(view: &OrchestratorView<'_>, shard: &Shard) -> Option<u64> {
    if shard.stopped_in.is_some() {
        return None;
    }
    shard.members().find_map(|id| {
        let last = *view.orchestrator.final_epochs.get(&id)?;
        (last == shard.epoch || id == shard.primary && !shard.has_valid_primary()).then_some(last)
    })
}

/// Chooses the primary of a shard that has stopped in order in the epoch `last`. A copy that lacks the last write is
/// chosen only once the primary is back without it.
fn successor_after_stop(view: &OrchestratorView<'_>, shard: &Shard, last: u64) -> Option<Id> {
    let position = |id: Id| if view.stays_up(id) { view.position(id) } else { None };
    let has_last_write = |id: &Id| position(*id).is_some_and(|position| position.is_final && position.epoch == last);
    let replica = shard.replicas.iter().copied().find(has_last_write);
    let Some(own) = position(shard.primary) else {
        // A primary that is starting keeps its role.
        let is_away = view.has_failed(shard.primary) || view.is_stopping(shard.primary);
        return if is_away { replica } else { None };
    };
    let has_later_replica = shard.replicas.iter().filter_map(|id| position(*id)).any(|other| other.epoch > last);
    if has_last_write(&shard.primary) && !has_later_replica {
        return Some(shard.primary);
    }
    if replica.is_some() {
        return replica;
    }
    if shard.lacks_complete_copy() {
        return most_complete_member(view, shard);
    }
    best_replica(view, shard).map(|replica| if view.position(replica) < Some(own) { shard.primary } else { replica })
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
        (!shard.in_sync.contains(id), !is_staying, Reverse(view.position(*id)), *id)
    })
}

/// Chooses a primary when no member has all acknowledged writes, because the last one that did has restarted. The
/// member with the highest position wins, once all members have reported.
///
/// * A silent member delays the choice for a limited time. One that is still loading always does,
///   since it may have the most data.
/// * A member that has never been in sync does not win while one that has is silent. That one would have to discard
///   the data it saved.
fn most_complete_member(view: &OrchestratorView<'_>, shard: &Shard) -> Option<Id> {
    let (mut reported, mut silent) = (Vec::new(), Vec::new());
    for id in shard.members() {
        match view.state(id) {
            Some(state) if view.is_alive(id) => {
                reported.push((Reverse(state.loaded_position()?), view.is_leaving(id), id != shard.primary, id))
            }
            _ if view.absence(id) > view.settings().grace_period => silent.push(id),
            _ => return None,
        }
    }
    let was_in_sync = |id: &Id| shard.quorum_members.contains(id);
    reported.into_iter().min().map(|(.., id)| id).filter(|id| was_in_sync(id) || !silent.iter().any(was_in_sync))
}
