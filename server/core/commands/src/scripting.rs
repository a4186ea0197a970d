//! The commands for scripts. `pipeline::scripting` runs the scripts themselves.

pub mod access;
mod functions;
pub mod runner;

use crate::help::HELP;
use larder_engine::context::{Ctx, Outcome, REPLIED};
use larder_engine::peer_reply::encode_request;
use larder_engine::row::{
    COMMAND, Command, CommandGroup, FanOut, Flags, KeyAccess, LockScope, Reach, ReplyMerge, int, key, one_of, text,
    token,
};
use larder_engine::scripts::{KillOutcome, ScriptKind};
use larder_request::error_reply::{BUSY, BUSY_WITH_FUNCTION, ErrorReply};
use larder_request::key_spec::KeySpec;
use larder_request::words::Args;
use larder_script::digest::ScriptDigest;
use runner::with_runner;

pub const COMMANDS: &[Command] =
    &[EVAL, EVALSHA, EVALSHA_RO, EVAL_RO, functions::FCALL, functions::FCALL_RO, functions::FUNCTION, SCRIPT];

const SCRIPTING: Command = Command { group: CommandGroup::Scripting, since: "2.6.0", ..COMMAND };

/// The flags of all commands that run a script.
const RUNS: Flags = Flags::NOSCRIPT
    .union(Flags::STALE)
    .union(Flags::SKIP_MONITOR)
    .union(Flags::NO_MANDATORY_KEYS)
    .union(Flags::MOVABLEKEYS)
    .union(Flags::CHECKS_PERMISSIONS);

const EVAL: Command = Command {
    name: "EVAL",
    run: run_by_pipeline,
    summary: "Runs a script.",
    complexity: "Depends on the script that is executed.",
    args: &[
        text("script"),
        int("numkeys"),
        key("key", KeyAccess::Update).optional().many(),
        text("arg").optional().many(),
    ],
    specs: &[KeySpec::counted_at(2, &["RW", "access", "update"])],
    flags: RUNS.union(Flags::MAY_REPLICATE).union(Flags::RUNS_COMMANDS),
    scope: LockScope::Script,
    ..SCRIPTING
};

const EVALSHA: Command = Command {
    name: "EVALSHA",
    summary: "Runs a cached script, given by the SHA-1 digest of its text.",
    args: &[
        text("sha1"),
        int("numkeys"),
        key("key", KeyAccess::Update).optional().many(),
        text("arg").optional().many(),
    ],
    flags: EVAL.flags.union(Flags::BY_DIGEST),
    ..EVAL
};

const EVAL_RO: Command = Command {
    name: "EVAL_RO",
    summary: "Runs a read-only script.",
    since: "7.0.0",
    args: &[
        text("script"),
        int("numkeys"),
        key("key", KeyAccess::Read).optional().many(),
        text("arg").optional().many(),
    ],
    specs: &[KeySpec::counted_at(2, &["RO", "access"])],
    flags: RUNS.union(Flags::READONLY),
    ..EVAL
};

const EVALSHA_RO: Command = Command {
    name: "EVALSHA_RO",
    summary: "Runs a cached read-only script, given by the SHA-1 digest of its text.",
    args: &[text("sha1"), int("numkeys"), key("key", KeyAccess::Read).optional().many(), text("arg").optional().many()],
    flags: EVAL_RO.flags.union(Flags::BY_DIGEST),
    ..EVAL_RO
};

