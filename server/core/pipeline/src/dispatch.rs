//! The path of a request: find the command, pass the gates, lock the keys, run the handler, reply.
//!
//! Requests run in batches. All keys of a batch are hashed first, and their records are prefetched while earlier
//! commands run. See `docs/internals/request-path.md`.

use crate::blocking::serve_blocked;
use crate::{gate, lease_order, maintenance, scripting, transaction};
use durability::awaits_synced_replicas;
use fast_path::FastRun;
use gates::{GateState, slot_access};
use larder_base::ticks::Ticks;
use larder_base::while_blocked;
use larder_commands::cache;
use larder_commands::table::CommandSet;
use larder_config::Durability;
use larder_engine::barrier::BarrierPass;
use larder_engine::cluster::{CachedView, KeySlots, SlotAccess};
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{Ctx, Done, Outcome, Wait};
use larder_engine::row::{Flags, LockScope};
use larder_engine::session::{AtomicRun, Pending, ReplyMode, Session, SessionKind};
use larder_engine::{Engine, key_watchers};
use larder_operations::room;
use larder_operations::{blocked_commands, soft_expiry, tracking, writes};
use larder_request::error_reply::{BUSY, ErrorReply};
use larder_request::reply::Reply;
use larder_request::words::{Args, HashedKeys, RequestWords, Span};
use larder_store::hash::KeyPlace;
use larder_store::{
    AccessContext, ExpiryMode, LockWaitAborted, LockedKeys, PinOwner, PrefetchProgress, PrefetchWindow, StripeSet,
    event_sampler,
};
use larder_wire::slot;
pub use requests::RequestRange;
use requests::{BatchRequests, RequestRun};
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use timing::{BRIEF_MAX, CommandTimer};

pub mod admission;
mod busy;
mod durability;
mod fast_path;
mod gates;
mod hot_reads;
mod monitors;
mod reach;
pub mod read_waits;
pub mod reply_limit;
mod requests;
pub mod route;
mod sampling;
mod slow_commands;
mod timing;
mod ungated;

/// The maximum number of requests in a batch. The collections of a batch are all prefetched, and those of a larger one
/// would evict each other from the CPU cache.
pub const BATCH_MAX: usize = 128;

/// Bytes of replies after which a batch pauses, so that they can be sent.
pub const OUTPUT_PAUSE: usize = 256 * 1024;

/// The maximum number of keys to evict before one command while the node is over its memory limit. Memory is freed in
/// whole segments, so with a lower maximum a node of a few megabytes would stay over its limit for a while.
pub const EVICTIONS_MAX: usize = 1024;

/// The interval at which a command checks again whether its slot or shard has been handed over.
pub const HANDOVER_RETRY_MS: u64 = 1;

/// Blocks of a long string to capture for a snapshot at a time, before a command changes its key. They take a few
/// hundred microseconds.
const CAPTURE_BLOCKS: usize = 4;

/// The requests of one read, and those of other connections that run in the same round. Each worker has one batch and
/// reuses its memory.
#[derive(Default)]
pub struct Batch {
    requests: BatchRequests,
    /// How far the keys of closed ranges are prefetched.
    prefetched: PrefetchProgress,
    /// The command of the last request, if the next request may reuse it without a lookup. Only [`Batch::add_all`] sets
    /// it.
    last_info: Option<&'static CommandInfo>,
    /// The commands that the requests of the current range can name.
    commands: CommandSet,
    seen: CachedView,
}

/// Whether other commands may have run during this one, so that the topology may have changed.
fn releases_gate(info: &CommandInfo) -> bool {
    matches!(info.row.scope, LockScope::Exclusive | LockScope::Transaction | LockScope::Script)
}

/// How a batch ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchEnd {
    /// All requests have run.
    Done,
    /// The connection closes once its output is sent.
    Close,
    /// The connection moves to the thread that sends the replication stream.
    AttachReplica,
    /// The output must be sent before the requests from this buffer offset on can run.
    Paused { from: usize },
    /// The request at this buffer offset waits, and so do those after it.
    Wait { from: usize, wait: Wait },
}

impl Batch {
    /// Removes all requests.
    pub fn clear(&mut self) {
        self.requests.clear();
        self.prefetched = PrefetchProgress::default();
    }

    /// Starts a range of a connection's requests, and removes the requests that belong to none.
    pub fn begin_range(&mut self, session: &Session) {
        let commands = CommandSet::of(session);
        if commands != self.commands {
            self.commands = commands;
            self.last_info = None;
        }
        self.requests.begin();
    }

