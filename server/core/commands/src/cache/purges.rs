//! A purge outdates every load that is running, and the values of such loads are discarded.
//!
//! Every kind of purge reaches the key's lease, which has the key's name, or the log of recent invalidations. Before a nil or a
//! write is counted, [`apply`] passes that on to the store's record of open misses, which judges the writes.

use super::write::{WrittenValue, with_lease};
use super::{Ctx, EventClass, habits};
use larder_base::hash::ProcessHasher;
use larder_base::number::{Digits, parse_i64};
use larder_engine::session::LastFill;
use larder_operations::key_events::EmitEvents;
use larder_operations::loads;
use larder_operations::recording::Replicate;
use larder_rules::{LoadLease, Rule, frameworks};
use larder_store::{Key, MissRule, NewValue, NilKind, OpenLoad};
use std::hash::BuildHasher;

/// For how long after an outdated write those of unread keys may belong to that load.
const FURTHER_WRITES_MS: u64 = 1000;

/// Outdates the loads of a key if it was purged since they began: itself, by its prefix, or by one of these tags. Otherwise
/// returns the token of the oldest, if there is one.
pub(super) fn apply(cx: &mut Ctx<'_>, key: Key<'_>, tags: &[&[u8]]) -> Option<u64> {
    if !cx.store.reports_changes(key) {
        return None;
    }
    // An earlier command of a transaction may have deleted the key. A look-up finds out whether its tag was invalidated.
    cx.store.peek(key);
    cx.store.notify_listener();
    let now_ms = cx.now_ms();
    let (purge_age_ms, held) = with_lease(cx, key, |lease, steady_ms| {
        (lease.take_purge().map(|purged_ms| steady_ms.saturating_sub(purged_ms)), lease.token())
    })?;
    if let Some(age_ms) = purge_age_ms
        && let Some(miss) = cx.store.open_miss(key)
    {
        miss.end_overtaken(now_ms.saturating_sub(age_ms));
        miss.outdate(now_ms);
    }
    let token = cx.store.open_miss(key).and_then(|miss| miss.oldest_token(now_ms)).or(held)?;
    if !super::read::is_invalidated_since(cx, key, token, tags) {
        return Some(token);
    }
    end_lease(cx, key);
    if let Some(miss) = cx.store.open_miss(key) {
        miss.outdate(now_ms);
    }
    None
}

/// Lets the next reader load the key, without outdating any load.
fn end_lease(cx: &Ctx<'_>, key: Key<'_>) {
    loads::outdate_key(cx.engine, cx.store.db(), key);
    with_lease(cx, key, |lease, _| lease.take_purge());
}

/// Records that the client gets nil for a key, after [`apply`].
pub(super) fn open_load(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule, token: u64, kind: NilKind) {
    let mut load = OpenLoad::new(cx.session.client.id, cx.now_ms());
    load.token = Some(token);
    load.kind = kind;
    load.host = habits::pool_host(cx);
    load.is_direct = !cx.session.is_forwarder();
    habits::count_nil(cx, key, rule, kind);
    cx.store.open_load(key, miss_rule(rule), load);
}

/// A rule as the record of open misses knows it.
pub fn miss_rule(rule: &Rule) -> MissRule {
    MissRule { id: rule.counts.id(), load_ms_max: rule.policy.lease_time.as_millis() as u64 }
}

/// Whether the connection has just loaded a key, and one of these tags was invalidated after it got nil.
pub(super) fn is_tagged_too_late(cx: &mut Ctx<'_>, key: Key<'_>, tags: &[&[u8]]) -> bool {
    let load = cx.session.leases.last_load.take_if(|(hash, _)| *hash == key.place.hash);
    load.is_some_and(|(_, token)| cx.engine.recent_invalidations.may_be_invalid(token, key.bytes, tags))
}

/// Discards a value that may have been loaded before a purge, as if it were evicted at once. Returns whether it has. The value was
/// to expire at `until`. A conditional write may take a lock, so it is only discarded if it is a marker.
#[inline]
pub fn discard_outdated(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    value: WrittenValue<'_>,
    until: Option<u64>,
    is_conditional: bool,
) -> bool {
    cx.engine.rules.has_any() && discard_by_rule(cx, key, value, until, is_conditional)
}

