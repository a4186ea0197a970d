//! `ZSCAN`: iterates over a sorted set.

use super::ZSET;
use crate::scan::{ScanOptions, read_cursor, write_scan_header};
use crate::*;
use larder_base::number::{push_f64, push_f64_17};
use larder_types::zset::ZSet;

pub const ZSCAN: Command = Command {
    name: "ZSCAN",
    run: zscan,
    summary: "Iterates over the members and scores of a sorted set.",
    complexity: "O(1) for each call, O(N) for a complete iteration over N members",
    since: "2.8.0",
    args: &[
        key("key", KeyAccess::Read),
        int("cursor"),
        pattern("pattern").after("MATCH").optional(),
        int("count").after("COUNT").optional(),
    ],
    flags: Flags::READONLY,
    tips: &["nondeterministic_output"],
    ..ZSET
};

fn zscan(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, cursor) = (args.key()?, read_cursor(args)?);
    let reply = &mut *cx.reply;
    let start = reply.out.len();
    let Some(set) = cx.store.read::<ZSet>(key)? else {
        write_scan_header(reply, start, 0, 0);
        return REPLIED;
    };
    // As in Redis, the options are parsed only if the set exists.
    let step = ScanOptions::parse(args)?;
    let (mut next, mut visited, mut shown) = (cursor, 0, 0);
    loop {
        next = set.scan(next, |member, score| {
            visited += 1;
            if step.matches(member) {
                shown += 1;
                reply.bulk(member);
                write_score(reply, set, score);
            }
        });
        if next == 0 || visited >= step.count {
            break;
        }
    }
    write_scan_header(reply, start, next, 2 * shown);
    REPLIED
}

/// ZSCAN returns scores as strings, in RESP3 too. Redis 7.2 formats them with the shortest digits for the compact
/// encoding, and with 17 digits for the other.
fn write_score(reply: &mut Reply, set: &ZSet, score: f64) {
    let push = if set.is_listpack() { push_f64 } else { push_f64_17 };
    reply.bulk_with(|out| push(out, score));
}
