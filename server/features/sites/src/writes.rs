//! Gives versions and tombstones to the node's own changes under `sites replicate`.
//!
//! A write takes a new stamp, and so wins against all earlier changes, seen or not. Where it must not, it takes a new revision
//! of the value that it has changed. The caller holds the key, and passes the returned metadata to its replicas.

use crate::groups::GroupTombstones;
use crate::horizons::Horizon;
use crate::keyspace::{Keyspace, LockedKey};
use crate::messages::{Change, Group, GroupTarget, KeyName, KeyState, Value};
use crate::metadata::{GroupTombstone, Metadata, Tombstone, TombstoneKind};
use crate::site::{ALL_SITES, OWN, QueueReason, Site};
use crate::tombstones::Verdict;
use larder_base::stamp::{Stamp, Version};
use larder_rules::SiteMode;
use std::sync::atomic::Ordering::Relaxed;

/// How a command changes a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit {
    /// The result does not depend on the old value.
    Whole,
    Partial,
    /// A longer TTL wins by itself, and keeps the version.
    LongerTtl,
    /// A shorter TTL, or any TTL of fields.
    OtherTtl,
    /// The new value may be outdated, so the key has neither that nor the old one.
    Discarded,
}

/// A change of one key.
#[derive(Clone, Copy)]
pub struct KeyWrite<'a> {
    pub key: KeyName<'a>,
    pub slot: u16,
    pub edit: Edit,
    pub old: Option<KeyState>,
    /// The tags of the new value, and whether the old one may have lacked any of them.
    pub tags: &'a [&'a [u8]],
    pub adds_tags: bool,
    /// Whether the rule has `site-winner deletion`.
    pub deletion_wins: bool,
    pub now_ms: u64,
}

impl KeyWrite<'_> {
    fn labels(&self) -> Value<'_> {
        Value { is_string: true, tags: self.tags.to_vec(), ..Value::default() }
    }
}

impl Site {
    /// A stamp above all that the node has seen for a key. It is odd if another site may have an older value.
    #[inline]
    fn next_stamp(&self, write: &KeyWrite<'_>) -> Stamp {
        let old = write.old.map_or(Stamp::NONE, |old| old.version.stamp);
        let last = self.clock.last(write.now_ms, || {
            old.max(self.tombstones.highest(write.key, write.slot)).max(self.highest_group_of(write))
        });
        let replaces_shared = write.old.is_some() && (old.is_odd() || self.may_be_shared(old));
        let stamp = last.max(old).next(write.now_ms, self.number).with_parity(replaces_shared);
        self.clock.highest.raise(stamp);
        stamp
    }

    fn highest_group_of(&self, write: &KeyWrite<'_>) -> Stamp {
        self.groups.lock().highest(write.key, write.slot, &write.labels())
    }

    pub(crate) fn is_settled(&self, stamp: Stamp) -> bool {
        stamp.unix_ms() < self.horizons.settled_ms.load(Relaxed)
    }

    /// Whether a partial write has changed a value of which another site may have a fuller or later one.
    #[inline]
    fn may_lack_parts(&self, write: &KeyWrite<'_>, old: Version) -> bool {
        write.edit == Edit::Partial
            && (self.may_have_missed(write.slot, old) || old.is_fragment() && !self.is_settled(old.stamp))
    }

    /// A command has changed a key or its TTL. Returns the version to store with it.
    #[inline]
    pub fn written(&self, write: &KeyWrite<'_>) -> Version {
        let is_of_ttl = matches!(write.edit, Edit::LongerTtl | Edit::OtherTtl);
        self.enqueue(ALL_SITES, if is_of_ttl { QueueReason::Changed } else { QueueReason::Written }, write.key);
        if let Some(KeyState { version: old, .. }) = write.old
            && (is_of_ttl || write.deletion_wins || self.may_lack_parts(write, old))
            && let Some(version) = self.revision(write, old)
        {
            return version;
        }
        let stamp = self.next_stamp(write);
        self.clock.by_slot[usize::from(write.slot)].raise(stamp);
        let is_fragment = write.edit == Edit::Partial && write.old.is_none() && !self.was_deleted(write);
        if is_fragment { Version::fragment(stamp) } else { Version::of(stamp) }
    }

