//! What must hold in the simulated cluster.

use super::{SimulatedNode, World};
use crate::id::{Id, ShardId};
use crate::orchestrator::OrchestratorSettings;
use crate::placement::place_except;
use crate::topology::{Topology, TopologyChange};
use larder_wire::slot::Slot;
use std::collections::BTreeMap;
use std::sync::Arc;

impl World {
    /// Checks that a replica with all data only leaves a shard if another such member has reported recently.
    pub(super) fn check_detach(&self, change: &TopologyChange) {
        let TopologyChange::Detach { shard: id, node } = change else { return };
        let Some(shard) = self.truth.shard(*id).filter(|shard| shard.has_complete_copy(*node)) else { return };
        let mut others = shard.members().filter(|other| other != node && shard.has_complete_copy(*other));
        assert!(
            others.any(|other| self.has_reported(other)),
            "{node} leaves shard {id} with possibly the only complete copy"
        );
    }

    /// Whether the node has reported to a leader recently.
    pub(super) fn has_reported(&self, id: Id) -> bool {
        self.last_reports.get(&id).is_some_and(|at| self.now - *at <= OrchestratorSettings::default().silence_max)
    }

    /// Checks that a node that accepts writes has all those that were acknowledged at `quorum`.
    pub(super) fn check_writes(&mut self, id: Id, shard: ShardId, epoch: u64) {
        if !self.checked.insert((shard, epoch)) {
            return;
        }
        let acknowledged = self.acknowledged.entry(shard).or_default();
        assert!(
            self.nodes[&id].writes.starts_with(acknowledged),
            "shard {shard} continues at epoch {epoch} without acknowledged writes"
        );
    }

    /// Checks that no slot has two nodes that would accept a write.
    pub(super) fn check_owners(&self) {
        let holders: Vec<(Id, ShardId, &SimulatedNode)> =
            self.nodes.iter().filter_map(|(id, node)| Some((*id, node.served_shard(self.now)?, node))).collect();
        let mut by_shard: BTreeMap<ShardId, Id> = BTreeMap::new();
        for (id, shard, _) in &holders {
            if let Some(other) = by_shard.insert(*shard, *id) {
                panic!("both {id} and {other} accept writes for shard {shard}");
            }
        }
        // Nodes with the same topology agree about the slots.
        let mut views: BTreeMap<*const Topology, BTreeMap<ShardId, (Id, &SimulatedNode)>> = BTreeMap::new();
        for (id, shard, node) in holders {
            views.entry(Arc::as_ptr(&node.view)).or_default().insert(shard, (id, node));
        }
        // Each shard has at most one holder. So only a slot whose shard differs between two topologies can have two.
        let maps = views.values().filter_map(|holders| Some(holders.first_key_value()?.1.1.view.slots()));
        let maps: Vec<_> = maps.collect();
        if maps.windows(2).all(|pair| pair[0] == pair[1]) {
            return;
        }
        let mut accepting: Vec<Option<Id>> = vec![None; Slot::all().len()];
        for holders in views.values() {
            let Some((_, (_, any))) = holders.first_key_value() else { continue };
            let last = holders.keys().last().map_or(0, |shard| shard.0 as usize);
            let mut by_number = vec![None; last + 1];
            for (shard, holder) in holders {
                by_number[shard.0 as usize] = Some(holder);
            }
            for (slot, owner) in any.view.slots().iter() {
                let holder = owner.and_then(|owner| *by_number.get(owner.0 as usize)?);
                let Some((id, _)) = holder.filter(|(_, node)| !node.fenced.contains_key(&slot)) else { continue };
                let other = accepting[slot.index()].replace(*id);
                assert_eq!(other, None, "both {id} and another node accept writes for slot {slot}");
            }
        }
    }

    /// Checks that a stable cluster serves all slots, is balanced, and has its replicas.
    pub(super) fn check_rest(&self, what: &str) {
        let truth = &self.truth;
        assert!(truth.moves().is_empty(), "{what}: slots still move");
        assert!(self.serves_all(), "{what}: some slots are not served; the topology is {truth:?}");
        let stays = |id: &Id| truth.node(*id).is_some_and(|node| !node.is_leaving);
        let staying: Vec<_> = truth.shards().iter().filter(|(_, shard)| shard.members().any(|id| stays(&id))).collect();
        let all: Vec<_> = truth.shards().iter().collect();
        let serving = if staying.is_empty() { &all } else { &staying };
        let weights = serving.iter().map(|(id, shard)| (**id, truth.weight(shard).try_into().expect("at least 1")));
        let target = place_except(truth.slots(), &weights.collect(), truth.manual_slots());
        assert!(target == *truth.slots(), "{what}: slots are not balanced");
        let data = truth.nodes().values().filter(|node| !node.is_leaving && !node.facts.is_witness).count();
        let wanted = usize::from(truth.replicas_wanted()).min((data / serving.len()).saturating_sub(1));
        for (id, shard) in serving {
            let replicas = shard.replicas.iter().filter(|id| stays(id)).count();
            assert!(replicas >= wanted || staying.is_empty(), "{what}: shard {id} has {replicas} of {wanted} replicas");
            assert_eq!(shard.in_sync, shard.members().collect(), "{what}: all members of shard {id} are in sync");
        }
        let voters = self.members.voters.len();
        assert!(voters % 2 == 1 && voters <= OrchestratorSettings::default().voters_max, "{what}: {voters} voters");
    }
}
