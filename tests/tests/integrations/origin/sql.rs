//! SQL origins. The same checks run on each database, which is started once for all of them.

use crate::origin::{check_failure, send_all, start, stat, wait_for_reply, wait_for_stat};
use larder_tests::database::{Database, DatabaseKind, PASSWORD};
use larder_tests::{FaultProxy, Node, wait_until};

pub const NAME: &str = "SELECT name FROM products WHERE id = {id:int}";
const ROW: &str = "SELECT name, cents FROM products WHERE id = {id:int}";

pub fn shop(product: DatabaseKind) -> Database {
    let shop = Database::start(product);
    shop.execute("CREATE TABLE products (id INT PRIMARY KEY, name VARCHAR(50), cents INT)");
    shop.execute("INSERT INTO products VALUES (1, 'honey', 499), (2, 'tea', 250), (3, 'it''s', NULL)");
    shop
}

/// A rule for the keys `prefix:{id}`.
pub fn rule(prefix: &str, query: &str, fields: &str) -> String {
    let ttl = if fields.contains("ttl") { "" } else { "ttl = '1h'\nnegative-ttl = '1h'" };
    format!("[[rule]]\npattern = '{prefix}:{{id}}'\norigin = 'shop'\nquery = '''{query} '''\n{ttl}\n{fields}\n")
}

/// Writes a file of origins. `fields` are those of the origin.
pub fn origins(shop: &Database, fields: &str, rules: &[String]) -> String {
    let login = if shop.product == DatabaseKind::Sqlite { "" } else { "password-file = 'password'" };
    let timeout = if fields.contains("timeout") { "" } else { "timeout = '1m'" };
    let url = if fields.contains("url") { String::new() } else { format!("url = '{}'", shop.url()) };
    shop.folder
        .write("origins.toml", &format!("[origin.shop]\n{url}\n{login}\n{timeout}\n{fields}\n{}", rules.concat()))
}

