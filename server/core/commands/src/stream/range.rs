//! `XRANGE` and `XREVRANGE`: entries between two IDs.

use super::*;
use larder_types::stream::IdBound;

const COUNT: Arg = int("count").after("COUNT").optional();

pub const XRANGE: Command = Command {
    name: "XRANGE",
    run: |cx, args| reply_range(cx, args, false),
    summary: "Returns the entries in a range of IDs.",
    complexity: "O(N) for N entries returned",
    args: &[key("key", KeyAccess::Read), text("start"), text("end"), COUNT],
    flags: Flags::READONLY,
    ..STREAM
};

pub const XREVRANGE: Command = Command {
    name: "XREVRANGE",
    run: |cx, args| reply_range(cx, args, true),
    summary: "Returns the entries in a range of IDs in reverse order.",
    args: &[key("key", KeyAccess::Read), text("end"), text("start"), COUNT],
    ..XRANGE
};

fn reply_range(cx: &mut Ctx<'_>, args: &mut Args<'_>, is_reversed: bool) -> Outcome {
    let key = args.key()?;
    let (first, second) = (args.word()?, args.word()?);
    let (start, end) = if is_reversed { (second, first) } else { (first, second) };
    let (start, end) = (parse_start(start)?, parse_end(end)?);
    let mut count = None;
    while !args.is_empty() {
        if !args.take("COUNT") {
            return Err(ErrorReply::Syntax);
        }
        count = Some(usize::try_from(args.int()?).unwrap_or(0));
    }
    let Some(stream) = cx.store.read::<Stream>(key)? else {
        cx.reply.array(0);
        return REPLIED;
    };
    match (count, is_reversed) {
        (Some(0), _) => cx.reply.null_array(),
        (_, false) => write_entries(cx.reply, stream.log().range(start, end).take(count.unwrap_or(usize::MAX))),
        (_, true) => write_entries(cx.reply, stream.log().range_rev(start, end).take(count.unwrap_or(usize::MAX))),
    }
    REPLIED
}

/// Parses the start of a range, and returns its first ID.
pub fn parse_start(word: &[u8]) -> Result<StreamId, ErrorReply> {
    IdBound::parse(word, 0)?.first().ok_or(ErrorReply::text("ERR invalid start ID for the interval"))
}

/// Parses the end of a range, and returns its last ID.
pub fn parse_end(word: &[u8]) -> Result<StreamId, ErrorReply> {
    IdBound::parse(word, u64::MAX)?.last().ok_or(ErrorReply::text("ERR invalid end ID for the interval"))
}
