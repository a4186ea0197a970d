//! The requests and replies of one connection, without any I/O.
//!
//! ```text
//! callers -> unsent -> [driver writes] -> server -> [driver reads, splits] -> deliver -> callers, in order
//! ```
//!
//! Callers append their requests to one buffer under a short lock, and the driver takes the whole buffer at once. So
//! many callers are pipelined without a channel, a task or an allocation for each request. Each waiting caller has an
//! entry in a table whose entries are reused. Requests wake the driver only while it sleeps.
//!
//! This module neither does I/O nor reads the clock. `io/driver.rs` does both.

mod split;

use crate::error::Error;
use crate::resp::Bytes;
pub(crate) use split::Splitter;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

/// Limits for requests in progress. Further callers wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueLimits {
    /// The maximum number of requests without a reply.
    pub(crate) requests_max: usize,
    /// The maximum size of the unsent buffer. A single request may be larger.
    pub(crate) unsent_bytes_max: usize,
}

/// The encoded replies to one request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Frames {
    One(Bytes),
    /// The request contained several commands.
    Many(Vec<Bytes>),
}

impl Frames {
    pub(crate) fn into_vec(self) -> Vec<Bytes> {
        match self {
            Self::One(frame) => vec![frame],
            Self::Many(frames) => frames,
        }
    }
}

/// The requests for one server and the callers that wait for replies. It survives reconnections.
#[derive(Debug)]
pub(crate) struct RequestQueue {
    state: Mutex<QueueState>,
    limits: QueueLimits,
    /// When bytes last arrived, which may be a part of a long reply.
    last_read_at: Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct QueueState {
    /// Requests that the driver has not taken yet.
    unsent: Vec<u8>,
    /// The number of requests in `unsent`. They are the last ones in `reply_order`.
    unsent_requests: usize,
    /// The calls that wait for replies, in the order of their requests.
    reply_order: VecDeque<u32>,
    calls: Vec<PendingCall>,
    /// Unused entries of `calls`.
    free_calls: Vec<u32>,
    /// Callers that wait for room in the queue, in the order of their tickets.
    waiting: VecDeque<WaitingCaller>,
    next_ticket: u64,
    /// Set while the driver sleeps.
    driver: Option<Waker>,
    /// When the driver has to check for timeouts.
    next_deadline: Option<Instant>,
    /// No new requests are accepted. Pending ones are still served.
    is_closing: bool,
}

/// A caller that waits for room in the queue.
#[derive(Debug)]
struct WaitingCaller {
    ticket: u64,
    deadline: Instant,
    waker: Waker,
}

/// A caller that waits for replies.
#[derive(Debug)]
struct PendingCall {
    stage: CallerState,
    /// The number of replies still to come. The entry is free when this is 0 and the caller has taken its result or
    /// given up.
    missing_replies: u32,
    /// The size of the request while it is unsent.
    bytes: usize,
    deadline: Instant,
    replies: Vec<Bytes>,
}

#[derive(Debug)]
enum CallerState {
    Waiting(Waker),
    /// The result is ready, but the caller has not taken it yet.
    Answered(Result<Frames, Error>),
    /// The caller has given up. Its replies are discarded.
    Abandoned,
}

impl RequestQueue {
    pub(crate) fn new(limits: QueueLimits) -> Self {
        let state = QueueState {
            unsent: Vec::new(),
            unsent_requests: 0,
            reply_order: VecDeque::new(),
            calls: Vec::new(),
            free_calls: Vec::new(),
            waiting: VecDeque::new(),
            next_ticket: 0,
            driver: None,
            next_deadline: None,
            is_closing: false,
        };
        Self { state: Mutex::new(state), limits, last_read_at: Mutex::default() }
    }

