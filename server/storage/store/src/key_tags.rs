//! The tags of a stripe's keys. Invalidating a tag takes constant time, however many keys have it.
//!
//! Each tag has a **group**: a doubly linked list of members. Each key links its members too. Invalidating a tag marks
//! its group and removes the group's name, so that keys that get the tag later join a new group. A read sees by the
//! groups of a key whether it is invalidated. The members of a marked group are the keys to delete.
//!
//! Keys are identified by 64-bit hashes. A member takes 32 bytes, and a key 20 to 30 more.
//!
//! This module does not depend on records.

use larder_base::allocator;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, Hash, Hasher, RandomState};
use std::sync::LazyLock;

/// Identifies a key of a stripe: its hash, slot and database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId {
    pub hash: u64,
    /// The number of the slot inside the stripe.
    pub local: u8,
    /// The physical number of the database.
    pub db: u16,
}

impl Hash for KeyId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash ^ u64::from(self.db));
    }
}

/// A hasher for [`KeyId`], which contains a hash already.
#[derive(Default)]
pub struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.0 = self.0.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number;
    }
}

pub type KeyIdMap<V> = HashMap<KeyId, V, BuildHasherDefault<IdentityHasher>>;

/// A database and a tag. It carries its hash, so that a search of all stripes computes that once.
struct TagName {
    bytes: Box<[u8]>,
    hash: u32,
    /// Its group, or its place in a [`TagSearch`]. Comparisons ignore it.
    number: u32,
}

impl TagName {
    fn new(bytes: Box<[u8]>, number: u32) -> TagName {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        TagName { hash: HASHER.hash_one(&bytes) as u32, bytes, number }
    }
}

impl PartialEq for TagName {
    fn eq(&self, other: &TagName) -> bool {
        self.hash == other.hash && self.bytes == other.bytes
    }
}

impl Eq for TagName {}

impl Hash for TagName {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // The table uses both the lowest and the highest bits.
        state.write_u64((u64::from(self.hash) << 32) | u64::from(self.hash));
    }
}

type TagNames = HashSet<TagName, BuildHasherDefault<IdentityHasher>>;

/// Tags of one database that are looked up in many stripes.
pub struct TagSearch(TagNames);

impl TagSearch {
    pub fn new(db: u16, tags: &[&[u8]]) -> TagSearch {
        TagSearch(tags.iter().zip(0..).map(|(tag, place)| TagName::new(named(db, tag), place)).collect())
    }
}

/// The tags of a key.
pub type TagList = Vec<Box<[u8]>>;

/// What an invalidation does to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryPlan {
    Gone,
    /// The key counts as expired since `at_ms` (Unix time) and may be served stale. Without a TTL, it is kept for
    /// `keep_ms` after that.
    Stale {
        at_ms: u64,
        keep_ms: u64,
    },
}

impl ExpiryPlan {
    /// Combines two invalidations of the same key.
    pub fn and(self, other: ExpiryPlan) -> ExpiryPlan {
        if other == ExpiryPlan::Gone { other } else { self }
    }
}

/// The end of a list.
const END: u32 = u32::MAX;

/// The most members that one step of [`KeyTags::count`] examines.
const COUNT_STEP: usize = 4096;

/// The result of one step of counting keys.
#[derive(Default)]
pub struct CountStep {
    pub keys: usize,
    /// The number of members that the step has examined.
    pub examined: usize,
    /// Where the next step starts; `None` after the last.
    pub next: Option<usize>,
}

/// The membership of a key in a group.
#[derive(Clone, Copy)]
struct TagMember {
    key: KeyId,
    /// [`END`] in a free place.
    group: u32,
    /// The neighbours in the group.
    before: u32,
    after: u32,
    /// The next membership of the same key.
    next: u32,
}

struct TagGroup {
    /// The database and the tag.
    name: Box<[u8]>,
    first: u32,
    len: usize,
    plan: Option<ExpiryPlan>,
}

