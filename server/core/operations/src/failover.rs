//! Planned failover without losing a write (`FAILOVER`).
//!
//! Writes are held until a replica has acknowledged the whole stream. Then this node becomes a replica of that one, and
//! its first `PSYNC id offset FAILOVER` promotes the other. The held writes are refused, as this node is a replica by
//! then. Other replicas reconnect to the new primary, which knows the history that they have.

use crate::roles;
use larder_engine::Engine;
use larder_engine::clients::WriteHold;
use larder_engine::replication::{Completeness, FailoverOptions, FailoverStep};
use larder_request::error_reply::ErrorReply;
use std::time::Duration;

/// Part of the error by which a primary refuses a request to become one.
const ALREADY_PRIMARY: &str = "can't be sent to a master";

/// Starts a failover. The caller holds the barrier.
///
/// # Errors
///
/// As in Redis.
pub fn start(engine: &Engine, options: FailoverOptions) -> Result<(), ErrorReply> {
    let target = options.target.as_ref().map_or("any replica".to_owned(), |(host, port)| format!("{host}:{port}"));
    engine.replication.begin_failover(options)?;
    tracing::info!(%target, "failover started: writes wait until the replica has caught up");
    engine.clients.hold_writes(WriteHold::HandOver, true);
    // Pause expiry as well, so that the stream stops growing.
    engine.store.set_replica(true);
    engine.replication.request_acks();
    engine.replication.wake_follow();
    Ok(())
}

/// Cancels a failover for a client. The caller holds the barrier.
///
/// # Errors
///
/// As in Redis.
pub fn abort(engine: &Engine) -> Result<(), ErrorReply> {
    if !engine.replication.is_failing_over() {
        return Err(ErrorReply::text("ERR No failover in progress."));
    }
    cancel(engine, "a client requested it");
    Ok(())
}

/// Advances a failover if a replica is ready or the timeout has passed.
///
/// Returns the longest time until the next call; an acknowledgement wakes the caller earlier. The caller must not
/// have entered the barrier.
pub fn step(engine: &Engine) -> Duration {
    if let FailoverStep::Wait = engine.replication.failover_step() {
        return engine.replication.failover_time_left();
    }
    engine.barrier.run_exclusive(|| match engine.replication.failover_step() {
        FailoverStep::Wait => {}
        FailoverStep::Follow(target) => follow_new_primary(engine, target),
        FailoverStep::GiveUp => cancel(engine, "no replica caught up in time"),
    });
    engine.replication.failover_time_left()
}

fn follow_new_primary(engine: &Engine, target: (String, u16)) {
    engine.replication.mark_failover_following();
    tracing::info!(host = %target.0, port = target.1, "asking the replica to take over");
    roles::set_upstream(engine, Some(target));
}

/// Completes the failover: the new primary has accepted this node as a replica.
pub fn finish(engine: &Engine, generation: u64) {
    if engine.replication.complete_failover(generation) {
        tracing::info!("failover complete");
        engine.clients.hold_writes(WriteHold::HandOver, false);
    }
}

/// Handles an error or missing answer from the replica to promote. The caller must not have entered the barrier.
pub fn handle_failed_request(engine: &Engine, generation: u64, has_asked: bool, refusal: Option<&str>) {
    let Some(had_asked) = engine.replication.record_failover_request(generation, has_asked) else { return };
    let is_primary_already = had_asked && refusal.is_some_and(|text| text.contains(ALREADY_PRIMARY));
    match refusal {
        // It had already taken over, and the answer was lost. Replicate from it as usual.
        Some(_) if is_primary_already => finish(engine, generation),
        Some(text) => engine.barrier.run_exclusive(|| {
            if engine.replication.is_current(generation) {
                cancel(engine, &format!("the replica answered \"{text}\""));
            }
        }),
        // The next attempt repeats the request.
        None => {}
    }
}

/// Cancels the failover and stays the primary. The caller holds the barrier.
fn cancel(engine: &Engine, why: &str) {
    let was_following = engine.replication.remove_failover();
    tracing::warn!("failover cancelled: {why}");
    if was_following {
        engine.replication.set_completeness(Completeness::Complete);
        roles::set_upstream(engine, None);
    } else {
        engine.store.set_replica(false);
    }
    engine.clients.hold_writes(WriteHold::HandOver, false);
}

/// Becomes a primary at the request of the current one, whose history has this id and ends at `offset`. A forced failover
/// comes before this node has all of it.
///
/// # Errors
///
/// The reply to the primary.
pub fn take_over(engine: &Engine, id: &str, offset: u64) -> Result<(), ErrorReply> {
    engine.barrier.run_exclusive(|| {
        engine.replication.may_take_over(id)?;
        tracing::info!("now a primary, at the previous primary's request");
        if engine.replication.offset() >= offset {
            engine.replication.set_completeness(Completeness::Complete);
        }
        roles::set_upstream(engine, None);
        Ok(())
    })
}
