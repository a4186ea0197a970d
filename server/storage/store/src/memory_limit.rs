//! Enforces the memory limit: chooses the stripe to evict from, and lets its policy choose the record.
//!
//! The limit covers the whole node. It counts all memory of the stripes, holes included, and [`super::resident`]
//! covers the allocator's overhead. An insert that fits a hole of its stripe needs no new memory.
//!
//! Any other insert near the limit evicts from its own stripe, or from one of a few random ones whose queue age is
//! clearly lower, because its records are worth less. The stripe gives up records and, once it is sparse enough, a
//! segment. So the stripes behave like one cache without a shared queue.
//!
//! Nothing is evicted while [compression has the turn](super::compression_turn).

use super::arena::BlockRef;
use super::compression_turn::CompressionTurn;
use super::evict::duel::{self, Duel};
use super::evict::{EvictionPass, SecondChances};
use super::filled_stripes::FilledStripes;
use super::hash::{KeyPlace, STRIPES};
use super::lock::LockedStripes;
use super::locked_keys::LockedKeys;
use super::pages::SEGMENT_BYTES;
use super::pieces::{PIECE_UNITS, PIECES_MAX};
use super::pinned_keys::PinOwner;
use super::policy::lfu::random;
use super::policy::{Eviction, PolicyFamily};
use super::record::{self, PlacedValue};
use super::resident::{self, MemorySample, ResidentWatch, SampleCause};
use super::sampled_eviction::worst_of;
use super::store::Store;
use super::stripe::{AccessContext, CacheEntry, Key, Stripe};
use larder_base::cache_line::OwnLine;
use larder_base::{allocator, store_if_changed};
use parking_lot::Mutex;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};
use std::time::Instant;

/// The number of random stripes that are compared with the stripe of the insert.
const OTHERS: usize = 2;

/// One value may take all of the limit but this part, as 1/n. Tables, queues and ghosts need the rest.
const INDEX_PART: u64 = 16;

/// Values below this part of the smallest limit, as 1/n, are not compared with any limit.
const CHECKED_PART: u64 = 16;

/// While compression has the turn, one command may exceed the limit by this part, as 1/n, before it evicts. A store
/// that is as far below its limit has room again.
const OVERDRAFT_PART: u64 = 8;

/// A stripe reports its evictions when they amount to this part of the limit, as 1/n. So all stripes together hold back
/// less than 1/128.
const REPORTED_PART: u64 = 128 * STRIPES as u64;

/// The units of [`MemoryLimit::evicted`] in one turnover.
const TURNOVER_UNITS: f64 = (1u64 << 24) as f64;

/// The most evictions in one call, which bounds the caller's delay.
const EVICTIONS_MAX: usize = 4096;

/// What an eviction makes room for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RoomFor {
    /// A record, which can take the hole that an evicted one leaves.
    Record,
    /// Any other memory. Many records may have to go until a segment is free, so only the memory that is returned counts
    /// as turnover.
    Growth,
}

/// The conditions of one attempt to evict.
#[derive(Clone, Copy)]
struct EvictionRequest {
    context: AccessContext,
    room_for: RoomFor,
    chances: SecondChances,
}

impl EvictionRequest {
    fn new(context: AccessContext, room_for: RoomFor) -> EvictionRequest {
        EvictionRequest { context, room_for, chances: SecondChances::Granted }
    }

    /// The attempt that follows if nothing else can be evicted.
    fn last_resort(self) -> EvictionRequest {
        EvictionRequest { chances: SecondChances::Denied, ..self }
    }
}

