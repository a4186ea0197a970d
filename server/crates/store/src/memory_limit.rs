//! Enforces the memory limit: chooses the stripe to evict from, and lets its policy choose the record.
//!
//! The limit covers the whole node. It counts all memory of the stripes, holes included, so it bounds the resident set
//! too. An insert that fits a hole of its stripe needs no new memory.
//!
//! Any other insert near the limit evicts from its own stripe or from one of a few random ones. The stripe with the
//! lowest queue age is chosen, because its records are worth least. It gives up records and, once it is sparse enough,
//! a segment. So the stripes behave like one cache without a shared data structure.

use super::arena::BlockRef;
use super::evict::duel::{self, Duel};
use super::hash::{KeyPlace, STRIPES};
use super::lock::LockedStripes;
use super::pages::SEGMENT_BYTES;
use super::pieces::{PIECE_UNITS, PIECES_MAX};
use super::policy::lfu::random;
use super::policy::{Eviction, PolicyFamily};
use super::record::{self, PlacedValue};
use super::store::Store;
use super::stripe::{AccessContext, CacheEntry, Stripe};
use parking_lot::Mutex;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};

/// The number of random stripes that are compared with the stripe of the insert.
const OTHERS: usize = 2;

/// Resident bytes beyond the limit are tolerated up to the limit divided by this, within [`SLACK_BYTES`].
const SLACK_PART: u64 = 8;

/// The bounds of this tolerance. Even on the smallest node, connections, code and stacks take as much when they are
/// first used.
const SLACK_BYTES: RangeInclusive<u64> = 2 << 20..=3 << 20;

/// The most evictions in one call, which bounds the caller's delay.
const EVICTIONS_MAX: usize = 4096;

/// A volatile policy may draw this many keys for each sample, since keys without an expiry do not count.
const DRAWS_PER_SAMPLE: u32 = 8;

pub(super) struct MemoryLimit {
    used: AtomicI64,
    /// Bytes that the ghosts of all stripes will take once evictions begin. They count towards the limit; without them
    /// the store would exceed it by four per cent.
    reserved: AtomicI64,
    limit: AtomicU64,
    samples: AtomicU32,
    /// The age of each stripe's queues, as bits of an `f64`. It is infinite if there is nothing to evict.
    ages: Box<[AtomicU64]>,
    /// The highest age of any stripe so far.
    age: AtomicU64,
    /// Bytes by which the limit is lowered, because the resident set is larger than the counted memory.
    overhead_reserve: AtomicU64,
    /// Resident bytes beyond the counted ones when the store was nearly empty; `u64::MAX` until the first measurement.
    base: AtomicU64,
    /// The weight of a single use in the eviction policy, as bits of an `f32`.
    single_use_weight: AtomicU32,
    /// Two shadow caches that determine this weight while the store is near its limit.
    duel: Mutex<Duel>,
    watching: AtomicBool,
    /// Keys whose hash has none of these bits are in the duel's sample.
    sample_mask: AtomicU64,
}

impl MemoryLimit {
    pub fn new(limit: u64, samples: u32) -> MemoryLimit {
        let duel = Duel::new(limit);
        MemoryLimit {
            used: AtomicI64::new(0),
            reserved: AtomicI64::new(0),
            limit: AtomicU64::new(limit),
            samples: AtomicU32::new(samples),
            ages: (0..STRIPES).map(|_| AtomicU64::new(f64::INFINITY.to_bits())).collect(),
            age: AtomicU64::new(0f64.to_bits()),
            overhead_reserve: AtomicU64::new(0),
            base: AtomicU64::new(u64::MAX),
            single_use_weight: AtomicU32::new(0.5f32.to_bits()),
            sample_mask: AtomicU64::new(duel.mask()),
            duel: Mutex::new(duel),
            watching: AtomicBool::new(false),
        }
    }

    pub fn used_bytes(&self) -> u64 {
        self.used.load(Relaxed).max(0) as u64
    }

    pub fn add_used(&self, bytes: i64) {
        self.used.fetch_add(bytes, Relaxed);
    }

    pub fn add_reserved(&self, bytes: i64) {
        if bytes != 0 {
            self.reserved.fetch_add(bytes, Relaxed);
        }
    }

    /// Bytes that count towards the limit.
    #[inline]
    fn bound_bytes(&self) -> u64 {
        (self.used.load(Relaxed) + self.reserved.load(Relaxed)).max(0) as u64 + self.overhead_reserve.load(Relaxed)
    }

    pub fn memory_max(&self) -> u64 {
        self.limit.load(Relaxed)
    }

