//! Measures how long clients take to load values: the time from a read that finds no key to the write of that key.
//!
//! Each stripe remembers its [open misses](crate::open_misses), so a hit costs nothing. The node's [`LoadTimes`] has the mean, which
//! determines the [`LoadCost`] of a record, and the totals for `INFO`.

use super::evict::load_cost::LoadCost;
use super::policy::PolicyFamily;
use super::policy::lfu::random;
use super::store::Store;
use super::stripe::AccessContext;
use larder_base::cache_line::SpreadCounter;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

/// The load times of a node. Workers update them without a lock; a lost update of a mean does not matter.
#[derive(Default)]
pub struct LoadTimes {
    /// Whether all loads count as average, so that eviction ignores load times.
    is_ignored: AtomicBool,
    loads: SpreadCounter,
    total_ms: SpreadCounter,
    saved_ms: AtomicU64,
    /// The mean of the binary logarithms, on which single long loads have little influence.
    mean_log2: MovingMean,
    /// The mean load time in milliseconds of the records of each cost.
    mean_ms: [MovingMean; LoadCost::CODES],
}

/// Totals since the start or the last `CONFIG RESETSTAT`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadTotals {
    /// Loads that were measured.
    pub loads: u64,
    /// The time that they took.
    pub total_ms: u64,
    /// The estimated time that hits saved; see [`Store::estimate_saved_time`].
    pub saved_ms: u64,
}

impl LoadTimes {
    /// Counts a load. Returns its cost.
    pub fn record(&self, took_ms: u32) -> LoadCost {
        self.loads.add(1);
        self.total_ms.add(took_ms.into());
        let log2 = (took_ms.max(1) as f32).log2();
        let mean_log2 = self.mean_log2.add(log2);
        let cost = LoadCost::new(if self.is_ignored.load(Relaxed) { mean_log2 } else { log2 }, mean_log2);
        self.mean_ms[usize::from(cost.code())].add(took_ms as f32);
        cost
    }

    pub fn totals(&self) -> LoadTotals {
        LoadTotals { loads: self.loads.get(), total_ms: self.total_ms.get(), saved_ms: self.saved_ms.load(Relaxed) }
    }

    /// Resets the totals, but not the means.
    pub fn reset_totals(&self) {
        self.loads.reset();
        self.total_ms.reset();
        self.saved_ms.store(0, Relaxed);
    }
}

/// A moving mean that starts with the first value.
struct MovingMean(AtomicU32);

/// The number of values over which means are taken.
const MEMORY: f32 = 128.0;

impl Default for MovingMean {
    fn default() -> MovingMean {
        MovingMean(AtomicU32::new(f32::NAN.to_bits()))
    }
}

impl MovingMean {
    fn get(&self) -> Option<f32> {
        Some(f32::from_bits(self.0.load(Relaxed))).filter(|mean| !mean.is_nan())
    }

    /// Adds a value. Returns the new mean.
    fn add(&self, value: f32) -> f32 {
        let mean = self.get().map_or(value, |mean| mean + (value - mean) / MEMORY);
        self.0.store(mean.to_bits(), Relaxed);
        mean
    }
}

impl Store {
    /// Sets whether eviction considers load times, for values that are loaded from now on.
    pub fn set_evict_by_load_time(&self, on: bool) {
        self.load_times.is_ignored.store(!on, Relaxed);
    }

    /// The load times since the start or the last `CONFIG RESETSTAT`.
    pub fn load_totals(&self) -> LoadTotals {
        self.load_times.totals()
    }

