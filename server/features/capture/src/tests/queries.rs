//! What queries depend on.

use super::{catalog, name, plan_of, query, relation};
use crate::analysis::{QueryRole, TableRead, analyze};
use crate::{Dialect, PartKind, Problem, Query, RelationKind, check_query};

/// Each occurrence, as `table(column=part)` or as `table[columns that are read]`, in alphabetical order. `?` is a
/// doubt.
fn summary(dialect: Dialect, sql: &str, describe: fn(&TableRead) -> String) -> String {
    let found = analyze(dialect, &catalog(), sql, &[PartKind::Text; 2], QueryRole::Alone);
    let mut reads: Vec<String> = found.reads.iter().map(describe).collect();
    reads.sort();
    reads.extend(found.doubts.first().map(|_| "?".to_owned()));
    reads.join(" ")
}

fn bindings(read: &TableRead) -> String {
    let mut all: Vec<String> = read.bindings.iter().map(|it| format!("{}={}", it.column, it.part + 1)).collect();
    all.extend(read.join.iter().map(|it| format!("{}={}.{}", it.column, it.source.table.name, it.source_column)));
    format!("{}({})", read.table.name, all.join(","))
}

fn columns(read: &TableRead) -> String {
    let names = read.columns.as_ref().map(|it| it.iter().map(String::as_str).collect::<Vec<_>>().join(","));
    format!("{}[{}]", read.table.name, names.as_deref().unwrap_or("any"))
}

