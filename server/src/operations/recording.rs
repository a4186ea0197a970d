//! Recording a command in the replication stream, and what its handler can record in its place.
//!
//! `engine/replication/publish.rs` has the rules, and collects the words.

use crate::engine::context::Ctx;
use crate::engine::replication::{end_recording, record, record_addition, record_nothing, take_evicted};
use crate::engine::row::{Flags, LockScope};
use larder_base::number::Digits;
use larder_store::Key;
use std::sync::atomic::Ordering::Relaxed;

/// Runs the command in the arguments if the server has it.
const LARDER_SCRIPT: &[u8] = b"redis.pcall(unpack(ARGV))";

/// Records a command that has run, while its stripes are still locked. `before` is the change count of the stripes when
/// it started.
pub fn record_command(cx: &mut Ctx<'_>, before: u64, succeeded: bool) {
    // Expired and evicted keys were removed before the command changed anything.
    cx.store.notify_listener();
    let is_changed = match cx.command.scope {
        LockScope::Exclusive => succeeded && cx.command.flags.has(Flags::WRITE),
        _ => cx.store.changes() != before,
    };
    let db = cx.session.db;
    if let Some(bytes) = end_recording(db, cx.words, is_changed) {
        let written = cx.engine.replication.append((db, db), bytes);
        cx.session.client.last_write_offset.store(written, Relaxed);
        match cx.command.scope {
            LockScope::Exclusive => cx.engine.replication.raise_floor(written),
            _ => cx.store.set_replication_offset(written),
        }
    }
    repeat_deletions(cx);
}

/// Records deletions again for keys that the command wrote and then lost to eviction. The first deletion precedes the
/// command in the stream.
fn repeat_deletions(cx: &Ctx<'_>) {
    let evicted = take_evicted();
    for (stripe, db, key) in evicted {
        let of_key = cx.engine.store.key(&key);
        let is_held = cx.store.holds(stripe);
        if is_held && db == cx.session.db && cx.store.entry(of_key).is_none() {
            cx.engine.replication.record_deletion(&cx.engine.store, stripe, db, &key, &[]);
        }
    }
}

impl Ctx<'_> {
    /// Whether the command is recorded. Handlers use it to skip costly work for [`Ctx::replicate`].
    #[inline]
    pub fn is_recorded(&self) -> bool {
        self.engine.replication.records_writes() && !self.session.is_primary
    }

    /// Records these words in place of the command's own. Several calls add up.
    #[inline]
    pub fn replicate(&self, words: &[&[u8]]) {
        if self.is_recorded() {
            record(words.iter().copied());
        }
    }

    /// Records words behind those of [`Ctx::replicate`], for Larder nodes. They are in no transaction, because Redis would
    /// discard it for a command that it does not have.
    pub fn replicate_addition(&self, words: &[&[u8]]) {
        if self.is_recorded() {
            record_addition(words);
        }
    }

    /// Like [`Ctx::replicate`], for a command that only Larder has. Outside a cluster, it is recorded as a script, which has
    /// no effect on other servers. By itself, it would make them discard the transaction around it.
    ///
    /// The replicas in a cluster are all Larder nodes. There, commands in scripts are refused while a replica is promoted.
    pub fn replicate_to_larder(&self, key: Key<'_>, words: &[&[u8]]) {
        if self.engine.cluster.is_on() {
            self.replicate(words);
        } else if self.is_recorded() {
            record([&[&b"EVAL"[..], LARDER_SCRIPT, b"1", key.bytes], words].concat().into_iter());
        }
    }

    /// Like [`Ctx::replicate`], for owned words.
    pub fn replicate_all(&self, words: &[Vec<u8>]) {
        if self.is_recorded() {
            record(words.iter().map(Vec::as_slice));
        }
    }

    /// Like [`Ctx::replicate`], for a key that expires at a time in milliseconds since 1970.
    pub fn replicate_expiry(&self, key: Key<'_>, at_ms: u64) {
        if self.is_recorded() {
            record([b"PEXPIREAT", key.bytes, Digits::new().format(at_ms).as_bytes()].into_iter());
        }
    }

    /// Records the command's own words even if no key has changed.
    pub fn replicate_as_is(&self) {
        if self.is_recorded() {
            record(self.words.iter());
        }
    }

    /// Records nothing, whatever has changed.
    pub fn replicate_nothing(&self) {
        if self.is_recorded() {
            record_nothing();
        }
    }
}
