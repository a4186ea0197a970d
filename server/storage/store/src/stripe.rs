//! A stripe: the records of 64 neighbouring slots with their indexes and counters, behind one lock.

pub use super::access_context::{AccessContext, ExpiryMode};
use super::arena::{Arena, BlockRef, NIL, RecordHint};
use super::change_marks::ChangeMarks;
use super::compressed_value::is_compressed;
use super::evict::ghost::Ghost;
use super::evict::load_cost::LoadCost;
use super::evict::queues::Queues;
use super::hash::{KeyHasher, KeyPlace, SLOTS_PER_STRIPE};
use super::header::{BlockKind, CLOCK_STEP_MS, Header, SHORT_DB_MAX};
use super::key_activity::KeyActivity;
use super::key_changes::{KeyChange, ReportedChanges};
use super::key_count::CountedKeys;
use super::line_allocator::LineAllocator;
use super::load_times::LoadTimes;
use super::long_string::LongString;
use super::open_misses::{MissReader, OpenMisses};
use super::pages::Pool;
use super::pieces;
use super::pinned_keys::PinnedKeys;
use super::policy::{PolicyFamily, lfu, lru, steps_since};
use super::record::{self, ValueRef};
use super::table::{self, SlotTable, TablePosition};
use super::wheel::Wheel;
use compression::CompressionSchedule;
use databases::{Databases, Db};
use hidden_records::NegativeEntries;
use invalidation::InvalidationState;
use larder_base::number::parse_i64;
use larder_types::object::Object;
use larder_types::shared_vec::SharedBox;
use larder_types::stream::ConsumerGroup;
use local_expiry::LocalExpiries;
pub use miss_watch::MissCause;
use miss_watch::MissWatch;
use prefetch::{EvictionHints, InsertHints};
use snapshot::StripeSnapshot;
use std::collections::BTreeSet;
use std::mem::offset_of;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::Arc;
use tenant_usage::TenantShares;

mod chain;
pub(super) mod compression;
mod databases;
mod edit;
mod eviction;
mod expiry;
mod heat;
mod hidden_records;
mod invalidation;
mod local_expiry;
mod miss_watch;
mod prefetch;
mod rekey;
pub(super) mod relocation;
mod reports;
mod snapshot;
mod tenant_usage;
mod visit;
mod write;

/// The most databases. The store has all of them, and those without keys cost nothing.
pub const DATABASES_MAX: usize = 1024;

/// The number of databases that servers have by default. These are found without a search.
pub const DATABASES_USUAL: usize = 16;

/// A key with its slot and hash.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    pub bytes: &'a [u8],
    pub place: KeyPlace,
}

/// Statistics of a stripe since the node started. The first two are those that most commands update.
#[derive(Clone, Copy, Default, Debug)]
#[repr(C)]
pub struct StripeCounters {
    pub hits: u64,
    /// Changes of keys, for `rdb_changes_since_last_save`.
    pub changes: u64,
    pub misses: u64,
    pub expired: u64,
    pub evicted: u64,
    /// Keys that were invalidated by a tag or a prefix.
    pub invalidated: u64,
}

