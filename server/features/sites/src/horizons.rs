//! How much of the sites' past each slot reflects. That lets tombstones go, and still finds a copy that lacks them.
//!
//! A node cuts its history with **marks**, which are stamps of its sequence. A link tells its receiver the last mark up to
//! which it has delivered everything. Each slot has four horizons, which travel with its keys:
//!
//! | Horizon | Meaning |
//! |---|---|
//! | applied | this copy has all that the other sites had at this mark |
//! | settled | all sites had reached this as their applied horizon, so earlier tombstones are released |
//! | crashed | this copy may lack changes that its site had before this mark |
//! | recovered | the same, and the slot had keys then, which may have missed an invalidation |
//!
//! So no site's applied horizon is below another's settled one, unless it has gone back to an older copy. Such a slot is
//! **behind**: an old key that the other site does not hold may be deleted. The site that is behind drops it.

use crate::clock::SharedStamp;
use crate::codec::wire_enum;
use crate::messages::{ranges, runs};
use crate::metadata::Metadata;
use crate::site::Site;
use larder_base::stamp::{Stamp, Version};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Horizon {
    Applied,
    Settled,
    Crashed,
    Recovered,
}
wire_enum!(Horizon { 0 => Applied {}, 1 => Settled {}, 2 => Crashed {}, 3 => Recovered {} });

#[derive(Default)]
pub struct Horizons {
    by_slot: [Box<[SharedStamp]>; 4],
    /// For each slot, the highest stamp of the values that the node has taken over or restored.
    pub inherited: Box<[SharedStamp]>,
    pub mark: SharedStamp,
    /// The lowest applied horizon of the slots that the node serves.
    pub applied: SharedStamp,
    /// When a link last had to send all tombstones. The next release has to be later.
    pub last_gap: SharedStamp,
    /// By the index of a site, the mark up to which it has the node's deletions.
    pub delivered: [SharedStamp; 8],
    /// A bit for each site that may lack deletions which only the filters remember.
    pub owed: AtomicU8,
    /// The last flush of a database or of all, or else the start of the sites. Only a flush that has crossed has a site.
    pub eras: Mutex<BTreeMap<Option<u16>, Stamp>>,
    /// A bit for the number of each site that has taken part in a release.
    pub members: AtomicU32,
    /// The Unix time before which all sites have the node's versions, and that before which all versions are settled.
    pub delivered_ms: AtomicU64,
    pub settled_ms: AtomicU64,
    /// No other site has a value whose stamp this node has given after this Unix time.
    pub shared_ms: AtomicU64,
    /// Whether the keys that the node takes over next are all that its site had.
    pub is_intact: AtomicBool,
    pub has_caught_up: AtomicBool,
    /// Whether the node has stopped waiting for that.
    pub is_alone: AtomicBool,
    /// What the primary has last published about itself.
    pub is_primary_catching_up: AtomicBool,
    /// Whether a filter has refused a value since the last release.
    pub has_refused: AtomicBool,
}

impl Horizons {
    pub fn new(slots: u16) -> Horizons {
        let by_slot = [slots; 4].map(SharedStamp::for_slots);
        Horizons { by_slot, inherited: SharedStamp::for_slots(slots), ..Horizons::default() }
    }

    #[inline]
    pub fn get(&self, horizon: Horizon, slot: u16) -> Stamp {
        self.by_slot[horizon as usize][usize::from(slot)].get()
    }

    /// Returns whether any slot's horizon has risen.
    pub fn raise(&self, horizon: Horizon, slots: &[Range<u16>], stamp: Stamp) -> bool {
        let of = |slots: &Range<u16>| self.by_slot[horizon as usize].get(slots.start.into()..slots.end.into());
        slots.iter().filter_map(of).flatten().filter(|old| old.raise(stamp)).count() > 0
    }

    pub fn era_of(&self, db: Option<u16>) -> Stamp {
        let eras = self.eras.lock();
        eras.get(&db).max(eras.get(&None)).copied().unwrap_or_default()
    }

    pub fn erase(&self, slot: u16) {
        self.by_slot.iter().for_each(|horizon| horizon[usize::from(slot)].set(Stamp::NONE));
    }

    pub fn runs(&self, horizon: Horizon, slots: impl Iterator<Item = u16>) -> Vec<(Range<u16>, Stamp)> {
        runs(slots.map(|slot| (slot, self.get(horizon, slot))).filter(|(_, stamp)| *stamp != Stamp::NONE))
    }

