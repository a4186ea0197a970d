//! The ports on which other nodes serve clients without cluster support.
//!
//! Only a node that answers Sentinel clients needs them. It asks each member once for every start of that member. The ports
//! stay out of the Raft log, so that Sentinel clients also learn of a stop while the cluster has no leader.

use crate::id::Id;
use crate::topology::Topology;
use std::collections::BTreeMap;

/// One service, without and with TLS. 0 means that the port is closed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PortPair {
    pub plain: u16,
    pub tls: u16,
}

impl PortPair {
    pub fn is_open(self) -> bool {
        self.plain != 0 || self.tls != 0
    }

    /// The port with or without TLS, if it is open.
    pub fn get(self, uses_tls: bool) -> Option<u16> {
        let port = if uses_tls { self.tls } else { self.plain };
        (port != 0).then_some(port)
    }
}

/// What a node tells the others about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AnnouncedPorts {
    /// `forward-port` and `forward-tls-port`.
    pub forward: PortPair,
    /// `sentinel-port` and `sentinel-tls-port`.
    pub sentinel: PortPair,
    /// The setting `replica-announced`.
    pub is_announced_as_replica: bool,
    /// Whether the ports are about to close, because the node is stopping.
    pub is_stopping: bool,
}

/// The latest announcement of each node, with the incarnation that made it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortDirectory(BTreeMap<Id, (u64, AnnouncedPorts)>);

impl PortDirectory {
    pub fn insert(&mut self, node: Id, incarnation: u64, ports: AnnouncedPorts) {
        self.0.insert(node, (incarnation, ports));
    }

    /// The ports of a member. Until a restarted member has answered, those of its earlier start are the best guess.
    pub fn get(&self, topology: &Topology, node: Id) -> Option<AnnouncedPorts> {
        let (incarnation, ports) = *self.0.get(&node)?;
        let is_current = topology.node(node)?.facts.incarnation == incarnation;
        Some(AnnouncedPorts { is_stopping: ports.is_stopping && is_current, ..ports })
    }

    /// The members that have announced nothing since their registered start.
    pub fn missing(&self, topology: &Topology) -> Vec<Id> {
        let mut missing = Vec::new();
        for (id, node) in topology.nodes() {
            if self.0.get(id).is_none_or(|(incarnation, _)| *incarnation != node.facts.incarnation) {
                missing.push(*id);
            }
        }
        missing
    }

    /// The nodes that answer Sentinel clients.
    pub fn sentinels(&self) -> Vec<Id> {
        self.0.iter().filter(|(_, (_, ports))| ports.sentinel.is_open()).map(|(id, _)| *id).collect()
    }

    /// Forgets the nodes that are not members.
    pub fn retain_members(&mut self, topology: &Topology) {
        self.0.retain(|id, _| topology.node(*id).is_some());
    }
}
