//! The members of a large sorted set in order: a B+ tree whose inner nodes store the number of entries below each
//! child.
//!
//! Finding the entry of a rank, the rank of an entry or the start of a range takes one descent. The height is 4 for a
//! million members. Nodes are vectors that grow in small steps.
//!
//! Nodes may be emptier than in a textbook. A full node at the end of the tree is not halved when an entry is appended,
//! so entries that arrive in order fill their nodes. A node is merged with a neighbour only when it is less than a
//! quarter full.
//!
//! The tree refers to members that the hash table owns. An entry must be removed before its member is dropped, see
//! `owned_member`.
//!
//! Copies [share](crate::shared_vec) their nodes. A change after a copy copies the nodes on its path, some three
//! kilobytes.

use super::super::stepped_vec::{self, SteppedVec};
use super::owned_member::MemberRef;
use crate::relocation::Relocation;
use crate::shared_vec::SharedVec;
use std::ops::Range;

/// Entries of a leaf, which has one kilobyte then.
const LEAF_MAX: usize = 64;
/// A leaf grows by this many entries.
const LEAF_STEP: usize = 8;
/// Children of an inner node.
const INNER_MAX: usize = 32;
/// An inner node grows by this many children.
const INNER_STEP: usize = 4;

/// A member and its score. Entries are ordered by score, then by the member's bytes. 0.0 and -0.0 are equal.
#[derive(Clone, Copy)]
pub(super) struct RankTreeEntry {
    pub(super) score: f64,
    pub(super) member: MemberRef,
}

impl RankTreeEntry {
    fn is_before(&self, other: &RankTreeEntry) -> bool {
        // The scores almost always differ. Then a single comparison decides, and the binary search needs no branch for
        // it.
        self.score < other.score || (self.score == other.score && self.is_before_by_member(other))
    }

    #[cold]
    fn is_before_by_member(&self, other: &RankTreeEntry) -> bool {
        self.member != other.member && self.member.member() < other.member.member()
    }
}

/// A node. Only the root can be empty.
#[derive(Clone)]
enum RankTreeNode {
    Leaf(SharedVec<RankTreeEntry>),
    Inner(SharedVec<RankTreeChild>),
}

#[derive(Clone)]
struct RankTreeChild {
    /// The first entry below the child.
    first: RankTreeEntry,
    /// The number of entries below the child.
    count: usize,
    node: RankTreeNode,
}

#[derive(Clone)]
pub(super) struct RankTree {
    root: RankTreeNode,
    /// Heap bytes of all nodes.
    bytes: usize,
}

/// Whether a node is the first or the last on its level.
#[derive(Clone, Copy)]
struct Edge {
    first: bool,
    last: bool,
}

