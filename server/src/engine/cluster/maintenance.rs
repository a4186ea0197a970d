//! Maintenance notifications (`CLIENT MAINT_NOTIFICATIONS ON`): they announce slot migrations and failovers. Redis's
//! clients then relax their timeouts and reload the topology.
//!
//! Cluster clients get the RESP3 pushes `SMIGRATING epoch slots`, `SMIGRATED epoch [[from to slots] ...]`,
//! `FAILING_OVER epoch seconds` and `FAILED_OVER epoch`. The epoch is the topology's, so a client can recognize the
//! same message from several nodes.
//!
//! Clients of a port that forwards for the whole cluster (`forward-port`) get the messages of a single server instead:
//! `MIGRATING epoch seconds` and `MIGRATED epoch`. When the node is about to stop, they get `MOVING epoch seconds
//! host:port` and connect to that node. So do other clients whose commands were forwarded.
//!
//! Slots move a few at a time, many times a second, and clients reload the topology after each message. So time is
//! divided into windows of two seconds. Clients get at most one message in each when migrations start, and one at its
//! end with the slots that have moved.

use super::peer_status::Health;
use super::view::ClusterView;
use crate::engine::Engine;
use crate::engine::clients::Client;
use larder_base::number::push_integer;
use larder_cluster::id::Id;
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::NodeFacts;
use larder_config::Routing;
use larder_wire::slot::Slot;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The length of a window for messages about migrated slots.
///
/// Windows follow the wall clock. So all nodes send the same message with the same epoch, and a client reloads the
/// topology once.
const WINDOW_MS: u64 = 2000;

/// How long a client that does not know the cluster relaxes its timeouts, in seconds, unless it hears earlier that the
/// migration is complete.
const MIGRATING_SECONDS: u64 = 30;

/// How long such a client stays with the node it was sent to, in seconds, before it tries the stopped one.
const MOVING_SECONDS: u64 = 30;

/// How long a stopping node waits for these clients to disconnect.
const MOVING_MAX: Duration = Duration::from_secs(2);

/// How long a planned failover takes at most, in seconds.
const HAND_OVER_SECONDS: u64 = 2;

/// A value for clients without TLS, and one for those with it.
type ByTls<T> = [T; 2];

/// What clients have been told, and what is still to be sent.
#[derive(Debug, Default)]
pub(super) struct Maintenance(Mutex<MaintenanceState>);

#[derive(Debug, Default)]
struct MaintenanceState {
    /// Whether clients know that slots of this shard are migrating.
    is_migrating: bool,
    /// Migrated slots that clients have not been told of, by the old and the new primary's address.
    moved: BTreeMap<(ByTls<String>, ByTls<String>), BTreeSet<Slot>>,
    /// The epoch of the last change that moved some of them.
    moved_epoch: u64,
    /// The window of the last change, counted since 1970.
    window: u64,
    /// The shard's epoch for which a failover has been announced.
    failing_over: Option<u64>,
}

impl MaintenanceState {
    /// Takes a new topology. Returns the messages to send at once.
    fn update(&mut self, now_ms: u64, before: &ClusterView, view: &ClusterView) -> Vec<MaintenanceMessage> {
        let mut messages: Vec<MaintenanceMessage> = self.due(now_ms, before).into_iter().collect();
        self.add_moved(now_ms, before, view);
        let moving = view.topology.moves().iter().filter(|(_, a)| Some(a.from) == view.shard);
        let moving: SlotRanges = moving.map(|(slot, _)| *slot).collect();
        if !moving.is_empty() && !std::mem::replace(&mut self.is_migrating, true) {
            self.window = now_ms / WINDOW_MS;
            messages.push(migrating(view.topology.epoch(), &moving));
        }
        let primary = |view: &ClusterView| view.own_shard().map(|shard| shard.primary);
        let is_succeeded = before.shard == view.shard && primary(before) != primary(view);
        let has_ended = self.failing_over.is_some_and(|epoch| view.own_shard().map(|shard| shard.epoch) != Some(epoch));
        if is_succeeded && before.shard.is_some() || has_ended {
            self.failing_over = None;
            messages.push(failed_over(view.topology.epoch()));
        }
        messages
    }