/// The tags of the keys of a stripe.
#[derive(Default)]
pub struct KeyTags {
    members: Vec<TagMember>,
    /// Free places in `members`.
    unused: Vec<u32>,
    /// The first membership of each key.
    keys: KeyIdMap<u32>,
    groups: Vec<TagGroup>,
    unused_groups: Vec<u32>,
    /// Groups by database and tag, without the invalidated ones.
    names: TagNames,
    /// Invalidated groups that still have members.
    invalidated: BTreeSet<u32>,
    /// Those of them whose keys become stale, by database and tag. These keys keep the tag.
    stale_names: BTreeSet<(Box<[u8]>, u32)>,
    name_bytes: usize,
}

impl KeyTags {
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether invalidated keys are waiting for their deletion.
    #[inline]
    pub fn is_pending(&self) -> bool {
        !self.invalidated.is_empty()
    }

    /// Heap bytes.
    pub fn bytes(&self) -> usize {
        // A hash map has a control byte for each place, and fills at most seven of eight places.
        let map = |capacity: usize, entry: usize| capacity * 8 / 7 * (entry + 1);
        self.members.capacity() * size_of::<TagMember>()
            + (self.unused.capacity() + self.unused_groups.capacity() + 2 * self.invalidated.len()) * size_of::<u32>()
            + 2 * self.stale_names.len() * size_of::<(Box<[u8]>, u32)>()
            + map(self.keys.capacity(), size_of::<(KeyId, u32)>())
            + self.groups.capacity() * size_of::<TagGroup>()
            + map(self.names.capacity(), size_of::<TagName>())
            + 2 * self.name_bytes
    }

    /// Adds a tag to a key. Returns whether it is new.
    pub fn add(&mut self, key: KeyId, tag: &[u8]) -> bool {
        let _pages = allocator::pinned();
        let group = self.group(key.db, tag);
        let first = self.keys.get(&key).copied().unwrap_or(END);
        if self.each(first).any(|member| member.group == group) {
            return false;
        }
        let after = self.groups[group as usize].first;
        let member = TagMember { key, group, before: END, after, next: first };
        let at = match self.unused.pop() {
            Some(at) => {
                self.members[at as usize] = member;
                at
            }
            None => {
                self.members.push(member);
                self.members.len() as u32 - 1
            }
        };
        if after != END {
            self.members[after as usize].before = at;
        }
        let group = &mut self.groups[group as usize];
        (group.first, group.len) = (at, group.len + 1);
        self.keys.insert(key, at);
        true
    }

    /// Removes all tags of a key.
    pub fn forget(&mut self, key: KeyId) {
        let Some(mut at) = self.keys.remove(&key) else { return };
        while at != END {
            let TagMember { group, before, after, next, .. } = self.members[at as usize];
            match before {
                END => self.groups[group as usize].first = after,
                before => self.members[before as usize].after = after,
            }
            if after != END {
                self.members[after as usize].before = before;
            }
            self.members[at as usize].group = END;
            self.unused.push(at);
            self.groups[group as usize].len -= 1;
            if self.groups[group as usize].len == 0 {
                self.drop_group(group);
            }
            at = next;
        }
        if self.keys.is_empty() {
            *self = KeyTags::default();
        }
    }

    /// The tags of a key, including invalidated ones.
    pub fn of(&self, key: KeyId) -> impl Iterator<Item = &[u8]> {
        let first = self.keys.get(&key).copied().unwrap_or(END);
        self.each(first).map(|member| &self.groups[member.group as usize].name[2..])
    }

    /// Invalidates all keys of a database that have a tag.
    pub fn invalidate(&mut self, db: u16, tag: &[u8], plan: ExpiryPlan) {
        if self.is_empty() {
            return;
        }
        let name = named(db, tag);
        if plan == ExpiryPlan::Gone {
            for group in self.stale_groups(&name) {
                self.groups[group as usize].plan = Some(plan);
                self.stale_names.remove(&(Box::<[u8]>::from(&name[..]), group));
            }
        }
        let Some(TagName { bytes: name, number: group, .. }) = self.names.take(&TagName::new(name, END)) else {
            return;
        };
        self.name_bytes -= name.len();
        self.invalidated.insert(group);
        self.groups[group as usize].plan = Some(plan);
        if plan != ExpiryPlan::Gone {
            self.stale_names.insert((name, group));
        }
    }

