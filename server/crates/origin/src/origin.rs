//! An origin, and what protects it: limits, timeouts, retries and a circuit breaker.

use crate::error::{FailureKind, LoadError};
use crate::http::HttpOrigin;
use larder_rules::circuit_breaker::CircuitBreaker;
use larder_rules::rate_limiter::RateLimiter;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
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
    /// The keys that are being loaded or wait for it.
    pub(crate) pending_max: u64,
    pub(crate) requests_per_second: Option<u64>,
    pub(crate) timeout: Duration,
    pub(crate) soft_timeout: Duration,
    pub(crate) retries: u32,
    pub(crate) failures_max: u32,
    pub(crate) probe_interval: Duration,
}

#[derive(Default)]
pub(crate) struct OriginCounts {
    pub(crate) pending: AtomicU64,
    pub(crate) loads: AtomicU64,
    pub(crate) absent: AtomicU64,
    pub(crate) notifications: AtomicU64,
    pub(crate) is_listening: AtomicBool,
    pub(crate) warm_keys: AtomicU64,
    pub(crate) warm_done: AtomicU64,
    invalid_keys: AtomicU64,
    requests: AtomicU64,
    retries: AtomicU64,
    failures: [AtomicU64; FailureKind::ROWS.len()],
}

/// A server or database that values are loaded from.
pub struct Origin {
    pub name: String,
    pub(crate) backend: Backend,
    pub(crate) limits: OriginLimits,
    pub(crate) counts: OriginCounts,
    /// The channel of PostgreSQL on which changes are announced.
    pub(crate) channel: Option<String>,
    /// Texts that must not reach the log.
    secrets: Vec<String>,
    connections: Semaphore,
    rate: RateLimiter,
    breaker: CircuitBreaker,
    /// Whether the breaker has opened, and no probe has succeeded since.
    is_tripped: AtomicBool,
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
            connections: Semaphore::new(limits.connections),
            name,
            backend,
            limits,
            channel,
            secrets,
            counts: OriginCounts::default(),
            rate: RateLimiter::default(),
            breaker: CircuitBreaker::default(),
            is_tripped: AtomicBool::new(false),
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

    pub(crate) fn is_http(&self) -> bool {
        matches!(self.backend, Backend::Http(_))
    }

    /// The tag of all keys of an origin that announces changes. It makes them stale if announcements were missed.
    pub fn tag(&self) -> Option<String> {
        self.channel.as_ref().map(|_| format!("origin:{}", self.name))
    }

    /// Counts a key that was answered without a load, since the origin cannot have it.
    pub fn count_invalid_key(&self) {
        self.counts.invalid_keys.fetch_add(1, Relaxed);
    }

    /// The counters: name, description and value.
    pub fn counters(&self) -> [(&'static str, &'static str, u64); 6] {
        let counts = &self.counts;
        [
            ("loads", "Key lookups answered by the origin.", counts.loads.load(Relaxed)),
            ("absent", "Key lookups that found nothing at the origin.", counts.absent.load(Relaxed)),
            ("invalid_keys", "Reads of keys whose parts have the wrong type.", counts.invalid_keys.load(Relaxed)),
            ("requests", "Queries or HTTP requests sent to the origin.", counts.requests.load(Relaxed)),
            ("retries", "Retries of failed origin requests.", counts.retries.load(Relaxed)),
            ("notifications", "Change notifications received from the origin.", counts.notifications.load(Relaxed)),
        ]
    }

    /// The gauges: name, description and value.
    pub fn gauges(&self) -> [(&'static str, &'static str, u64); 5] {
        let counts = &self.counts;
        [
            ("pending", "Keys being loaded from the origin, or queued.", counts.pending.load(Relaxed)),
            ("breaker_open", "Whether the origin's circuit breaker is open.", self.is_tripped.load(Relaxed).into()),
            (
                "listening",
                "Whether the node is listening for origin notifications.",
                counts.is_listening.load(Relaxed).into(),
            ),
            ("warm_keys", "Preload keys returned by warm queries.", counts.warm_keys.load(Relaxed)),
            ("warm_done", "Preload keys processed.", counts.warm_done.load(Relaxed)),
        ]
    }

    /// The number of failures of each kind.
    pub fn failures(&self) -> impl Iterator<Item = (&'static str, u64)> {
        FailureKind::ROWS.iter().zip(&self.counts.failures).map(|((_, name, _), count)| (*name, count.load(Relaxed)))
    }

