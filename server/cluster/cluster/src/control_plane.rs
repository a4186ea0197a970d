//! The part of a node in the control plane: its Raft log, the topology that results from it, its decisions as the
//! leader, and what its [leases](super::shard_lease) depend on.
//!
//! [`ControlPlane`] owns no socket, clock or thread. Events go in ([`ControlPlane::tick`], [`ControlPlane::receive`],
//! [`ControlPlane::submit`]), each with the time. [`ControlPlane::step`] writes the journal and returns the messages
//! to send and the changes.
//!
//! **Leadership.** An elected leader waits until a majority has confirmed it in its term and it has applied all
//! earlier entries. Only then does it know the primaries.

mod abandonment;
mod leader;
mod notices;
mod recovery;
mod requests;
mod stopping;
#[cfg(test)]
mod tests;

use super::bus::{ChangeOutcome, Message};
use super::codec::DecodeError;
use super::consensus::journal::{self, Disk, Journal, RecoveredLog};
use super::consensus::{
    self, CommittedEntry, Consensus, EntryPayload, Index, MemberId, RaftRole, ResumeError, StepOutput, TicketOutcome,
};
use super::id::Id;
use super::node_state::NodeState;
use super::orchestrator::{NodeReport, OrchestratorSettings};
use super::round_trips::RoundTrips;
use super::shard_lease::{self, LeaseView, PrimaryContact};
use super::topology::{ChangeError, NodeFacts, Topology, TopologyChange, decode_change};
use leader::LeaderState;
pub use notices::ClusterNotice;
pub use recovery::{RecoveryError, RecoveryPreview};
pub use requests::ControlRequest;
use requests::{PendingRequests, RequestOrigin};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stopping::AnnouncedStop;

/// The time between two calls of [`ControlPlane::tick`].
pub const TICK: Duration = Duration::from_millis(50);

/// Ticks between two reports to the leader.
const REPORT_TICKS: u64 = 5;

/// Raft's clock runs at most this many times slower, so that an election timeout stays ten round trips long.
const STRETCH_MAX: u64 = 10;

/// The same for a leader. Its heartbeats must reach nodes that have measured shorter round trips.
const LEADER_STRETCH_MAX: u64 = 3;

/// While there is no leader, the clock slows down by one step in this many ticks. Votes may be waiting for slow disks.
const LEADERLESS_TICKS_PER_STRETCH: u64 = 40;

/// Ticks between two attempts to register changed facts.
const REGISTER_TICKS: u64 = 10;

/// Ticks between two attempts to write a journal that has failed. Each may read and write all of it.
const JOURNAL_RETRY_TICKS: u64 = 5;

/// A gap between two ticks that is longer than this means that the process or the machine was suspended.
const SUSPENSION_MIN: Duration = Duration::from_millis(500);

/// The log is replaced by a snapshot once it exceeds this many bytes.
///
/// A topology of a thousand nodes takes about 200 KB.
const LOG_BYTES_MAX: usize = 512 << 10;

/// This node.
#[derive(Clone, Debug)]
pub struct LocalNode {
    pub node: Id,
    /// The number of this node in the Raft log.
    pub number: u64,
    pub facts: NodeFacts,
}

/// The control plane on this node. See the [module documentation](self).
pub struct ControlPlane<D> {
    me: LocalNode,
    settings: OrchestratorSettings,
    consensus: Consensus,
    journal: Journal<D>,
    /// The tick before which a failed write is not repeated.
    journal_retry_tick: u64,
    topology: Topology,
    /// The voters of the last [`LeaseView`].
    voters: BTreeSet<u64>,
    /// Whether the voters may have changed since. A step that fails may have applied entries, too.
    has_applied: bool,
    was_superseded: bool,
    leader_state: Option<LeaderState>,
    pending: PendingRequests,
    /// The results of the latest changes, by their index in the log.
    results: BTreeMap<u64, Result<(), ChangeError>>,
    /// The ids behind Raft numbers, as the nodes themselves announced them. The topology may not contain them yet.
    ids_by_number: BTreeMap<u64, Id>,
    /// The latest health summary from the leader.
    health: HealthSummary,
    hand_over_to: Option<Id>,
    /// `None` unless this node is about to stop.
    stop: Option<AnnouncedStop>,
    /// When the promises of all other nodes count again, as far as the log has shown their restarts.
    others_rested_at: Duration,
    /// Whether a topology has listed this start of the node.
    was_registered: bool,
    /// Whether the node had a log when it started.
    is_restart: bool,
    /// The time of the last tick.
    last_tick: Duration,
    /// What the node reports.
    state: NodeState,
    ticks: u64,
    /// The ticks since Raft's last one, and since a leader was last known.
    unspent_ticks: u64,
    leaderless_ticks: u64,
    /// The round trips of reports.
    round_trips: RoundTrips,
    contact: PrimaryContact,
    out: ControlOutput,
}

