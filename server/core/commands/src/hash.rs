//! Hashes: fields and their values under one key.
//!
//! Reads never return an expired field. Expired fields are removed when a write opens the hash, or by the expiry wheel.
//! Both remove a limited number at a time, so a few may remain. Write handlers therefore call [`remove_expired_field`]
//! for each field they touch.

use super::cache::read_hash;
use super::*;
use larder_base::number::Digits;
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_store::{Edit, Key};
use larder_types::hash::{ExpiryUpdate, Hash};

mod counter;
mod expire;
mod fields;
mod getex;
mod iteration;

use counter::{HINCRBY, HINCRBYFLOAT};
use expire::{HEXPIRE, HEXPIREAT, HEXPIRETIME, HPERSIST, HPEXPIRE, HPEXPIREAT, HPEXPIRETIME, HPTTL, HTTL};
use getex::{HGETDEL, HGETEX, HSETEX};
use iteration::{HGETALL, HKEYS, HRANDFIELD, HSCAN, HVALS};

pub const COMMANDS: &[Command] = &[
    HDEL,
    HEXISTS,
    HEXPIRE,
    HEXPIREAT,
    HEXPIRETIME,
    HGET,
    HGETALL,
    HGETDEL,
    HGETEX,
    HINCRBY,
    HINCRBYFLOAT,
    HKEYS,
    HLEN,
    HMGET,
    HMSET,
    HPERSIST,
    HPEXPIRE,
    HPEXPIREAT,
    HPEXPIRETIME,
    HPTTL,
    HRANDFIELD,
    HSCAN,
    HSET,
    HSETEX,
    HSETNX,
    HSTRLEN,
    HTTL,
    HVALS,
];

const HASH: Command = Command { group: CommandGroup::Hash, since: "2.0.0", ..COMMAND };

const READS: Flags = Flags::READONLY.union(Flags::FAST);
const WRITES: Flags = Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST);

/// Removes a field if it has expired, so that a write command sees it as new. Returns whether it did. The caller has to
/// replicate the removal if replicas would not derive it from the command itself.
#[inline]
fn remove_expired_field(hash: &mut Edit<'_, Hash>, field: &[u8], now: u64) -> bool {
    hash.next_expiry().is_some_and(|due| due <= now) && hash.get(field, now).is_none() && hash.remove(field)
}

/// Replicates the deletion of fields, or of the whole hash if `is_now_empty` is set. Expired fields may still be stored
/// in it.
fn replicate_deleted_fields(cx: &Ctx<'_>, key: Key<'_>, fields: &[&[u8]], is_now_empty: bool) {
    if is_now_empty {
        cx.replicate(&[b"DEL", key.bytes]);
    } else if cx.is_recorded() && !fields.is_empty() {
        cx.replicate(&[&[&b"HDEL"[..], key.bytes], fields].concat());
    }
}

/// Replicates a command for some fields. `head` holds the arguments before `FIELDS`.
fn replicate_for_fields(cx: &Ctx<'_>, head: &[&[u8]], fields: &[&[u8]]) {
    if cx.is_recorded() && !fields.is_empty() {
        let mut digits = Digits::new();
        let number: [&[u8]; 2] = [b"FIELDS", digits.format(fields.len() as u64).as_bytes()];
        cx.replicate(&[head, &number, fields].concat());
    }
}

const HSET: Command = Command {
    name: "HSET",
    run: |cx, args| {
        let added = set_all(cx, args)?;
        cx.reply.count(added);
        REPLIED
    },
    summary: "Sets fields of a hash and returns the number of new fields.",
    complexity: "O(N) for N fields",
    args: &[key("key", KeyAccess::Update), block("data", &[text("field"), text("value")]).many()],
    flags: WRITES,
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..HASH
};

const HMSET: Command = Command {
    name: "HMSET",
    run: |cx, args| {
        set_all(cx, args)?;
        cx.reply.ok();
        REPLIED
    },
    summary: "Sets fields of a hash.",
    deprecated: Some(Deprecated { since: "4.0.0", instead: "`HSET` with multiple field-value pairs" }),
    ..HSET
};

