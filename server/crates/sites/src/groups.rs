//! Tombstones for tags, prefixes and flushes. They reject older values that arrive later from another site.

use crate::codec::Wire;
use crate::messages::{Group, GroupTarget, KeyName, Metadata, Value};
use larder_base::key_shape;
use larder_base::stamp::Stamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a group takes in both trees, beyond its binary form.
const OVERHEAD_BYTES: usize = 112;

/// Groups by their binary form. Beyond the budget, the oldest collapse into the floor.
#[derive(Default)]
struct GroupTable {
    stamps: BTreeMap<Arc<[u8]>, Stamp>,
    oldest_first: BTreeSet<(Stamp, Arc<[u8]>)>,
    bytes: usize,
    floor: Stamp,
}

impl GroupTable {
    fn add(&mut self, group: Group<'_>, stamp: Stamp, budget: usize) -> bool {
        if stamp <= self.stamp_of(group) {
            return false;
        }
        let encoded: Arc<[u8]> = group.to_bytes().into();
        match self.stamps.insert(encoded.clone(), stamp) {
            Some(old) => _ = self.oldest_first.remove(&(old, encoded.clone())),
            None => self.bytes += encoded.len() + OVERHEAD_BYTES,
        }
        self.oldest_first.insert((stamp, encoded));
        while self.bytes > budget
            && let Some((stamp, encoded)) = self.oldest_first.pop_first()
        {
            self.stamps.remove(&encoded);
            self.bytes -= encoded.len() + OVERHEAD_BYTES;
            self.floor = self.floor.max(stamp);
        }
        true
    }

    fn stamp_of(&self, group: Group<'_>) -> Stamp {
        self.stamps.get(&group.to_bytes()[..]).copied().unwrap_or_default()
    }
}

/// The groups that were invalidated. Tags have their own budget, since their floor concerns only values with tags.
#[derive(Default)]
pub struct GroupTombstones {
    tags: GroupTable,
    others: GroupTable,
    prefix_lens: BTreeSet<usize>,
    /// The prefixes that have holes. They come from configured key patterns, so they are few.
    shapes: BTreeSet<Box<[u8]>>,
}

impl GroupTombstones {
    pub fn bytes(&self) -> usize {
        self.tags.bytes + self.others.bytes
    }

    /// Returns whether it says anything new.
    pub fn add(&mut self, group: Group<'_>, stamp: Stamp, budget: usize) -> bool {
        match group.target {
            GroupTarget::Tag { .. } => return self.tags.add(group, stamp, budget / 2),
            GroupTarget::Prefix { prefix } if key_shape::has_holes(prefix) => _ = self.shapes.insert(prefix.into()),
            GroupTarget::Prefix { prefix } => _ = self.prefix_lens.insert(prefix.len()),
            GroupTarget::Strings => {}
        }
        self.others.add(group, stamp, budget / 2)
    }

    pub fn raise_floors(&mut self, of_tags: Stamp, of_others: Stamp) {
        self.tags.floor = self.tags.floor.max(of_tags);
        self.others.floor = self.others.floor.max(of_others);
    }

    /// The stamp below which this value of a key is gone, or may be.
    pub fn bound(&self, key: KeyName<'_>, value: &Value<'_>) -> Stamp {
        let db = Some(key.db);
        let of_tag = |tag| self.tags.stamp_of(Group { db, target: GroupTarget::Tag { tag } }).max(self.tags.floor);
        let prefixes = self.prefix_lens.range(..=key.name.len()).map(|len| &key.name[..*len]);
        let shapes = self.shapes.iter().map(|shape| &**shape).filter(|shape| key_shape::covers(shape, key.name));
        let targets = prefixes.chain(shapes).map(|prefix| GroupTarget::Prefix { prefix });
        let targets = targets.chain(value.is_string.then_some(GroupTarget::Strings));
        let others = targets.flat_map(|target| [db, None].map(|db| self.others.stamp_of(Group { db, target })));
        others.chain(value.tags.iter().copied().map(of_tag)).fold(self.others.floor, Stamp::max)
    }

    /// Visits the floors, and then the groups of each table from the newest on.
    pub fn each_metadata(&self, mut visit: impl FnMut(Metadata<'_>)) {
        visit(Metadata::GroupFloors { of_tags: self.tags.floor, of_others: self.others.floor });
        for (stamp, encoded) in self.tags.oldest_first.iter().chain(&self.others.oldest_first).rev() {
            let group = Group::take(&mut &encoded[..]).expect("the tables have only encoded groups");
            visit(Metadata::Group { group, stamp: *stamp });
        }
    }
}
