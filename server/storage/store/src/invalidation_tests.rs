//! Compares invalidation by tag and prefix with a simple model: keys disappear at once for clients, and soon from
//! memory.

use super::{ExpiryPlan, Key, LockedKeys, NewValue, Store, StoreOptions, TagCount, TagSelection};
use crate::hash::KeyHasher;
use larder_testing::Random;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

/// The present, as Unix time in milliseconds.
const NOW: u64 = 1_700_000_000_000;

#[derive(Clone, Debug)]
enum InvalidationStep {
    Set { key: u8, tags: Vec<u8>, ttl: Option<u64> },
    Rewrite { key: u8 },
    Tag { key: u8, tag: u8 },
    Remove { key: u8 },
    Rename { from: u8, to: u8 },
    Tagged { tag: u8, soft: bool },
    Prefixed { prefix: String, soft: bool },
    Sweep { stripe: u8 },
    Flush,
}

fn steps() -> impl Strategy<Value = InvalidationStep> {
    let (key, tag) = (|| 0u8..40, || 0u8..4);
    prop_oneof![
        8 => (key(), prop::collection::vec(tag(), 0..3), prop::option::of(1_000u64..5_000))
            .prop_map(|(key, tags, ttl)| InvalidationStep::Set { key, tags, ttl }),
        2 => key().prop_map(|key| InvalidationStep::Rewrite { key }),
        2 => (key(), tag()).prop_map(|(key, tag)| InvalidationStep::Tag { key, tag }),
        2 => key().prop_map(|key| InvalidationStep::Remove { key }),
        2 => (key(), key()).prop_map(|(from, to)| InvalidationStep::Rename { from, to }),
        2 => (tag(), any::<bool>()).prop_map(|(tag, soft)| InvalidationStep::Tagged { tag, soft }),
        2 => ("k[0-3]?", any::<bool>()).prop_map(|(prefix, soft)| InvalidationStep::Prefixed { prefix, soft }),
        4 => any::<u8>().prop_map(|stripe| InvalidationStep::Sweep { stripe }),
        1 => Just(InvalidationStep::Flush),
    ]
}

/// Half of the keys share a hash tag, and so a table.
fn name(key: u8) -> Vec<u8> {
    if key < 20 { format!("k{key}") } else { format!("k{}{{t}}", key % 20) }.into_bytes()
}

#[derive(Clone, Debug, Default)]
struct ModelKey {
    tags: BTreeSet<u8>,
    expires: bool,
    is_stale: bool,
}

/// Counts in the shortest possible steps.
fn count_tagged(store: &Store, tags: &[&[u8]], plan: ExpiryPlan, now_ms: u64) -> u64 {
    let selection = TagSelection { tags, plan, is_served_stale: &|_| true };
    let mut count = TagCount::default();
    while !store.count_tagged(0, &selection, &mut count, 0, store.context(now_ms)) {}
    count.keys
}

struct InvalidationCheck {
    store: Store,
    model: BTreeMap<u8, ModelKey>,
}

impl InvalidationCheck {
    fn with<R>(&self, key: u8, act: impl FnOnce(&mut LockedKeys<'_>, Key<'_>) -> R) -> R {
        let name = name(key);
        let key = self.store.key(&name);
        act(&mut self.store.lock_one(key.place.stripe(), 0, self.store.context(NOW)), key)
    }

    fn plan(soft: bool) -> ExpiryPlan {
        if soft { ExpiryPlan::Stale { at_ms: NOW, keep_ms: 500 } } else { ExpiryPlan::Gone }
    }

    fn declare(&mut self, soft: bool, is_invalidated: impl Fn(u8, &ModelKey) -> bool) {
        self.model.retain(|key, model| soft || !is_invalidated(*key, model));
        self.model
            .iter_mut()
            .filter(|(key, model)| is_invalidated(**key, model))
            .for_each(|(_, model)| model.is_stale = true);
    }

