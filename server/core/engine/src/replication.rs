//! Replication, as commands see it: the node's role, the stream of its writes, and its replicas.
//!
//! A node is a primary or a replica. A primary records each write in the stream once there has been a replica or a need
//! for acknowledgements. The stream serves all replicas and is the backlog for those that reconnect (`repl`).
//!
//! A replica runs its primary's stream and passes the same bytes on to its own replicas. So all nodes of a chain share
//! one history. The sockets are in `net`.
//!
//! Lock order: stripe, then `Replication::state`, then a lane of its staging area or `Replication::losses`.

mod acks;
mod aof_feed;
mod completeness;
mod dropped_slots;
mod failover;
mod handshake;
mod info;
mod lost_writes;
mod provenance;
mod publish;
mod read_misses;
mod readers;
mod replicas;
mod slow_replicas;
mod state_lock;
mod upstream;

use crate::barrier::Barrier;
use crate::clients::Client;
use crate::ids::random_id;
pub use acks::{AckWaiter, AcksNeeded, AwaitedAcks, HeldReply, QuorumRule, StreamMark};
use aof_feed::AofReader;
pub use aof_feed::{AofPosition, DiskWait, PendingWrites};
pub use completeness::Completeness;
use failover::Failover;
pub use failover::{FailoverOptions, FailoverStep};
pub use handshake::{ReplicaHandshake, SyncRequest};
pub use info::{ShownRole, buffered_bytes, fill_info, role};
use larder_base::hash::ProcessHasher;
use larder_cluster::id::Id;
use larder_config::LiveSettings;
use larder_replication::buffer::ReplicationBuffer;
use larder_replication::command_encoding;
pub use larder_replication::handshake::RELAYS_VALKEY;
use larder_replication::history::ReplicationHistory;
use larder_replication::pace::LagLimits;
use larder_store::Store;
use lost_writes::LossStats;
pub use lost_writes::{LossSummary, LostTail, LostWrites};
use parking_lot::Mutex;
use provenance::Dormancy;
pub use provenance::{Provenance, RestoredStream, ShardEpoch};
pub use publish::{
    TransactionRecorder, begin_recording, end_recording, record, record_addition, record_also, record_nothing,
    take_evicted,
};
pub use read_misses::ReadMisses;
use readers::Outflow;
pub use readers::{AwaitedInflow, Inflow, UnreadProbe};
pub use replicas::{AttachedReplica, ReplicaDropped, ReplicaInfo, ReplicaPhase};
use replicas::{ConnectedReplica, DepartedReplica};
pub use slow_replicas::WriteDelay;
use state_lock::StateLock;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::Instant;
pub use upstream::{LinkState, ReplicationGoal, Superseded, Upstream};

/// The stream has grown while the threads that read it slept.
const WAKE_FEED: u8 = 1;

/// Replies wait for the append-only file (`appendfsync always`).
const HOLD_REPLIES: u8 = 2;

/// The append-only file cannot be written.
const AOF_FAILED: u8 = 4;

/// Replies wait until their writes are sent to the replicas that have readers.
const HAS_READERS: u8 = 32;

/// Wakes a thread of `net`.
type WakeHook = OnceLock<Box<dyn Fn() + Send + Sync>>;

/// The node's role and its replication stream.
pub struct Replication {
    /// Whether the stream that the node applies comes from Valkey, whose JSON commands have their own dialect.
    pub follows_valkey: AtomicBool,
    /// What the base of the append-only file says about that. If it differs, a new base is due.
    pub has_valkey_base: AtomicBool,
    /// Whether writes are recorded: the node is a primary, and the stream has been needed.
    records_writes: AtomicBool,
    /// Why commands may be refused or have to wait, as bits: `READ_ONLY`, `LINK_DOWN`, `TOO_FEW_REPLICAS`, `AOF_BEHIND`.
    refusals: AtomicU8,
    has_slow_replica: AtomicBool,
    serves_stale: AtomicBool,
    is_read_only: AtomicBool,
    /// `min-replicas-to-write` and `min-replicas-max-lag`, the latter in milliseconds.
    replicas_min: AtomicU64,
    lag_max_ms: AtomicU64,
    /// Whether the threads that read the stream sleep.
    is_feed_asleep: AtomicBool,
    /// What is left to do after a batch, as bits: `WAKE_FEED`, `HOLD_REPLIES`, `AOF_FAILED`, `HAS_READERS`, and those of `aof_feed`.
    batch_duties: AtomicU8,
    /// The offsets up to which the stream is written to the append-only file, and synced.
    aof_written: AtomicU64,
    aof_synced: AtomicU64,
    /// Connections whose replies wait for the append-only file, by client id, and what each needs.
    disk_waiters: Mutex<HashMap<u64, (DiskWait, Arc<Client>), ProcessHasher>>,
    /// Whether the next write to the file waits for a worker's request.
    is_aof_write_deferred: AtomicBool,
    /// The thread that writes the append-only file.
    aof_thread: Mutex<Option<Thread>>,
    /// The slot that the primary is clearing.
    dropped_slot: Mutex<Option<u16>>,
    /// The settings `durability` and `durability-timeout`, and whether any connection has ever asked for more than
    /// `async`.
    durability: AtomicU8,
    durability_timeout_ms: AtomicU64,
    wants_durability: AtomicBool,
    /// Offsets acknowledged by one replica, by a quorum, by all candidates for promotion, and by all replicas in sync.
    acked: [AtomicU64; 4],
    /// Whether the primary's own copy satisfies a quorum, the candidates and the replicas in sync, because no other
    /// node is needed.
    is_own_quorum: AtomicBool,
    has_no_candidate: AtomicBool,
    has_no_synced_replica: AtomicBool,
    /// A lower bound for the offset of every stripe's last write, whatever the stripe itself has recorded.
    written_floor: AtomicU64,
    /// A copy of the state's generation that is read without its lock.
    generation: AtomicU64,
    pub counts: ResyncCounts,
    pub read_misses: ReadMisses,
    pub inflow: Inflow,
    outflow: Outflow,
    losses: Mutex<LossStats>,
    state: StateLock,
    feed_wake_hook: WakeHook,
    follow_wake_hook: WakeHook,
}