#[test]
fn sqlite() {
    let shop = shop(DatabaseKind::Sqlite);
    check_queries(&shop);
    check_types(&shop, "SELECT 1.5 AS a, x'ff00' AS b, 9e999 AS c", r#"{"a":1.5,"b":"/wA=","c":"inf"}"#);
    check_slow_query(&shop, "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres() {
    let mut shop = shop(DatabaseKind::Postgres);
    check_queries(&shop);
    check_types(
        &shop,
        "SELECT true a, -2::int2 b, 1.1::float4 c, 4.90::numeric(6,2) d, '[1]'::jsonb e, '1999-12-31'::date f, \
         '2026-01-02 03:04:05.5+01'::timestamptz g, '\\xff00'::bytea h, 'x'::char(2) i, '03:04'::time j",
        r#"{"a":true,"b":-2,"c":1.1,"d":4.90,"e":[1],"f":"1999-12-31","g":"2026-01-02T02:04:05.500Z","h":"/wA=","i":"x ","j":"03:04:00"}"#,
    );
    let mut node = start(&origins(&shop, "", &[rule("u", "SELECT {id:uuid}", "")]));
    node.check("GET u:123e4567-e89b-12d3-a456-426614174000", "123e4567-e89b-12d3-a456-426614174000");
    check_slow_query(&shop, "SELECT 1 FROM pg_sleep(3600)");
    check_connection_failures(&shop);
    check_outage(&mut shop);
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb() {
    let mut shop = shop(DatabaseKind::MariaDb);
    check_queries(&shop);
    shop.execute(
        "CREATE TABLE t (a BOOL, b BIGINT UNSIGNED, c FLOAT, d DECIMAL(6,2), e DATETIME, f BLOB, g ENUM('x'), \
         h VARCHAR(5) COLLATE utf8mb4_bin, i SMALLINT); \
         INSERT INTO t VALUES (1, 18446744073709551615, 1.1, 4.9, '2026-01-02 03:04:05', x'ff00', 'x', 'y', -2)",
    );
    let row = r#"{"a":1,"b":18446744073709551615,"c":1.1,"d":4.90,"e":"2026-01-02T03:04:05","f":"/wA=","g":"x","h":"y","i":-2}"#;
    check_types(&shop, "SELECT * FROM t", row);
    check_mysql_protocol(&shop);
    check_slow_query(&shop, "SELECT SLEEP(3600) FROM products");
    check_connection_failures(&shop);
    check_outage(&mut shop);
}

fn check_mysql_protocol(shop: &Database) {
    shop.execute("SET GLOBAL max_allowed_packet = 67108864");
    shop.execute("CREATE PROCEDURE find(n INT) BEGIN SELECT 'x' LIMIT 0; SELECT name FROM products WHERE id = n; END");
    let rules = [
        rule("long", "SELECT REPEAT('x', {id:int})", "max-size = '32mb'"),
        rule("call", "CALL find({id:int})", ""),
        rule("colon", r"SELECT CONCAT('\\', ':name', {id})", ""),
        rule("surplus", "SELECT CONCAT(?, {id})", ""),
    ];
    let mut admin = shop.connect();
    let aborted = admin.rows("SHOW GLOBAL STATUS LIKE 'Aborted_connects'");
    let fields = format!("url = '{}?statement-cache-capacity=2'", shop.url());
    let mut node = start(&origins(shop, &fields, &rules));
    // These rows end just before, at and behind the end of a frame.
    for length in 16_777_208..=16_777_210 {
        assert_eq!(node.text(&format!("GET long:{length}")).len(), length);
        assert_eq!(node.text(&format!("GET colon:{length}")), format!(r"\\:name{length}"));
        assert_eq!(node.text("GET call:2"), "tea");
        node.check("FLUSHALL", "OK");
    }
    assert!(node.text("GET surplus:1").starts_with("ORIGIN query"));
    assert_eq!(admin.rows("SHOW GLOBAL STATUS LIKE 'Aborted_connects'"), aborted);
}

fn check_queries(shop: &Database) {
    check_stampedes(shop);
    check_shapes(shop);
    check_bad_input(shop);
    check_bulk_and_preloading(shop);
    check_named_queries(shop);
}

fn check_stampedes(shop: &Database) {
    let mut node = start(&origins(shop, "", &[rule("p", NAME, "")]));
    for (round, connections) in [(1, 1), (2, 200)] {
        let mut clients: Vec<_> = (0..connections).map(|_| node.connect()).collect();
        (0..1000).for_each(|caller| clients[caller % connections].send("GET p:1"));
        (0..1000).for_each(|caller| clients[caller % connections].expect("honey"));
        assert_eq!(stat(&mut node, "requests"), round as u64);
        assert!(shop.queries().is_none_or(|count| count == round), "{:?}", shop.queries());
        node.check("DEL p:1", "1");
    }
}

fn check_shapes(shop: &Database) {
    let rules = [rule("j", ROW, ""), rule("h", ROW, "as = 'hash'\nstale-while-revalidate = '1h'")];
    let mut node = start(&origins(shop, "", &rules));
    node.check("GET j:3", &format!("{:?}", r#"{"name":"it's","cents":null}"#));
    node.check("HGETALL h:1", r#"["name", "honey", "cents", "499"]"#);
    node.check("HMGET h:3 cents name", r#"[nil, "it's"]"#);
    node.check_all(&["HGETALL h:9", "HKEYS h:9"], "[]");
    node.check_matches("GET h:2", "WRONGTYPE*");
    node.check_range("TTL h:1", 3000..=3600);
    assert_eq!(stat(&mut node, "requests"), 5);
    node.check("HSET h:1 name old", "0");
    node.check("CACHE.CLEAR h: SOFT", "OK");
    node.check("HGET h:1 name", "old");
    wait_for_reply(&mut node, "HGET h:1 name", "honey");
}

fn check_types(shop: &Database, query: &str, json: &str) {
    start(&origins(shop, "", &[rule("t", query, "")])).check("GET t:1", &format!("{json:?}"));
}

fn check_bad_input(shop: &Database) {
    let rules = [
        rule("p", NAME, "max-size = 4"),
        rule("n", "SELECT name FROM products WHERE name = {id}", ""),
        rule("table", "SELECT name FROM missing", ""),
        rule("rows", "SELECT name FROM products", ""),
        rule("columns", ROW, "as = 'string'"),
        rule("write", "DELETE FROM products", ""),
    ];
    let mut node = start(&origins(shop, "", &rules));
    node.check_all(&[r#"GET "p:1 OR 1=1""#, "GET p:01", r#"GET "n:\x00""#], "nil");
    assert_eq!(["requests", "invalid_keys"].map(|name| stat(&mut node, name)), [0, 3]);
    node.check_all(&[r#"GET "n:x' OR name = 'tea""#, r#"GET "n:'; DROP TABLE products; --""#], "nil");
    for (key, kind) in
        [("p:1", "too_large"), ("table:1", "query"), ("rows:1", "type"), ("columns:1", "type"), ("write:1", "query")]
    {
        check_failure(&mut node, key, kind);
    }
    node.check(r#"GET "n:it's""#, "it's");
}

fn check_slow_query(shop: &Database, query: &str) {
    let mut node =
        start(&origins(shop, "timeout = '1s'\nconnections = 1", &[rule("slow", query, ""), rule("p", NAME, "")]));
    wait_for_reply(&mut node, "GET slow:1", "ORIGIN timeout: *");
    node.check("EXISTS slow:1", "0");
    wait_for_reply(&mut node, "GET p:1", "honey");
}

fn check_bulk_and_preloading(shop: &Database) {
    let list = if shop.product == DatabaseKind::Postgres { "= ANY({id})" } else { "IN ({id})" };
    let bulk = format!("bulk = 'SELECT id, name FROM products WHERE id {list}'");
    let by_name = "SELECT name FROM products WHERE name = lower({id})";
    let rules = [
        rule("p", NAME, &bulk),
        rule("w", NAME, &format!("{bulk}\nwarm-query = 'SELECT id FROM products ORDER BY id LIMIT 2'")),
        rule("n", by_name, "bulk = 'SELECT name, name FROM products WHERE name IN ({id})'"),
    ];
    let mut node = start(&origins(shop, "", &rules));
    wait_for_stat(&mut node, "warm_done", 2);
    node.check_unordered("KEYS *", &["w:1", "w:2"]);
    node.check_all(&["MGET p:2 p:9 p:x other p:1 p:2"; 2], r#"["tea", nil, nil, nil, "honey", "tea"]"#);
    assert_eq!(stat(&mut node, "requests"), 2);
    let many: String = (1000..2000).map(|id| format!(" p:{id}")).collect();
    node.check_matches(&format!("MGET{many} p:3"), r#"[nil, *, nil, "it's"]"#);
    assert_eq!(stat(&mut node, "requests"), 4);
    node.check("MGET n:honey n:TEA n:none", r#"["honey", "tea", nil]"#);
}

pub const CHEAPER: &str = "[query.cheaper]\norigin = 'shop'\nargs = ['cents:int']\ntags = ['products']\nttl = '1h'\n\
                           query = 'SELECT id FROM products WHERE cents < {cents} ORDER BY id'\n";

fn check_named_queries(shop: &Database) {
    let mut node = start(&origins(shop, "", &[CHEAPER.to_owned()]));
    send_all(&mut node, [500, 0, 500].map(|cents| format!("CACHE.QUERY cheaper {cents}")));
    ["*id*:1},{*id*:2}]*", "*[]*", "*id*:2}]*"].into_iter().for_each(|reply| node.expect_matches(reply));
    assert_eq!(stat(&mut node, "requests"), 2);
    shop.execute("UPDATE products SET cents = 600 WHERE id = 2");
    node.check("CACHE.INVALIDATE products", "2");
    assert_eq!(node.call("CACHE.QUERY cheaper 500").as_bytes().unwrap(), br#"[{"id":1}]"#);
    for args in ["", "1 2", "cheap"] {
        node.check_matches(&format!("CACHE.QUERY cheaper {args}"), "ERR the query takes 1 arguments*");
    }
    node.check_matches(r#"CACHE.QUERY "SELECT 1""#, "ERR this database has no query*");
}

fn check_connection_failures(shop: &Database) {
    let (proxy, rules) = (FaultProxy::to(shop.address), [rule("p", "SELECT repeat('x', 500000)", "")]);
    let url = shop.url().replace(&shop.address.to_string(), &proxy.address().to_string());
    let mut node = start(&origins(shop, &format!("url = '{url}'\nretries = 0"), &rules));
    proxy.cut_after(100_000);
    check_failure(&mut node, "p:1", "disconnected");
    // The server has no certificate.
    check_failure(&mut start(&origins(shop, "ca-file = 'password'", &rules)), "p:1", "tls");
    shop.folder.write("password", "wrong-sesame");
    shop.folder.write("url", &format!("{}?connection_limit=sesame", shop.url()));
    let mut node =
        Node::start_with(&[("--origins", &origins(shop, "url-file = 'url'", &rules)), ("--loglevel", "debug")]);
    shop.folder.write("password", PASSWORD);
    check_failure(&mut node, "p:1", "login");
    wait_until("the failure is logged", || node.log().contains("refused the login"));
    assert!(!node.log().contains("sesame"));
}

fn check_outage(shop: &mut Database) {
    let stale =
        |prefix, time| rule(prefix, NAME, &format!("ttl = '50ms'\nback-off = '10ms'\nstale-if-error = '{time}'"));
    let mut node = start(&origins(shop, "circuit-breaker = 2", &[stale("long", "1h"), stale("short", "1s")]));
    node.check_all(&["GET long:1", "GET short:1"], "honey");
    shop.execute("UPDATE products SET name = 'new' WHERE id = 1");
    shop.kill();
    wait_for_reply(&mut node, "GET short:1", "ORIGIN unreachable: *");
    wait_for_reply(&mut node, "GET short:1", "ORIGIN breaker_open: *");
    node.check("GET long:1", "honey");
    assert_eq!(stat(&mut node, "breaker_open"), 1);
    shop.run();
    wait_for_reply(&mut node, "GET long:1", "new");
    wait_for_stat(&mut node, "breaker_open", 0);
}

#[test]
fn loaded_values_reach_replicas_which_load_nothing() {
    let shop = shop(DatabaseKind::Sqlite);
    let file = origins(&shop, "", &[rule("p", NAME, ""), rule("h", ROW, "as = 'hash'\ntags = ['t']")]);
    let (mut primary, mut replica) = (start(&file), start(&file));
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", primary.address().port()), "OK");
    wait_for_reply(&mut replica, "INFO replication", "*master_link_status:up*");
    primary.check("MGET p:1 p:9", r#"["honey", nil]"#);
    primary.check("HLEN h:2", "2");
    wait_for_reply(&mut replica, "CACHE.TAGS h:2", r#"["t"]"#);
    for command in ["GET p:1", "HGETALL h:2", "PEXPIRETIME p:1", "PEXPIRETIME h:2", "DBSIZE"] {
        replica.check(command, &primary.text(command));
    }
    shop.execute("DELETE FROM products");
    primary.check("CACHE.REFRESH p:1", "OK");
    wait_for_reply(&mut replica, "GET p:1", "ORIGIN replica: *");
    assert_eq!(stat(&mut replica, "requests"), 0);
}

#[test]
fn negative_entries_do_not_push_out_values() {
    let shop = shop(DatabaseKind::Sqlite);
    let prefix = "p".repeat(500);
    let file = origins(&shop, "", &[rule(&prefix, NAME, "bulk = 'SELECT id, name FROM products WHERE id IN ({id})'")]);
    let mut node = Node::start_with(&[("--origins", &file), ("--maxmemory", "32mb")]);
    node.check(&format!("GET {prefix}:1"), "honey");
    // Together they would take more than twice the share of negative entries.
    for round in 1..=20 {
        let keys: String = (0..500).map(|id| format!(" {prefix}:{}", round * 500 + id)).collect();
        node.check_matches(&format!("MGET{keys}"), "[nil, *, nil]");
    }
    assert!(node.info_number("evicted_keys") > 5000);
    node.check("DBSIZE", "1");
    assert_eq!(stat(&mut node, "loads"), 10_001);
}

#[test]
fn hot_keys_list_the_key_of_a_named_query() {
    let shop = shop(DatabaseKind::Sqlite);
    let query =
        "[query.named]\norigin = 'shop'\nargs = ['id:int']\nquery = 'SELECT name FROM products WHERE id = {id}'";
    let mut node = start(&origins(&shop, "", &[query.to_owned()]));
    node.check("HOTKEYS START METRICS 1 NET", "OK");
    node.check_matches("CACHE.QUERY named 1", "*honey*");
    node.check_matches("CACHE.QUERY named one", "ERR the query takes *");
    for command in ["CACHE.TOP KEYS", "HOTKEYS GET"] {
        let listed = node.text(command);
        assert!(listed.contains("query:{named}:1") && !listed.contains(r#""named""#), "{listed}");
    }
}

#[test]
fn the_example_works() {
    let shop = Database::start(DatabaseKind::Sqlite);
    shop.execute(include_str!("../../../../examples/shop/shop.sql"));
    let mut node = start(&shop.folder.write("origins.toml", include_str!("../../../../examples/shop/origins.toml")));
    wait_for_reply(&mut node, "GET product:42", "*name*honey*cents*:499}*");
    wait_for_reply(&mut node, "HGET stock:42 shelf", "B2");
    wait_for_reply(&mut node, "CACHE.QUERY cheaper-than 300", "*oats*tea*");
}
