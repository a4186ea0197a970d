//! Flushing and swapping databases, with the effects on watchers, leases and client-side caches.

use crate::tracking;
use larder_engine::Engine;

/// Deletes every key of one database, or of all. The caller holds the barrier.
pub fn flush(engine: &Engine, db: Option<usize>) {
    tracking::invalidate_all(engine);
    engine.hot_reads.forget_all();
    engine.warm.record_flush();
    let physical = db.map(|db| engine.store.database(db));
    engine.key_watchers.mark_changed(|of, key| physical.is_none_or(|db| db == of) && has_key(engine, of, key));
    engine.key_watchers.revoke_leases(|of, _| physical.is_none_or(|db| db == of));
    match db {
        Some(db) => engine.store.flush(db),
        None => engine.store.flush_all(),
    }
}

/// Swaps two databases. Swapping a database with itself does nothing. The caller holds the barrier.
pub fn swap(engine: &Engine, one: usize, other: usize) {
    if one == other {
        return;
    }
    engine.store.swap_databases(one, other);
    engine.warm.record_flush();
    let (one, other) = (engine.store.database(one), engine.store.database(other));
    engine.key_watchers.swap_databases(one, other);
    engine.key_watchers.revoke_leases(|db, _| db == one || db == other);
    engine.key_watchers.mark_changed(|db, key| {
        (db == one || db == other) && (has_key(engine, one, key) || has_key(engine, other, key))
    });
}

/// Whether a database, given by its physical number, has this key.
fn has_key(engine: &Engine, physical: usize, key: &[u8]) -> bool {
    let key = engine.store.key(key);
    let db = engine.store.logical(physical);
    engine.store.lock_one(key.place.stripe(), db, engine.store.context(engine.clock.now_ms())).entry(key).is_some()
}
