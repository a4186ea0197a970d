//! Assigns nodes to shards.
//!
//! Every shard should have the configured number of replicas. A new node first fills gaps. Further new nodes become
//! spare replicas, until there are enough of them to form a complete shard. So adding a node never leaves a shard
//! with too few replicas. Draining a node takes the same steps in reverse: if no spare can take its place, its shard is
//! dissolved, and the other members become spares.
//!
//! Nodes whose role an operator has chosen keep it.

#[cfg(test)]
mod tests;
mod zones;

use super::{OrchestratorView, replacement};
use crate::id::{Id, ShardId};
use crate::topology::{Shard, TopologyChange};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use zones::ZoneCounts;

/// Returns the next changes of roles, and the primaries that should hand over, each with its successor.
pub(super) fn decide(view: &OrchestratorView<'_>) -> (Vec<TopologyChange>, BTreeMap<ShardId, Id>) {
    let mut changes = drain(view);
    let hand_overs = hand_overs(view);
    let mut free = free_nodes(view);
    match under_replicated(view) {
        under_replicated if under_replicated.is_empty() => match zones::exchange(view, &free) {
            Some(step) => changes.extend(step),
            None => {
                changes.extend(create_shards(view, &mut free));
                changes.extend(attach_spares(view, free));
            }
        },
        under_replicated => changes.extend(fill_gaps(view, under_replicated, &mut free)),
    }
    (changes, hand_overs)
}

/// The nodes that can be added to a shard, in the order of their numbers.
fn free_nodes(view: &OrchestratorView<'_>) -> Vec<Id> {
    let is_free = |id: Id| {
        let node = view.topology.node(id);
        let has_none = node
            .is_some_and(|node| node.shard.is_none() && !node.facts.is_witness && !node.is_leaving && !node.is_manual);
        // It searches all nodes, so it comes last.
        let is_ready = || node.is_some_and(|node| !replacement::must_wait(view, id, node));
        has_none && view.is_alive(id) && !view.is_stopping(id) && !view.topology.has_abandoned_data(id) && is_ready()
    };
    let mut free: Vec<Id> = view.topology.nodes().keys().copied().filter(|id| is_free(*id)).collect();
    free.sort_by_key(|id| view.topology.node(*id).map(|node| node.number));
    free
}

fn zone<'a>(view: &OrchestratorView<'a>, id: Id) -> &'a str {
    view.topology.node(id).map_or("", |node| &node.facts.zone)
}

/// The number of replicas of a shard that are expected to remain.
fn staying_replicas(view: &OrchestratorView<'_>, shard: &Shard) -> usize {
    let others = shard.replicas.iter().filter(|id| view.is_staying(**id)).count();
    // One of the replicas will replace a primary that is being drained.
    if view.is_leaving(shard.primary) { others.saturating_sub(1) } else { others }
}

fn wanted(view: &OrchestratorView<'_>) -> usize {
    view.topology.replicas_wanted().into()
}

/// The shards with too few replicas, those with the fewest first.
fn under_replicated(view: &OrchestratorView<'_>) -> Vec<ShardId> {
    let staying = view.staying_shards();
    let mut under_replicated: Vec<(usize, ShardId)> = view
        .topology
        .shards()
        .iter()
        .filter(|(id, _)| staying.contains(id))
        .map(|(id, shard)| (staying_replicas(view, shard), *id))
        .filter(|(replicas, _)| *replicas < wanted(view))
        .collect();
    under_replicated.sort_unstable();
    under_replicated.into_iter().map(|(_, id)| id).collect()
}

/// Adds free nodes to shards that lack a replica. If there are none, frees spare replicas of other shards.
fn fill_gaps(view: &OrchestratorView<'_>, under_replicated: Vec<ShardId>, free: &mut Vec<Id>) -> Vec<TopologyChange> {
    let mut changes = Vec::new();
    let mut spares = spares(view);
    for id in under_replicated {
        let members: Vec<Id> = view.topology.shard(id).into_iter().flat_map(Shard::members).collect();
        if let Some(node) = take_from_other_zone(view, free, &members) {
            changes.push(TopologyChange::Attach { shard: id, node });
        } else if let Some((shard, node)) = spares.pop() {
            changes.push(TopologyChange::Detach { shard, node });
        }
    }
    changes
}

