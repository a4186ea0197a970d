//! Inserts the entries of a snapshot in batches, stripe by stripe, on one thread or several.
//!
//! One stripe's entries come in a row, so its fields stay in the CPU's cache and threads share no lock. Within a stripe they keep
//! the order of the file, which eviction goes by.

use super::{SnapshotLoadError, insert_value, restore_usage};
use crate::{room, writes};
use larder_engine::Engine;
use larder_engine::feature::NodeEvent;
use larder_engine::session::WriteCause;
use larder_persist::rdb::RdbValue;
use larder_persist::rdb::file::RdbEntry;
use larder_persist::rdb::file_write::EntryMetadata;
use larder_store::hash::{KeyPlace, STRIPES};
use larder_store::{AccessContext, ExpiryMode, Key, NewValue, PrefetchProgress, PrefetchWindow};
use parking_lot::Mutex;
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, Scope};

/// The memory of a batch, roughly. With a memory limit it takes one part in [`LIMIT_PART`] at most.
const BYTES_MAX: u64 = 2 << 20;
const LIMIT_PART: u64 = 256;

/// Longer strings stay in their own buffers.
const COPIED_BYTES_MAX: usize = 1024;

/// Smaller batches are not worth waking a thread.
const SHARED_ENTRIES_MIN: usize = 256;

/// One thread parses. With more threads than this, the others would wait for it.
const THREADS_MAX: usize = 4;

/// An entry that waits to be inserted.
struct QueuedEntry {
    /// Its key in the bytes of its stripe. A short string follows it, up to `end`.
    key: Range<usize>,
    end: usize,
    /// Any other value.
    value: Option<Box<RdbValue>>,
    metadata: Option<Box<EntryMetadata>>,
    expiry_ms: Option<NonZeroU64>,
    idle_s: Option<u32>,
    frequency: Option<u8>,
    /// Where it ends in the file.
    offset: u64,
    db: u16,
    /// Whether the filter of a guard is an ordinary key.
    lists_guards: bool,
    /// What it becomes, unless the insert finds otherwise.
    result: InsertResult,
}

/// What has become of an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InsertResult {
    Key,
    GuardFilter,
    Expired,
    Duplicate,
}

/// The entries of one stripe, in memory that is read from start to end.
#[derive(Default)]
struct StripeEntries {
    entries: Vec<QueuedEntry>,
    places: Vec<KeyPlace>,
    bytes: Vec<u8>,
}

pub(super) struct EntryBatch {
    stripes: Vec<Mutex<StripeEntries>>,
    /// The first stripe that no thread has taken.
    next: AtomicUsize,
    len: usize,
    bytes: u64,
    keeps_expired: bool,
}

