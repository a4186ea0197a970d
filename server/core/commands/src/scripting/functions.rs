//! `FCALL`, and the `FUNCTION` commands.

use super::{EVAL, EVAL_RO, SCRIPTING, kill_running};
use crate::help::HELP;
use larder_base::glob;
use larder_engine::context::{Ctx, Outcome, REPLIED};
use larder_engine::functions::{Libraries, RestorePolicy, Stamps, library_name, read_dump, read_stamped};
use larder_engine::row::{
    Command, CommandGroup, Flags, KeyAccess, LockScope, Reach, ReplyMerge, int, key, one_of, pattern, text, token,
};
use larder_engine::scripts::ScriptKind;
use larder_engine::session::{ForwardedClients, SessionKind};
use larder_operations::recording::Replicate;
use larder_request::error_reply::ErrorReply;
use larder_request::words::Args;
use larder_script::library::{Library, LibraryFunction};

pub const FCALL: Command = Command {
    name: "FCALL",
    summary: "Calls a function of a library.",
    complexity: "Depends on the function that is executed.",
    since: "7.0.0",
    args: &[
        text("function"),
        int("numkeys"),
        key("key", KeyAccess::Update).optional().many(),
        text("arg").optional().many(),
    ],
    flags: EVAL.flags.union(Flags::BY_FUNCTION),
    ..EVAL
};

pub const FCALL_RO: Command = Command {
    name: "FCALL_RO",
    summary: "Calls a read-only function of a library.",
    complexity: "Depends on the function that is executed.",
    since: "7.0.0",
    args: &[
        text("function"),
        int("numkeys"),
        key("key", KeyAccess::Read).optional().many(),
        text("arg").optional().many(),
    ],
    flags: EVAL_RO.flags.union(Flags::BY_FUNCTION),
    ..EVAL_RO
};

const ROW: Command = Command { since: "7.0.0", flags: Flags::NOSCRIPT, ..SCRIPTING };

/// The commands that change libraries. All shards of a cluster run them.
const CHANGES: Command = Command {
    flags: Flags::WRITE.union(Flags::NOSCRIPT),
    tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
    scope: LockScope::Exclusive,
    ..ROW
};

pub const FUNCTION: Command = Command {
    name: "FUNCTION",
    reach: Some(Reach::ThisNode),
    summary: "Manages function libraries.",
    complexity: "Depends on subcommand.",
    since: "7.0.0",
    subcommands: &[
        Command {
            name: "DELETE",
            run: delete,
            summary: "Deletes a library and its functions.",
            args: &[text("library-name")],
            ..CHANGES
        },
        Command {
            name: "DUMP",
            run: dump,
            summary: "Returns all libraries in a form that FUNCTION RESTORE reads.",
            complexity: "O(N) where N is the number of functions",
            ..ROW
        },
        Command {
            name: "FLUSH",
            run: flush,
            summary: "Deletes all libraries.",
            complexity: "O(N) where N is the number of functions deleted",
            args: &[one_of("flush-type", &[token("async", "ASYNC"), token("sync", "SYNC")]).optional()],
            ..CHANGES
        },
        Command { group: CommandGroup::Scripting, since: "7.0.0", ..HELP },
        Command {
            name: "KILL",
            reach: Some(Reach::AllNodes(ReplyMerge::AnyOk)),
            run: kill,
            summary: "Kills the function that has run for the longest time, unless it has written data.",
            flags: Flags::NOSCRIPT.union(Flags::ALLOW_BUSY).union(Flags::PASSES_LONG_RUN),
            tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
            ..ROW
        },
        Command {
            name: "LIST",
            run: list,
            summary: "Returns the libraries with their functions.",
            complexity: "O(N) where N is the number of functions",
            args: &[
                pattern("library-name-pattern").after("LIBRARYNAME").optional(),
                token("withcode", "WITHCODE").optional(),
            ],
            tips: &["nondeterministic_output_order"],
            ..ROW
        },
        Command {
            name: "LOAD",
            run: load,
            summary: "Loads a library.",
            complexity: "O(1) (considering compilation time is redundant)",
            args: &[token("replace", "REPLACE").optional(), text("function-code")],
            flags: CHANGES.flags.union(Flags::DENYOOM),
            ..CHANGES
        },
        Command {
            name: "RESTORE",
            run: restore,
            summary: "Loads the libraries of a FUNCTION DUMP.",
            complexity: "O(N) where N is the number of functions on the payload",
            args: &[
                text("serialized-value"),
                one_of("policy", &[token("flush", "FLUSH"), token("append", "APPEND"), token("replace", "REPLACE")])
                    .optional(),
            ],
            flags: CHANGES.flags.union(Flags::DENYOOM),
            ..CHANGES
        },
        Command {
            name: "STATS",
            run: stats,
            summary: "Returns the running function, and the number of libraries and functions.",
            flags: Flags::NOSCRIPT.union(Flags::ALLOW_BUSY),
            tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
            ..ROW
        },
    ],
    ..SCRIPTING
};