/// Takes a free node for a shard, from the zone with the fewest of its remaining members. Among equals, the zone with the
/// most free nodes goes first. Otherwise its nodes would be left over for the last shard.
fn take_from_other_zone(view: &OrchestratorView<'_>, free: &mut Vec<Id>, members: &[Id]) -> Option<Id> {
    let in_shard = ZoneCounts::of(view, members.iter().copied().filter(|id| view.is_staying(*id)));
    let in_free = ZoneCounts::of(view, free.iter().copied());
    let zones = free.iter().map(|id| zone(view, *id));
    let (at, _) = zones.enumerate().min_by_key(|(_, zone)| (in_shard.get(zone), Reverse(in_free.get(zone))))?;
    Some(free.remove(at))
}

/// Whether a replica can leave its shard without a loss of data. Either it does not have all data, or the primary is
/// alive and enough other live members are in sync. A silent member may have lost its data.
fn can_be_spared(view: &OrchestratorView<'_>, shard: &Shard, node: Id, replicas: usize) -> bool {
    let counts = |id: Id| id != node && view.is_staying(id) && view.is_alive(id);
    let others = shard.in_sync.iter().filter(|id| counts(**id)).count();
    let has_live_primary = view.is_alive(shard.primary) && shard.has_valid_primary();
    !shard.has_complete_copy(node) && !shard.lacks_complete_copy() || has_live_primary && others > replicas
}

/// The replicas beyond the configured number, with their shards.
fn spares(view: &OrchestratorView<'_>) -> Vec<(ShardId, Id)> {
    let mut spares = Vec::new();
    for (id, shard) in view.topology.shards() {
        let excess = staying_replicas(view, shard).saturating_sub(wanted(view));
        let may_leave = |id: &Id| view.is_staying(*id) && view.topology.node(*id).is_some_and(|node| !node.is_manual);
        let mut staying: Vec<Id> = shard.replicas.iter().copied().filter(may_leave).collect();
        // Replicas that are not in sync go first.
        staying.retain(|node| can_be_spared(view, shard, *node, wanted(view)));
        staying.sort_by_key(|id| (shard.in_sync.contains(id), view.topology.node(*id).map(|node| node.number)));
        spares.extend(staying.into_iter().take(excess).map(|node| (*id, node)));
    }
    spares
}

/// Creates complete shards from free nodes. The very first shard takes what is available.
fn create_shards(view: &OrchestratorView<'_>, free: &mut Vec<Id>) -> Vec<TopologyChange> {
    if view.topology.shards().is_empty() && !is_complete(view) {
        return Vec::new();
    }
    let mut changes = Vec::new();
    while free.len() > wanted(view) {
        changes.push(create_shard(view, free));
    }
    if changes.is_empty() && view.topology.shards().is_empty() && !free.is_empty() {
        changes.push(create_shard(view, free));
    }
    changes
}

/// Whether all founding nodes have joined and are alive, or the grace period is over.
fn is_complete(view: &OrchestratorView<'_>) -> bool {
    let all_alive = view.topology.nodes().keys().all(|id| view.is_alive(*id));
    let expected = view.topology.first_nodes().max(view.settings().founding_nodes);
    let all_joined = view.topology.nodes().len() as u64 >= expected;
    all_alive && all_joined || view.now.saturating_sub(view.orchestrator.leader_since) > view.settings().grace_period
}

/// Creates a shard from free nodes, in as many zones as possible.
fn create_shard(view: &OrchestratorView<'_>, free: &mut Vec<Id>) -> TopologyChange {
    let primary = free.remove(0);
    let mut members = vec![primary];
    for _ in 0..wanted(view) {
        let replica = take_from_other_zone(view, free, &members);
        members.extend(replica);
    }
    TopologyChange::NewShard { primary, replicas: members.split_off(1) }
}

