//! Clients that connect in other ways than by plain TCP, and the secrets that they need.

mod certificates;
mod cluster;
mod secrets;
mod tls;
mod tools;
#[cfg(unix)]
mod unix_socket;
