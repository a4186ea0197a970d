//! Relays: messages that arise on other nodes, for this node's plain clients: on `forward-port`, or with
//! `routing forward`.
//!
//! A relay is a set of [connections to other nodes](PeerConnectionOptions::relay) over which these push messages. It exists only
//! while a client needs it. Whenever one of its connections opens, it first tells the other node all that it wants.
//!
//! * **Subscriptions.** Each worker tells all nodes how many of its clients have each channel and pattern. The nodes push
//!   keyspace events and shard messages, and count these subscribers in the reply of `PUBLISH`. Replicas are told as well, so
//!   that a failover leaves no gap. The messages of `PUBLISH` reach all nodes anyway.
//! * **Tracking.** A client with tracking forwards its commands over connections of its own, which have its options. So the
//!   nodes track its keys themselves, and an invalidation never overtakes a reply. In broadcasting mode, a connection to each
//!   primary stays open. After a gap, the client is told to flush its cache.
//!
//! This module has no sockets. `net/peer_connections` keeps the connections open.

mod remote_subscriptions;

use crate::clients::Client;
use crate::cluster::ClusterView;
use crate::peer_reply::{PeerConnectionOptions, Relay, encode_request};
use crate::pubsub::SubscriptionKind;
use larder_cluster::id::Id;
use parking_lot::Mutex;
pub use remote_subscriptions::RemoteSubscriptions;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// How long the connections for subscriptions stay open after the last has ended. Locks subscribe for each wait.
const LINGER_MS: u64 = 30_000;

pub struct Relays {
    workers: Box<[Mutex<WorkerRelays>]>,
    tracking: Mutex<TrackingRelays>,
    /// What other nodes want from this one.
    pub remote: RemoteSubscriptions,
}

/// The relays whose connections one worker keeps open.
#[derive(Default)]
struct WorkerRelays {
    /// The number of its clients with each subscription.
    subscriptions: BTreeMap<(SubscriptionKind, Box<[u8]>), u32>,
    /// Until when the relay exists without subscriptions, in `Clock::steady_ms`.
    lingers_until_ms: u64,
    /// The connection options of its clients in broadcasting mode, by the numbers of their relays.
    broadcasts: BTreeMap<u32, PeerConnectionOptions>,
    /// Whether it may have to open connections, and the task that does so.
    is_changed: bool,
    waker: Option<Waker>,
}

#[derive(Default)]
struct TrackingRelays {
    by_number: BTreeMap<u32, Arc<TrackingRelay>>,
    last_number: u32,
}

/// The relay of a connection with tracking.
pub struct TrackingRelay {
    pub client: Arc<Client>,
    /// The options of `CLIENT TRACKING ON` that the other nodes need.
    pub options: Vec<Vec<u8>>,
    pub is_broadcast: bool,
    /// The nodes whose first connection the reply to `CLIENT TRACKING` waits for.
    pub awaited: Mutex<BTreeSet<Id>>,
}