impl EntryBatch {
    pub fn new(keeps_expired: bool) -> EntryBatch {
        let stripes = (0..STRIPES).map(|_| Mutex::default()).collect();
        EntryBatch { stripes, next: AtomicUsize::new(0), len: 0, bytes: 0, keeps_expired }
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds an entry that ends at `offset` in the file. Returns whether the batch is full.
    pub fn add(
        &mut self,
        engine: &Engine,
        entry: RdbEntry,
        metadata: EntryMetadata,
        db: usize,
        offset: u64,
        lists_guards: bool,
    ) -> bool {
        let place = engine.store.place(&entry.key);
        let StripeEntries { entries, places, bytes } = self.stripes[place.stripe()].get_mut();
        let result =
            if lists_guards || entry.guard().is_none() { InsertResult::Key } else { InsertResult::GuardFilter };
        let key = bytes.len()..bytes.len() + entry.key.len();
        bytes.extend_from_slice(&entry.key);
        let (value_bytes, value) = match entry.value {
            RdbValue::String(text) if text.len() <= COPIED_BYTES_MAX => {
                bytes.extend_from_slice(&text);
                (text.len(), None)
            }
            RdbValue::String(ref text) => (text.len(), Some(Box::new(entry.value))),
            RdbValue::Object(ref object) => (object.bytes(), Some(Box::new(entry.value))),
        };
        self.len += 1;
        self.bytes += (size_of::<QueuedEntry>() + key.len() + value_bytes) as u64;
        places.push(place);
        entries.push(QueuedEntry {
            key,
            end: bytes.len(),
            value,
            metadata: (!metadata.is_empty()).then(|| Box::new(metadata)),
            expiry_ms: entry.expiry_ms.and_then(NonZeroU64::new),
            idle_s: entry.idle_s.map(|seconds| seconds.try_into().unwrap_or(u32::MAX)),
            frequency: entry.frequency,
            offset,
            db: db as u16,
            lists_guards,
            result,
        });
        let limit = engine.store.memory_max();
        self.bytes >= BYTES_MAX || limit > 0 && self.bytes >= limit / LIMIT_PART
    }

    /// Inserts the entries of stripes until all are taken.
    fn insert(&self, engine: &Engine) {
        let context = context_of(engine);
        while let Some(stripe) = self.stripes.get(self.next.fetch_add(1, Relaxed)) {
            let StripeEntries { entries, places, bytes } = &mut *stripe.lock();
            let Some(first) = entries.first() else { continue };
            let mut progress = PrefetchProgress::default();
            let mut window = PrefetchWindow::new(&engine.store, first.db.into(), places, &mut progress);
            for (number, (entry, &place)) in entries.iter_mut().zip(&*places).enumerate() {
                window.advance(number);
                entry.result = self.insert_entry(engine, entry, bytes, place, context);
                room::make_after_inflow(engine);
            }
        }
    }

    fn insert_entry(
        &self,
        engine: &Engine,
        entry: &mut QueuedEntry,
        bytes: &[u8],
        place: KeyPlace,
        context: AccessContext,
    ) -> InsertResult {
        let key = Key { bytes: &bytes[entry.key.clone()], place };
        let db = entry.db.into();
        let expiry_ms = entry.expiry_ms.map(NonZeroU64::get);
        let version = entry.metadata.as_ref().and_then(|metadata| metadata.date?.version());
        if !self.keeps_expired && expiry_ms.is_some_and(|expiry| expiry <= context.now_ms) {
            version.into_iter().for_each(|version| writes::removed(engine, db, key, WriteCause::Expiry, version));
            return InsertResult::Expired;
        }
        let mut keys = engine.store.lock_one(place.stripe(), db, context);
        if keys.peek(key).is_some() {
            return InsertResult::Duplicate;
        }
        let is_string = !matches!(entry.value.as_deref(), Some(RdbValue::Object(_)));
        match entry.value.take() {
            Some(value) => insert_value(&mut keys, key, *value, expiry_ms),
            None => keys.set(key, NewValue::Set(&bytes[entry.key.end..entry.end]), expiry_ms),
        }
        entry.metadata.iter().for_each(|metadata| metadata.apply(&mut keys, key));
        if let Some(version) = version {
            engine.announce(NodeEvent::VersionSeen(place.slot, version));
        }
        if entry.lists_guards && !is_string {
            keys.show_guard_filter(key);
        }
        restore_usage(&mut keys, key, entry.idle_s.map(u64::from), entry.frequency);
        entry.result
    }

    /// Empties an inserted batch, and adds its numbers of keys and of expired keys to these.
    ///
    /// # Errors
    ///
    /// If a key occurs a second time. The keys that follow it in the file are removed again.
    fn count(&mut self, engine: &Engine, keys: &mut u64, expired: &mut u64) -> Result<(), SnapshotLoadError> {
        let mut duplicate: Option<(u64, Vec<u8>)> = None;
        for stripe in self.stripes.iter_mut().map(Mutex::get_mut) {
            if let Some(entry) = stripe.entries.iter().find(|entry| entry.result == InsertResult::Duplicate) {
                duplicate =
                    duplicate.into_iter().chain([(entry.offset, stripe.bytes[entry.key.clone()].to_vec())]).min();
            }
        }
        let end = duplicate.as_ref().map_or(u64::MAX, |(offset, _)| *offset);
        for stripe in self.stripes.iter_mut().map(Mutex::get_mut) {
            for entry in stripe.entries.drain(..) {
                if entry.offset < end {
                    *keys += u64::from(entry.result == InsertResult::Key);
                    *expired += u64::from(entry.result == InsertResult::Expired);
                } else if matches!(entry.result, InsertResult::Key | InsertResult::GuardFilter) {
                    let key = engine.store.key(&stripe.bytes[entry.key]);
                    engine.store.lock_one(key.place.stripe(), entry.db.into(), context_of(engine)).remove(key);
                }
            }
            stripe.places.clear();
            stripe.bytes.clear();
            // In a node's own file, all entries of a batch are in a few stripes, and those of the next in others.
            if stripe.bytes.capacity() as u64 > 4 * self.bytes / STRIPES as u64 {
                *stripe = StripeEntries::default();
            }
        }
        (self.len, self.bytes, *self.next.get_mut()) = (0, 0, 0);
        duplicate.map_or(Ok(()), |(offset, key)| Err(SnapshotLoadError::DuplicateKey { offset, key }))
    }
}

/// Loading neither hides nor removes expired keys.
fn context_of(engine: &Engine) -> AccessContext {
    AccessContext { expiry_mode: ExpiryMode::PrimaryStream, ..engine.store.context(engine.clock.now_ms()) }
}

/// Threads that insert a batch while the next one is parsed. The default has none.
#[derive(Default)]
pub(super) struct Inserters {
    /// Each gets a batch, and answers when it has let go of it.
    threads: Vec<(Sender<Arc<EntryBatch>>, Receiver<()>)>,
    started: Option<Arc<EntryBatch>>,
}

impl Inserters {
    /// Starts a thread for each further worker of the node, as far as that is possible. They end when this is dropped.
    pub fn spawn<'scope>(engine: &'scope Engine, scope: &'scope Scope<'scope, '_>) -> Inserters {
        let spawn = |_| {
            let (batches, received) = channel::<Arc<EntryBatch>>();
            let (done, answers) = channel();
            let run = move || {
                for batch in received {
                    batch.insert(engine);
                    drop(batch);
                    let _ = done.send(());
                }
            };
            thread::Builder::new().name("larder-load".into()).spawn_scoped(scope, run).ok()?;
            Some((batches, answers))
        };
        Inserters { threads: (1..engine.workers.min(THREADS_MAX)).filter_map(spawn).collect(), started: None }
    }

