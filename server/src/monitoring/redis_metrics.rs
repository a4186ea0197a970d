//! The metrics that Redis's users know from redis_exporter, with its names, types and labels, so that their dashboards
//! and alerts work.

use super::info_fields::InfoFields;
use larder_commands::table;
use larder_engine::Engine;
use larder_engine::command_info::CommandInfo;
use larder_observe::exposition::Exposition;
use larder_observe::exposition::MetricType::{self, Counter, Gauge, Histogram, Summary};
use larder_store::DATABASES_USUAL;

/// Calls, microseconds, rejections and failures of a command.
type CommandCounts = (u64, u64, u64, u64);

/// A metric that has the value of a field of `INFO` or `CLUSTER INFO`.
pub struct FieldMetric {
    pub field: &'static str,
    pub name: &'static str,
    kind: MetricType,
}

const fn gauge(field: &'static str, name: &'static str) -> FieldMetric {
    FieldMetric { field, name, kind: Gauge }
}

const fn counter(field: &'static str, name: &'static str) -> FieldMetric {
    FieldMetric { field, name, kind: Counter }
}

pub const FIELD_METRICS: &[FieldMetric] = &[
    // Server and clients.
    gauge("uptime_in_seconds", "redis_uptime_in_seconds"),
    gauge("process_id", "redis_process_id"),
    gauge("io_threads_active", "redis_io_threads_active"),
    gauge("hz", "redis_hz"),
    gauge("configured_hz", "redis_configured_hz"),
    gauge("connected_clients", "redis_connected_clients"),
    gauge("blocked_clients", "redis_blocked_clients"),
    gauge("maxclients", "redis_max_clients"),
    gauge("tracking_clients", "redis_tracking_clients"),
    gauge("clients_in_timeout_table", "redis_clients_in_timeout_table"),
    gauge("pubsub_clients", "redis_pubsub_clients"),
    gauge("total_blocking_keys", "redis_total_blocking_keys"),
    gauge("total_blocking_keys_on_nokey", "redis_total_blocking_keys_on_nokey"),
    gauge("client_recent_max_output_buffer", "redis_client_recent_max_output_buffer_bytes"),
    gauge("client_recent_max_input_buffer", "redis_client_recent_max_input_buffer_bytes"),
    // Memory.
    gauge("used_memory", "redis_memory_used_bytes"),
    gauge("used_memory_rss", "redis_memory_used_rss_bytes"),
    gauge("used_memory_peak", "redis_memory_used_peak_bytes"),
    gauge("used_memory_lua", "redis_memory_used_lua_bytes"),
    gauge("used_memory_vm_eval", "redis_memory_used_vm_eval_bytes"),
    gauge("used_memory_vm_functions", "redis_memory_used_vm_functions_bytes"),
    gauge("used_memory_vm_total", "redis_memory_used_vm_total"),
    gauge("used_memory_scripts", "redis_memory_used_scripts_bytes"),
    gauge("used_memory_scripts_eval", "redis_memory_used_scripts_eval_bytes"),
    gauge("used_memory_functions", "redis_memory_used_functions_bytes"),
    gauge("used_memory_overhead", "redis_memory_used_overhead_bytes"),
    gauge("used_memory_startup", "redis_memory_used_startup_bytes"),
    gauge("used_memory_dataset", "redis_memory_used_dataset_bytes"),
    gauge("maxmemory", "redis_memory_max_bytes"),
    gauge("total_system_memory", "redis_total_system_memory_bytes"),
    gauge("number_of_cached_scripts", "redis_number_of_cached_scripts"),
    gauge("number_of_functions", "redis_number_of_functions"),
    gauge("number_of_libraries", "redis_number_of_libraries"),
    gauge("allocator_active", "redis_allocator_active_bytes"),
    gauge("allocator_allocated", "redis_allocator_allocated_bytes"),
    gauge("allocator_resident", "redis_allocator_resident_bytes"),
    gauge("allocator_frag_ratio", "redis_allocator_frag_ratio"),
    gauge("allocator_frag_bytes", "redis_allocator_frag_bytes"),
    gauge("allocator_rss_ratio", "redis_allocator_rss_ratio"),
    gauge("allocator_rss_bytes", "redis_allocator_rss_bytes"),
    gauge("mem_fragmentation_ratio", "redis_mem_fragmentation_ratio"),
    // The name in version 1.0 of the exporter, which published dashboards still ask for.
    gauge("mem_fragmentation_ratio", "redis_memory_fragmentation_ratio"),
    gauge("mem_fragmentation_bytes", "redis_mem_fragmentation_bytes"),
    gauge("mem_clients_normal", "redis_mem_clients_normal"),
    gauge("mem_clients_slaves", "redis_mem_clients_slaves"),
    gauge("mem_cluster_links", "redis_mem_cluster_links_bytes"),
    gauge("mem_aof_buffer", "redis_mem_aof_buffer_bytes"),
    gauge("mem_replication_backlog", "redis_mem_replication_backlog_bytes"),
    gauge("mem_total_replication_buffers", "redis_mem_total_replication_buffers_bytes"),
    gauge("mem_not_counted_for_evict", "redis_mem_not_counted_for_eviction_bytes"),
    gauge("lazyfree_pending_objects", "redis_lazyfree_pending_objects"),
    gauge("lazyfreed_objects", "redis_lazyfreed_objects"),
    gauge("active_defrag_running", "redis_active_defrag_running"),
    gauge("active_defrag_hits", "redis_defrag_hits"),
    gauge("active_defrag_misses", "redis_defrag_misses"),
    gauge("active_defrag_key_hits", "redis_defrag_key_hits"),
    gauge("active_defrag_key_misses", "redis_defrag_key_misses"),
    // Persistence.
    gauge("loading", "redis_loading_dump_file"),
    gauge("async_loading", "redis_async_loading"),
    gauge("rdb_changes_since_last_save", "redis_rdb_changes_since_last_save"),
    gauge("rdb_bgsave_in_progress", "redis_rdb_bgsave_in_progress"),
    gauge("rdb_last_save_time", "redis_rdb_last_save_timestamp_seconds"),
    gauge("rdb_last_bgsave_status", "redis_rdb_last_bgsave_status"),
    gauge("rdb_last_bgsave_time_sec", "redis_rdb_last_bgsave_duration_sec"),
    gauge("rdb_current_bgsave_time_sec", "redis_rdb_current_bgsave_duration_sec"),
    gauge("rdb_saves", "redis_rdb_saves_total"),
    gauge("rdb_last_cow_size", "redis_rdb_last_cow_size_bytes"),
    gauge("rdb_last_load_keys_expired", "redis_rdb_last_load_expired_keys"),
    gauge("rdb_last_load_keys_loaded", "redis_rdb_last_load_loaded_keys"),
    gauge("aof_enabled", "redis_aof_enabled"),
    gauge("aof_rewrite_in_progress", "redis_aof_rewrite_in_progress"),
    gauge("aof_rewrite_scheduled", "redis_aof_rewrite_scheduled"),
    gauge("aof_last_rewrite_time_sec", "redis_aof_last_rewrite_duration_sec"),
    gauge("aof_current_rewrite_time_sec", "redis_aof_current_rewrite_duration_sec"),
    gauge("aof_last_bgrewrite_status", "redis_aof_last_bgrewrite_status"),
    gauge("aof_last_write_status", "redis_aof_last_write_status"),
    gauge("aof_last_cow_size", "redis_aof_last_cow_size_bytes"),
    gauge("aof_current_size", "redis_aof_current_size_bytes"),
    gauge("aof_base_size", "redis_aof_base_size_bytes"),
    gauge("aof_pending_rewrite", "redis_aof_pending_rewrite"),
    gauge("aof_buffer_length", "redis_aof_buffer_length"),
    gauge("aof_pending_bio_fsync", "redis_aof_pending_bio_fsync"),
    gauge("aof_delayed_fsync", "redis_aof_delayed_fsync"),
    gauge("module_fork_in_progress", "redis_module_fork_in_progress"),
    gauge("module_fork_last_cow_size", "redis_module_fork_last_cow_size"),
    // Traffic and keys.
    counter("total_connections_received", "redis_connections_received_total"),
    counter("rejected_connections", "redis_rejected_connections_total"),
    counter("total_commands_processed", "redis_commands_processed_total"),
    counter("total_net_input_bytes", "redis_net_input_bytes_total"),
    counter("total_net_output_bytes", "redis_net_output_bytes_total"),
    counter("total_net_repl_input_bytes", "redis_net_repl_input_bytes_total"),
    counter("total_net_repl_output_bytes", "redis_net_repl_output_bytes_total"),
    counter("total_reads_processed", "redis_total_reads_processed"),
    counter("total_writes_processed", "redis_total_writes_processed"),
    counter("io_threaded_reads_processed", "redis_io_threaded_reads_processed"),
    counter("io_threaded_writes_processed", "redis_io_threaded_writes_processed"),
    counter("keyspace_hits", "redis_keyspace_hits_total"),
    counter("keyspace_misses", "redis_keyspace_misses_total"),
    counter("expired_keys", "redis_expired_keys_total"),
    counter("expired_time_cap_reached_count", "redis_expired_time_cap_reached_total"),
    counter("expire_cycle_cpu_milliseconds", "redis_expire_cycle_cpu_time_ms_total"),
    gauge("expired_stale_perc", "redis_expired_stale_percentage"),
    counter("evicted_keys", "redis_evicted_keys_total"),
    counter("evicted_clients", "redis_evicted_clients_total"),
    counter("total_eviction_exceeded_time", "redis_eviction_exceeded_time_ms_total"),
    gauge("current_eviction_exceeded_time", "redis_current_eviction_exceeded_time_ms"),
    counter("total_error_replies", "redis_total_error_replies"),
    counter("unexpected_error_replies", "redis_unexpected_error_replies"),
    counter("dump_payload_sanitizations", "redis_dump_payload_sanitizations"),
    counter("reply_buffer_shrinks", "redis_reply_buffer_shrinks_total"),
    counter("reply_buffer_expands", "redis_reply_buffer_expands_total"),
    counter("acl_access_denied_auth", "redis_acl_access_denied_auth_total"),
    counter("acl_access_denied_cmd", "redis_acl_access_denied_cmd_total"),
    counter("acl_access_denied_key", "redis_acl_access_denied_key_total"),
    counter("acl_access_denied_channel", "redis_acl_access_denied_channel_total"),
    counter("eventloop_cycles", "redis_eventloop_cycles_total"),
    counter("eventloop_duration_sum", "redis_eventloop_duration_sum_usec_total"),
    counter("eventloop_duration_cmd_sum", "redis_eventloop_duration_cmd_sum_usec_total"),
    gauge("instantaneous_eventloop_cycles_per_sec", "redis_instantaneous_eventloop_cycles_per_sec"),
    gauge("instantaneous_eventloop_duration_usec", "redis_instantaneous_eventloop_duration_usec"),
    gauge("pubsub_channels", "redis_pubsub_channels"),
    gauge("pubsub_patterns", "redis_pubsub_patterns"),
    gauge("pubsubshard_channels", "redis_pubsubshard_channels"),
    gauge("latest_fork_usec", "redis_latest_fork_usec"),
    gauge("migrate_cached_sockets", "redis_migrate_cached_sockets_total"),
    gauge("tracking_total_keys", "redis_tracking_total_keys"),
    gauge("tracking_total_items", "redis_tracking_total_items"),
    gauge("tracking_total_prefixes", "redis_tracking_total_prefixes"),
    // Those of the main thread are left out, as there is none.
    counter("used_cpu_sys", "redis_cpu_sys_seconds_total"),
    counter("used_cpu_user", "redis_cpu_user_seconds_total"),
    counter("used_cpu_sys_children", "redis_cpu_sys_children_seconds_total"),
    counter("used_cpu_user_children", "redis_cpu_user_children_seconds_total"),
    // Replication.
    gauge("connected_slaves", "redis_connected_slaves"),
    gauge("repl_backlog_size", "redis_replication_backlog_bytes"),
    gauge("repl_backlog_active", "redis_repl_backlog_is_active"),
    gauge("repl_backlog_first_byte_offset", "redis_repl_backlog_first_byte_offset"),
    gauge("repl_backlog_histlen", "redis_repl_backlog_history_bytes"),
    gauge("master_repl_offset", "redis_master_repl_offset"),
    gauge("second_repl_offset", "redis_second_repl_offset"),
    gauge("slave_expires_tracked_keys", "redis_slave_expires_tracked_keys"),
    gauge("slave_priority", "redis_slave_priority"),
    gauge("sync_full", "redis_replica_resyncs_full"),
    gauge("sync_partial_ok", "redis_replica_partial_resync_accepted"),
    gauge("sync_partial_err", "redis_replica_partial_resync_denied"),
    // The cluster.
    gauge("cluster_enabled", "redis_cluster_enabled"),
    gauge("cluster_state", "redis_cluster_state"),
    gauge("cluster_slots_assigned", "redis_cluster_slots_assigned"),
    gauge("cluster_slots_ok", "redis_cluster_slots_ok"),
    gauge("cluster_slots_pfail", "redis_cluster_slots_pfail"),
    gauge("cluster_slots_fail", "redis_cluster_slots_fail"),
    gauge("cluster_known_nodes", "redis_cluster_known_nodes"),
    gauge("cluster_size", "redis_cluster_size"),
    gauge("cluster_current_epoch", "redis_cluster_current_epoch"),
    gauge("cluster_my_epoch", "redis_cluster_my_epoch"),
    gauge("cluster_stats_messages_sent", "redis_cluster_messages_sent_total"),
    gauge("cluster_stats_messages_received", "redis_cluster_messages_received_total"),
];

