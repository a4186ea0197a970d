//! The node's connections, as other connections can see and close them.

mod monitors;
mod remote_wait;
mod totals;
pub mod unauthenticated;

use super::tracking::TrackingState;
use crate::clock::Clock;
use crate::command_info::CommandInfo;
use crate::endpoint::Endpoint;
use crate::stats::Counter;
use crate::tls::ClientTls;
use larder_request::error_reply::ErrorReply;
use larder_rules::lease::{LoadHabits, PoolProbe};
pub use monitors::Monitors;
use parking_lot::Mutex;
pub use remote_wait::RemoteWait;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{
    AtomicBool, AtomicI64, AtomicPtr, AtomicU8, AtomicU16, AtomicU32, AtomicU64, AtomicUsize, fence,
};
use std::sync::{Arc, Weak};
use std::task::Waker;
pub use totals::ClientTotals;

/// The name of the user that connections have before they log in.
pub const DEFAULT_USER: &[u8] = b"default";

/// The shared part of a connection. Its worker updates it after each batch; any thread may read it.
pub struct Client {
    clock: Arc<dyn Clock>,
    pub id: u64,
    pub address: Endpoint,
    pub local: Endpoint,
    pub descriptor: i32,
    /// The worker that serves it. [`Clients`] counts these.
    worker: AtomicUsize,
    /// Milliseconds since 1970.
    pub connected_ms: u64,
    /// When it last sent something.
    pub active_ms: AtomicU64,
    pub db: AtomicU16,
    pub protocol: AtomicU8,
    /// Bytes of unfinished requests, of unsent replies, and of both buffers' capacity.
    pub input_bytes: AtomicU64,
    pub output_bytes: AtomicU64,
    pub buffer_bytes: AtomicU64,
    /// The part of `buffer_bytes` for replies, now and at its peak.
    pub reply_buffer_bytes: AtomicU64,
    pub reply_buffer_peak: AtomicU64,
    /// Totals since it connected. Only the thread that serves it adds to them.
    pub commands: Counter,
    pub received_bytes: Counter,
    pub sent_bytes: Counter,
    pub monitor: AtomicBool,
    pub no_evict: AtomicBool,
    pub no_touch: AtomicBool,
    /// Whether a replica may serve its reads (`READONLY`).
    pub reads_replica: AtomicBool,
    /// Whether it has read keys while this node was a replica.
    pub has_read_replica: AtomicBool,
    /// Whether a replica outside of a cluster redirects it to the primary (`CLIENT CAPA redirect`).
    pub follows_redirects: AtomicBool,
    /// Whether it forwards commands of another node's clients.
    pub is_forwarder: AtomicBool,
    /// Whether it only relays messages for the subscribers of another node.
    pub is_relay: AtomicBool,
    /// Whether it gets maintenance notifications.
    pub maintenance: AtomicBool,
    /// Whether it has asked for an address in `MOVING` notifications.
    pub wants_moving_address: AtomicBool,
    /// Whether one of its forwarded requests must be sent again before any other leaves this node.
    pub has_refused_request: AtomicBool,
    pub subscribed: Subscribed,
    pub tracked: TrackingState,
    last_command: AtomicPtr<CommandInfo>,
    names: Mutex<ClientNames>,
    killed: AtomicBool,
    inbox: Mutex<Vec<u8>>,
    inbox_filled: AtomicBool,
    waker: Mutex<Option<Waker>>,
    block: AtomicU8,
    block_ends: AtomicBool,
    /// Commands queued for `EXEC`; -1 outside `MULTI`.
    pub queued: AtomicI64,
    /// The number of watched keys.
    pub watching: AtomicU64,
    watch_broken: AtomicBool,
    /// Whether it is the node's primary, or one of its replicas.
    pub is_primary: AtomicBool,
    pub is_replica: AtomicBool,
    /// Whether its last command had to wait for the end of a pause. [`Clients::is_held_by_pause`] knows whether it still
    /// does.
    pub is_held_by_pause: AtomicBool,
    /// The stream offset after its last write.
    pub last_write_offset: AtomicU64,
    /// The latest keys for which it got a lease.
    leases: Mutex<Vec<LeasedKey>>,
    /// The client for whose lease it waits in full, or 0.
    pub awaited_holder: AtomicU64,
    /// Whether it counts among the waiting connections of its host.
    pub awaits_lease: AtomicBool,
    pub pool_probe: Mutex<PoolProbe>,
    pub load_habits: Mutex<LoadHabits>,
    /// Whether it still has to authenticate.
    pub awaits_login: AtomicBool,
    pub tls: ClientTls,
    /// Its command that is blocked on another node.
    pub remote_wait: Mutex<Weak<RemoteWait>>,
    unauthenticated_bytes: AtomicU64,
}

