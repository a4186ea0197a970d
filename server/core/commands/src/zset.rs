//! Sorted sets: members ordered by score.
//!
//! This file has the commands on single members. `zset/add` sets scores, `zset/range` selects by rank, score or bytes,
//! `zset/combine` has unions and the like, and `zset/pop` removes members from either end.

mod add;
mod combine;
mod pop;
mod random_members;
mod range;
mod scan;
#[cfg(test)]
mod tests;

use super::*;
use crate::key_type::ReplacedValue;
pub(super) use add::{ZaddOptions, add_members};
use larder_operations::key_events::EmitEvents;
use larder_store::Key;
use larder_types::object::CollectionType as _;
use larder_types::zset::{ZSet, ZSetLimits};
use std::ops::Deref;

pub const COMMANDS: &[Command] = &[
    add::ZADD,
    add::ZINCRBY,
    combine::ZDIFF,
    combine::ZDIFFSTORE,
    combine::ZINTER,
    combine::ZINTERCARD,
    combine::ZINTERSTORE,
    combine::ZUNION,
    combine::ZUNIONSTORE,
    random_members::ZRANDMEMBER,
    pop::BZMPOP,
    pop::BZPOPMAX,
    pop::BZPOPMIN,
    pop::ZMPOP,
    pop::ZPOPMAX,
    pop::ZPOPMIN,
    range::ZCOUNT,
    range::ZLEXCOUNT,
    range::ZRANGE,
    range::ZRANGEBYLEX,
    range::ZRANGEBYSCORE,
    range::ZRANGESTORE,
    range::ZREMRANGEBYLEX,
    range::ZREMRANGEBYRANK,
    range::ZREMRANGEBYSCORE,
    range::ZREVRANGE,
    range::ZREVRANGEBYLEX,
    range::ZREVRANGEBYSCORE,
    scan::ZSCAN,
    ZCARD,
    ZMSCORE,
    ZRANK,
    ZREM,
    ZREVRANK,
    ZSCORE,
];

const ZSET: Command = Command { group: CommandGroup::SortedSet, since: "1.2.0", ..COMMAND };

/// An end of a sorted set, and with it the order of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScoreEnd {
    Lowest,
    Highest,
}

/// Whether a reply includes the scores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberFormat {
    Members,
    WithScores,
}

/// Writes the length of a list of members. [`write_member`] writes each of them.
fn write_members_header(reply: &mut Reply, len: usize, shown: MemberFormat) {
    let is_flat = shown == MemberFormat::WithScores && reply.protocol() == 2;
    reply.array(if is_flat { 2 * len } else { len });
}

/// Writes a member. With its score it is a nested pair in RESP3, and two consecutive elements in RESP2.
fn write_member(reply: &mut Reply, member: &[u8], score: f64, shown: MemberFormat) {
    if shown == MemberFormat::Members {
        return reply.bulk(member);
    }
    if reply.protocol() == 3 {
        reply.array(2);
    }
    reply.bulk(member);
    reply.double(score);
}

/// Builds a sorted set from members and scores. `longest` is the length of the longest member, or 0 if it is unknown.
///
/// The encoding depends on the longest member, and has to be known before the first insertion: the compact encoding
/// stores -0 as 0.
pub(super) fn build_zset<M>(
    members: impl ExactSizeIterator<Item = (M, f64)>,
    longest: usize,
    limits: &ZSetLimits,
) -> ZSet
where
    M: Deref<Target = [u8]>,
{
    let mut set = ZSet::with_size_hint(members.len(), longest, limits);
    for (member, score) in members {
        set.insert(&member, score, limits);
    }
    set
}

/// Stores the result of a command in a key, or deletes the key if the result is empty. Replies with the number of
/// members.
pub(super) fn store_result(cx: &mut Ctx<'_>, key: Key<'_>, set: ZSet, event: &'static str) -> Outcome {
    let len = set.len();
    if len > 0 {
        let object = set.into_object();
        cx.check_value_size(key, object.bytes())?;
        let replaced = ReplacedValue::of(cx, key);
        cx.store.put_object(key, object, None);
        replaced.notify(cx, cx.session.db, key);
        cx.event(EventClass::ZSet, event, key.bytes);
    } else if cx.store.remove(key) {
        cx.event(EventClass::Generic, "del", key.bytes);
    }
    cx.reply.count(len);
    REPLIED
}

