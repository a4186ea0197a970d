//! Expiry: what a stripe adds to its timing wheel, and what it does when a bucket is due.
//!
//! The wheel has an entry for the expiry of each key, and one for the next field of a hash that expires. A new time
//! adds a new entry. The old one becomes stale and is dropped when it is due.
//!
//! Nothing expires in a slot that is being imported. Its owner sends the deletions, and a renewal may be on its way.

use super::super::header::BlockKind;
use super::super::key_changes::{ChangeKind, ReportedChanges};
use super::super::record::{self, WriteTime};
use super::super::table::{self, TablePosition};
use super::super::wheel::DueBucket;
use super::local_expiry::{ExpiryTarget, LocalExpiries};
use super::{AccessContext, BlockRef, CacheEntry, Key, KeyPlace, Stripe};
use larder_base::cache_meta::CacheMeta;
use larder_base::number::Digits;
use larder_types::object::Object;
use std::ptr::NonNull;

/// Expired fields that are removed before a command edits a hash. The rest stay hidden until the wheel removes them, so
/// that no command waits for a million of them.
const FIELDS_PER_COMMAND: usize = 256;

/// A record that an entry of the wheel may refer to.
struct ExpiryCandidate {
    found: BlockRef,
    /// When the key is deleted.
    expiry: Option<u64>,
    /// When its next field expires.
    fields: Option<u64>,
}

/// When the next field of a hash expires, as Unix time in milliseconds.
#[inline]
pub(super) fn next_field_expiry(at: NonNull<u8>) -> Option<u64> {
    if record::header(at).kind() != BlockKind::Object {
        return None;
    }
    // SAFETY: the collection lives as long as the record, and the stripe's lock is held.
    match unsafe { record::object(at).as_ref() } {
        Object::Hash(hash) => hash.next_expiry(),
        _ => None,
    }
}

/// Whether a collection has no visible elements left.
pub(super) fn is_empty_at(object: &Object, now_ms: u64) -> bool {
    match object {
        Object::Hash(hash) if hash.next_expiry().is_some_and(|due| due <= now_ms) => hash.len_at(now_ms) == 0,
        object => object.should_delete_key(),
    }
}

/// Whether all fields of a hash have expired. Then the key does not exist any more, even if its record does.
#[inline]
fn are_all_fields_expired(at: NonNull<u8>, now_ms: u64) -> bool {
    next_field_expiry(at).is_some_and(|due| due <= now_ms) && {
        // SAFETY: as in `next_field_expiry`, which has seen that this is a collection.
        is_empty_at(unsafe { record::object(at).as_ref() }, now_ms)
    }
}

/// Whether a record has expired, either as a whole or because all fields of its hash have.
#[inline]
pub(super) fn is_expired(at: NonNull<u8>, now_ms: u64) -> bool {
    record::has_expired(at, now_ms) || are_all_fields_expired(at, now_ms)
}

/// Whether an expired record may be deleted, because its grace period is over too.
#[inline]
pub(super) fn is_past_grace(at: NonNull<u8>, now_ms: u64) -> bool {
    record::cache_meta(at) == CacheMeta::default() || record::deletable_at(at).is_none_or(|until| until <= now_ms)
}

impl CacheEntry<'_> {
    /// Whether the key or all of its fields have expired at this time.
    pub fn is_expired(self, now_ms: u64) -> bool {
        is_expired(self.at, now_ms)
    }

    /// When the value was written, if that is known.
    #[inline]
    pub fn write_time(self) -> Option<WriteTime> {
        record::date(self.at)
    }

    /// Milliseconds since the value was written, if that is known.
    pub fn age_ms(self, now_ms: u64) -> Option<u64> {
        self.write_time().map(|date| date.age_ms(now_ms))
    }

    /// The grace period and load cost that are stored with the expiry.
    #[inline]
    pub fn cache_meta(self) -> CacheMeta {
        record::cache_meta(self.at)
    }
}

impl Stripe {
    /// Suspends or resumes expiry in a slot, given by its number inside the stripe.
    pub(crate) fn set_importing(&mut self, local: usize, is_on: bool) {
        self.importing = (self.importing & !(1 << local)) | (u64::from(is_on) << local);
        // The writes that were replayed after an eviction have made only a part of the key, without its TTL.
        let is_in_slot = |(_, name): &(usize, Box<[u8]>)| !is_on && self.hasher.place(name).local() == local;
        for (db, name) in self.evicted_imports.extract_if(.., is_in_slot).collect::<Vec<_>>() {
            if let Some((_, found)) = self.find(db, Key { bytes: &name, place: self.hasher.place(&name) }) {
                self.evict_sampled(found);
            }
        }
    }

