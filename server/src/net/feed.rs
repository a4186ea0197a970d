//! Sends the replication stream to replicas, after a snapshot for those that need a full resync.
//!
//! One thread serves all replicas. Each snapshot is produced by a thread of its own.

mod snapshot_queue;
mod spool;

use super::connection::{Connection, StreamClosed, WorkerScratch};
use super::transport::{SendQueue, Transport};
use super::worker::ConnectionHandoff;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::ids::random_id;
use larder_engine::replication::{
    AttachedReplica, ReplicaDropped, ReplicaHandshake, ReplicaInfo, ReplicaPhase, SyncRequest,
};
use larder_observe::spans;
use larder_operations::snapshot::{self, SnapshotContent};
use larder_operations::{failover, life};
use larder_pipeline::maintenance;
use larder_replication::buffer::WRITE_BYTES;
use larder_request::error_reply::ErrorReply;
use snapshot_queue::SnapshotQueue;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::ops::ControlFlow;
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{Receiver, UnboundedReceiver, channel};
use tokio::sync::watch;
use tokio::task::LocalSet;
use tracing::Instrument;
use tracing::field::Empty;

/// Chunks of a snapshot that may be queued for sending.
const CHUNKS_MAX: usize = 4;

/// Minimum time between two sends to a replica, unless it has readers, a client waits for an acknowledgement, or many
/// bytes are pending.
const SEND_PAUSE: Duration = Duration::from_millis(1);
const SEND_PAUSE_BYTES_MAX: u64 = 64 * 1024;

/// How often a replica in a cluster gets at least an empty line, which is not part of the stream.
///
/// A replica that receives nothing for some time reconnects. That is faster than waiting for TCP to retransmit
/// after a network failure.
const KEEPALIVE_EVERY: Duration = Duration::from_millis(250);

/// How often a replica gets an empty line while it waits for its snapshot.
const SNAPSHOT_KEEPALIVE_EVERY: Duration = Duration::from_secs(1);

/// How often to ask a full socket whether its replica takes anything. The system only wakes a writer after megabytes.
const QUEUE_CHECK_EVERY: Duration = Duration::from_millis(10);

/// How long a stopping node waits for replicas to take the rest of the stream, if less of `shutdown-timeout` is left.
const FINAL_SEND_MIN: Duration = Duration::from_secs(2);

/// Serves replicas until the node stops and no more can connect. `stream_grown` changes when there is more to
/// send.
pub fn run(
    runtime: Runtime,
    engine: Arc<Engine>,
    mut handoffs: UnboundedReceiver<ConnectionHandoff>,
    stream_grown: &watch::Receiver<u64>,
) {
    let tasks = LocalSet::new();
    let state = Rc::new(FeedState::default());
    runtime.block_on(tasks.run_until(async move {
        let mut serving = tokio::task::JoinSet::new();
        loop {
            tokio::select! {
                next = handoffs.recv() => match next {
                    Some(handoff) => { serving.spawn_local(serve(engine.clone(), handoff, stream_grown.clone(), state.clone())); }
                    None => break,
                },
                Some(_) = serving.join_next() => {}
            }
        }
        let end_of_writes = engine.replication.offset();
        life::end_stream(&engine);
        state.end_of_writes.set(Some(end_of_writes));
        // All workers have stopped, so the stream is complete. Connected replicas get the rest of it.
        engine.replication.wake_feed();
        let limit = engine.stop_time_left().max(FINAL_SEND_MIN);
        if tokio::time::timeout(limit, async { while serving.join_next().await.is_some() {} }).await.is_err() {
            for replica in engine.clients.all().iter().filter(|client| client.is_replica.load(Relaxed)) {
                replica.kill();
            }
            while serving.join_next().await.is_some() {}
        }
    }));
}

/// Why a replica was disconnected. The texts continue "a replica has disconnected: ".
#[derive(Debug, thiserror::Error)]
enum ReplicaError {
    #[error("this node closed the connection")]
    Killed,
    #[error("reading failed: {0}")]
    Read(io::Error),
    #[error("writing failed: {0}")]
    Write(io::Error),
    #[error("it has closed the connection")]
    Closed,
    #[error("{0}")]
    InvalidInput(StreamClosed),
    /// It accepted no data for this time.
    #[error("it has accepted no data for {0:?} (repl-timeout)")]
    Stalled(Duration),
    /// It sent nothing for this time.
    #[error("it has been silent for {0:?} (repl-timeout)")]
    Silent(Duration),
    #[error("its failover request was rejected: {0}")]
    FailoverRejected(ErrorReply),
    #[error("the snapshot could not be sent: {0}")]
    Snapshot(io::Error),
    #[error("the snapshot thread could not be started: {0}")]
    NoSnapshotThread(io::Error),
    #[error("the snapshot was empty")]
    EmptySnapshot,
    /// The backlog was too short for a slow replica.
    #[error("the backlog no longer has the data that it needs")]
    BacklogExceeded,
}

