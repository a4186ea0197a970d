//! Ends the waits of a client whose pool has no connection left for the loader's write.
//!
//! A pool lends the loader's connection to the next caller, who waits on it. Once all its connections wait, the write queues
//! behind every other caller. The server sees two signs: a wait closes a cycle of lease holders, and the host, which has had
//! several waits, begins no more. A pool that can grow looks the same when nobody else is calling. So one reader gets nil, as a
//! *probe*. If its connection is back at once, callers are queueing for it, and they get nil until the queue is empty.

/// Fewer waits of a host are no sign of a full pool.
const WAITS_MIN: u32 = 4;

/// Waits of a host belong together if they are less than this apart.
const BURST_GAP_MS: u64 = 1000;

/// How long a host begins no wait before a probe. The time doubles with each probe that finds no queue.
const QUIET_MS: u64 = 40;
const PROBES_MAX: u8 = 5;
const PROBE_MEMORY_MS: u64 = 10_000;

/// A read that follows a nil this quickly comes from a caller that was queueing.
const QUEUED_MS_MAX: u64 = 5;

/// The latest waits that the connections of a host have begun. Times are milliseconds of a monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostWaits {
    latest_ms: u64,
    count: u32,
}

impl HostWaits {
    pub fn add(&mut self, now_ms: u64) {
        let earlier = if now_ms < self.latest_ms + BURST_GAP_MS { self.count } else { 0 };
        *self = HostWaits { latest_ms: now_ms, count: earlier.saturating_add(1) };
    }
}

/// The probes of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct PoolProbe {
    /// When it last got nil in place of a wait.
    released_ms: Option<u64>,
    /// The probes since one has found a queue.
    probes: u8,
}

impl PoolProbe {
    /// Whether a read that has just arrived was queueing, and gets nil.
    pub fn passes(&mut self, now_ms: u64) -> bool {
        let is_queued = self.released_ms.is_some_and(|released_ms| now_ms <= released_ms + QUEUED_MS_MAX);
        if is_queued {
            *self = PoolProbe { released_ms: Some(now_ms), probes: 0 };
        }
        is_queued
    }

    /// How long a read that closes a cycle waits before it asks again. With 0 it gets nil.
    pub fn wait_ms(&mut self, host: HostWaits, now_ms: u64) -> u64 {
        if self.released_ms.is_some_and(|released_ms| now_ms > released_ms + PROBE_MEMORY_MS) {
            *self = PoolProbe::default();
        }
        let quiet_ms = QUIET_MS << self.probes;
        if host.count < WAITS_MIN {
            return quiet_ms;
        }
        let left_ms = (host.latest_ms.max(self.released_ms.unwrap_or(0)) + quiet_ms).saturating_sub(now_ms);
        if left_ms == 0 {
            *self = PoolProbe { released_ms: Some(now_ms), probes: PROBES_MAX.min(self.probes + 1) };
        }
        left_ms
    }
}
