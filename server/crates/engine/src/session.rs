//! The state of a connection: its database, protocol, login and modes.

mod routing;
mod subscriptions;

use super::blocking::BlockedCommand;
use super::clients::Client;
use super::row::Flags;
use super::tracking::TrackingOptions;
use crate::Engine;
use crate::acl::{User, UserQuota};
use crate::cache::{ConnectionPermit, GuardScan, JoinedLoads};
use crate::cluster::{AccessNeeded, ClusterView, RequestTicket};
use crate::forwarding::Forwarding;
use crate::migration::PendingMigration;
use crate::replication::{AcksNeeded, AwaitedAcks, HeldReply, ReplicaHandshake, Replication, StreamMark, SyncRequest};
use crate::transaction::{TransactionQueue, WatchedKey};
use larder_config::Durability;
use larder_request::reply::Reply;
use larder_store::snapshot::EarlyCapture;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
pub use subscriptions::{SubscriptionKind, Subscriptions};

/// The reply mode that `CLIENT REPLY` sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ReplyMode {
    #[default]
    On,
    Off,
    /// Skip the reply to the next command.
    SkipNext,
    /// Skip the reply to this command.
    Skip,
}

/// The leases of several keys, see [`Session::leased_in_read`].
const SEVERAL: u64 = u64::MAX;

/// Whether several callers use a connection at the same time. Some client libraries share one among all callers, others
/// lend it to one after another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Sharing {
    #[default]
    Unknown,
    /// Nothing was sent while a request waited for its reply.
    Exclusive,
    Shared,
}

/// The value of `users_seen` before the user is known.
const NEVER: u64 = u64::MAX;

/// A user who may do nothing.
static NOBODY: LazyLock<Arc<User>> = LazyLock::new(|| Arc::new(User::nobody()));

