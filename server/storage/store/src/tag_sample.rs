//! Random keys among those with a tag, in a time that does not depend on the number of keys.

use super::policy::lfu::random;
use super::store::Store;

impl Store {
    /// Up to `count` random keys with a tag, each with its database. They may repeat, and be stale or negative entries.
    /// Stripes that are locked at the moment are left out.
    pub fn random_tagged(&self, databases: &[usize], tag: &[u8], count: usize) -> Vec<(usize, Vec<u8>)> {
        // Each with the number of keys up to its end.
        let mut places = Vec::new();
        let mut total = 0;
        for &db in databases {
            for cell in self.cells.iter() {
                let keys = cell.try_lock().map_or(0, |stripe| stripe.tagged_max(self.database(db), &[tag], 0));
                if keys > 0 {
                    total += keys as u64;
                    places.push((total, db, cell));
                }
            }
        }
        let draw = |_| {
            let drawn = random().checked_rem(total)?;
            let &(_, db, cell) = places.get(places.partition_point(|(end, ..)| *end <= drawn))?;
            let key = cell.try_lock()?.random_tagged(self.database(db), tag)?;
            Some((db, key))
        };
        (0..count).filter_map(draw).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::{NewValue, Store, StoreOptions};
    use std::collections::BTreeSet;

    fn add(store: &Store, db: usize, name: &str, tag: &[u8]) {
        let key = store.key(name.as_bytes());
        let mut keys = store.lock_one(key.place.stripe(), db, store.context(1000));
        keys.set(key, NewValue::Set(b"value"), None);
        keys.tag(key, [tag].into_iter());
    }

    #[test]
    fn each_of_a_few_tagged_keys_is_drawn_among_many_others() {
        let store = Store::new(StoreOptions::default());
        (0..5000).for_each(|number| add(&store, 0, &format!("{{one}}other:{number}"), b"other"));
        assert_eq!(store.random_tagged(&[0, 1], b"rare", 10), []);
        let rare = [(0, "{one}a"), (0, "{one}b"), (0, "c"), (1, "d")];
        rare.iter().for_each(|(db, name)| add(&store, *db, name, b"rare"));
        let drawn = store.random_tagged(&[0, 1], b"rare", 500);
        assert_eq!(drawn.len(), 500);
        assert_eq!(BTreeSet::from_iter(drawn), BTreeSet::from(rare.map(|(db, name)| (db, name.as_bytes().to_vec()))));
    }

    #[test]
    fn draws_reach_all_parts_of_a_long_group() {
        let store = Store::new(StoreOptions::default());
        (0..9000).for_each(|number| add(&store, 0, &format!("{}{{one}}{number}", number / 1000), b"all"));
        let parts: BTreeSet<u8> = store.random_tagged(&[0], b"all", 1000).iter().map(|(_, key)| key[0]).collect();
        assert_eq!(parts.len(), 9);
    }
}
