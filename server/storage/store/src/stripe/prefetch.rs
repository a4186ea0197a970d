//! Prefetches the table line of a key, then its record, then the collection that it refers to. Each step needs the
//! memory of the one before. Also prefetches what writes and evictions are about to need.
//!
//! Stripes take turns, so the state of one has left the cache when its turn comes again. An insert or eviction would
//! follow several chains of pointers, with a cache miss at each step. So it leaves their addresses as hints for the
//! next one, which prefetches them all at once. An outdated hint prefetches the wrong memory, which is harmless.

use super::{BlockKind, BlockRef, EVICTION_FIELDS, INSERT_FIELDS, KeyPlace, Stripe, record, table};
use crate::arena::{RecordHint, UNIT};
use crate::evict::QueueEntry;
use crate::policy::PolicyFamily;
use crate::prefetch_hints::{LineHint, address_of, prefetch_bytes, prefetch_each};
use larder_types::object::Object;
use std::ptr::NonNull;

/// The most bytes of a block that are prefetched. The CPU follows a longer copy by itself.
const BLOCK_BYTES_MAX: usize = 512;

/// The memory of a block, and the addresses of the arena's entries for it.
#[derive(Clone, Copy, Default)]
struct BlockHints {
    start: usize,
    len: usize,
    entries: [usize; 3],
}

impl BlockHints {
    #[inline]
    fn prefetch(&self) {
        prefetch_each(self.entries);
        prefetch_bytes(self.start, self.len);
    }
}

/// The heap memory that the next insert touches, if its record has the size and TTL of the last one.
#[derive(Default)]
pub(super) struct InsertHints {
    block: BlockHints,
    queue: [usize; 7],
    wheel: [usize; 5],
}

/// The heap memory that the next eviction touches, unless the queues change before.
#[derive(Default)]
pub(super) struct EvictionHints {
    /// Whether they were prefetched for the insert that is about to run.
    are_prefetched: bool,
    db: usize,
    queue: [usize; 7],
    /// The table of the record, and its line.
    table: [usize; 2],
    ghost: usize,
    /// The records that the queue entry may refer to. There are rarely more than two.
    blocks: [BlockHints; 2],
}

impl Stripe {
    /// Prefetches the table line of a key.
    #[inline]
    pub fn prefetch_line(&self, db: usize, place: KeyPlace) {
        if let Some(db) = self.dbs.get(db) {
            db.table(place.local()).prefetch_line(place.hash);
        }
    }

    /// The address of a database's tables.
    #[inline]
    pub fn tables(&self, db: usize) -> *const u8 {
        self.dbs.get(db).map_or(std::ptr::null(), |db| db.tables.as_ptr().cast())
    }

    /// The prefetch hint for the table of a slot.
    #[inline]
    pub fn line_hint(&self, db: usize, place: KeyPlace) -> LineHint {
        self.dbs.get(db).map_or(LineHint::NONE, |db| db.table(place.local()).line_hint())
    }

    /// The record that probably belongs to a key: a hint and its address.
    #[inline(always)]
    pub fn likely_record(&self, db: usize, place: KeyPlace) -> Option<(RecordHint, NonNull<u8>)> {
        let found = self.dbs.get(db)?.table(place.local()).likely(place.hash)?;
        Some((self.arena.hint_for(found, place.slot), self.arena.at(found)))
    }

    /// Prefetches what a miss writes.
    #[inline]
    pub(crate) fn prefetch_miss(&self, db: usize, place: KeyPlace) {
        crate::prefetch_hints::prefetch_for_write(address_of(&self.counters.misses));
        self.open_misses.prefetch(db, place);
    }

    /// Prefetches the collection that probably belongs to a key. Its record should be in the cache.
    #[inline]
    pub fn prefetch_object(&self, db: usize, place: KeyPlace) {
        if let Some(object) = self.likely_object(db, place) {
            table::prefetch(object.as_ptr().cast());
        }
    }

    /// Prefetches the first elements of the collection that probably belongs to a key, or what leads to them.
    #[inline]
    pub fn prefetch_elements(&self, db: usize, place: KeyPlace) {
        if let Some(object) = self.likely_object(db, place) {
            // SAFETY: the object is its record's, and neither is changed while `self` is borrowed.
            let at = unsafe { object.as_ref() }.prefetch_ptr();
            table::prefetch(at);
            table::prefetch(at.wrapping_add(64));
        }
    }

    /// Prefetches the records in the leaf of a key. A leaf that grows hashes all their keys again.
    pub(super) fn prefetch_leaf_records(&self, db: usize, place: KeyPlace) {
        if let Some(db) = self.dbs.get(db) {
            let prefetch = |found| record::prefetch(self.arena.at(found).as_ptr());
            db.table(place.local()).each_in_leaf(table::SlotScanPosition::of_leaf(place.hash), prefetch);
        }
    }

    /// Updates the hints after the insert of a record with this block and expiry.
    #[inline]
    pub(super) fn prepare_next_insert(&mut self, block: BlockRef, units: usize, expiry: Option<u64>) {
        self.insert_hints.block = if self.arena.is_last_fresh(block, units) {
            // Also prefetched now, since an insert that is not part of a batch would wait for its writes when it
            // releases the stripe's lock.
            let next = self.block_hints(block + units as BlockRef, units);
            next.prefetch();
            next
        } else {
            BlockHints { entries: self.arena.addresses_for(block, units), ..BlockHints::default() }
        };
        if self.family == PolicyFamily::Larder {
            let position = record::header(self.arena.at(block)).policy().position();
            self.insert_hints.queue = self.queues.push_addresses(position.queue);
        }
        self.insert_hints.wheel = expiry.map_or([0; 5], |expiry| self.wheel.add_addresses(expiry));
    }

