//! Keys whose writes wait, because a `RENAME` is copying them to another shard. See [`crate::forwarding::Transfer`].

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// How long a hold lasts if the node that has asked for it does not end it.
const HOLD_MS: u64 = 1000;

/// The held keys, by name in any database.
#[derive(Default)]
pub struct KeyHolds {
    holds: Mutex<BTreeMap<Box<[u8]>, Hold>>,
    has_any: AtomicBool,
}

struct Hold {
    token: Box<[u8]>,
    /// In `Clock::steady_ms`.
    until_ms: u64,
}

impl KeyHolds {
    #[inline]
    pub fn has_any(&self) -> bool {
        self.has_any.load(Relaxed)
    }

    /// Whether a key is held under another token than this one.
    pub fn is_held(&self, key: &[u8], token: &[u8], now_ms: u64) -> bool {
        self.has_any() && self.holds.lock().get(key).is_some_and(|hold| *hold.token != *token && now_ms < hold.until_ms)
    }

    /// Holds a key. The caller has its stripe, and has seen that nobody else holds it.
    pub fn hold(&self, key: &[u8], token: &[u8], now_ms: u64) {
        let mut holds = self.holds.lock();
        holds.insert(key.into(), Hold { token: token.into(), until_ms: now_ms + HOLD_MS });
        self.has_any.store(true, Relaxed);
    }

    /// Ends the hold of a key, if it has this token. Returns whether it has lasted until now.
    pub fn release(&self, key: &[u8], token: &[u8], now_ms: u64) -> bool {
        let mut holds = self.holds.lock();
        let Some(hold) = holds.get(key).filter(|hold| *hold.token == *token) else { return false };
        let has_lasted = now_ms < hold.until_ms;
        holds.remove(key);
        self.has_any.store(!holds.is_empty(), Relaxed);
        has_lasted
    }

    pub fn remove_lapsed(&self, now_ms: u64) {
        if self.has_any() {
            let mut holds = self.holds.lock();
            holds.retain(|_, hold| now_ms < hold.until_ms);
            self.has_any.store(!holds.is_empty(), Relaxed);
        }
    }
}
