//! What a site knows beyond its keys. It goes to replicas, files and the targets of slot moves.

use crate::codec::{Malformed, Wire, wire_enum, wire_struct};
use crate::horizons::Horizon;
use crate::keyspace::Keyspace;
use crate::messages::{Group, KeyName};
use crate::shrinks::Shrink;
use crate::site::Site;
use crate::tombstones::by_stripe;
use larder_base::stamp::{Stamp, Version};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// A piece of that knowledge. Its binary form is a stored format, and applying it again is harmless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Metadata<'a> {
    Tombstone {
        tombstone: Tombstone<'a>,
    },
    /// Only read. Earlier versions kept tombstones that all sites had applied, until these floors replaced them.
    Floor {
        slot: u16,
        prefix: &'a [u8],
        bound: Version,
    },
    GroupFloors {
        of_tags: Stamp,
        of_others: Stamp,
    },
    /// Only read: a `Group` for all slots.
    GroupEverywhere {
        group: Group<'a>,
        stamp: Stamp,
    },
    /// These slots reflect the invalidations of a site up to `stamp`.
    Watermark {
        site: &'a [u8],
        slots: Range<u16>,
        stamp: Stamp,
    },
    Group {
        tombstone: GroupTombstone<'a>,
    },
    /// Forgotten tombstones of the stripe of a slot.
    KeyFilter {
        slot: u16,
        is_binding: bool,
        filter: FilterRecord<'a>,
    },
    GroupFilter {
        of_tags: bool,
        filter: FilterRecord<'a>,
    },
    /// The tombstones that follow were added at this mark or before.
    Mark {
        mark: Stamp,
    },
    Horizon {
        horizon: Horizon,
        slots: Vec<Range<u16>>,
        stamp: Stamp,
    },
    Release {
        release: Release,
    },
    Era {
        db: Option<u16>,
        stamp: Stamp,
    },
    Members {
        members: u32,
    },
    /// The values of a file from before this time need no tombstones if they have expired.
    SettledTime {
        unix_ms: u64,
    },
    /// Whether the primary is catching up. Its replicas have the same keys, and are no more to be trusted.
    Readiness {
        is_catching_up: bool,
    },
    /// A group that is released, and that new writes still have to exceed.
    LingeringGroup {
        tombstone: GroupTombstone<'a>,
    },
    /// Removes the tombstones that are far ahead of this Unix time.
    DiscardAhead {
        now_ms: u64,
    },
    Shrink {
        shrink: Shrink<'a>,
    },
}
wire_enum!(Metadata<'a> {
    0 => Tombstone { tombstone },
    1 => Floor { slot, prefix, bound },
    2 => GroupEverywhere { group, stamp },
    3 => GroupFloors { of_tags, of_others },
    4 => Watermark { site, slots, stamp },
    5 => Group { tombstone },
    6 => KeyFilter { slot, is_binding, filter },
    7 => GroupFilter { of_tags, filter },
    8 => Mark { mark },
    9 => Horizon { horizon, slots, stamp },
    10 => Release { release },
    11 => Era { db, stamp },
    12 => Members { members },
    13 => SettledTime { unix_ms },
    14 => Readiness { is_catching_up },
    15 => LingeringGroup { tombstone },
    16 => DiscardAhead { now_ms },
    17 => Shrink { shrink },
});

impl Metadata<'_> {
    /// The first of the stored formats that has it, counted from 0.
    pub fn format(&self) -> usize {
        match self {
            Metadata::Tombstone { .. } | Metadata::Watermark { .. } => 0,
            Metadata::Shrink { .. } | Metadata::Horizon { horizon: Horizon::Recovered, .. } => 2,
            _ => 1,
        }
    }
}

