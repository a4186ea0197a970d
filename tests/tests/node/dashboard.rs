//! The requests of the dashboard's form for rules. `tests/dashboard/run` tries the page itself in a browser.

use larder_tests::cluster::Cluster;
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::free_address;
use larder_tests::http::{get, post, request, start_with_admin_port};
use serde_json::{Value, json};
use std::net::SocketAddr;

const JSON: &str = "Content-Type: application/json";

/// The form for the prefix `page:`, with a login such as `user:password`.
fn form(login: &str, fields: &str) -> String {
    let (user, password) = login.split_once(':').unwrap_or_default();
    let fields: Vec<&str> = fields.split_whitespace().collect();
    json!({ "prefix": "page:", "fields": fields, "user": user, "password": password }).to_string()
}

#[track_caller]
fn check_save(address: SocketAddr, login: &str, fields: &str, status: u16, expected: &str) {
    let reply = post(address, "/data/rule", JSON, &form(login, fields));
    assert!(reply.status == status && reply.body.contains(expected), "{reply:?}");
}

/// The fields of the only rule, as the dashboard lists them.
fn listed(address: SocketAddr) -> String {
    let details: Value = serde_json::from_str(&get(address, "/data/details").body).unwrap();
    details["rules"][0]["policy"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn a_rule_gets_exactly_the_fields_of_the_form() {
    let (mut node, address) = start_with_admin_port(&[]);
    node.check("ACL SETUSER editor on >hush +cache.rule", "OK");
    // The third change is invalid as long as the rule has its lease-wait.
    for fields in ["lease on ttl-jitter 5%", "lease on lease-wait 5s", "lease on lease-time 1s", "max-entries 9", ""] {
        check_save(address, "editor:hush", fields, 200, "");
        assert_eq!(listed(address), fields);
    }
    // A field that is on by default must be reset before the lease that it needs.
    for fields in ["lease on shorten-doubtful off", "lease off", ""] {
        check_save(address, "editor:hush", fields, 200, "");
        assert_eq!(listed(address), fields);
    }
    check_save(address, "editor:hush", "lease maybe", 422, "lease");
    assert_eq!(listed(address), "");
}

#[test]
fn a_rule_that_covers_counters_comes_first_with_a_warning() {
    let (mut node, address) = start_with_admin_port(&[]);
    node.check_all(&["CACHE.RULE SET page: lease on", "CACHE.RULE SET views: lease on", "SET page:1 a EX 600"], "OK");
    node.check("GET page:1", "a");
    node.check("INCR views:1", "1");
    let details: Value = serde_json::from_str(&get(address, "/data/details").body).unwrap();
    let rules = &details["rules"];
    assert!(rules[0]["prefix"] == "views:" && rules[0]["warnings"].to_string().contains("counters"), "{rules}");
    assert_eq!(rules[1]["warnings"], json!([]));
}

#[test]
fn changes_need_a_password_and_all_permissions() {
    let (mut node, address) = start_with_admin_port(&[("--rule", "page: lease on")]);
    node.check_all(&["ACL SETUSER reader on >hush +@read", "ACL SETUSER setter on >hush +cache.rule|set"], "OK");
    for (login, expected) in [
        ("", "need a user with a password"),
        ("default:anything", "need a user with a password"),
        ("setter:wrong", "invalid username-password pair"),
        ("reader:hush", "permission for CACHE.RULE SET"),
        ("setter:hush", "permission for CACHE.RULE DEL"),
    ] {
        check_save(address, login, "max-entries 9", 403, expected);
    }
    assert_eq!(listed(address), "lease on");
    assert!(node.text("ACL LOG").contains("setter"));
}

#[test]
fn what_a_browser_sends_for_other_sites_changes_nothing() {
    let (mut node, address) = start_with_admin_port(&[]);
    node.check("CONFIG SET requirepass secret", "OK");
    node.check("AUTH secret", "OK");
    let (basic, valid) = ("Authorization: Basic OnNlY3JldA==", form(":secret", "lease on"));
    let status = |headers: &str, body: &str| post(address, "/data/rule", &format!("{basic}\r\n{headers}"), body).status;
    assert_eq!(status(JSON, &form("", "lease on")), 403, "the basic login is not enough");
    assert_eq!(status("Content-Type: text/plain", &valid), 403);
    assert_eq!(status(&format!("{JSON}\r\nSec-Fetch-Site: same-site"), &valid), 403);
    for body in ["", "[]", r#"{"prefix":"a"}"#, r#"{"prefix":"a","fields":[1]}"#] {
        assert_eq!(status(JSON, body), 400, "{body}");
    }
    for method in ["GET", "OPTIONS"] {
        let reply = request(address, &format!("{method} /data/rule HTTP/1.1\r\n{basic}\r\nConnection: close\r\n\r\n"));
        assert!(reply.status == 405 && !reply.headers.contains("access-control"), "{reply:?}");
    }
    assert_eq!(post(address, "/data/rule-preview", JSON, &valid).status, 401);
    assert!(!node.text("CACHE.RULE LIST").contains("page:"));
    assert_eq!(status(&format!("{JSON}\r\nSec-Fetch-Site: same-origin"), &valid), 200);
    assert!(node.text("CACHE.RULE LIST").contains("page:"));
}

#[test]
fn the_preview_counts_the_keys_that_the_rule_would_get() {
    let (mut node, address) = start_with_admin_port(&[("--rule", "page:own: lease on")]);
    node.check_all(&["MSET page:1 a page:own:1 a other a", "SELECT 3", "SET page:2 a", "SWAPDB 3 5"], "OK");
    let preview = |fields| -> Value {
        serde_json::from_str(&post(address, "/data/rule-preview", JSON, &form("", fields)).body).unwrap()
    };
    let exact = preview("lease on");
    let shown = ["keys", "keys_of_other_rules", "examples", "is_estimate", "error"].map(|name| &exact[name]);
    assert_eq!(json!(shown), json!([2, 1, ["page:1", "page:2"], false, null]));
    assert!(exact["effects"].to_string().contains("others wait"), "{exact}");
    assert!(preview("soft-ttl 1s")["error"].to_string().contains("lease"));

    node.check_all(&["DEBUG POPULATE 20000 page", "DEBUG POPULATE 60000 user"], "OK");
    let sampled = preview("lease on");
    assert!(sampled["is_estimate"] == true && sampled["keys"].as_u64().unwrap().abs_diff(20_000) < 2000, "{sampled}");
}

#[test]
fn a_change_reaches_all_nodes_of_a_cluster() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let (mut cluster, address) = (Cluster::prepare(3, &[("--cluster-replicas", "0")]), free_address());
    cluster.set(2, "--admin-port", &address.port().to_string());
    cluster.run_all();
    cluster.wait_until_healthy();
    cluster.client(2).check("ACL SETUSER editor on >hush +cache.rule", "OK");
    cluster.wait_until("the node has the user", |_| cluster.client(2).text("ACL USERS").contains("editor"));
    // The last change is two commands. The second needs the result of the first, also on a node that is not the leader.
    for fields in ["lease on", "max-entries 9"] {
        check_save(address, "editor:hush", fields, 200, "");
        assert_eq!(listed(address), fields);
    }
    let rule_of = |node| cluster.client(node).text("CACHE.RULE GET page:");
    cluster.wait_until("all nodes have the rule", |_| rule_of(0) == rule_of(2) && rule_of(1) == rule_of(2));
}
