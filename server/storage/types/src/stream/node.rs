//! A node: up to about a hundred consecutive entries in one allocation.
//!
//! ```text
//! field*  entry*                                  the fields of the first entry, then all entries
//! entry = length head [ms] [seq] body             `length` counts the bytes after it
//! body  = value*  or  count (field value)*        `head` has flags for the form and for the numbers that follow it
//! ```
//!
//! Numbers are LEB128, fields and values are encoded as in `listpack_value`. An entry's ID is stored as the difference
//! from the previous one, which usually takes no more than one or two bytes. The length allows skipping an entry
//! without decoding it. Deleting an entry sets a bit. The node is removed with its last entry.

use super::id::StreamId;
use super::listpack_value::{self, EncodeListpackValue, EncodedValue, ListpackValue};
use crate::relocation::Relocation;
use crate::shared_vec::SharedVec;
use std::ops::Deref;

/// The entry is deleted.
const DELETED: u8 = 1;

/// The entry does not have the node's fields, so it includes their names.
const OWN_FIELDS: u8 = 1 << 1;

/// The milliseconds differ from the previous entry, or from the node's ID for the first. The difference follows, and
/// `seq` starts at 0.
const NEW_MS: u8 = 1 << 2;

/// `seq` is not the next possible number. The difference follows.
const SEQ_AHEAD: u8 = 1 << 3;

/// The most bytes of an entry besides its elements: length, head, two differences and the number of fields.
const ENTRY_HEAD_MAX: usize = 5 + 1 + 10 + 10 + 5;

/// The limits of a node: the settings `stream-node-max-bytes` and `stream-node-max-entries`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLimits {
    /// Bytes of the listpack that Redis would store. 0 means [`NodeLimits::LISTPACK_MAX`].
    pub bytes_max: usize,
    /// Entries, including deleted ones. 0 means no limit.
    pub entries_max: usize,
}

impl NodeLimits {
    /// The most bytes of one entry's fields and values, and of a node.
    pub const LISTPACK_MAX: usize = 1 << 30;
}

impl Default for NodeLimits {
    fn default() -> Self {
        Self { bytes_max: 4096, entries_max: 100 }
    }
}

#[derive(Clone, Debug)]
pub(super) struct StreamNode {
    bytes: NodeBytes,
    /// The ID of the last entry, deleted or not.
    last: StreamId,
    live: u32,
    deleted: u32,
    /// The number of fields of the first entry.
    fields: u32,
    /// The offset of the first entry.
    entries_at: u32,
    /// The offset of the last entry's head.
    last_at: u32,
    /// The size of this node as a listpack, without the two counters at its start.
    listpack: u32,
}

/// The bytes of a node. Only the last node of a stream is open. Copies of the stream share all others.
#[derive(Debug)]
enum NodeBytes {
    Open(Vec<u8>),
    Closed(SharedVec<u8>),
}

impl StreamNode {
    /// An empty node for a first entry with the ID `first` and these fields.
    pub(super) fn new<W: EncodeListpackValue>(first: StreamId, fields: impl Iterator<Item = W> + Clone) -> Self {
        /// Header and end marker of a listpack.
        const LISTPACK_FRAME: usize = 6 + 1;
        let mut bytes = Vec::with_capacity(fields.clone().map(EncodeListpackValue::length_max).sum());
        let mut listpack = LISTPACK_FRAME + listpack_value::integer_in_listpack(0);
        let mut count = 0;
        for field in fields {
            listpack += listpack_value::in_listpack(field.encode(&mut bytes));
            count += 1;
        }
        Self {
            entries_at: bytes.len() as u32,
            bytes: NodeBytes::Open(bytes),
            last: first,
            live: 0,
            deleted: 0,
            fields: count,
            last_at: 0,
            listpack: (listpack + listpack_value::integer_in_listpack(i64::from(count))) as u32,
        }
    }

    /// Heap bytes.
    pub(super) fn bytes(&self) -> usize {
        match &self.bytes {
            NodeBytes::Open(bytes) => bytes.capacity(),
            NodeBytes::Closed(bytes) => bytes.bytes(),
        }
    }

    pub(super) fn last(&self) -> StreamId {
        self.last
    }

    pub(super) fn live(&self) -> u32 {
        self.live
    }

    pub(super) fn deleted(&self) -> u32 {
        self.deleted
    }

