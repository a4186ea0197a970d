//! The settings, with one row for each. Flags, environment variables, configuration files, `CONFIG GET`, `--help`,
//! `docs/reference/configuration.md`, the fields of [`Config`] and the methods of [`LiveSettings`] follow from
//! the rows.

use super::checked::SettingValues;
use super::choices::{
    Access, AppendSync, ChannelDefault, CrossSlot, Durability, EvictionPolicy, HandOver, LogFormat, LogLevel,
    NamedVariants, OomScoreMode, RdbVersionCheck, Routing, Supervisor, SyslogFacility, TlsClientAuth, TlsUserField,
};
use super::kind::{SettingKind, SettingUnit};
use super::live::LiveSettings;
use super::memory::Bytes;
use super::no_effect::NO_EFFECT;
pub use super::row::{ChangePolicy, Effect, Setting};
use super::row::{
    INT, LONG, MIB, bytes, choice, clients, cluster, encoding, line, memory, network, node, persistence, replication,
    row, security, sites, switch, text, timed, tls, watch, whole,
};
use super::rows_macro::settings;
use super::site_peers::SitePeer;
use super::typed::{LiveCell, Typed};
use super::value::{
    BindAddress, ClientMemoryLimit, CommandRename, FileMode, KeyspaceEvents, OutputLimits, RuleLine, SavePoint,
    UserLine,
};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

/// All settings. Those that have an effect come first.
pub static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| [EFFECTIVE, NO_EFFECT].concat());

/// The index of a setting in [`SETTINGS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SettingId(usize);

impl SettingId {
    /// All settings, in the order of the table.
    pub fn all() -> impl Iterator<Item = SettingId> {
        (0..SETTINGS.len()).map(SettingId)
    }

    /// The definition of the setting.
    pub fn row(self) -> &'static Setting {
        &SETTINGS[self.0]
    }

    /// The index in the table, for arrays in the same order.
    pub fn index(self) -> usize {
        self.0
    }
}

/// Finds a setting by its name or an alias, in any case.
pub fn find(name: &str) -> Option<SettingId> {
    static BY_NAME: LazyLock<HashMap<String, SettingId>> = LazyLock::new(|| {
        SettingId::all().flat_map(|id| id.row().names().map(move |name| (name.to_ascii_lowercase(), id))).collect()
    });
    BY_NAME.get(&name.to_ascii_lowercase()).copied()
}

const SHUTDOWN: SettingKind =
    SettingKind::Choices { default: "default", choices: &["default", "save", "nosave", "now", "force"] };

