//! Compresses cold values while memory is short, on the thread `larder-compress`.
//!
//! The thread is parked until the periodic tick finds the node near its limit. It then works in short slices with a sleep
//! after each. So it seldom loses its core in the middle of a slice, though its priority is low. It holds a stripe only to
//! copy values out and to put one back, and never the barrier. Writers that outrun it continue its search themselves:
//! see [`crate::room`].

use larder_compress::{Backoff, FloodDetector, GroupPath, Rejection, Traffic};
use larder_engine::Engine;
use larder_engine::compression::{CompressionSearch, CompressionWork};
use larder_observe::process;
use larder_store::{
    CandidateChoice, CompressionCandidate, CompressionDictionary, CompressionScope, CompressionWalk, Eviction, Key,
    LockedKeys, PlainValue, each_prefix,
};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Values are compressed while this part of the memory limit is taken. The rest absorbs bursts of writes.
const PRESSURE_MIN: f64 = 0.75;

/// How long the thread works, and how long it then sleeps.
const SLICE: Duration = Duration::from_micros(500);
const PAUSE: Duration = Duration::from_micros(100);

/// Writers give up after this many steps, which are two passes if no stripe has anything to offer.
const STEPS_MAX: u32 = 2 * (larder_store::hash::STRIPES as u32 + 1);

/// They start to count again once they have saved this part of the limit, as 1/n, or this many bytes.
const PAYOFF_PART: u64 = 512;
const PAYOFF_BYTES_MAX: u64 = 256 << 10;

/// A prefix may have its own dictionary for each so many bytes of the limit. That bounds dictionaries to 8 % of it.
const LIMIT_BYTES_PER_GROUP: u64 = 8 << 20;
const GROUPS_MAX: u64 = 128;

/// A replaced dictionary stays until its last value goes, at an eighth of its memory.
const DICTIONARIES_PER_GROUP: usize = 4;

/// In a flood, writers compress only if a value saves this many bytes on average. Shorter values take several times as
/// long to compress as to write.
const FLOOD_SAVING_MIN: u64 = 512;

/// Whether values should be compressed now.
fn is_wanted(engine: &Engine) -> bool {
    engine.store.memory_pressure() >= PRESSURE_MIN && engine.settings.compress_values()
}

/// Wakes the thread if it has work. Called at every tick. Once a second, it may also free dictionaries.
pub fn wake_if_needed(engine: &Engine, is_new_second: bool) {
    if is_wanted(engine) || (is_new_second && engine.compression.holds_memory()) {
        engine.compression.wake();
    }
}

/// The body of the thread. It ends once the node is stopping and the thread is unparked.
pub fn run(engine: &Engine) {
    process::lower_thread_priority();
    engine.compression.attach_thread();
    while !engine.is_stopping() {
        // Writers that need room must not wait for a thread of low priority.
        if is_wanted(engine) && !engine.store.awaits_compression() && run_slice(engine) {
            std::thread::sleep(PAUSE);
            continue;
        }
        free_unused(engine);
        std::thread::park();
    }
}

/// Compresses for one slice on the calling thread while the store awaits that, and ends the turn if too little shrinks.
/// Does nothing while another thread searches. The caller holds no stripe.
pub(crate) fn take_turn(engine: &Engine) {
    let store = &engine.store;
    if !is_wanted(engine) {
        return store.end_compression_turn();
    }
    let Some(mut search) = engine.compression.search.try_lock_for(SLICE) else { return };
    let is_flooded = is_flooded(engine, &mut search) == Some(true);
    let payoff_bytes = (store.memory_max() / PAYOFF_PART).min(PAYOFF_BYTES_MAX);
    let started = Instant::now();
    while store.awaits_compression() && started.elapsed() < SLICE {
        advance(engine, &mut search);
        search.steps += 1;
        let has_paid_off = search.saved_bytes > payoff_bytes;
        if has_paid_off || search.steps == STEPS_MAX {
            if is_flooded && search.saved_bytes < search.values * FLOOD_SAVING_MIN {
                store.suspend_compression_turns();
            } else if !has_paid_off {
                store.end_compression_turn();
            }
            (search.steps, search.values, search.saved_bytes) = (0, 0, 0);
        }
    }
    search.floods.discount(started.elapsed());
}

/// Compresses the value of a locked key in the database `db`, if that is allowed and pays.
pub(crate) fn compress_locked(engine: &Engine, keys: &mut LockedKeys<'_>, db: usize, key: Key<'_>) {
    if is_wanted(engine) && !is_exempt(engine, key.bytes) {
        keys.compress(key, |value| work_on(engine, |work| encode(engine, work, db, value, false)).ok());
    }
}

