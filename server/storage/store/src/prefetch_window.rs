//! Prefetches table lines and records before the commands run that need them.
//!
//! A look-up among millions of keys costs two dependent cache misses: the table line, then the record. Prefetching
//! overlaps the misses of several keys.
//!
//! A missing key of a write is about to be inserted, which touches some thirty more cache lines. These are prefetched
//! for one key at a time: the fields of its stripe two commands ahead, and what they lead to one command ahead.

use super::arena::RecordHint;
use super::hash::KeyPlace;
use super::lock::ones;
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

/// The number of consecutive keys for which it is known whether they are missing.
const MISSING_BITS: usize = u128::BITS as usize;

/// The fields of a stripe are prefetched this many keys before an insert.
const INSERT_DISTANCE: usize = 2;

/// How far the keys of a batch are prefetched: the number of keys whose lines, and whose records, were requested.
#[derive(Clone, Copy, Debug)]
pub struct PrefetchProgress {
    lines: usize,
    records: usize,
    /// The number of keys whose stripes were prefetched, if they are to be inserted.
    stripes: usize,
    /// A bit for each key that is to be inserted and not fully prefetched yet, by its number modulo [`MISSING_BITS`].
    missing: u128,
    /// Hints for the last records.
    hints: [RecordHint; HINTS],
}

impl PrefetchProgress {
    /// Starts at this key, as if all earlier ones were done.
    pub fn starting_at(key: usize) -> PrefetchProgress {
        PrefetchProgress { lines: key, records: key, stripes: key, missing: 0, hints: [RecordHint::NONE; HINTS] }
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
    /// Whether missing keys are expected to be inserted.
    expects_inserts: bool,
    /// The next key at which there may be something to prefetch.
    due: usize,
}

impl<'a> PrefetchWindow<'a> {
    #[inline]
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
        let mut window = PrefetchWindow { store, db, places, progress, expects_inserts: false, due: 0 };
        window.update_due();
        window
    }

    /// Sets whether the commands write, so that missing keys are about to be inserted.
    #[inline]
    pub fn expect_inserts(&mut self, expects_inserts: bool) {
        self.expects_inserts = expects_inserts;
    }

    /// Prefetches all keys from this one on at once; see [`Store::prefetch_deep`].
    pub fn prefetch_deep(&mut self, from: usize) {
        let missing = self.store.prefetch_deep(self.db, self.places.get(from..).unwrap_or_default());
        if self.expects_inserts {
            self.progress.missing = missing.rotate_left((from % MISSING_BITS) as u32);
            self.progress.stripes = from;
        }
        self.progress.lines = self.progress.lines.max(self.places.len());
        self.progress.records = self.progress.records.max(self.places.len());
        self.update_due();
    }

    /// Prefetches what this key and the next ones need.
    #[inline(always)]
    pub fn advance(&mut self, key: usize) {
        if key >= self.due {
            self.prefetch_due(key);
        }
    }

    #[inline(always)]
    fn prefetch_due(&mut self, key: usize) {
        if self.progress.records <= key + WIDTH && self.progress.records < self.places.len() {
            self.prefetch_up_to(key, key + WIDTH + GROUP);
        }
        if self.progress.missing != 0 {
            self.prefetch_inserts(key);
        }
        self.update_due();
    }

    #[inline(always)]
    fn update_due(&mut self) {
        self.due = if self.progress.missing != 0 {
            0
        } else if self.progress.records < self.places.len() {
            self.progress.records.saturating_sub(WIDTH)
        } else {
            usize::MAX
        };
    }

    /// Like [`PrefetchWindow::advance`], for all keys between two positions.
    #[inline]
    pub fn advance_range(&mut self, from: usize, to: usize) {
        let to = to.min(from + KEYS_MAX);
        if self.progress.records < self.places.len().min(to + WIDTH) {
            self.prefetch_up_to(from, to + WIDTH + GROUP - 1);
        }
        if self.progress.missing != 0 {
            self.prefetch_inserts(from);
            self.update_due();
        }
    }

    /// The hint for the record of a key, from when it was prefetched. It may lead to another key's record.
    #[inline(always)]
    pub fn record_hint(&self, key: usize) -> RecordHint {
        self.progress.hints[key % HINTS]
    }

