//! The store with a million keys: single keys, and batches with prefetched keys.

mod common;

use common::{KEY_BYTES, VALUE, key, numbers};
use criterion::{BatchSize, Criterion, Throughput};
use larder_store::hash::{KeyHasher, KeyPlace, STRIPES};
use larder_store::{Key, NewValue, PrefetchProgress, PrefetchWindow, Store, StoreOptions};
use std::hint::black_box;
use std::time::{Duration, Instant};

const KEYS: u64 = 1_000_000;
const NOW_MS: u64 = 1_700_000_000_000;

/// Keys that are generated before the measurement, which then covers only the store.
const SAMPLE_KEYS: usize = 1 << 18;

/// Keys that are added or removed in one measurement.
const EXTRA_KEYS: u64 = 10_000;

fn main() {
    let store = filled();
    let sample: Vec<[u8; KEY_BYTES]> = numbers(KEYS).take(SAMPLE_KEYS).map(key).collect();
    let mut criterion = common::criterion();
    reads(&mut criterion, &store, &sample);
    writes(&mut criterion, &store, &sample);
    inserts_and_removals(&mut criterion, &store);
    criterion.final_summary();
}

fn filled() -> Store {
    let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
    (0..KEYS).for_each(|number| set(&store, store.key(&key(number)), None));
    store
}

fn set(store: &Store, key: Key<'_>, expiry: Option<u64>) {
    store.lock_one(key.place.stripe(), 0, store.context(NOW_MS)).set(key, NewValue::Set(VALUE), expiry);
}

fn get(store: &Store, key: Key<'_>) {
    let mut keys = store.lock_one(key.place.stripe(), 0, store.context(NOW_MS));
    black_box(keys.get(key).expect("every key exists").value());
}

fn reads(criterion: &mut Criterion, store: &Store, sample: &[[u8; KEY_BYTES]]) {
    let mut group = criterion.benchmark_group("store/get");
    for batch in [1, 16, 64] {
        group.throughput(Throughput::Elements(batch as u64));
        let mut batches = sample.chunks_exact(batch).cycle();
        group.bench_function(format!("{batch} at a time"), |bench| {
            bench.iter_batched(
                || batches.next().expect("the iterator cycles"),
                |keys| for_each_key(store, keys, get),
                BatchSize::SmallInput,
            );
        });
    }
    group.finish();
}

fn writes(criterion: &mut Criterion, store: &Store, sample: &[[u8; KEY_BYTES]]) {
    let mut group = criterion.benchmark_group("store/overwrite");
    for batch in [1, 16, 64] {
        group.throughput(Throughput::Elements(batch as u64));
        let mut batches = sample.chunks_exact(batch).cycle();
        group.bench_function(format!("{batch} at a time"), |bench| {
            bench.iter_batched(
                || batches.next().expect("the iterator cycles"),
                |keys| for_each_key(store, keys, |store, key| set(store, key, None)),
                BatchSize::SmallInput,
            );
        });
    }
    group.finish();
}

/// Runs a command for each key. If there are several keys, they are prefetched.
fn for_each_key(store: &Store, keys: &[[u8; KEY_BYTES]], run: impl Fn(&Store, Key<'_>)) {
    const PLACEHOLDER: KeyPlace = KeyPlace { slot: 0, hash: 0 };
    let mut places = [PLACEHOLDER; 64];
    let places = &mut places[..keys.len()];
    for (place, key) in places.iter_mut().zip(keys) {
        *place = store.place(key);
    }
    let mut progress = PrefetchProgress::default();
    let mut window = PrefetchWindow::new(store, 0, places, &mut progress);
    for (number, (bytes, &place)) in keys.iter().zip(&*places).enumerate() {
        window.advance(number);
        run(store, Key { bytes, place });
    }
}

/// Adds and removes keys besides the million existing ones, or lets them expire. One half is timed, and the
/// other restores the state.
fn inserts_and_removals(criterion: &mut Criterion, store: &Store) {
    let extra_keys: Vec<[u8; KEY_BYTES]> = (KEYS..KEYS + EXTRA_KEYS).map(key).collect();
    let insert = |expiry| extra_keys.iter().for_each(|key| set(store, store.key(key), expiry));
    let remove_all = || {
        for key in &extra_keys {
            let key = store.key(key);
            store.lock_one(key.place.stripe(), 0, store.context(NOW_MS)).remove(key);
        }
    };
    let mut group = criterion.benchmark_group("store/10000 keys");
    group.throughput(Throughput::Elements(EXTRA_KEYS)).sample_size(10);
    group.bench_function("set", |bench| {
        bench.iter_custom(|times| (0..times).map(|_| timed(|| insert(None), remove_all)).sum());
    });
    group.bench_function("remove", |bench| {
        bench.iter_custom(|times| {
            let round = |_| {
                insert(None);
                timed(remove_all, || ())
            };
            (0..times).map(round).sum()
        });
    });
    let mut now_ms = NOW_MS;
    group.bench_function("expire", |bench| {
        bench.iter_custom(|times| {
            let mut round = || {
                now_ms += 10_000;
                insert(Some(now_ms));
                timed(|| expire(store, now_ms + 1_000), || ())
            };
            (0..times).map(|_| round()).sum()
        });
    });
    group.finish();
    assert_eq!(store.keys(0), KEYS as usize, "all extra keys were removed");
}

fn timed(measured: impl FnOnce(), undo: impl FnOnce()) -> Duration {
    let start = Instant::now();
    measured();
    let elapsed = start.elapsed();
    undo();
    elapsed
}

fn expire(store: &Store, now_ms: u64) {
    for stripe in 0..STRIPES {
        while store.expire(stripe, store.context(now_ms), 64) {}
    }
}
