//! Numbered invalidations, for the keys under `sites invalidate`.
//!
//! These keys have no versions. Instead, each invalidation has a number, which is a stamp of its site's sequence. A slot has
//! a **watermark** for each site: the number of that site's last invalidation in it. Watermarks travel with the keys.
//!
//! When a link starts to serve a slot, the sender names the last invalidation that it cannot send again. If the receiver's
//! watermark is lower, that invalidation is lost, and the receiver clears the slot. Nothing else makes it drop a key.

use crate::codec::Wire;
use crate::horizons::Horizon;
use crate::keyspace::{Keyspace, LockedKey};
use crate::messages::{Change, KeyName, runs};
use crate::metadata::Metadata;
use crate::site::{ALL_SITES, OWN, Site};
use larder_base::change_log::ChangeLog;
use larder_base::stamp::Stamp;
use larder_rules::SiteMode;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// What the node knows about a slot since it has taken it over.
#[derive(Clone, Copy, Default)]
pub struct QueuedSlot {
    /// The last invalidation that is not in the queue.
    pub base: Stamp,
    /// The end of the queue at the start.
    pub since: u64,
    /// The last invalidation of the slot's earlier owners in this site. The keys also reflect all after `complete_since`.
    pub inherited: Stamp,
    pub complete_since: Stamp,
    pub follows_crash: bool,
    /// A bit for each site that has not yet compared `inherited` with its watermark.
    pub unchecked: u8,
    /// The Unix time of the start, if the slot had no keys then. No earlier invalidation concerns its keys.
    pub empty_at_ms: Option<u64>,
}

/// The watermarks and the queue, which change together.
#[derive(Default)]
pub struct Watermarks {
    /// By site and slot. The node's own site comes first.
    pub by_site: Vec<Vec<Stamp>>,
    pub slots: Vec<QueuedSlot>,
    /// Encoded [`Change`]s.
    pub queue: ChangeLog<Vec<u8>>,
    /// The own watermarks that the node has noted on disk. `Some` from loading its files until it serves their keys.
    pub noted: Option<Vec<Stamp>>,
    /// Whether the site has had a link.
    pub has_linked: bool,
}

/// Whether a watermark stands for an invalidation. Those without a site are the guesses that `3ac0d07` makes at each start.
pub fn is_invalidation(watermark: Stamp) -> bool {
    watermark != Stamp::NONE && watermark.site() != Stamp::NO_SITE
}

impl Watermarks {
    pub fn new(sites: usize, slots: u16) -> Watermarks {
        let by_site = vec![vec![Stamp::NONE; slots.into()]; sites];
        Watermarks { by_site, slots: vec![QueuedSlot::default(); slots.into()], ..Watermarks::default() }
    }

    /// Returns whether that is news. Any watermark of another site, even for no slots, shows that there has been a link.
    pub fn raise(&mut self, site: usize, slots: Range<u16>, stamp: Stamp) -> bool {
        let mut is_news = site != OWN && !std::mem::replace(&mut self.has_linked, true);
        for watermark in self.by_site[site].get_mut(slots.start.into()..slots.end.into()).unwrap_or_default() {
            is_news |= *watermark < stamp;
            *watermark = stamp.max(*watermark);
        }
        is_news
    }

    pub fn push(&mut self, change: &Change<'_>, budget: usize) {
        let excess = self.queue.append(budget, |out| change.put(out));
        self.trim(excess);
    }

    /// Removes the blocks of the queue before an offset.
    pub fn trim(&mut self, offset: u64) {
        while let Some(block) = self.queue.pop_before(offset) {
            let mut entries = &block[..];
            let mut groups: Vec<(Vec<Range<u16>>, Stamp)> = Vec::new();
            while let Ok(change) = Change::take(&mut entries) {
                match change {
                    Change::Invalidate { slot, stamp, .. } | Change::LockChanged { slot, stamp, .. } => {
                        self.raise_base(slot, stamp)
                    }
                    Change::InvalidateGroup { slots, stamp, .. } => {
                        // Only the last group with the same slots matters, and visiting all slots takes time.
                        groups.pop_if(|(last, _)| *last == slots);
                        groups.push((slots, stamp));
                    }
                    _ => {}
                }
            }
            for (ranges, stamp) in groups {
                for slot in ranges.into_iter().flatten() {
                    self.raise_base(slot, stamp);
                }
            }
        }
    }

    fn raise_base(&mut self, slot: u16, stamp: Stamp) {
        let base = &mut self.slots[usize::from(slot)].base;
        *base = stamp.max(*base);
    }
}

impl Site {
    /// A command has written or deleted a key under `sites invalidate`. The change of a lock spares the locks of other sites.
    pub fn invalidated(&self, key: KeyName<'_>, slot: u16, is_lock: bool, now_ms: u64) -> Metadata<'_> {
        let mut watermarks = self.watermarks.lock();
        let stamp = self.clock.next_in_sequence(now_ms, self.number);
        watermarks.raise(OWN, slot..slot + 1, stamp);
        let change =
            if is_lock { Change::LockChanged { key, slot, stamp } } else { Change::Invalidate { key, slot, stamp } };
        watermarks.push(&change, self.budget() / 8);
        self.watermark(OWN, slot..slot + 1, stamp)
    }

    /// Takes a number for an invalidation that is held back. It counts as lost unless another one of the slot follows.
    pub fn announce_invalidation(&self, slot: u16, now_ms: u64) -> Metadata<'_> {
        let mut watermarks = self.watermarks.lock();
        let stamp = self.clock.next_in_sequence(now_ms, self.number);
        watermarks.raise(OWN, slot..slot + 1, stamp);
        self.watermark(OWN, slot..slot + 1, stamp)
    }

