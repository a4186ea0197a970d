//! Moves values out of a stripe for `RENAME`, `MOVE` and `COPY`, and sets access statistics for `RESTORE`.

use super::super::detached_value::DetachedValue;
use super::super::header::CLOCK_STEP_MS;
use super::super::key_changes::ChangeKind;
use super::super::long_string::LongString;
use super::super::policy::{AccessHistory, PolicyFamily, lfu, lru};
use super::super::record;
use super::{AccessContext, BlockKind, BlockRef, Key, Stripe};
use larder_types::object::Object;

/// The longest idle time that can be set: half the range of the access clock, so that it does not wrap around soon.
const IDLE_MAX_MS: u64 = CLOCK_STEP_MS << 11;

impl Stripe {
    /// Deletes a key and returns its value. Buffers and collections are moved, not copied.
    pub fn take(&mut self, db: usize, key: Key<'_>, context: AccessContext) -> Option<DetachedValue> {
        let (at, found) = self.find_live(db, key, context)?;
        self.capture_before_change(found);
        let entry = self.entry(found);
        let (expiry, date, past) = (entry.expiry(), entry.write_time(), context.access_history(entry.policy()));
        let shape = entry.block_kind();
        let mut taken = match shape {
            BlockKind::Heap => DetachedValue::buffer(self.detach_heap(found), expiry),
            BlockKind::Object => DetachedValue::object(self.detach_object(found), expiry),
            _ => DetachedValue::moved_from(entry),
        };
        (taken.date, taken.labels) = (date, self.labels_of(db, key.place));
        self.changed(db, key, ChangeKind::Removed);
        taken.frequency = if let Some(AccessHistory::Frequency(times)) = past { Some(times) } else { None };
        self.remove_at(db, key.place, at, found);
        Some(taken)
    }

    /// Takes the buffer of a heap value. The record is only good for being freed then.
    pub(super) fn detach_heap(&mut self, found: BlockRef) -> LongString {
        let (at, weight) = (self.arena.at(found), self.tenant_bytes(found));
        let buffer = record::take_heap(at);
        self.heap_bytes -= buffer.capacity();
        // The rest of the handle becomes plain bytes, so that nothing frees the buffer again.
        record::set_header(at, record::header(at).with_kind(BlockKind::Raw));
        self.update_tenant_bytes(self.key_place_of(found), found, weight);
        buffer
    }

    /// Takes the collection of a record. The record is only good for being freed then.
    pub(super) fn detach_object(&mut self, found: BlockRef) -> Box<Object> {
        let (at, weight) = (self.arena.at(found), self.tenant_bytes(found));
        self.heap_bytes -= record::heap_bytes(at);
        self.collections -= 1;
        self.count_field_expiry(found, self.next_field_expiry(found).is_some(), false);
        let object = record::take_object(at);
        record::set_header(at, record::header(at).with_kind(BlockKind::Raw));
        self.update_tenant_bytes(self.key_place_of(found), found, weight);
        object
    }

    /// Makes a key look idle for `idle_ms`, as far as the policy in force can represent it.
    pub fn set_idle(&mut self, db: usize, key: Key<'_>, idle_ms: u64, context: AccessContext) {
        let Some((_, found)) = self.find_live(db, key, context) else { return };
        let at = self.arena.at(found);
        let header = record::header(at);
        let clock =
            AccessContext { now_ms: context.now_ms.saturating_sub(idle_ms.min(IDLE_MAX_MS)), ..context }.clock();
        let policy =
            if self.family == PolicyFamily::Lru { lru::idle_for(idle_ms, context.now_ms) } else { header.policy() };
        record::set_header(at, header.with_clock(clock).with_policy(policy));
    }

    /// Sets the access frequency of a key as LFU policies count it. The Larder policies take it as the number of uses,
    /// and LRU policies ignore it.
    pub fn set_frequency(&mut self, db: usize, key: Key<'_>, frequency: u8, context: AccessContext) {
        let Some((_, found)) = self.find_live(db, key, context) else { return };
        let at = self.arena.at(found);
        let header = record::header(at);
        let policy = match self.family {
            PolicyFamily::Larder => header.policy().with_hits(frequency.saturating_sub(lfu::INITIAL)),
            PolicyFamily::Lfu => lfu::of(frequency, context),
            PolicyFamily::Lru => return,
        };
        record::set_header(at, header.with_policy(policy));
    }
}
