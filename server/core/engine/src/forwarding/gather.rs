//! Commands that only read several keys on different shards, such as `SINTER`.
//!
//! Each shard dumps its keys at one moment. This node then runs the command's own handler on the copies (`CLUSTER RUNON`).

use super::fan_out::{UNEXPECTED_REPLY, split};
use super::steps::{NextStep, StepRequest, Steps, bulk, by_shard};
use crate::cluster::ClusterView;
use crate::command_info::CommandInfo;
use crate::peer_reply::encode_request;
use larder_request::error_reply::ErrorReply;
use larder_request::words::{OwnedWords, RequestWords};

pub struct Gather {
    words: OwnedWords,
    /// The positions of the keys among the words.
    positions: Vec<usize>,
    /// The keys that each request dumps, by their index in `positions`. Empty once the command itself runs.
    dumped: Vec<Vec<usize>>,
}

impl Gather {
    pub fn new(info: &CommandInfo, words: RequestWords<'_>) -> Gather {
        Gather { words: OwnedWords::of(words.iter()), positions: info.key_positions(words), dumped: Vec::new() }
    }

    fn key(&self, index: usize) -> &[u8] {
        self.words.words().get(self.positions[index])
    }

    /// The request that runs the command on what the shards have dumped.
    ///
    /// # Errors
    ///
    /// The reply for the client.
    fn run_request<'a>(&self, replies: &[&'a [u8]]) -> Result<StepRequest, &'a [u8]> {
        let mut payloads: Vec<&[u8]> = vec![b""; self.positions.len()];
        for (keys, &reply) in self.dumped.iter().zip(replies) {
            let dumps = split(reply).ok_or(if reply.starts_with(b"-") { reply } else { UNEXPECTED_REPLY })?;
            for (key, dump) in keys.iter().zip(dumps) {
                if dump.starts_with(b"-") {
                    return Err(dump);
                }
                payloads[*key] = bulk(dump).unwrap_or_default();
            }
        }
        let count = payloads.len().to_string();
        let mut words = vec![&b"CLUSTER"[..], b"RUNON", count.as_bytes()];
        words.extend(payloads);
        words.extend(self.words.words().iter());
        Ok(StepRequest { slot: None, db: None, request: encode_request(words.into_iter()), commands: 1 })
    }
}

impl Steps for Gather {
    fn begin(&mut self, view: &ClusterView) -> Result<Vec<StepRequest>, ErrorReply> {
        self.dumped = by_shard((0..self.positions.len()).map(|index| self.key(index)), view)?;
        let request = |keys: &Vec<usize>| {
            let dumps: Vec<Vec<&[u8]>> = keys.iter().map(|key| vec![b"DUMP", self.key(*key)]).collect();
            StepRequest::transaction(self.key(keys[0]), &dumps)
        };
        Ok(self.dumped.iter().map(request).collect())
    }

    fn advance(&mut self, replies: &[Option<&[u8]>], _: &[u8], _: &ClusterView, _: u64) -> NextStep {
        let Some(replies) = replies.iter().copied().collect::<Option<Vec<_>>>() else { return NextStep::Wait };
        if self.dumped.is_empty() {
            return NextStep::Finish(replies.concat());
        }
        let request = self.run_request(&replies);
        self.dumped.clear();
        match request {
            Ok(request) => NextStep::Send(vec![request]),
            Err(error) => NextStep::Finish(error.to_vec()),
        }
    }

    fn is_repeatable(&self) -> bool {
        true
    }

    fn byte_len(&self) -> usize {
        self.words.words().byte_len()
    }
}
