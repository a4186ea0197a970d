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
    let existed = cx.store.peek(key).is_some();
    // What has expired by now is deleted and reported first, since it must not break this watch.
    cx.store.remove_expired_fields(key);
    cx.store.report_changes(key);
    if !cx.engine.key_watchers.watch(stripe, cx.store.db(), key.bytes, &cx.session.client, existed) {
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
    if !cx.session.in_transaction() {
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

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    const START_MS: u64 = 1_700_000_000_000;

    /// Whether a transaction runs after these steps. `wait` lets a second pass, and `sweep` does the background work.
    fn runs_after(client: &mut TestClient, steps: &str) -> bool {
        let mut now_ms = START_MS;
        client.clock.stop_at(now_ms);
        for step in steps.split("; ") {
            match step {
                "wait" => {
                    now_ms += 1000;
                    client.clock.stop_at(now_ms);
                }
                "sweep" => {
                    let store = &client.node.store;
                    store.sweep_all(store.context(now_ms));
                    store.stripes().for_each(|number| while store.expire(number, store.context(now_ms), 64) {});
                }
                line => assert!(!client.run(line).starts_with('-'), "{line}"),
            }
        }
        client.check("MULTI", "+OK");
        client.run("EXEC") == "*0\r\n"
    }

    #[test]
    fn what_was_gone_before_watch_does_not_abort_the_transaction() {
        let stale = "CACHE.SET k v PX 5 STALE 1500; wait";
        for before in [
            "SET k v PX 5; wait",
            "HSET k a 1; HPEXPIRE k 5 FIELDS 1 a; wait",
            "SET k v; CACHE.CLEAR k",
            "CACHE.SET k v TAGS 1 t; CACHE.INVALIDATE t",
            "SET k v; FLUSHDB STRINGS",
            stale,
        ] {
            for after in ["EXISTS k", "DEL k", "wait; wait; sweep", "FLUSHDB", "SWAPDB 0 1", "WATCH k"] {
                // The second watch makes the stripe report its changes from the start.
                for first in ["PING", "WATCH {k}other"] {
                    let steps = format!("{first}; {before}; WATCH k; {after}");
                    assert!(runs_after(&mut TestClient::new(), &steps), "{steps}");
                }
            }
            let steps = format!("{before}; WATCH k; SET k new; DEL k");
            assert!(!runs_after(&mut TestClient::new(), &steps), "{steps}");
        }
        let fields = "HSET k a 1 b 2; HPEXPIRE k 5 FIELDS 1 a; wait; WATCH k; sweep";
        assert!(runs_after(&mut TestClient::new(), fields));
    }

    #[test]
    fn what_goes_after_watch_aborts_the_transaction() {
        for steps in [
            "SET k v PX 5; WATCH k; wait",
            "SET k v PX 5; WATCH k; wait; sweep",
            "SET k v PX 5; WATCH k; wait; WATCH k",
            "SET k v PX 5; WATCH k; wait; FLUSHDB",
            "HSET k a 1 b 2; HPEXPIRE k 5 FIELDS 1 a; WATCH k; wait; sweep",
            "SET k v; WATCH k; CACHE.CLEAR k",
            "SET k v; WATCH k; FLUSHDB STRINGS",
        ] {
            assert!(!runs_after(&mut TestClient::new(), steps), "{steps}");
        }
    }

    #[test]
    fn the_primarys_deletion_of_an_expired_key_does_not_abort_a_transaction_on_a_replica() {
        for (change, reply) in [("DEL k", "*0"), ("PERSIST k", "*-1")] {
            let mut primary = TestClient::replica();
            let mut client = primary.connect();
            primary.run("SET k v PXAT 1");
            client.check("WATCH k", "+OK");
            primary.run(change);
            client.check("MULTI", "+OK");
            client.check("EXEC", reply);
        }
    }
}
