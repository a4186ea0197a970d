//! Traces for OpenTelemetry: what a collector receives, and that a node does not depend on it.
//!
//! Run them with `cargo test --workspace --test integrations traces::`.
#![cfg(unix)]

use larder_testing::certificates::Authority;
use larder_tests::database::TempFolder;
use larder_tests::https::HttpsAcceptor;
use larder_tests::{Launch, Node, WAIT_MAX, free_address, poll, wait_long, wait_until};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use prost::Message;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

#[derive(Clone, Copy, Default, PartialEq)]
enum Behaviour {
    #[default]
    Accept,
    Refuse,
    /// Reads requests, and never replies.
    Hang,
}

#[derive(Default)]
struct Received {
    behaviour: Behaviour,
    /// The heads of all requests, in lower case.
    heads: Vec<String>,
    bodies: Vec<u8>,
    resource: Vec<KeyValue>,
    spans: Vec<Span>,
}

/// Takes spans with POST. It also is an origin, which answers GET with `value`, or with the status 400 for `/bad`.
struct Collector {
    address: SocketAddr,
    received: Arc<Mutex<Received>>,
}

impl Collector {
    fn start() -> Collector {
        Collector::start_with(None)
    }

    fn start_with(tls: Option<HttpsAcceptor>) -> Collector {
        let listener = poll(|| TcpListener::bind(free_address()).ok()).expect("a port is free");
        let collector = Collector { address: listener.local_addr().unwrap(), received: Arc::default() };
        let received = collector.received.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (received, tls) = (received.clone(), tls.clone());
                thread::spawn(move || match tls {
                    Some(tls) => serve(tls.accept(stream), &received),
                    None => serve(stream, &received),
                });
            }
        });
        collector
    }

    /// A node that sends its spans here without delay.
    fn launch(&self, args: &str) -> Launch {
        let launch = Launch::new().env("OTEL_BSP_SCHEDULE_DELAY", "20");
        let common = format!("--bind 127.0.0.1 --port {} --otlp-endpoint http://{}", launch.port(), self.address);
        launch.args(&common).args(args)
    }

    fn received(&self) -> MutexGuard<'_, Received> {
        self.received.lock().unwrap()
    }

    #[track_caller]
    fn wait_for(&self, name: &str, condition: impl Fn(&Span) -> bool) -> Span {
        let find = || self.received().spans.iter().find(|span| span.name == name && condition(span)).cloned();
        wait_long(WAIT_MAX, &format!("the span `{name}` has arrived"), || {
            (find().is_some(), format!("{:?}", self.received().spans))
        });
        find().unwrap()
    }
}

fn serve(stream: impl Read + Write, received: &Mutex<Received>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let head = head.to_lowercase();
        let mut body = vec![0; header(&head, "content-length").map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body)?;
        let mut received = received.lock().unwrap();
        received.heads.push(head.clone());
        let (status, reply) = match received.behaviour {
            _ if head.starts_with("get /bad ") => (400, ""),
            _ if head.starts_with("get ") => (200, "value"),
            Behaviour::Hang => continue,
            Behaviour::Refuse => (401, ""),
            Behaviour::Accept => {
                for batch in ExportTraceServiceRequest::decode(&body[..]).unwrap().resource_spans {
                    received.resource = batch.resource.unwrap().attributes;
                    received.spans.extend(batch.scope_spans.into_iter().flat_map(|scope| scope.spans));
                }
                received.bodies.extend(body);
                (200, "")
            }
        };
        write!(stream.get_mut(), "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{reply}", reply.len())?;
    }
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// An attribute as text; empty if it is missing.
fn attribute(attributes: &[KeyValue], key: &str) -> String {
    match attributes.iter().find(|it| it.key == key).and_then(|it| it.value.clone()?.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        other => other.map(|other| format!("{other:?}")).unwrap_or_default(),
    }
}

fn has_failed(span: &Span) -> bool {
    span.status.as_ref().is_some_and(|status| status.code() == StatusCode::Error)
}

