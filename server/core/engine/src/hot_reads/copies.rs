//! Copies of hot keys of other nodes.
//!
//! While a copy is used, the first read after half of its time fetches a new one, so that no client waits. Reads without a
//! usable copy wait for the fetch that is under way. So the primary gets at most two requests for a key in the time that a
//! copy lasts, however many clients ask.

use super::{CopyFetch, HotReads};
use larder_base::hash::ProcessHasher;
use larder_store::LongString;
use larder_store::hash::KeyPlace;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The maximum number of hot keys, and the maximum size of their copies.
pub(super) const KEYS_MAX: u64 = 1024;
pub(super) const BYTES_MAX: u64 = 32 << 20;

/// The estimated size of a key without its name and value.
const KEY_OVERHEAD: u64 = 256;

/// How long reads are forwarded after a key had no value to copy: it is missing, stale, about to be loaded, or no string.
pub(super) const REFUSED_US: u64 = 100_000;

/// How long a key is remembered without reads, at least.
const IDLE_US: u64 = 2_000_000;

const PARTITIONS: usize = 64;

/// How a read is answered.
pub enum HotRead {
    /// By the primary.
    Forward,
    /// With this value.
    Copy(LongString),
    /// With the result of a fetch.
    Await(Arc<CopyFetch>),
}

/// A hot key, for `CACHE.RULE EXPLAIN`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopiedKey {
    /// For how long the node has had copies of the key.
    pub since: Duration,
    /// The reads that they have answered.
    pub reads: u64,
}

/// The hot keys of each database that is read.
type HotKeys = BTreeMap<usize, HashMap<Box<[u8]>, HotKey, ProcessHasher>>;

pub(super) struct CopyTable {
    partitions: [Mutex<HotKeys>; PARTITIONS],
    keys: AtomicU64,
    bytes: AtomicU64,
}

impl Default for CopyTable {
    fn default() -> CopyTable {
        CopyTable {
            partitions: std::array::from_fn(|_| Mutex::default()),
            keys: AtomicU64::default(),
            bytes: AtomicU64::default(),
        }
    }
}

struct HotKey {
    db: usize,
    slot: u16,
    since_us: u64,
    used_us: u64,
    /// The maximum age of copies at the last read.
    age_max: Duration,
    /// The reads that copies have answered, and those of them since the last fetch.
    reads: u64,
    unreported: u64,
    copy: Option<ValueCopy>,
    fetch: Option<Arc<CopyFetch>>,
    refused_until_us: u64,
}

/// The value of a key.
struct ValueCopy {
    value: LongString,
    /// A moment before the primary has read it.
    read_us: u64,
    /// When it expires or becomes stale.
    fresh_until_us: u64,
}

impl HotReads {
    /// Decides how to answer a read of another primary's key. Copies may be used up to `age_max`.
    ///
    /// Also returns a fetch that the caller has to send to the same database.
    pub fn read(
        self: &Arc<HotReads>,
        db: usize,
        key: &[u8],
        place: KeyPlace,
        age_max: Duration,
    ) -> (HotRead, Option<Arc<CopyFetch>>) {
        let now_us = self.now_us();
        let is_hot = self.counts.add(place.hash, age_max, now_us);
        let mut databases = self.copies.partition(place.slot).lock();
        let keys = databases.entry(db).or_default();
        let hot = match keys.get_mut(key) {
            Some(hot) => hot,
            None if is_hot && self.copies.reserve_key() => {
                self.copies.bytes.fetch_add(key.len() as u64 + KEY_OVERHEAD, Relaxed);
                keys.entry(key.into()).or_insert_with(|| HotKey::new(db, place.slot, now_us))
            }
            None => return (HotRead::Forward, None),
        };
        (hot.used_us, hot.age_max) = (now_us, age_max);
        let is_usable = |read_us| self.is_usable(place.slot, read_us, age_max, now_us);
        let under_way = hot.fetch.as_ref().filter(|fetch| is_usable(fetch.sent_us));
        let copy = hot.copy.as_ref().filter(|copy| is_usable(copy.read_us) && now_us < copy.fresh_until_us);
        match (copy, under_way) {
            (Some(copy), under_way) => {
                // Another thread may have looked at the clock later.
                let is_half_over = now_us.saturating_sub(copy.read_us) >= age_max.as_micros() as u64 / 2;
                let fetches = is_half_over && under_way.is_none() && now_us >= hot.refused_until_us;
                let value = copy.value.clone();
                hot.reads += 1;
                hot.unreported += 1;
                (HotRead::Copy(value), fetches.then(|| hot.begin_fetch(self, key, now_us)))
            }
            (None, Some(fetch)) => (HotRead::Await(fetch.clone()), None),
            (None, None) if is_hot && now_us >= hot.refused_until_us => {
                let fetch = hot.begin_fetch(self, key, now_us);
                (HotRead::Await(fetch.clone()), Some(fetch))
            }
            (None, None) => (HotRead::Forward, None),
        }
    }

