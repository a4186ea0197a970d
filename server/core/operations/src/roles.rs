//! Changes of the node's role: following another primary, and becoming one.

use crate::{guards, last_stop};
use larder_cluster::node_state::CopyPosition;
use larder_engine::Engine;
use larder_engine::clients::UnblockReason;
use larder_engine::feature::NodeEvent;
use larder_engine::replication::{AcksNeeded, Completeness, Provenance};
use std::sync::atomic::Ordering::Relaxed;

/// Makes the node a replica of `target`, or a primary if it is `None`. Returns whether anything changed. The caller
/// holds the barrier.
pub fn set_upstream(engine: &Engine, target: Option<(String, u16)>) -> bool {
    let has_changed = switch_role(engine, target);
    if has_changed {
        settle_data(engine);
        engine.announce(NodeEvent::RoleChanged);
        engine.announce(NodeEvent::RoleSettled);
    }
    has_changed
}

/// Like [`set_upstream`], but leaves it to the caller to announce the new role.
pub(crate) fn switch_role(engine: &Engine, target: Option<(String, u16)>) -> bool {
    let Engine { replication, cluster, clients, settings, store, .. } = engine;
    let Some(waiting) = replication.switch_upstream(target.clone(), cluster.is_on(), clients, settings, store) else {
        return false;
    };
    if target.is_none() {
        replication.follows_valkey.store(false, Relaxed);
    } else {
        if let Some(marks) = store.marks() {
            marks.header().is_of_replica.store(1, Relaxed);
        }
        last_stop::check_synced(engine);
        engine.announce(NodeEvent::UpstreamChanged);
        // Only the primary can write these keys now. Commands that wait for other nodes of the cluster are not
        // affected.
        let is_command = |needed| matches!(needed, AcksNeeded::Replicas(_) | AcksNeeded::AppendOnlyFiles { .. });
        waiting.iter().filter(|waiting| is_command(waiting.needed)).for_each(|waiting| {
            waiting.client.unblock(UnblockReason::Demoted);
        });
        engine.key_watchers.all_blocked().iter().for_each(|blocked| {
            blocked.client().unblock(UnblockReason::Demoted);
        });
    }
    replication.apply_settings(settings, store);
    replication.wake_follow();
    replication.wake_feed();
    true
}

/// Makes the data of a new primary the reference, whatever it lacks. No effect on other nodes. The caller holds the barrier.
pub fn settle_data(engine: &Engine) {
    if engine.store.is_replica() || engine.cluster.is_on() && !engine.replication.has_lead() {
        return;
    }
    // The append-only file gets such changes a moment later, so it does not count as synced yet.
    let has_changed = engine.replication.completeness() == Completeness::Unknown && guards::mark_incomplete(engine);
    if !has_changed {
        last_stop::begin_synced(engine);
    }
    if let Some(marks) = engine.store.marks() {
        marks.header().is_of_replica.store(0, Relaxed);
    }
    engine.replication.set_completeness(Completeness::Complete);
}

/// How far the node's copy of its shard reaches.
pub fn position(engine: &Engine) -> CopyPosition {
    let (replication, view) = (&engine.replication, engine.cluster.view());
    let (written_in, offset) = match replication.provenance() {
        Provenance::Discarded => return CopyPosition::default(),
        Provenance::Shard(written) if view.topology.cluster() == Some(written.cluster) => {
            (written.epoch, replication.offset())
        }
        Provenance::Shard(_) | Provenance::Unknown => (0, replication.offset()),
    };
    if let Some(epoch) = replication.final_epoch().filter(|epoch| *epoch >= written_in) {
        return CopyPosition { epoch, is_final: true, offset };
    }
    // Only the marks of the former primary have all changes, so its data beats any that a replica has saved. Its kept keys
    // are those of its snapshot, as in Redis Cluster.
    let is_corrected = view.is_primary && replication.completeness() == Completeness::Corrected;
    let epoch = match view.own_shard() {
        Some(shard) if is_corrected => shard.epoch,
        _ => written_in,
    };
    CopyPosition { epoch, is_final: false, offset }
}
