//! The [rounds](crate::net::round) in which a worker serves connections together.

use super::{SLICES_MAX, ServedConnection, catch_panic};
use crate::net::connection::{Connection, WorkerScratch};
use crate::net::io_batch::IoBatch;
use crate::net::round::{MEMBERS_MAX, ReadBuffers, SLOT_BYTES};
use crate::net::worker::Worker;
use larder_base::ticks::Ticks;
use larder_engine::barrier::BarrierPass;
use larder_engine::replication::DiskWait;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

/// What a round does for a member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RoundPart {
    ReadAndSend,
    Send,
}

/// The connections that take part in the next round.
#[derive(Default)]
pub struct ConnectionRound {
    members: Vec<Weak<RefCell<ServedConnection>>>,
    waker: Option<Waker>,
}

/// Approximate maximum time for which members run before their replies are sent.
const ROUND_RUN_NANOS: u64 = 200_000;

impl ConnectionRound {
    /// Ready once there are members.
    fn poll_members(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.waker.get_or_insert_with(|| cx.waker().clone());
        if self.members.is_empty() { Poll::Pending } else { Poll::Ready(()) }
    }

    fn is_single_send(&self) -> bool {
        let [member] = &self.members[..] else { return false };
        member.upgrade().is_some_and(|served| served.borrow().round_part == Some(RoundPart::Send))
    }

    /// Adds a connection. The first one wakes the task of the rounds, which runs after all readable connections
    /// have joined.
    pub(super) fn join(&mut self, served: &Rc<RefCell<ServedConnection>>) {
        if self.members.is_empty()
            && let Some(waker) = &self.waker
        {
            waker.wake_by_ref();
        }
        self.members.push(Rc::downgrade(served));
    }
}

/// Runs the rounds of a worker: reads from all members, runs all requests, then sends all replies. So a client
/// with many connections is woken only once.
pub async fn rounds(worker: Rc<Worker>) {
    let mut members = Vec::new();
    loop {
        poll_fn(|cx| worker.round.borrow_mut().poll_members(cx)).await;
        if worker.round.borrow().is_single_send() {
            // Other threads wake many connections at once, but this task would run after each of them.
            tokio::task::yield_now().await;
        }
        std::mem::swap(&mut members, &mut worker.round.borrow_mut().members);
        for members in members.chunks(MEMBERS_MAX) {
            read_together(members, &worker);
            let mut served = 0;
            while served < members.len() {
                served += serve_together(&members[served..], &worker);
            }
            Connection::clear_prepared(&mut worker.scratch.borrow_mut());
        }
        members.clear();
    }
}

/// Reads from all members.
fn read_together(members: &[Weak<RefCell<ServedConnection>>], worker: &Worker) {
    let (read_buffers, scratch) = (&mut *worker.read_buffers.borrow_mut(), &mut *worker.scratch.borrow_mut());
    let io_batch = &mut *worker.io_batch.borrow_mut();
    for (served, slot) in members.iter().zip(read_buffers.slots()) {
        if let Some(served) = served.upgrade() {
            let io_batch = (members.len() > 1).then_some(&mut *io_batch);
            catch_panic(&served, |served| served.read(slot, io_batch));
        }
    }
    io_batch.submit();
    for (member, served) in members.iter().enumerate() {
        if let Some(served) = served.upgrade() {
            catch_panic(&served, |served| served.take_read(member * SLOT_BYTES, read_buffers, scratch, io_batch));
        }
    }
}

/// Runs the requests of members, then sends their replies. Returns how many members were served. These are all,
/// unless it takes too long.
fn serve_together(members: &[Weak<RefCell<ServedConnection>>], worker: &Worker) -> usize {
    let (mut run, start) = (0, Ticks::now());
    let mut pass = worker.engine.barrier.enter_for_clients(worker.number);
    let read_buffers = worker.read_buffers.borrow();
    while run < members.len() && (run == 0 || Ticks::now().nanos_since(start) < ROUND_RUN_NANOS) {
        if let Some(served) = members[run].upgrade() {
            let io_batch = (members.len() > 1).then_some(&worker.io_batch);
            catch_panic(&served, |served| {
                served.run_round(&read_buffers, &mut worker.scratch.borrow_mut(), &mut pass, io_batch)
            });
        }
        run += 1;
    }
    drop(pass);
    let io_batch = &mut *worker.io_batch.borrow_mut();
    io_batch.submit();
    let now_ms = worker.engine.clock.now_ms();
    for served in members[..run].iter().filter_map(Weak::upgrade) {
        catch_panic(&served, |served| served.finish_round(now_ms, io_batch));
    }
    let stats = worker.engine.stats.worker(worker.number);
    stats.rounds.add(1);
    stats.round_nanos.add(Ticks::now().nanos_since(start));
    run
}

