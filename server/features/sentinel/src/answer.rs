//! Chooses the node that clients are sent to. Nodes that know the same about the cluster choose the same.

use larder_cluster::announced_ports::{AnnouncedPorts, PortDirectory};
use larder_cluster::id::Id;
use larder_cluster::topology::Shard;
use larder_engine::cluster::{ClusterView, PeerStatuses};

/// A node as clients see it.
#[derive(Clone, Debug)]
pub struct Instance {
    pub id: Id,
    pub host: String,
    pub ports: AnnouncedPorts,
    /// When it was last seen, in milliseconds since 1970, if it has failed.
    pub down_since_ms: Option<u64>,
    /// Its position in the replication stream.
    pub offset: u64,
}

impl Instance {
    /// The `forward-port` for a client that has asked with or without TLS. If the node has only one, it is that: clients have
    /// separate TLS settings for Sentinel and for the primary.
    pub fn forward_port(&self, uses_tls: bool) -> u16 {
        let forward = self.ports.forward;
        forward.get(uses_tls).or(forward.get(!uses_tls)).unwrap_or(0)
    }

    fn takes_clients(&self) -> bool {
        self.down_since_ms.is_none() && !self.ports.is_stopping && self.ports.forward.is_open()
    }
}

/// What clients are told about the cluster.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The epoch of the topology.
    pub epoch: u64,
    /// The node that clients should use.
    pub primary: Instance,
    /// The running replicas in its shard that show their role on `forward-port`, which takes this feature.
    pub replicas: Vec<Instance>,
    /// The other nodes that answer Sentinel clients.
    pub sentinels: Vec<Instance>,
}

/// Why a node sends clients on to the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// It does not know the cluster, or the ports of the primary, yet.
    Starting,
    /// It reaches too few nodes for a failover, and some keys are not served.
    CutOff,
    NoForwardPort,
}

impl NoAnswer {
    /// The status in `INFO`.
    pub fn name(self) -> &'static str {
        match self {
            NoAnswer::Starting => "starting",
            NoAnswer::CutOff => "cut_off",
            NoAnswer::NoForwardPort => "no_forward_port",
        }
    }
}

/// What this node knows about its cluster.
pub struct ClusterState<'a> {
    pub view: &'a ClusterView,
    pub peers: &'a PeerStatuses,
    pub ports: &'a PortDirectory,
}

impl ClusterState<'_> {
    /// # Errors
    ///
    /// If no node can be named.
    pub fn answer(&self) -> Result<Answer, NoAnswer> {
        let topology = &self.view.topology;
        let primary = self.choose_primary()?;
        let shard = topology.node(primary.id).and_then(|node| topology.shard(node.shard?));
        let mut replicas = Vec::new();
        let mut sentinels = Vec::new();
        for node in self.instances() {
            if !node.ports.sentinel.is_open() {
                continue;
            }
            let is_replica = node.id != primary.id && shard.is_some_and(|shard| shard.replicas.contains(&node.id));
            if is_replica && node.ports.is_announced_as_replica && node.takes_clients() {
                replicas.push(node.clone());
            }
            if node.id != self.view.me {
                sentinels.push(node);
            }
        }
        Ok(Answer { epoch: topology.epoch(), primary, replicas, sentinels })
    }

    /// The number of replicas that `WAIT` can reach, whichever shard a write goes to.
    pub fn synced_replicas(&self) -> usize {
        self.serving_shards().iter().map(|shard| shard.in_sync.len().saturating_sub(1)).min().unwrap_or(0)
    }

    fn choose_primary(&self) -> Result<Instance, NoAnswer> {
        let shards = self.serving_shards();
        if shards.is_empty() {
            return Err(NoAnswer::Starting);
        }
        for shard in &shards {
            if !shard.has_valid_primary() || self.down_since_ms(shard.primary).is_some() {
                continue;
            }
            let primary = self.instance(shard.primary).ok_or(NoAnswer::Starting)?;
            // Clients stay with a stopping primary until its replica has taken over, so that they move only once.
            let has_successor = shard.in_sync.len() > 1;
            if primary.takes_clients() || has_successor && primary.ports.forward.is_open() {
                return Ok(primary);
            }
        }
        // While no primary serves, clients wait for the one that they know.
        let mut primaries = shards.iter().filter_map(|shard| self.instance(shard.primary));
        if let Some(primary) = primaries.find(|primary| primary.ports.forward.is_open()) {
            return Ok(primary);
        }
        // The primaries lack the port. Any other node forwards to them.
        self.instances().find(Instance::takes_clients).ok_or(NoAnswer::NoForwardPort)
    }

    fn serving_shards(&self) -> Vec<&Shard> {
        self.view.serving_shards().into_iter().filter_map(|id| self.view.topology.shard(id)).collect()
    }

    /// The nodes whose ports are known.
    fn instances(&self) -> impl Iterator<Item = Instance> {
        self.view.topology.nodes().keys().filter_map(|id| self.instance(*id))
    }

    fn instance(&self, id: Id) -> Option<Instance> {
        Some(Instance {
            id,
            host: self.view.topology.node(id)?.facts.address.host.clone(),
            ports: self.ports.get(&self.view.topology, id)?,
            down_since_ms: self.down_since_ms(id),
            offset: self.peers.get(&id).map_or(0, |peer| peer.offset),
        })
    }

    fn down_since_ms(&self, id: Id) -> Option<u64> {
        let peer = self.peers.get(&id)?;
        (!peer.health.is_up()).then_some(peer.last_seen_ms)
    }
}
