//! The links to other sites, as metrics and as data of the dashboard.

use crate::report::{LINK_STATES, SiteFigures, SiteLinkReport, SiteReport};
use larder_commands::server::info::info_text;
use larder_engine::Engine;
use larder_observe::exposition::MetricType::{Counter, Gauge};
use larder_observe::exposition::{Exposition, MetricType};
use serde_json::{Map, Value, json};

/// A field of `INFO sites`, and the type and help of its metric. [`metric_name`] derives the name.
type SiteMetric = (&'static str, MetricType, &'static str);

const NODE_METRICS: &[SiteMetric] = &[
    ("peers", Gauge, "The number of other sites."),
    ("catching_up", Gauge, "Whether the node is not ready because it is catching up with the other sites."),
    ("tombstones", Gauge, "Deletions that the node remembers."),
    ("tombstones_forgotten", Counter, "Tombstones that the node has forgotten."),
    ("memory_bytes", Gauge, "The memory of tombstones and queues."),
    ("memory_max_bytes", Gauge, "The budget for tombstones and queues."),
    ("keys_dropped", Counter, "Keys removed because the site could not vouch for them."),
    ("keys_oversized", Counter, "Writes of values that are too large to reach other sites."),
];

const LINK_METRICS: &[SiteMetric] = &[
    ("lag_ms", Gauge, "How far the other site is behind this node."),
    ("queue_bytes", Gauge, "The size of the changes that wait for the other site."),
    ("round_trip_ms", Gauge, "The round-trip time to the other site."),
    ("clock_difference_ms", Gauge, "The difference between the clocks of the sites."),
    ("sync_percent", Gauge, "The progress of comparing keys or warming the other site, from 0 to 1."),
    ("sent", Counter, "Changes sent to the other site."),
    ("received", Counter, "Changes received from the other site."),
    ("sent_bytes", Counter, "Bytes sent to the other site."),
    ("conflicts", Counter, "Conflicts between writes of the two sites."),
    ("syncs", Counter, "Comparisons of keys with the other site."),
];

/// `None` if the node belongs to no site.
pub fn report(engine: &Engine) -> Option<SiteReport> {
    SiteReport::parse(&info_text(engine, engine.clock.now_ms(), &[b"sites"]))
}

pub fn write_metrics(report: &SiteReport, out: &mut Exposition) {
    out.start("larder_site_info", Gauge, "The name of the node's site.");
    out.sample(&[("site", report.name.as_str())], 1);
    for &(field, kind, help) in NODE_METRICS {
        let (name, divisor) = metric_name(field, kind);
        out.start(&format!("larder_site_{name}"), kind, help);
        if let Some(number) = report.figures.get(field) {
            out.sample(&[], number as f64 / divisor);
        }
    }
    out.start("larder_site_link_ok", Gauge, "Whether the link is up, syncing or on standby.");
    for link in &report.links {
        out.sample(&[("peer", link.peer.as_str())], u8::from(link.is_ok()));
    }
    out.start("larder_site_link_state", Gauge, "Whether the link is in this state.");
    for link in &report.links {
        for state in LINK_STATES {
            out.sample(&[("peer", link.peer.as_str()), ("state", state)], u8::from(link.state == state));
        }
    }
    for &(field, kind, help) in LINK_METRICS {
        let (name, divisor) = metric_name(field, kind);
        out.start(&format!("larder_site_link_{name}"), kind, help);
        for link in &report.links {
            if let Some(number) = link.figures.get(field) {
                out.sample(&[("peer", link.peer.as_str())], number as f64 / divisor);
            }
        }
    }
}

/// The end of a field's metric name, and the divisor that converts its value to Prometheus' units.
fn metric_name(field: &str, kind: MetricType) -> (String, f64) {
    match field.rsplit_once('_') {
        Some((stem, "ms")) => (format!("{stem}_seconds"), 1000.0),
        Some((stem, "percent")) => (format!("{stem}_ratio"), 100.0),
        _ if kind == Counter => (format!("{field}_total"), 1.0),
        _ => (field.to_owned(), 1.0),
    }
}

pub fn dashboard_json(report: &SiteReport) -> Value {
    let link = |link: &SiteLinkReport| {
        json!({
            "peer": link.peer,
            "state": link.state,
            "is_ok": link.is_ok(),
            "figures": figures_json(&link.figures),
        })
    };
    let links: Vec<Value> = report.links.iter().map(link).collect();
    json!({ "name": report.name, "figures": figures_json(&report.figures), "links": links })
}

fn figures_json(figures: &SiteFigures) -> Map<String, Value> {
    figures.iter().map(|(name, number)| (name.to_owned(), Value::from(number))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const INFO: &str = "site_name:east\r\nsite_tombstones:12\r\nsite_keys_dropped:2\r\n\
                        site_link0:name=west,state=syncing,lag_ms=1500,clock_difference_ms=-3,sync_percent=40,sent=10\r\n\
                        site_link1:name=north,state=down\r\n";

    #[test]
    fn metrics_have_base_units_and_name_the_peer() {
        let mut out = Exposition::default();
        write_metrics(&SiteReport::parse(INFO).unwrap(), &mut out);
        let text = out.finish();
        for expected in [
            r#"larder_site_info{site="east"} 1"#,
            "larder_site_tombstones 12",
            "larder_site_keys_dropped_total 2",
            r#"larder_site_link_ok{peer="west"} 1"#,
            r#"larder_site_link_ok{peer="north"} 0"#,
            r#"larder_site_link_state{peer="north",state="down"} 1"#,
            r#"larder_site_link_lag_seconds{peer="west"} 1.5"#,
            r#"larder_site_link_clock_difference_seconds{peer="west"} -0.003"#,
            r#"larder_site_link_sync_ratio{peer="west"} 0.4"#,
            r#"larder_site_link_sent_total{peer="west"} 10"#,
        ] {
            assert!(text.lines().any(|line| line == expected), "{expected} is not in\n{text}");
        }
    }

    #[test]
    fn the_dashboard_gets_every_link() {
        let site = dashboard_json(&SiteReport::parse(INFO).unwrap());
        assert_eq!(site["links"][0]["figures"]["lag_ms"], 1500);
        assert_eq!(site["links"][1]["is_ok"], false);
    }
}
