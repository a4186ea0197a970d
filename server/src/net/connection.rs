//! A connection without its socket: received bytes go in, replies and the next action come out.
//!
//! The owner of the socket passes in what it has read, sends [`Connection::output`], and then does what
//! [`Connection::next_action`] says. Handlers know nothing about sockets, so the runtime can be replaced.

mod backpressure;
mod held_replies;
mod input_end;
mod lease_waits;
mod request_limits;

pub use input_end::ReplyWait;

use super::parser::{self, Parsed, Parser, ProtocolError, RequestLimits};
use larder_base::quote;
use larder_commands::table;
use larder_engine::Engine;
use larder_engine::barrier::BarrierPass;
use larder_engine::clients::{BufferSizes, unauthenticated};
use larder_engine::command_info::CommandInfo;
use larder_engine::context::Wait;
use larder_engine::databases::{self, MissingDatabase};
use larder_engine::row::{Flags, LockScope};
use larder_engine::session::Session;
use larder_engine::tuning::INPUT_MAX;
use larder_pipeline::dispatch::{Batch, BatchEnd, OUTPUT_PAUSE, RequestRange};
use larder_request::reply::{Reply, SendProgress};
use larder_request::words::{LONG_REQUEST_MIN, RequestWords, Span, with_request};
use lease_waits::{EarlyWrite, WaitingReads};
use std::io::IoSlice;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Largest capacity that the worker keeps in its buffers for inline commands and for output. One output buffer
/// may be larger.
const KEPT_CAPACITY_MAX: usize = 16 * 1024;

/// Capacity of a new output buffer.
const OUTPUT_CAPACITY_MIN: usize = 1024;

/// Output buffers that a worker keeps for its connections.
const OUTPUTS_MAX: usize = 64;

/// Words for which a connection's parser keeps room between requests.
const KEPT_WORDS_MAX: usize = 64;

/// If a word lacks at least this many bytes, they are read directly into the buffer that will hold the whole
/// word.
const LONG_MISSING_MIN: usize = 16 * 1024;

/// Room for short words after a long one, such as the options of SET.
const SHORT_WORDS_BYTES: usize = 256;

/// Buffers that a worker lends to the connection that it is serving, so that idle connections own none.
#[derive(Default)]
pub struct WorkerScratch {
    batch: Batch,
    fast_parser: parser::FastParser,
    /// Empty output buffers, for connections that run together.
    outputs: Vec<Vec<u8>>,
    /// The last larger output buffer.
    long_output: Vec<u8>,
    inline: quote::SplitArgs,
}

impl WorkerScratch {
    /// Returns an empty output buffer.
    fn take_output(&mut self) -> Vec<u8> {
        if self.long_output.capacity() > 0 {
            return std::mem::take(&mut self.long_output);
        }
        self.outputs.pop().unwrap_or_else(|| Vec::with_capacity(OUTPUT_CAPACITY_MIN))
    }

    /// Takes back an empty buffer. Buffers that are too large to keep, or too small to be useful, are freed.
    fn recycle_output(&mut self, output: Vec<u8>) {
        match output.capacity() {
            OUTPUT_CAPACITY_MIN..=KEPT_CAPACITY_MAX if self.outputs.len() < OUTPUTS_MAX => self.outputs.push(output),
            len if len > KEPT_CAPACITY_MAX && len <= OUTPUT_PAUSE * 2 => self.long_output = output,
            _ => {}
        }
    }
}

/// Parsed requests that will run in a round with those of other connections.
#[derive(Clone, Debug)]
pub struct PreparedRequests {
    range: RequestRange,
    /// Their position in the buffer that all connections of the round share.
    bytes: Range<usize>,
}

/// A peer that expects no replies has sent an invalid command, or was disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("sent an invalid command, or was disconnected")]
pub struct StreamClosed;

/// What the owner of the socket has to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextAction {
    /// Read more bytes.
    Read,
    /// Call [`Connection::run`] again after trying to send.
    Run,
    /// Call [`Connection::run`] again at this time (on the clock of `Clock::steady_ms`). If `is_woken` is set, an
    /// event may end the wait earlier.
    Wait { until_ms: u64, is_woken: bool },
    /// Close the connection once its output is sent.
    Close,
    /// Once the output is sent, hand the connection to the thread that sends the replication stream.
    HandOver,
}

