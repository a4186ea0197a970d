//! Commands. Each one is a row and a function.

pub mod acl;
mod bitmap;
mod bloom;
pub mod cache;
pub mod client;
pub mod cluster;
pub mod connection;
mod draws;
mod expiry;
#[cfg(test)]
mod facts;
mod field_value;
pub mod generic;
mod geo;
mod hash;
pub mod help;
mod hyperloglog;
mod introspect;
pub mod json;
mod key_type;
mod list;
pub mod memcached;
mod module_list;
pub mod notation;
pub mod pubsub;
pub mod replication;
mod restoring;
mod scan;
pub mod scripting;
pub mod server;
mod sets;
mod sort;
mod stream;
pub mod string;
pub mod table;
mod transaction;
mod zset;

use prelude::*;

/// What rows and handlers need, here and in features.
pub mod prelude {
    pub use larder_engine::Engine;
    pub use larder_engine::blocking::{BlockedOn, BlockingWait};
    pub use larder_engine::context::{Ctx, Done, FastCall, Outcome, REPLIED, Wait};
    pub use larder_engine::keyspace_events::EventClass;
    pub use larder_engine::row::{
        Arg, COMMAND, ChannelArgs, Command, CommandGroup, DatabaseArgs, Deprecated, Flags, KeyAccess, KeyOperation,
        KeySpecFlags, LockScope, Reach, ReplyMerge, block, double, int, key, one_of, pattern, text, token, unix_time,
    };
    pub use larder_engine::session::{Session, SessionKind};
    pub use larder_engine::write::{Intent, KeyGroup};
    pub use larder_operations::writes;
    pub use larder_request::error_reply::ErrorReply;
    pub use larder_request::key_spec::{BeginSearch, FindKeys, KeySpec};
    pub use larder_request::reply::Reply;
    pub use larder_request::words::Args;
}

/// The length up to which a command may extend a string. What another node has accepted must arrive whatever the setting is:
/// a slot move also sends the text of a large document as a string.
fn string_len_max(cx: &Ctx<'_>) -> usize {
    match cx.session.kind {
        SessionKind::Primary | SessionKind::SlotImport => u32::MAX as usize,
        _ => cx.engine.tuning.bulk_len_max(),
    }
}
