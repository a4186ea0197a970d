//! Which invalidations each slot reflects, and the queue of the node's own.
//!
//! Keys under `sites invalidate` have no stamps. Instead, a slot has a **watermark** for each site: the stamp of that site's last
//! invalidation that was applied to it. Watermarks travel with the keys. When a link starts to serve a slot, the sender names the
//! last invalidation that it cannot send again. A receiver with a lower watermark has missed something, and clears the slot.
//!
//! After a crash, a node cannot know its last invalidations, and **assumes** one for each slot. Its stamp has no site, and is odd
//! if the site is known to have invalidated anything. Only then do receivers act: they let their keys expire slot by slot.

use crate::codec::Wire;
use crate::keyspace::{Keyspace, LockedKey};
use crate::messages::{Change, KeyName, KeyState, ranges, runs};
use crate::metadata::Metadata;
use crate::site::{ALL_SITES, OWN, Site};
use larder_base::change_log::ChangeLog;
use larder_base::digest;
use larder_base::stamp::Stamp;
use larder_rules::SiteMode;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// The TTLs of keys that an assumed invalidation may concern. Their spread protects the database.
const FADE_MS: Range<u64> = 10_000..300_000;

/// What the queue has for one slot.
#[derive(Clone, Copy, Default)]
pub struct QueuedSlot {
    /// The last invalidation that is not in the queue.
    pub base: Stamp,
    /// The end of the queue when the node took the slot over.
    pub since: u64,
    /// The node's own watermark at that time.
    pub inherited: Stamp,
    /// A bit for each site that has not yet compared `inherited` with its watermark.
    pub unchecked: u8,
}

/// The watermarks and the queue, which change together.
pub struct Watermarks {
    /// By site and slot. The node's own site comes first.
    pub by_site: Vec<Vec<Stamp>>,
    pub slots: Vec<QueuedSlot>,
    /// Encoded [`Change`]s.
    pub queue: ChangeLog<Vec<u8>>,
    /// Whether the own watermarks are from a file that may lack the last invalidations.
    pub is_suspect: bool,
    /// A bit for each site that is known to have invalidated anything.
    pub active: u8,
    /// Whether the site has had a link.
    pub has_linked: bool,
    /// The Unix times at which slots are to be cleared.
    fading: BTreeMap<u16, u64>,
}

impl Watermarks {
    pub fn new(sites: usize, slots: u16) -> Watermarks {
        Watermarks {
            by_site: vec![vec![Stamp::NONE; slots.into()]; sites],
            slots: vec![QueuedSlot::default(); slots.into()],
            queue: ChangeLog::default(),
            is_suspect: false,
            active: 0,
            has_linked: false,
            fading: BTreeMap::new(),
        }
    }

    /// Returns whether any watermark has risen.
    pub fn raise(&mut self, site: usize, slots: Range<u16>, stamp: Stamp) -> bool {
        self.active |= u8::from(stamp != Stamp::NONE && (stamp.site() != Stamp::NO_SITE || stamp.is_odd())) << site;
        self.has_linked |= site != OWN;
        let watermarks = self.by_site[site].get_mut(slots.start.into()..slots.end.into()).unwrap_or_default();
        watermarks.iter_mut().fold(false, |has_risen, watermark| {
            has_risen | (std::mem::replace(watermark, stamp.max(*watermark)) < stamp)
        })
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
                    Change::Invalidate { slot, stamp, .. } => self.raise_base(slot..slot + 1, stamp),
                    Change::Resume { slots, base, .. } => self.raise_base(slots, base),
                    Change::InvalidateGroup { slots, stamp, .. } => {
                        // Only the last group with the same slots matters, and visiting all slots takes time.
                        groups.pop_if(|(last, _)| *last == slots);
                        groups.push((slots, stamp));
                    }
                    _ => {}
                }
            }
            for (ranges, stamp) in groups {
                ranges.into_iter().for_each(|slots| self.raise_base(slots, stamp));
            }
        }
    }

    fn raise_base(&mut self, slots: Range<u16>, stamp: Stamp) {
        self.slots[slots.start.into()..slots.end.into()].iter_mut().for_each(|slot| slot.base = slot.base.max(stamp));
    }
}

impl Site {
    /// A command has written or deleted a key under `sites invalidate`.
    pub fn invalidated(&self, key: KeyName<'_>, slot: u16, now_ms: u64) -> Metadata<'_> {
        let mut watermarks = self.watermarks.lock();
        let stamp = self.clock.next_in_sequence(now_ms, self.number);
        watermarks.raise(OWN, slot..slot + 1, stamp);
        watermarks.push(&Change::Invalidate { key, slot, stamp }, self.budget() / 8);
        self.watermark(OWN, slot..slot + 1, stamp)
    }

    /// Tells all sites that invalidations of some ascending slots may be lost.
    pub(crate) fn assume_invalidation(&self, keys: &impl Keyspace, slots: &[u16]) {
        let slots = ranges(slots.iter().copied());
        let mut watermarks = self.watermarks.lock();
        let is_active = watermarks.active & 1 << OWN != 0;
        let base = self.clock.next_in_sequence(keys.now_ms(), Stamp::NO_SITE).with_parity(is_active);
        self.clock.sequence.raise(base);
        for slots in &slots {
            watermarks.raise(OWN, slots.clone(), base);
            watermarks.push(&Change::Resume { slots: slots.clone(), base, inherited: None }, self.budget() / 8);
        }
        drop(watermarks);
        slots.into_iter().for_each(|slots| keys.record(&self.watermark(OWN, slots, base)));
    }

    pub(crate) fn watermark(&self, site: usize, slots: Range<u16>, stamp: Stamp) -> Metadata<'_> {
        Metadata::Watermark { site: self.names[site].as_bytes(), slots, stamp }
    }