    pub fn set_memory_max(&self, bytes: u64) {
        self.limit.store(bytes, Relaxed);
        let mut duel = self.duel.lock();
        duel.set_capacity(bytes);
        self.sample_mask.store(duel.mask(), Relaxed);
    }

    pub fn set_samples(&self, samples: u32) {
        self.samples.store(samples.max(1), Relaxed);
    }

    /// Reports a read to the duel, if the key is in its sample.
    #[inline(always)]
    pub fn watch_read(&self, hash: u64, found: Option<CacheEntry<'_>>) {
        if self.watching.load(Relaxed) && duel::sampled(self.sample_mask.load(Relaxed), hash) {
            self.show_read(hash, found);
        }
    }

    #[inline(never)]
    fn show_read(&self, hash: u64, found: Option<CacheEntry<'_>>) {
        let mut duel = self.duel.lock();
        duel.read(hash, found.map(CacheEntry::footprint));
        self.single_use_weight.store(duel.single_use_weight().to_bits(), Relaxed);
        self.sample_mask.store(duel.mask(), Relaxed);
    }

    /// Reports a write to the duel, and activates it. Only called near the limit.
    pub fn watch_write(&self, hash: u64, bytes: usize) {
        self.watching.store(true, Relaxed);
        if duel::sampled(self.sample_mask.load(Relaxed), hash) {
            self.duel.lock().write(hash, bytes.min(u32::MAX as usize) as u32);
        }
    }

    /// Whether a record might exceed the limit.
    #[inline]
    pub fn is_near_limit(&self, key_len: usize, placed: &PlacedValue<'_>) -> bool {
        self.is_near_limit_for(key_len + placed.len + placed.external_bytes())
    }

    /// Whether this many bytes might exceed the limit.
    #[inline]
    pub fn is_near_limit_for(&self, bytes: usize) -> bool {
        let limit = self.limit.load(Relaxed);
        limit != 0 && self.bound_bytes() + (bytes + SEGMENT_BYTES) as u64 > limit
    }

    /// The bytes by which the store would exceed the limit with `more` bytes.
    #[inline]
    fn excess(&self, more: usize) -> u64 {
        let limit = self.limit.load(Relaxed);
        if limit == 0 {
            return 0;
        }
        (self.bound_bytes() + more as u64).saturating_sub(limit)
    }

    /// Lowers the effective limit if more memory is resident than the store counts, and raises it again in steps.
    ///
    /// The allocator keeps more memory than it was asked for when the sizes of long values and client buffers vary, and
    /// does not say how much. Where pages are larger than segments, a free segment stays resident while its page is in
    /// use. Both are covered here.
    ///
    /// At most a quarter of the limit is given up. An excess that does not shrink by then has another cause.
    pub fn watch_resident(&self, resident: u64) {
        let (used, limit) = (self.used_bytes(), self.limit.load(Relaxed));
        let beside = resident.saturating_sub(used);
        let base = self.base.fetch_min(beside, Relaxed).min(beside);
        let slack = (limit / SLACK_PART).clamp(*SLACK_BYTES.start(), *SLACK_BYTES.end());
        let next = if limit == 0 || used < limit / 2 {
            0
        } else {
            let needed = (beside - base).saturating_sub(limit / 64 + slack).min(limit / 4);
            needed.max(self.overhead_reserve.load(Relaxed).saturating_sub(limit / 512))
        };
        self.overhead_reserve.store(next, Relaxed);
    }

    /// The bytes by which the limit is lowered at present.
    pub fn overhead_reserve(&self) -> u64 {
        self.overhead_reserve.load(Relaxed)
    }

    fn age_of(&self, number: usize) -> f64 {
        f64::from_bits(self.ages[number].load(Relaxed))
    }

    fn set_age(&self, number: usize, age: f64) {
        self.ages[number].store(age.to_bits(), Relaxed);
        if age.is_finite() && age > f64::from_bits(self.age.load(Relaxed)) {
            self.age.store(age.to_bits(), Relaxed);
        }
    }

    /// The weight of a single use.
    pub fn single_use_weight(&self) -> f32 {
        f32::from_bits(self.single_use_weight.load(Relaxed))
    }
}

impl Store {
    /// Evicts until the bytes that `bytes_needed` returns for a locked stripe fit under the limit, or nothing is left
    /// to evict.
    pub(super) fn make_room_for(
        &self,
        held: &mut LockedStripes<'_>,
        number: usize,
        context: AccessContext,
        mut bytes_needed: impl FnMut(&mut Stripe) -> usize,
    ) {
        for _ in 0..EVICTIONS_MAX {
            let lacking = bytes_needed(held.stripe_mut(number));
            if lacking == 0 || self.memory_limit.excess(lacking) == 0 {
                return;
            }
            // Use existing holes before evicting records.
            if held.stripe_mut(number).compact() {
                continue;
            }
            if !self.evict_one(held, number, context) {
                return;
            }
        }
    }

