//! Reading values, and changing their TTL.

use super::meta_flags::{MetaFlags, push_number, push_ttl};
use super::*;
use crate::string;
use larder_operations::key_events;
use larder_request::words::RequestWords;
use larder_store::{LongString, MissReader, ValueRef};

pub const GET: Command = Command {
    name: "MEMCACHED.GET",
    run: get,
    fast_path: Some(get_fast_path),
    summary: "Runs `get`, `gets`, `mg` or `me` for one key. Returns the text for the memcached client.",
    args: &[key("key", KeyAccess::Read), text("command"), WORDS],
    flags: Flags::READONLY
        .union(Flags::FAST)
        .union(Flags::TAKES_LEASE)
        .union(OUTSIDE_TRANSACTIONS)
        .union(Flags::STRING),
    ..MEMCACHED
};

pub const TOUCH: Command = Command {
    name: "MEMCACHED.TOUCH",
    run: get_and_touch,
    summary: "Runs `touch`, `gat`, `gats`, or `mg` with a new TTL, for one key. Returns the text for the memcached client.",
    args: &[key("key", KeyAccess::Update), text("command"), WORDS],
    flags: Flags::WRITE.union(Flags::FAST).union(OUTSIDE_TRANSACTIONS).union(Flags::STRING),
    operation: KeyOperation::Expiry,
    ..MEMCACHED
};

/// Serves a `get` of a string while there are no rules.
fn get_fast_path(call: &FastCall<'_>, reply: &mut Reply) -> bool {
    let FastCall { engine, context, db, has_rules, key, hint, words, .. } = *call;
    if has_rules || words.len() != 3 || words.get(2) != b"get" {
        return false;
    }
    let Some(view) = engine.store.view(db, (key, hint), context, |_| true) else { return false };
    match view.value() {
        Some(value) => {
            let flags = view.memcached_flags(&engine.store, db, key.place);
            push_value(reply, key, value, view.long(), flags, None);
        }
        None => {
            drop(view);
            key_events::emit(engine, EventClass::KeyMiss, "keymiss", db, key.bytes);
            reply.bulk(b"");
        }
    }
    true
}

fn get(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    match words(args) {
        (b"get", _) => get_value(cx, key, false),
        (b"gets", _) => get_value(cx, key, true),
        (b"mg", flags) => meta_get(cx, key, flags),
        (b"me", flags) => describe(cx, key, flags),
        _ => Err(ErrorReply::Syntax),
    }
}

/// Whether a request is a `get` or `gets` of a memcached client. Only those ask the loader for a missing key.
pub fn asks_loader(row: &Command, words: RequestWords<'_>) -> bool {
    row.group == CommandGroup::Memcached
        && row.flags.contains(Flags::TAKES_LEASE)
        && matches!(words.get(2), b"get" | b"gets")
}

fn get_and_touch(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let (command, words) = words(args);
    if command == b"mg" {
        return meta_get(cx, key, words);
    }
    let Some(exptime) = words.first().and_then(|exptime| parse(exptime)) else {
        return reply_line(cx, "CLIENT_ERROR invalid exptime argument");
    };
    let exists = string::read(&mut cx.store, key)?.is_some();
    count_touch(cx, exists);
    if is_past(cx, exptime) {
        cache::delete_missing(cx, key)?;
    }
    match command {
        b"touch" if exists => {
            touch(cx, key, exptime);
            reply_line(cx, "TOUCHED")
        }
        b"touch" => reply_line(cx, "NOT_FOUND"),
        b"gat" | b"gats" if exists => {
            reply_value(cx, key, command == b"gats");
            touch(cx, key, exptime);
            REPLIED
        }
        b"gat" | b"gats" => {
            cx.reply.bulk(b"");
            REPLIED
        }
        _ => Err(ErrorReply::Syntax),
    }
}

fn count_touch(cx: &Ctx<'_>, is_hit: bool) {
    count(cx, if is_hit { MemcachedEvent::TouchHit } else { MemcachedEvent::TouchMiss });
}

/// Whether an `exptime` makes a key expire at once.
fn is_past(cx: &Ctx<'_>, exptime: i32) -> bool {
    expiry_of(exptime, cx.now_ms()).is_some_and(|until| has_passed(until, cx.due_ms()))
}

/// Replies with a value under its rule, or with nothing for a missing key.
fn get_value(cx: &mut Ctx<'_>, key: Key<'_>, with_cas: bool) -> Outcome {
    if cx.engine.rules.has_any() {
        return get_by_rule(cx, key, with_cas);
    }
    if string::read(&mut cx.store, key)?.is_some() {
        reply_value(cx, key, with_cas);
    } else {
        cache::note_reader(cx, key, MissReader::Get);
        cx.event_miss(key);
        cx.reply.bulk(b"");
    }
    REPLIED
}

