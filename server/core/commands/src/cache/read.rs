//! Reads under a rule: misses, leases, stale values and early refresh.

use super::waits::{self, LeaseWait, block_on_values, may_wait, wait_budget_ms};
use super::write::{history_hash, with_lease};
use super::{Args, Ctx, ErrorReply, Outcome, Reply, entry_state, freshness, habits, purges};
use larder_base::cache_meta::CacheMeta;
use larder_engine::cache::Rules;
use larder_engine::context::REPLIED;
use larder_engine::key_watchers::WaitCycle;
use larder_engine::peer_reply::{GRANTED, KEYS_LEASED, LEASED};
use larder_engine::value_view::{ValueView, WholeString};
use larder_operations::key_events::EmitEvents;
use larder_operations::loads::{self, admit_next_load};
use larder_rules::early_refresh::is_too_early_to_refresh;
use larder_rules::{EntryState, LeaseDecision, LeaseRequest, LoadLease, Rule, StaleUse, StatedTimes, lease_wait};
use larder_store::{CacheEntry, Key, MissReader, NilKind};
use larder_types::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The most keys that one `MGET` waits for.
const AWAITED_KEYS_MAX: usize = 128;

/// Replies with the value of a key on a node that has rules.
pub fn get(cx: &mut Ctx<'_>, key: Key<'_>) -> Outcome {
    get_view(cx, key, &WholeString)
}

/// Like [`get`], for a view of the value.
#[inline]
pub fn get_view(cx: &mut Ctx<'_>, key: Key<'_>, view: &impl ValueView) -> Outcome {
    if let Some(loader) = &cx.engine.features.loader
        && let Some(outcome) = loader.get(cx, key, view)
    {
        return outcome;
    }
    let now = cx.now_ms();
    if let Some(entry) = cx.store.get(key) {
        if !view.accepts(entry) {
            return Err(ErrorReply::WrongType);
        }
        let meta = entry.cache_meta();
        if needs_no_refresh(meta, freshness::fresh_until(&cx.engine.rules, entry, now), now) {
            view.reply_entry(cx.reply, entry);
            count_hit(cx, key, meta.is_negative());
            return REPLIED;
        }
    }
    get_by_rule(cx, key, view)
}

/// Whether the value is fresh, and too far from becoming stale for an early refresh.
#[inline]
fn needs_no_refresh(meta: CacheMeta, until: u64, now: u64) -> bool {
    until > now && !meta.has_cost() || is_too_early_to_refresh(until.saturating_sub(now), meta.cost_ms())
}

/// Whether a string can be returned without looking at the rules, and counts as a hit.
#[inline]
pub fn is_plain_hit(rules: &Rules, entry: CacheEntry<'_>, now: u64) -> bool {
    let meta = entry.cache_meta();
    let until = match rules.plain_age_max_ms() {
        u64::MAX => entry.expiry().unwrap_or(u64::MAX),
        0 => return false,
        age_ms => freshness::fresh_until_with(entry, age_ms, now),
    };
    !meta.is_negative() && needs_no_refresh(meta, until, now)
}

/// Replies for a key that is missing or stale, or that may be refreshed early.
#[inline(never)]
fn get_by_rule(cx: &mut Ctx<'_>, key: Key<'_>, view: &impl ValueView) -> Outcome {
    note_reader(cx, key, MissReader::Get);
    let by_rule = cx.engine.rules.with_rule(key.bytes, |rule| match reply_unless_due(cx, key, rule, view) {
        Some(is_fresh) => get_or_lease(cx, key, rule, is_fresh, view),
        None => REPLIED,
    });
    by_rule.unwrap_or_else(|| {
        reply_value(cx, key, ValueAge::Fresh, view);
        REPLIED
    })
}

/// Replies for a key, unless the client should request its lease. Then it returns whether the value is still fresh.
fn reply_unless_due(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule, view: &impl ValueView) -> Option<bool> {
    let takes_lease = rule.policy.lease && may_take_lease(cx);
    match entry_state::look_up(cx, key, rule, StatedTimes::default) {
        EntryState::Fresh { is_due: true } if takes_lease => return Some(true),
        EntryState::Missing(_) if takes_lease => return Some(false),
        EntryState::Missing(stale) if stale.while_loading && rule.policy.lease && may_refresh(cx) => {
            return Some(false);
        }
        EntryState::Absent => reply_absent(cx, key, rule),
        _ if cx.store.entry(key).is_none() => reply_without_lease(cx, key, view),
        _ => {
            reply_value(cx, key, ValueAge::Fresh, view);
            count_hit(cx, key, false);
        }
    }
    None
}

