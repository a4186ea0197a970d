//! Describes each write once, and passes it to all that must know.
//!
//! ```text
//! command, fast path, or a feature's own write          expiry, eviction
//!     | admit: features may refuse it                        |
//!     v                                                      v
//!   store ----------------- keys that really changed ----------> watchers, leases, tracking, events
//!     | commit                                               |
//!     v                                                      v
//!   features, guards, replication stream                features, replication stream
//! ```
//!
//! A [`Write`] has the key, the operation and the cause. It says what was meant, even if no key changed: a deletion of a
//! missing key still concerns other copies. The store's [`KeyChange`] is its effect. All of this happens under the locks of
//! the keys, so every subscriber sees the writes of a key in one order. Features and guards only see keys under rules, so a
//! fast path has nothing to describe for other keys.

use crate::{guards, key_events, loads, tracking, tracking_broadcast};
use larder_base::stamp::Version;
use larder_engine::Engine;
use larder_engine::access_args::{DatabaseArgs, KeyPermissions};
use larder_engine::context::{Ctx, FastCall, Outcome, REPLIED};
use larder_engine::key_args::key_args;
use larder_engine::replication::{begin_recording, end_recording, record_nothing, take_evicted};
use larder_engine::row::{Flags, KeyOperation, LockScope};
use larder_engine::session::WriteCause;
use larder_engine::write::{Commit, Intent, KeyGroup, Write};
use larder_request::error_reply::ErrorReply;
use larder_request::words::{Args, RequestWords};
use larder_store::{ChangeKind, DATABASES_MAX, ExpiryPlan, Key, KeyChange, KeyChangeListener, LockedKeys};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

/// Runs the handler of a command.
#[inline(always)]
pub fn run_command(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    cx.check_request_size()?;
    let engine = cx.engine;
    if (engine.rules.has_guards() || engine.features.has_subscribers()) && cx.info.has_keys {
        run_described(cx, args)
    } else if !cx.command.flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE) {
        (cx.command.run)(cx, args)
    } else if engine.features.loader.is_some() && cx.info.has_keys {
        run_described(cx, args)
    } else if is_recorded(cx) {
        run_and_commit(cx, args, &mut [])
    } else {
        (cx.command.run)(cx, args)
    }
}

#[inline(always)]
fn is_recorded(cx: &Ctx<'_>) -> bool {
    cx.engine.replication.records_writes()
        && cx.command.flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE)
        && !cx.session.is_primary()
}

/// Runs a command on a node that has guards, subscribers or a loader.
fn run_described(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let Ctx { engine, info, words, .. } = *cx;
    if !info.is_write() {
        let outcome = if is_recorded(cx) { run_and_commit(cx, args, &mut []) } else { (info.row.run)(cx, args) };
        if outcome == REPLIED {
            engine.features.subscribers().for_each(|subscriber| subscriber.read(cx));
        }
        return outcome;
    }
    let cause = cx.session.kind.write_cause();
    let describe = |db, at| {
        let key = engine.store.key(words.get(at));
        cx.store.holds(key.place.stripe()).then_some(Write {
            db,
            key,
            operation: info.row.operation,
            cause,
            before: None,
        })
    };
    let db = cx.session.db;
    if info.lock_keys.is_one() && info.row.databases == DatabaseArgs::OfKeys {
        let mut write = describe(db, info.lock_keys.first);
        return run_and_commit(cx, args, write.as_mut_slice());
    }
    let mut writes = Vec::new();
    if info.key_positions(words).into_iter().any(|at| engine.rules.with_rule(words.get(at), |_| ()).is_some()) {
        // With another database, `MOVE` changes its only key in both, and `COPY` its second key there.
        let other_db = info.row.databases.numbered(words).map(|(_, db)| db).last().filter(|db| *db < DATABASES_MAX);
        let own_db = (other_db.is_none() || info.lock_keys.is_one()).then_some(db);
        for (at, flags) in key_args(info, &Vec::from_iter(words.iter())) {
            if KeyPermissions::needed(flags).include(KeyPermissions::WRITE) {
                writes.extend(own_db.into_iter().chain(other_db).filter_map(|db| describe(db, at)));
            }
        }
    }
    run_and_commit(cx, args, &mut writes)
}

