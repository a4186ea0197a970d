//! Saving snapshots, and shutting down the node.

use super::*;
use larder_engine::context::Wait;
use larder_engine::life::{SavePolicy, StopRequest};
use larder_engine::saving::SaveInProgress;
use larder_engine::session::Pending;
use larder_operations::aof::rewrite;
use larder_operations::saving;

pub const LASTSAVE: Command = Command {
    name: "LASTSAVE",
    reach: Some(Reach::AllNodes(ReplyMerge::Min)),
    run: lastsave,
    summary: "Returns the Unix timestamp of the last save in seconds, or that of the start if there was none.",
    flags: Flags::LOADING.union(Flags::STALE).union(Flags::FAST).union(Flags::ADMIN_CATEGORY),
    tips: &["nondeterministic_output"],
    ..SERVER
};

fn lastsave(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let last_s = cx.engine.saves.status(0).last_s;
    cx.reply.int(last_s as i64);
    REPLIED
}

pub const SAVE: Command = Command {
    name: "SAVE",
    reach: Some(Reach::AllNodes(ReplyMerge::AllOk)),
    run: save,
    summary: "Saves a snapshot to disk, and blocks all clients meanwhile.",
    complexity: "O(N) where N is the number of keys in all databases",
    scope: LockScope::Exclusive,
    flags: Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::NO_ASYNC_LOADING).union(Flags::NO_MULTI),
    ..SERVER
};

pub const BUSY: ErrorReply = ErrorReply::text("ERR Background save already in progress");

fn save(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    match saving::save(cx.engine) {
        Ok(Ok(())) => cx.reply.ok(),
        Ok(Err(why)) => return Err(ErrorReply::owned(format!("ERR {why}"))),
        Err(SaveInProgress) => return Err(BUSY),
    }
    REPLIED
}

pub const BGSAVE: Command = Command {
    name: "BGSAVE",
    reach: Some(Reach::AllNodes(ReplyMerge::AllOk)),
    run: bgsave,
    summary: "Saves a snapshot to disk in the background.",
    args: &[token("schedule", "SCHEDULE").since("3.2.2").optional()],
    flags: Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::NO_ASYNC_LOADING),
    ..SERVER
};

fn bgsave(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let _ = args.take("SCHEDULE");
    args.expect_end()?;
    match saving::save_in_background(cx.engine) {
        // The save cannot start before the transaction ends.
        Ok(()) if cx.session.in_transaction() => cx.reply.simple("Background saving scheduled"),
        Ok(()) => cx.reply.simple("Background saving started"),
        Err(SaveInProgress) if cx.session.in_transaction() => {
            cx.engine.saves.schedule();
            cx.reply.simple("Background saving scheduled");
        }
        Err(SaveInProgress) => return Err(BUSY),
    }
    REPLIED
}

pub const BGREWRITEAOF: Command = Command {
    name: "BGREWRITEAOF",
    reach: Some(Reach::AllNodes(ReplyMerge::AllOk)),
    run: rewrite_log,
    summary: "Rewrites the append-only file in the background.",
    complexity: "O(N) where N is the number of keys in all databases",
    flags: Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::NO_ASYNC_LOADING),
    ..SERVER
};

fn rewrite_log(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let is_scheduled = cx.session.in_transaction() || cx.engine.saves.is_running();
    let has_started =
        if cx.engine.aof.is_on() { rewrite::start(cx.engine) } else { rewrite::start_while_off(cx.engine) };
    if !has_started {
        return Err(ErrorReply::text("ERR Background append only file rewriting already in progress"));
    }
    // It starts once the transaction or the snapshot in progress has ended.
    cx.reply.simple(match is_scheduled {
        true => "Background append only file rewriting scheduled",
        false => "Background append only file rewriting started",
    });
    REPLIED
}

pub const SHUTDOWN: Command = Command {
    name: "SHUTDOWN",
    reach: Some(Reach::ThisNode),
    run: shutdown,
    summary: "Finishes running commands, hands over to other nodes in a cluster unless NOW is set, saves if save \
              points are configured or SAVE is set, and stops the server.",
    complexity: "O(N) when saving, where N is the number of keys in all databases, otherwise O(1)",
    args: &[
        one_of("save-selector", &[token("nosave", "NOSAVE"), token("save", "SAVE")]).optional(),
        token("now", "NOW").since("7.0.0").optional(),
        token("force", "FORCE").since("7.0.0").optional(),
        token("abort", "ABORT").since("7.0.0").optional(),
    ],
    flags: ADMIN.union(Flags::NO_MULTI).union(Flags::ALLOW_BUSY),
    ..SERVER
};

fn shutdown(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let options = ShutdownOptions::read(args)?;
    if options.abort {
        if cx.engine.cluster.is_leaving() {
            return Err(ErrorReply::text("ERR The shutdown cannot be aborted: the cluster is replacing this node."));
        }
        // Outside a cluster, a shutdown waits for nothing but its save.
        return Err(ErrorReply::text("ERR No shutdown in progress."));
    }
    let is_busy = cx.engine.barrier.is_busy();
    if is_busy && options.save != Some(false) {
        return Err(larder_request::error_reply::BUSY);
    }
    let life = &cx.engine.life;
    let cancellations = cx.session.pending.take_shutdown().unwrap_or_else(|| {
        tracing::info!(client = %cx.session.client.address, "a client requested a shutdown");
        let save = match options.save {
            None => SavePolicy::Configured,
            Some(true) => SavePolicy::Always,
            Some(false) => SavePolicy::Never,
        };
        life.request_stop(StopRequest { save, is_urgent: options.now, is_forced: options.force })
    });
    if is_busy {
        // The script keeps the node from handing anything over.
        cx.engine.stop();
        return Ok(Done::Close);
    }
    if life.lock().cancellations > cancellations {
        return Err(ErrorReply::text("ERR Errors trying to SHUTDOWN. Check logs."));
    }
    // The end of the node closes the connection, and a cancelled stop wakes it.
    cx.session.pending = Pending::Shutdown(cancellations);
    Ok(Done::Wait(Wait::Until(u64::MAX)))
}

#[derive(Default)]
struct ShutdownOptions {
    save: Option<bool>,
    now: bool,
    force: bool,
    abort: bool,
}

impl ShutdownOptions {
    fn read(args: &mut Args<'_>) -> Result<ShutdownOptions, ErrorReply> {
        let mut options = ShutdownOptions::default();
        let (mut save, mut nosave, mut now) = (false, false, false);
        while !args.is_empty() {
            match () {
                () if args.take("NOSAVE") => nosave = true,
                () if args.take("SAVE") => save = true,
                () if args.take("NOW") => now = true,
                () if args.take("FORCE") => options.force = true,
                () if args.take("ABORT") => options.abort = true,
                () => return Err(ErrorReply::Syntax),
            }
        }
        if options.abort && (nosave || save || now || options.force) || nosave && save {
            return Err(ErrorReply::Syntax);
        }
        options.save = (save || nosave).then_some(save);
        options.now = now;
        Ok(options)
    }
}