    /// Stores the result of a fetch: the value, and for how many milliseconds it is fresh. `None` if there is nothing
    /// to copy.
    pub(super) fn store(&self, fetch: &CopyFetch, found: Option<(LongString, u64)>) {
        let mut keys = self.copies.partition(fetch.slot).lock();
        let Some(hot) = keys.get_mut(&fetch.db).and_then(|keys| keys.get_mut(&fetch.key)) else { return };
        if hot.fetch.as_ref().is_some_and(|current| std::ptr::eq(&**current, fetch)) {
            hot.fetch = None;
        }
        // A later fetch may have overtaken this one.
        if hot.copy.as_ref().is_some_and(|copy| copy.read_us >= fetch.sent_us) {
            return;
        }
        self.copies.drop_copy(hot);
        match found {
            Some((value, fresh_ms)) if self.copies.reserve_bytes(value.len() as u64) => {
                let fresh_until_us = fetch.sent_us.saturating_add(fresh_ms.saturating_mul(1000));
                hot.copy = Some(ValueCopy { value, read_us: fetch.sent_us, fresh_until_us });
            }
            Some(_) => {}
            None => hot.refused_until_us = self.now_us() + REFUSED_US,
        }
    }

    /// Drops copies that are no longer usable, and keys that are no longer read. Called about once a second.
    pub fn remove_unused(&self) {
        if self.copies.keys.load(Relaxed) == 0 {
            return;
        }
        let now_us = self.now_us();
        for partition in &self.copies.partitions {
            partition.lock().values_mut().for_each(|keys| {
                keys.retain(|key, hot| {
                    let is_usable = |copy: &ValueCopy| self.is_usable(hot.slot, copy.read_us, hot.age_max, now_us);
                    if !hot.copy.as_ref().is_some_and(is_usable) {
                        self.copies.drop_copy(hot);
                    }
                    let idle_us = IDLE_US.max(2 * hot.age_max.as_micros() as u64);
                    let is_used = hot.copy.is_some() || now_us < hot.used_us.saturating_add(idle_us);
                    if !is_used {
                        self.copies.keys.fetch_sub(1, Relaxed);
                        self.copies.bytes.fetch_sub(key.len() as u64 + KEY_OVERHEAD, Relaxed);
                    }
                    is_used
                })
            });
        }
    }

    /// The copies of a key, if there are any.
    pub fn copied_key(&self, db: usize, key: &[u8], slot: u16) -> Option<CopiedKey> {
        let keys = self.copies.partition(slot).lock();
        let hot = keys.get(&db)?.get(key).filter(|hot| hot.copy.is_some())?;
        let since = Duration::from_micros(self.now_us().saturating_sub(hot.since_us));
        Some(CopiedKey { since, reads: hot.reads })
    }

    /// The number of hot keys, and the memory that their copies take.
    pub fn copy_usage(&self) -> (u64, u64) {
        (self.copies.keys.load(Relaxed), self.copies.bytes.load(Relaxed))
    }
}

impl HotKey {
    fn new(db: usize, slot: u16, now_us: u64) -> HotKey {
        HotKey {
            db,
            slot,
            since_us: now_us,
            used_us: now_us,
            age_max: Duration::ZERO,
            reads: 0,
            unreported: 0,
            copy: None,
            fetch: None,
            refused_until_us: 0,
        }
    }

    fn begin_fetch(&mut self, hot_reads: &Arc<HotReads>, key: &[u8], now_us: u64) -> Arc<CopyFetch> {
        let reads = std::mem::take(&mut self.unreported);
        let fetch = CopyFetch::new(hot_reads, (self.db, key, self.slot), reads, now_us);
        self.fetch = Some(fetch.clone());
        fetch
    }
}

impl CopyTable {
    fn partition(&self, slot: u16) -> &Mutex<HotKeys> {
        &self.partitions[usize::from(slot) % PARTITIONS]
    }

    fn reserve_key(&self) -> bool {
        self.keys.try_update(Relaxed, Relaxed, |keys| (keys < KEYS_MAX).then_some(keys + 1)).is_ok()
    }

    fn reserve_bytes(&self, bytes: u64) -> bool {
        let sum = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= BYTES_MAX);
        self.bytes.try_update(Relaxed, Relaxed, sum).is_ok()
    }

    fn drop_copy(&self, hot: &mut HotKey) {
        if let Some(copy) = hot.copy.take() {
            self.bytes.fetch_sub(copy.value.len() as u64, Relaxed);
        }
    }
}
