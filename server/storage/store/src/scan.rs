//! `SCAN`, `KEYS` and `RANDOMKEY`: visits the keys of a database while others use it, with one stripe locked at a time.

use super::hash::{SLOTS_PER_STRIPE, STRIPES};
use super::policy::lfu::random;
use super::store::Store;
use super::stripe::{AccessContext, CacheEntry, ExpiryMode, Stripe};
use super::table::SlotScanPosition;
use super::walk::{LINES_PER_LOCK, StoreWalk, WalkCursor};
use std::collections::BTreeSet;

/// Table lines that a call may visit for each requested key. Redis visits ten buckets.
const LINES_PER_KEY: usize = 10;

/// Stripes that are sampled for a random key, if all of them have keys.
const STRIPES_WEIGHED: usize = 16;

/// Random draws that may hit an expired key. After that, the first live key from a random position on is taken.
const DRAWS_MAX: usize = 100;

/// The cursor of a client is the number of a stop times this, plus the slot. It is below 2^31.
const SLOTS: u64 = (STRIPES * SLOTS_PER_STRIPE) as u64;

/// How much a call may still visit.
struct ScanBudget {
    keys: usize,
    lines: usize,
}

impl ScanBudget {
    fn is_done(&self) -> bool {
        self.keys == 0 || self.lines == 0
    }
}

