//! Forced recovery: one member continues the log alone after a majority of the voters is lost for good.
//!
//! The member replaces its log by a snapshot in which it is the only voter. The term and the index of that snapshot
//! start a new **generation**: both exceed any that an earlier generation reaches. So to every other member, survivor
//! or not, the recovered member is an ordinary leader whose log is far ahead. They step down at its first message, and
//! replace their logs by its snapshot.
//!
//! **Fencing.** A member may learn the new term before it gets the snapshot. Former voters could then elect each other
//! in an even higher term. So a log whose last entry is of an earlier generation than the term is **superseded**: its
//! member does not campaign, and nobody votes for it. The term is durable, so this survives restarts. It also
//! spreads, since the reply to any message of an earlier generation carries the term.
//!
//! **Order.** Generations are numbered by the wall clock. A member may start a recovery, die before any other hears
//! of it, and return long after the recovery was repeated elsewhere. Its generation must then be the earlier one.

use super::journal::RecoveredLog;
use super::limits::{ELECTION_TICKS, NUMBER_MAX};
use super::{Consensus, Index, JournalWrite, MemberId, ResumeError, Term};
use raft::StateRole;
use raft::eraftpb::{ConfState, EntryType, HardState, Snapshot};
use std::collections::BTreeSet;
use std::time::Duration;

/// The low bits of a term, which count the elections within a generation. The first generation is 0.
const ELECTION_BITS: u32 = 26;

/// The low bits of a generation, which tell apart members that recover in the same second.
const MEMBER_BITS: u32 = 4;

/// A generation starts at its number shifted by this many bits. That leaves 65,536 entries for each second until the
/// next one, and indexes still fit into the 53 bits that JSON parsers keep.
const INDEX_BITS: u32 = 12;

/// Later times count as this one, so that terms stay below [`NUMBER_MAX`].
const UNIX_SECONDS_MAX: u64 = (NUMBER_MAX >> (ELECTION_BITS + MEMBER_BITS)) - (1 << 20);

/// Whether a log that ends in `log_term` was replaced by a recovery before `term`.
pub(super) fn is_superseded(log_term: u64, term: u64) -> bool {
    log_term >> ELECTION_BITS < term >> ELECTION_BITS
}

impl Consensus {
    /// Whether a recovery has replaced the log, and this member has not received the new one yet.
    pub fn is_superseded(&self) -> bool {
        is_superseded(self.node.raft.raft_log.last_term(), self.node.raft.term)
    }

    /// Whether this member leads, or has heard from a leader within the longest election timeout.
    pub fn hears_leader(&self) -> bool {
        let raft = &self.node.raft;
        raft.state == StateRole::Leader
            || raft.leader_id != raft::INVALID_ID && raft.election_elapsed < 2 * ELECTION_TICKS
    }

    /// The term and the index of the last entry. Of two logs, the one with the greater pair is newer.
    pub fn last_entry(&self) -> (Term, Index) {
        let log = &self.node.raft.raft_log;
        (Term(log.last_term()), Index(log.last_index()))
    }

    /// The proposals in the log that are not known to be committed. A lost leader may have committed them.
    pub fn unapplied_proposals(&self) -> impl Iterator<Item = (Index, &[u8])> {
        let entries = self.node.store().entries_after(self.applied).iter();
        let proposals =
            entries.filter(|entry| entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty());
        proposals.map(|entry| (Index(entry.index), &entry.data[..]))
    }

    /// Starts a new generation with this state, in which this member is the only voter and the other `members` are
    /// learners. Returns its first index. Consensus stalls until a step has saved it. Pending tickets get no outcome.
    ///
    /// # Errors
    ///
    /// [`ResumeError`]. Nothing has changed.
    pub fn start_generation(
        &mut self,
        unix_time: Duration,
        members: &BTreeSet<MemberId>,
        state: Vec<u8>,
    ) -> Result<Index, ResumeError> {
        let own = self.options.member.0;
        let known = (self.node.raft.term >> ELECTION_BITS).max(self.last_entry().1.0 >> INDEX_BITS);
        let second = unix_time.as_secs().min(UNIX_SECONDS_MAX).max((known >> MEMBER_BITS) + 1);
        let generation = (second << MEMBER_BITS) + own % (1 << MEMBER_BITS);
        let term = generation << ELECTION_BITS;
        let index = generation << INDEX_BITS;

        let learners = members.iter().map(|member| member.0).filter(|member| *member != own).collect();
        let mut snapshot = Snapshot::default();
        let meta = snapshot.mut_metadata();
        (meta.index, meta.term) = (index, term);
        meta.set_conf_state(ConfState { voters: vec![own], learners, ..ConfState::default() });
        snapshot.data = state.into();
        let hard_state = HardState { term, commit: index, ..HardState::default() };

        let write = JournalWrite {
            snapshot: Some(snapshot.clone()),
            entries: Vec::new(),
            hard_state: Some(hard_state.clone()),
        };
        let log = RecoveredLog { snapshot: Some(snapshot), entries: Vec::new(), hard_state, torn: None };
        *self = Consensus::new(self.options, log)?;
        // A failed save may leave the snapshot on disk, where a restart finds it. So there is no way back.
        self.unsaved_generation = Some(write);
        Ok(Index(index))
    }
}
