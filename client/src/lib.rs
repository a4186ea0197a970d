//! The Rust client of Larder. It shares the wire protocol ([`resp`], [`slot`]) with the server.
//!
//! Start with `Client`. It needs the feature `async`, which is enabled by default, as is `tls`. Without features, the
//! crate has only the wire protocol and a simple blocking [`connection`].
//!
//! ```no_run
//! use larder_client::{Client, commands::*};
//!
//! # async fn example() -> Result<(), larder_client::Error> {
//! let client = Client::connect("larder://localhost:6379").await?;
//! let visits = client.incr("visits").await?;
//! # Ok(())
//! # }
//! ```
#![forbid(unsafe_code)]

#[cfg(feature = "cache")]
mod cache;
#[cfg(feature = "async")]
mod client;
#[cfg(feature = "async")]
mod client_inner;
#[cfg(feature = "async")]
mod cluster_map;
#[cfg(feature = "async")]
mod command;
#[cfg(feature = "async")]
pub mod commands;
#[cfg(feature = "async")]
mod connection_events;
#[cfg(feature = "async")]
mod dedicated;
#[cfg(feature = "async")]
mod discovery;
#[cfg(feature = "async")]
mod error;
#[cfg(feature = "async")]
mod from_reply;
#[cfg(feature = "async")]
mod handshake;
#[cfg(feature = "async")]
mod io;
#[cfg(feature = "json")]
mod json;
#[cfg(feature = "async")]
mod key_events;
#[cfg(feature = "async")]
mod keys;
#[cfg(feature = "async")]
mod meter;
#[cfg(feature = "async")]
mod node;
#[cfg(feature = "async")]
mod node_health;
#[cfg(feature = "async")]
mod options;
#[cfg(feature = "async")]
mod pipeline;
#[cfg(feature = "postcard")]
mod postcard;
#[cfg(feature = "async")]
mod reply_verdict;
#[cfg(feature = "async")]
mod request_queue;
#[cfg(feature = "async")]
mod script;
#[cfg(feature = "async")]
mod subscription;
#[cfg(feature = "async")]
mod thread_connections;
#[cfg(feature = "async")]
mod to_args;
#[cfg(feature = "async")]
mod trace;
#[cfg(feature = "async")]
mod transaction;

#[cfg(feature = "postcard")]
pub use crate::postcard::Postcard;
#[cfg(feature = "cache")]
pub use cache::{Cache, CacheBuilder, CacheKey, CacheStats, Cacheable, LoadError, Loaded};
#[cfg(feature = "json")]
pub use json::Json;
pub use larder_wire::{connection, resp, slot};
#[cfg(feature = "async")]
pub use {
    client::Client,
    command::{Cmd, Words, cmd},
    dedicated::Dedicated,
    error::{Error, ErrorReply},
    from_reply::FromReply,
    key_events::{KeyEvent, KeyEvents},
    keys::Keys,
    meter::{CacheCall, CacheOutcome, Measured, Meter},
    options::{Address, Options, Protocol, Reads, Watch},
    pipeline::Pipeline,
    script::Script,
    subscription::{Event, Subscription},
    to_args::ToArgs,
    transaction::Transaction,
};

/// Runs the examples in the user documentation.
#[cfg(all(doctest, feature = "async"))]
#[doc = include_str!("../guide.md")]
#[doc = include_str!("../README.md")]
struct UserGuide;
