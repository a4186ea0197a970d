//! When keys have changed, as far as this node knows.

use super::HotReads;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};

/// Slots share a time if they are equal modulo this number. A change in one of them then costs the others a new copy.
const TIMES: usize = 1024;

/// The times of the last changes, in microseconds.
pub(super) struct ChangeTimes {
    slots: Box<[AtomicU64]>,
    /// The last change that may concern any slot.
    all: AtomicU64,
}

impl Default for ChangeTimes {
    fn default() -> ChangeTimes {
        ChangeTimes { slots: (0..TIMES).map(|_| AtomicU64::default()).collect(), all: AtomicU64::default() }
    }
}

impl ChangeTimes {
    pub fn record(&self, changed: &ChangedSlots, now_us: u64) {
        let record = |slot: &u16| _ = self.slots[usize::from(*slot) % TIMES].fetch_max(now_us, Release);
        match changed {
            ChangedSlots::One(slot) => record(slot),
            ChangedSlots::Several(slots) => slots.iter().for_each(record),
            ChangedSlots::All => _ = self.all.fetch_max(now_us, Release),
        }
    }

    /// The last change of a slot.
    pub fn last(&self, slot: u16) -> u64 {
        self.slots[usize::from(slot) % TIMES].load(Acquire).max(self.all.load(Acquire))
    }
}

/// The slots that a command may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangedSlots {
    One(u16),
    Several(Vec<u16>),
    All,
}

impl ChangedSlots {
    /// The slots of a command's keys. Without keys, it may change all.
    pub fn of(slots: Vec<u16>) -> ChangedSlots {
        match slots[..] {
            [] => ChangedSlots::All,
            [slot] => ChangedSlots::One(slot),
            _ => ChangedSlots::Several(slots),
        }
    }
}

/// A write that another node runs for a client. When it is dropped, the client may get the reply, so from then on no older
/// data of these slots are used.
pub struct ForwardedWrite {
    hot_reads: Arc<HotReads>,
    changed: ChangedSlots,
}

impl ForwardedWrite {
    pub fn new(hot_reads: Arc<HotReads>, changed: ChangedSlots) -> ForwardedWrite {
        ForwardedWrite { hot_reads, changed }
    }
}

impl Drop for ForwardedWrite {
    fn drop(&mut self) {
        self.hot_reads.changes.record(&self.changed, self.hot_reads.now_us());
    }
}
