//! Copying and deleting the keys of a slot that moves to another shard.

mod shared_value;
#[cfg(test)]
mod tests;

use larder_base::cache_meta::CacheMeta;
use larder_base::stamp::Version;
use larder_engine::Engine;
use larder_engine::cluster::{ClusterView, SlotState};
use larder_store::{AccessContext, AccessHistory, CacheEntry, ExpiryMode, Key, KeyLabels, LockedKeys};
use larder_wire::slot::{SLOTS, Slot};
pub use shared_value::{Piece, PieceSink, SharedValue};

/// How many keys to look up at a time while clearing a slot.
const NAMES_AT_ONCE: usize = 128;

/// A copy of a key at an offset of the stream.
pub struct KeyCopy {
    /// The copy includes all writes before this offset and none after it.
    pub offset: u64,
    /// The value, and when it expires in milliseconds since 1970. `None` if the key does not exist.
    pub value: Option<(SharedValue, Option<u64>)>,
    pub labels: KeyLabels,
    /// Whether it is a negative entry, and for how long it may be served stale.
    pub meta: CacheMeta,
    /// When the value was written, in milliseconds since 1970, if a rule or its version needs it.
    pub written_ms: Option<u64>,
    pub version: Option<Version>,
    /// The option of `RESTORE` for the key's idle time or frequency, and its value.
    pub usage: Option<(&'static str, u64)>,
}

/// Copies keys of one slot at the same moment, each given by database and name. The time that this takes does not
/// depend on their size. The caller holds no stripe.
pub fn copy_keys(engine: &Engine, names: &[(usize, &[u8])]) -> Vec<KeyCopy> {
    let Some(&(db, first)) = names.first() else { return Vec::new() };
    // A command that has read the clock earlier may still renew an expired key.
    let context = context_with_expired_keys(engine);
    let mut keys = engine.store.lock_one(engine.store.key(first).place.stripe(), db, context);
    let mut copies = Vec::with_capacity(names.len());
    for &(db, name) in names {
        keys.select_db(db);
        copies.push(copy_locked(engine, &mut keys, engine.store.key(name)));
    }
    copies
}

fn copy_locked(engine: &Engine, keys: &mut LockedKeys<'_>, key: Key<'_>) -> KeyCopy {
    let context = keys.context();
    let labels = keys.labels(key);
    let entry = keys.entry(key).filter(|entry| !entry.cache_meta().is_absent());
    let usage = entry.and_then(|entry| context.access_history(entry.policy())).map(AccessHistory::option);
    let meta = entry.map(CacheEntry::cache_meta).unwrap_or_default();
    let is_timed = engine.rules.has_soft_ttls() || meta.grace_ms() > 0;
    let date = entry.and_then(CacheEntry::write_time).filter(|date| is_timed || date.version().is_some());
    let version = date.and_then(|date| date.version());
    let written_ms = date.map(|date| date.unix_ms(context.now_ms));
    let expiry = entry.and_then(CacheEntry::expiry);
    let string = entry.filter(|entry| entry.object().is_none()).map(share_string);
    let bytes = entry.and_then(|entry| entry.object()).map_or(0, |object| object.bytes());
    let share_object = || keys.share_object(key).map(|object| SharedValue::Object(object, bytes));
    let value = string.or_else(share_object).map(|value| (value, expiry));
    // Writes are recorded while their stripe is locked, so the offset matches the copy.
    KeyCopy { offset: engine.replication.offset(), value, labels, meta, written_ms, version, usage }
}

fn share_string(entry: CacheEntry<'_>) -> SharedValue {
    SharedValue::String(entry.long().unwrap_or_else(|| {
        let mut text = Vec::new();
        entry.value().append_to(&mut text);
        text.into()
    }))
}

/// The expiry of a key in milliseconds since 1970, even if it has passed. The caller holds no stripe.
pub fn expiry_of(engine: &Engine, db: usize, name: &[u8]) -> Option<u64> {
    let key = engine.store.key(name);
    let keys = engine.store.lock_one(key.place.stripe(), db, context_with_expired_keys(engine));
    keys.entry(key).and_then(CacheEntry::expiry)
}

fn context_with_expired_keys(engine: &Engine) -> AccessContext {
    AccessContext { expiry_mode: ExpiryMode::PrimaryStream, ..engine.store.context(engine.clock.now_ms()) }
}

/// Deletes some keys of a slot that this node does not serve, in any database, and replicates that. Returns whether
/// there may be more. The caller holds no stripe.
pub fn delete_some_in_slot(engine: &Engine, slot: u16) -> bool {
    // Include expired keys that could be served stale. The slot may come back with other values.
    let context = context_with_expired_keys(engine);
    let Some(db) = engine.store.databases_in_slot(slot).pop() else { return false };
    let names = engine.store.some_keys_in_slot(db, slot, NAMES_AT_ONCE, context);
    engine.replication.drop_from_slot(slot, || {
        for name in &names {
            let key = engine.store.key(name);
            let mut keys = engine.store.lock_one(key.place.stripe(), db, context);
            if keys.remove(key) {
                engine.replication.record_delete(&engine.store, db, key);
            }
        }
    });
    !names.is_empty()
}

/// Whether the keys of a slot belong to another shard, or were given up. If an operator has left the slot without an owner,
/// it may be given back to this one. The first shard of a cluster may have loaded keys before it gets their slots.
pub fn is_foreign(view: &ClusterView, slot: u16) -> bool {
    match view.slot_state(slot) {
        SlotState::Elsewhere => true,
        SlotState::Unassigned => {
            let is_founding = view.slot_ranges().is_empty() && view.topology.given_up_at() == 0;
            !is_founding && !Slot::new(slot).is_some_and(|slot| view.topology.manual_slots().contains(slot))
        }
        SlotState::Here | SlotState::Migrating | SlotState::Importing => false,
    }
}

/// Whether the node is a primary with keys in slots that were given up, and have no owner yet. The caller holds no stripe.
pub fn has_stray_keys(engine: &Engine, view: &ClusterView) -> bool {
    let owned: usize = view.slot_ranges().iter().map(|range| usize::from(range.last - range.first) + 1).sum();
    if !view.is_primary || view.topology.given_up_at() == 0 || owned == usize::from(SLOTS) {
        return false;
    }
    let context = context_with_expired_keys(engine);
    let has_keys = |slot: u16| {
        let databases = engine.store.databases_in_slot(slot);
        databases.into_iter().any(|db| !engine.store.some_keys_in_slot(db, slot, 1, context).is_empty())
    };
    (0..SLOTS).any(|slot| view.slot_state(slot) == SlotState::Unassigned && is_foreign(view, slot) && has_keys(slot))
}