pub fn write(engine: &Engine, fields: &InfoFields, out: &mut Exposition) {
    out.single("redis_up", Gauge, "Whether the node is up (always 1).", 1);
    instance(engine, fields, out);
    for metric in FIELD_METRICS {
        if let Some(value) = fields.number(metric.field) {
            out.single(metric.name, metric.kind, format_args!("{} of INFO.", metric.field), value);
        }
    }
    settings(engine, out);
    databases(engine, out);
    commands(engine, out);
    latencies(engine, out);
    errors(engine, out);
    slow_log(engine, out);
    replicas(fields, out);
    primary(fields, out);
}

fn instance(engine: &Engine, fields: &InfoFields, out: &mut Exposition) {
    const LABELS: [&str; 10] = [
        "role",
        "redis_version",
        "redis_build_id",
        "redis_mode",
        "os",
        "maxmemory_policy",
        "tcp_port",
        "run_id",
        "process_id",
        "master_replid",
    ];
    out.start("redis_instance_info", Gauge, "Properties of the node, as labels.");
    out.sample(&LABELS.map(|name| (name, fields.text(name))), 1);
    let started_s = (engine.clock.now_ms() / 1000).saturating_sub(engine.started.elapsed().as_secs());
    out.single("redis_start_time_seconds", Gauge, "When the node was started, as a Unix time.", started_s);
}

