//! The state of the compression of cold values: the compressor, its dictionaries, and what its thread is asked to do.

use crate::acl::KeyAudiences;
use larder_compress::{Backoff, Compressor, Decoder, FloodDetector};
use larder_store::{CompressionDictionary, CompressionUsage, CompressionWalk, Decompressor, Store};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::Thread;

/// The compressor, and what it needs to choose a dictionary. It is created with the first value, and dropped with the last.
#[derive(Default)]
pub struct CompressionWork {
    pub compressor: Compressor<Arc<CompressionDictionary>>,
    pub audiences: KeyAudiences,
}

/// The search for values to compress.
#[derive(Default)]
pub struct CompressionSearch {
    /// The pass over the store that is under way.
    pub walk: Option<CompressionWalk>,
    pub backoff: Backoff,
    pub floods: FloodDetector,
    /// The steps that writers have taken since compression last paid off, and what was compressed since then.
    pub steps: u32,
    pub values: u64,
    pub saved_bytes: u64,
}

/// The part of the engine that compresses cold values.
pub struct ValueCompression {
    /// Taken before any stripe.
    pub search: Mutex<CompressionSearch>,
    /// No stripe is locked while this is held.
    pub work: Mutex<Option<CompressionWork>>,
    /// The keys that `RESTORE` has been given.
    pub restores: AtomicU64,
    /// Stands for the values that were compressed without a dictionary.
    pub no_dictionary: Arc<CompressionDictionary>,
    /// The trained dictionaries with their bytes. Their values and the compressor keep them alive.
    dictionaries: Mutex<Vec<(Weak<CompressionDictionary>, usize)>>,
    /// The memory of all dictionaries, as the store has last been told.
    reserved_bytes: AtomicU64,
    /// Databases whose samples and dictionaries the compressor has yet to drop. `None` stands for all.
    flushed: Mutex<BTreeSet<Option<usize>>>,
    /// Whether values that were declined deserve another try.
    is_rescan_due: AtomicBool,
    thread: OnceLock<Thread>,
}

struct StoredDecoder(Decoder);

impl Decompressor for StoredDecoder {
    fn decompress(&self, compressed: &[u8], plain: &mut [u8]) -> bool {
        self.0.decompress(compressed, plain)
    }
}

impl Default for ValueCompression {
    fn default() -> ValueCompression {
        ValueCompression {
            search: Mutex::default(),
            work: Mutex::default(),
            restores: AtomicU64::default(),
            no_dictionary: CompressionDictionary::new(Box::new(StoredDecoder(Decoder::default()))),
            dictionaries: Mutex::default(),
            reserved_bytes: AtomicU64::default(),
            flushed: Mutex::default(),
            is_rescan_due: AtomicBool::default(),
            thread: OnceLock::new(),
        }
    }
}

impl ValueCompression {
    /// Sums over all compressed values. Locks no stripe.
    pub fn usage(&self) -> CompressionUsage {
        let dictionaries = self.dictionaries.lock();
        let trained = dictionaries.iter().filter_map(|(dictionary, _)| dictionary.upgrade());
        trained.map(|dictionary| dictionary.usage()).sum::<CompressionUsage>() + self.no_dictionary.usage()
    }

    /// The number of trained dictionaries.
    pub fn dictionary_count(&self) -> usize {
        self.dictionaries.lock().len()
    }

    /// The memory of the dictionaries in bytes, which counts towards the limit.
    pub fn dictionary_bytes(&self) -> u64 {
        self.reserved_bytes.load(Relaxed)
    }

    /// Makes a new dictionary known.
    pub fn register(&self, decoder: Decoder) -> Arc<CompressionDictionary> {
        let bytes = decoder.memory();
        let dictionary = CompressionDictionary::new(Box::new(StoredDecoder(decoder)));
        self.dictionaries.lock().push((Arc::downgrade(&dictionary), bytes));
        dictionary
    }

    /// Forgets the dictionaries that were freed, and has the store leave room for the others and for the compressor's
    /// `tables_bytes`. The caller holds [`ValueCompression::work`].
    pub fn update_memory(&self, store: &Store, tables_bytes: usize) {
        let mut dictionaries = self.dictionaries.lock();
        dictionaries.retain(|(dictionary, _)| dictionary.strong_count() > 0);
        let bytes = (tables_bytes + dictionaries.iter().map(|(_, bytes)| bytes).sum::<usize>()) as u64;
        store.reserve_memory(bytes as i64 - self.reserved_bytes.swap(bytes, Relaxed) as i64);
    }

    /// Notes that a database, or every one, has lost its values. Their fragments must not serve for later ones.
    pub fn record_flush(&self, db: Option<usize>) {
        self.flushed.lock().insert(db);
    }

    /// The arguments of [`ValueCompression::record_flush`] since the last call.
    pub fn take_flushed(&self) -> BTreeSet<Option<usize>> {
        std::mem::take(&mut *self.flushed.lock())
    }

    /// Makes the next pass include the values that were declined, as after a change of the rules.
    pub fn request_rescan(&self) {
        self.is_rescan_due.store(true, Relaxed);
    }

    /// Whether [`ValueCompression::request_rescan`] was called since the last call.
    pub fn take_rescan(&self) -> bool {
        self.is_rescan_due.swap(false, Relaxed)
    }

    /// Whether there is anything that may have to be freed. Never waits.
    pub fn holds_memory(&self) -> bool {
        self.dictionary_bytes() > 0 || self.work.try_lock().is_none_or(|work| work.is_some())
    }

    /// Makes the calling thread the one that [`ValueCompression::wake`] unparks.
    pub fn attach_thread(&self) {
        self.thread.get_or_init(std::thread::current);
    }

    /// Unparks the thread that compresses, if there is one.
    pub fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }
}
