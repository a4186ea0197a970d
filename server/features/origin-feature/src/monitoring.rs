//! Origins and the rules that load from them in `INFO`, the metrics and the dashboard.

use crate::HasOrigins;
use crate::ReadThrough;
use larder_base::quote::is_unprintable;
use larder_commands::server::info::info_text;
use larder_engine::Engine;
use larder_observe::exposition::Exposition;
use larder_observe::exposition::MetricType::{Counter, Gauge, Summary};
use larder_observe::names::abridged;
use larder_observe::trouble::{Trouble, origin_trouble};
use larder_origin::{CaptureStatus, Origin, OriginStats, WideKeys};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::fmt::Display;

/// The most rules that get series. Those with the most requests are chosen.
const RULES_MAX: usize = 100;

/// The most tables of an origin in the dashboard, and the most rules that lose hits.
const TABLES_MAX: usize = 15;

pub fn metrics(engine: &Engine, out: &mut Exposition) {
    let file = engine.origins();
    out.single("larder_origins_reloads_total", Counter, "Reloads of the origins file.", file.reloads());
    let help = "Whether the origins file was valid when it was last read.";
    out.single("larder_origins_file_ok", Gauge, help, u8::from(file.is_file_ok()));
    let origins = engine.origins().all();
    if origins.is_empty() {
        return;
    }
    let of_origins: Vec<_> = origins.iter().map(|it| (it.name.clone(), OriginStats::of_origin(it))).collect();
    write_family("larder_origin", "origin", &of_origins, out);
    let captures: Vec<_> = origins.iter().filter_map(|it| Some((it.name.as_str(), it.capture()?.status()))).collect();
    write_captures(&captures, out);
}

/// The requests to origins by the prefix of their rule.
pub fn rule_metrics(engine: &Engine, out: &mut Exposition) {
    let file = engine.origins();
    let mut of_rules: Vec<(String, OriginStats)> = Vec::new();
    for rule in engine.rules.all().iter() {
        if let Some(stats) = OriginStats::of_sources(&file.sources_of_rule(&rule.prefix)) {
            of_rules.push((String::from_utf8_lossy(&rule.prefix).into_owned(), stats));
        }
    }
    of_rules.sort_by_key(|(_, stats)| Reverse(stats.timed_requests));
    of_rules.truncate(RULES_MAX);
    // They have names of their own, so that a sum over a metric counts each request once.
    write_family("larder_origin_rule", "prefix", &of_rules, out);
}

/// Writes the tables of capturing origins, and the failures of their readers.
fn write_captures(captures: &[(&str, CaptureStatus)], out: &mut Exposition) {
    out.start("larder_origin_table_rows_total", Counter, "Changed rows of a table in the database's log.");
    for (origin, status) in captures {
        for (table, rows, _) in status.busiest_tables() {
            out.sample(&[("origin", *origin), ("table", abridged(table.as_bytes()).as_str())], rows);
        }
    }
    out.start("larder_origin_table_invalidations_total", Counter, "Invalidations that a table's changes have caused.");
    for (origin, status) in captures {
        for (table, _, invalidations) in status.busiest_tables() {
            out.sample(&[("origin", *origin), ("table", abridged(table.as_bytes()).as_str())], invalidations);
        }
    }
    out.start("larder_origin_reader_errors_total", Counter, "Failures of the reader of the database's log, by kind.");
    for (origin, status) in captures {
        for (kind, count) in &status.report.errors {
            out.sample(&[("origin", *origin), ("kind", kind.as_str())], count);
        }
    }
}

/// Writes all metrics whose names begin with `family`. Each row has the value of `label`, and its numbers.
fn write_family(family: &str, label: &str, rows: &[(String, OriginStats)], out: &mut Exposition) {
    let Some((_, first)) = rows.first() else { return };
    for (at, (name, help, _)) in first.counters.iter().enumerate() {
        out.start(&format!("{family}_{name}_total"), Counter, help);
        rows.iter().for_each(|(value, stats)| out.sample(&[(label, value.as_str())], stats.counters[at].2));
    }
    for (at, (name, help, _)) in first.gauges.iter().enumerate() {
        // Prometheus has times in seconds.
        if let Some(time) = name.strip_suffix("_ms") {
            out.start(&format!("{family}_{time}_seconds"), Gauge, help);
            for (value, stats) in rows {
                out.sample(&[(label, value.as_str())], stats.gauges[at].2 as f64 / 1000.0);
            }
            continue;
        }
        out.start(&format!("{family}_{name}"), Gauge, help);
        rows.iter().for_each(|(value, stats)| out.sample(&[(label, value.as_str())], stats.gauges[at].2));
    }
    out.start(&format!("{family}_errors_total"), Counter, "Failed origin requests, by kind.");
    for (value, stats) in rows {
        for (kind, count) in stats.failures {
            out.sample(&[(label, value.as_str()), ("kind", kind)], count);
        }
    }
    out.start(&format!("{family}_load_seconds"), Summary, "The time of requests to the origin.");
    for (value, stats) in rows {
        let labels = [(label, value.as_str())];
        for (quantile, percent) in [("0.5", 50), ("0.99", 99)] {
            if let Some(time) = stats.percentile(percent) {
                out.sample(&[labels[0], ("quantile", quantile)], time.as_secs_f64());
            }
        }
        out.part("_sum", &labels, stats.load_time.as_secs_f64());
        out.part("_count", &labels, stats.timed_requests);
    }
}

