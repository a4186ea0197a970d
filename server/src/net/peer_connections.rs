//! Connections to the other nodes of the cluster, over which a worker forwards its clients' requests.
//!
//! A worker has one shared connection to each node for all clients with the same [`PeerConnectionOptions`].
//! Requests are pipelined, and replies arrive in the same order. Requests that may block at the other node, or
//! that watch keys there, use a dedicated connection.
//!
//! A connection opens when there is a request for it. If it breaks, the sender of each request learns whether
//! the request may have run ([`PeerResult`]), and decides whether to send it again.
//! Only if neither the cluster nor this worker has reached a primary for a while, and no failover can be expected, is the
//! error final.
//!
//! The connections of a [relay](larder_engine::relays) also bring messages, and stay open while a client needs them.

mod pipeline;

use larder_cluster::id::Id;
use larder_engine::Engine;
use larder_engine::cluster::Availability;
use larder_engine::peer_reply::{OutgoingRequest, PeerConnectionOptions, PeerResult, ReplyHandle};
use larder_link::LinkError;
use larder_operations::relaying;
use pipeline::{PeerConnectionError, RequestPipeline};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Idle dedicated connections that are kept for reuse.
const IDLE_MAX: usize = 64;

/// Bytes that may be queued on a connection before messages without a reply are dropped. That happens when the
/// other node hangs. Pub/sub promises delivery only to clients that are listening at the moment.
const MESSAGES_BYTES_MAX: usize = 32 << 20;

/// How long a timeout counts as proof that a node does not answer. A new attempt to connect ends sooner.
const TIMEOUT_PROOF_MAX: Duration = Duration::from_secs(5);

/// The reply to requests for a shard that is down.
const SHARD_DOWN: &[u8] = b"-CLUSTERDOWN The node that serves the key is unreachable, and no replica can take over\r\n";

/// All connections of one worker to other nodes.
#[derive(Default)]
pub struct PeerConnections {
    shared: BTreeMap<(Id, PeerConnectionOptions), Rc<PeerConnection>>,
    dedicated: BTreeMap<(u64, u64), Rc<PeerConnection>>,
    idle: IdleConnections,
    timeouts: LastTimeouts,
    /// The number of shared connections when the closed ones were last removed.
    shared_kept: usize,
}

/// When a connection to each node last timed out, unless one has opened since.
type LastTimeouts = Rc<RefCell<BTreeMap<Id, Instant>>>;

/// Dedicated connections that no client uses at the moment.
type IdleConnections = Rc<RefCell<Vec<Rc<PeerConnection>>>>;

/// The queue of one connection. A task sends what is in it.
struct PeerConnection {
    to: Id,
    options: PeerConnectionOptions,
    /// Whether a single client uses the connection.
    is_dedicated: bool,
    queue: RefCell<VecDeque<OutgoingRequest>>,
    /// The size of the queued requests in bytes.
    queued_bytes: Cell<usize>,
    /// Signals that the queue is no longer empty.
    wakeup: Notify,
    timeouts: LastTimeouts,
    /// Whether the connection is closed for sending, so that it takes no more requests.
    is_closed: Cell<bool>,
}

impl PeerConnections {
    /// Queues requests, each on its connection.
    pub fn send(&mut self, requests: Vec<OutgoingRequest>, worker: usize, engine: &Arc<Engine>) {
        // The requests of a pipeline often share a connection.
        let mut previous: Option<Rc<PeerConnection>> = None;
        for request in requests {
            let known = previous.take().filter(|connection| connection.is_shared_by(&request));
            previous = known.or_else(|| self.connection_for(&request, worker, engine));
            let Some(connection) = &previous else {
                if let Some(answer) = &request.reply_handle {
                    answer.complete(PeerResult::NotRun(Vec::new()));
                }
                continue;
            };
            if let (Some(owner), true) = (request.dedicated, request.is_last) {
                self.dedicated.remove(&owner);
            }
            let has_timed_out =
                self.timeouts.borrow().get(&request.to).is_some_and(|at| at.elapsed() < TIMEOUT_PROOF_MAX);
            // A relay must not miss a change of what it asks for.
            let is_droppable = || request.reply_handle.is_some() || request.options.relay.is_none();
            if has_timed_out && is_droppable() && request.dedicated.is_none() && is_shard_down(engine, request.to) {
                // The connection keeps trying, without clients that wait for it.
                if let Some(answer) = &request.reply_handle {
                    answer.complete(PeerResult::Reply(SHARD_DOWN.to_vec()));
                }
                continue;
            }
            if request.reply_handle.is_none() && connection.queued_bytes.get() > MESSAGES_BYTES_MAX && is_droppable() {
                continue;
            }
            connection.enqueue(request);
        }
    }

    /// Opens those of these shared connections that are not open.
    pub fn keep_open(&mut self, kept: Vec<(Id, PeerConnectionOptions)>, worker: usize, engine: &Arc<Engine>) {
        for key in kept {
            self.shared_connection(key, worker, engine);
        }
    }

    fn shared_connection(
        &mut self,
        key: (Id, PeerConnectionOptions),
        worker: usize,
        engine: &Arc<Engine>,
    ) -> Rc<PeerConnection> {
        if let Some(connection) = self.shared.get(&key).filter(|connection| !connection.is_closed.get()) {
            return connection.clone();
        }
        // Each client with tracking has its own options, which never return.
        if self.shared.len() > 2 * self.shared_kept {
            self.shared.retain(|_, connection| !connection.is_closed.get());
            self.shared_kept = self.shared.len();
        }
        let connection = self.open(key.clone(), false, worker, engine);
        self.shared.insert(key, connection.clone());
        connection
    }

