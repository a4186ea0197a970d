//! `XREAD` of streams on several shards.
//!
//! Each shard first reads its streams without blocking. If none has entries, a command with `BLOCK` then waits on all of them,
//! and the first reply is the result. Reads take nothing away, so the other waits can be abandoned.

use super::fan_out::{UNEXPECTED_REPLY, split};
use super::steps::{NextStep, StepRequest, Steps, bulk, by_shard, is_null, only_reply};
use crate::cluster::ClusterView;
use crate::command_info::CommandInfo;
use larder_request::error_reply::ErrorReply;
use larder_request::words::{OwnedWords, RequestWords};
use larder_wire::resp::{Limits, Scan};
use std::collections::VecDeque;

pub struct StreamRead {
    words: OwnedWords,
    /// The position of the first key. The keys are followed by as many ids.
    first: usize,
    streams: usize,
    /// The streams of each request, by their index.
    groups: Vec<Vec<usize>>,
    is_waiting: bool,
}

/// A stream in a reply: its name, and its encoded part of the reply.
type StreamEntries<'a> = (&'a [u8], &'a [u8]);

impl StreamRead {
    /// Returns `None` if a stream lacks its id. The handler reports that.
    pub fn new(info: &CommandInfo, words: RequestWords<'_>) -> Option<StreamRead> {
        let positions = info.key_positions(words);
        let first = *positions.first()?;
        (first + 2 * positions.len() == words.len()).then(|| StreamRead {
            words: OwnedWords::of(words.iter()),
            first,
            streams: positions.len(),
            groups: Vec::new(),
            is_waiting: false,
        })
    }

    fn key(&self, index: usize) -> &[u8] {
        self.words.words().get(self.first + index)
    }

    /// The command for some of the streams.
    fn command(&self, streams: &[usize]) -> Vec<&[u8]> {
        let words = self.words.words();
        let mut command: Vec<&[u8]> = words.iter().take(self.first).collect();
        command.extend(streams.iter().map(|stream| self.key(*stream)));
        command.extend(streams.iter().map(|stream| words.get(self.first + self.streams + stream)));
        command
    }

    fn blocks(&self) -> bool {
        self.words.words().iter().take(self.first).any(|word| word.eq_ignore_ascii_case(b"BLOCK"))
    }

    /// Merges replies that are no errors, with the streams in the order of the command.
    fn merge(&self, replies: &[&[u8]]) -> Option<Vec<u8>> {
        let mut found: Vec<(usize, &[u8])> = Vec::new();
        for (group, reply) in self.groups.iter().zip(replies).filter(|(_, reply)| !is_null(reply)) {
            let mut streams = streams_of(reply)?;
            for index in group {
                if let Some((_, entries)) = streams.pop_front_if(|(name, _)| *name == self.key(*index)) {
                    found.push((*index, entries));
                }
            }
        }
        found.sort_unstable_by_key(|(index, _)| *index);
        let kind = if replies.iter().any(|reply| reply.starts_with(b"%")) { '%' } else { '*' };
        let mut merged = format!("{kind}{}\r\n", found.len()).into_bytes();
        for (_, entries) in found {
            merged.extend_from_slice(entries);
        }
        Some(merged)
    }
}

/// The streams of a reply: an array of pairs in RESP2, and a map in RESP3.
fn streams_of(reply: &[u8]) -> Option<VecDeque<StreamEntries<'_>>> {
    if reply.starts_with(b"*") {
        return split(reply)?.into_iter().map(|pair| Some((bulk(split(pair)?.first()?)?, pair))).collect();
    }
    let value_len = |bytes: &[u8]| Scan::new(Limits::NONE).advance(bytes).ok()?;
    let mut rest = &reply[reply.iter().position(|byte| *byte == b'\n')? + 1..];
    let mut streams = VecDeque::new();
    while !rest.is_empty() {
        let name_len = value_len(rest)?;
        let pair = rest.split_off(..name_len + value_len(&rest[name_len..])?)?;
        streams.push_back((bulk(&pair[..name_len])?, pair));
    }
    Some(streams)
}

impl Steps for StreamRead {
    fn begin(&mut self, view: &ClusterView) -> Result<Vec<StepRequest>, ErrorReply> {
        self.is_waiting = false;
        self.groups = by_shard((0..self.streams).map(|index| self.key(index)), view)?;
        let request = |streams: &Vec<usize>| StepRequest::transaction(self.key(streams[0]), &[self.command(streams)]);
        Ok(self.groups.iter().map(request).collect())
    }

    fn advance(&mut self, replies: &[Option<&[u8]>], null: &[u8], _: &ClusterView, _: u64) -> NextStep {
        if self.is_waiting {
            return replies.iter().flatten().next().map_or(NextStep::Wait, |reply| NextStep::Finish(reply.to_vec()));
        }
        let replies: Option<Vec<&[u8]>> = replies.iter().map(|reply| reply.map(only_reply)).collect();
        let Some(replies) = replies else { return NextStep::Wait };
        if let Some(error) = replies.iter().find(|reply| reply.starts_with(b"-")) {
            return NextStep::Finish(error.to_vec());
        }
        if !replies.iter().all(|reply| is_null(reply)) {
            return NextStep::Finish(self.merge(&replies).unwrap_or_else(|| UNEXPECTED_REPLY.to_vec()));
        }
        if !self.blocks() {
            return NextStep::Finish(null.to_vec());
        }
        self.is_waiting = true;
        let request = |streams: &Vec<usize>| StepRequest::for_key(self.key(streams[0]), &self.command(streams));
        NextStep::Send(self.groups.iter().map(request).collect())
    }

    fn is_repeatable(&self) -> bool {
        true
    }

    fn is_waiting_for_data(&self) -> bool {
        self.is_waiting
    }

    fn byte_len(&self) -> usize {
        self.words.words().byte_len()
    }
}
