//! The command `SENTINEL`. Its replies have all fields of Redis Sentinel's, since clients parse them. Those about pings and
//! votes between Sentinels, which do not happen here, are constants.

use crate::answer::{Answer, Instance};
use crate::commands::{answer, sentinel};
use crate::libraries::ReplicaNeed;
use larder_commands::help::HELP;
use larder_commands::prelude::*;
use larder_engine::clients::Client;
use larder_engine::cluster::Availability;
use std::sync::Arc;

pub const SENTINEL: Command = Command {
    name: "SENTINEL",
    summary: "Tells clients which node to use.",
    subcommands: &[
        CKQUORUM,
        Command { name: "FAILOVER", ..REFUSED },
        GET_MASTER_ADDR_BY_NAME,
        HELP,
        MASTER,
        MASTERS,
        Command { name: "MONITOR", ..REFUSED },
        MYID,
        Command { name: "REMOVE", ..REFUSED },
        REPLICAS,
        Command { name: "RESET", ..REFUSED },
        SENTINELS,
        Command { name: "SET", ..REFUSED },
        Command { name: "SLAVES", ..REPLICAS },
    ],
    ..QUERY
};

const QUERY: Command = Command { since: "2.8.4", group: CommandGroup::Server, ..COMMAND };

/// A query about the primary with a given name.
const NAMED_QUERY: Command = Command { args: &[text("master-name")], ..QUERY };

const REFUSED: Command = Command {
    run: |_, _| {
        Err(ErrorReply::text(
            "ERR sentinel-port only tells clients which node to use. The cluster fails over by itself, or after CLUSTER \
             FAILOVER on a replica's port",
        ))
    },
    summary: "Is refused: the cluster manages its nodes itself.",
    ignores_extra_args: true,
    ..QUERY
};

/// The names and values that describe an instance.
type Fields = Vec<(&'static str, String)>;

/// The answer, if the next argument is `sentinel-name`.
fn named_answer(cx: &Ctx<'_>, args: &mut Args<'_>) -> Result<Arc<Answer>, ErrorReply> {
    if args.word()? != sentinel(cx.engine)?.name.as_bytes() {
        return Err(ErrorReply::text("ERR No such master with that name"));
    }
    answer(cx.engine)
}

/// The replicas to list for a client, which depends on its library.
pub fn replicas<'a>(answer: &'a Answer, client: &Client) -> &'a [Instance] {
    if ReplicaNeed::of(client) == ReplicaNeed::None { &[] } else { &answer.replicas }
}

/// The other nodes that a client can ask with the same TLS settings, each with its port.
pub fn other_sentinels<'a>(answer: &'a Answer, client: &Client) -> Vec<(&'a Instance, u16)> {
    answer.sentinels.iter().filter_map(|node| Some((node, node.ports.sentinel.get(client.uses_tls())?))).collect()
}

const GET_MASTER_ADDR_BY_NAME: Command = Command {
    name: "GET-MASTER-ADDR-BY-NAME",
    run: get_master_addr_by_name,
    summary: "Returns the host and the forward-port of the primary.",
    ..NAMED_QUERY
};

fn get_master_addr_by_name(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.word()? != sentinel(cx.engine)?.name.as_bytes() {
        cx.reply.null_array();
        return REPLIED;
    }
    let primary = &answer(cx.engine)?.primary;
    cx.reply.array(2);
    cx.reply.text(&primary.host);
    cx.reply.bulk_int(primary.forward_port(cx.session.client.uses_tls()).into());
    REPLIED
}

const MASTER: Command = Command { name: "MASTER", run: master, summary: "Describes the primary.", ..NAMED_QUERY };

fn master(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let answer = named_answer(cx, args)?;
    let fields = primary_fields(cx, &answer)?;
    reply_fields(cx.reply, &fields);
    REPLIED
}

const MASTERS: Command =
    Command { name: "MASTERS", run: masters, summary: "Describes the primary, in a list of one.", ..QUERY };

fn masters(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let answer = answer(cx.engine)?;
    let fields = primary_fields(cx, &answer)?;
    cx.reply.array(1);
    reply_fields(cx.reply, &fields);
    REPLIED
}

fn primary_fields(cx: &Ctx<'_>, answer: &Answer) -> Result<Fields, ErrorReply> {
    let client = &cx.session.client;
    let primary = &answer.primary;
    let name = sentinel(cx.engine)?.name.clone();
    let mut fields = common_fields(cx, primary, "master", name, primary.forward_port(client.uses_tls()));
    let voters = cx.engine.cluster.control_status().voters.len();
    fields.extend(role_fields("master"));
    fields.extend([
        ("config-epoch", answer.epoch.to_string()),
        ("num-slaves", replicas(answer, client).len().to_string()),
        ("num-other-sentinels", other_sentinels(answer, client).len().to_string()),
        ("quorum", (voters / 2 + 1).to_string()),
        ("failover-timeout", "180000".into()),
        ("parallel-syncs", "1".into()),
    ]);
    Ok(fields)
}

