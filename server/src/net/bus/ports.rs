//! What `sentinel-port` needs from the bus: the [ports](larder_cluster::announced_ports) of the other nodes, and a heartbeat.

use super::Bus;
use larder_cluster::announced_ports::{AnnouncedPorts, PortPair};
use larder_cluster::bus::{Message, PeerIdentity};
use larder_cluster::id::Id;
use larder_engine::Engine;
use larder_engine::feature::{HEARTBEAT_INTERVAL, NodeEvent};
use std::sync::Arc;

/// Ticks between two rounds of requests.
const ROUND_TICKS: u64 = 4;

/// Nodes that are asked in one round.
const REQUESTS_MAX: usize = 32;

/// Runs on the thread of the leases, until its runtime ends.
pub(super) async fn send_heartbeats(engine: Arc<Engine>) {
    while let Some(discovery) = &engine.features.discovery {
        discovery.note_running(&engine);
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
}

impl Bus {
    fn own_ports(&self) -> AnnouncedPorts {
        let settings = &self.engine.settings;
        AnnouncedPorts {
            forward: PortPair { plain: settings.forward_port(), tls: settings.forward_tls_port() },
            sentinel: PortPair { plain: settings.sentinel_port(), tls: settings.sentinel_tls_port() },
            is_announced_as_replica: settings.replica_announced(),
            is_stopping: self.engine.cluster.is_leaving(),
        }
    }

    /// Called at every tick. A node with `sentinel-port` asks for the ports that it lacks. Every node tells such nodes about
    /// a change, and repeats that while it stops, since messages may get lost.
    pub(super) fn exchange_ports(&mut self) {
        let ports = self.own_ports();
        let has_changed = self.announced_ports.replace(ports).is_some_and(|before| before != ports);
        if has_changed || ports.is_stopping {
            let sentinels = self.engine.cluster.ports.lock().sentinels();
            for id in sentinels {
                if id != self.identity.node {
                    self.send(id, Message::Ports { ports, is_request: false });
                }
            }
        }
        if !ports.sentinel.is_open() || !has_changed && !self.ticks.is_multiple_of(ROUND_TICKS) {
            return;
        }
        for id in self.nodes_to_ask(ports) {
            self.send(id, Message::Ports { ports, is_request: true });
        }
        self.engine.announce(NodeEvent::PeersUpdated);
    }

    /// Updates the directory with this node's ports and the topology. Returns running nodes that it lacks.
    fn nodes_to_ask(&self, own: AnnouncedPorts) -> Vec<Id> {
        let cluster = &self.engine.cluster;
        let view = cluster.view();
        let peers = cluster.peers();
        let mut directory = cluster.ports.lock();
        directory.retain_members(&view.topology);
        directory.insert(view.me, self.facts.incarnation, own);
        let mut missing = directory.missing(&view.topology);
        missing.retain(|id| *id != view.me && peers.get(id).is_none_or(|peer| peer.health.is_up()));
        // Nodes that never answer must not keep the others from being asked.
        let turn = (self.ticks / ROUND_TICKS) as usize * REQUESTS_MAX % missing.len().max(1);
        missing.rotate_left(turn);
        missing.truncate(REQUESTS_MAX);
        missing
    }

    pub(super) fn receive_ports(&mut self, peer: PeerIdentity, ports: AnnouncedPorts, is_request: bool) {
        let view = self.engine.cluster.view();
        if view.topology.node(peer.node).is_none() {
            return;
        }
        let mut directory = self.engine.cluster.ports.lock();
        directory.retain_members(&view.topology);
        directory.insert(peer.node, peer.incarnation, ports);
        drop(directory);
        if is_request {
            self.send(peer.node, Message::Ports { ports: self.own_ports(), is_request: false });
        }
        self.engine.announce(NodeEvent::PeersUpdated);
    }
}