/// How many channels, patterns and shard channels a connection is subscribed to.
#[derive(Default)]
pub struct Subscribed {
    pub channels: AtomicU32,
    pub patterns: AtomicU32,
    pub shard_channels: AtomicU32,
    /// Whether other nodes relay their messages for these subscriptions. It is decided at the first one, since
    /// `routing` may change before the last one ends.
    pub is_relayed: AtomicBool,
}

impl Subscribed {
    /// Whether there is any subscription.
    pub fn is_any(&self) -> bool {
        [&self.channels, &self.patterns, &self.shard_channels].iter().any(|count| count.load(Relaxed) > 0)
    }
}

/// The values of `Client::block`: whether a command is blocked, and how another thread has ended that.
const FREE: u8 = 0;
const BLOCKED: u8 = 1;
const TIMED_OUT: u8 = 2;
const REFUSED: u8 = 3;
const DEMOTED: u8 = 4;

/// How a blocked command is ended from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnblockReason {
    /// As if its timeout had passed.
    TimedOut,
    /// With an error.
    Refused,
    /// With the error that the node has become a replica.
    Demoted,
}

impl UnblockReason {
    /// The error reply for the command, if there is one.
    pub fn error(self) -> Option<ErrorReply> {
        match self {
            UnblockReason::TimedOut => None,
            UnblockReason::Refused => Some(ErrorReply::text("UNBLOCKED client unblocked via CLIENT UNBLOCK")),
            UnblockReason::Demoted => Some(ErrorReply::Demoted),
        }
    }
}

/// The buffers of a connection after a batch, in bytes.
#[derive(Clone, Copy, Default, Debug)]
pub struct BufferSizes {
    /// Unfinished requests, and the capacity of their buffer.
    pub input: usize,
    pub input_capacity: usize,
    /// Unsent replies, and the capacity of their buffer.
    pub output: usize,
    pub output_capacity: usize,
}

/// The names that a client has set for itself, and that of its user.
#[derive(Clone, Debug)]
pub struct ClientNames {
    pub user: Box<[u8]>,
    pub name: Vec<u8>,
    pub library: Vec<u8>,
    pub library_version: Vec<u8>,
}

impl ClientNames {
    pub fn is_empty(&self) -> bool {
        self.name.is_empty() && self.library.is_empty() && self.library_version.is_empty()
    }
}

impl Default for ClientNames {
    fn default() -> ClientNames {
        let (name, library, library_version) = Default::default();
        ClientNames { user: DEFAULT_USER.into(), name, library, library_version }
    }
}

/// A key for which a connection got a lease: stripe, physical number of the database, name.
pub type LeasedKey = (usize, usize, Box<[u8]>);

/// How many of them are remembered.
const LEASES_MAX: usize = 256;

