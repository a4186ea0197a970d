//! What an ORM's lists depend on: their first rows, and those that come before their end.

use super::joins::check_steps;
use super::{capturing_origins, start_node, sync};
use crate::origin::sql::rule;
use crate::origin::stat;
use larder_tests::database::{Database, DatabaseKind};
use larder_tests::{Launch, matches, wait_until};

/// Projects 1 and 2 have 200 issues each, whose ids are far apart. Issue `1000 * n` was created on minute `n`.
fn tracker(product: DatabaseKind) -> Database {
    let shop = Database::start_with_log(product);
    let issue = |n: u32| {
        format!(
            "({}, {}, {}, '2026-01-01 {:02}:{:02}:00', 'i{n}', NULL)",
            n * 1000,
            1 + n % 2,
            1 + n % 2,
            n / 60,
            n % 60
        )
    };
    let user = |n: u32| format!("({n}, 7, 'u{n}')");
    shop.execute(&format!(
        "CREATE TABLE issues (id INT PRIMARY KEY, project INT, owner INT, created TIMESTAMP NULL, title VARCHAR(9), deleted INT);
         CREATE TABLE users (id INT PRIMARY KEY, tenant INT, name VARCHAR(9));
         CREATE TABLE comments (id INT PRIMARY KEY, issue INT);
         INSERT INTO issues VALUES {}; INSERT INTO users VALUES {}",
        Vec::from_iter((1..=400).map(issue)).join(", "),
        Vec::from_iter((1..=3).map(user)).join(", "),
    ));
    shop
}

fn list(prefix: &str, query: &str) -> String {
    rule(prefix, query, "as = 'rows'")
}

