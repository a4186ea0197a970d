//! Setting and deleting values, and counters.

use super::meta_flags::{MetaFlags, push_number, push_ttl};
use super::*;
use crate::string::{self, ExpiryOption, SetMode, ValueBuffer};
use larder_operations::loads;
use larder_store::{NewValue, ValueRef};

const WRITES: Flags = Flags::WRITE.union(Flags::DENYOOM).union(OUTSIDE_TRANSACTIONS);

pub const SET: Command = Command {
    name: "MEMCACHED.SET",
    run: set,
    fast_path: Some(set_fast_path),
    summary: "Runs `set`, `add`, `replace`, `append`, `prepend`, `cas` or `ms`. The last argument is 1 if a line \
              ending followed the value. Returns the text for the memcached client.",
    args: &[key("key", KeyAccess::Update), text("command"), WORDS, text("value"), int("is-complete")],
    flags: WRITES.union(Flags::STRING).union(Flags::FILLS),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..MEMCACHED
};

pub const DELETE: Command = Command {
    name: "MEMCACHED.DELETE",
    run: delete,
    summary: "Runs `delete` or `md`. Returns the text for the memcached client.",
    args: &[key("key", KeyAccess::Delete), text("command"), WORDS],
    flags: Flags::WRITE.union(Flags::FAST).union(OUTSIDE_TRANSACTIONS).union(Flags::STRING),
    spec_flags: KeySpecFlags::Flags(&["RW", "delete"]),
    operation: KeyOperation::Delete,
    ..MEMCACHED
};

pub const INCR: Command = Command {
    name: "MEMCACHED.INCR",
    run: incr,
    summary: "Runs `incr`, `decr` or `ma`. Returns the text for the memcached client.",
    args: &[key("key", KeyAccess::Update), text("command"), WORDS],
    flags: WRITES.union(Flags::FAST).union(Flags::STRING),
    operation: KeyOperation::Counter,
    ..MEMCACHED
};

/// How a command stores a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StoreMode {
    Set,
    Add,
    Replace,
    Append,
    Prepend,
}

struct StoreOptions {
    mode: StoreMode,
    flags: u32,
    exptime: i32,
    /// The CAS value that the key must have.
    cas: Option<u64>,
    /// Whether a value that is older than the key's present one is stored as stale.
    invalidates: bool,
}

/// What happened to a value. `ms` has codes for these, the other commands have words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StoreResult {
    Stored,
    NotStored,
    /// The CAS value is another one.
    Exists,
    NotFound,
}

impl StoreResult {
    fn word(self) -> &'static str {
        match self {
            StoreResult::Stored => "STORED",
            StoreResult::NotStored => "NOT_STORED",
            StoreResult::Exists => "EXISTS",
            StoreResult::NotFound => "NOT_FOUND",
        }
    }

    fn code(self) -> &'static str {
        match self {
            StoreResult::Stored => "HD",
            StoreResult::NotStored => "NS",
            StoreResult::Exists => "EX",
            StoreResult::NotFound => "NF",
        }
    }
}

/// Serves a complete `set` if nothing observes it: no replica, no subscriber of events, and no rule.
fn set_fast_path(call: &FastCall<'_>, reply: &mut Reply) -> bool {
    let FastCall { engine, context, db, has_observers, has_rules, key, words, .. } = *call;
    if has_observers || has_rules || words.len() != 7 || words.get(2) != b"set" || engine.store.is_over() {
        return false;
    }
    let (Some(flags), Some(exptime @ 0..), b"1") = (parse(words.get(3)), parse(words.get(4)), words.get(6)) else {
        return false;
    };
    let until = expiry_of(exptime, context.now_ms);
    if until.is_some_and(|until| has_passed(until, context.now_ms))
        || words.byte_len() >= engine.store.checked_bytes_min()
    {
        return false;
    }
    let mut keys = engine.store.lock_one_or_give_up(key.place.stripe(), db, context);
    if keys.entry(key).is_some_and(|entry| entry.object().is_some()) {
        return false;
    }
    keys.set(key, NewValue::Set(words.get(5)), until);
    if flags != 0 {
        keys.set_memcached_meta(key, MemcachedMeta { flags, cas: 0 });
    }
    reply.text("STORED\r\n");
    true
}

