//! Decides whether and when a request is sent: by the circuit breakers, the free connections and the rate limit.

use crate::health::{BreakerTerms, Health};
use crate::scheduler::Scheduler;
use crate::source::SourceId;
use larder_rules::rate_limiter::RateLimiter;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

pub(super) struct Admission {
    pub(super) sources: HashSet<SourceId>,
    pub(super) health: Health,
    pub(super) scheduler: Scheduler<oneshot::Sender<()>>,
    requests_per_second: Option<u64>,
    rate: RateLimiter,
    started: Instant,
    /// Whether a task will dispatch once the rate limit allows it.
    has_timer: bool,
    this: Weak<Mutex<Admission>>,
}

impl Admission {
    pub(super) fn new(connections: usize, requests_per_second: Option<u64>) -> Arc<Mutex<Admission>> {
        Arc::new_cyclic(|this| {
            Mutex::new(Admission {
                sources: HashSet::new(),
                health: Health::default(),
                scheduler: Scheduler::new(connections).with_rate(requests_per_second),
                requests_per_second,
                rate: RateLimiter::default(),
                started: Instant::now(),
                has_timer: false,
                this: this.clone(),
            })
        })
    }

    /// Wakes the requests that get a connection. They wait for the rate limit in the queue, so that the scheduler chooses among them.
    pub(super) fn dispatch(&mut self) {
        let now = Instant::now();
        while self.scheduler.can_grant(self.sources.len(), now) {
            if let Err(wait_ms) = self.admit_rate() {
                return self.dispatch_after(Duration::from_millis(wait_ms));
            }
            let is_failing = |source| self.health.is_failing(source);
            if let Some(waker) = self.scheduler.grant(self.sources.len(), is_failing, now) {
                // A request that has given up returns the connection with its `Turn`.
                let _ = waker.send(());
            }
        }
    }

    fn dispatch_after(&mut self, wait: Duration) {
        if self.has_timer {
            return;
        }
        // Without a runtime, the node is stopping.
        let Ok(runtime) = Handle::try_current() else { return };
        self.has_timer = true;
        let this = self.this.clone();
        runtime.spawn(async move {
            sleep(wait).await;
            if let Some(admission) = this.upgrade() {
                let mut admission = admission.lock();
                admission.has_timer = false;
                admission.dispatch();
            }
        });
    }

    /// Counts a request towards the rate limit. The error is the time to wait, in milliseconds.
    pub(super) fn admit_rate(&self) -> Result<(), u64> {
        self.requests_per_second.map_or(Ok(()), |rate| self.rate.admit(1, rate, self.now_ms()))
    }

    /// Counts a request towards the rate limit, ahead of the queued ones. Returns how long it has to wait.
    #[cfg(feature = "sql")]
    pub(super) fn reserve_rate(&self) -> Duration {
        let now_ms = self.now_ms();
        Duration::from_millis(self.rate.reserve(1, self.requests_per_second.unwrap_or(0), now_ms) - now_ms)
    }

    /// Takes back the count of a request that has got a connection, and is not sent.
    pub(super) fn refund_rate(&self) {
        self.rate.cancel(1, self.requests_per_second.unwrap_or(0));
    }

    pub(super) fn is_open(&self, terms: BreakerTerms, now: Instant) -> bool {
        self.health.is_open(terms)
            || !self.sources.is_empty() && self.sources.iter().all(|source| self.health.is_suspended(*source, now))
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}
