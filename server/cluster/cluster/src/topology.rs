//! The topology: the nodes of the cluster, the members of each shard, and the owner of each slot.
//!
//! The topology is the state machine of the Raft log. Every node applies the same [changes](TopologyChange)
//! in the same order, so all nodes have the same topology at the same index. A change that conflicts with the
//! current topology is rejected by every node alike and has no effect. So changes can be proposed
//! concurrently without coordination.
//!
//! **In-sync members.** Each shard tracks the members that have every write acknowledged at `quorum`. Such a write is
//! acknowledged once all in-sync members have it, and only while they are a majority of the shard. So any in-sync
//! member can be promoted without losing an acknowledged write, and at least one survives the loss of any minority.
//! Kafka replicates partitions the same way ("in-sync replicas", `min.insync.replicas`).
//!
//! **Manual placement.** Slots and nodes that an operator has placed, with `CLUSTER ADDSLOTS`, `SETSLOT`, `MEET` or
//! `REPLICATE`, are marked. Automatic placement leaves them alone until [`TopologyChange::PlaceAutomatically`].
//!
//! **Incarnations.** Data is kept in memory, so a restarted node has lost it. It has a new incarnation and is no
//! longer in sync. The same holds for a replica that is about to discard its data for a full resync.

mod abandonment;
mod change;
mod codec;
mod manual;
#[cfg(test)]
mod tests;
mod user_edits;
mod users;

use super::id::{Id, ShardId};
use super::placement::SlotMap;
use super::slot_ranges::SlotRanges;
use abandonment::AbandonmentState;
pub use change::{ChangeError, TopologyChange};
pub use codec::{decode_change, encode_change};
use larder_wire::slot::Slot;
use std::collections::{BTreeMap, BTreeSet};
use user_edits::EditLog;
pub use user_edits::{KnownEdits, UserEdit};
pub use users::{DEFAULT_USER_NAME, REQUIREPASS, UserRules};
pub(crate) use users::{read_users, write_users};

/// The maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 1000;

/// The maximum length in bytes of a host and of a zone.
pub const NAME_BYTES_MAX: usize = 255;

/// The maximum length in bytes of a rule's prefix and of its fields, and the maximum number of rules.
pub const PREFIX_BYTES_MAX: usize = 512;
pub const FIELDS_BYTES_MAX: usize = 4096;
pub const RULES_MAX: usize = 1000;

/// The maximum length in bytes of a user's name and of its rules, and the maximum number of users, including deleted ones.
pub const USER_NAME_BYTES_MAX: usize = 512;
pub const USER_RULES_BYTES_MAX: usize = 64 << 10;
pub const USERS_MAX: usize = 1000;

/// The maximum weight. The default is 100.
pub const WEIGHT_MAX: u32 = 10_000;

/// The state of the cluster that all nodes agree on. See the [module documentation](self).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    /// The id of the cluster; `None` before the first change.
    cluster: Option<Id>,
    /// The log index of the last change.
    epoch: u64,
    /// The number of nodes that founded the cluster.
    first_nodes: u64,
    /// The number of replicas that each shard should have.
    replicas_wanted: u8,
    nodes: BTreeMap<Id, ClusterNode>,
    shards: BTreeMap<ShardId, Shard>,
    slots: SlotMap,
    /// The slots that an operator has placed, or left without an owner.
    manual_slots: SlotRanges,
    /// The log index at which an operator last took slots away from a shard; 0 for never.
    released_at: u64,
    /// The log index at which the keys of slots were last given up; 0 for never.
    given_up_at: u64,
    moves: BTreeMap<Slot, SlotMove>,
    /// The rules for keys: prefix to fields, as text. The cluster does not interpret them.
    rules: BTreeMap<String, String>,
    /// An empty text stands for a deleted user.
    users: UserRules,
    /// The users in the configurations of the nodes, each set with the nodes that have it. Each node has the position in
    /// `edit_log` at which it recorded the set.
    user_configurations: BTreeMap<UserRules, BTreeMap<Id, u64>>,
    /// Empty while there are no `user_configurations`.
    edit_log: EditLog,
    abandonment: AbandonmentState,
    /// The numbers of the next node and the next shard.
    next_node: u64,
    next_shard: u32,
}

