//! The record of how the node stopped last, from which the next start knows the [`Completeness`] of its files.
//!
//! A clean stop writes the fingerprint of the file that has the last write. A start replaces the record before it serves,
//! so that none is left after a crash. Only nodes with guards or in a cluster need one. While a primary syncs each write
//! before its reply, the record says that instead.

use larder_base::files;
use larder_config::AppendSync;
use larder_engine::Engine;
use larder_engine::replication::Completeness;
use larder_engine::saving::file_locks::fingerprint;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

const FILE: &str = "last-stop";

const RUNNING: &str = "running\n";

/// What the record says about a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastStop {
    /// There is no record. Earlier versions keep none.
    Unrecorded,
    /// The node has crashed, has not saved everything, or has saved another file.
    Unclean,
    /// The node has crashed as a primary whose append-only file has all acknowledged writes.
    Synced,
    /// The node has stopped as a primary with all its writes, in this epoch of its shard; 0 if that is unknown.
    Primary(u64),
    /// The node had the stream of its shard to the end of this epoch.
    Replica(u64),
}

impl LastStop {
    /// What can be said about the files of a node that has stopped and saved. `epoch` is that of its position.
    pub fn of(engine: &Engine, epoch: u64) -> Option<LastStop> {
        match (engine.replication.completeness(), engine.replication.final_epoch()) {
            (Completeness::Complete, _) => Some(LastStop::Primary(epoch)),
            (_, epoch) => epoch.map(LastStop::Replica),
        }
    }
}

/// Reads the record and ends its validity. `newest` is the file with the last writes that the node loads.
pub fn take(engine: &Engine, newest: Option<&Path>) -> LastStop {
    let Ok(text) = std::fs::read_to_string(FILE) else { return LastStop::Unrecorded };
    // A record that cannot be replaced would outlast a crash.
    if text == RUNNING || !note_running() {
        return LastStop::Unclean;
    }
    let is_of_file =
        |word: &str| newest.is_some_and(|path| fingerprint(path).is_ok_and(|file| word.parse() == Ok(file)));
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["running", "synced", folder] if folder_id(engine).is_some_and(|own| folder.parse() == Ok(own)) => {
            LastStop::Synced
        }
        ["saved", file, "primary"] if is_of_file(file) => LastStop::Primary(0),
        ["saved", file, "primary", epoch] if is_of_file(file) => {
            epoch.parse().map_or(LastStop::Unclean, LastStop::Primary)
        }
        ["saved", file, "replica", epoch] if is_of_file(file) => {
            epoch.parse().map_or(LastStop::Unclean, LastStop::Replica)
        }
        _ => LastStop::Unclean,
    }
}

/// Records that the files may lack writes from now on. Returns whether that has worked.
pub fn note_running() -> bool {
    files::replace(Path::new(FILE), RUNNING.as_bytes()).is_ok()
}

/// Records that the append-only file of this primary has each acknowledged write, if it does.
pub(crate) fn begin_synced(engine: &Engine) {
    if syncs_each_write(engine)
        && engine.aof.state.lock().is_complete()
        && !engine.saves.is_noted_as_synced.swap(true, Relaxed)
        && let Some(folder) = folder_id(engine)
    {
        // Without the record, the next start only is more careful.
        let _ = files::replace(Path::new(FILE), format!("running synced {folder}\n").as_bytes());
    }
}

/// Takes that back if the role or the settings no longer allow it. The caller holds the barrier.
pub(crate) fn check_synced(engine: &Engine) {
    if !syncs_each_write(engine) && engine.saves.is_noted_as_synced.swap(false, Relaxed) && !note_running() {
        // That needs no room on the disk.
        let _ = std::fs::remove_file(FILE);
    }
}

/// Tells the folder of the append-only files from a copy of it, which lacks the writes after the copy was made.
fn folder_id(engine: &Engine) -> Option<u64> {
    Some(files::instance_id(&std::fs::metadata(&engine.settings.config().appenddirname).ok()?))
}

fn syncs_each_write(engine: &Engine) -> bool {
    engine.settings.appendonly() && engine.settings.appendfsync() == AppendSync::Always && !engine.store.is_replica()
}

/// Writes the record after the node has stopped and saved. `newest` is the file that has the last write, and `epoch` that of the
/// node's position.
pub fn record(engine: &Engine, newest: &Path, epoch: u64) {
    if !engine.cluster.is_on() && engine.store.databases_with_guards().is_empty() || engine.loading.is_on() {
        return;
    }
    let role = match LastStop::of(engine, epoch) {
        Some(LastStop::Primary(epoch)) => format!("primary {epoch}"),
        Some(LastStop::Replica(epoch)) => format!("replica {epoch}"),
        _ => return,
    };
    let Ok(file) = fingerprint(newest) else { return };
    if let Err(error) = files::replace(Path::new(FILE), format!("saved {file} {role}\n").as_bytes()) {
        tracing::warn!("the next start cannot tell this stop from a crash: {error}");
    }
}
