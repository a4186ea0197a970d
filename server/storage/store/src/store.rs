//! The store of a node: its stripes, its memory limit, and a command's view of the stripes that it has locked.

use super::arena::RecordHint;
use super::change_marks::{ChangeMarks, MarkedGroup};
use super::hash::{KeyHasher, KeyPlace, SLOTS_PER_STRIPE, STRIPES};
use super::key_activity::KeyActivity;
use super::key_changes::{KeyChangeListener, ReportedChanges};
use super::key_count::KeyCount;
use super::load_times::LoadTimes;
use super::lock::{LockedStripes, StripeCell, StripeGuard, StripeSet};
use super::locked_keys::LockedKeys;
use super::long_string::LongString;
use super::memory_limit::MemoryLimit;
use super::open_misses::{MissRule, OpenLoad};
use super::pages::{self, Pool};
use super::pinned_keys::PinOwner;
use super::policy::Eviction;
use super::policy::lfu::random;
use super::prefetch_hints::PrefetchHints;
use super::prefix_invalidation::PendingPrefixes;
use super::record::{self, ValueRef};
use super::snapshot::UncollectedBytes;
use super::stripe::{
    self, AccessContext, CacheEntry, DATABASES_MAX, DATABASES_USUAL, ExpiryMode, Key, Stripe, StripeCounters,
};
use super::table;
use super::tenants::Tenants;
use parking_lot::Mutex;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU32, AtomicU64};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Settings of a store. All but the page size can change at run time.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// The memory limit in bytes; 0 for none.
    pub memory_max: u64,
    pub eviction: Eviction,
    /// The number of records that a sampling policy compares for one eviction.
    pub samples: u32,
    pub lfu_log_factor: u32,
    pub lfu_decay_minutes: u32,
    /// The system's page size in bytes, which is the least that it takes back.
    pub page_bytes: usize,
}

impl Default for StoreOptions {
    fn default() -> StoreOptions {
        StoreOptions {
            memory_max: 0,
            eviction: Eviction::Larder,
            samples: 5,
            lfu_log_factor: 10,
            lfu_decay_minutes: 1,
            page_bytes: pages::page_bytes(),
        }
    }
}

/// Batches of large values that may wait for the reaper. When the queue is full, workers free the values themselves.
const REAPER_QUEUE_MAX: usize = 1024;

/// Negative entries may take one part in this of the memory limit.
const NEGATIVES_SHARE: usize = 16;

/// How often the reaper wakes up while nothing is to be freed.
const REAPER_PAUSE: Duration = Duration::from_millis(100);

/// How often unused free memory is returned to the system, and full slabs become huge pages.
const TRIM_INTERVAL: Duration = Duration::from_millis(250);

/// How many segments of a stripe move at a time, under its lock. Each takes about a microsecond.
const MOVED_SEGMENTS_MAX: usize = 8;

/// Memory that the reaper frees by dropping it, which would hold up a worker.
#[expect(dead_code, reason = "it is only ever dropped")]
enum ReaperJob {
    /// Large values.
    Values(Vec<stripe::DiscardedValue>),
    /// All contents of a flushed stripe.
    Stripe(Box<Stripe>),
}

pub struct Store {
    pub(super) cells: Box<[StripeCell; STRIPES]>,
    pub(super) prefetch_hints: PrefetchHints,
    hasher: KeyHasher,
    /// Maps logical to physical databases, and back. `SWAPDB` changes both, under the barrier.
    databases: [AtomicU16; DATABASES_MAX],
    logical: [AtomicU16; DATABASES_MAX],
    eviction: AtomicU8,
    lfu: [AtomicU32; 2],
    pub(super) memory_limit: MemoryLimit,
    pub(super) key_count: KeyCount,
    pub(super) load_times: Arc<LoadTimes>,
    reaper: SyncSender<ReaperJob>,
    listener: OnceLock<Box<dyn KeyChangeListener>>,
    pub(super) marks: OnceLock<Arc<ChangeMarks>>,
    is_replica: AtomicBool,
    /// The number of values that were sent to the reaper.
    lazily_freed: AtomicU64,
    /// Whether a snapshot is in progress.
    pub(super) snapshotting: AtomicBool,
    pub(super) uncollected: Arc<UncollectedBytes>,
    /// The number of snapshots since the start.
    pub(super) snapshots: AtomicU32,
    /// Key prefixes with their own usage counts and limits.
    pub(super) tenants: Mutex<Option<Arc<Tenants>>>,
    pub(super) pending_prefixes: PendingPrefixes,
    /// Sampled requests, expiries and evictions.
    pub activity: Arc<KeyActivity>,
    /// Stripes that were flushed before the snapshot in progress had captured them.
    pub(super) flushed: Mutex<Vec<Stripe>>,
}

