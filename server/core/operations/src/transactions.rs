//! Ending a connection's transaction and its watches.

use larder_engine::Engine;
use larder_engine::peer_reply::OutgoingRequest;
use larder_engine::session::Session;
use larder_engine::transaction::WatchedKey;
use std::sync::atomic::Ordering::Relaxed;

/// Drops the queued commands, if any, and unwatches all keys. The caller holds no stripe.
pub fn reset(engine: &Engine, session: &mut Session) {
    session.queue = None;
    session.client.queued.store(-1, Relaxed);
    unwatch_all(engine, session);
}

/// Unwatches all keys. The caller holds no stripe.
pub fn unwatch_all(engine: &Engine, session: &mut Session) {
    stop_remote_watch(session);
    for WatchedKey { db, stripe, key, .. } in std::mem::take(&mut session.watched) {
        engine.key_watchers.unwatch(&engine.store, stripe, engine.store.database(db), &key, &session.client);
    }
    session.client.watching.store(0, Relaxed);
    session.client.reset_watch();
}

/// Gives up the dedicated connection on which the client watches keys of another node.
pub fn stop_remote_watch(session: &mut Session) {
    let Some(forwarding) = &mut session.forwarding else { return };
    let Some((to, number)) = forwarding.stop_watching() else { return };
    forwarding.send_without_reply(OutgoingRequest::unwatch(to, (session.client.id, number)));
}
