//! Reads of keys that have an origin. A read that finds no usable value joins the load of its key, and runs again when
//! that has ended. See `docs/internals/read-through.md`.
//!
//! The second run answers from the store. If the result is not there, such as an error or an evicted value, it answers
//! from the load itself. So every read makes progress.

mod audit;
mod fill;
mod lookup;
mod reload;

use crate::HasOrigins;
use crate::ReadThrough;
use crate::in_flight::OriginLoad;
pub use audit::audited_entry;
pub use fill::{finish_load, keep_for_outage, remove};
use larder_base::hash::ProcessHasher;
use larder_commands::cache::{self, CACHE, ValueView, WholeString};
use larder_commands::prelude::*;
use larder_commands::string;
use larder_engine::cluster::{AccessNeeded, CachedView};
use larder_engine::peer_reply::LOADING_FROM_ORIGIN;
use larder_engine::session::JoinedLoads;
use larder_operations::recording::Replicate;
use larder_operations::soft_expiry;
use larder_origin::{FailureKind, LoadError, LoadRequest, Loaded, Source, Value};
use larder_rules::{EntryState, StaleUse};
use larder_store::{CacheEntry, Key, LockedKeys};
use larder_types::hash::Hash;
use larder_types::object::CollectionType;
use lookup::Lookup;
pub use lookup::{load_ahead, preload};
pub use reload::{give_up_reload, make_stale, prepare_reload, reload_if_cached};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// How much longer than the origin's timeout a read waits, in case the thread of the origins is held up.
const TIMEOUT_MARGIN_MS: u64 = 1000;

pub const QUERY: Command = Command {
    name: "CACHE.QUERY",
    run: query,
    summary: "Returns the result of a named query from the origins file, and caches it under its name and arguments.",
    args: &[key("name", KeyAccess::Read), text("argument").many().optional()],
    flags: Flags::READONLY.union(Flags::READS_THROUGH).union(Flags::STRING),
    ..CACHE
};

pub const REFRESH: Command = Command {
    name: "CACHE.REFRESH",
    run: refresh,
    summary: "Loads a key from its origin in the background. The old value is served meanwhile.",
    args: &[key("key", KeyAccess::Update)],
    flags: Flags::WRITE.union(Flags::FAST),
    operation: KeyOperation::Delete,
    ..CACHE
};

/// Where the reply for a key comes from.
enum Answer {
    Fresh,
    Stale,
    Absent,
    /// From a load whose result is not in the store.
    Loaded(Arc<OriginLoad>),
}

/// Why there is no answer.
enum NoAnswer {
    /// Not before the load ends, or this time in `Clock::steady_ms`.
    Pending(Arc<OriginLoad>, u64),
    Failed(ErrorReply),
}

impl From<LoadError> for NoAnswer {
    fn from(error: LoadError) -> NoAnswer {
        NoAnswer::Failed(error_reply(&error))
    }
}

fn error_reply(error: &LoadError) -> ErrorReply {
    ErrorReply::owned(format!("ORIGIN {error}"))
}

impl Answer {
    fn entry<'a>(&self, store: &'a LockedKeys<'_>, key: Key<'_>) -> Option<CacheEntry<'a>> {
        matches!(self, Answer::Fresh | Answer::Stale).then(|| store.entry(key).or_else(|| store.stale_entry(key)))?
    }

    fn loaded(&self) -> Option<&Value> {
        let Answer::Loaded(load) = self else { return None };
        load.result()?.as_ref().ok()?.value.as_ref()
    }
}

/// The source of a key, if the session reads through.
#[inline]
pub fn source_of(cx: &Ctx<'_>, key: Key<'_>) -> Option<Arc<Source>> {
    cx.engine
        .features
        .get::<ReadThrough>()?
        .origins
        .source_of(cx.session.db, key.bytes)
        .filter(|_| !cx.session.is_primary())
}

/// Replies with a view of the value.
pub fn get(cx: &mut Ctx<'_>, key: Key<'_>, source: &Arc<Source>, view: &dyn ValueView) -> Outcome {
    if cx.store.peek(key).is_some_and(|entry| !view.accepts(entry)) {
        return Err(ErrorReply::WrongType);
    }
    match with_requests(cx, |cx, requests| answer(cx, key, source, requests)) {
        Ok(answer) => reply_view(cx, key, &answer, view),
        Err(reason) => wait_or_fail(cx, reason),
    }
}

