//! Reads that wait until another client has loaded their key.
//!
//! Replies are sent in the order of the requests, so a read that waits delays everything behind it. Many callers may
//! share the connection, among them the one that loads the value. So it depends on what arrives behind the read:
//!
//! * The same read again waits with it.
//! * The fill for a lease of this connection runs at once. Then the reads get the new value, and the fill's reply follows.
//! * Other reads end the wait. With `lease-blocking` they wait too, and a fill passes them.
//! * Anything else ends the wait, so no write is delayed. The reads get nil, and their callers load the value.
//!
//! The requests stay in the input until they run. All waits until it is empty count from the first.

mod load_waits;

use super::{Connection, NextAction, Parsed, RequestLimits, WorkerScratch};
use larder_engine::Engine;
use larder_engine::barrier::BarrierPass;
use larder_engine::blocking::BlockedOn;
use larder_engine::replication::HeldReply;
use larder_engine::row::Flags;
use larder_pipeline::dispatch::BatchEnd;
use larder_pipeline::lease_order;
use larder_request::reply::Reply;
use larder_request::words::RequestWords;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// The most bytes of other reads that wait behind a read.
const DELAYED_BYTES_MAX: usize = 1 << 20;

/// A read that waits, and the requests that wait with it. They are the first unprocessed requests of the input.
#[derive(Default)]
pub(super) struct WaitingReads {
    /// The length of the first request. 0 before it is known.
    request_len: usize,
    /// The length of all of them.
    len: usize,
    /// Whether they may no longer wait, and run as soon as possible. With a loader: whether no more may join them.
    is_over: bool,
}

/// A write that ran before the reads in front of it.
pub(super) struct EarlyWrite {
    /// The position of its request among all bytes that the connection has received.
    position: u64,
    request_len: usize,
    reply: Vec<u8>,
    /// The parts of the reply that wait for replicas.
    held: Vec<HeldReply>,
}

impl Connection {
    /// Notes that the client has sent more.
    #[inline]
    pub(super) fn note_read(&mut self) {
        self.session.leases.granted_in_read = 0;
        self.session.has_new_input = true;
        if self.waiting_reads.is_some() || self.first_forwarded().is_some() {
            // Someone has sent a request before another one had its reply.
            self.session.leases.is_shared = true;
        }
    }

    /// Ends the wait for a lease if other requests have arrived behind it, and runs them.
    #[inline]
    pub(super) fn settle_waiting_reads(
        &mut self,
        engine: &Engine,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
    ) {
        while matches!(self.next_action, NextAction::Wait { .. }) && self.ends_lease_wait(engine, scratch, pass) {
            self.run_input(engine, scratch, pass);
        }
        if self.next_action == NextAction::Read {
            self.session.leases.waiting_since_ms = None;
        }
    }

    /// Looks at what has arrived behind a read that waits for a lease. Returns whether that ends the wait.
    #[cold]
    fn ends_lease_wait(&mut self, engine: &Engine, scratch: &mut WorkerScratch, pass: &mut BarrierPass<'_>) -> bool {
        if self.session.joined_loads.is_some() {
            if let Some(loader) = &engine.features.loader {
                loader.load_ahead(engine, &mut |look| self.load_ahead(engine, pass, look));
            }
            return false;
        }
        let blocked = self.session.pending.blocked().cloned().filter(|blocked| blocked.blocked_on == BlockedOn::Value);
        let Some(blocked) = blocked else { return false };
        self.session.leases.waiting_since_ms.get_or_insert(blocked.since_ms);
        let mut reads = self.waiting_reads.take().unwrap_or_default();
        let is_blocking = blocked.keys().any(|key| engine.rules.has_blocking_leases(key));
        while !reads.is_over
            && let Some(request) = self.find_request_behind(&mut reads, is_blocking, engine)
        {
            // A read that changes a TTL is a write, too.
            let write = blocked
                .flags()
                .contains(Flags::READONLY)
                .then(|| self.run_early(request, engine, scratch, pass))
                .flatten();
            self.parser.begin();
            reads.is_over = write.is_none() || !is_blocking;
            if let Some(write) = write {
                let at = self.early_writes.partition_point(|other| other.position < write.position);
                self.early_writes.insert(at, write);
            } else {
                blocked.keys().for_each(|key| self.session.note_lease(engine.store.place(key).hash));
            }
            if reads.is_over || blocked.is_served() {
                blocked.end_lease_wait();
                self.waiting_reads = Some(reads);
                return true;
            }
        }
        if self.session.leases.is_shared && !blocked.is_shared.swap(true, Relaxed) {
            // The read was taken for a pool's, so it asks again.
            blocked.retry_at_ms.store(0, Relaxed);
            blocked.client.wake();
        }
        self.waiting_reads = Some(reads);
        false
    }

