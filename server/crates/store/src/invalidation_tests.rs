//! Compares invalidation by tag and prefix with a simple model: keys disappear at once for clients, and soon from
//! memory.

use super::{ExpiryPlan, Key, LockedKeys, NewValue, Store, StoreOptions};
use crate::hash::KeyHasher;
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
