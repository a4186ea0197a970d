//! A consumer group: its last delivered ID, its consumers, and its pending entries.
//!
//! The group's map stores the delivery data. Each consumer has only the IDs of its own pending entries. An entry that was
//! released (XNACK) is pending without a consumer, and has the delivery time 0.

use super::consumer::{Consumer, ConsumerId, Consumers};
use super::id::StreamId;
use super::id_map::IdMap;
use super::log::{EntryLog, StreamCounters};

/// The delivery data of a pending entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The last delivery, in milliseconds since 1970.
    pub time_ms: i64,
    /// The number of deliveries.
    pub count: u64,
}

impl Delivery {
    /// The most deliveries that are counted. XNACK marks the entries that cannot be processed with this number.
    pub const COUNT_MAX: u64 = i64::MAX as u64;

    /// The number of deliveries after another one.
    pub(super) fn next_count(count: u64) -> u64 {
        count + u64::from(count < Delivery::COUNT_MAX)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PendingState {
    pub(super) delivery: Delivery,
    pub(super) consumer: Option<ConsumerId>,
}

/// An entry that was delivered but not acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct PendingEntry<'a> {
    pub id: StreamId,
    /// `None` if the entry was released.
    pub consumer: Option<&'a Consumer>,
    pub delivery: Delivery,
}

impl<'a> PendingEntry<'a> {
    /// The name of the consumer, which is empty if the entry was released.
    pub fn consumer_name(&self) -> &'a [u8] {
        self.consumer.map(Consumer::name).unwrap_or_default()
    }

    /// Milliseconds since the last delivery. Negative if that is in the future.
    pub fn idle_ms(&self, now_ms: i64) -> i64 {
        now_ms.saturating_sub(self.delivery.time_ms)
    }
}

/// A consumer group, for reading. [`super::GroupMut`] changes it.
#[derive(Clone, Debug)]
pub struct ConsumerGroup {
    pub(super) name: Box<[u8]>,
    pub(super) last_id: StreamId,
    pub(super) entries_read: Option<u64>,
    pub(super) pending: IdMap<PendingState>,
    pub(super) consumers: Consumers,
    /// The pending entries without a consumer, each with the number of its release. They are claimed in that order.
    pub(super) released: IdMap<u64>,
    releases: u64,
    /// No pending entry was delivered before this time, in milliseconds since 1970. So a search for entries that have
    /// been pending for long can mostly be left out.
    pub(super) oldest_delivery_ms: i64,
}

impl ConsumerGroup {
    pub(super) fn new(name: &[u8], last_id: StreamId, entries_read: Option<u64>) -> Self {
        Self {
            name: name.into(),
            last_id,
            entries_read,
            pending: IdMap::default(),
            consumers: Consumers::default(),
            released: IdMap::default(),
            releases: 0,
            oldest_delivery_ms: i64::MAX,
        }
    }

    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// The last delivered ID, or the ID that was set instead.
    pub fn last_id(&self) -> StreamId {
        self.last_id
    }

    /// The number of entries that the group has read in its life, if known.
    pub fn entries_read(&self) -> Option<u64> {
        self.entries_read
    }

    /// The number of entries that are not delivered yet. `None` if deletions make it unknown.
    pub fn lag(&self, log: &EntryLog) -> Option<i64> {
        let StreamCounters { first_id, max_deleted_id, entries_added: added, .. } = log.counters();
        if added == 0 || log.is_empty() {
            return Some(0);
        }
        if self.last_id < first_id && max_deleted_id < first_id {
            // The group has read none of the entries that are left, and no entry between them was deleted.
            return Some(log.len() as i64);
        }
        let read = self.entries_read.filter(|_| !log.has_gap_from(self.last_id));
        let read = read.or_else(|| log.added_until(self.last_id))?;
        Some(added.wrapping_sub(read) as i64)
    }

    /// Heap memory in bytes, as requested from the allocator.
    pub fn bytes(&self) -> usize {
        self.name.len() + self.pending.bytes() + self.released.bytes() + self.consumers.bytes()
    }

