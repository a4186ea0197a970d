//! Compares the whole store with a simple model: random commands, time that passes, swapped databases, records that
//! move or are compressed, and eviction under each policy.
//!
//! The model has no memory limit. If the policy evicts, keys may be missing from the store. All others must have the
//! value that was written last, and evicted keys must not return by themselves.

use super::compression::tests::ToyCodec;
use super::hash::{KeyHasher, STRIPES};
use super::pieces::{PIECE_LEN, PIECES_MAX};
use super::record::INLINE_MAX;
use super::wheel::TICK_MS;
use super::*;
use larder_base::stamp::{Stamp, Version};
use larder_testing::lookalikes;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;

const START_MS: u64 = 1_700_000_000_000;

/// Databases that the commands use. Only the last one has a number that fits the header of a record.
const NUMBERS: [usize; 4] = [15, 271, DATABASES_MAX - 1, 0];

/// Steps name a database by its position in [`NUMBERS`].
const DBS: usize = NUMBERS.len();

/// Bytes by which indexes may grow in addition to what a command needs: a page each for lines and records of two
/// stripes, a level of a wheel, and the tables of a database.
const SLACK: u64 = 40 * 1024;

/// One algorithm makes most values short, the other leaves long ones in pieces.
const CODECS: [ToyCodec; 2] = [ToyCodec::Runs, ToyCodec::Inverse];

/// Keys, most of which look alike. Some are spread over the stripes, and many are in one slot, so that its table
/// splits. Some are too long for a short key length, and one is empty.
fn name(number: u16) -> Vec<u8> {
    match number {
        0 => Vec::new(),
        1..40 => lookalikes::word(number.into()),
        40..50 => [format!("{{long{number}}}").into_bytes(), vec![b'k'; number as usize * 10]].concat(),
        _ => [b"{tag}".to_vec(), lookalikes::word(number.into())].concat(),
    }
}

#[derive(Clone, Debug)]
enum TestValue {
    Int(i64),
    /// As from a client, so it may become an integer.
    Set(usize, u8),
    /// The same with the time of the write.
    Dated(usize, u8),
    Text(usize, u8),
    Edited(usize, u8),
    Heap(usize, u8),
}

impl TestValue {
    fn bytes(&self) -> Vec<u8> {
        match *self {
            TestValue::Int(n) => n.to_string().into_bytes(),
            TestValue::Set(len, byte) | TestValue::Text(len, byte) | TestValue::Edited(len, byte) => vec![byte; len],
            TestValue::Heap(len, byte) | TestValue::Dated(len, byte) => vec![byte; len],
        }
    }

    fn to_new<'a>(&self, bytes: &'a [u8], now_ms: u64) -> NewValue<'a> {
        match *self {
            TestValue::Int(n) => NewValue::Int(n),
            TestValue::Set(..) => NewValue::Set(bytes),
            TestValue::Dated(_, byte) => {
                let version = Version::of(Stamp::NONE.next(now_ms, 1));
                let forms = [WriteTime::at(now_ms), WriteTime::of(version), WriteTime::of(version.end())];
                NewValue::SetAt(bytes, forms[usize::from(byte % 3)])
            }
            TestValue::Text(..) => NewValue::Verbatim(bytes),
            TestValue::Edited(..) => NewValue::Raw(bytes),
            TestValue::Heap(..) => NewValue::Heap(bytes.to_vec().into()),
        }
    }
}

