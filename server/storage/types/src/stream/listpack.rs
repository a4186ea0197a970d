//! Converts nodes from and to Redis's listpacks, as in DUMP and in RDB files with the types 15, 19 and 21.
//!
//! ```text
//! listpack = bytes:u32 elements:u16 element* 0xff         an element is followed by its length, to be read backwards
//! elements = live deleted n field{n} 0  entry*
//! entry    = flags ms seq [n] (field value){n} | value{n}  lp-count         `ms`, `seq`: distances from the node's ID
//! ```
//!
//! Source: the description in Redis's `t_stream.c` and antirez's listpack.md.

use super::id::StreamId;
use super::id_map::IdMapPosition;
use super::listpack_value::{self, EncodedValue, encode_integer, push_backlen};
use super::log::{EntryLog, StreamCounters};
use super::node::{EntryLocation, StreamNode};

const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;
const HEAD: usize = 6;
const END: u8 = 0xff;

/// The header's count if there are too many elements to count.
const COUNT_UNKNOWN: u16 = u16::MAX;

/// The bytes are not a node of a stream, or its entries do not follow the previous node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a listpack that is not a node of a stream, or whose entries do not follow the previous ones")]
pub struct Corrupt;

/// The nodes of a stream as listpacks, in order.
pub struct Listpacks<'a> {
    log: &'a EntryLog,
    next: Option<IdMapPosition>,
}

impl Listpacks<'_> {
    /// Writes the next node to `out` and returns the node's ID.
    pub fn next_into(&mut self, out: &mut Vec<u8>) -> Option<StreamId> {
        let place = self.next?;
        self.next = self.log.nodes.after(place);
        let (master, node) = self.log.nodes.at(place);
        out.clear();
        write_node(out, master, node);
        Some(master)
    }
}

impl EntryLog {
    /// The nodes as listpacks. There are [`EntryLog::nodes_len`] of them.
    pub fn listpacks(&self) -> Listpacks<'_> {
        Listpacks { log: self, next: self.nodes.first() }
    }

    /// Appends a node with the ID `master`, unless it is empty. Of the counters it updates only the length: see
    /// [`EntryLog::load_counters`].
    ///
    /// # Errors
    ///
    /// [`Corrupt`]. Then nothing has changed.
    pub fn load_listpack(&mut self, master: StreamId, listpack: &[u8]) -> Result<(), Corrupt> {
        if self.nodes.last().is_some_and(|place| self.nodes.at(place).1.last() >= master) {
            return Err(Corrupt);
        }
        let node = read_node(master, listpack)?;
        if node.live() > 0 || node.deleted() > 0 {
            self.push_node(master, node);
        }
        Ok(())
    }

    /// Sets the counters from a file. Returns false if the last ID was less than a loaded entry's. It is raised then, so
    /// that new entries can follow.
    pub fn load_counters(&mut self, mut counters: StreamCounters) -> bool {
        let mut is_last = true;
        if let Some(end) = self.nodes.last().map(|place| self.nodes.at(place).1.last()) {
            is_last = end <= counters.last_id;
            counters.last_id = counters.last_id.max(end);
            // A deleted last entry is still in its node, so new IDs must be larger. XSETID ensures this if the entry is
            // known to be deleted, but files of type 15 do not say so.
            if self.last_entry_id() != Some(end) {
                counters.max_deleted_id = counters.max_deleted_id.max(end);
            }
        }
        self.counters = counters;
        is_last
    }

    /// Sets the last ID from a file of type 15, which has no other counters. Returns as [`EntryLog::load_counters`].
    pub fn load_last_id(&mut self, last_id: StreamId) -> bool {
        let counters = StreamCounters { last_id, entries_added: self.len(), ..StreamCounters::default() };
        let is_last = self.load_counters(counters);
        self.update_first_id();
        is_last
    }
}

fn write_node(out: &mut Vec<u8>, master: StreamId, node: &StreamNode) {
    let mut writer = NodeWriter { out, elements: 0 };
    writer.out.extend_from_slice(&[0; HEAD]);
    writer.integer(i64::from(node.live()));
    writer.integer(i64::from(node.deleted()));
    writer.integer(node.fields().count() as i64);
    let mut fields = node.fields();
    while let Some(field) = fields.next_encoded() {
        writer.element(field.as_bytes());
    }
    writer.integer(0);
    for raw in node.scan(master) {
        write_entry(&mut writer, master, node, raw);
    }
    let NodeWriter { out, elements } = writer;
    out.push(END);
    let bytes = out.len() as u32;
    out[..4].copy_from_slice(&bytes.to_le_bytes());
    let elements = u16::try_from(elements).unwrap_or(COUNT_UNKNOWN);
    out[4..HEAD].copy_from_slice(&elements.to_le_bytes());
}

