//! A circuit breaker: after several failed loads in a row, clients are no longer asked to load from the origin for a
//! while. (Nygard, "Release It!", 2007.)

use larder_base::store_if_changed;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

/// Counts the failed loads of a rule since the last successful one. Times are milliseconds of a monotonic clock.
#[derive(Debug, Default)]
pub struct CircuitBreaker {
    failures: AtomicU32,
    until_ms: AtomicU64,
}

impl CircuitBreaker {
    /// Records a failed load. After `failures_max` failures in a row, the breaker opens for `open_ms`.
    pub fn record_failure(&self, failures_max: u32, open_ms: u64, now_ms: u64) {
        if self.failures.fetch_add(1, Relaxed).saturating_add(1) >= failures_max {
            self.until_ms.store(now_ms + open_ms, Relaxed);
        }
    }

    /// Records a successful load, which closes the breaker.
    pub fn record_success(&self) {
        store_if_changed!(self.failures, 0);
        store_if_changed!(self.until_ms, 0);
    }

    /// Whether loads are currently blocked.
    pub fn is_open(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms.load(Relaxed)
    }

    /// Records the start of a load. If the breaker was open before, this load is a probe: others stay blocked until it
    /// ends or `open_ms` have passed.
    pub fn record_attempt(&self, failures_max: u32, open_ms: u64, now_ms: u64) {
        if self.failures.load(Relaxed) >= failures_max {
            self.until_ms.store(now_ms + open_ms, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_breaker_allows_one_probe_per_interval() {
        let breaker = CircuitBreaker::default();
        let fails = |now_ms| breaker.record_failure(3, 100, now_ms);
        fails(0);
        fails(1);
        assert!(!breaker.is_open(1));
        breaker.record_attempt(3, 100, 2);
        assert!(!breaker.is_open(2));
        fails(3);
        assert!(breaker.is_open(102) && !breaker.is_open(103));
        breaker.record_attempt(3, 100, 103);
        assert!(breaker.is_open(104), "one probe is enough to test the origin");
        fails(150);
        assert!(breaker.is_open(249) && !breaker.is_open(250));
        breaker.record_attempt(3, 100, 250);
        breaker.record_success();
        assert!(!breaker.is_open(251));
        fails(252);
        assert!(!breaker.is_open(252), "the failure count restarts");
    }
}