    /// The invalidated groups with a name whose keys become stale.
    fn stale_groups(&self, name: &[u8]) -> Vec<u32> {
        if self.stale_names.is_empty() {
            return Vec::new();
        }
        let entry = |group: u32| (Box::<[u8]>::from(name), group);
        self.stale_names.range(entry(0)..=entry(END)).map(|(_, group)| *group).collect()
    }

    /// The groups that invalidating some tags of a database may change, in ascending order.
    pub fn groups_of(&self, db: u16, tags: &[&[u8]]) -> Vec<u32> {
        let mut groups: Vec<u32> = Vec::new();
        if self.is_empty() {
            return groups;
        }
        for tag in tags {
            let name = named(db, tag);
            groups.extend(self.stale_groups(&name));
            groups.extend(self.names.get(&TagName::new(name, END)).map(|known| known.number));
        }
        groups.sort_unstable();
        groups.dedup();
        groups
    }

    /// Like [`KeyTags::groups_of`], in no order. Each group follows the place of its tag in the search.
    pub fn search(&self, TagSearch(wanted): &TagSearch) -> Vec<(u32, u32)> {
        let mut found: Vec<(u32, u32)> = if self.names.len() < wanted.len() {
            self.names.iter().filter_map(|own| Some((wanted.get(own)?.number, own.number))).collect()
        } else {
            wanted.iter().filter_map(|tag| Some((tag.number, self.names.get(tag)?.number))).collect()
        };
        for (name, group) in &self.stale_names {
            found.extend(wanted.get(&TagName::new(name.clone(), END)).map(|tag| (tag.number, *group)));
        }
        found
    }