    fn add_moved(&mut self, now_ms: u64, before: &ClusterView, view: &ClusterView) {
        if before.topology.slots() == view.topology.slots() {
            return;
        }
        (self.window, self.moved_epoch) = (now_ms / WINDOW_MS, view.topology.epoch());
        let address = |view: &ClusterView, slot| {
            let both = [view.primary_of(slot, false)?, view.primary_of(slot, true)?];
            Some(both.map(|(host, port)| format!("{host}:{port}")))
        };
        for (slot, owner) in view.topology.slots().iter() {
            if before.topology.owner(slot) != owner
                && let (Some(from), Some(to)) = (address(before, slot), address(view, slot))
            {
                self.moved.entry((from, to)).or_default().insert(slot);
            }
        }
    }

    /// The message about migrated slots, if it is time for it.
    fn due(&mut self, now_ms: u64, view: &ClusterView) -> Option<MaintenanceMessage> {
        let has_ended = self.is_migrating && view.topology.moves().is_empty();
        if now_ms / WINDOW_MS == self.window || self.moved.is_empty() && !has_ended {
            return None;
        }
        self.is_migrating = false;
        let epoch = if self.moved.is_empty() { view.topology.epoch() } else { self.moved_epoch };
        Some(migrated(epoch, &std::mem::take(&mut self.moved)))
    }
}

impl Engine {
    /// Notifies clients of the effects of a new topology. The caller holds the barrier.
    pub(super) fn notify_topology_change(&self, before: &ClusterView, view: &ClusterView) {
        let messages = self.cluster.maintenance.0.lock().update(self.clock.now_ms(), before, view);
        messages.iter().for_each(|message| self.send_maintenance(message));
    }

    /// Notifies clients that the node hands over its shard, of which it has been the primary since this epoch.
    pub fn notify_handover(&self, epoch: u64) {
        if self.cluster.maintenance.0.lock().failing_over.replace(epoch) != Some(epoch) {
            self.send_maintenance(&failing_over(epoch));
        }
    }

    /// Sends notifications that are due. Called several times a second.
    pub fn notify_slot_moves(&self, view: &ClusterView) {
        if let Some(message) = self.cluster.maintenance.0.lock().due(self.clock.now_ms(), view) {
            self.send_maintenance(&message);
        }
    }

    fn send_maintenance(&self, message: &MaintenanceMessage) {
        for client in self.clients.all().iter().filter(|client| wants_notifications(client)) {
            let is_plain = self.cluster.routing(client.local.port()) == Routing::Forward;
            let for_cluster_clients = &message.for_cluster_clients[usize::from(client.uses_tls())];
            self.push_maintenance(client, if is_plain { &message.for_plain_clients } else { for_cluster_clients });
        }
    }

    fn push_maintenance(&self, client: &Client, message: &[u8]) {
        let output_max = self.tuning.pubsub_output().hard;
        self.enforce_output_limit(output_max, client, client.push(message));
    }

    /// Asks clients that do not know the cluster to connect to other nodes, as this one is stopping. Returns how many
    /// there are.
    pub fn notify_departure(&self) -> usize {
        let view = self.cluster.view();
        let peers = self.cluster.peers();
        let is_online = |id: &Id| peers.get(id).is_none_or(|peer| peer.health == Health::Online);
        let others = view.topology.nodes().iter().filter(|(id, node)| node.shard.is_some() && **id != view.me);
        let others: Vec<&NodeFacts> = others.filter(|(id, _)| is_online(id)).map(|(_, node)| &node.facts).collect();
        let clients = self.clients.all();
        let plain: Vec<_> = clients.iter().filter(|client| self.is_asked_to_leave(client)).collect();
        if others.is_empty() {
            return 0;
        }
        for (at, client) in plain.iter().enumerate() {
            let other = others[at % others.len()];
            let address = Some((other.address.host.as_str(), other.client_port(client.uses_tls())))
                .filter(|_| !client.wants_no_endpoint.load(Relaxed));
            self.push_maintenance(client, &moving(view.topology.epoch(), address));
        }
        plain.len()
    }

    /// Lets other nodes take over before this one stops. That takes several seconds, so a thread that runs commands
    /// must not call this.
    pub fn leave_cluster(&self) {
        if !self.cluster.is_on() {
            return;
        }
        // The handover waits for running scripts.
        self.scripts.set_stopping(true);
        let count = self.notify_departure();
        self.wait_for_replacement();
        if count > 0 {
            self.wait_for_clients_to_leave();
        }
    }

