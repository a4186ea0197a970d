//! Signals and child processes, for a node and for subcommands.

pub mod interruptions;
pub mod parent_death;
pub mod signals;