    /// The groups of all tags of a database that begin with a prefix.
    pub fn groups_with_prefix(&self, db: u16, prefix: &[u8]) -> impl Iterator<Item = u32> + use<'_> {
        let start = named(db, b"");
        let shape = prefix.to_vec();
        self.groups.iter().zip(0..).filter_map(move |(group, at)| {
            larder_base::key_shape::covers(&shape, group.name.strip_prefix(&*start)?).then_some(at)
        })
    }

    /// The number of keys in a group.
    pub fn group_len(&self, group: u32) -> usize {
        self.groups[group as usize].len
    }

    /// The keys of a group.
    pub fn keys_of(&self, group: u32) -> impl Iterator<Item = KeyId> {
        let member = |at: u32| self.members.get(at as usize).copied();
        let first = member(self.groups[group as usize].first);
        std::iter::successors(first, move |before| member(before.after)).map(|member| member.key)
    }

    /// An upper bound for the keys that [`KeyTags::count`] finds from a position on. From 0 on, it is the number of
    /// members.
    pub fn count_max(&self, groups: &[u32], from: usize) -> usize {
        let members: usize = groups.iter().map(|group| self.groups[*group as usize].len).sum();
        members.min(self.members.len().saturating_sub(from))
    }

    /// Counts the keys of some groups that `is_counted` accepts, each of them once. The first step starts at 0.
    ///
    /// A list may change between two steps. So groups that are too long for one step are found by their places in
    /// `members`, which do not change.
    pub fn count(&self, groups: &[u32], from: usize, is_counted: impl Fn(KeyId) -> bool) -> CountStep {
        let is_selected = |member: &TagMember| groups.binary_search(&member.group).is_ok();
        // The last selected membership of a key stands for it.
        let counts = |member: &TagMember| {
            is_selected(member) && !self.each(member.next).any(|later| is_selected(&later)) && is_counted(member.key)
        };
        let members = self.count_max(groups, 0);
        if from == 0 && members <= COUNT_STEP {
            let member = |at: u32| self.members.get(at as usize).copied();
            let list = |first: u32| std::iter::successors(member(first), move |before| member(before.after));
            let all = groups.iter().flat_map(|group| list(self.groups[*group as usize].first));
            return CountStep { keys: all.filter(counts).count(), examined: members, next: None };
        }
        let to = self.members.len().min(from + COUNT_STEP);
        let places = self.members.get(from..to).unwrap_or_default();
        CountStep {
            keys: places.iter().filter(|&member| counts(member)).count(),
            examined: places.len(),
            next: (to < self.members.len()).then_some(to),
        }
    }

    /// A random key among those of a database that have a tag.
    pub fn random_key(&self, db: u16, tag: &[u8], random: impl Fn() -> usize) -> Option<KeyId> {
        /// A longer group is frequent enough among the members to be hit by chance.
        const STEPS_MAX: usize = 1024;
        let number = self.groups_of(db, &[tag]).into_iter().find(|it| self.groups[*it as usize].plan.is_none())?;
        let group = &self.groups[number as usize];
        let member = |at: u32| self.members.get(at as usize).copied();
        let probes = if group.len > STEPS_MAX { STEPS_MAX } else { 0 };
        let hit = (0..probes).map(|_| self.members[random() % self.members.len()]).find(|it| it.group == number);
        let mut list = std::iter::successors(member(group.first), |before| member(before.after));
        hit.or_else(|| list.nth(random() % group.len.clamp(1, STEPS_MAX))).map(|it| it.key)
    }

    /// What happens to a key, if it is invalidated.
    pub fn plan_of(&self, key: KeyId) -> Option<ExpiryPlan> {
        let first = self.keys.get(&key).copied().unwrap_or(END);
        self.each(first).filter_map(|member| self.groups[member.group as usize].plan).reduce(ExpiryPlan::and)
    }

    /// Any invalidated key. The caller must delete it and remove its tags.
    pub fn next_invalidated(&self) -> Option<KeyId> {
        let group = self.invalidated.last()?;
        let first = self.groups[*group as usize].first;
        Some(self.members[first as usize].key)
    }

    fn each(&self, first: u32) -> impl Iterator<Item = TagMember> {
        let member = |at: u32| self.members.get(at as usize).copied();
        std::iter::successors(member(first), move |before| member(before.next))
    }

    /// The group of a tag, which is created if necessary.
    fn group(&mut self, db: u16, tag: &[u8]) -> u32 {
        let name = TagName::new(named(db, tag), END);
        if let Some(known) = self.names.get(&name) {
            return known.number;
        }
        let group = TagGroup { name: name.bytes.clone(), first: END, len: 0, plan: None };
        let at = match self.unused_groups.pop() {
            Some(at) => {
                self.groups[at as usize] = group;
                at
            }
            None => {
                self.groups.push(group);
                self.groups.len() as u32 - 1
            }
        };
        self.name_bytes += name.bytes.len();
        self.names.insert(TagName { number: at, ..name });
        at
    }

    fn drop_group(&mut self, at: u32) {
        let group = &mut self.groups[at as usize];
        let name = std::mem::take(&mut group.name);
        match group.plan.take() {
            Some(_) => {
                self.invalidated.remove(&at);
                self.stale_names.remove(&(name, at));
            }
            None => {
                self.name_bytes -= name.len();
                self.names.remove(&TagName::new(name, END));
            }
        }
        self.unused_groups.push(at);
    }
}

