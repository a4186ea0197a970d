//! Notices that the process has hung, as when it is paused or its machine is.
//!
//! Its clients give up meanwhile, and write through another node. Their old requests are still in this node's sockets, and
//! would be forwarded over the newer writes. So no request runs while the heartbeat is overdue, and the connections are closed
//! before they run again.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::Duration;

/// The clients of a node that is no primary find another one at any time. Few have a shorter timeout than this.
const HANG_MIN: Duration = Duration::from_secs(1);

/// A primary's last report to the leader may be this much older than its hang.
const REPORT_AGE_MAX: Duration = Duration::from_millis(500);

/// The time between a hang and the closing. In it, the node accepts the connections that were opened during the hang, and sends
/// the replies that it still owes.
const SETTLE_TIME: Duration = Duration::from_millis(200);

/// The shortest hang after which clients may use another node. Those of a primary wait for its replacement.
pub fn hang_min(is_primary: bool, node_timeout: Duration) -> Duration {
    if is_primary { node_timeout.saturating_sub(REPORT_AGE_MAX).max(HANG_MIN) } else { HANG_MIN }
}

/// Times are in milliseconds on the clock of `Cluster::now`.
pub struct HangDetector {
    /// Requests may run until then.
    trusted_until_ms: AtomicU64,
    /// When the last hang was noticed; 0 once its connections are closed.
    resumed_ms: AtomicU64,
}

impl HangDetector {
    pub fn new() -> HangDetector {
        HangDetector { trusted_until_ms: AtomicU64::new(u64::MAX), resumed_ms: AtomicU64::new(0) }
    }

    pub fn holds_requests(&self, now: Duration) -> bool {
        now.as_millis() as u64 > self.trusted_until_ms.load(Acquire)
    }

    /// Takes a heartbeat, from one thread only. After a hang, it calls `disconnect` before any request may run again.
    pub fn beat(&self, now: Duration, hang_min: Duration, disconnect: impl FnOnce()) {
        let now_ms = now.as_millis() as u64;
        if self.holds_requests(now) {
            if self.resumed_ms.load(Relaxed) == 0 {
                self.resumed_ms.store(now_ms, Relaxed);
                tracing::warn!("this node has hung, so it drops the requests and connections on forward-port");
            }
            if now_ms < self.resumed_ms.load(Relaxed) + SETTLE_TIME.as_millis() as u64 {
                return;
            }
            disconnect();
            self.resumed_ms.store(0, Relaxed);
        }
        self.trusted_until_ms.store((now + hang_min).as_millis() as u64, Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_held_from_a_hang_until_its_connections_are_closed() {
        let detector = HangDetector::new();
        for (now_ms, is_held_before, is_held_after) in
            [(5000, false, false), (5900, false, false), (7000, true, true), (7100, true, true), (7200, true, false)]
        {
            let now = Duration::from_millis(now_ms);
            assert_eq!(detector.holds_requests(now), is_held_before, "at {now_ms}");
            let mut has_disconnected = false;
            detector.beat(now, HANG_MIN, || has_disconnected = true);
            assert_eq!(detector.holds_requests(now), is_held_after, "at {now_ms}");
            assert_eq!(has_disconnected, is_held_before && !is_held_after, "at {now_ms}");
        }
    }
}