impl ServedConnection {
    /// Lets the next round send messages or released replies, if there is nothing else to do. Many connections get those at
    /// once: all subscribers of a channel, or all clients that another node has answered.
    pub(super) fn leave_send_to_round(&mut self, cx: &mut Context<'_>) -> bool {
        let is_only_sending = !self.connection.output().is_empty()
            && self.connection.is_idle()
            && self.round_part.is_none()
            && self.stream.is_plain()
            && self.stream.poll_read_ready(cx).is_pending();
        if is_only_sending {
            self.round_part = Some(RoundPart::Send);
            self.joins_round = true;
        }
        is_only_sending
    }

    /// Reads into its buffer of the round, either directly or through the I/O batch.
    fn read(&mut self, slot: &mut [u8], io_batch: Option<&mut IoBatch>) {
        if self.round_part == Some(RoundPart::Send) {
            return;
        }
        let io_batch = io_batch.filter(|_| self.stream.is_plain());
        // SAFETY: only this member uses the buffer, and the socket stays open, until the round has taken the
        // result.
        self.io_request = io_batch.and_then(|io_batch| unsafe { io_batch.read(&self.stream, slot) });
        if self.io_request.is_none() {
            self.received = 0..self.stream.try_read(slot).unwrap_or(0);
        }
    }

    /// Takes the result of the read, whose buffer starts at `start`. The requests run after all members have
    /// been read.
    fn take_read(&mut self, start: usize, read_buffers: &ReadBuffers, scratch: &mut WorkerScratch, io_batch: &IoBatch) {
        if self.round_part.take() == Some(RoundPart::Send) {
            return;
        }
        let len = self.io_request.take().map_or(self.received.end, |number| io_batch.transferred(number));
        self.received = start..start + len;
        self.reads_alone = len == 0 || len == SLOT_BYTES;
        self.register_readable();
        // Events before these requests have to appear before their replies.
        let client = &self.connection.session.client;
        if client.is_killed() {
            self.received = 0..0;
            return;
        }
        if let Some(pushed) = client.take_inbox() {
            self.connection.push(pushed);
        }
        if len > 0 {
            self.note_input();
            self.count_read(len);
            let read = &read_buffers.all()[..start + len];
            self.prepared = self.connection.prepare(read, start, &self.worker.engine, scratch);
        }
    }

    /// Registers for the next readable event.
    fn register_readable(&mut self) {
        let waker = self.waker.as_ref().expect("a connection has had a turn before a round");
        if self.reads_alone {
            return waker.wake_by_ref();
        }
        self.stream.clear_read_ready();
        if self.stream.poll_read_ready(&mut Context::from_waker(waker)).is_ready() {
            waker.wake_by_ref();
        }
    }

    /// Runs the requests of this member, and adds its replies to the I/O batch.
    fn run_round(
        &mut self,
        read_buffers: &ReadBuffers,
        scratch: &mut WorkerScratch,
        pass: &mut BarrierPass<'_>,
        io_batch: Option<&RefCell<IoBatch>>,
    ) {
        let received = std::mem::take(&mut self.received);
        if let Some(held) = self.prepared.take() {
            self.connection.run_prepared(held, read_buffers.all(), &self.worker.engine, scratch, pass);
            self.is_unpublished = true;
        } else if !received.is_empty() {
            self.receive(received, read_buffers, scratch, pass);
        }
        if let Some(io_batch) = io_batch
            && self.stream.is_plain()
            && !self.connection.output().is_empty()
            && !self.connection.has_long_output()
        {
            // SAFETY: the output changes and the socket closes only in turns of this connection, and the round
            // completes before the next turn.
            // The code that serves a blocked worker also submits the batch before it touches the connection.
            self.io_request = unsafe { io_batch.borrow_mut().send(&self.stream, self.connection.output()) };
        }
    }

    /// Finishes the round for this member. Sends the replies if the I/O batch has not, and wakes the connection
    /// if anything is left to do.
    fn finish_round(&mut self, now_ms: u64, io_batch: &IoBatch) {
        let worker = self.worker.clone();
        self.send_forwarded();
        if matches!(self.connection.disk_wait(), DiskWait::Written(_)) && self.io_request.is_none() {
            // The first member appends the writes of all to the file.
            self.connection.release_held(&worker.engine, worker.engine.clock.steady_ms());
        }
        let sent = match self.io_request.take() {
            Some(number) => io_batch.transferred(number),
            None if self.connection.output().is_empty() => 0,
            None => self.try_send().unwrap_or(0),
        };
        if sent > 0 {
            self.note_sent(sent, &worker);
        }
        if std::mem::take(&mut self.is_unpublished) {
            self.connection.publish(now_ms);
        }
        self.connection.publish_output(&worker.engine);
        let has_held_replies = self.connection.has_held_replies();
        let is_at_rest = self.connection.is_idle() && (!has_held_replies || self.connection.only_awaits_other_nodes());
        if is_at_rest && has_held_replies {
            self.note_silence(now_ms);
        }
        if !is_at_rest || !self.connection.output().is_empty() || worker.engine.is_stopping() {
            self.connection.session.client.wake();
        }
    }

    fn try_send(&self) -> io::Result<usize> {
        if !self.connection.has_long_output() {
            return self.stream.try_write(self.connection.output());
        }
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let count = self.connection.slices(&mut slices);
        self.stream.try_write_vectored(&slices[..count])
    }
}
