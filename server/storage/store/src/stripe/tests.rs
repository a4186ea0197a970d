//! Tests of the queues and the wheel of a stripe, while its tables grow and split.

use super::super::policy::Eviction;
use super::super::record::NewValue;
use super::super::store::{Store, StoreOptions};
use super::*;
use larder_types::hash::{ExpiryUpdate, Hash, HashLimits};

#[test]
fn queues_count_the_remaining_records() {
    let store =
        Store::with_hasher(StoreOptions { memory_max: 12 << 20, ..StoreOptions::default() }, KeyHasher::seeded(1));
    let context = store.context(1);
    for n in 0..60_000u32 {
        let (name, value) = (n.to_string(), vec![b'x'; 300 + n as usize % 400]);
        let key = store.key(name.as_bytes());
        store.lock_one(key.place.stripe(), 0, context).set(key, NewValue::Set(&value), None);
    }
    assert!(store.totals().counters.evicted > 20_000);
    store.each_stripe(|stripe| assert_eq!(stripe.queues.len(), stripe.keys(0)));
}

#[test]
fn evictions_reach_every_record_though_its_table_has_split_since() {
    for count in [600, 1_250, 1_400, 2_000, 3_000] {
        let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
        for n in 0..count {
            let name = format!("{{tag}}{n}");
            let key = store.key(name.as_bytes());
            store.lock_one(key.place.stripe(), n % 2, store.context(1)).set(key, NewValue::Set(b"value"), None);
        }
        store.each_stripe(|stripe| assert_eq!(stripe.drain_by_queues(), 0, "of {count} keys"));
    }
}

#[test]
fn evictions_reach_a_key_of_two_databases_in_one_of_which_its_table_has_split() {
    for first in [0, 1] {
        let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
        for n in 0..4_000 {
            let name = format!("{{tag}}{n}");
            let key = store.key(name.as_bytes());
            let databases = [first, 1 - first].into_iter().filter(|&db| db == 0 || n % 4 == 3);
            for db in databases {
                store.lock_one(key.place.stripe(), db, store.context(1)).set(key, NewValue::Set(b"value"), None);
            }
        }
        store.each_stripe(|stripe| stripe.check());
        store.each_stripe(|stripe| assert_eq!(stripe.drain_by_queues(), 0, "database {first} first"));
    }
}

#[test]
fn outdated_entries_of_a_split_table_cost_little() {
    let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
    let context = store.context(1);
    for n in 0..50_000 {
        let name = format!("{{tag}}{n}");
        let key = store.key(name.as_bytes());
        store.lock_one(key.place.stripe(), 0, context).set(key, NewValue::Set(b"value"), Some(1_000));
    }
    let number = store.key(b"{tag}").place.stripe();
    let later = store.context(5_000);
    let mut steps = 0;
    let mut keys = store.keys(0);
    while store.expire(number, later, 64) {
        steps += 1;
        assert!(keys - store.keys(0) <= 80, "a step took {} keys", keys - store.keys(0));
        keys = store.keys(0);
    }
    assert_eq!(store.keys(0), 0, "after {steps} steps");
}

#[test]
fn a_new_collection_is_queued_once_and_has_no_hit() {
    const LIMITS: HashLimits = HashLimits { entries_max: 8, value_max: 64 };
    let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
    let context = store.context(1);
    for n in 0..2_000 {
        let name = n.to_string();
        let key = store.key(name.as_bytes());
        let mut keys = store.lock_one(key.place.stripe(), 0, context);
        keys.open_or_new::<Hash>(key).unwrap().set(b"field", &vec![b'x'; n % 500], ExpiryUpdate::Clear, &LIMITS);
        assert_eq!(record::header(keys.entry(key).unwrap().address()).policy().hits(), 0);
    }
    store.each_stripe(|stripe| assert_eq!(stripe.queues.entries(), stripe.keys(0)));
    store.each_stripe(|stripe| assert_eq!(stripe.drain_by_queues(), 0));
}

#[test]
fn all_keys_of_a_table_are_sampled_equally_often() {
    let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
    for n in 0..60 {
        let name = format!("{{tag}}{n}");
        let key = store.key(name.as_bytes());
        store.lock_one(key.place.stripe(), 0, store.context(1)).set(key, NewValue::Set(b"value"), None);
    }
    let mut counts = std::collections::BTreeMap::new();
    store.with_stripe(store.key(b"{tag}").place.stripe(), |stripe| {
        let table = stripe.random_table(0, 0).unwrap();
        (0..200_000).for_each(|_| table.sample_line(lfu::random(), |found| *counts.entry(found).or_insert(0) += 1));
    });
    assert_eq!(counts.len(), 60);
    assert!(counts.values().max().unwrap() * 8 < counts.values().min().unwrap() * 9, "{counts:?}");
}

#[test]
fn the_mean_ttl_finds_a_single_key() {
    let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
    let key = store.key(b"only");
    store.lock_one(key.place.stripe(), 0, store.context(1)).set(key, NewValue::Set(b"value"), Some(5_000));
    assert_eq!([(); 20].map(|()| store.mean_ttl_ms(0, 1_000)), [4_000; 20]);
}

/// A node of a large cluster has few stripes with keys, as has one whose keys share hash tags.
#[test]
fn new_keys_displace_old_ones_in_other_stripes() {
    for eviction in [Eviction::AllkeysLarder, Eviction::AllkeysLru] {
        for old in ["", "{old}"] {
            let options = StoreOptions { memory_max: 12 << 20, eviction, ..StoreOptions::default() };
            let store = Store::with_hasher(options, KeyHasher::seeded(1));
            let set = |db, name: String, now_ms| {
                let key = store.key(name.as_bytes());
                store.lock_one(key.place.stripe(), db, store.context(now_ms)).set(
                    key,
                    NewValue::Set(&[b'x'; 500]),
                    None,
                );
            };
            (0..16_000).for_each(|n| set(0, format!("{old}{n}"), 1));
            assert_eq!(store.totals().counters.evicted, 0);
            (0..50_000).for_each(|n| set(1, format!("{{new}}{n}"), 60_000 + n));
            assert!(store.keys(0) < 1_600, "{eviction:?}: {} keys '{old}' are left", store.keys(0));
        }
    }
}