    /// Prefetches what the insert of a key touches outside the [fields](super::INSERT_FIELDS) that all inserts do.
    /// These should be in the cache.
    #[inline]
    pub(crate) fn prefetch_insert(&self, db: usize) {
        prefetch_each(self.insert_hints.queue);
        prefetch_each(self.insert_hints.wheel);
        self.insert_hints.block.prefetch();
        self.prefetch_counts(db);
        self.ghost.prefetch_tables();
    }

    /// Prefetches the counts of a database's keys.
    #[inline]
    fn prefetch_counts(&self, db: usize) {
        if let Some(db) = self.dbs.get(db) {
            prefetch_each([address_of(&db.filled), address_of(&db.expiring)]);
        }
    }

    /// Prefetches what the ghost knows of a key, which its insert reads.
    #[inline]
    pub(crate) fn prefetch_ghost(&self, place: KeyPlace) {
        if let Some(line) = self.ghost.line_of(place.hash) {
            table::prefetch(line);
        }
    }

    /// Prefetches what an eviction from this stripe touches.
    #[inline]
    pub(crate) fn prefetch_eviction(&mut self) {
        if std::mem::take(&mut self.eviction_hints.are_prefetched) {
            return;
        }
        for fields in INSERT_FIELDS.into_iter().chain([EVICTION_FIELDS]) {
            prefetch_bytes(address_of(self) + fields.start, fields.len());
        }
        self.prefetch_victim();
    }

    /// Prefetches for the eviction that an insert is about to cause. The fields of the stripe should be in the cache.
    #[inline]
    pub(crate) fn expect_eviction(&mut self) {
        if self.family == PolicyFamily::Larder {
            self.prefetch_victim();
            self.eviction_hints.are_prefetched = true;
        }
    }

    #[inline]
    fn prefetch_victim(&self) {
        let hints = &self.eviction_hints;
        prefetch_each(hints.queue);
        prefetch_each(hints.table);
        hints.blocks.iter().for_each(BlockHints::prefetch);
        prefetch_each([hints.ghost]);
        self.ghost.prefetch_tables();
        self.prefetch_counts(hints.db);
    }

    /// Prefetches what the removal of a record touches, and notes that the next insert probably takes its block.
    #[inline]
    pub(crate) fn prefetch_removal(&mut self, found: BlockRef) {
        for fields in INSERT_FIELDS {
            prefetch_bytes(address_of(self) + fields.start, fields.len());
        }
        self.hint_hole(found, record::units(self.arena.at(found)));
        self.insert_hints.block.prefetch();
    }

    /// Begins the hints for the next eviction, whose record is probably in `db`. Returns its queue entry, and
    /// prefetches the table that this leads to.
    #[inline]
    pub(super) fn hint_queued_table(&mut self, db: usize) -> Option<QueueEntry> {
        let (entry, queue) = self.queues.next_entry()?;
        let table = address_of(self.dbs.get(db)?.table(usize::from(entry.slot)));
        prefetch_each([table]);
        self.eviction_hints.db = db;
        self.eviction_hints.queue = queue;
        self.eviction_hints.table = [table, 0];
        Some(entry)
    }

    /// Adds the table line that a queue entry leads to, and prefetches it. The table should be in the cache.
    #[inline]
    pub(super) fn hint_queued_line(&mut self, db: usize, entry: Option<QueueEntry>) {
        if let (Some(db), Some(entry)) = (self.dbs.get(db), entry) {
            let line = db.table(usize::from(entry.slot)).short_hash_address(entry.prefix, entry.bits);
            prefetch_each([line]);
            self.eviction_hints.table[1] = line;
        }
    }

    /// Adds about `units` of the records that a queue entry may refer to, as a new record will take the place of one.
    /// The table line should be in the cache.
    #[inline]
    pub(super) fn hint_queued_records(&mut self, db: usize, entry: Option<QueueEntry>, units: usize) {
        let mut blocks = [BlockHints::default(); 2];
        if let (Some(db), Some(entry)) = (self.dbs.get(db), entry) {
            db.table(usize::from(entry.slot)).each_with_short_hash(entry.prefix, entry.bits, |found| {
                let block = self.block_hints(found, units);
                // From main memory, the record would take too long when its turn comes.
                prefetch_bytes(block.start, block.len);
                blocks = [block, blocks[0]];
            });
        }
        self.eviction_hints.blocks = blocks;
        self.eviction_hints.ghost = self.ghost.cursor_address();
    }

    /// Notes that the next insert probably takes this block, which is about to be freed.
    #[inline]
    pub(super) fn hint_hole(&mut self, block: BlockRef, units: usize) {
        self.insert_hints.block = self.block_hints(block, units);
    }

    /// The hints for a block of about `units`, and the header after it.
    #[inline]
    fn block_hints(&self, block: BlockRef, units: usize) -> BlockHints {
        BlockHints {
            start: self.arena.at(block).as_ptr().addr(),
            len: ((units + 1) * UNIT).min(BLOCK_BYTES_MAX),
            entries: self.arena.addresses_for(block, units),
        }
    }

    #[inline]
    fn likely_object(&self, db: usize, place: KeyPlace) -> Option<NonNull<Object>> {
        let (_, block) = self.likely_record(db, place)?;
        (record::header(block).kind() == BlockKind::Object).then(|| record::object(block))
    }
}
