//! Keeps the accounts of origins' changes right while keys pass between nodes. `ledger.rs` has the model.

use crate::HasOrigins;
use larder_engine::Engine;
use larder_engine::cluster::ClusterView;
use larder_wire::slot::SLOTS;
use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;

/// Tells the replicas what the keys reflect, if that is news to them. The caller is inside the barrier.
pub fn publish_progress(engine: &Engine) {
    // Without its shard lease, the node may have been replaced. What it appends would then cost it a full resync.
    let leads = || !engine.cluster.is_on() || engine.cluster.holds_lease(&engine.cluster.view());
    if engine.replication.records_writes() && leads() {
        engine.accounts().append_due_records(&engine.replication);
    }
}

/// Like [`publish_progress`], for a replica that may know nothing yet.
pub fn republish_progress(engine: &Engine) {
    engine.accounts().request_records();
    publish_progress(engine);
}

/// Repeats the records for a while after a replica has attached, less and less often. The replica can only use a record
/// that is newer than its own start in the feed, and an idle primary would publish none.
#[derive(Default)]
pub struct RecordRepeats {
    attachments: u64,
    since_ms: u64,
    due_ms: Option<u64>,
}

impl RecordRepeats {
    const SPAN_MS: u64 = 60_000;

    pub fn tick(&mut self, engine: &Engine) {
        let (counts, now_ms) = (&engine.replication.counts, engine.clock.steady_ms());
        let attachments = counts.full.load(Relaxed) + counts.partial.load(Relaxed);
        if attachments != self.attachments {
            let has_feed = engine.origins().all().iter().any(|origin| origin.capture().is_some());
            *self = RecordRepeats { attachments, since_ms: now_ms, due_ms: has_feed.then_some(now_ms) };
        }
        if self.due_ms.is_some_and(|due_ms| due_ms <= now_ms) {
            engine.accounts().request_records();
            let age_ms = now_ms - self.since_ms;
            self.due_ms = (age_ms < Self::SPAN_MS).then_some(now_ms + age_ms / 4);
        }
    }
}

/// Brings the keys of slots that a primary has gained up to date, before they are read. The caller holds the barrier.
pub fn take_over_slots(engine: &Engine, before: &ClusterView, view: &ClusterView) {
    if !view.is_primary || engine.accounts().origins().is_empty() {
        return;
    }
    let gained: Vec<u16> =
        (0..SLOTS).filter(|slot| view.is_in_own_shard(*slot) && !before.is_in_own_shard(*slot)).collect();
    if gained.is_empty() {
        return;
    }
    // A replica has the records of its primary, which cover these keys.
    let filled = gained.into_iter().filter(|slot| before.is_primary && engine.store.keys_in_slot(*slot) > 0);
    for sender in filled.map(|slot| before.primary_id_of(slot)).collect::<HashSet<_>>() {
        engine.accounts().note_keys_from(sender.map(|id| id.to_string()).as_deref());
    }
    crate::changes::replay_backlog(engine);
}
