//! Why a backup or a restore has failed.

use crate::S3Error;
use larder_base::files::FileIoError;
use larder_persist::rdb::file::FileError;
use larder_remote::NodeError;
use std::path::PathBuf;

/// The texts say what to do.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{}", node_error_text(.0))]
    Node(#[from] NodeError),
    /// A URL that is not one of S3.
    #[error("{0}:// is not supported; use a file or s3://BUCKET/KEY")]
    UnknownScheme(String),
    /// A folder, a device or a pipe.
    #[error("{0} is not a regular file; name one, such as backup.rdb")]
    NotAFile(PathBuf),
    #[error("{0}")]
    File(#[from] FileIoError),
    #[error("{0}")]
    S3(#[from] S3Error),
    #[error("the data cannot be read: {0}")]
    Damaged(#[from] FileError),
    #[error("the file is damaged: {0}")]
    Compressed(std::io::Error),
    /// The item at this offset is longer than a request may be.
    #[error("the value at byte {0} is too long for a request; start a single node from the file: larder FILE")]
    ItemTooLong(u64),
    /// The number of keys that the nodes have before a restore.
    #[error(
        "the target is not empty (keys: {0}). Flush it first, or use --force to overwrite keys that are also in the backup"
    )]
    NotEmpty(u64),
    /// A node lacks the highest database of the file.
    #[error("the file has keys in database {number}, which {address} does not have. Nothing was written. Start the \
         nodes with --databases {} or more", number.saturating_add(1))]
    NoDatabase { address: String, number: u64 },
    /// The number of keys that the nodes have evicted during a restore.
    #[error("{0} keys were evicted for lack of memory; raise maxmemory, or add nodes")]
    Evicted(u64),
    /// The target's site has rejected every key.
    #[error("no key was restored, since all were deleted after the backup. To restore them anyway, use --as-new")]
    AllDeleted,
    /// A restore has failed after it began to write.
    #[error("{0}\nThe restore is incomplete. To retry, use --force")]
    Incomplete(Box<BackupError>),
}

/// Names the node, since a backup talks to many.
fn node_error_text(error: &NodeError) -> String {
    match error {
        NodeError::Connection { address, error } => format!("{address}: {error}; its log may say why"),
        NodeError::Refused { address, reply, .. } if reply.starts_with("NOAUTH") => {
            format!("{address} needs a login: use --pass, and --user for a user other than default")
        }
        NodeError::Refused { address, request, reply } => format!("{address} refuses {request}: {reply}"),
        NodeError::UnexpectedReply { address, request } => format!("{address} sent an unexpected reply to {request}"),
        NodeError::Connect(_) | NodeError::SlotNotServed(_) => error.to_string(),
    }
}
