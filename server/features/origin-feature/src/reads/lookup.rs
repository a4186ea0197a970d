//! Whether a key needs a load, and how a load begins. The callers hold the key's stripe.

use super::*;
use crate::host::TTL_IN_DOUBT;
use crate::in_flight;
use larder_origin::{FailedLoad, Preload};
use larder_rules::{Rule, StatedTimes};
use std::time::Duration;

pub(super) struct Lookup {
    pub state: EntryState,
    pub rule: Arc<Rule>,
}

/// The file of origins gives each source a rule, which commands can change but not remove.
pub(super) fn rule_of(cx: &Ctx<'_>, key: Key<'_>) -> Arc<Rule> {
    cx.engine.rules.find(key.bytes).unwrap_or_else(|| cx.engine.rules.default_lease_rule())
}

pub(super) fn look_up(cx: &mut Ctx<'_>, key: Key<'_>, source: &Source) -> Lookup {
    let rule = rule_of(cx, key);
    let stated = || {
        let lifetime = source.lifetime_of(key.bytes);
        StatedTimes {
            stale_while_revalidate: lifetime.stale_while_revalidate,
            stale_if_error: lifetime.stale_if_error,
            stale_on_arrival: lifetime.stale_for,
        }
    };
    let mut state = cache::entry_state::look_up(cx, key, &rule, stated);
    let may_be_served = |stale: StaleUse| stale != StaleUse::default() || source.origin.is_in_doubt();
    if source.origin.is_overdue() || matches!(state, EntryState::Missing(stale) if may_be_served(stale)) {
        state = state_in_doubt(cx, key, source, &rule, state);
    }
    Lookup { state, rule }
}

/// Corrects the state of a key for the changes that capture has missed, or may yet bring.
#[cold]
fn state_in_doubt(cx: &Ctx<'_>, key: Key<'_>, source: &Source, rule: &Rule, state: EntryState) -> EntryState {
    let (engine, origin) = (cx.engine, &source.origin);
    // A replica outside a cluster gets no feed, and relies on its primary.
    if origin.capture().is_none() || engine.store.is_replica() && !engine.cluster.is_on() {
        return state;
    }
    if let EntryState::Missing(stale) = state {
        let Some(stale_ms) = cx.store.stale_entry(key).and_then(CacheEntry::expiry) else { return state };
        if engine.accounts().is_older_than_sync(&origin.name, stale_ms) {
            return EntryState::Missing(StaleUse::default());
        }
        let is_in_outage = origin.has_expired_in_outage(Duration::from_millis(cx.now_ms().saturating_sub(stale_ms)));
        return EntryState::Missing(StaleUse { if_error: stale.if_error || is_in_outage, ..stale });
    }
    if cx.session.tracking.is_some() {
        soft_expiry::invalidate_when_stale(engine, key.bytes, cx.now_ms(), cx.now_ms());
    }
    let (now_ms, span_ms) = (cx.now_ms(), TTL_IN_DOUBT.as_millis() as u64);
    let is_recent = match cx.store.absent_entry(key) {
        // It has no write time, but gets a short TTL now.
        Some(absent) => {
            absent.expiry().is_some_and(|at_ms| at_ms + absent.cache_meta().grace_ms() <= now_ms + 2 * span_ms)
        }
        None => cx.store.entry(key).and_then(CacheEntry::write_time).is_some_and(|it| it.age_ms(now_ms) < span_ms),
    };
    if is_recent {
        return state;
    }
    let (time, is_within_outage) = origin.overdue();
    let stale = rule.policy.stale_use(time.as_millis() as u64, StatedTimes::default());
    EntryState::Missing(StaleUse { if_error: stale.if_error || is_within_outage, ..stale })
}

/// The load that holds the lease of a key, if a new read may get its result.
fn current(cx: &mut Ctx<'_>, key: Key<'_>) -> Option<Arc<OriginLoad>> {
    // An earlier command of a transaction may have ended the lease.
    cx.store.notify_listener();
    let engine = cx.engine;
    let load = engine.loads().find(engine.key_watchers.lease_token(key.place.stripe(), cx.store.db(), key.bytes)?)?;
    // A value is only kept for other nodes, which cannot wait for it.
    let is_for_others = matches!(load.result(), Some(Ok(_))) && !cx.session.is_forwarder();
    (!is_for_others && !load.is_obsolete(engine.clock.steady_ms()) && in_flight::is_current(engine, &load))
        .then_some(load)
}

/// `None` if the origin cannot have the key.
type StartResult = Result<Option<Arc<OriginLoad>>, LoadError>;

