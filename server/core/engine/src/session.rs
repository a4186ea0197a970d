//! The state of a connection: its database, protocol, login and modes.

mod kind;
mod loads;
mod pending;
mod relaying;
mod routing;
mod subscriptions;

use super::clients::Client;
use super::row::Flags;
use super::tracking::TrackingOptions;
use crate::Engine;
use crate::acl::{User, UserQuota};
use crate::blocking::ReadTiming;
use crate::cache::ConnectionPermit;
use crate::cluster::{AccessNeeded, ClusterView};
use crate::forwarding::Forwarding;
use crate::replication::{AcksNeeded, HeldReply, ReplicaHandshake, Replication, StreamMark, SyncRequest, WriteDelay};
use crate::transaction::{TransactionQueue, WatchedKey};
pub use kind::{AfterInterruption, AtomicRun, ForwardedClients, SessionKind, WriteCause};
use larder_config::Durability;
use larder_request::reply::Reply;
pub use loads::{JoinedLoads, PolledReads};
pub use pending::{Awaited, AwaitedSurvey, Pending};
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
pub use subscriptions::Subscriptions;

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

/// The leases of several keys, see [`LeaseUse::granted_in_read`].
const SEVERAL: u64 = u64::MAX;

/// The value of `users_seen` before the user is known.
const NEVER: u64 = u64::MAX;

/// A user who may do nothing.
static NOBODY: LazyLock<Arc<User>> = LazyLock::new(|| Arc::new(User::nobody()));

/// The state of one connection. Only its worker accesses it.
pub struct Session {
    pub client: Arc<Client>,
    pub kind: SessionKind,
    /// The worker that serves the connection.
    pub worker: usize,
    /// The selected database.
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
    /// Permits from rules that limit the connections to their keys.
    pub connection_permits: Vec<ConnectionPermit>,
    pub replies: ReplyMode,
    pub pending: Pending,
    /// The commands queued since `MULTI`.
    pub queue: Option<Box<TransactionQueue>>,
    pub watched: Vec<WatchedKey>,
    /// The `EXEC` or script that is running.
    pub atomic: Option<AtomicRun>,
    pub leases: LeaseUse,
    /// The loads that its requests wait for.
    pub joined_loads: Option<Box<JoinedLoads>>,
    /// The same for a connection from another node, which asks again instead of waiting.
    pub polled_reads: Option<Box<PolledReads>>,
    /// Set while a read waits for a lease or a load.
    pub read_timing: Option<ReadTiming>,
    /// Whether requests have arrived since a read on this replica last waited for the primary's stream.
    pub has_new_input: bool,
    /// Set once a write has waited for a slow replica, until all received requests have run.
    pub write_delay: Option<WriteDelay>,
    /// The options of `CLIENT TRACKING`, if it is on.
    pub tracking: Option<Box<TrackingOptions>>,
    /// `None` without subscriptions.
    pub subscriptions: Option<Box<Subscriptions>>,
    pub cluster: ClusterAwareness,
    /// The commands that other nodes are running for this connection.
    pub forwarding: Option<Box<Forwarding>>,
    pub durable: DurableReplies,
    pub link: ReplicationLink,
}

/// How a connection uses leases, which decides whether its reads may wait for one.
#[derive(Clone, Copy, Debug)]
pub struct LeaseUse {
    /// Whether a `GET` may wait for a lease. The connection decides that by what has arrived behind it.
    pub may_await: bool,
    /// Whether the client has stopped sending, so that it cannot set a key any more.
    pub has_input_ended: bool,
    /// The hash of the key whose lease a request of the current read got. 0 if none has, `SEVERAL` if more than one
    /// key was leased.
    pub granted_in_read: u64,
    /// The hash of the key that it has last written after a nil, and the token of that nil.
    pub last_load: Option<(u64, u64)>,
    /// Its last write that answered a nil of its own. The loader's next writes share its fate.
    pub last_fill: Option<LastFill>,
    /// The hash of the key that it has last used as a counter or a lock.
    pub last_exempt: u64,
    /// Whether several callers use the connection at the same time: it has sent a request before another had its reply.
    pub is_shared: bool,
    /// When the first wait among the unanswered requests began, in `Clock::steady_ms`. Later waits count from there too, so
    /// that they do not add up.
    pub waiting_since_ms: Option<u64>,
}

