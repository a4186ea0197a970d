//! The node's view of its cluster: the topology that was installed last, and the lease.
//!
//! Topologies are installed while no worker runs a batch (the barrier). So all commands of a batch see the same one,
//! and a check that a command has passed still holds when it runs.

use super::bus_stats::BusStats;
use super::departure::DepartureState;
use super::joining::JoinStatus;
use super::maintenance::Maintenance;
use super::manual::ManualState;
use super::peer::PeerSecret;
use super::peer_status::{ControlStatus, Health, PeerStatus, PeerStatuses};
use super::requests::OpenRequests;
use super::slot_import::SlotMoves;
use crate::clock::Clock;
use larder_cluster::announced_ports::PortDirectory;
use larder_cluster::id::{Id, ShardId};
use larder_cluster::topology::{Shard, Topology, TopologyChange};
use larder_config::{NamedVariants, Routing};
use larder_request::error_reply::ErrorReply;
use larder_wire::slot::{SLOTS, Slot};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU64};
use std::thread::Thread;
use std::time::Duration;

/// How long clients of a new primary wait for its first lease before they get an error.
const LEASE_AWAITED_MAX: Duration = Duration::from_millis(1500);

/// How long after a start it may take to learn from the cluster's leader which nodes are up.
const HEALTH_AWAITED_MAX: Duration = Duration::from_millis(1500);

/// The node's membership in a cluster, or in none.
pub struct Cluster {
    /// The node's id, which `CLUSTER RESET HARD` replaces.
    me: Option<RwLock<Id>>,
    /// Differs with each start of the process.
    incarnation: u64,
    /// Counts the installed topologies.
    version: AtomicU64,
    view: RwLock<Arc<ClusterView>>,
    /// The thread that calls [`Cluster::park_until_next_view`].
    view_watcher: Mutex<Option<Thread>>,
    clock: Arc<dyn Clock>,
    /// The time on the clock for leases when the node started.
    started: Duration,
    /// Until when the node may serve as the primary of `lease_epoch`, in microseconds since `started`.
    lease_until_us: AtomicU64,
    lease_epoch: AtomicU64,
    /// The latest epoch that the primary of this node's shard has given up by itself.
    released_epoch: AtomicU64,
    peers: RwLock<Arc<PeerStatuses>>,
    /// What the nodes have announced, including this one.
    pub ports: Mutex<PortDirectory>,
    pub bus: BusStats,
    control_status: Mutex<ControlStatus>,
    /// The cached replies to `CLUSTER SLOTS` for RESP2 and RESP3, without and with TLS.
    cached_slots_reply: [Mutex<Option<Arc<[u8]>>>; 4],
    pub(super) leaving: DepartureState,
    /// Whether the node has given up its shard and waits for the next epoch.
    is_handing_over: AtomicBool,
    /// Whether the node is a primary that has its lease, or has not tried for long to renew it.
    is_renewing: AtomicBool,
    /// Whether the node is about to discard its data.
    is_renouncing: AtomicBool,
    /// How commands for other nodes' keys are served, and the timeout for forwarding in milliseconds.
    routing: AtomicU8,
    forward_port: AtomicU16,
    forward_tls_port: AtomicU16,
    forward_timeout_ms: AtomicU64,
    /// Until when a new primary may wait for its first lease, in microseconds since `started`.
    lease_awaited_until_us: AtomicU64,
    /// When the topology first contained this incarnation of the node, in microseconds since `started`; 0 if it does not.
    registered_us: AtomicU64,
    pub(super) requests: OpenRequests,
    pub(super) slot_moves: SlotMoves,
    pub(super) secret: PeerSecret,
    pub maintenance: Maintenance,
    pub joining: JoinStatus,
    pub(super) manual: ManualState,
}

/// A topology, with what it means for this node.
pub struct ClusterView {
    /// As counted by [`Cluster::version`].
    pub version: u64,
    pub topology: Topology,
    pub me: Id,
    /// The node's shard, if it has one.
    pub shard: Option<ShardId>,
    pub is_primary: bool,
    /// Whether the topology contains only an earlier incarnation of the node.
    pub is_outdated: bool,
    slots: Box<[SlotState; SLOTS as usize]>,
    slot_ranges: Vec<SlotRange>,
}

/// Consecutive slots of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotRange {
    pub first: u16,
    pub last: u16,
    pub shard: ShardId,
}

