//! The replica's side of replication: connects to the primary, and applies its stream. One thread does all of
//! it.

mod connecting;
mod inflow;
#[cfg(all(test, not(miri)))]
mod link_tests;
mod lost_writes;
mod retry_delay;

use super::connection::{Connection, StreamClosed, WorkerScratch};
use super::transport::Transport;
use connecting::{connect, connect_quickly, probe, tls_to_primary};
use larder_base::allocator::MemoryReclaimer;
use larder_commands::replication::NOT_PRIMARY;
use larder_config::AppendSync;
use larder_engine::Engine;
use larder_engine::cluster::Cluster;
use larder_engine::databases::MissingDatabase;
use larder_engine::replication::{Inflow, LinkState, ReadMisses, ReplicationGoal, Superseded};
use larder_engine::session::{Session, SessionKind};
use larder_link::Dialer;
use larder_observe::spans;
use larder_operations::full_resync::{SnapshotReceiveError, SnapshotReceiver};
use larder_operations::loading::SnapshotLoadError;
use larder_operations::{failover, room};
use larder_replication::command_encoding::push_command;
use larder_replication::handshake::{
    HandshakeAction, HandshakeError, HandshakeOptions, SnapshotFraming, SyncHandshake,
};
use larder_replication::history::Ancestry;
use larder_store::Defragmenter;
use retry_delay::{DELAY_IF_REACHABLE, RetryDelay};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tracing::Instrument;
use tracing::field::Empty;

/// Bytes per read.
const READ_BYTES: usize = 256 * 1024;

/// How often a replica that waits looks whether the settings have changed. Then it tries again at once.
const SETTINGS_CHECK_EVERY: Duration = Duration::from_secs(1);

/// In a cluster: after this many checks in a row without any received bytes, the replica tests whether the link is
/// broken. After the second number it closes the link anyway.
///
/// The primary sends something several times in that period. Counting checks instead of time lets a node that
/// was suspended first read what has arrived.
const SILENT_CHECKS_BEFORE_PROBE: u32 = 5;
const SILENT_CHECKS_MAX: u32 = 15;
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// Time limits in a cluster: for the replies of the handshake, and for the reply to PSYNC. The latter may have
/// to wait for another snapshot.
///
/// During the snapshot, `repl-timeout` applies.
const HANDSHAKE_MAX: Duration = Duration::from_secs(3);
const PSYNC_MAX: Duration = Duration::from_secs(5);

/// How often to check whether the cluster has removed the node from the in-sync set.
const RENOUNCE_CHECK_EVERY: Duration = Duration::from_millis(5);

/// How often the node acknowledges its offset. In a cluster, it also does so at each check if the offset has changed.
const ACK_EVERY: Duration = Duration::from_secs(1);

/// How often to look whether the append-only file is synced, while a client of the primary waits for that.
const SYNC_CHECK_EVERY: Duration = Duration::from_millis(1);

/// Time for a round of defragmentation, if one is due: after each read of the stream, and at each periodic check. This
/// thread allocates the values of a replica, so only it can move them.
const DEFRAGMENT_AFTER_READ: Duration = Duration::from_micros(100);
const DEFRAGMENT_AT_CHECK: Duration = Duration::from_millis(10);

type RunningProbe<'a> = Pin<Box<dyn Future<Output = FollowError> + 'a>>;

/// Why the link to the primary is down. The texts continue a sentence that starts with the primary.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The node has been given another primary meanwhile.
    #[error("is no longer the configured primary")]
    Superseded,
    #[error("cannot be reached: {0}")]
    Unreachable(io::Error),
    #[error("does not answer")]
    NoAnswer,
    #[error("{}", .0.0)]
    Handshake(HandshakeError),
    /// The other node is not a primary yet, or no longer.
    #[error("{}", .0.0)]
    NotPrimary(HandshakeError),
    #[error("cannot be read: {0}")]
    Read(io::Error),
    #[error("cannot be written to: {0}")]
    Write(io::Error),
    #[error("has closed the connection")]
    Closed,
    /// The link is silent, although the primary answers on a new connection.
    #[error("answers only on a new connection")]
    Broken,
    #[error("has been silent for {time:?}{}", if *.is_configured { " (repl-timeout)" } else { "" })]
    Silent {
        time: Duration,
        /// Whether the limit is the setting `repl-timeout`.
        is_configured: bool,
    },
    /// The snapshot could not be received or loaded.
    #[error("{0}")]
    Snapshot(SnapshotReceiveError),
    #[error("{0}")]
    InvalidStream(StreamClosed),
    /// The next command of the stream names a database that the node does not have.
    #[error("uses {0}")]
    NoDatabase(MissingDatabase),
    /// A client closed the link with `CLIENT KILL`.
    #[error("was disconnected by CLIENT KILL")]
    Killed,
}

