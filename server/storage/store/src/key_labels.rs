//! The metadata of a key: tags, and the flags and CAS value of memcached clients.

use super::key_tags::{KeyId, KeyIdMap, TagList};
use super::locked_keys::LockedKeys;
use super::stripe::Key;

/// The labels that go with a value when it is saved, copied or moved. The CAS value is not among them, as it identifies
/// the state of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyLabels {
    pub tags: TagList,
    /// The flags that memcached clients store with a value. Those of other clients are 0.
    pub flags: u32,
}

impl KeyLabels {
    /// No labels, as most keys have.
    pub const NONE: &'static KeyLabels = &KeyLabels { tags: Vec::new(), flags: 0 };

    pub fn is_empty(&self) -> bool {
        self.tags.is_empty() && self.flags == 0
    }
}

/// The metadata of one key for memcached clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemcachedMeta {
    pub flags: u32,
    /// Identifies the present state of the key. 0 if no client has asked for it since the last change.
    pub cas: u64,
}

/// The keys of a stripe with flags or a CAS value. Others take no memory for them.
#[derive(Default)]
pub struct MemcachedKeys {
    keys: KeyIdMap<MemcachedMeta>,
    /// How many of them have a CAS value.
    with_cas: usize,
}

impl MemcachedKeys {
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn has_cas(&self) -> bool {
        self.with_cas > 0
    }

    /// Heap bytes.
    pub fn bytes(&self) -> usize {
        // A hash map has a control byte for each place, and fills at most seven of eight places.
        self.keys.capacity() * 8 / 7 * (size_of::<(KeyId, MemcachedMeta)>() + 1)
    }

    pub fn get(&self, key: KeyId) -> MemcachedMeta {
        self.keys.get(&key).copied().unwrap_or_default()
    }

    /// Stores the metadata of a key, or removes it if it is the default.
    pub fn set(&mut self, key: KeyId, meta: MemcachedMeta) {
        let old = match meta == MemcachedMeta::default() {
            true => self.keys.remove(&key),
            false => self.keys.insert(key, meta),
        };
        self.with_cas += usize::from(meta.cas != 0);
        self.with_cas -= usize::from(old.is_some_and(|old| old.cas != 0));
        if self.keys.is_empty() && self.keys.capacity() > 0 {
            self.keys = KeyIdMap::default();
        }
    }
}

