//! Popping members from either end of a sorted set, with and without blocking.

use super::{MemberFormat, ScoreEnd, ZSET, write_member, write_members_header};
use crate::*;
use larder_base::number::{Digits, parse_i64};
use larder_engine::blocking::{BlockedOn, BlockingWait, parse_timeout_seconds};
use larder_engine::row::FanOut;
use larder_operations::blocked_commands::BlockOnKeys;
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_store::Key;
use larder_types::zset::ZSet;

const POP_FLAGS: &[&str] = &["RW", "access", "delete"];

const WHERE: Arg = one_of("where", &[token("min", "MIN"), token("max", "MAX")]);
const COUNT: Arg = int("count").after("COUNT").optional();

const PAIRS: MemberFormat = MemberFormat::WithScores;

pub const ZPOPMIN: Command = Command {
    name: "ZPOPMIN",
    run: |cx, args| pop(cx, args, ScoreEnd::Lowest),
    summary: "Removes and returns the members with the lowest scores.",
    complexity: "O(log(N)*M) for M of N members",
    since: "5.0.0",
    args: &[key("key", KeyAccess::Update), int("count").optional()],
    flags: Flags::WRITE.union(Flags::FAST).union(Flags::POPS),
    spec_flags: KeySpecFlags::Flags(POP_FLAGS),
    operation: KeyOperation::Queue,
    ..ZSET
};

pub const ZPOPMAX: Command = Command {
    name: "ZPOPMAX",
    run: |cx, args| pop(cx, args, ScoreEnd::Highest),
    summary: "Removes and returns the members with the highest scores.",
    ..ZPOPMIN
};

fn pop(cx: &mut Ctx<'_>, args: &mut Args<'_>, end: ScoreEnd) -> Outcome {
    let key = args.key()?;
    if args.len() > 1 {
        return Err(ErrorReply::Syntax);
    }
    let count = if args.is_empty() { None } else { Some(count_of_members(args.word()?)?) };
    let is_there = match count {
        // Without a count, the member and its score are a flat list in RESP3 too.
        None => pop_members(
            cx,
            key,
            end,
            1,
            |reply, len| write_members_header(reply, 2 * len, MemberFormat::Members),
            write_flat,
        )?,
        Some(count) => pop_members(
            cx,
            key,
            end,
            count,
            |reply, len| write_members_header(reply, len, PAIRS),
            |reply, member, score| {
                write_member(reply, member, score, PAIRS);
            },
        )?,
    };
    if !is_there {
        cx.reply.array(0);
    }
    REPLIED
}

fn count_of_members(word: &[u8]) -> Result<usize, ErrorReply> {
    let count = parse_i64(word).and_then(|count| usize::try_from(count).ok());
    count.ok_or(ErrorReply::text("ERR value is out of range, must be positive"))
}

pub const ZMPOP: Command = Command {
    name: "ZMPOP",
    run: zmpop,
    summary: "Removes and returns members from one end of the first sorted set that is not empty.",
    complexity: "O(K)+O(M*log(N)) for K keys and M of N members",
    since: "7.0.0",
    args: &[int("numkeys"), key("key", KeyAccess::Update).many(), WHERE, COUNT],
    flags: Flags::WRITE.union(Flags::MOVABLEKEYS).union(Flags::POPS),
    specs: &[KeySpec::counted_at(1, POP_FLAGS)],
    operation: KeyOperation::Queue,
    ..ZSET
};

fn zmpop(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let mpop = ZmpopArgs::parse(args)?;
    if !mpop.pop(cx)? {
        cx.reply.null_array();
    }
    REPLIED
}

pub const BZMPOP: Command = Command {
    name: "BZMPOP",
    run: bzmpop,
    summary: "Removes and returns members from one end of the first sorted set that is not empty. Blocks until there \
              is one.",
    args: &[double("timeout"), int("numkeys"), key("key", KeyAccess::Update).many(), WHERE, COUNT],
    flags: Flags::WRITE.union(Flags::BLOCKING).union(Flags::MOVABLEKEYS).union(Flags::POPS),
    specs: &[KeySpec::counted_at(2, POP_FLAGS)],
    ..ZMPOP
};

fn bzmpop(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let timeout = args.word()?;
    let mpop = ZmpopArgs::parse(args)?;
    let for_ms = parse_timeout_seconds(timeout, cx.now_ms())?;
    let is_behind = cx.has_earlier_waiters::<ZSet>(mpop.keys.iter().copied(), BlockedOn::ZSet);
    if !is_behind && mpop.pop(cx)? {
        return REPLIED;
    }
    block_on_keys(cx, &mpop.keys, for_ms)
}

pub const BZPOPMIN: Command = Command {
    name: "BZPOPMIN",
    run: |cx, args| blocking_pop(cx, args, ScoreEnd::Lowest),
    summary: "Removes and returns the member with the lowest score from the first sorted set that is not empty. \
              Blocks until there is one.",
    complexity: "O(log(N)) for N members",
    since: "5.0.0",
    args: &[key("key", KeyAccess::Update).many(), double("timeout")],
    flags: Flags::WRITE.union(Flags::BLOCKING).union(Flags::FAST).union(Flags::POPS),
    specs: &[KeySpec::range_of(1, -2, POP_FLAGS)],
    fan_out: Some(FanOut::FirstReady),
    operation: KeyOperation::Queue,
    ..ZSET
};

