//! Values together with their expiry: `HGETDEL`, `HGETEX` and `HSETEX`.

use super::fields::{
    EXPIRY_ARGS, FIELDS, INVALID_FIELD_COUNT, parse_expiry, parse_expiry_unit, parse_field_count, set_field_expiry,
};
use super::*;
use crate::expiry::TimeUnit;

pub(super) const HGETDEL: Command = Command {
    name: "HGETDEL",
    run: hgetdel,
    summary: "Returns the values of fields and deletes them.",
    complexity: "O(N) for N fields",
    since: "8.0.0",
    args: &[key("key", KeyAccess::Update), FIELDS],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "access", "delete"]),
    ..HASH
};

fn hgetdel(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, now) = (args.key()?, cx.due_ms());
    // As in Redis, a wrong type takes precedence over invalid arguments.
    let number = parse_field_count(args, INVALID_FIELD_COUNT);
    let is_noted = cx.is_recorded();
    let Some(mut hash) = cx.store.open::<Hash>(key)? else {
        number?;
        return reply_nulls(cx, args);
    };
    number?;
    cx.reply.array(args.len());
    let (mut deleted, mut deleted_fields) = (0, Vec::new());
    for field in args.rest() {
        if reply_value(cx.reply, &hash, field, now) {
            hash.remove(field);
            deleted += 1;
            deleted_fields.extend(Some(field).filter(|_| is_noted));
        }
    }
    let is_now_empty = hash.len_at(now) == 0;
    drop(hash);
    cx.event_if(deleted > 0, EventClass::Hash, "hdel", key.bytes);
    cx.event_if(is_now_empty, EventClass::Generic, "del", key.bytes);
    replicate_deleted_fields(cx, key, &deleted_fields, is_now_empty);
    REPLIED
}

/// Replies for all fields of a missing hash.
fn reply_nulls(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    cx.reply.array(args.len());
    args.rest().for_each(|_| cx.reply.null());
    REPLIED
}

/// Replies with the value of a field, and returns whether the field exists.
fn reply_value(reply: &mut Reply, hash: &Hash, field: &[u8], now: u64) -> bool {
    let entry = hash.get(field, now);
    match &entry {
        Some(entry) => reply.element(entry.value),
        None => reply.null(),
    }
    entry.is_some()
}

pub(super) const HGETEX: Command = Command {
    name: "HGETEX",
    run: hgetex,
    summary: "Returns the values of fields and sets or removes their expiry.",
    complexity: "O(N) for N fields",
    since: "8.0.0",
    args: &[
        key("key", KeyAccess::Update),
        one_of(
            "expiration",
            &[EXPIRY_ARGS[0], EXPIRY_ARGS[1], EXPIRY_ARGS[2], EXPIRY_ARGS[3], token("persist", "PERSIST")],
        )
        .optional(),
        FIELDS,
    ],
    flags: Flags::WRITE.union(Flags::FAST),
    ..HASH
};

/// How to change the expiry of the fields that are read or set.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldExpiryChange {
    /// Removes it: `HSETEX` without an option, and `HGETEX` with `PERSIST`.
    Clear,
    /// Keeps it.
    Keep,
    /// Milliseconds since 1970, which may have passed.
    At(u64),
}

fn hgetex(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, now) = (args.key()?, cx.due_ms());
    let change = parse_hgetex(cx, args);
    let is_noted = cx.is_recorded();
    let Some(mut hash) = cx.store.open::<Hash>(key)? else {
        change?;
        return reply_nulls(cx, args);
    };
    let change = change?;
    cx.reply.array(args.len());
    let (mut changed, mut deleted) = (0, 0);
    let mut touched = Vec::new();
    for field in args.rest() {
        if !reply_value(cx.reply, &hash, field, now) {
            continue;
        }
        touched.extend(Some(field).filter(|_| is_noted));
        match change {
            FieldExpiryChange::Keep => {}
            FieldExpiryChange::Clear if hash.get(field, now).is_some_and(|entry| entry.expiry.is_none()) => {}
            FieldExpiryChange::Clear => changed += usize::from(hash.set_expiry(field, None)),
            FieldExpiryChange::At(time) if set_field_expiry(&mut hash, field, time, now) => changed += 1,
            FieldExpiryChange::At(_) => deleted += 1,
        }
    }
    let is_now_empty = hash.len_at(now) == 0;
    drop(hash);
    let event = match change {
        FieldExpiryChange::Clear => "hpersist",
        _ if changed > 0 => "hexpire",
        _ => "hdel",
    };
    cx.event_if(changed + deleted > 0, EventClass::Hash, event, key.bytes);
    cx.event_if(is_now_empty, EventClass::Generic, "del", key.bytes);
    match change {
        _ if is_now_empty || deleted > 0 => replicate_deleted_fields(cx, key, &touched, is_now_empty),
        FieldExpiryChange::At(time) => {
            replicate_for_fields(cx, &[b"HPEXPIREAT", key.bytes, Digits::new().format(time).as_bytes()], &touched);
        }
        FieldExpiryChange::Clear if changed > 0 => replicate_for_fields(cx, &[b"HPERSIST", key.bytes], &touched),
        FieldExpiryChange::Clear | FieldExpiryChange::Keep => {}
    }
    REPLIED
}

