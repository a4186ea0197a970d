//! Key activity on a node, from sampled requests, expiries and evictions.
//!
//! `event_sampler` selects the events. So the lock is taken a few thousand times a second, and never by the fast path.

use super::prefix_stats::{KeyStats, PrefixStats};
use super::request_rates::{RequestRates, RequestedKey};
use parking_lot::Mutex;
use std::sync::OnceLock;

/// Sampled activity. Stripes report to it under their locks, so its own lock is held for a moment only.
#[derive(Default)]
pub struct KeyActivity {
    state: Mutex<ActivityState>,
    /// The first list or stream without an expiry that was evicted, until it is taken.
    evicted_queue: OnceLock<Mutex<Option<Vec<u8>>>>,
}

#[derive(Default)]
struct ActivityState {
    prefixes: PrefixStats,
    rates: RequestRates,
}

impl KeyActivity {
    /// Counts what happened to a key.
    pub(crate) fn count(&self, key: &[u8], stats: KeyStats) {
        self.state.lock().prefixes.add(key, stats);
    }

    pub(crate) fn note_evicted_queue(&self, key: &[u8]) {
        self.evicted_queue.get_or_init(|| Mutex::new(Some(key.into())));
    }

    /// The key of the first list or stream without an expiry that was evicted. Only one call gets it.
    pub fn take_evicted_queue(&self) -> Option<Vec<u8>> {
        self.evicted_queue.get()?.lock().take()
    }

    /// Counts a sampled read, which stands for `weight` reads.
    #[cold]
    pub(crate) fn count_read(&self, key: &[u8], is_hit: bool, weight: u16) {
        let (hits, misses) = if is_hit { (weight.into(), 0) } else { (0, weight.into()) };
        self.count(key, KeyStats { hits, misses, ..KeyStats::default() });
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
        self.state.lock().prefixes = PrefixStats::default();
    }
}
