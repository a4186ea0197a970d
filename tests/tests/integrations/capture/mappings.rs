//! A mapping removes all keys that its pattern can produce, and no others.

use super::{capturing_origins, start_cluster, start_node, sync};
use crate::origin::wait_for_reply;
use larder_tests::database::{Database, DatabaseKind};
use larder_tests::{Node, TestClient};

const MAPPING: &str = "[[invalidate]]\norigin = 'shop'\ntable = 'users'\ntags = ['team:{id}']\n\
    keys = ['user:{id}', 'owes:{owes}', 'born:{born}', 'code:{code}:page']\n";
const OF_ROW: &str = "user:42 owes:-1234567890.50 owes:-1234567890.5 born:2001-02-03 code:US:page";
const OF_OTHER_ROWS: &str = "user:7 owes:2.00 born:1999-12-31 code:FR:page";
const FOREIGN: &str = "user:42:session user:next-id owes:2.00:lock born:today code:US code:US:draft:page";

/// A database, and the file with the mapping.
fn users(product: DatabaseKind) -> (Database, String) {
    let shop = Database::start_with_log(product);
    shop.execute("CREATE TABLE users (id INT PRIMARY KEY, owes DECIMAL(14,2), born DATE, code CHAR(5))");
    let file = capturing_origins(&shop, "", &[MAPPING.to_owned()]);
    (shop, file)
}

fn fill(client: &mut TestClient) {
    for key in [OF_ROW, OF_OTHER_ROWS, FOREIGN].join(" ").split(' ') {
        client.check(&format!("SET {key} v"), "OK");
    }
    client.check_all(&["CACHE.SET list v TAGS 1 team:7", "CACHE.SET own v TAGS 1 team:leads"], "OK");
}

#[track_caller]
fn check_keys(client: &mut TestClient, keys: &[&str], expected: &str) {
    for key in keys.join(" ").split(' ') {
        client.check(&format!("GET {key}"), expected);
    }
}

#[track_caller]
fn check_all_removed(client: &mut TestClient) {
    check_keys(client, &[OF_ROW, OF_OTHER_ROWS, "list"], "nil");
    check_keys(client, &[FOREIGN, "own"], "v");
}

fn check_changes(shop: &Database, client: &mut TestClient) {
    fill(client);
    shop.execute("INSERT INTO users VALUES (42, -1234567890.5, '2001-02-03', 'US')");
    sync(client);
    check_keys(client, &[OF_ROW], "nil");
    if shop.product != DatabaseKind::Sqlite {
        check_keys(client, &[OF_OTHER_ROWS, "list"], "v");
    }
    shop.execute("ALTER TABLE users ADD note TEXT");
    sync(client);
    check_all_removed(client);
}

#[test]
fn sqlite_with_a_replica() {
    let (shop, file) = users(DatabaseKind::Sqlite);
    let mut node = start_node(&file);
    let mut replica = Node::start_with(&[]);
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", node.address().port()), "OK");
    wait_for_reply(&mut replica, "INFO replication", "*master_link_status:up*");
    check_changes(&shop, &mut node);
    node.check("SET end v", "OK");
    wait_for_reply(&mut replica, "GET end", "v");
    check_all_removed(&mut replica);
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb() {
    let (shop, file) = users(DatabaseKind::MariaDb);
    check_changes(&shop, &mut start_node(&file));
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres_in_a_cluster_and_after_a_gap() {
    let (shop, file) = users(DatabaseKind::Postgres);
    shop.execute("ALTER ROLE shop SET DateStyle = German");
    let cluster = start_cluster(3, 0, &file);
    let mut client = cluster.client(0);
    check_changes(&shop, &mut client);
    fill(&mut client);
    shop.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_replication");
    wait_for_reply(&mut client, "GET user:7", "nil");
    sync(&mut client);
    check_all_removed(&mut client);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres_has_dates_and_numbers_with_letters() {
    let (shop, file) = users(DatabaseKind::Postgres);
    shop.execute("INSERT INTO users VALUES (1, 'NaN', 'infinity', 'US'), (2, 0, '0044-03-15 BC', 'IT')");
    let mut node = start_node(&file);
    for statement in ["UPDATE users SET code = 'FR'", "TRUNCATE users"] {
        node.check(r#"MSET owes:NaN v born:infinity v "born:0044-03-15 BC" v born:today v"#, "OK");
        shop.execute(statement);
        sync(&mut node);
        node.check("KEYS *", r#"["born:today"]"#);
    }
}

/// The log lacks the old value, so all keys are removed, too.
#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres_names_a_key_whose_column_has_a_colon() {
    let (shop, file) = users(DatabaseKind::Postgres);
    shop.execute("INSERT INTO users VALUES (1, 0, NULL, 'a:b'), (2, 0, NULL, 'c:d')");
    let mut node = start_node(&file);
    node.check("MSET code:a:b:page v code:c:d:page v code:US:draft:page v", "OK");
    shop.execute("UPDATE users SET owes = 1");
    sync(&mut node);
    node.check("KEYS *", r#"["code:US:draft:page"]"#);
    assert!(node.log().contains("write {column:any}"), "{}", node.log());
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_names_filled_numbers_and_texts_of_any_collation() {
    let (shop, file) = users(DatabaseKind::MariaDb);
    shop.execute("ALTER TABLE users MODIFY id INT(5) ZEROFILL, MODIFY owes DECIMAL(5,2) ZEROFILL");
    shop.execute("INSERT INTO users VALUES (42, 1.5, NULL, 'a:b')");
    let mut node = start_node(&file);
    let update = |node: &mut Node, keys: &str, change: &str| {
        sync(node);
        node.check(&format!("MSET code:US:page v {} v", keys.replace(' ', " v ")), "OK");
        shop.execute(&format!("UPDATE users SET born = coalesce(born + INTERVAL 1 DAY, '2001-01-01'){change}"));
        sync(node);
    };
    for collation in ["utf8mb4_polish_ci", "latin1_german2_ci", "cp1251_general_ci"] {
        shop.execute(&format!("ALTER TABLE users MODIFY code VARCHAR(5) COLLATE {collation}"));
        update(&mut node, "user:42 user:00042 owes:1.5 owes:001.50 code:a:b:page", "");
        node.check("KEYS *", r#"["code:US:page"]"#);
    }
    // In cp1251, these two letters have the bytes of another letter in UTF-8.
    update(&mut node, "code:Рё:page", ", code = _utf8mb4'Рё'");
    node.check("DBSIZE", "0");
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_names_the_utf8_that_is_stored_through_a_latin1_connection() {
    let (shop, file) = users(DatabaseKind::MariaDb);
    shop.execute("INSERT INTO users VALUES (42, 1.5, NULL, _latin1'é€')");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text.replace(&shop.url(), &format!("{}?charset=latin1", shop.url()))).unwrap();
    let mut node = start_node(&file);
    for charset in ["latin1", "utf8mb4"] {
        shop.execute(&format!("ALTER TABLE users MODIFY code VARCHAR(5) CHARACTER SET {charset}"));
        sync(&mut node);
        node.check("MSET code:é€:page v code:US:page v", "OK");
        shop.execute("UPDATE users SET owes = owes + 1");
        sync(&mut node);
        node.check("KEYS *", r#"["code:US:page"]"#);
    }
}
