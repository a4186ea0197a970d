//! Streams: entries ordered by ID, which any client can read or a group of consumers can share.
//!
//! As in Redis, changes to consumer groups are not changes to the key. Deliveries, acknowledgements and claims neither
//! break a `WATCH` nor invalidate tracked keys. [`with_group`] ensures this.

mod add;
mod claim;
mod delete;
mod group;
mod info;
mod nack;
mod pending;
mod producers;
mod range;
mod read;
#[cfg(test)]
mod tests;
mod trim;

use super::*;
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_store::Key;
use larder_types::stream::{Delivery, GroupMut, ListpackValue, Stream, StreamEntry, StreamId};

pub const COMMANDS: &[Command] = &[
    group::XACK,
    delete::XACKDEL,
    add::XADD,
    claim::XAUTOCLAIM,
    producers::XCFGSET,
    claim::XCLAIM,
    delete::XDEL,
    delete::XDELEX,
    group::XGROUP,
    producers::XIDMPRECORD,
    info::XINFO,
    XLEN,
    nack::XNACK,
    pending::XPENDING,
    range::XRANGE,
    read::XREAD,
    read::XREADGROUP,
    range::XREVRANGE,
    add::XSETID,
    trim::XTRIM,
];

const STREAM: Command =
    Command { group: CommandGroup::Stream, since: "5.0.0", operation: KeyOperation::Queue, ..COMMAND };

/// The command tip for replies that depend on the time or on the sizes of internal nodes.
const VARIES: &[&str] = &["nondeterministic_output"];

const XLEN: Command = Command {
    name: "XLEN",
    run: xlen,
    summary: "Returns the number of entries in a stream.",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RO"]),
    ..STREAM
};

fn xlen(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let len = cx.store.read::<Stream>(args.key()?)?.map_or(0, Stream::len);
    cx.reply.int(len as i64);
    REPLIED
}

// --- arguments

/// Parses an entry ID. The sequence number defaults to 0.
fn parse_id(word: &[u8]) -> Result<StreamId, ErrorReply> {
    Ok(StreamId::parse(word, 0)?)
}

/// Returns an error unless all remaining arguments are IDs. Commands on several IDs are atomic.
fn check_ids(args: &Args<'_>) -> Result<(), ErrorReply> {
    args.clone().rest().try_for_each(|word| parse_id(word).map(drop))
}

/// The text up to the first NUL byte. Redis prints names as C strings in its errors.
fn until_nul(text: &[u8]) -> &[u8] {
    text.split(|&byte| byte == 0).next().unwrap_or_default()
}

fn no_key_or_group(key: &[u8], group: &[u8]) -> ErrorReply {
    ErrorReply::Bytes(
        [b"NOGROUP No such key '", until_nul(key), b"' or consumer group '", until_nul(group), b"'"].concat(),
    )
}

fn no_group_of_key(group: &[u8], key: &[u8]) -> ErrorReply {
    ErrorReply::Bytes(
        [b"NOGROUP No such consumer group '", until_nul(group), b"' for key name '", until_nul(key), b"'"].concat(),
    )
}

// --- groups