/// The order of the fields keeps those of every look-up on two cache lines: the first `HEAD_BYTES` after the
/// [lock](super::lock::StripeCell), and `LOOKUP_FIELDS`. Those of an insert are in `INSERT_FIELDS`.
#[repr(C)]
pub struct Stripe {
    /// Whether a record was deleted or made stale since the last accounting. Even a read may do that.
    pub(super) has_shrunk: bool,
    /// The meaning of the policy bits in the headers.
    family: PolicyFamily,
    /// Which changes are reported.
    pub(super) reported: ReportedChanges,
    /// Records of this era need no capture by the current snapshot; see [`super::snapshot`].
    era: bool,
    pub(super) number: u8,
    /// Labels of keys, and pending invalidations.
    invalidation: InvalidationState,
    pub counters: StripeCounters,
    db_bytes: usize,
    heap_bytes: usize,
    pub(super) arena: Arena,
    dbs: Databases,
    /// Changes that were not passed to the listener yet.
    pub(super) pending_changes: Vec<KeyChange>,
    pub(super) hasher: KeyHasher,
    /// The first piece of a value whose record is not written yet, or [`NIL`].
    chain: BlockRef,
    wheel: Wheel,
    local_expiries: LocalExpiries,
    pub(super) queues: Queues,
    pub(super) ghost: Ghost,
    /// A bit for each slot whose queue entries may have short hashes of both lengths.
    split: u64,
    pub(super) lines: LineAllocator,
    /// The bytes that the node's accounting has for this stripe.
    pub(super) accounted_bytes: i64,
    /// The bytes that the accounting reserves for the ghost of this stripe.
    pub(super) accounted_reserve: i64,
    pub(super) counted: Option<CountedKeys>,
    /// Values that would take too long to free under the lock.
    pub(super) discarded: Vec<DiscardedValue>,
    negatives: NegativeEntries,
    pub(super) tenant_shares: TenantShares,
    /// Receives sampled reads, expiries and evictions.
    pub(super) activity: Arc<KeyActivity>,
    /// The snapshot in progress, if it has not passed this stripe yet.
    snapshot: Option<Box<StripeSnapshot>>,
    /// The load times of the node.
    load_times: Arc<LoadTimes>,
    /// The hits that [`Stripe::take_new_hits`] has returned.
    hits_taken: u64,
    /// The records that hold a collection, in all databases.
    pub(super) collections: usize,
    pub(super) compression: CompressionSchedule,
    /// The fields of hashes that were removed because they had expired.
    pub(super) expired_fields: u64,
    /// A bit for each slot that is being imported.
    importing: u64,
    /// The keys that were evicted from these slots, with their databases.
    evicted_imports: BTreeSet<(usize, Box<[u8]>)>,
    insert_hints: InsertHints,
    miss_watch: MissWatch,
    pub(super) open_misses: OpenMisses,
    pub(super) marks: Option<Arc<ChangeMarks>>,
    pub(super) pinned: PinnedKeys,
    eviction_hints: EvictionHints,
    /// The bytes of evicted records that the node's count of turnovers still lacks.
    pub(super) unreported_evicted_bytes: u64,
}

const _: () = assert!(super::hash::STRIPES <= 1 << u8::BITS, "the number of a stripe is one byte");

/// Bytes at the start of a stripe that every look-up reads.
pub(super) const HEAD_BYTES: usize = offset_of!(Stripe, counters) + offset_of!(StripeCounters, misses);

/// The fields that lead a look-up to its record: the end of the arena, and the first database.
pub(super) const LOOKUP_FIELDS: Range<usize> = {
    let databases = offset_of!(Stripe, dbs);
    offset_of!(Stripe, arena) + Arena::LOOKUP_FIELDS..databases + size_of::<usize>()
};

/// The ranges of fields that an insert touches, besides those of a look-up.
pub(super) const INSERT_FIELDS: [Range<usize>; 2] = [
    offset_of!(Stripe, db_bytes)..offset_of!(Stripe, arena),
    offset_of!(Stripe, arena) + Arena::ALLOCATION_FIELDS..offset_of!(Stripe, open_misses) + OpenMisses::HOT_BYTES,
];

/// The fields that an eviction touches, besides those of an insert.
pub(super) const EVICTION_FIELDS: Range<usize> = offset_of!(Stripe, eviction_hints)..size_of::<Stripe>();

/// Buffers of at least this size are freed by the reaper, since unmapping their pages may take a millisecond. For
/// smaller ones, waking the reaper would cost more than it saves.
pub const DISCARD_MIN: usize = 4 << 20;

/// Collections of at least this size are freed by the reaper, since they may consist of thousands of small blocks.
const DISCARD_OBJECT_MIN: usize = 16 * 1024;

/// A deleted value that the reaper frees by dropping it.
#[expect(dead_code, reason = "it is only ever dropped")]
pub(super) enum DiscardedValue {
    Buffer(LongString),
    Object(Box<Object>),
    Group(SharedBox<ConsumerGroup>),
}

