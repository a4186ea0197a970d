//! Serves blocked commands when a key becomes ready, and handles their results for the connection.

use crate::dispatch::admission::Caller;
use crate::dispatch::{Call, reply_limit};
use larder_engine::Engine;
use larder_engine::blocking::{BlockedCommand, BlockedOn, BlockedState};
use larder_engine::clients::UnblockReason;
use larder_engine::context::{Done, Outcome, REPLIED, Wait};
use larder_engine::key_watchers::{self, ReadyKey};
use larder_engine::replication::StreamMark;
use larder_engine::row::Flags;
use larder_engine::session::Session;
use larder_operations::tracking::{self, run_for_blocked};
use larder_operations::{blocked_commands, tracking_broadcast};
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use larder_store::{AccessContext, Key, LockedKeys};
use larder_types::object::Object;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The state of a blocked command when its connection checks it.
enum ResumedState {
    /// It keeps waiting.
    Waits(Wait),
    /// The reply is written. It depends on this stream position.
    Replied(Option<StreamMark>),
    /// The wait ended with an error.
    Refused(ErrorReply),
    /// A read of several keys has stopped waiting for their leases. It runs again for the values that there are.
    Unanswered,
}

/// What a connection does next with its blocked command.
pub enum ResumeAction {
    Outcome(Outcome),
    /// Run the command again from the start, with the words that it has waited with. Another node serves its keys now,
    /// and this client's commands are forwarded. Or the client caches what it reads.
    Restart,
}

/// The result of trying to serve a blocked command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServeAttempt {
    /// It has its reply.
    Served,
    /// There is no data for it, so it keeps waiting.
    NoData,
    /// It no longer waits: it has been served or cancelled.
    Ended,
}

/// Checks the state for its connection.
fn resume_command(
    blocked: &Arc<BlockedCommand>,
    engine: &Engine,
    context: AccessContext,
    session: &Session,
    reply: &mut Reply,
) -> ResumedState {
    let now_ms = engine.clock.steady_ms();
    let has_timed_out = blocked.until_ms.is_some_and(|until| until <= now_ms) || blocked.must_yield.load(Relaxed);
    if blocked.blocked_on == BlockedOn::Value && (has_timed_out || blocked.retry_at_ms.load(Relaxed) <= now_ms) {
        // It may be the read's turn to load. And the lease has to know of every nil.
        blocked.must_yield.store(has_timed_out, Relaxed);
        blocked.retry_at_ms.store(u64::MAX, Relaxed);
        serve_command(blocked, engine, session.worker, context, &[]);
    }
    let mut state = blocked.state.lock();
    match &*state {
        BlockedState::Served(bytes, read) => {
            reply.out.extend_from_slice(bytes);
            return ResumedState::Replied(*read);
        }
        BlockedState::ReplyTooLarge => return ResumedState::Refused(reply_limit::refuse(engine, session)),
        BlockedState::Refused(error) => return ResumedState::Refused(error.clone()),
        BlockedState::Waiting | BlockedState::Ended => {}
    }
    let ended = if blocked.client.is_unblocked() { blocked.client.take_unblocked() } else { None };
    if ended.is_none() && !has_timed_out {
        blocked_commands::retry_if_due(engine, blocked, now_ms);
        return ResumedState::Waits(blocked_commands::next_wait(blocked));
    }
    *state = BlockedState::Ended;
    drop(state);
    blocked_commands::record_wait(engine, blocked);
    blocked_commands::leave(engine, blocked);
    blocked.client.take_unblocked();
    // A `GET` that waited for a lease gets nil, not an error about the node's new role.
    let is_read = blocked.blocked_on == BlockedOn::Value && ended == Some(UnblockReason::Demoted);
    if let Some(error) = ended.filter(|_| !is_read).and_then(UnblockReason::error) {
        return ResumedState::Refused(error);
    }
    if blocked.blocked_on == BlockedOn::Value && !blocked.info.lock_keys.is_one() {
        return ResumedState::Unanswered;
    }
    (blocked.timeout_reply)(reply);
    ResumedState::Replied(None)
}

