//! Invalidates copies of values that become stale by the soft TTL of a rule.
//!
//! The key does not change then. Without a message, a client would use its copy until the key's own TTL ends, and no
//! client would load a new value.

use crate::tracking;
use larder_engine::Engine;

/// How long a client may keep a copy of a value that was already stale when it was read, because another client loads
/// the new one.
const STALE_COPY_MS: u64 = 1000;

/// Has a tracked key invalidated when its value becomes stale, in milliseconds since 1970.
pub fn invalidate_when_stale(engine: &Engine, key: &[u8], stale_at_ms: u64, now_ms: u64) {
    // Whole units, so that many reads of a stale value add one entry.
    let earliest = (now_ms / STALE_COPY_MS + 1) * STALE_COPY_MS;
    let at = if stale_at_ms > now_ms { stale_at_ms } else { earliest };
    if let Some(key) = engine.soft_expiries.add(at, key, engine.limits.tracked_keys_max()) {
        invalidate_tracked(engine, &key);
    }
}

/// Invalidates the keys whose values have become stale. The caller holds no stripe.
pub fn invalidate_stale(engine: &Engine, now_ms: u64) {
    engine.soft_expiries.take_due(now_ms).iter().for_each(|(_, key)| invalidate_tracked(engine, key));
}

/// Stops tracking a key and notifies the clients that have read it.
fn invalidate_tracked(engine: &Engine, key: &[u8]) {
    let stripe = engine.store.place(key).stripe();
    engine
        .key_watchers
        .untrack(stripe, key)
        .iter()
        .for_each(|untracked| tracking::invalidate_untracked(engine, untracked));
}
