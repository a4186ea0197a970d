//! Streams: nodes as listpacks, counters, and groups with their pending entries.
//!
//! ```text
//! stream   = nodes (id listpack){nodes}  length last-id  [first-id max-deleted-id added]  groups group{groups}
//!            [keep-seconds keep-count  producers producer{producers}  recorded repeated]
//! group    = name last-id [read]  pending (id time count){pending}  consumers consumer{consumers}  [released id{released}]
//! consumer = name seen-time [active-time]  pending id{pending}
//! producer = name messages (message-id id){messages}
//! ```
//!
//! Numbers are encoded as lengths. Names, message IDs, listpacks and the IDs of nodes are strings. The IDs of nodes and
//! pending entries have 16 bytes, big-endian. Other IDs are two lengths. Later types have added the parts in brackets.
//!
//! Only streams with idempotent producers or released entries (XNACK) are written with the last two additions. For
//! servers that cannot read these, released entries belong to a consumer with an empty name, which XPENDING shows anyway.

use super::read::{RdbReader, RdbResult, RdbValueError};
use super::write::{push_length, push_millis, push_string};
use super::{LoadNote, RdbVersion, value_type};
use larder_types::stream::{
    Consumer, ConsumerGroup, Delivery, EntryLog, GroupMut, MessageCounters, MessageKey, ProducerLimits, Producers,
    Stream, StreamCounters, StreamId,
};
use std::collections::HashMap;

/// Represents an unknown number of read entries.
const READ_UNKNOWN: u64 = u64::MAX;

/// The active time of a consumer that never received an entry.
const NEVER: i64 = -1;

/// The name of the consumer that has the entries without a consumer.
const NO_CONSUMER: &[u8] = b"";

/// The first version in which Redis writes the limits for producers. Files of Larder have lower ones.
const VERSION_WITH_PRODUCERS: u16 = 13;

/// Whether streams of this type have counters. All that are written have them.
fn has_counters(kind: u8) -> bool {
    kind >= value_type::STREAM_LISTPACKS_2
}

/// Whether consumers have an active time.
fn has_active_times(kind: u8) -> bool {
    kind >= value_type::STREAM_LISTPACKS_3
}

/// Whether the messages of producers are recorded.
fn has_producers(kind: u8) -> bool {
    kind >= value_type::STREAM_LISTPACKS_4
}

/// Whether groups have released entries.
fn has_released(kind: u8) -> bool {
    kind >= value_type::STREAM_LISTPACKS_5
}

/// The type that a version writes.
pub(super) fn type_in(stream: &Stream, version: RdbVersion) -> u8 {
    match version {
        RdbVersion::V10 | RdbVersion::AofBase | RdbVersion::V11 if stream.has_newest_features() => {
            value_type::STREAM_LISTPACKS_5
        }
        RdbVersion::Portable | RdbVersion::Redis7 | RdbVersion::V10 | RdbVersion::AofBase => {
            value_type::STREAM_LISTPACKS_2
        }
        RdbVersion::V11 | RdbVersion::Valkey => value_type::STREAM_LISTPACKS_3,
    }
}

/// Appends a stream with the parts that a version supports.
pub(super) fn push(out: &mut Vec<u8>, stream: &Stream, version: RdbVersion, compress: bool) {
    push_nodes(out, stream.log(), compress);
    let StreamCounters { last_id, first_id, max_deleted_id, entries_added } = stream.log().counters();
    push_length(out, stream.len());
    push_id(out, last_id);
    push_id(out, first_id);
    push_id(out, max_deleted_id);
    push_length(out, entries_added);
    push_length(out, stream.groups().len() as u64);
    let kind = type_in(stream, version);
    let adopted = (!has_released(kind) && stream.has_newest_features()).then(|| with_released_adopted(stream));
    for group in adopted.as_ref().unwrap_or(stream).groups() {
        push_group(out, group, kind, compress);
    }
    if has_producers(kind) {
        push_producers(out, stream.producers(), compress);
    }
}

/// A copy in which the released entries belong to [`NO_CONSUMER`].
fn with_released_adopted(stream: &Stream) -> Stream {
    let mut copy = stream.clone();
    for name in stream.groups().filter(|group| group.released_len() > 0).map(ConsumerGroup::name) {
        if let Some(mut group) = copy.group_mut(name) {
            let (consumer, _) = group.find_or_add_consumer(NO_CONSUMER, 0);
            group.adopt_released(consumer);
        }
    }
    copy
}

