//! How quickly the requests of a lane can be sent, by the connections and by the rate limit.

use super::overload::DELAY;
use std::time::Duration;

/// The requests of this time pass the rate limit at once.
const BURST: Duration = Duration::from_secs(1);
/// So many requests may wait for a rate limit in any overload, so that the scheduler has a choice.
const WAITING_MIN: usize = 2;

#[derive(Clone, Copy)]
pub(super) struct Capacity {
    pub(super) connections: usize,
    /// The time between two requests at the rate limit. Zero without one.
    pub(super) interval: Duration,
}

impl Capacity {
    /// The part that a rule with this `origin-concurrency` can use.
    pub(super) fn within(self, concurrency: Option<usize>) -> Capacity {
        Capacity { connections: self.connections.min(concurrency.unwrap_or(usize::MAX)).max(1), ..self }
    }

    /// Whether a request may end within `time_left`, if `ahead` others are sent before it and each takes `quick`.
    pub(super) fn is_in_time(self, ahead: usize, quick: Duration, time_left: Duration) -> bool {
        let rounds_ahead = ahead / self.connections;
        (rounds_ahead == 0 || quick * (rounds_ahead as u32 + 1) <= time_left)
            && self.interval * ahead as u32 <= time_left + BURST
    }

    /// The length of a short queue with this many requests for each connection, as far as the rate limit passes them soon.
    pub(super) fn short_queue(self, rounds: usize) -> usize {
        let by_rate = DELAY.as_nanos().checked_div(self.interval.as_nanos());
        let by_rate = by_rate.map_or(usize::MAX, |count| WAITING_MIN.max(count as usize));
        by_rate.min(rounds * self.connections)
    }
}
