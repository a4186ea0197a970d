//! Transactions: queued commands that run as one if no watched key has changed.
//!
//! `EXEC` locks the stripes of its commands' keys and of all watched keys, in ascending order, and runs the commands
//! under these locks. So no client on any worker sees a part of the transaction. If a command's keys are not known
//! beforehand, or it affects the whole keyspace, `EXEC` takes the barrier instead.

use super::dispatch::admission::{Caller, Readmission};
use super::dispatch::route::changes_functions;
use super::dispatch::{Call, catch_panic};
use super::gate::changes_connection;
use super::scripting;
use larder_base::ticks::Ticks;
use larder_config::Durability;
use larder_engine::Engine;
use larder_engine::barrier::BarrierPass;
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{Done, Outcome, REPLIED};
use larder_engine::databases;
use larder_engine::feature::NodeEvent;
use larder_engine::peer_reply::encode_request;
use larder_engine::replication::TransactionRecorder;
use larder_engine::row::{CommandGroup, Flags, LockScope};
use larder_engine::session::{AtomicRun, Session};
use larder_engine::transaction::{QueuedCommand, TransactionQueue, WatchedKey};
use larder_operations::transactions::reset;
use larder_request::error_reply::{BUSY, ErrorReply};
use larder_request::reply::Reply;
use larder_script::static_analysis::ScriptAccess;
use larder_store::hash::KeyPlace;
use larder_store::{AccessContext, LockedKeys, PinOwner, StripeSet};
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The slot of each key of a transaction's commands.
pub fn slots_of(queue: &TransactionQueue, engine: &Engine) -> Vec<u16> {
    let routed = queue.requests.iter().filter(|request| Call::needs_slots(request.info, queue.words(request)));
    let each = routed.flat_map(|request| Call::places(request.info, queue.words(request), engine));
    each.map(|place| place.slot).collect()
}

/// Admits each queued command in the database in which it will run, before another node runs them all.
///
/// # Errors
///
/// The first refusal.
pub fn admit_queue(call: &Call<'_>, session: &mut Session) -> Result<(), ErrorReply> {
    let Some(queue) = session.queue.take() else { return Ok(()) };
    let admitted = queue.requests.iter().try_for_each(|request| {
        if request.info.row.flags.contains(Flags::CHANGES_CONNECTION) {
            return Err(changes_connection(request.info));
        }
        let caller = Caller::Transaction { db: request.selected_db.unwrap_or(session.db) };
        Call { words: queue.words(request), ..*call }.admit(caller, request.info, session).map(drop)
    });
    session.queue = Some(queue);
    admitted
}

/// Queues a command if its connection is in a transaction. Returns false for commands that control the transaction or
/// connection; these run at once.
///
/// # Errors
///
/// If the command is not allowed in a transaction.
pub fn enqueue(
    info: &'static CommandInfo,
    call: &Call<'_>,
    session: &mut Session,
    reply: &mut Reply,
) -> Result<bool, ErrorReply> {
    let is_forwarded = session.is_forwarder();
    let Some(queue) = &mut session.queue else { return Ok(false) };
    if info.row.flags.contains(Flags::NOT_QUEUED) {
        return Ok(false);
    }
    if info.row.flags.contains(Flags::NO_MULTI) {
        return Err(ErrorReply::text("ERR Command not allowed inside a transaction"));
    }
    if is_forwarded && info.row.flags.contains(Flags::CHANGES_CONNECTION) {
        return Err(changes_connection(info));
    }
    // A transaction that cannot run any more needs no slot.
    let slots = call.slots(info).filter(|_| !session.client.is_watch_broken());
    queue.add(info, call.words, slots, databases::selectable(&call.engine.settings));
    session.client.queued.store(queue.requests.len() as i64, Relaxed);
    reply.simple("QUEUED");
    Ok(true)
}

