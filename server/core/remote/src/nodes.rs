//! Connections to a single server, or to the nodes of a cluster.

use crate::{Endpoint, NodeConnection, NodeError, SlotOwners};
use larder_base::info::Info;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A single server, or the cluster that it belongs to.
pub struct Nodes {
    pub endpoint: Endpoint,
    /// The first reply to `INFO` of the node that the user has named.
    pub info: Info,
    /// A connection that was idle for this long is replaced.
    idle_max: Duration,
    /// Open connections, each with the time of its last use.
    connections: BTreeMap<String, (NodeConnection, Instant)>,
}

impl Nodes {
    /// Connects to the node that the user has named.
    ///
    /// # Errors
    ///
    /// If it does not answer `INFO`.
    pub fn open(endpoint: Endpoint, idle_max: Duration) -> Result<Nodes, NodeError> {
        let mut nodes = Nodes { endpoint, info: Info::default(), idle_max, connections: BTreeMap::new() };
        nodes.info = nodes.first()?.info(&["INFO"])?;
        Ok(nodes)
    }

    /// Otherwise it is a Redis or Valkey.
    pub fn is_larder(&self) -> bool {
        self.info.get("larder_version").is_some()
    }

    pub fn is_cluster(&self) -> bool {
        self.info.is_of_cluster_node()
    }

    /// The connection to a node, which is opened if needed.
    pub fn at(&mut self, address: &str) -> Result<&mut NodeConnection, NodeError> {
        let node = match self.connections.remove(address) {
            Some((node, used)) if used.elapsed() < self.idle_max => node,
            _ => self.endpoint.connect_to(address)?,
        };
        Ok(&mut self.connections.entry(address.to_owned()).or_insert((node, Instant::now())).0)
    }

    /// The connection to the node that the user has named.
    pub fn first(&mut self) -> Result<&mut NodeConnection, NodeError> {
        self.at(&self.endpoint.address.clone())
    }

    /// The connection to a node, if it is open.
    pub fn get(&self, address: &str) -> Option<&NodeConnection> {
        self.connections.get(address).map(|(node, _)| node)
    }

    /// Closes the connections to some addresses.
    pub fn close(&mut self, is_closed: impl Fn(&str) -> bool) {
        self.connections.retain(|address, _| !is_closed(address));
    }

    /// The slots as the node that the user has named sees them.
    pub fn slot_map(&mut self) -> Result<SlotOwners, NodeError> {
        self.slot_map_of(&self.endpoint.address.clone())
    }

    /// The slots as a node sees them.
    pub fn slot_map_of(&mut self, address: &str) -> Result<SlotOwners, NodeError> {
        if self.is_cluster() { self.at(address)?.slot_owners() } else { Ok(SlotOwners::single(address)) }
    }
}