const _: () = assert!(pieces::PIECES_MAX <= DISCARD_MIN, "pieces are never left to the reaper");

/// A record, readable while the stripe is borrowed.
#[derive(Clone, Copy)]
pub struct CacheEntry<'a> {
    at: NonNull<u8>,
    arena: &'a Arena,
}

impl<'a> CacheEntry<'a> {
    pub fn key(self) -> &'a [u8] {
        record::key(self.at)
    }

    pub fn value(self) -> ValueRef<'a> {
        record::value(self.at, self.arena)
    }

    /// The address of the record.
    pub(super) fn address(self) -> NonNull<u8> {
        self.at
    }

    /// The value, shared instead of copied, if it is long enough for that to pay.
    pub fn long(self) -> Option<LongString> {
        record::long(self.at)
    }

    /// The expiry as Unix time in milliseconds.
    pub fn expiry(self) -> Option<u64> {
        record::expiry(self.at)
    }

    pub fn block_kind(self) -> BlockKind {
        record::header(self.at).kind()
    }

    /// The bytes of the record and its buffer, pieces or collection, which the eviction policy goes by.
    pub fn footprint(self) -> u32 {
        self.bytes().min(u32::MAX as usize) as u32
    }

    /// All bytes of the entry, with its share of table, queue and wheel: `MEMORY USAGE`.
    pub fn memory(self) -> usize {
        let indexes = 8 + 2 + if self.expiry().is_some() { 2 } else { 0 };
        self.bytes() + indexes
    }

    fn bytes(self) -> usize {
        record::units(self.at) * super::arena::UNIT + record::external_bytes(self.at)
    }

    /// Milliseconds since the last access, in the resolution of the eviction policy in force.
    pub fn idle_ms(self, context: AccessContext) -> u64 {
        let header = record::header(self.at);
        if context.eviction.family() == PolicyFamily::Lru {
            return lru::idle_ms(header.policy(), context.now_ms);
        }
        steps_since(header.clock().into(), context.clock().into(), 0xFFF, CLOCK_STEP_MS) * CLOCK_STEP_MS
    }

    /// Whether the entry was read since it was written, as far as the eviction policy in force can tell.
    pub fn has_hits(self, context: AccessContext) -> bool {
        let policy = record::header(self.at).policy();
        match context.eviction.family() {
            PolicyFamily::Larder => policy.uses() > 0 || policy.hits() > 0,
            PolicyFamily::Lfu => self.frequency(context) > lfu::INITIAL,
            PolicyFamily::Lru => false,
        }
    }

    /// The access frequency, 0 to 255, as LFU policies count it.
    pub fn frequency(self, context: AccessContext) -> u8 {
        lfu::decayed(record::header(self.at).policy(), context).0
    }
}

impl Stripe {
    pub fn new(
        number: u8,
        hasher: KeyHasher,
        pool: Arc<Pool>,
        load_times: Arc<LoadTimes>,
        activity: Arc<KeyActivity>,
        family: PolicyFamily,
    ) -> Stripe {
        let lines_pool = pool.clone();
        Stripe {
            hasher,
            dbs: Default::default(),
            arena: Arena::new(pool),
            chain: NIL,
            wheel: Wheel::default(),
            queues: Queues::default(),
            ghost: Ghost::default(),
            split: 0,
            lines: LineAllocator::new(lines_pool),
            db_bytes: 0,
            heap_bytes: 0,
            collections: 0,
            compression: CompressionSchedule::default(),
            expired_fields: 0,
            importing: 0,
            evicted_imports: BTreeSet::new(),
            accounted_bytes: 0,
            accounted_reserve: 0,
            counted: None,
            has_shrunk: false,
            family,
            discarded: Vec::new(),
            counters: StripeCounters::default(),
            invalidation: InvalidationState::default(),
            negatives: NegativeEntries::default(),
            tenant_shares: TenantShares::default(),
            activity,
            reported: ReportedChanges::default(),
            pending_changes: Vec::new(),
            era: false,
            number,
            snapshot: None,
            insert_hints: InsertHints::default(),
            miss_watch: MissWatch::default(),
            open_misses: OpenMisses::default(),
            marks: None,
            pinned: PinnedKeys::default(),
            eviction_hints: EvictionHints::default(),
            unreported_evicted_bytes: 0,
            load_times,
            hits_taken: 0,
            local_expiries: LocalExpiries::default(),
        }
    }

