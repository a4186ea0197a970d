//! The operations of consumers: read, acknowledge, claim. Groups are changed only here, with access to the entries of
//! the stream.

use super::consumer::{Consumer, ConsumerId};
use super::group::{ConsumerGroup, Delivery, PendingState};
use super::id::StreamId;
use super::log::EntryLog;
use super::node::StreamEntry;
use crate::shared_vec::SharedBox;

/// Mutable access to a group, with the entries of its stream. Dereferences to [`ConsumerGroup`].
///
/// Times are in milliseconds since 1970.
pub struct GroupMut<'a> {
    log: &'a EntryLog,
    group: &'a mut ConsumerGroup,
    /// Heap bytes of all groups.
    groups_bytes: &'a mut usize,
    bytes_before: usize,
}

impl std::ops::Deref for GroupMut<'_> {
    type Target = ConsumerGroup;

    fn deref(&self) -> &ConsumerGroup {
        self.group
    }
}

impl Drop for GroupMut<'_> {
    fn drop(&mut self) {
        *self.groups_bytes = *self.groups_bytes - self.bytes_before + self.group.bytes();
    }
}

/// The options of XCLAIM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimOptions {
    /// Entries that were delivered less than this many milliseconds ago are skipped.
    pub idle_min_ms: i64,
    /// The time of delivery to set. `None` means now, and so do times before 1970 or in the future.
    pub time_ms: Option<i64>,
    /// The number of deliveries to set.
    pub count: Option<u64>,
    /// Whether to increment the number of deliveries if `count` is `None`. False for JUSTID.
    pub is_delivery: bool,
    /// Whether to claim entries that are not pending.
    pub is_forced: bool,
}

/// The result of claiming an entry.
#[derive(Clone, Debug)]
pub enum ClaimOutcome<'a> {
    /// The consumer owns the entry now.
    Claimed(StreamEntry<'a>, Delivery),
    /// The entry was pending but is deleted from the stream. It is not pending any more.
    Deleted,
    /// The entry is not pending, is deleted from the stream, or was delivered too recently.
    Skipped,
}

/// What XNACK does to the number of deliveries of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NackCount {
    Decrement,
    Keep,
    Set(u64),
}

impl NackCount {
    /// Marks an entry that no consumer can process.
    pub const FATAL: NackCount = NackCount::Set(Delivery::COUNT_MAX);
}

/// The result of XAUTOCLAIM.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AutoClaimOutcome {
    /// The ID to continue from. 0-0 after the last pending entry.
    pub next: StreamId,
    /// Pending entries that were deleted from the stream. They are not pending any more.
    pub deleted: Vec<StreamId>,
}

/// The options of XAUTOCLAIM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutoClaimOptions {
    /// The first pending ID to check.
    pub start: StreamId,
    pub idle_min_ms: i64,
    /// The most entries to claim or to report as deleted. Ten times as many are checked.
    pub count: u64,
    /// Whether to increment the number of deliveries. False for JUSTID.
    pub is_delivery: bool,
}

/// The pending entries that no consumer has read or claimed for some time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdleEntries {
    /// The entries that exist in the stream, with their last deliveries. The longest idle one comes first.
    pub entries: Vec<(StreamId, Delivery)>,
    /// When the next entry will have been idle for that time, in milliseconds since 1970.
    pub next_ms: Option<i64>,
}

impl<'a> GroupMut<'a> {
    pub(super) fn new(log: &'a EntryLog, group: &'a mut SharedBox<ConsumerGroup>, groups_bytes: &'a mut usize) -> Self {
        // Must be read before the group is copied for the change, since the copy may have less spare capacity.
        let bytes_before = group.bytes();
        Self { bytes_before, log, group, groups_bytes }
    }

