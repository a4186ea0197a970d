//! Serves a worker's connections while a long script or command blocks the worker, or holds a lock that it waits for.
//!
//! The worker's tasks cannot run in that state. The blocked code therefore calls
//! [`ServeWhileBlocked::serve_pending`] from time to time, on the same thread. Each connection then reads, runs a few
//! permitted commands, and sends its replies. Other commands wait. Once a script exceeds `busy-reply-threshold`, they
//! get `BUSY`, as in Redis. Other work, such as closing a connection, waits for the connection's task.

use super::{ServedConnection, catch_panic};
use crate::net::connection::{NextAction, WorkerScratch};
use crate::net::io_batch::IoBatch;
use crate::net::round::{READ_BYTES, ReadBuffers};
use crate::net::worker::Worker;
use larder_base::while_blocked::{self, ServeWhileBlocked};
use larder_engine::barrier::BarrierPass;
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

/// Minimum time between two calls that serve connections. The script also gets at least as much time as the
/// connections took.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Pauses are so many times longer while requests wait, since reading all sockets delays what they wait for.
const WAITING_PAUSE_FACTOR: u32 = 20;

struct BlockedWorkerHandler {
    worker: Weak<Worker>,
    state: RefCell<HandlerState>,
}

/// Buffers for the connections, because those of the worker are in use.
struct HandlerState {
    scratch: WorkerScratch,
    buffer: Vec<u8>,
    next: Instant,
}

/// Registers the handler that serves this worker while it is blocked.
pub fn register_blocked_handler(worker: &Rc<Worker>) {
    let state =
        RefCell::new(HandlerState { scratch: WorkerScratch::default(), buffer: Vec::new(), next: Instant::now() });
    while_blocked::set_handler(Some(Rc::new(BlockedWorkerHandler { worker: Rc::downgrade(worker), state })));
}

impl ServeWhileBlocked for BlockedWorkerHandler {
    fn refuses_commands(&self) -> bool {
        self.worker.upgrade().is_some_and(|worker| worker.engine.barrier.is_busy())
    }

    fn serve_pending(&self) {
        let Some(worker) = self.worker.upgrade() else { return };
        let barrier = &worker.engine.barrier;
        if !barrier.is_busy() && !barrier.has_long_run() {
            return;
        }
        let state = &mut *self.state.borrow_mut();
        let started = Instant::now();
        if started < state.next {
            return;
        }
        worker.channels.blocked.notify_one();
        take_handoffs(&worker);
        // Tasks cannot start or end while the worker is blocked.
        let all: Vec<_> = worker.connections.borrow().values().filter_map(Weak::upgrade).collect();
        if let Ok(mut io_batch) = worker.io_batch.try_borrow_mut() {
            io_batch.submit();
            each(&all, |served| served.take_sent(&io_batch, &mut state.scratch));
        }
        state.buffer.resize(READ_BYTES, 0);
        let mut pass = barrier.enter_blocked(worker.number);
        let read_buffers = worker.read_buffers.try_borrow().ok();
        each(&all, |served| served.serve_while_blocked(read_buffers.as_deref(), state, &mut pass));
        let factor = if pass.defers() { WAITING_PAUSE_FACTOR } else { 1 };
        state.next = Instant::now() + started.elapsed().max(PAUSE_MIN) * factor;
    }
}

/// Takes connections that were assigned to the worker since it was blocked.
fn take_handoffs(worker: &Rc<Worker>) {
    let Ok(mut handoffs) = worker.handoffs.try_borrow_mut() else { return };
    while let Ok(handoff) = handoffs.try_recv() {
        worker.serve(handoff);
    }
}

/// Visits all connections except the one whose request blocks the worker.
fn each(all: &[Rc<RefCell<ServedConnection>>], mut visit: impl FnMut(&mut ServedConnection)) {
    for served in all {
        if served.try_borrow_mut().is_ok() {
            catch_panic(served, &mut visit);
        }
    }
}

impl ServedConnection {
    /// Records how much of a reply the I/O batch has sent.
    fn take_sent(&mut self, io_batch: &IoBatch, scratch: &mut WorkerScratch) {
        if let Some(number) = self.io_request.take() {
            match io_batch.transferred(number) {
                0 => {}
                sent => self.connection.sent(sent, scratch),
            }
        }
    }

    /// Reads, runs or rejects requests, and sends replies, as far as that is possible without waiting.
    fn serve_while_blocked(
        &mut self,
        read_buffers: Option<&ReadBuffers>,
        state: &mut HandlerState,
        pass: &mut BarrierPass<'_>,
    ) {
        let worker = self.worker.clone();
        if self.connection.session.client.is_killed() || self.io_request.is_some() {
            return;
        }
        let HandlerState { scratch, buffer, .. } = state;
        let received = std::mem::take(&mut self.received);
        if let Some(read_buffers) = read_buffers.filter(|_| !received.is_empty()) {
            // These requests were to run in the interrupted round.
            self.prepared = None;
            self.connection.receive(&read_buffers.all()[received], &worker.engine, scratch, pass);
            self.is_unpublished = true;
        }
        if self.connection.next_action() == NextAction::Run && !pass.defers() {
            self.connection.run(&worker.engine, scratch, pass);
        }
        if self.connection.next_action() == NextAction::Read
            && self.connection.output().is_empty()
            && let Ok(len @ 1..) = self.stream.read_now(buffer)
        {
            self.count_read(len);
            self.connection.receive(&buffer[..len], &worker.engine, scratch, pass);
            self.is_unpublished = true;
        }
        while !self.connection.output().is_empty()
            && let Ok(sent @ 1..) = self.stream.write_now(self.connection.output())
        {
            self.connection.sent(sent, scratch);
        }
        if std::mem::take(&mut self.is_unpublished) {
            self.connection.publish(worker.engine.clock.now_ms());
            self.connection.publish_output(&worker.engine);
            // The connection's task continues from here.
            self.connection.session.client.wake();
        }
        if self.connection.next_action() == NextAction::Close && self.connection.unsent_len() == 0 {
            // The peer may have closed it already.
            let _ = self.stream.shut_down();
        }
    }
}
