//! The data of the dashboard, as JSON.

use super::failures::{Failures, spared_reads, stat};
use super::health::{cluster_warnings, health_json, ready_problems};
use super::history::{History, SAMPLE_INTERVAL, Sample};
use super::info_fields::InfoFields;
use super::larder_metrics::largest_prefixes;
use crate::monitoring::key_usage::{KeyNames, survey};
use larder_commands::cache::{rule_counters, top_report};
use larder_commands::cluster::topology_json;
use larder_engine::Engine;
use larder_engine::top_report::{KeyRow, PrefixRow, TopRows, TopView, hit_percent};
use larder_observe::names::{abridged, printable};
use larder_observe::slowlog::SlowLogEntry;
use larder_observe::trouble::Trouble;
use larder_rules::Rule;
use serde_json::{Map, Value, json};

/// The files of the page. It requests nothing else but the data below.
pub const PAGE: &str = include_str!("dashboard/index.html");
pub const STYLE: &str = include_str!("dashboard/dashboard.css");
pub const SCRIPT: &str = concat!(include_str!("dashboard/dashboard.js"), include_str!("dashboard/rule_form.js"));

/// Rows in each table.
const ROWS_MAX: usize = 15;

/// Rules in their table: those with an open circuit breaker or a warning, then those that were read most.
const RULES_MAX: usize = 50;