fn settings(engine: &Engine, out: &mut Exposition) {
    let settings = &engine.settings;
    out.single("redis_config_maxclients", Gauge, "The maxclients setting.", settings.maxclients());
    out.single("redis_config_maxmemory", Gauge, "The maxmemory setting.", settings.maxmemory().0);
    out.single("redis_config_io_threads", Gauge, "The io-threads setting.", engine.workers);
}

fn databases(engine: &Engine, out: &mut Exposition) {
    let totals = engine.store.totals();
    // Other databases have samples only while they have keys.
    let always = if engine.cluster.is_on() { 1 } else { DATABASES_USUAL.min(engine.settings.databases() as usize) };
    let shown = (0..totals.keys.len()).filter(|db| *db < always || totals.keys[*db] > 0);
    let names: Vec<(usize, String)> = shown.map(|db| (db, format!("db{db}"))).collect();
    out.start("redis_db_keys", Gauge, "Keys, by database.");
    names.iter().for_each(|(db, name)| out.sample(&[("db", name)], totals.keys[*db]));
    out.start("redis_db_keys_expiring", Gauge, "Keys with a TTL, by database.");
    names.iter().for_each(|(db, name)| out.sample(&[("db", name)], totals.expiring[*db]));
    out.start("redis_db_avg_ttl_seconds", Gauge, "Mean TTL of the keys that have one, by database.");
    let now_ms = engine.clock.now_ms();
    for (db, name) in names.iter().filter(|(db, _)| totals.expiring[*db] > 0) {
        out.sample(&[("db", name)], engine.store.mean_ttl_ms(*db, now_ms) as f64 / 1000.0);
    }
}

