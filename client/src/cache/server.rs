//! The requests of a cache to its server or cluster. Each is for one key; concurrent ones are pipelined.

use super::breaker::{Breakers, is_outage};
use super::lease::LastStall;
use super::near::Source;
use super::removals::PendingRemovals;
use super::silence::SilenceDetector;
use super::sync_connections::SyncConnections;
use crate::client::{Client, check_reply, is_error_reply};
use crate::client_inner::{ClientInner, EncodedRequest};
use crate::command::Cmd;
use crate::error::Error;
use crate::io::{self, watch};
use crate::node::NodeConnections;
use crate::node_health::NodeHealth;
use crate::request_queue::Frames;
use crate::resp::{Bytes, Reply, decode};
use std::borrow::Cow;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

pub(super) struct CacheServer {
    pub(super) breakers: Breakers,
    pub(super) silence: SilenceDetector,
    pub(super) pending_removals: PendingRemovals,
    pub(super) sync_connections: SyncConnections,
    /// Where commands for all shards go. They may wait for one that is down, and would delay the replies behind them.
    broadcast_node: Mutex<Option<Arc<NodeConnections>>>,
    /// The keys that are being stored without a lease. Each channel closes with the reply.
    unleased_fills: Mutex<Vec<(Bytes, watch::Sender<()>)>>,
    pub(super) last_stall: LastStall,
}

/// The replies to some commands.
pub(super) struct Replies<const N: usize> {
    pub(super) replies: [Reply; N],
    /// The node that has sent them, unless the request was retried or redirected.
    pub(super) source: Option<Source>,
}

impl CacheServer {
    /// `reader` differs from `client` with a near cache, whose invalidations come over the connections that read the keys.
    pub(super) fn new(client: Client, reader: Client, timeout: Duration) -> Self {
        Self {
            silence: SilenceDetector::new(Arc::clone(&reader.inner), timeout),
            breakers: Breakers::new(reader.inner, timeout),
            pending_removals: PendingRemovals::default(),
            sync_connections: SyncConnections::new(client),
            broadcast_node: Mutex::default(),
            unleased_fills: Mutex::default(),
            last_stall: LastStall::default(),
        }
    }

    pub(super) fn client(&self) -> &Arc<ClientInner> {
        &self.breakers.client
    }

    /// Fails if the cache has to do without the server for this key.
    pub(super) fn check(&self, key: &[u8]) -> Result<(), Error> {
        self.breakers.outage(key).map_or_else(|| self.check_removals(key), |outage| Err(outage.cause))
    }

    pub(super) fn health(&self, key: &[u8]) -> Arc<NodeHealth> {
        self.breakers.route(Some(key)).health
    }

    /// Starts to store a loaded value without a lease. Later updates of its key wait for that, so that they win.
    pub(super) fn fill_unleased(
        self: &Arc<Self>,
        key: &Bytes,
        command: Cmd,
    ) -> impl Future<Output = Result<(), Error>> {
        let (sender, receiver) = watch::channel(());
        let mut fills = self.unleased_fills.lock().unwrap_or_else(PoisonError::into_inner);
        fills.retain(|(_, fill)| !fill.is_closed());
        fills.push((key.clone(), sender));
        let server = Arc::clone(self);
        let task = self.client().dialer.spawn(async move {
            let _until_the_reply = receiver;
            server.try_run([command]).await.map(drop)
        });
        async { task.await.unwrap_or(Err(Error::TimedOut { may_have_run: true })) }
    }

    /// Runs commands that the caller can do without: only while their node shows signs of life.
    pub(super) async fn try_run<const N: usize>(&self, commands: [Cmd; N]) -> Result<Replies<N>, Error> {
        commands[0].first_key().map_or(Ok(()), |key| self.check(key))?;
        self.run_until(commands, self.deadline(), false).await
    }

    /// Runs a command that nobody waits for, whatever the breaker says.
    pub(super) async fn run_in_background(&self, command: Cmd) -> Result<Reply, Error> {
        let [reply] = self.run_until([command], self.deadline(), true).await?.replies;
        Ok(reply)
    }

    /// The limit for a request that begins now, however lively its node is.
    fn deadline(&self) -> Instant {
        Instant::now() + self.client().dialer.options.timeout.max(self.breakers.timeout)
    }

    /// The client's timeout counts from the start of an outage, so updates outlast a short one and fail at once in a long one.
    pub(super) fn update_deadline(&self, command: &Cmd) -> Result<Instant, Error> {
        let timeout = self.client().dialer.options.timeout;
        let outage = self.breakers.route(command.first_key()).health.outage().clone();
        match outage {
            Some(outage) if outage.silent_since.elapsed() >= timeout => Err(outage.cause),
            Some(outage) => Ok(outage.silent_since + timeout),
            None => Ok(Instant::now() + timeout),
        }
    }

    /// Runs a command that has no fallback.
    pub(super) async fn update(&self, command: Cmd) -> Result<Reply, Error> {
        let fills: Vec<_> = {
            let fills = self.unleased_fills.lock().unwrap_or_else(PoisonError::into_inner);
            fills.iter().filter(|(key, _)| command.first_key() == Some(key)).cloned().collect()
        };
        for (_, fill) in fills {
            fill.closed().await;
        }
        let deadline = self.update_deadline(&command)?;
        loop {
            let attempt = async { Some(self.run_until([command.clone()], deadline, true).await) };
            // A silent primary would keep the request beyond its failover.
            let rerouted = async {
                self.breakers.wait_for_successor(command.first_key()).await;
                if command.is_read_only() { None } else { std::future::pending().await }
            };
            if let Some(replies) = io::race(attempt, rerouted).await {
                let [reply] = replies?.replies;
                return Ok(reply);
            }
        }
    }

