//! What is derived from queries, and what is not.

use super::*;
use crate::pattern::KeyPattern;
use larder_capture::TableMention;

/// Each table with the columns that equal parts, and `?` if there may be more tables.
fn summary(query: &str) -> String {
    let found = outline_of(&KeyPattern::parse("k:{a}:{b}").unwrap().template(query).unwrap());
    let describe = |read: &TableMention| {
        let columns: Vec<String> = read.columns.iter().map(|(part, column)| format!("{column}={part}")).collect();
        format!("{}({})", table_name(&read.path), columns.join(","))
    };
    found.tables.iter().map(describe).chain(found.doubt.map(|_| "?".to_owned())).collect::<Vec<_>>().join(" ")
}

#[test]
fn required_equalities_are_found() {
    for (query, expected) in [
        ("SELECT * FROM T WHERE Id = {a};", "t(id=1)"),
        ("select 1 from s.\"My \"\"T\" AS m where {a} = m.\"X\" and (y = {b} and z > 1)", "s.\"My \"\"T\"(X=1,y=2)"),
        ("SELECT count(*), x AS from FROM t WHERE x = {a} GROUP BY x LIMIT {b}", "t(x=1)"),
        ("SELECT 1 FROM t LEFT JOIN u ON u.t = t.id, v WHERE t.id = {a} AND y = {b}", "t(id=1) u() v()"),
        ("SELECT (SELECT max(n) FROM t) FROM t WHERE id = {a}", "t(id=1) t()"),
        ("SELECT 1 FROM (SELECT 1 FROM t WHERE x = {a}) s UNION ALL SELECT 2 FROM u", "t(x=1) u()"),
        ("SELECT extract(year FROM d), x IS DISTINCT FROM y, 'FROM u' /* FROM v */ FROM t -- , w", "t()"),
        ("SELECT 1 FROM t WHERE d BETWEEN 1 AND 2 AND x = {a}", "t(x=1)"),
        ("SELECT 1 FROM t WHERE d BETWEEN SYMMETRIC 2 AND 1 AND x = {a}", "t(x=1)"),
        ("SELECT 1 FROM t WHERE y isnull AND z NOTNULL AND t.isnull = {a}", "t(isnull=1)"),
        ("SELECT substring(y FROM 1 FOR key) FROM t WHERE x = {a} FOR KEY SHARE", "t(x=1)"),
        ("SELECT 1 FROM t WHERE x = {a} FOR NO KEY UPDATE", "t(x=1)"),
        ("SELECT 1. FROM t, unnest(tags) tag", "t()"),
        ("SELECT current_date FROM ONLY t WHERE k = {key}", "t(k=0)"),
        ("SELECT 1 FROM t JOIN u ON u.id = {a}", "t() u()"),
        ("SELECT {a}", ""),
        (" ; ", ""),
    ] {
        assert_eq!(summary(query), expected, "{query}");
    }
}

#[test]
fn other_conditions_do_not_narrow() {
    for condition in [
        "x = {a} OR y = 1",
        "(x = {a} OR y = 1) AND z",
        "x = {a} AND y OR z",
        "x = {a} AND y IS DISTINCT FROM 1 OR z",
        "NOT x = {a}",
        "x = {a} ISNULL",
        "x >= {a}",
        "x = {a} + 1",
        "lower(x) = {a}",
        "x = {a}::citext",
        "CASE WHEN y AND x = {a} AND z THEN false ELSE true END",
        "y BETWEEN false AND x = {a}",
        "true = ANY(ARRAY[y AND x = {a} AND z, true])",
    ] {
        assert_eq!(summary(&format!("SELECT 1 FROM t WHERE {condition}")), "t()", "{condition}");
    }
}

#[test]
fn unknown_syntax_and_functions_raise_doubt() {
    for (query, expected) in [
        ("SELECT price_of(id) FROM t WHERE id = {a}", "t(id=1) ?"),
        ("SELECT * FROM s.lower({a})", "?"),
        ("WITH c AS (SELECT 1 FROM t) SELECT 1 FROM c", "?"),
        ("SELECT 1 FROM (t JOIN u USING (id))", "?"),
        ("SELECT 1 FROM t AS s (x, y) WHERE x = {a}", "?"),
        ("SELECT 1 FROM t WHERE x IN (TABLE u)", "?"),
        ("SELECT 1 FROM t WHERE x =", "?"),
        ("SELECT $$ FROM u $$ FROM t", "?"),
        ("SELECT E'\\' FROM u --' FROM t", "?"),
    ] {
        assert_eq!(summary(query), expected, "{query}");
    }
}

#[test]
fn the_script_asks_for_what_it_cannot_know() {
    let origin = |name| format!("[origin.{name}]\nurl = 'postgres://localhost/d'\nlisten = 'c'\n");
    let rule = "[[rule]]\npattern = 'p:{id}'\norigin = 'a'\nquery = 'SELECT f({id})'";
    let file = config::parse(Path::new("o.toml"), &format!("{}{}{rule}", origin("a"), origin("b"))).unwrap();
    let error = |name| script_for(&file, name, &[]).unwrap_err().to_string();
    assert!(error(None).contains("choose among a, b with --origin"));
    assert!(error(Some("c")).contains("no origin 'c'"));
    assert!(error(Some("a")).starts_with("o.toml:10: query: cannot tell which tables it reads, since the function f"));
    let script = script_for(&file, Some("a"), &["t".to_owned()]).unwrap();
    assert!(script.contains("'invalidate-tag origin:a'") && script.contains("larder_attach('t', "), "{script}");
}