const ZCARD: Command = Command {
    name: "ZCARD",
    run: zcard,
    summary: "Returns the number of members in a sorted set.",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RO"]),
    ..ZSET
};

fn zcard(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let len = cx.store.read::<ZSet>(args.key()?)?.map_or(0, ZSet::len);
    cx.reply.count(len);
    REPLIED
}

const ZSCORE: Command = Command {
    name: "ZSCORE",
    run: zscore,
    summary: "Returns the score of a member.",
    args: &[key("key", KeyAccess::Read), text("member")],
    flags: Flags::READONLY.union(Flags::FAST),
    ..ZSET
};

fn zscore(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, member) = (args.key()?, args.word()?);
    let score = cx.store.read::<ZSet>(key)?.and_then(|set| set.score(member));
    write_score(cx.reply, score);
    REPLIED
}

const ZMSCORE: Command = Command {
    name: "ZMSCORE",
    run: zmscore,
    summary: "Returns the scores of several members.",
    complexity: "O(N) for N members",
    since: "6.2.0",
    args: &[key("key", KeyAccess::Read), text("member").many()],
    flags: Flags::READONLY.union(Flags::FAST),
    ..ZSET
};

fn zmscore(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let set = cx.store.read::<ZSet>(args.key()?)?;
    cx.reply.array(args.len());
    for member in args.rest() {
        write_score(cx.reply, set.and_then(|set| set.score(member)));
    }
    REPLIED
}

fn write_score(reply: &mut Reply, score: Option<f64>) {
    match score {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
}

const ZRANK: Command = Command {
    name: "ZRANK",
    run: |cx, args| rank(cx, args, ScoreEnd::Lowest),
    summary: "Returns the rank of a member, ordered from the lowest score.",
    complexity: "O(log(N)) for N members",
    since: "2.0.0",
    args: &[key("key", KeyAccess::Read), text("member"), token("withscore", "WITHSCORE").optional().since("7.2.0")],
    flags: Flags::READONLY.union(Flags::FAST),
    ..ZSET
};

const ZREVRANK: Command = Command {
    name: "ZREVRANK",
    run: |cx, args| rank(cx, args, ScoreEnd::Highest),
    summary: "Returns the rank of a member, ordered from the highest score.",
    ..ZRANK
};

fn rank(cx: &mut Ctx<'_>, args: &mut Args<'_>, from: ScoreEnd) -> Outcome {
    let (key, member) = (args.key()?, args.word()?);
    if args.len() > 1 {
        return Err(ErrorReply::Arity(cx.name().into()));
    }
    let shows_score = args.take("WITHSCORE");
    args.expect_end()?;
    let found = cx.store.read::<ZSet>(key)?.and_then(|set| {
        let (rank, score) = set.rank(member)?;
        Some((if from == ScoreEnd::Lowest { rank } else { set.len() - 1 - rank }, score))
    });
    match found {
        Some((rank, _)) if !shows_score => cx.reply.count(rank),
        Some((rank, score)) => {
            cx.reply.array(2);
            cx.reply.count(rank);
            cx.reply.double(score);
        }
        None if shows_score => cx.reply.null_array(),
        None => cx.reply.null(),
    }
    REPLIED
}

const ZREM: Command = Command {
    name: "ZREM",
    run: zrem,
    summary: "Removes members from a sorted set. Deletes the set if no member is left.",
    complexity: "O(M*log(N)) for M of N members",
    args: &[key("key", KeyAccess::Update), text("member").many()],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "delete"]),
    ..ZSET
};

fn zrem(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    writes::admit(cx, Intent::RemoveMembers(key))?;
    let Some(mut set) = cx.store.open::<ZSet>(key)? else {
        cx.reply.count(0);
        return REPLIED;
    };
    let removed = args.rest().filter(|member| set.remove(member).is_some()).count();
    let is_now_empty = set.is_empty();
    if removed == 0 {
        set.unchanged();
    }
    drop(set);
    if removed > 0 {
        cx.event(EventClass::ZSet, "zrem", key.bytes);
        cx.event_if(is_now_empty, EventClass::Generic, "del", key.bytes);
    }
    cx.reply.count(removed);
    REPLIED
}
