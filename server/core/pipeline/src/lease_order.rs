//! What a request means for the reads in front of it that wait for a lease. Only the fill for a lease of the same connection
//! may pass them.

use crate::gate;
use larder_engine::Engine;
use larder_engine::cluster::CachedView;
use larder_engine::command_info::CommandInfo;
use larder_engine::forwarding::LaterRequest;
use larder_engine::row::Flags;
use larder_engine::session::{ReplyMode, Session};
use larder_request::words::RequestWords;

/// Classifies a valid request.
pub(crate) fn classify<'a>(info: &CommandInfo, words: RequestWords<'a>) -> LaterRequest<'a> {
    let flags = info.row.flags;
    let is_inert = flags.intersects(Flags::READONLY | Flags::LOCKS_NOTHING)
        && !flags.intersects(Flags::BLOCKING | Flags::CHANGES_CONNECTION | Flags::SELECTS_DATABASE | Flags::NOT_QUEUED);
    match () {
        () if flags.contains(Flags::TAKES_LEASE) => LaterRequest::Get { key: words.get(1), is_read_only: is_inert },
        () if flags.contains(Flags::FILLS) && info.lock_keys.is_one() => LaterRequest::Set(words.get(1)),
        () if is_inert => LaterRequest::Read,
        () => LaterRequest::Other,
    }
}

fn find(words: RequestWords<'_>) -> Option<&'static CommandInfo> {
    gate::find(words).ok().filter(|info| gate::arity(info, words.len()).is_ok())
}

/// Whether a request changes nothing, so that it may wait behind a read and be passed by a fill.
pub fn is_read(words: RequestWords<'_>) -> bool {
    find(words).is_some_and(|info| classify(info, words).is_read())
}

/// Whether a request only stores keys of this node that its connection was asked to load.
pub fn is_own_fill(words: RequestWords<'_>, session: &Session, engine: &Engine) -> bool {
    let Some(info) = find(words).filter(|info| info.row.flags.contains(Flags::FILLS)) else { return false };
    let db = engine.store.database(session.db);
    let is_own = |at| {
        let key = engine.store.key(words.get(at));
        // A request that came with the read was sent before its nil.
        !session.has_new_lease(key.place.hash)
            && CachedView::default().current(&engine.cluster).is_none_or(|access| access.serves(key.place.slot))
            && engine
                .key_watchers
                .with_lease(key.place.stripe(), db, key.bytes, |lease| lease.awaits_fill_from(session.client.id))
                == Some(true)
    };
    session.replies == ReplyMode::On && info.key_positions(words).into_iter().all(is_own)
}