pub(super) struct MemoryLimit {
    used: OwnLine<AtomicI64>,
    /// Bytes that the ghosts of all stripes will take once evictions begin. They count towards the limit; without them
    /// the store would exceed it by four per cent. The overdrafts of [tenants](super::tenants) are subtracted here.
    reserved: OwnLine<AtomicI64>,
    limit: AtomicU64,
    samples: AtomicU32,
    /// The age of each stripe's queues, as bits of an `f64`. It is infinite if there is nothing to evict.
    ages: Box<[AtomicU64]>,
    /// The highest age of any stripe so far.
    age: OwnLine<AtomicU64>,
    /// All evictions of the Larder policies, in [`TURNOVER_UNITS`]. This is the clock of second chances.
    evicted: OwnLine<AtomicU64>,
    pub filled: FilledStripes,
    pub resident: ResidentWatch,
    pub turn: CompressionTurn,
    /// The least excess since the limit was set. It is 0, except while the store shrinks to a lower limit.
    excess_min: AtomicU64,
    /// Measures the resident memory of the process.
    resident_bytes: OnceLock<fn() -> u64>,
    /// Bytes by which stripes have grown since the last measurement that growth has caused.
    grown: OwnLine<AtomicU64>,
    /// The smallest memory limit of a tenant; 0 for none.
    quota_min: Mutex<u64>,
    /// See [`Store::checked_bytes_min`].
    checked_bytes_min: AtomicU64,
    /// The weight of a single use in the eviction policy, as bits of an `f32`.
    single_use_weight: AtomicU32,
    /// Two shadow caches that determine this weight while the store is near its limit.
    duel: OwnLine<Mutex<Duel>>,
    watching: AtomicBool,
    /// Keys whose hash has none of these bits are in the duel's sample.
    sample_mask: AtomicU64,
}

impl MemoryLimit {
    pub fn new(limit: u64, samples: u32) -> MemoryLimit {
        let duel = Duel::new(limit);
        MemoryLimit {
            used: OwnLine::default(),
            reserved: OwnLine::default(),
            limit: AtomicU64::new(limit),
            samples: AtomicU32::new(samples),
            ages: (0..STRIPES).map(|_| AtomicU64::new(f64::INFINITY.to_bits())).collect(),
            age: OwnLine(AtomicU64::new(0f64.to_bits())),
            evicted: OwnLine::default(),
            filled: FilledStripes::default(),
            resident: ResidentWatch::default(),
            turn: CompressionTurn::default(),
            excess_min: AtomicU64::new(0),
            resident_bytes: OnceLock::new(),
            grown: OwnLine::default(),
            quota_min: Mutex::new(0),
            checked_bytes_min: AtomicU64::new(checked_bytes_min(limit, 0)),
            single_use_weight: AtomicU32::new(0.5f32.to_bits()),
            sample_mask: AtomicU64::new(duel.mask()),
            duel: OwnLine(Mutex::new(duel)),
            watching: AtomicBool::new(false),
        }
    }

    pub fn used_bytes(&self) -> u64 {
        self.used.load(Relaxed).max(0) as u64
    }

    pub fn add_used(&self, bytes: i64) {
        self.used.fetch_add(bytes, Relaxed);
        let limit = self.memory_max();
        if bytes > 0 && limit > 0 {
            // Fast writers can add a large part of the limit between two ticks.
            let grown = self.grown.fetch_add(bytes as u64, Relaxed) + bytes as u64;
            if grown >= resident::measurement_step(limit) {
                self.grown.store(0, Relaxed);
                self.watch_resident(SampleCause::Growth);
                if self.excess((limit / OVERDRAFT_PART) as usize) == 0 {
                    self.excess_min.store(0, Relaxed);
                    self.turn.restart(limit);
                }
            }
        }
    }

    /// Counts the overdraft of a [tenant](super::tenants). Unlike other growth, it holds no memory back from the other keys.
    pub fn add_overdraft(&self, bytes: i64) {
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
        (self.used.load(Relaxed) + self.reserved.load(Relaxed)).max(0) as u64 + self.resident.reserve()
    }

    pub fn memory_max(&self) -> u64 {
        self.limit.load(Relaxed)
    }

