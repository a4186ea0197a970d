//! Holds back a `DEL` under `sites invalidate` that may begin the fill of a collection.
//!
//! ```text
//! LRANGE k: empty      DEL k      RPUSH k a b      a fill: nothing crosses
//! LRANGE k: empty      DEL k      ...              after a moment, the deletion crosses
//! ```
//!
//! The deletion has its number at once. So if the node stops or gives the slot away first, the other sites see it as lost.

use larder_sites::{KeyName, OwnedKey};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// For how long a deletion waits for the same connection to write the key.
const WAIT_MS: u64 = 100;

/// A key that no site has. Its invalidation only delivers the number of a deletion that was cancelled.
pub const NO_KEY: KeyName<'static> = KeyName { db: u16::MAX, name: b"" };

struct HeldDeletion {
    client: Option<u64>,
    was_missing: bool,
    due_ms: u64,
}

#[derive(Default)]
pub struct HeldDeletions(Mutex<BTreeMap<OwnedKey, HeldDeletion>>);

impl HeldDeletions {
    /// Returns `false` if the key has one already. That may be a writer's, so the caller lets the deletion cross.
    pub fn hold(&self, key: KeyName<'_>, client: Option<u64>, was_missing: bool, now_ms: u64) -> bool {
        let mut held = self.0.lock();
        let key = OwnedKey::of(key);
        let is_first = held.remove(&key).is_none();
        if is_first {
            held.insert(key, HeldDeletion { client, was_missing, due_ms: now_ms + WAIT_MS });
        }
        is_first
    }

    /// If this client's deletion of a key still waits: whether the key was missing before.
    pub fn was_missing(&self, key: KeyName<'_>, client: Option<u64>, now_ms: u64) -> Option<bool> {
        let held = self.0.lock();
        let deletion = held.get(&OwnedKey::of(key))?;
        (deletion.client == client && now_ms < deletion.due_ms).then_some(deletion.was_missing)
    }

    pub fn cancel(&self, key: KeyName<'_>) {
        self.0.lock().remove(&OwnedKey::of(key));
    }

    /// A client that reads the key after deleting it has changed the row, and begins a new load.
    pub fn note_read(&self, key: KeyName<'_>, client: Option<u64>) {
        if let Some(deletion) = self.0.lock().get_mut(&OwnedKey::of(key))
            && deletion.client == client
        {
            deletion.due_ms = 0;
        }
    }

    /// Removes the deletions that have waited in vain, or all.
    pub fn take_due(&self, now_ms: u64, takes_all: bool) -> Vec<OwnedKey> {
        // A clock that was set back would make them wait for long.
        let waiting = now_ms + 1..now_ms + 2 * WAIT_MS;
        let mut held = self.0.lock();
        held.extract_if(.., |_, held| takes_all || !waiting.contains(&held.due_ms)).map(|(key, _)| key).collect()
    }
}
