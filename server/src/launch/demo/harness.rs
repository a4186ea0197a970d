//! The time limit, signals and threads of a demo.
//!
//! Every wait goes through [`Harness`], and fails after a signal or at the time limit. So all threads return, and
//! dropping their nodes removes the processes and folders.

use larder_base::files::FileIoError;
use larder_base::progress::ProgressLine;
use larder_process::signals::Signals;
use larder_wire::connection;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};
use std::{io, panic};

const DURATION_MAX: Duration = Duration::from_secs(30);
const RETRY_EVERY: Duration = Duration::from_millis(50);
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

/// Why a demo has no result.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    #[error("{0}. Choose another temporary folder with TMPDIR")]
    File(FileIoError),
    /// Another operation of the system failed, such as `cannot handle signals`.
    #[error("{operation}: {error}")]
    System { operation: &'static str, error: io::Error },
    /// A node ended during its start, with this log.
    #[error("a node of the demo did not start:\n{0}")]
    NodeExited(String),
    #[error("a node does not answer: {0}")]
    Connection(#[from] connection::Error),
    /// An error reply.
    #[error("a node replies {0}")]
    Refused(String),
    /// An awaited state is not reached yet. The text describes the present one.
    #[error("{0}")]
    Pending(&'static str),
    #[error("the demo did not finish in {DURATION_MAX:?}; is the machine busy?")]
    TimedOut,
    /// The time limit is over, and the last attempt has failed with this error.
    #[error("the demo did not finish in {DURATION_MAX:?}: {0}")]
    GaveUp(Box<DemoError>),
    #[error("the demo was interrupted")]
    Interrupted,
}

impl DemoError {
    /// Adds the failed operation to an I/O error, for `map_err`.
    pub fn system(operation: &'static str) -> impl FnOnce(io::Error) -> DemoError {
        move |error| DemoError::System { operation, error }
    }

    fn is_transient(&self) -> bool {
        matches!(self, DemoError::Connection(_) | DemoError::Refused(_) | DemoError::Pending(_))
    }
}

pub struct Harness {
    started: Instant,
    is_interrupted: Arc<AtomicBool>,
}

impl Harness {
    /// Runs a scenario, and shows its progress on a terminal.
    pub fn run<T: Send>(scenario: fn(&Harness) -> Result<T, DemoError>) -> Result<T, DemoError> {
        let signals = Signals::listen().map_err(DemoError::system("cannot handle signals"))?;
        let is_interrupted = signals.into_flag().map_err(DemoError::system("cannot start a thread"))?;
        let harness = Harness { started: Instant::now(), is_interrupted };
        let result = thread::scope(|scope| {
            let running = scope.spawn(|| scenario(&harness));
            let mut line = ProgressLine::on_terminal();
            while !running.is_finished() {
                let seconds = harness.started.elapsed().as_secs();
                line.set(&format!("Measuring on temporary nodes: {seconds}s of at most {DURATION_MAX:?}"));
                thread::sleep(PROGRESS_EVERY);
            }
            join(running)
        });
        // Ctrl-C also reaches the nodes, which may cause other errors first.
        if harness.is_interrupted.load(Relaxed) { Err(DemoError::Interrupted) } else { result }
    }

    /// Fails if the demo must end.
    pub fn check(&self) -> Result<(), DemoError> {
        if self.is_interrupted.load(Relaxed) {
            return Err(DemoError::Interrupted);
        }
        if self.started.elapsed() < DURATION_MAX { Ok(()) } else { Err(DemoError::TimedOut) }
    }

    pub fn sleep_until(&self, end: Instant) -> Result<(), DemoError> {
        while let Some(rest) = end.checked_duration_since(Instant::now()) {
            self.check()?;
            thread::sleep(rest.min(RETRY_EVERY));
        }
        Ok(())
    }

    /// Repeats `attempt` while its error may pass.
    pub fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T, DemoError>) -> Result<T, DemoError> {
        loop {
            match attempt() {
                Err(error) if error.is_transient() => match self.check() {
                    Ok(()) => thread::sleep(RETRY_EVERY),
                    Err(DemoError::TimedOut) => return Err(DemoError::GaveUp(Box::new(error))),
                    Err(other) => return Err(other),
                },
                result => return result,
            }
        }
    }
}

/// Runs `task` for each input on a thread of its own. Returns the results in order, or the first error.
pub fn in_parallel<I: Send, T: Send>(
    inputs: impl IntoIterator<Item = I>,
    task: impl Fn(I) -> Result<T, DemoError> + Sync,
) -> Result<Vec<T>, DemoError> {
    let task = &task;
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for input in inputs {
            let spawned = thread::Builder::new().spawn_scoped(scope, move || task(input));
            threads.push(spawned.map_err(DemoError::system("cannot start a thread"))?);
        }
        threads.into_iter().map(join).collect()
    })
}

/// Waits for a thread, and passes on its panic.
pub fn join<T>(handle: ScopedJoinHandle<'_, T>) -> T {
    handle.join().unwrap_or_else(|payload| panic::resume_unwind(payload))
}
