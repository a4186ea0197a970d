//! Edits of collections in place: the work before and after.

use super::super::edit::OpenedCollection;
use super::super::key_changes::ChangeKind;
use super::super::record::{self, PlacedValue};
use super::super::table::TablePosition;
use super::{AccessContext, BlockRef, DISCARD_OBJECT_MIN, DiscardedValue, Key, Stripe, expiry};
use larder_types::shared_vec::SharedBox;
use larder_types::stream::ConsumerGroup;

impl Stripe {
    /// Finds a key that is to be edited. Counts an access, but no hit or miss.
    pub(crate) fn open(
        &mut self,
        db: usize,
        key: Key<'_>,
        context: AccessContext,
    ) -> Option<(TablePosition, BlockRef)> {
        let (at, found) = self.find_live(db, key, context)?;
        self.capture_before_change(found);
        self.touch(found, context);
        self.remove_expired_fields(db, key.place, found, context);
        Some((at, found))
    }

    /// Stores an empty collection that is to be edited. Also returns whether its record is new: it is then queued for
    /// eviction by [`Stripe::close`], as its size decides on the queue.
    pub(crate) fn create(
        &mut self,
        db: usize,
        key: Key<'_>,
        placed: PlacedValue<'_>,
        context: AccessContext,
    ) -> ((TablePosition, BlockRef), bool) {
        if self.find(db, key).is_some() {
            // A stale value or a negative entry.
            self.put(db, key, placed, None, context);
            return (self.open(db, key, context).expect("it has just been made"), false);
        }
        self.heap_bytes += placed.heap_bytes();
        self.collections += 1;
        let block = self.insert(db, key, placed.units(db, key.bytes.len(), false), placed, None, context);
        ((self.position_of(db, key.place, block), block), true)
    }

    /// When the next field of a hash expires.
    pub(crate) fn next_field_expiry(&self, found: BlockRef) -> Option<u64> {
        expiry::next_field_expiry(self.arena.at(found))
    }

    /// Completes an edit: counts the new size, schedules the next expiry of a field, and deletes the key if the
    /// collection is empty.
    pub(crate) fn close(&mut self, db: usize, opened: OpenedCollection, is_changed: bool, context: AccessContext) {
        let block = self.arena.at(opened.found);
        // SAFETY: the edit is over, so this is the only reference.
        let is_spent = expiry::is_empty_at(unsafe { record::object(block).as_ref() }, context.expiry_now_ms());
        let bytes = record::heap_bytes(block);
        let place = opened.place;
        self.count_heap(place, opened.found, opened.bytes, bytes);
        if opened.is_new {
            self.finish_insert(db, place, opened.found, record::units(block), None, context);
        }
        let has_expiring = self.next_field_expiry(opened.found).is_some();
        self.count_field_expiry(opened.found, opened.next_field_expiry.is_some(), has_expiring);
        if is_changed {
            let how = if is_spent { ChangeKind::Removed } else { ChangeKind::Written };
            self.changed(db, Key { bytes: record::key(block), place }, how);
        }
        if is_spent {
            return self.remove_at(db, place, opened.at, opened.found);
        }
        self.schedule_field_expiry(db, place, opened.next_field_expiry, opened.found, context);
        // A parked hash may be evicted once all its fields have a TTL.
        if !opened.is_new && (bytes != opened.bytes || has_expiring && self.is_parked(opened.found)) {
            self.requeue(db, place, opened.found);
        }
    }

    /// Frees a consumer group. The reaper does it if the group has many pending entries.
    pub(crate) fn discard_group(&mut self, group: SharedBox<ConsumerGroup>) {
        let is_large = group.bytes() >= DISCARD_OBJECT_MIN;
        self.discard(DiscardedValue::Group(group), is_large);
    }
}
