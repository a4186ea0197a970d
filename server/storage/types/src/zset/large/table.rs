//! The hash table of a large sorted set's members: linear hashing (Litwin, 1980) with small buckets.
//!
//! The table grows by one bucket at a time: the next in order is split in two. So no insertion moves more than the
//! members of one bucket, and nothing is ever doubled. A bucket has any length, so there are no overflow chains.
//!
//! With `n` buckets and `2^k <= n`, a hash belongs to bucket `hash mod 2^(k+1)`, or `mod 2^k` if the former does not
//! exist yet. So the hashes of a bucket share their low bits. A scan in the order of the reversed bits visits every
//! member that stays, however the table grows and shrinks meanwhile.

use super::super::stepped_vec::{self, SteppedVec};
use super::owned_member::OwnedMember;
use crate::relocation::Relocation;
use larder_base::hash;

/// The table splits a bucket when the average exceeds this. Buckets that are not split yet have 32 to 64 members, the
/// others 16 to 32.
const LOAD_MAX: usize = 32;

/// The table merges its last bucket when the average falls below this.
const LOAD_MIN: usize = 20;

/// Buckets of a segment. The list of buckets grows by segments, so it is never copied.
const SEGMENT: usize = 64;

/// The first segment grows by this many buckets.
const SEGMENT_STEP: usize = 8;

/// Members of a group.
const GROUP: usize = 8;

/// From this many members on, a table frees them in the order of their addresses.
const SORTED_FREE_MIN: usize = 1 << 16;

/// Eight members, each with one byte of its hash. Most lookups compare the bytes of a single member.
struct MemberGroup {
    /// 0 for an empty place. Places are filled from the first on.
    tags: [u8; GROUP],
    elements: [Option<OwnedMember>; GROUP],
}

/// All groups but the last are full.
#[derive(Default)]
struct MemberBucket {
    groups: Vec<MemberGroup>,
}

/// The hash table. It owns all members.
pub(super) struct MemberTable {
    /// All segments but the last are full.
    segments: Vec<Vec<MemberBucket>>,
    /// At least 1.
    buckets: usize,
    len: usize,
    /// Heap bytes of segments, buckets and members.
    bytes: usize,
}

impl Drop for MemberTable {
    /// Large sets are freed in the background. The worker that allocated the members then follows the allocator's lists
    /// of freed blocks, while its clients wait. In the order of the hashes, each step of that would miss the CPU cache.
    fn drop(&mut self) {
        if self.len < SORTED_FREE_MIN {
            return;
        }
        let groups = std::mem::take(&mut self.segments).into_iter().flatten().flat_map(|bucket| bucket.groups);
        let mut members: Vec<OwnedMember> = Vec::with_capacity(self.len);
        members.extend(groups.flat_map(|group| group.elements).flatten());
        members.sort_unstable_by_key(OwnedMember::address);
    }
}

impl MemberTable {
    pub(super) fn new() -> MemberTable {
        let mut table = MemberTable { segments: Vec::new(), buckets: 0, len: 0, bytes: 0 };
        table.push_bucket();
        table
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, hash: u64, member: &[u8]) -> Option<&OwnedMember> {
        self.bucket(self.index(hash)).get(tag(hash), member)
    }

    pub(super) fn get_mut(&mut self, hash: u64, member: &[u8]) -> Option<&mut OwnedMember> {
        let index = self.index(hash);
        self.bucket_mut(index).get_mut(tag(hash), member)
    }

    /// Adds a member that is not in the table.
    pub(super) fn insert(&mut self, hash: u64, element: OwnedMember) {
        self.bytes += element.bytes();
        self.len += 1;
        let index = self.index(hash);
        let mut grown = 0;
        self.bucket_mut(index).push(tag(hash), element, &mut grown);
        self.bytes += grown;
        if self.len > self.buckets * LOAD_MAX {
            self.split_next();
        }
    }

    pub(super) fn remove(&mut self, hash: u64, member: &[u8]) -> Option<OwnedMember> {
        let index = self.index(hash);
        let before = self.bucket(index).bytes();
        let element = self.bucket_mut(index).remove(tag(hash), member)?;
        self.bytes -= before - self.bucket(index).bytes();
        self.bytes -= element.bytes();
        self.len -= 1;
        if self.buckets > 1 && self.len < self.buckets * LOAD_MIN {
            self.merge_last();
        }
        Some(element)
    }

    /// Visits all members whose hashes share the low bits of `cursor` and returns the next cursor, which is 0 at the
    /// end.
    pub(super) fn scan<'a>(&'a self, cursor: u64, mut show: impl FnMut(&'a OwnedMember)) -> u64 {
        let index = self.index(cursor);
        self.bucket(index).elements().for_each(&mut show);
        // The bucket covers all values of the bits outside of its mask. The bits in the mask are counted from the top.
        let passed = cursor | !self.mask(index);
        passed.reverse_bits().wrapping_add(1).reverse_bits()
    }

    /// The largest power of two that is at most the number of buckets.
    fn level(&self) -> usize {
        1 << self.buckets.ilog2()
    }

