//! Handing slots over before a stop. A shard whose last member stops is **vacated**: its slots move to the shards that stay
//! up, its **heirs**, as in a drain.
//!
//! The request is in the node's reports. So it ends with the node's incarnation, and the
//! next start gets a shard and its share of the slots like any new node.

use super::OrchestratorView;
use crate::id::{Id, ShardId};
use crate::node_state::StopIntent;
use crate::topology::{ClusterNode, Shard, TopologyChange};
use std::collections::BTreeSet;

impl OrchestratorView<'_> {
    pub(super) fn is_vacating(&self, shard: &Shard) -> bool {
        self.state(shard.primary).is_some_and(|state| state.intent == StopIntent::Vacates)
            && self.is_alive(shard.primary)
            && self.may_vacate(shard)
    }

    pub(super) fn has_vacating_shard(&self, node: &ClusterNode) -> bool {
        node.shard.and_then(|id| self.topology.shard(id)).is_some_and(|shard| self.is_vacating(shard))
    }

    /// The shards that are being vacated.
    pub(super) fn vacating_shards(&self) -> BTreeSet<ShardId> {
        self.topology.shards().iter().filter(|(_, shard)| self.is_vacating(shard)).map(|(id, _)| *id).collect()
    }

    /// Whether a shard can take slots for as long as a stop lasts.
    pub(super) fn is_heir(&self, shard: &Shard) -> bool {
        shard.members().any(|id| shard.has_complete_copy(id) && self.stays_up(id) && !self.is_leaving(id))
    }

    /// A replica is the cheaper successor. Slots that an operator has placed would not find their way back.
    fn may_vacate(&self, shard: &Shard) -> bool {
        let is_manual =
            !self.topology.manual_slots().is_empty() || self.topology.nodes().values().any(|node| node.is_manual);
        let has_successor = shard.replicas.iter().any(|id| self.stays_up(*id)) || self.has_new_replica();
        shard.has_valid_primary()
            && !is_manual
            && !has_successor
            && self.topology.shards().values().any(|other| self.is_heir(other))
    }
}

/// Removes the nodes that have handed everything over and stay away, as after a cluster was made smaller.
pub(super) fn forget_absent_nodes(view: &OrchestratorView<'_>) -> Vec<TopologyChange> {
    let is_absent = |(id, node): &(&Id, &ClusterNode)| {
        let has_no_task = node.shard.is_none() && !node.facts.is_witness && !node.is_manual && !node.is_leaving;
        has_no_task && !view.topology.has_abandoned_data(**id) && view.absence(**id) > view.settings().forget_after
    };
    let absent = view.topology.nodes().iter().filter(is_absent);
    absent.map(|(id, _)| TopologyChange::Forget { node: *id, forced: false }).collect()
}
