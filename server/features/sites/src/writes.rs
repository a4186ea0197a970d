//! Gives versions and tombstones to the node's own changes under `sites replicate`.
//!
//! A write takes a new stamp, and so wins against all earlier changes, seen or not. A change that must lose against a
//! concurrent deletion takes a revision instead. The caller holds the key, and passes the returned metadata to its replicas.

use crate::groups::GroupTombstones;
use crate::horizons::Horizon;
use crate::keyspace::{Keyspace, LockedKey, SLOTS_PER_STRIPE};
use crate::messages::{Change, Group, GroupTarget, KeyName, KeyState, Value};
use crate::metadata::{GroupTombstone, Metadata, Tombstone, TombstoneKind};
use crate::site::{ALL_SITES, OWN, QueueReason, Site};
use crate::tombstones::Verdict;
use larder_base::stamp::{Stamp, Version};
use larder_rules::{SiteMode, SiteRule};
use std::sync::atomic::Ordering::Relaxed;

/// How a command changes a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit {
    /// The result does not depend on the old value.
    Whole,
    Partial,
    /// A longer TTL wins by itself, and keeps the version.
    LongerTtl,
    /// A shorter TTL, the TTL of a field, or a tag. It loses against any concurrent write.
    Label,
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
    pub rule: SiteRule,
    pub now_ms: u64,
}

impl KeyWrite<'_> {
    fn labels(&self) -> Value<'_> {
        Value { is_string: true, tags: self.tags.to_vec(), ..Value::default() }
    }
}

/// The Unix time of a value's last write. Where writes take revisions, the revision has it.
pub fn written_ms(keys: &impl Keyspace, key: KeyName<'_>, version: Version) -> u64 {
    let is_in_revision = version.began_as_fragment() || keys.rule(key).is_some_and(|rule| rule.deletion_wins);
    if is_in_revision { version.unix_ms() } else { version.stamp.unix_ms() }
}

impl Site {
    /// A stamp above all that the node has seen for a key.
    #[inline]
    pub(crate) fn next_stamp(&self, write: &KeyWrite<'_>) -> Stamp {
        let old = write.old.map_or(Stamp::NONE, |old| old.version.stamp);
        let last = self.clock.last(write.now_ms, || {
            old.max(self.tombstones.highest(write.key, write.slot)).max(self.highest_group_of(write))
        });
        let replaces_shared = write.old.is_some() && (old.has_replaced() || self.may_be_shared(old));
        let stamp = last.max(old).next(write.now_ms, self.number).replacing(replaces_shared);
        self.clock.highest.raise(stamp);
        stamp
    }

    fn highest_group_of(&self, write: &KeyWrite<'_>) -> Stamp {
        self.groups.lock().highest(write.key, write.slot, &write.labels())
    }

    /// Whether all sites have had a stamp for a while. After a restart, only the slot's horizon tells.
    pub(crate) fn is_settled(&self, stamp: Stamp, slot: u16, now_ms: u64) -> bool {
        stamp.unix_ms() < self.horizons.settled_ms.load(Relaxed)
            || stamp.unix_ms() + self.clock.difference_max_ms.load(Relaxed) < self.everywhere_ms(slot, now_ms)
    }

    /// Whether a partial write has changed a value of which another site may have a fuller or later one.
    #[inline]
    fn may_lack_parts(&self, write: &KeyWrite<'_>, old: Version) -> bool {
        write.edit == Edit::Partial
            && (self.may_have_missed(write.slot, old)
                || old.is_fragment() && !self.is_settled(old.stamp, write.slot, write.now_ms))
    }