    /// Evicts at most `keys_max` keys while the store exceeds its limit, so that the caller can serve others in
    /// between.
    ///
    /// Returns `false` if nothing could be evicted although the limit is exceeded.
    pub fn make_some_room(&self, context: AccessContext, keys_max: usize) -> bool {
        for evicted in 0..keys_max {
            if self.memory_limit.excess(0) == 0 {
                return true;
            }
            let number = self.lowest_age_stripe(random() as usize % STRIPES);
            let mut held = LockedStripes::one(self.cells(), number);
            if !self.evict_one(&mut held, number, context) {
                return evicted > 0;
            }
        }
        true
    }

    /// Whether the store exceeds its limit only because of holes, and values of this size fit the holes in the stripes
    /// of the keys. Then writing them takes no new memory.
    ///
    /// Deletions leave holes in all stripes. They can be reused long before a whole segment is free and can be
    /// returned.
    pub fn has_holes(&self, places: &[KeyPlace], key_len: usize, value_len: usize) -> bool {
        let (units, pieces) = record::blocks_for(key_len, value_len, true);
        let has_hole = |place: &KeyPlace| {
            let number = place.stripe();
            let mut held = LockedStripes::one(self.cells(), number);
            let arena = &held.stripe_mut(number).arena;
            arena.growth_for(units) == 0 && arena.has_holes_of(PIECE_UNITS, pieces)
        };
        let is_short = value_len <= PIECES_MAX && !places.is_empty();
        is_short && places.iter().all(has_hole) && self.memory_limit.excess(0) <= self.hole_bytes()
    }

    fn hole_bytes(&self) -> u64 {
        let mut holes = 0;
        self.each_stripe(|stripe| holes += stripe.arena.footprint().saturating_sub(stripe.arena.live_bytes()));
        holes as u64
    }

