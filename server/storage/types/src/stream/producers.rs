//! Idempotent producers: the message IDs by which a stream recognizes a message that is sent again (`XADD IDMP`).
//!
//! Each producer has a queue of its latest message IDs. An ID leaves the queue when the queue is full, or when the time
//! in its entry's ID is older than the stream's duration. IDs expire in the order of the queue. Lookups ignore expired
//! IDs, so replies do not depend on when [`Producers::expire`] frees them.

use super::id::StreamId;
use crate::shared_vec::SharedBox;
use larder_base::digest;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

/// The heap bytes of a message ID and of a producer, without their texts. These are averages, since the tables have
/// spare capacity.
const MESSAGE_BYTES: usize = 104;
const PRODUCER_BYTES: usize = SharedBox::<Producer>::BYTES + 256;

/// The most producers that one call of [`Producers::expire`] changes.
const EXPIRED_PRODUCERS_MAX: usize = 8;

/// How long a stream remembers message IDs, and how many of each producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerLimits {
    pub duration_s: u32,
    pub messages_max: u32,
}

impl ProducerLimits {
    /// The largest values that Redis accepts. The smallest are 1.
    pub const MAX: ProducerLimits = ProducerLimits { duration_s: 86_400, messages_max: 10_000 };
}

impl Default for ProducerLimits {
    fn default() -> Self {
        ProducerLimits { duration_s: 100, messages_max: 100 }
    }
}

/// Identifies a message among all that are sent to a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageKey<'a> {
    pub producer: &'a [u8],
    /// The ID that the producer has chosen, or the [`content_id`].
    pub id: &'a [u8],
}

/// Totals over the life of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageCounters {
    pub recorded: u64,
    pub duplicates: u64,
}

/// The idempotent producers of a stream. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default)]
pub struct Producers {
    limits: ProducerLimits,
    /// `None` until the stream gets a message ID or limits of its own.
    history: Option<SharedBox<MessageHistory>>,
}

#[derive(Clone, Debug, Default)]
struct MessageHistory {
    /// None of them is empty.
    producers: BTreeMap<Arc<[u8]>, SharedBox<Producer>>,
    /// The same producers, by the expiry of their oldest message ID.
    by_expiry: BTreeSet<(u64, Arc<[u8]>)>,
    /// Heap bytes of the producers.
    bytes: usize,
    counters: MessageCounters,
}

/// The message IDs of one producer.
#[derive(Clone, Debug, Default)]
pub struct Producer {
    /// The oldest first. Their expiries never decrease.
    queue: VecDeque<Arc<[u8]>>,
    messages: HashMap<Arc<[u8]>, RecordedMessage>,
    bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct RecordedMessage {
    entry: StreamId,
    expiry_ms: u64,
}

impl Producers {
    /// No producers, with the limits that the server gives to new streams.
    pub fn new(limits: ProducerLimits) -> Self {
        Producers { limits, history: None }
    }

    pub fn limits(&self) -> ProducerLimits {
        self.limits
    }

    /// Gives the stream limits of its own. If they differ from the current ones, all message IDs are forgotten.
    pub fn set_limits(&mut self, limits: ProducerLimits) {
        let counters = self.counters();
        if self.history.is_none() || limits != self.limits {
            self.history = Some(SharedBox::new(MessageHistory { counters, ..MessageHistory::default() }));
        }
        self.limits = limits;
    }

    /// Whether the stream has ever had a message ID or limits of its own. If not, there is nothing to save.
    pub fn is_in_use(&self) -> bool {
        self.history.is_some()
    }

    pub fn counters(&self) -> MessageCounters {
        self.history.as_ref().map(|history| history.counters).unwrap_or_default()
    }

    /// Sets the counters when a file is loaded.
    pub fn set_counters(&mut self, counters: MessageCounters) {
        if counters != self.counters() {
            self.history_mut().counters = counters;
        }
    }

    /// Counts a message that was recognized, and not added again.
    pub fn count_duplicate(&mut self) {
        let counters = &mut self.history_mut().counters;
        counters.duplicates = counters.duplicates.wrapping_add(1);
    }

