//! Decides between another site's version of a replicated key and what this node has.
//!
//! That the node lacks a key proves nothing. Only a tombstone, or a filter of the site's own undelivered deletions, tells the
//! sender to delete. In every other doubt, the node answers what it knows, and the sender judges by its own past.

use super::Receiver;
use crate::horizons::Horizon;
use crate::keyspace::{Keyspace, LockedKey};
use crate::loads::Purge;
use crate::messages::{Answer, KeyName, KeyState, Value, ValueContext};
use crate::metadata::{Tombstone, TombstoneKind};
use crate::shrinks::Shrink;
use crate::site::{ALL_SITES, QueueReason, Site};
use crate::sync::{digest_of, work_of};
use crate::tombstones::Verdict;
use crate::writes::written_ms;
use larder_base::stamp::{Stamp, Version};
use larder_rules::SiteMode;
use std::sync::atomic::Ordering::Relaxed;

/// What accompanies the state of a key.
pub enum Content<'a> {
    Value(Value<'a>, ValueContext),
    Offer { digest: Option<u64>, is_optional: bool },
}

impl Site {
    /// The state of a key. A value that a tombstone covers is removed: a snapshot may have both, or a sweep be under way.
    #[inline]
    pub(crate) fn examine(&self, key: KeyName<'_>, locked: &mut impl LockedKey) -> Option<KeyState> {
        let version = locked.state()?.version;
        let slot = locked.slot();
        let is_in_group = version.stamp < self.highest_group.get()
            && version.stamp < locked.with_labels(|labels| self.groups.lock().bound(key, slot, labels));
        if is_in_group || matches!(self.tombstones.verdict(key, slot, version), Some(Verdict::Deleted(_))) {
            self.discard(key, locked);
        }
        locked.state()
    }

    /// Applies a tombstone from the site with this index, and passes it on to the others.
    pub(crate) fn apply_tombstone(
        &self,
        keys: &impl Keyspace,
        locked: &mut impl LockedKey,
        theirs: Tombstone<'_>,
        from: usize,
    ) {
        if theirs.kind.is_of_write {
            self.examine(theirs.key, locked);
            self.keep_later_write(keys, theirs.key, locked, theirs.bound, Stamp::NONE);
        }
        let removed = locked.state().filter(|ours| theirs.bound.covers(ours.version));
        let removes = removed.is_some();
        let is_of_filter = theirs.bound == theirs.bound.end();
        // The tombstone takes the place of a change that a third site may lack, or this node may have passed the value on.
        let is_binding = self.names.len() > 2 && removed.is_some_and(|ours| is_of_filter || self.is_owed(ours.version));
        let tombstone = Tombstone { slot: locked.slot(), kind: TombstoneKind { is_binding, ..theirs.kind }, ..theirs };
        // Sites that have forgotten a tombstone must not pass it round forever.
        let metadata = self.bury(tombstone, if removes || theirs.kind.is_binding { !(1 << from) } else { 0 });
        // The tombstone of a later write does not tell whether the node has known this deletion.
        let is_news = metadata.is_some()
            || theirs.kind.is_deletion
                && self.tombstones.get(theirs.key, locked.slot()).is_some_and(|ours| ours.kind.is_of_write);
        if removes || locked.state().is_none() && is_news {
            if theirs.kind.is_deletion { locked.remove() } else { locked.withdraw() }
        } else if theirs.kind.is_deletion && is_news {
            locked.outdate_loads();
            let purge = Purge { stamp: theirs.bound.stamp, arrived: self.clock.highest.get() };
            self.take_back_load(keys, theirs.key, locked, purge);
        }
        self.dropped.fetch_add(u64::from(removes && is_of_filter), Relaxed);
        locked.record(metadata);
    }

