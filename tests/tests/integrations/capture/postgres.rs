//! What is special about the log of PostgreSQL: visibility, standbys, silent changes, the publication and the slot.

use super::{capturing_origins, shop, start_node, sync};
use crate::origin::sql::{NAME, rule};
use crate::origin::{WAIT_MAX, stat, wait_for_reply};
use larder_testing::certificates::Authority;
use larder_tests::database::{Database, DatabaseKind, PASSWORD, PgBouncer, PoolMode};
use larder_tests::{Launch, Node, wait_long};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::process::Command;
use std::thread;

fn names(shop: &Database, fields: &str) -> String {
    capturing_origins(shop, fields, &[rule("p", NAME, "")])
}

#[track_caller]
pub fn wait_for_value(database: &Database, query: &str, expected: &str) {
    let mut session = database.connect();
    wait_long(WAIT_MAX, query, || {
        let value = session.value(query);
        (value == expected, value)
    });
}

/// Waits until the node has received all that the server has flushed.
fn wait_until_received(shop: &Database) {
    let end = shop.connect().value("SELECT pg_current_wal_flush_lsn()");
    let query = format!("SELECT count(*) FROM pg_replication_slots WHERE confirmed_flush_lsn >= '{end}'");
    wait_for_value(shop, &query, "1");
}

/// Checks that a change reaches a cached key.
#[track_caller]
fn check_renaming(shop: &Database, node: &mut Node, name: &str) {
    node.text("GET p:1");
    shop.execute(&format!("UPDATE products SET name = '{name}' WHERE id = 1"));
    sync(node);
    node.check("GET p:1", name);
}

/// Checks that `larder origins check` fails, and prints all these texts.
#[track_caller]
fn check_faults(origins: &str, texts: &[&str]) {
    let output = Launch::new().args(&format!("origins check {origins}")).run();
    assert!(!output.status.success() && texts.iter().all(|text| output.stdout.contains(*text)), "{output:?}");
}