/// Replies for a key that the database is known to lack.
fn reply_absent(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule) {
    match &rule.policy.absent_value {
        Some(absent) => cx.reply.bulk(absent.bytes()),
        None => reply_nil(cx, key),
    }
}

/// The rule of a key, if `MGET` gets its lease.
fn rule_with_mget_leases(cx: &Ctx<'_>, key: Key<'_>) -> Option<Arc<Rule>> {
    let applies = |rule: &Arc<Rule>| rule.policy.lease_mget && !cx.engine.features.loads(cx.session.db, key.bytes);
    if may_refresh(cx) { cx.engine.rules.find(key.bytes).filter(applies) } else { None }
}

/// Replies for the keys of an `MGET`. `reply_other` does it for those that have neither a loader nor `lease-mget`.
pub fn get_many(
    cx: &mut Ctx<'_>,
    keys: &[Key<'_>],
    view: &impl ValueView,
    reply_other: impl Fn(&mut Ctx<'_>, Key<'_>),
) -> Outcome {
    let takes_leases = cx.engine.rules.has_mget_leases();
    if takes_leases && let Some(wait) = wait_for_many(cx, keys) {
        return wait;
    }
    let reply_other = |cx: &mut Ctx<'_>, key: Key<'_>| {
        if !(takes_leases && reply_with_lease(cx, key, view)) {
            reply_other(cx, key);
        }
    };
    if let Some(loader) = &cx.engine.features.loader {
        return loader.get_many(cx, keys, view, &reply_other);
    }
    cx.reply.array(keys.len());
    keys.iter().for_each(|key| reply_other(cx, *key));
    REPLIED
}

/// Reads a hash, with the loader if it has one, and replies from it.
#[inline]
pub fn read_hash(cx: &mut Ctx<'_>, key: Key<'_>, mut reply: impl FnMut(&mut Reply, Option<&Hash>)) -> Outcome {
    if let Some(loader) = &cx.engine.features.loader
        && let Some(outcome) = loader.get_hash(cx, key, &mut reply)
    {
        return outcome;
    }
    reply(cx.reply, cx.store.read::<Hash>(key)?);
    REPLIED
}

/// Lets an `MGET` wait for those of its keys that other clients are loading. It takes no lease before, so two commands
/// never wait for each other. `None` if it can be answered now.
fn wait_for_many(cx: &mut Ctx<'_>, keys: &[Key<'_>]) -> Option<Outcome> {
    // A read that resumes after a lease cannot go on to wait for an origin.
    if keys.iter().any(|key| cx.engine.features.loads(cx.session.db, key.bytes)) {
        return None;
    }
    let mut awaited = Vec::new();
    let mut cycle = WaitCycle::None;
    let mut wait = LeaseWait { retry_ms: u64::MAX, timeout_ms: 0 };
    for &key in keys {
        let Some(rule) = rule_with_mget_leases(cx, key) else { continue };
        if !may_wait(cx, key, &rule)
            || cx.store.peek(key).is_some()
            || awaited.iter().any(|it: &Key<'_>| it.bytes == key.bytes)
        {
            continue;
        }
        purges::apply(cx, key, &[]);
        let terms = lease_terms(cx, key, &rule, LeaseLookup { may_wait: true, ..LeaseLookup::WITHOUT_LEASE });
        let (mut terms, key_cycle) = with_cycle(cx, key, terms);
        terms.is_reread = is_reread(cx, key, &rule) || habits::is_rereading(cx, key, &rule, false);
        if let Some(Some(retry_ms)) = with_lease(cx, key, |lease, now_ms| lease.wait_ms(now_ms, &terms)) {
            rule.counts.waits.add(u64::from(cx.session.is_of_client()));
            if key_cycle != WaitCycle::None {
                cycle = key_cycle;
            }
            wait.retry_ms = wait.retry_ms.min(retry_ms);
            wait.timeout_ms = wait.timeout_ms.max(wait_budget_ms(cx, &rule));
            awaited.push(key);
        }
        if awaited.len() == AWAITED_KEYS_MAX {
            break;
        }
    }
    if awaited.is_empty() {
        return None;
    }
    if cx.session.is_forwarder() {
        return Some(Err(ErrorReply::owned(format!("{KEYS_LEASED} {}", wait.timeout_ms))));
    }
    wait.retry_ms = waits::limit_for_pool(cx, cycle, wait.retry_ms);
    (wait.retry_ms > 0).then(|| block_on_values(cx, &awaited, wait))
}

/// Replies for one key of an `MGET` as `GET` does, but without waiting. Returns `false`, without a reply, unless the key's
/// rule has `lease-mget`.
fn reply_with_lease(cx: &mut Ctx<'_>, key: Key<'_>, view: &impl ValueView) -> bool {
    let Some(rule) = rule_with_mget_leases(cx, key) else { return false };
    if cx.store.get(key).is_some_and(|entry| !view.accepts(entry)) {
        cx.reply.null();
    } else if let Some(is_refresh) = reply_unless_due(cx, key, &rule, view) {
        note_reader(cx, key, MissReader::Mget);
        let lookup = LeaseLookup { is_refresh, may_load: true, ..LeaseLookup::WITHOUT_LEASE };
        match request_lease(cx, key, &rule, lookup).verdict {
            LeaseDecision::Stale => reply_value(cx, key, ValueAge::Stale, view),
            _ => {
                cx.session.note_lease(key.place.hash);
                reply_nil(cx, key);
            }
        }
    }
    true
}

/// Replies for a missing key where a client neither gets a lease nor waits: with the stale value while another client
/// loads the key, or with nil.
pub fn reply_without_lease(cx: &mut Ctx<'_>, key: Key<'_>, view: &impl ValueView) {
    let may_be_stale = !cx.session.is_primary() && !cx.engine.store.is_replica();
    let verdict = cx.engine.rules.with_rule(key.bytes, |rule| {
        if rule.policy.lease && may_be_stale {
            return request_lease(cx, key, rule, LeaseLookup::WITHOUT_LEASE).verdict;
        }
        rule.counts.misses.add(1);
        LeaseDecision::Nil
    });
    // A value that `NX` wrote may be a lock, whose expiry a script or a transaction with `WATCH` has to see.
    let may_check_lock = cx.session.atomic.is_some_and(|run| run.is_conditional)
        && cx.store.stale_entry(key).is_some_and(|entry| entry.write_time().is_none());
    match verdict {
        Some(LeaseDecision::Stale) if !may_check_lock => reply_value(cx, key, ValueAge::Stale, view),
        _ => reply_nil(cx, key),
    }
}

#[inline]
pub fn count_hit(cx: &Ctx<'_>, key: Key<'_>, is_negative: bool) {
    larder_engine::cache::count_hit(&cx.engine.rules, &cx.engine.features, cx.session.db, key, cx.now_ms());
    if is_negative {
        cx.engine.rules.with_rule(key.bytes, |rule| rule.counts.negative.add(1));
    }
}

/// Counts a hit of a command that never grants leases. `found` is the key's cache state.
#[inline]
pub fn count_read(cx: &Ctx<'_>, key: Key<'_>, found: CacheMeta) {
    if cx.engine.rules.has_any() {
        count_hit(cx, key, found.is_negative());
    }
}

/// Whether the connection may be granted a lease or wait for one. Transactions, subscribers, replicas, the stream of
/// a primary and clients that have stopped sending may not.
pub(super) fn may_take_lease(cx: &Ctx<'_>) -> bool {
    !cx.session.in_transaction() && may_refresh(cx)
}

/// Whether the connection may be granted the lease of a stale value, for which nobody waits. So may a transaction that only reads.
fn may_refresh(cx: &Ctx<'_>) -> bool {
    let session = &cx.session;
    session.atomic.is_none_or(|run| run.is_read_only)
        && !session.is_primary()
        && !session.is_subscriber()
        && !session.leases.has_input_ended
        && !cx.engine.store.is_replica()
}

/// Tells the advisor that a lease could hold the command that has just missed a key, if the connection allows that.
pub fn note_reader(cx: &mut Ctx<'_>, key: Key<'_>, reader: MissReader) {
    if may_take_lease(cx) {
        cx.store.note_reader(key, reader);
    }
}

/// How a client requests the lease of a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseLookup {
    /// The value exists, and may be refreshed before it expires.
    pub is_refresh: bool,
    pub may_wait: bool,
    /// Whether the client may get the lease.
    pub may_load: bool,
    /// The lease is tied to its token, not to the connection, which many clients may share.
    pub by_token: bool,
    /// How long the load may take, if not as long as the rule says.
    pub load_ms_max: Option<u64>,
}