    /// Under `site-winner deletion`, a write with a lower stamp may be the later one. It then becomes a revision of the other,
    /// even if only its tombstone is left. `settled` is the horizon of the other site, if that is known.
    fn keep_later_write(
        &self,
        keys: &impl Keyspace,
        key: KeyName<'_>,
        locked: &mut impl LockedKey,
        theirs: Version,
        settled: Stamp,
    ) {
        if theirs.is_fragment() || !keys.rule(key).is_some_and(|rule| rule.deletion_wins) {
            return;
        }
        let slot = locked.slot();
        let latest_ms = keys.now_ms() + self.clock.difference_max_ms.load(Relaxed);
        let lifted = |ours: Version| {
            let may_be_deleted =
                self.may_be_outdated(slot, ours, settled) || self.deleted_prefix(key, slot) > ours.stamp;
            if ours.stamp >= theirs.stamp || ours.is_fragment() || ours.unix_ms() > latest_ms || may_be_deleted {
                return None;
            }
            let lift = |onto: Version| onto.revised(ours.unix_ms(), ours.site());
            if ours.unix_ms() > theirs.stamp.unix_ms() && lift(Version::of(theirs.stamp)) == Some(theirs) {
                // Another site has lifted the same write.
                return Some(theirs);
            }
            if ours.unix_ms() > theirs.unix_ms() { lift(theirs) } else { None }
        };
        if let Some(state) = locked.state() {
            if let Some(version) = lifted(state.version) {
                locked.set_state(KeyState { version, ..state });
                self.enqueue(ALL_SITES, QueueReason::Written, key);
            }
        } else if let Some(lost) = self.tombstones.get(key, slot)
            && let Some(bound) = lifted(lost.bound)
        {
            locked.record(self.bury(Tombstone { bound, ..lost }, ALL_SITES));
        }
    }

    /// The version of a value to which a fragment is added.
    fn merged_version(&self, slot: u16, base: Version, fragment: Version, now_ms: u64) -> Version {
        // Two fragments may both lack what a third site has. The revision is ahead of those that are on their way.
        let stays_fragment = self.names.len() > 2 && base.is_fragment() && !self.is_settled(base.stamp, slot, now_ms);
        let ahead_ms = now_ms + self.clock.difference_max_ms.load(Relaxed);
        // A base from before a crash may lack members, so the merges of other sites win.
        let ahead_ms = if self.precedes_crash(slot, base) { 0 } else { ahead_ms };
        let completed = fragment.completed(self.number);
        if stays_fragment { fragment.revised(ahead_ms, self.number).unwrap_or(completed) } else { completed }
    }

    /// What the groups say against a value.
    fn group_verdict<'a>(
        &self,
        key: KeyName<'a>,
        slot: u16,
        version: Version,
        value: &Value<'_>,
    ) -> Option<Verdict<'a>> {
        let groups = (version.stamp < self.highest_group.get()).then(|| self.groups.lock())?;
        if version.stamp < groups.bound(key, slot, value) {
            return Some(Verdict::Deleted(plain(key, slot, version.beyond_revisions())));
        }
        (version.stamp < groups.forgotten_bound(key, value)).then_some(Verdict::Doubtful { is_binding: true })
    }
}

