//! The commands of the replication protocol, and those that change a node's role.

use crate::*;
use larder_base::number::parse_i64;
use larder_engine::Engine;
use larder_engine::cluster::{Availability, ServingState};
use larder_engine::feature::NodeEvent;
use larder_engine::replication::{FailoverOptions, Inflow, ReadMisses, ReplicaHandshake, SyncRequest, role};
use larder_engine::session::SessionKind;
use larder_operations::{failover, roles, rules, shard_role};
use larder_request::words::RequestWords;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub const COMMANDS: &[Command] = &[REPLICAOF, SLAVEOF, FAILOVER, ROLE, PSYNC, SYNC, REPLCONF];

const SERVER: Command = Command { group: CommandGroup::Server, ..COMMAND };

const ROLE: Command = Command {
    name: "ROLE",
    reach: Some(Reach::ThisNode),
    run: role_command,
    summary: "Returns the node's role in replication.",
    since: "2.8.12",
    flags: Flags::NOSCRIPT.union(Flags::LOADING).union(Flags::STALE).union(Flags::FAST).union(Flags::ADMIN_CATEGORY),
    ..SERVER
};

fn role_command(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    role(&cx.engine.replication, cx.session.shown_role(cx.engine), cx.reply);
    REPLIED
}

const REPLICAOF: Command = Command {
    name: "REPLICAOF",
    reach: Some(Reach::ThisNode),
    run: replicaof,
    summary: "Makes the node a replica of another one, or a primary again.",
    since: "5.0.0",
    args: &[one_of(
        "args",
        &[block("host-port", &[text("host"), int("port")]), block("no-one", &[token("no", "NO"), token("one", "ONE")])],
    )],
    scope: LockScope::Exclusive,
    flags: Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
    ..SERVER
};

const SLAVEOF: Command =
    Command { name: "SLAVEOF", summary: "The old name of REPLICAOF.", since: "1.0.0", ..REPLICAOF };

fn replicaof(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (host, port) = (args.words().get(1), args.words().get(2));
    if cx.engine.cluster.is_on() {
        return Err(ErrorReply::text("ERR REPLICAOF not allowed in cluster mode."));
    }
    if cx.session.link.handshake.as_ref().is_some_and(|replica| replica.number.is_some()) {
        return Err(ErrorReply::text("ERR Command is not valid when client is a replica."));
    }
    if cx.engine.replication.is_failing_over() {
        return Err(ErrorReply::text("ERR REPLICAOF not allowed while failing over."));
    }
    let target = if host.eq_ignore_ascii_case(b"no") && port.eq_ignore_ascii_case(b"one") {
        None
    } else {
        let port = parse_i64(port).and_then(|port| u16::try_from(port).ok());
        Some((String::from_utf8_lossy(host).into_owned(), port.ok_or(ErrorReply::text("ERR Invalid master port"))?))
    };
    let has_changed = roles::set_upstream(cx.engine, target.clone());
    match (has_changed, target) {
        (true, Some((host, port))) => tracing::info!(%host, port, "now a replica, at a client's request"),
        (true, None) => tracing::info!("now a primary, at a client's request"),
        (false, Some(_)) => {
            cx.reply.simple("OK Already connected to specified master");
            return REPLIED;
        }
        (false, None) => {}
    }
    cx.reply.ok();
    REPLIED
}

const FAILOVER: Command = Command {
    name: "FAILOVER",
    reach: Some(Reach::ThisNode),
    run: failover,
    summary: "Promotes a replica once it has every write. Writes wait meanwhile.",
    since: "6.2.0",
    args: &[
        block("target", &[text("host"), int("port"), token("force", "FORCE").optional()]).after("TO").optional(),
        token("abort", "ABORT").optional(),
        int("milliseconds").after("TIMEOUT").optional(),
    ],
    scope: LockScope::Exclusive,
    flags: Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::STALE),
    ..SERVER
};

fn failover(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let words = args.words();
    if cx.engine.cluster.is_on() {
        return Err(ErrorReply::text("ERR FAILOVER not allowed in cluster mode."));
    }
    if words.len() == 2 && words.get(1).eq_ignore_ascii_case(b"abort") {
        failover::abort(cx.engine)?;
    } else {
        failover::start(cx.engine, failover_options(words)?)?;
    }
    cx.reply.ok();
    REPLIED
}

