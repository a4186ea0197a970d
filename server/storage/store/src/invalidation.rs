//! Tags, and invalidation by tag or prefix, as seen by commands and the node. The work is done in [`super::stripe`].

use super::change_marks::MarkedGroup;
use super::hash::{SLOTS_PER_STRIPE, STRIPES};
use super::key_tags::{ExpiryPlan, TagList, TagSearch};
use super::locked_keys::LockedKeys;
use super::store::Store;
use super::stripe::{AccessContext, Key};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// Records that a sweep deletes or examines before it releases the lock of a stripe.
const SWEEP_MAX: usize = 64;

/// While this many prefixes are pending, each further one takes [`SWEEPS_PER_PREFIX`] steps of the sweep. So their
/// number stays a small fraction of the keys, even if the background work falls behind or does not run.
const PREFIXES_WITHOUT_SWEEP: usize = 1024;
const SWEEPS_PER_PREFIX: usize = 2;

/// The names of the keys with a tag, or `None` if they are too many.
pub type TaggedKeys = Option<Vec<Box<[u8]>>>;

/// An invalidation by tags, whose keys are to be counted.
pub struct TagSelection<'a> {
    pub tags: &'a [&'a [u8]],
    pub plan: ExpiryPlan,
    /// Whether clients get the stale value of a key. If not, a stale key is gone for them.
    pub is_served_stale: &'a dyn Fn(&[u8]) -> bool,
}

/// The progress of counting the keys of a [`TagSelection`].
#[derive(Clone, Copy, Debug, Default)]
pub struct TagCount {
    /// The stripe in the upper 32 bits, and the position among its tags in the lower ones.
    pub position: u64,
    pub keys: u64,
}

impl TagCount {
    fn stripe(self) -> usize {
        (self.position >> 32) as usize
    }

    fn member(self) -> usize {
        self.position as u32 as usize
    }
}

impl LockedKeys<'_> {
    /// Adds tags to a key. Returns how many of them are new, or `None` if the key does not exist.
    pub fn tag<'t>(&mut self, key: Key<'_>, tags: impl Iterator<Item = &'t [u8]>) -> Option<usize> {
        self.wrote = true;
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(key.place.stripe()).tag(db, key, tags, context)
    }

    /// Invalidates a key, whose value may then be served stale until its TTL ends, or for `keep_ms` if it has none. Returns
    /// whether it existed.
    pub fn make_stale(&mut self, key: Key<'_>, keep_ms: u64) -> bool {
        self.wrote = true;
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(key.place.stripe()).invalidate_key(db, key, keep_ms, context)
    }

    /// The tags of a key in no particular order; none if it does not exist.
    pub fn tags(&self, key: Key<'_>) -> TagList {
        let is_there = self.entry(key).is_some();
        if is_there { self.held.stripe(key.place.stripe()).tags_of(self.db, key.place) } else { TagList::new() }
    }
}

impl Store {
    /// Invalidates all keys of a database that have a tag. The caller holds the barrier.
    pub fn invalidate_tag(&self, db: usize, tag: &[u8], plan: ExpiryPlan) {
        let physical = self.database(db);
        self.each_stripe(|stripe| stripe.invalidate_tag(physical, tag, plan));
        self.note_invalidation(physical, MarkedGroup::Tag(tag));
    }

    /// Tells the files that they are outdated. Keys are removed later, so an invalidation counts as a change of its own.
    fn note_invalidation(&self, physical: usize, group: MarkedGroup<'_>) {
        self.with_stripe(0, |stripe| stripe.counters.changes += 1);
        self.mark_group(physical, group);
    }

    /// The keys of a database with each of some distinct tags, including stale values and negative entries: at most
    /// `each_max` for one tag and `all_max` for all. It visits each stripe once, and needs no barrier.
    pub fn find_tagged(&self, db: usize, tags: &[&[u8]], each_max: usize, all_max: usize) -> Vec<TaggedKeys> {
        let mut found = vec![Some(Vec::new()); tags.len()];
        if !tags.is_empty() {
            let search = TagSearch::new(self.database(db) as u16, tags);
            let mut left = all_max;
            self.each_stripe(|stripe| stripe.find_tagged(&search, &mut found, each_max, &mut left));
        }
        found
    }

    /// The keys of a database in one stripe that have a tag which begins with a prefix. It examines all tags there.
    pub fn keys_by_tag_prefix(&self, number: usize, db: usize, prefix: &[u8]) -> Vec<Box<[u8]>> {
        let physical = self.database(db);
        self.with_stripe(number, |stripe| stripe.keys_by_tag_prefix(physical, prefix))
    }

    /// The keys of a database with a tag in some slots of one stripe, including stale values and negative entries.
    pub fn tagged_in_slots(&self, db: usize, tag: &[u8], slots: Range<u16>) -> Vec<Box<[u8]>> {
        let physical = self.database(db);
        let mut names =
            self.with_stripe(usize::from(slots.start) / SLOTS_PER_STRIPE, |stripe| stripe.keys_by_tag(physical, tag));
        names.retain(|name| slots.contains(&self.place(name).slot));
        names
    }

