//! Change marks: which keys have changed since a file was written, in memory that outlives a killed process.
//!
//! The marks are in [shared memory](MarksMemory). A write sets bits there before its reply is sent, without a system
//! call, and the kernel keeps them whatever happens to the process.
//!
//! There are [`LANES`] Bloom filters. Every change goes into all of them, and the owner clears one lane before it
//! writes a file. So a lane holds at least the changes that its file lacks. The lanes are interleaved, and all bits of a
//! key are in one word, so that a mark touches one cache line.
//!
//! Tags, prefixes and databases are marked by their names, since the keys of a group are deleted later, if at all.

mod memory;

pub use memory::{FoundSegment, MarksMemory, SegmentOwner};

use super::hash::KeyHasher;
use super::stripe::DATABASES_MAX;
use larder_base::key_shape;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The number of lanes.
pub const LANES: usize = 4;

/// Words in a lane. After 100,000 changed keys, about one in 2,000 of the others counts as changed too.
const CELLS: usize = 1 << 17;

/// One word of each lane.
type MarkCell = [AtomicU64; LANES];

/// The length of the header, and of the header with all marks.
pub const HEADER_BYTES: usize = 4096;
pub const IMAGE_BYTES: usize = HEADER_BYTES + CELLS * size_of::<MarkCell>();

/// Longer prefixes are marked by this many bytes.
const PREFIX_BYTES_MAX: usize = 59;

/// The kinds of groups that a lane has marks of. The lower bits stand for the lengths of prefixes.
const SOME_TAG: u64 = 1 << 60;
const SOME_STRINGS: u64 = 1 << 61;
const SOME_DATABASE: u64 = 1 << 62;
const EVERYTHING: u64 = 1 << 63;

/// What precedes the marks, in memory and in their file.
#[repr(C)]
pub struct MarksHeader {
    pub format: AtomicU64,
    /// The seeds of the hasher that the marks go by, and its hash of a fixed text.
    pub hash_seeds: [AtomicU64; 2],
    pub hash_probe: AtomicU64,
    /// In files of format 1, the boot of the machine in which a node had mapped the file; 0 after a clean stop.
    pub open_in_boot: AtomicU64,
    /// Not 0 if the node may have been a replica when it last ran.
    pub is_of_replica: AtomicU64,
    pub lanes: [LaneHeader; LANES],
    /// Tells the file from a copy of it.
    pub file_id: AtomicU64,
    /// Tells the file from earlier ones with the same inode.
    pub nonce: AtomicU64,
}

/// What the header has for each lane.
#[repr(C)]
pub struct LaneHeader {
    pub file: AtomicU64,
    pub trust: AtomicU64,
    /// Only the kinds of groups in this set are looked up, since a false positive would cost a whole group.
    groups: AtomicU64,
}

const _: () = assert!(size_of::<MarksHeader>() <= HEADER_BYTES);