    pub fn each_metadata(&self, horizon: Horizon, slots: &[u16], visit: impl FnMut(Metadata<'static>)) {
        metadata_of(horizon, &self.runs(horizon, slots.iter().copied())).for_each(visit);
    }
}

/// One item for each distinct stamp.
pub fn metadata_of(horizon: Horizon, runs: &[(Range<u16>, Stamp)]) -> impl Iterator<Item = Metadata<'static>> {
    let mut by_stamp: BTreeMap<Stamp, Vec<u16>> = BTreeMap::new();
    runs.iter().for_each(|(slots, stamp)| by_stamp.entry(*stamp).or_default().extend(slots.clone()));
    by_stamp.into_iter().map(move |(stamp, slots)| Metadata::Horizon { horizon, slots: ranges(slots), stamp })
}

impl Site {
    /// Whether the node has had all keys of another site since it started.
    pub fn has_caught_up(&self) -> bool {
        self.horizons.has_caught_up.load(Relaxed)
    }

    /// The node will not catch up soon. Keys from an orderly stop then count as current, as in any partition.
    pub fn stop_waiting(&self) {
        self.horizons.is_alone.store(true, Relaxed);
    }

    /// Whether the node serves slots, and is not yet to be trusted with them.
    pub fn is_catching_up(&self) -> bool {
        !self.has_caught_up() && !self.horizons.is_alone.load(Relaxed) && self.serves_slots()
    }

    /// Whether the node or its primary is catching up.
    pub fn is_unready(&self) -> bool {
        if self.serves_slots() { self.is_catching_up() } else { self.horizons.is_primary_catching_up.load(Relaxed) }
    }

    /// Whether a version is from a file, and may have been replaced while the node was away.
    #[inline]
    pub(crate) fn may_have_missed(&self, slot: u16, version: Version) -> bool {
        let is_trusted = || self.horizons.is_alone.load(Relaxed) && !self.precedes_crash(slot, version);
        !self.has_caught_up() && !self.is_written_here(slot, version) && !is_trusted()
    }

    /// Whether a site with this settled horizon may have released the tombstone of a version that the node holds.
    pub(crate) fn may_be_outdated(&self, slot: u16, version: Version, settled: Stamp) -> bool {
        let is_newcomer = self.horizons.members.load(Relaxed) & 1 << self.number == 0;
        let is_unshared = is_newcomer && [self.number, Stamp::NO_SITE].contains(&version.stamp.site());
        let is_behind = self.horizons.get(Horizon::Applied, slot) < settled;
        is_behind && version.stamp <= settled && !is_unshared && !self.is_written_here(slot, version)
    }

    /// Whether a version is older than a crash after which the node has not yet heard from all sites.
    pub(crate) fn precedes_crash(&self, slot: u16, version: Version) -> bool {
        let crashed = self.horizons.get(Horizon::Crashed, slot);
        version.stamp < crashed
            && self.horizons.get(Horizon::Applied, slot) <= crashed
            && !self.is_written_here(slot, version)
    }

    /// The Unix time before which versions are settled. After a restart only the horizon tells, unless it is from a wrong clock.
    pub(crate) fn everywhere_ms(&self, slot: u16, now_ms: u64) -> u64 {
        let horizon = Some(self.horizons.get(Horizon::Settled, slot)).filter(|it| !self.clock.is_ahead(*it, now_ms));
        horizon.unwrap_or_default().unix_ms().max(self.horizons.settled_ms.load(Relaxed))
    }

    /// Another site may have a value with this stamp from now on.
    #[inline]
    pub(crate) fn note_shared(&self, stamp: Stamp) {
        if stamp.unix_ms() > self.horizons.shared_ms.load(Relaxed) {
            self.horizons.shared_ms.fetch_max(stamp.unix_ms(), Relaxed);
        }
    }

    #[inline]
    pub(crate) fn may_be_shared(&self, stamp: Stamp) -> bool {
        stamp.site() != self.number || stamp.unix_ms() <= self.horizons.shared_ms.load(Relaxed)
    }

    fn is_written_here(&self, slot: u16, version: Version) -> bool {
        version.stamp.site() == self.number && version.stamp > self.horizons.inherited[usize::from(slot)].get()
    }

    /// Follows a change of the served slots or their horizons.
    pub(crate) fn update_applied(&self) {
        let lowest = self.tenures().served().map(|slot| self.horizons.get(Horizon::Applied, slot)).min();
        self.horizons.applied.set(lowest.unwrap_or_default());
    }
}