#[derive(Clone, Debug)]
enum StoreStep {
    Set {
        db: usize,
        key: u16,
        value: TestValue,
        ttl_ms: Option<u64>,
    },
    Remove {
        db: usize,
        key: u16,
    },
    Get {
        db: usize,
        key: u16,
    },
    Expiry {
        db: usize,
        key: u16,
        ttl_ms: Option<u64>,
    },
    Edit {
        db: usize,
        key: u16,
        len_min: usize,
        byte: u8,
    },
    Add {
        db: usize,
        key: u16,
        by: i64,
    },
    Rename {
        from: (usize, u16),
        to: (usize, u16),
    },
    Copy {
        from: (usize, u16),
        to: (usize, u16),
    },
    /// Sets keys of one slot.
    Fill {
        db: usize,
        first: u16,
        count: u16,
        len: usize,
        ttl_ms: Option<u64>,
    },
    /// Removes keys of one slot.
    Clear {
        db: usize,
        first: u16,
        count: u16,
    },
    Flush {
        db: usize,
    },
    FlushAll,
    Swap {
        one: usize,
        other: usize,
    },
    /// Lets time pass.
    Pass {
        ms: u64,
    },
    /// Deletes expired keys, a few in each call.
    Expire,
    /// Deletes some expired keys.
    ExpireSome {
        stripe: usize,
    },
    Compact,
    /// Compresses all values with one of [`CODECS`].
    Compress {
        codec: usize,
    },
    /// Reads a key often enough to make its value plain.
    Reread {
        db: usize,
        key: u16,
    },
    Policy(Eviction),
    Limit(u64),
}

fn ttl() -> impl Strategy<Value = Option<u64>> {
    prop_oneof![
        3 => Just(None),
        2 => (0u64..400).prop_map(Some),
        2 => (0u64..30_000).prop_map(Some),
        1 => (0u64..20_000_000).prop_map(Some),
        1 => (0u64..1 << 49).prop_map(Some),
    ]
}

fn written() -> impl Strategy<Value = TestValue> {
    let edge = || prop_oneof![Just(INLINE_MAX), Just(PIECE_LEN * 2), Just(PIECE_LEN * 7), Just(PIECES_MAX)];
    let about = move || (edge(), 0usize..3).prop_map(|(edge, more)| edge + more - 1);
    let len = move || {
        prop_oneof![
            4 => 0usize..80,
            2 => 80usize..1100,
            2 => 1000usize..9000,
            1 => 9000usize..100_000,
            1 => about(),
        ]
    };
    prop_oneof![
        1 => any::<i64>().prop_map(TestValue::Int),
        1 => (-300i64..300).prop_map(TestValue::Int),
        1 => (0usize..22, b'0'..=b'9').prop_map(|(len, byte)| TestValue::Set(len, byte)),
        4 => (len(), any::<u8>()).prop_map(|(len, byte)| TestValue::Set(len, byte)),
        3 => (len(), any::<u8>()).prop_map(|(len, byte)| TestValue::Dated(len, byte)),
        1 => (len(), any::<u8>()).prop_map(|(len, byte)| TestValue::Text(len, byte)),
        1 => (len(), any::<u8>()).prop_map(|(len, byte)| TestValue::Edited(len, byte)),
        1 => (len(), any::<u8>()).prop_map(|(len, byte)| TestValue::Heap(len, byte)),
    ]
}

/// Steps that change keys or the time.
fn step() -> impl Strategy<Value = StoreStep> {
    let key = || prop_oneof![4 => 0u16..50, 1 => 50u16..1500];
    let place = move || (0..DBS, key());
    let run = || (0..DBS, 50u16..1500, prop_oneof![3 => 1u16..60, 1 => 60u16..1500]);
    prop_oneof![
        12 => (place(), written(), ttl()).prop_map(|((db, key), value, ttl_ms)| StoreStep::Set { db, key, value, ttl_ms }),
        4 => place().prop_map(|(db, key)| StoreStep::Remove { db, key }),
        4 => place().prop_map(|(db, key)| StoreStep::Get { db, key }),
        4 => (place(), ttl()).prop_map(|((db, key), ttl_ms)| StoreStep::Expiry { db, key, ttl_ms }),
        4 => (place(), prop_oneof![0usize..1200, 0usize..60_000], any::<u8>())
            .prop_map(|((db, key), len_min, byte)| StoreStep::Edit { db, key, len_min, byte }),
        2 => (place(), prop_oneof![-200i64..200, any::<i64>()]).prop_map(|((db, key), by)| StoreStep::Add { db, key, by }),
        3 => (place(), place()).prop_map(|(from, to)| StoreStep::Rename { from, to }),
        2 => (place(), place()).prop_map(|(from, to)| StoreStep::Copy { from, to }),
        4 => (run(), prop_oneof![0usize..60, 0usize..600], ttl())
            .prop_map(|((db, first, count), len, ttl_ms)| StoreStep::Fill { db, first, count, len, ttl_ms }),
        3 => run().prop_map(|(db, first, count)| StoreStep::Clear { db, first, count }),
        1 => (0..DBS).prop_map(|db| StoreStep::Flush { db }),
        1 => (0..DBS, 0..DBS).prop_map(|(one, other)| StoreStep::Swap { one, other }),
        5 => prop_oneof![0u64..300, 0u64..10_000, 0u64..3_000_000].prop_map(|ms| StoreStep::Pass { ms }),
        3 => Just(StoreStep::Expire),
        2 => (0..STRIPES).prop_map(|stripe| StoreStep::ExpireSome { stripe }),
        2 => Just(StoreStep::Compact),
        2 => (0..CODECS.len()).prop_map(|codec| StoreStep::Compress { codec }),
        2 => place().prop_map(|(db, key)| StoreStep::Reread { db, key }),
    ]
}

