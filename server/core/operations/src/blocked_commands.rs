//! Starting and ending the wait of a blocking command. `engine::blocking` describes the protocol.

use larder_config::Durability;
use larder_engine::blocking::{BlockedCommand, BlockedOn, BlockedState, BlockingWait};
use larder_engine::context::{Ctx, Done, Outcome, REPLIED, Wait};
use larder_engine::session::Pending;
use larder_engine::{Engine, key_watchers};
use larder_request::error_reply::ErrorReply;
use larder_request::words::OwnedWords;
use larder_store::Key;
use larder_types::object::CollectionType;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};

/// What a handler calls to wait for data.
pub trait BlockOnKeys {
    /// Blocks a command that found no data. It runs again when one of its keys may have what it needs. In a
    /// transaction, it replies as after a timeout.
    ///
    /// The handler must not have changed or replied anything.
    fn block_on_keys(&mut self, wait: BlockingWait<'_>) -> Outcome;

    /// Whether one of these keys has data for earlier waiters. They have not been served yet, because another worker
    /// has only just written it. A command that can block must [wait](BlockOnKeys::block_on_keys) behind them.
    fn has_earlier_waiters<'k, K: CollectionType>(
        &self,
        keys: impl Iterator<Item = Key<'k>>,
        blocked_on: BlockedOn,
    ) -> bool;
}

impl BlockOnKeys for Ctx<'_> {
    fn block_on_keys(&mut self, wait: BlockingWait<'_>) -> Outcome {
        let retry_at_ms = wait.retry_ms.map_or(u64::MAX, |ms| self.engine.clock.steady_ms().saturating_add(ms));
        if self.session.is_detached() {
            return Ok(Done::Wait(Wait::Until(retry_at_ms)));
        }
        if self.session.in_transaction() {
            (wait.timeout_reply)(self.reply);
            return REPLIED;
        }
        let blocked = Arc::new(park(self, &wait, retry_at_ms));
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
        if wait.blocked_on == BlockedOn::Value {
            self.engine.key_watchers.pool_waits.begin(&self.session.client, blocked.since_ms);
        }
        self.session.client.block(wait.timeout_ms.is_some());
        let until = next_wait(&blocked);
        self.session.pending = Pending::Blocked(blocked);
        Ok(Done::Wait(until))
    }

    #[inline]
    fn has_earlier_waiters<'k, K: CollectionType>(
        &self,
        mut keys: impl Iterator<Item = Key<'k>>,
        blocked_on: BlockedOn,
    ) -> bool {
        keys.any(|key| self.store.reports_changes(key) && has_earlier_data::<K>(self, key, blocked_on))
    }
}

#[cold]
fn has_earlier_data<K: CollectionType>(cx: &Ctx<'_>, key: Key<'_>, blocked_on: BlockedOn) -> bool {
    !cx.session.is_detached()
        && !cx.session.in_transaction()
        && cx.store.peek_collection::<K>(key).is_ok_and(|value| value.is_some())
        && cx.engine.key_watchers.has_waiters(key.place.stripe(), cx.store.db(), key.bytes, blocked_on)
}

fn park(cx: &Ctx<'_>, wait: &BlockingWait<'_>, retry_at_ms: u64) -> BlockedCommand {
    let words = match &wait.words {
        Some(words) => OwnedWords::of(words.iter().map(Vec::as_slice)),
        None => OwnedWords::of(cx.words.iter()),
    };
    let name = |key: &Key<'_>| (key.place.stripe(), key.bytes.into());
    BlockedCommand {
        client: cx.session.client.clone(),
        info: cx.info,
        words,
        db: cx.session.db,
        protocol: cx.reply.protocol(),
        reply_bytes_max: cx.reply.bytes_max(),
        keys: wait.keys.iter().map(name).collect(),
        blocked_on: wait.blocked_on,
        arrival: cx.engine.key_watchers.next_arrival(),
        needs_quorum: cx.session.durability(cx.engine) == Durability::Quorum,
        is_shared: cx.session.leases.is_shared.into(),
        // Earlier commands of the batch took time, so the clock is read again. The current millisecond has already
        // begun and does not count.
        since_ms: cx.engine.clock.steady_ms(),
        until_ms: wait.timeout_ms.map(|ms| cx.engine.clock.steady_ms() + ms + 1),
        retry_at_ms: AtomicU64::new(retry_at_ms),
        timeout_reply: wait.timeout_reply,
        caching: cx.session.tracking.as_ref().and_then(|tracking| tracking.caching),
        state: Mutex::new(BlockedState::Waiting),
        is_served: AtomicBool::new(false),
        must_yield: AtomicBool::new(false),
    }
}

/// What its connection waits for.
pub fn next_wait(blocked: &BlockedCommand) -> Wait {
    Wait::Until(blocked.until_ms.unwrap_or(u64::MAX).min(blocked.retry_at_ms.load(Relaxed)))
}

/// Marks a blocked command's keys as ready if it is time to run it again.
pub fn retry_if_due(engine: &Engine, blocked: &BlockedCommand, now_ms: u64) {
    if blocked.retry_at_ms.load(Relaxed) <= now_ms {
        blocked.retry_at_ms.store(u64::MAX, Relaxed);
        let db = engine.store.database(blocked.db);
        blocked.keys.iter().for_each(|(stripe, key)| key_watchers::mark_ready(*stripe, db, key));
    }
}

/// Removes a blocked command from all queues. The caller holds no stripe.
pub fn leave(engine: &Engine, blocked: &Arc<BlockedCommand>) {
    engine.key_watchers.pool_waits.end(&blocked.client);
    let db = engine.store.database(blocked.db);
    for (stripe, key) in &blocked.keys {
        engine.key_watchers.remove_waiter(&engine.store, *stripe, db, key, blocked);
    }
}

/// Adds the waiting time to the counters of the key's rule, if it waited for a lease.
pub fn record_wait(engine: &Engine, blocked: &BlockedCommand) {
    if blocked.blocked_on == BlockedOn::Value {
        let waited = engine.clock.steady_ms().saturating_sub(blocked.since_ms);
        blocked.keys().for_each(|key| {
            engine.rules.with_rule(key, |rule| rule.counts.wait_ms.add(waited));
        });
    }
}

/// Ends the wait with an error, because the node no longer serves the keys. The caller holds no stripe.
pub fn refuse(engine: &Engine, blocked: &Arc<BlockedCommand>, error: &ErrorReply) {
    let state = blocked.state.lock();
    if *state == BlockedState::Waiting {
        answer(engine, blocked, state, BlockedState::Refused(error.clone()));
    }
}

/// Stores how the wait has ended, and wakes the connection.
pub fn answer(
    engine: &Engine,
    blocked: &Arc<BlockedCommand>,
    mut state: MutexGuard<'_, BlockedState>,
    ended: BlockedState,
) {
    // From now on the client is not blocked, even if its connection has not noticed yet. It cannot block again
    // before `state` is unlocked.
    blocked.client.take_unblocked();
    *state = ended;
    blocked.is_served.store(true, Release);
    drop(state);
    record_wait(engine, blocked);
    leave(engine, blocked);
    blocked.client.wake();
}

/// Cancels the wait in any state.
pub fn cancel(engine: &Engine, blocked: &Arc<BlockedCommand>) {
    *blocked.state.lock() = BlockedState::Ended;
    leave(engine, blocked);
}