    /// Sends `wire`, which encodes as many commands as there are `replies`. Other requests cannot come between them.
    pub(crate) fn call<'a>(self: &Arc<Self>, wire: &'a [u8], replies: u32, deadline: Instant) -> Call<'a> {
        Call { queue: Arc::clone(self), wire, replies, deadline, state: CallState::New }
    }

    /// A panic in another thread leaves no inconsistent state here, so a poisoned lock is usable.
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(feature = "cache")]
    pub(crate) fn last_read_at(&self) -> Option<Instant> {
        *self.last_read_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    // --- methods for the driver

    pub(crate) fn note_read(&self, now: Instant) {
        *self.last_read_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(now);
    }

    /// Swaps the unsent requests into `out`, which must be empty. If there are none, the next request wakes `driver`.
    pub(crate) fn take(&self, out: &mut Vec<u8>, driver: &Waker) -> DriverWork {
        let mut state = self.lock();
        if state.unsent.is_empty() {
            if state.is_closing && state.reply_order.is_empty() {
                return DriverWork::Closed;
            }
            return DriverWork::Idle { wake_at: state.sleep(driver) };
        }
        state.driver = None;
        std::mem::swap(&mut state.unsent, out);
        state.unsent_requests = 0;
        let wakers = state.admit(&self.limits);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        DriverWork::Requests
    }

    /// Registers `driver` to be woken by the next request, although nothing can be sent yet. Returns when it has to
    /// call [`RequestQueue::expire`].
    pub(crate) fn park_driver(&self, driver: &Waker) -> Option<Instant> {
        self.lock().sleep(driver)
    }

    /// Delivers replies to the waiting callers in order, and empties `frames`.
    ///
    /// # Errors
    ///
    /// Returns `false` if a reply has no request. The connection is then unusable.
    pub(crate) fn deliver(&self, frames: &mut Vec<Bytes>, wakers: &mut Vec<Waker>) -> bool {
        let mut state = self.lock();
        let all_matched = frames.drain(..).all(|frame| state.deliver(frame, wakers));
        if !state.waiting.is_empty() {
            wakers.extend(state.admit(&self.limits));
        }
        drop(state);
        wakers.drain(..).for_each(Waker::wake);
        all_matched
    }

    /// Fails the requests whose deadlines have passed. Unsent ones are removed.
    ///
    /// Returns whether one of them had already been sent.
    pub(crate) fn expire(&self, now: Instant) -> bool {
        let mut wakers = Vec::new();
        let mut state = self.lock();
        let was_sent = state.expire(now, &mut wakers);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        was_sent
    }

    /// Fails all requests because the connection was lost or could not be established. `reason` creates the error, and
    /// receives whether the request had been sent.
    pub(crate) fn fail_all(&self, reason: impl Fn(bool) -> Error) {
        let mut wakers = Vec::new();
        let mut state = self.lock();
        let sent = state.reply_order.len() - state.unsent_requests;
        for (at, number) in std::mem::take(&mut state.reply_order).into_iter().enumerate() {
            state.calls[number as usize].missing_replies = 0;
            state.finish(number, Err(reason(at < sent)), &mut wakers);
        }
        state.unsent.clear();
        state.unsent_requests = 0;
        wakers.extend(state.waiting.drain(..).map(|caller| caller.waker));
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Rejects new requests, and lets the driver finish after the last reply.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.is_closing = true;
        let driver = state.driver.take();
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        waiting.into_iter().map(|caller| caller.waker).chain(driver).for_each(Waker::wake);
    }

    /// Whether the queue is closed and empty.
    pub(crate) fn is_finished(&self) -> bool {
        let state = self.lock();
        state.is_closing && state.reply_order.is_empty()
    }
}

/// What the driver has to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DriverWork {
    Requests,
    /// The driver may sleep, but has to call [`RequestQueue::expire`] at this time.
    Idle {
        wake_at: Option<Instant>,
    },
    /// The queue is closed and empty.
    Closed,
}

impl QueueState {
    fn sleep(&mut self, driver: &Waker) -> Option<Instant> {
        if !self.driver.as_ref().is_some_and(|known| known.will_wake(driver)) {
            self.driver = Some(driver.clone());
        }
        self.next_deadline
    }

    fn has_room(&self, limits: &QueueLimits, bytes: usize) -> bool {
        self.reply_order.len() < limits.requests_max
            && (self.unsent.is_empty() || self.unsent.len() + bytes <= limits.unsent_bytes_max)
    }

    /// The wakers of waiting callers for which there is room now.
    fn admit(&mut self, limits: &QueueLimits) -> Vec<Waker> {
        if self.waiting.is_empty() || !self.has_room(limits, 0) {
            return Vec::new();
        }
        let room = (limits.requests_max - self.reply_order.len()).min(self.waiting.len());
        self.waiting.drain(..room).map(|caller| caller.waker).collect()
    }