#[test]
fn required_equalities_bind_columns() {
    for (sql, expected) in [
        ("SELECT * FROM t WHERE ID = $1;", "t(id=1)"),
        ("SELECT 1 FROM shop.t a WHERE $1 = a.x AND (y IN ( $2 ) AND (id > 1 OR id < 0))", "t(x=1,y=2)"),
        ("SELECT 1 FROM t WHERE (x, y) = ( $1 , $2 )", "t(x=1,y=2)"),
        ("SELECT 1 FROM t JOIN u ON u.t_id = t.id WHERE t.id = $1", "t(id=1) u(t_id=1)"),
        ("SELECT 1 FROM t, u WHERE t_id = t.id AND t_id = $1", "t(id=1) u(t_id=1)"),
        ("SELECT 1 FROM t LEFT JOIN u ON u.t_id = t.id WHERE t.id = $1", "t(id=1) u(t_id=1)"),
        ("SELECT 1 FROM t LEFT JOIN u ON u.t_id = t.id AND t.id = $1", "t() u()"),
        ("SELECT 1 FROM t LEFT JOIN u ON u.t_id = t.id AND u.t_id = $1", "t() u(t_id=1)"),
        ("SELECT 1 FROM t RIGHT JOIN u ON u.t_id = t.id AND u.t_id = $1 AND x = $2", "t(x=2) u()"),
        ("SELECT 1 FROM t LEFT JOIN u USING (id) WHERE id = $1", "t(id=1) u(id=1)"),
        ("SELECT 1 FROM t a JOIN t b ON b.id = a.x WHERE a.id = $1", "t(id=1) t(id=t.x)"),
        (
            "SELECT 1 FROM t LEFT JOIN u ON z = x LEFT JOIN w ON w.id = t_id WHERE t.id = $1",
            "t(id=1) u(z=t.x) w(id=u.t_id)",
        ),
        ("SELECT 1 FROM u JOIN t ON t.id = t_id WHERE u.id = $1 AND z = $2 AND x = $2", "t(x=2,id=u.t_id) u(id=1,z=2)"),
        ("SELECT 1 FROM u JOIN t ON t.id = t_id WHERE z = $2 AND x = $2", "t(x=2) u(z=2)"),
        ("SELECT 1 FROM u JOIN t ON y = t_id WHERE u.id = $1 AND z = $2 AND x = $2", "t(x=2) u(id=1,z=2)"),
        ("SELECT 1 FROM u LEFT JOIN t ON z = x WHERE t.id = $1", "t(id=1) u()"),
        ("SELECT 1 FROM t JOIN u ON z = x OR z = y WHERE t.id = $1", "t(id=1) u()"),
        ("SELECT 1 FROM t JOIN first_ten f ON f.id = t.y WHERE t.id = $1", "t() t(id=1)"),
        ("SELECT 1 FROM u JOIN plain ON renamed = z WHERE u.id = $1", "t(x=u.z) u(id=1)"),
        ("SELECT 1 FROM w a JOIN w b ON b.title = a.code WHERE a.id = $1", "w(id=1) w(title=w.code)"),
        ("SELECT 1 FROM t WHERE id IN (SELECT t_id FROM u WHERE z = $1)", "t(id=u.t_id) u(z=1)"),
        ("SELECT 1 FROM t WHERE id = $1 AND x IN (SELECT z FROM u)", "t(id=1) u(z=t.x)"),
        ("SELECT 1 FROM t WHERE id = $1 AND x IN (SELECT z FROM u LIMIT 1)", "t(id=1) u()"),
        ("SELECT 1 FROM t WHERE id = $1 AND x NOT IN (SELECT z FROM u)", "t(id=1) u()"),
        ("SELECT 1 FROM t WHERE y = 1 OR id IN (SELECT t_id FROM u WHERE z = $1)", "t() u(z=1)"),
        (
            "SELECT 1 FROM of_owner o JOIN t ON x = o.id JOIN u ON z = y WHERE o.id = $1",
            "bypassed(id=1) t(x=1) u(z=t.y) ?",
        ),
        ("SELECT 1 FROM w WHERE UPPER(code) = upper( $1 ) AND title = lower( $2 )", "w(code=1,title=2)"),
        ("SELECT 1 FROM w WHERE lower(id) = $1", "w()"),
        ("SELECT (SELECT count(*) FROM u WHERE t_id = t.id) FROM t WHERE id = $1", "t(id=1) u(t_id=1)"),
        ("SELECT 1 FROM t WHERE NOT EXISTS (SELECT 1 FROM u WHERE t.x = $1 AND z = t.x)", "t() u()"),
        ("SELECT 1 FROM t WHERE x = $1 AND EXISTS (SELECT 1 FROM u WHERE id = $2 )", "t(x=1) u(id=2)"),
        ("SELECT id FROM t WHERE x = $1 UNION SELECT id FROM u", "t(x=1) u()"),
        ("SELECT 1 FROM (SELECT x AS k FROM t UNION ALL SELECT z FROM u) s WHERE k = $1", "t(x=1) u(z=1)"),
        ("SELECT 1 FROM (SELECT x FROM t LIMIT 3) s WHERE x = $1", "t()"),
        ("SELECT 1 FROM (SELECT x FROM t WHERE x = $1 LIMIT 3) s JOIN u ON z = s.x", "t(x=1) u(z=1)"),
        ("SELECT 1 FROM (SELECT x, rank() OVER (ORDER BY y) AS r FROM t) s WHERE x = $1", "t()"),
        ("SELECT 1 FROM (SELECT x, y, count(*) AS n FROM t GROUP BY x) s WHERE x = $1 AND y = $2", "t(x=1)"),
        ("WITH c AS (SELECT * FROM t) SELECT 1 FROM c a, c b WHERE a.id = $1", "t() t(id=1)"),
        ("WITH t AS (SELECT z AS id FROM u) SELECT 1 FROM t WHERE id = $1", "u(z=1)"),
        (
            "WITH RECURSIVE c AS (SELECT id FROM t UNION SELECT t.id FROM t JOIN c ON x = c.id) SELECT 1 FROM c \
             WHERE id = $1",
            "t() t()",
        ),
        ("SELECT 1 FROM nested WHERE renamed = $1", "t(x=1)"),
        ("SELECT 1 FROM first_ten WHERE id = $1", "t()"),
        ("SELECT 1 FROM g WHERE twice = $1", "g()"),
        ("SELECT 1 FROM w WHERE price = $1 AND title = $2", "w(title=2)"),
        ("SELECT 1 FROM t JOIN w ON code = x WHERE x = $1", "t(x=1) w()"),
        ("SELECT net(x), lower('A') FROM t WHERE id = $1", "t(id=1)"),
        ("SELECT stock(x) FROM t WHERE id = $1", "t(id=1) ?"),
        ("SELECT other.lower(x) FROM t", "t() ?"),
        ("SELECT 1 FROM guarded WHERE id = $1", "guarded(id=1) u()"),
        ("SELECT 1 FROM bypassed WHERE id = $1", "bypassed(id=1)"),
        ("SELECT 1 FROM of_owner WHERE id = $1", "bypassed(id=1) ?"),
        ("SELECT 1 FROM missing", "?"),
        ("SELECT 1 FROM endless", "?"),
        ("SELECT 1 FROM t; SELECT 1 FROM u", "?"),
        ("CALL report( $1 )", "?"),
    ] {
        for dialect in [Dialect::Postgres, Dialect::Mysql] {
            assert_eq!(summary(dialect, sql, bindings), expected, "{dialect:?}: {sql}");
        }
    }
}

