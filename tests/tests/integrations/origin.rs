//! Read-through: nodes that load keys from an HTTP server, SQLite, PostgreSQL and MariaDB.
//!
//! Run them with `cargo test --workspace --test integrations origin::`.
//! Tests of a database that is not installed are ignored, unless `CI` is set.
#![cfg(unix)]

mod abandoned_loads;
mod changes;
mod cluster;
mod dashboard;
mod database_limits;
mod http;
mod http_semantics;
mod json;
mod limits;
mod pgbouncer;
mod random_faults;
mod reload;
pub mod sql;
mod sql_tls;
mod sql_values;
mod tools;
mod urls;
mod waits;
pub mod web_server;

pub use larder_tests::WAIT_MAX;
use larder_tests::cluster::{Cluster, ClusterClient};
use larder_tests::{Node, TestClient, wait_long};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

pub fn start(origins: &str) -> Node {
    Node::start_with(&[("--origins", origins), ("--workers", "2")])
}

/// A number of `INFO origins`, added up over all origins.
#[track_caller]
pub fn stat(client: &mut TestClient, name: &str) -> u64 {
    let info = client.text("INFO origins");
    let numbers =
        info.split([':', ',', '\\']).filter_map(|it| it.strip_prefix(name)?.strip_prefix('=')?.parse::<u64>().ok());
    numbers.reduce(|sum, number| sum + number).expect(&info)
}

#[track_caller]
pub fn wait_for_stat(client: &mut TestClient, name: &str, expected: u64) {
    wait_long(WAIT_MAX, &format!("{name} is {expected}"), || {
        (stat(client, name) == expected, client.text("INFO origins"))
    });
}

#[track_caller]
pub fn wait_for_reply(client: &mut TestClient, command: &str, pattern: &str) {
    wait_long(WAIT_MAX, &format!("{command} returns {pattern}"), || {
        let reply = client.text(command);
        (larder_tests::matches(pattern, &reply), reply)
    });
}

/// Makes a replica the primary of its shard. It asks again now and then, since a busy node may refuse or give up.
pub fn fail_over_to(cluster: &Cluster, replica: usize) {
    let mut next_request = Instant::now();
    cluster.wait_until("the replica is promoted", |cluster| {
        if Instant::now() >= next_request {
            ClusterClient::new(vec![cluster.address(replica)]).attempt(&["CLUSTER", "FAILOVER"]);
            next_request = Instant::now() + Duration::from_secs(10);
        }
        !cluster.replicas_of(replica).is_empty()
    });
}

/// Sends commands in one write.
pub fn send_all(client: &mut TestClient, commands: impl IntoIterator<Item = impl AsRef<str>>) {
    let encode = |command: &str| {
        let words: Vec<String> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        format!("*{}\r\n{}", words.len(), words.concat())
    };
    client.send_raw(commands.into_iter().map(|command| encode(command.as_ref())).collect::<String>());
}

/// Sends each request on a connection of its own, which it closes after a short wait without a reply.
fn give_up(address: SocketAddr, requests: &[&str]) {
    let mut streams = Vec::new();
    for request in requests {
        let mut stream = BufReader::new(larder_tests::http::connect(address));
        // The first reply, which is an error in memcached's protocol, shows that the wait has begun.
        stream.get_mut().write_all(format!("PING\r\n{request}\r\n").as_bytes()).unwrap();
        stream.read_line(&mut String::new()).unwrap();
        streams.push(stream);
    }
    for stream in &mut streams {
        stream.get_ref().set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        stream.read_line(&mut String::new()).expect_err("the request waits");
    }
}

/// Expects a named error, a count for it, and nothing in the cache.
#[track_caller]
fn check_failure(client: &mut TestClient, key: &str, kind: &str) {
    let before = stat(client, &format!("errors_{kind}"));
    client.check_matches(&format!("GET {key}"), &format!("ORIGIN {kind}: *"));
    wait_for_stat(client, &format!("errors_{kind}"), before + 1);
    client.check(&format!("EXISTS {key}"), "0");
}
