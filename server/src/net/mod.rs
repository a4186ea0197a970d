//! Sockets: accepting connections, and moving bytes between sockets and sessions.

pub mod acceptor;
pub mod admin;
pub mod balance;
pub mod bus;
pub mod connection;
pub mod descriptors;
pub mod feed;
pub mod follow;
pub mod io_batch;
pub mod listen;
pub mod log_limit;
pub mod memcached;
pub mod migrate;
pub mod parser;
pub mod peer_connections;
pub mod replay;
pub mod round;
pub mod slot_mover;
pub mod tls;
pub mod transport;
#[cfg(unix)]
pub mod unix_socket;
pub mod worker;
