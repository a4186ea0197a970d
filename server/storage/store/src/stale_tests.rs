//! Compares values that may be served stale with a simple model: they are hidden when they expire, and deleted after
//! their grace period.

use super::{NewValue, Store, StoreOptions};
use crate::hash::KeyHasher;
use larder_base::cache_meta::CacheMeta;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// The start, as Unix time in milliseconds.
const START: u64 = 1_700_000_000_000;

/// The longest delay of a deletion: two buckets of the wheel.
const LATE: u64 = 256;

#[derive(Clone, Debug)]
enum StaleStep {
    Set { key: u8, ttl: u64, grace: u64 },
    Expire { key: u8, ttl: u64 },
    Remove { key: u8 },
    Pass { ms: u64 },
}

fn steps() -> impl Strategy<Value = StaleStep> {
    let key = || 0u8..40;
    prop_oneof![
        4 => (key(), 1u64..3_000, prop_oneof![Just(0u64), 1u64..5_000, Just(60_000)])
            .prop_map(|(key, ttl, grace)| StaleStep::Set { key, ttl, grace }),
        1 => (key(), 1u64..3_000).prop_map(|(key, ttl)| StaleStep::Expire { key, ttl }),
        1 => key().prop_map(|key| StaleStep::Remove { key }),
        3 => (1u64..2_000).prop_map(|ms| StaleStep::Pass { ms }),
    ]
}

/// When a key expires, and when it is deleted.
type Times = (u64, u64);

struct StaleCheck {
    store: Store,
    model: BTreeMap<u8, Times>,
    now: u64,
}

impl StaleCheck {
    fn key(number: u8) -> Vec<u8> {
        format!("key:{number}").into_bytes()
    }

    fn step(&mut self, step: &StaleStep) {
        let context = self.store.context(self.now);
        let with = |key: u8, act: &mut dyn FnMut(&mut super::LockedKeys<'_>, super::Key<'_>)| {
            let name = Self::key(key);
            let key = self.store.key(&name);
            act(&mut self.store.lock_one(key.place.stripe(), 0, context), key);
        };
        match *step {
            StaleStep::Set { key, ttl, grace } => {
                let (until, keep) = (self.now + ttl, CacheMeta::new(grace, 0));
                with(key, &mut |keys, key| {
                    keys.set(key, NewValue::Set(b"value"), Some(until));
                    keys.set_cache_meta(key, keep);
                });
                self.model.insert(key, (until, until + keep.grace_ms()));
            }
            StaleStep::Expire { key, ttl } => {
                let until = self.now + ttl;
                with(key, &mut |keys, key| {
                    keys.set_expiry(key, Some(until));
                });
                if let Some(times) = self.model.get_mut(&key).filter(|(expiry, _)| *expiry > self.now) {
                    *times = (until, until);
                }
            }
            StaleStep::Remove { key } => {
                with(key, &mut |keys, key| {
                    keys.remove(key);
                });
                self.model.remove(&key);
            }
            StaleStep::Pass { ms } => {
                self.now += ms;
                let context = self.store.context(self.now);
                self.store.stripes().for_each(|stripe| while self.store.expire(stripe, context, 64) {});
            }
        }
    }

    fn records(&self) -> usize {
        let mut records = 0;
        self.store.each_stripe(|stripe| records += stripe.keys(0));
        records
    }

    fn check(&self) {
        let context = self.store.context(self.now);
        for number in 0..40 {
            let name = Self::key(number);
            let key = self.store.key(&name);
            let mut keys = self.store.lock_one(key.place.stripe(), 0, context);
            let times = self.model.get(&number).copied();
            let expected = times
                .map_or((false, false), |(expiry, gone)| (self.now < expiry, expiry <= self.now && self.now < gone));
            let is_stale = keys.stale_entry(key).is_some();
            assert_eq!((keys.peek(key).is_some(), is_stale), expected, "key {number} with {times:?} at {}", self.now);
        }
        let count = |late: u64, when: fn(&Times) -> u64| {
            self.model.values().filter(|times| self.now < when(times) + late).count()
        };
        let held = self.records();
        let (there, late) = (count(0, |times| times.1), count(LATE, |times| times.1));
        assert!((there..=late).contains(&held), "{held} records instead of {there} to {late}");
        let keys = self.store.keys(0);
        let (there, late) = (count(0, |times| times.0), count(LATE, |times| times.0));
        assert!((there..=late).contains(&keys), "{keys} keys instead of {there} to {late}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn expired_values_are_hidden_and_deleted_after_their_grace_period(steps in prop::collection::vec(steps(), 0..200)) {
        let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
        let mut check = StaleCheck { store, model: BTreeMap::new(), now: START };
        for step in &steps {
            check.step(step);
            check.check();
        }
        check.step(&StaleStep::Pass { ms: 70_000 });
        prop_assert_eq!((check.store.keys(0), check.records()), (0, 0));
    }
}
