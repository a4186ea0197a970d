//! Restores the data at startup: which file to load, the progress in the log, and how to handle a damaged file.

mod append_only;
mod source;

use append_only::AofLoadError;
use larder_base::files::{self, FileIoError};
use larder_config::Config;
use larder_engine::aof::AofError;
use larder_engine::feature::NodeEvent;
use larder_engine::replication::Completeness;
use larder_engine::saving::file_locks::FileInUse;
use larder_engine::{Engine, saving};
use larder_observe::spans;
use larder_operations::aof::{self, AofStart};
use larder_operations::last_stop::{self, LastStop};
use larder_operations::loading::{self, LeftOutKeys, LoadSummary, SnapshotLoadError};
use larder_operations::warm::marks::{self, MarkTrust, MarkedFile};
use larder_operations::{guards, roles, shard_role};
use source::{AofFiles, DataSource};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tracing::field::Empty;

/// How long to wait for another node that writes the same files. A node that is being replaced may still be
/// saving its last snapshot.
const FILE_WAIT_MAX: Duration = Duration::from_secs(3);

/// How often to check whether the files are free.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Why a node cannot start with its data. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// Another node keeps the files.
    #[error("{0}")]
    InUse(FileInUse),
    #[error(
        "cannot read the snapshot {path}: {error}. Choose another with --load FILE, or another data directory \
         with --dir"
    )]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{}", describe_damage(path, damage, *keys))]
    Damaged {
        path: PathBuf,
        damage: SnapshotLoadError,
        /// The number of keys before the damage.
        keys: u64,
    },
    /// The damaged snapshot could not be renamed.
    #[error("{0}")]
    Rename(FileIoError),
    /// The manifest of the append-only files cannot be read.
    #[error("cannot read {path}: {error}. Repair this text file, or move the folder away to start without it")]
    Manifest { path: PathBuf, error: io::Error },
    #[error("{0}")]
    AppendOnly(AofLoadError),
    /// The node's own append-only file could not be started.
    #[error("cannot start the append-only file: {0}. --appendonly no starts without it")]
    Aof(AofError),
}

fn describe_damage(path: &Path, damage: &SnapshotLoadError, keys: u64) -> String {
    let file = path.display();
    let not_loaded = format!("the snapshot {file} cannot be loaded: {damage}. Nothing was changed");
    match damage {
        SnapshotLoadError::NoDatabase(_) => not_loaded,
        _ if !damage.is_unknown() => format!(
            "the snapshot {file} is damaged: {damage}. Nothing was changed. `larder rdb check {file}` says \
             more; --salvage starts with the {keys} keys before the damage; to start empty, move the file away"
        ),
        _ if keys == 0 => format!("{not_loaded}. {}", damage.advice()),
        _ => format!("{not_loaded}. {} --salvage starts with the {keys} keys before it", damage.advice()),
    }
}

/// Locks the files that the node will write, then loads its snapshot on a separate thread, if there is one.
/// Clients have to wait meanwhile. `loads` says whether the snapshot in the data directory may be loaded.
///
/// Loading begins when `started` closes. By then a cluster node has replayed its log, whose rules say which keys are cached.
///
/// If loading fails, or another node keeps the files, the thread stops the node and returns the reason.
pub fn start(
    engine: &Arc<Engine>,
    config: &Config,
    may_load: bool,
    started: mpsc::Receiver<()>,
) -> Option<JoinHandle<Result<(), RestoreError>>> {
    for file in files::remove_leftovers(Path::new("."), saving::writer_of_temporary) {
        tracing::info!(file = %file.display(), "removed an incomplete file left by a node that was killed");
    }
    let folder = Path::new(&config.appenddirname);
    files::remove_leftovers(folder, saving::writer_of_temporary);
    let in_use = lock_files(engine, config).err();
    let found = in_use.is_none().then(|| find_data(engine, config, may_load));
    let writes_aof = config.appendonly;
    if !writes_aof && matches!(found, Some(Ok(None))) {
        // A node that has never been saved starts empty.
        engine.store.start_marking();
        if may_load {
            engine.warm.set_restored(None);
            // The folder may have append-only files, which will lack this run's writes.
            last_stop::take(engine, None);
            if config.warm && !marks::are_of_replica(engine) {
                engine.replication.restore_completeness(Completeness::Corrected);
            }
        }
        engine.barrier.run_exclusive(|| roles::settle_data(engine));
        engine.announce(NodeEvent::Started { has_files: false });
        return None;
    }
    engine.loading.begin(engine.clock.now_ms());
    let (engine, config) = (engine.clone(), config.clone());
    let run = move || {
        let found = match in_use {
            Some(in_use) => {
                wait_for_files(&engine, &config, in_use).and_then(|()| find_data(&engine, &config, may_load))
            }
            None => found.unwrap_or(Ok(None)),
        };
        let _ = started.recv();
        let span = tracing::info_span!("data load", otel.status_description = Empty).entered();
        let result = found.and_then(|source| restore(&engine, &config, source, may_load)).and_then(|start| {
            engine.store.start_marking();
            shard_role::discard_foreign_data(&engine);
            if writes_aof {
                aof::start(&engine, start).map_err(RestoreError::Aof)?;
            } else {
                engine.barrier.run_exclusive(|| engine.replication.end_replay(&engine.store, engine.cluster.is_on()));
            }
            engine.barrier.run_exclusive(|| roles::settle_data(&engine));
            Ok(())
        });
        spans::record_result(&span, &result);
        if result.is_ok() {
            engine.announce(NodeEvent::Started { has_files: true });
        }
        match &result {
            // Clients may also have to wait for the hottest keys.
            Ok(()) if engine.warm.holds_clients() => {}
            Ok(()) => engine.loading.end(),
            // Clients keep waiting until the node has stopped, so that none sees incomplete data.
            Err(_) => engine.stop(),
        }
        result
    };
    Some(std::thread::Builder::new().name("larder-load".into()).spawn(run).expect("a thread can be started"))
}

