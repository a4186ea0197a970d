//! Blocking commands whose keys are on several nodes, such as `BRPOP high low 0`.
//!
//! Only one node may give up an element. So the nodes are asked one after another, in the order of the keys, and reply
//! at once. If none has data, all of them wait for some, which removes nothing (`CLUSTER AWAIT`). Then they are asked
//! again.

use crate::blocking::parse_timeout_seconds;
use crate::cluster::ClusterView;
use crate::command_info::CommandInfo;
use crate::row::CommandGroup;
use larder_cluster::id::ShardId;
use larder_replication::command_encoding::push_command;
use larder_request::error_reply::ErrorReply;
use larder_request::words::{OwnedWords, RequestWords};
use larder_wire::slot;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The state of such a command. Keys are given by their index among the command's keys.
pub struct FirstReady {
    /// The name, the keys and the timeout.
    words: OwnedWords,
    /// The type of value that `CLUSTER AWAIT` waits for.
    awaited: &'static str,
    /// When the command times out, in `Clock::steady_ms`. `None` waits forever.
    until_ms: Option<u64>,
    step: WaitStep,
}

enum WaitStep {
    /// One node has all keys, and runs the command itself.
    Block,
    /// A node gives up an element if it has one. These are the keys of the nodes that follow.
    Take(Vec<Vec<u32>>),
    /// All nodes wait for data, for this many milliseconds. 0 is forever.
    Await(u64),
    /// The reply is known.
    Finished,
}

/// What follows from the replies so far.
#[derive(Debug, PartialEq, Eq)]
pub enum NextRequests {
    /// Nothing until more replies arrive.
    None,
    /// Requests to several nodes, with the keys for each.
    Ask(Vec<Vec<u32>>),
    Finish(Vec<u8>),
}

impl FirstReady {
    /// Returns `None` if the timeout is invalid. The handler reports that.
    pub fn new(info: &CommandInfo, words: RequestWords<'_>, now_ms: u64) -> Option<FirstReady> {
        let timeout = parse_timeout_seconds(words.get(words.len() - 1), now_ms).ok()?;
        Some(FirstReady {
            words: OwnedWords::of(words.iter()),
            awaited: if info.row.group == CommandGroup::SortedSet { "ZSET" } else { "LIST" },
            until_ms: timeout.map(|ms| now_ms + ms),
            step: WaitStep::Finished,
        })
    }

    /// Starts over, and returns the keys of the first request.
    ///
    /// # Errors
    ///
    /// If no shard serves one of the keys.
    pub fn begin(&mut self, view: &ClusterView) -> Result<Vec<u32>, ErrorReply> {
        let mut turns: Vec<(ShardId, Vec<u32>)> = Vec::new();
        for key in self.keys() {
            let shard = view.topology.owner(slot::of(self.key(key))).ok_or(ErrorReply::SlotUnserved)?;
            match turns.last_mut().filter(|(last, _)| *last == shard) {
                Some((_, keys)) => keys.push(key),
                None => turns.push((shard, vec![key])),
            }
        }
        let mut turns = turns.into_iter().map(|(_, keys)| keys);
        let first = turns.next().unwrap_or_default();
        let rest: Vec<Vec<u32>> = turns.collect();
        self.step = if rest.is_empty() { WaitStep::Block } else { WaitStep::Take(rest) };
        Ok(first)
    }

