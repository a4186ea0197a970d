//! Whatever a key depends on is watched, or named as a problem.

use super::{capturing_origins, check_change, shop, start_node};
use crate::origin::sql::{NAME, rule};
use larder_tests::Launch;
use larder_tests::database::{Database, DatabaseKind, PASSWORD};

fn check_output(file: &str) -> String {
    Launch::new().args(&format!("origins check {file}")).run().stdout
}

fn url_of_cache(shop: &Database) -> String {
    format!("url = '{}'", shop.url().replace("shop@", "cache@"))
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_with_few_rights_and_partial_rows() {
    let kind = DatabaseKind::MariaDb;
    let shop = Database::start_with_log_and(kind, "--loose-innodb-native-foreign-keys=ON");
    shop.execute(&format!(
        "CREATE TABLE users (id INT PRIMARY KEY); INSERT INTO users VALUES (1), (2), (3); \
         CREATE TABLE posts (id INT PRIMARY KEY, user INT, title VARCHAR(9) DEFAULT 'none', \
         FOREIGN KEY (user) REFERENCES users (id) ON DELETE CASCADE); \
         INSERT INTO posts VALUES (1, 1, 'a'), (2, 2, 'b'), (3, 3, 'c'); CREATE TABLE inbox (title TEXT); \
         CREATE TRIGGER copy AFTER INSERT ON inbox FOR EACH ROW UPDATE posts SET title = NEW.title; \
         CREATE USER cache IDENTIFIED BY '{PASSWORD}'; GRANT SELECT ON posts TO cache; \
         GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO cache"
    ));
    let file =
        capturing_origins(&shop, &url_of_cache(&shop), &[rule("t", "SELECT title FROM posts WHERE id = {id:int}", "")]);
    let grant = "GRANT SELECT ON `shop`.`users` TO 'cache'@'%';";
    assert!(larder_tests::matches(&format!("*FAULT: *{grant}*"), &check_output(&file)), "{}", check_output(&file));
    let node = &mut start_node(&file);
    check_change(&shop, node, "DELETE FROM users WHERE id = 1", "t:1", "nil");
    shop.execute(grant);
    crate::origin::wait_for_stat(node, "capture_unfollowed", 0);
    check_change(&shop, node, "DELETE FROM users WHERE id = 2", "t:2", "nil");
    check_change(&shop, node, "SET binlog_format = STATEMENT; INSERT INTO inbox VALUES ('d')", "t:3", "d");
    check_change(&shop, node, "SET binlog_row_image = MINIMAL; REPLACE posts (id, user) VALUES (3, 3)", "t:3", "none");
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_leaves_out_the_columns_that_replace_resets() {
    let shop = shop(DatabaseKind::MariaDb);
    let node = &mut start_node(&capturing_origins(&shop, "", &[rule("p", NAME, "")]));
    node.check("GET p:2", "tea");
    check_change(
        &shop,
        node,
        "SET binlog_row_image = MINIMAL; REPLACE products (id, cents) VALUES (1, 5)",
        "p:1",
        "nil",
    );
    node.check("EXISTS p:2", "1");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres_with_policies_and_unlogged_tables() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(&format!(
        "CREATE ROLE staff; CREATE ROLE cache LOGIN REPLICATION PASSWORD '{PASSWORD}' IN ROLE staff;
         CREATE TABLE notes (id INT PRIMARY KEY, text TEXT); INSERT INTO notes VALUES (1, 'a'), (2, 'b'), (3, 'c');
         CREATE TABLE shares (note INT PRIMARY KEY); INSERT INTO shares VALUES (1), (2);
         ALTER TABLE notes ENABLE ROW LEVEL SECURITY;
         CREATE POLICY shared ON notes USING (id IN (SELECT note FROM shares));
         CREATE POLICY third ON notes TO staff USING (id = 3);
         CREATE UNLOGGED TABLE counts (id INT PRIMARY KEY, n INT); INSERT INTO counts VALUES (1, 1);
         CREATE FUNCTION price(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT cents FROM products WHERE id = $1';
         CREATE VIEW prices AS SELECT id, price(id) FROM notes;
         CREATE MATERIALIZED VIEW names AS SELECT id, name FROM products;
         CREATE MATERIALIZED VIEW indexed AS SELECT id, name FROM products; CREATE UNIQUE INDEX ON indexed (id);
         GRANT SELECT ON ALL TABLES IN SCHEMA public TO cache; CREATE PUBLICATION larder FOR TABLE products, notes, shares"
    ));
    let rules = [
        rule("n", "SELECT text FROM notes WHERE id = {id:int}", ""),
        rule("c", "SELECT n FROM products JOIN counts USING (id) WHERE id = {id:int}", "tables = ['products']"),
        rule("v", "SELECT price FROM prices WHERE id = {id:int}", ""),
        rule("m", "SELECT name FROM names WHERE id = {id:int}", ""),
        rule("i", "SELECT name FROM indexed WHERE id = {id:int}", "tables = ['products']"),
        rule("now", "SELECT name FROM products WHERE id = {id:int} AND now() > '2000-01-01'", ""),
    ];
    let file = capturing_origins(&shop, &url_of_cache(&shop), &rules);
    let output = check_output(&file);
    let expected =
        "*rule c:*FAULT: *unlogged*rule v:*FAULT: *price*rule i:*FAULT: *refreshed*advice: The result of now*";
    assert!(larder_tests::matches(expected, &output) && output.matches("FAULT").count() == 3, "{output}");
    let node = &mut start_node(&file);
    node.check("GET n:2", "b");
    check_change(&shop, node, "UPDATE notes SET text = 'd' WHERE id = 1", "n:1", "d");
    node.check("EXISTS n:2", "1");
    check_change(&shop, node, "DELETE FROM shares WHERE note = 1", "n:1", "nil");
    check_change(&shop, node, "REVOKE staff FROM cache", "n:3", "nil");
    check_change(&shop, node, "ALTER ROLE cache BYPASSRLS", "n:3", "c");
    check_change(&shop, node, "UPDATE counts SET n = 2", "c:1", r#""2""#);
    check_change(&shop, node, "UPDATE products SET cents = 7, name = 'jam'", "v:1", r#""7""#);
    check_change(&shop, node, "REFRESH MATERIALIZED VIEW names", "m:1", "jam");
    check_change(&shop, node, "REFRESH MATERIALIZED VIEW CONCURRENTLY indexed", "i:1", "jam");
}
