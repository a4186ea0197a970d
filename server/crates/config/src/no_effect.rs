//! Names that a configuration for another server may contain, and that have no effect here: settings of Redis,
//! directives that are not settings, and settings of other servers and versions.

use super::choices::{Access, NamedVariants};
use super::kind::{SettingKind, SettingUnit};
use super::row::{Effect, INT, LONG, MIB, Setting, bytes, choice, line, row, switch, text, timed, whole};

/// Directives of a `redis.conf` that are not settings. They are errors: ignoring them would leave the node open, or
/// without a feature that its users rely on.
pub const DIRECTIVES: &[(&str, &str)] = &[
    ("loadmodule", "Larder loads no modules"),
    ("sentinel", "Larder has no Sentinel mode; nodes of a cluster fail over by themselves"),
];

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
            "aof-load-corrupt-tail-max-size",
            "cluster-compatibility-sample-ratio",
            "cluster-slot-migration-handoff-max-lag-bytes",
            "cluster-slot-migration-write-pause-timeout",
            "cluster-slot-stats-enabled",
            "hide-user-data-from-log",
            "key-memory-histograms",
            "lookahead",
            "max-new-connections-per-cycle",
            "max-new-tls-connections-per-cycle",
            "replica-full-sync-buffer-limit",
        ],
    ),
    (
        "Valkey",
        &[
            "active-defrag-cycle-us",
            "availability-zone",
            "cluster-announce-client-ipv4",
            "cluster-announce-client-ipv6",
            "cluster-announce-client-port",
            "cluster-announce-client-tls-port",
            "cluster-blacklist-ttl",
            "cluster-databases",
            "cluster-manual-failover-timeout",
            "cluster-slot-migration-log-max-len",
            "commandlog-large-reply-max-len",
            "commandlog-large-request-max-len",
            "commandlog-reply-larger-than",
            "commandlog-request-larger-than",
            "dual-channel-replication-enabled",
            "events-per-io-thread",
            "extended-redis-compatibility",
            "hash-seed",
            "hotkeys-sampling-percentage",
            "hotkeys-window-seconds",
            "import-mode",
            "log-timestamp-format",
            "mptcp",
            "prefetch-batch-max-size",
            "rdma-bind",
            "rdma-completion-vector",
            "rdma-port",
            "rdma-rx-size",
            "slot-migration-max-failover-repl-bytes",
            "tls-auto-reload-interval",
            "unixsocketgroup",
        ],
    ),
    (
        "KeyDB",
        &[
            "active-replica",
            "enable-motd",
            "min-clients-per-thread",
            "multi-master",
            "multi-master-no-forward",
            "replica-weighting-factor",
            "scratch-file-path",
            "server-thread-affinity",
            "storage-memory-model",
        ],
    ),
];

/// The notice for a setting that only other servers or versions have. `None` if the name is not known.
pub fn notice_of_other_server(name: &str) -> Option<String> {
    let is_known = |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
    let (server, _) = OTHER_SERVERS.iter().find(|(_, names)| is_known(names))?;
    Some(format!("this setting from {server} has no effect here"))
}

/// A setting of Redis that has no effect. `why` explains the reason.
const fn ignored(name: &'static str, kind: SettingKind, why: &'static str) -> Setting {
    Setting { effect: Effect::Ignored, doc: why, ..row("redis", name, kind) }
}

const AOF_BASE: &str = "Append-only files start with a snapshot, which is synced in steps.";
const AOF_SYNC: &str = "A dedicated thread syncs the append-only file, so that no client waits for a rewrite.";
const DISKLESS: &str = "Snapshots for replicas are streamed, not written to disk.";
const UNCHANGED: &str = "Replicas do what Redis does by default.";
const NO_CLUSTER: &str = "Larder's clusters use Raft and do not need it.";
const NO_NODES_CONF: &str = "The `cluster` folder in the data folder holds what Redis keeps in this file.";
const FIXED_TIMEOUT: &str = "A primary that does not respond is replaced after about two seconds.";
const NO_REPLICA_MIGRATION: &str =
    "The cluster moves replicas to shards that lack one by itself, except those that an operator has placed.";
const BY_SLOT: &str = "Each slot is served if its shard is up, whatever happens to the others.";
const ANNOUNCED_NAME: &str = "Set cluster-announce-ip to the host name to announce it.";
const NO_DH: &str = "Key exchange uses only elliptic curves.";
const NO_DEFRAG: &str = "The store compacts its own memory.";
const NO_SYSLOG: &str = "The log goes to the standard output or to logfile.";
const OFF_WORKER: &str = "Large values are always freed in the background.";
const NO_PINNING: &str = "Threads are not pinned to cores.";
const NO_CRASH_REPORT: &str = "A panic is caught and logged with the command's name, and the client gets an error.";
const NO_PROCESS_TITLE: &str = "The process keeps its title.";
const NO_OOM_SCORE: &str = "The process's OOM score is left to the service manager.";

