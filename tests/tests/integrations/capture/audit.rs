//! The audit, and what operators see of capture: `INFO`, metrics, the dashboard and `CACHE.RULE EXPLAIN`.

use super::{capturing_origins, shop, start_node, sync, wait_until_capturing};
use crate::origin::sql::{NAME, rule};
use crate::origin::{WAIT_MAX, stat};
use larder_tests::database::DatabaseKind;
use larder_tests::http::{get, start_with_admin_port};
use larder_tests::{Node, TestClient, wait_long};
use std::net::SocketAddr;
use std::time::Duration;

/// The audit rests after slow loads, so it takes much longer on a busy machine.
const AUDIT_WAIT_MAX: Duration = Duration::from_secs(600);

#[track_caller]
fn wait_for_audit(client: &mut TestClient, name: &str, count: u64) {
    wait_long(AUDIT_WAIT_MAX, &format!("{name} reaches {count}"), || {
        (stat(client, name) >= count, client.text("INFO origins"))
    });
}

#[track_caller]
fn wait_for_page(address: SocketAddr, path: &str, texts: &[&str]) {
    wait_long(WAIT_MAX, &format!("{path} has {texts:?}"), || {
        let body = get(address, path).body;
        (texts.iter().all(|text| body.contains(text)), body)
    });
}