/// The result of a step: messages to send, and what has changed.
#[derive(Debug, Default)]
pub struct ControlOutput {
    /// Messages for other nodes. They may get lost.
    pub messages: Vec<(Id, Message)>,
    /// Whether the topology has changed since the last step.
    pub topology_changed: bool,
    /// The new view for the node's leases, if it has changed. It must take effect before the messages are sent.
    pub lease_view: Option<LeaseView>,
    /// The outcomes of requests that were submitted on this node, by their numbers.
    pub outcomes: Vec<(u64, ChangeOutcome)>,
    /// Notices for the log, for operators.
    pub notices: Vec<ClusterNotice>,
}

/// The health of all nodes, as the leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthSummary {
    /// Nodes that have not reported recently.
    pub silent: BTreeSet<Id>,
    /// The offset of each node in the stream of its shard.
    pub offsets: BTreeMap<Id, u64>,
    /// Nodes that run, but have another protocol version.
    pub other_version: BTreeSet<Id>,
}

/// Why the control plane cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// The log could not be written. The caller may repeat the step; nothing happens until it succeeds.
    #[error("{0}")]
    Journal(journal::Error),
    /// The log cannot be resumed.
    #[error("the log of the cluster cannot be resumed: {0}")]
    Log(ResumeError),
    /// This version cannot decode an entry or the snapshot of the log.
    #[error(
        "this version cannot read entry {index} of the cluster's log: {error}. Run the same version as the \
         other nodes"
    )]
    Entry { index: u64, error: DecodeError },
}

impl<D: Disk> ControlPlane<D> {
    /// Creates the control plane of a node from its journal.
    ///
    /// # Errors
    ///
    /// [`ControlError::Log`] and [`ControlError::Entry`].
    pub fn new(
        me: LocalNode,
        settings: OrchestratorSettings,
        (journal, recovered): (Journal<D>, RecoveredLog),
    ) -> Result<ControlPlane<D>, ControlError> {
        let options = consensus::ConsensusOptions { member: MemberId(me.number), incarnation: me.facts.incarnation };
        let consensus = Consensus::new(options, recovered).map_err(ControlError::Log)?;
        Ok(ControlPlane {
            pending: PendingRequests::new(me.facts.incarnation),
            me,
            settings,
            consensus,
            journal,
            journal_retry_tick: 0,
            topology: Topology::default(),
            voters: BTreeSet::new(),
            has_applied: false,
            was_superseded: false,
            leader_state: None,
            results: BTreeMap::new(),
            ids_by_number: BTreeMap::new(),
            health: HealthSummary::default(),
            hand_over_to: None,
            stop: None,
            others_rested_at: Duration::ZERO,
            was_registered: false,
            is_restart: false,
            last_tick: Duration::ZERO,
            state: NodeState::default(),
            ticks: 0,
            unspent_ticks: 0,
            leaderless_ticks: 0,
            round_trips: RoundTrips::default(),
            contact: PrimaryContact::default(),
            out: ControlOutput::default(),
        })
    }

    /// Says that the node was a member before its start. If it was removed since, it joins again.
    pub fn after_restart(self) -> ControlPlane<D> {
        ControlPlane { is_restart: true, ..self }
    }

    // --- events

    /// Must be called every [`TICK`].
    pub fn tick(&mut self, now: Duration, state: NodeState, contact: PrimaryContact) {
        self.ticks += 1;
        self.state = NodeState { intent: self.announce(now, state.intent), ..state };
        self.contact = contact;
        self.tick_consensus();
        let gap = now.saturating_sub(std::mem::replace(&mut self.last_tick, now));
        if gap > SUSPENSION_MIN
            && let Some(leader) = &mut self.leader_state
        {
            leader.resume_after_pause(now);
        }
        // The leader has to know of a stop in order before it learns of the restart.
        let is_registered = self.topology.node(self.me.node).is_some_and(|node| node.facts == self.me.facts);
        if self.ticks.is_multiple_of(REPORT_TICKS) || self.stop.is_some() || !is_registered {
            self.report(now);
        }
        self.register(now);
        self.lead_tick(now);
        self.retry_requests(now);
        let wants_snapshot = self.consensus.log_bytes() > LOG_BYTES_MAX || self.consensus.wants_snapshot();
        if wants_snapshot && self.ticks >= self.journal_retry_tick {
            // An error only means that there is a snapshot already, or that nothing was applied since.
            let _ = self.consensus.compact(self.consensus.applied(), self.topology.encode());
        }
    }

