//! `INFO`: statistics about the node. Names and order of the fields are those of Redis, since monitoring tools depend
//! on them.
//!
//! `info_counters.rs` has the sections with counters.

use super::info_text::{InfoText, human};
use super::memory_usage::MemoryUsage;
use super::{info_counters, *};
use crate::field_value::TwoDecimals;
use larder_base::version::REDIS_VERSION;
use larder_config::Supervisor;
use larder_engine::clients::ClientTotals;
use larder_engine::replication::{self, ShownRole};
use larder_observe::process::{self, CpuScope};
use larder_store::Totals;
use std::cell::OnceCell;

pub const INFO: Command = Command {
    name: "INFO",
    reach: Some(Reach::ThisNode),
    run: info,
    summary: "Returns information and statistics about the server.",
    args: &[text("section").optional().many()],
    flags: Flags::LOADING.union(Flags::STALE).union(Flags::DANGEROUS),
    tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
    ..SERVER
};

fn info(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let requested: Vec<&[u8]> = args.rest().collect();
    cx.session.cluster.has_read_info |= requested.is_empty();
    let mut source = InfoSource::new(cx.engine, cx.now_ms());
    source.shown_role = cx.session.shown_role(cx.engine);
    if cx.session.is_on_forward_port(cx.engine) {
        source.forward_port = Some(cx.session.client.local.port());
    } else if cx.session.sees_one_server(cx.engine) {
        source.forward_port = Some(cx.engine.settings.forward_port());
    }
    cx.reply.verbatim(&write_sections(&source, &requested));
    REPLIED
}

/// The requested sections of `INFO`, or the default ones.
pub fn info_text(engine: &Engine, now_ms: u64, requested: &[&[u8]]) -> String {
    write_sections(&InfoSource::new(engine, now_ms), requested)
}

fn write_sections(source: &InfoSource<'_>, requested: &[&[u8]]) -> String {
    let engine = source.engine;
    let mut fields = InfoText::default();
    let write = |sections: &[InfoSection], fields: &mut InfoText| {
        for section in sections.iter().filter(|section| is_requested(section.name, section.is_default, requested)) {
            (section.write)(source, fields);
        }
    };
    write(SECTIONS, &mut fields);
    for feature in engine.features.all.iter().filter(|feature| is_requested(feature.name(), true, requested)) {
        fields.section(feature.name());
        feature.info(&mut |name, value| fields.put(name, format_args!("{value}")));
    }
    write(LAST_SECTIONS, &mut fields);
    fields.text
}

/// The data for the sections. Totals over all stripes are computed once, and only if a section needs them.
pub struct InfoSource<'a> {
    pub engine: &'a Engine,
    pub now_ms: u64,
    /// The port of a client that takes the cluster for a standalone primary.
    forward_port: Option<u16>,
    shown_role: ShownRole,
    totals: OnceCell<Totals>,
    clients: OnceCell<ClientTotals>,
}

impl<'a> InfoSource<'a> {
    pub fn new(engine: &'a Engine, now_ms: u64) -> InfoSource<'a> {
        InfoSource {
            engine,
            now_ms,
            forward_port: None,
            shown_role: ShownRole::Actual,
            totals: OnceCell::new(),
            clients: OnceCell::new(),
        }
    }

    fn shows_cluster(&self) -> bool {
        self.engine.cluster.is_on() && self.forward_port.is_none()
    }

    pub fn clients(&self) -> &ClientTotals {
        self.clients.get_or_init(|| self.engine.clients.totals())
    }

    pub fn totals(&self) -> &Totals {
        self.totals.get_or_init(|| self.engine.store.totals())
    }
}

struct InfoSection {
    name: &'static str,
    /// Whether the section is included by default.
    is_default: bool,
    write: fn(&InfoSource<'_>, &mut InfoText),
}

/// Whether the arguments of `INFO` ask for a section.
pub fn is_requested(section: &str, is_default: bool, requested: &[&[u8]]) -> bool {
    let matches = |word: &&[u8]| {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        is(section) || is("all") || is("everything") || is_default && is("default")
    };
    requested.iter().any(matches) || requested.is_empty() && is_default
}

const fn default_section(name: &'static str, write: fn(&InfoSource<'_>, &mut InfoText)) -> InfoSection {
    InfoSection { name, is_default: true, write }
}

const fn extra_section(name: &'static str, write: fn(&InfoSource<'_>, &mut InfoText)) -> InfoSection {
    InfoSection { name, is_default: false, write }
}

