//! Tests of compressed values, with two toy algorithms.

use super::*;
use crate::Eviction;
use crate::hash::KeyHasher;
use crate::header::BlockKind;
use crate::snapshot::{EncodedRecords, RecordView, SnapshotEncoder};
use crate::{LockedKeys, MemcachedMeta, NewValue, StoreOptions, ValueRef, WriteTime};
use larder_base::cache_meta::CacheMeta;

const NOW_MS: u64 = 1_700_000_000_000;

/// A toy algorithm.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ToyCodec {
    /// A count and a byte for each run of equal bytes.
    Runs,
    /// Inverts all bits, so values keep their length.
    Inverse,
}

impl ToyCodec {
    pub(crate) fn dictionary(self) -> Arc<CompressionDictionary> {
        CompressionDictionary::new(Box::new(self))
    }

    fn compress(self, plain: &[u8]) -> Vec<u8> {
        match self {
            ToyCodec::Runs => {
                let runs = plain.chunk_by(|one, next| one == next).flat_map(|run| run.chunks(255));
                runs.flat_map(|run| [run.len() as u8, run[0]]).collect()
            }
            ToyCodec::Inverse => plain.iter().map(|byte| !byte).collect(),
        }
    }

    /// Compresses all that one walk offers. Returns the number of offers.
    pub(crate) fn run(
        self,
        store: &Store,
        dictionary: &Arc<CompressionDictionary>,
        scope: CompressionScope,
        now_ms: u64,
    ) -> usize {
        let copies = copies(store, scope, now_ms);
        for plain in &copies {
            store.install_compressed(plain, dictionary, &self.compress(plain.bytes()), store.context(now_ms));
        }
        copies.len()
    }
}

impl Decompressor for ToyCodec {
    fn decompress(&self, compressed: &[u8], plain: &mut [u8]) -> bool {
        match self {
            ToyCodec::Runs => {
                let runs: Vec<Vec<u8>> = compressed.chunks(2).map(|run| vec![run[1]; usize::from(run[0])]).collect();
                plain.copy_from_slice(&runs.concat());
            }
            ToyCodec::Inverse => plain.copy_from_slice(&self.compress(compressed)),
        }
        true
    }
}

fn copies(store: &Store, scope: CompressionScope, now_ms: u64) -> Vec<PlainValue> {
    let mut walk = CompressionWalk::new(scope);
    std::iter::from_fn(|| walk.step(store, store.context(now_ms), |_| CandidateChoice::Copy)).flatten().collect()
}

fn new_store(options: StoreOptions) -> Store {
    Store::with_hasher(options, KeyHasher::seeded(1))
}

fn with<R>(store: &Store, name: &str, run: impl FnOnce(&mut LockedKeys<'_>, Key<'_>) -> R) -> R {
    let key = store.key(name.as_bytes());
    run(&mut store.lock_one(key.place.stripe(), 0, store.context(NOW_MS)), key)
}

fn set(store: &Store, name: &str, value: &[u8]) {
    with(store, name, |keys, key| keys.set(key, NewValue::Set(value), None));
}

fn get(store: &Store, name: &str) -> Vec<u8> {
    let mut text = Vec::new();
    with(store, name, |keys, key| keys.get(key).unwrap().value().append_to(&mut text));
    text
}

fn is_compressed(store: &Store, name: &str) -> bool {
    with(store, name, |keys, key| matches!(keys.peek(key).unwrap().value(), ValueRef::Compressed(_)))
}