/// Parses the options of `HGETEX`. The fields remain in `args`.
fn parse_hgetex(cx: &Ctx<'_>, args: &mut Args<'_>) -> Result<FieldExpiryChange, ErrorReply> {
    let mut change = FieldExpiryChange::Keep;
    if let Some((unit, base_ms)) = parse_expiry_unit(args, cx.now_ms()) {
        change = FieldExpiryChange::At(parse_expiry(cx, args, unit, base_ms)?);
    } else if args.take("PERSIST") {
        change = FieldExpiryChange::Clear;
    }
    parse_field_count(args, INVALID_FIELD_COUNT)?;
    Ok(change)
}

pub(super) const HSETEX: Command = Command {
    name: "HSETEX",
    run: hsetex,
    summary: "Sets fields of a hash with an expiry, optionally only if all or none of them exist.",
    complexity: "O(N) for N fields",
    since: "8.0.0",
    args: &[
        key("key", KeyAccess::Update),
        one_of("condition", &[token("fnx", "FNX"), token("fxx", "FXX")]).optional(),
        one_of(
            "expiration",
            &[EXPIRY_ARGS[0], EXPIRY_ARGS[1], EXPIRY_ARGS[2], EXPIRY_ARGS[3], token("keepttl", "KEEPTTL")],
        )
        .optional(),
        block("fields", &[int("numfields"), block("data", &[text("field"), text("value")]).many()]).after("FIELDS"),
    ],
    flags: WRITES,
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..HASH
};

/// The condition of `HSETEX`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldPresence {
    /// None of the fields exists.
    Fnx,
    /// All of the fields exist.
    Fxx,
}

/// The options of `HSETEX` before the fields.
#[derive(Default)]
struct HsetexOptions {
    condition: Option<FieldPresence>,
    change: Option<FieldExpiryChange>,
}

impl HsetexOptions {
    /// Parses all arguments before the fields. The options may come in any order.
    fn parse(cx: &Ctx<'_>, args: &mut Args<'_>) -> Result<HsetexOptions, ErrorReply> {
        let mut options = HsetexOptions::default();
        while !args.take("FIELDS") {
            if let Some((unit, base_ms)) = parse_expiry_unit(args, cx.now_ms()) {
                options.check_no_expiry_yet()?;
                let time = options.parse_expiry(cx, args, unit, base_ms)?;
                options.change = Some(FieldExpiryChange::At(time));
            } else if args.take("KEEPTTL") {
                options.check_no_expiry_yet()?;
                options.change = Some(FieldExpiryChange::Keep);
            } else if args.take("FXX") {
                options.set_condition(FieldPresence::Fxx)?;
            } else if args.take("FNX") {
                options.set_condition(FieldPresence::Fnx)?;
            } else {
                return Err(unknown_argument(args));
            }
        }
        parse_pair_count(cx, args)?;
        Ok(options)
    }

    fn parse_expiry(
        &self,
        cx: &Ctx<'_>,
        args: &mut Args<'_>,
        unit: TimeUnit,
        base_ms: Option<u64>,
    ) -> Result<u64, ErrorReply> {
        if args.is_empty() {
            return Err(ErrorReply::text("ERR missing expire time"));
        }
        parse_expiry(cx, args, unit, base_ms)
    }

    fn check_no_expiry_yet(&self) -> Result<(), ErrorReply> {
        match self.change {
            None => Ok(()),
            Some(_) => {
                Err(ErrorReply::text("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"))
            }
        }
    }

    fn set_condition(&mut self, condition: FieldPresence) -> Result<(), ErrorReply> {
        match self.condition.replace(condition) {
            None => Ok(()),
            Some(_) => Err(ErrorReply::text("ERR Only one of FXX or FNX arguments can be specified")),
        }
    }
}