    /// Ends the current range of requests and returns it. Requests of other connections can then be added before any
    /// runs.
    pub fn end_range(&mut self) -> RequestRange {
        self.requests.keep()
    }

    pub fn len(&self) -> usize {
        self.requests.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn is_full(&self) -> bool {
        self.len() >= BATCH_MAX
    }

    /// Adds a request that starts at offset `start` of `buffer`. The positions of its words are relative to `start`,
    /// and a line end follows each word.
    pub fn add(&mut self, buffer: &[u8], engine: &Engine, words: &[Span], start: usize) {
        let (spans, start) = (self.requests.spans(), start as u32);
        let from = spans.len();
        spans.extend(words.iter().map(|span| Span { start: start + span.start, len: span.len }));
        self.find(buffer, engine, from);
        self.last_info = None;
    }

    /// Adds requests while `parse` finds one at the given buffer offset. Returns the offset after the last request.
    ///
    /// `parse` appends the words of a request. It returns the request's end, and whether its first word and number of
    /// words equal those of the request it returned before.
    #[inline]
    pub fn add_all(
        &mut self,
        buffer: &[u8],
        engine: &Engine,
        mut start: usize,
        mut parse: impl FnMut(usize, &mut Vec<Span>) -> Option<(usize, bool)>,
    ) -> usize {
        while !self.is_full() {
            let spans = self.requests.spans();
            let from = spans.len();
            let Some((end, is_similar)) = parse(start, spans) else { break };
            // `take` leaves `None` behind in case the lookup fails.
            match self.last_info.take().filter(|_| is_similar) {
                Some(info) => {
                    self.requests.push_similar(buffer, engine, from, info);
                    self.last_info = Some(info);
                }
                None => self.last_info = self.find(buffer, engine, from),
            }
            start = end;
        }
        start
    }

    /// Adds a request whose words start at `from`. Returns its command if a request with the same first word needs no
    /// lookup.
    fn find(&mut self, buffer: &[u8], engine: &Engine, from: usize) -> Option<&'static CommandInfo> {
        let words = RequestWords { buffer, spans: &self.requests.spans()[from..] };
        let refusal = match gate::find_in(self.commands, words) {
            Ok(info) => match gate::arity(info, words.len()) {
                Ok(()) => {
                    self.requests.push(buffer, engine, from, info);
                    return Some(info).filter(|info| info.subcommands.is_empty() && info.depth == 1);
                }
                Err(error) => (Some(info), error),
            },
            Err(error) => (None, error),
        };
        self.requests.refuse(from, refusal.0, refusal.1);
        None
    }

    /// Runs the requests of a range, or those added since [`Batch::begin_range`], in order, and writes their replies.
    pub fn run(
        &mut self,
        held: Option<RequestRange>,
        buffer: &[u8],
        engine: &Engine,
        session: &mut Session,
        reply: &mut Reply,
        pass: &mut BarrierPass<'_>,
    ) -> BatchEnd {
        let end = self.run_requests(held, buffer, engine, session, reply, pass);
        session.end_batch(&engine.replication, reply);
        end
    }