/// Handles a command that a gate refused, and returns the error for its client. The command makes the transaction of
/// its connection fail.
///
/// A refused `EXEC` ends the transaction, and its error includes the reason, even outside a transaction. Redirections
/// are returned unchanged, since clients act on them.
pub fn reject(info: Option<&CommandInfo>, engine: &Engine, session: &mut Session, error: ErrorReply) -> ErrorReply {
    if info.is_some_and(|info| info.row.scope == LockScope::Transaction) {
        reset(engine, session);
        if error.is_slot_error() {
            return error;
        }
        return exec_aborted(error, engine);
    }
    let is_primary = session.is_primary();
    // Transactions from the primary run as far as possible, since losing all of one would be worse.
    if let Some(queue) = session.queue.as_mut().filter(|_| !is_primary) {
        queue.abort();
    }
    error
}

/// Replies to an `EXEC` or a further `WATCH`, after a watched key has got another primary. Nobody has watched it there, so it
/// counts as changed.
pub fn reply_after_lost_watch(engine: &Engine, session: &mut Session, reply: &mut Reply) {
    if session.queue.is_some() {
        reset(engine, session);
        reply.null_array();
    } else {
        // The new keys are not watched, so the transaction has to fail even if the others return.
        session.client.break_watch();
        reply.ok();
    }
}

/// The error of an `EXEC` that could not run for a reason outside the transaction.
fn exec_aborted(error: ErrorReply, engine: &Engine) -> ErrorReply {
    let why = engine.barrier.explain_busy(error).to_string();
    ErrorReply::owned(format!(
        "EXECABORT Transaction discarded because of: {}",
        why.strip_prefix("ERR ").unwrap_or(&why)
    ))
}

/// Runs the queued commands. `has_lease` is as at the admission of `EXEC`.
pub fn exec(
    info: &'static CommandInfo,
    call: &Call<'_>,
    has_lease: bool,
    session: &mut Session,
    reply: &mut Reply,
    pass: &mut BarrierPass<'_>,
) -> Outcome {
    let Some(queue) = session.queue.take() else {
        call.show_to_monitors(info, session);
        return Err(ErrorReply::text("ERR EXEC without MULTI"));
    };
    let outcome = if queue.is_aborted {
        call.show_to_monitors(info, session);
        Err(ErrorReply::text("EXECABORT Transaction discarded because of previous errors."))
    } else {
        let output_offset = reply.out.len();
        let is_conditional = !session.watched.is_empty();
        let is_read_only = !is_conditional && !queue.flags().contains(Flags::WRITE);
        let pin_owner = PinOwner::for_new_run();
        let has_scripts = queue.requests.iter().any(|request| request.info.row.scope == LockScope::Script);
        let lacks_memory = has_scripts && call.lacks_memory();
        let atomic = AtomicRun { is_read_only, is_conditional, lacks_memory, pin_owner, ..AtomicRun::default() };
        let call = &Call { context: AccessContext { pin_owner, ..call.context }, ..*call };
        let run = TransactionRun { call, queue: &queue, function_changes: RefCell::default() };
        let ran = catch_panic("exec", || match run.needs_barrier() {
            true => {
                let done = pass.run_exclusive(|| match call.admit_again(info, Some(&queue), session) {
                    Ok(Readmission::Run { has_lease }) => {
                        session.atomic = Some(AtomicRun { holds_barrier: true, has_lease, ..atomic });
                        run.run_with_barrier(session, reply)
                    }
                    Ok(Readmission::Stop(done)) => Ok(done),
                    Err(error) => Err(exec_aborted(error, call.engine)),
                });
                done.unwrap_or_else(|| Err(exec_aborted(BUSY, call.engine)))
            }
            false => {
                session.atomic = Some(AtomicRun { has_lease, ..atomic });
                run.run_with_locks(session, reply)
            }
        });
        session.atomic = None;
        let function_changes = run.function_changes.into_inner();
        if !function_changes.is_empty() {
            call.relay_to_primaries(function_changes, output_offset, session);
        }
        if let Ok(Done::Wait(_)) = ran {
            session.queue = Some(queue);
            return ran;
        }
        // Shown after its commands, so that the output can be replayed.
        call.show_to_monitors(info, session);
        ran
    };
    reset(call.engine, session);
    if let Some(tracking) = &mut session.tracking {
        tracking.caching = None;
    }
    outcome
}

