//! What operators see of origins: the dashboard's data, latencies, and the metrics of the documented alerts.

use crate::origin::WAIT_MAX;
use crate::origin::web_server::WebServer;
use larder_tests::http::{get, post, start_with_admin_port};
use larder_tests::wait_long;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;

/// The data of the dashboard; null if the node was too busy to read it.
fn details(address: SocketAddr) -> Value {
    serde_json::from_str(&get(address, "/data/details").body).unwrap_or_default()
}

#[test]
fn an_outage_is_named_and_the_node_stays_ready() {
    let web = WebServer::start();
    let origins = web.origins(&["retries = 0", "circuit-breaker = 1", "probe-interval = '1h'", "back-off = '0s'"]);
    let (mut node, address) = start_with_admin_port(&[("--origins", origins.as_str())]);
    node.check_all(&["GET p:0"; 4], "/0");
    wait_long(WAIT_MAX, "the dashboard shows the load", || {
        let shown = details(address);
        let is_counted = |row: &Value| row["loads"]["requests"] == 1 && row["loads"]["spared"] == 3;
        let is_fine = shown["trouble"].as_array().is_some_and(Vec::is_empty);
        let is_named = shown["rules"][0]["policy"].as_str().is_some_and(|policy| policy.starts_with("read-through"));
        (is_fine && is_named && is_counted(&shown["origins"][0]) && is_counted(&shown["rules"][0]), shown.to_string())
    });

    web.respond(503, &[], "");
    let mut id = 0;
    wait_long(WAIT_MAX, "the dashboard names the outage", || {
        id += 1;
        node.check_matches(&format!("GET p:{id}"), "ORIGIN *");
        let shown = details(address);
        let trouble = shown["trouble"].to_string();
        let is_named = ["of requests fail", " ORIGIN", "origin url1 "].iter().all(|text| trouble.contains(text));
        (is_named && shown["rules"][0]["loads"]["is_breaker_open"] == true, shown.to_string())
    });
    assert_eq!(get(address, "/health/ready").status, 200);
}

#[test]
fn each_read_is_spared_loaded_or_failed() {
    let web = WebServer::start();
    let origins = web.origins(&["retries = 0", "back-off = '1m'"]);
    let (mut node, address) = start_with_admin_port(&[("--origins", origins.as_str())]);
    node.check_all(&["GET p:0"; 4], "/0");
    web.respond(503, &[], "");
    // During the back-off, reads get the error of the first one without a request.
    for _ in 0..5 {
        node.check_matches("GET p:1", "ORIGIN *");
    }
    wait_long(WAIT_MAX, "the tables agree", || {
        let shown = details(address);
        let adds_up = |table: &str| {
            let figures =
                ["reads", "spared", "loaded", "failed", "requests"].map(|name| &shown[table][0]["loads"][name]);
            json!(figures) == json!([9, 3, 1, 5, 2])
        };
        let prefix = &shown["prefixes"][0];
        (adds_up("origins") && adds_up("rules") && prefix["hits"] == 3 && prefix["misses"] == 6, shown.to_string())
    });
}

#[test]
fn the_preview_of_a_rule_knows_who_loads_its_keys() {
    let web = WebServer::start();
    let origins = web.origins(&["stale-while-revalidate = '30s'"]);
    let (mut node, address) = start_with_admin_port(&[("--origins", origins.as_str())]);
    let preview = |prefix: &str| -> Value {
        let form = json!({ "prefix": prefix, "fields": ["lease", "on", "stale-while-revalidate", "30s"] });
        let reply = post(address, "/data/rule-preview", "Content-Type: application/json", &form.to_string());
        serde_json::from_str(&reply.body).unwrap()
    };
    node.check("GET p:1", "/1");
    let of_origin = preview("p:");
    let explained = node.text("CACHE.RULE EXPLAIN p:1").replace('\\', "");
    for (at, expected) in ["the node loads it", "30s"].into_iter().enumerate() {
        let sentence = of_origin["effects"][at].as_str().unwrap();
        assert!(sentence.contains(expected) && explained.contains(sentence), "{of_origin} and {explained}");
    }
    assert!(!of_origin.to_string().contains("nil"), "{of_origin}");
    assert_eq!(preview("p:1")["effects"], of_origin["effects"]);

    // The origin's keys keep their own rule, whose prefix is longer.
    let of_clients = preview("p");
    assert!(of_clients["effects"].to_string().contains("nil"), "{of_clients}");
    node.check_all(&["SELECT 1", "SET p:1 own"], "OK");
    assert_eq!(preview("p:")["effects_without_origin"], of_clients["effects"]);
}

#[test]
fn the_wait_for_an_origin_counts_in_latency() {
    let web = WebServer::start();
    // With one worker, a reply to another client shows that the wait has begun.
    let (mut node, _) = start_with_admin_port(&[("--origins", web.origins(&[]).as_str()), ("--workers", "1")]);
    let mut reader = node.connect();
    web.hold();
    reader.send("GET p:1");
    web.wait_for_requests(1);
    node.check("PING", "PONG");
    // This is the time to be measured. A delay only makes it longer.
    std::thread::sleep(Duration::from_millis(50));
    web.release();
    reader.expect("/1");
    node.check_matches("SLOWLOG GET", r#"*["GET", "p:1"]*"#);
    node.check_matches("LATENCY HISTOGRAM GET", r#"*"calls", 1,*"#);
    let info = node.text("INFO latencystats");
    let median = info.split_once("usec_get:p50=").and_then(|(_, rest)| rest.split(',').next()?.parse::<f64>().ok());
    assert!(median.is_some_and(|micros| micros > 30_000.0), "{info}");
}

#[test]
fn the_documented_alerts_for_origins_find_their_metrics() {
    let manual = include_str!("../../../../docs/operate/monitoring.md");
    let expressions = manual.lines().filter_map(|line| Some(line.split_once("expr:")?.1));
    let words = expressions.flat_map(|text| text.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_'));
    let names: Vec<&str> = words.filter(|word| word.starts_with("larder_origin")).collect();
    assert!(!names.is_empty());
    let web = WebServer::start();
    let (_node, address) = start_with_admin_port(&[("--origins", web.origins(&[]).as_str())]);
    wait_long(WAIT_MAX, "all metrics are there", || {
        let metrics = get(address, "/metrics").body;
        let is_missing = |name: &&str| !metrics.contains(&format!("# TYPE {name} "));
        let missing: Vec<&str> = names.iter().copied().filter(is_missing).collect();
        (missing.is_empty(), format!("{missing:?} are missing"))
    });
}
