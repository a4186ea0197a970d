//! What an import tells its operator, while it runs and at the end.

use crate::ImportError;
use larder_base::memory::rounded;
use larder_process::interruptions::Interruptions;
use std::collections::BTreeMap;
use std::time::Duration;

/// The most keys with problems that are remembered. Further ones are only counted.
const NAMED_MAX: usize = 10_000;

/// The bytes of their names.
const NAMED_BYTES_MAX: usize = 8 << 20;

/// The person or script that runs the import.
pub trait Operator {
    fn notify(&mut self, event: Event<'_>);

    fn interruptions(&self) -> &Interruptions;

    /// Takes the input since the last call, without waiting.
    fn take_input(&mut self) -> OperatorInput;

    /// Whether no line will ever come. Lines that have come are dropped, since they answer no question.
    fn has_lost_input(&mut self) -> bool;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorInput {
    None,
    Line,
    /// No line will ever come.
    Closed,
}

#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    Progress(Progress),
    /// A sentence without a full stop.
    Warning(&'a str),
    NotCopied {
        database: u64,
        key: &'a [u8],
        problem: &'a KeyProblem,
    },
    /// All keys are copied, and the import follows the changes.
    Following,
    /// All keys are compared. This many differ.
    Verified(u64),
    /// A cutover waits for a line of input. If the source cannot be paused, the operator has to stop the writers first.
    Ready {
        can_pause: bool,
    },
    /// The target is equal to the source, whose writes have been paused for this long. The pause lasts until a line of input.
    Switch(Duration),
    /// The clients have this much time left to switch.
    Switching(Duration),
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The keys of the source that the running scan has passed, and all of them.
    pub scan: Option<(u64, u64)>,
    /// Whether that scan compares instead of copying.
    pub is_comparing: bool,
    pub copied: u64,
    /// Changed keys that are not copied yet.
    pub waiting: u64,
    /// The age of the oldest of these changes.
    pub lag: Duration,
}

/// Why a key was not copied, or how it differs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyProblem {
    #[error("{0}")]
    Refused(String),
    #[error("it is large, and changes while it is read; --cutover copies it during the pause")]
    Busy,
    #[error("it breaks the connection to {0}. Check proto-max-bulk-len and the limits for clients' buffers there")]
    BreaksConnection(String),
    #[error(
        "it can only be read whole, and takes {} while the source has {} free. Raise the source's maxmemory",
        rounded(*.bytes), rounded(*.room)
    )]
    NoRoom { bytes: u64, room: u64 },
    #[error("the target has another value under this name; --replace would overwrite it")]
    Taken,
    #[error("the source has deleted it, but the target had it before the import, and keeps it")]
    Kept,
    #[error("memcached's text protocol cannot name a key of over 186 bytes with spaces or control characters")]
    Unnameable,
    #[error("the target lacks it")]
    Missing,
    #[error("the source lacks it")]
    Extra,
    #[error("the values differ")]
    Value,
    #[error("the TTLs differ")]
    Expiry,
    #[error("the tags or flags differ")]
    Labels,
    #[error("it was written on the source during the pause")]
    WriteInPause,
    #[error("it was written on the source after the pause")]
    LateWrite,
}

/// Keys with problems, in bounded memory.
#[derive(Debug, Default)]
pub struct KeyProblems {
    /// By key and database.
    pub named: BTreeMap<(Vec<u8>, u64), KeyProblem>,
    named_bytes: usize,
    unnamed: u64,
}

impl KeyProblems {
    pub fn count(&self) -> u64 {
        self.named.len() as u64 + self.unnamed
    }

    /// Returns whether the key had no problem before.
    pub(crate) fn add(&mut self, database: u64, key: &[u8], problem: KeyProblem) -> bool {
        let is_new = !self.remove(database, key);
        if self.named.len() < NAMED_MAX && self.named_bytes < NAMED_BYTES_MAX {
            self.named_bytes += key.len();
            self.named.insert((key.to_vec(), database), problem);
        } else {
            self.unnamed += 1;
        }
        is_new
    }

    pub(crate) fn remove(&mut self, database: u64, key: &[u8]) -> bool {
        let was_there = !self.named.is_empty() && self.named.remove(&(key.to_vec(), database)).is_some();
        self.named_bytes -= if was_there { key.len() } else { 0 };
        was_there
    }

    pub(crate) fn get(&self, database: u64, key: &[u8]) -> Option<&KeyProblem> {
        if self.named.is_empty() { None } else { self.named.get(&(key.to_vec(), database)) }
    }
}

/// What an import has done.
#[derive(Debug, Default)]
pub struct Report {
    /// Values that were written. A key counts once for each copy.
    pub copied: u64,
    pub bytes: u64,
    pub deleted: u64,
    pub compared: u64,
    /// Keys of memcached that several servers have. Nobody knows which value is current.
    pub ambiguous: u64,
    pub libraries: usize,
    pub has_different_functions: bool,
    /// Keys that the target has evicted: during the import, or since its start if it is only compared.
    pub evicted: u64,
    pub not_copied: KeyProblems,
    pub differences: KeyProblems,
    /// From the start of the pause until clients could switch.
    pub pause: Option<Duration>,
    pub(crate) has_written: bool,
}

impl Report {
    /// Fails unless the target has everything that was copied or compared.
    pub(crate) fn verdict(&self) -> Result<(), ImportError> {
        match (self.not_copied.count(), self.differences.count()) {
            _ if self.has_written && self.evicted > 0 => Err(ImportError::Evicted(self.evicted)),
            (keys @ 1.., _) => Err(ImportError::NotCopied(keys)),
            (_, keys @ 1..) => Err(ImportError::Different(keys)),
            _ if self.has_different_functions => Err(ImportError::DifferentFunctions),
            _ => Ok(()),
        }
    }
}