    /// Finds the first complete request that cannot wait with the read. Returns its position in the input. Its
    /// words are in the parser.
    fn find_request_behind(
        &mut self,
        reads: &mut WaitingReads,
        is_blocking: bool,
        engine: &Engine,
    ) -> Option<Range<usize>> {
        let limits = RequestLimits { bulk_len_max: engine.tuning.bulk_len_max(), logged_in: true };
        loop {
            let first = &self.input[self.consumed..];
            if reads.request_len > 0 && first[reads.len..].starts_with(&first[..reads.request_len]) {
                // One caller does not need the same key twice at once, so these are several callers.
                self.session.leases.is_shared = true;
                reads.len += reads.request_len;
                self.parser.begin();
                continue;
            }
            let start = self.consumed + reads.len;
            if let Some(write) = self.early_write_at(start) {
                reads.len += write.request_len;
                continue;
            }
            match self.parser.parse(&self.input, start, limits) {
                Ok(Parsed::Request { end } | Parsed::Inline { end, .. }) if reads.request_len == 0 => {
                    (reads.request_len, reads.len) = (end - start, end - start);
                }
                Ok(Parsed::Empty { end }) if reads.request_len == 0 => {
                    self.consumed_before += (end - start) as u64;
                    self.consumed = end;
                }
                Ok(Parsed::Empty { end }) => reads.len += end - start,
                Ok(Parsed::Incomplete { .. }) => return None,
                Ok(Parsed::Request { end }) => {
                    let words = RequestWords { buffer: &self.input[start..], spans: self.parser.words() };
                    if !(is_blocking && reads.len < DELAYED_BYTES_MAX && lease_order::is_read(words)) {
                        return Some(start..end);
                    }
                    reads.len += end - start;
                }
                // The request gets its reply, or the error, when it runs.
                Ok(Parsed::Inline { .. }) | Err(_) => {
                    self.parser.begin();
                    return Some(start..start);
                }
            }
            self.parser.begin();
        }
    }

    /// Runs the request in this part of the input before the reads in front of it, if it is the connection's own fill. Its
    /// words are in the parser.
    fn run_early(
        &mut self,
        request: Range<usize>,
        engine: &Engine,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
    ) -> Option<EarlyWrite> {
        let words = RequestWords { buffer: &self.input[request.start..], spans: self.parser.words() };
        if words.is_empty() || pass.is_busy() || !lease_order::is_own_fill(words, &self.session, engine) {
            return None;
        }
        scratch.batch.begin_range(&self.session);
        scratch.batch.add(&self.input, engine, self.parser.words(), request.start);
        let mut reply = Reply::default();
        reply.set_protocol(self.reply.protocol());
        let held_before = std::mem::take(&mut self.session.durable.held);
        let reads = std::mem::take(&mut self.session.pending);
        self.session.leases.may_await = false;
        let ended = scratch.batch.run(None, &self.input, engine, &mut self.session, &mut reply, pass);
        self.session.leases.may_await = true;
        self.session.pending = reads;
        let held = std::mem::replace(&mut self.session.durable.held, held_before).into();
        // If it has to wait, for example while a slot is handed over, it runs in its turn.
        (ended == BatchEnd::Done).then(|| EarlyWrite {
            position: self.position_of(request.start),
            request_len: request.len(),
            reply: reply.out,
            held,
        })
    }

    /// Runs the reads whose wait has ended without a value. Returns whether the rest of the input can run.
    pub(super) fn run_waiting_reads(
        &mut self,
        input: &[u8],
        engine: &Engine,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
    ) -> bool {
        if self.session.joined_loads.is_some() {
            return self.run_joined_reads(input, engine, scratch, pass);
        }
        let Some(mut reads) = self.waiting_reads.take() else { return true };
        // The parser may be in the middle of a request behind them.
        self.parser.begin();
        if !reads.is_over {
            // The first read may get its reply. The others then find the value, or wait for their own turn.
            return true;
        }
        let end = self.consumed + reads.len;
        self.session.leases.may_await = false;
        if self.pass_early_writes(input, engine, scratch, pass) && self.consumed < end {
            self.consumed += self.run_all(&input[self.consumed..end], engine, scratch, pass);
        }
        self.session.leases.may_await = true;
        reads.len = end.saturating_sub(self.consumed);
        if reads.len > 0 {
            self.waiting_reads = Some(reads);
            return false;
        }
        self.next_action == NextAction::Read
    }

    /// The position among all received bytes of an unprocessed one in the input.
    fn position_of(&self, at: usize) -> u64 {
        self.consumed_before + (at - self.consumed) as u64
    }

    /// The write that begins at this place in the input, if it has already run.
    fn early_write_at(&self, at: usize) -> Option<&EarlyWrite> {
        self.early_writes.iter().find(|write| write.position == self.position_of(at))
    }

    /// Runs the requests in front of the writes that have already run, and adds their replies. Returns whether the rest of
    /// the input can run.
    #[cold]
    pub(super) fn pass_early_writes(
        &mut self,
        input: &[u8],
        engine: &Engine,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
    ) -> bool {
        while let Some(position) = self.early_writes.first().map(|write| write.position) {
            let start = self.consumed + (position - self.consumed_before) as usize;
            self.parser.begin();
            if self.consumed < start {
                self.consumed += self.run_all(&input[self.consumed..start], engine, scratch, pass);
            }
            if self.consumed < start || self.next_action != NextAction::Read {
                return false;
            }
            let write = self.early_writes.remove(0);
            self.add_early_reply(write);
        }
        true
    }

    fn add_early_reply(&mut self, write: EarlyWrite) {
        let start = self.reply.out.len();
        self.reply.out.extend_from_slice(&write.reply);
        let held = write.held.into_iter();
        self.session.durable.held.extend(held.map(|hold| HeldReply {
            from: hold.from + start,
            to: hold.to + start,
            ..hold
        }));
        self.consumed += write.request_len;
        self.consumed_before += write.request_len as u64;
    }
}

#[cfg(test)]
mod tests;
