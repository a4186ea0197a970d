//! Rules and mappings of a capturing origin, while their file and their tables change.

use crate::capture::{capturing_origins, shop, start_node, sync};
use crate::origin::sql::rule;
use crate::origin::stat;
use larder_tests::database::{Database, DatabaseKind};
use larder_tests::{Node, wait_until};

const NAME: &str = "SELECT name FROM products WHERE id = {id:int}";
const CENTS: &str = "SELECT cents FROM products WHERE id = {id:int}";
const MAPPING: &str = "[[invalidate]]\norigin = 'shop'\ntable = 'products'\nkeys = ['page:{id}']\n";

fn reload(node: &mut Node, shop: &Database, sections: &[String]) {
    node.check(&format!("CONFIG SET origins {}", capturing_origins(shop, "", sections)), "OK");
    sync(node);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_reload_reaches_the_reader() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute("CREATE TABLE stock (id INT PRIMARY KEY, count INT); INSERT INTO stock VALUES (1, 5)");
    let mut sections = vec![rule("name", NAME, "")];
    let mut node = start_node(&capturing_origins(&shop, "", &sections));
    node.check("GET name:2", "tea");
    node.check("SET page:2 unfollowed", "OK");
    let gaps = stat(&mut node, "capture_gaps");

    sections.extend([rule("cents", CENTS, ""), MAPPING.to_owned()]);
    reload(&mut node, &shop, &sections);
    assert_eq!(stat(&mut node, "capture_gaps"), gaps);
    node.check("EXISTS name:2", "1");
    node.check("EXISTS page:2", "0");
    node.check("GET cents:1", r#""499""#);
    node.check("MSET page:1 old page:2 kept", "OK");
    shop.execute("UPDATE products SET cents = 599 WHERE id = 1");
    sync(&mut node);
    node.check("MGET cents:1 page:1 page:2", r#"["599", nil, "kept"]"#);

    sections.push(rule("stock", "SELECT count FROM stock WHERE id = {id:int}", ""));
    reload(&mut node, &shop, &sections);
    node.check("GET stock:1", r#""5""#);
    shop.execute("UPDATE stock SET count = 4");
    sync(&mut node);
    node.check("GET stock:1", r#""4""#);

    sections.push(rule("odd", "SELECT ) {id}", ""));
    let command = format!("CONFIG SET origins {}", capturing_origins(&shop, "", &sections));
    node.check_matches(&command, "ERR CONFIG SET failed*query: cannot tell which tables*");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_missing_table_concerns_only_its_own_keys() {
    let shop = shop(DatabaseKind::Postgres);
    let absent = "[[invalidate]]\norigin = 'shop'\ntable = 'users'\nkeys = ['user:{id}']\n".to_owned();
    let mut node = start_node(&capturing_origins(&shop, "", &[rule("name", NAME, ""), absent]));
    node.check("GET name:1", "honey");
    node.check("SET user:1 ada", "OK");
    sync(&mut node);
    node.check("EXISTS user:1", "0");
    node.check_range("TTL name:1", 1800..=7200);
    wait_until("the table is named in the log", || node.log().contains("there is no table"));
    assert_eq!(node.log().matches("there is no table").count(), 1, "{}", node.log());
    assert!(stat(&mut node, "capture_errors") > 0);
}