    async fn run_until<const N: usize>(
        &self,
        commands: [Cmd; N],
        deadline: Instant,
        awaits_reconnect: bool,
    ) -> Result<Replies<N>, Error> {
        commands.iter().try_for_each(Cmd::check)?;
        let wire = match &commands[..] {
            [command] => Cow::Borrowed(command.wire()),
            _ => Cow::Owned(commands.each_ref().map(Cmd::wire).concat()),
        };
        let request = EncodedRequest { wire: &wire, replies: N as u32, ..EncodedRequest::of(&commands[0], deadline) };
        let key = commands[0].first_key();
        if key.is_none() && self.client().map().is_cluster() {
            return Ok(Replies { replies: Box::pin(self.broadcast(request)).await?, source: None });
        }
        let route = self.breakers.route(key);
        let sent_at = Instant::now();
        let mut source = Some(Source::of(Arc::clone(&route.health)));
        let silent = async {
            match key {
                Some(key) if !awaits_reconnect => Err(self.silence.wait(&route.node, key, sent_at).await),
                _ => std::future::pending().await,
            }
        };
        let frames = match io::race(self.client().attempt(&route.node, request), silent).await {
            Ok(Frames::Many(frames)) if !frames.iter().any(is_error_reply) => Ok(Frames::Many(frames)),
            Ok(Frames::One(frame)) if !is_error_reply(&frame) => Ok(Frames::One(frame)),
            Err(error @ Error::Unreachable { .. }) if !awaits_reconnect => Err(error),
            Ok(frames)
                if !awaits_reconnect && decode_all::<N>(frames.clone()).is_err_and(|error| is_outage(&error)) =>
            {
                Ok(frames)
            }
            first => {
                source = None;
                // A node that keeps asking for retries is not silent, and of no use either.
                let limit = if awaits_reconnect { deadline } else { Instant::now() + self.breakers.timeout };
                let request = EncodedRequest { deadline: deadline.min(limit), ..request };
                let given_up = async {
                    match key {
                        Some(key) if !awaits_reconnect => Err(self.breakers.wait_for_outage(key).await.cause),
                        _ => std::future::pending().await,
                    }
                };
                Box::pin(io::race(self.client().retry_and_redirect(request, first), given_up)).await
            }
        };
        let replies = frames.and_then(decode_all);
        if let (Err(error), Some(key)) = (&replies, key)
            && is_outage(error)
            && Arc::ptr_eq(&route.health, &self.health(key))
            && !self.is_only_slow(&route.node, error, deadline)
            // One lost connection is no outage.
            && (request.is_repeatable || !matches!(error, Error::Closed { may_have_run: true, .. }))
        {
            self.breakers.open(key, sent_at, error.clone());
        }
        Ok(Replies { replies: replies?, source })
    }

    /// Whether a request has used up the client's timeout while its node was still sending.
    fn is_only_slow(&self, node: &NodeConnections, error: &Error, deadline: Instant) -> bool {
        matches!(error, Error::TimedOut { .. })
            && Instant::now() >= deadline
            && node.queue().last_read_at().is_some_and(|read_at| read_at.elapsed() < self.breakers.timeout)
    }

    /// Sends a repeatable request to a node that is up, which passes it on to all shards.
    async fn broadcast<const N: usize>(&self, request: EncodedRequest<'_>) -> Result<[Reply; N], Error> {
        const RETRY_PAUSE: Duration = Duration::from_millis(100);
        loop {
            let address = self.breakers.route(None).node.address().clone();
            let node = {
                let mut node = self.broadcast_node.lock().unwrap_or_else(PoisonError::into_inner);
                node.take_if(|node| *node.address() != address);
                Arc::clone(node.get_or_insert_with(|| self.client().new_node(&address, None)))
            };
            match self.client().attempt(&node, request).await.and_then(decode_all) {
                Err(error) if may_pass(&error) && Instant::now() + RETRY_PAUSE < request.deadline => {}
                result => return result,
            }
            self.client().request_refresh();
            io::sleep_until(Instant::now() + RETRY_PAUSE).await;
        }
    }
}

/// Whether a request may succeed later.
pub(super) fn may_pass(error: &Error) -> bool {
    is_outage(error) || matches!(error.code(), Some("READONLY" | "TRYAGAIN"))
}

fn decode_all<const N: usize>(frames: Frames) -> Result<[Reply; N], Error> {
    let mut replies = [const { Reply::Null }; N];
    for (reply, frame) in replies.iter_mut().zip(frames.into_vec()) {
        *reply = decode(check_reply(frame)?)?;
    }
    Ok(replies)
}

pub(super) fn is_unknown_command(error: &Error) -> bool {
    matches!(error, Error::Refused(error_reply) if error_reply.as_bytes().starts_with(b"ERR unknown command"))
}

/// Runs futures concurrently, in batches that a server answers well within the timeout of each request.
pub(super) async fn join_in_batches<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    const BATCH_MAX: usize = 512;
    let mut outputs = Vec::with_capacity(futures.len());
    let mut futures = futures.into_iter();
    while futures.len() > 0 {
        let batch = futures.by_ref().take(BATCH_MAX).map(Box::pin).collect();
        outputs.extend(crate::pipeline::join_all(batch).await);
    }
    outputs
}
