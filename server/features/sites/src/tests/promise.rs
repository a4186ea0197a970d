//! Both halves of the promise, judged by what the clients have done.
//!
//! All sites know the commands of earlier rounds. So only a command of the present round, or one that a crash has
//! delayed, can end a value.

use super::node::{Entry, load_ms_max};
use super::world::World;
use crate::Keyspace;
use larder_base::stamp::{Stamp, Version};
use std::collections::{BTreeMap, BTreeSet};

/// A site and a key.
pub type Place = (usize, Vec<u8>);

#[derive(Default)]
pub struct Promise {
    /// Whether the budget is too small for the tombstones of a round.
    pub may_forget: bool,
    /// The sites that have lost data in this round.
    pub failed: BTreeSet<usize>,
    /// Where a client has deleted, replaced or shortened a key in this round.
    pub changed: BTreeSet<Place>,
    /// The values that each site has deleted or overwritten in this round.
    pub ended: BTreeSet<(usize, u64)>,
    /// Those of them that were overwritten.
    pub overwritten: BTreeSet<(Place, u64)>,
    /// Those of earlier rounds.
    gone: BTreeSet<u64>,
    /// The last invalidation of the tag in each site, in this round.
    pub invalidated: BTreeMap<usize, Stamp>,
    /// What sites have ended or invalidated in a round in which they failed. A file or another shard may yet bring it up.
    maybe_gone: BTreeSet<u64>,
    pub maybe_invalidated: Stamp,
    held: BTreeMap<Place, Entry>,
    /// The highest version that each site has had, even if it no longer does.
    latest: BTreeMap<Place, Entry>,
    /// The versions that each site has evicted, or otherwise lost by itself.
    lost: BTreeSet<(Place, Version)>,
    /// The members that each collection had everywhere when the round began.
    members: BTreeMap<Vec<u8>, u64>,
}

fn replicated(world: &World) -> BTreeMap<Place, Entry> {
    let mut held = BTreeMap::new();
    for ((site, _), node) in &world.nodes {
        let keys = node.keys.borrow();
        let live = keys.iter().filter(|(name, entry)| name[0] != b'p' && entry.state.expiry_ms > node.now_ms());
        held.extend(live.map(|(name, entry)| ((*site, name.clone()), *entry)));
    }
    held
}

impl Promise {
    /// Follows what a site's own client or store has done.
    pub fn note(&mut self, world: &World) {
        let before = std::mem::replace(&mut self.held, replicated(world));
        let lost = before.into_iter().filter(|(place, _)| !self.held.contains_key(place));
        self.lost.extend(lost.map(|(place, entry)| (place, entry.state.version)));
        self.latest.extend(self.held.clone());
    }

    /// Checks what the links have done since: a site that did not fail has lost nothing, and has not gone back.
    pub fn check_step(&mut self, world: &World) {
        let held = replicated(world);
        // Beyond the budget, a third site may get neither a site's write nor the one from nothing that has replaced it.
        let is_replaced_from_nothing = |place: &Place| {
            let [old, new] = [&self.held, &held].map(|held| held.get(place).map(|it| it.state.version.stamp));
            self.may_forget && world.sites() > 2 && old.zip(new).is_some_and(|(old, new)| new > old && !new.is_odd())
        };
        for ((site, _), value) in self.overwritten.extract_if(.., |(place, _)| is_replaced_from_nothing(place)) {
            self.ended.remove(&(site, value));
            self.maybe_gone.insert(value);
        }
        let is_changed = |name: &[u8]| self.changed.iter().any(|(_, changed)| changed == name);
        for (place @ (site, name), old) in self.held.iter().filter(|((site, _), _)| !self.failed.contains(site)) {
            let is_live = old.state.expiry_ms > world.owner(*site, name).now_ms();
            let kept = self.members.get(name).map_or(0, |members| members & old.members);
            let is_kept = held.get(place).is_some_and(|new| new.members & kept == kept);
            let stamp = old.state.version.stamp;
            let may_be_loaded = stamp.unix_ms() < self.maybe_invalidated.unix_ms() + load_ms_max(name);
            let may_go = self.maybe_gone.contains(&old.value)
                || old.has_tag && (stamp < self.maybe_invalidated || may_be_loaded);
            assert!(
                is_kept || !is_live || may_go || is_changed(name),
                "site {site} has lost {}: {old:?}",
                name.escape_ascii()
            );
        }
        for (place @ (site, name), new) in
            held.iter().filter(|((site, name), _)| !self.failed.contains(site) && name[0] == b's')
        {
            let is_older = self
                .latest
                .get(place)
                .is_some_and(|old| new.value <= old.value && new.state.version < old.state.version);
            // Beyond the budget, an expired write ends older values only if it has replaced one, and its site still knows.
            let is_untraced = || {
                !self.latest[place].state.version.stamp.is_odd()
                    || !self.failed.is_empty()
                    || self.lost.contains(&(place.clone(), new.state.version))
            };
            let is_older = is_older && !(self.may_forget && is_untraced());
            let has_returned = self.gone.contains(&new.value) || self.ended.contains(&(*site, new.value));
            assert!(!is_older && !has_returned, "site {site} has gone back in {}: {new:?}", name.escape_ascii());
        }
        self.note(world);
    }

    /// Checks that idle sites agree, and have no value that was ended. The next round begins.
    pub fn check_round(&mut self, world: &World) {
        self.check_step(world);
        // What no other site has got is lost with its node.
        for (site, value) in std::mem::take(&mut self.ended) {
            if self.failed.contains(&site) { &mut self.maybe_gone } else { &mut self.gone }.insert(value);
        }
        let invalidated =
            std::mem::take(&mut self.invalidated).into_iter().filter(|(site, _)| self.failed.contains(site));
        self.maybe_invalidated = invalidated.map(|(_, stamp)| stamp).fold(self.maybe_invalidated, Stamp::max);
        let mut by_name = BTreeMap::new();
        for (place @ (site, name), entry) in &self.held {
            let (first_place, first): (&Place, &Entry) = *by_name.entry(name).or_insert((place, entry));
            // A late message may bring an evicted value back with the TTL that it had before it was extended.
            let earlier = if first.state < entry.state { first_place } else { place };
            let mut expected = *first;
            if self.lost.contains(&(earlier.clone(), entry.state.version)) {
                expected.state.expiry_ms = entry.state.expiry_ms;
            }
            assert_eq!(expected, *entry, "site {site} differs in {}", name.escape_ascii());
            assert!(
                name[0] != b's' || !self.gone.contains(&entry.value),
                "site {site} has an old {}: {entry:?}",
                name.escape_ascii()
            );
        }
        self.members = by_name.into_iter().map(|(name, (_, entry))| (name.clone(), entry.members)).collect();
        self.latest.retain(|(site, _), _| !self.failed.contains(site));
        self.failed.clear();
        self.changed.clear();
        self.overwritten.clear();
    }
}
