//! `MIGRATE`: moves keys to another server.
//!
//! Clients may use the keys while they are copied. So a key is deleted here only if it is still as it was sent;
//! otherwise it is sent again. To another node of this node's cluster, whole slots move instead (`command/cluster`).

use crate::cluster::move_slot;
use crate::*;
use larder_base::number::parse_i64;
use larder_cluster::id::Id;
use larder_cluster::topology::NodeFacts;
use larder_engine::Engine;
use larder_engine::cluster::ClusterView;
use larder_engine::context::{Done, Wait};
use larder_engine::dump::dump_payload;
use larder_engine::migration::{MigratingKey, MigrationError, MigrationJob, PendingMigration};
use larder_engine::row::Secrets;
use larder_engine::session::Pending;
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_persist::rdb::RdbVersion;
use larder_request::key_spec::{BeginSearch, FindKeys, KeySpec};
use larder_store::{CacheEntry, Key};
use larder_wire::slot;
use std::time::Duration;

const ONE: FindKeys = FindKeys::Range { last: 0, step: 1, limit: 0 };

pub const MIGRATE: Command = Command {
    name: "MIGRATE",
    run: migrate,
    summary: "Moves keys to another server.",
    complexity: "O(N) for N bytes of data",
    since: "2.6.0",
    args: &[
        text("host"),
        int("port"),
        one_of("key-or-empty-string", &[key("key", KeyAccess::Delete), token("empty-string", "")]),
        int("destination-db"),
        int("timeout"),
        token("copy", "COPY").optional().since("3.0.0"),
        token("replace", "REPLACE").optional().since("3.0.0"),
        one_of(
            "authentication",
            &[
                text("password").after("AUTH").since("4.0.7"),
                block("username-password", &[text("username"), text("password")]).after("AUTH2").since("6.0.0"),
            ],
        )
        .optional(),
        key("key", KeyAccess::Delete).after("KEYS").optional().many().since("3.0.6"),
    ],
    flags: Flags::WRITE.union(Flags::MOVABLEKEYS).union(Flags::DANGEROUS),
    tips: &["nondeterministic_output"],
    specs: &[
        KeySpec { begin: BeginSearch::IndexUnlessEmpty(3), find: ONE, flags: &["RW", "access", "delete"] },
        KeySpec {
            begin: BeginSearch::Keyword { token: "KEYS", from: -2 },
            find: FindKeys::Range { last: -1, step: 1, limit: 0 },
            flags: &["RW", "access", "delete", "incomplete"],
        },
    ],
    secrets: Secrets::After(&["AUTH", "AUTH2"], 2),
    ..super::GENERIC
};

/// How often to check whether the keys have arrived.
const POLL_MS: u64 = 1;

/// How often changed keys are sent again.
const ROUNDS_MAX: u32 = 100;

const DEFAULT_TIMEOUT_MS: u64 = 1000;

struct MigrateArgs<'a> {
    host: &'a [u8],
    port: &'a [u8],
    db: i64,
    timeout: Duration,
    copies: bool,
    replaces: bool,
    auth: Vec<Vec<u8>>,
    keys: Vec<&'a [u8]>,
}

