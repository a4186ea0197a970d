//! What is special about the log of MariaDB and MySQL: statements, cascades, collations, visibility, rights and replicas.

use super::{capturing_origins, check_change, shop, start_node, sync};
use crate::origin::sql::{NAME, rule};
use crate::origin::{WAIT_MAX, stat};
use larder_testing::certificates::Authority;
use larder_tests::database::{Database, DatabaseKind, PASSWORD};
use larder_tests::{Launch, Node, wait_long};
use std::thread;

const KIND: DatabaseKind = DatabaseKind::MariaDb;

fn names(shop: &Database, fields: &str) -> String {
    capturing_origins(shop, fields, &[rule("p", NAME, "")])
}

fn rename(name: &str) -> String {
    format!("UPDATE products SET name = '{name}' WHERE id = 1")
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn every_kind_of_change_reaches_the_keys() {
    let mut shop = shop(KIND);
    shop.execute(
        "CREATE TABLE users (mail VARCHAR(50) CHARACTER SET latin1 PRIMARY KEY, name CHAR(9)); \
         INSERT INTO users VALUES ('ann@example.com', 'Ann'), ('rené', 'Rene'); \
         CREATE TABLE reviews (id INT UNSIGNED PRIMARY KEY, product INT, text TEXT, \
         FOREIGN KEY (product) REFERENCES products (id) ON DELETE CASCADE); \
         INSERT INTO reviews VALUES (4000000000, 3, 'fine'), (1, 1, 'sweet'); \
         CREATE TABLE notes (id INT PRIMARY KEY, text TEXT) ENGINE = MyISAM; \
         CREATE VIEW labels AS SELECT id, name FROM products; \
         CREATE VIEW loud_labels AS SELECT id, UPPER(name) AS name FROM products",
    );
    let rules = [
        rule("p", NAME, ""),
        rule("u", "SELECT name FROM users WHERE mail = {id}", ""),
        rule("r", "SELECT text FROM reviews WHERE id = {id:int}", ""),
        rule("n", "SELECT text FROM notes WHERE id = {id:int}", ""),
        rule("l", "SELECT name FROM labels WHERE id = {id:int}", ""),
    ];
    let node = &mut start_node(&capturing_origins(&shop, "", &rules));

    // The log lacks this change, so the old value shows that the key is left alone.
    node.check("GET p:2", "tea");
    shop.execute("SET sql_log_bin = 0; UPDATE products SET name = 'unlogged' WHERE id = 2");
    let savepoint = format!("BEGIN; {}; SAVEPOINT a; {}; ROLLBACK TO a; COMMIT", rename("jam"), rename("undone"));
    check_change(&shop, node, &savepoint, "p:1", "jam");
    check_change(&shop, node, "INSERT INTO products VALUES (4, 'salt', 1)", "p:4", "salt");
    shop.execute("ANALYZE TABLE products; CREATE USER clerk; GRANT SELECT ON products TO clerk; FLUSH LOGS");
    shop.execute("CREATE TABLE other (id INT PRIMARY KEY); INSERT INTO other VALUES (2); TRUNCATE other");
    shop.execute("CREATE DATABASE staging; CREATE TABLE staging.products (id INT); TRUNCATE staging.products");
    shop.execute("ALTER TABLE products ADD INDEX by_cents (cents), COMMENT 'Goods'; DROP TABLE staging.products");
    check_change(&shop, node, &format!("SET binlog_row_image = MINIMAL; {}", rename("oil")), "l:1", "oil");
    node.check("GET p:2", "tea");

    check_change(&shop, node, "UPDATE users SET name = 'Anne' WHERE name = 'Ann'", "u:ANN@example.com", "Anne");
    check_change(&shop, node, "UPDATE users SET name = 'Renato' WHERE name = 'Rene'", "u:RENE", "Renato");
    check_change(&shop, node, "UPDATE reviews SET text = 'good' WHERE product = 3", "r:4000000000", "good");
    check_change(&shop, node, "DELETE FROM products WHERE id = 3", "r:4000000000", "nil");
    check_change(&shop, node, "TRUNCATE reviews", "r:1", "nil");
    check_change(&shop, node, "INSERT INTO notes VALUES (1, 'new')", "n:1", "new");
    check_change(&shop, node, &format!("SET binlog_format = STATEMENT; {}", rename("rice")), "p:1", "rice");
    check_change(&shop, node, "RENAME TABLE labels TO quiet_labels, loud_labels TO labels", "l:1", "RICE");

    // The number of columns stays the same, and so do their types.
    let swap = "ALTER TABLE products MODIFY cents INT FIRST, MODIFY id INT NOT NULL AFTER name";
    check_change(&shop, node, &format!("{swap}; {}", rename("corn")), "p:1", "corn");
    check_change(&shop, node, &rename("rye"), "p:1", "rye");

    let mut session = shop.connect();
    session.execute(&format!("XA START 'a'; {}; XA END 'a'; XA PREPARE 'a'", rename("oats")));
    sync(node);
    node.check("GET p:1", "rye");
    session.execute("XA COMMIT 'a'");
    sync(node);
    node.check("GET p:1", "oats");

    let compress = if KIND.is_mysql() {
        "SET binlog_transaction_compression = ON"
    } else {
        "SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10"
    };
    check_change(&shop, node, &format!("{compress}; {}", rename(&"a".repeat(50))), "p:1", &"a".repeat(50));
    check_change(&shop, node, "TRUNCATE TABLE notes", "n:1", "nil");

    check_invisible_commit(&shop, node);
    check_restart_with_tls(&mut shop, node);
}

/// A server that waits for a replica's acknowledgement has logged the commit, and does not show it yet.
fn check_invisible_commit(shop: &Database, node: &mut Node) {
    let (set_up, switch) = if KIND.is_mysql() {
        ("INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'", "SET GLOBAL rpl_semi_sync_source")
    } else {
        (
            "SET GLOBAL log_bin_compress = OFF, GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC",
            "SET GLOBAL rpl_semi_sync_master",
        )
    };
    shop.execute(set_up);
    check_change(shop, node, &rename("old"), "p:1", "old");
    shop.execute(&format!("{switch}_timeout = 3600000; {switch}_enabled = ON"));
    let mut writer = shop.connect();
    let writing = thread::spawn(move || writer.execute("UPDATE products SET name = 'new' WHERE id = 1"));
    // A sync that begins before the commit is logged succeeds.
    wait_long(WAIT_MAX, "CACHE.SYNC waits for the commit", || {
        let reply = node.text("CACHE.SYNC shop TIMEOUT 300");
        (reply != "OK", reply)
    });
    node.check("GET p:1", "old");
    shop.execute(&format!("{switch}_enabled = OFF"));
    writing.join().unwrap();
    sync(node);
    node.check("GET p:1", "new");
}

fn check_restart_with_tls(shop: &mut Database, node: &mut Node) {
    let files = Authority::new(&shop.folder.0, "ca").issue("server", 30);
    let [certificate, key] = [&files.certificate, &files.key].map(|path| path.display());
    shop.flags += &format!(" --ssl-cert={certificate} --ssl-key={key} --require-secure-transport=ON");
    let gaps = stat(node, "capture_gaps");
    shop.kill();
    shop.run();
    wait_long(WAIT_MAX, "the gap is counted", || (stat(node, "capture_gaps") > gaps, node.text("INFO origins")));
    shop.execute(&rename("fig"));
    sync(node);
    // A gap leaves stale values, and the connections of loads are broken.
    wait_long(WAIT_MAX, "the key is loaded again", || {
        let reply = node.text("GET p:1");
        (reply == "fig", reply)
    });
    check_change(shop, node, &rename("plum"), "p:1", "plum");

    let verified = [("VERIFY_IDENTITY", "localhost", "pear"), ("VERIFY_CA", "other.invalid", "lime")];
    for (mode, host, name) in verified {
        let url = format!("{}?ssl-mode={mode}&tls-sni-servername={host}", shop.url());
        let mut node = start_node(&names(shop, &format!("url = '{url}'\nca-file = 'ca.crt'")));
        check_change(shop, &mut node, &rename(name), "p:1", name);
    }
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn the_check_prints_the_statements_that_are_missing() {
    let shop = shop(KIND);
    shop.execute(&format!(
        "CREATE TABLE reviews (id INT PRIMARY KEY, product INT, \
         FOREIGN KEY (product) REFERENCES products (id) ON DELETE CASCADE); INSERT INTO reviews VALUES (7, 1); \
         CREATE USER cache IDENTIFIED BY '{PASSWORD}'; GRANT SELECT ON shop.* TO cache; SET GLOBAL binlog_format = MIXED"
    ));
    let url = format!("url = '{}'", shop.url().replace("shop@", "cache@"));
    let file = capturing_origins(&shop, &url, &[rule("r", "SELECT product FROM reviews WHERE id = {id:int}", "")]);
    let check = || Launch::new().args(&format!("origins check --origins {file}")).run();
    let output = check();
    assert!(!output.status.success());
    let (monitor, scope) =
        if KIND.is_mysql() { ("REPLICATION CLIENT", "PERSIST") } else { ("BINLOG MONITOR", "GLOBAL") };
    for statement in [
        format!("SET {scope} binlog_format = ROW;"),
        format!("GRANT {monitor} ON *.* TO 'cache'@'%';"),
        "GRANT REPLICATION SLAVE ON *.* TO 'cache'@'%';".to_owned(),
    ] {
        assert!(output.stdout.contains(&statement), "{statement}: {}{}", output.stdout, output.stderr);
        shop.execute(&statement);
    }
    let output = check();
    assert!(output.status.success(), "{}{}", output.stdout, output.stderr);
    // These rights are enough, also to learn of cascades.
    check_change(&shop, &mut start_node(&file), "DELETE FROM products WHERE id = 1", "r:7", "nil");
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn a_lagging_replica_brings_no_old_value_back() {
    let gtids = if KIND.is_mysql() { "--gtid-mode=ON --enforce-gtid-consistency=ON" } else { "" };
    let primary = Database::start_with_log_and(KIND, gtids);
    primary.execute("CREATE TABLE products (id INT PRIMARY KEY, name TEXT); INSERT INTO products VALUES (1, 'honey')");
    let replica = Database::start_with(KIND, &format!("--server-id=2 {gtids}"));
    let port = primary.address.port();
    replica.execute(&if KIND.is_mysql() {
        format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {port}, SOURCE_USER = 'shop', \
             SOURCE_PASSWORD = '{PASSWORD}', SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1; START REPLICA"
        )
    } else {
        format!(
            "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}, MASTER_USER = 'shop', \
             MASTER_PASSWORD = '{PASSWORD}', MASTER_USE_GTID = slave_pos; START REPLICA"
        )
    });
    let mut session = replica.connect();
    wait_long(WAIT_MAX, "the replica has the row", || {
        let rows = session.try_rows("SELECT name FROM products");
        (rows.as_ref().is_ok_and(|rows| !rows.is_empty()), format!("{rows:?}"))
    });
    let fields = format!("capture-url = '{}'\ncapture-password-file = 'password'", primary.url());
    let mut node = start_node(&names(&replica, &fields));
    node.check("GET p:1", "honey");
    replica.execute("STOP REPLICA SQL_THREAD");
    primary.execute(&rename("jam"));
    assert_ne!(node.text("CACHE.SYNC shop TIMEOUT 300"), "OK");
    node.check("GET p:1", "honey");
    replica.execute("START REPLICA SQL_THREAD");
    sync(&mut node);
    node.check("GET p:1", "jam");
}

/// A catalog that is read during the swap lacks the table, and the next one is like the first.
#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn a_swap_of_tables_is_seen_while_the_catalog_is_being_read() {
    let shop = shop(KIND);
    let node = &mut start_node(&names(&shop, ""));
    let mut session = shop.connect();
    for round in 0..40 {
        session.execute("DROP TABLE IF EXISTS old");
        sync(node);
        node.call("GET p:1");
        session.execute("CREATE TABLE new LIKE products");
        session.execute(&format!("INSERT INTO new (id, name) VALUES (1, 'v{round}')"));
        // It sweeps over the moments of that read.
        session.execute(&format!("DO SLEEP({round} / 4000)"));
        session.execute("RENAME TABLE products TO old, new TO products");
        sync(node);
        node.check("GET p:1", &format!("v{round}"));
    }
}
