//! The end of a load, and its effect on the clients that wait.

use larder_engine::blocking::BlockedOn;
use larder_engine::{Engine, key_watchers};
use larder_rules::Rule;
use larder_store::Key;

/// Ends the load of a key. The next client that waits to load a key of the same rule gets its lease.
pub fn end(engine: &Engine, key: &[u8], token: u64) {
    engine.rules.with_rule(key, |rule| {
        if rule.policy.origin_concurrency.is_some() {
            rule.counts.loads.finish(token);
            admit_next_load(engine, rule);
        }
    });
}

/// Outdates the running loads of the keys that `concerns` selects by physical database and name. All begin with `prefix`.
pub fn outdate(engine: &Engine, prefix: &[u8], concerns: impl Fn(usize, &[u8]) -> bool) {
    note_purge(engine, prefix);
    for (key, token) in engine.key_watchers.revoke_leases(concerns) {
        end(engine, &key, token);
    }
}

/// Outdates the running loads of one key in a physical database, and keeps its value. The caller holds the stripe.
pub fn outdate_key(engine: &Engine, db: usize, key: Key<'_>) {
    if let Some(token) = engine.key_watchers.revoke_lease(key.place.stripe(), db, key.bytes) {
        end(engine, key.bytes, token);
    }
}

/// Tells the rules that keys with a prefix are being purged. In a cluster, the loader of another shard's key may write them.
pub fn note_purge(engine: &Engine, prefix: &[u8]) {
    if !engine.rules.has_any() || !engine.cluster.is_on() {
        return;
    }
    let now_ms = engine.clock.steady_ms();
    for rule in engine.rules.all().iter() {
        if rule.policy.lease && (rule.prefix.starts_with(prefix) || prefix.starts_with(&rule.prefix)) {
            rule.counts.doubt_unread_keys(now_ms + rule.policy.lease_time.as_millis() as u64);
        }
    }
}

/// Wakes the clients that wait to load a key of the rule, as far as its limit on concurrent loads allows.
pub fn admit_next_load(engine: &Engine, rule: &Rule) {
    let Some(limit) = rule.policy.origin_concurrency else { return };
    while let Some((stripe, db, key)) = rule.counts.loads.next_waiting(limit, engine.clock.steady_ms()) {
        if engine.key_watchers.has_waiters(stripe, db, &key, BlockedOn::Value) {
            return key_watchers::mark_ready(stripe, db, &key);
        }
    }
}
