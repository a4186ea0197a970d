//! The encoding of the raft crate's types, for peers and for the journal. Fields have a fixed order. Numbers are
//! little-endian with a fixed width, and everything of variable length is preceded by its length.
//!
//! **Decoding accepts any input.** It returns a value or a [`WireError`]. It checks lengths against a limit and the
//! remaining input before it allocates. Each value has exactly one encoding. Messages that would make the raft crate
//! panic in any state are rejected here. Those that are only invalid in the current state are rejected by `check`.
//!
//! **Protobuf's parser never sees bytes from a peer**, because nested input overflows its stack (RUSTSEC-2024-0437).
//! The raft crate uses it only in a leader, to parse the membership changes it proposes. These come from `members`,
//! and proposals from peers are rejected. Changes inside received entries are read by `members::decode`.
//!
//! Unused fields are left out: priorities, requests for a snapshot, and the `context` of entries.

use super::limits::{
    CONTEXT_BYTES_MAX, ENTRIES_MAX, MEMBERS_MAX, NUMBER_MAX, PROPOSAL_BYTES_MAX, SNAPSHOT_BYTES_MAX, VOTERS_MAX,
};
use super::members;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Message, MessageType, Snapshot};

/// The version of the encoding, and the first byte of every message.
pub const VERSION: u8 = 1;

/// The encoded size of an entry without data: kind, term, index, length.
const ENTRY_BYTES_MIN: usize = 1 + 8 + 8 + 4;

/// Why bytes could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The input ends too early.
    #[error("it ends too early")]
    Short,
    /// More bytes follow the value.
    #[error("more bytes follow its end")]
    Trailing,
    /// The message has another version.
    #[error("it has version {0}, and this node uses version {VERSION}")]
    Version(u8),
    /// A length exceeds its limit.
    #[error("{what} of length {len}; the maximum is {max}")]
    TooLong { what: &'static str, len: usize, max: usize },
    /// A field has an impossible value.
    #[error("it is not valid: {0}")]
    Invalid(&'static str),
}

// --- messages

/// The encoded type of a message. `None` if it is only used within a node.
fn kind(kind: MessageType) -> Option<u8> {
    KINDS.iter().position(|known| *known == kind).map(|at| at as u8)
}

/// The message types, by their encoded number. Proposals and requests to transfer leadership are missing, because
/// only the leader accepts them.
const KINDS: [MessageType; 12] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgTimeoutNow,
    MessageType::MsgReadIndex,
    MessageType::MsgReadIndexResp,
];

/// Encodes a message. Returns `None` if its type is only used within a node.
pub(super) fn encode_message(message: &Message) -> Option<Vec<u8>> {
    let data: usize = message.entries.iter().map(|entry| ENTRY_BYTES_MIN + entry.data.len()).sum();
    let mut out = Vec::with_capacity(96 + data + message.get_snapshot().data.len());
    out.extend([VERSION, kind(message.get_msg_type())?, u8::from(message.reject)]);
    let numbers = [
        message.to,
        message.from,
        message.term,
        message.log_term,
        message.index,
        message.commit,
        message.commit_term,
        message.reject_hint,
    ];
    numbers.iter().for_each(|number| out.extend(number.to_le_bytes()));
    bytes(&mut out, &message.context);
    count(&mut out, message.entries.len());
    message.entries.iter().for_each(|one| entry(&mut out, one));
    if message.get_msg_type() == MessageType::MsgSnapshot {
        snapshot(&mut out, message.get_snapshot());
    }
    Some(out)
}

/// Decodes a message.
///
/// # Errors
///
/// [`WireError`], for any invalid input.
pub(super) fn decode_message(bytes: &[u8]) -> Result<Message, WireError> {
    let mut from = WireReader::new(bytes);
    match from.byte()? {
        VERSION => {}
        other => return Err(WireError::Version(other)),
    }
    let kind = *KINDS.get(usize::from(from.byte()?)).ok_or(WireError::Invalid("the type of a message"))?;
    let mut message = Message::default();
    message.set_msg_type(kind);
    message.reject = from.flag()?;
    message.to = from.number()?;
    message.from = from.number()?;
    message.term = from.number()?;
    message.log_term = from.number()?;
    message.index = from.number()?;
    message.commit = from.number()?;
    message.commit_term = from.number()?;
    message.reject_hint = from.number()?;
    message.context = from.bytes("a context", CONTEXT_BYTES_MAX)?.to_vec().into();
    let entries = from.count("entries", ENTRIES_MAX, ENTRY_BYTES_MIN)?;
    message.entries = (0..entries).map(|_| from.entry()).collect::<Result<Vec<_>, _>>()?.into();
    if kind == MessageType::MsgSnapshot {
        message.set_snapshot(from.snapshot()?);
    }
    from.end()?;
    check_invariants(&message)?;
    Ok(message)
}