impl FollowError {
    /// The value of `databases` with which the link would not have ended.
    fn needed_databases(&self) -> Option<u64> {
        match self {
            FollowError::NoDatabase(missing)
            | FollowError::Snapshot(SnapshotReceiveError::Rejected(SnapshotLoadError::NoDatabase(missing))) => {
                Some(missing.needed())
            }
            _ => None,
        }
    }
}

impl From<Superseded> for FollowError {
    fn from(_: Superseded) -> FollowError {
        FollowError::Superseded
    }
}

/// Follows the configured primary until the node stops. `upstream_changed` changes when the primary may be a
/// different one.
pub fn run(runtime: Runtime, engine: &Arc<Engine>, upstream_changed: watch::Receiver<u64>) {
    runtime.block_on(follow(engine, upstream_changed));
}

async fn follow(engine: &Arc<Engine>, mut upstream_changed: watch::Receiver<u64>) {
    let (mut last_error, mut retry_delay) = (String::new(), RetryDelay::default());
    loop {
        // The wake-up is cleared first, or that of a stop could be lost.
        upstream_changed.borrow_and_update();
        if engine.is_stopping() {
            return;
        }
        let failover_timeout = failover::step(engine);
        let goal = engine.replication.goal();
        let Some((host, port)) = goal.upstream.clone().filter(|_| !engine.loading.is_on() && !engine.life.is_sealed())
        else {
            // The snapshot that is being loaded says where to continue in the stream.
            let delay = if goal.upstream.is_some() { Duration::from_millis(20) } else { failover_timeout };
            tokio::select! {
                _ = upstream_changed.changed() => {}
                () = tokio::time::sleep(delay) => {}
            }
            continue;
        };
        let mut receiver = None;
        let ended = tokio::select! {
            ended = run_link(engine, &goal, (&host, port), &mut receiver) => Some(ended),
            () = changed(engine, &mut upstream_changed, goal.generation) => None,
        };
        if let Some(receiver) = receiver.take() {
            receiver.abort(engine);
        }
        let Some(Err(why)) = ended else { continue };
        engine.replication.set_needed_databases(goal.generation, why.needed_databases());
        if engine.replication.upstream().is_some_and(|upstream| upstream.link == LinkState::Connected) {
            retry_delay.note_healthy();
        }
        // This fails if the upstream has changed. The link state is then not this link's to set.
        let _ = engine.replication.set_link(goal.generation, LinkState::Connect);
        let mut retry = retry_delay.after(&why, goal.generation, engine.cluster.is_on());
        if engine.cluster.awaits_successor(engine.clock.steady_ms()) {
            // Clients are held until an attempt succeeds.
            retry = retry.min(DELAY_IF_REACHABLE);
        }
        // A newly promoted primary accepts replicas as soon as it has its lease, so this is no problem worth a
        // warning.
        let text = why.to_string();
        if text != last_error && !matches!(why, FollowError::NotPrimary(_)) {
            let later = if retry_delay.grows() { ", then less and less often" } else { "" };
            tracing::warn!(%host, port, "the link to the primary is down: it {text}. Retrying in {retry:?}{later}");
            last_error = text;
        }
        tokio::select! {
            () = changed(engine, &mut upstream_changed, goal.generation) => {}
            () = settings_changed(engine) => {}
            () = tokio::time::sleep(retry) => {}
        }
    }
}

/// Returns when a setting has changed, which may let the node load what it could not load before.
async fn settings_changed(engine: &Engine) {
    let before = engine.settings.generation();
    while engine.settings.generation() == before {
        tokio::time::sleep(SETTINGS_CHECK_EVERY).await;
    }
}

/// Returns when the node gets another upstream, or stops.
async fn changed(engine: &Engine, upstream_changed: &mut watch::Receiver<u64>, generation: u64) {
    while !engine.is_stopping() && !engine.life.is_sealed() && engine.replication.goal().generation == generation {
        if upstream_changed.changed().await.is_err() {
            return;
        }
    }
}