/// Adds the remaining nodes to shards as spare replicas. If there are now enough spares for a shard of their own,
/// frees them instead.
fn attach_spares(view: &OrchestratorView<'_>, free: Vec<Id>) -> Vec<TopologyChange> {
    let staying = view.staying_shards();
    let spares = spares(view);
    if spares.len() + free.len() > wanted(view) {
        // Nodes that are already free count, too.
        let needed = (wanted(view) + 1).saturating_sub(free.len());
        return spares.into_iter().take(needed).map(|(shard, node)| TopologyChange::Detach { shard, node }).collect();
    }
    let mut replicas: BTreeMap<ShardId, usize> = view
        .topology
        .shards()
        .iter()
        .filter(|(id, _)| staying.contains(id))
        .map(|(id, shard)| (*id, staying_replicas(view, shard)))
        .collect();
    let attach = |node: Id| {
        let (shard, count) = replicas.iter_mut().min_by_key(|(id, count)| (**count, **id))?;
        *count += 1;
        Some(TopologyChange::Attach { shard: *shard, node })
    };
    free.into_iter().filter_map(attach).collect()
}

/// Removes drained replicas from their shards, and shards that no longer own slots.
fn drain(view: &OrchestratorView<'_>) -> Vec<TopologyChange> {
    let staying = view.staying_shards();
    let mut changes = Vec::new();
    for (id, shard) in view.topology.shards() {
        if !staying.contains(id) {
            let is_empty =
                !view.topology.has_slots(*id) && view.topology.moves().values().all(|slot_move| slot_move.to != *id);
            changes.extend(is_empty.then_some(TopologyChange::EndShard { shard: *id }));
            continue;
        }
        let can_leave = |node: &Id| view.is_leaving(*node) && can_be_spared(view, shard, *node, wanted(view));
        let leaving = shard.replicas.iter().filter(|node| can_leave(node));
        changes.extend(leaving.map(|node| TopologyChange::Detach { shard: *id, node: *node }));
    }
    changes
}

/// Removes shards that a drain leaves incomplete, as far as too few nodes remain to complete them. One shard always stays.
pub(super) fn drop_surplus_shards(view: &OrchestratorView<'_>, staying: &mut BTreeSet<ShardId>) {
    let size = wanted(view) + 1;
    let mut incomplete: Vec<(usize, Reverse<ShardId>)> = Vec::new();
    for (id, shard) in view.topology.shards() {
        if staying.contains(id) && shard.members().any(|member| view.is_leaving(member)) {
            let members = shard.members().filter(|member| view.is_staying(*member)).count();
            incomplete.extend((members < size).then_some((members, Reverse(*id))));
        }
    }
    if incomplete.is_empty() {
        return;
    }
    incomplete.sort_unstable();
    let nodes = view.topology.nodes().iter().filter(|(id, node)| !node.facts.is_witness && view.is_staying(**id));
    let surplus = staying.len().saturating_sub((nodes.count() / size).max(1));
    for (_, Reverse(id)) in incomplete.into_iter().take(surplus) {
        staying.remove(&id);
    }
}

/// The primaries that are being drained, cannot write, or have a failover requested, each with the replica that should take
/// over.
fn hand_overs(view: &OrchestratorView<'_>) -> BTreeMap<ShardId, Id> {
    let refuses_writes = |id: Id| view.state(id).is_some_and(|state| state.refuses_writes);
    let shards = view.topology.shards().iter();
    shards
        .filter(|(_, shard)| view.is_leaving(shard.primary) || refuses_writes(shard.primary))
        .filter_map(|(id, shard)| {
            let can_take_over = |node: &Id| {
                let is_staying = !view.is_leaving(*node) && !view.is_stopping(*node);
                let is_better = view.is_leaving(shard.primary) || !refuses_writes(*node);
                *node != shard.primary && view.is_alive(*node) && is_staying && is_better
            };
            shard.in_sync.iter().copied().find(can_take_over).map(|to| (*id, to))
        })
        .chain(view.orchestrator.requests.iter().filter(|(_, request)| !request.forced).map(|(id, it)| (*id, it.node)))
        .collect()
}