impl<'a> MigrateArgs<'a> {
    fn parse(args: &mut Args<'a>) -> Result<MigrateArgs<'a>, ErrorReply> {
        let (host, port, key) = (args.word()?, args.word()?, args.word()?);
        let (db, timeout) = (args.word()?, args.word()?);
        let (mut copies, mut replaces, mut auth, mut keys) = (false, false, Vec::new(), vec![key]);
        while !args.is_empty() {
            if args.take("COPY") {
                copies = true;
            } else if args.take("REPLACE") {
                replaces = true;
            } else if args.len() > 1 && args.take("AUTH") {
                auth = vec![b"AUTH".to_vec(), args.word()?.to_vec()];
            } else if args.len() > 2 && args.take("AUTH2") {
                auth = vec![b"AUTH".to_vec(), args.word()?.to_vec(), args.word()?.to_vec()];
            } else if args.take("KEYS") {
                if !key.is_empty() {
                    return Err(ErrorReply::text(
                        "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
                    ));
                }
                keys.clear();
                while !args.is_empty() {
                    keys.push(args.word()?);
                }
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        // The empty string stands for no key.
        keys.retain(|key| !key.is_empty());
        let timeout = parse_i64(timeout).ok_or(ErrorReply::NotInteger)?;
        let timeout = u64::try_from(timeout).ok().filter(|timeout| *timeout > 0).unwrap_or(DEFAULT_TIMEOUT_MS);
        let db = parse_i64(db).ok_or(ErrorReply::NotInteger)?;
        Ok(MigrateArgs { host, port, db, timeout: Duration::from_millis(timeout), copies, replaces, auth, keys })
    }
}

fn migrate(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let request = MigrateArgs::parse(args)?;
    if cx.session.in_transaction() {
        return Err(ErrorReply::text("ERR Command not allowed inside a transaction"));
    }
    if cx.engine.cluster.is_on()
        && let Some(target) = member_at(&cx.engine.cluster.view(), &request)
    {
        return move_within_cluster(cx, &request, target);
    }
    let Some(mut pending) = cx.session.pending.take_migration() else {
        let keys = request.keys.iter().map(|name| cx.engine.store.key(name)).collect::<Vec<_>>();
        let there: Vec<Key<'_>> = keys.into_iter().filter(|key| cx.store.peek(*key).is_some()).collect();
        if there.is_empty() {
            cx.reply.simple("NOKEY");
            return REPLIED;
        }
        return send(cx, &request, &there, None);
    };
    let Some(results) = pending.result.get().cloned() else {
        cx.session.pending = Pending::Migration(pending);
        return Ok(Done::Wait(Wait::RetryAt(cx.engine.clock.steady_ms() + POLL_MS)));
    };
    let mut changed = Vec::new();
    for ((sent, expiry), result) in pending.sent.iter().zip(&pending.expiries).zip(results) {
        match result {
            Err(error) => drop(pending.error.get_or_insert(error)),
            Ok(()) if request.copies => {}
            Ok(()) => {
                let key = cx.engine.store.key(&sent.name);
                let now = cx.store.peek(key).map(|entry| (payload(cx.engine, entry), entry.expiry()));
                match (&sent.value, now) {
                    (None, None) => {}
                    (Some((payload, _)), Some((now, now_expiry))) if *payload == now && *expiry == now_expiry => {
                        cx.store.remove(key);
                        cx.event(EventClass::Generic, "del", key.bytes);
                        cx.replicate(&[b"DEL", key.bytes]);
                    }
                    _ => changed.push(key),
                }
            }
        }
    }
    if !changed.is_empty() && pending.rounds < ROUNDS_MAX {
        let changed: Vec<Vec<u8>> = changed.iter().map(|key| key.bytes.to_vec()).collect();
        let keys: Vec<Key<'_>> = changed.iter().map(|name| cx.engine.store.key(name)).collect();
        pending.rounds += 1;
        return send(cx, &request, &keys, Some(pending));
    }
    match pending.error {
        None if !changed.is_empty() => Err(ErrorReply::text(
            "ERR clients are changing the keys faster than they can be sent; both servers have them",
        )),
        None => {
            cx.reply.ok();
            REPLIED
        }
        Some(error) => Err(error_reply(&error)),
    }
}

fn payload(engine: &Engine, entry: CacheEntry<'_>) -> Vec<u8> {
    dump_payload(entry, RdbVersion::V10, engine.settings.rdbcompression())
}

/// Sends keys as they are now. `before` is what was sent earlier, if anything.
fn send(
    cx: &mut Ctx<'_>,
    request: &MigrateArgs<'_>,
    keys: &[Key<'_>],
    before: Option<Box<PendingMigration>>,
) -> Outcome {
    let (engine, now_ms) = (cx.engine, cx.now_ms());
    let (mut sent, mut expiries) = (Vec::with_capacity(keys.len()), Vec::with_capacity(keys.len()));
    for key in keys {
        let entry = cx.store.peek(*key);
        let expiry = entry.and_then(|entry| entry.expiry());
        let ttl_ms = expiry.map_or(0, |expiry| expiry.saturating_sub(now_ms).max(1));
        let value = entry.map(|entry| (payload(engine, entry), ttl_ms));
        sent.push(MigratingKey { name: key.bytes.to_vec(), value, replaces: request.replaces || before.is_some() });
        expiries.push(expiry);
    }
    let connect_error = || error_reply(&MigrationError::Connect);
    let host = std::str::from_utf8(request.host).map_err(|_| connect_error())?.to_owned();
    let port = parse_i64(request.port).and_then(|port| u16::try_from(port).ok()).ok_or_else(connect_error)?;
    let job = MigrationJob {
        host,
        port,
        source: engine.settings.source_address(),
        tls: engine.tls.for_cluster(),
        auth: request.auth.clone(),
        db: request.db,
        timeout: request.timeout,
        is_asking: engine.cluster.is_on(),
        keys: sent.clone(),
    };
    let result =
        engine.migrations.start(job).ok_or(ErrorReply::text("ERR too many keys are being migrated; try again"))?;
    let (error, rounds) = before.map_or((None, 0), |before| (before.error, before.rounds));
    cx.session.pending = Pending::Migration(Box::new(PendingMigration { result, sent, expiries, error, rounds }));
    Ok(Done::Wait(Wait::RetryAt(cx.engine.clock.steady_ms() + POLL_MS)))
}

fn error_reply(error: &MigrationError) -> ErrorReply {
    match error {
        MigrationError::Connect => ErrorReply::text("IOERR error or timeout connecting to the client"),
        MigrationError::Write => ErrorReply::text("IOERR error or timeout writing to target instance"),
        MigrationError::Read => ErrorReply::text("IOERR error or timeout reading from target instance"),
        MigrationError::Target(text) => ErrorReply::owned(format!("ERR Target instance replied with error: {text}")),
    }
}

/// The node of this cluster at the requested address.
fn member_at(view: &ClusterView, request: &MigrateArgs<'_>) -> Option<Id> {
    let port = parse_i64(request.port)?;
    let is_there = |facts: &NodeFacts| {
        [false, true].iter().any(|tls| i64::from(facts.client_port(*tls)) == port)
            && facts.address.host.as_bytes() == request.host
    };
    view.topology.nodes().iter().find(|(_, node)| is_there(&node.facts)).map(|(id, _)| *id)
}

/// Moves the slot of the keys to another node of the cluster, if `CLUSTER SETSLOT` permits it.
fn move_within_cluster(cx: &mut Ctx<'_>, request: &MigrateArgs<'_>, target: Id) -> Outcome {
    let Some(slot) = request.keys.first().map(|key| slot::of(key)) else {
        cx.reply.simple("NOKEY");
        return REPLIED;
    };
    if cx.session.pending.cluster_request().is_none() {
        let keys: Vec<Key<'_>> = request.keys.iter().map(|name| cx.engine.store.key(name)).collect();
        if !keys.into_iter().any(|key| cx.store.peek(key).is_some()) {
            cx.reply.simple("NOKEY");
            return REPLIED;
        }
        if cx.engine.cluster.migration_target(slot) != Some(target) || request.copies {
            let view = cx.engine.cluster.view();
            let (host, port) = view.primary_of(slot, cx.session.client.uses_tls()).unwrap_or_default();
            return Err(ErrorReply::owned(format!(
                "ERR Target instance replied with error: MOVED {slot} {host}:{port}"
            )));
        }
    }
    move_slot(cx, slot, target)
}