const SCRIPT: Command = Command {
    name: "SCRIPT",
    reach: Some(Reach::ThisNode),
    summary: "Manages cached scripts.",
    complexity: "Depends on subcommand.",
    subcommands: &[
        Command {
            name: "DEBUG",
            run: debug,
            summary: "Sets the debug mode of scripts. Larder only supports NO.",
            since: "3.2.0",
            args: &[one_of("mode", &[token("yes", "YES"), token("sync", "SYNC"), token("no", "NO")])],
            flags: Flags::NOSCRIPT.union(Flags::CHANGES_CONNECTION),
            ..SCRIPTING
        },
        Command {
            name: "EXISTS",
            run: exists,
            summary: "Returns which of the given scripts are cached.",
            complexity: "O(N) with N being the number of scripts to check.",
            args: &[text("sha1").many()],
            flags: Flags::NOSCRIPT,
            tips: &["request_policy:all_shards", "response_policy:agg_logical_and"],
            fan_out: Some(FanOut::AllShards(ReplyMerge::Min)),
            ..SCRIPTING
        },
        Command {
            name: "FLUSH",
            reach: Some(Reach::AllShards),
            run: flush,
            summary: "Removes all cached scripts.",
            complexity: "O(N) with N being the number of scripts.",
            args: &[one_of("flush-type", &[token("async", "ASYNC"), token("sync", "SYNC")]).optional().since("6.2.0")],
            flags: Flags::NOSCRIPT,
            tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
            ..SCRIPTING
        },
        Command { group: CommandGroup::Scripting, ..HELP },
        Command {
            name: "KILL",
            reach: Some(Reach::AllNodes(ReplyMerge::AnyOk)),
            run: kill,
            summary: "Kills the script that has run for the longest time, unless it has written data.",
            flags: Flags::NOSCRIPT.union(Flags::ALLOW_BUSY).union(Flags::PASSES_LONG_RUN),
            tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
            ..SCRIPTING
        },
        Command {
            name: "LOAD",
            reach: Some(Reach::AllShards),
            run: load,
            summary: "Caches a script, so that EVALSHA can run it.",
            complexity: "O(N) with N being the length in bytes of the script body.",
            args: &[text("script")],
            flags: Flags::NOSCRIPT.union(Flags::STALE),
            tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
            ..SCRIPTING
        },
    ],
    ..SCRIPTING
};

/// Never called. The pipeline runs commands with [`LockScope::Script`] itself, since it manages their locks.
fn run_by_pipeline(_: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    Err(ErrorReply::Internal)
}

fn load(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let text = args.word()?;
    let digest = ScriptDigest::of(text);
    let engine = cx.engine;
    with_runner(engine, |runner| match engine.scripts.find(digest) {
        Some(script) => {
            engine.scripts.keep(script, false);
            Ok(())
        }
        None => runner.read(engine, text, digest, false).map(|_| ()),
    })?;
    // So the script can be called by its digest on any node, also after a failover.
    repeat_on_other_nodes(cx);
    cx.reply.bulk(&digest.hex());
    REPLIED
}

/// Runs the command on the other nodes of a cluster, too. One that misses it replies `NOSCRIPT` later, as after a restart.
fn repeat_on_other_nodes(cx: &mut Ctx<'_>) {
    if cx.engine.cluster.is_on() && cx.session.is_first_hop() {
        cx.session.announce_to_all(cx.engine, encode_request(cx.words.iter()), cx.reply);
    }
}

fn exists(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let digests = args.rest();
    cx.reply.array(digests.len());
    for digest in digests {
        let is_known = ScriptDigest::parse(digest).is_some_and(|digest| cx.engine.scripts.find(digest).is_some());
        cx.reply.int(i64::from(is_known));
    }
    REPLIED
}

fn flush(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if !args.is_empty() && !args.take("SYNC") && !args.take("ASYNC") || !args.is_empty() {
        return Err(ErrorReply::text("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
    }
    cx.engine.scripts.flush();
    if !cx.session.sees_redis_cluster(cx.engine) {
        repeat_on_other_nodes(cx);
    }
    cx.reply.ok();
    REPLIED
}

fn kill(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    kill_running(cx, ScriptKind::Eval)
}

fn kill_running(cx: &mut Ctx<'_>, kind: ScriptKind) -> Outcome {
    match cx.engine.scripts.kill(cx.engine.clock.now_ms(), kind, cx.engine.barrier.is_busy()) {
        KillOutcome::Done => {
            cx.reply.ok();
            REPLIED
        }
        KillOutcome::Nothing => Err(ErrorReply::text("NOTBUSY No scripts in execution right now.")),
        KillOutcome::OtherKind => Err(if kind == ScriptKind::Eval { BUSY_WITH_FUNCTION } else { BUSY }),
        KillOutcome::Refused => Err(ErrorReply::text(
            "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the script \
             termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.",
        )),
    }
}

fn debug(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.take("NO") {
        cx.reply.ok();
        return REPLIED;
    }
    if args.take("YES") || args.take("SYNC") {
        return Err(ErrorReply::text("ERR Larder does not support script debugging"));
    }
    Err(ErrorReply::text("ERR Use SCRIPT DEBUG YES/SYNC/NO"))
}
