//! The hybrid logical clock of a node.
//!
//! A version's stamp normally exceeds all that the node has seen. Once one of those lies far in the future, each key follows
//! only its own past. So a wrong clock leaves its trace in the keys that were written meanwhile, and in no others.
//! Marks and watermarks need an order and no time. They form a **sequence** of their own, which always grows.

use larder_base::stamp::Stamp;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};

/// 62 µs. A message between sites takes longer, so skipping does not let the stamps outrun the clocks.
const SKIPPED_TICKS_MAX: u64 = 1024;

/// A stamp that threads share.
#[derive(Default)]
pub struct SharedStamp(AtomicU64);

impl SharedStamp {
    pub fn for_slots(slots: u16) -> Box<[SharedStamp]> {
        (0..slots).map(|_| SharedStamp::default()).collect()
    }

    #[inline]
    pub fn get(&self) -> Stamp {
        Stamp::from_bits(self.0.load(Acquire)).unwrap_or_default()
    }

    pub fn set(&self, stamp: Stamp) {
        self.0.store(stamp.bits(), Release);
    }

    /// Returns whether it has risen.
    #[inline]
    pub fn raise(&self, stamp: Stamp) -> bool {
        self.0.try_update(AcqRel, Acquire, |old| (old < stamp.bits()).then_some(stamp.bits())).is_ok()
    }
}

pub struct Clock {
    /// How far the clocks of two sites may differ.
    pub difference_max_ms: AtomicU64,
    /// The highest stamp of a version, tombstone or group.
    pub highest: SharedStamp,
    /// The highest stamp that a value of each slot has had.
    pub by_slot: Box<[SharedStamp]>,
    pub sequence: SharedStamp,
    /// What this process adds to the stamps of others. So its successor rarely repeats the stamp of a write that it has lost.
    skipped_ticks: u64,
}

impl Clock {
    pub fn new(slots: u16, random: u64) -> Clock {
        let (difference_max_ms, highest, sequence) = Default::default();
        let by_slot = SharedStamp::for_slots(slots);
        Clock { difference_max_ms, highest, by_slot, sequence, skipped_ticks: random % SKIPPED_TICKS_MAX }
    }

    #[inline]
    pub fn observe(&self, stamp: Stamp) {
        if stamp > self.highest.get() {
            self.highest.raise(stamp.scattered(self.skipped_ticks));
        }
    }

    /// Whether a stamp comes from a clock that was wrong, or this clock is.
    #[inline]
    pub fn is_ahead(&self, stamp: Stamp, now_ms: u64) -> bool {
        stamp.unix_ms() > now_ms + self.difference_max_ms.load(Relaxed)
    }

    /// The stamp that the next one has to exceed. `own_past` gives the highest stamp that concerns the key.
    #[inline]
    pub fn last(&self, now_ms: u64, own_past: impl FnOnce() -> Stamp) -> Stamp {
        let highest = self.highest.get();
        if !self.is_ahead(highest, now_ms) {
            return highest;
        }
        let last = own_past();
        if self.is_ahead(last, now_ms) { last.paced(now_ms) } else { last }
    }

    /// The next stamp of the sequence, which also exceeds those of all versions.
    pub fn next_in_sequence(&self, now_ms: u64, site: u8) -> Stamp {
        let stamp = self.sequence.get().max(self.highest.get()).next(now_ms, site);
        self.sequence.raise(stamp);
        stamp
    }
}
