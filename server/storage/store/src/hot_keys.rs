//! Selects the hottest keys within a limit, by the access statistics in the record headers. So it costs nothing on a
//! hit.
//!
//! The **heat** of a record is its number of uses, divided by the time since the last one. It estimates the request
//! rate. Policies that do not count uses rank by time alone, like LRU.

use super::hash::KeyPlace;
use super::record::ValueRef;
use super::snapshot::RecordView;
use super::store::Store;
use super::stripe::{AccessContext, CacheEntry};
use std::cmp::Reverse;
use std::collections::HashSet;

/// The resolution of heat: the steps for one use a second.
const HEAT_OF_ONE_USE: u64 = 1 << 24;

/// Seconds added to the age of the last use. Smaller differences mean nothing, because the access clock has steps of
/// eight seconds.
const AGE_MIN_S: u64 = 8;

/// Larger values are skipped, so that the lock of a stripe is held for some hundred microseconds at most.
const STRING_MAX: u32 = 256 * 1024;
const OBJECT_MAX: u32 = 64 * 1024;

/// Records that are examined under one lock.
const SCANNED_AT_ONCE: usize = 256;

/// The heat of a record by its number of uses and the time since the last one.
pub fn heat(uses: u32, idle_ms: u64) -> u32 {
    (u64::from(uses.max(1)) * HEAT_OF_ONE_USE / (AGE_MIN_S + idle_ms / 1000)).min(u64::from(u32::MAX)) as u32
}

/// The location of a hot key, in three words instead of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HotKey {
    pub heat: u32,
    /// The size that the eviction policy goes by.
    pub bytes: u32,
    pub hash: u64,
    pub slot: u16,
    /// The physical number of the database.
    pub db: u16,
}

impl HotKey {
    pub fn new(db: usize, place: KeyPlace, heat: u32, bytes: u32) -> HotKey {
        HotKey { heat, bytes, hash: place.hash, slot: place.slot, db: db as u16 }
    }

    pub fn place(self) -> KeyPlace {
        KeyPlace { slot: self.slot, hash: self.hash }
    }

    /// Hottest first. Of equally hot keys, smaller ones come first, since more of them fit.
    fn order(self) -> impl Ord {
        (Reverse(self.heat), self.bytes, self.slot, self.hash, self.db)
    }
}

/// The hottest keys so far. It holds up to twice as many as requested.
pub struct HottestKeys {
    keys_max: usize,
    found: Vec<HotKey>,
    /// Colder keys are rejected.
    least: u32,
}

impl HottestKeys {
    /// Selects at most `keys_max` keys.
    pub fn new(keys_max: usize) -> HottestKeys {
        HottestKeys { keys_max: keys_max.max(1), found: Vec::new(), least: 0 }
    }

    /// Whether a record of this heat can still be selected. If not, the caller need not hash its key.
    #[inline]
    pub fn wants(&self, heat: u32) -> bool {
        heat >= self.least
    }

    /// Considers a record.
    pub fn offer(&mut self, hot: HotKey) {
        if !self.wants(hot.heat) {
            return;
        }
        self.found.push(hot);
        if self.found.len() >= 2 * self.keys_max {
            self.found.select_nth_unstable_by_key(self.keys_max - 1, |hot| hot.order());
            self.found.truncate(self.keys_max);
            self.least = self.found[self.keys_max - 1].heat;
        }
    }

    /// The selected keys, hottest first, that take at most `bytes_max` bytes together. Keys that do not fit are
    /// skipped.
    pub fn list(mut self, bytes_max: u64) -> Vec<HotKey> {
        self.found.sort_unstable_by_key(|hot| hot.order());
        // A scan may visit a record twice while its table grows, and a record may also be offered by name.
        let mut seen = HashSet::with_capacity(self.found.len());
        self.found.retain(|hot| seen.insert((hot.hash, hot.slot, hot.db)));
        self.found.truncate(self.keys_max);
        let mut left = bytes_max;
        self.found.retain(|hot| {
            let fits = u64::from(hot.bytes) <= left;
            left -= if fits { u64::from(hot.bytes) } else { 0 };
            fits
        });
        self.found
    }
}

impl Store {
    /// Considers about `keys` records of a database, from a cursor on. Returns the next cursor, 0 at the end.
    /// `is_selected` filters by key.
    pub fn scan_hot_keys(
        &self,
        db: usize,
        cursor: u64,
        keys: usize,
        context: AccessContext,
        hottest: &mut HottestKeys,
        is_selected: &dyn Fn(&[u8]) -> bool,
    ) -> u64 {
        let physical = self.database(db);
        self.scan(db, cursor, keys, context, |entry| {
            // A flood of requests for missing keys must not displace values.
            let heat = if entry.cache_meta().is_negative() { 0 } else { entry.heat(context) };
            if hottest.wants(heat) && !entry.cache_meta().is_absent() && is_short(entry) && is_selected(entry.key()) {
                hottest.offer(HotKey::new(physical, self.place(entry.key()), heat, entry.plain_footprint()));
            }
        })
    }

    /// The hottest keys of all databases, hottest first, within limits for their number and size. Blocks until all keys
    /// were examined.
    pub fn hottest(&self, keys_max: usize, bytes_max: u64, context: AccessContext) -> Vec<HotKey> {
        let mut hottest = HottestKeys::new(keys_max);
        for db in self.totals().filled_databases() {
            let mut cursor = self.scan_hot_keys(db, 0, SCANNED_AT_ONCE, context, &mut hottest, &|_| true);
            while cursor != 0 {
                cursor = self.scan_hot_keys(db, cursor, SCANNED_AT_ONCE, context, &mut hottest, &|_| true);
            }
        }
        hottest.list(bytes_max)
    }