impl Client {
    pub fn new(
        id: u64,
        address: impl Into<Endpoint>,
        local: impl Into<Endpoint>,
        descriptor: i32,
        worker: usize,
        clock: Arc<dyn Clock>,
    ) -> Client {
        let now_ms = clock.now_ms();
        Client {
            id,
            address: address.into(),
            local: local.into(),
            descriptor,
            worker: AtomicUsize::new(worker),
            connected_ms: now_ms,
            active_ms: AtomicU64::new(now_ms),
            db: AtomicU16::new(0),
            protocol: AtomicU8::new(2),
            input_bytes: AtomicU64::new(0),
            output_bytes: AtomicU64::new(0),
            buffer_bytes: AtomicU64::new(0),
            reply_buffer_bytes: AtomicU64::new(0),
            reply_buffer_peak: AtomicU64::new(0),
            commands: Counter::default(),
            received_bytes: Counter::default(),
            sent_bytes: Counter::default(),
            monitor: AtomicBool::new(false),
            no_evict: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
            reads_replica: AtomicBool::new(false),
            has_read_replica: AtomicBool::new(false),
            follows_redirects: AtomicBool::new(false),
            is_forwarder: AtomicBool::new(false),
            is_relay: AtomicBool::new(false),
            maintenance: AtomicBool::new(false),
            wants_moving_address: AtomicBool::new(false),
            has_refused_request: AtomicBool::new(false),
            subscribed: Subscribed::default(),
            tracked: TrackingState::default(),
            last_command: AtomicPtr::new(std::ptr::null_mut()),
            names: Mutex::default(),
            killed: AtomicBool::new(false),
            inbox: Mutex::default(),
            inbox_filled: AtomicBool::new(false),
            waker: Mutex::default(),
            block: AtomicU8::new(FREE),
            block_ends: AtomicBool::new(false),
            queued: AtomicI64::new(-1),
            watching: AtomicU64::new(0),
            watch_broken: AtomicBool::new(false),
            is_primary: AtomicBool::new(false),
            is_replica: AtomicBool::new(false),
            is_held_by_pause: AtomicBool::new(false),
            last_write_offset: AtomicU64::new(0),
            leases: Mutex::default(),
            awaited_holder: AtomicU64::new(0),
            awaits_lease: AtomicBool::new(false),
            pool_probe: Mutex::default(),
            load_habits: Mutex::default(),
            awaits_login: AtomicBool::new(false),
            tls: ClientTls::default(),
            remote_wait: Mutex::default(),
            unauthenticated_bytes: AtomicU64::new(0),
            clock,
        }
    }

    /// Records a lease for a key, given by its stripe and the physical number of its database.
    pub fn add_lease(&self, stripe: usize, db: usize, key: &[u8]) {
        let mut leases = self.leases.lock();
        if leases.len() >= LEASES_MAX {
            // The older leases end by their timeout alone.
            leases.drain(..LEASES_MAX / 2);
        }
        leases.push((stripe, db, key.into()));
    }

    /// Takes the keys for which it got leases. Some may have been loaded.
    pub fn take_leases(&self) -> Vec<LeasedKey> {
        std::mem::take(&mut self.leases.lock())
    }

    /// Updates the sizes of the connection's buffers.
    pub fn set_buffer_sizes(&self, buffers: BufferSizes) {
        let BufferSizes { input, input_capacity, output, output_capacity } = buffers;
        self.input_bytes.store(input as u64, Relaxed);
        self.output_bytes.store(output as u64, Relaxed);
        self.buffer_bytes.store((input_capacity + output_capacity) as u64, Relaxed);
        self.reply_buffer_bytes.store(output_capacity as u64, Relaxed);
        if output_capacity as u64 > self.reply_buffer_peak.load(Relaxed) {
            self.reply_buffer_peak.store(output_capacity as u64, Relaxed);
        }
    }

    /// The bytes of its buffers, and of replies and messages that wait outside of them.
    pub fn memory_bytes(&self) -> u64 {
        let long_strings = self.output_bytes.load(Relaxed).saturating_sub(self.reply_buffer_bytes.load(Relaxed));
        self.buffer_bytes.load(Relaxed) + long_strings + self.inbox.lock().len() as u64
    }

    /// Reports a change to a watched key.
    pub fn break_watch(&self) {
        self.watch_broken.store(true, Relaxed);
    }

    /// Whether a watched key has changed. The locks of the keys' stripes order this with the changes.
    pub fn is_watch_broken(&self) -> bool {
        self.watch_broken.load(Relaxed)
    }