    pub fn set_memory_max(&self, bytes: u64) {
        let quota_min = self.quota_min.lock();
        self.limit.store(bytes, Relaxed);
        self.excess_min.store(self.excess(0), Relaxed);
        self.checked_bytes_min.store(checked_bytes_min(bytes, *quota_min), Relaxed);
        drop(quota_min);
        let mut duel = self.duel.lock();
        duel.set_capacity(bytes);
        self.sample_mask.store(duel.mask(), Relaxed);
    }

    /// Notes new memory limits of tenants, where 0 means none. The smallest stays known after its removal, which only makes
    /// more values get checked.
    pub fn note_quotas(&self, bytes_max: impl Iterator<Item = u64>) {
        let mut quota_min = self.quota_min.lock();
        *quota_min = bytes_max.chain([*quota_min]).filter(|&bytes| bytes > 0).min().unwrap_or(0);
        self.checked_bytes_min.store(checked_bytes_min(self.memory_max(), *quota_min), Relaxed);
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
        self.show(|duel| duel.read(hash, found.map(CacheEntry::footprint)));
    }

    /// Reports a write to the duel, and activates it if the policy uses its result. Only called near the limit.
    pub fn watch_write(&self, hash: u64, bytes: usize, family: PolicyFamily) {
        let is_used = family == PolicyFamily::Larder;
        store_if_changed!(self.watching, is_used);
        if is_used && duel::sampled(self.sample_mask.load(Relaxed), hash) {
            self.show(|duel| duel.write(hash, bytes.min(u32::MAX as usize) as u32));
        }
    }

    /// No worker waits for the duel. Both of its caches miss the event then, so neither gains by that.
    fn show(&self, event: impl FnOnce(&mut Duel)) {
        let Some(mut duel) = self.duel.try_lock() else { return };
        event(&mut duel);
        store_if_changed!(self.single_use_weight, duel.single_use_weight().to_bits());
        store_if_changed!(self.sample_mask, duel.mask());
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

    /// Whether a command that needs `more` bytes leaves it to compression to make room afterwards.
    fn may_overdraw(&self, more: usize) -> bool {
        self.turn.is_on() && self.is_within_overdraft(more)
    }

    fn is_within_overdraft(&self, more: usize) -> bool {
        self.excess(more) <= self.excess_min.load(Relaxed) + self.memory_max() / OVERDRAFT_PART
    }

    /// Whether a transaction or script should leave evictions until after its end. Once it is far beyond the limit, it has
    /// pinned all that a search would find.
    #[inline]
    fn defers_eviction(&self, pin_owner: PinOwner) -> bool {
        pin_owner != PinOwner::NONE && (pin_owner == PinOwner::OF_ALL_KEYS || !self.is_within_overdraft(0))
    }

    /// How many times the limit has been evicted since the start.
    fn turnovers(&self) -> f64 {
        self.evicted.load(Relaxed) as f64 / TURNOVER_UNITS
    }

    /// Adds the evictions of a stripe to the turnovers, once they are worth a write to shared memory.
    fn report_evictions(&self, stripe: &mut Stripe, bytes: usize) {
        let limit = self.memory_max();
        stripe.unreported_evicted_bytes += bytes as u64;
        if stripe.unreported_evicted_bytes > limit / REPORTED_PART {
            let part = std::mem::take(&mut stripe.unreported_evicted_bytes) as f64 / limit as f64;
            self.evicted.fetch_add((part.min(1.0) * TURNOVER_UNITS) as u64, Relaxed);
        }
    }

    /// Measures the resident memory. `None` before the first tick.
    fn sample(&self) -> Option<MemorySample> {
        let resident_bytes = self.resident_bytes.get()?;
        Some(MemorySample { resident: resident_bytes(), used: self.used_bytes(), limit: self.memory_max() })
    }

    #[cold]
    fn watch_resident(&self, cause: SampleCause) {
        let Some(sample) = self.sample() else { return };
        self.resident.update_reserve(sample, cause);
        if allocator::is_set() {
            self.resident.update_round(sample, Instant::now());
        }
    }

    /// Notes that one of `workers` workers has finished the round of defragmentation.
    pub fn finish_round(&self, workers: usize) {
        if let Some(sample) = self.sample() {
            self.resident.finish_round(workers, sample);
        }
    }

    /// The bytes by which the limit is lowered at present.
    pub fn overhead_reserve(&self) -> u64 {
        self.resident.reserve()
    }

    fn age_of(&self, number: usize) -> f64 {
        f64::from_bits(self.ages[number].load(Relaxed))
    }

    fn set_age(&self, number: usize, age: f64) {
        store_if_changed!(self.ages[number], age.to_bits());
        if age.is_finite() && age > f64::from_bits(self.age.load(Relaxed)) {
            self.age.store(age.to_bits(), Relaxed);
        }
    }

    /// Makes a stripe a candidate for eviction with its first record, and withdraws it with its last.
    #[inline]
    pub fn update_filled(&self, stripe: &Stripe) {
        let number = usize::from(stripe.number);
        let is_filled = stripe.arena.live_bytes() > 0;
        if is_filled != self.filled.contains(number) {
            self.filled.toggle(number);
            self.set_age(number, if is_filled { stripe.queues.age() } else { f64::INFINITY });
        }
    }

    /// The weight of a single use.
    pub fn single_use_weight(&self) -> f32 {
        f32::from_bits(self.single_use_weight.load(Relaxed))
    }
}

/// See [`Store::checked_bytes_min`]. Either limit is 0 for none.
fn checked_bytes_min(limit: u64, quota_min: u64) -> u64 {
    [limit, quota_min].into_iter().filter(|&bytes| bytes > 0).min().unwrap_or(u64::MAX) / CHECKED_PART
}

impl LockedKeys<'_> {
    /// Evicts from other stripes until a locked collection can grow by `bytes` without taking the store far over its limit.
    /// Returns whether it can. The rest of the room is made after the command, as for any collection.
    pub fn make_room_for_growth(&mut self, bytes: usize) -> bool {
        let may_evict = self.context.eviction != Eviction::NoEviction && self.context.is_authoritative();
        let request = EvictionRequest::new(self.context, RoomFor::Growth);
        let evict = |request| self.store.evict_elsewhere(&self.held, request);
        while !self.store.memory_limit.is_within_overdraft(bytes) {
            if !(may_evict && (evict(request) || evict(request.last_resort()))) {
                return false;
            }
        }
        true
    }

