//! Which invalidations each slot reflects, and the queue of the node's own.
//!
//! Keys under `sites invalidate` have no stamps. Instead, a slot has a **watermark** for each site: the stamp of that site's last
//! invalidation that was applied to it. Watermarks travel with the keys. When a link starts to serve a slot, the sender names the
//! last invalidation that it cannot send again. A receiver with a lower watermark has missed something, and clears the slot.

use crate::codec::Wire;
use crate::messages::Change;
use larder_base::change_log::ChangeLog;
use larder_base::stamp::Stamp;
use std::ops::Range;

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
}

impl Watermarks {
    pub fn new(sites: usize, slots: u16) -> Watermarks {
        Watermarks {
            by_site: vec![vec![Stamp::NONE; slots.into()]; sites],
            slots: vec![QueuedSlot::default(); slots.into()],
            queue: ChangeLog::default(),
            is_suspect: false,
        }
    }

    /// Returns whether any watermark has risen.
    pub fn raise(&mut self, site: usize, slots: Range<u16>, stamp: Stamp) -> bool {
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
