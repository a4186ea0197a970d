//! The engine: the state that all workers of a node share.
//!
//! [`Engine`] is a plain struct of parts. A part does not know the struct: its methods take the other parts that they need
//! as arguments. Only [`session`], [`context`] and the seams for features refer to the whole. Work that involves many
//! parts is in `larder_operations`.

pub mod access_args;
pub mod acl;
pub mod aof;
pub mod barrier;
pub mod blocking;
pub mod cache;
pub mod clients;
pub mod clock;
pub mod cluster;
pub mod command_info;
pub mod compression;
pub mod context;
pub mod databases;
pub mod delayed_flushes;
pub mod dump;
pub mod endpoint;
pub mod feature;
pub mod forwarding;
pub mod functions;
pub mod hot_key_session;
pub mod hot_reads;
pub mod ids;
pub mod key_args;
pub mod key_holds;
pub mod key_watchers;
pub mod keyspace_events;
pub mod life;
pub mod limits;
pub mod loading;
pub mod migration;
pub mod peer_reply;
pub mod ports;
pub mod pubsub;
pub mod relays;
pub mod replication;
pub mod routing_notices;
pub mod row;
pub mod saving;
pub mod scripts;
pub mod session;
pub mod stats;
pub mod tls;
pub mod top_report;
pub mod tracking;
pub mod transaction;
pub mod tuning;
pub mod usage_survey;
pub mod value_size;
pub mod value_view;
pub mod warm;
pub mod write;

use crate::acl::{CommandCatalog, Users};
use crate::aof::AppendOnlyFile;
use crate::clients::{Client, Clients};
use crate::clock::Clock;
use crate::cluster::Cluster;
use crate::compression::ValueCompression;
use crate::feature::{Feature, Features, NodeEvent, RecordPlace};
use crate::functions::FunctionRegistry;
use crate::hot_key_session::HotKeys;
use crate::hot_reads::HotReads;
use crate::ids::random_id;
use crate::keyspace_events::{EnabledEvents, EventClass};
use crate::life::NodeLife;
use crate::limits::CollectionLimits;
use crate::loading::LoadingProgress;
use crate::migration::Migrations;
use crate::pubsub::PubSub;
use crate::replication::Replication;
use crate::routing_notices::RoutingNotices;
use crate::saving::SnapshotSaver;
use crate::stats::Stats;
use crate::tls::NodeTls;
use crate::tracking::{BroadcastPrefixes, SoftExpiries};
use crate::tuning::Tuning;
use crate::usage_survey::UsageSurvey;
use crate::warm::WarmStart;
use barrier::Barrier;
use cache::{RecentInvalidations, Rules};
use delayed_flushes::DelayedFlushes;
use key_holds::KeyHolds;
use key_watchers::KeyWatchers;
use larder_cluster::id::Id;
use larder_config::LiveSettings;
use larder_observe::latency::LatencyMonitor;
use larder_observe::slowlog::SlowLog;
use larder_request::error_reply::ErrorReply;
use larder_store::Store;
use parking_lot::Mutex;
use relays::Relays;
use scripts::ScriptRegistry;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

/// Threads other than workers that run commands. They follow the primary, read from replicas, move slots, and load and
/// list hot keys. Each has a gate of the barrier and a block of counters, after those of the workers.
const EXTRA_THREADS: usize = 4;