    #[inline]
    pub(super) fn is_importing(&self, local: usize) -> bool {
        self.importing & (1 << local) != 0
    }

    /// Deletes an expired record and reports the reason, unless its slot is being imported.
    pub(crate) fn remove_expired(
        &mut self,
        db: usize,
        place: KeyPlace,
        at: TablePosition,
        found: BlockRef,
        now_ms: u64,
    ) {
        if self.is_importing(place.local()) {
            return;
        }
        if record::has_expired(self.arena.at(found), now_ms) {
            self.expired(found, now_ms);
        } else {
            self.all_fields_expired(found);
        }
        self.remove_at(db, place, at, found);
    }

    /// Whether all fields of a hash have expired, and this node decides that.
    pub(super) fn has_only_expired_fields(&self, place: KeyPlace, found: BlockRef, context: AccessContext) -> bool {
        context.is_authoritative()
            && !self.is_importing(place.local())
            && are_all_fields_expired(self.arena.at(found), context.expiry_now_ms())
    }

    /// Counts and reports a hash that is about to be deleted because all its fields have expired.
    pub(super) fn all_fields_expired(&mut self, found: BlockRef) {
        if let Some(Object::Hash(hash)) = self.entry(found).object() {
            self.expired_fields += hash.len() as u64;
        }
        self.report_record(found, ChangeKind::FieldsExpired { is_last: true });
    }

    /// Whether a record has expired or was invalidated. If so, it is deleted, provided that this node decides that.
    pub(crate) fn remove_if_expired(&mut self, found: BlockRef, context: AccessContext) -> bool {
        if self.is_invalidated(self.arena.at(found)) {
            let (db, place, at) = self.locate(found);
            return self.apply_invalidation(db, place, at, found, context);
        }
        let is_gone = is_expired(self.arena.at(found), context.expiry_now_ms());
        if is_gone && context.is_authoritative() && is_past_grace(self.arena.at(found), context.now_ms) {
            let (db, place, at) = self.locate(found);
            self.remove_expired(db, place, at, found, context.now_ms);
        }
        is_gone
    }

    /// Updates that number for a record, given whether it had such a field before, and whether it has one now.
    #[inline]
    pub(super) fn count_field_expiry(&mut self, found: BlockRef, had: bool, has: bool) {
        if had == has {
            return;
        }
        let db = record::db(self.arena.at(found));
        // A database is released before the value of its last key is dropped.
        if let Some(keyspace) = self.dbs.get_mut(db) {
            keyspace.with_expiring_fields = keyspace.with_expiring_fields + usize::from(has) - usize::from(had);
        }
    }

    /// Counts the record of a new value and schedules its next field, if it is a hash with fields that expire.
    #[inline]
    pub(super) fn add_field_expiry(&mut self, db: usize, place: KeyPlace, found: BlockRef, context: AccessContext) {
        if next_field_expiry(self.arena.at(found)).is_some() {
            self.count_field_expiry(found, false, true);
            self.schedule_field_expiry(db, place, None, found, context);
        }
    }

    /// Adds the next expiry of a field to the wheel, unless it has an entry in the same bucket.
    pub(super) fn schedule_field_expiry(
        &mut self,
        db: usize,
        place: KeyPlace,
        old: Option<u64>,
        found: BlockRef,
        context: AccessContext,
    ) {
        let new = next_field_expiry(self.arena.at(found));
        if new != old {
            self.update_local_expiry(db, place, ExpiryTarget::Fields, new, context);
            self.add_to_wheel(db, place, old, new, context);
        }
    }

    /// Removes expired fields before an edit of a hash.
    pub(super) fn remove_expired_fields(
        &mut self,
        db: usize,
        place: KeyPlace,
        found: BlockRef,
        context: AccessContext,
    ) {
        if context.is_authoritative()
            && next_field_expiry(self.arena.at(found)).is_some_and(|due| due <= context.now_ms)
            && !self.is_importing(place.local())
        {
            self.remove_fields_due(found, context, FIELDS_PER_COMMAND);
            self.schedule_field_expiry(db, place, None, found, context);
        }
    }

    /// Removes expired fields of a key without an edit. Returns whether it is a hash with fields that expire.
    pub(crate) fn remove_expired_fields_of(&mut self, db: usize, key: Key<'_>, context: AccessContext) -> bool {
        let Some((_, found)) = self.find_live(db, key, context) else { return false };
        let has_expiring = next_field_expiry(self.arena.at(found)).is_some();
        if has_expiring {
            self.remove_expired_fields(db, key.place, found, context);
            self.requeue(db, key.place, found);
        }
        has_expiring
    }

