//! Keeps threads from taking cache lines away from each other.
//!
//! A write takes a line from all other cores, even if it changes nothing, and even if they read another field of it.

use std::ops::Deref;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

/// A value that shares its cache lines with no other. CPUs fetch lines in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct OwnLine<T>(pub T);

impl<T> Deref for OwnLine<T> {
    type Target = T;

    #[inline(always)]
    fn deref(&self) -> &T {
        &self.0
    }
}

/// Stores a value in an atomic that many threads read, unless it has that value.
#[macro_export]
macro_rules! store_if_changed {
    ($atomic:expr, $value:expr) => {{
        let (atomic, value) = (&$atomic, $value);
        if atomic.load(std::sync::atomic::Ordering::Relaxed) != value {
            atomic.store(value, std::sync::atomic::Ordering::Relaxed);
        }
    }};
}

/// The cells of a [`SpreadCounter`]. More threads than these share them.
const CELLS: usize = 32;

/// An exact sum to which many threads add. Once two of them collide, it takes 4 KiB, and each adds to a cell of its own.
#[derive(Debug, Default)]
pub struct SpreadCounter {
    first: AtomicU64,
    cells: OnceLock<Box<[OwnLine<AtomicU64>; CELLS]>>,
}

impl SpreadCounter {
    #[inline]
    pub fn add(&self, amount: u64) {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static CELL: usize = THREADS.fetch_add(1, Relaxed) % CELLS;
        }
        if self.cells.get().is_none() {
            let sum = self.first.load(Relaxed);
            if self.first.compare_exchange(sum, sum.wrapping_add(amount), Relaxed, Relaxed).is_ok() {
                return;
            }
        }
        self.cells.get_or_init(Box::default)[CELL.with(|cell| *cell)].fetch_add(amount, Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.parts().fold(0, |sum, part| sum.wrapping_add(part.load(Relaxed)))
    }

    pub fn reset(&self) {
        self.parts().for_each(|part| part.store(0, Relaxed));
    }

    fn parts(&self) -> impl Iterator<Item = &AtomicU64> {
        self.cells.get().into_iter().flat_map(|cells| cells.iter().map(Deref::deref)).chain([&self.first])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_exact_before_and_after_it_spreads() {
        let counter = SpreadCounter::default();
        counter.add(5);
        assert!(counter.cells.get().is_none(), "one thread needs no cells");
        for expected in [800_005, 1_600_005] {
            std::thread::scope(|threads| {
                (0..4).for_each(|_| _ = threads.spawn(|| (0..100_000).for_each(|_| counter.add(2))));
            });
            assert_eq!(counter.get(), expected);
            counter.cells.get_or_init(Box::default);
        }
        counter.reset();
        assert_eq!(counter.get(), 0);
    }
}