const SYSLOG: &[&str] = &["user", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7"];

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
    ignored("aof-timestamp-enabled", switch(false), "Annotations are read and never written."),
    ignored("aof-rewrite-incremental-fsync", switch(true), AOF_BASE),
    ignored("aof-disable-auto-gc", switch(false), "Files that a rewrite has replaced are always removed."),
    ignored("rdb-save-incremental-fsync", switch(true), "Snapshots are always synced incrementally."),
    ignored("rdb-del-sync-files", switch(false), UNCHANGED),
    ignored("rdb-key-save-delay", whole(0, i32::MIN as i64, INT), "It slows down snapshots for Redis's own tests.")
        .unlisted(),
    ignored("sanitize-dump-payload", choice("no", &["no", "yes", "clients"]), "RESTORE always checks its payload."),
    ignored("propagation-error-behavior", choice("ignore", &["ignore", "panic", "panic-on-replicas"]), UNCHANGED),
    ignored("repl-disable-tcp-nodelay", switch(false), UNCHANGED),
    ignored(
        "repl-diskless-load",
        choice("disabled", &["disabled", "on-empty-db", "swapdb", "flush-before-load"]),
        DISKLESS,
    ),
    ignored("repl-diskless-sync", switch(true), DISKLESS),
    ignored("repl-diskless-sync-delay", timed(SettingUnit::Seconds, 5, 0, INT), DISKLESS),
    ignored("repl-diskless-sync-max-replicas", whole(0, 0, INT), DISKLESS),
    ignored("replica-announced", switch(true), UNCHANGED),
    ignored("replica-ignore-disk-write-errors", switch(false), UNCHANGED),
    ignored("replica-ignore-maxmemory", switch(true), UNCHANGED).alias(&["slave-ignore-maxmemory"]),
    ignored("replica-lazy-flush", switch(false), UNCHANGED).alias(&["slave-lazy-flush"]),
    ignored("cluster-allow-pubsubshard-when-down", switch(true), NO_CLUSTER),
    ignored("cluster-allow-reads-when-down", switch(false), NO_CLUSTER),
    ignored("cluster-allow-replica-migration", switch(true), NO_REPLICA_MIGRATION),
    ignored("cluster-announce-hostname", text(""), ANNOUNCED_NAME),
    ignored("cluster-announce-human-nodename", text(""), NO_CLUSTER),
    ignored("cluster-config-file", text("nodes.conf"), NO_NODES_CONF).restart(),
    ignored("cluster-link-sendbuf-limit", bytes(0, 0), NO_CLUSTER),
    ignored("cluster-migration-barrier", whole(1, 0, INT), NO_REPLICA_MIGRATION),
    ignored("cluster-node-timeout", timed(SettingUnit::Millis, 15_000, 0, LONG), FIXED_TIMEOUT),
    ignored("cluster-preferred-endpoint-type", choice("ip", &["ip", "hostname", "unknown-endpoint"]), ANNOUNCED_NAME),
    ignored("cluster-replica-no-failover", switch(false), NO_CLUSTER).alias(&["cluster-slave-no-failover"]),
    ignored("cluster-replica-validity-factor", whole(10, 0, INT), NO_CLUSTER).alias(&["cluster-slave-validity-factor"]),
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
    ignored("syslog-enabled", switch(false), NO_SYSLOG).restart(),
    ignored("syslog-facility", choice("local0", SYSLOG), NO_SYSLOG).restart(),
    ignored("syslog-ident", text("redis"), NO_SYSLOG).restart(),
    ignored("crash-log-enabled", switch(true), NO_CRASH_REPORT),
    ignored("crash-memcheck-enabled", switch(true), NO_CRASH_REPORT),
    ignored("oom-score-adj", choice("no", &["no", "yes", "relative", "absolute"]), NO_OOM_SCORE),
    ignored("oom-score-adj-values", line("0 200 800"), NO_OOM_SCORE),
    ignored("server_cpulist", text(""), NO_PINNING).alias(&["server-cpulist"]).restart(),
    ignored("bio_cpulist", text(""), NO_PINNING).alias(&["bio-cpulist"]).restart(),
    ignored("aof_rewrite_cpulist", text(""), NO_PINNING).alias(&["aof-rewrite-cpulist"]).restart(),
    ignored("bgsave_cpulist", text(""), NO_PINNING).alias(&["bgsave-cpulist"]).restart(),
    ignored("bind-source-addr", line(""), "The system chooses the address of outgoing connections.").restart(),
    ignored("socket-mark-id", whole(0, 0, u32::MAX as i64), "Sockets are not marked.").restart(),
    ignored("ignore-warnings", line(""), "There are no such warnings.").restart(),
    ignored("locale-collate", text(""), "Text is compared byte by byte."),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::find;

    #[test]
    fn names_of_other_servers_are_not_settings() {
        for name in OTHER_SERVERS.iter().flat_map(|(_, names)| *names) {
            assert_eq!(find(name), None, "{name}");
        }
    }
}
