//! The hash table of large hashes and sets: keys with or without values, unordered.
//!
//! Extendible hashing (Fagin et al. 1979): the low bits of a key's hash index a directory of small
//! leaves, each of which is one heap block. A full leaf is split in two by one more bit. If the
//! directory has no more bits, it doubles, at 4 bytes for each leaf. So there is no allocation for each element and no
//! pause for rehashing, and growing never stores anything twice.
//!
//! `SCAN` visits hashes in the order of their reversed bits. In this order the keys of a leaf are adjacent, before and
//! after any split or merge. A cursor is a position in this order, so it stays valid however the table changes.
//!
//! The list of leaves consists of segments that copies [share](super::shared_vec). The first change to a segment after
//! a copy copies that segment, some 100 KB. The table is never copied as a whole.

use super::element::{Element, EncodedElement};
use super::leaf::{ENTRIES_MAX, Leaf, NewEntry};
use super::relocation::Relocation;
use super::sampling;
use super::shared_vec::SharedVec;

/// The most hash bits that select a leaf. Hashes are keyed and uniform, so this suffices for any number of keys that
/// fits into memory.
const DEPTH_MAX: u8 = 28;

/// Bits of a cursor.
const CURSOR_BITS: u32 = 32;

/// Leaves of a segment. The list of leaves grows by segments, so it is never copied as a whole.
const SEGMENT: usize = 64;

/// A hash table. See the module documentation.
#[derive(Clone, Debug)]
pub struct Dict<const HAS_VALUES: bool> {
    directory: Vec<u32>,
    leaves: Vec<SharedVec<Leaf<HAS_VALUES>>>,
    /// The number of keys.
    len: usize,
    /// Heap bytes of the leaves.
    leaf_bytes: usize,
    /// The number of leaves that use all bits of the directory. If it is 0, the directory can be halved.
    deepest: u32,
    depth: u8,
}

/// The position of a key. It is valid until the table changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DictPosition {
    leaf: u32,
    slot: u32,
}

/// A key that is not in the table, with the position where it belongs.
#[derive(Clone, Copy)]
pub struct VacantKey<'a> {
    hash: u64,
    key: EncodedElement<'a>,
}

impl<const HAS_VALUES: bool> Default for Dict<HAS_VALUES> {
    fn default() -> Self {
        let mut first = SharedVec::new();
        first.push(Leaf::new(0, 0));
        Dict { directory: vec![0], leaves: vec![first], len: 0, leaf_bytes: 0, deepest: 1, depth: 0 }
    }
}

impl<const HAS_VALUES: bool> Dict<HAS_VALUES> {
    /// An empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// A copy that shares the leaves and has no directory. It can be iterated over, but lookups do not work. For a
    /// million keys it increments some hundred reference counts.
    pub fn share(&self) -> Self {
        Dict { directory: vec![0], leaves: self.leaves.clone(), ..*self }
    }

    /// The number of keys.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether it is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Heap memory in bytes, as requested from the allocator.
    pub fn bytes(&self) -> usize {
        // All segments but the last have the same capacity.
        let (first, last) = (self.leaves.first(), self.leaves.last());
        let full = first.map_or(0, SharedVec::bytes) * self.leaves.len().saturating_sub(1);
        self.leaf_bytes
            + full
            + last.map_or(0, SharedVec::bytes)
            + self.leaves.capacity() * size_of::<SharedVec<Leaf<HAS_VALUES>>>()
            + self.directory.capacity() * size_of::<u32>()
    }

