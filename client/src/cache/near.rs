//! A near cache: copies of values in this process, which the server invalidates. The only module that uses moka.
//!
//! The connections that read values have `CLIENT TRACKING` enabled, so the server sends an invalidation for each
//! change. After a connection is lost, all entries are dropped. A connection that fails silently would keep outdated
//! entries alive. Therefore entries are valid only if all connections have replied recently, which limits their age.

use super::clock::{LAG_MS_MAX, now_ms};
use super::key_versions::{KeyVersion, KeyVersions};
use super::read::CachedValue;
use crate::client_inner::ClientInner;
use crate::io;
use crate::options::Watch;
use crate::resp::Reply;
use foldhash::fast::RandomState;
use moka::sync::Cache;
use std::hash::BuildHasher;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

pub(super) struct NearCache<V> {
    /// Keyed by the key without the prefix.
    entries: Cache<Box<[u8]>, Arc<NearEntry<V>>, RandomState>,
    /// Recently used entries, indexed by the hash of the key. A hit here takes half the time.
    recent: Box<[Mutex<RecentEntry<V>>]>,
    hasher: RandomState,
    prefix: Box<[u8]>,
    versions: KeyVersions,
    /// Until when all invalidations are known to have arrived, in terms of [`now_ms`].
    valid_until: AtomicU64,
}

struct NearEntry<V> {
    key: Box<[u8]>,
    /// `None` if the key has no value.
    value: Option<V>,
    /// In terms of [`now_ms`].
    until_ms: Option<u64>,
    version: KeyVersion,
    /// The approximate size, including the key.
    bytes: u32,
}

/// A recently used entry. Only `entries` owns it.
struct RecentEntry<V> {
    entry: Weak<NearEntry<V>>,
    /// Remaining hits until `entries` learns that the entry is in use.
    hits_left: u32,
}

/// The number of slots for recent entries.
const RECENT_SLOTS: usize = 4096;

/// The number of hits after which `entries` learns again that an entry is in use.
const UNREPORTED_HITS_MAX: u32 = 32;

/// The approximate overhead of an entry, in bytes.
const OVERHEAD_BYTES: usize = 400;

impl<V: Clone + Send + Sync + 'static> NearCache<V> {
    pub(super) fn new(prefix: &[u8], bytes_max: u64) -> Self {
        let builder = Cache::builder().max_capacity(bytes_max).weigher(|_: &_, entry: &Arc<NearEntry<V>>| entry.bytes);
        let hasher = RandomState::default();
        let recent = || Mutex::new(RecentEntry { entry: Weak::new(), hits_left: 0 });
        Self {
            entries: builder.build_with_hasher(hasher.clone()),
            recent: (0..RECENT_SLOTS).map(|_| recent()).collect(),
            hasher,
            prefix: prefix.into(),
            versions: KeyVersions::new(),
            valid_until: AtomicU64::new(0),
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<CachedValue<V>> {
        let (hash, now) = (self.hasher.hash_one(key), now_ms());
        let (version, is_synced) = (self.versions.of(hash), now < self.valid_until.load(Relaxed));
        let is_valid = |entry: &NearEntry<V>| {
            is_synced && entry.version == version && entry.until_ms.is_none_or(|until| now < until)
        };
        let entry = self.find(key, hash, is_valid)?;
        Some(CachedValue { value: entry.value.clone(), ttl_ms: entry.until_ms.map(|until| until - now) })
    }

    fn find(&self, key: &[u8], hash: u64, is_valid: impl Fn(&NearEntry<V>) -> bool) -> Option<Arc<NearEntry<V>>> {
        // If another thread holds the slot, skips it instead of waiting.
        let mut slot = self.recent[hash as usize % RECENT_SLOTS].try_lock().ok();
        if let Some(recent) = &mut slot
            && recent.hits_left > 0
            && let Some(entry) = recent.entry.upgrade()
            && *entry.key == *key
            && is_valid(&entry)
        {
            recent.hits_left -= 1;
            return Some(entry);
        }
        let entry = self.entries.get(key).filter(|entry| is_valid(entry))?;
        if let Some(recent) = &mut slot {
            **recent = RecentEntry { entry: Arc::downgrade(&entry), hits_left: UNREPORTED_HITS_MAX };
        }
        Some(entry)
    }

    /// Must be read before the request for the key is sent.
    pub(super) fn version(&self, key: &[u8]) -> KeyVersion {
        self.versions.of(self.hasher.hash_one(key))
    }

    /// Stores a reply of the server. `len` is the encoded length of the value.
    pub(super) fn insert(&self, key: &[u8], value: Option<V>, until_ms: Option<u64>, version: KeyVersion, len: usize) {
        if version == self.version(key) {
            let bytes = u32::try_from(2 * key.len() + len + OVERHEAD_BYTES).unwrap_or(u32::MAX);
            self.entries.insert(key.into(), Arc::new(NearEntry { key: key.into(), value, until_ms, version, bytes }));
        }
    }

    pub(super) fn invalidate(&self, key: &[u8]) {
        self.versions.bump(self.hasher.hash_one(key));
        self.entries.invalidate(key);
    }

    pub(super) fn invalidate_all(&self) {
        self.versions.bump_all();
        self.entries.invalidate_all();
    }

    /// The number of entries and their size in bytes.
    pub(super) fn size(&self) -> (u64, u64) {
        self.entries.run_pending_tasks();
        (self.entries.entry_count(), self.entries.weighted_size())
    }

    /// Checks periodically that all connections still work.
    pub(super) async fn check_connections(self: Arc<Self>, client: Arc<ClientInner>, age_max: Duration) {
        loop {
            let (requested_at, requested_at_ms) = (Instant::now(), now_ms());
            // The reply arrives after all earlier invalidations.
            if client.ping_all(requested_at + age_max).await {
                self.valid_until.store(requested_at_ms + age_max.as_millis() as u64 - LAG_MS_MAX, Relaxed);
            }
            io::sleep_until(requested_at + age_max / 4).await;
        }
    }
}

impl<V: Clone + Send + Sync + 'static> Watch for NearCache<V> {
    fn pushed(&self, _: u64, push: &[Reply]) {
        let [kind, keys] = push else { return };
        if kind.as_bytes() != Some(b"invalidate") {
            return;
        }
        match keys.as_slice() {
            Some(keys) => keys
                .iter()
                .filter_map(|key| key.as_bytes()?.strip_prefix(&*self.prefix))
                .for_each(|key| self.invalidate(key)),
            // The server was flushed, or can no longer track all keys.
            None => self.invalidate_all(),
        }
    }

    fn closed(&self, _: u64) {
        self.invalidate_all();
    }
}
