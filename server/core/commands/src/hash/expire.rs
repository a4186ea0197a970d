//! The expiry of fields: `HEXPIRE`, `HTTL`, `HPERSIST` and related commands.

use super::fields::{
    self, FIELDS, FIELDS_MISSING, FIELDS_REPEATED, FieldList, parse_expiry, parse_field_count, unknown_argument,
};
use super::*;
use crate::expiry::TimeUnit;

/// Reply for a field that does not exist.
const NO_FIELD: i64 = -2;

/// Reply for a field without an expiry.
const NO_EXPIRY: i64 = -1;

/// Reply for a field that does not meet the condition.
const CONDITION_NOT_MET: i64 = 0;

/// Reply for a field whose expiry was set or removed.
const UPDATED: i64 = 1;

/// Reply for a field that was deleted because the given time has passed.
const DELETED: i64 = 2;

const CONDITION: Arg =
    one_of("condition", &[token("nx", "NX"), token("xx", "XX"), token("gt", "GT"), token("lt", "LT")]).optional();

pub(super) const HEXPIRE: Command = Command {
    name: "HEXPIRE",
    run: |cx, args| {
        let now = cx.now_ms();
        expire(cx, args, TimeUnit::Seconds, Some(now))
    },
    summary: "Sets the expiry of hash fields in seconds.",
    complexity: "O(N) for N fields",
    since: "7.4.0",
    args: &[key("key", KeyAccess::Update), int("seconds"), CONDITION, FIELDS],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    operation: KeyOperation::FieldExpiry,
    ..HASH
};

pub(super) const HPEXPIRE: Command = Command {
    name: "HPEXPIRE",
    run: |cx, args| {
        let now = cx.now_ms();
        expire(cx, args, TimeUnit::Millis, Some(now))
    },
    summary: "Sets the expiry of hash fields in milliseconds.",
    args: &[key("key", KeyAccess::Update), int("milliseconds"), CONDITION, FIELDS],
    ..HEXPIRE
};

pub(super) const HEXPIREAT: Command = Command {
    name: "HEXPIREAT",
    run: |cx, args| expire(cx, args, TimeUnit::Seconds, None),
    summary: "Sets the expiry of hash fields to a Unix timestamp in seconds.",
    args: &[key("key", KeyAccess::Update), unix_time("unix-time-seconds"), CONDITION, FIELDS],
    ..HEXPIRE
};

pub(super) const HPEXPIREAT: Command = Command {
    name: "HPEXPIREAT",
    run: |cx, args| expire(cx, args, TimeUnit::Millis, None),
    summary: "Sets the expiry of hash fields to a Unix timestamp in milliseconds.",
    args: &[key("key", KeyAccess::Update), unix_time("unix-time-milliseconds"), CONDITION, FIELDS],
    ..HEXPIRE
};

/// A condition on the current expiry of a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldExpiryCondition {
    Always,
    /// Only fields without an expiry.
    Nx,
    /// Only fields with an expiry.
    Xx,
    /// Only if the new expiry is later. A field without an expiry counts as the latest.
    Gt,
    /// Only if the new expiry is earlier.
    Lt,
}

impl FieldExpiryCondition {
    fn parse_next(args: &mut Args<'_>) -> Option<FieldExpiryCondition> {
        const TOKENS: [(&str, FieldExpiryCondition); 4] = [
            ("NX", FieldExpiryCondition::Nx),
            ("XX", FieldExpiryCondition::Xx),
            ("GT", FieldExpiryCondition::Gt),
            ("LT", FieldExpiryCondition::Lt),
        ];
        TOKENS.into_iter().find(|(token, _)| args.take(token)).map(|(_, condition)| condition)
    }

    fn is_met(self, old: Option<u64>, new: u64) -> bool {
        match self {
            FieldExpiryCondition::Always => true,
            FieldExpiryCondition::Nx => old.is_none(),
            FieldExpiryCondition::Xx => old.is_some(),
            FieldExpiryCondition::Gt => old.is_some_and(|old| new > old),
            FieldExpiryCondition::Lt => old.is_none_or(|old| new < old),
        }
    }
}

/// Parses the time, and then the condition and the fields in any order.
fn parse_options<'a>(
    cx: &Ctx<'_>,
    args: &mut Args<'a>,
    unit: TimeUnit,
    base_ms: Option<u64>,
) -> Result<(u64, FieldExpiryCondition, FieldList<'a>), ErrorReply> {
    let time = parse_expiry(cx, args, unit, base_ms)?;
    let mut fields = None;
    let mut condition = None;
    let mut has_conflict = false;
    while !args.is_empty() {
        if let Some(next) = FieldExpiryCondition::parse_next(args) {
            has_conflict |= condition.replace(next).is_some_and(|previous| previous != next);
        } else if !args.take("FIELDS") {
            return Err(unknown_argument(args));
        } else if fields.is_some() {
            return Err(FIELDS_REPEATED);
        } else if args.len() < 2 {
            return Err(ErrorReply::text("ERR FIELDS requires at least numfields and one field argument"));
        } else {
            fields = Some(FieldList::parse(args, 1, "ERR Parameter `numFields` should be greater than 0")?);
        }
    }
    let fields = fields.ok_or(FIELDS_MISSING)?;
    if has_conflict {
        return Err(ErrorReply::text("ERR Multiple condition flags specified"));
    }
    Ok((time, condition.unwrap_or(FieldExpiryCondition::Always), fields))
}

