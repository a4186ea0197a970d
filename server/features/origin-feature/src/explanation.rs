//! What a rule does to a key, in sentences, for `CACHE.RULE EXPLAIN` and the dashboard's preview.

use larder_engine::access_args::KeyPermissions;
use larder_engine::session::Session;
use larder_origin::Origins;
use larder_rules::{RulePolicy, duration_text};

/// The fields that [`RulePolicy::explain`] describes in terms of clients that load keys.
const LOAD_FIELDS: &[&str] = &[
    "lease",
    "lease-wait",
    "lease-wait-max",
    "lease-mget",
    "lease-blocking",
    "shorten-doubtful",
    "soft-ttl",
    "stale-while-revalidate",
    "stale-if-error",
    "early-refresh",
    "origin-concurrency",
    "circuit-breaker",
];

/// Describes a policy for a key that one of `origins` loads, or that clients load if there is none.
///
/// `has_guard` tells whether the policy's guard exists.
pub fn explain_policy(policy: &RulePolicy, origins: &[&str], has_guard: bool) -> Vec<String> {
    if origins.is_empty() {
        return policy.explain(has_guard);
    }
    let origins = origins.join("' or '");
    let mut sentences = vec![format!("If it is missing or stale, the node loads it from the origin '{origins}'.")];
    sentences.extend(explain_origin_loads(policy));
    if let Ok((others, _)) = policy.without(LOAD_FIELDS) {
        sentences.extend(others.explain(has_guard));
    }
    sentences
}

fn explain_origin_loads(policy: &RulePolicy) -> Vec<String> {
    let time = duration_text::format;
    let mut sentences = Vec::new();
    if policy.lease_time != RulePolicy::default().lease_time {
        sentences.push(format!("A load may take at most {}.", time(policy.lease_time)));
    }
    if let Some(wait) = policy.lease_wait {
        sentences.push(format!("Reads wait for a load for at most {}.", time(wait)));
    }
    if let Some(soft) = policy.soft_ttl {
        let until = if policy.stale_time_max().is_zero() { ", and may be served stale until its TTL ends" } else { "" };
        sentences.push(format!("It is fresh for at most {}{until}.", time(soft)));
    }
    if !policy.stale_while_revalidate.is_zero() {
        let span = time(policy.stale_while_revalidate);
        sentences.push(format!("For {span} after it becomes stale, reads get the old value while the node loads."));
    }
    if !policy.stale_if_error.is_zero() {
        let span = time(policy.stale_if_error);
        sentences.push(format!("For {span} after it becomes stale, reads get the old value if the load fails."));
    }
    if policy.early_refresh > 0.0 {
        sentences
            .push(format!("A read may make the node reload it before it expires (beta {}).", policy.early_refresh));
    }
    if let Some(most) = policy.origin_concurrency {
        sentences.push(format!("This node sends an origin at most {most} requests of the rule at the same time."));
    }
    if let Some(most) = policy.circuit_breaker {
        let pause = time(policy.back_off);
        sentences.push(format!("After {most} failed loads in a row, the node only tries one every {pause}."));
    }
    sentences
}

/// What a key depends on in a database. That names tables and columns, so it is only for users who may read the key.
pub fn explain_dependencies(origins: &Origins, session: &Session, key: &[u8]) -> Vec<String> {
    let db = session.db;
    let source = origins.source_of(db, key);
    let query = source.as_ref().and_then(|source| source.query_name.as_deref());
    let may_read = |name: &[u8]| {
        session.user.selectors.iter().any(|it| it.permits_database(db) && it.covers_key(name, KeyPermissions::READ))
    };
    let is_permitted = !session.is_restricted() || may_read(key) || query.is_some_and(|it| may_read(it.as_bytes()));
    if is_permitted { origins.explain_capture(db, key) } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_client_is_told_to_load_the_key_of_an_origin() {
        let fields = "lease on lease-wait 2s lease-mget on shorten-doubtful off soft-ttl 7s stale-while-revalidate 30s \
                      stale-if-error 40s early-refresh 1 origin-concurrency 6 circuit-breaker 9 ttl-jitter 5%";
        let policy = RulePolicy::parse(fields.split(' ')).expect("it is valid");
        let text = explain_policy(&policy, &["shop"], true).join(" ");
        for expected in ["'shop'", "2s", "7s", "30s", "40s", "beta 1", "6 requests", "9 failed", "5 %"] {
            assert!(text.contains(expected), "{expected} in {text}");
        }
        assert!(!text.contains("GET") && !text.contains("client"), "{text}");
    }
}