impl LeaseLookup {
    /// The request of a client that neither gets a lease nor waits.
    const WITHOUT_LEASE: LeaseLookup =
        LeaseLookup { is_refresh: false, may_wait: false, may_load: false, by_token: false, load_ms_max: None };
}

/// The outcome of a lease request.
pub(super) struct LookupOutcome {
    pub verdict: LeaseDecision,
    /// The token of the lease, if it was granted.
    pub token: u64,
    /// Whether the stale value, if there is one, may be served during the load.
    pub has_stale: bool,
}

/// Requests the lease of a key under its rule, and counts the outcome.
pub(super) fn request_lease(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule, lookup: LeaseLookup) -> LookupOutcome {
    let (policy, counts, steady, is_fresh) =
        (&rule.policy, &rule.counts, cx.engine.clock.steady_ms(), lookup.is_refresh);
    // Changes that were made before must not end the lease.
    cx.store.notify_listener();
    purges::apply(cx, key, &[]);
    end_outdated_lease(cx, key);
    let token = cx.engine.recent_invalidations.next_token();
    let (mut terms, cycle) = with_cycle(cx, key, lease_terms(cx, key, rule, lookup));
    if is_only_for_loads(cx, key, terms.stale)
        && with_lease(cx, key, |lease, now_ms| lease.has_lapsed(now_ms)) == Some(true)
    {
        cx.store.remove_stale(key);
        terms.stale = StaleUse::default();
    }
    terms.token = token;
    terms.is_reread = is_reread(cx, key, rule);
    if lookup.may_load && !lookup.by_token && !is_fresh && habits::is_rereading(cx, key, rule, terms.is_reread) {
        // With the stale value, it would not load.
        terms.stale.while_loading = false;
        terms.is_reread = true;
    }
    let starts = |limit| counts.loads.try_start(token, steady + terms.lease_ms, limit, steady);
    // With an open circuit breaker, clients that can be served stale get no lease.
    let is_held_back = terms.stale.if_error && policy.circuit_breaker.is_some() && counts.breaker.is_open(steady);
    // While another client tries to load the key, the others are served stale, too.
    terms.stale.while_loading |= is_held_back;
    terms.is_busy = is_held_back || lookup.may_load && !policy.origin_concurrency.is_none_or(starts);
    let (stripe, db, client_id) = (key.place.stripe(), cx.store.db(), cx.session.client.id);
    cx.store.report_changes(key);
    let is_alone = cycle != WaitCycle::None && waits::is_only_reader(cx, key);
    let (verdict, has_lapsed) = cx.engine.key_watchers.with_lease_or_new(stripe, db, key.bytes, steady, |lease| {
        lease.usual_ms = cx.engine.key_watchers.load_times.take(history_hash(key)).or(lease.usual_ms);
        let failed_loads = lease.failed_loads();
        let verdict = match lease.request(client_id, steady, &terms) {
            LeaseDecision::Wait(wait_ms) if !lookup.by_token => match waits::limit_for_pool(cx, cycle, wait_ms) {
                0 => {
                    if is_alone {
                        lease.end_last_wait(steady, &terms);
                    }
                    lease.request(client_id, steady, &LeaseRequest { may_wait: false, ..terms })
                }
                wait_ms => LeaseDecision::Wait(wait_ms),
            },
            verdict => verdict,
        };
        (verdict, lease.failed_loads() > failed_loads)
    });
    if !lookup.by_token && matches!(verdict, LeaseDecision::Granted | LeaseDecision::Nil) {
        let kind = match verdict {
            _ if !lookup.may_load => NilKind::Look,
            LeaseDecision::Nil if terms.is_reread => NilKind::Reread,
            LeaseDecision::Nil if !terms.may_wait && wait_budget_ms(cx, rule) > 0 => NilKind::CutShort,
            _ => NilKind::Load,
        };
        purges::open_load(cx, key, rule, token, kind);
    }
    if !matches!(verdict, LeaseDecision::Wait(_)) {
        cx.session.client.awaited_holder.store(0, Relaxed);
    }
    if has_lapsed {
        counts.expired.add(1);
        record_failed_load(rule, steady);
    }
    if policy.origin_concurrency.is_some() && lookup.may_load && !terms.is_busy && verdict != LeaseDecision::Granted {
        // The load that was reserved above does not take place.
        counts.loads.finish(token);
        admit_next_load(cx.engine, rule);
    }
    if verdict == LeaseDecision::Granted {
        cx.session.client.add_lease(stripe, db, key.bytes);
        if let Some(limit) = policy.circuit_breaker {
            counts.breaker.record_attempt(limit, terms.back_off_ms, steady);
        }
    }
    count_verdict(cx, rule, verdict, is_fresh);
    LookupOutcome { verdict, token, has_stale: terms.stale.while_loading }
}

