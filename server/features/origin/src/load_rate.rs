//! The limit on the requests that a server gets in a second. It holds across reloads of the origins file.

use larder_rules::rate_limiter::RateLimiter;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) struct LoadRate {
    /// 0 without a limit.
    per_second: AtomicU64,
    limiter: RateLimiter,
    started: Instant,
}

impl LoadRate {
    pub(crate) fn new(per_second: Option<u64>) -> Arc<LoadRate> {
        let per_second = AtomicU64::new(per_second.unwrap_or(0));
        Arc::new(LoadRate { per_second, limiter: RateLimiter::default(), started: Instant::now() })
    }

    pub(crate) fn set(&self, per_second: Option<u64>) {
        self.per_second.store(per_second.unwrap_or(0), Relaxed);
    }

    /// Counts a request if it may be sent now. The error is the time to wait.
    pub(crate) fn admit(&self) -> Result<(), Duration> {
        match self.per_second.load(Relaxed) {
            0 => Ok(()),
            rate => self.limiter.admit(1, rate, self.now_ms()).map_err(Duration::from_millis),
        }
    }

    /// Counts a further query of a request, ahead of the queued requests, and waits until it may be sent.
    #[cfg(feature = "sql")]
    pub(crate) async fn wait(&self) {
        let now_ms = self.now_ms();
        let due_ms = self.limiter.reserve(1, self.per_second.load(Relaxed), now_ms);
        if due_ms > now_ms {
            tokio::time::sleep(Duration::from_millis(due_ms - now_ms)).await;
        }
    }

    /// Takes back the count of a request that is not sent.
    pub(crate) fn refund(&self) {
        self.limiter.cancel(1, self.per_second.load(Relaxed));
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}
