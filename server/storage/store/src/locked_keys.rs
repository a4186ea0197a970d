//! Keys of locked stripes: reading and changing records.

use super::arena::RecordHint;
use super::compression::{COMPRESSIBLE_LEN_MAX, CompressionScope, PlainValue};
use super::detached_value::DetachedValue;
use super::edit::TouchedRanges;
use super::header::BlockKind;
use super::key_changes::{ChangeKind, KeyChange, ReportedChanges};
use super::key_labels::MemcachedMeta;
use super::lock::LockedStripes;
use super::open_misses::{MissReader, MissRule, OpenLoad, OpenMiss};
use super::pieces::PIECE_LEN;
use super::policy::Eviction;
use super::record::{self, NewValue, PlacedValue, WriteTime};
use super::store::Store;
use super::stripe::{AccessContext, CacheEntry, Key};
use larder_base::cache_meta::CacheMeta;

/// The stripes that a command has locked, with its database and context. Commands reach all keys through it.
pub struct LockedKeys<'a> {
    pub(super) store: &'a Store,
    pub(super) held: LockedStripes<'a>,
    /// The physical number.
    pub(super) db: usize,
    pub(super) context: AccessContext,
    pub(super) wrote: bool,
}

impl<'a> LockedKeys<'a> {
    #[inline]
    pub(super) fn new(store: &'a Store, held: LockedStripes<'a>, db: usize, context: AccessContext) -> LockedKeys<'a> {
        LockedKeys { store, held, db: store.database(db), context, wrote: false }
    }

    pub fn context(&self) -> AccessContext {
        self.context
    }

    /// Selects another database, for commands that use several.
    #[inline]
    pub fn select_db(&mut self, db: usize) {
        self.db = self.store.database(db);
    }

    /// The same stripes for one command of a transaction or script.
    pub fn reborrow(&mut self, db: usize, context: AccessContext) -> LockedKeys<'_> {
        LockedKeys::new(self.store, self.held.reborrow(), db, context)
    }

    /// Like [`LockedKeys::reborrow`], for a command with one key. It spares an iteration over all locked stripes.
    pub fn reborrow_one(&mut self, stripe: usize, db: usize, context: AccessContext) -> LockedKeys<'_> {
        LockedKeys::new(self.store, self.held.reborrow_one(stripe), db, context)
    }

    /// Turns on reports of changes for the stripe of a locked key.
    pub fn report_changes(&mut self, key: Key<'_>) {
        self.held.stripe_mut(key.place.stripe()).reported.set(ReportedChanges::SOME_KEYS, true);
    }

    /// Whether the stripe of a locked key reports changes because one of its keys is of interest.
    #[inline]
    pub fn reports_changes(&self, key: Key<'_>) -> bool {
        self.held.stripe(key.place.stripe()).reported.has(ReportedChanges::SOME_KEYS)
    }

    /// The number of changes so far to keys of the locked stripes.
    #[inline]
    pub fn changes(&self) -> u64 {
        self.held.numbers().map(|number| self.held.stripe(number).counters.changes).fold(0, u64::wrapping_add)
    }

    /// Counts a change that is not reported, such as one to a consumer group, so that save points notice it.
    pub fn count_change(&mut self, key: Key<'_>) {
        let stripe = self.held.stripe_mut(key.place.stripe());
        stripe.counters.changes += 1;
        stripe.mark_is_enough(self.db, key.place.hash);
    }

    /// Stores the replication offset of a write to the locked stripes.
    #[inline]
    pub fn set_replication_offset(&self, offset: u64) {
        match self.held.only() {
            Some(number) => self.store.set_replication_offset(number, offset),
            None => self.held.numbers().for_each(|number| self.store.set_replication_offset(number, offset)),
        }
    }

    /// The highest replication offset of any write to the locked stripes.
    pub fn replication_offset(&self) -> u64 {
        self.store.replication_offset(self.held.numbers())
    }

    /// Whether a stripe is locked.
    pub fn holds(&self, stripe: usize) -> bool {
        self.held.holds(stripe)
    }

    /// Visits the changes that the listener has not got yet: those of each locked stripe, the oldest first.
    pub fn each_pending_changes(&self, mut visit: impl FnMut(&[KeyChange])) {
        self.held.numbers().for_each(|number| visit(&self.held.stripe(number).pending_changes));
    }

    /// Passes the recorded changes to the listener.
    pub fn notify_listener(&mut self) {
        if let Some(number) = self.held.only() {
            return self.store.notify_listener(self.held.stripe_mut(number), number, self.context.client_id);
        }
        for number in self.held.numbers() {
            self.store.notify_listener(self.held.stripe_mut(number), number, self.context.client_id);
        }
    }

    /// Deletes the expired fields of a hash as an edit would, and passes the changes of its stripe to the listener.
    pub fn remove_expired_fields(&mut self, key: Key<'_>) {
        let (number, db, context) = (key.place.stripe(), self.db, self.context);
        self.wrote |= self.held.stripe_mut(number).remove_expired_fields_of(db, key, context);
        self.store.notify_listener(self.held.stripe_mut(number), number, context.client_id);
    }

    /// The physical number of the database.
    pub fn db(&self) -> usize {
        self.db
    }

    /// Whether no stripe is locked.
    pub fn holds_nothing(&self) -> bool {
        self.held.numbers().next().is_none()
    }

    /// The entry of a key, without any effect: no statistics, no deletion if it has expired.
    pub fn entry(&self, key: Key<'_>) -> Option<CacheEntry<'_>> {
        self.held.stripe(key.place.stripe()).entry_of(self.db, key, self.context)
    }

    /// The entry of a key, if it exists. Counts a hit or a miss, and an access.
    #[inline]
    pub fn get(&mut self, key: Key<'_>) -> Option<CacheEntry<'_>> {
        self.get_as(key, true)
    }

    /// Like [`LockedKeys::get`]. A missing collection may just be empty, while a missing string usually needs a load.
    #[inline(always)]
    pub(super) fn get_as(&mut self, key: Key<'_>, is_string: bool) -> Option<CacheEntry<'_>> {
        let (store, db, context) = (self.store, self.db, self.context);
        let stripe = self.held.stripe_mut(key.place.stripe());
        let found = stripe
            .get(db, key, is_string, context, move |stripe, found| store.read_compressed(stripe, key, found, context));
        if !context.no_touch {
            self.store.memory_limit.watch_read(key.place.hash, found);
        }
        found
    }

    /// Like [`LockedKeys::get`], without counting a hit, a miss or an access.
    pub fn peek(&mut self, key: Key<'_>) -> Option<CacheEntry<'_>> {
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(key.place.stripe()).peek(db, key, context)
    }

    /// Like [`LockedKeys::peek`], but counts a hit or a miss.
    pub fn peek_counted(&mut self, key: Key<'_>) -> Option<CacheEntry<'_>> {
        let (db, context) = (self.db, self.context);
        let stripe = self.held.stripe_mut(key.place.stripe());
        let found = stripe.find_live(db, key, context);
        stripe.counters.hits += u64::from(found.is_some());
        stripe.counters.misses += u64::from(found.is_none());
        if context.sample_weight > 0 {
            stripe.activity.count_read(db, key.bytes, found.is_some(), context);
        }
        found.map(|(_, block)| stripe.entry(block))
    }

    /// Counts a read of a key as a hit or a miss, and as an access. The caller has decided which it is.
    pub fn count_read(&mut self, key: Key<'_>, is_hit: bool) {
        let (db, context) = (self.db, self.context);
        if self.peek(key).is_some() == is_hit {
            self.get(key);
            return;
        }
        let stripe = self.held.stripe_mut(key.place.stripe());
        if !context.eviction.ignores_reads() {
            stripe.access(db, key, context);
        }
        stripe.counters.hits += u64::from(is_hit);
        stripe.counters.misses += u64::from(!is_hit);
        if context.sample_weight > 0 {
            stripe.activity.count_read(db, key.bytes, is_hit, context);
        }
    }

    /// How long a client took to load the value that is about to be written, in milliseconds.
    pub fn load_ms(&self, key: Key<'_>) -> Option<u32> {
        self.held.stripe(key.place.stripe()).load_ms(self.db, key.place, self.context)
    }

    /// Tells the statistics of loads that `NX` has refused a write: a load that came late, or an attempt to get a lock.
    pub fn note_refused_write(&mut self, key: Key<'_>) {
        let (db, context) = (self.db, self.context);
        let stripe = self.held.stripe_mut(key.place.stripe());
        if !(stripe.may_watch(db, key.place) && stripe.watch_further_write(db, key, true, context)) {
            stripe.watch_use(db, key.bytes, context.now_ms, |group| &mut group.counts.lock_uses);
        }
    }

    /// Tells them that a missing key is about to be set with `NX` and a TTL, which takes a lock unless it answers a miss.
    pub fn note_exclusive_write(&mut self, key: Key<'_>) {
        let stripe = self.held.stripe_mut(key.place.stripe());
        if !stripe.open_misses.was_missed(self.db, key.place) {
            stripe.watch_use(self.db, key.bytes, self.context.now_ms, |group| &mut group.counts.lock_uses);
        }
    }

    /// Tells them that a key is a counter.
    #[inline]
    pub fn note_other_use(&self, key: Key<'_>) {
        let stripe = self.held.stripe(key.place.stripe());
        stripe.watch_use(self.db, key.bytes, self.context.now_ms, |group| &mut group.counts.other_uses);
    }

    /// Tells them which command has just missed a key.
    pub fn note_reader(&mut self, key: Key<'_>, reader: MissReader) {
        let db = self.db;
        self.held.stripe_mut(key.place.stripe()).watch_reader(db, key.place, reader);
    }

    /// The open loads of a key that a rule follows.
    #[inline]
    pub fn open_miss(&mut self, key: Key<'_>) -> Option<&mut OpenMiss> {
        let db = self.db;
        self.held.stripe_mut(key.place.stripe()).open_misses.get(db, key.place).filter(|miss| miss.has_rule())
    }

    /// Records that a read under a rule has found no value, so that its client may load the key.
    pub fn open_load(&mut self, key: Key<'_>, rule: MissRule, load: OpenLoad) -> &mut OpenMiss {
        let db = self.db;
        let miss = self.held.stripe_mut(key.place.stripe()).open_misses.get_or_new(db, key.place, load.since_ms);
        miss.open(rule, load);
        miss
    }

    /// Sets a key to a value and replaces whatever it held. `None` removes the expiry.
    ///
    /// Evicts other keys if the value needs room and the policy allows it.
    #[inline]
    pub fn set(&mut self, key: Key<'_>, value: NewValue<'_>, expiry: Option<u64>) {
        let (db, context) = (self.db, self.context);
        let stripe = self.held.stripe_mut(key.place.stripe());
        stripe.clear_invalidation(db, key, context);
        stripe.remove_labels(db, key);
        if stripe.may_watch(db, key.place) {
            stripe.watch_further_write(db, key, false, context);
        }
        self.write(key, value.place(), expiry);
        self.held.stripe_mut(key.place.stripe()).changed(db, key, ChangeKind::Written);
    }

    /// Like [`Store::set_in_place`], for a caller that needs the lock afterwards.
    #[inline]
    pub fn set_in_place(&mut self, (key, hint): (Key<'_>, RecordHint), value: &[u8]) -> bool {
        let (db, context) = (self.db, self.context);
        !self.store.memory_limit.is_near_limit_for(key.bytes.len() + value.len())
            && self.held.stripe_mut(key.place.stripe()).set_in_place(db, key, hint, value, context)
    }

    /// Like [`LockedKeys::set`], for a command that modifies a value: the key keeps its labels and its write time.
    pub fn rewrite(&mut self, key: Key<'_>, value: NewValue<'_>, expiry: Option<u64>) {
        let date = self.entry(key).and_then(CacheEntry::write_time);
        self.write(key, value.place().dated(date), expiry);
        let db = self.db;
        self.held.stripe_mut(key.place.stripe()).changed(db, key, ChangeKind::Written);
    }

    /// Sets a key without reporting the change.
    #[inline]
    pub(super) fn write(&mut self, key: Key<'_>, placed: PlacedValue<'_>, expiry: Option<u64>) {
        self.prepare_write(key, &placed, expiry);
        self.held.stripe_mut(key.place.stripe()).put(self.db, key, placed, expiry, self.context);
    }

    /// Makes room for a value, and writes its pieces if it has any.
    #[inline(always)]
    pub(super) fn prepare_write(&mut self, key: Key<'_>, placed: &PlacedValue<'_>, expiry: Option<u64>) {
        self.wrote = true;
        let (number, db, context) = (key.place.stripe(), self.db, self.context);
        self.held.stripe_mut(number).clear_invalidation(db, key, context);
        let is_near_limit = self.store.memory_limit.is_near_limit(key.bytes.len(), placed);
        if is_near_limit {
            self.held.stripe(number).prefetch_ghost(key.place);
            self.store.update_accounting(self.held.stripe_mut(number));
            self.store.catch_up_age(self.held.stripe_mut(number), number);
            let bytes = key.bytes.len() + placed.len + placed.external_bytes();
            self.store.memory_limit.watch_write(key.place.hash, bytes, context.eviction.family());
        }
        if placed.shape == BlockKind::Pieces {
            self.write_pieces(key, placed.pieces(), is_near_limit);
        }
        if is_near_limit {
            let context = self.eviction_context(key);
            self.store.make_room_for(&mut self.held, number, context, |stripe| {
                stripe.bytes_needed(db, key, placed, expiry.is_some())
            });
        }
    }

    /// Writes the pieces of a value. Room is made for each piece in turn, so that the memory limit holds all the time.
    #[inline(never)]
    fn write_pieces(&mut self, key: Key<'_>, bytes: &[u8], is_near_limit: bool) {
        let number = key.place.stripe();
        if self.held.stripe_mut(number).begin_chain(self.db, key, bytes) {
            return;
        }
        let context = self.eviction_context(key);
        for piece in bytes.rchunks_exact(PIECE_LEN) {
            if is_near_limit {
                self.store.update_accounting(self.held.stripe_mut(number));
                self.store.make_room_for(&mut self.held, number, context, |stripe| stripe.bytes_needed_for_piece());
            }
            self.held.stripe_mut(number).add_piece(piece);
        }
        if is_near_limit {
            self.store.update_accounting(self.held.stripe_mut(number));
        }
    }

    /// Stores the grace period and load cost of a key that was just written, or marks it as a negative entry.
    pub fn set_cache_meta(&mut self, key: Key<'_>, meta: CacheMeta) {
        let (db, context) = (self.db, self.context);
        let stripe = self.held.stripe_mut(key.place.stripe());
        stripe.set_cache_meta(db, key, meta, context);
        if meta.is_negative() && context.is_authoritative() && context.eviction != Eviction::NoEviction {
            stripe.limit_negatives(self.store.negatives_max());
        }
    }

    /// The tags of a key, also if it has a stale value or a negative entry.
    pub fn tags_of_any_entry(&self, key: Key<'_>) -> Vec<Box<[u8]>> {
        self.held.stripe(key.place.stripe()).tags_of(self.db, key.place)
    }

    /// The entry of an expired key that may still be served stale. Counts neither a hit nor an access.
    pub fn stale_entry(&self, key: Key<'_>) -> Option<CacheEntry<'_>> {
        self.held.stripe(key.place.stripe()).stale(self.db, key, self.context).filter(|it| !it.cache_meta().is_absent())
    }

    /// Remembers for `ttl_ms` that a missing key is missing at its origin, too. Commands see no key. Writes, deletions and
    /// invalidations end that, and it is evicted like other negative entries.
    pub fn set_absent(&mut self, key: Key<'_>, ttl_ms: u64, tags: &[&[u8]]) {
        /// It must have expired also for batches that have read the clock a while ago.
        const EXPIRED_FOR_MS: u64 = 60_000;
        // A grace period is rounded down by up to a 32nd.
        let (meta, now_ms) = (CacheMeta::absent(EXPIRED_FOR_MS + ttl_ms + ttl_ms / 16), self.context.now_ms);
        let expiry = (now_ms + ttl_ms).saturating_sub(meta.grace_ms()).max(1);
        self.set(key, NewValue::Set(b""), Some(now_ms + ttl_ms));
        self.tag(key, tags.iter().copied());
        self.context.now_ms = expiry - 1;
        self.set_expiry(key, Some(expiry));
        self.set_cache_meta(key, meta);
        self.context.now_ms = now_ms;
    }

    /// Whether [`LockedKeys::set_absent`] applies to a key.
    pub fn is_absent(&self, key: Key<'_>) -> bool {
        self.absent_entry(key).is_some()
    }

    /// The entry that [`LockedKeys::set_absent`] has made, while it applies.
    pub fn absent_entry(&self, key: Key<'_>) -> Option<CacheEntry<'_>> {
        self.held.stripe(key.place.stripe()).stale(self.db, key, self.context).filter(|it| it.cache_meta().is_absent())
    }

    /// Deletes a key. Returns whether it existed.
    pub fn remove(&mut self, key: Key<'_>) -> bool {
        self.wrote = true;
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(key.place.stripe()).remove(db, key, context)
    }

    /// Sets the expiry of a key (Unix time in milliseconds) or removes it. Returns whether the key exists.
    pub fn set_expiry(&mut self, key: Key<'_>, expiry: Option<u64>) -> bool {
        self.wrote = true;
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(key.place.stripe()).set_expiry(db, key, expiry, context)
    }

    /// Forgets when the value of a key was written, unless that is its version.
    pub fn clear_write_time(&mut self, key: Key<'_>) {
        if self.entry(key).and_then(CacheEntry::write_time).is_some_and(|time| time.version().is_none()) {
            self.held.stripe_mut(key.place.stripe()).replace_write_time(self.db, key, None, self.context);
        }
    }

    /// Deletes the value of a key if it is past its TTL. Unlike a deletion, that does not concern its lease.
    pub fn remove_stale(&mut self, key: Key<'_>) {
        if self.stale_entry(key).is_some() {
            self.held.stripe_mut(key.place.stripe()).remove_stale(self.db, key, self.context);
        }
    }

    /// Stores when the value of a key was written. Returns whether the key exists.
    pub fn set_write_time(&mut self, key: Key<'_>, date: WriteTime) -> bool {
        self.wrote = true;
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(key.place.stripe()).set_write_time(db, key, date, context)
    }

    /// Edits the bytes of an existing string, after padding it with zeros to at least `len_min` bytes.
    /// The expiry stays, an integer becomes text, and the encoding becomes `raw`. Returns `false` if the key itself was
    /// evicted to make room, as if that had happened before the command.
    pub fn edit(
        &mut self,
        key: Key<'_>,
        len_min: usize,
        touches: TouchedRanges<'_>,
        change: impl FnOnce(&mut [u8]),
    ) -> bool {
        self.edit_if(key, len_min, touches, |bytes| {
            change(bytes);
            true
        })
    }

    /// Like [`LockedKeys::edit`]. `change` returns whether it changed anything; if not, no change is reported.
    pub fn edit_if(
        &mut self,
        key: Key<'_>,
        len_min: usize,
        touches: TouchedRanges<'_>,
        change: impl FnOnce(&mut [u8]) -> bool,
    ) -> bool {
        self.wrote = true;
        let (db, context) = (self.db, self.context);
        let number = key.place.stripe();
        // Even a short edit makes a compressed value plain.
        if self.store.memory_limit.is_near_limit_for(record::grown_capacity(len_min).max(COMPRESSIBLE_LEN_MAX)) {
            self.store.update_accounting(self.held.stripe_mut(number));
            let eviction_context = self.eviction_context(key);
            self.store.make_room_for(&mut self.held, number, eviction_context, |stripe| {
                stripe.bytes_needed_to_edit(db, key, len_min, context)
            });
            if self.held.stripe_mut(number).peek(db, key, context).is_none() {
                return false;
            }
        }
        let mut is_changed = false;
        self.held.stripe_mut(number).edit(db, key, len_min, context, touches, |bytes| is_changed = change(bytes));
        if is_changed {
            self.held.stripe_mut(number).changed(db, key, ChangeKind::Written);
        }
        true
    }

    /// Updates an integer in place; see `Stripe::change_int`. Needs no memory, so it never evicts.
    #[inline]
    pub fn change_int(&mut self, key: Key<'_>, change: impl FnOnce(i64) -> Option<i64>) -> Option<i64> {
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(key.place.stripe()).change_int(db, key, context, change)
    }

    /// Like [`LockedKeys::get`], without counting a hit or a miss, for commands that write.
    pub fn access(&mut self, key: Key<'_>) -> Option<CacheEntry<'_>> {
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(key.place.stripe()).access(db, key, context)
    }

    /// Deletes a key and returns its value.
    pub fn take(&mut self, key: Key<'_>) -> Option<DetachedValue> {
        self.wrote = true;
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(key.place.stripe()).take(db, key, context)
    }

    /// Sets a key to a value that was moved or copied from another one, with its expiry, write time and labels.
    pub fn put(&mut self, key: Key<'_>, mut taken: DetachedValue) {
        let (expiry, date, frequency) = (taken.expiry, taken.date, taken.frequency);
        let labels = std::mem::take(&mut taken.labels);
        let eviction = self.context.eviction;
        if taken.is_compressed() {
            // The value is plain only for a moment.
            self.context.eviction = Eviction::NoEviction;
        }
        match taken.value() {
            NewValue::Object(object) => self.set_object(key, object, expiry),
            value => self.set(key, value, expiry),
        }
        self.context.eviction = eviction;
        if let Some(date) = date {
            self.set_write_time(key, date);
        }
        self.tag(key, labels.tags.iter().map(|tag| &tag[..]));
        if labels.flags != 0 {
            self.set_memcached_meta(key, MemcachedMeta { flags: labels.flags, cas: 0 });
        }
        if let Some(frequency) = frequency {
            self.set_frequency(key, frequency);
        }
        if let Some((bytes, frame)) = taken.into_compressed() {
            let plain =
                PlainValue { db: self.db, key: key.bytes.into(), bytes, scope: CompressionScope::All, is_urgent: true };
            let context = self.context;
            let stripe = self.held.stripe_mut(key.place.stripe());
            stripe.install_compressed(key, &plain, &frame.dictionary, &frame.bytes, context);
        }
    }

    /// Makes a key look idle for `idle_ms`; see `Stripe::set_idle`.
    pub fn set_idle(&mut self, key: Key<'_>, idle_ms: u64) {
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(key.place.stripe()).set_idle(db, key, idle_ms, context);
    }

    /// Sets the access frequency of a key as LFU policies count it. The Larder policies take it as the number of uses.
    pub fn set_frequency(&mut self, key: Key<'_>, frequency: u8) {
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(key.place.stripe()).set_frequency(db, key, frequency, context);
    }
}

impl LockedKeys<'_> {
    #[inline(never)]
    fn leave_several(&mut self) {
        self.held.numbers().for_each(|number| self.leave(number));
    }

    /// Settles quotas, accounting and reports before the lock of a stripe is released.
    #[inline]
    fn leave(&mut self, number: usize) {
        if self.wrote && self.held.stripe_mut(number).tenant_shares.is_over() {
            self.store.enforce_quotas(&mut self.held, number, self.context);
        }
        // A read may have deleted an expired key.
        if self.wrote || self.held.stripe_mut(number).has_shrunk {
            self.store.update_accounting(self.held.stripe_mut(number));
        }
        self.store.notify_listener(self.held.stripe_mut(number), number, self.context.client_id);
    }
}

impl Drop for LockedKeys<'_> {
    #[inline]
    fn drop(&mut self) {
        // Most commands have one key and need no iteration over the set.
        match self.held.only() {
            Some(number) => self.leave(number),
            None => self.leave_several(),
        }
    }
}
