//! The compact form of an open miss: only when it happened. Most keys are missed once and then written, and need no more.

use super::LOAD_MS_MAX;
use crate::hash::KeyPlace;
use crate::prefetch_hints::{address_of, prefetch_for_write};

const SETS: usize = 8;
const WAYS: usize = 8;

/// The first misses of keys: a set-associative table of fixed size. A set is one cache line.
#[derive(Default)]
pub(super) struct FirstMisses([[Miss; WAYS]; SETS]);

#[derive(Clone, Copy, Default)]
struct Miss {
    /// Bits of the key's hash; 0 if the place is free.
    key: u32,
    /// The time in milliseconds, modulo 2^32.
    at_ms: u32,
}

impl FirstMisses {
    /// Records a miss. Of several misses of a key, the first one counts, since its client usually writes the key.
    /// Returns the time since that one, if this is another.
    ///
    /// Workers read the clock before they lock the stripe, so a miss may be earlier than those that are recorded.
    pub(super) fn record(&mut self, db: usize, place: KeyPlace, now_ms: u64) -> Option<u32> {
        let (set, key) = position(db, place);
        let (set, now) = (&mut self.0[set], now_ms as u32);
        let age = |miss: &Miss| now.wrapping_sub(miss.at_ms) as i32;
        let distance = |miss: &Miss| if miss.key == 0 { u32::MAX } else { age(miss).unsigned_abs() };
        let known = set.iter().position(|miss| miss.key == key);
        if let Some(way) = known.filter(|&way| distance(&set[way]) <= LOAD_MS_MAX) {
            let waited_ms = age(&set[way]).max(0) as u32;
            set[way].at_ms = now.wrapping_sub(waited_ms);
            return Some(waited_ms);
        }
        let way = known.or_else(|| (0..WAYS).max_by_key(|&way| distance(&set[way])));
        set[way.unwrap_or(0)] = Miss { key, at_ms: now };
        None
    }

    /// The time since the miss of a key that is written now, in milliseconds, if that was a load.
    ///
    /// A time below a millisecond is not a load: no client was involved, but a command such as `GETSET`, or a script.
    pub(super) fn load_ms(&self, db: usize, place: KeyPlace, now_ms: u64) -> Option<u32> {
        let (set, key) = position(db, place);
        self.0[set].iter().find(|miss| miss.key == key)?.load_ms(now_ms)
    }

    pub(super) fn contains(&self, db: usize, place: KeyPlace) -> bool {
        let (set, key) = position(db, place);
        self.0[set].iter().any(|miss| miss.key == key)
    }

    /// Prefetches the set of a key.
    #[inline]
    pub(super) fn prefetch(&self, db: usize, place: KeyPlace) {
        let (set, _) = position(db, place);
        for way in [0, WAYS - 1] {
            prefetch_for_write(address_of(&self.0[set][way]));
        }
    }

    /// Like [`FirstMisses::load_ms`]. Removes the miss.
    pub(super) fn take(&mut self, db: usize, place: KeyPlace, now_ms: u64) -> Option<u32> {
        let (set, key) = position(db, place);
        let miss = self.0[set].iter_mut().find(|miss| miss.key == key)?;
        std::mem::take(miss).load_ms(now_ms)
    }
}

impl Miss {
    fn load_ms(self, now_ms: u64) -> Option<u32> {
        let took_ms = (now_ms as u32).wrapping_sub(self.at_ms);
        (1..=LOAD_MS_MAX).contains(&took_ms).then_some(took_ms)
    }
}

/// The number of the set for a key, and [`Miss::key`].
fn position(db: usize, place: KeyPlace) -> (usize, u32) {
    ((place.hash >> 32) as usize % SETS, fingerprint(db, place))
}

/// Bits of a key's hash that are never all 0.
#[inline(always)]
pub(crate) fn fingerprint(db: usize, place: KeyPlace) -> u32 {
    (place.hash as u32).wrapping_add(db as u32).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_700_000_000_000;

    fn place(number: u64) -> KeyPlace {
        KeyPlace { slot: 0, hash: number.wrapping_mul(0x9e37_79b9_7f4a_7c15) }
    }

    #[test]
    fn a_load_lasts_from_the_first_miss_to_the_write() {
        let mut misses = FirstMisses::default();
        misses.record(0, place(1), NOW);
        misses.record(0, place(1), NOW + 80);
        misses.record(1, place(1), NOW + 90);
        assert_eq!(misses.take(0, place(1), NOW + 100), Some(100));
        assert_eq!(misses.take(0, place(1), NOW + 100), None, "a write ends the load");
        assert_eq!(misses.take(1, place(1), NOW + 100), Some(10), "databases are separate");
        assert_eq!(misses.take(0, place(2), NOW), None);
    }

    #[test]
    fn times_that_cannot_be_loads_are_ignored() {
        for (later, expected) in [(0, None), (1, Some(1)), (60_000, Some(60_000)), (60_001, None), (3_600_000, None)] {
            let mut misses = FirstMisses::default();
            misses.record(0, place(1), NOW);
            assert_eq!(misses.take(0, place(1), NOW + later), expected);
        }
        let mut misses = FirstMisses::default();
        misses.record(0, place(1), NOW);
        assert_eq!(misses.take(0, place(1), NOW - 5), None, "the clock was set back");
        misses.record(0, place(1), NOW);
        misses.record(0, place(1), NOW + 3_600_000);
        assert_eq!(misses.take(0, place(1), NOW + 3_600_020), Some(20), "the first client went away");
    }

    #[test]
    fn the_oldest_misses_are_forgotten_first() {
        let mut misses = FirstMisses::default();
        for number in 0..10_000 {
            misses.record(0, place(number), NOW + number);
        }
        let kept = |misses: &mut FirstMisses, range: std::ops::Range<u64>| {
            range.filter(|&number| misses.take(0, place(number), NOW + 10_000).is_some()).count()
        };
        assert!(kept(&mut misses, 9_970..10_000) >= 28);
        assert!(kept(&mut misses, 0..9_800) == 0);
    }

    #[test]
    fn a_delayed_worker_neither_repeats_nor_displaces_the_newest_miss() {
        let in_one_set = |number| KeyPlace { slot: 0, hash: number };
        let mut misses = FirstMisses::default();
        for number in 1..WAYS as u64 {
            misses.record(0, in_one_set(number), NOW - 1000);
        }
        misses.record(0, in_one_set(100), NOW);
        misses.record(0, in_one_set(101), NOW - 1);
        assert_eq!(misses.record(0, in_one_set(100), NOW - 2), Some(0));
        assert_eq!(misses.take(0, in_one_set(100), NOW + 10), Some(12));
        misses.record(0, place(1), NOW);
        assert_eq!(misses.record(0, place(1), NOW - 3_600_000), None, "the clock was set back");
    }
}
