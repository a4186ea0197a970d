//! `XREAD` and `XREADGROUP`: read new entries of several streams, and optionally block until there are some.

use super::*;
use larder_base::number::parse_i64;
use larder_engine::blocking::{BlockedOn, BlockingWait, parse_timeout_millis};
use larder_engine::row::FanOut;
use larder_operations::blocked_commands::BlockOnKeys;
use larder_types::stream::{ClaimOptions, ClaimOutcome, IdleEntries};

/// The keys, followed by one ID for each.
const STREAMS: Arg = block("streams", &[key("key", KeyAccess::Read).many(), text("id").many()]).after("STREAMS");
const COUNT: Arg = int("count").after("COUNT").optional();
const BLOCK: Arg = int("milliseconds").after("BLOCK").optional();

/// The first half of the arguments after `STREAMS`.
const HALF: FindKeys = FindKeys::Range { last: -1, step: 1, limit: 2 };

const FLAGS: Flags = Flags::BLOCKING.union(Flags::MOVABLEKEYS);

pub const XREAD: Command = Command {
    name: "XREAD",
    run: xread,
    summary: "Returns the entries after an ID of each stream. Can block until there are some.",
    complexity: "O(N) for N entries returned",
    args: &[COUNT, BLOCK, STREAMS],
    flags: Flags::READONLY.union(FLAGS),
    specs: &[KeySpec {
        begin: BeginSearch::Keyword { token: "STREAMS", from: 1 },
        find: HALF,
        flags: &["RO", "access"],
    }],
    fan_out: Some(FanOut::StreamRead),
    ..STREAM
};

pub const XREADGROUP: Command = Command {
    name: "XREADGROUP",
    run: xreadgroup,
    summary: "Returns new entries of each stream to a consumer in a group, or the entries pending for it. Can block.",
    args: &[
        block("group-block", &[text("group"), text("consumer")]).after("GROUP"),
        COUNT,
        BLOCK,
        int("min-idle-time").after("CLAIM").optional().since("8.4.0"),
        token("noack", "NOACK").optional(),
        STREAMS,
    ],
    flags: Flags::WRITE.union(FLAGS),
    specs: &[KeySpec {
        begin: BeginSearch::Options {
            token: "STREAMS",
            from: 4,
            options: &[("GROUP", 2), ("COUNT", 1), ("BLOCK", 1), ("CLAIM", 1)],
        },
        find: HALF,
        flags: &["RO", "access"],
    }],
    fan_out: None,
    ..XREAD
};

/// The arguments of `XREAD` and `XREADGROUP`.
struct XreadArgs<'a> {
    /// The maximum number of entries of each stream.
    count: usize,
    /// `None` without `BLOCK`. The inner value is the timeout, or `None` to block forever.
    block: Option<Option<u64>>,
    /// The group and the consumer.
    group: Option<(&'a [u8], &'a [u8])>,
    is_noack: bool,
    /// Also claim entries that have been pending for this many milliseconds.
    claim_idle_ms: Option<i64>,
    /// The remaining arguments: keys and IDs.
    args: Args<'a>,
    streams: usize,
}

impl<'a> XreadArgs<'a> {
    fn parse(cx: &Ctx<'_>, args: &mut Args<'a>, is_group: bool) -> Result<XreadArgs<'a>, ErrorReply> {
        let mut xread = XreadArgs {
            count: usize::MAX,
            block: None,
            group: None,
            is_noack: false,
            claim_idle_ms: None,
            args: args.clone(),
            streams: 0,
        };
        loop {
            if args.take("BLOCK") {
                xread.block = Some(parse_timeout_millis(args.word()?, cx.now_ms())?);
            } else if args.take("COUNT") {
                xread.count = usize::try_from(args.int()?).ok().filter(|count| *count > 0).unwrap_or(usize::MAX);
            } else if args.len() > 1 && args.take("STREAMS") {
                break;
            } else if args.len() > 2 && args.take("GROUP") {
                refuse_unless(
                    is_group,
                    "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.",
                )?;
                xread.group = Some((args.word()?, args.word()?));
            } else if args.len() > 1 && args.take("CLAIM") {
                refuse_unless(
                    is_group,
                    "ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.",
                )?;
                let idle = parse_i64(args.word()?);
                let idle = idle.ok_or(ErrorReply::text("ERR min-idle-time is not an integer or out of range"))?;
                refuse_unless(idle >= 0, "ERR min-idle-time must be a positive integer")?;
                xread.claim_idle_ms = Some(idle);
            } else if args.take("NOACK") {
                refuse_unless(
                    is_group,
                    "ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.",
                )?;
                xread.is_noack = true;
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        if !args.len().is_multiple_of(2) {
            return Err(unbalanced(is_group));
        }
        refuse_unless(is_group == xread.group.is_some(), "ERR Missing GROUP option for XREADGROUP")?;
        Ok(XreadArgs { args: args.clone(), streams: args.len() / 2, ..xread })
    }

    /// The keys, each with its ID.
    fn streams(&self) -> impl Iterator<Item = Result<(Key<'a>, &'a [u8]), ErrorReply>> + use<'a> {
        let (mut keys, mut ids) = (self.args.clone(), self.args.clone());
        let ids = ids.rest().skip(self.streams);
        ids.map(move |id| Ok((keys.key()?, id)))
    }
}

