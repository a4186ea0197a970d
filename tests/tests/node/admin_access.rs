//! What `admin-port` shows to whom, and what it records.

use larder_tests::Node;
use larder_tests::http::{HttpReply, request, start_with_admin_port};
use std::net::SocketAddr;

/// `reader:p` and `reader:wrong` in Base64.
const READER: &str = "Host: localhost\r\nAuthorization: Basic cmVhZGVyOnA=";
const WRONG: &str = "Host: localhost\r\nAuthorization: Basic cmVhZGVyOndyb25n";

/// A node with a key whose name its prefixes, its slow log and previews of rules show.
fn start_with_key(flag: (&str, &str)) -> (Node, SocketAddr) {
    let (mut node, address) = start_with_admin_port(&[flag, ("--slowlog-log-slower-than", "0")]);
    node.check("MSET hidden:1 value hidden:2 value", "OK");
    node.call("CACHE.TOP");
    (node, address)
}

fn get(address: SocketAddr, path: &str, headers: &str) -> HttpReply {
    request(address, &format!("GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n"))
}

/// Whether the metrics, the dashboard and the preview of a rule name keys or prefixes.
fn names_keys(address: SocketAddr, headers: &str) -> [bool; 3] {
    let form = r#"{"prefix": "h", "fields": ["lease", "on"]}"#;
    let head = format!("POST /data/rule-preview HTTP/1.1\r\n{headers}\r\nContent-Type: application/json");
    let preview = format!("{head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{form}", form.len());
    let replies = [get(address, "/metrics", headers), get(address, "/data/details", headers)];
    assert!(replies.iter().all(|reply| reply.status == 200), "{replies:?}");
    let [metrics, details] = replies;
    [metrics, details, request(address, &preview)].map(|reply| reply.body.contains("hidden:"))
}

#[test]
fn only_readers_of_all_keys_see_their_names() {
    let (mut node, address) = start_with_key(("--protected-mode", "yes"));
    for (rules, expected) in [
        ("%R~* +@all", [true; 3]),
        ("~app:* +@all", [false; 3]),
        ("%W~* +@all", [false; 3]),
        ("~* +@all db=0", [false; 3]),
        ("~app:* +@all (~* +@all db=1)", [false; 3]),
        ("~app:* +@all (~* +cache.top)", [true; 3]),
        ("~* +@all -cache.top", [true, false, false]),
    ] {
        node.check(&format!("ACL SETUSER reader reset on >p {rules}"), "OK");
        assert_eq!(names_keys(address, READER), expected, "{rules}");
    }
    node.check("ACL SETUSER default resetkeys ~app:*", "OK");
    assert_eq!(names_keys(address, "Host: localhost"), [false; 3]);
}

#[test]
fn metrics_without_a_password_have_no_prefixes() {
    let (mut node, address) = start_with_key(("--metrics-without-password", "yes"));
    node.check("CACHE.RULE SET hidden: ttl-jitter 5%", "OK");
    node.check("ACL SETUSER reader on >p ~* +info", "OK");
    node.check("CONFIG SET requirepass hush", "OK");
    for (headers, has_prefixes) in [("Host: localhost", false), (WRONG, false), (READER, true)] {
        let reply = get(address, "/metrics", headers);
        assert_eq!((reply.status, reply.body.contains("hidden:")), (200, has_prefixes), "{headers}");
    }
}

#[test]
fn open_metrics_have_the_sum_of_all_rules() {
    let (mut node, address) = start_with_admin_port(&[("--metrics-without-password", "yes")]);
    // More rules than get a series of their own.
    for number in 0..105 {
        node.check(&format!("CACHE.RULE SET tenant{number}: max-entries 5"), "OK");
        node.check(&format!("SET tenant{number}:1 v"), "OK");
    }
    node.check("ACL SETUSER reader on >p ~* +info", "OK");
    node.check("CONFIG SET requirepass hush", "OK");
    let open = get(address, "/metrics", "Host: localhost").body;
    assert!(!open.contains("tenant"), "{open}");
    let entries: Vec<&str> = open.lines().filter(|line| line.starts_with("larder_rule_entries")).collect();
    assert_eq!(entries, ["larder_rule_entries 105"]);
    let named = get(address, "/metrics", READER).body;
    assert_eq!(named.matches("larder_rule_entries{rule=\"tenant").count(), 100);
    assert!(!named.contains("\nlarder_rule_entries "), "a sum over the series would count twice");
}

#[test]
fn wrong_passwords_are_recorded() {
    let (mut node, address) = start_with_admin_port(&[]);
    node.check("ACL SETUSER reader on >p +info", "OK");
    assert_eq!([WRONG, READER, WRONG].map(|headers| get(address, "/metrics", headers).status), [401, 200, 401]);
    assert_eq!(node.info_number("acl_access_denied_auth"), 2);
    node.check_matches("ACL LOG", r#"*"count", 2, "reason", "auth", *"username", "reader", *addr=127.0.0.1:*"#);
}

#[test]
fn without_a_password_names_of_websites_get_no_keys() {
    for mode in ["yes", "no"] {
        let (_node, address) = start_with_key(("--protected-mode", mode));
        check_host_names(address);
    }
}

fn check_host_names(address: SocketAddr) {
    // The second one logs in as `default`, which takes any password.
    for headers in ["Host: site.example:9121", "Host: site.example\r\nAuthorization: Basic Ong="] {
        assert_eq!(get(address, "/data/details", headers).status, 403);
        assert_eq!(get(address, "/health/live", headers).status, 200);
        let metrics = get(address, "/metrics", headers);
        assert!(metrics.status == 200 && !metrics.body.contains("hidden:"), "{metrics:?}");
    }
    for headers in ["Host: 127.0.0.1", "Host: cache:9121", "Host: cache.shop.svc.cluster.local"] {
        assert!(get(address, "/data/details", headers).body.contains("hidden:"), "{headers}");
    }
}
