//! Streams: entries ordered by ID, and consumer groups.
//!
//! Entries are packed about a hundred to a node ([`EntryLog`]). A [`ConsumerGroup`] knows its last delivered ID and its
//! pending entries. The state includes everything that replies show and files store. The behaviour is that of Redis
//! 8.8, down to the entries that an approximate trim removes.

mod consumer;
mod deliver;
mod group;
mod id;
mod id_map;
mod listpack;
pub mod listpack_value;
mod log;
mod node;
mod producers;
mod radix;
mod range;
mod references;
#[cfg(test)]
mod tests;
mod trim;

use super::relocation::Relocation;
use super::shared_vec::SharedBox;
pub use consumer::{Consumer, ConsumerId};
pub use deliver::{AutoClaimOptions, AutoClaimOutcome, ClaimOptions, ClaimOutcome, GroupMut, IdleEntries, NackCount};
pub use group::{ConsumerGroup, Delivery, PendingEntry};
pub use id::{IdBound, IdText, InvalidId, NewId, StreamId};
pub use listpack::{Corrupt, Listpacks};
pub use listpack_value::ListpackValue;
pub use log::{AppendError, EntryLog, SetIdError, StreamCounters};
pub use node::{FieldValuePairs, NodeLimits, StreamEntry};
pub use producers::{MessageCounters, MessageKey, Producer, ProducerLimits, Producers, content_id};
pub use range::{StreamRange, StreamRangeRev};
pub use references::{DeleteOutcome, Deletions, ReferencePolicy};
pub use trim::{StreamTrim, TrimStrategy};

/// A stream.
///
/// A clone is complete, including groups, and shares everything that neither side has changed since. It increments one
/// reference count for some thousand entries, and one for each group.
#[derive(Clone, Debug, Default)]
pub struct Stream {
    log: EntryLog,
    /// Sorted by name.
    groups: Vec<SharedBox<ConsumerGroup>>,
    /// Heap bytes of the groups themselves.
    groups_bytes: usize,
    producers: Producers,
}

impl Stream {
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty stream that remembers the messages of idempotent producers within these limits.
    pub fn with_limits(limits: ProducerLimits) -> Self {
        Self { producers: Producers::new(limits), ..Self::default() }
    }

    /// The number of entries, without deleted ones.
    pub fn len(&self) -> u64 {
        self.log.len()
    }

    /// Whether there are no entries. The key of an empty stream still exists.
    pub fn is_empty(&self) -> bool {
        self.log.is_empty()
    }

    /// The entries, for reading.
    pub fn log(&self) -> &EntryLog {
        &self.log
    }

    /// The entries, for adding, deleting and trimming. Groups are not notified: their pending entries stay pending.
    pub fn log_mut(&mut self) -> &mut EntryLog {
        &mut self.log
    }

    pub fn producers(&self) -> &Producers {
        &self.producers
    }

    pub fn producers_mut(&mut self) -> &mut Producers {
        &mut self.producers
    }

    /// Whether the stream has idempotent producers or released entries, which only Redis 8.8 and later can store.
    pub fn has_newest_features(&self) -> bool {
        self.producers.is_in_use() || self.groups().any(|group| group.released_len() > 0)
    }

    /// Heap memory in bytes, as requested from the allocator, without `self`.
    pub fn bytes(&self) -> usize {
        let groups = self.groups.capacity() * size_of::<SharedBox<ConsumerGroup>>() + self.groups_bytes;
        self.log.bytes() + groups + self.producers.bytes()
    }

    /// The groups, sorted by name.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = &ConsumerGroup> {
        self.groups.iter().map(|group| &**group)
    }

    pub fn group(&self, name: &[u8]) -> Option<&ConsumerGroup> {
        self.search(name).ok().map(|place| &*self.groups[place])
    }

    pub fn group_mut(&mut self, name: &[u8]) -> Option<GroupMut<'_>> {
        let place = self.search(name).ok()?;
        Some(GroupMut::new(&self.log, &mut self.groups[place], &mut self.groups_bytes))
    }

    /// Creates a group whose last delivered ID is `last_id`. Returns false if the name exists. `entries_read` is
    /// limited to the number of entries added.
    pub fn create_group(&mut self, name: &[u8], last_id: StreamId, entries_read: Option<u64>) -> bool {
        let Err(place) = self.search(name) else { return false };
        let group = SharedBox::new(ConsumerGroup::new(name, last_id, self.log.limit_read(entries_read)));
        self.groups_bytes += group_bytes(&group);
        self.groups.insert(place, group);
        true
    }

    /// Limits the entries that each group has read to those added, after that number was lowered. Returns the name and
    /// the last delivered ID of each group that has changed.
    pub fn limit_entries_read(&mut self) -> Vec<(Box<[u8]>, StreamId)> {
        let added = Some(self.log.counters().entries_added);
        let ahead = self.groups().filter(|group| group.entries_read() > added);
        let ahead: Vec<(Box<[u8]>, StreamId)> = ahead.map(|group| (group.name().into(), group.last_id())).collect();
        for (name, last_id) in &ahead {
            if let Some(mut group) = self.group_mut(name) {
                group.set_last_id(*last_id, added);
            }
        }
        ahead
    }

    /// Removes a group and returns it, so that the caller can choose where to free it, which may take a while. `None`
    /// if it does not exist.
    pub fn destroy_group(&mut self, name: &[u8]) -> Option<SharedBox<ConsumerGroup>> {
        let place = self.search(name).ok()?;
        let group = self.groups.remove(place);
        self.groups_bytes -= group_bytes(&group);
        Some(group)
    }

    /// The correct value of `groups_bytes`, counted for each group.
    #[cfg(test)]
    fn count_groups_bytes(&self) -> usize {
        self.groups.iter().map(|group| group_bytes(group)).sum()
    }

    fn search(&self, name: &[u8]) -> Result<usize, usize> {
        self.groups.binary_search_by(|group| group.name().cmp(name))
    }

    /// Relocates one part and returns the next; see [`crate::relocation`].
    pub(crate) fn relocate(&mut self, part: usize, relocation: &mut Relocation) -> Option<usize> {
        self.log.nodes.relocate(part, relocation, node::StreamNode::relocate)
    }
}

fn group_bytes(group: &ConsumerGroup) -> usize {
    SharedBox::<ConsumerGroup>::BYTES + group.bytes()
}
