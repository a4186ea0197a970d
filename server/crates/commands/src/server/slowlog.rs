//! `SLOWLOG`: the slowest commands.

use super::*;

pub const SLOWLOG: Command = Command {
    name: "SLOWLOG",
    summary: "Returns and resets the log of slow commands.",
    complexity: "Depends on subcommand.",
    since: "2.2.12",
    subcommands: &[
        Command {
            name: "GET",
            run: get,
            summary: "Returns the latest entries of the slow log.",
            complexity: "O(N) where N is the number of entries returned",
            args: &[int("count").optional()],
            tips: &["request_policy:all_nodes", "nondeterministic_output"],
            ..ROW
        },
        Command {
            run: |cx, _| {
                help(
                    cx,
                    "SLOWLOG",
                    &[
                        "GET [<count>]",
                        "    Returns the latest <count> entries (10 by default, -1 for all), each as",
                        "    ID, Unix timestamp, microseconds, arguments, client address, client name.",
                        "LEN",
                        "    Returns the number of entries.",
                        "RESET",
                        "    Clears the log.",
                    ],
                )
            },
            since: "6.2.0",
            ..HELP
        },
        Command {
            name: "LEN",
            run: len,
            summary: "Returns the number of entries in the slow log.",
            tips: &["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"],
            ..ROW
        },
        Command {
            name: "RESET",
            run: reset,
            summary: "Clears the slow log.",
            complexity: "O(N) where N is the number of entries in the slowlog",
            tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
            ..ROW
        },
    ],
    ..SERVER
};

const ROW: Command =
    Command { since: "2.2.12", flags: Flags::ADMIN.union(Flags::LOADING).union(Flags::STALE), ..SERVER };

/// The default number of entries to return.
const COUNT_DEFAULT: usize = 10;

fn get(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.len() > 1 {
        return Err(ErrorReply::subcommand_syntax("SLOWLOG", args.words().get(1)));
    }
    let count = args.peek().map_or(Ok(COUNT_DEFAULT), count_of)?;
    let entries = cx.engine.slowlog.newest(count);
    cx.reply.array(entries.len());
    for entry in &entries {
        cx.reply.array(6);
        cx.reply.int(entry.id as i64);
        cx.reply.int(entry.time_s as i64);
        cx.reply.int(entry.micros as i64);
        cx.reply.array(entry.args.len());
        entry.args.iter().for_each(|word| cx.reply.bulk(word));
        cx.reply.text(&entry.address);
        cx.reply.bulk(&entry.client);
    }
    REPLIED
}

fn count_of(word: &[u8]) -> Result<usize, ErrorReply> {
    match parse_i64(word) {
        Some(-1) => Ok(usize::MAX),
        Some(count) if (0..=i64::from(i32::MAX)).contains(&count) => Ok(count as usize),
        _ => Err(ErrorReply::text("ERR count should be greater than or equal to -1")),
    }
}

fn len(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.reply.count(cx.engine.slowlog.len());
    REPLIED
}

fn reset(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.engine.slowlog.clear();
    cx.reply.ok();
    REPLIED
}
