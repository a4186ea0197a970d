//! Ends the waits of a client whose pool has no connection left for the loader's write.
//!
//! A pool lends the loader's connection to the next caller, who waits on it. Once all its connections wait, the write queues
//! behind every other caller. The server sees two signs: a wait closes a cycle of lease holders, and the host
//! begins no more waits. A pool with room looks the same when nobody else is calling. So one reader gets nil,
//! as a *probe*. If its connection is back at once, callers are queueing for it, and they get nil until the queue is empty. If
//! not, the host's pool is known to hold that many waits.
//!
//! A host may have other pools that keep beginning waits. Then the second sign is weak: no more waits begin for that loader.

/// Fewer waiting connections of a host are a weak sign of a full pool.
const WAITING_MIN: u32 = 2;

/// For how long a host is known to hold a number of waits.
const HOST_MEMORY_MS: u64 = 600_000;

/// How long a host begins no wait before a probe. The time doubles with each probe that finds no queue.
const QUIET_MS: u64 = 40;
const PROBES_MAX: u8 = 5;
const PROBE_MEMORY_MS: u64 = 10_000;

/// The same if the signs are weak. A pool may have one connection, and a full one may have had no queue at the last probe.
const LATE_QUIET_MS: u64 = 200;

/// A read that follows a nil this quickly comes from a caller that was queueing.
const QUEUED_MS_MAX: u64 = 10;

/// The waits of a host's connections. Times are milliseconds of a monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostWaits {
    waiting: u32,
    latest_ms: u64,
    /// How many were waiting at the last probe that found no queue, and when that was.
    harmless: u32,
    probed_ms: u64,
}

impl HostWaits {
    pub fn begin(&mut self, now_ms: u64) {
        self.waiting += 1;
        self.latest_ms = now_ms;
    }

    pub fn end(&mut self) {
        self.waiting = self.waiting.saturating_sub(1);
    }

    fn has_held_as_many(&self, now_ms: u64) -> bool {
        self.waiting <= self.harmless && now_ms <= self.probed_ms + HOST_MEMORY_MS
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
    /// The earliest time after the start of a wait at which a probe may be due.
    pub const FIRST_MS: u64 = QUIET_MS;

    /// Whether a read that has just arrived was queueing, and gets nil.
    pub fn passes(&mut self, host: &mut HostWaits, now_ms: u64) -> bool {
        let is_queued = self.released_ms.is_some_and(|released_ms| now_ms <= released_ms + QUEUED_MS_MAX);
        if is_queued {
            *self = PoolProbe { released_ms: Some(now_ms), probes: 0 };
            host.harmless = 0;
        }
        is_queued
    }

    /// How long a read that closes a cycle waits before it asks again. With 0 it gets nil. `awaited_ms` is when the latest
    /// wait for a lease of its connection began.
    pub fn wait_ms(&mut self, host: &mut HostWaits, awaited_ms: u64, now_ms: u64) -> u64 {
        if self.released_ms.is_some_and(|released_ms| now_ms > released_ms + PROBE_MEMORY_MS) {
            *self = PoolProbe::default();
        }
        let is_unlikely = host.waiting < WAITING_MIN || host.has_held_as_many(now_ms);
        let due_ms =
            |since_ms: u64, quiet_ms: u64| since_ms.max(self.released_ms.unwrap_or(0)) + (quiet_ms << self.probes);
        let by_host_ms = due_ms(host.latest_ms, if is_unlikely { LATE_QUIET_MS } else { QUIET_MS });
        let left_ms = by_host_ms.min(due_ms(awaited_ms, LATE_QUIET_MS)).saturating_sub(now_ms);
        if left_ms == 0 {
            *self = PoolProbe { released_ms: Some(now_ms), probes: PROBES_MAX.min(self.probes + 1) };
            host.harmless = host.waiting;
            host.probed_ms = now_ms;
        }
        // More waits may begin meanwhile.
        left_ms.min(QUIET_MS << self.probes)
    }
}
