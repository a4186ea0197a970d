//! A sync: a walk that offers all keys of some slots to a node that may lack any of them.
//!
//! The hottest keys come first. Tombstones and floors come last, once the receiver has all values that it wants. Any earlier,
//! a floor would make an empty receiver reject the old keys that it is about to get.

use crate::codec::Wire;
use crate::keyspace::{Keyspace, OwnedKey};
use crate::messages::Change;
use crate::site::Site;
use crate::tombstones::by_stripe;
use larder_rules::SiteMode;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashSet};

/// The keys that are sorted by heat. The others follow by slot.
const HOT_KEYS_MAX: usize = 1 << 16;

/// What a link does next for its sync.
pub enum SyncStep {
    Continue,
    Offer(OwnedKey),
    /// Nothing, until the receiver has all values that it wants.
    Wait,
    /// Sends an encoded change, which may belong to a slot.
    History(Option<u16>, Vec<u8>),
    Done,
}

enum SyncPhase {
    Ranking { coldest_first: BinaryHeap<Reverse<(u32, OwnedKey)>> },
    OfferingHot { hottest_first: BinaryHeap<(u32, OwnedKey)> },
    Offering { keys: Vec<(u32, OwnedKey)> },
    SendingHistory { changes: Vec<(Option<u16>, Vec<u8>)> },
}

/// A sync in progress.
pub struct SlotSync {
    /// In ascending order.
    slots: Vec<u16>,
    /// The index of the next slot in this phase.
    next: usize,
    phase: SyncPhase,
    offered_hot: HashSet<OwnedKey>,
    /// The keys that the ranking has counted.
    pub keys: u64,
    pub offered: u64,
}

impl SlotSync {
    pub fn new(slots: Vec<u16>) -> SlotSync {
        let phase = SyncPhase::Ranking { coldest_first: BinaryHeap::new() };
        SlotSync { slots, next: 0, phase, offered_hot: HashSet::new(), keys: 0, offered: 0 }
    }

    /// Whether all offers for a slot are still to come.
    pub fn will_offer(&self, slot: u16) -> bool {
        matches!(self.phase, SyncPhase::Ranking { .. }) && self.slots.binary_search(&slot).is_ok()
    }

    /// `is_answered` says whether all offers are answered, and the wanted values sent. Adds to `work` what it examines.
    pub fn step(&mut self, site: &Site, keyspace: &impl Keyspace, is_answered: bool, work: &mut usize) -> SyncStep {
        *work += 1;
        let slot = self.slots.get(self.next).copied();
        match (&mut self.phase, slot) {
            (SyncPhase::Ranking { coldest_first }, Some(slot)) => {
                for key in keyspace.keys_in_slot(slot, SiteMode::Replicate, work) {
                    self.keys += 1;
                    if coldest_first.len() < HOT_KEYS_MAX {
                        coldest_first.push(Reverse(key));
                    } else if let Some(mut coldest) = coldest_first.peek_mut().filter(|coldest| coldest.0.0 < key.0) {
                        *coldest = Reverse(key);
                    }
                }
                self.next += 1;
            }
            (SyncPhase::Ranking { coldest_first }, None) => {
                let hottest_first = coldest_first.drain().map(|Reverse(key)| key).collect();
                self.enter(SyncPhase::OfferingHot { hottest_first });
            }
            (SyncPhase::OfferingHot { hottest_first }, _) => match hottest_first.pop() {
                Some((_, key)) => {
                    self.offered_hot.insert(key.clone());
                    return self.offer(key);
                }
                None => self.enter(SyncPhase::Offering { keys: Vec::new() }),
            },
            (SyncPhase::Offering { keys }, slot) => match (keys.pop(), slot) {
                (Some((_, key)), _) if self.offered_hot.remove(&key) => {}
                (Some((_, key)), _) => return self.offer(key),
                (None, Some(slot)) => {
                    *keys = keyspace.keys_in_slot(slot, SiteMode::Replicate, work);
                    self.next += 1;
                }
                (None, None) if !is_answered => return SyncStep::Wait,
                (None, None) => {
                    let mut changes = Vec::new();
                    site.each_group(|metadata| changes.push((None, Change::History { metadata }.to_bytes())));
                    changes.reverse();
                    self.enter(SyncPhase::SendingHistory { changes });
                }
            },
            (SyncPhase::SendingHistory { changes }, _) => {
                if let Some((slot, change)) = changes.pop() {
                    return SyncStep::History(slot, change);
                }
                let Some(slots) = by_stripe(&self.slots[self.next..]).next() else { return SyncStep::Done };
                site.tombstones.each_metadata(slots, |slot, metadata| {
                    changes.push((Some(slot), Change::History { metadata }.to_bytes()))
                });
                // The order of a hash table differs between runs, which would keep a simulation from repeating.
                changes.sort_unstable();
                *work += changes.len();
                self.next += slots.len();
            }
        }
        SyncStep::Continue
    }

    fn enter(&mut self, phase: SyncPhase) {
        self.phase = phase;
        self.next = 0;
    }

    fn offer(&mut self, key: OwnedKey) -> SyncStep {
        self.offered += 1;
        SyncStep::Offer(key)
    }
}
