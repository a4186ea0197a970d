//! The context of a command handler: its locked keys, the reply, the session and the engine.

use super::row::Command;
use super::session::Session;
use crate::Engine;
use crate::command_info::CommandInfo;
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use larder_request::words::RequestWords;
use larder_store::{AccessContext, Key, LockedKeys, RecordHint};

/// The result of a handler.
pub type Outcome = Result<Done, ErrorReply>;

/// How a handler ended if it did not fail.
#[derive(Debug, PartialEq, Eq)]
pub enum Done {
    /// The reply is written.
    Replied,
    /// The reply is written, and the connection closes once it is sent.
    Close,
    /// There is no reply. The connection moves to the thread that sends the replication stream.
    AttachReplica,
    /// Nothing has happened yet. The command runs again when the wait ends.
    Wait(Wait),
}

/// What a connection waits for before its next command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// A deadline in `Clock::steady_ms`. The session may wake the connection earlier: for a key, acknowledgements or the end
    /// of a pause.
    Until(u64),
    /// A time in `Clock::steady_ms` at which to check again. Nothing wakes the connection earlier.
    RetryAt(u64),
    /// Like [`Wait::RetryAt`], for a write that has outrun the node. The connection reads nothing meanwhile: further
    /// requests would take the memory that is lacking, and those of a client that has left must still run.
    Backpressure(u64),
}

/// Everything that a handler works with.
pub struct Ctx<'a> {
    /// The command's row.
    pub command: &'static Command,
    /// Facts derived from the row.
    pub info: &'static CommandInfo,
    /// All words of the request, including the command's name.
    pub words: RequestWords<'a>,
    /// The keys that the request names, locked.
    pub store: LockedKeys<'a>,
    pub reply: &'a mut Reply,
    pub session: &'a mut Session,
    pub engine: &'a Engine,
}

impl Ctx<'_> {
    /// Milliseconds since 1970, the same for all commands of a batch.
    pub fn now_ms(&self) -> u64 {
        self.store.context().now_ms
    }

    /// The time in milliseconds since 1970 up to which keys and fields count as expired. For commands from the primary
    /// nothing has expired: the primary sends its own deletions. Relative times count from [`Ctx::now_ms`] in either
    /// case.
    pub fn due_ms(&self) -> u64 {
        self.store.context().expiry_now_ms()
    }

    /// The command's name in lower case. A subcommand is `container|subcommand`.
    pub fn name(&self) -> String {
        self.info.name.clone()
    }
}

/// Tries to handle a call. Returns whether it did.
pub type FastHandler = fn(&FastCall<'_>, &mut Reply) -> bool;

/// A call of a command with one key.
pub struct FastCall<'a> {
    pub engine: &'a Engine,
    pub session: &'a Session,
    pub context: AccessContext,
    /// The database number that clients use.
    pub db: usize,
    /// Whether replicas or subscribers of key events need to see writes.
    pub has_observers: bool,
    /// Whether there are rules, which may apply to the key.
    pub has_rules: bool,
    pub key: Key<'a>,
    /// A hint where the key's record is.
    pub hint: RecordHint,
    pub words: RequestWords<'a>,
}

/// The result of a handler that has written its reply.
pub const REPLIED: Outcome = Ok(Done::Replied);