    /// Heap memory in bytes.
    pub fn bytes(&self) -> usize {
        self.history.as_ref().map_or(0, |history| SharedBox::<MessageHistory>::BYTES + history.bytes)
    }

    /// The producers with their names, sorted by name. Includes those whose IDs have expired but are not freed yet.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &Producer)> {
        self.history.iter().flat_map(|history| &history.producers).map(|(name, producer)| (&**name, &**producer))
    }

    /// The entry that was added for a message, unless its ID was forgotten. The entry may have been deleted since.
    pub fn find(&self, key: MessageKey<'_>, now_ms: u64) -> Option<StreamId> {
        let message = self.history.as_ref()?.producers.get(key.producer)?.messages.get(key.id)?;
        (message.expiry_ms > now_ms).then_some(message.entry)
    }

    /// Remembers the entry of a message, in place of an earlier one. The ID does not expire before `expiry_min_ms`.
    pub fn record(&mut self, key: MessageKey<'_>, entry: StreamId, expiry_min_ms: u64) {
        let ProducerLimits { duration_s, messages_max } = self.limits;
        let expiry_ms = entry.ms.saturating_add(u64::from(duration_s) * 1000).max(expiry_min_ms);
        let history = self.history_mut();
        history.counters.recorded = history.counters.recorded.wrapping_add(1);
        history.change(key.producer, |producer| {
            producer.push(key.id, RecordedMessage { entry, expiry_ms });
            if producer.queue.len() > messages_max as usize {
                producer.remove_at(0);
            }
        });
    }

    /// Frees the expired IDs of a few producers. Each new entry calls it, which frees more than it can add.
    pub fn expire(&mut self, now_ms: u64) {
        let Some(history) = &mut self.history else { return };
        for _ in 0..EXPIRED_PRODUCERS_MAX {
            let first = history.by_expiry.first().filter(|(expiry_ms, _)| *expiry_ms <= now_ms);
            let Some((_, name)) = first.cloned() else { return };
            history.change(&name, |producer| {
                for _ in 0..producer.expired_len(now_ms) {
                    producer.remove_at(0);
                }
            });
        }
    }

    fn history_mut(&mut self) -> &mut MessageHistory {
        self.history.get_or_insert_with(|| SharedBox::new(MessageHistory::default()))
    }
}

impl MessageHistory {
    /// Runs `work` on a producer. Creates the producer if needed, and removes it if it is left empty.
    fn change(&mut self, name: &[u8], work: impl FnOnce(&mut Producer)) {
        let found = self.producers.remove_entry(name);
        let (name, mut producer) = found.unwrap_or_else(|| (Arc::from(name), SharedBox::new(Producer::default())));
        if let Some(expiry_ms) = producer.expiry_of(producer.queue.front()) {
            self.by_expiry.remove(&(expiry_ms, Arc::clone(&name)));
            self.bytes -= PRODUCER_BYTES + name.len() + producer.bytes;
        }
        work(&mut producer);
        if let Some(expiry_ms) = producer.expiry_of(producer.queue.front()) {
            self.by_expiry.insert((expiry_ms, Arc::clone(&name)));
            self.bytes += PRODUCER_BYTES + name.len() + producer.bytes;
            self.producers.insert(name, producer);
        }
    }
}

impl Producer {
    /// The message IDs with their entries, the oldest first. Includes expired ones that are not freed yet.
    pub fn messages(&self) -> impl Iterator<Item = (&[u8], StreamId)> {
        self.queue.iter().filter_map(|id| Some((&**id, self.messages.get(id)?.entry)))
    }

    /// The number of message IDs that have not expired.
    pub fn live_len(&self, now_ms: u64) -> usize {
        self.queue.len() - self.expired_len(now_ms)
    }

    fn expired_len(&self, now_ms: u64) -> usize {
        self.queue.partition_point(|id| self.expiry_of(Some(id)) <= Some(now_ms))
    }

    fn expiry_of(&self, id: Option<&Arc<[u8]>>) -> Option<u64> {
        Some(self.messages.get(id?)?.expiry_ms)
    }