/// `MGET` on a node with origins. All missing keys are loaded at the same time.
pub fn get_many(
    cx: &mut Ctx<'_>,
    keys: &[Key<'_>],
    view: &dyn ValueView,
    reply_other: impl Fn(&mut Ctx<'_>, Key<'_>),
) -> Outcome {
    let mut answers = with_requests(cx, |cx, requests| {
        let answer_of = |key: &Key<'_>| source_of(cx, *key).map(|source| answer(cx, *key, &source, requests));
        let answers: Vec<_> = keys.iter().map(answer_of).collect();
        leave_loads_if_failed(cx, &answers, requests);
        answers
    });
    // Loads end about in order, so waiting for the last one wakes the connection least often.
    let failed = answers.iter().position(|answer| matches!(answer, Some(Err(NoAnswer::Failed(_)))));
    if let Some(at) = failed.or_else(|| answers.iter().rposition(|answer| matches!(answer, Some(Err(_)))))
        && let Some(Err(reason)) = answers.swap_remove(at)
    {
        if failed.is_none() && will_poll(cx) {
            for answer in answers {
                if let Some(Err(NoAnswer::Pending(load, _))) = answer {
                    load.readers.expect_poll();
                }
            }
        }
        return wait_or_fail(cx, reason);
    }
    cx.reply.array(keys.len());
    for (&key, answer) in keys.iter().zip(answers) {
        let Some(Ok(answer)) = answer else {
            reply_other(cx, key);
            continue;
        };
        if reply_view(cx, key, &answer, view).is_err() {
            cx.reply.null();
        }
    }
    REPLIED
}

/// Leaves the loads that a command has just begun, if another of its keys has failed it, as at a full queue.
///
/// A command that is too large for the queue keeps them, so that its repeats make progress.
fn leave_loads_if_failed(cx: &mut Ctx<'_>, answers: &[Option<Result<Answer, NoAnswer>>], begun: &[LoadRequest]) {
    let has_failed = answers.iter().any(|answer| matches!(answer, Some(Err(NoAnswer::Failed(_)))));
    if !has_failed || cx.session.in_transaction() {
        return;
    }
    let Some(first) = begun.first() else { return };
    for answer in answers {
        let Some(Err(NoAnswer::Pending(load, _))) = answer else { continue };
        if load.token < first.token || !load.source.origin.fits_half_of_queue(answers.len() as u64) {
            continue;
        }
        // A client joins once, however often it names the key.
        if cx.session.joined_loads.as_mut().is_none_or(|joined| joined.by_key.remove(&load.key).is_some()) {
            load.readers.leave();
        }
    }
}

/// Replies from a hash.
pub fn get_hash(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    source: &Arc<Source>,
    reply: &mut dyn FnMut(&mut Reply, Option<&Hash>),
) -> Outcome {
    cx.store.peek(key);
    cx.store.peek_collection::<Hash>(key)?;
    let answer = match with_requests(cx, |cx, requests| answer(cx, key, source, requests)) {
        Ok(answer) => answer,
        Err(reason) => return wait_or_fail(cx, reason),
    };
    match (answer.entry(&cx.store, key), answer.loaded()) {
        (Some(entry), _) => reply(cx.reply, Some(entry.object().and_then(Hash::of).ok_or(ErrorReply::WrongType)?)),
        (None, Some(Value::Hash(fields))) => {
            let mut hash = Hash::empty();
            fill::set_fields(cx.engine, &mut hash, fields);
            reply(cx.reply, Some(&hash));
        }
        (None, Some(Value::String(_))) => return Err(ErrorReply::WrongType),
        (None, None) => reply(cx.reply, None),
    }
    note_reply(cx, key, &answer);
    REPLIED
}

fn query(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (name, engine) = (args.key()?.bytes, cx.engine);
    let source = engine.features.get::<ReadThrough>().and_then(|feature| feature.origins.named_query(name));
    let source = source.filter(|source| source.db == cx.session.db).ok_or(ErrorReply::text(
        "ERR this database has no query of that name; the origins file defines them as [query.NAME]",
    ))?;
    let Some(key) = source.key_of(&args.rest().collect::<Vec<_>>()) else {
        return Err(ErrorReply::owned(format!(
            "ERR the query takes {} arguments of the declared types, under 2 KB in total",
            source.part_count()
        )));
    };
    // The name is the hash tag of the key, so its stripe is locked.
    let key = engine.store.key(&key);
    get(cx, key, &source, &WholeString)
}

fn refresh(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let source = source_of(cx, key).ok_or(ErrorReply::text("ERR no pattern in the origins file matches this key"))?;
    cx.replicate_nothing();
    reload::start(cx, key, &source).map_err(|error| error_reply(&error))?;
    cx.reply.ok();
    REPLIED
}

/// Passes the loads that `run` begins to the origins.
fn with_requests<R>(cx: &mut Ctx<'_>, run: impl FnOnce(&mut Ctx<'_>, &mut Vec<LoadRequest>) -> R) -> R {
    let mut requests = Vec::new();
    let result = run(cx, &mut requests);
    if !requests.is_empty() {
        cx.engine.origins().load(requests);
    }
    result
}

