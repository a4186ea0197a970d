//! The state that all clones of a client share: the cluster map, and the logic for redirections and retries.

use crate::cluster_map::ClusterMap;
use crate::command::{Cmd, cmd};
use crate::connection_events::ConnectionEventHub;
use crate::discovery::Discovery;
use crate::error::Error;
use crate::io::{self, Dialer, RawConnection, Task};
use crate::node::NodeConnections;
use crate::options::{Address, Options, Reads};
use crate::reply_verdict::{self, ReplyVerdict};
use crate::request_queue::{Frames, RequestQueue};
use crate::resp::Bytes;
use crate::slot::Slot;
use crate::trace;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

pub(crate) struct ClientInner {
    map: RwLock<ClusterMap<Arc<NodeConnections>>>,
    pub(crate) dialer: Dialer,
    pub(crate) events: Arc<ConnectionEventHub>,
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
    /// Finds the servers. A lazy client leaves that to its background task.
    pub(crate) async fn connect(options: Options) -> Result<Arc<Self>, Error> {
        let events = Arc::new(ConnectionEventHub::new(options.watch.clone()));
        let address = match options.servers.as_slice() {
            [only] if options.is_lazy && options.sentinel.is_none() => only.clone(),
            _ => Address::UNDISCOVERED,
        };
        let dialer = Dialer::new(options)?;
        let node = NodeConnections::new(address.clone(), dialer.clone(), Arc::clone(&events) as _);
        let map = ClusterMap::single(address, Arc::new(node));
        let inner = Arc::new(Self {
            map: RwLock::new(map),
            dialer,
            events,
            next_replica: AtomicUsize::new(0),
            refresh_task: OnceLock::new(),
        });
        let mut discovery = Discovery::new(&inner)?;
        if inner.dialer.options.is_lazy {
            inner.request_refresh();
        } else {
            discovery.refresh(&inner).await?;
        }
        let refresh_task = Task::start(discovery.run(Arc::downgrade(&inner), Arc::clone(&inner.events)));
        let _ = inner.refresh_task.set(refresh_task);
        Ok(inner)
    }

    /// Waits until a lazy client has found its servers, for callers that need the complete map.
    pub(crate) async fn wait_for_discovery(&self, deadline: Instant) -> Result<(), Error> {
        let is_final = |error: &Error| reply_verdict::classify_error(error, true) == ReplyVerdict::Deliver;
        let mut receiver = self.dialer.discovered.subscribe();
        let settled = receiver.wait_for(|outcome| match outcome {
            Some(Err(error)) => is_final(error),
            other => other.is_some(),
        });
        let _ = io::with_deadline(deadline, settled).await;
        let outcome = receiver.borrow().clone();
        outcome.unwrap_or(Err(Error::TimedOut { may_have_run: false })).map(drop)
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
        // The first retry is immediate: for all but the first command of a pipeline, the map is already refreshed.
        let mut backoff = Duration::ZERO;
        let mut redirections = 0;
        loop {
            let mut verdict = self.classify(&request, &outcome);
            if matches!(verdict, ReplyVerdict::Moved { .. } | ReplyVerdict::Ask { .. }) {
                redirections += 1;
                if redirections > REDIRECTIONS_MAX {
                    verdict = ReplyVerdict::Retry { refresh_map: true };
                }
            }
            let next = match verdict {
                ReplyVerdict::Deliver => {
                    if matches!(outcome, Err(Error::TimedOut { .. })) {
                        // A silent primary may have been replaced.
                        self.request_refresh();
                    }
                    return outcome;
                }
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
                    if !backoff.is_zero() {
                        io::sleep_until(until).await;
                    }
                    backoff = (backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
                    self.attempt(&self.primary(request.slot), request).await
                }
            };
            if matches!(next, Err(Error::TimedOut { may_have_run: false })) {
                self.request_refresh();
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

    /// The primary of a slot.
    pub(crate) fn primary(&self, slot: Option<Slot>) -> Arc<NodeConnections> {
        Arc::clone(primary_of(&self.map(), slot))
    }

    /// The node at an address. Adds a new node to the map, so that later requests reuse its connection.
    pub(crate) fn node(&self, address: &Address) -> Arc<NodeConnections> {
        self.node_with(address, None)
    }

    /// Like [`ClientInner::node`]. A new node starts with `connection`.
    pub(crate) fn node_with(&self, address: &Address, mut connection: Option<RawConnection>) -> Arc<NodeConnections> {
        let known = self.map().find(address).map(Arc::clone);
        known.unwrap_or_else(|| {
            Arc::clone(self.map_mut().add(address, |address| self.new_node(address, connection.take())))
        })
    }

    fn map_mut(&self) -> RwLockWriteGuard<'_, ClusterMap<Arc<NodeConnections>>> {
        self.map.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connections to a node that the map does not share.
    pub(crate) fn new_node(&self, address: &Address, connection: Option<RawConnection>) -> Arc<NodeConnections> {
        let events = Arc::clone(&self.events);
        Arc::new(match connection {
            Some(connection) => {
                NodeConnections::with_connection(connection, address.clone(), self.dialer.clone(), events)
            }
            None => NodeConnections::new(address.clone(), self.dialer.clone(), events),
        })
    }

    /// Requests a refresh of the map. Outside a cluster, it checks that the server is still the primary.
    pub(crate) fn request_refresh(&self) {
        self.events.refresh_needed.notify_one();
    }

    fn record_moved(&self, slot: Slot, to: &Address) {
        self.map_mut().record_moved(slot, to, |address| self.new_node(address, None));
        self.events.refresh_needed.notify_one();
    }

    pub(crate) fn install(&self, map: ClusterMap<Arc<NodeConnections>>) {
        trace::nodes(map.nodes().count());
        let old = std::mem::replace(&mut *self.map_mut(), map);
        // This closes the connections to nodes that have left, after their pending requests finish.
        drop(old);
    }
}

fn primary_of(map: &ClusterMap<Arc<NodeConnections>>, slot: Option<Slot>) -> &Arc<NodeConnections> {
    map.primary(slot)
        .expect("the map is never empty: `single` has a node, and a cluster without slots is not installed")
}
