//! The links and messages of the cluster bus, for `INFO`, `CLUSTER INFO` and `CLUSTER LINKS`.

use larder_cluster::id::Id;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

/// What the bus reports about itself.
#[derive(Default)]
pub struct BusStats {
    pub messages_sent: AtomicU64,
    pub messages_received: AtomicU64,
    /// The open links by their numbers.
    pub links: Mutex<BTreeMap<u64, OpenLink>>,
}

/// A link whose handshake has succeeded.
#[derive(Clone, Copy)]
pub struct OpenLink {
    pub node: Id,
    pub is_incoming: bool,
    /// In milliseconds since 1970.
    pub opened_ms: u64,
}