fn set(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let (command, mut words) = words(args);
    let (Some(is_complete), Some(value)) = (words.pop(), words.pop()) else { return Err(ErrorReply::Syntax) };
    if is_complete != b"1" {
        return reply_line(cx, "CLIENT_ERROR bad data chunk");
    }
    if command == b"ms" {
        return meta_set(cx, key, value, words);
    }
    let Some(options) = classic_options(command, &words) else { return reply_line(cx, BAD_LINE) };
    let result = store(cx, key, value, &options)?;
    reply_line(cx, result.word())
}

/// The options of `set` and its relatives: flags, TTL, and the CAS value of `cas`.
fn classic_options(command: &[u8], words: &[&[u8]]) -> Option<StoreOptions> {
    let mode = match command {
        b"set" | b"cas" => StoreMode::Set,
        b"add" => StoreMode::Add,
        b"replace" => StoreMode::Replace,
        b"append" => StoreMode::Append,
        b"prepend" => StoreMode::Prepend,
        _ => return None,
    };
    let [flags, exptime, cas @ ..] = words else { return None };
    let cas = match cas {
        [cas, ..] => Some(parse(cas)?),
        [] => None,
    };
    Some(StoreOptions { mode, flags: parse(flags)?, exptime: parse(exptime)?, cas, invalidates: false })
}

fn meta_set(cx: &mut Ctx<'_>, key: Key<'_>, value: &[u8], words: Vec<&[u8]>) -> Outcome {
    let flags = match MetaFlags::parse(words) {
        Ok(flags) => flags,
        Err(error) => return reply_line(cx, error),
    };
    let mode = match flags.mode {
        None | Some(b'S' | b's') => StoreMode::Set,
        Some(b'E' | b'e') => StoreMode::Add,
        Some(b'A' | b'a') => StoreMode::Append,
        Some(b'P' | b'p') => StoreMode::Prepend,
        Some(b'R' | b'r') => StoreMode::Replace,
        Some(_) => return reply_line(cx, "CLIENT_ERROR invalid mode for ms M token"),
    };
    let mut options = StoreOptions {
        mode,
        flags: flags.client_flags,
        exptime: flags.ttl.unwrap_or(0),
        cas: flags.cas,
        invalidates: flags.has(b'I'),
    };
    if let (StoreMode::Append | StoreMode::Prepend, Some(exptime)) = (mode, flags.create_ttl)
        && cx.store.peek(key).is_none()
    {
        options = StoreOptions { mode: StoreMode::Add, exptime, ..options };
    }
    let result = store(cx, key, value, &options)?;
    if let (StoreResult::Stored, Some(cas)) = (result, flags.new_cas) {
        set_cas(cx, key, cas);
    }
    if flags.has(b'q') && result == StoreResult::Stored {
        cx.reply.bulk(b"");
        return REPLIED;
    }
    let mut line = result.code().as_bytes().to_vec();
    for word in &flags.words {
        match word[0] {
            b'c' => {
                // A value whose TTL is over is not there.
                let is_there = result == StoreResult::Stored && cx.store.entry(key).is_some();
                let cas = if is_there { cas_of(cx, key) } else { 0 };
                push_number(&mut line, b'c', cas);
            }
            b's' => {
                let entry = cx.store.entry(key).filter(|_| result == StoreResult::Stored);
                push_number(&mut line, b's', entry.map_or(value.len(), |entry| entry.value().len()) as u64);
            }
            _ => flags.push_common(word, key.bytes, &mut line),
        }
    }
    line.extend_from_slice(b"\r\n");
    cx.reply.bulk(&line);
    REPLIED
}

/// Whether a client may write a key that it knows by a CAS value.
fn check_cas(cx: &mut Ctx<'_>, key: Key<'_>, cas: u64) -> StoreResult {
    let exists = cx.store.peek(key).is_some();
    let is_present = exists && cas != 0 && cx.store.memcached_meta(key).cas == cas;
    if is_present || cache::may_fill(cx, key, cas) {
        StoreResult::Stored
    } else if exists || cx.store.stale_entry(key).is_some() {
        StoreResult::Exists
    } else {
        StoreResult::NotFound
    }
}

