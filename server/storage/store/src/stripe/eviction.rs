//! The eviction policy in a stripe: records accesses in headers, queues records, and evicts the least valuable one.

use super::super::evict::load_cost::LoadCost;
use super::super::evict::{self, CandidateDecision, EvictionPass, QueueEntry, QueuePosition, QueuedRecord, RecordHash};
use super::super::header::PolicyBits;
use super::super::pinned_keys::PinOwner;
use super::super::policy::{Eviction, PolicyFamily, lfu, lru};
use super::super::retention::Retention;
use super::super::{record, table};
use super::*;

/// The most records that are parked or get a second chance in place of one eviction, which takes some microseconds.
const SPARED_MAX: usize = 256;

/// The most pinned records that one eviction passes over. The same record may come up each time.
const PINNED_MAX: usize = 4;

impl Stripe {
    /// Records an access in the header. Most accesses leave it unchanged.
    #[inline]
    pub(super) fn touch(&self, found: BlockRef, context: AccessContext) {
        let at = self.arena.at(found);
        self.touch_at(at, record::header(at), context);
    }

    /// Like [`Stripe::touch`], for a caller that has read the header.
    #[inline]
    pub(super) fn touch_at(&self, at: NonNull<u8>, header: Header, context: AccessContext) {
        let used = match self.family {
            PolicyFamily::Larder => header.with_hit(),
            PolicyFamily::Lru => header.with_policy(lru::now(context.now_ms)),
            PolicyFamily::Lfu => header.with_policy(lfu::hit(header.policy(), context)),
        };
        let touched = used.with_clock(context.clock());
        if touched != header {
            record::set_header(at, touched);
        }
    }

    /// The size that the eviction policy goes by: the record with its buffer or pieces.
    pub(super) fn footprint(&self, found: BlockRef) -> u32 {
        self.entry(found).footprint()
    }

    pub(super) fn is_wide(&self, db: usize, place: KeyPlace) -> bool {
        self.dbs.get(db).is_some_and(|db| db.table(place.local()).is_wide())
    }

    /// Adds a record at the end of its queue. `size` is [scaled](LoadCost::scale) by its load time.
    fn push(&mut self, db: usize, place: KeyPlace, size: u32, f: u8) -> QueuePosition {
        let name = self.name_for_queue(db, place);
        self.queues.push(name, size, f)
    }

    /// Identifies a record that is about to be queued.
    #[inline(always)]
    fn name_for_queue(&mut self, db: usize, place: KeyPlace) -> RecordHash {
        let wide = self.is_wide(db, place);
        self.split |= u64::from(wide) << place.local();
        RecordHash { slot: place.local() as u8, hash: table::short_hash(place.hash), wide }
    }

    /// Clears the queues and the ghost.
    pub(super) fn clear_queues(&mut self) {
        self.queues.clear();
        self.ghost.clear();
        self.split = 0;
    }

    /// The cost of a value that is written now, if a client loaded it after a miss.
    #[inline]
    pub(super) fn measure_load(
        &mut self,
        db: usize,
        place: KeyPlace,
        block: BlockRef,
        expiry: Option<u64>,
        context: AccessContext,
    ) -> LoadCost {
        if !context.is_authoritative() {
            return LoadCost::UNKNOWN;
        }
        let took_ms = self.open_misses.take_load_ms(db, place, context.now_ms);
        if took_ms.is_some() || self.may_watch(db, place) || self.miss_watch.may_have(db, place) {
            let key = Key { bytes: record::key(self.arena.at(block)), place };
            self.watch_fill(db, key, took_ms, expiry, context);
        }
        let took_ms = took_ms.filter(|_| self.family == PolicyFamily::Larder);
        took_ms.map_or(LoadCost::UNKNOWN, |took_ms| self.load_times.record(took_ms))
    }

    /// How long a client took to load the value that is written now, in milliseconds.
    pub(crate) fn load_ms(&self, db: usize, place: KeyPlace, context: AccessContext) -> Option<u32> {
        self.open_misses.load_ms(db, place, context.now_ms)
    }

    /// Records a read that found no key, so that the load of its value can be measured.
    #[inline(always)]
    pub(super) fn record_miss(&mut self, db: usize, key: Key<'_>, reader: Option<MissReader>, context: AccessContext) {
        if context.is_authoritative() {
            self.watch_miss(db, key.bytes, key.place, reader, (context.client_id, context.now_ms));
        }
    }