    /// Resets the watch.
    pub fn reset_watch(&self) {
        self.watch_broken.store(false, Relaxed);
    }

    /// Marks the connection's command as blocked until [`Client::unblock`]. `ends` says whether it has a timeout.
    pub fn block(&self, ends: bool) {
        self.block_ends.store(ends, Relaxed);
        self.block.store(BLOCKED, Relaxed);
    }

    /// Whether its command is blocked with a timeout.
    pub fn is_blocked_with_timeout(&self) -> bool {
        self.is_blocked() && self.block_ends.load(Relaxed)
    }

    pub fn is_blocked(&self) -> bool {
        self.block.load(Relaxed) != FREE
    }

    /// Ends the blocked command. Returns whether there was one.
    pub fn unblock(&self, reason: UnblockReason) -> bool {
        let ended = match reason {
            UnblockReason::TimedOut => TIMED_OUT,
            UnblockReason::Refused => REFUSED,
            UnblockReason::Demoted => DEMOTED,
        };
        let waited = self.block.compare_exchange(BLOCKED, ended, Relaxed, Relaxed).is_ok();
        if waited {
            self.wake();
        }
        waited
    }

    /// Whether [`Client::unblock`] has ended the blocked command, which should then run again at once.
    pub fn is_unblocked(&self) -> bool {
        self.block.load(Relaxed) > BLOCKED
    }

    /// Records activity. Call it before ending a state in which the connection may be silent, as [`Client::is_idle`]
    /// relies on that order.
    pub fn mark_active(&self) {
        self.active_ms.store(self.clock.now_ms(), Relaxed);
        fence(Release);
    }

    /// Whether it has sent nothing for longer than `ms`.
    ///
    /// Monitors, subscribers, forwarding nodes and blocked clients are not idle. When that ends, the time starts again.
    pub fn is_idle(&self, now_ms: u64, ms: u64) -> bool {
        let is_meant_to = self.monitor.load(Relaxed)
            || self.subscribed.is_any()
            || self.is_blocked()
            || self.is_forwarder.load(Relaxed);
        // Read the time last. A thread that sees the end of such a state then also sees the activity recorded before
        // it.
        fence(Acquire);
        !is_meant_to && now_ms.saturating_sub(self.active_ms.load(Relaxed)) > ms
    }

    /// Ends the blocked state. Returns how another thread has ended it, if one has.
    pub fn take_unblocked(&self) -> Option<UnblockReason> {
        if !self.is_blocked() {
            return None;
        }
        self.mark_active();
        match self.block.swap(FREE, Relaxed) {
            TIMED_OUT => Some(UnblockReason::TimedOut),
            REFUSED => Some(UnblockReason::Refused),
            DEMOTED => Some(UnblockReason::Demoted),
            _ => None,
        }
    }

