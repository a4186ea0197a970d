//! The sections of `INFO` with counters: persistence, traffic, commands, errors and latencies.

use super::info::InfoSource;
use super::info_text::InfoText;
use super::*;
use crate::table;
use larder_operations::aof;
use std::time::Duration;

pub fn persistence(source: &InfoSource<'_>, fields: &mut InfoText) {
    let saves = source.engine.saves.status(source.totals().counters.changes + source.engine.functions.changes());
    let seconds = |time: Option<Duration>| time.map_or(-1, |time| time.as_secs() as i64);
    let keys: usize = source.totals().keys.iter().sum();
    let total = if saves.running.is_some() { keys } else { 0 };
    fields.section("Persistence");
    for (name, value) in source.engine.loading.info_fields(source.engine.store.used_bytes(), source.now_ms) {
        fields.put(name, value);
    }
    fields.put_all(&[
        ("async_loading", "0"),
        ("current_cow_peak", "0"),
        ("current_cow_size", "0"),
        ("current_cow_size_age", "0"),
        ("current_fork_perc", "0.00"),
    ]);
    fields.put("current_save_keys_processed", (total as f64 * saves.progress) as u64);
    fields.put("current_save_keys_total", total);
    fields.put("rdb_changes_since_last_save", saves.changes);
    fields.put("rdb_bgsave_in_progress", u8::from(saves.running.is_some()));
    fields.put("rdb_last_save_time", saves.last_s);
    fields.put("rdb_last_bgsave_status", if saves.failed.is_some() { "err" } else { "ok" });
    fields.put("rdb_last_bgsave_time_sec", seconds(saves.took));
    fields.put("rdb_current_bgsave_time_sec", seconds(saves.running));
    fields.put("rdb_saves", saves.count);
    fields.put_all(&[("rdb_last_cow_size", "0")]);
    let (expired, loaded) = source.engine.loading.last();
    fields.put("rdb_last_load_keys_expired", expired);
    fields.put("rdb_last_load_keys_loaded", loaded);
    let aof = source.engine.aof.status();
    let rewrite = &aof.rewrite;
    fields.put("aof_enabled", u8::from(aof.is_on));
    fields.put("aof_rewrite_in_progress", u8::from(aof.is_rewriting()));
    fields.put("aof_rewrite_scheduled", u8::from(aof.is_rewrite_scheduled()));
    fields.put("aof_last_rewrite_time_sec", seconds(rewrite.took));
    fields.put("aof_current_rewrite_time_sec", seconds(rewrite.running.map(|began| began.elapsed())));
    fields.put("aof_last_bgrewrite_status", if rewrite.failures > 0 { "err" } else { "ok" });
    fields.put("aof_rewrites", rewrite.count);
    fields.put("aof_rewrites_consecutive_failures", rewrite.failures);
    fields.put("aof_last_write_status", if aof.failed.is_some() { "err" } else { "ok" });
    fields.put_all(&[("aof_last_cow_size", "0"), ("module_fork_in_progress", "0"), ("module_fork_last_cow_size", "0")]);
    if aof.is_on {
        fields.put("aof_current_size", aof.current_bytes);
        fields.put("aof_base_size", aof.base_bytes);
        fields.put("aof_pending_rewrite", 0);
        fields.put("aof_buffer_length", aof::unwritten_bytes(source.engine));
        fields.put_all(&[("aof_pending_bio_fsync", "0"), ("aof_delayed_fsync", "0")]);
    }
}

pub fn stats(source: &InfoSource<'_>, fields: &mut InfoText) {
    fields.section("Stats");
    traffic(source, fields);
    keys(source, fields);
    let pubsub = &source.engine.pubsub;
    fields.put("pubsub_channels", pubsub.channels.len());
    fields.put("pubsub_patterns", pubsub.patterns.len());
    fields.put("pubsubshard_channels", pubsub.shard_channels.len());
    fields.put_all(&[
        ("latest_fork_usec", "0"),
        ("total_forks", "0"),
        ("migrate_cached_sockets", "0"),
        ("slave_expires_tracked_keys", "0"),
        ("active_defrag_hits", "0"),
        ("active_defrag_misses", "0"),
        ("active_defrag_key_hits", "0"),
        ("active_defrag_key_misses", "0"),
        ("total_active_defrag_time", "0"),
        ("current_active_defrag_time", "0"),
    ]);
    fields.put("tracking_total_keys", source.engine.key_watchers.tracked_keys());
    fields.put("tracking_total_items", source.engine.key_watchers.tracked_items());
    fields.put("tracking_total_prefixes", source.engine.tracking_prefixes.len());
    fields.put("unexpected_error_replies", source.engine.stats.unexpected_errors.load(Relaxed));
    fields.put("total_error_replies", source.engine.stats.errors().iter().map(|(_, count)| count).sum::<u64>());
    fields.put("dump_payload_sanitizations", 0);
    loops(source, fields);
    source.engine.users.log.counts().for_each(|(name, count)| fields.put(name, count));
    let stats = &source.engine.stats;
    fields.put("larder_clients_cut_for_output", stats.killed_for_output.load(Relaxed));
    fields.put("larder_forwarded_commands", stats.forwarded());
    fields.put("larder_replica_write_delays", stats.replica_write_delays.load(Relaxed));
    fields.put("larder_cross_slot_commands", source.engine.routing_notices.cross_slot_commands.load(Relaxed));
    fields.put("larder_clients_cut_for_input", stats.killed_for_input.load(Relaxed));
}