fn commands(engine: &Engine, out: &mut Exposition) {
    let counted: Vec<(&CommandInfo, CommandCounts)> = table::all_with_subcommands()
        .map(|command| (command, engine.stats.command(command.stats_index)))
        .filter(|(_, (calls, _, rejected, failed))| calls + rejected + failed > 0)
        .collect();
    let mut each = |name, help, value: fn(CommandCounts) -> f64| {
        out.start(name, Counter, help);
        counted.iter().for_each(|(command, counts)| out.sample(&[("cmd", &command.name)], value(*counts)));
    };
    each("redis_commands_total", "Calls, by command.", |(calls, _, _, _)| calls as f64);
    each("redis_commands_duration_seconds_total", "Total execution time, by command.", |(_, micros, _, _)| {
        micros as f64 / 1e6
    });
    each("redis_commands_rejected_calls_total", "Command calls rejected before they ran.", |(_, _, rejected, _)| {
        rejected as f64
    });
    each("redis_commands_failed_calls_total", "Command calls that returned an error.", |(_, _, _, failed)| {
        failed as f64
    });
}

fn latencies(engine: &Engine, out: &mut Exposition) {
    let measured: Vec<_> = table::all_with_subcommands()
        .map(|command| (&command.name, command.stats_index, engine.stats.latency(command.stats_index)))
        .filter(|(_, _, distribution)| distribution.calls() > 0)
        .collect();
    let micros_of = |command| engine.stats.command(command).1;
    let percentiles = engine.settings.latency_tracking_info_percentiles();
    out.start("redis_latency_percentiles_usec", Summary, "Latency percentiles, by command.");
    for (name, index, distribution) in &measured {
        for percentile in &percentiles {
            let quantile = percentile.to_string();
            out.sample(&[("cmd", name), ("quantile", &quantile)], distribution.percentile_micros(*percentile));
        }
        out.part("_sum", &[("cmd", name)], micros_of(*index));
        out.part("_count", &[("cmd", name)], distribution.calls());
    }
    out.start("redis_commands_latencies_usec", Histogram, "Latency distribution, by command.");
    for (name, index, distribution) in &measured {
        for (micros, calls) in distribution.cumulative() {
            out.part("_bucket", &[("cmd", name), ("le", &micros.to_string())], calls);
        }
        out.part("_bucket", &[("cmd", name), ("le", "+Inf")], distribution.calls());
        out.part("_sum", &[("cmd", name)], micros_of(*index));
        out.part("_count", &[("cmd", name)], distribution.calls());
    }
}

