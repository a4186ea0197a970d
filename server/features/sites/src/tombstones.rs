//! Which versions of keys are gone.
//!
//! A tombstone is **released** once all sites have applied it, and then rejects nothing. One with a stamp in the future
//! lingers for a while, so that new writes exceed it until all sites have released it. Beyond the budget, the oldest
//! tombstones are **forgotten**: they go into one of two [`Filter`]s, depending on [`TombstoneKind::is_binding`].

mod forgotten;

use crate::clock::SharedStamp;
use crate::codec::Wire;
use crate::filter::Filter;
use crate::keyspace::SLOTS_PER_STRIPE;
use crate::messages::KeyName;
use crate::metadata::{FilterRecord, Metadata, Release, Tombstone, TombstoneKind};
use forgotten::ForgottenKey;
use larder_base::hash::ProcessHasher;
use larder_base::stamp::{Stamp, Version};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

/// What a tombstone takes beyond its key, in a table that is about half full.
const OVERHEAD_BYTES: usize = 96;

#[derive(Clone, Copy)]
struct StoredTombstone {
    bound: Version,
    /// It is released once the settled horizon exceeds this.
    added: Stamp,
    slot: u16,
    kind: TombstoneKind,
}

impl StoredTombstone {
    fn of<'a>(&self, key: KeyName<'a>) -> Tombstone<'a> {
        Tombstone { key, slot: self.slot, kind: self.kind, bound: self.bound }
    }
}

#[derive(Default)]
struct TombstoneStripe {
    /// By the binary form of the key. For a fragment, its stamp follows.
    by_key: HashMap<Box<[u8]>, StoredTombstone, ProcessHasher>,
    bytes: usize,
    /// The second has the binding tombstones.
    filters: [Filter; 2],
    /// What was last looked up.
    encoded: Vec<u8>,
}

/// Why a version is gone, or may be.
#[derive(Clone, Copy)]
pub enum Verdict<'a> {
    Deleted(Tombstone<'a>),
    Doubtful { is_binding: bool },
}

/// The size of a filter in a stripe with this share of the budget.
fn filter_bytes(share: usize, is_binding: bool) -> usize {
    if is_binding { share / 2 } else { share / 4 }
}

fn name_of(mut encoded: &[u8]) -> KeyName<'_> {
    KeyName::take(&mut encoded).expect("the table has only encoded keys")
}

impl TombstoneStripe {
    /// The tombstone of a key, or of one of its fragments.
    fn find(&mut self, key: KeyName<'_>, of: Version) -> Option<StoredTombstone> {
        self.encoded.clear();
        self.encoded.shrink_to(1024);
        key.put(&mut self.encoded);
        if of.is_fragment() {
            of.stamp.put(&mut self.encoded);
        }
        self.by_key.get(&self.encoded[..]).copied()
    }

    /// The bounds that the filters have for a version of what was last looked up.
    fn forgotten_bounds(&self, key: KeyName<'_>, version: Version) -> [Version; 2] {
        let bound = |filter| ForgottenKey::new(key.name, &self.encoded).bound(filter, version);
        self.filters.each_ref().map(|filter| if filter.is_empty() { Version::default() } else { bound(filter) })
    }

    fn remove_if(&mut self, mut is_removed: impl FnMut(&[u8], &StoredTombstone, &mut [Filter; 2]) -> bool) {
        let removed = self.by_key.extract_if(|encoded, stored| is_removed(encoded, stored, &mut self.filters));
        self.bytes -= removed.map(|(encoded, _)| encoded.len() + OVERHEAD_BYTES).sum::<usize>();
        self.by_key.shrink_to(self.by_key.len() * 3 / 2);
    }

    /// Removes a quarter of the tombstones. Returns how many of them were not yet released.
    fn forget(&mut self, released: Stamp, share: usize) -> u64 {
        let spares_binding = self.by_key.values().filter(|it| it.kind.is_binding).count() <= self.by_key.len() / 2;
        let worth = |it: &StoredTombstone| (it.added >= released, it.kind.is_binding && spares_binding, it.bound);
        let mut worths = Vec::from_iter(self.by_key.values().map(worth));
        let last = *worths.select_nth_unstable(self.by_key.len() / 4).1;
        let mut count = 0;
        self.remove_if(|encoded, stored, filters| {
            let StoredTombstone { bound, added, kind, .. } = *stored;
            if worth(stored) <= last && added >= released {
                let prefix = name_of(encoded).name.get(..kind.prefix_len.into()).unwrap_or_default();
                for hash in ForgottenKey::new(prefix, encoded).hashes(bound, kind.is_deletion) {
                    filters[usize::from(kind.is_binding)].add(
                        hash,
                        prefix,
                        bound,
                        added,
                        filter_bytes(share, kind.is_binding),
                    );
                }
                count += 1;
            }
            worth(stored) <= last
        });
        count
    }

