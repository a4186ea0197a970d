//! The limit for the reply to one request, and what happens to a connection that exceeds it.

use larder_engine::Engine;
use larder_engine::session::{Session, SessionKind};
use larder_request::error_reply::ErrorReply;
use std::sync::atomic::Ordering::Relaxed;

/// The limits of the user, of a connection, and of all connections. 0 means none.
#[inline]
fn limits(engine: &Engine, session: &Session) -> [u64; 3] {
    let of_user = match session.kind {
        SessionKind::Forwarder(clients) => clients.reply_bytes_max,
        _ if session.is_of_client() => session.quota.as_ref().map_or(0, |quota| quota.reply_bytes_max()),
        _ => return [0; 3],
    };
    let is_spared = session.client.no_evict.load(Relaxed);
    [of_user, engine.tuning.normal_output().hard, if is_spared { 0 } else { engine.clients_bytes_max() }]
}

/// The most bytes of one reply.
#[inline]
pub fn bytes_max(engine: &Engine, session: &Session) -> u64 {
    // The subtraction makes 0 the largest.
    let [of_user, of_connection, of_all] = limits(engine, session).map(|limit| limit.wrapping_sub(1));
    of_user.min(of_connection).min(of_all).saturating_add(1)
}

/// The error that replaces a reply which has exceeded its limit. As in Redis, the connection closes, unless it has the
/// commands of another node's clients.
#[cold]
pub fn refuse(engine: &Engine, session: &Session) -> ErrorReply {
    let (bytes, closes) = (bytes_max(engine, session), !session.is_forwarder());
    let [of_user, _, of_all] = limits(engine, session);
    let setting = if bytes == of_user {
        session.quota.iter().for_each(|quota| quota.count_closed());
        "max-reply-memory"
    } else if bytes == of_all {
        engine.stats.evicted_clients.fetch_add(u64::from(closes), Relaxed);
        "maxmemory-clients"
    } else {
        engine.stats.killed_for_output.fetch_add(u64::from(closes), Relaxed);
        "client-output-buffer-limit"
    };
    if closes {
        let client = &session.client;
        tracing::warn!(client = client.id, address = %client.address, "closed: a reply exceeds {setting}");
    }
    ErrorReply::ReplyTooLarge { setting, closes }
}