/// Checks what the raft crate takes for granted in every state.
fn check_invariants(message: &Message) -> Result<(), WireError> {
    let kind = message.get_msg_type();
    let require = |condition: bool, what| if condition { Ok(()) } else { Err(WireError::Invalid(what)) };
    require(message.from != 0 && message.to != 0, "a member number of 0")?;
    require((message.term == 0) == (kind == MessageType::MsgReadIndex), "a term")?;
    match kind {
        MessageType::MsgAppend => {
            // Index 0 is the end of an empty log, and the only one with term 0.
            require((message.index == 0) == (message.log_term == 0), "the term before an append")?;
            let mut last = (message.index, message.log_term);
            for entry in message.entries.iter() {
                require(entry.index == last.0 + 1, "the order of entries")?;
                require(entry.term >= last.1.max(1) && entry.term <= message.term, "the term of an entry")?;
                last = (entry.index, entry.term);
            }
            Ok(())
        }
        MessageType::MsgReadIndex | MessageType::MsgReadIndexResp => {
            let [entry] = message.get_entries() else {
                return Err(WireError::Invalid("the number of a read's entries"));
            };
            require(entry.data.len() <= CONTEXT_BYTES_MAX, "the length of a read's context")?;
            require(entry.index == 0 && entry.term == 0 && is_normal(entry), "a read's entry")
        }
        MessageType::MsgSnapshot => {
            let meta = message.get_snapshot().get_metadata();
            require(meta.term <= message.term, "the term of a snapshot")?;
            require(message.entries.is_empty(), "entries beside a snapshot")
        }
        _ => require(message.entries.is_empty(), "entries in a message without entries"),
    }
}

fn is_normal(entry: &Entry) -> bool {
    entry.get_entry_type() == EntryType::EntryNormal
}

// --- types that the journal stores, too

pub(super) fn entry(out: &mut Vec<u8>, entry: &Entry) {
    out.push(if is_normal(entry) { 0 } else { 1 });
    out.extend(entry.term.to_le_bytes());
    out.extend(entry.index.to_le_bytes());
    bytes(out, &entry.data);
}

pub(super) fn hard_state(out: &mut Vec<u8>, state: &HardState) {
    [state.term, state.vote, state.commit].iter().for_each(|number| out.extend(number.to_le_bytes()));
}

pub(super) fn snapshot(out: &mut Vec<u8>, snapshot: &Snapshot) {
    let meta = snapshot.get_metadata();
    out.extend(meta.index.to_le_bytes());
    out.extend(meta.term.to_le_bytes());
    conf_state(out, meta.get_conf_state());
    bytes(out, &snapshot.data);
}

pub(super) fn conf_state(out: &mut Vec<u8>, state: &ConfState) {
    for list in [&state.voters, &state.learners, &state.voters_outgoing, &state.learners_next] {
        // The raft crate's sets are unordered. Sorting gives each value exactly one encoding.
        let mut list = list.clone();
        list.sort_unstable();
        count(out, list.len());
        list.iter().for_each(|member| out.extend(member.to_le_bytes()));
    }
    out.push(u8::from(state.auto_leave));
}

fn bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    count(out, bytes.len());
    out.extend(bytes);
}

fn count(out: &mut Vec<u8>, count: usize) {
    // All counts are far below this limit: see `limits`.
    out.extend(u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes());
}

/// Decodes values from the start of a byte slice.
pub(super) struct WireReader<'a> {
    rest: &'a [u8],
}

impl<'a> WireReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> WireReader<'a> {
        WireReader { rest: bytes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn end(&self) -> Result<(), WireError> {
        if self.rest.is_empty() { Ok(()) } else { Err(WireError::Trailing) }
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], WireError> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or(WireError::Short)?;
        self.rest = rest;
        Ok(taken)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or(WireError::Short)?;
        self.rest = rest;
        Ok(*taken)
    }

