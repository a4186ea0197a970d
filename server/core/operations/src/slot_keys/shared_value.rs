//! A value that was copied from a key, and the commands that build it on another node.
//!
//! Small values travel as one `DUMP` payload. Large ones travel as **pieces**: ordinary commands of bounded size, which
//! every version and every replica understands. Other clients are served between two pieces.

use larder_base::number::{Digits, push_f64};
use larder_persist::rdb::{self, RdbVersion};
use larder_store::LongString;
use larder_types::bloom::Bloom;
use larder_types::element::Element;
use larder_types::hash::Hash;
use larder_types::object::{CollectionType, Object};
use larder_types::stream::{PendingEntry, Stream, StreamCounters, StreamId};
use larder_types::zset::ZSet;
use std::collections::BTreeSet;

/// The largest values that travel in one payload. It stays below the lowest `proto-max-bulk-len`, and takes a few
/// milliseconds to restore.
const WHOLE_STRING_BYTES_MAX: usize = 1_000_000;
const WHOLE_COLLECTION_BYTES_MAX: usize = 256 * 1024;

/// A piece is full once it has this many bytes or words.
const PIECE_BYTES: usize = 64 * 1024;
const PIECE_WORDS: usize = 1024;

/// The pending entries in the first piece of a stream. Further ones are claimed, which resets the idle time of their
/// consumers.
const RESTORED_PENDING_MAX: usize = 4096;

/// The value of a key at one moment. A large one shares its memory with the key until that changes.
pub enum SharedValue {
    String(LongString),
    /// With the bytes of the original. The clone does not count what it shares.
    Object(Object, usize),
}

/// A step in building a large value.
#[derive(Clone, Copy)]
pub enum Piece<'a> {
    /// A command to run.
    Write(&'a [&'a [u8]]),
    /// A command that returns the key's length. Any other result means that the receiver has evicted earlier pieces.
    CheckLength { command: &'static str, expected: u64 },
}

