//! Sends maintenance notifications. `engine/cluster/maintenance.rs` describes the messages, and decides which are due.

use larder_cluster::id::Id;
use larder_config::Routing;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::cluster::maintenance::{MaintenanceMessage, failing_over, moving};
use larder_engine::cluster::{ClusterView, Health};
use std::sync::atomic::Ordering::Relaxed;

/// Notifies clients of the effects of a new topology. The caller holds the barrier.
pub(super) fn announce_topology(engine: &Engine, before: &ClusterView, view: &ClusterView) {
    let messages = engine.cluster.maintenance.0.lock().update(engine.clock.now_ms(), before, view);
    messages.iter().for_each(|message| send(engine, message));
}

/// Notifies clients that the node hands over its shard, of which it has been the primary since this epoch.
pub fn announce_handover(engine: &Engine, epoch: u64) {
    if engine.cluster.maintenance.0.lock().failing_over.replace(epoch) != Some(epoch) {
        send(engine, &failing_over(epoch, engine.cluster.view().shard));
    }
}

/// Sends notifications that are due. Called several times a second.
pub fn announce_slot_moves(engine: &Engine, view: &ClusterView) {
    if let Some(message) = engine.cluster.maintenance.0.lock().due(engine.clock.now_ms(), view) {
        send(engine, &message);
    }
}

fn send(engine: &Engine, message: &MaintenanceMessage) {
    for client in engine.clients.all().iter().filter(|client| wants_notifications(client)) {
        let for_cluster_clients = &message.for_cluster_clients[usize::from(client.uses_tls())];
        push(engine, client, if is_plain(engine, client) { &message.for_plain_clients } else { for_cluster_clients });
    }
}

fn push(engine: &Engine, client: &Client, message: &[u8]) {
    let output_max = engine.tuning.pubsub_output().hard;
    engine.enforce_output_limit(output_max, client, client.push(message));
}

/// Asks clients that do not know the cluster to connect again, as this node is stopping. Returns how many there are.
pub fn announce_departure(engine: &Engine) -> usize {
    let view = engine.cluster.view();
    if !has_other_data_nodes(engine, &view) {
        return 0;
    }
    let mut clients = engine.clients.all();
    clients.retain(|client| is_asked_to_leave(engine, client));
    for client in &clients {
        push(engine, client, &moving(view.topology.epoch()));
    }
    clients.len()
}

/// Whether clients could connect to another node that holds data.
pub(super) fn has_other_data_nodes(engine: &Engine, view: &ClusterView) -> bool {
    let peers = engine.cluster.peers();
    let is_online = |id: &Id| peers.get(id).is_none_or(|peer| peer.health == Health::Online);
    view.topology.nodes().iter().any(|(id, node)| node.shard.is_some() && *id != view.me && is_online(id))
}

/// Whether a client reconnects when asked to. Cluster clients stay until the topology redirects them.
pub(super) fn is_asked_to_leave(engine: &Engine, client: &Client) -> bool {
    wants_notifications(client) && is_plain(engine, client) && takes_moving(client)
}

/// Whether a client takes the cluster for one server.
fn is_plain(engine: &Engine, client: &Client) -> bool {
    engine.cluster.routing(client.local.port()) == Routing::Forward
}

/// `MOVING` names no address. If node-redis has asked for one, it then fails an assertion that ends its process.
fn takes_moving(client: &Client) -> bool {
    !client.wants_moving_address.load(Relaxed) || !client.names().library.starts_with(b"node-redis")
}

/// Subscribers get none: libraries pass every push on such a connection to the application, go-redis as an error.
fn wants_notifications(client: &Client) -> bool {
    client.maintenance.load(Relaxed) && client.protocol.load(Relaxed) == 3 && !client.subscribed.is_any()
}
