//! The engine: the state that all workers of a node share.

pub mod access_args;
pub mod acl;
pub mod aof;
pub mod blocking;
pub mod cache;
pub mod clients;
pub mod clock;
pub mod cluster;
pub mod command_info;
pub mod context;
pub mod dump;
pub mod endpoint;
pub mod forwarding;
pub mod functions;
pub mod hot_key_session;
pub mod hot_reads;
pub mod key_args;
pub mod key_watchers;
pub mod keyspace_events;
pub mod limits;
pub mod loading;
pub mod migration;
pub mod pubsub;
pub mod replication;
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
pub mod warm;

use crate::engine::acl::{CommandCatalog, Users};
use crate::engine::aof::AppendOnlyFile;
use crate::engine::cache::{RULES_FILE, ReadThrough, RecentInvalidations, Rules};
use crate::engine::clients::{Client, Clients};
use crate::engine::clock::Clock;
use crate::engine::cluster::Cluster;
use crate::engine::functions::FunctionRegistry;
use crate::engine::hot_key_session::HotKeys;
use crate::engine::hot_reads::HotReads;
use crate::engine::key_watchers::{KeyWatchers, StoreListener};
use crate::engine::keyspace_events::{EnabledEvents, EventClass};
use crate::engine::limits::CollectionLimits;
use crate::engine::loading::LoadingProgress;
use crate::engine::migration::Migrations;
use crate::engine::pubsub::PubSub;
use crate::engine::replication::Replication;
use crate::engine::saving::SnapshotSaver;
use crate::engine::scripts::{ScriptKind, ScriptRegistry};
use crate::engine::stats::Stats;
use crate::engine::tls::NodeTls;
use crate::engine::tracking::{BroadcastPrefixes, SoftExpiries};
use crate::engine::tuning::Tuning;
use crate::engine::usage_survey::UsageSurvey;
use crate::engine::warm::WarmStart;
use crate::observe::latency::LatencyMonitor;
use crate::observe::process;
use crate::observe::slowlog::SlowLog;
use crate::request::error_reply::{BUSY, BUSY_WITH_FUNCTION, ErrorReply};
use larder_base::ticks;
use larder_base::while_blocked::{self, LOCK_WAIT};
use larder_cluster::id::Id;
use larder_config::{LiveSettings, NamedVariants};
use larder_store::{Eviction, Store};
use parking_lot::{Mutex, MutexGuard};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

/// Calls of [`Engine::tick`] in a second.
pub const TICKS_PER_SECOND: u64 = 20;

