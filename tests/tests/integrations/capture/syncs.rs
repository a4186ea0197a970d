//! `CACHE.SYNC` vouches for no old value, and the log is followed through what a database may do to it.

use super::postgres::wait_for_value;
use super::{capturing_origins, check_change, shop, start_node, sync, wait_until_capturing};
use crate::origin::sql::{NAME, rule};
use crate::origin::{WAIT_MAX, stat, wait_for_reply};
use larder_client::resp::Reply;
use larder_tests::database::{Database, DatabaseKind};
use larder_tests::{render, wait_long};

const LABELLED: &str =
    "SELECT label FROM products JOIN labels ON labels.id = 1 + 0 * cents WHERE products.id = {id:int}";

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_table_is_followed_whatever_its_schema_was_called() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(
        "CREATE SCHEMA staging; CREATE TABLE staging.products (LIKE products INCLUDING ALL);
         CREATE PUBLICATION larder FOR TABLE products, staging.products",
    );
    let node = &mut start_node(&capturing_origins(&shop, "", &[rule("p", NAME, "")]));
    let swap =
        "ALTER SCHEMA public RENAME TO x; ALTER SCHEMA staging RENAME TO public; ALTER SCHEMA x RENAME TO staging";
    check_change(&shop, node, &format!("INSERT INTO staging.products VALUES (1, 'staged'); {swap}"), "p:1", "staged");
    check_change(&shop, node, "UPDATE products SET name = 'later'", "p:1", "later");
    shop.execute("DROP SCHEMA staging CASCADE");
    sync(node);
    let renamed =
        "ALTER SCHEMA public RENAME TO x; UPDATE x.products SET name = 'away'; ALTER SCHEMA x RENAME TO public";
    check_change(&shop, node, renamed, "p:1", "away");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn no_sync_vouches_for_a_value_that_was_not_reloaded_or_for_a_late_fill() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(
        "CREATE TABLE labels (id INT PRIMARY KEY, label TEXT); INSERT INTO labels VALUES (1, 'old'), (250, 'old')",
    );
    let waiting = NAME.replace("name FROM", "name || pg_advisory_xact_lock_shared(1)::text FROM");
    let rules = [
        rule("r", &waiting, "tables = []\non-change = 'refresh'\nstale-while-revalidate = '1h'"),
        rule("whole", LABELLED, ""),
        rule("joined", "SELECT label FROM products JOIN labels ON labels.id = cents WHERE products.id = {id:int}", ""),
    ];
    let mut node = start_node(&capturing_origins(
        &shop,
        "timeout = '1s'\nconnections = 2\nretries = 0\ncircuit-breaker = 1000",
        &rules,
    ));
    wait_for_reply(&mut node, "MGET r:1 r:2 r:3", r#"["honey", "tea", "it's"]"#);
    let mut holder = shop.connect();
    holder.execute("SELECT pg_advisory_lock(1); UPDATE products SET name = 'new'");
    sync(&mut node);
    holder.execute("SELECT pg_advisory_unlock(1)");
    for key in ["r:1", "r:2", "r:3"] {
        let reply = node.text(&format!("GET {key}"));
        assert!(reply == "new" || reply.starts_with("ORIGIN"), "{key} is {reply}");
        wait_for_reply(&mut node, &format!("GET {key}"), "new");
    }

    for (key, change, reply) in [
        ("whole:2", "UPDATE labels SET label = 'a'", "NOLEASE *"),
        ("joined:2", "UPDATE labels SET label = 'b'", "NOLEASE *"),
        ("joined:2", "UPDATE products SET name = 'other' WHERE id = 1", "OK"),
    ] {
        let Reply::Array(fields) = node.call(&format!("CACHE.GET {key} LEASE 600000")) else { panic!("it is a map") };
        let token = render(fields.iter().skip_while(|field| render(field) != "token").nth(1).unwrap());
        shop.execute(change);
        sync(&mut node);
        node.check_matches(&format!("CACHE.FILL {key} {token} mine EX 3600"), reply);
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_row_that_is_not_utf8_does_not_stop_a_lasting_slot() {
    let shop = Database::start_with_log_and(DatabaseKind::Postgres, "-c max_slot_wal_keep_size=1GB");
    // WIN1252 has no character for that byte, so only a gap gets past it.
    for (database, encoding, byte, gaps) in [("raw", "SQL_ASCII", "e9", 0), ("west", "WIN1252", "81", 1)] {
        shop.execute(&format!("CREATE DATABASE {database} ENCODING '{encoding}' TEMPLATE template0"));
        let (url, mut session) = shop.connect_to(database);
        session.execute(
            "CREATE TABLE products (id INT PRIMARY KEY, name TEXT, note TEXT); INSERT INTO products VALUES (1, 'old')",
        );
        let fields = format!("url = '{url}'\ncapture-slot = '{database}'");
        let mut node = start_node(&capturing_origins(&shop, &fields, &[rule("p", NAME, "")]));
        node.check("GET p:1", "old");
        session.execute(&format!(r"UPDATE products SET name = 'new', note = E'caf\x{byte}'"));
        sync(&mut node);
        node.check("GET p:1", "new");
        assert_eq!(stat(&mut node, "capture_gaps"), gaps);
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn old_values_outlast_their_ttl_in_an_outage() {
    let mut shop = shop(DatabaseKind::Postgres);
    let rules = [rule("p", NAME, "ttl = '3s'"), rule("clock", NAME, "ttl = '7s'")];
    let mut node = start_node(&capturing_origins(&shop, "capture-lag-max = '1s'", &rules));
    wait_long(WAIT_MAX, "both keys are cached", || {
        sync(&mut node);
        node.text("MGET p:1 clock:1");
        (node.text("PTTL p:1").parse::<i64>().unwrap() > 2000, String::new())
    });
    shop.kill();
    wait_for_reply(&mut node, "EXISTS clock:1", "0");
    node.check_all(&["GET p:1", "GET clock:1"], "honey");
    shop.run();
    shop.execute("UPDATE products SET name = 'new'");
    sync(&mut node);
    wait_for_reply(&mut node, "GET p:2", "new");
    node.check("GET p:1", "new");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn an_open_transaction_does_not_make_the_slot_fill_the_disk() {
    let shop = Database::start_with_log_and(DatabaseKind::Postgres, "-c max_wal_size=32MB -c min_wal_size=32MB");
    shop.execute("CREATE TABLE products (id INT PRIMARY KEY, name TEXT); CREATE TABLE other (id INT)");
    let mut node = start_node(&capturing_origins(&shop, "", &[rule("p", NAME, "")]));
    let mut idle = shop.connect();
    idle.execute("BEGIN; INSERT INTO other VALUES (1)");
    let mut writer = shop.connect();
    let mut retained_max = 0;
    // The slot that is being created afterwards holds the log as well.
    for _ in 0..2 {
        let slot = "SELECT coalesce(min(slot_name)::text, '') FROM pg_replication_slots";
        wait_for_value(&shop, "SELECT count(*) FROM pg_replication_slots", "1");
        let first = writer.value(slot);
        let mut segments = 0;
        wait_long(WAIT_MAX, "the slot is given up", || {
            let retained = stat(&mut node, "capture_retained_bytes");
            retained_max = retained_max.max(retained);
            // Each step waits until the node has seen the earlier ones.
            if segments < 12 && retained + (32 << 20) >= segments * (16 << 20) {
                writer.execute("INSERT INTO other VALUES (2); SELECT pg_switch_wal()");
                segments += 1;
            }
            (writer.value(slot) != first, format!("{retained} bytes"))
        });
    }
    assert!(retained_max > 0 && node.log().contains("an open transaction makes the slot hold"), "{}", node.log());
    idle.execute("COMMIT");
    wait_until_capturing(&mut node);
    check_change(&shop, &mut node, "INSERT INTO products VALUES (1, 'new')", "p:1", "new");
}
