//! The load of a key, from its place in the queue to its result.

use crate::cache_control::Lifetime;
use crate::error::{FailureKind, LoadError};
use crate::health::BreakerTerms;
use crate::host::Host;
use crate::origin::Backend;
use crate::readers::Readers;
use crate::scheduler::has_room_in_queue;
use crate::source::Source;
use larder_rules::{Rule, RulePolicy};
use parking_lot::Mutex;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::Instant;
use tracing::Instrument;

/// The most keys in one bulk query.
pub(crate) const BULK_MAX: usize = 512;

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

pub struct FailedLoad {
    pub key: Vec<u8>,
    pub kind: FailureKind,
}

/// A key to load. It counts towards the queue of its origin until it is dropped.
pub struct LoadRequest {
    pub source: Arc<Source>,
    pub key: Box<[u8]>,
    /// Identifies the load for the node.
    pub token: u64,
    /// The value in the cache, if the origin may confirm it: see [`Lifetime::has_etag`].
    pub old_value: Option<Vec<u8>>,
    /// The tags for what the load reads besides the key's own rows. They are known before its value is read.
    pub read_tags: Arc<OnceLock<Vec<String>>>,
    pub readers: Arc<Readers>,
    pub(crate) deadline: Instant,
    time_limit: Duration,
    /// The part of that time which is left after the rule's `lease-wait`.
    pub(crate) unawaited: Duration,
    /// When it was started together with others.
    pub(crate) batch: Instant,
    pub(crate) rule_prefix: Arc<[u8]>,
    /// The rule's `origin-concurrency`.
    pub(crate) concurrency: Option<usize>,
    pub(crate) breaker_terms: BreakerTerms,
    /// Gets the key if the load fails.
    pub(crate) failures: Option<Arc<Mutex<Vec<FailedLoad>>>>,
}

impl LoadRequest {
    /// Enters the queue. The time limit counts from now. `rule` is the key's cache rule, whose `lease-time`,
    /// `origin-concurrency`, `circuit-breaker` and `back-off` apply.
    ///
    /// # Errors
    ///
    /// [`FailureKind::Busy`] if the queue, or the source's share of it, is full.
    pub fn new(source: &Arc<Source>, key: &[u8], token: u64, rule: &Rule) -> Result<LoadRequest, LoadError> {
        let origin = &source.origin;
        let policy = &rule.policy;
        let has_lease_time = policy.lease_time != RulePolicy::default().lease_time;
        let time_limit = if has_lease_time { policy.lease_time.min(origin.timeout()) } else { origin.timeout() };
        let of_rule = |failures_max| BreakerTerms { failures_max, probe_interval: policy.back_off };
        let now = Instant::now();
        let [own, all] = source.counts().map(|counts| counts.pending.fetch_add(1, Relaxed));
        let request = LoadRequest {
            source: source.clone(),
            key: key.into(),
            token,
            old_value: None,
            read_tags: Arc::default(),
            readers: Arc::new(Readers::new(now)),
            deadline: now + time_limit,
            time_limit,
            unawaited: time_limit.saturating_sub(policy.lease_wait.unwrap_or(time_limit)),
            batch: now,
            rule_prefix: Arc::from(&*rule.prefix),
            concurrency: policy.origin_concurrency,
            breaker_terms: policy.circuit_breaker.map_or(origin.limits.breaker, of_rule),
            failures: None,
        };
        if has_room_in_queue(own, origin.limits.pending_max.saturating_sub(all), origin.is_shared()) {
            return Ok(request);
        }
        let error = LoadError::from(FailureKind::Busy);
        request.report(&error);
        Err(error)
    }

    /// The time after which the load has ended: the origin's `timeout`, or a shorter `lease-time` that its rule has set.
    pub fn time_limit(&self) -> Duration {
        self.time_limit
    }

    /// Equal for loads that may share a bulk query.
    fn group(&self) -> (u64, &[u8]) {
        (self.source.id.0, &*self.rule_prefix)
    }

    fn report(&self, error: &LoadError) {
        self.source.own_counts.failures[error.kind as usize].fetch_add(1, Relaxed);
        self.source.origin.report(error);
    }

    /// Asks the origin once. The boxes keep the tasks small that wait in the queue.
    pub(crate) async fn send(&self, parts: &[String]) -> Result<Loaded, LoadError> {
        match &self.source.origin.backend {
            Backend::Http(http) => Box::pin(http.load(self, parts)).await,
            #[cfg(feature = "sql")]
            Backend::Sql(sql) => Box::pin(sql.load(self, parts)).await,
        }
    }

    /// Counts the result, and passes it to the node.
    pub(crate) fn finish(self, host: &dyn Host, result: Result<Loaded, LoadError>) {
        match &result {
            Ok(loaded) => {
                self.source.count(|counts| &counts.loads);
                if loaded.value.is_none() {
                    self.source.count(|counts| &counts.absent);
                }
            }
            Err(error) if error.kind == FailureKind::Busy && self.readers.close() => {
                self.source.count(|counts| &counts.abandoned);
            }
            Err(error) => self.report(error),
        }
        if let (Some(failures), Err(error)) = (&self.failures, &result) {
            failures.lock().push(FailedLoad { key: self.key.to_vec(), kind: error.kind });
        }
        host.finish(&self, result);
    }
}

impl Drop for LoadRequest {
    fn drop(&mut self) {
        for counts in self.source.counts() {
            counts.pending.fetch_sub(1, Relaxed);
        }
    }
}

/// Starts a task for each request to an origin.
pub(crate) fn spawn_loads(host: &Rc<dyn Host>, mut requests: Vec<LoadRequest>) -> Vec<JoinHandle<()>> {
    let batch = Instant::now();
    requests.iter_mut().for_each(|request| request.batch = batch);
    requests.sort_by(|one, other| one.group().cmp(&other.group()));
    let (mut requests, mut tasks) = (requests.into_iter().peekable(), Vec::new());
    while let Some(first) = requests.next() {
        let shares_query = |next: &LoadRequest| first.source.bulk.is_some() && next.group() == first.group();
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
    let attempt = async || request.send(&parts).await;
    let result = origin.request(std::slice::from_ref(&request), attempt).instrument(request.source.load_span(1)).await;
    request.finish(&*host, result);
}
