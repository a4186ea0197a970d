//! Ranges of a sorted set: by rank, by score, or by the bytes of members that have the same score.

use super::{MemberFormat, ScoreEnd, ZSET, build_zset, store_result, write_member, write_members_header};
use crate::*;
use larder_operations::key_events::EmitEvents;
use larder_types::zset::{LexRange, ScoreRange, ZSet};
use std::ops::Range;

const NO_SCORES: ErrorReply = ErrorReply::text("ERR min or max is not a float");
const NO_BOUNDS: ErrorReply = ErrorReply::text("ERR min or max not valid string range item");

const LIMIT: Arg = block("limit", &[int("offset"), int("count")]).after("LIMIT").optional();
const WITHSCORES: Arg = token("withscores", "WITHSCORES").optional();
const SORT_BY: Arg = one_of("sortby", &[token("byscore", "BYSCORE"), token("bylex", "BYLEX")]).optional();
const REV: Arg = token("rev", "REV").optional();

pub const ZRANGE: Command = Command {
    name: "ZRANGE",
    run: |cx, args| range(cx, args, RangePreset::default()),
    summary: "Returns a range of members by rank, by score or lexicographically.",
    complexity: "O(log(N)+M) for M of N members",
    args: &[
        key("key", KeyAccess::Read),
        text("start"),
        text("stop"),
        SORT_BY.since("6.2.0"),
        REV.since("6.2.0"),
        LIMIT.since("6.2.0"),
        WITHSCORES,
    ],
    flags: Flags::READONLY,
    ..ZSET
};

pub const ZREVRANGE: Command = Command {
    name: "ZREVRANGE",
    run: |cx, args| range(cx, args, RangePreset { by: Some(RangeKind::Rank), from: Some(ScoreEnd::Highest) }),
    summary: "Returns the members in a range of ranks, ordered from the highest score.",
    args: &[key("key", KeyAccess::Read), int("start"), int("stop"), WITHSCORES],
    deprecated: Some(Deprecated { since: "6.2.0", instead: "`ZRANGE` with the `REV` argument" }),
    ..ZRANGE
};

pub const ZRANGEBYSCORE: Command = Command {
    name: "ZRANGEBYSCORE",
    run: |cx, args| range(cx, args, RangePreset { by: Some(RangeKind::Score), from: Some(ScoreEnd::Lowest) }),
    summary: "Returns the members in a range of scores.",
    since: "1.0.5",
    args: &[key("key", KeyAccess::Read), double("min"), double("max"), WITHSCORES.since("2.0.0"), LIMIT],
    deprecated: Some(Deprecated { since: "6.2.0", instead: "`ZRANGE` with the `BYSCORE` argument" }),
    ..ZRANGE
};

pub const ZREVRANGEBYSCORE: Command = Command {
    name: "ZREVRANGEBYSCORE",
    run: |cx, args| range(cx, args, RangePreset { by: Some(RangeKind::Score), from: Some(ScoreEnd::Highest) }),
    summary: "Returns the members in a range of scores, ordered from the highest score.",
    since: "2.2.0",
    args: &[key("key", KeyAccess::Read), double("max"), double("min"), WITHSCORES, LIMIT],
    deprecated: Some(Deprecated { since: "6.2.0", instead: "`ZRANGE` with the `REV` and `BYSCORE` arguments" }),
    ..ZRANGE
};

pub const ZRANGEBYLEX: Command = Command {
    name: "ZRANGEBYLEX",
    run: |cx, args| range(cx, args, RangePreset { by: Some(RangeKind::Lex), from: Some(ScoreEnd::Lowest) }),
    summary: "Returns the members in a lexicographical range. All members must have the same score.",
    since: "2.8.9",
    args: &[key("key", KeyAccess::Read), text("min"), text("max"), LIMIT],
    deprecated: Some(Deprecated { since: "6.2.0", instead: "`ZRANGE` with the `BYLEX` argument" }),
    ..ZRANGE
};

pub const ZREVRANGEBYLEX: Command = Command {
    name: "ZREVRANGEBYLEX",
    run: |cx, args| range(cx, args, RangePreset { by: Some(RangeKind::Lex), from: Some(ScoreEnd::Highest) }),
    summary: "Returns the members in a lexicographical range in reverse order. All members must have the same score.",
    args: &[key("key", KeyAccess::Read), text("max"), text("min"), LIMIT],
    deprecated: Some(Deprecated { since: "6.2.0", instead: "`ZRANGE` with the `REV` and `BYLEX` arguments" }),
    ..ZRANGEBYLEX
};

fn range(cx: &mut Ctx<'_>, args: &mut Args<'_>, preset: RangePreset) -> Outcome {
    let key = args.key()?;
    let query = RangeQuery::parse(args, preset, RangeTarget::Reply)?;
    let Some(set) = cx.store.read::<ZSet>(key)? else {
        cx.reply.array(0);
        return REPLIED;
    };
    let members = set.range(query.ranks(set));
    write_members_header(cx.reply, members.len(), query.shown);
    match query.from {
        ScoreEnd::Lowest => members.for_each(|(member, score)| write_member(cx.reply, &member, score, query.shown)),
        ScoreEnd::Highest => {
            members.rev().for_each(|(member, score)| write_member(cx.reply, &member, score, query.shown))
        }
    }
    REPLIED
}