    /// The most bytes of a locked key and its value that can fit, under the limits of the node and of its tenant.
    pub fn value_bytes_max(&self, key: Key<'_>) -> usize {
        let quota = self.held.stripe(key.place.stripe()).tenant_shares.quota_of(key.bytes);
        let bytes_max = quota.map(|quota| quota.bytes_max()).filter(|&max| max > 0);
        self.store.value_bytes_max().min(bytes_max.map_or(usize::MAX, |bytes| bytes as usize))
    }

    /// Whether the node, or the tenant of a locked key, has less than a sixteenth of its limit free.
    pub fn is_nearly_full(&self, key: Key<'_>) -> bool {
        const PART: u64 = 16;
        let quota = self.held.stripe(key.place.stripe()).tenant_shares.quota_of(key.bytes);
        self.store.memory_limit.is_near_limit_for((self.store.memory_max() / PART) as usize)
            || quota.is_some_and(|quota| quota.is_nearly_full(PART))
    }
}

impl Store {
    /// Keeps the resident memory near the limit. Called at every tick. `resident_bytes` measures that memory; the store
    /// keeps the function, and also calls it when it has grown. `is_loading` says whether a file or snapshot is being loaded.
    pub fn watch_resident(&self, resident_bytes: fn() -> u64, is_loading: bool) {
        let memory_limit = &self.memory_limit;
        memory_limit.resident.set_loading(is_loading);
        let is_first = memory_limit.resident_bytes.set(resident_bytes).is_ok();
        if is_first || self.memory_max() > 0 || memory_limit.overhead_reserve() > 0 {
            memory_limit.watch_resident(SampleCause::Tick);
        }
    }