fn errors(engine: &Engine, out: &mut Exposition) {
    out.start("redis_errors_total", Counter, "Error replies, by error code.");
    engine.stats.errors().iter().for_each(|(code, count)| out.sample(&[("err", code)], count));
}

fn slow_log(engine: &Engine, out: &mut Exposition) {
    let last = engine.slowlog.newest(1).pop();
    out.single("redis_slowlog_length", Gauge, "Entries in the slow log.", engine.slowlog.len());
    let id = last.as_ref().map_or(0, |entry| entry.id);
    out.single("redis_slowlog_last_id", Gauge, "ID of the latest slow log entry.", id);
    let seconds = last.map_or(0.0, |entry| entry.amount as f64 / 1e6);
    out.single("redis_last_slow_execution_duration_seconds", Gauge, "Duration of the latest slow command.", seconds);
    let events = engine.latency.all();
    let latest = || events.iter().filter_map(|(event, series)| Some((*event, *series.samples.last()?)));
    out.start("redis_latency_spike_last", Gauge, "When the last latency event happened, as a Unix time.");
    latest().for_each(|(event, (time_s, _))| out.sample(&[("event_name", event)], time_s));
    out.start("redis_latency_spike_duration_seconds", Gauge, "Duration of the last latency event.");
    latest().for_each(|(event, (_, ms))| out.sample(&[("event_name", event)], ms as f64 / 1000.0));
}