pub fn info(feature: &ReadThrough, put: &mut dyn FnMut(&str, &dyn Display)) {
    put("origins_reloads", &feature.origins.reloads());
    put("origins_file_ok", &u8::from(feature.origins.is_file_ok()));
    for origin in feature.origins.all() {
        let stats: Vec<String> = origin.stats().iter().map(|(name, count)| format!("{name}={count}")).collect();
        put(&format!("larder_origin_{}", origin.name), &stats.join(","));
        if let Some(capture) = origin.capture() {
            capture_info(&origin.name, &capture.status(), put);
        } else if let Some(problem) = feature.accounts.problem_of(&origin.name).filter(|_| origin.is_in_doubt()) {
            put(&format!("larder_listener_{}", origin.name), &problem);
        }
    }
}

/// The problems of an origin's capture, and its tables. Each text stays within its line, and a name within its field.
fn capture_info(origin: &str, status: &CaptureStatus, put: &mut dyn FnMut(&str, &dyn Display)) {
    if let Some(problem) = &status.problem {
        put(&format!("larder_capture_{origin}"), &problem.replace(is_unprintable, " "));
    }
    if let Some((id, problem)) = status.unfollowed().next() {
        put(&format!("larder_unfollowed_{origin}"), &format!("{id}: {problem}").replace(is_unprintable, " "));
    }
    for (number, (table, rows, invalidations)) in status.busiest_tables().into_iter().enumerate() {
        let name = table.replace(|letter: char| is_unprintable(letter) || ",=:".contains(letter), "?");
        let value = format!("name={name},rows={rows},invalidations={invalidations}");
        put(&format!("larder_table_{origin}_{number}"), &value);
    }
}

/// Adds capture to the rows that the dashboard has made of the origins' counters.
pub fn dashboard(engine: &Engine, details: &mut Value) -> Vec<Trouble> {
    let origins = engine.origins().all();
    for row in details["origins"].as_array_mut().into_iter().flatten() {
        let origin = origins.iter().find(|origin| row["name"] == origin.name);
        row["capture"] = origin.and_then(|origin| capture_json(engine, origin)).into();
    }
    origin_trouble(&info_text(engine, engine.clock.now_ms(), &[b"origins"]))
}

/// How an origin follows its database.
fn capture_json(engine: &Engine, origin: &Origin) -> Option<Value> {
    let capture = origin.capture()?;
    let (status, stats) = (capture.status(), origin.stats());
    let stat = |wanted| stats.iter().find(|(name, _)| name == wanted).map_or(0, |(_, count)| *count);
    let table = |(name, rows, invalidations): (&str, u64, u64)| {
        let name = abridged(name.as_bytes());
        json!({ "name": name, "rows": rows, "invalidations": invalidations })
    };
    let wide = |WideKeys { keys, invalidations, loads, advice }| {
        let (invalidations, cause) = invalidations.unwrap_or_default();
        json!({ "keys": keys, "invalidations": invalidations, "cause": cause, "loads": loads, "advice": advice })
    };
    Some(json!({
        "is_up": stat("capturing") > 0,
        "is_reader": status.is_reader,
        "lag_ms": status.lag_ms,
        "lag_max_ms": stat("capture_lag_max_ms"),
        "rows": stat("capture_rows"),
        "invalidations": stat("capture_invalidations"),
        "gaps": status.gaps,
        "checks": stat("audit_checks"),
        "unstable": stat("audit_unstable"),
        "differences": stat("audit_differences"),
        "tables": status.busiest_tables().into_iter().take(TABLES_MAX).map(table).collect::<Vec<_>>(),
        "wide": WideKeys::of(engine.origins(), capture).into_iter().take(TABLES_MAX).map(wide).collect::<Vec<_>>(),
    }))
}