/// Threads other than workers that run commands. They follow the primary, read from replicas, move slots, load and
/// list hot keys, and load from origins.
/// Each has a gate of the barrier and a block of counters, after those of the workers.
const EXTRA_THREADS: usize = 5;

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
    /// Key prefixes of client tracking in broadcasting mode.
    pub tracking_prefixes: BroadcastPrefixes,
    /// Tracked keys whose values become stale by a rule.
    pub soft_expiries: SoftExpiries,
    pub stats: Stats,
    /// Replication roles, and the stream of writes.
    pub replication: Replication,
    /// The node's view of its cluster.
    pub cluster: Cluster,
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
    /// The session of `HOTKEYS`.
    pub hot_keys: HotKeys,
    /// The certificates for new connections.
    pub tls: NodeTls,
    /// Cached and running scripts.
    pub scripts: ScriptRegistry,
    /// Function libraries.
    pub functions: FunctionRegistry,
    /// Whether to write a snapshot when the node stops.
    saves_last: AtomicBool,
    pub slowlog: SlowLog,
    pub latency: LatencyMonitor,
    pub barrier: Barrier,
    pub rules: Rules,
    /// Origins, and the loads from them.
    pub read_through: ReadThrough,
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
    /// The port that the node announces to clients.
    pub port: u16,
    pub workers: usize,
    /// `Some(reason)` if io_uring is not used, `None` if it is. Empty until a worker has tried.
    pub io_uring: OnceLock<Option<String>>,
    /// The memory of the node before it had any data.
    pub startup_bytes: AtomicU64,
    /// Whether active expiry is on. `DEBUG SET-ACTIVE-EXPIRE` changes it.
    pub expires_actively: AtomicBool,
    /// Whether the node is stopping.
    stopping: AtomicBool,
    stop: Box<dyn Fn() + Send + Sync>,
    room: Box<dyn Fn(u64) -> u64 + Send + Sync>,
    pub pause_slot_moves: Box<PauseSlotMoves>,
    admission: Mutex<ConnectionPolicy>,
    /// Number of connections in `MONITOR` mode.
    pub monitors: AtomicU32,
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
        let own = parts.live.rule().into_iter().map(|rule| (rule.prefix.into_bytes().into(), rule.policy));
        let rules = Rules::new(own);
        parts.store.set_tenants(&rules.room_limits());
        Engine {
            store: parts.store,
            tuning: Tuning::new(parts.live.clone()),
            limits: CollectionLimits(parts.live.clone()),
            clients: Clients::new(parts.clock.clone()),
            users: Users::new(parts.commands),
            key_watchers: KeyWatchers::new(stripes),
            tracking_prefixes: BroadcastPrefixes::default(),
            soft_expiries: SoftExpiries::default(),
            stats: Stats::new(parts.workers + EXTRA_THREADS, (parts.commands.count)()),
            replication: Replication::default(),
            cluster: Cluster::new(parts.cluster_id, parts.clock.clone()),
            hot_reads: Arc::new(HotReads::new(parts.clock.clone())),
            saves: SnapshotSaver::new(parts.clock.clone()),
            aof: AppendOnlyFile::default(),
            migrations: Migrations::default(),
            loading: LoadingProgress::default(),
            warm: WarmStart::new(parts.live.warm()),
            settings: parts.live,
            usage_survey: UsageSurvey::default(),
            hot_keys: HotKeys::default(),
            tls: parts.tls,
            functions: FunctionRegistry::default(),
            scripts: ScriptRegistry::new(parts.workers + EXTRA_THREADS),
            saves_last: AtomicBool::new(false),
            slowlog: SlowLog::default(),
            latency: LatencyMonitor::default(),
            rules,
            read_through: ReadThrough::default(),
            recent_invalidations: RecentInvalidations::new(parts.clock.now_ms()),
            barrier: Barrier::new(parts.workers + EXTRA_THREADS),
            pubsub: PubSub::default(),
            events: EnabledEvents::default(),
            run_id: random_id(),
            itself: OnceLock::new(),
            started: Instant::now(),
            port: parts.port,
            workers: parts.workers,
            io_uring: OnceLock::new(),
            startup_bytes: AtomicU64::new(0),
            expires_actively: AtomicBool::new(true),
            stopping: AtomicBool::new(false),
            stop: parts.stop,
            room: parts.room,
            pause_slot_moves: parts.pause_slot_moves,
            admission: Mutex::default(),
            monitors: AtomicU32::new(0),
            clock: parts.clock,
        }
    }

    /// The port for clients without TLS; 0 if there is none.
    pub fn plain_port(&self) -> u16 {
        if self.port == self.settings.tls_port() { 0 } else { self.port }
    }

    pub fn admission(&self) -> ConnectionPolicy {
        let policy = *self.admission.lock();
        let needs_login = self.users.need_login();
        ConnectionPolicy { is_protected: policy.is_protected && !needs_login, needs_login, ..policy }
    }

    /// Passes changed rules to the store, which counts and limits the memory of their keys.
    pub fn rules_changed(&self) {
        self.store.set_tenants(&self.rules.room_limits());
        self.hot_reads.forget_all();
    }

    /// Applies a change that `CACHE.RULE` has made to the node's own rules, and keeps it for the next start.
    pub fn own_rules_changed(&self) {
        self.rules_changed();
        self.settings.record_rules(self.rules.lines());
        if let Err(error) = self.rules.save() {
            tracing::warn!(%error, "the changed rules apply, but cannot be saved in {RULES_FILE}: a restart will undo them");
        }
    }

    /// Restores the changes of rules that an earlier run has saved. Called before any client connects.
    pub fn restore_rules(&self, path: &Path) {
        match self.rules.keep_in(path) {
            Ok(false) => {}
            Ok(true) => {
                self.rules_changed();
                self.settings.record_rules(self.rules.lines());
            }
            Err(error) => tracing::warn!(
                %error, "{} cannot be used: changes of rules will end with this run", path.display()
            ),
        }
    }

    /// Notes that the configuration file contains the present rules.
    pub fn rules_written(&self) {
        if self.settings.takes_rules_from_file() {
            self.rules.configuration_written(self.settings.config().rule);
            if let Err(error) = self.rules.save() {
                tracing::warn!(%error, "{RULES_FILE} cannot be updated");
            }
        }
    }

    /// Ends the load of a key. The next client that waits to load a key of the same rule gets its lease.
    pub fn end_load(&self, key: &[u8], token: u64) {
        self.rules.with_rule(key, |rule| {
            if rule.policy.origin_concurrency.is_some() {
                rule.counts.loads.finish(token);
                cache::admit_next_load(self, rule);
            }
        });
    }

    /// Registers the engine with the store to receive key changes. Called once, before any command runs.
    pub fn attach_store_listener(self: &Arc<Engine>) {
        // The value can only be set already by an earlier call on the same engine.
        let _ = self.itself.set(Arc::downgrade(self));
        self.store.set_listener(Box::new(StoreListener(Arc::downgrade(self))));
    }

    /// Makes the store report all changes while key events, tracking or preloading need them. The caller holds no
    /// stripe.
    pub fn refresh_change_notes(&self) {
        let on_going = [EventClass::Expired, EventClass::Evicted, EventClass::Hash]
            .into_iter()
            .any(|class| self.wants_events(class));
        self.store.report_all_changes(on_going || !self.tracking_prefixes.is_empty() || self.warm.is_preloading());
    }

    /// Deletes every key of one database, or of all. The caller holds the barrier.
    pub fn flush(&self, db: Option<usize>) {
        self.invalidate_all();
        self.hot_reads.forget_all();
        self.warm.record_flush();
        let physical = db.map(|db| self.store.database(db));
        self.key_watchers.mark_changed(|of, key| physical.is_none_or(|db| db == of) && self.has_key(of, key));
        self.key_watchers.revoke_leases(|of, _| physical.is_none_or(|db| db == of));
        match db {
            Some(db) => self.store.flush(db),
            None => self.store.flush_all(),
        }
    }

    /// Swaps two databases. Swapping a database with itself does nothing. The caller holds the barrier.
    pub fn swap_databases(&self, one: usize, other: usize) {
        if one == other {
            return;
        }
        self.store.swap_databases(one, other);
        self.warm.record_flush();
        let (one, other) = (self.store.database(one), self.store.database(other));
        self.key_watchers.swap_databases(one, other);
        self.key_watchers.revoke_leases(|db, _| db == one || db == other);
        self.key_watchers
            .mark_changed(|db, key| (db == one || db == other) && (self.has_key(one, key) || self.has_key(other, key)));
    }

    /// The number of changes to keys and functions since the start.
    pub fn change_count(&self) -> u64 {
        self.store.totals().counters.changes + self.functions.changes()
    }

    /// Whether a database, given by its physical number, has this key.
    fn has_key(&self, physical: usize, key: &[u8]) -> bool {
        let key = self.store.key(key);
        let db = self.store.logical(physical);
        self.store.lock_one(key.place.stripe(), db, self.store.context(self.clock.now_ms())).entry(key).is_some()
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

    /// Periodic work of the node. One worker calls this `TICKS_PER_SECOND` times a second.
    pub fn tick(self: &Arc<Self>, now_ms: u64, count: u64) {
        ticks::calibrate();
        let used_bytes = self.with_startup_bytes(self.store.used_bytes());
        self.stats.memory_peak.fetch_max(used_bytes, Relaxed);
        if self.store.memory_max() > 0 {
            self.store.watch_resident(process::anonymous_bytes());
        }
        self.trim_tracked();
        self.invalidate_stale(now_ms);
        if count.is_multiple_of(TICKS_PER_SECOND) {
            self.stats.tick(now_ms, self.clock.steady_ms());
            self.hot_reads.remove_unused();
            if !self.barrier.is_busy() {
                self.key_watchers.remove_ended_leases(&self.store, self.clock.steady_ms());
            }
            self.store.estimate_saved_time(self.store.context(now_ms));
            self.close_idle_connections(now_ms);
            if self.settings.tls_port() > 0 {
                self.close_unfinished_handshakes(now_ms);
            }
            self.save_if_due(now_ms);
            self.rewrite_aof_if_due();
            self.tick_replication(count / TICKS_PER_SECOND);
        }
    }

    /// Closes connections that have been idle for longer than the setting `timeout`.
    fn close_idle_connections(&self, now_ms: u64) {
        let timeout_ms = self.tuning.timeout_ms();
        if timeout_ms == 0 {
            return;
        }
        for client in self.clients.all() {
            if client.is_idle(now_ms, timeout_ms) {
                client.kill();
            }
        }
    }

    /// Closes a connection if more than `output_max` bytes wait to be sent to it.
    pub fn enforce_output_limit(&self, output_max: u64, client: &Client, waiting: u64) {
        if waiting > output_max && client.kill() {
            tracing::warn!(client = client.id, address = %client.address, waiting, "closed: it does not read its replies");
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

    /// Starts a graceful stop: running requests finish first.
    pub fn stop(&self) {
        if !self.stopping.swap(true, Relaxed) {
            self.scripts.set_stopping(true);
            self.replication.wake_all();
            self.warm.wake();
            self.loading.end_startup();
            (self.stop)();
        }
    }

    /// Like [`Engine::stop`]. `saves` says whether to write a snapshot at the end.
    pub fn stop_with_save(&self, saves: bool) {
        self.saves_last.store(saves, Relaxed);
        self.stop();
    }

    /// Whether to write a snapshot when the node has stopped.
    pub fn saves_last(&self) -> bool {
        self.saves_last.load(Relaxed)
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

    /// The index of the thread that loads from origins, after those of the workers.
    pub fn origin_thread_index(&self) -> usize {
        self.workers + 4
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Relaxed)
    }

    /// Applies changed settings to the parts of the node that have copies of them, such as the store.
    ///
    /// The caller holds the barrier, or no worker runs yet: a new eviction policy may rewrite the policy bits of every
    /// record.
    pub fn settings_changed(&self) {
        let live = &self.settings;
        self.tuning.update_slow_nanos();
        self.events.set(live.notify_keyspace_events());
        self.refresh_change_notes();
        self.apply_replication_settings();
        self.cluster.set_routing(live.routing(), live.forward_port(), live.forward_timeout());
        self.apply_requirepass();
        *self.admission.lock() = ConnectionPolicy {
            clients_max: live.maxclients() as usize,
            is_protected: live.protected_mode(),
            needs_login: false,
            keepalive_s: live.tcp_keepalive().map_or(0, |time| time.as_secs()),
        };
        self.store.set_memory_max(live.maxmemory().0);
        self.store.set_evict_by_load_time(live.evict_by_load_time());
        self.store.set_samples(live.maxmemory_samples());
        let decay_minutes = live.lfu_decay_time().map_or(0, |time| time.as_secs() / 60);
        self.store.set_lfu(live.lfu_log_factor(), u32::try_from(decay_minutes).unwrap_or(u32::MAX));
        let policy = live.maxmemory_policy().name();
        self.store.set_eviction(
            Eviction::named(policy).expect("settings and store have the same policies"),
            self.clock.now_ms(),
        );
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

/// 40 random hexadecimal digits.
pub fn random_id() -> String {
    use std::hash::{BuildHasher, Hasher};
    let mut id = String::new();
    while id.len() < 40 {
        let hasher = std::hash::RandomState::new().build_hasher();
        id.push_str(&format!("{:016x}", hasher.finish()));
    }
    id.truncate(40);
    id
}

/// Lets one command run while no other does.
///
/// Each worker holds its own gate while it runs a batch, so that lock is uncontended. A command that needs exclusive
/// access releases its worker's gate and then takes all gates.
///
/// While a script exceeds `busy-reply-threshold`, clients' commands get `BUSY`: their workers enter no gate.
pub struct Barrier {
    gates: Box<[WorkerGate]>,
    /// Taken before the gates, so that two exclusive commands cannot deadlock.
    all: Mutex<()>,
    /// Number of running scripts that have exceeded `busy-reply-threshold`: those of `EVAL` in the lower half, and
    /// functions in the upper one.
    overdue: AtomicU32,
}

/// A script that has exceeded `busy-reply-threshold`. Dropping this ends the `BUSY` replies.
pub struct OverdueScript<'a> {
    barrier: &'a Barrier,
    count: u32,
}

impl Drop for OverdueScript<'_> {
    fn drop(&mut self) {
        self.barrier.overdue.fetch_sub(self.count, Relaxed);
    }
}

/// Waits for a lock without a limit, and serves the thread's other connections meanwhile.
#[inline]
fn lock(mutex: &Mutex<()>) -> MutexGuard<'_, ()> {
    mutex.try_lock_for(LOCK_WAIT).unwrap_or_else(|| while_blocked::wait_for_lock(|slice| mutex.try_lock_for(slice)))
}

/// Like [`lock`]. Returns `None` if a client's command has to give up.
#[inline]
fn lock_or_give_up(mutex: &Mutex<()>) -> Option<MutexGuard<'_, ()>> {
    mutex.try_lock_for(LOCK_WAIT).or_else(|| while_blocked::try_wait_for_lock(|slice| mutex.try_lock_for(slice)))
}

