//! Consensus for the control plane: a Raft log that every node follows.
//!
//! [`Consensus`] drives the `raft` crate. It owns no socket, clock or thread. Events go in ([`Consensus::tick`],
//! [`Consensus::receive`], [`Consensus::propose`], ...), and [`Consensus::step`] returns what to do.
//!
//! Raft is only safe if state is durable before messages depend on it. `step` enforces that order: it passes the
//! state to a closure, and returns messages, committed entries and outcomes only if the closure succeeds. A leader
//! could send entries while it writes them itself (Ongaro's thesis, section 10.2.1). That optimization is left out,
//! because a change of the topology can wait for one more sync.
//!
//! If the closure fails, consensus **stalls** until a later `step` succeeds. To the other members this node looks
//! dead. So a leader with a full disk is replaced, and it has never promised anything that it could not save.
//!
//! Entries are opaque bytes. Messages from peers pass `wire` and `check` before they reach the raft crate.

mod check;
mod generation;
pub mod journal;
pub mod limits;
mod log_storage;
mod members;
mod outgoing;
mod reads;
#[cfg(test)]
pub(super) mod tests;
mod types;
pub mod wire;

use check::MessageCheck;
use journal::RecoveredLog;
use limits::{
    APPEND_BYTES_MAX, APPLY_BYTES_MAX, ELECTION_TICKS, HEARTBEAT_TICKS, INFLIGHT_MAX, LOG_BYTES_MAX,
    PROPOSAL_BYTES_MAX, PROPOSALS_MAX, SNAPSHOT_BYTES_MAX, SNAPSHOT_RETRY_TICKS, STAND_AGAIN_TICKS,
    UNCOMMITTED_BYTES_MAX,
};
use log_storage::LogStorage;
pub use members::{MemberChange, MemberChangeError, MemberId, MemberSet};
use raft::eraftpb::{ConfChangeV2, ConfState, Entry, EntryType, Message, MessageType, Snapshot};
use raft::{Config, RawNode, Ready, SnapshotStatus, StateRole};
use reads::ReadQueue;
use std::collections::{BTreeMap, VecDeque};
pub use types::{
    CommittedEntry, CompactError, EntryPayload, Index, JournalWrite, MemberProgress, OutgoingMessage, ProposeError,
    RaftRole, RaftStatus, ReceiveError, RestoredSnapshot, ResumeError, StepOutput, Term, Ticket, TicketOutcome,
};

/// The parameters of a member.
#[derive(Clone, Copy, Debug)]
pub struct ConsensusOptions {
    pub member: MemberId,
    /// A random number that is different after every start. It identifies this start and seeds the election timeouts.
    pub incarnation: u64,
}

/// One member of the Raft group.
pub struct Consensus {
    node: RawNode<LogStorage>,
    options: ConsensusOptions,
    /// The output of the raft crate that is not durable yet.
    pending: Option<(Ready, JournalWrite)>,
    /// The start of a new generation, until it is durable.
    unsaved_generation: Option<JournalWrite>,
    /// Whether a save has succeeded. Until then, the recovered log may be only in the page cache: it is applied, but no
    /// message may vouch for it.
    has_saved: bool,
    compaction: Option<Snapshot>,
    restore: Option<RestoredSnapshot>,
    proposals: VecDeque<PendingProposal>,
    reads: ReadQueue,
    timed_out_reads: Vec<Ticket>,
    /// The index of the last entry that was returned for application.
    applied: u64,
    /// The memberships, each with the index from which it is valid. The first is that of the snapshot.
    memberships: VecDeque<(u64, ConfState)>,
    /// The members to which a snapshot was sent, with the ticks since then.
    snapshots_sent: BTreeMap<u64, u32>,
    /// The ticks since the current candidacy started, and the number of retries since a leader was last known.
    campaign_ticks: u32,
    campaign_retries: u32,
    status: RaftStatus,
}

