//! Rewriting the append-only file: a new base with all data replaces the base and the files before it.

use crate::snapshot::write_snapshot;
use larder_engine::Engine;
use larder_engine::aof::{AofError, AofFolder, AofSizes, AofState, StartedFile};
use larder_engine::replication::AofPosition;
use larder_engine::saving::file;
use larder_observe::process;
use larder_persist::aof::manifest::{FileRole, Manifest, ManifestFile};
use larder_persist::rdb::RdbVersion;
use parking_lot::MutexGuard;
use std::fs;
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

/// How often to check whether another snapshot has ended, or the writer.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// The files that a rewrite makes.
struct NewFiles {
    base: ManifestFile,
    /// The changes after the base.
    increment: ManifestFile,
}

/// Starts a rewrite in the background. Returns `false` if one is running.
pub fn start(engine: &Engine) -> bool {
    let Some(owned) = engine.itself() else { return true };
    if !begin(engine) {
        return false;
    }
    let spawned = std::thread::Builder::new().name("larder-rewrite".into()).spawn(move || {
        process::lower_thread_priority();
        // The error is logged.
        let _ = run(&owned);
    });
    if let Err(error) = spawned {
        end(engine, &Err(AofError::Thread(error)));
    }
    true
}

/// Rewrites the append-only file before returning. The caller is outside the barrier.
pub(super) fn run_now(engine: &Engine) -> Result<(), AofError> {
    begin(engine);
    run(engine)
}

fn begin(engine: &Engine) -> bool {
    let rewrite = &mut engine.aof.state.lock().rewrite;
    let is_free = rewrite.running.is_none();
    rewrite.running.get_or_insert_with(Instant::now);
    is_free
}

fn run(engine: &Engine) -> Result<(), AofError> {
    let _span = tracing::info_span!("aof rewrite").entered();
    let result = catch_unwind(AssertUnwindSafe(|| replace_files(engine))).unwrap_or(Err(AofError::Panicked));
    match &result {
        Ok(bytes) => tracing::info!(bytes, "the append-only file has been rewritten"),
        Err(AofError::Interrupted) => tracing::info!("the rewrite of the append-only file was interrupted"),
        Err(error) => tracing::error!("the append-only file was not rewritten: {error}"),
    }
    let result = result.map(drop);
    end(engine, &result);
    result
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
    let sequence = folder.next_sequence(&state.manifest);
    drop(state);
    let files = NewFiles { base: folder.base(sequence), increment: folder.increment(sequence) };
    let (position, bytes) = write_base(engine, &folder, &files)?;
    let Some(state) = wait_for_increment(engine, position) else {
        // The base is useless without the stream that follows it.
        let _ = fs::remove_file(folder.file(&files.base.name));
        return Err(AofError::Interrupted);
    };
    commit_rewrite(engine, state, &folder, files, (position, bytes))?;
    super::apply_policy(engine);
    Ok(bytes)
}

/// Writes the base with all data, and starts the file for the changes after it. Returns the position of that file,
/// and the size of the base. Waits while another snapshot is being written.
fn write_base(engine: &Engine, folder: &AofFolder, files: &NewFiles) -> Result<(AofPosition, u64), AofError> {
    let path = folder.file(&files.base.name);
    let temporary = folder.file(&format!("temp-{}.rdb", std::process::id()));
    let is_over = || !engine.aof.is_on() || engine.aof.state.lock().is_ending;
    loop {
        let mut position = None;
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
                    Vec::new(),
                    |begin| {
                        engine.barrier.run_exclusive(|| {
                            let started = begin()?;
                            position = Some(start_increment(engine, &files.increment));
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
    let committed_epoch = engine.aof.state.lock().committed_epoch;
    let continued = engine.replication.aof_position().filter(|position| position.epoch == committed_epoch);
    let position = continued.unwrap_or_else(|| engine.replication.attach_aof(&engine.store));
    let started = StartedFile { file: file.clone(), position, is_continuous: continued.is_some() };
    engine.aof.state.lock().next = Some(started);
    engine.replication.wake_feed();
    position
}

/// Waits until the writer uses the file that starts at this position. Returns `None` if it never will.
fn wait_for_increment(engine: &Engine, position: AofPosition) -> Option<MutexGuard<'_, AofState>> {
    let mut state = engine.aof.state.lock();
    let is_started = |file: &StartedFile| file.position == position;
    while !state.current.as_ref().is_some_and(is_started) {
        if state.is_ending || state.folder.is_none() || !state.next.as_ref().is_some_and(is_started) {
            return None;
        }
        engine.aof.file_started.wait_for(&mut state, CHECK_EVERY);
    }
    Some(state)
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
    let manifest = Manifest { base: Some(files.base), increments: vec![files.increment], history: history.clone() };
    folder.write_manifest(&manifest)?;
    (state.manifest, state.committed_epoch) = (manifest, position.epoch);
    state.sizes = AofSizes { current: bytes + increment, base: bytes };
    let keeps_replaced = std::mem::take(&mut state.keeps_replaced);
    state.are_known = true;
    drop(state);
    // Removing large files takes time, and the writer continues meanwhile.
    let discarded = folder.discard(&history, keeps_replaced, engine.clock.now_ms() / 1000).and_then(|()| {
        let manifest = &mut engine.aof.state.lock().manifest;
        manifest.history.clear();
        folder.write_manifest(manifest)
    });
    if let Err(error) = discarded {
        tracing::warn!("cannot remove a file that the rewrite replaced: {error}");
    }
    Ok(())
}