/// Runs a link to the primary until it breaks. Never returns `Ok`.
async fn run_link(
    engine: &Arc<Engine>,
    goal: &ReplicationGoal,
    (host, port): (&str, u16),
    receiver: &mut Option<SnapshotReceiver>,
) -> Result<(), FollowError> {
    let timeout = engine.settings.repl_timeout();
    engine.replication.set_link(goal.generation, LinkState::Connecting)?;
    let is_in_cluster = engine.cluster.is_on();
    let stream = match is_in_cluster {
        true => connect_quickly(Dialer::for_cluster(engine), (host, port)).await?,
        false => connect(&Dialer::new(engine, tls_to_primary(engine)?), (host, port), timeout).await?,
    };
    let options = handshake_options(engine, goal);
    let announced_epoch = options.node.as_ref().map(|(_, data_epoch)| *data_epoch);
    let buffer = vec![0; READ_BYTES];
    let mut link = PrimaryLink {
        engine,
        primary: (host, port),
        stream,
        has_announced_readers: false,
        buffer,
        timeout,
        is_in_cluster,
        announced_epoch,
    };
    let mut handshake = SyncHandshake::new(options);
    let next = link.handshake(&mut handshake).await;
    if goal.requests_takeover {
        match &next {
            Ok(_) => failover::finish(engine, goal.generation),
            Err(_) => failover::handle_failed_request(
                engine,
                goal.generation,
                handshake.has_sent_psync(),
                handshake.psync_error(),
            ),
        }
    }
    let next = next?;
    engine.cluster.note_primary_serves();
    engine.replication.follows_valkey.store(handshake.is_valkey(), Relaxed);
    let (db, rest) = match next {
        HandshakeAction::FullResync { id, offset, ancestry, snapshot } => {
            let span = tracing::info_span!(
                "full resync receive",
                server.address = host,
                server.port = i64::from(port),
                otel.status_description = Empty
            );
            span.in_scope(|| tracing::info!(%host, port, offset, "full resync with the primary"));
            let resync = link.full_resync(goal, (id, offset, ancestry), snapshot, handshake.take_rest(), receiver);
            let rest = resync.instrument(span.clone()).await;
            spans::record_result(&span, &rest);
            let (rest, keys) = (rest?, engine.store.totals().keys.iter().sum::<usize>());
            span.in_scope(|| tracing::info!(%host, port, keys, "full resync complete"));
            (engine.replication.selected(), rest)
        }
        HandshakeAction::Continue { id, ancestry } => {
            engine.replication.continue_stream(goal.generation, id, ancestry)?;
            tracing::info!(%host, port, "partial resync with the primary");
            (goal.db, handshake.take_rest())
        }
        HandshakeAction::Send(_) | HandshakeAction::Read => unreachable!("a handshake ends with neither"),
    };
    engine.replication.set_link(goal.generation, LinkState::Connected)?;
    link.run_stream(StreamApplier::new(engine, goal.generation, db, link_addresses(&link.stream)), rest).await
}

/// What this node tells its primary.
pub fn handshake_options(engine: &Engine, goal: &ReplicationGoal) -> HandshakeOptions {
    let config = engine.settings.config();
    let announced_port = config.replica_announce_port;
    HandshakeOptions {
        user: config.masteruser,
        password: config.masterauth,
        listening_port: match announced_port {
            // As in Redis: the port at which others replicate from this node.
            0 if (config.tls_replication || engine.cluster.is_on() && config.tls_cluster) && config.tls_port > 0 => {
                config.tls_port
            }
            0 => engine.ports.announced(),
            port => port,
        },
        announced_ip: config.replica_announce_ip,
        position: goal.position.clone(),
        requests_failover: goal.requests_takeover,
        node: engine.cluster.replica_identity(),
        proof: engine.cluster.proof_for_primary(),
    }
}

/// Waits for the end of a probe. Returns `None` at once if there is none.
async fn outcome_of(probe: &mut Option<RunningProbe<'_>>) -> Option<FollowError> {
    Some(probe.as_mut()?.await)
}

fn link_addresses(stream: &Transport) -> (SocketAddr, SocketAddr) {
    let none = SocketAddr::from(([0, 0, 0, 0], 0));
    (stream.peer_addr().unwrap_or(none), stream.local_addr().unwrap_or(none))
}

