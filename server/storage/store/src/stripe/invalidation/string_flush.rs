//! Deletes all strings of a database in constant time, and leaves its collections.
//!
//! It is an invalidation like that of a prefix: every string counts as deleted unless it was written since, and a sweep
//! deletes the records in the background. A later flush replaces a pending one, so they never pile up.

use super::super::super::header::BlockKind;
use super::super::super::record;
use super::super::super::walk::WalkCursor;
use super::super::{AccessContext, KeyPlace, NonNull, SLOTS_PER_STRIPE, Stripe};
use std::collections::{BTreeMap, HashSet};

/// The flushes that the sweep has not completed, by database.
#[derive(Default)]
pub(super) struct StringFlushes(BTreeMap<usize, StringFlush>);

struct StringFlush {
    /// The slot and hash of the keys that were written since, unless the sweep had passed their slot.
    written: HashSet<(u16, u64)>,
    cursor: WalkCursor,
}

impl StringFlushes {
    pub(super) fn is_pending(&self) -> bool {
        !self.0.is_empty()
    }

    /// Heap bytes.
    pub(super) fn bytes(&self) -> usize {
        // A hash set has a control byte for each place, and fills at most seven of eight places.
        self.0.values().map(|flush| flush.written.capacity() * 8 / 7 * (size_of::<(u16, u64)>() + 1)).sum()
    }

    /// Whether a record with this place is a string that was flushed.
    pub(super) fn covers(&self, at: NonNull<u8>, place: KeyPlace) -> bool {
        let header = record::header(at);
        let is_covered = |flush: &StringFlush| {
            place.local() >= flush.cursor.local() && !flush.written.contains(&(place.slot, place.hash))
        };
        !header.is_kind(BlockKind::Object) && self.0.get(&record::db(at)).is_some_and(is_covered)
    }

    /// Records that a key gets a new value.
    pub(super) fn record_write(&mut self, db: usize, place: KeyPlace) {
        if let Some(flush) = self.0.get_mut(&db).filter(|flush| place.local() >= flush.cursor.local()) {
            flush.written.insert((place.slot, place.hash));
        }
    }
}

impl Stripe {
    /// Invalidates all strings of a database, given by its physical number. That counts as one change.
    pub(crate) fn flush_strings(&mut self, db: usize) {
        if self.keys(db) > 0 {
            self.counters.changes += 1;
            let flush = StringFlush { written: HashSet::new(), cursor: WalkCursor::over(db, 0..SLOTS_PER_STRIPE) };
            self.invalidation.all.strings.0.insert(db, flush);
            self.invalidation.changed();
        }
    }

    /// Examines about `records_max` records in `SCAN` order, and deletes the flushed strings among them.
    pub(super) fn sweep_strings(&mut self, context: AccessContext, records_max: usize) {
        let mut seen = 0;
        while seen < records_max
            && let Some((&db, flush)) = self.invalidation.all.strings.0.first_key_value()
        {
            let mut cursor = flush.cursor;
            seen += self.sweep_records(&mut cursor, context, records_max - seen);
            if cursor.is_over() {
                self.invalidation.all.strings.0.remove(&db);
            } else if let Some(flush) = self.invalidation.all.strings.0.get_mut(&db) {
                flush.cursor = cursor;
            }
        }
    }
}
