//! The owner of each slot.

use crate::id::ShardId;
use larder_wire::slot::{SLOTS, Slot};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The shard that owns each slot, if any.
///
/// The table is copied on write. So clones, and comparisons of equal maps, are cheap. The first change of a clone
/// copies 128 KiB.
#[derive(Clone, PartialEq, Eq)]
pub struct SlotMap(Arc<[Option<ShardId>; SLOTS as usize]>);

/// All slots are unowned.
impl Default for SlotMap {
    fn default() -> SlotMap {
        SlotMap(Arc::new([None; SLOTS as usize]))
    }
}

impl SlotMap {
    pub fn owner(&self, slot: Slot) -> Option<ShardId> {
        self.0[slot.index()]
    }

    pub fn set(&mut self, slot: Slot, owner: Option<ShardId>) {
        Arc::make_mut(&mut self.0)[slot.index()] = owner;
    }

    /// The owners, indexed by slot.
    pub fn owners(&self) -> &[Option<ShardId>; SLOTS as usize] {
        &self.0
    }

    /// All slots with their owners, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (Slot, Option<ShardId>)> {
        Slot::all().zip(self.0.iter().copied())
    }

    /// The number of slots of each shard that owns any.
    pub fn slot_counts(&self) -> BTreeMap<ShardId, usize> {
        let mut counts = BTreeMap::new();
        for shard in self.0.iter().flatten() {
            *counts.entry(*shard).or_default() += 1;
        }
        counts
    }
}

impl From<[Option<ShardId>; SLOTS as usize]> for SlotMap {
    fn from(owners: [Option<ShardId>; SLOTS as usize]) -> SlotMap {
        SlotMap(Arc::new(owners))
    }
}

/// Prints ranges of slots with the same owner: `0-5460: 1, 5461-16383: none`.
impl fmt::Debug for SlotMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut start = 0;
        for run in self.0.chunk_by(|a, b| a == b) {
            let end = start + run.len() - 1;
            let comma = if start == 0 { "" } else { ", " };
            match run[0] {
                Some(shard) => write!(f, "{comma}{start}-{end}: {shard}")?,
                None => write!(f, "{comma}{start}-{end}: none")?,
            }
            start = end + 1;
        }
        Ok(())
    }
}
