//! Keeps the answer current, and moves clients when it changes.

use crate::answer::{Answer, ClusterState, NoAnswer};
use crate::events;
use crate::hangs::{HangDetector, hang_min};
use crate::libraries::ReplicaNeed;
use larder_cluster::id::Id;
use larder_config::Config;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::cluster::maintenance::MOVING_SECONDS;
use larder_engine::cluster::{Availability, ClusterView, Leadership, ServingState};
use larder_engine::feature::{Discovery, Feature, Features, NodeEvent, RecordPlace};
use larder_engine::pubsub::{PubSub, Subscribers};
use larder_engine::replication::ShownRole;
use larder_observe::exposition::{Exposition, MetricType};
use larder_observe::trouble::Trouble;
use larder_operations::publishing::{ChannelKind, publish_in};
use parking_lot::Mutex;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A silent primary is replaced within this many times `cluster-node-timeout`.
const FAILOVER_TIMEOUTS_MAX: u32 = 5;

/// Adds the feature to a node that has `sentinel-port` or `sentinel-tls-port`.
pub fn install(features: &mut Features, config: &Config) {
    let state = SentinelState {
        me: None,
        current: Err(NoAnswer::Starting),
        announced: None,
        synced_replicas: 0,
        switches: 0,
        left_at_ms: None,
        delays_stop: false,
        cut_off_at_ms: None,
    };
    let sentinel = Arc::new(Sentinel {
        name: config.sentinel_name.clone(),
        subscriptions: PubSub::default(),
        hangs: HangDetector::new(),
        state: Mutex::new(state),
    });
    features.discovery = Some(sentinel.clone());
    features.all.push(sentinel);
}

pub struct Sentinel {
    /// The setting `sentinel-name`.
    pub name: String,
    subscriptions: PubSub,
    hangs: HangDetector,
    state: Mutex<SentinelState>,
}

struct SentinelState {
    me: Option<Id>,
    current: Result<Arc<Answer>, NoAnswer>,
    /// The last answer that there was. Events describe the difference to it.
    announced: Option<Arc<Answer>>,
    synced_replicas: usize,
    switches: u64,
    /// When the answer last changed from this node to another, in `Clock::steady_ms`.
    left_at_ms: Option<u64>,
    /// Whether clients may still be on their way from here to that node.
    delays_stop: bool,
    /// Since when the node is cut off, in `Clock::steady_ms`.
    cut_off_at_ms: Option<u64>,
}

impl Sentinel {
    /// # Errors
    ///
    /// Why clients should ask another node.
    pub fn answer(&self) -> Result<Arc<Answer>, NoAnswer> {
        self.state.lock().current.clone()
    }

    fn refresh(&self, engine: &Engine) {
        let view = engine.cluster.view();
        let peers = engine.cluster.peers();
        let ports = engine.cluster.ports.lock().clone();
        let cluster = ClusterState { view: &view, peers: &peers, ports: &ports };
        let current = check_contact(engine, &view).and_then(|()| cluster.answer()).map(Arc::new);

        let mut state = self.state.lock();
        if let Err(reason) = current
            && state.current.as_ref().err() != Some(&reason)
        {
            log_refusal(reason);
        }
        state.me = Some(view.me);
        state.synced_replicas = cluster.synced_replicas();
        state.current.clone_from(&current);
        let now_ms = engine.clock.steady_ms();
        if let Ok(after) = &current
            && let Some(before) = state.announced.replace(after.clone())
        {
            self.announce(engine, &before, after);
            if before.primary.id != after.primary.id {
                let port = after.primary.forward_port(false);
                tracing::info!("sentinel-port now names {}:{port}", after.primary.host);
                state.switches += 1;
                state.left_at_ms = (before.primary.id == view.me).then_some(now_ms);
            }
        }
        let has_just_left = state.left_at_ms.is_some_and(|at_ms| now_ms < at_ms + MOVING_SECONDS * 1000);
        state.delays_stop = has_just_left && !forward_port_clients(engine).is_empty();
        if matches!(current, Err(NoAnswer::CutOff)) {
            let since_ms = *state.cut_off_at_ms.get_or_insert(now_ms);
            self.send_clients_away(engine, Duration::from_millis(now_ms.saturating_sub(since_ms)));
        } else {
            state.cut_off_at_ms = None;
        }
    }

    fn announce(&self, engine: &Engine, before: &Answer, after: &Answer) {
        for uses_tls in [false, true] {
            for event in events::between(before, after, &self.name, uses_tls) {
                let is_receiver = |client: &Client| {
                    client.uses_tls() == uses_tls
                        && (!event.is_about_replica || ReplicaNeed::of(client) != ReplicaNeed::None)
                };
                let channel = event.channel.as_bytes();
                let message = event.message.as_bytes();
                publish_in(engine, &self.subscriptions, ChannelKind::Regular, channel, message, is_receiver);
            }
        }
    }

    fn disconnect_subscribers(&self, is_affected: impl Fn(&Client) -> bool) {
        let disconnect = |_: &[u8], subscribers: &Subscribers| {
            for client in subscribers.iter() {
                if is_affected(client) {
                    client.kill();
                }
            }
        };
        self.subscriptions.channels.each(disconnect);
        self.subscriptions.patterns.each(disconnect);
    }

