//! The barrier, under which a command or a background step runs while no other does.

use crate::scripts::{KILLED_FROM_MS, ScriptKind};
use larder_base::while_blocked::{self, LOCK_WAIT};
use larder_request::error_reply::{BUSY, BUSY_WITH_FUNCTION, ErrorReply};
use parking_lot::{Mutex, MutexGuard};
use std::cell::Cell;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

/// Lets one command run while no other does.
///
/// Each worker holds its own gate while it runs a batch, so that lock is uncontended. A command that needs exclusive
/// access releases its worker's gate and then takes all gates.
///
/// While a script exceeds `busy-reply-threshold`, clients' commands get `BUSY`: their workers enter no gate.
pub struct Barrier {
    gates: Box<[WorkerGate]>,
    /// Taken before the gates, so that two exclusive commands cannot deadlock.
    all: Mutex<()>,
    /// Number of running scripts that have exceeded `busy-reply-threshold`: those of `EVAL` in the lower half, and
    /// functions in the upper one.
    overdue: AtomicU32,
    long_runs: AtomicU32,
}

/// Lets a kill reach a command or script that takes long. From then on, the workers that it blocks read their other
/// connections, and run what it takes to log in and to kill. All other requests wait.
pub struct LongRun<'a> {
    barrier: &'a Barrier,
    began_ms: u64,
    is_counted: Cell<bool>,
}

impl LongRun<'_> {
    /// The running code calls this before each check whether it was killed.
    pub fn poll(&self, now_ms: u64) {
        if now_ms.abs_diff(self.began_ms) >= KILLED_FROM_MS && !self.is_counted.replace(true) {
            self.barrier.long_runs.fetch_add(1, Relaxed);
        }
        if self.is_counted.get() {
            while_blocked::serve();
        }
    }
}

impl Drop for LongRun<'_> {
    fn drop(&mut self) {
        if self.is_counted.get() {
            self.barrier.long_runs.fetch_sub(1, Relaxed);
        }
    }
}

/// A script that has exceeded `busy-reply-threshold`. Dropping this ends the `BUSY` replies.
pub struct OverdueScript<'a> {
    barrier: &'a Barrier,
    count: u32,
}

impl Drop for OverdueScript<'_> {
    fn drop(&mut self) {
        self.barrier.overdue.fetch_sub(self.count, Relaxed);
    }
}

/// Waits for a lock without a limit, and serves the thread's other connections meanwhile.
#[inline]
fn lock(mutex: &Mutex<()>) -> MutexGuard<'_, ()> {
    mutex.try_lock_for(LOCK_WAIT).unwrap_or_else(|| while_blocked::wait_for_lock(|slice| mutex.try_lock_for(slice)))
}

/// Like [`lock`]. Returns `None` if a client's command has to give up.
#[inline]
fn lock_or_give_up(mutex: &Mutex<()>) -> Option<MutexGuard<'_, ()>> {
    mutex.try_lock_for(LOCK_WAIT).or_else(|| while_blocked::try_wait_for_lock(|slice| mutex.try_lock_for(slice)))
}

/// A gate on its own cache lines.
#[repr(align(128))]
#[derive(Default)]
struct WorkerGate(Mutex<()>);

/// A worker's hold on its gate.
pub struct BarrierPass<'a> {
    barrier: &'a Barrier,
    worker: usize,
    /// `None` while clients' commands cannot access data.
    held: Option<MutexGuard<'a, ()>>,
    defers: bool,
}

impl Barrier {
    pub fn new(workers: usize) -> Barrier {
        Barrier {
            gates: (0..workers.max(1)).map(|_| WorkerGate::default()).collect(),
            all: Mutex::new(()),
            overdue: AtomicU32::new(0),
            long_runs: AtomicU32::new(0),
        }
    }