/// The write at the end of a load under a lease.
#[derive(Clone, Copy, Debug)]
pub struct LastFill {
    pub rule_id: usize,
    /// Unix time in milliseconds.
    pub at_ms: u64,
    pub is_outdated: bool,
}

/// What a client knows about the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClusterAwareness {
    /// Whether the client has sent `CLUSTER SLOTS`, `SHARDS` or `NODES`.
    pub has_read_topology: bool,
    /// Whether the client has sent `INFO` without a section.
    pub has_read_info: bool,
    /// The node that sends slots over the connection.
    pub import_source: Option<larder_cluster::id::Id>,
    /// The topology version for which its subscriptions were last checked.
    topology_seen: u64,
}

/// What the replies of a connection wait for before they are sent.
#[derive(Default)]
pub struct DurableReplies {
    /// The durability that the client has chosen, if any.
    pub chosen: Option<Durability>,
    /// Replies that wait for their writes to become durable, oldest first.
    pub held: VecDeque<HeldReply>,
    /// The stream offset after the last write whose reply was checked for durability.
    pub checked_write_offset: u64,
    /// Whether a write of this batch has added nothing to the stream, like a second `DEL`. Its reply confirms the first.
    pub confirms_earlier_writes: bool,
    /// The stream position that the current reply depends on, if it was taken while the command ran.
    pub read_mark: Option<StreamMark>,
}

/// What the other end of a replication link has sent.
#[derive(Default)]
pub struct ReplicationLink {
    /// What a replica has announced with `REPLCONF`, and its `PSYNC` request.
    pub handshake: Option<Box<ReplicaHandshake>>,
    pub sync_request: Option<Box<SyncRequest>>,
    /// Whether the replica has sent an acknowledgement since the last check.
    pub has_acked: bool,
    /// Whether the primary has asked for an acknowledgement.
    pub ack_requested: bool,
    /// Whether it has asked for another one once the append-only file is synced.
    pub synced_ack_requested: bool,
}

impl Session {
    /// The session of a client that has just connected.
    pub fn new(client: Arc<Client>, authenticated: bool) -> Session {
        let worker = client.worker();
        Session {
            client,
            kind: SessionKind::Client,
            worker,
            db: 0,
            authenticated,
            user: NOBODY.clone(),
            users_seen: NEVER,
            is_restricted: true,
            quota: None,
            connection_permits: Vec::new(),
            replies: ReplyMode::On,
            pending: Pending::None,
            queue: None,
            watched: Vec::new(),
            atomic: None,
            leases: LeaseUse {
                may_await: true,
                has_input_ended: false,
                granted_in_read: 0,
                last_load: None,
                last_fill: None,
                last_exempt: 0,
                is_shared: false,
                waiting_since_ms: None,
            },
            joined_loads: None,
            polled_reads: None,
            read_timing: None,
            has_new_input: false,
            write_delay: None,
            tracking: None,
            subscriptions: None,
            cluster: ClusterAwareness::default(),
            forwarding: None,
            durable: DurableReplies::default(),
            link: ReplicationLink::default(),
        }
    }

    /// A session that the node opens itself, on one of its own threads: to replay a file, follow a primary, move slots or
    /// work for a feature. `link` has the addresses of the other and the own end, if there is a socket.
    pub fn internal(
        engine: &Engine,
        kind: SessionKind,
        thread: usize,
        link: Option<(SocketAddr, SocketAddr)>,
    ) -> Session {
        let none = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let (peer, local) = link.unwrap_or((none, none));
        let client = Client::new(engine.clients.next_id(), peer, local, -1, thread, engine.clock.clone());
        Session { kind, is_restricted: false, ..Session::new(Arc::new(client), true) }
    }

