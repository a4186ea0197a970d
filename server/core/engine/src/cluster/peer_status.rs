//! The health of the other nodes and of the control plane, as last reported, and which shards are served as a result.
//! The topology does not say which nodes are alive. Failure detection updates this, and commands show it.

use super::view::{Cluster, ClusterView};
use larder_cluster::id::{Id, ShardId};
use larder_cluster::topology::Shard;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a failed primary may take to restart while requests wait for it, in milliseconds.
const RESTART_MS_MAX: u64 = 2000;

/// All nodes with a report. The others are healthy.
pub type PeerStatuses = BTreeMap<Id, PeerStatus>;

/// The last report about a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerStatus {
    pub health: Health,
    /// Its replication offset; 0 if unknown.
    pub offset: u64,
    /// When it was last seen, in milliseconds since 1970; 0 for never.
    pub last_seen_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    #[default]
    Online,
    /// It is being synchronized, or has restarted and waits to rejoin, so clients are not sent to it yet.
    Loading,
    /// It has been silent for a while.
    Suspected,
    /// It is considered dead.
    Failed,
}

impl Health {
    /// Whether the node is reachable.
    pub fn is_up(self) -> bool {
        matches!(self, Health::Online | Health::Loading)
    }
}

/// Who votes and who leads, as far as this node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlStatus {
    pub leadership: Leadership,
    pub voters: BTreeSet<Id>,
    /// Members that seem to be down, but run with another protocol version.
    pub other_version: BTreeSet<Id>,
}

/// Whether the node is in contact with a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Leadership {
    /// The node has just started, or an election has just begun.
    #[default]
    Pending,
    /// This leader reports the health of the nodes.
    Led(Id),
    /// There is no leader. The health of the nodes is what this node can reach itself.
    Lost,
}

impl ControlStatus {
    /// The leader, if the node is in contact with one.
    pub fn leader(&self) -> Option<Id> {
        match self.leadership {
            Leadership::Led(leader) => Some(leader),
            Leadership::Pending | Leadership::Lost => None,
        }
    }
}

/// Whether a node of a cluster should get clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingState {
    Serving,
    /// The topology does not contain this start of the node.
    NotInCluster,
    /// Its shard is not served, and too few nodes are reachable to change that.
    NoMajority,
}

impl ServingState {
    /// The value of `cluster_my_state` in `CLUSTER INFO`.
    pub fn name(self) -> &'static str {
        match self {
            ServingState::Serving => "ok",
            ServingState::NotInCluster => "not_in_cluster",
            ServingState::NoMajority => "no_majority",
        }
    }
}

/// What clients get from the cluster, as far as this node can tell. Commands, health checks and metrics all report this,
/// so they agree.
pub struct Availability<'a> {
    cluster: &'a Cluster,
    view: &'a ClusterView,
    peers: Arc<PeerStatuses>,
    /// Who votes and who leads.
    pub control: ControlStatus,
}

impl<'a> Availability<'a> {
    /// Takes the latest reports about the nodes of a view.
    pub fn of(cluster: &'a Cluster, view: &'a ClusterView) -> Availability<'a> {
        Availability { cluster, view, peers: cluster.peers(), control: cluster.control_status() }
    }

    fn health(&self, id: Id) -> Health {
        self.peers.get(&id).filter(|_| id != self.view.me).map_or(Health::Online, |peer| peer.health)
    }

    /// The number of voters that are reachable, including this node.
    pub fn reachable_voters(&self) -> usize {
        self.control.voters.iter().filter(|id| self.health(**id).is_up()).count()
    }

    /// Whether enough voters are reachable to elect a leader.
    pub fn has_majority(&self) -> bool {
        2 * self.reachable_voters() > self.control.voters.len()
    }

    /// The shards that own slots and do not serve them.
    pub fn unserved_shards(&self) -> BTreeSet<ShardId> {
        let mut shards = self.shards_with_slots();
        shards.retain(|id| !self.is_served(*id));
        shards
    }

    fn shards_with_slots(&self) -> BTreeSet<ShardId> {
        self.view.slot_ranges().iter().map(|range| range.shard).collect()
    }

    fn is_served(&self, id: ShardId) -> bool {
        let Some(shard) = self.view.topology.shard(id) else { return false };
        if shard.primary == self.view.me {
            return self.cluster.holds_lease(self.view);
        }
        let is_running = matches!(self.health(shard.primary), Health::Online | Health::Suspected);
        is_running && shard.has_valid_primary() && self.can_renew_lease(shard)
    }

    /// Whether those who grant the lease of another node are reachable: the members of its shard, or most voters.
    fn can_renew_lease(&self, shard: &Shard) -> bool {
        if self.control.leadership != Leadership::Lost {
            return true;
        }
        let needs_voters = self.view.topology.abandon_delay_of(shard.primary).is_some()
            || !shard.members().all(|id| self.health(id).is_up());
        !needs_voters || self.has_majority()
    }

    /// Whether a node is a primary that has failed, and neither a failover nor a quick restart can be expected. `now_ms` is
    /// the time since 1970.
    pub fn is_down_for_long(&self, primary: Id, now_ms: u64) -> bool {
        let topology = &self.view.topology;
        let shard = topology.node(primary).and_then(|node| topology.shard(node.shard?));
        let Some(shard) = shard.filter(|shard| shard.primary == primary) else { return false };
        let may_succeed =
            |id: &Id| self.health(*id).is_up() && (shard.has_complete_copy(*id) || shard.lacks_complete_copy());
        let may_fail_over = self.has_majority() && shard.replicas.iter().any(may_succeed);
        let failed = self.peers.get(&primary).filter(|peer| peer.health == Health::Failed);
        !may_fail_over && failed.is_some_and(|peer| now_ms.saturating_sub(peer.last_seen_ms) > RESTART_MS_MAX)
    }

    /// Whether this node should get clients. That depends on its own shard only; a node without one needs any shard.
    pub fn own_state(&self) -> ServingState {
        let view = self.view;
        if view.is_outdated || view.topology.node(view.me).is_none() {
            return ServingState::NotInCluster;
        }
        let serves = match view.shard {
            _ if view.is_primary => self.cluster.holds_lease(view) || self.cluster.is_between_leases(),
            _ if self.control.leadership != Leadership::Lost => true,
            Some(shard) => self.is_served(shard),
            None => self.shards_with_slots().into_iter().any(|shard| self.is_served(shard)),
        };
        if serves { ServingState::Serving } else { ServingState::NoMajority }
    }
}
