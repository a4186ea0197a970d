//! A sync: finds the keys of some slots that another node lacks, at a cost in bytes that follows their number.
//!
//! The receiver compares digests of ranges of slots, and then those of the single slots in a range that differs. The keys of
//! the slots that differ are offered, hottest first.

use crate::codec::Wire;
use crate::keyspace::{Keyspace, LockedKey, OwnedKey, SLOTS_PER_STRIPE};
use crate::messages::{Change, ranges};
use crate::site::Site;
use larder_base::digest;
use larder_rules::SiteMode;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashSet, VecDeque};
use std::ops::Range;

/// The keys that are sorted by heat. The others follow by slot.
const HOT_KEYS_MAX: usize = 1 << 16;

/// A range ends once it has about this many keys.
const RANGE_WORK: usize = 512;

/// The largest value that crosses. Each write sends all of it, and the receiver's worker decodes it in one step.
pub const VALUE_BYTES_MAX: usize = 8 << 20;

/// What the digest of a value costs, counted in small keys.
pub fn work_of(locked: &impl LockedKey) -> usize {
    1 + locked.size() / 1024
}

/// The digest of a value with its labels.
pub fn digest_of(locked: &impl LockedKey) -> u64 {
    locked.digest()
        ^ locked.with_labels(|it| it.tags.iter().map(|tag| digest::of(tag)).fold(it.flags.into(), u64::wrapping_add))
}

impl Site {
    /// The digest of the replicated keys of a slot, with their states and values. 0 if it has none.
    pub(crate) fn slot_digest(&self, keys: &impl Keyspace, slot: u16, work: &mut usize) -> u64 {
        *work += 1;
        let mut encoded = Vec::new();
        let digests = keys.keys_in_slot(slot, SiteMode::Replicate, work).into_iter().filter_map(|(_, key)| {
            let mut locked = keys.lock(key.borrowed(), |_| true)?;
            let state = self.examine(key.borrowed(), &mut locked)?;
            *work += work_of(&locked);
            encoded.clear();
            (key.borrowed(), (state, (locked.size() <= VALUE_BYTES_MAX).then(|| digest_of(&locked)))).put(&mut encoded);
            Some(digest::of(&encoded))
        });
        digests.fold(0, u64::wrapping_add)
    }
}

/// What a link does next for its sync.
pub enum SyncStep {
    Continue,
    Compare(Change<'static>),
    Offer(OwnedKey),
    /// Nothing, until the receiver has answered.
    Wait,
    Done,
}

enum SyncPhase {
    Comparing { ranges: VecDeque<Range<u16>> },
    Ranking { coldest_first: BinaryHeap<Reverse<(u32, OwnedKey)>> },
    OfferingHot { hottest_first: BinaryHeap<(u32, OwnedKey)> },
    Offering { keys: Vec<(u32, OwnedKey)> },
}

/// A sync in progress.
pub struct SlotSync {
    /// The slots that differ.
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
    pub fn new(slots: BTreeSet<u16>) -> SlotSync {
        let phase = SyncPhase::Comparing { ranges: ranges(slots).into() };
        SlotSync { slots: Vec::new(), next: 0, phase, offered_hot: HashSet::new(), keys: 0, offered: 0 }
    }

    /// Takes the answer that the digest of some slots differs.
    pub fn differs(&mut self, slots: Range<u16>, is_empty: bool) {
        match &mut self.phase {
            SyncPhase::Comparing { ranges } if slots.len() > 1 && !is_empty => {
                ranges.extend(slots.map(|slot| slot..slot + 1))
            }
            _ => self.slots.extend(slots),
        }
    }

    /// `is_answered` says whether all digests and offers are answered, and the wanted values sent. Adds to `work` what it examines.
    pub fn step(&mut self, site: &Site, keyspace: &impl Keyspace, is_answered: bool, work: &mut usize) -> SyncStep {
        *work += 1;
        let slot = self.slots.get(self.next).copied();
        match (&mut self.phase, slot) {
            (SyncPhase::Comparing { ranges }, _) => match ranges.front_mut() {
                Some(range) => {
                    let tenures = site.tenures();
                    let first = range.start;
                    let work_max = *work + RANGE_WORK;
                    let mut digest = 0_u64;
                    while *work < work_max
                        && range.start < first + SLOTS_PER_STRIPE
                        && let Some(slot) = range.next()
                    {
                        if tenures.serves(slot) {
                            digest = digest.wrapping_add(site.slot_digest(keyspace, slot, work));
                        }
                    }
                    let slots = first..range.start;
                    ranges.pop_front_if(|range| range.start == range.end);
                    if digest != 0 {
                        return SyncStep::Compare(Change::Compare { slots, digest });
                    }
                }
                None if !is_answered => return SyncStep::Wait,
                None => self.enter(SyncPhase::Ranking { coldest_first: BinaryHeap::new() }),
            },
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
                (None, None) => return SyncStep::Done,
            },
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
