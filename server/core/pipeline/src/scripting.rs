//! Scripts: `EVAL` and its variants, and the `SCRIPT` commands.
//!
//! A script is atomic, like a transaction. An analysis of its text ([`ScriptAccess`]) decides whether to lock the
//! stripes of its keys, all stripes, or the barrier. So most scripts run in parallel on all workers.

mod error_counts;
mod reply_sink;
mod script_context;
mod slots;

use super::dispatch::admission::Readmission;
use super::dispatch::{Call, catch_panic};
use error_counts::ErrorCounts;
use larder_base::number::parse_i64;
use larder_commands::scripting::access;
use larder_commands::scripting::runner::{ScriptRunner, with_runner};
use larder_engine::Engine;
use larder_engine::barrier::BarrierPass;
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{Ctx, Done, Outcome};
use larder_engine::peer_reply::{RAN, needs_ran_mark};
use larder_engine::row::{Flags, LockScope};
use larder_engine::session::Session;
use larder_request::error_reply::{BUSY, ErrorReply};
use larder_request::reply::Reply;
use larder_request::words::RequestWords;
use larder_script::Script;
use larder_script::digest::HEX_LEN;
use larder_script::static_analysis::ScriptAccess;
use larder_store::StripeSet;
use reply_sink::ScriptReply;
use script_context::{ScriptContext, ScriptLocks, ScriptStart};
pub use slots::{may_use_other_slots, may_use_undeclared_keys};
use std::rc::Rc;

/// What a queued script may access. An unknown one does not run, so it accesses nothing beyond its keys.
pub fn script_access(info: &CommandInfo, words: RequestWords<'_>, engine: &Engine) -> ScriptAccess {
    with_runner(engine, |runner| runner.find(engine, info, words))
        .map_or(ScriptAccess::DeclaredKeys, |script| script.access)
}

/// The flags of a call, which decide whether it may run now. Those of a script follow from its shebang line, if there is
/// one.
pub fn call_flags(info: &CommandInfo, words: RequestWords<'_>, engine: &Engine) -> Flags {
    if info.row.scope != LockScope::Script {
        return info.row.flags;
    }
    match with_runner(engine, |runner| runner.find(engine, info, words)) {
        Ok(script) => flags_of_script(info, &script),
        Err(_) => info.row.flags - Flags::STALE,
    }
}

fn flags_of_script(info: &CommandInfo, script: &Script) -> Flags {
    let (mut flags, header) = (info.row.flags - Flags::STALE, script.header);
    if header.is_there {
        flags.remove(Flags::MAY_REPLICATE);
        flags.set(Flags::WRITE, !header.no_writes);
        flags.set(Flags::DENYOOM, !header.no_writes && !header.allow_oom);
        flags.set(Flags::STALE, header.allow_stale);
    }
    flags
}

/// Runs a command that runs a script, with the locks that it needs. `has_lease` is as at its admission.
pub fn run(
    info: &'static CommandInfo,
    call: &Call<'_>,
    has_lease: bool,
    session: &mut Session,
    reply: &mut Reply,
    pass: &mut BarrierPass<'_>,
) -> Outcome {
    // Shown before the commands of the script.
    call.show_to_monitors(info, session);
    let outcome = catch_panic(&info.name, || {
        with_runner(call.engine, |runner| lock_and_run(runner, info, call, has_lease, session, reply, pass))
    });
    if let Some(tracking) = &mut session.tracking {
        tracking.caching = None;
    }
    outcome
}

/// Finds the script and the numbers of its keys and arguments. If both are wrong, the error is the same as in Redis.
fn find_with_counts(
    runner: &mut ScriptRunner,
    engine: &Engine,
    info: &CommandInfo,
    words: RequestWords<'_>,
) -> Result<(Rc<Script>, ArgCounts), ErrorReply> {
    let flags = info.row.flags;
    let counts = ArgCounts::read(words, flags.contains(Flags::BY_FUNCTION));
    let is_unknown =
        flags.contains(Flags::BY_FUNCTION) || flags.contains(Flags::BY_DIGEST) && words.get(1).len() != HEX_LEN;
    if let (Err(error), false) = (&counts, is_unknown) {
        return Err(error.clone());
    }
    let script = runner.find(engine, info, words)?;
    Ok((script, counts?))
}

fn lock_and_run(
    runner: &mut ScriptRunner,
    info: &'static CommandInfo,
    call: &Call<'_>,
    has_lease: bool,
    session: &mut Session,
    reply: &mut Reply,
    pass: &mut BarrierPass<'_>,
) -> Outcome {
    let (script, counts) = find_with_counts(runner, call.engine, info, call.words)?;
    let start = ScriptStart { info, is_over: call.lacks_memory(), has_lease };
    let mut needed = match script.access {
        // An argument may name the command to call.
        ScriptAccess::UnknownCommands if call.words.iter().skip(FIRST_WORD).any(access::names_exclusive_command) => {
            ScriptAccess::WholeNode
        }
        ScriptAccess::UnknownCommands => ScriptAccess::AllKeys,
        needed => needed,
    };
    let reply_start = reply.out.len();
    loop {
        let result = if needed == ScriptAccess::WholeNode {
            let result = pass.run_exclusive(|| match call.admit_again(info, None, session) {
                Ok(Readmission::Run { has_lease }) => {
                    let start = ScriptStart { has_lease, ..start };
                    run_once(runner, call, (&script, counts), ScriptLocks::Node, start, session, reply)
                }
                Ok(Readmission::Stop(done)) => Ok(Ok(done)),
                Err(error) => Ok(Err(error)),
            });
            result.unwrap_or(Ok(Err(BUSY)))
        } else {
            let mut stripes = if needed == ScriptAccess::AllKeys { StripeSet::ALL } else { StripeSet::default() };
            call.places.iter().for_each(|place| stripes.add(place.stripe()));
            match call.engine.store.lock_or_give_up(&stripes, session.db, call.context) {
                Some(mut keys) => run_once(
                    runner,
                    call,
                    (&script, counts),
                    ScriptLocks::Stripes(&mut keys, stripes),
                    start,
                    session,
                    reply,
                ),
                None => Ok(Err(BUSY)),
            }
        };
        match result {
            Ok(outcome) => return outcome,
            Err(more) => needed = more,
        }
        reply.truncate(reply_start);
    }
}