    fn index(&self, hash: u64) -> usize {
        let level = self.level();
        let wide = hash as usize & (2 * level - 1);
        if wide < self.buckets { wide } else { wide & (level - 1) }
    }

    /// The hash bits that select this bucket.
    fn mask(&self, index: usize) -> u64 {
        let level = self.level();
        let is_split = index >= level || index + level < self.buckets;
        (if is_split { 2 * level } else { level }) as u64 - 1
    }

    fn bucket(&self, index: usize) -> &MemberBucket {
        &self.segments[index / SEGMENT][index % SEGMENT]
    }

    fn bucket_mut(&mut self, index: usize) -> &mut MemberBucket {
        &mut self.segments[index / SEGMENT][index % SEGMENT]
    }

    fn push_bucket(&mut self) {
        if self.buckets.is_multiple_of(SEGMENT) {
            // The list of segments may double, since it has 24 bytes for some 2000 members.
            let before = self.segments.heap();
            self.segments.push(Vec::new());
            self.bytes += self.segments.heap() - before;
        }
        let step = if self.buckets < SEGMENT { SEGMENT_STEP } else { SEGMENT };
        let last = self.segments.last_mut().expect("pushed if there was none");
        stepped_vec::insert(last, last.len(), MemberBucket::default(), step, &mut self.bytes);
        self.buckets += 1;
    }

    fn split_next(&mut self) {
        let index = self.buckets - self.level();
        self.push_bucket();
        let old = std::mem::take(self.bucket_mut(index));
        self.bytes -= old.bytes();
        self.spread(old);
    }

    fn merge_last(&mut self) {
        let segment = self.segments.last_mut().expect("there is a bucket");
        let old = segment.pop().expect("no segment is empty");
        self.bytes -= old.bytes();
        if segment.is_empty() {
            // Its capacity is released at once. Only the first segment shrinks in steps.
            self.bytes -= segment.heap();
            self.segments.pop();
        } else if self.segments.len() == 1 {
            stepped_vec::trim(&mut self.segments[0], SEGMENT_STEP, &mut self.bytes);
        }
        self.buckets -= 1;
        self.spread(old);
    }

    /// Distributes the members of a removed bucket to their current buckets.
    fn spread(&mut self, old: MemberBucket) {
        for element in old.groups.into_iter().flat_map(|group| group.elements).flatten() {
            let hash = hash::of(element.member());
            let index = self.index(hash);
            let mut grown = 0;
            self.bucket_mut(index).push(tag(hash), element, &mut grown);
            self.bytes += grown;
        }
    }

    #[cfg(test)]
    pub(super) fn check(&self) {
        let buckets = || self.segments.iter().flatten();
        assert_eq!(buckets().count(), self.buckets);
        assert_eq!(buckets().flat_map(MemberBucket::elements).count(), self.len);
        let segments: usize = self.segments.iter().map(SteppedVec::heap).sum();
        let elements: usize = buckets().flat_map(MemberBucket::elements).map(OwnedMember::bytes).sum();
        let groups: usize = buckets().map(MemberBucket::bytes).sum();
        assert_eq!(self.segments.heap() + segments + elements + groups, self.bytes);
        for (index, bucket) in buckets().enumerate() {
            assert!(bucket.elements().all(|element| self.index(hash::of(element.member())) == index));
        }
    }

    /// The number of buckets.
    pub(super) fn buckets(&self) -> usize {
        self.buckets
    }

    /// Moves the blocks of an existing bucket out of sparse pages. Returns copies of its members that should move too.
    pub(super) fn relocate_bucket(&mut self, index: usize, relocation: &mut Relocation) -> Vec<Vec<u8>> {
        let segment = &mut relocation.vec(&mut self.segments)[index / SEGMENT];
        let bucket = &mut relocation.vec(segment)[index % SEGMENT];
        relocation.vec(&mut bucket.groups);
        bucket
            .elements()
            .filter(|element| element.should_move(relocation))
            .map(|element| element.member().to_vec())
            .collect()
    }
}

impl MemberBucket {
    fn bytes(&self) -> usize {
        self.groups.heap()
    }

    fn elements(&self) -> impl Iterator<Item = &OwnedMember> {
        self.groups.iter().flat_map(|group| &group.elements).flatten()
    }

    fn find(&self, tag: u8, member: &[u8]) -> Option<(usize, usize)> {
        self.groups.iter().enumerate().find_map(|(index, group)| Some((index, group.find(tag, member)?)))
    }

    fn get(&self, tag: u8, member: &[u8]) -> Option<&OwnedMember> {
        let (group, place) = self.find(tag, member)?;
        self.groups[group].elements[place].as_ref()
    }

    fn get_mut(&mut self, tag: u8, member: &[u8]) -> Option<&mut OwnedMember> {
        let (group, place) = self.find(tag, member)?;
        self.groups[group].elements[place].as_mut()
    }

    fn push(&mut self, tag: u8, element: OwnedMember, bytes: &mut usize) {
        if self.groups.last().is_none_or(|group| group.len() == GROUP) {
            let end = self.groups.len();
            stepped_vec::insert(&mut self.groups, end, MemberGroup::default(), 1, bytes);
        }
        let group = self.groups.last_mut().expect("pushed if there was none");
        let place = group.len();
        group.tags[place] = tag;
        group.elements[place] = Some(element);
    }

