//! Blocking commands, which wait for data in a key.
//!
//! A handler that finds no data calls `Ctx::block_on_keys`. The command becomes a [`BlockedCommand`]: it keeps its
//! words and joins the queue of each of its keys (`key_watchers`). A later command that changes such a key serves the
//! queue when it is done. It runs the blocked commands for their clients in order of arrival, and stores the replies.
//!
//! So a blocked client is served before the client that added the data gets its reply. In between, only commands that
//! run at the same time on other workers can see the data. A blocking command among these takes nothing from earlier
//! waiters: it joins the queue behind them and serves it.
//!
//! The connection's own worker sends the reply. It also ends the wait after a timeout, a disconnect or `CLIENT
//! UNBLOCK`.

use super::clients::Client;
use super::replication::StreamMark;
use super::row::Flags;
use crate::command_info::CommandInfo;
use larder_base::long_double::LongDouble;
use larder_base::number::{parse_f64, parse_i64};
use larder_base::ticks::Ticks;
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use larder_request::words::{OwnedWords, RequestWords};
use larder_store::Key;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The type of value that a blocked command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockedOn {
    List,
    ZSet,
    Stream,
    /// A stream with a consumer group. The command also gets a reply when the key is deleted.
    Group,
    /// A string that another client is loading.
    Value,
}

impl BlockedOn {
    /// Whether serving a command removes data that others are waiting for.
    pub fn removes_data(self) -> bool {
        matches!(self, BlockedOn::List | BlockedOn::ZSet)
    }
}

/// How a command blocks. It waits for any of these keys, all of which its row names.
pub struct BlockingWait<'a> {
    pub keys: &'a [Key<'a>],
    pub blocked_on: BlockedOn,
    /// `None` waits forever.
    pub timeout_ms: Option<u64>,
    /// Writes the reply after a timeout, or where blocking is not allowed.
    pub timeout_reply: fn(&mut Reply),
    /// The words to run the command with later, including its name. `None` keeps the original ones. `XREAD` replaces
    /// `$` with the last id.
    pub words: Option<Vec<Vec<u8>>>,
    /// After this time, the command has to run again although no key has changed.
    pub retry_ms: Option<u64>,
}

/// A read whose latency is not known yet: it waits for a load, or may have to on the node that it was forwarded to.
#[derive(Clone, Copy)]
pub struct ReadTiming {
    pub info: &'static CommandInfo,
    /// When it began to wait, or was forwarded.
    pub since: Ticks,
    /// The time for which it has run on this node, without waits.
    pub run_nanos: u64,
    pub has_waited: bool,
    pub is_forwarded: bool,
}

/// A command that waits for data.
pub struct BlockedCommand {
    pub client: Arc<Client>,
    pub info: &'static CommandInfo,
    pub words: OwnedWords,
    /// The database number that the client uses.
    pub db: usize,
    pub protocol: u8,
    /// The most bytes of its reply.
    pub reply_bytes_max: u64,
    /// The keys whose queues it is in, with their stripes.
    pub keys: Vec<(usize, Box<[u8]>)>,
    pub blocked_on: BlockedOn,
    /// Its number in the order of all blocking commands.
    pub arrival: u64,
    /// Whether the reply must wait until the data in it is durable.
    pub needs_quorum: bool,
    /// Whether several callers use its connection.
    pub is_shared: AtomicBool,
    /// When the wait began and when it ends, in `Clock::steady_ms`. `None` waits forever.
    pub since_ms: u64,
    pub until_ms: Option<u64>,
    /// When it has to run again although no key has changed, in `Clock::steady_ms`. `u64::MAX` if that is not needed.
    pub retry_at_ms: AtomicU64,
    pub timeout_reply: fn(&mut Reply),
    /// The `CLIENT CACHING` choice that applies to it.
    pub caching: Option<bool>,
    /// Locked while a worker runs the command. This lock is taken before those of stripes.
    pub state: Mutex<BlockedState>,
    /// Whether the reply is ready. The connection reads this instead of `state`, since other workers may hold that lock
    /// at any time to serve the command.
    pub is_served: AtomicBool,
    /// Whether its wait for a lease must end, because it would delay other requests of the connection.
    pub must_yield: AtomicBool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum BlockedState {
    Waiting,
    /// The command has run. This is the reply, and the stream position that it depends on.
    Served(Vec<u8>, Option<StreamMark>),
    /// The command has run, but its reply has exceeded the limit.
    ReplyTooLarge,
    /// The node no longer serves its keys.
    Refused(ErrorReply),
    /// The wait has timed out, or the client has disconnected.
    Ended,
}

/// Parses a timeout in seconds. Returns milliseconds, or `None` to wait forever.
///
/// # Errors
///
/// The same as in Redis.
pub fn parse_timeout_seconds(seconds: &[u8], now_ms: u64) -> Result<Option<u64>, ErrorReply> {
    let Some(number) = parse_f64(seconds) else {
        // Redis can parse larger numbers than a double holds, and reports them as out of range.
        return Err(ErrorReply::text(match LongDouble::parse(seconds) {
            Some(_) if seconds.starts_with(b"-") => "ERR timeout is negative",
            Some(_) => "ERR timeout is out of range",
            None => "ERR timeout is not a float or out of range",
        }));
    };
    let ms = (number * 1000.0).ceil();
    if ms > i64::MAX as f64 {
        return Err(ErrorReply::text("ERR timeout is out of range"));
    }
    checked(ms as i64, now_ms)
}

/// Parses a timeout in milliseconds. Returns `None` to wait forever.
///
/// # Errors
///
/// The same as in Redis.
pub fn parse_timeout_millis(millis: &[u8], now_ms: u64) -> Result<Option<u64>, ErrorReply> {
    checked(parse_i64(millis).ok_or(ErrorReply::text("ERR timeout is not an integer or out of range"))?, now_ms)
}

fn checked(ms: i64, now_ms: u64) -> Result<Option<u64>, ErrorReply> {
    let ms = u64::try_from(ms).map_err(|_| ErrorReply::text("ERR timeout is negative"))?;
    if ms > i64::MAX as u64 - now_ms {
        return Err(ErrorReply::text("ERR timeout is out of range"));
    }
    Ok((ms > 0).then_some(ms))
}

impl BlockedCommand {
    /// Whether its connection has to handle it now.
    pub fn needs_attention(&self, now_ms: u64) -> bool {
        self.until_ms.is_some_and(|until| until <= now_ms)
            || self.retry_at_ms.load(Relaxed) <= now_ms
            || self.is_served()
            || self.must_yield.load(Relaxed)
    }

    /// Whether it has its reply, or an error.
    pub fn is_served(&self) -> bool {
        self.is_served.load(Acquire)
    }

    /// Ends the wait, so that no worker serves it any more. Returns false if one has, so that it has a reply.
    pub fn end_unless_served(&self) -> bool {
        let mut state = self.state.lock();
        if self.is_served() {
            return false;
        }
        *state = BlockedState::Ended;
        self.client.take_unblocked();
        true
    }

    /// Ends its wait for a lease, unless it has its reply. The connection then has to run it again.
    pub fn end_lease_wait(&self) {
        self.must_yield.store(true, Relaxed);
    }

    /// The words to run it with.
    pub fn words(&self) -> RequestWords<'_> {
        self.words.words()
    }

    /// The keys that it waits for.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().map(|(_, key)| &**key)
    }

    /// The client that sent it.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The flags of its command.
    pub fn flags(&self) -> Flags {
        self.info.row.flags
    }
}
