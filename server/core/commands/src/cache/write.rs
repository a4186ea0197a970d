//! How long written values are kept under a rule: TTL jitter, negative TTLs and stale times.

use super::{Ctx, ErrorReply, Intent, KeyOperation, habits, purges, writes};
use larder_base::cache_meta::CacheMeta;
use larder_base::hash::ProcessHasher;
use larder_base::stamp::Version;
use larder_engine::key_watchers;
use larder_operations::loads;
use larder_rules::key_uses::KeyUse;
use larder_rules::{LoadLease, Rule, RulePolicy, frameworks, load_times};
use larder_store::{Key, NewValue, OpenMiss, WriteTime};
use std::hash::BuildHasher;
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
    /// Whether that time is a version.
    has_version: bool,
}

impl Retention {
    fn without_rule(until: Option<u64>) -> Retention {
        Retention { expiry_ms: until, meta: CacheMeta::default(), has_write_time: false, has_version: false }
    }

    /// Whether a conditional write must reach replicas as one, which would otherwise treat its value as cached data.
    pub fn needs_condition_on_replicas(self, cx: &Ctx<'_>, key: Key<'_>) -> bool {
        let differs = |policy: &RulePolicy| match self.meta == CacheMeta::default() {
            true => policy.lease || policy.ttl_jitter > 0,
            false => policy.soft_ttl.is_some(),
        };
        cx.engine.rules.has_any()
            && cx.engine.rules.with_rule(key.bytes, |rule| differs(&rule.policy) && !rule.policy.is_shared())
                == Some(true)
    }

    /// The value in the form that the store takes.
    #[inline]
    pub fn value<'a>(self, cx: &Ctx<'_>, bytes: &'a [u8]) -> NewValue<'a> {
        if self.has_version {
            // The record gets its final size now, and its stamp after the command.
            NewValue::SetAt(bytes, WriteTime::of(Version::provisional(cx.now_ms())))
        } else if self.has_write_time {
            NewValue::SetAt(bytes, WriteTime::at(cx.now_ms()))
        } else {
            NewValue::Set(bytes)
        }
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
    /// Together with a condition, as for locks (`SET NX`). The value is fresh until then.
    Conditional,
}

/// A value that is about to be written.
#[derive(Clone, Copy)]
pub struct WrittenValue<'a> {
    pub bytes: &'a [u8],
    /// Whether it was loaded under the key's current lease, as a token has proved.
    pub is_verified: bool,
}

