//! Sorted sets: distinct members, ordered by score.
//!
//! A small set is one packed block (`small`). Beyond its [`ZSetLimits`] it becomes a tree and a hash table (`large`)
//! and never converts back. A few long members stay in the block (see `oversized`). Ranges of scores and members are
//! translated to ranges of ranks, which all partial reads use:
//!
//! ```text
//! let ranks = set.ranks_by_score(&range);
//! set.range(ranks).rev().skip(offset).take(count)
//! ```

mod algebra;
mod large;
mod member;
mod range;
mod small;
mod stepped_vec;
#[cfg(test)]
mod tests;

use super::oversized::fits_one_block;
use super::relocation::Relocation;
pub use algebra::{
    Aggregate, MemberSource, ScoredMembers, WeightedSource, difference, intersection, intersection_len, union,
};
use large::LargeZSet;
pub use member::Member;
pub use range::{LexBound, LexRange, ScoreBound, ScoreRange};
use small::SmallZSet;
use std::cmp::Ordering;
use std::ops::Range;

/// The limits of a small set: the settings `zset-max-listpack-entries` and `zset-max-listpack-value`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ZSetLimits {
    /// The number of members.
    pub entries_max: usize,
    /// Bytes of a member.
    pub value_max: usize,
}

/// The most bytes of a small set, whatever its [`ZSetLimits`]: Redis's limit for a listpack.
const SMALL_BYTES_MAX: usize = 1 << 30;

/// The result of inserting a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InsertOutcome {
    /// The member was added.
    Added,
    /// The score of an existing member has changed.
    Updated,
    /// The member had this score already.
    Unchanged,
    /// The caller decided against the change.
    Skipped,
}

/// A sorted set. A score is never NaN, and 0.0 equals -0.0.
#[derive(Clone)]
pub struct ZSet(ZSetEncoding);

#[derive(Clone)]
enum ZSetEncoding {
    Small(SmallZSet),
    Large(Box<LargeZSet>),
}

impl Default for ZSet {
    fn default() -> ZSet {
        ZSet::new()
    }
}

impl ZSet {
    /// An empty set. It does not allocate.
    pub fn new() -> ZSet {
        ZSet(ZSetEncoding::Small(SmallZSet::default()))
    }

    /// An empty set in the encoding for an expected number of members and length of the longest.
    ///
    /// Redis 7.2 chooses the encoding before it reads the members, which OBJECT ENCODING shows. So the same member,
    /// repeated more often than the limit, creates a large set.
    pub fn with_size_hint(members: usize, member_bytes: usize, limits: &ZSetLimits) -> ZSet {
        let mut set = ZSet::new();
        set.make_room(members, member_bytes, limits);
        set
    }

    /// Converts to a large set if `members` new members exceed the limit of a small one.
    pub fn apply_size_hint(&mut self, members: usize, limits: &ZSetLimits) {
        if members > limits.entries_max {
            self.make_large();
        }
    }

    /// A copy for iteration in order only: lookups may not work. It is cheap whatever the size.
    pub fn share(&mut self) -> ZSet {
        ZSet(match &mut self.0 {
            ZSetEncoding::Small(small) => ZSetEncoding::Small(small.clone()),
            ZSetEncoding::Large(large) => ZSetEncoding::Large(Box::new(large.share())),
        })
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        match &self.0 {
            ZSetEncoding::Small(small) => small.len(),
            ZSetEncoding::Large(large) => large.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The address to prefetch before a command reads the set.
    #[inline]
    pub fn prefetch_ptr(&self) -> *const u8 {
        match &self.0 {
            ZSetEncoding::Small(small) => small.prefetch_ptr(),
            ZSetEncoding::Large(large) => (&raw const **large).cast(),
        }
    }

    /// Heap memory in bytes, as requested from the allocator, without `self`.
    pub fn bytes(&self) -> usize {
        match &self.0 {
            ZSetEncoding::Small(small) => small.bytes(),
            ZSetEncoding::Large(large) => size_of::<LargeZSet>() + large.bytes(),
        }
    }

    /// The reply of OBJECT ENCODING: `listpack` or `skiplist`.
    pub fn encoding(&self) -> &'static str {
        if self.is_listpack() { "listpack" } else { "skiplist" }
    }

    /// Whether the set has the encoding `listpack`.
    pub fn is_listpack(&self) -> bool {
        matches!(&self.0, ZSetEncoding::Small(small) if !small.is_oversized)
    }

    /// The score of a member.
    pub fn score(&self, member: &[u8]) -> Option<f64> {
        match &self.0 {
            ZSetEncoding::Small(small) => small.score(member),
            ZSetEncoding::Large(large) => large.score(member),
        }
    }

    /// Sets the score of a member, and adds it if it is missing.
    ///
    /// # Panics
    ///
    /// If the score is NaN.
    pub fn insert(&mut self, member: &[u8], score: f64, limits: &ZSetLimits) -> InsertOutcome {
        self.upsert(member, limits, |_| Some(score))
    }

    /// Sets the score of a member to the result of `decide`, and adds the member if it is missing.
    ///
    /// `decide` receives the current score, if the member exists. If it returns `None`, nothing changes.
    ///
    /// # Panics
    ///
    /// If the score is NaN.
    pub fn upsert(
        &mut self,
        member: &[u8],
        limits: &ZSetLimits,
        decide: impl FnOnce(Option<f64>) -> Option<f64>,
    ) -> InsertOutcome {
        let decide = |old| decide(old).inspect(|score| assert!(!score.is_nan(), "a score is never NaN"));
        if self.may_convert(member, limits) {
            let old = self.score(member);
            let Some(score) = decide(old) else { return InsertOutcome::Skipped };
            // The limits only apply to new members.
            if old.is_none() {
                self.make_room(1, member.len(), limits);
            }
            // Redis's skiplist keeps the sign of -0.0, which the block cannot store.
            if score == 0.0 && score.is_sign_negative() && !self.is_listpack() {
                self.make_large();
            }
            return self.put(member, |_| Some(score));
        }
        self.put(member, decide)
    }

    /// Adds to the score of a member, starting at 0 if it is missing, and returns the new score.
    ///
    /// Returns `None` and changes nothing if the sum is NaN, which happens for two opposite infinities.
    pub fn incr(&mut self, member: &[u8], by: f64, limits: &ZSetLimits) -> Option<f64> {
        let mut score = None;
        self.upsert(member, limits, |old| {
            score = Some(old.unwrap_or(0.0) + by).filter(|score| !score.is_nan());
            score
        });
        score
    }

    /// Removes a member and returns its score.
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        match &mut self.0 {
            ZSetEncoding::Small(small) => small.remove(member),
            ZSetEncoding::Large(large) => large.remove(member),
        }
    }