fn push_producers(out: &mut Vec<u8>, producers: &Producers, compress: bool) {
    push_length(out, producers.limits().duration_s.into());
    push_length(out, producers.limits().messages_max.into());
    push_length(out, producers.iter().count() as u64);
    for (name, producer) in producers.iter() {
        push_string(out, name, compress);
        push_length(out, producer.messages().count() as u64);
        for (id, entry) in producer.messages() {
            push_string(out, id, compress);
            push_id(out, entry);
        }
    }
    push_length(out, producers.counters().recorded);
    push_length(out, producers.counters().duplicates);
}

fn push_nodes(out: &mut Vec<u8>, log: &EntryLog, compress: bool) {
    push_length(out, log.nodes_len() as u64);
    let (mut listpacks, mut listpack) = (log.listpacks(), Vec::new());
    while let Some(id) = listpacks.next_into(&mut listpack) {
        push_string(out, &raw(id), compress);
        push_string(out, &listpack, compress);
    }
}

fn push_group(out: &mut Vec<u8>, group: &ConsumerGroup, kind: u8, compress: bool) {
    push_string(out, group.name(), compress);
    push_id(out, group.last_id());
    push_length(out, group.entries_read().unwrap_or(READ_UNKNOWN));
    push_length(out, group.pending_len() as u64);
    for entry in group.pending_from(StreamId::MIN) {
        out.extend_from_slice(&raw(entry.id));
        push_millis(out, entry.delivery.time_ms);
        push_length(out, entry.delivery.count);
    }
    push_length(out, group.consumers_len() as u64);
    for consumer in group.consumers() {
        push_consumer(out, consumer, kind, compress);
    }
    if has_released(kind) {
        push_length(out, group.released_len() as u64);
        group.released().iter().for_each(|entry| out.extend_from_slice(&raw(entry.id)));
    }
}

fn push_consumer(out: &mut Vec<u8>, consumer: &Consumer, kind: u8, compress: bool) {
    push_string(out, consumer.name(), compress);
    push_millis(out, consumer.seen_ms());
    if has_active_times(kind) {
        push_millis(out, consumer.active_ms().unwrap_or(NEVER));
    }
    push_length(out, consumer.pending_len() as u64);
    for id in consumer.pending_ids() {
        out.extend_from_slice(&raw(id));
    }
}

fn push_id(out: &mut Vec<u8>, id: StreamId) {
    push_length(out, id.ms);
    push_length(out, id.seq);
}

fn raw(id: StreamId) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.seq)).to_be_bytes()
}

fn id_of(raw: [u8; 16]) -> StreamId {
    let both = u128::from_be_bytes(raw);
    StreamId::new((both >> 64) as u64, both as u64)
}

/// Reads a stream of this type. It may be empty. It gets `limits` unless it has its own.
pub(super) fn load(reader: &mut RdbReader<'_>, kind: u8, limits: ProducerLimits) -> RdbResult<Stream> {
    let mut stream = Stream::with_limits(limits);
    load_nodes(reader, stream.log_mut())?;
    load_counters(reader, stream.log_mut(), kind)?;
    for _ in 0..reader.length()? {
        load_group(reader, &mut stream, kind)?;
    }
    if has_producers(kind) {
        load_producers(reader, stream.producers_mut())?;
    }
    Ok(stream)
}

fn load_nodes(reader: &mut RdbReader<'_>, log: &mut EntryLog) -> RdbResult<()> {
    for _ in 0..reader.length()? {
        let raw = <[u8; 16]>::try_from(&*reader.string()?).map_err(|_| RdbValueError::Corrupt)?;
        log.load_listpack(id_of(raw), &reader.string()?).map_err(|_| RdbValueError::Corrupt)?;
    }
    Ok(())
}

fn load_counters(reader: &mut RdbReader<'_>, log: &mut EntryLog, kind: u8) -> RdbResult<()> {
    let (stored, entries) = (reader.length()?, log.len());
    if stored != entries {
        reader.note(LoadNote::StreamLength { stored, entries });
    }
    let last_id = load_id(reader)?;
    let is_last = if has_counters(kind) {
        let (first_id, max_deleted_id) = (load_id(reader)?, load_id(reader)?);
        log.load_counters(StreamCounters { last_id, first_id, max_deleted_id, entries_added: reader.length()? })
    } else {
        log.load_last_id(last_id)
    };
    if !is_last {
        reader.note(LoadNote::StreamLastId);
    }
    Ok(())
}