/// Receives pieces. Its first error ends the transfer.
pub type PieceSink<'a, E> = &'a mut dyn FnMut(Piece<'_>) -> Result<(), E>;

impl SharedValue {
    /// Whether the value has to travel in pieces.
    pub fn is_large(&self) -> bool {
        match self {
            SharedValue::String(text) => text.len() > WHOLE_STRING_BYTES_MAX,
            // The payload also has the blocks without set bits, which take no memory.
            SharedValue::Object(Object::Bloom(filter), _) => filter.bit_bytes() > WHOLE_STRING_BYTES_MAX as u64,
            // The payload has its text, which repeats the names that the document stores once.
            SharedValue::Object(Object::Json(json), bytes) => {
                *bytes > WHOLE_COLLECTION_BYTES_MAX || json.to_text().len() > WHOLE_STRING_BYTES_MAX
            }
            SharedValue::Object(_, bytes) => *bytes > WHOLE_COLLECTION_BYTES_MAX,
        }
    }

    /// The whole value in the format of `DUMP`.
    pub fn payload(&self) -> Vec<u8> {
        let mut payload = Vec::new();
        match self {
            SharedValue::String(text) => rdb::dump_string(&mut payload, text, false),
            SharedValue::Object(object, _) => rdb::dump_object(&mut payload, object, RdbVersion::V11, false),
        }
        payload
    }

    /// Sends the pieces that replace a key with this value. The key gets no expiry.
    ///
    /// # Errors
    ///
    /// That of the sink.
    pub fn send_pieces<E>(&self, name: &[u8], sink: PieceSink<'_, E>) -> Result<(), E> {
        sink(Piece::Write(&[b"DEL", name]))?;
        match self {
            SharedValue::String(text) => send_string(name, text, sink),
            SharedValue::Object(Object::List(list), _) => send_elements(&[b"RPUSH", name], "LLEN", list.iter(), sink),
            SharedValue::Object(Object::Set(set), _) => send_elements(&[b"SADD", name], "SCARD", set.iter(), sink),
            SharedValue::Object(Object::ZSet(zset), _) => send_zset(name, zset, sink),
            SharedValue::Object(Object::Hash(hash), _) => send_hash(name, hash, sink),
            SharedValue::Object(Object::Stream(stream), _) => send_stream(name, stream, sink),
            SharedValue::Object(Object::Bloom(filter), _) => send_bloom(name, filter, sink),
            SharedValue::Object(Object::Json(json), _) => send_json(name, &json.to_text(), sink),
        }
    }
}

/// The arguments of the next piece.
#[derive(Default)]
struct PieceArguments {
    bytes: Vec<u8>,
    /// Where each argument ends in `bytes`.
    ends: Vec<usize>,
}

impl PieceArguments {
    fn push(&mut self, word: &[u8]) {
        self.bytes.extend_from_slice(word);
        self.ends.push(self.bytes.len());
    }

    fn push_element(&mut self, element: Element<'_>) {
        self.push(element.text(&mut Digits::new()));
    }

    fn send_if_full<E>(&mut self, head: &[&[u8]], sink: PieceSink<'_, E>) -> Result<(), E> {
        let is_full = self.bytes.len() >= PIECE_BYTES || self.ends.len() >= PIECE_WORDS;
        if is_full { self.send(head, sink) } else { Ok(()) }
    }

    /// Sends the arguments after `head`, if there are any, and clears them.
    fn send<E>(&mut self, head: &[&[u8]], sink: PieceSink<'_, E>) -> Result<(), E> {
        if self.ends.is_empty() {
            return Ok(());
        }
        let mut words: Vec<&[u8]> = head.to_vec();
        let mut start = 0;
        for &end in &self.ends {
            words.push(&self.bytes[start..end]);
            start = end;
        }
        sink(Piece::Write(&words))?;
        self.bytes.clear();
        self.ends.clear();
        Ok(())
    }
}

fn send_string<E>(name: &[u8], text: &[u8], sink: PieceSink<'_, E>) -> Result<(), E> {
    // The end goes first, so that the receiver allocates the buffer once.
    for (number, piece) in text.chunks(PIECE_BYTES).enumerate().rev() {
        let offset = (number * PIECE_BYTES).to_string();
        sink(Piece::Write(&[b"SETRANGE", name, offset.as_bytes(), piece]))?;
    }
    sink(Piece::CheckLength { command: "STRLEN", expected: text.len() as u64 })
}

/// Sends the text as a string, which the receiver parses in the end.
fn send_json<E>(name: &[u8], text: &[u8], sink: PieceSink<'_, E>) -> Result<(), E> {
    send_string(name, text, sink)?;
    sink(Piece::Write(&[b"CACHE.PARSE", name]))?;
    sink(Piece::CheckLength { command: "EXISTS", expected: 1 })
}

fn send_elements<'a, E>(
    head: &[&[u8]],
    length_command: &'static str,
    elements: impl Iterator<Item = Element<'a>>,
    sink: PieceSink<'_, E>,
) -> Result<(), E> {
    let mut arguments = PieceArguments::default();
    let mut expected = 0;
    for element in elements {
        arguments.push_element(element);
        arguments.send_if_full(head, sink)?;
        expected += 1;
    }
    arguments.send(head, sink)?;
    sink(Piece::CheckLength { command: length_command, expected })
}

fn send_zset<E>(name: &[u8], zset: &ZSet, sink: PieceSink<'_, E>) -> Result<(), E> {
    let head: [&[u8]; 2] = [b"ZADD", name];
    let mut arguments = PieceArguments::default();
    let mut text = Vec::new();
    for (member, score) in zset.iter() {
        text.clear();
        push_f64(&mut text, score);
        arguments.push(&text);
        arguments.push(&member);
        arguments.send_if_full(&head, sink)?;
    }
    arguments.send(&head, sink)?;
    sink(Piece::CheckLength { command: "ZCARD", expected: zset.len() as u64 })
}

