//! The data of the dashboard, as JSON.

use super::health::{health_json, ready_problems};
use super::history::{History, SAMPLE_INTERVAL};
use super::info_fields::InfoFields;
use super::larder_metrics::largest_prefixes;
use crate::monitoring::key_usage::{printable, survey};
use larder_commands::cache::{rule_counters, top_report};
use larder_commands::cluster::topology_json;
use larder_engine::Engine;
use larder_engine::top_report::{KeyRow, PrefixRow, TopRows, TopView, hit_percent};
use larder_observe::slowlog::SlowLogEntry;
use serde_json::{Map, Value, json};

/// The files of the page. It requests nothing else but the data below.
pub const PAGE: &str = include_str!("dashboard/index.html");
pub const STYLE: &str = include_str!("dashboard/dashboard.css");
pub const SCRIPT: &str = concat!(include_str!("dashboard/dashboard.js"), include_str!("dashboard/rule_form.js"));

/// Rows in each table.
const ROWS_MAX: usize = 15;

/// Rules in their table: those that were used most.
const RULES_MAX: usize = 50;

/// The samples after the one with this number. Each is an array in the order of `names`.
pub fn history_since(history: &History, number: u64) -> Value {
    let rounded = |value: f64| (value * 10.0).round() / 10.0;
    let samples: Vec<Value> = history
        .after(number)
        .map(|sample| {
            json!([
                sample.number,
                sample.time_ms,
                rounded(sample.requests),
                rounded(sample.hits),
                rounded(sample.misses),
                rounded(sample.evicted),
                rounded(sample.expired),
                rounded(sample.input_bytes),
                rounded(sample.output_bytes),
                sample.memory,
                sample.clients,
                sample.median,
                sample.slowest_percent,
            ])
        })
        .collect();
    let names = [
        "number", "time", "requests", "hits", "misses", "evicted", "expired", "input", "output", "memory", "clients",
        "p50", "p99",
    ];
    json!({ "interval_ms": SAMPLE_INTERVAL.as_millis() as u64, "names": names, "samples": samples })
}

/// Everything else that the dashboard shows.
pub fn details(engine: &Engine) -> Value {
    let fields = InfoFields::read(engine);
    let slow: Vec<Value> = engine.slowlog.newest(ROWS_MAX).iter().map(slow_command).collect();
    json!({
        "time": engine.clock.now_ms(),
        "node": node(engine, &fields),
        "health": health_json(&ready_problems(engine)),
        "replication": replication(&fields),
        "prefixes": largest_prefixes(engine, ROWS_MAX).iter().map(prefix).collect::<Vec<_>>(),
        "survey_age_ms": engine.usage_survey.last().map(|survey| survey.finished.elapsed().as_millis() as u64),
        "hot_keys": keys(engine, TopView::Keys),
        "big_keys": keys(engine, TopView::Big),
        "rules": rules(engine),
        "slow": slow,
        "cluster": cluster(engine),
    })
}

fn node(engine: &Engine, fields: &InfoFields) -> Value {
    let number = |name| fields.number(name);
    let loads = engine.store.load_totals();
    json!({
        "version": fields.text("larder_version"),
        "port": engine.port,
        "role": if fields.text("role") == "slave" { "replica" } else { "primary" },
        "uptime_s": number("uptime_in_seconds"),
        "workers": engine.workers,
        "policy": fields.text("maxmemory_policy"),
        "memory": engine.store.used_bytes(),
        "memory_max": engine.store.memory_max(),
        "resident": number("used_memory_rss"),
        "clients_max": number("maxclients"),
        "blocked_clients": number("blocked_clients"),
        "rejected_connections": number("rejected_connections"),
        "keys": engine.store.totals().keys.iter().sum::<usize>(),
        "lost_writes": number("larder_lost_writes_total"),
        "last_save_failed": number("rdb_last_bgsave_status") == Some(0.0),
        "saved_ms": loads.saved_ms,
    })
}

fn replication(fields: &InfoFields) -> Value {
    let replicas: Vec<Value> = fields
        .replicas()
        .iter()
        .map(|replica| {
            let part = |name| replica.get(name).copied().unwrap_or_default();
            let offset: f64 = part("offset").parse().unwrap_or(0.0);
            let behind = (fields.number("master_repl_offset").unwrap_or(0.0) - offset).max(0.0);
            json!({
                "address": format!("{}:{}", part("ip"), part("port")),
                "state": part("state"),
                "behind_bytes": behind as u64,
                "silent_s": part("lag").parse::<u64>().ok(),
            })
        })
        .collect();
    let primary = (fields.text("role") == "slave").then(|| {
        json!({
            "address": format!("{}:{}", fields.text("master_host"), fields.text("master_port")),
            "is_connected": fields.number("master_link_status") == Some(1.0),
        })
    });
    json!({ "primary": primary, "replicas": replicas })
}

fn prefix(row: &PrefixRow) -> Value {
    json!({
        "prefix": printable(&row.prefix),
        "bytes": row.stats.bytes,
        "entries": row.stats.entries,
        "hits": row.stats.hits,
        "misses": row.stats.misses,
        "hit_percent": hit_percent(row.stats.hits, row.stats.misses),
        "evicted": row.stats.evicted,
        "expired": row.stats.expired,
    })
}

fn keys(engine: &Engine, view: TopView) -> Vec<Value> {
    let survey = if view == TopView::Big { survey(engine) } else { None };
    if view == TopView::Big && survey.is_none() {
        return Vec::new();
    }
    let mut report = top_report(engine, engine.clock.now_ms(), view, survey.as_deref(), ROWS_MAX as u64);
    report.select(ROWS_MAX as u64);
    let row = |row: &KeyRow| {
        json!({
            "key": printable(&row.key),
            "db": row.db,
            "type": row.kind,
            "bytes": row.bytes,
            "requests": row.requests_per_second,
        })
    };
    match &report.rows {
        TopRows::Keys(rows) => rows.iter().map(row).collect(),
        TopRows::Prefixes(_) => Vec::new(),
    }
}

fn rules(engine: &Engine) -> Vec<Value> {
    let usage = engine.store.tenant_usage();
    let mut rules: Vec<(u64, Value)> = engine
        .rules
        .all()
        .iter()
        .map(|rule| {
            let counters = rule_counters(rule, &usage);
            let reads = counters.iter().filter(|(name, _)| ["hits", "misses"].contains(name)).map(|(_, count)| count);
            let reads = reads.sum();
            let counters: Map<String, Value> =
                counters.into_iter().map(|(name, count)| (name.to_owned(), count.into())).collect();
            let row = json!({
                "prefix": printable(&rule.prefix),
                // The form can only send text.
                "exact_prefix": str::from_utf8(&rule.prefix).ok(),
                "policy": rule.policy.line(),
                "fields": rule.policy.written_fields(),
                "counts": counters,
            });
            (reads, row)
        })
        .collect();
    rules.sort_by_key(|(reads, _)| std::cmp::Reverse(*reads));
    rules.into_iter().take(RULES_MAX).map(|(_, rule)| rule).collect()
}

fn slow_command(entry: &SlowLogEntry) -> Value {
    let args: Vec<String> = entry.args.iter().map(|arg| printable(arg)).collect();
    json!({
        "id": entry.id,
        "time_s": entry.time_s,
        "micros": entry.micros,
        "command": args.join(" "),
        "client": entry.address,
    })
}

/// The reply of `CLUSTER TOPOLOGY`, or null outside a cluster.
fn cluster(engine: &Engine) -> Value {
    if !engine.cluster.is_on() {
        return Value::Null;
    }
    topology_json(engine, &engine.cluster.view())
}
