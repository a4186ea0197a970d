//! Placement: decides which shard should own which slots.
//!
//! [`place`] takes the current map and the weights of the shards, and returns the target map. The result is
//!
//! * **exactly balanced**: each shard gets the floor or the ceiling of its weighted share ([`quota`]);
//! * **reached with the fewest moves**: only shards above their quota give slots away, and only
//!   shards below it receive some;
//! * **chosen by a hash ring** ([`ring`]): a slot goes to the next shard with room in ring order, the closest pairs
//!   first. So slots move in long runs. A new cluster has one range for each shard, and clients fetch a short slot table.
//!
//! **A plan remains valid while it is carried out**: after any subset of its [`moves()`], the same plan results again.
//! So plans need no storage. Any node can compute them from the map and the weights within a few milliseconds.

pub mod balance;
pub mod moves;
pub mod quota;
pub mod ring;
pub mod slot_map;
#[cfg(test)]
mod tests;

pub use self::balance::BalanceReport;
pub use self::moves::{PlannedMove, moves};
use self::quota::{Quota, quotas};
use self::ring::RingPoint;
pub use self::slot_map::SlotMap;
use super::id::ShardId;
use super::slot_ranges::SlotRanges;
use larder_wire::slot::Slot;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::num::NonZeroU32;

/// The shards that should own slots, with their weights. A shard of weight 3 gets three
/// times the slots of one of weight 1.
///
/// A shard that should be emptied is left out.
pub type Weights = BTreeMap<ShardId, NonZeroU32>;

/// Computes the target map, in which each shard has its quota. Without shards, all slots are unowned.
///
/// The result only depends on the arguments: it is the same on every machine and in every version.
pub fn place(current: &SlotMap, weights: &Weights) -> SlotMap {
    place_except(current, weights, &SlotRanges::default())
}

/// Like [`place`], but leaves some slots where they are. Only the others count for the quotas.
pub fn place_except(current: &SlotMap, weights: &Weights, fixed: &SlotRanges) -> SlotMap {
    let quotas = quotas(current, weights, fixed);
    if quotas.is_empty() {
        let mut target = SlotMap::default();
        fixed.iter().for_each(|slot| target.set(slot, current.owner(slot)));
        return target;
    }
    let mut target = current.clone();
    let mut shortages: Vec<usize> = quotas.iter().map(Quota::shortage).collect();
    let mut surpluses: Vec<usize> = quotas.iter().map(Quota::surplus).collect();
    let mut missing: usize = shortages.iter().sum();
    if missing == 0 {
        return target;
    }

    let index = |shard: ShardId| quotas.binary_search_by_key(&shard, |quota| quota.shard).ok();
    let source = |slot: Slot| current.owner(slot).and_then(index);
    let may_move = |slot: Slot| source(slot).is_none_or(|index| quotas[index].surplus() > 0);

    // Offers are taken in the order of their distance. If the receiver is full, the slot is offered to the next shard
    // with room. That one is further away, so the order remains correct.
    let (mut walk, offers) = RingWalk::new(&ring::order(&quotas, fixed), &shortages, may_move);
    let mut offers: BinaryHeap<Reverse<Offer>> = offers.into_iter().map(Reverse).collect();
    while missing > 0 {
        let Some(Reverse(offer)) = offers.pop() else { break };
        let source = source(offer.slot);
        if source.is_some_and(|index| surpluses[index] == 0) {
            continue;
        }
        let receiver = walk.stops[offer.stop].index;
        if shortages[receiver] == 0 {
            offers.push(Reverse(walk.next_offer(offer, &shortages)));
            continue;
        }
        target.set(offer.slot, Some(quotas[receiver].shard));
        shortages[receiver] -= 1;
        missing -= 1;
        if let Some(index) = source {
            surpluses[index] -= 1;
        }
    }
    debug_assert_eq!(missing, 0, "quotas add up to all slots, so shortages and surpluses match");
    target
}

/// A slot that could move to a shard. Offers are ordered by distance, then by slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Offer {
    /// The distance from the slot to the shard, in points of the ring.
    distance: usize,
    slot: Slot,
    stop: usize,
    /// The position of the slot on the ring.
    position: usize,
}

/// The ring with only those shards that have room.
struct RingWalk {
    /// The shards that had room at the start.
    stops: Vec<RingStop>,
    /// The number of points on the whole ring.
    points: usize,
}

struct RingStop {
    /// The position on the ring.
    position: usize,
    /// The index of the shard's quota.
    index: usize,
    /// The next shard that may have room; all in between are full. Each search shortens this path. Otherwise the last
    /// slots would scan the whole ring.
    next: usize,
}

impl RingWalk {
    /// Creates the walk, and the first offer for each slot that may move. At least one shard must have room.
    fn new(order: &[RingPoint], shortages: &[usize], may_move: impl Fn(Slot) -> bool) -> (RingWalk, Vec<Offer>) {
        let mut walk = RingWalk { stops: Vec::new(), points: order.len() };
        let mut offers = Vec::new();
        for (position, point) in order.iter().enumerate() {
            match *point {
                RingPoint::Slot(slot) if may_move(slot) => {
                    offers.push(Offer { distance: 0, slot, stop: walk.stops.len(), position });
                }
                RingPoint::Shard(index) if shortages[index] > 0 => {
                    walk.stops.push(RingStop { position, index, next: walk.stops.len() + 1 });
                }
                RingPoint::Slot(_) | RingPoint::Shard(_) => {}
            }
        }
        // Close the ring.
        if let Some(last) = walk.stops.last_mut() {
            last.next = 0;
        }
        for offer in &mut offers {
            offer.stop %= walk.stops.len();
            offer.distance = walk.distance(offer);
        }
        (walk, offers)
    }

    /// Offers the slot to the next shard with room. There must be one.
    fn next_offer(&mut self, offer: Offer, shortages: &[usize]) -> Offer {
        let mut stop = offer.stop;
        while shortages[self.stops[stop].index] == 0 {
            let next = self.stops[stop].next;
            if shortages[self.stops[next].index] == 0 {
                self.stops[stop].next = self.stops[next].next;
            }
            stop = self.stops[stop].next;
        }
        let mut offer = Offer { stop, ..offer };
        offer.distance = self.distance(&offer);
        offer
    }

    fn distance(&self, offer: &Offer) -> usize {
        (self.stops[offer.stop].position + self.points - offer.position) % self.points
    }
}
