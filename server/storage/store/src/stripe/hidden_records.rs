//! Records that are hidden from clients that count or list keys: expired values that may be served stale, negative
//! entries, and the filters of guards. A scan can ask for negative entries ([`AccessContext::lists_negatives`]).
//!
//! Negative entries are evicted before anything else, the oldest first. Their total size in a stripe is limited.

use super::super::arena::UNIT;
use super::super::key_tags::KeyId;
use super::super::record;
use super::expiry::is_past_grace;
use super::{AccessContext, BlockRef, Key, NonNull, Stripe};
use larder_base::cache_meta::CacheMeta;
use std::collections::VecDeque;

/// The negative entries of a stripe.
#[derive(Default)]
pub(crate) struct NegativeEntries {
    /// From the oldest to the newest. It may contain keys that are no longer negative.
    order: VecDeque<KeyId>,
    count: usize,
    /// The size of their records.
    bytes: usize,
}

impl NegativeEntries {
    /// The size of this index.
    pub(crate) fn bytes_used(&self) -> usize {
        self.order.capacity() * size_of::<KeyId>()
    }
}

/// The number of outdated keys that `order` may contain, in addition to as many as there are negative entries.
const STALE_MIN: usize = 64;

/// The keys of a database that clients see, and all its records.
#[derive(Clone, Copy, Default)]
pub(crate) struct KeyCounts {
    pub records: usize,
    pub keys: usize,
    pub expiring: usize,
    pub with_expiring_fields: usize,
}

impl Stripe {
    /// The number of keys in a database, as clients see it.
    pub fn visible_keys(&self, db: usize) -> usize {
        self.dbs.get(db).map_or(0, |db| db.keys - db.hidden)
    }

    /// Adds the keys of each database to sums, by its physical number.
    #[inline]
    pub(crate) fn add_key_counts(&self, sums: &mut Vec<KeyCounts>) {
        for (number, db) in self.dbs.numbered() {
            if number >= sums.len() {
                sums.resize(number + 1, KeyCounts::default());
            }
            let sum = &mut sums[number];
            sum.records += db.keys;
            sum.keys += db.keys - db.hidden;
            // Of the hidden records, all but guards' filters have an expiry.
            sum.expiring += db.expiring - (db.hidden - db.guard_filters);
            sum.with_expiring_fields += db.with_expiring_fields;
        }
    }

    /// Whether a database may have hidden values that are kept to be served stale.
    pub(super) fn may_have_stale_values(&self, db: usize) -> bool {
        let with_expiry = self.dbs.get(db).map_or(0, |db| db.hidden - db.guard_filters);
        // Negative entries are counted for all databases together.
        with_expiry > 0 && (with_expiry != self.negatives.count || !self.holds_only(db))
    }

    /// The number of keys in a slot, as clients see it.
    pub(crate) fn visible_keys_in_slot(&self, db: usize, local: usize) -> usize {
        let Some(db) = self.dbs.get(db) else { return 0 };
        let mut hidden = 0;
        if db.hidden > 0 {
            db.table(local).each(|found| {
                hidden += usize::from(record::cache_meta(self.arena.at(found)).is_outside_keyspace());
            });
        }
        db.table(local).len() - hidden
    }

    /// The physical numbers of the databases that have filters of guards.
    pub(crate) fn databases_with_guards(&self) -> impl Iterator<Item = usize> {
        self.dbs.numbered().filter(|(_, db)| db.guard_filters > 0).map(|(number, _)| number)
    }

    /// Hides a filter that belongs to a guard.
    pub(crate) fn hide_guard_filter(&mut self, db: usize, key: Key<'_>) {
        if let Some((_, found)) = self.find(db, key) {
            self.set_cache_meta_of(found, CacheMeta::guard_filter());
        }
    }

    /// Reverses [`Stripe::hide_guard_filter`].
    pub(crate) fn show_guard_filter(&mut self, db: usize, key: Key<'_>) {
        if let Some((_, found)) = self.find(db, key)
            && record::header(self.arena.at(found)).has_expiry_word()
            && record::cache_meta(self.arena.at(found)).is_guard_filter()
        {
            self.set_cache_meta_of(found, CacheMeta::default());
        }
    }