pub struct Engine {
    pub clock: Arc<dyn Clock>,
    pub store: Store,
    /// The current settings.
    pub settings: Arc<LiveSettings>,
    /// The settings that requests read.
    pub tuning: Tuning,
    /// The settings that choose how collections are encoded.
    pub limits: CollectionLimits,
    pub clients: Clients,
    /// Users and their permissions.
    pub users: Users,
    /// Clients that watch keys or wait for them.
    pub key_watchers: KeyWatchers,
    pub key_holds: KeyHolds,
    /// The messages that this node gets from others for its clients, and those that it sends to them.
    pub relays: Relays,
    /// Where a command that reads keys of several shards runs on their copies. It is empty between commands.
    pub gathered: OnceLock<Store>,
    /// Key prefixes of client tracking in broadcasting mode.
    pub tracking_prefixes: BroadcastPrefixes,
    /// Tracked keys whose values become stale by a rule.
    pub soft_expiries: SoftExpiries,
    /// Flushes that memcached clients have scheduled.
    pub delayed_flushes: DelayedFlushes,
    pub stats: Stats,
    /// Replication roles, and the stream of writes.
    pub replication: Replication,
    /// The node's view of its cluster.
    pub cluster: Cluster,
    pub routing_notices: RoutingNotices,
    /// Data of other primaries, with which the node answers reads of hot keys.
    pub hot_reads: Arc<HotReads>,
    /// Snapshots on disk.
    pub saves: SnapshotSaver,
    /// The log of writes on disk.
    pub aof: AppendOnlyFile,
    /// Keys that are being sent to other servers.
    pub migrations: Migrations,
    /// The progress of loading data from disk.
    pub loading: LoadingProgress,
    /// The hottest keys, and the progress of loading them again.
    pub warm: WarmStart,
    /// What fills the store.
    pub usage_survey: UsageSurvey,
    /// Dictionaries, and the work of compressing cold values.
    pub compression: ValueCompression,
    /// The session of `HOTKEYS`.
    pub hot_keys: HotKeys,
    /// The certificates for new connections.
    pub tls: NodeTls,
    /// Cached and running scripts.
    pub scripts: ScriptRegistry,
    /// Function libraries.
    pub functions: FunctionRegistry,
    /// Whether the node starts, serves or stops.
    pub life: NodeLife,
    pub slowlog: SlowLog,
    /// The other logs of `COMMANDLOG`.
    pub large_requests: SlowLog,
    pub large_replies: SlowLog,
    pub latency: LatencyMonitor,
    pub barrier: Barrier,
    pub rules: Rules,
    pub features: Features,
    /// Recent invalidations.
    pub recent_invalidations: RecentInvalidations,
    pub pubsub: PubSub,
    /// The key events that are published.
    pub events: EnabledEvents,
    /// 40 hexadecimal digits, new at each start.
    pub run_id: String,
    /// For starting threads that need an `Arc` of the engine.
    itself: OnceLock<Weak<Engine>>,
    pub started: Instant,
    pub ports: ports::ListeningPorts,
    pub workers: usize,
    /// `Some(reason)` if io_uring is not used, `None` if it is. Empty until a worker has tried.
    pub io_uring: OnceLock<Option<String>>,
    /// The memory of the node before it had any data.
    pub startup_bytes: AtomicU64,
    /// The anonymous memory of the process before the node started: relocated program data, or that of an embedding program.
    pub foreign_bytes: AtomicU64,
    /// Whether active expiry is on. `DEBUG SET-ACTIVE-EXPIRE` changes it.
    pub expires_actively: AtomicBool,
    /// Whether the node is stopping.
    stopping: AtomicBool,
    stop: Box<dyn Fn() + Send + Sync>,
    room: Box<dyn Fn(u64) -> u64 + Send + Sync>,
    pub pause_slot_moves: Box<PauseSlotMoves>,
    admission: Mutex<ConnectionPolicy>,
    pub monitors: clients::Monitors,
}

/// Pauses slot moves after the step with this name, for tests. `off` resumes them.
pub type PauseSlotMoves = dyn Fn(&str) -> Result<(), ErrorReply> + Send + Sync;

/// What [`Engine::new`] needs.
pub struct EngineParts {
    pub clock: Arc<dyn Clock>,
    pub store: Store,
    pub live: Arc<LiveSettings>,
    pub port: u16,
    pub workers: usize,
    pub tls: NodeTls,
    pub commands: CommandCatalog,
    pub features: Features,
    /// The node's id in its cluster, if it is in one.
    pub cluster_id: Option<Id>,
    /// Called once to stop the node.
    pub stop: Box<dyn Fn() + Send + Sync>,
    /// Reserves file descriptors for this many clients. Returns for how many there are enough.
    pub room: Box<dyn Fn(u64) -> u64 + Send + Sync>,
    pub pause_slot_moves: Box<PauseSlotMoves>,
}

/// Which connections are accepted.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionPolicy {
    pub clients_max: usize,
    /// Whether only local connections are accepted, because no password is set.
    pub is_protected: bool,
    pub needs_login: bool,
    /// Seconds of silence until TCP keepalive probes start; 0 turns them off.
    pub keepalive_s: u64,
}

