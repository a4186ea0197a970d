//! Statistics on a placement: how balanced it is, and how many slots had to move.

use super::quota::{Quota, quotas};
use super::{SlotMap, Weights};
use crate::id::ShardId;
use crate::slot_ranges::SlotRanges;
use larder_wire::slot::SLOTS;
use std::fmt;

/// Compares the maps before and after a change.
#[derive(Clone, Debug, PartialEq)]
pub struct BalanceReport {
    /// The load of each shard that owns slots or should, in the order of their ids.
    pub loads: Vec<ShardLoad>,
    /// The number of unowned slots.
    pub unowned: usize,
    /// The number of slots with a new owner.
    pub moved: usize,
    /// The minimum number of slots that had to move.
    pub moved_min: usize,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ShardLoad {
    pub shard: ShardId,
    /// The number of slots that the shard owns.
    pub owned: usize,
    /// The exact share by weight; 0 for a shard that should own no slots.
    pub exact_share: f64,
}

impl BalanceReport {
    /// Compares a map with the one from which it was computed.
    pub fn of(before: &SlotMap, after: &SlotMap, weights: &Weights) -> BalanceReport {
        let total: f64 = weights.values().map(|weight| f64::from(weight.get())).sum();
        let exact_share = |shard: &ShardId| {
            weights.get(shard).map_or(0.0, |weight| f64::from(SLOTS) * f64::from(weight.get()) / total)
        };
        let mut owned = after.slot_counts();
        for shard in weights.keys() {
            owned.entry(*shard).or_default();
        }
        BalanceReport {
            loads: owned
                .iter()
                .map(|(&shard, &owned)| ShardLoad { shard, owned, exact_share: exact_share(&shard) })
                .collect(),
            unowned: after.owners().iter().filter(|owner| owner.is_none()).count(),
            moved: before.owners().iter().zip(after.owners()).filter(|(before, after)| before != after).count(),
            moved_min: quotas(before, weights, &SlotRanges::default()).iter().map(Quota::shortage).sum(),
        }
    }

    /// The largest number of slots that a shard owns beyond its exact share. It is below 1 if the map is balanced.
    ///
    /// This is a difference, not a ratio: a shard whose share is a tenth of a slot may correctly own one, which is
    /// ten times as much.
    pub fn excess_max(&self) -> f64 {
        self.loads.iter().map(|load| load.owned as f64 - load.exact_share).fold(0.0, f64::max)
    }
}

/// `1: 4096 of 4096.0, 2: 12288 of 12288.0; moved 4096 of at least 4096; 0 unowned`.
impl fmt::Display for BalanceReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, ShardLoad { shard, owned, exact_share }) in self.loads.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            write!(f, "{comma}{shard}: {owned} of {exact_share:.1}")?;
        }
        write!(f, "; moved {} of at least {}; {} unowned", self.moved, self.moved_min, self.unowned)
    }
}
