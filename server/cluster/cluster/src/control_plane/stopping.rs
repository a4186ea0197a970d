//! What a stopping node learns from the leader's replies to its reports.

use super::ControlPlane;
use crate::consensus::journal::Disk;
use crate::id::Id;
use crate::life::{DECISION_MAX, LeaderAnswer};
use crate::node_state::StopIntent;
use crate::orchestrator::{ReportReply, StopImpact};
use std::collections::BTreeSet;
use std::time::Duration;

/// Nodes whose stops begin within this time know of each other, and hand nothing to one another.
const SETTLE_TIME: Duration = Duration::from_millis(250);

/// The stop of this node.
#[derive(Debug)]
pub(super) struct AnnouncedStop {
    /// Replies to earlier reports do not count.
    settled_at: Duration,
    /// When the promises of nodes that have restarted before the stop count again. Until then, a shard that loses a member
    /// may have no lease.
    rested_at: Duration,
    /// The latest answer, and when it was asked for.
    answer: Option<(Duration, StopImpact)>,
    /// The nodes to which a message was lost, and from which none has come since.
    pub unreachable: BTreeSet<Id>,
}

impl<D: Disk> ControlPlane<D> {
    /// What the leader says about the stop of this node.
    pub fn stop_answer(&self, now: Duration) -> LeaderAnswer {
        let Some(stop) = &self.stop else { return LeaderAnswer::Pending };
        let voters = self.consensus.members().voters;
        let ids = voters.iter().filter_map(|voter| self.id_of(voter.0));
        let reachable = ids.filter(|id| !stop.unreachable.contains(id)).count();
        let has_leader = self.leader().is_some_and(|id| id != self.me.node && !stop.unreachable.contains(&id));
        if !has_leader && 2 * reachable <= voters.len() {
            return LeaderAnswer::Unavailable;
        }
        match stop.answer {
            Some((asked_at, impact)) if now < asked_at + DECISION_MAX => LeaderAnswer::Given(impact),
            _ => LeaderAnswer::Pending,
        }
    }

    /// Follows the intent of the node, and returns the one to report.
    pub(super) fn announce(&mut self, now: Duration, intent: StopIntent) -> StopIntent {
        if intent == StopIntent::Stays {
            self.stop = None;
            return intent;
        }
        let stop = self.stop.get_or_insert_with(|| AnnouncedStop {
            settled_at: if self.topology.nodes().len() > 1 { now + SETTLE_TIME } else { now },
            rested_at: self.others_rested_at,
            answer: None,
            unreachable: BTreeSet::new(),
        });
        if now < stop.settled_at { StopIntent::Stops } else { intent }
    }

    /// Takes the leader's reply to the report of this time.
    pub(super) fn take_reply(&mut self, asked_at: Duration, reply: ReportReply) {
        let Some(stop) = &mut self.stop else {
            self.hand_over_to = reply.hand_over_to;
            return;
        };
        let is_due =
            |impact: &StopImpact| asked_at >= stop.settled_at && (impact.is_last_copy || asked_at >= stop.rested_at);
        stop.answer = reply.impact.filter(is_due).map(|impact| (asked_at, impact));
        let Some((_, impact)) = stop.answer else { return };
        self.hand_over_to = reply.hand_over_to;
        if self.is_leader() && !impact.should_wait() {
            // That saves the others the election timeout.
            self.transfer_leadership(&BTreeSet::new());
        }
    }
}
