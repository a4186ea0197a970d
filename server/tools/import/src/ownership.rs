//! Which keys of the target belong to the import, so that it may overwrite and delete them.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

pub enum Ownership {
    /// The target was empty or may be replaced, and has no other writers.
    All,
    /// Only the keys that the import has written. Their hashes take less memory than their names. The target has had the
    /// `shared` ones before, with the source's value; they stay its own.
    Written { owned: HashSet<u64>, shared: HashSet<u64>, hasher: RandomState },
}

impl Ownership {
    pub fn none() -> Ownership {
        Ownership::Written { owned: HashSet::new(), shared: HashSet::new(), hasher: RandomState::new() }
    }

    pub fn has(&self, database: u64, key: &[u8]) -> bool {
        match self {
            Ownership::All => true,
            Ownership::Written { owned, hasher, .. } => owned.contains(&hasher.hash_one((database, key))),
        }
    }

    pub fn is_shared(&self, database: u64, key: &[u8]) -> bool {
        matches!(self, Ownership::Written { shared, hasher, .. } if shared.contains(&hasher.hash_one((database, key))))
    }

    pub fn has_shared(&self) -> bool {
        matches!(self, Ownership::Written { shared, .. } if !shared.is_empty())
    }

    /// Whether a key of the target should equal the source's.
    pub fn concerns(&self, database: u64, key: &[u8]) -> bool {
        self.has(database, key) || self.is_shared(database, key)
    }

    pub fn claim(&mut self, database: u64, key: &[u8]) {
        if let Ownership::Written { owned, hasher, .. } = self {
            owned.insert(hasher.hash_one((database, key)));
        }
    }

    pub fn share(&mut self, database: u64, key: &[u8]) {
        if let Ownership::Written { shared, hasher, .. } = self {
            shared.insert(hasher.hash_one((database, key)));
        }
    }

    pub fn release(&mut self, database: u64, key: &[u8]) {
        if let Ownership::Written { owned, shared, hasher } = self {
            let hash = hasher.hash_one((database, key));
            owned.remove(&hash);
            shared.remove(&hash);
        }
    }
}
