//! Capture: nodes that follow the log of PostgreSQL, MariaDB or SQLite.
//!
//! Run them with `cargo test --workspace --test integrations capture::`. The head of `tests/src/database.rs` says how
//! to run them with MySQL, or with another PostgreSQL.
#![cfg(unix)]

mod audit;
mod check;
mod client_writes;
mod cluster;
mod effects;
mod file;
mod harm;
mod joins;
mod lists;
mod mappings;
mod mysql;
mod outages;
mod postgres;
mod random;
mod routine;
mod rows;
mod sqlite;
mod syncs;
mod unseen;

use crate::origin::sql::origins;
use crate::origin::{WAIT_MAX, stat};
use larder_tests::cluster::Cluster;
use larder_tests::database::{Database, DatabaseKind};
use larder_tests::{Node, TestClient, wait_long};

/// A database with a log, and the table `products (id, name, cents)` with `(1, 'honey', 499)`, `(2, 'tea', 250)` and
/// `(3, 'it''s', NULL)`.
fn shop(product: DatabaseKind) -> Database {
    let shop = Database::start_with_log(product);
    shop.execute("CREATE TABLE products (id INT PRIMARY KEY, name VARCHAR(50), cents INT)");
    shop.execute("INSERT INTO products VALUES (1, 'honey', 499), (2, 'tea', 250), (3, 'it''s', NULL)");
    shop
}

/// Writes a file with the capturing origin `shop`, and returns its path. `fields` are more fields of the origin, and
/// `sections` follow it.
///
/// Unless `fields` sets them, the node may create its publication, a delay is no gap, and no audit repairs a key.
fn capturing_origins(shop: &Database, fields: &str, sections: &[String]) -> String {
    let mut all = format!("capture = true\n{fields}\n");
    let mut defaults = vec![("capture-lag-max", "'10m'"), ("audit-rate", "0")];
    if shop.product == DatabaseKind::Postgres {
        defaults.push(("create-publication", "true"));
    }
    let is_set = |name: &str| fields.lines().any(|line| line.split('=').next().map(str::trim) == Some(name));
    // `origins` takes `capture-url` for the origin's own.
    let url = format!("'{}'", shop.url());
    if fields.contains("url") {
        defaults.push(("url", &url));
    }
    all.extend(defaults.iter().filter(|(name, _)| !is_set(name)).map(|(name, value)| format!("{name} = {value}\n")));
    origins(shop, &all, sections)
}

/// Starts a node with a file of origins, and waits until it captures.
fn start_node(origins: &str) -> Node {
    let mut node = crate::origin::start(origins);
    wait_until_capturing(&mut node);
    node
}

/// Starts a cluster in which each node forwards commands, and waits until all nodes capture. `replicas` is per shard.
fn start_cluster(nodes: usize, replicas: usize, origins: &str) -> Cluster {
    let replicas = replicas.to_string();
    let flags = [
        ("--cluster-replicas", replicas.as_str()),
        ("--origins", origins),
        ("--routing", "forward"),
        ("--forward-timeout", "300000"),
    ];
    let cluster = Cluster::start(nodes, &flags);
    (0..nodes).for_each(|node| wait_until_capturing(&mut cluster.client(node)));
    cluster
}

/// Waits until the node follows the log, and has applied the gap with which that begins.
#[track_caller]
fn wait_until_capturing(client: &mut TestClient) {
    wait_long(WAIT_MAX, "the node captures", || (stat(client, "capturing") > 0, client.text("INFO origins")));
    sync(client);
}

/// Repeats `CACHE.SYNC shop` until it succeeds.
#[track_caller]
fn sync(client: &mut TestClient) {
    wait_long(WAIT_MAX, "CACHE.SYNC succeeds", || {
        let reply = client.text("CACHE.SYNC shop");
        (reply == "OK", reply)
    });
}

/// Caches a key, runs statements, and expects another value after a sync.
#[track_caller]
fn check_change(shop: &Database, node: &mut TestClient, statements: &str, key: &str, expected: &str) {
    let get = format!("GET {key}");
    assert_ne!(node.text(&get), expected, "before {statements}");
    shop.execute(statements);
    sync(node);
    assert_eq!(node.text(&get), expected, "after {statements}");
}

/// Waits until exactly one running node reads the log, and returns it.
#[track_caller]
fn reader_of(cluster: &Cluster) -> usize {
    let mut readers = Vec::new();
    cluster.wait_until("one node reads the log", |cluster| {
        readers = cluster.running_nodes();
        readers.retain(|node| stat(&mut cluster.client(*node), "capture_reader") > 0);
        readers.len() == 1
    });
    readers[0]
}