    #[inline(never)]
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
                let key = start + group * GROUP + number;
                self.progress.hints[key % HINTS] = hint;
                if at.is_null() && self.expects_inserts {
                    self.progress.missing |= bit_of(key);
                }
                *record = at;
            }
            records.into_iter().filter(|record| !record.is_null()).for_each(record::prefetch);
        }
    }

    /// Prefetches for the inserts that follow the command with this key.
    #[inline(never)]
    fn prefetch_inserts(&mut self, key: usize) {
        let end = key + INSERT_DISTANCE + 1;
        let evicts = self.store.memory_limit.is_near_limit_for(0);
        for next in self.progress.stripes.max(key)..end {
            if let Some(place) = self.missing_place(next) {
                self.store.cells[place.stripe()].prefetch_insert_fields();
                if evicts {
                    self.store.cells[place.stripe()].prefetch_eviction_fields();
                }
            }
            if let Some(previous) = next.checked_sub(1)
                && let Some(place) = self.missing_place(previous)
            {
                self.progress.missing &= !bit_of(previous);
                if let Some(mut stripe) = self.store.cells[place.stripe()].try_lock() {
                    stripe.prefetch_insert(self.store.database(self.db));
                    if evicts {
                        stripe.expect_eviction();
                    }
                }
            }
        }
        self.progress.stripes = self.progress.stripes.max(end);
    }

    /// The place of a key, if it is to be inserted.
    #[inline(always)]
    fn missing_place(&self, key: usize) -> Option<KeyPlace> {
        self.places.get(key).copied().filter(|_| self.progress.missing & bit_of(key) != 0)
    }
}

/// The bit of a key in [`PrefetchProgress::missing`].
#[inline(always)]
fn bit_of(key: usize) -> u128 {
    1 << (key % MISSING_BITS)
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
        self.cells[place.stripe()].prefetch_lock();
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
        let Some((hint, at)) = stripe.likely_record(db, place) else {
            stripe.prefetch_miss(db, place);
            return (RecordHint::NONE, std::ptr::null());
        };
        (hint, at.as_ptr())
    }

    /// Prefetches lines, records, collections and their first elements. Returns a bit for each of the first 128 keys
    /// that seems to be missing.
    pub fn prefetch_deep(&self, db: usize, places: &[KeyPlace]) -> u128 {
        let places = &places[..places.len().min(KEYS_MAX)];
        // A pipeline that fills or reads a collection repeats its key.
        let mut firsts = [0_u64; KEYS_MAX / 64];
        let mut recent = [0; 3];
        for (key, place) in places.iter().enumerate() {
            if !recent.contains(&place.hash) {
                recent = [place.hash, recent[0], recent[1]];
                firsts[key / 64] |= 1 << (key % 64);
                self.prefetch_line(db, *place);
            }
        }
        let wanted = || ones(firsts).map(|key| (key, &places[key]));
        let mut missing = 0;
        for (key, &place) in wanted() {
            let (_, at) = self.likely_record(db, place, true);
            if !at.is_null() {
                record::prefetch(at);
            } else if key < MISSING_BITS {
                missing |= bit_of(key);
            }
        }
        let db = self.database(db);
        let found = || wanted().filter(|&(key, _)| key >= MISSING_BITS || missing & bit_of(key) == 0);
        let stripes = || found().filter_map(|(_, place)| Some((place, self.cells[place.stripe()].try_lock()?)));
        stripes().for_each(|(place, stripe)| stripe.prefetch_object(db, *place));
        stripes().for_each(|(place, stripe)| stripe.prefetch_elements(db, *place));
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::KeyHasher;
    use crate::{NewValue, StoreOptions};

    #[test]
    fn each_missing_key_of_a_write_is_prefetched_before_its_turn() {
        for (is_deep, expects_inserts) in [(false, false), (false, true), (true, false), (true, true)] {
            let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
            let set = |name: &str| {
                let key = store.key(name.as_bytes());
                store.lock_one(key.place.stripe(), 0, store.context(1)).set(key, NewValue::Set(b"value"), Some(9_000));
            };
            let names: Vec<String> = (0..100).map(|number| format!("key:{number}")).collect();
            names.iter().step_by(3).for_each(|name| set(name));
            let places: Vec<KeyPlace> = names.iter().map(|name| store.place(name.as_bytes())).collect();
            let mut progress = PrefetchProgress::default();
            let mut window = PrefetchWindow::new(&store, 0, &places, &mut progress);
            window.expect_inserts(expects_inserts);
            if is_deep {
                window.prefetch_deep(0);
            }
            for (key, name) in names.iter().enumerate() {
                window.advance(key);
                let waiting: Vec<usize> = (0..100).filter(|&other| window.missing_place(other).is_some()).collect();
                let later = key + INSERT_DISTANCE..window.progress.records;
                let expected: Vec<usize> = later.filter(|other| expects_inserts && !other.is_multiple_of(3)).collect();
                assert_eq!(waiting, expected, "key {key}, deep: {is_deep}");
                assert!(window.progress.records >= names.len().min(key + WIDTH), "key {key}, deep: {is_deep}");
                set(name);
            }
        }
    }
}