    /// Finds or opens the connection for a request. Returns `None` if the request depends on the state of a
    /// connection that is closed.
    fn connection_for(
        &mut self,
        request: &OutgoingRequest,
        worker: usize,
        engine: &Arc<Engine>,
    ) -> Option<Rc<PeerConnection>> {
        let key = (request.to, request.options.clone());
        let Some(owner) = request.dedicated else { return Some(self.shared_connection(key, worker, engine)) };
        let mut known = self.dedicated.get(&owner).filter(|connection| !connection.is_closed.get()).cloned();
        if request.reply_handle.is_some()
            && let Some(former) = known.take_if(|connection| connection.to != request.to)
        {
            // The node has refused a `WATCH`, since its keys have moved.
            self.dedicated.remove(&owner);
            former.enqueue(OutgoingRequest::unwatch(former.to, owner));
        }
        if known.is_some() || request.must_exist {
            return known;
        }
        let mut idle = self.idle.borrow_mut();
        idle.retain(|connection| !connection.is_closed.get());
        let at = idle.iter().position(|connection| connection.to == key.0 && connection.options == key.1);
        let connection = at.map(|at| idle.swap_remove(at));
        drop(idle);
        let connection = connection.unwrap_or_else(|| self.open(key, true, worker, engine));
        self.dedicated.insert(owner, connection.clone());
        Some(connection)
    }

    /// Creates a connection that accepts requests at once, and spawns its task.
    fn open(
        &self,
        (to, options): (Id, PeerConnectionOptions),
        is_dedicated: bool,
        worker: usize,
        engine: &Arc<Engine>,
    ) -> Rc<PeerConnection> {
        let timeouts = self.timeouts.clone();
        let (queue, queued_bytes, wakeup, is_closed) = Default::default();
        let connection =
            Rc::new(PeerConnection { to, options, is_dedicated, queue, queued_bytes, wakeup, timeouts, is_closed });
        tracing::debug!(%to, worker, is_dedicated, "opening a connection to another node");
        tokio::task::spawn_local(run(connection.clone(), self.idle.clone(), engine.clone()));
        connection
    }
}

impl PeerConnection {
    /// Whether this is the shared connection for a request.
    fn is_shared_by(&self, request: &OutgoingRequest) -> bool {
        !self.is_dedicated && request.dedicated.is_none() && self.to == request.to && self.options == request.options
    }

    /// Queues a request.
    fn enqueue(&self, request: OutgoingRequest) {
        self.queued_bytes.set(self.queued_bytes.get() + request.request.len());
        let mut queue = self.queue.borrow_mut();
        if queue.is_empty() {
            self.wakeup.notify_one();
        }
        queue.push_back(request);
    }

    /// Puts a request before all others. Only the connection's own task does that.
    fn enqueue_first(&self, request: OutgoingRequest) {
        self.queued_bytes.set(self.queued_bytes.get() + request.request.len());
        self.queue.borrow_mut().push_front(request);
    }

    /// Notes that a request has not run, and will be sent again. On a shared connection, its client may have more.
    fn note_refusal(&self, answer: &ReplyHandle) {
        if !self.is_dedicated {
            answer.stop_later_requests();
        }
    }

    /// Keeps the connection for the next client that needs a dedicated one.
    fn keep_idle(self: &Rc<PeerConnection>, idle: &IdleConnections) {
        let mut idle = idle.borrow_mut();
        if idle.len() < IDLE_MAX || self.options.relay.is_some() {
            idle.push(self.clone());
        }
    }
}

/// Whether requests for a node that this worker cannot reach should fail at once.
fn is_shard_down(engine: &Engine, primary: Id) -> bool {
    let view = engine.cluster.view();
    Availability::of(&engine.cluster, &view).is_down_for_long(primary, engine.clock.now_ms())
}

/// Runs a connection until it breaks or is no longer needed.
async fn run(connection: Rc<PeerConnection>, idle: IdleConnections, engine: Arc<Engine>) {
    let opened = RequestPipeline::open(&connection, &engine).await;
    let is_down = opened.is_err() && is_shard_down(&engine, connection.to);
    let was_open = opened.is_ok();
    let why = match opened {
        Ok(mut pipeline) => {
            if let Some(relay) = connection.options.relay {
                for request in relaying::open(&engine, relay, connection.to).into_iter().rev() {
                    connection.enqueue_first(OutgoingRequest::without_reply(connection.to, request));
                }
            }
            connection.timeouts.borrow_mut().remove(&connection.to);
            let why = pipeline.run(&connection, &idle, &engine).await;
            pipeline.fail_pending(&connection);
            why
        }
        Err(why) => why,
    };
    connection.is_closed.set(true);
    if let Some(relay) = connection.options.relay {
        relaying::close(&engine, relay, connection.to, was_open);
    }
    if matches!(why, PeerConnectionError::Link(LinkError::Silent) | PeerConnectionError::Silent(_)) {
        let mut timeouts = connection.timeouts.borrow_mut();
        timeouts.retain(|_, at| at.elapsed() < TIMEOUT_PROOF_MAX);
        timeouts.insert(connection.to, Instant::now());
    }
    if matches!(why, PeerConnectionError::Malformed(_) | PeerConnectionError::UnexpectedReply) {
        tracing::warn!(to = %connection.to, "closed a connection to another node: {why}");
    } else {
        tracing::debug!(to = %connection.to, "closed a connection to another node: {why}");
    }
    let error = format!("-CLUSTERDOWN The node that serves the key is unreachable: {why}\r\n");
    for request in connection.queue.borrow_mut().drain(..) {
        if let Some(answer) = &request.reply_handle {
            let error = error.clone().into_bytes();
            connection.note_refusal(answer);
            answer.complete(if is_down { PeerResult::Reply(error) } else { PeerResult::NotRun(error) });
        }
    }
}
