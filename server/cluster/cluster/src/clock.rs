//! The clock for leases: [`now`].
//!
//! It continues while the machine is suspended. `Instant` does not on Linux: after a resume, a primary would consider
//! its lease valid although another node was promoted long ago.

use std::time::Duration;

/// A monotonic clock: the time since an arbitrary moment. Code that measures leases takes a `Clock`, so that tests
/// can pass their own.
pub type Clock = fn() -> Duration;

#[cfg(unix)]
#[inline]
pub fn now() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const ID: ClockId = ClockId::Boottime;
    // On macOS this clock continues during suspension.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const ID: ClockId = ClockId::Monotonic;
    let now = clock_gettime(ID);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// `Instant` is the closest alternative. On Windows it continues during suspension.
#[cfg(not(unix))]
pub fn now() -> Duration {
    use std::sync::LazyLock;
    use std::time::Instant;
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}
