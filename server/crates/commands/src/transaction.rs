//! The commands for transactions: `MULTI` starts one, `EXEC` runs it, and `WATCH` makes it depend on keys.

use larder_engine::context::{Ctx, Outcome, REPLIED};
use larder_engine::row::{COMMAND, Command, CommandGroup, Flags, KeyAccess, KeySpecFlags, LockScope, key};
use larder_engine::transaction::WatchedKey;
use larder_operations::transactions::{reset, unwatch_all};
use larder_request::error_reply::ErrorReply;
use larder_request::words::Args;
use larder_store::Key;
use std::sync::atomic::Ordering::Relaxed;

pub const COMMANDS: &[Command] = &[DISCARD, EXEC, MULTI, UNWATCH, WATCH];

const TRANSACTION: Command = Command { group: CommandGroup::Transactions, since: "1.2.0", ..COMMAND };

/// Allowed while data is loading or the primary is unreachable.
const CONTROL: Flags = Flags::NOSCRIPT.union(Flags::LOADING).union(Flags::STALE);

const MULTI: Command = Command {
    name: "MULTI",
    run: multi,
    summary: "Starts a transaction: queues the following commands until EXEC runs them.",
    flags: CONTROL
        .union(Flags::FAST)
        .union(Flags::ALLOW_BUSY)
        .union(Flags::IN_STREAM)
        .union(Flags::STARTS_TRANSACTION)
        .union(Flags::NOT_QUEUED),
    ..TRANSACTION
};

fn multi(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    if cx.session.queue.is_some() {
        return Err(ErrorReply::text("ERR MULTI calls can not be nested"));
    }
    cx.session.queue = Some(Box::default());
    cx.session.client.queued.store(0, Relaxed);
    cx.reply.ok();
    REPLIED
}

const DISCARD: Command = Command {
    name: "DISCARD",
    run: discard,
    summary: "Discards the queued commands and ends the transaction.",
    complexity: "O(N) for N queued commands",
    since: "2.0.0",
    flags: CONTROL.union(Flags::FAST).union(Flags::ALLOW_BUSY).union(Flags::NOT_QUEUED),
    ..TRANSACTION
};

fn discard(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    if cx.session.queue.is_none() {
        return Err(ErrorReply::text("ERR DISCARD without MULTI"));
    }
    reset(cx.engine, cx.session);
    cx.reply.ok();
    REPLIED
}

const WATCH: Command = Command {
    name: "WATCH",
    run: watch,
    summary: "Watches keys: the next transaction only runs if none of them has changed.",
    complexity: "O(N) for N keys",
    since: "2.2.0",
    args: &[key("key", KeyAccess::Read).many()],
    flags: CONTROL.union(Flags::FAST).union(Flags::ALLOW_BUSY).union(Flags::WATCHES).union(Flags::NOT_QUEUED),
    spec_flags: KeySpecFlags::Flags(&["RO"]),
    ..TRANSACTION
};

fn watch(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if cx.session.queue.is_some() {
        return Err(ErrorReply::text("ERR WATCH inside MULTI is not allowed"));
    }
    while !args.is_empty() {
        watch_one(cx, args.key()?);
    }
    cx.session.client.watching.store(cx.session.watched.len() as u64, Relaxed);
    cx.reply.ok();
    REPLIED
}

fn watch_one(cx: &mut Ctx<'_>, key: Key<'_>) {
    let (db, stripe) = (cx.session.db, key.place.stripe());
    // Otherwise the deletion of an expired key would break the watch later.
    let existed = cx.store.peek(key).is_some();
    cx.store.report_changes(key);
    if !cx.engine.key_watchers.watch(stripe, cx.store.db(), key.bytes, &cx.session.client) {
        return;
    }
    cx.session.watched.push(WatchedKey { db, stripe, key: key.bytes.into(), existed });
}

const UNWATCH: Command = Command {
    name: "UNWATCH",
    run: unwatch,
    summary: "Stops watching all keys.",
    since: "2.2.0",
    flags: CONTROL.union(Flags::FAST).union(Flags::ALLOW_BUSY),
    ..TRANSACTION
};

fn unwatch(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    // In a transaction, `EXEC` unwatches the keys at its end, since it still holds their stripes.
    if !cx.session.in_transaction {
        unwatch_all(cx.engine, cx.session);
    }
    cx.reply.ok();
    REPLIED
}

const EXEC: Command = Command {
    name: "EXEC",
    // There is no handler: dispatch calls `exec`, which needs more context.
    scope: LockScope::Transaction,
    summary: "Runs the queued commands.",
    complexity: "Depends on the commands in the transaction",
    flags: Flags::NOSCRIPT
        .union(Flags::LOADING)
        .union(Flags::STALE)
        .union(Flags::SKIP_SLOWLOG)
        .union(Flags::IN_STREAM)
        .union(Flags::ENDS_TRANSACTION)
        .union(Flags::NOT_QUEUED),
    ..TRANSACTION
};
