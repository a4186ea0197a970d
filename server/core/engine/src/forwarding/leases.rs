//! Leases on other nodes: those that a connection has got, and its reads that wait for one.
//!
//! A connection between nodes must not wait. So the other node refuses such a read, and this one asks again. Requests that
//! were sent in between would then run before the read, which only the connection's own fill may do. Any other ends the wait:
//! a `GET` gets the nil that it would have got at first, and the other node is told. An `MGET` needs the values of its other
//! keys, so later writes stay behind it, and it runs once more in a transaction, where nothing waits.

use super::{ForwardedRequest, Forwarding, RETRY_MS};
use crate::clients::{Client, Clients};
use crate::cluster::ClusterView;
use crate::key_watchers::{PoolWaits, WaitCycle};
use crate::peer_reply::{OutgoingRequest, PeerConnectionOptions, RemoteLease, encode_request};
use larder_wire::slot;

/// The maximum number of leases on other nodes to remember for a connection. Older ones end by timeout.
const LEASES_MAX: usize = 64;

/// For how long after a nil its caller may read again, or its report may still be on the way.
const YOUNG_NIL_MS: u64 = 1000;

/// The token for a nil that the other node does not know of.
pub(super) const NO_TOKEN: u64 = 0;

/// A lease that the client has not answered with a write.
pub(super) struct OpenLease {
    lease: RemoteLease,
    /// When the client got nil, and when its load must have ended, in `Clock::steady_ms`.
    since_ms: u64,
    until_ms: u64,
    is_read_again: bool,
}

/// A request behind reads that wait for a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaterRequest<'a> {
    /// It may wait for this key's lease itself.
    Get {
        key: &'a [u8],
        is_read_only: bool,
    },
    /// It may be the fill of this key.
    Set(&'a [u8]),
    /// It changes nothing.
    Read,
    Other,
}

impl LaterRequest<'_> {
    pub fn is_read(self) -> bool {
        matches!(self, LaterRequest::Get { is_read_only: true, .. } | LaterRequest::Read)
    }
}

/// What a forwarded command may have to do with leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaseRole {
    #[default]
    None,
    Get,
    /// A read of several keys under `lease-mget`.
    GetMany,
    Set,
}

/// The wait of a forwarded command for a lease. Times are in `Clock::steady_ms`.
#[derive(Clone, Copy, Debug, Default)]
pub struct RemoteLeaseWait {
    pub(super) role: LeaseRole,
    pub(super) may_wait: bool,
    /// Whether it goes on waiting when other reads arrive: its rule has `lease-blocking`.
    delays_reads: bool,
    /// Whether it does not wait because it may come from the connection's own loader.
    pub(super) is_reread: bool,
    /// The `lease-time` of its rule, if this node knows one.
    pub load_ms: Option<u64>,
    /// When the connection began to wait, which may have been for an earlier read.
    since_ms: Option<u64>,
    /// Set once the other node has asked it to wait.
    until_ms: Option<u64>,
}

impl RemoteLeaseWait {
    pub fn new(role: LeaseRole, may_wait: bool, delays_reads: bool, since_ms: Option<u64>) -> RemoteLeaseWait {
        RemoteLeaseWait { role, may_wait, delays_reads, since_ms, ..RemoteLeaseWait::default() }
    }

    /// The other node asks the read to wait, for at most `wait_ms` in all.
    pub(super) fn begin(&mut self, now_ms: u64, wait_ms: u64) {
        if self.may_wait {
            self.until_ms.get_or_insert(*self.since_ms.get_or_insert(now_ms) + wait_ms);
        }
    }

    pub(super) fn is_over(&self, now_ms: u64) -> bool {
        !self.may_wait || self.until_ms.is_some_and(|until_ms| now_ms >= until_ms)
    }

    /// When a load that begins now must have ended.
    pub(super) fn load_end_ms(&self, now_ms: u64) -> u64 {
        self.load_ms.map_or(u64::MAX, |load_ms| now_ms + load_ms)
    }

    /// When the wait began, if there was one.
    pub(super) fn waited_since_ms(&self) -> Option<u64> {
        self.until_ms.and(self.since_ms)
    }
}

impl Forwarding {
    /// Takes the leases that the client got, because its connection has closed. Leases that are granted later are released
    /// when their reply arrives (`ReplyHandle::lease_release`).
    pub fn take_leases(&mut self) -> Vec<RemoteLease> {
        self.pending.iter_mut().for_each(|forwarded| forwarded.collect_replies(0));
        let just_granted = self.pending.iter().filter_map(ForwardedRequest::lease);
        let leases = std::mem::take(&mut self.leases).into_iter().map(|open| open.lease).chain(just_granted);
        leases.filter(|lease| lease.token != NO_TOKEN).collect()
    }

    /// Whether the client has just got nil from another node, and has not sent the value yet.
    pub fn has_young_nil(&self, now_ms: u64) -> bool {
        self.leases.front().is_some_and(|newest| now_ms < newest.since_ms + YOUNG_NIL_MS)
    }

