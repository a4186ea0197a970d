//! The hash ring: all slots, and the place of each shard among them.
//!
//! The `hashring` crate orders the shards by SipHash-2-4 with a zero key. Each is one point on the ring, and the slots
//! before it are as many as its quota. So a new cluster has one range of slots for each shard. Points at the hashes
//! themselves would need many virtual nodes for each shard to be balanced, and the slot table that clients fetch would
//! have a range for each.

use super::quota::Quota;
use crate::id::ShardId;
use crate::slot_ranges::SlotRanges;
use hashring::HashRing;
use larder_wire::slot::Slot;
use std::hash::{Hash, Hasher};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RingPoint {
    Slot(Slot),
    /// A shard, by the index of its quota.
    Shard(usize),
}

/// A shard, with the index of its quota.
#[derive(Clone, Copy)]
struct RingShard(ShardId, usize);

/// Hashes explicit bytes because the order must be the same on every machine and in every version. `derive(Hash)` does
/// not guarantee that.
impl Hash for RingShard {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.0.0.to_le_bytes());
    }
}

/// Returns all shards, and all slots except the `fixed` ones, in ring order. The slots of each shard's quota precede it.
pub fn order(quotas: &[Quota], fixed: &SlotRanges) -> Vec<RingPoint> {
    // The sort is stable, so shards with equal hashes keep the order of their ids.
    let mut ring = HashRing::new();
    ring.batch_add(quotas.iter().enumerate().map(|(index, quota)| RingShard(quota.shard, index)).collect());
    let mut slots = Slot::all().filter(|slot| !fixed.contains(*slot));
    let mut points = Vec::new();
    for RingShard(_, index) in ring {
        points.extend(slots.by_ref().take(quotas[index].slots).map(RingPoint::Slot));
        points.push(RingPoint::Shard(index));
    }
    points
}
