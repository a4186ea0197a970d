//! Keeps the keys of several active sites in agreement. `docs/internals/sites.md` explains the protocol.
//!
//! Each node has a [`Site`]. Commands tell it about their writes, [`Links`] turn these into batches for the nodes of other
//! sites, and [`Site::receive`] applies such a batch. Keys are reached through the trait [`Keyspace`], and the time is an
//! argument. So the simulation in the tests runs the same code as a node.

mod clock;
mod codec;
mod filter;
mod groups;
mod horizons;
mod keyspace;
mod link;
mod links;
mod loads;
mod messages;
mod metadata;
mod receive;
mod settlement;
mod shrinks;
mod site;
mod sweep;
mod sync;
#[cfg(test)]
mod tests;
mod tombstones;
mod watermarks;
mod writes;

pub use codec::{Malformed, Tail, Wire};
pub use keyspace::{Keyspace, LockedKey, OwnedKey};
pub use link::{Batch, Link};
pub use links::{LinkReport, Links, Mismatch};
pub use messages::{Greeting, Group, GroupTarget, KeyName, KeyState, PROTOCOL, Value};
pub use metadata::Metadata;
pub use receive::ReceiveError;
pub use site::{Site, SiteCounters};
pub use sync::VALUE_BYTES_MAX;
pub use writes::{Edit, KeyWrite};
