//! All origins of a node, and the thread that runs their loads.

use crate::cache_control::Lifetime;
use crate::config::{self, OriginFile, OriginFileError};
use crate::error::{FailureKind, LoadError};
use crate::origin::{Backend, Origin};
use crate::source::Source;
use larder_rules::RulePolicy;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{Instant, MissedTickBehavior};
use tracing::Instrument;

/// The most keys in one bulk query.
pub(crate) const BULK_MAX: usize = 512;
/// The interval of [`Host::tick`].
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    String(Vec<u8>),
    /// At least one field, with its value.
    Hash(Vec<(String, Vec<u8>)>),
}

/// The answer of an origin.
#[derive(Clone, Debug, Default)]
pub struct Loaded {
    /// `None` if the origin does not have the key.
    pub value: Option<Value>,
    pub lifetime: Lifetime,
}

/// A key to load. It counts towards the queue of its origin until it is dropped.
pub struct LoadRequest {
    pub source: Arc<Source>,
    pub key: Box<[u8]>,
    /// Identifies the load for the node.
    pub token: u64,
    /// The value in the cache, if the origin may confirm it: see [`Lifetime::has_etag`].
    pub old_value: Option<Vec<u8>>,
    pub(crate) deadline: Instant,
}

impl LoadRequest {
    /// Enters the queue. The timeout counts from now.
    ///
    /// # Errors
    ///
    /// [`FailureKind::Busy`] if the queue is full.
    pub fn new(source: &Arc<Source>, key: &[u8], token: u64) -> Result<LoadRequest, LoadError> {
        let origin = &source.origin;
        let is_full = origin.counts.pending.fetch_add(1, Relaxed) >= origin.limits.pending_max;
        let deadline = Instant::now() + origin.timeout();
        let request = LoadRequest { source: source.clone(), key: key.into(), token, old_value: None, deadline };
        if is_full { Err(FailureKind::Busy.into()).inspect_err(|error| origin.report(error)) } else { Ok(request) }
    }

    /// Counts the result, and passes it to the node.
    pub(crate) fn finish(self, host: &dyn Host, result: Result<Loaded, LoadError>) {
        let origin = &self.source.origin;
        match &result {
            Ok(loaded) => {
                origin.counts.loads.fetch_add(1, Relaxed);
                origin.counts.absent.fetch_add(loaded.value.is_none().into(), Relaxed);
            }
            Err(error) => origin.report(error),
        }
        host.finish(&self, result);
    }
}

impl Drop for LoadRequest {
    fn drop(&mut self) {
        self.source.origin.counts.pending.fetch_sub(1, Relaxed);
    }
}

/// A change at an origin.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Remove the key.
    Invalidate(String),
    /// Load the key again if it is cached.
    Refresh(String),
    /// Remove the keys with this tag.
    InvalidateTag(String),
    /// Make the keys with this tag stale.
    RefreshTag(String),
    /// This node may have missed changes to the keys with this tag.
    Missed(String),
}

/// The node, as the thread of the origins sees it.
pub trait Host {
    /// Takes the result of a load.
    fn finish(&self, request: &LoadRequest, result: Result<Loaded, LoadError>);
    /// Applies a change to a database.
    fn apply(&self, db: usize, change: Change);
    /// Whether the node can store keys now.
    fn is_ready(&self) -> bool;
    /// Begins loads for those keys that the node serves and lacks. The caller runs them.
    fn begin_preload(&self, source: &Arc<Source>, keys: &[Vec<u8>]) -> Vec<LoadRequest>;
    /// Does periodic work. Returns whether the node keeps running.
    fn tick(&self) -> bool;
}

/// The origins of a node.
pub struct Origins {
    file: OriginFile,
    queue: Mutex<Vec<LoadRequest>>,
    has_requests: Notify,
}