impl<'a> WrittenValue<'a> {
    /// A value from a client that may have loaded it at any time.
    pub fn of_client(bytes: &'a [u8]) -> WrittenValue<'a> {
        WrittenValue { bytes, is_verified: false }
    }
}

/// What a write of a value means for the lease of its key.
#[derive(Clone, Copy)]
struct LeasedWrite {
    /// How long the load took, if the lease was held.
    took_ms: Option<u64>,
    /// Whether a client has got nil for the key since it was last purged, and may have loaded this value.
    is_fill: bool,
    /// Whether any client has got nil for it.
    answers_nil: bool,
    /// Whether other readers have asked for the key during the load.
    is_awaited: bool,
}

/// Applies the key's rule to a value that is to expire at `until`. Values from a primary have already been through its
/// rules.
#[inline]
pub fn retention_of(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    value: Option<WrittenValue<'_>>,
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
    let is_exempt = cx.engine.rules.has_any() && is_counter_or_lock(cx, key);
    let retention = retention_of(cx, key, None, Some(until), if is_exempt { ExpirySpec::Conditional } else { spec });
    cx.store.set_expiry(key, retention.expiry_ms);
    retention.apply(cx, key);
    retention.expiry_ms.unwrap_or(until)
}

/// Whether an existing key has to keep the TTL that it is given.
fn is_counter_or_lock(cx: &Ctx<'_>, key: Key<'_>) -> bool {
    let Some(entry) = cx.store.entry(key) else { return false };
    if entry.object().is_none() {
        // Plain writes under a rule store their time.
        return entry.write_time().is_none();
    }
    // Libraries build locks, semaphores and rate limiters from collections and scripts, and count on their TTLs.
    cx.session.in_script() || cx.session.leases.last_exempt == key.place.hash
}

/// Notes that a collection is incremented, so that a rule leaves its next TTL alone.
#[inline]
pub fn note_counter(cx: &mut Ctx<'_>, key: Key<'_>) {
    cx.store.note_other_use(key);
    if cx.engine.rules.has_any() {
        cx.session.leases.last_exempt = key.place.hash;
        warn_of_counter(cx, key);
    }
}

/// Removes the expiry of an existing key, and returns whether it has. A negative entry keeps its own, since it would
/// otherwise hide a new row for ever.
pub fn remove_expiry(cx: &mut Ctx<'_>, key: Key<'_>) -> bool {
    let is_negative = cx.store.entry(key).is_some_and(|entry| entry.cache_meta().is_marker());
    if is_negative && !cx.session.kind.is_replay() {
        return false;
    }
    cx.store.set_expiry(key, None);
    true
}

#[inline(never)]
fn retention_by_rule(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    value: Option<WrittenValue<'_>>,
    until: Option<u64>,
    spec: ExpirySpec,
) -> Retention {
    // A value that has already expired is a deletion.
    let is_stored = until.is_none_or(|until| until > cx.now_ms());
    let leased = if is_stored && value.is_some() { write_under_lease(cx, key) } else { None };
    let value = value.map(|value| value.bytes);
    let retention =
        cx.engine.rules.with_rule(key.bytes, |rule| apply_rule(rule, cx, key, (value, leased), until, spec));
    retention.unwrap_or(Retention::without_rule(until))
}

fn apply_rule(
    rule: &Rule,
    cx: &Ctx<'_>,
    key: Key<'_>,
    (value, leased): (Option<&[u8]>, Option<LeasedWrite>),
    until: Option<u64>,
    spec: ExpirySpec,
) -> Retention {
    let (policy, now) = (&rule.policy, cx.now_ms());
    // A negative entry stays one when it gets another TTL.
    let is_negative = || cx.store.entry(key).is_some_and(|entry| entry.cache_meta().is_negative());
    let is_marker = policy.negative_ttl.is_some() && value.map_or_else(is_negative, |value| policy.is_marker(value));
    if cx.session.is_primary() {
        return match is_marker && until.is_some() {
            true => {
                Retention { expiry_ms: until, meta: CacheMeta::negative(), has_write_time: true, has_version: false }
            }
            false if spec == ExpirySpec::Conditional => Retention::without_rule(until),
            false => retention_until(until, policy, now, 0),
        };
    }
    let took_ms = leased.and_then(|leased| leased.took_ms);
    if leased.is_some_and(|leased| leased.is_awaited) {
        rule.counts.woken_ms.store(cx.engine.clock.steady_ms(), Relaxed);
    }
    if took_ms.is_some() {
        rule.counts.breaker.record_success();
    }
    if (policy.lease || policy.ttl_jitter > 0) && frameworks::is_session(key.bytes) {
        warn_of(rule, KeyUse::Session);
    }
    if value.is_some()
        && let Some(took) = took_ms.or_else(|| cx.store.load_ms(key).map(u64::from))
    {
        rule.counts.loaded.add(1);
        rule.counts.load_ms.add(took);
    }
    // A marker is no lock. Django's `get_or_set` writes it with `NX`.
    if spec == ExpirySpec::Conditional && !is_marker {
        let is_new = value.is_some() && policy.lease && cx.store.entry(key).is_none();
        let is_fill = is_new && leased.is_some_and(|leased| leased.answers_nil);
        // A lock has a TTL. WordPress stores rows with `NX` that it has not asked for.
        if is_new && !is_fill && until.is_some() {
            warn_of(rule, KeyUse::Lock);
        } else if is_fill && (policy.ttl_jitter > 0 || policy.soft_ttl.is_some() || policy.early_refresh > 0.0) {
            warn_of(rule, KeyUse::ConditionalFill);
        }
        let grace_ms = if is_fill && leased.is_some_and(|leased| leased.is_fill) { policy.grace_ms(0) } else { 0 };
        return Retention { meta: CacheMeta::new(grace_ms, 0), ..Retention::without_rule(until) };
    }
    let negative_until = policy.negative_ttl.filter(|_| is_marker).map(|ttl| now + millis(ttl));
    // A script or transaction that builds on a read may be taking a lock.
    let is_relative = spec == ExpirySpec::Relative && !cx.session.atomic.is_some_and(|run| run.is_conditional);
    let expiry_ms = until.map(|until| if is_relative { add_jitter(until, now, policy) } else { until });
    if expiry_ms != until {
        rule.counts.ttls_shortened.add(1);
    }
    if let Some(until) = negative_until {
        rule.counts.absent_set.add(u64::from(value.is_some()));
        // A negative entry has nothing to serve stale.
        return Retention {
            expiry_ms: Some(expiry_ms.map_or(until, |expiry_ms| expiry_ms.min(until))),
            meta: CacheMeta::negative(),
            has_write_time: true,
            has_version: false,
        };
    }
    // Hits need the load time only where values are refreshed early.
    let cost_ms = took_ms.filter(|_| policy.early_refresh > 0.0).unwrap_or(0);
    retention_until(expiry_ms, policy, now, cost_ms)
}

/// How a value is kept that expires at `expiry_ms`, if ever, and took `cost_ms` to load.
fn retention_until(expiry_ms: Option<u64>, policy: &RulePolicy, now: u64, cost_ms: u64) -> Retention {
    // A value without a TTL needs the time for a soft TTL, and so that a later `EXPIRE` does not make it look like a lock.
    let has_write_time = expiry_ms.is_some()
        || policy.lease
        || policy.ttl_jitter > 0
        || policy.soft_ttl.is_some()
        || !policy.stale_time_max().is_zero();
    let grace_ms = expiry_ms.map_or(0, |expiry| policy.grace_ms(expiry.saturating_sub(now)));
    let meta = if has_write_time { CacheMeta::new(grace_ms, cost_ms) } else { CacheMeta::default() };
    Retention { expiry_ms, meta, has_write_time, has_version: policy.has_versions() }
}

/// Logs a use of keys that does not suit their rule, once.
fn warn_of(rule: &Rule, seen: KeyUse) {
    if rule.counts.uses.note(seen) {
        tracing::warn!(rule = %rule.prefix.escape_ascii(), "{}", seen.warning());
    }
}

/// Warns of a counter if the key's rule is for cached data. Returns whether it is.
fn warn_of_counter(cx: &Ctx<'_>, key: Key<'_>) -> bool {
    let warn = |rule: &Rule| (rule.policy.lease || rule.policy.ttl_jitter > 0).then(|| warn_of(rule, KeyUse::Counter));
    cx.engine.rules.with_rule(key.bytes, |rule| warn(rule)).flatten().is_some()
}

/// Takes back what a rule has done to a value that has just been incremented.
#[inline]
pub fn exempt_counter(cx: &mut Ctx<'_>, key: Key<'_>) {
    cx.store.note_other_use(key);
    if cx.engine.rules.has_any() {
        exempt_counter_from_rule(cx, key);
    }
}

#[inline(never)]
fn exempt_counter_from_rule(cx: &mut Ctx<'_>, key: Key<'_>) {
    if !warn_of_counter(cx, key) {
        return;
    }
    cx.store.clear_write_time(key);
    // Its nils were no loads.
    if with_lease(cx, key, |lease, _| lease.forget_nils()).is_some()
        && let Some(miss) = cx.store.open_miss(key)
    {
        *miss = OpenMiss::default();
    }
    let cached = cx.store.entry(key).filter(|entry| entry.cache_meta() != CacheMeta::default());
    if let Some(expiry) = cached.map(|entry| entry.expiry()) {
        cx.store.set_expiry(key, expiry);
    }
}

/// Runs a closure with the lease of a key and the time, if there is a lease.
pub(super) fn with_lease<R>(cx: &Ctx<'_>, key: Key<'_>, run: impl FnOnce(&mut LoadLease, u64) -> R) -> Option<R> {
    if !cx.store.reports_changes(key) {
        return None;
    }
    let run = |lease: &mut LoadLease| run(lease, cx.engine.clock.steady_ms());
    cx.engine.key_watchers.with_lease(key.place.stripe(), cx.store.db(), key.bytes, run)
}

/// Tells the lease of a key that a write with `NX` has found a value. If its client was asked to replace that value, it has
/// no way to, so the value stays fresh until its TTL ends.
pub fn note_refused_fill(cx: &mut Ctx<'_>, key: Key<'_>) {
    purges::apply(cx, key, &[]);
    if let Some(rule) = cx.engine.rules.find(key.bytes).filter(|rule| rule.policy.lease) {
        habits::count_write(cx, key, &rule);
    }
    let ends_load = has_open_loads(cx, key);
    cx.store.note_refused_write(key);
    if !ends_load {
        return;
    }
    if let Some((token, true)) = with_lease(cx, key, |lease, _| (lease.token(), lease.end(None))) {
        cx.store.clear_write_time(key);
        token.iter().for_each(|token| loads::end(cx.engine, key.bytes, *token));
        key_watchers::mark_ready(key.place.stripe(), cx.store.db(), key.bytes);
    }
}

/// Whether an ordinary client has got nil for a key, and may be about to write it.
fn has_open_loads(cx: &mut Ctx<'_>, key: Key<'_>) -> bool {
    let now_ms = cx.now_ms();
    cx.store.open_miss(key).is_some_and(|miss| miss.has_loads(now_ms))
}

/// Whether a write answers a nil that a rule has given.
pub fn answers_lease(cx: &mut Ctx<'_>, key: Key<'_>) -> bool {
    if !cx.store.reports_changes(key) || cx.session.is_primary() || !has_open_loads(cx, key) {
        return false;
    }
    // An earlier command of a transaction may have written the key.
    cx.store.notify_listener();
    let is_missing = cx.store.peek(key).is_none();
    with_lease(cx, key, |lease, _| is_missing || lease.has_begun()) == Some(true)
}

/// Identifies a key among the times of earlier loads.
pub(super) fn history_hash(key: Key<'_>) -> u64 {
    load_times::unversioned(key.bytes).map_or(key.place.hash, |name| ProcessHasher.hash_one(name))
}

/// Tells the lease of a key about a write.
fn write_under_lease(cx: &mut Ctx<'_>, key: Key<'_>) -> Option<LeasedWrite> {
    if !cx.store.reports_changes(key) || cx.session.is_primary() {
        return None;
    }
    cx.store.notify_listener();
    let now_ms = cx.now_ms();
    let id = cx.session.client.id;
    let miss = cx.store.open_miss(key).map(|miss| &*miss);
    let has_loads = miss.is_some_and(|miss| miss.has_loads(now_ms));
    let is_in_doubt = miss.is_some_and(|miss| miss.is_in_doubt(now_ms));
    let is_last = !miss.is_some_and(|miss| miss.outlasts_write_of(id, now_ms));
    with_lease(cx, key, |lease, now_ms| {
        if is_last {
            lease.forget_nils();
        }
        let took_ms = lease.write(now_ms);
        lease.usual_ms.inspect(|took_ms| cx.engine.key_watchers.load_times.record(history_hash(key), *took_ms));
        let answers_nil = lease.has_begun() || has_loads;
        LeasedWrite { took_ms, is_fill: answers_nil && !is_in_doubt, answers_nil, is_awaited: lease.is_contended() }
    })
}

/// Deletes what is left of a key that a command finds missing and would have deleted: its stale value, its negative entry
/// and its lease.
pub fn remove_stale(cx: &mut Ctx<'_>, key: Key<'_>) {
    let has_remains = |cx: &Ctx<'_>| cx.engine.rules.has_any() || cx.store.stale_entry(key).is_some();
    if !cx.session.is_primary() && has_remains(cx) && cx.store.peek(key).is_none() {
        cx.store.remove(key);
    }
}

/// Like [`remove_stale`], for a deletion without a condition. That also concerns copies of the key elsewhere.
pub fn delete_missing(cx: &mut Ctx<'_>, key: Key<'_>) -> Result<(), ErrorReply> {
    writes::admit(cx, Intent::Operation(key, KeyOperation::Delete))?;
    remove_stale(cx, key);
    Ok(())
}

/// Moves a time closer to now by a random part of what is left, up to the rule's `ttl-jitter`.
fn add_jitter(until: u64, now: u64, policy: &RulePolicy) -> u64 {
    let jitter_max = until.saturating_sub(now) as f64 * policy.ttl_jitter as f64 / 100.0;
    until - (jitter_max * super::read::random_fraction()) as u64
}

fn millis(span: std::time::Duration) -> u64 {
    span.as_millis() as u64
}