/// Counts the outcome of a lease request in the rule's statistics.
fn count_verdict(cx: &Ctx<'_>, rule: &Rule, verdict: LeaseDecision, is_fresh: bool) {
    let counts = &rule.counts;
    let count = match verdict {
        LeaseDecision::Granted => {
            if is_fresh {
                counts.early_refreshes.add(1);
            }
            &counts.leases_granted
        }
        LeaseDecision::Stale if is_fresh => return,
        LeaseDecision::Stale => &counts.stale,
        // A request that is repeated for its client is not counted again.
        LeaseDecision::Wait(_) | LeaseDecision::WaitForOtherLoad(_) if !cx.session.is_of_client() => return,
        LeaseDecision::Wait(_) => &counts.waits,
        LeaseDecision::WaitForOtherLoad(_) => {
            counts.waits.add(1);
            &counts.waits_for_others
        }
        LeaseDecision::Nil => &counts.misses,
    };
    count.add(1);
}

/// Requests the lease of a key for a client that handles leases itself. Returns its token, or `None` if another client
/// loads the key. `exists` tells whether there is a fresh value, and `load_ms_max` how long the load may take, if not as
/// long as the key's rule says.
pub fn request_load(cx: &mut Ctx<'_>, key: Key<'_>, exists: bool, load_ms_max: Option<u64>) -> Option<u64> {
    if !may_take_lease(cx) {
        return None;
    }
    let rule = cx.engine.rules.find(key.bytes).filter(|rule| rule.policy.lease);
    let rule = rule.unwrap_or_else(|| cx.engine.rules.default_lease_rule());
    let lookup = LeaseLookup { is_refresh: exists, may_wait: false, may_load: true, by_token: true, load_ms_max };
    let LookupOutcome { verdict, token, .. } = request_lease(cx, key, &rule, lookup);
    (verdict == LeaseDecision::Granted).then_some(token)
}

