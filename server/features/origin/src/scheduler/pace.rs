//! How long the requests of a lane take at present.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// The number of requests that count.
const RECENT_MAX: usize = 16;
/// Fewer answers are no reason to refuse a request. Nor are those of a shorter time, which one hiccup can all delay.
const ANSWERS_MIN: usize = 4;
const PERIOD_MIN: Duration = Duration::from_millis(500);

/// Both times are zero as long as nothing is known.
#[derive(Default)]
pub(super) struct Pace {
    /// The time of each request, and whether it has ended without an answer.
    recent: VecDeque<(Duration, bool)>,
    /// When the present period began, and its quickest answer.
    period: Option<(Instant, Duration)>,
    /// The quickest answer of the period before it.
    earlier_quickest: Option<Duration>,
    /// The number of all requests.
    count: usize,
    is_settled: bool,
    quick: Duration,
    slow: Duration,
}

impl Pace {
    pub(super) fn record(&mut self, time: Duration, was_cut: bool, now: Instant) {
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((time, was_cut));
        self.count += 1;
        let (began, quickest) = self.period.get_or_insert((now - time, Duration::MAX));
        if !was_cut {
            *quickest = time.min(*quickest);
        }
        let quickest = *quickest;
        if now - *began >= PERIOD_MIN {
            self.earlier_quickest = Some(quickest);
            self.period = Some((now, Duration::MAX));
        }
        let answers = || self.recent.iter().filter(|(_, was_cut)| !was_cut).map(|(time, _)| *time);
        self.quick = match self.earlier_quickest {
            Some(earlier) if answers().count() >= ANSWERS_MIN => answers().fold(earlier.min(quickest), Duration::min),
            _ => Duration::ZERO,
        };
        let needed = |&(time, was_cut): &(Duration, bool)| if was_cut { time * 2 } else { time + time / 4 };
        self.slow = self.recent.iter().map(needed).max().unwrap_or_default();
    }

    /// Returns `true` once: when the pace is known, and the logins of these connections are no longer part of it.
    pub(super) fn settle(&mut self, connections: usize) -> bool {
        let is_due = !self.is_settled && !self.quick.is_zero() && self.count >= RECENT_MAX.max(4 * connections);
        self.is_settled |= is_due;
        is_due
    }

    /// A request with less time will not finish.
    pub(super) fn quick(&self) -> Duration {
        self.quick
    }

    /// A request with this much time will.
    pub(super) fn slow(&self) -> Duration {
        self.slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hiccup_does_not_change_the_quick_time_and_a_slower_origin_does() {
        let mut pace = Pace::default();
        let mut now = Instant::now();
        let mut answer = |count: usize, ms: u64| {
            for _ in 0..count {
                now += Duration::from_millis(ms);
                pace.record(Duration::from_millis(ms), false, now);
            }
            (pace.quick().as_millis(), pace.settle(8))
        };
        assert_eq!(answer(40, 5), (0, false));
        assert_eq!(answer(1000, 1), (1, true));
        assert_eq!(answer(40, 5), (1, false));
        assert_eq!(answer(200, 5), (5, false));
    }
}