    fn step(&mut self, step: &InvalidationStep) {
        let context = self.store.context(NOW);
        let tag_name = |tag: u8| [b't', tag];
        match step {
            InvalidationStep::Set { key, tags, ttl } => {
                self.with(*key, |keys, key| {
                    keys.set(key, NewValue::Set(b"value"), ttl.map(|ttl| NOW + ttl));
                    let names: Vec<_> = tags.iter().map(|tag| tag_name(*tag)).collect();
                    keys.tag(key, names.iter().map(|name| &name[..]));
                });
                let model = ModelKey { tags: tags.iter().copied().collect(), expires: ttl.is_some(), is_stale: false };
                self.model.insert(*key, model);
            }
            InvalidationStep::Rewrite { key } => {
                let is_live = self.model.get(key).is_some_and(|model| !model.is_stale);
                if is_live {
                    let until = self.with(*key, |keys, key| keys.peek(key).and_then(|entry| entry.expiry()));
                    self.with(*key, |keys, key| keys.rewrite(key, NewValue::Set(b"another value"), until));
                }
            }
            InvalidationStep::Tag { key, tag } => {
                let new = self.with(*key, |keys, key| keys.tag(key, [&tag_name(*tag)[..]].into_iter()));
                let model = self.model.get_mut(key).filter(|model| !model.is_stale);
                assert_eq!(new, model.map(|model| usize::from(model.tags.insert(*tag))), "of key {key}");
            }
            InvalidationStep::Remove { key } => {
                let was_there = self.with(*key, |keys, key| keys.remove(key));
                let model = self.model.remove(key);
                assert_eq!(was_there, model.is_some_and(|model| !model.is_stale), "key {key}");
            }
            InvalidationStep::Rename { from, to } => {
                if let Some(taken) = self.with(*from, |keys, key| keys.take(key)) {
                    self.with(*to, |keys, key| keys.put(key, taken));
                    let model = self.model.remove(from).expect("it was there");
                    self.model.insert(*to, model);
                }
            }
            InvalidationStep::Tagged { tag, soft } => {
                let is_counted = |model: &&ModelKey| model.tags.contains(tag) && !(*soft && model.is_stale);
                let expected = self.model.values().filter(is_counted).count() as u64;
                assert_eq!(count_tagged(&self.store, &[&tag_name(*tag)[..]], Self::plan(*soft), NOW), expected);
                self.store.invalidate_tag(0, &tag_name(*tag), Self::plan(*soft));
                self.declare(*soft, |_, model| model.tags.contains(tag));
            }
            InvalidationStep::Prefixed { prefix, soft } => {
                self.store.invalidate_prefix(0, prefix.as_bytes(), Self::plan(*soft), context);
                self.declare(*soft, |key, _| name(key).starts_with(prefix.as_bytes()));
            }
            InvalidationStep::Sweep { stripe } => drop(self.store.sweep(usize::from(*stripe), context)),
            InvalidationStep::Flush => {
                self.store.flush(0);
                self.model.clear();
            }
        }
    }

    fn check(&self) {
        for key in 0..40 {
            let model = self.model.get(&key).cloned().unwrap_or_default();
            let is_live = self.model.contains_key(&key) && !model.is_stale;
            let looked = self.with(key, |keys, key| keys.entry(key).is_some());
            assert_eq!(looked, is_live, "key {key} as {model:?}, when only looked at");
            let tags: BTreeSet<u8> = self.with(key, |keys, key| keys.tags(key)).iter().map(|tag| tag[1]).collect();
            assert_eq!(tags, if is_live { model.tags } else { BTreeSet::new() }, "tags of key {key}");
        }
    }

    fn check_on_access(&self) {
        for key in 0..40 {
            let model = self.model.get(&key).cloned().unwrap_or_default();
            let is_live = self.model.contains_key(&key) && !model.is_stale;
            let (met, expires) = self.with(key, |keys, key| {
                let entry = keys.peek(key);
                (entry.is_some(), entry.is_some_and(|entry| entry.expiry().is_some()))
            });
            assert_eq!(
                (met, expires),
                (is_live, is_live && model.expires),
                "key {key} as {model:?}, when it is accessed"
            );
            assert_eq!(self.with(key, |keys, key| keys.stale_entry(key).is_some()), model.is_stale, "key {key}, stale");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    #[test]
    fn invalidated_keys_disappear_at_once_and_are_deleted(steps in prop::collection::vec(steps(), 0..120)) {
        let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
        let mut check = InvalidationCheck { store, model: BTreeMap::new() };
        for (number, step) in steps.iter().enumerate() {
            check.step(step);
            check.check();
            if number % 8 == 7 {
                check.check_on_access();
                check.store.each_stripe(|stripe| stripe.check());
            }
        }
        check.store.sweep_all(check.store.context(NOW));
        prop_assert_eq!(check.store.keys(0), check.model.values().filter(|model| !model.is_stale).count());
        check.check_on_access();
        check.store.each_stripe(|stripe| stripe.check());
    }
}

fn set(store: &Store, name: &str, tags: &[&str], expiry: Option<u64>) {
    let key = store.key(name.as_bytes());
    let mut keys = store.lock_one(key.place.stripe(), 0, store.context(NOW));
    keys.set(key, NewValue::Set(b"value"), expiry);
    keys.tag(key, tags.iter().map(|tag| tag.as_bytes()));
}

fn exists(store: &Store, name: &str) -> bool {
    let key = store.key(name.as_bytes());
    store.lock_one(key.place.stripe(), 0, store.context(NOW)).entry(key).is_some()
}

fn clear(store: &Store, prefix: &str) {
    store.invalidate_prefix(0, prefix.as_bytes(), ExpiryPlan::Gone, store.context(NOW));
}

fn seeded_store() -> Store {
    Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1))
}

