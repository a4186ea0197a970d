//! Cache statistics: [`CacheStats`].

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Statistics of a [`Cache`](crate::Cache) in this process, since it was built.
///
/// ```
/// # fn example(cache: larder_client::Cache<String>) {
/// let stats = cache.stats();
/// let found = stats.near_hits + stats.hits;
/// println!("{:.1} % found", 100.0 * found as f64 / (found + stats.misses).max(1) as f64);
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheStats {
    /// Hits in the near cache.
    pub near_hits: u64,
    /// Hits on the server.
    pub hits: u64,
    /// Misses on the server.
    pub misses: u64,
    /// Stale values that were served while a key was loading, or after a load failed.
    pub stale: u64,
    /// Keys that were loaded, including failed loads.
    pub loads: u64,
    /// Loads that failed or timed out.
    pub failures: u64,
    /// Refreshes before expiry.
    pub refreshes: u64,
    /// Loaded values that were not stored because the key had changed in the meantime.
    pub refused: u64,
    /// Reads and fills that failed, or were skipped in an outage. [`Meter`](crate::Meter) receives their errors.
    pub server_errors: u64,
    /// Hits on values that this process has kept during an outage.
    pub fallback_hits: u64,
    /// The average duration of a load, weighted towards recent ones.
    pub load_time: Duration,
    /// The number of entries in the near cache.
    pub near_entries: u64,
    /// The approximate size of the near cache, including its overhead.
    pub near_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct CacheCounters {
    pub(super) near_hits: AtomicU64,
    pub(super) hits: AtomicU64,
    pub(super) misses: AtomicU64,
    pub(super) stale: AtomicU64,
    pub(super) loads: AtomicU64,
    pub(super) failures: AtomicU64,
    pub(super) refreshes: AtomicU64,
    pub(super) refused: AtomicU64,
    pub(super) server_errors: AtomicU64,
    pub(super) fallback_hits: AtomicU64,
    load_micros: AtomicU64,
}

impl CacheCounters {
    pub(super) fn record_load(&self, elapsed: Duration) {
        /// The weight of a new load in the average is one divided by this.
        const SMOOTHING: u64 = 8;
        let elapsed = elapsed.as_micros() as u64;
        let mean = self.load_micros.load(Relaxed);
        // Concurrent updates may lose one of two durations.
        self.load_micros
            .store(if mean == 0 { elapsed } else { mean - mean / SMOOTHING + elapsed / SMOOTHING }, Relaxed);
    }

    /// The average duration of a load in microseconds.
    #[inline]
    pub(super) fn load_us(&self) -> u64 {
        self.load_micros.load(Relaxed)
    }

    pub(super) fn read(&self) -> CacheStats {
        let of = |count: &AtomicU64| count.load(Relaxed);
        CacheStats {
            near_hits: of(&self.near_hits),
            hits: of(&self.hits),
            misses: of(&self.misses),
            stale: of(&self.stale),
            loads: of(&self.loads),
            failures: of(&self.failures),
            refreshes: of(&self.refreshes),
            refused: of(&self.refused),
            server_errors: of(&self.server_errors),
            fallback_hits: of(&self.fallback_hits),
            load_time: Duration::from_micros(self.load_us()),
            ..CacheStats::default()
        }
    }
}