#[test]
fn other_conditions_bind_nothing() {
    let check = |dialect: Dialect, condition: &str| {
        assert_eq!(summary(dialect, &format!("SELECT 1 FROM t WHERE {condition}"), bindings), "t()", "{condition}");
    };
    for condition in [
        "x = $1 OR y = 1",
        "x = $1 AND y = 1 OR id = 1",
        "NOT x = $1",
        "x NOT IN ( $1 )",
        "x IN ( $1 , $2 )",
        "x >= $1",
        "x = $1 + 1",
        "x = $0",
        "abs(x) = $1",
        "CASE WHEN x = $1 THEN false ELSE true END",
    ] {
        check(Dialect::Postgres, condition);
        check(Dialect::Mysql, condition);
    }
    for condition in ["x = ANY( $1 )", "x = $1::numeric", "x = $1::varchar(2)::int"] {
        check(Dialect::Postgres, condition);
    }
    for condition in ["x = $1 AND y XOR id", "x = $1 AND y || id", "x = $1 AND BINARY y = 1 OR id = 1"] {
        check(Dialect::Mysql, condition);
    }
}

#[test]
fn each_dialect_has_its_own_forms() {
    for (sql, expected) in [
        ("SELECT 1 FROM t WHERE x = $1::bigint AND y::text = ANY(ARRAY[ $2 ])", "t(x=1,y=2)"),
        ("SELECT 1 FROM w WHERE code = $1::int::text AND uid = $2::uuid", "w(uid=2)"),
        ("SELECT 1 FROM t FULL JOIN u USING (id) WHERE id = $1", "t() u()"),
        ("SELECT 1 FROM t NATURAL JOIN u WHERE id = $1", "t(id=1) u(id=1)"),
        ("SELECT 1 FROM t AS s (x, id) WHERE x = $1", "t(id=1)"),
        ("SELECT 1 FROM (SELECT DISTINCT ON (y) x FROM t) s WHERE x = $1", "t()"),
        ("SELECT 1 FROM t, LATERAL (SELECT z FROM u WHERE t_id = t.id LIMIT 1) s WHERE t.id = $1", "t(id=1) u(t_id=1)"),
        (
            "SELECT 1 FROM t WHERE x = $1 AND EXISTS (SELECT 1 FROM u, generate_series(1, 2) x WHERE z = x)",
            "t(x=1) u()",
        ),
        ("SELECT t.stock FROM t", "t() ?"),
        ("SELECT masklen(x), x <<= y, x -|- y, x OPERATOR(pg_catalog.+) y FROM t WHERE id = $1", "t(id=1)"),
        ("SELECT x OPERATOR(shop.+) y FROM t WHERE id = $1", "t(id=1) ?"),
    ] {
        assert_eq!(summary(Dialect::Postgres, sql, bindings), expected, "{sql}");
    }
    for (sql, expected) in [
        ("select `shop`.`t`.`x` AS `x` from `shop`.`t` where (`shop`.`t`.`ID` = $1 )", "t(id=1)"),
        ("SELECT 1 FROM (SELECT x, count(*) AS n FROM t) s WHERE x = $1", "t()"),
        ("SELECT st_contains(x, y), period_diff(x, y) FROM t WHERE id = $1", "t(id=1)"),
        ("SELECT 1 FROM t /*!50000 , u */", "?"),
    ] {
        assert_eq!(summary(Dialect::Mysql, sql, bindings), expected, "{sql}");
    }
}

#[test]
fn the_columns_that_are_read_are_found() {
    for (sql, expected) in [
        ("SELECT x FROM t WHERE id = $1", "t[id,x]"),
        ("SELECT count(*) FROM t", "t[]"),
        ("SELECT 1 FROM t GROUP BY x HAVING max(y) > 1", "t[x,y]"),
        ("SELECT sum(id) OVER (PARTITION BY x) FROM t ORDER BY y", "t[id,x,y]"),
        ("SELECT t.* FROM t JOIN u USING (id)", "t[id,x,y] u[id]"),
        ("SELECT row_to_json(a) FROM t a", "t[id,x,y]"),
        ("SELECT to_json(t.*) FROM t", "t[id,x,y]"),
        ("SELECT (SELECT z FROM u WHERE t_id = y) FROM t", "t[y] u[t_id,z]"),
        ("SELECT renamed FROM plain", "t[x]"),
        ("SELECT x FROM (SELECT DISTINCT x, y FROM t) s", "t[x,y]"),
        ("SELECT x FROM (SELECT x, y FROM t ORDER BY 2 LIMIT 1) s", "t[x,y]"),
        ("SELECT xmin FROM t", "t[any]"),
        ("SELECT twice FROM g", "g[any]"),
    ] {
        assert_eq!(summary(Dialect::Postgres, sql, columns), expected, "{sql}");
    }
}

