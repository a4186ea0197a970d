//! Changes by an operator: the requests behind `CLUSTER MEET`, `ADDSLOTS`, `DELSLOTS`, `SETSLOT` and `REPLICATE`.
//!
//! Repeating a change has no effect and is no error, since several nodes may get the same command. The changes name
//! nodes, not shards. A shard has another number after its node has joined another cluster.

use super::change::{ChangeError, check_facts, ensure};
use super::{NODES_MAX, NodeFacts, SlotMove, Topology, TopologyChange};
use crate::id::{Id, ShardId};
use crate::slot_ranges::SlotRanges;
use larder_wire::slot::Slot;

impl Topology {
    /// Whether the cluster has one node, which an operator has not given any slot yet.
    pub(super) fn is_unused(&self) -> bool {
        self.nodes.len() == 1 && !self.manual_slots.is_empty() && self.slots.owners().iter().all(Option::is_none)
    }

    /// Whether this node has founded the cluster by itself, and neither another node nor an operator has changed it since.
    pub fn is_as_founded_by(&self, id: Id) -> bool {
        self.nodes.len() == 1
            && self.nodes.get(&id).is_some_and(|node| !node.is_manual && !node.is_leaving)
            && self.manual_slots.is_empty()
    }

    pub(super) fn place_manually(&mut self, index: u64) -> Result<(), ChangeError> {
        let founder = self.nodes.keys().next().copied().filter(|id| self.is_as_founded_by(*id));
        let founder = founder.ok_or(ChangeError::NoChange)?;
        let node = self.nodes.get(&founder).ok_or(ChangeError::NoNode(founder))?;
        ensure(!node.facts.is_witness, || ChangeError::Witness(founder))?;
        if node.shard.is_none() {
            self.new_shard(index, founder, &[])?;
        }
        self.release_slots(index, &SlotRanges::all())?;
        self.nodes.values_mut().for_each(|node| node.is_manual = true);
        Ok(())
    }

    /// Whether a change by an operator is superfluous. The same command is sent to several nodes, and some of them may not
    /// know yet that the first one has had its effect.
    pub fn has_already(&self, change: &TopologyChange) -> bool {
        match change {
            TopologyChange::PlaceSlots { slots, primary, .. } => {
                let shard = self.nodes.get(primary).and_then(|node| node.shard);
                let destination = |slot| self.moves.get(&slot).map(|it| it.to).or(self.slots.owner(slot));
                shard.is_some()
                    && slots.iter().all(|slot| destination(slot) == shard && self.manual_slots.contains(slot))
            }
            TopologyChange::Forget { node, .. } => !self.nodes.contains_key(node),
            TopologyChange::PlaceManually => !self.manual_slots.is_empty(),
            TopologyChange::SetRule { prefix, fields } => self.rules.get(prefix) == fields.as_ref(),
            _ => false,
        }
    }

    /// The shard of a node, if it is the primary.
    fn shard_led_by(&self, id: Id) -> Result<ShardId, ChangeError> {
        let shard = self.nodes.get(&id).ok_or(ChangeError::NoNode(id))?.shard;
        shard.filter(|_| self.is_primary(id)).ok_or(ChangeError::NotPrimary(id))
    }

    /// Whether a shard may be ended: it has no slots, and none are moving to it.
    fn is_empty_shard(&self, id: ShardId) -> bool {
        !self.slots.owners().contains(&Some(id)) && self.moves.values().all(|slot_move| slot_move.to != id)
    }

