//! The part of a stopping primary in handing its slots to other shards: the setting `cluster-hand-over`.
//!
//! The node asks the leader again and again, so that a new leader learns of it. The moves are ordinary ones, and the
//! leader ends the shard once it is empty.

use larder_cluster::orchestrator::StopImpact;
use larder_cluster::topology::TopologyChange;
use larder_config::HandOver;
use larder_engine::Engine;
use larder_engine::cluster::{ANSWER_MAX, ClusterRequest, ClusterRequestError};
use std::time::{Duration, Instant};

/// The time between two requests.
const REQUEST_EVERY: Duration = Duration::from_millis(100);

/// A new leader refuses until it has heard of the stop, so only this many refusals in a row count.
const REFUSALS_MAX: u32 = 3;

/// The part of `shutdown-timeout` that is kept for what follows the moves, as a divisor, and its limit.
const RESERVE_SHARE: u32 = 5;
const RESERVE_MAX: Duration = Duration::from_secs(2);

/// The progress of a hand-over.
pub struct SlotHandOver {
    started: Instant,
    /// When the moves have to end, and when the stop has to.
    moves_until: Instant,
    until: Instant,
    /// The number of the open request, and when the last one was sent.
    request: Option<u64>,
    requested_at: Option<Instant>,
    /// When the leader last answered, or the first request was sent.
    answered_at: Option<Instant>,
    refusals: u32,
    is_accepted: bool,
    is_over: bool,
}

impl SlotHandOver {
    pub fn new(engine: &Engine, started: Instant) -> SlotHandOver {
        let timeout = engine.settings.shutdown_timeout();
        let is_on = match engine.settings.cluster_hand_over() {
            HandOver::Auto => engine.settings.cluster_abandon_after().is_some(),
            HandOver::Yes => true,
            HandOver::No => false,
        };
        SlotHandOver {
            started,
            moves_until: started + timeout - (timeout / RESERVE_SHARE).min(RESERVE_MAX),
            until: started + timeout,
            request: None,
            requested_at: None,
            answered_at: None,
            refusals: 0,
            is_accepted: false,
            is_over: !is_on,
        }
    }

    /// Continues, with the leader's latest answer about the stop. Returns whether the node has to wait.
    pub fn step(&mut self, engine: &Engine, impact: Option<StopImpact>) -> bool {
        let view = engine.cluster.view();
        let Some(impact) = impact else { return false };
        if self.is_over || !view.is_primary {
            return false;
        }
        // Without a majority, the whole cluster is stopping.
        let has_successor = engine.cluster.has_candidates() && !impact.is_last_copy;
        if has_successor || impact.is_vote_needed || view.topology.shards().len() < 2 {
            self.answered_at = None;
            return false;
        }
        if let Some(refusal) = engine.cluster.move_refusal(self.started.elapsed()) {
            tracing::warn!("this node keeps the rest of its slots, since {refusal}");
            self.is_over = true;
            return false;
        }
        if Instant::now() >= self.moves_until {
            if self.is_accepted && self.refusals == 0 {
                self.give_up_slots(engine);
            }
            self.is_over = true;
            return false;
        }
        self.ask_leader(engine);
        self.refusals < REFUSALS_MAX && self.answered_at.get_or_insert_with(Instant::now).elapsed() < ANSWER_MAX
    }

    /// Takes the result of the last request, and sends the next one when it is due.
    fn ask_leader(&mut self, engine: &Engine) {
        let view = engine.cluster.view();
        match self.request.and_then(|number| engine.cluster.take_request_result(number)) {
            Some(Ok(_)) => {
                (self.request, self.answered_at, self.refusals) = (None, Some(Instant::now()), 0);
                if !std::mem::replace(&mut self.is_accepted, true) {
                    let slots = view.shard.map_or(0, |shard| view.topology.slots_of(shard).len());
                    tracing::info!(slots, "handing the slots over to other shards before the stop (cluster-hand-over)");
                }
            }
            Some(Err(ClusterRequestError::Refused(_))) => {
                (self.request, self.answered_at) = (None, Some(Instant::now()));
                self.refusals += 1;
            }
            Some(Err(_)) | None => {}
        }
        // A request to a former leader may never be answered.
        let pause = if self.request.is_some() { 5 * REQUEST_EVERY } else { REQUEST_EVERY };
        if self.requested_at.is_none_or(|at| at.elapsed() >= pause) {
            if let Some(number) = self.request {
                engine.cluster.forget_request(number);
            }
            self.request = engine.cluster.submit_request(ClusterRequest::Failover { node: view.me, forced: false });
            self.requested_at = Some(Instant::now());
        }
    }

    /// Ends a hand-over that is out of time. With `cluster-abandon-after`, the rest of the keys would be lost anyway, and
    /// clients get misses at once in place of errors.
    fn give_up_slots(&self, engine: &Engine) {
        let view = engine.cluster.view();
        let Some(id) = view.shard else { return };
        let slots = view.topology.slots_of(id).len();
        let late = format!("{slots} slots have not moved within shutdown-timeout");
        if view.own_shard().is_none_or(|shard| view.topology.abandon_delay(shard).is_none()) {
            return tracing::warn!("{late}, and stay with this node");
        }
        tracing::warn!("{late}: other shards take them without their keys (cluster-abandon-after)");
        while let Some(shard) = engine.cluster.view().own_shard()
            && Instant::now() < self.until
        {
            let epoch = shard.epoch;
            let change = if shard.has_valid_primary() {
                TopologyChange::SuspendShard { shard: id, epoch }
            } else {
                TopologyChange::AbandonShard { shard: id, epoch }
            };
            // The next topology shows the result.
            if let Some(number) = engine.cluster.submit_request(ClusterRequest::Change(change)) {
                engine.cluster.forget_request(number);
            }
            std::thread::sleep(REQUEST_EVERY / 2);
        }
    }
}
