//! The context in which a script's commands run: its locks, the gates that apply to it, and its entry in the
//! replication stream.

use super::error_counts::ErrorCounts;
use super::slots;
use crate::dispatch::admission::{Caller, ScriptState};
use crate::dispatch::{Call, catch_panic};
use larder_base::ticks::Ticks;
use larder_base::while_blocked;
use larder_commands::scripting::access;
use larder_commands::scripting::runner::ScriptBuffers;
use larder_commands::table;
use larder_config::Durability;
use larder_engine::barrier::{LongRun, OverdueScript};
use larder_engine::command_info::CommandInfo;
use larder_engine::context::Outcome;
use larder_engine::feature::NodeEvent;
use larder_engine::functions;
use larder_engine::replication::TransactionRecorder;
use larder_engine::row::{Flags, LockScope};
use larder_engine::scripts::{RunningFunction, ScriptKind};
use larder_engine::session::{AtomicRun, Session};
use larder_request::error_reply::ErrorReply;
use larder_request::words::{RequestWords, Span};
use larder_script::static_analysis::ScriptAccess;
use larder_script::{CallPermission, Script, ScriptHost};
use larder_store::{LockedKeys, PinOwner, StripeSet};
use std::borrow::Cow;
use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The maximum size of a buffer that is kept for the next script.
const KEPT_MAX: usize = 64 << 10;

const KILLED: &str = "ERR Script killed by user with SCRIPT KILL...";

/// The time in commands after which a script checks whether it must stop. For Lua, a command is one instruction.
const UNCHECKED_NANOS_MAX: u64 = 1_000_000;

/// How long a script may delay the node's shutdown, even if it has written.
const STOPPED_AFTER: Duration = Duration::from_secs(5);

/// What is known before a script starts.
#[derive(Clone, Copy)]
pub struct ScriptStart {
    /// The command that runs it.
    pub info: &'static CommandInfo,
    /// Whether the node is over its memory limit and eviction cannot help.
    pub is_over: bool,
    /// Whether the node held the lease of its shard when the command was admitted.
    pub has_lease: bool,
}

/// What a script has locked.
pub enum ScriptLocks<'a, 'k> {
    /// Some stripes. Its commands may only use these.
    Stripes(&'a mut LockedKeys<'k>, StripeSet),
    /// The barrier. Its commands lock what they need.
    Node,
}

pub struct ScriptContext<'a, 'k> {
    call: &'a Call<'a>,
    script: &'a Script,
    locks: ScriptLocks<'a, 'k>,
    session: &'a mut Session,
    buffers: ScriptBuffers,
    /// Records its writes for the replication stream. `None` in a transaction, which has its own recorder.
    recorder: Option<TransactionRecorder<'a>>,
    state: ScriptState,
    errors: &'a ErrorCounts<'a>,
    /// Whether it was killed before its first write.
    is_killed: bool,
    /// The access that it needs beyond its locks, if it has tried to use more.
    missing_access: Option<ScriptAccess>,
    /// The connection's selected database, and the transaction that it was in.
    before: (usize, Option<AtomicRun>),
    /// When the time limit was first checked.
    since: Option<Instant>,
    /// The time that its commands have taken since the last check.
    unchecked_nanos: u64,
    long_run: LongRun<'a>,
    /// Set once the script exceeds `busy-reply-threshold`.
    overdue: Option<OverdueScript<'a>>,
}

