//! The blocking client by which subcommands reach a Larder, Redis or Valkey, or a cluster of them.
//!
//! An [`Endpoint`] says how to connect and log in. It opens a [`NodeConnection`] to any node. [`Nodes`] keeps a connection to each
//! node that is used, and [`SlotOwners`] says which of them has a slot.

mod cluster_nodes;
mod connection;
mod endpoint;
mod nodes;

pub use cluster_nodes::{NodeStatus, SlotOwners};
pub use connection::{NodeConnection, NodeError, without_code};
pub use endpoint::{ConnectError, Endpoint, EndpointTls, address_of_flags, host_of, join_address};
pub use nodes::Nodes;
