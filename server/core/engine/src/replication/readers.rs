//! Clients that read from a replica see a write as early as on Redis.
//!
//! Redis writes to its replicas' sockets before a client has its reply, and a replica handles what arrives in order. So a
//! read that follows a write practically always finds it, and some libraries rely on that. Here other threads send and apply
//! the stream, and the feed pauses to save CPU. While a replica has readers, three things restore that order:
//!
//! ```text
//! replica: READERS in each acknowledgement --> primary: the feed does not pause,
//!                                                       and replies wait until their writes are in the socket
//! replica: a read waits until what has arrived in the socket is applied
//! ```
//!
//! Nothing waits for the network: a replica whose socket is full holds back no reply.

use super::{ConnectedReplica, HAS_READERS, Replication, ReplicationState};
use crate::clients::Client;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::task::{Context, Poll, Waker};

/// How long a replica still has readers after the last has disconnected. Some clients connect for each request.
const READERS_LINGER_MS: u64 = 10_000;

/// How long a read waits for the stream at most.
const INFLOW_WAIT_MS_MAX: u64 = 50;

/// Replies do not wait for a replica that lacks more than this.
const UNSENT_BYTES_MAX: u64 = 64 * 1024;

/// The primary's part: replies that wait until the replicas with readers have their writes in the socket.
#[derive(Default)]
pub(super) struct Outflow {
    /// The offset up to which all of these replicas have the stream. It only counts while there is one.
    sent: AtomicU64,
    waiters: Mutex<Vec<(u64, Arc<Client>)>>,
}

impl Replication {
    /// Records what a replica has said about its readers.
    pub fn record_readers(&self, number: u64, has_readers: bool) {
        let mut state = self.state.lock();
        if let Some(replica) = state.replicas.get_mut(&number)
            && std::mem::replace(&mut replica.has_readers, has_readers) != has_readers
        {
            replica.sent = None;
            self.update_outflow(&state);
        }
    }

    /// Records that a replica's socket has everything that was taken for it. Returns whether the replica has readers.
    pub fn note_sent(&self, number: u64) -> bool {
        let mut state = self.state.lock();
        let end = state.buffer.end();
        let Some(replica) = state.replicas.get_mut(&number).filter(|replica| replica.has_readers) else { return false };
        replica.sent = Some(replica.position).filter(|position| end.saturating_sub(*position) <= UNSENT_BYTES_MAX);
        self.update_outflow(&state);
        true
    }

    /// Records that a replica's socket takes no more.
    pub fn note_socket_full(&self, number: u64) {
        let mut state = self.state.lock();
        if state.replicas.get_mut(&number).is_some_and(|replica| replica.sent.take().is_some()) {
            self.update_outflow(&state);
        }
    }

    pub(super) fn update_outflow(&self, state: &ReplicationState) {
        let sent = state.replicas.values().filter_map(|replica: &ConnectedReplica| replica.sent).min();
        match sent {
            Some(sent) => {
                self.outflow.sent.store(sent, Relaxed);
                self.batch_duties.fetch_or(HAS_READERS, Relaxed);
            }
            None => _ = self.batch_duties.fetch_and(!HAS_READERS, Relaxed),
        }
        for (_, client) in self.outflow.waiters.lock().extract_if(.., |(offset, _)| self.is_sent_to_readers(*offset)) {
            client.wake();
        }
    }

    /// Whether a reply need not wait any more for the stream to be sent up to this offset.
    #[inline]
    pub(super) fn is_sent_to_readers(&self, offset: u64) -> bool {
        self.batch_duties.load(Relaxed) & HAS_READERS == 0 || self.outflow.sent.load(Relaxed) >= offset
    }

    /// Registers a connection to be woken once the stream is sent up to an offset. Returns whether it need not wait.
    pub fn wait_until_sent(&self, client: &Arc<Client>, offset: u64) -> bool {
        let mut waiters = self.outflow.waiters.lock();
        if self.is_sent_to_readers(offset) {
            return true;
        }
        if !waiters.iter().any(|(awaited, waiter)| *awaited == offset && waiter.id == client.id) {
            waiters.push((offset, client.clone()));
        }
        false
    }
}

