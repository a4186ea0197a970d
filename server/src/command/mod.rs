//! Commands. Each one is a row and a function.

pub mod acl;
pub mod bitmap;
pub mod bloom;
pub mod cache;
pub mod client;
pub mod cluster;
pub mod connection;
pub mod expiry;
#[cfg(test)]
mod facts;
pub mod generic;
pub mod geo;
pub mod hash;
pub mod help;
pub mod hyperloglog;
pub mod introspect;
pub mod key_type;
pub mod list;
pub mod memcached;
pub mod notation;
#[cfg(test)]
mod page;
pub mod pubsub;
pub mod replication;
pub mod scan;
pub mod scripting;
pub mod server;
pub mod sets;
pub mod sort;
pub mod stream;
pub mod string;
pub mod table;
#[cfg(test)]
pub mod testing;
pub mod transaction;
pub mod zset;

pub use crate::engine::Engine;
pub use crate::engine::blocking::{BlockedOn, BlockingWait};
pub use crate::engine::context::{Ctx, Done, FastCall, Outcome, REPLIED, Wait};
pub use crate::engine::keyspace_events::EventClass;
pub use crate::engine::row::{
    Arg, COMMAND, ChannelArgs, Command, CommandGroup, DatabaseArgs, Deprecated, Flags, KeyAccess, KeySpecFlags,
    LockScope, block, double, int, key, one_of, pattern, text, token, unix_time,
};
pub use crate::engine::session::Session;
pub use crate::request::error_reply::ErrorReply;
pub use crate::request::key_spec::{BeginSearch, FindKeys, KeySpec};
pub use crate::request::reply::Reply;
pub use crate::request::words::Args;
