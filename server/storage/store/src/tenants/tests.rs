//! Compares the usage of tenants with a simple model, and checks that none exceeds its quota.

mod changes;

use super::super::hash::KeyHasher;
use super::super::{DATABASES_MAX, Eviction, Key, LockedKeys, NewValue, StoreOptions};
use super::*;
use larder_base::cache_meta::CacheMeta;
use larder_types::hash::{self, ExpiryUpdate, Hash};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// The present, as Unix time in milliseconds.
const NOW: u64 = 1_700_000_000_000;

fn store(eviction: Eviction) -> Store {
    Store::with_hasher(StoreOptions { eviction, ..StoreOptions::default() }, KeyHasher::seeded(1))
}

fn with<R>(store: &Store, db: usize, name: &str, act: impl FnOnce(&mut LockedKeys<'_>, Key<'_>) -> R) -> R {
    let key = store.key(name.as_bytes());
    act(&mut store.lock_one(key.place.stripe(), db, store.context(NOW)), key)
}

fn set(store: &Store, name: &str, len: usize) {
    with(store, 0, name, |keys, key| keys.set(key, NewValue::Set(&vec![b'v'; len]), None));
}

fn tenants(all: &[(&str, u64, u64)]) -> Vec<(Box<[u8]>, TenantLimits)> {
    let one = |(prefix, keys_max, bytes_max): &(&str, u64, u64)| {
        (prefix.as_bytes().into(), TenantLimits { keys_max: *keys_max, bytes_max: *bytes_max, retention: None })
    };
    all.iter().map(one).collect()
}

fn held(store: &Store, prefix: &str) -> TenantUsage {
    store.tenant_usage()[prefix.as_bytes()]
}

fn sweep(store: &Store) {
    store.sweep_all(store.context(NOW));
    store.each_stripe(|stripe| stripe.check());
}

#[derive(Clone, Debug)]
enum TenantStep {
    Set { db: usize, key: u8, len: usize, ttl: Option<u64> },
    Append { db: usize, key: u8 },
    Field { db: usize, key: u8, field: u8 },
    Absent { db: usize, key: u8 },
    Expire { db: usize, key: u8, ttl: Option<u64> },
    Remove { db: usize, key: u8 },
    Tenants { choice: usize },
    Sweep { stripe: usize },
    Flush { db: usize },
    FlushAll,
}

const CHOICES: [&[(&str, u64, u64)]; 4] = [
    &[],
    &[("", 0, 0), ("k1", 0, 0)],
    &[("k", 7, 0), ("k2", 0, 0), ("k{t}", 0, 3000)],
    &[("k", 9, 0), ("k2", 0, 0), ("k{t}", 0, 900)],
];

/// The databases that the steps use.
const DATABASES: [usize; 2] = [0, DATABASES_MAX - 1];

fn steps() -> impl Strategy<Value = TenantStep> {
    let (db, key, ttl) =
        (|| prop::sample::select(DATABASES.to_vec()), || 0u8..60, || prop::option::of(1_000u64..5_000));
    prop_oneof![
        12 => (db(), key(), prop_oneof![0usize..40, 1_900usize..9_000], ttl()).prop_map(|(db, key, len, ttl)| TenantStep::Set { db, key, len, ttl }),
        3 => (db(), key()).prop_map(|(db, key)| TenantStep::Append { db, key }),
        3 => (db(), key(), any::<u8>()).prop_map(|(db, key, field)| TenantStep::Field { db, key, field }),
        2 => (db(), key()).prop_map(|(db, key)| TenantStep::Absent { db, key }),
        2 => (db(), key(), ttl()).prop_map(|(db, key, ttl)| TenantStep::Expire { db, key, ttl }),
        4 => (db(), key()).prop_map(|(db, key)| TenantStep::Remove { db, key }),
        2 => (0..CHOICES.len()).prop_map(|choice| TenantStep::Tenants { choice }),
        4 => (0..STRIPES).prop_map(|stripe| TenantStep::Sweep { stripe }),
        1 => db().prop_map(|db| TenantStep::Flush { db }),
        1 => Just(TenantStep::FlushAll),
    ]
}

