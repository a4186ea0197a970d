//! How far the reader is behind the database.
//!
//! The reader asks for the end of the log at intervals. Such a *probe* is confirmed when all commits up to that place are
//! published. So a stream that has gone silent, a query that hangs and a commit that stays invisible are all lag.

use std::time::Duration;
use tokio::time::Instant;

const PROBE_INTERVAL_MAX: Duration = Duration::from_millis(200);

/// The time between probes, and between the batches of an idle reader.
pub(super) fn probe_interval(lag_max: Duration) -> Duration {
    PROBE_INTERVAL_MAX.min(lag_max / 4)
}

pub(super) struct LagMeter {
    lag_max: Duration,
    /// When the last confirmed probe began.
    confirmed: Instant,
    is_over_limit: bool,
}

impl LagMeter {
    pub(super) fn new(lag_max: Duration, now: Instant) -> LagMeter {
        LagMeter { lag_max, confirmed: now, is_over_limit: false }
    }

    pub(super) fn confirm(&mut self, began: Instant) {
        self.confirmed = self.confirmed.max(began);
    }

    /// For how long the next probe has been due.
    pub(super) fn lag(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.confirmed + probe_interval(self.lag_max))
    }

    /// Whether the lag has exceeded the limit, and has not fallen to half of it since.
    pub(super) fn check(&mut self, now: Instant) -> bool {
        self.is_over_limit = self.lag(now) > if self.is_over_limit { self.lag_max / 2 } else { self.lag_max };
        self.is_over_limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_the_age_of_the_first_probe_that_is_not_confirmed() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut meter = LagMeter::new(Duration::from_secs(4), start);
        assert_eq!(meter.lag(at(200)), Duration::ZERO);
        assert!(!meter.check(at(4200)));
        assert!(meter.check(at(4201)));
        meter.confirm(at(2000));
        assert!(meter.check(at(4201)));
        meter.confirm(at(2001));
        assert!(!meter.check(at(4201)));
    }
}
