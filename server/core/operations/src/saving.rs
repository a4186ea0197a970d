//! Snapshots on disk: on request, at save points, and at shutdown.
//!
//! A snapshot is written to a temporary file, synced and renamed. So the file under its final name is always complete.
//! Only one snapshot is written at a time.

pub mod flush;
mod retention;
mod schedule;
#[cfg(test)]
mod tests;

use crate::aof;
use crate::snapshot::{self, SnapshotTarget, StartSnapshot, StartedSnapshot, write_snapshot};
use crate::warm::marks::{self, MarkedFile};
use larder_engine::Engine;
use larder_engine::replication::Provenance;
use larder_engine::saving::{DiskProblem, SaveError, SaveInProgress};
use larder_observe::process;
use larder_persist::rdb::RdbVersion;
use larder_request::error_reply::ErrorReply;
use std::cell::Cell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How long save points wait after a failed snapshot.
const RETRY: Duration = Duration::from_secs(5);

/// How often a snapshot starts if writes outrun it.
const ATTEMPTS_MAX: usize = 3;

const UNSAVED: ErrorReply = ErrorReply::text(
    "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that may \
     modify the data set are disabled, because this instance is configured to report errors during writes if RDB \
     snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB error.",
);

/// Writes a snapshot to the configured file before returning. The caller holds the barrier, or nothing else runs
/// any more.
///
/// # Errors
///
/// [`SaveInProgress`]. The inner error says why writing failed; it is also logged and shown by `INFO`.
pub fn save(engine: &Engine) -> Result<Result<(), SaveError>, SaveInProgress> {
    if engine.store.has_snapshot() {
        return Err(SaveInProgress);
    }
    engine.saves.begin()?;
    Ok(end_in_foreground(engine, run_save(engine, |begin| begin())))
}

/// Like [`save`], for a caller outside the barrier that stops the node. It waits for other snapshots, which may lack the last
/// writes.
///
/// # Errors
///
/// Why writing failed.
pub fn save_for_stop(engine: &Engine) -> Result<(), SaveError> {
    tracing::info!("saving before the node stops");
    engine.saves.is_stop_waiting.store(true, Relaxed);
    while engine.saves.begin().is_err() {
        std::thread::sleep(snapshot::BUSY_PAUSE);
    }
    engine.saves.has_new_records.store(false, Relaxed);
    let saved = end_in_foreground(engine, run_save(engine, |begin| snapshot::begin_when_free(engine, begin)));
    engine.saves.is_stop_waiting.store(false, Relaxed);
    saved
}

/// Starts a snapshot in the background.
///
/// # Errors
///
/// [`SaveInProgress`]
pub fn save_in_background(engine: &Engine) -> Result<(), SaveInProgress> {
    let Some(owned) = engine.itself() else { return Ok(()) };
    engine.saves.begin()?;
    let spawned = std::thread::Builder::new().name("larder-save".into()).spawn(move || {
        // With few cores, clients come first.
        process::lower_thread_priority();
        while owned.saves.end_in_background(&run_save(&owned, |begin| snapshot::begin_when_free(&owned, begin)))
            && !owned.is_stopping()
            && owned.saves.begin().is_ok()
        {}
    });
    if let Err(error) = spawned {
        engine.saves.end_in_background(&Err(SaveError::Thread(error)));
    }
    Ok(())
}

fn end_in_foreground(engine: &Engine, result: Result<u64, SaveError>) -> Result<(), SaveError> {
    engine.saves.end(&result);
    result.map(drop)
}

/// Returns the change count that the snapshot has. `exclusively` must run its argument while nothing else runs.
fn run_save<'a>(
    engine: &'a Engine,
    mut exclusively: impl FnMut(StartSnapshot<'a, '_>) -> Option<StartedSnapshot<'a>>,
) -> Result<u64, SaveError> {
    let _span = tracing::info_span!("snapshot save").entered();
    let path = PathBuf::from(&engine.settings.dbfilename());
    let started = Instant::now();
    // A panic must not leave the snapshot marked as running. No other could start, and the node could not stop.
    let mut attempt = || {
        let written = catch_unwind(AssertUnwindSafe(|| write_file(engine, &path, &mut exclusively)));
        *engine.saves.replacing.lock() = None;
        written.unwrap_or(Err(SaveError::Panicked))
    };
    let mut result = attempt();
    for _ in 1..ATTEMPTS_MAX {
        if result.as_ref().is_err_and(SaveError::is_outrun) {
            tracing::info!("the snapshot starts again: too many keys have changed at once");
            result = attempt();
        }
    }
    match &result {
        Ok(written) => tracing::info!(
            file = %path.display(), bytes = written.bytes, seconds = started.elapsed().as_secs_f64(), "snapshot written"
        ),
        Err(why) => tracing::error!("no snapshot was written: {why}. The previous one is still in place"),
    }
    if result.is_ok()
        && let Some(log) = aof::complete_file(engine)
    {
        aof::date_like_snapshot(engine, &log);
    }
    result.map(|written| written.changes)
}

/// Whether writes are refused because the disk cannot store them.
#[inline]
pub fn refuses_writes(engine: &Engine) -> bool {
    engine.saves.problems.are_any() && write_refusal(engine).is_some()
}