const SECTIONS: &[InfoSection] = &[
    default_section("server", server),
    default_section("clients", clients),
    default_section("memory", memory),
    default_section("persistence", info_counters::persistence),
    default_section("stats", info_counters::stats),
    default_section("replication", write_replication),
    default_section("cpu", cpu),
    default_section("modules", modules),
    extra_section("commandstats", info_counters::commands),
    default_section("errorstats", info_counters::errors),
    extra_section("latencystats", info_counters::latencies),
    default_section("cluster", cluster),
    default_section("keyspace", keyspace),
    default_section("rules", rules),
];

/// These follow the sections of features.
const LAST_SECTIONS: &[InfoSection] = &[default_section("tls", tls), default_section("warm", warm)];

fn server(source: &InfoSource<'_>, fields: &mut InfoText) {
    let engine = source.engine;
    let uptime_s = engine.started.elapsed().as_secs();
    let hz = settings::text(engine, "hz");
    fields.section("Server");
    fields.put("redis_version", REDIS_VERSION);
    fields.put("larder_version", env!("CARGO_PKG_VERSION"));
    fields.put_all(&[("redis_git_sha1", "00000000"), ("redis_git_dirty", "0"), ("redis_build_id", "0")]);
    fields.put("redis_mode", if source.shows_cluster() { "cluster" } else { "standalone" });
    fields.put("os", process::os_description());
    fields.put("arch_bits", usize::BITS);
    fields.put("monotonic_clock", "POSIX clock_gettime");
    fields.put("multiplexing_api", if cfg!(target_os = "linux") { "epoll" } else { "kqueue" });
    fields.put_all(&[("atomicvar_api", "rust-std"), ("gcc_version", "0.0.0")]);
    fields.put("process_id", std::process::id());
    let is_supervised = matches!(engine.settings.supervised(), Supervisor::Systemd | Supervisor::Auto);
    fields.put(
        "process_supervised",
        if is_supervised && std::env::var_os("NOTIFY_SOCKET").is_some() { "systemd" } else { "no" },
    );
    fields.put("run_id", &engine.run_id);
    fields.put("tcp_port", source.forward_port.unwrap_or(engine.ports.announced()));
    fields.put("server_time_usec", source.now_ms * 1000);
    fields.put("uptime_in_seconds", uptime_s);
    fields.put("uptime_in_days", uptime_s / 86_400);
    fields.put("hz", &hz);
    fields.put("configured_hz", &hz);
    // Redis stores the LRU clock in 24 bits of seconds.
    fields.put("lru_clock", (source.now_ms / 1000) & 0xFF_FFFF);
    fields.put("executable", process::executable());
    fields.put("config_file", settings::file(engine));
    fields.put("io_threads_active", u8::from(engine.workers > 1));
    listeners(source, fields);
    fields.put("larder_workers", engine.workers);
    match engine.io_uring.get() {
        Some(Some(why)) => fields.put("larder_io_uring", format_args!("no, {why}")),
        Some(None) => fields.put("larder_io_uring", "yes"),
        None => {}
    }
}

fn listeners(source: &InfoSource<'_>, fields: &mut InfoText) {
    let engine = source.engine;
    let binds = settings::text(engine, "bind");
    let binds: Vec<String> = binds.split_whitespace().map(|address| format!("bind={address}")).collect();
    let binds = binds.join(",");
    let (port, tls_port) = match source.forward_port {
        Some(_) => (engine.settings.forward_port(), engine.settings.forward_tls_port()),
        None => (engine.plain_port(), engine.settings.tls_port()),
    };
    if port > 0 {
        fields.put("listener0", format_args!("name=tcp,{binds},port={port}"));
    }
    let unix_socket = settings::text(engine, "unixsocket");
    if !unix_socket.is_empty() && source.forward_port.is_none() {
        fields.put("listener1", format_args!("name=unix,bind={unix_socket}"));
    }
    if tls_port > 0 {
        fields.put("listener2", format_args!("name=tls,{binds},port={tls_port}"));
    }
}

/// The certificates, as Valkey reports them. Without TLS, there is no such section.
fn tls(source: &InfoSource<'_>, fields: &mut InfoText) {
    let context = source.engine.tls.context();
    if context.server.is_none() {
        return;
    }
    fields.section("TLS");
    let now_s = source.now_ms / 1000;
    let certificates =
        [("server", &context.server_certificate), ("client", &context.client_certificate), ("ca", &context.authority)];
    for (name, facts) in certificates {
        let serial = facts.as_ref().map_or("none", |facts| &facts.serial);
        let left_s = facts.as_ref().map_or(0, |facts| facts.expires.as_secs().saturating_sub(now_s));
        fields.put(&format!("tls_{name}_cert_serial"), serial);
        fields.put(&format!("tls_{name}_cert_expires_in_seconds"), left_s);
    }
}