    /// Applies the setting `cluster-node-timeout`.
    pub fn set_node_timeout(&mut self, timeout: Duration) {
        self.settings.silence_max = timeout;
        if let Some(leader) = &mut self.leader_state {
            leader.set_node_timeout(timeout);
        }
    }

    /// Advances Raft's clock, the more slowly the longer answers take.
    fn tick_consensus(&mut self) {
        self.leaderless_ticks = if self.leader().is_some() { 0 } else { self.leaderless_ticks + 1 };
        let by_round_trips = (self.round_trips.estimate().as_micros() / TICK.as_micros()) as u64;
        let stretch = 1 + by_round_trips.max(self.leaderless_ticks / LEADERLESS_TICKS_PER_STRETCH);
        self.unspent_ticks += 1;
        if self.unspent_ticks >= stretch.min(if self.is_leader() { LEADER_STRETCH_MAX } else { STRETCH_MAX }) {
            self.unspent_ticks = 0;
            self.consensus.tick();
        }
    }

    /// Handles a message from another node. `number` is the Raft number that the sender claims; 0 if it has none.
    ///
    /// # Errors
    ///
    /// Why a Raft message was ignored. The operator should see it.
    pub fn receive(
        &mut self,
        now: Duration,
        (from, number): (Id, u64),
        message: Message,
    ) -> Result<(), consensus::ReceiveError> {
        if number > 0 {
            self.ids_by_number.insert(number, from);
        }
        if let Some(stop) = &mut self.stop {
            stop.unreachable.remove(&from);
        }
        match message {
            Message::Raft(bytes) => {
                let number = self.topology.node(from).map_or(number, |node| node.number);
                match self.consensus.receive(MemberId(number), &bytes) {
                    // To the other nodes this looks like a lost message.
                    Err(consensus::ReceiveError::Stalled) => {}
                    other => return other,
                }
            }
            Message::Report { sent_us, report } => {
                if let Some(reply) = self.reply_to_report(now, report) {
                    self.out.messages.push((from, Message::ReportReply { sent_us, reply }));
                }
            }
            Message::ReportReply { sent_us, reply } => {
                let sent = Duration::from_micros(sent_us);
                self.round_trips.add(now.saturating_sub(sent));
                self.take_reply(sent, reply);
            }
            Message::Propose { number, change } => {
                self.handle_peer_request(now, from, number, ControlRequest::Change(change))
            }
            Message::FailOver { number, node, forced } => {
                self.handle_peer_request(now, from, number, ControlRequest::FailOver { node, forced });
            }
            Message::ChangeOutcome { number, outcome } => self.handle_outcome(number, from, outcome),
            Message::QuietShards(quiet) => self.take_quiet_shards(now, from, quiet),
            Message::Health(health) => self.health = health,
            // The shell handles these. They concern the membership itself, or must not wait for the disk.
            Message::Invite { .. }
            | Message::Policies(_)
            | Message::Ports { .. }
            | Message::Lease(_)
            | Message::Join(_)
            | Message::JoinRefused { .. }
            | Message::Profile { .. } => {}
        }
        Ok(())
    }

    /// Submits a request. Its outcome appears once in [`ControlOutput::outcomes`], under
    /// this number, within some seconds.
    pub fn submit(&mut self, now: Duration, number: u64, request: ControlRequest) {
        self.submit_as(now, RequestOrigin::Local(number), request);
    }

    /// Messages to this node have been lost for certain.
    pub fn peer_unreachable(&mut self, id: Id) {
        if let Some(stop) = &mut self.stop {
            stop.unreachable.insert(id);
        }
        if let Some(number) = self.number_of(id) {
            self.consensus.report_unreachable(MemberId(number));
        }
    }

    /// Nothing listens at the address of a node, or another node does.
    pub fn peer_gone(&mut self, id: Id) {
        if let Some(leader) = &mut self.leader_state {
            leader.note_gone(id);
        }
    }

    /// The node at the address of this member has answered with another protocol version.
    pub fn peer_has_other_version(&mut self, now: Duration, id: Id) {
        if let Some(leader) = &mut self.leader_state {
            leader.note_other_version(now, id);
        }
    }

    // --- state

    pub fn me(&self) -> &LocalNode {
        &self.me
    }

    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// The replica to which this node should hand over its shard.
    pub fn hand_over_to(&self) -> Option<Id> {
        self.hand_over_to
    }