/// How replicas were synchronized, for `INFO`.
#[derive(Default)]
pub struct ResyncCounts {
    pub full: AtomicU64,
    pub partial: AtomicU64,
    pub partial_refused: AtomicU64,
}

/// Writes take its lock, unless they are staged. The fields for that come first, so that they share the lock's cache line.
#[repr(C)]
struct ReplicationState {
    /// The database selected in the stream; `None` if the next write must select one.
    selected_db: Option<usize>,
    /// Rises while many writes find the lock taken.
    contention: u8,
    /// Whether the buffer has filled a block since it was last trimmed by a write.
    has_new_block: bool,
    /// Its offsets continue even without a backlog.
    buffer: ReplicationBuffer,
    history: ReplicationHistory,
    /// Whether there is a backlog.
    is_active: bool,
    upstream: Option<Upstream>,
    failover: Option<Failover>,
    /// Changes with the upstream, so that work for an earlier one can be recognized and dropped.
    generation: u64,
    replicas: BTreeMap<u64, ConnectedReplica>,
    last_replica_number: u64,
    departed: Vec<DepartedReplica>,
    aof: Option<AofReader>,
    last_aof_epoch: u64,
    provenance: Provenance,
    completeness: Completeness,
    final_epoch: Option<u64>,
    /// Whether the node has told its replicas that no write follows in its epoch.
    has_ended: bool,
    /// The epoch in which the node is the valid primary of its shard.
    lead: Option<ShardEpoch>,
    dormancy: Option<Dormancy>,
    /// Whether the node has discarded the data of a shard since it started.
    has_discarded: bool,
    ack_waiters: Vec<AckWaiter>,
    quorum_rule: QuorumRule,
    /// The replicas that must acknowledge the data that a read returns.
    candidates: QuorumRule,
    /// The replicas that must acknowledge commands that concern the whole cluster.
    synced: QuorumRule,
    /// The previous primary, if this node was promoted, and the offset up to which it certainly has the stream.
    former_primary: Option<(Id, u64)>,
    /// When the last replica disconnected.
    no_replicas_since: Option<Instant>,
    backlog_bytes: u64,
    lag_limits: LagLimits,
}

