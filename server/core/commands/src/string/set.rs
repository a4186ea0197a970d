//! SET with its options, its older variants, and GETEX, which shares the expiry options.

use super::compare::Comparison;
use super::*;
use crate::cache::{ExpirySpec, WrittenValue};
use crate::expiry::{EXPIRY_OR_PERSIST, TimeUnit, deadline, has_passed};
use larder_base::number::Digits;
use larder_engine::key_args::has_token;
use larder_operations::recording;

pub const SET: Command = Command {
    name: "SET",
    run: set,
    fast_path: Some(|call, reply| match call.words.len() {
        5 => set_with_expiry_fast_path(call, reply),
        _ => set_fast_path(call, reply),
    }),
    summary: "Sets a key, optionally with a condition and an expiry.",
    args: &[
        key("key", KeyAccess::Update),
        text("value"),
        one_of(
            "condition",
            &[
                token("nx", "NX"),
                token("xx", "XX"),
                text("ifeq-value").after("IFEQ").since("8.4.0"),
                text("ifne-value").after("IFNE").since("8.4.0"),
                text("ifdeq-digest").after("IFDEQ").since("8.4.0"),
                text("ifdne-digest").after("IFDNE").since("8.4.0"),
            ],
        )
        .optional()
        .since("2.6.12"),
        token("get", "GET").optional().since("6.2.0"),
        one_of(
            "expiration",
            &[
                int("seconds").after("EX").since("2.6.12"),
                int("milliseconds").after("PX").since("2.6.12"),
                unix_time("unix-time-seconds").after("EXAT").since("6.2.0"),
                unix_time("unix-time-milliseconds").after("PXAT").since("6.2.0"),
                token("keepttl", "KEEPTTL").since("6.0.0"),
            ],
        )
        .optional(),
    ],
    flags: SETS,
    spec_flags: KeySpecFlags::ByOptions {
        matches: |options| has_token(options, &["GET", "IFEQ", "IFNE", "IFDEQ", "IFDNE"]),
        with: &["RW", "access", "update"],
        without: &["OW", "update"],
    },
    ..STRING
};

fn set_fast_path(call: &FastCall<'_>, reply: &mut Reply) -> bool {
    let FastCall { engine, context, db, has_observers, key, hint, words, .. } = *call;
    let store = &engine.store;
    if words.len() != 3 || store.is_over() {
        return false;
    }
    if has_rule(call) {
        return set_under_rule(call, reply);
    }
    if has_observers {
        return set_recorded(call, reply);
    }
    let value = words.get(2);
    if !store.set_in_place(db, (key, hint), value, context) {
        if key.bytes.len() + value.len() >= store.checked_bytes_min() {
            return false;
        }
        store.lock_one_or_give_up(key.place.stripe(), db, context).set(key, NewValue::Set(value), None);
    }
    reply.ok();
    true
}

#[inline(always)]
fn has_rule(call: &FastCall<'_>) -> bool {
    call.has_rules && call.engine.rules.with_rule(call.key.bytes, |_| ()).is_some()
}

#[inline(never)]
fn set_under_rule(call: &FastCall<'_>, reply: &mut Reply) -> bool {
    let value = call.words.get(2);
    let is_set = !needs_handler(call, value) && cache::set_versioned(call, value, None);
    if is_set {
        reply.ok();
    }
    is_set
}

/// Whether the node's state or the value's length rule out a fast path.
#[inline(always)]
fn needs_handler(call: &FastCall<'_>, value: &[u8]) -> bool {
    let store = &call.engine.store;
    let is_long = call.key.bytes.len() + value.len() >= store.checked_bytes_min();
    !writes::may_run_fast(call) || !call.context.is_authoritative() || is_long || store.is_over()
}

/// The fast path of a primary with replicas or an append-only file. It is not inlined, so that the other stays short.
#[inline(never)]
fn set_recorded(call: &FastCall<'_>, reply: &mut Reply) -> bool {
    let FastCall { engine, key, hint, words, .. } = *call;
    let value = words.get(2);
    if !writes::may_run_fast(call) || key.bytes.len() + value.len() >= engine.store.checked_bytes_min() {
        return false;
    }
    writes::run_fast(call, None, |keys| {
        if !keys.set_in_place((key, hint), value) {
            keys.set(key, NewValue::Set(value), None);
        }
    });
    reply.ok();
    true
}