/// Runs `work` on a consumer group. Returns `None` if the key or the group does not exist.
fn with_group<R>(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    name: &[u8],
    work: impl FnOnce(&mut GroupMut<'_>, &mut Reply) -> R,
) -> Result<Option<R>, ErrorReply> {
    let Some(mut stream) = cx.store.open::<Stream>(key)? else { return Ok(None) };
    let done = stream.group_mut(name).map(|mut group| work(&mut group, cx.reply));
    stream.unchanged();
    Ok(done)
}

/// Publishes and replicates a consumer that a command created implicitly.
fn notify_new_consumer(cx: &mut Ctx<'_>, is_new: bool, key: Key<'_>, (group, consumer): (&[u8], &[u8])) {
    cx.event_if(is_new, EventClass::Stream, "xgroup-createconsumer", key.bytes);
    if is_new {
        cx.store.count_change(key);
        cx.replicate(&[b"XGROUP", b"CREATECONSUMER", key.bytes, group, consumer]);
    }
}

/// The changes to a consumer group that have to be replicated.
#[derive(Default)]
struct GroupChanges {
    /// Entries that are now pending for the consumer.
    delivered: Vec<(StreamId, Delivery)>,
    /// Entries that are no longer pending because they were deleted from the stream.
    removed: Vec<StreamId>,
    /// Whether the group's last delivered ID changed.
    has_advanced: bool,
    /// Whether entries were claimed. They are in `delivered` only if they have to be replicated.
    has_claimed: bool,
    last_id: StreamId,
    entries_read: Option<u64>,
}

impl GroupChanges {
    /// Records the position of the group.
    fn note_position(&mut self, group: &GroupMut<'_>) {
        (self.last_id, self.entries_read) = (group.last_id(), group.entries_read());
    }

    /// Counts the changes for save points, and replicates them.
    fn record(&self, cx: &mut Ctx<'_>, key: Key<'_>, (group, consumer): (&[u8], &[u8])) {
        if self.has_advanced || self.has_claimed || !self.removed.is_empty() {
            cx.store.count_change(key);
        }
        if !cx.is_recorded() {
            return;
        }
        let last = self.last_id.text();
        if !self.removed.is_empty() {
            let removed: Vec<_> = self.removed.iter().map(|id| id.text()).collect();
            let head = [&b"XACK"[..], key.bytes, group].into_iter();
            cx.replicate(&head.chain(removed.iter().map(|id| id.as_bytes())).collect::<Vec<&[u8]>>());
        }
        for alike in self.delivered.chunk_by(|one, other| one.1 == other.1) {
            let Delivery { time_ms, count } = alike[0].1;
            let (time, count) = (time_ms.to_string(), count.to_string());
            let ids: Vec<_> = alike.iter().map(|(id, _)| id.text()).collect();
            let mut words: Vec<&[u8]> = vec![b"XCLAIM", key.bytes, group, consumer, b"0"];
            words.extend(ids.iter().map(|id| id.as_bytes()));
            words.extend([&b"TIME"[..], time.as_bytes(), b"RETRYCOUNT", count.as_bytes(), b"FORCE", b"JUSTID"]);
            words.extend([&b"LASTID"[..], last.as_bytes()]);
            cx.replicate(&words);
        }
        if self.has_advanced {
            let read = self.entries_read.map_or("-1".to_owned(), |read| read.to_string());
            let words = [&b"XGROUP"[..], b"SETID", key.bytes, group, last.as_bytes(), b"ENTRIESREAD", read.as_bytes()];
            cx.replicate(&words);
        }
    }
}

// --- replies

fn write_id(reply: &mut Reply, id: StreamId) {
    reply.bulk(id.text().as_bytes());
}

fn write_text(reply: &mut Reply, text: ListpackValue<'_>) {
    match text {
        ListpackValue::Bytes(bytes) => reply.bulk(bytes),
        ListpackValue::Integer(n) => reply.bulk_int(n),
    }
}

/// Writes an entry: its ID, and an array of its fields and values.
fn write_entry(reply: &mut Reply, entry: &StreamEntry<'_>) {
    reply.array(2);
    write_entry_parts(reply, entry);
}

fn write_entry_parts(reply: &mut Reply, entry: &StreamEntry<'_>) {
    write_id(reply, entry.id);
    reply.array(2 * entry.len());
    for (field, value) in entry.pairs() {
        write_text(reply, field);
        write_text(reply, value);
    }
}

/// Writes an array of entries. Their number is known only after they are written.
fn write_entries<'a>(reply: &mut Reply, entries: impl Iterator<Item = StreamEntry<'a>>) {
    let start = reply.out.len();
    let mut written = 0;
    for entry in entries {
        write_entry(reply, &entry);
        written += 1;
    }
    reply.insert_at(start, |reply| reply.array(written));
}