/// Writes the transaction to the replication stream while the stripes are still locked.
fn finish_recording(recorder: TransactionRecorder<'_>, engine: &Engine, session: &Session) {
    engine.announce(NodeEvent::AtomicRunEnding);
    if let Some(offset) = recorder.end() {
        session.client.last_write_offset.store(offset, Relaxed);
    }
}

/// A running transaction.
struct TransactionRun<'a> {
    call: &'a Call<'a>,
    queue: &'a TransactionQueue,
    /// The requests that have changed functions, which the other primaries of a cluster need too.
    function_changes: RefCell<Vec<Arc<[u8]>>>,
}

impl TransactionRun<'_> {
    /// Whether the transaction needs the barrier, because a command may access keys that its words do not name.
    fn needs_barrier(&self) -> bool {
        self.queue.requests.iter().any(|request| {
            let row = request.info.row;
            match row.scope {
                LockScope::Exclusive => true,
                // `CLIENT TRACKING` visits all stripes.
                _ if row.flags.contains(Flags::CHANGES_CONNECTION) => true,
                LockScope::Script => self.script_access(request) >= ScriptAccess::UnknownCommands,
                LockScope::AllKeys | LockScope::AllKeysIfRepeated(_) | LockScope::Transaction => false,
                LockScope::Keys => {
                    let has_keys = !row.specs.is_empty() || request.info.keys.first != 0;
                    !has_keys
                        && !matches!(
                            row.group,
                            CommandGroup::Connection | CommandGroup::PubSub | CommandGroup::Transactions
                        )
                }
            }
        })
    }

    /// The static analysis of a queued script.
    fn script_access(&self, request: &QueuedCommand) -> ScriptAccess {
        scripting::script_access(request.info, self.queue.words(request), self.call.engine)
    }

    /// Runs the commands while no other worker runs any. Each locks what it needs.
    fn run_with_barrier(&self, session: &mut Session, reply: &mut Reply) -> Outcome {
        if session.durability(self.call.engine) == Durability::Quorum {
            session.durable.read_mark = self.call.engine.replication.stream_end_mark();
        }
        if session.client.is_watch_broken() || self.has_expired_key_unlocked(session) {
            reply.null_array();
            return REPLIED;
        }
        reply.array(self.queue.requests.len());
        let recorder =
            TransactionRecorder::begin(&self.call.engine.replication, &self.call.engine.store, StripeSet::ALL);
        for request in &self.queue.requests {
            let words = self.queue.words(request);
            let places = Call::places(request.info, words, self.call.engine);
            let call = Call { words, places: &places, ..*self.call };
            self.complete(request, &call, session, reply, |session, reply| {
                call.lock_and_run(request.info, session, reply)
            });
        }
        finish_recording(recorder, self.call.engine, session);
        REPLIED
    }

    /// Runs the commands under the locks of all their keys.
    fn run_with_locks(&self, session: &mut Session, reply: &mut Reply) -> Outcome {
        let Call { engine, context, .. } = *self.call;
        let mut stripes = StripeSet::default();
        session.watched.iter().for_each(|watched| stripes.add(watched.stripe));
        let mut places: Vec<Vec<KeyPlace>> = Vec::with_capacity(self.queue.requests.len());
        for request in &self.queue.requests {
            let is_script = request.info.row.scope == LockScope::Script;
            if request.info.row.scope.locks_all_keys(self.queue.words(request))
                || is_script && self.script_access(request) == ScriptAccess::AllKeys
            {
                stripes = StripeSet::ALL;
            }
            let words = self.queue.words(request);
            if engine.store.has_snapshot() {
                Call { words, places: &[], ..*self.call }.capture_ahead(request.info, session, usize::MAX);
            }
            let of_request = Call::places(request.info, words, engine);
            of_request.iter().for_each(|place| stripes.add(place.stripe()));
            places.push(of_request);
        }
        let keys = engine.store.lock_or_give_up(&stripes, session.db, context);
        let mut keys = keys.ok_or_else(|| exec_aborted(BUSY, engine))?;
        if session.durability(engine) == Durability::Quorum {
            session.durable.read_mark = engine.replication.last_write_mark(&engine.store, stripes.iter());
        }
        if session.client.is_watch_broken() || has_expired_key(&mut keys, engine, session) {
            reply.null_array();
            return REPLIED;
        }
        reply.array(self.queue.requests.len());
        let recorder = TransactionRecorder::begin(&engine.replication, &engine.store, stripes);
        for (request, places) in self.queue.requests.iter().zip(&places) {
            let call = Call { words: self.queue.words(request), places, ..*self.call };
            let lent = keys.reborrow(session.db, call.context_for(request.info, session));
            self.complete(request, &call, session, reply, |session, reply| {
                call.run_locked(request.info, lent, session, reply)
            });
        }
        finish_recording(recorder, self.call.engine, session);
        REPLIED
    }

    /// Runs one command, completes its reply and updates its counters.
    fn complete(
        &self,
        request: &QueuedCommand,
        call: &Call<'_>,
        session: &mut Session,
        reply: &mut Reply,
        run: impl FnOnce(&mut Session, &mut Reply) -> Outcome,
    ) {
        let (engine, info) = (call.engine, request.info);
        let (start, size, since) = (reply.out.len(), reply.size(), Ticks::now());
        call.show_to_monitors(info, session);
        let admitted = call.admit(Caller::Transaction { db: session.db }, info, session);
        let outcome = admitted.and_then(|_| run(session, reply));
        let nanos = Ticks::now().nanos_since(since);
        let counters = engine.stats.worker(session.worker);
        counters.commands.add(1);
        session.client.commands.add(1);
        let of_command = counters.of(info.stats_index);
        of_command.calls.add(1);
        of_command.nanos.add(nanos);
        if changes_functions(info) && outcome.is_ok() && engine.cluster.is_on() && !session.is_primary() {
            self.function_changes.borrow_mut().push(encode_request(call.words.iter()));
        }
        if let Err(error) = outcome {
            if session.is_primary() {
                engine.stats.failed_on_replica(&info.name, &error);
            }
            reply.truncate(start);
            reply.error(&error);
            engine.stats.error(error.code());
            of_command.failed.add(1);
        }
        if nanos >= engine.tuning.slow_nanos() {
            call.record_slow_command(info, session, nanos);
        }
        call.log_if_large(info, session, reply.size().saturating_sub(size));
        if engine.hot_keys.is_active() {
            call.measure_keys(info, session.db, nanos, reply.size().saturating_sub(size));
        }
    }

    fn has_expired_key_unlocked(&self, session: &Session) -> bool {
        let engine = self.call.engine;
        session.watched.iter().any(|watched| {
            let mut keys = engine.store.lock_one(watched.stripe, watched.db, self.call.context);
            !pin_if_unexpired(&mut keys, engine, watched)
        })
    }
}

/// Whether a watched key has expired since `WATCH`.
fn has_expired_key(keys: &mut LockedKeys<'_>, engine: &Engine, session: &Session) -> bool {
    let gone = session.watched.iter().any(|watched| {
        keys.select_db(watched.db);
        !pin_if_unexpired(keys, engine, watched)
    });
    keys.select_db(session.db);
    gone
}

/// Keeps a watched key from eviction, since the client has seen it. Returns `false` if it has expired since `WATCH`.
fn pin_if_unexpired(keys: &mut LockedKeys<'_>, engine: &Engine, watched: &WatchedKey) -> bool {
    let key = engine.store.key(&watched.key);
    keys.pin(key.place);
    !watched.existed || keys.entry(key).is_some()
}

#[cfg(test)]
mod tests;
