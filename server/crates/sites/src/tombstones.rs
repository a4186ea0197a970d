//! Which versions of keys are gone.
//!
//! A tombstone stays even after all sites have it, since any of them may restart from an older file. Beyond the budget, the
//! oldest tombstones collapse into a **floor** for their slot and rule. The floor then stands for a tombstone of every key
//! that the node lacks.

use crate::codec::Wire;
use crate::keyspace::SLOTS_PER_STRIPE;
use crate::messages::{KeyName, Metadata};
use larder_base::hash::ProcessHasher;
use larder_base::stamp::Version;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

/// What a tombstone takes beyond its key, in a table that is about half full.
const OVERHEAD_BYTES: usize = 80;

/// Further rules share the floor of the empty prefix.
const PREFIXES_MAX: usize = 16;

struct Tombstone {
    bound: Version,
    slot: u16,
    prefix_len: u16,
}

type SlotFloors = [Version; SLOTS_PER_STRIPE as usize];

#[derive(Default)]
struct TombstoneStripe {
    /// By the binary form of the key.
    by_key: HashMap<Box<[u8]>, Tombstone, ProcessHasher>,
    bytes: usize,
    floors: Vec<(Box<[u8]>, SlotFloors)>,
    /// The binary form of the last key that was looked up.
    encoded: Vec<u8>,
}

/// The versions of a key below these bounds are gone.
#[derive(Clone, Copy)]
pub struct Bounds {
    pub tombstone: Version,
    /// Applies only if the key is missing.
    pub floor: Version,
}

impl Bounds {
    pub fn highest(self) -> Version {
        self.tombstone.max(self.floor)
    }
}

fn name_of(mut encoded: &[u8]) -> KeyName<'_> {
    KeyName::take(&mut encoded).expect("the table has only encoded keys")
}

impl TombstoneStripe {
    fn bounds(&mut self, key: KeyName<'_>, slot: u16) -> Bounds {
        self.encoded.clear();
        self.encoded.shrink_to(1024);
        key.put(&mut self.encoded);
        let floors = self.floors.iter().filter(|(prefix, _)| key.name.starts_with(prefix));
        Bounds {
            tombstone: self.by_key.get(&self.encoded[..]).map(|found| found.bound).unwrap_or_default(),
            floor: floors.map(|(_, floors)| floors[usize::from(slot % SLOTS_PER_STRIPE)]).max().unwrap_or_default(),
        }
    }

    fn raise_floor(&mut self, slot: u16, prefix: &[u8], bound: Version) -> bool {
        let at = match self.floors.iter().position(|(known, _)| **known == *prefix) {
            Some(at) => at,
            None if self.floors.len() >= PREFIXES_MAX && !prefix.is_empty() => {
                return self.raise_floor(slot, b"", bound);
            }
            None => {
                self.floors.push((prefix.into(), [Version::default(); _]));
                self.floors.len() - 1
            }
        };
        let floor = &mut self.floors[at].1[usize::from(slot % SLOTS_PER_STRIPE)];
        std::mem::replace(floor, bound.max(*floor)) < bound
    }

    /// Collapses the oldest quarter into the floors. Returns their number.
    fn collapse(&mut self) -> usize {
        let mut bounds: Vec<Version> = self.by_key.values().map(|tombstone| tombstone.bound).collect();
        let last = *bounds.select_nth_unstable(self.by_key.len() / 4).1;
        let oldest: Vec<_> = self.by_key.extract_if(|_, tombstone| tombstone.bound <= last).collect();
        for (encoded, Tombstone { bound, slot, prefix_len }) in &oldest {
            self.bytes -= encoded.len() + OVERHEAD_BYTES;
            self.raise_floor(*slot, name_of(encoded).name.get(..usize::from(*prefix_len)).unwrap_or_default(), *bound);
        }
        self.by_key.shrink_to(bounds.len());
        oldest.len()
    }
}

/// The tombstones and floors of a node.
pub struct Tombstones {
    stripes: Box<[Mutex<TombstoneStripe>]>,
    pub bytes: AtomicUsize,
    pub count: AtomicUsize,
    pub forgotten: AtomicU64,
}

impl Tombstones {
    pub fn new(slots: u16) -> Tombstones {
        let stripes = (0..slots.div_ceil(SLOTS_PER_STRIPE)).map(|_| Mutex::default()).collect();
        Tombstones { stripes, bytes: 0.into(), count: 0.into(), forgotten: 0.into() }
    }

