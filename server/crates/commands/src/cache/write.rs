//! How long written values are kept under a rule: TTL jitter, negative TTLs and stale times.

use super::Ctx;
use larder_base::cache_meta::CacheMeta;
use larder_rules::{Rule, RulePolicy};
use larder_store::{Key, NewValue, WriteTime};
use std::sync::atomic::Ordering::Relaxed;

/// How a value that is about to be written is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// When it expires, in milliseconds since 1970, if ever.
    pub expiry_ms: Option<u64>,
    /// The cache state that is stored with the expiry.
    pub meta: CacheMeta,
    /// Whether the time of the write is stored, too.
    pub has_write_time: bool,
}

impl Retention {
    fn without_rule(until: Option<u64>) -> Retention {
        Retention { expiry_ms: until, meta: CacheMeta::default(), has_write_time: false }
    }

    /// The value in the form that the store takes.
    #[inline]
    pub fn value<'a>(self, cx: &Ctx<'_>, bytes: &'a [u8]) -> NewValue<'a> {
        if self.has_write_time { NewValue::SetAt(bytes, WriteTime::at(cx.now_ms())) } else { NewValue::Set(bytes) }
    }

    /// Stores the cache state of a key that was just written.
    #[inline]
    pub fn apply(self, cx: &mut Ctx<'_>, key: Key<'_>) {
        if self.meta != CacheMeta::default() {
            cx.store.set_cache_meta(key, self.meta);
        }
    }
}

/// How the command specified the expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpirySpec {
    /// Not at all, or relative to now. The rule may shorten it.
    Relative,
    /// As a point in time, or unchanged (`KEEPTTL`). The rule leaves it alone.
    Absolute,
    /// Together with a condition, as for locks (`SET NX`). No rule applies.
    Conditional,
}

/// Applies the key's rule to a value that is to expire at `until`. Values from a primary have already been through its
/// rules.
#[inline]
pub fn retention_of(
    cx: &Ctx<'_>,
    key: Key<'_>,
    value: Option<&[u8]>,
    until: Option<u64>,
    spec: ExpirySpec,
) -> Retention {
    if cx.engine.rules.has_any() {
        retention_by_rule(cx, key, value, until, spec)
    } else {
        Retention::without_rule(until)
    }
}

/// Sets the expiry of an existing key, as its rule says. Returns the resulting time.
pub fn set_expiry(cx: &mut Ctx<'_>, key: Key<'_>, until: u64, spec: ExpirySpec) -> u64 {
    let retention = retention_of(cx, key, None, Some(until), spec);
    cx.store.set_expiry(key, retention.expiry_ms);
    retention.apply(cx, key);
    retention.expiry_ms.unwrap_or(until)
}

#[inline(never)]
fn retention_by_rule(
    cx: &Ctx<'_>,
    key: Key<'_>,
    value: Option<&[u8]>,
    until: Option<u64>,
    spec: ExpirySpec,
) -> Retention {
    let retention = cx.engine.rules.with_rule(key.bytes, |rule| apply_rule(rule, cx, key, value, until, spec));
    retention.unwrap_or(Retention::without_rule(until))
}

fn apply_rule(
    rule: &Rule,
    cx: &Ctx<'_>,
    key: Key<'_>,
    value: Option<&[u8]>,
    until: Option<u64>,
    spec: ExpirySpec,
) -> Retention {
    let (policy, now) = (&rule.policy, cx.now_ms());
    if cx.session.is_primary {
        let is_absent = until.is_some() && policy.absent_value.is_some() && value == policy.absent_value.as_deref();
        return match is_absent {
            true => Retention { expiry_ms: until, meta: CacheMeta::negative(), has_write_time: true },
            false => retention_until(until, policy, now, 0),
        };
    }
    let took_ms = if value.is_some() { leased_load_ms(cx, key) } else { None };
    if took_ms.is_some() {
        rule.counts.breaker.record_success();
    }
    if value.is_some()
        && let Some(took) = took_ms.or_else(|| cx.store.load_ms(key).map(u64::from))
    {
        rule.counts.loaded.fetch_add(1, Relaxed);
        rule.counts.load_ms.fetch_add(took, Relaxed);
    }
    if spec == ExpirySpec::Conditional {
        return Retention::without_rule(until);
    }
    let is_relative = spec == ExpirySpec::Relative;
    let expiry_ms = until.map(|until| if is_relative { add_jitter(until, now, policy) } else { until });
    if expiry_ms != until {
        rule.counts.ttls_shortened.fetch_add(1, Relaxed);
    }
    if let (Some(absent), Some(ttl)) = (&policy.absent_value, policy.negative_ttl)
        && value == Some(absent)
    {
        rule.counts.absent_set.fetch_add(1, Relaxed);
        let until = now + millis(ttl);
        // A negative entry has nothing to serve stale.
        return Retention {
            expiry_ms: Some(expiry_ms.map_or(until, |expiry_ms| expiry_ms.min(until))),
            meta: CacheMeta::negative(),
            has_write_time: true,
        };
    }
    // Hits need the load time only where values are refreshed early.
    let cost_ms = took_ms.filter(|_| policy.early_refresh > 0.0).unwrap_or(0);
    retention_until(expiry_ms, policy, now, cost_ms)
}

/// How a value is kept that expires at `expiry_ms`, if ever, and took `cost_ms` to load.
fn retention_until(expiry_ms: Option<u64>, policy: &RulePolicy, now: u64, cost_ms: u64) -> Retention {
    // Without any TTL, the value never becomes stale and needs nothing of this.
    let has_write_time = expiry_ms.is_some() || policy.soft_ttl.is_some();
    let grace_ms = expiry_ms.map_or(0, |expiry| policy.grace_ms(expiry.saturating_sub(now)));
    let meta = if has_write_time { CacheMeta::new(grace_ms, cost_ms) } else { CacheMeta::default() };
    Retention { expiry_ms, meta, has_write_time }
}

/// How long the load took, if the value was set under a lease.
fn leased_load_ms(cx: &Ctx<'_>, key: Key<'_>) -> Option<u64> {
    let is_reported = cx.store.reports_changes(key);
    let took = || {
        cx.engine.key_watchers.lease_age_ms(key.place.stripe(), cx.store.db(), key.bytes, cx.engine.clock.steady_ms())
    };
    is_reported.then(took).flatten()
}

/// Moves a time closer to now by a random part of what is left, up to the rule's `ttl-jitter`.
fn add_jitter(until: u64, now: u64, policy: &RulePolicy) -> u64 {
    let jitter_max = until.saturating_sub(now) as f64 * policy.ttl_jitter as f64 / 100.0;
    until - (jitter_max * super::read::random_fraction()) as u64
}

fn millis(span: std::time::Duration) -> u64 {
    span.as_millis() as u64
}
