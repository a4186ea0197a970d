//! The advisor: it finds what hurts the database behind the cache, and proposes rules. It never applies one.
//!
//! ```text
//! store: misses, writes, expiries --> feature --> Evidence of each node --> groups --> findings --> advice --> CACHE.ADVISE, larder advise, dashboard
//! ```
//!
//! Evidence consists of counts, so that of several nodes can be added before it is judged.

mod advice;
pub mod cli;
mod command;
mod evidence;
mod feature;
mod findings;
mod groups;
mod proposal;
#[cfg(test)]
mod tests;

pub use command::COMMANDS;
pub use feature::Advisor;