    /// Removes up to `max` expired fields from a hash. Returns their number.
    pub(super) fn remove_fields_due(&mut self, found: BlockRef, context: AccessContext, max: usize) -> usize {
        let at = self.arena.at(found);
        if next_field_expiry(at).is_none() {
            return 0;
        }
        self.capture_before_change(found);
        let before = record::heap_bytes(at);
        // SAFETY: it is a collection, the stripe is held mutably, and nothing else refers to it.
        let Object::Hash(hash) = (unsafe { record::object(at).as_mut() }) else { return 0 };
        let mut fields: Vec<Box<[u8]>> = Vec::new();
        let wants_names = self.reported.has(ReportedChanges::EXPIRY_AND_EVICTION);
        let removed = hash.remove_expired(context.now_ms, max, |field| {
            if wants_names {
                fields.push(field.text(&mut Digits::new()).into());
            }
        });
        let is_last = hash.is_empty();
        self.expired_fields += removed as u64;
        self.count_field_expiry(found, true, next_field_expiry(at).is_some());
        self.count_heap(self.key_place_of(found), found, before, record::heap_bytes(at));
        if removed > 0 && self.reported.is_any() {
            self.report_expired_fields(found, is_last, fields);
        }
        removed
    }

    /// Schedules the deletion of a key whose expiry was set.
    #[inline]
    pub(super) fn schedule_expiry(
        &mut self,
        db: usize,
        place: KeyPlace,
        old: Option<u64>,
        new: Option<u64>,
        context: AccessContext,
    ) {
        if new != old {
            self.update_local_expiry(db, place, ExpiryTarget::Key, new, context);
        }
        self.add_to_wheel(db, place, old, new, context);
    }

    /// Adds an expiry to the wheel, unless it has an entry in the same bucket.
    fn add_to_wheel(&mut self, db: usize, place: KeyPlace, old: Option<u64>, new: Option<u64>, context: AccessContext) {
        let Some(new) = new else { return };
        if old.is_some_and(|old| self.wheel.same_bucket(old, new)) {
            return;
        }
        self.wheel.start(context.now_ms);
        let wide = self.is_wide(db, place);
        self.wheel.add(place.local() as u8, table::short_hash(place.hash), wide, new);
    }

    /// Stores the grace period and load cost of a key that has an expiry.
    pub fn set_cache_meta(&mut self, db: usize, key: Key<'_>, meta: CacheMeta, context: AccessContext) {
        let Some((_, found)) = self.find(db, key) else { return };
        let has_expired = record::has_expired(self.arena.at(found), context.now_ms);
        self.set_cache_meta_of(found, if has_expired && meta.grace_ms() > 0 { meta.expired() } else { meta });
        let at = self.arena.at(found);
        if meta.grace_ms() > 0 {
            self.schedule_expiry(db, key.place, record::expiry(at), record::deletable_at(at), context);
        }
    }