/// Like `GET`, whose reply becomes that for a memcached client.
fn get_by_rule(cx: &mut Ctx<'_>, key: Key<'_>, with_cas: bool) -> Outcome {
    let start = cx.reply.out.len();
    let outcome = cache::get(cx, key)?;
    let reply = &cx.reply.out[start..];
    // Another node gets errors that tell it about leases.
    if outcome != Done::Replied || reply.first() != Some(&b'$') {
        return Ok(outcome);
    }
    let header = reply.iter().position(|&byte| byte == b'\n').map_or(reply.len(), |end| end + 1);
    let value = (!reply.starts_with(b"$-1")).then(|| reply[header..reply.len() - 2].to_vec());
    // A long value is not among those bytes.
    let long = cx.reply.last_long_from(start).cloned();
    cx.reply.truncate(start);
    match long.as_deref().or(value.as_deref()) {
        Some(value) => reply_with(cx, key, ValueRef::Bytes(value), long.clone(), with_cas),
        None => cx.reply.bulk(b""),
    }
    REPLIED
}

/// Replies with the value of an existing key.
fn reply_value(cx: &mut Ctx<'_>, key: Key<'_>, with_cas: bool) {
    let cas = with_cas.then(|| cas_of(cx, key));
    let flags = cx.store.memcached_meta(key).flags;
    match cx.store.entry(key) {
        Some(entry) => push_value(cx.reply, key, entry.value(), entry.long(), flags, cas),
        None => cx.reply.bulk(b""),
    }
}

/// Replies with a value that the rule of an existing key has chosen.
fn reply_with(cx: &mut Ctx<'_>, key: Key<'_>, value: ValueRef<'_>, long: Option<LongString>, with_cas: bool) {
    let cas = with_cas.then(|| cas_of(cx, key));
    let flags = match cx.store.memcached_meta(key).flags {
        0 => marker_flags(cx, key, value).unwrap_or(0),
        flags => flags,
    };
    push_value(cx.reply, key, value, long, flags, cas);
}

/// The flags of a marker that no memcached client has stored, such as the answer of a guard.
fn marker_flags(cx: &Ctx<'_>, key: Key<'_>, value: ValueRef<'_>) -> Option<u32> {
    if cx.store.entry(key).is_some_and(|entry| !entry.cache_meta().is_negative()) {
        return None;
    }
    let rule = cx.engine.rules.find(key.bytes).filter(|rule| cache::is_marker(rule, value))?;
    Some(rule.policy.absent_value.as_ref()?.memcached_flags())
}

/// The item of a `get`: its key, flags, length and CAS value, and the value.
fn push_value(
    reply: &mut Reply,
    key: Key<'_>,
    value: ValueRef<'_>,
    long: Option<LongString>,
    flags: u32,
    cas: Option<u64>,
) {
    let (mut first, mut second, mut third) = (Digits::new(), Digits::new(), Digits::new());
    let (flags, len) = (first.format(u64::from(flags)), second.format(value.len() as u64));
    let (space, cas) = cas.map_or(("", ""), |cas| (" ", third.format(cas)));
    let line = ["VALUE ", "", " ", flags, " ", len, space, cas, "\r\n"].map(str::as_bytes);
    let [command, _, rest @ ..] = line;
    let [a, b, c, d, e, f, g] = rest;
    reply.line_and_value(&[command, key.bytes, a, b, c, d, e, f, g], value, long);
}

/// What `mg` finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    Fresh,
    /// A value that was invalidated, or whose TTL is over.
    Stale,
    Missing,
}

