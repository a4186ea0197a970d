//! Makes room under the memory limit, in one order for every caller: compress, then evict, then refuse.
//!
//! The store evicts for a write by itself only after [`make`] has found nothing more to compress, or if a single command
//! takes it far beyond its limit.

use crate::compression;
use larder_base::user_data::UserData;
use larder_engine::Engine;
use larder_engine::context::Ctx;
use larder_store::{AccessContext, Eviction, ExpiryMode, each_prefix};
use std::sync::atomic::Ordering::Relaxed;

/// A replica is as full as its primary. It delays its acknowledgements only from this pressure, when it has outgrown that.
const REPLICA_PRESSURE_MIN: f64 = 1.1;

/// Only a transaction or script that writes much takes a node beyond this pressure.
const ATOMIC_PRESSURE_MIN: f64 = 1.02;

const LOGGED_KEY_LEN_MAX: usize = 128;

/// What [`make`] has achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// A write may run: there is room, or the store is on its way to a lower limit.
    Made,
    /// Compression has more to do. A write waits a moment, and asks again.
    Pending,
    /// Nothing shrinks, and nothing can be evicted.
    Lacking,
}

/// Compresses for a moment, or evicts up to `evictions_max` keys, if the store needs room. The caller holds no stripe.
pub fn make(engine: &Engine, context: AccessContext, evictions_max: usize) -> Room {
    let store = &engine.store;
    if store.awaits_compression() {
        compression::take_turn(engine);
    }
    if store.awaits_compression() {
        return if store.has_gained_room() { Room::Made } else { Room::Pending };
    }
    if store.evict_excess(context, evictions_max) {
        Room::Made
    } else if store.resume_compression_turns() {
        Room::Pending
    } else {
        Room::Lacking
    }
}

/// Makes room after the calling thread has taken in data from a file or the primary, as far as that needs no eviction. The
/// data is plain, so it may be several times the limit that it once fitted into. The caller holds no stripe.
pub fn make_after_inflow(engine: &Engine) {
    let store = &engine.store;
    while store.is_over() && (engine.loading.is_on() || store.memory_pressure() >= REPLICA_PRESSURE_MIN) {
        let context = AccessContext { expiry_mode: ExpiryMode::PrimaryStream, ..store.context(engine.clock.now_ms()) };
        if make(engine, context, 1) != Room::Pending {
            return;
        }
    }
}

/// Makes room after a command of a transaction or script, which holds locks and cannot wait: its own values are compressed.
/// Otherwise short edits of many compressed values would take many times the limit.
#[cold]
pub fn make_in_atomic_run(cx: &mut Ctx<'_>) {
    let engine = cx.engine;
    if cx.info.is_write() && engine.store.memory_pressure() >= ATOMIC_PRESSURE_MIN {
        let db = engine.store.logical(cx.store.db());
        for key in cx.info.key_positions(cx.words).into_iter().map(|at| engine.store.key(cx.words.get(at))) {
            if cx.store.holds(key.place.stripe()) {
                compression::compress_locked(engine, &mut cx.store, db, key);
            }
        }
    }
}

/// What an operator can do about a full node that refuses writes under this policy.
pub fn remedy(policy: Eviction) -> &'static str {
    match policy {
        Eviction::Larder => {
            "Memory is full of keys that cannot be loaded again, such as lists, hashes and counters without a TTL. Raise \
             maxmemory. If some are only a cache, give them a TTL or run: CACHE.RULE SET PREFIX evict on. CACHE.TOP lists \
             the largest prefixes."
        }
        Eviction::NoEviction => {
            "Memory is full, and maxmemory-policy is noeviction. Raise maxmemory, or set the policy larder, which evicts only \
             cached keys."
        }
        _ if policy.volatile_only() => {
            "Memory is full of keys without a TTL, or under a rule with 'evict off'. Raise maxmemory, or give keys a TTL."
        }
        _ => "Memory is full of Bloom filters, or of keys under a rule with 'evict off'. Raise maxmemory.",
    }
}

/// Counts a write that is refused for lack of room. The first is logged with the remedy, then the tenth, the hundredth and so on.
#[cold]
pub fn note_refusal(engine: &Engine) {
    let count = engine.stats.refused_writes.fetch_add(1, Relaxed) + 1;
    if count == 10_u64.pow(count.ilog10()) {
        tracing::warn!(count, "writes are refused with OOM. {}", remedy(engine.store.eviction()));
    }
}

/// Warns once if a key was evicted that looks like a queue, which no application can load again. Called at every tick.
pub fn log_evicted_queue(engine: &Engine) {
    let Some(mut key) = engine.store.activity.take_evicted_queue() else { return };
    key.truncate(LOGGED_KEY_LEN_MAX);
    let mut prefix_len = key.len();
    each_prefix(&key, |prefix| prefix_len = prefix_len.min(prefix.len()));
    tracing::warn!(
        "the list or stream '{}' has no TTL, and was evicted for lack of memory. To keep such keys, run: \
         CACHE.RULE SET {} evict off",
        UserData(key.escape_ascii()),
        UserData(key[..prefix_len].escape_ascii()),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_pipeline::testing::TestClient;

    #[test]
    fn inflow_is_compressed_once_it_does_not_fit() {
        for (is_loading, pressure, is_compressed) in
            [(true, 0.8, false), (true, 1.05, true), (false, 1.05, false), (false, 1.3, true)]
        {
            let mut client = TestClient::new();
            client.check("CONFIG SET maxmemory-policy allkeys-lru maxmemory 1gb", "+OK");
            for number in 0..500 {
                client.check(&format!("SET page:{number} {}", "text".repeat(5000)), "+OK");
            }
            let taken_bytes = client.node.store.memory_pressure() * client.node.store.memory_max() as f64;
            client.check(&format!("CONFIG SET maxmemory {}", (taken_bytes / pressure) as u64), "+OK");
            let engine = &client.node;
            match is_loading {
                true => engine.loading.begin(0),
                false => engine.store.set_replica(true),
            }
            make_after_inflow(engine);
            assert_eq!(engine.compression.usage().values > 0, is_compressed, "{is_loading}, {pressure}");
            assert_eq!(engine.store.totals().counters.evicted, 0);
        }
    }
}
