//! The steps of `RENAME`, `RENAMENX` and `COPY` between shards, which [`larder_engine::forwarding::Transfer`] explains.
//!
//! A value travels as the words `digest expiry write-time flags payload [tag ...]`. Times are 0 if there are none.

use super::peer::{INTERNAL, require_forwarder};
use crate::restoring::restore_key;
use crate::*;
use larder_base::number::Digits;
use larder_engine::dump::dump_payload;
use larder_engine::key_holds::CopyState;
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_persist::rdb::RdbVersion;
use larder_request::key_range::KeyRange;
use larder_request::words::{HashedKeys, OwnedWords};
use larder_store::{CacheEntry, Key, KeyLabels, MemcachedMeta, WriteTime};
use larder_types::object::Object;
use std::hash::{DefaultHasher, Hash, Hasher};

const STEP: Command = Command { complexity: "O(N) for a value of N bytes", ..INTERNAL };

const WRITES: Flags = Flags::WRITE.union(Flags::PASSES_HOLD);

const HELD: ErrorReply = ErrorReply::text("TRYAGAIN The key is being renamed");

const OUTDATED: ErrorReply = ErrorReply::text("TRYAGAIN The destination may have been written during the transfer");

pub const WATCH: Command = Command {
    name: "WATCH",
    run: watch,
    summary: "Notices writes to the destination of a RENAME or COPY from another shard.",
    args: &[key("key", KeyAccess::Read), text("token")],
    operation: KeyOperation::Bookkeeping,
    ..INTERNAL
};

fn watch(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    let (key, token) = (args.key()?, args.word()?);
    cx.engine.key_holds.watch(key.bytes, token, cx.engine.clock.steady_ms());
    cx.reply.ok();
    REPLIED
}

pub const EXPORT: Command = Command {
    name: "EXPORT",
    run: export,
    summary: "Returns a key for a COPY to another shard.",
    args: &[key("key", KeyAccess::Read)],
    ..STEP
};

fn export(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    let key = args.key()?;
    if cx.store.get(key).is_none() {
        cx.event_miss(key);
    }
    reply_key(cx, key);
    REPLIED
}

pub const HOLD: Command = Command {
    name: "HOLD",
    run: hold,
    summary: "Returns a key for a RENAME to another shard, and delays writes to it.",
    args: &[key("key", KeyAccess::Update), text("token")],
    flags: WRITES,
    operation: KeyOperation::Bookkeeping,
    ..STEP
};

fn hold(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    let (key, token) = (args.key()?, args.word()?);
    let now_ms = cx.engine.clock.steady_ms();
    if cx.engine.key_holds.delays_write(key.bytes, token, now_ms) {
        return Err(HELD);
    }
    if cx.store.access(key).is_some() {
        cx.engine.key_holds.hold(key.bytes, token, now_ms);
    }
    reply_key(cx, key);
    REPLIED
}

/// Replies with the words of a key's value, or with null.
fn reply_key(cx: &mut Ctx<'_>, key: Key<'_>) {
    let Some(entry) = cx.store.entry(key) else { return cx.reply.null() };
    let labels = cx.store.labels(key);
    let written_ms = entry.write_time().map_or(0, |date| date.unix_ms(cx.now_ms()));
    cx.reply.array(5 + labels.tags.len());
    cx.reply.text(&digest(entry, &labels));
    for number in [entry.expiry().unwrap_or(0), written_ms, u64::from(labels.flags)] {
        cx.reply.text(Digits::new().format(number));
    }
    cx.reply.bulk(&dump_payload(entry, RdbVersion::V11, false));
    for tag in &labels.tags {
        cx.reply.bulk(tag);
    }
}

pub const UNHOLD: Command = Command {
    name: "UNHOLD",
    run: unhold,
    summary: "Ends a CLUSTER HOLD or CLUSTER WATCH.",
    args: &[text("key"), text("token")],
    reach: Some(Reach::ThisNode),
    ..INTERNAL
};

fn unhold(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    cx.engine.key_holds.release(args.word()?, args.word()?);
    cx.reply.ok();
    REPLIED
}

pub const PLACE: Command = Command {
    name: "PLACE",
    run: place,
    summary: "Stores a key from another shard, unless it has an unexpected value.",
    args: &[
        key("key", KeyAccess::Write),
        one_of("command", &[token("rename", "RENAME"), token("copy", "COPY")]),
        text("token"),
        text("expected"),
        text("value").many(),
    ],
    flags: WRITES.union(Flags::DENYOOM).union(Flags::AWAITS_REPLICAS),
    ..STEP
};

