//! The moves between two maps, and their order.

use super::SlotMap;
use crate::id::ShardId;
use larder_wire::slot::Slot;
use std::collections::{BTreeMap, BTreeSet};

/// A slot that gets a new owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedMove {
    pub slot: Slot,
    /// The current owner. An unowned slot has no data to transfer.
    pub from: Option<ShardId>,
    pub to: ShardId,
}

/// Returns the moves from `current` to `target`, in the order in which to carry them out. The caller
/// decides how many run at a time.
///
/// Unowned slots come first: commands for their keys fail until then, and assigning them is free. All other moves are
/// spread evenly over rounds, and each pair of shards has at most one move in a round. So all sources shrink together
/// and all targets fill together. Consecutive moves rarely involve the same shard.
///
/// Slots without an owner in `target` do not move.
pub fn moves(current: &SlotMap, target: &SlotMap) -> Vec<PlannedMove> {
    let mut pairs: BTreeMap<(Option<ShardId>, ShardId), Vec<Slot>> = BTreeMap::new();
    for ((slot, from), (_, to)) in current.iter().zip(target.iter()) {
        if let Some(to) = to.filter(|_| from != to) {
            pairs.entry((from, to)).or_default().push(slot);
        }
    }
    let sources = numbered(pairs.keys().map(|(from, _)| *from));
    let targets = numbered(pairs.keys().map(|(_, to)| *to));
    let side = sources.len().max(targets.len());
    let rounds = pairs.values().map(Vec::len).max().unwrap_or_default();

    let mut ordered = Vec::new();
    for ((from, to), slots) in pairs {
        // Order the moves of a round along the diagonals of the matrix of sources and targets. Each diagonal contains
        // a shard only once.
        let diagonal = (side + targets[&to] - sources[&from]) % side;
        for (number, &slot) in slots.iter().enumerate() {
            let round = (2 * number + 1) * rounds / (2 * slots.len());
            ordered.push(((from.is_some(), round, diagonal, from), PlannedMove { slot, from, to }));
        }
    }
    ordered.sort_by_key(|(order, _)| *order);
    ordered.into_iter().map(|(_, planned_move)| planned_move).collect()
}

/// Numbers the shards in ascending order.
fn numbered<T: Ord>(shards: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    shards.collect::<BTreeSet<T>>().into_iter().zip(0..).collect()
}
