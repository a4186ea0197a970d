//! The path of a request: gates, forwarding to other nodes, locks, handlers, transactions and scripts.

pub mod blocking;
pub mod delayed_flush;
pub mod dispatch;
pub mod gate;
pub mod lease_order;
pub mod maintenance;
pub mod permissions;
pub mod preload;
pub mod scripting;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod transaction;
