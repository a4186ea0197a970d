//! Rejects messages that are invalid in the current state, since the raft crate would panic or accept false claims.
//!
//! Such messages only occur if a peer or a disk has lost acknowledged data. They are ignored, which is always safe,
//! and reported to the operator.

use super::generation::is_superseded;
use super::limits::READS_MAX;
use super::log_storage::LogStorage;
use raft::eraftpb::{Message, MessageType};
use raft::{Raft, StateRole};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageCheck {
    Good,
    /// The message is useless in this state, but not wrong.
    Ignore,
    /// The message can only be correct if a member has lost acknowledged data.
    Impossible(&'static str),
}

/// Checks a message that `wire` has decoded.
pub(super) fn check_message(raft: &Raft<LogStorage>, message: &Message) -> MessageCheck {
    let last = raft.raft_log.last_index();
    let is_leader = raft.state == StateRole::Leader;
    let is_of_term = message.term == raft.term;
    let will_be_processed = message.term > raft.term || (is_of_term && !is_leader);
    match message.get_msg_type() {
        // Messages from older terms are answered without looking at the other fields.
        MessageType::MsgHeartbeat if will_be_processed && message.commit > last => {
            MessageCheck::Impossible("the leader assumes entries that this node does not have")
        }
        MessageType::MsgAppendResponse if is_leader && is_of_term && !message.reject && message.index > last => {
            MessageCheck::Impossible("a follower claims entries that its leader does not have")
        }
        // A request from an older term gets its rejection, which tells the candidate of the recovery.
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
            if message.term >= raft.term && is_superseded(message.log_term, message.term) =>
        {
            MessageCheck::Ignore
        }
        MessageType::MsgTimeoutNow if has_unwritten(raft) => MessageCheck::Ignore,
        MessageType::MsgReadIndex if !is_leader => MessageCheck::Ignore,
        MessageType::MsgReadIndex if raft.read_only.pending_read_count() >= READS_MAX => MessageCheck::Ignore,
        _ => MessageCheck::Good,
    }
}

/// Whether there are entries that no step has written yet. If the only voter campaigned now, it would win at once,
/// and the raft crate would panic (0.7.0, `become_leader`), because it expects all entries to be written.
pub(super) fn has_unwritten(raft: &Raft<LogStorage>) -> bool {
    !raft.raft_log.unstable_entries().is_empty() || raft.raft_log.unstable_snapshot().is_some()
}