    /// A session that stands in for a connection while another worker runs its command.
    pub fn proxy(client: Arc<Client>, db: usize, worker: usize) -> Session {
        Session { kind: SessionKind::Proxy, db, worker, ..Session::new(client, true) }
    }

    /// Whether the commands come from the node's primary, or from its append-only file.
    #[inline]
    pub fn is_primary(&self) -> bool {
        matches!(self.kind, SessionKind::Primary)
    }

    /// Whether another node forwards the commands of its clients.
    #[inline]
    pub fn is_forwarder(&self) -> bool {
        matches!(self.kind, SessionKind::Forwarder(_))
    }

    /// Whether there is no connection that could wait for a blocked command.
    #[inline]
    pub fn is_detached(&self) -> bool {
        matches!(self.kind, SessionKind::Proxy | SessionKind::Background(_))
    }

    /// Whether `EXEC` or a script is running. Its commands must not block.
    #[inline]
    pub fn in_transaction(&self) -> bool {
        self.atomic.is_some()
    }

    /// Whether a script is running.
    pub fn in_script(&self) -> bool {
        self.atomic.is_some_and(|run| run.is_script)
    }

    /// The database of the command that arrives next: `SELECT` also counts while it is queued.
    pub fn next_db(&self) -> usize {
        self.queue.as_ref().and_then(|queue| queue.selected_db()).unwrap_or(self.db)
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

    /// Logs in another node, which needs no user.
    pub fn log_in_node(&mut self, kind: SessionKind) {
        self.kind = kind;
        self.forget_user();
        self.set_authenticated(true);
    }

    #[cold]
    fn update_user(&mut self, engine: &Engine) {
        self.users_seen = engine.users.generation();
        self.authenticated |= self.client.tls.has_new_login.swap(false, Relaxed);
        let is_proxy = self.kind == SessionKind::Proxy;
        // The connections of a deleted user have been killed, even if there is a new one of the same name.
        let user = engine.users.get(&self.client.names().user).filter(|_| !self.client.is_killed() || is_proxy);
        self.is_restricted = !self.kind.is_trusted() && user.as_ref().is_none_or(|user| !user.is_unrestricted());
        self.user = user.unwrap_or_else(|| NOBODY.clone());
        let is_limited = self.is_of_client() && !self.kind.is_trusted() && !self.awaits_login(engine);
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
        matches!(
            self.kind,
            SessionKind::Client | SessionKind::Memcached | SessionKind::Sentinel | SessionKind::ClusterReplica
        )
    }

    /// Records that the client got the lease of the key with this hash.
    pub fn note_lease(&mut self, hash: u64) {
        self.leases.granted_in_read = if self.may_wait_for(hash) { hash } else { SEVERAL };
    }

    /// Whether the client may have got nil for the key with this hash since it last sent anything.
    pub fn has_new_lease(&self, hash: u64) -> bool {
        [hash, SEVERAL].contains(&self.leases.granted_in_read)
    }

    /// Whether a `GET` of the key with this hash may wait for a lease.
    ///
    /// The client of a pipeline may not read any reply until it has them all. So it must not wait for one key while others wait
    /// for it to load another one.
    pub fn may_wait_for(&self, hash: u64) -> bool {
        self.leases.granted_in_read == 0 || self.leases.granted_in_read == hash
    }

    /// Whether the connection still has to log in.
    #[inline]
    pub fn awaits_login(&self, engine: &Engine) -> bool {
        !self.authenticated && engine.users.need_login() && !self.client.tls.has_new_login.load(Relaxed)
    }

    /// Whether `sentinel-without-password` lets its commands run. The limits before a login still apply to it.
    pub fn is_exempt_from_login(&self, engine: &Engine) -> bool {
        self.kind == SessionKind::Sentinel && engine.settings.sentinel_without_password()
    }

    /// Sets whether the connection is logged in.
    pub fn set_authenticated(&mut self, authenticated: bool) {
        self.authenticated = authenticated;
        self.client.awaits_login.store(!authenticated, Relaxed);
    }

    pub fn select(&mut self, db: usize) {
        self.db = db;
        self.client.db.store(db as u16, Relaxed);
    }

    /// The slot access that a command with these flags needs.
    #[inline]
    pub fn access_needed(&self, flags: Flags, is_channel: bool) -> AccessNeeded {
        AccessNeeded::new(flags, self.client.reads_replica.load(Relaxed), is_channel, self.client.uses_tls())
    }

    /// The durability that the connection's replies wait for.
    #[inline]
    pub fn durability(&self, engine: &Engine) -> Durability {
        self.durable.chosen.unwrap_or_else(|| engine.replication.durability())
    }

    /// Whether the connection's blocking command, or its read of a key that is being loaded, must go on waiting.
    pub fn is_blocked(&self, now_ms: u64) -> bool {
        self.pending.blocked().is_some_and(|blocked| !self.client.is_unblocked() && !blocked.needs_attention(now_ms))
            || self
                .joined_loads
                .as_ref()
                .and_then(|joined| joined.awaited.as_ref())
                .is_some_and(|load| load.is_pending(now_ms))
    }

    /// Whether the connection watches keys on another node.
    pub fn is_watching_elsewhere(&self) -> bool {
        self.forwarding.as_ref().is_some_and(|forwarding| forwarding.watching().is_some())
    }

    /// Whether the next command waits for replies to forwarded commands.
    pub fn awaits_forwarded(&self) -> bool {
        self.forwarding.as_ref().is_some_and(|forwarding| forwarding.is_awaited())
    }

    /// The node that sends slots over the connection, unless its attempt has ended.
    pub fn import_source(&self) -> Option<larder_cluster::id::Id> {
        if self.client.is_killed() { None } else { self.cluster.import_source }
    }

    /// Whether this was the link from a primary that the node no longer follows.
    pub fn is_former_primary(&self) -> bool {
        self.is_primary() && self.client.is_killed()
    }

    /// Whether the connection's `WAIT` must go on waiting.
    pub fn awaits_acks(&self, engine: &Engine, now_ms: u64) -> bool {
        self.pending.acks().is_some_and(|awaited| {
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
        engine.monitors.set(&self.client, true);
    }

    /// Ends `MONITOR` mode, if it is on. `RESET` and closing the connection call this.
    pub fn stop_monitor(&mut self, engine: &Engine) {
        self.client.mark_active();
        engine.monitors.set(&self.client, false);
    }

    /// Forgets shard channels whose subscriptions an installed topology has ended. Called for each new view, by a
    /// worker that has entered the barrier.
    #[inline]
    pub fn follow_topology(&mut self, view: &ClusterView, node: &Engine) {
        if self.cluster.topology_seen != view.version {
            self.cluster.topology_seen = view.version;
            self.forget_ended_channels(node);
        }
    }

    /// Ends a batch: wakes the senders if the stream has grown while they slept, and holds the batch's replies if they
    /// wait for the append-only file.
    #[inline]
    pub fn end_batch(&mut self, replication: &Replication, reply: &Reply) {
        if self.kind == SessionKind::SlotImport {
            // The old owner deletes these keys, so they must be on disk here, whatever `appendfsync` says.
            replication.hold_flush_reply(&self.client);
        }
        let duties = replication.batch_duties();
        if duties != 0 {
            let confirms_earlier_writes = std::mem::take(&mut self.durable.confirms_earlier_writes);
            let held_replies = (!self.is_primary()).then_some(&mut self.durable.held);
            replication.run_batch_duties(duties, &self.client, confirms_earlier_writes, held_replies, reply);
        }
    }
}
