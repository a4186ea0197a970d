//! Keys whose writes wait, because a `RENAME` is copying them to another shard. See [`crate::forwarding::Transfer`].

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// How long a hold delays writes. After that, the first write ends it.
const HOLD_MS: u64 = 1000;

/// How much longer a hold is kept if neither a write nor the node that has asked for it ends it.
const KEPT_MS: u64 = 10_000;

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

    /// Whether a write has to wait, because its key is held under another token. Otherwise the write ends such a hold.
    pub fn delays_write(&self, key: &[u8], token: &[u8], now_ms: u64) -> bool {
        if !self.has_any() {
            return false;
        }
        let mut holds = self.holds.lock();
        let Some(hold) = holds.get(key).filter(|hold| *hold.token != *token) else { return false };
        let is_lapsed = now_ms >= hold.until_ms;
        if is_lapsed {
            holds.remove(key);
        }
        !is_lapsed
    }

    /// Holds a key. The caller has its stripe, and has seen that nobody else holds it.
    pub fn hold(&self, key: &[u8], token: &[u8], now_ms: u64) {
        let mut holds = self.holds.lock();
        holds.insert(key.into(), Hold { token: token.into(), until_ms: now_ms + HOLD_MS });
        self.has_any.store(true, Relaxed);
    }

    /// Ends the hold of a key, if it has this token. Returns whether it has, so that no write has passed.
    pub fn release(&self, key: &[u8], token: &[u8]) -> bool {
        let mut holds = self.holds.lock();
        let is_own = holds.get(key).is_some_and(|hold| *hold.token == *token);
        if is_own {
            holds.remove(key);
            self.has_any.store(!holds.is_empty(), Relaxed);
        }
        is_own
    }

    pub fn remove_lapsed(&self, now_ms: u64) {
        if self.has_any() {
            let mut holds = self.holds.lock();
            holds.retain(|_, hold| now_ms < hold.until_ms + KEPT_MS);
            self.has_any.store(!holds.is_empty(), Relaxed);
        }
    }
}