fn unknown_argument(args: &Args<'_>) -> ErrorReply {
    match args.peek() {
        Some(word) => ErrorReply::Bytes([b"ERR unknown argument: ", word].concat()),
        // Redis does not check whether an argument is left here, so it has no text for this error.
        None => ErrorReply::Syntax,
    }
}

/// Parses the number of fields, and checks that this many field-value pairs follow.
fn parse_pair_count(cx: &Ctx<'_>, args: &mut Args<'_>) -> Result<(), ErrorReply> {
    if args.len() < 3 {
        return Err(ErrorReply::Arity(cx.name().into()));
    }
    let number = args.int().ok().filter(|number| (1..=i64::from(i32::MAX)).contains(number));
    let number = number.ok_or(ErrorReply::text("ERR invalid number of fields"))?;
    if args.len() != 2 * number as usize {
        return Err(ErrorReply::Arity(cx.name().into()));
    }
    Ok(())
}

fn hsetex(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, now) = (args.key()?, cx.due_ms());
    let HsetexOptions { condition, change } = HsetexOptions::parse(cx, args)?;
    let limits = cx.engine.limits.of_hash();
    let mut hash = cx.store.open_or_new::<Hash>(key)?;
    if !is_met(condition, &hash, args.clone(), now) {
        drop(hash);
        cx.reply.int(0);
        return REPLIED;
    }
    let (mut set, mut deleted) = (0, 0);
    let (pairs, mut cleared) = (args.clone(), Vec::new());
    while !args.is_empty() {
        let (field, value) = (args.word()?, args.word()?);
        cleared.extend(Some(field).filter(|_| remove_expired_field(&mut hash, field, now)));
        let expiry = if change.is_none() { ExpiryUpdate::Clear } else { ExpiryUpdate::Keep };
        hash.set(field, value, expiry, &limits);
        if let Some(FieldExpiryChange::At(time)) = change {
            let is_there = set_field_expiry(&mut hash, field, time, now);
            set += usize::from(is_there);
            deleted += usize::from(!is_there);
        }
    }
    let is_now_empty = hash.len_at(now) == 0;
    drop(hash);
    cx.event(EventClass::Hash, "hset", key.bytes);
    cx.event_if(set + deleted > 0, EventClass::Hash, if deleted > 0 { "hdel" } else { "hexpire" }, key.bytes);
    cx.event_if(is_now_empty, EventClass::Generic, "del", key.bytes);
    if cx.is_recorded() {
        replicate_hsetex(cx, key, change, pairs.clone().rest().collect(), (&cleared, deleted > 0, is_now_empty));
    }
    cx.reply.int(1);
    REPLIED
}

/// Replicates the effect of `HSETEX` on its fields and values.
fn replicate_hsetex(
    cx: &Ctx<'_>,
    key: Key<'_>,
    change: Option<FieldExpiryChange>,
    pairs: Vec<&[u8]>,
    (cleared, is_deleted, is_now_empty): (&[&[u8]], bool, bool),
) {
    let fields: Vec<&[u8]> = pairs.iter().copied().step_by(2).collect();
    if is_deleted || is_now_empty {
        return replicate_deleted_fields(cx, key, &fields, is_now_empty);
    }
    let mut digits = Digits::new();
    if change == Some(FieldExpiryChange::Keep) {
        replicate_deleted_fields(cx, key, cleared, false);
        let number = digits.format(fields.len() as u64).as_bytes();
        cx.replicate(&[&[b"HSETEX", key.bytes, b"KEEPTTL", b"FIELDS", number], &pairs[..]].concat());
        return;
    }
    cx.replicate(&[&[b"HSET", key.bytes], &pairs[..]].concat());
    if let Some(FieldExpiryChange::At(time)) = change {
        replicate_for_fields(cx, &[b"HPEXPIREAT", key.bytes, digits.format(time).as_bytes()], &fields);
    }
}

/// Whether the fields meet the condition. `args` holds field-value pairs.
fn is_met(condition: Option<FieldPresence>, hash: &Hash, mut args: Args<'_>, now: u64) -> bool {
    let Some(condition) = condition else { return true };
    let mut fields = args.rest().step_by(2);
    fields.all(|field| hash.get(field, now).is_some() == (condition == FieldPresence::Fxx))
}

#[cfg(test)]
mod tests;