#[test]
#[cfg_attr(
    any(missing = "postgres", missing = "initdb", missing = "pgbouncer"),
    ignore = "needs postgres and pgbouncer"
)]
fn a_commit_that_queries_cannot_see_yet_is_held_back() {
    let mut shop = shop(DatabaseKind::Postgres);
    shop.flags += " -c synchronous_standby_names=absent -c synchronous_commit=local";
    shop.kill();
    shop.run();
    // The process that answers this also tells the others that there is a standby to wait for.
    shop.execute("CHECKPOINT");
    let pooler = PgBouncer::start(&shop, PoolMode::Transaction);
    let urls = format!("url = '{}'\ncapture-url = '{}'\ncapture-password-file = 'password'", pooler.url(), shop.url());
    let mut node = start_node(&names(&shop, &urls));
    node.check("GET p:1", "honey");

    let login = shop.login();
    let writer = thread::spawn(move || {
        let update = "SET synchronous_commit = on; UPDATE products SET name = 'jam' WHERE id = 1";
        login.try_connect().unwrap().execute(update);
    });
    wait_for_value(&shop, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'", "1");
    wait_until_received(&shop);
    assert_ne!(node.text("CACHE.SYNC shop TIMEOUT 200"), "OK");
    node.text("DEL p:1");
    node.check("GET p:1", "honey");

    shop.execute("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    writer.join().unwrap();
    sync(&mut node);
    node.check("GET p:1", "jam");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn loads_from_a_lagging_standby_bring_no_old_value_back() {
    let mut shop = shop(DatabaseKind::Postgres);
    let mut standby = Database::start_with_log(DatabaseKind::Postgres);
    let urls = format!("url = '{}'\ncapture-url = '{}'\ncapture-password-file = 'password'", standby.url(), shop.url());
    standby.execute("CREATE TABLE products (id INT, name TEXT)");
    check_faults(&names(&shop, &urls), &["another cluster"]);

    standby.kill();
    shop.kill();
    let data = standby.folder.0.join("data");
    fs::remove_dir_all(&data).unwrap();
    assert!(Command::new("cp").arg("-a").arg(shop.folder.0.join("data")).arg(&data).status().unwrap().success());
    standby.folder.write("data/standby.signal", "");
    let primary = format!("host=127.0.0.1 port={} user=shop password={PASSWORD}", shop.address.port());
    standby.folder.write("data/postgresql.auto.conf", &format!("primary_conninfo = '{primary}'\n"));
    shop.run();
    standby.run();
    let mut node = start_node(&names(&shop, &urls));
    check_renaming(&shop, &mut node, "jam");

    // In the log, the second one has no rows.
    for (change, old, new) in [
        ("UPDATE products SET name = 'salt' WHERE id = 1", "jam", "salt"),
        ("ALTER TABLE products ALTER name TYPE TEXT USING upper(name)", "salt", "SALT"),
    ] {
        standby.execute("SELECT pg_wal_replay_pause()");
        // Until then, it may still replay one more record.
        wait_for_value(&standby, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'RecoveryPause'", "1");
        shop.execute(change);
        wait_until_received(&shop);
        assert_ne!(node.text("CACHE.SYNC shop TIMEOUT 200"), "OK");
        node.text("DEL p:1");
        node.check("GET p:1", old);
        standby.execute("SELECT pg_wal_replay_resume()");
        wait_for_reply(&mut node, "GET p:1", new);
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn changes_without_rows_reach_the_keys() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(
        "CREATE TYPE mood AS ENUM ('calm'); CREATE VIEW prices AS SELECT id, cents FROM products;
         CREATE TABLE orders (id INT PRIMARY KEY, mood mood) PARTITION BY RANGE (id);
         CREATE TABLE early PARTITION OF orders FOR VALUES FROM (0) TO (10); INSERT INTO orders VALUES (1, 'calm')",
    );
    let rules = [
        rule("p", NAME, ""),
        rule("v", "SELECT cents FROM prices WHERE id = {id:int}", ""),
        rule("o", "SELECT mood FROM orders WHERE id = {id:int}", ""),
    ];
    let mut node = start_node(&capturing_origins(&shop, "", &rules));
    for (change, key, old, new) in [
        ("ALTER TABLE products ALTER name TYPE VARCHAR(50) USING upper(name)", "p:1", "honey", "HONEY"),
        ("CREATE OR REPLACE VIEW prices AS SELECT id, cents * 2 AS cents FROM products", "v:2", r#""250""#, r#""500""#),
        ("ALTER TYPE mood RENAME VALUE 'calm' TO 'glad'", "o:1", "calm", "glad"),
        ("ALTER TABLE orders DETACH PARTITION early", "o:1", "glad", "nil"),
        ("ALTER TABLE orders ATTACH PARTITION early FOR VALUES FROM (0) TO (10)", "o:1", "nil", "glad"),
        ("TRUNCATE early", "o:1", "glad", "nil"),
        ("CREATE TABLE late PARTITION OF orders DEFAULT; INSERT INTO late VALUES (11, 'glad')", "o:11", "nil", "glad"),
        ("UPDATE orders SET id = 2 WHERE id = 11", "o:2", "nil", "glad"),
        ("TRUNCATE products", "p:1", "HONEY", "nil"),
    ] {
        wait_for_reply(&mut node, &format!("GET {key}"), old);
        shop.execute(change);
        wait_for_reply(&mut node, &format!("GET {key}"), new);
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn long_values_that_the_log_leaves_out_do_no_harm() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(
        "ALTER TABLE products ADD note TEXT, ALTER note SET STORAGE EXTERNAL;
         UPDATE products SET note = repeat('a', 100000)",
    );
    let query = "SELECT name || right(note, 1) FROM products WHERE id = {id:int}";
    let mut node = start_node(&capturing_origins(&shop, "", &[rule("n", query, "")]));
    for (change, expected) in [
        ("SELECT 1", "honeya"),
        ("UPDATE products SET name = 'jam'", "jama"),
        ("UPDATE products SET note = note || 'b'", "jamb"),
        ("ALTER TABLE products REPLICA IDENTITY FULL", "jamb"),
        ("UPDATE products SET name = 'tea'", "teab"),
        ("UPDATE products SET note = note || 'c'", "teac"),
    ] {
        shop.execute(change);
        sync(&mut node);
        node.check("GET n:1", expected);
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn capture_begins_again_after_breaks_and_leaves_no_slot() {
    let shop = shop(DatabaseKind::Postgres);
    let mut node = start_node(&names(&shop, ""));
    let rename = "UPDATE products SET name = 'salt' WHERE id = 1";
    for interruption in [
        format!("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots; {rename}"),
        format!("ALTER PUBLICATION larder DROP TABLE products; {rename}; ALTER PUBLICATION larder ADD TABLE products"),
        "DROP TABLE products; CREATE TABLE products (id INT PRIMARY KEY, name TEXT);
         INSERT INTO products VALUES (1, 'salt')"
            .to_owned(),
    ] {
        check_renaming(&shop, &mut node, "jam");
        shop.execute(&interruption);
        wait_for_reply(&mut node, "GET p:1", "salt");
    }
    // The others concern only one table.
    assert_eq!(stat(&mut node, "capture_gaps"), 1);
    check_renaming(&shop, &mut node, "jam");
    wait_for_value(&shop, "SELECT count(*) FROM pg_replication_slots", "1");
    node.signal("KILL");
    wait_for_value(&shop, "SELECT count(*) FROM pg_replication_slots", "0");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn what_is_missing_is_named_and_the_application_is_not_harmed() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(&format!(
        "CREATE ROLE cache LOGIN PASSWORD '{PASSWORD}'; CREATE TABLE notes (id INT, body TEXT);
         INSERT INTO notes VALUES (1, 'old'); GRANT SELECT ON products, notes TO cache"
    ));
    let rules = [rule("p", NAME, ""), rule("n", "SELECT body FROM notes WHERE id = {id:int}", "")];
    let fields = format!("url = '{}'\ncreate-publication = false", shop.url().replace("shop@", "cache@"));
    let statements = [
        "ALTER ROLE cache REPLICATION;",
        "CREATE PUBLICATION larder",
        "ALTER PUBLICATION larder ADD TABLE ONLY public.products;",
        "ALTER TABLE public.notes REPLICA IDENTITY FULL; ALTER PUBLICATION larder ADD TABLE ONLY public.notes;",
    ];
    check_faults(&capturing_origins(&shop, &fields, &rules), &statements);
    assert_eq!(shop.connect().value("SELECT count(*) FROM pg_publication"), "0");

    let origins = capturing_origins(&shop, "", &rules);
    let mut node = crate::origin::start(&origins);
    wait_for_value(&shop, "SELECT coalesce(string_agg(tablename, ','), '') FROM pg_publication_tables", "products");
    node.check("GET n:1", "old");
    shop.execute("UPDATE notes SET body = 'new'");
    wait_for_reply(&mut node, "GET n:1", "new");
    crate::origin::wait_for_stat(&mut node, "capture_unfollowed", 1);

    shop.execute("ALTER TABLE notes REPLICA IDENTITY FULL");
    sync(&mut node);
    shop.execute("ALTER SYSTEM SET synchronous_standby_names = '*'");
    shop.execute("SELECT pg_reload_conf()");
    wait_for_value(&shop, "SELECT count(*) FROM pg_stat_replication", "0");
    check_faults(&origins, &["would count as a synchronous standby"]);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn loads_connect_anew_after_a_gap() {
    let shop = shop(DatabaseKind::Postgres);
    let rules = [rule("pid", "SELECT pg_backend_pid() FROM products WHERE id = {id:int}", "tables = []")];
    let mut node = start_node(&capturing_origins(&shop, "", &rules));
    let before = node.text("GET pid:1");
    let gaps = stat(&mut node, "capture_gaps");
    shop.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_replication");
    wait_long(WAIT_MAX, "a gap begins", || (stat(&mut node, "capture_gaps") > gaps, node.text("INFO origins")));
    sync(&mut node);
    assert_ne!(node.text("GET pid:2"), before);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn the_stream_logs_in_as_loads_do() {
    let mut shop = shop(DatabaseKind::Postgres);
    let folder = shop.folder.0.clone();
    let files = Authority::new(&folder, "right").issue("server", 30);
    fs::set_permissions(&files.key, fs::Permissions::from_mode(0o600)).unwrap();
    chown(&files.key, Some(fs::metadata(&folder).unwrap().uid()), None).unwrap();
    let roles = [("md5", "md5"), ("scram", "scram-sha-256"), ("clear", "md5"), ("socket", "md5")];
    for (role, hash) in roles {
        shop.execute(&format!(
            "SET password_encryption = '{hash}'; CREATE USER {role} SUPERUSER PASSWORD '{PASSWORD}'"
        ));
    }
    let hosts = "hostssl all scram 127.0.0.1/32 scram-sha-256\nhostssl all clear 127.0.0.1/32 password\n\
                 host all md5,shop 127.0.0.1/32 md5\nlocal all socket trust\n";
    shop.folder.write("data/pg_hba.conf", hosts);
    shop.flags += " -c ssl=on -c ssl_cert_file=../server.crt -c ssl_key_file=../server.key";
    shop.flags += &format!(" -c unix_socket_directories={}", folder.display());
    shop.kill();
    shop.run();
    for (role, options) in [
        ("md5", "sslmode=disable".to_owned()),
        ("scram", format!("sslmode=verify-full&sslrootcert={}/right.crt", folder.display())),
        ("clear", "sslmode=allow".to_owned()),
        ("socket", format!("host={}", folder.display())),
    ] {
        let url = shop.url().replace("shop@", &format!("{role}@"));
        let mut node = start_node(&names(&shop, &format!("url = '{url}?{options}'")));
        check_renaming(&shop, &mut node, role);
    }
}