fn refuse_unless(fits: bool, error: &'static str) -> Result<(), ErrorReply> {
    if fits { Ok(()) } else { Err(ErrorReply::text(error)) }
}

fn unbalanced(is_group: bool) -> ErrorReply {
    ErrorReply::text(if is_group {
        "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified."
    } else {
        "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified."
    })
}

// --- XREAD

fn xread(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let xread = XreadArgs::parse(cx, args, false)?;
    let is_only = xread.streams == 1;
    if !is_only {
        for stream in xread.streams() {
            let (key, from) = stream?;
            cx.store.read::<Stream>(key)?;
            ReadFrom::parse(from)?;
        }
    }
    let start = cx.reply.out.len();
    let mut served = 0;
    for stream in xread.streams() {
        let (key, from) = stream?;
        // With several streams, the check above has already counted the accesses.
        let stream = if is_only { cx.store.read::<Stream>(key)? } else { cx.store.peek_collection::<Stream>(key)? };
        let (from, Some(stream)) = (ReadFrom::parse(from)?, stream) else { continue };
        let log = stream.log();
        let (first, count) = match from {
            ReadFrom::Now => (None, 0),
            ReadFrom::LastEntry => (log.last_entry_id(), 1),
            ReadFrom::After(id) => (id.next().filter(|_| log.has_after(id)), xread.count),
        };
        if let Some(first) = first {
            write_head(cx.reply, key);
            write_entries(cx.reply, log.range(first, StreamId::MAX).take(count));
            served += 1;
        }
    }
    reply_or_block(cx, &xread, start, served, (BlockedOn::Stream, None))
}

/// Where `XREAD` starts in a stream.
enum ReadFrom {
    /// After the last entry at the time of the call.
    Now,
    /// At the last entry, if there is one.
    LastEntry,
    After(StreamId),
}

impl ReadFrom {
    fn parse(word: &[u8]) -> Result<ReadFrom, ErrorReply> {
        match until_nul(word) {
            b"$" => Ok(ReadFrom::Now),
            b"+" => Ok(ReadFrom::LastEntry),
            b">" => Err(ErrorReply::text(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
            )),
            _ => Ok(ReadFrom::After(parse_id(word)?)),
        }
    }
}

/// Writes the key before the entries of a stream.
fn write_head(reply: &mut Reply, key: Key<'_>) {
    if reply.protocol() == 2 {
        reply.array(2);
    }
    reply.bulk(key.bytes);
}

/// Completes the reply with the number of streams, or blocks if there is no entry. Pending entries may be ready to be
/// claimed after `retry_ms` milliseconds.
fn reply_or_block(
    cx: &mut Ctx<'_>,
    xread: &XreadArgs<'_>,
    start: usize,
    served: usize,
    (what, retry_ms): (BlockedOn, Option<u64>),
) -> Outcome {
    if served > 0 {
        cx.reply.insert_at(start, |reply| if reply.protocol() == 2 { reply.array(served) } else { reply.map(served) });
        return REPLIED;
    }
    let Some(for_ms) = xread.block else {
        cx.reply.null_array();
        return REPLIED;
    };
    let keys = xread.streams().map(|stream| Ok(stream?.0)).collect::<Result<Vec<Key<'_>>, ErrorReply>>()?;
    let words = if what == BlockedOn::Stream { words_with_resolved_ids(cx, xread)? } else { None };
    cx.block_on_keys(BlockingWait {
        keys: &keys,
        blocked_on: what,
        timeout_ms: for_ms,
        timeout_reply: Reply::null_array,
        words,
        retry_ms,
    })
}

