//! Expiry on a writable replica.
//!
//! A replica leaves expiry to its primary, but the primary knows nothing of what the replica's own clients write. So a
//! stripe remembers the expiries that these clients have set, and deletes those keys and fields itself. An expiry is the
//! primary's again as soon as the primary sets another. The fields of a hash count as one expiry.

use super::super::record;
use super::expiry::{is_empty_at, is_past_grace, next_field_expiry};
use super::{AccessContext, BlockRef, ExpiryMode, KeyPlace, Stripe};
use std::collections::{BTreeMap, BTreeSet};

/// What an expiry deletes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ExpiryTarget {
    Key,
    /// The fields of a hash that are due next.
    Fields,
}

/// Identifies an expiry by the place of its key. The key may have been deleted since.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ExpiryId {
    hash: u64,
    slot: u16,
    db: usize,
    target: ExpiryTarget,
}

/// The expiries that clients of a replica have set in a stripe, as Unix times in milliseconds.
#[derive(Default)]
pub(super) struct LocalExpiries {
    by_id: BTreeMap<ExpiryId, u64>,
    by_time: BTreeSet<(u64, ExpiryId)>,
}

impl LocalExpiries {
    /// Heap bytes, for two trees whose nodes are about two thirds full.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.by_id.len() * 3 * size_of::<(u64, ExpiryId)>()
    }

    /// Replaces or removes an expiry.
    #[cold]
    fn set(&mut self, id: ExpiryId, time: Option<u64>) {
        if let Some(old) = self.by_id.remove(&id) {
            self.by_time.remove(&(old, id));
        }
        if let Some(time) = time {
            self.by_id.insert(id, time);
            self.by_time.insert((time, id));
        }
    }

    /// The earliest expiry, if it is due.
    fn next_due(&self, now_ms: u64) -> Option<ExpiryId> {
        self.by_time.first().filter(|(time, _)| *time <= now_ms).map(|(_, id)| *id)
    }
}

impl Stripe {
    /// Records who has changed an expiry on a replica: one of its clients, or the primary.
    #[inline]
    pub(super) fn update_local_expiry(
        &mut self,
        db: usize,
        place: KeyPlace,
        target: ExpiryTarget,
        time: Option<u64>,
        context: AccessContext,
    ) {
        let id = ExpiryId { hash: place.hash, slot: place.slot, db, target };
        match context.expiry_mode {
            ExpiryMode::ReplicaRead if context.client_id != 0 => self.local_expiries.set(id, time),
            ExpiryMode::PrimaryStream => self.local_expiries.set(id, None),
            ExpiryMode::ReplicaRead | ExpiryMode::Authoritative | ExpiryMode::SlotImport => {}
        }
    }

    /// Deletes the keys and fields whose local expiry is due, about `keys_max` at most. Returns whether more are due.
    pub(crate) fn expire_local(&mut self, context: AccessContext, keys_max: usize) -> bool {
        let mut left = keys_max;
        while left > 0 {
            let Some(id) = self.local_expiries.next_due(context.now_ms) else { return false };
            left -= 1;
            let next = self.record_with(id).and_then(|found| match id.target {
                ExpiryTarget::Key => self.expire_local_key(found, context),
                ExpiryTarget::Fields => self.expire_local_fields(id.db, found, context, &mut left),
            });
            self.local_expiries.set(id, next);
        }
        self.local_expiries.next_due(context.now_ms).is_some()
    }

    /// Deletes a key if it has expired. Returns when it is due instead, if it may still be served stale.
    fn expire_local_key(&mut self, found: BlockRef, context: AccessContext) -> Option<u64> {
        let at = self.arena.at(found);
        if !record::has_expired(at, context.now_ms) {
            return None;
        }
        if !is_past_grace(at, context.now_ms) {
            return record::deletable_at(at);
        }
        self.expired(found, context.now_ms);
        self.remove_ref(found);
        None
    }

    /// Deletes the expired fields of a hash, and its key with the last one. Returns when the next field is due. `left`
    /// is the number of further deletions that are allowed.
    fn expire_local_fields(
        &mut self,
        db: usize,
        found: BlockRef,
        context: AccessContext,
        left: &mut usize,
    ) -> Option<u64> {
        let at = self.arena.at(found);
        let old = next_field_expiry(at)?;
        *left -= self.remove_fields_due(found, context, *left + 1).min(*left);
        // SAFETY: it is a collection, since it had a field with an expiry, and the stripe's lock is held.
        if is_empty_at(unsafe { record::object(at).as_ref() }, 0) {
            self.remove_ref(found);
            return None;
        }
        let place = self.key_place_of(found);
        self.requeue(db, place, found);
        // The wheel takes over after a promotion.
        self.schedule_field_expiry(db, place, Some(old), found, context);
        next_field_expiry(at)
    }

    fn record_with(&self, id: ExpiryId) -> Option<BlockRef> {
        let place = KeyPlace { slot: id.slot, hash: id.hash };
        let table = self.dbs.get(id.db)?.table(place.local());
        table.find(place.hash, |found| self.key_place_of(found) == place).map(|(_, found)| found)
    }
}