/// While this exists, the node asks the cluster to remove it from the in-sync set.
struct RenounceGuard<'a>(&'a Cluster);

impl RenounceGuard<'_> {
    fn begin(cluster: &Cluster) -> RenounceGuard<'_> {
        cluster.set_renouncing(true);
        RenounceGuard(cluster)
    }
}

impl Drop for RenounceGuard<'_> {
    fn drop(&mut self) {
        self.0.set_renouncing(false);
    }
}

struct PrimaryLink<'a> {
    engine: &'a Arc<Engine>,
    primary: (&'a str, u16),
    stream: Transport,
    /// Whether the last acknowledgement has said that clients read from this node.
    has_announced_readers: bool,
    buffer: Vec<u8>,
    /// The setting `repl-timeout`.
    timeout: Duration,
    is_in_cluster: bool,
    /// The data epoch of this node as the primary knows it.
    announced_epoch: Option<u64>,
}

impl PrimaryLink<'_> {
    /// Reads some bytes, within a time limit.
    async fn read(&mut self, within: Duration) -> Result<usize, FollowError> {
        let reading = tokio::time::timeout(within, self.stream.read(&mut self.buffer)).await;
        let read = reading.map_err(|_| self.silent_for(within))?;
        match read.map_err(FollowError::Read)? {
            0 => Err(FollowError::Closed),
            read => {
                self.engine.stats.replication_input.fetch_add(read as u64, Relaxed);
                Ok(read)
            }
        }
    }

    fn silent_for(&self, time: Duration) -> FollowError {
        FollowError::Silent { time, is_configured: time == self.timeout }
    }

    async fn handshake(&mut self, handshake: &mut SyncHandshake) -> Result<HandshakeAction, FollowError> {
        loop {
            let next = handshake.advance().map_err(|error| match handshake.psync_error() {
                Some(NOT_PRIMARY) => FollowError::NotPrimary(error),
                _ => FollowError::Handshake(error),
            });
            match next? {
                HandshakeAction::Send(bytes) => self.stream.write_all(&bytes).await.map_err(FollowError::Write)?,
                HandshakeAction::Read => {
                    let within = match (self.is_in_cluster, handshake.has_sent_psync()) {
                        (false, _) => self.timeout,
                        (true, false) => HANDSHAKE_MAX.min(self.timeout),
                        (true, true) => PSYNC_MAX.min(self.timeout),
                    };
                    let read = self.read(within).await?;
                    handshake.feed(&self.buffer[..read]);
                }
                next => return Ok(next),
            }
        }
    }

    /// Waits until the cluster has removed the node from the in-sync set, because its data is about to be
    /// discarded.
    async fn renounce(&mut self, generation: u64) -> Result<(), FollowError> {
        let cluster = &self.engine.cluster;
        let _renouncing = RenounceGuard::begin(cluster);
        while cluster.view().is_promotable() {
            if !self.engine.replication.is_current(generation) {
                return Err(FollowError::Superseded);
            }
            tokio::time::sleep(RENOUNCE_CHECK_EVERY).await;
            let _ = self.stream.try_write(b"\n");
        }
        self.announce_data_epoch().await
    }

    /// Tells the primary this node's data epoch if it has changed. The primary ignores acknowledgements from another
    /// epoch than that of the topology, and a request to discard the data may take effect long after the resync.
    async fn announce_data_epoch(&mut self) -> Result<(), FollowError> {
        let current = self.engine.cluster.replica_identity().map(|(_, data_epoch)| data_epoch);
        let Some(data_epoch) = current.filter(|_| current != self.announced_epoch) else { return Ok(()) };
        self.announced_epoch = current;
        self.send(&["REPLCONF", "memory", data_epoch.to_string().as_str()]).await
    }

    /// Replaces the node's data by the primary's snapshot, whose first bytes are `first`. Returns the bytes that followed it.
    async fn full_resync(
        &mut self,
        goal: &ReplicationGoal,
        (id, offset, ancestry): (String, u64, Ancestry),
        framing: SnapshotFraming,
        first: Vec<u8>,
        receiver: &mut Option<SnapshotReceiver>,
    ) -> Result<Vec<u8>, FollowError> {
        let engine = self.engine;
        let shared = goal.position.as_ref().and_then(|(own, _)| ancestry.shared_until(own));
        let report_lost = || {
            if let Some(shared) = shared {
                lost_writes::report_lost_writes(engine, goal.generation, shared);
            }
        };
        if !SnapshotReceiver::keeps_old_data(engine) {
            self.renounce(goal.generation).await?;
            report_lost();
        }
        let started = SnapshotReceiver::start(engine, goal.generation, (id, offset, ancestry), framing);
        let snapshot = receiver.insert(started.map_err(FollowError::Snapshot)?);
        self.receive_all(&first, snapshot).await?;
        self.renounce(goal.generation).await?;
        report_lost();
        let rest = snapshot.finish(engine, &mut || _ = self.stream.try_write(b"\n")).map_err(FollowError::Snapshot)?;
        *receiver = None;
        Ok(rest)
    }

    /// Receives the whole snapshot. Afterwards it only has to replace the current data.
    async fn receive_all(&mut self, first: &[u8], receiver: &mut SnapshotReceiver) -> Result<(), FollowError> {
        let mut is_whole = !first.is_empty() && receiver.feed(self.engine, first).map_err(FollowError::Snapshot)?;
        let mut last_keepalive = Instant::now();
        while !is_whole {
            let read = self.read(self.timeout).await?;
            is_whole = receiver.feed(self.engine, &self.buffer[..read]).map_err(FollowError::Snapshot)?;
            if last_keepalive.elapsed() > ACK_EVERY {
                // This keeps the connection alive. If the socket's buffer is full, it is not needed.
                let _ = self.stream.try_write(b"\n");
                last_keepalive = Instant::now();
            }
        }
        Ok(())
    }

    /// Applies the stream, and acknowledges offsets to the primary.
    async fn run_stream(&mut self, mut applier: StreamApplier, rest: Vec<u8>) -> Result<(), FollowError> {
        let misses = &self.engine.replication.read_misses;
        // Those from before this link are too old to report.
        misses.take();
        // The first acknowledgement. A primary that has sent a snapshot waits for it before it sends the
        // stream.
        let mut offset = applier.apply(&rest)?;
        self.acknowledge(offset).await?;
        let mut failover_timeout = tokio::time::interval(if self.is_in_cluster { CHECK_EVERY } else { ACK_EVERY });
        failover_timeout.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut last_received, mut silent_checks, mut acknowledged) = (Instant::now(), 0, Instant::now());
        self.engine.replication.forget_dropped_slot();
        let mut checked_offset = offset;
        let mut probing: Option<RunningProbe<'_>> = None;
        let mut freed = MemoryReclaimer::default();
        let mut defragmenter = Defragmenter::default();
        // From the offset that the primary knows to be synced, to the one that a `WAITAOF` waits for.
        let mut awaited_sync = 0..0;
        let mut sync_check = tokio::time::interval(SYNC_CHECK_EVERY);
        sync_check.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (inflow, clock) = (&self.engine.replication.inflow, &self.engine.clock);
        let reader = inflow::InflowReader::new(inflow, &self.stream);
        loop {
            tokio::select! {
                read = reader.read(&mut self.stream, &mut self.buffer) => match read.map_err(FollowError::Read)? {
                    0 => return Err(FollowError::Closed),
                    read => {
                        (last_received, silent_checks) = (Instant::now(), 0);
                        probing = None;
                        self.engine.stats.replication_input.fetch_add(read as u64, Relaxed);
                        offset = applier.apply(&self.buffer[..read])?;
                        reader.note_applied();
                        if applier.take_ack_request() {
                            self.acknowledge(offset).await?;
                        }
                        if applier.take_sync_request() && self.engine.replication.hasten_sync() {
                            awaited_sync.end = offset;
                        }
                        room::make_after_inflow(self.engine);
                        defragmenter.run_for(&self.engine.store, DEFRAGMENT_AFTER_READ);
                    }
                },
                _ = sync_check.tick(), if !awaited_sync.is_empty() => {
                    let syncs = self.engine.settings.appendfsync() != AppendSync::No;
                    let synced = self.engine.replication.aof_synced_offset().filter(|_| syncs).unwrap_or(offset);
                    if std::mem::replace(&mut awaited_sync.start, synced) < synced {
                        self.acknowledge(offset).await?;
                    }
                }
                () = poll_fn(|context| misses.poll_unsent(context)) => self.acknowledge(offset).await?,
                () = poll_fn(|context| inflow.poll_readers(context, clock.steady_ms())), if !self.has_announced_readers => {
                    self.acknowledge(offset).await?;
                }
                Some(error) = outcome_of(&mut probing) => return Err(error),
                _ = failover_timeout.tick() => {
                    if last_received.elapsed() > self.timeout {
                        return Err(self.silent_for(self.timeout));
                    }
                    silent_checks += 1;
                    if self.is_in_cluster && silent_checks > SILENT_CHECKS_MAX {
                        return Err(self.silent_for(CHECK_EVERY * SILENT_CHECKS_MAX));
                    }
                    if self.is_in_cluster && silent_checks == SILENT_CHECKS_BEFORE_PROBE {
                        probing = Some(Box::pin(probe(Dialer::for_cluster(self.engine), self.primary)));
                    }
                    self.announce_data_epoch().await?;
                    defragmenter.run_for(&self.engine.store, DEFRAGMENT_AT_CHECK);
                    freed.purge_if_due(self.engine.store.used_bytes());
                    let has_advanced = std::mem::replace(&mut checked_offset, offset) != offset;
                    if self.is_in_cluster && has_advanced || acknowledged.elapsed() + CHECK_EVERY / 2 > ACK_EVERY {
                        self.acknowledge(offset).await?;
                        acknowledged = Instant::now();
                    }
                }
            }
        }
    }

    async fn acknowledge(&mut self, offset: u64) -> Result<(), FollowError> {
        let offset = offset.to_string();
        let synced = self.engine.replication.aof_synced_offset().map(|synced| synced.to_string());
        let misses = self.engine.replication.read_misses.take();
        let mut words: Vec<&[u8]> = vec![b"REPLCONF", b"ACK", offset.as_bytes()];
        words.extend(synced.iter().flat_map(|synced| [&b"FACK"[..], synced.as_bytes()]));
        self.has_announced_readers = self.engine.replication.inflow.has_readers(self.engine.clock.steady_ms());
        if self.has_announced_readers {
            words.extend([Inflow::READERS, b"1"]);
        }
        words.extend(misses.iter().flat_map(|miss| [ReadMisses::OPTION, miss.as_slice()]));
        // Misses can fill the socket of a primary that hangs.
        let sent = tokio::time::timeout(self.timeout, self.send(&words)).await;
        sent.map_err(|_| self.silent_for(self.timeout))?
    }

    async fn send(&mut self, words: &[impl AsRef<[u8]>]) -> Result<(), FollowError> {
        let mut out = Vec::new();
        push_command(&mut out, words.iter().map(|word| word.as_ref()));
        self.stream.write_all(&out).await.map_err(FollowError::Write)
    }
}

