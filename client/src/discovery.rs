//! Finds the servers of a client, and keeps its map current.
//!
//! One task for each client refreshes the map whenever a connection or a request suggests that it is outdated. It asks
//! the nodes in use first, and opens new connections only if they are silent or have been demoted. While a primary is
//! missing, the task keeps looking without being asked.

mod search;
mod sentinel;

use crate::client_inner::ClientInner;
use crate::cluster_map::{ClusterMap, SlotAssignment, parse_cluster_slots};
use crate::command::cmd;
use crate::connection_events::ConnectionEventHub;
use crate::error::Error;
use crate::handshake::Role;
use crate::io;
use crate::node::NodeConnections;
use crate::options::Address;
use crate::resp::{Reply, decode};
use search::{FoundServer, find_server};
use sentinel::Sentinels;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How long a server may be silent before the client also turns to the others.
const HEAD_START: Duration = Duration::from_millis(250);

/// What the refreshes of one client remember.
pub(crate) struct Discovery {
    sentinels: Option<Sentinels>,
    /// The Sentinels' configuration epoch of the primary in use.
    epoch: u64,
    /// A client that has only ever found replicas is meant to use them, and does not go to the primary that they name.
    has_used_primary: bool,
    /// Selects the node of a cluster to ask first.
    turn: usize,
}

impl Discovery {
    pub(crate) fn new(client: &ClientInner) -> Result<Self, Error> {
        let sentinels = Sentinels::start(&client.dialer.options, &client.events)?;
        Ok(Self { sentinels, epoch: 0, has_used_primary: false, turn: 0 })
    }

    /// Refreshes the map on demand: one refresh at a time, with a pause between them.
    pub(crate) async fn run(mut self, client: Weak<ClientInner>, events: Arc<ConnectionEventHub>) {
        const PAUSE: Duration = Duration::from_millis(100);
        const RETRY_INTERVAL: Duration = Duration::from_secs(1);
        events.refresh_needed.notified().await;
        while let Some(client) = client.upgrade() {
            let outcome = self.refresh(&client).await;
            drop(client);
            io::sleep_until(Instant::now() + io::jittered(PAUSE)).await;
            let requested = events.refresh_needed.notified();
            if outcome.is_ok() {
                requested.await;
            } else {
                io::with_deadline(Instant::now() + io::jittered(RETRY_INTERVAL), requested).await;
            }
        }
    }

    /// Refreshes the map, and reports to those that wait for the first server.
    pub(crate) async fn refresh(&mut self, client: &ClientInner) -> Result<(), Error> {
        let is_discovered = matches!(*client.dialer.discovered.borrow(), Some(Ok(_)));
        let is_cluster = client.map().is_cluster();
        let outcome = if let Some(sentinels) = &self.sentinels {
            let report = sentinels.primary().await;
            self.follow_sentinels(client, report).await
        } else if !is_discovered {
            self.connect(client).await
        } else if is_cluster {
            self.refresh_cluster(client).await
        } else {
            self.refresh_standalone(client).await
        };
        if outcome.is_ok() || !is_discovered {
            let address = outcome.clone().map(|()| client.primary(None).address().clone());
            client.dialer.discovered.send_replace(Some(address));
        }
        outcome
    }

    /// Starts from the configured servers.
    async fn connect(&mut self, client: &ClientInner) -> Result<(), Error> {
        let found = find_server(&client.dialer, client.dialer.options.servers.clone(), false).await?;
        self.install(client, found);
        Ok(())
    }

    async fn refresh_cluster(&mut self, client: &ClientInner) -> Result<(), Error> {
        /// The number of known nodes to ask before connecting to the configured servers again.
        const NODES_MAX: usize = 5;
        let mut nodes: Vec<Arc<NodeConnections>> = client.map().nodes().map(|(_, node)| Arc::clone(node)).collect();
        self.turn = (self.turn + 1) % nodes.len().max(1);
        nodes.rotate_left(self.turn);
        nodes.sort_by_key(|node| !node.is_up());
        for node in nodes.iter().take(NODES_MAX) {
            if let Some(slots) = slots_of(node).await {
                client.install(ClusterMap::cluster(&slots, |address| client.node(address)));
                return Ok(());
            }
        }
        self.connect(client).await
    }

