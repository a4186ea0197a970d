//! One server and its shared connections.

use crate::io::{ConnectionListener, Dialer, ManagedConnection, RawConnection};
use crate::node_health::NodeHealth;
use crate::options::Address;
use crate::request_queue::RequestQueue;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// The connections to one server. If there are several, each thread has its own as far as possible
/// ([`ThreadConnections`](crate::thread_connections::ThreadConnections)). A connection opens when its thread first
/// needs it, since many clients never use the replicas.
pub(crate) struct NodeConnections {
    address: Address,
    connections: Box<[OnceLock<ManagedConnection>]>,
    pub(crate) health: Arc<NodeHealth>,
    dialer: Dialer,
    listener: Arc<dyn ConnectionListener>,
}

impl NodeConnections {
    pub(crate) fn new(address: Address, dialer: Dialer, listener: Arc<dyn ConnectionListener>) -> Self {
        let connections = (0..dialer.threads.count()).map(|_| OnceLock::new()).collect();
        Self { address, connections, health: Arc::default(), dialer, listener }
    }

    /// Starts with an open connection.
    pub(crate) fn with_connection(
        connection: RawConnection,
        address: Address,
        dialer: Dialer,
        listener: Arc<dyn ConnectionListener>,
    ) -> Self {
        let node = Self::new(address, dialer, listener);
        node.start(node.thread_slot(), Some(connection));
        node
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    /// The request queue of this thread's connection. While that one is not connected, returns another: the server may
    /// be slow, or may reject further connections.
    #[inline]
    pub(crate) fn queue(&self) -> &Arc<RequestQueue> {
        let connection = self.connection();
        if connection.is_connected() {
            return &connection.queue;
        }
        &self.started().find(|connection| connection.is_connected()).unwrap_or(connection).queue
    }

    /// The request queues of the open connections.
    #[cfg(feature = "cache")]
    pub(crate) fn open_queues(&self) -> impl Iterator<Item = &Arc<RequestQueue>> {
        self.started().filter(|connection| connection.is_connected()).map(|connection| &connection.queue)
    }

    /// Whether the last connection attempt succeeded, or none was made, and no cache has found the node down.
    pub(crate) fn is_up(&self) -> bool {
        let mut connections = self.started().peekable();
        (connections.peek().is_none() || connections.any(ManagedConnection::is_up)) && self.health.outage().is_none()
    }

    /// The round-trip time in microseconds, or the maximum while it is unknown. Calling this opens a connection, which
    /// measures it.
    pub(crate) fn round_trip_micros(&self) -> u64 {
        self.connection();
        self.started().map(ManagedConnection::round_trip).min().unwrap_or(u64::MAX)
    }

    fn started(&self) -> impl Iterator<Item = &ManagedConnection> {
        self.connections.iter().filter_map(OnceLock::get)
    }

    /// The connection of this thread.
    #[inline]
    fn connection(&self) -> &ManagedConnection {
        let thread_slot = self.thread_slot();
        thread_slot.get().unwrap_or_else(|| self.start(thread_slot, None))
    }

    #[inline]
    fn thread_slot(&self) -> &OnceLock<ManagedConnection> {
        &self.connections[self.dialer.threads.current()]
    }

    #[cold]
    fn start<'a>(
        &self,
        connection_slot: &'a OnceLock<ManagedConnection>,
        connection: Option<RawConnection>,
    ) -> &'a ManagedConnection {
        connection_slot.get_or_init(|| {
            ManagedConnection::start(
                self.dialer.clone(),
                self.address.clone(),
                connection,
                Arc::clone(&self.listener),
                Arc::clone(&self.health),
            )
        })
    }
}

impl fmt::Debug for NodeConnections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Node({})", self.address)
    }
}
