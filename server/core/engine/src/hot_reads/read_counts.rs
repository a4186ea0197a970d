//! Finds out which keys are hot, in constant memory.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A key is hot if this node forwards this many reads of it within the maximum age of a copy. A copy saves at least
/// four of five requests, as it is fetched at most twice in that time.
pub const HOT_READS_MIN: u64 = 10;

/// Keys whose hashes are equal modulo this number are counted together.
const COUNTERS: usize = 4096;

/// Counts reads by key in two time windows. Each counter has the number of its current window (32 bits), and the reads in
/// the window before and in the current one (16 bits each). Concurrent reads may be counted as one.
pub(super) struct ReadCounts(Box<[AtomicU64]>);

impl Default for ReadCounts {
    fn default() -> ReadCounts {
        ReadCounts((0..COUNTERS).map(|_| AtomicU64::default()).collect())
    }
}

impl ReadCounts {
    /// Counts a read, and returns whether the key with this hash is hot.
    pub fn add(&self, hash: u64, window: Duration, now_us: u64) -> bool {
        let counter = &self.0[hash as usize % COUNTERS];
        let number = u64::from((now_us / (window.as_micros() as u64).max(1)) as u32);
        let seen = counter.load(Relaxed);
        let (before, current) = match number.wrapping_sub(seen >> 32) {
            0 => (seen >> 16 & 0xffff, seen & 0xffff),
            1 => (seen & 0xffff, 0),
            _ => (0, 0),
        };
        let current = (current + 1).min(0xffff);
        counter.store(number << 32 | before << 16 | current, Relaxed);
        current.max(before) >= HOT_READS_MIN
    }
}
