//! Each captured row invalidates the keys of its old and new values, and no others.

use super::{capturing_origins, shop, start_node, sync};
use crate::origin::sql::{NAME, rule};
use larder_tests::database::DatabaseKind;

/// Reads all ids that [`CHANGES`] use, so that each has a value or a negative entry before the next change.
const READ: &str = "MGET p:1 p:2 p:4 p:5";

/// Statements, and the reply to [`READ`] after them. None changes a key twice, which would hide a dropped row.
const CHANGES: [(&str, &str); 8] = [
    ("UPDATE products SET name = 'jam' WHERE id = 1", r#"["jam", "tea", nil, nil]"#),
    ("INSERT INTO products VALUES (4, 'salt', 9)", r#"["jam", "tea", "salt", nil]"#),
    ("UPDATE products SET id = 5 WHERE id = 4", r#"["jam", "tea", nil, "salt"]"#),
    ("DELETE FROM products WHERE id = 5", r#"["jam", "tea", nil, nil]"#),
    ("UPDATE products SET id = id + 3 WHERE id < 3", r#"[nil, nil, "jam", "tea"]"#),
    ("INSERT INTO products VALUES (1, 'oil', NULL), (2, 'rye', 9)", r#"["oil", "rye", "jam", "tea"]"#),
    ("DELETE FROM products WHERE id > 3", r#"["oil", "rye", nil, nil]"#),
    (
        "BEGIN; DELETE FROM products WHERE id = 1; INSERT INTO products VALUES (4, 'fig', 9); \
         UPDATE products SET id = 5 WHERE id = 2; COMMIT",
        r#"[nil, nil, "fig", "rye"]"#,
    ),
];

fn check_changes(product: DatabaseKind) {
    let shop = shop(product);
    let mut node = start_node(&capturing_origins(&shop, "", &[rule("p", NAME, "")]));
    node.check(READ, r#"["honey", "tea", nil, nil]"#);
    node.check("GET p:3", "it's");
    for (statements, expected) in CHANGES {
        shop.execute(statements);
        sync(&mut node);
        assert_eq!(node.text(READ), expected, "after {statements}");
        // Invalidating the whole table would hide a misread row.
        assert_eq!(node.int("EXISTS p:3"), 1, "the key of another row is gone after {statements}");
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn each_row_of_postgres_reaches_its_keys() {
    check_changes(DatabaseKind::Postgres);
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn each_row_of_mariadb_reaches_its_keys() {
    check_changes(DatabaseKind::MariaDb);
}
