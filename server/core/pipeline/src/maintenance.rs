//! A worker's background work, and cleanup after a connection closes. Both can make keys ready for blocked commands.

use super::blocking::serve_blocked;
use larder_engine::session::{Pending, Session};
use larder_engine::{Engine, key_watchers};
use larder_operations::{blocked_commands, loads, tracking, transactions};
use larder_store::{AccessContext, ExpiryMode};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// Releases the leases of a closed connection, so that other clients can load these keys. The caller holds no
/// stripe.
fn release_leases(engine: &Engine, session: &Session) {
    engine.key_watchers.pool_waits.end(&session.client);
    for (stripe, db, key) in session.client.take_leases() {
        if let Some(token) = engine.key_watchers.release_lease(stripe, db, &key, session.client.id) {
            engine.rules.with_rule(&key, |rule| rule.counts.handed_over.add(1));
            loads::end(engine, &key, token);
        }
    }
    if key_watchers::has_ready_keys() {
        serve_blocked(engine, session.worker, engine.store.context(engine.clock.now_ms()));
    }
}

/// Ends the wait of a command that will not run again. The caller has entered the barrier, and holds no stripe.
#[cold]
pub fn abandon_pending(engine: &Engine, session: &mut Session) {
    match std::mem::take(&mut session.pending) {
        Pending::Blocked(blocked) => blocked_commands::cancel(engine, &blocked),
        Pending::Acks(_) => {
            session.client.take_unblocked();
            engine.replication.cancel_ack_wait(session.client.id);
        }
        Pending::Feature(_) => _ = session.client.take_unblocked(),
        Pending::ClusterRequest(ticket) => engine.cluster.forget_request(ticket.number),
        _ => {}
    }
}

/// Removes a closed connection.
pub fn disconnect(engine: &Engine, mut session: Session) {
    // Holding the gate keeps out `SWAPDB`, which would move the queues that the command waits in.
    let _pass = engine.barrier.enter(session.worker);
    abandon_pending(engine, &mut session);
    if !session.durable.held.is_empty() {
        engine.replication.cancel_ack_wait(session.client.id);
    }
    transactions::reset(engine, &mut session);
    release_leases(engine, &session);
    for load in session.joined_loads.iter().flat_map(|joined| joined.by_key.values()) {
        load.note_departure();
    }
    tracking::stop(engine, &session.client);
    session.leave_pubsub(engine);
    if session.client.is_relay.load(Relaxed) {
        engine.relays.remote.remove(&session.client);
    }
    // Dropping this abandons the replies to forwarded commands.
    session.forwarding = None;
    engine.monitors.set(&session.client, false);
    engine.clients.remove(session.client.id);
}

/// Runs a step of a worker's background work. Like a batch of commands, it enters the worker's gate and uses the
/// current time and settings.
pub fn run<R>(engine: &Engine, worker: usize, run: impl FnOnce(AccessContext) -> R) -> R {
    let _pass = engine.barrier.enter(worker);
    let began = Instant::now();
    let mut context = engine.store.context(engine.clock.now_ms());
    if engine.clients.paused().is_some() {
        // Nothing expires and nothing is evicted during a pause.
        context.expiry_mode = ExpiryMode::ReplicaRead;
    }
    let result = run(context);
    // Clients that wait for a consumer group get a reply when its stream expires.
    if key_watchers::has_ready_keys() {
        serve_blocked(engine, worker, context);
    }
    engine.record_maintenance_time(began.elapsed());
    engine.replication.wake_feed_if_needed();
    result
}