    /// The number of pending entries.
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// The number of pending entries without a consumer.
    pub fn released_len(&self) -> usize {
        self.released.len()
    }

    /// The pending entries without a consumer, in the order in which they were released.
    pub fn released(&self) -> Vec<PendingEntry<'_>> {
        let mut released: Vec<(u64, StreamId)> = self.released.iter().map(|(id, number)| (*number, id)).collect();
        released.sort_unstable();
        released.into_iter().filter_map(|(_, id)| self.pending(id)).collect()
    }

    /// The smallest and the largest pending ID.
    pub fn pending_edges(&self) -> Option<(StreamId, StreamId)> {
        Some((self.pending.at(self.pending.first()?).0, self.pending.at(self.pending.last()?).0))
    }

    /// The pending entries of all consumers from the ID `start` on, ordered by ID.
    pub fn pending_from(&self, start: StreamId) -> impl Iterator<Item = PendingEntry<'_>> {
        self.pending.iter_from(self.pending.at_or_after(start)).map(|(id, pending)| PendingEntry {
            id,
            consumer: pending.consumer.map(|consumer| self.consumers.at(consumer)),
            delivery: pending.delivery,
        })
    }

    /// As [`ConsumerGroup::pending_from`], for one consumer.
    pub fn pending_of<'a>(&'a self, consumer: &'a Consumer, start: StreamId) -> impl Iterator<Item = PendingEntry<'a>> {
        consumer.pending.iter_from(consumer.pending.at_or_after(start)).filter_map(move |(id, ())| {
            Some(PendingEntry { id, consumer: Some(consumer), delivery: self.pending.get(id)?.delivery })
        })
    }

    /// An entry's delivery data, if it is pending.
    pub fn pending(&self, id: StreamId) -> Option<PendingEntry<'_>> {
        let pending = self.pending.get(id)?;
        Some(PendingEntry {
            id,
            consumer: pending.consumer.map(|consumer| self.consumers.at(consumer)),
            delivery: pending.delivery,
        })
    }

    pub fn consumers_len(&self) -> usize {
        self.consumers.len()
    }

    /// The consumers, sorted by name.
    pub fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.consumers.iter()
    }

    pub fn consumer(&self, name: &[u8]) -> Option<&Consumer> {
        self.consumers.find(name).map(|id| self.consumers.at(id))
    }

    /// Makes an entry pending for `consumer`. Removes it from its previous consumer.
    pub(super) fn assign(&mut self, id: StreamId, consumer: ConsumerId, delivery: Delivery) {
        if self.set_pending(id, PendingState { delivery, consumer: Some(consumer) }) {
            self.consumers.at_mut(consumer).pending.insert(id, ());
        }
    }

    /// Makes an entry pending without a consumer, behind the other such entries.
    pub(super) fn assign_to_none(&mut self, id: StreamId, count: u64) {
        self.set_pending(id, PendingState { delivery: Delivery { time_ms: 0, count }, consumer: None });
        self.released.insert(id, self.releases);
        self.releases += 1;
    }

    /// Stores the state of a pending entry, and takes the entry from its previous owner. Returns whether the owner is
    /// new.
    fn set_pending(&mut self, id: StreamId, state: PendingState) -> bool {
        self.oldest_delivery_ms = self.oldest_delivery_ms.min(state.delivery.time_ms);
        let Some(before) = self.pending.insert(id, state) else { return true };
        if before.consumer != state.consumer {
            self.remove_from_owner(id, before.consumer);
        }
        before.consumer != state.consumer
    }

    /// Removes an entry from the pending ones. Returns false if it was not pending.
    pub(super) fn remove_pending(&mut self, id: StreamId) -> bool {
        let Some(pending) = self.pending.remove(id) else { return false };
        self.remove_from_owner(id, pending.consumer);
        true
    }

    fn remove_from_owner(&mut self, id: StreamId, owner: Option<ConsumerId>) {
        if let Some(consumer) = owner {
            self.consumers.at_mut(consumer).pending.remove(id);
        } else {
            self.released.remove(id);
        }
    }
}