    fn push(&mut self, id: &[u8], mut message: RecordedMessage) {
        if self.messages.contains_key(id)
            && let Some(place) = self.queue.iter().position(|other| **other == *id)
        {
            self.remove_at(place);
        }
        message.expiry_ms = message.expiry_ms.max(self.expiry_of(self.queue.back()).unwrap_or(0));
        self.bytes += MESSAGE_BYTES + id.len();
        let id: Arc<[u8]> = Arc::from(id);
        self.queue.push_back(Arc::clone(&id));
        self.messages.insert(id, message);
    }

    fn remove_at(&mut self, place: usize) {
        if let Some(id) = self.queue.remove(place) {
            self.messages.remove(&id);
            self.bytes -= MESSAGE_BYTES + id.len();
        }
    }
}

/// The message ID that `IDMPAUTO` derives from fields and values, whatever their order.
///
/// Files and replicas get these IDs, so they equal those of Redis: each pair has a 128-bit XXH3 digest, and each half of
/// the ID is the sum of that half of the digests, mixed with the XOR of their other halves.
pub fn content_id<'a>(pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> [u8; 16] {
    let mut sums = [0_u64; 2];
    let mut xor = 0_u128;
    for (field, value) in pairs {
        let field_len = (field.len() as u64).to_le_bytes();
        let digest = digest::wide_of_parts([field, &field_len[..], value]);
        sums = [sums[0].wrapping_add(digest as u64), sums[1].wrapping_add((digest >> 64) as u64)];
        xor ^= digest;
    }
    let low = sums[0] ^ ((xor >> 64) as u64).rotate_left(1);
    let high = sums[1] ^ (xor as u64).rotate_left(1);
    (u128::from(high) << 64 | u128::from(low)).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key<'a>(producer: &'a str, id: &'a str) -> MessageKey<'a> {
        MessageKey { producer: producer.as_bytes(), id: id.as_bytes() }
    }

    /// The expected IDs are from a payload of Redis 8.8.
    #[test]
    fn content_ids_are_those_of_redis() {
        let id = |pairs: &[(&str, &str)]| {
            u128::from_be_bytes(content_id(pairs.iter().map(|(field, value)| (field.as_bytes(), value.as_bytes()))))
        };
        assert_eq!(id(&[("f", "v")]), 0x6e95_729e_e727_f081_4aed_ffba_5573_0079);
        assert_eq!(id(&[("a", "1"), ("b", "2")]), 0xc5b2_8293_5f77_a531_23e1_ff7a_302a_11f2);
        assert_eq!(id(&[("b", "2"), ("a", "1")]), 0xc5b2_8293_5f77_a531_23e1_ff7a_302a_11f2);
        assert_eq!(id(&[("a", "1"), ("a", "1")]), 0x7cd8_8478_6884_2eaf_3c27_06c3_f301_a55b);
    }

    #[test]
    fn producers_that_never_return_are_freed_and_clones_keep_them() {
        let mut producers = Producers::new(ProducerLimits { duration_s: 1, messages_max: 3 });
        producers.set_limits(producers.limits());
        let empty_bytes = producers.bytes();
        for ms in 0..10_000_u64 {
            producers.expire(ms);
            producers.record(key(&ms.to_string(), "id"), StreamId::new(ms, 0), 0);
        }
        assert_eq!(producers.iter().count(), 1000);
        assert!(producers.bytes() > empty_bytes + 1000 * MESSAGE_BYTES);
        let clone = producers.clone();
        (0..1000).for_each(|_| producers.expire(20_000));
        assert_eq!(producers.bytes(), empty_bytes);
        assert_eq!(clone.find(key("9999", "id"), 10_998), Some(StreamId::new(9999, 0)));
        assert_eq!(clone.find(key("9999", "id"), 10_999), None);
    }

    #[test]
    fn an_id_that_is_recorded_again_moves_to_the_end_of_the_queue() {
        let mut producers = Producers::new(ProducerLimits { duration_s: 1, messages_max: 2 });
        for (ms, id) in [(1, "a"), (2, "b"), (3, "a"), (4, "c")] {
            producers.record(key("p", id), StreamId::new(ms, 0), 0);
        }
        let found = ["a", "b", "c"].map(|id| producers.find(key("p", id), 5).map(|entry| entry.ms));
        assert_eq!(found, [Some(3), None, Some(4)]);
    }
}