    /// Adds a request. Returns the index of its call, and the driver's waker if the driver sleeps.
    fn submit(&mut self, wire: &[u8], replies: u32, deadline: Instant, waker: &Waker) -> (u32, Option<Waker>) {
        let stage = CallerState::Waiting(waker.clone());
        let call = PendingCall { stage, missing_replies: replies, bytes: wire.len(), deadline, replies: Vec::new() };
        let number = match self.free_calls.pop() {
            Some(number) => {
                self.calls[number as usize] = call;
                number
            }
            None => {
                self.calls.push(call);
                self.calls.len() as u32 - 1
            }
        };
        self.unsent.extend_from_slice(wire);
        self.unsent_requests += 1;
        self.reply_order.push_back(number);
        self.track_deadline(deadline);
        (number, self.driver.take())
    }

    fn track_deadline(&mut self, deadline: Instant) {
        if self.next_deadline.is_none_or(|next| deadline < next) {
            self.next_deadline = Some(deadline);
        }
    }

    fn deliver(&mut self, frame: Bytes, wakers: &mut Vec<Waker>) -> bool {
        if self.reply_order.len() == self.unsent_requests {
            return false;
        }
        let Some(&number) = self.reply_order.front() else { return false };
        let pending = &mut self.calls[number as usize];
        pending.missing_replies -= 1;
        if pending.missing_replies > 0 || !pending.replies.is_empty() {
            pending.replies.push(frame);
            if pending.missing_replies > 0 {
                return true;
            }
            let frames = Frames::Many(std::mem::take(&mut pending.replies));
            self.reply_order.pop_front();
            self.finish(number, Ok(frames), wakers);
            return true;
        }
        self.reply_order.pop_front();
        self.finish(number, Ok(Frames::One(frame)), wakers);
        true
    }

    /// Stores the result, unless the caller has given up or already has one.
    fn finish(&mut self, number: u32, outcome: Result<Frames, Error>, wakers: &mut Vec<Waker>) {
        let pending = &mut self.calls[number as usize];
        match pending.stage {
            CallerState::Waiting(_) => {
                if let CallerState::Waiting(waker) =
                    std::mem::replace(&mut pending.stage, CallerState::Answered(outcome))
                {
                    wakers.push(waker);
                }
            }
            CallerState::Answered(_) => {}
            CallerState::Abandoned => self.free_calls.push(number),
        }
    }

    fn expire(&mut self, now: Instant, wakers: &mut Vec<Waker>) -> bool {
        self.next_deadline = None;
        let sent = self.reply_order.len() - self.unsent_requests;
        let order = std::mem::take(&mut self.reply_order);
        let (mut start, mut was_sent) = (0, false);
        for (at, number) in order.into_iter().enumerate() {
            let (bytes, deadline) = (self.calls[number as usize].bytes, self.calls[number as usize].deadline);
            let is_late = deadline <= now;
            if is_late && at >= sent {
                self.unsent.drain(start..start + bytes);
                self.unsent_requests -= 1;
                self.calls[number as usize].missing_replies = 0;
                self.finish(number, Err(Error::TimedOut { may_have_run: false }), wakers);
                continue;
            }
            if at >= sent {
                start += bytes;
            }
            self.reply_order.push_back(number);
            if !is_late {
                self.track_deadline(deadline);
            } else if matches!(self.calls[number as usize].stage, CallerState::Waiting(_)) {
                was_sent = true;
                self.finish(number, Err(Error::TimedOut { may_have_run: true }), wakers);
            }
        }
        self.expire_waiting(now, wakers);
        was_sent
    }

    /// Callers that wait for room check their deadlines themselves when they are woken.
    fn expire_waiting(&mut self, now: Instant, wakers: &mut Vec<Waker>) {
        for caller in std::mem::take(&mut self.waiting) {
            if caller.deadline <= now {
                wakers.push(caller.waker);
            } else {
                self.track_deadline(caller.deadline);
                self.waiting.push_back(caller);
            }
        }
    }

