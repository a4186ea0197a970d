//! Blocking commands whose keys are on several nodes, such as `BRPOP high low 0`.
//!
//! Only one node may give up an element. So the nodes are asked one after another, in the order of the keys, and reply
//! at once. If none has data, all of them wait for some, which removes nothing (`CLUSTER AWAIT`). Then they are asked
//! again.

use super::steps::{NextStep, StepRequest, Steps, by_shard, encoded_error, is_null, only_reply};
use crate::blocking::parse_timeout_seconds;
use crate::cluster::ClusterView;
use crate::command_info::CommandInfo;
use crate::row::CommandGroup;
use larder_cluster::id::ShardId;
use larder_request::error_reply::ErrorReply;
use larder_request::words::{OwnedWords, RequestWords};
use larder_wire::slot;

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
    Take(Vec<Vec<usize>>),
    /// All nodes wait for data.
    Await,
}

impl FirstReady {
    /// Returns `None` if the timeout is invalid. The handler reports that.
    pub fn new(info: &CommandInfo, words: RequestWords<'_>, now_ms: u64) -> Option<FirstReady> {
        let timeout = parse_timeout_seconds(words.get(words.len() - 1), now_ms).ok()?;
        Some(FirstReady {
            words: OwnedWords::of(words.iter()),
            awaited: if info.row.group == CommandGroup::SortedSet { "ZSET" } else { "LIST" },
            until_ms: timeout.map(|ms| now_ms + ms),
            step: WaitStep::Block,
        })
    }

    fn key(&self, index: usize) -> &[u8] {
        self.words.words().get(1 + index)
    }

    fn keys(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.words.words().len() - 2).map(|index| self.key(index))
    }

    /// Takes an element of these keys without blocking.
    fn take_request(&self, keys: &[usize]) -> StepRequest {
        let mut words = vec![self.words.words().get(0)];
        words.extend(keys.iter().map(|key| self.key(*key)));
        words.push(b"0");
        StepRequest::transaction(self.key(keys[0]), &[words])
    }

    /// Waits until one of these keys has data, for this many milliseconds. 0 is forever.
    fn await_request(&self, keys: &[usize], for_ms: u64) -> StepRequest {
        let for_ms = for_ms.to_string();
        let mut words = vec![&b"CLUSTER"[..], b"AWAIT", self.awaited.as_bytes(), for_ms.as_bytes()];
        words.extend(keys.iter().map(|key| self.key(*key)));
        StepRequest::for_key(self.key(keys[0]), &words)
    }

    fn await_data(&mut self, null: &[u8], view: &ClusterView, now_ms: u64) -> Result<NextStep, ErrorReply> {
        let for_ms = self.until_ms.map_or(0, |until_ms| until_ms.saturating_sub(now_ms));
        if for_ms == 0 && self.until_ms.is_some() {
            return Ok(NextStep::Finish(null.to_vec()));
        }
        self.step = WaitStep::Await;
        let groups = by_shard(self.keys(), view)?;
        Ok(NextStep::Send(groups.iter().map(|keys| self.await_request(keys, for_ms)).collect()))
    }
}

impl Steps for FirstReady {
    fn begin(&mut self, view: &ClusterView) -> Result<Vec<StepRequest>, ErrorReply> {
        let mut turns: Vec<(ShardId, Vec<usize>)> = Vec::new();
        for (index, key) in self.keys().enumerate() {
            let shard = view.topology.owner(slot::of(key)).ok_or(ErrorReply::SlotUnserved)?;
            match turns.last_mut().filter(|(last, _)| *last == shard) {
                Some((_, keys)) => keys.push(index),
                None => turns.push((shard, vec![index])),
            }
        }
        let mut turns: Vec<Vec<usize>> = turns.into_iter().map(|(_, keys)| keys).collect();
        if turns.len() == 1 {
            self.step = WaitStep::Block;
            return Ok(vec![StepRequest::for_key(self.key(0), &Vec::from_iter(self.words.words().iter()))]);
        }
        let first = self.take_request(&turns.remove(0));
        self.step = WaitStep::Take(turns);
        Ok(vec![first])
    }

    fn advance(&mut self, replies: &[Option<&[u8]>], null: &[u8], view: &ClusterView, now_ms: u64) -> NextStep {
        let Some(&reply) = replies.iter().flatten().next() else { return NextStep::Wait };
        let next = match &mut self.step {
            WaitStep::Take(_) if !is_null(only_reply(reply)) => Ok(NextStep::Finish(only_reply(reply).to_vec())),
            WaitStep::Take(rest) if rest.is_empty() => self.await_data(null, view, now_ms),
            WaitStep::Take(rest) => {
                let keys = rest.remove(0);
                Ok(NextStep::Send(vec![self.take_request(&keys)]))
            }
            WaitStep::Await if reply == b":1\r\n" => self.begin(view).map(NextStep::Send),
            WaitStep::Await if reply == b":0\r\n" => Ok(NextStep::Finish(null.to_vec())),
            WaitStep::Await | WaitStep::Block => Ok(NextStep::Finish(reply.to_vec())),
        };
        next.unwrap_or_else(|error| NextStep::Finish(encoded_error(&error)))
    }

    fn is_repeatable(&self) -> bool {
        matches!(self.step, WaitStep::Await)
    }

    fn is_waiting_for_data(&self) -> bool {
        !matches!(self.step, WaitStep::Take(_))
    }

    fn slots(&self) -> Vec<u16> {
        self.keys().map(|key| slot::of(key).number()).collect()
    }

    fn byte_len(&self) -> usize {
        self.words.words().byte_len()
    }
}
