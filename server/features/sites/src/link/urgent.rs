//! Sends deletions and invalidations.

use super::{Batch, Link};
use crate::codec::Wire;
use crate::keyspace::{Keyspace, LockedKey};
use crate::messages::{Change, GroupTarget, ranges, runs};
use crate::metadata::{Metadata, Tombstone};
use crate::site::Site;
use crate::watermarks::is_invalidation;
use larder_base::stamp::Stamp;
use std::sync::atomic::Ordering::Relaxed;

impl Link {
    /// Makes one batch. Returns whether more is queued.
    pub(super) fn send_urgent(&mut self, site: &Site, keys: &impl Keyspace) -> bool {
        let mut batch = self.new_batch(site, keys.now_ms());
        let has_more = self.add_deletions(site, keys, &mut batch) | self.add_invalidations(site, &mut batch);
        batch.covers_ms = (!has_more && self.key_offset == site.queue.lock().end()).then_some(batch.made_ms);
        self.send(site, keys, batch);
        has_more
    }

    /// Whether the receiver takes a change of this size.
    pub(super) fn fits(&self, site: &Site, bytes: usize) -> bool {
        let fits = bytes as u64 <= self.greeting.value_bytes_max;
        if !fits {
            site.oversized.fetch_add(1, Relaxed);
        }
        fits
    }

    /// Returns whether more are queued.
    fn add_deletions(&mut self, site: &Site, keys: &impl Keyspace, batch: &mut Batch) -> bool {
        let queue = site.deletions.lock();
        let end = queue.end();
        let Some(block) = queue.read(self.deletion_offset).map(<[u8]>::to_vec) else {
            self.deletion_offset = end;
            self.start_over();
            return false;
        };
        drop(queue);
        let mut rest = &block[..];
        while let Ok((receivers, change)) = <(u8, Change<'_>)>::take(&mut rest) {
            if receivers & 1 << self.peer != 0 {
                self.add_deletion(site, keys, &change, batch);
            }
        }
        self.deletion_offset += block.len() as u64;
        self.deletion_offset < end
    }

    /// Adds the tombstone of a key or a group, a shrink, or an era.
    pub(super) fn add_deletion(&self, site: &Site, keys: &impl Keyspace, change: &Change<'_>, batch: &mut Batch) {
        match change {
            Change::History { metadata: Metadata::Tombstone { tombstone } } => {
                let Tombstone { key, slot, kind, bound } = *tombstone;
                let Some(locked) = keys.lock(key, |slot| self.shares(slot)) else { return };
                let is_replaced =
                    locked.state().is_some_and(|state| !state.version.is_fragment() && state.version >= bound);
                // The receiver needs its stamp to take back a load.
                let is_purge = is_replaced && kind.is_deletion && locked.load_ms_max() > 0;
                drop(locked);
                if !is_replaced || is_purge {
                    self.add_tombstone(site, *tombstone, batch);
                } else if kind.is_deletion && bound.site() == site.number && self.fits(site, key.name.len()) {
                    // A later value takes its place, so that readers find no gap between the two. Loads are still outdated.
                    batch.add(&Change::Invalidate { key, slot, stamp: Stamp::NONE });
                }
            }
            Change::History { metadata: Metadata::Shrink { shrink } } => {
                if self.shares(shrink.slot) && self.fits(site, shrink.to_bytes().len()) {
                    batch.add(change);
                }
            }
            Change::History { .. } => batch.add(change),
            Change::Group { tombstone, .. } => {
                let is_shared = tombstone.slots.iter().cloned().flatten().any(|slot| self.shares(slot));
                if is_shared && self.fits(site, tombstone.group.to_bytes().len()) {
                    batch.add(change);
                }
            }
            _ => {}
        }
    }

    /// A key that is too long has never crossed, and needs no tombstone.
    pub(super) fn add_tombstone(&self, site: &Site, tombstone: Tombstone<'_>, batch: &mut Batch) {
        if self.fits(site, tombstone.key.name.len()) {
            batch.add(&Change::History { metadata: Metadata::Tombstone { tombstone } });
        }
    }

    /// Returns whether more are queued.
    fn add_invalidations(&mut self, site: &Site, batch: &mut Batch) -> bool {
        if !batch.has_room() {
            return true;
        }
        let watermarks = site.watermarks.lock();
        if self.invalidation_offset < watermarks.queue.start() {
            self.to_resume = self.shared_slots().collect();
        }
        if !self.to_resume.is_empty() {
            // The queue is read again from its start, for these slots alone.
            let sent = std::mem::replace(&mut self.invalidation_offset, watermarks.queue.start());
            for from in &mut self.invalidations_from {
                *from = sent.max(*from);
            }
            let mut starts = Vec::new();
            for slot in std::mem::take(&mut self.to_resume) {
                let queued = watermarks.slots[usize::from(slot)];
                self.invalidations_from[usize::from(slot)] = queued.since;
                let is_unchecked = queued.unchecked & 1 << self.peer != 0;
                batch.checked.extend(is_unchecked.then_some((slot, self.shared[usize::from(slot)])));
                let base = if is_invalidation(queued.base) { queued.base } else { Stamp::NONE };
                starts.push((slot, (base, is_unchecked.then_some(queued.inherited))));
            }
            for (slots, (base, inherited)) in runs(starts) {
                batch.add(&Change::Resume { slots, base, inherited });
            }
        }
        let block = watermarks.queue.read(self.invalidation_offset).unwrap_or_default().to_vec();
        let end = watermarks.queue.end();
        drop(watermarks);
        let mut rest = &block[..];
        let start = self.invalidation_offset;
        while batch.has_room()
            && let Ok(change) = Change::take(&mut rest)
        {
            let offset = std::mem::replace(&mut self.invalidation_offset, start + (block.len() - rest.len()) as u64);
            let is_due = |slot: &u16| self.shares(*slot) && self.invalidations_from[usize::from(*slot)] <= offset;
            // What is too large to send counts as an invalidation of its slots.
            let (slots, base) = match change {
                Change::Invalidate { key, slot, stamp } | Change::LockChanged { key, slot, stamp } if is_due(&slot) => {
                    if self.fits(site, key.name.len()) {
                        batch.add(&change);
                        continue;
                    }
                    (ranges([slot]), stamp)
                }
                Change::Resume { slots, base, .. } => (ranges(slots.filter(is_due)), base),
                Change::InvalidateGroup { group, stale_ms, slots, stamp } => {
                    let slots = ranges(slots.into_iter().flatten().filter(is_due));
                    if !slots.is_empty() && self.fits(site, group.to_bytes().len()) {
                        batch.is_exclusive |= matches!(group.target, GroupTarget::Prefix { .. });
                        batch.add(&Change::InvalidateGroup { group, stale_ms, slots, stamp });
                        continue;
                    }
                    (slots, stamp)
                }
                _ => continue,
            };
            for slots in slots {
                batch.add(&Change::Resume { slots, base, inherited: None });
            }
        }
        self.invalidation_offset < end
    }
}
