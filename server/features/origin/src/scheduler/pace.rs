//! How long the requests of a lane take at present.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of requests that count.
const RECENT_MAX: usize = 16;
/// Fewer answers are no reason to refuse a request.
const ANSWERS_MIN: usize = 4;

/// Both times are zero as long as nothing is known.
#[derive(Default)]
pub(super) struct Pace {
    /// The time of each request, and whether its deadline has cut that short.
    recent: VecDeque<(Duration, bool)>,
    /// The number of all requests, also the earlier ones.
    count: usize,
    quick: Duration,
    slow: Duration,
}

impl Pace {
    pub(super) fn record(&mut self, time: Duration, was_cut: bool) {
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((time, was_cut));
        self.count += 1;
        let answers = || self.recent.iter().filter(|(_, was_cut)| !was_cut).map(|(time, _)| *time);
        self.quick = if answers().count() < ANSWERS_MIN { Duration::ZERO } else { answers().min().unwrap_or_default() };
        let needed = |&(time, was_cut): &(Duration, bool)| if was_cut { time * 2 } else { time + time / 4 };
        self.slow = self.recent.iter().map(needed).max().unwrap_or_default();
    }

    /// Whether the last request was the first that shows the pace without the logins of these connections.
    pub(super) fn has_just_settled(&self, connections: usize) -> bool {
        self.count == RECENT_MAX.max(4 * connections)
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