fn steps() -> impl Strategy<Value = Vec<StoreStep>> {
    let rare = Just(StoreStep::FlushAll);
    prop::collection::vec(prop_oneof![100 => step(), 1 => rare], 1..steps_max())
}

/// Steps that also change the memory limit and the policy.
fn tight_steps() -> impl Strategy<Value = Vec<StoreStep>> {
    let policy = (0..Eviction::ALL.len()).prop_map(|number| StoreStep::Policy(Eviction::ALL[number]));
    let limit = (1u64..8).prop_map(|mib| StoreStep::Limit(mib << 20));
    prop::collection::vec(prop_oneof![60 => step(), 2 => policy, 1 => limit], 1..steps_max())
}

fn steps_max() -> usize {
    if cfg!(miri) { 25 } else { 400 }
}

/// Common page sizes.
fn page_bytes() -> impl Strategy<Value = usize> {
    prop::sample::select(vec![4 << 10, 16 << 10, 64 << 10])
}

fn cases() -> ProptestConfig {
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok());
    ProptestConfig::with_cases(cases.unwrap_or(if cfg!(miri) { 2 } else { 40 }))
}

struct ModelValue {
    bytes: Vec<u8>,
    expiry: Option<u64>,
    /// The time of the write, if the store keeps it.
    set_at: Option<u64>,
}

/// The store and its model.
struct StoreCheck {
    store: Store,
    model: [BTreeMap<Vec<u8>, ModelValue>; DBS],
    now_ms: u64,
    /// The dictionary of each of [`CODECS`].
    dictionaries: [Arc<CompressionDictionary>; 2],
}

impl StoreCheck {
    fn new(options: StoreOptions) -> StoreCheck {
        let store = Store::with_hasher(options, KeyHasher::seeded(11));
        StoreCheck {
            store,
            model: Default::default(),
            now_ms: START_MS,
            dictionaries: CODECS.map(ToyCodec::dictionary),
        }
    }

    fn context(&self) -> AccessContext {
        self.store.context(self.now_ms)
    }

    /// Whether keys may disappear without a command.
    fn evicts(&self) -> bool {
        self.store.memory_max() > 0 && self.store.eviction() != Eviction::NoEviction
    }

    fn expiry(&self, ttl_ms: Option<u64>) -> Option<u64> {
        // Later expiry times are capped.
        ttl_ms.map(|ttl_ms| (self.now_ms + ttl_ms).min(record::EXPIRY_MAX))
    }