#[test]
fn declared_tables_settle_doubts() {
    let with = |sql: &str, tables: &[&str]| Query {
        tables: tables.iter().map(|it| (*it).to_owned()).collect(),
        ..query(sql, &[])
    };
    let problem = |query: Query| plan_of(Dialect::Postgres, &catalog(), query).problem(0).map(Problem::to_string);
    assert_eq!(
        problem(with("SELECT stock(1)", &[])).unwrap(),
        "cannot tell which tables the query reads, since the function stock may read tables; name them, as in tables = \
         [\"products\"], or write tables = [] if it reads none"
    );
    assert!(problem(with("SELECT stock(1)", &["v"])).unwrap().starts_with("there is no table v;"));
    assert!(problem(with("SELECT stock(1)", &["remote"])).unwrap().contains("a foreign table"));
    assert!(problem(with("SELECT stock(1)", &["endless"])).is_some());
    assert!(problem(with("SELECT 1 FROM t, remote", &["t"])).unwrap().contains("a foreign table"));
    assert!(problem(with("SELECT 1 FROM t, missing", &["t"])).unwrap().starts_with("there is no table missing;"));

    let plan = plan_of(Dialect::Postgres, &catalog(), with("SELECT stock(1)", &["shop.u", "plain"]));
    assert_eq!(plan.problem(0), None);
    assert!(plan.tables().iter().eq(&[name("t"), name("u")]));

    assert!(check_query(Dialect::Mysql, &with("CALL report()", &[])).is_err());
    assert_eq!(check_query(Dialect::Mysql, &with("CALL report()", &["t"])), Ok(()));
    assert_eq!(check_query(Dialect::Sqlite, &with("PRAGMA user_version", &[])), Ok(()));
}

#[test]
fn functions_of_users_need_tables_or_an_empty_list() {
    let pure = |sql: &str| Query { has_pure_calls: true, ..query(sql, &[PartKind::Integer]) };
    for dialect in [Dialect::Postgres, Dialect::Mysql] {
        let check = |sql: &str| check_query(dialect, &query(sql, &[PartKind::Integer]));
        assert_eq!(check("SELECT upper(x), count(*) FROM t JOIN u USING (id) WHERE id = $1 GROUP BY x"), Ok(()));
        for sql in [
            "SELECT stock(x) FROM t WHERE id = $1",
            "SELECT 1 FROM stock( $1 )",
            "WITH c AS (SELECT 1 FROM t WHERE x IN (SELECT shop.stock(z) FROM u)) SELECT * FROM c",
        ] {
            assert!(matches!(check(sql), Err(Problem::UnknownCall(_))), "{sql}");
            assert_eq!(check_query(dialect, &pure(sql)), Ok(()));
            assert_eq!(plan_of(dialect, &catalog(), pure(sql)).problem(0), None);
        }
        assert!(check_query(dialect, &pure("CALL report()")).is_err());
        assert!(plan_of(dialect, &catalog(), pure("SELECT stock(id) FROM remote")).problem(0).is_some());
    }
}

#[test]
fn explanations_say_what_would_narrow() {
    let plan = plan_of(Dialect::Postgres, &catalog(), query("SELECT y, z FROM t, u WHERE x = $1", &[PartKind::Text]));
    assert_eq!(
        plan.explain(0),
        [
            "Depends on the rows of shop.t where x = {p1}. Updates count if they change x, y.",
            "Each load records its rows of shop.t, since the log lacks their old values.",
            "Depends on the whole table shop.u. Updates count if they change z.",
        ]
    );
    assert_eq!(
        plan.advice(0),
        [
            "Each change of shop.u affects all keys. To narrow that, require an integer, UUID or text column of it to equal a \
          placeholder, or a column of a narrowed table."
        ]
    );
}

#[test]
fn only_a_condition_that_no_id_makes_up_for_needs_old_rows() {
    let mut catalog = catalog();
    catalog.relations.insert(name("t"), relation(RelationKind::Table, "id:other x y"));
    for (rows, count) in [("t WHERE x = $1", 1), ("t WHERE x > $1", 0), ("u WHERE z = $1", 0)] {
        let query = query(&format!("SELECT 1 FROM {rows}"), &[PartKind::Integer]);
        assert_eq!(plan_of(Dialect::Postgres, &catalog, query).tables_lacking_old_rows().len(), count, "{rows}");
    }
}

