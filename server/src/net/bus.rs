//! The cluster bus: the thread through which a node takes part in its cluster.
//!
//! It owns the sockets and the clock of the [control plane](larder_cluster::control_plane). It sends messages,
//! writes the log and installs topologies as the control plane asks.

mod admission;
mod inheritance;
mod joining;
mod leases;
mod link;
mod meeting;
mod ports;
mod reachability;
mod recovery;
#[cfg(all(test, not(miri)))]
pub(crate) mod tests;

use super::acceptor::{Acceptor, ListeningSocket};
use larder_cluster::announced_ports::AnnouncedPorts;
use larder_cluster::bus::{ChangeOutcome, Message, PeerIdentity};
use larder_cluster::consensus::journal::{self, Journal, LockedFolder, RecoveredLog};
use larder_cluster::control_plane::{ControlError, ControlOutput, ControlPlane, ControlRequest, LocalNode, TICK};
use larder_cluster::id::Id;
use larder_cluster::identity::NodeIdentity;
use larder_cluster::join_request::NodeProfile;
use larder_cluster::joining::{FounderState, JoinAttempt};
use larder_cluster::orchestrator::OrchestratorSettings;
use larder_cluster::topology::{ChangeError, NodeFacts, Topology};
use larder_engine::Engine;
use larder_engine::cluster::{ClusterRequest, ClusterRequestError};
use larder_operations::member::Member;
use leases::LeaseKeeper;
use link::{DialTarget, LinkCloseReason, LinkDirection, LinkEvent};
use meeting::OperatorRequests;
use reachability::OutageTimer;
use recovery::PendingRecovery;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::oneshot;

/// Events that may be queued. When the queue is full, links wait before they deliver more.
const EVENTS_MAX: usize = 4096;

/// Events that are handled before the log is written, so that one sync covers all of them.
const EVENTS_BATCH_MAX: usize = 512;

/// Requests of commands that may be queued.
const REQUESTS_MAX: usize = 512;

/// Delay before a node is dialed again after a failure.
const REDIAL_DELAY: Duration = Duration::from_millis(200);

/// Messages to one node that are queued until a link to it exists.
const QUEUED_MESSAGES_MAX: usize = 64;

/// Minimum time between two identical warnings.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Ticks between two updates of the health that commands show.
const HEALTH_TICKS: u64 = 10;

/// Everything that a node needs to take part in its cluster.
pub struct BusOptions {
    pub listeners: Vec<std::net::TcpListener>,
    pub secret: Vec<u8>,
    pub facts: NodeFacts,
    /// Configured peers: their hosts and bus ports.
    pub seeds: Vec<(String, u16)>,
    /// This node's number among the founders, and how many founders there are. `None` if it joins an existing
    /// cluster.
    pub founder_position: Option<(u64, usize)>,
    /// Replicas for each shard, if this node founds the cluster.
    pub replicas: u8,
    pub identity: NodeIdentity,
    /// The folder that holds the node's identity. The log has its own folder.
    pub identity_folder: LockedFolder,
    pub log_path: PathBuf,
    /// The recovered log, if the node was a member before.
    pub recovered_log: Option<(Journal<LockedFolder>, RecoveredLog)>,
    /// Whether the node keeps the data that it has loaded.
    pub keeps_data: bool,
}

/// Why the node cannot take part in its cluster.
#[derive(Debug, thiserror::Error)]
pub enum BusError {
    /// The runtime cannot watch a listening socket, or its thread cannot be started.
    #[error("{0}")]
    Listen(io::Error),
    #[error("{0}")]
    Control(ControlError),
    /// The topology of a new cluster is invalid.
    #[error("{0}")]
    Topology(ChangeError),
    #[error("{path}: {cause}")]
    LogFolder { path: PathBuf, cause: io::Error },
    #[error("{path}: {cause}")]
    Log { path: PathBuf, cause: journal::Error },
}

/// The requests of commands, each with its ticket.
pub type RequestQueue = Receiver<(u64, ClusterRequest)>;

/// Starts to queue the requests of commands. Call it before clients are served, which may be before [`run`] begins.
pub fn queue_requests(engine: &Engine) -> RequestQueue {
    let (sender, requests) = channel(REQUESTS_MAX);
    engine.cluster.set_request_handler(Box::new(move |ticket, request| {
        // A full queue drops the request. Its sender gets a timeout.
        let _ = sender.try_send((ticket, request));
    }));
    requests
}