fn traffic(source: &InfoSource<'_>, fields: &mut InfoText) {
    let stats = &source.engine.stats;
    let traffic = stats.traffic();
    let (commands, input, output) = stats.per_second();
    let kibi = |bytes: u64| format!("{:.2}", bytes as f64 / 1024.0);
    fields.put("total_connections_received", stats.connections.load(Relaxed));
    fields.put("total_commands_processed", traffic.commands);
    fields.put("instantaneous_ops_per_sec", commands);
    fields.put("total_net_input_bytes", traffic.input_bytes);
    fields.put("total_net_output_bytes", traffic.output_bytes);
    fields.put("total_net_repl_input_bytes", stats.replication_bytes()[0]);
    fields.put("total_net_repl_output_bytes", stats.replication_bytes()[1]);
    fields.put("instantaneous_input_kbps", kibi(input));
    fields.put("instantaneous_output_kbps", kibi(output));
    fields.put("instantaneous_input_repl_kbps", kibi(stats.replication_per_second()[0]));
    fields.put("instantaneous_output_repl_kbps", kibi(stats.replication_per_second()[1]));
    fields.put("rejected_connections", stats.connections_rejected.load(Relaxed));
    let synced = &source.engine.replication.counts;
    fields.put("sync_full", synced.full.load(Relaxed));
    fields.put("sync_partial_ok", synced.partial.load(Relaxed));
    fields.put("sync_partial_err", synced.partial_refused.load(Relaxed));
}

fn keys(source: &InfoSource<'_>, fields: &mut InfoText) {
    let counters = source.totals().counters;
    fields.put("expired_subkeys", source.totals().expired_fields);
    fields.put("expired_keys", counters.expired);
    fields.put_all(&[
        ("expired_stale_perc", "0.00"),
        ("expired_time_cap_reached_count", "0"),
        ("expire_cycle_cpu_milliseconds", "0"),
    ]);
    fields.put("evicted_keys", counters.evicted);
    fields.put("evicted_clients", source.engine.stats.evicted_clients.load(Relaxed));
    fields.put("evicted_scripts", source.engine.scripts.evicted.load(Relaxed));
    fields.put_all(&[("total_eviction_exceeded_time", "0"), ("current_eviction_exceeded_time", "0")]);
    fields.put("keyspace_hits", counters.hits);
    fields.put("keyspace_misses", counters.misses);
    let loads = source.engine.store.load_totals();
    fields.put("larder_loads", loads.loads);
    fields.put("larder_load_ms", loads.total_ms);
    fields.put("larder_saved_ms", loads.saved_ms);
}

/// Reads and writes of sockets. A cycle of the event loop is a round in which a worker runs requests and sends their replies.
fn loops(source: &InfoSource<'_>, fields: &mut InfoText) {
    let traffic = source.engine.stats.traffic();
    fields.put("total_reads_processed", traffic.reads);
    fields.put("total_writes_processed", traffic.writes);
    fields.put_all(&[("io_threaded_reads_processed", "0"), ("io_threaded_writes_processed", "0")]);
    fields.put("client_query_buffer_limit_disconnections", source.engine.stats.killed_for_input.load(Relaxed));
    fields.put("client_output_buffer_limit_disconnections", source.engine.stats.killed_for_output.load(Relaxed));
    fields.put_all(&[("reply_buffer_shrinks", "0"), ("reply_buffer_expands", "0")]);
    fields.put("eventloop_cycles", traffic.rounds);
    fields.put("eventloop_duration_sum", traffic.round_nanos / 1000);
    fields.put("eventloop_duration_cmd_sum", source.engine.stats.command_micros());
    let (per_second, micros) = source.engine.stats.recent_rounds();
    fields.put("instantaneous_eventloop_cycles_per_sec", per_second);
    fields.put("instantaneous_eventloop_duration_usec", micros);
}

pub fn commands(source: &InfoSource<'_>, fields: &mut InfoText) {
    fields.section("Commandstats");
    for found in table::all_with_subcommands() {
        let (calls, micros, rejected, failed) = source.engine.stats.command(found.stats_index);
        if calls + rejected + failed == 0 {
            continue;
        }
        let per_call = if calls == 0 { 0.0 } else { micros as f64 / calls as f64 };
        fields.put(
            &format!("cmdstat_{}", found.name),
            format_args!(
                "calls={calls},usec={micros},usec_per_call={per_call:.2},rejected_calls={rejected},failed_calls={failed}"
            ),
        );
    }
}

pub fn errors(source: &InfoSource<'_>, fields: &mut InfoText) {
    fields.section("Errorstats");
    for (code, count) in source.engine.stats.errors() {
        // An error code may contain text from a client. A colon would end the name of the field.
        let code = code.replace([':', ',', '='], "_");
        fields.put(&format!("errorstat_{code}"), format_args!("count={count}"));
    }
}

pub fn latencies(source: &InfoSource<'_>, fields: &mut InfoText) {
    fields.section("Latencystats");
    let percentiles = settings::text(source.engine, "latency-tracking-info-percentiles");
    for found in table::all_with_subcommands() {
        let distribution = source.engine.stats.latency(found.stats_index);
        if distribution.calls() == 0 {
            continue;
        }
        let shown = percentiles.split_whitespace().filter_map(|word| {
            let micros = distribution.percentile_micros(word.parse().ok()?);
            Some(format!("p{word}={micros:.3}"))
        });
        let shown: Vec<String> = shown.collect();
        fields.put(&format!("latency_percentiles_usec_{}", found.name), shown.join(","));
    }
}