    /// Whether the next entry, with `text_bytes` in its fields and values, must go into a new node.
    pub(super) fn is_full(&self, limits: NodeLimits, text_bytes: usize) -> bool {
        let bytes_max = match limits.bytes_max {
            0 => NodeLimits::LISTPACK_MAX,
            bytes_max => bytes_max.min(NodeLimits::LISTPACK_MAX),
        };
        let entries = self.live as usize + self.deleted as usize;
        self.listpack_bytes() + text_bytes >= bytes_max || (limits.entries_max > 0 && entries >= limits.entries_max)
    }

    /// The size of the listpack that Redis would store.
    pub(super) fn listpack_bytes(&self) -> usize {
        self.listpack as usize
            + listpack_value::integer_in_listpack(i64::from(self.live))
            + listpack_value::integer_in_listpack(i64::from(self.deleted))
    }

    /// Appends an entry with a larger ID than all others. `master` is the node's ID.
    pub(super) fn push<W: EncodeListpackValue>(
        &mut self,
        master: StreamId,
        id: StreamId,
        pairs: impl Iterator<Item = (W, W)> + Clone,
    ) -> EntryOffset {
        let has_own_fields = !self.has_fields(pairs.clone().map(|(field, _)| field));
        let head = self.head_of(id, has_own_fields);
        let out = self.bytes.open();
        reserve(out, pairs.clone().map(|(field, value)| field.length_max() + value.length_max()).sum());
        let start = out.len();
        head.push(out);
        // Redis also stores the flags, the differences from the node's ID and the number of elements.
        let mut listpack = listpack_value::integer_in_listpack(0)
            + listpack_value::integer_in_listpack(id.ms.wrapping_sub(master.ms) as i64)
            + listpack_value::integer_in_listpack(id.seq.wrapping_sub(master.seq) as i64);
        let mut elements = 3;
        if has_own_fields {
            let count = pairs.clone().count();
            push_number(out, count as u64);
            listpack += listpack_value::integer_in_listpack(count as i64);
            elements += count as i64 + 1;
        }
        for (field, value) in pairs {
            if has_own_fields {
                listpack += listpack_value::in_listpack(field.encode(out));
            }
            listpack += listpack_value::in_listpack(value.encode(out));
            elements += 1;
        }
        let at = push_length(out, start);
        self.listpack += (listpack + listpack_value::integer_in_listpack(elements)) as u32;
        self.last_at = at.0 as u32;
        self.last = id;
        self.live += 1;
        at
    }

    /// Releases the spare capacity. It copies the bytes, since allocators do not move a block that shrinks a little.
    pub(super) fn close(&mut self) {
        self.bytes = NodeBytes::Closed(SharedVec::from(&*self.bytes));
    }

    /// Marks an entry as deleted. It must not be deleted yet.
    pub(super) fn delete_at(&mut self, entry: EntryOffset) {
        *self.bytes.at_mut(entry) |= DELETED;
        self.live -= 1;
        self.deleted += 1;
    }

    /// Iterates over all entries, including deleted ones. `master` is the node's ID.
    pub(super) fn scan(&self, master: StreamId) -> NodeScan<'_> {
        NodeScan { node: self, bytes: &self.bytes, at: self.entries_at as usize, id: master }
    }

    /// As [`StreamNode::scan`], but continues from a marked position of this node.
    pub(super) fn scan_from(&self, mark: NodeScanPosition) -> NodeScan<'_> {
        NodeScan { node: self, bytes: &self.bytes, at: mark.at as usize, id: mark.id }
    }

    /// The fields of the first entry, which most others share.
    pub(super) fn fields(&self) -> NodeValues<'_> {
        NodeValues(&self.bytes[..self.entries_at as usize])
    }

    /// Decodes an entry that [`NodeScan`] has found.
    pub(super) fn entry(&self, raw: EntryLocation) -> StreamEntry<'_> {
        let mut body = &self.bytes[raw.body..raw.end];
        let (names, count) = match raw.has_own_fields {
            true => (None, take_number(&mut body) as usize),
            false => (Some(self.fields()), self.fields as usize),
        };
        StreamEntry { id: raw.id, names, values: NodeValues(body), count }
    }

    /// The last entry, unless it is deleted. Does not scan the node, since the latest entry is requested most often.
    pub(super) fn last_entry(&self) -> Option<StreamEntry<'_>> {
        let at = self.last_at as usize;
        let mut rest = &self.bytes[at..];
        let head = take_head(&mut rest);
        let numbers = u8::from(head & NEW_MS != 0) + u8::from(head & SEQ_AHEAD != 0);
        for _ in 0..numbers {
            take_number(&mut rest);
        }
        let (body, end) = (self.bytes.len() - rest.len(), self.bytes.len());
        let has_own_fields = head & OWN_FIELDS != 0;
        let raw = EntryLocation {
            id: self.last,
            at: EntryOffset(at),
            is_deleted: head & DELETED != 0,
            has_own_fields,
            body,
            end,
        };
        (!raw.is_deleted).then(|| self.entry(raw))
    }

    fn has_fields<W: EncodeListpackValue>(&self, mut fields: impl Iterator<Item = W>) -> bool {
        let mut own = self.fields();
        loop {
            match (own.next(), fields.next()) {
                (None, None) => return true,
                (Some(own), Some(field)) if field.is(own) => {}
                _ => return false,
            }
        }
    }

    fn head_of(&self, id: StreamId, has_own_fields: bool) -> EntryHead {
        let is_first = self.live == 0 && self.deleted == 0;
        let ms = (id.ms != self.last.ms).then(|| id.ms - self.last.ms);
        let seq_next = match (ms, is_first) {
            (Some(_), _) => 0,
            (None, true) => self.last.seq,
            (None, false) => self.last.seq + 1,
        };
        EntryHead { has_own_fields, ms, seq: (id.seq != seq_next).then(|| id.seq - seq_next) }
    }

    /// Moves blocks out of sparse pages.
    pub(super) fn relocate(&mut self, relocation: &mut Relocation) {
        match &mut self.bytes {
            NodeBytes::Open(bytes) => relocation.vec(bytes),
            NodeBytes::Closed(bytes) => bytes.relocate(relocation),
        };
    }
}