fn now_nanos() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[track_caller]
fn wait_for_log(node: &Node, text: &str) {
    wait_long(WAIT_MAX, &format!("the log has `{text}`"), || (node.log().contains(text), node.log()));
}

#[test]
fn attributes_of_the_environment_are_decoded() {
    let collector = Collector::start();
    let launch = collector.launch("--slowlog-log-slower-than 0");
    let mut node = launch.env("OTEL_RESOURCE_ATTRIBUTES", "team=a%2Cb%20c, x%3Dy=1").node();
    node.check("DBSIZE", "0");
    collector.wait_for("DBSIZE", |_| true);
    let resource = collector.received().resource.clone();
    assert_eq!(["team", "x=y", "x%3Dy"].map(|key| attribute(&resource, key)), ["a,b c", "1", ""]);
}

#[test]
fn standard_variables_turn_traces_off() {
    for (variable, value) in [("OTEL_SDK_DISABLED", "TRUE"), ("OTEL_TRACES_EXPORTER", "none")] {
        let collector = Collector::start();
        let mut node = collector.launch("--slowlog-log-slower-than 0").env(variable, value).node();
        node.check("DBSIZE", "0");
        wait_for_log(&node, &format!("{variable} turns traces off"));
        // A node sends its last spans before it exits.
        node.terminate();
        node.wait_for_exit();
        assert!(collector.received().heads.is_empty());
    }
}

#[test]
fn a_slow_command_is_a_span_over_the_time_that_it_ran() {
    let collector = Collector::start();
    let mut node = collector.launch("--enable-debug-command yes --slowlog-log-slower-than 400000").node();
    node.check("SELECT 3", "OK");
    node.check("CLIENT SETNAME checkout", "OK");
    let before = now_nanos();
    node.check("DEBUG SLEEP 0.5", "OK");
    let after = now_nanos();

    let span = collector.wait_for("DEBUG", |_| true);
    let margin = 50_000_000;
    assert!(span.start_time_unix_nano + margin >= before && span.end_time_unix_nano <= after, "{span:?}");
    assert!(span.end_time_unix_nano - span.start_time_unix_nano + margin >= 500_000_000, "{span:?}");
    assert_eq!(span.kind(), SpanKind::Server);
    for (key, value) in [
        ("db.system.name", "redis"),
        ("db.operation.name", "DEBUG"),
        ("db.namespace", "3"),
        ("client.address", "127.0.0.1"),
        ("larder.client.name", "checkout"),
        ("elapsed_ns", ""),
    ] {
        assert_eq!(attribute(&span.attributes, key), value, "{key}");
    }
    let received = collector.received();
    // A stall can make any command slow.
    let is_slow = |span: &Span| span.end_time_unix_nano - span.start_time_unix_nano >= 400_000_000;
    assert!(received.spans.iter().all(is_slow), "a fast command has a span: {:?}", received.spans);
    assert_eq!(received.spans.iter().filter(|span| span.name == "DEBUG").count(), 1);
    assert!(received.heads[0].starts_with("post /v1/traces "));
    assert_eq!(attribute(&received.resource, "service.name"), "larder");
    assert!(attribute(&received.resource, "service.instance.id").ends_with(&format!(":{}", node.address().port())));
}

#[test]
fn spans_have_no_keys_values_or_passwords() {
    let collector = Collector::start();
    let mut node = collector.launch("--slowlog-log-slower-than 0").node();
    node.check("SET hush-key hush-value", "OK");
    node.check("ACL SETUSER alice >hush-password", "OK");
    node.check("CONFIG GET hush-setting", "[]");
    node.check("MULTI", "OK");
    node.check("INCR hush-counter", "QUEUED");
    node.check("EXEC", "[1]");
    for name in ["SET", "CONFIG GET", "INCR"] {
        collector.wait_for(name, |_| true);
    }
    assert!(!String::from_utf8_lossy(&collector.received().bodies).contains("hush"));
}

