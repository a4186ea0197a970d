//! Loads from origins that are under way, and the reads that wait for them.
//!
//! A load holds the lease of its key, so whatever ends a lease makes it outdated. Its result is then not stored, and
//! further reads join it only while it is still queued. A result that cannot be read from the store, such as an error, stays here for a short time.

use crate::HasOrigins;
use larder_base::hash::ProcessHasher;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::session::Awaited;
use larder_origin::{LoadError, Loaded, Readers, Source};
use larder_store::Key;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

/// The number of loads from which on ended ones are not kept.
const KEPT_MAX: usize = 20_000;

/// The load of one key. Times are in `Clock::steady_ms`.
pub struct OriginLoad {
    pub source: Arc<Source>,
    pub key: Box<[u8]>,
    pub key_hash: u64,
    pub stripe: usize,
    /// The token of its lease.
    pub token: u64,
    pub tags: Vec<String>,
    /// See [`LoadRequest::read_tags`](larder_origin::LoadRequest::read_tags).
    pub read_tags: Arc<OnceLock<Vec<String>>>,
    pub readers: Arc<Readers>,
    pub started_ms: u64,
    /// How long it may take.
    pub lease_ms: u64,
    /// Whether another node will ask again for the result.
    pub is_polled: AtomicBool,
    /// Whether it replaces a value that is known to be outdated.
    pub is_reload: AtomicBool,
    /// The result, and until when reads that have not waited for it may get it.
    pub end: OnceLock<(Result<Loaded, LoadError>, u64)>,
    pub waiters: Mutex<HashMap<u64, Arc<Client>, ProcessHasher>>,
}

impl OriginLoad {
    pub fn result(&self) -> Option<&Result<Loaded, LoadError>> {
        self.end.get().map(|(result, _)| result)
    }

    /// Wakes the readers if it has ended. The caller holds no stripe, which they would have to wait for.
    pub fn wake_readers(&self) {
        if self.result().is_some() {
            let waiters = std::mem::take(&mut *self.waiters.lock());
            waiters.values().for_each(|client| client.wake());
        }
    }

    pub fn tags(&self) -> Vec<&[u8]> {
        self.tags.iter().chain(self.read_tags.get().into_iter().flatten()).map(String::as_bytes).collect()
    }

    pub fn is_obsolete(&self, now_ms: u64) -> bool {
        self.end.get().is_some_and(|(_, until_ms)| *until_ms <= now_ms)
    }
}

impl Awaited for OriginLoad {
    fn is_pending(&self, _: u64) -> bool {
        self.result().is_none()
    }

    fn note_departure(&self) {
        self.readers.leave();
    }
}

#[derive(Default)]
pub struct OriginLoads {
    by_token: Mutex<HashMap<u64, Arc<OriginLoad>, ProcessHasher>>,
    /// The newest load of each key that has not ended, by the key's database and hash.
    newest: Mutex<HashMap<(usize, u64), Arc<OriginLoad>, ProcessHasher>>,
}

impl OriginLoads {
    pub fn add(&self, load: Arc<OriginLoad>) {
        self.newest.lock().insert((load.source.db, load.key_hash), load.clone());
        self.by_token.lock().insert(load.token, load);
    }

    pub fn find(&self, token: u64) -> Option<Arc<OriginLoad>> {
        self.by_token.lock().get(&token).cloned()
    }

    /// The newest load of a key that has not ended, even if it is outdated.
    pub fn newest_of(&self, source: &Arc<Source>, key: Key<'_>) -> Option<Arc<OriginLoad>> {
        let load = self.newest.lock().get(&(source.db, key.place.hash)).cloned()?;
        (Arc::ptr_eq(&load.source, source) && *load.key == *key.bytes).then_some(load)
    }
}

/// Whether the key was neither written nor invalidated since the load began. The caller holds the stripe.
pub fn is_current(engine: &Engine, load: &OriginLoad) -> bool {
    engine.key_watchers.is_lease(load.stripe, engine.store.database(load.source.db), &load.key, load.token)
        && !engine.recent_invalidations.may_be_invalid(load.token, &load.key, &load.tags())
}

/// Ends a load. The caller then calls [`OriginLoad::wake_readers`]. Others may get the result for `keep_ms`.
pub fn end_origin_load(engine: &Engine, load: &OriginLoad, result: Result<Loaded, LoadError>, keep_ms: u64) {
    load.end.get_or_init(|| (result, engine.clock.steady_ms() + keep_ms));
    if let Entry::Occupied(newest) = engine.loads().newest.lock().entry((load.source.db, load.key_hash))
        && newest.get().token == load.token
    {
        newest.remove();
    }
    let loads = &engine.loads().by_token;
    if keep_ms == 0 || loads.lock().len() > KEPT_MAX {
        loads.lock().remove(&load.token);
        remove_lease_of(engine, load);
    }
}

/// Removes the results whose time is over.
pub fn remove_obsolete(engine: &Engine) {
    let now_ms = engine.clock.steady_ms();
    let obsolete: Vec<_> = engine.loads().by_token.lock().extract_if(|_, load| load.is_obsolete(now_ms)).collect();
    obsolete.iter().for_each(|(_, load)| remove_lease_of(engine, load));
}

fn remove_lease_of(engine: &Engine, load: &OriginLoad) {
    engine.key_watchers.remove_lease(
        load.stripe,
        engine.store.database(load.source.db),
        &load.key,
        load.token,
        engine.clock.steady_ms(),
    );
}