    /// The last member of the bucket takes the place of the removed one.
    fn remove(&mut self, tag: u8, member: &[u8]) -> Option<OwnedMember> {
        let (group, place) = self.find(tag, member)?;
        let last = self.groups.last_mut().expect("one is found");
        let end = last.len() - 1;
        let tag = std::mem::take(&mut last.tags[end]);
        let moved = last.elements[end].take();
        let found = &mut self.groups[group];
        // If the member is the last one, its place is already empty.
        let is_last = found.elements[place].is_none();
        let removed = if is_last { moved } else { std::mem::replace(&mut found.elements[place], moved) };
        if !is_last {
            found.tags[place] = tag;
        }
        if end == 0 {
            self.groups.pop();
            self.groups.shrink_to_fit();
        }
        removed
    }
}

impl Default for MemberGroup {
    fn default() -> MemberGroup {
        MemberGroup { tags: [0; GROUP], elements: [const { None }; GROUP] }
    }
}

impl MemberGroup {
    fn len(&self) -> usize {
        GROUP - u64::from_le_bytes(self.tags).leading_zeros() as usize / 8
    }

    fn find(&self, tag: u8, member: &[u8]) -> Option<usize> {
        const ONES: u64 = u64::MAX / 255;
        let differing = u64::from_le_bytes(self.tags) ^ (ONES * u64::from(tag));
        // The top bit of each byte that is zero. Some bytes above a zero byte may be marked by mistake, so members are
        // compared as well.
        let mut zeros = differing.wrapping_sub(ONES) & !differing & (ONES << 7);
        while zeros != 0 {
            let place = zeros.trailing_zeros() as usize / 8;
            if self.elements[place].as_ref().is_some_and(|element| element.member() == member) {
                return Some(place);
            }
            zeros &= zeros - 1;
        }
        None
    }
}

/// The top bits of the hash, since members of a bucket share the low bits. Never 0.
fn tag(hash: u64) -> u8 {
    ((hash >> 56) as u8).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    /// Miri is slow, so it runs with fewer members by this factor.
    const FEWER: u32 = if cfg!(miri) { 20 } else { 1 };

    fn name(number: u32) -> Vec<u8> {
        format!("member:{number}").into_bytes()
    }

    fn add(table: &mut MemberTable, number: u32) {
        let name = name(number);
        table.insert(hash::of(&name), OwnedMember::new(f64::from(number), &name));
    }

    fn take(table: &mut MemberTable, number: u32) -> Option<OwnedMember> {
        let name = name(number);
        table.remove(hash::of(&name), &name)
    }

    #[test]
    fn members_are_found_while_the_table_grows_and_shrinks() {
        let mut table = MemberTable::new();
        let count = 3000 / FEWER;
        for number in 0..count {
            add(&mut table, number);
            if number % 97 == 0 {
                table.check();
            }
        }
        for number in 0..count {
            assert_eq!(take(&mut table, number).expect("it was added").score(), f64::from(number));
            assert!(take(&mut table, number).is_none());
            let next = name(number + 1);
            assert_eq!(table.get(hash::of(&next), &next).is_some(), number + 1 < count);
            if number % 97 == 0 {
                table.check();
            }
        }
        table.check();
        assert_eq!((table.buckets, table.len), (1, 0));
    }

    #[test]
    fn a_scan_visits_all_remaining_members_while_the_table_changes() {
        for (stay, others) in [(100, 4000), (1000, 10_000), (740, 4000)] {
            let (stay, others) = (stay / FEWER, others / FEWER);
            let mut table = MemberTable::new();
            (0..stay).for_each(|number| add(&mut table, number));
            let mut visited = HashSet::new();
            let (mut cursor, mut next, mut grows) = (0, stay, true);
            let mut steps = 0;
            loop {
                cursor = table.scan(cursor, |element| {
                    visited.insert(element.member().to_vec());
                });
                steps += 1;
                if cursor == 0 {
                    break;
                }
                for _ in 0..300 / FEWER {
                    grows = if next == others { false } else { grows || next == stay };
                    if grows {
                        add(&mut table, next);
                        next += 1;
                    } else {
                        next -= 1;
                        take(&mut table, next);
                    }
                }
            }
            assert!((0..stay).all(|number| visited.contains(&name(number))), "{stay} {others}");
            assert!(steps > 1 || cfg!(miri));
        }
    }

    #[test]
    fn a_scan_of_an_unchanged_table_visits_each_member_once() {
        let (mut table, count) = (MemberTable::new(), 5000 / FEWER);
        (0..count).for_each(|number| add(&mut table, number));
        let (mut visited, mut cursor) = (Vec::new(), 0);
        loop {
            cursor = table.scan(cursor, |element| visited.push(element.score()));
            if cursor == 0 {
                break;
            }
        }
        visited.sort_by(f64::total_cmp);
        assert!(visited.iter().copied().eq((0..count).map(f64::from)));
    }
}