/// The state of one connection. Only its worker accesses it.
pub struct Session {
    pub client: Arc<Client>,
    /// The selected database, 0 to 15.
    pub db: usize,
    /// Whether the client has logged in, or no password is set.
    pub authenticated: bool,
    /// The user with its permissions, as of `users_seen`.
    pub user: Arc<User>,
    users_seen: u64,
    /// Whether permissions have to be checked.
    is_restricted: bool,
    /// `None` unless the user has limits. They apply at the node that a client is connected to.
    pub quota: Option<Box<UserQuota>>,
    pub replies: ReplyMode,
    /// The worker that serves the connection.
    pub worker: usize,
    /// The blocking command that waits for a key.
    pub blocked_command: Option<Arc<BlockedCommand>>,
    /// The loads from origins that its requests wait for.
    pub joined_loads: Option<Box<JoinedLoads>>,
    /// The commands queued since `MULTI`.
    pub queue: Option<Box<TransactionQueue>>,
    pub watched: Vec<WatchedKey>,
    /// Whether a `GET` may wait for a lease. The connection decides that by what has arrived behind it.
    pub may_await_lease: bool,
    /// The hash of the key whose lease a request of the current read got. 0 if none has, [`SEVERAL`] if more than one
    /// key was leased.
    pub leased_in_read: u64,
    pub sharing: Sharing,
    /// Whether `EXEC` or a script is running. Its commands must not block.
    pub in_transaction: bool,
    /// Whether a script is running.
    pub in_script: bool,
    /// Whether that transaction holds the barrier. Its commands then lock their own stripes.
    pub holds_barrier: bool,
    /// Whether this session stands in for a connection that belongs to another worker.
    pub is_proxy: bool,
    /// The options of `CLIENT TRACKING`, if it is on.
    pub tracking: Option<Box<TrackingOptions>>,
    /// Whether this is the replication link from the primary. Its commands skip the gates and see expired keys.
    pub is_primary: bool,
    /// Whether a replica of the cluster follows the replication stream here.
    pub is_peer: bool,
    /// Whether the connection transfers keys of slots that this node is importing.
    pub is_slot_import: bool,
    /// Permits from rules that limit the connections to their keys.
    pub connection_permits: Vec<ConnectionPermit>,
    /// Whether another node uses the connection to forward its clients' commands.
    pub is_forwarder: bool,
    /// Whether it forwards those of one user, whose permissions apply.
    pub is_for_user: bool,
    /// The commands that other nodes are running for this connection.
    pub forwarding: Option<Box<Forwarding>>,
    /// Whether the client has sent a command that only cluster clients use: `CLUSTER SLOTS`, `SHARDS` or `NODES`,
    /// `READONLY`, `READWRITE` or `ASKING`.
    pub is_cluster_client: bool,
    /// Whether the client has sent `INFO` without a section.
    pub has_read_info: bool,
    /// Whether the client knows no redirections at all, as it speaks another protocol.
    pub is_memcached: bool,
    /// The deadline in `Clock::steady_ms` of a command that waits until some node serves its slot.
    pub slot_wait_until_ms: Option<u64>,
    /// The topology version for which its subscriptions were last checked.
    pub topology_seen: u64,
    /// The pending cluster change that its command has requested.
    pub cluster_request: Option<RequestTicket>,
    /// The keys that its command is sending to another server.
    pub migration: Option<Box<PendingMigration>>,
    /// The progress of a command that runs in steps.
    pub guard_scan: Option<Box<GuardScan>>,
    /// The pending list of hot keys that its command has requested.
    pub hot_keys_request: Option<u64>,
    /// The survey that `CACHE.TOP` waits for, and until when it prefers that to an older one, in `Clock::steady_ms`.
    pub survey_request: Option<(u64, u64)>,
    /// A long string that is being captured for a snapshot before the current command changes its key.
    pub snapshot_capture: Option<EarlyCapture>,
    /// Whether the primary has asked for an acknowledgement.
    pub ack_requested: bool,
    /// What a replica has announced with `REPLCONF`, and its `PSYNC` request.
    pub replica_info: Option<Box<ReplicaHandshake>>,
    pub psync_request: Option<Box<SyncRequest>>,
    /// Whether the replica has sent an acknowledgement since the last check.
    pub has_acked: bool,
    /// What `WAIT` is waiting for.
    pub awaited_acks: Option<AwaitedAcks>,
    /// The durability that the client has chosen, if any.
    pub durability: Option<Durability>,
    /// Replies that wait for their writes to become durable, oldest first.
    pub held_replies: VecDeque<HeldReply>,
    /// The stream offset after the last write whose reply was checked for durability.
    pub checked_write_offset: u64,
    /// The stream position that the current reply depends on, if it was taken while the command ran.
    pub read_mark: Option<StreamMark>,
    /// `None` without subscriptions.
    pub subscriptions: Option<Box<Subscriptions>>,
}

impl Session {
    pub fn new(client: Arc<Client>, authenticated: bool) -> Session {
        let worker = client.worker();
        Session {
            client,
            db: 0,
            authenticated,
            user: NOBODY.clone(),
            users_seen: NEVER,
            is_restricted: true,
            quota: None,
            replies: ReplyMode::On,
            worker,
            blocked_command: None,
            joined_loads: None,
            queue: None,
            watched: Vec::new(),
            may_await_lease: true,
            leased_in_read: 0,
            sharing: Sharing::Unknown,
            in_transaction: false,
            in_script: false,
            holds_barrier: false,
            is_proxy: false,
            tracking: None,
            is_primary: false,
            is_peer: false,
            is_slot_import: false,
            connection_permits: Vec::new(),
            is_forwarder: false,
            is_for_user: false,
            forwarding: None,
            is_cluster_client: false,
            has_read_info: false,
            is_memcached: false,
            slot_wait_until_ms: None,
            topology_seen: 0,
            cluster_request: None,
            migration: None,
            guard_scan: None,
            hot_keys_request: None,
            survey_request: None,
            snapshot_capture: None,
            ack_requested: false,
            replica_info: None,
            psync_request: None,
            has_acked: false,
            awaited_acks: None,
            durability: None,
            held_replies: VecDeque::new(),
            checked_write_offset: 0,
            read_mark: None,
            subscriptions: None,
        }
    }