impl LockedKeys<'_> {
    /// The tags and flags of a key; none if it does not exist.
    pub fn labels(&self, key: Key<'_>) -> KeyLabels {
        let is_there = self.entry(key).is_some();
        if is_there { self.labels_of_existing(key) } else { KeyLabels::default() }
    }

    /// Like [`LockedKeys::labels`], without a look-up of the key.
    pub fn labels_of_existing(&self, key: Key<'_>) -> KeyLabels {
        self.held.stripe(key.place.stripe()).labels_of(self.db, key.place)
    }

    /// The flags and the CAS value of a key. The CAS value is 0 if no client has asked for it since the last change.
    pub fn memcached_meta(&self, key: Key<'_>) -> MemcachedMeta {
        self.held.stripe(key.place.stripe()).memcached_meta(self.db, key.place)
    }

    /// Stores the flags and the CAS value of an existing key. The next change of the key removes the CAS value, and a new
    /// value removes both.
    pub fn set_memcached_meta(&mut self, key: Key<'_>, meta: MemcachedMeta) {
        self.wrote = true;
        let db = self.db;
        self.held.stripe_mut(key.place.stripe()).set_memcached_meta(db, key, meta);
    }
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::{EncodedRecords, RecordView, SnapshotEncoder};
    use super::super::{ExpiryPlan, NewValue, Store, StoreOptions, StripeSet};
    use super::*;
    use larder_testing::Random;
    use std::collections::HashMap;

    /// Random commands on few keys, compared with a map.
    #[test]
    fn metadata_follows_its_key() {
        for seed in 0..20 {
            let mut random = Random::new(seed);
            let store = Store::new(StoreOptions::default());
            let names: Vec<String> = (0..12).map(|number| format!("key:{number}")).collect();
            let mut model: HashMap<&str, MemcachedMeta> = HashMap::new();
            let mut last = 0;
            for _ in 0..2000 {
                let (name, other) = (names[random.below(12)].as_str(), names[random.below(12)].as_str());
                let (key, to) = (store.key(name.as_bytes()), store.key(other.as_bytes()));
                let mut stripes = StripeSet::NONE;
                stripes.add(key.place.stripe());
                stripes.add(to.place.stripe());
                let mut keys = store.lock(&stripes, 0, store.context(1000));
                match random.below(9) {
                    0 | 1 => {
                        keys.set(key, NewValue::Set(b"value"), None);
                        model.insert(name, MemcachedMeta::default());
                    }
                    2 | 3 if model.contains_key(name) => {
                        last += 1;
                        let meta = MemcachedMeta { flags: random.below(3) as u32, cas: random.below(2) as u64 * last };
                        keys.set_memcached_meta(key, meta);
                        model.insert(name, meta);
                    }
                    4 => {
                        assert_eq!(keys.remove(key), model.remove(name).is_some());
                    }
                    5 if model.contains_key(name) => {
                        keys.rewrite(key, NewValue::Set(b"longer value"), None);
                        model.get_mut(name).unwrap().cas = 0;
                    }
                    6 if model.contains_key(name) => {
                        keys.set_expiry(key, Some(9000));
                        model.get_mut(name).unwrap().cas = 0;
                    }
                    7 if name != other => {
                        if let Some(taken) = keys.take(key) {
                            keys.put(to, taken);
                            let meta = model.remove(name).unwrap();
                            model.insert(other, MemcachedMeta { cas: 0, ..meta });
                        }
                    }
                    _ => {}
                }
                for name in &names {
                    let key = store.key(name.as_bytes());
                    if stripes.contains(key.place.stripe()) {
                        let expected = model.get(name.as_str()).copied().unwrap_or_default();
                        assert_eq!(keys.memcached_meta(key), expected, "seed {seed}, {name}");
                    }
                }
            }
            let kept = model.values().filter(|meta| **meta != MemcachedMeta::default()).count();
            let mut seen = 0;
            store.each_stripe(|stripe| seen += stripe.memcached_keys());
            assert_eq!(seen, kept, "seed {seed}");
        }
    }

    /// Encodes records as lines with their key, flags and tags.
    #[derive(Default)]
    struct LabelEncoder(String);

    impl SnapshotEncoder for LabelEncoder {
        fn encode(&mut self, item: RecordView<'_>) {
            let KeyLabels { tags, flags } = item.labels;
            self.0 += &format!("{} {flags} {}\n", String::from_utf8_lossy(item.key), tags.len());
        }

        fn drain(&mut self) -> EncodedRecords {
            EncodedRecords { bytes: std::mem::take(&mut self.0).into_bytes(), strings: Vec::new() }
        }

        fn buffered_bytes(&self) -> usize {
            self.0.len()
        }
    }

    #[test]
    fn a_snapshot_has_the_labels_of_its_beginning() {
        let store = Store::new(StoreOptions::default());
        let change = |name: &str, change: &dyn Fn(&mut LockedKeys<'_>, Key<'_>)| {
            let key = store.key(name.as_bytes());
            change(&mut store.lock_one(key.place.stripe(), 0, store.context(1000)), key);
        };
        let set = |name: &str, flags: u32| {
            change(name, &|keys, key| {
                keys.set(key, NewValue::Set(b"value"), None);
                keys.tag(key, [&b"tag"[..]].into_iter());
                keys.set_memcached_meta(key, MemcachedMeta { flags, cas: 0 });
            });
        };
        for name in ["kept", "set", "marked", "deleted"] {
            set(name, 7);
        }
        let mut snapshot =
            store.begin_snapshot(usize::MAX, || Box::<LabelEncoder>::default()).expect("it is the first");
        set("set", 8);
        change("marked", &|keys, key| keys.set_memcached_meta(key, MemcachedMeta { flags: 9, cas: 1 }));
        change("deleted", &|keys, key| assert!(keys.remove(key)));
        let mut seen = Vec::new();
        while let Some(step) = snapshot.next_step() {
            seen.extend(String::from_utf8(step.captured.bytes).unwrap().lines().map(str::to_owned));
        }
        seen.sort();
        assert_eq!(seen, ["deleted 7 1", "kept 7 1", "marked 7 1", "set 7 1"]);
    }

    #[test]
    fn a_soft_invalidation_keeps_the_flags() {
        let store = Store::new(StoreOptions::default());
        let key = store.key(b"page");
        let context = store.context(1000);
        let mut keys = store.lock_one(key.place.stripe(), 0, context);
        keys.set(key, NewValue::Set(b"value"), None);
        keys.tag(key, [&b"tag"[..]].into_iter());
        keys.set_memcached_meta(key, MemcachedMeta { flags: 7, cas: 3 });
        drop(keys);
        store.invalidate_tag(0, b"tag", ExpiryPlan::Stale { at_ms: 1000, keep_ms: 5000 });
        store.sweep_all(context);
        let keys = store.lock_one(key.place.stripe(), 0, context);
        assert!(keys.entry(key).is_none() && keys.stale_entry(key).is_some());
        assert_eq!(keys.memcached_meta(key).flags, 7);
    }
}