/// A name in the history, and its value in a sample.
type HistoryColumn = (&'static str, fn(&Sample) -> Value);

const COLUMNS: &[HistoryColumn] = &[
    ("number", |sample| json!(sample.number)),
    ("time", |sample| json!(sample.time_ms)),
    ("requests", |sample| rounded(sample.requests)),
    ("hits", |sample| rounded(sample.hits)),
    ("misses", |sample| rounded(sample.misses)),
    ("evicted", |sample| rounded(sample.evicted)),
    ("expired", |sample| rounded(sample.expired)),
    ("input", |sample| rounded(sample.input_bytes)),
    ("output", |sample| rounded(sample.output_bytes)),
    ("memory", |sample| json!(sample.memory)),
    ("clients", |sample| json!(sample.clients)),
    ("p50", |sample| json!(sample.median)),
    ("p99", |sample| json!(sample.slowest_percent)),
    ("errors", |sample| rounded(sample.errors)),
    ("error_kinds", |sample| json!(sample.error_kinds)),
    ("loads", |sample| rounded(sample.loads)),
    ("duplicate_loads", |sample| rounded(sample.duplicate_loads)),
    ("origin_requests", |sample| rounded(sample.origin_requests)),
    ("spared", |sample| rounded(sample.spared_reads)),
    ("loaded", |sample| rounded(sample.loaded_keys)),
];

fn rounded(rate: f64) -> Value {
    json!((rate * 10.0).round() / 10.0)
}

/// The samples after the one with this number. Each is an array in the order of `names`.
pub fn history_since(history: &History, number: u64) -> Value {
    let names: Vec<&str> = COLUMNS.iter().map(|(name, _)| *name).collect();
    let row = |sample: &Sample| -> Value { COLUMNS.iter().map(|(_, value)| value(sample)).collect() };
    let samples: Vec<Value> = history.after(number).map(row).collect();
    json!({ "interval_ms": SAMPLE_INTERVAL.as_millis() as u64, "names": names, "samples": samples })
}

/// Everything else that the dashboard shows.
pub fn details(engine: &Engine, history: &History, names: KeyNames) -> Value {
    let fields = InfoFields::read(engine);
    let slow: Vec<Value> = engine.slowlog.newest(ROWS_MAX).iter().map(|it| slow_command(it, names)).collect();
    let named = |rows: fn(&Engine) -> Vec<Value>| if names == KeyNames::Shown { rows(engine) } else { Vec::new() };
    let mut details = json!({
        "time": engine.clock.now_ms(),
        "node": node(engine, &fields),
        "health": health_json(&ready_problems(engine), &cluster_warnings(engine)),
        "site": null,
        "origins": origins(engine),
        "replication": replication(&fields),
        "shows_keys": names == KeyNames::Shown,
        "prefixes": named(|engine| largest_prefixes(engine, ROWS_MAX).iter().map(prefix).collect()),
        "survey_age_ms": engine.usage_survey.last().map(|survey| survey.finished.elapsed().as_millis() as u64),
        "hot_keys": named(|engine| keys(engine, TopView::Keys)),
        "big_keys": named(|engine| keys(engine, TopView::Big)),
        "rules": rules(engine),
        "slow": slow,
        "cluster": cluster(engine),
    });
    let of_features = engine.features.all.iter().flat_map(|feature| feature.dashboard(engine, &mut details)).collect();
    details["trouble"] = trouble(engine, history, of_features).into();
    details
}

/// What is wrong although the node may be ready: first what clients notice, then its causes.
fn trouble(engine: &Engine, history: &History, of_features: Vec<Trouble>) -> Vec<Value> {
    let (of_requests, of_loads) = history.recent_trouble(engine);
    let rules = engine.rules.all();
    let suspended = rules.iter().filter(|rule| has_open_breaker(engine, rule)).take(ROWS_MAX).map(|rule| {
        let title = format!("loads of the rule \"{}\" are suspended", abridged(&rule.prefix));
        Trouble::new(title, "Its circuit breaker is open after several failed loads.")
    });
    let all = of_requests.into_iter().chain(of_features).chain(of_loads).chain(suspended);
    all.map(|trouble| json!({ "title": trouble.title, "detail": trouble.detail })).collect()
}

/// Whether the breaker for the loads of clients is open. Origins report their own.
fn has_open_breaker(engine: &Engine, rule: &Rule) -> bool {
    rule.counts.breaker.is_open(engine.clock.steady_ms())
}

fn origins(engine: &Engine) -> Vec<Value> {
    let all = engine.features.loader.iter().flat_map(|loader| loader.stats());
    all.map(|(name, stats)| json!({ "name": name, "loads": origin_loads(&stats) })).collect()
}

/// The loads of an origin or of a read-through rule, from its statistics.
fn origin_loads(stats: &[(String, u64)]) -> Value {
    let failures = Failures::of_loads(stats);
    let requests = stat(stats, "requests");
    json!({
        "requests": requests,
        "reads": stat(stats, "reads"),
        "spared": spared_reads(stats),
        "loaded": stat(stats, "loads"),
        "failed": stat(stats, "failed_reads"),
        "mean_ms": (requests > 0).then(|| stat(stats, "load_ms") as f64 / requests as f64),
        "p50_ms": stat(stats, "load_ms_p50"),
        "p99_ms": stat(stats, "load_ms_p99"),
        "queued": stat(stats, "queued"),
        "errors": failures.count(),
        "error_kinds": failures.leading_kinds(),
        "is_breaker_open": stat(stats, "breaker_open") > 0,
        "rules_suspended": stat(stats, "rules_suspended"),
        "is_listening": (stat(stats, "listens") > 0).then(|| stat(stats, "listening") > 0),
    })
}

/// The loads of a rule whose clients load its keys. Each nil sends a client to the database.
fn client_loads(engine: &Engine, rule: &Rule, counts: &[(String, u64)]) -> Value {
    let loads = stat(counts, "loads");
    let nils = stat(counts, "misses") + stat(counts, "leases_granted");
    let spared = stat(counts, "hits") + stat(counts, "stale_hits") + stat(counts, "guarded");
    json!({
        "requests": nils,
        "reads": spared + nils,
        "spared": spared,
        "loaded": nils,
        "mean_ms": (loads > 0).then(|| stat(counts, "load_ms") as f64 / loads as f64),
        "is_breaker_open": rule.policy.circuit_breaker.map(|_| has_open_breaker(engine, rule)),
    })
}

fn node(engine: &Engine, fields: &InfoFields) -> Value {
    let number = |name| fields.number(name);
    let loads = engine.store.load_totals();
    json!({
        "version": fields.text("larder_version"),
        "port": engine.ports.announced(),
        "role": if fields.text("role") == "slave" { "replica" } else { "primary" },
        "uptime_s": number("uptime_in_seconds"),
        "workers": engine.workers,
        "policy": fields.text("maxmemory_policy"),
        "memory": engine.store.used_bytes(),
        "memory_max": engine.store.memory_max(),
        "memory_held_back": number("larder_memory_held_back_bytes"),
        "compression_saved": number("larder_compression_saved_bytes"),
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
        "prefix": abridged(&row.prefix),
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
            "key": abridged(&row.key),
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
    let row = |rule: &Rule| {
        let counts: Vec<(String, u64)> =
            rule_counters(rule, &usage).into_iter().map(|(name, count)| (name.to_owned(), count)).collect();
        let of_origins: Vec<(String, u64)> =
            engine.features.loader.iter().flat_map(|loader| loader.stats_of_rule(&rule.prefix)).collect();
        let is_read_through = !of_origins.is_empty();
        json!({
            "prefix": abridged(&rule.prefix),
            // The form can only send text.
            "exact_prefix": str::from_utf8(&rule.prefix).ok(),
            "policy": if is_read_through { read_through_policy(rule) } else { rule.policy.line() },
            "fields": rule.policy.written_fields(),
            "warnings": rule.counts.uses.warnings().collect::<Vec<_>>(),
            "loads": if is_read_through { origin_loads(&of_origins) } else { client_loads(engine, rule, &counts) },
            "counts": counts.into_iter().map(|(name, count)| (name, Value::from(count))).collect::<Map<String, Value>>(),
        })
    };
    let mut rules: Vec<Value> = engine.rules.all().iter().map(|rule| row(rule)).collect();
    rules.sort_by_cached_key(|rule| {
        let loads = &rule["loads"];
        let has_warning = rule["warnings"][0].is_string();
        std::cmp::Reverse((loads["is_breaker_open"] == true, has_warning, loads["reads"].as_u64()))
    });
    rules.truncate(RULES_MAX);
    rules
}

/// An origin loads each key once, whatever the field `lease` says.
fn read_through_policy(rule: &Rule) -> String {
    let fields = rule.policy.written_fields().into_iter().filter(|(name, _)| *name != "lease");
    fields.fold("read-through".to_owned(), |line, (name, value)| format!("{line} {name} {value}"))
}

fn slow_command(entry: &SlowLogEntry, names: KeyNames) -> Value {
    let shown = if names == KeyNames::Shown { usize::MAX } else { 1 };
    let args: Vec<String> = entry.args.iter().take(shown).map(|arg| printable(arg)).collect();
    json!({
        "id": entry.id,
        "time_s": entry.time_s,
        "micros": entry.amount,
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
