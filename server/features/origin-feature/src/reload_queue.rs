//! The cached keys that changes at an origin have made outdated, and that are served until a load has replaced them.
//!
//! Each key keeps the number of its oldest such change, which does not count as applied before then. A key has one load at a
//! time: if it changes again meanwhile, that load is not stored, and the key returns to the end of the queue.

use std::collections::{BTreeMap, HashMap, VecDeque};

/// The most keys that wait or are being loaded.
const KEYS_MAX: usize = 10_000;

/// A key with its database.
pub type ReloadKey = (usize, Box<[u8]>);

struct Reload {
    number: u64,
    since_ms: u64,
}

/// The reloads of one origin. Times are in `Clock::steady_ms`.
#[derive(Default)]
pub struct ReloadQueue {
    all: HashMap<ReloadKey, Reload>,
    waiting: VecDeque<ReloadKey>,
    /// By the token of the load.
    running: HashMap<u64, ReloadKey>,
    /// How many keys each change has.
    counts: BTreeMap<u64, usize>,
}

impl ReloadQueue {
    /// How many more keys fit.
    pub fn room(&self) -> usize {
        KEYS_MAX - self.all.len()
    }

    /// How many keys are being loaded.
    pub fn running(&self) -> usize {
        self.running.len()
    }

    pub fn is_running(&self, token: u64) -> bool {
        self.running.contains_key(&token)
    }

    /// The number of the oldest change that has a key here.
    pub fn first_number(&self) -> Option<u64> {
        self.counts.keys().next().copied()
    }

    /// Adds a key for the change with this number. Returns whether there was room. The caller ends the lease of the key.
    pub fn add(&mut self, key: ReloadKey, number: u64, now_ms: u64) -> bool {
        let reload = match self.remove(&key) {
            Some(known) => Reload { number: known.number.min(number), ..known },
            None if self.room() == 0 => return false,
            None => {
                self.waiting.push_back(key.clone());
                Reload { number, since_ms: now_ms }
            }
        };
        *self.counts.entry(reload.number).or_default() += 1;
        self.all.insert(key, reload);
        true
    }

    /// The first key that waits, and since when it is outdated.
    pub fn first_waiting(&self) -> Option<(ReloadKey, u64)> {
        let key = self.waiting.front()?;
        Some((key.clone(), self.all.get(key)?.since_ms))
    }

    /// Notes that the first key that waits has a load with this token, or needs none.
    pub fn begin(&mut self, token: Option<u64>) {
        let Some(key) = self.waiting.pop_front() else { return };
        if let Some(token) = token {
            self.running.insert(token, key);
        } else {
            self.remove(&key);
        }
    }

    /// Notes the end of a load. Unless it `is_settled`, the outdated value may still be fresh, and the key waits again.
    pub fn end(&mut self, token: u64, is_settled: bool) {
        let Some(key) = self.running.remove(&token) else { return };
        if is_settled {
            self.remove(&key);
        } else {
            self.waiting.push_back(key);
        }
    }

    fn remove(&mut self, key: &ReloadKey) -> Option<Reload> {
        let reload = self.all.remove(key)?;
        match self.counts.get_mut(&reload.number) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.counts.remove(&reload.number),
        }
        Some(reload)
    }
}
