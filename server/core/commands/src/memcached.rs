//! The commands behind `memcached-port`. `net/memcached` sends them for the clients of that port.
//!
//! Each takes the words of a memcached command, and replies with a string that has the text for the client. So a node can
//! forward them like all others.

mod dump;
mod meta_flags;
mod read;
mod stats;
mod store;

pub use read::asks_loader;

use super::cache::{self, ExpirySpec};
use super::expiry::has_passed;
use super::*;
use larder_base::number::Digits;
use larder_engine::stats::MemcachedEvent;
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_store::{Key, MemcachedMeta};

pub const COMMANDS: &[Command] =
    &[dump::DUMP, FLAGS, read::GET, store::DELETE, store::INCR, store::SET, stats::STATS, read::TOUCH];

const MEMCACHED: Command =
    Command { group: CommandGroup::Memcached, since: "Larder 0.1", flags: OUTSIDE_TRANSACTIONS, ..COMMAND };

/// Redis replicas would discard a transaction with commands that they do not have.
const OUTSIDE_TRANSACTIONS: Flags = Flags::NO_MULTI.union(Flags::NOSCRIPT);

const WORDS: Arg = text("word").many().optional();

const FLAGS: Command = Command {
    name: "MEMCACHED.FLAGS",
    run: flags,
    summary: "Sets the flags that memcached clients see with a value. Returns whether the key exists.",
    args: &[key("key", KeyAccess::Update), int("flags")],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST).union(Flags::STRING),
    operation: KeyOperation::Fill,
    ..MEMCACHED
};

/// Replication and slot moves send it after the value.
fn flags(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, flags) = (args.key()?, args.int()?);
    let flags =
        u32::try_from(flags).map_err(|_| ErrorReply::text("ERR flags must be a number from 0 to 4294967295"))?;
    let exists = cx.store.peek(key).is_some();
    if exists {
        cx.store.set_memcached_meta(key, MemcachedMeta { flags, cas: 0 });
        cx.store.count_change(key);
        cx.replicate_as_is();
    }
    cx.reply.int(i64::from(exists));
    REPLIED
}

/// Stores the flags of a key that was just written, and replicates them.
fn set_flags(cx: &mut Ctx<'_>, key: Key<'_>, flags: u32) {
    cx.store.set_memcached_meta(key, MemcachedMeta { flags, cas: 0 });
    cx.replicate_addition(&[b"MEMCACHED.FLAGS", key.bytes, Digits::new().format(u64::from(flags)).as_bytes()]);
}

/// The CAS value of a key. A key gets one when a client first asks for it after a change. A value that is served without
/// being stored, as from the loader, gets one that matches nothing.
fn cas_of(cx: &mut Ctx<'_>, key: Key<'_>) -> u64 {
    let mut meta = cx.store.memcached_meta(key);
    if meta.cas == 0 {
        meta.cas = cx.engine.recent_invalidations.next_token();
        set_cas(cx, key, meta.cas);
    }
    meta.cas
}

/// Gives a key a CAS value, unless it is missing.
fn set_cas(cx: &mut Ctx<'_>, key: Key<'_>, cas: u64) {
    if cx.store.entry(key).is_some() || cx.store.stale_entry(key).is_some() {
        let meta = cx.store.memcached_meta(key);
        cx.store.set_memcached_meta(key, MemcachedMeta { cas, ..meta });
    }
}

/// Counts an event for `stats`.
fn count(cx: &Ctx<'_>, event: MemcachedEvent) {
    cx.engine.stats.worker(cx.session.worker).memcached[event as usize].add(1);
}

/// The longest key, as in memcached.
pub const KEY_LEN_MAX: usize = 250;

/// `FLUSHDB STRINGS DELAY`, whose argument is an `exptime`. Returns whether the flush was scheduled, as its time is still
/// to come. Replicas get the time, so that one that takes over runs the flush.
pub(crate) fn delay_flush(cx: &Ctx<'_>, exptime: i64) -> bool {
    let exptime = exptime.clamp(0, i32::MAX.into()) as i32;
    let at_ms = expiry_of(exptime, cx.now_ms()).filter(|at_ms| !has_passed(*at_ms, cx.due_ms()));
    let Some(at_ms) = at_ms else { return false };
    cx.engine.delayed_flushes.schedule(cx.session.db, at_ms);
    cx.replicate(&[b"FLUSHDB", b"STRINGS", b"DELAY", Digits::new().format(at_ms.div_ceil(1000)).as_bytes()]);
    true
}

/// TTLs above this number of seconds are Unix times.
const RELATIVE_MAX: i64 = 60 * 60 * 24 * 30;

/// The expiry that an `exptime` stands for, in milliseconds since 1970. `None` means never.
fn expiry_of(exptime: i32, now_ms: u64) -> Option<u64> {
    match i64::from(exptime) {
        0 => None,
        ..0 => Some(1),
        relative @ ..=RELATIVE_MAX => Some(now_ms + relative as u64 * 1000),
        absolute => Some(absolute as u64 * 1000),
    }
}

/// Gives an existing key another expiry. Unlike other changes, this keeps the CAS value.
fn touch(cx: &mut Ctx<'_>, key: Key<'_>, exptime: i32) {
    let meta = cx.store.memcached_meta(key);
    match expiry_of(exptime, cx.now_ms()) {
        Some(until) if has_passed(until, cx.due_ms()) => {
            cx.store.remove(key);
            cx.event(EventClass::Generic, "del", key.bytes);
            cx.replicate(&[b"DEL", key.bytes]);
        }
        Some(until) => {
            let until = cache::set_expiry(cx, key, until, ExpirySpec::Relative);
            cx.event(EventClass::Generic, "expire", key.bytes);
            cx.replicate_expiry(key, until);
        }
        None if cx.store.entry(key).is_some_and(|entry| entry.expiry().is_some()) && cache::remove_expiry(cx, key) => {
            cx.event(EventClass::Generic, "persist", key.bytes);
            cx.replicate(&[b"PERSIST", key.bytes]);
        }
        None => cx.replicate_nothing(),
    }
    if meta.cas != 0 {
        set_cas(cx, key, meta.cas);
    }
}

/// Replies with a line, or with nothing if the client is not to get it.
fn reply_line(cx: &mut Ctx<'_>, line: &str) -> Outcome {
    cx.reply.bulk_with(|out| {
        out.extend_from_slice(line.as_bytes());
        out.extend_from_slice(b"\r\n");
    });
    REPLIED
}

/// The words of a memcached command after its key.
fn words<'a>(args: &mut Args<'a>) -> (&'a [u8], Vec<&'a [u8]>) {
    let mut words = args.rest();
    (words.next().unwrap_or_default(), words.collect())
}

fn parse<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

macro_rules! protocol_version {
    () => {
        "1.6.18"
    };
}

/// The version of memcached whose protocol this is.
pub const PROTOCOL_VERSION: &str = protocol_version!();

/// The reply to `version`.
pub const VERSION_LINE: &str = concat!("VERSION ", protocol_version!());

const BAD_LINE: &str = "CLIENT_ERROR bad command line format";
