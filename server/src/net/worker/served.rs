//! Serves connections with their sockets.

use super::{ConnectionHandoff, Worker};
use crate::net::connection::{Connection, NextAction, PreparedRequests, ReplyWait, WorkerScratch};
use crate::net::round::{READ_BYTES, ReadBuffers, SLOT_BYTES};
use crate::net::transport::Transport;
use larder_engine::barrier::BarrierPass;
use larder_engine::clients::{Client, unauthenticated};
use larder_engine::replication::DiskWait;
use larder_operations::{client_eviction, transactions};
use larder_pipeline::maintenance;
use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Sleep;

mod rounds;
mod while_blocked;

use rounds::RoundPart;
pub use rounds::{ConnectionRound, rounds};
pub use while_blocked::register_blocked_handler;

/// When the node stops, a connection ends after this time without input. Requests that the peer had already
/// sent arrive within it.
const STOP_QUIET: Duration = Duration::from_millis(20);

/// When the node stops, a peer that keeps sending is disconnected after this time.
const STOP_READ_MAX: Duration = Duration::from_secs(2);

/// The size of the first read of a request that probably has a long word.
const LONG_HEAD_BYTES: usize = 4096;

/// Slices per vectored write, for output with long strings.
const SLICES_MAX: usize = 16;

/// Serves a connection until it ends. The worker lists the connection as soon as this is called.
pub fn serve(handoff: ConnectionHandoff, worker: Rc<Worker>) -> impl Future<Output = ()> {
    let served = open(handoff, &worker);
    async move {
        if let Some((served, client)) = served {
            serve_open(served, client, worker).await;
        }
    }
}

fn open(handoff: ConnectionHandoff, worker: &Rc<Worker>) -> Option<(Rc<RefCell<ServedConnection>>, Arc<Client>)> {
    let ConnectionHandoff { stream, mut connection } = handoff;
    let Ok(stream) = Transport::attach(stream) else {
        maintenance::disconnect(&worker.engine, connection.session);
        return None;
    };
    let client = connection.session.client.clone();
    connection.session.worker = worker.number;
    let served = Rc::new(RefCell::new(ServedConnection {
        stream,
        connection,
        worker: worker.clone(),
        prepared: None,
        io_request: None,
        received: 0..0,
        round_part: None,
        has_peer_closed: false,
        reply_wait: None,
        reads_alone: false,
        expects_long: false,
        wait_timer: None,
        soft_limit_timer: None,
        held_reply_timer: None,
        stop: None,
        is_unpublished: false,
        joins_round: false,
        waker: None,
        busy_window: 0,
        moves_to: None,
    }));
    worker.connections.borrow_mut().insert(client.id, Rc::downgrade(&served));
    Some((served, client))
}

async fn serve_open(served: Rc<RefCell<ServedConnection>>, client: Arc<Client>, worker: Rc<Worker>) {
    poll_fn(|cx| {
        let turn = catch_panic(&served, |served| (served.poll(cx), std::mem::take(&mut served.joins_round)));
        let (over, joins_round) = turn.unwrap_or((Poll::Ready(()), false));
        if joins_round {
            worker.round.borrow_mut().join(&served);
        }
        over
    })
    .await;
    worker.connections.borrow_mut().remove(&client.id);
    // Rounds only hold weak references, so this is the last strong one.
    if let Some(ServedConnection { stream, mut connection, worker, moves_to, has_peer_closed, .. }) =
        Rc::into_inner(served).map(RefCell::into_inner)
    {
        if let Some(other) = moves_to {
            return hand_over(stream, connection, &worker, &other);
        }
        if connection.next_action() == NextAction::HandOver && !client.is_killed() {
            return hand_over(stream, connection, &worker, &worker.channels.feed);
        }
        transactions::stop_remote_watch(&mut connection.session);
        connection.session.release_remote_leases(&worker.engine);
        connection.session.leave_pubsub(&worker.engine);
        if let Some(forwarding) = &mut connection.session.forwarding {
            worker.peer_connections.borrow_mut().send(forwarding.take_outgoing(), worker.number, &worker.engine);
        }
        maintenance::disconnect(&worker.engine, connection.session);
        // This ends the stream before unread input causes a reset. There is none if the peer has closed it.
        if !has_peer_closed || !stream.is_plain() {
            let _ = stream.shut_down();
        }
    }
}

