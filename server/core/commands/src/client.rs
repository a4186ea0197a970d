//! `CLIENT`: inspects and configures the client's own connection, and manages those of others.

mod filter;
pub mod kill;
pub mod list;
pub mod tracking;

use super::help::HELP;
use super::*;
use larder_base::number::parse_i64;
use larder_config::{Durability, NamedVariants};
use larder_engine::clients::UnblockReason;
use larder_engine::session::ReplyMode;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

pub const COMMANDS: &[Command] = &[CLIENT];

pub const CLIENT: Command = Command {
    name: "CLIENT",
    summary: "Manages client connections.",
    complexity: "Depends on the sub-command.",
    since: "2.4.0",
    group: CommandGroup::Connection,
    subcommands: &[
        tracking::CACHING,
        CAPA,
        GETNAME,
        tracking::GETREDIR,
        Command {
            group: CommandGroup::Connection,
            flags: HELP.flags.union(Flags::IGNORES_PAUSE).union(Flags::KEEPS_CACHING),
            ..HELP
        },
        ID,
        list::INFO,
        kill::KILL,
        list::LIST,
        NO_EVICT,
        DURABILITY,
        MAINT_NOTIFICATIONS,
        NO_TOUCH,
        PAUSE,
        REPLY,
        SETINFO,
        SETNAME,
        tracking::TRACKING,
        tracking::TRACKINGINFO,
        UNBLOCK,
        UNPAUSE,
    ],
    ..COMMAND
};

/// What subcommands about the client's own connection have in common.
const OWN_CONNECTION: Command = Command {
    group: CommandGroup::Connection,
    flags: Flags::NOSCRIPT
        .union(Flags::LOADING)
        .union(Flags::STALE)
        .union(Flags::IGNORES_PAUSE)
        .union(Flags::KEEPS_CACHING),
    ..COMMAND
};

/// What subcommands about other connections have in common.
const OTHER_CONNECTIONS: Command = Command { flags: OWN_CONNECTION.flags.union(Flags::ADMIN), ..OWN_CONNECTION };

const ON_OFF: &[Arg] = &[token("on", "ON"), token("off", "OFF")];

/// Parses `ON` or `OFF`.
fn on_or_off(args: &mut Args<'_>) -> Result<bool, ErrorReply> {
    if args.take("ON") {
        Ok(true)
    } else if args.take("OFF") {
        Ok(false)
    } else {
        Err(ErrorReply::Syntax)
    }
}

const CAPA: Command = Command {
    name: "CAPA",
    run: capa,
    summary: "Declares what the client can handle. With REDIRECT, a read-only replica outside of a cluster redirects \
              it to the primary.",
    // From Valkey.
    since: "8.0.0",
    args: &[text("capability").many()],
    flags: OWN_CONNECTION.flags.union(Flags::CHANGES_CONNECTION).union(Flags::PASSES_LONG_RUN),
    ..OWN_CONNECTION
};

fn capa(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    // Other words are ignored, so that a client can declare capabilities that only later servers know.
    if args.rest().any(|word| word.eq_ignore_ascii_case(b"redirect")) {
        cx.session.client.follows_redirects.store(true, Relaxed);
    }
    cx.reply.ok();
    REPLIED
}

pub const GETNAME: Command = Command {
    name: "GETNAME",
    run: getname,
    summary: "Returns the name of the connection.",
    since: "2.6.9",
    ..OWN_CONNECTION
};

fn getname(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    match cx.session.client.names().name {
        name if name.is_empty() => cx.reply.null(),
        name => cx.reply.bulk(&name),
    }
    REPLIED
}

pub const ID: Command =
    Command { name: "ID", run: id, summary: "Returns the id of the connection.", since: "5.0.0", ..OWN_CONNECTION };

fn id(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.reply.int(cx.session.client.id as i64);
    REPLIED
}

