//! The keys of a `RENAME` or `COPY` between shards. See [`crate::forwarding::Transfer`].
//!
//! The source has a **hold**, which delays writes for a while. The destination has a **watch**, which only notices them.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// How long a hold delays writes. After that, the first write ends it.
const HOLD_MS: u64 = 2000;

/// The longest wait of a copy for replicas. Then the hold of its source is renewed, and it waits again.
pub const RENEWAL_MS: u64 = 500;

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
    copy: CopyState,
    /// The reply of `CLUSTER PLACE` since the watch was last set.
    reply: Option<i64>,
}

/// What has become of the copy that a command has placed on a watched key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyState {
    /// It has placed none on this node.
    #[default]
    None,
    /// The copy was the last write.
    Intact,
    Written,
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
            if watch.copy == CopyState::Intact {
                watch.copy = CopyState::Written;
            }
        }
        false
    }

    /// Holds a key. The caller has its stripe, and has seen that nobody else holds it.
    pub fn hold(&self, key: &[u8], token: &[u8], now_ms: u64) {
        let mut keys = self.keys.lock();
        keys.holds.insert(key.into(), Hold { token: token.into(), until_ms: now_ms + HOLD_MS });
        self.has_any.store(true, Relaxed);
    }

    /// Extends the hold of a key, if no write has ended it.
    pub fn renew(&self, key: &[u8], token: &[u8], now_ms: u64) {
        if let Some(hold) = self.keys.lock().holds.get_mut(key).filter(|hold| *hold.token == *token) {
            hold.until_ms = now_ms + HOLD_MS;
        }
    }

    /// Watches a key, or starts its watch again.
    pub fn watch(&self, key: &[u8], token: &[u8], now_ms: u64) {
        let mut keys = self.keys.lock();
        let copy = keys.watch(key, token).map_or(CopyState::None, |watch| watch.copy);
        let watches = keys.watches.entry(key.into()).or_default();
        watches.retain(|watch| *watch.token != *token);
        watches.push(Watch {
            token: token.into(),
            held_until_ms: now_ms + HOLD_MS,
            is_written: false,
            copy,
            reply: None,
        });
        self.has_any.store(true, Relaxed);
    }

    /// Whether a copy may overwrite a watched key. Once the hold of its source may have lapsed, a write to the key may be a
    /// later value of that source.
    pub fn accepts_copy(&self, key: &[u8], token: &[u8], now_ms: u64) -> bool {
        self.keys.lock().watch(key, token).is_some_and(|watch| !watch.is_written || now_ms < watch.held_until_ms)
    }

    /// Records the reply of `CLUSTER PLACE`, which is 0 if it has placed nothing.
    pub fn note_reply(&self, key: &[u8], token: &[u8], reply: i64) {
        if let Some(watch) = self.keys.lock().watch(key, token) {
            watch.reply = Some(reply);
            if reply != 0 {
                watch.copy = CopyState::Intact;
            }
        }
    }

    /// The recorded reply, or -1 if there is none. `None` if the key has no such watch.
    pub fn reply(&self, key: &[u8], token: &[u8]) -> Option<i64> {
        self.keys.lock().watch(key, token).map(|watch| watch.reply.unwrap_or(-1))
    }

    pub fn copy_state(&self, key: &[u8], token: &[u8]) -> CopyState {
        self.keys.lock().watch(key, token).map_or(CopyState::None, |watch| watch.copy)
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