/// Runs the node's part in the cluster until the node stops. `links` runs on another thread, which this starts.
/// `replaying` is dropped once the saved log has been replayed.
///
/// # Errors
///
/// Why the node cannot go on. The caller must stop it.
pub fn run(
    runtime: Runtime,
    links: Runtime,
    engine: &Arc<Engine>,
    mut options: BusOptions,
    requests: RequestQueue,
    replaying: std::sync::mpsc::Sender<()>,
) -> Result<(), BusError> {
    let (events, queued_events) = channel(EVENTS_MAX);
    let own = peer_identity(&options.identity, &options.facts);
    let keeper = LeaseKeeper::new(engine.clone(), links.handle().clone(), (own, options.secret.clone()), events);
    keeper.set_identity(own, options.recovered_log.is_some());
    for listener in std::mem::take(&mut options.listeners) {
        let _in_runtime = links.enter();
        let acceptor = Acceptor::new(ListeningSocket::Tcp(listener), None).map_err(BusError::Listen)?;
        links.spawn(keeper.clone().accept(acceptor));
    }
    links.spawn(keeper.clone().renew());
    links.spawn(ports::send_heartbeats(engine.clone()));
    let (stop, stopped) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new().name("larder-lease".to_owned()).spawn(move || {
        let _ = links.block_on(stopped);
        // A name lookup that hangs must not keep the node from stopping.
        links.shutdown_background();
    });
    let thread = thread.map_err(BusError::Listen)?;
    let result = runtime.block_on(participate(engine, options, keeper, queued_events, requests, replaying));
    drop(stop);
    let _ = thread.join();
    result
}

/// How this node introduces itself to others.
fn peer_identity(identity: &NodeIdentity, facts: &NodeFacts) -> PeerIdentity {
    let (cluster, number) = identity.membership.map_or((None, 0), |(id, number)| (Some(id), number));
    PeerIdentity { cluster, node: identity.node, number, incarnation: facts.incarnation }
}

async fn participate(
    engine: &Arc<Engine>,
    options: BusOptions,
    keeper: Arc<LeaseKeeper>,
    mut queued_events: Receiver<LinkEvent>,
    mut requests: RequestQueue,
    replaying: std::sync::mpsc::Sender<()>,
) -> Result<(), BusError> {
    let mut bus = Bus::new(engine.clone(), options, keeper)?;
    // This replays the log. Any event may need a write, and on a full disk the topology would then stay unknown.
    bus.step_control()?;
    drop(replaying);
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !engine.is_stopping() {
        tokio::select! {
            _ = ticks.tick() => bus.tick()?,
            event = queued_events.recv() => bus.handle_events(event, &mut queued_events),
            Some((ticket, request)) = requests.recv() => bus.handle_requests(ticket, request, &mut requests),
        }
        bus.step_control()?;
    }
    Ok(())
}

struct Bus {
    engine: Arc<Engine>,
    facts: NodeFacts,
    seeds: Vec<(String, u16)>,
    replicas: u8,
    /// Whether a cluster that this node founds has no slots until an operator assigns some, as after `CLUSTER RESET`.
    waits_for_operator: bool,
    operator: OperatorRequests,
    recovery: Option<PendingRecovery>,
    identity: NodeIdentity,
    identity_folder: LockedFolder,
    log_path: PathBuf,
    settings: OrchestratorSettings,
    membership: MembershipState,
    /// The policies that a member has sent while this node is joining.
    offered_policies: Option<String>,
    /// On a witness, the profile and the policies that a node with data has sent last.
    data_node_profile: Option<(NodeProfile, String)>,
    /// Whether the log has said where the cluster's users differ from the configured ones.
    has_reported_users: bool,
    /// This node's ports at the last tick.
    announced_ports: Option<AnnouncedPorts>,
    member: Member,
    ticks: u64,
    keeper: Arc<LeaseKeeper>,
    links: BTreeMap<u64, BusLink>,
    /// The last link whose handshake began before the node joined or left a cluster.
    last_outdated_link: u64,
    /// The most recent link to each connected node.
    links_by_node: BTreeMap<Id, u64>,
    /// Nodes and seeds that are being dialed, or that failed recently.
    dials: BTreeMap<DialTarget, DialState>,
    last_warnings: BTreeMap<String, Instant>,
    /// How long the node has been outside a cluster, or in one without a leader.
    outage: OutageTimer,
    /// When the node last heard from a leader.
    leader_heard_at: Duration,
}