#[inline(never)]
fn discard_by_rule(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    value: WrittenValue<'_>,
    until: Option<u64>,
    is_conditional: bool,
) -> bool {
    if value.is_verified || cx.session.kind.is_replay() || until.is_some_and(|until| until <= cx.now_ms()) {
        return false;
    }
    cx.session.leases.last_load = apply(cx, key, &[]).map(|token| (key.place.hash, token));
    if is_conditional {
        cx.session.leases.last_exempt = key.place.hash;
    }
    let is_conditional =
        is_conditional || cx.session.atomic.is_some_and(|run| run.is_conditional) || renews_lock(cx, key);
    let engine = cx.engine;
    let is_discarded = engine.rules.with_rule(key.bytes, |rule| {
        let is_marker = || rule.policy.negative_ttl.is_some() && rule.policy.is_marker(value.bytes);
        let is_paired = rule.policy.lease && habits::count_write(cx, key, rule);
        let is_discarded = rule.policy.lease
            && rule.policy.shorten_doubtful
            && (!is_conditional || is_marker())
            && count_if_outdated(cx, key, rule, value.bytes, is_paired);
        if is_discarded {
            rule.counts.doubtful.add(1);
        }
        is_discarded
    });
    if is_discarded != Some(true) {
        return false;
    }
    remove_value(cx, key);
    if let Some(miss) = cx.store.open_miss(key) {
        miss.discarded_integer = parse_i64(value.bytes).map(|number| (number, until));
    }
    true
}

/// Whether a write replaces a lock or a counter: the connection has just written it with a condition, or it has a TTL and lacks the
/// write time of cached data.
fn renews_lock(cx: &Ctx<'_>, key: Key<'_>) -> bool {
    let is_own = cx.session.leases.last_exempt == key.place.hash;
    cx.store.entry(key).is_some_and(|entry| {
        entry.object().is_none() && entry.write_time().is_none() && (is_own || entry.expiry().is_some())
    })
}

/// Whether a write is outdated. If so, it ends a load in the record. `is_paired` says that its connection has been given its load.
fn count_if_outdated(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule, value: &[u8], is_paired: bool) -> bool {
    let now_ms = cx.now_ms();
    let steady_ms = cx.engine.clock.steady_ms();
    let id = cx.session.client.id;
    // The clients of another node share its connection.
    let is_direct = !cx.session.is_forwarder();
    let is_lent = !is_direct || rule.counts.pooled_fills.is_recent(steady_ms);
    if cx.store.open_miss(key).is_some_and(|miss| miss.take_ended_outdated(id, is_lent, now_ms)) {
        return true;
    }
    let may_be_pooled = is_direct && !cx.session.leases.is_shared;
    if may_be_pooled && cx.store.open_miss(key).is_some_and(|miss| miss.awaits_last_write_after_reread(now_ms)) {
        rule.counts.lent_connections.note(steady_ms);
        rule.counts.pooled_fills.note(steady_ms);
    }
    let Some(miss) = cx.store.open_miss(key).filter(|miss| miss.has_loads(now_ms) || miss.is_in_doubt(now_ms)) else {
        // Without a record, an increment could not restore a counter.
        return follows_outdated_fill(cx, key, rule) && parse_i64(value).is_none();
    };
    let has_missed = miss.has_load_of(id, now_ms);
    // Another node may send the read and the write of one client on different connections.
    if !has_missed && miss.has_loads(now_ms) && (is_direct || miss.are_loads_direct(now_ms)) {
        rule.counts.pooled_fills.note(steady_ms);
    }
    let client = (is_paired || is_direct && !rule.counts.pooled_fills.is_recent(steady_ms)).then_some(id);
    let is_outdated =
        miss.is_outdated(client, now_ms) && !miss.is_confirmed(client, ProcessHasher.hash_one(value), now_ms);
    if is_outdated {
        miss.discard(client, now_ms);
        if !frameworks::is_written_unread(key.bytes) {
            rule.counts.doubt_unread_keys(steady_ms + FURTHER_WRITES_MS);
        }
    }
    let fill = LastFill { rule_id: rule.counts.id(), at_ms: now_ms, is_outdated };
    cx.session.leases.last_fill = (may_be_pooled && has_missed).then_some(fill);
    is_outdated
}

