//! Commands by which an operator adds, removes and assigns nodes: `MEET`, `FORGET`, `REPLICATE`, `RESET` and
//! `SET-CONFIG-EPOCH`. Checks and errors are those of Redis.

use super::cluster_requests::request_for_operator;
use super::queries::find_node;
use super::{Args, Ctx, ErrorReply, Outcome, REPLIED, view};
use larder_base::number::parse_i64;
use larder_cluster::id::Id;
use larder_cluster::topology::{ClusterNode, TopologyChange};
use larder_config::node_address::BUS_PORT_OFFSET;
use larder_engine::cluster::{ClusterRequest, ClusterView, Health, PeerStatuses};
use std::net::IpAddr;

/// `CLUSTER MEET ip port [bus-port]`. As in Redis, the nodes meet after the reply.
pub fn meet(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    view(cx)?;
    if args.len() > 3 {
        return Err(ErrorReply::subcommand_syntax("CLUSTER", b"meet"));
    }
    let (host, port) = (args.word()?, args.word()?);
    let shown = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
    let port_error =
        |kind: &str, word: &[u8]| ErrorReply::owned(format!("ERR Invalid TCP {kind} port specified: {}", shown(word)));
    let client_port = parse_i64(port).ok_or_else(|| port_error("base", port))?;
    let bus_port = match args.is_empty() {
        true => client_port + i64::from(BUS_PORT_OFFSET),
        false => {
            let word = args.word()?;
            parse_i64(word).ok_or_else(|| port_error("bus", word))?
        }
    };
    let address = std::str::from_utf8(host).ok().and_then(|host| host.parse::<IpAddr>().ok());
    let is_port = |port: i64| u16::try_from(port).ok().filter(|port| *port > 0);
    let (Some(address), Some(_), Some(bus_port)) = (address, is_port(client_port), is_port(bus_port)) else {
        return Err(ErrorReply::owned(format!("ERR Invalid node address specified: {}:{}", shown(host), shown(port))));
    };
    let request = ClusterRequest::Meet { host: address.to_string(), bus_port };
    request_for_operator(cx, |_| Ok(Some(request)), |_| true)
}

/// `CLUSTER FORGET`. A node that serves slots hands them over first.
pub fn forget(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let word = args.word()?;
    let cluster = &cx.engine.cluster;
    let make_request = |view: &ClusterView| {
        let (id, node) = match find_node(view, word) {
            Ok(found) => found,
            Err(_) if parse_id(word).is_some_and(|id| cluster.was_removed(id)) => return Ok(None),
            Err(error) => return Err(error),
        };
        if id == view.me {
            return Err(ErrorReply::text("ERR I tried hard but I can't forget myself..."));
        }
        if !view.is_primary && view.own_shard().is_some_and(|shard| shard.primary == id) {
            return Err(ErrorReply::text("ERR Can't forget my master!"));
        }
        let change = match must_hand_over(view, id, node, &cluster.peers()) {
            true => TopologyChange::SetLeaving { node: id, is_leaving: true },
            false => TopologyChange::Forget { node: id, forced: node.shard.is_some() },
        };
        Ok(Some(ClusterRequest::Change(change)))
    };
    request_for_operator(cx, make_request, |_| true)
}

fn parse_id(word: &[u8]) -> Option<Id> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

/// Whether a node has to hand data over before it can be removed. A failed node cannot do that.
fn must_hand_over(view: &ClusterView, id: Id, node: &ClusterNode, peers: &PeerStatuses) -> bool {
    let Some((number, shard)) = node.shard.and_then(|shard| Some((shard, view.topology.shard(shard)?))) else {
        return false;
    };
    let has_failed = peers.get(&id).is_some_and(|peer| peer.health == Health::Failed);
    let has_slots = view.slot_ranges().iter().any(|range| range.shard == number)
        || view.topology.moves().values().any(|slot_move| slot_move.to == number);
    let others_have_all = shard.members().any(|member| member != id && shard.has_complete_copy(member));
    has_slots && !has_failed && (shard.primary == id || !others_have_all)
}

/// `CLUSTER REPLICATE`.
pub fn replicate(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let word = args.word()?;
    let keys = cx.engine.store.keys(0);
    let make_request = |view: &ClusterView| {
        let (id, node) = find_node(view, word)?;
        if id == view.me {
            return Err(ErrorReply::text("ERR Can't replicate myself"));
        }
        if !view.topology.is_primary(id) {
            return Err(ErrorReply::text("ERR I can only replicate a master, not a replica."));
        }
        let has_slots = view.slot_ranges().iter().any(|range| Some(range.shard) == view.shard);
        if view.is_primary && (has_slots || keys > 0) {
            return Err(ErrorReply::text("ERR To set a master the node must be empty and without assigned slots."));
        }
        let change = TopologyChange::Replicate { node: view.me, primary: id };
        Ok((node.shard != view.shard).then_some(ClusterRequest::Change(change)))
    };
    request_for_operator(cx, make_request, |_| true)
}

/// `CLUSTER RESET [HARD | SOFT]`.
pub fn reset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let view = view(cx)?;
    if args.len() > 1 {
        return Err(ErrorReply::subcommand_syntax("CLUSTER", b"reset"));
    }
    let is_hard = args.take("HARD");
    if !is_hard {
        args.take("SOFT");
    }
    args.expect_end()?;
    let is_waiting = cx.session.pending.cluster_request().is_some();
    if !is_waiting && (view.is_primary || view.shard.is_none()) && cx.engine.store.keys(0) > 0 {
        return Err(ErrorReply::text("ERR CLUSTER RESET can't be called with master nodes containing keys"));
    }
    request_for_operator(cx, |_| Ok(Some(ClusterRequest::Reset { is_hard })), |_| true)
}

/// `CLUSTER SET-CONFIG-EPOCH`. The cluster counts its epochs itself, so the number is only remembered.
pub fn set_config_epoch(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let view = view(cx)?;
    let epoch = args.int()?;
    let Ok(epoch) = u64::try_from(epoch) else {
        return Err(ErrorReply::owned(format!("ERR Invalid config epoch specified: {epoch}")));
    };
    if view.topology.nodes().len() > 1 {
        return Err(ErrorReply::text(
            "ERR The user can assign a config epoch only when the node does not know any other node.",
        ));
    }
    if !cx.engine.cluster.set_config_epoch(epoch) {
        return Err(ErrorReply::text("ERR Node config epoch is already non-zero"));
    }
    cx.reply.ok();
    REPLIED
}