    /// A command has changed a key or its TTL. Returns the version to store with it. [`Site::labeled`] may have to follow.
    #[inline]
    pub fn written(&self, write: &KeyWrite<'_>) -> Version {
        let keeps_value = matches!(write.edit, Edit::LongerTtl | Edit::Label);
        self.enqueue(ALL_SITES, if keeps_value { QueueReason::Changed } else { QueueReason::Written }, write.key);
        match write.old.map(|old| old.version) {
            Some(old) if write.edit == Edit::LongerTtl => return old,
            Some(old) if write.edit == Edit::Label || write.rule.deletion_wins || self.may_lack_parts(write, old) => {
                if let Some(version) = self.revision(write, old) {
                    return version;
                }
            }
            // A collection that was only emptied goes on, so that a concurrent deletion ends it.
            None if write.rule.deletion_wins => {
                if let Some(emptied) = self.tombstones.get(write.key, write.slot)
                    && emptied.kind.is_deletion
                    && emptied.kind.is_of_write
                    && self.deleted_prefix(write.key, write.slot) <= emptied.bound.stamp
                    && let Some(version) = self.revision(&KeyWrite { edit: Edit::Whole, ..*write }, emptied.bound)
                {
                    return version;
                }
            }
            _ => {}
        }
        let stamp = self.next_stamp(write);
        self.clock.by_slot[usize::from(write.slot)].raise(stamp);
        if write.edit == Edit::Partial && write.old.is_none() && !self.was_deleted(write) {
            return Version::fragment(stamp);
        }
        if write.rule.deletion_wins
            && let Some(lost) = self.tombstones.get(write.key, write.slot)
            && (stamp.unix_ms() + 1..u64::MAX).contains(&lost.bound.unix_ms())
        {
            // The key's last write has its time from a faster clock, and would count as the later one.
            return Version::of(stamp).revised(lost.bound.unix_ms(), self.number).unwrap_or(Version::of(stamp));
        }
        Version::of(stamp)
    }

    /// The next revision of a value. `None` if it has too many.
    fn revision(&self, write: &KeyWrite<'_>, old: Version) -> Option<Version> {
        let is_whole = matches!(write.edit, Edit::Whole | Edit::Discarded);
        let is_in_doubt = self.may_have_missed(write.slot, old);
        // All sites have added a settled fragment to what they had.
        let old = if is_whole || self.is_settled(old.stamp, write.slot, write.now_ms) {
            old.completed(self.number)
        } else {
            old
        };
        // A revision without a time loses against all that have one.
        let competes_with_writes = write.rule.deletion_wins || old.is_fragment();
        let has_time = is_whole || !(is_in_doubt || write.edit == Edit::Label && competes_with_writes);
        let at_ms = if has_time { write.now_ms.max(self.shrunk_ms.load(Relaxed) + 1) } else { 0 };
        // A write skips one revision, which another site may have taken for a label.
        let old = if has_time && competes_with_writes { old.revised(0, self.number)? } else { old };
        // No deletion from before the settled time is still on its way, so the stamp may move up to that time.
        // That keeps the steps between revisions small.
        let mut floor_ms = if write.edit == Edit::Label { 0 } else { self.horizons.settled_ms.load(Relaxed) };
        let mut floor = Stamp::NONE;
        // A value of a deleted prefix only waits for the sweep.
        if write.adds_tags && self.deleted_prefix(write.key, write.slot) <= old.stamp {
            // No earlier invalidation of a new tag may cover the value, even one that only an old file remembers.
            floor = self.highest_group_of(write);
            let settled_ms = if is_in_doubt { 0 } else { self.everywhere_ms(write.slot, write.now_ms) };
            floor_ms = floor_ms.max(settled_ms.saturating_sub(self.clock.difference_max_ms.load(Relaxed)));
        }
        if floor <= old.stamp && floor_ms <= old.stamp.unix_ms() {
            return old.revised(at_ms, self.number);
        }
        let stamp = floor.next(floor_ms, self.number).replacing(true);
        self.observe(write.slot, stamp);
        let old_ms = Some(old.unix_ms()).filter(|old_ms| *old_ms < u64::MAX);
        // The first step reaches the old value's time, and so the version that a site may give to that value.
        Version::of(stamp).revised(old_ms.unwrap_or(write.now_ms), self.number)?.revised(at_ms, self.number)
    }