fn check_pages(product: DatabaseKind) {
    let shop = tracker(product);
    let latest =
        "SELECT title AS t FROM issues WHERE project = {id:int} AND deleted IS NULL ORDER BY created DESC, id DESC";
    let counted = "SELECT count(c.id) AS n FROM issues i LEFT JOIN comments c ON c.issue = i.id WHERE project = {id:int} \
                   GROUP BY i.id ORDER BY i.id DESC LIMIT 2";
    let owner = "[[rule]]\npattern = 'o:{tenant:int}:{id:int}'\norigin = 'shop'\nttl = '1h'\nquery = '''SELECT u.name FROM issues i \
                 JOIN users u ON u.id = i.owner WHERE i.id = {id} AND i.deleted IS NULL AND u.tenant = {tenant} AND i.tenant = {tenant}'''\n";
    shop.execute("ALTER TABLE issues ADD tenant INT DEFAULT 7");
    // Each database puts NULL first in one direction.
    let direction = if product == DatabaseKind::Postgres { "DESC" } else { "ASC" };
    let rules = [
        list("l", &format!("{latest} LIMIT 1 OFFSET 1")),
        list("c", counted),
        list("top", "SELECT title AS t FROM issues WHERE id > {id:int} ORDER BY id DESC LIMIT 1"),
        list(
            "n",
            &format!(
                "SELECT title AS t FROM issues WHERE project = {{id:int}} ORDER BY deleted {direction}, id LIMIT 1"
            ),
        ),
        owner.to_owned(),
    ];
    let node = &mut start_node(&capturing_origins(&shop, "", &rules));
    let steps = [
        ("UPDATE issues SET title = 'x' WHERE id IN (1000, 2000, 396000)", ""),
        ("DELETE FROM issues WHERE id = 4000", ""),
        ("INSERT INTO issues VALUES (1, 1, 1, '2027-01-01', 'gone', 1, 7)", ""),
        ("UPDATE issues SET title = 'y' WHERE id = 398000", r#"l:1=[{"t":"y"}]"#),
        // `OFFSET` has skipped that row.
        ("UPDATE issues SET deleted = 1 WHERE id = 400000", r#"l:1=[{"t":"x"}]"#),
        ("UPDATE issues SET project = 2 WHERE id = 398000", r#"l:1=[{"t":"i394"}] l:2=[{"t":"y"}]"#),
        ("UPDATE issues SET created = '2027-01-01' WHERE id = 8000", r#"l:1=[{"t":"x"}]"#),
    ];
    check_steps(&shop, node, "l:1 l:2", &steps);
    let steps = [
        ("INSERT INTO comments VALUES (1, 2000); UPDATE issues SET project = 2 WHERE id = 10000", ""),
        ("INSERT INTO comments VALUES (2, 400000)", r#"c:1=[{"n":1},{"n":0}]"#),
        ("DELETE FROM comments WHERE id = 1", ""),
        ("DELETE FROM issues WHERE id = 400000", r#"c:1=[{"n":0},{"n":0}]"#),
    ];
    check_steps(&shop, node, "c:1 c:2", &steps);
    let steps = [
        ("UPDATE users SET name = 'other' WHERE id = 3; INSERT INTO users VALUES (4, 7, 'new')", ""),
        ("UPDATE users SET name = 'ann' WHERE id = 1", "o:7:2000=ann"),
        ("UPDATE users SET tenant = 8 WHERE id = 2", "o:7:1000=nil"),
    ];
    check_steps(&shop, node, "o:7:1000 o:7:2000", &steps);
    let steps = [
        ("UPDATE issues SET title = 'z' WHERE id = 20000; DELETE FROM issues WHERE id = 21000", ""),
        ("INSERT INTO issues VALUES (400001, 1, 1, NULL, 'top', 5, 7)", r#"top:0=[{"t":"top"}]"#),
    ];
    check_steps(&shop, node, "top:0", &steps);
    let steps = [
        ("UPDATE issues SET deleted = 3 WHERE id = 23000; DELETE FROM issues WHERE id = 25000", ""),
        ("UPDATE issues SET title = 'first' WHERE id = 1000", r#"n:2=[{"t":"first"}]"#),
    ];
    check_steps(&shop, node, "n:2", &steps);
    assert_eq!([stat(node, "wide_loads"), stat(node, "capture_wide_invalidations")], [0, 0], "{}", node.log());
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres_keeps_a_list_while_rows_behind_it_change() {
    check_pages(DatabaseKind::Postgres);
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_keeps_a_list_while_rows_behind_it_change() {
    check_pages(DatabaseKind::MariaDb);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn the_second_query_uses_the_index_of_the_rule_and_a_bulk_update_spares_other_keys() {
    let shop = Database::start_with_log(DatabaseKind::Postgres);
    shop.execute(
        "CREATE TABLE users (id INT PRIMARY KEY, email TEXT, kind TEXT, deleted DATE);
         INSERT INTO users SELECT n, 'e' || n, 'person' FROM generate_series(1, 9000) n;
         CREATE UNIQUE INDEX ON users (kind, email) WHERE deleted IS NULL; ANALYZE users;
         CREATE TABLE posts AS SELECT n AS id, n AS author FROM generate_series(1, 20) n; ALTER TABLE posts ADD PRIMARY KEY (id)",
    );
    let joined = "SELECT email FROM posts p JOIN users u ON u.id = p.author WHERE p.id = {id:int}";
    let mut rules: Vec<String> = (0..10).map(|number| rule(&format!("r{number}"), joined, "")).collect();
    rules.push(rule("e", "SELECT id FROM users WHERE kind = 'person' AND email = {id} AND deleted IS NULL", ""));
    let mut node = start_node(&capturing_origins(&shop, "", &rules));
    node.check("GET e:e1", r#""1""#);
    let log = std::fs::read_to_string(shop.log()).unwrap();
    let start = log.rfind("(SELECT 0 AS n").expect("the log has the query");
    let query = log[start..].lines().next().unwrap().replace("$1", "'e1'");
    let plan = format!("{:?}", shop.connect().rows(&format!("EXPLAIN {query}")));
    assert!(plan.contains("Index") && !plan.contains("Seq Scan"), "{plan}");

    let keys: String = (0..10).flat_map(|number| (1..=5).map(move |id| format!(" r{number}:{id}"))).collect();
    node.text(&format!("MGET{keys} r0:99 e:e5"));
    shop.execute("UPDATE users SET email = email || '.' WHERE id = 5 OR id > 4000");
    sync(&mut node);
    node.check(&format!("EXISTS{keys}"), "40");
    let loads = stat(&mut node, "loads");
    node.check("MGET r0:99 e:e1", r#"[nil, "1"]"#);
    assert_eq!(stat(&mut node, "loads"), loads);
    node.check("MGET r9:5 e:e5", r#"["e5.", nil]"#);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_count_that_needs_old_rows_is_named_and_costs_no_second_query() {
    let shop = tracker(DatabaseKind::Postgres);
    let rules = [
        list("l", "SELECT title FROM issues WHERE project = {id:int} ORDER BY id LIMIT 10"),
        rule("n", "SELECT count(*) FROM issues WHERE project = {id:int}", ""),
    ];
    let file = capturing_origins(&shop, "", &rules);
    let check = || Launch::new().args(&format!("origins check {file}")).run().stdout;
    let output = check();
    assert!(
        matches("*ALTER TABLE public.issues REPLICA IDENTITY FULL*rule n:*advice: The log lacks*", &output),
        "{output}"
    );
    assert_eq!(output.matches("The log lacks old values").count(), 1, "{output}");
    let mut node = start_node(&file);
    for _ in 0..20 {
        node.check("GET n:1", r#""200""#);
        node.check("DEL n:1", "1");
    }
    assert_eq!(stat(&mut node, "read_set_queries"), 1);
    wait_until("the rule is logged", || matches("*too many rows*full replica identity*n:*", &node.log()));
    shop.execute("ALTER TABLE issues REPLICA IDENTITY FULL");
    sync(&mut node);
    check_steps(&shop, &mut node, "n:1 n:2", &[("DELETE FROM issues WHERE id = 1000", "n:2=199")]);
    assert!(!check().contains("The log lacks"));
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_ignores_rows_with_a_time_of_deletion_but_not_the_zero_date() {
    let shop = Database::start_with_log(DatabaseKind::MariaDb);
    let types = ["DATE NULL", "DATETIME(6) NULL", "TIMESTAMP NULL", "DATE NOT NULL", "DATETIME NOT NULL"];
    let mut rules = Vec::new();
    for (at, column) in types.iter().enumerate() {
        shop.execute(&format!("CREATE TABLE t{at} (id INT PRIMARY KEY, tenant INT, deleted {column})"));
        let query = format!("SELECT concat('n', count(*)) FROM t{at} WHERE tenant = {{id:int}} AND deleted IS NULL");
        rules.push(rule(&format!("t{at}"), &query, ""));
    }
    let node = &mut start_node(&capturing_origins(&shop, "", &rules));
    for (at, column) in types.iter().enumerate() {
        // The server takes the zero date for NULL in a column that cannot be NULL.
        let never = if column.ends_with("NOT NULL") { "'0000-00-00'" } else { "NULL" };
        let steps = [
            (format!("INSERT INTO t{at} VALUES (1, 1, '2024-01-01')"), String::new()),
            (format!("SET sql_mode = ''; INSERT INTO t{at} VALUES (2, 1, {never})"), format!("t{at}:1=n1")),
            (format!("SET sql_mode = ''; UPDATE t{at} SET deleted = '2024-01-02' WHERE id = 2"), format!("t{at}:1=n0")),
            (format!("DELETE FROM t{at} WHERE id = 1"), String::new()),
        ];
        check_steps(&shop, node, &format!("t{at}:1"), &steps.each_ref().map(|(sql, keys)| (&**sql, &**keys)));
    }
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_follows_a_list_that_ends_on_a_date_which_its_mode_forbids() {
    let shop = Database::start_with_log(DatabaseKind::MariaDb);
    shop.execute(
        "SET sql_mode = ''; CREATE TABLE posts (id INT PRIMARY KEY, blog INT, place INT, day DATE, at DATETIME, title TEXT);
         INSERT INTO posts VALUES (1, 1, 0, '2019-01-01', '2019-01-01', 'a'), (2, 1, 0, '2020-01-00', '2020-01-00 10:00', 'b'),
           (3, 1, 0, '2021-01-01', '2021-01-01', 'c'); SET GLOBAL sql_mode = 'TRADITIONAL'",
    );
    let rules = [("d", "day"), ("a", "at"), ("p", "place, day")].map(|(prefix, order)| {
        list(prefix, &format!("SELECT title AS t FROM posts WHERE blog = {{id:int}} ORDER BY {order} LIMIT 2"))
    });
    let node = &mut start_node(&capturing_origins(&shop, "", &rules));
    for key in ["d:1", "a:1", "p:1"] {
        for (id, expected) in [(1, r#"[{"t":"x"},{"t":"b"}]"#), (2, r#"[{"t":"x"},{"t":"x"}]"#)] {
            let update = format!("SET sql_mode = ''; UPDATE posts SET title = 'x' WHERE id = {id}");
            check_steps(&shop, node, key, &[(&update, &format!("{key}={expected}"))]);
        }
        shop.execute("SET sql_mode = ''; UPDATE posts SET title = IF(id = 1, 'a', 'b')");
        sync(node);
    }
}
