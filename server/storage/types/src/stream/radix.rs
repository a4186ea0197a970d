//! Computes the number of nodes that Redis's radix tree for a stream would have, for XINFO STREAM.
//!
//! The keys of that tree are the nodes' IDs as 16 bytes in big-endian order. It has one node for each branch and leaf,
//! and one more for each sequence of bytes without a branch between two of these (see the README in rax.c).

use super::id::StreamId;
use super::log::EntryLog;

/// Bytes of a key, and the depth of a leaf.
const KEY: usize = 16;

impl EntryLog {
    /// The number of nodes: `radix-tree-keys`.
    pub fn nodes_len(&self) -> usize {
        self.nodes.len()
    }

    /// The number of nodes in Redis's radix tree: `radix-tree-nodes`. Takes time in proportion to the stream's nodes.
    pub fn radix_nodes(&self) -> usize {
        count(self.nodes.iter().map(|(id, _)| id))
    }
}

/// Counts the nodes for sorted keys. Each key is attached to the deepest branch that it shares with the previous one.
fn count(keys: impl Iterator<Item = StreamId>) -> usize {
    let mut tree = RadixPath::default();
    let mut last: Option<StreamId> = None;
    for key in keys {
        if let Some(last) = last {
            tree.branch(shared_bytes(last, key));
        }
        last = Some(key);
    }
    match last {
        Some(_) => tree.finish(),
        None => 1,
    }
}

/// The path from the root to the leaf of the last key.
#[derive(Default)]
struct RadixPath {
    /// The depths of the branches on the path.
    branches: Vec<usize>,
    /// The nodes that are already attached to a branch.
    nodes: usize,
}

impl RadixPath {
    /// The next key leaves the path at `depth`.
    fn branch(&mut self, depth: usize) {
        let child = self.close(Some(depth));
        self.nodes += nodes_between(child, depth + 1);
        if self.branches.last() != Some(&depth) {
            self.branches.push(depth);
        }
    }

    fn finish(mut self) -> usize {
        let top = self.close(None);
        self.nodes + nodes_between(top, 0)
    }

    /// Attaches everything deeper than `depth` to the branch above it, except for the topmost node, whose depth is
    /// returned.
    fn close(&mut self, depth: Option<usize>) -> usize {
        let mut child = KEY;
        while let Some(&branch) = self.branches.last()
            && Some(branch) > depth
        {
            self.nodes += nodes_between(child, branch + 1);
            child = branch;
            self.branches.pop();
        }
        child
    }
}

/// Counts the node at depth `child`, and the node for the bytes between it and depth `from`, if there are any.
fn nodes_between(child: usize, from: usize) -> usize {
    1 + usize::from(child > from)
}

fn shared_bytes(one: StreamId, other: StreamId) -> usize {
    let bits = |id: StreamId| u128::from(id.ms) << 64 | u128::from(id.seq);
    (bits(one) ^ bits(other)).leading_zeros() as usize / 8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_nodes_matches_redis() {
        let ids = |count: u64| (0..count).map(|at| StreamId::new(1_700_000_000_000 + at * 100, 0));
        assert_eq!(count(ids(0)), 1);
        assert_eq!(count(ids(1)), 2);
        assert_eq!(count(ids(10)), 26);
        assert_eq!(count(ids(10_000)), 23_924);
    }
}