    /// The bytes that the stripe uses, holes included.
    #[inline]
    pub fn used_bytes(&self) -> usize {
        self.data_bytes() + self.index_bytes()
    }

    /// Bytes of keys and values, holes included.
    #[inline]
    pub(super) fn data_bytes(&self) -> usize {
        self.arena.footprint() + self.heap_bytes
    }

    /// The bytes that the ghost will take at the first eviction.
    pub fn reserved_bytes(&self) -> usize {
        self.ghost.bytes_reserved(self.queues.len())
    }

    /// Bytes of tables, queues, ghost and wheel.
    #[inline]
    pub fn index_bytes(&self) -> usize {
        let queues = self.queues.bytes_used() + self.ghost.bytes_used();
        self.db_bytes
            + self.lines.footprint()
            + self.wheel.bytes()
            + self.local_expiries.bytes()
            + queues
            + self.invalidation.bytes
            + self.negatives.bytes_used()
            + self.tenant_shares.bytes_used()
            + self.arena.dictionaries.bytes_used()
    }

    /// Bytes of keys and values, with their headers.
    pub fn live_bytes(&self) -> usize {
        self.arena.live_bytes() + self.heap_bytes
    }

    /// The number of keys in a database, including expired ones that are not deleted yet.
    pub fn keys(&self, db: usize) -> usize {
        self.dbs.get(db).map_or(0, |db| db.keys)
    }

    /// The databases with keys, in ascending order.
    pub fn filled_databases(&self) -> impl Iterator<Item = usize> {
        self.dbs.numbered().filter(|(_, db)| db.keys > 0).map(|(number, _)| number)
    }

    /// Like [`Stripe::keys`], for all databases.
    pub fn all_keys(&self) -> usize {
        self.dbs.iter().map(|db| db.keys).sum()
    }

    /// The number of keys with an expiry in a database.
    pub fn expiring(&self, db: usize) -> usize {
        self.dbs.get(db).map_or(0, |db| db.expiring)
    }

    /// The number of keys of a database in one slot.
    pub fn keys_in_slot(&self, db: usize, local: usize) -> usize {
        self.dbs.get(db).map_or(0, |db| db.table(local).len())
    }

    /// The slots in which a database has keys, with their numbers of keys.
    pub(super) fn filled_slots(&self, db: usize) -> impl Iterator<Item = (usize, usize)> + Clone {
        self.dbs.get(db).into_iter().flat_map(Db::filled_tables).map(|(local, table)| (local, table.len()))
    }

    // --- reading

