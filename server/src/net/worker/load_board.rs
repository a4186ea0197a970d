//! Load data that the workers share, so that busy connections can move between them.
//! [`crate::net::balance`] decides on the moves.

use super::Worker;
use crate::net::balance::{ConnectionMove, WorkerLoad, next_move};
use larder_observe::process::SchedulerStats;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The node is idle once this many windows have begun since its last request.
const IDLE_WINDOWS: u32 = 3;

/// The load data of all workers.
pub struct LoadBoard {
    /// The number of the current time window.
    window: AtomicU32,
    /// The last window in which any worker had requests.
    last_busy_window: AtomicU32,
    /// Wakes the background tasks at the first request to an idle node.
    request_after_idle: Notify,
    entries: Box<[LoadEntry]>,
}

/// The load data of one worker.
#[derive(Default)]
#[repr(align(128))]
struct LoadEntry {
    scheduler: OnceLock<Option<SchedulerStats>>,
    /// Connections that had requests in this window.
    busy: AtomicU32,
    /// The number of connections that should move, and the target worker in the upper half.
    pending_move: AtomicU64,
}

impl LoadBoard {
    /// Creates the data for this many workers.
    pub fn new(workers: usize) -> LoadBoard {
        LoadBoard {
            window: AtomicU32::new(1),
            last_busy_window: AtomicU32::new(0),
            request_after_idle: Notify::new(),
            entries: (0..workers).map(|_| LoadEntry::default()).collect(),
        }
    }

    /// Each worker calls this once, on its own thread.
    pub fn register_worker(&self, worker: usize) {
        self.entries[worker].scheduler.get_or_init(SchedulerStats::current_thread);
    }

    /// Records that a connection of the worker had requests. `seen` is the last window in which it had some.
    #[inline]
    pub fn note_busy(&self, worker: usize, previous: &mut u32) {
        let window = self.window.load(Relaxed);
        if *previous != window {
            *previous = window;
            let busy = &self.entries[worker].busy;
            busy.store(busy.load(Relaxed) + 1, Relaxed);
            if self.last_busy_window.load(Relaxed) != window {
                self.note_first_request(window);
            }
        }
    }

    #[cold]
    fn note_first_request(&self, window: u32) {
        let was_idle = self.is_idle();
        self.last_busy_window.store(window, Relaxed);
        if was_idle {
            self.request_after_idle.notify_waiters();
        }
    }

    /// Starts the next time window. The first worker calls this at each tick.
    pub fn start_window(&self) {
        self.window.fetch_add(1, Relaxed);
    }

    /// Whether no worker has had requests lately.
    pub fn is_idle(&self) -> bool {
        let last_busy = self.last_busy_window.load(Relaxed);
        self.window.load(Relaxed).wrapping_sub(last_busy) >= IDLE_WINDOWS
    }

    /// Completes at the first request that ends an idle time after this call.
    pub fn next_request(&self) -> Notified<'_> {
        self.request_after_idle.notified()
    }

    /// The worker to which a busy connection should move, if any.
    #[inline]
    pub fn move_target(&self, worker: usize) -> Option<usize> {
        let pending_move = self.entries[worker].pending_move.load(Relaxed);
        (pending_move as u32 > 0).then_some((pending_move >> 32) as usize)
    }

    /// Records that a connection has moved.
    pub fn note_moved(&self, worker: usize) {
        // If the order has changed meanwhile, the move counts for the new one.
        let _ = self.entries[worker]
            .pending_move
            .try_update(Relaxed, Relaxed, |pending_move| (pending_move as u32 > 0).then(|| pending_move - 1));
    }

    /// Replaces the move that is in progress, if any.
    fn publish_move(&self, next: Option<ConnectionMove>) {
        for (worker, entry) in self.entries.iter().enumerate() {
            let own = next.filter(|next| next.from == worker);
            entry.pending_move.store(own.map_or(0, |own| (own.to as u64) << 32 | u64::from(own.count)), Relaxed);
        }
    }
}

/// Collects the loads of all workers and publishes the moves. Only the first worker has one.
pub(super) struct Balancer {
    since: Instant,
    /// For each worker at the end of the last window: CPU time and time spent waiting for a core.
    previous: Vec<Duration>,
}

impl Balancer {
    /// Returns `None` for all workers but the first, and if there is only one worker.
    pub(super) fn new(worker: &Worker) -> Option<Balancer> {
        let workers = worker.engine.workers;
        (worker.number == 0 && workers > 1)
            .then(|| Balancer { since: Instant::now(), previous: vec![Default::default(); workers] })
    }

    /// Evaluates a time window. The first worker calls this at each tick, unless the node is idle.
    pub(super) fn tick(&mut self, worker: &Worker) {
        let board = &worker.channels.board;
        let length = std::mem::replace(&mut self.since, Instant::now()).elapsed().as_secs_f64();
        let mut loads = Vec::with_capacity(self.previous.len());
        for (entry, previous) in board.entries.iter().zip(&mut self.previous) {
            // A worker may not have started yet, or the system may not provide the data.
            let Some((ran, waited)) = entry.scheduler.get().and_then(Option::as_ref).and_then(SchedulerStats::read)
            else {
                return;
            };
            let now = ran + waited;
            let demand = now.saturating_sub(std::mem::replace(previous, now)).as_secs_f64() / length;
            loads.push(WorkerLoad { demand, busy: entry.busy.swap(0, Relaxed) });
        }
        board.publish_move(next_move(&loads));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Waker};

    #[test]
    fn the_first_request_to_an_idle_node_wakes_all_workers() {
        let (board, mut seen) = (LoadBoard::new(2), 0);
        board.note_busy(1, &mut seen);
        for _ in 0..IDLE_WINDOWS {
            assert!(!board.is_idle());
            board.start_window();
        }
        assert!(board.is_idle());
        let requests = [board.next_request(), board.next_request()];
        board.note_busy(1, &mut seen);
        assert!(!board.is_idle());
        for request in requests {
            assert!(Box::pin(request).as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready());
        }
    }
}