enum MembershipState {
    Joining(Box<JoinAttempt>),
    Joined(Box<ControlPlane<LockedFolder>>),
}

struct BusLink {
    direction: LinkDirection,
    peer: PeerIdentity,
    outbox: Sender<Message>,
}

#[derive(Default)]
struct DialState {
    in_progress: bool,
    not_before: Duration,
    queued: VecDeque<Message>,
    /// Why the last attempt failed.
    failure: Option<LinkCloseReason>,
}

impl Bus {
    fn new(engine: Arc<Engine>, options: BusOptions, keeper: Arc<LeaseKeeper>) -> Result<Bus, BusError> {
        let founding_nodes = options.founder_position.map_or(1, |(_, nodes)| nodes as u64);
        let settings = OrchestratorSettings { founding_nodes, ..OrchestratorSettings::default() };
        let operator = OperatorRequests::new(options.founds_alone());
        let membership = match (options.recovered_log, options.identity.membership) {
            (Some(recovered_log), Some((_, number))) => {
                let me = LocalNode { node: options.identity.node, number, facts: options.facts.clone() };
                let control = ControlPlane::new(me, settings.clone(), recovered_log).map_err(BusError::Control)?;
                MembershipState::Joined(Box::new(control.after_restart()))
            }
            _ => MembershipState::Joining(Box::new(JoinAttempt::new(
                options.identity.node,
                options.facts.clone(),
                options.founder_position,
            ))),
        };
        Ok(Bus {
            engine,
            facts: options.facts,
            seeds: options.seeds,
            replicas: options.replicas,
            waits_for_operator: false,
            operator,
            recovery: None,
            identity: options.identity,
            identity_folder: options.identity_folder,
            log_path: options.log_path,
            settings,
            membership,
            offered_policies: None,
            data_node_profile: None,
            has_reported_users: false,
            announced_ports: None,
            member: Member::new(options.keeps_data),
            ticks: 0,
            keeper,
            links: BTreeMap::new(),
            last_outdated_link: 0,
            links_by_node: BTreeMap::new(),
            dials: BTreeMap::new(),
            last_warnings: BTreeMap::new(),
            outage: OutageTimer::default(),
            leader_heard_at: Duration::ZERO,
        })
    }

    fn now(&self) -> Duration {
        self.engine.cluster.now()
    }

    fn warn(&mut self, text: String) {
        let is_new = self.last_warnings.get(&text).is_none_or(|at| at.elapsed() > WARN_INTERVAL);
        if is_new {
            tracing::warn!("{text}");
            self.last_warnings.retain(|_, at| at.elapsed() <= WARN_INTERVAL);
            self.last_warnings.insert(text, Instant::now());
        }
    }

    // --- links

    /// Dials a node or a seed, unless an attempt is in progress or has just failed. A message is queued for the
    /// link.
    fn dial(&mut self, target: DialTarget, message: Option<Message>) {
        let now = self.now();
        let Some((host, port)) = self.address_of(target) else { return };
        let dial = self.dials.entry(target).or_default();
        if let Some(message) = message {
            if dial.queued.len() >= QUEUED_MESSAGES_MAX {
                dial.queued.pop_front();
            }
            dial.queued.push_back(message);
        }
        if dial.in_progress || now < dial.not_before {
            return;
        }
        dial.in_progress = true;
        self.keeper.dial(LinkDirection::To(target), host, port);
    }

    fn address_of(&self, target: DialTarget) -> Option<(String, u16)> {
        match (target, &self.membership) {
            (DialTarget::Seed(at), _) => self.seeds.get(at).cloned(),
            (DialTarget::Meeting(at), _) => self.operator.addresses.get(at).cloned(),
            (DialTarget::Node(id), MembershipState::Joined(control)) => {
                let address = &control.topology().node(id)?.facts.address;
                self.operator.new_addresses.of(id).or_else(|| Some((address.host.clone(), address.bus_port)))
            }
            (DialTarget::Node(_), MembershipState::Joining(_)) => None,
        }
    }

