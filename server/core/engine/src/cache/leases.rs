//! Lease tokens, and the recent invalidations that make the result of a load out of date.

use larder_base::cache_line::OwnLine;
use larder_base::key_shape;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

/// What an invalidation covers. Each prefix may be a [shape](key_shape).
pub enum InvalidationTarget {
    Tag(Box<[u8]>),
    Prefix(Box<[u8]>),
    /// All tags that begin with this.
    TagPrefix(Box<[u8]>),
}

/// How many invalidations of prefixes are remembered. Leases from before the oldest one are refused, as they may be affected
/// by a forgotten one.
const PREFIXES_MAX: usize = 4096;

/// The same for distinct tags, of which up to twice as many are remembered. A database's log may name this many in a few
/// seconds.
const TAGS_MIN: usize = 100_000;

/// A token older than every lease, for values that were loaded before the node started.
pub const TOKEN_BEFORE_START: u64 = 1;

/// Recent invalidations. They reject values whose load started before the invalidation, as these may be out of date.
/// The order of lease tokens says which is older.
pub struct RecentInvalidations {
    last_token: OwnLine<AtomicU64>,
    /// The token of the newest invalidation. Later leases are valid without a look at the log.
    newest_token: AtomicU64,
    hasher: RandomState,
    log: Mutex<InvalidationLog>,
}

/// Each invalidation has the last lease token granted before it.
#[derive(Default)]
struct InvalidationLog {
    prefixes: VecDeque<(u64, InvalidationTarget)>,
    /// The token of the newest forgotten prefix.
    forgotten_prefix_token: u64,
    tags: InvalidatedTags,
    older_tags: InvalidatedTags,
    /// The token of the newest forgotten tag.
    forgotten_tag_token: u64,
}

impl InvalidationLog {
    fn has_tag_since(&self, token: u64, hash: u64) -> bool {
        let is_in = |known: &InvalidatedTags| known.tokens.get(&hash).is_some_and(|before| *before >= token);
        token <= self.forgotten_tag_token || is_in(&self.tags) || is_in(&self.older_tags)
    }
}

#[derive(Default)]
struct InvalidatedTags {
    /// By the hash of the tag.
    tokens: HashMap<u64, u64>,
    newest_token: u64,
}

impl RecentInvalidations {
    /// Lease tokens start from the time, so that none is reused after a restart. They are also memcached's CAS values, and
    /// stay below 2^53 until the year 2109, so that clients can keep them in a float.
    pub fn new(now_ms: u64) -> RecentInvalidations {
        RecentInvalidations {
            last_token: OwnLine(AtomicU64::new(now_ms << 11)),
            newest_token: AtomicU64::new(0),
            hasher: RandomState::new(),
            log: Mutex::default(),
        }
    }

    /// The token for a new lease.
    pub fn next_token(&self) -> u64 {
        self.last_token.fetch_add(1, Relaxed) + 1
    }

    pub fn record(&self, target: InvalidationTarget) {
        if let InvalidationTarget::Tag(tag) = &target {
            return self.record_tags(&[&**tag]);
        }
        let mut log = self.log.lock();
        if log.prefixes.len() >= PREFIXES_MAX
            && let Some((token, _)) = log.prefixes.pop_front()
        {
            log.forgotten_prefix_token = token;
        }
        log.prefixes.push_back((self.mark_newest(), target));
    }

    /// The token of an invalidation that is being recorded. The caller holds the log.
    fn mark_newest(&self) -> u64 {
        let token = self.last_token.load(Relaxed);
        self.newest_token.store(token, SeqCst);
        token
    }

    /// Like [`RecentInvalidations::record`], for several tags.
    pub fn record_tags(&self, tags: &[&[u8]]) {
        for tag in tags {
            let hash = self.hash_of_tag(tag);
            let mut guard = self.log.lock();
            let log = &mut *guard;
            if log.tags.tokens.len() >= TAGS_MIN {
                log.forgotten_tag_token = log.older_tags.newest_token;
                std::mem::swap(&mut log.tags, &mut log.older_tags);
                log.tags.tokens.clear();
            }
            log.tags.newest_token = self.mark_newest();
            log.tags.tokens.insert(hash, log.tags.newest_token);
        }
    }

    /// Whether an invalidation since this lease was granted covers the key or one of the tags.
    pub fn may_be_invalid(&self, token: u64, key: &[u8], tags: &[&[u8]]) -> bool {
        if token > self.newest_token.load(SeqCst) {
            return false;
        }
        let log = self.log.lock();
        let concerns = |target: &InvalidationTarget| match target {
            InvalidationTarget::Tag(tag) => tags.contains(&&**tag),
            InvalidationTarget::Prefix(prefix) => key_shape::covers(prefix, key),
            InvalidationTarget::TagPrefix(prefix) => tags.iter().any(|tag| key_shape::covers(prefix, tag)),
        };
        let mut since = log.prefixes.iter().rev().take_while(|(before, _)| *before >= token);
        token <= log.forgotten_prefix_token
            || tags.iter().any(|tag| log.has_tag_since(token, self.hash_of_tag(tag)))
            || since.any(|(_, target)| concerns(target))
    }

    /// What stands for a tag in [`RecentInvalidations::has_tag_since`].
    pub fn hash_of_tag(&self, tag: &[u8]) -> u64 {
        self.hasher.hash_one(tag)
    }

    /// Whether one of the tags with these hashes may have been invalidated since this lease was granted.
    pub fn has_tag_since(&self, token: u64, hashes: &[u64]) -> bool {
        if hashes.is_empty() || token > self.newest_token.load(SeqCst) {
            return false;
        }
        let log = self.log.lock();
        hashes.iter().any(|hash| log.has_tag_since(token, *hash))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_outlasts_many_invalidations_of_other_tags_but_none_that_is_forgotten() {
        let recent = RecentInvalidations::new(1);
        let token = recent.next_token();
        let record = |numbers: std::ops::Range<usize>| {
            numbers.for_each(|number| recent.record_tags(&[&number.to_le_bytes()]));
        };
        recent.record_tags(&[b"changed"]);
        record(1..2 * TAGS_MIN);
        assert!(recent.may_be_invalid(token, b"key", &[b"changed"]));
        assert!(!recent.may_be_invalid(token, b"key", &[b"other"]));
        record(0..1);
        assert!(recent.may_be_invalid(token, b"key", &[b"changed"]));
        assert!(!recent.may_be_invalid(token, b"key", &[]));
        assert!(!recent.may_be_invalid(recent.next_token(), b"key", &[b"changed"]));
    }
}
