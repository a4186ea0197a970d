//! Requests to the control plane, mostly for changes. They are forwarded to the leader, and the
//! outcome is returned to the origin.

use super::ControlPlane;
use super::leader::LeaderState;
use crate::bus::{ChangeOutcome, Message};
use crate::consensus::journal::Disk;
use crate::consensus::{ProposeError, Ticket};
use crate::id::Id;
use crate::topology::{TopologyChange, encode_change};
use std::collections::BTreeMap;
use std::time::Duration;

/// Requests without an outcome fail after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of pending requests. Further ones are rejected.
const PENDING_MAX: usize = 4096;

/// 2^64 divided by the golden ratio. Its multiples lie far apart.
const TICKET_SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;

/// The origin of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestOrigin {
    /// A caller on this node, with its request number.
    Local(u64),
    /// Another node, with its request number.
    Peer(Id, u64),
    /// This node, to register its facts or the version of the cluster.
    Registration,
    /// The orchestrator on this node, which is the leader.
    Orchestrator,
}

/// Requests without an outcome yet.
#[derive(Debug)]
pub(super) struct PendingRequests {
    last_ticket: u64,
    by_ticket: BTreeMap<u64, PendingRequest>,
}

/// A request to the control plane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlRequest {
    Change(TopologyChange),
    /// Promote this replica. `forced` permits a replica that may lack writes, and does not wait for the primary.
    FailOver {
        node: Id,
        forced: bool,
    },
}

#[derive(Debug)]
struct PendingRequest {
    origin: RequestOrigin,
    request: ControlRequest,
    since: Duration,
    stage: RequestStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestStage {
    /// There is no leader, or it cannot accept the request now.
    Waiting,
    SentTo(Id),
    /// This node is the leader and has appended the change to its log.
    InLog,
}

impl PendingRequests {
    /// Each incarnation has tickets of its own, since the outcome of a forwarded request may arrive after a restart.
    pub fn new(incarnation: u64) -> PendingRequests {
        PendingRequests { last_ticket: incarnation.wrapping_mul(TICKET_SPREAD) / 2, by_ticket: BTreeMap::new() }
    }

    pub fn next_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Sends the node's registration again if it may have been lost. A repeat changes nothing, and until
    /// the node is registered, its shard is not served.
    pub fn repeat_registration(&mut self, is_lost_at: impl Fn(Id) -> bool) {
        for pending in self.by_ticket.values_mut().filter(|pending| pending.origin == RequestOrigin::Registration) {
            if matches!(pending.stage, RequestStage::SentTo(node) if is_lost_at(node)) {
                pending.stage = RequestStage::Waiting;
            }
        }
    }

    pub fn has(&self, origin: &RequestOrigin) -> bool {
        self.by_ticket.values().any(|pending| pending.origin == *origin)
    }
}

impl<D: Disk> ControlPlane<D> {
    pub(super) fn submit_as(&mut self, now: Duration, origin: RequestOrigin, request: ControlRequest) -> u64 {
        let ticket = self.pending.next_ticket();
        let is_full = self.pending.by_ticket.len() >= PENDING_MAX;
        self.pending
            .by_ticket
            .insert(ticket, PendingRequest { origin, request, since: now, stage: RequestStage::Waiting });
        if is_full {
            self.finish(ticket, ChangeOutcome::Refused("too many changes are in progress; try again".to_owned()));
        } else {
            self.dispatch(now, ticket);
        }
        ticket
    }

    /// Handles a request from another node.
    pub(super) fn handle_peer_request(&mut self, now: Duration, from: Id, number: u64, request: ControlRequest) {
        if let Some(error) = self.duplicate_id_error(now, &request) {
            let outcome = ChangeOutcome::Refused(error);
            return self.out.messages.push((from, Message::ChangeOutcome { number, outcome }));
        }
        // A node that is joining may not know the leader, so the request is forwarded for it.
        // Members ask the leader themselves.
        let is_joining = matches!(request, ControlRequest::Change(TopologyChange::Meet { .. }));
        if self.is_leader() || is_joining || self.topology.node(from).is_none() {
            self.submit_as(now, RequestOrigin::Peer(from, number), request);
        } else {
            let outcome = ChangeOutcome::NotLeader(self.leader());
            self.out.messages.push((from, Message::ChangeOutcome { number, outcome }));
        }
    }

    /// Rejects the second of two nodes with the same id, which happens when a data folder was copied. They would
    /// replace each other forever.
    fn duplicate_id_error(&self, now: Duration, request: &ControlRequest) -> Option<String> {
        let ControlRequest::Change(TopologyChange::Join { node, facts, .. }) = request else { return None };
        let known = self.topology.node(*node).filter(|known| known.facts.address != facts.address)?;
        let address = &known.facts.address;
        self.leader_state.as_ref()?.has_duplicate_id(now, *node, facts.incarnation).then(|| {
            format!(
                "a node with the id {node} is already running at {}:{}: if a data folder was copied, empty the copy and \
                 let the node join as a new one; if the node has just moved, wait a moment",
                address.host, address.port
            )
        })
    }

    /// Handles the outcome of a forwarded request.
    pub(super) fn handle_outcome(&mut self, ticket: u64, from: Id, outcome: ChangeOutcome) {
        let Some(pending) =
            self.pending.by_ticket.get_mut(&ticket).filter(|pending| pending.stage == RequestStage::SentTo(from))
        else {
            return;
        };
        match outcome {
            // The next tick asks another node.
            ChangeOutcome::NotLeader(_) => pending.stage = RequestStage::Waiting,
            outcome => self.finish(ticket, outcome),
        }
    }