#[test]
fn compression_changes_nothing_but_the_stored_form() {
    for len in [300, 2_000, 50_000, COMPRESSIBLE_LEN_MAX] {
        let (store, dictionary) = (new_store(StoreOptions::default()), ToyCodec::Runs.dictionary());
        let value = vec![b'x'; len];
        with(&store, "key", |keys, key| {
            keys.set(key, NewValue::SetAt(&value, WriteTime::at(NOW_MS)), Some(NOW_MS + 900_000));
            keys.set_cache_meta(key, CacheMeta::new(5_000, 20));
            keys.tag(key, [b"tag".as_slice()].into_iter());
            keys.set_memcached_meta(key, MemcachedMeta { flags: 7, cas: 9 });
        });
        let later = store.context(NOW_MS + 60_000);
        let facts = || {
            with(&store, "key", |keys, key| {
                let (entry, meta) = (keys.entry(key).unwrap(), keys.memcached_meta(key));
                let times = (entry.expiry(), entry.write_time(), entry.cache_meta().0, entry.idle_ms(later));
                let labels = (keys.tags(key).len(), meta.flags, meta.cas);
                (times, labels, entry.uses(), entry.plain_kind(), entry.value().len(), keys.changes())
            })
        };
        let before = facts();
        assert_eq!(ToyCodec::Runs.run(&store, &dictionary, CompressionScope::Untried, later.now_ms), 1);
        assert_eq!(facts(), before);
        assert_eq!((dictionary.usage().values, dictionary.usage().plain_bytes), (1, len as u64));
        assert!(store.totals().live_bytes < len / 4, "{} bytes for {len}", store.totals().live_bytes);
        assert!(get(&store, "key") == value);
    }
}

#[test]
fn a_value_that_changed_since_its_copy_is_left_alone() {
    for len in [300, 5_000] {
        let (store, dictionary) = (new_store(StoreOptions::default()), ToyCodec::Runs.dictionary());
        let mut value = vec![b'x'; len];
        set(&store, "key", &value);
        let plain = copies(&store, CompressionScope::Untried, NOW_MS).remove(0);
        let compressed = ToyCodec::Runs.compress(&value);
        value[len - 1] = b'y';
        set(&store, "key", &value);
        assert!(!store.install_compressed(&plain, &dictionary, &compressed, store.context(NOW_MS)));
        assert!(get(&store, "key") == value);
        assert_eq!(Arc::strong_count(&dictionary), 1);
    }
}

#[test]
fn values_that_do_not_shrink_are_offered_again_only_after_a_write_or_on_request() {
    for len in [300, 5_000] {
        let (store, dictionary) = (new_store(StoreOptions::default()), ToyCodec::Inverse.dictionary());
        let offers = |scope, minutes: u64| ToyCodec::Inverse.run(&store, &dictionary, scope, NOW_MS + minutes * 60_000);
        let value = vec![b'x'; len];
        set(&store, "key", &value);
        assert_eq!([1, 2, 3].map(|minutes| offers(CompressionScope::Untried, minutes)), [1, 0, 0]);
        assert_eq!(offers(CompressionScope::Cold, 4), 1);
        assert!(!is_compressed(&store, "key") && get(&store, "key") == value);
        set(&store, "key", &value);
        assert_eq!(offers(CompressionScope::Untried, 5), 1);
    }
}

#[test]
fn a_stripe_without_untried_values_is_not_visited() {
    let (store, dictionary) = (new_store(StoreOptions::default()), ToyCodec::Runs.dictionary());
    let steps = |minutes: u64| {
        let (mut walk, context) =
            (CompressionWalk::new(CompressionScope::Untried), store.context(NOW_MS + minutes * 60_000));
        std::iter::from_fn(|| walk.step(&store, context, |_| CandidateChoice::Postpone)).count()
    };
    (0..2_000).for_each(|n| set(&store, &format!("{{tag}}short:{n}"), &[b'x'; COMPRESSIBLE_LEN_MIN - 1]));
    assert_eq!(steps(1), STRIPES);
    set(&store, "{tag}long", &[b'x'; 300]);
    assert!(steps(2) > STRIPES && steps(3) > STRIPES, "a postponed value is offered again");
    assert_eq!(ToyCodec::Runs.run(&store, &dictionary, CompressionScope::Untried, NOW_MS + 240_000), 1);
    steps(5);
    assert_eq!(steps(6), STRIPES);
}