#[track_caller]
fn check_contains(client: &mut TestClient, command: &str, texts: &[&str]) {
    wait_long(WAIT_MAX, &format!("{command} has {texts:?}"), || {
        let reply = client.text(command);
        (texts.iter().all(|text| reply.contains(text)), reply)
    });
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn only_changes_that_bypass_the_log_are_differences() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(
        "CREATE TABLE labels (id INT PRIMARY KEY, label TEXT);
         INSERT INTO labels VALUES (1, 'old-label');
         CREATE TABLE counters (id INT PRIMARY KEY, n INT);
         INSERT INTO counters VALUES (1, 0);
         CREATE FUNCTION label_of(wanted INT) RETURNS TEXT IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
             RETURN (SELECT label FROM labels WHERE id = wanted);
         END $$;",
    );
    let label = "SELECT label_of(id) AS label FROM products WHERE id = {id:int}";
    let tables = "tables = ['public.products']";
    let sections = [
        rule("label", label, tables),
        rule("hash", label, &format!("as = 'hash'\n{tables}")),
        format!("[query.labels]\norigin = 'shop'\nargs = ['id']\nquery = '{label}'\nttl = '1h'\n{tables}\n"),
        rule("clock", "SELECT clock_timestamp()::text FROM products WHERE id = {id:int}", tables),
        rule("counter", "SELECT n FROM counters WHERE id = {id:int}", ""),
    ];
    let origins = capturing_origins(&shop, "audit-rate = 100", &sections);
    let (mut node, address) = start_with_admin_port(&[("--origins", origins.as_str())]);
    wait_until_capturing(&mut node);
    let reads = ["GET label:1", "HGET hash:1 label", "CACHE.QUERY labels 1"];
    reads.iter().for_each(|read| node.check_matches(read, "*old-label*"));
    node.check("GET label:2", "nil");
    node.text("GET clock:1");
    node.check("GET label:3", "nil");
    node.check("SET label:3 mine", "OK");

    // The audit leaves no trace in what clients have caused.
    let traces = |node: &mut Node| {
        let of_keys = ["keyspace_hits", "keyspace_misses"].map(|name| node.info_number(name));
        (of_keys, ["loads", "absent", "requests", "reads"].map(|name| stat(node, name)))
    };
    let expiry = node.int("PEXPIRETIME label:1");
    let before = traces(&mut node);
    let checks = stat(&mut node, "audit_checks");
    wait_for_audit(&mut node, "audit_checks", checks + 20);
    assert_eq!(traces(&mut node), before);
    assert_eq!(node.int("PEXPIRETIME label:1"), expiry);

    shop.execute("UPDATE labels SET label = 'new-label'; INSERT INTO labels VALUES (2, 'new-label')");
    wait_long(AUDIT_WAIT_MAX, "the audit finds four differences while a row keeps changing", || {
        node.text("GET counter:1");
        shop.execute("UPDATE counters SET n = 1 - n");
        let is_done = stat(&mut node, "audit_differences") >= 4 && stat(&mut node, "audit_unstable") > 0;
        (is_done, node.text("INFO origins"))
    });
    reads.iter().for_each(|read| node.check_matches(read, "*new-label*"));
    node.check("GET label:2", "new-label");
    node.check("GET label:3", "mine");
    wait_long(WAIT_MAX, "the difference is logged", || (node.log().contains("the audit has removed"), node.log()));
    assert!(!node.log().contains("-label"), "{}", node.log());
    wait_for_page(address, "/metrics", &["larder_origin_audit_differences_total{origin=\"shop\"} 4\n"]);
    wait_for_page(address, "/data/details", &["the audit of origin shop found wrong values"]);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn changes_are_shown_by_table_and_an_outage_is_named() {
    let mut shop = shop(DatabaseKind::Postgres);
    shop.execute(r#"CREATE TABLE "a,b=c" (id INT PRIMARY KEY, name TEXT)"#);
    let sections = [rule("p", NAME, ""), rule("odd", r#"SELECT name FROM "a,b=c" WHERE id = {id:int}"#, "")];
    let origins = capturing_origins(&shop, "", &sections);
    let (mut node, address) = start_with_admin_port(&[("--origins", origins.as_str())]);
    wait_until_capturing(&mut node);
    shop.execute(r#"UPDATE products SET name = 'x'; INSERT INTO "a,b=c" VALUES (1, 'x')"#);
    sync(&mut node);
    let fields = ["captures=1", "capture_reader=1", "capture_rows=4,", "products,rows=3,invalidations=", "a?b?c"];
    check_contains(&mut node, "INFO origins", &fields);
    let metrics =
        ["larder_origin_capture_lag_seconds{origin=\"shop\"}", "products\"} 3\n", "table_invalidations_total{"];
    wait_for_page(address, "/metrics", &metrics);
    wait_for_page(address, "/data/details", &["\"is_up\":true", "products"]);
    assert_eq!(stat(&mut node, "audit_queries"), 0);

    shop.kill();
    check_contains(&mut node, "INFO origins", &["capturing=0", "larder_capture_shop:"]);
    check_contains(&mut node, "CACHE.RULE EXPLAIN p:1", &["is not following"]);
    wait_for_page(address, "/data/details", &["capture of origin shop is down"]);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn explain_says_what_a_key_depends_on_to_those_who_may_read_it() {
    let shop = shop(DatabaseKind::Postgres);
    let sections = [
        rule("p", NAME, "on-change = 'refresh'"),
        format!("[query.named]\norigin = 'shop'\nargs = ['id']\nquery = '{NAME}'\nttl = '1h'\n"),
        "[[invalidate]]\norigin = 'shop'\ntable = 'products'\nkeys = ['page:{id}']\n".to_owned(),
    ];
    let mut node = start_node(&capturing_origins(&shop, "", &sections));
    check_contains(&mut node, "CACHE.RULE EXPLAIN p:7", &["products", "{id} is '7'", "loads it again"]);
    check_contains(&mut node, "CACHE.RULE EXPLAIN query:{named}:8", &["products", "{id} is '8'", "removes it"]);
    check_contains(&mut node, "CACHE.RULE EXPLAIN page:9", &["products", "mapping"]);
    assert!(!node.text("CACHE.RULE EXPLAIN other:9").contains("products"));
    let explained = node.text("CACHE.RULE EXPLAIN p:7");
    assert!(["SELECT", "127.0.0.1"].iter().all(|secret| !explained.contains(secret)), "{explained}");

    node.check("ACL SETUSER pages on nopass ~page:* ~named +@all", "OK");
    node.check("AUTH pages any", "OK");
    check_contains(&mut node, "CACHE.RULE EXPLAIN page:9", &["products"]);
    check_contains(&mut node, "CACHE.RULE EXPLAIN query:{named}:8", &["products"]);
    assert!(!node.text("CACHE.RULE EXPLAIN p:7").contains("products"));
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn the_dashboard_and_the_check_name_the_rules_that_lose_hits() {
    let shop = shop(DatabaseKind::Postgres);
    let rules = [rule("p", NAME, ""), rule("dearer", "SELECT count(*) FROM products WHERE cents > {id:int}", "")];
    let origins = capturing_origins(&shop, "", &rules);
    let (mut node, address) = start_with_admin_port(&[("--origins", origins.as_str())]);
    wait_until_capturing(&mut node);
    shop.execute("UPDATE products SET cents = 1 WHERE id = 1");
    let advice = "Each change of public.products affects all keys. To narrow that";
    wait_for_page(address, "/data/details", &[advice, r#""invalidations":1,"cause":""#, r#""keys":"dearer:*""#]);
    assert!(!get(address, "/data/details").body.contains(r#""keys":"p:*""#));
    let output = larder_tests::Launch::new().args(&format!("origins check {origins}")).run().stdout;
    assert!(larder_tests::matches(&format!("*rule dearer:*advice: {advice}*"), &output), "{output}");
}
