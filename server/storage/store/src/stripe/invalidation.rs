//! Invalidation of many keys at once, by tag or by prefix.
//!
//! An invalidation takes constant time. A look-up deletes an invalidated key before anything else
//! ([`Stripe::find_live`]), and scans skip it. The remaining ones are deleted in the background
//! ([`Stripe::sweep_invalidated`]). Without pending invalidations, a look-up only tests one byte.

use super::super::invalidation::{TagSelection, TaggedKeys};
use super::super::key_changes::{ChangeKind, ReportedChanges};
use super::super::key_labels::{KeyLabels, MemcachedKeys, MemcachedMeta};
use super::super::key_tags::{CountStep, ExpiryPlan, KeyId, KeyTags, TagList, TagSearch};
use super::super::prefix_invalidation::{PrefixInvalidations, PrefixTicket};
use super::super::record;
use super::super::walk::{Stride, WalkCursor};
use super::{AccessContext, BlockRef, Key, KeyPlace, MissCause, NonNull, Stripe, TablePosition, expiry};
use larder_base::cache_meta::CacheMeta;
use std::sync::Arc;
use string_flush::StringFlushes;

mod string_flush;

/// Up to this many keys of a tag are always examined when they are counted. That also finds those that have expired
/// within the present tick of the timing wheel.
const ALWAYS_EXAMINED_MAX: usize = 32;

/// The labels of a stripe's keys, and its pending invalidations. It is small, because it shares a cache line with the fields that
/// every look-up reads.
#[derive(Default)]
#[repr(C)]
pub(crate) struct InvalidationState {
    /// Whether any key may be invalidated. Every look-up reads this, so it comes first.
    is_pending: bool,
    /// Whether there are any labels or pending invalidations.
    is_any: bool,
    /// Heap bytes.
    pub(crate) bytes: usize,
    all: Box<InvalidationTables>,
}

#[derive(Default)]
struct InvalidationTables {
    tags: KeyTags,
    prefixes: PrefixInvalidations,
    memcached: MemcachedKeys,
    strings: StringFlushes,
}

impl InvalidationState {
    /// Whether any key may be invalidated.
    #[inline]
    pub(crate) fn is_pending(&self) -> bool {
        self.is_pending
    }

    /// Whether there are any labels or pending invalidations.
    #[inline]
    pub(super) fn is_any(&self) -> bool {
        self.is_any
    }

    fn changed(&mut self) {
        self.is_pending = self.all.tags.is_pending() || self.all.prefixes.is_pending() || self.all.strings.is_pending();
        let InvalidationTables { tags, prefixes, memcached, strings } = &*self.all;
        self.is_any = self.is_pending || !tags.is_empty() || !memcached.is_empty();
        self.bytes =
            if self.is_any { tags.bytes() + prefixes.bytes() + memcached.bytes() + strings.bytes() } else { 0 };
    }

    fn plan_of(&self, id: KeyId, key: &[u8]) -> Option<ExpiryPlan> {
        self.all.tags.plan_of(id).into_iter().chain(self.all.prefixes.plan_of(id, key)).reduce(ExpiryPlan::and)
    }
}

fn id(db: usize, place: KeyPlace) -> KeyId {
    KeyId { hash: place.hash, local: place.local() as u8, db: db as u16 }
}

/// Until when an invalidated record may be served stale; `None` if it must be deleted instead.
fn stale_until(at: NonNull<u8>, at_ms: u64, keep_ms: u64, now_ms: u64) -> Option<u64> {
    let until = record::deletable_at(at).unwrap_or(at_ms + keep_ms);
    (until > now_ms && !record::cache_meta(at).is_absent()).then_some(until)
}