    /// The part of the memory limit that is taken, holes and reserves included: evictions begin at 1. It is 0 without a
    /// limit. Takes no lock.
    pub fn memory_pressure(&self) -> f64 {
        match self.memory_max() {
            0 => 0.0,
            limit => self.memory_limit.bound_bytes() as f64 / limit as f64,
        }
    }

    /// Whether a round of defragmentation is running.
    pub fn is_defragmenting(&self) -> bool {
        self.memory_limit.resident.is_in_round()
    }

    /// Whether commands that need memory must wait a moment, because they outrun the defragmentation.
    pub fn delays_writes(&self) -> bool {
        let resident = &self.memory_limit.resident;
        resident.is_delaying() && resident.delays_writes(Instant::now())
    }

    /// Makes memory outside the store count towards the limit. A negative number takes that back.
    pub fn reserve_memory(&self, bytes: i64) {
        self.memory_limit.add_reserved(bytes);
    }

    /// Sets the bytes that count towards the limit for a stripe beside those that it uses, and subtracts its overdraft.
    #[inline]
    pub(super) fn set_reserve(&self, stripe: &mut Stripe, bytes: i64) {
        let reserve = bytes - stripe.tenant_shares.overdraft_bytes;
        self.memory_limit.add_reserved(reserve - stripe.accounted_reserve);
        stripe.accounted_reserve = reserve;
    }

    /// The most bytes of keys and values that one command can store, if all other keys are evicted.
    ///
    /// It is at least a segment, so that under a tiny limit short writes are left to the ordinary rules.
    pub fn value_bytes_max(&self) -> usize {
        match self.memory_max() {
            0 => usize::MAX,
            limit => {
                let room = (limit - limit / INDEX_PART).saturating_sub(self.memory_limit.overhead_reserve());
                SEGMENT_BYTES.max(room as usize)
            }
        }
    }