    pub fn health(&self) -> &HealthSummary {
        &self.health
    }

    /// The leader of the control plane, if it is known.
    pub fn leader(&self) -> Option<Id> {
        self.id_of(self.consensus.status().leader?.0)
    }

    pub fn raft_status(&self) -> consensus::RaftStatus {
        self.consensus.status()
    }

    pub fn members(&self) -> consensus::MemberSet {
        self.consensus.members()
    }

    fn is_leader(&self) -> bool {
        self.consensus.status().role == RaftRole::Leader
    }

    fn id_of(&self, number: u64) -> Option<Id> {
        if number == self.me.number {
            return Some(self.me.node);
        }
        let announced = self.ids_by_number.get(&number).copied();
        // That saves a search of all nodes for each message.
        if announced.is_some_and(|id| self.topology.node(id).is_some_and(|node| node.number == number)) {
            return announced;
        }
        self.topology.node_by_number(number).map(|(id, _)| id).or(announced)
    }

    fn number_of(&self, id: Id) -> Option<u64> {
        let announced = || self.ids_by_number.iter().find(|(_, known)| **known == id).map(|(number, _)| *number);
        self.topology.node(id).map(|node| node.number).or_else(announced)
    }

    // --- periodic work

    /// Registers the facts of this node if the topology has none or outdated ones.
    fn register(&mut self, now: Duration) {
        let known = self.topology.node(self.me.node);
        let is_known = known.is_some_and(|node| node.facts == self.me.facts);
        if !is_known {
            let (leader, is_due) = (self.leader(), self.ticks % REGISTER_TICKS == 1);
            self.pending.repeat_registration(|sent_to| is_due || leader.is_some_and(|leader| leader != sent_to));
        }
        self.was_registered |= is_known;
        // A node that was removed from the cluster comes back only with its next start.
        let is_back = !self.was_registered && self.is_restart && !self.topology.nodes().is_empty();
        let may_register = known.is_some() || is_back || self.me.number == 1 && self.topology.nodes().is_empty();
        if !is_known
            && may_register
            && self.ticks % REGISTER_TICKS == 1
            && !self.pending.has(&RequestOrigin::Registration)
        {
            let number = Some(self.me.number);
            let change = TopologyChange::Join { node: self.me.node, number, facts: self.me.facts.clone() };
            self.submit_as(now, RequestOrigin::Registration, ControlRequest::Change(change));
        }
    }

    /// Sends a report to the leader. A stopping node that lacks one sends it to all voters, and so finds out whether they can
    /// elect one.
    fn report(&mut self, now: Duration) {
        let report = NodeReport {
            node: self.me.node,
            incarnation: self.me.facts.incarnation,
            epoch: self.topology.epoch(),
            contact: self.contact,
            state: self.state,
        };
        if self.is_leader() {
            if let Some(reply) = self.reply_to_report(now, report) {
                self.take_reply(now, reply);
            }
            return;
        }
        let receivers: Vec<Id> = match (self.leader(), &self.stop) {
            (Some(leader), Some(stop)) if !stop.unreachable.contains(&leader) => vec![leader],
            (_, Some(_)) => self.consensus.members().voters.iter().filter_map(|voter| self.id_of(voter.0)).collect(),
            (leader, None) => Vec::from_iter(leader),
        };
        for to in receivers.into_iter().filter(|id| *id != self.me.node) {
            self.out.messages.push((to, Message::Report { sent_us: now.as_micros() as u64, report: report.clone() }));
        }
    }

    // --- steps

    /// Processes the events so far.
    ///
    /// # Errors
    ///
    /// [`ControlError`]. Output that is already complete is kept for the next call.
    pub fn step(&mut self) -> Result<ControlOutput, ControlError> {
        if self.consensus.is_stalled() && self.ticks < self.journal_retry_tick {
            // Reports would pile up for as long as the disk is full.
            self.out.messages.clear();
            return Ok(ControlOutput::default());
        }
        while let Some(output) = self.step_consensus()? {
            self.has_applied |= !output.committed.is_empty() || output.restore.is_some() || output.status.is_some();
            self.process(output)?;
        }
        let has_applied = std::mem::take(&mut self.has_applied);
        let was_superseded = std::mem::replace(&mut self.was_superseded, self.consensus.is_superseded());
        if self.was_superseded {
            // The topology is from before a recovery, so the node neither serves nor promises by it.
            self.out.lease_view = (!was_superseded).then(LeaseView::default);
        } else if has_applied || was_superseded || self.out.topology_changed {
            let members = self.consensus.members();
            let voters = members.voters.iter().map(|voter| voter.0).filter(|_| !members.is_changing()).collect();
            if self.out.topology_changed || was_superseded || voters != self.voters {
                self.voters = voters;
                let topology = Arc::new(self.topology.clone());
                self.out.lease_view = Some(LeaseView::new(topology, self.voters.clone()));
            }
        }
        Ok(std::mem::take(&mut self.out))
    }