fn replicas(fields: &InfoFields, out: &mut Exposition) {
    let replicas = fields.replicas();
    let mut each = |name, help, field| {
        out.start(name, Gauge, help);
        for replica in &replicas {
            let part = |name| replica.get(name).copied().unwrap_or_default();
            let labels = [("slave_ip", part("ip")), ("slave_port", part("port")), ("slave_state", part("state"))];
            out.sample(&labels, part(field));
        }
    };
    each("redis_connected_slave_offset_bytes", "The offset that a replica has acknowledged.", "offset");
    each("redis_connected_slave_lag_seconds", "Time since a replica's last acknowledgement.", "lag");
}

fn primary(fields: &InfoFields, out: &mut Exposition) {
    if fields.text("role") != "slave" {
        return;
    }
    let labels = [("master_host", fields.text("master_host")), ("master_port", fields.text("master_port"))];
    for (name, help, field) in [
        ("redis_master_link_up", "Whether the replica is connected to its primary.", "master_link_status"),
        ("redis_master_last_io_seconds_ago", "Time since the primary last sent data.", "master_last_io_seconds_ago"),
        ("redis_master_sync_in_progress", "Whether the replica is receiving a full resync.", "master_sync_in_progress"),
        ("redis_slave_repl_offset", "The replica's offset in its primary's stream.", "slave_repl_offset"),
    ] {
        out.start(name, Gauge, help);
        fields.number(field).into_iter().for_each(|value| out.sample(&labels, value));
    }
    out.start("redis_slave_info", Gauge, "Properties of the replica, as labels.");
    out.sample(&[labels[0], labels[1], ("read_only", fields.text("slave_read_only"))], 1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_pipeline::testing::TestClient;
    use std::collections::BTreeSet;

    #[test]
    fn every_field_is_in_info() {
        let client = TestClient::new();
        let fields = InfoFields::read(&client.node);
        // A primary outside a cluster, without an append-only file, does not have these.
        let is_conditional =
            |field: &str| field.starts_with("cluster_") || field.starts_with("aof_") || field == "slave_priority";
        let missing = FIELD_METRICS.iter().filter(|metric| fields.number(metric.field).is_none());
        let missing: Vec<_> = missing.map(|metric| metric.field).filter(|field| !is_conditional(field)).collect();
        assert!(missing.is_empty(), "INFO has no {missing:?}");
        let names: BTreeSet<_> = FIELD_METRICS.iter().map(|metric| metric.name).collect();
        assert_eq!(names.len(), FIELD_METRICS.len(), "a name occurs twice");
    }
}
