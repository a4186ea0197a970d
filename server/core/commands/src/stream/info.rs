//! `XINFO`: details about a stream, its groups and their consumers.

use super::*;
use crate::help::HELP;
use larder_types::stream::{Consumer, ConsumerGroup, Producers};

/// The default `COUNT` of `XINFO STREAM FULL`.
const COUNT_DEFAULT: usize = 10;

pub const XINFO: Command = Command {
    name: "XINFO",
    summary: "Returns information about streams, consumer groups and consumers.",
    complexity: "Depends on subcommand.",
    subcommands: &[CONSUMERS, GROUPS, Command { group: CommandGroup::Stream, ..HELP }, STREAM_INFO],
    ..STREAM
};

const STREAM_INFO: Command = Command {
    name: "STREAM",
    run: stream_info,
    summary: "Returns information about a stream. With FULL, includes entries, groups and consumers.",
    complexity: "O(N) for N nodes of about a hundred entries",
    args: &[
        key("key", KeyAccess::Read),
        block("full-block", &[token("full", "FULL"), int("count").after("COUNT").optional()]).optional(),
    ],
    flags: Flags::READONLY,
    ..STREAM
};

fn stream_info(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let now = cx.now_ms();
    let stream = cx.store.read::<Stream>(args.key()?)?.ok_or(ErrorReply::NoSuchKey)?;
    if args.is_empty() {
        cx.reply.map(16);
        write_counters(cx.reply, stream);
        write_producers(cx.reply, stream.producers(), now);
        write_edges(cx.reply, stream);
    } else {
        let count = full_count(args)?;
        cx.reply.map(15);
        write_counters(cx.reply, stream);
        write_producers(cx.reply, stream.producers(), now);
        write_all(cx.reply, stream, count);
    }
    REPLIED
}

/// Parses `FULL` and its count: the maximum number of entries to show in each list.
fn full_count(args: &mut Args<'_>) -> Result<usize, ErrorReply> {
    let syntax = ErrorReply::subcommand_syntax("XINFO", args.words().get(1));
    if !matches!(args.len(), 1 | 3) || !args.take("FULL") {
        return Err(syntax);
    }
    if args.is_empty() {
        return Ok(COUNT_DEFAULT);
    }
    if !args.take("COUNT") {
        return Err(syntax);
    }
    Ok(match args.int()? {
        0 => usize::MAX,
        count => usize::try_from(count).unwrap_or(COUNT_DEFAULT),
    })
}

fn write_counters(reply: &mut Reply, stream: &Stream) {
    let log = stream.log();
    let counters = log.counters();
    write_int(reply, "length", log.len() as i64);
    write_int(reply, "radix-tree-keys", log.nodes_len() as i64);
    write_int(reply, "radix-tree-nodes", log.radix_nodes() as i64);
    reply.text("last-generated-id");
    write_id(reply, counters.last_id);
    reply.text("max-deleted-entry-id");
    write_id(reply, counters.max_deleted_id);
    write_int(reply, "entries-added", counters.entries_added as i64);
    reply.text("recorded-first-entry-id");
    write_id(reply, counters.first_id);
}

fn write_producers(reply: &mut Reply, producers: &Producers, now_ms: u64) {
    let tracked = || producers.iter().map(|(_, producer)| producer.live_len(now_ms)).filter(|len| *len > 0);
    write_int(reply, "idmp-duration", producers.limits().duration_s.into());
    write_int(reply, "idmp-maxsize", producers.limits().messages_max.into());
    write_int(reply, "pids-tracked", tracked().count() as i64);
    write_int(reply, "iids-tracked", tracked().sum::<usize>() as i64);
    write_int(reply, "iids-added", producers.counters().recorded as i64);
    write_int(reply, "iids-duplicates", producers.counters().duplicates as i64);
}

fn write_int(reply: &mut Reply, name: &str, n: i64) {
    reply.text(name);
    reply.int(n);
}

fn write_or_null(reply: &mut Reply, name: &str, n: Option<i64>) {
    reply.text(name);
    match n {
        Some(n) => reply.int(n),
        None => reply.null(),
    }
}

