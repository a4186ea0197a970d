//! Changes to the topology: the entries of the Raft log.

use super::{
    ClusterNode, FIELDS_BYTES_MAX, NAME_BYTES_MAX, NODES_MAX, NodeFacts, PREFIX_BYTES_MAX, RULES_MAX, Shard, SlotMove,
    Topology, UserRules, WEIGHT_MAX,
};
use crate::id::{Id, ShardId};
use crate::slot_ranges::SlotRanges;
use larder_wire::slot::Slot;
use std::collections::BTreeSet;
use std::time::Duration;

/// A change to the topology. See [`Topology::apply`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopologyChange {
    /// Creates the cluster. Its founding nodes have the numbers 1 to `first`, which the Raft log already uses.
    FoundCluster { cluster: Id, first: u64, replicas_wanted: u8 },
    /// Registers a node or updates its facts. A founding node passes its own `number`; others get the next free one.
    Join { node: Id, number: Option<u64>, facts: NodeFacts },
    /// Creates a shard from nodes that have none.
    NewShard { primary: Id, replicas: Vec<Id> },
    /// Removes a shard that owns no slots. Its nodes become free.
    EndShard { shard: ShardId },
    /// Adds a free node to a shard as a replica.
    Attach { shard: ShardId, node: Id },
    /// Removes a replica from its shard.
    Detach { shard: ShardId, node: Id },
    /// Marks a replica as in sync, or as no longer in sync. The change is valid only in this epoch of the primary,
    /// and only while the replica still has the same data set.
    SetInSync { shard: ShardId, epoch: u64, node: Id, data_epoch: u64, is_in: bool },
    /// Announces that a replica will discard its data for a full resync.
    DiscardData { node: Id, data_epoch: u64 },
    /// Promotes a replica in place of the primary of this epoch. `forced` permits a replica that may lack writes
    /// acknowledged at `quorum`, even if another member has them all.
    ///
    /// Promoting the primary itself starts a new epoch. That invalidates all earlier proposals to replace it.
    Promote { shard: ShardId, epoch: u64, node: Id, forced: bool },
    /// Assigns unowned slots to a shard.
    Assign { shard: ShardId, slots: SlotRanges },
    /// Starts to move slots to another shard.
    BeginMove { slots: SlotRanges, to: ShardId },
    /// Completes moves: the target has all data of these slots. `began` is the index at which the moves started. The
    /// epochs are those of both shards during the copy. Either all slots change their owner or none.
    EndMove { slots: SlotRanges, began: u64, from_epoch: u64, to_epoch: u64 },
    /// Cancels moves. The slots stay with their owners.
    CancelMove { slots: SlotRanges },
    /// Starts or stops to drain a node.
    SetLeaving { node: Id, is_leaving: bool },
    /// Removes a free node from the cluster. `forced` also removes a node that is in a shard. If it was the last
    /// member, the slots of the shard become unowned and their data is lost.
    Forget { node: Id, forced: bool },
    /// Sets the number of replicas that each shard should have.
    SetReplicaCount(u8),
    /// Sets the rule for a prefix, or removes it.
    SetRule { prefix: String, fields: Option<String> },
    /// Adds a node by hand, as the primary of a shard of its own with these slots. A node that was a member before gets
    /// a new number, because it starts a new log.
    Meet { node: Id, facts: NodeFacts, slots: SlotRanges },
    /// Places slots by hand in the shard of this primary. Slots of other shards move there, if `may_move` permits it.
    PlaceSlots { slots: SlotRanges, primary: Id, may_move: bool },
    /// Takes slots away from their shards by hand. They remain without an owner.
    ReleaseSlots { slots: SlotRanges },
    /// Makes a node a replica of this primary by hand. A primary must have no slots; its replicas come along.
    Replicate { node: Id, primary: Id },
    /// Lets the cluster place all slots and nodes again.
    PlaceAutomatically,
    /// Takes all slots away from the only node of a cluster that it has founded by itself, so that an operator can assemble
    /// a cluster with it.
    PlaceManually,
    /// Sets the rules of a user. An empty text deletes the user.
    SetUser { name: String, rules: String },
    /// Records the setting `cluster-abandon-after` of this incarnation of a node.
    SetAbandonDelay { node: Id, incarnation: u64, after: Duration },
    /// Ends this epoch of a shard. No member serves until one is promoted.
    SuspendShard { shard: ShardId, epoch: u64 },
    /// Like `SuspendShard`, and records that the primary has stopped in order in the epoch `last`.
    StopShard { shard: ShardId, epoch: u64, last: u64 },
    /// Removes a shard in which no member serves in this epoch. Its slots become unowned, and their data is lost.
    AbandonShard { shard: ShardId, epoch: u64 },
    /// Records the users in a node's configuration, and sets those that it has edited. It is refused unless
    /// [`Topology::users_digest`] is still the one that the edits were computed from.
    ConfigureUsers { node: Id, configured: UserRules, edits: UserRules, users_digest: u64 },
}