    /// Whether the store is over its limit.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.memory_limit.excess(0) > 0
    }

    /// Evicts one record from a locked stripe or from a better candidate.
    fn evict_one(&self, held: &mut LockedStripes<'_>, number: usize, context: AccessContext) -> bool {
        match context.eviction.family() {
            _ if context.eviction == Eviction::NoEviction || !context.is_authoritative() => false,
            PolicyFamily::Larder => self.evict_by_age(held, number, context),
            PolicyFamily::Lru | PolicyFamily::Lfu => self.evict_worst(held, number, context),
        }
    }

    /// Evicts from the stripe with the lowest queue age.
    fn evict_by_age(&self, held: &mut LockedStripes<'_>, number: usize, context: AccessContext) -> bool {
        let other = self.lowest_age_stripe(number);
        if other != number
            && !held.holds(other)
            && let Some(mut held) = LockedStripes::try_one(self.cells(), other)
            && self.evict_from(held.stripe_mut(other), other, context)
        {
            return true;
        }
        self.evict_from(held.stripe_mut(number), number, context) || self.evict_anywhere(held, context)
    }

    /// Evicts the worst record of samples from a few stripes. One stripe alone may have too few records to choose from.
    fn evict_worst(&self, held: &mut LockedStripes<'_>, number: usize, context: AccessContext) -> bool {
        // Releasing a segment moves records, so it comes before the sampling.
        if self.evict_negative_from(held.stripe_mut(number), number)
            || self.release_sparse_segment(held.stripe_mut(number))
        {
            return true;
        }
        let own = self.draw_from(held.stripe_mut(number), context);
        for _ in 0..OTHERS {
            let other = random() as usize % STRIPES;
            if !held.holds(other)
                && let Some(mut held) = LockedStripes::try_one(self.cells(), other)
                && let theirs = self.draw_from(held.stripe_mut(other), context)
                && theirs.map(|(rank, _)| rank) > own.map(|(rank, _)| rank)
            {
                return self.evict_sample(held.stripe_mut(other), other, theirs);
            }
        }
        self.evict_sample(held.stripe_mut(number), number, own) || self.evict_anywhere(held, context)
    }

    fn draw_from(&self, stripe: &Stripe, context: AccessContext) -> Option<(u64, BlockRef)> {
        stripe.worst_of(context, self.memory_limit.samples.load(Relaxed), DRAWS_PER_SAMPLE)
    }

    /// Evicts the record that was sampled in this stripe.
    fn evict_sample(&self, stripe: &mut Stripe, number: usize, drawn: Option<(u64, BlockRef)>) -> bool {
        let Some((_, found)) = drawn else {
            return false;
        };
        stripe.evict_sampled(found);
        self.release_sparse_segment(stripe);
        self.update_accounting(stripe);
        self.notify_listener(stripe, number, 0);
        true
    }

    /// Releases a segment if the stripe is sparse enough.
    fn release_sparse_segment(&self, stripe: &mut Stripe) -> bool {
        let released = stripe.arena.is_sparse() && stripe.release_segment();
        if released {
            self.update_accounting(stripe);
        }
        released
    }

    /// The stripe with the lowest queue age among this one and a few random ones.
    fn lowest_age_stripe(&self, number: usize) -> usize {
        let mut best = number;
        for _ in 0..OTHERS {
            let other = random() as usize % STRIPES;
            if self.memory_limit.age_of(other) < self.memory_limit.age_of(best) {
                best = other;
            }
        }
        best
    }

    /// Evicts one record from this stripe, or releases a segment if that suffices.
    fn evict_from(&self, stripe: &mut Stripe, number: usize, context: AccessContext) -> bool {
        if self.evict_negative_from(stripe, number) || self.release_sparse_segment(stripe) {
            return true;
        }
        if context.eviction.family() != PolicyFamily::Larder {
            return self.evict_sample(stripe, number, self.draw_from(stripe, context));
        }
        let evicted = stripe.evict_lowest(self.memory_limit.single_use_weight()).is_some();
        let age = if stripe.queues.is_empty() { f64::INFINITY } else { stripe.queues.age() };
        self.memory_limit.set_age(number, age);
        self.update_accounting(stripe);
        self.notify_listener(stripe, number, 0);
        evicted
    }

    /// Evicts a negative entry, which goes before any value.
    fn evict_negative_from(&self, stripe: &mut Stripe, number: usize) -> bool {
        let evicted = stripe.evict_negative();
        if evicted {
            self.update_accounting(stripe);
            self.notify_listener(stripe, number, 0);
        }
        evicted
    }

    /// Evicts from any stripe that has something to evict, starting at a random one.
    fn evict_anywhere(&self, held: &LockedStripes<'_>, context: AccessContext) -> bool {
        let start = random() as usize;
        (0..STRIPES).map(|step| (start + step) % STRIPES).any(|number| {
            !held.holds(number)
                && LockedStripes::try_one(self.cells(), number)
                    .is_some_and(|mut held| self.evict_from(held.stripe_mut(number), number, context))
        })
    }

    /// Sets a stripe with empty queues to the node's present age. With its old age, it would look like the cheapest
    /// stripe to evict from.
    pub(super) fn catch_up_age(&self, stripe: &mut Stripe, number: usize) {
        if self.memory_limit.age_of(number).is_infinite() {
            stripe.queues.catch_up(f64::from_bits(self.memory_limit.age.load(Relaxed)));
            self.memory_limit.set_age(number, stripe.queues.age());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The resident MiB at which a limit of `limit` MiB begins to be lowered.
    fn allowed(limit: u64) -> f64 {
        let memory_limit = MemoryLimit::new(limit << 20, 5);
        memory_limit.watch_resident(0);
        memory_limit.add_used((limit << 20) as i64);
        let lowers = |&kib: &u64| {
            memory_limit.watch_resident(kib << 10);
            memory_limit.overhead_reserve() > 0
        };
        (limit << 10..limit << 11).find(lowers).expect("twice the limit is too much") as f64 / 1024.0
    }

    #[test]
    fn the_tolerance_is_between_two_and_three_mebibytes() {
        assert!((7.0..7.1).contains(&allowed(5)), "{}", allowed(5));
        assert!((18.2..18.3).contains(&allowed(16)), "{}", allowed(16));
        assert!((70.0..70.1).contains(&allowed(66)), "{}", allowed(66));
    }

    #[test]
    fn the_effective_limit_falls_early_and_rises_in_steps() {
        const MIB: u64 = 1 << 20;
        let memory_limit = MemoryLimit::new(64 * MIB, 5);
        memory_limit.watch_resident(10 * MIB);
        memory_limit.add_used(40 * MIB as i64);
        // 10 MiB were resident before anything was stored. The tolerance is 3 MiB and a 64th of the limit.
        memory_limit.watch_resident((10 + 40 + 6) * MIB);
        assert_eq!(memory_limit.overhead_reserve(), 2 * MIB);
        memory_limit.watch_resident((10 + 40) * MIB);
        assert_eq!(memory_limit.overhead_reserve(), 2 * MIB - 64 * MIB / 512);
        memory_limit.watch_resident((10 + 40 + 60) * MIB);
        assert_eq!(memory_limit.overhead_reserve(), 16 * MIB, "no more than a quarter");
    }
}