/// A gate on its own cache lines.
#[repr(align(128))]
#[derive(Default)]
struct WorkerGate(Mutex<()>);

/// A worker's hold on its gate.
pub struct BarrierPass<'a> {
    barrier: &'a Barrier,
    worker: usize,
    /// `None` while clients' commands get `BUSY`.
    held: Option<MutexGuard<'a, ()>>,
}

impl Barrier {
    fn new(workers: usize) -> Barrier {
        Barrier {
            gates: (0..workers.max(1)).map(|_| WorkerGate::default()).collect(),
            all: Mutex::new(()),
            overdue: AtomicU32::new(0),
        }
    }

    /// Enters a worker's gate for a batch.
    #[inline]
    pub fn enter(&self, worker: usize) -> BarrierPass<'_> {
        BarrierPass { barrier: self, worker, held: Some(lock(&self.gates[worker].0)) }
    }

    /// Like [`Barrier::enter`], for a batch of clients' commands. They get `BUSY` while a script takes too long.
    #[inline]
    pub fn enter_for_clients(&self, worker: usize) -> BarrierPass<'_> {
        let held = if self.is_busy() { None } else { lock_or_give_up(&self.gates[worker].0) };
        BarrierPass { barrier: self, worker, held }
    }

    /// For commands that arrive while their own worker is running a long script. They get `BUSY`.
    pub fn enter_busy(&self, worker: usize) -> BarrierPass<'_> {
        BarrierPass { barrier: self, worker, held: None }
    }

    /// Whether clients' commands get `BUSY` because a script takes too long.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.overdue.load(Relaxed) > 0
    }

    /// Makes clients' commands get `BUSY` until the returned guard is dropped.
    pub fn mark_busy(&self, kind: ScriptKind) -> OverdueScript<'_> {
        let count = if kind == ScriptKind::Function { 1 << 16 } else { 1 };
        self.overdue.fetch_add(count, Relaxed);
        OverdueScript { barrier: self, count }
    }

    /// Completes an error for a client: [`BUSY`] names the command that kills what runs.
    pub fn explain_busy(&self, error: ErrorReply) -> ErrorReply {
        let overdue = self.overdue.load(Relaxed);
        let is_function = overdue > 0 && overdue & 0xffff == 0;
        if is_function && error == BUSY { BUSY_WITH_FUNCTION } else { error }
    }

    /// Runs a closure while no worker runs a batch. The caller must not hold a gate.
    pub fn run_exclusive<R>(&self, run: impl FnOnce() -> R) -> R {
        let _all = lock(&self.all);
        let _gates: Vec<_> = self.gates.iter().map(|gate| lock(&gate.0)).collect();
        run()
    }
}

