//! `SLOWLOG` and Valkey's `COMMANDLOG`: the latest commands that were slow, or had a large request or reply.

use super::*;
use larder_observe::slowlog::SlowLog;

pub const SLOWLOG: Command = Command {
    name: "SLOWLOG",
    reach: Some(Reach::ThisNode),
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

pub const COMMANDLOG: Command = Command {
    name: "COMMANDLOG",
    reach: Some(Reach::ThisNode),
    summary: "Returns and resets the logs of slow commands, large requests and large replies.",
    complexity: "Depends on subcommand.",
    // From Valkey.
    since: "8.1.0",
    subcommands: &[
        Command {
            name: "GET",
            run: |cx, args| {
                let count = count_of(args.word()?)?;
                write_entries(cx.reply, named_log(cx.engine, args)?, count);
                REPLIED
            },
            summary: "Returns the latest entries of a log, or all for -1. Each has its microseconds or bytes.",
            complexity: "O(N) where N is the number of entries returned",
            args: &[int("count"), LOG_TYPE],
            tips: &["request_policy:all_nodes", "nondeterministic_output"],
            ..COMMANDLOG_ROW
        },
        Command { group: CommandGroup::Server, since: "8.1.0", ..help::HELP },
        Command {
            name: "LEN",
            run: |cx, args| {
                cx.reply.count(named_log(cx.engine, args)?.len());
                REPLIED
            },
            summary: "Returns the number of entries in a log.",
            tips: &["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"],
            ..COMMANDLOG_ROW
        },
        Command {
            name: "RESET",
            run: |cx, args| {
                named_log(cx.engine, args)?.clear();
                cx.reply.ok();
                REPLIED
            },
            summary: "Clears a log.",
            complexity: "O(N) where N is the number of entries in the log",
            tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
            ..COMMANDLOG_ROW
        },
    ],
    ..SERVER
};

const LOG_TYPE: Arg = one_of(
    "type",
    &[token("slow", "SLOW"), token("large-request", "LARGE-REQUEST"), token("large-reply", "LARGE-REPLY")],
);

const COMMANDLOG_ROW: Command = Command { since: "8.1.0", args: &[LOG_TYPE], ..ROW };

/// The log that the next argument names.
fn named_log<'e>(engine: &'e Engine, args: &mut Args<'_>) -> Result<&'e SlowLog, ErrorReply> {
    if args.take("SLOW") {
        Ok(&engine.slowlog)
    } else if args.take("LARGE-REQUEST") {
        Ok(&engine.large_requests)
    } else if args.take("LARGE-REPLY") {
        Ok(&engine.large_replies)
    } else {
        Err(ErrorReply::text("ERR type should be one of the following: slow, large-request, large-reply"))
    }
}

const ROW: Command =
    Command { since: "2.2.12", flags: Flags::ADMIN.union(Flags::LOADING).union(Flags::STALE), ..SERVER };

/// The default number of entries to return.
const COUNT_DEFAULT: usize = 10;

fn get(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.len() > 1 {
        return Err(ErrorReply::subcommand_syntax("SLOWLOG", args.words().get(1)));
    }
    let count = args.peek().map_or(Ok(COUNT_DEFAULT), count_of)?;
    write_entries(cx.reply, &cx.engine.slowlog, count);
    REPLIED
}

fn write_entries(reply: &mut Reply, log: &SlowLog, count: usize) {
    let entries = log.newest(count);
    reply.array(entries.len());
    for entry in &entries {
        reply.array(6);
        reply.int(entry.id as i64);
        reply.int(entry.time_s as i64);
        reply.int(entry.amount as i64);
        reply.array(entry.args.len());
        entry.args.iter().for_each(|word| reply.bulk(word));
        reply.text(&entry.address);
        reply.bulk(&entry.client);
    }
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

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    fn client() -> TestClient {
        TestClient::stopped_at(1_700_000_000_000)
    }

    #[test]
    fn settings_limit_the_arguments_of_an_entry() {
        let mut client = client();
        client.call_all(&["CONFIG SET slowlog-entry-max-argc 3 slowlog-entry-max-string-len 4"]);
        client.call_all(&["CONFIG SET commandlog-request-larger-than 0", "RPUSH abcdefgh b c d e"]);
        let entry = client.run("COMMANDLOG GET 1 large-request").replace("\r\n", " ");
        let expected = "*3 $22 RPUS... (1 more bytes) $22 abcd... (4 more bytes) $22 ... (4 more arguments)";
        assert!(entry.contains(expected), "{entry}");
    }

    #[test]
    fn requests_and_replies_from_a_megabyte_on_are_logged() {
        let mut client = client();
        let value = vec![b'x'; 1 << 20];
        client.call(&[b"SET", b"k", &value]);
        client.call_all(&["SET small 1", "STRLEN k", "GET small", "GET k"]);
        client.check("COMMANDLOG LEN large-request", ":1");
        client.check(
            "COMMANDLOG GET -1 large-reply",
            "*1 *6 :0 :1700000000 :1048588 *2 $3 GET $1 k $15 127.0.0.1:50001 $0",
        );
        client.run("MGET k");
        client.call_all(&["MULTI", "GET k", "EXEC"]);
        client.check("COMMANDLOG LEN large-reply", ":3");
        client.check("COMMANDLOG RESET large-reply", "+OK");
        client.check("CONFIG SET commandlog-reply-larger-than -1", "+OK");
        client.run("GET k");
        client.check("COMMANDLOG LEN large-reply", ":0");
        client.check("COMMANDLOG LEN large-request", ":1");
    }

    #[test]
    fn a_low_threshold_catches_each_command_of_a_pipeline() {
        let mut client = client();
        client.check("CONFIG SET commandlog-request-larger-than 28 commandlog-large-request-max-len 3", "+OK");
        client.check("COMMANDLOG RESET large-request", "+OK");
        // These have 28, 27 and 28 bytes. The command above is the third entry.
        client.call_all(&["SET a 11", "SET b 1", "SET c 11"]);
        let entries = client.run("COMMANDLOG GET -1 large-request").replace("\r\n", " ");
        assert!(entries.starts_with("*3 ") && !entries.contains("$1 b"), "{entries}");
        assert!(entries.contains(":28 *3 $3 SET $1 a") && entries.contains(":28 *3 $3 SET $1 c"), "{entries}");
        client.check("COMMANDLOG LEN large-request", ":3");
    }

    #[test]
    fn the_slow_log_is_one_of_the_logs_and_hides_user_names() {
        let mut client = client();
        client.check("CONFIG SET slowlog-log-slower-than 0", "+OK");
        for line in ["ACL GETUSER alice", "ACL DELUSER alice", "CONFIG SET masteruser alice"] {
            client.run(line);
            let entry = client.run("COMMANDLOG GET 1 SLOW");
            assert!(entry.contains("(redacted)") && !entry.contains("alice"), "{entry}");
        }
        client.check("COMMANDLOG GET -2 x", "-ERR count should be greater than or equal to -1");
        client.check("COMMANDLOG LEN x", "-ERR type should be one of the following: slow, large-request, large-reply");
    }
}