impl Default for Replication {
    fn default() -> Replication {
        Replication {
            follows_valkey: AtomicBool::new(false),
            has_valkey_base: AtomicBool::new(false),
            records_writes: AtomicBool::new(false),
            refusals: AtomicU8::new(0),
            has_slow_replica: AtomicBool::new(false),
            serves_stale: AtomicBool::new(true),
            is_read_only: AtomicBool::new(true),
            replicas_min: AtomicU64::new(0),
            lag_max_ms: AtomicU64::new(10_000),
            is_feed_asleep: AtomicBool::new(false),
            batch_duties: AtomicU8::new(0),
            aof_written: AtomicU64::new(0),
            aof_synced: AtomicU64::new(0),
            disk_waiters: Mutex::default(),
            is_aof_write_deferred: AtomicBool::new(false),
            aof_thread: Mutex::default(),
            dropped_slot: Mutex::default(),
            durability: AtomicU8::new(0),
            durability_timeout_ms: AtomicU64::new(1000),
            wants_durability: AtomicBool::new(false),
            acked: Default::default(),
            is_own_quorum: AtomicBool::new(false),
            has_no_candidate: AtomicBool::new(false),
            has_no_synced_replica: AtomicBool::new(false),
            written_floor: AtomicU64::new(0),
            generation: AtomicU64::new(0),
            counts: ResyncCounts::default(),
            read_misses: ReadMisses::default(),
            inflow: Inflow::default(),
            outflow: Outflow::default(),
            losses: Mutex::default(),
            state: StateLock::new(ReplicationState {
                history: ReplicationHistory::new(random_id()),
                buffer: ReplicationBuffer::default(),
                is_active: false,
                selected_db: None,
                contention: 0,
                has_new_block: false,
                upstream: None,
                failover: None,
                generation: 0,
                replicas: BTreeMap::new(),
                last_replica_number: 0,
                departed: Vec::new(),
                aof: None,
                last_aof_epoch: 0,
                provenance: Provenance::Unknown,
                completeness: Completeness::Unknown,
                final_epoch: None,
                has_ended: false,
                lead: None,
                dormancy: None,
                has_discarded: false,
                ack_waiters: Vec::new(),
                quorum_rule: QuorumRule::default(),
                candidates: QuorumRule::default(),
                synced: QuorumRule::default(),
                former_primary: None,
                no_replicas_since: None,
                backlog_bytes: 1 << 20,
                lag_limits: LagLimits::NONE,
            }),
            feed_wake_hook: OnceLock::new(),
            follow_wake_hook: OnceLock::new(),
        }
    }
}

/// The position of a snapshot in the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamPosition {
    pub id: String,
    pub offset: u64,
    pub db: Option<usize>,
}

impl Replication {
    /// Whether writes are recorded in the stream.
    #[inline]
    pub fn records_writes(&self) -> bool {
        self.records_writes.load(Relaxed)
    }

    /// Sets the functions to call when the stream has grown and when the upstream has changed. Called once.
    pub fn set_wake_hooks(&self, feed: Box<dyn Fn() + Send + Sync>, follow: Box<dyn Fn() + Send + Sync>) {
        // A second call would come from the same node and change nothing.
        let _ = (self.feed_wake_hook.set(feed), self.follow_wake_hook.set(follow));
    }

    /// Appends a text for the replicas, if the node is a primary. Servers that do not know it ignore it.
    pub fn append_capability(&self, text: &[u8]) {
        if self.records_writes() {
            self.append_without_db(&[b"REPLCONF", b"CAPA", text]);
        }
    }

    /// Appends a command that needs no database, if the node is a primary.
    fn append_without_db(&self, words: &[&[u8]]) {
        let mut bytes = Vec::new();
        command_encoding::push_command(&mut bytes, words.iter().copied());
        let mut state = self.state.lock();
        if state.upstream.is_some() || state.dormancy.is_some() || state.has_ended {
            return;
        }
        state.buffer.push(&bytes);
        drop(state);
        self.wake_feed();
    }

    /// Wakes the senders if the stream has grown while they slept.
    #[inline]
    pub fn wake_feed_if_needed(&self) {
        if self.batch_duties.load(Relaxed) & WAKE_FEED != 0 {
            self.wake_feed();
        }
    }

    /// Wakes the threads that send the stream.
    #[cold]
    pub fn wake_feed(&self) {
        self.batch_duties.fetch_and(!WAKE_FEED, Relaxed);
        self.is_feed_asleep.store(false, Relaxed);
        if !self.is_aof_write_deferred()
            && let Some(thread) = &*self.aof_thread.lock()
        {
            thread.unpark();
        }
        if let Some(wake) = self.feed_wake_hook.get() {
            wake();
        }
    }

    /// Wakes all replication threads, as the node is stopping.
    pub fn wake_all(&self) {
        self.wake_follow();
        self.wake_feed();
    }

    /// Wakes the thread that follows the primary.
    pub fn wake_follow(&self) {
        if let Some(wake) = self.follow_wake_hook.get() {
            wake();
        }
    }

    /// The addresses of the node's primary and replicas.
    pub fn neighbours(&self) -> Vec<(String, u16)> {
        let state = self.state.lock();
        let replicas = state.replicas.values().map(|replica| (replica.info.host.clone(), replica.info.port));
        state.upstream.iter().map(|upstream| (upstream.host.clone(), upstream.port)).chain(replicas).collect()
    }

    /// The replication id: 40 hexadecimal digits.
    pub fn id(&self) -> String {
        self.state.lock().history.id.clone()
    }

    /// The offset after the last byte of the stream.
    pub fn offset(&self) -> u64 {
        self.state.lock().buffer.end()
    }