fn run_and_commit(cx: &mut Ctx<'_>, args: &mut Args<'_>, writes: &mut [Write<'_>]) -> Outcome {
    for write in &mut *writes {
        cx.store.select_db(write.db);
        let admitted = cx.engine.features.subscribers().try_for_each(|subscriber| subscriber.admit(cx, write));
        cx.store.select_db(cx.session.db);
        admitted?;
    }
    let recorded = is_recorded(cx).then(begin_recording).map(|()| cx.words);
    if recorded.is_some() && cx.info.has_sources {
        remove_stale_sources(cx);
    }
    let changes = cx.store.changes();
    let outcome = (cx.command.run)(cx, args);
    let is_exclusive = cx.command.scope == LockScope::Exclusive;
    let is_changed = if is_exclusive { outcome.is_ok() && cx.info.is_write() } else { cx.store.changes() != changes };
    let writes = if is_changed || outcome == REPLIED { &*writes } else { &[] };
    if let Some(offset) = commit(Commit::of(cx, is_changed), writes, recorded) {
        cx.session.client.last_write_offset.store(offset, Relaxed);
        if is_exclusive {
            cx.engine.replication.raise_floor(offset);
        }
    } else if recorded.is_some() && is_changed && !cx.session.in_transaction() {
        // The store has recorded the change, as for a value that became stale.
        cx.session.client.last_write_offset.store(cx.engine.replication.offset(), Relaxed);
    } else if recorded.is_some() {
        cx.session.durable.confirms_earlier_writes = true;
    }
    outcome
}

/// Deletes the stale values among the keys that a command reads. They count as missing here, but replicas would use them.
#[cold]
fn remove_stale_sources(cx: &mut Ctx<'_>) {
    let words = Vec::from_iter(cx.words.iter());
    for (at, flags) in key_args(cx.info, &words) {
        let key = cx.engine.store.key(words[at]);
        let is_source = !KeyPermissions::needed(flags).include(KeyPermissions::WRITE);
        // The look-up applies an invalidation that is still pending.
        if is_source && cx.store.holds(key.place.stripe()) && cx.store.peek(key).is_none() {
            cx.store.remove_stale(key);
        }
    }
}

/// Whether [`run_fast`] reaches all observers. Key events need the handler, which knows their names.
#[inline]
pub fn may_run_fast(call: &FastCall<'_>) -> bool {
    !call.has_observers || call.engine.replication.records_writes() && !call.engine.events.are_any()
}

/// Locks the key of a fast path, and lets `change` write it. `write` describes that if the key has a rule.
#[inline(always)]
pub fn run_fast(call: &FastCall<'_>, write: Option<&Write<'_>>, change: impl FnOnce(&mut LockedKeys<'_>)) {
    let FastCall { engine, session, context, db, has_observers, key, words, .. } = *call;
    let keys = &mut engine.store.lock_one_or_give_up(key.place.stripe(), db, context);
    let recorded = has_observers.then(begin_recording).map(|()| words);
    change(keys);
    let writes = write.map_or(&[][..], std::slice::from_ref);
    if let Some(offset) = commit(Commit { engine, keys, db, command: None, is_changed: true }, writes, recorded) {
        session.client.last_write_offset.store(offset, Relaxed);
    }
}

/// A write that a feature makes without a command. The stream gets only what the feature records.
#[must_use]
pub struct OwnWrite {
    changes: u64,
    pub is_recorded: bool,
}

impl OwnWrite {
    #[inline]
    pub fn begin(engine: &Engine, keys: &LockedKeys<'_>) -> OwnWrite {
        let is_recorded = engine.replication.records_writes();
        if is_recorded {
            begin_recording();
            record_nothing();
        }
        OwnWrite { changes: keys.changes(), is_recorded }
    }

    pub fn commit(self, engine: &Engine, keys: &mut LockedKeys<'_>, write: Write<'_>) {
        let is_changed = keys.changes() != self.changes;
        let recorded = self.is_recorded.then_some(RequestWords { buffer: &[], spans: &[] });
        commit(Commit { engine, keys, db: write.db, command: None, is_changed }, &[write], recorded);
    }
}

/// Passes writes on. If a recording has begun, `recorded` has the request. Returns the offset after it in the stream.
#[inline(always)]
fn commit(mut commit: Commit<'_, '_>, writes: &[Write<'_>], recorded: Option<RequestWords<'_>>) -> Option<u64> {
    let Commit { engine, db, is_changed, .. } = commit;
    for write in writes {
        commit.keys.select_db(write.db);
        if let Some(loader) = engine.features.loader.as_ref().filter(|_| is_changed) {
            loader.written(&mut commit, write);
        }
        engine.features.write_subscribers.iter().for_each(|subscriber| subscriber.committed(&mut commit, write));
        if engine.rules.has_guards() {
            guards::committed(&mut commit, write);
        }
        if write.db != db {
            commit.keys.select_db(db);
        }
    }
    let words = recorded?;
    // Expired and evicted keys were removed before the write changed anything.
    commit.keys.notify_listener();
    let offset = end_recording(&engine.replication, db, words, is_changed);
    if let Some(offset) = offset {
        commit.keys.set_replication_offset(offset);
    }
    repeat_deletions(engine, commit.keys, db);
    offset
}

/// Records deletions again for keys that the command wrote and then lost to eviction. The first deletion precedes the
/// command in the stream.
#[inline(always)]
fn repeat_deletions(engine: &Engine, keys: &LockedKeys<'_>, selected_db: usize) {
    for (stripe, db, key) in take_evicted() {
        if keys.holds(stripe) && db == selected_db && keys.entry(engine.store.key(&key)).is_none() {
            engine.replication.record_deletion(&engine.store, stripe, db, &key, &[]);
        }
    }
}

/// Lets features refuse what a handler is about to do.
#[inline]
pub fn admit(cx: &Ctx<'_>, intent: Intent<'_>) -> Result<(), ErrorReply> {
    cx.engine.features.subscribers().try_for_each(|subscriber| subscriber.admit_intent(cx, intent))
}

/// Passes on that a command is about to invalidate a group of keys in one database, or in all.
pub fn invalidating(cx: &Ctx<'_>, db: Option<usize>, group: KeyGroup<'_>, plan: ExpiryPlan) {
    cx.engine.features.subscribers().for_each(|subscriber| subscriber.invalidating(cx, db, group, plan));
}

/// Passes on that a value with a version has expired or was evicted.
pub fn removed(engine: &Engine, db: usize, key: Key<'_>, cause: WriteCause, version: Version) {
    let write = Write { db, key, operation: KeyOperation::Delete, cause, before: None };
    engine.features.subscribers().for_each(|subscriber| subscriber.removed(engine, &write, version));
}

/// Registers the engine with the store to receive key changes. Called once, before any command runs.
pub fn listen(engine: &Arc<Engine>) {
    engine.set_itself();
    engine.store.set_listener(Box::new(StoreListener(Arc::downgrade(engine))));
}

/// Receives key changes from the store.
struct StoreListener(Weak<Engine>);

impl KeyChangeListener for StoreListener {
    fn keys_changed(&self, stripe: usize, by: u64, changes: &mut Vec<KeyChange>) {
        if self.0.strong_count() == 0 {
            return;
        }
        // SAFETY: the engine has not been moved out of its `Arc` or dropped. It stays, as the caller borrows its store.
        // An upgrade would write one cache line for all workers at each eviction.
        let engine = unsafe { &*self.0.as_ptr() };
        for mut change in changes.drain(..) {
            let physical = change.db;
            change.db = engine.store.logical(physical);
            if let Some(version) = change.version {
                let cause = if change.kind == ChangeKind::Evicted { WriteCause::Eviction } else { WriteCause::Expiry };
                removed(engine, change.db, engine.store.key(&change.key), cause, version);
            }
            engine.replication.record_removal(&engine.store, stripe, change.db, &change);
            let KeyChange { ref key, kind, .. } = change;
            let (readers, loaded) = engine.key_watchers.changed(stripe, physical, key, kind);
            loaded.iter().for_each(|token| loads::end(engine, key, *token));
            readers.iter().for_each(|id| tracking::invalidate_read(engine, *id, key, by));
            if !matches!(kind, ChangeKind::GroupDestroyed | ChangeKind::RemovedMissing) {
                tracking_broadcast::invalidate(engine, change.db, key, by);
            }
            key_events::emit_for_change(engine, change.db, &change);
        }
    }
}
