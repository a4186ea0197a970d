//! Read-through outside of a command: loads for requests that wait behind another one, and what the thread of the origins
//! does to the store.
//!
//! Both borrow the context of a `CACHE.REFRESH` of one key, so they share the code of `reads`. Its reply is dropped, and
//! the replication stream gets only what the closure records.

use crate::HasOrigins;
use crate::reads;
use larder_commands::{memcached, table};
use larder_engine::Engine;
use larder_engine::cluster::CachedView;
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{Ctx, REPLIED};
use larder_engine::row::{Flags, KeyOperation};
use larder_engine::session::{Session, WriteCause};
use larder_engine::write::Write;
use larder_operations::writes::OwnWrite;
use larder_origin::LoadRequest;
use larder_pipeline::dispatch::{Call, catch_panic};
use larder_pipeline::gate;
use larder_request::reply::Reply;
use larder_request::words::{OwnedWords, RequestWords};
use larder_store::{AccessContext, ExpiryMode, Key};

/// Begins the loads that a request will need once those in front of it have their replies. Returns whether it may use the
/// loads that the connection has joined, and leaves them valid for the requests behind it.
pub fn load_ahead(
    words: RequestWords<'_>,
    engine: &Engine,
    session: &mut Session,
    requests: &mut Vec<LoadRequest>,
) -> bool {
    let Some(info) = gate::find(words).ok().filter(|info| gate::arity(info, words.len()).is_ok()) else { return false };
    let (flags, context) = (info.row.flags, context_of(engine, session));
    let call = Call { engine, words, places: &[], context };
    let is_permitted = call.is_permitted(info, session);
    let reads_through = flags.contains(Flags::READS_THROUGH) || memcached::asks_loader(info.row, words);
    if !(info.is_key_only || reads_through) || flags.contains(Flags::BLOCKING) || !is_permitted {
        return false;
    }
    let keys = call.accessed_keys(info, session.db);
    keys.iter().all(|key| {
        let Some(source) = engine.origins().source_of(session.db, key) else { return true };
        let key = engine.store.key(key);
        if !reads_through {
            return !info.is_write();
        }
        let has_joined = session.joined_loads.as_ref().is_some_and(|joined| joined.by_key.contains_key(key.bytes));
        // A limit may refuse the request, which then must not have reached the origin.
        let is_limited =
            engine.rules.with_rule(key.bytes, |rule| rule.policy.rate_max + rule.policy.connections_max > 0);
        if !serves(engine, key) {
            // The read goes to another node, or joins a load in its turn.
            return !has_joined;
        }
        if (is_limited == Some(true) || session.quota.is_some()) && !has_joined {
            return false;
        }
        let mut may_join = false;
        with_key(engine, session, context, key, |cx| may_join = reads::load_ahead(cx, key, &source, requests));
        may_join
    })
}

/// Whether the node is the primary of a key, and is not handing it over. The caller has entered the barrier.
pub fn serves(engine: &Engine, key: Key<'_>) -> bool {
    let slot = key.place.slot;
    !engine.store.is_replica()
        && CachedView::default()
            .current(&engine.cluster)
            .is_none_or(|it| it.serves(slot) && !engine.cluster.is_frozen(slot))
}

pub fn context_of(engine: &Engine, session: &Session) -> AccessContext {
    let context = AccessContext { client_id: session.client.id, ..engine.store.context(engine.clock.now_ms()) };
    // During a pause, expired keys stay.
    engine.clients.paused().map_or(context, |_| AccessContext { expiry_mode: ExpiryMode::ReplicaRead, ..context })
}

pub fn command(name: &[u8]) -> &'static CommandInfo {
    (table::CATALOG.find)(name).expect("the command has a row")
}

/// Runs a closure like the handler of a `CACHE.REFRESH` of the key.
pub fn with_key(
    engine: &Engine,
    session: &mut Session,
    context: AccessContext,
    key: Key<'_>,
    run: impl FnOnce(&mut Ctx<'_>),
) {
    let words = OwnedWords::of([b"CACHE.REFRESH", key.bytes].into_iter());
    let (words, reply) = (words.words(), &mut Reply::default());
    let info = command(words.get(0));
    // A panic is logged, and no client waits for a reply.
    let _ = catch_panic(&info.name, || {
        let store = engine.store.lock_one_or_give_up(key.place.stripe(), session.db, context);
        run(&mut Ctx { command: info.row, info, words, store, reply, session, engine });
        REPLIED
    });
}

/// Like [`with_key`], for a closure that writes.
pub fn write_key(
    engine: &Engine,
    session: &mut Session,
    key: Key<'_>,
    operation: KeyOperation,
    run: impl FnOnce(&mut Ctx<'_>),
) {
    let mut context = context_of(engine, session);
    // A fill runs a millisecond behind, so that it can store a value with a TTL of 0.
    context.now_ms -= u64::from(operation == KeyOperation::Fill);
    with_key(engine, session, context, key, |cx| {
        let own = OwnWrite::begin(engine, &cx.store);
        run(cx);
        let cause = if operation == KeyOperation::Fill { WriteCause::Fill } else { WriteCause::Origin };
        own.commit(engine, &mut cx.store, Write { db: cx.session.db, key, operation, cause, before: None });
    });
}
