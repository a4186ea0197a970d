//! The path of a request: gates, forwarding to other nodes, locks, handlers, transactions and scripts.

pub mod blocking;
pub mod dispatch;
pub mod gate;
pub mod hot_reads;
pub mod maintenance;
pub mod permissions;
pub mod read_through;
pub mod route;
pub mod scripting;
pub mod transaction;
