//! Recently evicted keys: 16 bits of each key's hash and its uses, in four bytes.
//!
//! A key that returns gets its uses back instead of starting at one. The ghost is a FIFO for 0.9 of the stripe's bytes,
//! stored as a set-associative table. Its clock counts the bytes of evicted records. Each entry has a time stamp, and
//! expires when the clock is `capacity` past it. A set is one cache line.
//!
//! ```text
//! ffffffffffffffff uuuu tttttttttttt      fingerprint, uses (0: free), time stamp
//! ```
//! Time stamps have 12 bits and wrap around. A cursor removes expired entries before that, in one round for every
//! `ROUND` ticks.

use crate::prefetch_hints::{address_of, prefetch_bytes};
use larder_base::allocator;

/// Entries in a set.
const WAYS: usize = 16;
/// The bits of a time stamp.
const STAMP: u32 = 0xfff;
/// Ticks for the capacity of a new table.
const TICKS: u64 = 2048;
/// The longest lifetime of an entry in ticks. If the capacity grows beyond that, a new table with longer ticks is made.
const TICKS_MAX: u64 = 3072;
/// The number of ticks in which the cursor passes all sets.
const ROUND: u64 = 256;
/// The target load factor, in tenths.
const LOAD: usize = 8;

// The cursor returns to each entry before its time stamp wraps around.
const _: () = assert!(TICKS_MAX + 2 * ROUND < STAMP as u64);

/// Recently evicted keys. Without memory of its own until the first eviction.
pub struct Ghost {
    capacity: u64,
    expected: usize,
    table: Option<Box<GhostTable>>,
    /// The previous table, until all of its entries have expired.
    older: Option<Box<GhostTable>>,
}

#[repr(align(64))]
#[derive(Clone, Copy)]
struct GhostSet([u32; WAYS]);

struct GhostTable {
    sets: Box<[GhostSet]>,
    /// Bytes in a tick.
    tick: u64,
    /// Bytes since the last tick.
    rest: u64,
    /// The clock in ticks.
    now: u64,
    /// The next set to clean, and the part of a set that is due for cleaning, in 1/`ROUND`.
    cursor: usize,
    owed: u64,
    /// The number of entries, and a moving average of their records' sizes.
    held: usize,
    bytes_each: f32,
    /// Bytes by which the clock is held back, because entries were removed early.
    credit: f32,
}

impl Default for Ghost {
    fn default() -> Ghost {
        Ghost::new()
    }
}

impl Ghost {
    /// Remembers nothing before a call of [`Ghost::resize`].
    pub const fn new() -> Ghost {
        Ghost { capacity: 0, expected: 0, table: None, older: None }
    }

    /// Sets how much to remember: keys with `capacity` bytes of records, about `expected` in number.
    ///
    /// The policy uses 0.9 of the stripe's bytes and records. This is cheap; call it before [`Ghost::remember`]. If the
    /// table no longer fits, a new one replaces it. The old one is still consulted until its entries have expired,
    /// which takes at most one and a half times its capacity.
    pub fn resize(&mut self, capacity: u64, expected: usize) {
        self.capacity = capacity;
        self.expected = expected;
        if self.table.as_ref().is_some_and(|table| !table.fits(capacity, expected)) {
            self.older = self.table.take();
        }
        if capacity == 0 {
            self.clear();
        }
    }

    /// Adds an evicted record: the hash of its key, its uses (1 to 15) and its size.
    pub fn remember(&mut self, hash: u64, f: u8, bytes: u32) {
        if self.capacity == 0 {
            return;
        }
        let table = self.table.get_or_insert_with(|| {
            let _pages = allocator::pinned();
            Box::new(GhostTable::new(self.capacity, self.expected))
        });
        table.remember(place(hash), f, bytes, self.capacity);
        if let Some(older) = &mut self.older {
            older.advance(u64::from(bytes), self.capacity);
            if older.held == 0 {
                self.older = None;
            }
        }
    }