/// Passes a connection to another worker, or to the thread that sends the replication stream.
fn hand_over(stream: Transport, connection: Connection, worker: &Worker, to: &UnboundedSender<ConnectionHandoff>) {
    match stream.detach() {
        Ok(stream) => {
            if let Err(refused) = to.send(ConnectionHandoff { stream, connection }) {
                maintenance::disconnect(&worker.engine, refused.0.connection.session);
            }
        }
        Err(_) => maintenance::disconnect(&worker.engine, connection.session),
    }
}

pub struct ServedConnection {
    stream: Transport,
    connection: Connection,
    worker: Rc<Worker>,
    /// What the next round does for it, if it takes part.
    round_part: Option<RoundPart>,
    /// Whether a read has found the connection closed or broken.
    has_peer_closed: bool,
    /// Begins when it is ready for input and none comes. A reply ends it, and so does input unless the client is waiting.
    reply_wait: Option<ReplyWait>,
    /// Whether it has to read by itself. That is so after a large read, or if the round could not read
    /// anything.
    reads_alone: bool,
    /// In a round: the index of its operation in the I/O batch.
    io_request: Option<usize>,
    /// In a round: the position of its unprocessed bytes in the shared read buffer.
    received: Range<usize>,
    /// In a round: its parsed requests, if they have the common form.
    prepared: Option<PreparedRequests>,
    /// Whether its last request had a long word. The next one is then likely to have one, too.
    expects_long: bool,
    /// When to run a waiting request again.
    wait_timer: Option<Pin<Box<Sleep>>>,
    /// When the soft output limit has been exceeded for too long. Only set while the output is above that
    /// limit.
    soft_limit_timer: Option<Pin<Box<Sleep>>>,
    /// When a held reply times out.
    held_reply_timer: Option<Pin<Box<Sleep>>>,
    /// Whether requests have run since the connection's state was last published.
    is_unpublished: bool,
    /// Whether the connection has to be added to the next round.
    joins_round: bool,
    /// Wakes this connection's task. The client's registry entry has a copy.
    waker: Option<Waker>,
    /// Set once the node is stopping.
    stop: Option<Box<StopDeadline>>,
    /// The last time window in which it had requests.
    busy_window: u32,
    /// The worker that takes over the connection.
    moves_to: Option<UnboundedSender<ConnectionHandoff>>,
}

/// When to stop reading, because the node is stopping.
struct StopDeadline {
    quiet: Pin<Box<Sleep>>,
    last: Instant,
}

/// The result of a read.
enum ReadOutcome {
    /// There may be more to read.
    Some,
    /// The next round will read.
    Due,
    /// The buffer is full, so there is probably more.
    Full,
    /// The peer has closed the connection, or the connection is broken.
    End,
}