impl Origins {
    /// Reads the file of the setting `origins`, and the credentials that it names. Connects to nothing.
    ///
    /// # Errors
    ///
    /// The first error, with its line.
    pub fn read(path: &Path) -> Result<Origins, OriginFileError> {
        Ok(Origins { file: config::read(path)?, queue: Mutex::default(), has_requests: Notify::new() })
    }

    pub fn all(&self) -> &[Arc<Origin>] {
        &self.file.origins
    }

    pub fn sources(&self) -> &[Arc<Source>] {
        &self.file.sources
    }

    /// The cache rule for the prefix of each source.
    pub fn rules(&self) -> &BTreeMap<Box<[u8]>, RulePolicy> {
        &self.file.rules
    }

    /// The first source whose pattern matches a key.
    pub fn source_of(&self, db: usize, key: &[u8]) -> Option<&Arc<Source>> {
        self.sources().iter().find(|source| source.db == db && source.pattern.split(key, |_| ()))
    }

    /// The source of a named query. Its keys are in the slot of the name.
    pub fn named_query(&self, name: &[u8]) -> Option<&Arc<Source>> {
        self.sources().iter().find(|source| source.query_name.as_ref().is_some_and(|own| own.as_bytes() == name))
    }

    /// Starts loads, without waiting. Those of one call share bulk queries.
    pub fn load(&self, requests: Vec<LoadRequest>) {
        if !requests.is_empty() {
            self.queue.lock().extend(requests);
            self.has_requests.notify_one();
        }
    }

    /// Runs loads on this thread until [`Host::tick`] ends it. Loads that are under way then get no result.
    pub fn run(&self, runtime: Runtime, host: &Rc<dyn Host>) {
        runtime.block_on(LocalSet::new().run_until(async {
            #[cfg(feature = "sql")]
            crate::sql::start_background_tasks(self, host);
            let mut ticks = tokio::time::interval(TICK);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    () = self.has_requests.notified() => {
                        let requests = std::mem::take(&mut *self.queue.lock());
                        spawn_loads(host, requests);
                    }
                    _ = ticks.tick() => if !host.tick() { break },
                }
            }
        }));
        // A name lookup that hangs must not keep the node from stopping.
        runtime.shutdown_background();
    }
}

/// Starts a task for each request to an origin.
pub(crate) fn spawn_loads(host: &Rc<dyn Host>, mut requests: Vec<LoadRequest>) -> Vec<JoinHandle<()>> {
    requests.sort_by_key(|request| Arc::as_ptr(&request.source));
    let (mut requests, mut tasks) = (requests.into_iter().peekable(), Vec::new());
    while let Some(first) = requests.next() {
        let shares_query = |next: &LoadRequest| first.source.bulk.is_some() && Arc::ptr_eq(&next.source, &first.source);
        let mut group: Vec<_> = std::iter::from_fn(|| requests.next_if(shares_query)).take(BULK_MAX - 1).collect();
        group.insert(0, first);
        #[cfg(feature = "sql")]
        if group.len() > 1 {
            tasks.push(spawn_local(crate::sql::load_bulk(host.clone(), group)));
            continue;
        }
        tasks.extend(group.into_iter().map(|request| spawn_local(load_one(host.clone(), request))));
    }
    tasks
}

pub(crate) async fn load_one(host: Rc<dyn Host>, request: LoadRequest) {
    let Some(parts) = request.source.parts(&request.key) else { return request.finish(&*host, Ok(Loaded::default())) };
    let origin = &request.source.origin;
    // The boxes keep the tasks small that wait in the queue.
    let attempt = async || match &origin.backend {
        Backend::Http(http) => Box::pin(http.load(&request, &parts)).await,
        #[cfg(feature = "sql")]
        Backend::Sql(sql) => Box::pin(sql.load(&request, &parts)).await,
    };
    let result = origin.request(request.deadline, attempt).instrument(request.source.load_span(1)).await;
    request.finish(&*host, result);
}