    /// Whether a client reconnects elsewhere when asked to. Cluster clients stay until the topology redirects them.
    fn is_asked_to_leave(&self, client: &Client) -> bool {
        let is_plain = || self.cluster.routing(client.local.port()) == Routing::Forward;
        wants_notifications(client) && (client.is_forwarded.load(Relaxed) || is_plain())
    }

    /// Waits for a limited time until the clients that were asked to leave have disconnected.
    fn wait_for_clients_to_leave(&self) {
        let until = Instant::now() + MOVING_MAX;
        while Instant::now() < until && self.clients.all().iter().any(|client| self.is_asked_to_leave(client)) {
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

fn wants_notifications(client: &Client) -> bool {
    client.maintenance.load(Relaxed) && client.protocol.load(Relaxed) == 3
}

// --- Messages, without their first byte

/// A message in the form for each kind of client.
#[derive(Debug)]
struct MaintenanceMessage {
    for_plain_clients: Vec<u8>,
    for_cluster_clients: ByTls<Vec<u8>>,
}

fn message_head(name: &str, words: usize, epoch: u64) -> Vec<u8> {
    let mut message = format!("{words}\r\n${}\r\n{name}\r\n:", name.len()).into_bytes();
    push_integer(&mut message, epoch);
    message.extend_from_slice(b"\r\n");
    message
}

fn push_text(message: &mut Vec<u8>, text: &str) {
    message.extend_from_slice(format!("${}\r\n{text}\r\n", text.len()).as_bytes());
}

/// Slots in the format of these messages: `1-99,105`.
fn slots_text(slots: &SlotRanges) -> String {
    slots.to_string().replace(' ', ",")
}

fn migrating(epoch: u64, slots: &SlotRanges) -> MaintenanceMessage {
    let mut for_cluster_clients = message_head("SMIGRATING", 3, epoch);
    push_text(&mut for_cluster_clients, &slots_text(slots));
    let mut for_plain_clients = message_head("MIGRATING", 3, epoch);
    push_seconds(&mut for_plain_clients, MIGRATING_SECONDS);
    MaintenanceMessage { for_plain_clients, for_cluster_clients: [for_cluster_clients.clone(), for_cluster_clients] }
}

fn moving(epoch: u64, address: Option<(&str, u16)>) -> Vec<u8> {
    let mut message = message_head("MOVING", 4, epoch);
    push_seconds(&mut message, MOVING_SECONDS);
    match address {
        Some((host, port)) => push_text(&mut message, &format!("{host}:{port}")),
        None => message.extend_from_slice(b"_\r\n"),
    }
    message
}

fn push_seconds(message: &mut Vec<u8>, seconds: u64) {
    message.extend_from_slice(format!(":{seconds}\r\n").as_bytes());
}

fn migrated(epoch: u64, moved: &BTreeMap<(ByTls<String>, ByTls<String>), BTreeSet<Slot>>) -> MaintenanceMessage {
    let for_cluster_clients = std::array::from_fn(|kind| {
        let mut message = message_head("SMIGRATED", 3, epoch);
        message.extend_from_slice(format!("*{}\r\n", moved.len()).as_bytes());
        for ((from, to), slots) in moved {
            message.extend_from_slice(b"*3\r\n");
            let slots: SlotRanges = slots.iter().copied().collect();
            [&from[kind], &to[kind], &slots_text(&slots)].iter().for_each(|text| push_text(&mut message, text));
        }
        message
    });
    MaintenanceMessage { for_plain_clients: message_head("MIGRATED", 2, epoch), for_cluster_clients }
}

fn failing_over(epoch: u64) -> MaintenanceMessage {
    let mut message = message_head("FAILING_OVER", 3, epoch);
    push_seconds(&mut message, HAND_OVER_SECONDS);
    MaintenanceMessage { for_plain_clients: message.clone(), for_cluster_clients: [message.clone(), message] }
}

fn failed_over(epoch: u64) -> MaintenanceMessage {
    let message = message_head("FAILED_OVER", 2, epoch);
    MaintenanceMessage { for_plain_clients: message.clone(), for_cluster_clients: [message.clone(), message] }
}
