//! The state that all clones of a client share: the cluster map, and the logic for redirections and retries.

use crate::cluster_map::{ClusterMap, SlotAssignment, parse_cluster_slots};
use crate::command::{Cmd, cmd};
use crate::connection_events::ConnectionEventHub;
use crate::error::Error;
use crate::io::{self, ConnectionListener, Dialer, RawConnection, Task};
use crate::node::NodeConnections;
use crate::options::{Address, Options, Reads};
use crate::pipeline::join_all;
use crate::reply_verdict::{self, ReplyVerdict};
use crate::request_queue::{Frames, RequestQueue};
use crate::resp::{Bytes, decode};
use crate::slot::Slot;
use crate::trace;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};
use std::time::{Duration, Instant};

pub(crate) struct ClientInner {
    map: RwLock<ClusterMap<Arc<NodeConnections>>>,
    pub(crate) dialer: Dialer,
    events: Arc<ConnectionEventHub>,
    /// Selects the next replica in turn.
    next_replica: AtomicUsize,
    refresh_task: OnceLock<Task>,
}

/// An encoded request, with what a retry needs to know.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EncodedRequest<'a> {
    pub(crate) wire: &'a [u8],
    pub(crate) replies: u32,
    pub(crate) slot: Option<Slot>,
    /// Whether it is safe to execute the request twice.
    pub(crate) is_repeatable: bool,
    pub(crate) deadline: Instant,
}

impl<'a> EncodedRequest<'a> {
    pub(crate) fn of(command: &'a Cmd, deadline: Instant) -> Self {
        let (slot, is_repeatable) = (command.slot(), command.is_read_only());
        Self { wire: command.wire(), replies: 1, slot, is_repeatable, deadline }
    }
}

impl ClientInner {
    /// Connects to a server, and discovers its cluster.
    pub(crate) async fn connect(options: Options) -> Result<Arc<Self>, Error> {
        let events = Arc::new(ConnectionEventHub::new(options.watch.clone()));
        let dialer = Dialer::new(options)?;
        let map = connect_any(&dialer, &events).await?;
        let inner = Arc::new(Self {
            map: RwLock::new(map),
            dialer,
            events,
            next_replica: AtomicUsize::new(0),
            refresh_task: OnceLock::new(),
        });
        let refresh_task = Task::start(refresh_on_demand(Arc::downgrade(&inner), Arc::clone(&inner.events)));
        let _ = inner.refresh_task.set(refresh_task);
        Ok(inner)
    }

    pub(crate) fn map(&self) -> RwLockReadGuard<'_, ClusterMap<Arc<NodeConnections>>> {
        self.map.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The request queue of the node that a command is sent to first.
    #[inline]
    pub(crate) fn queue_for(&self, command: &Cmd) -> Arc<RequestQueue> {
        Arc::clone(self.choose(&self.map(), command).queue())
    }

    /// The node that a command is sent to first.
    pub(crate) fn node_for(&self, command: &Cmd) -> Arc<NodeConnections> {
        Arc::clone(self.choose(&self.map(), command))
    }

