//! A near cache: copies of values in this process, which the server invalidates.
//!
//! The connections that read values have `CLIENT TRACKING` enabled, so the server sends an invalidation for each
//! change. A lost connection ends the entries from its node. One that fails silently would keep outdated entries alive.
//! Therefore an entry is valid only if all connections to its node have replied recently, which limits its age.

use super::clock::{LAG_MS_MAX, now_ms};
use super::key_versions::{KeyVersion, KeyVersions};
use super::read::CachedValue;
use crate::client_inner::ClientInner;
use crate::command::cmd;
use crate::io;
use crate::node::NodeConnections;
use crate::node_health::NodeHealth;
use crate::options::Watch;
use crate::pipeline::join_all;
use crate::resp::Reply;
use foldhash::fast::RandomState;
use moka::sync::Cache;
use std::hash::BuildHasher;
use std::sync::atomic::Ordering::{Acquire, Release};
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
}

struct NearEntry<V> {
    key: Box<[u8]>,
    /// `None` if the key has no value.
    value: Option<V>,
    /// In terms of [`now_ms`].
    until_ms: Option<u64>,
    version: KeyVersion,
    source: Source,
    /// The approximate size, including the key.
    bytes: u32,
}

/// The node that has sent a value, and will send its invalidation.
pub(super) struct Source {
    health: Arc<NodeHealth>,
    closed_connections: u32,
}

impl Source {
    /// Must be called before the request is sent.
    pub(super) fn of(health: Arc<NodeHealth>) -> Self {
        Self { closed_connections: health.closed_connections.load(Acquire), health }
    }

    #[inline]
    fn is_trusted(&self, now_ms: u64) -> bool {
        now_ms < self.health.trusted_until_ms.load(Acquire)
            && self.closed_connections == self.health.closed_connections.load(Acquire)
    }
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
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<CachedValue<V>> {
        let (hash, now) = (self.hasher.hash_one(key), now_ms());
        let is_valid = |entry: &NearEntry<V>| {
            entry.source.is_trusted(now)
                && entry.version == self.versions.of(hash)
                && entry.until_ms.is_none_or(|until| now < until)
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
    pub(super) fn insert(
        &self,
        key: &[u8],
        value: Option<V>,
        until_ms: Option<u64>,
        version: KeyVersion,
        source: Source,
        len: usize,
    ) {
        if version == self.version(key) {
            let bytes = u32::try_from(2 * key.len() + len + OVERHEAD_BYTES).unwrap_or(u32::MAX);
            self.entries
                .insert(key.into(), Arc::new(NearEntry { key: key.into(), value, until_ms, version, source, bytes }));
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
}

/// Checks periodically that the connections to each node still work.
pub(super) async fn check_nodes(client: Arc<ClientInner>, age_max: Duration) {
    loop {
        for (_, node) in client.map().nodes() {
            client.dialer.spawn(check_node(Arc::clone(node), age_max));
        }
        // A node that is new in the map waits for the next check.
        io::sleep_until(Instant::now() + (age_max / 4).min(Duration::from_secs(1))).await;
    }
}

async fn check_node(node: Arc<NodeConnections>, age_max: Duration) {
    let until_ms = now_ms() + age_max.as_millis() as u64 - LAG_MS_MAX;
    let ping = cmd("PING");
    let calls = node.open_queues().map(|queue| queue.call(ping.wire(), 1, Instant::now() + age_max)).collect();
    // A reply arrives after all earlier invalidations.
    if join_all(calls).await.iter().all(Result::is_ok) {
        node.health.trusted_until_ms.fetch_max(until_ms, Release);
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
}