    /// All numbers with their names.
    pub fn stats(&self) -> Vec<(String, u64)> {
        let numbers = self.counters().into_iter().chain(self.gauges()).map(|(name, _, count)| (name.to_owned(), count));
        numbers.chain(self.failures().map(|(name, count)| (format!("errors_{name}"), count))).collect()
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Counts a failure, and logs it unless one of its kind was logged a moment ago.
    pub(crate) fn report(&self, error: &LoadError) {
        let (kind, now_ms) = (error.kind as usize, self.now_ms());
        self.counts.failures[kind].fetch_add(1, Relaxed);
        if self.next_log_ms[kind].load(Relaxed) <= now_ms {
            self.next_log_ms[kind].store(now_ms + LOG_INTERVAL_MS, Relaxed);
            let cause = self.secrets.iter().fold(error.cause.clone(), |text, secret| text.replace(secret, "***"));
            tracing::warn!(origin = self.name, cause, "a request to an origin failed: {error}");
        }
    }

    /// Makes a request within the limits, and repeats it after transient failures. It ends by the deadline.
    ///
    /// Failures and retries are recorded in the current span.
    pub(crate) async fn request<T>(
        &self,
        deadline: Instant,
        attempt: impl AsyncFn() -> Result<T, LoadError>,
    ) -> Result<T, LoadError> {
        self.request_with_retries(deadline, attempt).await.inspect_err(|error| {
            Span::current().record("error.type", error.kind.name()).record("otel.status_description", display(error));
        })
    }

    async fn request_with_retries<T>(
        &self,
        deadline: Instant,
        attempt: impl AsyncFn() -> Result<T, LoadError>,
    ) -> Result<T, LoadError> {
        let _connection = timeout_at(deadline, self.admit()).await.unwrap_or(Err(FailureKind::Busy))?;
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(FailureKind::Busy.into());
        }
        let mut retries = 0;
        loop {
            self.counts.requests.fetch_add(1, Relaxed);
            let result = match timeout_at(deadline, attempt()).await {
                Ok(result) => result,
                // Most of the time was spent in the queue, which says nothing about the origin's health.
                Err(_) if left < self.limits.timeout / 2 => return Err(FailureKind::Busy.into()),
                Err(_) => Err(FailureKind::Timeout.into()),
            };
            let failure = result.as_ref().err().map(|error| error.kind);
            let pause = with_jitter(RETRY_PAUSE * (1 << retries));
            let may_retry = failure.is_some_and(FailureKind::is_transient)
                && retries < self.limits.retries
                && !self.is_tripped.load(Relaxed)
                && Instant::now() + pause < deadline
                && self.admit_rate().is_ok();
            if !may_retry {
                self.record_health(!failure.is_some_and(FailureKind::is_outage));
                return result;
            }
            sleep(pause).await;
            retries += 1;
            Span::current().record("larder.retries", i64::from(retries));
            self.counts.retries.fetch_add(1, Relaxed);
        }
    }

    /// Waits for a connection and for the rate limit.
    async fn admit(&self) -> Result<SemaphorePermit<'_>, FailureKind> {
        let check_breaker = || if self.breaker.is_open(self.now_ms()) { Err(FailureKind::BreakerOpen) } else { Ok(()) };
        check_breaker()?;
        let permit = self.connections.acquire().await.expect("the semaphore is never closed");
        while let Err(wait_ms) = check_breaker().map(|()| self.admit_rate())? {
            sleep(Duration::from_millis(wait_ms)).await;
        }
        let OriginLimits { failures_max, probe_interval, .. } = self.limits;
        self.breaker.record_attempt(failures_max, probe_interval.as_millis() as u64, self.now_ms());
        Ok(permit)
    }

    /// The error is the time to wait, in milliseconds.
    fn admit_rate(&self) -> Result<(), u64> {
        self.limits.requests_per_second.map_or(Ok(()), |rate| self.rate.admit(1, rate, self.now_ms()))
    }

    fn record_health(&self, is_healthy: bool) {
        let (OriginLimits { failures_max, probe_interval, .. }, now_ms) = (&self.limits, self.now_ms());
        match is_healthy {
            true => self.breaker.record_success(),
            false => self.breaker.record_failure(*failures_max, probe_interval.as_millis() as u64, now_ms),
        }
        let is_open = self.breaker.is_open(now_ms);
        match (self.is_tripped.swap(is_open, Relaxed), is_open) {
            (false, true) => tracing::warn!(origin = self.name, "the circuit breaker is open: only probes are sent"),
            (true, false) => tracing::info!(origin = self.name, "the origin is answering again"),
            _ => {}
        }
    }
}

/// Between half of a pause and all of it, so that loads which failed together do not return together.
pub(crate) fn with_jitter(pause: Duration) -> Duration {
    pause * (500 + (RandomState::new().hash_one(()) % 501) as u32) / 1000
}