#[test]
fn the_trace_of_a_load_continues_at_the_origin() {
    let collector = Collector::start();
    let origins =
        format!("[[rule]]\npattern = 'p:{{id}}'\norigin = 'http://{}/{{id}}'\ntimeout = '1m'", collector.address);
    let mut node = collector.launch("--origins origins.toml").file("origins.toml", origins).node();
    node.check("GET p:1", "value");
    let span = collector.wait_for("origin load", |_| true);
    assert!(span.kind() == SpanKind::Client && !has_failed(&span), "{span:?}");
    assert_eq!(attribute(&span.attributes, "larder.prefix"), "p:");
    let head = collector.received().heads.iter().find(|head| head.starts_with("get /1 ")).cloned().unwrap();
    let expected = format!("00-{}-{}-01", hex(&span.trace_id), hex(&span.span_id));
    assert_eq!(header(&head, "traceparent"), Some(&expected[..]));

    node.check_matches("GET p:bad", "ORIGIN status: *");
    let failed = collector.wait_for("origin load", has_failed);
    assert_eq!(attribute(&failed.attributes, "error.type"), "status");
    assert!(failed.status.unwrap().message.contains("HTTP 400"));
    assert_ne!(failed.trace_id, span.trace_id);
}

#[test]
fn background_work_has_spans_with_its_log_lines() {
    let collector = Collector::start();
    let mut primary = collector.launch("--log-format json").node();
    primary.check("SET greeting hello", "OK");
    primary.check("SAVE", "OK");
    let save = collector.wait_for("snapshot save", |_| true);
    assert!(!has_failed(&save) && save.events.iter().any(|event| event.name == "snapshot written"), "{save:?}");
    wait_for_log(&primary, "snapshot written");
    let log = primary.log();
    assert!(!log.contains("span"), "the log does not change: {log}");

    let snapshot = std::fs::read(primary.folder().join("dump.rdb")).unwrap();
    let mut restarted = collector.launch("").file("dump.rdb", snapshot).node();
    collector.wait_for("data load", |span| span.events.iter().any(|event| event.name == "loaded"));

    let _replica = collector.launch(&format!("--replicaof {}", primary.address())).node();
    assert!(!has_failed(&collector.wait_for("full resync send", |_| true)));
    assert!(!has_failed(&collector.wait_for("full resync receive", |_| true)));

    primary.check("CONFIG SET appendonly yes", "OK");
    collector.wait_for("aof rewrite", |_| true);

    std::fs::remove_dir_all(restarted.folder()).unwrap();
    restarted.check_matches("SAVE", "ERR*");
    collector.wait_for("snapshot save", has_failed);
}

#[test]
fn moving_slots_is_a_span() {
    let collector = Collector::start();
    let endpoint = format!("http://{}", collector.address);
    let cluster =
        larder_tests::cluster::Cluster::start(3, &[("--cluster-replicas", "0"), ("--otlp-endpoint", &endpoint)]);
    let (slot, target) = (larder_client::slot::of(b"key"), (cluster.primary_of("key") + 1) % 3);
    let command = format!("CLUSTER SETSLOT {slot} NODE {}", cluster.id(target));
    wait_until("the move is accepted", || cluster.client(target).text(&command) == "OK");
    collector.wait_for("slot move", |span| !has_failed(span) && attribute(&span.attributes, "larder.slots") == "1");
}

#[test]
fn the_last_spans_are_sent_at_shutdown() {
    let collector = Collector::start();
    let mut node = collector.launch("").env("OTEL_BSP_SCHEDULE_DELAY", "3600000").node();
    node.check("SET greeting hello", "OK");
    node.terminate();
    assert!(node.wait_for_exit().success());
    collector.wait_for("snapshot save", |_| true);
}

