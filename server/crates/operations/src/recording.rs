//! Recording a command in the replication stream, and what its handler can record in its place.
//!
//! `engine/replication/publish.rs` has the rules, and collects the words.

use larder_base::number::Digits;
use larder_engine::Engine;
use larder_engine::cluster::SlotState;
use larder_engine::context::{Ctx, FastCall};
use larder_engine::replication::{
    begin_recording, end_recording, record, record_addition, record_also, record_nothing, take_evicted,
};
use larder_engine::row::{Flags, LockScope};
use larder_request::words::RequestWords;
use larder_store::{Key, LockedKeys};
use std::sync::atomic::Ordering::Relaxed;

/// Runs the command in the arguments if the server has it.
const LARDER_SCRIPT: &[u8] = b"redis.pcall(unpack(ARGV))";

/// Records a command that has run, while its stripes are still locked. `before` is the change count of the stripes when
/// it started.
pub fn record_command(cx: &mut Ctx<'_>, before: u64, succeeded: bool) {
    // Expired and evicted keys were removed before the command changed anything.
    cx.store.notify_listener();
    let is_changed = match cx.command.scope {
        LockScope::Exclusive => succeeded && cx.command.flags.contains(Flags::WRITE),
        _ => cx.store.changes() != before,
    };
    let db = cx.session.db;
    if let Some(written) = end_recording(&cx.engine.replication, db, cx.words, is_changed) {
        cx.session.client.last_write_offset.store(written, Relaxed);
        match cx.command.scope {
            LockScope::Exclusive => cx.engine.replication.raise_floor(written),
            _ => cx.store.set_replication_offset(written),
        }
    }
    repeat_deletions(cx.engine, &cx.store, db);
}

/// Whether a fast path may write with [`write_recorded`]: only the stream needs to see its writes.
#[inline]
pub fn is_only_recorded(call: &FastCall<'_>) -> bool {
    call.engine.replication.records_writes() && !call.engine.events.are_any()
}

/// Locks the key of a fast path, lets `write` change it, and records the call as [`record_command`] does.
#[inline]
pub fn write_recorded(call: &FastCall<'_>, write: impl FnOnce(&mut LockedKeys<'_>)) {
    let FastCall { engine, session, context, db, key, words, .. } = *call;
    let mut keys = engine.store.lock_one_or_give_up(key.place.stripe(), db, context);
    begin_recording();
    write(&mut keys);
    keys.notify_listener();
    if let Some(written) = end_recording(&engine.replication, db, words, true) {
        session.client.last_write_offset.store(written, Relaxed);
        engine.store.set_replication_offset(key.place.stripe(), written);
    }
    repeat_deletions(engine, &keys, db);
}

/// Within [`write_recorded`], records these words in place of the call's own.
#[inline]
pub fn record_instead(words: &[&[u8]]) {
    record(words.iter().copied());
}

/// Ends a recording that was begun outside a command, while its stripes are still locked.
pub fn end_without_command(engine: &Engine, keys: &mut LockedKeys<'_>, db: usize) {
    keys.notify_listener();
    if let Some(written) = end_recording(&engine.replication, db, RequestWords { buffer: &[], spans: &[] }, false) {
        keys.set_replication_offset(written);
    }
    repeat_deletions(engine, keys, db);
}

/// Like [`record_also`], for a command that only Larder has; see [`Replicate::replicate_to_larder`].
pub fn record_also_for_larder(engine: &Engine, key: Key<'_>, words: &[&[u8]]) {
    if engine.replication.records_writes() {
        with_larder_form(engine, key, words, record_also);
    }
}

fn with_larder_form(engine: &Engine, key: Key<'_>, words: &[&[u8]], record: impl FnOnce(&[&[u8]])) {
    if engine.cluster.is_on() {
        record(words)
    } else {
        record(&[&[&b"EVAL"[..], LARDER_SCRIPT, b"1", key.bytes], words].concat())
    }
}