/// Opens the change marks, and chooses what to load. The node has locked its files.
fn find_data(engine: &Engine, config: &Config, may_load: bool) -> Result<Option<DataSource>, RestoreError> {
    let folder = Path::new(".");
    if config.warm {
        marks::open(engine, folder);
    } else {
        marks::remove(folder);
    }
    if config.load.is_some() {
        // The operator has chosen the data, and what happened before says nothing about it.
        marks::adopt(engine, MarkedFile::Snapshot, Path::new(&config.dbfilename), MarkTrust::Adopted);
    }
    if let Some(changes) = marks::changes_since(engine, MarkedFile::List)
        && !engine.loading.is_preloading()
    {
        changes.lane.mark_everything();
    }
    DataSource::find(config, may_load)
}

/// Loads the data, and finds out whether it lacks writes. Returns how the node's append-only file starts.
fn restore(
    engine: &Arc<Engine>,
    config: &Config,
    source: Option<DataSource>,
    may_load: bool,
) -> Result<AofStart, RestoreError> {
    let Some(found) = &source else { return load_source(engine, config, source, may_load) };
    let last_stop = last_stop::take(engine, found.paths().last().map(AsRef::as_ref));
    let is_own = config.load.is_none() && !config.salvage;
    // The leader promotes no other member meanwhile, however long loading takes.
    if is_own && let LastStop::Primary(epoch) | LastStop::Replica(epoch) = last_stop {
        engine.replication.set_final_epoch(epoch);
    }
    let is_append_only = matches!(found, DataSource::AppendOnly(_));
    let has_exact_marks = !is_append_only
        && !marks::are_of_replica(engine)
        && marks::changes_since(engine, MarkedFile::Snapshot).is_some_and(|changes| changes.trust == MarkTrust::Exact);
    let is_of_earlier_version = !found.records_stops();
    let start = load_source(engine, config, source, may_load)?;
    let has_guards = || !engine.store.databases_with_guards().is_empty();
    let completeness = match last_stop {
        LastStop::Primary(_) if !config.salvage => Completeness::Complete,
        _ if is_own && has_exact_marks => Completeness::Corrected,
        LastStop::Synced if is_own && is_append_only => Completeness::Assumed,
        LastStop::Unrecorded if is_of_earlier_version && has_guards() && last_stop::note_running() => {
            Completeness::Assumed
        }
        _ => Completeness::Unknown,
    };
    engine.replication.restore_completeness(completeness);
    Ok(start)
}

fn load_source(
    engine: &Arc<Engine>,
    config: &Config,
    source: Option<DataSource>,
    may_load: bool,
) -> Result<AofStart, RestoreError> {
    // Append-only files that were not loaded are kept.
    let others = || AofFiles::find(config).ok().flatten().and_then(|files| files.manifest);
    match source {
        Some(DataSource::AppendOnly(files)) => {
            let changed = files.changed();
            let start = append_only::load(engine, &files, config).map_err(RestoreError::AppendOnly)?;
            let snapshot = Path::new(&config.dbfilename);
            // The snapshot may have keys that were not loaded from damaged files.
            let is_complete = !matches!(start, AofStart::Restart { keeps_replaced: true, .. });
            if is_complete && config.load.is_none() && files.supersede(snapshot) {
                engine.saves.file_locks.set_known(snapshot);
            }
            engine.warm.set_restored(Some(changed.as_secs()));
            if config.load.is_none() {
                return Ok(start);
            }
        }
        Some(DataSource::Snapshot(path)) => load(engine, &path, config.load.is_none(), config.salvage)?,
        None if may_load => engine.warm.set_restored(None),
        None => {}
    }
    Ok(AofStart::Restart { replaced: others(), keeps_replaced: true })
}

fn lock_files(engine: &Engine, config: &Config) -> Result<(), FileInUse> {
    engine.saves.file_locks.prepare(Path::new("."), config).map(|files| engine.saves.file_locks.commit(files))
}

fn wait_for_files(engine: &Engine, config: &Config, in_use: FileInUse) -> Result<(), RestoreError> {
    tracing::warn!("another node uses the same files; waiting up to {FILE_WAIT_MAX:?} for it to stop");
    let (started, mut in_use) = (Instant::now(), in_use);
    while started.elapsed() < FILE_WAIT_MAX && !engine.is_stopping() {
        std::thread::sleep(CHECK_EVERY);
        match lock_files(engine, config) {
            Ok(()) => return Ok(()),
            Err(still) => in_use = still,
        }
    }
    Err(RestoreError::InUse(in_use))
}

