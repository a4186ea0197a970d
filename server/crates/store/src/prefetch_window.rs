//! Prefetches table lines and records before the commands run that need them.
//!
//! A look-up among millions of keys costs two dependent cache misses: the table line, then the record. Prefetching
//! overlaps the misses of several keys.

use super::arena::RecordHint;
use super::hash::KeyPlace;
use super::{Store, record};

/// Records that are prefetched together, so that their page-table walks overlap. A CPU tracks about two dozen
/// outstanding cache misses and drops further prefetches. So a batch is not prefetched all at once.
const GROUP: usize = 8;

/// The next group is prefetched when this many prefetched keys are left.
const WIDTH: usize = 4;

/// The most keys of one command that are prefetched.
const KEYS_MAX: usize = 1024;

/// The number of record hints that are kept: enough for all keys that are prefetched and not served yet.
const HINTS: usize = (WIDTH + GROUP).next_power_of_two();

/// How far the keys of a batch are prefetched: the number of keys whose lines, and whose records, were requested.
#[derive(Clone, Copy, Debug)]
pub struct PrefetchProgress {
    lines: usize,
    records: usize,
    /// Hints for the last records.
    hints: [RecordHint; HINTS],
}

impl PrefetchProgress {
    /// Starts at this key, as if all earlier ones were done.
    pub fn starting_at(key: usize) -> PrefetchProgress {
        PrefetchProgress { lines: key, records: key, hints: [RecordHint::NONE; HINTS] }
    }
}

impl Default for PrefetchProgress {
    fn default() -> PrefetchProgress {
        PrefetchProgress::starting_at(0)
    }
}

/// A window that moves over the keys of a batch, ahead of the commands.
pub struct PrefetchWindow<'a> {
    store: &'a Store,
    db: usize,
    places: &'a [KeyPlace],
    progress: &'a mut PrefetchProgress,
}

impl<'a> PrefetchWindow<'a> {
    pub fn new(
        store: &'a Store,
        db: usize,
        places: &'a [KeyPlace],
        progress: &'a mut PrefetchProgress,
    ) -> PrefetchWindow<'a> {
        if places.len() == 1 {
            // A single key is needed at once, so a prefetch gains nothing.
            (progress.lines, progress.records) = (1, 1);
        }
        PrefetchWindow { store, db, places, progress }
    }

    /// Prefetches what this key and the next ones need.
    #[inline(always)]
    pub fn advance(&mut self, key: usize) {
        if self.progress.records <= key + WIDTH && self.progress.records < self.places.len() {
            self.prefetch_up_to(key, key + WIDTH + GROUP);
        }
    }

    /// Like [`PrefetchWindow::advance`], for all keys between two positions.
    pub fn advance_range(&mut self, from: usize, to: usize) {
        let to = to.min(from + KEYS_MAX);
        if self.progress.records < self.places.len().min(to + WIDTH) {
            self.prefetch_up_to(from, to + WIDTH + GROUP - 1);
        }
    }

    /// The hint for the record of a key, from when it was prefetched. It may lead to another key's record.
    #[inline(always)]
    pub fn record_hint(&self, key: usize) -> RecordHint {
        self.progress.hints[key % HINTS]
    }

    fn prefetch_up_to(&mut self, from: usize, to: usize) {
        for &place in ahead(self.places, &mut self.progress.lines, from, to + GROUP) {
            self.store.prefetch_line(self.db, place);
        }
        let start = self.progress.records.max(from);
        for (group, places) in ahead(self.places, &mut self.progress.records, from, to).chunks(GROUP).enumerate() {
            // Taking a lock waits for earlier loads. So the records are prefetched after the locks of the whole group.
            let mut records = [std::ptr::null(); GROUP];
            for (number, (&place, record)) in places.iter().zip(&mut records).enumerate() {
                // Tables rarely move, so one key in eight is enough to keep the hints fresh.
                let (hint, at) = self.store.likely_record(self.db, place, number == 0);
                self.progress.hints[(start + group * GROUP + number) % HINTS] = hint;
                *record = at;
            }
            records.into_iter().filter(|record| !record.is_null()).for_each(record::prefetch);
        }
    }
}

/// Advances `at` to `to`, and returns the places that it passed, starting at `from` at the earliest.
#[inline(always)]
fn ahead<'a>(places: &'a [KeyPlace], at: &mut usize, from: usize, to: usize) -> &'a [KeyPlace] {
    let (start, end) = ((*at).max(from), to.min(places.len()));
    *at = (*at).max(end);
    places.get(start..end).unwrap_or_default()
}

impl Store {
    /// Prefetches the table line of a key.
    #[inline(always)]
    pub fn prefetch_line(&self, db: usize, place: KeyPlace) {
        if self.prefetch_hints.prefetch_line(place)
            && let Some(stripe) = self.cells[place.stripe()].try_lock()
        {
            stripe.prefetch_line(self.database(db), place);
        }
    }

    /// The hint for the likely record of a key, and its address or null. Refreshes the table's prefetch hint if `notes`
    /// is set.
    #[inline(always)]
    fn likely_record(&self, db: usize, place: KeyPlace, notes: bool) -> (RecordHint, *const u8) {
        let db = self.database(db);
        // Another thread may hold the lock for long.
        let Some(stripe) = self.cells[place.stripe()].try_lock() else { return (RecordHint::NONE, std::ptr::null()) };
        if notes {
            self.prefetch_hints.update(place, stripe.line_hint(db, place), stripe.tables(db));
        }
        stripe.likely_record(db, place).map_or((RecordHint::NONE, std::ptr::null()), |(hint, at)| (hint, at.as_ptr()))
    }

    /// Prefetches lines, records, collections and their first elements.
    pub fn prefetch_deep(&self, db: usize, places: &[KeyPlace]) {
        let places = &places[..places.len().min(KEYS_MAX)];
        places.iter().for_each(|&place| self.prefetch_line(db, place));
        places.iter().for_each(|&place| record::prefetch(self.likely_record(db, place, true).1));
        let db = self.database(db);
        let stripes = || places.iter().filter_map(|place| Some((place, self.cells[place.stripe()].try_lock()?)));
        stripes().for_each(|(place, stripe)| stripe.prefetch_object(db, *place));
        stripes().for_each(|(place, stripe)| stripe.prefetch_elements(db, *place));
    }
}
