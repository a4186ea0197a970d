//! Which connections wait for whose lease, on this node and on others. A wait that closes a cycle may keep a loader from its pool's
//! connections, and [`PoolProbe`] decides when to end it.

use crate::clients::{Client, Clients};
use crate::endpoint::Endpoint;
use larder_base::hash::ProcessHasher;
use larder_rules::lease::{HostWaits, LoadHabits, PoolProbe};
use parking_lot::{Mutex, MutexGuard};
use std::hash::BuildHasher;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

/// The longest chain of clients that wait for each other in which a cycle is found.
const WAIT_CHAIN_MAX: usize = 64;

/// The number of places for the waits of hosts. Hosts that share one count as one.
const HOSTS: usize = 1024;

/// The number of places for leases on other nodes. A newer lease takes the place of an older one.
const REMOTE_HOLDERS: usize = 1024;

/// The number of places for the latest wait for a holder's leases. Holders that share one count as one.
const HOLDERS: usize = 1024;

/// Where the chain of lease holders leads for which a read is about to wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WaitCycle {
    /// To a client that is not waiting.
    #[default]
    None,
    /// The read's own connection holds the lease. A pool may have lent it to another caller.
    OwnLease,
    /// Back to the read's connection, through others. Unless callers share them, none of these will set its key.
    ThroughOthers,
}

impl WaitCycle {
    /// Notes that a client is about to wait for the client with the id `holder`, and follows the chain.
    pub fn find(clients: &Clients, client: &Client, holder: Option<u64>) -> WaitCycle {
        let other = holder.filter(|holder| *holder != client.id);
        client.awaited_holder.store(other.unwrap_or(0), SeqCst);
        let awaited_by = |id: &u64| Some(clients.get(*id)?.awaited_holder.load(SeqCst));
        if holder == Some(client.id) {
            WaitCycle::OwnLease
        } else if std::iter::successors(other, awaited_by).take(WAIT_CHAIN_MAX).any(|id| id == client.id) {
            WaitCycle::ThroughOthers
        } else {
            WaitCycle::None
        }
    }
}

/// The client of this node that last got a key's lease from another node.
#[derive(Clone, Copy, Default)]
struct RemoteHolder {
    key_hash: u64,
    client: u64,
    until_ms: u64,
}

/// The waits for leases of this node's clients. Times are in `Clock::steady_ms`.
pub struct PoolWaits {
    hosts: Box<[Mutex<HostWaits>]>,
    host_habits: Box<[Mutex<LoadHabits>]>,
    remote_holders: Box<[Mutex<RemoteHolder>]>,
    awaited_ms: Box<[AtomicU64]>,
}

impl Default for PoolWaits {
    fn default() -> PoolWaits {
        PoolWaits {
            hosts: (0..HOSTS).map(|_| Mutex::default()).collect(),
            host_habits: (0..HOSTS).map(|_| Mutex::default()).collect(),
            awaited_ms: (0..HOLDERS).map(|_| AtomicU64::default()).collect(),
            remote_holders: (0..REMOTE_HOLDERS).map(|_| Mutex::default()).collect(),
        }
    }
}

impl PoolWaits {
    /// Counts a client among the waiting connections of its host. Returns whether its wait is new.
    pub fn begin(&self, client: &Client, now_ms: u64) -> bool {
        let is_new = !client.awaits_lease.swap(true, Relaxed);
        if is_new {
            self.host_of(client).begin(now_ms);
            self.awaited_ms_of(client.id).fetch_max(now_ms, Relaxed);
            self.awaited_ms_of(client.awaited_holder.load(SeqCst)).fetch_max(now_ms, Relaxed);
        }
        is_new
    }

    /// When a client last began a wait, or another began one for its lease.
    fn awaited_ms_of(&self, client: u64) -> &AtomicU64 {
        &self.awaited_ms[client as usize % HOLDERS]
    }

    /// Notes that a client no longer waits, if it did.
    pub fn end(&self, client: &Client) {
        client.awaited_holder.store(0, Relaxed);
        if client.awaits_lease.swap(false, Relaxed) {
            self.host_of(client).end();
        }
    }

    /// Shortens a wait of `wait_ms` if it may keep a loader from its pool's connections. With 0 the read gets nil. A read that
    /// has just arrived `is_new`.
    pub fn limit(&self, client: &Client, cycle: WaitCycle, is_new: bool, wait_ms: u64, now_ms: u64) -> u64 {
        let mut probe = client.pool_probe.lock();
        let mut host = self.host_of(client);
        if is_new && probe.passes(&mut host, now_ms) {
            0
        } else if cycle == WaitCycle::None {
            wait_ms
        } else if is_new {
            wait_ms.min(PoolProbe::FIRST_MS)
        } else {
            wait_ms.min(probe.wait_ms(&mut host, self.awaited_ms_of(client.id).load(Relaxed), now_ms))
        }
    }

    /// Notes that a client has got the lease of a key on another node.
    pub fn note_remote_holder(&self, db: usize, key: &[u8], client: &Client, until_ms: u64) {
        let key_hash = ProcessHasher.hash_one((db, key));
        *self.remote_holders[key_hash as usize % REMOTE_HOLDERS].lock() =
            RemoteHolder { key_hash, client: client.id, until_ms };
    }

    /// The id of the client that probably holds the lease of a key on another node. A wrong answer costs at most a probe.
    pub fn remote_holder(&self, db: usize, key: &[u8], now_ms: u64) -> Option<u64> {
        let key_hash = ProcessHasher.hash_one((db, key));
        let holder = *self.remote_holders[key_hash as usize % REMOTE_HOLDERS].lock();
        (holder.key_hash == key_hash && now_ms < holder.until_ms).then_some(holder.client)
    }

    /// A small number for the host of a client.
    pub fn host_id(client: &Client) -> u16 {
        let ip = match &client.address {
            Endpoint::Tcp(address) => Some(address.ip()),
            Endpoint::Unix(_) => None,
        };
        (ProcessHasher.hash_one(ip) as usize % HOSTS) as u16
    }

    /// How the host with this [id](PoolWaits::host_id) loads keys.
    pub fn habits_of(&self, host: u16) -> MutexGuard<'_, LoadHabits> {
        self.host_habits[usize::from(host)].lock()
    }

    fn host_of(&self, client: &Client) -> MutexGuard<'_, HostWaits> {
        self.hosts[usize::from(PoolWaits::host_id(client))].lock()
    }
}