fn send_hash<E>(name: &[u8], hash: &Hash, sink: PieceSink<'_, E>) -> Result<(), E> {
    // At the time 0, no field has expired.
    send_fields(name, hash.iter(0).map(|entry| (entry.field, entry.value)), sink)?;
    // Expiries follow the check, since they change the length.
    sink(Piece::CheckLength { command: "HLEN", expected: hash.len() as u64 })?;
    let mut digits = Digits::new();
    for (field, expiry) in hash.iter(0).filter_map(|entry| Some((entry.field, entry.expiry?))) {
        let expiry = expiry.to_string();
        sink(Piece::Write(&[b"HPEXPIREAT", name, expiry.as_bytes(), b"FIELDS", b"1", field.text(&mut digits)]))?;
    }
    Ok(())
}

fn send_fields<'a, E>(
    name: &[u8],
    fields: impl Iterator<Item = (Element<'a>, Element<'a>)>,
    sink: PieceSink<'_, E>,
) -> Result<(), E> {
    let head: [&[u8]; 2] = [b"HSET", name];
    let mut arguments = PieceArguments::default();
    for (field, value) in fields {
        arguments.push_element(field);
        arguments.push_element(value);
        arguments.send_if_full(&head, sink)?;
    }
    arguments.send(&head, sink)
}

/// Needs no check of the length: filters without an expiry are never evicted.
fn send_bloom<E>(name: &[u8], filter: &Bloom, sink: PieceSink<'_, E>) -> Result<(), E> {
    sink(Piece::Write(&[b"BF.LOADCHUNK", name, b"1", &rdb::scandump_header(filter)]))?;
    // The offset after a chunk, counted from 1.
    let mut end = 1_u64;
    for block in filter.layers().iter().flat_map(|layer| layer.bytes_from(0)) {
        end += block.len() as u64;
        if block.iter().any(|byte| *byte != 0) {
            sink(Piece::Write(&[b"BF.LOADCHUNK", name, end.to_string().as_bytes(), block]))?;
        }
    }
    Ok(())
}

/// Sends the groups, the entries, the remaining pending entries, and the counters.
fn send_stream<E>(name: &[u8], stream: &Stream, sink: PieceSink<'_, E>) -> Result<(), E> {
    let (groups, claims) = split_groups(stream);
    sink(Piece::Write(&[b"RESTORE", name, b"0", &SharedValue::Object(groups.into_object(), 0).payload()]))?;
    // Only existing entries can be claimed. So deleted ones get placeholders until then.
    let is_deleted = |id: &StreamId| stream.log().range(*id, *id).next().is_none();
    let placeholders: BTreeSet<StreamId> = claims.iter().map(|(_, entry)| entry.id).filter(is_deleted).collect();
    send_entries(name, stream, &placeholders, sink)?;
    sink(Piece::CheckLength { command: "XLEN", expected: stream.len() + placeholders.len() as u64 })?;
    for (group, entry) in claims {
        let PendingEntry { id, delivery, .. } = entry;
        let line = format!("0 {id} TIME {} RETRYCOUNT {} FORCE JUSTID", delivery.time_ms, delivery.count);
        send_line(&[b"XCLAIM", name, group, entry.consumer_name()], &line, sink)?;
    }
    remove_placeholders(name, stream, &placeholders, sink)?;
    let StreamCounters { last_id, max_deleted_id, entries_added, .. } = stream.log().counters();
    // Counters from a file may contradict each other, which XSETID would refuse.
    let added = entries_added.max(stream.len());
    let line = format!("{last_id} ENTRIESADDED {added} MAXDELETEDID {}", max_deleted_id.min(last_id));
    send_line(&[b"XSETID", name], &line, sink)
}