    /// Starts a new history, for `DEBUG CHANGE-REPL-ID`.
    pub fn change_id(&self) {
        let mut state = self.state.lock();
        state.history = ReplicationHistory::new(random_id());
        state.note_new_id();
    }

    /// Memory that the stream takes, in bytes.
    pub fn footprint(&self) -> usize {
        self.state.lock().buffer.footprint()
    }

    /// The current position in the stream, if there is a backlog. It includes all acknowledged writes. A caller that needs
    /// the data of exactly this position holds the barrier.
    pub fn position(&self) -> Option<StreamPosition> {
        let state = self.state.lock();
        state.is_active.then(|| StreamPosition {
            id: state.history.id.clone(),
            offset: state.buffer.end(),
            db: state.selected_db,
        })
    }

    /// Whether the node has applied the stream with this id up to an offset.
    pub fn has_reached(&self, id: &str, offset: u64) -> bool {
        let state = self.state.lock();
        state.is_active && state.history.id == id && state.buffer.end() >= offset
    }

    /// The database selected last in the stream.
    pub fn selected(&self) -> usize {
        self.state.lock().selected_db.unwrap_or(0)
    }

    /// Starts to record writes, unless that is already on. The caller holds the barrier.
    fn start_recording(&self, store: &Store) {
        let mut state = self.state.lock();
        state.is_active = true;
        if state.upstream.is_none() && state.dormancy.is_none() && !self.records_writes.swap(true, Relaxed) {
            state.selected_db = None;
            drop(state);
            store.report_expiry_and_eviction(true);
        }
    }

    /// Continues from the position of the snapshot that was just loaded. The node is dormant, and the caller holds the
    /// barrier.
    ///
    /// A primary starts a new history there, as other nodes may have seen more of the old one. In a cluster it does so once
    /// it has that role.
    pub fn resume_stream(&self, place: &StreamPosition, is_clustered: bool) {
        let mut state = self.state.lock();
        state.history = ReplicationHistory::new(place.id.clone());
        self.restart_buffer(&mut state, place.offset);
        state.selected_db = place.db;
        state.is_active = true;
        if state.upstream.is_none() && !is_clustered {
            state.history.fork(random_id(), place.offset);
            state.selected_db = None;
            // Which replicas have this data is unknown until they acknowledge it.
            self.raise_floor(place.offset);
        }
    }

    /// Replication's periodic work, done once a second. Returns how many replicas it has disconnected at their limits.
    pub fn tick(&self, settings: &LiveSettings, barrier: &Barrier, store: &Store, seconds: u64) -> u64 {
        let mut state = self.state.lock();
        state.backlog_bytes = settings.repl_backlog_size().0;
        if state.replicas.is_empty() {
            let since = *state.no_replicas_since.get_or_insert_with(Instant::now);
            // A replica keeps its backlog, as it may be promoted.
            let is_expired = settings.repl_backlog_ttl().is_some_and(|ttl| since.elapsed() > ttl);
            let is_wanted = self.wants_durability.load(Relaxed) || state.aof.is_some();
            if is_expired && !is_wanted && state.is_active && state.upstream.is_none() {
                drop(state);
                self.drop_backlog(barrier, store);
            }
            return 0;
        }
        state.no_replicas_since = None;
        let (limits, is_primary) = (settings.client_output_buffer_limit().replica, state.upstream.is_none());
        let disconnected = state.disconnect_slow_replicas(limits);
        self.update_slow_replicas(&mut state);
        drop(state);
        let period = settings.repl_ping_replica_period().as_secs().max(1);
        if is_primary && seconds.is_multiple_of(period) {
            self.append_without_db(&[b"PING"]);
        }
        disconnected
    }

    /// Drops the backlog and starts a new history, which no replica can continue.
    fn drop_backlog(&self, barrier: &Barrier, store: &Store) {
        barrier.run_exclusive(|| {
            let mut state = self.state.lock();
            if !state.replicas.is_empty() || state.upstream.is_some() || state.aof.is_some() {
                return;
            }
            self.records_writes.store(false, Relaxed);
            state.is_active = false;
            state.history = ReplicationHistory::new(random_id());
            state.buffer = ReplicationBuffer::at(state.buffer.end());
            drop(state);
            store.report_expiry_and_eviction(false);
            tracing::info!("no replica has connected for repl-backlog-ttl: the backlog is dropped");
        });
    }
}

impl ReplicationState {
    fn trim_backlog(&mut self) {
        let left = self.oldest_needed_by_departed();
        let needed =
            self.replicas.values().filter(|replica| !replica.is_lost).map(ConnectedReplica::oldest_needed).min();
        let needed = needed.into_iter().chain(left).chain(self.needed_by_aof()).min();
        self.buffer.trim(needed.unwrap_or(u64::MAX), self.backlog_bytes);
    }
}
