//! An origin, and the requests to it: limits, timeouts and retries. [`Admission`] makes the decisions.

mod abandonment;
mod admission;
pub(crate) mod audit_loads;

use crate::capture::Capture;
use crate::error::{FailureKind, LoadError};
use crate::health::{Attempt, BreakerTerms, Hold, Suspension};
use crate::http::HttpOrigin;
use crate::load::LoadRequest;
use crate::load_rate::LoadRate;
use crate::places::Places;
use crate::readers;
use crate::scheduler::{Lane, Ticket};
use crate::source::{Source, SourceId};
use crate::stats::{LoadCounts, OriginStats};
use admission::Admission;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::Span;
use tracing::field::display;

/// The longest pause before the first retry. It doubles with each further one.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Each kind of failure is logged once in this time.
const LOG_INTERVAL_MS: u64 = 10_000;

pub(crate) enum Backend {
    Http(Box<HttpOrigin>),
    #[cfg(feature = "sql")]
    Sql(Box<crate::sql::SqlOrigin>),
}

pub(crate) struct OriginLimits {
    pub(crate) connections: usize,
    /// Shared with the origin that this one has replaced, whose loads may still run or wait.
    pub(crate) places: Arc<Places>,
    /// The keys that are being loaded or wait for it.
    pub(crate) pending_max: u64,
    pub(crate) requests_per_second: Option<u64>,
    /// Enforces that. It is shared like `places`.
    pub(crate) rate: Arc<LoadRate>,
    pub(crate) timeout: Duration,
    pub(crate) soft_timeout: Duration,
    pub(crate) retries: u32,
    pub(crate) breaker: BreakerTerms,
}

#[derive(Default)]
pub(crate) struct OriginCounts {
    pub(crate) of_loads: LoadCounts,
    pub(crate) notifications: AtomicU64,
    /// Whether all changes arrive, by `listen` or by `capture`.
    pub(crate) is_listening: AtomicBool,
    /// Whether the changes that do not arrive may all arrive later.
    pub(crate) is_only_delayed: AtomicBool,
    /// In [`Origin::now_ms`]. 0 while changes arrive in time.
    pub(crate) overdue_since_ms: AtomicU64,
    pub(crate) warm_keys: AtomicU64,
    pub(crate) warm_done: AtomicU64,
}

/// A request's place in its lane, and then its connection.
struct Turn<'a> {
    origin: &'a Origin,
    lane: Lane,
    ticket: Ticket,
    /// When it got its connection.
    granted: Instant,
}

impl Turn<'_> {
    /// Tells the scheduler how long the request has taken, and whether it has ended without an answer.
    fn record(&self, was_cut: bool) {
        let now = Instant::now();
        self.origin.admission.lock().scheduler.record(&self.lane, now - self.granted, was_cut, now);
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut admission = self.origin.admission.lock();
        admission.scheduler.leave(&self.lane, self.ticket);
        admission.dispatch();
    }
}

/// Keys that count as `queued` until this is dropped.
struct QueuedKeys<'a> {
    source: &'a Source,
    count: u64,
}

impl Drop for QueuedKeys<'_> {
    fn drop(&mut self) {
        for counts in self.source.counts() {
            counts.queued.fetch_sub(self.count, Relaxed);
        }
    }
}

/// A server or database that values are loaded from.
pub struct Origin {
    pub name: String,
    pub(crate) backend: Backend,
    pub(crate) limits: OriginLimits,
    pub(crate) counts: OriginCounts,
    /// The channel of PostgreSQL on which changes are announced.
    pub(crate) channel: Option<String>,
    /// Where the listener connects, if not where loads do.
    #[cfg(feature = "sql")]
    pub(crate) listen_address: Option<crate::sql::ListenAddress>,
    pub(crate) capture: Option<Capture>,
    /// Texts that must not reach the log.
    pub(crate) secrets: Vec<String>,
    admission: Arc<Mutex<Admission>>,
    /// Whether it has several sources. Workers read this without the lock.
    is_shared: AtomicBool,
    key_hasher: RandomState,
    started: Instant,
    next_log_ms: [AtomicU64; FailureKind::ROWS.len()],
}

impl Origin {
    pub(crate) fn new(
        name: String,
        backend: Backend,
        limits: OriginLimits,
        channel: Option<String>,
        secrets: Vec<String>,
    ) -> Origin {
        Origin {
            admission: Admission::new(&limits),
            is_shared: AtomicBool::new(false),
            name,
            backend,
            limits,
            channel,
            #[cfg(feature = "sql")]
            listen_address: None,
            capture: None,
            secrets,
            counts: OriginCounts::default(),
            key_hasher: RandomState::new(),
            started: Instant::now(),
            next_log_ms: Default::default(),
        }
    }

    /// The time after which a load has ended, with its wait for a connection and its retries.
    pub fn timeout(&self) -> Duration {
        self.limits.timeout
    }

