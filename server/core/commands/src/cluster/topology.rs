//! `CLUSTER TOPOLOGY`: everything that a node knows about the cluster, as JSON for `larder cluster`.

use super::{Args, Ctx, Outcome, REPLIED, view};
use larder_cluster::id::{Id, ShardId};
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::{ClusterNode, Shard};
use larder_engine::Engine;
use larder_engine::cluster::{Availability, ClusterView, Health};
use larder_wire::slot::Slot;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub fn topology(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let text = topology_json(cx.engine, &*view(cx)?).to_string();
    cx.reply.text(&text);
    REPLIED
}

/// The reply of `CLUSTER TOPOLOGY`.
pub fn topology_json(engine: &Engine, view: &ClusterView) -> Value {
    let peers = engine.cluster.peers();
    let availability = Availability::of(&engine.cluster, view);
    let own_offset = engine.replication.offset();
    let nodes = view.topology.nodes().iter().map(|(id, node)| {
        let peer = peers.get(id).copied().unwrap_or_default();
        let is_me = *id == view.me;
        let (health, offset) = if is_me { (Health::Online, own_offset) } else { (peer.health, peer.offset) };
        node_object(view, *id, node, health, offset)
    });
    let shards = view.topology.shards().iter().map(|(id, shard)| shard_object(view, *id, shard));
    let refused = engine.cluster.joining.refused(engine.cluster.now());
    let refused = refused.into_iter().map(|(address, reason)| json!({ "address": address, "reason": reason }));
    json!({
        "cluster": view.topology.cluster().map(|id| id.to_string()),
        "epoch": view.topology.epoch(),
        "me": view.me.to_string(),
        // The leader that reported the nodes' health; null if there is none and this node has checked itself.
        "leader": availability.control.leader().map(|id| id.to_string()),
        "replicas_wanted": view.topology.replicas_wanted(),
        "nodes": nodes.collect::<Vec<Value>>(),
        "shards": shards.collect::<Vec<Value>>(),
        "moves": moves(view),
        "manual_slots": view.topology.manual_slots().len(),
        "voters": availability.control.voters.iter().map(Id::to_string).collect::<Vec<String>>(),
        "other_version": availability.control.other_version.iter().map(Id::to_string).collect::<Vec<String>>(),
        "unserved_shards": availability.unserved_shards().iter().map(|shard| shard.0).collect::<Vec<_>>(),
        // Nodes that have recently asked to join.
        "refused": refused.collect::<Vec<Value>>(),
    })
}

fn node_object(view: &ClusterView, id: Id, node: &ClusterNode, health: Health, offset: u64) -> Value {
    let facts = &node.facts;
    let role = match node.shard {
        Some(_) if view.topology.is_primary(id) => "primary",
        Some(_) => "replica",
        None if facts.is_witness => "witness",
        None => "spare",
    };
    let health_name = match health {
        Health::Online => "online",
        Health::Loading => "loading",
        Health::Suspected => "suspected",
        Health::Failed => "failed",
    };
    json!({
        "id": id.to_string(),
        "number": node.number,
        "host": facts.address.host,
        "port": facts.address.port,
        "bus_port": facts.address.bus_port,
        // A string, as many JSON parsers keep only 53 bits of a number.
        "incarnation": facts.incarnation.to_string(),
        "zone": facts.zone,
        "weight": facts.weight,
        "role": role,
        "shard": node.shard.map(|shard| shard.0),
        "alive": health.is_up(),
        "health": health_name,
        "leaving": node.is_leaving,
        "manual": node.is_manual,
        "offset": offset,
    })
}

fn shard_object(view: &ClusterView, id: ShardId, shard: &Shard) -> Value {
    let ids = |ids: &BTreeSet<Id>| -> Vec<String> { ids.iter().map(Id::to_string).collect() };
    let slots: Vec<[u16; 2]> =
        view.slot_ranges().iter().filter(|run| run.shard == id).map(|run| [run.first, run.last]).collect();
    json!({
        "number": id.0,
        "epoch": shard.epoch,
        "primary": shard.primary.to_string(),
        "replicas": ids(&shard.replicas),
        "in_sync": ids(&shard.in_sync),
        "eligible": ids(&shard.eligible),
        "slots": slots,
    })
}

/// The migrating slots, grouped by source and target.
fn moves(view: &ClusterView) -> Vec<Value> {
    let mut all: BTreeMap<(ShardId, ShardId), Vec<Slot>> = BTreeMap::new();
    for (slot, a) in view.topology.moves() {
        all.entry((a.from, a.to)).or_default().push(*slot);
    }
    let objects = all.into_iter().map(|((from, to), slots)| {
        let slots: SlotRanges = slots.into_iter().collect();
        let runs: Vec<[u16; 2]> = slots.runs().iter().map(|(first, last)| [first.number(), last.number()]).collect();
        json!({ "from": from.0, "to": to.0, "slots": runs })
    });
    objects.collect()
}
