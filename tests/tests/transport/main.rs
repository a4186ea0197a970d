//! Clients that connect in other ways than by plain TCP.

mod certificates;
mod cluster;
mod tls;
mod tools;
#[cfg(unix)]
mod unix_socket;
