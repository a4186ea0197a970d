//! The life of an entry, which is the same whether a client or the node loads it.
//!
//! ```text
//!          load             TTL or soft TTL           stale-while-revalidate              stale-if-error
//! Missing ------> Fresh ------------------> Stale: -------------------------> Stale: ---------------------> Missing
//!    |                                      served during a load              served if the load fails
//!    '----------> Absent ---> Missing
//!      no such key     negative-ttl
//! ```
//!
//! This module says what a reader may get. The key's [`LoadLease`](super::LoadLease) says who loads it meanwhile.

use super::RulePolicy;
use super::early_refresh::should_refresh_early;
use std::time::Duration;

/// The state of a key under its rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryState {
    /// `is_due` asks for an early refresh.
    Fresh { is_due: bool },
    /// The database is known to lack the key.
    Absent,
    /// The key needs a load. It may have a stale value.
    Missing(StaleUse),
}

/// When the stale value of a key may be served. Without one, both fields are false.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StaleUse {
    pub while_loading: bool,
    pub if_error: bool,
}

impl StaleUse {
    /// For a value that is reloaded while it is still fresh.
    pub const ALWAYS: StaleUse = StaleUse { while_loading: true, if_error: true };
}

/// What the loader has said about a value. It takes precedence over the rule.
#[derive(Clone, Copy, Debug, Default)]
pub struct StatedTimes {
    pub stale_while_revalidate: Option<Duration>,
    pub stale_if_error: Option<Duration>,
    /// How long the value had been stale when it arrived. That counts against the times of the rule.
    pub stale_on_arrival: Duration,
}

impl RulePolicy {
    /// The state of a value that stays fresh for `left_ms` and took `cost_ms` to load. `random` is between 0 and 1.
    pub fn state_of_fresh(&self, left_ms: u64, cost_ms: u64, random: impl FnOnce() -> f64) -> EntryState {
        let beta = self.early_refresh;
        EntryState::Fresh { is_due: beta > 0.0 && should_refresh_early(left_ms, cost_ms, beta, random()) }
    }

    /// When a value may be served that has been stale for `age_ms`.
    pub fn stale_use(&self, age_ms: u64, stated: StatedTimes) -> StaleUse {
        let age = Duration::from_millis(age_ms);
        // A soft TTL alone lets a value be served until its TTL ends.
        let is_unlimited = self.soft_ttl.is_some() && self.stale_time_max().is_zero();
        let is_within = |own: Option<Duration>, of_rule| {
            own.map_or(is_unlimited || age.saturating_add(stated.stale_on_arrival) < of_rule, |span| age < span)
        };
        let while_loading = is_within(stated.stale_while_revalidate, self.stale_while_revalidate);
        // The loader tells a failure from a deleted row, so the time for loads also covers their retries.
        let covers_retries = self.stale_if_error.is_zero() || stated.stale_while_revalidate.is_some();
        let of_rule = if self.stale_if_error.is_zero() { self.stale_while_revalidate } else { self.stale_if_error };
        StaleUse {
            while_loading,
            if_error: while_loading && covers_retries || is_within(stated.stale_if_error, of_rule),
        }
    }

    /// Like [`RulePolicy::stale_use`], for a key that clients load. Their loads also fail if the row is gone, so the rule
    /// has to ask for stale values after a failure.
    pub fn stale_use_by_clients(&self, age_ms: u64) -> StaleUse {
        let stale = self.stale_use(age_ms, StatedTimes::default());
        let is_wanted = !self.stale_if_error.is_zero() || self.circuit_breaker.is_some();
        StaleUse { if_error: stale.if_error && is_wanted, ..stale }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stale_use(rule: &str, age_ms: u64, stated: StatedTimes) -> (bool, bool) {
        let stale = RulePolicy::parse(rule.split(' ')).expect("it is valid").stale_use(age_ms, stated);
        (stale.while_loading, stale.if_error)
    }

    #[test]
    fn a_stale_value_is_served_during_loads_and_then_only_after_errors() {
        let rule = "lease on stale-while-revalidate 1s stale-if-error 5s";
        let by_rule = |age_ms| stale_use(rule, age_ms, StatedTimes::default());
        assert_eq!([999, 1000, 4999, 5000].map(by_rule), [(true, true), (false, true), (false, true), (false, false)]);
        assert_eq!(stale_use("lease on", 0, StatedTimes::default()), (false, false));
        assert_eq!(stale_use("lease on soft-ttl 1s", 1 << 40, StatedTimes::default()), (true, true));
    }

    #[test]
    fn the_times_of_the_loader_replace_those_of_the_rule() {
        let rule = "lease on stale-while-revalidate 10s";
        let never = Some(Duration::ZERO);
        let stated = StatedTimes { stale_while_revalidate: never, stale_if_error: never, ..StatedTimes::default() };
        assert_eq!(stale_use(rule, 0, stated), (false, false));
        let old = StatedTimes { stale_on_arrival: Duration::from_secs(9), ..StatedTimes::default() };
        assert_eq!([999, 1000].map(|age_ms| stale_use(rule, age_ms, old)), [(true, true), (false, false)]);
    }
}
