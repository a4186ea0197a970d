//! Decides whether compression or eviction makes room next.
//!
//! Compression runs outside the store, between commands. While it has the **turn**, writes evict nothing, and the store
//! counts as full a little below its limit, so that writers compress in time. Once nothing shrinks any more, eviction
//! takes over, until an **allowance** of new compressible strings has been written.
//!
//! ```text
//!              nothing shrinks            after many turns
//! compression ----------------> eviction ------------------> overflow
//!      ^  ^---------------------'                               |
//!      |    allowance used up                                   |
//!      '--------------------------------------------------------'
//!                 there is room again, or nothing to evict
//! ```
//! A store **overflows** when it has taken in its own size again since it was full, or in a flood. It then evicts in any
//! case, so writers do not wait for compression, which continues in the background.

use parking_lot::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

/// The allowance is this part of the limit, as 1/n. After as many turns, the store overflows.
const TURNS_MAX: u64 = 128;

/// The headroom is this part of the limit, as 1/n, and at most the size of two long compressible strings.
const HEADROOM_PART: u64 = 64;
const HEADROOM_BYTES_MAX: u64 = 512 << 10;

/// See the module documentation. Each `limit` is the memory limit in bytes.
#[derive(Default)]
pub(super) struct CompressionTurn {
    /// Not 0 while compression has the turn.
    headroom: AtomicU64,
    /// Positive while it is being used up.
    allowance: AtomicI64,
    /// The turns that have ended since the store had room. `None` if nothing compresses its values.
    ended: Mutex<Option<u64>>,
}

impl CompressionTurn {
    /// The bytes below the limit from which the store counts as full.
    #[inline]
    pub fn headroom(&self) -> usize {
        self.headroom.load(Relaxed) as usize
    }

    /// Whether compression has the turn.
    pub fn is_on(&self) -> bool {
        self.headroom() > 0
    }

    pub fn set_enabled(&self, is_enabled: bool, limit: u64) {
        let mut ended = self.ended.lock();
        *ended = is_enabled.then_some(0);
        self.begin(if is_enabled { limit } else { 0 });
    }

    fn begin(&self, limit: u64) {
        self.allowance.store(0, Relaxed);
        self.headroom.store((limit / HEADROOM_PART).min(HEADROOM_BYTES_MAX), Relaxed);
    }

    /// Gives compression the turn, as in a store that has never been full.
    pub fn restart(&self, limit: u64) {
        if let Some(ended) = &mut *self.ended.lock() {
            *ended = 0;
            self.begin(limit);
        }
    }

    pub fn overflow(&self) {
        if let Some(ended) = &mut *self.ended.lock() {
            *ended = TURNS_MAX;
            self.begin(0);
        }
    }

    pub fn overflows(&self) -> bool {
        *self.ended.lock() >= Some(TURNS_MAX)
    }

    /// Lets eviction take over.
    pub fn end(&self, limit: u64) {
        if let Some(ended) = &mut *self.ended.lock()
            && self.headroom.swap(0, Relaxed) > 0
        {
            *ended += 1;
            self.allowance.store(if *ended < TURNS_MAX { (limit / TURNS_MAX) as i64 } else { 0 }, Relaxed);
        }
    }

    /// Counts new compressible strings. Writes to no shared memory, except during an allowance.
    pub fn count_written(&self, bytes: usize, limit: u64) {
        if self.allowance.load(Relaxed) > 0 && self.allowance.fetch_sub(bytes as i64, Relaxed) <= bytes as i64 {
            let ended = self.ended.lock();
            if ended.is_some() {
                self.begin(limit);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 128 << 20;

    #[test]
    fn compression_gets_a_turn_after_each_allowance_until_the_store_overflows() {
        let turn = CompressionTurn::default();
        turn.restart(LIMIT);
        assert!(!turn.is_on());
        turn.set_enabled(true, LIMIT);
        for _ in 0..TURNS_MAX {
            assert!(turn.is_on() && !turn.overflows());
            turn.end(LIMIT);
            turn.count_written((1 << 20) - 1, LIMIT);
            assert!(!turn.is_on());
            turn.count_written(1, LIMIT);
        }
        assert!(!turn.is_on() && turn.overflows());
        turn.restart(LIMIT);
        assert!(turn.is_on() && !turn.overflows());
    }
}
