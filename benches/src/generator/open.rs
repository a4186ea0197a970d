//! The open loop: requests are due at fixed times that do not depend on the server, and latencies are measured
//! from those times.
//!
//! A closed loop sends nothing while the server stalls, so it misses most of the latency that a stall causes
//! ("coordinated omission"). Here, a stall delays the requests that are due meanwhile, and their latencies
//! include that delay.

use super::{GeneratorThread, LoadResult, RunLimit, RunStats};
use crate::error::BenchError;
use std::collections::VecDeque;
use std::time::Duration;

/// The times at which requests are due, in nanoseconds from the start.
pub struct Schedule {
    interval: f64,
    phase: f64,
}

impl Schedule {
    /// Sends `rate` requests per second. The first is due after `phase` (0 to 1) intervals.
    pub fn new(rate: f64, phase: f64) -> Self {
        Self { interval: 1e9 / rate, phase }
    }

    fn due(&self, request: u64) -> u64 {
        ((request as f64 + self.phase) * self.interval) as u64
    }

    /// The number of requests in a run.
    fn count(&self, limit: RunLimit) -> u64 {
        match limit {
            RunLimit::Requests(count) => count,
            RunLimit::Time(time) => (time.as_nanos() as f64 / self.interval - self.phase).ceil().max(0.0) as u64,
        }
    }

    /// The time after which nothing is sent. A server that does not keep up would otherwise never finish.
    fn end(&self, limit: RunLimit) -> u64 {
        match limit {
            RunLimit::Requests(_) => u64::MAX,
            RunLimit::Time(time) => (time + GRACE).as_nanos() as u64,
        }
    }
}

/// How long overdue requests may still be sent. Without it, a stall near the end of a run would not be
/// measured.
const GRACE: Duration = Duration::from_millis(500);

/// Maximum sleep. Waits below a millisecond poll epoll without sleeping. A sleep would take too long, and the
/// excess would count as latency.
const SLEEP_MILLIS_MAX: u64 = 100;

/// Runs the share of one thread.
pub fn run(worker: &mut GeneratorThread, limit: RunLimit, schedule: Schedule) -> Result<LoadResult, BenchError> {
    let (count, end) = (schedule.count(limit), schedule.end(limit));
    let mut stats = RunStats::start();
    let mut picker = ConnectionPicker::new(worker.connections.len(), worker.depth);
    let mut next = 0;
    loop {
        while next < count && stats.now < end && schedule.due(next) <= stats.now {
            let Some(token) = picker.take(schedule.due(next)) else {
                break;
            };
            worker.connections[token].send(&mut worker.requests, 1)?;
            next += 1;
            stats.update_clock();
        }
        let sending = next < count && stats.now < end;
        if !sending && picker.in_flight == 0 {
            break;
        }
        let wait =
            if sending && picker.any_free() { millis_until(schedule.due(next), stats.now) } else { SLEEP_MILLIS_MAX };
        let mut batch_replies = 0;
        for index in 0..worker.epoll.wait(wait as i32).map_err(BenchError::io("cannot wait for replies"))? {
            let ready = worker.epoll.ready(index);
            let connection = &mut worker.connections[ready.token];
            if ready.writable {
                connection.flush()?;
            }
            if !ready.readable {
                continue;
            }
            let arrived = connection.receive(ready.ended, &mut worker.buffer, &mut stats.tally)?;
            let now = stats.update_clock();
            for _ in 0..arrived {
                stats.latencies.record(now.saturating_sub(picker.complete(ready.token)), 1);
            }
            batch_replies += arrived as u64;
        }
        // A long pause between requests does not mean that the server is silent.
        if picker.in_flight == 0 {
            stats.last_reply_at = stats.now;
        }
        stats.end_iteration(picker.in_flight > 0, batch_replies)?;
    }
    Ok(stats.outcome(count - next))
}

fn millis_until(due: u64, now: u64) -> u64 {
    (due.saturating_sub(now) / 1_000_000).min(SLEEP_MILLIS_MAX)
}

/// Selects a connection for each request, and keeps the due times of the requests in flight.
struct ConnectionPicker {
    due: Vec<VecDeque<u64>>,
    /// Connections below their full depth. The first one has waited longest.
    free: VecDeque<usize>,
    depth: usize,
    in_flight: usize,
}

impl ConnectionPicker {
    fn new(connections: usize, depth: usize) -> Self {
        let due = (0..connections).map(|_| VecDeque::new()).collect();
        Self { due, free: (0..connections).collect(), depth, in_flight: 0 }
    }

    fn any_free(&self) -> bool {
        !self.free.is_empty()
    }

    /// Assigns a request to a connection. `None` if all are at their full depth.
    fn take(&mut self, due: u64) -> Option<usize> {
        let token = self.free.pop_front()?;
        self.due[token].push_back(due);
        self.in_flight += 1;
        if self.due[token].len() < self.depth {
            self.free.push_back(token);
        }
        Some(token)
    }

    /// Handles a reply. Returns when its request was due. Replies arrive in the order of the requests.
    fn complete(&mut self, token: usize) -> u64 {
        let due = self.due[token].pop_front().expect("`Connection::receive` rejects replies without a request");
        self.in_flight -= 1;
        if self.due[token].len() + 1 == self.depth {
            self.free.push_back(token);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_due_evenly_and_threads_interleave() {
        let (first, second) = (Schedule::new(1000.0, 0.0), Schedule::new(1000.0, 0.5));
        assert_eq!([first.due(0), first.due(1), first.due(2000)], [0, 1_000_000, 2_000_000_000]);
        assert_eq!([second.due(0), second.due(1)], [500_000, 1_500_000]);
        assert_eq!(first.count(RunLimit::Time(Duration::from_secs(2))), 2000);
        assert_eq!(second.count(RunLimit::Time(Duration::from_secs(2))), 2000);
        assert_eq!(first.count(RunLimit::Requests(7)), 7);
    }

    #[test]
    fn connections_take_turns_until_all_are_full() {
        let mut picker = ConnectionPicker::new(2, 2);
        assert_eq!([0, 1, 2, 3, 4].map(|due| picker.take(due)), [Some(0), Some(1), Some(0), Some(1), None]);
        assert_eq!(picker.complete(1), 1);
        assert_eq!(picker.take(5), Some(1));
        assert_eq!([picker.complete(1), picker.complete(1), picker.complete(0)], [3, 5, 0]);
        assert_eq!(picker.in_flight, 1);
    }

    #[test]
    fn each_connection_is_free_at_most_once() {
        for depth in [1, 2, 3] {
            let mut picker = ConnectionPicker::new(1, depth);
            while picker.take(0).is_some() {}
            for _ in 0..depth {
                picker.complete(0);
            }
            assert_eq!(picker.free, [0], "depth {depth}");
        }
    }
}