/// Replaces each `$` by the current last ID, so that the command means the same when it runs again. Returns `None` if
/// there is no `$`.
fn words_with_resolved_ids(cx: &Ctx<'_>, xread: &XreadArgs<'_>) -> Result<Option<Vec<Vec<u8>>>, ErrorReply> {
    if !xread.streams().any(|stream| stream.is_ok_and(|(_, from)| until_nul(from) == b"$")) {
        return Ok(None);
    }
    let mut words: Vec<Vec<u8>> = xread.args.words().iter().map(<[u8]>::to_vec).collect();
    let first = words.len() - xread.streams;
    for (word, stream) in words[first..].iter_mut().zip(xread.streams()) {
        let (key, from) = stream?;
        if until_nul(from) == b"$" {
            let last = cx
                .store
                .peek_collection::<Stream>(key)?
                .map_or(StreamId::MIN, |stream| stream.log().counters().last_id);
            *word = last.text().as_bytes().to_vec();
        }
    }
    Ok(Some(words))
}

// --- XREADGROUP

fn xreadgroup(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let xread = XreadArgs::parse(cx, args, true)?;
    let Some((group, _)) = xread.group else { return Err(ErrorReply::Syntax) };
    if xread.streams > 1 {
        for stream in xread.streams() {
            let (key, from) = stream?;
            let found = cx.store.read::<Stream>(key)?.and_then(|stream| stream.group(group));
            found.ok_or_else(|| no_group_to_read(key.bytes, group))?;
            GroupReadFrom::parse(from)?;
        }
    }
    let start = cx.reply.out.len();
    let (mut served, mut next_idle_ms) = (0, i64::MAX);
    for stream in xread.streams() {
        let (key, from) = stream?;
        match read_for_group(cx, &xread, key, from)? {
            GroupReadOutcome::Served => served += 1,
            GroupReadOutcome::Empty { next_idle_ms: next } => next_idle_ms = next_idle_ms.min(next.unwrap_or(i64::MAX)),
        }
    }
    // Entries can also become pending while the command waits.
    let next = next_idle_ms.saturating_sub(cx.now_ms() as i64).max(1);
    let retry_ms = xread.claim_idle_ms.map(|idle| next.min(idle.max(CLAIM_RETRY_MS)));
    reply_or_block(cx, &xread, start, served, (BlockedOn::Group, retry_ms.map(i64::cast_unsigned)))
}

/// How often a command that waits looks for pending entries that have appeared since, at most.
const CLAIM_RETRY_MS: i64 = 1000;

/// What `XREADGROUP` has found in one stream.
enum GroupReadOutcome {
    Served,
    /// There is nothing to deliver. With `CLAIM`, a pending entry can be claimed at this time, in milliseconds since
    /// 1970.
    Empty {
        next_idle_ms: Option<i64>,
    },
}

/// What `XREADGROUP` returns to a consumer.
enum GroupReadFrom {
    /// Entries that the group has not delivered yet.
    New,
    /// Entries that are pending for the consumer, starting from this ID.
    Pending(StreamId),
}

impl GroupReadFrom {
    fn parse(word: &[u8]) -> Result<GroupReadFrom, ErrorReply> {
        match until_nul(word) {
            b">" => return Ok(GroupReadFrom::New),
            b"$" => {
                return Err(ErrorReply::text(
                    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this \
                     consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just \
                     return an empty result set.",
                ));
            }
            b"+" => {
                return Err(ErrorReply::text(
                    "ERR The + ID is meaningless in the context of XREADGROUP: you want to read the history of this \
                     consumer by specifying a proper ID, or use the > ID to get new messages. The + ID would just \
                     return an empty result set.",
                ));
            }
            _ => {}
        }
        // Nothing can be pending after the largest ID, and Redis treats it like `>`.
        Ok(parse_id(word)?.next().map_or(GroupReadFrom::New, GroupReadFrom::Pending))
    }
}

