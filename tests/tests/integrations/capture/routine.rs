//! Routine work on a database costs only the keys whose queries it affects.

use super::{capturing_origins, shop, start_node, sync};
use crate::origin::sql::{NAME, rule};
use crate::origin::{stat, wait_for_stat};
use larder_tests::TestClient;
use larder_tests::database::{Database, DatabaseKind};

const ORDER: &str = "SELECT note FROM orders WHERE id = {id:int}";

/// Runs each statement. The key `p:1` stays cached through all of them, and `o:1` then has this value.
#[track_caller]
fn check_routine(shop: &Database, node: &mut TestClient, steps: &[(&str, &str)]) {
    node.check("GET p:1", "honey");
    for (statements, order) in steps {
        node.text("GET o:1");
        shop.execute(statements);
        sync(node);
        assert_eq!(node.int("EXISTS p:1"), 1, "after {statements}");
        assert_eq!(node.text("GET o:1"), *order, "after {statements}");
    }
    assert_eq!(stat(node, "capture_gaps"), 0);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres_keeps_the_keys_of_other_queries() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(
        "CREATE TABLE orders (id INT PRIMARY KEY, note TEXT) PARTITION BY RANGE (id);
         CREATE TABLE early PARTITION OF orders FOR VALUES FROM (0) TO (10); INSERT INTO orders VALUES (1, 'a');
         CREATE TABLE other (id INT PRIMARY KEY); CREATE ROLE clerk; CREATE TYPE mood AS ENUM ('calm');
         CREATE FUNCTION unused() RETURNS int LANGUAGE sql AS 'SELECT 1';
         CREATE FUNCTION mark() RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT ''$$;
         CREATE FUNCTION marked(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT $1 || mark()';
         ALTER ROLE shop SET idle_session_timeout = '300ms'",
    );
    let rules = [rule("p", NAME, ""), rule("o", &ORDER.replace("note", "marked(note)"), "tables = []")];
    let mut node = start_node(&capturing_origins(&shop, "", &rules));
    let steps = [
        ("SELECT pg_sleep(0.4); UPDATE orders SET note = 'b'", "b"),
        ("CREATE TABLE late PARTITION OF orders DEFAULT", "b"),
        ("ALTER PUBLICATION larder ADD TABLE other; INSERT INTO other VALUES (1)", "b"),
        ("CREATE OR REPLACE FUNCTION unused() RETURNS int LANGUAGE sql AS 'SELECT 2'", "b"),
        ("GRANT EXECUTE ON FUNCTION unused TO clerk; DROP FUNCTION unused; DROP TYPE mood", "b"),
        (
            "GRANT USAGE ON SCHEMA public TO clerk; GRANT SELECT ON products TO clerk; GRANT UPDATE (name) ON products TO clerk",
            "b",
        ),
        ("REINDEX TABLE CONCURRENTLY products", "b"),
        ("ALTER TABLE products SET (autovacuum_enabled = off), ADD stock INT, ALTER name SET STATISTICS 50", "b"),
        ("CREATE INDEX ON products (name); ANALYZE; UPDATE products SET cents = 1 WHERE id = 2", "b"),
        ("CREATE OR REPLACE FUNCTION mark() RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT '!'$$", "b!"),
        ("ALTER TABLE orders RENAME TO former; CREATE TABLE orders AS SELECT 1 AS id, 'c' AS note", "c!"),
        // It has no key, so it cannot be published.
        ("UPDATE orders SET note = 'd'", "d!"),
        ("ALTER TABLE orders ADD PRIMARY KEY (id)", "d!"),
    ];
    check_routine(&shop, &mut node, &steps);
    wait_for_stat(&mut node, "capture_unfollowed", 0);
    assert!(stat(&mut node, "capture_wide_invalidations") > 0);
    assert!(node.log().contains("all keys are invalidated: a table, view, function"), "{}", node.log());
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_table_that_is_published_waits_for_its_own_writers_only() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(
        "CREATE TABLE orders (id INT PRIMARY KEY, note TEXT); INSERT INTO orders VALUES (1, 'a');
         CREATE PUBLICATION larder FOR TABLE products",
    );
    let rules = [rule("p", NAME, ""), rule("o", ORDER, "")];
    let mut node = start_node(&capturing_origins(&shop, "create-publication = false", &rules));
    let [mut early, mut unrelated] = [(); 2].map(|()| shop.connect());
    early.execute("BEGIN; UPDATE orders SET note = 'b'");
    unrelated.execute("BEGIN; UPDATE products SET name = 'jam' WHERE id = 2");
    check_routine(&shop, &mut node, &[("ALTER PUBLICATION larder ADD TABLE orders", "a")]);
    node.check_matches("INFO origins", "*transactions may have written to public.orders before it was published*");
    early.execute("COMMIT");
    check_routine(&shop, &mut node, &[("SELECT 1", "b")]);
    wait_for_stat(&mut node, "capture_unfollowed", 0);
    check_routine(&shop, &mut node, &[("UPDATE orders SET note = 'c'", "c")]);
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_keeps_the_keys_of_other_queries() {
    let shop = shop(DatabaseKind::MariaDb);
    shop.execute(
        "CREATE TABLE notes (id INT PRIMARY KEY, note TEXT); INSERT INTO notes VALUES (1, 'a'); \
         CREATE VIEW orders AS SELECT id, note FROM notes; CREATE TABLE inbox (note TEXT); CREATE DATABASE other; \
         CREATE TABLE mysql.rds_heartbeat2 (id INT PRIMARY KEY, value BIGINT)",
    );
    let mut node = start_node(&capturing_origins(&shop, "", &[rule("p", NAME, ""), rule("o", ORDER, "")]));
    let steps = [
        (
            "SET binlog_format = STATEMENT; INSERT INTO mysql.rds_heartbeat2(id, value) values (1,2) ON DUPLICATE KEY UPDATE value = 2",
            "a",
        ),
        (
            "USE other; CREATE TABLE products (id INT); CREATE VIEW v AS SELECT * FROM shop.products; DROP PROCEDURE IF EXISTS p",
            "a",
        ),
        ("SET binlog_format = STATEMENT; USE other; INSERT INTO products VALUES (1)", "a"),
        ("CREATE TABLE reviews (product INT, FOREIGN KEY (product) REFERENCES products (id))", "a"),
        ("ALTER TABLE reviews ADD products INT; CREATE INDEX by_name ON products (name)", "a"),
        ("UPDATE products SET cents = 1 WHERE id = 2; CREATE USER clerk; GRANT SELECT ON products TO clerk", "a"),
        ("CREATE TRIGGER copy AFTER INSERT ON inbox FOR EACH ROW UPDATE notes SET note = NEW.note", "a"),
        ("SET binlog_format = STATEMENT; INSERT INTO inbox VALUES ('b')", "b"),
        ("SET binlog_format = STATEMENT; UPDATE orders SET note = 'c'", "c"),
        // The stream is opened again for a table that it has left out.
        ("CREATE OR REPLACE VIEW orders AS SELECT 1 AS id, note FROM inbox", "b"),
        ("UPDATE inbox SET note = 'd'", "d"),
    ];
    check_routine(&shop, &mut node, &steps);
}