fn set(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let value = args.word()?;
    if args.is_empty() {
        match cx.engine.rules.has_any() {
            true => set_with_rule(cx, key, value, (None, None), ExpiryOption::Unspecified, SetMode::Plain),
            false => write(cx, key, NewValue::Set(value), None, "set"),
        }
        cx.reply.ok();
        return REPLIED;
    }
    let options = SetOptions::parse(args)?;
    let until = options.expiry.deadline(cx.now_ms(), cx.command)?;
    let is_if_missing = options.presence == Some(KeyPresence::Absent);
    if is_if_missing && !cache::answers_lease(cx, key) {
        writes::admit(cx, Intent::Create(key))?;
    } else if options.comparison.is_some() {
        writes::admit(cx, Intent::Operation(key, KeyOperation::Lock))?;
    }
    if is_if_missing && !options.get && cache::yields_to_later_load(cx, key) {
        cx.reply.null();
        return REPLIED;
    }
    let (old, is_allowed) = read_old_value(cx, key, &options)?;
    if !is_allowed {
        if is_if_missing {
            cache::note_refused_fill(cx, key);
        }
        if !options.get {
            cx.reply.null();
        }
        return REPLIED;
    }
    if is_if_missing && until.is_some() {
        cx.store.note_exclusive_write(key);
    }
    let has_condition = options.presence.is_some() || options.comparison.is_some();
    if !has_condition && until.is_some_and(|until| has_passed(until, cx.due_ms())) {
        writes::admit(cx, Intent::Operation(key, KeyOperation::Delete))?;
    }
    let unconditional = if options.get { SetMode::Exchange } else { SetMode::Plain };
    let mode = if has_condition { SetMode::Conditional } else { unconditional };
    set_with_rule(cx, key, value, (until, old.and_then(|old| old.expiry)), options.expiry, mode);
    if !options.get {
        cx.reply.ok();
    }
    REPLIED
}

/// Reads the old value and checks the condition of SET. With `GET`, the old value is also the reply.
fn read_old_value(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    options: &SetOptions<'_>,
) -> Result<(Option<ExistingKey>, bool), ErrorReply> {
    let entry = if options.get { read(&mut cx.store, key)? } else { cx.store.peek(key) };
    let old = entry.map(|entry| ExistingKey { expiry: entry.expiry() });
    let is_allowed = options.allow(entry)?;
    match entry {
        Some(entry) if options.get => cx.reply.string(entry),
        None if options.get => {
            cx.event_miss(key);
            cx.reply.null();
        }
        _ => {}
    }
    Ok((old, is_allowed))
}

/// How a command sets a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetMode {
    Plain,
    /// With a condition, as for taking a lock. The expiry is used exactly as given.
    Conditional,
    /// The client gets the old value, and may build a lock on that. So no purge outdates the new one.
    Exchange,
    /// By a cache command. The write time of a value with a TTL is stored even if no rule applies to the key.
    Cached,
    /// Like [`SetMode::Cached`], with a value that was loaded under the key's current lease.
    Verified,
}

/// Sets a key according to its rule, publishes its events and replicates it. The first time is the new expiry, if any.
/// The second is the old expiry, which KEEPTTL preserves.
pub fn set_with_rule(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    value: &[u8],
    (until, before): (Option<u64>, Option<u64>),
    expiry: ExpiryOption<'_>,
    mode: SetMode,
) {
    let applied = set_without_expiry_event(cx, key, value, (until, before), expiry, mode);
    cx.event_if(applied.is_some_and(|until| !has_passed(until, cx.due_ms())), EventClass::Generic, "expire", key.bytes);
}