    fn with<R>(&self, places: &[(usize, &[u8])], run: impl FnOnce(&mut LockedKeys<'_>) -> R) -> R {
        let mut stripes = StripeSet::default();
        places.iter().for_each(|(_, key)| stripes.add(self.store.place(key).stripe()));
        let mut keys = match places {
            [(db, key)] => self.store.lock_one(self.store.place(key).stripe(), NUMBERS[*db], self.context()),
            _ => self.store.lock(&stripes, NUMBERS[places[0].0], self.context()),
        };
        run(&mut keys)
    }

    /// Removes a key from the model if the store does not have it, provided that it may have expired or been evicted.
    fn settle(&mut self, db: usize, key: &[u8]) {
        let exists = self.with(&[(db, key)], |keys| keys.peek(self.store.key(key)).is_some());
        let Some(held) = self.model[db].get(key) else {
            assert!(!exists, "{:?} exists, but was not set", String::from_utf8_lossy(key));
            return;
        };
        let is_due = held.expiry.is_some_and(|expiry| expiry <= self.now_ms);
        assert!(!(exists && is_due), "an expired key is served");
        if !exists {
            assert!(is_due || self.evicts(), "{:?} is lost", String::from_utf8_lossy(key));
            self.model[db].remove(key);
        }
    }

    /// Brings the store under its limit, as the dispatcher does before each command. Returns whether there is room.
    fn make_room(&self) -> bool {
        self.store.evict_excess(self.context(), 4096);
        !self.store.is_over()
    }

    fn set(&mut self, db: usize, key: Vec<u8>, value: &TestValue, expiry: Option<u64>) {
        let (bytes, is_dated) = (value.bytes(), matches!(value, TestValue::Dated(..)));
        self.with(&[(db, &key)], |keys| {
            keys.set(self.store.key(&key), value.to_new(&bytes, self.now_ms), expiry);
            let entry = keys.peek(self.store.key(&key));
            let age_ms = entry.and_then(|entry| entry.age_ms(self.now_ms));
            assert_eq!(age_ms, entry.filter(|_| is_dated).map(|_| 0));
            let is_due = expiry.is_some_and(|expiry| expiry <= self.now_ms);
            assert_eq!(entry.is_none(), is_due, "a key that was just set exists");
        });
        self.model[db].insert(key, ModelValue { bytes, expiry, set_at: is_dated.then_some(self.now_ms) });
    }

    fn get(&mut self, db: usize, key: &[u8]) {
        self.settle(db, key);
        let seen = self.with(&[(db, key)], |keys| keys.get(self.store.key(key)).map(read));
        assert_eq!(seen, self.model[db].get(key).map(|held| (held.bytes.clone(), held.expiry)));
    }

    fn remove(&mut self, db: usize, key: &[u8]) {
        self.settle(db, key);
        let was_there = self.with(&[(db, key)], |keys| keys.remove(self.store.key(key)));
        assert_eq!(was_there, self.model[db].remove(key).is_some());
    }

    fn set_expiry(&mut self, db: usize, key: &[u8], expiry: Option<u64>) {
        self.settle(db, key);
        let was_there = self.with(&[(db, key)], |keys| keys.set_expiry(self.store.key(key), expiry));
        let held = self.model[db].get_mut(key);
        assert_eq!(was_there, held.is_some());
        held.into_iter().for_each(|held| held.expiry = expiry);
    }

    fn edit(&mut self, db: usize, key: &[u8], len_min: usize, byte: u8) {
        self.settle(db, key);
        let evicts = self.evicts();
        let Some(held) = self.model[db].get_mut(key) else { return };
        let change = |bytes: &mut [u8]| bytes.iter_mut().step_by(7).for_each(|place| *place = byte);
        held.bytes.resize(held.bytes.len().max(len_min), 0);
        change(&mut held.bytes);
        if !self
            .with(&[(db, key)], |keys| keys.edit(self.store.key(key), len_min, &|touch| touch(0..usize::MAX), change))
        {
            assert!(evicts, "an existing key could not be edited");
            self.model[db].remove(key);
        }
    }

    fn add(&mut self, db: usize, key: &[u8], by: i64) {
        self.settle(db, key);
        let changed = self.with(&[(db, key)], |keys| keys.change_int(self.store.key(key), |n| n.checked_add(by)));
        let Some(sum) = changed else { return };
        let held = self.model[db].get_mut(key).expect("a missing key is not changed");
        let old: i64 = String::from_utf8_lossy(&held.bytes).parse().expect("only integers are changed");
        assert_eq!(sum, old + by);
        held.bytes = sum.to_string().into_bytes();
    }

    /// Moves or copies a value from one key to another.
    fn carry(&mut self, from: (usize, &[u8]), to: (usize, &[u8]), moves: bool) {
        self.settle(from.0, from.1);
        if from == to {
            return;
        }
        let carried = self.with(&[from, to], |keys| {
            let source = self.store.key(from.1);
            let taken = if moves { keys.take(source) } else { keys.peek(source).map(DetachedValue::copy_of) };
            keys.select_db(NUMBERS[to.0]);
            taken.map(|taken| keys.put(self.store.key(to.1), taken)).is_some()
        });
        let held = self.model[from.0].get(from.1).map(|held| ModelValue { bytes: held.bytes.clone(), ..*held });
        assert_eq!(carried, held.is_some());
        if let Some(held) = held {
            if moves {
                self.model[from.0].remove(from.1);
            }
            self.model[to.0].insert(to.1.to_vec(), held);
        }
    }

    /// Deletes expired keys. Those that remain expired less than two ticks ago.
    fn expire(&mut self) {
        for stripe in 0..STRIPES {
            while self.store.expire(stripe, self.context(), 10) {}
        }
        let late = self.now_ms.saturating_sub(2 * TICK_MS);
        for (db, number) in NUMBERS.into_iter().enumerate() {
            self.model[db].retain(|_, held| held.expiry.is_none_or(|expiry| expiry > late));
            assert!(self.store.keys(number) <= self.model[db].len(), "expired keys stay in database {number}");
        }
    }

    fn run(&mut self, step: &StoreStep) {
        match *step {
            StoreStep::Set { db, key, ref value, ttl_ms } => self.set(db, name(key), value, self.expiry(ttl_ms)),
            StoreStep::Remove { db, key } => self.remove(db, &name(key)),
            StoreStep::Get { db, key } => self.get(db, &name(key)),
            StoreStep::Expiry { db, key, ttl_ms } => self.set_expiry(db, &name(key), self.expiry(ttl_ms)),
            StoreStep::Edit { db, key, len_min, byte } => self.edit(db, &name(key), len_min, byte),
            StoreStep::Add { db, key, by } => self.add(db, &name(key), by),
            StoreStep::Rename { from, to } => self.carry((from.0, &name(from.1)), (to.0, &name(to.1)), true),
            StoreStep::Copy { from, to } => self.carry((from.0, &name(from.1)), (to.0, &name(to.1)), false),
            StoreStep::Fill { db, first, count, len, ttl_ms } => {
                for key in first..first + count {
                    self.make_room();
                    self.set(db, name(key), &TestValue::Set(len, key as u8), self.expiry(ttl_ms));
                }
            }
            StoreStep::Clear { db, first, count } => (first..first + count).for_each(|key| self.remove(db, &name(key))),
            StoreStep::Flush { db } => {
                self.store.flush(NUMBERS[db]);
                self.model[db].clear();
            }
            StoreStep::FlushAll => {
                self.store.flush_all();
                assert_eq!(self.store.used_bytes(), 0, "a store without keys takes no memory");
                self.model = Default::default();
            }
            StoreStep::Swap { one, other } => {
                self.store.swap_databases(NUMBERS[one], NUMBERS[other]);
                self.model.swap(one, other);
            }
            StoreStep::Pass { ms } => self.now_ms += ms,
            StoreStep::Expire => self.expire(),
            StoreStep::ExpireSome { stripe } => _ = self.store.expire(stripe, self.context(), 3),
            StoreStep::Compact => self.store.compact_all(),
            StoreStep::Compress { codec } => {
                CODECS[codec].run(&self.store, &self.dictionaries[codec], CompressionScope::All, self.now_ms);
            }
            StoreStep::Reread { db, key } => (0..16).for_each(|_| self.get(db, &name(key))),
            StoreStep::Policy(eviction) => {
                // The old policy may have evicted keys that the new one would not.
                self.compare();
                self.store.set_eviction(eviction, self.now_ms);
            }
            StoreStep::Limit(bytes) => self.store.set_memory_max(bytes),
        }
    }

    /// Bytes that a step may allocate at once. Reads and edits may make a compressed value plain.
    fn asked(step: &StoreStep) -> u64 {
        match *step {
            StoreStep::Set { ref value, .. } => value.bytes().len() as u64,
            StoreStep::Edit { len_min, .. } => len_min.max(PIECES_MAX) as u64 * 9 / 8,
            StoreStep::Copy { .. } | StoreStep::Rename { .. } | StoreStep::Get { .. } | StoreStep::Reread { .. } => {
                PIECES_MAX as u64 * 9 / 8
            }
            _ => 0,
        }
    }

    fn compression_usage(&self) -> CompressionUsage {
        self.dictionaries.iter().map(|dictionary| dictionary.usage()).sum()
    }

    /// Compares the store with the model.
    fn compare(&mut self) {
        self.store.each_stripe(|stripe| stripe.check());
        let mut held = CompressionUsage::default();
        self.store.each_stripe(|stripe| {
            held = held + stripe.arena.dictionaries.usages().map(|(_, usage)| usage).sum::<CompressionUsage>()
        });
        assert_eq!(self.compression_usage(), held, "the counts of the dictionaries");
        let totals = self.store.totals();
        assert_eq!(totals.used_bytes as u64, self.store.used_bytes(), "the node's accounting");
        for (db, number) in NUMBERS.into_iter().enumerate() {
            let mut seen = BTreeMap::new();
            self.store.each_entry(number, self.context(), |entry| {
                seen.insert(entry.key().to_vec(), read(entry));
                let set_at = self.model[db].get(entry.key()).and_then(|held| held.set_at);
                let is_right = match (set_at, entry.age_ms(self.now_ms)) {
                    (Some(set_at), Some(age_ms)) => (self.now_ms - set_at).abs_diff(age_ms) < 16,
                    (set_at, age_ms) => set_at.is_none() && age_ms.is_none(),
                };
                assert!(is_right, "set at {set_at:?}, {:?} ms before {}", entry.age_ms(self.now_ms), self.now_ms);
            });
            for (key, value) in &seen {
                let held = self.model[db].get(key).unwrap_or_else(|| panic!("{key:?} has come back"));
                assert_eq!(value, &(held.bytes.clone(), held.expiry));
            }
            let (evicts, now_ms) = (self.evicts(), self.now_ms);
            self.model[db].retain(|key, held| {
                let is_due = held.expiry.is_some_and(|expiry| expiry <= now_ms);
                assert!(is_due || evicts || seen.contains_key(key), "{key:?} is lost");
                // Expired keys may stay until their bucket is due.
                is_due || seen.contains_key(key)
            });
            let keys = totals.keys.get(number).copied().unwrap_or(0);
            assert!((seen.len()..=self.model[db].len()).contains(&keys), "keys of database {number}");
        }
    }
}

fn read(entry: CacheEntry<'_>) -> (Vec<u8>, Option<u64>) {
    let mut bytes = Vec::new();
    entry.value().append_to(&mut bytes);
    assert_eq!(entry.value().len(), bytes.len());
    (bytes, entry.expiry())
}

/// Steps between two comparisons of everything.
const COMPARED_EVERY: usize = 40;

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn an_unlimited_store_is_a_map(steps in steps(), larder in any::<bool>(), page_bytes in page_bytes()) {
        let eviction = if larder { Eviction::AllkeysLarder } else { Eviction::NoEviction };
        let mut check = StoreCheck::new(StoreOptions { eviction, page_bytes, ..StoreOptions::default() });
        for (number, step) in steps.iter().enumerate() {
            check.run(step);
            if number % COMPARED_EVERY == 0 {
                check.compare();
            }
        }
        check.compare();
        NUMBERS.into_iter().for_each(|db| check.store.flush(db));
        prop_assert_eq!(check.store.used_bytes(), 0);
        prop_assert_eq!(check.compression_usage(), CompressionUsage::default());
    }