/// The name of the only engine, as Redis writes it.
const ENGINE: &str = "LUA";

/// Lets each primary of a cluster confirm a change once. The first one relays it to the others, but a cluster client
/// also sends it to each of them. `changes` are the codes that it loads, or the name that it deletes. `in_effect` returns
/// the result of a change that has already been made.
fn once_per_primary<T>(
    cx: &Ctx<'_>,
    changes: &[impl AsRef<[u8]>],
    result: Result<T, ErrorReply>,
    in_effect: impl FnOnce() -> Option<T>,
) -> Result<T, ErrorReply> {
    let is_relayed = match cx.session.kind {
        SessionKind::Forwarder(ForwardedClients { node: Some(node), .. }) if cx.session.atomic.is_none() => {
            let view = cx.engine.cluster.view();
            // A primary that waits for its first slots may lack libraries, so it leaves the verdict to the others.
            let has_slots = view.shard.is_some_and(|shard| view.topology.has_slots(shard));
            node != view.me && view.topology.is_primary(node) || !has_slots
        }
        _ => false,
    };
    let functions = &cx.engine.functions;
    let error = match result {
        Ok(done) => {
            for change in changes {
                functions.set_relayed(change.as_ref(), is_relayed);
            }
            return Ok(done);
        }
        Err(error) => error,
    };
    // Cluster clients send no transactions through other nodes.
    let is_of_plain_client = cx.session.is_forwarder() && cx.session.in_transaction();
    let was_relayed =
        || !is_of_plain_client && changes.iter().all(|change| functions.set_relayed(change.as_ref(), false));
    match in_effect() {
        Some(done) if is_relayed || cx.session.is_primary() || was_relayed() => Ok(done),
        _ => Err(error),
    }
}

/// Stamps the libraries that a client has changed. Replicas and other primaries bring their stamps along.
fn stamp_changes(cx: &Ctx<'_>, names: &[impl AsRef<[u8]>], is_conditional: bool) {
    if !cx.engine.cluster.is_on() || cx.session.is_primary() || cx.session.kind == SessionKind::SlotImport {
        return;
    }
    for name in names {
        cx.engine.functions.stamp_change(name.as_ref(), is_conditional, cx.now_ms());
    }
    cx.replicate_as_is();
    replicate_stamps(cx);
}

fn replicate_stamps(cx: &Ctx<'_>) {
    cx.replicate_addition(&[b"REPLCONF", b"CAPA", &cx.engine.functions.stamps().to_record()]);
}

fn names_of(libraries: &Libraries) -> Vec<Box<[u8]>> {
    libraries.iter().map(|library| library.name.clone()).collect()
}

fn load(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let mut replaces = false;
    while args.len() > 1 {
        let option = args.word()?;
        if !option.eq_ignore_ascii_case(b"replace") {
            return Err(ErrorReply::Bytes([b"ERR Unknown option given: ", option].concat()));
        }
        replaces = true;
    }
    let code = args.word()?;
    if cx.session.is_primary() {
        cx.engine.functions.keep(code);
        cx.reply.ok();
        return REPLIED;
    }
    let functions = &cx.engine.functions;
    let loaded = functions.load(code, replaces);
    let library = once_per_primary(cx, &[code], loaded, || functions.libraries().with_code(code))?;
    stamp_changes(cx, &[&library.name], !replaces);
    cx.reply.bulk(&library.name);
    REPLIED
}

fn delete(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let name = args.word()?;
    let deleted = cx.engine.functions.delete(name).then_some(()).ok_or(ErrorReply::text("ERR Library not found"));
    once_per_primary(cx, &[name], deleted, || Some(()))?;
    stamp_changes(cx, &[name], false);
    cx.reply.ok();
    REPLIED
}

fn flush(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.len() > 1 {
        return Err(ErrorReply::subcommand_syntax("FUNCTION", args.words().get(1)));
    }
    if !args.is_empty() && !args.take("SYNC") && !args.take("ASYNC") {
        return Err(ErrorReply::text("ERR FUNCTION FLUSH only supports SYNC|ASYNC option"));
    }
    let names = names_of(&cx.engine.functions.libraries());
    cx.engine.functions.clear();
    stamp_changes(cx, &names, false);
    cx.reply.ok();
    REPLIED
}

fn dump(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    if cx.session.kind == SessionKind::SlotImport {
        // Another primary asks, which needs the stamps for a merge.
        cx.reply.array(2);
        cx.reply.bulk(&cx.engine.functions.stamps().to_record());
    }
    cx.reply.bulk(&cx.engine.functions.libraries().dump());
    REPLIED
}

