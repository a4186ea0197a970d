//! A cache without values. It simulates which keys the policy would keep with a given number of bytes.
//!
//! A record takes eight bytes in an open-addressing hash table. The cache uses the same [`Queues`] and [`Ghost`] as a
//! stripe. Keys are identified by the top 24 bits of their hash. Among 60,000 records, one key in 280 is mistaken for
//! another.

use super::ghost::Ghost;
use super::load_cost::LoadCost;
use super::queues::Queues;
use super::{EvictionDecision, QueueEntry, QueuePosition, QueuedRecord, RecordHash, USES_MAX, uses};

/// The maximum load factor, in tenths.
const LOAD: usize = 8;
/// Places of the smallest table.
const SIZE_MIN: usize = 64;
/// Hash bits of a record, and how many of them a queue entry lacks. The slot of an entry is made of hash bits too.
const HASH: u32 = 24;
const HASH_LEFT_OUT: u32 = HASH - 6 - QueueEntry::NARROW as u32;
/// The size of the ghost relative to the records.
const GHOST: f64 = 0.9;

/// See the module documentation.
pub struct ShadowCache {
    first: f32,
    capacity: u64,
    used: u64,
    len: usize,
    places: Vec<ShadowRecord>,
    queues: Queues,
    ghost: Ghost,
}

/// 24 bits of a key's hash, its size, and the three parts of a record's header. Zero marks a free place.
///
/// ```text
/// 63..40 hash | 39..24 size | 23..16 chunk | 15..9 queue | 8..5 hits | 4..1 uses | 0 taken
/// ```
#[derive(Clone, Copy, PartialEq, Eq)]
struct ShadowRecord(u64);

impl ShadowRecord {
    const FREE: ShadowRecord = ShadowRecord(0);

    fn new(hash: u64, bytes: u32, f: u8) -> ShadowRecord {
        ShadowRecord(hash >> 40 << 40 | u64::from(short(bytes)) << 24 | u64::from(f & 15) << 1 | 1)
    }

    fn hash(self) -> u32 {
        (self.0 >> 40) as u32
    }

    fn bytes(self) -> u32 {
        long((self.0 >> 24) as u16)
    }

    /// The size for the queues. Shadow caches ignore load times.
    fn size(self) -> u32 {
        LoadCost::UNKNOWN.scale(self.bytes())
    }

    fn f(self) -> u8 {
        (self.0 >> 1) as u8 & 15
    }

    fn p(self) -> u8 {
        (self.0 >> 5) as u8 & 15
    }

    fn position(self) -> QueuePosition {
        QueuePosition { queue: (self.0 >> 9) as u8 & 127, chunk: (self.0 >> 16) as u8 }
    }

    fn set_p(&mut self, p: u8) {
        self.0 = self.0 & !(15 << 5) | u64::from(p & 15) << 5;
    }

    fn set_position(&mut self, position: QueuePosition) {
        self.0 = self.0 & !(0x7fff << 9) | u64::from(position.queue & 127) << 9 | u64::from(position.chunk) << 16;
    }
}

/// Encodes a size in 16 bits: a shift of five bits and eleven significant bits.
fn short(bytes: u32) -> u16 {
    let shift = (32 - bytes.leading_zeros()).saturating_sub(11);
    (shift << 11) as u16 | (bytes >> shift) as u16
}

fn long(short: u16) -> u32 {
    u32::from(short & 0x7ff) << (short >> 11)
}

impl ShadowCache {
    /// An empty cache with this capacity in bytes. `first` is the weight of a single use.
    pub fn new(first: f32, capacity: u64) -> ShadowCache {
        ShadowCache { first, capacity, used: 0, len: 0, places: Vec::new(), queues: Queues::new(), ghost: Ghost::new() }
    }

    /// The number of records.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Heap bytes.
    pub fn bytes_used(&self) -> usize {
        self.places.capacity() * size_of::<ShadowRecord>() + self.queues.bytes_used() + self.ghost.bytes_used()
    }

    /// Sets the capacity. The next write evicts what no longer fits.
    pub fn set_capacity(&mut self, capacity: u64) {
        self.capacity = capacity;
    }

    /// Whether the key is in the cache. Counts a hit if so.
    pub fn read(&mut self, hash: u64) -> bool {
        let Some(at) = self.find(hash) else { return false };
        let record = &mut self.places[at];
        record.set_p((record.p() + 1).min(USES_MAX));
        true
    }

