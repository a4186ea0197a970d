//! HTTP origins as a shared cache: freshness, validation, compression, redirects and the headers of requests.

use crate::origin::web_server::WebServer;
use crate::origin::{check_failure, stat};
use flate2::Compression;
use flate2::write::GzEncoder;
use larder_tests::Launch;
use std::io::Write;

const PAST: &str = "Thu, 01 Jan 2015 00:00:00 GMT";

fn route(web: &WebServer, path: &str, status: u16, header: &str, body: &[u8]) {
    let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n{header}\r\n\r\n", body.len());
    web.state().routes.insert(path.to_owned(), [head.as_bytes(), body].concat());
}

fn last_request(web: &WebServer) -> String {
    web.state().requests.last().unwrap().clone()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn responses_that_arrive_stale_are_not_used_again() {
    let (web, mut node) = WebServer::with_node(&[]);
    let cases = [
        "expires: 0".to_owned(),
        format!("expires: {PAST}"),
        format!("cache-control: max-age=900\r\ndate: {PAST}"),
        "cache-control: max-age=900\r\nage: 900, 3".to_owned(),
        "cache-control: max-age=10, stale-while-revalidate=900\r\nage: 3000".to_owned(),
        "cache-control: max-age=900\r\nvary: *".to_owned(),
        "set-cookie: session=1\r\nvary: cookie".to_owned(),
    ];
    for (id, headers) in cases.iter().enumerate() {
        for value in ["first", "second"] {
            web.respond(200, &[headers.as_str()], value);
            node.check(&format!("GET p:{id}"), value);
        }
    }
    web.respond(200, &["date: Fri, 01 Jan 2100 00:00:00 GMT", "expires: Fri, 01 Jan 2100 00:15:00 GMT"], "v");
    node.check("GET p:expires", "v");
    node.check_range("TTL p:expires", 600..=900);
}

#[test]
fn s_maxage_forbids_stale_values() {
    let (web, mut node) = WebServer::with_node(&["retries = 0", "stale-if-error = '1h'"]);
    web.respond(200, &["cache-control: s-maxage=0"], "old");
    node.check("GET p:1", "old");
    web.respond(503, &[], "");
    node.check_matches("GET p:1", "ORIGIN unavailable: *");
}

#[test]
fn gone_is_a_negative_entry_and_no_content_is_empty() {
    let (web, mut node) = WebServer::with_node(&[]);
    web.respond(410, &[], "gone");
    node.check_all(&["GET p:1", "GET p:1"], "nil");
    web.respond(204, &[], "");
    node.call("GET p:2");
    node.check("EXISTS p:2", "1");
    node.check("STRLEN p:2", "0");
    assert_eq!(web.requests(), 2);
}

#[test]
fn retry_after_prevents_retries() {
    let (web, mut node) = WebServer::with_node(&[]);
    web.respond(429, &["retry-after: 3600"], "");
    node.check_matches("GET p:1", "ORIGIN unavailable: *");
    assert_eq!((web.requests(), stat(&mut node, "retries")), (1, 0));
}

#[test]
fn a_304_confirms_only_the_version_that_was_asked_for() {
    let (web, mut node) = WebServer::with_node(&[]);
    web.respond(200, &["expires: 0", &format!("last-modified: {PAST}")], "body");
    node.check("GET p:1", "body");
    web.respond(304, &[], "");
    node.check_all(&["GET p:1", "GET p:1"], "body");
    assert_eq!(web.requests(), 3, "Expires stays in force");
    assert!(last_request(&web).contains(&format!("if-modified-since: {PAST}")));
    web.respond(304, &["last-modified: Fri, 02 Jan 2015 00:00:00 GMT"], "");
    node.check_matches("GET p:1", "ORIGIN status: *");
    assert_eq!(web.requests(), 5);
    assert!(!last_request(&web).contains("if-modified-since"));
}

#[test]
fn gzip_is_decompressed_up_to_max_size() {
    let (web, mut node) = WebServer::with_node(&["max-size = '128kb'", "circuit-breaker = 100"]);
    let packed = gzip(b"value");
    route(&web, "/one", 200, "content-encoding: gzip", &packed);
    route(&web, "/members", 200, "content-encoding: X-Gzip", &[gzip(b"val"), gzip(b"ue")].concat());
    let twice = gzip(&packed);
    let head = "HTTP/1.1 200 OK\r\ncontent-encoding: gzip\r\ntransfer-encoding: gzip, chunked\r\n\r\n";
    let head = format!("{head}{:x}\r\n", twice.len());
    let chunked = [head.as_bytes(), twice.as_slice(), "\r\n0\r\n\r\n".as_bytes()].concat();
    web.state().routes.insert("/transfer".to_owned(), chunked);
    node.check_all(&["GET p:one", "GET p:members", "GET p:transfer"], "value");
    assert!(last_request(&web).contains("accept-encoding: gzip"));

    let largest = "x".repeat(128 << 10);
    route(&web, "/largest", 200, "content-encoding: gzip", &gzip(largest.as_bytes()));
    node.call("GET p:largest");
    node.check("STRLEN p:largest", "131072");
    route(&web, "/larger", 200, "content-encoding: gzip", &gzip((largest + "x").as_bytes()));
    check_failure(&mut node, "p:larger", "too_large");
    route(&web, "/cut", 200, "content-encoding: gzip", &packed[..packed.len() - 4]);
    check_failure(&mut node, "p:cut", "type");
    route(&web, "/brotli", 200, "content-encoding: br", b"x");
    check_failure(&mut node, "p:brotli", "type");
}

#[test]
fn redirects_are_followed_only_within_the_origin() {
    let (web, mut node) = WebServer::with_node(&[]);
    route(&web, "/1", 301, "location: items/1", b"moved");
    route(&web, "/items/1", 307, &format!("location: http://{}/final?v=1", web.address), b"");
    node.check_all(&["GET p:1", "GET p:1"], "/final?v=1");
    assert_eq!(web.requests(), 3);

    route(&web, "/old", 200, "etag: \"1\"", b"old");
    route(&web, "/2", 302, "location: /old\r\ncache-control: no-cache", b"");
    node.check("GET p:2", "old");
    route(&web, "/2", 302, "location: /new", b"");
    node.check("GET p:2", "/new");
    assert!(!last_request(&web).contains("if-none-match"), "the ETag belongs to another path");

    let other = WebServer::start();
    route(&web, "/3", 302, &format!("location: http://{}/3", other.address), b"");
    check_failure(&mut node, "p:3", "redirect");
    assert_eq!(other.requests(), 0);
}

#[test]
fn headers_are_sent_and_stay_secret() {
    let web = WebServer::start();
    web.folder.write("key.txt", "sesame-file\n");
    let file = web.origins(&[
        "headers = { Accept = 'application/json', User-Agent = 'shop' }",
        "header-env = { X-Api-Key = 'API_KEY' }",
        "header-file = { X-Tenant-Key = 'key.txt' }",
    ]);
    let launch = Launch::new();
    let args = format!("--bind 127.0.0.1 --port {} --origins {file} --loglevel debug", launch.port());
    let mut node = launch.args(&args).env("API_KEY", "sesame-env").node();
    web.respond(302, &["location: /login?key=sesame-env"], "sesame-file is wrong");
    for command in ["GET p:1", "CONFIG GET *", "INFO everything", "CACHE.RULE EXPLAIN p:1"] {
        let reply = node.text(command);
        assert!(!reply.contains("sesame"), "{reply}");
    }
    let request = last_request(&web);
    for line in ["accept: application/json", "user-agent: shop", "x-api-key: sesame-env", "x-tenant-key: sesame-file"] {
        assert!(request.contains(&format!("\r\n{line}\r\n")), "{request}");
    }
    larder_tests::wait_until("the failure is logged", || node.log().contains("HTTP 302"));
    assert!(!node.log().contains("sesame"));
}

#[test]
fn a_temporary_redirect_lasts_as_long_as_the_rule_says() {
    let (web, mut node) = WebServer::with_node(&["ttl = '1h'"]);
    route(&web, "/v1", 200, "cache-control: max-age=31536000", b"first");
    for (status, seconds) in [(302, 3600), (303, 3600), (307, 3600), (301, 31_536_000), (308, 31_536_000)] {
        route(&web, &format!("/{status}"), status, "location: /v1", b"");
        node.check(&format!("GET p:{status}"), "first");
        node.check_range(&format!("TTL p:{status}"), seconds / 2..=seconds);
    }
}

#[test]
fn a_stale_value_covers_an_outage_but_no_refusal() {
    let (web, mut node) = WebServer::with_node(&["retries = 0", "soft-timeout = '1h'"]);
    for (status, expected) in [(503, "old"), (429, "old"), (403, "ORIGIN status: *"), (401, "ORIGIN login: *")] {
        let read = format!("GET p:{status}");
        web.respond(200, &["cache-control: max-age=0, stale-if-error=900"], "old");
        node.check(&read, "old");
        web.respond(status, &[], "");
        node.check_matches(&read, expected);
    }
    web.respond(503, &[], "");
    crate::origin::wait_for_reply(&mut node, "GET p:403", "ORIGIN unavailable: *");
}
