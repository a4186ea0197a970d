//! What happens when the connection of a [relay](larder_engine::relays) opens, brings a message, or closes.

use crate::publishing::{deliver, encode_message};
use crate::tracking::{self, INVALIDATE};
use larder_cluster::id::Id;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::cluster::Health;
use larder_engine::keyspace_events::EventsSource;
use larder_engine::peer_reply::{Relay, encode_request, request_words};
use larder_engine::pubsub::{Subscribers, SubscriptionKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The setting that selects keyspace events.
const EVENTS_SETTING: &str = "notify-keyspace-events";

/// The first word of the push with the value of that setting.
const EVENTS: &[u8] = b"events";

/// Notes that a connection to a node has opened. Returns the requests that it has to start with.
pub fn open(engine: &Engine, relay: Relay, node: Id) -> Vec<Arc<[u8]>> {
    match relay {
        Relay::Subscriptions { worker } => {
            let events = shared_events(engine).unwrap_or_default();
            let mut requests = vec![encode_request([&b"CLUSTER"[..], b"RELAYEVENTS", events.as_bytes()].into_iter())];
            requests.extend(engine.relays.subscription_requests(worker as usize));
            requests
        }
        Relay::Tracking { number } => {
            let Some(relay) = engine.relays.tracking(number) else { return Vec::new() };
            if relay.is_broadcast && node == engine.cluster.view().me {
                // This node broadcasts to the client itself.
                return Vec::new();
            }
            if relay.is_broadcast && !relay.awaited.lock().remove(&node) {
                tracking::send_keys(engine, &relay.client, None);
            }
            let user = relay.client.names().user;
            let mut words = vec![&b"CLUSTER"[..], b"RELAYTRACKING", &user];
            words.extend(relay.options.iter().map(Vec::as_slice));
            vec![encode_request(words.into_iter())]
        }
    }
}

/// Notes that a connection to a node has closed, or could not be opened. Its client may miss invalidations from now on.
pub fn close(engine: &Engine, relay: Relay, node: Id, was_open: bool) {
    let Relay::Tracking { number } = relay else { return };
    let Some(relay) = engine.relays.tracking(number) else { return };
    relay.awaited.lock().remove(&node);
    let may_write = || engine.cluster.peers().get(&node).is_none_or(|peer| peer.health != Health::Failed);
    if was_open || relay.is_broadcast && may_write() {
        tracking::send_keys(engine, &relay.client, None);
    }
}

/// Passes on a push that another node has sent.
pub fn receive(engine: &Engine, relay: Relay, push: &[u8]) {
    let message = &push[1..];
    match relay {
        Relay::Subscriptions { worker } => receive_message(engine, worker as usize, message),
        Relay::Tracking { number } => {
            if let (Some(relay), Some(keys)) = (engine.relays.tracking(number), message.strip_prefix(INVALIDATE)) {
                tracking::send_keys(engine, &relay.client, Some(keys).filter(|keys| keys.starts_with(b"*")));
            }
        }
    }
}

fn receive_message(engine: &Engine, worker: usize, message: &[u8]) {
    let mut words = request_words(message);
    let (Some(first), Some(name)) = (words.next(), words.next()) else { return };
    let send = |receivers: &Subscribers| {
        for client in receivers.iter() {
            if client.worker() == worker && client.subscribed.is_relayed.load(Relaxed) {
                deliver(engine, client, message);
            }
        }
    };
    match SubscriptionKind::ALL.into_iter().find(|kind| kind.delivered().as_bytes() == first) {
        Some(SubscriptionKind::Channel) => engine.pubsub.channels.with_subscribers(name, send),
        Some(SubscriptionKind::Pattern) => engine.pubsub.patterns.with_subscribers(name, send),
        Some(SubscriptionKind::ShardChannel) => engine.pubsub.shard_channels.with_subscribers(name, send),
        None if first == EVENTS => {
            let _pass = engine.barrier.enter(worker);
            adopt_events(engine, name);
        }
        None => {}
    }
}

/// Takes the keyspace events that the other end of a relay has, and tells it those of this node if it has none.
///
/// Applications select events once with `CONFIG SET`, which reaches only the nodes that run then. So nodes that start later
/// take the value from the others. The caller has entered the barrier, and holds no stripe.
pub fn exchange_events(engine: &Engine, relay: &Client, theirs: &[u8]) {
    if !theirs.is_empty() {
        adopt_events(engine, theirs);
    } else if let Some(own) = shared_events(engine) {
        deliver(engine, relay, &encode_message(&[EVENTS, own.as_bytes()]));
    }
}

/// The selected keyspace events, if they were set for the whole cluster.
fn shared_events(engine: &Engine) -> Option<String> {
    let is_shared = engine.events.source() == EventsSource::Cluster && engine.events.are_any();
    if is_shared { engine.settings.value_text(EVENTS_SETTING) } else { None }
}

fn adopt_events(engine: &Engine, events: &[u8]) {
    if engine.events.source() != EventsSource::Start || engine.events.are_any() {
        return;
    }
    if engine.settings.set(&[EVENTS_SETTING.as_bytes(), events], false, &mut |_| Ok(())).is_ok() {
        engine.events.set(engine.settings.notify_keyspace_events());
        engine.events.set_source(EventsSource::Cluster);
        engine.refresh_change_notes();
        tracing::info!("inherited from the cluster: {EVENTS_SETTING}");
    }
}