impl<'a, 'k> ScriptContext<'a, 'k> {
    /// Prepares the context of a script.
    ///
    /// # Errors
    ///
    /// If the flags in the script's first line forbid running it now, or other nodes may have some of its keys.
    pub fn new(
        call: &'a Call<'a>,
        script: &'a Script,
        locks: ScriptLocks<'a, 'k>,
        start: ScriptStart,
        session: &'a mut Session,
        buffers: ScriptBuffers,
        errors: &'a ErrorCounts<'a>,
    ) -> Result<ScriptContext<'a, 'k>, ErrorReply> {
        let engine = call.engine;
        let mut state = ScriptState {
            is_read_only: start.info.row.flags.contains(Flags::READONLY) || script.header.no_writes,
            lacks_memory: start.is_over && !script.header.allow_oom,
            has_written: false,
            may_cross_slots: false,
            declared_slot: call.places.first().map(|place| place.slot),
            has_crossed: Cell::new(call.places.windows(2).any(|pair| pair[0].slot != pair[1].slot)),
            slot: Cell::new(None),
        };
        if script.header.is_there && !session.is_primary() {
            check_header(call, script, start.info)?;
            let flags = super::flags_of_script(start.info, script);
            call.admit(Caller::ScriptStart { script: &state, flags }, start.info, session)?;
        }
        state.may_cross_slots = slots::may_cross(call, script, session)?;
        let before = (session.db, session.atomic);
        let recorder = (!session.in_transaction()).then(|| {
            let held = match &locks {
                ScriptLocks::Stripes(_, stripes) => *stripes,
                ScriptLocks::Node => StripeSet::ALL,
            };
            if session.durability(engine) == Durability::Quorum {
                session.durable.read_mark = engine.replication.last_write_mark(&engine.store, held.iter());
            }
            TransactionRecorder::begin(&engine.replication, &engine.store, held)
        });
        let holds_barrier = matches!(locks, ScriptLocks::Node);
        session.atomic = Some(AtomicRun {
            is_script: true,
            is_read_only: false,
            holds_barrier,
            has_lease: start.has_lease,
            is_abortable: !session.in_transaction() && !session.is_primary(),
            pin_owner: session.atomic.map_or_else(PinOwner::for_new_run, |transaction| transaction.pin_owner),
            ..session.atomic.unwrap_or_default()
        });
        engine.scripts.begin(session.worker, call.context.now_ms, kind_of(script));
        Ok(ScriptContext {
            call,
            script,
            locks,
            session,
            buffers,
            recorder,
            state,
            errors,
            is_killed: false,
            missing_access: None,
            before,
            since: None,
            unchecked_nanos: 0,
            long_run: engine.barrier.watch_run(call.context.now_ms),
            overdue: None,
        })
    }

    /// Finishes a script. Returns the additional access that it needs if it must run again, and the buffers.
    pub fn finish(self) -> (Option<ScriptAccess>, ScriptBuffers) {
        let ScriptContext { session, mut buffers, recorder, before, missing_access, call, since, .. } = self;
        call.engine.scripts.end(session.worker);
        if since.is_some() {
            call.engine.scripts.set_running_function(session.worker, None);
        }
        if recorder.is_some() {
            call.engine.announce(NodeEvent::AtomicRunEnding);
        }
        if let Some(offset) = recorder.and_then(TransactionRecorder::end) {
            session.client.last_write_offset.store(offset, Relaxed);
        }
        if session.db != before.0 {
            session.select(before.0);
        }
        let AtomicRun { work_spent, pin_owner, .. } = session.atomic.unwrap_or_default();
        session.atomic = before.1.map(|transaction| AtomicRun { work_spent, pin_owner, ..transaction });
        buffers.words.shrink_to(KEPT_MAX);
        buffers.reply.out.shrink_to(KEPT_MAX);
        (missing_access, buffers)
    }

    /// Shows a function in `FUNCTION STATS` while it runs.
    fn announce_function(&self) {
        let Some(name) = self.script.function_name() else { return };
        let command = self.call.words.iter().map(<[u8]>::to_vec).collect();
        let running = RunningFunction { name: name.to_vec(), command, began: Instant::now() };
        self.call.engine.scripts.set_running_function(self.session.worker, Some(running));
    }