/// Like [`set_with_rule`], but leaves the event `expire` to the caller. Returns the new expiry, if there is one.
pub(super) fn set_without_expiry_event(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    value: &[u8],
    (until, before): (Option<u64>, Option<u64>),
    expiry: ExpiryOption<'_>,
    mode: SetMode,
) -> Option<u64> {
    let requested = if matches!(expiry, ExpiryOption::Keep) { before } else { until };
    let spec = if mode == SetMode::Conditional { ExpirySpec::Conditional } else { expiry.spec() };
    let written = WrittenValue { bytes: value, is_verified: mode == SetMode::Verified };
    // `KEEPTTL` changes a value that is there.
    let is_conditional =
        matches!(mode, SetMode::Conditional | SetMode::Exchange) || matches!(expiry, ExpiryOption::Keep);
    if cache::discard_outdated(cx, key, written, requested, is_conditional) {
        return None;
    }
    let mut kept = cache::retention_of(cx, key, Some(written), requested, spec);
    kept.has_write_time |= matches!(mode, SetMode::Cached | SetMode::Verified) && kept.expiry_ms.is_some();
    set_or_delete_expired(cx, key, kept.value(cx, value), kept.expiry_ms);
    kept.apply(cx, key);
    let applied = if kept.expiry_ms == requested { until } else { kept.expiry_ms };
    if kept.meta.is_marker()
        && cx.engine.cluster.is_on()
        && let Some(until) = kept.expiry_ms
        && !has_passed(until, cx.due_ms())
    {
        // Rules travel apart from the stream, so a replica may not have this one yet.
        let mut digits = Digits::new();
        cx.replicate(&[b"CACHE.SET", key.bytes, value, b"PXAT", digits.format(until).as_bytes(), b"NEGATIVE"]);
    } else if mode == SetMode::Conditional && cx.is_recorded() && kept.needs_condition_on_replicas(cx, key) {
        replicate_conditional_set(cx, key, value, kept.expiry_ms);
    } else {
        replicate_set(cx, key, value, applied, expiry);
    }
    applied
}

/// Sets a key. If its expiry has already passed, deletes the key instead, which needs no memory.
fn set_or_delete_expired(cx: &mut Ctx<'_>, key: Key<'_>, value: NewValue<'_>, expiry: Option<u64>) {
    if expiry.is_some_and(|expiry| has_passed(expiry, cx.due_ms())) {
        let existed = cx.store.remove(key);
        cx.event_if(existed, EventClass::Generic, "del", key.bytes);
    } else {
        write(cx, key, value, expiry, "set");
    }
}

/// Replicates the result of a SET: without conditions, and with an absolute expiry.
fn replicate_set(cx: &Ctx<'_>, key: Key<'_>, value: &[u8], until: Option<u64>, expiry: ExpiryOption<'_>) {
    match until {
        _ if !cx.is_recorded() => {}
        Some(until) if has_passed(until, cx.due_ms()) => cx.replicate(&[b"DEL", key.bytes]),
        Some(until) => replicate_set_with_expiry(cx, key, value, until),
        None if matches!(expiry, ExpiryOption::Keep) => cx.replicate(&[b"SET", key.bytes, value, b"KEEPTTL"]),
        None => cx.replicate(&[b"SET", key.bytes, value]),
    }
}

/// Replicates the result of a SET with a condition that is sure to hold.
fn replicate_conditional_set(cx: &Ctx<'_>, key: Key<'_>, value: &[u8], until: Option<u64>) {
    cx.replicate(&[b"DEL", key.bytes]);
    match until {
        Some(until) if has_passed(until, cx.due_ms()) => {}
        Some(until) => {
            cx.replicate(&[b"SET", key.bytes, value, b"NX", b"PXAT", Digits::new().format(until).as_bytes()])
        }
        None => cx.replicate(&[b"SET", key.bytes, value, b"NX"]),
    }
}

fn replicate_set_with_expiry(cx: &Ctx<'_>, key: Key<'_>, value: &[u8], until: u64) {
    if cx.is_recorded() {
        cx.replicate(&[b"SET", key.bytes, value, b"PXAT", Digits::new().format(until).as_bytes()]);
    }
}

/// Sets the expiry of an existing key, as its rule says, and publishes the event. Returns the resulting time.
pub(super) fn set_new_expiry(cx: &mut Ctx<'_>, key: Key<'_>, until: u64, expiry: ExpiryOption<'_>) -> u64 {
    let until = cache::set_expiry(cx, key, until, expiry.spec());
    cx.event(EventClass::Generic, "expire", key.bytes);
    until
}

pub const SETEX: Command = Command {
    name: "SETEX",
    run: |cx, args| set_expiring(cx, args, TimeUnit::Seconds),
    fast_path: Some(|call, reply| set_expiring_fast_path(call, reply, TimeUnit::Seconds)),
    summary: "Sets a key with an expiry in seconds.",
    since: "2.0.0",
    args: &[key("key", KeyAccess::Write), int("seconds"), text("value")],
    flags: SETS,
    deprecated: Some(Deprecated { since: "2.6.12", instead: "`SET` with the `EX` argument" }),
    ..STRING
};