#[test]
fn only_frequent_reads_make_a_value_plain() {
    for eviction in [Eviction::AllkeysLarder, Eviction::AllkeysLru, Eviction::AllkeysLfu, Eviction::AllkeysLrm] {
        let store = new_store(StoreOptions { eviction, lfu_log_factor: 0, ..StoreOptions::default() });
        let dictionary = ToyCodec::Runs.dictionary();
        let names: Vec<String> = (0..100).map(|n| format!("{{tag}}{n}")).collect();
        names.iter().for_each(|name| set(&store, name, &[b'x'; 3_000]));
        ToyCodec::Runs.run(&store, &dictionary, CompressionScope::Untried, NOW_MS + 60_000);
        for name in names.iter().cycle().take(2_000) {
            get(&store, name);
        }
        assert_eq!(dictionary.usage().values, 100, "{eviction:?}");
        for _ in 0..16 {
            assert!(get(&store, "{tag}7") == [b'x'; 3_000]);
        }
        assert!(!is_compressed(&store, "{tag}7"), "{eviction:?}");
        assert_eq!(dictionary.usage().values, 99);
        assert!(copies(&store, CompressionScope::Cold, NOW_MS).is_empty(), "{eviction:?}: a hot value is offered");
        assert_eq!(store.totals().used_bytes as u64, store.used_bytes());
    }
}

#[test]
fn reads_do_not_fill_a_store_that_cannot_evict() {
    let store = new_store(StoreOptions { eviction: Eviction::NoEviction, ..StoreOptions::default() });
    set(&store, "key", &[b'x'; 100_000]);
    ToyCodec::Runs.run(&store, &ToyCodec::Runs.dictionary(), CompressionScope::All, NOW_MS);
    store.set_memory_max(store.used_bytes() + 50_000);
    for _ in 0..20 {
        get(&store, "key");
    }
    assert!(is_compressed(&store, "key") && !store.is_over());
}

#[test]
fn the_saved_memory_takes_new_keys() {
    let store = new_store(StoreOptions { memory_max: 8 << 20, ..StoreOptions::default() });
    let dictionary = ToyCodec::Runs.dictionary();
    let mut written = 0;
    for n in 0..6_000 {
        // Runs of eight bytes shrink to a quarter.
        let value: Vec<u8> = (0..200 + n * 37 % 5_000).map(|at| (at / 8) as u8).collect();
        set(&store, &format!("{{{}}}{n}", n % 16), &value);
        written += value.len();
        if n % 100 == 0 {
            ToyCodec::Runs.run(&store, &dictionary, CompressionScope::Untried, NOW_MS);
        }
    }
    assert!(written > 14 << 20);
    assert_eq!(store.totals().counters.evicted, 0);
}

#[test]
fn short_values_keep_their_encoding() {
    let store = new_store(StoreOptions::default());
    set(&store, "set", b"text");
    with(&store, "edited", |keys, key| keys.set(key, NewValue::Raw(b"text"), None));
    ToyCodec::Runs.run(&store, &ToyCodec::Runs.dictionary(), CompressionScope::All, NOW_MS);
    for (name, kind) in [("set", BlockKind::Bytes), ("edited", BlockKind::Raw)] {
        assert!(is_compressed(&store, name));
        for _ in 0..20 {
            assert_eq!(get(&store, name), b"text");
            assert_eq!(with(&store, name, |keys, key| keys.peek(key).unwrap().plain_kind()), kind);
        }
        assert!(!is_compressed(&store, name));
    }
}

/// Joins the values of a snapshot.
#[derive(Default)]
struct JoinedValues(EncodedRecords);

impl SnapshotEncoder for JoinedValues {
    fn encode(&mut self, item: RecordView<'_>) {
        item.value.append_to(&mut self.0.bytes);
    }

    fn drain(&mut self) -> EncodedRecords {
        std::mem::take(&mut self.0)
    }

    fn buffered_bytes(&self) -> usize {
        self.0.bytes.len()
    }
}