impl Stripe {
    /// Adds tags to a key. Returns how many of them are new, or `None` if the key does not exist.
    pub fn tag<'t>(
        &mut self,
        db: usize,
        key: Key<'_>,
        tags: impl Iterator<Item = &'t [u8]>,
        context: AccessContext,
    ) -> Option<usize> {
        self.find_live(db, key, context)?;
        let id = id(db, key.place);
        let new = tags.filter(|tag| self.invalidation.all.tags.add(id, tag)).count();
        self.invalidation.changed();
        if new > 0 {
            self.changed(db, key, ChangeKind::Written);
        }
        Some(new)
    }

    /// The tags of a key in no particular order.
    pub fn tags_of(&self, db: usize, place: KeyPlace) -> TagList {
        if self.invalidation.is_any {
            self.invalidation.all.tags.of(id(db, place)).map(Box::from).collect()
        } else {
            Vec::new()
        }
    }

    /// The tags and flags of a key.
    pub fn labels_of(&self, db: usize, place: KeyPlace) -> KeyLabels {
        KeyLabels { tags: self.tags_of(db, place), flags: self.memcached_meta(db, place).flags }
    }

    /// The tags and flags of a record.
    pub(super) fn labels_at(&self, at: NonNull<u8>) -> KeyLabels {
        if !self.invalidation.is_any {
            return KeyLabels::default();
        }
        self.labels_of(record::db(at), self.hasher.place(record::key(at)))
    }

    /// The flags and the CAS value of a key.
    pub fn memcached_meta(&self, db: usize, place: KeyPlace) -> MemcachedMeta {
        if self.invalidation.is_any { self.invalidation.all.memcached.get(id(db, place)) } else { Default::default() }
    }

    /// Stores the flags and the CAS value of a key. No effect if the key does not exist.
    pub(crate) fn set_memcached_meta(&mut self, db: usize, key: Key<'_>, meta: MemcachedMeta) {
        let Some((_, found)) = self.find(db, key) else { return };
        if meta.flags != self.memcached_meta(db, key.place).flags {
            // A snapshot in progress has the flags of its own point in time.
            self.capture_before_change(found);
        }
        self.invalidation.all.memcached.set(id(db, key.place), meta);
        self.memcached_changed();
    }

    /// The number of keys with flags or a CAS value.
    #[cfg(test)]
    pub(crate) fn memcached_keys(&self) -> usize {
        self.invalidation.all.memcached.len()
    }

    /// Removes the CAS value of a key that has changed.
    pub(super) fn forget_cas(&mut self, db: usize, key: &[u8]) {
        let id = id(db, self.hasher.place(key));
        let meta = self.invalidation.all.memcached.get(id);
        if meta.cas != 0 {
            self.invalidation.all.memcached.set(id, MemcachedMeta { cas: 0, ..meta });
            self.memcached_changed();
        }
    }

    fn memcached_changed(&mut self) {
        self.reported.set(ReportedChanges::CAS_VALUES, self.invalidation.all.memcached.has_cas());
        self.invalidation.changed();
    }

    /// Makes the value of a key stale. Returns whether the key existed.
    pub(crate) fn invalidate_key(&mut self, db: usize, key: Key<'_>, keep_ms: u64, context: AccessContext) -> bool {
        let Some((at, found)) = self.find_live(db, key, context) else {
            self.mark_is_enough(db, key.place.hash);
            return false;
        };
        if self.make_stale(db, key.place, at, found, context.now_ms, keep_ms, context) {
            self.counters.changes += 1;
        } else {
            self.remove(db, key, context);
        }
        true
    }

    /// Invalidates all keys of a database that have a tag.
    pub fn invalidate_tag(&mut self, db: usize, tag: &[u8], plan: ExpiryPlan) {
        self.invalidation.all.tags.invalidate(db as u16, tag, plan);
        self.invalidation.changed();
    }

    /// Adds the names of the keys with each tag of a search to its list in `found`. A list that would get more than
    /// `each_max` names, or more than are `left` for all, becomes `None`.
    pub(crate) fn find_tagged(&self, search: &TagSearch, found: &mut [TaggedKeys], each_max: usize, left: &mut usize) {
        let tags = &self.invalidation.all.tags;
        for (place, group) in tags.search(search) {
            let (list, len) = (&mut found[place as usize], tags.group_len(group));
            match list {
                Some(keys) if keys.len() + len <= each_max && len <= *left => {
                    keys.extend(self.names_in_group(group));
                    *left -= len;
                }
                _ => *list = None,
            }
        }
    }

    /// The names of the keys of a database that have a tag which begins with a prefix.
    pub(crate) fn keys_by_tag_prefix(&self, db: usize, prefix: &[u8]) -> Vec<Box<[u8]>> {
        let groups = self.invalidation.all.tags.groups_with_prefix(db as u16, prefix);
        groups.flat_map(|group| self.names_in_group(group)).collect()
    }

    /// The names of the keys of a database that have a tag.
    pub(crate) fn keys_by_tag(&self, db: usize, tag: &[u8]) -> Vec<Box<[u8]>> {
        self.tag_groups(db, &[tag]).into_iter().flat_map(|group| self.names_in_group(group)).collect()
    }

    fn names_in_group(&self, group: u32) -> impl Iterator<Item = Box<[u8]>> {
        let records = self.invalidation.all.tags.keys_of(group).filter_map(|id| self.find_by_id(id));
        let records = records.map(|(_, found)| self.arena.at(found));
        records.filter(|at| !record::cache_meta(*at).is_guard_filter()).map(|at| Box::from(record::key(at)))
    }

    /// One step of counting the keys that an invalidation would remove or make stale. It takes constant time if the
    /// stripe has no key that could be gone already, or counted twice.
    pub(crate) fn count_tagged(
        &mut self,
        db: usize,
        selection: &TagSelection<'_>,
        from: usize,
        context: AccessContext,
    ) -> CountStep {
        let groups = self.tag_groups(db, selection.tags);
        if groups.is_empty() {
            return CountStep::default();
        }
        let members = self.invalidation.all.tags.count_max(&groups, 0);
        if from == 0 && groups.len() == 1 && members > ALWAYS_EXAMINED_MAX && !self.may_have_gone_keys(db, context) {
            return CountStep { keys: members, ..CountStep::default() };
        }
        self.invalidation.all.tags.count(&groups, from, |id| {
            self.find_by_id(id).is_some_and(|(_, found)| self.is_affected(self.arena.at(found), selection, context))
        })
    }

    /// An upper bound for what [`Stripe::count_tagged`] finds from a position on.
    pub(crate) fn tagged_max(&self, db: usize, tags: &[&[u8]], from: usize) -> usize {
        self.invalidation.all.tags.count_max(&self.tag_groups(db, tags), from)
    }

    /// A random key among those with a tag, whatever its state.
    pub(crate) fn random_tagged(&self, db: usize, tag: &[u8]) -> Option<Vec<u8>> {
        let id = self.invalidation.all.tags.random_key(db as u16, tag, || crate::random() as usize)?;
        Some(record::key(self.arena.at(self.find_by_id(id)?.1)).to_vec())
    }

    fn tag_groups(&self, db: usize, tags: &[&[u8]]) -> Vec<u32> {
        self.invalidation.all.tags.groups_of(db as u16, tags)
    }

    /// Whether a database may have records that are invalidated, stale or expired.
    fn may_have_gone_keys(&mut self, db: usize, context: AccessContext) -> bool {
        self.wheel.advance(context.now_ms);
        self.invalidation.is_pending || self.wheel.has_due() || self.may_have_stale_values(db)
    }

    /// Whether an invalidation changes what clients get for a record.
    fn is_affected(&self, at: NonNull<u8>, selection: &TagSelection<'_>, context: AccessContext) -> bool {
        let is_expired = expiry::is_expired(at, context.now_ms);
        if record::cache_meta(at).is_guard_filter() || is_expired && expiry::is_past_grace(at, context.now_ms) {
            return false;
        }
        let ends_stale_value = || selection.plan == ExpiryPlan::Gone && (selection.is_served_stale)(record::key(at));
        match self.plan_at(at) {
            Some(ExpiryPlan::Gone) => false,
            Some(ExpiryPlan::Stale { at_ms, keep_ms }) => {
                stale_until(at, at_ms, keep_ms, context.now_ms).is_some() && ends_stale_value()
            }
            None => !is_expired || record::cache_meta(at).is_absent() || ends_stale_value(),
        }
    }

    /// Invalidates all keys of a database that begin with the prefix of a ticket.
    pub(crate) fn invalidate_prefix(&mut self, db: usize, ticket: &Arc<PrefixTicket>) {
        if self.keys(db) > 0 || self.invalidation.all.prefixes.is_pending() {
            self.invalidation.all.prefixes.add(ticket);
            self.invalidation.changed();
        }
    }

    /// Prepares a write to a key, which makes it valid again.
    #[inline]
    pub(crate) fn clear_invalidation(&mut self, db: usize, key: Key<'_>, context: AccessContext) {
        if self.invalidation.is_pending {
            // Apply a pending invalidation first, so that a snapshot does not capture the old value.
            let _ = self.find_live(db, key, context);
            self.invalidation.all.prefixes.clear_invalidation(id(db, key.place), key.bytes);
            self.invalidation.all.strings.record_write(db, key.place);
            self.invalidation.changed();
        }
    }

    /// Removes the labels of a key that gets another value.
    #[inline]
    pub(crate) fn remove_labels(&mut self, db: usize, key: Key<'_>) {
        if self.invalidation.is_any {
            self.remove_labels_of(db, key);
        }
    }

    #[cold]
    fn remove_labels_of(&mut self, db: usize, key: Key<'_>) {
        if let Some((_, found)) = self.find(db, key) {
            // The snapshot in progress needs the old value with its labels.
            self.capture_before_change(found);
        }
        self.forget_labels(db, key.place);
    }

    /// Removes the labels of a key whose record is deleted.
    #[inline]
    pub(super) fn forget_labels(&mut self, db: usize, place: KeyPlace) {
        if self.invalidation.is_any {
            self.invalidation.all.tags.forget(id(db, place));
            self.invalidation.all.memcached.set(id(db, place), MemcachedMeta::default());
            self.memcached_changed();
        }
    }

    /// Whether a record is invalidated. Does not delete it.
    #[inline]
    pub(super) fn is_invalidated(&self, at: NonNull<u8>) -> bool {
        self.invalidation.is_pending && self.plan_at(at).is_some()
    }

    #[cold]
    fn plan_at(&self, at: NonNull<u8>) -> Option<ExpiryPlan> {
        if record::cache_meta(at).is_guard_filter() {
            // A guard may have a name under the prefix, but it is not one of the prefix's keys.
            return None;
        }
        let key = record::key(at);
        let place = self.hasher.place(key);
        if self.invalidation.all.strings.covers(at, place) {
            return Some(ExpiryPlan::Gone);
        }
        self.invalidation.plan_of(id(record::db(at), place), key)
    }

    /// Applies a pending invalidation to a record. Returns whether there was one.
    #[cold]
    pub(super) fn apply_invalidation(
        &mut self,
        db: usize,
        place: KeyPlace,
        at: TablePosition,
        found: BlockRef,
        context: AccessContext,
    ) -> bool {
        let Some(plan) = self.plan_at(self.arena.at(found)) else { return false };
        if let ExpiryPlan::Stale { at_ms, keep_ms } = plan
            && self.make_stale(db, place, at, found, at_ms, keep_ms, context)
        {
            return true;
        }
        self.report_record(found, ChangeKind::Invalidated);
        self.watch_removal(db, place, MissCause::Deleted);
        self.counters.invalidated += 1;
        self.count_for_tenant(found, true);
        self.remove_at(db, place, at, found);
        true
    }

    /// Makes a record expire in the past, so that it may be served stale for as long as it would have lived. Returns
    /// `false` if that time is over.
    #[expect(clippy::too_many_arguments, reason = "the position of a record has many parts")]
    fn make_stale(
        &mut self,
        db: usize,
        place: KeyPlace,
        at: TablePosition,
        found: BlockRef,
        at_ms: u64,
        keep_ms: u64,
        context: AccessContext,
    ) -> bool {
        let from = self.arena.at(found);
        let Some(until) = stale_until(from, at_ms, keep_ms, context.now_ms) else { return false };
        // A value that expired before the invalidation keeps its age.
        let expiry = record::expiry(from).map_or(at_ms, |expiry| expiry.min(at_ms));
        self.report_record(found, ChangeKind::MadeStale { at_ms: expiry });
        self.counters.invalidated += 1;
        self.count_for_tenant(found, true);
        // A snapshot leaves it out like a deleted key, since a loaded copy would count as fresh.
        self.exclude_from_snapshot(found);
        self.unhide(found);
        let name: Box<[u8]> = record::key(from).into();
        let key = Key { bytes: &name, place };
        self.change_expiry(db, key, at, found, Some(expiry));
        if let Some((_, found)) = self.find(db, key) {
            self.set_cache_meta_of(found, CacheMeta::new(until - expiry, 0).expired());
        }
        self.schedule_expiry(db, place, None, Some(until), context);
        // The stale value keeps its tags, but the same invalidation must not apply to it again.
        let tags = self.tags_of(db, place);
        self.invalidation.all.tags.forget(id(db, place));
        self.invalidation.all.prefixes.clear_invalidation(id(db, place), key.bytes);
        for tag in &tags {
            self.invalidation.all.tags.add(id(db, place), tag);
        }
        self.invalidation.changed();
        self.has_shrunk = true;
        true
    }

    /// Deletes up to `records_max` invalidated records by tag, and examines about as many for prefixes. Returns whether
    /// more are left by tag, or in the present pass for prefixes.
    pub(crate) fn sweep_invalidated(&mut self, context: AccessContext, records_max: usize) -> bool {
        for _ in 0..records_max {
            let Some(id) = self.invalidation.all.tags.next_invalidated() else { break };
            self.sweep_key(id, context);
        }
        if self.invalidation.all.prefixes.is_pending() {
            let mut cursor = self.invalidation.all.prefixes.sweep();
            self.sweep_records(&mut cursor, context, records_max);
            self.invalidation.all.prefixes.advance_sweep(cursor);
        }
        self.sweep_strings(context, records_max);
        self.invalidation.changed();
        let InvalidationTables { tags, prefixes, strings, .. } = &*self.invalidation.all;
        tags.is_pending() || prefixes.is_sweeping() || strings.is_pending()
    }

    /// The record of a key that is known by its hash.
    pub(super) fn find_by_id(&self, id: KeyId) -> Option<(TablePosition, BlockRef)> {
        let of_key = |found: BlockRef| self.hasher.hash(record::key(self.arena.at(found))) == id.hash;
        self.dbs.get(usize::from(id.db))?.table(usize::from(id.local)).find(id.hash, of_key)
    }

    fn sweep_key(&mut self, id: KeyId, context: AccessContext) {
        if let Some((at, found)) = self.find_by_id(id) {
            let place = self.key_place_of(found);
            self.apply_invalidation(usize::from(id.db), place, at, found, context);
        }
        if self.invalidation.all.tags.plan_of(id).is_some() {
            // No record has this hash, which should be impossible. Remove the tags so that the sweep ends.
            self.invalidation.all.tags.forget(id);
        }
    }

    /// Applies the pending invalidations to about `records_max` records from a cursor on. Returns how many it examined.
    fn sweep_records(&mut self, cursor: &mut WalkCursor, context: AccessContext, records_max: usize) -> usize {
        let mut seen = 0;
        let mut line = Vec::new();
        while seen < records_max && self.walk_step(cursor, Stride::Line, |found| line.push(found)) {
            seen += line.len().max(1);
            for found in line.drain(..) {
                if self.is_invalidated(self.arena.at(found)) {
                    let (db, place, at) = self.locate(found);
                    self.apply_invalidation(db, place, at, found, context);
                }
            }
        }
        seen
    }

    /// Whether a record has expired or was invalidated. Does not delete it.
    #[inline]
    pub(super) fn is_expired_or_invalidated(&self, at: NonNull<u8>, context: AccessContext) -> bool {
        expiry::is_expired(at, context.expiry_now_ms()) || self.is_invalidated(at)
    }
}