fn write_entry(writer: &mut NodeWriter<'_>, master: StreamId, node: &StreamNode, raw: EntryLocation) {
    let entry = node.entry(raw);
    let (mut elements, has_node_fields) = entry.elements();
    let flags = if raw.is_deleted { DELETED } else { 0 } | if has_node_fields { SAME_FIELDS } else { 0 };
    let start = writer.elements;
    writer.integer(flags);
    writer.integer(raw.id.ms.wrapping_sub(master.ms) as i64);
    writer.integer(raw.id.seq.wrapping_sub(master.seq) as i64);
    if !has_node_fields {
        writer.integer(entry.len() as i64);
    }
    while let Some(element) = elements.next_encoded() {
        writer.element(element.as_bytes());
    }
    writer.integer((writer.elements - start) as i64);
}

struct NodeWriter<'a> {
    out: &'a mut Vec<u8>,
    elements: usize,
}

impl NodeWriter<'_> {
    fn element(&mut self, encoded: &[u8]) {
        self.out.extend_from_slice(encoded);
        self.back_length(encoded.len());
    }

    fn integer(&mut self, value: i64) {
        let length = encode_integer(self.out, value);
        self.back_length(length);
    }

    fn back_length(&mut self, length: usize) {
        push_backlen(self.out, length);
        self.elements += 1;
    }
}

fn read_node(master: StreamId, listpack: &[u8]) -> Result<StreamNode, Corrupt> {
    let mut reader = NodeReader::open(listpack)?;
    // The entries that follow are counted instead.
    let (_live, _deleted) = (reader.count()?, reader.count()?);
    let field_count = reader.count()?;
    let mut fields = Vec::new();
    for _ in 0..field_count {
        fields.push(reader.element()?);
    }
    if reader.integer()? != 0 {
        return Err(Corrupt);
    }
    let mut node = StreamNode::new(master, fields.iter().copied());
    let mut pairs = Vec::new();
    while !reader.is_at_end() {
        read_entry(&mut reader, master, &mut node, &fields, &mut pairs)?;
    }
    node.close();
    Ok(node)
}

fn read_entry<'a>(
    reader: &mut NodeReader<'a>,
    master: StreamId,
    node: &mut StreamNode,
    fields: &[EncodedValue<'a>],
    pairs: &mut Vec<(EncodedValue<'a>, EncodedValue<'a>)>,
) -> Result<(), Corrupt> {
    let start = reader.elements;
    let flags = reader.integer()?;
    let ms = master.ms.wrapping_add(reader.integer()? as u64);
    let id = StreamId::new(ms, master.seq.wrapping_add(reader.integer()? as u64));
    let is_first = node.live() == 0 && node.deleted() == 0;
    if id < node.last() || (id == node.last() && !is_first) {
        return Err(Corrupt);
    }
    pairs.clear();
    if flags & SAME_FIELDS != 0 {
        for &field in fields {
            pairs.push((field, reader.element()?));
        }
    } else {
        for _ in 0..reader.count()? {
            pairs.push((reader.element()?, reader.element()?));
        }
    }
    let elements = reader.elements - start;
    if reader.count()? != elements as u64 {
        return Err(Corrupt);
    }
    let at = node.push(master, id, pairs.iter().copied());
    if flags & DELETED != 0 {
        node.delete_at(at);
    }
    Ok(())
}

/// Reads elements from the start of a listpack. It checks everything, since files are untrusted.
struct NodeReader<'a> {
    rest: &'a [u8],
    elements: usize,
}

impl<'a> NodeReader<'a> {
    fn open(listpack: &'a [u8]) -> Result<Self, Corrupt> {
        let (bytes, rest) = listpack.split_first_chunk().ok_or(Corrupt)?;
        let (_, rest) = rest.split_first_chunk::<2>().ok_or(Corrupt)?;
        let (&end, rest) = rest.split_last().ok_or(Corrupt)?;
        let is_whole = u32::from_le_bytes(*bytes) as usize == listpack.len() && end == END;
        is_whole.then_some(Self { rest, elements: 0 }).ok_or(Corrupt)
    }

    fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    fn element(&mut self) -> Result<EncodedValue<'a>, Corrupt> {
        let (encoded, rest) = EncodedValue::split(self.rest).ok_or(Corrupt)?;
        let back = listpack_value::stored_backlen(encoded.as_bytes().len(), rest);
        self.rest = rest.get(back..).ok_or(Corrupt)?;
        self.elements += 1;
        Ok(encoded)
    }

    fn integer(&mut self) -> Result<i64, Corrupt> {
        self.element()?.integer().ok_or(Corrupt)
    }

    fn count(&mut self) -> Result<u64, Corrupt> {
        u64::try_from(self.integer()?).map_err(|_| Corrupt)
    }
}