    /// The command that it ran last.
    pub fn last_command(&self) -> Option<&'static CommandInfo> {
        let found = self.last_command.load(Relaxed);
        // SAFETY: only `set_last_command` writes it, from a reference that lives as long as the process.
        unsafe { found.as_ref() }
    }

    pub fn set_last_command(&self, found: Option<&'static CommandInfo>) {
        let found = found.map_or(std::ptr::null(), std::ptr::from_ref);
        self.last_command.store(found.cast_mut(), Relaxed);
    }

    pub fn names(&self) -> ClientNames {
        self.names.lock().clone()
    }

    pub fn change_names(&self, change: impl FnOnce(&mut ClientNames)) {
        change(&mut self.names.lock());
    }

    /// Closes the connection as soon as its worker can. Returns whether this is the first call.
    pub fn kill(&self) -> bool {
        let is_first = !self.killed.swap(true, Relaxed);
        self.wake();
        is_first
    }

    pub fn is_killed(&self) -> bool {
        self.killed.load(Relaxed)
    }

    /// Sends bytes outside of any reply. Returns how many bytes, including replies, are unsent.
    pub fn send(&self, bytes: &[u8]) -> u64 {
        self.write_inbox(|inbox| inbox.extend_from_slice(bytes))
    }

    /// Like [`Client::send`], for a push message without its first byte, the only one that depends on the protocol
    /// version.
    pub fn push(&self, message: &[u8]) -> u64 {
        self.write_inbox(|inbox| {
            // Read it under the inbox's lock, so that the byte fits the protocol at the message's place in the output.
            inbox.push(if self.protocol.load(Relaxed) == 3 { b'>' } else { b'*' });
            inbox.extend_from_slice(message);
        })
    }

    fn write_inbox(&self, write: impl FnOnce(&mut Vec<u8>)) -> u64 {
        let mut inbox = self.inbox.lock();
        let was_empty = inbox.is_empty();
        write(&mut inbox);
        let waiting = inbox.len() as u64;
        self.inbox_filled.store(true, Relaxed);
        drop(inbox);
        // If the inbox had bytes before, the connection has already been woken and takes everything at once.
        if was_empty {
            self.wake();
        }
        waiting + self.output_bytes.load(Relaxed)
    }

    /// Takes the messages that other threads have sent.
    #[inline]
    pub fn take_inbox(&self) -> Option<Vec<u8>> {
        if !self.inbox_filled.load(Relaxed) {
            return None;
        }
        self.empty(&mut self.inbox.lock())
    }

    fn empty(&self, inbox: &mut Vec<u8>) -> Option<Vec<u8>> {
        self.inbox_filled.store(false, Relaxed);
        Some(std::mem::take(inbox)).filter(|bytes| !bytes.is_empty())
    }

    /// Changes the protocol version of future messages. Returns the pending ones, which have the old version.
    pub fn set_protocol(&self, protocol: u8) -> Option<Vec<u8>> {
        let mut inbox = self.inbox.lock();
        self.protocol.store(protocol, Relaxed);
        self.empty(&mut inbox)
    }

    /// The number of the worker that serves it.
    pub fn worker(&self) -> usize {
        self.worker.load(Relaxed)
    }

    /// Sets the waker of the connection's task.
    pub fn set_waker(&self, waker: &Waker) {
        let mut current = self.waker.lock();
        if !current.as_ref().is_some_and(|current| current.will_wake(waker)) {
            *current = Some(waker.clone());
        }
    }

    /// Makes the worker check the connection again.
    pub fn wake(&self) {
        if let Some(waker) = &*self.waker.lock() {
            waker.wake_by_ref();
        }
    }

    /// Whether the client has connected to `tls-port`. Redirects then name that port of other nodes.
    #[inline]
    pub fn uses_tls(&self) -> bool {
        self.tls.is_on.load(Relaxed)
    }
}

/// All connections by id, and whether commands are paused (`CLIENT PAUSE`).
pub struct Clients {
    clock: Arc<dyn Clock>,
    all: Mutex<ClientTable>,
    next_id: AtomicU64,
    pause: Mutex<PauseEnds>,
    /// The [`WriteHold`]s in force, which are independent of a pause.
    write_holds: AtomicU8,
    /// Checked before taking the lock.
    may_be_paused: AtomicBool,
    /// The buffers of all unauthenticated connections, in bytes.
    unauthenticated_bytes: AtomicU64,
}

#[derive(Default)]
struct ClientTable {
    by_id: BTreeMap<u64, Arc<Client>>,
    /// The number of connections of each worker. Workers that never had any may be missing.
    served: Vec<usize>,
}

fn count(served: &mut Vec<usize>, worker: usize) {
    if served.len() <= worker {
        served.resize(worker + 1, 0);
    }
    served[worker] += 1;
}

/// When the two kinds of `CLIENT PAUSE` end, on the clock of [`Clock::steady_ms`].
#[derive(Clone, Copy, Default, Debug)]
struct PauseEnds {
    all_ms: u64,
    writes_ms: u64,
}

impl PauseEnds {
    fn in_force(self, now_ms: u64) -> Option<Pause> {
        if self.all_ms > now_ms {
            Some(Pause { until_ms: self.all_ms, writes_only: false })
        } else if self.writes_ms > now_ms {
            Some(Pause { until_ms: self.writes_ms, writes_only: true })
        } else {
            None
        }
    }
}

