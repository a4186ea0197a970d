//! The work of the leader: it handles reports, and proposes the decisions of the orchestrator.

use super::requests::{ControlRequest, RequestOrigin};
use super::{ControlPlane, HealthSummary};
use crate::bus::{ChangeOutcome, Message};
use crate::consensus::journal::Disk;
use crate::consensus::limits::CHANGES_MAX;
use crate::consensus::{MemberChange, MemberId, Term, Ticket};
use crate::id::Id;
use crate::node_state::StopIntent;
use crate::orchestrator::{
    self, FailoverError, NodeReport, Orchestrator, OrchestratorSettings, ProposedChange, ReportReply, VoterChange,
};
use crate::shard_lease::QuietShards;
use crate::topology::Topology;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Ticks between two rounds of decisions.
const DECIDE_TICKS: u64 = 2;

/// Ticks between two health summaries.
const HEALTH_TICKS: u64 = 10;

/// A summary grows with the cluster. So beyond this many nodes they get it in turns, unless a node has failed or returned.
const HEALTH_RECEIVERS_MAX: usize = 50;

/// The maximum number of unanswered confirmations.
const CONFIRMATIONS_MAX: usize = 16;

/// The maximum number of changes in one round.
const CHANGES_PER_ROUND: usize = 256;

/// How long a requested failover waits for a report of the replica, which may have just started or got a new leader.
const FIRST_REPORT_WAIT: Duration = Duration::from_secs(1);

/// The state of a leader.
#[derive(Debug)]
pub(super) struct LeaderState {
    pub term: Term,
    /// Exists once a majority has confirmed the leader.
    orchestrator: Option<Orchestrator>,
    /// When each confirmation was requested.
    confirmations: BTreeMap<u64, Duration>,
    /// Proposals without an outcome yet.
    unsettled: BTreeSet<u64>,
}

impl LeaderState {
    pub fn new(term: Term) -> LeaderState {
        LeaderState { term, orchestrator: None, confirmations: BTreeMap::new(), unsettled: BTreeSet::new() }
    }

    /// Handles the outcome of a confirmation. Returns `false` if the ticket is not one.
    pub fn handle_confirmation(&mut self, ticket: u64, is_confirmed: bool, settings: &OrchestratorSettings) -> bool {
        let Some(at) = self.confirmations.remove(&ticket) else { return false };
        if is_confirmed {
            // The majority still followed this leader when the confirmation was requested.
            self.orchestrator.get_or_insert_with(|| Orchestrator::new(at, settings.clone()));
        }
        true
    }

    /// Whether a majority has confirmed the leader in its term. Then it has applied all entries of earlier terms.
    pub fn is_confirmed(&self) -> bool {
        self.orchestrator.is_some()
    }

    /// Whether slots without an owner may get one now.
    pub fn may_assign_slots(&self, now: Duration, topology: &Topology) -> bool {
        self.orchestrator.as_ref().is_some_and(|orchestrator| orchestrator.may_assign_slots(now, topology))
    }

    pub fn set_node_timeout(&mut self, timeout: Duration) {
        if let Some(orchestrator) = &mut self.orchestrator {
            orchestrator.set_node_timeout(timeout);
        }
    }

    pub fn note_gone(&mut self, id: Id) {
        if let Some(orchestrator) = &mut self.orchestrator {
            orchestrator.note_gone(id);
        }
    }

    pub fn note_other_version(&mut self, now: Duration, id: Id) {
        if let Some(orchestrator) = &mut self.orchestrator {
            orchestrator.note_other_version(now, id);
        }
    }

    pub fn note_quiet_shards(&mut self, now: Duration, voter: Id, quiet: QuietShards) {
        if let Some(orchestrator) = &mut self.orchestrator {
            orchestrator.note_quiet_shards(now, voter, quiet);
        }
    }

    pub fn mark_settled(&mut self, ticket: u64) {
        self.unsettled.remove(&ticket);
    }

    /// Forgets the reports after a suspension: the silence of other nodes says nothing about them.
    pub fn resume_after_pause(&mut self, now: Duration) {
        if let Some(orchestrator) = &mut self.orchestrator {
            orchestrator.resume_after_pause(now);
        }
    }

    /// Whether another start of the node with this id has reported recently.
    pub fn has_duplicate_id(&self, now: Duration, id: Id, incarnation: u64) -> bool {
        self.orchestrator.as_ref().is_some_and(|orchestrator| orchestrator.has_duplicate_id(now, id, incarnation))
    }
}

impl<D: Disk> ControlPlane<D> {
    /// The leader's reply to a report. `None` if this node is not the leader, or is not confirmed yet.
    pub(super) fn reply_to_report(&mut self, now: Duration, report: NodeReport) -> Option<ReportReply> {
        // Only the reply to a stopping node depends on them, and they take a while to list in a large cluster.
        let members = if report.state.intent == StopIntent::Stays { Default::default() } else { self.member_numbers() };
        let orchestrator = self.leader_state.as_mut()?.orchestrator.as_mut()?;
        Some(orchestrator.handle_report(now, &self.topology, &members, report))
    }

    /// Starts a failover to this replica. `None` if this node is not a confirmed leader, or still awaits a report.
    pub(super) fn fail_over(
        &mut self,
        now: Duration,
        asked_at: Duration,
        node: Id,
        forced: bool,
    ) -> Option<ChangeOutcome> {
        let orchestrator = self.leader_state.as_mut()?.orchestrator.as_mut()?;
        let may_wait = now < asked_at.max(orchestrator.leader_since()) + FIRST_REPORT_WAIT;
        Some(match orchestrator.fail_over(now, &self.topology, node, forced) {
            Ok(()) => ChangeOutcome::Applied(self.topology.epoch()),
            Err(FailoverError::Silent(_)) if may_wait => return None,
            Err(error) => ChangeOutcome::Refused(error.to_string()),
        })
    }

