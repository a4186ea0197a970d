//! The eviction policies `larder` and `allkeys-larder`: GDSF on FIFO queues.
//!
//! A record is worth `H = L + w(f) / size`. `f` is its number of uses, `size` its size in bytes divided by its relative
//! load time, and `L` the age of the stripe when the record was queued. The record with the lowest `H` is evicted, and
//! `L` rises to that `H`. So unused records lose value in comparison, and each byte goes to the record that saves most
//! load time with it.
//!
//! This is GDSF (Cherkasova, 1998) in the form of CAMP (Ghandeharizadeh et al., Middleware'14), with a few queues
//! instead of an ordered tree. The ghost is that of S3-FIFO (Yang et al., SOSP'23).
//!
//! * [`queues`]: the FIFO queues of a stripe. A hit does not touch them. It adds one to the `hits` in the record's
//!   header, which become uses when the record reaches the tail of its queue ([`QueuedRecord::decide`]).
//! * [`ghost`]: recently evicted keys, so that a key that returns gets its uses back.
//! * [`duel`]: the weight of a single use, `w(1)`, determined by two small shadow caches.
//! * [`load_cost`]: the load time of a record, by which its size is scaled. Queues only get scaled sizes.
//!
//! GDSF alone would evict a record in constant use if it is large, since `f` is bounded, or if its stripe has few others.
//! So such a record gets a **second chance** in place of its eviction. It waits in a queue of its own for a part of a
//! **turnover**, in which the node evicts as many bytes as its limit. A hit in that time brings it back.
//!
//! The caller stores four things in a record's header: its [`QueuePosition`] (12 bits), its `uses` and its `hits` (4
//! bits each), and its [`load_cost::LoadCost`] (3 bits).
//!
//! * New record: `uses` comes from [`uses`] and [`ghost::Ghost::recall`], `hits` is 0, and [`queues::Queues::push`]
//!   returns the position. An overwritten record keeps all three if [`queue_of`] its new size is still its queue.
//!   Otherwise it is removed and pushed again.
//! * Hit: `hits = min(15, hits + 1)`.
//! * Record deleted, expired or moved to another stripe: call [`queues::Queues::removed`].
//! * After all of these except a hit: call [`queues::Queues::sweep`].
//! * Over the limit: call [`queues::Queues::pop_candidate`] and follow [`EvictionPass::decide`], until there is room.
//!
//! The limit applies to the whole node. The caller evicts from the stripe with the lowest [`queues::Queues::age`] among
//! the one that is written to and two random ones; one is nearly as good. With 300 records in each stripe, the hit
//! ratio equals that of a single stripe. Always evicting from the stripe that is written to would cost five points. A
//! stripe that was empty must call [`queues::Queues::catch_up`] first.

mod chunk;
pub mod duel;
mod fifo;
pub mod ghost;
pub mod load_cost;
pub mod queues;
mod shadow_cache;

#[cfg(test)]
mod replay;

/// The highest number of uses, and of hits: four bits each.
pub const USES_MAX: u8 = 15;

/// The size with which a record is queued that must not be evicted. It is **parked**: its queue is never chosen.
pub const PARKED_SIZE: u32 = 0;

/// Identifies a record by slot and hash instead of its address, so that the record may move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RecordHash {
    /// The slot inside the stripe, 0 to 63.
    pub slot: u8,
    /// The top 32 bits of the key's hash, of which the highest choose the line in the slot's table.
    pub hash: u32,
    /// Whether the table is so large that [`QueueEntry::NARROW`] bits of the hash do not identify a line.
    pub wide: bool,
}

/// An entry of a queue: the part of a record's slot and hash that it stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct QueueEntry {
    /// The slot inside the stripe, 0 to 63.
    pub slot: u8,
    /// The top `bits` bits of the key's hash.
    pub prefix: u32,
    /// [`QueueEntry::NARROW`] or [`QueueEntry::WIDE`].
    pub bits: u8,
}

impl QueueEntry {
    /// Hash bits in an entry of two bytes, enough for a table of 512 lines.
    pub const NARROW: u8 = 9;
    /// Hash bits in an entry of four bytes.
    pub const WIDE: u8 = 24;
}

impl From<RecordHash> for QueueEntry {
    fn from(name: RecordHash) -> QueueEntry {
        let bits = if name.wide { QueueEntry::WIDE } else { QueueEntry::NARROW };
        QueueEntry { slot: name.slot, prefix: name.hash >> (32 - bits), bits }
    }
}

/// Where a record is queued. It is stored in the record's header.
///
/// If it differs between an entry and the record that the entry identifies, the entry is stale: its record was deleted
/// or queued again. Two records may have equal entries and positions. Then either entry may serve either record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct QueuePosition {
    /// The number of the queue, below [`queues::QUEUES_MAX`].
    pub queue: u8,
    /// The number of the chunk that holds the entry, modulo [`QueuePosition::CHUNKS`].
    pub chunk: u8,
}

impl QueuePosition {
    /// The number of different chunk numbers.
    pub const CHUNKS: u8 = 32;

    /// Whether the record was queued with [`PARKED_SIZE`].
    pub fn is_parked(self) -> bool {
        self.queue == queues::PARKED
    }
}

/// A record that the caller found for an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuedRecord {
    /// Its size, [scaled](load_cost::LoadCost::scale) by its load time.
    pub size: u32,
    /// Counted uses, 1 to [`USES_MAX`].
    pub uses: u8,
    /// Hits since it was queued, up to [`USES_MAX`].
    pub hits: u8,
    /// Identifies the record for the caller. This module returns it unchanged.
    pub handle: u64,
}

