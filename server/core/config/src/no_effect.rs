//! Names that a configuration for another server may contain, and that have no effect here: settings of Redis,
//! directives that are not settings, and settings of other servers and versions.

use super::choices::{Access, NamedVariants};
use super::kind::{SettingKind, SettingUnit};
use super::row::{Effect, INT, LONG, MIB, Setting, bytes, choice, line, row, switch, text, timed, whole};
use super::table;

/// Directives and settings of other servers that Larder lacks. They are errors: ignoring them would leave the node open, or
/// without data or a feature that its users rely on.
pub const DIRECTIVES: &[(&str, &str)] = &[
    ("loadmodule", "Larder loads no modules"),
    (
        "sentinel",
        "Larder has no Sentinel mode; nodes of a cluster fail over by themselves, and answer Sentinel's clients on sentinel-port",
    ),
    ("preload-file", "use load, with the path of a snapshot or of a single append-only file"),
    ("role", "Larder has no ACL roles; give each user the rules of its roles, or write rule for a cache rule"),
    ("tls-allowlist", NO_PEER_NAMES),
    ("tls-expected-peer-name", NO_PEER_NAMES),
    ("tls-groups", NO_GROUPS),
    ("tls-groups-mode", NO_GROUPS),
];

const NO_PEER_NAMES: &str = "Larder cannot restrict peers by name; trust a CA that signs only their certificates";
const NO_GROUPS: &str = "Larder cannot restrict the groups of the key exchange";

/// Settings that other servers and other versions of Redis have, and that have no meaning here. Files and command lines
/// for those servers may contain them.
const OTHER_SERVERS: &[(&str, &[&str])] = &[
    (
        "older versions of Redis",
        &[
            "glueoutputbuf",
            "gopher-enabled",
            "list-max-ziplist-entries",
            "list-max-ziplist-value",
            "lua-replicate-commands",
            "really-use-vm",
            "vm-enabled",
            "vm-max-memory",
            "vm-max-threads",
            "vm-page-size",
            "vm-pages",
            "vm-swap-file",
        ],
    ),
    (
        "newer versions of Redis",
        &[
            "backup-sealed-ttl",
            "backupdirname",
            "bitmap-default-roaring",
            "cluster-bus-port-protected-mode",
            "cluster-slot-stats-enabled",
            "config-rewrite-source-aware",
            "hash-max-template-entries",
            "hash-min-template-entries",
            "hash-rdb-load-max-template-entries",
            "hash-rdb-load-min-template-entries",
            "hash-rdb-load-template-disassembly-threshold",
            "io-threads-client-types",
            "lua-enable-deprecated-api",
            "maxmemory-eval-scripts",
            "off-cpu-tracking",
            "repl-compression",
            "repl-compression-max-latency",
            "stream-stats",
        ],
    ),
    ("test builds of Redis", &["client-default-resp", "req-res-logfile"]),
    ("Redis for Windows", &["heapdir", "maxheap", "persistence-available"]),
    (
        "Valkey",
        &[
            "active-defrag-cycle-us",
            "aof-integrity-check",
            "aof-offload-write-timeout",
            "aof-replication-offset",
            "availability-zone",
            "bio-aof-offload-enabled",
            "cluster-announce-client-ipv4",
            "cluster-announce-client-ipv6",
            "cluster-announce-client-port",
            "cluster-announce-client-tls-port",
            "cluster-blacklist-ttl",
            "cluster-config-save-behavior",
            "cluster-manual-failover-timeout",
            "cluster-message-gossip-perc",
            "cluster-replica-priority",
            "cluster-slot-migration-log-max-len",
            "debug-context",
            "dual-channel-replication-enabled",
            "enable-debug-assert",
            "enable-script-debug",
            "events-per-io-thread",
            "extended-redis-compatibility",
            "forkless-infrastructure-enabled",
            "forkless-policy",
            "hash-seed",
            "hotkeys-sampling-percentage",
            "hotkeys-window-seconds",
            "import-mode",
            "io-threads-always-active",
            "log-timestamp-format",
            "lua-enable-insecure-api",
            "maxclients-reserved",
            "maxmemory-scripts",
            "min-io-threads-avoid-copy-reply",
            "min-string-size-avoid-copy-reply",
            "min-string-size-avoid-copy-reply-threaded",
            "mptcp",
            "priority-preemptive-poll-interval-us",
            "priority-subnets",
            "rdma-bind",
            "rdma-completion-vector",
            "rdma-port",
            "rdma-rx-size",
            "repl-mptcp",
            "repl-throttling-enabled",
            "slot-migration-max-failover-repl-bytes",
            "tls-alt-cert-file",
            "tls-alt-key-file",
            "tls-alt-key-file-pass",
            "tls-auto-reload-interval",
        ],
    ),
    (
        "KeyDB",
        &[
            "active-client-balancing",
            "active-replica",
            "allow-rdb-resize-op",
            "allow-write-during-load",
            "db-s3-object",
            "delete-on-evict",
            "enable-async-commands",
            "enable-async-rehash",
            "enable-keydb-fastsync",
            "enable-motd",
            "flash-disable-key-cache",
            "force-backlog-disk-reserve",
            "force-eviction-percent",
            "is-flash-enabled",
            "loading-process-events-interval-keys",
            "max-rand-count",
            "max-snapshot-slip",
            "maxstorage",
            "min-clients-per-thread",
            "multi-master",
            "multi-master-no-forward",
            "multithread-load-enabled",
            "overload-protect-percent",
            "prefetch-enabled",
            "repl-backlog-disk-reserve",
            "replica-quorum",
            "replica-weighting-factor",
            "scratch-file-path",
            "semi-ordered-set-bucket-size",
            "server-thread-affinity",
            "soft-shutdown",
            "storage-cache-mode",
            "storage-flush-period",
            "storage-memory-model",
            "storage-provider",
            "storage-provider-options",
            "time-thread-priority",
            "tls-auditlog-blocklist",
            "tls-rotation",
            "use-fork",
            "version-override",
        ],
    ),
];

