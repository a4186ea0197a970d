//! Sorted lists with limits on one node, under random writes of single rows: none is stale, and most stay cached.

use super::queries::rows_of;
use crate::capture::{capturing_origins, start_node, sync};
use crate::origin::sql::rule;
use crate::origin::stat;
use larder_testing::{Random, seed};
use larder_tests::database::{Database, DatabaseKind, TextRow};

const IDS: usize = 60;
const GROUPS: usize = 2;

/// Each list has the sort values as `c0`, its other results, what follows `FROM`, and its limit. Rows that tie may differ.
const LISTS: &[(&str, &str, &str, &str)] = &[
    ("a.id", "a.note", "a WHERE a.grp = {id:int} ORDER BY a.id DESC", "3"),
    ("a.place", "a.id", "a WHERE a.grp = {id:int} ORDER BY a.place", "3"),
    ("a.place", "a.note", "a WHERE a.grp = {id:int} AND a.done IS NULL ORDER BY 1 DESC", "2 OFFSET 3"),
    (
        "concat(a.at, '/', a.id)",
        "a.note",
        "a WHERE a.grp = {id:int} AND (a.done = 1 OR a.note = 'n0') ORDER BY a.at DESC, a.id",
        "3",
    ),
    (
        "concat(a.at, '/', a.id)",
        "a.note",
        "a WHERE a.grp = {id:int} AND NOT (a.note IN ('n1', 'n2')) ORDER BY a.at, a.id DESC",
        "12",
    ),
    ("concat(a.note, '/', a.id)", "a.place", "a WHERE a.grp = {id:int} AND a.place > {id} ORDER BY a.note, a.id", "3"),
    ("a.id", "b.note", "a JOIN b ON b.id = a.other WHERE a.grp = {id:int} AND b.done IS NULL ORDER BY a.id", "3"),
    ("a.id", "b.note", "a LEFT JOIN b ON b.id = a.other AND b.grp = {id:int} WHERE a.grp = {id} ORDER BY a.id", "3"),
    (
        "a.id",
        "a.note",
        "a LEFT JOIN b ON b.id = a.other WHERE a.grp = {id:int} AND b.done IS NULL ORDER BY a.id DESC",
        "3",
    ),
    ("concat(a.id, '/', b.id)", "b.note", "a JOIN b ON b.other = a.id WHERE a.grp = {id:int} ORDER BY a.id, b.id", "3"),
    (
        "a.id",
        "count(b.id)",
        "a LEFT JOIN b ON b.other = a.id AND b.done IS NULL WHERE a.grp = {id:int} GROUP BY a.id ORDER BY a.id",
        "4",
    ),
    ("a.place", "count(*)", "a WHERE a.grp = {id:int} GROUP BY a.place ORDER BY a.place DESC", "3"),
    ("a.id", "a.note", "a JOIN b ON b.id = a.other WHERE b.grp = {id:int} ORDER BY a.id DESC", "3"),
    ("b.id", "a.note", "a LEFT JOIN b ON b.id = a.other WHERE a.grp = {id:int} ORDER BY b.id DESC", "3"),
    (
        "a.id",
        "a.note",
        "a WHERE a.grp = {id:int} AND NOT EXISTS (SELECT 1 FROM b WHERE b.other = a.id AND b.done = 1) ORDER BY a.id",
        "3",
    ),
    ("concat(a.done, '/', a.id)", "a.note", "a WHERE a.grp = {id:int} ORDER BY a.done DESC, a.id", "3"),
    ("concat(a.done, '/', a.id)", "a.note", "a WHERE a.grp = {id:int} ORDER BY a.done, a.id DESC", "3"),
    ("a.place", "a.note", "a WHERE a.id > {id:int} ORDER BY a.place DESC", "3"),
    ("a.id", "b.note", "a JOIN b ON b.id = a.other WHERE b.place > {id:int} ORDER BY a.id DESC", "3"),
    ("a.id", "b.note", "a JOIN b ON b.id < a.other WHERE b.id = {id:int} ORDER BY a.id DESC", "3"),
    ("a.id", "count(*) OVER ()", "a WHERE a.grp = {id:int} ORDER BY a.id", "2"),
];

fn value(column: &str, random: &mut Random) -> String {
    match column {
        "grp" => random.below(GROUPS).to_string(),
        _ if random.percent(if column == "done" { 60 } else { 4 }) => "NULL".to_owned(),
        "at" => format!("'2026-01-0{} 00:00:0{}'", 1 + random.below(9), random.below(2)),
        "note" => format!("'n{}'", random.below(9)),
        "done" => random.below(2).to_string(),
        "place" => random.below(20).to_string(),
        _ => random.below(IDS).to_string(),
    }
}