impl Engine {
    pub fn new(parts: EngineParts) -> Engine {
        let stripes = parts.store.stripes().len();
        let threads = parts.workers + EXTRA_THREADS + parts.features.all.len();
        let own = parts.live.rule().into_iter().map(|rule| (rule.prefix.into_bytes().into(), rule.policy));
        let rules = Rules::new(own);
        parts.store.set_tenants(&rules.room_limits());
        Engine {
            store: parts.store,
            tuning: Tuning::new(parts.live.clone()),
            limits: CollectionLimits(parts.live.clone()),
            clients: Clients::new(parts.clock.clone()),
            users: Users::new(CommandCatalog { databases: databases::kept(&parts.live), ..parts.commands }),
            key_watchers: KeyWatchers::new(stripes),
            key_holds: KeyHolds::default(),
            relays: Relays::new(threads),
            gathered: OnceLock::new(),
            tracking_prefixes: BroadcastPrefixes::default(),
            soft_expiries: SoftExpiries::default(),
            delayed_flushes: DelayedFlushes::default(),
            stats: Stats::new(threads, (parts.commands.count)()),
            replication: Replication::default(),
            cluster: Cluster::new(parts.cluster_id, parts.clock.clone()),
            routing_notices: RoutingNotices::default(),
            hot_reads: Arc::new(HotReads::new(parts.clock.clone())),
            saves: SnapshotSaver::new(parts.clock.clone()),
            aof: AppendOnlyFile::default(),
            migrations: Migrations::default(),
            loading: LoadingProgress::default(),
            warm: WarmStart::new(parts.live.warm()),
            settings: parts.live,
            usage_survey: UsageSurvey::default(),
            compression: ValueCompression::default(),
            hot_keys: HotKeys::default(),
            tls: parts.tls,
            functions: FunctionRegistry::default(),
            scripts: ScriptRegistry::new(threads),
            life: NodeLife::default(),
            slowlog: SlowLog::default(),
            large_requests: SlowLog::default(),
            large_replies: SlowLog::default(),
            latency: LatencyMonitor::default(),
            rules,
            features: parts.features,
            recent_invalidations: RecentInvalidations::new(parts.clock.now_ms()),
            barrier: Barrier::new(threads),
            pubsub: PubSub::default(),
            events: EnabledEvents::default(),
            run_id: random_id(),
            itself: OnceLock::new(),
            started: Instant::now(),
            ports: ports::ListeningPorts::new(parts.port),
            workers: parts.workers,
            io_uring: OnceLock::new(),
            startup_bytes: AtomicU64::new(0),
            foreign_bytes: AtomicU64::new(0),
            expires_actively: AtomicBool::new(true),
            stopping: AtomicBool::new(false),
            stop: parts.stop,
            room: parts.room,
            pause_slot_moves: parts.pause_slot_moves,
            admission: Mutex::default(),
            monitors: clients::Monitors::default(),
            clock: parts.clock,
        }
    }

    /// The port for clients without TLS; 0 if there is none.
    pub fn plain_port(&self) -> u16 {
        let port = self.ports.announced();
        if port == self.settings.tls_port() { 0 } else { port }
    }

    pub fn set_admission(&self, policy: ConnectionPolicy) {
        *self.admission.lock() = policy;
    }

    pub fn admission(&self) -> ConnectionPolicy {
        let policy = *self.admission.lock();
        let needs_login = self.users.need_login();
        ConnectionPolicy { is_protected: policy.is_protected && !needs_login, needs_login, ..policy }
    }

    /// Makes the store report all changes while key events or tracking need them. The caller holds no
    /// stripe.
    pub fn refresh_change_notes(&self) {
        let on_going = [EventClass::Expired, EventClass::Evicted, EventClass::Hash]
            .into_iter()
            .any(|class| self.events.has(class));
        self.store.report_all_changes(on_going || !self.tracking_prefixes.is_empty());
    }

    /// The number of changes to keys and functions since the start.
    pub fn change_count(&self) -> u64 {
        self.store.totals().counters.changes + self.functions.changes()
    }

    /// Adds what the node needs without data. `maxmemory` is about data alone, so this is added only as far as the sum stays
    /// below it. Otherwise a full node would seem to be over its limit.
    pub fn with_startup_bytes(&self, data_bytes: u64) -> u64 {
        let free_bytes = match self.store.memory_max() {
            0 => u64::MAX,
            max => max.saturating_sub(data_bytes),
        };
        data_bytes + self.startup_bytes.load(Relaxed).min(free_bytes)
    }

