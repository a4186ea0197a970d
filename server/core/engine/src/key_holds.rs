//! The keys of a `RENAME` or `COPY` between shards. See [`crate::forwarding::Transfer`].
//!
//! The source has a **hold**, which delays writes for a while. The destination has a **watch**, which only notices them.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// How long a hold delays writes. After that, the first write ends it.
const HOLD_MS: u64 = 1000;

/// How much longer a hold or a watch is kept if nothing ends it.
const KEPT_MS: u64 = 10_000;

/// The held and watched keys, by name in any database.
#[derive(Default)]
pub struct KeyHolds {
    keys: Mutex<Keys>,
    has_any: AtomicBool,
}

#[derive(Default)]
struct Keys {
    holds: BTreeMap<Box<[u8]>, Hold>,
    watches: BTreeMap<Box<[u8]>, Vec<Watch>>,
}

struct Hold {
    token: Box<[u8]>,
    /// In `Clock::steady_ms`.
    until_ms: u64,
}

struct Watch {
    token: Box<[u8]>,
    /// The hold of the source begins after the watch, so it lasts at least until then.
    held_until_ms: u64,
    /// Whether others have written the key since the watch was last set.
    is_written: bool,
    /// Whether the last write of the key was this command's copy.
    has_copy: bool,
}

impl Keys {
    fn watch(&mut self, key: &[u8], token: &[u8]) -> Option<&mut Watch> {
        self.watches.get_mut(key)?.iter_mut().find(|watch| *watch.token == *token)
    }

    fn has_any(&self) -> bool {
        !self.holds.is_empty() || !self.watches.is_empty()
    }
}

impl KeyHolds {
    #[inline]
    pub fn has_any(&self) -> bool {
        self.has_any.load(Relaxed)
    }

    /// Whether a write has to wait, because its key is held under another token. Otherwise the write ends such a hold, and
    /// the key's watches notice it.
    pub fn delays_write(&self, key: &[u8], token: &[u8], now_ms: u64) -> bool {
        if !self.has_any() {
            return false;
        }
        let mut keys = self.keys.lock();
        if let Some(hold) = keys.holds.get(key).filter(|hold| *hold.token != *token) {
            if now_ms < hold.until_ms {
                return true;
            }
            keys.holds.remove(key);
        }
        for watch in keys.watches.get_mut(key).into_iter().flatten() {
            watch.is_written = true;
            watch.has_copy = false;
        }
        false
    }

    /// Holds a key. The caller has its stripe, and has seen that nobody else holds it.
    pub fn hold(&self, key: &[u8], token: &[u8], now_ms: u64) {
        let mut keys = self.keys.lock();
        keys.holds.insert(key.into(), Hold { token: token.into(), until_ms: now_ms + HOLD_MS });
        self.has_any.store(true, Relaxed);
    }

    /// Watches a key, or starts its watch again.
    pub fn watch(&self, key: &[u8], token: &[u8], now_ms: u64) {
        let mut keys = self.keys.lock();
        let watches = keys.watches.entry(key.into()).or_default();
        let has_copy = watches.iter().any(|watch| *watch.token == *token && watch.has_copy);
        watches.retain(|watch| *watch.token != *token);
        watches.push(Watch { token: token.into(), held_until_ms: now_ms + HOLD_MS, is_written: false, has_copy });
        self.has_any.store(true, Relaxed);
    }

    /// Whether a copy may overwrite a watched key. Once the hold of its source may have lapsed, a write to the key may be a
    /// later value of that source.
    pub fn accepts_copy(&self, key: &[u8], token: &[u8], now_ms: u64) -> bool {
        self.keys.lock().watch(key, token).is_some_and(|watch| !watch.is_written || now_ms < watch.held_until_ms)
    }

    pub fn note_copy(&self, key: &[u8], token: &[u8]) {
        if let Some(watch) = self.keys.lock().watch(key, token) {
            watch.has_copy = true;
        }
    }

    /// Whether the last write of a watched key was the copy with this token.
    pub fn has_copy(&self, key: &[u8], token: &[u8]) -> bool {
        self.keys.lock().watch(key, token).is_some_and(|watch| watch.has_copy)
    }

    /// Ends the hold or the watch of a key that has this token. Returns whether it was a hold, so that no write has passed.
    pub fn release(&self, key: &[u8], token: &[u8]) -> bool {
        let mut keys = self.keys.lock();
        let was_held = keys.holds.get(key).is_some_and(|hold| *hold.token == *token);
        if was_held {
            keys.holds.remove(key);
        }
        if let Some(watches) = keys.watches.get_mut(key) {
            watches.retain(|watch| *watch.token != *token);
            if watches.is_empty() {
                keys.watches.remove(key);
            }
        }
        self.has_any.store(keys.has_any(), Relaxed);
        was_held
    }

    pub fn remove_lapsed(&self, now_ms: u64) {
        if self.has_any() {
            let mut keys = self.keys.lock();
            keys.holds.retain(|_, hold| now_ms < hold.until_ms + KEPT_MS);
            keys.watches.retain(|_, watches| {
                watches.retain(|watch| now_ms < watch.held_until_ms + KEPT_MS);
                !watches.is_empty()
            });
            self.has_any.store(keys.has_any(), Relaxed);
        }
    }
}
