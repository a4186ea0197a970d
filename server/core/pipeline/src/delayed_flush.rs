//! Runs the flushes that memcached's `flush_all` has scheduled.

use crate::dispatch::Batch;
use crate::maintenance;
use larder_engine::Engine;
use larder_engine::session::{Session, SessionKind, WriteCause};
use larder_request::reply::Reply;
use larder_request::words::Span;

/// How long a replica keeps a flush that is due, in case it takes over. Afterwards it assumes that the flush was part of
/// a snapshot from its primary.
const TAKEOVER_MS_MAX: u64 = 60_000;

/// Runs the next flush if it is due, like a request on this worker. One that a gate refuses stays scheduled. Returns
/// whether a flush was scheduled. The caller has not entered the barrier.
pub fn run_if_due(engine: &Engine, worker: usize) -> bool {
    let Some((db, at_ms)) = engine.delayed_flushes.first() else { return false };
    let Some(late_ms) = engine.clock.now_ms().checked_sub(at_ms) else { return true };
    if engine.store.is_replica() {
        if late_ms > TAKEOVER_MS_MAX {
            engine.delayed_flushes.cancel(Some(db));
        }
    } else if !engine.loading.is_on() && !engine.barrier.is_busy() && engine.clients.paused().is_none() {
        flush(engine, worker, db);
    }
    true
}

fn flush(engine: &Engine, worker: usize, db: usize) {
    const REQUEST: &[u8] = b"FLUSHDB\r\nSTRINGS\r\n";
    let mut session = Session::internal(engine, SessionKind::Background(WriteCause::Client), worker, None);
    session.select(db);
    let mut batch = Batch::default();
    batch.begin_range(&session);
    batch.add(REQUEST, engine, &[Span { start: 0, len: 7 }, Span { start: 9, len: 7 }], 0);
    let _ = batch.run(None, REQUEST, engine, &mut session, &mut Reply::default(), &mut engine.barrier.enter(worker));
    maintenance::disconnect(engine, session);
}