    #[test]
    fn a_store_with_every_value_compressed_is_a_map(steps in steps()) {
        let mut check = StoreCheck::new(StoreOptions::default());
        // A walk after each step is slow, so there are fewer steps.
        for (number, step) in steps.iter().take(2 * COMPARED_EVERY).enumerate() {
            check.run(step);
            check.run(&StoreStep::Compress { codec: number % CODECS.len() });
        }
        check.compare();
    }

    #[test]
    fn a_limited_store_only_loses_keys(
        steps in tight_steps(),
        policy in 0..Eviction::ALL.len(),
        page_bytes in page_bytes(),
    ) {
        let eviction = Eviction::ALL[policy];
        let mut check = StoreCheck::new(StoreOptions { memory_max: 3 << 20, eviction, page_bytes, ..StoreOptions::default() });
        for (number, step) in steps.iter().enumerate() {
            let has_room = check.make_room();
            let (before, limit) = (check.store.used_bytes(), check.store.memory_max());
            check.run(step);
            if check.evicts() && has_room && !matches!(step, StoreStep::Limit(_) | StoreStep::Fill { .. } | StoreStep::Compress { .. }) {
                let allowed = limit.max(before) + StoreCheck::asked(step) + SLACK;
                prop_assert!(check.store.used_bytes() <= allowed, "{} > {} after {:?}", check.store.used_bytes(), allowed, step);
            }
            if number % COMPARED_EVERY == 0 {
                check.compare();
            }
        }
        check.compare();
        if check.evicts() && !check.store.eviction().volatile_only() {
            prop_assert!((0..100).any(|_| check.make_room()), "{} bytes stay", check.store.used_bytes());
        }
    }