    /// Continues to count the keys that an invalidation would remove or make stale, each of them once. Stops after
    /// examining about `members_max` tags of keys. Returns whether the count is complete.
    pub fn count_tagged(
        &self,
        db: usize,
        selection: &TagSelection<'_>,
        count: &mut TagCount,
        members_max: usize,
        context: AccessContext,
    ) -> bool {
        let physical = self.database(db);
        let mut examined = 0;
        while count.stripe() < STRIPES && examined <= members_max {
            let (number, from) = (count.stripe(), count.member());
            let step = self.with_stripe(number, |stripe| stripe.count_tagged(physical, selection, from, context));
            examined += step.examined;
            count.keys += step.keys as u64;
            let start = (number as u64) << 32;
            count.position = start + step.next.map_or(1 << 32, |next| next as u64);
        }
        count.stripe() >= STRIPES
    }

    /// Completes a count without examining any key. The rest may include keys that are gone, and a key counts for each
    /// of its tags.
    pub fn estimate_tagged(&self, db: usize, tags: &[&[u8]], count: TagCount) -> u64 {
        let physical = self.database(db);
        let rest = (count.stripe()..STRIPES).map(|number| {
            let from = if number == count.stripe() { count.member() } else { 0 };
            self.with_stripe(number, |stripe| stripe.tagged_max(physical, tags, from)) as u64
        });
        count.keys + rest.sum::<u64>()
    }

    /// Invalidates all keys of a database that begin with a prefix, in a time that does not depend on the number of
    /// keys. The caller holds the barrier.
    pub fn invalidate_prefix(&self, db: usize, prefix: &[u8], plan: ExpiryPlan, context: AccessContext) {
        if self.pending_prefixes.count() >= PREFIXES_WITHOUT_SWEEP {
            for _ in 0..SWEEPS_PER_PREFIX {
                let number = self.pending_prefixes.next_stripe.load(Relaxed);
                if !self.with_stripe(number, |stripe| stripe.sweep_invalidated(context, SWEEP_MAX)) {
                    self.pending_prefixes.next_stripe.store((number + 1) % STRIPES, Relaxed);
                }
            }
            self.remove_completed_prefixes();
        }
        let physical = self.database(db);
        let (ticket, bytes) = self.pending_prefixes.add(physical, prefix, plan);
        self.memory_limit.add_used(bytes as i64);
        self.each_stripe(|stripe| stripe.invalidate_prefix(physical, &ticket));
        self.note_invalidation(physical, MarkedGroup::Prefix(prefix));
    }

    /// Frees some of the prefixes that no stripe needs. Returns whether more are left.
    fn remove_completed_prefixes(&self) -> bool {
        if !self.pending_prefixes.has_completed() {
            return false;
        }
        let bytes = self.pending_prefixes.remove_completed(SWEEP_MAX);
        self.memory_limit.add_used(-(bytes as i64));
        self.pending_prefixes.has_completed()
    }

    /// Does background work in a stripe: deletes invalidated keys, enforces the quotas of tenants, and counts the keys
    /// of new tenants. Returns whether more is left.
    ///
    /// Prefixes that were invalidated during a pass over the keys do not count as left. Otherwise a steady stream of
    /// them would keep the caller in one stripe.
    pub fn sweep(&self, number: usize, context: AccessContext) -> bool {
        let has_more =
            self.with_stripe(number, |stripe| stripe.sweep_invalidated(context, SWEEP_MAX) | stripe.count_next());
        self.enforce_quotas_of(number, context) | self.remove_completed_prefixes() | has_more
    }

    /// Continues to delete all keys that were invalidated before the first call, for up to `steps_max` steps of
    /// [`Store::sweep`] that leave more. `passes` starts at 0 and counts the progress. Returns whether it is done.
    pub fn sweep_some(&self, passes: &mut u64, mut steps_max: usize, context: AccessContext) -> bool {
        // Each stripe takes two passes, since the first may have begun before the invalidation.
        let all = 2 * STRIPES as u64;
        while *passes < all && steps_max > 0 {
            if self.sweep((*passes / 2) as usize, context) {
                steps_max -= 1;
            } else {
                *passes += 1;
            }
        }
        *passes >= all
    }

    /// Deletes all keys of a stripe that were invalidated before the call.
    pub fn sweep_stripe(&self, number: usize, context: AccessContext) {
        // The first pass may have begun before the invalidation.
        for _ in 0..2 {
            while self.sweep(number, context) {}
        }
    }

    /// Deletes all keys that were invalidated before the call.
    pub fn sweep_all(&self, context: AccessContext) {
        self.stripes().for_each(|number| self.sweep_stripe(number, context));
    }
}
