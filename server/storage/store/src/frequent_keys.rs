//! Amounts by key for the keys with the largest ones, in bounded memory.

use larder_base::allocator;
use larder_base::hash::ProcessHasher;
use std::cmp::Reverse;
use std::collections::HashMap;

/// The number of keys at which the half with the smaller amounts is dropped.
const KEYS_MAX: usize = 2048;

/// Longer keys are not counted.
const KEY_LEN_MAX: usize = 1024;

/// Amounts by key. Keys with small amounts may be missing.
#[derive(Clone, Debug, Default)]
pub struct FrequentKeys {
    amounts: HashMap<Box<[u8]>, u64, ProcessHasher>,
}

impl FrequentKeys {
    pub fn add(&mut self, key: &[u8], amount: u64) {
        if let Some(sum) = self.amounts.get_mut(key) {
            *sum += amount;
            return;
        }
        if key.len() > KEY_LEN_MAX {
            return;
        }
        let _pages = allocator::pinned();
        self.amounts.insert(key.into(), amount);
        if self.amounts.len() >= KEYS_MAX {
            let mut amounts: Vec<u64> = self.amounts.values().copied().collect();
            let (_, &mut least, _) = amounts.select_nth_unstable(KEYS_MAX / 2);
            self.amounts.retain(|_, amount| *amount > least);
        }
    }

    /// The amount of a key, 0 if it is missing.
    pub fn get(&self, key: &[u8]) -> u64 {
        self.amounts.get(key).copied().unwrap_or(0)
    }

    pub fn merge(&mut self, other: &FrequentKeys) {
        other.amounts.iter().for_each(|(key, amount)| self.add(key, *amount));
    }

    /// The keys with the largest amounts.
    pub fn largest(&self, keys_max: usize) -> Vec<(&[u8], u64)> {
        let mut all: Vec<(&[u8], u64)> = self.amounts.iter().map(|(key, amount)| (&key[..], *amount)).collect();
        all.sort_unstable_by_key(|(key, amount)| (Reverse(*amount), *key));
        all.truncate(keys_max);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_keys_are_found_among_many() {
        let mut keys = FrequentKeys::default();
        for number in 0..200_000u32 {
            keys.add(format!("cold{number}").as_bytes(), 64);
            if number % 100 == 0 {
                keys.add(b"hot", 64);
            }
            assert!(keys.amounts.len() < KEYS_MAX);
        }
        assert_eq!(keys.largest(1), [(&b"hot"[..], 128_000)]);
        assert_eq!((keys.get(b"hot"), keys.get(b"cold0")), (128_000, 0));
    }

    #[test]
    fn long_keys_take_no_memory() {
        let mut keys = FrequentKeys::default();
        keys.add(&[b'x'; KEY_LEN_MAX + 1], 1);
        assert_eq!(keys.largest(1), []);
    }
}