/// Why writes are held. Each reason is a bit.
#[derive(Clone, Copy, Debug)]
pub enum WriteHold {
    /// A replica is about to become the primary.
    HandOver = 1,
    /// The node saves its data for the last time.
    Stop = 2,
    /// The replicas were told that no write follows in this epoch.
    StreamEnd = 4,
}

/// Which commands are paused, and until when.
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq)]
pub struct Pause {
    /// On the clock of [`Clock::steady_ms`].
    pub until_ms: u64,
    /// Whether only commands that may write are paused.
    pub writes_only: bool,
}

impl Clients {
    pub fn new(clock: Arc<dyn Clock>) -> Clients {
        Clients {
            clock,
            all: Mutex::default(),
            next_id: AtomicU64::new(0),
            pause: Mutex::default(),
            write_holds: AtomicU8::new(0),
            may_be_paused: AtomicBool::new(false),
            unauthenticated_bytes: AtomicU64::new(0),
        }
    }

    /// An id for a new connection. Ids are never reused.
    pub fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Relaxed) + 1
    }

    /// Continues the ids at a random number, once. Behind a load balancer, the id that a client got from one node then names no
    /// stranger on another.
    pub fn randomize_ids(&self) {
        const FIRST: u64 = 1 << 20;
        if self.next_id.load(Relaxed) < FIRST {
            self.next_id.fetch_max(FIRST + RandomState::new().hash_one(0) % (1 << 30), Relaxed);
        }
    }

    pub fn add(&self, client: Arc<Client>) {
        let ClientTable { by_id, served } = &mut *self.all.lock();
        count(served, client.worker());
        by_id.insert(client.id, client);
    }

    pub fn remove(&self, id: u64) {
        let ClientTable { by_id, served } = &mut *self.all.lock();
        if let Some(client) = by_id.remove(&id) {
            served[client.worker()] -= 1;
            self.set_unauthenticated_bytes(&client, 0);
        }
    }

    /// Records that another worker serves a connection from now on.
    pub fn set_worker(&self, client: &Client, to: usize) {
        let ClientTable { by_id, served } = &mut *self.all.lock();
        let from = client.worker.swap(to, Relaxed);
        if by_id.contains_key(&client.id) {
            served[from] -= 1;
            count(served, to);
        }
    }

    pub fn len(&self) -> usize {
        self.all.lock().by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.all.lock().by_id.get(&id).cloned()
    }

    /// All connections, oldest first.
    pub fn all(&self) -> Vec<Arc<Client>> {
        self.all.lock().by_id.values().cloned().collect()
    }

    /// The worker with the fewest connections, of the first `workers`.
    pub fn least_loaded_worker(&self, workers: usize) -> usize {
        let ClientTable { served, .. } = &*self.all.lock();
        (0..workers).min_by_key(|&worker| served.get(worker).copied().unwrap_or(0)).unwrap_or(0)
    }

    /// Pauses all commands, or those that may write. An active pause of the same kind can only be extended.
    pub fn pause(&self, until_ms: u64, writes_only: bool) {
        let mut ends = self.pause.lock();
        if ends.in_force(self.clock.steady_ms()).is_none() {
            self.all().iter().for_each(|client| client.is_held_by_pause.store(false, Relaxed));
        }
        let end = if writes_only { &mut ends.writes_ms } else { &mut ends.all_ms };
        *end = until_ms.max(*end);
        self.update_may_be_paused(&ends);
    }

    /// Whether a command of the client waits for the end of a pause.
    pub fn is_held_by_pause(&self, client: &Client) -> bool {
        client.is_held_by_pause.load(Relaxed) && self.paused().is_some()
    }

    pub fn unpause(&self) {
        let mut ends = self.pause.lock();
        *ends = PauseEnds::default();
        self.update_may_be_paused(&ends);
        drop(ends);
        self.all().iter().for_each(|client| client.wake());
    }

    /// Starts or stops holding writes, independent of any pause and of the other reasons.
    pub fn hold_writes(&self, reason: WriteHold, holds: bool) {
        let ends = self.pause.lock();
        if holds {
            self.write_holds.fetch_or(reason as u8, Relaxed);
        } else {
            self.write_holds.fetch_and(!(reason as u8), Relaxed);
        }
        self.update_may_be_paused(&ends);
        drop(ends);
        if !holds {
            self.all().iter().for_each(|client| client.wake());
        }
    }

    pub fn holds_writes_for(&self, reason: WriteHold) -> bool {
        self.write_holds.load(Relaxed) & reason as u8 != 0
    }

    pub fn holds_writes(&self) -> bool {
        self.write_holds.load(Relaxed) != 0
    }

    /// Updates whether commands may have to wait. The caller holds the lock of the pause.
    fn update_may_be_paused(&self, ends: &PauseEnds) {
        self.may_be_paused.store(ends.all_ms.max(ends.writes_ms) > 0 || self.holds_writes(), Relaxed);
    }

    /// Whether some commands may have to wait.
    #[inline]
    pub fn may_be_paused(&self) -> bool {
        self.may_be_paused.load(Relaxed)
    }

    /// The active pause, if any.
    #[inline]
    pub fn paused(&self) -> Option<Pause> {
        if self.may_be_paused() { self.pause_in_force() } else { None }
    }

    #[cold]
    fn pause_in_force(&self) -> Option<Pause> {
        let mut ends = self.pause.lock();
        let pause = ends.in_force(self.clock.steady_ms());
        if pause.is_none() {
            *ends = PauseEnds::default();
            self.update_may_be_paused(&ends);
        }
        let is_of_all = pause.is_some_and(|pause| !pause.writes_only);
        if self.holds_writes() && !is_of_all {
            return Some(Pause { until_ms: u64::MAX, writes_only: true });
        }
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::testing::TestClock;
    use std::net::{Ipv4Addr, SocketAddr};
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;

    /// Counts its wake-ups.
    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    fn client() -> Client {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        Client::new(1, address, address, -1, 0, TestClock::stopped_at(1))
    }

    #[test]
    fn messages_taken_together_wake_a_connection_once() {
        let (client, wake_counter) = (client(), Arc::new(WakeCounter::default()));
        client.set_waker(&wake_counter.clone().into());
        assert_eq!(client.take_inbox(), None);
        assert_eq!((client.send(b"one"), client.send(b"two")), (3, 6));
        assert_eq!(wake_counter.0.load(Relaxed), 1);
        assert_eq!(client.take_inbox().as_deref(), Some(&b"onetwo"[..]));
        assert_eq!(client.take_inbox(), None);
        client.send(b"three");
        assert_eq!(wake_counter.0.load(Relaxed), 2);
    }

    #[test]
    fn unsent_messages_and_replies_are_counted_together() {
        let client = client();
        client.set_buffer_sizes(BufferSizes { output: 100, ..BufferSizes::default() });
        assert_eq!(client.send(b"12345"), 105);
    }

    #[test]
    fn a_shorter_or_weaker_pause_changes_nothing() {
        let clients = Clients::new(TestClock::stopped_at(1));
        let later = 100_000;
        clients.pause(later, true);
        clients.pause(later - 50_000, true);
        assert_eq!(clients.paused(), Some(Pause { until_ms: later, writes_only: true }));
        clients.pause(later - 50_000, false);
        clients.pause(later + 1, true);
        // Reads continue when their own pause ends.
        assert_eq!(clients.paused(), Some(Pause { until_ms: later - 50_000, writes_only: false }));
        clients.unpause();
        assert_eq!(clients.paused(), None);
    }

    #[test]
    fn a_message_has_the_protocol_of_its_time() {
        let client = client();
        client.push(b"1\r\n");
        assert_eq!(client.set_protocol(3).as_deref(), Some(&b"*1\r\n"[..]));
        client.push(b"1\r\n");
        assert_eq!(client.take_inbox().as_deref(), Some(&b">1\r\n"[..]));
        assert_eq!(client.set_protocol(2), None);
    }
}
