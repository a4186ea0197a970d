//! The values that SQL origins store: types of parameters and columns, changed tables, and bulk queries.

use crate::origin::sql::{origins, rule, shop};
use crate::origin::{check_failure, start, stat};
use larder_tests::database::{Database, DatabaseKind};
use larder_tests::{Launch, Node, wait_until};

const UUID: &str = "123e4567-e89b-12d3-a456-426614174000";

/// Expects exactly this value for a key.
#[track_caller]
fn check_value(node: &mut Node, key: &str, expected: &str) {
    let reply = node.call_words(&["GET", key]);
    assert_eq!(reply.as_bytes().map(String::from_utf8_lossy).as_deref(), Some(expected), "{key}: {reply:?}");
}

/// Each case is a query with its value.
#[track_caller]
fn check_queries(shop: &Database, fields: &str, cases: &[(&str, &str)]) {
    let rules: Vec<String> = cases.iter().enumerate().map(|(at, case)| rule(&format!("q{at}"), case.0, "")).collect();
    let mut node = start(&origins(shop, fields, &rules));
    for (at, (_, value)) in cases.iter().enumerate() {
        check_value(&mut node, &format!("q{at}:1"), value);
    }
}

#[test]
fn sqlite() {
    let shop = shop(DatabaseKind::Sqlite);
    check_bulk_columns(&shop);
    check_changed_table(&shop, "ALTER TABLE items DROP COLUMN cost; ALTER TABLE items ADD cost TEXT DEFAULT '7'");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(&format!(
        "CREATE EXTENSION citext; CREATE EXTENSION hstore; CREATE TYPE mood AS ENUM ('calm', 'wild'); \
         CREATE DOMAIN score AS int CHECK (VALUE > 0); CREATE DOMAIN scores AS score[]; \
         CREATE TYPE pair AS (a int, b text); CREATE FUNCTION twice(int) RETURNS int LANGUAGE sql AS 'SELECT 2 * $1'; \
         CREATE PROCEDURE echo(a int8, INOUT b text) LANGUAGE sql AS 'SELECT ''call '' || a'; \
         CREATE TABLE users (name text, id int, mail citext, mood mood, score score, born date, token uuid); \
         INSERT INTO users VALUES ('ann', 1, 'Ann@example.com', 'calm', 5, '2000-01-02', '{UUID}')"
    ));
    check_postgres_parameters(&shop);
    check_queries(
        &shop,
        "",
        &[
            ("SELECT jsonb_build_array('a', 'b') ->> {id:int}", "b"),
            ("SELECT substring('abc' FROM {id:int} + 1) || substring('de' FROM {id})", "bcde"),
            ("SELECT date '2000-01-02' - {id:int}", "2000-01-01"),
            ("SELECT jsonb_build_array('a', 'b') ->> {id:int} WHERE '1'::text = {id}", "b"),
        ],
    );
    check_postgres_columns(&shop);
    check_bulk_columns(&shop);
    check_changed_table(&shop, "ALTER TABLE items ALTER cost TYPE text");
}

