//! Tombstones for tags, prefixes and flushes. They are released and forgotten like those of keys.
//!
//! Each shard stamps a group by its own clock, so a tombstone holds only for the slots of the shard that made it.
//! Sites release at different times, and an old value may get a tag in between. So a released tag always lingers.

use crate::filter::Filter;
use crate::messages::{Group, GroupTarget, KeyName, Value};
use crate::metadata::{FilterRecord, GroupTombstone, Metadata, Release};
use larder_base::stamp::{Stamp, Version};
use larder_base::{digest, key_shape};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// What a tombstone takes beyond its tag or prefix.
const OVERHEAD_BYTES: usize = 128;

/// A filter knows a prefix by at most this many bytes.
const FILTERED_LEN_MAX: usize = 128;

#[derive(PartialEq)]
struct GroupScope {
    db: Option<u16>,
    has_only_strings: bool,
    slots: Arc<[Range<u16>]>,
}

struct StoredGroup {
    scope: GroupScope,
    stamp: Stamp,
    added: Stamp,
}

/// Tombstones by their tag or prefix.
#[derive(Default)]
struct GroupTable {
    by_name: BTreeMap<Box<[u8]>, Vec<StoredGroup>>,
    bytes: usize,
    filter: Filter,
}

fn hash(db: Option<u16>, name: &[u8]) -> u64 {
    let name = key_shape::fixed_start(name);
    digest::of(&name[..name.len().min(FILTERED_LEN_MAX)]) ^ db.map_or(0, |db| digest::of(&db.to_le_bytes()))
}

impl GroupTable {
    fn remove_if(&mut self, mut is_removed: impl FnMut(&[u8], &StoredGroup, &mut Filter) -> bool) {
        self.by_name.retain(|name, groups| {
            let removed = groups.extract_if(.., |group| is_removed(name, group, &mut self.filter));
            self.bytes -= removed.count() * (name.len() + OVERHEAD_BYTES);
            !groups.is_empty()
        });
    }

    /// Moves the oldest quarter into the filter.
    fn forget(&mut self, released: Stamp, filter_bytes: usize) {
        let mut stamps = Vec::from_iter(self.by_name.values().flatten().map(|group| group.stamp));
        let quarter = stamps.len() / 4;
        let last = *stamps.select_nth_unstable(quarter).1;
        self.remove_if(|name, group, filter| {
            if group.stamp <= last && group.added >= released {
                filter.add(hash(group.scope.db, name), b"", Version::of(group.stamp), group.added, filter_bytes);
            }
            group.stamp <= last
        });
    }
}

/// The groups that were invalidated. Tags have their own table, so that a flood of them pushes out no flush.
#[derive(Default)]
pub struct GroupTombstones {
    /// The second has the tags.
    tables: [GroupTable; 2],
    prefix_lens: BTreeSet<usize>,
    /// The prefixes that have holes. They come from configured key patterns, so they are few.
    shapes: BTreeSet<Box<[u8]>>,
    /// The tombstones of one shard share its list of slots.
    slot_lists: Vec<Arc<[Range<u16>]>>,
    released: Stamp,
}

impl GroupTombstones {
    pub fn bytes(&self) -> usize {
        self.tables.iter().map(|table| table.bytes + table.filter.bytes()).sum()
    }

    /// Whether the tombstones that are not released take more than this many bytes.
    pub fn exceed(&self, bytes: usize) -> bool {
        let in_force = self.tables.iter().flat_map(|table| &table.by_name).map(|(name, groups)| {
            groups.iter().filter(|group| group.added >= self.released).count() * (name.len() + OVERHEAD_BYTES)
        });
        self.bytes() > bytes && in_force.sum::<usize>() > bytes
    }

    /// The latest mark of a tombstone that was forgotten.
    pub fn last_forgotten(&self) -> Option<Stamp> {
        self.tables.iter().filter_map(|table| table.filter.added()).max()
    }

    pub fn is_precise(&self) -> bool {
        self.tables.iter().all(|table| table.filter.is_precise())
    }

    pub fn has_forgotten(&self) -> bool {
        self.last_forgotten().is_some()
    }

    pub fn is_empty(&self) -> bool {
        self.bytes() == 0 && !self.has_forgotten()
    }

    /// The earliest mark at which one of the tombstones was added.
    pub fn oldest(&self) -> Option<Stamp> {
        self.tables.iter().flat_map(|table| table.by_name.values()).flatten().map(|group| group.added).min()
    }

    /// Adds a tombstone. If it is news, this calls `on_news` for the present mark, and returns `true`.
    pub fn add(&mut self, tombstone: &GroupTombstone<'_>, budget: usize, on_news: impl FnOnce() -> Stamp) -> bool {
        let released = self.released;
        let replaces = |old: &StoredGroup| old.stamp < tombstone.stamp || old.added < released;
        self.insert(tombstone, budget, replaces, || on_news().max(tombstone.stamp))
    }

    /// Adds a tombstone that only lingers, unless the group has one.
    pub fn add_released(&mut self, tombstone: &GroupTombstone<'_>, budget: usize) {
        self.released = self.released.max(Stamp::NONE.next(0, 0));
        self.insert(tombstone, budget, |_| false, || Stamp::NONE);
    }

