//! Strings, the type that most keys hold.
//!
//! Handlers reach values through `read` and `peek`. Only these two check that a key holds a string.

mod compare;
mod counter;
mod increx;
mod lcs;
mod multi_key;
mod set;
mod substring;

use super::*;
use crate::key_type::ReplacedValue;
pub use compare::digest_of;
use larder_base::number::Digits;
use larder_engine::cache::count_hit;
pub use larder_engine::value_view::{ValueBuffer, value_bytes};
use larder_operations::key_events;
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_store::header::BlockKind;
use larder_store::{CacheEntry, Key, LockedKeys, MissReader, NewValue, StringView, ValueRef};
pub use set::{ExpiryOption, SetMode, set_with_rule};
pub use substring::append_to;

pub const COMMANDS: &[Command] = &[
    substring::APPEND,
    counter::DECR,
    counter::DECRBY,
    compare::DELEX,
    compare::DELIFEQ,
    compare::DIGEST,
    GET,
    GETDEL,
    set::GETEX,
    substring::GETRANGE,
    GETSET,
    counter::INCR,
    counter::INCRBY,
    counter::INCRBYFLOAT,
    increx::INCREX,
    lcs::LCS,
    multi_key::MGET,
    multi_key::MSET,
    multi_key::MSETEX,
    multi_key::MSETNX,
    set::PSETEX,
    set::SET,
    set::SETEX,
    set::SETNX,
    substring::SETRANGE,
    STRLEN,
    substring::SUBSTR,
];

const STRING: Command = Command { group: CommandGroup::String, ..COMMAND };

/// Flags of commands that may allocate memory.
const WRITES: Flags = Flags::WRITE.union(Flags::DENYOOM);
const SETS: Flags = WRITES.union(Flags::FILLS);

const GET: Command = Command {
    name: "GET",
    run: get,
    fast_path: Some(get_fast_path),
    summary: "Returns the value of a key.",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY
        .union(Flags::FAST)
        .union(Flags::TAKES_LEASE)
        .union(Flags::READS_COPY)
        .union(Flags::READS_THROUGH),
    ..STRING
};

fn get_fast_path(call: &FastCall<'_>, reply: &mut Reply) -> bool {
    let FastCall { engine, context, db, has_rules, key, hint, .. } = *call;
    let is_wanted = |entry: Option<CacheEntry<'_>>| {
        !has_rules || entry.is_some_and(|entry| cache::is_plain_hit(&engine.rules, entry, context.now_ms))
    };
    let Some(view) = engine.store.view(db, (key, hint), context, is_wanted) else { return false };
    match view.bytes() {
        Some(bytes) => {
            reply.bulk(bytes);
            drop(view);
        }
        None => reply_from_view(view, call, reply),
    }
    if has_rules {
        count_hit(&engine.rules, &engine.features, db, key, context.now_ms);
    }
    true
}

/// Replies with a value that is stored outside its record, or with null for a missing key.
#[inline(never)]
fn reply_from_view(view: StringView<'_>, call: &FastCall<'_>, reply: &mut Reply) {
    match view.value() {
        Some(value) => reply.value(value, view.long()),
        None => {
            key_events::emit(call.engine, EventClass::KeyMiss, "keymiss", call.db, call.key.bytes);
            reply.null();
        }
    }
}

fn get(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    if cx.engine.rules.has_any() {
        return cache::get(cx, key);
    }
    if reply_value(cx, key)?.is_none() {
        cache::note_reader(cx, key, MissReader::Get);
    }
    REPLIED
}

const GETDEL: Command = Command {
    name: "GETDEL",
    run: getdel,
    summary: "Returns the value of a key and deletes the key.",
    since: "6.2.0",
    args: &[key("key", KeyAccess::Delete)],
    flags: Flags::WRITE.union(Flags::FAST).union(Flags::POPS),
    operation: KeyOperation::Delete,
    ..STRING
};

fn getdel(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    if reply_value(cx, key)?.is_some() && cx.store.remove(key) {
        cx.event(EventClass::Generic, "del", key.bytes);
        cx.replicate(&[b"DEL", key.bytes]);
    } else {
        cache::remove_stale(cx, key);
    }
    REPLIED
}

const GETSET: Command = Command {
    name: "GETSET",
    run: getset,
    summary: "Sets a key and returns its old value.",
    args: &[key("key", KeyAccess::Update), text("value")],
    flags: WRITES.union(Flags::FAST),
    deprecated: Some(Deprecated { since: "6.2.0", instead: "`SET` with the `!GET` argument" }),
    ..STRING
};

fn getset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let value = args.word()?;
    reply_value(cx, key)?;
    set_with_rule(cx, key, value, (None, None), ExpiryOption::Unspecified, SetMode::Exchange);
    REPLIED
}

const STRLEN: Command = Command {
    name: "STRLEN",
    run: strlen,
    summary: "Returns the length of a value in bytes.",
    since: "2.2.0",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RO"]),
    ..STRING
};