fn check_postgres_parameters(shop: &Database) {
    let cases = [
        ("id", "1", "99999999999"),
        ("mail", "ann@EXAMPLE.com", "it's\\"),
        ("mood", "calm", "glad"),
        ("score", "5", "\u{e9}"),
        ("born", "2000-01-02", "2000-02-31"),
        ("token", UUID, "1"),
    ];
    let by_column = |(column, ..): (&str, &str, &str)| {
        let bulk = format!("bulk = 'SELECT {column}, name FROM users WHERE {column} = ANY({{id}})'");
        rule(column, &format!("SELECT name FROM users WHERE {column} = {{id}}"), &bulk)
    };
    let mut rules = cases.map(by_column).to_vec();
    rules.extend([
        rule("either", "SELECT name FROM users WHERE id = {id} OR name = {id}", ""),
        rule("mixed", "SELECT concat(name, {id}) FROM users WHERE mood = {id}", ""),
        rule("twice", "SELECT twice({id:int})", ""),
        rule("joined", "SELECT {id} || ARRAY[name] || {id} FROM users WHERE mail = {id}", ""),
        rule("removed", "SELECT hstore(name, name) - {id} FROM users", ""),
        rule("broken", "SELECT name::int FROM users WHERE id = {id}", ""),
    ]);
    let mut node = start(&origins(shop, "", &rules));
    for (column, present, absent) in cases {
        let [present, absent] = [present, absent].map(|part| format!("{column}:{part}"));
        check_value(&mut node, &present, "ann");
        assert_eq!(larder_tests::render(&node.call_words(&["GET", absent.as_str()])), "nil", "{absent}");
        node.check("FLUSHALL", "OK");
        let both = node.call_words(&["MGET", present.as_str(), absent.as_str()]);
        assert_eq!(larder_tests::render(&both), r#"["ann", nil]"#, "{column}");
    }
    node.check_all(&["GET either:1", "GET either:ann"], "ann");
    node.check_all(&["GET either:bob", "GET twice:99999999999"], "nil");
    node.check("GET mixed:calm", "anncalm");
    check_value(&mut node, "twice:21", "42");
    check_value(&mut node, "joined:ann@example.com", r#"["ann@example.com","ann","ann@example.com"]"#);
    check_value(&mut node, "removed:bob", r#""ann"=>"ann""#);
    // Here the row is at fault, and not the key.
    check_failure(&mut node, "broken:1", "query");
}

fn check_postgres_columns(shop: &Database) {
    let times = "SELECT '0044-03-15 BC'::date a, '10000-01-01 00:00:00.1234'::timestamp b, '03:04:05.12'::time c";
    check_queries(
        shop,
        &format!("url = '{}?options=-c%20bytea_output%3Descape'", shop.url()),
        &[
            ("SELECT ARRAY[[1, NULL], [3, 4]]", "[[1,null],[3,4]]"),
            (r#"SELECT ARRAY['a b', 'NULL', '', '"\', NULL]"#, r#"["a b","NULL","","\"\\",null]"#),
            ("SELECT ARRAY[mood] a, ARRAY[ARRAY[score]::scores] b FROM users", r#"{"a":["calm"],"b":[[5]]}"#),
            ("SELECT '[0:0]={{t}}'::bool[] a, '{{}}'::int[] b", r#"{"a":[true],"b":[]}"#),
            ("SELECT ARRAY['[1, 2]'::jsonb] a, ARRAY['\\xff5c'::bytea] b", r#"{"a":[[1, 2]],"b":["/1w="]}"#),
            ("SELECT ARRAY[box '(1,1),(0,0)', box '(2,2),(0,0)']", r#"["(1,1),(0,0)","(2,2),(0,0)"]"#),
            ("SELECT '1 day 2 hours'::interval", "1 day 02:00:00"),
            (
                "SELECT '10.0.0.1'::inet a, 1.5::money b, int4range(1, 5) c",
                r#"{"a":"10.0.0.1","b":"$1.50","c":"[1,5)"}"#,
            ),
            ("SELECT 'a=>1'::hstore", r#""a"=>"1""#),
            ("SELECT (1, 'x y')::pair", r#"(1,"x y")"#),
            ("SELECT '-infinity'::date a, 'NaN'::numeric b", r#"{"a":"-infinity","b":"NaN"}"#),
            ("SELECT 0.00 a, 1e-7::float4 b, '-inf'::float8 c", r#"{"a":0.00,"b":0.0000001,"c":"-inf"}"#),
            (times, r#"{"a":"-0043-03-15","b":"+10000-01-01T00:00:00.123400","c":"03:04:05.120"}"#),
            ("SELECT 'end'; -- of the query", "end"),
            ("SHOW bytea_output", "escape"),
            ("CALL echo({id:int}, NULL)", "call 1"),
        ],
    );
    // More rows than wait for the lookup of their type.
    let many = rule("many", "SELECT ARRAY[n] a FROM generate_series(1, 2000) n", "as = 'rows'");
    let rows: Vec<String> = (1..=2000).map(|n| format!(r#"{{"a":[{n}]}}"#)).collect();
    check_value(&mut start(&origins(shop, "", &[many])), "many:1", &format!("[{}]", rows.join(",")));
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb() {
    let shop = shop(DatabaseKind::MariaDb);
    // The default mode of MySQL refuses dates with zeros.
    shop.execute(
        "SET sql_mode = ''; \
         CREATE TABLE t (a TIME, b TIME(3), c DATE, d DATETIME, e JSON, f LONGTEXT COLLATE utf8mb4_bin, g BIT(9), \
         h YEAR, i SET('x', 'y'), j DECIMAL(30,10), k TIMESTAMP(6) NULL, l DATE); \
         INSERT INTO t VALUES ('-01:30:00', '838:00:01.5', '0000-00-00', '2026-00-00 03:04:05', '[1, 2]', '[1, 2]', 257, \
         2026, 'y,x', -0.0000000001, '2026-01-02 03:04:05.000006', NULL)",
    );
    shop.execute("CREATE TABLE z (a DECIMAL(6,2) ZEROFILL); INSERT INTO z VALUES (0.5)");
    shop.execute("CREATE PROCEDURE echo(a INT) SELECT concat('call ', a)");
    check_queries(
        &shop,
        "",
        &[
            ("SELECT a, b FROM t", r#"{"a":"-01:30:00","b":"838:00:01.500"}"#),
            ("SELECT c, d, l FROM t", r#"{"c":"0000-00-00","d":"2026-00-00T03:04:05","l":null}"#),
            ("SELECT e AS doc, f FROM t AS other", r#"{"doc":[1, 2],"f":"[1, 2]"}"#),
            ("SELECT g, h, i, j FROM t", r#"{"g":257,"h":2026,"i":"x,y","j":-0.0000000001}"#),
            ("SELECT k FROM t", "2026-01-02T03:04:05.000006Z"),
            ("SELECT a FROM z", "0.50"),
            ("SELECT concat('rows: ', count (*)) FROM z", "rows: 1"),
            ("CALL echo({id:int})", "call 1"),
        ],
    );
    let in_tokyo = format!("url = '{}?timezone=%2B09:00'", shop.url());
    check_queries(&shop, &in_tokyo, &[("SELECT k FROM t", "2026-01-02T12:04:05.000006+09:00")]);
    check_bulk_columns(&shop);
    check_changed_table(&shop, "ALTER TABLE items MODIFY cost TEXT");
}

fn check_bulk_columns(shop: &Database) {
    let with_bulk = |prefix: &str, columns: &str| {
        let bulk = format!("bulk = 'SELECT id, {columns} FROM products WHERE id IN ({{id}})'");
        rule(prefix, "SELECT name, cents FROM products WHERE id = {id:int}", &bulk)
    };
    let rules = [
        with_bulk("same", "name, cents"),
        with_bulk("fewer", "name"),
        with_bulk("order", "cents, name"),
        with_bulk("alias", "name, cents AS price"),
        with_bulk("cast", "name, CAST(cents AS CHAR(3)) AS cents"),
    ];
    let mut node = start(&origins(shop, "", &rules));
    let values = node.text("MGET same:1 same:2");
    assert_eq!(stat(&mut node, "requests"), 1);
    for prefix in ["fewer", "order", "alias", "cast"] {
        node.check(&format!("MGET {prefix}:1 {prefix}:2"), &values);
        check_value(&mut node, &format!("{prefix}:1"), r#"{"name":"honey","cents":499}"#);
    }
    wait_until("the log warns", || node.log().contains("bulk must select the columns of query"));
}

/// `to_text` makes the column `cost` a text.
fn check_changed_table(shop: &Database, to_text: &str) {
    shop.execute("CREATE TABLE items (id INT, size INT); INSERT INTO items VALUES (1, 100), (2, 100)");
    let bulk = "bulk = 'SELECT id, id, size FROM items WHERE id IN ({id})'";
    let rules = [rule("i", "SELECT * FROM items WHERE id = {id:int}", bulk)];
    let mut node = start(&origins(shop, "connections = 1", &rules));
    check_value(&mut node, "i:1", r#"{"id":1,"size":100}"#);
    shop.execute("ALTER TABLE items ADD price INT DEFAULT 7");
    node.check("FLUSHALL", "OK");
    node.check_matches("MGET i:1 i:2", "[*price*, *price*]");
    for (change, value) in [
        ("ALTER TABLE items ADD stock INT DEFAULT 3", r#"{"id":1,"size":100,"price":7,"stock":3}"#),
        ("ALTER TABLE items DROP COLUMN stock", r#"{"id":1,"size":100,"price":7}"#),
        (
            "ALTER TABLE items DROP COLUMN size; ALTER TABLE items ADD age INT DEFAULT 2",
            r#"{"id":1,"price":7,"age":2}"#,
        ),
        ("ALTER TABLE items RENAME COLUMN price TO cost", r#"{"id":1,"cost":7,"age":2}"#),
        ("ALTER TABLE items DROP COLUMN age", r#"{"id":1,"cost":7}"#),
        (to_text, r#"{"id":1,"cost":"7"}"#),
    ] {
        shop.execute(change);
        node.check("DEL i:1", "1");
        check_value(&mut node, "i:1", value);
    }
}

#[test]
fn a_missing_ca_file_is_named_at_the_start() {
    let origins = "[origin.shop]\nurl = 'postgres://localhost/shop'\nca-file = 'absent.crt'\n";
    let launch = Launch::new().file("origins.toml", origins);
    let args = format!("--bind 127.0.0.1 --port {} --origins origins.toml", launch.port());
    let output = launch.args(&args).run();
    let text = format!("{}{}", output.stdout, output.stderr);
    assert!(!output.status.success() && text.contains("cannot read") && text.contains("absent.crt"), "{text}");
}