pub struct Connection {
    pub session: Session,
    parser: Parser,
    reply: Reply,
    /// How much of the output has been sent.
    sent: SendProgress,
    /// Received bytes. The first `consumed` of them have been processed.
    input: Vec<u8>,
    consumed: usize,
    next_action: NextAction,
    /// Whether the latest wait is a [`Wait::Backpressure`].
    has_backpressure: bool,
    /// The requests that wait for a lease.
    waiting_reads: Option<Box<WaitingReads>>,
    /// The requests in the input that have run before their turn, in order.
    early_writes: Vec<EarlyWrite>,
    /// Bytes that were processed before the current input, and the offset up to which no transaction was open.
    consumed_before: u64,
    applied: u64,
    /// Positions of the primary's empty lines in the received bytes, since [`Connection::clear_empty_lines`].
    empty_lines: Vec<Range<u64>>,
    /// The database for whose lack the primary's stream was closed, before the command that names it.
    pub missing_database: Option<Box<MissingDatabase>>,
    /// Whether its buffers count towards the limit for connections before login.
    counts_as_unauthenticated: bool,
}

impl Connection {
    pub fn new(session: Session) -> Connection {
        Connection {
            session,
            parser: Parser::default(),
            reply: Reply::with_long_strings(),
            sent: SendProgress::default(),
            input: Vec::new(),
            consumed: 0,
            next_action: NextAction::Read,
            has_backpressure: false,
            waiting_reads: None,
            early_writes: Vec::new(),
            consumed_before: 0,
            applied: 0,
            empty_lines: Vec::new(),
            missing_database: None,
            counts_as_unauthenticated: false,
        }
    }

    pub fn next_action(&self) -> NextAction {
        self.next_action
    }

    /// The output that can be sent now, up to the first long string. [`Connection::slices`] has the rest.
    #[inline]
    pub fn output(&self) -> &[u8] {
        match self.has_long_output() {
            true => self.reply.slices(self.sent, self.output_end()).next().unwrap_or_default(),
            false => &self.reply.out[self.sent.bytes..self.output_end()],
        }
    }

    /// The end of the output that can be sent now. It is the first held reply, or the first one that another
    /// node still owes.
    #[inline]
    fn output_end(&self) -> usize {
        let held = self.session.durable.held.front().map(|hold| hold.from.max(self.sent.bytes));
        match (held, self.first_forwarded()) {
            (None, None) => self.reply.out.len(),
            (Some(end), None) | (None, Some(end)) => end,
            (Some(one), Some(other)) => one.min(other),
        }
    }

    /// Whether the output refers to long strings that are sent without copying.
    #[inline]
    pub fn has_long_output(&self) -> bool {
        self.reply.has_long()
    }