/// Replies with the entries of one stream, if there are any.
fn read_for_group(
    cx: &mut Ctx<'_>,
    xread: &XreadArgs<'_>,
    key: Key<'_>,
    from: &[u8],
) -> Result<GroupReadOutcome, ErrorReply> {
    let Some((group, consumer)) = xread.group else { return Err(ErrorReply::Syntax) };
    let now = cx.now_ms() as i64;
    let (is_noted, mut changes) = (cx.is_recorded(), GroupChanges::default());
    let done = with_group(cx, key, group, |group, reply| {
        let reading = GroupReadFrom::parse(from)?;
        let (consumer, is_new) = group.find_or_add_consumer(consumer, now);
        group.mark_seen(consumer, now);
        let is_claiming = matches!(reading, GroupReadFrom::New);
        let idle = match xread.claim_idle_ms.filter(|_| is_claiming) {
            Some(idle_min_ms) => group.find_idle(idle_min_ms, xread.count, now),
            None => IdleEntries::default(),
        };
        if is_claiming && idle.entries.is_empty() && !group.log().has_after(group.last_id()) {
            return Ok::<_, ErrorReply>((is_new, GroupReadOutcome::Empty { next_idle_ms: idle.next_ms }));
        }
        write_head(reply, key);
        let start = reply.out.len();
        let written = match reading {
            GroupReadFrom::New => {
                changes.has_advanced = true;
                for (id, before) in &idle.entries {
                    if let ClaimOutcome::Claimed(entry, delivery) = group.claim(consumer, *id, CLAIM_IDLE, now) {
                        write_with_delivery(reply, &entry, now.saturating_sub(before.time_ms), before.count);
                        changes.delivered.extend(is_noted.then_some((*id, delivery)));
                    }
                }
                let (claimed, delivery) = (idle.entries.len(), Delivery { time_ms: now, count: 1 });
                claimed
                    + group.read_new(consumer, xread.count - claimed, xread.is_noack, now, |entry| {
                        match xread.claim_idle_ms {
                            Some(_) => write_with_delivery(reply, &entry, 0, 0),
                            None => write_entry(reply, &entry),
                        }
                        changes.delivered.extend((is_noted && !xread.is_noack).then_some((entry.id, delivery)));
                    })
            }
            GroupReadFrom::Pending(first) => {
                group.read_pending(consumer, first, xread.count, now, |id, entry| match entry {
                    Some(entry) => {
                        write_entry(reply, &entry);
                        // The delivery count is filled in below.
                        changes.delivered.extend(is_noted.then_some((id, Delivery { time_ms: now, count: 0 })));
                    }
                    None => write_deleted(reply, id),
                })
            }
        };
        for (id, delivery) in changes.delivered.iter_mut().filter(|(_, delivery)| delivery.count == 0) {
            *delivery = group.pending(*id).map_or(*delivery, |pending| pending.delivery);
        }
        changes.note_position(group);
        reply.insert_at(start, |reply| reply.array(written));
        Ok((is_new, GroupReadOutcome::Served))
    })?;
    let (is_new, outcome) = done.ok_or_else(|| no_group_to_read(key.bytes, group))??;
    notify_new_consumer(cx, is_new, key, (group, consumer));
    changes.record(cx, key, (group, consumer));
    Ok(outcome)
}

/// How `XREADGROUP` claims an entry that has been pending for long enough.
const CLAIM_IDLE: ClaimOptions =
    ClaimOptions { idle_min_ms: 0, time_ms: None, count: None, is_delivery: true, is_forced: false };

/// Writes an entry as with `CLAIM`: also the time since its last delivery, and the number of earlier deliveries.
fn write_with_delivery(reply: &mut Reply, entry: &StreamEntry<'_>, idle_ms: i64, deliveries: u64) {
    reply.array(4);
    write_entry_parts(reply, entry);
    reply.int(idle_ms);
    reply.int(deliveries as i64);
}

/// Writes a pending entry that was deleted from the stream.
fn write_deleted(reply: &mut Reply, id: StreamId) {
    reply.array(2);
    write_id(reply, id);
    reply.null_array();
}

fn no_group_to_read(key: &[u8], group: &[u8]) -> ErrorReply {
    let parts = [b"NOGROUP No such key '", until_nul(key), b"' or consumer group '", until_nul(group)];
    ErrorReply::Bytes([&parts.concat()[..], b"' in XREADGROUP with GROUP option"].concat())
}