impl NodeBytes {
    /// The bytes for appending. Reopens a closed node.
    fn open(&mut self) -> &mut Vec<u8> {
        if let NodeBytes::Closed(bytes) = self {
            *self = NodeBytes::Open(bytes.to_vec());
        }
        let NodeBytes::Open(bytes) = self else { unreachable!("it has just been opened") };
        bytes
    }

    fn at_mut(&mut self, at: EntryOffset) -> &mut u8 {
        match self {
            NodeBytes::Open(bytes) => &mut bytes[at.0],
            NodeBytes::Closed(bytes) => &mut bytes[at.0],
        }
    }
}

impl Deref for NodeBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            NodeBytes::Open(bytes) => bytes,
            NodeBytes::Closed(bytes) => bytes,
        }
    }
}

impl Clone for NodeBytes {
    /// Keeps the capacity, since the log has counted it.
    fn clone(&self) -> Self {
        match self {
            NodeBytes::Open(bytes) => {
                let mut copy = Vec::with_capacity(bytes.capacity());
                copy.extend_from_slice(bytes);
                NodeBytes::Open(copy)
            }
            NodeBytes::Closed(bytes) => NodeBytes::Closed(bytes.clone()),
        }
    }
}

/// The part of an entry between its length and its body.
struct EntryHead {
    has_own_fields: bool,
    ms: Option<u64>,
    seq: Option<u64>,
}

impl EntryHead {
    fn push(&self, out: &mut Vec<u8>) {
        let mut head = if self.has_own_fields { OWN_FIELDS } else { 0 };
        head |= if self.ms.is_some() { NEW_MS } else { 0 };
        head |= if self.seq.is_some() { SEQ_AHEAD } else { 0 };
        out.push(head);
        self.ms.into_iter().chain(self.seq).for_each(|distance| push_number(out, distance));
    }
}

/// Makes room for an entry whose elements have `elements_bytes` bytes. Grows by at least half, so that copies are rare.
fn reserve(out: &mut Vec<u8>, elements_bytes: usize) {
    let needed = out.len() + elements_bytes + ENTRY_HEAD_MAX;
    if needed > out.capacity() {
        let room = needed.max(out.capacity() * 3 / 2);
        out.reserve_exact(room - out.len());
    }
}

/// Inserts the length before the entry that begins at `start`. It is known only now, and takes one byte for a short
/// entry.
fn push_length(out: &mut Vec<u8>, start: usize) -> EntryOffset {
    let length = out.len() - start;
    push_number(out, length as u64);
    let width = out.len() - start - length;
    out[start..].rotate_right(width);
    EntryOffset(start + width)
}

/// The offset of an entry's head in its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EntryOffset(usize);

/// The location of an entry in its node.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryLocation {
    pub(super) id: StreamId,
    pub(super) at: EntryOffset,
    pub(super) is_deleted: bool,
    has_own_fields: bool,
    body: usize,
    end: usize,
}

/// An iterator over the entries of a node.
#[derive(Clone)]
pub(super) struct NodeScan<'a> {
    node: &'a StreamNode,
    /// The bytes of `node`, dereferenced once.
    bytes: &'a [u8],
    at: usize,
    /// The ID of the previous entry.
    id: StreamId,
}

