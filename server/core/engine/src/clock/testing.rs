//! A clock for tests.

use super::{Clock, SystemClock};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A clock that runs until a test stops it, and then moves by hand.
#[derive(Default)]
pub struct TestClock {
    running: SystemClock,
    /// 0 while it runs.
    stopped_ms: AtomicU64,
}

impl TestClock {
    pub fn stopped_at(ms: u64) -> Arc<TestClock> {
        Arc::new(TestClock { stopped_ms: AtomicU64::new(ms), ..TestClock::default() })
    }

    /// Stops the clock at a time in milliseconds since 1970.
    pub fn stop_at(&self, ms: u64) {
        self.stopped_ms.store(ms, Relaxed);
    }
}

impl Clock for TestClock {
    fn now(&self) -> Duration {
        match self.stopped_ms.load(Relaxed) {
            0 => self.running.now(),
            stopped_ms => Duration::from_millis(stopped_ms),
        }
    }

    fn steady_ms(&self) -> u64 {
        match self.stopped_ms.load(Relaxed) {
            0 => self.running.steady_ms(),
            stopped_ms => stopped_ms,
        }
    }
}
