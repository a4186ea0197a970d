//! The state of client tracking. `operations::tracking` sends the invalidation messages.

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64};

/// The options of `CLIENT TRACKING`.
#[derive(Clone, Debug, Default)]
pub struct TrackingOptions {
    /// Track keys only after `CLIENT CACHING YES`.
    pub opt_in: bool,
    /// Do not track keys after `CLIENT CACHING NO`.
    pub opt_out: bool,
    /// The choice of `CLIENT CACHING` for the next command.
    pub caching: Option<bool>,
    /// The prefixes of broadcasting mode. An empty one matches all keys.
    pub prefixes: Vec<Box<[u8]>>,
    /// Whether the connection takes the cluster for one server, so that other nodes track keys for it, too.
    pub is_relayed: bool,
}

impl TrackingOptions {
    /// Whether to track the keys of a reading command. This does not apply to broadcasting mode.
    pub fn tracks_reads(&self) -> bool {
        if self.opt_in { self.caching == Some(true) } else { !(self.opt_out && self.caching == Some(false)) }
    }
}

/// The tracking state of a connection that other workers need.
#[derive(Default)]
pub struct TrackingState {
    modes: AtomicU8,
    /// The connection that gets the messages instead; 0 for none.
    redirect: AtomicU64,
    /// The number of its [relay](crate::relays); 0 for none.
    relay: AtomicU32,
}

/// Bits of `modes`.
const ON: u8 = 1;
const BROADCAST: u8 = 1 << 1;
const NO_LOOP: u8 = 1 << 2;
/// The connection that should get the messages is gone.
const BROKEN: u8 = 1 << 3;

impl TrackingState {
    fn has(&self, mode: u8) -> bool {
        self.modes.load(Relaxed) & mode != 0
    }

    pub fn is_on(&self) -> bool {
        self.has(ON)
    }

    pub fn is_broadcast(&self) -> bool {
        self.has(BROADCAST)
    }

    pub fn is_no_loop(&self) -> bool {
        self.has(NO_LOOP)
    }

    pub fn is_broken(&self) -> bool {
        self.has(BROKEN)
    }

    /// The connection that gets the messages instead; 0 for none.
    pub fn redirect(&self) -> u64 {
        self.redirect.load(Relaxed)
    }

    /// The number of its relay; 0 for none.
    pub fn relay(&self) -> u32 {
        self.relay.load(Relaxed)
    }

    /// Sets that number, and returns the previous one.
    pub fn set_relay(&self, number: u32) -> u32 {
        self.relay.swap(number, Relaxed)
    }

    /// Turns tracking on.
    pub fn turn_on(&self, is_broadcast: bool, is_no_loop: bool, redirect: u64) {
        let broadcast = if is_broadcast { BROADCAST } else { 0 };
        let no_loop = if is_no_loop { NO_LOOP } else { 0 };
        self.redirect.store(redirect, Relaxed);
        self.modes.store(ON | broadcast | no_loop, Relaxed);
    }

    /// Records that the connection that should get the messages is gone.
    pub fn mark_broken(&self) {
        self.modes.fetch_or(BROKEN, Relaxed);
    }

    pub fn turn_off(&self) {
        self.modes.store(0, Relaxed);
        self.redirect.store(0, Relaxed);
    }
}

/// The prefixes of all connections in broadcasting mode.
#[derive(Default)]
pub struct BroadcastPrefixes {
    all: RwLock<Vec<(Box<[u8]>, u64)>>,
    /// Spares each write the lock, which all workers would share. It changes under that lock.
    has_any: AtomicBool,
}

impl BroadcastPrefixes {
    pub fn add(&self, prefix: &[u8], client: u64) {
        let mut all = self.all.write();
        all.push((prefix.into(), client));
        self.has_any.store(true, SeqCst);
    }

    pub fn remove(&self, client: u64) {
        let mut all = self.all.write();
        all.retain(|(_, other)| *other != client);
        self.has_any.store(!all.is_empty(), SeqCst);
    }

    pub fn is_empty(&self) -> bool {
        !self.has_any.load(SeqCst)
    }

    /// The number of different prefixes.
    pub fn len(&self) -> usize {
        let mut prefixes: Vec<Box<[u8]>> = self.all.read().iter().map(|(prefix, _)| prefix.clone()).collect();
        prefixes.sort_unstable();
        prefixes.dedup();
        prefixes.len()
    }

    /// Each prefix with the id of its connection.
    pub fn all(&self) -> RwLockReadGuard<'_, Vec<(Box<[u8]>, u64)>> {
        self.all.read()
    }

    pub fn matches(&self, key: &[u8]) -> bool {
        !self.is_empty() && self.all.read().iter().any(|(prefix, _)| key.starts_with(prefix))
    }
}

/// The tracked keys with a soft TTL, each with the time at which its value becomes stale.
#[derive(Default)]
pub struct SoftExpiries(Mutex<BTreeSet<(u64, Box<[u8]>)>>);

impl SoftExpiries {
    /// Adds a key. Beyond `keys_max` keys, removes and returns the one that becomes stale first. 0 is no limit.
    pub fn add(&self, stale_at_ms: u64, key: &[u8], keys_max: usize) -> Option<Box<[u8]>> {
        let mut expiries = self.0.lock();
        expiries.insert((stale_at_ms, key.into()));
        let surplus = if keys_max > 0 && expiries.len() > keys_max { expiries.pop_first() } else { None };
        surplus.map(|(_, key)| key)
    }

    /// Whether no key waits to become stale.
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Removes and returns the keys whose values have become stale.
    pub fn take_due(&self, now_ms: u64) -> BTreeSet<(u64, Box<[u8]>)> {
        let mut expiries = self.0.lock();
        if expiries.first().is_none_or(|(at, _)| *at > now_ms) {
            return BTreeSet::new();
        }
        let later = expiries.split_off(&(now_ms + 1, Box::default()));
        std::mem::replace(&mut *expiries, later)
    }
}