    /// Initializes the policy bits of a record, and queues it.
    pub(super) fn enqueue_new(
        &mut self,
        db: usize,
        place: KeyPlace,
        block: BlockRef,
        cost: LoadCost,
        context: AccessContext,
    ) {
        let at = self.arena.at(block);
        let header = record::header(at);
        let policy = match self.family {
            PolicyFamily::Lru => lru::now(context.now_ms),
            PolicyFamily::Lfu => lfu::fresh(context),
            PolicyFamily::Larder => {
                let f = evict::uses(self.ghost.recall(place.hash));
                let size = if self.is_exempt(block) { evict::PARKED_SIZE } else { cost.scale(self.footprint(block)) };
                let position = self.push(db, place, size, f);
                PolicyBits::larder(f, position, cost)
            }
        };
        record::set_header(at, header.with_policy(policy));
        if self.family == PolicyFamily::Larder {
            self.sweep();
        }
    }

    /// Moves a record to another queue if its size class, its load time or its protection changed.
    pub(super) fn requeue(&mut self, db: usize, place: KeyPlace, block: BlockRef) {
        if self.family != PolicyFamily::Larder {
            return;
        }
        let policy = record::header(self.arena.at(block)).policy();
        if evict::queue_of(self.scaled_size(block), policy.uses()) == policy.position().queue {
            return;
        }
        self.requeue_at_end(db, place, block);
        self.sweep();
    }

    /// Moves a record to the end of the queue that fits its present size and uses.
    pub(super) fn requeue_at_end(&mut self, db: usize, place: KeyPlace, block: BlockRef) {
        let at = self.arena.at(block);
        let policy = record::header(at).policy();
        self.queues.removed(policy.position());
        let position = self.push(db, place, self.scaled_size(block), policy.uses());
        record::set_header(at, record::header(at).with_policy(policy.with_position(position)));
    }

    /// The size of a record for the eviction queues.
    fn scaled_size(&self, found: BlockRef) -> u32 {
        if self.is_exempt(found) { evict::PARKED_SIZE } else { self.entry(found).scaled_size() }
    }

    /// Whether a policy must spare a record. A Bloom filter that was evicted would deny all of its items.
    pub(crate) fn is_protected(&self, found: BlockRef, eviction: Eviction) -> bool {
        if matches!(self.lasting_object(found), Some(Object::Bloom(_))) {
            return true;
        }
        if eviction != Eviction::Larder {
            return self.is_exempt(found);
        }
        let facts = self.entry(found).facts();
        Retention::of(facts, self.tenant_shares.retention_of(facts.key), eviction) == Retention::Kept
    }

    /// Whether a record is in the queue that eviction leaves alone. A protected one gets there when it is the cheapest.
    pub(super) fn is_parked(&self, found: BlockRef) -> bool {
        self.family == PolicyFamily::Larder && record::header(self.arena.at(found)).policy().position().is_parked()
    }

    /// The collection of a record that has no expiry.
    #[inline]
    pub(super) fn lasting_object(&self, found: BlockRef) -> Option<&Object> {
        let entry = self.entry(found);
        if entry.block_kind() == BlockKind::Object && entry.expiry().is_none() { entry.object() } else { None }
    }

    /// Removes a deleted record from the queues, given its policy bits.
    pub(super) fn unqueue(&mut self, policy: PolicyBits) {
        if self.family == PolicyFamily::Larder {
            self.queues.removed(policy.position());
            self.sweep();
        }
    }

    #[inline]
    pub(super) fn sweep(&mut self) {
        if self.queues.needs_sweep() {
            self.sweep_step();
        }
    }

    fn sweep_step(&mut self) {
        let Stripe { queues, dbs, arena, hasher, split, .. } = self;
        let mut doubtful = Vec::new();
        queues.sweep(|entry, old, new| {
            let Some(seen) = find_queued(dbs, arena, hasher, *split, entry, old, &mut doubtful) else {
                return false;
            };
            let at = arena.at(seen.handle as BlockRef);
            let header = record::header(at);
            record::set_header(at, header.with_policy(header.policy().with_position(new)));
            true
        });
        self.requeue_all(doubtful);
    }

    /// Queues records again, with as many hash bits as their tables need now.
    pub(super) fn requeue_all(&mut self, doubtful: Vec<BlockRef>) {
        for found in doubtful {
            let at = self.arena.at(found);
            let place = self.hasher.place(record::key(at));
            self.requeue_at_end(record::db(at), place, found);
        }
    }

    /// Adds an evicted key to the ghost, so that it gets its use count back if it returns.
    pub(super) fn add_to_ghost(&mut self, hash: u64, f: u8, bytes: u32) {
        self.resize_ghost();
        self.ghost.remember(hash, f, bytes);
    }

    /// Fits the ghost to the stripe's present size.
    fn resize_ghost(&mut self) {
        let (live, records) = (self.live_bytes() as u64, self.queues.len());
        self.ghost.resize(live / 10 * 9, records / 10 * 9);
    }