/// The text of the query for the read sets, without its quotes and with `$` before each part.
fn set_query(dialect: Dialect, sql: &str) -> String {
    let query = plan_of(dialect, &catalog(), query(sql, &[PartKind::Integer; 2])).read_set_query(0);
    let pieces = query.iter().flat_map(|query| query.sql.split('\0').enumerate());
    let text: String =
        pieces.map(|(at, piece)| if at % 2 == 1 { format!("${piece}") } else { piece.to_owned() }).collect();
    text.replace(['"', '`'], "")
}

#[test]
fn the_query_for_read_sets_keeps_the_conditions_that_remove_rows() {
    for (sql, expected) in [
        ("t WHERE x = $1 AND y IS NULL", "WHERE r0.x IN ($1) AND (r0.y IS NULL) LIMIT"),
        ("t WHERE x = $1 AND (y = 1 OR NOT (id > $2 ))", "AND ((r0.y = 1) OR (NOT (r0.id > $2))) LIMIT"),
        ("w WHERE id > 0 AND code = $1 AND title <> 'a'", "AND (r0.id > 0) AND (NOT (r0.title = 'a')) LIMIT"),
        ("w WHERE code = $1 AND title = 'a\\b'", "WHERE r0.code IN ($1) LIMIT"),
        ("t WHERE x = $1 AND y < id", "WHERE r0.x IN ($1) LIMIT"),
        (
            "t LEFT JOIN u ON t_id = t.id AND z IS NULL WHERE t.id = $1",
            "WHERE r0.t_id IN ($1) AND (r0.z IS NULL) LIMIT",
        ),
        // A row of `u` with another value removes one from the result.
        ("t LEFT JOIN u ON t_id = t.id WHERE t.id = $1 AND z IS NULL", "WHERE r0.t_id IN ($1) LIMIT"),
        ("u LEFT JOIN t ON t.id = u.id AND z = 1 WHERE t_id = $1", "WHERE r0.t_id IN ($1) LIMIT"),
    ] {
        for dialect in [Dialect::Postgres, Dialect::Mysql] {
            let found = set_query(dialect, &format!("SELECT 1 FROM {sql}"));
            assert!(found.contains(expected), "{dialect:?}: {sql}: {found}");
        }
    }
}

#[test]
fn only_a_list_whose_later_rows_cannot_matter_has_a_page() {
    for (sql, of_postgres, of_mysql) in [
        ("id FROM t WHERE x = $1 ORDER BY y DESC LIMIT 10 OFFSET 5", true, true),
        ("id, y AS n FROM t WHERE x = $1 ORDER BY n FETCH FIRST 3 ROWS ONLY", true, true),
        ("id FROM t WHERE x = $1 ORDER BY 1 LIMIT 10 OFFSET $2", true, false),
        ("DISTINCT y FROM t WHERE x = $1 ORDER BY y LIMIT 10", true, false),
        ("count(*) FROM t JOIN u ON t_id = t.id WHERE x = $1 GROUP BY t.id ORDER BY y LIMIT 10", true, true),
        ("count(*) FROM t JOIN u ON t_id = t.id WHERE x = $1 GROUP BY z ORDER BY y LIMIT 10", true, false),
        ("id FROM w WHERE code = $1 ORDER BY title LIMIT 10", true, false),
        ("id FROM t WHERE x = $1 LIMIT 21", false, false),
        ("id FROM t WHERE id = $1 ORDER BY id LIMIT 2", false, false),
        ("id FROM t WHERE x = $1 ORDER BY -y LIMIT 10", false, false),
        ("-y AS y FROM t WHERE x = $1 ORDER BY y LIMIT 10", false, false),
        ("y, count(*) AS n FROM t WHERE x = $1 GROUP BY y ORDER BY n LIMIT 10", false, false),
        ("y FROM t WHERE x = $1 GROUP BY ROLLUP (y) ORDER BY y LIMIT 10", false, false),
        ("count(*) OVER () FROM t WHERE x = $1 ORDER BY y LIMIT 10", false, false),
        ("id FROM t WHERE x = $1 AND y < now() ORDER BY y LIMIT 10", false, false),
        ("z FROM t LEFT JOIN u ON t_id = t.id WHERE x = $1 ORDER BY z LIMIT 10", false, false),
        ("count(*) FROM (SELECT id FROM t WHERE x = $1 ORDER BY y LIMIT 10) s", false, false),
        ("id FROM t WHERE x = $1 ORDER BY y FETCH FIRST 3 ROWS WITH TIES", false, false),
    ] {
        let has_page = [Dialect::Postgres, Dialect::Mysql]
            .map(|it| set_query(it, &format!("SELECT {sql}")).contains("larder_edge"));
        assert_eq!(has_page, [of_postgres, of_mysql], "{sql}");
    }
}