pub const PSETEX: Command = Command {
    name: "PSETEX",
    run: |cx, args| set_expiring(cx, args, TimeUnit::Millis),
    fast_path: Some(|call, reply| set_expiring_fast_path(call, reply, TimeUnit::Millis)),
    summary: "Sets a key with an expiry in milliseconds.",
    since: "2.6.0",
    args: &[key("key", KeyAccess::Write), int("milliseconds"), text("value")],
    flags: SETS,
    deprecated: Some(Deprecated { since: "2.6.12", instead: "`SET` with the `PX` argument" }),
    ..STRING
};

/// The fast path of `SET key value EX seconds` and the other [`EXPIRY_FORMATS`]. It is not inlined, so that the one for
/// a plain SET stays short.
#[inline(never)]
fn set_with_expiry_fast_path(call: &FastCall<'_>, reply: &mut Reply) -> bool {
    let (value, token) = (call.words.get(2), call.words.get(3));
    let form = EXPIRY_FORMATS.into_iter().find(|form| token.eq_ignore_ascii_case(form.token.as_bytes()));
    let Some(form) = form else { return false };
    let Some(until) = fast_path_expiry(call, value, form, call.words.get(4)) else { return false };
    write_expiring(call, reply, value, until, |keys| {
        // As in the handler, an expired key is deleted first, so the new one does not inherit its uses.
        keys.peek(call.key);
        keys.set(call.key, NewValue::Set(value), Some(until));
    })
}

/// The fast path of SETEX and PSETEX.
fn set_expiring_fast_path(call: &FastCall<'_>, reply: &mut Reply, unit: TimeUnit) -> bool {
    let FastCall { key, words, .. } = *call;
    let form = EXPIRY_FORMATS.into_iter().find(|form| form.unit == unit && !form.absolute);
    let Some(form) = form else { return false };
    let value = words.get(3);
    let Some(until) = fast_path_expiry(call, value, form, words.get(2)) else { return false };
    write_expiring(call, reply, value, until, |keys| {
        keys.set(key, NewValue::Set(value), Some(until));
    })
}

/// The expiry of a call that sets a value with one. `None` if the call needs its handler, as it does if the time is
/// invalid or has passed.
#[inline(always)]
fn fast_path_expiry(call: &FastCall<'_>, value: &[u8], form: ExpiryFormat, time: &[u8]) -> Option<u64> {
    let context = call.context;
    if needs_handler(call, value) {
        return None;
    }
    let until = ExpiryOption::Given { form, time }.deadline(context.now_ms, &SET).ok()??;
    (!has_passed(until, context.now_ms)).then_some(until)
}

/// Runs `write` with the key locked, and replies. The stream gets the absolute expiry, as it does from the handlers. Returns
/// `false` if the key's rule needs the handler.
#[inline(always)]
fn write_expiring(
    call: &FastCall<'_>,
    reply: &mut Reply,
    value: &[u8],
    until: u64,
    write: impl FnOnce(&mut LockedKeys<'_>),
) -> bool {
    let FastCall { engine, context, db, has_observers, key, .. } = *call;
    if has_rule(call) {
        if !cache::set_versioned(call, value, Some(until)) {
            return false;
        }
    } else if has_observers {
        writes::run_fast(call, None, |keys| {
            write(keys);
            recording::record_expiring(key, value, until);
        });
    } else {
        write(&mut engine.store.lock_one_or_give_up(key.place.stripe(), db, context));
    }
    reply.ok();
    true
}

fn set_expiring(cx: &mut Ctx<'_>, args: &mut Args<'_>, unit: TimeUnit) -> Outcome {
    let key = args.key()?;
    let time = args.int()?;
    let value = args.word()?;
    let until = deadline(time, unit, Some(cx.now_ms()), cx.command)?;
    let written = WrittenValue::of_client(value);
    if cache::discard_outdated(cx, key, written, Some(until), false) {
        cx.reply.ok();
        return REPLIED;
    }
    let kept = cache::retention_of(cx, key, Some(written), Some(until), ExpirySpec::Relative);
    write(cx, key, kept.value(cx, value), kept.expiry_ms, "set");
    kept.apply(cx, key);
    cx.event(EventClass::Generic, "expire", key.bytes);
    replicate_set_with_expiry(cx, key, value, kept.expiry_ms.unwrap_or(until));
    cx.reply.ok();
    REPLIED
}

pub const SETNX: Command = Command {
    name: "SETNX",
    run: setnx,
    summary: "Sets a key unless it exists.",
    args: &[key("key", KeyAccess::Write), text("value")],
    flags: SETS.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["OW", "insert"]),
    deprecated: Some(Deprecated { since: "2.6.12", instead: "`SET` with the `NX` argument" }),
    ..STRING
};

