//! The thread `larder-lease`: it runs the links of the bus, and keeps the node's [leases](larder_cluster::shard_lease).
//!
//! The bus thread waits for the disk and for the barrier. This one never does, so a primary keeps its lease, and a replica
//! its promises, while their control planes are stalled.

use super::link::{self, DialTarget, LinkDirection, LinkEvent, LinkSetup};
use super::{REDIAL_DELAY, random};
use crate::net::acceptor::Acceptor;
use larder_cluster::bus::{Message, PeerIdentity};
use larder_cluster::id::Id;
use larder_cluster::shard_lease::{LENGTH_MAX, LeaseMessage, PrimaryContact, QuietShards, ShardLeases};
use larder_engine::Engine;
use larder_operations::member::abandon_delay;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{Sender, WeakSender};
use tokio::sync::{Notify, Semaphore};

/// Incoming connections whose handshake is not finished.
const HANDSHAKES_MAX: usize = 256;

/// The shortest `cluster-node-timeout`. Nodes report a few times a second.
const NODE_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The setting `cluster-node-timeout`.
pub fn node_timeout(engine: &Engine) -> Duration {
    engine.settings.cluster_node_timeout().clamp(NODE_TIMEOUT_MIN, Duration::from_secs(86_400))
}

/// What the bus thread and the links share.
pub struct LeaseKeeper {
    pub(super) engine: Arc<Engine>,
    runtime: Handle,
    secret: Vec<u8>,
    events: Sender<LinkEvent>,
    has_news: Notify,
    state: Mutex<KeeperState>,
}

struct KeeperState {
    own: PeerIdentity,
    /// `None` outside a cluster.
    leases: Option<ShardLeases>,
    last_link: u64,
    /// The last link whose handshake began before the node joined or left a cluster.
    last_outdated_link: u64,
    /// The open links to members, by node and number. The bus closes one by dropping its sender.
    outboxes: BTreeMap<(Id, u64), WeakSender<Message>>,
    /// When each node may be dialed again. A dial that is in progress has `Duration::MAX`.
    dials: BTreeMap<Id, Duration>,
}

impl LeaseKeeper {
    pub fn new(
        engine: Arc<Engine>,
        runtime: Handle,
        (own, secret): (PeerIdentity, Vec<u8>),
        events: Sender<LinkEvent>,
    ) -> Arc<LeaseKeeper> {
        let (outboxes, dials) = Default::default();
        let state = KeeperState { own, leases: None, last_link: 0, last_outdated_link: 0, outboxes, dials };
        Arc::new(LeaseKeeper { engine, runtime, secret, events, has_news: Notify::new(), state: Mutex::new(state) })
    }

    // --- for the bus

    /// Starts over after the node has joined or left a cluster, or has got another id. `is_restart` says that it was a
    /// member before its start. Returns the last link that is outdated now.
    pub fn set_identity(self: &Arc<Self>, own: PeerIdentity, is_restart: bool) -> u64 {
        let mut state = self.state.lock();
        let now = self.engine.cluster.now();
        state.leases = own.cluster.map(|_| {
            ShardLeases::new(now, (own.node, own.incarnation), is_restart)
                .with_abandon_delay(abandon_delay(&self.engine))
        });
        state.own = own;
        state.last_outdated_link = state.last_link;
        state.outboxes.clear();
        self.carry_out(&mut state);
        state.last_link
    }

    /// Passes an event to the leases. Its effect on serving is in force when this returns.
    pub fn update(self: &Arc<Self>, change: impl FnOnce(&mut ShardLeases, Duration)) {
        self.with_leases(change);
        self.has_news.notify_one();
    }

    pub fn primary_contact(&self) -> PrimaryContact {
        let now = self.engine.cluster.now();
        self.state.lock().leases.as_ref().map(|leases| leases.primary_contact(now)).unwrap_or_default()
    }

    /// The shards that this node has promised nothing for long, if it is a voter.
    pub fn quiet_shards(&self) -> Option<QuietShards> {
        let now = self.engine.cluster.now();
        self.state.lock().leases.as_ref()?.quiet_shards(now)
    }

    /// Opens a link. The bus gets its events.
    pub fn dial(self: &Arc<Self>, direction: LinkDirection, host: String, port: u16) {
        self.runtime.spawn(link::dial(self.next_link(direction), host, port));
    }

    /// The parameters of a new link.
    pub fn next_link(self: &Arc<Self>, direction: LinkDirection) -> LinkSetup {
        self.link_setup(&mut self.state.lock(), direction)
    }

    // --- for links

