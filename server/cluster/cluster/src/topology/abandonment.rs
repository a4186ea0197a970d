//! Giving up a shard that has no live member, so that its keys become misses: the setting `cluster-abandon-after`.
//!
//! Each start of a node records its own value, since that value [limits its leases](crate::shard_lease::QuietShards).
//! A shard is first suspended, which ends its epoch, and then abandoned. A promotion in between cancels the second step.
//! The former members get no new role until they have discarded their data.

use super::change::{ChangeError, ensure};
use super::{ClusterNode, NODES_MAX, Shard, Topology};
use crate::codec::{ByteReader, ByteWriter, DecodeError};
use crate::id::{Id, ShardId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The part of the topology that concerns abandonment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AbandonmentState {
    /// For each node that has the setting: its incarnation, and the value.
    delays: BTreeMap<Id, (u64, Duration)>,
    /// The members of abandoned shards that may still have their keys.
    stale_nodes: BTreeSet<Id>,
    slots_total: u64,
}

impl AbandonmentState {
    /// Forgets nodes that have restarted, left, or been placed by an operator.
    pub fn prune(&mut self, nodes: &BTreeMap<Id, ClusterNode>) {
        self.delays.retain(|id, (of, _)| nodes.get(id).is_some_and(|node| node.facts.incarnation == *of));
        self.stale_nodes.retain(|id| nodes.get(id).is_some_and(|node| node.shard.is_none()));
    }

    pub fn note_discarded(&mut self, id: Id) {
        self.stale_nodes.remove(&id);
    }

    pub fn write(&self, to: &mut ByteWriter) {
        to.list(self.delays.iter(), |to, (id, (incarnation, after))| {
            to.id(id).number(*incarnation).number(after.as_millis() as u64);
        });
        to.list(self.stale_nodes.iter(), |to, id| {
            to.id(id);
        });
        to.number(self.slots_total);
    }

    pub fn read(from: &mut ByteReader<'_>) -> Result<AbandonmentState, DecodeError> {
        let delays =
            from.list(NODES_MAX, |from| Ok((from.id()?, (from.number()?, Duration::from_millis(from.number()?)))))?;
        let stale_nodes = from.list(NODES_MAX, ByteReader::id)?.into_iter().collect();
        Ok(AbandonmentState { delays: delays.into_iter().collect(), stale_nodes, slots_total: from.number()? })
    }
}

impl Shard {
    /// The members that may have data or a lease. A replica that has never been in sync has neither.
    pub fn data_holders(&self) -> impl Iterator<Item = Id> {
        self.members().filter(move |id| *id == self.primary || self.quorum_members.contains(id))
    }
}

impl Topology {
    /// The setting `cluster-abandon-after` of a node, if it is on.
    pub fn abandon_delay_of(&self, id: Id) -> Option<Duration> {
        self.abandonment.delays.get(&id).map(|(_, after)| *after)
    }

    /// The longest value among the data holders of a shard. `None` if one of them has the setting off.
    pub fn abandon_delay(&self, shard: &Shard) -> Option<Duration> {
        shard.data_holders().try_fold(Duration::ZERO, |longest, id| Some(longest.max(self.abandon_delay_of(id)?)))
    }

    /// Whether the shard of a node was abandoned, and the node has not discarded its data yet.
    pub fn has_abandoned_data(&self, id: Id) -> bool {
        self.abandonment.stale_nodes.contains(&id)
    }

    /// The number of slots that were abandoned since the cluster was founded.
    pub fn abandoned_slots_total(&self) -> u64 {
        self.abandonment.slots_total
    }

    pub(super) fn set_abandon_delay(&mut self, id: Id, incarnation: u64, after: Duration) -> Result<(), ChangeError> {
        let node = self.nodes.get(&id).ok_or(ChangeError::NoNode(id))?;
        ensure(node.facts.incarnation == incarnation, || ChangeError::DataDiscarded(id))?;
        ensure(self.abandon_delay_of(id) != Some(after), || ChangeError::NoChange)?;
        self.abandonment.delays.insert(id, (incarnation, after));
        Ok(())
    }

    pub(super) fn suspend_shard(&mut self, index: u64, id: ShardId, epoch: u64) -> Result<(), ChangeError> {
        let shard = self.shard_of_epoch(id, epoch)?;
        shard.eligible.append(&mut shard.in_sync);
        shard.epoch = index;
        // The targets delete what they have imported.
        self.cancel_moves_of(id);
        Ok(())
    }

    pub(super) fn stop_shard(&mut self, index: u64, id: ShardId, epoch: u64, last: u64) -> Result<(), ChangeError> {
        // The orchestrator starts its own moves again later, but not those of an operator.
        let mut manual_moves = self.moves.clone();
        manual_moves.retain(|slot, _| self.manual_slots.contains(*slot));
        self.suspend_shard(index, id, epoch)?;
        self.moves.append(&mut manual_moves);
        self.get_shard(id)?.stopped_in = Some(last);
        Ok(())
    }

    pub(super) fn abandon_shard(&mut self, index: u64, id: ShardId, epoch: u64) -> Result<(), ChangeError> {
        let shard = self.shard_of_epoch(id, epoch)?;
        ensure(!shard.has_valid_primary(), || ChangeError::ShardInUse(id))?;
        let members: Vec<Id> = shard.members().collect();
        for member in members {
            self.abandonment.stale_nodes.insert(member);
            if let Some(node) = self.nodes.get_mut(&member) {
                node.data_epoch = index;
            }
        }
        let slots = self.slots_of(id);
        self.abandonment.slots_total += slots.len() as u64;
        self.given_up_at = index;
        slots.iter().for_each(|slot| self.slots.set(slot, None));
        // Slots that an operator has placed would remain without an owner.
        self.manual_slots = self.manual_slots.iter().filter(|slot| !slots.contains(*slot)).collect();
        self.cancel_moves_of(id);
        self.remove_shard(id);
        Ok(())
    }

    pub(super) fn cancel_moves_of(&mut self, id: ShardId) {
        self.moves.retain(|_, slot_move| slot_move.from != id && slot_move.to != id);
    }
}
