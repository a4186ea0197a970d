//! Trims a stream: removes entries from its start.

use super::id::StreamId;
use super::log::EntryLog;
use super::node::{NodeLimits, StreamNode};

/// The options of XTRIM, which XADD shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamTrim {
    pub to: TrimStrategy,
    /// Removes only whole nodes, so a few more entries may stay.
    pub is_approximate: bool,
    /// The most entries to remove. A node that would exceed it stays whole.
    pub limit: Option<u64>,
}

/// Which entries to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimStrategy {
    /// MAXLEN: the last entries, up to this many.
    Length(u64),
    /// MINID: the entries from this ID on.
    MinId(StreamId),
}

impl StreamTrim {
    /// The default limit of an approximate trim: the entries of a hundred nodes, at most 1 000 000. It is 10 000 if
    /// nodes have no limit.
    pub fn default_limit(limits: NodeLimits) -> u64 {
        match limits.entries_max {
            0 => 10_000,
            entries => (entries as u64).saturating_mul(100).min(1_000_000),
        }
    }
}

impl TrimStrategy {
    /// Whether to keep the entry `id`, which is the first of `length`.
    fn keeps(self, id: StreamId, length: u64) -> bool {
        match self {
            Self::Length(max) => length <= max,
            Self::MinId(min) => id >= min,
        }
    }

    /// Whether no entry of the first node is kept.
    fn drops(self, node: &StreamNode, length: u64) -> bool {
        match self {
            Self::Length(max) => length - u64::from(node.live()) >= max,
            Self::MinId(min) => node.last() < min,
        }
    }
}

impl EntryLog {
    /// Trims the stream and returns the number of removed entries.
    pub fn trim(&mut self, trim: StreamTrim) -> u64 {
        let before = self.length;
        while let Some(place) = self.nodes.first() {
            let (master, node) = self.nodes.at(place);
            if matches!(trim.to, TrimStrategy::Length(max) if self.length <= max) {
                break;
            }
            let live = u64::from(node.live());
            if trim.limit.is_some_and(|limit| before - self.length + live > limit) {
                break;
            }
            if trim.to.drops(node, self.length) {
                self.length -= live;
                self.remove_node(place);
                continue;
            }
            if !trim.is_approximate {
                let (_, node) = self.nodes.at_mut(place);
                self.length = trim_node(master, node, trim.to, self.length);
            }
            break;
        }
        if self.length < before {
            self.update_first_id();
        }
        before - self.length
    }

    /// Like [`EntryLog::trim`], but keeps the entries for which `is_removable` returns false, and continues past them.
    /// Returns the removed entries.
    ///
    /// As in Redis, the trim is exact even if an approximate one is requested, and ends with the first node that has
    /// entries to keep by the strategy.
    pub(super) fn trim_if(&mut self, trim: StreamTrim, is_removable: impl Fn(StreamId) -> bool) -> Vec<StreamId> {
        let mut removed = Vec::new();
        let mut place = self.nodes.first();
        while let Some(here) = place {
            let (master, node) = self.nodes.at(here);
            let total = removed.len() as u64 + u64::from(node.live());
            if matches!(trim.to, TrimStrategy::Length(max) if self.length <= max)
                || trim.limit.is_some_and(|limit| total > limit)
            {
                break;
            }
            let (is_whole, last) = (trim.to.drops(node, self.length), node.last());
            let (mut length, mut found) = (self.length, Vec::new());
            for raw in node.scan(master).filter(|raw| !raw.is_deleted) {
                if trim.to.keeps(raw.id, length) {
                    break;
                }
                if is_removable(raw.id) {
                    found.push(raw.at);
                    removed.push(raw.id);
                    length -= 1;
                }
            }
            if found.len() == node.live() as usize {
                self.remove_node(here);
            } else if !found.is_empty() {
                let (_, node) = self.nodes.at_mut(here);
                found.into_iter().for_each(|at| node.delete_at(at));
            }
            self.length = length;
            place = last.next().filter(|_| is_whole).and_then(|next| self.nodes.at_or_after(next));
        }
        if !removed.is_empty() {
            self.update_first_id();
        }
        removed
    }
}

/// Marks entries of the first node as deleted and returns the new length of the stream.
///
/// If the entries to keep were deleted before, the node has no entries left. It stays, and takes new entries if it is
/// the last one, as in Redis.
fn trim_node(master: StreamId, node: &mut StreamNode, to: TrimStrategy, mut length: u64) -> u64 {
    let mut mark = node.scan(master).mark();
    loop {
        let mut scan = node.scan_from(mark);
        let Some(raw) = scan.next().filter(|raw| !to.keeps(raw.id, length)) else { break };
        mark = scan.mark();
        if !raw.is_deleted {
            node.delete_at(raw.at);
            length -= 1;
        }
    }
    length
}