    /// Enters a worker's gate for a batch.
    #[inline]
    pub fn enter(&self, worker: usize) -> BarrierPass<'_> {
        BarrierPass { barrier: self, worker, held: Some(lock(&self.gates[worker].0)), defers: false }
    }

    /// Like [`Barrier::enter`], for a batch of clients' commands. They get `BUSY` while a script takes too long.
    #[inline]
    pub fn enter_for_clients(&self, worker: usize) -> BarrierPass<'_> {
        let held = if self.is_busy() { None } else { lock_or_give_up(&self.gates[worker].0) };
        BarrierPass { barrier: self, worker, held, defers: false }
    }

    /// Like [`Barrier::enter_for_clients`], but a kill among the commands does not wait for a [`LongRun`].
    #[inline]
    pub fn enter_or_defer(&self, worker: usize) -> BarrierPass<'_> {
        let is_blocked = self.has_long_run() && self.gates[worker].0.is_locked();
        if is_blocked { self.enter_blocked(worker) } else { self.enter_for_clients(worker) }
    }

    /// For commands that arrive while their worker is blocked.
    pub fn enter_blocked(&self, worker: usize) -> BarrierPass<'_> {
        BarrierPass { barrier: self, worker, held: None, defers: !self.is_busy() }
    }

    /// Watches a command or script that may take long.
    pub fn watch_run(&self, began_ms: u64) -> LongRun<'_> {
        LongRun { barrier: self, began_ms, is_counted: Cell::new(false) }
    }

    #[inline]
    pub fn has_long_run(&self) -> bool {
        self.long_runs.load(Relaxed) > 0
    }

    /// Whether clients' commands get `BUSY` because a script takes too long.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.overdue.load(Relaxed) > 0
    }

    /// Makes clients' commands get `BUSY` until the returned guard is dropped.
    pub fn mark_busy(&self, kind: ScriptKind) -> OverdueScript<'_> {
        let count = if kind == ScriptKind::Function { 1 << 16 } else { 1 };
        self.overdue.fetch_add(count, Relaxed);
        OverdueScript { barrier: self, count }
    }

    /// Completes an error for a client: [`BUSY`] names the command that kills what runs.
    pub fn explain_busy(&self, error: ErrorReply) -> ErrorReply {
        let overdue = self.overdue.load(Relaxed);
        let is_function = overdue > 0 && overdue & 0xffff == 0;
        if is_function && error == BUSY { BUSY_WITH_FUNCTION } else { error }
    }

    /// Runs a closure while no worker runs a batch. The caller must not hold a gate.
    pub fn run_exclusive<R>(&self, run: impl FnOnce() -> R) -> R {
        let _all = lock(&self.all);
        let _gates: Vec<_> = self.gates.iter().map(|gate| lock(&gate.0)).collect();
        run()
    }
}

impl BarrierPass<'_> {
    /// Runs a closure while no other worker runs a batch. Other batches may run before it, but none between it and the
    /// worker's next step.
    ///
    /// Returns `None` without running it if a script takes too long. The commands after it then get `BUSY` as well.
    pub fn run_exclusive<R>(&mut self, run: impl FnOnce() -> R) -> Option<R> {
        drop(self.held.take()?);
        let _all = lock_or_give_up(&self.barrier.all)?;
        let gates: Option<Vec<_>> = self.barrier.gates.iter().map(|gate| lock_or_give_up(&gate.0)).collect();
        let mut gates = gates?;
        let result = run();
        self.held = Some(gates.swap_remove(self.worker));
        Some(result)
    }

    /// Whether the commands that cannot run wait for a [`LongRun`], instead of getting `BUSY`.
    #[inline]
    pub fn defers(&self) -> bool {
        self.defers
    }

    /// Whether only the few commands can run that need no data.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.held.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;

    #[test]
    fn exclusive_commands_run_one_at_a_time() {
        let barrier = Barrier::new(4);
        let inside = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            for worker in 0..4 {
                let (barrier, inside) = (&barrier, &inside);
                scope.spawn(move || {
                    for _ in 0..500 {
                        let mut pass = barrier.enter(worker);
                        pass.run_exclusive(|| {
                            assert_eq!(inside.fetch_add(1, Relaxed), 0);
                            inside.fetch_sub(1, Relaxed);
                        });
                    }
                });
            }
        });
    }
}