    /// Removes the members with these ranks and returns how many.
    pub fn remove_range(&mut self, ranks: Range<usize>) -> usize {
        let ranks = self.clamp(ranks);
        let count = ranks.len();
        match &mut self.0 {
            ZSetEncoding::Small(small) => small.remove_ranks(ranks),
            ZSetEncoding::Large(large) => large.remove_ranks(ranks),
        }
        count
    }

    /// The rank and the score of a member. The rank in reverse order is `len - 1 - rank`.
    pub fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        match &self.0 {
            ZSetEncoding::Small(small) => small.rank(member),
            ZSetEncoding::Large(large) => large.rank(member),
        }
    }

    /// The member with a rank, starting at 0, and its score.
    pub fn at(&self, rank: usize) -> Option<(Member<'_>, f64)> {
        self.range(rank..rank.saturating_add(1)).next()
    }

    /// The member with the lowest score.
    pub fn first(&self) -> Option<(Member<'_>, f64)> {
        self.at(0)
    }

    /// The member with the highest score.
    pub fn last(&self) -> Option<(Member<'_>, f64)> {
        self.at(self.len().checked_sub(1)?)
    }

    /// Removes the member with the lowest score.
    pub fn pop_min(&mut self) -> Option<(Vec<u8>, f64)> {
        self.pop(0)
    }

    /// Removes the member with the highest score.
    pub fn pop_max(&mut self) -> Option<(Vec<u8>, f64)> {
        self.pop(self.len().checked_sub(1)?)
    }

    /// A random member. `number` must be uniformly distributed over all of `u64`.
    pub fn random(&self, number: u64) -> Option<(Member<'_>, f64)> {
        let rank = (u128::from(number) * self.len() as u128) >> u64::BITS;
        self.at(rank as usize)
    }

    /// The members with these ranks and their scores. Can be iterated from both ends. Ranks past the last one are
    /// ignored.
    pub fn range(&self, ranks: Range<usize>) -> Iter<'_> {
        let ranks = self.clamp(ranks);
        Iter(match &self.0 {
            ZSetEncoding::Small(small) => ZSetIterRepr::Small(small.range(ranks)),
            ZSetEncoding::Large(large) => ZSetIterRepr::Large(large.range(ranks)),
        })
    }

    /// All members with their scores, in order.
    pub fn iter(&self) -> Iter<'_> {
        self.range(0..self.len())
    }

    /// The ranks of the members whose scores are in a range.
    pub fn ranks_by_score(&self, range: &ScoreRange) -> Range<usize> {
        let start = self.partition_point(|_, score| range.is_after(score));
        let end = self.partition_point(|_, score| range.is_not_before(score));
        start..end.max(start)
    }

    /// The ranks of the members that are in a range. All members must have the same score.
    pub fn ranks_by_lex(&self, range: &LexRange<'_>) -> Range<usize> {
        let start = self.partition_point(|member, _| range.is_after(member));
        let end = self.partition_point(|member, _| range.is_not_before(member));
        start..end.max(start)
    }

    /// Visits some members and returns the next cursor. A scan starts and ends with 0.
    ///
    /// Every member that exists from the first call to the last is visited at least once, whatever is inserted or
    /// removed between calls. A call visits a small set completely, and some 30 members of a large one.
    pub fn scan(&self, cursor: u64, mut show: impl FnMut(&[u8], f64)) -> u64 {
        match &self.0 {
            ZSetEncoding::Small(_) => {
                self.iter().for_each(|(member, score)| show(&member, score));
                0
            }
            ZSetEncoding::Large(large) => large.scan(cursor, show),
        }
    }

    fn clamp(&self, ranks: Range<usize>) -> Range<usize> {
        let end = ranks.end.min(self.len());
        ranks.start.min(end)..end
    }

    fn pop(&mut self, rank: usize) -> Option<(Vec<u8>, f64)> {
        let popped = self.at(rank).map(|(member, score)| (member.to_vec(), score));
        self.remove_range(rank..rank + 1);
        popped
    }

    /// The number of members for which `is_before` returns true. They must precede all others.
    fn partition_point(&self, is_before: impl Fn(&[u8], f64) -> bool) -> usize {
        match &self.0 {
            ZSetEncoding::Small(small) => small.partition_point(is_before),
            ZSetEncoding::Large(large) => large.partition_point(is_before),
        }
    }

    fn put(&mut self, member: &[u8], decide: impl FnOnce(Option<f64>) -> Option<f64>) -> InsertOutcome {
        match &mut self.0 {
            ZSetEncoding::Small(small) => small.upsert(member, decide),
            ZSetEncoding::Large(large) => large.upsert(member, decide),
        }
    }

    /// Whether setting this member may change the encoding of a small set.
    fn may_convert(&self, member: &[u8], limits: &ZSetLimits) -> bool {
        let ZSetEncoding::Small(small) = &self.0 else { return false };
        small.is_oversized
            || small.len() >= limits.entries_max
            || member.len() > limits.value_max
            || small.bytes() + member.len() > SMALL_BYTES_MAX
    }

    /// Changes the encoding as needed for `more` new members, of which the longest has `member_bytes` bytes.
    fn make_room(&mut self, more: usize, member_bytes: usize, limits: &ZSetLimits) {
        let ZSetEncoding::Small(small) = &mut self.0 else { return };
        small.is_oversized |= member_bytes > limits.value_max;
        let members = small.len() + more;
        let bytes = small.bytes() + member_bytes;
        let fits = if small.is_oversized { fits_one_block(members, bytes) } else { bytes <= SMALL_BYTES_MAX };
        if !fits || members > limits.entries_max {
            self.make_large();
        }
    }

    fn make_large(&mut self) {
        let ZSetEncoding::Small(small) = &self.0 else { return };
        let mut large = LargeZSet::new();
        for (member, score) in small.range(0..small.len()) {
            large.upsert(&member, |_| Some(score));
        }
        self.0 = ZSetEncoding::Large(Box::new(large));
    }

    /// Relocates one part and returns the next; see [`crate::relocation`].
    pub(crate) fn relocate(&mut self, part: usize, relocation: &mut Relocation) -> Option<usize> {
        match &mut self.0 {
            ZSetEncoding::Small(small) => small.relocate(relocation),
            ZSetEncoding::Large(large) => return relocation.boxed(large).relocate(part, relocation),
        }
        None
    }
}