    fn dial_seeds(&mut self) {
        (0..self.seeds.len()).for_each(|at| self.dial(DialTarget::Seed(at), None));
    }

    fn send(&mut self, to: Id, message: Message) {
        let Some(link) = self.links_by_node.get(&to).and_then(|link| self.links.get(link)) else {
            return self.dial(DialTarget::Node(to), Some(message));
        };
        if link.outbox.try_send(message).is_err()
            && let MembershipState::Joined(control) = &mut self.membership
        {
            control.peer_unreachable(to);
        }
    }

    fn handle_events(&mut self, event: Option<LinkEvent>, queued_events: &mut Receiver<LinkEvent>) {
        let more = std::iter::from_fn(|| queued_events.try_recv().ok()).take(EVENTS_BATCH_MAX);
        for event in event.into_iter().chain(more) {
            match event {
                LinkEvent::Connected { link, direction, peer, outbox } => {
                    self.link_connected(link, direction, peer, outbox)
                }
                LinkEvent::Received { link, message } => self.message_received(link, message),
                LinkEvent::Closed { link, direction, why } => self.link_closed(link, direction, why),
            }
        }
    }

    fn link_connected(&mut self, link: u64, direction: LinkDirection, peer: PeerIdentity, outbox: Sender<Message>) {
        let mut queued = self.finish_attempt(direction, Duration::ZERO);
        if link <= self.last_outdated_link {
            // Dropping the outbox closes the link.
            return;
        }
        if let LinkDirection::To(DialTarget::Node(id)) | LinkDirection::ForLease(id) = direction
            && id != peer.node
        {
            // Another node uses this address now. The expected one will announce its new address.
            self.finish_attempt(direction, REDIAL_DELAY);
            if let MembershipState::Joined(control) = &mut self.membership {
                control.peer_gone(id);
            }
            return;
        }
        if let LinkDirection::To(DialTarget::Meeting(at)) = direction
            && !self.meeting_connected(at, peer)
        {
            // Members use links on which both ends name their cluster.
            self.finish_attempt(direction, REDIAL_DELAY);
            return;
        }
        self.links.insert(link, BusLink { direction, peer, outbox });
        self.links_by_node.insert(peer.node, link);
        if let MembershipState::Joining(attempt) = &mut self.membership {
            attempt.peer_seen(peer.node, peer.cluster);
        }
        self.note_seed_dialed(
            direction,
            if peer.cluster.is_some() { FounderState::Member } else { FounderState::Free },
        );
        // Messages may also wait for the next dial of a node that has connected by itself.
        queued.extend(
            self.dials.get_mut(&DialTarget::Node(peer.node)).into_iter().flat_map(|dial| dial.queued.drain(..)),
        );
        queued.into_iter().for_each(|message| self.send(peer.node, message));
    }

    /// Closes all links, also those that are still in their handshake. A peer knows this node's cluster from the
    /// handshake alone, so it needs a new one after a change.
    fn close_links(&mut self) {
        self.links.clear();
        self.links_by_node.clear();
        self.last_outdated_link = self.keeper.set_identity(peer_identity(&self.identity, &self.facts), false);
    }

    /// Ends a dial attempt. Returns the messages that were queued for the link.
    fn finish_attempt(&mut self, direction: LinkDirection, delay: Duration) -> VecDeque<Message> {
        let LinkDirection::To(target) = direction else { return VecDeque::new() };
        let not_before = self.now() + delay;
        let dial = self.dials.entry(target).or_default();
        let stays_open = !matches!(target, DialTarget::Node(_)) && delay.is_zero();
        (dial.in_progress, dial.not_before) = (stays_open, not_before);
        dial.failure = None;
        std::mem::take(&mut dial.queued)
    }