/// Half of the keys share a hash tag, and so a table.
fn name(key: u8) -> String {
    if key < 30 { format!("k{key}") } else { format!("k{{t}}{key}") }
}

fn run(store: &Store, step: &TenantStep) {
    match step {
        TenantStep::Set { db, key, len, ttl } => with(store, *db, &name(*key), |keys, key| {
            keys.set(key, NewValue::Set(&vec![b'v'; *len]), ttl.map(|ttl| NOW + ttl));
        }),
        TenantStep::Append { db, key } => with(store, *db, &name(*key), |keys, key| {
            if keys.entry(key).is_some_and(|entry| entry.object().is_none()) {
                keys.edit(key, 5_000, &|_| (), |bytes| bytes[0] = b'w');
            }
        }),
        TenantStep::Field { db, key, field } => with(store, *db, &name(*key), |keys, key| {
            if let Ok(mut fields) = keys.open_or_new::<Hash>(key) {
                fields.set(
                    &[*field],
                    &vec![b'v'; usize::from(*field)],
                    ExpiryUpdate::Clear,
                    &hash::HashLimits { entries_max: 8, value_max: 64 },
                );
            }
        }),
        TenantStep::Absent { db, key } => with(store, *db, &name(*key), |keys, key| {
            keys.set(key, NewValue::Set(b"(none)"), Some(NOW + 1_000));
            keys.set_cache_meta(key, CacheMeta::negative());
        }),
        TenantStep::Expire { db, key, ttl } => with(store, *db, &name(*key), |keys, key| {
            keys.set_expiry(key, ttl.map(|ttl| NOW + ttl));
        }),
        TenantStep::Remove { db, key } => with(store, *db, &name(*key), |keys, key| {
            keys.remove(key);
        }),
        TenantStep::Tenants { choice } => store.set_tenants(&tenants(CHOICES[*choice])),
        TenantStep::Sweep { stripe } => drop(store.sweep(*stripe, store.context(NOW))),
        TenantStep::Flush { db } => store.flush(*db),
        TenantStep::FlushAll => store.flush_all(),
    }
}

/// The keys and bytes of each tenant, from a look at all keys.
fn usage_by_scan(store: &Store, choice: usize) -> BTreeMap<&'static [u8], (u64, u64)> {
    let prefixes = CHOICES[choice].iter().map(|(prefix, ..)| prefix.as_bytes());
    let mut all = BTreeMap::new();
    for db in DATABASES {
        store.each_stripe(|stripe| {
            stripe.each(db, store.context(NOW), |entry| {
                let longest =
                    prefixes.clone().filter(|prefix| entry.key().starts_with(prefix)).max_by_key(|prefix| prefix.len());
                if let Some(prefix) = longest {
                    let (keys, bytes) = all.entry(prefix).or_insert((0, 0));
                    (*keys, *bytes) = (*keys + 1, *bytes + entry.memory() as u64);
                }
            });
        });
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    #[test]
    fn the_usage_of_tenants_is_exact(
        steps in prop::collection::vec(steps(), 0..150),
        eviction in prop::sample::select(&Eviction::ALL[..]),
    ) {
        let store = store(eviction);
        let mut choice = 0;
        for (number, step) in steps.iter().enumerate() {
            run(&store, step);
            if let TenantStep::Tenants { choice: now } = step {
                choice = *now;
            }
            if number % 8 == 7 {
                store.each_stripe(|stripe| stripe.check());
            }
        }
        sweep(&store);
        let held: BTreeMap<_, _> = store.tenant_usage().into_iter().filter(|(_, held)| held.keys > 0).collect();
        let held: BTreeMap<_, _> = held.iter().map(|(prefix, held)| (&**prefix, (held.keys, held.bytes))).collect();
        prop_assert_eq!(&held, &usage_by_scan(&store, choice));
        for (prefix, keys_max, bytes_max) in CHOICES[choice] {
            let (keys, bytes) = held.get(prefix.as_bytes()).copied().unwrap_or_default();
            prop_assert!(*keys_max == 0 || keys <= *keys_max, "{keys} keys of '{prefix}'");
            prop_assert!(*bytes_max == 0 || bytes <= *bytes_max, "{bytes} bytes of '{prefix}'");
        }
    }
}