    /// Makes a link available for leases.
    pub fn link_opened(&self, link: u64, peer: PeerIdentity, outbox: &Sender<Message>) {
        let mut state = self.state.lock();
        if link > state.last_outdated_link && peer.cluster.is_some() && peer.cluster == state.own.cluster {
            state.outboxes.insert((peer.node, link), outbox.downgrade());
            self.has_news.notify_one();
        }
    }

    pub fn link_closed(&self, link: u64, peer: Id) {
        self.state.lock().outboxes.remove(&(peer, link));
    }

    /// Notes that a dial of this thread has succeeded or failed.
    pub fn dial_ended(&self, to: Id) {
        self.state.lock().dials.insert(to, self.engine.cluster.now() + REDIAL_DELAY);
    }

    pub fn receive(self: &Arc<Self>, link: u64, from: Id, message: LeaseMessage) {
        let mut state = self.state.lock();
        if state.outboxes.contains_key(&(from, link))
            && let Some(leases) = &mut state.leases
        {
            if let LeaseMessage::Release { shard, epoch } = message {
                self.engine.cluster.note_release(shard, epoch);
            }
            leases.receive(self.engine.cluster.now(), from, message);
            self.carry_out(&mut state);
        }
    }

    // --- tasks

    /// Renews the lease until the runtime ends.
    pub async fn renew(self: Arc<Self>) {
        loop {
            let wait = self.with_leases(|leases, now| leases.tick(now).map(|due| due.saturating_sub(now))).flatten();
            match wait {
                Some(wait) => drop(tokio::time::timeout(wait, self.has_news.notified()).await),
                None => self.has_news.notified().await,
            }
        }
    }

    /// Accepts links until the runtime ends.
    pub async fn accept(self: Arc<Self>, mut acceptor: Acceptor) {
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        loop {
            if let Some((stream, _)) = acceptor.accept().await
                && let Ok(permit) = handshakes.clone().try_acquire_owned()
            {
                let setup = self.next_link(LinkDirection::Incoming);
                tokio::spawn(link::accept(LinkSetup { handshake_permit: Some(permit), ..setup }, stream));
            }
        }
    }

    fn with_leases<R>(self: &Arc<Self>, run: impl FnOnce(&mut ShardLeases, Duration) -> R) -> Option<R> {
        let mut state = self.state.lock();
        let result = run(state.leases.as_mut()?, self.engine.cluster.now());
        self.carry_out(&mut state);
        Some(result)
    }

    /// Tells the workers about the lease, and only then sends messages: one of them may say that the lease is over.
    fn carry_out(self: &Arc<Self>, state: &mut KeeperState) {
        let leases = state.leases.as_ref();
        let (epoch, until) = leases.and_then(ShardLeases::lease).unwrap_or_default();
        self.engine.cluster.set_lease(epoch, until);
        // By then the node has its lease back, or has been replaced.
        let wait_max = node_timeout(&self.engine) + LENGTH_MAX;
        self.engine.cluster.set_renewing(leases.and_then(ShardLeases::lapse).is_some_and(|lapse| lapse < wait_max));
        for (to, message) in state.leases.as_mut().map(ShardLeases::take_messages).unwrap_or_default() {
            match state.outboxes.range((to, 0)..=(to, u64::MAX)).rev().find_map(|(_, outbox)| outbox.upgrade()) {
                // A full queue drops it, as a lossy network would.
                Some(outbox) => drop(outbox.try_send(Message::Lease(message))),
                None if matches!(message, LeaseMessage::Request(_)) => self.dial_member(state, to),
                None => {}
            }
        }
    }

    fn dial_member(self: &Arc<Self>, state: &mut KeeperState, to: Id) {
        let now = self.engine.cluster.now();
        state.dials.retain(|_, not_before| now < *not_before);
        let node = state.leases.as_ref().and_then(|leases| leases.topology().node(to));
        let Some(address) = node.filter(|_| !state.dials.contains_key(&to)).map(|node| node.facts.address.clone())
        else {
            return;
        };
        state.dials.insert(to, Duration::MAX);
        let setup = self.link_setup(state, LinkDirection::ForLease(to));
        self.runtime.spawn(link::dial(setup, address.host, address.bus_port));
    }

    fn link_setup(self: &Arc<Self>, state: &mut KeeperState, direction: LinkDirection) -> LinkSetup {
        let own = match direction {
            // A node of another cluster would refuse the connection.
            LinkDirection::To(DialTarget::Meeting(_)) => PeerIdentity { cluster: None, number: 0, ..state.own },
            _ => state.own,
        };
        state.last_link += 1;
        LinkSetup {
            link: state.last_link,
            direction,
            own,
            source: self.engine.settings.source_address(),
            tls: self.engine.tls.context().cluster.clone(),
            secret: self.secret.clone(),
            nonce: random(),
            events: self.events.clone(),
            keeper: self.clone(),
            handshake_permit: None,
        }
    }
}