pub const NO_EVICT: Command = Command {
    name: "NO-EVICT",
    run: no_evict,
    summary: "Sets whether the connection is exempt from being closed when clients use too much memory.",
    since: "7.0.0",
    args: &[one_of("enabled", ON_OFF)],
    flags: OTHER_CONNECTIONS.flags.union(Flags::CHANGES_CONNECTION),
    ..OTHER_CONNECTIONS
};

fn no_evict(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    switch(cx, args, |client| &client.no_evict)
}

const DURABILITY: Command = Command {
    name: "DURABILITY",
    run: durability,
    summary: "Sets or returns the durability of the connection: which nodes must have its writes, and at quorum also \
              what it reads, before a reply.",
    since: "7.2.0",
    args: &[one_of(
        "durability",
        &[token("async", "ASYNC"), token("replica", "REPLICA"), token("quorum", "QUORUM"), token("default", "DEFAULT")],
    )
    .optional()],
    scope: LockScope::Exclusive,
    flags: OWN_CONNECTION.flags.union(Flags::CHANGES_CONNECTION),
    ..OWN_CONNECTION
};

fn durability(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.is_empty() {
        let durability = cx.session.durability(cx.engine);
        cx.reply.bulk(durability.name().as_bytes());
        return REPLIED;
    }
    let word = args.word()?;
    args.expect_end()?;
    cx.session.durable.chosen = if word.eq_ignore_ascii_case(b"default") {
        None
    } else {
        let is_name = |name: &&str| word.eq_ignore_ascii_case(name.as_bytes());
        let place = Durability::NAMES.iter().position(is_name).ok_or_else(|| {
            error_quoting(b"ERR Unknown durability '", word, b"', try async, replica, quorum or default")
        })?;
        Some(Durability::ALL[place])
    };
    if cx.session.durable.chosen.is_some_and(|durability| durability != Durability::Async) {
        cx.engine.replication.enable_durability(&cx.engine.store);
    }
    cx.session.durable.checked_write_offset = cx.session.client.last_write_offset.load(Relaxed);
    cx.reply.ok();
    REPLIED
}

const MAINT_NOTIFICATIONS: Command = Command {
    name: "MAINT_NOTIFICATIONS",
    run: maint_notifications,
    summary: "Turns notifications about moving slots and new primaries on or off. Needs RESP3.",
    since: "8.0.0",
    args: &[one_of("enabled", ON_OFF), text("type").after("MOVING-ENDPOINT-TYPE").optional()],
    flags: OWN_CONNECTION
        .flags
        .union(Flags::CHANGES_CONNECTION)
        .union(Flags::SKIP_ACL_LOG)
        .union(Flags::PASSES_LONG_RUN),
    ..OWN_CONNECTION
};

/// The kinds of address that a client may request for `MOVING` notifications. These never name one.
const ENDPOINT_TYPES: [&str; 5] = ["internal-ip", "internal-fqdn", "external-ip", "external-fqdn", "none"];

fn maint_notifications(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let is_on = on_or_off(args)?;
    let mut wants_address = false;
    if args.take("MOVING-ENDPOINT-TYPE") {
        let word = args.word()?;
        wants_address = !word.eq_ignore_ascii_case(b"none");
        if !ENDPOINT_TYPES.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes())) {
            return Err(ErrorReply::owned(format!(
                "ERR moving-endpoint-type must be one of {}",
                ENDPOINT_TYPES.join(", ")
            )));
        }
    }
    args.expect_end()?;
    let client = &cx.session.client;
    if is_on && client.protocol.load(Relaxed) != 3 {
        return Err(ErrorReply::text("ERR CLIENT MAINT_NOTIFICATIONS needs RESP3: send HELLO 3 first"));
    }
    client.maintenance.store(is_on, Relaxed);
    client.wants_moving_address.store(wants_address, Relaxed);
    cx.reply.ok();
    REPLIED
}