/// Decides what a read gets, and begins the load that is due. A read that fails is counted here.
fn answer(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    source: &Arc<Source>,
    requests: &mut Vec<LoadRequest>,
) -> Result<Answer, NoAnswer> {
    let answer = answer_by_state(cx, key, source, requests);
    match &answer {
        Err(NoAnswer::Pending(..)) if !cx.session.in_transaction() => {}
        Err(_) => {
            source.count_failed_read();
            count_miss(cx, key, waited_ms(cx, key).unwrap_or(0));
        }
        Ok(_) => {}
    }
    answer
}

fn answer_by_state(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    source: &Arc<Source>,
    requests: &mut Vec<LoadRequest>,
) -> Result<Answer, NoAnswer> {
    let Lookup { state, rule } = lookup::look_up(cx, key, source);
    let is_replica = cx.engine.store.is_replica();
    let StaleUse { while_loading, if_error } = match state {
        EntryState::Fresh { is_due } => {
            let before = requests.len();
            if is_due && !is_replica && lookup::join(cx, key, source, requests).is_ok() && requests.len() > before {
                rule.counts.early_refreshes.add(1);
            }
            return Ok(Answer::Fresh);
        }
        EntryState::Absent => return Ok(Answer::Absent),
        EntryState::Missing(stale) => stale,
    };
    if is_replica {
        let is_overdue = source.origin.is_overdue() && cx.engine.cluster.is_on();
        return if cx.store.entry(key).is_some() && !is_overdue {
            Ok(Answer::Stale)
        } else {
            Err(NoAnswer::Failed(refusal_of_replica(cx, key)))
        };
    }
    // Another node is a reader only from one request to the next.
    let earlier = joined(cx, key).filter(|load| !cx.session.is_forwarder() || load.readers.join());
    let load = match earlier.map_or_else(|| lookup::join(cx, key, source, requests), |load| Ok(Some(load))) {
        Ok(Some(load)) => load,
        Ok(None) => {
            source.count_invalid_key();
            return Ok(Answer::Absent);
        }
        Err(_) if if_error => return Ok(Answer::Stale),
        Err(error) => return Err(error.into()),
    };
    let hard_ms = rule.policy.lease_wait.map_or(u64::MAX, |wait| wait.as_millis() as u64).min(load.lease_ms);
    let soft_ms = hard_ms.min(source.origin.soft_timeout().as_millis() as u64);
    let until_ms = load.started_ms + if if_error { soft_ms } else { hard_ms };
    let is_late = until_ms <= cx.engine.clock.steady_ms();
    match load.result() {
        Some(Ok(_)) => Ok(Answer::Loaded(load)),
        Some(Err(error)) if if_error && !error.is_refusal => Ok(Answer::Stale),
        Some(Err(error)) => Err(error.clone().into()),
        None if while_loading || if_error && (is_late || cx.session.in_transaction()) => Ok(Answer::Stale),
        None if is_late => Err(LoadError::from(FailureKind::Timeout).into()),
        None => {
            lookup::expect_result(cx, &load, &rule);
            Err(NoAnswer::Pending(load, until_ms))
        }
    }
}

/// The loads that the connection has waited for, or the read that another node repeats.
fn joined_loads<'a>(cx: &'a Ctx<'_>) -> Option<&'a JoinedLoads> {
    cx.session.joined_loads.as_deref().or_else(|| cx.session.polled_reads.as_ref()?.current.as_ref())
}

fn joined(cx: &Ctx<'_>, key: Key<'_>) -> Option<Arc<OriginLoad>> {
    joined_loads(cx)?.by_key.get(key.bytes)?.downcast()
}

/// Nil would tell the client that the origin lacks the key.
fn refusal_of_replica(cx: &Ctx<'_>, key: Key<'_>) -> ErrorReply {
    let mut view = CachedView::default();
    let access = view.current(&cx.engine.cluster);
    let needed = AccessNeeded { allows_replica: false, needs_data: true, uses_tls: cx.session.client.uses_tls() };
    let moved = access.and_then(|it| it.admit_each([key.place.slot], needed).err());
    moved.unwrap_or(ErrorReply::text("ORIGIN replica: the key is not cached, and only the primary loads it"))
}

