//! Values that only this process has: those loaded during an outage, and all of a cache without a server.

use super::entry::EncodedEntry;
use super::removals::Removal;
use crate::resp::Bytes;
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// The approximate overhead of an entry and of a tag, in bytes.
const OVERHEAD_BYTES: usize = 400;
const TAG_OVERHEAD_BYTES: usize = 40;

/// The start of the outage in which an entry was loaded, and with which it ends. `None` in a cache without a server.
pub(super) type OutageStart = Option<Instant>;

#[derive(Debug)]
pub(super) struct LocalLimits {
    pub(super) bytes_max: u64,
    pub(super) age_max: Duration,
}

pub(super) struct LocalStore {
    /// Most caches never need it.
    entries: OnceLock<Cache<Bytes, Arc<LocalEntry>>>,
    limits: LocalLimits,
}

struct LocalEntry {
    entry: EncodedEntry,
    stored_at: Instant,
    outage: OutageStart,
}

impl LocalStore {
    pub(super) fn new(limits: LocalLimits) -> Self {
        Self { entries: OnceLock::new(), limits }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.limits.bytes_max > 0 && !self.limits.age_max.is_zero()
    }

    /// A value, and how long it stays fresh: zero if it is stale.
    pub(super) fn get(&self, key: &Bytes, outage: OutageStart) -> Option<(Bytes, Duration)> {
        let found = self.entries.get()?.get(key).filter(|found| found.outage == outage)?;
        let LocalEntry { entry, stored_at, .. } = &*found;
        // A stale value is served for as long as its reload takes, which may be beyond the outage.
        let stale = if outage.is_none() { entry.stale } else { Duration::ZERO };
        let age = stored_at.elapsed();
        (age < entry.ttl.saturating_add(stale).min(self.limits.age_max))
            .then(|| (entry.bytes.clone(), entry.ttl.saturating_sub(age)))
    }

    pub(super) fn insert(&self, key: Bytes, entry: EncodedEntry, outage: OutageStart) {
        let size = |key: &Bytes, local: &Arc<LocalEntry>| {
            let tags: usize = local.entry.tags.iter().map(|tag| tag.len() + TAG_OVERHEAD_BYTES).sum();
            u32::try_from(key.len() + local.entry.bytes.len() + tags + OVERHEAD_BYTES).unwrap_or(u32::MAX)
        };
        let entries = self.entries.get_or_init(|| {
            let builder = Cache::builder().max_capacity(self.limits.bytes_max);
            builder.weigher(size).eviction_policy(EvictionPolicy::lru()).build()
        });
        entries.insert(key, Arc::new(LocalEntry { entry, stored_at: Instant::now(), outage }));
        // Otherwise dozens of large values could pile up beyond the limit.
        entries.run_pending_tasks();
    }

    /// Returns how many fresh entries were removed.
    pub(super) fn remove(&self, removal: &Removal) -> usize {
        let Some(entries) = self.entries.get() else { return 0 };
        let is_too_old = |local: &LocalEntry| local.stored_at.elapsed() >= self.limits.age_max;
        let remove = |key: &Bytes| {
            entries.remove(key).is_some_and(|local| local.stored_at.elapsed() < local.entry.ttl && !is_too_old(&local))
        };
        match removal {
            Removal::Key(key) => usize::from(remove(key)),
            Removal::Prefix(_) => entries.iter().filter(|(key, _)| remove(key)).count(),
            Removal::Tags(tags) => {
                let is_named = |own: &String| tags.iter().any(|tag| tag == own.as_bytes());
                // What an outage has left goes too, so that it is not searched again.
                let is_over = |local: &LocalEntry| is_too_old(local) || local.entry.tags.iter().any(is_named);
                entries.iter().filter(|(key, local)| is_over(local) && remove(key)).count()
            }
        }
    }
}