    /// Adds a key with a record of this size.
    pub fn write(&mut self, hash: u64, bytes: u32) {
        if u64::from(bytes) > self.capacity {
            self.remove(hash);
            return;
        }
        let (f, p) = match self.find(hash) {
            Some(at) if self.places[at].bytes() == long(short(bytes)) => return,
            Some(at) => (self.places[at].f(), self.places[at].p()),
            None => (uses(self.ghost.recall(hash >> 40)), 0),
        };
        self.remove(hash);
        self.make_room(u64::from(bytes));
        let mut record = ShadowRecord::new(hash, bytes, f);
        record.set_p(p);
        self.insert(record);
    }

    /// Removes a key.
    pub fn remove(&mut self, hash: u64) {
        if let Some(at) = self.find(hash) {
            self.queues.removed(self.places[at].position());
            self.take(at);
            self.sweep();
        }
    }

    fn make_room(&mut self, bytes: u64) {
        while self.used + bytes > self.capacity {
            let places = &self.places;
            let look = |entry, position| {
                let at = find_queued(places, entry, position)?;
                let record = places[at];
                Some(QueuedRecord { size: record.size(), uses: record.f(), hits: record.p(), handle: at as u64 })
            };
            let Some(lowest) = self.queues.pop_lowest(self.first, look) else {
                return;
            };
            let record = self.take(lowest.record.handle as usize);
            match lowest.record.decide() {
                EvictionDecision::Requeue { f } => {
                    self.insert(ShadowRecord::new(u64::from(record.hash()) << 40, record.bytes(), f))
                }
                EvictionDecision::Evict => {
                    self.queues.evicted(lowest.value);
                    let (capacity, records) = (self.capacity as f64 * GHOST, (self.len + 1) as f64 * GHOST);
                    self.ghost.resize(capacity as u64, records as usize);
                    self.ghost.remember(u64::from(record.hash()), record.f(), record.bytes());
                }
            }
        }
    }

    fn insert(&mut self, mut record: ShadowRecord) {
        if (self.len + 1) * 10 > self.places.len() * LOAD {
            self.grow();
        }
        record.set_position(self.queues.push(name(record.hash()), record.size(), record.f()));
        self.used += u64::from(record.bytes());
        self.len += 1;
        settle(&mut self.places, record);
        self.sweep();
    }

    fn grow(&mut self) {
        let size = (self.places.len() + self.places.len() / 2).max(SIZE_MIN);
        let old = std::mem::replace(&mut self.places, vec![ShadowRecord::FREE; size]);
        for record in old.into_iter().filter(|&record| record != ShadowRecord::FREE) {
            settle(&mut self.places, record);
        }
    }

    fn find(&self, hash: u64) -> Option<usize> {
        let hash = (hash >> 40) as u32;
        let size = self.places.len();
        let mut at = home(hash, size);
        while *self.places.get(at)? != ShadowRecord::FREE {
            if self.places[at].hash() == hash {
                return Some(at);
            }
            at = after(at, size);
        }
        None
    }

    /// Removes a record, and moves up others that it displaced.
    fn take(&mut self, mut hole: usize) -> ShadowRecord {
        let taken = self.places[hole];
        let size = self.places.len();
        let mut at = after(hole, size);
        while self.places[at] != ShadowRecord::FREE {
            let home = home(self.places[at].hash(), size);
            if (at + size - home) % size >= (at + size - hole) % size {
                self.places[hole] = self.places[at];
                hole = at;
            }
            at = after(at, size);
        }
        self.places[hole] = ShadowRecord::FREE;
        self.used -= u64::from(taken.bytes());
        self.len -= 1;
        taken
    }

    fn sweep(&mut self) {
        let places = &mut self.places;
        self.queues.sweep(|entry, old, new| {
            let at = find_queued(places, entry, old);
            at.inspect(|&at| places[at].set_position(new)).is_some()
        });
    }
}

/// Puts a record into the first free place from its preferred one on.
fn settle(places: &mut [ShadowRecord], record: ShadowRecord) {
    let mut at = home(record.hash(), places.len());
    while places[at] != ShadowRecord::FREE {
        at = after(at, places.len());
    }
    places[at] = record;
}