    /// Puts a caller into the queue for room. It keeps its ticket unless it was already woken.
    fn wait_for_room(&mut self, ticket: Option<u64>, deadline: Instant, waker: &Waker) -> u64 {
        if let Some(at) = ticket.and_then(|ticket| self.find_waiting(ticket)) {
            self.waiting[at].waker.clone_from(waker);
            return self.waiting[at].ticket;
        }
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.waiting.push_back(WaitingCaller { ticket, deadline, waker: waker.clone() });
        self.track_deadline(deadline);
        ticket
    }

    fn find_waiting(&self, ticket: u64) -> Option<usize> {
        self.waiting.binary_search_by_key(&ticket, |caller| caller.ticket).ok()
    }
}

/// A request in progress.
///
/// Dropping it discards the reply. The server still executes a request that was sent.
#[derive(Debug)]
pub(crate) struct Call<'a> {
    queue: Arc<RequestQueue>,
    wire: &'a [u8],
    replies: u32,
    deadline: Instant,
    state: CallState,
}

#[derive(Clone, Copy, Debug)]
enum CallState {
    New,
    /// Waiting for room, with this ticket.
    WaitingForRoom(u64),
    Submitted(u32),
    Done,
}

impl Future for Call<'_> {
    type Output = Result<Frames, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let call = &mut *self;
        match call.state {
            CallState::Submitted(number) => call.poll_reply(number, cx),
            CallState::New => call.submit_or_wait(None, cx),
            CallState::WaitingForRoom(ticket) => call.submit_or_wait(Some(ticket), cx),
            CallState::Done => Poll::Pending,
        }
    }
}

impl Call<'_> {
    fn submit_or_wait(&mut self, ticket: Option<u64>, cx: &mut Context<'_>) -> Poll<Result<Frames, Error>> {
        if ticket.is_some() && self.deadline <= Instant::now() {
            return self.done(Err(Error::TimedOut { may_have_run: false }));
        }
        let queue = Arc::clone(&self.queue);
        let mut state = queue.lock();
        if state.is_closing {
            drop(state);
            return self.done(Err(Error::Closed { may_have_run: false, reason: "the client closed it".into() }));
        }
        let driver = if state.has_room(&queue.limits, self.wire.len()) {
            if let Some(at) = ticket.and_then(|ticket| state.find_waiting(ticket)) {
                state.waiting.remove(at);
            }
            let (number, driver) = state.submit(self.wire, self.replies, self.deadline, cx.waker());
            self.state = CallState::Submitted(number);
            driver
        } else {
            self.state = CallState::WaitingForRoom(state.wait_for_room(ticket, self.deadline, cx.waker()));
            // The driver may have to wake earlier for this deadline.
            state.driver.take()
        };
        drop(state);
        if let Some(driver) = driver {
            driver.wake();
        }
        Poll::Pending
    }

    fn poll_reply(&mut self, number: u32, cx: &mut Context<'_>) -> Poll<Result<Frames, Error>> {
        let mut state = self.queue.lock();
        let pending = &mut state.calls[number as usize];
        if let CallerState::Waiting(waker) = &mut pending.stage {
            waker.clone_from(cx.waker());
            return Poll::Pending;
        }
        let stage = std::mem::replace(&mut pending.stage, CallerState::Abandoned);
        if pending.missing_replies == 0 {
            state.free_calls.push(number);
        }
        drop(state);
        match stage {
            CallerState::Answered(outcome) => self.done(outcome),
            // Only the caller itself sets this state.
            CallerState::Waiting(_) | CallerState::Abandoned => Poll::Pending,
        }
    }

    fn done(&mut self, outcome: Result<Frames, Error>) -> Poll<Result<Frames, Error>> {
        self.state = CallState::Done;
        Poll::Ready(outcome)
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        match self.state {
            CallState::New | CallState::Done => {}
            CallState::WaitingForRoom(ticket) => {
                let mut state = self.queue.lock();
                let wakers = match state.find_waiting(ticket) {
                    Some(at) => state.waiting.remove(at).map(|_| Vec::new()).unwrap_or_default(),
                    // The caller was woken for room that it does not use, so the next one gets it.
                    None => state.admit(&self.queue.limits),
                };
                drop(state);
                wakers.into_iter().for_each(Waker::wake);
            }
            CallState::Submitted(number) => {
                let mut state = self.queue.lock();
                let pending = &mut state.calls[number as usize];
                pending.stage = CallerState::Abandoned;
                if pending.missing_replies == 0 {
                    state.free_calls.push(number);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