/// The state of a slot as seen from this node's shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotState {
    /// No shard owns it.
    Unassigned,
    Elsewhere,
    Here,
    /// This shard owns it, and it is migrating to another one.
    Migrating,
    /// It is being imported from another shard.
    Importing,
}

impl ClusterView {
    /// Derives the view for the node with this id and incarnation.
    ///
    /// If the topology contains only an earlier incarnation, it predates the node's start and gives it no role.
    pub fn new(version: u64, (me, incarnation): (Id, u64), topology: Topology) -> ClusterView {
        let is_outdated = topology.node(me).is_some_and(|node| node.facts.incarnation != incarnation);
        let shard = topology.node(me).and_then(|node| node.shard).filter(|_| !is_outdated);
        let is_primary = topology.is_primary(me) && !is_outdated;
        let mut slots = Box::new([SlotState::Unassigned; SLOTS as usize]);
        let owners = if is_outdated { &[][..] } else { topology.slots().owners() };
        for (state, owner) in slots.iter_mut().zip(owners) {
            *state = match owner {
                None => SlotState::Unassigned,
                Some(_) if *owner == shard => SlotState::Here,
                Some(_) => SlotState::Elsewhere,
            };
        }
        for (slot, a) in topology.moves() {
            if Some(a.from) == shard {
                slots[slot.index()] = SlotState::Migrating;
            } else if Some(a.to) == shard {
                slots[slot.index()] = SlotState::Importing;
            }
        }
        let ranges = slot_ranges(&topology);
        ClusterView { version, topology, me, shard, is_primary, is_outdated, slots, slot_ranges: ranges }
    }

    /// The epoch of the shard whose primary the node is.
    fn led_epoch(&self) -> Option<u64> {
        self.own_shard().filter(|_| self.is_primary).map(|shard| shard.epoch)
    }

    /// Whether the node may be promoted for the data that it holds.
    pub fn is_promotable(&self) -> bool {
        self.own_shard().is_some_and(|shard| shard.has_complete_copy(self.me))
    }

    /// The slots with an owner, in ascending order.
    pub fn slot_ranges(&self) -> &[SlotRange] {
        &self.slot_ranges
    }

    /// All nodes except this one.
    pub fn other_nodes(&self) -> impl Iterator<Item = Id> {
        self.topology.nodes().keys().copied().filter(|id| *id != self.me)
    }

    /// The shards that have slots, in ascending order.
    pub fn serving_shards(&self) -> Vec<ShardId> {
        let mut shards: Vec<ShardId> = self.slot_ranges.iter().map(|range| range.shard).collect();
        shards.sort_unstable();
        shards.dedup();
        shards
    }

    /// The shards that serve slots, and after them those that are about to get their first ones.
    pub fn serving_and_importing_shards(&self) -> Vec<ShardId> {
        let serving: BTreeSet<ShardId> = self.slot_ranges.iter().map(|range| range.shard).collect();
        let importing: BTreeSet<ShardId> = self.topology.moves().values().map(|slot_move| slot_move.to).collect();
        serving.iter().chain(importing.difference(&serving)).copied().collect()
    }

    /// Whether this node's shard serves all slots, so that no key is elsewhere.
    pub fn has_all_slots(&self) -> bool {
        matches!(self.slot_ranges[..], [SlotRange { first: 0, last, shard }] if last + 1 == SLOTS && self.shard == Some(shard))
    }

    /// Whether this node's shard serves a slot.
    pub fn is_in_own_shard(&self, slot: u16) -> bool {
        matches!(self.slot_state(slot), SlotState::Here | SlotState::Migrating)
    }

    #[inline]
    pub fn slot_state(&self, slot: u16) -> SlotState {
        self.slots[usize::from(slot)]
    }

    /// This node's shard.
    pub fn own_shard(&self) -> Option<&Shard> {
        self.topology.shard(self.shard?)
    }

    /// The address to which clients are redirected for a slot: that of its primary.
    pub fn primary_of(&self, slot: Slot, uses_tls: bool) -> Option<(&str, u16)> {
        let shard = self.topology.shard(self.topology.owner(slot)?)?;
        let facts = &self.topology.node(shard.primary)?.facts;
        Some((&facts.address.host, facts.client_port(uses_tls)))
    }

