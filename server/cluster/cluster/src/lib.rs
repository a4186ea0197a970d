//! The control plane of a cluster, without sockets and keys. The modules are state machines: an event and the time go
//! in, actions come out. The crate `commands` and the server's `net` drive them.

pub mod announced_ports;
pub mod bus;
pub mod clock;
pub mod codec;
pub mod consensus;
pub mod control_plane;
pub mod id;
pub mod identity;
pub mod in_sync;
pub mod join_request;
pub mod joining;
pub mod life;
pub mod meeting;
pub mod node_state;
pub mod orchestrator;
pub mod placement;
mod round_trips;
pub mod shard_lease;
pub mod slot_ranges;
pub mod topology;