/// Records deletions again for keys that the command wrote and then lost to eviction. The first deletion precedes the
/// command in the stream.
#[inline]
fn repeat_deletions(engine: &Engine, keys: &LockedKeys<'_>, selected_db: usize) {
    for (stripe, db, key) in take_evicted() {
        if keys.holds(stripe) && db == selected_db && keys.entry(engine.store.key(&key)).is_none() {
            engine.replication.record_deletion(&engine.store, stripe, db, &key, &[]);
        }
    }
}

/// What a handler calls to choose what replicas and the append-only file get.
pub trait Replicate {
    /// Whether the command is recorded. Handlers use it to skip costly work for [`Replicate::replicate`].
    fn is_recorded(&self) -> bool;

    /// Whether a slot move may separate two keys. The target then cannot replay a command on both, and gets a new copy of
    /// its key, unless the handler records its effect on each key.
    fn is_split_by_move(&self, one: Key<'_>, other: Key<'_>) -> bool;

    /// Records these words in place of the command's own. Several calls add up.
    fn replicate(&self, words: &[&[u8]]);

    /// Records words behind those of [`Replicate::replicate`], for Larder nodes. They are in no transaction, because Redis would
    /// discard it for a command that it does not have.
    fn replicate_addition(&self, words: &[&[u8]]);

    /// Like [`Replicate::replicate`], for a command that only Larder has. Outside a cluster, it is recorded as a script, which has
    /// no effect on other servers. By itself, it would make them discard the transaction around it.
    ///
    /// The replicas in a cluster are all Larder nodes. There, commands in scripts are refused while a replica is promoted.
    fn replicate_to_larder(&self, key: Key<'_>, words: &[&[u8]]);

    /// Like [`Replicate::replicate`], for owned words.
    fn replicate_all(&self, words: &[Vec<u8>]);

    /// Like [`Replicate::replicate`], for a key that expires at a time in milliseconds since 1970.
    fn replicate_expiry(&self, key: Key<'_>, at_ms: u64);

    /// Records the command's own words even if no key has changed.
    fn replicate_as_is(&self);

    /// Records nothing, whatever has changed.
    fn replicate_nothing(&self);
}

impl Replicate for Ctx<'_> {
    #[inline]
    fn is_recorded(&self) -> bool {
        self.engine.replication.records_writes() && !self.session.is_primary()
    }

    #[inline]
    fn is_split_by_move(&self, one: Key<'_>, other: Key<'_>) -> bool {
        if one.place.slot == other.place.slot || !self.engine.cluster.is_on() {
            return false;
        }
        let view = self.engine.cluster.view();
        [one.place.slot, other.place.slot].into_iter().any(|slot| view.slot_state(slot) == SlotState::Migrating)
    }

    #[inline]
    fn replicate(&self, words: &[&[u8]]) {
        if self.is_recorded() {
            record(words.iter().copied());
        }
    }

    fn replicate_addition(&self, words: &[&[u8]]) {
        if self.is_recorded() {
            record_addition(words);
        }
    }

    fn replicate_to_larder(&self, key: Key<'_>, words: &[&[u8]]) {
        if self.is_recorded() {
            with_larder_form(self.engine, key, words, record_instead);
        }
    }

    fn replicate_all(&self, words: &[Vec<u8>]) {
        if self.is_recorded() {
            record(words.iter().map(Vec::as_slice));
        }
    }

    fn replicate_expiry(&self, key: Key<'_>, at_ms: u64) {
        if self.is_recorded() {
            record([b"PEXPIREAT", key.bytes, Digits::new().format(at_ms).as_bytes()].into_iter());
        }
    }

    fn replicate_as_is(&self) {
        if self.is_recorded() {
            record(self.words.iter());
        }
    }

    fn replicate_nothing(&self) {
        if self.is_recorded() {
            record_nothing();
        }
    }
}
