//! The status of snapshots on disk. `operations::saving` writes them.

pub mod file;
pub mod file_locks;
mod schedule;

use crate::clock::Clock;
use file_locks::{FileInUse, FileLocks};
use larder_base::files::{FileIoError, FileLock};
use parking_lot::Mutex;
use schedule::SnapshotSchedule;
pub use schedule::TEMPORARY_END;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::time::{Duration, Instant};

/// Writes snapshots, and keeps their status.
pub struct SnapshotSaver {
    clock: Arc<dyn Clock>,
    state: Mutex<SaveState>,
    /// The progress of the current snapshot, in thousandths of all keys.
    progress: AtomicU64,
    /// What cannot be written at present.
    pub problems: DiskProblems,
    /// Locks on the files that the node writes.
    pub file_locks: FileLocks,
    pub schedule: SnapshotSchedule,
    /// How often a flush has left the node without keys. A snapshot that began before one must not replace the file.
    pub flushes: AtomicU64,
    /// Held while the file is replaced, so that a snapshot and a flush take turns. It contains the running snapshot's
    /// lock against other nodes, unless the node has a permanent one.
    pub replacing: Mutex<Option<FileLock>>,
    /// Whether a stop waits for the running save.
    pub is_stop_waiting: AtomicBool,
    /// Whether the last snapshot has to be written even if no key has changed, since the records of a feature or the offset
    /// of the stream have.
    pub has_new_records: AtomicBool,
    /// Whether the record of the last stop says that the append-only file has each acknowledged write.
    pub is_noted_as_synced: AtomicBool,
}

struct SaveState {
    /// When the current snapshot started.
    running: Option<Instant>,
    /// Whether another one is to follow.
    is_scheduled: bool,
    /// The change count when the node last received slots.
    changes_at_import: u64,
    failed: Option<String>,
    /// When the last attempt started.
    tried: Option<Instant>,
    took: Option<Duration>,
    count: u64,
    last_s: u64,
    /// The change count when the last successful snapshot started.
    changes: u64,
}

/// A kind of file that cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskProblem {
    Snapshot = 1,
    AppendOnlyFile = 2,
}

/// The kinds of file that cannot be written at present.
#[derive(Debug, Default)]
pub struct DiskProblems(AtomicU8);

impl DiskProblems {
    pub fn set(&self, problem: DiskProblem, is_there: bool) {
        match is_there {
            true => self.0.fetch_or(problem as u8, Relaxed),
            false => self.0.fetch_and(!(problem as u8), Relaxed),
        };
    }

    pub fn has(&self, problem: DiskProblem) -> bool {
        self.0.load(Relaxed) & problem as u8 != 0
    }

    #[inline]
    pub fn are_any(&self) -> bool {
        self.0.load(Relaxed) != 0
    }
}

/// The status of snapshots.
#[derive(Clone, Debug, PartialEq)]
pub struct SaveStatus {
    /// How long the current snapshot has been running.
    pub running: Option<Duration>,
    /// Its progress, from 0 to 1.
    pub progress: f64,
    /// Why the last one failed, if it did.
    pub failed: Option<String>,
    /// How long the last one took.
    pub took: Option<Duration>,
    /// Snapshots written since the start.
    pub count: u64,
    /// When the last one was written, or the node started, in seconds since 1970.
    pub last_s: u64,
    /// Changes to keys since then.
    pub changes: u64,
}

/// Another snapshot is being written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SaveInProgress;

/// Why a snapshot was not written. The previous one is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    /// Another node writes the file.
    #[error("{0}")]
    InUse(FileInUse),
    #[error("{0}")]
    File(FileIoError),
    /// The thread for a snapshot in the background could not be started.
    #[error("no thread could be started: {0}")]
    Thread(io::Error),
    #[error("a panic occurred while writing it; please report this with the lines above")]
    Panicked,
}

impl SaveError {
    /// Whether the cause is a [`SnapshotOutrun`], so that nothing is wrong with the disk.
    pub fn is_outrun(&self) -> bool {
        matches!(self, SaveError::File(file) if file.error.get_ref().is_some_and(|cause| cause.is::<SnapshotOutrun>()))
    }
}

/// Commands that could not wait, such as those of one script, have changed more than a snapshot may keep in memory.
#[derive(Debug, thiserror::Error)]
#[error("keys changed faster than their old values could be written; try again when fewer change")]
pub struct SnapshotOutrun;