    /// Looks a key up. If it is missing, the error can be passed to [`Dict::insert`].
    #[inline]
    pub fn find<'a>(&self, key: EncodedElement<'a>) -> Result<DictPosition, VacantKey<'a>> {
        let hash = key.element().hash();
        let leaf = self.leaf_of(hash);
        match self.leaf(leaf).find(hash, &key) {
            Some(slot) => Ok(DictPosition { leaf, slot: slot as u32 }),
            None => Err(VacantKey { hash, key }),
        }
    }

    /// Whether the table contains a key.
    #[inline]
    pub fn contains(&self, key: Element<'_>) -> bool {
        self.find(EncodedElement::new(key, super::element::IntWidths::All)).is_ok()
    }

    /// Finds a key by its hash: the first with this hash for which `is_it` returns true.
    pub fn find_hash(&self, hash: u64, mut is_it: impl FnMut(DictPosition) -> bool) -> Option<DictPosition> {
        let number = self.leaf_of(hash);
        let leaf = self.leaf(number);
        let at = |slot: usize| DictPosition { leaf: number, slot: slot as u32 };
        leaf.find_tag(hash, |slot| leaf.key(slot).hash() == hash && is_it(at(slot))).map(at)
    }

    /// The key at a position.
    #[inline]
    pub fn key(&self, at: DictPosition) -> Element<'_> {
        self.leaf(at.leaf).key(at.slot as usize)
    }

    /// The value at a position. The table must have values.
    #[inline]
    pub fn value(&self, at: DictPosition) -> Element<'_> {
        self.leaf(at.leaf).value(at.slot as usize)
    }

    /// The timestamp of the value at a position.
    #[inline]
    pub fn stamp(&self, at: DictPosition) -> Option<u64> {
        self.leaf(at.leaf).stamp(at.slot as usize)
    }

    #[inline]
    fn leaf_of(&self, hash: u64) -> u32 {
        self.directory[hash as usize & (self.directory.len() - 1)]
    }

    #[inline]
    fn leaf(&self, number: u32) -> &Leaf<HAS_VALUES> {
        &self.leaves[number as usize / SEGMENT][number as usize % SEGMENT]
    }

    fn leaf_mut(&mut self, number: u32) -> &mut Leaf<HAS_VALUES> {
        &mut self.leaves[number as usize / SEGMENT][number as usize % SEGMENT]
    }

    /// Changes a leaf and updates the count of heap bytes.
    fn change(&mut self, number: u32, change: impl FnOnce(&mut Leaf<HAS_VALUES>)) {
        let leaf = self.leaf_mut(number);
        let before = leaf.bytes();
        change(leaf);
        let after = leaf.bytes();
        self.leaf_bytes = self.leaf_bytes - before + after;
    }

    /// Adds a key that [`Dict::find`] has not found. Tables without values ignore `value`.
    pub fn insert(&mut self, absent: VacantKey<'_>, value: EncodedElement<'_>, stamp: Option<u64>) {
        let VacantKey { hash, key } = absent;
        let number = self.leaf_of(hash);
        self.change(number, |leaf| leaf.insert(&NewEntry { hash, key, value, stamp }));
        self.len += 1;
        self.split_while_full(number);
    }

    /// Adds a key to a table without values and returns whether it is new.
    pub fn add(&mut self, key: Element<'_>) -> bool {
        let found = self.find(EncodedElement::new(key, super::element::IntWidths::All));
        if let Err(absent) = found {
            self.insert(absent, absent.key, None);
        }
        found.is_err()
    }

    /// Replaces a value. Its timestamp is kept only if `keep_stamp` is true.
    pub fn replace_value(&mut self, at: DictPosition, value: EncodedElement<'_>, keep_stamp: bool) {
        self.change(at.leaf, |leaf| leaf.replace_value(at.slot as usize, &value, keep_stamp));
        self.split_while_full(at.leaf);
    }

    /// Sets or removes the timestamp of a value.
    pub fn set_stamp(&mut self, at: DictPosition, stamp: Option<u64>) {
        self.change(at.leaf, |leaf| leaf.set_stamp(at.slot as usize, stamp));
        self.split_while_full(at.leaf);
    }

    /// Removes a key.
    pub fn remove(&mut self, at: DictPosition) {
        self.change(at.leaf, |leaf| leaf.remove(at.slot as usize));
        self.len -= 1;
        if self.leaf(at.leaf).is_sparse() {
            self.merge(at.leaf);
        }
    }

    fn split_while_full(&mut self, number: u32) {
        while self.leaf(number).is_full() && self.leaf(number).depth < DEPTH_MAX {
            let other = self.split(number);
            // All entries may have moved to one side.
            if self.leaf(other).is_full() {
                self.split_while_full(other);
            }
        }
    }

    /// Splits a leaf and returns the index of the new one.
    fn split(&mut self, number: u32) -> u32 {
        if self.leaf(number).depth == self.depth {
            self.directory.reserve_exact(self.directory.len());
            self.directory.extend_from_within(..);
            self.depth += 1;
            self.deepest = 0;
        }
        let mut new = Leaf::default();
        self.change(number, |leaf| new = leaf.split());
        self.leaf_bytes += new.bytes();
        if new.depth == self.depth {
            self.deepest += 2;
        }
        let other = self.push_leaf(new);
        self.point_at(other);
        other
    }

    fn push_leaf(&mut self, leaf: Leaf<HAS_VALUES>) -> u32 {
        if self.leaves.last().is_none_or(|segment| segment.len() == SEGMENT) {
            self.leaves.push(SharedVec::new());
        }
        let full = self.leaves.len() - 1;
        let segment = &mut self.leaves[full];
        if segment.len() == segment.capacity() {
            // The first segment grows in small steps, which matters to small tables only.
            let step = if full == 0 { 1 + segment.len() / 4 } else { SEGMENT };
            segment.reserve_exact(step.min(SEGMENT - segment.len()));
        }
        segment.push(leaf);
        (full * SEGMENT + segment.len() - 1) as u32
    }

    /// Sets all directory entries that match a leaf's prefix.
    fn point_at(&mut self, number: u32) {
        let (prefix, depth) = (self.leaf(number).prefix, self.leaf(number).depth);
        for entry in self.directory[prefix as usize..].iter_mut().step_by(1 << depth) {
            *entry = number;
        }
    }

    /// Merges a leaf with its neighbour while both are small enough.
    fn merge(&mut self, mut number: u32) {
        while let Some(other) = self.neighbour(number) {
            let gone = self.take_leaf(other);
            // The last leaf now has the index of the removed one.
            if number as usize == self.leaf_count() {
                number = other;
            }
            self.leaf_bytes -= gone.bytes();
            if gone.depth == self.depth {
                self.deepest -= 2;
            }
            self.change(number, |leaf| leaf.absorb(gone));
            self.point_at(number);
            self.halve_while_shallow();
        }
    }

    /// The leaf that differs only in the highest bit of the prefix, if the two may be merged.
    fn neighbour(&self, number: u32) -> Option<u32> {
        let leaf = self.leaf(number);
        let bit = 1usize << leaf.depth.checked_sub(1)?;
        let other = self.directory[leaf.prefix as usize ^ bit];
        leaf.may_merge(self.leaf(other)).then_some(other)
    }

    fn leaf_count(&self) -> usize {
        (self.leaves.len() - 1) * SEGMENT + self.leaves.last().map_or(0, |segment| segment.len())
    }

    /// Removes a leaf from the list. The last leaf takes its index. The directory still refers to the removed leaf.
    fn take_leaf(&mut self, number: u32) -> Leaf<HAS_VALUES> {
        let last = self.leaf_count() - 1;
        let segment = &mut self.leaves[last / SEGMENT];
        let moved = segment.pop().expect("the last segment has a leaf");
        if segment.is_empty() && last > 0 {
            self.leaves.pop();
            if self.leaves.len() < self.leaves.capacity() / 2 {
                self.leaves.shrink_to_fit();
            }
        }
        if number as usize == last {
            return moved;
        }
        let taken = std::mem::replace(self.leaf_mut(number), moved);
        self.point_at(number);
        taken
    }

    fn halve_while_shallow(&mut self) {
        while self.deepest == 0 && self.depth > 0 {
            self.depth -= 1;
            self.directory.truncate(1 << self.depth);
            self.directory.shrink_to_fit();
            let deepest = self.all_leaves().filter(|leaf| leaf.depth == self.depth).count();
            self.deepest = deepest as u32;
        }
    }

    fn all_leaves(&self) -> impl Iterator<Item = &Leaf<HAS_VALUES>> {
        self.leaves.iter().flatten()
    }

    /// A random position, uniformly distributed. `None` if the table is empty.
    pub fn random(&self, random: &mut impl FnMut() -> u64) -> Option<DictPosition> {
        if self.is_empty() {
            return None;
        }
        let leaves = self.leaf_count();
        let slots = if leaves == 1 { self.leaf(0).len() } else { ENTRIES_MAX };
        // Rejection sampling: draw a leaf and one of the slots of a full leaf, and retry if the slot is empty.
        loop {
            let number = sampling::random_below(random, leaves * slots);
            let at = DictPosition { leaf: (number / slots) as u32, slot: (number % slots) as u32 };
            if (at.slot as usize) < self.leaf(at.leaf).len() {
                return Some(at);
            }
        }
    }

    /// Visits `count` distinct random positions, or all if there are fewer.
    pub fn sample(&self, count: usize, random: &mut impl FnMut() -> u64, mut visit: impl FnMut(DictPosition)) {
        // Up to a third of the keys, random draws rarely repeat. Above that, one pass over all keys is cheaper.
        if count > self.len / 3 {
            return sampling::choose(self.positions(), self.len, count, random, visit);
        }
        let mut drawn = std::collections::HashSet::with_capacity(count);
        while drawn.len() < count {
            let Some(at) = self.random(random) else { return };
            if drawn.insert(at) {
                visit(at);
            }
        }
    }

    /// All positions. Their order stays the same until the table changes.
    pub fn positions(&self) -> impl Iterator<Item = DictPosition> + '_ {
        self.all_leaves().enumerate().flat_map(|(leaf, entries)| {
            (0..entries.len()).map(move |slot| DictPosition { leaf: leaf as u32, slot: slot as u32 })
        })
    }

    /// Visits the keys of one leaf and returns the next cursor, which is 0 at the end.
    ///
    /// A scan starts at cursor 0. It visits every key that exists from start to end at least once, whatever is added or
    /// removed meanwhile. Any other number is accepted as a cursor, too.
    pub fn scan(&self, cursor: u64, mut visit: impl FnMut(DictPosition)) -> u64 {
        let number = self.leaf_of(u64::from(cursor as u32));
        let leaf = self.leaf(number);
        for slot in 0..leaf.len() {
            visit(DictPosition { leaf: number, slot: slot as u32 });
        }
        let start = u64::from(leaf.prefix.reverse_bits());
        let end = start + (1 << (CURSOR_BITS - u32::from(leaf.depth)));
        // Reversed, the cursor is below the number of leaves, give or take a split, as Redis's is below that of buckets.
        (end as u32).reverse_bits().into()
    }

    /// Visits whole leaves, as [`Dict::scan`] does, until at least `count` keys were visited.
    pub fn scan_many(&self, mut cursor: u64, count: usize, mut visit: impl FnMut(DictPosition)) -> u64 {
        let mut visited = 0;
        loop {
            cursor = self.scan(cursor, |at| {
                visited += 1;
                visit(at);
            });
            if cursor == 0 || visited >= count {
                return cursor;
            }
        }
    }

    /// Relocates one part and returns the next; see [`crate::relocation`].
    pub(crate) fn relocate(&mut self, part: usize, relocation: &mut Relocation) -> Option<usize> {
        relocation.vec(&mut self.directory);
        let segment = relocation.vec(&mut self.leaves).get_mut(part / SEGMENT)?;
        if let Some(leaf) = segment.relocate(relocation).get_mut(part % SEGMENT) {
            leaf.relocate(relocation);
        }
        (part + 1 < self.leaf_count()).then_some(part + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::{Random, random_text};
    use std::collections::{BTreeSet, HashMap};

    /// Checks the invariants of a table.
    fn check<const HAS_VALUES: bool>(dict: &Dict<HAS_VALUES>, context: &str) {
        assert_eq!(dict.directory.len(), 1 << dict.depth, "{context}");
        let mut deepest = 0;
        for (index, &number) in dict.directory.iter().enumerate() {
            let leaf = dict.leaf(number);
            assert_eq!(index & ((1 << leaf.depth) - 1), leaf.prefix as usize, "{context}");
        }
        for (number, leaf) in dict.all_leaves().enumerate() {
            assert_eq!(dict.directory[leaf.prefix as usize] as usize, number, "{context}");
            deepest += u32::from(leaf.depth == dict.depth);
        }
        assert_eq!(dict.deepest, deepest, "{context}");
        assert_eq!(dict.leaf_bytes, dict.all_leaves().map(Leaf::bytes).sum::<usize>(), "{context}");
        assert_eq!(dict.len, dict.all_leaves().map(Leaf::len).sum::<usize>(), "{context}");
    }

    fn put(dict: &mut Dict<true>, key: &[u8], value: &[u8], stamp: Option<u64>) {
        match dict.find(EncodedElement::of(key)) {
            Ok(at) => {
                dict.replace_value(at, EncodedElement::of(value), false);
                let at = dict.find(EncodedElement::of(key)).ok().expect("it was there");
                dict.set_stamp(at, stamp);
            }
            Err(absent) => dict.insert(absent, EncodedElement::of(value), stamp),
        }
    }

    #[test]
    fn random_changes_agree_with_a_map() {
        for seed in 31..34 {
            let mut random = Random::new(seed);
            let mut dict = Dict::<true>::new();
            let mut model: HashMap<Vec<u8>, (Vec<u8>, Option<u64>)> = HashMap::new();
            for step in 0..30_000 {
                let context = format!("seed {seed}, step {step}");
                let mut key = random_text(&mut random);
                key.extend_from_slice(random.below(20).to_string().as_bytes());
                // The table grows, shrinks and grows again.
                let grows = step / 6000 % 2 == 0;
                if random.below(10) < if grows { 7 } else { 2 } {
                    let value = random_text(&mut random);
                    let stamp = (random.below(3) == 0).then(|| random.next() >> 16);
                    put(&mut dict, &key, &value, stamp);
                    model.insert(key.clone(), (value, stamp));
                } else if let Some(at) = dict.random(&mut || random.next()) {
                    let key = dict.key(at).to_vec();
                    dict.remove(at);
                    assert!(model.remove(&key).is_some(), "{context}");
                }
                let found = dict.find(EncodedElement::of(&key)).ok();
                let seen = found.map(|at| (dict.value(at).to_vec(), dict.stamp(at)));
                assert_eq!(seen.as_ref(), model.get(&key), "{context}");
                if step % 1000 == 0 {
                    check(&dict, &context);
                    check(&dict.clone(), &context);
                }
            }
            let all: HashMap<_, _> =
                dict.positions().map(|at| (dict.key(at).to_vec(), (dict.value(at).to_vec(), dict.stamp(at)))).collect();
            assert_eq!(all, model, "seed {seed}");
        }
    }

    #[test]
    fn an_emptied_table_is_as_small_as_a_new_one() {
        let mut dict = Dict::<false>::new();
        let new = dict.bytes();
        for number in 0..100_000 {
            assert!(dict.add(Element::Int(number)));
        }
        check(&dict, "full");
        for number in 0..100_000 {
            let at = dict.find(EncodedElement::new(Element::Int(number), super::super::element::IntWidths::All)).ok();
            dict.remove(at.expect("it was added"));
        }
        check(&dict, "empty");
        assert_eq!((dict.len(), dict.depth, dict.leaf_bytes), (0, 0, 0));
        assert!(dict.bytes() <= new + SEGMENT * size_of::<Leaf<false>>() + 4 * size_of::<Vec<Leaf<false>>>());
    }

    #[test]
    fn a_scan_misses_no_remaining_key_while_the_table_changes() {
        for seed in 41..49 {
            let mut random = Random::new(seed);
            let mut dict = Dict::<false>::new();
            for number in 0..5000 {
                dict.add(Element::Int(number));
            }
            // Multiples of ten stay. During the scan, either all others are removed or as many new ones are added.
            let shrinks = seed % 2 == 0;
            let mut victims: Vec<i64> = (0..5000).filter(|number| number % 10 != 0).collect();
            let mut new = 1_000_000;
            let mut seen = BTreeSet::new();
            let mut cursor = 0;
            loop {
                cursor = dict.scan(cursor, |at| {
                    if let Element::Int(number) = dict.key(at) {
                        seen.insert(number);
                    }
                });
                if cursor == 0 {
                    break;
                }
                for _ in 0..random.below(200) {
                    if shrinks && !victims.is_empty() {
                        let victim = victims.swap_remove(random.below(victims.len()));
                        let found =
                            dict.find(EncodedElement::new(Element::Int(victim), super::super::element::IntWidths::All));
                        dict.remove(found.ok().expect("it has not been removed"));
                    } else if !shrinks && new < 1_050_000 {
                        dict.add(Element::Int(new));
                        new += 1;
                    }
                }
            }
            check(&dict, &format!("seed {seed}"));
            assert!((0..5000).step_by(10).all(|number| seen.contains(&number)), "seed {seed}");
        }
    }

    #[test]
    fn a_scan_of_an_unchanged_table_visits_each_key_once_and_accepts_any_cursor() {
        let mut dict = Dict::<false>::new();
        (0..3000).for_each(|number| assert!(dict.add(Element::Int(number))));
        let (mut cursor, mut visits) = (0, 0);
        loop {
            cursor = dict.scan_many(cursor, 10, |_| visits += 1);
            if cursor == 0 {
                break;
            }
        }
        assert_eq!(visits, 3000);
        for cursor in [1, 77, u64::MAX, 1 << 31, 1 << 40] {
            dict.scan(cursor, |at| assert!(dict.key(at) != Element::Int(-1)));
        }
    }

    #[test]
    fn random_keys_are_uniformly_distributed() {
        let seed = 51;
        let mut random = Random::new(seed);
        let mut dict = Dict::<false>::new();
        (0..500).for_each(|number| assert!(dict.add(Element::Int(number))));
        let mut drawn = [0u32; 500];
        let mut count = |at| match dict.key(at) {
            Element::Int(number) => drawn[number as usize] += 1,
            Element::Text(_) => unreachable!("only integers were added"),
        };
        for _ in 0..100_000 {
            count(dict.random(&mut || random.next()).expect("it has keys"));
        }
        for _ in 0..1000 {
            dict.sample(50, &mut || random.next(), &mut count);
            dict.sample(250, &mut || random.next(), &mut count);
        }
        // The expected count is 800, with a standard deviation of about 25.
        assert!(drawn.iter().all(|times| (650..950).contains(times)), "seed {seed}: {drawn:?}");
    }

    #[test]
    fn a_sample_has_no_duplicates() {
        let mut random = Random::new(52);
        let mut dict = Dict::<false>::new();
        (0..300).for_each(|number| assert!(dict.add(Element::Int(number))));
        for count in [0, 1, 99, 101, 299, 300, 1000] {
            let mut seen = BTreeSet::new();
            dict.sample(count, &mut || random.next(), |at| assert!(seen.insert((at.leaf, at.slot))));
            assert_eq!(seen.len(), count.min(300));
        }
    }
}