    #[inline]
    fn choose<'a>(&self, map: &'a ClusterMap<Arc<NodeConnections>>, command: &Cmd) -> &'a Arc<NodeConnections> {
        if !map.is_cluster() {
            return primary_of(map, None);
        }
        let slot = command.slot();
        let reader = if self.dialer.options.reads != Reads::Primary && command.is_read_only() {
            self.reader(map, slot)
        } else {
            None
        };
        reader.unwrap_or_else(|| primary_of(map, slot))
    }

    /// The node for a read-only command, if replicas may serve it.
    fn reader<'a>(
        &self,
        map: &'a ClusterMap<Arc<NodeConnections>>,
        slot: Option<Slot>,
    ) -> Option<&'a Arc<NodeConnections>> {
        let replicas = || map.replicas(slot).filter(|node| node.is_up());
        if self.dialer.options.reads == Reads::Nearest {
            return replicas().chain(map.primary(slot)).min_by_key(|node| node.round_trip_micros());
        }
        let count = replicas().count().max(1);
        replicas().nth(self.next_replica.fetch_add(1, Relaxed) % count)
    }

    /// Continues after an attempt without a final result. Follows redirections, and retries where that is safe, until
    /// the deadline.
    pub(crate) async fn retry_and_redirect(
        &self,
        request: EncodedRequest<'_>,
        mut outcome: Result<Frames, Error>,
    ) -> Result<Frames, Error> {
        const BACKOFF_MIN: Duration = Duration::from_millis(4);
        const BACKOFF_MAX: Duration = Duration::from_millis(250);
        /// The maximum number of redirections without a pause. Nodes that disagree could redirect a request back and
        /// forth.
        const REDIRECTIONS_MAX: u32 = 4;
        let (mut backoff, mut redirections) = (BACKOFF_MIN, 0);
        loop {
            let mut verdict = self.classify(&request, &outcome);
            if matches!(verdict, ReplyVerdict::Moved { .. } | ReplyVerdict::Ask { .. }) {
                redirections += 1;
                if redirections > REDIRECTIONS_MAX {
                    verdict = ReplyVerdict::Retry { refresh_map: true };
                }
            }
            let next = match verdict {
                ReplyVerdict::Deliver => return outcome,
                ReplyVerdict::Moved { slot, to } => {
                    self.record_moved(slot, &to);
                    self.attempt(&self.node(&to), request).await
                }
                ReplyVerdict::Ask { at } => self.send_with_asking(&self.node(&at), request).await,
                ReplyVerdict::Retry { refresh_map } => {
                    if refresh_map {
                        self.events.refresh_needed.notify_one();
                    }
                    let until = Instant::now() + io::jittered(backoff);
                    if until >= request.deadline {
                        return outcome;
                    }
                    io::sleep_until(until).await;
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                    self.attempt(&self.primary(request.slot), request).await
                }
            };
            if matches!(next, Err(Error::TimedOut { may_have_run: false })) {
                // The earlier error explains more than the timeout.
                return outcome;
            }
            outcome = next;
        }
    }

    fn classify(&self, request: &EncodedRequest<'_>, outcome: &Result<Frames, Error>) -> ReplyVerdict {
        let host = || primary_of(&self.map(), request.slot).address().host.clone();
        let classify = |frame: &Bytes| {
            if frame[0] == b'-' { reply_verdict::classify_reply(frame, &host()) } else { ReplyVerdict::Deliver }
        };
        match outcome {
            Ok(Frames::One(frame)) => classify(frame),
            // In a transaction, an error for one queued command means that none was executed.
            Ok(Frames::Many(frames)) => frames
                .iter()
                .map(classify)
                .find(|verdict| *verdict != ReplyVerdict::Deliver)
                .unwrap_or(ReplyVerdict::Deliver),
            Err(error) => reply_verdict::classify_error(error, request.is_repeatable),
        }
    }

    /// Sends a request to a node, once.
    pub(crate) async fn attempt(&self, node: &NodeConnections, request: EncodedRequest<'_>) -> Result<Frames, Error> {
        node.queue().call(request.wire, request.replies, request.deadline).await
    }

    /// Sends a request with `ASKING` to a node that is still importing the slot.
    async fn send_with_asking(&self, node: &NodeConnections, request: EncodedRequest<'_>) -> Result<Frames, Error> {
        let wire = [cmd("ASKING").wire(), request.wire].concat();
        let frames = node.queue().call(&wire, request.replies + 1, request.deadline).await?;
        let mut frames = frames.into_vec();
        frames.remove(0);
        Ok(if request.replies == 1 { Frames::One(frames.remove(0)) } else { Frames::Many(frames) })
    }

    /// Whether all nodes reply on all open connections before the deadline.
    pub(crate) async fn ping_all(&self, deadline: Instant) -> bool {
        let queues: Vec<Arc<RequestQueue>> =
            self.map().nodes().flat_map(|(_, node)| node.open_queues().cloned().collect::<Vec<_>>()).collect();
        let ping = cmd("PING");
        let calls = queues.iter().map(|queue| queue.call(ping.wire(), 1, deadline));
        join_all(calls.collect()).await.iter().all(Result::is_ok)
    }

    /// The primary of a slot.
    pub(crate) fn primary(&self, slot: Option<Slot>) -> Arc<NodeConnections> {
        Arc::clone(primary_of(&self.map(), slot))
    }

    /// The node at an address. Adds a new node to the map, so that later requests reuse its connection.
    pub(crate) fn node(&self, address: &Address) -> Arc<NodeConnections> {
        let known = self.map().find(address).map(Arc::clone);
        known.unwrap_or_else(|| Arc::clone(self.map_mut().add(address, |address| self.new_node(address))))
    }

    fn map_mut(&self) -> RwLockWriteGuard<'_, ClusterMap<Arc<NodeConnections>>> {
        self.map.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn new_node(&self, address: &Address) -> Arc<NodeConnections> {
        Arc::new(NodeConnections::new(address.clone(), self.dialer.clone(), listener(&self.events)))
    }

    /// Requests a refresh of the cluster map.
    pub(crate) fn request_refresh(&self) {
        self.events.refresh_needed.notify_one();
    }

    fn record_moved(&self, slot: Slot, to: &Address) {
        self.map_mut().record_moved(slot, to, |address| self.new_node(address));
        self.events.refresh_needed.notify_one();
    }

    fn install(&self, map: ClusterMap<Arc<NodeConnections>>) {
        trace::nodes(map.nodes().count());
        let old = std::mem::replace(&mut *self.map_mut(), map);
        // This closes the connections to nodes that have left, after their pending requests finish.
        drop(old);
    }

    /// Refreshes the cluster map.
    async fn refresh(&self) {
        let is_cluster = self.map().is_cluster();
        if !is_cluster {
            return self.switch_server().await;
        }
        let mut nodes: Vec<Arc<NodeConnections>> = self.map().primaries().map(|(_, node)| Arc::clone(node)).collect();
        nodes.extend(self.map().nodes().map(|(_, node)| Arc::clone(node)));
        // Starts with a different node each time, and tries unreachable nodes last.
        let turn = self.next_replica.fetch_add(1, Relaxed) % nodes.len().max(1);
        nodes.rotate_left(turn);
        nodes.sort_by_key(|node| !node.is_up());
        for node in nodes.iter().take(REFRESH_NODES_MAX) {
            if let Ok(assignments) = fetch_slots(node).await
                && !assignments.is_empty()
            {
                let known = |address: &Address| self.node(address);
                return self.install(ClusterMap::cluster(&assignments, known));
            }
        }
        if let Ok(map) = connect_any(&self.dialer, &self.events).await {
            self.install(map);
        }
    }

    /// Without a cluster, switches to the server that the current one named before stopping, or to another configured
    /// one.
    async fn switch_server(&self) {
        let (address, is_up) = {
            let map = self.map();
            let node = primary_of(&map, None);
            (node.address().clone(), node.is_up())
        };
        if let Some(next) = self.events.take_handover_address().filter(|next| *next != address) {
            let node = self.new_node(&next);
            return self.install(ClusterMap::single(next, node));
        }
        let is_only_one = self.dialer.options.servers == [address];
        if !is_up
            && !is_only_one
            && let Ok(map) = connect_any(&self.dialer, &self.events).await
        {
            self.install(map);
        }
    }
}