    #[inline(always)]
    fn run_requests(
        &mut self,
        held: Option<RequestRange>,
        buffer: &[u8],
        engine: &Engine,
        session: &mut Session,
        reply: &mut Reply,
        pass: &mut BarrierPass<'_>,
    ) -> BatchEnd {
        let range = held.unwrap_or_else(|| self.requests.last());
        let mut own = PrefetchProgress::starting_at(range.places().start);
        let prefetched = if held.is_some() { &mut self.prefetched } else { &mut own };
        let (requests, runs) = (&self.requests, self.requests.of(range));
        let mut context = context_of(engine, session, engine.clock.now_ms());
        let mut window = prefetch_keys(engine, session.db, requests, range, prefetched);
        let output_max = reply.size() + OUTPUT_PAUSE;
        let mut timer = CommandTimer::new();
        session.follow_users(engine);
        let mut gates = GateState::new(slot_access(&mut self.seen, engine, session), engine, session, pass);
        for (at, run) in runs.iter().enumerate() {
            let has_fast_path = run.info.is_some_and(|info| info.row.fast_path.is_some());
            let mut number = 0;
            while number < run.len {
                let unsampled = event_sampler::requests_to_skip();
                if has_fast_path && gates.are_open && unsampled > 0 {
                    let end = run.len.min(number + unsampled);
                    let GateState { slot_access, has_rules, .. } = gates;
                    let fast_run =
                        FastRun { requests, run, end, buffer, engine, context, slot_access, has_rules, output_max };
                    let next = fast_run.run_fast_path(number, session, reply, &mut window, &mut timer);
                    if next > number {
                        event_sampler::skip_requests(next - number);
                        number = next;
                        continue;
                    }
                }
                let start = || requests.start_of(range, run, number);
                if reply.size() >= output_max || pass.defers() && !busy::passes_long_run(run.info, session) {
                    timer.account(engine, session);
                    return BatchEnd::Paused { from: start() };
                }
                let words = RequestWords { buffer, spans: requests.words_of(run, number) };
                timer.continues = words.byte_len() <= BRIEF_MAX && is_repeated(runs, at, number);
                let keys = run.places_of(number);
                window.advance_range(keys.start, keys.end);
                let mut call = Call { engine, words, places: &requests.places()[keys], context };
                if let Some(info) = run.info {
                    call.sample_if_due(info, unsampled, gates.slot_access, session);
                }
                let (done, has_passed_gates) = call.run_in_batch(run, &gates, session, reply, pass, &mut timer);
                if has_passed_gates {
                    session.follow_users(engine);
                    let has_released_gate = run.info.is_some_and(releases_gate);
                    if has_released_gate {
                        // The node may have another role or eviction policy now.
                        context = context_of(engine, session, context.now_ms);
                    }
                    let may_have_moved = gates.slot_access.is_some() && has_released_gate;
                    let known =
                        if may_have_moved { slot_access(&mut self.seen, engine, session) } else { gates.slot_access };
                    gates = GateState::new(known, engine, session, pass);
                }
                if let Some(end) = BatchEnd::after(done, start) {
                    timer.account(engine, session);
                    return end;
                }
                number += 1;
            }
        }
        BatchEnd::Done
    }
}

impl BatchEnd {
    /// How the batch ends after the request at this buffer offset, if it does.
    #[inline]
    fn after(done: Done, from: impl FnOnce() -> usize) -> Option<BatchEnd> {
        match done {
            Done::Replied => None,
            Done::Close => Some(BatchEnd::Close),
            Done::AttachReplica => Some(BatchEnd::AttachReplica),
            Done::Wait(wait) => Some(BatchEnd::Wait { from: from(), wait }),
        }
    }
}

/// How the commands of a connection access the store.
#[inline]
fn context_of(engine: &Engine, session: &Session, now_ms: u64) -> AccessContext {
    let context = AccessContext { client_id: session.client.id, ..engine.store.context(now_ms) };
    match session.kind {
        SessionKind::Primary => AccessContext { expiry_mode: ExpiryMode::PrimaryStream, ..context },
        SessionKind::SlotImport => AccessContext { expiry_mode: ExpiryMode::SlotImport, ..context },
        _ => context,
    }
}

/// Whether the request after this one is for the same command.
#[inline]
fn is_repeated(runs: &[RequestRun], at: usize, number: usize) -> bool {
    let next = if number + 1 < runs[at].len { runs.get(at) } else { runs.get(at + 1) };
    next.is_some_and(|next| is_same(runs[at].info, next.info))
}

/// Prepares prefetching for the keys of a range and those after it. If several keys lead to collections, it prefetches
/// the whole range at once.
#[inline]
fn prefetch_keys<'a>(
    engine: &'a Engine,
    db: usize,
    requests: &'a BatchRequests,
    range: RequestRange,
    prefetched: &'a mut PrefetchProgress,
) -> PrefetchWindow<'a> {
    let places = requests.places();
    // A single collection has nothing to overlap with, and its record can be prefetched along with keys of other
    // connections.
    let is_on_collections = |run: &RequestRun| run.info.is_some_and(|info| info.row.group.is_on_collections());
    let runs = requests.of(range);
    let is_deep = range.places().len() > 1 && runs.iter().any(is_on_collections);
    let places = if is_deep { &places[..range.places().end] } else { places };
    let mut window = PrefetchWindow::new(&engine.store, db, places, prefetched);
    window.expect_inserts(runs.iter().any(|run| run.info.is_some_and(|info| info.row.flags.contains(Flags::DENYOOM))));
    if is_deep {
        window.prefetch_deep(range.places().start);
    }
    window
}