pub const ZRANGESTORE: Command = Command {
    name: "ZRANGESTORE",
    run: zrangestore,
    summary: "Stores a range of members of a sorted set in another key.",
    complexity: "O(log(N)+M) for M of N members",
    since: "6.2.0",
    args: &[key("dst", KeyAccess::Write), key("src", KeyAccess::Read), text("min"), text("max"), SORT_BY, REV, LIMIT],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    ..ZSET
};

fn zrangestore(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (destination, source) = (args.key()?, args.key()?);
    let query = RangeQuery::parse(args, RangePreset::default(), RangeTarget::Store)?;
    let limits = cx.engine.limits.of_zset();
    let found = match cx.store.read::<ZSet>(source)? {
        Some(set) => build_zset(set.range(query.ranks(set)), 0, &limits),
        None => ZSet::new(),
    };
    store_result(cx, destination, found, "zrangestore")
}

pub const ZCOUNT: Command = Command {
    name: "ZCOUNT",
    run: |cx, args| count(cx, args, RangeKind::Score),
    summary: "Returns the number of members in a range of scores.",
    complexity: "O(log(N)) for N members",
    since: "2.0.0",
    args: &[key("key", KeyAccess::Read), double("min"), double("max")],
    flags: Flags::READONLY.union(Flags::FAST),
    ..ZSET
};

pub const ZLEXCOUNT: Command = Command {
    name: "ZLEXCOUNT",
    run: |cx, args| count(cx, args, RangeKind::Lex),
    summary: "Returns the number of members in a lexicographical range. All members must have the same score.",
    since: "2.8.9",
    args: &[key("key", KeyAccess::Read), text("min"), text("max")],
    ..ZCOUNT
};

fn count(cx: &mut Ctx<'_>, args: &mut Args<'_>, by: RangeKind) -> Outcome {
    let (key, min, max) = (args.key()?, args.word()?, args.word()?);
    let span = ZsetRange::parse(by, min, max)?;
    let count = cx.store.read::<ZSet>(key)?.map_or(0, |set| span.ranks(set, ScoreEnd::Lowest).len());
    cx.reply.count(count);
    REPLIED
}

pub const ZREMRANGEBYRANK: Command = Command {
    name: "ZREMRANGEBYRANK",
    run: |cx, args| remove(cx, args, RangeKind::Rank, "zremrangebyrank"),
    summary: "Removes the members in a range of ranks.",
    complexity: "O(log(N)+M) for M of N members",
    since: "2.0.0",
    args: &[key("key", KeyAccess::Update), int("start"), int("stop")],
    flags: Flags::WRITE,
    spec_flags: KeySpecFlags::Flags(&["RW", "delete"]),
    ..ZSET
};

pub const ZREMRANGEBYSCORE: Command = Command {
    name: "ZREMRANGEBYSCORE",
    run: zremrangebyscore,
    summary: "Removes the members in a range of scores.",
    since: "1.2.0",
    args: &[key("key", KeyAccess::Update), double("min"), double("max")],
    ..ZREMRANGEBYRANK
};

pub const ZREMRANGEBYLEX: Command = Command {
    name: "ZREMRANGEBYLEX",
    run: |cx, args| remove(cx, args, RangeKind::Lex, "zremrangebylex"),
    summary: "Removes the members in a lexicographical range. All members must have the same score.",
    since: "2.8.9",
    args: &[key("key", KeyAccess::Update), text("min"), text("max")],
    ..ZREMRANGEBYRANK
};

/// Rate limiters trim their sliding windows with it, so a rule leaves the key's next TTL alone.
fn zremrangebyscore(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    cx.session.leases.last_exempt = args.clone().key()?.place.hash;
    remove(cx, args, RangeKind::Score, "zremrangebyscore")
}

fn remove(cx: &mut Ctx<'_>, args: &mut Args<'_>, by: RangeKind, event: &'static str) -> Outcome {
    let (key, min, max) = (args.key()?, args.word()?, args.word()?);
    let span = ZsetRange::parse(by, min, max)?;
    let Some(mut set) = cx.store.open::<ZSet>(key)? else {
        cx.reply.count(0);
        return REPLIED;
    };
    let ranks = span.ranks(&set, ScoreEnd::Lowest);
    let removed = if ranks.is_empty() { 0 } else { set.remove_range(ranks) };
    let is_now_empty = set.is_empty();
    drop(set);
    cx.event_if(removed > 0, EventClass::ZSet, event, key.bytes);
    cx.event_if(is_now_empty, EventClass::Generic, "del", key.bytes);
    cx.reply.count(removed);
    REPLIED
}

/// What the two bounds of a range refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RangeKind {
    Rank,
    Score,
    Lex,
}

/// The options that the name of the command implies. `ZRANGE` itself has none.
#[derive(Clone, Copy, Default)]
struct RangePreset {
    by: Option<RangeKind>,
    from: Option<ScoreEnd>,
}