    /// How long clients wait for a load if they could get a stale value.
    pub fn soft_timeout(&self) -> Duration {
        self.limits.soft_timeout
    }

    pub fn fits_half_of_queue(&self, keys: u64) -> bool {
        keys * 2 <= self.limits.pending_max
    }

    pub(crate) fn is_http(&self) -> bool {
        matches!(self.backend, Backend::Http(_))
    }

    /// The tag of all keys of an origin that announces changes. It makes them stale if announcements were missed.
    pub fn tag(&self) -> Option<String> {
        self.is_followed().then(|| crate::host::tag_of_origin(&self.name))
    }

    /// Whether the node learns of its changes, by `listen` or by `capture`.
    pub fn is_followed(&self) -> bool {
        self.channel.is_some() || self.capture.is_some()
    }

    /// The feed of its changes, if it has `capture`.
    pub fn capture(&self) -> Option<&Capture> {
        self.capture.as_ref()
    }

    /// A message of a library or of the origin, as the log may have it.
    pub(crate) fn without_secrets(&self, message: &str) -> String {
        self.secrets.iter().fold(message.to_owned(), |text, secret| text.replace(secret, "***"))
    }

    /// Names the sources that share the connections and the queue. It has to be called whenever they change.
    pub(crate) fn set_sources(&self, sources: &[Arc<Source>]) {
        let sources: HashSet<SourceId> = sources.iter().map(|source| source.id).collect();
        self.is_shared.store(sources.len() > 1, Relaxed);
        let mut admission = self.admission.lock();
        admission.health.retain(&sources);
        admission.sources = sources;
        admission.dispatch();
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.is_shared.load(Relaxed)
    }

    /// Whether the origin's own breaker is open, or those of all its sources.
    pub(crate) fn is_breaker_open(&self) -> bool {
        self.admission.lock().is_open(self.limits.breaker, Instant::now())
    }

    /// Whether the breaker of one of its sources is open.
    pub(crate) fn is_suspended(&self, source: &Source) -> bool {
        self.admission.lock().health.is_suspended(source.id, Instant::now())
    }

    /// The number of sources whose breaker is open.
    pub(crate) fn suspended_count(&self) -> usize {
        let now = Instant::now();
        let admission = self.admission.lock();
        admission.sources.iter().filter(|source| admission.health.is_suspended(**source, now)).count()
    }

    /// All numbers with their names.
    pub fn stats(&self) -> Vec<(String, u64)> {
        OriginStats::of_origin(self).fields()
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Counts a failure, and logs it unless one of its kind was logged a moment ago.
    pub(crate) fn report(&self, error: &LoadError) {
        let (kind, now_ms) = (error.kind as usize, self.now_ms());
        self.counts.of_loads.failures[kind].fetch_add(1, Relaxed);
        if self.next_log_ms[kind].load(Relaxed) <= now_ms {
            self.next_log_ms[kind].store(now_ms + LOG_INTERVAL_MS, Relaxed);
            let cause = larder_base::user_data::UserData(self.without_secrets(&error.cause)).to_string();
            tracing::warn!(origin = self.name, cause, "a request to an origin failed: {error}");
        }
    }

    /// Makes one request for some keys within the limits, and repeats it after transient failures. The keys have the same
    /// source and rule, and the request ends by the deadline of the first.
    ///
    /// Failures and retries are recorded in the current span.
    pub(crate) async fn request<T>(
        &self,
        loads: &[LoadRequest],
        send: impl AsyncFn() -> Result<T, LoadError>,
    ) -> Result<T, LoadError> {
        self.request_with_retries(loads, send).await.inspect_err(|error| {
            Span::current().record("error.type", error.kind.name()).record("otel.status_description", display(error));
        })
    }

    async fn request_with_retries<T>(
        &self,
        loads: &[LoadRequest],
        send: impl AsyncFn() -> Result<T, LoadError>,
    ) -> Result<T, LoadError> {
        let load = &loads[0];
        let deadline = load.deadline;
        let key = loads.iter().fold(0u64, |sum, load| sum.wrapping_add(self.key_hasher.hash_one(&load.key)));
        let attempt = Attempt { source: load.source.id, key, batch: load.batch, terms: load.breaker_terms };
        let admitted = timeout_at(deadline, self.admit(loads, &attempt)).await;
        let turn = admitted.map_err(|_| FailureKind::Busy)??;
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(FailureKind::Busy.into());
        }
        let may_retry =
            || !readers::are_all_gone(loads) && self.admission.lock().health.may_retry(&attempt, Instant::now());
        for load in loads {
            load.readers.note_sending();
        }
        let mut retries = 0;
        let (result, hold) = loop {
            load.source.count(|counts| &counts.requests);
            let sent = Instant::now();
            let result = tokio::select! {
                biased;
                result = timeout_at(deadline, send()) => Some(result),
                () = turn.until_cancelled(loads, &attempt) => None,
            };
            let now = Instant::now();
            load.source.counts().into_iter().for_each(|counts| counts.record_time(now - sent));
            let Some(result) = result else {
                turn.record(true);
                return Err(FailureKind::Busy.into());
            };
            if !result.as_ref().is_ok_and(Result::is_err) {
                turn.record(result.is_err());
            }
            match &self.backend {
                Backend::Http(http) if result.is_err() => http.give_up_connections(),
                _ => {}
            }
            let result = match result {
                Ok(result) => result,
                // Most of the time was spent in the queue, which says nothing about the origin's health.
                Err(_) if left < load.time_limit() / 2 => return Err(FailureKind::Busy.into()),
                Err(_) => Err(FailureKind::Timeout.into()),
            };
            let retry_after = result.as_ref().err().and_then(|error| error.retry_after);
            let hold = retry_after.map(|wait| Hold::new(wait, deadline, now));
            let pause = with_jitter(RETRY_PAUSE * (1 << retries)).max(retry_after.unwrap_or_default());
            let is_worth_retrying = result.as_ref().is_err_and(|error| error.kind.is_transient())
                && retries < self.limits.retries
                && pause < deadline.saturating_duration_since(now);
            if !is_worth_retrying || !may_retry() {
                break (result, hold);
            }
            sleep(pause).await;
            // Other requests may have failed during the pause.
            if !may_retry() || self.limits.rate.admit().is_err() {
                break (result, hold);
            }
            retries += 1;
            Span::current().record("larder.retries", i64::from(retries));
            load.source.count(|counts| &counts.retries);
        };
        self.record_health(&load.source, &attempt, result.as_ref().err().map(|error| error.kind), hold);
        result
    }