/// What to do with a record that [`queues::Queues::pop_lowest`] returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionDecision {
    /// It was hit while it was queued: set its uses to `f` and its hits to 0, and push it again.
    Requeue {
        /// The new number of uses.
        f: u8,
    },
    /// It was not hit: delete it, add it to the ghost, and call [`queues::Queues::evicted`].
    Evict,
}

impl QueuedRecord {
    /// A record only returns to a queue after a hit, so a loop that makes room terminates.
    pub fn decide(&self) -> EvictionDecision {
        match self.hits {
            0 => EvictionDecision::Evict,
            _ => EvictionDecision::Requeue { f: self.uses_with_hits() },
        }
    }

    /// The uses of the record once its hits are counted.
    pub fn uses_with_hits(&self) -> u8 {
        self.uses.saturating_add(self.hits).min(USES_MAX)
    }
}

/// Whether records that come up early get a second chance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecondChances {
    Granted,
    /// The node has nothing else to evict.
    Denied,
}

/// The state of the node that an eviction from a stripe depends on.
#[derive(Clone, Copy, Debug)]
pub struct EvictionPass {
    /// The weight of a single use; see [`duel`].
    pub first: f32,
    /// How many times the node has evicted its limit. It never decreases.
    pub turnovers: f64,
    /// The highest [age](queues::Queues::age) of any stripe.
    pub age_max: f64,
    pub chances: SecondChances,
}

/// What to do with a record that [`queues::Queues::pop_candidate`] returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CandidateDecision {
    /// As [`EvictionDecision::Requeue`].
    Requeue { f: u8 },
    /// Call [`queues::Queues::push_second_chance`].
    SecondChance(queues::SecondChance),
    /// As [`EvictionDecision::Evict`].
    Evict,
}

impl EvictionPass {
    /// [`QueuedRecord::decide`] with second chances.
    pub fn decide(&self, candidate: &queues::EvictionCandidate) -> CandidateDecision {
        match (candidate.record.decide(), candidate.chance, self.chances) {
            (EvictionDecision::Requeue { f }, ..) => CandidateDecision::Requeue { f },
            (_, Some(chance), SecondChances::Granted) => CandidateDecision::SecondChance(chance),
            _ => CandidateDecision::Evict,
        }
    }
}

/// The uses of a new record, given what the ghost remembers of its key.
pub fn uses(remembered: Option<u8>) -> u8 {
    remembered.map_or(1, |f| f.saturating_add(1).min(USES_MAX))
}

/// The queue for a record: one for each power of two of its scaled size, and each level of use (1, 2, 3-4, 5-8, 9+).
pub fn queue_of(size: u32, f: u8) -> u8 {
    if size == PARKED_SIZE {
        return queues::PARKED;
    }
    let bits = 32 - size.leading_zeros();
    let class = bits.saturating_sub(queues::SMALLEST_BITS).min(queues::CLASSES - 1);
    let level = match f {
        0..=1 => 0,
        2 => 1,
        3..=4 => 2,
        5..=8 => 3,
        _ => 4,
    };
    class as u8 * queues::LEVELS + level
}

/// The weight of `f` uses. `first` is that of a single one.
fn weight(f: u8, first: f32) -> f64 {
    if f < 2 { f64::from(first) } else { f64::from(f) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(f: u8, p: u8) -> QueuedRecord {
        QueuedRecord { size: 100, uses: f, hits: p, handle: 0 }
    }

    #[test]
    fn a_record_that_was_hit_is_queued_again_with_its_hits_counted() {
        assert_eq!(seen(1, 0).decide(), EvictionDecision::Evict);
        assert_eq!(seen(15, 0).decide(), EvictionDecision::Evict);
        assert_eq!(seen(1, 1).decide(), EvictionDecision::Requeue { f: 2 });
        assert_eq!(seen(9, 9).decide(), EvictionDecision::Requeue { f: 15 });
        assert_eq!(seen(255, 255).decide(), EvictionDecision::Requeue { f: 15 });
    }

    #[test]
    fn a_returning_key_resumes_its_uses() {
        assert_eq!(uses(None), 1);
        assert_eq!(uses(Some(1)), 2);
        assert_eq!(uses(Some(15)), 15);
    }

    #[test]
    fn queues_are_split_by_size_class_and_level_of_use() {
        assert_eq!(queue_of(1, 1), 0);
        assert_eq!(queue_of(63, 1), 0);
        assert_eq!(queue_of(64, 1), 5);
        assert_eq!(queue_of(127, 1), 5);
        assert_eq!(queue_of(128, 1), 10);
        assert_eq!([0, 1, 2, 3, 4, 5, 8, 9, 15].map(|f| queue_of(1, f)), [0, 0, 1, 2, 2, 3, 3, 4, 4]);
        assert!(usize::from(queue_of(u32::MAX, 15)) < queues::QUEUES_MAX);
    }

    #[test]
    fn a_queue_entry_keeps_the_top_bits() {
        let name = RecordHash { slot: 63, hash: 0xabcd_ef01, wide: false };
        assert_eq!(QueueEntry::from(name), QueueEntry { slot: 63, prefix: 0xabcd_ef01 >> 23, bits: 9 });
        assert_eq!(
            QueueEntry::from(RecordHash { wide: true, ..name }),
            QueueEntry { slot: 63, prefix: 0xabcdef, bits: 24 }
        );
    }
}