impl Store {
    /// Visits keys of a database from a cursor on. Returns the next cursor, 0 at the end.
    ///
    /// A full scan starts at 0. It visits every key that exists throughout the scan at least once, whatever else is
    /// added, deleted or moved. Expired keys are skipped.
    ///
    /// A call visits about `keys_max` keys: a few more to reach a short cursor, and fewer if many places are empty
    /// or expired.
    pub fn scan(
        &self,
        db: usize,
        cursor: u64,
        keys_max: usize,
        context: AccessContext,
        mut visit: impl FnMut(CacheEntry<'_>),
    ) -> u64 {
        let db = self.database(db);
        let mut budget = ScanBudget { keys: keys_max.max(1), lines: keys_max.max(1).saturating_mul(LINES_PER_KEY) };
        let Some(at) = SlotScanPosition::of_stop_number(cursor / SLOTS) else { return 0 };
        let slot = (cursor % SLOTS) as usize;
        let mut start = WalkCursor::over(db, slot % SLOTS_PER_STRIPE..SLOTS_PER_STRIPE);
        start.at = at;
        let mut walk = StoreWalk::<Option<WalkCursor>>::over(slot / SLOTS_PER_STRIPE, 1);
        walk.progress = Some(start);
        while !walk.is_over() {
            if !self.memory_limit.filled.contains(walk.stripe) {
                let next = self.memory_limit.filled.iter().find(|&number| number > walk.stripe);
                walk = StoreWalk::over(next.unwrap_or(STRIPES), 1);
                continue;
            }
            walk.advance(self, |stripe, cursor| {
                let cursor = cursor.get_or_insert_with(|| WalkCursor::over(db, 0..SLOTS_PER_STRIPE));
                scan_stripe(stripe, cursor, context, &mut budget, &mut visit)
            });
            if let Some(next) = walk.progress.filter(|_| budget.is_done()) {
                return next.at.to_stop_number() * SLOTS + (walk.stripe * SLOTS_PER_STRIPE + next.local()) as u64;
            }
        }
        0
    }

    /// Visits every key of a database that has not expired.
    pub fn each_entry(&self, db: usize, context: AccessContext, mut visit: impl FnMut(CacheEntry<'_>)) {
        let db = self.database(db);
        self.memory_limit
            .filled
            .iter()
            .for_each(|number| self.read_stripe(number, |stripe| stripe.each(db, context, &mut visit)));
    }

    /// The number of keys in a slot of all databases, including expired ones that are not deleted yet.
    pub fn keys_in_slot(&self, slot: u16) -> usize {
        let (number, local) = (usize::from(slot) / SLOTS_PER_STRIPE, usize::from(slot) % SLOTS_PER_STRIPE);
        self.with_stripe(number, |stripe| stripe.filled_databases().map(|db| stripe.keys_in_slot(db, local)).sum())
    }

    /// The number of keys in a slot of a database, as clients see it.
    pub fn visible_keys_in_slot(&self, db: usize, slot: u16) -> usize {
        let (number, local) = (usize::from(slot) / SLOTS_PER_STRIPE, usize::from(slot) % SLOTS_PER_STRIPE);
        self.with_stripe(number, |stripe| stripe.visible_keys_in_slot(self.database(db), local))
    }

    /// The databases with keys in a slot, in ascending order.
    pub fn databases_in_slot(&self, slot: u16) -> Vec<usize> {
        let (number, local) = (usize::from(slot) / SLOTS_PER_STRIPE, usize::from(slot) % SLOTS_PER_STRIPE);
        let mut filled: Vec<usize> = self.with_stripe(number, |stripe| {
            let in_slot = stripe.filled_databases().filter(|db| stripe.keys_in_slot(*db, local) > 0);
            in_slot.map(|db| self.logical(db)).collect()
        });
        filled.sort_unstable();
        filled
    }

    /// Up to `most` keys of a slot in a database.
    pub fn some_keys_in_slot(&self, db: usize, slot: u16, most: usize, context: AccessContext) -> Vec<Vec<u8>> {
        self.some_in_slot(db, slot, most, context, |entry| Some(entry.key().to_vec()))
    }

    /// All keys of a database that move with a slot, each with its heat. These include the filters of guards and
    /// negative entries with a value, but no stale values. An expired key moves, as a command that began earlier may renew it.
    pub fn heats_in_slot(&self, db: usize, slot: u16, context: AccessContext) -> Vec<(u32, Vec<u8>)> {
        let with_hidden = AccessContext { expiry_mode: ExpiryMode::PrimaryStream, ..context };
        self.some_in_slot(db, slot, usize::MAX, with_hidden, |entry| {
            let moves = !entry.cache_meta().is_absent() && !entry.cache_meta().is_expired();
            moves.then(|| (entry.heat(context), entry.key().to_vec()))
        })
    }

    /// The databases that have filters of guards, in ascending order.
    pub fn databases_with_guards(&self) -> Vec<usize> {
        let mut found = BTreeSet::new();
        self.each_stripe(|stripe| found.extend(stripe.databases_with_guards().map(|db| self.logical(db))));
        found.into_iter().collect()
    }

    /// The filters of guards in a slot, by name.
    pub fn guard_filters_in_slot(&self, db: usize, slot: u16, context: AccessContext) -> Vec<Vec<u8>> {
        let with_hidden = AccessContext { expiry_mode: ExpiryMode::PrimaryStream, ..context };
        self.some_in_slot(db, slot, usize::MAX, with_hidden, |entry| {
            entry.cache_meta().is_guard_filter().then(|| entry.key().to_vec())
        })
    }

    /// The results of `describe` for up to `most` keys of a slot. `None` skips a key.
    pub fn some_in_slot<T: Ord>(
        &self,
        db: usize,
        slot: u16,
        most: usize,
        context: AccessContext,
        describe: impl Fn(CacheEntry<'_>) -> Option<T>,
    ) -> Vec<T> {
        let (number, local) = (usize::from(slot) / SLOTS_PER_STRIPE, usize::from(slot) % SLOTS_PER_STRIPE);
        let mut results = Vec::new();
        let mut cursor = WalkCursor::over(self.database(db), local..local + 1);
        let mut steps = 0;
        // The stripe is unlocked between two steps.
        while !cursor.is_over() && results.len() < most {
            steps += 1;
            self.with_stripe(number, |stripe| {
                for _ in 0..LINES_PER_LOCK {
                    stripe.scan_line(&mut cursor, context, |entry| results.extend(describe(entry)));
                    if cursor.is_over() || results.len() >= most {
                        break;
                    }
                }
            });
        }
        if steps > 1 {
            // Keys that moved between two steps may occur twice.
            results.sort_unstable();
            results.dedup();
        }
        results.truncate(most);
        results
    }

    /// A random key of a database, with about the same probability for each; `None` if there is none.
    pub fn random_key(&self, db: usize, context: AccessContext) -> Option<Vec<u8>> {
        let physical = self.database(db);
        for _ in 0..DRAWS_MAX {
            let number = self.random_stripe(physical)?;
            let drawn = self.with_stripe(number, |stripe| draw(stripe, physical, context));
            if drawn.is_some() {
                return drawn;
            }
        }
        self.first_key(db, random() % SLOTS, context).or_else(|| self.first_key(db, 0, context))
    }

    /// A random stripe, weighted by its number of keys.
    ///
    /// With many keys, a few stripes are representative, because all have about as many. If one of them is empty, all
    /// stripes with records are weighed.
    fn random_stripe(&self, db: usize) -> Option<usize> {
        let filled = &self.memory_limit.filled;
        let weigh = |number| (number, self.read_stripe(number, |stripe| stripe.visible_keys(db)));
        let drawn =
            (0..STRIPES_WEIGHED).map(|_| random() as usize % STRIPES).take_while(|&number| filled.contains(number));
        let mut weighed = Vec::with_capacity(STRIPES_WEIGHED);
        weighed.extend(drawn.map(weigh).take_while(|&(_, keys)| keys > 0));
        if weighed.len() < STRIPES_WEIGHED {
            weighed.clear();
            weighed.extend(filled.iter().map(weigh));
        }
        draw_by_weight(weighed.iter().copied())
    }

    fn first_key(&self, db: usize, mut cursor: u64, context: AccessContext) -> Option<Vec<u8>> {
        let mut first = None;
        loop {
            cursor = self.scan(db, cursor, 1, context, |entry| {
                first.get_or_insert_with(|| entry.key().to_vec());
            });
            if first.is_some() || cursor == 0 {
                return first;
            }
        }
    }
}

/// Visits keys of one stripe. Returns whether more are left there.
///
/// Then the cursor is in a slot with keys, so that a scan does not end with an empty call.
fn scan_stripe(
    stripe: &Stripe,
    cursor: &mut WalkCursor,
    context: AccessContext,
    budget: &mut ScanBudget,
    visit: &mut impl FnMut(CacheEntry<'_>),
) -> bool {
    let mut lines = LINES_PER_LOCK;
    while stripe.seek(cursor).is_some() {
        let stop = cursor.at.next_stop().filter(|_| budget.is_done());
        if stop == Some(cursor.at) || lines == 0 && !budget.is_done() {
            return true;
        }
        lines = lines.saturating_sub(1);
        budget.lines = budget.lines.saturating_sub(1);
        let mut stopped = *cursor;
        stripe.scan_line(cursor, context, |entry| {
            if stop.is_none_or(|stop| stop.is_after(stripe.hasher.hash(entry.key()))) {
                budget.keys = budget.keys.saturating_sub(1);
                visit(entry);
            }
        });
        if let Some(stop) = stop {
            stopped.at = stop;
            *cursor = stopped.min(*cursor);
        }
    }
    false
}

/// A random key of a stripe. `None` if there is none, or if the chosen key had expired. Then it is deleted.
fn draw(stripe: &mut Stripe, db: usize, context: AccessContext) -> Option<Vec<u8>> {
    let local = draw_by_weight(stripe.filled_slots(db))?;
    let found = stripe.sample_slot(db, local, random)?;
    if stripe.remove_if_expired(found, context) || stripe.entry(found).cache_meta().is_uncounted() {
        return None;
    }
    Some(stripe.entry(found).key().to_vec())
}

/// A random choice among numbers with weights.
fn draw_by_weight(mut weighed: impl Iterator<Item = (usize, usize)> + Clone) -> Option<usize> {
    let mut left = (random() as usize).checked_rem(weighed.clone().map(|(_, weight)| weight).sum())?;
    let is_drawn = |&(_, weight): &(usize, usize)| left.checked_sub(weight).map(|rest| left = rest).is_none();
    weighed.find(is_drawn).map(|(number, _)| number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::KeyHasher;
    use crate::{NewValue, StoreOptions};
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};

    const NOW: u64 = 1_700_000_000_000;

    fn store() -> Store {
        Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(3))
    }

    fn set(store: &Store, key: &str, expiry: Option<u64>) {
        let key = store.key(key.as_bytes());
        store.lock_one(key.place.stripe(), 0, store.context(NOW)).set(key, NewValue::Set(b"v"), expiry);
    }

    fn remove(store: &Store, key: &str) {
        let key = store.key(key.as_bytes());
        store.lock_one(key.place.stripe(), 0, store.context(NOW)).remove(key);
    }

    /// Makes one call and adds its keys to `seen`.
    fn step(store: &Store, cursor: u64, count: usize, seen: &mut BTreeSet<String>) -> u64 {
        store.scan(0, cursor, count, store.context(NOW), |entry| {
            seen.insert(String::from_utf8(entry.key().to_vec()).unwrap());
        })
    }

    #[test]
    fn a_small_database_takes_one_call() {
        let store = store();
        (0..10).for_each(|n| set(&store, &format!("k{n}"), None));
        let mut seen = BTreeSet::new();
        assert_eq!(step(&store, 0, 10, &mut seen), 0);
        assert_eq!(seen.len(), 10);
    }

    #[test]
    fn a_call_visits_about_as_many_keys_as_requested() {
        let store = store();
        (0..20_000).for_each(|n| set(&store, &format!("{{tag}}{n}"), None));
        let mut seen = BTreeSet::new();
        let cursor = step(&store, 0, 10, &mut seen);
        assert!(cursor != 0 && (10..30).contains(&seen.len()), "{}", seen.len());
    }

    #[test]
    fn expired_keys_cost_work_but_are_not_seen() {
        let store = store();
        (0..20_000).for_each(|n| set(&store, &format!("{{tag}}{n}"), Some(NOW)));
        let mut seen = BTreeSet::new();
        assert_ne!(step(&store, 0, 10, &mut seen), 0);
        assert!(seen.is_empty());
        assert_eq!(store.random_key(0, store.context(NOW)), None);
        set(&store, "alive", None);
        assert_eq!(store.random_key(0, store.context(NOW)).as_deref(), Some(&b"alive"[..]));
    }

    #[test]
    fn any_number_is_a_cursor() {
        let store = store();
        (0..100).for_each(|n| set(&store, &format!("k{n}"), None));
        let mut seen = BTreeSet::new();
        for cursor in [1, SLOTS - 1, SLOTS, (1 << 52) - 1, 1 << 52, u64::MAX] {
            step(&store, cursor, 10, &mut seen);
        }
    }

    #[test]
    fn random_keys_are_drawn_about_evenly_however_slots_are_filled() {
        for tagged in [0, 90] {
            let store = store();
            (0..100).for_each(|n| {
                set(&store, &if n < tagged { format!("{{tag}}{n}") } else { format!("k{n}") }, None);
            });
            let mut drawn = BTreeMap::<Vec<u8>, u32>::new();
            for _ in 0..10_000 {
                *drawn.entry(store.random_key(0, store.context(NOW)).unwrap()).or_default() += 1;
            }
            assert_eq!(drawn.len(), 100);
            assert!(drawn.values().all(|times| (40..200).contains(times)), "{tagged}: {drawn:?}");
        }
    }

    proptest! {
        #[test]
        fn a_scan_sees_stable_keys_while_others_change(
            stay in 1usize..2000,
            tagged in any::<bool>(),
            count in 1usize..50,
            changes in proptest::collection::vec((0usize..4000, any::<bool>()), 1..4000),
            per_call in 1usize..100,
        ) {
            let store = store();
            let prefix = if tagged { "{tag}" } else { "" };
            (0..stay).for_each(|n| set(&store, &format!("{prefix}stay{n}"), None));
            let mut changes = changes.iter().cycle();
            let mut seen = BTreeSet::new();
            let mut cursor = 0;
            for call in 0.. {
                cursor = step(&store, cursor, count, &mut seen);
                if cursor == 0 {
                    break;
                }
                prop_assert!(call < 100_000, "a scan must end");
                for (n, comes) in changes.by_ref().take(per_call) {
                    let key = format!("{prefix}guest{n}");
                    if *comes { set(&store, &key, None) } else { remove(&store, &key) }
                }
            }
            for n in 0..stay {
                prop_assert!(seen.contains(&format!("{prefix}stay{n}")), "stay{} was not seen", n);
            }
        }
    }
}