/// The addresses of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEndpoint {
    pub host: String,
    /// The port for clients and replicas. With TLS between the nodes, it is the one with TLS.
    pub port: u16,
    /// The port for the other nodes of the cluster.
    pub bus_port: u16,
}

/// The properties that a node registers with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFacts {
    pub address: NodeEndpoint,
    /// A number that is different after every start of the process.
    pub incarnation: u64,
    /// Whether the node only votes and holds no data.
    pub is_witness: bool,
    /// The share of slots, relative to the other nodes.
    pub weight: u32,
    /// The failure domain, such as an availability zone; may be empty. Replicas are placed in other zones than their
    /// primary if possible.
    pub zone: String,
    /// `None` for a node without TLS.
    pub client_ports: Option<ClientPorts>,
}

/// The ports of a node with TLS. One of them is that of its [`NodeEndpoint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientPorts {
    pub plain: Option<u16>,
    pub tls: u16,
}

impl NodeFacts {
    /// The port for a client with or without TLS. If the node has only one, it is that.
    pub fn client_port(&self, uses_tls: bool) -> u16 {
        match self.client_ports {
            Some(ClientPorts { plain: Some(plain), .. }) if !uses_tls => plain,
            Some(ports) => ports.tls,
            None => self.address.port,
        }
    }
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNode {
    /// The number of this node in the Raft log.
    pub number: u64,
    pub facts: NodeFacts,
    /// Whether the node is being drained, to leave the cluster.
    pub is_leaving: bool,
    /// Whether an operator has given the node its role.
    pub is_manual: bool,
    pub shard: Option<ShardId>,
    /// The log index at which the node's current data set began: at its last start, or
    /// when it last discarded its data.
    pub data_epoch: u64,
}

/// A primary and its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    pub primary: Id,
    pub replicas: BTreeSet<Id>,
    /// Members that have every write acknowledged at `quorum`. The primary is one of them unless it has restarted
    /// after a crash, or the shard is suspended. Then it must not serve until a member, possibly itself, is promoted.
    pub in_sync: BTreeSet<Id>,
    /// Members that are not in sync but still have every write acknowledged at `quorum`. They left when too few
    /// members were in sync for further acknowledgements. They can be promoted, too (Kafka's "eligible leader
    /// replicas", KIP-966).
    pub eligible: BTreeSet<Id>,
    /// The members that have ever been in sync. A majority of them must be in sync to
    /// acknowledge a write at `quorum`.
    pub quorum_members: BTreeSet<Id>,
    /// The log index at which the primary was promoted or restarted after a crash.
    pub epoch: u64,
    /// The epoch in which the primary has stopped in order, until the next promotion. The shard waits for a copy that has
    /// the last write of that epoch.
    pub stopped_in: Option<u64>,
}

impl Shard {
    /// The primary, then the replicas.
    pub fn members(&self) -> impl Iterator<Item = Id> {
        std::iter::once(self.primary).chain(self.replicas.iter().copied())
    }

    /// Whether the primary still has its data, so that it may serve.
    pub fn has_valid_primary(&self) -> bool {
        self.in_sync.contains(&self.primary)
    }

    /// Whether no member is known to have every acknowledged write. The last such member has restarted and only has
    /// what it had saved.
    pub fn lacks_complete_copy(&self) -> bool {
        self.in_sync.is_empty() && self.eligible.is_empty()
    }

    /// Whether a member has every write that was acknowledged at `quorum`.
    pub fn has_complete_copy(&self, id: Id) -> bool {
        self.in_sync.contains(&id) || self.eligible.contains(&id)
    }

    /// Whether enough members are in sync to acknowledge writes at `quorum`.
    pub fn has_quorum(&self) -> bool {
        2 * self.in_sync.len() > self.quorum_members.len()
    }
}

/// A slot that is moving to another shard. The source owns it until the move is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotMove {
    pub from: ShardId,
    pub to: ShardId,
    /// The log index at which the move started.
    pub began: u64,
}

