//! Quotas: how many slots each shard should own.

use super::{SlotMap, Weights};
use crate::id::ShardId;
use crate::slot_ranges::SlotRanges;
use larder_wire::slot::SLOTS;
use std::cmp::Reverse;

/// The current and the target number of slots of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    pub shard: ShardId,
    /// The current number of slots.
    pub owned: usize,
    /// The target number of slots: the floor or the ceiling of the exact share.
    pub slots: usize,
}

impl Quota {
    /// The number of slots to receive.
    pub fn shortage(&self) -> usize {
        self.slots.saturating_sub(self.owned)
    }

    /// The number of slots to give away.
    pub fn surplus(&self) -> usize {
        self.owned.saturating_sub(self.slots)
    }
}

/// Computes the quotas of all shards in `weights`, in the order of their ids. They add up to all slots except the
/// `fixed` ones, which do not count.
///
/// Each shard gets the floor of its share. The remaining slots go, one each,
///
/// 1. to shards that own more than their floor, which saves a move;
/// 2. to those with the largest fractions;
/// 3. to those with the lowest ids.
///
/// The first rule only asks whether a shard owns more, not how many. The number changes with every move, and quotas
/// must remain the same while the plan is carried out.
pub fn quotas(map: &SlotMap, weights: &Weights, fixed: &SlotRanges) -> Vec<Quota> {
    let mut owned = map.slot_counts();
    for owner in fixed.iter().filter_map(|slot| map.owner(slot)) {
        owned.entry(owner).and_modify(|slots| *slots -= 1);
    }
    let slots = usize::from(SLOTS) - fixed.len();
    let total: u64 = weights.values().map(|weight| u64::from(weight.get())).sum();
    let mut quotas = Vec::with_capacity(weights.len());
    let mut fractions = Vec::with_capacity(weights.len());
    for (&shard, weight) in weights {
        let share = slots as u64 * u64::from(weight.get());
        let owned = owned.get(&shard).copied().unwrap_or_default();
        quotas.push(Quota { shard, owned, slots: (share / total) as usize });
        fractions.push(share % total);
    }

    let assigned: usize = quotas.iter().map(|quota| quota.slots).sum();
    let mut indexes: Vec<usize> = (0..quotas.len()).filter(|&index| fractions[index] > 0).collect();
    indexes.sort_by_key(|&index| {
        (quotas[index].owned <= quotas[index].slots, Reverse(fractions[index]), quotas[index].shard)
    });
    // The fractions add up to the number of remaining slots, and each is below 1. So there are enough shards.
    for index in indexes.into_iter().take(slots.saturating_sub(assigned)) {
        quotas[index].slots += 1;
    }
    quotas
}