const COLUMNS: [&str; 6] = ["grp", "place", "at", "note", "done", "other"];

fn replace(table: &str, id: usize, random: &mut Random) -> String {
    let values = COLUMNS.map(|column| value(column, random)).join(", ");
    format!("DELETE FROM {table} WHERE id = {id}; INSERT INTO {table} VALUES ({id}, {values})")
}

fn write(random: &mut Random) -> String {
    let table = random.pick(&["a", "a", "b"]);
    let id = random.below(IDS);
    let column = random.pick(&COLUMNS);
    match random.below(10) {
        0 | 1 => replace(table, id, random),
        2 => format!("DELETE FROM {table} WHERE id = {id}"),
        3 => format!(
            "DELETE FROM {table} WHERE id = {id}; UPDATE {table} SET id = {id} WHERE id = {}",
            random.below(IDS)
        ),
        _ => format!("UPDATE {table} SET {column} = {} WHERE id = {id}", value(column, random)),
    }
}

/// `settings` come before each half of the writes, each with the percentage of reads that may be misses then.
fn run(product: DatabaseKind, settings: [(&str, usize); 2]) {
    let seed = seed();
    let mut random = Random::new(seed);
    let shop = Database::start_with_log(product);
    let mut session = shop.connect();
    let time = if product == DatabaseKind::Postgres { "TIMESTAMPTZ" } else { "DATETIME" };
    for table in ["a", "b"] {
        session.execute(&format!("CREATE TABLE {table} (id INT PRIMARY KEY, grp INT, place INT, at {time}, note VARCHAR(9), done INT, other INT)"));
        session.execute(&Vec::from_iter((0..IDS).map(|id| replace(table, id, &mut random))).join("; "));
    }
    let queries =
        LISTS.iter().map(|(sort, more, from, limit)| (format!("SELECT {sort} AS c0, {more} AS c1 FROM {from}"), limit));
    let queries: Vec<(String, String)> = queries.map(|(all, limit)| (format!("{all} LIMIT {limit}"), all)).collect();
    let rules: Vec<String> =
        queries.iter().enumerate().map(|(at, it)| rule(&format!("l{at}"), &it.0, "as = 'rows'")).collect();
    let mut node = start_node(&capturing_origins(&shop, "", &rules));
    let rounds = if larder_tests::is_long() { 1500 } else { 60 };
    for (setting, percent_max) in settings {
        session.execute(setting);
        let loads_before = stat(&mut node, "loads");
        for _ in 0..rounds {
            let statements = write(&mut random);
            session.execute(&statements);
            sync(&mut node);
            for (at, group) in (0..LISTS.len()).flat_map(|at| (0..GROUPS).map(move |group| (at, group))) {
                let cached =
                    rows_of(&node.call(&format!("GET l{at}:{group}"))).unwrap_or_else(|| panic!("{}", node.log()));
                let mut rows =
                    |query: &str| session.rows(&query.replace("{id:int}", "{id}").replace("{id}", &group.to_string()));
                let expected = rows(&queries[at].0);
                let sort_values = |rows: &[TextRow]| Vec::from_iter(rows.iter().map(|row| row[0].clone()));
                let is_right = cached == expected
                    || sort_values(&cached) == sort_values(&expected) && {
                        let all = rows(&queries[at].1);
                        cached.iter().all(|row| all.contains(row))
                    };
                assert!(
                    is_right,
                    "LARDER_TEST_REPLAY={seed}: l{at}:{group} is {cached:?}, not {expected:?} after {statements}"
                );
            }
        }
        let reads = rounds * LISTS.len() * GROUPS;
        let loads = (stat(&mut node, "loads") - loads_before) as usize;
        println!("{loads} loads for {reads} reads after {setting}");
        assert!(loads < reads * percent_max / 100, "{loads} loads for {reads} reads after {setting}");
    }
    assert!(!node.log().contains("has failed"), "{}", node.log());
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres_serves_no_stale_page() {
    run(
        DatabaseKind::Postgres,
        [("SELECT 1", 30), ("ALTER TABLE a REPLICA IDENTITY FULL; ALTER TABLE b REPLICA IDENTITY FULL", 25)],
    );
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_serves_no_stale_page() {
    run(
        DatabaseKind::MariaDb,
        [
            ("SET binlog_row_image = FULL", 30),
            ("SET GLOBAL binlog_row_image = MINIMAL; SET binlog_row_image = MINIMAL", 60),
        ],
    );
}
