//! The clock that a node is built with. Its parts receive it, and read the time from nowhere else.

#[cfg(any(test, feature = "testing"))]
pub mod testing;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

pub trait Clock: Send + Sync {
    /// The time since 1970.
    fn now(&self) -> Duration;

    /// [`Clock::now`] in milliseconds.
    fn now_ms(&self) -> u64 {
        self.now().as_millis() as u64
    }

    /// Milliseconds of a monotonic clock, for deadlines and timeouts. They start at the system time, and later changes of
    /// the system time do not affect them.
    fn steady_ms(&self) -> u64;

    /// The time since an arbitrary moment, for the leases of primaries. It continues while the machine is suspended.
    fn lease_time(&self) -> Duration {
        larder_cluster::clock::now()
    }

    /// The time left until a deadline in [`Clock::steady_ms`].
    fn duration_until(&self, until_ms: u64) -> Duration {
        Duration::from_millis(until_ms.saturating_sub(self.steady_ms()))
    }
}

/// The clocks of the machine.
pub struct SystemClock {
    started: Instant,
    started_ms: u64,
}

impl Default for SystemClock {
    fn default() -> SystemClock {
        SystemClock { started: Instant::now(), started_ms: system_time().as_millis() as u64 }
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Duration {
        system_time()
    }

    fn steady_ms(&self) -> u64 {
        self.started_ms + self.started.elapsed().as_millis() as u64
    }
}

fn system_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