/// The starts of the settings of the modules that Redis and Valkey bundle.
const MODULE_SETTINGS: &[&str] = &["bf-", "bf.", "cf-", "json.", "rejson.", "search-", "search.", "ts-"];

/// What to do instead of some of [`OTHER_SERVERS`], by the start of their names.
const ADVICE: &[(&str, &str)] = &[
    ("availability-zone", "use cluster-zone"),
    ("bf-", "give BF.RESERVE the error rate, the capacity and the expansion"),
    ("cluster-announce-client-", "clients and nodes both use cluster-announce-ip and cluster-announce-port"),
    ("cluster-bus-port-protected-mode", "cluster-secret protects the bus"),
    ("import-mode", "keys expire and are evicted during an import"),
    ("log-timestamp-format", "times in the log are in ISO 8601"),
    ("lua-enable-", "scripts have only the functions of Redis 7"),
    ("persistence-available", "use save and appendonly"),
    ("rdma-", "Larder has no RDMA"),
    ("tls-alt-", "all clients get the certificate in tls-cert-file"),
    ("tls-auto-reload-interval", "certificates are reloaded whenever they change"),
];

/// The notice for a setting that only other servers or versions have. `None` if the name is not known.
pub fn notice_of_other_server(name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase();
    let server = match OTHER_SERVERS.iter().find(|(_, names)| names.contains(&name.as_str())) {
        Some((server, _)) => *server,
        None if is_of_module(&name) => "a module",
        None => return None,
    };
    let advice = ADVICE.iter().find(|(start, _)| name.starts_with(start));
    let advice = advice.map_or(String::new(), |(_, advice)| format!("; {advice}"));
    Some(format!("this setting from {server} has no effect here{advice}"))
}

/// Whether a name in lower case is that of a module's setting. `ts-port` is not: it is a mistyped `tls-port`.
fn is_of_module(name: &str) -> bool {
    let is_mistyped_tls = name.strip_prefix("ts-").is_some_and(|rest| table::find(&format!("tls-{rest}")).is_some());
    !is_mistyped_tls && MODULE_SETTINGS.iter().any(|start| name.starts_with(start))
}

/// The names that only other servers or versions have.
pub fn names_of_other_servers() -> impl Iterator<Item = &'static str> {
    OTHER_SERVERS.iter().flat_map(|(_, names)| names.iter().copied())
}