    /// A session that stands in for a connection while another worker runs its command.
    pub fn proxy(client: Arc<Client>, db: usize, worker: usize) -> Session {
        Session { db, worker, is_proxy: true, ..Session::new(client, true) }
    }

    /// Whether permissions have to be checked: the user may not do everything.
    #[inline]
    pub fn is_restricted(&self) -> bool {
        self.is_restricted
    }

    /// Notices changes of users. Called before each batch, and after each command that others may have overtaken.
    #[inline]
    pub fn follow_users(&mut self, engine: &Engine) {
        if self.users_seen != engine.users.generation() {
            self.update_user(engine);
        }
    }

    /// Makes the next [`Session::follow_users`] look up the user again.
    pub fn forget_user(&mut self) {
        self.users_seen = NEVER;
    }

    /// Logs in another node, which needs no user. The caller has set what it does.
    pub fn log_in_node(&mut self) {
        self.forget_user();
        self.set_authenticated(true);
    }

    #[cold]
    fn update_user(&mut self, engine: &Engine) {
        self.users_seen = engine.users.generation();
        self.authenticated |= self.client.tls.has_new_login.swap(false, Relaxed);
        let is_of_node =
            self.is_primary || self.is_peer || self.is_slot_import || self.is_forwarder && !self.is_for_user;
        // The connections of a deleted user have been killed, even if there is a new one of the same name.
        let user = engine.users.get(&self.client.names().user).filter(|_| !self.client.is_killed() || self.is_proxy);
        self.is_restricted = !is_of_node && user.as_ref().is_none_or(|user| !user.is_unrestricted());
        self.user = user.unwrap_or_else(|| NOBODY.clone());
        let is_limited = self.is_of_client() && !self.is_peer && !self.awaits_login(engine);
        let limited = engine.users.limited(&self.user.name).filter(|_| is_limited);
        self.quota = limited.map(|user| UserQuota::renew(self.quota.take(), &self.client, user));
    }

    /// Logs the client in.
    pub fn log_in(&mut self, user: &User) {
        self.client.change_names(|names| names.user.clone_from(&user.name));
        self.forget_user();
        self.set_authenticated(true);
    }

    /// Whether a client sends the commands, not another node.
    pub fn is_of_client(&self) -> bool {
        !(self.is_primary || self.is_slot_import || self.is_forwarder || self.is_proxy)
    }

    /// Records that the client got the lease of the key with this hash.
    pub fn note_lease(&mut self, hash: u64) {
        self.leased_in_read = if self.may_wait_for(hash) { hash } else { SEVERAL };
    }

    /// Whether a `GET` of the key with this hash may wait for a lease.
    ///
    /// The client of a pipeline may not read any reply until it has them all. So it must not wait for one key while others wait
    /// for it to load another one.
    pub fn may_wait_for(&self, hash: u64) -> bool {
        self.leased_in_read == 0 || self.leased_in_read == hash
    }

    /// Whether the connection still has to log in.
    #[inline]
    pub fn awaits_login(&self, engine: &Engine) -> bool {
        !self.authenticated && engine.users.need_login() && !self.client.tls.has_new_login.load(Relaxed)
    }

    /// Sets whether the connection is logged in.
    pub fn set_authenticated(&mut self, authenticated: bool) {
        self.authenticated = authenticated;
        self.client.awaits_login.store(!authenticated, Relaxed);
    }

    pub fn select(&mut self, db: usize) {
        self.db = db;
        self.client.db.store(db as u8, Relaxed);
    }

    /// Marks the connection as one of a cluster client.
    pub fn note_cluster_client(&mut self) {
        self.is_cluster_client = true;
        self.client.is_forwarded.store(false, Relaxed);
    }

