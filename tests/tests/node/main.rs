//! Tests of running nodes that take seconds: commands, clients, files, limits and the manual's tutorials.
//!
//! They are one program, so that they are linked once and run side by side. To run one module:
//! `cargo test -p larder-tests --test node strings::`.

mod append_only;
mod backup;
mod blocking;
mod client;
mod clients_expect;
mod connection;
mod dashboard;
mod differential;
mod events;
mod expiry;
mod files;
mod functions;
mod generic;
mod habits;
mod limits;
mod manual;
mod memcached;
mod memory;
mod monitoring;
mod permissions;
mod process;
mod protocol;
mod pubsub;
mod rdb;
mod robust;
mod rules;
mod scripts;
mod server;
mod service;
mod strings;
mod top;
mod tracking;
mod transactions;
mod transport;
mod user_limits;
mod users;
mod warm;