    fn revision(&self, write: &KeyWrite<'_>, old: Version) -> Option<Version> {
        // An invalidation of the new tag that came after the old stamp would cover the value.
        if write.adds_tags && self.highest_group_of(write) > old.stamp {
            return None;
        }
        // Without the time, a change of an outdated value loses against the revisions that the node has missed.
        let revised = old.revised(if self.may_have_missed(write.slot, old) { 0 } else { write.now_ms }, self.number);
        match write.edit {
            Edit::LongerTtl => Some(old),
            Edit::Whole | Edit::Discarded => revised.map(|version| version.completed(self.number)),
            Edit::Partial | Edit::OtherTtl => revised,
        }
    }

    /// Whether a missing key has no value that a new one should be added to.
    fn was_deleted(&self, write: &KeyWrite<'_>) -> bool {
        match self.tombstones.verdict(write.key, write.slot, Version::default()) {
            Some(Verdict::Deleted(tombstone)) if tombstone.kind.is_deletion => {
                // An older one may come from a file, and the key may have been written since.
                [Horizon::Settled, Horizon::Crashed]
                    .into_iter()
                    .all(|it| tombstone.bound.stamp > self.horizons.get(it, write.slot))
            }
            _ => {
                let is_in = |groups: &GroupTombstones| {
                    groups.forgotten_bound(write.key, &write.labels()) != Stamp::NONE && groups.is_precise()
                };
                self.tombstones.has_forgotten_deletion(write.key, write.slot)
                    || self.highest_group.get() != Stamp::NONE && is_in(&self.groups.lock())
            }
        }
    }