    /// Leaves a server that is stopping, silent or demoted.
    async fn refresh_standalone(&mut self, client: &ClientInner) -> Result<(), Error> {
        let node = client.primary(None);
        let current = node.address();
        if let Some(next) = client.events.take_handover_address().filter(|next| next != current) {
            client.install(ClusterMap::single(next.clone(), client.node(&next)));
            return Ok(());
        }
        let mut candidates = client.dialer.options.servers.clone();
        candidates.retain(|address| address != current);
        if candidates.is_empty() && !self.has_used_primary {
            return Ok(());
        }
        match role_of(&node).await {
            Some(Role::Replica { primary }) => candidates.extend(primary.filter(|_| self.has_used_primary)),
            // Other processes stay with a server that only pauses, and the next one may have other data.
            None if !candidates.is_empty() => {
                let own = find_server(&client.dialer, vec![current.clone()], false).await;
                if own.is_ok_and(|found| found.role == Role::Primary) {
                    return Ok(());
                }
                candidates.push(current.clone());
            }
            _ => return Ok(()),
        }
        let found = find_server(&client.dialer, candidates, self.has_used_primary).await?;
        let outcome = found.require_primary();
        if outcome.is_ok() || !node.is_up() {
            self.install(client, found);
        }
        if self.has_used_primary { outcome } else { Ok(()) }
    }

    async fn follow_sentinels(&mut self, client: &ClientInner, report: sentinel::Report) -> Result<(), Error> {
        let (epoch, address) = report?;
        let node = client.primary(None);
        if *node.address() != address {
            // A lower epoch comes from a Sentinel that has missed a failover, or from one that was set up again.
            if epoch < self.epoch && role_of(&node).await == Some(Role::Primary) {
                return Ok(());
            }
            let found = find_server(&client.dialer, vec![address], false).await?;
            found.require_primary()?;
            self.install(client, found);
        }
        self.epoch = epoch;
        Ok(())
    }

    /// Switches to a server, or to its cluster. Nodes that stay in the map keep their connections.
    fn install(&mut self, client: &ClientInner, found: FoundServer) {
        self.has_used_primary |= found.role == Role::Primary;
        let node = client.node_with(&found.address, Some(found.connection));
        client.install(if found.slots.is_empty() {
            ClusterMap::single(found.address, node)
        } else {
            ClusterMap::cluster(&found.slots, |address| client.node(address))
        });
    }
}

/// Sends a command over a node's shared connection. Returns `None` without a prompt reply.
async fn query(node: &NodeConnections, command: &str) -> Option<Reply> {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let frames = node.queue().call(cmd(command).wire(), 1, Instant::now() + TIMEOUT).await.ok()?;
    decode(frames.into_vec().pop()?).ok()
}

async fn slots_of(node: &NodeConnections) -> Option<Vec<SlotAssignment>> {
    let reply = query(node, "CLUSTER SLOTS").await?;
    parse_cluster_slots(reply, &node.address().host).ok().filter(|slots| !slots.is_empty())
}

/// The role of a node, or `None` if it does not answer. Every user may send `HELLO`, while an ACL may deny `ROLE`.
async fn role_of(node: &NodeConnections) -> Option<Role> {
    if !node.is_up() {
        return None;
    }
    let role = Role::from_hello(query(node, "HELLO").await?);
    if role == Role::Primary {
        return Some(role);
    }
    Some(parse_role(&query(node, "ROLE").await?, node.address()).unwrap_or(role))
}

/// Parses the reply to `ROLE`.
fn parse_role(reply: &Reply, sender: &Address) -> Option<Role> {
    let (name, details) = reply.as_slice()?.split_first()?;
    match name.as_bytes()? {
        b"master" => Some(Role::Primary),
        b"slave" => Some(Role::Replica { primary: Address::of_primary(details, sender) }),
        _ => None,
    }
}