/// Whether the read comes from another node, which asks again for as long as its client waits.
fn will_poll(cx: &Ctx<'_>) -> bool {
    cx.session.is_forwarder() && !cx.session.in_transaction()
}

fn wait_or_fail(cx: &mut Ctx<'_>, reason: NoAnswer) -> Outcome {
    match reason {
        NoAnswer::Failed(error) => {
            // Other keys of the command may have joined loads, which later requests must not use.
            cx.session.joined_loads.take_if(|joined| !joined.has_waited);
            Err(error)
        }
        NoAnswer::Pending(..) if cx.session.in_transaction() => Err(ErrorReply::text(
            "ORIGIN loading: transactions and scripts cannot wait for a load; read the key beforehand",
        )),
        // A connection between nodes must not wait. After this error, the other node asks again.
        NoAnswer::Pending(load, _) if will_poll(cx) => {
            load.readers.expect_poll();
            // No other node or process issues the same ticket, and it fits an integer argument.
            let ticket = ProcessHasher.hash_one(cx.engine.recent_invalidations.next_token()) >> 1;
            let polled = cx.session.polled_reads.get_or_insert_default();
            polled.suspend(ticket, cx.engine.clock.steady_ms());
            Err(ErrorReply::owned(format!("{LOADING_FROM_ORIGIN} ({ticket})")))
        }
        NoAnswer::Pending(..) if !cx.session.is_of_client() => Err(ErrorReply::text(LOADING_FROM_ORIGIN)),
        NoAnswer::Pending(load, until_ms) => {
            load.waiters.lock().insert(cx.session.client.id, cx.session.client.clone());
            let joined = cx.session.joined_loads.get_or_insert_default();
            joined.awaited = Some(load);
            joined.has_waited = true;
            Ok(Done::Wait(Wait::Until(until_ms)))
        }
    }
}

fn reply_view(cx: &mut Ctx<'_>, key: Key<'_>, answer: &Answer, view: &dyn ValueView) -> Outcome {
    match (answer.entry(&cx.store, key), answer.loaded()) {
        (Some(entry), _) if view.accepts(entry) => view.reply_entry(cx.reply, entry),
        (None, Some(Value::String(bytes))) => view.reply_loaded(cx.reply, bytes),
        (None, None) => match cx.engine.rules.with_rule(key.bytes, |rule| rule.policy.absent_value.clone()).flatten() {
            Some(absent) => cx.reply.bulk(absent.bytes()),
            None => cx.reply.null(),
        },
        _ => return Err(ErrorReply::WrongType),
    }
    note_reply(cx, key, answer);
    REPLIED
}

/// For how long a read has waited for the load of its key, if it has.
fn waited_ms(cx: &Ctx<'_>, key: Key<'_>) -> Option<u64> {
    let since_ms = joined_loads(cx)?.since_ms;
    joined(cx, key).map(|load| cx.engine.clock.steady_ms().saturating_sub(since_ms.max(load.started_ms)))
}

fn count_miss(cx: &mut Ctx<'_>, key: Key<'_>, waited_ms: u64) {
    cx.store.count_read(key, false);
    source_of(cx, key).iter().for_each(|source| source.count_reads(1));
    cx.engine.rules.with_rule(key.bytes, |rule| {
        rule.counts.misses.add(1);
        rule.counts.wait_ms.add(waited_ms);
    });
}

/// Counts a reply, and keeps client-side caches from holding on to one that is not fresh in the store. A read that has
/// waited for a load is a miss, although it finds the value now.
fn note_reply(cx: &mut Ctx<'_>, key: Key<'_>, answer: &Answer) {
    let (engine, now) = (cx.engine, cx.now_ms());
    match (answer, waited_ms(cx, key)) {
        (Answer::Stale, waited_ms) => {
            cx.store.count_read(key, waited_ms.is_none());
            source_of(cx, key).iter().for_each(|source| source.count_reads(1));
            engine.rules.with_rule(key.bytes, |rule| {
                rule.counts.stale.add(1);
                rule.counts.wait_ms.add(waited_ms.unwrap_or(0));
            });
        }
        (Answer::Fresh | Answer::Absent, None) => {
            cx.store.count_read(key, true);
            cache::count_hit(cx, key, matches!(answer, Answer::Absent));
        }
        (_, waited_ms) => count_miss(cx, key, waited_ms.unwrap_or(0)),
    }
    if matches!(answer, Answer::Loaded(_)) && cx.session.tracking.is_some() {
        // The value may be outdated already, so the next tick ends the copy.
        soft_expiry::invalidate_when_stale(engine, key.bytes, now + 1, now);
    }
}