    /// The address of the cache line that [`Ghost::recall`] reads first for a key, for prefetching.
    #[inline]
    pub fn line_of(&self, hash: u64) -> Option<*const u8> {
        let table = self.table.as_deref()?;
        Some(table.sets.as_ptr().wrapping_add(table.index(place(hash).0)).cast())
    }

    /// Prefetches the fields that lead to the sets.
    #[inline]
    pub(crate) fn prefetch_tables(&self) {
        self.tables().for_each(|table| prefetch_bytes(address_of(table), size_of::<GhostTable>()));
    }

    /// The address of the set that is cleaned next, for prefetching; 0 if there is none.
    #[inline]
    pub(crate) fn cursor_address(&self) -> usize {
        self.table.as_deref().and_then(|table| table.sets.get(table.cursor)).map_or(0, address_of)
    }

    /// Removes a key and returns its uses.
    pub fn recall(&mut self, hash: u64) -> Option<u8> {
        let place = place(hash);
        let mut tables = self.table.iter_mut().chain(&mut self.older);
        tables.find_map(|table| table.recall(place, self.capacity))
    }

    /// Removes all keys and frees the memory.
    pub fn clear(&mut self) {
        (self.table, self.older) = (None, None);
    }

    /// The number of keys, including some that have expired.
    pub fn len(&self) -> usize {
        self.tables().map(|table| table.held).sum()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Heap bytes, without `size_of::<Ghost>()`.
    #[inline]
    pub fn bytes_used(&self) -> usize {
        self.tables().map(|table| size_of::<GhostTable>() + size_of_val(&*table.sets)).sum()
    }

    /// The bytes that the ghost will take at the first eviction in a stripe with this many records; 0 if it has memory
    /// already.
    pub fn bytes_reserved(&self, records: usize) -> usize {
        if self.table.is_some() || records == 0 {
            return 0;
        }
        size_of::<GhostTable>() + sets_for(records / 10 * 9) * size_of::<GhostSet>()
    }

    fn tables(&self) -> impl Iterator<Item = &GhostTable> {
        self.table.iter().chain(&self.older).map(|table| &**table)
    }
}

/// The number that chooses the set, and the fingerprint.
fn place(hash: u64) -> (u32, u32) {
    // Slots, samples and tables use some bits of the hash directly. Multiplication makes each bit here depend on all
    // lower ones.
    let mixed = (hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((mixed >> 32) as u32, (mixed >> 16) as u32 & 0xffff)
}

fn sets_for(expected: usize) -> usize {
    (expected * 10).div_ceil(WAYS * LOAD).max(1)
}

impl GhostTable {
    fn new(capacity: u64, expected: usize) -> GhostTable {
        GhostTable {
            sets: vec![GhostSet([0; WAYS]); sets_for(expected)].into_boxed_slice(),
            tick: capacity.div_ceil(TICKS),
            rest: 0,
            now: 0,
            cursor: 0,
            owed: 0,
            held: 0,
            bytes_each: 0.0,
            credit: 0.0,
        }
    }

    fn fits(&self, capacity: u64, expected: usize) -> bool {
        let wanted = sets_for(expected);
        capacity / self.tick < TICKS_MAX
            && wanted <= self.sets.len() + self.sets.len() / 2 + 1
            && wanted * 3 >= self.sets.len()
    }

    fn remember(&mut self, (place, print): (u32, u32), f: u8, bytes: u32, capacity: u64) {
        let counted = self.count(bytes);
        self.advance(counted, capacity);
        let now = self.now;
        let index = self.index(place);
        let set = &mut self.sets[index].0;
        // The key's own entry ranks highest, then free places, then the oldest entry. Without branches, this is vectorized.
        let rank = |(way, &entry): (usize, &u32)| {
            let taken = if entry >> 16 == print { STAMP + 2 } else { age(entry, now) };
            (if uses(entry) == 0 { STAMP + 1 } else { taken } * WAYS as u32 + way as u32) as i32
        };
        let way = set.iter().enumerate().map(rank).fold(0, i32::max) as usize % WAYS;
        self.held += usize::from(uses(set[way]) == 0);
        set[way] = print << 16 | u32::from(f.clamp(1, 15)) << 12 | now as u32 & STAMP;
    }

    fn recall(&mut self, (place, print): (u32, u32), capacity: u64) -> Option<u8> {
        let (now, life) = (self.now, self.life(capacity));
        let index = self.index(place);
        if !self.sets[index].0.iter().fold(false, |any, entry| any | (entry >> 16 == print)) {
            return None;
        }
        let entry = self.sets[index].0.iter_mut().find(|entry| **entry >> 16 == print && uses(**entry) > 0)?;
        let found = std::mem::take(entry);
        self.held -= 1;
        if u64::from(age(found, now)) > life {
            return None;
        }
        self.credit += self.bytes_each;
        Some(uses(found) as u8)
    }

    /// The bytes by which a record advances the clock. Entries that were removed early leave room, so others live
    /// longer.
    fn count(&mut self, bytes: u32) -> u64 {
        let bytes = bytes as f32;
        let part = if self.bytes_each == 0.0 { 1.0 } else { 1.0 / 256.0 };
        self.bytes_each += (bytes - self.bytes_each) * part;
        let saved = self.credit.min(bytes);
        self.credit -= saved;
        (bytes - saved) as u64
    }

    fn advance(&mut self, bytes: u64, capacity: u64) {
        self.rest += bytes;
        let mut ticks = self.rest / self.tick;
        self.rest %= self.tick;
        if ticks > self.life(capacity) {
            self.sets.fill(GhostSet([0; WAYS]));
            self.held = 0;
        }
        ticks = ticks.min(TICKS_MAX);
        while ticks > 0 {
            let step = ticks.min(ROUND);
            self.now += step;
            self.clean(step, capacity);
            ticks -= step;
        }
    }

    /// Removes expired entries from the sets that are due for cleaning after this many ticks.
    fn clean(&mut self, ticks: u64, capacity: u64) {
        self.owed += ticks * self.sets.len() as u64;
        let (sets, now, life) = (self.owed / ROUND, self.now, self.life(capacity));
        self.owed %= ROUND;
        for _ in 0..sets {
            let mut expired = 0;
            for entry in &mut self.sets[self.cursor].0 {
                let has_expired = (uses(*entry) > 0) & (age(*entry, now) > life as u32);
                expired += u32::from(has_expired);
                *entry = if has_expired { 0 } else { *entry };
            }
            self.held -= expired as usize;
            self.cursor = (self.cursor + 1) % self.sets.len();
        }
    }

    /// The lifetime of an entry in ticks.
    fn life(&self, capacity: u64) -> u64 {
        (capacity / self.tick).min(TICKS_MAX)
    }

    fn index(&self, place: u32) -> usize {
        ((u64::from(place) * self.sets.len() as u64) >> 32) as usize
    }
}

fn uses(entry: u32) -> u32 {
    entry >> 12 & 15
}

fn age(entry: u32, now: u64) -> u32 {
    (now as u32).wrapping_sub(entry) & STAMP
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(i: u64) -> u64 {
        i.wrapping_mul(0xd6e8_feb8_6659_fd93).rotate_left(32).wrapping_mul(0xd6e8_feb8_6659_fd93)
    }

    fn ghost(records: usize, bytes: u64) -> Ghost {
        let mut ghost = Ghost::new();
        ghost.resize(records as u64 * bytes, records);
        ghost
    }

    #[test]
    fn a_key_is_recalled_once_with_its_uses() {
        let mut ghost = ghost(100, 50);
        assert_eq!((ghost.bytes_used(), ghost.recall(hash(1))), (0, None));
        ghost.remember(hash(1), 7, 50);
        ghost.remember(hash(2), 15, 50);
        assert_eq!([1, 2, 2, 1, 3].map(|i| ghost.recall(hash(i))), [Some(7), Some(15), None, None, None]);
        assert!(ghost.is_empty());
    }

    #[test]
    fn the_ghost_holds_little_more_than_its_capacity() {
        for records in [30u64, 1_000, 20_000] {
            let mut ghost = ghost(records as usize, 100);
            let last = records * 10;
            (0..last).for_each(|i| ghost.remember(hash(i), 3, 100));
            assert!(ghost.bytes_used() as f64 <= records as f64 * 5.2 + 200.0, "{}", ghost.bytes_used());
            assert!(ghost.len() as u64 <= records * 5 / 4 + 16, "{} {records}", ghost.len());
            let (mut young, mut old) = (0, 0);
            for i in (0..last).rev() {
                let found = u64::from(ghost.recall(hash(i)).is_some());
                if last - i <= records { young += found } else { old += found }
            }
            assert!(young * 100 >= records * 90, "{young} of {records}");
            assert!(old * 100 <= records * 2 + 100, "{old} too old of {records}");
        }
    }

    #[test]
    fn removed_keys_make_room() {
        let mut ghost = ghost(1_000, 100);
        for i in 0..10_000 {
            ghost.remember(hash(i), 1, 100);
            if i % 2 == 0 {
                ghost.recall(hash(i));
            }
        }
        // Every second key was removed, so the FIFO reaches twice as far back.
        let reach = (0..10_000).rev().filter(|i| i % 2 == 1).take_while(|&i| ghost.recall(hash(i)).is_some()).count();
        let left = (0..10_000).filter(|&i| ghost.recall(hash(i)).is_some()).count();
        assert!((850..=1_100).contains(&(reach + left)), "{reach} {left}");
    }

    #[test]
    fn a_record_larger_than_the_ghost_clears_it() {
        let mut ghost = ghost(100, 50);
        (0..100).for_each(|i| ghost.remember(hash(i), 1, 50));
        ghost.remember(hash(500), 1, 1_000_000);
        assert!(ghost.len() <= 1);
        (0..100).for_each(|i| assert_eq!(ghost.recall(hash(i)), None));
    }

    #[test]
    fn expired_keys_stay_expired_when_time_stamps_wrap() {
        let mut ghost = ghost(1_000, 100);
        (0..1_000).for_each(|i| ghost.remember(hash(i), 1, 100));
        // Few large records make the clock wrap around many times, without touching most sets.
        for i in 0..2_000 {
            ghost.remember(hash(1_000_000 + i), 1, 20_000 + (i as u32 % 7) * 3_000);
            let found = (0..1_000).filter(|&i| ghost.recall(hash(i)).is_some()).count();
            assert!(i < 5 || found == 0, "{found} after {i}");
        }
    }

    #[test]
    fn resizing_keeps_the_remembered_keys() {
        let mut ghost = ghost(100, 100);
        (0..100).for_each(|i| ghost.remember(hash(i), 2, 100));
        ghost.resize(15_000, 250);
        (100..140).for_each(|i| ghost.remember(hash(i), 2, 100));
        let found = (0..140).filter(|&i| ghost.recall(hash(i)) == Some(2)).count();
        assert!(found >= 130, "{found}");
        (0..900).for_each(|i| ghost.remember(hash(i), 2, 100));
        assert!(ghost.older.is_none(), "the old table goes in time");
        ghost.resize(1_000_000, 10_000);
        ghost.remember(hash(1), 2, 100);
        let before = ghost.bytes_used();
        ghost.resize(10_000, 100);
        (0..3_000).for_each(|i| ghost.remember(hash(i), 2, 100));
        assert!(ghost.bytes_used() < before / 10, "{}", ghost.bytes_used());
        ghost.resize(0, 0);
        ghost.remember(1, 1, 1);
        assert_eq!((ghost.bytes_used(), ghost.recall(1)), (0, None));
    }
}
