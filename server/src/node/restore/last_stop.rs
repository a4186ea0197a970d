//! The record of how the node stopped last, from which the next start knows the [`Completeness`] of its files.
//!
//! A clean stop writes the fingerprint of the file that has the last write. A start replaces the record before it serves,
//! so that none is left after a crash. Only nodes with guards or in a cluster need one.

use super::source::AofFiles;
use larder_base::files;
use larder_engine::Engine;
use larder_engine::replication::Completeness;
use larder_engine::saving::file_locks::fingerprint;
use std::path::{Path, PathBuf};

const FILE: &str = "last-stop";

const RUNNING: &str = "running\n";

/// What the record says about a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastStop {
    /// There is no record. Earlier versions keep none.
    Unrecorded,
    /// The node has crashed, has not saved everything, or has saved another file.
    Unclean,
    Primary,
    /// The node had the stream of its shard to the end of this epoch.
    Replica(u64),
}

/// Reads the record and ends its validity. `newest` is the file with the last writes that the node loads.
pub fn take(newest: &Path) -> LastStop {
    let Ok(text) = std::fs::read_to_string(FILE) else { return LastStop::Unrecorded };
    // A record that cannot be replaced would outlast a crash.
    if text == RUNNING || !note_running() {
        return LastStop::Unclean;
    }
    let is_of_file = |word: &str| fingerprint(newest).is_ok_and(|file| word.parse() == Ok(file));
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["saved", file, "primary"] if is_of_file(file) => LastStop::Primary,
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

/// Writes the record, if the files have all data. The node has stopped and saved.
pub fn record(engine: &Engine) {
    if !engine.cluster.is_on() && engine.store.databases_with_guards().is_empty() || engine.loading.is_on() {
        return;
    }
    let role = match (engine.replication.completeness(), engine.replication.final_epoch()) {
        (Completeness::Complete, _) => "primary".to_owned(),
        (_, Some(epoch)) => format!("replica {epoch}"),
        _ => return,
    };
    let Some(file) = complete_file(engine).and_then(|path| fingerprint(&path).ok()) else { return };
    if let Err(error) = files::replace(Path::new(FILE), format!("saved {file} {role}\n").as_bytes()) {
        tracing::warn!("the next start cannot tell this stop from a crash: {error}");
    }
}

/// The file that has the last write, if any has.
fn complete_file(engine: &Engine) -> Option<PathBuf> {
    let config = engine.settings.config();
    if config.appendonly {
        return AofFiles::find(&config).ok()??.paths.pop();
    }
    let status = engine.saves.status(engine.change_count());
    let is_saved = status.changes == 0 && status.failed.is_none();
    let path = PathBuf::from(config.dbfilename);
    (is_saved && engine.saves.file_locks.is_known(&path)).then_some(path)
}