/// A position before an entry, from which a scan can continue.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeScanPosition {
    at: u32,
    /// The ID of the previous entry.
    id: StreamId,
}

impl NodeScanPosition {
    /// The ID of the previous entry, or the node's ID if there is none.
    pub(super) fn id_before(self) -> StreamId {
        self.id
    }
}

impl<'a> NodeScan<'a> {
    pub(super) fn node(&self) -> &'a StreamNode {
        self.node
    }

    /// The position before the next entry.
    pub(super) fn mark(&self) -> NodeScanPosition {
        NodeScanPosition { at: self.at as u32, id: self.id }
    }
}

impl Iterator for NodeScan<'_> {
    type Item = EntryLocation;

    #[inline]
    fn next(&mut self) -> Option<EntryLocation> {
        let is_first = self.at == self.node.entries_at as usize;
        let mut rest = self.bytes.get(self.at..).filter(|rest| !rest.is_empty())?;
        let length = take_number(&mut rest) as usize;
        let at = self.bytes.len() - rest.len();
        let end = at + length;
        let head = take_head(&mut rest);
        if head & NEW_MS != 0 {
            self.id = StreamId::new(self.id.ms.wrapping_add(take_number(&mut rest)), 0);
        } else if !is_first {
            self.id.seq = self.id.seq.wrapping_add(1);
        }
        if head & SEQ_AHEAD != 0 {
            self.id.seq = self.id.seq.wrapping_add(take_number(&mut rest));
        }
        self.at = end;
        Some(EntryLocation {
            id: self.id,
            at: EntryOffset(at),
            is_deleted: head & DELETED != 0,
            has_own_fields: head & OWN_FIELDS != 0,
            body: self.bytes.len() - rest.len(),
            end,
        })
    }
}

/// An entry: its ID, and its fields with their values in the order in which they were added.
#[derive(Clone, Debug)]
pub struct StreamEntry<'a> {
    pub id: StreamId,
    /// The field names, if they are not among the values.
    names: Option<NodeValues<'a>>,
    values: NodeValues<'a>,
    count: usize,
}

impl<'a> StreamEntry<'a> {
    /// The number of fields.
    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Pairs of fields and values.
    pub fn pairs(&self) -> FieldValuePairs<'a> {
        FieldValuePairs { names: self.names.clone(), values: self.values.clone() }
    }

    /// The elements of the entry, and whether they are only values because the node has the field names.
    pub(super) fn elements(&self) -> (NodeValues<'a>, bool) {
        (self.values.clone(), self.names.is_some())
    }
}

/// The fields and values of an entry.
#[derive(Clone, Debug)]
pub struct FieldValuePairs<'a> {
    names: Option<NodeValues<'a>>,
    values: NodeValues<'a>,
}

impl<'a> Iterator for FieldValuePairs<'a> {
    type Item = (ListpackValue<'a>, ListpackValue<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let field = match &mut self.names {
            Some(names) => names.next()?,
            None => self.values.next()?,
        };
        Some((field, self.values.next()?))
    }
}

/// Consecutive elements.
#[derive(Clone, Debug)]
pub(super) struct NodeValues<'a>(&'a [u8]);

impl<'a> NodeValues<'a> {
    /// The next element, still encoded.
    pub(super) fn next_encoded(&mut self) -> Option<EncodedValue<'a>> {
        let (encoded, rest) = EncodedValue::split(self.0)?;
        self.0 = rest;
        Some(encoded)
    }
}

impl<'a> Iterator for NodeValues<'a> {
    type Item = ListpackValue<'a>;

    fn next(&mut self) -> Option<ListpackValue<'a>> {
        let (text, rest) = listpack_value::split(self.0)?;
        self.0 = rest;
        Some(text)
    }
}

/// Appends a number in LEB128: groups of seven bits, the lowest first.
fn push_number(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn take_head(bytes: &mut &[u8]) -> u8 {
    let head = bytes[0];
    *bytes = &bytes[1..];
    head
}

/// Reads a number from the start of `bytes`. It must exist, since only this module writes nodes.
#[inline]
fn take_number(bytes: &mut &[u8]) -> u64 {
    let byte = bytes[0];
    match byte < 0x80 {
        true => {
            *bytes = &bytes[1..];
            u64::from(byte)
        }
        false => take_long_number(bytes),
    }
}

/// Not inlined, to keep the common case of one byte short.
#[inline(never)]
fn take_long_number(bytes: &mut &[u8]) -> u64 {
    let (mut value, mut shift) = (0, 0);
    loop {
        let byte = bytes[0];
        *bytes = &bytes[1..];
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return value;
        }
        shift += 7;
    }
}