/// An entry that this node has proposed as the leader of a term.
struct PendingProposal {
    index: u64,
    term: u64,
    ticket: Ticket,
}

impl Consensus {
    /// Resumes from a journal. The first step returns the snapshot, to restore the state machine.
    ///
    /// # Errors
    ///
    /// [`ResumeError`], if this member cannot have written the log.
    pub fn new(options: ConsensusOptions, recovered: RecoveredLog) -> Result<Consensus, ResumeError> {
        let log = LogStorage::new(recovered);
        let applied = log.snapshot_index();
        let members = log.snapshot().get_metadata().get_conf_state().clone();
        let config = Config {
            id: options.member.0,
            applied,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            pre_vote: true,
            check_quorum: true,
            batch_append: true,
            max_inflight_msgs: INFLIGHT_MAX,
            max_size_per_msg: APPEND_BYTES_MAX as u64,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX as u64,
            max_committed_size_per_ready: APPLY_BYTES_MAX as u64,
            ..Config::default()
        };
        let restore = (applied > 0).then(|| restored(log.snapshot()));
        // The logs of the raft crate are for its developers. Operators get the essentials from [`RaftStatus`].
        let no_logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, log, &no_logger).map_err(ResumeError)?;
        let mut consensus = Consensus {
            node,
            options,
            pending: None,
            unsaved_generation: None,
            has_saved: false,
            compaction: None,
            restore,
            proposals: VecDeque::new(),
            reads: ReadQueue::new(options.member.0, options.incarnation),
            timed_out_reads: Vec::new(),
            applied,
            memberships: VecDeque::from([(applied, members)]),
            snapshots_sent: BTreeMap::new(),
            campaign_ticks: 0,
            campaign_retries: 0,
            status: RaftStatus { role: RaftRole::Outside, term: Term(0), leader: None },
        };
        consensus.draw_timeout();
        Ok(consensus)
    }

    // --- events

    /// Must be called at regular intervals, the same on all nodes.
    pub fn tick(&mut self) {
        if self.is_stalled() {
            return;
        }
        if self.is_superseded() {
            // Time passes, but this member must not campaign.
            self.node.raft.election_elapsed += 1;
        } else if self.node.raft.state == StateRole::Leader || !check::has_unwritten(&self.node.raft) {
            // With unwritten entries, the next tick is early enough: the steps in between write them.
            self.node.tick();
            self.retry_election();
        }
        self.timed_out_reads.extend(self.reads.tick());
        self.retry_snapshots();
        self.leave_joint();
        self.after_event();
    }

    /// Handles a message from a peer.
    ///
    /// # Errors
    ///
    /// [`ReceiveError`] tells why the message was ignored.
    pub fn receive(&mut self, from: MemberId, bytes: &[u8]) -> Result<(), ReceiveError> {
        if self.is_stalled() {
            return Err(ReceiveError::Stalled);
        }
        let message = wire::decode_message(bytes).map_err(ReceiveError::Wire)?;
        if message.from != from.0 || message.to != self.options.member.0 || from == self.options.member {
            return Err(ReceiveError::Address);
        }
        match check::check_message(&self.node.raft, &message) {
            MessageCheck::Good => {}
            MessageCheck::Ignore => return Ok(()),
            MessageCheck::Impossible(why) => return Err(ReceiveError::Impossible(why)),
        }
        // Errors only mean that the sender is no member, or that there is no leader to forward to.
        let _ = self.node.step(message);
        self.after_event();
        Ok(())
    }

    /// Appends an entry to the log, if this node is the leader. The ticket gets its outcome later, exactly once.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]. Nothing was appended, and the ticket will get no outcome.
    pub fn propose(&mut self, ticket: Ticket, bytes: Vec<u8>) -> Result<(), ProposeError> {
        self.ensure_can_propose()?;
        if bytes.is_empty() {
            return Err(ProposeError::Empty);
        }
        if bytes.len() > PROPOSAL_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes: bytes.len() });
        }
        let proposal = self.node.propose(Vec::new(), bytes);
        proposal.map_err(|_| ProposeError::Busy)?;
        self.track_proposal(ticket);
        Ok(())
    }

    /// Changes the members, if this node is the leader. Several changes take effect together.
    ///
    /// # Errors
    ///
    /// [`ProposeError`], as for [`Consensus::propose`].
    pub fn change_members(&mut self, ticket: Ticket, changes: &[MemberChange]) -> Result<(), ProposeError> {
        self.ensure_can_propose()?;
        let members = self.members();
        if members.is_changing() || self.node.raft.has_pending_conf() {
            return Err(ProposeError::Changing);
        }
        let after = members.after(changes).map_err(ProposeError::Change)?;
        if !after.voters.contains(&self.options.member) {
            return Err(ProposeError::Change(MemberChangeError::Leader));
        }
        let proposal = self.node.propose_conf_change(Vec::new(), members::proposal(changes));
        proposal.map_err(|_| ProposeError::Busy)?;
        self.track_proposal(ticket);
        Ok(())
    }

    /// Requests a linearizable read. The outcome is [`TicketOutcome::Current`] once this node has applied everything
    /// that was committed at the time of the call. Any member may call this. It does not depend on clocks.
    ///
    /// # Errors
    ///
    /// [`ProposeError::Busy`] and [`ProposeError::Stalled`].
    pub fn read(&mut self, ticket: Ticket) -> Result<(), ProposeError> {
        if self.is_stalled() {
            return Err(ProposeError::Stalled);
        }
        if !self.reads.add(ticket) {
            return Err(ProposeError::Busy);
        }
        self.after_event();
        Ok(())
    }

    /// Transfers leadership to another voter, as soon as that one has all entries. [`RaftStatus`] tells whether it
    /// succeeded. Meanwhile proposals are rejected, at most for the duration of an election.
    ///
    /// # Errors
    ///
    /// [`ProposeError::NotLeader`], [`ProposeError::NotAVoter`], [`ProposeError::Stalled`].
    pub fn transfer_leadership(&mut self, to: MemberId) -> Result<(), ProposeError> {
        self.ensure_leader()?;
        if !self.members().voters.contains(&to) {
            return Err(ProposeError::NotAVoter(to));
        }
        self.node.transfer_leader(to.0);
        self.after_event();
        Ok(())
    }

    /// Reports that messages to a peer were lost, because its connection was closed or full. This is optional, but
    /// speeds up recovery.
    pub fn report_unreachable(&mut self, peer: MemberId) {
        if !self.is_stalled() {
            self.node.report_unreachable(peer.0);
            if self.snapshots_sent.remove(&peer.0).is_some() {
                self.node.report_snapshot(peer.0, SnapshotStatus::Failure);
            }
            self.after_event();
        }
    }

    /// Replaces the log up to an index by a snapshot of the state machine. The next step writes it. If that fails,
    /// the log remains unchanged.
    ///
    /// # Errors
    ///
    /// [`CompactError`].
    pub fn compact(&mut self, up_to: Index, state: Vec<u8>) -> Result<(), CompactError> {
        let log = self.node.store();
        if up_to.0 <= log.snapshot_index() {
            return Err(CompactError::Covered);
        }
        if up_to.0 > self.applied {
            return Err(CompactError::NotApplied);
        }
        if state.len() > SNAPSHOT_BYTES_MAX {
            return Err(CompactError::TooLarge { bytes: state.len() });
        }
        let mut snapshot = Snapshot::default();
        let meta = snapshot.mut_metadata();
        meta.index = up_to.0;
        // The log contains every entry between the snapshot and the applied index.
        meta.term = raft::Storage::term(log, up_to.0).map_err(|_| CompactError::Covered)?;
        let members = self.memberships.iter().rev().find(|(since, _)| *since <= up_to.0);
        meta.set_conf_state(members.map(|(_, members)| members.clone()).unwrap_or_default());
        snapshot.data = state.into();
        self.compaction = Some(snapshot);
        Ok(())
    }

    // --- state

    pub fn status(&self) -> RaftStatus {
        self.status
    }

    /// The members according to the applied entries.
    pub fn members(&self) -> MemberSet {
        self.memberships.back().map(|(_, members)| MemberSet::of(members)).unwrap_or_default()
    }

    /// The index of the last entry that was returned for application.
    pub fn applied(&self) -> Index {
        Index(self.applied)
    }

    /// The size of the log in memory, to decide when to compact it.
    pub fn log_bytes(&self) -> usize {
        self.node.store().bytes()
    }

    /// Whether a new member needs a newer snapshot, so that the caller should call [`Consensus::compact`]
    /// now. The existing snapshot must contain the membership of its receiver. The first member that
    /// joins a new cluster is such a case.
    pub fn wants_snapshot(&self) -> bool {
        self.node.raft.state == StateRole::Leader && self.node.store().is_snapshot_outdated()
    }

    /// Whether nothing happens until a [`Consensus::step`] succeeds.
    pub fn is_stalled(&self) -> bool {
        self.pending.is_some() || self.unsaved_generation.is_some()
    }

    /// The progress of each member, if this node is the leader. A learner that has caught up may be promoted.
    pub fn progress(&self) -> Vec<MemberProgress> {
        if self.node.raft.state != StateRole::Leader {
            return Vec::new();
        }
        let progress = self.node.raft.prs().iter().map(|(member, progress)| MemberProgress {
            member: MemberId(*member),
            matched: Index(progress.matched),
            is_restoring: progress.state == raft::ProgressState::Snapshot,
        });
        progress.collect()
    }

    // --- steps

    /// Processes the events so far. `save` writes to the journal, and the output is returned only if it succeeds.
    /// Call this after one or more events, until it returns `None`.
    ///
    /// # Errors
    ///
    /// The error of `save`. If [`Consensus::is_stalled`] is true afterwards, the next call saves the same state
    /// again. Otherwise only a compaction was abandoned.
    pub fn step<E>(&mut self, mut save: impl FnMut(&JournalWrite) -> Result<(), E>) -> Result<Option<StepOutput>, E> {
        if let Some(start) = &self.unsaved_generation {
            save(start)?;
            self.unsaved_generation = None;
        }
        if self.pending.is_none() {
            self.save_compaction(&mut save)?;
            if !self.node.has_ready() && self.restore.is_none() && self.timed_out_reads.is_empty() {
                return Ok(None);
            }
            let ready = self.node.ready();
            let durable = self.durable(&ready);
            self.pending = Some((ready, durable));
        }
        if let Some((ready, durable)) = &self.pending {
            let has_messages = !ready.messages().is_empty() || !ready.persisted_messages().is_empty();
            if !durable.is_empty() || has_messages && !self.has_saved {
                save(durable)?;
                self.has_saved = true;
            }
        }
        Ok(self.pending.take().map(|(ready, durable)| self.finish_step(ready, durable)))
    }

    /// Writes the commit index, so that after a restart the entries that are applied now are applied before any message
    /// arrives. Raft does not need that. Call it between steps.
    ///
    /// # Errors
    ///
    /// That of `save`.
    pub fn save_commit<E>(&self, save: impl FnOnce(&JournalWrite) -> Result<(), E>) -> Result<(), E> {
        let hard_state = Some(self.node.store().hard_state().clone());
        save(&JournalWrite { snapshot: None, entries: Vec::new(), hard_state })
    }

    fn save_compaction<E>(&mut self, save: &mut impl FnMut(&JournalWrite) -> Result<(), E>) -> Result<(), E> {
        let log = self.node.store();
        let Some(snapshot) = self.compaction.take() else { return Ok(()) };
        // A newer snapshot from a leader may have arrived since.
        let index = snapshot.get_metadata().index;
        if index <= log.snapshot_index() {
            return Ok(());
        }
        let entries = log.entries_after(index).to_vec();
        let durable = JournalWrite { snapshot: Some(snapshot), entries, hard_state: Some(log.hard_state().clone()) };
        save(&durable)?;
        self.node.mut_store().compact(durable.snapshot.unwrap_or_default());
        while self.memberships.get(1).is_some_and(|(since, _)| *since <= index) {
            self.memberships.pop_front();
        }
        Ok(())
    }

    /// The state that must be durable before the output of a `Ready` is used. A commit index alone need not be
    /// written. But each write of entries includes the latest known commit index.
    ///
    /// The reason is that the raft crate activates a membership when its entry is applied. After a restart, a node
    /// knows the membership of its snapshot and of the later changes that it knows to be committed. A change is
    /// proposed only after the previous one is committed, and its entry arrives together with that commit index. So
    /// no restarted node is more than one change behind its own log, and the majorities of two consecutive
    /// memberships overlap.
    ///
    /// Otherwise the founding node could forget all changes, consider itself the only
    /// voter, and commit entries alone.
    fn durable(&self, ready: &Ready) -> JournalWrite {
        let entries = ready.entries().clone();
        let snapshot = Some(ready.snapshot()).filter(|snapshot| !snapshot.is_empty()).cloned();
        let is_written = ready.must_sync() || snapshot.is_some() || !entries.is_empty();
        // Without a hard state, nothing has changed since the last one except the commit
        // index, which is already stored.
        let hard_state = is_written.then(|| ready.hs().unwrap_or(self.node.store().hard_state()).clone());
        JournalWrite { snapshot, entries, hard_state }
    }

    /// Completes a step whose state is durable.
    fn finish_step(&mut self, mut ready: Ready, durable: JournalWrite) -> StepOutput {
        let mut output = StepOutput { restore: self.restore.take(), ..StepOutput::default() };
        if let Some(snapshot) = durable.snapshot {
            output.restore = Some(restored(&snapshot));
            let meta = snapshot.get_metadata();
            self.applied = meta.index;
            self.memberships = VecDeque::from([(meta.index, meta.get_conf_state().clone())]);
            self.node.mut_store().restore(snapshot);
        }
        self.node.mut_store().append(&durable.entries);
        if let Some(state) = ready.hs() {
            self.node.mut_store().set_hard_state(state.clone());
        }
        let reads = ready.take_read_states();
        let mut messages = ready.take_messages();
        messages.extend(ready.take_persisted_messages());
        let mut committed = ready.take_committed_entries();
        let mut light = self.node.advance_append(ready);
        if let Some(commit) = light.commit_index() {
            self.node.mut_store().set_commit(commit);
        }
        messages.extend(light.take_messages());
        committed.extend(light.take_committed_entries());
        committed.into_iter().for_each(|entry| self.apply(entry, &mut output));
        self.node.advance_apply();
        reads.iter().for_each(|read| self.reads.confirm(&read.request_ctx, read.index));
        self.settle(&mut output);
        self.after_event();
        messages.into_iter().for_each(|message| self.send(message, &mut output.messages));
        output
    }

    fn apply(&mut self, entry: Entry, output: &mut StepOutput) {
        self.applied = entry.index;
        let mut outcome = TicketOutcome::Committed(Index(entry.index));
        let payload = if entry.get_entry_type() != EntryType::EntryNormal {
            let members = self.apply_change(&entry);
            if members.is_none() {
                outcome = TicketOutcome::Unchanged;
            }
            members.map(EntryPayload::Members)
        } else if entry.data.is_empty() {
            None
        } else {
            Some(EntryPayload::Proposal(entry.data.to_vec()))
        };
        output.committed.extend(payload.map(|payload| CommittedEntry {
            index: Index(entry.index),
            term: Term(entry.term),
            payload,
        }));
        while let Some(proposal) = self.proposals.pop_front_if(|proposal| proposal.index <= entry.index) {
            let is_this = proposal.index == entry.index && proposal.term == entry.term;
            output.outcomes.push((proposal.ticket, if is_this { outcome } else { TicketOutcome::Unknown }));
        }
    }

    /// Applies a change of the members. The result is the same on every node, even if the
    /// change turns out to be invalid.
    fn apply_change(&mut self, entry: &Entry) -> Option<MemberSet> {
        let change = members::decode(&entry.data).ok()?;
        let state = self.node.apply_conf_change(&change).ok()?;
        let members = MemberSet::of(&state);
        self.memberships.push_back((entry.index, state));
        // The raft crate keeps a leader that has lost its vote, and panics when it commits an entry (0.7.0,
        // `maybe_commit`).
        if self.node.raft.state == StateRole::Leader && !self.node.raft.promotable() {
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, raft::INVALID_ID);
        }
        Some(members)
    }

    fn settle(&mut self, output: &mut StepOutput) {
        let (state, term) = (self.node.raft.state, self.node.raft.term);
        let leads = |proposal: &PendingProposal| state == StateRole::Leader && proposal.term == term;
        while let Some(lost) = self.proposals.pop_front_if(|proposal| !leads(proposal)) {
            output.outcomes.push((lost.ticket, TicketOutcome::Unknown));
        }
        let current = self.reads.current(self.applied);
        output.outcomes.extend(current.into_iter().map(|ticket| (ticket, TicketOutcome::Current(Index(self.applied)))));
        output.outcomes.extend(self.timed_out_reads.drain(..).map(|ticket| (ticket, TicketOutcome::NoQuorum)));
        let status = self.current_status();
        if status != self.status {
            self.status = status;
            output.status = Some(status);
        }
    }

    fn current_status(&self) -> RaftStatus {
        let raft = &self.node.raft;
        let own = self.options.member;
        let members = self.members();
        let role = match raft.state {
            StateRole::Leader => RaftRole::Leader,
            StateRole::Candidate | StateRole::PreCandidate => RaftRole::Candidate,
            StateRole::Follower if members.voters.contains(&own) || members.voters_before.contains(&own) => {
                RaftRole::Voter
            }
            StateRole::Follower if members.learners.contains(&own) => RaftRole::Learner,
            StateRole::Follower => RaftRole::Outside,
        };
        let leader = (raft.leader_id != raft::INVALID_ID).then_some(MemberId(raft.leader_id));
        RaftStatus { role, term: Term(raft.term), leader }
    }

    fn send(&mut self, message: Message, outgoing: &mut Vec<OutgoingMessage>) {
        let to = message.to;
        if message.get_msg_type() == MessageType::MsgSnapshot {
            self.snapshots_sent.insert(message.to, 0);
        }
        let Some(message) = outgoing::anchored(&self.node.raft, message) else {
            // The preceding entry was compacted. This makes the leader probe the peer again and send the snapshot.
            return self.node.report_unreachable(to);
        };
        for part in outgoing::split(message) {
            let to = MemberId(part.to);
            outgoing.extend(wire::encode_message(&part).map(|bytes| OutgoingMessage { to, bytes }));
        }
    }

    // --- after events

    fn after_event(&mut self) {
        if let Some(round) = self.reads.next_round() {
            self.node.read_index(round);
        }
        self.draw_timeout();
    }

    /// Derives the next election timeout from the incarnation and the term. The raft crate would draw a random one,
    /// which tests could not reproduce.
    fn draw_timeout(&mut self) {
        let drawn = self.draw(self.node.raft.term) % ELECTION_TICKS as u64;
        self.node.raft.set_randomized_election_timeout(ELECTION_TICKS + drawn as usize);
    }

    /// A pseudo-random number that depends on the member, its incarnation and the input.
    fn draw(&self, input: u64) -> u64 {
        let mut mixed = self.options.incarnation ^ self.options.member.0.rotate_left(32);
        mixed = mixed.wrapping_add(input.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// Retries a failed election early. Elections fail when candidates split the vote, or when other voters still
    /// follow the old leader. The raft crate would wait for a full election timeout.
    fn retry_election(&mut self) {
        let raft = &self.node.raft;
        if !matches!(raft.state, StateRole::Candidate | StateRole::PreCandidate) {
            self.campaign_ticks = 0;
            if raft.leader_id != raft::INVALID_ID {
                self.campaign_retries = 0;
            }
            return;
        }
        self.campaign_ticks += 1;
        let drawn = self.draw(!(raft.term << 8 | u64::from(self.campaign_retries))) % u64::from(3 * STAND_AGAIN_TICKS);
        let wait = (1 + self.campaign_retries) * (STAND_AGAIN_TICKS + drawn as u32);
        if wait < ELECTION_TICKS as u32 && self.campaign_ticks > wait && raft.promotable() {
            self.campaign_ticks = 0;
            self.campaign_retries += 1;
            // The raft crate checks whether this node may campaign.
            let _ = self.node.campaign();
        }
    }

    /// Reports unconfirmed snapshots as failed. While the raft crate believes that a snapshot is in flight, it only
    /// sends heartbeats.
    fn retry_snapshots(&mut self) {
        let raft = &self.node.raft;
        let awaits_snapshot =
            |member: &u64| raft.prs().get(*member).is_some_and(|one| one.state == raft::ProgressState::Snapshot);
        self.snapshots_sent.retain(|member, _| raft.state == StateRole::Leader && awaits_snapshot(member));
        self.snapshots_sent.values_mut().for_each(|ticks| *ticks += 1);
        let late: Vec<u64> =
            self.snapshots_sent.extract_if(.., |_, ticks| *ticks >= SNAPSHOT_RETRY_TICKS).map(|one| one.0).collect();
        late.into_iter().for_each(|member| self.node.report_snapshot(member, SnapshotStatus::Failure));
    }

    /// Ends a joint membership. The raft crate does that itself when a leader applies the entry that started it. This
    /// covers the cases that it misses.
    fn leave_joint(&mut self) {
        let leads = self.node.raft.state == StateRole::Leader;
        if leads && !self.node.raft.has_pending_conf() && self.members().is_changing() {
            let _ = self.node.propose_conf_change(Vec::new(), ConfChangeV2::default());
        }
    }

    fn ensure_leader(&self) -> Result<(), ProposeError> {
        if self.is_stalled() {
            return Err(ProposeError::Stalled);
        }
        let raft = &self.node.raft;
        if raft.state != StateRole::Leader {
            let leader = Some(MemberId(raft.leader_id)).filter(|leader| leader.0 != raft::INVALID_ID);
            return Err(ProposeError::NotLeader { leader });
        }
        Ok(())
    }

    fn ensure_can_propose(&self) -> Result<(), ProposeError> {
        self.ensure_leader()?;
        if self.node.raft.lead_transferee.is_some() {
            return Err(ProposeError::Transferring);
        }
        if self.proposals.len() >= PROPOSALS_MAX || self.node.store().bytes() > LOG_BYTES_MAX {
            return Err(ProposeError::Busy);
        }
        Ok(())
    }

    /// Records which ticket belongs to the last entry of the log.
    fn track_proposal(&mut self, ticket: Ticket) {
        let (index, term) = (self.node.raft.raft_log.last_index(), self.node.raft.term);
        self.proposals.push_back(PendingProposal { index, term, ticket });
        self.after_event();
    }
}

fn restored(snapshot: &Snapshot) -> RestoredSnapshot {
    let meta = snapshot.get_metadata();
    let members = MemberSet::of(meta.get_conf_state());
    RestoredSnapshot { index: Index(meta.index), state: snapshot.data.to_vec(), members }
}
