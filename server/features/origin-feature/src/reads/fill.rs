//! Stores the result of a load like a client's write: under its rule, with events, and in the replication stream.

use super::*;
use larder_base::cache_meta::CacheMeta;
use larder_commands::cache::{ExpirySpec, WrittenValue, retention_of};
use larder_commands::string::{ExpiryOption, SetMode};
use larder_operations::key_events::EmitEvents;
use larder_origin::Origin;
use larder_rules::{LoadLease, lease};
use larder_store::WriteTime;
use larder_types::hash::ExpiryUpdate;
use std::time::Duration;

/// How long a result that is not in the store is kept for other nodes. A ticket is lost with its connection.
const POLLED_KEEP_MS: u64 = 200;

/// Ends a load. Its result is stored if the node `may_store` now, and nothing has changed the key in the meantime.
pub fn finish_load(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    load: &OriginLoad,
    result: Result<Loaded, LoadError>,
    may_store: bool,
) {
    let polled_ms = if load.is_polled.load(Relaxed) { POLLED_KEEP_MS } else { 0 };
    let keep_ms = match &result {
        _ if !crate::in_flight::is_current(cx.engine, load) || load.readers.is_closed() => 0,
        // The origin has not been asked, so the key needs no rest.
        Err(error) if error.kind == FailureKind::BreakerOpen => polled_ms,
        Err(error) => {
            let pause_ms = back_off_ms(cx, key, load);
            if error.is_refusal && may_store {
                remove(cx, key);
            }
            polled_ms.max(pause_ms)
        }
        Ok(loaded) if may_store && store(cx, key, load, loaded) => 0,
        Ok(_) => polled_ms,
    };
    if keep_ms > 0 {
        lookup::take_lease(cx, key, load);
    }
    crate::in_flight::end_origin_load(cx.engine, load, result, keep_ms);
}

/// The pause after a failed load. As for clients, it grows only while readers get a stale value.
fn back_off_ms(cx: &mut Ctx<'_>, key: Key<'_>, load: &OriginLoad) -> u64 {
    let Lookup { state, rule } = lookup::look_up(cx, key, &load.source);
    let failed_loads =
        cx.engine.key_watchers.with_lease(load.stripe, cx.store.db(), key.bytes, LoadLease::count_failure);
    let has_stale = matches!(state, EntryState::Missing(StaleUse { if_error: true, .. }));
    lease::back_off_ms(millis(rule.policy.back_off), failed_loads.filter(|_| has_stale).unwrap_or(1))
}

/// Returns whether readers will find the result in the store, also those that ask again a moment later.
fn store(cx: &mut Ctx<'_>, key: Key<'_>, load: &OriginLoad, Loaded { value, lifetime }: &Loaded) -> bool {
    let bytes: usize = match value.as_ref().filter(|_| !lifetime.no_store) {
        Some(Value::String(bytes)) => bytes.len(),
        Some(Value::Hash(fields)) => fields.iter().map(|(name, value)| name.len() + value.len()).sum(),
        None => 0,
    };
    if cx.check_value_size(key, bytes).is_err() {
        return false;
    }
    let (source, rule) = (&load.source, lookup::rule_of(cx, key));
    let usual_ttl = if value.is_some() { source.ttl } else { rule.policy.negative_ttl.unwrap_or(source.negative_ttl) };
    let ttl_ms = millis(lifetime.ttl.unwrap_or(usual_ttl));
    // The context is a millisecond behind, so that a value with a TTL of 0 is stored, and stale for all readers.
    let until = cx.now_ms() + ttl_ms + 1;
    match value.as_ref().filter(|_| !lifetime.no_store) {
        Some(Value::String(bytes)) => {
            string::set_with_rule(cx, key, bytes, (Some(until), None), ExpiryOption::Unspecified, SetMode::Verified);
        }
        Some(Value::Hash(fields)) => store_hash(cx, key, fields, until),
        None => {
            remove(cx, key);
            if !lifetime.no_store && ttl_ms > 0 {
                cx.store.set_absent(key, ttl_ms, &load.tags());
                rule.counts.absent_set.add(1);
            }
            return cx.store.is_absent(key) && ttl_ms > POLLED_KEEP_MS;
        }
    }
    // A limit may have evicted it.
    let Some(meta) = cx.store.entry(key).map(CacheEntry::cache_meta) else { return false };
    let stated = [lifetime.stale_while_revalidate, lifetime.stale_if_error, lifetime.has_etag.then_some(source.ttl)];
    let grace_ms = stated.into_iter().flatten().max().map_or(0, millis);
    // If the origin has stated both times, those of the rule do not apply, also after the node has lost its notes.
    if grace_ms > meta.grace_ms() || lifetime.stale_while_revalidate.is_some() && lifetime.stale_if_error.is_some() {
        cx.store.set_cache_meta(key, CacheMeta::new(grace_ms, meta.cost_ms()));
    }
    keep_for_outage(cx, key, &source.origin);
    cache::add_tags(cx, key, &load.tags());
    ttl_ms > POLLED_KEEP_MS
}

/// Keeps a value after its TTL for as long as it may have to stand in for failed loads.
pub fn keep_for_outage(cx: &mut Ctx<'_>, key: Key<'_>, origin: &Origin) {
    let time_ms = millis(origin.time_to_keep());
    let entry = cx.store.entry(key).or_else(|| cx.store.stale_entry(key));
    if let Some(meta) =
        entry.map(CacheEntry::cache_meta).filter(|meta| meta.grace_ms() < time_ms && !meta.is_negative())
    {
        // A grace period is rounded down by up to a 32nd.
        cx.store.set_cache_meta(key, CacheMeta::new(time_ms + time_ms / 16, meta.cost_ms()));
    }
}

/// Removes an entry, so that it is not served stale either.
pub fn remove(cx: &mut Ctx<'_>, key: Key<'_>) {
    if cx.store.remove(key) {
        cx.event(EventClass::Generic, "del", key.bytes);
        cx.replicate(&[b"DEL", key.bytes]);
    }
}

fn store_hash(cx: &mut Ctx<'_>, key: Key<'_>, fields: &[(String, Vec<u8>)], until: u64) {
    let retention =
        retention_of(cx, key, Some(WrittenValue { bytes: b"", is_verified: true }), Some(until), ExpirySpec::Relative);
    let until = retention.expiry_ms.unwrap_or(until);
    cx.store.remove(key);
    if let Ok(mut hash) = cx.store.open_or_new::<Hash>(key) {
        set_fields(cx.engine, &mut hash, fields);
    }
    cx.store.set_expiry(key, Some(until));
    cx.store.set_write_time(key, WriteTime::at(cx.now_ms()));
    retention.apply(cx, key);
    cx.event(EventClass::Hash, "hset", key.bytes);
    cx.event(EventClass::Generic, "expire", key.bytes);
    let pairs = fields.iter().flat_map(|(name, value)| [name.as_bytes(), value]);
    cx.replicate(&[b"DEL", key.bytes]);
    cx.replicate(&[b"HSET", key.bytes].into_iter().chain(pairs).collect::<Vec<_>>());
    cx.replicate_expiry(key, until);
}

pub(super) fn set_fields(engine: &Engine, hash: &mut Hash, fields: &[(String, Vec<u8>)]) {
    let limits = engine.limits.of_hash();
    for (name, value) in fields {
        hash.set(name.as_bytes(), value, ExpiryUpdate::Clear, &limits);
    }
}

fn millis(span: Duration) -> u64 {
    span.as_millis() as u64
}
