//! Signs that a rule covers keys that are no cached data. They lead to a warning, and change no reply.

use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

/// A use of keys that does not go with waits, stale values or shorter TTLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyUse {
    Lock,
    Counter,
    Session,
    /// A load that ends with `NX`, under a rule with fields that such a write is exempt from.
    ConditionalFill,
}

impl KeyUse {
    const ALL: [KeyUse; 4] = [KeyUse::Lock, KeyUse::Counter, KeyUse::Session, KeyUse::ConditionalFill];

    /// What was seen, and what to do about it.
    pub fn warning(self) -> &'static str {
        match self {
            KeyUse::Lock => {
                "Keys of this rule are used as locks: they are set with NX, without a read before. Reading a free lock may \
                 wait. Choose a prefix that leaves them out."
            }
            KeyUse::Counter => {
                "Keys of this rule are used as counters. One that is reset with SET counts as cached data until its next \
                 increment. Choose a prefix that leaves them out."
            }
            KeyUse::Session => {
                "Keys of this rule hold sessions. The rule may end a session early, or serve an expired one. \
                 Choose a prefix that leaves them out."
            }
            KeyUse::ConditionalFill => {
                "Keys of this rule are filled with NX, which keeps its TTL: ttl-jitter, soft-ttl and early-refresh leave \
                 them alone. Protect them with stale-while-revalidate."
            }
        }
    }
}

/// The uses that were seen since a rule last changed.
#[derive(Debug, Default)]
pub struct KeyUses(AtomicU8);

impl KeyUses {
    /// Returns whether the use is new.
    pub fn note(&self, seen: KeyUse) -> bool {
        let bit = 1 << seen as u8;
        self.0.load(Relaxed) & bit == 0 && self.0.fetch_or(bit, Relaxed) & bit == 0
    }

    pub fn clear(&self) {
        self.0.store(0, Relaxed);
    }

    pub fn warnings(&self) -> impl Iterator<Item = &'static str> + use<> {
        let bits = self.0.load(Relaxed);
        KeyUse::ALL.into_iter().filter(move |seen| bits & 1 << *seen as u8 != 0).map(KeyUse::warning)
    }
}
