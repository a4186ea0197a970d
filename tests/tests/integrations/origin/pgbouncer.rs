//! PostgreSQL behind PgBouncer with its default settings.

use crate::origin::sql::{NAME, origins, rule, shop};
use crate::origin::{check_failure, send_all, start, stat, wait_for_reply};
use larder_tests::database::{Database, DatabaseKind, PASSWORD, PgBouncer, PoolMode};

const GUARDS: &str = "SELECT current_setting('transaction_read_only') || ' ' || current_setting('statement_timeout')";

#[test]
#[cfg_attr(
    any(missing = "postgres", missing = "initdb", missing = "pgbouncer"),
    ignore = "needs postgres, initdb and pgbouncer"
)]
fn queries_keep_their_guards_and_leave_nothing_behind() {
    let shop = shop(DatabaseKind::Postgres);
    for mode in [PoolMode::Session, PoolMode::Transaction] {
        check_loads(&shop, &PgBouncer::start(&shop, mode));
    }
    check_shared_connection(&shop);
}

fn check_loads(shop: &Database, pooler: &PgBouncer) {
    let rules = [
        rule("p", NAME, "bulk = 'SELECT id, name FROM products WHERE id = ANY({id})'"),
        rule("echo", "SELECT 'is ' || {id}", ""),
        rule("guards", GUARDS, ""),
        rule("write", "DELETE FROM products", ""),
        rule("commit", "SELECT 1; COMMIT; DELETE FROM products", ""),
    ];
    let file = origins(shop, &format!("url = '{}'", pooler.url()), &rules);
    let mut node = start(&file);
    node.check("GET guards:1", "on 1min");
    check_failure(&mut node, "write:1", "query");
    check_failure(&mut node, "commit:1", "query");
    node.check("MGET p:1 p:2 p:9", r#"["honey", "tea", nil]"#);
    send_all(&mut node, (0..200).map(|id| format!("GET echo:{id}")));
    (0..200).for_each(|id| node.expect(&format!("is {id}")));
    assert_eq!(stat(&mut node, "retries"), 0);

    shop.folder.write("password", "wrong");
    check_failure(&mut start(&file), "p:1", "login");
    shop.folder.write("password", PASSWORD);
}

/// The node and another application take turns on one server connection.
fn check_shared_connection(shop: &Database) {
    let pooler = PgBouncer::start_with(shop, PoolMode::Transaction, "default_pool_size = 1");
    let state = || pooler.text(&format!("{GUARDS} || ' ' || count(*) FROM pg_prepared_statements"));
    let rules = [
        rule("p", "SELECT name FROM products WHERE id = {id}", ""),
        rule("set", "SELECT set_config('statement_timeout', '5h', false)", ""),
        rule("fail", "SELECT name::int FROM products", ""),
        rule("slow", "SELECT 1 FROM pg_sleep(3600)", ""),
    ];
    let mut node = start(&origins(shop, &format!("url = '{}'", pooler.url()), &rules));
    for (key, reply) in [("p:1", "honey"), ("p:x", "nil"), ("set:1", "5h"), ("fail:1", "ORIGIN query: *")] {
        node.check_matches(&format!("GET {key}"), reply);
        assert_eq!(state(), "off 0 0", "after {key}");
    }
    let mut hasty = start(&origins(shop, &format!("url = '{}'\ntimeout = '300ms'", pooler.url()), &rules));
    wait_for_reply(&mut hasty, "GET slow:1", "ORIGIN timeout: *");
    assert_eq!(state(), "off 0 0");
    node.check("GET p:2", "tea");
}