    pub(super) fn byte(&mut self) -> Result<u8, WireError> {
        self.array().map(|[byte]| byte)
    }

    fn flag(&mut self) -> Result<bool, WireError> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(WireError::Invalid("a flag")),
        }
    }

    /// Reads a number that is small enough to be incremented without overflow.
    pub(super) fn number(&mut self) -> Result<u64, WireError> {
        let number = u64::from_le_bytes(self.array()?);
        if number > NUMBER_MAX { Err(WireError::Invalid("a number that is too large")) } else { Ok(number) }
    }

    /// Reads a number of items, and checks that the input is long enough for them.
    fn count(&mut self, what: &'static str, max: usize, bytes_each: usize) -> Result<usize, WireError> {
        let len = u32::from_le_bytes(self.array()?) as usize;
        if len > max {
            return Err(WireError::TooLong { what, len, max });
        }
        if self.rest.len() / bytes_each < len { Err(WireError::Short) } else { Ok(len) }
    }

    pub(super) fn bytes(&mut self, what: &'static str, max: usize) -> Result<&'a [u8], WireError> {
        let len = self.count(what, max, 1)?;
        self.take(len)
    }

    pub(super) fn entry(&mut self) -> Result<Entry, WireError> {
        let mut entry = Entry::default();
        entry.set_entry_type(if self.flag()? { EntryType::EntryConfChangeV2 } else { EntryType::EntryNormal });
        entry.term = self.number()?;
        entry.index = self.number()?;
        let data = self.bytes("an entry's data", PROPOSAL_BYTES_MAX)?;
        if !is_normal(&entry) {
            members::decode(data)?;
        }
        entry.data = data.to_vec().into();
        Ok(entry)
    }

    pub(super) fn hard_state(&mut self) -> Result<HardState, WireError> {
        let (term, vote, commit) = (self.number()?, self.number()?, self.number()?);
        Ok(HardState { term, vote, commit, ..HardState::default() })
    }

    pub(super) fn snapshot(&mut self) -> Result<Snapshot, WireError> {
        let mut snapshot = Snapshot::default();
        let meta = snapshot.mut_metadata();
        meta.index = self.number()?;
        meta.term = self.number()?;
        if meta.index == 0 || meta.term == 0 {
            return Err(WireError::Invalid("an empty snapshot"));
        }
        meta.set_conf_state(self.conf_state()?);
        snapshot.data = self.bytes("a snapshot", SNAPSHOT_BYTES_MAX)?.to_vec().into();
        Ok(snapshot)
    }

    /// Reads a membership that is valid for the raft crate.
    pub(super) fn conf_state(&mut self) -> Result<ConfState, WireError> {
        let state = ConfState {
            voters: self.members("voters", VOTERS_MAX)?,
            learners: self.members("learners", MEMBERS_MAX)?,
            voters_outgoing: self.members("leaving voters", VOTERS_MAX)?,
            learners_next: self.members("voters that become learners", VOTERS_MAX)?,
            auto_leave: self.flag()?,
            ..ConfState::default()
        };
        let is_voter = |member: &u64| state.voters.contains(member) || state.voters_outgoing.contains(member);
        let require = |condition: bool, what| if condition { Ok(()) } else { Err(WireError::Invalid(what)) };
        require(!state.voters.is_empty(), "a membership without voters")?;
        require(!state.learners.iter().any(is_voter), "a learner that votes")?;
        let leaves = |member: &u64| state.voters_outgoing.contains(member) && !state.voters.contains(member);
        require(state.learners_next.iter().all(leaves), "a future learner that is not a voter")?;
        require(!state.auto_leave || !state.voters_outgoing.is_empty(), "the end of a change that is not joint")?;
        Ok(state)
    }

    /// Reads ascending member numbers without 0 and duplicates.
    fn members(&mut self, what: &'static str, max: usize) -> Result<Vec<u64>, WireError> {
        let len = self.count(what, max, size_of::<u64>())?;
        let members = (0..len).map(|_| self.number()).collect::<Result<Vec<_>, _>>()?;
        let is_ascending = members.first() != Some(&0) && members.is_sorted_by(|one, next| one < next);
        if is_ascending { Ok(members) } else { Err(WireError::Invalid("the order of members")) }
    }
}