/// The notice for `loadmodule` with the file of a module whose commands Larder has. `None` for other modules.
pub fn notice_of_module(path: &str) -> Option<&'static str> {
    match path.rsplit('/').next()? {
        "rejson.so" | "librejson.so" | "libjson.so" => Some("the module is not loaded, as JSON is built in"),
        "redisbloom.so" | "libvalkey_bloom.so" => {
            Some("the module is not loaded: Bloom filters are built in, and Larder has no other sketches")
        }
        _ => None,
    }
}

/// A setting of Redis that has no effect. `why` explains the reason.
const fn ignored(name: &'static str, kind: SettingKind, why: &'static str) -> Setting {
    Setting { effect: Effect::Ignored, doc: why, ..row("redis", name, kind) }
}

/// A setting of Redis whose other values ask for something that Larder does not do. `why` says what it does instead.
const fn unsupported(name: &'static str, kind: SettingKind, why: &'static str) -> Setting {
    Setting { effect: Effect::Unsupported, ..ignored(name, kind, why) }
}

const AOF_BASE: &str = "Append-only files start with a snapshot, which is synced in steps.";
const AOF_SYNC: &str = "Only `appendfsync always` makes clients wait for a sync, and then also during a rewrite.";
const DISKLESS: &str = "Snapshots for replicas are streamed. Only a slow link may need a temporary file.";
const UNCHANGED: &str = "Replicas do what Redis does by default.";
const NO_CLUSTER: &str = "Larder's clusters use Raft and do not need it.";
const NO_NODES_CONF: &str = "The `cluster` folder in the data folder holds what Redis keeps in this file.";
const NO_REPLICA_MIGRATION: &str =
    "The cluster moves replicas to shards that lack one by itself, except those that an operator has placed.";
const FAILOVER: &str =
    "Any replica with all quorum writes may take over. One that is behind waits five times cluster-node-timeout.";
const BY_SLOT: &str = "Each slot is served if its shard is up, whatever happens to the others.";
const ANNOUNCED_NAME: &str = "Set cluster-announce-ip to the host name to announce it.";
const NO_DH: &str = "Key exchange uses only elliptic curves.";
const NO_DEFRAG: &str = "The store compacts its own memory.";
const OFF_WORKER: &str = "Large values are always freed in the background.";
const NO_PINNING: &str = "Set server_cpulist, which applies to all threads.";
const NO_ARRAYS: &str = "Larder has no arrays.";
const SLOT_MOVES: &str = "The cluster moves slots in its own way.";
const BATCHES: &str = "Workers parse up to 128 requests ahead, and prefetch their keys.";
const ACCEPTOR: &str = "A dedicated thread accepts connections.";
const FOR_TESTS: &str = "Redis has it for its own tests.";
const NO_EVICTION: &str = "Replicas keep all keys of their primary; lower maxmemory there.";
const GOES_ON: &str =
    "A replicated command that fails is logged, and the node goes on. One in an append-only file stops the start.";
const NO_CRASH_REPORT: &str = "A panic is caught and logged with the command's name, and the client gets an error.";
const NO_PROCESS_TITLE: &str = "The process keeps its title.";

