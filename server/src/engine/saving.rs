//! Snapshots on disk: the save points, writing a snapshot, and its status.
//!
//! A snapshot is written to a temporary file, synced and renamed. So the file under its final name is always complete.
//! Only one snapshot is written at a time.

pub mod file;
pub mod file_locks;
mod schedule;
#[cfg(test)]
mod tests;

use super::replication::StreamPosition;
use crate::engine::Engine;
use crate::engine::clock::Clock;
use crate::observe::process;
use crate::request::error_reply::ErrorReply;
use file_locks::{FileInUse, FileLocks};
use larder_base::files::FileIoError;
use larder_persist::rdb::RdbVersion;
use larder_persist::rdb::file_write::{self, AUX_HIDDEN_GUARDS, EntryEncoder, FileChecksum, SnapshotFormat};
use larder_store::DATABASES;
use larder_store::hot_keys::HotKey;
use larder_store::snapshot::Snapshot;
use parking_lot::Mutex;
use schedule::SnapshotSchedule;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::time::{Duration, Instant};
use std::{fmt, io};

/// Bytes to collect before each write.
const WRITE_BYTES: usize = 256 * 1024;

/// The limit for captured data that has not been written yet: a part of the store's memory, but at least this many
/// bytes.
const PENDING_SHARE: usize = 4;
const PENDING_BYTES_MIN: usize = 64 << 20;

/// How often to check whether another snapshot has ended.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// How long save points wait after a failed snapshot.
const RETRY: Duration = Duration::from_secs(5);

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
    schedule: SnapshotSchedule,
}

struct SaveState {
    /// When the current snapshot started.
    running: Option<Instant>,
    /// Whether another one is to follow.
    is_scheduled: bool,
    failed: Option<String>,
    /// When the last attempt started.
    tried: Option<Instant>,
    took: Option<Duration>,
    count: u64,
    last_s: u64,
    /// The change count when the last successful snapshot started.
    changes: u64,
}

/// What the disk does not take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskProblem {
    Snapshot = 1,
    AppendOnlyFile = 2,
}

/// What the disk does not take at present.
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
    fn are_any(&self) -> bool {
        self.0.load(Relaxed) != 0
    }
}

const UNSAVED: ErrorReply = ErrorReply::text(
    "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that may \
     modify the data set are disabled, because this instance is configured to report errors during writes if RDB \
     snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB error.",
);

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
#[derive(Debug)]
pub enum SaveError {
    /// Another node writes the file.
    InUse(FileInUse),
    File(FileIoError),
    /// The thread for a snapshot in the background could not be started.
    Thread(io::Error),
    Panicked,
}

impl fmt::Display for SaveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SaveError::InUse(error) => error.fmt(f),
            SaveError::File(error) => error.fmt(f),
            SaveError::Thread(error) => write!(f, "no thread could be started: {error}"),
            SaveError::Panicked => {
                f.write_str("a panic occurred while writing it; please report this with the lines above")
            }
        }
    }
}

impl std::error::Error for SaveError {}