/// Whether the write of a key that nobody has missed belongs to an outdated load of another key.
fn follows_outdated_fill(cx: &Ctx<'_>, key: Key<'_>, rule: &Rule) -> bool {
    let is_recent =
        |fill: LastFill| fill.rule_id == rule.counts.id() && cx.now_ms().abs_diff(fill.at_ms) <= FURTHER_WRITES_MS;
    let steady_ms = cx.engine.clock.steady_ms();
    match cx.session.leases.last_fill.filter(|fill| is_recent(*fill)) {
        Some(fill) if fill.is_outdated => true,
        Some(_) if !rule.counts.pooled_fills.is_recent(steady_ms) && !cx.engine.cluster.is_on() => false,
        _ => rule.counts.doubts_unread_keys(steady_ms) && frameworks::is_written_unread(key.bytes),
    }
}

/// The discarded write would have replaced the key's value, and may have been the newer of the two. So neither stays.
fn remove_value(cx: &mut Ctx<'_>, key: Key<'_>) {
    let now_ms = cx.now_ms();
    let existed = cx.store.peek(key).is_some();
    if existed {
        cx.store.remove(key);
        cx.event(EventClass::Generic, "del", key.bytes);
        cx.store.notify_listener();
    }
    cx.replicate(&[b"DEL", key.bytes]);
    let is_worth_waiting = cx.store.open_miss(key).is_some_and(|miss| miss.is_worth_waiting(now_ms));
    let is_plain = |lease: &mut LoadLease, _| lease.is_held_by_plain_read();
    if existed || !is_worth_waiting && with_lease(cx, key, is_plain) == Some(true) {
        end_lease(cx, key);
    }
}

/// Whether a write with `NX` is refused although the key is missing. Its connection got nil before a purge, and another one has got
/// nil since, whose value wins instead. A client that takes a lock tries again.
pub fn yields_to_later_load(cx: &mut Ctx<'_>, key: Key<'_>) -> bool {
    if !cx.engine.rules.has_any() || cx.session.kind.is_replay() || cx.store.open_miss(key).is_none() {
        return false;
    }
    apply(cx, key, &[]);
    let engine = cx.engine;
    let id = cx.session.client.id;
    let now_ms = cx.now_ms();
    let yields = engine.rules.with_rule(key.bytes, |rule| {
        let applies = rule.policy.lease && rule.policy.shorten_doubtful && cx.store.entry(key).is_none();
        let Some(miss) = cx.store.open_miss(key).filter(|miss| applies && miss.is_superseded(id, now_ms)) else {
            return false;
        };
        miss.discard(Some(id), now_ms);
        rule.counts.doubtful.add(1);
        true
    });
    yields == Some(true)
}

/// Whether an `APPEND` to a missing key continues a value that was discarded, and is discarded too.
pub fn continues_discarded(cx: &mut Ctx<'_>, key: Key<'_>) -> bool {
    let id = cx.session.client.id;
    let now_ms = cx.now_ms();
    cx.store.open_miss(key).is_some_and(|miss| miss.has_ended_outdated(id, now_ms)) && cx.store.peek(key).is_none()
}

/// Gives a discarded integer the expiry that was meant for its key.
pub fn expire_discarded(cx: &mut Ctx<'_>, key: Key<'_>, until: u64) {
    if let Some((_, expiry)) = cx.store.open_miss(key).and_then(|miss| miss.discarded_integer.as_mut()) {
        *expiry = Some(until);
    }
}

/// Stores the integer that was discarded for a missing key, because an increment shows it to be a counter.
pub fn restore_counter(cx: &mut Ctx<'_>, key: Key<'_>) -> bool {
    if !cx.engine.rules.has_any() || cx.store.open_miss(key).is_none_or(|miss| miss.discarded_integer.is_none()) {
        return false;
    }
    apply(cx, key, &[]);
    let discarded = cx.store.open_miss(key).and_then(|miss| miss.discarded_integer.take());
    let Some((number, until)) = discarded.filter(|(_, until)| until.is_none_or(|until| until > cx.now_ms())) else {
        return false;
    };
    cx.store.set(key, NewValue::Int(number), until);
    cx.replicate(&[b"SET", key.bytes, Digits::new().format(number).as_bytes()]);
    if let Some(until) = until {
        cx.replicate_expiry(key, until);
    }
    true
}