fn load_id(reader: &mut RdbReader<'_>) -> RdbResult<StreamId> {
    Ok(StreamId::new(reader.length()?, reader.length()?))
}

fn load_group(reader: &mut RdbReader<'_>, stream: &mut Stream, kind: u8) -> RdbResult<()> {
    let name = reader.string()?;
    let last_id = load_id(reader)?;
    let entries_read = match has_counters(kind) {
        true => Some(reader.length()?).filter(|&read| read != READ_UNKNOWN),
        false => stream.log().added_until(last_id),
    };
    if !stream.create_group(&name, last_id, entries_read) {
        return Err(RdbValueError::Corrupt);
    }
    let mut group = stream.group_mut(&name).ok_or(RdbValueError::Corrupt)?;
    let mut pending = load_pending(reader)?;
    for _ in 0..reader.length()? {
        load_consumer(reader, &mut group, &mut pending, kind)?;
    }
    if has_released(kind) {
        for _ in 0..reader.length()? {
            let id = id_of(reader.chunk()?);
            group.load_released(id, pending.remove(&id).ok_or(RdbValueError::Corrupt)?.count);
        }
    }
    if !pending.is_empty() {
        reader.note(LoadNote::NoConsumer { entries: pending.len() as u64 });
        let (consumer, _) = group.find_or_add_consumer(NO_CONSUMER, 0);
        for (id, delivery) in pending {
            group.load_pending(consumer, id, delivery);
        }
    }
    Ok(())
}

/// Reads the pending entries of a group. Their consumers follow later.
fn load_pending(reader: &mut RdbReader<'_>) -> RdbResult<HashMap<StreamId, Delivery>> {
    let mut pending = HashMap::new();
    for _ in 0..reader.length()? {
        let id = id_of(reader.chunk()?);
        let delivery = Delivery { time_ms: reader.millis()?, count: reader.length()? };
        if pending.insert(id, delivery).is_some() {
            return Err(RdbValueError::Corrupt);
        }
    }
    Ok(pending)
}

fn load_consumer(
    reader: &mut RdbReader<'_>,
    group: &mut GroupMut<'_>,
    pending: &mut HashMap<StreamId, Delivery>,
    kind: u8,
) -> RdbResult<()> {
    let name = reader.string()?;
    let seen_ms = reader.millis()?;
    let active_ms = if has_active_times(kind) { reader.millis()? } else { seen_ms };
    let (consumer, is_new) = group.find_or_add_consumer(&name, seen_ms);
    if !is_new {
        return Err(RdbValueError::Corrupt);
    }
    group.set_times(consumer, seen_ms, Some(active_ms).filter(|&active_ms| active_ms != NEVER));
    for _ in 0..reader.length()? {
        let id = id_of(reader.chunk()?);
        let delivery = pending.remove(&id).ok_or(RdbValueError::Corrupt)?;
        group.load_pending(consumer, id, delivery);
    }
    Ok(())
}

fn load_producers(reader: &mut RdbReader<'_>, producers: &mut Producers) -> RdbResult<()> {
    let limits = ProducerLimits {
        duration_s: load_limit(reader, ProducerLimits::MAX.duration_s)?,
        messages_max: load_limit(reader, ProducerLimits::MAX.messages_max)?,
    };
    // Redis writes the limits of every stream. Default ones do not show that the stream uses the feature.
    let is_from_redis = reader.version() >= VERSION_WITH_PRODUCERS;
    if is_from_redis && limits == ProducerLimits::default() {
        *producers = Producers::new(limits);
    } else if limits != producers.limits() || (!is_from_redis && limits != ProducerLimits::default()) {
        producers.set_limits(limits);
    }
    for _ in 0..reader.length()? {
        let name = reader.string()?;
        for _ in 0..reader.length()? {
            let id = reader.string()?;
            let entry = load_id(reader)?;
            let key = MessageKey { producer: &name, id: &id };
            if producers.find(key, 0).is_none() {
                producers.record(key, entry, 0);
            }
        }
    }
    producers.set_counters(MessageCounters { recorded: reader.length()?, duplicates: reader.length()? });
    Ok(())
}

fn load_limit(reader: &mut RdbReader<'_>, max: u32) -> RdbResult<u32> {
    u32::try_from(reader.length()?).ok().filter(|limit| (1..=max).contains(limit)).ok_or(RdbValueError::Corrupt)
}
