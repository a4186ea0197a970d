//! Iterates over the entries of a stream in both directions, from any ID.

use super::id::StreamId;
use super::id_map::IdMapPosition;
use super::log::EntryLog;
use super::node::{NodeScan, NodeScanPosition, StreamEntry, StreamNode};
use std::collections::VecDeque;

/// The entries of a range, in order.
#[derive(Clone)]
pub struct StreamRange<'a> {
    log: &'a EntryLog,
    start: StreamId,
    end: StreamId,
    scan: Option<NodeScan<'a>>,
    /// The node after the current one.
    next: Option<IdMapPosition>,
}

impl<'a> StreamRange<'a> {
    pub(super) fn new(log: &'a EntryLog, start: StreamId, end: StreamId) -> Self {
        let next = match start <= end {
            true => log.nodes.at_or_before(start).or_else(|| log.nodes.first()),
            false => None,
        };
        Self { log, start, end, scan: None, next }
    }

    fn open_next(&mut self) -> Option<NodeScan<'a>> {
        let place = self.next?;
        let (master, node) = self.log.nodes.at(place);
        self.next = self.log.nodes.after(place);
        (master <= self.end).then(|| node.scan(master))
    }
}

impl<'a> Iterator for StreamRange<'a> {
    type Item = StreamEntry<'a>;

    fn next(&mut self) -> Option<StreamEntry<'a>> {
        loop {
            if self.scan.is_none() {
                self.scan = Some(self.open_next()?);
            }
            let scan = self.scan.as_mut()?;
            match scan.find(|raw| raw.id > self.end || (raw.id >= self.start && !raw.is_deleted)) {
                Some(raw) if raw.id > self.end => {
                    self.next = None;
                    self.scan = None;
                }
                Some(raw) => return Some(scan.node().entry(raw)),
                None => self.scan = None,
            }
        }
    }
}

/// The most positions in the buffer.
const BUFFERED_MAX: usize = 4096;

/// The entries of a range in reverse order.
///
/// A node can only be read forwards. So the positions of its entries are buffered before they are returned, at six
/// nanoseconds for each. The very last entry is found without that. A length after each entry would allow stepping
/// back, but would cost a byte for each entry.
///
/// Of a node without size limits, the last 4096 positions are buffered first, then the ones before.
#[derive(Clone)]
pub struct StreamRangeRev<'a> {
    log: &'a EntryLog,
    start: StreamId,
    end: StreamId,
    buffered: VecDeque<NodeScanPosition>,
    node: Option<&'a StreamNode>,
    /// The node before the current one.
    next: Option<IdMapPosition>,
}

impl<'a> StreamRangeRev<'a> {
    pub(super) fn new(log: &'a EntryLog, start: StreamId, end: StreamId) -> Self {
        let next = if start <= end { log.nodes.at_or_before(end) } else { None };
        Self { log, start, end, buffered: VecDeque::new(), node: None, next }
    }

    /// Continues with the previous entries: returns the last of a node, or buffers the positions of the others. `None`
    /// ends the range.
    fn open_next(&mut self) -> Option<Option<StreamEntry<'a>>> {
        let place = self.next?;
        let (master, node) = self.log.nodes.at(place);
        if node.last() < self.start {
            return None;
        }
        self.node = Some(node);
        if node.last() <= self.end
            && let Some(entry) = node.last_entry()
        {
            // Visits the same node again, without this entry.
            self.next = entry.id.previous().map(|end| {
                self.end = end;
                place
            });
            return Some(Some(entry));
        }
        self.next = self.log.nodes.before(place);
        if self.buffer_positions(node.scan(master)) {
            self.next = Some(place);
        }
        Some(None)
    }

    /// Buffers the positions of a node's entries in the range. Returns true if there are more before them.
    fn buffer_positions(&mut self, mut scan: NodeScan<'a>) -> bool {
        self.buffered.reserve((scan.node().live() as usize).min(BUFFERED_MAX));
        let mut mark = scan.mark();
        let mut is_truncated = false;
        while let Some(raw) = scan.next()
            && raw.id <= self.end
        {
            if raw.id >= self.start && !raw.is_deleted {
                is_truncated |= self.buffered.len() == BUFFERED_MAX && self.buffered.pop_front().is_some();
                self.buffered.push_back(mark);
            }
            mark = scan.mark();
        }
        if is_truncated && let Some(oldest) = self.buffered.front() {
            self.end = oldest.id_before();
        }
        is_truncated
    }
}

impl<'a> Iterator for StreamRangeRev<'a> {
    type Item = StreamEntry<'a>;

    fn next(&mut self) -> Option<StreamEntry<'a>> {
        loop {
            if let Some(mark) = self.buffered.pop_back() {
                let node = self.node?;
                return node.scan_from(mark).next().map(|raw| node.entry(raw));
            }
            if let Some(entry) = self.open_next()? {
                return Some(entry);
            }
        }
    }
}