    /// Forwards a request to the leader, or proposes the change if this node is the leader.
    fn dispatch(&mut self, now: Duration, ticket: u64) {
        let (is_leader, leader) = (self.is_leader(), self.leader());
        // A node that was removed from the cluster while it was down gets no messages from a leader. Another member
        // forwards its registration.
        let others = || self.topology.nodes().keys().filter(|id| **id != self.me.node);
        let any_other = others().nth(ticket as usize % others().count().max(1)).copied();
        let Some(pending) =
            self.pending.by_ticket.get_mut(&ticket).filter(|pending| pending.stage == RequestStage::Waiting)
        else {
            return;
        };
        let any_other = any_other.filter(|_| pending.origin == RequestOrigin::Registration);
        if let Some(leader) = leader.or(any_other).filter(|_| !is_leader) {
            pending.stage = RequestStage::SentTo(leader);
            let message = match pending.request.clone() {
                ControlRequest::Change(change) => Message::Propose { number: ticket, change },
                ControlRequest::FailOver { node, forced } => Message::FailOver { number: ticket, node, forced },
            };
            return self.out.messages.push((leader, message));
        }
        // An unconfirmed leader may not have applied all committed entries yet.
        if !self.leader_state.as_ref().is_some_and(LeaderState::is_confirmed) {
            return;
        }
        match pending.request.clone() {
            ControlRequest::Change(change) => {
                // Reject conflicting changes before they reach the log. Those of the orchestrator are known to fit.
                if pending.origin != RequestOrigin::Orchestrator {
                    if self.topology.has_already(&change) {
                        return self.finish(ticket, ChangeOutcome::Applied(self.topology.epoch()));
                    }
                    if let Some(error) = self.topology.rejection_of(&change) {
                        return self.finish(ticket, ChangeOutcome::Refused(error.to_string()));
                    }
                    let leader = self.leader_state.as_ref();
                    let may_assign = || leader.is_some_and(|leader| leader.may_assign_slots(now, &self.topology));
                    if change.assigns_slots() && !may_assign() {
                        // The next tick tries again.
                        return;
                    }
                }
                self.propose(ticket, &change);
            }
            ControlRequest::FailOver { node, forced } => {
                let asked_at = pending.since;
                if let Some(outcome) = self.fail_over(now, asked_at, node, forced) {
                    self.finish(ticket, outcome);
                }
            }
        }
    }

    fn propose(&mut self, ticket: u64, change: &TopologyChange) {
        match self.consensus.propose(Ticket(ticket), encode_change(change)) {
            Ok(()) => {
                if let Some(pending) = self.pending.by_ticket.get_mut(&ticket) {
                    pending.stage = RequestStage::InLog;
                }
            }
            Err(ProposeError::TooLarge { .. }) => {
                self.finish(ticket, ChangeOutcome::Refused("the change is too large".to_owned()))
            }
            // The next tick tries again.
            Err(_) => {}
        }
    }

    /// Retries waiting requests, and ends those that have timed out.
    pub(super) fn retry_requests(&mut self, now: Duration) {
        let waiting: Vec<u64> = self
            .pending
            .by_ticket
            .iter()
            .filter(|(_, pending)| pending.stage == RequestStage::Waiting)
            .map(|(ticket, _)| *ticket)
            .collect();
        waiting.into_iter().for_each(|ticket| self.dispatch(now, ticket));
        // The orchestrator must know the real outcome before it decides again, so its log entries have no timeout.
        let awaits_commit = |pending: &PendingRequest| {
            pending.origin == RequestOrigin::Orchestrator && pending.stage == RequestStage::InLog
        };
        let is_late =
            |pending: &PendingRequest| now.saturating_sub(pending.since) > REQUEST_TIMEOUT && !awaits_commit(pending);
        let late: Vec<(u64, RequestStage)> = self
            .pending
            .by_ticket
            .iter()
            .filter(|(_, pending)| is_late(pending))
            .map(|(ticket, pending)| (*ticket, pending.stage))
            .collect();
        for (ticket, stage) in late {
            self.finish(
                ticket,
                if stage == RequestStage::Waiting { ChangeOutcome::NotLeader(None) } else { ChangeOutcome::Unknown },
            );
        }
    }

    /// Reports the outcome of a request to its origin.
    pub(super) fn finish(&mut self, ticket: u64, outcome: ChangeOutcome) {
        if let Some(leader) = &mut self.leader_state {
            leader.mark_settled(ticket);
        }
        let Some(pending) = self.pending.by_ticket.remove(&ticket) else { return };
        let outcome = self.with_member_number(&pending.request, outcome);
        match pending.origin {
            RequestOrigin::Local(number) => self.out.outcomes.push((number, outcome)),
            RequestOrigin::Peer(id, number) => self.out.messages.push((id, Message::ChangeOutcome { number, outcome })),
            RequestOrigin::Registration | RequestOrigin::Orchestrator => {}
        }
    }

    /// Tells a joining node its number, even if it had joined before.
    fn with_member_number(&self, request: &ControlRequest, outcome: ChangeOutcome) -> ChangeOutcome {
        let (TopologyChange::Join { node, facts, .. } | TopologyChange::Meet { node, facts, .. }) = (match request {
            ControlRequest::Change(change) => change,
            ControlRequest::FailOver { .. } => return outcome,
        }) else {
            return outcome;
        };
        match self.topology.node(*node).filter(|node| node.facts == *facts) {
            Some(node) if matches!(outcome, ChangeOutcome::Applied(_) | ChangeOutcome::Refused(_)) => {
                ChangeOutcome::Joined { number: node.number }
            }
            _ => outcome,
        }
    }
}