#[test]
fn a_burst_of_prefixes_takes_bounded_work_and_memory() {
    const KEYS: usize = 50_000;
    let store = seeded_store();
    (0..KEYS).for_each(|n| set(&store, &format!("old:{n}"), &[], None));
    clear(&store, "old:");
    set(&store, "old:7", &[], None);
    let mut left = store.keys(0);
    for n in 0..10_000 {
        clear(&store, &format!("other:{n}"));
        // Each record that a sweep examines is deleted, so this counts the work.
        let now = store.keys(0);
        assert!(left - now <= 256, "call {n} deleted {} keys", left - now);
        assert!(store.pending_prefixes.count() <= 3000, "after call {n}");
        left = now;
    }
    assert!(left == 1 && exists(&store, "old:7"));
    assert_eq!(store.used_bytes(), store.totals().used_bytes as u64);
    store.sweep_all(store.context(NOW));
    assert_eq!((store.pending_prefixes.count(), store.pending_prefixes.bytes()), (0, 0));
}

#[test]
fn a_stream_of_prefixes_does_not_keep_the_sweep_in_one_stripe() {
    let store = seeded_store();
    (0..1000).for_each(|n| set(&store, &format!("{{t}}{n}"), &[], None));
    let number = store.key(b"{t}").place.stripe();
    let has_moved_on = (0..100).any(|_| {
        clear(&store, "other");
        !store.sweep(number, store.context(NOW))
    });
    assert!(has_moved_on);
}

/// All keys share a stripe, so a pass takes many steps, with writes and invalidations between them.
#[test]
fn prefixes_match_the_model_in_the_middle_of_a_pass() {
    for seed in 0..10 {
        let mut random = Random::new(seed);
        let store = seeded_store();
        let names: Vec<String> = (0..600).map(|n| format!("{n}{{t}}")).collect();
        let number = store.key(b"{t}").place.stripe();
        let mut model: BTreeSet<&str> = BTreeSet::new();
        for step in 0..4000 {
            match random.below(20) {
                0 => {
                    let prefix = random.below(120).to_string();
                    clear(&store, &prefix);
                    model.retain(|name| !name.starts_with(&prefix));
                }
                1 | 2 => _ = store.sweep(number, store.context(NOW)),
                _ => {
                    let name = names[random.below(names.len())].as_str();
                    set(&store, name, &[], None);
                    model.insert(name);
                }
            }
            if step % 50 == 0 {
                for name in &names {
                    assert_eq!(exists(&store, name), model.contains(name.as_str()), "seed {seed}, step {step}, {name}");
                }
            }
        }
        let mut passes = 0;
        while !store.sweep_some(&mut passes, 1, store.context(NOW)) {}
        assert_eq!(store.keys(0), model.len(), "seed {seed}");
    }
}

#[test]
fn keys_are_counted_without_a_sweep_unless_some_are_invalidated() {
    let store = seeded_store();
    for name in ["a:1", "a:2", "b:1"] {
        set(&store, name, &[], None);
    }
    assert_eq!(store.keys_if_swept(0), Some(3));
    store.invalidate_prefix(0, b"a:", ExpiryPlan::Gone, store.context(NOW));
    assert_eq!(store.keys_if_swept(0), None);
    store.sweep_all(store.context(NOW));
    assert_eq!(store.keys_if_swept(0), Some(1));
}

#[test]
fn a_large_tag_in_one_stripe_is_counted_in_steps() {
    let store = seeded_store();
    for n in 0..10_000 {
        let tags: &[&str] = if n % 2 == 0 { &["all", "even"] } else { &["all"] };
        set(&store, &format!("{}:{n}{{t}}", n % 10), tags, (n % 10 == 1).then_some(NOW + 1000));
    }
    let all: &[u8] = b"all";
    let even: &[u8] = b"even";
    let first_step = |tags: &[&[u8]]| {
        let selection = TagSelection { tags, plan: ExpiryPlan::Gone, is_served_stale: &|_| true };
        store.count_tagged(0, &selection, &mut TagCount::default(), 0, store.context(NOW))
    };
    assert!(first_step(&[all]), "no key can be gone, so none is examined");
    assert!(!first_step(&[all, even]));
    assert_eq!(count_tagged(&store, &[all, even], ExpiryPlan::Gone, NOW), 10_000);
    assert_eq!(count_tagged(&store, &[all], ExpiryPlan::Gone, NOW + 2000), 9000);
    store.invalidate_tag(0, even, ExpiryPlan::Gone);
    clear(&store, "3:");
    assert_eq!(count_tagged(&store, &[all], ExpiryPlan::Gone, NOW + 2000), 3000);
}

#[test]
fn a_read_that_makes_a_value_stale_is_accounted() {
    let mut check = InvalidationCheck { store: Store::new(StoreOptions::default()), model: BTreeMap::new() };
    check.step(&InvalidationStep::Set { key: 1, tags: vec![0], ttl: None });
    check.step(&InvalidationStep::Tagged { tag: 0, soft: true });
    assert!(check.with(1, |keys, key| keys.peek(key).is_none()));
    let accounted = check.store.used_bytes();
    // Each visit brings the accounting up to date.
    check.store.each_stripe(|_| {});
    assert_eq!(accounted, check.store.used_bytes());
}
