//! What remains of tombstones that had to make room before all sites had applied them: a Bloom filter of their keys.

use crate::metadata::FilterRecord;
use larder_base::stamp::{Stamp, Version};
use std::collections::BTreeSet;

/// The size of a filter under the smallest budgets. These bytes do not count against them.
const BYTES_MIN: usize = 512;
const PROBES: u64 = 8;

/// Further rules count as the empty prefix.
const PREFIXES_MAX: usize = 16;

/// It takes no memory while it is empty.
#[derive(Default)]
pub struct Filter {
    /// Their number is a power of two.
    bits: Vec<u8>,
    /// Those of the keys' rules. So a filter that one rule has filled up still spares the others.
    prefixes: BTreeSet<Box<[u8]>>,
    /// The highest bound and the latest mark of its tombstones.
    bound: Version,
    added: Stamp,
    /// What it had at the last release, in less room. So it empties even while tombstones keep coming.
    older: Option<Box<Filter>>,
}

fn probes(hash: u64, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    (0..PROBES).scan(hash, move |state, _| {
        *state = state.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
        Some(((*state >> 32) as usize % bytes, 1 << (*state >> 61)))
    })
}

impl Filter {
    fn generations(&self) -> impl Iterator<Item = &Filter> {
        [self].into_iter().chain(self.older.as_deref()).filter(|filter| !filter.bits.is_empty())
    }

    pub fn is_empty(&self) -> bool {
        self.bits.is_empty() && self.older.is_none()
    }

    /// The latest mark at which one of its tombstones was added.
    pub fn added(&self) -> Option<Stamp> {
        self.generations().map(|filter| filter.added).max()
    }

    pub fn bytes(&self) -> usize {
        self.generations().map(|filter| filter.bits.len() - BYTES_MIN).sum()
    }

    /// Whether it errs less than about once in 10,000 times, judged by a sample of its bits.
    pub fn is_precise(&self) -> bool {
        self.generations().all(|filter| filter.bits[..100].iter().map(|bits| bits.count_ones()).sum::<u32>() < 250)
    }

    fn widen(&mut self, prefix: &[u8], bound: Version, added: Stamp, budget: usize) {
        if self.bits.is_empty() {
            self.bits = vec![0; 1 << budget.max(BYTES_MIN).ilog2()];
        }
        if !self.prefixes.contains(prefix) {
            self.prefixes.insert(if self.prefixes.len() < PREFIXES_MAX { prefix.into() } else { Box::default() });
        }
        self.bound = self.bound.max(bound);
        self.added = self.added.max(added);
    }

    pub fn add(&mut self, hash: u64, prefix: &[u8], bound: Version, added: Stamp, budget: usize) {
        self.widen(prefix, bound, added, budget);
        probes(hash, self.bits.len()).for_each(|(at, bit)| self.bits[at] |= bit);
    }

    /// The highest bound that a forgotten tombstone of this name may have had.
    pub fn bound(&self, name: &[u8], hash: u64) -> Version {
        let has_it = |filter: &&Filter| {
            probes(hash, filter.bits.len()).all(|(at, bit)| filter.bits[at] & bit != 0)
                && filter.prefixes.iter().any(|prefix| name.starts_with(prefix))
        };
        self.generations().filter(has_it).map(|filter| filter.bound).max().unwrap_or_default()
    }

    pub fn release(&mut self, before: Stamp) {
        self.older.take_if(|older| older.added < before);
        if self.older.is_none() {
            let last = std::mem::take(self);
            if let Some(record) = last.records().next().filter(|_| last.added >= before) {
                self.older.insert(Box::default()).merge(&record, last.added, last.bits.len() / 4);
            }
        }
    }

    pub fn records(&self) -> impl Iterator<Item = FilterRecord<'_>> {
        self.generations().map(|Filter { bits, prefixes, bound, .. }| FilterRecord {
            bits,
            prefixes: prefixes.iter().map(|prefix| &**prefix).collect(),
            bound: *bound,
        })
    }

    /// Adds the tombstones of a filter of any size.
    pub fn merge(&mut self, other: &FilterRecord<'_>, added: Stamp, budget: usize) {
        other.prefixes.iter().for_each(|prefix| self.widen(prefix, other.bound, added, budget));
        let len = self.bits.len();
        for (at, bits) in (0..len).cycle().zip(other.bits.iter().cycle()).take(len.max(other.bits.len())) {
            self.bits[at] |= bits;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_finds_its_keys_and_no_others_in_any_size() {
        let hash = |number: u32| larder_base::digest::of(&number.to_le_bytes());
        let mut first = Filter::default();
        (0..100).for_each(|number| first.add(hash(number), b"s:", Version::UNSTAMPED, Stamp::NONE, 4096));
        for budget in [1024, 4096, 70_000] {
            let mut filter = Filter::default();
            filter.merge(&first.records().next().unwrap(), Stamp::NONE, budget);
            let has = |name, number| filter.bound(name, hash(number)) == Version::UNSTAMPED;
            assert!((0..20_000).filter(|number| has(b"s:a", *number)).eq(0..100));
            assert!(!has(b"t:a", 0));
        }
    }
}