    /// The shard that serves a slot.
    #[inline]
    pub fn owner_of(&self, slot: u16) -> Option<ShardId> {
        self.topology.owner(Slot::new(slot)?)
    }

    /// The primary that serves a slot.
    pub fn primary_id_of(&self, slot: u16) -> Option<Id> {
        Some(self.topology.shard(self.owner_of(slot)?)?.primary)
    }

    /// The primary that serves all these slots.
    ///
    /// # Errors
    ///
    /// If a slot has no owner, or different nodes serve them.
    pub fn common_primary(&self, slots: impl IntoIterator<Item = u16>) -> Result<Id, ErrorReply> {
        let mut common = None;
        for slot in slots {
            let primary = self.primary_id_of(slot).ok_or(ErrorReply::SlotUnserved)?;
            if *common.get_or_insert(primary) != primary {
                return Err(ErrorReply::CrossNode);
            }
        }
        common.ok_or(ErrorReply::SlotUnserved)
    }

    /// The host and port of a node for other nodes.
    pub fn address_of(&self, id: Id) -> Option<(&str, u16)> {
        let address = &self.topology.node(id)?.facts.address;
        Some((&address.host, address.port))
    }
}

fn slot_ranges(topology: &Topology) -> Vec<SlotRange> {
    let mut ranges: Vec<SlotRange> = Vec::new();
    for (slot, owner) in topology.slots().iter() {
        let (slot, Some(shard)) = (slot.number(), owner) else { continue };
        match ranges.last_mut() {
            Some(run) if run.shard == shard && run.last + 1 == slot => run.last = slot,
            _ => ranges.push(SlotRange { first: slot, last: slot, shard }),
        }
    }
    ranges
}

impl Cluster {
    /// For a node with this id, or outside a cluster without one.
    pub fn new(me: Option<Id>, clock: Arc<dyn Clock>) -> Cluster {
        Cluster::with_incarnation(me, random_incarnation(), clock)
    }

    /// Like [`Cluster::new`]. No other start of the node may have this incarnation.
    pub fn with_incarnation(me: Option<Id>, incarnation: u64, clock: Arc<dyn Clock>) -> Cluster {
        let view = ClusterView::new(0, (me.unwrap_or(Id::new([0; 20])), incarnation), Topology::default());
        Cluster {
            me: me.map(RwLock::new),
            incarnation,
            version: AtomicU64::new(0),
            view: RwLock::new(Arc::new(view)),
            view_watcher: Mutex::new(None),
            started: clock.lease_time(),
            clock,
            lease_until_us: AtomicU64::new(0),
            lease_epoch: AtomicU64::new(0),
            released_epoch: AtomicU64::new(0),
            peers: RwLock::default(),
            ports: Mutex::default(),
            bus: BusStats::default(),
            control_status: Mutex::default(),
            cached_slots_reply: Default::default(),
            leaving: DepartureState::default(),
            is_handing_over: AtomicBool::new(false),
            is_renewing: AtomicBool::new(false),
            is_renouncing: AtomicBool::new(false),
            routing: AtomicU8::new(0),
            forward_port: AtomicU16::new(0),
            forward_tls_port: AtomicU16::new(0),
            forward_timeout_ms: AtomicU64::new(0),
            lease_awaited_until_us: AtomicU64::new(0),
            registered_us: AtomicU64::new(0),
            requests: OpenRequests::default(),
            slot_moves: SlotMoves::default(),
            secret: PeerSecret::default(),
            maintenance: Maintenance::default(),
            joining: JoinStatus::default(),
            manual: ManualState::default(),
        }
    }