    /// Notes that the client has sent another request, which may end the waits in front of it. `None` stands for an invalid one.
    pub fn note_request<'a>(&mut self, db: usize, request: impl FnOnce() -> Option<LaterRequest<'a>>) {
        if !self.has_yielding_reads && !self.has_delaying_reads || self.is_idle() {
            return;
        }
        let request = request().unwrap_or(LaterRequest::Other);
        let is_awaited = |key| {
            self.pending
                .back()
                .is_some_and(|last| last.lease_wait.role != LeaseRole::GetMany && last.key() == Some(key))
        };
        let (joins, is_own_fill) = match request {
            LaterRequest::Get { key, .. } => (is_awaited(key), false),
            LaterRequest::Set(key)
                if self.leases.iter().any(|OpenLease { lease, .. }| lease.db == db && *lease.key == *key) =>
            {
                // A read that changes a TTL is a write, too.
                let may_pass = self.pending.iter().all(|earlier| earlier.is_repeatable || !earlier.lease_wait.may_wait);
                (may_pass && is_awaited(key), may_pass)
            }
            _ => (false, false),
        };
        if !joins {
            self.stop_lease_waits(is_own_fill || request.is_read());
        }
    }

    /// Ends the waits for leases, if `spares_delaying` without those of rules with `lease-blocking`.
    pub(super) fn stop_lease_waits(&mut self, spares_delaying: bool) {
        if self.has_yielding_reads || self.has_delaying_reads && !spares_delaying {
            let waits = self.pending.iter_mut().map(|forwarded| &mut forwarded.lease_wait);
            waits.for_each(|wait| wait.may_wait &= spares_delaying && wait.delays_reads);
        }
        self.has_yielding_reads = false;
        self.has_delaying_reads &= spares_delaying;
    }

    /// Ends the wait of a read that may keep a loader from its pool's connections, and returns whether it has. It is for a
    /// connection with one caller at a time, and follows each [`Forwarding::poll`].
    #[inline]
    pub fn yield_to_pool(&mut self, clients: &Clients, client: &Client, pool_waits: &PoolWaits, now_ms: u64) -> bool {
        let is_waiting = |read: &&mut ForwardedRequest| read.lease_wait.may_wait && read.lease_wait.until_ms.is_some();
        let Some(read) = self.pending.front_mut().filter(is_waiting) else { return false };
        let holder = read.key().and_then(|key| pool_waits.remote_holder(read.db, key, now_ms));
        // The client may have filled the key since, and another node's client holds its next lease.
        let is_open = self.leases.iter().any(|open| open.lease.db == read.db && read.key() == Some(&open.lease.key));
        let holder = holder.filter(|holder| *holder != client.id || is_open);
        let cycle = WaitCycle::find(clients, client, holder);
        let is_new = pool_waits.begin(client, now_ms);
        read.lease_wait.may_wait = pool_waits.limit(client, cycle, is_new, RETRY_MS, now_ms) > 0;
        !read.lease_wait.may_wait
    }

    /// Decides whether a command that is about to be sent may wait. Returns whether it is the fill for one of the leases.
    pub(super) fn prepare_lease_wait(&mut self, forwarded: &mut ForwardedRequest, is_shared: bool) -> bool {
        let is_of_key =
            |OpenLease { lease, .. }: &OpenLease| lease.db == forwarded.db && forwarded.key() == Some(&lease.key);
        self.leases.retain(|open| forwarded.sent_ms < open.until_ms);
        let own = self.leases.iter().position(is_of_key);
        if forwarded.lease_wait.role == LeaseRole::Set {
            let is_fill = own.and_then(|at| self.leases.remove(at)).is_some();
            if is_fill && !is_shared {
                // Its caller may have read twice.
                self.leases.retain(|open| !is_of_key(open));
            }
            return is_fill;
        }
        let wait = &mut forwarded.lease_wait;
        // The client of a pipeline may have to load an earlier key, and read no reply until it has them all.
        wait.may_wait &= wait.delays_reads || self.is_idle() || self.has_yielding_reads;
        // The next read on the connection that has the lease may come from the loader, unless others share it.
        if let Some(at) = own.filter(|_| wait.may_wait) {
            wait.may_wait = std::mem::replace(&mut self.leases[at].is_read_again, true) || is_shared;
            wait.is_reread = !wait.may_wait;
        }
        self.has_yielding_reads = self.has_yielding_reads && !self.is_idle() || wait.may_wait && !wait.delays_reads;
        self.has_delaying_reads |= wait.may_wait && wait.delays_reads;
        false
    }

    /// Remembers a nil that the client has got, unless it has sent the key's value already. `options` and `wait` are its read's.
    pub(super) fn add_lease(
        &mut self,
        lease: RemoteLease,
        options: PeerConnectionOptions,
        wait: RemoteLeaseWait,
        view: &ClusterView,
        now_ms: u64,
    ) {
        let is_fill =
            |later: &ForwardedRequest| later.lease_wait.role == LeaseRole::Set && later.key() == Some(&lease.key);
        let is_of_key = |OpenLease { lease: known, .. }: &OpenLease| known.db == lease.db && known.key == lease.key;
        if lease.token == NO_TOKEN
            && !self.has_input_ended
            && let Some(to) = view.primary_id_of(slot::of(&lease.key).number())
        {
            let words = [&b"CLUSTER"[..], b"MISSED", &lease.key, b"AGAIN"];
            let request = encode_request(words.into_iter().take(if wait.is_reread { 4 } else { 3 }));
            // On the read's connection, the report joins the client's first nil and arrives before its write.
            let report = OutgoingRequest::without_reply(to, request);
            self.outgoing.push(OutgoingRequest { db: Some(lease.db), options, ..report });
        }
        if !self.pending.iter().take(LEASES_MAX).any(is_fill) {
            let is_read_again = self.leases.iter().any(is_of_key);
            self.leases.truncate(LEASES_MAX - 1);
            let until_ms = wait.load_end_ms(now_ms);
            self.leases.push_front(OpenLease { lease, since_ms: now_ms, until_ms, is_read_again });
        }
    }
}
