//! Applies what concerns many keys under `sites invalidate`. `watermarks.rs` has the model.

use super::{Receiver, WORK_MAX};
use crate::keyspace::{Keyspace, LockedKey, SLOTS_PER_STRIPE};
use crate::messages::{Answer, Group, GroupTarget, ranges};
use crate::watermarks::is_invalidation;
use larder_base::stamp::Stamp;
use larder_rules::SiteMode;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

impl<K: Keyspace> Receiver<'_, K> {
    /// Handles the slots that lack an invalidation up to `base`. Returns whether all are done.
    pub(super) fn resume(&mut self, slots: Range<u16>, base: Stamp, inherited: Option<Stamp>) -> bool {
        let first = slots.start.max(self.progress.slot);
        let mut slot = first;
        while slot < slots.end && self.work < WORK_MAX {
            if self.serves(slot) {
                self.resume_slot(slot, base, inherited);
            }
            self.work += 1;
            slot += 1;
        }
        self.raise_watermarks(first..slot, base);
        self.progress.slot = slot;
        slot >= slots.end
    }

    fn resume_slot(&mut self, slot: u16, base: Stamp, inherited: Option<Stamp>) {
        let watermarks = self.site.watermarks.lock();
        let watermark = watermarks.by_site[self.from][usize::from(slot)];
        let empty_at_ms = watermarks.slots[usize::from(slot)].empty_at_ms.unwrap_or(0);
        drop(watermarks);
        if is_invalidation(watermark) && inherited.is_some_and(|inherited| watermark > inherited) {
            self.answer(Answer::Ahead { slot, watermark });
        }
        let skew_ms = self.site.clock.difference_max_ms.load(Relaxed);
        // A start in the future was timed by a wrong clock.
        let precedes_keys = base.unix_ms() + skew_ms < empty_at_ms && empty_at_ms <= self.keys.now_ms() + skew_ms;
        if is_invalidation(base) && watermark < base && !precedes_keys {
            if !std::mem::replace(&mut self.has_ended_leases, true) {
                self.keys.end_leases();
            }
            self.site.clear_slot(self.keys, slot, &mut self.work);
        }
    }

    pub(super) fn raise_watermarks(&self, slots: Range<u16>, stamp: Stamp) {
        for slots in ranges(slots.filter(|slot| self.serves(*slot))) {
            self.site.publish(self.keys, &self.site.watermark(self.from, slots, stamp));
        }
    }

    /// Returns whether all slots are done.
    pub(super) fn invalidate_group(
        &mut self,
        group: Group<'_>,
        stale_ms: Option<u64>,
        slots: Vec<Range<u16>>,
        stamp: Stamp,
    ) -> bool {
        let mut is_done = false;
        if self.progress.slot == 0 {
            self.keys.end_leases_of(group);
            is_done = !self.keys.may_have(group, SiteMode::Invalidate) || self.keys.invalidate_at_once(group, stale_ms);
        }
        // Tags have an index in each stripe. Other groups need a look at every key.
        let step = if matches!(group.target, GroupTarget::Tag { .. }) { SLOTS_PER_STRIPE } else { 1 };
        for slots in &slots {
            let first = slots.start.max(self.progress.slot);
            let end = slots.end.min(self.site.slots).max(first);
            let mut slot = if is_done { end } else { first };
            while slot < end && self.work < WORK_MAX {
                let next = end.min((slot / step + 1) * step);
                for key in self.keys.members(group, SiteMode::Invalidate, slot..next, &mut self.work) {
                    match (self.lock(key.borrowed(), SiteMode::Invalidate), stale_ms) {
                        (Some(mut locked), Some(stale_ms)) => locked.make_stale(stale_ms),
                        (Some(mut locked), None) => locked.remove(),
                        (None, _) => {}
                    }
                }
                self.work += 1;
                slot = next;
            }
            self.raise_watermarks(first..slot, stamp);
            self.progress.slot = slot;
            if slot < end {
                return false;
            }
        }
        self.work += usize::from(SLOTS_PER_STRIPE);
        true
    }
}
