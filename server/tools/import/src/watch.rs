//! Learns which keys change, by `CLIENT TRACKING ON BCAST` on each primary.
//!
//! A thread for each node reads the messages, since the node would otherwise have to buffer them. Its pings reveal a dead
//! connection, and tell up to when the messages are complete. A node may send the messages for a write right after the
//! reply to a later ping, so it takes two pings to be sure.

use crate::ImportError;
use crate::link;
use crate::side::{Side, all_slots};
use larder_remote::NodeConnection;
use larder_wire::connection::Connection;
use larder_wire::resp::Reply;
use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The memory for changed keys. Beyond it, they are replaced by a scan.
const KEYS_BYTES_MAX: usize = 32 << 20;

/// The memory of a key, beside its bytes.
const KEY_OVERHEAD: usize = 64;

const PING_PAUSE: Duration = Duration::from_millis(5);

/// The changes of one side.
#[derive(Default)]
pub struct Watch {
    shared: Arc<Shared>,
    /// The nodes that should have a reader.
    nodes: BTreeSet<String>,
    last_reader: u64,
}

#[derive(Default)]
struct Shared {
    state: Mutex<WatchState>,
    has_advanced: Condvar,
}

/// What a side has reported.
#[derive(Default)]
pub struct Changes {
    pub keys: HashSet<Vec<u8>>,
    /// When the first of the keys was reported.
    pub since: Option<Instant>,
    /// The nodes that have invalidated all keys, and how often. That is their message for a flush of any database.
    pub flushes: BTreeMap<String, u64>,
}

#[derive(Default)]
struct WatchState {
    changes: Changes,
    bytes: usize,
    has_overflowed: bool,
    /// All names in all messages.
    reported: u64,
    /// For each running reader, its number and the time up to which it has all changes.
    readers: BTreeMap<String, (u64, Instant)>,
}

impl WatchState {
    fn add(&mut self, key: &[u8]) {
        self.reported += 1;
        if self.bytes > KEYS_BYTES_MAX {
            self.take();
            self.has_overflowed = true;
        }
        if !self.has_overflowed && !self.changes.keys.contains(key) {
            self.changes.since.get_or_insert_with(Instant::now);
            self.bytes += key.len() + KEY_OVERHEAD;
            self.changes.keys.insert(key.to_vec());
        }
    }

    fn take(&mut self) -> Changes {
        self.bytes = 0;
        std::mem::take(&mut self.changes)
    }
}

impl Watch {
    /// `None` if the side refuses tracking.
    pub fn start(side: &mut Side) -> Result<Option<Watch>, ImportError> {
        let mut watch = Watch::default();
        Ok(link::optional(watch.cover(side))?.map(|_| watch))
    }

    /// Starts a reader for each primary that has none. Tells the side which slots may have changed without a message.
    /// Returns whether there were too many changes to remember.
    pub fn cover(&mut self, side: &mut Side) -> Result<bool, ImportError> {
        self.nodes = side.primaries.keys().cloned().collect();
        self.shared.state.lock().readers.retain(|address, _| self.nodes.contains(address));
        for address in &self.nodes {
            if self.shared.state.lock().readers.contains_key(address) {
                continue;
            }
            let mut link = side.nodes.endpoint.connect_to(address)?;
            link.call(&["HELLO", "3"])?;
            let started = Instant::now();
            link.call(&["CLIENT", "TRACKING", "ON", "BCAST"])?;
            side.doubt(address);
            self.last_reader += 1;
            let reader = Reader { link, number: self.last_reader, shared: self.shared.clone() };
            self.shared.state.lock().readers.insert(address.clone(), (reader.number, started));
            let thread = std::thread::Builder::new().name("larder-watch".into());
            thread.spawn(move || reader.run()).map_err(ImportError::Thread)?;
        }
        let mut state = self.shared.state.lock();
        if state.has_overflowed {
            side.doubtful = all_slots();
        }
        Ok(std::mem::take(&mut state.has_overflowed))
    }

    /// Waits until all changes up to now are reported.
    pub fn catch_up(&self) -> Result<(), ImportError> {
        let now = Instant::now();
        let mut state = self.shared.state.lock();
        for address in &self.nodes {
            loop {
                match state.readers.get(address) {
                    Some((_, complete)) if *complete >= now => break,
                    Some(_) => self.shared.has_advanced.wait(&mut state),
                    None => {
                        let reason = "the connection for its changes was lost".to_owned();
                        return Err(ImportError::Unavailable { address: address.clone(), reason });
                    }
                }
            }
        }
        Ok(())
    }

    pub fn take(&self) -> Changes {
        self.shared.state.lock().take()
    }

    /// Whether a key may have been written since the last [`Watch::take`].
    pub fn contains(&self, key: &[u8]) -> bool {
        let state = self.shared.state.lock();
        state.changes.keys.contains(key) || state.has_overflowed
    }

    /// Whether a database was flushed since then.
    pub fn has_flushes(&self) -> bool {
        !self.shared.state.lock().changes.flushes.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.backlog().0 == 0 && !self.contains(b"") && !self.has_flushes()
    }

    /// The number of changed keys, and the time of the first change.
    pub fn backlog(&self) -> (usize, Option<Instant>) {
        let state = self.shared.state.lock();
        (state.changes.keys.len(), state.changes.since)
    }

    /// The number of changes since the start.
    pub fn reported(&self) -> u64 {
        self.shared.state.lock().reported
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.shared.state.lock().readers.clear();
    }
}

/// Runs until its connection fails, or its entry in [`WatchState::readers`] is removed.
struct Reader {
    link: NodeConnection,
    number: u64,
    shared: Arc<Shared>,
}

impl Reader {
    fn run(mut self) {
        let mut previous = None;
        loop {
            let sent = Instant::now();
            let is_up = self.ping().is_ok();
            let mut state = self.shared.state.lock();
            let Some((_, complete)) = state.readers.get_mut(&self.link.address).filter(|entry| entry.0 == self.number)
            else {
                return;
            };
            if is_up {
                *complete = previous.replace(sent).unwrap_or(*complete);
            } else {
                state.readers.remove(&self.link.address);
            }
            drop(state);
            self.shared.has_advanced.notify_all();
            std::thread::sleep(PING_PAUSE);
        }
    }

    /// Any reply will do, even an error.
    fn ping(&mut self) -> Result<(), ImportError> {
        self.link.io(|connection| connection.send(&["PING"]))?;
        while let Reply::Push(message) = self.link.io(Connection::receive)? {
            let [kind, keys] = &message[..] else { continue };
            if kind.as_bytes() != Some(b"invalidate") {
                continue;
            }
            let mut state = self.shared.state.lock();
            match keys.as_slice() {
                Some(keys) => keys.iter().filter_map(Reply::as_bytes).for_each(|key| state.add(key)),
                None => *state.changes.flushes.entry(self.link.address.clone()).or_default() += 1,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_changes_merge_and_too_many_overflow() {
        let mut state = WatchState::default();
        let key = |number: usize| format!("{number:01000}").into_bytes();
        (0..100_000).for_each(|number| state.add(&key(number % 10)));
        assert_eq!((state.changes.keys.len(), state.has_overflowed), (10, false));
        (0..100_000).for_each(|number| state.add(&key(number)));
        assert_eq!((state.changes.keys.len(), state.has_overflowed), (0, true));
    }
}
