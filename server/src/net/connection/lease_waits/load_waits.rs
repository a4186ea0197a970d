//! Reads that wait for the node's loader.
//!
//! Requests behind such a read run in their turn, but their loads begin as soon as they arrive. So the misses of a pipeline
//! take the time of one. The results that the connection has joined are only valid for the requests that were looked at
//! in this way: a later one may have been sent after an invalidation.

use super::{BarrierPass, Connection, Engine, NextAction, Parsed, RequestLimits, RequestWords, WorkerScratch};
use larder_engine::feature::LookAhead;

/// The number of joined loads from which on a connection looks no further ahead.
const JOINED_MAX: usize = 1024;

impl Connection {
    /// Looks at the requests that have arrived since the last call.
    pub(super) fn load_ahead(&mut self, engine: &Engine, pass: &BarrierPass<'_>, look: &mut LookAhead<'_>) {
        let limits = RequestLimits { bulk_len_max: engine.tuning.bulk_len_max(), logged_in: true };
        let reads = self.waiting_reads.get_or_insert_default();
        while !reads.is_over {
            let start = self.consumed + reads.len;
            if self.early_writes.iter().any(|write| write.position == self.consumed_before + reads.len as u64) {
                reads.is_over = true;
                break;
            }
            let has_room = self.session.joined_loads.as_ref().is_some_and(|joined| joined.by_key.len() < JOINED_MAX);
            let end = match self.parser.parse(&self.input, start, limits) {
                Ok(Parsed::Incomplete { .. }) => break,
                Ok(Parsed::Empty { end }) => Some(end),
                // This is the read that waits.
                Ok(Parsed::Request { end } | Parsed::Inline { end, .. }) if reads.request_len == 0 => {
                    reads.request_len = end - start;
                    Some(end)
                }
                Ok(Parsed::Request { end }) if has_room && !pass.is_busy() => {
                    let words = RequestWords { buffer: &self.input[start..], spans: self.parser.words() };
                    look(words, &mut self.session).then_some(end)
                }
                _ => None,
            };
            self.parser.begin();
            (reads.len, reads.is_over) = (end.unwrap_or(start) - self.consumed, end.is_none());
        }
    }

    /// Runs the requests that have been looked at. Returns whether the rest of the input can run.
    pub(super) fn run_joined_reads(
        &mut self,
        input: &[u8],
        engine: &Engine,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
    ) -> bool {
        let Some(mut reads) = self.waiting_reads.take() else { return true };
        self.parser.begin();
        self.session.leases.may_await = false;
        self.session.joined_loads.iter_mut().for_each(|joined| joined.awaited = None);
        let used = self.run_all(&input[self.consumed..self.consumed + reads.len], engine, scratch, pass);
        self.session.leases.may_await = true;
        self.consumed += used;
        reads.len -= used;
        if reads.len > 0 {
            self.waiting_reads = Some(reads);
            return false;
        }
        self.session.joined_loads = None;
        self.next_action == NextAction::Read
    }
}