/// The settings of Redis that have no effect.
pub(super) const NO_EFFECT: &[Setting] = &[
    // Settings of Redis that are not needed here.
    ignored("hz", whole(10, 0, INT), "Every periodic task has its own timer."),
    ignored("dynamic-hz", switch(true), "Every periodic task has its own timer."),
    ignored("active-expire-effort", whole(1, 1, 10), "Keys expire on time, whatever the effort."),
    ignored("maxmemory-eviction-tenacity", whole(10, 0, 100), "The limit holds on every insert."),
    ignored("lazyfree-lazy-eviction", switch(false), OFF_WORKER),
    ignored("lazyfree-lazy-expire", switch(false), OFF_WORKER),
    ignored("lazyfree-lazy-server-del", switch(false), OFF_WORKER),
    ignored("lazyfree-lazy-user-del", switch(false), OFF_WORKER),
    ignored("lazyfree-lazy-user-flush", switch(false), OFF_WORKER),
    ignored("activerehashing", switch(true), "Tables grow incrementally, during writes."),
    ignored("list-compress-depth", whole(0, 0, INT), "Lists are not compressed."),
    ignored("io-threads-do-reads", switch(false), "Workers always read from their own connections."),
    ignored("no-appendfsync-on-rewrite", switch(false), AOF_SYNC),
    ignored("aof-use-rdb-preamble", switch(true), AOF_BASE),
    unsupported(
        "aof-timestamp-enabled",
        switch(false),
        "Annotations are read and never written. To go back in time, use snapshot-every.",
    ),
    ignored("aof-rewrite-incremental-fsync", switch(true), AOF_BASE),
    unsupported("aof-disable-auto-gc", switch(false), "Files that a rewrite has replaced are always removed."),
    ignored("rdb-save-incremental-fsync", switch(true), "Snapshots are always synced incrementally."),
    ignored("rdb-del-sync-files", switch(false), UNCHANGED),
    ignored("rdb-key-save-delay", whole(0, i32::MIN as i64, INT), "It slows down snapshots for Redis's own tests.")
        .unlisted(),
    ignored("sanitize-dump-payload", choice("no", &["no", "yes", "clients"]), "RESTORE always checks its payload."),
    unsupported("propagation-error-behavior", choice("ignore", &["ignore", "panic", "panic-on-replicas"]), GOES_ON),
    ignored("repl-disable-tcp-nodelay", switch(false), UNCHANGED),
    ignored(
        "repl-diskless-load",
        choice("disabled", &["disabled", "on-empty-db", "swapdb", "flushdb", "flush-before-load"]),
        DISKLESS,
    ),
    ignored("repl-diskless-sync", switch(true), DISKLESS),
    ignored("repl-diskless-sync-delay", timed(SettingUnit::Seconds, 5, 0, INT), DISKLESS),
    ignored("repl-diskless-sync-max-replicas", whole(0, 0, INT), DISKLESS),
    ignored("replica-ignore-disk-write-errors", switch(false), UNCHANGED),
    unsupported("replica-ignore-maxmemory", switch(true), NO_EVICTION).alias(&["slave-ignore-maxmemory"]),
    ignored("replica-lazy-flush", switch(false), UNCHANGED).alias(&["slave-lazy-flush"]),
    ignored("cluster-allow-pubsubshard-when-down", switch(true), NO_CLUSTER),
    ignored("cluster-allow-replica-migration", switch(true), NO_REPLICA_MIGRATION),
    ignored("cluster-announce-hostname", text(""), ANNOUNCED_NAME),
    ignored("cluster-announce-human-nodename", text(""), NO_CLUSTER),
    ignored("cluster-config-file", text("nodes.conf"), NO_NODES_CONF).restart(),
    ignored("cluster-link-sendbuf-limit", bytes(0, 0), NO_CLUSTER),
    ignored("cluster-migration-barrier", whole(1, 0, INT), NO_REPLICA_MIGRATION),
    unsupported(
        "cluster-preferred-endpoint-type",
        choice("ip", &["ip", "hostname", "unknown-endpoint"]),
        ANNOUNCED_NAME,
    ),
    unsupported("cluster-replica-no-failover", switch(false), FAILOVER).alias(&["cluster-slave-no-failover"]),
    ignored("cluster-replica-validity-factor", whole(10, 0, INT), FAILOVER).alias(&["cluster-slave-validity-factor"]),
    ignored("cluster-require-full-coverage", switch(true), BY_SLOT),
    ignored("tls-dh-params-file", text(""), NO_DH),
    ignored("enable-module-command", choice("no", Access::NAMES), "Larder loads no modules.").restart(),
    ignored("activedefrag", switch(false), NO_DEFRAG),
    ignored("active-defrag-cycle-max", timed(SettingUnit::Percent, 25, 1, 99), NO_DEFRAG),
    ignored("active-defrag-cycle-min", timed(SettingUnit::Percent, 1, 1, 99), NO_DEFRAG),
    ignored("active-defrag-ignore-bytes", bytes(100 * MIB, 1), NO_DEFRAG),
    ignored("active-defrag-max-scan-fields", whole(1000, 1, LONG), NO_DEFRAG),
    ignored("active-defrag-threshold-lower", timed(SettingUnit::Percent, 10, 0, 1000), NO_DEFRAG),
    ignored("active-defrag-threshold-upper", timed(SettingUnit::Percent, 100, 0, 1000), NO_DEFRAG),
    ignored("jemalloc-bg-thread", switch(true), "The allocator is mimalloc."),
    ignored("disable-thp", switch(true), "Huge pages are used only where they help.").restart(),
    ignored("always-show-logo", switch(false), "There is no logo.").restart(),
    ignored("set-proc-title", switch(true), NO_PROCESS_TITLE).restart(),
    ignored("proc-title-template", text("{title} {listen-addr} {server-mode}"), NO_PROCESS_TITLE),
    ignored("crash-log-enabled", switch(true), NO_CRASH_REPORT),
    ignored("crash-memcheck-enabled", switch(true), NO_CRASH_REPORT),
    unsupported("bio_cpulist", text(""), NO_PINNING).alias(&["bio-cpulist"]).restart(),
    unsupported("aof_rewrite_cpulist", text(""), NO_PINNING).alias(&["aof-rewrite-cpulist"]).restart(),
    unsupported("bgsave_cpulist", text(""), NO_PINNING).alias(&["bgsave-cpulist"]).restart(),
    ignored("ignore-warnings", line(""), "There are no such warnings.").restart(),
    ignored("locale-collate", text(""), "Text is compared byte by byte."),
    // Settings of Redis 8.
    ignored("array-slice-size", whole(4096, 256, 65536), NO_ARRAYS),
    ignored("array-sparse-kmax", whole(10, 0, 256), NO_ARRAYS),
    ignored("array-sparse-kmin", whole(5, 0, 256), NO_ARRAYS),
    ignored("vset-force-single-threaded-execution", switch(false), "Larder has no vector sets."),
    ignored("cluster-compatibility-sample-ratio", whole(0, 0, 100), "Commands are not sampled for their slots."),
    ignored("cluster-ping-interval", whole(0, 0, LONG), NO_CLUSTER).unlisted(),
    ignored("cluster-slot-migration-handoff-max-lag-bytes", bytes(MIB, 0), SLOT_MOVES),
    ignored("cluster-slot-migration-max-archived-tasks", whole(32, 1, INT), SLOT_MOVES).unlisted(),
    ignored("cluster-slot-migration-sync-buffer-drain-timeout", whole(60_000, 0, LONG), SLOT_MOVES).unlisted(),
    ignored("cluster-slot-migration-write-pause-timeout", whole(10_000, 0, LONG), SLOT_MOVES),
    ignored("key-memory-histograms", switch(false), "`larder top` shows what takes up the memory.").restart(),
    ignored("lookahead", whole(16, 1, INT), BATCHES),
    ignored("prefetch-batch-max-size", whole(16, 0, 128), BATCHES).unlisted(),
    ignored("max-new-connections-per-cycle", whole(10, 1, 1000), ACCEPTOR),
    ignored("max-new-tls-connections-per-cycle", whole(1, 1, 1000), ACCEPTOR),
    ignored("repl-rdb-channel", switch(true), "A full resync uses one connection.").unlisted(),
    ignored("replica-full-sync-buffer-limit", bytes(0, 0), "The primary buffers the writes during a full resync."),
    ignored("key-load-delay", whole(0, i32::MIN as i64, INT), FOR_TESTS).unlisted(),
    ignored("lazyexpire-nested-arbitrary-keys", switch(true), FOR_TESTS).unlisted(),
    ignored("loading-process-events-interval-bytes", whole(524_288, 1024, INT), "A dedicated thread loads the data.")
        .unlisted(),
    ignored("use-exit-on-panic", switch(false), NO_CRASH_REPORT).unlisted(),
    ignored("watchdog-period", whole(0, 0, INT), "Use the slow log and latency-monitor-threshold.").unlisted(),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_other_servers_are_not_settings() {
        for name in names_of_other_servers().chain(DIRECTIVES.iter().map(|(name, _)| *name)) {
            assert_eq!(table::find(name), None, "{name}");
        }
    }
}
