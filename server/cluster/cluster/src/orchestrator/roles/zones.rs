//! Spreads the members of each shard over the zones, in whatever order the nodes have joined.
//!
//! A shard never gives up a copy for that. An **exchange** first attaches a free node, and detaches a replica of another
//! zone once the newcomer is in sync. So it needs a node beyond those of the complete shards. Nodes that are about to
//! form a shard take part in exchanges first.
//!
//! Attaching and detaching use one measure, [`Surplus`]. Each exchange therefore leaves fewer shards within one zone, or
//! lowers the sum of the squared numbers of members per zone, and none is undone.

use super::{can_be_spared, wanted, zone};
use crate::id::{Id, ShardId};
use crate::orchestrator::OrchestratorView;
use crate::topology::{Shard, TopologyChange};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The number of nodes in each zone.
pub(super) struct ZoneCounts<'a>(BTreeMap<&'a str, usize>);

impl<'a> ZoneCounts<'a> {
    pub(super) fn of(view: &OrchestratorView<'a>, nodes: impl Iterator<Item = Id>) -> ZoneCounts<'a> {
        let mut counts = BTreeMap::new();
        for id in nodes {
            *counts.entry(zone(view, id)).or_default() += 1;
        }
        ZoneCounts(counts)
    }

    pub(super) fn get(&self, zone: &str) -> usize {
        self.0.get(zone).copied().unwrap_or(0)
    }
}

/// How well a shard can do without one of its members in a zone. The member with the greatest surplus leaves.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Surplus {
    /// Whether the member can leave without confining the shard to one zone.
    is_dispensable: bool,
    /// The zone's share of the shard minus its share of the nodes for new shards, scaled to an integer.
    crowding: i64,
}

/// The nodes that complete shards do not need: free nodes and spare replicas.
struct NodePool {
    nodes: usize,
    shard_size: usize,
}

impl NodePool {
    fn can_form_shard(&self) -> bool {
        self.nodes >= self.shard_size
    }

    fn surplus(&self, members: &ZoneCounts<'_>, free: &ZoneCounts<'_>, zone: &str) -> Surplus {
        let (in_shard, in_pool) = (members.get(zone), free.get(zone));
        let crowding = match self.can_form_shard() {
            true => (in_shard * self.nodes) as i64 - (in_pool * self.shard_size) as i64,
            false => in_shard as i64,
        };
        Surplus { is_dispensable: in_shard > 1 || members.0.len() > 2, crowding }
    }
}

/// Returns the next step of an exchange, which is empty while a replica catches up. `None` if no exchange helps.
pub(super) fn exchange(view: &OrchestratorView<'_>, free: &[Id]) -> Option<Vec<TopologyChange>> {
    let data_nodes = view.topology.nodes().iter().filter(|(_, node)| !node.facts.is_witness).map(|(id, _)| *id);
    if wanted(view) == 0 || ZoneCounts::of(view, data_nodes).0.len() < 2 {
        return None;
    }
    let shards = view.topology.shards().iter().map(|(id, shard)| (*id, shard));
    let (with_spares, complete): (Vec<_>, Vec<_>) =
        shards.filter(|(_, shard)| is_steady(view, shard)).partition(|(_, shard)| spare_count(view, shard) > 0);
    let spares: usize = with_spares.iter().map(|(_, shard)| spare_count(view, shard)).sum();
    let pool = NodePool { nodes: free.len() + spares, shard_size: wanted(view) + 1 };
    let mut ready_spares =
        with_spares.iter().filter_map(|(id, shard)| Some((*id, ready_spare(view, &pool, shard, free)?)));
    let detach = |(shard, node): (ShardId, Id)| TopologyChange::Detach { shard, node };
    if pool.can_form_shard() && spares > 0 {
        return Some(ready_spares.next().map(detach).into_iter().collect());
    }
    let change = best_attachment(view, &pool, &complete, free).or_else(|| {
        let helps_elsewhere = |node: Id| free.is_empty() && best_attachment(view, &pool, &complete, &[node]).is_some();
        ready_spares.find(|(_, node)| helps_elsewhere(*node)).map(detach)
    });
    change.map(|change| vec![change])
}

/// Whether all members of a shard are alive and will remain.
fn is_steady(view: &OrchestratorView<'_>, shard: &Shard) -> bool {
    let is_well = |id: Id| view.is_alive(id) && !view.is_leaving(id) && !view.is_stopping(id);
    shard.has_valid_primary() && shard.members().all(is_well)
}

/// The replicas that no operator has placed.
fn movable_replicas(view: &OrchestratorView<'_>, shard: &Shard) -> Vec<Id> {
    shard.replicas.iter().copied().filter(|id| view.topology.node(*id).is_some_and(|node| !node.is_manual)).collect()
}

fn spare_count(view: &OrchestratorView<'_>, shard: &Shard) -> usize {
    shard.replicas.len().saturating_sub(wanted(view)).min(movable_replicas(view, shard).len())
}

/// The replica with the greatest surplus, once enough others are in sync.
fn ready_spare(view: &OrchestratorView<'_>, pool: &NodePool, shard: &Shard, free: &[Id]) -> Option<Id> {
    let members = ZoneCounts::of(view, shard.members());
    let free = ZoneCounts::of(view, free.iter().copied());
    let is_ready = |id: Id| can_be_spared(view, shard, id, wanted(view));
    let rank = |id: &Id| (pool.surplus(&members, &free, zone(view, *id)), is_ready(*id), !shard.in_sync.contains(id));
    movable_replicas(view, shard).into_iter().max_by_key(rank).filter(|id| is_ready(*id))
}

/// Attaches the free node that improves one of these shards the most, if any does.
fn best_attachment(
    view: &OrchestratorView<'_>,
    pool: &NodePool,
    shards: &[(ShardId, &Shard)],
    free: &[Id],
) -> Option<TopologyChange> {
    let first_by_zone: BTreeMap<&str, Id> = free.iter().rev().map(|id| (zone(view, *id), *id)).collect();
    let mut attachments = Vec::new();
    for node in first_by_zone.into_values() {
        let still_free = ZoneCounts::of(view, free.iter().copied().filter(|id| *id != node));
        for (id, shard) in shards {
            let members = ZoneCounts::of(view, shard.members().chain([node]));
            let surplus = |member: Id| pool.surplus(&members, &still_free, zone(view, member));
            let own = surplus(node);
            if let Some(other) = movable_replicas(view, shard).into_iter().map(surplus).max().filter(|it| *it > own) {
                // Shards that are confined to one zone come first.
                attachments.push((own.is_dispensable, Reverse(other.crowding - own.crowding), *id, node));
            }
        }
    }
    attachments.into_iter().min().map(|(.., shard, node)| TopologyChange::Attach { shard, node })
}
