//! Choosing, flushing and swapping databases, with the effects on watchers, leases and client-side caches.

use crate::tracking;
use larder_engine::feature::NodeEvent;
use larder_engine::session::Session;
use larder_engine::{Engine, databases};
use larder_request::error_reply::ErrorReply;

/// Checks the number of a database in a command of this session.
///
/// # Errors
///
/// If the session has no such database.
pub fn index(engine: &Engine, session: &Session, number: i64) -> Result<usize, ErrorReply> {
    let is_server = !session.is_of_client();
    let count = if is_server { databases::kept(&engine.settings) } else { databases::selectable(&engine.settings) };
    usize::try_from(number).ok().filter(|db| *db < count).ok_or(ErrorReply::DbIndex)
}

/// Deletes every key of one database, or of all. The caller holds the barrier.
pub fn flush(engine: &Engine, db: Option<usize>) {
    if db.is_none_or(|db| has_imported_keys(engine, db)) {
        engine.cluster.restart_imports();
    }
    tracking::invalidate_all(engine);
    engine.hot_reads.forget_all();
    engine.warm.record_flush();
    engine.compression.record_flush(db);
    let physical = db.map(|db| engine.store.database(db));
    engine.key_watchers.mark_changed(|of, key| physical.is_none_or(|db| db == of) && has_key(engine, of, key));
    crate::loads::outdate(engine, b"", |of, _| physical.is_none_or(|db| db == of));
    match db {
        Some(db) => engine.store.flush(db),
        None => engine.store.flush_all(),
    }
}

/// Drops the node's copy of the data, which unlike a flush deletes nothing elsewhere. The caller holds the barrier.
pub fn discard(engine: &Engine) {
    flush(engine, None);
    engine.announce(NodeEvent::KeysDiscarded);
}

/// Deletes the strings of a database in constant time. The caller holds the barrier.
///
/// The background sweep reports and replicates each deletion, so replicas that lack this command follow, too.
pub fn flush_strings(engine: &Engine, db: usize) {
    if has_imported_keys(engine, db) {
        engine.cluster.restart_imports();
    }
    tracking::invalidate_all(engine);
    engine.hot_reads.forget_all();
    engine.warm.record_flush();
    engine.compression.record_flush(Some(db));
    let physical = engine.store.database(db);
    crate::loads::outdate(engine, b"", |of, _| of == physical);
    engine.store.flush_strings(db);
}

/// Swaps two databases. Swapping a database with itself does nothing. The caller holds the barrier.
pub fn swap(engine: &Engine, one: usize, other: usize) {
    if one == other {
        return;
    }
    engine.cluster.restart_imports();
    engine.store.swap_databases(one, other);
    engine.announce(NodeEvent::DatabasesSwapped([one, other]));
    engine.warm.record_flush();
    engine.compression.record_flush(Some(one));
    engine.compression.record_flush(Some(other));
    let (one, other) = (engine.store.database(one), engine.store.database(other));
    engine.key_watchers.swap_databases(one, other);
    crate::loads::outdate(engine, b"", |db, _| db == one || db == other);
    engine.key_watchers.mark_changed(|db, key| {
        (db == one || db == other) && (has_key(engine, one, key) || has_key(engine, other, key))
    });
}

/// Whether a database has keys in slots that are moving to this node.
fn has_imported_keys(engine: &Engine, db: usize) -> bool {
    let view = engine.cluster.view();
    let mut incoming = view.topology.moves().iter().filter(|(_, one)| Some(one.to) == view.shard);
    engine.cluster.is_on() && incoming.any(|(slot, _)| engine.store.databases_in_slot(slot.number()).contains(&db))
}

/// Whether a database, given by its physical number, has this key.
fn has_key(engine: &Engine, physical: usize, key: &[u8]) -> bool {
    let key = engine.store.key(key);
    let db = engine.store.logical(physical);
    engine.store.lock_one(key.place.stripe(), db, engine.store.context(engine.clock.now_ms())).entry(key).is_some()
}
