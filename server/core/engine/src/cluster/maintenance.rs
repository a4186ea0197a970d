//! Maintenance notifications (`CLIENT MAINT_NOTIFICATIONS ON`): they announce slot migrations and failovers. Redis's
//! clients then relax their timeouts and reload the topology.
//!
//! Cluster clients get the RESP3 pushes `SMIGRATING epoch slots`, `SMIGRATED epoch [[from to slots] ...]`,
//! `FAILING_OVER epoch seconds shards` and `FAILED_OVER epoch shards`. The epoch is the topology's, so a client can recognize the
//! same message from several nodes.
//!
//! Clients of a port that forwards for the whole cluster (`forward-port`) get the messages of a single server instead:
//! `MIGRATING epoch seconds shards` and `MIGRATED epoch shards`. When the node is about to stop, they get `MOVING epoch
//! seconds null`, and so do other clients whose commands were forwarded. They then connect to their own address again, which
//! a load balancer leads to another node. The message names no address, since clients would stay there for good.
//!
//! Slots move a few at a time, many times a second, and clients reload the topology after each message. So time is
//! divided into windows of two seconds. Clients get at most one message in each when migrations start, and one at its
//! end with the slots that have moved.

use super::view::ClusterView;
use larder_base::number::push_integer;
use larder_cluster::id::ShardId;
use larder_cluster::slot_ranges::SlotRanges;
use larder_wire::slot::Slot;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// The length of a window for messages about migrated slots.
///
/// Windows follow the wall clock. So all nodes send the same message with the same epoch, and a client reloads the
/// topology once.
const WINDOW_MS: u64 = 2000;

/// How long a client that does not know the cluster relaxes its timeouts, in seconds, unless it is notified earlier that the
/// migration is complete.
const MIGRATING_SECONDS: u64 = 30;

/// How long a stopping node waits for such clients to disconnect, in seconds. They do so after half of it.
pub const MOVING_SECONDS: u64 = larder_cluster::life::LINGER_MAX.as_secs();

/// How long a planned failover takes at most, in seconds.
const HAND_OVER_SECONDS: u64 = 2;

/// A value for clients without TLS, and one for those with it.
type ByTls<T> = [T; 2];

/// The notifications that were sent, and those that are still due.
#[derive(Debug, Default)]
pub struct Maintenance(pub Mutex<MaintenanceState>);

#[derive(Debug, Default)]
pub struct MaintenanceState {
    /// Whether clients know that slots of this shard are migrating.
    is_migrating: bool,
    /// Migrated slots that have not been announced to clients, by the old and the new primary's address.
    moved: BTreeMap<(ByTls<String>, ByTls<String>), BTreeSet<Slot>>,
    /// The epoch of the last change that moved some of them.
    moved_epoch: u64,
    /// The window of the last change, counted since 1970.
    window: u64,
    /// The shard's epoch for which a failover has been announced.
    pub failing_over: Option<u64>,
}

impl MaintenanceState {
    /// Takes a new topology. Returns the messages to send at once.
    pub fn update(&mut self, now_ms: u64, before: &ClusterView, view: &ClusterView) -> Vec<MaintenanceMessage> {
        let mut messages: Vec<MaintenanceMessage> = self.due(now_ms, before).into_iter().collect();
        self.add_moved(now_ms, before, view);
        let moving = view.topology.moves().iter().filter(|(_, a)| Some(a.from) == view.shard);
        let moving: SlotRanges = moving.map(|(slot, _)| *slot).collect();
        if !moving.is_empty() && !std::mem::replace(&mut self.is_migrating, true) {
            self.window = now_ms / WINDOW_MS;
            messages.push(migrating(view.topology.epoch(), view.shard, &moving));
        }
        let primary = |view: &ClusterView| view.own_shard().map(|shard| shard.primary);
        let is_succeeded = before.shard == view.shard && primary(before) != primary(view);
        let has_ended = self.failing_over.is_some_and(|epoch| view.own_shard().map(|shard| shard.epoch) != Some(epoch));
        if is_succeeded && before.shard.is_some() || has_ended {
            self.failing_over = None;
            messages.push(failed_over(view.topology.epoch(), view.shard));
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
    pub fn due(&mut self, now_ms: u64, view: &ClusterView) -> Option<MaintenanceMessage> {
        let has_ended = self.is_migrating && view.topology.moves().is_empty();
        if now_ms / WINDOW_MS == self.window || self.moved.is_empty() && !has_ended {
            return None;
        }
        self.is_migrating = false;
        let epoch = if self.moved.is_empty() { view.topology.epoch() } else { self.moved_epoch };
        Some(migrated(epoch, view.shard, &std::mem::take(&mut self.moved)))
    }
}

// --- Messages, without their first byte

/// A message in the form for each kind of client.
#[derive(Debug)]
pub struct MaintenanceMessage {
    pub for_plain_clients: Vec<u8>,
    pub for_cluster_clients: ByTls<Vec<u8>>,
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

/// Adds the node's shard, as a JSON array of names.
fn push_shards(message: &mut Vec<u8>, shard: Option<ShardId>) {
    push_text(message, &shard.map_or_else(|| "[]".to_owned(), |shard| format!("[\"{}\"]", shard.0)));
}

fn migrating(epoch: u64, shard: Option<ShardId>, slots: &SlotRanges) -> MaintenanceMessage {
    let mut for_cluster_clients = message_head("SMIGRATING", 3, epoch);
    push_text(&mut for_cluster_clients, &slots_text(slots));
    let mut for_plain_clients = message_head("MIGRATING", 4, epoch);
    push_seconds(&mut for_plain_clients, MIGRATING_SECONDS);
    push_shards(&mut for_plain_clients, shard);
    MaintenanceMessage { for_plain_clients, for_cluster_clients: [for_cluster_clients.clone(), for_cluster_clients] }
}

pub fn moving(epoch: u64) -> Vec<u8> {
    let mut message = message_head("MOVING", 4, epoch);
    push_seconds(&mut message, MOVING_SECONDS);
    message.extend_from_slice(b"_\r\n");
    message
}

fn push_seconds(message: &mut Vec<u8>, seconds: u64) {
    message.extend_from_slice(format!(":{seconds}\r\n").as_bytes());
}

fn migrated(
    epoch: u64,
    shard: Option<ShardId>,
    moved: &BTreeMap<(ByTls<String>, ByTls<String>), BTreeSet<Slot>>,
) -> MaintenanceMessage {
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
    let mut for_plain_clients = message_head("MIGRATED", 3, epoch);
    push_shards(&mut for_plain_clients, shard);
    MaintenanceMessage { for_plain_clients, for_cluster_clients }
}

pub fn failing_over(epoch: u64, shard: Option<ShardId>) -> MaintenanceMessage {
    let mut message = message_head("FAILING_OVER", 4, epoch);
    push_seconds(&mut message, HAND_OVER_SECONDS);
    push_shards(&mut message, shard);
    MaintenanceMessage { for_plain_clients: message.clone(), for_cluster_clients: [message.clone(), message] }
}

fn failed_over(epoch: u64, shard: Option<ShardId>) -> MaintenanceMessage {
    let mut message = message_head("FAILED_OVER", 3, epoch);
    push_shards(&mut message, shard);
    MaintenanceMessage { for_plain_clients: message.clone(), for_cluster_clients: [message.clone(), message] }
}