#[test]
fn the_standard_variables_apply() {
    let collector = Collector::start();
    let launch = collector
        .launch(&format!("--slowlog-log-slower-than 0 --otlp-endpoint http://{}/otlp/v1/traces/", collector.address))
        .env("OTEL_SERVICE_NAME", "sessions")
        .env("OTEL_RESOURCE_ATTRIBUTES", "service.instance.id=first,team=shop")
        .env("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20token");
    let mut node = launch.node();
    node.check("PING", "PONG");
    collector.wait_for("PING", |_| true);
    {
        let received = collector.received();
        assert!(received.heads[0].starts_with("post /otlp/v1/traces "), "{}", received.heads[0]);
        assert_eq!(header(&received.heads[0], "authorization"), Some("bearer token"));
        for (key, value) in [("service.name", "sessions"), ("service.instance.id", "first"), ("team", "shop")] {
            assert_eq!(attribute(&received.resource, key), value);
        }
    }
    let mut node = collector.launch("--slowlog-log-slower-than 0").env("OTEL_TRACES_SAMPLER", "always_off").node();
    node.check("ECHO unsampled", "unsampled");
    node.terminate();
    node.wait_for_exit();
    assert!(collector.received().spans.iter().all(|span| span.name != "ECHO"));
}

#[test]
fn https_needs_a_trusted_certificate() {
    let folder = TempFolder::create();
    let (own, other) = (Authority::new(&folder.0, "own"), Authority::new(&folder.0, "other"));
    let files = own.issue("collector", 30);
    let collector = Collector::start_with(Some(HttpsAcceptor::new(&files.certificate, &files.key)));
    let trusting = |authority: &Authority| {
        let args = format!("--slowlog-log-slower-than 0 --otlp-endpoint https://{}", collector.address);
        collector.launch(&args).env("SSL_CERT_FILE", authority.certificate.to_str().unwrap()).node()
    };
    let mut node = trusting(&other);
    node.check("PING", "PONG");
    wait_for_log(&node, "is not signed by a trusted CA");
    assert!(collector.received().heads.is_empty());

    let mut node = trusting(&own);
    node.check("ECHO encrypted", "encrypted");
    collector.wait_for("ECHO", |_| true);
}

#[test]
fn a_refusing_collector_is_logged_once_and_used_again_later() {
    let collector = Collector::start();
    collector.received().behaviour = Behaviour::Refuse;
    let mut node = collector.launch("--slowlog-log-slower-than 0").node();
    wait_until("several batches were refused", || node.text("PING") == "PONG" && collector.received().heads.len() > 3);
    wait_for_log(&node, "spans are lost");
    let log = node.log();
    assert!(log.matches("spans are lost").count() == 1 && log.contains("HTTP 401"), "{log}");

    collector.received().behaviour = Behaviour::Accept;
    node.check("ECHO again", "again");
    collector.wait_for("ECHO", |_| true);
    wait_for_log(&node, "the collector is accepting spans again");
}

#[test]
fn a_hanging_collector_delays_neither_clients_nor_shutdown() {
    let collector = Collector::start();
    collector.received().behaviour = Behaviour::Hang;
    let mut node = collector.launch("--slowlog-log-slower-than 0").env("OTEL_BSP_MAX_QUEUE_SIZE", "16").node();
    wait_until("a batch is waiting", || node.text("PING") == "PONG" && !collector.received().heads.is_empty());
    (1..=1000).for_each(|count| node.check("INCR counter", &count.to_string()));
    wait_for_log(&node, "dropped a Span");
    node.terminate();
    assert!(node.wait_for_exit().success());
    assert!(node.log().contains("the last spans are lost"), "{}", node.log());
}

#[test]
fn an_invalid_endpoint_stops_the_start() {
    for (endpoint, advice) in [
        ("localhost:4318", "such as http://localhost:4318"),
        ("grpc://localhost:4317", "OTLP/HTTP port"),
        ("http://localhost:port", "such as http://localhost:4318"),
        ("http://localhost:4318/?token=hush", "such as http://localhost:4318"),
        ("http://user:hush@localhost:4318", "OTEL_EXPORTER_OTLP_HEADERS"),
    ] {
        let launch = Launch::new();
        let args = format!("--bind 127.0.0.1 --port {} --otlp-endpoint {endpoint}", launch.port());
        let output = launch.args(&args).run();
        assert!(!output.status.success() && output.stderr.contains(advice), "{endpoint}: {output:?}");
        assert!(!output.stderr.contains("hush"), "{output:?}");
    }
}