/// Applies the commands of a replication stream, and relays them to the node's own replicas.
pub struct StreamApplier {
    engine: Arc<Engine>,
    generation: u64,
    connection: Connection,
    scratch: WorkerScratch,
    /// Received bytes that have not been relayed, because their commands have not run.
    pending: Vec<u8>,
    /// The number of relayed bytes.
    relayed: u64,
    /// Whether the primary sends empty lines as keepalives, which are not part of the stream.
    skips_empty_lines: bool,
}

impl StreamApplier {
    /// Applies the stream of the upstream with this generation. `db` is the selected database.
    pub fn new(
        engine: &Arc<Engine>,
        generation: u64,
        db: usize,
        (peer, local): (SocketAddr, SocketAddr),
    ) -> StreamApplier {
        let thread = engine.follow_thread_index();
        let mut session = Session::internal(engine, SessionKind::Primary, thread, Some((peer, local)));
        session.client.is_primary.store(true, Relaxed);
        engine.clients.add(session.client.clone());
        session.select(db);
        let (connection, scratch) = (Connection::new(session), WorkerScratch::default());
        let skips_empty_lines = engine.cluster.is_on();
        let engine = engine.clone();
        StreamApplier { engine, generation, connection, scratch, pending: Vec::new(), relayed: 0, skips_empty_lines }
    }