// The documentation of a setting is its comment. It appears in `--help` and `docs/reference/configuration.md`, too.
settings! {
    // Listening.
    /// The addresses to listen on. By default these are all addresses, and `protected-mode` rejects other machines
    /// until there is a password. A node of a cluster listens on 127.0.0.1 and ::1 by default.
    bind: Vec<BindAddress> = network("bind", SettingKind::Addresses { default: &["*", "-::*"] }).restart(),
    /// The IP address from which the node connects to its primary, other nodes and the targets of MIGRATE; empty lets
    /// the system choose.
    bind_source_addr: String = network("bind-source-addr", line("")).individual(),
    /// The TCP port to listen on. 0 means none, which requires `tls-port` or `unixsocket`. In a cluster, a change needs a
    /// restart, as does one of `tls-port`.
    port: u16 = network("port", SettingKind::Port { default: 6379 }).individual(),
    /// The TCP port for memcached clients; 0 means none. They share the keys of database 0 with Redis clients. See
    /// docs/guides/memcached.md.
    memcached_port: u16 = network("memcached-port", whole(0, 0, 65535)).restart(),
    /// The TCP port for monitoring over HTTP; 0 means none. It serves a dashboard, Prometheus metrics and health
    /// checks. See docs/operate/monitoring.md.
    admin_port: u16 = network("admin-port", whole(0, 0, 65535)).restart(),
    /// The length of the queue of connections waiting to be accepted. The kernel's net.core.somaxconn limits it, too.
    tcp_backlog: u32 = network("tcp-backlog", whole(511, 0, INT)).restart(),
    /// The mark of listening TCP sockets and their connections, for routing and firewall rules; 0 means none. It needs
    /// Linux and the capability CAP_NET_ADMIN.
    socket_mark_id: u32 = network("socket-mark-id", whole(0, 0, u32::MAX as i64)).restart(),
    /// How long a connection may be silent before the kernel probes it; 0 disables probes.
    tcp_keepalive: Option<Duration> = network("tcp-keepalive", timed(SettingUnit::Seconds, 300, 0, INT)),
    /// How long a client may be idle before it is disconnected; 0 means forever.
    timeout: Option<Duration> = network("timeout", timed(SettingUnit::Seconds, 0, 0, INT)),

    /// A Unix socket for clients on the same machine; empty means none. With `port` 0, these are the only clients.
    unixsocket: Option<PathBuf> = network("unixsocket", text("")).restart(),
    /// The permissions of the Unix socket as an octal number, such as 770; 0 leaves them to the process's umask.
    unixsocketperm: FileMode = network("unixsocketperm", SettingKind::FileMode).restart(),
    /// The group of the Unix socket, by name or number; empty means that of the process, whose user must be a member.
    unixsocketgroup: String = network("unixsocketgroup", text("")).restart(),

    // TLS.
    /// The TCP port for clients with TLS; 0 means none. With `port` 0, clients cannot connect without TLS. See
    /// docs/operate/security.md.
    tls_port: u16 = tls("tls-port", whole(0, 0, 65535)),
    /// The node's certificate: a PEM file that also has the intermediate certificates, if there are any. Certificate
    /// and key files are reloaded when they change.
    tls_cert_file: Option<PathBuf> = tls("tls-cert-file", text("")),
    /// The private key of the certificate: a PEM file.
    tls_key_file: Option<PathBuf> = tls("tls-key-file", text("")),
    /// The password of the private key, if it is encrypted.
    tls_key_file_pass: String = tls("tls-key-file-pass", text("")).secret(),
    /// The certificate for connections to other nodes; empty means `tls-cert-file`.
    tls_client_cert_file: Option<PathBuf> = tls("tls-client-cert-file", text("")),
    /// The private key of `tls-client-cert-file`.
    tls_client_key_file: Option<PathBuf> = tls("tls-client-key-file", text("")),
    /// The password of `tls-client-key-file`, if it is encrypted.
    tls_client_key_file_pass: String = tls("tls-client-key-file-pass", text("")).secret(),
    /// The CA certificates used to verify clients and other nodes: a PEM file.
    tls_ca_cert_file: Option<PathBuf> = tls("tls-ca-cert-file", text("")),
    /// A folder of CA certificates in PEM files. All of them are trusted, together with `tls-ca-cert-file`.
    tls_ca_cert_dir: Option<PathBuf> = tls("tls-ca-cert-dir", text("")),
    /// Whether clients need a certificate. With `optional`, a certificate is checked if the client has one.
    tls_auth_clients: TlsClientAuth = tls("tls-auth-clients", choice("yes", TlsClientAuth::NAMES)),
    /// Log clients in as the user that their certificate names, without a password: by its common name, or by a URI among
    /// its alternative names.
    tls_auth_clients_user: TlsUserField = tls("tls-auth-clients-user", choice("off", TlsUserField::NAMES)),
    /// The protocol versions to accept: TLSv1.2, TLSv1.3 or both; empty means both. Older ones are insecure, and are not
    /// supported.
    tls_protocols: String = tls("tls-protocols", text("")),
    /// The ciphers for TLS 1.2, in OpenSSL notation; empty means all that Larder supports.
    tls_ciphers: String = tls("tls-ciphers", text("")),
    /// The ciphers for TLS 1.3, separated by colons; empty means all that Larder supports.
    tls_ciphersuites: String = tls("tls-ciphersuites", text("")),
    /// Prefer the node's cipher order to the client's.
    tls_prefer_server_ciphers: bool = tls("tls-prefer-server-ciphers", switch(false)),
    /// Let clients resume earlier sessions, which makes new connections cheaper.
    tls_session_caching: bool = tls("tls-session-caching", switch(true)),
    /// The maximum number of sessions to remember; 0 means the built-in limit of 1,048,576.
    tls_session_cache_size: u32 = tls("tls-session-cache-size", whole(20_480, 0, INT)),
    /// How long a session can be resumed.
    tls_session_cache_timeout: Duration =
        tls("tls-session-cache-timeout", timed(SettingUnit::Seconds, 300, 0, INT)),
    /// Use TLS for connections to the primary. In a cluster, `tls-cluster` decides that.
    tls_replication: bool = tls("tls-replication", switch(false)),
    /// Use TLS for all connections between the nodes of a cluster, and for MIGRATE. Nodes are then known by their
    /// `tls-port`. All nodes need the same value.
    tls_cluster: bool = tls("tls-cluster", switch(false)).restart(),
    /// Use TLS for connections to other sites. The addresses in `site-peer` are then those of TLS ports.
    tls_sites: bool = tls("tls-sites", switch(false)).restart(),

    // Access.
    /// Without a password, reject clients from other machines, whatever the bind addresses are.
    protected_mode: bool = security("protected-mode", switch(true)),
    /// The password that clients must send with AUTH or HELLO; empty means none.
    requirepass: String = security("requirepass", text("")).secret(),
    /// Serve /metrics and /health on admin-port without the password.
    metrics_without_password: bool = security("metrics-without-password", switch(false)),
    /// Answer on `sentinel-port` and `sentinel-tls-port` without a login. Clients learn only the addresses of nodes there.
    sentinel_without_password: bool = security("sentinel-without-password", switch(false)),
    /// A user and the rules for what it may do, one per line, such as user alice on >secret ~app:* +@all. See
    /// docs/operate/security.md.
    user: Vec<UserLine> = security("user", SettingKind::Users).secret().unlisted().restart(),
    /// A file with users, in place of user lines. ACL LOAD reads it again, and ACL SAVE writes it.
    aclfile: Option<PathBuf> = security("aclfile", text("")).restart(),
    /// The channels that new users may use: resetchannels (none) or allchannels.
    acl_pubsub_default: ChannelDefault = security("acl-pubsub-default", choice("resetchannels", ChannelDefault::NAMES)),
    /// The maximum number of entries in ACL LOG.
    acllog_max_len: u64 = security("acllog-max-len", whole(128, 0, LONG)),
    /// Which connections may call DEBUG.
    enable_debug_command: Access = security("enable-debug-command", choice("no", Access::NAMES)).restart(),
    /// Which connections may change protected settings, such as dir, with CONFIG SET.
    enable_protected_configs: Access = security("enable-protected-configs", choice("no", Access::NAMES)).restart(),

    /// New names for commands, as pairs. An empty name disables the command. Nodes that replicate each other need the
    /// same names.
    rename_command: Vec<CommandRename> = security("rename-command", SettingKind::Renames).restart(),

    // The process.
    /// Run in the background. The command returns when clients can connect.
    daemonize: bool = node("daemonize", switch(false)).restart(),
    /// A file for the process id. It is deleted when the node stops.
    pidfile: Option<PathBuf> = node("pidfile", text("")).restart(),
    /// The service manager to notify of startup and shutdown. `auto` notifies systemd if its socket is in the
    /// environment. `upstart` has no effect.
    supervised: Supervisor = node("supervised", choice("no", Supervisor::NAMES)).restart(),
    /// The number of worker threads. Each connection belongs to one of them at a time. The default is one per available
    /// core, within CPU affinity and quotas.
    workers: u16 =
        node("workers", SettingKind::Workers { max: 1024 }).alias(&["io-threads", "server-threads"]).restart(),
    /// Read from and write to many clients with one system call each, if the system supports io_uring. Linux does from
    /// 6.1 on, but most containers block it.
    io_uring: bool = node("io-uring", switch(true)).restart(),
    /// The CPUs on which all threads of the node run on Linux, such as 0,2,4-7; empty means any.
    server_cpulist: String = node("server_cpulist", text("")).alias(&["server-cpulist"]).restart(),
    /// Whether `oom-score-adj-values` are added to the OOM score adjustment of the process (`yes` or `relative`), or
    /// replace it (`absolute`). Linux kills processes with high scores first.
    oom_score_adj: OomScoreMode = node("oom-score-adj", choice("no", OomScoreMode::NAMES)),
    /// The OOM score adjustments for a primary, a replica and child processes, of which Larder has none.
    oom_score_adj_values: String = node("oom-score-adj-values", line("0 200 800")),
    /// The number of databases for SELECT. Unused ones cost nothing. There are at most 1024, and more cause a warning.
    databases: u32 = node("databases", whole(16, 1, INT)).restart().inherited(),
    /// Valkey's setting for the databases of a cluster. A cluster node has this many or `databases`, whichever is more.
    cluster_databases: u32 = node("cluster-databases", whole(1, 1, INT)).restart(),
    /// The directory for the node's files.
    dir: PathBuf = node("dir", text("./")).alias(&["data-dir"]).protected(),
    /// How long a stop waits for other nodes to take over, and for replicas to get the last writes. Saving takes its own time.
    shutdown_timeout: Duration = node("shutdown-timeout", timed(SettingUnit::Seconds, 10, 0, INT)),

    // Cache rules.
    /// Cache rules for key prefixes: PREFIX FIELD VALUE [FIELD VALUE ...], with one rule per line. In TOML, each rule
    /// is a table [[rule]] with prefix = "..." and the fields. See docs/reference/rules.md. CACHE.RULE changes rules at run time.
    rule: Vec<RuleLine> = row("rules", "rule", SettingKind::Rules).restart().inherited(),
    /// A file that lists the databases and HTTP servers from which the node loads missing keys. The node reloads
    /// it when it changes, and on CONFIG SET origins with the same path. See docs/guides/read-through.md.
    origins: Option<PathBuf> = row("rules", "origins", text("")).restart(),

    // Snapshots.
    /// Save a snapshot when this many seconds have passed and this many changes have happened since the last one. There
    /// may be several pairs; "" disables snapshots. With any pair, the node also saves when it stops.
    save: Vec<SavePoint> = persistence("save", SettingKind::SavePoints).inherited(),
    /// The file name of the snapshot in `dir`.
    dbfilename: String = persistence("dbfilename", text("dump.rdb")).protected(),
    /// How often to write an extra snapshot, with the time in its name; 0 means never. 3600 means every hour on the
    /// hour.
    snapshot_every: Option<Duration> = persistence("snapshot-every", timed(SettingUnit::Seconds, 0, 0, INT)),
    /// How many `snapshot-every` snapshots to keep. Older ones are deleted.
    snapshot_keep: u64 = persistence("snapshot-keep", whole(7, 1, 100_000)),
    /// A snapshot from Larder, Redis or Valkey to load instead of the one in `dir`. It is never overwritten.
    load: Option<PathBuf> = persistence("load", text("")).restart(),
    /// If the snapshot or an append-only file is damaged, load the part before the damage. Leave out recorded commands that
    /// cannot be replayed, with their transactions. The original files are kept under other names.
    salvage: bool = persistence("salvage", switch(false)).restart(),
    /// Which snapshots and DUMP payloads are read: all whose parts are known, or with `strict` only those in known
    /// versions of the format.
    rdb_version_check: RdbVersionCheck = persistence("rdb-version-check", choice("relaxed", RdbVersionCheck::NAMES)),
    /// Compress long strings in snapshots and DUMP, which takes CPU time. Valkey's `lzf`, `lz4` and `zstd` mean `yes`.
    rdbcompression: bool = persistence("rdbcompression", switch(true)),
    /// End snapshots with a checksum.
    rdbchecksum: bool = persistence("rdbchecksum", switch(true)).restart(),
    /// Reject writes if snapshots are enabled and the last one failed.
    stop_writes_on_bgsave_error: bool = persistence("stop-writes-on-bgsave-error", switch(true)),
    /// What Ctrl-C does: `default` saves if there are save points.
    shutdown_on_sigint: Vec<&'static str> = persistence("shutdown-on-sigint", SHUTDOWN),
    /// What SIGTERM does: `default` saves if there are save points.
    shutdown_on_sigterm: Vec<&'static str> = persistence("shutdown-on-sigterm", SHUTDOWN),

    // Append-only files.
    /// Record every write in an append-only file, so that a crash loses less than a snapshot would. The node then loads
    /// this file instead of the snapshot. See docs/operate/persistence.md.
    appendonly: bool = persistence("appendonly", switch(false)).inherited(),
    /// When writes reach the disk: about once a second (`everysec`), before the client gets its reply (`always`), or
    /// when the system decides (`no`).
    appendfsync: AppendSync = persistence("appendfsync", choice("everysec", AppendSync::NAMES)).inherited(),
    /// The prefix of the append-only files' names.
    appendfilename: String = persistence("appendfilename", text("appendonly.aof")).restart(),
    /// The folder in `dir` for the append-only files.
    appenddirname: String = persistence("appenddirname", text("appendonlydir")).restart(),
    /// Rewrite the append-only file in the background when it has grown by this percentage since the last time; 0 means
    /// never.
    auto_aof_rewrite_percentage: u32 = persistence("auto-aof-rewrite-percentage", whole(100, 0, INT)),
    /// Never rewrite the append-only file automatically while it is smaller than this.
    auto_aof_rewrite_min_size: Bytes = persistence("auto-aof-rewrite-min-size", bytes(64 * MIB, 0)),
    /// Load an append-only file that ends in the middle of a command, as can happen after a crash. Otherwise the node
    /// does not start.
    aof_load_truncated: bool = persistence("aof-load-truncated", switch(true)),
    /// Cut off the damaged end of the last append-only file if it has fewer bytes than this, such as the zeros that a power
    /// failure leaves. Otherwise the node does not start.
    aof_load_corrupt_tail_max_size: u64 = persistence("aof-load-corrupt-tail-max-size", whole(0, 0, LONG)),

    // Warm restarts.
    /// Save a list of the hottest keys to hot.rdb in `dir`, and load it when the node starts. See docs/operate/warm.md.
    warm: bool = persistence("warm", switch(false)).restart().inherited(),
    /// Serve clients while the hottest keys are loading. Keys that are not loaded yet count as missing. Otherwise
    /// clients get LOADING, as while a snapshot is loading. Nodes of a cluster always serve.
    serve_while_warming: bool = persistence("serve-while-warming", switch(true)).restart(),
    /// How often the list is saved; 0 means only when the node stops. It is saved less often if that would take more
    /// than 1 % of a core.
    warm_every: Option<Duration> = persistence("warm-every", timed(SettingUnit::Seconds, 60, 0, INT)).inherited(),
    /// The maximum number of keys in the list.
    warm_keys: u64 = persistence("warm-keys", whole(250_000, 1, 10_000_000)).inherited(),
    /// The maximum memory used by the keys in the list.
    warm_memory: Bytes = persistence("warm-memory", bytes(64 * MIB, 0)).inherited(),
    /// Save the values, too. Without them no data is loaded: the node only knows which keys were hot.
    warm_values: bool = persistence("warm-values", switch(true)).inherited(),
    /// A list older than this is not loaded, because its values may be out of date; 0 means any age.
    warm_age_max: Option<Duration> = persistence("warm-age-max", timed(SettingUnit::Seconds, 3600, 0, INT)).inherited(),

    // Clients and their buffers.
    /// The maximum number of clients. If the system allows too few open files (`ulimit -n`), the node starts with a
    /// lower limit, and logs it.
    maxclients: u32 = clients("maxclients", whole(10_000, 1, u32::MAX as i64)),
    /// How many bytes of replies may be pending for a client. At HARD it is disconnected at once, and above SOFT after
    /// SECONDS. Unlike in Redis, normal clients have a limit, too, so that every buffer is bounded.
    client_output_buffer_limit: OutputLimits = clients("client-output-buffer-limit", SettingKind::OutputLimits),
    /// The maximum size of a client's incomplete requests.
    client_query_buffer_limit: Bytes = clients("client-query-buffer-limit", bytes(1 << 30, MIB)),
    /// The maximum length of an argument.
    proto_max_bulk_len: Bytes = clients("proto-max-bulk-len", bytes(512 * MIB, MIB)),
    /// The maximum size of all client buffers together. Beyond it, the clients with the largest buffers are
    /// disconnected.
    maxmemory_clients: ClientMemoryLimit = clients("maxmemory-clients", SettingKind::MemoryOrPercent),

    // Memory and eviction.
    /// The memory limit of the node. The machine's memory is what the system reports, or the lowest limit of the
    /// process's control groups (v1 or v2). By default, a quarter of it remains for buffers and the system.
    maxmemory: Bytes = memory("maxmemory", SettingKind::MemoryOfMachine { default_percent: 75 }),
    /// Which keys to evict when maxmemory is reached. larder evicts the cached keys with the fewest hits per byte, and
    /// keeps others, such as lists and counters without a TTL. allkeys-larder evicts those too. The other policies are
    /// those of Redis.
    maxmemory_policy: EvictionPolicy =
        memory("maxmemory-policy", choice("larder", EvictionPolicy::NAMES)).inherited(),
    /// Whether larder and allkeys-larder keep a key longer if clients took longer to load it. Use no if the origin limits or bills
    /// the number of requests: the hit ratio is slightly higher then.
    evict_by_load_time: bool = memory("evict-by-load-time", switch(true)).inherited(),
    /// Whether cold strings are compressed near maxmemory, so that more keys fit. With no, those that are already
    /// compressed stay readable.
    compress_values: bool = memory("compress-values", switch(true)).inherited(),
    /// How many keys the sampling policies compare to evict one.
    maxmemory_samples: u32 = memory("maxmemory-samples", whole(5, 1, INT)),
    /// How slowly the access counters of the LFU policies grow. With a higher factor they can tell higher hit rates
    /// apart.
    lfu_log_factor: u32 = memory("lfu-log-factor", whole(10, 0, INT)),
    /// How long it takes for the access counter of an unused key to drop by one; 0 disables this.
    lfu_decay_time: Option<Duration> = memory("lfu-decay-time", timed(SettingUnit::Minutes, 1, 0, INT)),
    /// The maximum number of keys tracked for client-side caching (CLIENT TRACKING); 0 means no limit.
    tracking_table_max_keys: u64 = memory("tracking-table-max-keys", whole(1_000_000, 0, LONG)),

    // Logging and monitoring.
    /// The lowest level that is logged.
    loglevel: LogLevel = watch("loglevel", choice("notice", LogLevel::NAMES)),
    /// The log file; empty means standard output. A relative path is relative to `dir`.
    logfile: Option<PathBuf> = watch("logfile", text("")).restart(),
    /// The format of the log: `text` for people, or `json` with one object per line. Valkey's `legacy` and `logfmt`
    /// mean `text`.
    log_format: LogFormat = watch("log-format", choice("text", LogFormat::NAMES)).restart(),
    /// Keep key names, and error texts that may quote data, out of the log.
    hide_user_data_from_log: bool = watch("hide-user-data-from-log", switch(false)),
    /// Send the log to the machine's syslog, too.
    syslog_enabled: bool = watch("syslog-enabled", switch(false)).restart(),
    /// The name of the node in syslog.
    syslog_ident: String = watch("syslog-ident", text("redis")).restart(),
    /// The facility of the node's messages to syslog.
    syslog_facility: SyslogFacility = watch("syslog-facility", choice("local0", SyslogFacility::NAMES)).restart(),
    /// The URL of an OpenTelemetry collector that takes OTLP over HTTP, such as http://localhost:4318; empty means no traces.
    /// See docs/operate/traces.md.
    otlp_endpoint: String = watch("otlp-endpoint", text("")).restart(),
    /// The minimum duration of commands in the slow log; 0 logs all commands, -1 none.
    slowlog_log_slower_than: Option<Duration> =
        watch("slowlog-log-slower-than", timed(SettingUnit::Micros, 10_000, -1, LONG))
            .alias(&["commandlog-execution-slower-than"]),
    /// How long a script may run before other clients get BUSY; 0 means forever.
    busy_reply_threshold: Option<Duration> =
        clients("busy-reply-threshold", timed(SettingUnit::Millis, 5000, 0, LONG)).alias(&["lua-time-limit"]),
    /// The maximum number of entries in the slow log.
    slowlog_max_len: u64 = watch("slowlog-max-len", whole(128, 0, LONG)).alias(&["commandlog-slow-execution-max-len"]),
    /// The most arguments that an entry of the slow log shows.
    slowlog_entry_max_argc: u64 = watch("slowlog-entry-max-argc", whole(32, 2, INT)),
    /// The most bytes that it shows of each argument.
    slowlog_entry_max_string_len: u64 = watch("slowlog-entry-max-string-len", whole(128, 1, LONG)),
    /// The minimum size in bytes of the requests that COMMANDLOG lists as large-request; -1 lists none.
    commandlog_request_larger_than: i64 = watch("commandlog-request-larger-than", whole(1_048_576, -1, LONG)),
    /// The minimum size in bytes of the replies that COMMANDLOG lists as large-reply; -1 lists none.
    commandlog_reply_larger_than: i64 = watch("commandlog-reply-larger-than", whole(1_048_576, -1, LONG)),
    /// The maximum number of entries in the log of large requests.
    commandlog_large_request_max_len: u64 = watch("commandlog-large-request-max-len", whole(128, 0, LONG)),
    /// The maximum number of entries in the log of large replies.
    commandlog_large_reply_max_len: u64 = watch("commandlog-large-reply-max-len", whole(128, 0, LONG)),
    /// The number of keys that HOTKEYS GET lists by requests per second, as in Valkey; 0 leaves it to HOTKEYS START, as
    /// in Redis.
    hotkeys_top_k: u64 = watch("hotkeys-top-k", whole(0, 0, 1000)),
    /// The minimum duration of events that LATENCY records; 0 records none.
    latency_monitor_threshold: Option<Duration> =
        watch("latency-monitor-threshold", timed(SettingUnit::Millis, 0, 0, LONG)),
    /// Keep a latency histogram for each command.
    latency_tracking: bool = watch("latency-tracking", switch(true)),
    /// The percentiles that INFO latencystats reports.
    latency_tracking_info_percentiles: Vec<f64> =
        watch("latency-tracking-info-percentiles", SettingKind::Percentiles { default: &[50.0, 99.0, 99.9] }),
    /// Which keyspace events are published, and on which channels.
    notify_keyspace_events: KeyspaceEvents = watch("notify-keyspace-events", SettingKind::Events).inherited(),

    // Compact encodings. The aliases are the names from before Redis 7.
    /// The maximum number of fields of a hash in the compact encoding.
    hash_max_listpack_entries: u64 =
        encoding("hash-max-listpack-entries", whole(512, 0, LONG))
            .alias(&["hash-max-ziplist-entries", "hash-max-zipmap-entries"]),
    /// The maximum length of a field or value of a hash in the compact encoding.
    hash_max_listpack_value: Bytes =
        encoding("hash-max-listpack-value", bytes(64, 0)).alias(&["hash-max-ziplist-value", "hash-max-zipmap-value"]),
    /// The size of a list node: a number of elements, or -1 to -5 for 4, 8, 16, 32 or 64 KiB.
    list_max_listpack_size: i64 =
        encoding("list-max-listpack-size", whole(-2, i32::MIN as i64, INT)).alias(&["list-max-ziplist-size"]),
    /// The maximum number of members of a set in the integer encoding.
    set_max_intset_entries: u64 = encoding("set-max-intset-entries", whole(512, 0, LONG)),
    /// The maximum number of members of a set in the compact encoding.
    set_max_listpack_entries: u64 = encoding("set-max-listpack-entries", whole(128, 0, LONG)),
    /// The maximum length of a member of a set in the compact encoding.
    set_max_listpack_value: Bytes = encoding("set-max-listpack-value", bytes(64, 0)),
    /// The maximum number of members of a sorted set in the compact encoding.
    zset_max_listpack_entries: u64 =
        encoding("zset-max-listpack-entries", whole(128, 0, LONG)).alias(&["zset-max-ziplist-entries"]),
    /// The maximum length of a member of a sorted set in the compact encoding.
    zset_max_listpack_value: Bytes =
        encoding("zset-max-listpack-value", bytes(64, 0)).alias(&["zset-max-ziplist-value"]),
    /// The maximum size of a HyperLogLog in the sparse encoding.
    hll_sparse_max_bytes: Bytes = encoding("hll-sparse-max-bytes", bytes(3000, 0)),
    /// The maximum size of a stream node; 0 means no limit.
    stream_node_max_bytes: Bytes = encoding("stream-node-max-bytes", bytes(4096, 0)),
    /// The maximum number of entries in a stream node; 0 means no limit.
    stream_node_max_entries: u64 = encoding("stream-node-max-entries", whole(100, 0, LONG)),
    /// How long a new stream remembers the message IDs of `XADD IDMP`. `XCFGSET` changes it for one stream.
    stream_idmp_duration: Duration = encoding("stream-idmp-duration", timed(SettingUnit::Seconds, 100, 1, 86_400)),
    /// How many message IDs of each producer a new stream remembers. `XCFGSET` changes it for one stream.
    stream_idmp_maxsize: u64 = encoding("stream-idmp-maxsize", whole(100, 1, 10_000)),

    // Replication.
    /// The primary to replicate: "HOST PORT". Without it, the node is a primary.
    replicaof: String = replication("replicaof", line("")).alias(&["slaveof"]).restart(),
    /// The password for the primary.
    masterauth: String = replication("masterauth", text("")).alias(&["primaryauth"]).secret(),
    /// The user name for the primary; empty means the default user.
    masteruser: String = replication("masteruser", text("")).alias(&["primaryuser"]),
    /// Reject client writes on a replica.
    replica_read_only: bool = replication("replica-read-only", switch(true)).alias(&["slave-read-only"]),
    /// Serve reads while the connection to the primary is down, or a full resync is in progress. Otherwise most
    /// commands get MASTERDOWN.
    replica_serve_stale_data: bool =
        replication("replica-serve-stale-data", switch(true)).alias(&["slave-serve-stale-data"]),
    /// The priority in INFO, for tools that choose a replica to promote: the lowest one comes first, and 0 means never.
    replica_priority: u32 = replication("replica-priority", whole(100, 0, INT)).alias(&["slave-priority"]).individual(),
    /// Whether Redis Sentinel and `sentinel-port` tell clients about this replica.
    replica_announced: bool = replication("replica-announced", switch(true)).individual(),
    /// The address that the primary reports for this replica; empty means the source address of its connection.
    replica_announce_ip: String = replication("replica-announce-ip", text("")).alias(&["slave-announce-ip"]).individual(),
    /// The port that the primary reports for this replica; 0 means the one that it listens on.
    replica_announce_port: u16 =
        replication("replica-announce-port", whole(0, 0, 65535)).alias(&["slave-announce-port"]).individual(),
    /// The size of the replication backlog, from which replicas catch up after a lost connection.
    repl_backlog_size: Bytes = replication("repl-backlog-size", bytes(MIB, 1)),
    /// How long the backlog is kept without any replica; 0 means forever.
    repl_backlog_ttl: Option<Duration> = replication("repl-backlog-ttl", timed(SettingUnit::Seconds, 3600, 0, LONG)),
    /// How long a replication link may be silent before it is closed.
    repl_timeout: Duration = replication("repl-timeout", timed(SettingUnit::Seconds, 60, 1, INT)),
    /// How long a client's writes wait at most for a replica that is about to exceed client-output-buffer-limit. 0 never
    /// delays them, so a slow replica is disconnected, as in Redis.
    repl_write_delay_max: Option<Duration> =
        replication("repl-write-delay-max", timed(SettingUnit::Millis, 100, 0, INT)),
    /// How often an idle primary pings its replicas.
    repl_ping_replica_period: Duration =
        replication("repl-ping-replica-period", timed(SettingUnit::Seconds, 10, 1, INT))
            .alias(&["repl-ping-slave-period"]),
    /// Reject writes if fewer replicas are connected; 0 disables this.
    min_replicas_to_write: u32 =
        replication("min-replicas-to-write", whole(0, 0, INT)).alias(&["min-slaves-to-write"]).inherited(),
    /// How long a replica may be silent and still count for min-replicas-to-write; 0 disables both settings.
    min_replicas_max_lag: Option<Duration> =
        replication("min-replicas-max-lag", timed(SettingUnit::Seconds, 10, 0, INT))
            .alias(&["min-slaves-max-lag"])
            .inherited(),
    /// Which nodes must have a write before the client gets its reply: only the primary (`async`), one replica as well
    /// (`replica`), or a majority of the primary and its replicas (`quorum`). With `quorum`, reads also wait until a
    /// majority has the data that they return. CLIENT DURABILITY changes this for a connection.
    durability: Durability = replication("durability", choice("async", Durability::NAMES)).inherited(),
    /// How long a reply may wait for durability. Then the client gets an error: the write is only on the primary, or
    /// the data that it read may still be lost. In a cluster, a reply at `quorum` waits longer if a majority has its data.
    durability_timeout: Duration =
        replication("durability-timeout", timed(SettingUnit::Millis, 1000, 1, LONG)).inherited(),

    // Clustering.
    /// Make the node part of a cluster. Without cluster-nodes or join, it creates a new one. Setting either of those
    /// also enables clustering.
    cluster_enabled: bool = cluster("cluster-enabled", switch(false)),
    /// The nodes that create the cluster together: HOST:PORT or HOST:PORT@BUS-PORT. All of them need the same list in
    /// the same order.
    cluster_nodes: String = cluster("cluster-nodes", line("")),
    /// Nodes of an existing cluster to join: HOST:PORT or HOST:PORT@BUS-PORT. It is enough if one of them responds.
    join: String = cluster("join", line("")),
    /// The TCP port for other nodes of the cluster; 0 means the client port + 10000.
    bus_port: u16 = cluster("bus-port", whole(0, 0, 65535)).alias(&["cluster-port"]),
    /// The shared secret by which the nodes of a cluster authenticate each other. It may be empty if all nodes listen
    /// only on the local machine.
    cluster_secret: String = cluster("cluster-secret", text("")).secret(),
    /// The number of replicas per shard when the node creates a cluster. Later, `larder cluster replicas` changes it.
    cluster_replicas: u32 = cluster("cluster-replicas", whole(0, 0, 5)),
    /// The address that clients and other nodes use for this node; empty means the first one of bind, or the one in
    /// cluster-nodes.
    cluster_announce_ip: String = cluster("cluster-announce-ip", text("")),
    /// The port that clients use for this node; 0 means the one that it listens on.
    cluster_announce_port: u16 = cluster("cluster-announce-port", whole(0, 0, 65535)),
    /// The port that TLS clients use for this node. With `tls-cluster` and 0 here, `cluster-announce-port` is the TLS
    /// port.
    cluster_announce_tls_port: u16 = cluster("cluster-announce-tls-port", whole(0, 0, 65535)),
    /// The port that other nodes use for this node; 0 means the one that it listens on.
    cluster_announce_bus_port: u16 = cluster("cluster-announce-bus-port", whole(0, 0, 65535)),
    /// The relative amount of data on this node: one with 200 holds twice as much as one with 100.
    cluster_weight: u32 = cluster("cluster-weight", whole(100, 1, 10_000)),
    /// The location of the node, such as a rack or a data centre. If possible, replicas are in a different zone than
    /// their primary.
    cluster_zone: String = cluster("cluster-zone", text("")),
    /// How long a primary may be silent until a replica replaces it. One whose process has ended is replaced at once. Values
    /// below 1000 count as 1000.
    cluster_node_timeout: Duration =
        row("cluster", "cluster-node-timeout", timed(SettingUnit::Millis, 3000, 0, LONG)).inherited(),
    /// How long a shard may have no live member after a crash until the others take over its slots, without the keys: `10s`,
    /// or 0 for never. A shard that has stopped in order is awaited. All members of the shard need it. A primary with it stops
    /// serving before it has been cut off from most voters for that long. Values below 3 seconds count as 3.
    cluster_abandon_after: Option<Duration> =
        cluster("cluster-abandon-after", timed(SettingUnit::Seconds, 0, 0, INT)).inherited(),
    /// Whether a node that stops with the last copy of a shard first moves its slots to the other shards, within
    /// `shutdown-timeout`. It gets its share back when it returns. `auto` does so if `cluster-abandon-after` is set.
    cluster_hand_over: HandOver = row("cluster", "cluster-hand-over", choice("auto", HandOver::NAMES)).inherited(),
    /// Let a primary without its lease answer reads, except at the durability `quorum`. They may be stale, as another node
    /// may have taken over.
    cluster_allow_reads_when_down: bool = row("cluster", "cluster-allow-reads-when-down", switch(false)).inherited(),
    /// What `port`, `tls-port` and `unixsocket` do with commands whose keys are on another node. `redirect` replies with
    /// `MOVED`, like Redis Cluster. `forward` forwards them, and applies `DBSIZE`, `SCAN`, `FLUSHALL` and the like to all
    /// shards, like one server.
    routing: Routing = row("cluster", "routing", choice("redirect", Routing::NAMES)).inherited(),
    /// A second port, on which the cluster is one standalone server, for clients without cluster support. 0 means none.
    forward_port: u16 = cluster("forward-port", whole(0, 0, 65535)),
    /// Like `forward-port`, with TLS. It needs `tls-port`, whose certificates it uses.
    forward_tls_port: u16 = cluster("forward-tls-port", whole(0, 0, 65535)),
    /// A port on which the node answers clients that look for Redis Sentinel, with the `forward-port` of a primary. 0 means
    /// none. See docs/guides/sentinel.md.
    sentinel_port: u16 = cluster("sentinel-port", whole(0, 0, 65535)),
    /// Like `sentinel-port`, with TLS, and with `forward-tls-port` as the answer. It needs `tls-port`, whose certificates it
    /// uses.
    sentinel_tls_port: u16 = cluster("sentinel-tls-port", whole(0, 0, 65535)),
    /// The name by which clients of `sentinel-port` ask for the primary. All nodes need the same.
    sentinel_name: String = cluster("sentinel-name", text("mymaster")),
    /// What to do if a command that cannot span shards, such as a script or a transaction, has keys in several slots.
    /// `allow` runs it while one shard has them all. `refuse` replies `CROSSSLOT` like Redis Cluster, so that nothing
    /// breaks when slots move.
    cross_slot: CrossSlot = row("cluster", "cross-slot", choice("allow", CrossSlot::NAMES)).inherited(),
    /// How long to try to forward a command, for example during a failover. Then the client gets an error.
    forward_timeout: Duration =
        row("cluster", "forward-timeout", timed(SettingUnit::Millis, 5000, 1, LONG)).inherited(),
    /// Hold no data and only vote, so that two nodes with data can fail over.
    cluster_witness: bool = cluster("cluster-witness", switch(false)),

    // Sites.
    /// The name of this node's site: up to 32 letters, digits, `-` and `_`; empty means none. All nodes of a site need
    /// the same name.
    site: String = sites("site", text("")).restart(),
    /// Another site: its name, and the addresses of some of its nodes, such as "west cache.west.example:6379". Repeat it
    /// for up to three sites, or list them in one value.
    site_peer: Vec<SitePeer> = sites("site-peer", SettingKind::SitePeers).restart(),
    /// The user name for the other sites; empty means the default user.
    site_user: String = sites("site-user", text("")),
    /// The password for the other sites.
    site_password: String = sites("site-password", text("")).secret(),
    /// The memory for tombstones, and for changes that wait for other sites. 0 means a sixteenth of maxmemory, between 4
    /// and 256 MiB.
    site_memory: Bytes = sites("site-memory", SettingKind::MemoryOrAutomatic { min: 64 << 10 }),
    /// How much a node sends per second to each other site while it compares keys or warms that site; 0 means no limit.
    site_sync_rate: Bytes = sites("site-sync-rate", bytes(20 * MIB, 0)),
    /// How far the clock of another site may differ. Beyond it, the link reports `clocks-differ`, and syncs wait.
    site_clock_difference_max: Duration = sites("site-clock-difference-max", timed(SettingUnit::Millis, 5000, 1, INT)),
    /// Send FLUSHDB and FLUSHALL to the other sites, for the keys under rules with `sites`.
    site_flushes_cross: bool = sites("site-flushes-cross", switch(true)),
    /// How long a started node that hears from no other site stays not ready. It answers commands meanwhile.
    site_catch_up_timeout: Duration = sites("site-catch-up-timeout", timed(SettingUnit::Millis, 5000, 0, INT)),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::HostResources;

    #[test]
    fn names_are_unique() {
        let mut names: Vec<&str> = SETTINGS.iter().flat_map(Setting::names).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
    }

    #[test]
    fn every_default_is_allowed() {
        let machine = HostResources { memory: 1 << 33, cores: 4 };
        for row in SETTINGS.iter() {
            let default = row.kind.default(&machine);
            let words = default.args();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            assert_eq!(row.kind.check(&words, &default, &machine), Ok(default), "{}", row.name);
        }
    }

    #[test]
    fn names_are_found_in_any_case() {
        assert_eq!(find("MAXMEMORY").unwrap().row().name, "maxmemory");
        assert_eq!(find("data-dir").unwrap().row().name, "dir");
        assert_eq!(find("Slave-Priority").unwrap().row().name, "replica-priority");
        assert_eq!(find("xyz"), None);
    }

    #[test]
    fn every_row_is_documented_in_a_sentence() {
        for row in SETTINGS.iter() {
            assert!(row.doc.ends_with('.'), "{}: {}", row.name, row.doc);
        }
    }

    #[test]
    fn variables_follow_from_names() {
        assert_eq!(Setting::variable("maxmemory-policy"), "LARDER_MAXMEMORY_POLICY");
        assert_eq!(Setting::variable("cache.ttl-jitter-max"), "LARDER_CACHE_TTL_JITTER_MAX");
    }
}