impl ServedConnection {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.waker.is_none() {
            // A connection is one task, so its waker does not change.
            self.connection.session.client.set_waker(cx.waker());
            self.waker = Some(cx.waker().clone());
        }
        let over = self.advance(cx);
        self.connection.publish_output(&self.worker.engine);
        over
    }

    /// Reads, runs and writes until nothing more is possible, or other connections have to get a turn. Ready
    /// when the connection has ended.
    fn advance(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let client = self.connection.session.client.clone();
        let mut has_run = false;
        loop {
            if client.is_killed() {
                return Poll::Ready(());
            }
            let had_output = !self.connection.output().is_empty();
            if let Some(pushed) = client.take_inbox() {
                self.connection.push(pushed);
            }
            let has_held_replies = self.connection.has_held_replies() && self.poll_release(cx);
            if !had_output && !has_held_replies && self.leave_send_to_round(cx) {
                return Poll::Pending;
            }
            let sent = self.poll_send(cx);
            let is_socket_full = sent.is_pending();
            let sent_all = match sent {
                _ if self.exceeds_held_limit() && !self.connection.session.is_forwarder() => return Poll::Ready(()),
                Poll::Ready(Ok(())) => !has_held_replies,
                Poll::Ready(Err(_)) if self.is_between_steps() => false,
                Poll::Ready(Err(_)) => return Poll::Ready(()),
                Poll::Pending if !self.connection.session.is_forwarder() && self.exceeds_output_limit(cx) => {
                    return Poll::Ready(());
                }
                Poll::Pending => false,
            };
            // Publishing after the replies are sent shows no pending output for a peer that reads its replies.
            if std::mem::take(&mut self.is_unpublished) {
                self.connection.publish(self.worker.engine.clock.now_ms());
            }
            let is_backed_up = is_socket_full || has_held_replies && self.exceeds_held_limit();
            if is_backed_up && self.connection.session.is_forwarder() && !self.worker.engine.is_stopping() {
                // No limit bounds these replies in sum. Unlike a client, a node reads while it still has requests
                // to send, so its requests can wait for that.
                return Poll::Pending;
            }
            if has_run && matches!(self.connection.next_action(), NextAction::Run | NextAction::Read) {
                // A peer with many requests must not delay others.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            match self.connection.next_action() {
                NextAction::Close | NextAction::HandOver if sent_all => return Poll::Ready(()),
                NextAction::Close | NextAction::HandOver => return Poll::Pending,
                NextAction::Run => {
                    self.run();
                    has_run = true;
                }
                NextAction::Read if sent_all && self.should_move() => return Poll::Ready(()),
                NextAction::Wait { .. } if self.worker.engine.is_stopping() => return Poll::Ready(()),
                NextAction::Wait { until_ms, is_woken } if self.poll_wait(cx, until_ms, is_woken).is_ready() => {
                    self.run()
                }
                NextAction::Wait { .. } if self.is_between_steps() || self.has_enough_delayed_input() => {
                    return Poll::Pending;
                }
                // Reading continues while a request waits, to notice a disconnect. Further requests run after
                // the waiting one.
                NextAction::Wait { .. } | NextAction::Read => match self.poll_receive(cx) {
                    Poll::Ready(ReadOutcome::Some) => {}
                    Poll::Ready(ReadOutcome::Full) => has_run = true,
                    Poll::Ready(ReadOutcome::Due) => return self.poll_round(),
                    Poll::Ready(ReadOutcome::End) => {
                        if !self.end_input() {
                            let is_done = sent_all && self.connection.next_action() == NextAction::Read;
                            return if is_done { Poll::Ready(()) } else { Poll::Pending };
                        }
                    }
                    Poll::Pending => return self.poll_silence(cx, sent_all),
                },
            }
            if self.is_stop_time_over() {
                return Poll::Ready(());
            }
        }
    }

    /// Leaves the read to the next round.
    fn poll_round(&mut self) -> Poll<()> {
        if self.is_stop_time_over() {
            return Poll::Ready(());
        }
        // The task may wake for another reason before the round starts.
        self.joins_round = self.round_part.replace(RoundPart::ReadAndSend).is_none();
        Poll::Pending
    }

    /// Waits for input. Ready if the node is stopping and none comes.
    fn poll_silence(&mut self, cx: &mut Context<'_>, sent_all: bool) -> Poll<()> {
        self.note_silence(self.worker.engine.clock.now_ms());
        if sent_all && self.worker.engine.is_stopping() { self.poll_stop(cx) } else { Poll::Pending }
    }

    fn note_silence(&mut self, now_ms: u64) {
        self.reply_wait.get_or_insert(ReplyWait::new(now_ms)).note_silence(now_ms);
    }

    /// Passes the end of the input on. Returns whether that has ended a wait.
    fn end_input(&mut self) -> bool {
        let wait = if self.has_peer_closed { None } else { self.reply_wait };
        self.has_peer_closed = true;
        self.connection.end_input(&self.worker.engine, wait)
    }

    /// Whether a command has only yielded to other connections. It runs to its end even if the client has left, like a
    /// command that takes one step.
    fn is_between_steps(&self) -> bool {
        matches!(self.connection.next_action(), NextAction::Wait { is_woken: false, .. })
            && self.connection.session.pending.guard_scan().is_some()
    }

    /// Whether to leave further requests in the socket, so that a client cannot send faster than the node and its user's
    /// limits permit. Another node has to wait in the same way where a client would be closed for its input.
    fn has_enough_delayed_input(&self) -> bool {
        if self.connection.session.kind.is_relayed()
            && self.connection.input_len() > self.worker.engine.tuning.input_max()
        {
            return true;
        }
        let delayed = self.connection.session.quota.as_ref().and_then(|quota| quota.delayed_bytes());
        match delayed {
            Some(bytes) => self.connection.input_len() as u64 > bytes + READ_BYTES as u64,
            None => self.connection.has_backpressure(),
        }
    }

    /// Whether the connection moves to another worker now. That is only possible between two requests.
    #[inline]
    fn should_move(&mut self) -> bool {
        let board = &self.worker.channels.board;
        board.note_busy(self.worker.number, &mut self.busy_window);
        board.move_target(self.worker.number).is_some_and(|to| self.start_move(to))
    }

    #[cold]
    fn start_move(&mut self, to: usize) -> bool {
        let session = &self.connection.session;
        let has_relay = session.client.tracked.relay() != 0;
        if !self.connection.is_idle() || session.is_subscriber() || session.is_monitor() || has_relay {
            return false;
        }
        if session.stays_on_worker(self.worker.engine.clock.steady_ms()) {
            return false;
        }
        // The reference is dead once the node is stopping.
        self.moves_to = self.worker.channels.workers[to].upgrade();
        if self.moves_to.is_some() {
            self.worker.channels.board.note_moved(self.worker.number);
            self.worker.engine.clients.set_worker(&session.client, to);
        }
        self.moves_to.is_some()
    }

    /// Ready when the peer has been silent for long enough while the node is stopping.
    fn poll_stop(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let stop = self.stop.get_or_insert_with(|| {
            let quiet = Box::pin(tokio::time::sleep(STOP_QUIET));
            Box::new(StopDeadline { quiet, last: Instant::now() + STOP_READ_MAX })
        });
        stop.quiet.as_mut().poll(cx)
    }

    /// Restarts the silence timer, if the node is stopping.
    fn note_input(&mut self) {
        if let Some(stop) = &mut self.stop {
            stop.quiet.as_mut().reset((Instant::now() + STOP_QUIET).into());
        }
    }

    /// Whether the time for reading is over because the node is stopping.
    fn is_stop_time_over(&mut self) -> bool {
        self.note_input();
        self.stop.as_ref().is_some_and(|stop| Instant::now() > stop.last) && self.connection.output().is_empty()
    }

    /// Sends the output. Pending while the socket takes no more.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.connection.output().is_empty() {
            let stream = Pin::new(&mut self.stream);
            let sent = if self.connection.has_long_output() {
                let mut slices = [IoSlice::new(&[]); SLICES_MAX];
                let count = self.connection.slices(&mut slices);
                ready!(stream.poll_write_vectored(cx, &slices[..count]))?
            } else {
                ready!(stream.poll_write(cx, self.connection.output()))?
            };
            let worker = self.worker.clone();
            self.note_sent(sent, &worker);
            if !self.connection.output().is_empty() {
                // A client that reads a long reply slowly is not idle.
                self.connection.session.client.active_ms.store(self.worker.engine.clock.now_ms(), Relaxed);
            }
        }
        self.soft_limit_timer = None;
        Poll::Ready(Ok(()))
    }

    /// Releases held replies. Returns whether any are left. A timer then wakes the connection when the first
    /// one times out.
    fn poll_release(&mut self, cx: &mut Context<'_>) -> bool {
        let has_awaited_sync = matches!(self.connection.disk_wait(), DiskWait::Synced(_));
        loop {
            let worker = self.worker.clone();
            let until_ms = self.connection.release(&worker.engine);
            if has_awaited_sync || self.connection.disk_wait() != DiskWait::None {
                worker.disk_waits.notify_one();
            }
            self.send_forwarded();
            let Some(until_ms) = until_ms else {
                self.held_reply_timer = None;
                return false;
            };
            if until_ms == u64::MAX {
                // The reply wakes the connection when it arrives.
                self.held_reply_timer = None;
                return true;
            }
            let mut ends = Box::pin(tokio::time::sleep(self.worker.engine.clock.duration_until(until_ms)));
            let is_late = ends.as_mut().poll(cx).is_ready();
            self.held_reply_timer = Some(ends);
            if !is_late {
                return true;
            }
        }
    }

    /// Passes forwarded requests to the connections to other nodes.
    fn send_forwarded(&mut self) {
        let forwarding = self.connection.session.forwarding.as_mut().filter(|forwarding| forwarding.has_outgoing());
        if let Some(forwarding) = forwarding {
            self.worker.peer_connections.borrow_mut().send(
                forwarding.take_outgoing(),
                self.worker.number,
                &self.worker.engine,
            );
        }
    }

    /// Whether the held replies exceed the output limit.
    fn exceeds_held_limit(&self) -> bool {
        self.connection.has_held_replies()
            && self.connection.unsent_len() as u64 > self.worker.engine.tuning.normal_output().hard
    }

    fn note_sent(&mut self, bytes: usize, worker: &Worker) {
        self.reply_wait = None;
        let stats = worker.engine.stats.worker(worker.number);
        stats.output_bytes.add(bytes as u64);
        self.connection.session.client.sent_bytes.add(bytes as u64);
        stats.writes.add(1);
        if let Some(quota) = &self.connection.session.quota {
            quota.count_sent(bytes as u64, worker.engine.clock.steady_ms());
        }
        self.connection.sent(bytes, &mut worker.scratch.borrow_mut());
    }

    /// Whether unsent replies exceed `maxmemory-clients` or the hard output limit, or the soft limit for too long.
    fn exceeds_output_limit(&mut self, cx: &mut Context<'_>) -> bool {
        let waiting = self.connection.output_len() as u64;
        let tuning = &self.worker.engine.tuning;
        let session = &self.connection.session;
        if client_eviction::evict_if_too_large(&self.worker.engine, &session.client, waiting) {
            return true;
        }
        let limit = if session.awaits_login(&self.worker.engine) {
            unauthenticated::OUTPUT_MAX
        } else if session.is_monitor() || session.is_subscriber() {
            tuning.pubsub_output()
        } else {
            tuning.normal_output()
        };
        if waiting <= limit.soft {
            self.soft_limit_timer = None;
        }
        let is_over = waiting > limit.hard
            || waiting > limit.soft && {
                let soft = self.soft_limit_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit.soft_time)));
                soft.as_mut().poll(cx).is_ready()
            };
        if is_over {
            let client = &self.connection.session.client;
            tracing::warn!(client = client.id, address = %client.address, waiting, "closed: it does not read its replies");
            self.worker.engine.stats.killed_for_output.fetch_add(1, Relaxed);
        }
        is_over
    }

    /// Reads once and runs the requests, or leaves that to the next round.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<ReadOutcome> {
        if self.connection.is_idle() && !self.reads_alone {
            // A broken connection counts as readable. The read then returns the error.
            return self.stream.poll_read_ready(cx).map(|_| ReadOutcome::Due);
        }
        if self.connection.long_input().is_some() {
            return self.poll_receive_long(cx);
        }
        let worker = self.worker.clone();
        let mut read_buffers = worker.read_buffers.borrow_mut();
        let room = read_buffers.room();
        // If a long word is likely, this read only gets its header and first bytes. The rest is read directly
        // into its final buffer.
        let mut buffer = ReadBuf::new(if self.expects_long { &mut room[..LONG_HEAD_BYTES] } else { room });
        if ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer)).is_err() {
            return Poll::Ready(ReadOutcome::End);
        }
        let len = buffer.filled().len();
        drop(read_buffers);
        if len == 0 {
            return Poll::Ready(ReadOutcome::End);
        }
        if self.connection.is_idle() {
            // This was the start of a request, so its size says how to read next time.
            self.reads_alone = len >= if self.expects_long { LONG_HEAD_BYTES } else { SLOT_BYTES };
        }
        self.count_read(len);
        let mut pass = worker.engine.barrier.enter_or_defer(worker.number);
        self.receive(0..len, &worker.read_buffers.borrow(), &mut worker.scratch.borrow_mut(), &mut pass);
        drop(pass);
        self.expects_long = self.connection.long_input().is_some();
        self.send_forwarded();
        Poll::Ready(if len == READ_BYTES { ReadOutcome::Full } else { ReadOutcome::Some })
    }

    /// Reads more of a long word. Runs the request once it is complete.
    fn poll_receive_long(&mut self, cx: &mut Context<'_>) -> Poll<ReadOutcome> {
        let len = loop {
            let Some(input) = self.connection.long_input() else { return Poll::Ready(ReadOutcome::Some) };
            if ready!(self.stream.poll_read_ready(cx)).is_err() {
                return Poll::Ready(ReadOutcome::End);
            }
            match self.stream.try_read_buf(input) {
                Ok(0) => return Poll::Ready(ReadOutcome::End),
                Ok(len) => break len,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => return Poll::Ready(ReadOutcome::End),
            }
        };
        self.count_read(len);
        let worker = self.worker.clone();
        let mut pass = worker.engine.barrier.enter_for_clients(worker.number);
        self.connection.long_input_received(&worker.engine, &mut worker.scratch.borrow_mut(), &mut pass);
        drop(pass);
        self.send_forwarded();
        self.wait_timer = None;
        self.is_unpublished = true;
        Poll::Ready(if len >= READ_BYTES { ReadOutcome::Full } else { ReadOutcome::Some })
    }

    fn count_read(&mut self, bytes: usize) {
        if let Some(wait) = &mut self.reply_wait {
            wait.end_silence(self.worker.engine.clock.now_ms());
            if !self.connection.keeps_client_waiting() {
                self.reply_wait = None;
            }
        }
        let stats = self.worker.engine.stats.worker(self.worker.number);
        stats.input_bytes.add(bytes as u64);
        self.connection.session.client.received_bytes.add(bytes as u64);
        stats.reads.add(1);
    }

    /// Runs requests that were read.
    fn receive(
        &mut self,
        received: Range<usize>,
        read_buffers: &ReadBuffers,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
    ) {
        self.connection.receive(&read_buffers.all()[received], &self.worker.engine, scratch, pass);
        // The input may have ended a wait, and the next wait needs a new timer.
        self.wait_timer = None;
        self.is_unpublished = true;
    }

    fn run(&mut self) {
        let worker = self.worker.clone();
        let mut pass = worker.engine.barrier.enter_for_clients(worker.number);
        self.connection.run(&worker.engine, &mut worker.scratch.borrow_mut(), &mut pass);
        drop(pass);
        self.send_forwarded();
        self.is_unpublished = true;
    }

    /// Ready at the given time. If `is_woken` is set, also ready as soon as the awaited event has happened.
    fn poll_wait(&mut self, cx: &mut Context<'_>, until_ms: u64, is_woken: bool) -> Poll<()> {
        let now = self.worker.engine.clock.steady_ms();
        let session = &self.connection.session;
        let held_back = !is_woken
            // A wait that outlasts the pause is for something else, and the end of the pause would not wake it.
            || self.worker.engine.clients.paused().is_some_and(|pause| until_ms <= pause.until_ms)
                && session.joined_loads.as_ref().is_none_or(|joined| joined.awaited.is_none())
            || session.is_blocked(now)
            || session.awaits_acks(&self.worker.engine, now)
            || session.pending.feature().is_some_and(|wait| wait.is_pending(now))
            || session
                .pending
                .inflow()
                .is_some_and(|awaited| self.worker.engine.replication.inflow.is_pending(awaited))
            || session.awaits_forwarded();
        if now >= until_ms || !held_back {
            self.wait_timer = None;
            return Poll::Ready(());
        }
        if until_ms == u64::MAX {
            // An event will wake the connection, so it needs no timer.
            return Poll::Pending;
        }
        let sleep = self
            .wait_timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(self.worker.engine.clock.duration_until(until_ms))));
        ready!(sleep.as_mut().poll(cx));
        self.wait_timer = None;
        Poll::Ready(())
    }
}

/// Catches a panic, and closes only the connection that caused it.
fn catch_panic<R>(served: &RefCell<ServedConnection>, run: impl FnOnce(&mut ServedConnection) -> R) -> Option<R> {
    let mut served = served.borrow_mut();
    let result = catch_unwind(AssertUnwindSafe(|| run(&mut served))).ok();
    if result.is_none() {
        tracing::error!(
            client = served.connection.session.client.id,
            "closed: serving it caused a panic; please report this"
        );
        served.connection.session.client.kill();
    }
    result
}
