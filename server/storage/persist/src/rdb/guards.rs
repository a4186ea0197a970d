//! Recognizes the guards in a file. A guard is stored as one Bloom filter for each slot, which clients do not see as keys.

use super::RdbValue;
use super::file::RdbEntry;
use larder_types::bloom::HashScheme;
use larder_types::object::Object;
use std::collections::BTreeSet;

/// The flags of a filter that may lack keys, and therefore denies none. They are the flags that memcached clients give to
/// strings, so files, replicas and slot moves carry them.
pub const INCOMPLETE_FILTER: u32 = 1;

impl RdbEntry {
    /// The name of the guard, if this is one of its filters. These are named `guard:{tag}`.
    pub fn guard(&self) -> Option<&[u8]> {
        let RdbValue::Object(Object::Bloom(bloom)) = &self.value else { return None };
        if bloom.hash_scheme() != HashScheme::Independent || self.expiry_ms.is_some() {
            return None;
        }
        let len = self.key.windows(2).rposition(|pair| pair == b":{").unwrap_or(self.key.len());
        Some(&self.key[..len])
    }
}

/// The guards that entries belong to.
#[derive(Debug, Default)]
pub struct GuardSet(BTreeSet<(u64, Vec<u8>)>);

impl GuardSet {
    /// Adds the guard of an entry. Returns `false` if the entry is an ordinary key.
    pub fn add(&mut self, entry: &RdbEntry) -> bool {
        let Some(name) = entry.guard() else { return false };
        self.0.insert((entry.database, name.to_vec()));
        true
    }

    /// The number of guards. A name counts once for each database that has it.
    pub fn count(&self) -> u64 {
        self.0.len() as u64
    }
}