    /// The entry of a key, if it exists and has not expired. Counts a hit or a miss, and an access.
    ///
    /// `on_compressed` gets the record of a compressed value, and returns it or its replacement.
    #[inline]
    pub fn get(
        &mut self,
        db: usize,
        key: Key<'_>,
        is_string: bool,
        context: AccessContext,
        on_compressed: impl FnOnce(&mut Stripe, BlockRef) -> BlockRef,
    ) -> Option<CacheEntry<'_>> {
        let found = self.find_live(db, key, context);
        if context.sample_weight > 0 {
            self.activity.count_read(db, key.bytes, found.is_some(), context);
        }
        match found {
            Some((_, found)) => {
                self.counters.hits += 1;
                let mut at = self.arena.at(found);
                if is_compressed(at) {
                    let block = on_compressed(self, found);
                    at = self.arena.at(block);
                }
                if !context.no_touch {
                    self.touch_at(at, record::header(at), context);
                }
                Some(CacheEntry { at, arena: &self.arena })
            }
            None => {
                self.counters.misses += 1;
                self.record_miss(db, key, is_string.then_some(MissReader::Other), context);
                None
            }
        }
    }

    /// Like [`Stripe::get`], for a missing key or a fresh, plain string, if `is_wanted` agrees. Otherwise the outer option is
    /// `None` and nothing is counted.
    #[inline(always)]
    pub(super) fn get_simple(
        &mut self,
        db: usize,
        key: Key<'_>,
        hint: RecordHint,
        context: AccessContext,
        is_wanted: impl FnOnce(Option<CacheEntry<'_>>) -> bool,
    ) -> Option<Option<CacheEntry<'_>>> {
        let Some(at) = self.record_of(db, key, hint) else {
            return is_wanted(None).then(|| {
                self.counters.misses += 1;
                self.record_miss(db, key, Some(MissReader::Get), context);
                None
            });
        };
        let header = record::header(at);
        let is_late = header.has_expiry_word() && record::has_expired(at, context.expiry_now_ms());
        let is_plain_string = !header.is_either_kind(BlockKind::Pieces, BlockKind::Object)
            || header.is_kind(BlockKind::Pieces) && !is_compressed(at);
        let is_simple = is_plain_string && !is_late && !self.invalidation.is_pending();
        if !is_simple || !is_wanted(Some(CacheEntry { at, arena: &self.arena })) {
            return None;
        }
        self.counters.hits += 1;
        if !context.no_touch {
            self.touch_at(at, header, context);
        }
        Some(Some(CacheEntry { at, arena: &self.arena }))
    }

    /// Overwrites a string of the same length without an expiry, and counts a change and an access. Returns `false`,
    /// without effect, if that is not possible or the change must be reported.
    #[inline]
    pub(super) fn set_in_place(
        &mut self,
        db: usize,
        key: Key<'_>,
        hint: RecordHint,
        value: &[u8],
        context: AccessContext,
    ) -> bool {
        let Some(at) = self.record_of(db, key, hint) else { return false };
        let header = record::header(at);
        let is_alike =
            header.is_kind(BlockKind::Bytes) && header.value_len() == value.len() && !header.has_expiry_word();
        let is_observed = self.invalidation.is_any() || header.era() != self.era;
        if !is_alike || is_observed || self.may_watch(db, key.place) || parse_i64(value).is_some() {
            return false;
        }
        if self.reported.includes_writes() && !self.mark_is_enough(db, key.place.hash) {
            return false;
        }
        self.counters.changes += 1;
        record::inline_mut(at).copy_from_slice(value);
        self.touch_at(at, header, context);
        true
    }

    /// The record of a key. The hint spares the look-up in the table if it is still valid.
    #[inline(always)]
    fn record_of(&self, db: usize, key: Key<'_>, hint: RecordHint) -> Option<NonNull<u8>> {
        if let Some(at) = self.arena.resolve_hint(hint, key.place.slot)
            && record::header(at).short_db() == db
            && db <= SHORT_DB_MAX
            && record::has_key(at, key.bytes)
        {
            return Some(at);
        }
        let table = self.dbs.get(db)?.table(key.place.local());
        table.pick(key.place.hash, |found| {
            let at = self.arena.at(found);
            record::has_key(at, key.bytes).then_some(at)
        })
    }

    /// Like [`Stripe::get`], without counting a hit, a miss or an access.
    pub fn peek(&mut self, db: usize, key: Key<'_>, context: AccessContext) -> Option<CacheEntry<'_>> {
        let (_, found) = self.find_live(db, key, context)?;
        Some(self.entry(found))
    }

    #[inline]
    fn find(&self, db: usize, key: Key<'_>) -> Option<(TablePosition, BlockRef)> {
        let table = self.dbs.get(db)?.table(key.place.local());
        table.find(key.place.hash, |found| record::has_key(self.arena.at(found), key.bytes))
    }

    /// Finds a key. Deletes it instead if it has expired.
    #[inline]
    pub(super) fn find_live(
        &mut self,
        db: usize,
        key: Key<'_>,
        context: AccessContext,
    ) -> Option<(TablePosition, BlockRef)> {
        let (at, found) = self.find(db, key)?;
        if self.invalidation.is_pending() && self.apply_invalidation(db, key.place, at, found, context) {
            return None;
        }
        if expiry::is_expired(self.arena.at(found), context.expiry_now_ms()) {
            if context.is_authoritative() && expiry::is_past_grace(self.arena.at(found), context.now_ms) {
                self.remove_expired(db, key.place, at, found, context.now_ms);
            }
            return None;
        }
        Some((at, found))
    }

    /// The entry of a key. An expired one is hidden, but not deleted.
    pub(super) fn entry_of(&self, db: usize, key: Key<'_>, context: AccessContext) -> Option<CacheEntry<'_>> {
        let entry = self.entry(self.find(db, key)?.1);
        (!self.is_expired_or_invalidated(entry.at, context)).then_some(entry)
    }

    /// The slot and hash of a record's key.
    pub(super) fn key_place_of(&self, found: BlockRef) -> KeyPlace {
        self.hasher.place(record::key(self.arena.at(found)))
    }

    /// Updates the heap bytes after the value of a record changed its size.
    fn count_heap(&mut self, place: KeyPlace, found: BlockRef, before: usize, now: usize) {
        self.heap_bytes = self.heap_bytes + now - before;
        let weight = self.tenant_bytes(found);
        self.update_tenant_bytes(place, found, (weight + before).saturating_sub(now));
    }

    // --- whole databases

    /// Deletes all keys of a database.
    pub fn flush(&mut self, db: usize) {
        let keys = self.keys(db);
        if keys == 0 {
            return;
        }
        self.counters.changes += keys as u64;
        if self.snapshot.is_none() && self.holds_only(db) {
            self.discard_heaps(db);
            self.arena.clear();
            self.chain = NIL;
            self.wheel.clear();
            self.clear_queues();
            self.dbs = Default::default();
            self.db_bytes = 0;
            self.lines.clear();
            (self.invalidation, self.negatives) = (InvalidationState::default(), NegativeEntries::default());
            self.reported.set(ReportedChanges::CAS_VALUES, false);
            self.clear_tenant_usage();
            return;
        }
        let mut all = Vec::with_capacity(keys);
        self.dbs.get(db).into_iter().flat_map(|db| &db.tables).for_each(|table| table.each(|found| all.push(found)));
        for found in all {
            self.capture_before_removal(found);
            self.remove_ref(found);
        }
    }

    /// Whether no database has keys.
    pub fn is_empty(&self) -> bool {
        self.filled_databases().next().is_none()
    }

    /// Whether no other database has keys.
    pub fn holds_only(&self, db: usize) -> bool {
        self.filled_databases().all(|other| other == db)
    }

    /// Empties the stripe, and returns the old contents so that they can be dropped elsewhere.
    pub(super) fn replace(&mut self) -> Stripe {
        let (load_times, activity) = (self.load_times.clone(), self.activity.clone());
        let mut empty =
            Stripe::new(self.number, self.hasher.clone(), self.arena.pool(), load_times, activity, self.family);
        empty.hits_taken = self.hits_taken;
        empty.expired_fields = self.expired_fields;
        empty.arena = self.arena.successor();
        let keys = self.all_keys();
        empty.counters = StripeCounters { changes: self.counters.changes + keys as u64, ..self.counters };
        empty.accounted_bytes = self.accounted_bytes;
        empty.accounted_reserve = self.accounted_reserve;
        empty.counted = self.counted;
        empty.reported = self.reported;
        empty.marks = self.marks.take();
        empty.era = self.era;
        empty.importing = self.importing;
        empty.queues.catch_up(self.queues.age());
        self.clear_tenant_usage();
        self.arena.dictionaries.uncount_all();
        std::mem::swap(&mut empty.tenant_shares, &mut self.tenant_shares);
        std::mem::swap(&mut empty.discarded, &mut self.discarded);
        // The loads that are running outlast a flush.
        std::mem::swap(&mut empty.open_misses, &mut self.open_misses);
        std::mem::replace(self, empty)
    }

    /// Whether it has only a few blocks of memory.
    pub(super) fn is_cheap_to_drop(&self) -> bool {
        self.heap_bytes == 0 && self.collections == 0 && self.used_bytes() <= 2 * DISCARD_OBJECT_MIN
    }

    fn discard_heaps(&mut self, db: usize) {
        if self.heap_bytes == 0 && self.collections == 0 {
            return;
        }
        let mut heaps = Vec::new();
        for table in self.dbs.get(db).into_iter().flat_map(|db| &db.tables) {
            table.each(|found| {
                if matches!(record::header(self.arena.at(found)).kind(), BlockKind::Heap | BlockKind::Object) {
                    heaps.push(found);
                }
            });
        }
        heaps.into_iter().for_each(|found| self.drop_heap(found));
    }

    /// The entry of a block reference.
    pub(super) fn entry(&self, found: BlockRef) -> CacheEntry<'_> {
        CacheEntry { at: self.arena.at(found), arena: &self.arena }
    }

    /// Packs the lines of all tables together.
    fn repack(&mut self) {
        let mut tables: Vec<&mut SlotTable> = self.dbs.iter_mut().flat_map(|db| &mut db.tables).collect();
        let mut runs: Vec<_> = tables.iter_mut().flat_map(|table| table.runs()).collect();
        self.lines.repack(&mut runs);
        tables.iter_mut().for_each(|table| table.moved(&self.lines));
    }

    /// Empties a sparse segment and returns it to the pool, if holes take up too much memory.
    pub(super) fn release_segment(&mut self) -> bool {
        let Stripe { arena, dbs, hasher, chain, .. } = self;
        arena.evacuate(|arena, from, to| follow(dbs, hasher, chain, arena, from, to))
    }

    /// Merges the holes of one segment, so that records fit that are larger than each of them. Returns `false` if that
    /// does not pay.
    pub(super) fn compact(&mut self) -> bool {
        let Stripe { arena, dbs, hasher, chain, .. } = self;
        arena.compact(|arena, from, to| follow(dbs, hasher, chain, arena, from, to))
    }

    /// Rewrites the policy bits of all records after a change to another family of policies.
    pub fn change_family(&mut self, context: AccessContext) {
        self.family = context.eviction.family();
        self.clear_queues();
        let mut all = Vec::new();
        for db in self.dbs.iter() {
            db.tables.iter().for_each(|table| table.each(|found| all.push(found)));
        }
        for found in all {
            let at = self.arena.at(found);
            let place = self.hasher.place(record::key(at));
            self.enqueue_new(record::db(at), place, found, LoadCost::UNKNOWN, context);
        }
    }

    /// The number of hits since the last call.
    pub(super) fn take_new_hits(&mut self) -> u64 {
        let taken = std::mem::replace(&mut self.hits_taken, self.counters.hits);
        // The counter may have been reset meanwhile.
        self.counters.hits.checked_sub(taken).unwrap_or(self.counters.hits)
    }

    /// Like [`Stripe::get`], without counting a hit or a miss, for commands that write.
    pub fn access(&mut self, db: usize, key: Key<'_>, context: AccessContext) -> Option<CacheEntry<'_>> {
        let (_, found) = self.find_live(db, key, context)?;
        self.touch(found, context);
        Some(self.entry(found))
    }
}

/// Updates all references to a block that moved. A record is referred to by its table and its first piece, a piece by
/// its neighbours.
fn follow(dbs: &mut Databases, hasher: &KeyHasher, chain: &mut BlockRef, arena: &Arena, from: BlockRef, to: BlockRef) {
    let at = arena.at(to);
    match record::header(at).kind() {
        BlockKind::Piece => return pieces::follow(arena, to, chain),
        BlockKind::Pieces => pieces::relink_record(arena, to),
        _ => {}
    }
    let place = hasher.place(record::key(at));
    let db = dbs.get_mut(record::db(at)).expect("a record belongs to a database");
    let table = db.table_mut(place.local());
    let (found, _) = table.find(place.hash, |other| other == from).expect("a record is in its table");
    table.set(found, to);
}

impl Drop for Stripe {
    fn drop(&mut self) {
        let filled: Vec<usize> = self.filled_databases().collect();
        for db in filled {
            self.discard_heaps(db);
        }
    }
}

#[cfg(any(test, debug_assertions))]
mod check;

#[cfg(test)]
mod tests;