    /// Waits for a connection and for the rate limit.
    async fn admit(&self, loads: &[LoadRequest], attempt: &Attempt) -> Result<Turn<'_>, LoadError> {
        let load = &loads[0];
        let keys = loads.len() as u64;
        let suspended = |why: Suspension| LoadError::new(FailureKind::BreakerOpen, why.text());
        self.admission.lock().health.check(attempt, Instant::now()).map_err(suspended)?;
        for counts in load.source.counts() {
            counts.queued.fetch_add(keys, Relaxed);
        }
        let _queued = QueuedKeys { source: &load.source, count: keys };
        let (waker, granted) = oneshot::channel();
        let mut turn = self.enter_lane(load, attempt, waker);
        tokio::select! {
            biased;
            result = granted => result.map_err(|_| FailureKind::Busy)?,
            () = turn.until_dropped(loads) => return Err(FailureKind::Busy.into()),
        }
        turn.granted = Instant::now();
        let begun = if readers::close_all(loads) {
            Err(FailureKind::Busy.into())
        } else {
            self.admission.lock().health.begin(attempt, Instant::now()).map_err(suspended)
        };
        begun.inspect_err(|_| self.limits.rate.refund())?;
        Ok(turn)
    }

    fn enter_lane(&self, load: &LoadRequest, attempt: &Attempt, waker: oneshot::Sender<()>) -> Turn<'_> {
        let mut admission = self.admission.lock();
        let now = Instant::now();
        let is_repeat = admission.health.is_repeat(attempt, now);
        let lane =
            Lane { source: attempt.source, rule: load.rule_prefix.clone(), is_repeat, unawaited: load.unawaited };
        let ticket = admission.scheduler.enter(&lane, load.concurrency, load.deadline, load.batch, waker, now);
        admission.dispatch();
        Turn { origin: self, lane, ticket, granted: now }
    }

    /// Records how a request has ended, and logs if that opens or closes a breaker.
    fn record_health(&self, source: &Source, attempt: &Attempt, failure: Option<FailureKind>, hold: Option<Hold>) {
        let now = Instant::now();
        let open_breakers = |admission: &Admission| {
            (admission.is_open(self.limits.breaker, now), admission.health.is_suspended(attempt.source, now))
        };
        let mut admission = self.admission.lock();
        let before = open_breakers(&admission);
        admission.health.record(attempt, failure, now);
        if let Some(hold) = hold {
            admission.health.hold(attempt, hold);
        }
        let after = open_breakers(&admission);
        drop(admission);
        let prefix = source.prefix();
        match (before, after) {
            ((false, _), (true, _)) => tracing::warn!(origin = self.name, "the circuit breaker is open"),
            ((true, _), (false, _)) => tracing::info!(origin = self.name, "the origin is answering again"),
            ((_, false), (_, true)) => tracing::warn!(origin = self.name, prefix, "a rule's circuit breaker is open"),
            ((_, true), (_, false)) => tracing::info!(origin = self.name, prefix, "a rule's keys are loading again"),
            _ => {}
        }
    }
}

/// Between half of a pause and all of it, so that loads which failed together do not return together.
pub(crate) fn with_jitter(pause: Duration) -> Duration {
    pause * (500 + (RandomState::new().hash_one(()) % 501) as u32) / 1000
}