impl SnapshotSaver {
    pub fn new(clock: Arc<dyn Clock>) -> SnapshotSaver {
        let state = SaveState {
            running: None,
            is_scheduled: false,
            changes_at_import: 0,
            failed: None,
            tried: None,
            took: None,
            count: 0,
            last_s: clock.now_ms() / 1000,
            changes: 0,
        };
        SnapshotSaver {
            clock,
            state: Mutex::new(state),
            progress: AtomicU64::new(0),
            problems: DiskProblems::default(),
            file_locks: FileLocks::default(),
            schedule: SnapshotSchedule::default(),
            flushes: AtomicU64::new(0),
            replacing: Mutex::new(None),
            is_stop_waiting: AtomicBool::new(false),
            has_new_records: AtomicBool::new(false),
            is_noted_as_synced: AtomicBool::new(false),
        }
    }

    /// The status, given the change count of the store.
    pub fn status(&self, changes: u64) -> SaveStatus {
        let state = self.state.lock();
        SaveStatus {
            running: state.running.map(|started| started.elapsed()),
            progress: self.progress.load(Relaxed) as f64 / 1000.0,
            failed: state.failed.clone(),
            took: state.took,
            count: state.count,
            last_s: state.last_s,
            changes: changes.saturating_sub(state.changes),
        }
    }

    /// Whether a snapshot is being written.
    pub fn is_running(&self) -> bool {
        self.state.lock().running.is_some()
    }

    /// When the last attempt started.
    pub fn last_attempt(&self) -> Option<Instant> {
        self.state.lock().tried
    }

    /// Records the progress of the current snapshot, from 0 to 1.
    pub fn set_progress(&self, progress: f64) {
        self.progress.store((progress * 1000.0) as u64, Relaxed);
    }

    /// Schedules another snapshot after the current one.
    pub fn schedule(&self) {
        self.state.lock().is_scheduled = true;
    }

    /// Notes that the keys of a slot have arrived by this change count.
    pub fn note_import(&self, changes: u64) {
        self.state.lock().changes_at_import = changes;
    }

    /// Whether the snapshot lacks keys that have arrived with their slots.
    pub fn lacks_imports(&self) -> bool {
        let state = self.state.lock();
        state.changes < state.changes_at_import
    }

    /// Whether this run has written a snapshot that lacks nothing at this change count.
    pub fn has_everything(&self, changes: u64) -> bool {
        let status = self.status(changes);
        status.count > 0 && status.changes == 0 && status.failed.is_none() && !self.has_new_records.load(Relaxed)
    }

    /// Marks the data up to this change count as saved, after it was loaded.
    pub fn loaded(&self, changes: u64) {
        self.state.lock().changes = changes;
    }

    pub fn begin(&self) -> Result<(), SaveInProgress> {
        let mut state = self.state.lock();
        if state.running.is_some() {
            return Err(SaveInProgress);
        }
        self.progress.store(0, Relaxed);
        (state.running, state.tried) = (Some(Instant::now()), Some(Instant::now()));
        Ok(())
    }

    /// Like [`SnapshotSaver::end`] for a snapshot in the background. As in Redis, only its failure stops writes.
    pub fn end_in_background(&self, result: &Result<u64, SaveError>) -> bool {
        self.problems.set(DiskProblem::Snapshot, result.as_ref().is_err_and(|error| !error.is_outrun()));
        self.end(result)
    }

    /// Records the result, which has the change count at the start of the snapshot. Returns whether another one is
    /// scheduled.
    pub fn end(&self, result: &Result<u64, SaveError>) -> bool {
        let mut state = self.state.lock();
        state.took = state.running.take().map(|started| started.elapsed());
        match result {
            Ok(changes) => {
                self.problems.set(DiskProblem::Snapshot, false);
                state.count += 1;
                state.failed = None;
                state.last_s = self.clock.now_ms() / 1000;
                state.changes = *changes;
            }
            Err(error) => state.failed = Some(error.to_string()),
        }
        std::mem::take(&mut state.is_scheduled)
    }
}

/// The id of the process that wrote a temporary file with this name; `None` for other files. Redis's temporary
/// snapshots match, too.
pub fn writer_of_temporary(name: &str) -> Option<u32> {
    let rest = name.strip_prefix("temp-")?;
    let ends = ["-hot.rdb", "-flushed.rdb", TEMPORARY_END, ".primary.rdb", ".rdb", ".lost-writes", ".manifest"];
    ends.iter().find_map(|end| rest.strip_suffix(end)?.parse().ok())
}