    /// Determines the next step. `replies` are those of the current step, with `None` for the ones to come, and `null`
    /// is the reply after the timeout.
    pub fn advance(&mut self, replies: &[Option<&[u8]>], null: &[u8], view: &ClusterView, now_ms: u64) -> NextRequests {
        let Some(reply) = replies.iter().flatten().next() else { return NextRequests::None };
        match &mut self.step {
            WaitStep::Finished => return NextRequests::None,
            WaitStep::Block => return self.finish(reply),
            WaitStep::Take(rest) => {
                // The reply of `EXEC`, which is an array unless the transaction failed.
                let taken = reply.strip_prefix(b"*1\r\n").unwrap_or(reply);
                if !is_null(taken) {
                    return self.finish(taken);
                }
                if !rest.is_empty() {
                    return NextRequests::Ask(vec![rest.remove(0)]);
                }
            }
            WaitStep::Await(_) => match *reply {
                b":1\r\n" => {
                    return match self.begin(view) {
                        Ok(first) => NextRequests::Ask(vec![first]),
                        Err(error) => self.finish(&encoded_error(&error)),
                    };
                }
                b":0\r\n" => return self.finish(null),
                error => return self.finish(error),
            },
        }
        let for_ms = self.until_ms.map_or(0, |until_ms| until_ms.saturating_sub(now_ms));
        if for_ms == 0 && self.until_ms.is_some() {
            return self.finish(null);
        }
        match self.by_shard(view) {
            Ok(by_shard) => {
                self.step = WaitStep::Await(for_ms);
                NextRequests::Ask(by_shard)
            }
            Err(error) => self.finish(&encoded_error(&error)),
        }
    }

    /// Whether it is asking the nodes in turn, so that it has not begun to wait.
    pub fn is_taking(&self) -> bool {
        matches!(self.step, WaitStep::Take(_))
    }

    fn finish(&mut self, reply: &[u8]) -> NextRequests {
        self.step = WaitStep::Finished;
        NextRequests::Finish(reply.to_vec())
    }

    /// Notes that the reply is known.
    pub fn end(&mut self) {
        self.step = WaitStep::Finished;
    }

    pub fn is_finished(&self) -> bool {
        matches!(self.step, WaitStep::Finished)
    }

    /// Whether the requests of this step may be repeated if it is unknown whether they ran.
    pub fn is_repeatable(&self) -> bool {
        matches!(self.step, WaitStep::Await(_))
    }

    /// The request of this step for some keys, and its number of commands.
    pub fn request(&self, keys: &[u32]) -> (Arc<[u8]>, usize) {
        let words = self.words.words();
        let chosen = keys.iter().map(|key| self.key(*key));
        let mut request = Vec::new();
        let mut add = |words: Vec<&[u8]>| push_command(&mut request, words.into_iter());
        match self.step {
            WaitStep::Await(for_ms) => {
                let for_ms = for_ms.to_string();
                let head = [&b"CLUSTER"[..], b"AWAIT", self.awaited.as_bytes(), for_ms.as_bytes()];
                add(head.into_iter().chain(chosen).collect());
                (request.into(), 1)
            }
            // In a transaction, no command blocks.
            WaitStep::Take(_) => {
                add(vec![b"MULTI"]);
                add([words.get(0)].into_iter().chain(chosen).chain([&b"0"[..]]).collect());
                add(vec![b"EXEC"]);
                (request.into(), 3)
            }
            WaitStep::Block | WaitStep::Finished => {
                add(words.iter().collect());
                (request.into(), 1)
            }
        }
    }

    pub fn key(&self, index: u32) -> &[u8] {
        self.words.words().get(1 + index as usize)
    }

    pub fn byte_len(&self) -> usize {
        self.words.words().byte_len()
    }

    fn keys(&self) -> std::ops::Range<u32> {
        0..(self.words.words().len() - 2) as u32
    }

    /// The keys of each shard.
    fn by_shard(&self, view: &ClusterView) -> Result<Vec<Vec<u32>>, ErrorReply> {
        let mut by_shard: BTreeMap<ShardId, Vec<u32>> = BTreeMap::new();
        for key in self.keys() {
            let shard = view.topology.owner(slot::of(self.key(key))).ok_or(ErrorReply::SlotUnserved)?;
            by_shard.entry(shard).or_default().push(key);
        }
        Ok(by_shard.into_values().collect())
    }
}

/// An error as a node would send it.
pub fn encoded_error(error: &ErrorReply) -> Vec<u8> {
    [b"-", &error.wire()[..], b"\r\n"].concat()
}

fn is_null(reply: &[u8]) -> bool {
    [&b"*-1\r\n"[..], b"$-1\r\n", b"_\r\n"].contains(&reply)
}