    fn link_closed(&mut self, link: u64, direction: LinkDirection, why: LinkCloseReason) {
        match self.links.remove(&link) {
            Some(BusLink { peer, .. }) => {
                if self.links_by_node.get(&peer.node) == Some(&link) {
                    self.link_lost(peer.node);
                }
                if let LinkDirection::To(DialTarget::Seed(_) | DialTarget::Meeting(_)) = direction {
                    self.finish_attempt(direction, REDIAL_DELAY);
                }
            }
            None => {
                self.finish_attempt(direction, REDIAL_DELAY);
                self.note_failure(direction, &why);
                let is_running = matches!(
                    why,
                    LinkCloseReason::Silent | LinkCloseReason::Failed(_) | LinkCloseReason::OtherVersion(_)
                );
                let now = self.now();
                self.note_seed_dialed(direction, if is_running { FounderState::Unknown } else { FounderState::Absent });
                if let (LinkDirection::To(DialTarget::Node(id)), MembershipState::Joined(control)) =
                    (direction, &mut self.membership)
                {
                    control.peer_unreachable(id);
                    match why {
                        LinkCloseReason::Refused => control.peer_gone(id),
                        LinkCloseReason::OtherVersion(_) => control.peer_has_other_version(now, id),
                        _ => {}
                    }
                }
            }
        }
        if let LinkCloseReason::Failed(why) | LinkCloseReason::OtherVersion(why) = why {
            self.warn(why);
        }
    }

    /// Replaces the latest link to a node by an older one that is still open. Without one, the node is unreachable.
    ///
    /// Two links are normal: members dial the address of a lost node, and reach the node that joins in its place.
    fn link_lost(&mut self, node: Id) {
        if let Some((link, _)) = self.links.iter().rfind(|(_, other)| other.peer.node == node) {
            self.links_by_node.insert(node, *link);
            return;
        }
        self.links_by_node.remove(&node);
        self.operator.meetings.disconnected(node);
        match &mut self.membership {
            MembershipState::Joined(control) => control.peer_unreachable(node),
            MembershipState::Joining(attempt) => attempt.peer_gone(node),
        }
    }

    fn message_received(&mut self, link: u64, message: Message) {
        let Some(peer) = self.links.get(&link).map(|link| link.peer) else { return };
        let now = self.now();
        self.note_leader_contact(now, &message);
        let Some(message) = self.handle_admission_message(now, peer.node, message) else { return };
        let Some(message) = self.handle_meeting_message(now, peer, message) else { return };
        if let Message::Ports { ports, is_request } = message {
            return self.receive_ports(peer, ports, is_request);
        }
        match &mut self.membership {
            MembershipState::Joined(control) => {
                if let Err(rejected) = control.receive(now, (peer.node, peer.number), message) {
                    self.warn(format!("node {} sent {rejected}", peer.node));
                }
            }
            MembershipState::Joining(attempt) => match message {
                Message::ChangeOutcome { outcome, .. } => attempt.handle_outcome(now, peer.node, outcome),
                Message::Policies(text) => self.offered_policies = Some(text),
                Message::Propose { number, .. } => {
                    let outcome = ChangeOutcome::NotLeader(None);
                    self.send(peer.node, Message::ChangeOutcome { number, outcome });
                }
                _ => {}
            },
        }
    }

    // --- periodic work

    fn tick(&mut self) -> Result<(), BusError> {
        self.ticks += 1;
        let now = self.now();
        let knows_leader = self.knows_leader(now);
        match &mut self.membership {
            MembershipState::Joining(_) => self.try_to_join(now)?,
            MembershipState::Joined(control) => {
                control.set_node_timeout(leases::node_timeout(&self.engine));
                let keeper = &self.keeper;
                if let Some(epoch) =
                    self.member.tick(&self.engine, control, keeper.primary_contact(), || keeper.quiet_shards())
                {
                    keeper.update(|leases, _| leases.relinquish(epoch));
                }
                if !knows_leader {
                    // All other nodes may have restarted under new addresses.
                    self.dial_seeds();
                    if self.ticks.is_multiple_of(HEALTH_TICKS) {
                        self.probe_nodes();
                    }
                }
                self.watch_for_leader(now, knows_leader);
                self.continue_recovery(now);
                self.tick_admission(now);
                self.serve_operator(now)?;
                if self.ticks.is_multiple_of(HEALTH_TICKS) {
                    self.publish_health(now);
                }
            }
        }
        self.exchange_ports();
        Ok(())
    }