    pub(crate) fn watermark(&self, site: usize, slots: Range<u16>, stamp: Stamp) -> Metadata<'_> {
        Metadata::Watermark { site: self.names[site].as_bytes(), slots, stamp }
    }

    /// Removes the keys of a slot under `sites invalidate`.
    pub(crate) fn clear_slot(&self, keys: &impl Keyspace, slot: u16, work: &mut usize) {
        for (_, key) in keys.keys_in_slot(slot, SiteMode::Invalidate, work) {
            if let Some(mut locked) = keys.lock(key.borrowed(), |_| true) {
                locked.remove();
                self.dropped.fetch_add(1, Relaxed);
            }
        }
    }

    /// Another site or the disk knows of an invalidation that this site has made in a slot. If the node has lost it, it
    /// clears the slot, and tells the other sites. Returns whether it has cleared the slot.
    pub(crate) fn recover_invalidation(&self, keys: &impl Keyspace, slot: u16, stamp: Stamp) -> bool {
        let mut watermarks = self.watermarks.lock();
        let queued = watermarks.slots[usize::from(slot)];
        if !is_invalidation(stamp) || stamp <= queued.inherited {
            return false;
        }
        // The answer to a repeated batch names one of the node's own invalidations, which may hide a lost one.
        let is_own = (queued.complete_since..=watermarks.by_site[OWN][usize::from(slot)]).contains(&stamp);
        if !is_own {
            watermarks.slots[usize::from(slot)].inherited = stamp;
            watermarks.raise_base(slot, stamp);
            watermarks.push(&Change::Resume { slots: slot..slot + 1, base: stamp, inherited: None }, self.budget() / 8);
        }
        drop(watermarks);
        let is_outdated = queued.empty_at_ms.is_none() && (queued.follows_crash || !is_own);
        if is_outdated {
            self.clear_slot(keys, slot, &mut 0);
        }
        self.publish(keys, &self.watermark(OWN, slot..slot + 1, stamp));
        is_outdated
    }

    /// Starts the queue for some slots, at a mark.
    pub(crate) fn take_over_watermarks(
        &self,
        keys: &impl Keyspace,
        slots: &[u16],
        taken_over: Stamp,
        follows_crash: bool,
    ) {
        let noted = self.watermarks.lock().noted.take().unwrap_or_default();
        for &slot in slots {
            let empty_at_ms = keys.is_empty(slot).then(|| keys.now_ms());
            let mut watermarks = self.watermarks.lock();
            let base = watermarks.by_site[OWN][usize::from(slot)];
            let since = watermarks.queue.end();
            let recovered = self.horizons.get(Horizon::Recovered, slot);
            // An invalidation since an earlier crash hides those that were lost in it, until the other sites have answered.
            let hides_crash =
                recovered != Stamp::NONE && (self.horizons.get(Horizon::Applied, slot)..base).contains(&recovered);
            watermarks.slots[usize::from(slot)] = QueuedSlot {
                base,
                since,
                inherited: if hides_crash { Stamp::NONE } else { base },
                complete_since: if hides_crash { recovered } else { taken_over },
                follows_crash,
                unchecked: ALL_SITES,
                empty_at_ms,
            };
            drop(watermarks);
            if hides_crash && follows_crash {
                // The horizon is about to move, and no later owner would know of the doubt.
                self.clear_slot(keys, slot, &mut 0);
            }
            self.recover_invalidation(keys, slot, noted.get(usize::from(slot)).copied().unwrap_or_default());
        }
    }

    pub(crate) fn each_watermark(&self, slots: &[u16], mut visit: impl FnMut(Metadata<'_>)) {
        let all = self.watermarks.lock();
        for (site, watermarks) in all.by_site.iter().enumerate() {
            if all.has_linked {
                visit(self.watermark(site, 0..0, Stamp::NONE));
            }
            let watermarks = slots.iter().map(|slot| (*slot, watermarks[usize::from(*slot)]));
            for (slots, stamp) in runs(watermarks.filter(|(_, watermark)| *watermark != Stamp::NONE)) {
                visit(self.watermark(site, slots, stamp));
            }
        }
    }

    /// The last invalidation of the node's own site in each slot.
    pub fn own_watermarks(&self) -> Vec<Stamp> {
        self.watermarks.lock().by_site[OWN].clone()
    }

    /// The node has loaded its files. `noted` has [`Site::own_watermarks`] of an earlier run, or none. `is_intact` says
    /// whether the files have all writes of the last run.
    pub fn loaded(&self, noted: Vec<Stamp>, is_intact: bool) {
        self.horizons.is_intact.store(is_intact, Relaxed);
        self.watermarks.lock().noted = Some(noted);
    }
}
