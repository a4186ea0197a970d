//! Linearizable reads that wait for confirmation by the leader (Raft's `ReadIndex`).
//!
//! All reads that arrive during a round share the next one. So a leader tracks one round per member instead of each
//! read. An unanswered round is repeated with a new id, and late answers to the old id are ignored. That happens if a
//! message is lost, or if the leader has not committed an entry in its term yet.

use super::limits::{READ_RETRY_TICKS, READ_TICKS_MAX, READS_MAX};
use super::types::Ticket;
use std::collections::VecDeque;

pub(super) struct ReadQueue {
    /// Identifies this start of the node, so that answers to rounds before a restart are ignored.
    prefix: [u8; 16],
    rounds: u64,
    waiting: Vec<PendingRead>,
    requested: Vec<PendingRead>,
    ticks_since_request: u32,
    /// Confirmed rounds, each with the index that must be applied first.
    confirmed: VecDeque<(u64, Vec<PendingRead>)>,
}

struct PendingRead {
    ticket: Ticket,
    ticks: u32,
}

impl ReadQueue {
    pub(super) fn new(member: u64, incarnation: u64) -> ReadQueue {
        let mut prefix = [0; 16];
        prefix[..8].copy_from_slice(&member.to_le_bytes());
        prefix[8..].copy_from_slice(&incarnation.to_le_bytes());
        let (waiting, requested) = (Vec::new(), Vec::new());
        ReadQueue { prefix, rounds: 0, waiting, requested, ticks_since_request: 0, confirmed: VecDeque::new() }
    }

    /// Adds a read. Returns `false` if there are too many.
    pub(super) fn add(&mut self, ticket: Ticket) -> bool {
        let confirmed: usize = self.confirmed.iter().map(|(_, reads)| reads.len()).sum();
        let has_room = self.waiting.len() + self.requested.len() + confirmed < READS_MAX;
        if has_room {
            self.waiting.push(PendingRead { ticket, ticks: 0 });
        }
        has_room
    }

    /// Starts a round if one is due, and returns its id.
    pub(super) fn next_round(&mut self) -> Option<Vec<u8>> {
        if !self.requested.is_empty() || self.waiting.is_empty() {
            return None;
        }
        self.requested.append(&mut self.waiting);
        self.ticks_since_request = 0;
        self.rounds += 1;
        Some(self.round())
    }

    fn round(&self) -> Vec<u8> {
        [&self.prefix[..], &self.rounds.to_le_bytes()].concat()
    }

    /// A round has been confirmed. Its reads are current once this index is applied.
    pub(super) fn confirm(&mut self, round: &[u8], index: u64) {
        if round == self.round() && !self.requested.is_empty() {
            self.confirmed.push_back((index, std::mem::take(&mut self.requested)));
        }
    }

    /// Returns the reads that are current now that this index is applied.
    pub(super) fn current(&mut self, applied: u64) -> Vec<Ticket> {
        let mut current = Vec::new();
        self.confirmed.retain_mut(|(index, reads)| {
            let waits = *index > applied;
            if !waits {
                current.extend(reads.iter().map(|read| read.ticket));
            }
            waits
        });
        current
    }

    /// Counts a tick. Returns the reads that have timed out.
    pub(super) fn tick(&mut self) -> Vec<Ticket> {
        self.ticks_since_request += 1;
        if self.ticks_since_request >= READ_RETRY_TICKS {
            self.waiting.append(&mut self.requested);
        }
        let confirmed = self.confirmed.iter_mut().map(|(_, reads)| reads);
        let mut timed_out = Vec::new();
        for reads in [&mut self.waiting, &mut self.requested].into_iter().chain(confirmed) {
            reads.iter_mut().for_each(|read| read.ticks += 1);
            timed_out.extend(reads.extract_if(.., |read| read.ticks >= READ_TICKS_MAX).map(|read| read.ticket));
        }
        timed_out
    }
}