    /// A command has deleted a key, or would have if it had existed. Its rule has a prefix of `prefix_len` bytes.
    pub fn deleted<'a>(&self, write: &KeyWrite<'a>, prefix_len: u16) -> Option<Metadata<'a>> {
        let spares_later = |old: &Version| write.edit == Edit::Discarded || self.may_lack_parts(write, *old);
        let emptied = write.old.map(|old| old.version).filter(spares_later);
        let bound = emptied.map_or_else(|| Version::of(self.next_stamp(write)), Version::beyond_revisions);
        let kind = TombstoneKind { is_deletion: emptied.is_none(), is_binding: true, prefix_len };
        self.bury(Tombstone { key: write.key, slot: write.slot, kind, bound }, ALL_SITES)
    }

    /// A value has expired, was evicted, or was removed with a group. Other sites keep it, and it may return. Until it is
    /// settled, a tombstone keeps out the values that it has replaced.
    pub fn lost<'a>(&self, key: KeyName<'a>, slot: u16, prefix_len: u16, version: Version) -> Option<Metadata<'a>> {
        if version.is_fragment() && !self.tombstones.is_empty() {
            // The next partial write has to be added to the copies that other sites have.
            self.tombstones.note_recreated(key, slot, version);
        }
        if version.unix_ms() < self.horizons.settled_ms.load(Relaxed) || version == Version::fragment(version.stamp) {
            return None;
        }
        let kind = TombstoneKind { is_deletion: false, is_binding: self.is_owed(version), prefix_len };
        // A link that misses a queued key looks for its tombstone. It would not find that of a fragment, and a sync none at all.
        let is_queued = version.is_fragment() || self.tombstones.released.get() <= self.horizons.last_gap.get();
        self.bury(Tombstone { key, slot, kind, bound: version }, if is_queued { ALL_SITES } else { 0 })
    }

    /// Whether a version is an undelivered change of this site to a value that another site may have.
    pub(crate) fn is_owed(&self, version: Version) -> bool {
        let delivered_ms = self.horizons.delivered_ms.load(Relaxed);
        let is_undelivered =
            (version.site() == self.number || version.is_fragment()) && version.unix_ms() >= delivered_ms;
        is_undelivered && (version.stamp.is_odd() || version.is_revised() && self.may_be_shared(version.stamp))
    }

    /// Removes a value from this site alone.
    pub(crate) fn discard(&self, key: KeyName<'_>, locked: &mut impl LockedKey) {
        let lost = locked.state().and_then(|state| self.lost(key, locked.slot(), 0, state.version));
        locked.remove();
        lost.iter().for_each(|metadata| locked.record(metadata));
    }

    /// A client has written a key, whose state is now `write.old`, and says that it had `version` in a backup. Returns the
    /// version to store, or `None` if the key was deleted since. A flush does not count as that.
    pub fn restored(&self, write: &KeyWrite<'_>, mut version: Version) -> Option<Version> {
        let KeyWrite { key, slot, .. } = *write;
        let was_missing = write.old.is_some_and(|new| !new.version.stamp.is_odd() && !new.version.is_revised());
        let era = self.horizons.era_of(Some(key.db));
        if was_missing && (era..self.horizons.get(Horizon::Settled, slot)).contains(&version.stamp) {
            return None;
        }
        if was_missing && version.stamp < era && era.site() != Stamp::NO_SITE {
            version = Version::of(era.next(0, self.number));
        }
        self.enqueue(ALL_SITES, QueueReason::Changed, key);
        self.note_shared(version.stamp);
        self.horizons.inherited[usize::from(slot)].raise(version.stamp);
        let is_deleted = matches!(self.tombstones.verdict(key, slot, version), Some(Verdict::Deleted(_)))
            || version.stamp < self.groups.lock().bound(key, slot, &write.labels());
        (!is_deleted).then_some(version)
    }

    /// A command is about to invalidate a group, while no other command runs. `record` gets the metadata for replicas.
    pub fn invalidate_group(
        &self,
        keys: &impl Keyspace,
        group: Group<'_>,
        stale_ms: Option<u64>,
        flushes_cross: bool,
        record: impl Fn(&Metadata<'_>),
    ) {
        let now_ms = keys.now_ms();
        let is_flush = matches!(group.target, GroupTarget::Prefix { prefix: [] } | GroupTarget::Strings);
        let crosses = !is_flush || flushes_cross && self.watermarks.lock().has_linked;
        let site = if crosses { self.number } else { Stamp::NO_SITE };
        let stamp = self.clock.last(now_ms, Stamp::default).next(now_ms, site);
        let era = Metadata::Era { db: group.db, stamp };
        if is_flush && self.apply_metadata(&era) {
            record(&era);
        }
        if !crosses {
            return;
        }
        if is_flush {
            // Greetings repeat it, but a restore in another site may not wait for the next one.
            self.enqueue_history(ALL_SITES, era);
        }
        let slots = self.tenures().ranges();
        if self.clock.highest.get() >= stamp {
            self.delete_members_ahead(keys, group, stamp, &record);
        }
        keys.each_replicated_part(group, |group| {
            let tombstone = GroupTombstone { group, slots: slots.clone(), stamp };
            self.bury_group(&tombstone, ALL_SITES);
            record(&Metadata::Group { tombstone });
        });
        if keys.may_have(group, SiteMode::Invalidate) {
            let stamp = self.clock.next_in_sequence(now_ms, self.number);
            for watermark in slots.iter().map(|slots| self.watermark(OWN, slots.clone(), stamp)) {
                self.apply_metadata(&watermark);
                record(&watermark);
            }
            self.watermarks.lock().push(&Change::InvalidateGroup { group, stale_ms, slots, stamp }, self.budget() / 8);
        }
    }

    /// Gives tombstones of their own to the members that a wrong clock has stamped later than their group.
    fn delete_members_ahead(
        &self,
        keys: &impl Keyspace,
        group: Group<'_>,
        stamp: Stamp,
        record: impl Fn(&Metadata<'_>),
    ) {
        let kind = TombstoneKind { is_deletion: true, is_binding: true, prefix_len: 0 };
        for slot in self.tenures().served().filter(|slot| self.clock.by_slot[usize::from(*slot)].get() >= stamp) {
            for key in keys.members(group, SiteMode::Replicate, slot..slot + 1, &mut 0) {
                let state = keys.lock(key.borrowed(), |_| true).and_then(|locked| locked.state());
                if let Some(state) = state.filter(|state| state.version.stamp >= stamp) {
                    let bound = Version::of(state.version.stamp).beyond_revisions();
                    self.bury(Tombstone { key: key.borrowed(), slot, kind, bound }, ALL_SITES).iter().for_each(&record);
                }
            }
        }
    }
}