    /// Runs the control plane on the events so far, and carries out its output.
    fn step_control(&mut self) -> Result<(), BusError> {
        let MembershipState::Joined(control) = &mut self.membership else { return Ok(()) };
        let mut out = match control.step() {
            Ok(out) => out,
            Err(ControlError::Journal(error)) => {
                self.warn(format!(
                    "the cluster's log cannot be written, so the others continue without this node: {error}"
                ));
                return Ok(());
            }
            Err(error) => return Err(BusError::Control(error)),
        };
        let topology = out.topology_changed.then(|| control.topology().clone());
        if let Some(view) = out.lease_view.take() {
            self.keeper.update(|leases, now| leases.set_view(now, view));
        }
        if let Some(topology) = topology {
            self.install(topology);
        }
        self.apply_output(out);
        Ok(())
    }

    fn apply_output(&mut self, out: ControlOutput) {
        for notice in out.notices {
            match notice.is_warning {
                true => tracing::warn!("{}", notice.text),
                false => tracing::info!("{}", notice.text),
            }
        }
        out.outcomes.into_iter().for_each(|(ticket, outcome)| self.complete_request(ticket, outcome));
        out.messages.into_iter().for_each(|(to, message)| self.send(to, message));
    }

    /// Handles a request and all others that are queued, so that they share one write to the log.
    fn handle_requests(&mut self, ticket: u64, request: ClusterRequest, requests: &mut RequestQueue) {
        let more = std::iter::from_fn(|| requests.try_recv().ok()).take(EVENTS_BATCH_MAX);
        std::iter::once((ticket, request))
            .chain(more)
            .for_each(|(ticket, request)| self.submit_request(ticket, request));
    }

    /// Passes a command's request to the control plane.
    fn submit_request(&mut self, ticket: u64, request: ClusterRequest) {
        let now = self.now();
        if let Some(why) = self.refusal_for_versions(&request) {
            return self.engine.cluster.complete_request(ticket, Err(ClusterRequestError::Refused(why)));
        }
        let Some(request) = self.take_operator_request(now, ticket, request) else { return };
        match (&mut self.membership, request) {
            (MembershipState::Joining(_), _) => {
                self.engine.cluster.complete_request(ticket, Err(ClusterRequestError::NotMember));
            }
            (MembershipState::Joined(control), ClusterRequest::Change(change)) => {
                control.submit(now, ticket, ControlRequest::Change(change))
            }
            (MembershipState::Joined(control), ClusterRequest::Failover { node, forced }) => {
                control.submit(now, ticket, ControlRequest::FailOver { node, forced });
            }
            (MembershipState::Joined(_), ClusterRequest::PreviewRecovery) => self.preview_recovery(ticket),
            (MembershipState::Joined(_), ClusterRequest::Recover) => self.request_recovery(now, ticket),
            (MembershipState::Joined(_), ClusterRequest::Meet { .. } | ClusterRequest::Reset { .. }) => {
                unreachable!("taken above")
            }
        }
    }

    fn complete_request(&self, ticket: u64, outcome: ChangeOutcome) {
        self.engine.cluster.complete_request(ticket, request_result(outcome));
    }

    fn install(&mut self, topology: Topology) {
        let view = self.member.install(&self.engine, topology);
        self.end_wait_for_users(&view);
        let known = &view.topology;
        self.dials.retain(|target, _| match target {
            DialTarget::Node(id) => known.node(*id).is_some(),
            DialTarget::Seed(_) | DialTarget::Meeting(_) => true,
        });
    }
}

/// The result of a command's request with this outcome.
pub fn request_result(outcome: ChangeOutcome) -> Result<u64, ClusterRequestError> {
    match outcome {
        ChangeOutcome::Applied(index) => Ok(index),
        ChangeOutcome::Joined { .. } => Ok(0),
        ChangeOutcome::Refused(why) => Err(ClusterRequestError::Refused(why)),
        ChangeOutcome::NotLeader(_) => Err(ClusterRequestError::NoLeader),
        ChangeOutcome::Unknown => Err(ClusterRequestError::Unknown),
    }
}

/// Returns cryptographically secure random bytes.
///
/// # Panics
///
/// If the operating system has no source of randomness. All supported systems have one.
pub fn random<const BYTES: usize>() -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes).expect("the system has a source of randomness");
    bytes
}