    fn stripe(&self, slot: u16) -> &Mutex<TombstoneStripe> {
        &self.stripes[usize::from(slot / SLOTS_PER_STRIPE)]
    }

    /// Changes a stripe, and updates the totals.
    fn change<R>(&self, slot: u16, change: impl FnOnce(&mut TombstoneStripe) -> R) -> R {
        let mut stripe = self.stripe(slot).lock();
        let bytes = stripe.bytes;
        let count = stripe.by_key.len();
        let result = change(&mut stripe);
        self.bytes.fetch_add(stripe.bytes.wrapping_sub(bytes), Relaxed);
        self.count.fetch_add(stripe.by_key.len().wrapping_sub(count), Relaxed);
        result
    }

    pub fn bounds(&self, key: KeyName<'_>, slot: u16) -> Bounds {
        self.stripe(slot).lock().bounds(key, slot)
    }

    /// Adds a tombstone. Returns whether it says anything new.
    pub fn add(&self, key: KeyName<'_>, slot: u16, prefix_len: u16, bound: Version, budget: usize) -> bool {
        let is_new = self.change(slot, |stripe| {
            let is_new = bound > stripe.bounds(key, slot).highest();
            let tombstone = Tombstone { bound, slot, prefix_len };
            if is_new && stripe.by_key.insert(stripe.encoded[..].into(), tombstone).is_none() {
                stripe.bytes += stripe.encoded.len() + OVERHEAD_BYTES;
            }
            is_new
        });
        self.shrink_to(budget, slot);
        is_new
    }

    /// Takes one step towards the budget, in the next stripe from `slot` on that has more than its share.
    pub fn shrink_to(&self, budget: usize, slot: u16) {
        if self.bytes.load(Relaxed) <= budget {
            return;
        }
        let stripes = self.stripes.len() as u16;
        let mut starts = (0..stripes).map(|step| (slot / SLOTS_PER_STRIPE + step) % stripes * SLOTS_PER_STRIPE);
        let collapse =
            |stripe: &mut TombstoneStripe| (stripe.bytes > budget / self.stripes.len()).then(|| stripe.collapse());
        self.forgotten.fetch_add(starts.find_map(|slot| self.change(slot, collapse)).unwrap_or(0) as u64, Relaxed);
    }

    /// Returns whether the floor has risen.
    pub fn raise_floor(&self, slot: u16, prefix: &[u8], bound: Version) -> bool {
        self.stripe(slot).lock().raise_floor(slot, prefix, bound)
    }

    /// Visits the metadata of some ascending slots of one stripe, each item with its slot.
    pub fn each_metadata(&self, slots: &[u16], mut visit: impl FnMut(u16, Metadata<'_>)) {
        let stripe = self.stripe(slots[0]).lock();
        for (encoded, &Tombstone { bound, slot, prefix_len }) in &stripe.by_key {
            if slots.binary_search(&slot).is_ok() {
                visit(slot, Metadata::Tombstone { key: name_of(encoded), slot, prefix_len, bound });
            }
        }
        for (prefix, floors) in &stripe.floors {
            for &slot in slots {
                let bound = floors[usize::from(slot % SLOTS_PER_STRIPE)];
                if bound != Version::default() {
                    visit(slot, Metadata::Floor { slot, prefix, bound });
                }
            }
        }
    }

    /// Removes all that is known about some ascending slots.
    pub fn erase(&self, slots: &[u16]) {
        for slots in by_stripe(slots) {
            self.change(slots[0], |stripe| {
                let erased = stripe.by_key.extract_if(|_, tombstone| slots.binary_search(&tombstone.slot).is_ok());
                stripe.bytes -= erased.map(|(encoded, _)| encoded.len() + OVERHEAD_BYTES).sum::<usize>();
                stripe.by_key.shrink_to_fit();
                for (_, floors) in &mut stripe.floors {
                    slots.iter().for_each(|slot| floors[usize::from(slot % SLOTS_PER_STRIPE)] = Version::default());
                }
            });
        }
    }
}

/// Splits ascending slots by their stripes.
pub fn by_stripe(slots: &[u16]) -> impl Iterator<Item = &[u16]> {
    slots.chunk_by(|one, other| one / SLOTS_PER_STRIPE == other / SLOTS_PER_STRIPE)
}
