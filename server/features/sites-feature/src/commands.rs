//! `CACHE.SITE`, by which the nodes of other sites reach this one. `local_writes.rs` has the other direction.

use crate::keyspace::SiteKeys;
use crate::lifecycle;
use crate::state::Sites;
use larder_commands::cache::{CACHE, NO_SITE};
use larder_commands::help::HELP;
use larder_commands::prelude::*;
use larder_engine::replication::{begin_recording, record_nothing};
use larder_engine::row::Secrets;
use larder_sites::{PROTOCOL, Wire};

pub const SITE: Command = Command {
    name: "CACHE.SITE",
    reach: Some(Reach::ThisNode),
    summary: "Serves the links from other sites.",
    complexity: "Depends on subcommand.",
    subcommands: &[
        APPLY,
        Command {
            name: "CLEAR",
            summary: "Like APPLY, for changes that invalidate a prefix. No other command runs meanwhile.",
            scope: LockScope::Exclusive,
            ..APPLY
        },
        Command {
            name: "HELLO",
            run: hello,
            summary: "Describes this node to a node of another site: its slots, rules, clock and neighbours.",
            args: &[int("protocol")],
            flags: LINK_FLAGS.union(Flags::LOADING).union(Flags::STALE),
            ..CACHE
        },
        Command { run: |cx, args| (HELP.run)(cx, args), group: CommandGroup::Cache, since: CACHE.since, ..HELP },
    ],
    ..CACHE
};

const LINK_FLAGS: Flags = Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::NO_MULTI);

const APPLY: Command = Command {
    name: "APPLY",
    run: apply,
    summary: "Applies changes from another site. The user needs access to all keys and databases.",
    complexity: "O(N) for N affected keys",
    args: &[text("header"), text("changes")],
    flags: LINK_FLAGS.union(Flags::WRITE).union(Flags::CHECKS_PERMISSIONS),
    databases: DatabaseArgs::All,
    secrets: Secrets::All,
    ..CACHE
};

/// How often a batch checks whether the node has its shard lease again.
const SHARD_LEASE_RETRY_MS: u64 = 10;

fn hello(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let site = &cx.engine.features.get::<Sites>().ok_or(NO_SITE)?.site;
    let protocol = args.int()?;
    if protocol != i64::from(PROTOCOL) {
        return Err(ErrorReply::owned(format!(
            "ERR this node speaks version {PROTOCOL} of the protocol between sites, not {protocol}: upgrade the older node"
        )));
    }
    cx.reply.bulk(&lifecycle::greeting(cx.engine, site, cx.session.client.uses_tls()).to_bytes());
    REPLIED
}

fn apply(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let engine = cx.engine;
    let sites = engine.features.get::<Sites>().ok_or(NO_SITE)?;
    let site = &sites.site;
    if cx.session.is_restricted()
        && !cx.session.user.selectors.iter().any(|it| it.writes_all_keys(cx.info, cx.words, cx.session.db))
    {
        return Err(ErrorReply::text("NOPERM the user of a link between sites needs access to all keys (~*)"));
    }
    let retry_after = |ms| Ok(Done::Wait(Wait::RetryAt(engine.clock.steady_ms() + ms)));
    let view = engine.cluster.view();
    if view.is_primary && !engine.cluster.holds_lease(&view) {
        record_nothing();
        return retry_after(SHARD_LEASE_RETRY_MS);
    }
    let mut keys = SiteKeys::new(engine);
    keys.is_exclusive = cx.command.scope == LockScope::Exclusive;
    let queued = site.queue_ends();
    let received = site.receive(&keys, args.word()?, args.word()?);
    if engine.replication.records_writes() {
        // Each key has recorded its own changes.
        begin_recording();
        record_nothing();
    }
    if site.queue_ends() != queued {
        sites.wake_links();
    }
    if site.has_sweep() {
        sites.sweep_due.notify_one();
    }
    let Some(answers) = received.map_err(|error| ErrorReply::owned(format!("ERR {error}")))? else {
        return retry_after(1);
    };
    cx.reply.bulk(&answers);
    REPLIED
}
