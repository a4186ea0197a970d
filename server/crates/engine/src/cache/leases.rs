//! Lease tokens, and the recent invalidations that make the result of a load out of date.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// What an invalidation covers.
pub enum InvalidationTarget {
    Tag(Box<[u8]>),
    Prefix(Box<[u8]>),
}

/// How many invalidations are remembered. Leases from before the oldest one are refused, as they may be affected by a
/// forgotten one.
const INVALIDATIONS_MAX: usize = 4096;

/// A token older than every lease, for values that were loaded before the node started.
pub const TOKEN_BEFORE_START: u64 = 1;

/// Recent invalidations. They reject values whose load started before the invalidation, as these may be out of date.
/// The order of lease tokens says which is older.
pub struct RecentInvalidations {
    last_token: AtomicU64,
    log: Mutex<InvalidationLog>,
}

#[derive(Default)]
struct InvalidationLog {
    /// Each with the last lease token granted before it.
    entries: VecDeque<(u64, InvalidationTarget)>,
    /// The last lease token granted before the newest forgotten invalidation.
    forgotten_token: u64,
}

impl RecentInvalidations {
    /// Lease tokens start from the time, so that none is reused after a restart.
    pub fn new(now_ms: u64) -> RecentInvalidations {
        RecentInvalidations { last_token: AtomicU64::new(now_ms << 16), log: Mutex::default() }
    }

    /// The token for a new lease.
    pub fn next_token(&self) -> u64 {
        self.last_token.fetch_add(1, Relaxed) + 1
    }

    pub fn record(&self, target: InvalidationTarget) {
        let mut log = self.log.lock();
        if log.entries.len() >= INVALIDATIONS_MAX
            && let Some((token, _)) = log.entries.pop_front()
        {
            log.forgotten_token = token;
        }
        log.entries.push_back((self.last_token.load(Relaxed), target));
    }

    /// Whether an invalidation since this lease was granted covers the key or one of the tags.
    pub fn may_be_invalid(&self, token: u64, key: &[u8], tags: &[&[u8]]) -> bool {
        let log = self.log.lock();
        let concerns = |target: &InvalidationTarget| match target {
            InvalidationTarget::Tag(tag) => tags.contains(&&**tag),
            InvalidationTarget::Prefix(prefix) => key.starts_with(prefix),
        };
        let since = log.entries.iter().rev().take_while(|(before, _)| *before >= token);
        token <= log.forgotten_token || since.into_iter().any(|(_, target)| concerns(target))
    }
}
