//! The health of the other nodes, as last reported. The topology does not say which nodes are alive. Failure detection
//! updates this, and commands show it.

use larder_cluster::id::Id;
use std::collections::BTreeMap;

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
    /// It is being synchronized, so clients are not sent to it yet.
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