/// Sets the fields in the remaining arguments, and returns how many of them are new.
fn set_all(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Result<usize, ErrorReply> {
    let key = args.key()?;
    if !args.len().is_multiple_of(2) {
        return Err(ErrorReply::Arity(cx.name().into()));
    }
    let (now, limits) = (cx.due_ms(), cx.engine.limits.of_hash());
    let mut hash = cx.store.open_or_new::<Hash>(key)?;
    let mut added = 0;
    while !args.is_empty() {
        let (field, value) = (args.word()?, args.word()?);
        remove_expired_field(&mut hash, field, now);
        added += usize::from(hash.set(field, value, ExpiryUpdate::Clear, &limits));
    }
    drop(hash);
    cx.event(EventClass::Hash, "hset", key.bytes);
    Ok(added)
}

const HSETNX: Command = Command {
    name: "HSETNX",
    run: hsetnx,
    summary: "Sets a field of a hash unless it exists.",
    args: &[key("key", KeyAccess::Update), text("field"), text("value")],
    flags: WRITES,
    spec_flags: KeySpecFlags::Flags(&["RW", "insert"]),
    ..HASH
};

fn hsetnx(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, field, value) = (args.key()?, args.word()?, args.word()?);
    let (now, limits) = (cx.due_ms(), cx.engine.limits.of_hash());
    let mut hash = cx.store.open_or_new::<Hash>(key)?;
    let is_new = hash.get(field, now).is_none();
    if is_new {
        remove_expired_field(&mut hash, field, now);
        hash.set(field, value, ExpiryUpdate::Clear, &limits);
    }
    drop(hash);
    cx.session.leases.last_exempt = key.place.hash;
    cx.event_if(is_new, EventClass::Hash, "hset", key.bytes);
    if is_new {
        // The field may have expired here but still exist on a replica, so HSETNX is replicated as HSET.
        cx.replicate(&[b"HSET", key.bytes, field, value]);
    }
    cx.reply.int(i64::from(is_new));
    REPLIED
}

const HGET: Command = Command {
    name: "HGET",
    run: hget,
    summary: "Returns the value of a field.",
    args: &[key("key", KeyAccess::Read), text("field")],
    flags: READS.union(Flags::READS_THROUGH),
    ..HASH
};

fn hget(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (now, key, field) = (cx.due_ms(), args.key()?, args.word()?);
    read_hash(cx, key, |reply, hash| match hash.and_then(|hash| hash.get(field, now)) {
        Some(entry) => reply.element(entry.value),
        None => reply.null(),
    })
}

const HMGET: Command = Command {
    name: "HMGET",
    run: hmget,
    summary: "Returns the values of fields.",
    complexity: "O(N) for N fields",
    args: &[key("key", KeyAccess::Read), text("field").many()],
    flags: READS.union(Flags::READS_THROUGH),
    ..HASH
};

fn hmget(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let now = cx.due_ms();
    read_hash(cx, args.key()?, |reply, hash| {
        reply.array(args.len());
        for field in args.rest() {
            match hash.and_then(|hash| hash.get(field, now)) {
                Some(entry) => reply.element(entry.value),
                None => reply.null(),
            }
        }
    })
}

const HEXISTS: Command = Command {
    name: "HEXISTS",
    run: hexists,
    summary: "Returns whether a field exists in a hash.",
    args: &[key("key", KeyAccess::Read), text("field")],
    flags: READS.union(Flags::READS_THROUGH),
    spec_flags: KeySpecFlags::Flags(&["RO"]),
    ..HASH
};

fn hexists(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (now, key, field) = (cx.due_ms(), args.key()?, args.word()?);
    read_hash(cx, key, |reply, hash| reply.int(i64::from(hash.is_some_and(|hash| hash.get(field, now).is_some()))))
}

const HSTRLEN: Command = Command {
    name: "HSTRLEN",
    run: hstrlen,
    summary: "Returns the length of the value of a field.",
    since: "3.2.0",
    ..HEXISTS
};

fn hstrlen(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (now, key, field) = (cx.due_ms(), args.key()?, args.word()?);
    read_hash(cx, key, |reply, hash| {
        reply.count(hash.and_then(|hash| hash.get(field, now)).map_or(0, |entry| entry.value.len()));
    })
}

const HLEN: Command = Command {
    name: "HLEN",
    run: hlen,
    summary: "Returns the number of fields in a hash.",
    args: &[key("key", KeyAccess::Read)],
    flags: READS.union(Flags::READS_THROUGH),
    spec_flags: KeySpecFlags::Flags(&["RO"]),
    ..HASH
};

fn hlen(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let now = cx.due_ms();
    read_hash(cx, args.key()?, |reply, hash| reply.count(hash.map_or(0, |hash| hash.len_at(now))))
}

const HDEL: Command = Command {
    name: "HDEL",
    run: hdel,
    summary: "Deletes fields of a hash. Deletes the hash if no field is left.",
    complexity: "O(N) for N fields",
    args: &[key("key", KeyAccess::Update), text("field").many()],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "delete"]),
    ..HASH
};