impl SnapshotSaver {
    pub fn new(clock: Arc<dyn Clock>) -> SnapshotSaver {
        let state = SaveState {
            running: None,
            is_scheduled: false,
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

    /// Schedules another snapshot after the current one.
    pub fn schedule(&self) {
        self.state.lock().is_scheduled = true;
    }

    /// Marks the data up to this change count as saved, after it was loaded.
    pub fn loaded(&self, changes: u64) {
        self.state.lock().changes = changes;
    }

    pub(crate) fn begin(&self) -> Result<(), SaveInProgress> {
        let mut state = self.state.lock();
        if state.running.is_some() {
            return Err(SaveInProgress);
        }
        self.progress.store(0, Relaxed);
        (state.running, state.tried) = (Some(Instant::now()), Some(Instant::now()));
        Ok(())
    }

    /// Records the result, which has the change count at the start of the snapshot. Returns whether another one is
    /// scheduled.
    pub(crate) fn end(&self, result: &Result<u64, SaveError>) -> bool {
        let mut state = self.state.lock();
        self.problems.set(DiskProblem::Snapshot, result.is_err());
        state.took = state.running.take().map(|started| started.elapsed());
        match result {
            Ok(changes) => {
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

impl Engine {
    /// Writes a snapshot to the configured file before returning. The caller holds the barrier, or nothing else runs
    /// any more.
    ///
    /// # Errors
    ///
    /// [`SaveInProgress`]. The inner error says why writing failed; it is also logged and shown by `INFO`.
    pub fn save(&self) -> Result<Result<(), SaveError>, SaveInProgress> {
        if self.store.has_snapshot() {
            return Err(SaveInProgress);
        }
        self.saves.begin()?;
        Ok(self.run_save(|begin| begin()).0)
    }

    /// Like [`Engine::save`], for a caller outside the barrier that is about to stop the node. Other commands continue,
    /// except for long scripts.
    ///
    /// # Errors
    ///
    /// As for [`Engine::save`].
    pub fn save_before_shutdown(&self) -> Result<Result<(), SaveError>, SaveInProgress> {
        self.saves.begin()?;
        self.scripts.set_stopping(true);
        let saved = self.run_save(|begin| self.begin_when_free(begin)).0;
        self.scripts.set_stopping(self.is_stopping());
        Ok(saved)
    }

    /// Starts a snapshot in the background.
    ///
    /// # Errors
    ///
    /// [`SaveInProgress`]
    pub fn save_in_background(&self) -> Result<(), SaveInProgress> {
        let Some(engine) = self.itself() else { return Ok(()) };
        self.saves.begin()?;
        let spawned = std::thread::Builder::new().name("larder-save".into()).spawn(move || {
            // With few cores, clients come first.
            process::lower_thread_priority();
            while engine.run_save(|begin| engine.begin_when_free(begin)).1
                && !engine.is_stopping()
                && engine.saves.begin().is_ok()
            {}
        });
        if let Err(error) = spawned {
            self.saves.end(&Err(SaveError::Thread(error)));
        }
        Ok(())
    }

    /// Starts a snapshot under the barrier, once there is no other one, such as that of a replica or of the append-only
    /// file.
    fn begin_when_free<'a>(&'a self, begin: StartSnapshot<'a, '_>) -> Option<StartedSnapshot<'a>> {
        loop {
            let started = self.barrier.run_exclusive(&mut *begin);
            if started.is_some() {
                return started;
            }
            std::thread::sleep(BUSY_PAUSE);
        }
    }

    /// Returns the result, and whether another snapshot is scheduled. `alone` must run its argument while nothing else
    /// runs.
    fn run_save<'a>(
        &'a self,
        alone: impl FnOnce(StartSnapshot<'a, '_>) -> Option<StartedSnapshot<'a>>,
    ) -> (Result<(), SaveError>, bool) {
        let path = PathBuf::from(&self.settings.dbfilename());
        let started = Instant::now();
        // A panic must not leave the snapshot marked as running. No other could start, and the node could not stop.
        let result =
            catch_unwind(AssertUnwindSafe(|| write_file(self, &path, alone))).unwrap_or(Err(SaveError::Panicked));
        match &result {
            Ok(written) => tracing::info!(
                file = %path.display(), bytes = written.bytes, seconds = started.elapsed().as_secs_f64(), "snapshot written"
            ),
            Err(why) => tracing::error!("no snapshot was written: {why}. The previous one is still in place"),
        }
        let result = result.map(|written| written.changes);
        let again = self.saves.end(&result);
        (result.map(drop), again)
    }

    /// Whether writes are refused because the disk does not take them.
    #[inline]
    pub fn refuses_writes(&self) -> bool {
        self.saves.problems.are_any() && self.write_refusal().is_some()
    }

    /// The reply to writes while the disk does not take them.
    #[cold]
    pub fn write_refusal(&self) -> Option<ErrorReply> {
        let problems = &self.saves.problems;
        let wants_snapshots = || self.settings.stop_writes_on_bgsave_error() && !self.settings.save().is_empty();
        if problems.has(DiskProblem::Snapshot) && wants_snapshots() {
            return Some(UNSAVED);
        }
        problems.has(DiskProblem::AppendOnlyFile).then(|| {
            ErrorReply::owned(format!("MISCONF Errors writing to the AOF file: {}", self.aof.status().failed_text()))
        })
    }

    /// Whether to write a snapshot at shutdown, according to the values of a setting `shutdown-on-…`.
    pub fn saves_on(&self, signal: &[&str]) -> bool {
        signal.contains(&"save") || !signal.contains(&"nosave") && !self.settings.save().is_empty()
    }

    /// Writes a last snapshot after all connections and workers have ended, if that was requested and there are
    /// changes.
    ///
    /// # Errors
    ///
    /// Why writing failed.
    pub fn save_last(&self) -> Result<(), SaveError> {
        // A snapshot that is still running may lack the last commands.
        while self.saves.is_running() || self.saves.schedule.is_writing() || self.store.has_snapshot() {
            std::thread::sleep(Duration::from_millis(5));
        }
        let status = self.saves.status(self.change_count());
        if !self.saves_last() || self.loading.is_on() || status.changes == 0 && status.failed.is_none() {
            return Ok(());
        }
        tracing::info!("saving before the node stops");
        self.save().unwrap_or(Ok(()))
    }

    /// Starts a snapshot if the schedule or a save point asks for one. Called about once a second.
    pub fn save_if_due(&self, now_ms: u64) {
        self.save_if_scheduled(now_ms / 1000);
        let points = self.settings.save();
        if points.is_empty() {
            return;
        }
        let status = self.saves.status(self.change_count());
        let tried = self.saves.state.lock().tried;
        if status.running.is_some() || status.failed.is_some() && tried.is_some_and(|tried| tried.elapsed() < RETRY) {
            return;
        }
        let age_s = (now_ms / 1000).saturating_sub(status.last_s);
        let due =
            points.iter().find(|point| status.changes >= u64::from(point.changes).max(1) && age_s > point.seconds);
        if let Some(point) = due {
            tracing::info!(changes = status.changes, seconds = point.seconds, "a snapshot is due");
            // If another snapshot was started first, that is enough.
            let _ = self.save_in_background();
        }
    }
}

/// The result of writing a file.
struct SavedFile {
    bytes: u64,
    /// The change count when the snapshot started.
    changes: u64,
}

/// The function that starts a snapshot.
type StartSnapshot<'a, 'b> = &'b mut dyn FnMut() -> Option<StartedSnapshot<'a>>;

pub(super) struct StartedSnapshot<'a> {
    snapshot: Snapshot<'a>,
    form: SnapshotFormat,
    /// The change count at that time.
    changes: u64,
}

/// The id of the process that wrote a temporary file with this name; `None` for other files. Redis's temporary
/// snapshots match, too.
pub fn writer_of_temporary(name: &str) -> Option<u32> {
    let rest = name.strip_prefix("temp-")?;
    let ends = ["-hot.rdb", schedule::TEMPORARY_END, ".primary.rdb", ".rdb", ".lost-writes"];
    ends.iter().find_map(|end| rest.strip_suffix(end)?.parse().ok())
}

fn write_file<'a>(
    engine: &'a Engine,
    path: &Path,
    alone: impl FnOnce(StartSnapshot<'a, '_>) -> Option<StartedSnapshot<'a>>,
) -> Result<SavedFile, SaveError> {
    let temporary = path.with_file_name(format!("temp-{}.rdb", std::process::id()));
    let sums = engine.settings.rdbchecksum();
    let file_locks = &engine.saves.file_locks;
    let _lock = file_locks.lock_once(path).map_err(SaveError::InUse)?;
    let write = |sink: &mut dyn FnMut(&[u8]) -> io::Result<()>| {
        write_snapshot(engine, RdbVersion::default(), Vec::new(), alone, sink)
    };
    let (changes, bytes) =
        file::replace(path, &temporary, sums, write, || file_locks.back_up_unknown(path, engine.clock.now_ms()))
            .map_err(SaveError::File)?;
    file_locks.set_known(path);
    Ok(SavedFile { bytes, changes })
}

/// Writes a file except for its end, with the keys in `first` ahead of all others. Returns the change count when the
/// snapshot started.
pub(super) fn write_snapshot<'a>(
    engine: &'a Engine,
    version: RdbVersion,
    first: Vec<HotKey>,
    alone: impl FnOnce(StartSnapshot<'a, '_>) -> Option<StartedSnapshot<'a>>,
    sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<u64> {
    let mut out = Vec::with_capacity(2 * WRITE_BYTES);
    file_write::push_header(&mut out, version, &file_metadata(engine, version));
    let compress = engine.settings.rdbcompression();
    let StartedSnapshot { mut snapshot, form, changes } =
        alone(&mut || start_snapshot(engine, version, compress, &mut out)).ok_or_else(busy)?;
    snapshot.capture_first(first);
    while let Some(step) = snapshot.next_step() {
        if snapshot.has_overflowed() {
            return Err(io::Error::other(
                "changes arrive faster than the disk can write them; try again when there are fewer",
            ));
        }
        file_write::push_captured(&mut out, &step.captured, form);
        for item in step.large_records() {
            file_write::push_item(&mut out, &item, form);
        }
        drop(step);
        if out.len() >= WRITE_BYTES {
            engine.saves.progress.store((snapshot.progress() * 1000.0) as u64, Relaxed);
            sink(&out)?;
            out.clear();
        }
    }
    sink(&out)?;
    Ok(changes)
}

fn busy() -> io::Error {
    io::Error::new(io::ErrorKind::ResourceBusy, "another snapshot is being written, perhaps for a replica")
}

/// What a snapshot for a replica has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotContent {
    All,
    /// Only the function libraries, for `redis-cli --functions-rdb`.
    Functions,
}