/// Sums over all stripes.
#[derive(Clone, Default, Debug)]
pub struct Totals {
    pub counters: StripeCounters,
    /// Bytes of tables, queues, ghosts and wheels.
    pub index_bytes: usize,
    /// Bytes of records, buffers and collections.
    pub live_bytes: usize,
    /// All bytes, holes included.
    pub used_bytes: usize,
    /// Keys, and keys with an expiry, by database: all usual ones, and the others up to the last that has records.
    pub keys: Vec<usize>,
    pub expiring: Vec<usize>,
    /// Hashes in which a field has an expiry, by database.
    pub with_expiring_fields: Vec<usize>,
    /// The fields of hashes that were removed because they had expired.
    pub expired_fields: u64,
}

impl Totals {
    /// The databases with keys, in ascending order.
    pub fn filled_databases(&self) -> Vec<usize> {
        (0..self.keys.len()).filter(|db| self.keys[*db] > 0).collect()
    }
}

impl Store {
    pub fn new(options: StoreOptions) -> Store {
        Store::with_hasher(options, KeyHasher::random())
    }

    /// A store with a given hasher: that of earlier change marks, or one with which tests see the same order of keys in each run.
    pub fn with_hasher(options: StoreOptions, hasher: KeyHasher) -> Store {
        let pool = Arc::new(Pool::new(options.page_bytes));
        let (reaper, discarded) = sync_channel(REAPER_QUEUE_MAX);
        std::thread::Builder::new()
            .name("larder-reaper".into())
            .spawn({
                let pool = pool.clone();
                move || reap(&discarded, &pool)
            })
            .expect("a thread can be started when the node starts");
        let family = options.eviction.family();
        let load_times = Arc::<LoadTimes>::default();
        let activity = Arc::<KeyActivity>::default();
        let stripe =
            |number| Stripe::new(number, hasher.clone(), pool.clone(), load_times.clone(), activity.clone(), family);
        let cell = |number| StripeCell::new(stripe(number as u8));
        let cells = (0..STRIPES).map(cell).collect::<Box<[StripeCell]>>().try_into();
        Store {
            cells: cells.unwrap_or_else(|_| unreachable!("there are as many cells as stripes")),
            prefetch_hints: PrefetchHints::default(),
            hasher: hasher.clone(),
            databases: std::array::from_fn(|number| AtomicU16::new(number as u16)),
            logical: std::array::from_fn(|number| AtomicU16::new(number as u16)),
            eviction: AtomicU8::new(options.eviction as u8),
            lfu: [AtomicU32::new(options.lfu_log_factor), AtomicU32::new(options.lfu_decay_minutes)],
            memory_limit: MemoryLimit::new(options.memory_max, options.samples),
            key_count: KeyCount::default(),
            load_times,
            reaper,
            listener: OnceLock::new(),
            marks: OnceLock::new(),
            is_replica: AtomicBool::new(false),
            lazily_freed: AtomicU64::new(0),
            snapshotting: AtomicBool::new(false),
            uncollected: Arc::default(),
            snapshots: AtomicU32::new(0),
            tenants: Mutex::default(),
            pending_prefixes: PendingPrefixes::default(),
            activity,
            flushed: Mutex::default(),
        }
    }

    /// Sets the listener for changes of keys. Panics if there is one already.
    pub fn set_listener(&self, listener: Box<dyn KeyChangeListener>) {
        assert!(self.listener.set(listener).is_ok(), "a store has one listener");
    }

    /// Turns reports of all changes on or off. The caller holds the barrier, or no stripe.
    pub fn report_all_changes(&self, on: bool) {
        self.each_stripe(|stripe| stripe.reported.set(ReportedChanges::ALL_KEYS, on));
    }

    /// Turns reports of changes in one stripe on or off. `decide` runs under its lock, so its answer is up to date.
    pub fn report_stripe_changes(&self, number: usize, decide: impl FnOnce() -> bool) {
        self.with_stripe(number, |stripe| stripe.reported.set(ReportedChanges::SOME_KEYS, decide()));
    }

    /// The logical number of a physical database: the inverse of [`Store::database`].
    pub fn logical(&self, physical: usize) -> usize {
        self.logical[physical].load(Relaxed).into()
    }