/// The order of a sorted set: by score, then by the member's bytes.
fn order(score: f64, member: &[u8], other_score: f64, other_member: &[u8]) -> Ordering {
    let by_score = score.partial_cmp(&other_score).expect("a score is never NaN");
    by_score.then_with(|| member.cmp(other_member))
}

/// Members with their scores, in order. Can be iterated from both ends.
#[derive(Clone)]
pub struct Iter<'a>(ZSetIterRepr<'a>);

#[derive(Clone)]
enum ZSetIterRepr<'a> {
    Small(small::SmallIter<'a>),
    Large(large::LargeIter<'a>),
}

impl<'a> Iterator for Iter<'a> {
    type Item = (Member<'a>, f64);

    fn next(&mut self) -> Option<(Member<'a>, f64)> {
        match &mut self.0 {
            ZSetIterRepr::Small(walk) => walk.next(),
            ZSetIterRepr::Large(walk) => walk.next().map(|(member, score)| (Member::from(member), score)),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match &self.0 {
            ZSetIterRepr::Small(walk) => walk.size_hint(),
            ZSetIterRepr::Large(walk) => walk.size_hint(),
        }
    }
}

impl<'a> DoubleEndedIterator for Iter<'a> {
    fn next_back(&mut self) -> Option<(Member<'a>, f64)> {
        match &mut self.0 {
            ZSetIterRepr::Small(walk) => walk.next_back(),
            ZSetIterRepr::Large(walk) => walk.next_back().map(|(member, score)| (Member::from(member), score)),
        }
    }
}

impl ExactSizeIterator for Iter<'_> {}
