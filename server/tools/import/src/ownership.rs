//! Which keys of the target belong to the import, so that it may overwrite and delete them.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

pub enum Ownership {
    /// The target was empty or may be replaced, and has no other writers.
    All,
    /// Only the keys that the import has written. Their hashes take less memory than their names.
    Written { hashes: HashSet<u64>, hasher: RandomState },
}

impl Ownership {
    pub fn none() -> Ownership {
        Ownership::Written { hashes: HashSet::new(), hasher: RandomState::new() }
    }

    pub fn has(&self, database: u64, key: &[u8]) -> bool {
        match self {
            Ownership::All => true,
            Ownership::Written { hashes, hasher } => hashes.contains(&hasher.hash_one((database, key))),
        }
    }

    pub fn claim(&mut self, database: u64, key: &[u8]) {
        if let Ownership::Written { hashes, hasher } = self {
            hashes.insert(hasher.hash_one((database, key)));
        }
    }

    pub fn release(&mut self, database: u64, key: &[u8]) {
        if let Ownership::Written { hashes, hasher } = self {
            hashes.remove(&hasher.hash_one((database, key)));
        }
    }
}
