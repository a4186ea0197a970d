//! Discovery for clients of Redis Sentinel: `sentinel-port` names the `forward-port` of a primary.
//!
//! ```text
//! topology, health, announced ports --> answer --> feature --> commands: SENTINEL, INFO, ROLE
//!                                                     '------> events: +switch-master
//! ```
//!
//! The cluster fails over by itself, so this crate watches no server and stores nothing. An outdated answer does no harm
//! while its node runs, because every `forward-port` is the same server.

mod answer;
mod commands;
mod events;
mod feature;
mod hangs;
mod info;
mod libraries;
mod queries;
#[cfg(test)]
mod tests;

pub use commands::COMMANDS;
pub use feature::install;
