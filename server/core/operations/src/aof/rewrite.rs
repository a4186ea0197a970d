//! Rewriting the append-only file: a new base with all data replaces the base and the files before it.

use crate::snapshot::{SnapshotTarget, write_snapshot};
use larder_base::files::FileIoError;
use larder_engine::Engine;
use larder_engine::aof::{AofError, AofFolder, AofSizes, AofState, StartedFile};
use larder_engine::replication::{AofPosition, LinkState};
use larder_engine::saving::file;
use larder_observe::process;
use larder_persist::aof::manifest::{FileRole, Manifest, ManifestFile};
use larder_persist::rdb::RdbVersion;
use parking_lot::MutexGuard;
use std::cell::Cell;
use std::fs;
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How often to check whether another snapshot has ended, or the writer.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// The files that a rewrite makes.
struct NewFiles {
    base: ManifestFile,
    /// The changes after the base.
    increment: ManifestFile,
}

/// Writes new files, and returns the size of their base.
type Rewrite = fn(&Engine) -> Result<u64, AofError>;

/// Starts a rewrite in the background. Returns `false` if one is running.
pub fn start(engine: &Engine) -> bool {
    spawn(engine, replace_files)
}

/// Like [`start`], while the log is off: the files get the present data, and nothing is appended to them.
pub fn start_while_off(engine: &Engine) -> bool {
    spawn(engine, replace_inactive_files)
}

fn spawn(engine: &Engine, rewrite: Rewrite) -> bool {
    let Some(owned) = engine.itself() else { return true };
    if !begin(engine) {
        return false;
    }
    let spawned = std::thread::Builder::new().name("larder-rewrite".into()).spawn(move || {
        process::lower_thread_priority();
        // The error is logged.
        let _ = run(&owned, rewrite);
        // The log may have been turned on meanwhile, which could not start a rewrite of its own.
        if !owned.aof.state.lock().is_complete() {
            super::rewrite_if_due(&owned);
        }
    });
    if let Err(error) = spawned {
        end(engine, &Err(AofError::Thread(error)));
    }
    true
}

/// Rewrites the append-only file before returning. The caller is outside the barrier.
pub(super) fn run_now(engine: &Engine) -> Result<(), AofError> {
    loop {
        begin(engine);
        match run(engine, replace_files) {
            // A cluster node has got another shard meanwhile.
            Err(AofError::Interrupted) if engine.replication.is_aof_replaced() => {}
            result => return result,
        }
    }
}

fn begin(engine: &Engine) -> bool {
    let rewrite = &mut engine.aof.state.lock().rewrite;
    let is_free = rewrite.running.is_none();
    rewrite.running.get_or_insert_with(Instant::now);
    is_free
}

fn run(engine: &Engine, rewrite: Rewrite) -> Result<(), AofError> {
    let _span = tracing::info_span!("aof rewrite").entered();
    let result = catch_unwind(AssertUnwindSafe(|| rewrite(engine))).unwrap_or(Err(AofError::Panicked));
    match &result {
        Ok(bytes) => tracing::info!(bytes, "the append-only file has been rewritten"),
        Err(AofError::Interrupted) => tracing::info!("the rewrite of the append-only file was interrupted"),
        Err(error) => {
            tracing::error!("the append-only file was not rewritten: {error}");
            if engine.cluster.is_on() && has_outdated_files(engine) {
                super::report_failure(engine, error);
            }
        }
    }
    let result = result.map(drop);
    end(engine, &result);
    // The writer starts the next rewrite, if the data was replaced meanwhile.
    engine.replication.wake_feed();
    result
}

/// Whether the node has written files that the stream does not continue.
fn has_outdated_files(engine: &Engine) -> bool {
    let state = engine.aof.state.lock();
    state.committed_epoch != 0 && (!state.is_complete() || engine.replication.is_aof_replaced())
}

fn end(engine: &Engine, result: &Result<(), AofError>) {
    let rewrite = &mut engine.aof.state.lock().rewrite;
    rewrite.took = rewrite.running.take().map(|began| began.elapsed());
    rewrite.is_waiting = false;
    rewrite.count += 1;
    (rewrite.failures, rewrite.failed_at) = match result {
        Ok(()) | Err(AofError::Interrupted) => (0, None),
        Err(_) => (rewrite.failures + 1, Some(Instant::now())),
    };
}

