//! What a connection's commands tell the other nodes: the subscriptions and tracking of a plain client, and scripts.

use super::Session;
use crate::Engine;
use crate::cluster::Health;
use crate::forwarding::{ForwardPlan, ForwardedRequest};
use crate::peer_reply::{OutgoingRequest, PeerConnectionOptions, Relay};
use crate::pubsub::SubscriptionKind;
use crate::relays::{TrackingRelay, ping_request, subscription_options};
use larder_cluster::id::Id;
use larder_request::reply::Reply;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// How long a reply waits for a node that has not answered an announcement. Opening a connection takes a second at most.
const ANNOUNCE_MS_MAX: u64 = 1200;

impl Session {
    /// The options of the connections that the client's commands are forwarded over.
    #[inline]
    pub fn peer_options(&self, protocol: u8) -> PeerConnectionOptions {
        PeerConnectionOptions {
            protocol,
            durability: self.durable.chosen,
            is_quiet: self.client.no_touch.load(Relaxed),
            user: None,
            reply_bytes_max: self.quota.as_ref().map_or(0, |quota| quota.reply_bytes_max()),
            relay: None,
        }
    }

    /// Whether a command comes from a client, and not from a node that passes it on to all others.
    pub fn is_first_hop(&self) -> bool {
        !self.is_primary() && (!self.is_forwarder() || self.in_transaction())
    }

    /// Sends a request to all other nodes that are up. The reply that the handler writes next waits for them.
    pub fn announce_to_all(&mut self, engine: &Engine, request: Arc<[u8]>, reply: &Reply) {
        self.announce(engine, running_nodes(engine), request, PeerConnectionOptions::PLAIN, reply);
    }

    /// Sends a request to some nodes. The reply that the handler writes next waits for them, unless it is part of another.
    fn announce(
        &mut self,
        engine: &Engine,
        nodes: Vec<Id>,
        request: Arc<[u8]>,
        options: PeerConnectionOptions,
        reply: &Reply,
    ) {
        if self.in_transaction() {
            for to in nodes {
                let outgoing = OutgoingRequest::without_reply(to, request.clone());
                self.forwarding().send_without_reply(OutgoingRequest { options: options.clone(), ..outgoing });
            }
            return;
        }
        let plan = ForwardPlan::Announce { nodes, request };
        let mut forwarded =
            ForwardedRequest::new(reply.out.len(), plan, options, engine.clock.steady_ms(), ANNOUNCE_MS_MAX);
        forwarded.is_repeatable = true;
        let client = self.client.clone();
        // It fails only without a node to wait for.
        let _ = self.forwarding().send(forwarded, &engine.cluster.view(), &client, false);
    }

    /// Tells all nodes that a plain client has begun (1) or ended (-1) a subscription.
    pub(super) fn relay_subscription(&mut self, engine: &Engine, kind: SubscriptionKind, name: &[u8], change: i32) {
        if !self.client.subscribed.is_relayed.load(Relaxed) {
            return;
        }
        let request = engine.relays.count_subscriber(self.worker, kind, name, change, engine.clock.steady_ms());
        for to in engine.cluster.view().other_nodes() {
            let outgoing = OutgoingRequest::without_reply(to, request.clone());
            let options = subscription_options(self.worker);
            self.forwarding().send_without_reply(OutgoingRequest { options, ..outgoing });
        }
    }

    /// Lets the reply that the handler writes next wait until the nodes know of the client's subscriptions. So it gets every
    /// event that follows the reply.
    pub fn await_relayed_subscriptions(&mut self, engine: &Engine, reply: &Reply) {
        if self.applies_to_cluster(engine) {
            self.announce(engine, running_nodes(engine), ping_request(), subscription_options(self.worker), reply);
        }
    }

    /// Lets other nodes track keys for a plain client, after `CLIENT TRACKING ON`. Returns whether that replaces
    /// a relay with other options, so that they forget its keys.
    pub fn relay_tracking(&mut self, engine: &Engine, reply: &Reply) -> bool {
        let Some(tracking) = self.tracking.as_ref().filter(|tracking| tracking.is_relayed) else { return false };
        let tracked = &self.client.tracked;
        let is_broadcast = tracked.is_broadcast();
        let flags = [
            ("BCAST", is_broadcast),
            ("OPTIN", tracking.opt_in),
            ("OPTOUT", tracking.opt_out),
            ("NOLOOP", tracked.is_no_loop()),
        ];
        let mut options: Vec<Vec<u8>> =
            flags.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (*name).into()).collect();
        for prefix in &tracking.prefixes {
            options.extend([b"PREFIX".to_vec(), prefix.to_vec()]);
        }
        let before = engine.relays.tracking(tracked.relay());
        if before.as_ref().is_some_and(|before| before.options == options) {
            return false;
        }
        engine.relays.end_tracking(&self.client);
        let view = engine.cluster.view();
        let mut primaries = running_nodes(engine);
        primaries.retain(|node| is_broadcast && view.topology.is_primary(*node));
        let awaited =
            Mutex::new(if self.in_transaction() { BTreeSet::new() } else { primaries.iter().copied().collect() });
        let number =
            engine.relays.begin_tracking(TrackingRelay { client: self.client.clone(), options, is_broadcast, awaited });
        tracked.set_relay(number);
        if is_broadcast {
            let options = PeerConnectionOptions {
                relay: Some(Relay::Tracking { number }),
                ..self.peer_options(reply.protocol())
            };
            engine.relays.keep_broadcast(self.worker, number, options.clone());
            self.announce(engine, primaries, ping_request(), options, reply);
        }
        before.is_some()
    }
}

/// The other nodes, without those that have failed.
fn running_nodes(engine: &Engine) -> Vec<Id> {
    let peers = engine.cluster.peers();
    let is_running = |id: &Id| peers.get(id).is_none_or(|peer| peer.health != Health::Failed);
    engine.cluster.view().other_nodes().filter(is_running).collect()
}