/// Whether a token is that of the key's lease, and nothing has invalidated the value since it was granted.
pub fn may_fill(cx: &Ctx<'_>, key: Key<'_>, token: u64) -> bool {
    cx.engine.key_watchers.is_lease(key.place.stripe(), cx.store.db(), key.bytes, token)
        && !is_invalidated_since(cx, key, token, &[])
}

/// Ends the lease of a client with a token if an invalidation has outdated its load, so that nobody waits for a value that will
/// be refused.
fn end_outdated_lease(cx: &Ctx<'_>, key: Key<'_>) {
    if let Some(Some(token)) = with_lease(cx, key, |lease, _| lease.explicit_token())
        && is_invalidated_since(cx, key, token, &[])
    {
        super::lease_commands::renew_lease(cx, key, token, 0);
    }
}

/// Whether an invalidation since a lease was granted covers a value with these tags, with those of the lease, or with those
/// that capture will add.
pub(super) fn is_invalidated_since(cx: &Ctx<'_>, key: Key<'_>, token: u64, tags: &[&[u8]]) -> bool {
    let recent = &cx.engine.recent_invalidations;
    let added = cx.engine.features.loader.as_ref().map(|loader| loader.tags_of_written(cx.session.db, key.bytes));
    let added: Vec<&[u8]> = added.iter().flatten().map(String::as_bytes).collect();
    recent.may_be_invalid(token, key.bytes, tags)
        || !added.is_empty() && recent.may_be_invalid(token, key.bytes, &added)
        || with_lease(cx, key, |lease, _| recent.has_tag_since(token, lease.tag_hashes(token))) == Some(true)
}

