//! Whether the query for a rule's read sets saves the database more than it costs. It has no access to a clock.
//!
//! | Account | Charged with | Paid off by | Beyond its allowance, the query is left out |
//! |---|---|---|---|
//! | debt | time beyond a multiple of the rule's query | time | for all keys |
//! | balance | each query | each hit, which has saved one | for all keys |
//! | wide balance | each query with too many rows to record | likewise | for those keys |
//!
//! Some loads run it nevertheless, since only recorded keys get hits, and a list may have become short.

use larder_capture::Width;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The query may take this many times as long as the rule's own, and a moment more.
const TIME_FACTOR: u32 = 5;
const TIME_MARGIN: Duration = Duration::from_millis(2);
/// Beyond this debt, loads go without the query. It is also the longest time that they wait for it beyond its share.
pub(super) const DEBT_MAX: Duration = Duration::from_secs(1);
/// How long it takes to pay off one unit of debt.
const PAYOFF_FACTOR: u32 = 20;
/// The allowances, in queries of the rule. The first is large, since a cache that fills has no hits yet.
const ALLOWANCE: f64 = 100_000.0;
const WIDE_ALLOWANCE: f64 = 16.0;
/// One of this many loads that should go without the query runs it.
const PROBE_INTERVAL: u32 = 32;
/// How many wide keys are remembered.
const WIDE_KEYS_MAX: usize = 16_384;

/// Why a load goes without the query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Skip {
    Slow,
    TooManyRows,
    FewHits,
}

#[derive(Default)]
pub(super) struct Account {
    /// When the debt is paid off.
    paid_at: Option<Instant>,
    /// The time of the rule's last query.
    usual: Duration,
    /// The rule's hits that have been credited.
    hits: u64,
    /// What the balances are short of.
    unpaid: f64,
    unpaid_for_wide: f64,
    /// By a digest of the key.
    wide_keys: HashMap<u64, Width>,
    skipped: u32,
}

impl Account {
    fn debt(&self, now: Instant) -> Duration {
        self.paid_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now) / PAYOFF_FACTOR)
    }

    /// The time limit of the query for a key, or for several. `hits` are all that the rule has had.
    pub(super) fn limit(&mut self, key: Option<&[u8]>, hits: u64, now: Instant) -> Result<Duration, Skip> {
        let saved = hits.saturating_sub(self.hits) as f64;
        self.hits = self.hits.max(hits);
        self.unpaid = (self.unpaid - saved).max(0.0);
        self.unpaid_for_wide = (self.unpaid_for_wide - saved).max(0.0);
        if self.debt(now) >= DEBT_MAX {
            return Err(Skip::Slow);
        }
        let skip = match key.and_then(|key| self.wide_keys.get(&larder_base::digest::of(key))) {
            Some(width) if *width == Width::Whole || self.unpaid_for_wide >= WIDE_ALLOWANCE => Some(Skip::TooManyRows),
            _ => (self.unpaid >= ALLOWANCE).then_some(Skip::FewHits),
        };
        self.skipped = (self.skipped + u32::from(skip.is_some())) % PROBE_INTERVAL;
        match skip {
            Some(skip) if self.skipped != 0 => Err(skip),
            _ => Ok(DEBT_MAX + self.usual * TIME_FACTOR),
        }
    }

    /// Notes that the query has taken `spent`, and the rule's own one `usual`.
    pub(super) fn charge(&mut self, key: Option<&[u8]>, width: Width, spent: Duration, usual: Duration, now: Instant) {
        let debt = (self.debt(now) + spent).saturating_sub(usual * TIME_FACTOR + TIME_MARGIN);
        self.paid_at = Some(now + debt.min(2 * DEBT_MAX) * PAYOFF_FACTOR);
        self.usual = usual;
        let cost = spent.div_duration_f64(usual.max(Duration::from_micros(1))).clamp(1.0, f64::from(TIME_FACTOR));
        self.unpaid = (self.unpaid + cost).min(ALLOWANCE + WIDE_ALLOWANCE);
        let Some(key) = key.map(larder_base::digest::of) else { return };
        if width == Width::Exact {
            self.wide_keys.remove(&key);
            return;
        }
        if self.wide_keys.len() >= WIDE_KEYS_MAX {
            self.wide_keys.clear();
        }
        // The first load of a key cannot know.
        if self.wide_keys.insert(key, width).is_some() {
            self.unpaid_for_wide = (self.unpaid_for_wide + cost).min(2.0 * WIDE_ALLOWANCE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The share of a minute that goes to queries with these times, if loads follow each other.
    fn share(spent_ms: u64, usual_ms: u64) -> f64 {
        let [spent, usual] = [spent_ms, usual_ms].map(Duration::from_millis);
        let start = Instant::now();
        let mut now = start;
        let mut account = Account::default();
        let mut total = Duration::ZERO;
        while now - start < Duration::from_secs(60) {
            if account.limit(None, 0, now).is_ok() {
                total += spent;
                now += spent;
                account.charge(None, Width::Exact, spent, usual, now);
            }
            now += usual;
        }
        total.div_duration_f64(now - start)
    }

    #[test]
    fn a_query_runs_always_if_it_is_about_as_fast_as_the_rule_and_rarely_if_not() {
        assert!(share(40, 10) > 0.79);
        assert!(share(300, 1) < 0.1);
    }

    #[test]
    fn a_query_runs_only_while_hits_pay_for_it() {
        const LOADS: u64 = 200_000;
        // How many of the last thousand loads run the query.
        let recorded = |width: Width, hits_per_ten_loads: u64| {
            let mut account = Account::default();
            let now = Instant::now();
            let time = Duration::from_millis(1);
            let mut count = 0;
            for load in 0..LOADS {
                if account.limit(Some(b"key"), load * hits_per_ten_loads / 10, now).is_ok() {
                    account.charge(Some(b"key"), width, time, time, now);
                    count += u32::from(load >= LOADS - 1000);
                }
            }
            count
        };
        assert_eq!([Width::Exact, Width::Ranges, Width::Tables].map(|width| recorded(width, 20)), [1000; 3]);
        for (width, hits) in [(Width::Exact, 0), (Width::Ranges, 1), (Width::Tables, 1), (Width::Whole, 20)] {
            assert!((30..150).contains(&recorded(width, hits)), "{width:?}");
        }
    }
}
