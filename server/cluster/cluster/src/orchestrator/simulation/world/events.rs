//! What happens to the simulated cluster: failures, repairs, and an operator's commands.

use super::{SimulatedNode, World};
use crate::id::{Id, ShardId};
use crate::slot_ranges::SlotRanges;
use crate::topology::TopologyChange;
use larder_wire::slot::Slot;

impl World {
    /// Triggers a random event.
    pub fn random_event(&mut self) {
        let ids: Vec<Id> = self.nodes.keys().copied().collect();
        let id = ids[self.random.below(ids.len())];
        match self.random.below(32) {
            0..4 => self.kill(id),
            4..9 => self.restart_some(),
            9..11 => self.kill_leader(),
            11 => self.split(),
            12..15 => {
                for node in self.nodes.values_mut() {
                    node.group = 0;
                }
            }
            15 | 16 if self.nodes.len() < self.nodes_max => drop(self.add_node()),
            17 => self.drain(id),
            18 => self.operate(&TopologyChange::SetLeaving { node: id, is_leaving: false }),
            19 if self.cluster_survives(id) => drop(self.replace(id)),
            21 | 22 => drop(self.place_slots(id)),
            23 => {
                let slots = self.random_slots();
                self.operate(&TopologyChange::ReleaseSlots { slots });
            }
            24 => {
                let primary = ids[self.random.below(ids.len())];
                self.replicate(id, primary);
            }
            25 => self.operate(&TopologyChange::PlaceAutomatically),
            26..29 => self.promote_rashly(id),
            29.. if self.nodes[&id].is_alive => self.stop(id),
            _ => self.forget(id),
        }
    }

    /// Promotes a replica although its primary may be serving. The leases alone must prevent two writers.
    fn promote_rashly(&mut self, node: Id) {
        let Some(shard) = self.truth.node(node).and_then(|node| node.shard) else { return };
        let Some(epoch) = self.truth.shard(shard).map(|shard| shard.epoch) else { return };
        if self.nodes[&node].is_alive {
            self.operate(&TopologyChange::Promote { shard, epoch, node, forced: false });
        }
    }

    fn random_slots(&mut self) -> SlotRanges {
        let first = self.random.below(16_000);
        let len = self.random.below(384);
        Slot::all().skip(first).take(1 + len).collect()
    }

    /// An operator places some slots in the shard of a node.
    pub fn place_slots(&mut self, primary: Id) -> SlotRanges {
        let slots = self.random_slots();
        let may_assign = self.leader.as_ref().is_some_and(|(_, leader)| leader.may_assign_slots(self.now, &self.truth));
        if may_assign {
            self.operate(&TopologyChange::PlaceSlots { slots: slots.clone(), primary, may_move: true });
        }
        slots
    }

    /// An operator makes a node a replica.
    fn replicate(&mut self, node: Id, primary: Id) {
        if self.has_predecessor(node) {
            return;
        }
        let former = self.truth.node(node).and_then(|node| node.shard);
        self.operate(&TopologyChange::Replicate { node, primary });
        // The other members may have died just now.
        if let Some(former) = former {
            self.allow_loss(former);
        }
    }

    /// Lets the cluster place everything again.
    pub fn place_automatically(&mut self) {
        self.steps_until(|world| world.leader.is_some());
        self.operate(&TopologyChange::PlaceAutomatically);
    }

    pub fn manual_slots(&self) -> &SlotRanges {
        self.truth.manual_slots()
    }

    /// The slots in the shard of a node.
    pub fn owned_by(&self, id: Id) -> SlotRanges {
        self.truth.node(id).and_then(|node| node.shard).map_or_else(SlotRanges::default, |id| self.truth.slots_of(id))
    }

    /// Whether a majority of the voters remains if this node is lost for good. Otherwise
    /// the whole cluster would be lost.
    fn cluster_survives(&self, id: Id) -> bool {
        let lives = |voter: &&u64| {
            let other = self.numbered(**voter).filter(|other| *other != id);
            other.and_then(|other| self.nodes.get(&other)).is_some_and(|node| node.is_alive)
        };
        let voters = &self.members.voters;
        let left = voters.iter().filter(lives).count();
        self.joint.is_none() && left + 1 >= voters.len() && 2 * left > voters.len()
    }

