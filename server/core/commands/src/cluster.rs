//! `CLUSTER` and the related commands, and the checks that commands of clients pass in a cluster.
//!
//! Outside a cluster the commands exist and fail with Redis's error. Clients that support both modes probe with
//! `CLUSTER SLOTS` or `READONLY`. They take this error, not that of an unknown command, for a standalone node.
//!
//! Operators may assemble the cluster by hand, as in Redis. Their commands are requests to the cluster's log.

mod cluster_requests;
mod gathered;
mod members;
mod peer;
mod queries;
mod recovery;
mod relay;
mod slot_import;
mod slot_keys;
mod slot_placement;
mod topology;
mod transfer;

#[cfg(test)]
mod tests;

use super::help::HELP;
use super::*;
pub use cluster_requests::{set_rule, set_users};
use larder_engine::cluster::ClusterView;
use larder_engine::row::Secrets;
pub use queries::cluster_info_text;
pub use slot_placement::move_slot;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
pub use topology::topology_json;

pub const COMMANDS: &[Command] = &[ASKING, CLUSTER, READONLY, READWRITE];

const ROW: Command = Command { group: CommandGroup::Cluster, since: "3.0.0", ..COMMAND };

/// Commands that place slots by hand.
const PLACEMENT: Command = Command { complexity: PER_SLOT, flags: ADMIN, ..ROW };

/// Flags of commands that change the connection.
const CONNECTION: Flags = Flags::FAST.union(Flags::CONNECTION);

/// Flags of commands that change the cluster, and of those that only read.
const ADMIN: Flags = Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING);
const ASK: Flags = Flags::STALE.union(Flags::LOADING);

/// Flags of commands by which other nodes log in. Their proof needs no user.
const BEFORE_LOGIN: Flags = ADMIN.union(Flags::NO_AUTH);
const ASK_ADMIN: Flags = Flags::ADMIN.union(ASK);

const VARIES: &[&str] = &["nondeterministic_output"];

const PER_SLOT: &str = "O(N) for N slots";
const PER_NODE: &str = "O(N) for N nodes";

/// The version of Larder that introduced these commands.
const SINCE_LARDER: &str = "Larder 0.1";

const DISABLED: ErrorReply = ErrorReply::text("ERR This instance has cluster support disabled");

/// The node's current view of the cluster.
///
/// # Errors
///
/// As in Redis, if the node is in no cluster.
/// The view of the cluster, or the error of a node without one.
pub fn view(cx: &Ctx<'_>) -> Result<Arc<ClusterView>, ErrorReply> {
    if cx.engine.cluster.is_on() { Ok(cx.engine.cluster.view()) } else { Err(DISABLED) }
}

fn ok(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    view(cx)?;
    cx.reply.ok();
    REPLIED
}

/// Replies as Redis does when there was nothing to change.
fn unchanged_epoch(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let epoch = view(cx)?.own_shard().map_or(0, |shard| shard.epoch);
    cx.reply.simple(&format!("STILL {epoch}"));
    REPLIED
}

fn help(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    view(cx)?;
    (HELP.run)(cx, args)
}

/// Sets whether a replica may serve the connection's reads.
fn read_replica(cx: &mut Ctx<'_>, may: bool) -> Outcome {
    if !cx.session.client.follows_redirects.load(Relaxed) {
        view(cx)?;
    }
    cx.session.client.reads_replica.store(may, Relaxed);
    if may && cx.engine.store.is_replica() {
        cx.engine.replication.inflow.note_reader(cx.engine.clock.steady_ms());
    }
    cx.reply.ok();
    REPLIED
}

const ASKING: Command = Command {
    name: "ASKING",
    reach: Some(Reach::ThisNode),
    run: ok,
    summary: "Precedes a command that was redirected by ASK. Larder never sends ASK.",
    flags: CONNECTION,
    ..ROW
};

const READONLY: Command = Command {
    name: "READONLY",
    reach: Some(Reach::ThisNode),
    run: |cx, _| read_replica(cx, true),
    summary: "Lets the connection read from a replica.",
    flags: CONNECTION.union(Flags::LOADING).union(Flags::STALE).union(Flags::CHANGES_CONNECTION),
    ..ROW
};

const READWRITE: Command = Command {
    name: "READWRITE",
    reach: Some(Reach::ThisNode),
    run: |cx, _| read_replica(cx, false),
    summary: "Ends READONLY.",
    flags: CONNECTION.union(Flags::LOADING).union(Flags::STALE).union(Flags::CHANGES_CONNECTION),
    ..ROW
};