    /// Adds the load time that hits saved since the last call: their number, times the mean load time of the records
    /// that are read.
    ///
    /// The mean is estimated from one random record of each stripe with hits, weighted by its heat. So counting costs
    /// nothing on a hit. Values that no client loaded after a miss save nothing.
    pub fn estimate_saved_time(&self, context: AccessContext) {
        if context.eviction.family() != PolicyFamily::Larder {
            return;
        }
        let (mut hits, mut heat, mut heat_ms) = (0, 0.0, 0.0);
        for cell in self.cells() {
            // A slow script may hold the lock. The hits are counted in the next call.
            let Some(mut stripe) = cell.try_lock() else { continue };
            let new_hits = stripe.take_new_hits();
            if new_hits == 0 {
                continue;
            }
            hits += new_hits;
            if let Some(found) = stripe.draw(context.eviction, random() as u32) {
                let entry = stripe.entry(found);
                let mean_ms = self.load_times.mean_ms[usize::from(entry.policy().cost().code())].get();
                heat += f64::from(entry.heat(context));
                heat_ms += f64::from(entry.heat(context)) * f64::from(mean_ms.unwrap_or(0.0));
            }
        }
        if heat > 0.0 {
            self.load_times.saved_ms.fetch_add((hits as f64 * heat_ms / heat) as u64, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::KeyHasher;
    use crate::{Eviction, NewValue, StoreOptions};

    const NOW: u64 = 1_700_000_000_000;

    /// Reads a key, and writes it `load_ms` later if it is missing. Returns whether it was there.
    fn get_or_load(store: &Store, name: &str, now_ms: u64, load_ms: u64) -> bool {
        let key = store.key(name.as_bytes());
        if store.lock_one(key.place.stripe(), 0, store.context(now_ms)).get(key).is_some() {
            return true;
        }
        let mut keys = store.lock_one(key.place.stripe(), 0, store.context(now_ms + load_ms));
        keys.set(key, NewValue::Set(&[b'x'; 300]), None);
        false
    }

    fn store(eviction: Eviction) -> Store {
        let options = StoreOptions { memory_max: 12 << 20, eviction, ..StoreOptions::default() };
        Store::with_hasher(options, KeyHasher::seeded(1))
    }

    #[test]
    fn slower_loads_win_among_equally_used_keys() {
        let load_ms = |number: u64| if number.is_multiple_of(2) { 400 } else { 5 };
        let kept = |eviction, by_load_time| {
            let store = store(eviction);
            store.set_evict_by_load_time(by_load_time);
            for number in 0..60_000 {
                get_or_load(&store, &number.to_string(), NOW + number, load_ms(number));
            }
            let mut kept = [0, 0];
            for number in 0..60_000u64 {
                let name = number.to_string();
                let key = store.key(name.as_bytes());
                let is_there = store.lock_one(key.place.stripe(), 0, store.context(NOW)).peek(key).is_some();
                kept[(number % 2) as usize] += usize::from(is_there);
            }
            kept
        };
        let [slow, quick] = kept(Eviction::AllkeysLarder, true);
        assert!(slow > 3 * quick && quick > 0, "{slow} {quick}");
        for (eviction, by_load_time) in [(Eviction::AllkeysLarder, false), (Eviction::AllkeysLru, true)] {
            let [slow, quick] = kept(eviction, by_load_time);
            assert!(slow.abs_diff(quick) < (slow + quick) / 10, "{eviction:?}: {slow} {quick}");
        }
    }

    #[test]
    fn the_saved_time_is_that_of_the_hits() {
        let store = store(Eviction::AllkeysLarder);
        let load_ms = |number: u64| if number.is_multiple_of(10) { 500 } else { 3 };
        for round in 0..11 {
            for number in 0..5_000 {
                let hit = get_or_load(&store, &number.to_string(), NOW + round * 10_000, load_ms(number));
                assert_eq!(hit, round > 0);
            }
            store.estimate_saved_time(store.context(NOW + round * 10_000));
        }
        let LoadTotals { loads, total_ms, saved_ms } = store.load_totals();
        assert_eq!((loads, total_ms), (5_000, 500 * 500 + 4_500 * 3));
        let ratio = saved_ms as f64 / (10 * total_ms) as f64;
        assert!((0.7..1.4).contains(&ratio), "{saved_ms} is {ratio} of the exact time");
        store.reset_counters();
        assert_eq!(store.load_totals(), LoadTotals::default());
        assert!(get_or_load(&store, "7", NOW, 3));
        store.estimate_saved_time(store.context(NOW));
        assert!(store.load_totals().saved_ms < 1_000, "hits before the reset do not count again");
    }

    #[test]
    fn values_that_no_client_loaded_save_nothing() {
        let store = store(Eviction::AllkeysLarder);
        let key = store.key(b"session");
        store.lock_one(key.place.stripe(), 0, store.context(NOW)).set(key, NewValue::Set(b"value"), None);
        get_or_load(&store, "other", NOW, 100);
        (0..1_000).for_each(|_| assert!(get_or_load(&store, "session", NOW, 1)));
        store.estimate_saved_time(store.context(NOW));
        assert_eq!(store.load_totals(), LoadTotals { loads: 1, total_ms: 100, saved_ms: 0 });
    }
}