/// Runs it for its client, which may belong to another worker, because a key has become ready or a read is due.
fn serve_command(
    blocked: &Arc<BlockedCommand>,
    engine: &Engine,
    worker: usize,
    context: AccessContext,
    ready_key: &[u8],
) -> ServeAttempt {
    let state = blocked.state.lock();
    if *state != BlockedState::Waiting || blocked.client.is_unblocked() || blocked.client.is_killed() {
        return ServeAttempt::Ended;
    }
    if engine.store.is_replica() && blocked.info.row.flags.contains(Flags::WRITE) {
        // The wait was cancelled, and its connection has not noticed yet.
        return ServeAttempt::Ended;
    }
    let mut session = Session::proxy(blocked.client.clone(), blocked.db, worker);
    session.leases.may_await = !blocked.must_yield.load(Relaxed);
    session.leases.is_shared = blocked.is_shared.load(Relaxed);
    let mut reply = Reply::default();
    reply.set_protocol(blocked.protocol);
    reply.start_limited_reply(blocked.reply_bytes_max);
    let words = blocked.words.words();
    let places = Call::places(blocked.info, words, engine);
    let context = AccessContext { client_id: blocked.client.id, ..context };
    let call = Call { engine, words, places: &places, context };
    // A reader of a consumer group gets an error if the group is gone, and a waiting `GET` may get the lease.
    let has_chance = |keys: &LockedKeys<'_>| {
        matches!(blocked.blocked_on, BlockedOn::Group | BlockedOn::Value)
            || waiter_type(keys, engine.store.key(ready_key)) == Some(blocked.blocked_on)
    };
    session.follow_users(engine);
    let run = || {
        let permitted = call.admit(Caller::Bystander, blocked.info, &mut session);
        permitted.and_then(|_| call.lock_and_run_if(blocked.info, &mut session, &mut reply, has_chance))
    };
    let (outcome, mut messages) = run_for_blocked(blocked.client.id, run);
    let is_complete = reply.end_limited_reply();
    // The reply to a read may be discarded.
    let has_written = blocked.info.row.flags.contains(Flags::WRITE) && !matches!(outcome, Ok(Done::Wait(_)));
    if !has_written && !messages.is_empty() {
        blocked.client.send(&std::mem::take(&mut messages));
    }
    match outcome {
        Ok(Done::Wait(Wait::Until(retry_at_ms))) if retry_at_ms < u64::MAX => {
            if retry_at_ms < blocked.retry_at_ms.swap(retry_at_ms, Relaxed)
                && !ready_key.is_empty()
                && blocked.blocked_on == BlockedOn::Value
            {
                // Its connection sets an earlier timer when it asks again.
                blocked.retry_at_ms.store(0, Relaxed);
                blocked.client.wake();
            }
            return ServeAttempt::NoData;
        }
        Ok(Done::Wait(_)) => return ServeAttempt::NoData,
        Ok(_) if is_complete => {}
        Ok(_) => {
            blocked_commands::answer(engine, blocked, state, BlockedState::ReplyTooLarge);
            return ServeAttempt::Served;
        }
        Err(error) => {
            reply.out.clear();
            reply.error(&error);
            engine.stats.error(error.code());
            engine.stats.worker(worker).of(blocked.info.stats_index).failed.add(1);
        }
    }
    reply.out.extend_from_slice(&messages);
    let read = if blocked.needs_quorum { call.read_mark(blocked.info) } else { None };
    blocked_commands::answer(engine, blocked, state, BlockedState::Served(reply.out, read));
    ServeAttempt::Served
}

/// The type of waiter that a key's value can serve. `None` if it can only serve those that need a reply when the key is
/// deleted.
fn waiter_type(keys: &LockedKeys<'_>, key: Key<'_>) -> Option<BlockedOn> {
    match keys.entry(key)?.object()? {
        Object::List(_) => Some(BlockedOn::List),
        Object::ZSet(_) => Some(BlockedOn::ZSet),
        Object::Stream(_) => Some(BlockedOn::Stream),
        Object::Hash(_) | Object::Set(_) | Object::Bloom(_) | Object::Json(_) => None,
    }
}