    /// Selects a key as hotter than all others. Returns whether it exists.
    pub fn offer_hottest(&self, db: usize, key: &[u8], context: AccessContext, hottest: &mut HottestKeys) -> bool {
        let (db, place) = (self.database(db), self.place(key));
        let bytes = self.with_stripe(place.stripe(), |stripe| {
            stripe.entry_at(db, place, context).filter(|entry| is_short(*entry)).map(CacheEntry::plain_footprint)
        });
        if let Some(bytes) = bytes {
            hottest.offer(HotKey::new(db, place, u32::MAX, bytes));
        }
        bytes.is_some()
    }

    /// Calls `visit` with the record of a selected key, if it still exists. Returns whether it does.
    pub fn visit_hot_key(&self, hot: HotKey, context: AccessContext, visit: impl FnOnce(RecordView<'_>)) -> bool {
        let db = usize::from(hot.db);
        self.with_stripe(hot.place().stripe(), |stripe| {
            let entry = stripe.entry_at(db, hot.place(), context).filter(|entry| is_short(*entry));
            let Some(entry) = entry else { return false };
            let labels = &stripe.labels_of(db, hot.place());
            let (key, expiry, date) = (entry.key(), entry.expiry(), entry.write_time());
            let (is_negative, policy) = (entry.cache_meta().is_marker(), entry.policy());
            visit(RecordView { db, key, expiry, date, labels, is_negative, policy, value: entry.value() });
            true
        })
    }
}

/// Whether a record is small enough to be encoded under its stripe's lock.
fn is_short(entry: CacheEntry<'_>) -> bool {
    entry.plain_footprint() <= if matches!(entry.value(), ValueRef::Object(_)) { OBJECT_MAX } else { STRING_MAX }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::KeyHasher;
    use crate::{Eviction, NewValue, StoreOptions};
    use proptest::prelude::*;

    const NOW: u64 = 1_700_000_000_000;

    fn hot(number: u64, heat: u32, bytes: u32) -> HotKey {
        HotKey::new(0, KeyPlace { slot: (number % 16_384) as u16, hash: number }, heat, bytes)
    }

    #[test]
    fn frequent_and_recent_uses_increase_heat() {
        assert!(heat(2, 0) > heat(1, 0));
        assert!(heat(1, 0) > heat(1, 1000));
        assert!(heat(30, 60_000) > heat(1, 0));
        assert!(heat(1, 0) > heat(30, 3_600_000));
        assert_eq!(heat(0, u64::MAX), 0);
    }

    #[test]
    fn keys_that_do_not_fit_are_skipped() {
        let mut hottest = HottestKeys::new(10);
        for (number, heat, bytes) in [(1, 9, 60), (2, 8, 60), (3, 7, 40)] {
            hottest.offer(hot(number, heat, bytes));
        }
        let list: Vec<u64> = hottest.list(100).iter().map(|hot| hot.hash).collect();
        assert_eq!(list, [1, 3]);
    }

    fn chosen(policy: Eviction, keys_max: usize) -> Vec<Vec<u8>> {
        let options = StoreOptions { eviction: policy, ..StoreOptions::default() };
        let store = Store::with_hasher(options, KeyHasher::seeded(1));
        let touch = |number: u32, ms: u64, writes: bool| {
            let name = format!("k{number}");
            let key = store.key(name.as_bytes());
            let mut keys = store.lock_one(key.place.stripe(), 0, store.context(ms));
            match writes {
                true => keys.set(key, NewValue::Set(b"v"), None),
                false => assert!(keys.get(key).is_some()),
            }
        };
        (0..1000).for_each(|number| touch(number, NOW, true));
        // One key is used often and one was used last. Both are far ahead of the others.
        (0..12).for_each(|_| touch(7, NOW + 100_000, false));
        touch(8, NOW + 120_000, false);
        let context = store.context(NOW + 120_000);
        let mut names = Vec::new();
        for hot in store.hottest(keys_max, u64::MAX, context) {
            assert!(store.visit_hot_key(hot, context, |item| names.push(item.key.to_vec())));
        }
        names
    }

    #[test]
    fn hot_keys_follow_the_statistics_of_the_policy() {
        assert_eq!(chosen(Eviction::AllkeysLarder, 2), [b"k7", b"k8"]);
        assert_eq!(chosen(Eviction::AllkeysLru, 2), [b"k8", b"k7"]);
        assert_eq!(chosen(Eviction::AllkeysLfu, 2).len(), 2);
        assert_eq!(chosen(Eviction::AllkeysLarder, 5000).len(), 1000);
    }

    proptest! {
        #[test]
        fn the_selection_equals_that_of_a_sort(
            keys_max in 1usize..40,
            heats in proptest::collection::vec((0u32..20, 1u32..5), 0..300),
        ) {
            let shown: Vec<HotKey> = heats.iter().zip(0..).map(|((heat, bytes), number)| hot(number, *heat, *bytes)).collect();
            let mut hottest = HottestKeys::new(keys_max);
            shown.iter().for_each(|hot| { hottest.offer(*hot); });
            let mut sorted = shown.clone();
            sorted.sort_by_key(|hot| hot.order());
            sorted.truncate(keys_max);
            prop_assert_eq!(hottest.list(u64::MAX), sorted);
        }

        #[test]
        fn keys_offered_twice_are_listed_once(heats in proptest::collection::vec(0u32..20, 0..100)) {
            let mut hottest = HottestKeys::new(1000);
            let shown: Vec<HotKey> = heats.iter().zip(0..).map(|(heat, number)| hot(number, *heat, 1)).collect();
            shown.iter().chain(&shown).for_each(|hot| hottest.offer(*hot));
            prop_assert_eq!(hottest.list(u64::MAX).len(), shown.len());
        }
    }
}
