//! Larder as a library: [`Node::start`] runs a cache node inside another program.
//!
#![doc = include_str!("../../docs/guides/embedding.md")]

#[doc(hidden)]
pub mod launch;
mod monitoring;
mod net;
mod node;
#[cfg(all(test, not(miri)))]
mod tests;

#[doc(inline)]
pub use larder_config::{ConfigErrors, NodeConfig};
#[doc(inline)]
pub use node::{Connector, Node, StartError, StopError};

/// What the benchmarks and fuzz targets of this repository call. It may change in any version.
#[doc(hidden)]
pub mod internals {
    pub use crate::net::connection::{Connection, NextAction, WorkerScratch};
    pub use crate::net::follow::StreamApplier;
    pub use crate::net::parser::{Parsed, Parser, RequestLimits};
    pub use crate::node::features::add_commands;
    pub use larder_commands::table::{self, CATALOG};
    pub use larder_engine::acl::{User, parse_users};
    pub use larder_engine::clients::Client;
    pub use larder_engine::clock::SystemClock;
    pub use larder_engine::row::{Arg, ArgType};
    pub use larder_engine::session::Session;
    pub use larder_engine::{Engine, EngineParts};
    pub use larder_operations::full_resync::SnapshotReceiver;
    pub use larder_operations::{roles, settings, writes};
    pub use larder_pipeline::dispatch::{Batch, BatchEnd};
    pub use larder_pipeline::maintenance;
    pub use larder_request::reply::Reply;
    pub use larder_request::words::{OwnedWords, RequestWords, Span};
}
