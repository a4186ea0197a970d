//! Makes writers wait for replicas that fall behind; [`larder_replication::pace`] decides when.

use super::{ReplicaPhase, Replication, ReplicationState};
use larder_config::Config;
use larder_replication::pace::{LagLimits, ReplicaProgressKind};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The shortest time between two warnings about a slow replica.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The most writes of a pipeline that share one wait.
const WRITES_AFTER_WAIT: u32 = 128;

/// The wait of a connection's pipeline for a slow replica.
#[derive(Clone, Copy, Debug)]
pub struct WriteDelay {
    /// In `Clock::steady_ms`.
    until_ms: u64,
    writes_left: u32,
}

impl WriteDelay {
    pub fn until(until_ms: u64) -> WriteDelay {
        WriteDelay { until_ms, writes_left: WRITES_AFTER_WAIT }
    }

    /// Whether the next write needs a new wait.
    pub fn is_used_up(&self) -> bool {
        self.writes_left == 0
    }

    /// Whether a write may run now. If so, it is counted.
    pub fn passes(&mut self, now_ms: u64) -> bool {
        let is_over = now_ms >= self.until_ms;
        self.writes_left = self.writes_left.saturating_sub(u32::from(is_over));
        is_over
    }
}

impl ReplicationState {
    /// Notes that a replica is alive. A tool that reads the stream sets no pace.
    pub(super) fn note_progress(&mut self, number: u64, now: Instant) {
        let end = self.buffer.end();
        let Some(replica) = self.replicas.get_mut(&number).filter(|replica| !replica.info.never_acks) else { return };
        let kind = match replica.phase {
            ReplicaPhase::Online => ReplicaProgressKind::Stream,
            ReplicaPhase::Waiting | ReplicaPhase::Sending => ReplicaProgressKind::Snapshot,
        };
        replica.pace.note_progress(kind, end.saturating_sub(replica.position), self.lag_limits, now);
    }
}

impl Replication {
    /// Whether writes of clients wait, for `repl-write-delay-max` at most.
    #[inline]
    pub fn has_slow_replica(&self) -> bool {
        self.has_slow_replica.load(Relaxed)
    }

    /// Notes that a replica has taken a part of its snapshot, or has made room in its full socket.
    pub fn note_replica_progress(&self, number: u64, now: Instant) {
        let mut state = self.state.lock();
        state.note_progress(number, now);
        self.update_slow_replicas(&mut state);
    }

    pub(super) fn apply_lag_limits(&self, state: &mut ReplicationState, config: &Config) {
        let limit = config.client_output_buffer_limit.replica;
        let limits = config.repl_write_delay_max.map_or(LagLimits::NONE, |_| LagLimits::below(limit.hard, limit.soft));
        if std::mem::replace(&mut state.lag_limits, limits) != limits {
            for replica in state.replicas.values_mut() {
                replica.pace = Default::default();
            }
            self.update_slow_replicas(state);
        }
    }

    /// Decides whether writers wait. Called when a lag has changed, and once a second.
    pub(super) fn update_slow_replicas(&self, state: &mut ReplicationState) {
        let end = state.buffer.end();
        let mut is_any_slow = false;
        for replica in state.replicas.values_mut() {
            let lag = end.saturating_sub(replica.position);
            if replica.is_lost || state.upstream.is_some() || !replica.pace.delays_writes(lag, Instant::now) {
                continue;
            }
            is_any_slow = true;
            if replica.warned_at.is_none_or(|at| at.elapsed() > WARN_EVERY) {
                replica.warned_at = Some(Instant::now());
                let (host, port) = (&replica.info.host, replica.info.port);
                tracing::warn!(%host, port, behind = lag, "writes wait for a slow replica (repl-write-delay-max)");
            }
        }
        larder_base::store_if_changed!(self.has_slow_replica, is_any_slow);
    }
}
