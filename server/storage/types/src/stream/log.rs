//! The entries of a stream: nodes ordered by their first ID, and counters that outlive the entries.

use super::id::{NewId, StreamId};
use super::id_map::{IdMap, IdMapPosition};
use super::node::{NodeLimits, StreamNode};
use super::range::{StreamRange, StreamRangeRev};

/// The most fields of one entry. No request is that long, and it keeps offsets in nodes within 32 bits.
const FIELDS_MAX: usize = 1 << 27;

/// Why an entry was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The largest possible ID is in use.
    #[error("The stream has exhausted the last possible ID, unable to add more items")]
    Exhausted,
    /// The ID is not larger than the last one.
    #[error("The ID specified in XADD is equal or smaller than the target stream top item")]
    TooSmall,
    /// The fields and values together exceed [`NodeLimits::LISTPACK_MAX`].
    #[error("Elements are too large to be stored")]
    TooLarge,
}

/// Why a stream's last ID was not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetIdError {
    /// It is smaller than the largest deleted ID in the same request.
    #[error("The ID specified in XSETID is smaller than the provided max_deleted_entry_id")]
    BelowGivenDeleted,
    /// It is smaller than the largest ID that was ever deleted.
    #[error("The ID specified in XSETID is smaller than current max_deleted_entry_id")]
    BelowDeleted,
    /// It is smaller than the ID of the last entry.
    #[error("The ID specified in XSETID is smaller than the target stream top item")]
    BelowLast,
    /// The requested number of added entries is smaller than the length.
    #[error("The entries_added specified in XSETID is smaller than the target stream length")]
    AddedBelowLength,
}

/// The state of a stream besides its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamCounters {
    /// The largest ID that was ever added or set by XSETID.
    pub last_id: StreamId,
    /// The ID of the first entry. 0-0 in an empty stream.
    pub first_id: StreamId,
    /// The largest ID that XDEL has deleted. 0-0 if there is none. Trimming does not change it.
    pub max_deleted_id: StreamId,
    /// The number of entries that were ever added, or the number that XSETID has set.
    pub entries_added: u64,
}

/// The entries and counters of a stream. [`super::Stream`] adds the groups.
#[derive(Clone, Debug, Default)]
pub struct EntryLog {
    pub(super) nodes: IdMap<StreamNode>,
    pub(super) length: u64,
    pub(super) counters: StreamCounters,
    /// Heap bytes of the nodes themselves.
    pub(super) nodes_bytes: usize,
}

impl EntryLog {
    /// The number of entries, without deleted ones.
    pub fn len(&self) -> u64 {
        self.length
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub fn counters(&self) -> StreamCounters {
        self.counters
    }

    /// Heap memory in bytes, as requested from the allocator.
    pub fn bytes(&self) -> usize {
        self.nodes.bytes() + self.nodes_bytes
    }

    /// The correct value of `nodes_bytes`, counted for each node.
    #[cfg(test)]
    pub(super) fn count_nodes_bytes(&self) -> usize {
        self.nodes.iter().map(|(_, node)| node.bytes()).sum()
    }

    /// The entries from `start` to `end`, both inclusive, in order.
    pub fn range(&self, start: StreamId, end: StreamId) -> StreamRange<'_> {
        StreamRange::new(self, start, end)
    }

