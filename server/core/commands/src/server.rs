//! Commands on the server as a whole: databases, clock, monitoring. The submodules have statistics, settings,
//! persistence and debugging.

use super::*;
use larder_base::number::parse_i64;
use larder_operations::recording::Replicate;
use larder_operations::{databases, saving};
use larder_store::ExpiryPlan;
use std::sync::atomic::Ordering::Relaxed;

mod config;
mod debug;
mod debug_protocol;
mod digest;
mod hotkeys;
pub mod info;
mod info_counters;
pub mod info_text;
mod latency;
mod lolwut;
mod memory;
mod memory_usage;
mod modules;
mod persistence;
mod reload;
pub mod settings;
mod slowlog;
#[cfg(test)]
mod tests;

pub const COMMANDS: &[Command] = &[
    persistence::BGREWRITEAOF,
    persistence::BGSAVE,
    slowlog::COMMANDLOG,
    config::CONFIG,
    DBSIZE,
    debug::DEBUG,
    FLUSHALL,
    FLUSHDB,
    hotkeys::HOTKEYS,
    info::INFO,
    persistence::LASTSAVE,
    latency::LATENCY,
    lolwut::LOLWUT,
    memory::MEMORY,
    modules::MODULE,
    MONITOR,
    persistence::SAVE,
    persistence::SHUTDOWN,
    slowlog::SLOWLOG,
    SWAPDB,
    TIME,
];

/// What the commands of this group have in common.
const SERVER: Command = Command { group: CommandGroup::Server, ..COMMAND };

/// Flags of commands that inspect or change the node. They run in any state of its data.
const ADMIN: Flags = Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::LOADING).union(Flags::STALE);

/// The `HELP` subcommand of a command with subcommands.
const HELP: Command = Command {
    name: "HELP",
    summary: "Returns help about the subcommands.",
    since: "5.0.0",
    flags: Flags::LOADING.union(Flags::STALE).union(Flags::LOCKS_NOTHING),
    ..SERVER
};