/// Compresses every string that no rule exempts, even if it is hot or grows. Returns their number. The caller holds no stripe.
pub fn compress_all(engine: &Engine) -> u64 {
    let mut search = engine.compression.search.lock();
    let mut walk = CompressionWalk::new(CompressionScope::All);
    std::iter::from_fn(|| step(engine, &mut search, &mut walk, true)).sum()
}

/// Runs a closure on the compressor, after bringing that up to date with flushes, users and the memory limit.
fn work_on<R>(engine: &Engine, run: impl FnOnce(&mut CompressionWork) -> R) -> R {
    let mut held = engine.compression.work.lock();
    forget_flushed(engine, &mut held);
    let work = held.get_or_insert_default();
    work.audiences.update(&engine.users);
    work.compressor.set_groups_max(groups_max(engine));
    let result = run(work);
    engine.compression.update_memory(&engine.store, work.compressor.memory());
    result
}

fn groups_max(engine: &Engine) -> usize {
    match engine.store.memory_max() {
        0 => GROUPS_MAX as usize,
        limit => (limit / LIMIT_BYTES_PER_GROUP).min(GROUPS_MAX) as usize,
    }
}

fn forget_flushed(engine: &Engine, held: &mut Option<CompressionWork>) {
    for db in engine.compression.take_flushed() {
        match (db, held.as_mut()) {
            (Some(db), Some(work)) => work.compressor.forget_database(db),
            _ => *held = None,
        }
    }
}

/// Frees the dictionaries that have lost their last value, and the whole compressor if it has no more use.
fn free_unused(engine: &Engine) {
    let compression = &engine.compression;
    let Some(mut search) = compression.search.try_lock() else { return };
    if !is_wanted(engine) {
        search.floods = FloodDetector::default();
    }
    let mut held = compression.work.lock();
    forget_flushed(engine, &mut held);
    if !engine.settings.compress_values() || (!is_wanted(engine) && compression.usage().values == 0) {
        *held = None;
        *search = CompressionSearch::default();
    }
    if let Some(work) = held.as_mut() {
        work.compressor.drop_unused(|dictionary| dictionary.usage().values > 0);
    }
    compression.update_memory(&engine.store, held.as_ref().map_or(0, |work| work.compressor.memory()));
}

/// Continues the pass over the store for one slice, unless there may be a flood. Returns whether it has more to do.
fn run_slice(engine: &Engine) -> bool {
    let mut search = engine.compression.search.lock();
    if is_flooded(engine, &mut search) != Some(false) {
        return false;
    }
    let started = Instant::now();
    while advance(engine, &mut search) {
        if started.elapsed() >= SLICE {
            return true;
        }
    }
    false
}

/// Takes a step of the pass over the store, or of a new one. Returns whether the pass goes on.
fn advance(engine: &Engine, search: &mut CompressionSearch) -> bool {
    let mut walk = search.walk.take().unwrap_or_else(|| {
        let is_rescan = engine.compression.take_rescan();
        CompressionWalk::new(if is_rescan { CompressionScope::Cold } else { CompressionScope::Untried })
    });
    search.walk = step(engine, search, &mut walk, false).map(|_| walk);
    search.walk.is_some()
}

fn is_exempt(engine: &Engine, key: &[u8]) -> bool {
    engine.rules.has_any() && engine.rules.with_rule(key, |rule| rule.policy.compress) == Some(false)
}

/// Compresses the next few values of a walk. Returns how many were replaced, or `None` at its end.
fn step(engine: &Engine, search: &mut CompressionSearch, walk: &mut CompressionWalk, is_forced: bool) -> Option<u64> {
    let Engine { store, compression, .. } = engine;
    let mut databases = Vec::new();
    let choose = |CompressionCandidate { db, key, .. }: CompressionCandidate<'_>| {
        if is_exempt(engine, key) || (!is_forced && search.backoff.skips(db, longest_prefix(key))) {
            return CandidateChoice::Decline;
        }
        databases.push(db);
        CandidateChoice::Copy
    };
    let context = || store.context(engine.clock.now_ms());
    let values = walk.step(store, context(), choose)?;
    if values.is_empty() {
        return Some(0);
    }
    let (results, has_trained) = work_on(engine, |work| {
        let results = values.iter().zip(&databases).map(|(value, db)| encode(engine, work, *db, value, is_forced));
        let results: Vec<_> = results.collect();
        let has_room = compression.dictionary_count() < groups_max(engine) * DICTIONARIES_PER_GROUP;
        (results, work.compressor.train(has_room, |decoder| compression.register(decoder)))
    });
    let mut count = 0;
    for ((value, db), result) in values.iter().zip(databases).zip(results) {
        // Backing off from samples would delay the dictionary that they need.
        search.backoff.record(db, longest_prefix(value.key()), !matches!(result, Err(Rejection::Incompressible)));
        match result {
            Ok((dictionary, frame)) if store.install_compressed(value, &dictionary, &frame, context()) => {
                count += 1;
                search.values += 1;
                search.saved_bytes += value.bytes().len().saturating_sub(frame.len()) as u64;
            }
            Ok(_) => {}
            Err(_) => store.decline_compression(value),
        }
    }
    if has_trained {
        // Values that did not shrink may do so now.
        search.backoff = Backoff::default();
        search.steps = 0;
        compression.request_rescan();
    }
    Some(count)
}