fn plain(key: KeyName<'_>, slot: u16, bound: Version) -> Tombstone<'_> {
    Tombstone { key, slot, kind: TombstoneKind::default(), bound }
}

impl<K: Keyspace> Receiver<'_, K> {
    pub(super) fn merge(&mut self, key: KeyName<'_>, theirs: KeyState, content: Content<'_>) {
        let Some(mut locked) = self.lock(key, SiteMode::Replicate) else { return };
        let site = self.site;
        site.observe(locked.slot(), theirs.version.stamp);
        site.note_shared(theirs.version.stamp);
        let ours = site.examine(key, &mut locked);
        if let Content::Value(_, ValueContext { settled, .. }) = content
            && settled != Stamp::NONE
        {
            site.keep_later_write(self.keys, key, &mut locked, theirs.version, settled);
        }
        self.decide(key, &mut locked, theirs, content);
        // A late version would count as settled, and leave no tombstone when it is lost.
        if let Some(KeyState { version, .. }) = locked.state()
            && version.unix_ms() < site.horizons.settled_ms.load(Relaxed)
            && ours.is_none_or(|ours| ours.version != version)
        {
            self.end_older_values(key, &mut locked, version);
        }
    }

    /// Leaves the tombstone of a write that the node cannot hold, or may lose unnoticed.
    fn end_older_values(&self, key: KeyName<'_>, locked: &mut impl LockedKey, version: Version) {
        let kind = TombstoneKind { is_of_write: true, ..TombstoneKind::default() };
        self.site.apply_tombstone(self.keys, locked, Tombstone { key, slot: 0, kind, bound: version }, self.from);
    }

    /// The result loses against any concurrent write.
    pub(super) fn shrink(&mut self, shrink: &Shrink<'_>) {
        let Shrink { key, stamp, added, ref members, expiry_ms, .. } = *shrink;
        let Some(mut locked) = self.lock(key, SiteMode::Replicate) else { return };
        if added < self.site.horizons.get(Horizon::Applied, locked.slot()) {
            return;
        }
        let Some(old) = self.site.examine(key, &mut locked) else { return };
        let is_later = old.version.stamp > stamp || written_ms(self.keys, key, old.version) > stamp.unix_ms();
        if is_later || old.version.is_fragment() && old.version.stamp == shrink.fragment {
            return;
        }
        let Some(version) = old.version.revised(0, self.site.number) else { return };
        let state = KeyState { version, expiry_ms: expiry_ms.min(old.expiry_ms) };
        self.work += work_of(&locked);
        if state.expiry_ms < old.expiry_ms {
            locked.set_state(state);
        } else if !locked.remove_members(state, members) {
            return;
        }
        // The revision has no time, so its loss would leave no tombstone.
        let tombstone = Tombstone { key, slot: locked.slot(), kind: TombstoneKind::binding(0), bound: version };
        if locked.state().is_none() {
            locked.record(self.site.bury_write(tombstone, ALL_SITES));
        } else if !version.is_fragment() {
            locked.record(self.site.bury_write(tombstone, 0));
        }
        self.site.enqueue(ALL_SITES, QueueReason::Written, key);
    }

    fn decide(&mut self, key: KeyName<'_>, locked: &mut impl LockedKey, theirs: KeyState, content: Content<'_>) {
        let site = self.site;
        let version = theirs.version;
        let ours = locked.state();
        let base = ours.filter(|ours| {
            let is_same_fragment = ours.version.is_fragment() && ours.version.stamp == version.stamp;
            version.is_fragment() && !is_same_fragment && version.completed(0) > ours.version
        });
        if base.is_none() && ours.is_some_and(|ours| ours.version > version) {
            self.is_outdated(key, locked.slot(), version, &content);
            self.count_conflict(&content);
            return site.enqueue(self.sender(), QueueReason::Changed, key);
        }
        if self.rejects(key, locked, version, &content) {
            return;
        }
        let same_write = ours.filter(|ours| base.is_none() && ours.version.stamp == version.stamp);
        if same_write.is_some_and(|ours| self.merge_states(key, locked, ours, theirs, &content)) {
            return;
        }
        let Content::Value(value, context) = content else {
            if matches!(content, Content::Offer { is_optional: true, .. }) && self.declines(locked) {
                return;
            }
            return self.answer(Answer::Want { key });
        };
        let is_live = theirs.expiry_ms > self.keys.now_ms();
        let is_current = |base: &KeyState| {
            base.version.stamp == version.stamp
                || (base.expiry_ms > version.stamp.unix_ms() || site.clock.is_ahead(version.stamp, self.keys.now_ms()))
                    && !site.may_be_outdated(locked.slot(), base.version, context.settled)
        };
        if let Some(base) = base.filter(is_current) {
            let completed = KeyState {
                version: site.merged_version(locked.slot(), base.version, version, self.keys.now_ms()),
                ..base
            };
            let expiry_ms = if theirs.expiry_ms == u64::MAX { base.expiry_ms } else { theirs.expiry_ms };
            let later_ms = version.unix_ms().saturating_add(1)..=self.keys.now_ms() + 1;
            let is_earlier = later_ms.contains(&written_ms(self.keys, key, base.version));
            if !(is_live && locked.extend(KeyState { expiry_ms, ..completed }, &value, is_earlier)) {
                locked.set_state(completed);
            }
            return site.enqueue(ALL_SITES, QueueReason::Written, key);
        }
        // The sender has completed an earlier revision of this node's fragment.
        if let Some(ours) =
            same_write.filter(|ours| (ours.version.beyond_revisions()..ours.version.completed(0)).contains(&version))
        {
            let expiry_ms = if ours.expiry_ms == u64::MAX { theirs.expiry_ms } else { ours.expiry_ms };
            if is_live
                && locked.extend(KeyState { version: ours.version.completed(site.number), expiry_ms }, &value, true)
            {
                return site.enqueue(ALL_SITES, QueueReason::Written, key);
            }
        }
        if !is_live || !locked.store(theirs, &value) {
            return self.end_older_values(key, locked, version);
        }
        site.enqueue(!self.sender(), QueueReason::Changed, key);
        if ours.is_none() && self.keys.has_lacked_room() {
            // The node may have evicted this value after extending it. The sender then has a later expiry to send back.
            site.enqueue(self.sender(), QueueReason::Tied, key);
        }
    }

    /// Whether a full node does without a settled value. It has evicted that before, or has got hotter ones since it
    /// started empty. Taking it would displace a key in use, which the next sync would bring back in turn.
    fn declines(&self, locked: &impl LockedKey) -> bool {
        locked.state().is_none()
            // A cache that is full of local keys makes room by evicting those.
            && self.keys.has_lacked_room()
            && locked.is_nearly_full()
            // Only the value tells whether the sender has to delete it.
            && !self.site.groups.lock().has_forgotten()
    }

    fn count_conflict(&self, content: &Content<'_>) {
        self.site.counters[self.from].conflicts.fetch_add(matches!(content, Content::Value(..)).into(), Relaxed);
    }

    /// Tells a sender that seems to be behind that the node does not hold its version.
    fn is_outdated(&mut self, key: KeyName<'_>, slot: u16, version: Version, content: &Content<'_>) -> bool {
        let settled = self.site.horizons.get(Horizon::Settled, slot);
        let is_outdated = self.header.applied < settled
            && version.stamp <= settled
            && !matches!(content, Content::Value(_, ValueContext { is_confirmed: true, .. }));
        if is_outdated {
            self.answer(Answer::Outdated { key, version, settled });
        }
        is_outdated
    }

    /// Answers a version that is deleted, or may be. A filter of keys counts only if the node lacks the key.
    fn rejects(
        &mut self,
        key: KeyName<'_>,
        locked: &mut impl LockedKey,
        version: Version,
        content: &Content<'_>,
    ) -> bool {
        let site = self.site;
        let slot = locked.slot();
        let of_groups = match content {
            Content::Value(value, _) => site.group_verdict(key, slot, version, value),
            Content::Offer { .. } => None,
        };
        let tombstone = match [site.tombstones.verdict(key, slot, version), of_groups] {
            [Some(Verdict::Deleted(tombstone)), _] | [_, Some(Verdict::Deleted(tombstone))] => {
                self.count_conflict(content);
                site.apply_tombstone(self.keys, locked, tombstone, self.from);
                tombstone
            }
            [_, None] if locked.state().is_some_and(|ours| ours.version.stamp == version.stamp) => return false,
            _ if locked.state().is_some_and(|ours| ours.version == version) => return false,
            _ if self.is_outdated(key, slot, version, content) => {
                if locked.state().is_some() {
                    site.enqueue(self.sender(), QueueReason::Changed, key);
                }
                return true;
            }
            [_, None] if locked.state().is_some() => return false,
            [None, None] => return false,
            // The site that has missed the deletion may have passed its value on to the sender.
            [Some(Verdict::Doubtful { is_binding: true }), _] | [_, Some(_)]
                if site.horizons.owed.load(Relaxed) != 0 =>
            {
                let tombstone = plain(key, slot, version.end());
                if locked.state().is_some() {
                    site.apply_tombstone(self.keys, locked, tombstone, self.from);
                }
                tombstone
            }
            // Only the value tells whether a forgotten group has it.
            _ if matches!(content, Content::Offer { .. }) && site.groups.lock().has_forgotten() => return false,
            _ => {
                // The sender has left out any deletion that this value follows.
                if locked.state().is_some() && !version.is_fragment() {
                    self.end_older_values(key, locked, version);
                }
                site.horizons.has_refused.store(true, Relaxed);
                self.answer(Answer::Refused { key, version });
                return true;
            }
        };
        self.answer(Answer::Deleted { tombstone });
        true
    }

    /// Handles the node's own version, or a later revision of it. Returns `false` if that takes the sender's value.
    fn merge_states(
        &mut self,
        key: KeyName<'_>,
        locked: &mut impl LockedKey,
        ours: KeyState,
        theirs: KeyState,
        content: &Content<'_>,
    ) -> bool {
        let site = self.site;
        let order = match content {
            Content::Offer { digest: Some(digest), .. } => {
                self.work += work_of(locked);
                Some(digest_of(locked).cmp(digest))
            }
            _ => None,
        };
        if theirs.version > ours.version && order.is_none_or(|order| order.is_ne()) {
            return false;
        }
        // Nothing tells which of two values with one version is later. The higher digest wins, and takes a new revision.
        match order {
            Some(order) if order.is_lt() => site.enqueue(self.sender(), QueueReason::Tied, key),
            Some(order) if order.is_ne() => {
                let restamped = Version::of(ours.version.stamp.next(0, site.number));
                locked
                    .set_state(KeyState { version: ours.version.revised(0, site.number).unwrap_or(restamped), ..ours });
                site.enqueue(ALL_SITES, QueueReason::Written, key);
            }
            _ => {
                if theirs > ours {
                    locked.set_state(theirs);
                    site.enqueue(!self.sender(), QueueReason::Changed, key);
                }
                if theirs < ours || matches!(content, Content::Value(..)) {
                    site.enqueue(self.sender(), QueueReason::Tied, key);
                }
            }
        }
        true
    }
}
