//! A key depends on the rows that its load has read, in every table of its query.

use super::{capturing_origins, start_node, sync};
use crate::origin::sql::rule;
use crate::origin::stat;
use larder_client::resp::Reply;
use larder_tests::database::{Database, DatabaseKind, PASSWORD};
use larder_tests::{TestClient, render};
use std::collections::HashMap;

const TRACK: &str = "SELECT concat_ws('/', t.name, al.title, ar.name) FROM tracks t LEFT JOIN albums al ON al.id = t.album \
                     LEFT JOIN artists ar ON ar.id = al.artist WHERE t.id = {id:int}";

fn music(product: DatabaseKind) -> Database {
    let shop = Database::start_with_log(product);
    if product != DatabaseKind::Postgres {
        shop.execute("ALTER DATABASE shop CHARACTER SET utf8mb4");
    }
    shop.execute(
        "CREATE TABLE artists (id INT PRIMARY KEY, name VARCHAR(20) UNIQUE, visits INT); \
         CREATE TABLE albums (id INT PRIMARY KEY, artist INT, title VARCHAR(20)); \
         CREATE TABLE tracks (id INT PRIMARY KEY, album INT, name VARCHAR(20)); \
         INSERT INTO artists VALUES (1, 'Ann', 0), (2, 'Zoë', 0); INSERT INTO albums VALUES (10, 1, 'A'), (20, 2, 'B'); \
         INSERT INTO tracks VALUES (1, 10, 'a'), (2, 20, 'b'), (3, 30, 'c'), (4, NULL, 'd')",
    );
    shop
}

