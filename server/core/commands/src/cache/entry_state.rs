//! Finds the state of a key under its rule, for reads that clients load and for those that the node loads.

use super::{Ctx, freshness, guard, read};
use larder_rules::{EntryState, Rule, RulePolicy, StaleUse, StatedTimes};
use larder_store::Key;

/// The state of a key. `stated` is only called for a stale value.
pub fn look_up(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule, stated: impl FnOnce() -> StatedTimes) -> EntryState {
    let (policy, now) = (&rule.policy, cx.now_ms());
    let left_ms = |entry| freshness::fresh_until_with(entry, policy.soft_ttl_ms(), now).saturating_sub(now);
    let found = cx.store.peek(key).map(|entry| (left_ms(entry), entry.cache_meta().cost_ms()));
    if let Some((left_ms @ 1.., cost_ms)) = found {
        policy.state_of_fresh(left_ms, cost_ms, read::random_fraction)
    } else if let Some(age_ms) = freshness::stale_for_ms(cx, key, policy) {
        EntryState::Missing(policy.stale_use(age_ms, stated()))
    } else if cx.store.is_absent(key) || guard::denies(cx, key, rule) {
        EntryState::Absent
    } else {
        EntryState::Missing(StaleUse::default())
    }
}

/// When the stale value of a key may be served, if a client has loaded it.
pub(super) fn stale_use(cx: &Ctx<'_>, key: Key<'_>, policy: &RulePolicy) -> StaleUse {
    let age_ms = freshness::stale_for_ms(cx, key, policy);
    age_ms.map(|age_ms| policy.stale_use_by_clients(age_ms)).unwrap_or_default()
}