/// Runs a script once. The inner error is how it ended. The outer error is the access that it turned out to need,
/// if it has changed nothing yet and must run again.
fn run_once(
    runner: &mut ScriptRunner,
    call: &Call<'_>,
    (script, counts): (&Script, ArgCounts),
    locks: ScriptLocks<'_, '_>,
    start: ScriptStart,
    session: &mut Session,
    reply: &mut Reply,
) -> Result<Outcome, ScriptAccess> {
    let buffers = std::mem::take(&mut runner.buffers);
    let errors = ErrorCounts::new(&call.engine.stats);
    let mut script_cx = match ScriptContext::new(call, script, locks, start, session, buffers, &errors) {
        Ok(script_cx) => script_cx,
        Err(error) => return Ok(Err(error)),
    };
    let start = reply.out.len();
    let word = |index: usize| call.words.get(FIRST_WORD + index);
    let counts = larder_script::ScriptArguments { key_count: counts.keys, arg_count: counts.args, get: &word };
    let ended = match runner.interpreter() {
        Ok(interpreter) => {
            let mut sink = ScriptReply { reply, errors: &errors };
            interpreter.run(script, counts, &mut script_cx, &mut sink).map_err(ErrorReply::Bytes)
        }
        Err(error) => Err(error),
    };
    let (missing, buffers) = script_cx.finish();
    runner.buffers = buffers;
    if let Some(interpreter) = &runner.interpreter {
        call.engine.scripts.note_bytes(session.worker, interpreter.used_bytes());
        if interpreter.needs_replacement() {
            runner.interpreter = None;
        }
    }
    if let Some(more) = missing {
        return Err(more);
    }
    errors.finish(ended.as_ref().err());
    if ended.is_err() {
        reply.truncate(start);
    }
    let outcome = ended.map(|()| Done::Replied);
    Ok(if session.is_forwarder() && !session.in_transaction() { mark_as_run(outcome, reply, start) } else { outcome })
}

/// Marks the error of a forwarded script, raised or returned at `start`, if it looks like a refusal to run the script.
fn mark_as_run(outcome: Outcome, reply: &mut Reply, start: usize) -> Outcome {
    match outcome {
        Err(error) if needs_ran_mark(&[&b"-"[..], &error.wire()].concat()) => {
            Err(ErrorReply::Bytes([RAN, &error.wire()].concat()))
        }
        Ok(_) if reply.out.get(start..).is_some_and(needs_ran_mark) => {
            reply.insert_at(start + 1, |reply| reply.out.extend_from_slice(RAN));
            outcome
        }
        _ => outcome,
    }
}

/// The position of the first key, or of the first argument if there are no keys.
const FIRST_WORD: usize = 3;

/// The number of keys and of arguments in a command's words.
#[derive(Clone, Copy)]
struct ArgCounts {
    keys: usize,
    args: usize,
}

impl ArgCounts {
    fn read(words: RequestWords<'_>, is_function: bool) -> Result<ArgCounts, ErrorReply> {
        let rest = words.len() - FIRST_WORD;
        let keys = parse_i64(words.get(2)).ok_or(match is_function {
            true => ErrorReply::text("ERR Bad number of keys provided"),
            false => ErrorReply::NotInteger,
        })?;
        if keys > rest as i64 {
            return Err(ErrorReply::text("ERR Number of keys can't be greater than number of args"));
        }
        let keys = usize::try_from(keys).map_err(|_| ErrorReply::text("ERR Number of keys can't be negative"))?;
        Ok(ArgCounts { keys, args: rest - keys })
    }
}

/// Runs a script in a transaction, which already holds the locks.
pub fn eval(cx: &mut Ctx<'_>) -> Outcome {
    let engine = cx.engine;
    with_runner(engine, |runner| {
        let (script, counts) = find_with_counts(runner, engine, cx.info, cx.words)?;
        let transaction = cx.session.atomic;
        let is_over = transaction.is_some_and(|run| run.lacks_memory);
        let start = ScriptStart { info: cx.info, is_over, has_lease: transaction.is_some_and(|run| run.has_lease) };
        // Only a cluster still needs to know where the keys are.
        let places = if engine.cluster.is_on() { Call::places(cx.info, cx.words, engine) } else { Vec::new() };
        let call = Call { engine, words: cx.words, places: &places, context: cx.store.context() };
        let locks = if transaction.is_some_and(|run| run.holds_barrier) {
            ScriptLocks::Node
        } else {
            ScriptLocks::Stripes(&mut cx.store, StripeSet::default())
        };
        let result = run_once(runner, &call, (&script, counts), locks, start, cx.session, cx.reply);
        result.unwrap_or(Err(ErrorReply::text("ERR Script attempted to access a key that is not among its keys")))
    })
}

#[cfg(test)]
mod tests;