/// Writes a new base and removes what it replaces. Returns the size of the base.
fn replace_files(engine: &Engine) -> Result<u64, AofError> {
    let state = engine.aof.state.lock();
    let Some(folder) = state.folder.clone() else { return Err(AofError::Interrupted) };
    // The file of an interrupted rewrite may have been announced to the writer, and not exist yet.
    let announced = state.next.as_ref().map_or(0, |next| next.file.sequence + 1);
    let sequence = folder.next_sequence(&state.manifest).max(announced);
    let current = state.current.as_ref().map(|current| folder.file(&current.file.name));
    drop(state);
    if let Some(path) = current {
        // The writer syncs this file before it starts the next, while replies wait. It also reports any error.
        let _ = fs::File::open(path).and_then(|file| file.sync_data());
    }
    let files = NewFiles { base: folder.base(sequence), increment: folder.increment(sequence) };
    let is_over = || !engine.aof.is_on() || engine.aof.state.lock().is_ending;
    let (position, bytes) =
        write_base(engine, &folder, &files.base, is_over, || start_increment(engine, &files.increment))?;
    let Some(state) = wait_for_increment(engine, &files.increment) else {
        // The base is useless without the stream that follows it.
        let _ = fs::remove_file(folder.file(&files.base.name));
        return Err(AofError::Interrupted);
    };
    commit_rewrite(engine, state, &folder, files, (position, bytes))?;
    super::apply_policy(engine);
    Ok(bytes)
}

/// Writes a new base while the log is off, and removes what it replaces. Returns the size of the base.
fn replace_inactive_files(engine: &Engine) -> Result<u64, AofError> {
    let folder = AofFolder::create(&engine.settings.config())?;
    let in_use = FileIoError::new("cannot use the folder", folder.path());
    let _lock = engine
        .saves
        .file_locks
        .lock_once(folder.path())
        .map_err(|error| in_use(io::Error::other(error.to_string())))?;
    let replaced = folder.read_manifest().ok().flatten().unwrap_or_default();
    let sequence = folder.next_sequence(&replaced);
    let base = folder.base(sequence);
    let increment = folder.increment(sequence);
    let is_over = || engine.aof.is_on() || engine.is_stopping();
    let count_flushes = || engine.saves.flushes.load(Relaxed);
    let (mut state, bytes) = loop {
        let (flushes, bytes) = write_base(engine, &folder, &base, is_over, count_flushes)?;
        let state = engine.aof.state.lock();
        // The base must not bring back keys that were flushed meanwhile.
        if state.folder.is_none() && flushes == count_flushes() {
            break (state, bytes);
        }
        drop(state);
        let _ = fs::remove_file(folder.file(&base.name));
    };
    // A later flush is appended to this file.
    let path = folder.file(&increment.name);
    fs::File::create(&path).map_err(FileIoError::new("cannot create", &path))?;
    folder.write_manifest(&Manifest { base: Some(base), increments: vec![increment], history: Vec::new() })?;
    state.inactive_file = Some(path);
    let keeps_replaced = !std::mem::replace(&mut state.are_known, true);
    drop(state);
    let history: Vec<_> = replaced.files().chain(&replaced.history).cloned().collect();
    if let Err(error) = folder.discard(&history, keeps_replaced, engine.clock.now_ms() / 1000) {
        tracing::warn!("cannot remove a file that the rewrite replaced: {error}");
    }
    Ok(bytes)
}

/// Whether the node has only a part of its primary's snapshot.
fn is_resyncing(engine: &Engine) -> bool {
    engine.loading.is_on() && engine.replication.upstream().is_some_and(|upstream| upstream.link == LinkState::Sync)
}

/// Writes a base with all data, unless `is_over` says to stop. Returns what `at_start` returns, which runs under the
/// barrier at the moment that the base shows, and the size of the base. Waits while another snapshot is being written or
/// received.
fn write_base<T>(
    engine: &Engine,
    folder: &AofFolder,
    base: &ManifestFile,
    is_over: impl Fn() -> bool,
    at_start: impl Fn() -> T,
) -> Result<(T, u64), AofError> {
    let path = folder.file(&base.name);
    let temporary = folder.file(&format!("temp-{}.rdb", std::process::id()));
    loop {
        let mut position = None;
        // The log may be on again by the time that the error is seen.
        let was_over = Cell::new(false);
        let is_over = || {
            was_over.set(was_over.get() || is_over());
            was_over.get()
        };
        let written = file::replace(
            &path,
            &temporary,
            true,
            |sink| {
                let sink = &mut |bytes: &[u8]| {
                    if is_over() { Err(io::Error::other("the node is stopping")) } else { sink(bytes) }
                };
                write_snapshot(
                    engine,
                    RdbVersion::AofBase,
                    SnapshotTarget::File,
                    |begin| {
                        engine.barrier.run_exclusive(|| {
                            if is_resyncing(engine) || is_over() {
                                return None;
                            }
                            let started = begin()?;
                            position = Some(at_start());
                            Some(started)
                        })
                    },
                    sink,
                )
            },
            || Ok(()),
        );
        match (written, position) {
            (Ok((_, bytes)), Some(position)) => return Ok((position, bytes)),
            (Err(_), _) if is_over() => return Err(AofError::Interrupted),
            (Err(failure), _) if failure.error.kind() == ErrorKind::ResourceBusy => {
                engine.aof.state.lock().rewrite.is_waiting = true;
                std::thread::sleep(CHECK_EVERY);
                engine.aof.state.lock().rewrite.is_waiting = false;
            }
            (Err(failure), _) => return Err(failure.into()),
            (Ok(_), None) => return Err(AofError::Interrupted),
        }
    }
}