    fn step_consensus(&mut self) -> Result<Option<StepOutput>, ControlError> {
        let stepped = self.consensus.step(|durable| self.journal.save(durable));
        if stepped.is_err() {
            self.journal_retry_tick = self.ticks + JOURNAL_RETRY_TICKS;
        }
        stepped.map_err(ControlError::Journal)
    }

    fn process(&mut self, output: StepOutput) -> Result<(), ControlError> {
        if let Some(restored) = output.restore {
            self.restore(restored.index, &restored.state)?;
        }
        let before =
            (!output.committed.is_empty()).then(|| (self.topology.users().clone(), self.topology.rules().clone()));
        for entry in output.committed {
            self.apply(entry)?;
        }
        // A restarted node needs the users and rules before it reaches the others: it takes clients and loads its keys at once.
        // If the disk is full, the next entry brings the commit index.
        if before.is_some_and(|(users, rules)| users != *self.topology.users() || rules != *self.topology.rules()) {
            _ = self.consensus.save_commit(|durable| self.journal.save(durable));
        }
        for (ticket, outcome) in output.outcomes {
            self.settle(ticket.0, outcome);
        }
        // Outcomes are reported in the same step or the next, so older results are no longer needed.
        while self.results.len() > RESULTS_MAX {
            self.results.pop_first();
        }
        if output.status.is_some() {
            let term = self.consensus.status().term;
            self.leader_state = self.is_leader().then(|| match self.leader_state.take() {
                Some(leader) if leader.term == term => leader,
                _ => LeaderState::new(term),
            });
        }
        for message in output.messages {
            match self.id_of(message.to.0) {
                Some(id) => self.out.messages.push((id, Message::Raft(message.bytes))),
                None => self.consensus.report_unreachable(message.to),
            }
        }
        Ok(())
    }

    fn restore(&mut self, index: Index, state: &[u8]) -> Result<(), ControlError> {
        let topology = Topology::decode(state).map_err(|error| ControlError::Entry { index: index.0, error })?;
        self.out.topology_changed |= topology != self.topology;
        self.topology = topology;
        Ok(())
    }

    fn apply(&mut self, entry: CommittedEntry) -> Result<(), ControlError> {
        let EntryPayload::Proposal(bytes) = entry.payload else { return Ok(()) };
        let index = entry.index.0;
        let change = decode_change(&bytes).map_err(|error| ControlError::Entry { index, error })?;
        // Entries from before the current start of this node are replayed and cause no notices.
        let is_new = self.topology.node(self.me.node).is_some_and(|node| node.facts == self.me.facts);
        self.out.notices.extend(ClusterNotice::of(&self.topology, &change).filter(|_| is_new));
        if let TopologyChange::Join { node, facts, .. } = &change
            && is_new
            && self.topology.node(*node).is_some_and(|known| known.facts.incarnation != facts.incarnation)
        {
            self.others_rested_at = self.last_tick + shard_lease::rest_time();
        }
        let result = self.topology.apply(index, &change);
        self.out.topology_changed |= result.is_ok();
        self.results.insert(index, result);
        Ok(())
    }

    /// Handles the outcome of a proposal or a read.
    fn settle(&mut self, ticket: u64, outcome: TicketOutcome) {
        if let Some(leader) = &mut self.leader_state
            && leader.handle_confirmation(ticket, matches!(outcome, TicketOutcome::Current(_)), &self.settings)
        {
            return;
        }
        let outcome = match outcome {
            TicketOutcome::Committed(index) => match self.results.get(&index.0) {
                Some(Ok(())) => ChangeOutcome::Applied(index.0),
                Some(Err(error)) => ChangeOutcome::Refused(error.to_string()),
                // A change of the Raft members.
                None => ChangeOutcome::Applied(index.0),
            },
            TicketOutcome::Current(_) | TicketOutcome::NoQuorum | TicketOutcome::Unknown | TicketOutcome::Unchanged => {
                ChangeOutcome::Unknown
            }
        };
        self.finish(ticket, outcome);
    }
}

/// The number of results that are kept.
const RESULTS_MAX: usize = 8192;
