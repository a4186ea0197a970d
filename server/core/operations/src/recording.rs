//! What a handler can record in the replication stream in place of its command.
//!
//! `engine/replication/publish.rs` has the rules, and collects the words.

use larder_base::number::Digits;
use larder_base::stamp::Version;
use larder_engine::Engine;
use larder_engine::cluster::SlotState;
use larder_engine::context::Ctx;
use larder_engine::replication::{record, record_addition, record_also, record_nothing};
use larder_store::Key;

/// Runs the command in the arguments if the server has it.
const LARDER_SCRIPT: &[u8] = b"redis.pcall(unpack(ARGV))";

/// On a fast path, records a `SET` with an absolute expiry in place of the call.
#[inline]
pub fn record_expiring(key: Key<'_>, value: &[u8], at_ms: u64) {
    record([b"SET", key.bytes, value, b"PXAT", Digits::new().format(at_ms).as_bytes()].into_iter());
}

/// Like [`record_also`], for a command that only Larder has; see [`Replicate::replicate_to_larder`].
pub fn record_also_for_larder(engine: &Engine, key: Key<'_>, words: &[&[u8]]) {
    if engine.replication.records_writes() {
        with_larder_form(engine, key, words, record_also);
    }
}

/// Adds the version of a key to what the running command records.
pub fn record_version(engine: &Engine, key: Key<'_>, version: Version) {
    if engine.replication.records_writes() {
        let mut digits = Digits::new();
        let written_ms = digits.format(version.stamp.unix_ms()).as_bytes();
        let version = version.text();
        record_also_for_larder(engine, key, &[b"CACHE.WRITTEN", key.bytes, written_ms, b"VERSION", version.as_bytes()]);
    }
}

fn with_larder_form(engine: &Engine, key: Key<'_>, words: &[&[u8]], record: impl FnOnce(&[&[u8]])) {
    if engine.cluster.is_on() {
        record(words)
    } else {
        record(&[&[&b"EVAL"[..], LARDER_SCRIPT, b"1", key.bytes], words].concat())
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
            with_larder_form(self.engine, key, words, |words| self.replicate(words));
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
