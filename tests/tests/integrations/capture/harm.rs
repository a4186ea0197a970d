//! The application's migrations and writes succeed beside the cache, whatever the defaults of its database are.

use super::postgres::wait_for_value;
use super::{capturing_origins, shop, start_node, sync};
use crate::origin::sql::{NAME, origins, rule};
use crate::origin::start;
use larder_tests::Launch;
use larder_tests::database::{Database, DatabaseKind};
use std::thread;
use std::time::Duration;

/// The output of `larder origins`.
fn run(subcommand: &str, file: &str) -> String {
    Launch::new().args(&format!("origins {subcommand} {file}")).run().stdout
}

/// Runs `reader` during a migration that alters `orders`, works for longer than `deadlock_timeout`, and alters `products`.
fn during_migration(shop: &Database, reader: impl FnOnce()) {
    let mut migration = shop.connect();
    migration.execute("BEGIN; LOCK orders");
    thread::scope(|scope| {
        scope.spawn(move || {
            wait_for_value(shop, "SELECT count(*) > 0 FROM pg_locks WHERE NOT granted", "t");
            thread::sleep(Duration::from_millis(1200));
            migration.execute("LOCK products; COMMIT");
        });
        reader();
    });
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn neither_the_catalog_nor_a_load_deadlocks_a_migration() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(
        "CREATE TABLE orders (id INT PRIMARY KEY); INSERT INTO orders VALUES (1);
         CREATE VIEW sold AS SELECT p.id, name FROM products p JOIN orders o ON o.id = p.id;
         CREATE VIEW report AS SELECT id, name FROM sold",
    );
    let rules = [rule("r", "SELECT name FROM report WHERE id = {id:int}", "")];
    let mut loading = start(&origins(&shop, "retries = 0", &rules));
    during_migration(&shop, || loading.check("GET r:1", "honey"));
    drop(loading);
    during_migration(&shop, || {
        let mut node = start_node(&capturing_origins(&shop, "", &rules));
        node.check("MGET r:1 r:2", r#"["honey", nil]"#);
        shop.execute("INSERT INTO orders VALUES (2)");
        sync(&mut node);
        node.check("EXISTS r:1", "1");
        node.check("GET r:2", "tea");
    });

    // No rule reads the views now.
    let mut migration = shop.connect();
    migration.execute("BEGIN; LOCK orders");
    let report = run("check", &capturing_origins(&shop, "", &[rule("p", NAME, "")]));
    assert!(report.contains("Depends on the rows") && !report.contains("FAULT"), "{report}");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres_defaults_make_no_connection_wait_for_a_writer() {
    let shop = shop(DatabaseKind::Postgres);
    let mut writer = shop.connect();
    writer.execute(
        "ALTER ROLE shop SET default_transaction_isolation = serializable;
         ALTER ROLE shop SET default_transaction_read_only = on; ALTER ROLE shop SET default_transaction_deferrable = on",
    );
    writer.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT * FROM products");
    let mut node = start_node(&capturing_origins(&shop, "", &[rule("p", NAME, "")]));
    node.check("GET p:1", "honey");
    writer.execute("UPDATE products SET name = 'jam'; COMMIT");
    sync(&mut node);
    node.check("GET p:1", "jam");
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_defaults_neither_freeze_loads_nor_block_ddl() {
    let shop = crate::origin::sql::shop(DatabaseKind::MariaDb);
    let mut writer = shop.connect();
    for default in ["autocommit = 0", "TRANSACTION ISOLATION LEVEL READ UNCOMMITTED", "sql_select_limit = 0"] {
        writer.execute(&format!("SET GLOBAL {default}; UPDATE products SET name = 'old'"));
        let mut node = start(&origins(&shop, "", &[rule("p", NAME, "")]));
        writer.execute("BEGIN; UPDATE products SET name = 'new'");
        node.check("GET p:1", "old");
        writer.execute("COMMIT");
        node.check("GET p:2", "new");
        writer.execute("SET lock_wait_timeout = 30; ALTER TABLE products FORCE");
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres_gives_up_a_frozen_node() {
    let shop = shop(DatabaseKind::Postgres);
    let mut node = start_node(&capturing_origins(&shop, "", &[rule("p", NAME, "")]));
    node.check("GET p:1", "honey");
    node.signal("STOP");
    let frozen = std::time::Instant::now();
    // A shutdown waits for the same thing.
    wait_for_value(&shop, "SELECT count(*) FROM pg_stat_replication", "0");
    larder_tests::check_duration("the end of the sender", frozen.elapsed(), Duration::from_secs(10));
    shop.execute("UPDATE products SET name = 'jam'");
    node.signal("CONT");
    sync(&mut node);
    node.check("GET p:1", "jam");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn printed_statements_leave_the_writes_working() {
    let shop = shop(DatabaseKind::Postgres);
    let check = |query: &str| run("check", &capturing_origins(&shop, "", &[rule("p", query, "")]));
    let by_name = "SELECT cents FROM products WHERE name = {id}";
    assert!(![NAME, by_name].iter().any(|query| check(query).contains("IDENTITY FULL")));
    // A load cannot record its rows by such an id.
    shop.execute("ALTER TABLE products ALTER id TYPE NUMERIC");
    assert!(larder_tests::matches("*IDENTITY FULL;*Warning*generated column*", &check(by_name)));
    shop.execute("CREATE PUBLICATION other FOR TABLE products (id, name)");
    assert!(!check(by_name).contains("IDENTITY FULL"));

    let file = origins(&shop, "listen = 'c'", &[rule("p", NAME, "")]);
    let mut writer = shop.connect();
    writer.execute("DROP PUBLICATION other; ALTER TABLE products ALTER id TYPE INT");
    writer.execute(&run("trigger", &file));
    let mut node = start(&file);
    crate::origin::wait_for_stat(&mut node, "listening", 1);
    node.check("GET p:1", "honey");
    shop.execute(
        "ALTER TABLE products RENAME id TO n; UPDATE products SET name = 'jam'; ALTER TABLE products RENAME n TO id",
    );
    crate::origin::wait_for_reply(&mut node, "GET p:1", "jam");
    writer.execute(
        "UPDATE products SET cents = 1; ALTER TABLE products ALTER id TYPE BIGINT; UPDATE products SET cents = 2",
    );
}