    pub(super) fn meet(
        &mut self,
        index: u64,
        id: Id,
        facts: &NodeFacts,
        slots: &SlotRanges,
    ) -> Result<(), ChangeError> {
        check_facts(facts)?;
        ensure(self.nodes.len() < NODES_MAX || self.nodes.contains_key(&id), || ChangeError::TooManyNodes)?;
        ensure(!facts.is_witness || slots.is_empty(), || ChangeError::Witness(id))?;
        let own = self.nodes.get(&id).and_then(|node| node.shard);
        // The slots of a former membership are free again, unless other members still have them.
        let own = own.filter(|own| self.shards.get(own).is_some_and(|shard| shard.members().count() == 1));
        let is_taken = |slot: &Slot| self.slots.owner(*slot).is_some_and(|owner| Some(owner) != own);
        if let Some(slot) = slots.iter().find(is_taken) {
            return Err(ChangeError::AlreadyOwned(slot));
        }
        if self.nodes.contains_key(&id) {
            self.forget(index, id, true)?;
        }
        let number = self.next_node;
        self.next_node += 1;
        self.add_node(index, id, number, facts);
        if facts.is_witness {
            return Ok(());
        }
        self.new_shard(index, id, &[])?;
        if let Some(node) = self.nodes.get_mut(&id) {
            node.is_manual = true;
        }
        if !slots.is_empty() {
            self.place_slots(index, slots, id, false)?;
        }
        Ok(())
    }

    pub(super) fn place_slots(
        &mut self,
        index: u64,
        slots: &SlotRanges,
        primary: Id,
        may_move: bool,
    ) -> Result<(), ChangeError> {
        let to = self.shard_led_by(primary)?;
        ensure(!slots.is_empty(), || ChangeError::NoChange)?;
        if let Some(slot) = slots.iter().find(|slot| !may_move && self.slots.owner(*slot).is_some()) {
            return Err(ChangeError::AlreadyOwned(slot));
        }
        let is_there = |slot: Slot| match self.moves.get(&slot) {
            Some(slot_move) => slot_move.to == to,
            None => self.slots.owner(slot) == Some(to),
        };
        for slot in slots.iter().filter(|slot| !is_there(*slot)).collect::<Vec<_>>() {
            // It may have been about to move elsewhere.
            self.moves.remove(&slot);
            match self.slots.owner(slot) {
                None => self.slots.set(slot, Some(to)),
                Some(from) if from != to => {
                    self.moves.insert(slot, SlotMove { from, to, began: index });
                }
                Some(_) => {}
            }
        }
        self.manual_slots = self.manual_slots.iter().chain(slots.iter()).collect();
        Ok(())
    }

    pub(super) fn release_slots(&mut self, index: u64, slots: &SlotRanges) -> Result<(), ChangeError> {
        ensure(!slots.is_empty(), || ChangeError::NoChange)?;
        let is_released = |slot: &Slot| self.slots.owner(*slot).is_none() && self.manual_slots.contains(*slot);
        if let Some(slot) = slots.iter().find(is_released) {
            return Err(ChangeError::Unassigned(slot));
        }
        if slots.iter().any(|slot| self.slots.owner(slot).is_some()) {
            self.released_at = index;
        }
        for slot in slots.iter() {
            self.slots.set(slot, None);
            self.moves.remove(&slot);
        }
        self.manual_slots = self.manual_slots.iter().chain(slots.iter()).collect();
        Ok(())
    }

    pub(super) fn replicate(&mut self, id: Id, primary: Id) -> Result<(), ChangeError> {
        let target = self.shard_led_by(primary)?;
        let node = self.nodes.get(&id).ok_or(ChangeError::NoNode(id))?;
        ensure(!node.facts.is_witness, || ChangeError::Witness(id))?;
        let members = match node.shard {
            Some(own) if own == target => vec![],
            Some(own) if self.is_primary(id) => {
                ensure(self.is_empty_shard(own), || ChangeError::ShardInUse(own))?;
                let members = self.shards.get(&own).map_or_else(Vec::new, |shard| shard.members().collect());
                self.remove_shard(own);
                members
            }
            Some(own) => {
                self.detach(own, id)?;
                vec![id]
            }
            None => vec![id],
        };
        for member in members {
            if let Some(node) = self.nodes.get_mut(&member) {
                (node.shard, node.is_manual) = (Some(target), true);
            }
            self.get_shard(target)?.replicas.insert(member);
        }
        Ok(())
    }

    pub(super) fn clear_manual(&mut self) {
        self.manual_slots = SlotRanges::default();
        self.nodes.values_mut().for_each(|node| node.is_manual = false);
    }
}