/// Tells whether the socket of the primary has unread bytes.
pub type UnreadProbe = Box<dyn Fn() -> bool + Send + Sync>;

/// The replica's part: whether it has readers, and the reads that wait for the stream.
#[derive(Default)]
pub struct Inflow {
    /// Until when the node counts as having readers, in `Clock::steady_ms`.
    readers_until_ms: AtomicU64,
    /// Woken when the first reader arrives.
    follower: Mutex<Option<Waker>>,
    probe: RwLock<Option<UnreadProbe>>,
    /// Increases before each attempt to read the socket, and again once its bytes are applied. So it is odd in between.
    passes: AtomicU64,
    /// The passes that have applied something.
    applied: AtomicU64,
    waiters: Mutex<Vec<Arc<Client>>>,
}

/// What a read on a replica waits for.
#[derive(Clone, Copy, Debug)]
pub struct AwaitedInflow {
    /// The number of finished passes when it last checked.
    finished_passes: u64,
    /// The value of `Inflow::applied` at which everything from before the read is applied.
    applied: u64,
    /// In `Clock::steady_ms`.
    pub until_ms: u64,
}

impl Inflow {
    /// The option at the end of `REPLCONF ACK`. Other servers ignore it.
    pub const READERS: &[u8] = b"READERS";

    pub fn note_reader(&self, now_ms: u64) {
        if self.readers_until_ms.swap(now_ms + READERS_LINGER_MS, Relaxed) <= now_ms
            && let Some(follower) = self.follower.lock().take()
        {
            follower.wake();
        }
    }

    pub fn has_readers(&self, now_ms: u64) -> bool {
        now_ms < self.readers_until_ms.load(Relaxed)
    }

    /// Ready while the node has readers.
    pub fn poll_readers(&self, context: &Context<'_>, now_ms: u64) -> Poll<()> {
        *self.follower.lock() = Some(context.waker().clone());
        if self.has_readers(now_ms) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Sets the probe for the link to the primary. `None` ends the link, and a pass with it.
    pub fn set_probe(&self, probe: Option<UnreadProbe>) {
        *self.probe.write() = probe;
        self.begin_pass();
        self.end_pass(false);
    }

    /// Notes that the socket is about to be read.
    pub fn begin_pass(&self) {
        self.passes.fetch_or(1, SeqCst);
    }

    /// Notes that what was read has been applied, or that there was nothing.
    pub fn end_pass(&self, has_applied: bool) {
        self.applied.fetch_add(u64::from(has_applied), SeqCst);
        self.passes.fetch_add(1, SeqCst);
        for client in self.waiters.lock().drain(..) {
            client.wake();
        }
    }

    /// Decides whether a read has to wait, or to go on waiting. If so, the client is woken after the next pass.
    pub fn check(&self, client: &Arc<Client>, before: Option<AwaitedInflow>, now_ms: u64) -> Option<AwaitedInflow> {
        let finished_passes = self.passes.load(SeqCst) / 2;
        let applied = self.applied.load(SeqCst);
        // A pass that is running may have read the socket before the write arrived.
        let first = AwaitedInflow { finished_passes, applied: applied + 2, until_ms: now_ms + INFLOW_WAIT_MS_MAX };
        let awaited = AwaitedInflow { finished_passes, ..before.unwrap_or(first) };
        if applied >= awaited.applied || now_ms >= awaited.until_ms {
            return None;
        }
        // Bytes leave the socket only during a pass, so it is asked first.
        let has_unread = self.probe.read().as_ref().is_some_and(|has_unread| has_unread());
        if !has_unread && self.passes.load(SeqCst).is_multiple_of(2) {
            return None;
        }
        self.waiters.lock().push(client.clone());
        Some(awaited)
    }

    /// Whether no pass has ended since the read last checked.
    pub fn is_pending(&self, awaited: &AwaitedInflow) -> bool {
        self.passes.load(SeqCst) / 2 == awaited.finished_passes
    }
}