impl RankTree {
    pub(super) fn new() -> RankTree {
        RankTree { root: RankTreeNode::Leaf(SharedVec::new()), bytes: 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds an entry that is not in the tree.
    pub(super) fn insert(&mut self, entry: RankTreeEntry) {
        let Some(right) = self.root.insert(entry, Edge { first: true, last: true }, &mut self.bytes) else { return };
        let left = std::mem::replace(&mut self.root, RankTreeNode::Inner(SharedVec::new()));
        let mut children = SharedVec::new();
        stepped_vec::insert(&mut children, 0, RankTreeChild::of(left), INNER_STEP, &mut self.bytes);
        stepped_vec::insert(&mut children, 1, right, INNER_STEP, &mut self.bytes);
        self.root = RankTreeNode::Inner(children);
    }

    /// Removes an entry that is in the tree.
    pub(super) fn remove(&mut self, entry: RankTreeEntry) {
        self.root.remove(entry, &mut self.bytes);
        self.collapse_root();
    }

    /// Removes the entries with these ranks, which must exist, and appends them to `out`.
    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>, out: &mut Vec<RankTreeEntry>) {
        if !ranks.is_empty() {
            self.root.remove_ranks(ranks, out, &mut self.bytes);
            self.collapse_root();
        }
    }

    /// The rank of an entry that is in the tree.
    pub(super) fn rank(&self, entry: RankTreeEntry) -> usize {
        self.partition_point(|other| other.is_before(&entry))
    }

    /// The number of entries for which `is_before` returns true. They must precede all others.
    pub(super) fn partition_point(&self, is_before: impl Fn(&RankTreeEntry) -> bool) -> usize {
        let (mut node, mut rank) = (&self.root, 0);
        loop {
            match node {
                RankTreeNode::Leaf(entries) => return rank + entries.partition_point(is_before),
                RankTreeNode::Inner(children) => {
                    // The boundary is below the last child whose first entry is before it.
                    let Some(index) = children.partition_point(|child| is_before(&child.first)).checked_sub(1) else {
                        return rank;
                    };
                    rank += children[..index].iter().map(|child| child.count).sum::<usize>();
                    node = &children[index].node;
                }
            }
        }
    }

    /// The leaf with the entry of this rank, which must exist, and the entry's index in it.
    pub(super) fn leaf(&self, rank: usize) -> (&[RankTreeEntry], usize) {
        let (mut node, mut rank) = (&self.root, rank);
        loop {
            match node {
                RankTreeNode::Leaf(entries) => return (entries, rank),
                RankTreeNode::Inner(children) => {
                    let index = child_of_rank(children, &mut rank);
                    node = &children[index].node;
                }
            }
        }
    }

    /// Replaces a root that has a single child by that child.
    fn collapse_root(&mut self) {
        while let RankTreeNode::Inner(children) = &mut self.root {
            if children.len() > 1 {
                return;
            }
            let child = children.pop();
            self.bytes -= children.heap();
            self.root = child.map_or(RankTreeNode::Leaf(SharedVec::new()), |child| child.node);
        }
    }

    #[cfg(test)]
    pub(super) fn check(&self) {
        let mut entries = Vec::new();
        assert_eq!(self.root.check(&mut entries), self.bytes);
        assert!(entries.is_sorted_by(|a, b| a.is_before(b)));
    }

    /// Moves the nodes on the path to a rank out of sparse pages, and returns the first rank of the next leaf. `None` if
    /// the rank does not exist, or a copy shares the path.
    pub(super) fn relocate(&mut self, rank: usize, relocation: &mut Relocation) -> Option<usize> {
        let mut node = &mut self.root;
        let mut first = 0;
        loop {
            match node {
                RankTreeNode::Leaf(entries) => {
                    let end = first + entries.relocate(relocation).len();
                    return (end > rank).then_some(end);
                }
                RankTreeNode::Inner(children) => {
                    let children = children.relocate(relocation);
                    let mut index = 0;
                    while first + children.get(index)?.count <= rank {
                        first += children[index].count;
                        index += 1;
                    }
                    node = &mut children[index].node;
                }
            }
        }
    }
}

/// The child with the entry of `rank`. Changes `rank` to the rank below that child.
fn child_of_rank(children: &[RankTreeChild], rank: &mut usize) -> usize {
    for (index, child) in children.iter().enumerate() {
        match rank.checked_sub(child.count) {
            Some(rest) => *rank = rest,
            None => return index,
        }
    }
    unreachable!("a rank is below the number of entries")
}

impl RankTreeChild {
    fn of(node: RankTreeNode) -> RankTreeChild {
        RankTreeChild { first: node.first(), count: node.count(), node }
    }
}

impl RankTreeNode {
    fn first(&self) -> RankTreeEntry {
        match self {
            RankTreeNode::Leaf(entries) => entries[0],
            RankTreeNode::Inner(children) => children[0].first,
        }
    }

    fn count(&self) -> usize {
        match self {
            RankTreeNode::Leaf(entries) => entries.len(),
            RankTreeNode::Inner(children) => children.iter().map(|child| child.count).sum(),
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            RankTreeNode::Leaf(entries) => entries.is_empty(),
            RankTreeNode::Inner(children) => children.is_empty(),
        }
    }

    /// Whether the node should be merged with a neighbour.
    fn is_sparse(&self) -> bool {
        match self {
            RankTreeNode::Leaf(entries) => entries.len() < LEAF_MAX / 4,
            RankTreeNode::Inner(children) => children.len() < INNER_MAX / 4,
        }
    }

    /// Adds an entry below. A full node is split: it keeps the first part and returns the second.
    fn insert(&mut self, entry: RankTreeEntry, edge: Edge, bytes: &mut usize) -> Option<RankTreeChild> {
        match self {
            RankTreeNode::Leaf(entries) => {
                let at = entries.partition_point(|other| other.is_before(&entry));
                put(entries, at, entry, edge, LEAF_MAX, LEAF_STEP, bytes)
                    .map(|rest| RankTreeChild::of(RankTreeNode::Leaf(rest)))
            }
            RankTreeNode::Inner(children) => {
                let index = children[1..].partition_point(|child| !entry.is_before(&child.first));
                let below = Edge { first: edge.first && index == 0, last: edge.last && index + 1 == children.len() };
                let child = &mut children[index];
                let split = child.node.insert(entry, below, bytes);
                child.first = child.node.first();
                child.count += 1;
                let right = split?;
                child.count -= right.count;
                put(children, index + 1, right, edge, INNER_MAX, INNER_STEP, bytes)
                    .map(|rest| RankTreeChild::of(RankTreeNode::Inner(rest)))
            }
        }
    }

    fn remove(&mut self, entry: RankTreeEntry, bytes: &mut usize) {
        match self {
            RankTreeNode::Leaf(entries) => {
                let at = entries.partition_point(|other| other.is_before(&entry));
                entries.remove(at);
                stepped_vec::trim(entries, LEAF_STEP, bytes);
            }
            RankTreeNode::Inner(children) => {
                let index = children[1..].partition_point(|child| !entry.is_before(&child.first));
                let child = &mut children[index];
                child.node.remove(entry, bytes);
                child.count -= 1;
                repair_child(children, index, bytes);
            }
        }
    }