/// Adds the locations of all keys that a request names.
#[inline(always)]
fn place(info: &CommandInfo, words: RequestWords<'_>, engine: &Engine, places: &mut Vec<KeyPlace>) {
    if info.lock_keys.is_one() {
        places.push(engine.store.place(words.get(info.lock_keys.first)));
    } else {
        place_several(info, words, engine, places);
    }
}

#[inline(never)]
fn place_several(info: &CommandInfo, words: RequestWords<'_>, engine: &Engine, places: &mut Vec<KeyPlace>) {
    if info.row.specs.is_empty() {
        places.extend(info.lock_keys.positions(words.len()).map(|at| engine.store.place(words.get(at))));
    } else {
        place_by_specs(info, words, engine, places);
    }
}

/// Runs part of a command. After a panic, the client gets an error and the log has the command's name.
pub fn catch_panic(name: &str, run: impl FnOnce() -> Outcome) -> Outcome {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| Err(panic_reply(name, &*panic)))
}

/// The error reply after a panic, or after giving up on a stripe that a long script holds.
#[cold]
fn panic_reply(name: &str, panic: &(dyn Any + Send)) -> ErrorReply {
    if panic.is::<LockWaitAborted>() {
        return BUSY;
    }
    tracing::error!(command = name, "a command handler panicked; please report this bug with the log lines above");
    ErrorReply::Internal
}

/// The locations of keys whose positions depend on other words.
#[cold]
fn place_by_specs(info: &CommandInfo, words: RequestWords<'_>, engine: &Engine, places: &mut Vec<KeyPlace>) {
    if let [spec] = info.row.specs
        && let Some(positions) = spec.counted_positions(words)
    {
        return places.extend(positions.map(|at| engine.store.place(words.get(at))));
    }
    let words: Vec<&[u8]> = words.iter().collect();
    let positions = info.row.specs.iter().flat_map(|spec| spec.possible_positions(&words));
    places.extend(positions.map(|at| engine.store.place(words[at])));
}

/// A request with its context.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub engine: &'a Engine,
    pub words: RequestWords<'a>,
    pub places: &'a [KeyPlace],
    pub context: AccessContext,
}