/// Stores a value if the options allow that, and counts the result.
fn store(cx: &mut Ctx<'_>, key: Key<'_>, value: &[u8], options: &StoreOptions) -> Result<StoreResult, ErrorReply> {
    let result = try_store(cx, key, value, options)?;
    match (options.cas, result) {
        (Some(_), StoreResult::Stored) => count(cx, MemcachedEvent::CasHit),
        (Some(_), StoreResult::Exists) => count(cx, MemcachedEvent::CasMismatch),
        (Some(_), StoreResult::NotFound) => count(cx, MemcachedEvent::CasMiss),
        _ => {}
    }
    if result != StoreResult::Stored {
        count(cx, MemcachedEvent::NotStored);
    }
    Ok(result)
}

fn try_store(cx: &mut Ctx<'_>, key: Key<'_>, value: &[u8], options: &StoreOptions) -> Result<StoreResult, ErrorReply> {
    let exists = cx.store.peek(key).is_some();
    let is_add = options.mode == StoreMode::Add;
    if is_add && !cache::answers_lease(cx, key) {
        writes::admit(cx, Intent::Create(key))?;
    }
    if is_add && cache::yields_to_later_load(cx, key) {
        return Ok(StoreResult::NotStored);
    }
    let mut is_outdated = false;
    let is_refused = match options.mode {
        StoreMode::Add => exists,
        StoreMode::Append | StoreMode::Prepend => !exists,
        StoreMode::Replace => !exists && options.cas.is_none(),
        StoreMode::Set => false,
    };
    if is_refused {
        if is_add {
            cache::note_refused_fill(cx, key);
        }
        return Ok(StoreResult::NotStored);
    }
    refuse_collection(cx, key)?;
    if let Some(cas) = options.cas.filter(|_| options.mode != StoreMode::Add) {
        let result = check_cas(cx, key, cas);
        // Whatever was written since has a higher CAS value, even if no client has asked for it.
        let present = cx.store.memcached_meta(key).cas;
        is_outdated = options.invalidates && result == StoreResult::Exists && (present == 0 || cas < present);
        if result != StoreResult::Stored && !is_outdated {
            return Ok(result);
        }
    }
    match options.mode {
        StoreMode::Append => {
            string::append_to(cx, key, value)?;
            cx.replicate(&[b"APPEND", key.bytes, value]);
        }
        StoreMode::Prepend => prepend(cx, key, value)?,
        StoreMode::Set | StoreMode::Add | StoreMode::Replace => {
            let until = expiry_of(options.exptime, cx.now_ms());
            // A CAS value may be the token of a lease.
            let is_leased = options.cas.is_some_and(|cas| cache::may_fill(cx, key, cas));
            let is_conditional = options.mode != StoreMode::Set || options.cas.is_some() && exists && !is_leased;
            if !is_conditional && until.is_some_and(|until| has_passed(until, cx.due_ms())) {
                writes::admit(cx, Intent::Operation(key, KeyOperation::Delete))?;
            }
            let mode = if is_conditional { SetMode::Conditional } else { SetMode::Plain };
            string::set_with_rule(cx, key, value, (until, None), ExpiryOption::Unspecified, mode);
            if options.flags != 0 && cx.store.entry(key).is_some() {
                set_flags(cx, key, options.flags);
            }
            if is_outdated {
                cx.store.make_stale(key, STALE_MS);
                // What the store records for that comes before the value.
                cx.replicate(&[b"DEL", key.bytes]);
            }
        }
    }
    Ok(StoreResult::Stored)
}

/// Refuses to change the list, stream or other collection of a Redis client. A memcached client cannot see what it would
/// destroy.
fn refuse_collection(cx: &mut Ctx<'_>, key: Key<'_>) -> Result<(), ErrorReply> {
    string::peek(&mut cx.store, key).map(drop)
}

/// How long a stale value without a TTL is kept: a day.
const STALE_MS: u64 = 86_400_000;

fn prepend(cx: &mut Ctx<'_>, key: Key<'_>, head: &[u8]) -> Result<(), ErrorReply> {
    let Some(entry) = string::peek(&mut cx.store, key)? else { return Ok(()) };
    let expiry = entry.expiry();
    let mut value = head.to_vec();
    entry.value().append_to(&mut value);
    cx.check_value_size(key, value.len())?;
    cx.store.rewrite(key, NewValue::Set(&value), expiry);
    cx.event(EventClass::String, "setrange", key.bytes);
    // Unlike `SET`, this leaves the rest of the key as it is.
    cx.replicate(&[b"SETRANGE", key.bytes, b"0", &value]);
    Ok(())
}