    /// A key and value with fewer bytes fit under the limit of the node and of every tenant, and need no check.
    #[inline]
    pub fn checked_bytes_min(&self) -> usize {
        self.memory_limit.checked_bytes_min.load(Relaxed) as usize
    }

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
            let request = EvictionRequest::new(context, RoomFor::Record);
            if self.memory_limit.may_overdraw(lacking) || !self.evict_one(held, number, request) {
                return;
            }
        }
    }

    /// Evicts at most `keys_max` keys while the store exceeds its limit, so that the caller can serve others in
    /// between.
    ///
    /// Returns `false` if nothing could be evicted although the limit is exceeded.
    pub fn evict_excess(&self, context: AccessContext, keys_max: usize) -> bool {
        let request = EvictionRequest::new(context, RoomFor::Growth);
        let mut evicted = 0;
        while evicted < keys_max {
            if self.memory_limit.excess(0) == 0 {
                store_if_changed!(self.memory_limit.excess_min, 0);
                return true;
            }
            let number = self.lowest_age_stripe(self.memory_limit.filled.random());
            let mut held = LockedStripes::one(self.cells(), number);
            let queues = &held.stripe(number).queues;
            let age_max = queues.age() + queues.unread_worth() / 2.0;
            let bytes_before = held.stripe(number).data_bytes();
            if !self.evict_one(&mut held, number, request) {
                return evicted > 0;
            }
            evicted += 1;
            // Holes make no room until one stripe has enough for a segment. Spread over all, they would cost many more keys.
            // So this stripe goes on, as long as its records are cheap.
            while context.eviction.family() == PolicyFamily::Larder
                && evicted < keys_max
                && held.stripe(number).queues.age() < age_max
                && held.stripe(number).data_bytes() >= bytes_before
                && self.memory_limit.excess(0) > 0
                && self.evict_from(held.stripe_mut(number), number, request)
            {
                evicted += 1;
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

    /// Says whether the store's owner compresses values when [`Store::awaits_compression`]. Follows each change of the limit.
    pub fn set_compression(&self, is_enabled: bool) {
        self.memory_limit.turn.set_enabled(is_enabled, self.memory_max());
    }

    /// Whether the store needs room, and evicts nothing before [`Store::end_compression_turn`].
    pub fn awaits_compression(&self) -> bool {
        let headroom = self.memory_limit.turn.headroom();
        headroom > 0 && self.memory_limit.excess(headroom) > 0
    }

    /// Notes that no more values shrink, so that keys may be evicted.
    pub fn end_compression_turn(&self) {
        self.memory_limit.turn.end(self.memory_max());
    }

    /// Lets the store evict without turns for compression, until it has room again.
    pub fn suspend_compression_turns(&self) {
        self.memory_limit.turn.overflow();
    }

    /// Gives compression its turns back if they were left out. Returns whether it has the turn.
    pub fn resume_compression_turns(&self) -> bool {
        let turn = &self.memory_limit.turn;
        if turn.overflows() {
            turn.restart(self.memory_max());
        }
        turn.is_on()
    }

    /// Whether the store is within its limit, or closer to it than at any earlier call since the limit was lowered.
    pub fn has_gained_room(&self) -> bool {
        let excess = self.memory_limit.excess(0);
        excess < self.memory_limit.excess_min.fetch_min(excess, Relaxed) || excess == 0
    }

    /// Whether the store needs room: by its own count, or by so much resident memory that it
    /// [delays writes](Store::delays_writes).
    #[inline]
    pub fn is_over(&self) -> bool {
        self.memory_limit.excess(self.memory_limit.turn.headroom()) > 0 || self.memory_limit.resident.is_delaying()
    }

    /// Evicts one record from a locked stripe or from a better candidate.
    fn evict_one(&self, held: &mut LockedStripes<'_>, number: usize, request: EvictionRequest) -> bool {
        let context = request.context;
        match context.eviction.family() {
            _ if context.eviction == Eviction::NoEviction || !context.is_authoritative() => false,
            _ if self.memory_limit.defers_eviction(context.pin_owner) => false,
            PolicyFamily::Larder => self.evict_by_age(held, number, request),
            PolicyFamily::Lru | PolicyFamily::Lfu => self.evict_worst(held, number, request),
        }
    }

    /// Evicts from the locked stripe, or from one whose queue age is clearly lower.
    fn evict_by_age(&self, held: &mut LockedStripes<'_>, number: usize, request: EvictionRequest) -> bool {
        let other = self.lowest_age_stripe(number);
        // The own stripe is in the CPU's cache, and the insert can take the block that it frees.
        let tolerance = held.stripe(number).queues.age_tolerance();
        if self.memory_limit.age_of(other) + tolerance < self.memory_limit.age_of(number)
            && !held.holds(other)
            && let Some(mut held) = LockedStripes::try_one(self.cells(), other)
            && self.evict_from(held.stripe_mut(other), other, request)
        {
            return true;
        }
        self.evict_from(held.stripe_mut(number), number, request)
            || self.evict_elsewhere(held, request)
            || self.evict_from(held.stripe_mut(number), number, request.last_resort())
            || self.evict_elsewhere(held, request.last_resort())
    }

    /// Evicts the worst record of samples from a few stripes. One stripe alone may have too few records to choose from.
    fn evict_worst(&self, held: &mut LockedStripes<'_>, number: usize, request: EvictionRequest) -> bool {
        let context = request.context;
        // Releasing a segment moves records, so it comes before the sampling.
        if self.evict_negative_from(held.stripe_mut(number), number)
            || self.release_sparse_segment(held.stripe_mut(number))
        {
            return true;
        }
        let mut others: [_; OTHERS] = std::array::from_fn(|_| {
            let other = self.memory_limit.filled.random();
            Some((other, LockedStripes::try_one(self.cells(), other)?))
        });
        let [first, second] = others.each_ref().map(|other| other.as_ref().map(|(other, held)| held.stripe(*other)));
        let Some((index, found)) = worst_of([Some(held.stripe(number)), first, second], context, self.samples()) else {
            drop(others);
            return self.evict_elsewhere(held, request);
        };
        match index.checked_sub(1).and_then(|index| others[index].as_mut()) {
            Some((other, held)) => self.evict_sample(held.stripe_mut(*other), *other, found),
            None => self.evict_sample(held.stripe_mut(number), number, found),
        }
        true
    }

    fn samples(&self) -> usize {
        self.memory_limit.samples.load(Relaxed) as usize
    }

    /// Evicts the record that was sampled in this stripe.
    fn evict_sample(&self, stripe: &mut Stripe, number: usize, found: BlockRef) {
        stripe.evict_sampled(found);
        self.release_sparse_segment(stripe);
        self.update_accounting(stripe);
        self.notify_listener(stripe, number, 0);
    }

    /// Releases a segment if the stripe is sparse enough.
    fn release_sparse_segment(&self, stripe: &mut Stripe) -> bool {
        if !stripe.arena.is_sparse() {
            return false;
        }
        // Even a failed attempt may have moved records to untouched pages.
        let released = stripe.release_segment();
        self.update_accounting(stripe);
        released
    }

    /// The stripe with the lowest queue age among this one and a few random ones.
    fn lowest_age_stripe(&self, number: usize) -> usize {
        let mut best = number;
        for _ in 0..OTHERS {
            let other = self.memory_limit.filled.random();
            if self.memory_limit.age_of(other) < self.memory_limit.age_of(best) {
                best = other;
            }
        }
        best
    }

    /// Evicts one record from this stripe, or releases a segment if that suffices.
    fn evict_from(&self, stripe: &mut Stripe, number: usize, request: EvictionRequest) -> bool {
        let EvictionRequest { context, room_for, chances } = request;
        let memory_limit = &self.memory_limit;
        stripe.prefetch_eviction();
        if self.evict_negative_from(stripe, number) {
            return true;
        }
        if self.release_sparse_segment(stripe) {
            if room_for == RoomFor::Growth {
                memory_limit.report_evictions(stripe, SEGMENT_BYTES);
            }
            return true;
        }
        if context.eviction.family() != PolicyFamily::Larder {
            let Some((_, found)) = worst_of([Some(stripe)], context, self.samples()) else { return false };
            self.evict_sample(stripe, number, found);
            return true;
        }
        let age_max = f64::from_bits(memory_limit.age.load(Relaxed));
        let pass = EvictionPass {
            first: memory_limit.single_use_weight(),
            turnovers: memory_limit.turnovers(),
            age_max,
            chances,
        };
        let counted_bytes = |stripe: &Stripe| match room_for {
            RoomFor::Record => stripe.live_bytes(),
            RoomFor::Growth => stripe.data_bytes(),
        };
        let before = counted_bytes(stripe);
        let evicted = stripe.evict_lowest(pass, context.eviction, context.pin_owner).is_some();
        if evicted {
            memory_limit.report_evictions(stripe, before.saturating_sub(counted_bytes(stripe)));
        } else {
            // If only second chances are left, the stripe is asked again when the other stripes are as old.
            stripe.queues.catch_up(age_max);
        }
        let age = if stripe.queues.has_candidates() { stripe.queues.age() } else { f64::INFINITY };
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

    /// Evicts from any stripe that is not locked and has something to evict, starting at a random one.
    fn evict_elsewhere(&self, held: &LockedStripes<'_>, request: EvictionRequest) -> bool {
        let start = random() as usize;
        (0..STRIPES).map(|step| (start + step) % STRIPES).any(|number| {
            self.memory_limit.filled.contains(number)
                && !held.holds(number)
                && LockedStripes::try_one(self.cells(), number)
                    .is_some_and(|mut held| self.evict_from(held.stripe_mut(number), number, request))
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