    fn totals(&self) -> [usize; 4] {
        let filters = self.filters.iter().filter(|filter| !filter.is_empty());
        [self.bytes, self.by_key.len(), filters.clone().map(Filter::bytes).sum(), filters.count()]
    }
}

/// The tombstones of a node. A `budget` is for the tables, and the filters may take as much again.
#[derive(Default)]
pub struct Tombstones {
    stripes: Box<[Mutex<TombstoneStripe>]>,
    pub released: SharedStamp,
    pub bytes: AtomicUsize,
    pub count: AtomicUsize,
    pub filter_bytes: AtomicUsize,
    pub filters: AtomicUsize,
    pub forgotten: AtomicU64,
}

impl Tombstones {
    pub fn new(slots: u16) -> Tombstones {
        let stripes = (0..slots.div_ceil(SLOTS_PER_STRIPE)).map(|_| Mutex::default()).collect();
        Tombstones { stripes, ..Tombstones::default() }
    }

    fn stripe(&self, slot: u16) -> &Mutex<TombstoneStripe> {
        &self.stripes[usize::from(slot / SLOTS_PER_STRIPE)]
    }

    /// The first slot of each stripe, beginning with the stripe of a slot.
    fn stripes_from(&self, slot: u16) -> impl Iterator<Item = u16> {
        let stripes = self.stripes.len() as u16;
        (0..stripes).map(move |step| (slot / SLOTS_PER_STRIPE + step) % stripes * SLOTS_PER_STRIPE)
    }

    /// Changes a stripe, and updates the totals.
    fn change<R>(&self, slot: u16, change: impl FnOnce(&mut TombstoneStripe) -> R) -> R {
        let mut stripe = self.stripe(slot).lock();
        let before = stripe.totals();
        let result = change(&mut stripe);
        let after = stripe.totals();
        for (at, total) in [&self.bytes, &self.count, &self.filter_bytes, &self.filters].into_iter().enumerate() {
            if after[at] != before[at] {
                total.fetch_add(after[at].wrapping_sub(before[at]), Relaxed);
            }
        }
        result
    }

    pub fn is_empty(&self) -> bool {
        self.count.load(Relaxed) == 0 && self.filters.load(Relaxed) == 0
    }

    /// The latest mark of a binding tombstone that was forgotten.
    pub fn last_forgotten(&self) -> Option<Stamp> {
        self.stripes.iter().filter_map(|stripe| stripe.lock().filters[1].added()).max()
    }

    fn is_in_force(&self, stored: &StoredTombstone) -> bool {
        stored.added >= self.released.get()
    }