    fn remove_ranks(&mut self, ranks: Range<usize>, out: &mut Vec<RankTreeEntry>, bytes: &mut usize) {
        match self {
            RankTreeNode::Leaf(entries) => {
                out.extend_from_slice(&entries[ranks.clone()]);
                entries[ranks.start..].rotate_left(ranks.len());
                entries.truncate(entries.len() - ranks.len());
                stepped_vec::trim(entries, LEAF_STEP, bytes);
            }
            RankTreeNode::Inner(children) => {
                let (mut start, mut touched) = (0, 0..0);
                for (index, child) in children.iter_mut().enumerate() {
                    let end = start + child.count;
                    let below = ranks.start.max(start)..ranks.end.min(end);
                    if below.start < below.end {
                        child.count -= below.len();
                        child.node.remove_ranks(below.start - start..below.end - start, out, bytes);
                        touched = if touched.is_empty() { index..index + 1 } else { touched.start..index + 1 };
                    }
                    start = end;
                }
                // From the last to the first, since repairing a child moves none before it, except a neighbour that it
                // is merged with.
                for index in touched.rev() {
                    if index < children.len() {
                        repair_child(children, index, bytes);
                    }
                }
            }
        }
    }

    /// Collects all entries below and returns the heap bytes of the node and its descendants.
    #[cfg(test)]
    fn check(&self, entries: &mut Vec<RankTreeEntry>) -> usize {
        match self {
            RankTreeNode::Leaf(own) => {
                assert!(own.len() <= LEAF_MAX);
                entries.extend(own);
                own.heap()
            }
            RankTreeNode::Inner(children) => {
                assert!(!children.is_empty() && children.len() <= INNER_MAX);
                let mut bytes = children.heap();
                for child in children {
                    let before = entries.len();
                    bytes += child.node.check(entries);
                    assert_eq!(entries.len() - before, child.count);
                    assert!(child.count > 0 && entries[before].member == child.first.member);
                }
                bytes
            }
        }
    }
}

/// Inserts an item into a node of at most `max`. A full node is split: it keeps the first part and returns the second.
fn put<T: Clone>(
    items: &mut SharedVec<T>,
    at: usize,
    item: T,
    edge: Edge,
    max: usize,
    step: usize,
    bytes: &mut usize,
) -> Option<SharedVec<T>> {
    if items.len() < max {
        stepped_vec::insert(items, at, item, step, bytes);
        return None;
    }
    // A tree that grows at one end will likely continue to do so. Then the full node stays full.
    let cut = match at {
        _ if at == max && edge.last => max,
        0 if edge.first => 0,
        _ => max / 2,
    };
    let mut rest = stepped_vec::split_off(items, cut, bytes);
    if at > cut || cut == max {
        stepped_vec::insert(&mut rest, at - cut, item, step, bytes);
    } else {
        stepped_vec::insert(items, at, item, step, bytes);
    }
    Some(rest)
}

/// Updates a child after entries below it were removed. Removes it if it is empty, and merges it if it is sparse.
fn repair_child(children: &mut SharedVec<RankTreeChild>, index: usize, bytes: &mut usize) {
    let child = &mut children[index];
    if child.node.is_empty() {
        *bytes -= match &child.node {
            RankTreeNode::Leaf(entries) => entries.heap(),
            RankTreeNode::Inner(children) => children.heap(),
        };
        children.remove(index);
        stepped_vec::trim(children, INNER_STEP, bytes);
        return;
    }
    child.first = child.node.first();
    if child.node.is_sparse() && children.len() > 1 {
        join(children, index.saturating_sub(1), bytes);
    }
}

/// Merges the child at `left` with the next one. If the result would be nearly full, splits it into equal halves
/// instead.
fn join(children: &mut SharedVec<RankTreeChild>, left: usize, bytes: &mut usize) {
    let right = children.remove(left + 1);
    let child = &mut children[left];
    let rest = match (&mut child.node, right.node) {
        (RankTreeNode::Leaf(entries), RankTreeNode::Leaf(more)) => {
            join_items(entries, more, LEAF_MAX, bytes).map(RankTreeNode::Leaf)
        }
        (RankTreeNode::Inner(children), RankTreeNode::Inner(more)) => {
            join_items(children, more, INNER_MAX, bytes).map(RankTreeNode::Inner)
        }
        _ => unreachable!("all leaves have the same height"),
    };
    child.count = child.node.count();
    if let Some(rest) = rest {
        stepped_vec::insert(children, left + 1, RankTreeChild::of(rest), INNER_STEP, bytes);
    }
    stepped_vec::trim(children, INNER_STEP, bytes);
}

fn join_items<T: Clone>(
    items: &mut SharedVec<T>,
    more: SharedVec<T>,
    max: usize,
    bytes: &mut usize,
) -> Option<SharedVec<T>> {
    stepped_vec::append(items, more, bytes);
    (items.len() > max * 3 / 4).then(|| stepped_vec::split_off(items, items.len() / 2, bytes))
}