    /// Runs the complete commands, and relays them. Returns the offset up to which the node has the stream.
    ///
    /// # Errors
    ///
    /// Why the link has to be closed.
    pub fn apply(&mut self, bytes: &[u8]) -> Result<u64, FollowError> {
        let StreamApplier { engine, generation, connection, scratch, pending, relayed, skips_empty_lines } = self;
        let engine = &**engine;
        let mut pass = engine.barrier.enter(engine.follow_thread_index());
        // A change of the upstream needs the barrier. So it has happened before this check, or it waits, or it
        // interrupts a command that leaves the gate.
        if !engine.replication.is_current(*generation) || engine.life.is_sealed() {
            return Err(FollowError::Superseded);
        }
        if connection.session.client.is_killed() {
            return Err(FollowError::Killed);
        }
        pending.extend_from_slice(bytes);
        connection.receive(bytes, engine, scratch, &mut pass);
        let mut offset = Err(Superseded);
        // An open transaction is relayed and counted as a whole.
        let ran = connection.run_stream(engine, scratch, &mut pass, &mut |connection| {
            let applied = connection.applied();
            let before = std::mem::replace(relayed, applied);
            let mut done = (applied - before) as usize;
            let empty_lines =
                connection.empty_lines().iter().filter(|blank| *skips_empty_lines && blank.start >= before);
            for blank in empty_lines.rev().filter(|blank| blank.end <= applied) {
                done -= pending.drain((blank.start - before) as usize..(blank.end - before) as usize).len();
            }
            let db = connection.session.db;
            offset = engine.replication.relay(*generation, &pending[..done], db);
            pending.drain(..done);
            if offset.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        if let Some(missing) = connection.missing_database.take() {
            drop(pass);
            engine.replication.wake_feed_if_needed();
            return Err(FollowError::NoDatabase(*missing));
        }
        ran.map_err(FollowError::InvalidStream)?;
        let offset = offset?;
        connection.clear_empty_lines();
        drop(pass);
        engine.replication.wake_feed_if_needed();
        connection.session.client.active_ms.store(engine.clock.now_ms(), Relaxed);
        Ok(offset)
    }

    /// Whether the primary has requested an acknowledgement. Resets the request.
    pub(crate) fn take_ack_request(&mut self) -> bool {
        std::mem::take(&mut self.connection.session.link.ack_requested)
    }

    /// The same for a sync of the append-only file.
    fn take_sync_request(&mut self) -> bool {
        std::mem::take(&mut self.connection.session.link.synced_ack_requested)
    }
}

impl Drop for StreamApplier {
    fn drop(&mut self) {
        self.engine.clients.remove(self.connection.session.client.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_engine::replication::ReplicaInfo;
    use larder_operations::roles;
    use larder_pipeline::testing::TestClient;
    use larder_replication::command_encoding::push_command;
    use std::collections::HashMap;
    use std::sync::atomic::Ordering::Relaxed;
    use std::sync::atomic::{AtomicBool, AtomicUsize};

    /// Exclusive commands leave the gate for a moment. A thread that takes the barrier then must see the state
    /// that matches the stream's offset.
    #[test]
    fn state_under_the_barrier_matches_the_stream_offset() {
        let test = TestClient::new();
        let engine = &test.node;
        engine.barrier.run_exclusive(|| roles::set_upstream(engine, Some(("primary".to_owned(), 1))));
        let generation = engine.replication.goal().generation;
        let (mut stream, mut pieces, mut sums) = (Vec::new(), Vec::new(), HashMap::from([(0, 0)]));
        let mut sum = 0;
        for number in 0..6_000u64 {
            let words: &[&[u8]] = match number % 3 {
                0 => &[b"SWAPDB", b"0", b"0"],
                _ => &[b"INCR", b"n"],
            };
            sum += u64::from(words.len() == 2);
            push_command(&mut stream, words.iter().copied());
            sums.insert(stream.len() as u64, sum);
            if number % 20 == 19 {
                pieces.push(stream.len());
            }
        }
        let (is_over, silent_checks) = (AtomicBool::new(false), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            let looking = scope.spawn(|| {
                while !is_over.load(Relaxed) {
                    let moment = engine.store.context(engine.clock.now_ms());
                    let key = engine.store.key(b"n");
                    let (offset, pending) = engine.barrier.run_exclusive(|| {
                        let keys = engine.store.lock_one(key.place.stripe(), 0, moment);
                        let mut text = b"0".to_vec();
                        keys.entry(key).into_iter().for_each(|entry| entry.value().append_to(&mut text));
                        let pending = String::from_utf8(text).expect("INCR counts").parse().expect("INCR counts");
                        (engine.replication.offset(), pending)
                    });
                    assert_eq!(sums.get(&offset), Some(&pending), "at offset {offset}");
                    silent_checks.fetch_add(1, Relaxed);
                }
            });
            let address = SocketAddr::from(([127, 0, 0, 1], 1));
            let mut applier = StreamApplier::new(engine, generation, 0, (address, address));
            let mut from = 0;
            for (number, to) in pieces.into_iter().enumerate() {
                applier.apply(&stream[from..to]).expect("it is followed");
                from = to;
                // Waits regularly for the other thread, so that the test also works on a busy machine.
                while number % 30 == 0 && silent_checks.load(Relaxed) <= number / 30 && !looking.is_finished() {
                    std::thread::yield_now();
                }
            }
            is_over.store(true, Relaxed);
            looking.join().expect("nothing else was found");
        });
        assert_eq!(engine.replication.offset(), stream.len() as u64);
    }

    #[test]
    fn the_stream_stops_before_a_command_with_a_missing_database() {
        let encoded = |lines: &[&str]| {
            let mut out = Vec::new();
            for line in lines {
                push_command(&mut out, line.split(' ').map(str::as_bytes).collect::<Vec<_>>().into_iter());
            }
            out
        };
        // The second command has keys that look like the option.
        let before = encoded(&["SET k 1", "COPY DB 20"]);
        let cases: [&[&str]; 5] = [
            &["SELECT 20"],
            &["MOVE k 20"],
            &["COPY k l DB 20"],
            &["SWAPDB 20 0"],
            &["MULTI", "SET k 2", "SELECT 20", "SET k 3", "EXEC"],
        ];
        for lines in cases {
            let mut test = TestClient::new();
            let engine = test.node.clone();
            engine.barrier.run_exclusive(|| roles::set_upstream(&engine, Some(("primary".to_owned(), 1))));
            let address = SocketAddr::from(([127, 0, 0, 1], 1));
            let mut applier = StreamApplier::new(&engine, engine.replication.goal().generation, 0, (address, address));
            let stream = [before.clone(), encoded(lines), encoded(&["SET k 4"])].concat();
            let error = applier.apply(&stream).expect_err("there are 16 databases");
            assert_eq!(error.needed_databases(), Some(21), "{lines:?}");
            assert_eq!(engine.replication.offset(), before.len() as u64, "{lines:?}");
            test.session.kind = SessionKind::Primary;
            test.check("GET k", "$1 1");
        }
    }

    /// An idle primary sends empty lines. They may appear between any two commands.
    #[test]
    fn empty_lines_are_no_part_of_the_stream() {
        let mut test = TestClient::in_empty_cluster();
        let engine = test.node.clone();
        engine.barrier.run_exclusive(|| roles::set_upstream(&engine, Some(("primary".to_owned(), 1))));
        let (generation, id) = (engine.replication.goal().generation, "a".repeat(40));
        engine
            .replication
            .start_stream_at(generation, (id.clone(), 0, Ancestry::default()), 0)
            .expect("it is followed");
        let client = test.connect().session.client.clone();
        let replica_info = ReplicaInfo { client, host: "h".into(), port: 1, never_acks: true, node: None };
        let number =
            engine.replication.attach_partial(replica_info, &id, 0).expect("it begins where the stream does").number;
        let (mut stream, mut sent) = (Vec::new(), Vec::new());
        for step in 0..100u64 {
            let from = stream.len();
            if step % 5 == 0 {
                push_command(&mut stream, [&b"MULTI"[..]].into_iter());
            }
            push_command(&mut stream, [&b"INCR"[..], b"n"].into_iter());
            if step % 5 == 0 {
                push_command(&mut stream, [&b"EXEC"[..]].into_iter());
            }
            sent.extend_from_slice(&stream[from..]);
            (0..step % 3).for_each(|_| sent.push(b'\n'));
        }
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let mut applier = StreamApplier::new(&engine, generation, 0, (address, address));
        let mut rest = &sent[..];
        for len in (1..=60).cycle() {
            let (now, later) = rest.split_at(len.min(rest.len()));
            applier.apply(now).expect("it is followed");
            rest = later;
            if rest.is_empty() {
                break;
            }
        }
        assert_eq!(engine.replication.offset(), stream.len() as u64);
        let mut passed_on = Vec::new();
        while let Some(part) = engine.replication.next_chunk(number, false).expect("it is not cut off") {
            passed_on.extend_from_slice(part.bytes());
        }
        assert_eq!(passed_on, stream);
        test.session.kind = SessionKind::Primary;
        test.check("GET n", "$3 100");
    }
}