    /// The entry of an expired key that may still be served stale.
    pub fn stale(&self, db: usize, key: Key<'_>, context: AccessContext) -> Option<CacheEntry<'_>> {
        let entry = self.entry(self.find(db, key)?.1);
        let is_stale = is_expired(entry.at, context.now_ms) && !is_past_grace(entry.at, context.now_ms);
        (is_stale && !self.is_invalidated(entry.at)).then_some(entry)
    }

    /// Deletes an expired value that could still be served stale.
    pub(crate) fn remove_stale(&mut self, db: usize, key: Key<'_>, context: AccessContext) {
        if context.is_authoritative()
            && let Some((at, found)) = self.find(db, key)
        {
            self.remove_expired(db, key.place, at, found, context.now_ms);
        }
    }

    /// Whether expiry, the sweep or compaction has something to do. `expires_at_ms` is the present, if the stripe
    /// deletes expired keys now.
    pub(crate) fn has_background_work(&mut self, expires_at_ms: Option<u64>) -> bool {
        let has_expired = expires_at_ms.is_some_and(|now_ms| {
            self.wheel.advance(now_ms);
            self.wheel.has_due()
        });
        has_expired || self.local_expiries.bytes() > 0 || self.needs_sweep() || self.arena.is_sparse()
    }

    /// Whether keys may be invalidated, or tenants have to be counted or exceed their quota.
    #[inline]
    pub(crate) fn needs_sweep(&self) -> bool {
        self.invalidation.is_pending() || self.tenant_shares.is_counting() || self.tenant_shares.is_over()
    }

    /// Deletes expired keys and fields, about `keys_max` at most. Returns whether more are due.
    pub fn expire(&mut self, context: AccessContext, keys_max: usize) -> bool {
        // After a promotion, the wheel has these keys like all others.
        self.local_expiries = LocalExpiries::default();
        self.wheel.advance(context.now_ms);
        let mut left = keys_max;
        let mut found = Vec::new();
        while left > 0 {
            let Some(mut bucket) = self.wheel.next_due() else {
                return false;
            };
            while left > 0 {
                let Some(entry) = bucket.pop() else { break };
                if let Some(ahead) = bucket.peek(4) {
                    self.prefetch_short_hash(ahead.slot, ahead.prefix, ahead.bits);
                }
                self.expiring_with_short_hash(entry.slot, entry.prefix, entry.bits, &mut found);
                left -= 1;
                let mut is_done = true;
                for candidate in &found {
                    is_done &= self.expire_one(candidate, &bucket, context, &mut left);
                }
                if !is_done {
                    // More fields of this hash are due than this call may remove.
                    bucket.push(entry);
                    left = 0;
                }
            }
            self.wheel.put_back(bucket);
        }
        self.wheel.has_due()
    }

    /// Handles one record of a due bucket. Returns whether it is done with it. `left` is the number of deletions that
    /// are still allowed.
    fn expire_one(
        &mut self,
        candidate: &ExpiryCandidate,
        bucket: &DueBucket,
        context: AccessContext,
        left: &mut usize,
    ) -> bool {
        let &ExpiryCandidate { found, expiry, fields } = candidate;
        let is_due = |time: Option<u64>| time.is_some_and(|time| time <= context.now_ms);
        let in_bucket = |time: &u64| (bucket.from_ms..bucket.to_ms).contains(time);
        if self.importing != 0 && self.is_importing(self.key_place_of(found).local()) {
            // A time that has passed is due again at the next tick.
            let times = [record::expiry(self.arena.at(found)), expiry, fields].into_iter().flatten();
            times.filter(|time| *time < bucket.to_ms).for_each(|time| self.reschedule(found, time));
            return true;
        }
        if is_due(expiry) {
            self.expired(found, context.now_ms);
            self.remove_ref(found);
            return true;
        }
        if is_due(record::expiry(self.arena.at(found))) {
            self.hide(found);
        }
        expiry.filter(in_bucket).into_iter().for_each(|time| self.reschedule(found, time));
        if !is_due(fields) {
            fields.filter(in_bucket).into_iter().for_each(|time| self.reschedule(found, time));
            return true;
        }
        // Remove at least one field, so that there is always progress.
        *left -= self.remove_fields_due(found, context, (*left).max(1)).min(*left);
        self.reschedule_fields(found, context)
    }

    /// Reschedules a hash after some of its fields expired, or deletes it if it is empty. Returns `false` if more
    /// fields are due.
    fn reschedule_fields(&mut self, found: BlockRef, context: AccessContext) -> bool {
        let at = self.arena.at(found);
        // SAFETY: fields were taken out of this collection just now.
        if is_empty_at(unsafe { record::object(at).as_ref() }, 0) {
            self.remove_ref(found);
            return true;
        }
        let db = record::db(at);
        self.requeue(db, self.key_place_of(found), found);
        match next_field_expiry(at) {
            Some(next) if next <= context.now_ms => false,
            next => {
                next.into_iter().for_each(|time| self.reschedule(found, time));
                true
            }
        }
    }

    fn prefetch_short_hash(&self, slot: u8, prefix: u32, bits: u8) {
        for db in self.dbs.iter() {
            db.table(slot as usize).prefetch_short_hash(prefix, bits);
        }
    }

    /// Adds all expiry times of a record to the wheel.
    pub(super) fn reschedule_all(&mut self, found: BlockRef) {
        let at = self.arena.at(found);
        let times = [record::deletable_at(at), next_field_expiry(at)];
        times.into_iter().flatten().for_each(|time| self.reschedule(found, time));
    }

    /// Finds the records with an expiry that match an entry of the wheel.
    fn expiring_with_short_hash(&self, slot: u8, prefix: u32, bits: u8, found: &mut Vec<ExpiryCandidate>) {
        found.clear();
        for db in self.dbs.iter() {
            db.table(slot as usize).each_with_short_hash(prefix, bits, |candidate| {
                let at = self.arena.at(candidate);
                let (expiry, fields) = (record::deletable_at(at), next_field_expiry(at));
                if expiry.or(fields).is_some()
                    && table::matches_short_hash(self.hasher.hash(record::key(at)), prefix, bits)
                {
                    found.push(ExpiryCandidate { found: candidate, expiry, fields });
                }
            });
        }
    }

    fn reschedule(&mut self, found: BlockRef, expiry: u64) {
        let at = self.arena.at(found);
        let place = self.hasher.place(record::key(at));
        let wide = self.is_wide(record::db(at), place);
        self.wheel.add(place.local() as u8, table::short_hash(place.hash), wide, expiry);
    }
}