fn failover_options(words: RequestWords<'_>) -> Result<FailoverOptions, ErrorReply> {
    let mut options = FailoverOptions::default();
    let mut at = 1;
    while at < words.len() {
        let left = words.len() - at - 1;
        let word = words.get(at);
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        at += 1;
        if is("timeout") && left >= 1 && options.timeout.is_none() {
            let timeout = parse_i64(words.get(at)).ok_or(ErrorReply::NotInteger)?;
            let timeout = u64::try_from(timeout).ok().filter(|&timeout| timeout > 0);
            let timeout = timeout.ok_or(ErrorReply::text("ERR FAILOVER timeout must be greater than 0"))?;
            options.timeout = Some(Duration::from_millis(timeout));
            at += 1;
        } else if is("to") && left >= 2 && options.target.is_none() {
            let port = parse_i64(words.get(at + 1)).ok_or(ErrorReply::NotInteger)?;
            let host = String::from_utf8_lossy(words.get(at)).into_owned();
            // Port 0 matches no replica.
            options.target = Some((host, u16::try_from(port).unwrap_or(0)));
            at += 2;
        } else if is("force") && !options.is_forced {
            options.is_forced = true;
        } else {
            return Err(ErrorReply::Syntax);
        }
    }
    Ok(options)
}

/// The flags of the commands by which replicas request data.
const SYNC_FLAGS: Flags = Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::NO_ASYNC_LOADING).union(Flags::NO_MULTI);

const SYNC_ADVICE: &str = "use `larder backup`, or the own port of each primary";

/// The error for a cluster replica if this node has no lease.
pub const NOT_PRIMARY: &str = "NOMASTERLINK Can't SYNC: this node is not the primary of its shard";

const PSYNC: Command = Command {
    name: "PSYNC",
    reach: Some(Reach::Refused(SYNC_ADVICE)),
    run: psync,
    summary: "Requests the replication stream, from an offset if that is possible. Used internally by replicas.",
    since: "2.8.0",
    args: &[text("replicationid"), int("offset")],
    // Redis accepts any further arguments. One has a meaning that its documentation omits, too: FAILOVER.
    ignores_extra_args: true,
    flags: SYNC_FLAGS,
    ..SERVER
};

const SYNC: Command = Command {
    name: "SYNC",
    reach: Some(Reach::Refused(SYNC_ADVICE)),
    run: sync,
    summary: "Requests a full resync in the style of Redis 2.6.",
    flags: SYNC_FLAGS,
    ..SERVER
};

fn psync(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let id = String::from_utf8_lossy(args.word()?).into_owned();
    let next = parse_i64(args.word()?).ok_or(ErrorReply::NotInteger)?;
    let requests_takeover = args.words().len() > 3 && args.words().get(3).eq_ignore_ascii_case(b"failover");
    start_sync(cx, SyncRequest::Partial { id, next, requests_takeover })
}

fn sync(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    start_sync(cx, SyncRequest::Full)
}

/// Hands the connection over to the thread that sends the stream.
fn start_sync(cx: &mut Ctx<'_>, ask: SyncRequest) -> Outcome {
    if cx.session.is_primary() || cx.session.link.handshake.as_ref().is_some_and(|replica| replica.number.is_some()) {
        return REPLIED;
    }
    let replication = &cx.engine.replication;
    if cx.session.link.handshake.as_ref().is_some_and(|replica| replica.node.is_some())
        && !shard_role::may_feed_cluster(cx.engine)
    {
        return Err(ErrorReply::text(NOT_PRIMARY));
    }
    let is_backup = cx.session.link.handshake.as_ref().is_some_and(|peer| peer.is_larder && peer.wants_snapshot_only);
    if is_backup && !is_serving(cx.engine) {
        return Err(ErrorReply::text(
            "CLUSTERDOWN This node does not serve its slots, so another one may have newer data; see larder cluster status",
        ));
    }
    if let SyncRequest::Partial { id, requests_takeover: true, .. } = &ask {
        if cx.engine.cluster.is_on() {
            return Err(ErrorReply::text("ERR FAILOVER not allowed in cluster mode."));
        }
        // The takeover itself happens there, as it needs the barrier.
        replication.may_take_over(id)?;
    } else if replication.is_failing_over() {
        return Err(ErrorReply::text("NOMASTERLINK Can't SYNC while failing over"));
    } else if replication
        .upstream()
        .is_some_and(|upstream| upstream.link != larder_engine::replication::LinkState::Connected)
    {
        return Err(ErrorReply::text("NOMASTERLINK Can't SYNC while not connected with my master"));
    }
    if cx.session.link.handshake.as_ref().is_some_and(|replica| replica.is_larder && !replica.wants_snapshot_only) {
        rules::publish_all(cx.engine);
    }
    cx.session.link.sync_request = Some(Box::new(ask));
    Ok(Done::AttachReplica)
}

fn is_serving(engine: &Engine) -> bool {
    let cluster = &engine.cluster;
    !cluster.is_on() || Availability::of(cluster, &cluster.view()).own_state() == ServingState::Serving
}

const REPLCONF: Command = Command {
    name: "REPLCONF",
    reach: Some(Reach::ThisNode),
    run: replconf,
    summary: "Exchanges settings between a replica and its primary.",
    since: "3.0.0",
    args: &[text("word").many().optional()],
    flags: Flags::ADMIN
        .union(Flags::NOSCRIPT)
        .union(Flags::LOADING)
        .union(Flags::STALE)
        .union(Flags::ALLOW_BUSY)
        .union(Flags::IN_STREAM)
        .union(Flags::CHANGES_CONNECTION),
    ..SERVER
};

