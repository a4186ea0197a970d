//! Load data that the workers share, so that busy connections can move between them.
//! [`crate::net::balance`] decides on the moves.

use super::Worker;
use crate::net::balance::{ConnectionMove, WorkerLoad, next_move};
use larder_observe::process::SchedulerStats;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::{Duration, Instant};

/// The load data of all workers.
pub struct LoadBoard {
    /// The number of the current time window.
    window: AtomicU32,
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
        LoadBoard { window: AtomicU32::new(1), entries: (0..workers).map(|_| LoadEntry::default()).collect() }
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
        }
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
            .fetch_update(Relaxed, Relaxed, |pending_move| (pending_move as u32 > 0).then(|| pending_move - 1));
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

    /// Ends a time window and starts the next. The first worker calls this at each tick.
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
        board.window.fetch_add(1, Relaxed);
        board.publish_move(next_move(&loads));
    }
}