impl Engine {
    /// Streams a snapshot of the current data to `sink` while commands continue, with the hottest keys first.
    ///
    /// `at_start` is called once under the barrier, at the moment that the snapshot shows.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::ResourceBusy`] if another snapshot is being written; then nothing has started. Otherwise the
    /// error of the sink, or that changes arrive too fast.
    pub fn send_snapshot(
        &self,
        version: RdbVersion,
        content: SnapshotContent,
        at_start: &mut dyn FnMut(),
        sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        if content == SnapshotContent::Functions {
            return self.send_functions(version, at_start, sink);
        }
        if self.store.has_snapshot() {
            return Err(busy());
        }
        let keys_max = usize::try_from(self.settings.warm_keys()).unwrap_or(usize::MAX);
        let hottest =
            self.store.hottest(keys_max, self.settings.warm_memory().0, self.store.context(self.clock.now_ms()));
        let mut sum = FileChecksum::default();
        let mut summed = |bytes: &[u8]| {
            sum.add(bytes);
            sink(bytes)
        };
        write_snapshot(
            self,
            version,
            hottest,
            |begin| {
                self.barrier.run_exclusive(|| {
                    let begun = begin();
                    if begun.is_some() {
                        at_start();
                    }
                    begun
                })
            },
            &mut summed,
        )?;
        sink(&sum.end(true))
    }