    /// Transfers leadership to a voter that stays up and is not `excluded`. Returns whether there is one.
    ///
    /// Raft rejects proposals during a transfer, so repeated attempts with a dead voter would block the log.
    pub(super) fn transfer_leadership(&mut self, excluded: &BTreeSet<u64>) -> bool {
        let Some(orchestrator) = self.leader_state.as_ref().and_then(|leader| leader.orchestrator.as_ref()) else {
            return false;
        };
        let stays_up = |voter: &MemberId| {
            let node = self.topology.node_by_number(voter.0);
            node.is_some_and(|(id, _)| id != self.me.node && orchestrator.stays_up(self.last_tick, &self.topology, id))
        };
        let mut candidates = self.consensus.members().voters.into_iter().filter(|voter| !excluded.contains(&voter.0));
        let Some(successor) = candidates.find(stays_up) else { return false };
        // On failure the next call tries again.
        let _ = self.consensus.transfer_leadership(successor);
        true
    }

    fn member_numbers(&self) -> orchestrator::MemberNumbers {
        let members = self.consensus.members();
        let numbers = |set: &BTreeSet<MemberId>| set.iter().map(|member| member.0).collect();
        orchestrator::MemberNumbers {
            voters: numbers(&members.voters),
            learners: numbers(&members.learners),
            is_changing: members.is_changing(),
        }
    }

    /// The periodic work of a leader.
    pub(super) fn lead_tick(&mut self, now: Duration) {
        if self.leader_state.is_none() {
            return;
        }
        if !self.leader_state.as_ref().is_some_and(LeaderState::is_confirmed) {
            self.request_confirmation(now);
        }
        if self.ticks.is_multiple_of(HEALTH_TICKS) {
            self.broadcast_health(now);
        }
        if self.ticks.is_multiple_of(DECIDE_TICKS) {
            self.decide(now);
        }
    }

    fn request_confirmation(&mut self, now: Duration) {
        let Some(leader) = self.leader_state.as_mut().filter(|leader| leader.confirmations.len() < CONFIRMATIONS_MAX)
        else {
            return;
        };
        let ticket = self.pending.next_ticket();
        if self.consensus.read(Ticket(ticket)).is_ok() {
            leader.confirmations.insert(ticket, now);
        }
    }

    /// Sends the health summary to all nodes that are alive.
    fn broadcast_health(&mut self, now: Duration) {
        let orchestrator = self.leader_state.as_ref().and_then(|leader| leader.orchestrator.as_ref());
        let Some(orchestrator) = orchestrator else { return };
        let (silent, offsets) = orchestrator.health(now, &self.topology);
        let turns =
            if silent == self.health.silent { self.topology.nodes().len().div_ceil(HEALTH_RECEIVERS_MAX) } else { 1 };
        self.health = HealthSummary { silent, offsets, other_version: orchestrator.nodes_of_other_version(now) };
        let turn = (self.ticks / HEALTH_TICKS) as usize % turns.max(1);
        let due = self.topology.nodes().keys().skip(turn).step_by(turns.max(1));
        let others = due.filter(|id| **id != self.me.node && !self.health.silent.contains(id));
        self.out.messages.extend(others.map(|id| (*id, Message::Health(self.health.clone()))));
    }

    /// Proposes the next changes, once all earlier proposals have an outcome.
    fn decide(&mut self, now: Duration) {
        let members = self.member_numbers();
        let Some(leader) = self.leader_state.as_mut().filter(|leader| leader.unsettled.is_empty()) else { return };
        let Some(orchestrator) = leader.orchestrator.as_mut() else { return };
        for proposed in orchestrator.decide(now, &self.topology, &members).into_iter().take(CHANGES_PER_ROUND) {
            match proposed {
                ProposedChange::Change(change) => {
                    let ticket = self.submit_as(now, RequestOrigin::Orchestrator, ControlRequest::Change(change));
                    if let Some(leader) = &mut self.leader_state {
                        leader.unsettled.insert(ticket);
                    }
                }
                ProposedChange::Voters(change) => self.change_voters(&change),
            }
        }
    }

    fn change_voters(&mut self, change: &VoterChange) {
        let own = self.me.number;
        // The leader cannot demote itself. It transfers its leadership, and its successor makes the change.
        if change.demote.contains(&own) && (self.transfer_leadership(&change.demote) || change.promote.is_empty()) {
            return;
        }
        // If no voter can succeed it, it first promotes some.
        let demote = change.demote.iter().copied().filter(|number| *number != own).collect();
        let change = &VoterChange { demote, ..change.clone() };
        let each = |numbers: &BTreeSet<u64>, of: fn(MemberId) -> MemberChange| {
            numbers.iter().map(move |number| of(MemberId(*number))).collect::<Vec<_>>()
        };
        let mut changes = each(&change.promote, MemberChange::Promote);
        changes.extend(each(&change.demote, MemberChange::Demote));
        let mut learners = each(&change.remove, MemberChange::Remove);
        learners.extend(each(&change.add, MemberChange::AddLearner));
        // Changes of voters must not be split. Learners beyond the limit follow in a later round.
        changes.extend(learners.into_iter().take(CHANGES_MAX.saturating_sub(changes.len())));
        let ticket = self.pending.next_ticket();
        if self.consensus.change_members(Ticket(ticket), &changes).is_ok()
            && let Some(leader) = &mut self.leader_state
        {
            leader.unsettled.insert(ticket);
        }
    }
}