#[test]
fn a_snapshot_reads_values_that_were_compressed_and_flushed_since_it_began() {
    let (store, dictionary) = (new_store(StoreOptions::default()), ToyCodec::Runs.dictionary());
    set(&store, "kept", &[b'x'; 300]);
    set(&store, "overwritten", &[b'x'; 5_000]);
    let mut snapshot = store.begin_snapshot(2_000, || Box::new(JoinedValues::default())).unwrap();
    set(&store, "later", &[b'y'; 300]);
    assert_eq!(ToyCodec::Runs.run(&store, &dictionary, CompressionScope::All, NOW_MS), 3);
    set(&store, "overwritten", &[b'y'; 5_000]);
    store.flush_all();
    assert_eq!(dictionary.usage(), CompressionUsage::default());
    drop(dictionary);
    let mut captured = Vec::new();
    for record in std::iter::from_fn(|| snapshot.next_step()).flat_map(|step| step.large) {
        record.view(|item| item.value.append_to(&mut captured));
    }
    assert!(captured == [b'x'; 5_300]);
}

#[test]
fn a_declined_value_that_is_hot_at_a_rescan_is_offered_once_it_is_cold() {
    for len in [300, 50_000] {
        let store = new_store(StoreOptions { eviction: Eviction::NoEviction, ..StoreOptions::default() });
        set(&store, "key", &vec![b'x'; len]);
        store.decline_compression(&copies(&store, CompressionScope::All, NOW_MS)[0]);
        assert!(copies(&store, CompressionScope::Cold, NOW_MS).is_empty());
        assert_eq!(copies(&store, CompressionScope::Untried, NOW_MS + 60_000).len(), 1);
    }
}

#[test]
fn a_dictionary_is_dropped_with_its_last_value() {
    let (store, dictionary) = (new_store(StoreOptions::default()), ToyCodec::Runs.dictionary());
    for name in ["deleted", "overwritten", "edited"] {
        set(&store, name, &[b'x'; 300]);
    }
    ToyCodec::Runs.run(&store, &dictionary, CompressionScope::Untried, NOW_MS);
    let weak = Arc::downgrade(&dictionary);
    drop(dictionary);
    assert!(with(&store, "deleted", |keys, key| keys.remove(key)));
    set(&store, "overwritten", &[b'y'; 5_000]);
    assert_eq!(weak.upgrade().map(|dictionary| dictionary.usage().values), Some(1));
    assert!(with(&store, "edited", |keys, key| keys.edit(key, 0, &|touch| touch(0..1), |bytes| bytes[0] = b'y')));
    assert!(weak.upgrade().is_none());
}

#[test]
fn savings_are_counted_by_prefix() {
    let (store, dictionary) = (new_store(StoreOptions::default()), ToyCodec::Runs.dictionary());
    set(&store, "cold:1", &[b'x'; 2_000]);
    ToyCodec::Runs.run(&store, &dictionary, CompressionScope::All, NOW_MS);
    set(&store, "new:1", &[b'x'; 2_000]);
    let mut walk = crate::usage_walk::UsageWalk::of_part(0, 1);
    while walk.step(&store, store.context(NOW_MS)) {}
    let rows = walk.usage.prefixes.rows();
    let saved = |prefix: &[u8]| rows.iter().find(|row| *row.0 == *prefix).unwrap().1.compression_saved;
    assert_eq!((saved(b"cold:"), saved(b"new:")), (dictionary.usage().saved_bytes(), 0));
    assert!(saved(b"cold:") > 1_900);
}

#[test]
fn a_moved_value_stays_compressed() {
    for len in [300, 50_000] {
        let (store, dictionary) = (new_store(StoreOptions::default()), ToyCodec::Runs.dictionary());
        let value = vec![b'x'; len];
        set(&store, "old", &value);
        ToyCodec::Runs.run(&store, &dictionary, CompressionScope::All, NOW_MS);
        let usage = dictionary.usage();
        let taken = with(&store, "old", |keys, key| keys.take(key)).unwrap();
        with(&store, "new", |keys, key| keys.put(key, taken));
        assert!(is_compressed(&store, "new"));
        assert_eq!((get(&store, "new"), dictionary.usage()), (value, usage));
    }
}