    /// Whether the node is in a cluster.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.me.is_some()
    }

    pub fn me(&self) -> Option<Id> {
        self.me.as_ref().map(|me| *me.read())
    }

    /// Replaces the node's id, before the next topology is installed.
    pub fn set_me(&self, id: Id) {
        if let Some(me) = &self.me {
            *me.write() = id;
        }
    }

    /// How clients of a port are served: the settings `routing` and `forward-port`.
    pub fn routing(&self, port: u16) -> Routing {
        if self.is_forward_port(port) {
            Routing::Forward
        } else {
            Routing::ALL[usize::from(self.routing.load(Relaxed))]
        }
    }

    /// Whether the cluster is one server on this port: `forward-port` or `forward-tls-port`.
    pub fn is_forward_port(&self, port: u16) -> bool {
        port != 0 && (port == self.forward_port.load(Relaxed) || port == self.forward_tls_port.load(Relaxed))
    }

    /// The timeout for forwarded commands in milliseconds: the setting `forward-timeout`.
    pub fn forward_timeout_ms(&self) -> u64 {
        self.forward_timeout_ms.load(Relaxed)
    }

    /// Applies `forward-port` and `forward-tls-port`. Outside a cluster they are ordinary ports.
    pub fn set_forward_ports(&self, plain: u16, tls: u16) {
        if self.is_on() {
            self.forward_port.store(plain, Relaxed);
            self.forward_tls_port.store(tls, Relaxed);
        }
    }

    /// Applies `routing` and `forward-timeout`.
    pub fn set_routing(&self, routing: Routing, timeout: Duration) {
        self.routing.store(routing.place() as u8, Relaxed);
        self.forward_timeout_ms.store(timeout.as_millis() as u64, Relaxed);
    }

    /// A number that differs with each start of the process.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Whether the node has been a member for long enough since its start to know which other nodes are up.
    pub fn knows_health(&self) -> bool {
        let registered_us = self.registered_us.load(Relaxed);
        registered_us > 0 && self.now() >= Duration::from_micros(registered_us) + HEALTH_AWAITED_MAX
    }

    /// What a replica announces to its primary: its id, and the log index at which its data began.
    pub fn replica_identity(&self) -> Option<(String, u64)> {
        let (me, view) = (self.me()?, self.view());
        Some((me.to_string(), view.topology.node(me)?.data_epoch))
    }

    /// Sets whether the node is about to discard its data, so that it no longer counts as a copy.
    pub fn set_renouncing(&self, is_on: bool) {
        self.is_renouncing.store(is_on, Relaxed);
    }

    /// The change that the cluster must make before the node may discard its data.
    pub fn renouncement(&self, view: &ClusterView) -> Option<TopologyChange> {
        let is_due = self.is_renouncing.load(Relaxed) && view.is_promotable();
        let node = view.topology.node(view.me).filter(|_| is_due)?;
        Some(TopologyChange::DiscardData { node: view.me, data_epoch: node.data_epoch })
    }

    /// Changes with every new [`Cluster::view`], so that workers can cache it.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Relaxed)
    }

    pub fn view(&self) -> Arc<ClusterView> {
        self.view.read().clone()
    }

    /// Prepares the view for the next topology. Only one thread may prepare and install views.
    pub fn prepare_view(&self, topology: Topology) -> ClusterView {
        let me = self.me().unwrap_or(Id::new([0; 20]));
        ClusterView::new(self.version() + 1, (me, self.incarnation), topology)
    }

    /// Replaces the current view. The caller holds the barrier, and handles the effects on clients.
    pub fn install(&self, view: ClusterView) {
        if self.me.is_none() {
            return;
        }
        let version = view.version;
        if !view.is_primary {
            self.lease_awaited_until_us.store(0, Relaxed);
        } else if view.led_epoch() != self.view().led_epoch() {
            self.leaving.has_handed_over.store(false, Relaxed);
            let until = self.now() + LEASE_AWAITED_MAX;
            self.lease_awaited_until_us.store(until.as_micros() as u64, Relaxed);
        }
        if self.registered_us.load(Relaxed) == 0 && view.topology.node(view.me).is_some() && !view.is_outdated {
            self.registered_us.store(self.now().as_micros().max(1) as u64, Relaxed);
        }
        self.note_removed_nodes(&self.view(), &view);
        self.drop_outdated_marks(&view);
        *self.view.write() = Arc::new(view);
        self.version.store(version, Relaxed);
        self.clear_cached_slots_reply();
        if let Some(thread) = &*self.view_watcher.lock() {
            thread.unpark();
        }
    }

    /// Parks the calling thread until another view replaces this one, or for `time` at most. Only one thread at a time may
    /// call this.
    pub fn park_until_next_view(&self, view: &ClusterView, time: Duration) {
        *self.view_watcher.lock() = Some(std::thread::current());
        if self.view().version == view.version {
            std::thread::park_timeout(time);
        }
    }

    /// Sets the health of the other nodes. Those that are missing are healthy.
    pub fn set_peers(&self, peers: PeerStatuses) {
        let has_changed = {
            let mut before = self.peers.write();
            let has_changed = healths(&before) != healths(&peers);
            *before = Arc::new(peers);
            has_changed
        };
        // The lock is held while a reply is written, so a reply from the old data is dropped here.
        if has_changed {
            self.clear_cached_slots_reply();
        }
    }

    /// Sets who votes and who leads.
    pub fn set_control_status(&self, status: ControlStatus) {
        *self.control_status.lock() = status;
    }

    pub fn control_status(&self) -> ControlStatus {
        self.control_status.lock().clone()
    }

    pub fn peers(&self) -> Arc<PeerStatuses> {
        self.peers.read().clone()
    }

    fn clear_cached_slots_reply(&self) {
        self.cached_slots_reply.iter().for_each(|cached| *cached.lock() = None);
    }

    /// The cached reply to `CLUSTER SLOTS` in a protocol version. Calls `write` if there is none.
    pub fn cached_slots_reply(&self, protocol: u8, uses_tls: bool, write: impl FnOnce() -> Vec<u8>) -> Arc<[u8]> {
        let mut cached = self.cached_slots_reply[usize::from(protocol == 3) + 2 * usize::from(uses_tls)].lock();
        cached.get_or_insert_with(|| write().into()).clone()
    }

    /// Sets whether commands wait for the next epoch.
    pub fn set_handing_over(&self, is_on: bool) {
        self.is_handing_over.store(is_on, Relaxed);
    }

    /// Whether commands should wait for a lease instead of failing. The next epoch is about to start or has just
    /// started, so the wait takes milliseconds.
    #[cold]
    pub fn is_between_leases(&self) -> bool {
        let until_us = self.lease_awaited_until_us.load(Relaxed);
        self.is_handing_over.load(Relaxed) || until_us > 0 && self.now().as_micros() < u128::from(until_us)
    }

    /// Sets whether commands should wait for the lease when it lapses.
    pub fn set_renewing(&self, is_on: bool) {
        self.is_renewing.store(is_on, Relaxed);
    }

    /// Whether the lease has just expired, so that its renewal or the next primary is worth waiting for.
    #[cold]
    pub fn has_just_lost_lease(&self, view: &ClusterView) -> bool {
        view.led_epoch().is_some() && self.is_renewing.load(Relaxed)
    }

    /// The time since the node started, on the clock for leases.
    pub fn now(&self) -> Duration {
        self.clock.lease_time().saturating_sub(self.started)
    }

    /// Sets until when, on the clock of [`Cluster::now`], the node may serve as the primary of this epoch.
    pub fn set_lease(&self, epoch: u64, until: Duration) {
        // Readers may see the old epoch with the new time, or the reverse, between the two stores. That is safe: the
        // view's epoch must match as well, and for a new epoch the time is reset first.
        if self.lease_epoch.load(Relaxed) != epoch {
            self.lease_until_us.store(0, Relaxed);
            self.lease_epoch.store(epoch, Relaxed);
        }
        self.lease_until_us.store(until.as_micros() as u64, Relaxed);
        if until > self.now() {
            self.lease_awaited_until_us.store(0, Relaxed);
        }
    }

    /// Records that the primary of a shard has given up an epoch, as it does once its successor has all writes.
    pub fn note_release(&self, shard: ShardId, epoch: u64) {
        if self.view().shard == Some(shard) {
            self.released_epoch.fetch_max(epoch, Relaxed);
        }
    }

    /// See [`Cluster::note_release`].
    pub fn is_released(&self, epoch: u64) -> bool {
        self.released_epoch.load(Relaxed) >= epoch
    }

    /// Whether the node may serve as the primary of its shard now.
    pub fn holds_lease(&self, view: &ClusterView) -> bool {
        view.led_epoch() == Some(self.lease_epoch.load(Relaxed))
            && self.now().as_micros() < u128::from(self.lease_until_us.load(Relaxed))
    }
}

/// A random number that is unique in practice.
fn random_incarnation() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::hash::RandomState::new().build_hasher().finish()
}

fn healths(peers: &PeerStatuses) -> Vec<(Id, Health)> {
    let is_unhealthy = |peer: &PeerStatus| peer.health != Health::Online;
    peers.iter().filter(|(_, peer)| is_unhealthy(peer)).map(|(id, peer)| (*id, peer.health)).collect()
}