    /// Runs the command whose words have been collected.
    fn run(&mut self) -> Outcome {
        let words = RequestWords { buffer: &self.buffers.words, spans: &self.buffers.spans };
        let Some(info) = find(words) else {
            return Err(ErrorReply::text("ERR Unknown Redis command called from script"));
        };
        if !info.accepts_word_count(words.len()) {
            return Err(ErrorReply::text("ERR Wrong number of args calling Redis command from script"));
        }
        if access::is_forbidden(info) {
            return Err(ErrorReply::text("ERR This Redis command is not allowed from script"));
        }
        let Call { engine, context, .. } = *self.call;
        let mut places = std::mem::take(&mut self.buffers.places);
        Call::add_places(info, words, engine, &mut places);
        let call = Call { engine, words, places: &places, context };
        let passed = call.admit(Caller::Script(&self.state), info, self.session).and_then(|_| {
            let is_shared = self.session.is_forwarder() && info.row.flags.contains(Flags::CHANGES_CONNECTION);
            if is_shared { Err(crate::gate::changes_connection(info)) } else { Ok(()) }
        });
        let outcome = match (passed, &mut self.locks) {
            (Err(error), _) => Err(error),
            (Ok(()), ScriptLocks::Stripes(keys, _)) if !holds(keys, info, &call) => {
                let has_keys = !places.is_empty() && info.row.scope != LockScope::Exclusive;
                self.missing_access = Some(if has_keys { ScriptAccess::AllKeys } else { ScriptAccess::WholeNode });
                Err(ErrorReply::Internal)
            }
            (Ok(()), locks) => {
                if info.is_write() && !self.state.has_written {
                    self.is_killed = engine.scripts.note_write(self.session.worker);
                    if self.is_killed {
                        // `SCRIPT KILL` has already reported success, so the script must not write.
                        return Err(ErrorReply::Internal);
                    }
                    self.state.has_written = true;
                    if let Some(run) = &mut self.session.atomic {
                        run.is_abortable = false;
                    }
                }
                if let Some(run) = &mut self.session.atomic {
                    run.is_conditional |= info.row.flags.contains(Flags::READONLY);
                }
                let (session, reply) = (&mut *self.session, &mut self.buffers.reply);
                call.show_to_monitors_as(info, session.db, "lua");
                let since = Ticks::now();
                let outcome = match locks {
                    ScriptLocks::Node => while_blocked::without_giving_up(|| call.lock_and_run(info, session, reply)),
                    ScriptLocks::Stripes(keys, _) => {
                        let (db, context) = (session.db, call.context_for(info, session));
                        let lent = match call.places {
                            [place] if !info.row.scope.locks_all_keys(words) => {
                                keys.reborrow_one(place.stripe(), db, context)
                            }
                            _ => keys.reborrow(db, context),
                        };
                        catch_panic(&info.name, || call.run_locked(info, lent, session, reply))
                    }
                };
                let counters = engine.stats.worker(session.worker);
                counters.commands.add(1);
                session.client.commands.add(1);
                let counters = counters.of(info.stats_index);
                counters.calls.add(1);
                let nanos = Ticks::now().nanos_since(since);
                self.unchecked_nanos += nanos;
                counters.nanos.add(nanos);
                counters.failed.add(u64::from(outcome.is_err()));
                outcome
            }
        };
        places.clear();
        self.buffers.places = places;
        outcome
    }
}

impl ScriptHost for ScriptContext<'_, '_> {
    fn push_arg(&mut self, word: &[u8]) {
        let ScriptBuffers { words, spans, .. } = &mut self.buffers;
        spans.push(Span { start: words.len() as u32, len: word.len() as u32 });
        words.extend_from_slice(word);
    }

    fn discard_args(&mut self) {
        self.buffers.words.clear();
        self.buffers.spans.clear();
    }

