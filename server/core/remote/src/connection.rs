//! A connection to one node, and its errors.

use crate::{ConnectError, NodeStatus, SlotOwners, host_of};
use larder_base::info::Info;
use larder_wire::connection::{self, Connection};
use larder_wire::resp::Reply;
use std::time::{Duration, Instant, SystemTime};

/// Why a request has failed. The texts suit a subcommand that asks one node; those that ask several use the fields.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("{0}")]
    Connect(#[from] ConnectError),
    #[error("{error}")]
    Connection { address: String, error: connection::Error },
    /// An error reply. `request` has the command with its subcommand or key, but no value.
    #[error("{}", refusal_text(.reply))]
    Refused { address: String, request: String, reply: String },
    #[error("the node sent an unexpected reply")]
    UnexpectedReply { address: String, request: &'static str },
    /// No primary that is up has this slot.
    #[error("no node serves slot {0}; see larder cluster status")]
    SlotNotServed(usize),
}

impl NodeError {
    /// The error for an error reply to a command.
    pub fn refused(address: &str, words: &[impl AsRef<[u8]>], reply: &[u8]) -> NodeError {
        let shown = |word: &[u8]| word[..word.len().min(100)].escape_ascii().to_string();
        let request = words.iter().take(2).map(|word| shown(word.as_ref())).collect::<Vec<_>>().join(" ");
        let reply = String::from_utf8_lossy(reply).trim_end().to_owned();
        NodeError::Refused { address: address.to_owned(), request, reply }
    }

    /// Whether the node has answered `LOADING`. For a command that works while data loads, it has not joined a cluster then.
    pub fn is_loading(&self) -> bool {
        match self {
            NodeError::Refused { reply, .. } | NodeError::Connect(ConnectError::Login { reply, .. }) => {
                reply.starts_with("LOADING ")
            }
            _ => false,
        }
    }
}

fn refusal_text(reply: &str) -> String {
    if reply.split(' ').next() == Some("NOAUTH") {
        format!("{reply}. Set the password with --requirepass")
    } else {
        without_code(reply).to_owned()
    }
}

/// An error reply without the general code `ERR`.
pub fn without_code(reply: &str) -> &str {
    reply.strip_prefix("ERR ").unwrap_or(reply)
}

/// A connection that has logged in. All its methods fail with a [`NodeError`] that names the node.
pub struct NodeConnection {
    pub address: String,
    connection: Connection,
    /// The database that [`NodeConnection::select`] has chosen.
    database: u64,
    /// The shortest round trip of [`NodeConnection::read_clock`], a request that costs the node nothing.
    pub round_trip: Duration,
    /// How far the node's clock is ahead of this machine's, give or take half of that round trip.
    pub clock_offset_ms: i64,
}

impl NodeConnection {
    pub fn new(address: &str, connection: Connection) -> NodeConnection {
        let address = address.to_owned();
        NodeConnection { address, connection, database: 0, round_trip: Duration::MAX, clock_offset_ms: 0 }
    }

    /// Works with the raw connection, on which an error reply is a reply.
    pub fn io<T>(&mut self, io: impl FnOnce(&mut Connection) -> Result<T, connection::Error>) -> Result<T, NodeError> {
        io(&mut self.connection).map_err(|error| NodeError::Connection { address: self.address.clone(), error })
    }

    /// Sets how long to wait for replies.
    pub fn set_timeout(&mut self, timeout: Duration) -> Result<(), NodeError> {
        self.io(|connection| connection.set_read_timeout(Some(timeout)))
    }

    /// Sends a command. An error reply is an error.
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Reply, NodeError> {
        match self.io(|connection| connection.call(words))? {
            Reply::Error(reply) => Err(self.refused(words, &reply)),
            reply => Ok(reply),
        }
    }

    /// Sends a command whose reply is a text. A reply of another type counts as empty.
    pub fn text(&mut self, words: &[&str]) -> Result<String, NodeError> {
        Ok(String::from_utf8_lossy(self.call(words)?.as_bytes().unwrap_or_default()).into_owned())
    }

    /// Sends `INFO` or `CLUSTER INFO`.
    pub fn info(&mut self, words: &[&str]) -> Result<Info, NodeError> {
        self.text(words).map(Info::new)
    }

    /// Waits for the reply, since later commands would reach another database after an error.
    pub fn select(&mut self, number: u64) -> Result<(), NodeError> {
        if self.database != number {
            self.call(&["SELECT", &number.to_string()])?;
            self.database = number;
        }
        Ok(())
    }

    /// Asks for the node's time, and keeps the result if the round trip is the shortest so far.
    pub fn read_clock(&mut self) -> Result<(), NodeError> {
        let sent_ms = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as i64);
        let sent = Instant::now();
        let reply = self.io(|connection| connection.call(&["TIME"]))?;
        if sent.elapsed() < self.round_trip {
            self.round_trip = sent.elapsed();
            if let Some([seconds, micros]) = reply.as_slice()
                && let (Some(seconds), Some(micros)) = (seconds.as_int(), micros.as_int())
            {
                let node_ms = seconds.saturating_mul(1000).saturating_add(micros / 1000);
                self.clock_offset_ms = node_ms.saturating_sub(sent_ms + self.round_trip.as_millis() as i64 / 2);
            }
        }
        Ok(())
    }

    /// Whether the node says that it runs without cluster support.
    pub fn is_standalone(&mut self) -> bool {
        self.info(&["INFO", "cluster"])
            .is_ok_and(|info| info.get("cluster_enabled").is_some() && !info.is_of_cluster_node())
    }

    /// The nodes of the cluster, as this one sees them.
    pub fn cluster_nodes(&mut self) -> Result<Vec<NodeStatus>, NodeError> {
        let nodes: Option<Vec<NodeStatus>> = self.text(&["CLUSTER", "NODES"])?.lines().map(NodeStatus::parse).collect();
        nodes.ok_or_else(|| self.unexpected("CLUSTER NODES"))
    }

    /// The owners of the cluster's slots, as this node sees them.
    pub fn slot_owners(&mut self) -> Result<SlotOwners, NodeError> {
        let mut nodes = self.cluster_nodes()?;
        if self.prefers_hostnames(&nodes)? {
            for node in &mut nodes {
                if let Some(address) = node.named_address() {
                    node.address = address;
                }
            }
        }
        Ok(SlotOwners::of(&nodes, &self.address))
    }

    /// Whether the cluster tells its clients to connect by host name, as with `cluster-preferred-endpoint-type hostname`.
    fn prefers_hostnames(&mut self, nodes: &[NodeStatus]) -> Result<bool, NodeError> {
        if nodes.iter().all(|node| node.named_address().is_none_or(|address| address == node.address)) {
            return Ok(false);
        }
        let reply = self.io(|connection| connection.call(&["CLUSTER", "SLOTS"]))?;
        let first_host = || reply.as_slice()?.first()?.as_slice()?.get(2)?.as_slice()?.first()?.as_bytes();
        Ok(match first_host() {
            Some(host) => nodes.iter().any(|node| node.hostname.as_ref().is_some_and(|name| name.as_bytes() == host)),
            // The command is refused. The listed addresses are reachable if this connection uses one.
            None => nodes.iter().all(|node| host_of(&node.address) != host_of(&self.address)),
        })
    }

    /// The sorted addresses of the primaries that have slots, also of failed ones. There are none outside a cluster.
    pub fn primary_addresses(&mut self) -> Result<Vec<String>, NodeError> {
        if self.is_standalone() {
            return Ok(Vec::new());
        }
        let primaries = self.cluster_nodes()?.into_iter().filter(|node| !node.slots.is_empty());
        let mut addresses: Vec<String> = primaries.map(|node| node.address).collect();
        addresses.sort_unstable();
        Ok(addresses)
    }

    pub fn refused(&self, words: &[impl AsRef<[u8]>], reply: &[u8]) -> NodeError {
        NodeError::refused(&self.address, words, reply)
    }

    pub fn unexpected(&self, request: &'static str) -> NodeError {
        NodeError::UnexpectedReply { address: self.address.clone(), request }
    }
}
