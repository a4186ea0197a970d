//! Tests of running nodes that take seconds: commands, clients, files, limits and the manual's tutorials.
//!
//! They are one program, so that they are linked once and run side by side. To run one module:
//! `cargo test -p larder-tests --test node strings::`.

mod accepting;
mod admin_access;
mod append_only;
mod backup;
mod blocking;
mod client;
mod clients_expect;
mod compression;
mod connection;
mod crashes;
mod dashboard;
mod databases;
mod differential;
mod events;
mod expiry;
mod files;
mod functions;
mod generic;
mod growth;
mod habits;
mod json;
mod json_budget;
mod limits;
mod making_room;
mod manual;
mod memcached;
mod memcached_binary;
mod memory;
mod memory_pressure;
mod monitoring;
mod packaging;
mod permissions;
mod process;
mod protocol;
mod pubsub;
mod rdb;
mod reply_limits;
mod rewrite;
mod robust;
mod rules;
mod scripts;
mod secret_files;
mod server;
mod service;
mod settings;
mod strings;
mod top;
mod tracking;
mod transactions;
mod transport;
mod user_limits;
mod users;
mod warm;
