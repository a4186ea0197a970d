//! Limits requests or bytes per second, for the keys of a rule or for a user.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// A lock-free rate limiter (generic cell rate algorithm, ITU-T I.371). It stores a single number: the time at which
/// the allowance for all accepted requests is replenished.
#[derive(Debug, Default)]
pub struct RateLimiter {
    /// Nanoseconds of a monotonic clock.
    replenished_ns: AtomicU64,
}

/// The largest burst: the requests of one second.
const BURST_NS: u64 = 1_000_000_000;

impl RateLimiter {
    /// Accepts all of the requests or none.
    ///
    /// # Errors
    ///
    /// If the limit is exceeded: the number of milliseconds after which the requests would be accepted. A single batch
    /// larger than the limit is accepted if the full burst is available.
    pub fn admit(&self, requests: u64, per_second: u64, now_ms: u64) -> Result<(), u64> {
        let now = now_ms * 1_000_000;
        let cost = cost_ns(requests, per_second.max(1));
        let mut replenished = self.replenished_ns.load(Relaxed);
        loop {
            let next = replenished.max(now) + cost;
            let limit = now + BURST_NS.max(cost);
            if next > limit {
                return Err((next - limit).div_ceil(1_000_000));
            }
            match self.replenished_ns.compare_exchange_weak(replenished, next, Relaxed, Relaxed) {
                Ok(_) => return Ok(()),
                Err(other) => replenished = other,
            }
        }
    }

    /// Takes an amount from the allowance, if need be from that of the future. Returns the time in milliseconds from which
    /// it is covered. A rate of 0 is unlimited.
    pub fn reserve(&self, amount: u64, per_second: u64, now_ms: u64) -> u64 {
        if per_second == 0 {
            return now_ms;
        }
        let cost = cost_ns(amount, per_second);
        let next = |replenished: u64| replenished.max(now_ms * 1_000_000).saturating_add(cost);
        let before = self.replenished_ns.update(Relaxed, Relaxed, next);
        next(before).saturating_sub(BURST_NS).div_ceil(1_000_000).max(now_ms)
    }

    /// Returns a reserved amount that was not used.
    pub fn cancel(&self, amount: u64, per_second: u64) {
        if per_second > 0 {
            self.replenished_ns.update(Relaxed, Relaxed, |at| at.saturating_sub(cost_ns(amount, per_second)));
        }
    }

    /// Makes the full burst available.
    pub fn reset(&self) {
        self.replenished_ns.store(0, Relaxed);
    }
}

/// The time in which this amount is replenished.
fn cost_ns(amount: u64, per_second: u64) -> u64 {
    amount.saturating_mul(BURST_NS) / per_second
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_accepted_up_to_the_rate() {
        let rate = RateLimiter::default();
        let admitted = |from: u64, to: u64| (from..to).filter(|ms| rate.admit(1, 100, *ms).is_ok()).count();
        assert_eq!(admitted(10_000, 10_500), 149, "one burst, plus the refill of half a second");
        assert_eq!(admitted(10_500, 12_501), 201);
        assert_eq!(rate.admit(1, 100, 12_500), Err(10));
        assert_eq!(rate.admit(30, 100, 12_500), Err(300));
        assert_eq!(rate.admit(30, 100, 12_800), Ok(()));
    }

    #[test]
    fn reservations_are_covered_in_their_order() {
        let rate = RateLimiter::default();
        assert_eq!([100, 1, 50].map(|amount| rate.reserve(amount, 100, 5_000)), [5_000, 5_010, 5_510]);
        rate.cancel(50, 100);
        assert_eq!(rate.reserve(1, 100, 5_000), 5_020);
        assert_eq!(rate.reserve(101, 100, 60_000), 60_010, "a pause saves only one burst");
        assert!(rate.reserve(u64::MAX, 1, 60_000) > 1 << 40);
        assert_eq!(rate.reserve(1, 0, 60_000), 60_000);
    }

    #[test]
    fn a_large_batch_is_accepted_with_a_full_burst() {
        let rate = RateLimiter::default();
        assert_eq!(rate.admit(500, 100, 1_000), Ok(()));
        assert_eq!(rate.admit(500, 100, 2_000), Err(4_000));
        assert_eq!(rate.admit(500, 100, 6_000), Ok(()));
    }
}
