//! Reads of hot keys that this node answers for the primary which has them, as far as their rule (`hot-copies`) allows.
//!
//! * A node that forwards many reads of a key keeps a copy of the value (`copies`).
//! * A replica answers from its own data once the primary has confirmed how current they are (`replica_lag`).
//!
//! Both measure the age of data from the moment *before* the primary was asked. So it is an upper limit, however long the
//! reply took. The clock is that of leases, which continues while the machine is suspended.
//!
//! Clients read their own writes: data from before the end of a forwarded write to the same slot is not used after it
//! (`change_times`).

mod change_times;
mod copies;
mod fetch;
mod read_counts;
mod replica_lag;
#[cfg(test)]
mod tests;

use crate::clock::Clock;
use change_times::ChangeTimes;
pub use change_times::{ChangedSlots, ForwardedWrite};
use copies::CopyTable;
pub use copies::HotRead;
pub use fetch::CopyFetch;
use read_counts::ReadCounts;
use replica_lag::ReplicaLag;
use std::sync::Arc;
use std::time::Duration;

/// What a node knows about data of other primaries. Times are in microseconds of the clock for leases.
pub struct HotReads {
    clock: Arc<dyn Clock>,
    changes: ChangeTimes,
    counts: ReadCounts,
    copies: CopyTable,
    replica_lag: ReplicaLag,
}

impl HotReads {
    pub fn new(clock: Arc<dyn Clock>) -> HotReads {
        HotReads {
            clock,
            changes: ChangeTimes::default(),
            counts: ReadCounts::default(),
            copies: CopyTable::default(),
            replica_lag: ReplicaLag::default(),
        }
    }

    fn now_us(&self) -> u64 {
        self.clock.lease_time().as_micros() as u64
    }

    /// Stops using all data of other nodes that was read until now: the topology, a rule or all keys have changed.
    pub fn forget_all(&self) {
        self.changes.record(&ChangedSlots::All, self.now_us());
    }

    /// Whether data of a slot that was current at `read_us` may still be used.
    fn is_usable(&self, slot: u16, read_us: u64, age_max: Duration, now_us: u64) -> bool {
        now_us < read_us.saturating_add(age_max.as_micros() as u64) && read_us > self.changes.last(slot)
    }
}