/// The reply to writes while the disk cannot store them.
#[cold]
pub fn write_refusal(engine: &Engine) -> Option<ErrorReply> {
    let problems = &engine.saves.problems;
    let wants_snapshots = || engine.settings.stop_writes_on_bgsave_error() && !engine.settings.save().is_empty();
    if problems.has(DiskProblem::Snapshot) && wants_snapshots() {
        return Some(UNSAVED);
    }
    problems.has(DiskProblem::AppendOnlyFile).then(|| {
        ErrorReply::owned(format!("MISCONF Errors writing to the AOF file: {}", engine.aof.status().failed_text()))
    })
}

/// Waits for the snapshots of a node whose connections and workers have ended. If one `is_wanted`, it writes what the file lacks.
///
/// # Errors
///
/// Why writing failed.
pub fn save_last(engine: &Engine, is_wanted: bool) -> Result<(), SaveError> {
    while engine.saves.is_running() || engine.saves.schedule.is_writing() || engine.store.has_snapshot() {
        std::thread::sleep(snapshot::BUSY_PAUSE);
    }
    if !is_wanted || engine.loading.is_on() {
        return Ok(());
    }
    if engine.replication.provenance() == Provenance::Discarded {
        // The node has handed everything over. This works on a full disk, too.
        return flush::empty_snapshot(engine).map_err(SaveError::File);
    }
    if engine.saves.has_everything(engine.change_count()) { Ok(()) } else { save_for_stop(engine) }
}

/// Starts a snapshot if the schedule, a save point or a slot move asks for one. Called about once a second.
pub fn save_if_due(engine: &Engine, now_ms: u64) {
    schedule::save_if_scheduled(engine, now_ms / 1000);
    let points = engine.settings.save();
    if points.is_empty() {
        return;
    }
    let status = engine.saves.status(engine.change_count());
    let tried = engine.saves.last_attempt();
    if status.running.is_some() || status.failed.is_some() && tried.is_some_and(|tried| tried.elapsed() < RETRY) {
        return;
    }
    let age_s = (now_ms / 1000).saturating_sub(status.last_s);
    let due = points.iter().find(|point| status.changes >= u64::from(point.changes).max(1) && age_s > point.seconds);
    if let Some(point) = due {
        tracing::info!(changes = status.changes, seconds = point.seconds, "a snapshot is due");
        // If another snapshot was started first, that is enough.
        let _ = save_in_background(engine);
    } else if engine.saves.lacks_imports() && !engine.aof.is_on() {
        // The snapshot of their former owner no longer counts for them. While more arrive, saving takes a tenth of the time.
        let has_rested = tried.zip(status.took).is_none_or(|(tried, took)| tried.elapsed() > 10 * took);
        if !has_rested && !engine.cluster.view().topology.moves().is_empty() {
            return;
        }
        tracing::info!("a snapshot is due, for the keys of the slots that have arrived");
        let _ = save_in_background(engine);
    }
}

/// The result of writing a file.
struct SavedFile {
    bytes: u64,
    /// The change count when the snapshot started.
    changes: u64,
}

fn write_file<'a>(
    engine: &'a Engine,
    path: &Path,
    exclusively: impl FnOnce(StartSnapshot<'a, '_>) -> Option<StartedSnapshot<'a>>,
) -> Result<SavedFile, SaveError> {
    let temporary = path.with_file_name(format!("temp-{}.rdb", std::process::id()));
    let sums = engine.settings.rdbchecksum();
    let file_locks = &engine.saves.file_locks;
    let mut replacing = engine.saves.replacing.lock();
    *replacing = file_locks.lock_once(path).map_err(SaveError::InUse)?;
    drop(replacing);
    // The number of flushes and the change count when the snapshot began.
    let began = Cell::new(None::<(u64, u64)>);
    let flushes = || engine.saves.flushes.load(Relaxed);
    let is_outdated = || began.get().is_some_and(|(before, _)| before != flushes());
    let check = || if is_outdated() { Err(io::Error::other("the keys were flushed meanwhile")) } else { Ok(()) };
    let write = |sink: &mut dyn FnMut(&[u8]) -> io::Result<()>| {
        write_snapshot(
            engine,
            RdbVersion::default(),
            SnapshotTarget::File,
            |begin| {
                exclusively(&mut || {
                    let started = begin()?;
                    began.set(Some((flushes(), started.changes)));
                    Some(started)
                })
            },
            &mut |bytes: &[u8]| check().and_then(|()| sink(bytes)),
        )
    };
    // It stays locked until the new file is known as the node's own.
    let mut replacing = None;
    let written = marks::replace_file(engine, MarkedFile::Snapshot, (path, &temporary), sums, write, || {
        replacing = Some(engine.saves.replacing.lock());
        check().and_then(|()| file_locks.back_up_unknown(path, engine.clock.now_ms()))
    });
    let _replacing = replacing.unwrap_or_else(|| engine.saves.replacing.lock());
    let (changes, bytes) = match (written, began.get()) {
        // The state after the flush is later than the request for this snapshot, so it takes its place.
        (Err(_), Some((_, changes))) if is_outdated() => {
            (changes, flush::write_without_keys(engine, path).map_err(SaveError::File)?)
        }
        (written, _) => written.map_err(SaveError::File)?,
    };
    file_locks.set_known(path);
    Ok(SavedFile { bytes, changes })
}