/// Totals over all rules. `CACHE.STATS` has the numbers of each rule.
fn rules(source: &InfoSource<'_>, fields: &mut InfoText) {
    let rules = source.engine.rules.all();
    fields.section("Rules");
    fields.put("larder_rules", rules.len());
    let usage = source.engine.store.tenant_usage();
    let sums = rules.iter().map(|rule| cache::rule_counters(rule, &usage)).reduce(|mut sums, counts| {
        sums.iter_mut().zip(counts).for_each(|((_, sum), (_, count))| *sum += count);
        sums
    });
    for (name, sum) in sums.into_iter().flatten() {
        fields.put(&format!("larder_rules_{name}"), sum);
    }
}

/// The progress of loading the hottest keys after a start, and the state of their list.
fn warm(source: &InfoSource<'_>, fields: &mut InfoText) {
    fields.section("Warm");
    for (name, value) in source.engine.warm.info_fields() {
        fields.put(&format!("larder_warm_{}", name.replace('-', "_")), value);
    }
}

fn clients(source: &InfoSource<'_>, fields: &mut InfoText) {
    let clients = source.clients();
    fields.section("Clients");
    fields.put("connected_clients", clients.connected);
    fields.put("cluster_connections", source.engine.cluster.bus.links.lock().len());
    fields.put("maxclients", source.engine.settings.maxclients());
    fields.put("client_recent_max_input_buffer", clients.input_bytes_max);
    fields.put("client_recent_max_output_buffer", clients.output_bytes_max);
    fields.put("blocked_clients", clients.blocked);
    fields.put("tracking_clients", clients.tracking);
    fields.put("pubsub_clients", source.engine.pubsub.clients());
    fields.put("watching_clients", clients.watching);
    fields.put("clients_in_timeout_table", clients.blocked_with_timeout);
    let keys = source.engine.key_watchers.key_counts();
    fields.put("total_watched_keys", keys.watched);
    fields.put("total_blocking_keys", keys.blocking);
    fields.put("total_blocking_keys_on_nokey", keys.blocking_groups);
    fields.put("larder_monitor_clients", source.engine.monitors.count());
}

fn memory(source: &InfoSource<'_>, fields: &mut InfoText) {
    let usage = MemoryUsage::of(source);
    fields.section("Memory");
    memory_used(&usage, fields);
    memory_of_scripts(source, fields);
    let memory_max = source.engine.store.memory_max();
    fields.put_bytes("maxmemory", memory_max);
    fields.put("maxmemory_policy", source.engine.store.eviction().name());
    memory_ratios(&usage, fields);
    let stream = replication::buffered_bytes(&source.engine.replication);
    let backlog_max = source.engine.settings.repl_backlog_size().0;
    fields.put("mem_not_counted_for_evict", 0);
    fields.put("mem_replication_backlog", stream.min(backlog_max));
    fields.put("mem_total_replication_buffers", stream);
    fields.put("mem_clients_slaves", stream.saturating_sub(backlog_max));
    fields.put("mem_clients_normal", usage.clients);
    fields.put("mem_cluster_links", 0);
    fields.put("mem_aof_buffer", larder_operations::aof::unwritten_bytes(source.engine));
    fields.put_all(&[
        ("mem_allocator", "mimalloc"),
        ("active_defrag_running", if source.engine.store.is_defragmenting() { "1" } else { "0" }),
        ("lazyfree_pending_objects", "0"),
    ]);
    fields.put("lazyfreed_objects", source.engine.store.lazily_freed());
    fields.put("larder_arena_live_bytes", usage.live);
    fields.put("larder_arena_hole_bytes", usage.holes);
    fields.put("larder_index_bytes", usage.index);
    fields.put("larder_memory_held_back_bytes", source.engine.store.overhead_reserve_bytes());
    fields.put("larder_hot_copies", source.engine.hot_reads.copy_usage().0);
    fields.put("larder_hot_copies_bytes", usage.hot_copies);
    let compression = &source.engine.compression;
    let compressed = compression.usage();
    fields.put("larder_compressed_values", compressed.values);
    fields.put("larder_compressed_bytes", compressed.stored_bytes);
    fields.put("larder_compression_saved_bytes", compressed.saved_bytes());
    fields.put("larder_compression_dictionaries", compression.dictionary_count());
    fields.put("larder_compression_dictionary_bytes", compression.dictionary_bytes());
}