    /// Evicts the least valuable record, or sets some aside that must stay. `None` if there is none to evict.
    pub(crate) fn evict_lowest(&mut self, pass: EvictionPass, eviction: Eviction, pin_owner: PinOwner) -> Option<()> {
        let mut spared = 0;
        let mut pinned = 0;
        while spared < SPARED_MAX {
            let Stripe { queues, dbs, arena, hasher, split, .. } = self;
            let mut doubtful = Vec::new();
            let look = |entry, position| find_queued(dbs, arena, hasher, *split, entry, position, &mut doubtful);
            let lowest = queues.pop_candidate(pass, look);
            self.requeue_all(doubtful);
            let lowest = lowest?;
            let found = lowest.record.handle as BlockRef;
            let at = self.arena.at(found);
            let place = self.hasher.place(record::key(at));
            if self.is_protected(found, eviction) {
                self.push_again(place, found, evict::PARKED_SIZE, lowest.record.uses_with_hits());
                spared += 1;
                continue;
            }
            match pass.decide(&lowest) {
                CandidateDecision::Requeue { f } => self.push_again(place, found, lowest.record.size, f),
                CandidateDecision::SecondChance(chance) => {
                    let name = self.name_for_queue(record::db(at), place);
                    let position = self.queues.push_second_chance(name, chance, pass.turnovers);
                    self.set_queued(found, lowest.record.uses, position);
                    spared += 1;
                }
                CandidateDecision::Evict if self.is_pinned(found, pin_owner) => {
                    self.push_again(place, found, lowest.record.size, lowest.record.uses);
                    pinned += 1;
                    if pinned == PINNED_MAX {
                        return None;
                    }
                }
                CandidateDecision::Evict => {
                    // Each prefetch here has some of the work to hide behind. The next record to evict probably has
                    // the same database and size as this one.
                    self.prefetch_ghost(place);
                    let next = self.hint_queued_table(record::db(at));
                    let units = record::units(at);
                    let bytes = self.footprint(found);
                    self.queues.evicted(lowest.value);
                    self.resize_ghost();
                    self.evicted(found);
                    self.hint_hole(found, units);
                    let db = record::db(at);
                    let at = self.position_of(db, place, found);
                    self.hint_queued_line(db, next);
                    // `pop_candidate` has removed it from its queue already.
                    self.remove_unqueued(db, place, at, found);
                    self.ghost.remember(place.hash, lowest.record.uses, bytes);
                    self.sweep();
                    self.hint_queued_records(db, next, units);
                    break;
                }
            }
        }
        Some(())
    }

    /// Queues a record again that was taken from its queue, with `f` uses and no hits.
    fn push_again(&mut self, place: KeyPlace, found: BlockRef, size: u32, f: u8) {
        let position = self.push(record::db(self.arena.at(found)), place, size, f);
        self.set_queued(found, f, position);
    }

    /// Stores the new position of a record in its header, with `f` uses and no hits.
    fn set_queued(&self, found: BlockRef, f: u8, position: QueuePosition) {
        let at = self.arena.at(found);
        let header = record::header(at);
        record::set_header(at, header.with_policy(PolicyBits::larder(f, position, header.policy().cost())));
    }
}

/// Finds the record that a queue entry refers to. Other records that match are added to `doubtful`.
///
/// A table line has other keys too. If one of them has the same queue position, it has a queue entry of its own.
/// Mistaking it for the wanted record would leave an entry without a record, or a record without an entry. So all known
/// bits of the short hash are compared.
///
/// Records with the same known bits are interchangeable, because their entries find all of them. That ends once a table
/// of the slot has `split`: entries with 24 bits find only some of these records, and entries with 9 bits find none in
/// that table. Then all matches but the first are doubtful and must be queued again.
fn find_queued(
    dbs: &Databases,
    arena: &Arena,
    hasher: &KeyHasher,
    split: u64,
    entry: QueueEntry,
    position: QueuePosition,
    doubtful: &mut Vec<BlockRef>,
) -> Option<QueuedRecord> {
    let mut seen = None;
    let has_split = split >> entry.slot & 1 == 1;
    for table in dbs.iter().map(|db| db.table(entry.slot as usize)) {
        table.each_with_short_hash(entry.prefix, entry.bits, |candidate| {
            let at = arena.at(candidate);
            let policy = record::header(at).policy();
            if policy.position() != position
                || !table::matches_short_hash(hasher.hash(record::key(at)), entry.prefix, entry.bits)
            {
                return;
            }
            if seen.is_some() {
                if has_split {
                    doubtful.push(candidate);
                }
                return;
            }
            seen = Some(QueuedRecord {
                size: CacheEntry { at, arena }.scaled_size(),
                uses: policy.uses(),
                hits: policy.hits(),
                handle: u64::from(candidate),
            });
        });
    }
    seen
}
