//! The limits of an origin, as its database sees them. `benches/origin_overload.py` measures the answers in overload.

use crate::origin::sql::{NAME, origins, rule, shop};
use crate::origin::{WAIT_MAX, check_failure, give_up, start, stat, wait_for_reply, wait_for_stat};
use larder_tests::database::{Database, DatabaseKind, DatabaseSession, PASSWORD};
use larder_tests::{FaultProxy, wait_long};
use std::time::{Duration, Instant};

/// The number of queries with `sleep` that the database runs for others.
fn running(product: DatabaseKind, admin: &mut DatabaseSession) -> usize {
    let query = match product {
        DatabaseKind::Postgres => "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'",
        _ => "SELECT 1 FROM information_schema.processlist WHERE state = 'User sleep'",
    };
    admin.rows(query).len()
}

fn url_through(proxy: &FaultProxy, shop: &Database) -> String {
    shop.url().replace(&shop.address.to_string(), &proxy.address().to_string())
}

/// Each load gives up long before the database's own time limit.
fn check_abandoned_queries(shop: &Database, query: &str) {
    let fields = "connections = 2\ncircuit-breaker = 1000";
    let mut node = start(&origins(shop, fields, &[rule("slow", query, "lease-time = '300ms'")]));
    let mut admin = shop.connect();
    let mut peak = 0;
    let mut readers = Vec::new();
    wait_long(WAIT_MAX, "twelve queries are sent", || {
        let mut reader = node.connect();
        reader.send(&format!("GET slow:{}", readers.len()));
        readers.push(reader);
        peak = peak.max(running(shop.product, &mut admin));
        (stat(&mut node, "requests") >= 12 && peak > 0, format!("{peak} at once"))
    });
    assert!(peak <= 2, "{peak} queries at once");
    wait_long(WAIT_MAX / 4, "all queries have ended", || {
        (stat(&mut node, "pending") == 0 && running(shop.product, &mut admin) == 0, node.text("INFO origins"))
    });
}

/// The time limit is a minute.
fn check_departed_readers(shop: &Database, query: &str) {
    let mut node = start(&origins(shop, "", &[rule("slow", query, "")]));
    let mut admin = shop.connect();
    let mut reader = node.connect();
    reader.send("GET slow:0");
    wait_long(WAIT_MAX, "the first query runs", || (running(shop.product, &mut admin) == 1, node.log()));
    give_up(node.address(), &["MGET slow:0 slow:1 slow:2"]);
    wait_long(WAIT_MAX / 4, "only the query with a reader runs", || {
        (stat(&mut node, "pending") == 1 && running(shop.product, &mut admin) == 1, node.text("INFO origins"))
    });
    assert_eq!(stat(&mut node, "requests"), 3);
    node.check("CLIENT KILL TYPE normal", "1");
    wait_long(WAIT_MAX / 4, "no query runs", || (running(shop.product, &mut admin) == 0, node.log()));
}

