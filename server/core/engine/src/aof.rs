//! The state of the append-only file (AOF). `operations::aof` writes and rewrites the file.

mod files;
pub mod marks;
mod open_file;

use super::replication::AofPosition;
pub use files::AofFolder;
use larder_base::files::FileIoError;
use larder_persist::aof::manifest::{Manifest, ManifestFile};
pub use open_file::{AofParts, OpenFile, next_mark};
use parking_lot::{Condvar, Mutex};
use std::path::PathBuf;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long to wait after a failure before the next automatic attempt.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

/// The append-only file of a node.
#[derive(Default)]
pub struct AppendOnlyFile {
    /// It is locked before `state`, and across writes and syncs. So workers only try to lock it.
    pub open_file: Mutex<Option<OpenFile>>,
    pub state: Mutex<AofState>,
    /// Notified when the writer has started a file, or has ended.
    pub file_started: Condvar,
}

#[derive(Default)]
pub struct AofState {
    /// `None` while there is no append-only file.
    pub folder: Option<AofFolder>,
    /// The files on disk that restore the data.
    pub manifest: Manifest,
    /// What the writer appends to.
    pub current: Option<StartedFile>,
    /// Where the writer has to start another file.
    pub next: Option<StartedFile>,
    /// The epoch of the stream whose files are in the manifest.
    pub committed_epoch: u64,
    /// Whether files that a rewrite replaces are kept, because not all of their data was loaded.
    pub keeps_replaced: bool,
    /// Whether the files on disk are this node's own, also after the log was turned off.
    pub are_known: bool,
    /// The last file from before the log was turned off. A start with `appendonly yes` still loads it.
    pub inactive_file: Option<PathBuf>,
    pub sizes: AofSizes,
    pub rewrite: RewriteStatus,
    /// Why the disk refused data, if it does at present.
    pub failed: Option<String>,
    /// Whether the writer should write what is left, and end.
    pub is_ending: bool,
    pub writer: Option<JoinHandle<Result<(), AofError>>>,
}

/// A file that continues the stream from a position.
#[derive(Clone, Debug)]
pub struct StartedFile {
    pub file: ManifestFile,
    pub position: AofPosition,
    /// Whether it continues the files before it. If not, it counts only together with the next base.
    pub is_continuous: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AofSizes {
    /// The present size of all files.
    pub current: u64,
    /// That of the last base, or of all files when they were loaded.
    pub base: u64,
}

/// Why the append-only file is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum AofError {
    #[error("{0}")]
    File(#[from] FileIoError),
    #[error("no thread could be started: {0}")]
    Thread(std::io::Error),
    /// A base cannot be written now, because the node's data was replaced meanwhile or the node is stopping.
    #[error("it was interrupted")]
    Interrupted,
    #[error("a panic occurred; please report this with the lines above")]
    Panicked,
}

/// The state of the append-only file, for `INFO`.
#[derive(Clone, Debug)]
pub struct AofStatus {
    pub is_on: bool,
    pub failed: Option<String>,
    pub current_bytes: u64,
    pub base_bytes: u64,
    pub rewrite: RewriteStatus,
    /// Whether the files lack data, and the rewrite that adds it has not begun.
    pub is_rewrite_due: bool,
}

impl AofStatus {
    /// Whether a rewrite is running, or is about to. Scripts wait for the end of that before they rely on the files.
    pub fn is_rewriting(&self) -> bool {
        let is_about_to = self.is_rewrite_due && self.failed.is_none() && self.rewrite.failures == 0;
        is_about_to || self.rewrite.running.is_some() && !self.rewrite.is_waiting
    }

    /// Whether a rewrite waits for a snapshot, or for its next attempt.
    pub fn is_rewrite_scheduled(&self) -> bool {
        self.rewrite.is_waiting || self.is_rewrite_due && self.rewrite.failures > 0
    }

    /// The reason why the disk refuses data, without the path.
    pub fn failed_text(&self) -> &str {
        self.failed.as_deref().unwrap_or("unknown error")
    }
}

impl AofState {
    /// Whether the files on disk have all data up to what the writer still has to append.
    pub fn is_complete(&self) -> bool {
        self.current.as_ref().is_some_and(|file| file.position.epoch == self.committed_epoch)
    }
}

impl AppendOnlyFile {
    pub fn status(&self) -> AofStatus {
        let state = self.state.lock();
        AofStatus {
            is_on: state.folder.is_some(),
            failed: state.failed.clone(),
            current_bytes: state.sizes.current,
            base_bytes: state.sizes.base,
            rewrite: state.rewrite.clone(),
            is_rewrite_due: state.folder.is_some() && !state.is_complete() && state.rewrite.running.is_none(),
        }
    }

    /// Whether there is an append-only file.
    pub fn is_on(&self) -> bool {
        self.state.lock().folder.is_some()
    }
}

/// The present and the last rewrite.
#[derive(Clone, Debug, Default)]
pub struct RewriteStatus {
    /// When the present one started.
    pub running: Option<Instant>,
    /// Whether it waits for a snapshot that is being written.
    pub is_waiting: bool,
    pub took: Option<Duration>,
    pub count: u64,
    /// Failures since the last success.
    pub failures: u64,
    pub failed_at: Option<Instant>,
}

impl RewriteStatus {
    pub fn has_failed_lately(&self) -> bool {
        self.failed_at.is_some_and(|at| at.elapsed() < FAILURE_PAUSE)
    }
}
