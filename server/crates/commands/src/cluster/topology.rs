//! `CLUSTER TOPOLOGY`: everything that a node knows about the cluster, as JSON for `larder cluster`.

use super::{Args, Ctx, Outcome, REPLIED, view};
use larder_base::json::json_string;
use larder_cluster::id::{Id, ShardId};
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::{ClusterNode, Shard};
use larder_engine::Engine;
use larder_engine::cluster::{ClusterView, Health};
use larder_wire::slot::Slot;
use std::collections::BTreeMap;
use std::fmt::Display;

pub fn topology(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let text = topology_json(cx.engine, &*view(cx)?);
    cx.reply.text(&text);
    REPLIED
}

/// The reply of `CLUSTER TOPOLOGY`.
pub fn topology_json(engine: &Engine, view: &ClusterView) -> String {
    let peers = engine.cluster.peers();
    let own_offset = engine.replication.offset();
    let nodes = view.topology.nodes().iter().map(|(id, node)| {
        let peer = peers.get(id).copied().unwrap_or_default();
        let is_me = *id == view.me;
        let (health, offset) = if is_me { (Health::Online, own_offset) } else { (peer.health, peer.offset) };
        node_object(view, *id, node, health, offset)
    });
    let shards = view.topology.shards().iter().map(|(id, shard)| shard_object(view, *id, shard));
    object(&[
        ("cluster", maybe(view.topology.cluster().map(quoted))),
        ("epoch", view.topology.epoch().to_string()),
        ("me", quoted(view.me)),
        // The leader that reported the nodes' health; null if there is none and this node has checked itself.
        ("leader", maybe(engine.cluster.peers_reported_by().map(quoted))),
        ("replicas_wanted", view.topology.replicas_wanted().to_string()),
        ("nodes", list(nodes)),
        ("shards", list(shards)),
        ("moves", list(moves(view))),
        ("manual_slots", view.topology.manual_slots().len().to_string()),
    ])
}

fn node_object(view: &ClusterView, id: Id, node: &ClusterNode, health: Health, offset: u64) -> String {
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
    object(&[
        ("id", quoted(id)),
        ("number", node.number.to_string()),
        ("host", json_string(&facts.address.host)),
        ("port", facts.address.port.to_string()),
        ("bus_port", facts.address.bus_port.to_string()),
        // A string, as many JSON parsers keep only 53 bits of a number.
        ("incarnation", quoted(facts.incarnation)),
        ("zone", json_string(&facts.zone)),
        ("weight", facts.weight.to_string()),
        ("role", quoted(role)),
        ("shard", maybe(node.shard.map(|shard| shard.to_string()))),
        ("alive", health.is_up().to_string()),
        ("health", quoted(health_name)),
        ("leaving", node.is_leaving.to_string()),
        ("manual", node.is_manual.to_string()),
        ("offset", offset.to_string()),
    ])
}

fn shard_object(view: &ClusterView, id: ShardId, shard: &Shard) -> String {
    let ids = |ids: &mut dyn Iterator<Item = &Id>| list(ids.map(quoted));
    let slots =
        view.slot_ranges().iter().filter(|run| run.shard == id).map(|run| format!("[{},{}]", run.first, run.last));
    object(&[
        ("number", id.to_string()),
        ("epoch", shard.epoch.to_string()),
        ("primary", quoted(shard.primary)),
        ("replicas", ids(&mut shard.replicas.iter())),
        ("in_sync", ids(&mut shard.in_sync.iter())),
        ("eligible", ids(&mut shard.eligible.iter())),
        ("slots", list(slots)),
    ])
}

/// The migrating slots, grouped by source and target.
fn moves(view: &ClusterView) -> impl Iterator<Item = String> {
    let mut all: BTreeMap<(ShardId, ShardId), Vec<Slot>> = BTreeMap::new();
    for (slot, a) in view.topology.moves() {
        all.entry((a.from, a.to)).or_default().push(*slot);
    }
    all.into_iter().map(|((from, to), slots)| {
        let slots: SlotRanges = slots.into_iter().collect();
        let runs = slots.runs().iter().map(|(first, last)| format!("[{first},{last}]"));
        object(&[("from", from.to_string()), ("to", to.to_string()), ("slots", list(runs))])
    })
}

fn object(fields: &[(&str, String)]) -> String {
    let fields: Vec<String> = fields.iter().map(|(name, value)| format!("\"{name}\":{value}")).collect();
    format!("{{{}}}", fields.join(","))
}

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(","))
}

/// Quotes text that needs no escapes.
fn quoted(text: impl Display) -> String {
    format!("\"{text}\"")
}

fn maybe(value: Option<String>) -> String {
    value.unwrap_or_else(|| "null".into())
}
