//! Larder as a library: [`Node::start`] runs a node inside another program. `ARCHITECTURE.md` maps the modules.

mod command;
mod engine;
pub mod launch;
mod monitoring;
mod net;
pub mod node;
mod observe;
mod operations;
mod pipeline;
mod progress;
mod request;

pub use larder_config as config;
pub use larder_config::Run;
pub use node::Node;

/// What the benchmarks and fuzz targets of this repository call. It may change in any version.
#[doc(hidden)]
pub mod internals {
    pub use crate::command::table::{self, CATALOG};
    pub use crate::engine::acl::{User, parse_users};
    pub use crate::engine::clients::Client;
    pub use crate::engine::clock::SystemClock;
    pub use crate::engine::row::{Arg, ArgType};
    pub use crate::engine::session::Session;
    pub use crate::engine::{Engine, EngineParts};
    pub use crate::net::connection::{Connection, NextAction, WorkerScratch};
    pub use crate::net::follow::StreamApplier;
    pub use crate::net::parser::{Parsed, Parser, RequestLimits};
    pub use crate::operations::full_resync::SnapshotReceiver;
    pub use crate::operations::{key_changes, roles, settings};
    pub use crate::pipeline::dispatch::{Batch, BatchEnd};
    pub use crate::pipeline::maintenance;
    pub use crate::request::reply::Reply;
    pub use crate::request::words::{OwnedWords, RequestWords, Span};
}
