//! The append-only file (AOF): a log of all writes, from which the node restores its data after a crash.
//!
//! A folder has a base, which is a snapshot, files with the stream of writes since then, and a manifest that lists them
//! (`larder_persist::aof`). One thread follows the replication stream and appends it to the last file (`writer`). A
//! rewrite replaces everything by a new base, while the stream continues in a new file (`rewrite`).
//!
//! The files restart with all data whenever the stream does not continue them: when the log is turned on, after a full
//! resync from a primary, and when a cluster node leaves its shard, and after the disk has failed to sync. The old files stay
//! valid until the new base is complete.

pub mod rewrite;
mod writer;

use larder_base::files::FileIoError;
use larder_config::AppendSync;
use larder_engine::Engine;
use larder_engine::aof::{AofError, AofFolder, AofSizes, AofState, StartedFile, marks};
use larder_engine::replication::Replication;
use larder_engine::saving::DiskProblem;
use larder_persist::aof::manifest::Manifest;
use larder_replication::command_encoding::push_command;
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
pub use writer::{request_write, write_at_once};

/// How often to try again after the disk has refused data.
const RETRY: Duration = Duration::from_secs(1);

/// What the node has loaded, and the append-only file continues.
#[derive(Debug)]
pub enum AofStart {
    /// The files of this manifest, completely.
    Continue { manifest: Manifest, bytes: u64 },
    /// Something else, so the file starts with all data. Files of an earlier manifest are removed afterwards, or kept
    /// if they have data that was not loaded.
    Restart { replaced: Option<Manifest>, keeps_replaced: bool },
}

/// Starts the append-only file after the node has loaded its data, before any client's command runs.
///
/// # Errors
///
/// [`AofError`]. The files that were loaded are unchanged.
pub fn start(engine: &Engine, start: AofStart) -> Result<(), AofError> {
    let folder = AofFolder::create(&engine.settings.config())?;
    match start {
        AofStart::Continue { manifest, bytes } => {
            let position = engine.barrier.run_exclusive(|| {
                // Loading has kept keys from expiring. From now on that is recorded.
                engine.replication.end_replay(&engine.store, engine.cluster.is_on());
                (!engine.replication.has_discarded()).then(|| engine.replication.attach_aof(&engine.store))
            });
            let Some(position) = position else { return restart(engine, folder, manifest, false) };
            let (manifest, file) = folder.continue_manifest(manifest, engine.clock.now_ms() / 1000)?;
            let mut state = engine.aof.state.lock();
            state.are_known = true;
            state.sizes = AofSizes { current: bytes, base: bytes };
            state.committed_epoch = position.epoch;
            state.next = Some(StartedFile { file, position, is_continuous: true });
            (state.manifest, state.folder) = (manifest, Some(folder));
            drop(state);
            writer::start(engine)?;
            // If the disk refuses it, the node runs and refuses writes.
            let mut state = engine.aof.state.lock();
            while state.current.is_none() && state.failed.is_none() && !engine.replication.is_aof_replaced() {
                engine.aof.file_started.wait_for(&mut state, RETRY);
            }
            Ok(())
        }
        AofStart::Restart { replaced, keeps_replaced } => {
            engine.barrier.run_exclusive(|| engine.replication.end_replay(&engine.store, engine.cluster.is_on()));
            restart(engine, folder, replaced.unwrap_or_default(), keeps_replaced)
        }
    }
}

/// Replaces the files of a manifest by those of all data, before any client's command runs.
fn restart(engine: &Engine, folder: AofFolder, replaced: Manifest, keeps_replaced: bool) -> Result<(), AofError> {
    let mut state = engine.aof.state.lock();
    (state.manifest, state.keeps_replaced) = (replaced, keeps_replaced);
    state.folder = Some(folder);
    drop(state);
    writer::start(engine)?;
    rewrite::run_now(engine)?;
    if engine.cluster.is_on() && engine.cluster.view().is_primary {
        // The node may have got its shard meanwhile, for which the files start again.
        engine.replication.hold_replies_for_aof(engine.settings.appendfsync() == AppendSync::Always);
    }
    Ok(())
}