    /// Follows a change that has given a key this version. The time of a revision tells whether its loss needs a tombstone.
    /// A new label under `site-winner deletion` has no time, so it gets its tombstone at once.
    pub fn labeled<'a>(&self, write: &KeyWrite<'a>, version: Version) -> Option<Metadata<'a>> {
        let lacks_time = write.edit == Edit::Label && write.rule.deletion_wins && version.unix_ms() < write.now_ms;
        if !lacks_time || version.is_fragment() {
            return None;
        }
        let kind = TombstoneKind::binding(write.rule.prefix_len);
        self.bury_write(Tombstone { key: write.key, slot: write.slot, kind, bound: version }, 0)
    }

    /// Adds the tombstone of a write. It also stands for an earlier deletion of the key or its group, which it may overtake.
    pub(crate) fn bury_write<'a>(&self, mut tombstone: Tombstone<'a>, receivers: u8) -> Option<Metadata<'a>> {
        let Tombstone { key, slot, .. } = tombstone;
        tombstone.kind.is_of_write = match self.tombstones.verdict(key, slot, Version::default()) {
            _ if self.deleted_prefix(key, slot) != Stamp::NONE => false,
            Some(Verdict::Deleted(earlier)) => earlier.kind.is_of_write,
            Some(Verdict::Doubtful { .. }) => false,
            None => true,
        };
        self.bury(tombstone, receivers)
    }

    /// The stamp of the last flush or deleted prefix of a key, unless that is released.
    pub(crate) fn deleted_prefix(&self, key: KeyName<'_>, slot: u16) -> Stamp {
        if self.highest_group.get() == Stamp::NONE {
            return Stamp::NONE;
        }
        let labels = Value { is_string: true, ..Value::default() };
        let groups = self.groups.lock();
        groups.bound(key, slot, &labels).max(groups.forgotten_bound(key, &labels))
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

    /// A command has deleted a key, or would have if it had existed. A partial one has removed the last member.
    pub fn deleted<'a>(&self, write: &KeyWrite<'a>) -> Option<Metadata<'a>> {
        let KeyWrite { key, slot, edit, rule, .. } = *write;
        let kind = TombstoneKind::binding(rule.prefix_len);
        let old = write.old.map(|old| old.version);
        if let Some(old) = old
            && (edit == Edit::Discarded
                || self.may_lack_parts(write, old) && (old.is_fragment() || !rule.deletion_wins))
        {
            // Another site may add to the same fragment later.
            let is_open =
                edit == Edit::Partial && old.is_fragment() && !self.is_settled(old.stamp, write.slot, write.now_ms);
            let bound = if is_open { self.revision(write, old) } else { None }.unwrap_or(old.beyond_revisions());
            return self.bury(Tombstone { key, slot, kind, bound }, ALL_SITES);
        }
        let kind = TombstoneKind { is_deletion: true, ..kind };
        if let Some(old) = old
            && edit == Edit::Partial
            && rule.deletion_wins
            && let Some(bound) = self.revision(&KeyWrite { edit: Edit::Whole, ..*write }, old)
        {
            return self.bury_write(Tombstone { key, slot, kind, bound }, ALL_SITES);
        }
        self.bury(Tombstone { key, slot, kind, bound: Version::of(self.next_stamp(write)) }, ALL_SITES)
    }

    /// A value has expired, was evicted, or was removed with a group. Other sites keep it, and it may return. Until it is
    /// settled, a tombstone keeps out the values that it has replaced.
    pub fn lost<'a>(&self, key: KeyName<'a>, slot: u16, prefix_len: u16, version: Version) -> Option<Metadata<'a>> {
        if version.is_fragment() && !self.tombstones.is_empty() {
            // The next partial write has to be added to the copies that other sites have.
            self.tombstones.note_recreated(key, slot, version);
        }
        // A link that misses a queued key looks for its tombstone. A sync does not, nor is that of a fragment found.
        let is_syncing = self.tombstones.released.get() <= self.horizons.last_gap.get();
        if is_syncing && self.tombstones.get(key, slot).is_some_and(|labeled| labeled.bound == version) {
            self.enqueue(ALL_SITES, QueueReason::Changed, key);
        }
        if version.unix_ms() < self.horizons.settled_ms.load(Relaxed) || version == Version::fragment(version.stamp) {
            return None;
        }
        let kind = TombstoneKind { is_binding: self.is_owed(version), prefix_len, ..TombstoneKind::default() };
        let is_queued = is_syncing || version.is_fragment();
        self.bury_write(Tombstone { key, slot, kind, bound: version }, if is_queued { ALL_SITES } else { 0 })
    }

    /// Whether a version is an undelivered change of this site to a value that another site may have.
    pub(crate) fn is_owed(&self, version: Version) -> bool {
        let delivered_ms = self.horizons.delivered_ms.load(Relaxed);
        let is_undelivered =
            (version.site() == self.number || version.is_fragment()) && version.unix_ms() >= delivered_ms;
        is_undelivered && (version.stamp.has_replaced() || version.is_revised() && self.may_be_shared(version.stamp))
    }

    /// Removes a value from this site alone.
    pub(crate) fn discard(&self, key: KeyName<'_>, locked: &mut impl LockedKey) {
        let lost = locked.state().and_then(|state| self.lost(key, locked.slot(), 0, state.version));
        locked.remove();
        locked.record(lost);
    }

    /// A client has written a key, whose state is now `write.old`, and says that it had `version` in a backup. Returns the
    /// version to store, or `None` if the key was deleted since. A flush does not count as that.
    pub fn restored(&self, write: &KeyWrite<'_>, mut version: Version) -> Option<Version> {
        let KeyWrite { key, slot, .. } = *write;
        let was_missing = write.old.is_some_and(|new| !new.version.stamp.has_replaced() && !new.version.is_revised());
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
        self.delete_members(keys, group, stamp, &record);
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

    /// Gives tombstones of their own to the members that could outlast their group: those with a stamp from a wrong clock,
    /// and under `site-winner deletion` those of a tag, which another site may write again without it.
    fn delete_members(&self, keys: &impl Keyspace, group: Group<'_>, stamp: Stamp, record: impl Fn(&Metadata<'_>)) {
        let is_tag = matches!(group.target, GroupTarget::Tag { .. });
        let tenures = self.tenures();
        for first in (0..self.slots).step_by(SLOTS_PER_STRIPE.into()) {
            let slots = first..self.slots.min(first + SLOTS_PER_STRIPE);
            let is_ahead = |slot| self.clock.by_slot[usize::from(slot)].get() >= stamp;
            if !(is_tag && keys.has_deletion_winner()
                || self.clock.highest.get() >= stamp && slots.clone().any(is_ahead))
            {
                continue;
            }
            for key in keys.members(group, SiteMode::Replicate, slots, &mut 0) {
                let key = key.borrowed();
                let Some(locked) = keys.lock(key, |slot| tenures.serves(slot)) else { continue };
                let bound = match locked.state() {
                    Some(state) if state.version.stamp >= stamp => Version::of(state.version.stamp).beyond_revisions(),
                    Some(_) if is_tag && keys.rule(key).is_some_and(|rule| rule.deletion_wins) => Version::of(stamp),
                    _ => continue,
                };
                let kind = TombstoneKind { is_deletion: true, ..TombstoneKind::binding(0) };
                if let Some(metadata) = self.bury(Tombstone { key, slot: locked.slot(), kind, bound }, ALL_SITES) {
                    record(&metadata);
                }
            }
        }
    }
}