/// Each step has statements, and the keys that leave the cache with their new values. All other keys stay.
#[track_caller]
pub(super) fn check_steps(shop: &Database, node: &mut TestClient, keys: &str, steps: &[(&str, &str)]) {
    // The keys of a rule are loaded by one query.
    node.text(&format!("MGET {keys}"));
    for (statements, expected) in steps {
        shop.execute(statements);
        sync(node);
        let mut reloaded = Vec::new();
        for key in keys.split(' ') {
            let loads = stat(node, "loads");
            let value = match node.call_words(&["GET", key]) {
                Reply::Bulk(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
                other => render(&other),
            };
            reloaded.extend((stat(node, "loads") > loads).then(|| format!("{key}={value}")));
        }
        assert_eq!(reloaded.join(" "), *expected, "after {statements}");
    }
}

fn only_what_a_key_has_read_invalidates_it(product: DatabaseKind) {
    let shop = music(product);
    let count = "SELECT count(*) FROM tracks WHERE album IN (SELECT id FROM albums WHERE artist = {id:int})";
    let by_name = "SELECT visits FROM artists WHERE lower(name) = lower({id})";
    let rules = [rule("t", TRACK, ""), rule("c", count, ""), rule("n", by_name, "")];
    let node = &mut start_node(&capturing_origins(&shop, "", &rules));
    let steps = [
        ("INSERT INTO albums VALUES (40, 3, 'D'); INSERT INTO artists VALUES (3, 'Café', 0)", ""),
        ("UPDATE albums SET title = 'E' WHERE id = 40; UPDATE artists SET name = '東京' WHERE id = 3", ""),
        ("UPDATE artists SET name = 'Amy' WHERE id = 1", "t:1=a/A/Amy"),
        // The row was absent.
        ("INSERT INTO albums VALUES (30, 3, 'C')", "t:3=c/C/東京"),
        ("UPDATE tracks SET album = 40 WHERE id = 4", "t:4=d/E/東京"),
        ("UPDATE albums SET artist = 2 WHERE id = 40", "t:4=d/E/Zoë c:2=2"),
        ("INSERT INTO tracks VALUES (5, 40, 'e')", "c:2=3"),
        ("UPDATE tracks SET album = 10 WHERE id = 5", "c:1=2 c:2=2"),
        ("DELETE FROM tracks WHERE id = 5", "c:1=1"),
        ("DELETE FROM albums WHERE id = 20", "t:2=b c:2=1"),
        ("UPDATE albums SET id = 20 WHERE id = 10", "t:1=a t:2=b/A/Amy c:1=1"),
    ];
    check_steps(&shop, node, "t:1 t:2 t:3 t:4 c:1 c:2", &steps);
    let steps = [
        ("UPDATE artists SET visits = 1 WHERE id = 1", "n:AMY=1"),
        ("INSERT INTO artists VALUES (4, 'Éva', 0); UPDATE artists SET visits = 1 WHERE id = 3", ""),
        ("UPDATE artists SET name = 'Bob' WHERE id = 2", "n:zoë=nil n:bob=0"),
        ("DELETE FROM artists WHERE id = 1", "n:AMY=nil"),
    ];
    check_steps(&shop, node, "n:AMY n:zoë n:bob", &steps);
    assert_eq!([stat(node, "wide_loads"), stat(node, "capture_wide_invalidations")], [0, 0]);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres_narrows_without_old_rows() {
    only_what_a_key_has_read_invalidates_it(DatabaseKind::Postgres);
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_narrows() {
    only_what_a_key_has_read_invalidates_it(DatabaseKind::MariaDb);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_change_during_a_load_counts_if_the_load_has_read_its_row() {
    let shop = music(DatabaseKind::Postgres);
    // The load has its snapshot while it waits.
    let query = TRACK.replace("t.name,", "t.name, nullif(pg_advisory_xact_lock_shared(1)::text, ''),");
    let mut node = start_node(&capturing_origins(&shop, "timeout = '1m'", &[rule("t", &query, "tables = []")]));
    let mut holder = shop.connect();
    for (key, artist, expected, loads) in [("t:1", 2, "a/A/Ann", 1), ("t:2", 2, "b/B/new2", 3)] {
        holder.execute("SELECT pg_advisory_lock(1)");
        let mut readers = [(); 2].map(|()| node.connect());
        readers[0].send(&format!("GET {key}"));
        super::postgres::wait_for_value(&shop, "SELECT count(*) FROM pg_locks WHERE NOT granted", "1");
        shop.execute(&format!("UPDATE artists SET name = 'new{}' WHERE id = {artist}", &key[2..]));
        sync(&mut node);
        readers[1].send(&format!("GET {key}"));
        holder.execute("SELECT pg_advisory_unlock(1)");
        readers[0].expect_matches("*/*");
        readers[1].expect(expected);
        node.check(&format!("GET {key}"), expected);
        assert_eq!(stat(&mut node, "loads"), loads);
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_read_set_that_is_too_large_or_forbidden_covers_its_tables() {
    let shop = music(DatabaseKind::Postgres);
    shop.execute(&format!(
        "INSERT INTO albums SELECT n, 1, 'x' FROM generate_series(1000, 1099) n;
         INSERT INTO albums SELECT n, 2, 'x' FROM generate_series(2000, 3999) n;
         CREATE VIEW credits AS SELECT t.id, name, title FROM tracks t JOIN albums al ON al.id = album;
         CREATE ROLE cache LOGIN REPLICATION PASSWORD '{PASSWORD}'; CREATE PUBLICATION larder FOR TABLE albums, tracks;
         GRANT SELECT ON albums, credits TO cache; GRANT SELECT (album) ON tracks TO cache"
    ));
    let rules = [
        rule("c", "SELECT count(*) FROM albums a JOIN tracks ON album = a.id WHERE artist = {id:int}", ""),
        rule("v", "SELECT title FROM credits WHERE id = {id:int}", ""),
    ];
    shop.execute("ALTER TABLE tracks REPLICA IDENTITY FULL");
    let url = format!("url = '{}'", shop.url().replace("shop@", "cache@"));
    let mut node = start_node(&capturing_origins(&shop, &url, &rules));
    node.check("GET c:1", r#""1""#);
    let steps = [
        ("INSERT INTO tracks VALUES (5, 9000, 'e')", "c:2=1"),
        ("INSERT INTO tracks VALUES (6, 1099, 'f')", "c:1=2 c:2=1"),
        ("UPDATE albums SET title = 'C' WHERE id = 20", "c:2=1 v:1=A v:2=C"),
    ];
    check_steps(&shop, &mut node, "c:1 c:2 v:1 v:2", &steps);
    assert!(stat(&mut node, "wide_loads") > 0);
    assert_eq!(node.log().matches("such keys depend on whole tables").count(), 1, "{}", node.log());
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_takes_no_texts_with_different_folds_for_equal() {
    let shop = Database::start(DatabaseKind::MariaDb);
    let mut session = shop.connect();
    let folded = ('\u{1}'..='\u{1faff}').filter(|it| larder_capture::fold(&it.to_string()).is_some());
    let mut texts: Vec<String> = folded.map(String::from).collect();
    // What a character may expand to, and what is left of one that is ignored.
    texts.extend(('a'..='z').flat_map(|a| ('a'..='z').map(move |b| format!("{a}{b}"))).chain([String::new()]));
    session.execute("CREATE TABLE texts (id INT PRIMARY KEY, text VARCHAR(9) CHARACTER SET utf8mb4)");
    let hex = |text: &str| text.bytes().map(|byte| format!("{byte:02x}")).collect::<String>();
    let rows: Vec<String> = texts.iter().enumerate().map(|(id, text)| format!("({id}, X'{}')", hex(text))).collect();
    session.execute(&format!("INSERT INTO texts VALUES {}", rows.join(",")));
    let mut compared = 0;
    let mut faults = Vec::new();
    for rules in ["general_ci", "unicode_ci", "unicode_520_ci", "0900_ai_ci", "uca1400_ai_ci"] {
        let weights = format!("SELECT hex(weight_string(text COLLATE utf8mb4_{rules})) FROM texts ORDER BY id");
        let Ok(weights) = session.try_rows(&weights) else { continue };
        compared += 1;
        let mut first: HashMap<&Option<String>, &String> = HashMap::new();
        for (text, weight) in texts.iter().zip(&weights) {
            let other = *first.entry(&weight[0]).or_insert(text);
            if larder_capture::fold(text) != larder_capture::fold(other) {
                faults.push(format!("{rules}: {} {text} = {} {other}", text.escape_unicode(), other.escape_unicode()));
            }
        }
    }
    assert!(compared >= 4 && faults.is_empty(), "{compared} collations:\n{}", faults.join("\n"));
}