impl BarrierPass<'_> {
    /// Runs a closure while no other worker runs a batch. Other batches may run before it, but none between it and the
    /// worker's next step.
    ///
    /// Returns `None` without running it if a script takes too long. The commands after it then get `BUSY` as well.
    pub fn run_exclusive<R>(&mut self, run: impl FnOnce() -> R) -> Option<R> {
        drop(self.held.take()?);
        let _all = lock_or_give_up(&self.barrier.all)?;
        let gates: Option<Vec<_>> = self.barrier.gates.iter().map(|gate| lock_or_give_up(&gate.0)).collect();
        let mut gates = gates?;
        let result = run();
        self.held = Some(gates.swap_remove(self.worker));
        Some(result)
    }

    /// Whether commands get `BUSY` because a script takes too long.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.held.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::testing::TestClient;
    use std::sync::atomic::AtomicUsize;

    #[test]
    fn exclusive_commands_run_one_at_a_time() {
        let barrier = Barrier::new(4);
        let inside = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            for worker in 0..4 {
                let (barrier, inside) = (&barrier, &inside);
                scope.spawn(move || {
                    for _ in 0..500 {
                        let mut pass = barrier.enter(worker);
                        pass.run_exclusive(|| {
                            assert_eq!(inside.fetch_add(1, Relaxed), 0);
                            inside.fetch_sub(1, Relaxed);
                        });
                    }
                });
            }
        });
    }

    #[test]
    fn idle_time_starts_when_a_silent_mode_ends() {
        let mut admin = TestClient::new();
        admin.check("CONFIG SET timeout 1", "+OK");
        let silences = [
            ("BLPOP q 0", "RPUSH q a", ""),
            ("BLPOP q 5", "", "BLPOP q 5"),
            ("SUBSCRIBE c", "", "UNSUBSCRIBE c"),
            ("MONITOR", "", "RESET"),
        ];
        for (number, (begins, ended_by_another, ended_by_itself)) in silences.into_iter().enumerate() {
            let began_ms = 1_000_000 * (number as u64 + 1);
            admin.clock.stop_at(began_ms);
            let mut other = admin.connect();
            let client = other.session.client.clone();
            admin.node.clients.add(client.clone());
            client.active_ms.store(began_ms, Relaxed);
            other.run(begins);
            let look = |after_ms| {
                admin.clock.stop_at(began_ms + after_ms);
                admin.node.close_idle_connections(began_ms + after_ms);
                client.is_killed()
            };
            assert!(!look(10_000), "{begins}");
            for (connection, line) in [(&mut admin.connect(), ended_by_another), (&mut other, ended_by_itself)] {
                if !line.is_empty() {
                    connection.run(line);
                }
            }
            // The worker may not have recorded the activity yet, or may still have to send the reply.
            assert!(!look(10_000), "{begins} has ended");
            assert!(look(11_001), "{begins} has ended long ago");
        }
    }

    #[test]
    fn ids_are_forty_hexadecimal_digits() {
        let id = random_id();
        assert!(id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit()));
        assert_ne!(id, random_id());
    }
}