/// Reports a failed load to the circuit breaker.
fn record_failed_load(rule: &Rule, steady: u64) {
    if let Some(limit) = rule.policy.circuit_breaker {
        rule.counts.breaker.record_failure(limit, rule.policy.back_off.as_millis() as u64, steady);
    }
}

/// What the rule allows for this request. The caller fills in the token.
fn lease_terms(cx: &Ctx<'_>, key: Key<'_>, rule: &Rule, lookup: LeaseLookup) -> LeaseRequest {
    let policy = &rule.policy;
    let stale = if lookup.is_refresh { StaleUse::ALWAYS } else { entry_state::stale_use(cx, key, policy) };
    LeaseRequest {
        token: 0,
        by_token: lookup.by_token,
        lease_ms: lookup.load_ms_max.unwrap_or(policy.lease_time.as_millis() as u64),
        back_off_ms: policy.back_off.as_millis() as u64,
        rule_id: rule.counts.id(),
        wait_ms: lease_wait(policy).as_millis() as u64,
        is_gradual: policy.releases_gradually(),
        may_wait: lookup.may_wait,
        is_forwarded: cx.session.is_forwarder(),
        is_reread: false,
        stale,
        may_load: lookup.may_load,
        is_busy: false,
    }
}

/// Finds out whether a wait on this node would close a cycle. Clients that wait for each other are released gradually under any rule.
fn with_cycle(cx: &Ctx<'_>, key: Key<'_>, terms: LeaseRequest) -> (LeaseRequest, WaitCycle) {
    if !terms.may_wait || terms.by_token || terms.stale.while_loading || cx.session.is_forwarder() {
        return (terms, WaitCycle::None);
    }
    let cycle = waits::find_cycle(cx, key);
    (LeaseRequest { is_gradual: terms.is_gradual || cycle == WaitCycle::ThroughOthers, ..terms }, cycle)
}

/// Whether a read may come from the caller that has just got nil on this connection. Further reads come from callers to which a
/// pool has lent it. Another node decides that for its clients.
fn is_reread(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule) -> bool {
    let has_other_callers = cx.session.is_forwarder()
        || cx.session.leases.is_shared
        || rule.policy.lease_blocking
        || rule.counts.lent_connections.is_recent(cx.engine.clock.steady_ms());
    let id = cx.session.client.id;
    let now_ms = cx.now_ms();
    match cx.store.open_miss(key).map_or(0, |miss| miss.turns_of(id, now_ms)) {
        _ if has_other_callers => false,
        // The holder's value was discarded.
        0 => with_lease(cx, key, |lease, _| lease.holder()).flatten() == Some(id),
        turns => turns == 1,
    }
}

/// Whether the key has a value past its TTL that may only be served while a client loads the next.
fn is_only_for_loads(cx: &Ctx<'_>, key: Key<'_>, stale: StaleUse) -> bool {
    stale.while_loading && !stale.if_error && cx.store.entry(key).is_none()
}

/// `CLUSTER MISSED key [AGAIN]`: another node has ended a client's wait for the key with nil, or answered its second read.
pub fn count_nil_of_node(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let kind = match args.rest().next() {
        None => NilKind::Load,
        Some(word) if word.eq_ignore_ascii_case(b"AGAIN") => NilKind::Reread,
        Some(_) => return Err(ErrorReply::Syntax),
    };
    if let Some(rule) = cx.engine.rules.find(key.bytes).filter(|rule| rule.policy.lease) {
        purges::apply(cx, key, &[]);
        let terms = lease_terms(cx, key, &rule, LeaseLookup { may_load: true, ..LeaseLookup::WITHOUT_LEASE });
        let terms = LeaseRequest { token: cx.engine.recent_invalidations.next_token(), ..terms };
        let now_ms = cx.engine.clock.steady_ms();
        cx.store.report_changes(key);
        let count = |lease: &mut LoadLease| lease.count_nil(cx.session.client.id, now_ms, &terms);
        cx.engine.key_watchers.with_lease_or_new(key.place.stripe(), cx.store.db(), key.bytes, now_ms, count);
        purges::open_load(cx, key, &rule, terms.token, kind);
        rule.counts.misses.add(1);
    }
    cx.reply.ok();
    REPLIED
}