    /// The logical number of each physical database.
    pub fn logical_numbers(&self) -> Arc<[u16]> {
        self.logical.iter().map(|number| number.load(Relaxed)).collect()
    }

    /// The slot and hash of a key.
    #[inline]
    pub fn place(&self, key: &[u8]) -> KeyPlace {
        self.hasher.place(key)
    }

    pub fn hasher(&self) -> KeyHasher {
        self.hasher.clone()
    }

    /// The key with its slot and hash.
    #[inline]
    pub fn key<'k>(&self, bytes: &'k [u8]) -> Key<'k> {
        Key { bytes, place: self.place(bytes) }
    }

    /// The context for commands that run now, with the policies in force.
    pub fn context(&self, ms: u64) -> AccessContext {
        let eviction = self.eviction();
        AccessContext {
            now_ms: ms,
            client_id: 0,
            eviction,
            lfu_log_factor: self.lfu[0].load(Relaxed),
            lfu_decay_minutes: self.lfu[1].load(Relaxed),
            no_touch: eviction.ignores_reads(),
            sample_weight: 0,
            expiry_mode: if self.is_replica() { ExpiryMode::ReplicaRead } else { ExpiryMode::Authoritative },
            lists_negatives: false,
            pin_owner: PinOwner::NONE,
        }
    }

    /// Sets whether the node is a replica, whose primary decides on expiry and eviction. The caller holds the barrier.
    pub fn set_replica(&self, is_replica: bool) {
        self.is_replica.store(is_replica, Relaxed);
    }

    /// Sets whether a slot is being imported, so that its old owner decides on expiry. The caller holds no stripe.
    pub fn set_importing(&self, slot: u16, is_on: bool) {
        let slot = usize::from(slot);
        self.with_stripe(slot / SLOTS_PER_STRIPE, |stripe| stripe.set_importing(slot % SLOTS_PER_STRIPE, is_on));
    }

    /// Whether the node is a replica.
    #[inline]
    pub fn is_replica(&self) -> bool {
        self.is_replica.load(Relaxed)
    }

    /// Turns reports of expiry and eviction on or off. The caller holds the barrier.
    pub fn report_expiry_and_eviction(&self, on: bool) {
        self.each_stripe(|stripe| stripe.reported.set(ReportedChanges::EXPIRY_AND_EVICTION, on));
    }

    pub fn eviction(&self) -> Eviction {
        Eviction::ALL[self.eviction.load(Relaxed) as usize]
    }

    /// The physical number of a logical database.
    #[inline]
    pub fn database(&self, number: usize) -> usize {
        self.databases[number].load(Relaxed) as usize
    }

    /// Reads a string in place if `is_wanted` agrees, and counts a hit or a miss.
    ///
    /// Returns `None`, without effect, if `is_wanted` declines or the key needs the general path. That is so if it has
    /// expired, may be invalidated, is compressed, or is not a string.
    #[inline(always)]
    pub fn view(
        &self,
        db: usize,
        (key, hint): (Key<'_>, RecordHint),
        context: AccessContext,
        is_wanted: impl FnOnce(Option<CacheEntry<'_>>) -> bool,
    ) -> Option<StringView<'_>> {
        let mut stripe = self.cells[key.place.stripe()].lock();
        let found = stripe.get_simple(self.database(db), key, hint, context, is_wanted)?;
        if !context.no_touch {
            self.memory_limit.watch_read(key.place.hash, found);
        }
        let at = found.map(CacheEntry::address);
        Some(StringView { stripe, at, key_len: key.bytes.len() })
    }

    /// Overwrites a string with another one of the same length.
    ///
    /// Returns `false`, without effect, if the general path is needed. That is so if the key is missing, has an expiry
    /// or tags, if its changes are reported, or if memory is short.
    #[inline]
    pub fn set_in_place(
        &self,
        db: usize,
        (key, hint): (Key<'_>, RecordHint),
        value: &[u8],
        context: AccessContext,
    ) -> bool {
        !self.memory_limit.is_near_limit_for(key.bytes.len() + value.len())
            && self.cells[key.place.stripe()].lock().set_in_place(self.database(db), key, hint, value, context)
    }

    /// Locks the stripe of one key.
    #[inline]
    pub fn lock_one(&self, stripe: usize, db: usize, context: AccessContext) -> LockedKeys<'_> {
        LockedKeys::new(self, LockedStripes::one(&self.cells, stripe), db, context)
    }

    /// Like [`Store::lock_one`], for a command that had no effect yet. If a slow script holds the stripe for too long,
    /// it unwinds with [`LockWaitAborted`](super::LockWaitAborted).
    #[inline]
    pub fn lock_one_or_give_up(&self, stripe: usize, db: usize, context: AccessContext) -> LockedKeys<'_> {
        LockedKeys::new(self, LockedStripes::one_or_give_up(&self.cells, stripe), db, context)
    }

    /// Like [`Store::lock`], for a command that had no effect yet. `None` if a slow script holds a stripe too long.
    pub fn lock_or_give_up<'a>(
        &'a self,
        stripes: &'a StripeSet,
        db: usize,
        context: AccessContext,
    ) -> Option<LockedKeys<'a>> {
        LockedStripes::several_or_give_up(&self.cells, stripes).map(|held| LockedKeys::new(self, held, db, context))
    }

    /// Locks several stripes.
    pub fn lock<'a>(&'a self, stripes: &'a StripeSet, db: usize, context: AccessContext) -> LockedKeys<'a> {
        LockedKeys::new(self, LockedStripes::several(&self.cells, stripes), db, context)
    }

    /// Locks nothing, for commands without keys.
    #[inline]
    pub fn lock_none(&self, db: usize, context: AccessContext) -> LockedKeys<'_> {
        LockedKeys::new(self, LockedStripes::none(&self.cells), db, context)
    }

    /// The numbers of all stripes.
    pub fn stripes(&self) -> Range<usize> {
        0..STRIPES
    }

    /// Calls `visit` for each stripe, one locked at a time.
    pub fn each_stripe(&self, mut visit: impl FnMut(&mut Stripe)) {
        (0..STRIPES).for_each(|number| self.with_stripe(number, &mut visit));
    }

    /// Calls `visit` for one stripe, then updates the memory accounting and reports changes.
    pub fn with_stripe<R>(&self, number: usize, visit: impl FnOnce(&mut Stripe) -> R) -> R {
        let mut held = LockedStripes::one(&self.cells, number);
        let result = visit(held.stripe_mut(number));
        self.update_accounting(held.stripe_mut(number));
        self.notify_listener(held.stripe_mut(number), number, 0);
        result
    }

    /// Reads one stripe under its lock.
    #[inline]
    pub(super) fn read_stripe<R>(&self, number: usize, read: impl FnOnce(&Stripe) -> R) -> R {
        read(LockedStripes::one(&self.cells, number).stripe(number))
    }

    /// Deletes the value of a key if it is past its TTL. The caller does not hold its stripe.
    pub fn remove_stale(&self, db: usize, key: Key<'_>, context: AccessContext) {
        let db = self.database(db);
        self.with_stripe(key.place.stripe(), |stripe| {
            if stripe.peek(db, key, context).is_none() {
                stripe.remove_stale(db, key, context);
            }
        });
    }

    /// Like [`LockedKeys::open_load`], for a thread that must not wait for a slow command. The load is then left out.
    pub fn try_open_load(&self, db: usize, key: Key<'_>, rule: MissRule, load: OpenLoad) {
        const ATTEMPTS: usize = 1000;
        for _ in 0..ATTEMPTS {
            if let Some(mut stripe) = self.cells[key.place.stripe()].try_lock() {
                return stripe.open_misses.get_or_new(self.database(db), key.place, load.since_ms).open(rule, load);
            }
            std::thread::yield_now();
        }
    }

    /// Stores the replication offset of a write to a stripe. The caller holds its lock.
    #[inline]
    pub fn set_replication_offset(&self, number: usize, offset: u64) {
        self.cells[number].replication_offset.store(offset, Relaxed);
    }

    /// The highest replication offset of any write to these stripes. After their locks were held, it covers at least
    /// all that was read there.
    pub fn replication_offset(&self, numbers: impl Iterator<Item = usize>) -> u64 {
        numbers.map(|number| self.cells[number].replication_offset.load(Relaxed)).max().unwrap_or(0)
    }

    /// Resets the offsets, because another replication stream begins. The caller holds the barrier.
    pub fn reset_replication_offsets(&self) {
        self.cells.iter().for_each(|cell| cell.replication_offset.store(0, Relaxed));
    }

    /// Sums over all stripes, which are locked one after the other.
    pub fn totals(&self) -> Totals {
        let shared_bytes = self.pending_prefixes.bytes();
        let mut totals = Totals {
            keys: vec![0; DATABASES_USUAL],
            expiring: vec![0; DATABASES_USUAL],
            with_expiring_fields: vec![0; DATABASES_USUAL],
            index_bytes: shared_bytes,
            ..Totals::default()
        };
        let mut counts = Vec::new();
        for number in 0..STRIPES {
            let mut held = LockedStripes::one(&self.cells, number);
            let stripe = held.stripe_mut(number);
            let counters = stripe.counters;
            totals.counters.hits += counters.hits;
            totals.counters.misses += counters.misses;
            totals.counters.expired += counters.expired;
            totals.counters.evicted += counters.evicted;
            totals.counters.invalidated += counters.invalidated;
            totals.counters.changes += counters.changes;
            totals.expired_fields += stripe.expired_fields;
            // Every change is accounted before its stripe is unlocked, which spares a visit to each index.
            debug_assert_eq!(stripe.accounted_bytes as usize, stripe.used_bytes());
            totals.index_bytes += (stripe.accounted_bytes as usize).saturating_sub(stripe.data_bytes());
            totals.live_bytes += stripe.live_bytes();
            totals.used_bytes += stripe.data_bytes();
            stripe.add_key_counts(&mut counts);
        }
        for (physical, counts) in counts.into_iter().enumerate().filter(|(_, counts)| counts.records > 0) {
            let db = self.logical(physical);
            let sums = [
                (&mut totals.keys, counts.keys),
                (&mut totals.expiring, counts.expiring),
                (&mut totals.with_expiring_fields, counts.with_expiring_fields),
            ];
            for (by_database, sum) in sums {
                by_database.resize(by_database.len().max(db + 1), 0);
                by_database[db] = sum;
            }
        }
        totals.used_bytes += totals.index_bytes;
        totals
    }

    /// The number of values that were freed in the background, because that could take long.
    pub fn lazily_freed(&self) -> u64 {
        self.lazily_freed.load(Relaxed)
    }

    /// Resets the statistics of all stripes.
    pub fn reset_counters(&self) {
        self.lazily_freed.store(0, Relaxed);
        self.each_stripe(|stripe| {
            let changes = stripe.counters.changes;
            stripe.counters = StripeCounters { changes, ..StripeCounters::default() };
            stripe.expired_fields = 0;
            stripe.take_new_hits();
            stripe.forget_open_misses(&|_| true);
        });
        self.load_times.reset_totals();
        self.activity.reset();
    }

    /// The bytes that the store uses.
    pub fn used_bytes(&self) -> u64 {
        self.memory_limit.used_bytes()
    }

    /// Swaps the contents of two databases. The caller holds the barrier.
    pub fn swap_databases(&self, one: usize, other: usize) {
        let (a, b) = (self.database(one), self.database(other));
        self.databases[one].store(b as u16, Relaxed);
        self.databases[other].store(a as u16, Relaxed);
        self.logical[b].store(one as u16, Relaxed);
        self.logical[a].store(other as u16, Relaxed);
        if let Some(marks) = self.marks.get() {
            for (physical, logical) in [(b, one), (a, other)] {
                marks.set_logical(physical, logical);
                marks.mark_group(physical, MarkedGroup::Database);
            }
        }
    }

    /// Whether a long command holds a stripe. Waits some milliseconds to find out.
    pub fn stays_locked(&self, number: usize) -> bool {
        self.cells[number].stays_locked()
    }

    /// Whether [`Store::sweep`] or [`Store::compact`] has something to do in a stripe, or [`Store::expire`] if `expires`
    /// is set. This costs much less than calling them.
    pub fn has_background_work(&self, number: usize, context: AccessContext, expires: bool) -> bool {
        let expires_at_ms = (expires && context.is_authoritative()).then_some(context.now_ms);
        self.pending_prefixes.has_completed()
            || self.with_stripe(number, |stripe| stripe.has_background_work(expires_at_ms))
    }

    /// Deletes expired keys of one stripe, about `keys_max` at most. Returns whether more are due. A replica deletes only
    /// those whose expiry one of its own clients has set.
    pub fn expire(&self, number: usize, context: AccessContext, keys_max: usize) -> bool {
        if context.is_authoritative() {
            return self.with_stripe(number, |stripe| stripe.expire(context, keys_max));
        }
        self.is_replica() && self.with_stripe(number, |stripe| stripe.expire_local(context, keys_max))
    }

    /// The part of the memory limit that is kept free, because more is resident than the store counts.
    pub fn overhead_reserve_bytes(&self) -> u64 {
        self.memory_limit.overhead_reserve()
    }

    // --- settings that change at run time

    /// The memory limit in bytes, 0 for none.
    pub fn memory_max(&self) -> u64 {
        self.memory_limit.memory_max()
    }

    /// The bytes of negative entries that a stripe may hold.
    pub(super) fn negatives_max(&self) -> usize {
        match self.memory_max() {
            0 => usize::MAX,
            max => max as usize / STRIPES / NEGATIVES_SHARE,
        }
    }

    /// Changes the memory limit. If the store is larger, later commands and background work evict the excess.
    pub fn set_memory_max(&self, bytes: u64) {
        self.memory_limit.set_memory_max(bytes);
    }

    pub fn set_samples(&self, samples: u32) {
        self.memory_limit.set_samples(samples);
    }

    pub fn set_lfu(&self, log_factor: u32, decay_minutes: u32) {
        self.lfu[0].store(log_factor, Relaxed);
        self.lfu[1].store(decay_minutes, Relaxed);
    }

    /// Changes the eviction policy. If the new one uses the header bits differently, or may evict records that are
    /// parked, all records are updated, which takes a while with many keys. The caller holds the barrier.
    pub fn set_eviction(&self, eviction: Eviction, ms: u64) {
        let old = self.eviction();
        self.eviction.store(eviction as u8, Relaxed);
        if old.family() != eviction.family() || old == Eviction::Larder && eviction != old {
            let context = self.context(ms);
            self.each_stripe(|stripe| stripe.change_family(context));
        }
    }

    // --- the store as a whole

    /// The number of keys in a database, including expired ones that are not deleted yet.
    pub fn keys(&self, db: usize) -> usize {
        let physical = self.database(db);
        (0..STRIPES).map(|number| self.read_stripe(number, |stripe| stripe.visible_keys(physical))).sum()
    }

    /// Says how many keys a database is about to get, so that its tables grow in fewer steps. 0 ends that. If fewer keys come,
    /// a table is at most four times as large as it need be.
    pub fn expect_keys(&self, keys: u64) {
        let lines = table::expected_lines((keys / (STRIPES * SLOTS_PER_STRIPE) as u64).min(u32::MAX.into()) as u32);
        self.each_stripe(|stripe| stripe.lines.expected_lines = lines);
    }

    /// Whether any database but this one has keys.
    pub fn has_keys_beside(&self, db: Option<usize>) -> bool {
        let physical = db.map(|db| self.database(db));
        let has_keys = |stripe: &Stripe| {
            stripe.filled_databases().any(|other| Some(other) != physical && stripe.visible_keys(other) > 0)
        };
        self.memory_limit.filled.iter().any(|number| self.read_stripe(number, has_keys))
    }

    /// Whether any database has a value that is not a string.
    pub fn has_collections(&self) -> bool {
        (0..STRIPES).any(|number| self.read_stripe(number, |stripe| stripe.collections > 0))
    }

    /// Deletes every key of a database. The caller holds the barrier.
    pub fn flush(&self, db: usize) {
        self.activity.count_flush();
        let physical = self.database(db);
        for number in 0..STRIPES {
            let old = self.with_stripe(number, |stripe| {
                if !stripe.holds_only(physical) {
                    stripe.flush(physical);
                    return None;
                }
                // A stripe whose keys were deleted one by one still holds their tables.
                (stripe.used_bytes() > 0).then(|| Box::new(stripe.replace()))
            });
            self.discard(old);
        }
        if let Some(marks) = self.marks.get() {
            marks.mark_group(physical, MarkedGroup::Database);
        }
    }

    /// Deletes every key of every database. The caller holds the barrier. Takes constant time, because another thread
    /// frees the memory.
    pub fn flush_all(&self) {
        self.activity.count_flush();
        for number in 0..STRIPES {
            let old = self.with_stripe(number, |stripe| (stripe.used_bytes() > 0).then(|| Box::new(stripe.replace())));
            self.discard(old);
        }
        if let Some(marks) = self.marks.get() {
            marks.mark_everything();
        }
    }

    /// Passes the recorded changes of a stripe to the listener.
    #[inline]
    pub(super) fn notify_listener(&self, stripe: &mut Stripe, number: usize, by: u64) {
        if !stripe.pending_changes.is_empty() {
            self.deliver_changes(stripe, number, by);
        }
    }

    #[cold]
    fn deliver_changes(&self, stripe: &mut Stripe, number: usize, by: u64) {
        if let Some(listener) = self.listener.get() {
            listener.keys_changed(number, by, &mut stripe.pending_changes);
        }
        stripe.pending_changes.clear();
    }

    pub(super) fn discard(&self, stripe: Option<Box<Stripe>>) {
        if let Some(stripe) = stripe {
            self.lazily_freed.fetch_add(stripe.all_keys() as u64, Relaxed);
            if stripe.has_snapshot() {
                return self.flushed.lock().push(*stripe);
            }
            // If that is cheaper than waking the reaper, or if its queue is full, the stripe is dropped here.
            if !stripe.is_cheap_to_drop() {
                let _ = self.reaper.try_send(ReaperJob::Stripe(stripe));
            }
        }
    }

    /// The mean remaining TTL of a database in milliseconds, from a sample. 0 if the sample has no key with an expiry.
    pub fn mean_ttl_ms(&self, db: usize, now_ms: u64) -> u64 {
        const SAMPLES: u64 = 16;
        const LINES_MAX: usize = 64;
        let physical = self.database(db);
        let (mut sum_ms, mut count, mut lines) = (0, 0, 0);
        let first = random() as usize % STRIPES;
        for number in (first..STRIPES).chain(0..first) {
            let held = LockedStripes::one(&self.cells, number);
            let stripe = held.stripe(number);
            // The lines of one stripe are fetched together.
            let drawn: [_; 4] = std::array::from_fn(|line| {
                let table = stripe.random_table(physical, random()).filter(|_| line < stripe.expiring(physical))?;
                let choice = random();
                table.prefetch_line(choice);
                Some((table, choice))
            });
            for (table, choice) in drawn.into_iter().flatten() {
                lines += 1;
                table.sample_line(choice, |found| {
                    let expiry = stripe.entry(found).expiry();
                    sum_ms += expiry.map_or(0, |expiry| expiry.saturating_sub(now_ms));
                    count += u64::from(expiry.is_some());
                });
            }
            if count >= SAMPLES || lines >= LINES_MAX {
                break;
            }
        }
        u64::checked_div(sum_ms, count).unwrap_or(0)
    }

    /// Compacts a stripe if holes take up much of its memory, and releases up to one segment, or moves a few to shared
    /// pages. Returns whether it did.
    pub fn compact(&self, number: usize) -> bool {
        self.with_stripe(number, |stripe| {
            stripe.arena.is_sparse() && stripe.release_segment() || stripe.arena.share_pages(MOVED_SEGMENTS_MAX)
        })
    }

    /// Compacts all stripes as far as it pays.
    pub fn compact_all(&self) {
        for number in 0..STRIPES {
            while self.compact(number) {}
        }
    }

    pub(super) fn cells(&self) -> &[StripeCell; STRIPES] {
        &self.cells
    }

    /// Updates the node's memory accounting after a change in a stripe, and sends large discarded values to the reaper.
    pub(super) fn update_accounting(&self, stripe: &mut Stripe) {
        stripe.has_shrunk = false;
        self.memory_limit.update_filled(stripe);
        self.key_count.check(stripe);
        let now = stripe.used_bytes() as i64;
        if now != stripe.accounted_bytes {
            let growth = now - stripe.accounted_bytes;
            stripe.accounted_bytes = now;
            let reserve = stripe.reserved_bytes() as i64;
            let shares = &mut stripe.tenant_shares;
            let reserve_before = stripe.accounted_reserve + shares.overdraft_bytes;
            shares.note_growth(growth + reserve - reserve_before);
            if shares.is_overdrawing {
                self.memory_limit.add_overdraft(growth);
            } else {
                self.memory_limit.add_used(growth);
            }
            self.set_reserve(stripe, reserve);
        }
        if stripe.compression.unreported_bytes > 0 {
            let bytes = std::mem::take(&mut stripe.compression.unreported_bytes);
            self.memory_limit.turn.count_written(bytes, self.memory_max());
        }
        if !stripe.discarded.is_empty() {
            let values = std::mem::take(&mut stripe.discarded);
            self.lazily_freed.fetch_add(values.len() as u64, Relaxed);
            // If the queue is full, the values are dropped here.
            let _ = self.reaper.try_send(ReaperJob::Values(values));
        }
    }
}