const CLUSTER: Command = Command {
    name: "CLUSTER",
    reach: Some(Reach::ThisNode),
    summary: "Shows and changes the cluster.",
    complexity: "Depends on subcommand.",
    subcommands: &[
        Command {
            name: "ADDSLOTS",
            run: |cx, args| slot_placement::add(cx, args, false),
            summary: "Assigns slots without an owner to this node.",
            args: &[int("slot").many()],
            ..PLACEMENT
        },
        Command {
            name: "ADDSLOTSRANGE",
            run: |cx, args| slot_placement::add(cx, args, true),
            summary: "Assigns ranges of slots without an owner to this node.",
            since: "7.0.0",
            args: RANGES,
            ..PLACEMENT
        },
        Command {
            name: "BUMPEPOCH",
            run: unchanged_epoch,
            summary: "Returns the epoch of this node's shard, which only the cluster advances.",
            flags: ADMIN,
            tips: VARIES,
            ..ROW
        },
        Command {
            name: "CHANGE",
            run: cluster_requests::change,
            summary: "Requests a change of the cluster, for `larder cluster`. Returns the epoch in which it took effect.",
            since: SINCE_LARDER,
            args: &[one_of(
                "change",
                &[
                    text("leaving").shown_as("node-id").after("LEAVE"),
                    text("staying").shown_as("node-id").after("STAY"),
                    block("forget", &[text("node-id").after("FORGET"), token("force", "FORCE").optional()]),
                    token("rebalance", "REBALANCE"),
                    int("count").after("REPLICAS"),
                    block("failover", &[text("node-id").after("FAILOVER"), token("force", "FORCE").optional()]),
                ],
            )],
            flags: ADMIN.union(Flags::NO_MULTI),
            ..ROW
        },
        Command {
            name: "COUNT-FAILURE-REPORTS",
            run: queries::count_failure_reports,
            summary: "Returns how many nodes report a node as failed.",
            complexity: "O(N) for N reports",
            args: NODE,
            flags: ASK_ADMIN,
            tips: VARIES,
            ..ROW
        },
        Command {
            name: "CLEARSLOTS",
            run: slot_import::clear,
            summary: "Deletes what a failed migration of slots to this node has left behind.",
            is_internal: true,
            complexity: "O(N) for N keys",
            since: "1.0.0",
            args: &[int("slot").many()],
            flags: ADMIN,
            ..ROW
        },
        Command {
            name: "COUNTKEYSINSLOT",
            run: slot_keys::count,
            summary: "Returns how many keys a slot has.",
            args: &[int("slot")],
            flags: Flags::STALE,
            databases: DatabaseArgs::Selected,
            ..ROW
        },
        Command {
            name: "DELSLOTS",
            run: |cx, args| slot_placement::delete(cx, args, false),
            summary: "Removes slots from this node, leaving them unassigned.",
            args: &[int("slot").many()],
            ..PLACEMENT
        },
        Command {
            name: "DELSLOTSRANGE",
            run: |cx, args| slot_placement::delete(cx, args, true),
            summary: "Removes ranges of slots from this node, leaving them unassigned.",
            since: "7.0.0",
            args: RANGES,
            ..PLACEMENT
        },
        Command {
            name: "FAILOVER",
            run: cluster_requests::fail_over,
            summary: "Makes a replica the primary of its shard.",
            args: &[one_of("options", &[token("force", "FORCE"), token("takeover", "TAKEOVER")]).optional()],
            flags: ADMIN,
            ..ROW
        },
        Command {
            name: "FLUSHSLOTS",
            complexity: "O(1)",
            run: slot_placement::flush,
            summary: "Removes all slots from this node, which must have no keys.",
            ..PLACEMENT
        },
        Command {
            name: "FORGET",
            run: members::forget,
            summary: "Removes a node from the cluster, once it has handed over its shard.",
            args: NODE,
            flags: ADMIN,
            ..ROW
        },
        Command {
            name: "GETKEYSINSLOT",
            run: slot_keys::names,
            summary: "Returns the names of some keys of a slot.",
            complexity: "O(N) for N keys",
            args: &[int("slot"), int("count")],
            flags: Flags::STALE,
            databases: DatabaseArgs::Selected,
            tips: VARIES,
            ..ROW
        },
        Command {
            name: "AWAIT",
            run: peer::await_data,
            summary: "Waits until a list or sorted set has data, and removes nothing.",
            is_internal: true,
            complexity: "O(N) for N keys",
            since: SINCE_LARDER,
            args: &[
                one_of("type", &[token("list", "LIST"), token("zset", "ZSET")]),
                int("milliseconds"),
                key("key", KeyAccess::Read).many(),
            ],
            flags: Flags::READONLY.union(Flags::BLOCKING),
            ..ROW
        },
        Command {
            name: "COPY",
            run: cache::copy_for_node,
            summary: "Returns how many milliseconds a string stays fresh, and its value.",
            is_internal: true,
            since: SINCE_LARDER,
            args: &[key("key", KeyAccess::Read), int("reads")],
            flags: Flags::READONLY.union(Flags::FAST),
            ..ROW
        },
        Command {
            name: "MISSED",
            run: cache::count_nil_of_node,
            summary: "Reports that a client has got nil after waiting for the key's lease.",
            is_internal: true,
            since: SINCE_LARDER,
            args: &[key("key", KeyAccess::Read), token("again", "AGAIN").optional()],
            flags: Flags::FAST,
            ..ROW
        },
        Command {
            name: "FORWARD",
            run: peer::forward,
            summary: "Lets a connection forward commands from another node's clients.",
            is_internal: true,
            since: SINCE_LARDER,
            args: &[text("node-id"), text("proof"), text("username").optional()],
            flags: BEFORE_LOGIN.union(Flags::CHANGES_CONNECTION).union(Flags::ALLOW_BUSY).union(Flags::PASSES_LONG_RUN),
            secrets: Secrets::All,
            ..ROW
        },
        Command {
            name: "PEER",
            run: peer::log_in,
            summary: "Logs in a replica of the cluster.",
            is_internal: true,
            since: SINCE_LARDER,
            args: &[text("node-id"), text("proof")],
            flags: BEFORE_LOGIN.union(Flags::LOADING).union(Flags::CHANGES_CONNECTION),
            secrets: Secrets::All,
            ..ROW
        },
        Command {
            name: "POSITION",
            run: peer::position,
            summary: "Returns the end of the replication stream of a primary that holds its lease.",
            is_internal: true,
            since: SINCE_LARDER,
            flags: ASK,
            ..ROW
        },
        Command { run: help, group: CommandGroup::Cluster, ..HELP },
        Command {
            name: "INFO",
            run: queries::info,
            summary: "Returns the state of the cluster.",
            flags: ASK,
            tips: VARIES,
            ..ROW
        },
        Command {
            name: "IMPORT",
            run: slot_import::import,
            summary: "Lets a connection migrate slots to this node.",
            is_internal: true,
            since: "1.0.0",
            args: &[text("node-id"), text("proof")],
            flags: BEFORE_LOGIN.union(Flags::CHANGES_CONNECTION),
            secrets: Secrets::All,
            ..ROW
        },
        Command {
            name: "KEYSLOT",
            run: slot_keys::key_slot,
            summary: "Returns the slot of a key.",
            complexity: "O(N) for a key of N bytes",
            args: &[text("key")],
            flags: ASK,
            ..ROW
        },
        Command {
            name: "LINKS",
            run: queries::links,
            summary: "Returns the links between this node and the others.",
            complexity: PER_NODE,
            since: "7.0.0",
            flags: ASK,
            tips: VARIES,
            ..ROW
        },
        Command {
            name: "MAXREPLY",
            run: peer::limit_replies,
            summary: "Limits the size of replies to forwarded commands.",
            is_internal: true,
            since: SINCE_LARDER,
            args: &[int("bytes")],
            flags: BEFORE_LOGIN.union(Flags::CHANGES_CONNECTION),
            ..ROW
        },
        Command {
            name: "MEET",
            run: members::meet,
            summary: "Joins the cluster of another node, or lets that node join.",
            args: &[text("ip"), int("port"), int("cluster-bus-port").optional().since("4.0.0")],
            flags: ADMIN,
            ..ROW
        },
        Command { name: "MYID", run: queries::my_id, summary: "Returns the id of this node.", flags: ASK, ..ROW },
        Command {
            name: "MYSHARDID",
            run: queries::my_shard_id,
            summary: "Returns the id of this node's shard.",
            since: "7.2.0",
            flags: ASK,
            tips: VARIES,
            ..ROW
        },
        Command {
            name: "NODES",
            run: queries::nodes,
            summary: "Returns what this node knows about all nodes, as lines of text.",
            complexity: PER_NODE,
            flags: ASK,
            tips: VARIES,
            ..ROW
        },
        Command {
            name: "RECOVER",
            run: recovery::recover,
            summary: "Continues the cluster's log on this node after most voters are lost, for `larder cluster recover`.",
            complexity: PER_NODE,
            since: SINCE_LARDER,
            args: &[one_of("mode", &[token("dryrun", "DRYRUN"), token("force", "FORCE")])],
            flags: ASK_ADMIN.union(Flags::NO_MULTI),
            tips: VARIES,
            ..ROW
        },
        Command {
            name: "REPLICAS",
            run: queries::replicas,
            summary: "Returns the replicas of a primary.",
            complexity: "O(N) for N replicas",
            since: "5.0.0",
            args: NODE,
            flags: ASK_ADMIN,
            tips: VARIES,
            ..ROW
        },
        Command {
            name: "REPLICATE",
            run: members::replicate,
            summary: "Makes this node a replica of a primary.",
            args: NODE,
            flags: ADMIN,
            ..ROW
        },
        Command {
            name: "REJOIN",
            run: peer::rejoin,
            summary: "Gives the next forwarded read the loads that it has waited for.",
            is_internal: true,
            args: &[int("ticket")],
            since: SINCE_LARDER,
            flags: BEFORE_LOGIN.union(Flags::CHANGES_CONNECTION).union(Flags::KEEPS_CACHING).union(Flags::SKIP_MONITOR),
            ..ROW
        },
        Command {
            name: "RESEND",
            run: peer::resend,
            summary: "Confirms that the next forwarded commands may still run.",
            is_internal: true,
            since: SINCE_LARDER,
            flags: BEFORE_LOGIN.union(Flags::CHANGES_CONNECTION),
            ..ROW
        },
        Command {
            name: "RESET",
            run: members::reset,
            summary: "Makes this node leave its cluster and discard its data.",
            complexity: PER_NODE,
            args: &[one_of("reset-type", &[token("hard", "HARD"), token("soft", "SOFT")]).optional()],
            flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NOSCRIPT),
            ..ROW
        },
        Command {
            name: "SAVECONFIG",
            run: ok,
            summary: "Does nothing: the cluster state is always on disk.",
            flags: ADMIN,
            ..ROW
        },
        Command {
            name: "SET-CONFIG-EPOCH",
            run: members::set_config_epoch,
            summary: "Accepted for tools that set it. The cluster counts epochs itself.",
            args: &[int("config-epoch")],
            flags: ADMIN,
            ..ROW
        },
        Command {
            name: "SETSLOT",
            complexity: "O(1)",
            run: slot_placement::set,
            summary: "Marks a slot for migration, or gives it to a node.",
            args: &[
                int("slot"),
                one_of(
                    "subcommand",
                    &[
                        text("importing").shown_as("node-id").after("IMPORTING"),
                        text("migrating").shown_as("node-id").after("MIGRATING"),
                        text("node").shown_as("node-id").after("NODE"),
                        token("stable", "STABLE"),
                    ],
                ),
            ],
            ..PLACEMENT
        },
        Command {
            name: "SHARDS",
            run: queries::shards,
            summary: "Returns the shards with their slots and nodes.",
            complexity: PER_NODE,
            since: "7.0.0",
            flags: ASK,
            tips: VARIES,
            ..ROW
        },
        Command {
            name: "SLAVES",
            run: queries::replicas,
            summary: "Returns the replicas of a primary.",
            complexity: "O(N) for N replicas",
            args: NODE,
            flags: ASK_ADMIN,
            tips: VARIES,
            deprecated: Some(Deprecated { since: "5.0.0", instead: "`CLUSTER REPLICAS`" }),
            ..ROW
        },
        Command {
            name: "SLOT-STATS",
            run: slot_keys::stats,
            summary: "Returns the number of keys in each slot of this node's shard.",
            complexity: "O(N) for N slots, O(N*log(N)) with ORDERBY",
            since: "8.0.0",
            args: &[one_of(
                "filter",
                &[
                    block("slotsrange", &[int("start-slot"), int("end-slot")]).after("SLOTSRANGE"),
                    block(
                        "orderby",
                        &[
                            text("metric"),
                            int("limit").after("LIMIT").optional(),
                            one_of("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional(),
                        ],
                    )
                    .after("ORDERBY"),
                ],
            )],
            flags: ASK,
            tips: &["nondeterministic_output", "request_policy:all_shards"],
            ..ROW
        },
        Command {
            name: "SLOTS",
            run: queries::slots,
            summary: "Returns which nodes serve which slots.",
            complexity: PER_NODE,
            flags: ASK,
            tips: VARIES,
            deprecated: Some(Deprecated { since: "7.0.0", instead: "`CLUSTER SHARDS`" }),
            ..ROW
        },
        Command {
            name: "TOPOLOGY",
            run: topology::topology,
            summary: "Returns everything that this node knows of the cluster, as JSON, for `larder cluster`.",
            complexity: PER_NODE,
            since: SINCE_LARDER,
            flags: ASK_ADMIN.union(Flags::LOADING),
            tips: VARIES,
            ..ROW
        },
        gathered::RUNON,
        relay::DELIVER,
        relay::RELAY,
        relay::RELAYEVENTS,
        relay::RELAYTRACKING,
        transfer::CONFIRM,
        transfer::EXPORT,
        transfer::HOLD,
        transfer::PLACE,
        transfer::REMOVE,
        transfer::RENEW,
        transfer::UNHOLD,
        transfer::WATCH,
    ],
    ..ROW
};

const NODE: &[Arg] = &[text("node-id")];

const RANGES: &[Arg] = &[block("range", &[int("start-slot"), int("end-slot")]).many()];
