//! `CACHE.WARM`: the list of the hottest keys, and the progress of loading it after a start (`operations/warm`).

use super::*;
use larder_engine::context::{Done, Wait};
use larder_engine::session::Pending;
use larder_engine::warm::PINNED_MAX;
use larder_operations::warm;
use std::collections::HashSet;

pub const WARM: Command = Command {
    name: "CACHE.WARM",
    reach: Some(Reach::ThisNode),
    summary: "Manages the list of the hottest keys, which a node loads when it starts.",
    complexity: "Depends on subcommand.",
    subcommands: &[
        Command { run: |cx, args| (HELP.run)(cx, args), group: CommandGroup::Cache, since: CACHE.since, ..HELP },
        Command {
            name: "KEYS",
            run: keys,
            summary: "Puts keys first in the list of the hottest keys, so that they are loaded first after a start. It takes the first 10,000 different keys, and returns how many of those exist.",
            complexity: "O(N) for N keys",
            args: &[key("key", KeyAccess::Read).many()],
            flags: Flags::READONLY,
            ..CACHE
        },
        Command {
            name: "NOW",
            run: now,
            summary: "Writes the list of the hottest keys. Returns the fields of CACHE.WARM STATUS once it is written.",
            complexity: "O(N) for N keys on the node, in the background",
            flags: Flags::ADMIN.union(Flags::NO_MULTI).union(Flags::NOSCRIPT),
            ..CACHE
        },
        Command {
            name: "STATUS",
            run: status,
            summary: "Returns the progress of loading the hottest keys, and the result of the last list.",
            flags: READ_FLAGS,
            ..CACHE
        },
    ],
    ..CACHE
};

/// How often to check whether the list has been written.
const POLL_MS: u64 = 5;

fn keys(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    warm::check_keeps_list(cx.engine, false).map_err(list_error)?;
    let mut named = HashSet::new();
    let mut existing = 0;
    let mut pinned = cx.engine.warm.pinned.lock();
    while !args.is_empty() && named.len() < PINNED_MAX {
        let key = args.key()?;
        if named.insert(key.bytes) {
            existing += i64::from(cx.store.peek(key).is_some());
            pinned.pin(cx.session.db, key.bytes);
        }
    }
    cx.reply.int(existing);
    REPLIED
}

fn now(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let number = match cx.session.pending.take_hot_list() {
        Some(number) => number,
        None => {
            warm::check_keeps_list(cx.engine, false).map_err(list_error)?;
            cx.engine.warm.request_list()
        }
    };
    if !cx.engine.warm.is_written(number) {
        cx.session.pending = Pending::HotList(number);
        return Ok(Done::Wait(Wait::RetryAt(cx.engine.clock.steady_ms() + POLL_MS)));
    }
    if let Some(reason) = cx.engine.warm.last_list().failed {
        return Err(ErrorReply::owned(format!("ERR the list was not written: {reason}")));
    }
    reply_status(cx)
}

fn status(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    reply_status(cx)
}

fn reply_status(cx: &mut Ctx<'_>) -> Outcome {
    let fields = cx.engine.warm.info_fields();
    cx.reply.map(fields.len());
    for (name, value) in fields {
        cx.reply.text(name);
        match value.parse() {
            Ok(number) => cx.reply.int(number),
            Err(_) => cx.reply.text(&value),
        }
    }
    REPLIED
}

fn list_error(reason: &str) -> ErrorReply {
    ErrorReply::owned(format!("ERR {reason}"))
}