    /// The slot access that a command with these flags needs.
    #[inline]
    pub fn access_needed(&self, flags: Flags, is_channel: bool) -> AccessNeeded {
        AccessNeeded::new(flags, self.client.reads_replica.load(Relaxed), is_channel, self.client.uses_tls())
    }

    /// The durability that the connection's replies wait for.
    #[inline]
    pub fn durability(&self, engine: &Engine) -> Durability {
        self.durability.unwrap_or_else(|| engine.replication.durability())
    }

    /// Whether the connection's blocking command, or its read from an origin, must go on waiting.
    pub fn is_blocked(&self, now_ms: u64) -> bool {
        self.blocked_command
            .as_ref()
            .is_some_and(|blocked| !self.client.is_unblocked() && !blocked.needs_attention(now_ms))
            || self.joined_loads.as_ref().is_some_and(|joined| joined.is_waiting())
    }

    /// Whether the connection watches keys on another node.
    pub fn is_watching_elsewhere(&self) -> bool {
        self.forwarding.as_ref().is_some_and(|forwarding| forwarding.watching().is_some())
    }

    /// Whether the next command waits for replies to forwarded commands.
    pub fn awaits_forwarded(&self) -> bool {
        self.forwarding.as_ref().is_some_and(|forwarding| forwarding.is_awaited())
    }

    /// Whether this was the link from a primary that the node no longer follows.
    pub fn is_former_primary(&self) -> bool {
        self.is_primary && self.client.is_killed()
    }

    /// Whether the connection's `WAIT` must go on waiting.
    pub fn awaits_acks(&self, engine: &Engine, now_ms: u64) -> bool {
        self.awaited_acks.is_some_and(|awaited| {
            let needs_file = matches!(awaited.needed, AcksNeeded::AppendOnlyFiles { is_own: true, .. });
            let is_over = engine.replication.is_acked(awaited.offset, awaited.needed)
                || now_ms >= awaited.until_ms
                || needs_file && !engine.aof.is_on();
            !is_over && !self.client.is_unblocked()
        })
    }

    /// Bytes of the queued commands.
    pub fn queued_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.bytes())
    }

    /// Whether the connection has any subscription.
    #[inline]
    pub fn is_subscriber(&self) -> bool {
        self.subscriptions.is_some()
    }

    /// Whether the connection is in `MONITOR` mode.
    pub fn is_monitor(&self) -> bool {
        self.client.monitor.load(Relaxed)
    }

    /// Starts `MONITOR` mode.
    pub fn start_monitor(&mut self, engine: &Engine) {
        if !self.client.monitor.swap(true, Relaxed) {
            engine.monitors.fetch_add(1, Relaxed);
        }
    }

    /// Ends `MONITOR` mode, if it is on. `RESET` and closing the connection call this.
    pub fn stop_monitor(&mut self, engine: &Engine) {
        self.client.mark_active();
        if self.client.monitor.swap(false, Relaxed) {
            engine.monitors.fetch_sub(1, Relaxed);
        }
    }

    /// Forgets shard channels whose subscriptions an installed topology has ended. Called for each new view, by a
    /// worker that has entered the barrier.
    #[inline]
    pub fn follow_topology(&mut self, view: &ClusterView, node: &Engine) {
        if self.topology_seen != view.version {
            self.topology_seen = view.version;
            self.forget_ended_channels(node);
        }
    }

    /// Ends a batch: wakes the senders if the stream has grown while they slept, and holds the batch's replies if they
    /// wait for the append-only file.
    #[inline]
    pub fn end_batch(&mut self, replication: &Replication, reply: &Reply) {
        let duties = replication.batch_duties();
        if duties != 0 {
            let held_replies = (!self.is_primary).then_some(&mut self.held_replies);
            replication.run_batch_duties(duties, &self.client, held_replies, reply);
        }
    }
}