impl Call<'_> {
    /// Runs a request on the general route, which passes all closed gates.
    fn run_gated(
        &self,
        run: &RequestRun,
        slot_access: Option<SlotAccess<'_>>,
        session: &mut Session,
        reply: &mut Reply,
        pass: &mut BarrierPass<'_>,
        timer: &mut CommandTimer,
    ) -> Done {
        let measured = self.engine.hot_keys.is_active().then(|| (Ticks::now(), reply.size()));
        if run.info.is_none() && gate::is_http(self.words) {
            gate::log_http(&session.client.address, self.engine.settings.admin_port());
            return Done::Close;
        }
        let start = reply.start_limited_reply(reply_limit::bytes_max(self.engine, session));
        // As in Redis, refused commands count as well.
        session.client.set_last_command(run.info);
        if let Some(forwarding) = &mut session.forwarding {
            let info = run.info.filter(|_| run.error.is_none());
            forwarding.note_request(session.db, || info.map(|info| lease_order::classify(info, self.words)));
        }
        let passed = match (run.info, &run.error) {
            (Some(info), None) => self.pass_gates(info, slot_access, session, reply, pass),
            (_, Some(error)) => Err(ErrorReply::clone(error)),
            (None, None) => unreachable!("`Batch::find` sets a command or an error"),
        }
        .map_err(|error| transaction::reject(run.info, self.engine, session, error));
        let done = self.finish(run.info, passed, start, slot_access, session, reply, timer);
        if let (Some((since, size)), Some(info), Done::Replied, None) = (measured, run.info, &done, &session.queue)
            && run.error.is_none()
            && slot_access.is_none_or(|slot_access| self.places.iter().all(|place| slot_access.serves(place.slot)))
        {
            let nanos = Ticks::now().nanos_since(since);
            self.measure_keys(info, session.db, nanos, reply.size().saturating_sub(size));
        }
        done
    }

    /// Completes a command that ran, or that a gate refused (the outer error). Its reply starts at `start`.
    #[expect(clippy::too_many_arguments, reason = "the whole context of a command is only available here")]
    fn finish(
        &self,
        info: Option<&'static CommandInfo>,
        passed: Result<Outcome, ErrorReply>,
        start: usize,
        slot_access: Option<SlotAccess<'_>>,
        session: &mut Session,
        reply: &mut Reply,
        timer: &mut CommandTimer,
    ) -> Done {
        // Commands that became ready during a script are served after the script.
        if key_watchers::has_ready_keys() && !while_blocked::is_serving() {
            serve_blocked(self.engine, session.worker, self.context);
        }
        let is_complete = reply.end_limited_reply();
        if let Ok(Ok(Done::Wait(wait))) = passed {
            reply.discard_reply();
            read_waits::note_wait(info, session);
            // Serving a blocked command can change the time at which it has to run again.
            return Done::Wait(match (wait, session.pending.blocked()) {
                (Wait::Until(_), Some(blocked)) => blocked_commands::next_wait(blocked),
                (wait, _) => wait,
            });
        }
        let passed = if is_complete { passed } else { Ok(Err(reply_limit::refuse(self.engine, session))) };
        if !session.pending.is_none() {
            // A gate has refused a command that was waiting.
            maintenance::abandon_pending(self.engine, session);
        }
        if let Some(quota) = &mut session.quota {
            quota.end_command();
        }
        session.polled_reads.take_if(|polled| !polled.end_command(self.engine.clock.steady_ms()));
        if let Ok(Err(error)) | Err(error) = &passed {
            self.write_error(info, error, session, reply);
        }
        // A write may run before the read that waits in front of it.
        let timing = session.read_timing.take_if(|timing| is_same(Some(timing.info), info));
        // A queued command counts when `EXEC` runs it.
        let is_queued = |info: &CommandInfo| session.queue.is_some() && !info.row.flags.contains(Flags::NOT_QUEUED);
        match (info, &passed) {
            (Some(info), Ok(outcome)) if !is_queued(info) => {
                timer.add(info);
                if outcome.is_err() {
                    self.engine.stats.worker(session.worker).of(info.stats_index).failed.add(1);
                }
                match timing {
                    Some(timing) => {
                        self.time_read(timing, session, timer);
                        self.log_if_large(info, session, reply.size_from(start));
                    }
                    None => self.time(info, reply.size_from(start), session, timer),
                }
            }
            (info, passed) => {
                if let (Some(info), Err(_)) = (info, passed) {
                    self.engine.stats.worker(session.worker).of(info.stats_index).rejected.add(1);
                }
                timer.account(self.engine, session);
            }
        }
        suppress_reply(session, reply, info);
        let durability = session.durability(self.engine);
        let awaits_replicas = |info: &CommandInfo| self.engine.cluster.is_on() && awaits_synced_replicas(info);
        if durability != Durability::Async || passed.is_ok() && info.is_some_and(awaits_replicas) {
            self.hold_reply(info.filter(|_| passed.is_ok()), slot_access, durability, session, reply, start);
        }
        // Messages that a command sends to its own connection follow the reply.
        if let Some(sent) = session.client.take_inbox() {
            reply.out.extend_from_slice(&sent);
        }
        // Another node has sent the next commands already, and they must not run in the previous database. Only a
        // database that may be missing is selected alone.
        let is_select_of_node = !session.is_of_client()
            && session.queue.is_none()
            && info.is_some_and(|info| info.row.flags.contains(Flags::SELECTS_DATABASE));
        let closes =
            |error: &ErrorReply| error.closes_connection() || is_select_of_node && *error != ErrorReply::DbIndex;
        passed.flatten().unwrap_or_else(|error| if closes(&error) { Done::Close } else { Done::Replied })
    }

    /// Replaces what a command has written with its error, and counts the error.
    fn write_error(&self, info: Option<&CommandInfo>, error: &ErrorReply, session: &mut Session, reply: &mut Reply) {
        if session.is_primary() {
            self.engine.stats.failed_on_replica(info.map_or("unknown", |info| &info.name), error);
        }
        reply.discard_reply();
        reply.error(&self.engine.barrier.explain_busy(error.clone()));
        self.engine.stats.error(error.code());
        if let Some(tracking) = session.tracking.as_mut().filter(|_| session.queue.is_none())
            && !info.is_some_and(|info| info.row.flags.contains(Flags::KEEPS_CACHING))
        {
            tracking.caching = None;
        }
    }

    /// The slots of the keys or shard channels that a request names.
    #[inline]
    pub fn slots(&self, info: &CommandInfo) -> Option<KeySlots> {
        if info.has_shard_channels && !info.row.flags.contains(Flags::IGNORES_SLOTS) {
            let channels = info.keys.positions(self.words.len());
            return KeySlots::of(channels.map(|at| slot::of(self.words.get(at)).number()));
        }
        KeySlots::of(self.places.iter().map(|place| place.slot)).filter(|_| Call::needs_slots(info, self.words))
    }

    /// Any node can refuse a wrong number of keys.
    #[inline]
    pub fn needs_slots(info: &CommandInfo, words: RequestWords<'_>) -> bool {
        info.row.specs.iter().all(|spec| spec.has_valid_count(words.iter()))
    }

    /// Locks what a command needs and runs it. For an exclusive command, the caller holds the barrier.
    pub fn lock_and_run(&self, info: &'static CommandInfo, session: &mut Session, reply: &mut Reply) -> Outcome {
        catch_panic(&info.name, || {
            let mut stripes = StripeSet::NONE;
            let keys = self.lock(&mut stripes, info.row.scope, session.db, self.context_for(info, session));
            let Some(keys) = keys else { return Err(BUSY) };
            self.run_locked(info, keys, session, reply)
        })
    }

    /// Lets a snapshot capture a long string before its key changes, as the stripe's lock would be held for a copy.
    /// Returns whether there is more to capture; other commands get a turn first. The caller holds no stripe.
    #[cold]
    pub fn capture_ahead(&self, info: &CommandInfo, session: &mut Session, blocks: usize) -> bool {
        let store = &self.engine.store;
        if !info.row.flags.contains(Flags::RELOCATES_KEY) {
            return false;
        }
        let mut partial = session.pending.take_capture().map(|partial| *partial);
        let has_more = store.capture_early(&mut partial, session.db, store.key(self.words.get(1)), blocks);
        if let Some(partial) = partial {
            session.pending = Pending::Capture(Box::new(partial));
        }
        has_more
    }

    /// Like [`Call::lock_and_run`], but only if `has_chance` returns true for the locked keys. Otherwise the command
    /// keeps waiting.
    pub fn lock_and_run_if(
        &self,
        info: &'static CommandInfo,
        session: &mut Session,
        reply: &mut Reply,
        has_chance: impl FnOnce(&LockedKeys<'_>) -> bool,
    ) -> Outcome {
        catch_panic(&info.name, || {
            let mut stripes = StripeSet::NONE;
            // A blocked client must not get `BUSY` for data that another client has added, so this waits for the locks
            // without giving up.
            let keys = while_blocked::without_giving_up(|| {
                self.lock(&mut stripes, info.row.scope, session.db, self.context_for(info, session))
            });
            let Some(keys) = keys else { return Ok(Done::Wait(Wait::Until(u64::MAX))) };
            if !has_chance(&keys) {
                return Ok(Done::Wait(Wait::Until(u64::MAX)));
            }
            self.run_locked(info, keys, session, reply)
        })
    }

    /// Runs a command on locked keys.
    #[inline(always)]
    pub fn run_locked(
        &self,
        info: &'static CommandInfo,
        mut keys: LockedKeys<'_>,
        session: &mut Session,
        reply: &mut Reply,
    ) -> Outcome {
        if session.tracking.is_some() {
            self.track_reads(info, &mut keys, session);
        }
        if let Some(run) = &mut session.atomic {
            self.pin_keys(info, &mut keys, run);
        }
        // For commands with key specs this range is empty, since only the handler knows which word is which key.
        let placed = HashedKeys { range: info.lock_keys, places: self.places };
        let mut args = Args::new(self.words, info.depth, placed, &self.engine.store);
        let (words, engine) = (self.words, self.engine);
        let mut cx = Ctx { command: info.row, info, words, store: keys, reply, session, engine };
        let outcome = match info.row.scope {
            LockScope::Script => scripting::eval(&mut cx),
            _ => writes::run_command(&mut cx, &mut args),
        };
        if cx.session.atomic.is_some() && engine.store.is_over() {
            room::make_in_atomic_run(&mut cx);
        }
        // `CLIENT CACHING` applies to one command or one transaction.
        let Session { tracking, queue, atomic, joined_loads, .. } = &mut *cx.session;
        if let Some(tracking) = tracking
            && queue.is_none()
            && atomic.is_none()
            && joined_loads.as_ref().is_none_or(|joined| joined.awaited.is_none())
            && !info.row.flags.contains(Flags::KEEPS_CACHING)
        {
            tracking.caching = None;
        }
        outcome
    }

    /// Keeps the keys of a command from eviction, for the rest of its transaction or script.
    fn pin_keys(&self, info: &CommandInfo, keys: &mut LockedKeys<'_>, run: &mut AtomicRun) {
        let reads_keyspace = self.places.is_empty() && info.row.flags.contains(Flags::READONLY);
        if reads_keyspace || info.row.scope.locks_all_keys(self.words) {
            run.pin_owner = PinOwner::OF_ALL_KEYS;
        }
        for place in self.places {
            if keys.holds(place.stripe()) {
                keys.pin(*place);
            }
        }
    }

    /// Tracks the keys that a command reads, for client-side caching. This happens before the read and under the same
    /// lock, so that no change is missed.
    #[cold]
    fn track_reads(&self, info: &'static CommandInfo, keys: &mut LockedKeys<'_>, session: &mut Session) {
        let Some(tracking) = session.tracking.as_mut().filter(|_| info.row.scope != LockScope::Script) else { return };
        let client = &session.client;
        if !client.tracked.is_broadcast() && info.row.flags.contains(Flags::READONLY) && tracking.tracks_reads() {
            for at in info.key_positions(self.words) {
                let key = self.engine.store.key(self.words.get(at));
                tracking::track_read(self.engine, keys, key, client);
                if self.engine.rules.has_any()
                    && let Some(stale_at) = cache::stale_at(&self.engine.rules, keys, key, self.context.now_ms)
                {
                    soft_expiry::invalidate_when_stale(self.engine, key.bytes, stale_at, self.context.now_ms);
                }
            }
        }
    }

    /// The locations of all keys that a request names.
    pub fn places(info: &CommandInfo, words: RequestWords<'_>, engine: &Engine) -> Vec<KeyPlace> {
        let mut places = Vec::new();
        Call::add_places(info, words, engine, &mut places);
        places
    }

    /// Like [`Call::places`], but appends to a list.
    #[inline]
    pub fn add_places(info: &CommandInfo, words: RequestWords<'_>, engine: &Engine, places: &mut Vec<KeyPlace>) {
        place(info, words, engine, places);
    }

    #[inline]
    pub fn context_for(&self, info: &CommandInfo, session: &Session) -> AccessContext {
        let quiet = session.client.no_touch.load(Relaxed) && !info.row.flags.contains(Flags::ALWAYS_TOUCHES);
        let pin_owner = session.atomic.as_ref().map_or(PinOwner::NONE, |run| run.pin_owner);
        AccessContext { no_touch: quiet | self.context.no_touch, pin_owner, ..self.context }
    }

    /// Locks the stripes of a command that has changed nothing yet. Returns `None` if a long script holds them.
    #[inline(always)]
    fn lock<'a>(
        &'a self,
        stripes: &'a mut StripeSet,
        scope: LockScope,
        db: usize,
        context: AccessContext,
    ) -> Option<LockedKeys<'a>> {
        let store = &self.engine.store;
        Some(match self.places {
            _ if scope.locks_all_keys(self.words) => return store.lock_or_give_up(&StripeSet::ALL, db, context),
            // The script's commands lock what they need.
            _ if scope == LockScope::Script => store.lock_none(db, context),
            [place] => store.lock_one_or_give_up(place.stripe(), db, context),
            [] => store.lock_none(db, context),
            several => {
                several.iter().for_each(|place| stripes.add(place.stripe()));
                return store.lock_or_give_up(stripes, db, context);
            }
        })
    }
}

/// Removes a reply that the client has turned off with `CLIENT REPLY`. Push messages stay.
fn suppress_reply(session: &mut Session, reply: &mut Reply, info: Option<&'static CommandInfo>) {
    if session.replies == ReplyMode::On {
        return;
    }
    if !info.is_some_and(|info| info.row.flags.contains(Flags::ANSWERS_BY_MESSAGES)) {
        reply.discard_reply();
    }
    session.replies = match session.replies {
        ReplyMode::SkipNext => ReplyMode::Skip,
        ReplyMode::Skip => ReplyMode::On,
        unchanged => unchanged,
    };
}

fn is_same(one: Option<&'static CommandInfo>, other: Option<&'static CommandInfo>) -> bool {
    matches!((one, other), (Some(one), Some(other)) if std::ptr::eq(one, other))
}

#[cfg(test)]
mod tests;
