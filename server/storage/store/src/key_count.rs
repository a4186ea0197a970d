//! `DBSIZE` without a visit to each stripe, and without a counter that all inserts write.
//!
//! The store remembers the last count of each stripe, for the database that was asked for last. A stripe remembers its own,
//! too, and reports the first change of it. So the next call visits only those that have reported.

use super::hash::STRIPES;
use super::lock::ones;
use super::store::Store;
use super::stripe::Stripe;
use larder_base::cache_line::OwnLine;
use parking_lot::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};

#[derive(Default)]
pub(super) struct KeyCount {
    /// A bit for each stripe that has changed since it was counted.
    changed: OwnLine<[AtomicU64; STRIPES / 64]>,
    last: Mutex<Option<Box<LastCount>>>,
}

struct LastCount {
    db: usize,
    by_stripe: [usize; STRIPES],
    sum: usize,
}

/// The count that the store has of a stripe.
#[derive(Clone, Copy)]
pub(super) struct CountedKeys {
    db: u32,
    keys: u32,
}

impl KeyCount {
    /// Reports a stripe if its count is out of date. The caller holds its lock.
    #[inline]
    pub fn check(&self, stripe: &mut Stripe) {
        if let Some(CountedKeys { db, keys }) = stripe.counted
            && swept_keys(stripe, db as usize) != Some(keys as usize)
        {
            stripe.counted = None;
            self.changed[usize::from(stripe.number) / 64].fetch_or(1 << (stripe.number % 64), Release);
        }
    }
}

/// The keys of a database, unless a sweep may still change their number.
fn swept_keys(stripe: &Stripe, db: usize) -> Option<usize> {
    (!stripe.needs_sweep()).then(|| stripe.visible_keys(db))
}

impl Store {
    /// Like [`Store::keys`], but `None` if [`Store::sweep`] has anything to do, which may change the number.
    pub fn keys_if_swept(&self, db: usize) -> Option<usize> {
        if self.pending_prefixes.has_completed() {
            return None;
        }
        let db = self.database(db);
        // The holder may be this thread, which serves other connections while it waits for a stripe.
        let Some(mut guard) = self.key_count.last.try_lock() else {
            return (0..STRIPES).map(|number| self.read_stripe(number, |stripe| swept_keys(stripe, db))).sum();
        };
        let take = |word: &AtomicU64| if word.load(Acquire) == 0 { 0 } else { word.swap(0, Acquire) };
        let changed = self.key_count.changed.each_ref().map(take);
        // An early return leaves no count, so that the next call starts over.
        let (mut last, changed) = match guard.take().filter(|last| last.db == db) {
            Some(last) => (last, changed),
            None => (Box::new(LastCount { db, by_stripe: [0; STRIPES], sum: 0 }), [u64::MAX; STRIPES / 64]),
        };
        for number in ones(changed) {
            let keys = self.with_stripe(number, |stripe| {
                let keys = swept_keys(stripe, db)?;
                stripe.counted = Some(CountedKeys { db: db as u32, keys: keys as u32 });
                Some(keys)
            })?;
            last.sum = last.sum + keys - std::mem::replace(&mut last.by_stripe[number], keys);
        }
        Some(guard.insert(last).sum)
    }
}

#[cfg(test)]
mod tests {
    use crate::{NewValue, Store, StoreOptions};
    use larder_testing::Random;

    #[test]
    fn the_count_follows_every_kind_of_change() {
        let store = Store::new(StoreOptions::default());
        let mut random = Random::new(1);
        for now_ms in 1..20_000 {
            let name = format!("key:{}", random.below(600));
            let key = store.key(name.as_bytes());
            let context = store.context(now_ms);
            let db = [0, 0, 1, 900][random.below(4)];
            let keys = || store.lock_one(key.place.stripe(), db, context);
            match random.below(400) {
                0 => store.flush(db),
                1 => store.swap_databases(0, db),
                2 if random.once_in(10) => store.flush_all(),
                3..10 => store.stripes().for_each(|number| _ = store.expire(number, context, 100)),
                10..100 => _ = keys().get(key),
                100..170 => _ = keys().remove(key),
                _ => keys().set(key, NewValue::Set(b"value"), random.once_in(2).then_some(now_ms + 300)),
            }
            let asked = if random.once_in(200) { db } else { 0 };
            if random.once_in(5) {
                assert_eq!(store.keys_if_swept(asked), Some(store.keys(asked)), "at {now_ms}");
            }
        }
    }
}