/// The dictionary for a value of the database `db`, and its compressed bytes.
fn encode(
    engine: &Engine,
    work: &mut CompressionWork,
    db: usize,
    value: &PlainValue,
    is_forced: bool,
) -> Result<(Arc<CompressionDictionary>, Vec<u8>), Rejection> {
    let mut path = GroupPath::new(db, work.audiences.of(value.key()));
    each_prefix(value.key(), |prefix| path.push(prefix));
    let compressed = work.compressor.compress(&path, value.bytes(), is_forced)?;
    Ok((Arc::clone(compressed.dictionary.unwrap_or(&engine.compression.no_dictionary)), compressed.frame.to_vec()))
}

fn longest_prefix(key: &[u8]) -> &[u8] {
    let mut len = 0;
    each_prefix(key, |prefix| len = prefix.len());
    &key[..len]
}

/// Whether there is a flood, if that is known. A node that cannot evict has none, nor has one that loads its data.
fn is_flooded(engine: &Engine, search: &mut CompressionSearch) -> Option<bool> {
    if engine.store.is_replica() || engine.store.eviction() == Eviction::NoEviction || engine.loading.is_on() {
        return Some(false);
    }
    search.floods.update(Instant::now(), || {
        let counters = engine.store.totals().counters;
        Traffic { writes: counters.changes, hits: counters.hits, restores: engine.compression.restores.load(Relaxed) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_pipeline::testing::TestClient;
    use larder_testing::Random;

    #[test]
    fn writers_leave_only_a_flood_of_short_values_to_eviction() {
        for (len, is_flood, policy, is_left) in [
            (300, true, "allkeys-lru", true),
            (300, false, "allkeys-lru", false),
            (300, true, "noeviction", false),
            (3000, true, "allkeys-lru", false),
        ] {
            let mut client = TestClient::new();
            (0..10_000_000 / len)
                .for_each(|number| client.check(&format!("SET k:{number} {}", "x".repeat(len)), "+OK"));
            client.check(&format!("CONFIG SET maxmemory-policy {policy} maxmemory 8mb"), "+OK");
            let engine = &client.node;
            // A window that ends in the future keeps its result however long the test takes.
            for (seconds, writes) in [(0, 0), (1000, if is_flood { u64::MAX } else { 0 })] {
                let time = Instant::now() + Duration::from_secs(seconds);
                engine.compression.search.lock().floods.update(time, || Traffic { writes, hits: 0, restores: 0 });
            }
            while engine.store.awaits_compression() {
                take_turn(engine);
            }
            assert_eq!(engine.compression.usage().saved_bytes() < 1 << 20, is_left, "{len}, {is_flood}, {policy}");
        }
    }

    /// The length of a value's frame shows whether a secret is in the dictionary.
    #[test]
    fn memory_usage_reveals_nothing_of_other_users_or_of_flushed_values() {
        let mut random = Random::new(1);
        let secret: String = (0..40).map(|_| format!("{:016x}", random.next())).collect();
        for (first, key, is_known) in [
            ("PING", "user:8:guess", true),
            ("PING", "user:7:guess", false),
            ("SELECT 1", "user:8:guess", false),
            ("SWAPDB 0 1", "user:8:guess", false),
            ("FLUSHDB", "user:8:guess", false),
            ("FLUSHALL", "user:8:guess", false),
        ] {
            let mut client = TestClient::new();
            client.check("ACL SETUSER guest on nopass +@all ~user:7:*", "+OK");
            for number in 1000..2000 {
                client.check(&format!("SET user:{number}:token {secret}{number}"), "+OK");
            }
            assert_eq!(compress_all(&client.node), 1000);
            client.run(first);
            let before = client.node.compression.usage().stored_bytes;
            client.check(&format!("SET {key} {secret}"), "+OK");
            assert_eq!(compress_all(&client.node), 1);
            let stored_bytes = client.node.compression.usage().stored_bytes - before;
            assert_eq!(stored_bytes < 200, is_known, "{first}, {key}: {stored_bytes} bytes");
        }
    }
}