/// Follows the setting `appendonly` after it has changed. The caller holds the barrier.
pub fn apply_settings(engine: &Engine) {
    let is_wanted = engine.settings.appendonly();
    match (is_wanted, engine.aof.is_on()) {
        (true, false) if !engine.loading.is_on() => {
            if let Err(error) = turn_on(engine) {
                report_failure(engine, &error);
            }
        }
        (false, true) => {
            // What is on disk stays there. The next time, the file starts with all data.
            if let Err(error) = end(engine) {
                tracing::warn!("the last writes are not in the append-only file: {error}");
            }
            tracing::info!("the append-only file is off");
        }
        (true, true) if has_moved(engine) => {
            let moved = end(engine).and_then(|()| turn_on(engine));
            if let Err(error) = moved {
                report_failure(engine, &error);
            }
        }
        _ => apply_policy(engine),
    }
}

/// Whether `CONFIG SET dir` has changed the folder of the append-only files.
fn has_moved(engine: &Engine) -> bool {
    let state = engine.aof.state.lock();
    let present = state.folder.as_ref().map(AofFolder::path);
    present != std::fs::canonicalize(AofFolder::of(&engine.settings.config()).path()).ok().as_deref()
}

fn turn_on(engine: &Engine) -> Result<(), AofError> {
    let folder = AofFolder::create(&engine.settings.config())?;
    let replaced = folder.read_manifest().ok().flatten();
    let mut state = engine.aof.state.lock();
    state.keeps_replaced = replaced.is_some() && !state.are_known;
    (state.manifest, state.folder) = (replaced.unwrap_or_default(), Some(folder));
    drop(state);
    writer::start(engine)?;
    rewrite::start(engine);
    Ok(())
}

/// Writes what is left to the append-only file, and ends it. Nothing happens if there is none.
///
/// # Errors
///
/// Why the last writes are not on disk.
pub fn end(engine: &Engine) -> Result<(), AofError> {
    let mut state = engine.aof.state.lock();
    state.is_ending = true;
    let writer = state.writer.take();
    drop(state);
    let Some(writer) = writer else { return Ok(()) };
    writer.thread().unpark();
    let result = writer.join().unwrap_or(Err(AofError::Panicked));
    *engine.aof.open_file.lock() = None;
    let ends_with_command = result.is_ok() && !engine.replication.is_aof_replaced();
    engine.replication.hold_replies_for_aof(false);
    engine.replication.set_aof_failed(false);
    engine.replication.set_aof_thread(None);
    engine.replication.detach_aof();
    engine.saves.problems.set(DiskProblem::AppendOnlyFile, false);
    let mut state = engine.aof.state.lock();
    let (rewrite, are_known) = (std::mem::take(&mut state.rewrite), state.are_known);
    let inactive_file = match (&state.folder, &state.current) {
        (Some(folder), Some(last)) if ends_with_command && state.is_complete() => Some(folder.file(&last.file.name)),
        _ => state.inactive_file.clone(),
    };
    *state = AofState { rewrite, are_known, inactive_file, ..AofState::default() };
    drop(state);
    engine.aof.file_started.notify_all();
    engine.replication.wake_ack_waiters();
    result
}

/// The last append-only file, while the files have every write.
pub fn complete_file(engine: &Engine) -> Option<PathBuf> {
    let is_replaced = engine.replication.is_aof_replaced();
    let state = engine.aof.state.lock();
    if is_replaced || !state.is_complete() || state.failed.is_some() {
        return None;
    }
    Some(state.folder.as_ref()?.file(&state.current.as_ref()?.file.name))
}

/// Gives a [`complete_file`] the time of the node's own snapshot, if that is later. At the next start, a later snapshot would seem to
/// have other data, and would be kept as a copy.
pub fn date_like_snapshot(engine: &Engine, log: &Path) {
    let snapshot = PathBuf::from(&engine.settings.dbfilename());
    if !engine.saves.file_locks.is_known(&snapshot) {
        return;
    }
    let date = || {
        let saved = std::fs::metadata(&snapshot)?.modified()?;
        let file = File::open(log)?;
        if file.metadata()?.modified()? < saved { file.set_modified(saved) } else { Ok(()) }
    };
    // A failure only costs that copy.
    let _ = date();
}