const NO_TOUCH: Command = Command {
    name: "NO-TOUCH",
    run: no_touch,
    summary: "Sets whether reads of the connection count as accesses for eviction.",
    since: "7.2.0",
    args: &[one_of("enabled", ON_OFF)],
    flags: OWN_CONNECTION.flags.union(Flags::CHANGES_CONNECTION),
    ..OWN_CONNECTION
};

fn no_touch(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    switch(cx, args, |client| &client.no_touch)
}

fn switch(
    cx: &mut Ctx<'_>,
    args: &mut Args<'_>,
    flag: impl FnOnce(&larder_engine::clients::Client) -> &AtomicBool,
) -> Outcome {
    let on = on_or_off(args)?;
    flag(&cx.session.client).store(on, Relaxed);
    cx.reply.ok();
    REPLIED
}

const PAUSE: Command = Command {
    name: "PAUSE",
    reach: Some(Reach::AllNodes(ReplyMerge::AllOk)),
    run: pause,
    summary: "Pauses all commands, or only those that may write, on all connections for a given time.",
    since: "3.0.0",
    args: &[int("timeout"), one_of("mode", &[token("write", "WRITE"), token("all", "ALL")]).optional().since("6.2.0")],
    flags: OTHER_CONNECTIONS.flags.difference(Flags::IGNORES_PAUSE),
    // After the reply, no other worker may still run a command that the pause covers.
    scope: LockScope::Exclusive,
    ..OTHER_CONNECTIONS
};

fn pause(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let timeout = args.word()?;
    let writes_only = match args.len() {
        0 => false,
        1 => pause_mode(args)?,
        _ => return Err(too_many(args)),
    };
    cx.engine.clients.pause(end_of_pause(timeout, cx.engine.clock.steady_ms())?, writes_only);
    cx.reply.ok();
    REPLIED
}

/// Parses the mode. Returns whether only writes are paused.
fn pause_mode(args: &mut Args<'_>) -> Result<bool, ErrorReply> {
    if args.take("WRITE") {
        Ok(true)
    } else if args.take("ALL") {
        Ok(false)
    } else {
        Err(ErrorReply::text("ERR CLIENT PAUSE mode must be WRITE or ALL"))
    }
}

/// The end of a pause that starts now.
fn end_of_pause(timeout: &[u8], now_ms: u64) -> Result<u64, ErrorReply> {
    let timeout = parse_i64(timeout).ok_or(ErrorReply::text("ERR timeout is not an integer or out of range"))?;
    let timeout = u64::try_from(timeout).map_err(|_| ErrorReply::text("ERR timeout is negative"))?;
    let end = timeout.saturating_add(now_ms);
    if end > i64::MAX as u64 { Err(ErrorReply::OutOfRange("timeout")) } else { Ok(end) }
}

/// The error of Redis for a subcommand with too many arguments.
fn too_many(args: &Args<'_>) -> ErrorReply {
    ErrorReply::subcommand_syntax("CLIENT", args.words().get(1))
}

pub const REPLY: Command = Command {
    name: "REPLY",
    run: reply,
    summary: "Turns replies to the connection on or off.",
    since: "3.2.0",
    args: &[one_of("action", &[token("on", "ON"), token("off", "OFF"), token("skip", "SKIP")])],
    flags: OWN_CONNECTION.flags.union(Flags::CHANGES_CONNECTION),
    ..OWN_CONNECTION
};

fn reply(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.take("ON") {
        cx.session.replies = ReplyMode::On;
        cx.reply.ok();
    } else if args.take("OFF") {
        cx.session.replies = ReplyMode::Off;
    } else if args.take("SKIP") {
        if cx.session.replies != ReplyMode::Off {
            cx.session.replies = ReplyMode::SkipNext;
        }
    } else {
        return Err(ErrorReply::Syntax);
    }
    REPLIED
}

pub const SETINFO: Command = Command {
    name: "SETINFO",
    run: setinfo,
    summary: "Sets the name or the version of the client library.",
    since: "7.2.0",
    args: &[one_of("attr", &[text("libname").after("LIB-NAME"), text("libver").after("LIB-VER")])],
    flags: OWN_CONNECTION.flags.union(Flags::CHANGES_CONNECTION).union(Flags::PASSES_LONG_RUN),
    ..OWN_CONNECTION
};