    /// Removes the keys of a slot under `sites invalidate`.
    pub(crate) fn clear_slot(&self, keys: &impl Keyspace, slot: u16, work: &mut usize) {
        for (_, key) in keys.keys_in_slot(slot, SiteMode::Invalidate, work) {
            keys.lock(key.borrowed(), |_| true).into_iter().for_each(|mut locked| locked.remove());
            self.dropped.fetch_add(1, Relaxed);
        }
    }

    /// Lets those keys expire soon, at a time that depends on the slot.
    pub(crate) fn fade_slot(&self, keys: &impl Keyspace, slot: u16, work: &mut usize) {
        let at_ms = keys.now_ms() + FADE_MS.start + digest::of(&slot.to_bytes()) % (FADE_MS.end - FADE_MS.start);
        for (_, key) in keys.keys_in_slot(slot, SiteMode::Invalidate, work) {
            let expiry_ms = *self.watermarks.lock().fading.entry(slot).or_insert(at_ms);
            let Some(mut locked) = keys.lock(key.borrowed(), |_| true) else { continue };
            match locked.state() {
                Some(state) if state.expiry_ms <= expiry_ms => continue,
                Some(state) => locked.set_state(KeyState { expiry_ms, ..state }),
                None => locked.remove(),
            }
            self.dropped.fetch_add(1, Relaxed);
        }
    }

    /// Removes the keys whose short TTL has been extended since, as a sliding one is.
    pub(crate) fn clear_faded_slots(&self, keys: &impl Keyspace) {
        let due = Vec::from_iter(self.watermarks.lock().fading.extract_if(.., |_, at_ms| *at_ms <= keys.now_ms()));
        for (slot, _) in due.into_iter().filter(|(slot, _)| self.tenures().serves(*slot)) {
            for (_, key) in keys.keys_in_slot(slot, SiteMode::Invalidate, &mut 0) {
                keys.lock(key.borrowed(), |_| true).into_iter().for_each(|mut locked| locked.remove());
            }
        }
    }

    /// Starts the queue for some ascending slots.
    pub(crate) fn take_over_watermarks(&self, keys: &impl Keyspace, slots: &[u16]) {
        let mut watermarks = self.watermarks.lock();
        let is_suspect = std::mem::take(&mut watermarks.is_suspect);
        let since = watermarks.queue.end();
        let mut unknown = Vec::new();
        for &slot in slots {
            let base = watermarks.by_site[OWN][usize::from(slot)];
            watermarks.slots[usize::from(slot)] = QueuedSlot { base, since, inherited: base, unchecked: ALL_SITES };
            unknown.extend((is_suspect || base == Stamp::NONE).then_some(slot));
        }
        drop(watermarks);
        slots.iter().filter(|_| is_suspect).for_each(|slot| self.clear_slot(keys, *slot, &mut 0));
        self.assume_invalidation(keys, &unknown);
        let watermarks = &mut *self.watermarks.lock();
        unknown
            .into_iter()
            .map(usize::from)
            .for_each(|slot| watermarks.slots[slot].inherited = watermarks.by_site[OWN][slot]);
    }

    pub(crate) fn each_watermark(&self, slots: &[u16], mut visit: impl FnMut(Metadata<'_>)) {
        let all = self.watermarks.lock();
        for (site, watermarks) in all.by_site.iter().enumerate() {
            if all.active & 1 << site != 0 {
                // Assumed invalidations may have replaced all stamps that tell this. This one concerns no slot.
                visit(self.watermark(site, 0..0, Stamp::NONE.next(0, Stamp::NO_SITE).with_parity(true)));
            }
            let watermarks = slots.iter().map(|slot| (*slot, watermarks[usize::from(*slot)]));
            for (slots, stamp) in runs(watermarks.filter(|(_, watermark)| *watermark != Stamp::NONE)) {
                visit(self.watermark(site, slots, stamp));
            }
        }
    }

    /// The last invalidation of the node's own site in each slot. `None` if it has none, or does not trust them.
    pub fn own_watermarks(&self) -> Option<Vec<Stamp>> {
        let watermarks = self.watermarks.lock();
        let is_known =
            !watermarks.is_suspect && watermarks.by_site[OWN].iter().any(|watermark| *watermark != Stamp::NONE);
        is_known.then(|| watermarks.by_site[OWN].clone())
    }

    /// The node has loaded its files. `at_stop` has the [`Site::own_watermarks`] of its last run, if it has lost no write.
    pub fn loaded(&self, at_stop: Option<Vec<Stamp>>) {
        self.horizons.is_intact.store(at_stop.is_some() && at_stop == self.own_watermarks(), Relaxed);
        match (self.own_watermarks(), at_stop.filter(|watermarks| watermarks.len() == usize::from(self.slots))) {
            (Some(found), at_stop) => self.watermarks.lock().is_suspect = Some(found) != at_stop,
            (None, Some(at_stop)) => {
                for (slots, stamp) in runs((0..).zip(at_stop)) {
                    self.apply_metadata(&self.watermark(OWN, slots, stamp));
                }
            }
            (None, None) => {}
        }
    }
}