    /// The entries from `end` down to `start`, both inclusive.
    pub fn range_rev(&self, start: StreamId, end: StreamId) -> StreamRangeRev<'_> {
        StreamRangeRev::new(self, start, end)
    }

    /// The ID of the last existing entry. [`StreamCounters::last_id`] may be larger.
    pub fn last_entry_id(&self) -> Option<StreamId> {
        self.range_rev(StreamId::MIN, StreamId::MAX).next().map(|entry| entry.id)
    }

    /// Whether there are entries after `id`, so that XREAD has something to return.
    pub fn has_after(&self, id: StreamId) -> bool {
        self.counters.last_id > id && self.last_entry_id().is_some_and(|last| last > id)
    }

    /// Appends an entry and returns its ID. `now_ms` is the time since 1970.
    ///
    /// # Errors
    ///
    /// [`AppendError`]. Then nothing has changed.
    pub fn append<'f, P>(
        &mut self,
        id: NewId,
        pairs: P,
        now_ms: u64,
        limits: NodeLimits,
    ) -> Result<StreamId, AppendError>
    where
        P: Iterator<Item = (&'f [u8], &'f [u8])> + Clone,
    {
        let id = self.next_id(id, now_ms)?;
        let (count, text_bytes) =
            pairs.clone().fold((0, 0), |(count, sum), (field, value)| (count + 1, sum + field.len() + value.len()));
        if text_bytes > NodeLimits::LISTPACK_MAX || count > FIELDS_MAX {
            return Err(AppendError::TooLarge);
        }
        let place = self.open_node(id, pairs.clone().map(|(field, _)| field), limits, text_bytes);
        let (master, node) = self.nodes.at_mut(place);
        self.nodes_bytes -= node.bytes();
        node.push(master, id, pairs);
        self.nodes_bytes += node.bytes();
        self.length += 1;
        self.counters.entries_added = self.counters.entries_added.wrapping_add(1);
        self.counters.last_id = id;
        if self.length == 1 {
            self.counters.first_id = id;
        }
        Ok(id)
    }

    /// Resolves a requested ID.
    fn next_id(&self, id: NewId, now_ms: u64) -> Result<StreamId, AppendError> {
        let last = self.counters.last_id;
        let after_last = last.next().ok_or(AppendError::Exhausted)?;
        match id {
            NewId::Auto if now_ms > last.ms => Ok(StreamId::new(now_ms, 0)),
            NewId::Auto => Ok(after_last),
            NewId::AutoSeq(ms) if ms > last.ms => Ok(StreamId::new(ms, 0)),
            NewId::AutoSeq(ms) if ms == after_last.ms => Ok(after_last),
            NewId::Given(id) if id > last => Ok(id),
            _ => Err(AppendError::TooSmall),
        }
    }

    /// The last node, or a new one if there is none or if it is full.
    fn open_node<'f>(
        &mut self,
        id: StreamId,
        fields: impl Iterator<Item = &'f [u8]> + Clone,
        limits: NodeLimits,
        text_bytes: usize,
    ) -> IdMapPosition {
        if let Some(place) = self.nodes.last() {
            let (_, node) = self.nodes.at_mut(place);
            if !node.is_full(limits, text_bytes) {
                return place;
            }
            self.nodes_bytes -= node.bytes();
            node.close();
            self.nodes_bytes += node.bytes();
        }
        self.push_node(id, StreamNode::new(id, fields))
    }

    /// Appends a node.
    pub(super) fn push_node(&mut self, master: StreamId, node: StreamNode) -> IdMapPosition {
        self.nodes_bytes += node.bytes();
        self.length += u64::from(node.live());
        self.nodes.insert(master, node);
        self.nodes.last().expect("a node was just inserted")
    }

    /// Deletes an entry. Returns false if it does not exist.
    pub fn delete(&mut self, id: StreamId) -> bool {
        let Some(place) = self.nodes.at_or_before(id) else { return false };
        let (master, node) = self.nodes.at_mut(place);
        let found = node.scan(master).take_while(|raw| raw.id <= id).find(|raw| raw.id == id && !raw.is_deleted);
        let Some(raw) = found else { return false };
        node.delete_at(raw.at);
        self.length -= 1;
        if node.live() == 0 {
            self.remove_node(place);
        }
        self.counters.max_deleted_id = self.counters.max_deleted_id.max(id);
        if self.length == 0 || id == self.counters.first_id {
            self.update_first_id();
        }
        true
    }

    /// Removes a node. The caller has already subtracted its entries from the length.
    pub(super) fn remove_node(&mut self, place: IdMapPosition) {
        let node = self.nodes.remove_at(place);
        self.nodes_bytes -= node.bytes();
    }

    /// Recomputes the ID of the first entry.
    pub(super) fn update_first_id(&mut self) {
        self.counters.first_id =
            self.range(StreamId::MIN, StreamId::MAX).next().map_or(StreamId::MIN, |entry| entry.id);
    }

    /// Sets the last ID, and `entries_added` and `max_deleted_id` if given. A `max_deleted_id` of 0-0 counts as not
    /// given.
    ///
    /// # Errors
    ///
    /// [`SetIdError`]. Then nothing has changed.
    pub fn set_last_id(
        &mut self,
        id: StreamId,
        entries_added: Option<u64>,
        max_deleted_id: Option<StreamId>,
    ) -> Result<(), SetIdError> {
        if max_deleted_id.is_some_and(|deleted| id < deleted) {
            return Err(SetIdError::BelowGivenDeleted);
        }
        if id < self.counters.max_deleted_id {
            return Err(SetIdError::BelowDeleted);
        }
        if self.last_entry_id().is_some_and(|last| id < last) {
            return Err(SetIdError::BelowLast);
        }
        if entries_added.is_some_and(|added| added < self.length) {
            return Err(SetIdError::AddedBelowLength);
        }
        self.counters.last_id = id;
        if let Some(added) = entries_added {
            self.counters.entries_added = added;
        }
        if let Some(deleted) = max_deleted_id.filter(|&deleted| deleted != StreamId::MIN) {
            self.counters.max_deleted_id = deleted;
        }
        Ok(())
    }

    /// Limits the number of entries that a group has read to those that were added, so that its lag is never negative.
    pub(super) fn limit_read(&self, entries_read: Option<u64>) -> Option<u64> {
        entries_read.map(|read| read.min(self.counters.entries_added))
    }

    /// Whether an entry at or after `start` may have been deleted between existing ones.
    pub(super) fn has_gap_from(&self, start: StreamId) -> bool {
        let StreamCounters { first_id, max_deleted_id, .. } = self.counters;
        self.length > 0 && max_deleted_id != StreamId::MIN && first_id <= max_deleted_id && start <= max_deleted_id
    }

    /// The number of entries that had been added when `id` was. It is known only for the ends of the stream.
    pub fn added_until(&self, id: StreamId) -> Option<u64> {
        let StreamCounters { last_id, first_id, max_deleted_id, entries_added } = self.counters;
        if entries_added == 0 {
            return Some(0);
        }
        if id == last_id || (self.length == 0 && id < last_id) {
            return Some(entries_added);
        }
        let has_gaps = max_deleted_id != StreamId::MIN && max_deleted_id >= first_id;
        if id > last_id || has_gaps || id > first_id {
            return None;
        }
        let before_first = entries_added.wrapping_sub(self.length);
        Some(if id == first_id { before_first.wrapping_add(1) } else { before_first })
    }
}
