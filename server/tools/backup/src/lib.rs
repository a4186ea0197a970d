//! `larder backup` and `larder restore`: blocking clients that copy all data between running nodes and one RDB file.
//!
//! A backup joins the snapshots that the primaries send to any replica. It says nothing about shards, so it fits a
//! cluster of any size, and a single node can start from it.

mod backup;
mod error;
mod flags;
mod format;
mod kept_keys;
mod location;
mod nodes;
mod restore;
mod s3;
mod terminal;
mod timestamp;

use error::BackupError;
pub use flags::{BACKUP, RESTORE};
use location::Location;
use s3::S3Error;

/// What a backup or a restore has copied.
#[derive(Debug, Default)]
struct Summary {
    /// Without the filters of guards.
    pub keys: u64,
    pub guards: u64,
    /// Libraries of functions.
    pub libraries: usize,
    pub rules: usize,
    pub shards: usize,
    /// The length of the file.
    pub bytes: u64,
    /// Keys that a restore has left out, because their TTL has ended.
    pub expired: u64,
    /// Keys that the target's site has rejected, because they were deleted after the backup.
    pub deleted: u64,
    /// Keys that a restore has left alone, because the target has them: replicated ones, or any with `--kept`.
    pub kept: u64,
    /// How the copy differs from the original, in sentences without a full stop.
    pub warnings: Vec<String>,
}

/// The progress of a backup or restore. `done` is at most `all`.
#[derive(Clone, Copy, Debug)]
enum Progress {
    /// In keys.
    Saving { done: u64, all: u64 },
    /// In bytes of the file.
    Checking { done: u64, all: u64 },
    /// In keys.
    Restoring { done: u64, all: u64 },
}
