//! The closed loop: each connection sends a full pipeline, and the next one when all replies have arrived.
//!
//! It measures the maximum throughput. The latencies are those of a saturated server. They exclude requests
//! that were not sent while the server was slow. [`super::open`] measures the latency that users see at a given
//! load.

use super::{GeneratorThread, LoadPace, LoadResult, RunLimit, RunStats};
use crate::error::BenchError;

/// Maximum wait for events. It limits the delay in noticing Ctrl-C and a silent server.
const WAIT_MILLIS: i32 = 100;

/// Runs the share of one thread.
pub fn run(worker: &mut GeneratorThread, limit: RunLimit, pace: LoadPace) -> Result<LoadResult, BenchError> {
    let mut stats = RunStats::start();
    let mut budget = RequestBudget::new(limit);
    let mut busy_connections = 0usize;
    // The time at which each connection's batch was sent.
    let mut sent_at = vec![0; worker.connections.len()];
    for (connection, sent_at) in worker.connections.iter_mut().zip(&mut sent_at) {
        let count = budget.take(worker.depth, stats.now);
        *sent_at = stats.update_clock();
        busy_connections += usize::from(count > 0);
        connection.send(&mut worker.requests, count)?;
    }
    while busy_connections > 0 {
        let mut batch_replies = 0;
        for index in 0..worker.epoll.wait(WAIT_MILLIS).map_err(BenchError::io("cannot wait for replies"))? {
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
            stats.latencies.record(now - sent_at[ready.token], arrived as u64);
            batch_replies += arrived as u64;
            if arrived > 0 && connection.in_flight() == 0 {
                if pace == LoadPace::Reconnecting {
                    connection.reopen()?;
                    let added = worker.epoll.add(connection.descriptor(), ready.token);
                    added.map_err(BenchError::io("cannot register a socket with epoll"))?;
                }
                let count = budget.take(worker.depth, now);
                busy_connections -= usize::from(count == 0);
                sent_at[ready.token] = now;
                connection.send(&mut worker.requests, count)?;
            }
        }
        stats.end_iteration(true, batch_replies)?;
    }
    Ok(stats.outcome(0))
}

/// The requests that may still be sent.
enum RequestBudget {
    Requests { left: u64 },
    Until { nanos: u64 },
}

impl RequestBudget {
    fn new(limit: RunLimit) -> Self {
        match limit {
            RunLimit::Requests(left) => Self::Requests { left },
            RunLimit::Time(time) => Self::Until { nanos: time.as_nanos() as u64 },
        }
    }

    /// The size of the next batch. It is `depth`, then less near the end, and 0 after it.
    fn take(&mut self, depth: usize, now: u64) -> usize {
        match self {
            Self::Until { nanos } => usize::from(now < *nanos) * depth,
            Self::Requests { left } => {
                let count = (*left).min(depth as u64);
                *left -= count;
                count as usize
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_last_batch_is_limited_to_the_remaining_requests() {
        let mut budget = RequestBudget::new(RunLimit::Requests(25));
        assert_eq!([0; 4].map(|now| budget.take(10, now)), [10, 10, 5, 0]);
    }

    #[test]
    fn no_batch_starts_after_the_deadline() {
        let mut budget = RequestBudget::new(RunLimit::Time(Duration::from_nanos(100)));
        assert_eq!([99, 100].map(|now| budget.take(10, now)), [10, 0]);
    }
}
