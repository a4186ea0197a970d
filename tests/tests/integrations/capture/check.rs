//! `larder origins check` for an origin with `capture`.

use crate::capture::{capturing_origins, shop};
use crate::origin::sql::rule;
use larder_tests::database::{DatabaseKind, PASSWORD};
use larder_tests::{Launch, ProgramOutput, matches};

const NAME: &str = "SELECT name FROM products WHERE id = {id:int}";

fn check(file: &str) -> ProgramOutput {
    Launch::new().args(&format!("origins check {file}")).run()
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn the_printed_statements_provide_what_is_missing() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute("CREATE TABLE notes (text TEXT); INSERT INTO notes VALUES ('a')");
    let rules = [rule("name", NAME, ""), rule("note", "SELECT text FROM notes WHERE text = {id}", "")];
    let file = capturing_origins(&shop, "create-publication = false", &rules);
    let first = check(&file);
    assert_eq!(first.status.code(), Some(1), "{first:?}");
    assert!(matches("*FAULT: *CREATE PUBLICATION*", &first.stdout), "{first:?}");
    let changed = "SELECT ((SELECT count(*) FROM pg_publication) + (SELECT count(*) FROM pg_replication_slots))::text";
    assert_eq!(shop.connect().value(changed), "0");

    let statements =
        first.stdout.lines().filter(|line| line.starts_with("    ALTER ") || line.starts_with("    CREATE "));
    statements.for_each(|statement| shop.execute(statement));
    shop.execute("UPDATE notes SET text = 'b'");
    let second = check(&file);
    assert!(second.status.success(), "{second:?}");
    assert!(matches("*rule name:*Depends on the rows of public.products where id = *", &second.stdout), "{second:?}");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn rules_and_mappings_that_cannot_be_followed_are_faults() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute("CREATE FUNCTION total() RETURNS bigint LANGUAGE sql AS 'SELECT sum(cents) FROM products'");
    shop.execute("CREATE VIEW totals AS SELECT total() AS cents");
    let sections = [
        rule("total", "SELECT cents + {id:int} FROM totals", ""),
        "[[invalidate]]\norigin = 'shop'\ntable = 'products'\nkeys = ['page:{slug}']\n".to_owned(),
    ];
    let output = check(&capturing_origins(&shop, "", &sections));
    assert_eq!(output.status.code(), Some(1));
    let expected = "*rule total:*FAULT: cannot tell which tables*invalidate page:*FAULT: *has no column slug*";
    assert!(matches(expected, &output.stdout), "{output:?}");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_publication_that_the_node_can_create_is_no_fault() {
    let shop = shop(DatabaseKind::Postgres);
    let rules = [rule("name", NAME, "")];
    let output = check(&capturing_origins(&shop, "", &rules));
    assert!(output.status.success() && output.stdout.contains("the node will run this itself"), "{output:?}");
    assert_eq!(shop.connect().value("SELECT count(*)::text FROM pg_publication"), "0");

    shop.execute(&format!(
        "CREATE ROLE cache LOGIN REPLICATION PASSWORD '{PASSWORD}'; GRANT SELECT ON products TO cache"
    ));
    let url = format!("url = '{}'", shop.url().replace("shop@", "cache@"));
    let output = check(&capturing_origins(&shop, &url, &rules));
    assert!(matches("*FAULT: the publication larder does not exist (the role may not*", &output.stdout), "{output:?}");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_restricted_user_is_not_told_what_is_missing() {
    let shop = shop(DatabaseKind::Postgres);
    let mut node =
        crate::origin::start(&capturing_origins(&shop, "create-publication = false", &[rule("p", NAME, "")]));
    crate::origin::wait_for_reply(&mut node, "CACHE.SYNC shop TIMEOUT 300", "TIMEOUT *CREATE PUBLICATION*");
    node.check_all(&["ACL SETUSER app on >secret ~p:* +@all -info", "AUTH app secret"], "OK");
    for command in ["CACHE.SYNC shop TIMEOUT 300", "CACHE.RULE EXPLAIN p:1"] {
        let reply = node.text(command);
        assert!(reply.contains("shop") && !reply.contains("PUBLICATION"), "{reply}");
    }
}