    #[test]
    fn eviction_and_expiry_reach_every_key(steps in tight_steps(), page_bytes in page_bytes()) {
        let mut check = StoreCheck::new(StoreOptions { memory_max: 3 << 20, page_bytes, ..StoreOptions::default() });
        for step in steps.iter().filter(|step| !matches!(step, StoreStep::Policy(_))) {
            check.make_room();
            check.run(step);
        }
        check.now_ms += 30_000_000;
        check.expire();
        check.compare();
        let left: usize = {
            let mut left = 0;
            check.store.each_stripe(|stripe| left += stripe.drain_by_queues());
            left
        };
        prop_assert_eq!(left, 0, "keys that no eviction would reach");
        check.store.each_stripe(|stripe| stripe.check());
    }
}

/// Prefetching must not read invalid memory, whatever a key holds or held.
#[test]
fn collections_of_all_types_and_encodings_can_be_prefetched() {
    use larder_types::object::CollectionType;
    use larder_types::stream::Stream;
    use larder_types::{hash, list, set, zset};

    let store = Store::new(StoreOptions::default());
    let names: Vec<Vec<u8>> = (0..60).map(name).collect();
    let places: Vec<_> = names.iter().map(|name| store.place(name)).collect();
    store.prefetch_deep(0, &places);
    for (number, name) in names.iter().enumerate() {
        let key = store.key(name);
        let mut keys = store.lock_one(key.place.stripe(), 0, store.context(START_MS));
        // An empty collection cannot be stored. Small ones have a compact encoding, large ones do not.
        let texts: Vec<Vec<u8>> = (0..[1, 300][number / 6 % 2]).map(|n| format!("element {n}").into_bytes()).collect();
        let texts = texts.iter().map(Vec::as_slice);
        match number % 6 {
            0 => keys.set(key, NewValue::Set(b"text"), None),
            1 => {
                let mut set = set::Set::new();
                let limits = set::SetLimits { ints_max: 512, entries_max: 128, value_max: 64 };
                texts.for_each(|text| _ = set.add(text, &limits));
                keys.put_object(key, set.into_object(), None);
            }
            2 => {
                let mut hash = hash::Hash::new();
                let limits = hash::HashLimits { entries_max: 128, value_max: 64 };
                texts.for_each(|text| _ = hash.set(text, b"value", hash::ExpiryUpdate::Clear, &limits));
                keys.put_object(key, hash.into_object(), None);
            }
            3 => {
                let mut list = list::List::new();
                list.push(list::ListEnd::Tail, texts, &list::ListLimits::new(8));
                keys.put_object(key, list.into_object(), None);
            }
            4 => {
                let mut zset = zset::ZSet::new();
                let limits = zset::ZSetLimits { entries_max: 128, value_max: 64 };
                texts.for_each(|text| _ = zset.insert(text, 1.5, &limits));
                keys.put_object(key, zset.into_object(), None);
            }
            _ => keys.put_object(key, Stream::new().into_object(), None),
        }
    }
    store.prefetch_deep(0, &places);
    for name in &names {
        let key = store.key(name);
        store.lock_one(key.place.stripe(), 0, store.context(START_MS)).remove(key);
    }
    store.prefetch_deep(0, &places);
    assert!(names.iter().all(|name| {
        let key = store.key(name);
        store.lock_one(key.place.stripe(), 0, store.context(START_MS)).get(key).is_none()
    }));
}
