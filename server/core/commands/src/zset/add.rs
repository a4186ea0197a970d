//! `ZADD` and `ZINCRBY`: setting scores.

use super::ZSET;
use crate::*;
use larder_operations::key_events::EmitEvents;
use larder_store::{Edit, Key, LockedKeys, WrongType};
use larder_types::zset::{InsertOutcome, ZSet};

const NOT_A_NUMBER: ErrorReply = ErrorReply::text("ERR resulting score is not a number (NaN)");

pub const ZADD: Command = Command {
    name: "ZADD",
    run: zadd,
    summary: "Adds members to a sorted set or updates their scores. Returns the number of new members.",
    complexity: "O(log(N)) for each member, with N in the sorted set",
    args: &[
        key("key", KeyAccess::Update),
        one_of("condition", &[token("nx", "NX"), token("xx", "XX")]).optional().since("3.0.2"),
        one_of("comparison", &[token("gt", "GT"), token("lt", "LT")]).optional().since("6.2.0"),
        token("change", "CH").optional().since("3.0.2"),
        token("increment", "INCR").optional().since("3.0.2"),
        block("data", &[double("score"), text("member")]).many(),
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..ZSET
};

fn zadd(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let options = ZaddOptions::parse(args);
    if args.is_empty() || !args.len().is_multiple_of(2) {
        return Err(ErrorReply::Syntax);
    }
    let pairs = args.len() / 2;
    options.check(pairs)?;
    if options.incr {
        let (by, member) = (args.float()?, args.word()?);
        return increment_score(cx, key, member, by, options);
    }
    if pairs == 1 {
        let (score, member) = (args.float()?, args.word()?);
        return add_members(cx, key, [(score, member)].into_iter(), options);
    }
    // An invalid score must not leave a partial change, so all scores are parsed first.
    let mut scored = Vec::with_capacity(pairs);
    while !args.is_empty() {
        scored.push((args.float()?, args.word()?));
    }
    add_members(cx, key, scored.into_iter(), options)
}

pub const ZINCRBY: Command = Command {
    name: "ZINCRBY",
    run: zincrby,
    summary: "Increments the score of a member. A new member starts at 0.",
    complexity: "O(log(N)) for N members",
    args: &[key("key", KeyAccess::Update), int("increment"), text("member")],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST),
    operation: KeyOperation::Counter,
    ..ZSET
};

fn zincrby(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    // Redis also parses the options of ZADD here, and then lacks a score or a member.
    if ["NX", "XX", "GT", "LT", "CH", "INCR"].iter().any(|option| args.take(option)) {
        return Err(ErrorReply::Syntax);
    }
    let (by, member) = (args.float()?, args.word()?);
    increment_score(cx, key, member, by, ZaddOptions { incr: true, ..ZaddOptions::default() })
}

/// The options of `ZADD`.
#[derive(Clone, Copy, Default)]
pub struct ZaddOptions {
    /// `NX`: never changes existing members.
    pub nx: bool,
    /// `XX`: never adds members.
    pub xx: bool,
    /// `GT`: changes a score only to a greater one.
    gt: bool,
    /// `LT`: changes a score only to a smaller one.
    lt: bool,
    /// `CH`: the reply also counts changed scores.
    pub ch: bool,
    /// `INCR`: adds to the existing score.
    incr: bool,
}

impl ZaddOptions {
    fn parse(args: &mut Args<'_>) -> ZaddOptions {
        let mut options = ZaddOptions::default();
        loop {
            if args.take("NX") {
                options.nx = true;
            } else if args.take("XX") {
                options.xx = true;
            } else if args.take("GT") {
                options.gt = true;
            } else if args.take("LT") {
                options.lt = true;
            } else if args.take("CH") {
                options.ch = true;
            } else if args.take("INCR") {
                options.incr = true;
            } else {
                return options;
            }
        }
    }

    fn check(self, pairs: usize) -> Result<(), ErrorReply> {
        if self.nx && self.xx {
            return Err(ErrorReply::text("ERR XX and NX options at the same time are not compatible"));
        }
        if [self.nx, self.gt, self.lt].into_iter().filter(|&is_set| is_set).count() > 1 {
            return Err(ErrorReply::text("ERR GT, LT, and/or NX options at the same time are not compatible"));
        }
        if self.incr && pairs > 1 {
            return Err(ErrorReply::text("ERR INCR option supports a single increment-element pair"));
        }
        Ok(())
    }

    /// The new score of a member, or `None` to leave it unchanged. Returns NaN if the sum is undefined, whatever the
    /// other options say.
    fn new_score(self, old: Option<f64>, given: f64) -> Option<f64> {
        let Some(old) = old else { return (!self.xx).then_some(given) };
        let score = if self.incr { old + given } else { given };
        let fits = score.is_nan() || (!self.gt || score > old) && (!self.lt || score < old);
        (!self.nx && fits).then_some(score)
    }
}

/// Sets scores. Replies with the number of new members, or with `CH` the number of new and changed ones.
pub fn add_members<'a>(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    scored: impl ExactSizeIterator<Item = (f64, &'a [u8])>,
    options: ZaddOptions,
) -> Outcome {
    let limits = cx.engine.limits.of_zset();
    let Some(mut set) = open(&mut cx.store, key, options)? else {
        cx.reply.count(0);
        return REPLIED;
    };
    set.apply_size_hint(scored.len(), &limits);
    let (mut added, mut updated) = (0, 0);
    for (score, member) in scored {
        match set.upsert(member, &limits, |old| options.new_score(old, score)) {
            InsertOutcome::Added => added += 1,
            InsertOutcome::Updated => updated += 1,
            InsertOutcome::Unchanged | InsertOutcome::Skipped => {}
        }
    }
    let is_changed = added + updated > 0;
    if !is_changed {
        set.unchanged();
    }
    drop(set);
    cx.event_if(is_changed, EventClass::ZSet, "zadd", key.bytes);
    cx.reply.count(if options.ch { added + updated } else { added });
    REPLIED
}

/// Opens the set for writing. Returns `None` if it does not exist and `XX` forbids creating it.
fn open<'k>(
    store: &'k mut LockedKeys<'_>,
    key: Key<'_>,
    options: ZaddOptions,
) -> Result<Option<Edit<'k, ZSet>>, WrongType> {
    if options.xx { store.open(key) } else { store.open_or_new(key).map(Some) }
}

/// Adds to the score of a member. Replies with the new score, or with null if the options prevent the change.
fn increment_score(cx: &mut Ctx<'_>, key: Key<'_>, member: &[u8], by: f64, options: ZaddOptions) -> Outcome {
    writes::admit(cx, Intent::Operation(key, KeyOperation::Counter))?;
    cache::note_counter(cx, key);
    let limits = cx.engine.limits.of_zset();
    let Some(mut set) = open(&mut cx.store, key, options)? else {
        cx.reply.null();
        return REPLIED;
    };
    let mut score = None;
    let inserted = set.upsert(member, &limits, |old| {
        score = options.new_score(old, by);
        score.filter(|score| !score.is_nan())
    });
    let is_changed = matches!(inserted, InsertOutcome::Added | InsertOutcome::Updated);
    if !is_changed {
        set.unchanged();
    }
    drop(set);
    cx.event_if(is_changed, EventClass::ZSet, "zincr", key.bytes);
    match score {
        Some(score) if score.is_nan() => return Err(NOT_A_NUMBER),
        Some(score) => cx.reply.double(score),
        None => cx.reply.null(),
    }
    REPLIED
}