fn expire(cx: &mut Ctx<'_>, args: &mut Args<'_>, unit: TimeUnit, base_ms: Option<u64>) -> Outcome {
    let (key, now) = (args.key()?, cx.due_ms());
    // As in Redis, a wrong type takes precedence over invalid arguments.
    let options = parse_options(cx, args, unit, base_ms);
    let is_noted = cx.is_recorded();
    let Some(mut hash) = cx.store.open::<Hash>(key)? else {
        let (_, _, list) = options?;
        return reply_no_fields(cx, list.words().len());
    };
    let (time, condition, list) = options?;
    cx.reply.array(list.words().len());
    let (mut set, mut deleted) = (0, 0);
    let mut changed = Vec::new();
    for field in list.words() {
        let reply = match hash.get(field, now).map(|entry| entry.expiry) {
            None => NO_FIELD,
            Some(old) if !condition.is_met(old, time) => CONDITION_NOT_MET,
            Some(_) if fields::set_field_expiry(&mut hash, field, time, now) => UPDATED,
            Some(_) => DELETED,
        };
        set += usize::from(reply == UPDATED);
        deleted += usize::from(reply == DELETED);
        if is_noted && (reply == UPDATED || reply == DELETED) {
            changed.push(field);
        }
        cx.reply.int(reply);
    }
    let is_now_empty = hash.len_at(now) == 0;
    drop(hash);
    cx.event_if(set + deleted > 0, EventClass::Hash, if deleted > 0 { "hdel" } else { "hexpire" }, key.bytes);
    cx.event_if(is_now_empty, EventClass::Generic, "del", key.bytes);
    if is_now_empty || deleted > 0 {
        replicate_deleted_fields(cx, key, &changed, is_now_empty);
    } else {
        replicate_for_fields(cx, &[b"HPEXPIREAT", key.bytes, Digits::new().format(time).as_bytes()], &changed);
    }
    REPLIED
}

/// Replies for all fields of a missing hash.
fn reply_no_fields(cx: &mut Ctx<'_>, count: usize) -> Outcome {
    cx.reply.array(count);
    (0..count).for_each(|_| cx.reply.int(NO_FIELD));
    REPLIED
}

pub(super) const HTTL: Command = Command {
    name: "HTTL",
    run: |cx, args| reply_expiry(cx, args, |expiry, now| (expiry - now).div_ceil(1000)),
    summary: "Returns the remaining time to live of hash fields in seconds.",
    complexity: "O(N) for N fields",
    since: "7.4.0",
    args: &[key("key", KeyAccess::Read), FIELDS],
    flags: READS,
    ..HASH
};

pub(super) const HPTTL: Command = Command {
    name: "HPTTL",
    run: |cx, args| reply_expiry(cx, args, |expiry, now| expiry - now),
    summary: "Returns the remaining time to live of hash fields in milliseconds.",
    ..HTTL
};

pub(super) const HEXPIRETIME: Command = Command {
    name: "HEXPIRETIME",
    run: |cx, args| reply_expiry(cx, args, |expiry, _| expiry.div_ceil(1000)),
    summary: "Returns the expiry of hash fields as a Unix timestamp in seconds.",
    ..HTTL
};

pub(super) const HPEXPIRETIME: Command = Command {
    name: "HPEXPIRETIME",
    run: |cx, args| reply_expiry(cx, args, |expiry, _| expiry),
    summary: "Returns the expiry of hash fields as a Unix timestamp in milliseconds.",
    ..HTTL
};

/// Replies with the expiry of each field. `form` converts the expiry and the current time to the reply.
fn reply_expiry(cx: &mut Ctx<'_>, args: &mut Args<'_>, form: fn(u64, u64) -> u64) -> Outcome {
    let (key, now) = (args.key()?, cx.now_ms());
    let number = parse_field_count(args);
    let hash = cx.store.read::<Hash>(key)?;
    number?;
    cx.reply.array(args.len());
    for field in args.rest() {
        cx.reply.int(match hash.and_then(|hash| hash.get(field, now)).map(|entry| entry.expiry) {
            None => NO_FIELD,
            Some(None) => NO_EXPIRY,
            Some(Some(expiry)) => form(expiry, now) as i64,
        });
    }
    REPLIED
}

pub(super) const HPERSIST: Command = Command {
    name: "HPERSIST",
    run: hpersist,
    summary: "Removes the expiry of hash fields.",
    complexity: "O(N) for N fields",
    since: "7.4.0",
    args: &[key("key", KeyAccess::Update), FIELDS],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    operation: KeyOperation::FieldExpiry,
    ..HASH
};

fn hpersist(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, now) = (args.key()?, cx.due_ms());
    let number = parse_field_count(args);
    let is_noted = cx.is_recorded();
    let Some(mut hash) = cx.store.open::<Hash>(key)? else {
        number?;
        return reply_no_fields(cx, args.len());
    };
    number?;
    cx.reply.array(args.len());
    let (mut persisted, mut changed) = (0, Vec::new());
    for field in args.rest() {
        let reply = match hash.get(field, now).map(|entry| entry.expiry) {
            None => NO_FIELD,
            Some(None) => NO_EXPIRY,
            Some(Some(_)) => {
                hash.set_expiry(field, None);
                persisted += 1;
                if is_noted {
                    changed.push(field);
                }
                UPDATED
            }
        };
        cx.reply.int(reply);
    }
    drop(hash);
    cx.event_if(persisted > 0, EventClass::Hash, "hpersist", key.bytes);
    replicate_for_fields(cx, &[b"HPERSIST", key.bytes], &changed);
    REPLIED
}

#[cfg(test)]
mod tests;
