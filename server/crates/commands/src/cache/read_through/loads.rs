//! Whether a key needs a load, and how a load begins. The callers hold the key's stripe.

use super::*;
use crate::string;
use larder_operations::loads;
use larder_rules::LoadLease;
use larder_rules::early_refresh::should_refresh_early;

pub(super) enum KeyState {
    /// `is_due` asks for an early refresh.
    Fresh { is_due: bool },
    /// The origin is known to lack the key.
    Absent,
    /// The fields say when a stale value may be served.
    Missing { while_loading: bool, if_error: bool },
}

pub(super) struct Lookup {
    pub state: KeyState,
    pub rule: Arc<Rule>,
}

/// The file of origins gives each source a rule, which commands can change but not remove.
pub(super) fn rule_of(cx: &Ctx<'_>, key: Key<'_>) -> Arc<Rule> {
    cx.engine.rules.find(key.bytes).unwrap_or_else(|| cx.engine.rules.default_lease_rule())
}

pub(super) fn look_up(cx: &mut Ctx<'_>, key: Key<'_>, source: &Source) -> Lookup {
    let (rule, now) = (rule_of(cx, key), cx.now_ms());
    let policy = &rule.policy;
    let left_ms = |entry| freshness::fresh_until_with(entry, policy.soft_ttl_ms(), now).saturating_sub(now);
    let found = cx.store.peek(key).map(|entry| (left_ms(entry), entry.cache_meta().cost_ms()));
    let state = if let Some((left_ms @ 1.., cost_ms)) = found {
        let beta = policy.early_refresh;
        KeyState::Fresh { is_due: beta > 0.0 && should_refresh_early(left_ms, cost_ms, beta, read::random_fraction()) }
    } else if let Some(age_ms) = freshness::stale_for_ms(cx, key, policy) {
        let stated = source.lifetime_of(key.bytes);
        let is_within = |stated: Option<std::time::Duration>, of_rule| {
            stated.map_or(policy.is_within(of_rule, age_ms), |span| u128::from(age_ms) < span.as_millis())
        };
        let while_loading = is_within(stated.stale_while_revalidate, policy.stale_while_revalidate);
        let if_error = while_loading || is_within(stated.stale_if_error, policy.stale_time_max());
        KeyState::Missing { while_loading, if_error }
    } else if cx.store.is_absent(key) || guard::denies(cx, key, &rule) {
        KeyState::Absent
    } else {
        KeyState::Missing { while_loading: false, if_error: false }
    };
    Lookup { state, rule }
}

/// The load that holds the lease of a key, if a new read may get its result.
fn current(cx: &mut Ctx<'_>, key: Key<'_>) -> Option<Arc<OriginLoad>> {
    // An earlier command of a transaction may have ended the lease.
    cx.store.notify_listener();
    let engine = cx.engine;
    let load =
        engine.read_through.find(engine.key_watchers.lease_token(key.place.stripe(), cx.store.db(), key.bytes)?)?;
    // A value is only kept for other nodes, which cannot wait for it.
    let is_for_others = matches!(load.result(), Some(Ok(_))) && !cx.session.is_forwarder;
    (!is_for_others && !load.is_obsolete(engine.clock.steady_ms()) && loads::is_current(engine, &load)).then_some(load)
}

/// `None` if the origin cannot have the key.
type StartResult = Result<Option<Arc<OriginLoad>>, LoadError>;

/// The current load of a key, or a new one.
pub(super) fn join(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    source: &Arc<Source>,
    requests: &mut Vec<LoadRequest>,
) -> StartResult {
    current(cx, key).map_or_else(|| start(cx, key, source, requests), |load| Ok(Some(load)))
}

/// Begins a load. An earlier one of the key becomes outdated.
pub(super) fn start(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    source: &Arc<Source>,
    requests: &mut Vec<LoadRequest>,
) -> StartResult {
    let Some(tags) = source.tags_of(key.bytes) else { return Ok(None) };
    let mut request = LoadRequest::new(source, key.bytes, cx.engine.recent_invalidations.next_token())?;
    request.old_value = (Answer::Stale.entry(&cx.store, key))
        .filter(|entry| entry.object().is_none() && source.lifetime_of(key.bytes).has_etag)
        .map(|entry| string::value_bytes(entry.value(), &mut Default::default()).to_vec());
    let load = Arc::new(OriginLoad {
        source: source.clone(),
        key: key.bytes.into(),
        stripe: key.place.stripe(),
        token: request.token,
        tags,
        started_ms: cx.engine.clock.steady_ms(),
        is_polled: false.into(),
        end: Default::default(),
        waiters: Default::default(),
    });
    take_lease(cx, key, &load);
    cx.engine.read_through.add(load.clone());
    requests.push(request);
    Ok(Some(load))
}

pub(super) fn take_lease(cx: &mut Ctx<'_>, key: Key<'_>, load: &OriginLoad) {
    // Changes that were made before must not end it.
    cx.store.notify_listener();
    let lease_ms = load.source.origin.timeout().as_millis() as u64 + TIMEOUT_MARGIN_MS;
    let lease = LoadLease::of_node(load.token, cx.engine.clock.steady_ms(), lease_ms);
    cx.engine.key_watchers.replace_lease(load.stripe, cx.store.db(), key.bytes, lease);
    cx.store.report_changes(key);
}

/// Makes sure that the result reaches the session, even if it is not stored.
pub(super) fn expect_result(cx: &mut Ctx<'_>, load: &Arc<OriginLoad>, rule: &Rule) {
    if cx.session.is_forwarder {
        load.is_polled.store(true, Relaxed);
    } else if cx.session.is_of_client() && !cx.session.in_transaction {
        let joined = cx.session.joined_loads.get_or_insert_default();
        let is_new = joined.by_key.insert(load.key.clone(), load.clone()).is_none();
        rule.counts.waits.fetch_add(is_new.into(), Relaxed);
    }
}

/// Joins the load for a read that has arrived behind a waiting one. Returns `false` if the connection has joined an
/// earlier load of the key, whose result is too old for this read.
pub fn load_ahead(cx: &mut Ctx<'_>, key: Key<'_>, source: &Arc<Source>, requests: &mut Vec<LoadRequest>) -> bool {
    let Lookup { state, rule } = look_up(cx, key, source);
    match (state, joined(cx, key).map(|load| load.token)) {
        (KeyState::Missing { .. }, Some(token)) => return current(cx, key).is_some_and(|load| load.token == token),
        (KeyState::Missing { while_loading: false, .. }, None) => {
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
pub fn preload(cx: &mut Ctx<'_>, key: Key<'_>, source: &Arc<Source>, requests: &mut Vec<LoadRequest>) {
    if matches!(look_up(cx, key, source).state, KeyState::Missing { .. }) {
        // If the queue is full, clients need the origin more. It counts the refusal.
        let _ = join(cx, key, source, requests);
    }
}

/// Begins a load if the key has a value. Returns whether it did.
pub fn reload_if_cached(cx: &mut Ctx<'_>, key: Key<'_>) -> bool {
    let Some(source) = source_of(cx, key).filter(|_| cx.store.peek(key).is_some()) else { return false };
    matches!(with_requests(cx, |cx, requests| start(cx, key, source, requests)), Ok(Some(_)))
}
