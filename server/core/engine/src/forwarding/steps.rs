//! Commands with keys on several shards, whose requests depend on the replies to earlier ones.
//!
//! Each kind is a state machine. If a node refuses a request, for example because a slot has moved, the command starts over.

use crate::cluster::ClusterView;
use crate::peer_reply::encode_request;
use larder_cluster::id::ShardId;
use larder_replication::command_encoding::push_command;
use larder_request::error_reply::ErrorReply;
use larder_wire::slot;
use std::sync::Arc;

/// The state of a command that runs in steps.
pub trait Steps: Send {
    /// Starts, or starts over. Returns the requests of the first step.
    ///
    /// # Errors
    ///
    /// If no shard serves one of the keys.
    fn begin(&mut self, view: &ClusterView) -> Result<Vec<StepRequest>, ErrorReply>;

    /// Takes the replies of the current step, with `None` for those still to come. `null` is the reply of a blocking command
    /// after its timeout.
    fn advance(&mut self, replies: &[Option<&[u8]>], null: &[u8], view: &ClusterView, now_ms: u64) -> NextStep;

    /// Whether the current step may be repeated if it is unknown whether it ran.
    fn is_repeatable(&self) -> bool;

    /// Whether the current step may wait for data.
    fn is_waiting_for_data(&self) -> bool {
        false
    }

    /// The requests that release what the steps so far hold on other nodes, when the command ends or starts over.
    fn undo(&mut self, _is_finished: bool) -> Vec<StepRequest> {
        Vec::new()
    }

    /// The slots of the keys that the command may write.
    fn slots(&self) -> Vec<u16> {
        Vec::new()
    }

    /// Bytes of the client's request.
    fn byte_len(&self) -> usize;
}

/// A command that runs in steps, with the requests of the current one.
pub struct StepRun {
    pub(super) steps: Box<dyn Steps>,
    pub(super) requests: Vec<StepRequest>,
    /// Whether the reply is known.
    pub(super) is_finished: bool,
}

impl StepRun {
    pub(super) fn is_repeatable(&self) -> bool {
        !self.is_finished && self.steps.is_repeatable()
    }
}

pub struct StepRequest {
    /// It goes to the primary of this slot, or without one to this node.
    pub(super) slot: Option<u16>,
    /// `None` is the database of the command.
    pub(super) db: Option<usize>,
    pub(super) request: Arc<[u8]>,
    pub(super) commands: usize,
}

impl StepRequest {
    /// One command for the node that has a key.
    pub(super) fn for_key(key: &[u8], words: &[&[u8]]) -> StepRequest {
        let request = encode_request(words.iter().copied());
        StepRequest { slot: Some(slot::of(key).number()), db: None, request, commands: 1 }
    }

    /// A transaction for the node that has a key. Its commands see one state, and none of them blocks.
    pub(super) fn transaction(key: &[u8], commands: &[Vec<&[u8]>]) -> StepRequest {
        let mut encoded = Vec::new();
        for words in commands {
            push_command(&mut encoded, words.iter().copied());
        }
        let request = in_transaction(&encoded).into();
        StepRequest { slot: Some(slot::of(key).number()), db: None, request, commands: commands.len() + 2 }
    }
}

/// What follows from the replies so far.
pub enum NextStep {
    /// Nothing until more replies arrive.
    Wait,
    Send(Vec<StepRequest>),
    /// Start over after a delay. The client gets this error if the time is up.
    StartOver(Vec<u8>),
    Finish(Vec<u8>),
}

/// Groups keys by their shards, each by its index. The groups are in the order of their first keys.
///
/// # Errors
///
/// If no shard serves one of the keys.
pub(super) fn by_shard<'a>(
    keys: impl Iterator<Item = &'a [u8]>,
    view: &ClusterView,
) -> Result<Vec<Vec<usize>>, ErrorReply> {
    let mut groups: Vec<(ShardId, Vec<usize>)> = Vec::new();
    for (at, key) in keys.enumerate() {
        let shard = view.topology.owner(slot::of(key)).ok_or(ErrorReply::SlotUnserved)?;
        match groups.iter_mut().find(|(other, _)| *other == shard) {
            Some((_, group)) => group.push(at),
            None => groups.push((shard, vec![at])),
        }
    }
    Ok(groups.into_iter().map(|(_, group)| group).collect())
}

/// Puts encoded commands between `MULTI` and `EXEC`.
pub(super) fn in_transaction(commands: &[u8]) -> Vec<u8> {
    [b"*1\r\n$5\r\nMULTI\r\n", commands, b"*1\r\n$4\r\nEXEC\r\n"].concat()
}

/// The reply of the only command of a transaction, or the error of its `EXEC`.
pub(super) fn only_reply(reply: &[u8]) -> &[u8] {
    reply.strip_prefix(b"*1\r\n").unwrap_or(reply)
}

/// An error as a node would send it.
pub(super) fn encoded_error(error: &ErrorReply) -> Vec<u8> {
    [b"-", &error.wire()[..], b"\r\n"].concat()
}

pub(super) fn is_null(reply: &[u8]) -> bool {
    [&b"*-1\r\n"[..], b"$-1\r\n", b"_\r\n"].contains(&reply)
}

/// The bytes of an encoded bulk string.
pub(super) fn bulk(reply: &[u8]) -> Option<&[u8]> {
    let header_end = reply.strip_prefix(b"$")?.iter().position(|byte| *byte == b'\n')? + 2;
    reply[header_end..].strip_suffix(b"\r\n")
}
