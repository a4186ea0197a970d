//! The async client against running servers: Larder, Redis, clusters, and servers that behave badly.

mod addresses;
mod agreement;
mod bad_servers;
mod bytes;
mod cache;
mod chaos;
mod cluster;
mod dedicated_connections;
mod discovery;
mod embedded;
mod redis_cluster;
mod replies;
mod subscriptions;
mod tls;
mod typed;

use larder_client::{Client, Options};
use larder_tests::{Node, WAIT_MAX};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The default options, but with timeouts that only a hang reaches.
pub fn options_for(address: SocketAddr) -> Options {
    Options::new(address.ip().to_string(), address.port()).timeout(WAIT_MAX).connect_timeout(WAIT_MAX)
}

/// A client of a node.
pub async fn connect(node: &Node) -> Client {
    connect_with(node, |options| options).await
}

/// A client of a node, with other options.
pub async fn connect_with(node: &Node, set: impl FnOnce(Options) -> Options) -> Client {
    Client::connect_with(set(options_for(node.address()))).await.expect("the node answers")
}

/// Lets one test of a cluster run at a time: its nodes are many processes with short timeouts.
pub fn alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::new(());
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}
