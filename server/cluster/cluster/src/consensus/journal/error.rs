//! The errors of a journal. Their texts tell the operator what to do.

use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The folder contains no journal, or its creation was interrupted.
    #[error("the folder had a journal before, but it is now missing. To continue, {WAY_OUT}")]
    Absent,
    /// The initial state is invalid.
    #[error("{0}")]
    Start(String),
    /// The content is not what was written.
    #[error("the journal is damaged: {file}, byte {offset}: {found}. Nothing was changed. To continue, {WAY_OUT}")]
    Damaged { file: String, offset: u64, found: String },
    /// The journal belongs to another cluster, node or member.
    #[error(
        "the journal belongs to another {what}: {file} says {found}, but this is {own}. Nothing was changed. \
         Start this node with a folder of its own, or remove the folder if the {found} is no longer needed"
    )]
    WrongOwner { file: String, what: &'static str, found: String, own: String },
    /// A newer version has written the journal.
    #[error(
        "the journal was written by a newer version: {file} has format {format}, and this version reads up \
         to {}. Nothing was changed. Start the newer version again, or {WAY_OUT}",
        super::FORMAT
    )]
    Newer { file: String, format: u32 },
    /// The disk is full. Acknowledged data is intact. The caller may try again once there is room.
    #[error(
        "the disk is full and has no room for {file}. Acknowledged data is intact; free some space, and \
         the node continues"
    )]
    Full { file: String },
    /// An I/O error. Acknowledged data is intact.
    #[error("{doing} {file}: {error}. Acknowledged data is intact")]
    Io {
        file: String,
        doing: &'static str,
        #[source]
        error: io::Error,
    },
    /// A sync has failed, so the content of the disk is unknown. The next save opens the journal again.
    #[error(
        "the journal cannot be written, because {since}. The node keeps trying; free some space, or replace the \
         disk"
    )]
    Poisoned { since: String },
}

impl Error {
    pub(super) fn io(file: &str, doing: &'static str, error: io::Error) -> Error {
        let file = file.to_owned();
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::Full { file },
            _ => Error::Io { file, doing, error },
        }
    }
}

/// How to recover a node whose journal is unusable.
const WAY_OUT: &str = "restore the folder from a copy that was made after this node's last start, or empty the \
                       folder that it is in and let the node join again as a new one";
