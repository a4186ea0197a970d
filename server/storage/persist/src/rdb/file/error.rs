//! Errors in RDB files, with their position.

use super::super::{RdbValueError, VERSION_MAX, VERSION_VALKEY, VERSION_VALKEY_MAX};
use larder_base::quote::push_quoted;
use larder_base::user_data::UserData;
use std::fmt;

/// Longer keys are truncated in messages.
const KEY_SHOWN: usize = 64;

/// A problem with a file, and the item that has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileError {
    /// The start of the item, in bytes from the start of the file.
    pub offset: u64,
    /// The item's key, if the item is an entry and the key is complete.
    pub key: Option<Vec<u8>>,
    pub problem: FileProblem,
}

/// A problem with an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileProblem {
    /// The file is empty.
    Empty,
    /// The file does not begin like an RDB file.
    BadMagic,
    /// The format version is unknown.
    UnknownVersion { version: u16, is_valkey: bool },
    /// The file is compressed as a whole, and [`decompressed`](super::super::decompressed) does not know how.
    Compressed,
    /// The item is a command. Valkey writes these for a replica during a full resync.
    Command,
    /// The item does not exist or is not supported in this version.
    UnknownOpcode(u8),
    /// The item or its value cannot be read.
    Value(RdbValueError),
    /// The bytes were changed after they were written.
    Checksum { found: u64, computed: u64 },
    /// The file ends too early.
    Truncated { end: u64 },
}

/// The type of module values from before the release of Redis 4.0.
const MODULE: u8 = 6;

impl FileProblem {
    /// Whether the file may be intact, but has something that this version of Larder does not know.
    pub fn is_unknown(&self) -> bool {
        matches!(
            self,
            FileProblem::UnknownVersion { .. }
                | FileProblem::Compressed
                | FileProblem::Command
                | FileProblem::UnknownOpcode(_)
                | FileProblem::Value(RdbValueError::UnknownType(_))
        )
    }

    /// What an operator can do. One or more sentences.
    pub fn advice(&self) -> &'static str {
        match self {
            FileProblem::Empty => "Nothing was written. The server may have run out of disk space. Use another copy.",
            FileProblem::BadMagic => {
                "Is this the right file? An append-only file without an RDB preamble, for example, is not one."
            }
            FileProblem::UnknownVersion { .. } => {
                "With the setting `rdb-version-check relaxed`, Larder loads it unless it has unknown parts; `larder \
                 rdb check FILE` shows whether it does. Valkey also sends older formats to older replicas: attach one, \
                 and fetch the file from it with `redis-cli --rdb`."
            }
            FileProblem::Compressed => "Set `rdbcompression yes` on the server that wrote it, and save the data again.",
            FileProblem::Command => "Save the data again on the server that has it, with BGSAVE, and use the new file.",
            FileProblem::UnknownOpcode(_) | FileProblem::Value(RdbValueError::UnknownType(_)) => {
                "A newer server wrote it, or the bytes before it are damaged. Delete such keys on the original server \
                 and save again."
            }
            FileProblem::Value(_) | FileProblem::Checksum { .. } => {
                "The file was damaged after it was written. Copy it again from its source, or use an older one."
            }
            FileProblem::Truncated { .. } => {
                "It was not written or copied completely. Check whether a disk is full, then copy or save it again."
            }
        }
    }
}

impl fmt::Display for FileProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FileProblem::Empty => f.write_str("the file is empty"),
            FileProblem::BadMagic => {
                f.write_str("this is not an RDB file: it begins with neither REDIS nor VALKEY and a version")
            }
            FileProblem::UnknownVersion { version, is_valkey } => {
                let server = if *is_valkey { "Valkey" } else { "Redis" };
                write!(
                    f,
                    "format version {version} of {server} is unknown; Larder knows 1 to {VERSION_MAX} of Redis, and \
                     {VERSION_VALKEY} to {VERSION_VALKEY_MAX} of Valkey"
                )
            }
            FileProblem::Compressed => {
                f.write_str("the file is compressed as a whole, in a way that Larder does not know")
            }
            FileProblem::Command => f.write_str("a command, as Valkey writes them during a full resync of its replica"),
            FileProblem::UnknownOpcode(opcode) => write!(f, "an item with the unknown opcode {opcode}"),
            FileProblem::Value(RdbValueError::UnknownType(MODULE)) => {
                f.write_str("a module value in the format of a Redis 4.0 release candidate")
            }
            FileProblem::Value(error) => error.fmt(f),
            FileProblem::Checksum { found, computed } => {
                write!(f, "the checksum is {found:016x}, but the bytes before it have {computed:016x}")
            }
            FileProblem::Truncated { .. } => f.write_str("the file is truncated"),
        }
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.problem {
            FileProblem::Empty
            | FileProblem::BadMagic
            | FileProblem::Compressed
            | FileProblem::UnknownVersion { .. } => {
                return self.problem.fmt(f);
            }
            FileProblem::Truncated { end } if end == self.offset => {
                write!(f, "the file ends at byte {end}, where another item or the end marker is missing")?;
            }
            FileProblem::Truncated { end } => {
                write!(f, "the file ends at byte {end}, inside the item that begins at byte {}", self.offset)?;
            }
            problem => write!(f, "at byte {}: {problem}", self.offset)?,
        }
        self.key.as_ref().map_or(Ok(()), |key| write!(f, " (key {})", quoted_key(key)))
    }
}

impl std::error::Error for FileError {}

/// A key in quotes, truncated if it is long. `hide-user-data-from-log` hides it.
pub(in super::super) fn quoted_key(key: &[u8]) -> String {
    let mut text = Vec::new();
    push_quoted(&mut text, &key[..key.len().min(KEY_SHOWN)]);
    let dots = if key.len() > KEY_SHOWN { "..." } else { "" };
    UserData(String::from_utf8_lossy(&text).into_owned() + dots).to_string()
}