    fn operate(&mut self, change: &TopologyChange) {
        if let Some(leader) = self.leader.as_ref().map(|(id, _)| *id) {
            self.propose(leader, change);
        }
    }

    pub fn drain(&mut self, id: Id) {
        self.operate(&TopologyChange::SetLeaving { node: id, is_leaving: true });
    }

    /// Whether the cluster still knows an earlier node at the address of this one. While this one has no role, it shows that the
    /// earlier one is gone.
    fn has_predecessor(&self, id: Id) -> bool {
        let Some(node) = self.nodes.get(&id) else { return false };
        self.truth.nodes().iter().any(|(other, it)| *other != id && it.facts.address == node.facts.address)
    }

    /// Removes a drained node from the cluster.
    fn forget(&mut self, id: Id) {
        let is_drained = self.truth.node(id).is_some_and(|node| node.is_leaving && node.shard.is_none());
        let next_voters = self.joint.iter().flatten();
        let voters: Vec<u64> = self.members.voters.iter().chain(next_voters).copied().collect();
        let votes = self.truth.node(id).is_some_and(|node| voters.contains(&node.number));
        if is_drained
            && !votes
            && !self.has_predecessor(id)
            && self.leader.as_ref().is_some_and(|(leader, _)| *leader != id)
        {
            self.operate(&TopologyChange::Forget { node: id, forced: false });
            if self.truth.node(id).is_none() {
                self.nodes.remove(&id);
            }
        }
    }

    fn split(&mut self) {
        let ids: Vec<Id> = self.nodes.keys().copied().collect();
        for id in ids {
            let group = self.random.below(3) as u8 / 2;
            self.node(id).group = group;
        }
    }

    fn kill_leader(&mut self) {
        if let Some(id) = self.leader.as_ref().map(|(id, _)| *id) {
            self.kill(id);
        }
    }

    /// Kills a node. Its data is lost.
    pub fn kill(&mut self, id: Id) {
        if let Some((_, orchestrator)) = &mut self.leader {
            orchestrator.note_gone(id);
        }
        let node = self.node(id);
        node.is_alive = false;
        node.stops_at = None;
        node.writes.clear();
        (node.source, node.is_loading) = (None, false);
        if let Some(shard) = self.truth.node(id).and_then(|node| node.shard) {
            self.allow_loss(shard);
        }
    }

    /// If no member that could become primary is left, the acknowledged writes may be lost. The
    /// guarantee only covers a minority.
    pub(super) fn allow_loss(&mut self, id: ShardId) {
        let Some(shard) = self.truth.shard(id) else { return };
        let acknowledged = self.acknowledged.get(&id).map_or(&[][..], |writes| writes);
        // A restarted node only counts once the topology has its new incarnation.
        let is_known = |id: &Id, node: &SimulatedNode| {
            self.truth.node(*id).is_some_and(|known| known.facts.incarnation == node.facts.incarnation)
        };
        let is_whole = |id: &Id| {
            let node = self.nodes.get(id).filter(|node| node.is_alive && is_known(id, node));
            node.is_some_and(|node| node.writes.starts_with(acknowledged))
        };
        if !shard.members().any(|id| shard.has_complete_copy(id) && is_whole(&id)) {
            self.acknowledged.remove(&id);
            self.stats.losses += 1;
        }
    }

    /// Restarts a node.
    pub fn restart(&mut self, id: Id) {
        let now = self.now;
        let node = self.node(id);
        node.is_alive = true;
        node.facts.incarnation += 1;
        node.restart_leases(id, now);
        node.hand_over_to = None;
        node.required_acks.clear();
        node.fenced.clear();
    }

    fn restart_some(&mut self) {
        let dead: Vec<Id> = self.nodes.iter().filter(|(_, node)| !node.is_alive).map(|(id, _)| *id).collect();
        if !dead.is_empty() {
            let id = dead[self.random.below(dead.len())];
            self.restart(id);
        }
    }

    /// Restarts all dead nodes, and ends all partitions.
    pub fn heal(&mut self) {
        let ids: Vec<Id> = self.nodes.keys().copied().collect();
        for id in ids {
            self.node(id).group = 0;
            if self.nodes[&id].stops_at.is_some() {
                self.kill(id);
            }
            if !self.nodes[&id].is_alive {
                self.restart(id);
            }
        }
    }
}