/// A group of keys in one database that was invalidated or deleted as a whole.
#[derive(Clone, Copy)]
pub(super) enum MarkedGroup<'a> {
    Tag(&'a [u8]),
    Prefix(&'a [u8]),
    Strings,
    Database,
}

/// The marks of one store.
pub struct ChangeMarks {
    memory: MarksMemory,
    hasher: KeyHasher,
    /// By physical database, the salt of its logical number, which is the one that files have.
    salts: [AtomicU64; DATABASES_MAX],
}

impl ChangeMarks {
    pub fn new(memory: MarksMemory, hasher: KeyHasher) -> ChangeMarks {
        ChangeMarks { memory, hasher, salts: std::array::from_fn(|db| AtomicU64::new(salt(db))) }
    }

    pub fn memory(&self) -> &MarksMemory {
        &self.memory
    }

    pub fn header(&self) -> &MarksHeader {
        self.memory.header()
    }

    pub fn lane(self: &Arc<ChangeMarks>, number: usize) -> MarkLane {
        MarkLane { marks: self.clone(), number }
    }

    /// Marks a key by its hash. `db` is the physical number.
    #[inline(always)]
    pub(super) fn mark(&self, db: usize, hash: u64) {
        let (cell, bits) = self.locate(hash ^ self.salts[db % DATABASES_MAX].load(Relaxed));
        // Most writes are to keys that are marked already, and then leave the cache line shared.
        if cell.iter().fold(bits, |common, word| common & word.load(Relaxed)) != bits {
            for word in cell {
                word.fetch_or(bits, Relaxed);
            }
        }
    }

    /// Marks a group. `db` is the physical number.
    pub(super) fn mark_group(&self, db: usize, group: MarkedGroup<'_>) {
        let (kind, hash) = self.identify(group);
        self.mark(db, hash);
        self.add_kind(kind);
    }

    /// Marks all keys of all databases.
    pub(super) fn mark_everything(&self) {
        self.add_kind(EVERYTHING);
    }

    pub(super) fn set_logical(&self, physical: usize, logical: usize) {
        self.salts[physical].store(salt(logical), Relaxed);
    }

    fn add_kind(&self, kind: u64) {
        for lane in &self.header().lanes {
            lane.groups.fetch_or(kind, Relaxed);
        }
    }

    /// The kind of a group, and a hash that differs from that of a key with the same name.
    fn identify(&self, group: MarkedGroup<'_>) -> (u64, u64) {
        let (kind, name) = match group {
            MarkedGroup::Tag(tag) => (SOME_TAG, tag),
            MarkedGroup::Prefix(prefix) => {
                let start = key_shape::fixed_start(prefix);
                let len = start.len().min(PREFIX_BYTES_MAX);
                (1 << len, &start[..len])
            }
            MarkedGroup::Strings => (SOME_STRINGS, &[][..]),
            MarkedGroup::Database => (SOME_DATABASE, &[][..]),
        };
        (kind, self.hasher.hash(&(self.hasher.hash(name) ^ kind).to_le_bytes()))
    }

    #[inline(always)]
    fn locate(&self, hash: u64) -> (&MarkCell, u64) {
        let bits = 1 << (hash % 64) | 1 << ((hash >> 6) % 64) | 1 << ((hash >> 12) % 64);
        (&self.memory.cells()[(hash >> (u64::BITS - CELLS.ilog2())) as usize], bits)
    }
}

/// An odd factor gives the same key different bits in different databases.
fn salt(db: usize) -> u64 {
    0x9E37_79B9_7F4A_7C15_u64.wrapping_mul(db as u64)
}

/// The changes since one file was written. Its look-ups take the logical number of a database.
#[derive(Clone)]
pub struct MarkLane {
    marks: Arc<ChangeMarks>,
    number: usize,
}

impl MarkLane {
    pub fn header(&self) -> &LaneHeader {
        &self.marks.header().lanes[self.number]
    }

    /// Forgets all changes. Whatever is read from the store afterwards includes them.
    pub fn clear(&self) {
        self.header().groups.store(0, Relaxed);
        for cell in self.marks.memory.cells() {
            cell[self.number].store(0, Relaxed);
        }
    }

    /// Whether nothing has changed.
    pub fn is_empty(&self) -> bool {
        self.header().groups.load(Relaxed) == 0
            && self.marks.memory.cells().iter().all(|cell| cell[self.number].load(Relaxed) == 0)
    }

    /// Makes all keys count as changed, in this lane only.
    pub fn mark_everything(&self) {
        self.header().groups.fetch_or(EVERYTHING, Relaxed);
    }

    /// Whether a database may have been flushed or swapped.
    pub fn has_database(&self, db: usize) -> bool {
        self.header().groups.load(Relaxed) & EVERYTHING != 0 || self.has_group(db, MarkedGroup::Database)
    }

    /// Whether a key may have been written, deleted or evicted.
    pub fn has_key(&self, db: usize, key: &[u8]) -> bool {
        self.has(db, self.marks.hasher.hash(key))
    }

    /// Whether a key may have been invalidated together with others: by a tag, by a prefix, or as a string.
    pub fn has_group_of(&self, db: usize, key: &[u8], tags: &[Box<[u8]>], is_string: bool) -> bool {
        let kinds = self.header().groups.load(Relaxed);
        if kinds == 0 {
            return false;
        }
        let mut lengths = (0..=key.len().min(PREFIX_BYTES_MAX)).filter(|len| kinds & 1 << len != 0);
        lengths.any(|len| self.has_group(db, MarkedGroup::Prefix(&key[..len])))
            || self.has_tag_of(db, tags)
            || is_string && self.has_group(db, MarkedGroup::Strings)
    }

    /// Whether one of these tags was invalidated.
    pub fn has_tag_of(&self, db: usize, tags: &[Box<[u8]>]) -> bool {
        tags.iter().any(|tag| self.has_group(db, MarkedGroup::Tag(tag)))
    }

    fn has_group(&self, db: usize, group: MarkedGroup<'_>) -> bool {
        let (kind, hash) = self.marks.identify(group);
        self.header().groups.load(Relaxed) & kind != 0 && self.has(db, hash)
    }

    fn has(&self, db: usize, hash: u64) -> bool {
        let (cell, bits) = self.marks.locate(hash ^ salt(db));
        cell[self.number].load(Relaxed) & bits == bits
    }
}

#[cfg(test)]
mod tests;