/// State that the tasks of all replicas share.
#[derive(Default)]
struct FeedState {
    scratch: RefCell<WorkerScratch>,
    /// The offset after the last write, once the stream is complete.
    end_of_writes: Cell<Option<u64>>,
}

async fn serve(
    engine: Arc<Engine>,
    handoff: ConnectionHandoff,
    stream_grown: watch::Receiver<u64>,
    state: Rc<FeedState>,
) {
    let ConnectionHandoff { stream, mut connection } = handoff;
    let client = connection.session.client.clone();
    connection.session.worker = engine.feed_thread_index();
    let handshake = connection.session.link.handshake.take().map(|handshake| *handshake).unwrap_or_default();
    let request = connection.session.link.sync_request.take().map_or(SyncRequest::Full, |request| *request);
    let Ok(stream) = Transport::attach(stream) else { return maintenance::disconnect(&engine, connection.session) };
    let queue = SendQueue::of(&stream);
    let (read, write) = tokio::io::split(stream);
    let replica = ReplicaInfo {
        host: if handshake.host.is_empty() { client.address.host() } else { handshake.host.clone() },
        port: handshake.port,
        never_acks: handshake.wants_snapshot_only || request == SyncRequest::Full,
        node: handshake.node.map(|node| (node, handshake.memory)),
        client: client.clone(),
    };
    let mut sender = ReplicaSender {
        engine: &engine,
        client: &client,
        write,
        queue,
        stream_grown,
        timeout: engine.settings.repl_timeout(),
    };
    client.is_replica.store(true, Relaxed);
    let mut reader = ReplicaReader {
        engine: &engine,
        read,
        connection,
        state,
        buffer: vec![0; 16 * 1024],
        last_received: Instant::now(),
    };
    reader.connection.session.link.handshake = Some(Box::new(handshake.clone()));
    let ended = tokio::select! {
        ended = sender.serve(replica, &handshake, &request, &mut reader) => ended,
        () = killed(&client) => Err(ReplicaError::Killed),
    };
    if let Some(number) = reader.connection.session.link.handshake.as_ref().and_then(|handshake| handshake.number) {
        let end = reader.state.end_of_writes.get();
        if ended.is_err() && end.is_some_and(|end| engine.replication.awaits_ack(number, end)) {
            tracing::warn!(
                address = %client.address,
                "a replica may lack the last writes: it has not taken them in time (shutdown-timeout)"
            );
        }
        engine.replication.detach(number);
    }
    match ended {
        Ok(()) => tracing::info!(address = %client.address, "a replica has disconnected"),
        Err(why) => tracing::warn!(address = %client.address, "a replica has disconnected: {why}"),
    }
    maintenance::disconnect(&engine, reader.connection.session);
}

/// Returns once the client is killed.
async fn killed(client: &Client) {
    poll_fn(|cx| {
        client.set_waker(cx.waker());
        if client.is_killed() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Reads what a replica sends, which is mostly acknowledgements.
struct ReplicaReader<'a> {
    engine: &'a Arc<Engine>,
    read: ReadHalf<Transport>,
    connection: Connection,
    state: Rc<FeedState>,
    buffer: Vec<u8>,
    last_received: Instant,
}

impl ReplicaReader<'_> {
    /// Reads once, and runs the received commands. They get no reply.
    async fn receive(&mut self) -> Result<(), ReplicaError> {
        let read = self.read.read(&mut self.buffer).await.map_err(ReplicaError::Read)?;
        if read == 0 {
            return Err(ReplicaError::Closed);
        }
        self.last_received = Instant::now();
        let mut pass = self.engine.barrier.enter(self.engine.feed_thread_index());
        let scratch = &mut *self.state.scratch.borrow_mut();
        self.connection.receive(&self.buffer[..read], self.engine, scratch, &mut pass);
        let ran = self.connection.run_stream(self.engine, scratch, &mut pass, &mut |_| ControlFlow::Continue(()));
        ran.map_err(ReplicaError::InvalidInput)?;
        self.connection.session.client.active_ms.store(self.engine.clock.now_ms(), Relaxed);
        Ok(())
    }

    fn set_number(&mut self, number: u64) {
        self.connection.session.link.handshake.get_or_insert_default().number = Some(number);
    }
}

/// A snapshot that another thread is producing.
struct SnapshotTransfer {
    chunks: Receiver<Vec<u8>>,
    attached: Arc<Mutex<Option<AttachedReplica>>>,
    result: std::thread::JoinHandle<io::Result<()>>,
}

struct ReplicaSender<'a> {
    engine: &'a Arc<Engine>,
    client: &'a Arc<Client>,
    write: WriteHalf<Transport>,
    queue: SendQueue,
    stream_grown: watch::Receiver<u64>,
    timeout: Duration,
}