fn place(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    let key = args.key()?;
    let event = if args.word()? == b"COPY" { "copy_to" } else { "rename_to" };
    let (token, expected, expiry) = (args.word()?, args.word()?, args.word()?);
    let written_ms = u64::try_from(args.int()?).map_err(|_| ErrorReply::NotInteger)?;
    let flags = u32::try_from(args.int()?).map_err(|_| ErrorReply::NotInteger)?;
    let payload = args.word()?;
    let tags: Vec<&[u8]> = args.rest().collect();
    let (holds, now_ms) = (&cx.engine.key_holds, cx.engine.clock.steady_ms());
    if !holds.accepts_copy(key.bytes, token, now_ms) {
        return Err(OUTDATED);
    }
    let copy = holds.copy_state(key.bytes, token);
    let exists = cx.store.peek(key).is_some();
    let is_expected = match expected {
        b"ANY" => true,
        b"NONE" => !exists,
        _ if copy == CopyState::Written => false,
        // An earlier copy that a failover may have lost.
        [b'?', digest @ ..] => !exists || has_digest(cx, key, digest),
        digest => exists && has_digest(cx, key, digest),
    };
    if !is_expected {
        holds.note_reply(key.bytes, token, 0);
        cx.reply.int(0);
        return REPLIED;
    }
    if holds.delays_write(key.bytes, b"", now_ms) {
        return Err(HELD);
    }
    let restore = OwnedWords::of([b"RESTORE", key.bytes, expiry, payload, b"REPLACE", b"ABSTTL"].into_iter());
    let placed = HashedKeys { range: KeyRange::default(), places: &[] };
    let engine = cx.engine;
    restore_key(cx, &mut Args::new(restore.words(), 1, placed, &engine.store), event)?;
    let reply = 1 + i64::from(exists && copy != CopyState::Intact);
    holds.note_reply(key.bytes, token, reply);
    if cx.store.entry(key).is_some() {
        cache::add_tags(cx, key, &tags);
        if flags != 0 {
            cx.store.set_memcached_meta(key, MemcachedMeta { flags, cas: 0 });
            cx.replicate(&[b"MEMCACHED.FLAGS", key.bytes, Digits::new().format(u64::from(flags)).as_bytes()]);
        }
        if written_ms != 0 {
            cx.store.set_write_time(key, WriteTime::at(written_ms.min(cx.now_ms())));
            cx.replicate(&[b"CACHE.WRITTEN", key.bytes, Digits::new().format(written_ms).as_bytes()]);
        }
    }
    cx.reply.int(reply);
    REPLIED
}

pub const CONFIRM: Command = Command {
    name: "CONFIRM",
    run: confirm,
    summary: "Repeats the reply of CLUSTER PLACE once the replicas have its copy.",
    flags: Flags::AWAITS_REPLICAS,
    ..WATCH
};

fn confirm(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    match cx.engine.key_holds.reply(args.key()?.bytes, args.word()?) {
        Some(reply) => cx.reply.int(reply),
        None => cx.reply.null(),
    }
    REPLIED
}

pub const RENEW: Command =
    Command { name: "RENEW", run: renew, summary: "Extends a CLUSTER HOLD that no write has ended.", ..UNHOLD };

fn renew(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    cx.engine.key_holds.renew(args.word()?, args.word()?, cx.engine.clock.steady_ms());
    cx.reply.ok();
    REPLIED
}

pub const REMOVE: Command = Command {
    name: "REMOVE",
    run: remove,
    summary: "Deletes the source or the copy of a RENAME, unless it has been written since.",
    args: &[key("key", KeyAccess::Delete), text("token"), text("digest"), token("copy", "COPY").optional()],
    flags: WRITES,
    operation: KeyOperation::Delete,
    ..STEP
};

fn remove(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    let (key, token, expected) = (args.key()?, args.word()?, args.word()?);
    let exists = cx.store.peek(key).is_some();
    let is_copy = args.take("COPY");
    let is_own_copy = cx.engine.key_holds.copy_state(key.bytes, token) == CopyState::Intact;
    let was_held = cx.engine.key_holds.release(key.bytes, token);
    if exists {
        // The digest alone proves nothing: another command may have written an equal value.
        if !(was_held || is_own_copy) || !has_digest(cx, key, expected) {
            cx.reply.int(0);
            return REPLIED;
        }
        cx.store.remove(key);
        cx.event(EventClass::Generic, if is_copy { "del" } else { "rename_from" }, key.bytes);
        cx.replicate(&[b"DEL", key.bytes]);
    }
    cx.reply.int(match (exists, was_held) {
        (true, _) => 1,
        (false, true) => 2,
        (false, false) => 3,
    });
    REPLIED
}

fn has_digest(cx: &Ctx<'_>, key: Key<'_>, expected: &[u8]) -> bool {
    cx.store.entry(key).is_some_and(|entry| digest(entry, &cx.store.labels(key)).as_bytes() == expected)
}

/// A checksum of all that a write can change. It is the same for a copy on another node, whose tables have another order.
fn digest(entry: CacheEntry<'_>, labels: &KeyLabels) -> String {
    let mut sum = 0_u64;
    let mut add = |hash: u64| sum = sum.wrapping_add(hash);
    match entry.object() {
        Some(Object::Set(set)) => {
            for member in set.iter() {
                add(hash_of(member.text(&mut Digits::new())));
            }
        }
        Some(Object::Hash(hash)) => {
            for field in hash.iter(0) {
                add(hash_of((
                    field.field.text(&mut Digits::new()),
                    field.value.text(&mut Digits::new()),
                    field.expiry,
                )));
            }
        }
        Some(Object::List(list)) => {
            for (at, element) in list.iter().enumerate() {
                add(hash_of((at, element.text(&mut Digits::new()))));
            }
        }
        Some(Object::ZSet(zset)) => {
            for (member, score) in zset.iter() {
                add(hash_of((&member[..], score.to_bits())));
            }
        }
        _ => add(hash_of(dump_payload(entry, RdbVersion::V10, false))),
    }
    for tag in &labels.tags {
        add(hash_of(("tag", &tag[..])));
    }
    format!("{:016x}", hash_of((key_type::type_name(entry), sum, entry.expiry(), labels.flags)))
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
