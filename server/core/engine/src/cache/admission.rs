//! Limits of a rule on its clients: keys named per second, and connections that use the prefix.

use larder_request::error_reply::ErrorReply;
use larder_rules::Rule;
use larder_rules::rule_set::RuleStats;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Counts one more key against the rule's rate, or refuses it if the last second had too many.
pub fn admit_rate(rule: &Rule, now_ms: u64) -> Result<(), ErrorReply> {
    let limit = rule.policy.rate_max;
    if limit == 0 {
        return Ok(());
    }
    rule.counts.rate.admit(1, limit, now_ms).map_err(|wait_ms| {
        refused(rule, |prefix| {
            format!(
                "RATELIMIT the rule for '{prefix}' allows {limit} keys per second on this node; retry in {wait_ms} ms"
            )
        })
    })
}

/// A connection that counts against a rule's `max-connections`. Dropping it frees the place.
pub struct ConnectionPermit(Arc<RuleStats>);

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Relaxed);
    }
}

/// Counts a connection against the rule's limit, or refuses it if the limit is reached. `guest_of` has the permits that
/// the connection already holds.
pub fn admit_connection(rule: &Rule, guest_of: &mut Vec<ConnectionPermit>) -> Result<(), ErrorReply> {
    let (limit, counts) = (rule.policy.connections_max, &rule.counts);
    if limit == 0 || guest_of.iter().any(|guest| Arc::ptr_eq(&guest.0, counts)) {
        return Ok(());
    }
    let one_more = |count| (count < limit).then_some(count + 1);
    if counts.connections.try_update(Relaxed, Relaxed, one_more).is_ok() {
        guest_of.push(ConnectionPermit(Arc::clone(counts)));
        return Ok(());
    }
    Err(refused(rule, |prefix| {
        format!(
            "CONNLIMIT the rule for '{prefix}' is used by {limit} connections to this node, which is its limit; share one of them, or \
             close one"
        )
    }))
}

fn refused(rule: &Rule, message: impl FnOnce(&str) -> String) -> ErrorReply {
    rule.counts.refused.add(1);
    ErrorReply::owned(message(&String::from_utf8_lossy(&rule.prefix)))
}
