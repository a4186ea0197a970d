//! Copying and deleting the keys of a slot that moves to another shard.

use larder_engine::Engine;
use larder_engine::dump::dump_payload;
use larder_persist::rdb::RdbVersion;
use larder_store::{AccessContext, AccessHistory, CacheEntry, ExpiryMode, KeyLabels};

/// How many keys to look up at a time while clearing a slot.
const NAMES_AT_ONCE: usize = 128;

/// A copy of a key at an offset of the stream.
pub struct KeyCopy {
    /// The copy includes all writes before this offset and none after it.
    pub offset: u64,
    /// The value in the format of `DUMP`, and when it expires in milliseconds since 1970. `None` if the key does not
    /// exist.
    pub value: Option<(Vec<u8>, Option<u64>)>,
    pub labels: KeyLabels,
    /// When the value was written, in milliseconds since 1970, if a soft TTL may need it.
    pub written_ms: Option<u64>,
    /// The option of `RESTORE` for the key's idle time or frequency, and its value.
    pub usage: Option<(&'static str, u64)>,
}

/// Copies a key. The caller holds no stripe.
pub fn copy_key(engine: &Engine, db: usize, name: &[u8]) -> KeyCopy {
    let key = engine.store.key(name);
    let context = engine.store.context(engine.clock.now_ms());
    let keys = engine.store.lock_one(key.place.stripe(), db, context);
    let labels = keys.labels(key);
    let entry = keys.entry(key);
    let usage = entry.and_then(|entry| context.access_history(entry.policy())).map(AccessHistory::option);
    let date = entry.and_then(CacheEntry::write_time).filter(|_| engine.rules.has_soft_ttls());
    let written_ms = date.map(|date| date.unix_ms(context.now_ms));
    let value = entry.map(|entry| (dump_payload(entry, RdbVersion::V11, false), entry.expiry()));
    // Writes are recorded while their stripe is locked, so the offset matches the copy.
    KeyCopy { offset: engine.replication.offset(), value, labels, written_ms, usage }
}

/// Deletes some keys of a slot that this node does not serve, in any database, and replicates that. Returns whether
/// there may be more. The caller holds no stripe.
pub fn delete_some_in_slot(engine: &Engine, slot: u16) -> bool {
    // Include expired keys that could be served stale. The slot may come back with other values.
    let context =
        AccessContext { expiry_mode: ExpiryMode::PrimaryStream, ..engine.store.context(engine.clock.now_ms()) };
    let Some(db) = engine.store.databases_in_slot(slot).pop() else { return false };
    let names = engine.store.some_keys_in_slot(db, slot, NAMES_AT_ONCE, context);
    for name in &names {
        let key = engine.store.key(name);
        let mut keys = engine.store.lock_one(key.place.stripe(), db, context);
        if keys.remove(key) {
            engine.replication.record_delete(&engine.store, db, key);
        }
    }
    !names.is_empty()
}