    /// Stores the grace period and load cost of a record, or marks it as hidden.
    pub(super) fn set_cache_meta_of(&mut self, found: BlockRef, meta: CacheMeta) {
        self.unhide(found);
        let at = self.arena.at(found);
        record::set_cache_meta(at, meta);
        if !record::cache_meta(at).is_outside_keyspace() {
            return;
        }
        let db = record::db(at);
        if let Some(db) = self.dbs.get_mut(db) {
            db.hidden += 1;
            db.guard_filters += usize::from(meta.is_guard_filter());
        }
        let place = self.key_place_of(found);
        if meta.is_uncounted() {
            // It does not count towards the quota of its tenant.
            self.count_removed(place, found);
        }
        if meta.is_negative() {
            self.negatives.count += 1;
            self.negatives.bytes += record::units(at) * UNIT;
            self.negatives.order.push_back(KeyId { hash: place.hash, local: place.local() as u8, db: db as u16 });
            self.drop_outdated_keys();
        }
    }

    /// Updates the counts before a hidden record is deleted, or gets another value or expiry.
    #[inline]
    pub(super) fn unhide(&mut self, found: BlockRef) {
        let at = self.arena.at(found);
        let header = record::header(at);
        if !header.has_expiry_word() {
            return;
        }
        let meta = record::cache_meta(at);
        if meta.is_outside_keyspace() {
            self.unhide_as(meta, found);
        }
    }

    #[cold]
    fn unhide_as(&mut self, meta: CacheMeta, found: BlockRef) {
        let at = self.arena.at(found);
        if let Some(db) = self.dbs.get_mut(record::db(at)) {
            db.hidden -= 1;
            db.guard_filters -= usize::from(meta.is_guard_filter());
        }
        if meta.is_negative() {
            self.negatives.count -= 1;
            self.negatives.bytes -= record::units(at) * UNIT;
        }
        if meta.is_uncounted() {
            self.count_added(self.key_place_of(found), found);
        }
    }

    /// Hides a value that has expired but may be served stale.
    pub(super) fn hide(&mut self, found: BlockRef) {
        let meta = record::cache_meta(self.arena.at(found));
        if meta != CacheMeta::default() && !meta.is_outside_keyspace() {
            self.set_cache_meta_of(found, meta.expired());
        }
    }

    /// Evicts the oldest negative entry. Returns whether there was one.
    pub(crate) fn evict_negative(&mut self) -> bool {
        while self.negatives.count > 0
            && let Some(id) = self.negatives.order.pop_front()
        {
            if let Some(found) = self.negative_of(id) {
                self.evicted(found);
                self.remove_ref(found);
                return true;
            }
        }
        false
    }

    /// Evicts negative entries until they take at most `bytes_max` bytes.
    pub(crate) fn limit_negatives(&mut self, bytes_max: usize) {
        while self.negatives.bytes > bytes_max && self.evict_negative() {}
    }

    /// Deletes the negative entries without a value (`LockedKeys::set_absent`), and reports nothing.
    pub fn remove_absent_entries(&mut self) {
        let mut order = std::mem::take(&mut self.negatives.order);
        order.retain(|id| match self.negative_of(*id) {
            Some(found) if record::cache_meta(self.arena.at(found)).is_absent() => {
                self.remove_ref(found);
                false
            }
            found => found.is_some(),
        });
        self.negatives.order = order;
    }

    /// The record of a key, if it is a negative entry.
    fn negative_of(&self, id: KeyId) -> Option<BlockRef> {
        let (_, found) = self.find_by_id(id)?;
        record::cache_meta(self.arena.at(found)).is_negative().then_some(found)
    }

    fn drop_outdated_keys(&mut self) {
        if self.negatives.order.len() > 2 * self.negatives.count + STALE_MIN {
            let mut order = std::mem::take(&mut self.negatives.order);
            // An entry that was written again occurs twice. The second occurrence is skipped later.
            order.retain(|id| self.negative_of(*id).is_some());
            order.truncate(2 * self.negatives.count + STALE_MIN);
            self.negatives.order = order;
        }
    }

    /// Whether clients that list keys must not see a record.
    #[inline]
    pub(super) fn is_unlisted(&self, at: NonNull<u8>, context: AccessContext) -> bool {
        if context.lists_negatives && record::cache_meta(at).is_negative() {
            // An entry without a value applies during its grace period. The others have none.
            return is_past_grace(at, context.expiry_now_ms()) || self.is_invalidated(at);
        }
        self.is_expired_or_invalidated(at, context)
            || context.expiry_now_ms() > 0 && record::cache_meta(at).is_uncounted()
    }
}
