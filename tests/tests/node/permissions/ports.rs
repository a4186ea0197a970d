//! Permissions on `memcached-port` and `admin-port`.

use larder_tests::http::{request, start_with_admin_port};
use larder_tests::memcached::MemcachedClient;
use larder_tests::{Node, free_address};

/// Requests that only read `b:1`. `|` stands for a line end, and `Yjox` is the key in Base64.
const READS: &[&str] =
    &["get b:1", "gets b:1", "get a:1 b:1", "mg b:1 v", "mg b:1 v R30", "mg b:1 v N30", "mg Yjox b v", "me b:1"];

/// Requests that change it.
const WRITES: &[&str] = &[
    "set b:1 0 0 1|1",
    "add b:1 0 0 1|1",
    "replace b:1 0 0 1|1",
    "append b:1 0 0 1|1",
    "prepend b:1 0 0 1|1",
    "cas b:1 0 0 1 1|1",
    "delete b:1",
    "ms b:1 1|1",
    "ms Yjox 1 b|1",
    "md b:1",
    "md b:1 I",
];

/// Changes that can reveal its value, so they need permission to read, too.
const UPDATES: &[&str] =
    &["incr b:1 1", "decr b:1 1", "touch b:1 100", "gat 100 b:1", "gats 100 b:1", "mg b:1 v T100", "ma b:1 v"];

/// Rules, and whether they permit `READS`, `WRITES`, `flush_all` and `stats`.
const MEMCACHED_USERS: &[(&str, [bool; 4])] = &[
    ("~* +@all", [true, true, true, true]),
    ("~* -@all", [false, false, false, false]),
    ("~* +@all -@write", [true, false, false, true]),
    ("~a:* +@all -@dangerous", [false, false, false, true]),
    ("%R~* +@all -@dangerous", [true, false, false, true]),
    ("%W~* +@all -@dangerous", [false, true, false, true]),
    ("~* +@all -@string -@dangerous", [false, false, false, true]),
    ("db=1 ~* +@all", [false, false, false, true]),
    ("db=0 ~a:* +@all -@dangerous (db=1 ~b:* +@all)", [false, false, false, true]),
    ("db=1 ~a:* +@all (db=0 ~?:1 +@all)", [true, true, true, true]),
];

#[test]
fn memcached_clients_have_the_permissions_of_their_user() {
    let address = free_address();
    let mut node = Node::start_with(&[("--memcached-port", &address.port().to_string())]);
    node.check_all(&["ACL SETUSER admin on nopass ~* +@all", "AUTH admin x"], "OK");
    let kinds: [&[&str]; 5] = [READS, WRITES, UPDATES, &["flush_all"], &["stats", "stats settings"]];
    for logs_in in [false, true] {
        for &(rules, [reads, writes, flushes, stats]) in MEMCACHED_USERS {
            let permissions = [reads, writes, reads && writes, flushes, stats];
            let default = if logs_in { ">other ~* +@all".to_owned() } else { format!("nopass {rules}") };
            node.check(&format!("ACL SETUSER default reset on {default}"), "OK");
            node.check(&format!("ACL SETUSER u reset on >p {rules}"), "OK");
            let mut client = MemcachedClient::connect(address);
            if logs_in {
                client.check("set auth 0 0 3|u p", "STORED");
            }
            for (lines, is_permitted) in kinds.iter().zip(permissions) {
                for line in *lines {
                    node.check("SET b:1 31415926535", "OK");
                    let reply = client.call(format!("{line}|").replace('|', "\r\n").as_bytes());
                    let reply = String::from_utf8_lossy(&reply);
                    let context = format!("{rules}, logged in: {logs_in}, {line}: {reply}");
                    assert_eq!(reply.contains("SERVER_ERROR NOPERM "), !is_permitted, "{context}");
                    assert_eq!(reply.contains("ERROR"), !is_permitted, "{context}");
                    assert!(reads && is_permitted || !reply.contains("31415926535"), "{context}");
                    if !is_permitted {
                        assert_eq!((node.int("GET b:1"), node.int("TTL b:1")), (31_415_926_535, -1), "{context}");
                    }
                }
            }
        }
    }
}

/// The routes of `admin-port`: for programs, for the dashboard, for the preview of a rule, and for saving it.
const ADMIN_ROUTES: [&[&str]; 4] = [
    &["GET /metrics", "GET /health/live", "GET /health/ready"],
    &[
        "GET /",
        "GET /dashboard.css",
        "GET /dashboard.js",
        "GET /data/history",
        "GET /data/details",
        "GET /data/rule-fields",
    ],
    &["POST /data/rule-preview"],
    &["POST /data/rule"],
];

/// Rules that do not permit all keys, and the statuses that they get for `ADMIN_ROUTES`.
const ADMIN_USERS: &[(&str, [u16; 4])] = &[
    ("off ~* +@all", [401; 4]),
    ("~* -@all", [403; 4]),
    ("~a:* +info", [200, 403, 403, 403]),
    ("~a:* +@all -slowlog", [200, 403, 403, 403]),
    ("~a:* +@all -cache.rule|set", [200, 200, 403, 403]),
    ("db=1 ~* +@all -cache.rule|set", [200, 200, 403, 403]),
    ("db=0 ~a:* +@all -cache.rule|set (db=1 ~* +@all -cache.rule|set)", [200, 200, 403, 403]),
];

#[test]
fn no_route_of_the_admin_port_leads_around_a_permission() {
    let (mut node, address) = start_with_admin_port(&[("--slowlog-log-slower-than", "0")]);
    node.check_all(&["CACHE.RULE SET c: ttl-jitter 5%", "SET b:marked-name marked-value"], "OK");
    let send = |route: &str| {
        let form = r#"{"prefix": "b:", "fields": ["lease", "on"], "user": "u", "password": "p"}"#;
        let body = if route.starts_with("POST") { form } else { "" };
        // The login is `u:p` in Base64.
        let headers =
            "Host: localhost\r\nAuthorization: Basic dTpw\r\nContent-Type: application/json\r\nConnection: close";
        request(address, &format!("{route} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len()))
    };
    let rules_before = node.text("CACHE.RULE LIST");
    for (rules, statuses) in ADMIN_USERS {
        node.check(&format!("ACL SETUSER u reset on >p {rules}"), "OK");
        for (routes, status) in ADMIN_ROUTES.iter().zip(statuses) {
            for route in *routes {
                let reply = send(route);
                let has_leak = reply.body.contains("b:marked") || reply.body.contains("marked-value");
                assert_eq!((reply.status, has_leak), (*status, false), "{rules}, {route}: {}", reply.body);
            }
        }
        node.check("CACHE.RULE LIST", &rules_before);
    }
    node.check("ACL SETUSER u reset on >p ~* +@all", "OK");
    assert!(send("POST /data/rule-preview").body.contains("b:marked-name"));
    for route in ADMIN_ROUTES.concat() {
        assert_eq!(send(route).status, 200, "{route}");
    }
    assert_ne!(node.text("CACHE.RULE LIST"), rules_before);
}
