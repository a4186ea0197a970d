//! The clock of the near cache: [`now_ms`]. The only module that uses rustix.
//!
//! Every hit reads the clock, and a precise one would double the cost of a hit. This one lags by up to ten
//! milliseconds.

/// The maximum lag of [`now_ms`], which is the longest timer tick of the system.
pub(super) const LAG_MS_MAX: u64 = 10;

/// A monotonic time in milliseconds.
#[cfg(target_os = "linux")]
#[inline]
pub(super) fn now_ms() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::MonotonicCoarse);
    now.tv_sec as u64 * 1000 + now.tv_nsec as u64 / 1_000_000
}

#[cfg(not(target_os = "linux"))]
pub(super) fn now_ms() -> u64 {
    use std::sync::LazyLock;
    use std::time::Instant;
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    #[test]
    fn it_follows_the_precise_clock() {
        let (start, start_ms) = (Instant::now(), now_ms());
        while now_ms() < start_ms + 50 {
            assert!(start.elapsed() < Duration::from_secs(60), "the clock does not advance");
        }
        assert!(start.elapsed() >= Duration::from_millis(39), "{:?}", start.elapsed());
    }
}