/// The number of known nodes to ask for the map before connecting to the configured servers again.
const REFRESH_NODES_MAX: usize = 5;

fn primary_of(map: &ClusterMap<Arc<NodeConnections>>, slot: Option<Slot>) -> &Arc<NodeConnections> {
    map.primary(slot)
        .expect("the map is never empty: `single` has a node, and a cluster without slots is not installed")
}

fn listener(events: &Arc<ConnectionEventHub>) -> Arc<dyn ConnectionListener> {
    let events: Arc<ConnectionEventHub> = Arc::clone(events);
    events
}

/// Refreshes the map on demand: one refresh at a time, with a pause between them.
async fn refresh_on_demand(inner: Weak<ClientInner>, events: Arc<ConnectionEventHub>) {
    const PAUSE: Duration = Duration::from_millis(100);
    loop {
        events.refresh_needed.notified().await;
        let Some(inner) = inner.upgrade() else { return };
        inner.refresh().await;
        drop(inner);
        io::sleep_until(Instant::now() + io::jittered(PAUSE)).await;
    }
}

/// Connects to the first configured server that answers, and discovers its cluster if it belongs to one.
///
/// Uses a replica outside a cluster only if no other server is available.
async fn connect_any(
    dialer: &Dialer,
    events: &Arc<ConnectionEventHub>,
) -> Result<ClusterMap<Arc<NodeConnections>>, Error> {
    let mut first_error = None;
    let mut replica = None;
    for address in &dialer.options.servers {
        match dialer.dial(address).await {
            Ok((connection, server)) if server.is_cluster => {
                match discover_cluster(dialer, events, connection, address).await {
                    Ok(map) => return Ok(map),
                    Err(error) => first_error = first_error.or(Some(error)),
                }
            }
            Ok((connection, server)) if server.is_replica => replica = replica.or(Some((connection, address))),
            Ok((connection, _)) => return Ok(single_server(dialer, events, connection, address)),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    match (replica, first_error) {
        (Some((connection, address)), _) => Ok(single_server(dialer, events, connection, address)),
        (None, Some(error)) => Err(error),
        (None, None) => Err(Error::Config("no server is configured".to_owned())),
    }
}

fn single_server(
    dialer: &Dialer,
    events: &Arc<ConnectionEventHub>,
    connection: RawConnection,
    address: &Address,
) -> ClusterMap<Arc<NodeConnections>> {
    let node = NodeConnections::with_connection(connection, address.clone(), dialer.clone(), listener(events));
    ClusterMap::single(address.clone(), Arc::new(node))
}

async fn discover_cluster(
    dialer: &Dialer,
    events: &Arc<ConnectionEventHub>,
    connection: RawConnection,
    address: &Address,
) -> Result<ClusterMap<Arc<NodeConnections>>, Error> {
    let first =
        Arc::new(NodeConnections::with_connection(connection, address.clone(), dialer.clone(), listener(events)));
    let assignments = fetch_slots(&first).await?;
    if assignments.is_empty() {
        return Err(Error::Unreachable {
            address: address.to_string().into(),
            reason: "its cluster serves no slots yet".into(),
        });
    }
    Ok(ClusterMap::cluster(&assignments, |other| {
        if other == address {
            Arc::clone(&first)
        } else {
            Arc::new(NodeConnections::new(other.clone(), dialer.clone(), listener(events)))
        }
    }))
}

async fn fetch_slots(node: &NodeConnections) -> Result<Vec<SlotAssignment>, Error> {
    const TIMEOUT: Duration = Duration::from_secs(1);
    match node.queue().call(cmd("CLUSTER SLOTS").wire(), 1, Instant::now() + TIMEOUT).await? {
        Frames::One(frame) => parse_cluster_slots(decode(frame)?, &node.address().host),
        Frames::Many(_) => Ok(Vec::new()),
    }
}