/// Sends a command that consists of `head` and the words of a line.
fn send_line<E>(head: &[&[u8]], line: &str, sink: PieceSink<'_, E>) -> Result<(), E> {
    let mut words: Vec<&[u8]> = head.to_vec();
    words.extend(line.split(' ').map(str::as_bytes));
    sink(Piece::Write(&words))
}

/// A stream without entries that has the producers, the groups, their consumers, the released entries and the first
/// pending ones. The other pending entries are returned with the names of their groups.
fn split_groups(stream: &Stream) -> (Stream, Vec<(&[u8], PendingEntry<'_>)>) {
    let StreamCounters { last_id, entries_added, .. } = stream.log().counters();
    let mut groups = Stream::new();
    *groups.producers_mut() = stream.producers().clone();
    // A group cannot have read more than was added. An empty stream accepts any count.
    let _ = groups.log_mut().set_last_id(StreamId::MIN, Some(entries_added), None);
    let mut claims = Vec::new();
    let mut restored = 0;
    for group in stream.groups() {
        groups.create_group(group.name(), group.last_id(), group.entries_read());
        let Some(mut copy) = groups.group_mut(group.name()) else { continue };
        for consumer in group.consumers() {
            let (id, _) = copy.find_or_add_consumer(consumer.name(), consumer.seen_ms());
            copy.set_times(id, consumer.seen_ms(), consumer.active_ms());
        }
        group.released().iter().for_each(|entry| copy.load_released(entry.id, entry.delivery.count));
        for entry in group.pending_from(StreamId::MIN).filter(|entry| entry.consumer.is_some()) {
            let can_be_added = StreamId::MIN < entry.id && entry.id <= last_id;
            if restored >= RESTORED_PENDING_MAX && can_be_added {
                claims.push((group.name(), entry));
            } else {
                let (id, _) = copy.find_or_add_consumer(entry.consumer_name(), 0);
                copy.load_pending(id, entry.id, entry.delivery);
                restored += 1;
            }
        }
    }
    (groups, claims)
}

fn send_entries<E>(
    name: &[u8],
    stream: &Stream,
    placeholders: &BTreeSet<StreamId>,
    sink: PieceSink<'_, E>,
) -> Result<(), E> {
    let head: [&[u8]; 2] = [b"XADD", name];
    let mut placeholders = placeholders.iter().copied().peekable();
    let mut arguments = PieceArguments::default();
    for entry in stream.log().range(StreamId::MIN, StreamId::MAX) {
        while let Some(id) = placeholders.next_if(|id| *id < entry.id) {
            send_line(&head, &format!("{id} deleted 1"), sink)?;
        }
        arguments.push(entry.id.text().as_bytes());
        for (field, value) in entry.pairs() {
            arguments.push(field.as_bytes(&mut Digits::new()));
            arguments.push(value.as_bytes(&mut Digits::new()));
        }
        arguments.send(&head, sink)?;
    }
    placeholders.try_for_each(|id| send_line(&head, &format!("{id} deleted 1"), sink))
}

fn remove_placeholders<E>(
    name: &[u8],
    stream: &Stream,
    placeholders: &BTreeSet<StreamId>,
    sink: PieceSink<'_, E>,
) -> Result<(), E> {
    let first = stream.log().range(StreamId::MIN, StreamId::MAX).next().map(|entry| entry.id);
    let leading = placeholders.iter().take_while(|id| first.is_none_or(|first| **id < first)).count();
    let head: [&[u8]; 2] = [b"XDEL", name];
    let mut arguments = PieceArguments::default();
    for id in placeholders.iter().skip(leading) {
        arguments.push(id.text().as_bytes());
        arguments.send_if_full(&head, sink)?;
    }
    arguments.send(&head, sink)?;
    // Those before the first entry are trimmed. XDEL would set the highest deleted ID, which XSETID cannot clear.
    for left in (0..leading).step_by(PIECE_WORDS).rev() {
        send_line(&[b"XTRIM", name], &format!("MAXLEN {}", stream.len() + left as u64), sink)?;
    }
    Ok(())
}