    fn call(&mut self, protocol: u8) -> Result<&[u8], Cow<'static, str>> {
        self.buffers.reply.out.clear();
        self.buffers.reply.set_protocol(protocol);
        self.buffers.reply.start_limited_reply(larder_script::MEMORY_MAX as u64);
        let outcome = if self.buffers.words.len() > u32::MAX as usize { Err(ErrorReply::TooLong) } else { self.run() };
        let outcome = match self.buffers.reply.end_limited_reply() {
            true => outcome,
            false => Err(ErrorReply::ReplyTooLarge { setting: "the memory of a script", closes: false }),
        };
        self.discard_args();
        if self.is_killed {
            return Err(KILLED.into());
        }
        if self.missing_access.is_some() {
            return match self.state.has_written {
                false => Err("ERR the script runs again with more locks".into()),
                true => {
                    self.missing_access = None;
                    Err("ERR Script attempted to access a key that is not among its keys, after it has written".into())
                }
            };
        }
        // The script must not catch the error of a command that was killed.
        if (outcome.is_err() || self.unchecked_nanos >= UNCHECKED_NANOS_MAX)
            && let Some(reason) = self.stop_reason()
        {
            return Err(reason);
        }
        let reply = &mut self.buffers.reply;
        if let Err(error) = outcome {
            self.errors.add_failed_command(&error);
            reply.out.clear();
            reply.error(&error);
        }
        Ok(&reply.out)
    }

    fn check_permission(&mut self) -> CallPermission {
        let words = RequestWords { buffer: &self.buffers.words, spans: &self.buffers.spans };
        let permission = match find(words) {
            None => CallPermission::UnknownCommand,
            Some(info) if !info.accepts_word_count(words.len()) => CallPermission::WrongArity,
            Some(info) => {
                let call = Call { words, places: &[], ..*self.call };
                if call.is_permitted(info, self.session) { CallPermission::Permitted } else { CallPermission::Denied }
            }
        };
        self.discard_args();
        permission
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        functions::log(level, text);
    }

    fn stop_reason(&mut self) -> Option<Cow<'static, str>> {
        let engine = self.call.engine;
        self.unchecked_nanos = 0;
        if self.since.is_none() {
            self.since = Some(Instant::now());
            self.announce_function();
        }
        let spent = self.since.map_or(Duration::ZERO, |since| since.elapsed());
        let limit_ms = engine.tuning.script_ms_max();
        if self.overdue.is_none() && limit_ms > 0 && spent.as_millis() as u64 >= limit_ms {
            let kind = kind_of(self.script);
            let kill = if kind == ScriptKind::Function { "FUNCTION KILL" } else { "SCRIPT KILL" };
            tracing::warn!(
                script = %String::from_utf8_lossy(&self.script.label()),
                client = self.session.client.id,
                "a script has exceeded busy-reply-threshold: clients get BUSY until it ends or {kill} stops it"
            );
            self.overdue = Some(engine.barrier.mark_busy(kind));
        }
        if self.overdue.is_some() {
            while_blocked::serve();
        } else {
            self.long_run.poll(engine.clock.now_ms());
        }
        // If a snapshot is written at the end, it must not contain half of a script's writes.
        let may_be_cut =
            !self.state.has_written || engine.is_stopping() && !larder_operations::life::writes_snapshot(engine);
        let is_long = spent >= STOPPED_AFTER || self.overdue.is_some() && may_be_cut;
        if is_long && engine.scripts.are_stopping() {
            return Some("ERR Script stopped because the server is shutting down".into());
        }
        if self.session.client.is_killed() && self.session.atomic.is_some_and(|run| run.is_abortable) {
            return Some("ERR Script stopped because its connection was closed".into());
        }
        (!self.state.has_written && engine.scripts.is_killed(self.session.worker)).then_some(KILLED.into())
    }
}

fn kind_of(script: &Script) -> ScriptKind {
    if script.function_name().is_some() { ScriptKind::Function } else { ScriptKind::Eval }
}

/// Finds the command that these words name.
fn find(words: RequestWords<'_>) -> Option<&'static CommandInfo> {
    let info = table::find(words.get(0))?;
    if info.subcommands.is_empty() || words.len() < 2 { Some(info) } else { info.subcommand(words.get(1)) }
}

/// Whether everything that a command may access is locked.
fn holds(keys: &LockedKeys<'_>, info: &CommandInfo, call: &Call<'_>) -> bool {
    let is_all = || StripeSet::ALL.iter().all(|stripe| keys.holds(stripe));
    match info.row.scope {
        LockScope::Keys if call.places.is_empty() => !info.row.specs.is_empty() || access::locks_nothing(info),
        LockScope::Keys => call.places.iter().all(|place| keys.holds(place.stripe())),
        LockScope::AllKeys => is_all(),
        scope @ LockScope::AllKeysIfRepeated(_) => match scope.locks_all_keys(call.words) {
            true => is_all(),
            false => call.places.iter().all(|place| keys.holds(place.stripe())),
        },
        LockScope::Exclusive | LockScope::Transaction | LockScope::Script => false,
    }
}

/// Checks the flags in a script's first line against the node and the command.
fn check_header(call: &Call<'_>, script: &Script, info: &CommandInfo) -> Result<(), ErrorReply> {
    if script.header.no_cluster && call.engine.cluster.is_on() {
        return Err(ErrorReply::text("ERR Can not run script on cluster, 'no-cluster' flag is set."));
    }
    if !script.header.no_writes && info.row.flags.contains(Flags::READONLY) {
        return Err(ErrorReply::text("ERR Can not execute a script with write flag using *_ro command."));
    }
    Ok(())
}