impl ReplicaSender<'_> {
    async fn serve(
        &mut self,
        replica: ReplicaInfo,
        handshake: &ReplicaHandshake,
        request: &SyncRequest,
        reader: &mut ReplicaReader<'_>,
    ) -> Result<(), ReplicaError> {
        let partial = match request {
            SyncRequest::Partial { id, next, requests_takeover } => {
                let offset = u64::try_from(next - 1).unwrap_or(u64::MAX);
                if *requests_takeover && let Err(error) = failover::take_over(self.engine, id, offset) {
                    self.send(format!("-{error}\r\n").as_bytes()).await?;
                    return Err(ReplicaError::FailoverRejected(error));
                }
                self.engine.replication.attach_partial(replica.clone(), id, offset)
            }
            SyncRequest::Full => None,
        };
        let number = match partial {
            Some(AttachedReplica { number, id, offset }) => {
                reader.set_number(number);
                tracing::info!(address = %self.client.address, offset, "partial resync of a replica");
                let answer = match handshake.supports_psync2 {
                    true => format!("+CONTINUE {id}{}\r\n", self.encoded_ancestry(&id, handshake)),
                    false => "+CONTINUE\r\n".to_owned(),
                };
                self.send(answer.as_bytes()).await?;
                number
            }
            None => {
                let span = tracing::info_span!(
                    "full resync send",
                    client.address = self.client.address.host(),
                    otel.status_description = Empty
                );
                let sent = self.full_resync(replica, handshake, request, reader).instrument(span.clone()).await;
                spans::record_result(&span, &sent);
                sent?
            }
        };
        if handshake.wants_snapshot_only {
            return Ok(());
        }
        self.send_stream(number, handshake.node.is_some() && self.engine.cluster.is_on(), reader).await
    }

    /// The ancestry of the history `id`, encoded for a replica, with a leading space. It is empty for Redis and
    /// Valkey, which reject unknown fields.
    fn encoded_ancestry(&self, id: &str, handshake: &ReplicaHandshake) -> String {
        let ancestry = self.engine.replication.ancestry(id).encode();
        if handshake.is_larder && !ancestry.is_empty() { format!(" {ancestry}") } else { String::new() }
    }

    fn count_sent(&self, bytes: usize) {
        self.engine.stats.worker(self.engine.feed_thread_index()).output_bytes.add(bytes as u64);
        self.engine.stats.replication_output.fetch_add(bytes as u64, Relaxed);
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), ReplicaError> {
        let sending = tokio::time::timeout(self.timeout, self.write.write_all(bytes)).await;
        let sent = sending.map_err(|_| ReplicaError::Stalled(self.timeout))?;
        self.count_sent(bytes.len());
        sent.map_err(ReplicaError::Write)
    }

    /// Sends a snapshot for a full resync. Returns the replica's number. The stream continues from the time of
    /// the snapshot.
    async fn full_resync(
        &mut self,
        replica: ReplicaInfo,
        handshake: &ReplicaHandshake,
        request: &SyncRequest,
        reader: &mut ReplicaReader<'_>,
    ) -> Result<u64, ReplicaError> {
        self.engine.replication.counts.full.fetch_add(1, Relaxed);
        tracing::info!(address = %self.client.address, "full resync of a replica");
        let eof_mark = random_id();
        let mut transfer = self.start_snapshot(replica, handshake, handshake.supports_eof)?;
        let mut number = None;
        let mut keepalive = tokio::time::interval(SNAPSHOT_KEEPALIVE_EVERY);
        let mut has_started = false;
        loop {
            let chunk = tokio::select! {
                chunk = transfer.chunks.recv() => chunk,
                // An empty line keeps the connection alive while another snapshot is being sent, or this one is
                // being written to a file. After the line with the length or the EOF mark, the replica treats
                // every byte as data.
                _ = keepalive.tick(), if !has_started => { self.send(b"\n").await?; continue; }
                result = reader.receive() => { result?; continue; }
            };
            let attached = transfer.attached.lock().expect("no holder of this lock panics").take();
            if let Some(AttachedReplica { number: new, id, offset }) = attached {
                number = Some(new);
                reader.set_number(new);
                if let SyncRequest::Partial { .. } = request {
                    let ancestry = self.encoded_ancestry(&id, handshake);
                    self.send(format!("+FULLRESYNC {id} {offset}{ancestry}\r\n").as_bytes()).await?;
                }
                if handshake.supports_eof {
                    self.send(format!("$EOF:{eof_mark}\r\n").as_bytes()).await?;
                }
            }
            match chunk {
                Some(chunk) => {
                    has_started = true;
                    let number = number.ok_or(ReplicaError::EmptySnapshot)?;
                    watch_write(self.engine, number, self.queue, self.send(&chunk)).await?;
                    self.engine.replication.note_replica_progress(number, Instant::now());
                }
                None => break,
            }
        }
        let result = transfer.result.join().unwrap_or_else(|_| Err(io::Error::other("the snapshot thread panicked")));
        result.map_err(ReplicaError::Snapshot)?;
        if handshake.supports_eof {
            self.send(eof_mark.as_bytes()).await?;
        }
        let number = number.ok_or(ReplicaError::EmptySnapshot)?;
        if handshake.supports_eof && !handshake.wants_snapshot_only {
            // On a slow link, the end of the snapshot stays in the socket for seconds.
            watch_write(self.engine, number, self.queue, self.await_first_ack(number, reader)).await?;
        }
        self.engine.replication.set_phase(number, ReplicaPhase::Online);
        Ok(number)
    }

    /// A replica that detects the end of the snapshot by an EOF mark must not get more bytes before it has
    /// found the mark.
    async fn await_first_ack(&mut self, number: u64, reader: &mut ReplicaReader<'_>) -> Result<(), ReplicaError> {
        reader.connection.session.link.has_acked = false;
        while !reader.connection.session.link.has_acked {
            let listening = tokio::time::timeout(self.timeout, reader.receive()).await;
            listening.map_err(|_| ReplicaError::Silent(self.timeout))??;
            // While Redis loads the snapshot, it sends an empty line each second.
            self.engine.replication.note_replica_progress(number, Instant::now());
        }
        Ok(())
    }

    /// Starts a thread that produces a snapshot. It waits while another snapshot is in progress.
    fn start_snapshot(
        &self,
        replica: ReplicaInfo,
        handshake: &ReplicaHandshake,
        is_streamed: bool,
    ) -> Result<SnapshotTransfer, ReplicaError> {
        let (sender, chunks) = channel(CHUNKS_MAX);
        let attached = Arc::new(Mutex::new(None));
        let (engine, attached_slot, version) = (self.engine.clone(), attached.clone(), handshake.rdb_version());
        let content = if handshake.wants_functions_only { SnapshotContent::Functions } else { SnapshotContent::All };
        let produce = move || {
            let mut queue = SnapshotQueue::new(&engine, &sender, is_streamed)?;
            loop {
                let mut at_start = || {
                    *attached_slot.lock().expect("no holder of this lock panics") =
                        Some(engine.replication.attach_for_full_resync(&engine.store, replica.clone()));
                };
                match snapshot::send(&engine, version, content, &mut at_start, &mut |bytes| queue.push(bytes)) {
                    Err(error) if error.kind() == io::ErrorKind::ResourceBusy && !sender.is_closed() => {
                        std::thread::sleep(Duration::from_millis(20));
                    }
                    Err(error) => return Err(error),
                    Ok(()) => break,
                }
            }
            queue.finish()
        };
        let spawned = std::thread::Builder::new().name("larder-sync".into()).spawn(produce);
        let result = spawned.map_err(ReplicaError::NoSnapshotThread)?;
        Ok(SnapshotTransfer { chunks, attached, result })
    }

    /// Sends the stream until the replica disconnects or is dropped.
    async fn send_stream(
        &mut self,
        number: u64,
        is_in_cluster: bool,
        reader: &mut ReplicaReader<'_>,
    ) -> Result<(), ReplicaError> {
        let mut tick = tokio::time::interval(if is_in_cluster { KEEPALIVE_EVERY } else { Duration::from_secs(1) });
        reader.last_received = Instant::now();
        loop {
            self.stream_grown.borrow_and_update();
            let sent = self.send_pending(number).await?;
            let has_readers = self.engine.replication.note_sent(number);
            if let Some(end) = reader.state.end_of_writes.get().filter(|_| sent == 0) {
                return self.finish(number, end, reader).await;
            }
            if sent > 0 {
                let is_behind =
                    sent >= WRITE_BYTES || self.engine.replication.unsent_bytes(number) >= SEND_PAUSE_BYTES_MAX;
                tokio::select! {
                    () = pause_between_sends(is_behind || has_readers) => {}
                    _ = self.stream_grown.changed() => {}
                    result = reader.receive() => result?,
                }
                continue;
            }
            tokio::select! {
                _ = self.stream_grown.changed() => {}
                result = reader.receive() => result?,
                _ = tick.tick() => {
                    if reader.last_received.elapsed() > self.timeout {
                        return Err(ReplicaError::Silent(self.timeout));
                    }
                    // The stream has been sent up to the end of a command, so an empty line is safe here.
                    if is_in_cluster {
                        watch_write(self.engine, number, self.queue, self.send(b"\n")).await?;
                    }
                }
            }
        }
    }

    /// Waits until the replica has read the whole stream, which makes it close the connection. If this side closed first, the
    /// replica's next acknowledgement would reset the connection, and discard what is still under way.
    async fn finish(&mut self, number: u64, end: u64, reader: &mut ReplicaReader<'_>) -> Result<(), ReplicaError> {
        if self.engine.replication.awaits_ack(number, end) {
            self.write.shutdown().await.map_err(ReplicaError::Write)?;
            while matches!(reader.read.read(&mut reader.buffer).await, Ok(1..)) {}
        }
        Ok(())
    }

    /// Sends the next part of the stream. Returns its length. If that is 0, `stream_grown` changes when there is more.
    async fn send_pending(&mut self, number: u64) -> Result<usize, ReplicaError> {
        let chunks = self.engine.replication.next_chunks(number, WRITE_BYTES, true);
        let chunks = chunks.map_err(|ReplicaDropped| ReplicaError::BacklogExceeded)?;
        let mut slices: Vec<IoSlice<'_>> = chunks.iter().map(|chunk| IoSlice::new(chunk.bytes())).collect();
        let mut unsent = &mut slices[..];
        let mut total = 0;
        while !unsent.is_empty() {
            let write = watch_write(self.engine, number, self.queue, self.write.write_vectored(unsent));
            let sending = tokio::time::timeout(self.timeout, write).await;
            let sent = sending.map_err(|_| ReplicaError::Stalled(self.timeout))?.map_err(ReplicaError::Write)?;
            if sent == 0 {
                return Err(ReplicaError::Closed);
            }
            self.count_sent(sent);
            IoSlice::advance_slices(&mut unsent, sent);
            total += sent;
        }
        Ok(total)
    }
}

/// Runs a write to a replica's socket. If it has to wait, the replies to clients stop waiting for that replica, and
/// whatever the replica takes meanwhile shows that it is alive.
async fn watch_write<T>(engine: &Engine, number: u64, queue: SendQueue, write: impl Future<Output = T>) -> T {
    let mut write = pin!(write);
    if let Poll::Ready(written) = poll_fn(|cx| Poll::Ready(write.as_mut().poll(cx))).await {
        return written;
    }
    engine.replication.note_socket_full(number);
    let mut queued = queue.bytes();
    loop {
        let written = tokio::time::timeout(QUEUE_CHECK_EVERY, write.as_mut()).await;
        if written.is_ok() || std::mem::replace(&mut queued, queue.bytes()) != queued {
            engine.replication.note_replica_progress(number, Instant::now());
        }
        if let Ok(written) = written {
            return written;
        }
    }
}

/// Waits so that the next writes are sent together. If they are urgent, only other tasks get a turn.
async fn pause_between_sends(is_urgent: bool) {
    if is_urgent {
        tokio::task::yield_now().await;
    } else {
        tokio::time::sleep(SEND_PAUSE).await;
    }
}
