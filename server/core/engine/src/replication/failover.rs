//! The state of a planned failover. `operations::failover` describes and drives it.

use super::{ReplicaPhase, ReplicationState};
use larder_request::error_reply::ErrorReply;
use std::time::{Duration, Instant};

/// The options of `FAILOVER`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailoverOptions {
    /// The host and port of the replica to promote; without it, any that has acknowledged everything.
    pub target: Option<(String, u16)>,
    /// Whether to promote the target when the timeout ends, even if it lacks writes.
    pub is_forced: bool,
    pub timeout: Option<Duration>,
}

/// A failover in progress.
pub(super) struct Failover {
    options: FailoverOptions,
    until: Option<Instant>,
    stage: FailoverStage,
}

enum FailoverStage {
    /// No replica has acknowledged the whole stream yet.
    Waiting,
    /// This node replicates from the one to promote.
    Following {
        /// Whether the request may have arrived although its answer was lost.
        has_asked: bool,
    },
}

/// What to do next in a failover that waits for a replica.
pub enum FailoverStep {
    Wait,
    Follow((String, u16)),
    GiveUp,
}

impl Failover {
    /// The name that `INFO` shows.
    pub fn state_name(failover: Option<&Failover>) -> &'static str {
        match failover.map(|failover| &failover.stage) {
            None => "no-failover",
            Some(FailoverStage::Waiting) => "waiting-for-sync",
            Some(FailoverStage::Following { .. }) => "failover-in-progress",
        }
    }

    pub fn is_waiting(&self) -> bool {
        matches!(self.stage, FailoverStage::Waiting)
    }

    /// The time left before the timeout.
    fn left(&self) -> Duration {
        self.until.map_or(Duration::MAX, |until| until.saturating_duration_since(Instant::now()))
    }
}

impl ReplicationState {
    /// Checks whether a failover with these options can start.
    fn check_failover(&self, options: &FailoverOptions) -> Result<(), ErrorReply> {
        if self.failover.is_some() {
            return Err(ErrorReply::text("ERR FAILOVER already in progress."));
        }
        if self.upstream.is_some() {
            return Err(ErrorReply::text("ERR FAILOVER is not valid when server is a replica."));
        }
        let mut replicas = self.replicas.values().filter(|replica| !replica.is_lost && !replica.info.never_acks);
        if replicas.clone().next().is_none() {
            return Err(ErrorReply::text("ERR FAILOVER requires connected replicas."));
        }
        if options.is_forced && (options.timeout.is_none() || options.target.is_none()) {
            return Err(ErrorReply::text(
                "ERR FAILOVER with force option requires both a timeout and target HOST and IP.",
            ));
        }
        let Some((host, port)) = &options.target else { return Ok(()) };
        let target = replicas.find(|replica| replica.info.host == *host && replica.info.port == *port);
        match target.map(|target| target.phase) {
            None => Err(ErrorReply::text("ERR FAILOVER target HOST and PORT is not a replica.")),
            Some(ReplicaPhase::Online) => Ok(()),
            Some(_) => Err(ErrorReply::text("ERR FAILOVER target replica is not online.")),
        }
    }

    fn failover_step(&self) -> FailoverStep {
        let Some(Failover { options, stage: FailoverStage::Waiting, .. }) = &self.failover else {
            return FailoverStep::Wait;
        };
        let end = self.buffer.end();
        let mut ready = self.replicas.values().filter(|replica| {
            !replica.is_lost
                && !replica.info.never_acks
                && replica.phase == ReplicaPhase::Online
                && replica.acked == end
        });
        let of = |(host, port): &(String, u16), replica: &super::ConnectedReplica| {
            replica.info.host == *host && replica.info.port == *port
        };
        let chosen = ready.find(|replica| options.target.as_ref().is_none_or(|target| of(target, replica)));
        if let Some(chosen) = chosen {
            return FailoverStep::Follow((chosen.info.host.clone(), chosen.info.port));
        }
        match (&options.target, self.failover.as_ref().is_some_and(|failover| failover.left().is_zero())) {
            (_, false) => FailoverStep::Wait,
            (Some(target), true) if options.is_forced => FailoverStep::Follow(target.clone()),
            (_, true) => FailoverStep::GiveUp,
        }
    }

    fn is_following(&self, generation: u64) -> bool {
        let follows = matches!(self.failover, Some(Failover { stage: FailoverStage::Following { .. }, .. }));
        follows && self.generation == generation
    }
}

impl super::Replication {
    /// Checks that the node is a replica in the history with this id, and can be promoted by its primary.
    ///
    /// # Errors
    ///
    /// As in Redis.
    pub fn may_take_over(&self, id: &str) -> Result<(), ErrorReply> {
        let state = self.state.lock();
        if state.upstream.is_none() {
            return Err(ErrorReply::text("ERR PSYNC FAILOVER can't be sent to a master."));
        }
        if !state.history.id.eq_ignore_ascii_case(id) {
            return Err(ErrorReply::text("ERR PSYNC FAILOVER replid must match my replid."));
        }
        Ok(())
    }

    /// Whether a failover is in progress.
    pub fn is_failing_over(&self) -> bool {
        self.state.lock().failover.is_some()
    }

    /// Starts to wait for a replica that has acknowledged the whole stream.
    ///
    /// # Errors
    ///
    /// As in Redis.
    pub fn begin_failover(&self, options: FailoverOptions) -> Result<(), ErrorReply> {
        let mut state = self.state.lock();
        state.check_failover(&options)?;
        let until = options.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        state.failover = Some(Failover { options, until, stage: FailoverStage::Waiting });
        Ok(())
    }

    pub fn failover_step(&self) -> FailoverStep {
        self.state.lock().failover_step()
    }

    /// How long a failover may still wait for a replica. `Duration::MAX` if none waits, or it has no timeout.
    pub fn failover_time_left(&self) -> Duration {
        let state = self.state.lock();
        state.failover.as_ref().filter(|failover| failover.is_waiting()).map_or(Duration::MAX, Failover::left)
    }

    /// Records that the node is about to follow the replica to promote.
    pub fn mark_failover_following(&self) {
        if let Some(failover) = &mut self.state.lock().failover {
            failover.stage = FailoverStage::Following { has_asked: false };
        }
    }

    /// Records whether a failed request to take over may have arrived. Returns whether an earlier one may have, or `None`
    /// if the node does not follow a replica to promote in this generation.
    pub fn record_failover_request(&self, generation: u64, has_asked: bool) -> Option<bool> {
        let mut state = self.state.lock();
        let is_current = state.generation == generation;
        match &mut state.failover {
            Some(Failover { stage: FailoverStage::Following { has_asked: before }, .. }) if is_current => {
                Some(std::mem::replace(before, *before || has_asked))
            }
            _ => None,
        }
    }

    /// Ends the failover if the node follows the replica to promote in this generation. Returns whether it does.
    pub fn complete_failover(&self, generation: u64) -> bool {
        let mut state = self.state.lock();
        let is_following = state.is_following(generation);
        if is_following {
            state.failover = None;
        }
        is_following
    }

    /// Removes the failover. Returns whether the node already followed the replica to promote.
    pub fn remove_failover(&self) -> bool {
        matches!(self.state.lock().failover.take(), Some(Failover { stage: FailoverStage::Following { .. }, .. }))
    }
}