#[test]
fn a_tenant_stays_within_its_quota_at_its_own_expense() {
    for eviction in Eviction::ALL {
        let store = store(eviction);
        store.set_tenants(&tenants(&[("a:", 100, 0), ("b:", 0, 0)]));
        (0..500).for_each(|n| set(&store, &format!("b:{n}"), 10));
        for n in 0..5_000 {
            set(&store, &format!("a:{n}"), 10);
            with(&store, 0, "a:0", |keys, key| keys.get(key).is_some());
            let keys = store.keys(0);
            assert!(keys <= 600, "{keys} keys with {}", eviction.name());
        }
        let (a, b) = (held(&store, "a:"), held(&store, "b:"));
        assert_eq!((a.keys, a.evicted, b.keys, b.evicted), (100, 4_900, 500, 0), "{}", eviction.name());
        sweep(&store);
    }
}

#[test]
fn an_expiry_counts_alike_whether_it_comes_with_its_value_or_later() {
    let store = store(Eviction::AllkeysLarder);
    store.set_tenants(&tenants(&[("a:", 0, 0), ("b:", 0, 0)]));
    let value = || NewValue::SetAt(b"v", crate::WriteTime::at(NOW));
    for (first, last) in [(None, Some(NOW + 1000)), (Some(NOW + 1000), None)] {
        with(&store, 0, "a:1", |keys, key| keys.set(key, value(), last));
        with(&store, 0, "b:1", |keys, key| keys.set(key, value(), first));
        with(&store, 0, "b:1", |keys, key| keys.set_expiry(key, last));
        assert_eq!(held(&store, "a:").bytes, held(&store, "b:").bytes);
    }
}

#[test]
fn a_value_larger_than_the_quota_is_not_kept() {
    let store = store(Eviction::AllkeysLarder);
    store.set_tenants(&tenants(&[("a:", 0, 10_000)]));
    set(&store, "a:small", 100);
    set(&store, "a:large", 20_000);
    assert!(held(&store, "a:").bytes < 10_000);
    set(&store, "a:other", 100);
    assert!(with(&store, 0, "a:other", |keys, key| keys.entry(key).is_some()));
}

#[test]
fn a_smaller_quota_is_enforced_in_the_background() {
    let store = store(Eviction::AllkeysLarder);
    (0..5_000).for_each(|n| set(&store, &format!("a:{n}"), 10));
    store.set_tenants(&tenants(&[("a:", 3_000, 0)]));
    sweep(&store);
    assert_eq!(held(&store, "a:").keys, 3_000);
    store.set_tenants(&tenants(&[("a:", 1_000, 0)]));
    sweep(&store);
    assert_eq!(held(&store, "a:").keys, 1_000);
    store.set_tenants(&tenants(&[("a:", 0, 0), ("b:", 0, 0)]));
    sweep(&store);
    let held = held(&store, "a:");
    assert_eq!((held.keys, held.evicted), (1_000, 4_000), "the counters survive");
}

/// The hit ratio of Zipf-distributed requests, with a quota for a tenth of the keys.
#[test]
fn popular_keys_stay_within_a_quota() {
    let store = store(Eviction::AllkeysLarder);
    store.set_tenants(&tenants(&[("a:", 1_000, 0)]));
    let (mut hits, mut seed) = (0, 7u64);
    for round in 0..200_000 {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let share = (seed >> 11) as f64 / (1u64 << 53) as f64;
        // The inverse of the distribution function for an exponent of 1.
        let name = format!("a:{}", 10_000f64.powf(share) as u64);
        let found = with(&store, 0, &name, |keys, key| keys.get(key).is_some());
        hits += u32::from(found && round >= 100_000);
        if !found {
            set(&store, &name, 10);
        }
    }
    // With perfect knowledge of the popularity, it would be 0.75.
    assert!(hits > 66_000, "{hits} of 100,000");
}