    /// Makes the clients of a node that is cut off ask again, which many do only after a lost connection. It is repeated
    /// while the other nodes may still name this one.
    fn send_clients_away(&self, engine: &Engine, cut_off_for: Duration) {
        self.disconnect_subscribers(|_| true);
        let may_be_named =
            cut_off_for < engine.settings.cluster_node_timeout().max(Duration::from_secs(1)) * FAILOVER_TIMEOUTS_MAX;
        if may_be_named && !engine.settings.cluster_allow_reads_when_down() {
            for client in forward_port_clients(engine) {
                client.kill();
            }
        }
    }
}

/// Whether the node's knowledge of its cluster can be trusted.
fn check_contact(engine: &Engine, view: &ClusterView) -> Result<(), NoAnswer> {
    let availability = Availability::of(&engine.cluster, view);
    let own_state = availability.own_state();
    if own_state == ServingState::NotInCluster {
        return Err(NoAnswer::Starting);
    }
    // With a leader, what is not served is about to be, or is no better elsewhere.
    if availability.control.leadership != Leadership::Lost {
        return Ok(());
    }
    let lacks_other_shards = !availability.has_majority() && !availability.unserved_shards().is_empty();
    if own_state == ServingState::NoMajority || lacks_other_shards { Err(NoAnswer::CutOff) } else { Ok(()) }
}

fn forward_port_clients(engine: &Engine) -> Vec<Arc<Client>> {
    let mut clients = engine.clients.all();
    clients.retain(|client| engine.cluster.is_forward_port(client.local.port()));
    clients
}

fn log_refusal(reason: NoAnswer) {
    match reason {
        NoAnswer::Starting => {}
        NoAnswer::CutOff => tracing::warn!(
            "this node is cut off from its cluster: sentinel-port and forward-port send their clients to other nodes"
        ),
        NoAnswer::NoForwardPort => {
            tracing::warn!("sentinel-port can name no node: set forward-port on the nodes that hold data");
        }
    }
}

impl Discovery for Sentinel {
    fn subscriptions(&self) -> &PubSub {
        &self.subscriptions
    }

    fn shown_role(&self, client: &Client) -> ShownRole {
        let state = self.state.lock();
        let is_listed = |answer: &Arc<Answer>| answer.replicas.iter().any(|replica| Some(replica.id) == state.me);
        if state.current.as_ref().is_ok_and(is_listed) && ReplicaNeed::of(client) == ReplicaNeed::AddressAndRole {
            return ShownRole::Actual;
        }
        // Redisson waits for this many replicas to have a lock.
        ShownRole::Primary { replicas: state.synced_replicas }
    }

    fn note_running(&self, engine: &Engine) {
        let is_primary = engine.cluster.view().is_primary;
        let disconnect = || {
            for client in forward_port_clients(engine) {
                // The primary may have answered a blocked pop meanwhile, and that reply has the only copy of its element.
                if is_primary || !client.is_blocked() {
                    client.kill();
                }
            }
        };
        self.hangs.beat(engine.cluster.now(), hang_min(is_primary, engine.settings.cluster_node_timeout()), disconnect);
    }

    fn holds_requests(&self, engine: &Engine, client: &Client) -> bool {
        if !engine.cluster.is_forward_port(client.local.port()) {
            return false;
        }
        // In this order, a connection that was closed before the end of the hold is seen as closed.
        self.hangs.holds_requests(engine.cluster.now()) || client.is_killed()
    }
}

impl Feature for Sentinel {
    /// Exporters take a section `Sentinel` for a server that has the command.
    fn name(&self) -> &'static str {
        "Discovery"
    }

    fn handle(&self, engine: &Engine, event: NodeEvent<'_>) {
        match event {
            NodeEvent::RoleSettled | NodeEvent::PeersUpdated => self.refresh(engine),
            NodeEvent::SettingsChanged if engine.users.need_login() && !engine.settings.sentinel_without_password() => {
                self.disconnect_subscribers(|client| client.awaits_login.load(Relaxed));
            }
            _ => {}
        }
    }

    fn export(&self, _: &Engine, _: RecordPlace<'_>, _: &mut dyn FnMut(&[u8])) {}

    fn import(&self, _: &Engine, _: &[u8], _: bool) {}

    fn info(&self, put: &mut dyn FnMut(&str, &dyn Display)) {
        let state = self.state.lock();
        put("larder_sentinel_name", &self.name);
        match &state.current {
            Ok(answer) => {
                put("larder_sentinel_status", &"ok");
                let primary = &answer.primary;
                put("larder_sentinel_primary", &format_args!("{}:{}", primary.host, primary.forward_port(false)));
            }
            Err(reason) => put("larder_sentinel_status", &reason.name()),
        }
        put("larder_sentinel_switches", &state.switches);
        put("larder_sentinel_subscribers", &self.subscriptions.clients());
    }

    fn metrics(&self, _: &Engine, out: &mut Exposition) {
        let state = self.state.lock();
        let help = "1 if sentinel-port names a primary, 0 if it sends clients to other nodes.";
        out.single("larder_sentinel_answering", MetricType::Gauge, help, u8::from(state.current.is_ok()));
        let help = "Changes of the node that sentinel-port names.";
        out.single("larder_sentinel_switches_total", MetricType::Counter, help, state.switches);
    }

    fn delays_stop(&self) -> bool {
        self.state.lock().delays_stop
    }

    fn dashboard(&self, _: &Engine, _: &mut serde_json::Value) -> Vec<Trouble> {
        Vec::new()
    }
}