    /// The limit for the buffers of all clients together. 0 means none.
    #[inline]
    pub fn clients_bytes_max(&self) -> u64 {
        self.settings.maxmemory_clients().bytes(self.store.memory_max())
    }

    /// Closes a connection if more than `output_max` bytes wait to be sent to it.
    pub fn enforce_output_limit(&self, output_max: u64, client: &Client, waiting: u64) {
        if waiting > output_max && client.kill() {
            tracing::warn!(
                client = client.id, address = %client.address, waiting,
                "closed: the client is not reading its replies"
            );
            self.stats.killed_for_output.fetch_add(1, Relaxed);
        }
    }

    /// Records whether io_uring is used, or the reason why not, and logs the reason once.
    pub fn note_io_uring(&self, unavailable: Option<String>) {
        if self.io_uring.set(unavailable).is_ok()
            && let Some(Some(why)) = self.io_uring.get()
        {
            tracing::info!(
                "io_uring is not used: {why}. Everything works without it, but requests take slightly more CPU time"
            );
        }
    }

    /// Reserves file descriptors for this many clients. Returns for how many there are enough.
    pub fn reserve_clients(&self, clients: u64) -> u64 {
        (self.room)(clients)
    }

    /// Closes the node: running requests finish first. It hands nothing over, unlike [`NodeLife::request_stop`].
    pub fn stop(&self) {
        if !self.stopping.swap(true, Relaxed) {
            self.scripts.set_stopping(true);
            self.replication.wake_all();
            self.warm.wake();
            self.loading.end_startup();
            (self.stop)();
        }
    }

    /// What is left of `shutdown-timeout` for a node that closes.
    pub fn stop_time_left(&self) -> Duration {
        let now = self.cluster.now();
        self.life.closing_deadline(now + self.settings.shutdown_timeout()).saturating_sub(now)
    }

    /// Enables [`Engine::itself`].
    pub fn set_itself(self: &Arc<Engine>) {
        // The value can only be set already by an earlier call on the same engine.
        let _ = self.itself.set(Arc::downgrade(self));
    }

    /// An `Arc` of the engine for a new thread. `None` while the engine is being dropped.
    pub fn itself(&self) -> Option<Arc<Engine>> {
        self.itself.get()?.upgrade()
    }

    /// The index of the thread that follows the primary, after those of the workers.
    pub fn follow_thread_index(&self) -> usize {
        self.workers
    }

    /// The index of the thread that sends the replication stream, after those of the workers.
    pub fn feed_thread_index(&self) -> usize {
        self.workers + 1
    }

    /// The index of the thread that moves slots, after those of the workers.
    pub fn move_thread_index(&self) -> usize {
        self.workers + 2
    }

    /// The index of the thread that loads and lists hot keys, after those of the workers.
    pub fn warm_thread_index(&self) -> usize {
        self.workers + 3
    }

    /// The index of the thread on which a feature runs commands.
    pub fn thread_index_of<F: Feature>(&self) -> usize {
        self.workers + EXTRA_THREADS + self.features.position::<F>()
    }

    /// Passes an event to all features.
    pub fn announce(&self, event: NodeEvent<'_>) {
        self.features.all.iter().for_each(|feature| feature.handle(self, event));
    }

    /// Collects the records of all features, and the stamps of the function libraries.
    pub fn export_records(&self, place: RecordPlace<'_>, mut emit: impl FnMut(&[u8])) {
        if matches!(place, RecordPlace::SnapshotStart | RecordPlace::EmptySnapshot) {
            let stamps = self.functions.stamps();
            if !stamps.is_empty() {
                emit(&stamps.to_record());
            }
        }
        self.features.all.iter().for_each(|feature| feature.export(self, place, &mut emit));
    }

    /// Passes a record to all features.
    pub fn import_record(&self, record: &[u8], is_of_slot_move: bool) {
        self.functions.import_record(record);
        self.features.all.iter().for_each(|feature| feature.import(self, record, is_of_slot_move));
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Relaxed)
    }

    /// Reports a long step of background work to `LATENCY`, since it delayed the worker's connections. Time that the
    /// step spent waiting is reported by whatever held it up.
    pub fn record_maintenance_time(&self, spent: Duration) {
        let threshold = self.tuning.latency_threshold_ms();
        let ms = spent.as_millis() as u64;
        if threshold > 0 && ms >= threshold {
            self.latency.add("expire-cycle", self.clock.now_ms() / 1000, ms);
        }
    }
}