fn strlen(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    match read(&mut cx.store, key)? {
        Some(entry) => cx.reply.count(entry.value().len()),
        None => {
            cx.event_miss(key);
            cx.reply.count(0);
        }
    }
    REPLIED
}

// --- shared by the handlers

/// Returns the entry of a key that holds a string, or `None` if the key does not exist. Counts a hit or a miss, and an
/// access.
///
/// # Errors
///
/// [`ErrorReply::WrongType`] if the key holds another type.
#[inline]
pub(super) fn read<'a>(store: &'a mut LockedKeys<'_>, key: Key<'_>) -> Result<Option<CacheEntry<'a>>, ErrorReply> {
    store.get(key).map(require_string).transpose()
}

/// Like [`read`], but counts neither a hit nor an access. Write commands use it, since the write itself counts as the
/// access.
pub(super) fn peek<'a>(store: &'a mut LockedKeys<'_>, key: Key<'_>) -> Result<Option<CacheEntry<'a>>, ErrorReply> {
    store.peek(key).map(require_string).transpose()
}

/// Returns an error unless the entry holds a string.
#[inline]
fn require_string(entry: CacheEntry<'_>) -> Result<CacheEntry<'_>, ErrorReply> {
    if entry.block_kind() == BlockKind::Object { Err(ErrorReply::WrongType) } else { Ok(entry) }
}

/// A key that existed when the command looked it up.
#[derive(Clone, Copy)]
struct ExistingKey {
    /// In milliseconds since 1970.
    expiry: Option<u64>,
}

/// Replies with the value of a key, or with null.
#[inline]
fn reply_value(cx: &mut Ctx<'_>, key: Key<'_>) -> Result<Option<ExistingKey>, ErrorReply> {
    match read(&mut cx.store, key)? {
        Some(entry) => {
            cx.reply.string(entry);
            Ok(Some(ExistingKey { expiry: entry.expiry() }))
        }
        None => {
            cx.event_miss(key);
            cx.reply.null();
            Ok(None)
        }
    }
}

/// Replicates the result of a change in place as a `SET` with these options. That drops the key's labels, so they follow.
pub(super) fn replicate_rewrite(cx: &Ctx<'_>, key: Key<'_>, value: &[u8], options: &[&[u8]]) {
    if !cx.is_recorded() {
        return;
    }
    cx.replicate(&[&[b"SET", key.bytes, value], options].concat());
    let labels = cx.store.labels(key);
    if !labels.tags.is_empty() {
        let tags = labels.tags.iter().map(|tag| &tag[..]);
        cx.replicate_to_larder(key, &Vec::from_iter([b"CACHE.TAG", key.bytes].into_iter().chain(tags)));
    }
    if labels.flags != 0 {
        let flags = labels.flags.to_string();
        let words = [b"MEMCACHED.FLAGS", key.bytes, flags.as_bytes()];
        if cx.session.atomic.is_some() {
            cx.replicate_to_larder(key, &words);
        } else {
            cx.replicate_addition(&words);
        }
    }
}

/// Sets a key and publishes `event` for it.
#[inline]
pub(super) fn write(cx: &mut Ctx<'_>, key: Key<'_>, value: NewValue<'_>, expiry: Option<u64>, event: &'static str) {
    cx.event_if_new(key);
    let replaced = ReplacedValue::of(cx, key);
    cx.store.set(key, value, expiry);
    if event == "set" {
        replaced.notify(cx, cx.session.db, key);
    }
    cx.event(EventClass::String, event, key.bytes);
}

/// Returns the value as a sequence of slices, without joining pieces. Uses `text` like [`value_bytes`].
pub(super) fn value_slices<'a>(value: ValueRef<'a>, text: &'a mut ValueBuffer) -> impl Iterator<Item = &'a [u8]> {
    let (whole, pieces) = match value {
        ValueRef::Pieces(pieces) => (None, Some(pieces.slices())),
        value => (Some(value_bytes(value, text)), None),
    };
    whole.into_iter().chain(pieces.into_iter().flatten())
}

#[cfg(test)]
mod compression_tests;

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    #[test]
    fn get_returns_what_was_set_byte_for_byte() {
        let mut client = TestClient::new();
        for value in ["", "v", "0", "-7", "007", "9223372036854775807", "9223372036854775808", "a\\r\\n\\x00\\xff"] {
            client.check(&format!("SET k \"{value}\""), "+OK");
            client.check("STRLEN k", &format!(":{}", byte_len(value)));
        }
        assert_eq!(client.call(&[b"GET", b"k"]), b"$5\r\na\r\n\0\xff\r\n");
    }

    /// The length of a text after its escapes are read. Each escape used here stands for one byte.
    fn byte_len(text: &str) -> usize {
        text.len() - text.matches("\\x").count() * 3 - text.matches("\\r").count() - text.matches("\\n").count()
    }

    #[test]
    fn a_missing_key_is_null() {
        let mut client = TestClient::new();
        client.check("GET k", "$-1");
        client.check("GETDEL k", "$-1");
        client.check("STRLEN k", ":0");
        client.check("GETSET k v", "$-1");
        client.check("GET k", "$1 v");
    }

    #[test]
    fn getdel_returns_and_deletes() {
        let mut client = TestClient::new();
        client.check("SET k 12", "+OK");
        client.check("GETDEL k", "$2 12");
        client.check("GET k", "$-1");
    }

    #[test]
    fn getset_returns_the_old_value_and_removes_the_expiry() {
        let mut client = TestClient::new();
        client.check("SET k a EX 100", "+OK");
        client.check("GETSET k b", "$1 a");
        client.check("GETEX k PERSIST", "$1 b");
        let key = client.node.store.key(b"k");
        let context = client.node.store.context(0);
        assert_eq!(client.node.store.lock_one(key.place.stripe(), 0, context).peek(key).unwrap().expiry(), None);
    }

    #[test]
    fn reads_count_hits_and_misses() {
        let mut client = TestClient::new();
        for line in ["SET a 1", "SET a 2 NX", "SETNX a 1", "INCR a", "APPEND a x", "SETRANGE a 0 y"] {
            client.run(line);
        }
        let counted = |client: &TestClient| {
            let counters = client.node.store.totals().counters;
            (counters.hits, counters.misses)
        };
        assert_eq!(counted(&client), (0, 0));
        for line in
            ["GET a", "GETRANGE a 0 1", "STRLEN a", "MGET a b", "LCS a b", "GETSET a 1", "SET a 2 GET", "GETEX a"]
        {
            client.run(line);
        }
        assert_eq!(counted(&client), (8, 2));
    }

    #[test]
    fn arity_and_keys_match_redis() {
        let rows = "append 3 1 1 1|decr 2 1 1 1|decrby 3 1 1 1|delex -2 1 1 1|delifeq 3 1 1 1|digest 2 1 1 1|get 2 1 1 1|getdel 2 1 1 1|getex -2 1 1 1|\
                    getrange 4 1 1 1|getset 3 1 1 1|incr 2 1 1 1|incrby 3 1 1 1|incrbyfloat 3 1 1 1|increx -2 1 1 1|\
                    lcs -3 1 2 1|\
                    mget -2 1 -1 1|mset -3 1 -1 2|msetex -4 0 0 0|msetnx -3 1 -1 2|psetex 4 1 1 1|set -3 1 1 1|setex 4 1 1 1|\
                    setnx 3 1 1 1|setrange 4 1 1 1|strlen 2 1 1 1|substr 4 1 1 1";
        let seen: Vec<String> = super::COMMANDS
            .iter()
            .map(|row| {
                let keys = row.key_range(1);
                let name = row.name.to_lowercase();
                format!("{name} {} {} {} {}", row.arity(1), keys.first, keys.last, keys.step)
            })
            .collect();
        assert_eq!(seen.join("|"), rows);
    }

    #[test]
    fn flags_match_redis() {
        let of = |flags: &str| -> Vec<&str> {
            let rows = super::COMMANDS.iter();
            rows.filter(|row| row.flags.names().collect::<Vec<_>>().join(" ") == flags).map(|row| row.name).collect()
        };
        assert_eq!(of("readonly fast"), ["DIGEST", "GET", "MGET", "STRLEN"]);
        assert_eq!(of("readonly"), ["GETRANGE", "LCS", "SUBSTR"]);
        assert_eq!(of("write fast"), ["DELEX", "GETDEL", "GETEX"]);
        assert_eq!(of("write"), ["DELIFEQ"]);
        assert_eq!(of("write denyoom movablekeys"), ["MSETEX"]);
        assert_eq!(of("write denyoom"), ["MSET", "MSETNX", "PSETEX", "SET", "SETEX", "SETRANGE"]);
        let fast = ["APPEND", "DECR", "DECRBY", "GETSET", "INCR", "INCRBY", "INCRBYFLOAT", "INCREX", "SETNX"];
        assert_eq!(of("write denyoom fast"), fast);
    }

    #[test]
    fn missing_arguments_are_reported_first() {
        let mut client = TestClient::new();
        let lines = "get|getdel|getset k|strlen|append k|decr|decrby k|getex|getrange k 0|incr|incrby k|incrbyfloat k|\
                     lcs a|mget|mset k|msetnx k|psetex k 1|set k|setex k 1|setnx k|setrange k 0|substr k 0";
        for line in lines.split('|') {
            let name = line.split(' ').next().unwrap();
            client.check(line, &format!("-ERR wrong number of arguments for '{name}' command"));
        }
        for line in
            "get a b|getdel a b|getset a b c|strlen a b|append a b c|incr a b|incrby a 1 2|setex a 1 b c|setnx a b c"
                .split('|')
        {
            let name = line.split(' ').next().unwrap();
            client.check(line, &format!("-ERR wrong number of arguments for '{name}' command"));
        }
    }
}