    pub fn is_idle(&self) -> bool {
        self.started.is_none()
    }

    /// Begins to insert a batch. The one before must be finished.
    pub fn start(&mut self, batch: EntryBatch) {
        let batch = self.started.insert(Arc::new(batch));
        if batch.len >= SHARED_ENTRIES_MIN {
            self.threads.iter().for_each(|(batches, _)| _ = batches.send(batch.clone()));
        }
    }

    /// Helps with the rest of the batch, and counts its keys. Returns it empty, if there was one.
    ///
    /// # Errors
    ///
    /// See [`EntryBatch::count`].
    pub fn finish(
        &mut self,
        engine: &Engine,
        keys: &mut u64,
        expired: &mut u64,
    ) -> Result<Option<EntryBatch>, SnapshotLoadError> {
        let Some(batch) = self.started.take() else { return Ok(None) };
        batch.insert(engine);
        if batch.len >= SHARED_ENTRIES_MIN {
            self.threads.iter().for_each(|(_, answers)| answers.recv().expect("no thread has panicked"));
        }
        let mut batch = Arc::into_inner(batch).expect("all threads have let go of it");
        batch.count(engine, keys, expired).map(|()| Some(batch))
    }
}

#[cfg(test)]
mod tests {
    use crate::loading;
    use larder_persist::rdb::file_write::FileChecksum;
    use larder_pipeline::testing::TestClient;

    const KEYS: usize = 60_000;

    fn value(number: usize) -> String {
        format!("{number:0width$}", width = 10 + number % 50)
    }

    /// Loads a file with these keys, which fill several batches. Returns the node, the error, and the count of keys.
    fn load(threads: &str, numbers: impl Iterator<Item = usize>) -> (TestClient, Option<String>, u64) {
        let mut bytes = b"REDIS0011".to_vec();
        for number in numbers {
            bytes.push(0);
            for text in [format!("k{number}"), value(number)] {
                bytes.push(text.len() as u8);
                bytes.extend(text.bytes());
            }
        }
        bytes.extend(FileChecksum::default().end(false));
        let name = format!("larder-batch-{}-{:?}.rdb", std::process::id(), std::thread::current().id());
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, bytes).unwrap();
        let client = TestClient::with_settings(Default::default(), &[("workers", threads)]);
        let (result, loaded) = loading::load(&client.node, &path, false, &mut |_, _| ());
        std::fs::remove_file(&path).unwrap();
        (client, result.err().map(|error| error.to_string()), loaded.keys)
    }

    #[test]
    fn a_bitmap_beyond_the_memory_limit_is_skipped_and_evicts_nothing() {
        // The key `a`, and a compressed bitmap `b` of 100 MB without a set bit.
        let mut bytes = b"REDIS0017\x00\x01a\x01v\x21\x01b\x80\x05\xf5\xe1\x00\x08\0\0\0\0\0\0\0\0".to_vec();
        bytes.extend(FileChecksum::default().end(false));
        let path = std::env::temp_dir().join(format!("larder-bitmap-{}.rdb", std::process::id()));
        std::fs::write(&path, bytes).unwrap();
        let mut client = TestClient::new();
        client.check("CONFIG SET maxmemory 64mb", "+OK");
        let (result, loaded) = loading::load(&client.node, &path, false, &mut |_, _| ());
        std::fs::remove_file(&path).unwrap();
        assert_eq!((result.is_ok(), loaded.keys, loaded.unsupported), (true, 1, 1));
        client.check("KEYS *", "*1 $1 a");
    }

    /// Checks that the node has the keys below `count`, and no others.
    fn assert_keys(client: &mut TestClient, count: usize) {
        client.check("DBSIZE", &format!(":{count}"));
        for number in 0..count {
            let expected = format!("${}\r\n{}\r\n", value(number).len(), value(number));
            assert_eq!(client.call(&[b"GET", format!("k{number}").as_bytes()]), expected.as_bytes());
        }
    }

    #[test]
    fn any_number_of_threads_loads_every_key() {
        for threads in ["1", "2", "8"] {
            let (mut client, error, keys) = load(threads, 0..KEYS);
            assert_eq!((error, keys), (None, KEYS as u64));
            assert_keys(&mut client, KEYS);
        }
    }

    #[test]
    fn exactly_the_keys_before_a_duplicate_stay() {
        for (threads, before) in [("1", 40_000), ("4", 40_000), ("4", 300), ("4", KEYS)] {
            let (mut client, error, keys) = load(threads, (0..before).chain([7]).chain(before..KEYS).chain([8]));
            assert!(error.as_ref().is_some_and(|error| error.contains("\"k7\" occurs a second time")), "{error:?}");
            assert_eq!(keys, before as u64);
            assert_keys(&mut client, before);
        }
    }
}
