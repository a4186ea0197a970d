//! Removes the replicated keys of the groups that other sites have invalidated.
//!
//! Prefixes have no index. So one walk in the background serves all that wait, and no later change waits for it.

use crate::codec::Wire;
use crate::groups::GroupTombstones;
use crate::keyspace::{Keyspace, LockedKey, OwnedKey, SLOTS_PER_STRIPE};
use crate::loads::Purge;
use crate::messages::{GroupTarget, KeyName, Value};
use crate::metadata::GroupTombstone;
use crate::site::Site;
use larder_base::stamp::Stamp;
use larder_rules::SiteMode;
use std::collections::VecDeque;

/// The keys and slots that one step examines.
const WORK_MAX: usize = 4096;

/// A walk that goes round the slots until each group has seen them all.
#[derive(Default)]
pub struct Sweep {
    /// The groups that came in this round, and those of the round before.
    groups: [GroupTombstones; 2],
    next: u16,
    slots_left: u16,
    /// Of the groups that were news: the lowest stamp, and the last arrival.
    news: Option<Purge>,
    tags: VecDeque<LargeTag>,
}

/// A tag whose keys take several steps.
struct LargeTag {
    /// The binary form of its tombstone.
    encoded: Vec<u8>,
    next: u16,
    /// The mark at which it came, and its [`Purge::arrived`].
    mark: Stamp,
    arrived: Stamp,
}

impl Sweep {
    fn has_work(&self) -> bool {
        self.slots_left > 0 || !self.tags.is_empty()
    }
}

impl Site {
    /// Begins to remove the keys of a group. Those of a small tag are gone at once. `arrived` is [`Stamp::NONE`] if the node has
    /// known the group before.
    pub(crate) fn sweep_group(
        &self,
        keys: &impl Keyspace,
        tombstone: &GroupTombstone<'_>,
        arrived: Stamp,
        work: &mut usize,
    ) {
        if matches!(tombstone.group.target, GroupTarget::Tag { .. }) {
            if let Some(next) = self.sweep_tag(keys, tombstone, arrived, 0, work) {
                let tag = LargeTag { encoded: tombstone.to_bytes(), next, mark: self.horizons.mark.get(), arrived };
                self.sweep.lock().tags.push_back(tag);
            }
        } else {
            let mut sweep = self.sweep.lock();
            sweep.groups[0].add(tombstone, usize::MAX, || self.horizons.mark.get());
            sweep.slots_left = self.slots;
            if arrived != Stamp::NONE {
                let stamp = sweep.news.map_or(tombstone.stamp, |news| news.stamp.min(tombstone.stamp));
                sweep.news = Some(Purge { stamp, arrived });
            }
        }
    }

    /// Removes some keys of a tag, from the stripe of a slot on. Returns where to go on.
    fn sweep_tag(
        &self,
        keys: &impl Keyspace,
        tombstone: &GroupTombstone<'_>,
        arrived: Stamp,
        from: u16,
        work: &mut usize,
    ) -> Option<u16> {
        let tenures = self.tenures();
        let work_max = *work + WORK_MAX;
        for first in (from..self.slots).step_by(SLOTS_PER_STRIPE.into()) {
            if *work > work_max {
                return Some(first);
            }
            *work += 1;
            for key in keys.members(tombstone.group, SiteMode::Replicate, first..first + SLOTS_PER_STRIPE, work) {
                let is_wanted =
                    |slot| tenures.serves(slot) && tombstone.slots.iter().any(|slots| slots.contains(&slot));
                self.remove_member(keys, &key, is_wanted, Some(Purge { stamp: tombstone.stamp, arrived }), |_| {
                    tombstone.stamp
                });
            }
        }
        None
    }

    pub fn has_sweep(&self) -> bool {
        self.sweep.try_lock().is_none_or(|sweep| sweep.has_work())
    }

    /// The mark since which the oldest group has been waiting.
    pub(crate) fn unswept_since(&self) -> Option<Stamp> {
        let sweep = self.sweep.lock();
        sweep.groups.iter().filter_map(GroupTombstones::oldest).chain(sweep.tags.iter().map(|tag| tag.mark)).min()
    }

    /// Takes a step of the walk. Returns whether more are left.
    pub fn sweep(&self, keys: &impl Keyspace) -> bool {
        let tenures = self.tenures();
        let mut sweep = self.sweep.lock();
        if let Some(tag) = sweep.tags.pop_front()
            && let Ok(tombstone) = GroupTombstone::take(&mut &tag.encoded[..])
            && let Some(next) = self.sweep_tag(keys, &tombstone, tag.arrived, tag.next, &mut 0)
        {
            sweep.tags.push_back(LargeTag { next, ..tag });
        }
        let mut work = 0;
        while sweep.slots_left > 0 && work < WORK_MAX {
            let slot = sweep.next;
            let [newer, older] = &sweep.groups;
            let bound =
                |key: KeyName<'_>, value: &Value<'_>| newer.bound(key, slot, value).max(older.bound(key, slot, value));
            let is_member = |key: KeyName<'_>, is_string| {
                bound(key, &Value { is_string, ..Value::default() }) != Stamp::NONE
                    && keys.rule(key).is_some_and(|rule| rule.says_replicate)
            };
            for (_, key) in keys.select(slot, &mut work, is_member) {
                let is_wanted = |slot| tenures.serves(slot);
                self.remove_member(keys, &key, is_wanted, sweep.news, |value| bound(key.borrowed(), value));
            }
            work += 1;
            sweep.slots_left -= 1;
            sweep.next = (slot + 1) % self.slots;
            if sweep.slots_left == 0 {
                sweep.groups = Default::default();
                sweep.news = None;
            } else if sweep.next == 0 {
                sweep.groups[1] = std::mem::take(&mut sweep.groups[0]);
            }
        }
        sweep.has_work()
    }

    fn remove_member(
        &self,
        keys: &impl Keyspace,
        key: &OwnedKey,
        is_wanted: impl FnOnce(u16) -> bool,
        news: Option<Purge>,
        bound: impl FnOnce(&Value<'_>) -> Stamp,
    ) {
        let Some(mut locked) = keys.lock(key.borrowed(), is_wanted) else { return };
        let Some(state) = locked.state() else { return self.discard(key.borrowed(), &mut locked) };
        let stamp = locked.with_labels(bound);
        if state.version.stamp < stamp {
            self.discard(key.borrowed(), &mut locked);
        } else if let Some(news) = news.filter(|news| news.stamp <= stamp) {
            self.take_back_load(keys, key.borrowed(), &mut locked, Purge { stamp, ..news });
        }
    }
}