/// Handles the blocked command of a connection.
pub fn resume(
    blocked: &Arc<BlockedCommand>,
    engine: &Engine,
    context: AccessContext,
    session: &mut Session,
    reply: &mut Reply,
) -> ResumeAction {
    let start = reply.out.len();
    let resumed = resume_command(blocked, engine, context, session, reply);
    if let ResumedState::Waits(wait) = resumed {
        return ResumeAction::Outcome(Ok(Done::Wait(wait)));
    }
    // Other commands of the connection may have run since.
    if let Some(tracking) = &mut session.tracking {
        tracking.caching = blocked.caching;
    }
    let outcome = match resumed {
        ResumedState::Waits(wait) => Ok(Done::Wait(wait)),
        ResumedState::Replied(_) if must_track(blocked, engine, session, &reply.out[start..]) => {
            reply.discard_reply();
            session.pending.take_blocked();
            return ResumeAction::Restart;
        }
        ResumedState::Replied(read) => {
            session.durable.read_mark = read;
            REPLIED
        }
        ResumedState::Refused(error) if error.is_slot_error() && !session.is_redirected(engine) => {
            session.pending.take_blocked();
            return ResumeAction::Restart;
        }
        ResumedState::Unanswered => {
            session.pending.take_blocked();
            return ResumeAction::Restart;
        }
        ResumedState::Refused(error) => Err(error),
    };
    session.pending.take_blocked();
    if let Some(tracking) = &mut session.tracking {
        tracking.caching = None;
    }
    ResumeAction::Outcome(outcome)
}

/// Whether a client that caches what it reads has to read again. Another connection has read the data for it, and it
/// would never be notified of a change.
///
/// Nil stays, since it may have come with the lease. So the missing key is tracked here.
fn must_track(blocked: &BlockedCommand, engine: &Engine, session: &Session, reply: &[u8]) -> bool {
    let is_tracking = session.tracking.as_ref().is_some_and(|tracking| tracking.tracks_reads());
    if !is_tracking || session.client.tracked.is_broadcast() || !blocked.flags().contains(Flags::READONLY) {
        return false;
    }
    if ![&b"$-1"[..], b"_", b"*-1"].iter().any(|null| reply.starts_with(null)) {
        return true;
    }
    blocked.blocked_on == BlockedOn::Value
        && blocked.keys().any(|key| {
            let key = engine.store.key(key);
            let mut keys =
                engine.store.lock_one(key.place.stripe(), session.db, engine.store.context(engine.clock.now_ms()));
            tracking::track_read(engine, &mut keys, key, &session.client);
            keys.entry(key).is_some()
        })
}

/// Serves the blocked commands of all keys that this thread has made ready, and announces changed keys. The caller holds
/// no stripe.
#[cold]
pub fn serve_blocked(engine: &Engine, worker: usize, context: AccessContext) {
    // A key may have expired since the command began that made it ready.
    let context = AccessContext { now_ms: engine.clock.now_ms(), ..context };
    while let Some(ready) = key_watchers::take_ready() {
        serve(engine, worker, context, &ready);
    }
    tracking_broadcast::send_collected(engine);
}

fn serve(engine: &Engine, worker: usize, context: AccessContext, ready: &ReadyKey) {
    let key = engine.store.key(&ready.key);
    let waiter_type = waiter_type(&engine.store.lock_one(ready.stripe, engine.store.logical(ready.db), context), key);
    if let Some(blocked_on @ (BlockedOn::List | BlockedOn::ZSet)) = waiter_type {
        serve_queue(engine, worker, context, ready, blocked_on);
    }
    // Even if the key no longer holds a stream, since readers of a consumer group then get an error.
    serve_queue(engine, worker, context, ready, BlockedOn::Stream);
    serve_queue(engine, worker, context, ready, BlockedOn::Value);
}

/// Serves the commands that wait for this type of value, in order of arrival.
fn serve_queue(engine: &Engine, worker: usize, context: AccessContext, ready: &ReadyKey, blocked_on: BlockedOn) {
    let mut last = None;
    while let Some(blocked) = engine.key_watchers.next_waiter(ready, blocked_on, last) {
        last = Some(blocked.arrival);
        let attempt = serve_command(&blocked, engine, worker, context, &ready.key);
        // If there is no data left for one command, there is none for later ones.
        if attempt == ServeAttempt::NoData && blocked_on.removes_data() {
            return;
        }
    }
}