    fn insert(
        &mut self,
        tombstone: &GroupTombstone<'_>,
        budget: usize,
        replaces: impl FnOnce(&StoredGroup) -> bool,
        added: impl FnOnce() -> Stamp,
    ) -> bool {
        let GroupTombstone { group: Group { db, target }, ref slots, stamp } = *tombstone;
        let (is_tag, name) = match target {
            GroupTarget::Tag { tag } => (true, tag),
            GroupTarget::Prefix { prefix } => (false, prefix),
            GroupTarget::Strings => (false, &[][..]),
        };
        match (is_tag, key_shape::has_holes(name)) {
            (true, _) => {}
            (false, true) => _ = self.shapes.insert(name.into()),
            (false, false) => _ = self.prefix_lens.insert(name.len()),
        }
        self.slot_lists.retain(|list| Arc::strong_count(list) > 1);
        let slots = self.slot_lists.iter().find(|list| ***list == **slots).cloned().unwrap_or_else(|| {
            self.slot_lists.insert(0, slots[..].into());
            self.slot_lists[0].clone()
        });
        let scope = GroupScope { db, has_only_strings: target == GroupTarget::Strings, slots };
        let table = &mut self.tables[usize::from(is_tag)];
        let groups = table.by_name.entry(name.into()).or_insert_with(|| Vec::with_capacity(1));
        match groups.iter().position(|old| old.scope == scope) {
            Some(at) if !replaces(&groups[at]) => return false,
            Some(at) => _ = groups.swap_remove(at),
            None => table.bytes += name.len() + OVERHEAD_BYTES,
        }
        groups.push(StoredGroup { scope, stamp, added: added() });
        while table.bytes > budget / 4 {
            table.forget(self.released, budget / 4);
        }
        true
    }

    pub fn add_filter(&mut self, of_tags: bool, filter: &FilterRecord<'_>, added: Stamp, budget: usize) {
        self.tables[usize::from(of_tags)].filter.merge(filter, added, budget / 4);
    }

    pub fn remove_by_stamp(&mut self, is_removed: impl Fn(Stamp) -> bool) {
        self.tables.iter_mut().for_each(|table| table.remove_if(|_, group, _| is_removed(group.stamp)));
    }

    pub fn release(&mut self, release: Release) {
        self.released = self.released.max(release.before);
        let [prefixes, tags] = &mut self.tables;
        prefixes.remove_if(|_, group, _| release.removes(group.added, group.stamp));
        tags.remove_if(|_, group, _| group.added < release.long_before);
        self.tables.iter_mut().for_each(|table| table.filter.release(release.before));
        self.prefix_lens = self.tables[0].by_name.keys().map(|prefix| prefix.len()).collect();
    }

    /// The stamp below which this value of a key is gone.
    pub fn bound(&self, key: KeyName<'_>, slot: u16, value: &Value<'_>) -> Stamp {
        self.highest_since(self.released, key, slot, value)
    }

    /// The stamp that a new write of this value has to exceed.
    pub fn highest(&self, key: KeyName<'_>, slot: u16, value: &Value<'_>) -> Stamp {
        self.highest_since(Stamp::NONE, key, slot, value).max(self.forgotten_bound(key, value))
    }

    fn highest_since(&self, added: Stamp, key: KeyName<'_>, slot: u16, value: &Value<'_>) -> Stamp {
        let prefixes = self.prefix_lens.iter().map_while(|len| key.name.get(..*len));
        let shapes = self.shapes.iter().map(|shape| &**shape).filter(|shape| key_shape::covers(shape, key.name));
        let of_prefixes = prefixes.chain(shapes).filter_map(|prefix| self.tables[0].by_name.get(prefix));
        let of_tags = value.tags.iter().filter_map(|tag| self.tables[1].by_name.get(*tag));
        let applies = |scope: &GroupScope| {
            scope.db.is_none_or(|db| db == key.db)
                && (value.is_string || !scope.has_only_strings)
                && scope.slots.iter().any(|slots| slots.contains(&slot))
        };
        let groups = of_prefixes.chain(of_tags).flatten().filter(|group| group.added >= added && applies(&group.scope));
        groups.map(|group| group.stamp).max().unwrap_or_default()
    }

    /// The stamp below which a forgotten tombstone may cover this value of a key.
    pub fn forgotten_bound(&self, key: KeyName<'_>, value: &Value<'_>) -> Stamp {
        let [prefixes, tags] = self.tables.each_ref().map(|table| &table.filter);
        let lens = (0..=key.name.len().min(FILTERED_LEN_MAX)).take_while(|_| !prefixes.is_empty());
        let of_prefix = |len| [Some(key.db), None].map(|db| prefixes.bound(b"", hash(db, &key.name[..len])));
        let of_tags = value.tags.iter().map(|tag| tags.bound(b"", hash(Some(key.db), tag)));
        lens.flat_map(of_prefix).chain(of_tags).max().unwrap_or_default().stamp
    }

    pub fn each_metadata(&self, mut visit: impl FnMut(Metadata<'_>)) {
        for (of_tags, table) in [false, true].into_iter().zip(&self.tables) {
            table.filter.records().for_each(|filter| visit(Metadata::GroupFilter { of_tags, filter }));
            for (name, groups) in &table.by_name {
                for StoredGroup { scope, stamp, added } in groups {
                    let target = match (of_tags, scope.has_only_strings) {
                        (true, _) => GroupTarget::Tag { tag: name },
                        (false, true) => GroupTarget::Strings,
                        (false, false) => GroupTarget::Prefix { prefix: name },
                    };
                    let group = Group { db: scope.db, target };
                    let tombstone = GroupTombstone { group, slots: scope.slots.to_vec(), stamp: *stamp };
                    visit(match *added >= self.released {
                        true => Metadata::Group { tombstone },
                        false => Metadata::LingeringGroup { tombstone },
                    });
                }
            }
        }
    }
}