fn memory_used(usage: &MemoryUsage, fields: &mut InfoText) {
    fields.put_bytes("used_memory", usage.used);
    fields.put_bytes("used_memory_rss", usage.resident_with_files());
    fields.put_bytes("used_memory_peak", usage.peak);
    fields.put("used_memory_peak_perc", TwoDecimals(usage.peak_percent(), "%"));
    fields.put("used_memory_overhead", usage.overhead());
    fields.put("used_memory_startup", usage.startup);
    fields.put("used_memory_dataset", usage.dataset());
    fields.put("used_memory_dataset_perc", TwoDecimals(usage.dataset_percent(), "%"));
    fields.put("allocator_allocated", usage.allocated());
    fields.put("allocator_active", usage.used);
    fields.put("allocator_resident", usage.resident);
    fields.put_bytes("total_system_memory", process::total_memory_bytes());
}

fn memory_of_scripts(source: &InfoSource<'_>, fields: &mut InfoText) {
    let interpreters = source.engine.scripts.interpreter_bytes();
    let (scripts, texts) = source.engine.scripts.size();
    let libraries = source.engine.functions.libraries();
    let codes = libraries.code_bytes();
    fields.put("used_memory_lua", interpreters);
    fields.put("used_memory_vm_eval", interpreters);
    fields.put("used_memory_lua_human", human(interpreters));
    fields.put("used_memory_scripts_eval", texts);
    fields.put("number_of_cached_scripts", scripts);
    fields.put("number_of_functions", libraries.function_count());
    fields.put("number_of_libraries", libraries.iter().len());
    // Scripts and functions share the interpreters.
    fields.put("used_memory_vm_functions", 0);
    fields.put("used_memory_vm_total", interpreters);
    fields.put("used_memory_vm_total_human", human(interpreters));
    fields.put("used_memory_functions", codes);
    fields.put_bytes("used_memory_scripts", (texts + codes) as u64);
}

fn memory_ratios(usage: &MemoryUsage, fields: &mut InfoText) {
    fields.put("allocator_frag_ratio", TwoDecimals(usage.hole_ratio(), ""));
    fields.put("allocator_frag_bytes", usage.holes);
    fields.put("allocator_rss_ratio", TwoDecimals(usage.resident_ratio(), ""));
    fields.put("allocator_rss_bytes", usage.resident_excess());
    fields.put("rss_overhead_ratio", TwoDecimals(usage.file_ratio(), ""));
    fields.put("rss_overhead_bytes", usage.files);
    fields.put("mem_fragmentation_ratio", TwoDecimals(usage.resident_ratio(), ""));
    fields.put("mem_fragmentation_bytes", usage.resident_excess());
}

fn write_replication(source: &InfoSource<'_>, fields: &mut InfoText) {
    fields.section("Replication");
    replication::fill_info(
        &source.engine.replication,
        &source.engine.settings,
        source.shown_role,
        &mut |name, value| fields.put(name, value),
    );
}

fn modules(_: &InfoSource<'_>, fields: &mut InfoText) {
    use crate::module_list::{NAME, VERSION};
    fields.section("Modules");
    fields.put("module", format_args!("name={NAME},ver={VERSION},api=1,filters=0,usedby=[],using=[],options=[]"));
}

fn cpu(_: &InfoSource<'_>, fields: &mut InfoText) {
    fields.section("CPU");
    put_cpu(fields, ["used_cpu_sys", "used_cpu_user"], CpuScope::Process);
    // The node never forks.
    fields.put_all(&[("used_cpu_sys_children", "0.000000"), ("used_cpu_user_children", "0.000000")]);
    // In Redis, the "main thread" runs the commands. Here that is the worker that replies.
    put_cpu(fields, ["used_cpu_sys_main_thread", "used_cpu_user_main_thread"], CpuScope::Thread);
}

fn put_cpu(fields: &mut InfoText, names: [&str; 2], scope: CpuScope) {
    let cpu = process::cpu(scope);
    for (name, time) in names.into_iter().zip([cpu.system, cpu.user]) {
        fields.put(name, format_args!("{}.{:06}", time.as_secs(), time.subsec_micros()));
    }
}

fn cluster(source: &InfoSource<'_>, fields: &mut InfoText) {
    fields.section("Cluster");
    fields.put("cluster_enabled", u8::from(source.shows_cluster()));
    if source.forward_port.is_some() {
        fields.put("larder_forward_port", 1);
    }
}

fn keyspace(source: &InfoSource<'_>, fields: &mut InfoText) {
    fields.section("Keyspace");
    let totals = source.totals();
    for db in totals.filled_databases() {
        let (keys, expires) = (totals.keys[db], totals.expiring[db]);
        let avg_ttl = if expires > 0 { source.engine.store.mean_ttl_ms(db, source.now_ms) } else { 0 };
        let hashes = totals.with_expiring_fields[db];
        fields.put(
            &format!("db{db}"),
            format_args!("keys={keys},expires={expires},avg_ttl={avg_ttl},subexpiry={hashes}"),
        );
    }
}