/// Why a change was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("the cluster has not been created yet")]
    NotFounded,
    #[error("the cluster already exists")]
    AlreadyFounded,
    #[error("the cluster has no node {0}")]
    NoNode(Id),
    #[error("the cluster has no shard {0}")]
    NoShard(ShardId),
    /// The number belongs to another node or to no founding node.
    #[error("number {0} is not available for this node")]
    Number(u64),
    #[error("the cluster already has the maximum of {NODES_MAX} nodes")]
    TooManyNodes,
    /// A fact is too long or out of range.
    #[error("{0}")]
    Facts(&'static str),
    #[error("node {0} is in shard {1}")]
    HasShard(Id, ShardId),
    #[error("node {0} is a witness, which holds no data")]
    Witness(Id),
    #[error("node {0} is being drained")]
    Draining(Id),
    #[error("node {0} is not a replica of shard {1}")]
    NotReplica(Id, ShardId),
    /// The node is not the primary of a shard.
    #[error("node {0} is not the primary of a shard")]
    NotPrimary(Id),
    #[error("node {0} may lack writes of shard {1}")]
    NotInSync(Id, ShardId),
    /// The node has restarted or discarded its data since.
    #[error("node {0} has restarted or discarded its data")]
    DataDiscarded(Id),
    /// No other member has all acknowledged writes.
    #[error("node {0} has the only complete copy of shard {1}")]
    LastCopy(Id, ShardId),
    /// A drain would leave too few nodes for even one shard with its replicas.
    #[error(
        "too few nodes would remain for cluster-replicas {wanted}. Add a node, or first run: larder cluster replicas {possible}"
    )]
    TooFewNodes { wanted: u8, possible: usize },
    /// The shard has a newer epoch.
    #[error("epoch {epoch} of shard {shard} is no longer current")]
    StaleEpoch { shard: ShardId, epoch: u64 },
    /// The shard owns slots, or slots are moving to it.
    #[error("shard {0} owns slots, or slots are moving to it")]
    ShardInUse(ShardId),
    /// The slot already has an owner, or already has this one.
    #[error("slot {0} already has an owner")]
    AlreadyOwned(Slot),
    #[error("slot {0} has no owner")]
    Unassigned(Slot),
    #[error("slot {0} is already moving")]
    Moving(Slot),
    #[error("slot {0} is not moving")]
    NotMoving(Slot),
    /// The prefix or the fields of the rule are too long, or there are too many rules.
    #[error("{0}")]
    Rule(&'static str),
    /// The name or the rules of the user are too long, there are too many users, or they have changed meanwhile.
    #[error("{0}")]
    User(&'static str),
    /// The change has no effect.
    #[error("there is nothing to change")]
    NoChange,
}

impl TopologyChange {
    /// Whether the change may give an owner to slots that have none.
    pub fn assigns_slots(&self) -> bool {
        matches!(self, TopologyChange::Assign { .. } | TopologyChange::Meet { .. } | TopologyChange::PlaceSlots { .. })
    }
}

/// Returns an error unless the condition holds. All checks precede the first modification, so a
/// rejected change has no effect.
pub(super) fn ensure(condition: bool, error: impl FnOnce() -> ChangeError) -> Result<(), ChangeError> {
    if condition { Ok(()) } else { Err(error()) }
}

impl Topology {
    /// Applies the change at this index of the log.
    ///
    /// # Errors
    ///
    /// [`ChangeError`]. The topology is unchanged.
    pub fn apply(&mut self, index: u64, change: &TopologyChange) -> Result<(), ChangeError> {
        if !matches!(change, TopologyChange::FoundCluster { .. }) {
            ensure(self.cluster.is_some(), || ChangeError::NotFounded)?;
        }
        match change {
            TopologyChange::FoundCluster { cluster, first, replicas_wanted } => {
                ensure(self.cluster.is_none(), || ChangeError::AlreadyFounded)?;
                ensure(*first <= NODES_MAX as u64, || ChangeError::TooManyNodes)?;
                self.cluster = Some(*cluster);
                self.first_nodes = *first;
                self.next_node = first + 1;
                self.replicas_wanted = *replicas_wanted;
            }
            TopologyChange::Join { node, number, facts } => self.join(index, *node, *number, facts)?,
            TopologyChange::NewShard { primary, replicas } => self.new_shard(index, *primary, replicas)?,
            TopologyChange::EndShard { shard } => self.end_shard(*shard)?,
            TopologyChange::Attach { shard, node } => self.attach(*shard, *node)?,
            TopologyChange::Detach { shard, node } => self.detach(*shard, *node)?,
            TopologyChange::SetInSync { shard, epoch, node, data_epoch, is_in } => {
                self.check_data_epoch(*node, *data_epoch)?;
                self.set_in_sync(*shard, *epoch, *node, *is_in)?;
            }
            TopologyChange::DiscardData { node, data_epoch } => self.discard_data(index, *node, *data_epoch)?,
            TopologyChange::Promote { shard, epoch, node, forced } => {
                self.promote(index, *shard, *epoch, *node, *forced)?
            }
            TopologyChange::Assign { shard, slots } => self.assign(*shard, slots)?,
            TopologyChange::BeginMove { slots, to } => self.begin_move(index, slots, *to)?,
            TopologyChange::EndMove { slots, began, from_epoch, to_epoch } => {
                self.end_move(slots, *began, (*from_epoch, *to_epoch))?;
            }
            TopologyChange::CancelMove { slots } => self.cancel_move(slots)?,
            TopologyChange::SetLeaving { node, is_leaving } => {
                let node = self.nodes.get_mut(node).ok_or(ChangeError::NoNode(*node))?;
                ensure(node.is_leaving != *is_leaving, || ChangeError::NoChange)?;
                node.is_leaving = *is_leaving;
            }
            TopologyChange::Forget { node, forced } => self.forget(index, *node, *forced)?,
            TopologyChange::SetReplicaCount(count) => {
                ensure(self.replicas_wanted != *count, || ChangeError::NoChange)?;
                self.replicas_wanted = *count;
            }
            TopologyChange::SetRule { prefix, fields } => self.set_rule(prefix, fields.as_deref())?,
            TopologyChange::Meet { node, facts, slots } => self.meet(index, *node, facts, slots)?,
            TopologyChange::PlaceSlots { slots, primary, may_move } => {
                self.place_slots(index, slots, *primary, *may_move)?;
            }
            TopologyChange::ReleaseSlots { slots } => self.release_slots(index, slots)?,
            TopologyChange::Replicate { node, primary } => self.replicate(*node, *primary)?,
            TopologyChange::PlaceAutomatically => self.clear_manual(),
            TopologyChange::PlaceManually => self.place_manually(index)?,
            TopologyChange::SetUser { name, rules } => self.set_user(name, rules)?,
            TopologyChange::ConfigureUsers { node, configured, edits, users_digest } => {
                self.configure_users(*node, configured, edits, *users_digest)?
            }
            TopologyChange::SetAbandonDelay { node, incarnation, after } => {
                self.set_abandon_delay(*node, *incarnation, *after)?;
            }
            TopologyChange::SuspendShard { shard, epoch } => self.suspend_shard(index, *shard, *epoch)?,
            TopologyChange::StopShard { shard, epoch, last } => self.stop_shard(index, *shard, *epoch, *last)?,
            TopologyChange::AbandonShard { shard, epoch } => self.abandon_shard(index, *shard, *epoch)?,
        }
        self.abandonment.prune(&self.nodes);
        self.shards.values_mut().filter(|shard| shard.has_quorum()).for_each(|shard| shard.eligible.clear());
        self.epoch = index;
        Ok(())
    }

    /// Returns the error for a requested change: that of [`Topology::apply`], or a refusal of what the cluster could not
    /// carry out.
    pub fn rejection_of(&self, change: &TopologyChange) -> Option<ChangeError> {
        let mut trial = self.clone();
        if let Err(error) = trial.apply(self.epoch + 1, change) {
            return Some(error);
        }
        let TopologyChange::SetLeaving { node, is_leaving: true } = change else { return None };
        self.nodes.get(node)?.shard?;
        let remaining = trial.nodes.values().filter(|node| !node.is_leaving && !node.facts.is_witness).count();
        let possible = remaining.checked_sub(1)?;
        let wanted = self.replicas_wanted;
        (possible < usize::from(wanted)).then_some(ChangeError::TooFewNodes { wanted, possible })
    }

    fn join(&mut self, index: u64, id: Id, number: Option<u64>, facts: &NodeFacts) -> Result<(), ChangeError> {
        check_facts(facts)?;
        if let Some(node) = self.nodes.get(&id) {
            ensure(number.is_none_or(|number| number == node.number), || {
                ChangeError::Number(number.unwrap_or_default())
            })?;
            ensure(node.facts != *facts, || ChangeError::NoChange)?;
            let holds_none = node.shard.is_none() || !facts.is_witness;
            ensure(holds_none, || ChangeError::Facts("a node with data cannot become a witness; drain it first"))?;
            if node.facts.incarnation != facts.incarnation {
                self.lose_data(index, id);
            }
            if let Some(node) = self.nodes.get_mut(&id) {
                node.facts = facts.clone();
            }
            return Ok(());
        }
        ensure(self.nodes.len() < NODES_MAX, || ChangeError::TooManyNodes)?;
        if let Some(number) = number {
            let is_free = number > 0 && number < self.next_node && self.node_by_number(number).is_none();
            ensure(is_free, || ChangeError::Number(number))?;
        }
        let number = number.unwrap_or(self.next_node);
        self.next_node = self.next_node.max(number + 1);
        if self.is_unused() {
            // The cluster waited for an operator, but nodes join it by themselves.
            self.clear_manual();
        }
        self.add_node(index, id, number, facts);
        Ok(())
    }

    pub(super) fn add_node(&mut self, index: u64, id: Id, number: u64, facts: &NodeFacts) {
        let (facts, data_epoch) = (facts.clone(), index);
        let node = ClusterNode { number, facts, is_leaving: false, is_manual: false, shard: None, data_epoch };
        self.nodes.insert(id, node);
    }

    /// Records that a node has lost the data in its memory.
    fn lose_data(&mut self, index: u64, id: Id) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.data_epoch = index;
        let Some(shard) = node.shard.and_then(|shard| self.shards.get_mut(&shard)) else { return };
        shard.in_sync.remove(&id);
        shard.eligible.remove(&id);
        if shard.primary == id {
            // The new epoch invalidates everything the primary proposed before. It serves again only after it has
            // applied all of that.
            shard.epoch = index;
        }
    }

    fn check_data_epoch(&self, id: Id, data_epoch: u64) -> Result<(), ChangeError> {
        let node = self.nodes.get(&id).ok_or(ChangeError::NoNode(id))?;
        ensure(node.data_epoch == data_epoch, || ChangeError::DataDiscarded(id))
    }

    fn discard_data(&mut self, index: u64, id: Id, data_epoch: u64) -> Result<(), ChangeError> {
        self.check_data_epoch(id, data_epoch)?;
        let shard = self.nodes.get(&id).and_then(|node| node.shard);
        if let Some((number, shard)) = shard.and_then(|number| Some((number, self.shards.get(&number)?))) {
            ensure(shard.replicas.contains(&id), || ChangeError::NotReplica(id, number))?;
            let has_others = shard.members().any(|other| other != id && shard.has_complete_copy(other));
            ensure(has_others, || ChangeError::LastCopy(id, number))?;
        }
        self.abandonment.note_discarded(id);
        self.lose_data(index, id);
        Ok(())
    }

    /// Returns a node that can be added to a shard.
    fn free_node(&mut self, id: Id) -> Result<&mut ClusterNode, ChangeError> {
        let node = self.nodes.get_mut(&id).ok_or(ChangeError::NoNode(id))?;
        if let Some(shard) = node.shard {
            return Err(ChangeError::HasShard(id, shard));
        }
        ensure(!node.facts.is_witness, || ChangeError::Witness(id))?;
        ensure(!node.is_leaving, || ChangeError::Draining(id))?;
        Ok(node)
    }

    pub(super) fn new_shard(&mut self, index: u64, primary: Id, replicas: &[Id]) -> Result<(), ChangeError> {
        let members: BTreeSet<Id> = replicas.iter().copied().chain([primary]).collect();
        ensure(members.len() == replicas.len() + 1, || ChangeError::NoChange)?;
        for &id in &members {
            self.free_node(id)?;
        }
        let id = ShardId(self.next_shard);
        self.next_shard += 1;
        for &member in &members {
            self.free_node(member)?.shard = Some(id);
        }
        let primary_only = BTreeSet::from([primary]);
        let replicas = replicas.iter().copied().collect();
        let eligible = BTreeSet::new();
        let shard = Shard {
            primary,
            replicas,
            quorum_members: primary_only.clone(),
            in_sync: primary_only,
            eligible,
            epoch: index,
            stopped_in: None,
        };
        self.shards.insert(id, shard);
        Ok(())
    }

    fn end_shard(&mut self, id: ShardId) -> Result<(), ChangeError> {
        self.get_shard(id)?;
        let is_in_use =
            self.slots.owners().contains(&Some(id)) || self.moves.values().any(|slot_move| slot_move.to == id);
        ensure(!is_in_use, || ChangeError::ShardInUse(id))?;
        self.remove_shard(id);
        Ok(())
    }

    pub(super) fn remove_shard(&mut self, id: ShardId) {
        let Some(shard) = self.shards.remove(&id) else { return };
        for member in shard.members() {
            if let Some(node) = self.nodes.get_mut(&member) {
                (node.shard, node.is_manual) = (None, false);
            }
        }
    }

    fn attach(&mut self, shard: ShardId, node: Id) -> Result<(), ChangeError> {
        self.get_shard(shard)?;
        self.free_node(node)?.shard = Some(shard);
        self.get_shard(shard)?.replicas.insert(node);
        Ok(())
    }

    pub(super) fn detach(&mut self, id: ShardId, node: Id) -> Result<(), ChangeError> {
        let shard = self.get_shard(id)?;
        ensure(shard.replicas.contains(&node), || ChangeError::NotReplica(node, id))?;
        let has_others = shard.members().any(|other| other != node && shard.has_complete_copy(other));
        ensure(has_others, || ChangeError::LastCopy(node, id))?;
        shard.replicas.remove(&node);
        shard.remove_from_sets(node);
        if let Some(node) = self.nodes.get_mut(&node) {
            (node.shard, node.is_manual) = (None, false);
        }
        Ok(())
    }

    fn set_in_sync(&mut self, id: ShardId, epoch: u64, node: Id, is_in: bool) -> Result<(), ChangeError> {
        let shard = self.shard_of_epoch(id, epoch)?;
        ensure(shard.replicas.contains(&node), || ChangeError::NotReplica(node, id))?;
        ensure(shard.in_sync.contains(&node) != is_in, || ChangeError::NoChange)?;
        if is_in {
            shard.in_sync.insert(node);
            shard.quorum_members.insert(node);
            shard.eligible.remove(&node);
        } else {
            shard.in_sync.remove(&node);
            shard.eligible.insert(node);
        }
        Ok(())
    }

    fn promote(&mut self, index: u64, id: ShardId, epoch: u64, node: Id, forced: bool) -> Result<(), ChangeError> {
        let shard = self.shard_of_epoch(id, epoch)?;
        let is_member = shard.primary == node || shard.replicas.contains(&node);
        ensure(is_member, || ChangeError::NotReplica(node, id))?;
        ensure(forced || shard.lacks_complete_copy() || shard.has_complete_copy(node), || {
            ChangeError::NotInSync(node, id)
        })?;
        if !shard.has_complete_copy(node) {
            // Any writes that the new primary lacks are given up, so no other member is in sync with it.
            shard.in_sync.clear();
            shard.eligible.clear();
        }
        shard.in_sync.insert(node);
        shard.quorum_members.insert(node);
        shard.eligible.remove(&node);
        let old = std::mem::replace(&mut shard.primary, node);
        shard.replicas.insert(old);
        shard.replicas.remove(&node);
        shard.epoch = index;
        shard.stopped_in = None;
        Ok(())
    }

    fn assign(&mut self, id: ShardId, slots: &SlotRanges) -> Result<(), ChangeError> {
        self.get_shard(id)?;
        ensure(!slots.is_empty(), || ChangeError::NoChange)?;
        if let Some(slot) = slots.iter().find(|slot| self.slots.owner(*slot).is_some()) {
            return Err(ChangeError::AlreadyOwned(slot));
        }
        slots.iter().for_each(|slot| self.slots.set(slot, Some(id)));
        Ok(())
    }

    fn begin_move(&mut self, index: u64, slots: &SlotRanges, to: ShardId) -> Result<(), ChangeError> {
        self.get_shard(to)?;
        ensure(!slots.is_empty(), || ChangeError::NoChange)?;
        let mut started = Vec::with_capacity(slots.len());
        for slot in slots.iter() {
            let from = self.slots.owner(slot).ok_or(ChangeError::Unassigned(slot))?;
            ensure(from != to, || ChangeError::AlreadyOwned(slot))?;
            ensure(!self.moves.contains_key(&slot), || ChangeError::Moving(slot))?;
            started.push((slot, SlotMove { from, to, began: index }));
        }
        self.moves.extend(started);
        Ok(())
    }

    fn end_move(&mut self, slots: &SlotRanges, began: u64, epochs: (u64, u64)) -> Result<(), ChangeError> {
        ensure(!slots.is_empty(), || ChangeError::NoChange)?;
        for slot in slots.iter() {
            let current_move = self.moves.get(&slot).filter(|slot_move| slot_move.began == began);
            let SlotMove { from, to, .. } = *current_move.ok_or(ChangeError::NotMoving(slot))?;
            self.shard_of_epoch(from, epochs.0)?;
            self.shard_of_epoch(to, epochs.1)?;
        }
        for slot in slots.iter() {
            let finished = self.moves.remove(&slot);
            self.slots.set(slot, finished.map(|slot_move| slot_move.to));
        }
        Ok(())
    }

    fn set_rule(&mut self, prefix: &str, fields: Option<&str>) -> Result<(), ChangeError> {
        ensure(self.rules.get(prefix).map(String::as_str) != fields, || ChangeError::NoChange)?;
        let Some(fields) = fields else {
            self.rules.remove(prefix);
            return Ok(());
        };
        let fits = prefix.len() <= PREFIX_BYTES_MAX && fields.len() <= FIELDS_BYTES_MAX;
        ensure(fits, || ChangeError::Rule("the rule is too long"))?;
        let has_room = self.rules.len() < RULES_MAX || self.rules.contains_key(prefix);
        ensure(has_room, || ChangeError::Rule("the cluster already has the maximum of 1000 rules"))?;
        self.rules.insert(prefix.to_owned(), fields.to_owned());
        Ok(())
    }

    fn cancel_move(&mut self, slots: &SlotRanges) -> Result<(), ChangeError> {
        ensure(!slots.is_empty(), || ChangeError::NoChange)?;
        if let Some(slot) = slots.iter().find(|slot| !self.moves.contains_key(slot)) {
            return Err(ChangeError::NotMoving(slot));
        }
        for slot in slots.iter() {
            self.moves.remove(&slot);
        }
        Ok(())
    }

    pub(super) fn forget(&mut self, index: u64, id: Id, forced: bool) -> Result<(), ChangeError> {
        let node = self.nodes.get(&id).ok_or(ChangeError::NoNode(id))?;
        if let Some(shard) = node.shard {
            ensure(forced, || ChangeError::HasShard(id, shard))?;
            self.remove_lost_member(index, shard, id);
        }
        self.nodes.remove(&id);
        self.forget_configured_users(id);
        Ok(())
    }

    /// Removes a permanently lost node from its shard. The orchestrator decides who becomes primary.
    fn remove_lost_member(&mut self, index: u64, id: ShardId, node: Id) {
        let Some(shard) = self.shards.get_mut(&id) else { return };
        let was_primary = shard.primary == node;
        shard.replicas.remove(&node);
        shard.remove_from_sets(node);
        if !was_primary {
            return;
        }
        let Some(next) = shard.in_sync.first().or(shard.eligible.first()).or(shard.replicas.first()).copied() else {
            self.cancel_moves_of(id);
            self.slots_of(id).iter().for_each(|slot| self.slots.set(slot, None));
            self.shards.remove(&id);
            self.given_up_at = index;
            return;
        };
        shard.stopped_in = None;
        shard.primary = next;
        shard.epoch = index;
        shard.replicas.remove(&next);
    }

    pub(super) fn get_shard(&mut self, id: ShardId) -> Result<&mut Shard, ChangeError> {
        self.shards.get_mut(&id).ok_or(ChangeError::NoShard(id))
    }

    pub(super) fn shard_of_epoch(&mut self, id: ShardId, epoch: u64) -> Result<&mut Shard, ChangeError> {
        let shard = self.get_shard(id)?;
        if shard.epoch == epoch { Ok(shard) } else { Err(ChangeError::StaleEpoch { shard: id, epoch }) }
    }
}

impl Shard {
    fn remove_from_sets(&mut self, node: Id) {
        for members in [&mut self.in_sync, &mut self.eligible, &mut self.quorum_members] {
            members.remove(&node);
        }
    }
}

pub(super) fn check_facts(facts: &NodeFacts) -> Result<(), ChangeError> {
    let fits = |name: &str| name.len() <= NAME_BYTES_MAX;
    ensure(fits(&facts.address.host), || ChangeError::Facts("the host is longer than 255 bytes"))?;
    ensure(fits(&facts.zone), || ChangeError::Facts("the zone is longer than 255 bytes"))?;
    let is_weight = (1..=WEIGHT_MAX).contains(&facts.weight);
    ensure(is_weight, || ChangeError::Facts("the weight must be from 1 to 10000"))
}
