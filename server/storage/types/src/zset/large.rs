//! A large sorted set: a hash table finds members by their bytes, a tree by score and rank. Each member is stored once.

mod deferred_free;
mod owned_member;
mod table;
mod tree;

use super::InsertOutcome;
use crate::relocation::Relocation;
use deferred_free::{DeferredFree, ShareGuard};
use larder_base::hash;
use owned_member::OwnedMember;
use std::ops::Range;
use table::MemberTable;
use tree::{RankTree, RankTreeEntry};

/// The number of entries that are removed from the tree at a time when a range is deleted.
const REMOVED_AT_ONCE: usize = 1024;

/// A sorted set of any size.
pub(super) struct LargeZSet {
    // The table owns the members that the tree refers to. Dropping the references does not read them, so the order of
    // the fields does not matter.
    tree: RankTree,
    table: MemberTable,
    len: usize,
    origin: MemberOwnership,
}

/// The owner of the members that the tree refers to.
enum MemberOwnership {
    /// The members are in the table, or were while they were in the tree.
    Owned(DeferredFree),
    /// The members belong to another set. Members that are added to this copy are in its own table.
    Shared { _guard: ShareGuard },
}

impl LargeZSet {
    pub(super) fn new() -> LargeZSet {
        LargeZSet {
            tree: RankTree::new(),
            table: MemberTable::new(),
            len: 0,
            origin: MemberOwnership::Owned(DeferredFree::default()),
        }
    }

    /// A copy for iteration only: lookups do not work. It increments a few reference counts, whatever the size.
    pub(super) fn share(&mut self) -> LargeZSet {
        match &mut self.origin {
            MemberOwnership::Owned(lender) => {
                let origin = MemberOwnership::Shared { _guard: lender.guard() };
                LargeZSet { tree: self.tree.clone(), table: MemberTable::new(), len: self.len, origin }
            }
            MemberOwnership::Shared { .. } => self.clone(),
        }
    }

    /// Frees a member that is neither in the table nor in the tree.
    fn free(&mut self, element: OwnedMember) {
        match &mut self.origin {
            MemberOwnership::Owned(lender) => lender.free(element),
            MemberOwnership::Shared { .. } => drop(element),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.tree.bytes() + self.table.bytes()
    }

    pub(super) fn score(&self, member: &[u8]) -> Option<f64> {
        Some(self.table.get(hash::of(member), member)?.score())
    }

    /// `decide` receives the current score and returns the new one, or `None` to change nothing.
    pub(super) fn upsert(&mut self, member: &[u8], decide: impl FnOnce(Option<f64>) -> Option<f64>) -> InsertOutcome {
        let hash = hash::of(member);
        let Some(element) = self.table.get_mut(hash, member) else {
            let Some(score) = decide(None) else { return InsertOutcome::Skipped };
            self.add(hash, member, score);
            return InsertOutcome::Added;
        };
        let old = element.score();
        match decide(Some(old)) {
            None => InsertOutcome::Skipped,
            Some(score) if score == old => InsertOutcome::Unchanged,
            Some(score) => {
                let member = element.member_ref();
                self.tree.remove(RankTreeEntry { score: old, member });
                element.set_score(score);
                self.tree.insert(RankTreeEntry { score, member });
                InsertOutcome::Updated
            }
        }
    }

    /// Adds a member that is not in the set.
    fn add(&mut self, hash: u64, member: &[u8], score: f64) {
        let element = OwnedMember::new(score, member);
        self.tree.insert(RankTreeEntry { score, member: element.member_ref() });
        self.table.insert(hash, element);
        self.len += 1;
    }

    pub(super) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let element = self.table.remove(hash::of(member), member)?;
        let score = element.score();
        // The tree compares members during the removal, so this one must stay alive until it is out of the tree.
        self.tree.remove(RankTreeEntry { score, member: element.member_ref() });
        self.free(element);
        self.len -= 1;
        Some(score)
    }

    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>) {
        let mut removed = Vec::with_capacity(ranks.len().min(REMOVED_AT_ONCE));
        let mut left = ranks.len();
        while left > 0 {
            let count = left.min(REMOVED_AT_ONCE);
            self.tree.remove_ranks(ranks.start..ranks.start + count, &mut removed);
            for entry in removed.drain(..) {
                let member = entry.member.member();
                // The member is freed after the lookup. Nothing reads the reference after that.
                if let Some(element) = self.table.remove(hash::of(member), member) {
                    self.free(element);
                }
            }
            self.len -= count;
            left -= count;
        }
    }

    /// The rank and the score of a member.
    pub(super) fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        let element = self.table.get(hash::of(member), member)?;
        let score = element.score();
        Some((self.tree.rank(RankTreeEntry { score, member: element.member_ref() }), score))
    }

    /// The number of members for which `is_before` returns true. They must precede all others.
    pub(super) fn partition_point(&self, is_before: impl Fn(&[u8], f64) -> bool) -> usize {
        self.tree.partition_point(|entry| is_before(entry.member.member(), entry.score))
    }

    /// The members with these ranks, which must exist.
    pub(super) fn range(&self, ranks: Range<usize>) -> LargeIter<'_> {
        LargeIter { tree: &self.tree, ranks, front: &[], back: &[] }
    }

    /// Visits the members of one bucket and returns the next cursor, which is 0 at the end.
    pub(super) fn scan(&self, cursor: u64, mut show: impl FnMut(&[u8], f64)) -> u64 {
        self.table.scan(cursor, |element| show(element.member(), element.score()))
    }

    #[cfg(test)]
    pub(super) fn check(&self) {
        self.table.check();
        self.tree.check();
        assert_eq!(self.tree.partition_point(|_| true), self.len);
    }

    /// Relocates one part and returns the next; see [`crate::relocation`]. The parts are the buckets of the table, then
    /// the ranks at which leaves of the tree begin.
    pub(super) fn relocate(&mut self, part: usize, relocation: &mut Relocation) -> Option<usize> {
        let buckets = self.table.buckets();
        if let Some(rank) = part.checked_sub(buckets) {
            return self.tree.relocate(rank, relocation).map(|next| buckets + next);
        }
        // The tree and shared copies refer to a member by its address, so it is removed and added again.
        for member in self.table.relocate_bucket(part, relocation) {
            let score = self.remove(&member);
            self.upsert(&member, |_| score);
        }
        Some(part + 1)
    }
}