/// One key of the bulk query keeps its reader at first.
fn check_departed_readers_of_bulk(shop: &Database) {
    let bulk = "bulk = 'SELECT id, name FROM products, pg_sleep(3600) WHERE id IN ({id})'";
    let rules = [rule("p", NAME, bulk), rule("slow", "SELECT 1 FROM pg_sleep(3600)", "")];
    let mut node = start(&origins(shop, "", &rules));
    let mut admin = shop.connect();
    let mut first = node.connect();
    let id = first.int("CLIENT ID");
    first.send("MGET p:1 p:2");
    wait_long(WAIT_MAX, "the bulk query runs", || (running(shop.product, &mut admin) == 1, node.log()));
    let mut second = node.connect();
    second.send("GET p:2");
    wait_for_reply(&mut node, "CACHE.STATS p:", r#"*"waits", 3,*"#);
    node.check(&format!("CLIENT KILL ID {id}"), "1");
    // This shows that the time for a cancellation has passed.
    give_up(node.address(), &["GET slow:1"]);
    wait_for_stat(&mut node, "abandoned", 1);
    assert_eq!(stat(&mut node, "pending"), 2);
    drop(second);
    wait_long(WAIT_MAX / 4, "no query runs", || (running(shop.product, &mut admin) == 0, node.log()));
}

/// Each edit of an origin's settings, name or URL replaces its pool, while the queries of the old one go on.
fn check_reloads(shop: &Database, query: &str) {
    let rules = [rule("slow", query, "")];
    let file = |retries: usize| {
        let url = if retries == 3 { format!("url = '{}?connect_timeout=9'", shop.url()) } else { String::new() };
        let path = origins(shop, &format!("connections = 2\ntimeout = '1m'\nretries = {retries}\n{url}"), &rules);
        if retries >= 2 {
            let text = std::fs::read_to_string(&path).unwrap();
            shop.folder.write("origins.toml", &text.replace("origin.shop", "origin.new").replace("'shop'", "'new'"));
        }
        path
    };
    let mut node = start(&file(0));
    let mut admin = shop.connect();
    let mut readers = Vec::new();
    for retries in 1..=3 {
        node.check(&format!("CONFIG SET origins {}", file(retries)), "OK");
        wait_long(WAIT_MAX, "the origin is new", || (stat(&mut node, "requests") == 0, node.log()));
        for _ in 0..2 {
            let mut reader = node.connect();
            reader.send(&format!("GET slow:{}", readers.len()));
            readers.push(reader);
        }
        wait_long(WAIT_MAX, "both loads are admitted", || {
            (stat(&mut node, "requests") == 2, node.text("INFO origins"))
        });
    }
    wait_long(WAIT_MAX, "all queries have ended", || {
        let count = running(shop.product, &mut admin);
        assert!(count <= 2, "{count} queries at once");
        (stat(&mut node, "pending") == 0, node.log())
    });
    for mut reader in readers {
        reader.expect(r#""1""#);
    }
}

/// The database's own limit is a minute.
fn check_shutdown(shop: &Database, query: &str) {
    let mut node = start(&origins(shop, "", &[rule("slow", query, "")]));
    let mut admin = shop.connect();
    let mut reader = node.connect();
    reader.send("MGET slow:1 slow:2");
    wait_long(WAIT_MAX, "both queries run", || (running(shop.product, &mut admin) == 2, node.log()));
    node.terminate();
    assert!(node.wait_for_exit().success());
    wait_long(WAIT_MAX / 4, "both queries have ended", || (running(shop.product, &mut admin) == 0, node.log()));
}

/// Most loads are still queued when the limit falls.
fn check_lowered_limit(shop: &Database) {
    let rules = [rule("slow", "SELECT 1 FROM pg_sleep(0.3)", "")];
    let file = |connections: usize| origins(shop, &format!("connections = {connections}"), &rules);
    let mut node = start(&file(3));
    let mut admin = shop.connect();
    // No later query has to wait for a login.
    node.check("MGET slow:a slow:b slow:c", r#"["1", "1", "1"]"#);
    let mut reader = node.connect();
    reader.send(&format!("MGET {}", Vec::from_iter((0..15).map(|id| format!("slow:{id}"))).join(" ")));
    wait_long(WAIT_MAX, "the loads have begun", || (stat(&mut node, "requests") >= 6, node.text("INFO origins")));
    node.check(&format!("CONFIG SET origins {}", file(1)), "OK");
    wait_long(WAIT_MAX, "the origin is new", || (stat(&mut node, "requests") == 0, node.log()));
    let now = admin.rows("SELECT clock_timestamp()::text")[0][0].clone().unwrap();
    // A query that had its place just before may begin a moment later.
    let later = format!(
        "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query_start > '{now}'::timestamptz + '0.5s'"
    );
    wait_long(WAIT_MAX, "all keys are loaded", || {
        let count = admin.rows(&later).len();
        assert!(count <= 1, "{count} queries at once");
        (node.text("DBSIZE") == "18", node.log())
    });
}

/// A reader fills the queue. The table `gates` says which queries may end.
fn check_postponed_preloading(shop: &Database) {
    shop.execute("CREATE TABLE gates (name TEXT)");
    shop.execute(
        "CREATE FUNCTION pass(gate TEXT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
         WHILE NOT EXISTS (SELECT FROM gates WHERE name = gate) LOOP PERFORM pg_sleep(0.02); END LOOP; RETURN 1; END $$",
    );
    let warm_query = "warm-query = \"SELECT id FROM products WHERE pass('list') = 1\"";
    let rules = [rule("p", "SELECT name FROM products WHERE id = {id:int} AND pass('row') = 1", warm_query)];
    let mut node = start(&origins(shop, "queue = 1", &rules));
    let mut reader = node.connect();
    reader.send("GET p:3");
    wait_for_stat(&mut node, "pending", 1);
    shop.execute("INSERT INTO gates VALUES ('list')");
    wait_long(WAIT_MAX, "preloading is refused", || (stat(&mut node, "errors_busy") >= 2, node.log()));
    assert_eq!(stat(&mut node, "warm_done"), 0);
    shop.execute("INSERT INTO gates VALUES ('row')");
    wait_for_stat(&mut node, "warm_done", 3);
    wait_for_reply(&mut node, "EXISTS p:1 p:2 p:3", "3");
}

/// The first loads time out, since the gate is closed. The rule may change before they are repeated.
fn check_interrupted_preloading(shop: &Database, is_reloaded: bool) {
    shop.execute("DELETE FROM gates");
    let query = "SELECT name FROM products WHERE id = {id:int} AND pass('row') = 1";
    let file = |ttl: &str| {
        let fields = format!("warm-query = 'SELECT id FROM products'\nttl = '{ttl}'");
        origins(shop, "timeout = '1s'\nconnections = 2", &[rule("p", query, &fields)])
    };
    let mut node = start(&file("1h"));
    wait_long(WAIT_MAX, "a load has failed", || (stat(&mut node, "errors_timeout") > 0, node.log()));
    if is_reloaded {
        node.check(&format!("CONFIG SET origins {}", file("2h")), "OK");
    }
    shop.execute("INSERT INTO gates VALUES ('row')");
    wait_for_reply(&mut node, "EXISTS p:1 p:2 p:3", "3");
}

fn check_query_that_catches_its_cancel(shop: &Database) {
    shop.execute(
        "CREATE TABLE released (at INT); CREATE FUNCTION stubborn() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
         WHILE NOT EXISTS (SELECT FROM released) LOOP
           BEGIN PERFORM pg_sleep(5); EXCEPTION WHEN query_canceled THEN NULL; END;
         END LOOP; RETURN 1; END $$",
    );
    let fields = "connections = 1\ntimeout = '300ms'\ncircuit-breaker = 1000";
    let mut node = start(&origins(shop, fields, &[rule("slow", "SELECT stubborn()", "")]));
    let mut admin = shop.connect();
    let mut key = 0;
    wait_long(WAIT_MAX, "the server has been asked twice about the query", || {
        key += 1;
        node.call(&format!("GET slow:{key}"));
        assert!(running(shop.product, &mut admin) <= 1);
        let log = std::fs::read_to_string(shop.log()).unwrap();
        (log.matches("pid <> pg_backend_pid()").count() >= 2, node.log())
    });
    shop.execute("INSERT INTO released VALUES (1)");
    wait_for_reply(&mut node, "GET slow:last", r#""1""#);
}

fn check_procedure_that_outlasts_its_cancel(shop: &Database) {
    shop.execute(
        "CREATE TABLE released (at INT);
         CREATE PROCEDURE stubborn() BEGIN WHILE NOT EXISTS (SELECT 1 FROM released) DO DO SLEEP(0.3); END WHILE; SELECT 1; END",
    );
    shop.execute(&format!("CREATE USER clerk IDENTIFIED BY '{PASSWORD}'; GRANT SELECT, EXECUTE ON shop.* TO clerk"));
    let url = format!("mysql://clerk@{}/shop", shop.address);
    let fields = format!("url = '{url}'\nconnections = 1\ntimeout = '300ms'\ncircuit-breaker = 1000");
    let mut node = start(&origins(shop, &fields, &[rule("slow", "CALL stubborn()", "")]));
    let mut admin = shop.connect();
    let mut key = 0;
    let since = Instant::now();
    wait_long(WAIT_MAX, "the node would have given the query up twice", || {
        key += 1;
        node.call(&format!("GET slow:{key}"));
        let count = running(shop.product, &mut admin);
        assert!(count <= 1);
        (count == 1 && since.elapsed() > Duration::from_secs(3), node.log())
    });
    shop.execute("INSERT INTO released VALUES (1)");
    wait_for_reply(&mut node, "GET slow:last", r#""1""#);
}

/// The proxy passes nothing on its open connections, and serves new ones.
fn check_silent_failover(shop: &Database, sleep: &str) {
    let old = FaultProxy::to(shop.address);
    let front = FaultProxy::to(old.address());
    let fields = format!("url = '{}'\ntimeout = '2s'\nconnections = 4", url_through(&front, shop));
    let rules = [rule("p", NAME, ""), rule("w", &format!("SELECT 1 FROM products WHERE id = 1 AND {sleep}"), "")];
    let mut node = start(&origins(shop, &fields, &rules));
    wait_for_reply(&mut node, "MGET w:1 w:2 w:3", r#"["1", "1", "1"]"#);
    assert!(front.open_connections() > 1);
    front.set_target(shop.address);
    old.stall();
    check_failure(&mut node, "p:1", "timeout");
    node.check("GET p:2", "tea");
}

/// `latin` has a column that cannot hold all characters.
fn check_unfit_keys_and_long_rows(shop: &Database, url: &str, long: &str) {
    let proxy = FaultProxy::to(shop.address);
    let url = url.replace(&shop.address.to_string(), &proxy.address().to_string());
    let rules = [
        rule("n", "SELECT id FROM latin WHERE name = {id}", "bulk = 'SELECT name, id FROM latin WHERE name IN ({id})'"),
        rule("rows", "SELECT id FROM latin", ""),
        rule(
            "long",
            &format!("SELECT {long}"),
            &format!("bulk = '''SELECT id, {} FROM latin WHERE id IN ({{id}})'''", long.replace("{id:int}", "id")),
        ),
    ];
    let mut node = start(&origins(shop, &format!("url = '{url}'\nconnections = 1"), &rules));
    for round in 0..5 {
        node.check(&format!("GET n:日本{round}"), "nil");
        node.check(&format!("MGET n:😀{round} n:zoë"), r#"[nil, "1"]"#);
    }
    assert_eq!(proxy.connections(), 1);
    check_failure(&mut node, "rows:1", "type");
    let peak = node.info_number("used_memory_peak");
    let received = proxy.passed();
    node.check_matches("MGET long:2 long:1", "ORIGIN too_large: *");
    wait_for_reply(&mut node, "EXISTS long:1", "1");
    assert!(proxy.passed() - received < 40 << 20, "the node has received the row");
    assert!(node.info_number("used_memory_peak") < peak + (16 << 20));
}

const LATIN_ROWS: &str = "INSERT INTO latin VALUES (1, 'zoë'), (2, 'ann')";
/// A row of 64 MiB for key 2.
const LONG: &str = "concat('v', repeat('x', CASE WHEN {id:int} = 2 THEN 67108864 ELSE 0 END))";

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres() {
    let shop = shop(DatabaseKind::Postgres);
    check_abandoned_queries(&shop, "SELECT 1 FROM pg_sleep(3600)");
    check_departed_readers(&shop, "SELECT 1 FROM pg_sleep(3600)");
    check_departed_readers_of_bulk(&shop);
    check_reloads(&shop, "SELECT 1 FROM pg_sleep(1)");
    check_lowered_limit(&shop);
    check_postponed_preloading(&shop);
    check_interrupted_preloading(&shop, false);
    check_interrupted_preloading(&shop, true);
    check_shutdown(&shop, "SELECT 1 FROM pg_sleep(3600)");
    check_query_that_catches_its_cancel(&shop);
    check_silent_failover(&shop, "pg_sleep(0.2) IS NOT NULL");
    shop.execute("CREATE DATABASE west ENCODING 'LATIN1' TEMPLATE template0");
    let (url, mut west) = shop.connect_to("west");
    west.execute(&format!("CREATE TABLE latin (id INT PRIMARY KEY, name TEXT); {LATIN_ROWS}"));
    check_unfit_keys_and_long_rows(&shop, &url, LONG);
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb() {
    let shop = shop(DatabaseKind::MariaDb);
    shop.execute("CREATE PROCEDURE slow(n INT) SELECT SLEEP(3600)");
    check_abandoned_queries(&shop, "CALL slow({id:int})");
    check_departed_readers(&shop, "CALL slow({id:int})");
    check_reloads(&shop, "SELECT SLEEP(1) + 1");
    check_shutdown(&shop, "CALL slow({id:int})");
    check_procedure_that_outlasts_its_cancel(&shop);
    shop.execute(
        "CREATE PROCEDURE meddle() BEGIN SET time_zone = '+09:00', @left = 'left'; SET SESSION TRANSACTION READ WRITE; SELECT 'done'; END",
    );
    let rules =
        [rule("m", "CALL meddle()", ""), rule("s", "SELECT concat_ws(' ', @left, @@time_zone, @@read_only_name)", "")];
    let version = shop.connect().rows("SHOW VARIABLES LIKE 'transaction_read_only'");
    let name = if version.is_empty() { "tx_read_only" } else { "transaction_read_only" };
    let mut node = start(&origins(&shop, "connections = 1", &rules.map(|it| it.replace("read_only_name", name))));
    node.check("GET m:1", "done");
    let settings = node.text("GET s:1");
    assert!(["+00:00 1", "+00:00 ON"].contains(&settings.as_str()), "{settings}");
    let count = rule("c", "SELECT concat('n', @count := coalesce(@count, 0) + 1)", "");
    start(&origins(&shop, "connections = 1", &[count])).check_all(&["GET c:1", "GET c:2"], "n1");
    check_silent_failover(&shop, "SLEEP(0.2) = 0");
    shop.execute("SET GLOBAL max_allowed_packet = 134217728");
    shop.execute(&format!(
        "CREATE TABLE latin (id INT PRIMARY KEY, name VARCHAR(9) CHARACTER SET latin1); {LATIN_ROWS}"
    ));
    check_unfit_keys_and_long_rows(&shop, &shop.url(), LONG);
}