/// A string, or a missing key, read in place. The stripe stays locked for as long as this lives.
pub struct StringView<'a> {
    stripe: StripeGuard<'a>,
    at: Option<NonNull<u8>>,
    key_len: usize,
}

impl StringView<'_> {
    /// The string, if it is inside the record, as most are.
    #[inline(always)]
    pub fn bytes(&self) -> Option<&[u8]> {
        record::inline_value(self.at?, self.key_len)
    }

    /// The string.
    pub fn value(&self) -> Option<ValueRef<'_>> {
        self.at.map(|at| record::value(at, &self.stripe.arena))
    }

    /// The flags that memcached clients see with the value. `db` is the number that clients use.
    #[inline]
    pub fn memcached_flags(&self, store: &Store, db: usize, place: KeyPlace) -> u32 {
        self.stripe.memcached_meta(store.database(db), place).flags
    }

    /// See [`CacheEntry::long`].
    #[inline(always)]
    pub fn long(&self) -> Option<LongString> {
        record::long(self.at?)
    }
}

/// Frees large values, returns free memory to the system, and turns full slabs into huge pages, until the store is
/// dropped.
///
/// Huge pages wait while the pool grows fast. Making them copies each slab, which competes with the writes for the CPU
/// and delays their page faults.
fn reap(discarded: &Receiver<ReaperJob>, pool: &Pool) {
    let mut trimmed = Instant::now();
    loop {
        match discarded.recv_timeout(REAPER_PAUSE) {
            Ok(discarded) => drop(discarded),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if trimmed.elapsed() >= TRIM_INTERVAL {
            pool.trim();
            trimmed = Instant::now();
            while !pool.is_growing() && pool.collapse_next_slab() {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::NewValue;

    fn set(store: &Store, db: usize, name: &str) {
        let key = store.key(name.as_bytes());
        store.lock_one(key.place.stripe(), db, store.context(1)).set(key, NewValue::Set(b"value"), None);
    }

    #[test]
    fn all_databases_can_have_keys_and_give_their_memory_back() {
        let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
        (0..DATABASES_MAX).rev().for_each(|db| set(&store, db, "key"));
        assert_eq!(store.totals().keys, [1; DATABASES_MAX]);
        let (full, key) = (store.used_bytes(), store.key(b"key"));
        for db in 1..DATABASES_MAX {
            assert!(store.lock_one(key.place.stripe(), db, store.context(1)).remove(key), "database {db}");
        }
        assert_eq!(store.totals().filled_databases(), [0]);
        assert!(store.used_bytes() < full / 4, "{} of {full} bytes", store.used_bytes());
    }

    #[test]
    fn eviction_reaches_all_databases() {
        for eviction in [Eviction::AllkeysLarder, Eviction::AllkeysRandom] {
            let options = StoreOptions { memory_max: 3 << 20, eviction, ..StoreOptions::default() };
            let store = Store::with_hasher(options, KeyHasher::seeded(1));
            let databases = || (0..DATABASES_MAX).step_by(50);
            for n in 0..5_000 {
                // Records of about the same size, since smaller ones are preferred.
                databases().for_each(|db| set(&store, db, &format!("{{tag}}{n:020}:{db:04}")));
            }
            let totals = store.totals();
            let counts: Vec<usize> = databases().map(|db| totals.keys[db]).collect();
            assert!(counts.iter().all(|count| (1..5_000).contains(count)), "{eviction:?}: {counts:?}");
        }
    }

    #[test]
    fn a_flush_frees_the_tables_of_deleted_keys() {
        let flushes: [fn(&Store); 2] = [|store| store.flush(3), Store::flush_all];
        for flush in flushes {
            let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
            for n in 0..1000u32 {
                let name = n.to_string();
                let key = store.key(name.as_bytes());
                let mut keys = store.lock_one(key.place.stripe(), 3, store.context(1));
                keys.set(key, NewValue::Set(b"value"), Some(5_000));
                keys.remove(key);
            }
            assert_eq!(store.keys(3), 0);
            assert!(store.used_bytes() > 100_000);
            flush(&store);
            assert_eq!(store.used_bytes(), 0);
        }
    }

    #[test]
    fn keys_of_an_imported_slot_expire_only_after_the_import() {
        let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
        let key = store.key(b"key");
        let stripe = key.place.stripe();
        store.set_importing(key.place.slot, true);
        set(&store, 0, "key");
        store.flush_all();
        store.lock_one(stripe, 0, store.context(1)).set(key, NewValue::Set(b"value"), Some(20_000));
        for now_ms in [17_000, 21_000, 22_000] {
            while store.expire(stripe, store.context(now_ms), 8) {}
        }
        assert_eq!(store.random_key(0, store.context(22_000)), None);
        store.remove_stale(0, key, store.context(22_000));
        assert_eq!(store.keys(0), 1);
        store.set_importing(key.place.slot, false);
        while store.expire(stripe, store.context(23_000), 8) {}
        assert_eq!(store.keys(0), 0);
    }
}
