//! Whether a connection's commands for other nodes are forwarded or redirected.

use super::{Session, SessionKind};
use crate::Engine;
use crate::cluster::Health;
use crate::forwarding::Forwarding;
use crate::peer_reply::{OutgoingRequest, RemoteLease, encode_request, release_lease_request};
use crate::replication::ShownRole;
use larder_cluster::id::Id;
use larder_config::Routing;
use larder_wire::slot;

/// How long a node that has failed still gets messages. It may only be paused, with its subscribers connected.
const FAILED_GETS_MESSAGES_MS: u64 = 60_000;

impl Session {
    /// The routing of the connection's commands. It depends on the port of the connection.
    fn routing(&self, engine: &Engine) -> Routing {
        match self.is_of_client() {
            true if self.kind == SessionKind::Memcached => Routing::Forward,
            true => engine.cluster.routing(self.client.local.port()),
            false => Routing::Redirect,
        }
    }

    /// Whether subscriptions, tracking and commands without keys, such as `FLUSHALL` and `DBSIZE`, apply to the whole
    /// cluster instead of this node.
    pub fn applies_to_cluster(&self, engine: &Engine) -> bool {
        engine.cluster.is_on() && self.kind != SessionKind::Sentinel && self.routing(engine) == Routing::Forward
    }

    /// Whether the connection is one to `forward-port` or `forward-tls-port`, where the cluster is one standalone server.
    pub fn is_on_forward_port(&self, engine: &Engine) -> bool {
        self.is_of_client() && engine.cluster.is_forward_port(self.client.local.port())
    }

    /// Whether replies show the cluster as one standalone server: on `forward-port`, and in the scripts and transactions that
    /// other nodes forward for their plain clients.
    pub fn sees_one_server(&self, engine: &Engine) -> bool {
        self.is_on_forward_port(engine) || self.is_forwarder() && self.in_transaction()
    }

    /// The role that `ROLE` and `INFO` show to the connection.
    pub fn shown_role(&self, engine: &Engine) -> ShownRole {
        match &engine.features.discovery {
            _ if !self.sees_one_server(engine) => ShownRole::Actual,
            Some(discovery) => discovery.shown_role(&self.client),
            None => ShownRole::Primary { replicas: 0 },
        }
    }

    /// Whether the connection sees Redis Cluster and nothing else: `routing redirect` applies to it.
    pub fn sees_redis_cluster(&self, engine: &Engine) -> bool {
        self.is_of_client() && self.routing(engine) == Routing::Redirect
    }

    /// Whether the client gets the redirection error, instead of having its command forwarded.
    pub fn is_redirected(&self, engine: &Engine) -> bool {
        // Tracking that began before `routing` changed gets no invalidation messages from other nodes.
        self.routing(engine) == Routing::Redirect || self.tracking.as_ref().is_some_and(|tracking| !tracking.is_relayed)
    }

    /// Whether the connection's commands may have keys in several slots of one node, unlike in Redis Cluster.
    pub fn may_cross_slots(&self, engine: &Engine) -> bool {
        self.is_forwarder() || !self.is_redirected(engine)
    }

    /// The connection's forwarded commands.
    pub fn forwarding(&mut self) -> &mut Forwarding {
        self.forwarding.get_or_insert_default()
    }

    /// Sends a pub/sub message to those of these nodes that may have subscribers.
    pub fn send_message(&mut self, engine: &Engine, nodes: impl Iterator<Item = Id>, words: &[&[u8]]) {
        let (view, peers) = (engine.cluster.view(), engine.cluster.peers());
        let request = encode_request(words.iter().copied());
        let gone_ms = engine.clock.now_ms().saturating_sub(FAILED_GETS_MESSAGES_MS);
        for to in nodes {
            let is_gone =
                peers.get(&to).is_some_and(|peer| peer.health == Health::Failed && peer.last_seen_ms < gone_ms);
            // A primary may still serve while the leader cannot reach it.
            if to != view.me && (!is_gone || view.topology.is_primary(to)) {
                self.forwarding().send_without_reply(OutgoingRequest::without_reply(to, request.clone()));
            }
        }
    }

    /// Whether the connection must not move to another worker now. Each worker has its own connections to other nodes, and these
    /// take a caller's two reads for one load only if both come on the same connection, before the write.
    pub fn stays_on_worker(&self, now_ms: u64) -> bool {
        !self.leases.is_shared && self.forwarding.as_ref().is_some_and(|forwarding| forwarding.has_young_nil(now_ms))
    }

    /// Releases the connection's leases on other nodes when it closes, so that other clients can get them.
    pub fn release_remote_leases(&mut self, engine: &Engine) {
        let Some(forwarding) = &mut self.forwarding else { return };
        for RemoteLease { db, key, token } in forwarding.take_leases() {
            if let Some(to) = engine.cluster.view().primary_id_of(slot::of(&key).number()) {
                let release = OutgoingRequest::without_reply(to, release_lease_request(&key, token).into());
                forwarding.send_without_reply(OutgoingRequest { db: Some(db), ..release });
            }
        }
    }
}