impl Default for Topology {
    fn default() -> Topology {
        Topology {
            cluster: None,
            epoch: 0,
            first_nodes: 0,
            replicas_wanted: 0,
            nodes: BTreeMap::new(),
            shards: BTreeMap::new(),
            slots: SlotMap::default(),
            manual_slots: SlotRanges::default(),
            released_at: 0,
            given_up_at: 0,
            moves: BTreeMap::new(),
            rules: BTreeMap::new(),
            users: BTreeMap::new(),
            user_configurations: BTreeMap::new(),
            edit_log: EditLog::default(),
            abandonment: AbandonmentState::default(),
            next_node: 1,
            next_shard: 1,
        }
    }
}

impl Topology {
    pub fn cluster(&self) -> Option<Id> {
        self.cluster
    }

    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The number of nodes that founded the cluster. They have the lowest numbers.
    pub fn first_nodes(&self) -> u64 {
        self.first_nodes
    }

    /// The rules for keys: prefix to fields, as text.
    pub fn rules(&self) -> &BTreeMap<String, String> {
        &self.rules
    }

    pub fn replicas_wanted(&self) -> u8 {
        self.replicas_wanted
    }

    pub fn nodes(&self) -> &BTreeMap<Id, ClusterNode> {
        &self.nodes
    }

    pub fn node(&self, id: Id) -> Option<&ClusterNode> {
        self.nodes.get(&id)
    }

    /// Finds a node by its number in the Raft log.
    pub fn node_by_number(&self, number: u64) -> Option<(Id, &ClusterNode)> {
        self.nodes.iter().find(|(_, node)| node.number == number).map(|(id, node)| (*id, node))
    }

    pub fn shards(&self) -> &BTreeMap<ShardId, Shard> {
        &self.shards
    }

    pub fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.shards.get(&id)
    }

    /// Whether this node is the primary of its shard.
    pub fn is_primary(&self, id: Id) -> bool {
        let shard = self.nodes.get(&id).and_then(|node| node.shard).and_then(|shard| self.shards.get(&shard));
        shard.is_some_and(|shard| shard.primary == id)
    }

    /// The owner of each slot.
    pub fn slots(&self) -> &SlotMap {
        &self.slots
    }

    pub fn owner(&self, slot: Slot) -> Option<ShardId> {
        self.slots.owner(slot)
    }

    /// The slots of a shard.
    pub fn slots_of(&self, shard: ShardId) -> SlotRanges {
        self.slots.iter().filter(|(_, owner)| *owner == Some(shard)).map(|(slot, _)| slot).collect()
    }

    /// Whether a shard owns a slot.
    pub fn has_slots(&self, shard: ShardId) -> bool {
        // Placement gives a shard long ranges, so a sample usually finds one of its slots.
        const SAMPLE_STEP: usize = 64;
        let owners = self.slots.owners();
        owners.iter().step_by(SAMPLE_STEP).chain(owners).any(|owner| *owner == Some(shard))
    }

    /// The slots that an operator has placed, or left without an owner.
    pub fn manual_slots(&self) -> &SlotRanges {
        &self.manual_slots
    }

    /// The log index at which an operator last took slots away from a shard; 0 for never. Before these slots get a new
    /// owner, the primaries have to know that they have lost them.
    pub fn released_at(&self) -> u64 {
        self.released_at
    }

    /// The log index at which the keys of slots were last given up; 0 for never. Before such slots get a new owner, it has to
    /// delete what it has of them from unfinished moves.
    pub fn given_up_at(&self) -> u64 {
        self.given_up_at
    }

    /// Whether a shard may acknowledge writes at `quorum`. One copy is not enough if the cluster asks for replicas.
    pub fn has_write_quorum(&self, shard: &Shard) -> bool {
        shard.has_quorum() && (self.replicas_wanted == 0 || shard.in_sync.len() > 1)
    }

    /// The slots that are moving.
    pub fn moves(&self) -> &BTreeMap<Slot, SlotMove> {
        &self.moves
    }

    /// The weight of a shard: the lowest weight among its members.
    pub fn weight(&self, shard: &Shard) -> u32 {
        shard.members().filter_map(|id| self.nodes.get(&id)).map(|node| node.facts.weight).min().unwrap_or(1)
    }
}