/// The record for a queue entry with this position. The entry has fewer hash bits, so several preferred places are
/// searched.
fn find_queued(places: &[ShadowRecord], entry: QueueEntry, position: QueuePosition) -> Option<usize> {
    let prefix = u32::from(entry.slot) << QueueEntry::NARROW | entry.prefix;
    let (low, high) = (prefix << HASH_LEFT_OUT, (prefix + 1) << HASH_LEFT_OUT);
    let size = places.len();
    let mut at = home(low, size);
    let mut homes = home(high - 1, size) - at;
    loop {
        let record = places[at];
        if record == ShadowRecord::FREE && homes == 0 {
            return None;
        }
        if record != ShadowRecord::FREE && record.position() == position && record.hash() >> HASH_LEFT_OUT == prefix {
            return Some(at);
        }
        homes = homes.saturating_sub(1);
        at = after(at, size);
    }
}

fn name(hash: u32) -> RecordHash {
    RecordHash { slot: (hash >> (HASH - 6)) as u8, hash: hash << (32 - HASH + 6), wide: false }
}

fn home(hash: u32, size: usize) -> usize {
    ((u64::from(hash) * size as u64) >> HASH) as usize
}

fn after(at: usize, size: usize) -> usize {
    if at + 1 == size { 0 } else { at + 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(i: u64) -> u64 {
        let x = (i + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (x ^ (x >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
    }

    #[test]
    fn footprints_keep_eleven_bits() {
        for bytes in [0, 1, 100, 2047, 2048, 2049, 4095, 65_535, 1 << 20, 512 << 20, u32::MAX] {
            let read = long(short(bytes));
            assert!(read <= bytes && bytes - read <= bytes / 1024, "{bytes} {read}");
        }
    }

    #[test]
    fn the_fields_of_a_record_are_independent() {
        let mut record = ShadowRecord::new(u64::MAX, 100, 15);
        record.set_position(QueuePosition { queue: 124, chunk: 255 });
        record.set_p(9);
        assert_eq!((record.hash(), record.bytes(), record.f(), record.p()), (0xff_ffff, 100, 15, 9));
        assert_eq!(record.position(), QueuePosition { queue: 124, chunk: 255 });
        record.set_position(QueuePosition { queue: 0, chunk: 1 });
        record.set_p(0);
        assert_eq!((record.hash(), record.bytes(), record.f(), record.p()), (0xff_ffff, 100, 15, 0));
    }

    #[test]
    fn it_holds_what_fits_and_never_more() {
        let mut shadow = ShadowCache::new(1.0, 100_000);
        for i in 0..20_000 {
            shadow.write(hash(i), 50 + (i as u32 * 7) % 100);
            assert!(shadow.used <= 100_000);
        }
        assert!(shadow.len() > 900, "{}", shadow.len());
        assert_eq!(shadow.queues.len(), shadow.len());
        assert_eq!(shadow.places.iter().filter(|&&record| record != ShadowRecord::FREE).count(), shadow.len());
        shadow.write(hash(1), 200_000);
        assert!(!shadow.read(hash(1)));
    }

    #[test]
    fn keys_that_are_read_stay() {
        let mut shadow = ShadowCache::new(1.0, 100_000);
        (0..100).for_each(|i| shadow.write(hash(i), 100));
        for i in 100..20_000 {
            shadow.write(hash(i), 100);
            shadow.read(hash(i % 100));
        }
        let stayed = (0..100).filter(|&i| shadow.read(hash(i))).count();
        assert!(stayed >= 99, "{stayed}");
    }

    #[test]
    fn the_table_is_a_map_under_random_operations() {
        let mut shadow = ShadowCache::new(0.5, u64::MAX);
        let mut model = std::collections::HashMap::new();
        for i in 0..60_000 {
            let key = hash(i) % 3_000;
            match hash(i) >> 40 & 3 {
                0 => {
                    shadow.remove(hash(key));
                    model.remove(&key);
                }
                1 => assert_eq!(shadow.read(hash(key)), model.contains_key(&key), "step {i}"),
                _ => {
                    shadow.write(hash(key), 64 + (i % 300) as u32);
                    model.insert(key, 64 + i % 300);
                }
            }
            assert_eq!(shadow.len(), model.len(), "step {i}");
        }
        assert_eq!(shadow.used, model.values().sum::<u64>());
        assert!(shadow.queues.entries() < model.len() * 2 + 100, "{}", shadow.queues.entries());
    }
}