fn setnx(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let value = args.word()?;
    if !cache::answers_lease(cx, key) {
        writes::admit(cx, Intent::Create(key))?;
    }
    if cache::yields_to_later_load(cx, key) {
        cx.reply.int(0);
        return REPLIED;
    }
    let is_new = cx.store.peek(key).is_none();
    if !is_new {
        cache::note_refused_fill(cx, key);
    } else if cx.engine.rules.has_any() {
        set_with_rule(cx, key, value, (None, None), ExpiryOption::Unspecified, SetMode::Conditional);
    } else {
        write(cx, key, NewValue::Set(value), None, "set");
    }
    cx.reply.int(i64::from(is_new));
    REPLIED
}

pub const GETEX: Command = Command {
    name: "GETEX",
    run: getex,
    summary: "Returns the value of a key and changes its expiry.",
    since: "6.2.0",
    args: &[key("key", KeyAccess::Update), EXPIRY_OR_PERSIST],
    flags: Flags::WRITE.union(Flags::FAST).union(Flags::TAKES_LEASE),
    operation: KeyOperation::Expiry,
    ..STRING
};

fn getex(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let mut expiry = ExpiryOption::Unspecified;
    while !args.is_empty() {
        expiry = expiry.parse_next(args, "PERSIST", ExpiryOption::Persist)?.ok_or(ErrorReply::Syntax)?;
    }
    if cx.engine.rules.has_any() && peek(&mut cx.store, key)?.is_none() {
        if let Ok(Some(until)) = expiry.deadline(cx.now_ms(), cx.command)
            && has_passed(until, cx.due_ms())
        {
            cache::delete_missing(cx, key)?;
            cx.reply.null();
            return REPLIED;
        }
        return cache::get(cx, key);
    }
    // Redis checks the time only if the key exists.
    let Some(old) = reply_value(cx, key)? else {
        cache::note_reader(cx, key, MissReader::Get);
        return REPLIED;
    };
    let event = match (expiry.deadline(cx.now_ms(), cx.command)?, expiry) {
        (Some(until), _) if has_passed(until, cx.due_ms()) => {
            cx.store.remove(key);
            cx.replicate(&[b"DEL", key.bytes]);
            "del"
        }
        (Some(until), _) => {
            let until = cache::set_expiry(cx, key, until, expiry.spec());
            cx.replicate_expiry(key, until);
            "expire"
        }
        (None, ExpiryOption::Persist) if old.expiry.is_some() && cache::remove_expiry(cx, key) => {
            cx.replicate(&[b"PERSIST", key.bytes]);
            "persist"
        }
        (None, _) => return REPLIED,
    };
    cx.event(EventClass::Generic, event, key.bytes);
    REPLIED
}

/// The options of SET, in any order.
struct SetOptions<'a> {
    presence: Option<KeyPresence>,
    comparison: Option<Comparison<'a>>,
    /// Whether to reply with the old value.
    get: bool,
    expiry: ExpiryOption<'a>,
}

/// Whether a key has to exist for the command to run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyPresence {
    /// NX
    Absent,
    /// XX
    Present,
}

impl KeyPresence {
    pub(super) fn holds(self, is_there: bool) -> bool {
        (self == KeyPresence::Present) == is_there
    }

    /// Parses `NX` or `XX` if it is the next argument. A repeated option must be the same.
    ///
    /// # Errors
    ///
    /// [`ErrorReply::Syntax`] if it contradicts the previous option.
    pub(super) fn parse_next(
        previous: Option<KeyPresence>,
        args: &mut Args<'_>,
    ) -> Result<Option<KeyPresence>, ErrorReply> {
        let new = if args.take("NX") {
            KeyPresence::Absent
        } else if args.take("XX") {
            KeyPresence::Present
        } else {
            return Ok(None);
        };
        if previous.is_some_and(|previous| previous != new) { Err(ErrorReply::Syntax) } else { Ok(Some(new)) }
    }
}