/// The versions of a key that `bound` [covers](Version::covers) are gone. With a [`Version::end`], a filter has only made
/// that likely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tombstone<'a> {
    pub key: KeyName<'a>,
    pub slot: u16,
    pub kind: TombstoneKind,
    pub bound: Version,
}
wire_struct!(Tombstone<'a> { key, slot, kind, bound });

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TombstoneKind {
    /// Whether a client has deleted the key. Otherwise `bound` is a value that the node no longer has, and may get back.
    pub is_deletion: bool,
    /// Whether it stands for a change of this site that others may lack. Only those remove keys after they are forgotten.
    pub is_binding: bool,
    /// Whether it stands only for writes. Under `site-winner deletion`, a later write of an older value then outlasts it.
    pub is_of_write: bool,
    /// The length of the prefix of the key's rule, or 0.
    pub prefix_len: u16,
}

impl TombstoneKind {
    pub fn binding(prefix_len: u16) -> TombstoneKind {
        TombstoneKind { is_binding: true, prefix_len, ..TombstoneKind::default() }
    }
}

/// The flags take the highest bits of the length.
impl Wire<'_> for TombstoneKind {
    fn put(&self, out: &mut Vec<u8>) {
        let flags = u16::from(self.is_deletion) << 2 | u16::from(self.is_binding) << 1 | u16::from(self.is_of_write);
        (flags << 13 | self.prefix_len.min(0x1fff)).put(out);
    }

    fn take(input: &mut &[u8]) -> Result<Self, Malformed> {
        let bits = u16::take(input)?;
        let [is_deletion, is_binding, is_of_write] = [15, 14, 13].map(|bit| bits >> bit & 1 == 1);
        Ok(TombstoneKind { is_deletion, is_binding, is_of_write, prefix_len: bits & 0x1fff })
    }
}

/// The values of a group in these slots are gone if they have a lower stamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupTombstone<'a> {
    pub group: Group<'a>,
    pub slots: Vec<Range<u16>>,
    pub stamp: Stamp,
}
wire_struct!(GroupTombstone<'a> { group, slots, stamp });

/// The contents of a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterRecord<'a> {
    pub bits: &'a [u8],
    pub prefixes: Vec<&'a [u8]>,
    pub bound: Version,
}
wire_struct!(FilterRecord<'a> { bits, prefixes, bound });

/// Releases the tombstones that were added before a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    pub before: Stamp,
    /// The same for an earlier release, whose tombstones have lingered long enough.
    pub long_before: Stamp,
    pub now_ms: u64,
}
wire_struct!(Release { before, long_before, now_ms });

impl Release {
    pub fn removes(self, added: Stamp, stamp: Stamp) -> bool {
        added < if stamp.unix_ms() < self.now_ms { self.before } else { self.long_before }
    }
}

