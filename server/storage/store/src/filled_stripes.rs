//! The stripes that have records, readable without their locks.
//!
//! Eviction chooses among these, and scans skip the others. They are few on a node of a large cluster, or if most keys share hash tags.

use super::hash::STRIPES;
use super::lock::ones;
use super::policy::lfu::random;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Default)]
pub(super) struct FilledStripes([AtomicU64; STRIPES / 64]);

impl FilledStripes {
    #[inline]
    pub fn contains(&self, number: usize) -> bool {
        self.0[number / 64].load(Relaxed) >> (number % 64) & 1 == 1
    }

    /// Adds or removes a stripe. The caller holds its lock.
    pub fn toggle(&self, number: usize) {
        self.0[number / 64].fetch_xor(1 << (number % 64), Relaxed);
    }

    /// Their numbers, ascending.
    pub fn iter(&self) -> impl Iterator<Item = usize> + use<> {
        ones(self.0.each_ref().map(|word| word.load(Relaxed)))
    }

    /// One of them, each with the same chance. Any stripe if all are empty.
    #[inline]
    pub fn random(&self) -> usize {
        let any = random() as usize % STRIPES;
        if self.contains(any) { any } else { self.random_of_few().unwrap_or(any) }
    }

    fn random_of_few(&self) -> Option<usize> {
        let words = self.0.each_ref().map(|word| word.load(Relaxed));
        let mut skipped = ((random() >> 32) as u32).checked_rem(words.iter().map(|word| word.count_ones()).sum())?;
        for (index, word) in words.into_iter().enumerate() {
            if skipped < word.count_ones() {
                let rest = (0..skipped).fold(word, |rest, _| rest & (rest - 1));
                return Some(index * 64 + rest.trailing_zeros() as usize);
            }
            skipped -= word.count_ones();
        }
        None
    }
}