fn named(db: u16, tag: &[u8]) -> Box<[u8]> {
    let mut name = Vec::with_capacity(2 + tag.len());
    name.extend_from_slice(&db.to_le_bytes());
    name.extend_from_slice(tag);
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn id(key: u8) -> KeyId {
        KeyId { hash: u64::from(key / 2) << 60 | u64::from(key), local: key % 3, db: u16::from(key % 2) << 8 }
    }

    #[derive(Clone, Debug)]
    enum TagStep {
        Add(u8, u8),
        Forget(u8),
        Invalidate(u8, u8, bool),
        Work,
    }

    fn steps() -> impl Strategy<Value = TagStep> {
        prop_oneof![
            6 => (0u8..20, 0u8..6).prop_map(|(key, tag)| TagStep::Add(key, tag)),
            2 => (0u8..20).prop_map(TagStep::Forget),
            1 => (0u8..2, 0u8..6, any::<bool>()).prop_map(|(db, tag, hard)| TagStep::Invalidate(db, tag, hard)),
            1 => Just(TagStep::Work),
        ]
    }

    const STALE: ExpiryPlan = ExpiryPlan::Stale { at_ms: 5, keep_ms: 7 };

    /// The tags of each key, each with its invalidation if there is one.
    type ModelTags = BTreeMap<u8, BTreeMap<(u8, usize), Option<ExpiryPlan>>>;

    proptest! {
        #[test]
        fn tags_match_a_list_for_each_key(steps in prop::collection::vec(steps(), 0..200)) {
            let (mut tags, mut model, mut round) = (KeyTags::default(), ModelTags::new(), 0);
            for step in steps {
                match step {
                    TagStep::Add(key, tag) => {
                        let own = model.entry(key).or_default();
                        let is_new = !own.iter().any(|((other, _), plan)| *other == tag && plan.is_none());
                        prop_assert_eq!(tags.add(id(key), &[tag]), is_new);
                        if is_new {
                            round += 1;
                            own.insert((tag, round), None);
                        }
                    }
                    TagStep::Forget(key) => {
                        tags.forget(id(key));
                        model.remove(&key);
                    }
                    TagStep::Invalidate(db, tag, hard) => {
                        let plan = if hard { ExpiryPlan::Gone } else { STALE };
                        // Keys that are about to be removed by the same tag are not among those to count.
                        let other = (tag + 1) % 6;
                        let has_either = |own: &BTreeMap<(u8, usize), Option<ExpiryPlan>>| {
                            own.iter().any(|((name, _), plan)| [tag, other].contains(name) && *plan != Some(ExpiryPlan::Gone))
                        };
                        let count = model.iter().filter(|(key, own)| **key % 2 == db && has_either(own)).count();
                        let groups = tags.groups_of(u16::from(db) << 8, &[&[tag], &[other], &[tag]]);
                        prop_assert_eq!(tags.count(&groups, 0, |_| true).keys, count);
                        let found = tags.search(&TagSearch::new(u16::from(db) << 8, &[&[tag], &[other]]));
                        let found: BTreeSet<u32> = found.into_iter().map(|(_, group)| group).collect();
                        prop_assert_eq!(found.into_iter().collect::<Vec<u32>>(), groups);
                        for (_, own) in model.iter_mut().filter(|(key, _)| **key % 2 == db) {
                            let again = own.iter_mut().filter(|((other, _), before)| *other == tag && before.is_some());
                            again.for_each(|(_, before)| *before = before.map(|before| before.and(plan)));
                            for (_, invalidated) in own.iter_mut().filter(|((other, _), plan)| *other == tag && plan.is_none()) {
                                *invalidated = Some(plan);
                            }
                        }
                        tags.invalidate(u16::from(db) << 8, &[tag], plan);
                    }
                    TagStep::Work => {
                        if let Some(key) = tags.next_invalidated() {
                            prop_assert!(tags.plan_of(key).is_some());
                            tags.forget(key);
                            model.retain(|other, _| id(*other) != key);
                        }
                    }
                }
                for key in 0..20 {
                    let own = model.get(&key).cloned().unwrap_or_default();
                    let names: BTreeSet<u8> = tags.of(id(key)).map(|tag| tag[0]).collect();
                    prop_assert_eq!(names, own.keys().map(|(tag, _)| *tag).collect::<BTreeSet<u8>>());
                    let plan = own.values().flatten().copied().reduce(ExpiryPlan::and);
                    prop_assert_eq!(tags.plan_of(id(key)), plan);
                }
                let is_pending = model.values().flat_map(BTreeMap::values).any(Option::is_some);
                prop_assert_eq!(tags.is_pending(), is_pending);
            }
            while let Some(key) = tags.next_invalidated() {
                tags.forget(key);
                model.retain(|other, _| id(*other) != key);
            }
            prop_assert!(model.values().flat_map(BTreeMap::values).all(Option::is_none));
            (0..20).for_each(|key| tags.forget(id(key)));
            prop_assert!(tags.is_empty() && tags.bytes() == 0);
        }
    }
}