const REPLICAS: Command = Command {
    name: "REPLICAS",
    run: list_replicas,
    summary: "Describes the primary's replicas, to libraries that need one. Others get an empty list.",
    ..NAMED_QUERY
};

fn list_replicas(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let answer = named_answer(cx, args)?;
    let uses_tls = cx.session.client.uses_tls();
    let replicas = replicas(&answer, &cx.session.client);
    cx.reply.array(replicas.len());
    for replica in replicas {
        let port = replica.forward_port(uses_tls);
        let mut fields = common_fields(cx, replica, "slave", format!("{}:{port}", replica.host), port);
        fields.extend(role_fields("slave"));
        fields.extend([
            ("master-link-down-time", "0".into()),
            ("master-link-status", if answer.primary.down_since_ms.is_some() { "err" } else { "ok" }.into()),
            ("master-host", answer.primary.host.clone()),
            ("master-port", answer.primary.forward_port(uses_tls).to_string()),
            ("slave-priority", "100".into()),
            ("slave-repl-offset", replica.offset.to_string()),
            ("replica-announced", "1".into()),
        ]);
        reply_fields(cx.reply, &fields);
    }
    REPLIED
}

const SENTINELS: Command = Command {
    name: "SENTINELS",
    run: list_sentinels,
    summary: "Describes the other nodes that have a sentinel-port.",
    ..NAMED_QUERY
};

fn list_sentinels(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let answer = named_answer(cx, args)?;
    let others = other_sentinels(&answer, &cx.session.client);
    cx.reply.array(others.len());
    for (node, port) in others {
        let mut fields = common_fields(cx, node, "sentinel", node.id.to_string(), port);
        fields.extend([
            ("last-hello-message", silence_ms(cx, node).to_string()),
            ("voted-leader", "?".into()),
            ("voted-leader-epoch", "0".into()),
        ]);
        reply_fields(cx.reply, &fields);
    }
    REPLIED
}

const MYID: Command = Command { name: "MYID", run: myid, summary: "Returns the id of this node.", ..QUERY };

fn myid(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.reply.text(&cx.engine.cluster.view().me.to_string());
    REPLIED
}

const CKQUORUM: Command = Command {
    name: "CKQUORUM",
    run: ckquorum,
    summary: "Checks that enough voters are reachable for a failover.",
    ..NAMED_QUERY
};

fn ckquorum(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    named_answer(cx, args)?;
    let view = cx.engine.cluster.view();
    let availability = Availability::of(&cx.engine.cluster, &view);
    let usable = availability.reachable_voters();
    if !availability.has_majority() {
        return Err(ErrorReply::owned(format!(
            "NOQUORUM {usable} usable Sentinels. Not enough available Sentinels to reach the majority and authorize a \
             failover"
        )));
    }
    cx.reply.simple(&format!("OK {usable} usable Sentinels. Quorum and failover authorization can be reached"));
    REPLIED
}

/// The fields that primaries, replicas and Sentinels share.
fn common_fields(cx: &Ctx<'_>, node: &Instance, role: &str, name: String, port: u16) -> Fields {
    let is_down = node.down_since_ms.is_some();
    let silence = silence_ms(cx, node).to_string();
    let mut fields = vec![
        ("name", name),
        ("ip", node.host.clone()),
        ("port", port.to_string()),
        ("runid", node.id.to_string()),
        ("flags", if is_down { format!("s_down,{role},disconnected") } else { role.into() }),
        ("link-pending-commands", "0".into()),
        ("link-refcount", "1".into()),
        ("last-ping-sent", silence.clone()),
        ("last-ok-ping-reply", silence.clone()),
        ("last-ping-reply", silence.clone()),
    ];
    if is_down {
        fields.push(("s-down-time", silence));
    }
    fields.push(("down-after-milliseconds", cx.engine.settings.cluster_node_timeout().as_millis().to_string()));
    fields
}

fn role_fields(role: &str) -> [(&'static str, String); 3] {
    [("info-refresh", "0".into()), ("role-reported", role.into()), ("role-reported-time", "0".into())]
}

/// How long a node that has failed has been silent. 0 for the others, and if this node has never seen it.
fn silence_ms(cx: &Ctx<'_>, node: &Instance) -> u64 {
    match node.down_since_ms {
        None | Some(0) => 0,
        Some(since_ms) => cx.now_ms().saturating_sub(since_ms),
    }
}

fn reply_fields(reply: &mut Reply, fields: &Fields) {
    reply.map(fields.len());
    for (name, value) in fields {
        reply.text(name);
        reply.text(value);
    }
}