    /// The entries of the stream.
    pub fn log(&self) -> &'a EntryLog {
        self.log
    }

    /// XGROUP SETID. `entries_read` is limited to the number of entries added.
    pub fn set_last_id(&mut self, id: StreamId, entries_read: Option<u64>) {
        self.group.last_id = id;
        self.group.entries_read = self.log.limit_read(entries_read);
    }

    /// Sets the last delivered ID if the new one is larger: XCLAIM's LASTID. Returns whether it has changed.
    pub fn advance_last_id(&mut self, id: StreamId) -> bool {
        let moves = id > self.group.last_id;
        self.group.last_id = self.group.last_id.max(id);
        moves
    }

    /// Finds a consumer by name or creates it. Returns true if it is new.
    pub fn find_or_add_consumer(&mut self, name: &[u8], now_ms: i64) -> (ConsumerId, bool) {
        self.group.consumers.find_or_add(name, now_ms)
    }

    /// Records that a consumer tries to read or claim.
    pub fn mark_seen(&mut self, consumer: ConsumerId, now_ms: i64) {
        self.group.consumers.at_mut(consumer).seen_ms = now_ms;
    }

    /// Sets a consumer's times when a file is loaded.
    pub fn set_times(&mut self, consumer: ConsumerId, seen_ms: i64, active_ms: Option<i64>) {
        let mut consumer = self.group.consumers.at_mut(consumer);
        consumer.seen_ms = seen_ms;
        consumer.active_ms = active_ms;
    }

    pub fn consumer_at(&self, consumer: ConsumerId) -> &Consumer {
        self.group.consumers.at(consumer)
    }

    /// Deletes a consumer with its pending entries. Returns the number of these entries.
    pub fn delete_consumer(&mut self, name: &[u8]) -> Option<usize> {
        /// One pass over all pending entries costs about as much as looking up a sixteenth of them.
        const PASS_SHARE: usize = 16;
        let (id, consumer) = self.group.consumers.remove(name)?;
        let owned = consumer.pending_len();
        if owned > self.group.pending_len() / PASS_SHARE {
            self.group.pending.retain(|_, pending| pending.consumer != Some(id));
        } else {
            consumer.pending_ids().for_each(|entry| {
                self.group.pending.remove(entry);
            });
        }
        Some(owned)
    }

    /// Makes an entry pending for `consumer`, whether or not the stream contains it. Returns false if it is pending
    /// already.
    ///
    /// For loading files, in which every pending entry has exactly one consumer.
    pub fn load_pending(&mut self, consumer: ConsumerId, id: StreamId, delivery: Delivery) -> bool {
        let is_new = self.group.pending.get(id).is_none();
        if is_new {
            self.group.assign(id, consumer, delivery);
        }
        is_new
    }

    /// Delivers up to `count` entries that the group has not read yet: XREADGROUP with `>`. Returns how many.
    ///
    /// The entries become pending unless `no_ack` is true. After the group's last ID was set back, an entry may be
    /// pending already. Then this consumer takes it over.
    pub fn read_new(
        &mut self,
        consumer: ConsumerId,
        count: usize,
        no_ack: bool,
        now_ms: i64,
        mut deliver: impl FnMut(StreamEntry<'a>),
    ) -> usize {
        let Some(start) = self.group.last_id.next() else { return 0 };
        let mut delivered = 0;
        for entry in self.log.range(start, StreamId::MAX).take(count) {
            self.count_read(entry.id);
            if !no_ack {
                self.group.assign(entry.id, consumer, Delivery { time_ms: now_ms, count: 1 });
            }
            delivered += 1;
            deliver(entry);
        }
        if delivered > 0 && !no_ack {
            self.group.consumers.at_mut(consumer).active_ms = Some(now_ms);
        }
        delivered
    }

    /// Advances the group's counters to an entry that it reads.
    fn count_read(&mut self, id: StreamId) {
        let last = self.group.last_id;
        // Trimming may have removed entries that the group has not read. They count as read.
        let has_skipped = last < self.log.counters().first_id || self.log.has_gap_from(last);
        let known = self.group.entries_read.filter(|_| !has_skipped);
        if let Some(read) = known {
            self.group.entries_read = self.log.limit_read(Some(read.saturating_add(1)));
        } else if self.log.counters().entries_added > 0 {
            self.group.entries_read = self.log.added_until(id);
        }
        self.group.last_id = id;
    }

    /// Delivers up to `count` pending entries of a consumer again, starting with the ID `start`: XREADGROUP with an ID.
    ///
    /// Entries that were deleted from the stream are passed as `None`, and their number of deliveries does not change.
    pub fn read_pending(
        &mut self,
        consumer: ConsumerId,
        start: StreamId,
        count: usize,
        now_ms: i64,
        mut deliver: impl FnMut(StreamId, Option<StreamEntry<'a>>),
    ) -> usize {
        let ConsumerGroup { consumers, pending, .. } = &mut *self.group;
        let own = &consumers.at(consumer).pending;
        let mut delivered = 0;
        for (id, ()) in own.iter_from(own.at_or_after(start)).take(count) {
            let entry = self.log.range(id, id).next();
            if entry.is_some()
                && let Some(pending) = pending.get_mut(id)
            {
                let count = Delivery::next_count(pending.delivery.count);
                pending.delivery = Delivery { time_ms: now_ms, count };
            }
            delivered += 1;
            deliver(id, entry);
        }
        delivered
    }

    /// The pending entries whose last delivery was at least `idle_min_ms` ago, at most `count` of them.
    ///
    /// Looks at all pending entries, unless it is known that none is old enough.
    pub fn find_idle(&mut self, idle_min_ms: i64, count: usize, now_ms: i64) -> IdleEntries {
        let next = |time_ms: i64| (time_ms != i64::MAX).then(|| time_ms.saturating_add(idle_min_ms));
        let is_idle = |time_ms: i64| now_ms.saturating_sub(time_ms) >= idle_min_ms;
        if self.group.oldest_delivery_ms == i64::MAX || !is_idle(self.group.oldest_delivery_ms) {
            return IdleEntries { entries: Vec::new(), next_ms: next(self.group.oldest_delivery_ms) };
        }
        let (mut idle, mut oldest, mut next_time_ms) = (Vec::new(), i64::MAX, i64::MAX);
        for (id, pending) in self.group.pending.iter() {
            let time_ms = pending.delivery.time_ms;
            oldest = oldest.min(time_ms);
            if is_idle(time_ms) {
                idle.push((id, pending.delivery));
            } else {
                next_time_ms = next_time_ms.min(time_ms);
            }
        }
        self.group.oldest_delivery_ms = oldest;
        // Deliveries are mostly in the order of the IDs, which this sort detects.
        let released = &self.group.released;
        idle.sort_by_key(|(id, delivery)| {
            let release = if delivery.time_ms == 0 { released.get(*id).copied() } else { None };
            (delivery.time_ms, release.unwrap_or(u64::MAX))
        });
        let exists = |(id, _): &(StreamId, Delivery)| self.log.range(*id, *id).next().is_some();
        IdleEntries { entries: idle.into_iter().filter(exists).take(count).collect(), next_ms: next(next_time_ms) }
    }

    /// Acknowledges an entry. Returns false if it was not pending.
    pub fn acknowledge(&mut self, id: StreamId) -> bool {
        self.group.remove_pending(id)
    }

    /// Releases an entry from its consumer, so that it can be claimed at once: XNACK. Returns false if it is not pending.
    /// With `is_forced`, it is enough that the stream contains it.
    pub fn nack(&mut self, id: StreamId, count: NackCount, is_forced: bool) -> bool {
        let before = match self.group.pending.get(id) {
            Some(pending) => pending.delivery.count,
            None if is_forced && self.log.range(id, id).next().is_some() => 0,
            None => return false,
        };
        let count = match count {
            NackCount::Decrement => before.saturating_sub(1),
            NackCount::Keep => before,
            NackCount::Set(count) => count,
        };
        self.group.assign_to_none(id, count);
        true
    }

    /// Makes an entry pending without a consumer, whether or not the stream contains it. For loading files.
    pub fn load_released(&mut self, id: StreamId, count: u64) {
        self.group.assign_to_none(id, count);
    }

    /// Gives the entries without a consumer to this one, for servers that cannot store them otherwise.
    pub fn adopt_released(&mut self, consumer: ConsumerId) {
        let released: Vec<_> = self.group.released().iter().map(|entry| (entry.id, entry.delivery)).collect();
        for (id, delivery) in released {
            self.group.assign(id, consumer, delivery);
        }
    }

    /// Claims one entry: XCLAIM.
    pub fn claim(&mut self, consumer: ConsumerId, id: StreamId, claim: ClaimOptions, now_ms: i64) -> ClaimOutcome<'a> {
        let pending = self.group.pending.get(id).copied();
        let Some(entry) = self.log.range(id, id).next() else {
            return if self.group.remove_pending(id) { ClaimOutcome::Deleted } else { ClaimOutcome::Skipped };
        };
        let count = match pending {
            None if !claim.is_forced => return ClaimOutcome::Skipped,
            Some(pending) if is_fresh(&pending, claim.idle_min_ms, now_ms) => return ClaimOutcome::Skipped,
            Some(pending) => pending.delivery.count,
            // As in Redis: an entry that was not pending counts as delivered once before the claim.
            None => 1,
        };
        let count = claim.count.unwrap_or(count_after_claim(count, claim.is_delivery));
        let time_ms = claim.time_ms.filter(|time| (0..=now_ms).contains(time)).unwrap_or(now_ms);
        let delivery = Delivery { time_ms, count };
        self.group.assign(id, consumer, delivery);
        self.group.consumers.at_mut(consumer).active_ms = Some(now_ms);
        ClaimOutcome::Claimed(entry, delivery)
    }

    /// Claims entries that have been pending for too long: XAUTOCLAIM. `deliver` receives them.
    pub fn auto_claim(
        &mut self,
        consumer: ConsumerId,
        claim: AutoClaimOptions,
        now_ms: i64,
        mut deliver: impl FnMut(StreamEntry<'a>, Delivery),
    ) -> AutoClaimOutcome {
        /// The number of pending entries to check for each one that may be claimed.
        const CHECKS_PER_ENTRY: u64 = 10;
        let (mut checks_left, mut left) = (claim.count.saturating_mul(CHECKS_PER_ENTRY), claim.count);
        let mut gone = Vec::new();
        let mut place = self.group.pending.at_or_after(claim.start);
        while checks_left > 0
            && left > 0
            && let Some(here) = place
        {
            checks_left -= 1;
            let (id, pending) = self.group.pending.at(here);
            let pending = *pending;
            let Some(entry) = self.log.range(id, id).next() else {
                self.group.remove_pending(id);
                gone.push(id);
                left -= 1;
                place = self.group.pending.at_or_after(id);
                continue;
            };
            place = self.group.pending.after(here);
            if is_fresh(&pending, claim.idle_min_ms, now_ms) {
                continue;
            }
            let count = count_after_claim(pending.delivery.count, claim.is_delivery);
            let delivery = Delivery { time_ms: now_ms, count };
            // The ID is already in the map, so all positions stay valid.
            self.group.assign(id, consumer, delivery);
            self.group.consumers.at_mut(consumer).active_ms = Some(now_ms);
            left -= 1;
            deliver(entry, delivery);
        }
        let next = place.map_or(StreamId::MIN, |place| self.group.pending.at(place).0);
        AutoClaimOutcome { next, deleted: gone }
    }
}

fn count_after_claim(count: u64, is_delivery: bool) -> u64 {
    if is_delivery { Delivery::next_count(count) } else { count }
}

fn is_fresh(pending: &PendingState, idle_min_ms: i64, now_ms: i64) -> bool {
    pending.consumer.is_some() && idle_min_ms > 0 && now_ms.saturating_sub(pending.delivery.time_ms) < idle_min_ms
}