fn hdel(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, now) = (args.key()?, cx.due_ms());
    writes::admit(cx, Intent::RemoveMembers(key))?;
    let Some(mut hash) = cx.store.open::<Hash>(key)? else {
        cx.reply.count(0);
        return REPLIED;
    };
    let (mut deleted, mut cleared) = (0, false);
    for field in args.rest() {
        cleared |= remove_expired_field(&mut hash, field, now);
        deleted += usize::from(hash.remove(field));
    }
    let is_now_empty = hash.len_at(now) == 0;
    if deleted == 0 {
        hash.unchanged();
    }
    let hides = is_now_empty && !hash.is_empty();
    drop(hash);
    if hides {
        replicate_deleted_fields(cx, key, &[], true);
    } else if cleared {
        cx.replicate_as_is();
    }
    if deleted > 0 {
        cx.event(EventClass::Hash, "hdel", key.bytes);
        cx.event_if(is_now_empty, EventClass::Generic, "del", key.bytes);
    }
    cx.reply.count(deleted);
    REPLIED
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

    #[test]
    fn fields_are_set_read_and_deleted() {
        let mut client = TestClient::new();
        client.check("HSET h a 1 b two", ":2");
        client.check("HSET h a 2 c 3", ":1");
        client.check("HGET h a", "$1 2");
        client.check("HGET h x", "$-1");
        client.check("HGET none x", "$-1");
        client.check("HLEN h", ":3");
        client.check("TYPE h", "+hash");
        client.check("OBJECT ENCODING h", "$8 listpack");
        client.check("HDEL h a b x", ":2");
        client.check("HDEL h c", ":1");
        client.check("EXISTS h", ":0");
        client.check("HSET h a", "-ERR wrong number of arguments for 'hset' command");
        client.check("EXISTS h", ":0");
    }

    #[test]
    fn other_types_are_rejected_and_unchanged() {
        let mut client = TestClient::new();
        client.check("SET s 1", "+OK");
        for line in [
            "HSET s a 1",
            "HMSET s a 1",
            "HSETNX s a 1",
            "HGET s a",
            "HMGET s a",
            "HGETALL s",
            "HKEYS s",
            "HVALS s",
            "HEXISTS s a",
            "HSTRLEN s a",
            "HLEN s",
            "HDEL s a",
        ] {
            client.check(line, WRONG_TYPE);
        }
        client.check("HSET h a 1", ":1");
        for line in ["GET h", "APPEND h x", "INCR h", "STRLEN h", "SET h 1 GET", "GETRANGE h 0 1"] {
            client.check(line, WRONG_TYPE);
        }
        client.check("GET s", "$1 1");
        client.check("HGET h a", "$1 1");
    }

    #[test]
    fn older_commands_set_and_read_fields() {
        let mut client = TestClient::new();
        client.check("HMSET h a 1 b two", "+OK");
        client.check("HMGET h b x a b", "*4 $3 two $-1 $1 1 $3 two");
        client.check("HMGET none a b", "*2 $-1 $-1");
        client.check("HSETNX h a 2", ":0");
        client.check("HSETNX h c 3", ":1");
        client.check("HGET h a", "$1 1");
        client.check("HEXISTS h c", ":1");
        client.check("HEXISTS h x", ":0");
        client.check("HEXISTS none x", ":0");
        client.check("HSTRLEN h b", ":3");
        client.check("HSTRLEN h x", ":0");
        client.check("HSTRLEN none x", ":0");
        client.check("HSET h n -123", ":1");
        client.check("HSTRLEN h n", ":4");
        client.check("HSETNX new a 1", ":1");
        client.check("HLEN new", ":1");
        client.check("HMSET h a", "-ERR wrong number of arguments for 'hmset' command");
        client.check("HMSET h a 1 b", "-ERR wrong number of arguments for 'hmset' command");
        client.set_protocol(3);
        client.check("HMGET h x", "*1 _");
    }

    #[test]
    fn a_hash_is_renamed_copied_moved_and_flushed_like_any_key() {
        let mut client = TestClient::new();
        client.check("HSET h a 1", ":1");
        client.check("COPY h i", ":1");
        client.check("HSET i b 2", ":1");
        client.check("RENAME h j", "+OK");
        client.check("HLEN j", ":1");
        client.check("HLEN i", ":2");
        client.check("MOVE i 1", ":1");
        client.check("EXPIRE j 100", ":1");
        client.check("HGET j a", "$1 1");
        client.check("SET j over", "+OK");
        client.check("FLUSHALL", "+OK");
        assert_eq!(client.node.store.used_bytes(), 0);
    }

    #[test]
    fn the_memory_of_a_hash_is_counted_and_freed() {
        let mut client = TestClient::new();
        for n in 0..2_000 {
            client.run(&format!("HSET h field:{n} value:{n}"));
        }
        client.check("OBJECT ENCODING h", "$9 hashtable");
        let full = client.node.store.used_bytes();
        assert!(full > 40_000, "{full}");
        for n in 0..2_000 {
            client.run(&format!("HDEL h field:{n}"));
        }
        client.check("EXISTS h", ":0");
        assert!(client.node.store.used_bytes() < full / 3, "{} of {full}", client.node.store.used_bytes());
    }
}