/// Whether to reply with the result or to store it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RangeTarget {
    Reply,
    Store,
}

/// The bounds of a range.
#[derive(Clone, Copy)]
enum ZsetRange<'a> {
    /// Both bounds are inclusive. Negative ones count from the end.
    Ranks(i64, i64),
    Scores(ScoreRange),
    Lex(LexRange<'a>),
}

impl<'a> ZsetRange<'a> {
    fn parse(by: RangeKind, min: &'a [u8], max: &'a [u8]) -> Result<ZsetRange<'a>, ErrorReply> {
        use larder_base::number::parse_i64;
        match by {
            RangeKind::Rank => {
                let rank = |word| parse_i64(word).ok_or(ErrorReply::NotInteger);
                Ok(ZsetRange::Ranks(rank(min)?, rank(max)?))
            }
            RangeKind::Score => ScoreRange::parse(min, max).map(ZsetRange::Scores).ok_or(NO_SCORES),
            RangeKind::Lex => LexRange::parse(min, max).map(ZsetRange::Lex).ok_or(NO_BOUNDS),
        }
    }

    /// The matching ranks, counted from the lowest score. Explicit ranks count from the end `from`.
    fn ranks(&self, set: &ZSet, from: ScoreEnd) -> Range<usize> {
        match self {
            ZsetRange::Scores(range) => set.ranks_by_score(range),
            ZsetRange::Lex(range) => set.ranks_by_lex(range),
            &ZsetRange::Ranks(start, stop) => {
                let len = set.len();
                let ranks = resolve_ranks(start, stop, len);
                match from {
                    ScoreEnd::Lowest => ranks,
                    ScoreEnd::Highest => len - ranks.end..len - ranks.start,
                }
            }
        }
    }
}

/// Resolves an inclusive range of ranks. Negative ones count from the end.
fn resolve_ranks(start: i64, stop: i64, len: usize) -> Range<usize> {
    let rank = |rank: i64| match usize::try_from(rank) {
        Ok(rank) => Some(rank),
        Err(_) => len.checked_sub(rank.unsigned_abs() as usize),
    };
    let end = rank(stop).map_or(0, |stop| stop.saturating_add(1).min(len));
    rank(start).unwrap_or(0).min(end)..end
}

/// The arguments of `ZRANGE` and its variants.
struct RangeQuery<'a> {
    span: ZsetRange<'a>,
    from: ScoreEnd,
    /// Members to skip. With a negative offset the result is empty.
    offset: i64,
    /// The maximum number of members. A negative count means all.
    count: i64,
    shown: MemberFormat,
}

impl<'a> RangeQuery<'a> {
    /// Parses two bounds and the options after them.
    fn parse(args: &mut Args<'a>, preset: RangePreset, target: RangeTarget) -> Result<RangeQuery<'a>, ErrorReply> {
        let (first, second) = (args.word()?, args.word()?);
        let RangePreset { mut by, mut from } = preset;
        let (mut offset, mut count, mut shown) = (0, -1, MemberFormat::Members);
        while !args.is_empty() {
            if target == RangeTarget::Reply && args.take("WITHSCORES") {
                shown = MemberFormat::WithScores;
            } else if args.len() > 2 && args.take("LIMIT") {
                (offset, count) = (args.int()?, args.int()?);
            } else if from.is_none() && args.take("REV") {
                from = Some(ScoreEnd::Highest);
            } else if by.is_none() && args.take("BYLEX") {
                by = Some(RangeKind::Lex);
            } else if by.is_none() && args.take("BYSCORE") {
                by = Some(RangeKind::Score);
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        let (by, from) = (by.unwrap_or(RangeKind::Rank), from.unwrap_or(ScoreEnd::Lowest));
        if count != -1 && by == RangeKind::Rank {
            let text = "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
            return Err(ErrorReply::text(text));
        }
        if shown == MemberFormat::WithScores && by == RangeKind::Lex {
            return Err(ErrorReply::text("ERR syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        // In reverse order the upper bound comes first. Ranks count from the upper end anyway.
        let is_turned = from == ScoreEnd::Highest && by != RangeKind::Rank;
        let (min, max) = if is_turned { (second, first) } else { (first, second) };
        Ok(RangeQuery { span: ZsetRange::parse(by, min, max)?, from, offset, count, shown })
    }

    /// The selected ranks, counted from the lowest score.
    fn ranks(&self, set: &ZSet) -> Range<usize> {
        let ranks = self.span.ranks(set, self.from);
        if let ZsetRange::Ranks(..) = self.span {
            return ranks;
        }
        let offset = usize::try_from(self.offset).map_or(ranks.len(), |offset| offset.min(ranks.len()));
        let left = ranks.len() - offset;
        let count = usize::try_from(self.count).map_or(left, |count| count.min(left));
        match self.from {
            ScoreEnd::Lowest => ranks.start + offset..ranks.start + offset + count,
            ScoreEnd::Highest => ranks.end - offset - count..ranks.end - offset,
        }
    }
}