/// Switches the writer to another file at the current position of the stream.
fn start_increment(engine: &Engine, file: &ManifestFile) -> AofPosition {
    let state = engine.aof.state.lock();
    // A writer without an open file would never reach the position.
    let open_epoch = state.is_complete().then_some(state.committed_epoch);
    drop(state);
    let continued = engine.replication.aof_position().filter(|position| Some(position.epoch) == open_epoch);
    let position = continued.unwrap_or_else(|| engine.replication.attach_aof(&engine.store));
    let started = StartedFile { file: file.clone(), position, is_continuous: continued.is_some() };
    engine.aof.state.lock().next = Some(started);
    engine.replication.wake_feed();
    position
}

/// Waits until the writer uses this file. Returns `None` if it never will.
fn wait_for_increment<'a>(engine: &'a Engine, increment: &ManifestFile) -> Option<MutexGuard<'a, AofState>> {
    let mut state = engine.aof.state.lock();
    let is_started = |started: &StartedFile| started.file == *increment;
    while !state.current.as_ref().is_some_and(is_started) {
        let is_next = state.next.as_ref().is_some_and(is_started) && !engine.replication.is_aof_replaced();
        if state.is_ending || state.folder.is_none() || !is_next {
            return None;
        }
        engine.aof.file_started.wait_for(&mut state, CHECK_EVERY);
    }
    (!engine.replication.is_aof_replaced()).then_some(state)
}

/// Names the new files in the manifest, and then removes those before them.
fn commit_rewrite(
    engine: &Engine,
    mut state: MutexGuard<'_, AofState>,
    folder: &AofFolder,
    files: NewFiles,
    (position, bytes): (AofPosition, u64),
) -> Result<(), AofError> {
    let sequence = files.base.sequence;
    let replaced = state.manifest.files().chain(&state.manifest.history).filter(|file| file.sequence != sequence);
    let history: Vec<_> = replaced.map(|file| ManifestFile { role: FileRole::History, ..file.clone() }).collect();
    let increment = fs::metadata(folder.file(&files.increment.name)).map_or(0, |data| data.len());
    let base = Some(files.base.clone());
    let manifest = Manifest { base, increments: vec![files.increment], history: history.clone() };
    folder.write_manifest(&manifest)?;
    (state.manifest, state.committed_epoch) = (manifest, position.epoch);
    state.sizes = AofSizes { current: bytes + increment, base: bytes };
    let keeps_replaced = std::mem::take(&mut state.keeps_replaced);
    state.are_known = true;
    drop(state);
    // Removing large files takes time, and the writer continues meanwhile.
    let discarded = folder
        .discard(&history, keeps_replaced, engine.clock.now_ms() / 1000)
        .and_then(|()| forget_history(&mut engine.aof.state.lock(), folder, &files.base));
    if let Err(error) = discarded {
        tracing::warn!("cannot remove a file that the rewrite replaced: {error}");
    }
    Ok(())
}

/// Drops the removed files from the manifest of this base.
fn forget_history(state: &mut AofState, folder: &AofFolder, base: &ManifestFile) -> Result<(), FileIoError> {
    if state.manifest.base.as_ref() != Some(base) {
        // The log has ended meanwhile, and the state no longer describes these files.
        return Ok(());
    }
    state.manifest.history.clear();
    folder.write_manifest(&state.manifest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_config::Config;

    #[test]
    fn the_manifest_outlasts_a_log_that_ends_while_replaced_files_are_removed() {
        let place = std::env::temp_dir().join(format!("larder-rewrite-{}", std::process::id()));
        let config = Config { appenddirname: place.display().to_string(), ..Config::default() };
        let folder = AofFolder::create(&config).unwrap();
        let manifest = Manifest { base: Some(folder.base(2)), increments: vec![folder.increment(2)], history: vec![] };
        folder.write_manifest(&manifest).unwrap();
        forget_history(&mut AofState::default(), &folder, &folder.base(2)).unwrap();
        let kept = folder.read_manifest();
        fs::remove_dir_all(place).unwrap();
        assert_eq!(kept.unwrap(), Some(manifest));
    }
}