fn write_edges(reply: &mut Reply, stream: &Stream) {
    let log = stream.log();
    write_int(reply, "groups", stream.groups().len() as i64);
    let edges = [
        ("first-entry", log.range(StreamId::MIN, StreamId::MAX).next()),
        ("last-entry", log.range_rev(StreamId::MIN, StreamId::MAX).next()),
    ];
    for (name, entry) in edges {
        reply.text(name);
        match entry {
            Some(entry) => write_entry(reply, &entry),
            None => reply.null(),
        }
    }
}

fn write_all(reply: &mut Reply, stream: &Stream, count: usize) {
    reply.text("entries");
    write_entries(reply, stream.log().range(StreamId::MIN, StreamId::MAX).take(count));
    reply.text("groups");
    reply.array(stream.groups().len());
    for group in stream.groups() {
        reply.map(8);
        reply.text("name");
        reply.bulk(group.name());
        write_read(reply, stream, group);
        write_int(reply, "pel-count", group.pending_len() as i64);
        write_int(reply, "nacked-count", group.released_len() as i64);
        reply.text("pending");
        reply.array(group.pending_len().min(count));
        for entry in group.pending_from(StreamId::MIN).take(count) {
            reply.array(4);
            write_id(reply, entry.id);
            reply.bulk(entry.consumer_name());
            reply.int(entry.delivery.time_ms);
            reply.int(entry.delivery.count as i64);
        }
        reply.text("consumers");
        reply.array(group.consumers_len());
        group.consumers().for_each(|consumer| write_consumer(reply, group, consumer, count));
    }
}

/// Writes the read position of a group.
fn write_read(reply: &mut Reply, stream: &Stream, group: &ConsumerGroup) {
    reply.text("last-delivered-id");
    write_id(reply, group.last_id());
    write_or_null(reply, "entries-read", group.entries_read().map(|read| read as i64));
    write_or_null(reply, "lag", group.lag(stream.log()));
}

fn write_consumer(reply: &mut Reply, group: &ConsumerGroup, consumer: &Consumer, count: usize) {
    reply.map(5);
    reply.text("name");
    reply.bulk(consumer.name());
    write_int(reply, "seen-time", consumer.seen_ms());
    write_int(reply, "active-time", consumer.active_ms().unwrap_or(-1));
    write_int(reply, "pel-count", consumer.pending_len() as i64);
    reply.text("pending");
    reply.array(consumer.pending_len().min(count));
    for entry in group.pending_of(consumer, StreamId::MIN).take(count) {
        reply.array(3);
        write_id(reply, entry.id);
        reply.int(entry.delivery.time_ms);
        reply.int(entry.delivery.count as i64);
    }
}

const GROUPS: Command = Command {
    name: "GROUPS",
    run: groups,
    summary: "Returns information about the consumer groups of a stream.",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY,
    ..STREAM
};

fn groups(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let stream = cx.store.read::<Stream>(args.key()?)?.ok_or(ErrorReply::NoSuchKey)?;
    let reply = &mut *cx.reply;
    reply.array(stream.groups().len());
    for group in stream.groups() {
        reply.map(6);
        reply.text("name");
        reply.bulk(group.name());
        write_int(reply, "consumers", group.consumers_len() as i64);
        write_int(reply, "pending", group.pending_len() as i64);
        write_read(reply, stream, group);
    }
    REPLIED
}

const CONSUMERS: Command = Command {
    name: "CONSUMERS",
    run: consumers,
    summary: "Returns information about the consumers in a group.",
    args: &[key("key", KeyAccess::Read), text("group")],
    flags: Flags::READONLY,
    tips: VARIES,
    ..STREAM
};

fn consumers(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, name) = (args.key()?, args.word()?);
    let now = cx.now_ms() as i64;
    let stream = cx.store.read::<Stream>(key)?.ok_or(ErrorReply::NoSuchKey)?;
    let group = stream.group(name).ok_or_else(|| no_group_of_key(name, key.bytes))?;
    let reply = &mut *cx.reply;
    reply.array(group.consumers_len());
    for consumer in group.consumers() {
        reply.map(4);
        reply.text("name");
        reply.bulk(consumer.name());
        write_int(reply, "pending", consumer.pending_len() as i64);
        write_int(reply, "idle", since(consumer.seen_ms(), now));
        write_int(reply, "inactive", consumer.active_ms().map_or(-1, |active| since(active, now)));
    }
    REPLIED
}

/// The milliseconds since a time, or 0 if it is in the future.
fn since(time_ms: i64, now_ms: i64) -> i64 {
    now_ms.saturating_sub(time_ms).max(0)
}