fn load(engine: &Engine, path: &Path, is_own: bool, is_salvaging: bool) -> Result<(), RestoreError> {
    let file = path.display();
    tracing::info!(%file, "loading");
    let mut last_keys = 0;
    let mut log_progress = |share: f64, keys: u64| {
        let per_second = (keys - std::mem::replace(&mut last_keys, keys)) / 5;
        tracing::info!(%file, "loading: {:.0} %, {keys} keys, {per_second} per second", share * 100.0);
    };
    // Expired keys are not dropped silently, because replicas may still have them. They are deleted later,
    // through the replication stream.
    let changes = if is_own { marks::changes_since(engine, MarkedFile::Snapshot) } else { None };
    let is_exact = changes.as_ref().is_some_and(|changes| changes.trust == MarkTrust::Exact);
    // The node may turn out to be a replica, whose primary has renewed keys that look expired here.
    engine.barrier.run_exclusive(|| engine.replication.begin_replay(&engine.store));
    let (result, loaded) = loading::load_unchanged(engine, path, is_own, changes, &mut log_progress);
    let LoadSummary { keys, expired, skipped, unsupported, left_out, seconds, .. } = loaded;
    // The first snapshot would lack the keys that were left out, so the file is kept beside it then.
    if unsupported == 0 && left_out.unproven == 0 {
        engine.saves.file_locks.set_known(path);
    }
    let is_whole = left_out == LeftOutKeys::default();
    if !is_whole {
        log_left_out(path, left_out);
        engine.saves.loaded(0);
    }
    if is_own {
        engine.replication.follow_provenance(&loaded.provenance);
    }
    if let (Ok(()), true, Some(mut place)) = (&result, is_own, loaded.place) {
        if is_whole {
            tracing::info!(id = place.id, offset = place.offset, "the replication stream continues from the snapshot");
        } else {
            // The data differs from that of other nodes at this offset.
            place.id = engine.replication.id();
        }
        engine.barrier.run_exclusive(|| engine.replication.resume_stream(&place, engine.cluster.is_on()));
    }
    if result.is_ok() || is_salvaging {
        engine.warm.has_old_values.store(!is_exact, Relaxed);
        engine.warm.set_restored(loaded.made_s);
    }
    match result {
        Ok(()) => {
            tracing::info!(%file, keys, expired, skipped, seconds, "loaded");
            Ok(())
        }
        Err(SnapshotLoadError::Unreadable(error)) => Err(RestoreError::Unreadable { path: path.to_owned(), error }),
        // A setting loads all keys, so none are given up.
        Err(damage @ SnapshotLoadError::NoDatabase(missing)) if missing.is_within_reach() => {
            Err(RestoreError::Damaged { path: path.to_owned(), damage, keys })
        }
        Err(damage) if is_salvaging && !is_own => {
            tracing::warn!("{file} is damaged: {damage}. The {keys} keys before that were loaded");
            Ok(())
        }
        Err(damage) if is_salvaging => {
            let renamed = loading::rename_damaged(path, engine.clock.now_ms())
                .map_err(FileIoError::new("cannot rename the damaged snapshot", path))
                .map_err(RestoreError::Rename)?;
            // No snapshot has the loaded keys any more.
            engine.saves.loaded(0);
            let renamed = renamed.display();
            tracing::warn!(
                "{file} is damaged: {damage}. The {keys} keys before that were loaded; the file is now {renamed}"
            );
            Ok(())
        }
        Err(damage) => Err(RestoreError::Damaged { path: path.to_owned(), damage, keys }),
    }
}

fn log_left_out(path: &Path, LeftOutKeys { outdated, unproven, filters }: LeftOutKeys) {
    // `--load` does not look in `dir`.
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let file = path.display();
    if filters > 0 {
        tracing::warn!("{filters} filters of guards have changed after {file} was written. {}", guards::ADVICE);
    }
    if outdated > 0 {
        tracing::info!(
            "{outdated} cached keys of {file} are not loaded, as they were changed or deleted after it was written (warm); \
             --load {file} loads all its keys"
        );
    }
    if unproven > 0 {
        tracing::warn!(
            "{unproven} cached keys of {file} are not loaded, as they may be out of date: the marks of later changes are \
             lost, as after a crash of the machine (warm). The file is kept; --load {file} loads all its keys"
        );
    }
}

/// The file that has the last write, if any has.
pub fn complete_file(engine: &Engine) -> Option<PathBuf> {
    let config = engine.settings.config();
    if config.appendonly {
        return AofFiles::find(&config).ok()??.paths.pop();
    }
    let status = engine.saves.status(engine.change_count());
    let is_saved = status.changes == 0 && status.failed.is_none();
    let path = PathBuf::from(config.dbfilename);
    (is_saved && engine.saves.file_locks.is_known(&path)).then_some(path)
}