impl<'a> SetOptions<'a> {
    fn parse(args: &mut Args<'a>) -> Result<SetOptions<'a>, ErrorReply> {
        let mut options =
            SetOptions { presence: None, comparison: None, get: false, expiry: ExpiryOption::Unspecified };
        while !args.is_empty() {
            if options.parse_condition(args)? {
                continue;
            }
            if args.take("GET") {
                options.get = true;
            } else {
                options.expiry =
                    options.expiry.parse_next(args, "KEEPTTL", ExpiryOption::Keep)?.ok_or(ErrorReply::Syntax)?;
            }
        }
        Ok(options)
    }

    /// Parses a condition, if one is next. Each may be repeated. As in Redis, NX or XX may follow a comparison, but not
    /// precede it.
    fn parse_condition(&mut self, args: &mut Args<'a>) -> Result<bool, ErrorReply> {
        if let Some(presence) = KeyPresence::parse_next(self.presence, args)? {
            self.presence = Some(presence);
            return Ok(true);
        }
        let Some(comparison) = Comparison::parse_next(args)? else { return Ok(false) };
        if self.presence.is_some() || self.comparison.is_some_and(|previous| !previous.is_same_option(comparison)) {
            return Err(ErrorReply::Syntax);
        }
        self.comparison = Some(comparison);
        Ok(true)
    }

    /// Whether the conditions hold for the key's current entry.
    fn allow(&self, entry: Option<CacheEntry<'_>>) -> Result<bool, ErrorReply> {
        let has_presence = self.presence.is_none_or(|presence| presence.holds(entry.is_some()));
        match (self.comparison, entry) {
            (None, _) => Ok(has_presence),
            (Some(_), _) if !has_presence => Ok(false),
            (Some(comparison), Some(entry)) => comparison.holds(require_string(entry)?.value()),
            (Some(comparison), None) => Ok(!comparison.expects_equality()),
        }
    }
}

/// What to do with the expiry of a key.
#[derive(Clone, Copy)]
pub enum ExpiryOption<'a> {
    Unspecified,
    /// KEEPTTL
    Keep,
    /// PERSIST
    Persist,
    Given {
        form: ExpiryFormat,
        /// The unparsed number. Syntax errors take precedence over an invalid number.
        time: &'a [u8],
    },
}

/// The format of an expiry option: its name, its unit, and whether the time is absolute.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ExpiryFormat {
    token: &'static str,
    unit: TimeUnit,
    absolute: bool,
}

const EXPIRY_FORMATS: [ExpiryFormat; 4] = [
    ExpiryFormat { token: "EX", unit: TimeUnit::Seconds, absolute: false },
    ExpiryFormat { token: "PX", unit: TimeUnit::Millis, absolute: false },
    ExpiryFormat { token: "EXAT", unit: TimeUnit::Seconds, absolute: true },
    ExpiryFormat { token: "PXAT", unit: TimeUnit::Millis, absolute: true },
];