/// Appends `FLUSHALL` to the files from before the log was turned off, if they still exist.
///
/// # Errors
///
/// What failed. The files still have their keys.
pub(crate) fn flush_inactive_files(engine: &Engine) -> Result<(), FileIoError> {
    let Some(path) = engine.aof.state.lock().inactive_file.clone() else { return Ok(()) };
    let mut command = Vec::new();
    if engine.cluster.is_on() {
        marks::push_end_mark(&mut command);
    }
    push_command(&mut command, [&b"FLUSHALL"[..]].into_iter());
    let appended = OpenOptions::new().append(true).open(&path).and_then(|mut file| {
        let len = file.metadata()?.len();
        let written = file.write_all(&command).and_then(|()| file.sync_data());
        if written.is_err() {
            // The next attempt must follow a complete command.
            let _ = file.set_len(len);
        }
        written
    });
    match appended {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(FileIoError::new("cannot write", &path)(error)),
        _ => {
            engine.aof.state.lock().inactive_file = None;
            Ok(())
        }
    }
}

/// Whether replies wait for the disk, according to the setting `appendfsync`.
fn apply_policy(engine: &Engine) {
    let is_always = engine.settings.appendfsync() == AppendSync::Always;
    if !is_always || engine.aof.state.lock().is_complete() && !engine.replication.is_aof_replaced() {
        engine.replication.hold_replies_for_aof(is_always);
    }
    engine.replication.wake_feed();
}

/// Records why the append-only file cannot be written. Writes are refused from now on.
fn report_failure(engine: &Engine, error: &AofError) {
    let text = match error {
        AofError::File(FileIoError { error, .. }) => {
            error.to_string().split(" (os error").next().unwrap_or_default().to_owned()
        }
        other => other.to_string(),
    };
    let before = engine.aof.state.lock().failed.replace(text);
    engine.aof.file_started.notify_all();
    if before.is_none() {
        tracing::error!("the append-only file cannot be written: {error}. Writes are refused until it can");
        engine.saves.problems.set(DiskProblem::AppendOnlyFile, true);
        engine.replication.set_aof_failed(true);
    }
}

fn report_recovery(engine: &Engine) {
    let mut state = engine.aof.state.lock();
    if state.failed.is_some() && state.is_complete() {
        state.failed = None;
        drop(state);
        tracing::info!("the append-only file can be written again");
        engine.replication.set_aof_failed(false);
        engine.saves.problems.set(DiskProblem::AppendOnlyFile, false);
    }
}

/// How many bytes of the stream the append-only file lacks.
pub fn unwritten_bytes(engine: &Engine) -> u64 {
    engine.replication.pending_for_aof(false).map_or(0, |pending| pending.end - pending.offset)
}

/// Starts a rewrite if the file has grown enough, or must start again. Called about once a second.
pub fn rewrite_if_due(engine: &Engine) {
    // A worker must not wait for a thread that syncs the manifest.
    let Some(state) = engine.aof.state.try_lock() else { return };
    let is_busy = state.rewrite.running.is_some() || state.rewrite.has_failed_lately();
    if state.folder.is_none() || state.is_ending || is_busy || engine.loading.is_on() {
        return;
    }
    let is_complete = state.is_complete();
    let AofSizes { current, base } = state.sizes;
    let percentage = u64::from(engine.settings.auto_aof_rewrite_percentage());
    let growth = current.saturating_sub(base).saturating_mul(100) / base.max(1);
    let has_grown = percentage > 0 && current > engine.settings.auto_aof_rewrite_min_size().0 && growth >= percentage;
    // If the disk has been full since the start, the writer continues the loaded files once it can. That takes less room.
    let awaits_writer = state.current.is_none() && state.next.as_ref().is_some_and(|next| next.is_continuous);
    drop(state);
    let Replication { follows_valkey, has_valkey_base, .. } = &engine.replication;
    let has_other_dialect = follows_valkey.load(Relaxed) != has_valkey_base.load(Relaxed);
    if !awaits_writer && (has_grown || !is_complete || has_other_dialect) || engine.replication.is_aof_replaced() {
        rewrite::start(engine);
    }
}
