//! `ZRANDMEMBER`: random members.

use super::{MemberFormat, ZSET, write_member, write_members_header};
use crate::draws::Draws;
use crate::*;
use larder_store::policy::lfu::random;
use larder_types::sampling;
use larder_types::zset::ZSet;

pub const ZRANDMEMBER: Command = Command {
    name: "ZRANDMEMBER",
    run: zrandmember,
    summary: "Returns random members of a sorted set. With a negative count, members may repeat.",
    complexity: "O(N) for N members returned",
    since: "6.2.0",
    args: &[
        key("key", KeyAccess::Read),
        block("options", &[int("count"), token("withscores", "WITHSCORES").optional()]).optional(),
    ],
    flags: Flags::READONLY,
    tips: &["nondeterministic_output"],
    ..ZSET
};

/// If the set is at most this many times as large as the count, one pass over all members is faster than separate
/// draws.
const FULL_PASS_RATIO_MAX: usize = 3;

fn zrandmember(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    if args.is_empty() {
        match cx.store.read::<ZSet>(key)?.and_then(|set| set.random(random())) {
            Some((member, _)) => cx.reply.bulk(&member),
            None => cx.reply.null(),
        }
        return REPLIED;
    }
    let (count, shown) = parse_options(args)?;
    let Some(set) = cx.store.read::<ZSet>(key)? else {
        cx.reply.array(0);
        return REPLIED;
    };
    let reply = &mut *cx.reply;
    match usize::try_from(count) {
        Ok(count) => reply_distinct(reply, set, count, shown),
        Err(_) => reply_repeatable(reply, set, count.unsigned_abs() as usize, shown)?,
    }
    REPLIED
}

fn parse_options(args: &mut Args<'_>) -> Result<(i64, MemberFormat), ErrorReply> {
    let count = args.int()?;
    if count == i64::MIN {
        let (min, max) = (-i64::MAX, i64::MAX);
        return Err(ErrorReply::owned(format!("ERR value is out of range, value must between {min} and {max}")));
    }
    let shown = if args.take("WITHSCORES") { MemberFormat::WithScores } else { MemberFormat::Members };
    args.expect_end()?;
    if shown == MemberFormat::WithScores && count.unsigned_abs() > (i64::MAX / 2) as u64 {
        return Err(ErrorReply::OutOfRange("value"));
    }
    Ok((count, shown))
}

/// Replies with random members that may repeat.
fn reply_repeatable(reply: &mut Reply, set: &ZSet, count: usize, shown: MemberFormat) -> Result<(), ErrorReply> {
    write_members_header(reply, count, shown);
    let mut draws = Draws::new(reply, count, set.len());
    while let Some(now) = draws.next_batch()? {
        for (member, score) in (0..now).map_while(|_| set.random(random())) {
            draws.write(|reply| write_member(reply, &member, score, shown));
        }
    }
    Ok(())
}

/// Replies with distinct random members.
fn reply_distinct(reply: &mut Reply, set: &ZSet, count: usize, shown: MemberFormat) {
    let count = count.min(set.len());
    write_members_header(reply, count, shown);
    if set.len() <= count.saturating_mul(FULL_PASS_RATIO_MAX) {
        let members = set.iter().rev();
        sampling::choose(members, set.len(), count, &mut random, |(member, score)| {
            write_member(reply, &member, score, shown);
        });
        return;
    }
    for rank in distinct_ranks(set.len(), count) {
        if let Some((member, score)) = set.at(rank) {
            write_member(reply, &member, score, shown);
        }
    }
}

/// Returns `count` distinct random ranks below `len`. Rejects duplicates, so `len` should be much larger than `count`.
fn distinct_ranks(len: usize, count: usize) -> impl Iterator<Item = usize> {
    let mut seen = std::collections::HashSet::with_capacity(count);
    let ranks = std::iter::repeat_with(move || sampling::random_below(&mut random, len));
    ranks.filter(move |&rank| seen.insert(rank)).take(count)
}
