//! Key activity on a node, from sampled requests, expiries and evictions.
//!
//! `event_sampler` selects the events. So the lock is taken a few thousand times a second, and never by the fast path.

use super::load_stats::{GroupLoads, Groups, LoadStats};
use super::prefix_stats::{KeyStats, PrefixStats};
use super::request_rates::{RequestRates, RequestedKey};
use super::store::Store;
use super::stripe::{AccessContext, MissCause};
use larder_base::cache_line::SpreadCounter;
use parking_lot::Mutex;
use std::sync::OnceLock;

/// Sampled activity. Stripes report to it under their locks, so its own lock is held for a moment only.
#[derive(Default)]
pub struct KeyActivity {
    state: Mutex<ActivityState>,
    misses: [SpreadCounter; MissCause::ALL.len()],
    /// The writes that have answered a miss: the first of each key, and those of clients that had loaded the same value.
    pub first_loads: SpreadCounter,
    pub duplicate_loads: SpreadCounter,
    /// The first list or stream without an expiry that was evicted, until it is taken.
    evicted_queue: OnceLock<Mutex<Option<Vec<u8>>>>,
}

#[derive(Default)]
struct ActivityState {
    prefixes: PrefixStats,
    rates: RequestRates,
    loads: LoadStats,
}

impl KeyActivity {
    /// Counts what happened to a key.
    pub(crate) fn count(&self, db: usize, key: &[u8], stats: KeyStats, now_ms: u64) {
        let state = &mut *self.state.lock();
        state.prefixes.add(key, stats);
        if stats.hits + stats.expired > 0 {
            state.loads.history.hits += stats.hits;
            let group = state.loads.group(db, key, now_ms);
            group.counts.hits += stats.hits;
            group.count_expired(stats.expired);
        }
    }

    pub(crate) fn with_group(&self, db: usize, key: &[u8], now_ms: u64, change: impl FnOnce(&mut GroupLoads)) {
        change(self.state.lock().loads.group(db, key, now_ms));
    }

    #[cold]
    pub(crate) fn count_use(
        &self,
        db: usize,
        key: &[u8],
        now_ms: u64,
        select: fn(&mut GroupLoads) -> &mut u64,
        weight: u64,
    ) {
        self.with_group(db, key, now_ms, |group| *select(group) += weight);
    }

    #[inline]
    pub(crate) fn count_miss(&self, cause: MissCause, weight: u64) {
        self.misses[cause as usize].add(weight);
    }

    pub(crate) fn count_flush(&self) {
        self.state.lock().loads.history.flushes += 1;
    }

    /// Ends a period of the statistics of loads, if that is due.
    pub fn advance(&self, now_ms: u64) {
        self.state.lock().loads.advance(now_ms);
    }

    /// An estimate of all reads.
    pub fn reads(&self) -> u64 {
        let total = self.state.lock().prefixes.total();
        total.hits + total.misses
    }

    /// The misses of clients' reads with a cause. Above some 65,000 keys, it is estimated from a share of them.
    pub fn misses(&self, cause: MissCause) -> u64 {
        self.misses[cause as usize].get()
    }

    pub(crate) fn note_evicted_queue(&self, db: usize, key: &[u8]) {
        // Eviction does not know the time, for which `advance` makes up.
        self.with_group(db, key, 0, |group| group.counts.evicted_queues += 1);
        self.evicted_queue.get_or_init(|| Mutex::new(Some(key.into())));
    }

    /// The key of the first list or stream without an expiry that was evicted. Only one call gets it.
    pub fn take_evicted_queue(&self) -> Option<Vec<u8>> {
        self.evicted_queue.get()?.lock().take()
    }

    /// Counts a sampled read, which stands for `weight` reads.
    #[cold]
    pub(crate) fn count_read(&self, db: usize, key: &[u8], is_hit: bool, context: AccessContext) {
        let weight = context.sample_weight;
        let (hits, misses) = if is_hit { (weight.into(), 0) } else { (0, weight.into()) };
        self.count(db, key, KeyStats { hits, misses, ..KeyStats::default() }, context.now_ms);
    }

    /// Counts requests that name a key, whether they read or write. `db` is the number that the client uses.
    pub fn count_requests(&self, db: usize, key: &[u8], requests: u64, now_ms: u64) {
        self.state.lock().rates.add(db, key, requests, now_ms);
    }

    /// Hits, misses, expiries and evictions by prefix since the start.
    pub fn prefixes(&self) -> PrefixStats {
        self.state.lock().prefixes.clone()
    }

    /// The keys that were requested most in the last seconds.
    pub fn hottest(&self, keys_max: usize, now_ms: u64) -> Vec<RequestedKey> {
        self.state.lock().rates.hottest(keys_max, now_ms)
    }

    /// The number of requests for a key in the last seconds.
    pub fn requests(&self, db: usize, key: &[u8], now_ms: u64) -> u64 {
        self.state.lock().rates.requests(db, key, now_ms)
    }

    /// The requests for a key in a second.
    pub fn per_second(&self, db: usize, key: &[u8], now_ms: u64) -> f64 {
        self.state.lock().rates.per_second(db, key, now_ms)
    }

    /// Resets the statistics by prefix.
    pub fn reset(&self) {
        let state = &mut *self.state.lock();
        (state.prefixes, state.loads) = Default::default();
        self.misses.iter().for_each(SpreadCounter::reset);
    }
}

impl Store {
    /// What the loads of each group of keys have looked like lately. The caller holds no stripe.
    pub fn load_groups(&self, now_ms: u64) -> Groups {
        let mut groups = self.activity.state.lock().loads.groups(now_ms);
        self.each_stripe(|stripe| stripe.add_open_misses(&mut groups, now_ms));
        for group in groups.values_mut() {
            group.complete();
            group.db = self.logical(group.db);
        }
        groups
    }

    /// Forgets the loads of the groups with some keys. The caller holds no stripe.
    pub fn forget_loads(&self, is_outdated: &dyn Fn(&[u8]) -> bool) {
        self.each_stripe(|stripe| stripe.forget_open_misses(is_outdated));
        self.activity.state.lock().loads.forget(is_outdated);
    }
}
