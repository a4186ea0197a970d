//! Values together with their expiry: `HGETDEL`, `HGETEX` and `HSETEX`.

use super::fields::{
    FIELDS, FIELDS_MISSING, FIELDS_REPEATED, FieldList, parse_expiry, parse_expiry_unit, parse_field_count,
    set_field_expiry, unknown_argument,
};
use super::*;
use crate::expiry::{EXPIRY_OR_KEEPTTL, EXPIRY_OR_PERSIST};

pub(super) const HGETDEL: Command = Command {
    name: "HGETDEL",
    run: hgetdel,
    summary: "Returns the values of fields and deletes them.",
    complexity: "O(N) for N fields",
    since: "8.0.0",
    args: &[key("key", KeyAccess::Update), FIELDS],
    flags: Flags::WRITE.union(Flags::FAST).union(Flags::POPS),
    spec_flags: KeySpecFlags::Flags(&["RW", "access", "delete"]),
    ..HASH
};

fn hgetdel(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, now) = (args.key()?, cx.due_ms());
    // As in Redis, a wrong type takes precedence over invalid arguments.
    let number = parse_field_count(args);
    let is_noted = cx.is_recorded();
    let Some(mut hash) = cx.store.open::<Hash>(key)? else {
        number?;
        return reply_nulls(cx, args.len());
    };
    number?;
    cx.reply.array(args.len());
    let (mut deleted, mut deleted_fields) = (0, Vec::new());
    for field in args.rest() {
        if reply_value(cx.reply, &hash, field, now) {
            hash.remove(field);
            deleted += 1;
            if is_noted {
                deleted_fields.push(field);
            }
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
fn reply_nulls(cx: &mut Ctx<'_>, count: usize) -> Outcome {
    cx.reply.array(count);
    (0..count).for_each(|_| cx.reply.null());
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
    args: &[key("key", KeyAccess::Update), EXPIRY_OR_PERSIST, FIELDS],
    flags: Flags::WRITE.union(Flags::FAST),
    operation: KeyOperation::FieldExpiry,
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
    let options = FieldOptions::parse(cx, args, &HGETEX_SYNTAX);
    let is_noted = cx.is_recorded();
    let Some(mut hash) = cx.store.open::<Hash>(key)? else {
        return reply_nulls(cx, options?.fields.words().len());
    };
    let FieldOptions { change, fields, .. } = options?;
    let change = change.unwrap_or(FieldExpiryChange::Keep);
    cx.reply.array(fields.words().len());
    let (mut changed, mut deleted) = (0, 0);
    let mut touched = Vec::new();
    for field in fields.words() {
        if !reply_value(cx.reply, &hash, field, now) {
            continue;
        }
        if is_noted {
            touched.push(field);
        }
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

pub(super) const HSETEX: Command = Command {
    name: "HSETEX",
    run: hsetex,
    summary: "Sets fields of a hash with an expiry, optionally only if all or none of them exist.",
    complexity: "O(N) for N fields",
    since: "8.0.0",
    args: &[
        key("key", KeyAccess::Update),
        one_of("condition", &[token("fnx", "FNX"), token("fxx", "FXX")]).optional(),
        EXPIRY_OR_KEEPTTL,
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

/// How the arguments of `HGETEX` and `HSETEX` differ.
struct FieldSyntax {
    /// Whether each field has a value, and the command a condition.
    sets_values: bool,
    /// The expiry option that takes no time, and its meaning.
    untimed: (&'static str, FieldExpiryChange),
    /// The error for a second expiry option.
    second_expiry: &'static str,
}

const HGETEX_SYNTAX: FieldSyntax = FieldSyntax {
    sets_values: false,
    untimed: ("PERSIST", FieldExpiryChange::Clear),
    second_expiry: "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified",
};

const HSETEX_SYNTAX: FieldSyntax = FieldSyntax {
    sets_values: true,
    untimed: ("KEEPTTL", FieldExpiryChange::Keep),
    second_expiry: "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
};

/// The arguments of `HGETEX` or `HSETEX` after the key.
struct FieldOptions<'a> {
    condition: Option<FieldPresence>,
    change: Option<FieldExpiryChange>,
    fields: FieldList<'a>,
}

impl<'a> FieldOptions<'a> {
    /// Parses the options and the fields, which may come in any order.
    fn parse(cx: &Ctx<'_>, args: &mut Args<'a>, syntax: &FieldSyntax) -> Result<FieldOptions<'a>, ErrorReply> {
        const CONDITIONS: [(&str, FieldPresence); 2] = [("FNX", FieldPresence::Fnx), ("FXX", FieldPresence::Fxx)];
        let mut condition = None;
        let mut change = None;
        let mut fields = None;
        while !args.is_empty() {
            if args.take("FIELDS") {
                if fields.is_some() {
                    return Err(FIELDS_REPEATED);
                }
                if args.is_empty() {
                    return Err(ErrorReply::Arity(cx.name().into()));
                }
                let width = if syntax.sets_values { 2 } else { 1 };
                fields = Some(FieldList::parse(args, width, "ERR invalid number of fields")?);
            } else if let Some((unit, base_ms)) = parse_expiry_unit(args, cx.now_ms()) {
                if change.is_some() {
                    return Err(ErrorReply::text(syntax.second_expiry));
                }
                if args.is_empty() {
                    return Err(ErrorReply::text("ERR missing expire time"));
                }
                change = Some(FieldExpiryChange::At(parse_expiry(cx, args, unit, base_ms)?));
            } else if args.take(syntax.untimed.0) {
                if change.replace(syntax.untimed.1).is_some() {
                    return Err(ErrorReply::text(syntax.second_expiry));
                }
            } else {
                let found = CONDITIONS.into_iter().find(|(token, _)| syntax.sets_values && args.take(token));
                let (_, presence) = found.ok_or_else(|| unknown_argument(args))?;
                if condition.replace(presence).is_some() {
                    return Err(ErrorReply::text("ERR Only one of FXX or FNX arguments can be specified"));
                }
            }
        }
        Ok(FieldOptions { condition, change, fields: fields.ok_or(FIELDS_MISSING)? })
    }
}

fn hsetex(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, now) = (args.key()?, cx.due_ms());
    let FieldOptions { condition, change, fields: pairs } = FieldOptions::parse(cx, args, &HSETEX_SYNTAX)?;
    let limits = cx.engine.limits.of_hash();
    let mut hash = cx.store.open_or_new::<Hash>(key)?;
    if !is_met(condition, &hash, &pairs, now) {
        drop(hash);
        cx.reply.int(0);
        return REPLIED;
    }
    let (mut set, mut deleted) = (0, 0);
    let mut cleared = Vec::new();
    let mut words = pairs.words();
    while let Some((field, value)) = words.next().zip(words.next()) {
        if remove_expired_field(&mut hash, field, now) {
            cleared.push(field);
        }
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
        replicate_hsetex(cx, key, change, pairs.words().collect(), (&cleared, deleted > 0, is_now_empty));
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

/// Whether the fields meet the condition.
fn is_met(condition: Option<FieldPresence>, hash: &Hash, pairs: &FieldList<'_>, now: u64) -> bool {
    let Some(condition) = condition else { return true };
    let mut fields = pairs.words().step_by(2);
    fields.all(|field| hash.get(field, now).is_some() == (condition == FieldPresence::Fxx))
}

#[cfg(test)]
mod tests;