fn delete(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let (command, words) = words(args);
    refuse_collection(cx, key)?;
    if command != b"md" {
        let existed = remove(cx, key);
        count(cx, if existed { MemcachedEvent::DeleteHit } else { MemcachedEvent::DeleteMiss });
        return reply_line(cx, if existed { "DELETED" } else { "NOT_FOUND" });
    }
    let Ok(flags) = MetaFlags::parse(words) else {
        return reply_line(cx, "CLIENT_ERROR invalid or duplicate flag");
    };
    let refusal = flags.cas.map(|cas| check_cas(cx, key, cas)).filter(|result| *result != StoreResult::Stored);
    let code = match refusal {
        Some(result) => result.code(),
        None if flags.has(b'x') => clear_value(cx, key, &flags),
        None if flags.has(b'I') => invalidate(cx, key, flags.ttl),
        None if remove(cx, key) => "HD",
        None => "NF",
    };
    count(cx, if code == "HD" { MemcachedEvent::DeleteHit } else { MemcachedEvent::DeleteMiss });
    if let ("HD", Some(cas)) = (code, flags.new_cas) {
        set_cas(cx, key, cas);
    }
    let reply = if flags.has(b'q') && code == "HD" { Vec::new() } else { flags.short_reply(code, key.bytes) };
    cx.reply.bulk(&reply);
    REPLIED
}

/// `md` with `x`: replaces the value by an empty one, which is stale with `I`.
fn clear_value(cx: &mut Ctx<'_>, key: Key<'_>, flags: &MetaFlags<'_>) -> &'static str {
    if cx.store.peek(key).is_none() && cx.store.stale_entry(key).is_none() {
        return "NF";
    }
    let until = expiry_of(flags.ttl.unwrap_or(0), cx.now_ms());
    string::set_with_rule(cx, key, b"", (until, None), ExpiryOption::Unspecified, SetMode::Plain);
    if cx.store.entry(key).is_some() {
        if flags.client_flags != 0 {
            set_flags(cx, key, flags.client_flags);
        }
        if flags.has(b'I') {
            cx.store.make_stale(key, STALE_MS);
        }
    }
    "HD"
}

/// Deletes a key, or its stale value. Returns whether there was one.
fn remove(cx: &mut Ctx<'_>, key: Key<'_>) -> bool {
    let was_stale = cx.store.stale_entry(key).is_some();
    let existed = cx.store.remove(key);
    if existed {
        cx.event(EventClass::Generic, "del", key.bytes);
    }
    if existed || was_stale {
        cx.replicate(&[b"DEL", key.bytes]);
    }
    existed || was_stale
}

/// Makes a value stale, with another TTL if there is one.
fn invalidate(cx: &mut Ctx<'_>, key: Key<'_>, ttl: Option<i32>) -> &'static str {
    // A load that is under way may have read the origin before its change.
    loads::outdate_key(cx.engine, cx.store.db(), key);
    if cx.store.peek(key).is_none() {
        return if cx.store.stale_entry(key).is_some() { "HD" } else { "NF" };
    }
    if let Some(ttl) = ttl {
        cx.store.set_expiry(key, expiry_of(ttl, cx.now_ms()));
    }
    cx.store.make_stale(key, STALE_MS);
    // The store records that the value has expired.
    cx.replicate_nothing();
    "HD"
}

/// Why a counter did not change.
enum CounterError {
    Missing,
    NotNumeric,
}

fn incr(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let (command, words) = words(args);
    if command == b"ma" {
        return meta_incr(cx, key, words);
    }
    let Some(delta) = words.first().and_then(|delta| parse(delta)) else {
        return reply_line(cx, "CLIENT_ERROR invalid numeric delta argument");
    };
    match add(cx, key, delta, command == b"incr")? {
        Ok(sum) => reply_line(cx, Digits::new().format(sum)),
        Err(CounterError::Missing) => reply_line(cx, "NOT_FOUND"),
        Err(CounterError::NotNumeric) => reply_line(cx, NOT_NUMERIC),
    }
}

const NOT_NUMERIC: &str = "CLIENT_ERROR cannot increment or decrement non-numeric value";