/// Replies to `HELP` with a heading, a text for each subcommand, and HELP itself.
fn help(cx: &mut Ctx<'_>, container: &str, lines: &[&str]) -> Outcome {
    cx.reply.array(lines.len() + 3);
    cx.reply.simple(&format!("{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
    lines.iter().for_each(|line| cx.reply.simple(line));
    cx.reply.simple("HELP");
    cx.reply.simple("    Prints this help.");
    REPLIED
}

// --- databases

const ALL_SHARDS: &[&str] = &["request_policy:all_shards", "response_policy:all_succeeded"];

const ASYNC: Arg = token("async", "ASYNC").since("4.0.0");
const SYNC: Arg = token("sync", "SYNC").since("6.2.0");

const DBSIZE: Command = Command {
    name: "DBSIZE",
    run: dbsize,
    summary: "Returns the number of keys in the selected database.",
    flags: Flags::READONLY.union(Flags::FAST).union(Flags::KEYSPACE),
    tips: &["request_policy:all_shards", "response_policy:agg_sum"],
    databases: DatabaseArgs::Selected,
    ..SERVER
};

fn dbsize(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    if let Some(keys) = cx.engine.store.keys_if_swept(cx.session.db) {
        // The background work may have completed a sweep that this command began.
        cx.session.pending.take_guard_scan();
        cx.reply.count(keys);
        return REPLIED;
    }
    // Invalidated keys do not count, so they are removed first.
    if let Some(wait) = cache::remove_invalidated(cx) {
        return wait;
    }
    let keys = cx.engine.store.keys(cx.session.db);
    cx.reply.count(keys);
    REPLIED
}

const FLUSHDB: Command = Command {
    name: "FLUSHDB",
    run: flushdb,
    summary: "Deletes all keys of the selected database, or with STRINGS only its strings. DELAY is that of memcached's `flush_all`.",
    complexity: "O(N) where N is the number of keys in the selected database",
    args: &[one_of(
        "flush-type",
        &[ASYNC, SYNC, block("only-strings", &[token("strings", "STRINGS"), int("exptime").after("DELAY").optional()])],
    )
    .optional()],
    flags: Flags::WRITE.union(Flags::KEYSPACE).union(Flags::DANGEROUS),
    tips: ALL_SHARDS,
    scope: LockScope::Exclusive,
    databases: DatabaseArgs::Selected,
    ..SERVER
};

fn flushdb(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let db = cx.session.db;
    flush(cx, args, Some(db))
}

const FLUSHALL: Command = Command {
    name: "FLUSHALL",
    run: flushall,
    summary: "Deletes all keys of all databases.",
    complexity: "O(N) where N is the number of keys in all databases",
    args: &[one_of("flush-type", &[ASYNC, SYNC]).optional()],
    databases: DatabaseArgs::All,
    ..FLUSHDB
};

fn flushall(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    flush(cx, args, None)
}

/// `ASYNC` and `SYNC` have the same effect. The keys are gone when the reply is sent, and another thread frees their
/// memory.
fn flush(cx: &mut Ctx<'_>, args: &mut Args<'_>, db: Option<usize>) -> Outcome {
    let strings_of = db.filter(|_| args.take("STRINGS"));
    let _ = strings_of.is_some() || args.take("ASYNC") || args.take("SYNC");
    let delay = if strings_of.is_some() && args.take("DELAY") { args.int()? } else { 0 };
    args.expect_end()?;
    if memcached::delay_flush(cx, delay) {
        cx.reply.ok();
        return REPLIED;
    }
    cx.engine.delayed_flushes.cancel(db);
    let target = if strings_of.is_some() { KeyGroup::Strings } else { KeyGroup::Prefix(b"") };
    writes::invalidating(cx, db, target, ExpiryPlan::Gone);
    match strings_of {
        Some(db) => databases::flush_strings(cx.engine, db),
        None => databases::flush(cx.engine, db),
    }
    // The keys are gone even if the disk fails.
    if delay == 0 {
        cx.replicate_as_is();
    } else {
        cx.replicate(&[b"FLUSHDB", b"STRINGS"]);
    }
    saving::flush::update_files(cx.engine, &cx.session.client, strings_of)?;
    cx.reply.ok();
    REPLIED
}

const SWAPDB: Command = Command {
    name: "SWAPDB",
    reach: Some(Reach::ThisNode),
    run: swapdb,
    summary: "Swaps two databases.",
    complexity: "O(N) where N is the count of clients watching or blocking on keys from both databases.",
    since: "4.0.0",
    args: &[int("index1"), int("index2")],
    databases: DatabaseArgs::Numbered(&[1, 2]),
    flags: Flags::WRITE.union(Flags::FAST).union(Flags::KEYSPACE).union(Flags::DANGEROUS),
    scope: LockScope::Exclusive,
    ..SERVER
};

fn swapdb(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if cx.engine.cluster.is_on() {
        return Err(ErrorReply::text("ERR SWAPDB is not allowed in cluster mode"));
    }
    writes::admit(cx, Intent::SwapDatabases)?;
    let one = database(args.word()?, "ERR invalid first DB index")?;
    let other = database(args.word()?, "ERR invalid second DB index")?;
    let in_range = |db: i64| databases::index(cx.engine, cx.session, db);
    databases::swap(cx.engine, in_range(one)?, in_range(other)?);
    cx.reply.ok();
    REPLIED
}

/// Parses a 32-bit integer. Redis reports an invalid number before an index that is out of range.
fn database(word: &[u8], refusal: &'static str) -> Result<i64, ErrorReply> {
    parse_i64(word).filter(|&n| i32::try_from(n).is_ok()).ok_or(ErrorReply::text(refusal))
}

// --- clock

const TIME: Command = Command {
    name: "TIME",
    reach: Some(Reach::ThisNode),
    run: time,
    summary: "Returns the server's time: Unix seconds, and microseconds of the current second.",
    since: "2.6.0",
    flags: Flags::LOADING.union(Flags::STALE).union(Flags::FAST),
    tips: &["nondeterministic_output"],
    ..SERVER
};

fn time(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let now = cx.engine.clock.now();
    let now = cx.session.atomic.as_mut().map_or(now, |run| *run.time.get_or_insert(now));
    cx.reply.array(2);
    cx.reply.bulk_int(now.as_secs() as i64);
    cx.reply.bulk_int(i64::from(now.subsec_micros()));
    REPLIED
}

// --- monitoring

const MONITOR: Command = Command {
    name: "MONITOR",
    reach: Some(Reach::ThisNode),
    run: monitor,
    summary: "Streams every command that the server runs, until the connection closes or is reset.",
    flags: ADMIN.union(Flags::CHANGES_CONNECTION),
    ..SERVER
};

fn monitor(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    if cx.session.in_transaction() {
        return Err(ErrorReply::text("ERR MONITOR isn't allowed for DENY BLOCKING client"));
    }
    cx.session.start_monitor(cx.engine);
    cx.reply.ok();
    REPLIED
}