    /// Fills in the first slices of the output that can be sent now. Returns how many there are.
    pub fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let parts = self.reply.slices(self.sent, self.output_end());
        slices.iter_mut().zip(parts).map(|(slice, range)| *slice = IoSlice::new(range)).count()
    }

    /// The number of bytes that can be sent now.
    #[inline]
    pub fn output_len(&self) -> usize {
        match self.has_long_output() {
            true => self.reply.slices(self.sent, self.output_end()).map(<[u8]>::len).sum(),
            false => self.output().len(),
        }
    }

    /// The output offset of the first reply that another node still owes.
    #[inline]
    fn first_forwarded(&self) -> Option<usize> {
        self.session.forwarding.as_ref().and_then(|forwarding| forwarding.first_at())
    }

    /// The bytes of all unsent replies, including held ones.
    pub fn unsent_len(&self) -> usize {
        self.reply.slices(self.sent, self.reply.out.len()).map(<[u8]>::len).sum()
    }

    /// Records that the first bytes of the output were sent.
    pub fn sent(&mut self, bytes: usize, scratch: &mut WorkerScratch) {
        self.reply.note_sent(&mut self.sent, bytes);
        if self.sent.bytes == self.reply.out.len() {
            self.shift_forwarded(0, -(self.sent.bytes as isize));
            self.sent = SendProgress::default();
            self.reply.out.clear();
            // An idle connection returns its buffer to the worker.
            scratch.recycle_output(std::mem::take(&mut self.reply.out));
        } else if self.sent.bytes > self.reply.out.len() / 2 {
            let sent = self.sent.bytes;
            self.reply.forget_sent(&mut self.sent);
            self.session
                .durable
                .held
                .iter_mut()
                .for_each(|hold| (hold.from, hold.to) = (hold.from.saturating_sub(sent), hold.to - sent));
            self.shift_forwarded(0, -(sent as isize));
        }
    }

    /// Adds output that is not a reply to a request.
    pub fn push(&mut self, bytes: Vec<u8>) {
        let from = self.reply.out.len();
        if from == 0 {
            self.reply.out = bytes;
        } else {
            self.reply.out.extend_from_slice(&bytes);
        }
        if let Some(forwarding) = &mut self.session.forwarding {
            forwarding.let_messages_pass(from, self.reply.out.len());
        }
    }

    /// The number of received bytes that have not been processed.
    pub fn input_len(&self) -> usize {
        self.input.len() - self.consumed
    }

    /// Whether there is nothing to do until more bytes arrive.
    pub fn is_idle(&self) -> bool {
        self.input.is_empty() && self.next_action == NextAction::Read
    }

    /// Takes bytes that were read, and runs the complete requests.
    pub fn receive(&mut self, bytes: &[u8], engine: &Engine, scratch: &mut WorkerScratch, pass: &mut BarrierPass<'_>) {
        self.note_read();
        if self.is_idle() {
            self.session.write_delay = None;
            let used = self.run_all(bytes, engine, scratch, pass);
            self.buffer_input(&bytes[used..]);
        } else {
            self.buffer_input(bytes);
            if self.next_action == NextAction::Read {
                self.run_input(engine, scratch, pass);
            }
        }
        self.settle_waiting_reads(engine, scratch, pass);
        self.enforce_input_limit(engine);
    }

    /// Stores bytes that cannot run yet, and reserves room for the rest of a long word.
    fn buffer_input(&mut self, bytes: &[u8]) {
        let missing = self.parser.missing(self.input_len() + bytes.len());
        if missing >= LONG_MISSING_MIN && self.input.capacity() - self.input.len() < bytes.len() + missing {
            self.reserve_input(bytes.len() + missing + SHORT_WORDS_BYTES);
        }
        self.input.extend_from_slice(bytes);
    }

    /// Reserves room for this many bytes behind the input. If the allocation fails, the buffer grows as bytes
    /// arrive.
    fn reserve_input(&mut self, bytes: usize) {
        let held = self.input_len();
        if held > bytes {
            // Several long words in a row would otherwise be copied once for each.
            return self.input.reserve(bytes);
        }
        let mut input = Vec::new();
        if input.try_reserve_exact(held + bytes).is_ok() {
            input.extend_from_slice(&self.input[self.consumed..]);
            (self.input, self.consumed) = (input, 0);
        }
    }

    /// The buffer into which the owner of the socket should read the rest of a long word, up to its capacity.
    /// It then has to call [`Connection::long_input_received`].
    pub fn long_input(&mut self) -> Option<&mut Vec<u8>> {
        let missing = self.parser.missing(self.input_len());
        let has_room = self.input.capacity() - self.input.len() >= missing;
        (missing > 0 && has_room && self.next_action == NextAction::Read).then_some(&mut self.input)
    }

    /// Continues after more of a long word was read. Runs the request once it is complete.
    pub fn long_input_received(&mut self, engine: &Engine, scratch: &mut WorkerScratch, pass: &mut BarrierPass<'_>) {
        if self.parser.missing(self.input_len()) == 0 {
            self.run(engine, scratch, pass);
            // The next request may be INFO, which must not count a buffer that is gone.
            self.publish_output(engine);
        }
        self.enforce_input_limit(engine);
    }

    /// Closes the connection if its unprocessed input exceeds the limit.
    fn enforce_input_limit(&mut self, engine: &Engine) {
        // The queued commands of a transaction count, too.
        // A primary may forward many client commands in one transaction, up to what positions in a buffer can
        // address.
        let input_max = match self.session.is_primary() || self.session.kind.is_relayed() {
            true => INPUT_MAX as usize,
            false if self.session.awaits_login(engine) => engine.tuning.input_max().min(unauthenticated::INPUT_MAX),
            false => engine.tuning.input_max(),
        };
        if self.input_len() + self.session.queued_bytes() > input_max {
            tracing::warn!(
                client = self.session.client.id,
                "closed: its unfinished request or transaction exceeds client-query-buffer-limit"
            );
            engine.stats.killed_for_input.fetch_add(1, Relaxed);
            self.next_action = NextAction::Close;
        }
    }

    /// Parses bytes that were read, so that they can run in a round with those of other connections. They start
    /// at `start` in the round's shared buffer.
    ///
    /// Returns `None` if they are not just a few complete requests, or if the connection cannot run them now.
    /// The caller then has to use [`Connection::receive`].
    pub fn prepare(
        &self,
        buffer: &[u8],
        start: usize,
        engine: &Engine,
        scratch: &mut WorkerScratch,
    ) -> Option<PreparedRequests> {
        if !self.is_idle() || !self.may_use_fast_parser() {
            return None;
        }
        scratch.batch.begin_range(&self.session);
        let end = self.add_fast(buffer, start, engine, scratch);
        (end == buffer.len()).then(|| PreparedRequests { range: scratch.batch.end_range(), bytes: start..end })
    }

    /// Runs prepared requests from the round's shared buffer.
    pub fn run_prepared(
        &mut self,
        prepared: PreparedRequests,
        buffer: &[u8],
        engine: &Engine,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
    ) {
        let PreparedRequests { range, bytes: Range { start, end } } = prepared;
        self.borrow_output(scratch);
        self.note_read();
        self.session.write_delay = None;
        let ended = scratch.batch.run(Some(range), &buffer[..end], engine, &mut self.session, &mut self.reply, pass);
        let next = self.end_of_batch(ended, start).unwrap_or(end);
        self.return_output(scratch);
        self.mark_applied(next - start);
        self.consumed_before += (next - start) as u64;
        if next < end {
            self.input.extend_from_slice(&buffer[next..end]);
            self.settle_waiting_reads(engine, scratch, pass);
        }
        self.enforce_input_limit(engine);
    }

    /// Clears the prepared requests after all of them have run.
    pub fn clear_prepared(scratch: &mut WorkerScratch) {
        scratch.batch.clear();
    }

    /// Continues with input that was received earlier.
    pub fn run(&mut self, engine: &Engine, scratch: &mut WorkerScratch, pass: &mut BarrierPass<'_>) {
        self.run_input(engine, scratch, pass);
        self.settle_waiting_reads(engine, scratch, pass);
    }

    fn run_input(&mut self, engine: &Engine, scratch: &mut WorkerScratch, pass: &mut BarrierPass<'_>) {
        self.next_action = NextAction::Read;
        let input = std::mem::take(&mut self.input);
        if self.waiting_reads.is_some() && !self.run_waiting_reads(&input, engine, scratch, pass)
            || !self.early_writes.is_empty() && !self.pass_early_writes(&input, engine, scratch, pass)
        {
            self.input = input;
        } else if input.len() >= LONG_REQUEST_MIN {
            self.run_long(input, engine, scratch, pass);
        } else {
            self.consumed += self.run_all(&input[self.consumed..], engine, scratch, pass);
            self.input = input;
        }
        self.discard_consumed();
        self.buffer_input(&[]);
    }

    /// Like [`Connection::run`], for input whose buffer a stored value may keep.
    fn run_long(&mut self, input: Vec<u8>, engine: &Engine, scratch: &mut WorkerScratch, pass: &mut BarrierPass<'_>) {
        let input = Arc::new(input);
        self.consumed += with_request(&input, || self.run_all(&input[self.consumed..], engine, scratch, pass));
        self.input = Arc::try_unwrap(input).unwrap_or_else(|kept| kept[std::mem::take(&mut self.consumed)..].to_vec());
    }

    /// Runs all received commands of a peer that expects no replies. The replies are dropped. `done` is called
    /// after each part of the input has run, and may stop the rest.
    ///
    /// # Errors
    ///
    /// If the peer sent an invalid command, or was disconnected.
    pub fn run_stream(
        &mut self,
        engine: &Engine,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
        done: &mut dyn FnMut(&Connection) -> ControlFlow<()>,
    ) -> Result<(), StreamClosed> {
        loop {
            self.sent = SendProgress::default();
            self.reply.truncate(0);
            self.reply.out = Vec::new();
            if done(self).is_break() {
                return Ok(());
            }
            match self.next_action {
                // Input that arrived during the handoff still has to run.
                NextAction::Run | NextAction::HandOver => self.run(engine, scratch, pass),
                NextAction::Close => return Err(StreamClosed),
                NextAction::Read | NextAction::Wait { .. } => return Ok(()),
            }
        }
    }

    /// Drops the processed bytes. The rest is moved only if it is the smaller part, so that a large input is
    /// not moved after every request.
    fn discard_consumed(&mut self) {
        if self.consumed == self.input.len() {
            // Freeing the empty buffer saves memory, since most connections are idle most of the time.
            self.input = Vec::new();
            self.consumed = 0;
        } else if self.consumed > self.input.len() / 2 {
            self.input.drain(..self.consumed);
            self.consumed = 0;
        }
    }

    /// The received bytes up to the last point at which all commands had taken effect. A transaction takes
    /// effect as a whole.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Positions of the primary's empty lines in the received bytes.
    pub fn empty_lines(&self) -> &[Range<u64>] {
        &self.empty_lines
    }

    pub fn clear_empty_lines(&mut self) {
        self.empty_lines.clear();
    }

    /// Records that everything before `at` in the current input has taken effect, unless a transaction is open.
    fn mark_applied(&mut self, at: usize) {
        if self.session.queue.is_none() {
            self.applied = self.consumed_before + at as u64;
        }
    }

    /// Runs complete requests in batches. Returns the number of bytes used.
    fn run_all(
        &mut self,
        input: &[u8],
        engine: &Engine,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
    ) -> usize {
        self.borrow_output(scratch);
        let used = self.run_batches(input, engine, scratch, pass);
        self.return_output(scratch);
        self.mark_applied(used);
        self.consumed_before += used as u64;
        used
    }

    #[inline]
    fn borrow_output(&mut self, scratch: &mut WorkerScratch) {
        if self.reply.out.capacity() == 0 {
            self.reply.out = scratch.take_output();
        }
    }

    /// A connection without output, for example while it waits, owns no buffer.
    #[inline]
    fn return_output(&mut self, scratch: &mut WorkerScratch) {
        if self.reply.out.is_empty() {
            scratch.recycle_output(std::mem::take(&mut self.reply.out));
        }
    }

    fn run_batches(
        &mut self,
        input: &[u8],
        engine: &Engine,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
    ) -> usize {
        let mut start = 0;
        let output_max = self.reply.size() + OUTPUT_PAUSE;
        loop {
            let (next, error) = self.run_batch(input, start, engine, scratch, pass);
            if let Some(error) = error {
                self.reply_protocol_error(&error, engine);
                return next;
            }
            let stuck = next == start;
            start = next;
            if self.next_action != NextAction::Read || stuck {
                self.parser.shrink_to(KEPT_WORDS_MAX);
                return start;
            }
            if self.reply.size() >= output_max {
                self.next_action = NextAction::Run;
                return start;
            }
        }
    }

    /// Parses a batch of requests and runs it. Returns where the next request starts, and the error that ended
    /// the parsing.
    fn run_batch(
        &mut self,
        input: &[u8],
        from: usize,
        engine: &Engine,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
    ) -> (usize, Option<ProtocolError>) {
        scratch.batch.begin_range(&self.session);
        self.mark_applied(from);
        let mut start = from;
        let mut error = None;
        let mut line = None;
        let mut ends_part = false;
        // Before login, each request may change the limits for the next.
        let one_by_one = self.session.awaits_login(engine);
        let limits = request_limits::of(&self.session, engine, one_by_one);
        if self.may_use_fast_parser() {
            start = self.add_fast(input, start, engine, scratch);
        }
        while start < input.len() && !scratch.batch.is_full() && (!one_by_one || scratch.batch.is_empty()) {
            match self.parser.parse(input, start, limits) {
                Ok(Parsed::Request { .. }) if !scratch.batch.is_empty() && self.starts_new_part(input, start) => {
                    self.parser.begin();
                    ends_part = true;
                    break;
                }
                Ok(Parsed::Request { end }) => {
                    if self.session.is_primary()
                        && let Err(missing) = self.check_databases(input, start, engine)
                    {
                        self.parser.begin();
                        if scratch.batch.is_empty() {
                            self.missing_database = Some(Box::new(missing));
                            self.next_action = NextAction::Close;
                            return (start, None);
                        }
                        ends_part = true;
                        break;
                    }
                    scratch.batch.add(input, engine, self.parser.words(), start);
                    self.next_request(&mut start, end);
                }
                Ok(Parsed::Empty { end }) => self.next_request(&mut start, end),
                Ok(Parsed::Inline { from, to, end }) => {
                    // Requests before the line run first.
                    if scratch.batch.is_empty() {
                        line = Some((from, to, end));
                    }
                    break;
                }
                Ok(Parsed::Incomplete { .. }) => break,
                Err(malformed) => {
                    error = Some(malformed);
                    break;
                }
            }
        }
        if !scratch.batch.is_empty() {
            let ended = scratch.batch.run(None, input, engine, &mut self.session, &mut self.reply, pass);
            match self.end_of_batch(ended, from) {
                Some(resume) => return (resume, None),
                None if matches!(self.next_action, NextAction::Close | NextAction::HandOver) => return (start, None),
                None if ends_part => {
                    self.next_action = NextAction::Run;
                    return (start, None);
                }
                None => {}
            }
        }
        match line {
            Some((from, to, end)) => self.run_line(input, (from, to, end), engine, scratch, pass),
            None => (start, error),
        }
    }

    /// Whether the fast parser may be used: the limits of a request cannot change within a batch.
    fn may_use_fast_parser(&self) -> bool {
        self.session.authenticated && !self.session.is_primary() && self.parser.is_idle()
    }

    /// Adds requests in the common form to the batch, until it is full. Returns where the next request starts.
    #[inline]
    fn add_fast(&self, input: &[u8], start: usize, engine: &Engine, scratch: &mut WorkerScratch) -> usize {
        let WorkerScratch { batch, fast_parser, .. } = scratch;
        batch.add_all(input, engine, start, |start, words| fast_parser.parse(input, start, words))
    }

    /// Whether all earlier commands of the primary's stream must be passed on before the parsed request runs.
    ///
    /// That is so for MULTI, so that replicas know where the transaction starts. It is also so for exclusive
    /// commands, which leave the worker's gate for a moment.
    #[inline]
    fn starts_new_part(&self, input: &[u8], start: usize) -> bool {
        self.session.is_primary() && self.starts_new_part_of_stream(input, start)
    }

    #[cold]
    fn starts_new_part_of_stream(&self, input: &[u8], start: usize) -> bool {
        let word = |span: &Span| &input[start + span.start as usize..][..span.len as usize];
        let is_first = |found: &CommandInfo| {
            found.row.scope == LockScope::Exclusive || found.row.flags.contains(Flags::STARTS_TRANSACTION)
        };
        self.parser.words().first().and_then(|span| table::find(word(span))).is_some_and(is_first)
    }

    /// Checks the parsed request of a primary. If it failed for lack of a database, later ones would run in another.
    #[cold]
    fn check_databases(&self, input: &[u8], start: usize, engine: &Engine) -> Result<(), MissingDatabase> {
        let words = RequestWords { buffer: &input[start..], spans: self.parser.words() };
        table::find(words.get(0)).map_or(Ok(()), |info| databases::check_command(&engine.settings, info, words))
    }

    fn next_request(&mut self, start: &mut usize, end: usize) {
        self.parser.begin();
        *start = end;
    }

    /// Records how a batch ended. Returns where to continue if requests remain.
    fn end_of_batch(&mut self, ended: BatchEnd, from: usize) -> Option<usize> {
        match ended {
            BatchEnd::Done => None,
            BatchEnd::Close => {
                self.next_action = NextAction::Close;
                None
            }
            BatchEnd::AttachReplica => {
                self.next_action = NextAction::HandOver;
                None
            }
            BatchEnd::Paused { from: resume } => {
                self.next_action = NextAction::Run;
                self.parser.begin();
                Some(resume.max(from))
            }
            BatchEnd::Wait { from: resume, wait } => {
                self.has_backpressure = matches!(wait, Wait::Backpressure(_));
                self.next_action = match wait {
                    Wait::Until(until_ms) => NextAction::Wait { until_ms, is_woken: true },
                    Wait::RetryAt(until_ms) | Wait::Backpressure(until_ms) => {
                        NextAction::Wait { until_ms, is_woken: false }
                    }
                };
                self.parser.begin();
                Some(resume.max(from))
            }
        }
    }

    /// Runs an inline command, after removing the quotes around its words.
    fn run_line(
        &mut self,
        input: &[u8],
        (from, to, end): (usize, usize, usize),
        engine: &Engine,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
    ) -> (usize, Option<ProtocolError>) {
        let WorkerScratch { batch, inline, .. } = scratch;
        if inline.split(&input[from..to]).is_err() {
            return (end, Some(ProtocolError::from_text("unbalanced quotes in request")));
        }
        self.parser.begin();
        let mut buffer = Vec::new();
        let mut spans = Vec::new();
        for word in inline.iter() {
            spans.push(Span { start: buffer.len() as u32, len: word.len() as u32 });
            buffer.extend_from_slice(word);
        }
        inline.shrink_to(KEPT_CAPACITY_MAX);
        if spans.is_empty() {
            if self.session.is_primary() {
                self.empty_lines.push(self.consumed_before + from as u64..self.consumed_before + end as u64);
            }
            return (end, None);
        }
        batch.begin_range(&self.session);
        batch.add(&buffer, engine, &spans, 0);
        let ended = batch.run(None, &buffer, engine, &mut self.session, &mut self.reply, pass);
        match self.end_of_batch(ended, 0) {
            // The line has to wait, so it is parsed again later.
            Some(_) => (from, None),
            None => (end, None),
        }
    }

    fn reply_protocol_error(&mut self, error: &ProtocolError, engine: &Engine) {
        self.reply.out.push(b'-');
        self.reply.out.extend_from_slice(error.wire());
        self.reply.out.extend_from_slice(b"\r\n");
        engine.stats.error("ERR".into());
        if error.is_tls_greeting() && super::tls::FAILURES.admits(std::time::Instant::now()) {
            let address = &self.session.client.address;
            match engine.settings.tls_port() {
                0 => tracing::warn!(%address, "closed: a client expects TLS, which is off; tls-port turns it on"),
                port => {
                    tracing::warn!(%address, "closed: a client expects TLS on a plaintext port; tls-port is {port}")
                }
            }
        }
        let why = larder_base::user_data::UserData(String::from_utf8_lossy(error.wire()));
        tracing::debug!(client = self.session.client.id, "closed: {why}");
        self.next_action = NextAction::Close;
    }

    /// Publishes the state that other connections may see. [`Connection::publish_output`] publishes the buffer
    /// sizes.
    pub fn publish(&self, now_ms: u64) {
        let client = &self.session.client;
        client.active_ms.store(now_ms, Relaxed);
        client.protocol.store(self.reply.protocol(), Relaxed);
    }

    /// Publishes the unsent output and the sizes of both buffers. Closes the connection if that is too much
    /// before login, or for its user.
    pub fn publish_output(&mut self, engine: &Engine) {
        // Reserved room for a long word uses no memory until the bytes arrive.
        let is_filled = self.parser.missing(self.input_len()) == 0;
        self.session.client.set_buffer_sizes(BufferSizes {
            input: self.input_len(),
            input_capacity: if is_filled { self.input.capacity() } else { self.input.len() },
            output: self.output_len(),
            output_capacity: self.reply.out.capacity(),
        });
        if !self.session.authenticated || self.counts_as_unauthenticated {
            self.enforce_unauthenticated_limit(engine);
        }
        if self.session.quota.is_some() {
            let bytes = self.unsent_len() as u64;
            self.session.quota.iter_mut().for_each(|quota| quota.set_reply_bytes(bytes));
        }
    }

    #[cold]
    fn enforce_unauthenticated_limit(&mut self, engine: &Engine) {
        let client = &self.session.client;
        self.counts_as_unauthenticated = self.session.awaits_login(engine);
        let bytes = if self.counts_as_unauthenticated { self.input.capacity() + self.reply.out.capacity() } else { 0 };
        if engine.clients.set_unauthenticated_bytes(client, bytes as u64) && client.kill() {
            tracing::warn!(client = client.id, "closed: clients that have not logged in use too much memory");
            engine.stats.killed_for_input.fetch_add(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