/// Whether a stale value may be served when the key cannot be loaded.
pub(super) fn has_stale_if_error(cx: &Ctx<'_>, key: Key<'_>, rule: &Rule) -> bool {
    let stale = entry_state::stale_use(cx, key, &rule.policy);
    stale.if_error || stale.while_loading && cx.store.entry(key).is_some()
}

/// Ends the lease with this token, as its holder could not load the key. Returns whether the lease was valid.
pub(super) fn fail_lease(cx: &Ctx<'_>, key: Key<'_>, rule: &Rule, token: u64) -> bool {
    let terms = lease_terms(cx, key, rule, LeaseLookup::WITHOUT_LEASE);
    let has_ended = cx.engine.key_watchers.fail_lease(
        key.place.stripe(),
        cx.store.db(),
        key.bytes,
        token,
        cx.engine.clock.steady_ms(),
        &terms,
    );
    if has_ended {
        record_failed_load(rule, cx.engine.clock.steady_ms());
        loads::end(cx.engine, key.bytes, token);
    }
    has_ended
}

/// Requests the lease of a key, and replies according to the outcome.
#[cold]
fn get_or_lease(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule, is_fresh: bool, view: &impl ValueView) -> Outcome {
    let may_wait = may_wait(cx, key, rule);
    if cx.session.leases.granted_in_read == key.place.hash {
        // One caller does not need the same key twice at once, so these are several callers.
        cx.session.leases.is_shared = true;
    }
    let lookup = LeaseLookup { is_refresh: is_fresh, may_wait, may_load: true, by_token: false, load_ms_max: None };
    let LookupOutcome { verdict, token, .. } = match waits::further_write_ms(cx, key, rule) {
        Some(wait_ms) if may_wait && !is_fresh => {
            LookupOutcome { verdict: LeaseDecision::Wait(wait_ms), token: 0, has_stale: false }
        }
        _ => request_lease(cx, key, rule, lookup),
    };
    match verdict {
        LeaseDecision::Stale if !is_fresh => reply_value(cx, key, ValueAge::Stale, view),
        LeaseDecision::Stale => reply_value(cx, key, ValueAge::Fresh, view),
        LeaseDecision::Wait(_) | LeaseDecision::WaitForOtherLoad(_) if cx.session.is_forwarder() => {
            return Err(ErrorReply::owned(format!("{LEASED} {}", wait_budget_ms(cx, rule))));
        }
        verdict @ (LeaseDecision::Wait(retry_ms) | LeaseDecision::WaitForOtherLoad(retry_ms)) => {
            if verdict == LeaseDecision::WaitForOtherLoad(retry_ms) {
                rule.counts.loads.enqueue((key.place.stripe(), cx.store.db(), key.bytes.into()));
            }
            return block_on_values(cx, &[key], LeaseWait { retry_ms, timeout_ms: wait_budget_ms(cx, rule) });
        }
        LeaseDecision::Granted | LeaseDecision::Nil if cx.session.is_forwarder() && !cx.session.in_transaction() => {
            cx.event_miss(key);
            cx.reply.error(&ErrorReply::owned(format!("{GRANTED} {token}")));
        }
        LeaseDecision::Granted | LeaseDecision::Nil => {
            cx.session.note_lease(key.place.hash);
            reply_nil(cx, key);
        }
    }
    REPLIED
}

/// Which value of a key to reply with.
enum ValueAge {
    Fresh,
    /// One whose soft TTL or TTL is over.
    Stale,
}

/// Replies with a value of the key, or nil.
fn reply_value(cx: &mut Ctx<'_>, key: Key<'_>, age: ValueAge, view: &impl ValueView) {
    let found = match age {
        ValueAge::Fresh => cx.store.entry(key),
        ValueAge::Stale => cx.store.entry(key).or_else(|| cx.store.stale_entry(key)),
    };
    match found {
        Some(entry) if view.accepts(entry) => view.reply_entry(cx.reply, entry),
        _ => reply_nil(cx, key),
    }
}

fn reply_nil(cx: &mut Ctx<'_>, key: Key<'_>) {
    cx.event_miss(key);
    cx.reply.null();
}

/// A random number between 0 and 1, both excluded.
pub fn random_fraction() -> f64 {
    (larder_store::random() >> 11 | 1) as f64 / (1u64 << 53) as f64
}
