//! The writes to a large key that wait until the target has all its pieces.

use super::copy_tracker::DbKey;
use larder_request::words::{OwnedWords, RequestWords};
use std::collections::HashSet;

/// The most memory of the waiting writes.
const BYTES_MAX: usize = 512 << 20;

/// The memory of a write and of each of its words, beyond their bytes.
const WRITE_OVERHEAD: usize = 64;
const WORD_OVERHEAD: usize = 16;

/// A command of the replication stream.
pub struct DeferredWrite {
    pub db: usize,
    pub words: OwnedWords,
}

/// Some keys, and their writes in the order of the stream.
#[derive(Default)]
pub struct DeferredWrites {
    /// The keys that are being copied, and those that share a waiting write with them.
    pub keys: HashSet<DbKey>,
    pub writes: Vec<DeferredWrite>,
    bytes: usize,
}

impl DeferredWrites {
    /// Whether a write to these keys has to wait.
    pub fn concerns(&self, keys: &[DbKey]) -> bool {
        keys.iter().any(|key| self.keys.contains(key))
    }

    /// Whether the writes take more memory than allowed.
    pub fn is_full(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    pub fn push(&mut self, db: usize, words: RequestWords<'_>) {
        self.bytes += WRITE_OVERHEAD + words.iter().map(|word| word.len() + WORD_OVERHEAD).sum::<usize>();
        self.writes.push(DeferredWrite { db, words: OwnedWords::of(words.iter()) });
    }
}