impl WorkerRelays {
    fn wake(&mut self) {
        self.is_changed = true;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Relays {
    pub fn new(threads: usize) -> Relays {
        let workers = (0..threads).map(|_| Mutex::default()).collect();
        Relays { workers, tracking: Mutex::default(), remote: RemoteSubscriptions::default() }
    }

    /// Counts one subscriber more or less. Returns the request that tells the other nodes.
    pub fn count_subscriber(
        &self,
        worker: usize,
        kind: SubscriptionKind,
        name: &[u8],
        change: i32,
        now_ms: u64,
    ) -> Arc<[u8]> {
        let mut relays = self.workers[worker].lock();
        if relays.subscriptions.is_empty() {
            relays.wake();
        }
        relays.lingers_until_ms = now_ms + LINGER_MS;
        let subscription = (kind, name.into());
        let count = relays.subscriptions.remove(&subscription).unwrap_or(0).saturating_add_signed(change);
        if count > 0 {
            relays.subscriptions.insert(subscription, count);
        }
        subscription_request(kind, name, count)
    }

    /// The requests that tell a node all subscriptions of a worker.
    pub fn subscription_requests(&self, worker: usize) -> Vec<Arc<[u8]>> {
        let relays = self.workers[worker].lock();
        relays.subscriptions.iter().map(|((kind, name), count)| subscription_request(*kind, name, *count)).collect()
    }

    /// Adds the relay of a connection with tracking, and returns its number, which is never 0.
    pub fn begin_tracking(&self, relay: TrackingRelay) -> u32 {
        let TrackingRelays { by_number, last_number } = &mut *self.tracking.lock();
        loop {
            *last_number = last_number.wrapping_add(1);
            if *last_number != 0 && !by_number.contains_key(last_number) {
                by_number.insert(*last_number, Arc::new(relay));
                return *last_number;
            }
        }
    }

    /// Keeps connections with these options open to all other primaries, until the relay with this number ends.
    pub fn keep_broadcast(&self, worker: usize, number: u32, options: PeerConnectionOptions) {
        let mut relays = self.workers[worker].lock();
        relays.broadcasts.insert(number, options);
        relays.wake();
    }

    /// Ends the relay of a connection with tracking, if it has one.
    pub fn end_tracking(&self, client: &Client) {
        let number = client.tracked.set_relay(0);
        if number != 0 {
            self.tracking.lock().by_number.remove(&number);
            self.workers[client.worker()].lock().broadcasts.remove(&number);
        }
    }

    pub fn tracking(&self, number: u32) -> Option<Arc<TrackingRelay>> {
        self.tracking.lock().by_number.get(&number).cloned()
    }

    /// Whether a client needs the connections of a relay, or may need them soon.
    pub fn is_needed(&self, relay: Relay, now_ms: u64) -> bool {
        match relay {
            Relay::Subscriptions { worker } => {
                let relays = self.workers[worker as usize].lock();
                !relays.subscriptions.is_empty() || now_ms < relays.lingers_until_ms
            }
            Relay::Tracking { number } => self.tracking.lock().by_number.contains_key(&number),
        }
    }

    /// The connections that a worker has to keep open. `None` if it has no relay that needs any, whatever the topology.
    pub fn kept_connections(&self, worker: usize, view: &ClusterView) -> Option<Vec<(Id, PeerConnectionOptions)>> {
        let relays = self.workers[worker].lock();
        if relays.subscriptions.is_empty() && relays.broadcasts.is_empty() {
            return None;
        }
        let mut kept = Vec::new();
        for node in view.other_nodes() {
            if !relays.subscriptions.is_empty() {
                kept.push((node, subscription_options(worker)));
            }
            if view.topology.is_primary(node) {
                kept.extend(relays.broadcasts.values().map(|options| (node, options.clone())));
            }
        }
        Some(kept)
    }

    /// Makes the workers check their connections, after a change of the topology.
    pub fn wake_workers(&self) {
        for relays in &self.workers {
            relays.lock().wake();
        }
    }

    /// Ready once after each change that may require a worker to open connections.
    pub fn poll_change(&self, worker: usize, context: &Context<'_>) -> Poll<()> {
        let mut relays = self.workers[worker].lock();
        relays.waker = Some(context.waker().clone());
        if std::mem::take(&mut relays.is_changed) { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// The options of the connections for a worker's subscriptions.
pub fn subscription_options(worker: usize) -> PeerConnectionOptions {
    let relay = Some(Relay::Subscriptions { worker: worker as u32 });
    PeerConnectionOptions { protocol: 3, relay, ..PeerConnectionOptions::PLAIN }
}

/// A request that does nothing. Its reply shows that the node has all earlier ones.
pub fn ping_request() -> Arc<[u8]> {
    encode_request([&b"CLUSTER"[..], b"RELAY"].into_iter())
}

fn subscription_request(kind: SubscriptionKind, name: &[u8], count: u32) -> Arc<[u8]> {
    let count = count.to_string();
    encode_request([&b"CLUSTER"[..], b"RELAY", kind.subscribed().as_bytes(), name, count.as_bytes()].into_iter())
}
