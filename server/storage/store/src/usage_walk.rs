//! Measures what fills a node: entries and bytes by prefix, and the largest keys.
//!
//! A [`UsageWalk`] visits all keys of some stripes in steps of some tens of microseconds. So several threads can share
//! the work, and do other work in between.

use super::hash::KeyPlace;
use super::load_stats::ExpiryTimes;
use super::prefix_stats::{KeyStats, PrefixStats};
use super::store::Store;
use super::stripe::{AccessContext, CacheEntry};
use super::walk::{LINES_PER_LOCK, StoreWalk, WalkCursor};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The number of large keys that are remembered.
pub const LARGEST_MAX: usize = 1000;

/// The location of a large key, in place of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LargeKey {
    /// The memory of the entry, as `MEMORY USAGE` reports it.
    pub bytes: u64,
    /// The physical number of the database.
    db: u16,
    slot: u16,
    hash: u64,
}

/// The result of a walk.
#[derive(Default, Debug)]
pub struct KeyspaceUsage {
    pub prefixes: PrefixStats,
    pub expiries: ExpiryTimes,
    largest: BinaryHeap<Reverse<LargeKey>>,
}

impl KeyspaceUsage {
    fn add(&mut self, store: &Store, entry: CacheEntry<'_>) {
        let (key, bytes) = (entry.key(), entry.memory() as u64);
        let compression_saved = entry.saved_bytes() as u64;
        self.prefixes.add(key, KeyStats { entries: 1, bytes, compression_saved, ..KeyStats::default() });
        if let Some(expiry_ms) = entry.expiry().filter(|_| entry.object().is_none()) {
            self.expiries.add(key, expiry_ms);
        }
        if self.largest.len() < LARGEST_MAX || self.largest.peek().is_some_and(|Reverse(least)| bytes > least.bytes) {
            let KeyPlace { slot, hash } = store.place(key);
            self.offer(LargeKey { bytes, db: entry.db() as u16, slot, hash });
        }
    }

    fn offer(&mut self, key: LargeKey) {
        self.largest.push(Reverse(key));
        if self.largest.len() > LARGEST_MAX {
            self.largest.pop();
        }
    }

    /// Adds the result for other stripes.
    pub fn merge(&mut self, other: KeyspaceUsage) {
        self.prefixes.merge(&other.prefixes);
        self.expiries.merge(other.expiries);
        other.largest.into_iter().for_each(|Reverse(key)| self.offer(key));
    }

    /// The largest keys, the largest first.
    pub fn largest(&self) -> Vec<LargeKey> {
        let mut keys: Vec<LargeKey> = self.largest.iter().map(|Reverse(key)| *key).collect();
        keys.sort_unstable_by(|one, other| other.cmp(one));
        // A walk may visit a record twice while its table grows.
        keys.dedup();
        keys
    }
}

/// A walk over all keys of some stripes.
pub struct UsageWalk {
    walk: StoreWalk<WalkCursor>,
    pub usage: KeyspaceUsage,
}

impl UsageWalk {
    /// One of `parts` walks that share the stripes, numbered from 0.
    pub fn of_part(part: usize, parts: usize) -> UsageWalk {
        UsageWalk { walk: StoreWalk::over(part, parts), usage: KeyspaceUsage::default() }
    }

    /// Visits some keys. Returns whether there are more.
    pub fn step(&mut self, store: &Store, context: AccessContext) -> bool {
        self.walk.advance(store, |stripe, cursor| {
            (0..LINES_PER_LOCK).all(|_| stripe.scan_line(cursor, context, |entry| self.usage.add(store, entry)))
        });
        !self.walk.is_over()
    }
}

impl Store {
    /// Calls `look` with a large key and the logical number of its database, if it still exists.
    pub fn with_large_key<R>(
        &self,
        key: LargeKey,
        context: AccessContext,
        look: impl FnOnce(usize, CacheEntry<'_>) -> R,
    ) -> Option<R> {
        let place = KeyPlace { slot: key.slot, hash: key.hash };
        let db = usize::from(key.db);
        let logical = self.logical(db);
        self.with_stripe(place.stripe(), |stripe| stripe.entry_at(db, place, context).map(|entry| look(logical, entry)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::KeyHasher;
    use crate::{NewValue, StoreOptions};

    const NOW: u64 = 1_700_000_000_000;

    #[test]
    fn walks_over_all_stripes_see_every_key() {
        let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(3));
        let context = store.context(NOW);
        let (mut bytes, mut sizes) = (0, Vec::new());
        for number in 0..20_000usize {
            // Some are in one slot, some in another database, and a few are large.
            let name = if number % 3 == 0 { format!("{{tag}}:{number}") } else { format!("k:{number}") };
            let (key, db) = (store.key(name.as_bytes()), usize::from(number % 5 == 0) * 7);
            let value = vec![b'x'; if number % 1000 == 0 { number } else { number % 50 }];
            let mut keys = store.lock_one(key.place.stripe(), db, context);
            keys.set(key, NewValue::Set(&value), None);
            let memory = keys.entry(key).unwrap().memory() as u64;
            bytes += memory;
            sizes.push((memory, db, name));
        }
        store.swap_databases(7, 2);
        let mut usage = KeyspaceUsage::default();
        for part in 0..3 {
            let mut walk = UsageWalk::of_part(part, 3);
            while walk.step(&store, context) {}
            usage.merge(walk.usage);
        }
        let rows = usage.prefixes.rows();
        let of = |prefix: &str| rows.iter().find(|(name, _)| **name == *prefix.as_bytes()).unwrap().1;
        assert_eq!((of("{tag}:").entries, of("k:").entries, rows.len()), (6667, 13_333, 2));
        assert_eq!(of("{tag}:").bytes + of("k:").bytes, bytes);

        sizes.sort_unstable_by(|one, other| other.cmp(one));
        let found = usage.largest().into_iter().take(15).map(|key| {
            let look = |db, entry: CacheEntry<'_>| (db, String::from_utf8(entry.key().to_vec()).unwrap());
            let (db, name) = store.with_large_key(key, context, look).unwrap();
            (key.bytes, if db == 2 { 7 } else { db }, name)
        });
        assert_eq!(found.collect::<Vec<_>>(), sizes[..15]);
    }
}
