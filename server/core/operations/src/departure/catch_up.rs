//! Lets a slow replica catch up with a primary that stops.
//!
//! Under load, such a replica stays too far behind for a hand-over, and would be promoted without the last writes. So writes
//! are held until it has them all. A replica that has made no progress since the stop began delays no write.

use larder_engine::Engine;
use larder_engine::clients::WriteHold;
use std::time::{Duration, Instant};

/// A replica is slow if it takes this long for what was written before the stop.
const LAG_MAX: Duration = Duration::from_millis(500);

/// How long a replica counts as alive after its last progress. Replicas acknowledge once a second.
const PROGRESS_VALID: Duration = Duration::from_secs(2);

pub(super) struct CatchUp {
    start: Instant,
    /// The end of the stream at the start.
    first_end: u64,
    /// The highest offset that a replica has acknowledged, and when it last rose.
    acked: u64,
    progress_at: Option<Instant>,
    holds_writes: bool,
    has_logged_silence: bool,
}

impl CatchUp {
    pub fn new(engine: &Engine, start: Instant) -> CatchUp {
        let first_end = engine.replication.offset();
        let acked = highest_ack(engine);
        if engine.cluster.view().is_primary && acked.is_some_and(|acked| acked < first_end) {
            engine.replication.request_acks();
        }
        CatchUp {
            start,
            first_end,
            acked: acked.unwrap_or(0),
            progress_at: None,
            holds_writes: false,
            has_logged_silence: false,
        }
    }

    /// Whether the replicas lack writes from before the stop. If none is in sync, there is no hand-over to wait for, and one
    /// would be promoted without those writes. The node would also wait for them after it has closed its port.
    pub fn is_behind(&self, engine: &Engine) -> bool {
        engine.cluster.view().is_primary && highest_ack(engine).is_some_and(|acked| acked < self.first_end)
    }

    /// Holds writes if that is needed. Returns whether the stop should wait for a replica that is catching up.
    pub fn step(&mut self, engine: &Engine, now: Instant) -> bool {
        if !engine.cluster.view().is_primary {
            // Before this, a hand-over may fail and be repeated.
            if std::mem::take(&mut self.holds_writes) {
                engine.clients.hold_writes(WriteHold::Stop, false);
            }
            return false;
        }
        let Some(acked) = highest_ack(engine) else { return false };
        if acked > self.acked {
            self.acked = acked;
            self.progress_at = Some(now);
        }
        let is_alive = self.progress_at.is_some_and(|at| now < at + PROGRESS_VALID);
        if !self.holds_writes && is_alive && acked < self.first_end && now > self.start + LAG_MAX {
            tracing::warn!("writes wait until a replica has caught up, before this node stops");
            self.holds_writes = true;
            engine.clients.hold_writes(WriteHold::Stop, true);
        }
        let is_silent = self.progress_at.is_none() && acked < self.first_end && now > self.start + PROGRESS_VALID;
        if is_silent && !std::mem::replace(&mut self.has_logged_silence, true) {
            tracing::warn!("a replica lacks writes and does not respond: this node serves on until shutdown-timeout");
        }
        // A replica that has just caught up needs a moment to count as in sync.
        self.holds_writes && (is_alive || acked < engine.replication.offset())
    }
}

fn highest_ack(engine: &Engine) -> Option<u64> {
    engine.replication.cluster_replicas().iter().map(|replica| replica.acked).max()
}