impl Site {
    /// Applies metadata. Returns whether it says anything new.
    pub fn apply_metadata(&self, metadata: &Metadata<'_>) -> bool {
        let Site { horizons, clock, .. } = self;
        let added = |filter: &FilterRecord<'_>| {
            clock.observe(filter.bound.stamp);
            horizons.mark.get().max(filter.bound.stamp)
        };
        match *metadata {
            Metadata::Tombstone { tombstone } => {
                return tombstone.slot < self.slots && self.bury(tombstone, 0).is_some();
            }
            Metadata::Group { ref tombstone } => return self.bury_group(tombstone, 0),
            Metadata::Shrink { ref shrink } => self.keep_shrink(shrink),
            Metadata::LingeringGroup { ref tombstone } => {
                clock.observe(tombstone.stamp);
                self.groups.lock().add_released(tombstone, self.budget() / 8);
            }
            Metadata::DiscardAhead { now_ms } => {
                self.tombstones.remove_by_stamp(|stamp| clock.is_ahead(stamp, now_ms));
                self.groups.lock().remove_by_stamp(|stamp| clock.is_ahead(stamp, now_ms));
                return clock.is_ahead(clock.highest.get(), now_ms);
            }
            Metadata::GroupEverywhere { group, stamp } => {
                let slots = Vec::from_iter(Some(0..self.slots));
                return self.bury_group(&GroupTombstone { group, slots, stamp }, 0);
            }
            Metadata::Watermark { site, ref slots, stamp } => {
                clock.sequence.raise(stamp);
                let site = self.names.iter().position(|name| name.as_bytes() == site);
                return site.is_some_and(|site| self.watermarks.lock().raise(site, slots.clone(), stamp));
            }
            Metadata::Mark { mark } => {
                clock.sequence.raise(mark);
                return horizons.mark.raise(mark);
            }
            Metadata::Horizon { horizon, ref slots, stamp } => {
                clock.sequence.raise(stamp);
                return horizons.raise(horizon, slots, stamp);
            }
            Metadata::Era { db, stamp } if stamp <= horizons.era_of(db) => return false,
            Metadata::Era { db, stamp } => _ = horizons.eras.lock().insert(db, stamp),
            Metadata::Members { members } => return members & !horizons.members.fetch_or(members, Relaxed) != 0,
            Metadata::Readiness { is_catching_up } => {
                return horizons.is_primary_catching_up.swap(is_catching_up, Relaxed) != is_catching_up;
            }
            Metadata::KeyFilter { slot, is_binding, ref filter } if slot < self.slots => {
                self.tombstones.add_filter(slot, is_binding, filter, added(filter), self.budget() / 4);
            }
            Metadata::GroupFilter { of_tags, ref filter } => {
                self.groups.lock().add_filter(of_tags, filter, added(filter), self.budget() / 8);
                self.highest_group.raise(filter.bound.stamp);
            }
            Metadata::Release { release } => {
                horizons.mark.raise(release.before);
                self.tombstones.release(release);
                self.shrinks.lock().release(release.before);
                let mut groups = self.groups.lock();
                groups.release(release);
                if groups.is_empty() {
                    self.highest_group.set(Stamp::NONE);
                }
            }
            Metadata::SettledTime { unix_ms } if !self.serves_slots() => horizons.settled_ms.store(unix_ms, Relaxed),
            Metadata::SettledTime { .. }
            | Metadata::KeyFilter { .. }
            | Metadata::Floor { .. }
            | Metadata::GroupFloors { .. } => return false,
        }
        true
    }

    /// Applies metadata on a primary.
    pub(crate) fn publish(&self, keys: &impl Keyspace, metadata: &Metadata<'_>) {
        if self.apply_metadata(metadata) {
            keys.record(metadata);
        }
    }

    /// Tells the replicas when the node begins or ends catching up. Called several times a second on a primary.
    pub fn publish_readiness(&self, keys: &impl Keyspace) {
        self.publish(keys, &Metadata::Readiness { is_catching_up: self.is_catching_up() });
    }

    /// Replicas learn a mark before any tombstone that is added at it.
    pub(crate) fn publish_mark(&self, keys: &impl Keyspace, mark: Stamp) {
        if mark > self.horizons.mark.get() {
            keys.record(&Metadata::Mark { mark });
            self.apply_metadata(&Metadata::Mark { mark });
        }
    }

    /// Visits the metadata of some ascending slots that must not be newer than the keys that it is saved with.
    pub fn each_before_keys(&self, slots: &[u16], mut visit: impl FnMut(Metadata<'_>)) {
        self.each_watermark(slots, &mut visit);
        visit(Metadata::SettledTime { unix_ms: self.horizons.settled_ms.load(Relaxed) });
        self.horizons.each_metadata(Horizon::Applied, slots, visit);
    }

    /// Visits the rest, which must not be older. `visit` runs under locks, and gets `None` whenever none is held.
    pub fn each_after_keys(&self, slots: &[u16], mut visit: impl FnMut(Option<Metadata<'_>>)) {
        let horizons = &self.horizons;
        visit(Some(Metadata::Mark { mark: horizons.mark.get() }));
        for slots in by_stripe(slots) {
            self.tombstones.each_metadata(slots, |metadata| visit(Some(metadata)));
            visit(None);
        }
        self.groups.lock().each_metadata(|metadata| visit(Some(metadata)));
        self.each_shrink(|shrink| {
            if slots.binary_search(&shrink.slot).is_ok() {
                visit(Some(Metadata::Shrink { shrink }));
            }
        });
        for horizon in [Horizon::Settled, Horizon::Crashed, Horizon::Recovered] {
            horizons.each_metadata(horizon, slots, |metadata| visit(Some(metadata)));
        }
        horizons.eras.lock().iter().for_each(|(&db, &stamp)| visit(Some(Metadata::Era { db, stamp })));
        visit(Some(Metadata::Members { members: horizons.members.load(Relaxed) }));
        visit(Some(Metadata::Readiness { is_catching_up: horizons.is_primary_catching_up.load(Relaxed) }));
    }
}
