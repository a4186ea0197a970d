//! Links to other nodes.

pub mod outgoing;
pub mod tls;