fn setinfo(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let option = args.word()?;
    let value = args.word()?;
    let is_name = option.eq_ignore_ascii_case(b"LIB-NAME");
    if !is_name && !option.eq_ignore_ascii_case(b"LIB-VER") {
        return Err(error_quoting(b"ERR Unrecognized option '", option, b"'"));
    }
    if !is_printable(value) {
        return Err(error_quoting(b"ERR ", option, b" cannot contain spaces, newlines or special characters."));
    }
    cx.session.client.change_names(|names| {
        let place = if is_name { &mut names.library } else { &mut names.library_version };
        *place = value.to_vec();
    });
    cx.reply.ok();
    REPLIED
}

/// An error text that quotes an argument.
fn error_quoting(before: &[u8], sent: &[u8], behind: &[u8]) -> ErrorReply {
    ErrorReply::Bytes([before, sent, behind].concat())
}

/// Whether a text fits into the output of `CLIENT LIST`: printable ASCII without spaces.
fn is_printable(text: &[u8]) -> bool {
    text.iter().all(|byte| byte.is_ascii_graphic())
}

/// Validates the name of a connection.
pub fn checked_name(name: &[u8]) -> Result<&[u8], ErrorReply> {
    if is_printable(name) {
        return Ok(name);
    }
    Err(ErrorReply::text("ERR Client names cannot contain spaces, newlines or special characters."))
}

pub const SETNAME: Command = Command {
    name: "SETNAME",
    run: setname,
    summary: "Sets the name of the connection. An empty name removes it.",
    since: "2.6.9",
    args: &[text("connection-name")],
    flags: OWN_CONNECTION.flags.union(Flags::CHANGES_CONNECTION).union(Flags::PASSES_LONG_RUN),
    ..OWN_CONNECTION
};

fn setname(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let name = checked_name(args.word()?)?;
    cx.session.client.change_names(|names| names.name = name.to_vec());
    cx.reply.ok();
    REPLIED
}

const UNBLOCK: Command = Command {
    name: "UNBLOCK",
    run: unblock,
    summary: "Unblocks a client that is waiting in a blocking command.",
    complexity: "O(log N) for N connections",
    since: "5.0.0",
    args: &[
        int("client-id"),
        one_of("unblock-type", &[token("timeout", "TIMEOUT"), token("error", "ERROR")]).optional(),
    ],
    ..OTHER_CONNECTIONS
};

fn unblock(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let id = args.word()?;
    let how = match args.len() {
        0 => UnblockReason::TimedOut,
        1 => unblock_type(args)?,
        _ => return Err(too_many(args)),
    };
    let id = parse_i64(id).ok_or(ErrorReply::NotInteger)?;
    let client = u64::try_from(id).ok().and_then(|id| cx.engine.clients.get(id));
    cx.reply.int(i64::from(client.is_some_and(|client| client.unblock(how))));
    REPLIED
}

fn unblock_type(args: &mut Args<'_>) -> Result<UnblockReason, ErrorReply> {
    if args.take("TIMEOUT") {
        Ok(UnblockReason::TimedOut)
    } else if args.take("ERROR") {
        Ok(UnblockReason::Refused)
    } else {
        Err(ErrorReply::text("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"))
    }
}

const UNPAUSE: Command = Command {
    name: "UNPAUSE",
    reach: Some(Reach::AllNodes(ReplyMerge::AllOk)),
    run: unpause,
    summary: "Resumes commands after CLIENT PAUSE.",
    complexity: "O(N) for N connections",
    since: "6.2.0",
    ..OTHER_CONNECTIONS
};

fn unpause(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.engine.clients.unpause();
    cx.reply.ok();
    REPLIED
}

#[cfg(test)]
mod tests;