/// The current load of a key, an outdated one that is still queued, or a new one. The caller becomes one of its [readers](larder_origin::Readers).
pub(super) fn join(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    source: &Arc<Source>,
    requests: &mut Vec<LoadRequest>,
) -> StartResult {
    if let Some(load) = current(cx, key)
        && load.readers.join()
    {
        return Ok(Some(load));
    }
    // Otherwise a key that keeps changing would fill the queue with a load for each change.
    match cx.engine.loads().newest_of(source, key) {
        Some(load) if load.readers.join_if_unsent() => Ok(Some(load)),
        _ => start(cx, key, source, requests),
    }
}

/// Begins a load. An earlier one of the key becomes outdated.
pub(super) fn start(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    source: &Arc<Source>,
    requests: &mut Vec<LoadRequest>,
) -> StartResult {
    let Some(tags) = source.tags_of(key.bytes) else { return Ok(None) };
    let token = cx.engine.recent_invalidations.next_token();
    let mut request = LoadRequest::new(source, key.bytes, token, &rule_of(cx, key))?;
    request.old_value = (Answer::Stale.entry(&cx.store, key))
        .filter(|entry| entry.object().is_none() && source.lifetime_of(key.bytes).has_etag)
        .map(|entry| string::value_bytes(entry.value(), &mut Default::default()).to_vec());
    let load = Arc::new(OriginLoad {
        source: source.clone(),
        key: key.bytes.into(),
        key_hash: key.place.hash,
        stripe: key.place.stripe(),
        token: request.token,
        tags,
        read_tags: request.read_tags.clone(),
        readers: request.readers.clone(),
        started_ms: cx.engine.clock.steady_ms(),
        lease_ms: request.time_limit().as_millis() as u64 + TIMEOUT_MARGIN_MS,
        is_polled: false.into(),
        is_reload: false.into(),
        end: Default::default(),
        waiters: Default::default(),
    });
    take_lease(cx, key, &load);
    cx.engine.loads().add(load.clone());
    requests.push(request);
    Ok(Some(load))
}

pub(super) fn take_lease(cx: &mut Ctx<'_>, key: Key<'_>, load: &OriginLoad) {
    // Changes that were made before must not end it.
    cx.store.notify_listener();
    let now_ms = cx.engine.clock.steady_ms();
    cx.engine.key_watchers.take_lease(load.stripe, cx.store.db(), key.bytes, load.token, now_ms, load.lease_ms);
    cx.store.report_changes(key);
}

/// Makes sure that the result reaches the session, even if it is not stored.
pub(super) fn expect_result(cx: &mut Ctx<'_>, load: &Arc<OriginLoad>, rule: &Rule) {
    let since_ms = cx.engine.clock.steady_ms();
    if will_poll(cx) {
        load.is_polled.store(true, Relaxed);
        let polled = cx.session.polled_reads.get_or_insert_default();
        let joined = polled.current.get_or_insert_with(|| JoinedLoads { since_ms, ..JoinedLoads::default() });
        joined.by_key.insert(load.key.clone(), load.clone());
    } else if cx.session.is_of_client() && !cx.session.in_transaction() {
        let joined =
            cx.session.joined_loads.get_or_insert_with(|| Box::new(JoinedLoads { since_ms, ..JoinedLoads::default() }));
        let is_new = joined.by_key.insert(load.key.clone(), load.clone()).is_none();
        rule.counts.waits.add(is_new.into());
    }
}

/// Joins the load for a read that has arrived behind a waiting one. Returns `false` if the connection has joined an
/// earlier load of the key, whose result is too old for this read.
pub fn load_ahead(cx: &mut Ctx<'_>, key: Key<'_>, source: &Arc<Source>, requests: &mut Vec<LoadRequest>) -> bool {
    let Lookup { state, rule } = look_up(cx, key, source);
    match (state, joined(cx, key).map(|load| load.token)) {
        (EntryState::Missing(_), Some(token)) => return current(cx, key).is_some_and(|load| load.token == token),
        (EntryState::Missing(StaleUse { while_loading: false, .. }), None) => {
            if let Ok(Some(load)) = join(cx, key, source, requests) {
                expect_result(cx, &load, &rule);
            }
        }
        // The store has the answer, also for the earlier reads.
        _ => cx.session.joined_loads.iter_mut().for_each(|joined| drop(joined.by_key.remove(key.bytes))),
    }
    true
}

/// Begins the load of a key that has no fresh value.
pub fn preload(cx: &mut Ctx<'_>, key: Key<'_>, source: &Arc<Source>, preload: &mut Preload) {
    if !matches!(look_up(cx, key, source).state, EntryState::Missing(_)) {
        return;
    }
    let failure = match join(cx, key, source, &mut preload.requests) {
        Ok(load) => load.and_then(|load| Some(load.result()?.as_ref().err()?.kind)),
        Err(error) => Some(error.kind),
    };
    if let Some(kind) = failure {
        preload.failures.push(FailedLoad { key: key.bytes.to_vec(), kind });
    }
}