/// `mg`. Its flags for the protection of the origin are leases: `W` tells a client that it has the lease and should load
/// the value, and `Z` that another client has it.
fn meta_get(cx: &mut Ctx<'_>, key: Key<'_>, words: Vec<&[u8]>) -> Outcome {
    let flags = match MetaFlags::parse(words) {
        Ok(flags) => flags,
        Err(error) => return reply_line(cx, error),
    };
    let now_ms = cx.now_ms();
    // These are from before this access.
    let before = cx.store.entry(key).map(|entry| {
        let context = cx.store.context();
        (entry.idle_ms(context) / 1000, entry.has_hits(context))
    });
    let exists = string::read(&mut cx.store, key)?.is_some();
    if flags.ttl.is_some() {
        count_touch(cx, exists);
    }
    // A TTL that deletes the key applies once the reply has its value.
    let deleting_ttl = flags.ttl.filter(|ttl| exists && is_past(cx, *ttl));
    let found = match cx.store.stale_entry(key) {
        _ if exists => Found::Fresh,
        Some(entry) if entry.object().is_none() => Found::Stale,
        _ => Found::Missing,
    };
    let expiry = cx.store.entry(key).and_then(|entry| entry.expiry());
    let is_due = |ttl: i32| expiry.is_some_and(|expiry| expiry < now_ms + u64::from(ttl.unsigned_abs()) * 1000);
    let (wants_load, load_ms) = match found {
        Found::Fresh => (flags.refresh_ttl.is_some_and(is_due), None),
        Found::Stale => (true, None),
        Found::Missing => {
            let load_ms = flags.create_ttl.filter(|ttl| *ttl > 0).map(|ttl| u64::from(ttl.unsigned_abs()) * 1000);
            (flags.create_ttl.is_some(), load_ms.filter(|ms| *ms <= LOAD_MS_MAX))
        }
    };
    if found == Found::Missing && !wants_load {
        cx.event_miss(key);
        let reply = if flags.has(b'q') { Vec::new() } else { flags.short_reply("EN", key.bytes) };
        cx.reply.bulk(&reply);
        return REPLIED;
    }
    let token = if wants_load { cache::request_load(cx, key, found == Found::Fresh, load_ms) } else { None };
    let mut line = Vec::new();
    for word in &flags.words {
        let entry = cx.store.entry(key).or_else(|| cx.store.stale_entry(key));
        match word[0] {
            b't' if deleting_ttl.is_some() => push_number(&mut line, b't', 0),
            b'T' if found == Found::Fresh && deleting_ttl.is_none() => touch(cx, key, flags.ttl.unwrap_or(0)),
            b's' => push_number(&mut line, b's', entry.map_or(0, |entry| entry.value().len() as u64)),
            b't' => push_ttl(&mut line, entry.and_then(|entry| entry.expiry()), now_ms),
            b'c' => {
                // Without a fresh value, only the client with the lease may set the key.
                let cas = if found == Found::Fresh { cas_of(cx, key) } else { token.unwrap_or(0) };
                push_number(&mut line, b'c', cas);
            }
            b'f' => push_number(&mut line, b'f', cx.store.memcached_meta(key).flags.into()),
            b'l' => push_number(&mut line, b'l', before.map_or(0, |(idle_s, _)| idle_s)),
            b'h' => push_number(&mut line, b'h', before.is_some_and(|(_, has_hits)| has_hits).into()),
            _ => flags.push_common(word, key.bytes, &mut line),
        }
    }
    if wants_load && token.is_none() {
        line.extend_from_slice(b" Z");
    }
    if found == Found::Stale {
        line.extend_from_slice(b" X");
    }
    if token.is_some() {
        line.extend_from_slice(b" W");
    }
    line.extend_from_slice(b"\r\n");
    let entry = cx.store.entry(key).or_else(|| cx.store.stale_entry(key));
    let value = entry.map_or(ValueRef::Bytes(b""), |entry| entry.value());
    if flags.has(b'v') {
        let long = entry.and_then(|entry| entry.long());
        cx.reply.line_and_value(&[b"VA ", Digits::new().format(value.len() as u64).as_bytes(), &line], value, long);
    } else {
        cx.reply.bulk(&[b"HD", &line[..]].concat());
    }
    if let Some(ttl) = deleting_ttl {
        touch(cx, key, ttl);
    }
    REPLIED
}

/// The longest lease, a day.
const LOAD_MS_MAX: u64 = 86_400_000;

/// `me`: a line for people.
fn describe(cx: &mut Ctx<'_>, key: Key<'_>, words: Vec<&[u8]>) -> Outcome {
    let flags = match MetaFlags::parse(words) {
        Ok(flags) => flags,
        Err(_) => return reply_line(cx, BAD_LINE),
    };
    if string::peek(&mut cx.store, key)?.is_none() {
        return reply_line(cx, "EN");
    }
    let cas = cx.store.memcached_meta(key).cas;
    let context = cx.store.context();
    let Some(entry) = cx.store.entry(key) else { return reply_line(cx, "EN") };
    // Seconds since the expiry, so they are negative.
    let expiry = entry.expiry().map_or(-1, |expiry| -(expiry.saturating_sub(context.now_ms).div_ceil(1000) as i64));
    let (idle_s, size) = (entry.idle_ms(context) / 1000, entry.memory());
    let was_read = if entry.has_hits(context) { "yes" } else { "no" };
    let mut name = Vec::new();
    flags.push_common(b"k", key.bytes, &mut name);
    let mut line = b"ME ".to_vec();
    line.extend_from_slice(name[2..].strip_suffix(b" b").filter(|_| flags.has(b'b')).unwrap_or(&name[2..]));
    line.extend_from_slice(
        format!(" exp={expiry} la={idle_s} cas={cas} fetch={was_read} cls=1 size={size}\r\n").as_bytes(),
    );
    cx.reply.bulk(&line);
    REPLIED
}