fn restore(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.len() > 2 {
        return Err(ErrorReply::subcommand_syntax("FUNCTION", args.words().get(1)));
    }
    let payload = args.word()?;
    if cx.session.kind == SessionKind::SlotImport
        && let Some(stamps) = args.peek().and_then(Stamps::from_record)
    {
        return merge(cx, payload, stamps);
    }
    let policy = if args.is_empty() || args.take("APPEND") {
        RestorePolicy::Append
    } else if args.take("REPLACE") {
        RestorePolicy::Replace
    } else if args.take("FLUSH") {
        RestorePolicy::Flush
    } else {
        return Err(ErrorReply::text(
            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
        ));
    };
    let functions = &cx.engine.functions;
    if cx.session.is_primary() {
        functions.keep_restored(payload, policy)?;
        cx.reply.ok();
        return REPLIED;
    }
    let codes = read_dump(payload)?;
    let mut names = if policy == RestorePolicy::Flush { names_of(&functions.libraries()) } else { Vec::new() };
    names.extend(codes.iter().map(|code| library_name(code)));
    let are_loaded = || codes.iter().all(|code| functions.libraries().with_code(code).is_some());
    let in_effect = || (policy == RestorePolicy::Append && are_loaded()).then_some(());
    once_per_primary(cx, &codes, functions.restore(payload, policy), in_effect)?;
    stamp_changes(cx, &names, policy == RestorePolicy::Append);
    cx.reply.ok();
    REPLIED
}

/// `FUNCTION RESTORE` from another primary, which has stamps in place of a policy. Replicas get the result.
fn merge(cx: &mut Ctx<'_>, payload: &[u8], stamps: Stamps) -> Outcome {
    let functions = &cx.engine.functions;
    if functions.merge(&read_stamped(payload, stamps)?) {
        cx.replicate(&[b"FUNCTION", b"RESTORE", &functions.libraries().dump(), b"FLUSH"]);
        replicate_stamps(cx);
    } else {
        cx.replicate_nothing();
    }
    cx.reply.ok();
    REPLIED
}

fn kill(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    kill_running(cx, ScriptKind::Function)
}

fn list(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (mut pattern, mut with_code) = (None, false);
    while !args.is_empty() {
        if !with_code && args.take("WITHCODE") {
            with_code = true;
        } else if pattern.is_none() && args.take("LIBRARYNAME") {
            if args.is_empty() {
                return Err(ErrorReply::text("ERR library name argument was not given"));
            }
            pattern = Some(args.word()?);
        } else {
            return Err(ErrorReply::Bytes([b"ERR Unknown argument ", args.word()?].concat()));
        }
    }
    let libraries = cx.engine.functions.libraries();
    let is_wanted =
        |library: &&std::sync::Arc<Library>| pattern.is_none_or(|pattern| glob::matches(pattern, &library.name, true));
    let wanted: Vec<_> = libraries.iter().filter(is_wanted).collect();
    cx.reply.array(wanted.len());
    for library in wanted {
        cx.reply.map(if with_code { 4 } else { 3 });
        cx.reply.text("library_name");
        cx.reply.bulk(&library.name);
        cx.reply.text("engine");
        cx.reply.text(ENGINE);
        cx.reply.text("functions");
        cx.reply.array(library.functions.len());
        library.functions.iter().for_each(|function| show_function(cx, function));
        if with_code {
            cx.reply.text("library_code");
            cx.reply.bulk(&library.code);
        }
    }
    REPLIED
}

fn show_function(cx: &mut Ctx<'_>, function: &LibraryFunction) {
    cx.reply.map(3);
    cx.reply.text("name");
    cx.reply.bulk(&function.name);
    cx.reply.text("description");
    match &function.description {
        Some(description) => cx.reply.bulk(description),
        None => cx.reply.null(),
    }
    cx.reply.text("flags");
    let flags: Vec<&str> = function.header.flags().collect();
    cx.reply.set(flags.len());
    flags.iter().for_each(|flag| cx.reply.simple(flag));
}

fn stats(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.reply.map(2);
    cx.reply.text("running_script");
    match cx.engine.scripts.running_function() {
        Some(running) => {
            cx.reply.map(3);
            cx.reply.text("name");
            cx.reply.bulk(&running.name);
            cx.reply.text("command");
            cx.reply.array(running.command.len());
            running.command.iter().for_each(|word| cx.reply.bulk(word));
            cx.reply.text("duration_ms");
            cx.reply.int(running.began.elapsed().as_millis() as i64);
        }
        None => cx.reply.null(),
    }
    let libraries = cx.engine.functions.libraries();
    cx.reply.text("engines");
    cx.reply.map(1);
    cx.reply.text(ENGINE);
    cx.reply.map(2);
    cx.reply.text("libraries_count");
    cx.reply.count(libraries.iter().len());
    cx.reply.text("functions_count");
    cx.reply.count(libraries.function_count());
    REPLIED
}