/// Applies what the primary says about its stream.
fn follow_statement(engine: &Engine, statement: &[u8]) {
    engine.import_record(statement, false);
    rules::follow_record(engine, statement);
    engine.replication.follow_provenance(statement);
    engine.replication.follow_dropped_slot(statement);
    if engine.replication.follow_stream_end(statement) {
        // The last snapshots of all members have the same offset then.
        engine.saves.has_new_records.store(true, Relaxed);
    }
}

fn replconf(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let words = args.words();
    if words.len().is_multiple_of(2) {
        return Err(ErrorReply::Syntax);
    }
    for at in (1..words.len()).step_by(2) {
        let (name, value) = (words.get(at).to_ascii_lowercase(), words.get(at + 1));
        let number = parse_i64(value);
        match name.as_slice() {
            b"ack" => {
                let number = cx.session.link.handshake.as_ref().and_then(|replica| replica.number);
                if let (Some(number), Some(offset)) = (number, parse_i64(value).and_then(|at| u64::try_from(at).ok())) {
                    let misses = (at..words.len()).step_by(2).filter(|at| words.get(*at) == ReadMisses::OPTION);
                    for (db, key) in misses.filter_map(|at| ReadMisses::parse(words.get(at + 1))) {
                        cx.engine.announce(NodeEvent::MissedOnReplica { db, key });
                    }
                    let has_file = words.len() > at + 3 && words.get(at + 2).eq_ignore_ascii_case(b"fack");
                    let synced = || parse_i64(words.get(at + 3)).and_then(|synced| u64::try_from(synced).ok());
                    cx.engine.replication.record_replica_sync(number, has_file.then(|| synced().unwrap_or(0)));
                    let has_readers = (at..words.len()).step_by(2).any(|at| words.get(at) == Inflow::READERS);
                    cx.engine.replication.record_readers(number, has_readers);
                    cx.engine.replication.record_ack(number, offset);
                    cx.session.link.has_acked = true;
                }
                return REPLIED;
            }
            b"getack" => {
                // Only a primary asks. The acknowledgement is not a reply.
                cx.session.link.ack_requested = cx.session.is_primary();
                cx.session.link.synced_ack_requested |= value == b"FSYNC";
                return REPLIED;
            }
            b"capa" if cx.session.is_primary() => {
                follow_statement(cx.engine, value);
                continue;
            }
            b"capa" if cx.session.kind == SessionKind::SlotImport => {
                cx.engine.import_record(value, true);
                // The reply waits until the replicas have the statement that this has appended.
                cx.session.client.last_write_offset.store(cx.engine.replication.offset(), Relaxed);
                continue;
            }
            _ => {}
        }
        let replica: &mut ReplicaHandshake = cx.session.link.handshake.get_or_insert_default();
        match name.as_slice() {
            b"listening-port" => {
                replica.port = number.and_then(|port| port.try_into().ok()).ok_or(ErrorReply::NotInteger)?
            }
            b"ip-address" => replica.host = String::from_utf8_lossy(value).into_owned(),
            b"capa" if value.eq_ignore_ascii_case(b"eof") => replica.supports_eof = true,
            b"capa" if value.eq_ignore_ascii_case(b"psync2") => replica.supports_psync2 = true,
            b"capa" if value.eq_ignore_ascii_case(b"larder") => replica.is_larder = true,
            b"capa" if value.eq_ignore_ascii_case(b"rdb-channel-repl") => replica.is_redis_8 = true,
            // Other capabilities are not needed.
            b"capa" => {}
            b"version" if replica.is_larder && cx.engine.replication.follows_valkey.load(Relaxed) => {
                cx.reply.simple(larder_engine::replication::RELAYS_VALKEY);
                return REPLIED;
            }
            b"version" => replica.set_version(value),
            b"node-id" => replica.node = std::str::from_utf8(value).ok().and_then(|id| id.parse().ok()),
            b"memory" => {
                replica.memory = number.and_then(|memory| memory.try_into().ok()).ok_or(ErrorReply::NotInteger)?;
                if let Some(number) = replica.number {
                    cx.engine.replication.set_memory(number, replica.memory);
                }
            }
            b"rdb-only" => replica.wants_snapshot_only = number == Some(1),
            b"rdb-filter-only" if value.eq_ignore_ascii_case(b"functions") => replica.wants_functions_only = true,
            b"rdb-filter-only" => {
                return Err(ErrorReply::text("ERR the only supported value of rdb-filter-only is 'functions'"));
            }
            _ => {
                let name = String::from_utf8_lossy(words.get(at)).into_owned();
                return Err(ErrorReply::owned(format!("ERR Unrecognized REPLCONF option: {name}")));
            }
        }
    }
    cx.reply.ok();
    REPLIED
}