impl<'a> ExpiryOption<'a> {
    /// Parses an expiry option if one is next: one of [`EXPIRY_FORMATS`] with its time, or the option named `other`,
    /// which means `meaning`. Returns `None` for any other argument. The same format may be repeated, and the last time
    /// counts.
    ///
    /// # Errors
    ///
    /// [`ErrorReply::Syntax`] if the option contradicts a previous one, or if the time is missing.
    pub(super) fn parse_next(
        self,
        args: &mut Args<'a>,
        other: &str,
        meaning: ExpiryOption<'a>,
    ) -> Result<Option<ExpiryOption<'a>>, ErrorReply> {
        let new = if args.take(other) {
            meaning
        } else if let Some(form) = EXPIRY_FORMATS.into_iter().find(|form| args.take(form.token)) {
            ExpiryOption::Given { form, time: args.word()? }
        } else {
            return Ok(None);
        };
        let agrees = match (self, new) {
            (ExpiryOption::Unspecified, _) => true,
            (ExpiryOption::Given { form: previous, .. }, ExpiryOption::Given { form, .. }) => previous == form,
            _ => std::mem::discriminant(&self) == std::mem::discriminant(&new),
        };
        if agrees { Ok(Some(new)) } else { Err(ErrorReply::Syntax) }
    }

    /// Parses all remaining arguments, which may hold one expiry option and nothing else.
    ///
    /// # Errors
    ///
    /// [`ErrorReply::Syntax`]
    pub fn parse_rest(args: &mut Args<'a>) -> Result<ExpiryOption<'a>, ErrorReply> {
        let expiry = if args.is_empty() { ExpiryOption::Unspecified } else { ExpiryOption::parse_required(args)? };
        if args.is_empty() { Ok(expiry) } else { Err(ErrorReply::Syntax) }
    }

    /// Parses a mandatory expiry option. Other arguments may follow it.
    ///
    /// # Errors
    ///
    /// [`ErrorReply::Syntax`]
    pub fn parse_required(args: &mut Args<'a>) -> Result<ExpiryOption<'a>, ErrorReply> {
        let form = EXPIRY_FORMATS.into_iter().find(|form| args.take(form.token)).ok_or(ErrorReply::Syntax)?;
        Ok(ExpiryOption::Given { form, time: args.word()? })
    }

    /// How precisely the client chose the expiry. Rules may adjust an expiry that is not exact.
    fn spec(self) -> ExpirySpec {
        match self {
            ExpiryOption::Unspecified => ExpirySpec::Relative,
            ExpiryOption::Given { form, .. } if !form.absolute => ExpirySpec::Relative,
            ExpiryOption::Given { .. } | ExpiryOption::Keep | ExpiryOption::Persist => ExpirySpec::Absolute,
        }
    }

    /// The expiry in milliseconds since 1970, if a time was given.
    pub fn deadline(self, now_ms: u64, command: &Command) -> Result<Option<u64>, ErrorReply> {
        let ExpiryOption::Given { form, time } = self else {
            return Ok(None);
        };
        let time = larder_base::number::parse_i64(time).ok_or(ErrorReply::NotInteger)?;
        deadline(time, form.unit, (!form.absolute).then_some(now_ms), command).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    /// The remaining time to live of `k` in milliseconds, or `None` without an expiry.
    fn ttl(client: &TestClient) -> Option<i64> {
        let store = &client.node.store;
        let key = store.key(b"k");
        let now = client.node.clock.now_ms();
        let mut keys = store.lock_one(key.place.stripe(), 0, store.context(now));
        keys.peek(key).expect("k is there").expiry().map(|expiry| expiry as i64 - now as i64)
    }

    #[track_caller]
    fn lives_about(client: &TestClient, ms: i64) {
        let seen = ttl(client).expect("k expires");
        assert!((ms - 5_000..=ms).contains(&seen), "{seen}");
    }

    #[test]
    fn set_accepts_its_options_in_any_order() {
        let mut client = TestClient::new().stopped();
        client.check("SET k a EX 100 NX", "+OK");
        lives_about(&client, 100_000);
        client.check("SET k b xx px 200000 get", "$1 a");
        lives_about(&client, 200_000);
        client.check("SET k c Get KeepTtl Xx", "$1 b");
        lives_about(&client, 200_000);
        client.check("SET k d", "+OK");
        assert_eq!(ttl(&client), None);
        client.check("SET k e KEEPTTL", "+OK");
        assert_eq!(ttl(&client), None);
        let at = client.node.clock.now_ms() / 1000 + 300;
        client.check(&format!("SET k f EXAT {at}"), "+OK");
        lives_about(&client, 300_000);
        client.check(&format!("SET k g PXAT {at}000 GET"), "$1 f");
        lives_about(&client, 300_000);
    }

    #[test]
    fn set_replies_null_if_its_condition_fails() {
        let mut client = TestClient::new();
        client.check("SET k a XX", "$-1");
        client.check("SET k a NX", "+OK");
        client.check("SET k b NX", "$-1");
        client.check("SET k b XX", "+OK");
        client.check("GET k", "$1 b");
        client.check("SETNX k c", ":0");
        client.check("SETNX l c", ":1");
        client.check("GET l", "$1 c");
    }

    #[test]
    fn set_get_returns_the_old_value_in_any_case() {
        let mut client = TestClient::new();
        client.check("SET k a XX GET", "$-1");
        client.check("GET k", "$-1");
        client.check("SET k a NX GET", "$-1");
        client.check("GET k", "$1 a");
        client.check("SET k b NX GET", "$1 a");
        client.check("GET k", "$1 a");
        client.check("SET k b GET", "$1 a");
        client.check("GET k", "$1 b");
    }

    #[test]
    fn contradictory_options_are_a_syntax_error() {
        let mut client = TestClient::new();
        let tails = "NX XX|XX NX|EX 1 PX 1|EX 1 EXAT 1|PXAT 1 EX 1|KEEPTTL EX 1|EX 1 KEEPTTL|EX|PX|EXAT|PXAT|PERSIST|\
                     EX 1 2|FOO|NX EX|GET GET FOO|EX x PX 1";
        for tail in tails.split('|') {
            client.check(&format!("SET k v {tail}"), "-ERR syntax error");
        }
        for tail in "EX|PX 1 EX 1|PERSIST EX 1|EX 1 PERSIST|KEEPTTL|NX|XX|GET|FOO|PERSIST 1".split('|') {
            client.check(&format!("GETEX k {tail}"), "-ERR syntax error");
        }
        client.check("GET k", "$-1");
    }

    #[test]
    fn options_may_be_repeated_and_the_last_time_counts() {
        let mut client = TestClient::new().stopped();
        client.check("SET k v NX NX EX x EX 100 GET GET", "$-1");
        lives_about(&client, 100_000);
        client.check("SET k v KEEPTTL XX KEEPTTL", "+OK");
        lives_about(&client, 100_000);
        client.check("GETEX k PX 1 PX 300000", "$1 v");
        lives_about(&client, 300_000);
        client.check("GETEX k PERSIST PERSIST", "$1 v");
        assert_eq!(ttl(&client), None);
    }

    #[test]
    fn invalid_times_are_rejected_with_the_name_of_the_command() {
        let mut client = TestClient::new();
        let set = "-ERR invalid expire time in 'set' command";
        for time in [
            "EX 0",
            "EX -1",
            "PX 0",
            "PX -5",
            "EXAT 0",
            "PXAT -1",
            "EX 9223372036854775",
            "EX 9223372036854776",
            "PX 9223372036854775807",
            "EXAT 9223372036854776",
        ] {
            client.check(&format!("SET k v {time}"), set);
        }
        for time in ["EX x", "PX 1.5", "EXAT 9223372036854775808", "PXAT +1"] {
            client.check(&format!("SET k v {time}"), "-ERR value is not an integer or out of range");
        }
        client.check("SETEX k 0 v", "-ERR invalid expire time in 'setex' command");
        client.check("SETEX k x v", "-ERR value is not an integer or out of range");
        client.check("PSETEX k -1 v", "-ERR invalid expire time in 'psetex' command");
        client.check("GETEX k EX 0", "$-1");
        client.check("GETEX k EX x", "$-1");
        client.check("SET k v", "+OK");
        client.check("GETEX k EX 0", "-ERR invalid expire time in 'getex' command");
        client.check("GETEX k PX x", "-ERR value is not an integer or out of range");
        assert_eq!(ttl(&client), None);
        client.check("SET k v PXAT 9223372036854775807", "+OK");
    }

    #[test]
    fn a_failed_set_get_replies_only_with_the_error() {
        let mut client = TestClient::new();
        client.check("SET k old", "+OK");
        client.check("SET k new GET EX 0", "-ERR invalid expire time in 'set' command");
        client.check("GET k", "$3 old");
    }

    #[test]
    fn an_expiry_in_the_past_deletes_the_key() {
        let mut client = TestClient::new();
        for line in ["SET k b EXAT 1", "SET k b PXAT 1000", "SET k b XX EXAT 1"] {
            client.check("SET k a", "+OK");
            client.check(line, "+OK");
            client.check("GET k", "$-1");
        }
        client.check("SET k a", "+OK");
        client.check("SET k b GET EXAT 1", "$1 a");
        client.check("GET k", "$-1");
        for line in ["GETEX k EXAT 1", "GETEX k PXAT 1000"] {
            client.check("SET k a", "+OK");
            client.check(line, "$1 a");
            client.check("GET k", "$-1");
        }
    }

    #[test]
    fn setex_and_psetex_set_value_and_expiry() {
        let mut client = TestClient::new().stopped();
        client.check("SETEX k 100 a", "+OK");
        lives_about(&client, 100_000);
        client.check("PSETEX k 200000 b", "+OK");
        lives_about(&client, 200_000);
        client.check("GET k", "$1 b");
    }

    #[test]
    fn getex_changes_or_keeps_the_expiry() {
        let mut client = TestClient::new().stopped();
        client.check("GETEX k PERSIST", "$-1");
        client.check("SET k 5", "+OK");
        client.check("GETEX k EX 100", "$1 5");
        lives_about(&client, 100_000);
        client.check("GETEX k", "$1 5");
        lives_about(&client, 100_000);
        let at = client.node.clock.now_ms() / 1000 + 300;
        client.check(&format!("GETEX k EXAT {at}"), "$1 5");
        lives_about(&client, 300_000);
        client.check("GETEX k PERSIST", "$1 5");
        assert_eq!(ttl(&client), None);
    }
}