impl Drop for LargeZSet {
    fn drop(&mut self) {
        if let MemberOwnership::Owned(lender) = &mut self.origin {
            lender.retire_table(&mut self.table);
        }
    }
}

impl Clone for LargeZSet {
    fn clone(&self) -> LargeZSet {
        let mut copy = LargeZSet::new();
        for (member, score) in self.range(0..self.len) {
            copy.add(hash::of(member), member, score);
        }
        copy
    }
}

/// Iterates over a range from both ends. It searches the tree once for each leaf, and steps through a slice within the
/// leaf.
#[derive(Clone)]
pub(super) struct LargeIter<'a> {
    tree: &'a RankTree,
    /// The remaining ranks.
    ranks: Range<usize>,
    /// The entries from the front rank on. Empty if the next leaf must be looked up.
    front: &'a [RankTreeEntry],
    /// The entries up to the back rank.
    back: &'a [RankTreeEntry],
}

impl<'a> Iterator for LargeIter<'a> {
    type Item = (&'a [u8], f64);

    fn next(&mut self) -> Option<(&'a [u8], f64)> {
        let rank = self.ranks.next()?;
        if self.front.is_empty() {
            let (leaf, index) = self.tree.leaf(rank);
            self.front = &leaf[index..];
        }
        let (entry, rest) = self.front.split_first()?;
        self.front = rest;
        Some((entry.member.member(), entry.score))
    }

    fn nth(&mut self, skipped: usize) -> Option<(&'a [u8], f64)> {
        self.ranks.start = self.ranks.start.saturating_add(skipped).min(self.ranks.end);
        self.front = self.front.get(skipped..).unwrap_or_default();
        self.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl<'a> DoubleEndedIterator for LargeIter<'a> {
    fn next_back(&mut self) -> Option<(&'a [u8], f64)> {
        let rank = self.ranks.next_back()?;
        if self.back.is_empty() {
            let (leaf, index) = self.tree.leaf(rank);
            self.back = &leaf[..=index];
        }
        let (entry, rest) = self.back.split_last()?;
        self.back = rest;
        Some((entry.member.member(), entry.score))
    }
}

impl ExactSizeIterator for LargeIter<'_> {}