pub const BZPOPMAX: Command = Command {
    name: "BZPOPMAX",
    run: |cx, args| blocking_pop(cx, args, ScoreEnd::Highest),
    summary: "Removes and returns the member with the highest score from the first sorted set that is not empty. \
              Blocks until there is one.",
    ..BZPOPMIN
};

fn blocking_pop(cx: &mut Ctx<'_>, args: &mut Args<'_>, end: ScoreEnd) -> Outcome {
    let mut again = args.clone();
    let timeout = again.rest().last().ok_or(ErrorReply::Syntax)?;
    let for_ms = parse_timeout_seconds(timeout, cx.now_ms())?;
    let keys = (1..args.len()).map(|_| args.key()).collect::<Result<Vec<Key<'_>>, ErrorReply>>()?;
    let is_behind = cx.has_earlier_waiters::<ZSet>(keys.iter().copied(), BlockedOn::ZSet);
    for &key in keys.iter().filter(|_| !is_behind) {
        let head = |reply: &mut Reply, _| {
            reply.array(3);
            reply.bulk(key.bytes);
        };
        if pop_members(cx, key, end, 1, head, write_flat)? {
            return REPLIED;
        }
    }
    block_on_keys(cx, &keys, for_ms)
}

fn block_on_keys(cx: &mut Ctx<'_>, keys: &[Key<'_>], for_ms: Option<u64>) -> Outcome {
    cx.block_on_keys(BlockingWait {
        retry_ms: None,
        keys,
        blocked_on: BlockedOn::ZSet,
        timeout_ms: for_ms,
        timeout_reply: Reply::null_array,
        words: None,
    })
}

/// The arguments of `ZMPOP` and `BZMPOP`.
struct ZmpopArgs<'a> {
    keys: Vec<Key<'a>>,
    end: ScoreEnd,
    count: usize,
}

impl<'a> ZmpopArgs<'a> {
    fn parse(args: &mut Args<'a>) -> Result<ZmpopArgs<'a>, ErrorReply> {
        let keys = parse_positive(args, "ERR numkeys should be greater than 0")?;
        if keys >= args.len() {
            return Err(ErrorReply::Syntax);
        }
        let keys = (0..keys).map(|_| args.key()).collect::<Result<Vec<Key<'a>>, ErrorReply>>()?;
        let end = match args.take("MIN") {
            true => ScoreEnd::Lowest,
            false if args.take("MAX") => ScoreEnd::Highest,
            false => return Err(ErrorReply::Syntax),
        };
        let mut count = 1;
        if args.len() > 1 && args.take("COUNT") {
            count = parse_positive(args, "ERR count should be greater than 0")?;
        }
        args.expect_end()?;
        Ok(ZmpopArgs { keys, end, count })
    }

    /// Pops members from the first sorted set that exists, and replies with its key and the members. Returns `false`,
    /// without a reply, if none exists.
    fn pop(&self, cx: &mut Ctx<'_>) -> Result<bool, ErrorReply> {
        for &key in &self.keys {
            let head = |reply: &mut Reply, len| {
                reply.array(2);
                reply.bulk(key.bytes);
                reply.array(len);
            };
            if pop_members(cx, key, self.end, self.count, head, write_pair)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn parse_positive(args: &mut Args<'_>, otherwise: &'static str) -> Result<usize, ErrorReply> {
    let number = parse_i64(args.word()?).and_then(|number| usize::try_from(number).ok());
    number.filter(|&number| number > 0).ok_or(ErrorReply::text(otherwise))
}

fn write_flat(reply: &mut Reply, member: &[u8], score: f64) {
    reply.bulk(member);
    reply.double(score);
}

fn write_pair(reply: &mut Reply, member: &[u8], score: f64) {
    reply.array(2);
    write_flat(reply, member, score);
}

/// Pops up to `count` members from one end of a sorted set. `head` writes the start of the reply from their number, and
/// `write` writes each member.
///
/// Returns `false`, without a reply, if the key does not exist.
fn pop_members(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    end: ScoreEnd,
    count: usize,
    head: impl FnOnce(&mut Reply, usize),
    write: impl Fn(&mut Reply, &[u8], f64),
) -> Result<bool, ErrorReply> {
    let Some(mut set) = cx.store.open::<ZSet>(key)? else { return Ok(false) };
    let (len, reply) = (set.len(), &mut *cx.reply);
    let count = count.min(len);
    head(reply, count);
    let ranks = match end {
        ScoreEnd::Lowest => 0..count,
        ScoreEnd::Highest => len - count..len,
    };
    let members = set.range(ranks.clone());
    match end {
        ScoreEnd::Lowest => members.for_each(|(member, score)| write(reply, &member, score)),
        ScoreEnd::Highest => members.rev().for_each(|(member, score)| write(reply, &member, score)),
    }
    if count > 0 {
        set.remove_range(ranks);
    }
    drop(set);
    cx.event_if(count > 0, EventClass::ZSet, if end == ScoreEnd::Lowest { "zpopmin" } else { "zpopmax" }, key.bytes);
    cx.event_if(count == len, EventClass::Generic, "del", key.bytes);
    if count > 0 && cx.is_recorded() {
        let verb: &[u8] = if end == ScoreEnd::Lowest { b"ZPOPMIN" } else { b"ZPOPMAX" };
        match count {
            1 => cx.replicate(&[verb, key.bytes]),
            _ => cx.replicate(&[verb, key.bytes, Digits::new().format(count as u64).as_bytes()]),
        }
    }
    Ok(true)
}