    /// What speaks against a version of a key.
    pub fn verdict<'a>(&self, key: KeyName<'a>, slot: u16, version: Version) -> Option<Verdict<'a>> {
        if self.is_empty() {
            return None;
        }
        let mut stripe = self.stripe(slot).lock();
        let mut doubt = None;
        for of in [Version::default()].into_iter().chain(version.is_fragment().then_some(version)) {
            if let Some(stored) = stripe.find(key, of).filter(|it| self.is_in_force(it) && version < it.bound) {
                return Some(Verdict::Deleted(stored.of(key)));
            }
            doubt = doubt.max(stripe.forgotten_bounds(key, version).iter().rposition(|bound| version < *bound));
        }
        doubt.map(|filter| Verdict::Doubtful { is_binding: filter == 1 })
    }

    /// The tombstone of a key, unless it is released or forgotten.
    pub fn get<'a>(&self, key: KeyName<'a>, slot: u16) -> Option<Tombstone<'a>> {
        match self.verdict(key, slot, Version::default())? {
            Verdict::Deleted(tombstone) => Some(tombstone),
            Verdict::Doubtful { .. } => None,
        }
    }

    /// Whether the site has most likely deleted a key, and forgotten the tombstone.
    pub fn has_forgotten_deletion(&self, key: KeyName<'_>, slot: u16) -> bool {
        let is_in =
            |filter: &Filter| ForgottenKey::new(key.name, &key.to_bytes()).is_deleted(filter) && filter.is_precise();
        self.filters.load(Relaxed) > 0 && is_in(&self.stripe(slot).lock().filters[1])
    }

    /// A key has had this version. An earlier deletion keeps its bound, but no longer says that the key is missing.
    pub fn note_recreated(&self, key: KeyName<'_>, slot: u16, version: Version) {
        let stripe = &mut *self.stripe(slot).lock();
        stripe.find(key, Version::default());
        if let Some(stored) = stripe.by_key.get_mut(&stripe.encoded[..]).filter(|stored| stored.bound <= version) {
            stored.kind.is_deletion = false;
        }
    }

    /// The stamp that a new write of a key has to exceed.
    pub fn highest(&self, key: KeyName<'_>, slot: u16) -> Stamp {
        let mut stripe = self.stripe(slot).lock();
        let bound = stripe.find(key, Version::default()).map(|stored| stored.bound).unwrap_or_default();
        stripe.forgotten_bounds(key, Version::default()).into_iter().fold(bound, Version::max).stamp
    }

    /// Adds a tombstone. If it is news, this calls `on_news` for the present mark, and returns `true`.
    pub fn add(&self, tombstone: Tombstone<'_>, budget: usize, on_news: impl FnOnce() -> Stamp) -> bool {
        let Tombstone { key, slot, mut kind, bound } = tombstone;
        let is_news = self.change(slot, |stripe| {
            let old = stripe.find(key, bound).filter(|old| self.is_in_force(old));
            if old.is_some_and(|old| old.bound >= bound) {
                return false;
            }
            kind.is_binding |= old.is_some_and(|old| old.kind.is_binding);
            kind.is_of_write &= old.is_none_or(|old| old.kind.is_of_write);
            let stored = StoredTombstone { bound, added: on_news().max(bound.stamp), slot, kind };
            if stripe.by_key.insert(stripe.encoded[..].into(), stored).is_none() {
                stripe.bytes += stripe.encoded.len() + OVERHEAD_BYTES;
            }
            true
        });
        self.shrink_to(budget, slot);
        is_news
    }

    pub fn add_filter(&self, slot: u16, is_binding: bool, filter: &FilterRecord<'_>, added: Stamp, budget: usize) {
        let bytes = filter_bytes(budget / self.stripes.len(), is_binding);
        self.change(slot, |stripe| stripe.filters[usize::from(is_binding)].merge(filter, added, bytes));
    }

    /// Takes one step towards the budget, in the next stripe from `slot` on that has more than its share.
    pub fn shrink_to(&self, budget: usize, slot: u16) {
        if self.bytes.load(Relaxed) > budget {
            let share = budget / self.stripes.len();
            let forget = |it: &mut TombstoneStripe| (it.bytes > share).then(|| it.forget(self.released.get(), share));
            self.forgotten
                .fetch_add(self.stripes_from(slot).find_map(|slot| self.change(slot, forget)).unwrap_or(0), Relaxed);
        }
    }

    pub fn remove_by_stamp(&self, is_removed: impl Fn(Stamp) -> bool) {
        self.stripes_from(0)
            .for_each(|slot| self.change(slot, |stripe| stripe.remove_if(|_, it, _| is_removed(it.bound.stamp))));
    }

    pub fn release(&self, release: Release) {
        self.released.raise(release.before);
        for slot in self.stripes_from(0).take_while(|_| !self.is_empty()) {
            self.change(slot, |stripe| {
                stripe.remove_if(|_, stored, _| release.removes(stored.added, stored.bound.stamp));
                stripe.filters.iter_mut().for_each(|filter| filter.release(release.before));
            });
        }
    }

    /// Visits the tombstones and filters of some ascending slots of one stripe.
    pub fn each_metadata(&self, slots: &[u16], mut visit: impl FnMut(Metadata<'_>)) {
        let stripe = self.stripe(slots[0]).lock();
        for (encoded, stored) in &stripe.by_key {
            if self.is_in_force(stored) && slots.binary_search(&stored.slot).is_ok() {
                visit(Metadata::Tombstone { tombstone: stored.of(name_of(encoded)) });
            }
        }
        for (is_binding, filter) in [false, true].into_iter().zip(&stripe.filters) {
            filter.records().for_each(|filter| visit(Metadata::KeyFilter { slot: slots[0], is_binding, filter }));
        }
    }

    /// Removes the tombstones of some ascending slots.
    pub fn erase(&self, slots: &[u16]) {
        for slots in by_stripe(slots) {
            self.change(slots[0], |stripe| match slots.len() == usize::from(SLOTS_PER_STRIPE) {
                true => *stripe = TombstoneStripe::default(),
                false => stripe.remove_if(|_, stored, _| slots.binary_search(&stored.slot).is_ok()),
            });
        }
    }
}

/// Splits ascending slots by their stripes.
pub fn by_stripe(slots: &[u16]) -> impl Iterator<Item = &[u16]> {
    slots.chunk_by(|one, other| one / SLOTS_PER_STRIPE == other / SLOTS_PER_STRIPE)
}
