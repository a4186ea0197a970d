//! The types of the interface of [`Consensus`](super::Consensus).

use super::limits::{PROPOSAL_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use super::members::{MemberChangeError, MemberId, MemberSet};
use super::wire;
use raft::eraftpb::{Entry, HardState, Snapshot};
use std::fmt;

/// A position in the log. The first is 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(pub u64);

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A Raft term. It has at most one leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies a request to [`Consensus`](super::Consensus), so that its outcome can be
/// assigned. The caller chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The state that must be durable before the rest of a step. Only
/// [`Journal`](super::journal::Journal) reads the fields.
#[derive(Debug)]
pub struct JournalWrite {
    /// Replaces everything before it, including all earlier entries.
    pub(super) snapshot: Option<Snapshot>,
    pub(super) entries: Vec<Entry>,
    pub(super) hard_state: Option<HardState>,
}

impl JournalWrite {
    pub(super) fn is_empty(&self) -> bool {
        self.snapshot.is_none() && self.entries.is_empty() && self.hard_state.is_none()
    }
}

/// The output of a step, to be processed in the order of the fields.
#[derive(Debug, Default)]
pub struct StepOutput {
    /// Replace the state machine by this snapshot.
    pub restore: Option<RestoredSnapshot>,
    /// Apply these committed entries, in this order.
    pub committed: Vec<CommittedEntry>,
    /// The outcomes of requests. A committed proposal is in `committed` of this step or an earlier one.
    pub outcomes: Vec<(Ticket, TicketOutcome)>,
    /// The role and the leader, if they have changed.
    pub status: Option<RaftStatus>,
    /// Send these messages. They may be lost, duplicated and reordered.
    pub messages: Vec<OutgoingMessage>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredSnapshot {
    pub index: Index,
    pub state: Vec<u8>,
    pub members: MemberSet,
}

/// A committed entry. Indexes have gaps, because the empty entries of new leaders are left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    pub index: Index,
    pub term: Term,
    pub payload: EntryPayload,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryPayload {
    /// The bytes of a proposal.
    Proposal(Vec<u8>),
    /// The new members.
    Members(MemberSet),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingMessage {
    pub to: MemberId,
    /// At most [`MESSAGE_BYTES_MAX`](super::limits::MESSAGE_BYTES_MAX) bytes, for
    /// [`Consensus::receive`](super::Consensus::receive) of the peer.
    pub bytes: Vec<u8>,
}

/// The outcome of a request with a ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TicketOutcome {
    /// The proposal was committed at this index.
    Committed(Index),
    /// The read is current: everything that was committed at the time of the request has been
    /// applied, at least up to this index.
    Current(Index),
    /// The node lost its leadership before the outcome was known. The proposal may still be committed. Check the
    /// state before trying again.
    Unknown,
    /// No leader with a majority was found within [`READ_TICKS_MAX`](super::limits::READ_TICKS_MAX).
    NoQuorum,
    /// The change of members was superseded by another one and had no effect.
    Unchanged,
}

/// Why a request was rejected immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// This node is not the leader.
    NotLeader { leader: Option<MemberId> },
    /// The proposal is larger than [`PROPOSAL_BYTES_MAX`].
    TooLarge { bytes: usize },
    /// The proposal has no bytes.
    Empty,
    /// There are too many pending proposals, reads or uncommitted bytes, or the log must be compacted first.
    Busy,
    /// Leadership is being transferred.
    Transferring,
    /// Another change of members is in progress.
    Changing,
    /// The change of members is invalid.
    Change(MemberChangeError),
    /// The member does not vote, so it cannot become the leader.
    NotAVoter(MemberId),
    /// The journal could not be written. Nothing happens until [`Consensus::step`](super::Consensus::step) succeeds.
    Stalled,
}

impl fmt::Display for ProposeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProposeError::NotLeader { leader: Some(leader) } => {
                write!(f, "member {leader} is the leader of the cluster")
            }
            ProposeError::NotLeader { leader: None } => f.write_str("the cluster has no known leader"),
            ProposeError::TooLarge { bytes } => {
                write!(f, "the proposal has {bytes} bytes; the maximum is {PROPOSAL_BYTES_MAX}")
            }
            ProposeError::Empty => f.write_str("the proposal is empty"),
            ProposeError::Busy => f.write_str("too many requests are pending; try again later"),
            ProposeError::Transferring => f.write_str("leadership is being transferred; try again later"),
            ProposeError::Changing => f.write_str("another change of members is in progress; try again later"),
            ProposeError::Change(why) => why.fmt(f),
            ProposeError::NotAVoter(member) => write!(f, "member {member} does not vote, so it cannot lead"),
            ProposeError::Stalled => f.write_str("this node cannot write its journal"),
        }
    }
}

impl std::error::Error for ProposeError {}

/// Why a message was ignored. Ignoring one is always safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReceiveError {
    /// The message could not be decoded.
    #[error("an invalid message: {0}")]
    Wire(wire::WireError),
    /// The message is for another member, or its sender is not the peer of the connection.
    #[error("a message for another member, or from another sender")]
    Address,
    /// The message can only be correct if a member has lost acknowledged data, because its disk was replaced or
    /// restored. That member must join again as a new one.
    #[error("{0}: a member has lost acknowledged data and must join again as a new one")]
    Impossible(&'static str),
    /// See [`ProposeError::Stalled`].
    #[error("this node cannot write its journal")]
    Stalled,
}

/// Why the log was not compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompactError {
    /// A snapshot already covers this index.
    #[error("a snapshot already covers this index")]
    Covered,
    /// The entry at this index has not been applied yet.
    #[error("this index has not been applied yet")]
    NotApplied,
    /// The snapshot is larger than [`SNAPSHOT_BYTES_MAX`].
    #[error("the snapshot has {bytes} bytes; the maximum is {SNAPSHOT_BYTES_MAX}")]
    TooLarge { bytes: usize },
}

/// The log does not belong to this member, or contradicts itself.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ResumeError(pub(super) raft::Error);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    Leader,
    /// Campaigns, or asks in a pre-vote whether it should.
    Candidate,
    /// Follows the leader and votes.
    Voter,
    /// Follows the leader without a vote.
    Learner,
    /// Not a member: not yet, or no longer.
    Outside,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    pub role: RaftRole,
    pub term: Term,
    pub leader: Option<MemberId>,
}

/// The progress of a member, as the leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    pub member: MemberId,
    /// The last index up to which its log matches the leader's.
    pub matched: Index,
    /// Whether a snapshot is being sent to it.
    pub is_restoring: bool,
}