fn meta_incr(cx: &mut Ctx<'_>, key: Key<'_>, words: Vec<&[u8]>) -> Outcome {
    let Ok(flags) = MetaFlags::parse(words) else {
        return reply_line(cx, "CLIENT_ERROR invalid or duplicate flag");
    };
    let is_increment = match flags.mode {
        None | Some(b'I' | b'i' | b'+') => true,
        Some(b'D' | b'd' | b'-') => false,
        Some(_) => return reply_line(cx, "CLIENT_ERROR invalid mode for ma M token"),
    };
    let refusal = match flags.cas {
        Some(cas) if cx.store.peek(key).is_some() => Some(check_cas(cx, key, cas)),
        _ => None,
    };
    if refusal.is_some_and(|result| result != StoreResult::Stored) {
        cx.reply.bulk(&flags.short_reply("EX", key.bytes));
        return REPLIED;
    }
    let sum = match (add(cx, key, flags.delta, is_increment)?, flags.create_ttl) {
        (Ok(sum), _) => sum,
        (Err(CounterError::Missing), Some(ttl)) => {
            let (until, mut digits) = (expiry_of(ttl, cx.now_ms()), Digits::new());
            let value = digits.format(flags.initial).as_bytes();
            string::set_with_rule(cx, key, value, (until, None), ExpiryOption::Unspecified, SetMode::Conditional);
            flags.initial
        }
        (Err(CounterError::Missing), None) => {
            cx.reply.bulk(&flags.short_reply("NF", key.bytes));
            return REPLIED;
        }
        (Err(CounterError::NotNumeric), _) => return reply_line(cx, NOT_NUMERIC),
    };
    if let Some(cas) = flags.new_cas {
        set_cas(cx, key, cas);
    }
    let mut line = Vec::new();
    for word in &flags.words {
        match word[0] {
            b'T' => touch(cx, key, flags.ttl.unwrap_or(0)),
            b'c' => push_number(&mut line, b'c', cas_of(cx, key)),
            b't' => {
                let expiry = cx.store.entry(key).and_then(|entry| entry.expiry());
                push_ttl(&mut line, expiry, cx.now_ms());
            }
            _ => flags.push_common(word, key.bytes, &mut line),
        }
    }
    line.extend_from_slice(b"\r\n");
    let mut digits = Digits::new();
    let value = digits.format(sum).as_bytes();
    match (flags.has(b'q'), flags.has(b'v')) {
        (true, _) => cx.reply.bulk(b""),
        (_, true) => {
            let len = value.len() as u64;
            cx.reply.line_and_value(
                &[b"VA ", Digits::new().format(len).as_bytes(), &line],
                ValueRef::Bytes(value),
                None,
            );
        }
        (_, false) => cx.reply.bulk(&[b"HD", &line[..]].concat()),
    }
    REPLIED
}

/// Adds to a counter or subtracts from it. Sums wrap around at 64 bits, and differences end at 0.
fn add(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    delta: u64,
    is_increment: bool,
) -> Result<Result<u64, CounterError>, ErrorReply> {
    cache::restore_counter(cx, key);
    let Some(entry) = string::peek(&mut cx.store, key)? else {
        count(cx, if is_increment { MemcachedEvent::IncrMiss } else { MemcachedEvent::DecrMiss });
        return Ok(Err(CounterError::Missing));
    };
    let (expiry, mut buffer) = (entry.expiry(), ValueBuffer::default());
    // memcached skips white space around a number, and pads one that gets shorter.
    let old = parse::<u64>(string::value_bytes(entry.value(), &mut buffer).trim_ascii());
    let Some(old) = old else { return Ok(Err(CounterError::NotNumeric)) };
    count(cx, if is_increment { MemcachedEvent::IncrHit } else { MemcachedEvent::DecrHit });
    let sum = if is_increment { old.wrapping_add(delta) } else { old.saturating_sub(delta) };
    let mut digits = Digits::new();
    let text = digits.format(sum).as_bytes();
    cx.store.rewrite(key, NewValue::Set(text), expiry);
    cx.event(EventClass::String, "incrby", key.bytes);
    string::replicate_rewrite(cx, key, text, &[b"KEEPTTL"]);
    cache::exempt_counter(cx, key);
    Ok(Ok(sum))
}