    fn send_functions(
        &self,
        version: RdbVersion,
        at_start: &mut dyn FnMut(),
        sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut out = Vec::new();
        file_write::push_header(&mut out, version, &file_metadata(self, version));
        self.barrier.run_exclusive(|| {
            at_start();
            push_libraries(self, &mut out);
        });
        let mut sum = FileChecksum::default();
        sum.add(&out);
        out.extend_from_slice(&sum.end(true));
        sink(&out)
    }
}

fn push_libraries(engine: &Engine, out: &mut Vec<u8>) {
    engine.functions.libraries().iter().for_each(|library| file_write::push_library(out, &library.code));
}

/// Starts the snapshot while nothing else runs, and appends the fields and database sizes that precede the keys.
fn start_snapshot<'a>(
    engine: &'a Engine,
    version: RdbVersion,
    compress: bool,
    out: &mut Vec<u8>,
) -> Option<StartedSnapshot<'a>> {
    let numbers = std::array::from_fn(|physical| engine.store.logical(physical) as u8);
    let (moment, write_times) = (engine.store.context(engine.clock.now_ms()), engine.rules.has_soft_ttls());
    let form = SnapshotFormat { version, database_numbers: numbers, compress, moment, write_times };
    let pending_max = (engine.store.used_bytes() as usize / PENDING_SHARE).max(PENDING_BYTES_MIN);
    let snapshot = engine.store.begin_snapshot(pending_max, || Box::new(EntryEncoder::new(form)))?;
    if let Some(StreamPosition { id, offset, db }) = engine.replication.position() {
        let db = db.map(|db| ("repl-stream-db", db.to_string()));
        let status = [("repl-id", id), ("repl-offset", offset.to_string())];
        db.into_iter().chain(status).for_each(|(name, value)| file_write::push_aux(out, name, &value));
    }
    push_libraries(engine, out);
    let totals = engine.store.totals();
    for db in (0..DATABASES).filter(|&db| totals.keys[db] > 0) {
        file_write::push_resize_hint(out, db as u8, totals.keys[db], totals.expiring[db]);
    }
    Some(StartedSnapshot { snapshot, form, changes: engine.change_count() })
}

/// The header fields that describe the origin of a file.
pub(super) fn file_metadata(engine: &Engine, version: RdbVersion) -> Vec<(&'static str, String)> {
    vec![
        ("redis-ver", larder_base::version::REDIS_VERSION.to_owned()),
        ("redis-bits", usize::BITS.to_string()),
        ("ctime", (engine.clock.now_ms() / 1000).to_string()),
        ("used-mem", engine.store.used_bytes().to_string()),
        ("aof-base", u8::from(version == RdbVersion::AofBase).to_string()),
        ("larder-ver", env!("CARGO_PKG_VERSION").to_owned()),
        (AUX_HIDDEN_GUARDS, "1".to_owned()),
    ]
}
