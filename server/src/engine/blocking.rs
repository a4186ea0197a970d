//! Blocking commands, which wait for data in a key.
//!
//! A handler that finds no data calls [`Ctx::block_on_keys`]. The command becomes a [`BlockedCommand`]: it keeps its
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
use super::context::{Ctx, Done, Outcome, Wait};
use super::key_watchers;
use super::replication::StreamMark;
use super::row::Flags;
use crate::engine::Engine;
use crate::engine::command_info::CommandInfo;
use crate::engine::context::REPLIED;
use crate::request::error_reply::ErrorReply;
use crate::request::reply::Reply;
use crate::request::words::{OwnedWords, RequestWords};
use larder_base::long_double::LongDouble;
use larder_base::number::{parse_f64, parse_i64};
use larder_config::Durability;
use larder_store::Key;
use larder_types::object::CollectionType;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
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
    pub(crate) fn removes_data(self) -> bool {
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

/// A command that waits for data.
pub struct BlockedCommand {
    pub(crate) client: Arc<Client>,
    pub(crate) info: &'static CommandInfo,
    pub(crate) words: OwnedWords,
    /// The database number that the client uses.
    pub(crate) db: usize,
    pub(crate) protocol: u8,
    /// The keys whose queues it is in, with their stripes.
    pub(crate) keys: Vec<(usize, Box<[u8]>)>,
    pub blocked_on: BlockedOn,
    /// Its number in the order of all blocking commands.
    pub arrival: u64,
    /// Whether the reply must wait until the data in it is durable.
    pub(crate) needs_quorum: bool,
    /// When the wait began and when it ends, in `Clock::steady_ms`. `None` waits forever.
    pub(crate) since_ms: u64,
    pub(crate) until_ms: Option<u64>,
    /// When it has to run again although no key has changed, in `Clock::steady_ms`. `u64::MAX` if that is not needed.
    pub(crate) retry_at_ms: AtomicU64,
    pub(crate) timeout_reply: fn(&mut Reply),
    /// The `CLIENT CACHING` choice that applies to it.
    pub(crate) caching: Option<bool>,
    /// Locked while a worker runs the command. This lock is taken before those of stripes.
    pub(crate) state: Mutex<BlockedState>,
    /// Whether the reply is ready. The connection reads this instead of `state`, since other workers may hold that lock
    /// at any time to serve the command.
    pub(crate) is_served: AtomicBool,
    /// Whether its wait for a lease must end, because it would delay other requests of the connection.
    pub(crate) must_yield: AtomicBool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum BlockedState {
    Waiting,
    /// The command has run. This is the reply, and the stream position that it depends on.
    Served(Vec<u8>, Option<StreamMark>),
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

impl Ctx<'_> {
    /// Blocks a command that found no data. It runs again when one of its keys may have what it needs. In a
    /// transaction, it replies as after a timeout.
    ///
    /// The handler must not have changed or replied anything.
    pub fn block_on_keys(&mut self, wait: BlockingWait<'_>) -> Outcome {
        let retry_at_ms = wait.retry_ms.map_or(u64::MAX, |ms| self.engine.clock.steady_ms().saturating_add(ms));
        if self.session.is_proxy {
            return Ok(Done::Wait(Wait::Until(retry_at_ms)));
        }
        if self.session.in_transaction {
            (wait.timeout_reply)(self.reply);
            return REPLIED;
        }
        let blocked = Arc::new(self.park(&wait, retry_at_ms));
        let db = self.store.db();
        for key in wait.keys {
            let stripe = key.place.stripe();
            self.store.report_changes(*key);
            self.engine.key_watchers.add_waiter(stripe, db, key.bytes, &blocked);
            // Existing data belongs to earlier waiters. They are served after this command.
            if wait.blocked_on.removes_data() && self.store.entry(*key).is_some() {
                key_watchers::mark_ready(stripe, db, key.bytes);
            }
        }
        self.session.client.block(wait.timeout_ms.is_some());
        let until = blocked.wait();
        self.session.blocked_command = Some(blocked);
        Ok(Done::Wait(until))
    }

    /// Whether one of these keys has data for earlier waiters. They have not been served yet, because another worker
    /// has only just written it. A command that can block must [wait](Ctx::block_on_keys) behind them.
    #[inline]
    pub fn has_earlier_waiters<'k, K: CollectionType>(
        &self,
        mut keys: impl Iterator<Item = Key<'k>>,
        what: BlockedOn,
    ) -> bool {
        keys.any(|key| self.store.reports_changes(key) && self.has_earlier_data::<K>(key, what))
    }

    #[cold]
    fn has_earlier_data<K: CollectionType>(&self, key: Key<'_>, what: BlockedOn) -> bool {
        !self.session.is_proxy
            && !self.session.in_transaction
            && self.store.peek_collection::<K>(key).is_ok_and(|value| value.is_some())
            && self.engine.key_watchers.has_waiters(key.place.stripe(), self.store.db(), key.bytes, what)
    }

    fn park(&self, wait: &BlockingWait<'_>, retry_at_ms: u64) -> BlockedCommand {
        let words = match &wait.words {
            Some(words) => OwnedWords::of(words.iter().map(Vec::as_slice)),
            None => OwnedWords::of(self.words.iter()),
        };
        let name = |key: &Key<'_>| (key.place.stripe(), key.bytes.into());
        BlockedCommand {
            client: self.session.client.clone(),
            info: self.info,
            words,
            db: self.session.db,
            protocol: self.reply.protocol(),
            keys: wait.keys.iter().map(name).collect(),
            blocked_on: wait.blocked_on,
            arrival: self.engine.key_watchers.next_arrival(),
            needs_quorum: self.session.durability(self.engine) == Durability::Quorum,
            // Earlier commands of the batch took time, so the clock is read again. The current millisecond has already
            // begun and does not count.
            since_ms: self.engine.clock.steady_ms(),
            until_ms: wait.timeout_ms.map(|ms| self.engine.clock.steady_ms() + ms + 1),
            retry_at_ms: AtomicU64::new(retry_at_ms),
            timeout_reply: wait.timeout_reply,
            caching: self.session.tracking.as_ref().and_then(|tracking| tracking.caching),
            state: Mutex::new(BlockedState::Waiting),
            is_served: AtomicBool::new(false),
            must_yield: AtomicBool::new(false),
        }
    }
}

impl BlockedCommand {
    pub(crate) fn wait(&self) -> Wait {
        Wait::Until(self.until_ms.unwrap_or(u64::MAX).min(self.retry_at_ms.load(Relaxed)))
    }

    /// Marks its keys as ready if it is time to run it again.
    pub(crate) fn retry_if_due(&self, engine: &Engine, now_ms: u64) {
        if self.retry_at_ms.load(Relaxed) <= now_ms {
            self.retry_at_ms.store(u64::MAX, Relaxed);
            let db = engine.store.database(self.db);
            self.keys.iter().for_each(|(stripe, key)| key_watchers::mark_ready(*stripe, db, key));
        }
    }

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

    /// Ends its wait for a lease, unless it has its reply. The connection then has to run it again.
    pub fn end_lease_wait(&self) {
        self.must_yield.store(true, Relaxed);
    }

    /// Removes it from all queues. The caller holds no stripe.
    pub(crate) fn leave(self: &Arc<BlockedCommand>, engine: &Engine) {
        let db = engine.store.database(self.db);
        for (stripe, key) in &self.keys {
            engine.key_watchers.remove_waiter(&engine.store, *stripe, db, key, self);
        }
    }

    /// Adds the waiting time to the counters of the key's rule, if it waited for a lease.
    pub(crate) fn record_wait(&self, engine: &Engine) {
        if self.blocked_on == BlockedOn::Value {
            let waited = engine.clock.steady_ms().saturating_sub(self.since_ms);
            self.keys().for_each(|key| {
                engine.rules.with_rule(key, |rule| rule.counts.wait_ms.fetch_add(waited, Relaxed));
            });
        }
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

    /// Ends the wait with an error, because the node no longer serves the keys. The caller holds no stripe.
    pub fn refuse(self: &Arc<BlockedCommand>, engine: &Engine, error: &ErrorReply) {
        let state = self.state.lock();
        if *state == BlockedState::Waiting {
            self.answer(engine, state, BlockedState::Refused(error.clone()));
        }
    }

    /// Stores how the wait has ended, and wakes the connection.
    pub(crate) fn answer(
        self: &Arc<BlockedCommand>,
        engine: &Engine,
        mut state: MutexGuard<'_, BlockedState>,
        ended: BlockedState,
    ) {
        // From now on the client is not blocked, even if its connection has not noticed yet. It cannot block again
        // before `state` is unlocked.
        self.client.take_unblocked();
        *state = ended;
        self.is_served.store(true, Release);
        drop(state);
        self.record_wait(engine);
        self.leave(engine);
        self.client.wake();
    }

    /// Ends the wait without a reply, so that the connection can run the command again. Returns whether it was waiting.
    pub fn stop_waiting(self: &Arc<BlockedCommand>, engine: &Engine) -> bool {
        let mut state = self.state.lock();
        if *state != BlockedState::Waiting {
            return false;
        }
        *state = BlockedState::Ended;
        drop(state);
        self.record_wait(engine);
        self.leave(engine);
        self.client.take_unblocked();
        true
    }

    /// Cancels the wait in any state.
    pub fn cancel(self: &Arc<BlockedCommand>, engine: &Engine) {
        *self.state.lock() = BlockedState::Ended;
        self.leave(engine);
    }
}
