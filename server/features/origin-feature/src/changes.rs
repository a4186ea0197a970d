//! Applies the changes that origins announce to the keys of a primary.
//!
//! Most changes concern nothing that is cached. So [`plan`] first turns many of them into the few actions that have an
//! effect, without the barrier. It records their tags as invalidated, and then looks for keys with them. A load is checked and
//! stored under the lock of its stripe, so it either sees the invalidation, or its key is found. Only prefixes and tags with many
//! keys take the barrier.
//!
//! Usually the thread of the origins does the actions in short steps. A node that takes over keys applies its whole backlog
//! under the barrier instead, so that no read finds an outdated value fresh.

use crate::HasOrigins;
use crate::background::{command, context_of, serves, with_key, write_key};
use crate::ledger::LedgerWork;
use crate::{guards, reads};
use larder_engine::cache::InvalidationTarget;
use larder_engine::cluster::SlotState;
use larder_engine::row::KeyOperation;
use larder_engine::session::{Session, SessionKind, WriteCause};
use larder_engine::{Engine, key_watchers};
use larder_operations::guards::admit_key;
use larder_origin::{Change, Exemption};
use larder_pipeline::blocking::serve_blocked;
use larder_pipeline::dispatch::Call;
use larder_request::reply::Reply;
use larder_request::words::OwnedWords;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// The most actions of a takeover that visit all stripes. With more, all keys become stale.
const REPLAYED_INVALIDATIONS_MAX: usize = 256;

/// The most keys of a tag that are deleted one by one. That costs about as much as a visit to all stripes.
const DELETED_KEYS_MAX: usize = 32;

/// The most keys of a tag that are each asked whether a changed row is behind their page.
const PAGES_MAX: usize = 256;

/// What an action that visits all stripes counts as, in keys.
const ALL_STRIPES_COST: usize = 64;

/// Something to do in one database.
pub enum Action {
    /// Remove a key with its stale value, its negative entry and its lease.
    Delete(Box<[u8]>),
    /// Queue a key for a load if it has a value, and otherwise delete it.
    Reload(Box<[u8]>),
    /// Do one of those two, unless the key has an exemption. A running load of it is outdated in any case.
    Unless(Box<Action>, Arc<Exemption>),
    /// Add a key to its guard.
    Admit(Box<[u8]>),
    /// Delete the keys of a stripe that have a tag with this prefix.
    DeleteByTagPrefix(Box<[u8]>, usize),
    /// Delete the guards of the keys with this prefix.
    DeleteGuards(Box<[u8]>),
    InvalidateTag(Box<[u8]>),
    MakeTagStale(Box<[u8]>),
    Clear(Box<[u8]>),
    MakeShapeStale(Box<[u8]>),
}

impl Action {
    /// Whether it needs the barrier for itself.
    pub fn is_exclusive(&self) -> bool {
        matches!(
            self,
            Action::InvalidateTag(_) | Action::MakeTagStale(_) | Action::Clear(_) | Action::MakeShapeStale(_)
        )
    }
}

/// The origin whose changes are applied, and the number of the first of them.
#[derive(Clone, Copy)]
pub struct LedgerPosition<'a> {
    pub origin: &'a str,
    pub number: u64,
}

/// The names of the origins whose changes the node follows.
pub fn followed_origins(engine: &Engine) -> Vec<String> {
    let origins = engine.origins().all();
    origins.iter().filter(|origin| origin.tag().is_some()).map(|origin| origin.name.clone()).collect()
}

/// Makes the keys that a node has loaded from files stale, if their origin announces changes. A replica leaves that to its
/// primary, or to its promotion.
pub fn distrust_loaded_keys(engine: &Engine, origin: &str) {
    if followed_origins(engine).iter().any(|followed| followed == origin) {
        engine.barrier.run_exclusive(|| {
            engine.accounts().with(origin, |account| account.ledger.forget());
            replay_backlog(engine);
        });
    }
}

/// Does the work of all ledgers, if the node is a primary. The caller holds the barrier and no stripe.
pub fn replay_backlog(engine: &Engine) {
    // An origin that has reported nothing yet gets an account with a gap.
    followed_origins(engine).iter().for_each(|origin| engine.accounts().with(origin, |_| ()));
    let origins = engine.accounts().origins();
    let is_primary = !engine.store.is_replica() && (!engine.cluster.is_on() || engine.cluster.view().is_primary);
    if origins.is_empty() || !is_primary {
        return;
    }
    let thread = engine.thread_index_of::<crate::ReadThrough>();
    let session = &mut Session::internal(engine, SessionKind::Background(WriteCause::Origin), thread, None);
    for origin in &origins {
        let mut has_gap = false;
        let mut actions = Vec::new();
        for work in engine.accounts().with(origin, |account| account.ledger.take_backlog()) {
            match work {
                LedgerWork::CloseGap => has_gap = true,
                LedgerWork::Apply(changes) => actions.extend(plan_changes(engine, &without_reloads(changes), 0)),
            }
        }
        let mut invalidations = 0;
        actions.retain(|(_, action)| {
            invalidations += usize::from(action.is_exclusive());
            !action.is_exclusive() || invalidations <= REPLAYED_INVALIDATIONS_MAX
        });
        if has_gap || invalidations > REPLAYED_INVALIDATIONS_MAX {
            actions.extend(plan_gap(engine, origin));
        }
        for (db, action) in actions {
            perform(engine, session, LedgerPosition { origin, number: 0 }, db, action);
        }
    }
    if key_watchers::has_ready_keys() {
        serve_blocked(engine, thread, context_of(engine, session));
    }
    engine.replication.wake_feed_if_needed();
}

/// Makes changes remove the keys that they would load again.
fn without_reloads(changes: Vec<(usize, Change)>) -> Vec<(usize, Change)> {
    fn removal(change: Change) -> Change {
        match change {
            Change::Refresh(key) => Change::Invalidate(key),
            Change::ReloadTag(tag) => Change::InvalidateTag(tag),
            Change::Unless(inner, exemption) => Change::Unless(Box::new(removal(*inner)), exemption),
            other => other,
        }
    }
    changes.into_iter().map(|(db, change)| (db, removal(change))).collect()
}

/// The actions for a piece of work, each with its database. The exclusive ones come last. The caller holds no stripe.
///
/// Loads of keys with the tags that it names are outdated from now on.
pub fn plan(engine: &Engine, origin: &str, work: &LedgerWork) -> Vec<(usize, Action)> {
    let mut actions = match work {
        LedgerWork::CloseGap => plan_gap(engine, origin),
        LedgerWork::Apply(changes) => {
            plan_changes(engine, changes, engine.accounts().with(origin, |account| account.reloads.room()))
        }
    };
    actions.sort_by_key(|(_, action)| action.is_exclusive());
    actions
}

/// Makes all keys of an origin stale and the results of its running loads outdated, and does what its mappings and guards need.
fn plan_gap(engine: &Engine, origin: &str) -> Vec<(usize, Action)> {
    let mut databases = engine.accounts().with(origin, |account| {
        account.note_gap(engine.clock.now_ms());
        account.databases.clone()
    });
    databases.extend(engine.store.totals().filled_databases());
    let origins = engine.origins().all();
    let capture = origins.iter().find(|it| it.name == origin).and_then(|it| it.capture());
    let changes = capture.map(|capture| capture.gap_changes()).unwrap_or_default();
    let mut actions = plan_changes(engine, &without_reloads(changes), 0);
    let tag = larder_origin::tag_of_origin(origin);
    actions.extend(databases.into_iter().map(|db| (db, Action::MakeTagStale(tag.as_bytes().into()))));
    // Keys from a file or another server may have no tags.
    let shapes = capture.map(|capture| capture.loaded_shapes()).unwrap_or_default();
    actions.extend(shapes.into_iter().map(|(db, shape)| (db, Action::MakeShapeStale(shape.as_bytes().into()))));
    actions
}

/// What becomes of the keys with a tag.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TagEffect {
    Remove,
    MakeStale,
    Reload,
}

/// The changes of some tags that are searched together: their database, their effect, and the most keys of each that are handled
/// one by one.
type TagGroup = (usize, TagEffect, usize);

/// One for each change of a tag, if it has any.
type Exemptions<'a> = Vec<Option<&'a Arc<Exemption>>>;

/// Up to `reloads_max` keys are loaded again for their tags.
fn plan_changes(engine: &Engine, changes: &[(usize, Change)], reloads_max: usize) -> Vec<(usize, Action)> {
    let mut actions = Vec::new();
    let mut tags: BTreeMap<TagGroup, BTreeMap<&[u8], Exemptions<'_>>> = BTreeMap::new();
    let mut seen = HashSet::with_capacity(changes.len());
    for (db, change) in changes.iter().filter(|change| seen.insert(*change)) {
        let (db, name) = (*db, change.name().as_bytes());
        let (change, exemption) = change.split();
        let mut add_tag = |effect: TagEffect, keys_max: usize| {
            let keys_max = match exemption.map(Arc::as_ref) {
                Some(Exemption::Page(_)) => keys_max.max(PAGES_MAX),
                Some(Exemption::Unlisted(_)) => usize::MAX,
                None => keys_max,
            };
            tags.entry((db, effect, keys_max)).or_default().entry(name).or_default().push(exemption);
        };
        match change {
            Change::Invalidate(_) => actions.push((db, unless(Action::Delete(name.into()), exemption))),
            Change::Refresh(_) => actions.push((db, unless(Action::Reload(name.into()), exemption))),
            Change::InvalidateTag(_) => add_tag(TagEffect::Remove, DELETED_KEYS_MAX),
            Change::RefreshTag(_) => add_tag(TagEffect::MakeStale, 0),
            Change::ReloadTag(_) => add_tag(TagEffect::Reload, reloads_max),
            Change::Unless(..) => unreachable!("a change has one exemption at most"),
            Change::InvalidatePrefix(_) => actions.push((db, Action::Clear(name.into()))),
            Change::InvalidateTagPrefix(_) => {
                engine.recent_invalidations.record(InvalidationTarget::TagPrefix(name.into()));
                let stripes = engine.store.stripes();
                actions.extend(stripes.map(|stripe| (db, Action::DeleteByTagPrefix(name.into(), stripe))));
            }
            Change::Admit(_) | Change::AdmitPrefix(_) if !engine.rules.has_guards() => {}
            Change::Admit(_) => actions.push((db, Action::Admit(name.into()))),
            Change::AdmitPrefix(_) => actions.push((db, Action::DeleteGuards(name.into()))),
        }
    }
    for ((db, effect, keys_max), group) in tags {
        let tags: Vec<&[u8]> = group.keys().copied().collect();
        engine.recent_invalidations.record_tags(&tags);
        let found = engine.store.find_tagged(
            db,
            &tags,
            keys_max,
            if effect == TagEffect::Remove { usize::MAX } else { keys_max },
        );
        let of_key = if effect == TagEffect::Reload { Action::Reload } else { Action::Delete };
        for ((tag, exemptions), keys) in group.into_iter().zip(found) {
            match keys {
                None if effect == TagEffect::MakeStale => actions.push((db, Action::MakeTagStale(tag.into()))),
                None => actions.push((db, Action::InvalidateTag(tag.into()))),
                Some(keys) => {
                    for key in keys {
                        actions
                            .extend(exemptions.iter().map(|exemption| (db, unless(of_key(key.clone()), *exemption))));
                    }
                }
            }
        }
    }
    actions
}

fn unless(action: Action, exemption: Option<&Arc<Exemption>>) -> Action {
    match exemption {
        Some(exemption) => Action::Unless(Box::new(action), exemption.clone()),
        None => action,
    }
}

/// Does an action. Returns about how much work that was, in keys.
///
/// The caller is inside the barrier, and holds it if the action is exclusive.
pub fn perform(
    engine: &Engine,
    session: &mut Session,
    position: LedgerPosition<'_>,
    db: usize,
    action: Action,
) -> usize {
    session.select(db);
    let cost = if action.is_exclusive() { ALL_STRIPES_COST } else { 1 };
    match action {
        Action::Delete(name) => delete(engine, session, &name),
        Action::Reload(name) => queue_reload(engine, session, position, &name),
        Action::Unless(action, exemption) => match &*action {
            Action::Delete(name) | Action::Reload(name) if spare(engine, session, name, &exemption) => {}
            _ => return perform(engine, session, position, db, *action),
        },
        Action::Admit(name) if is_elsewhere(engine, &name) => {}
        Action::Admit(name) => {
            let key = engine.store.key(&name);
            admit_key(engine, &mut engine.store.lock_one(key.place.stripe(), db, context_of(engine, session)), key);
        }
        Action::DeleteByTagPrefix(prefix, stripe) => {
            let names = engine.store.keys_by_tag_prefix(stripe, db, &prefix);
            names.iter().for_each(|name| delete(engine, session, name));
            return ALL_STRIPES_COST + names.len();
        }
        Action::DeleteGuards(prefix) => {
            guards::delete_guards_under(engine, session, &prefix, context_of(engine, session));
            return usize::from(larder_wire::slot::SLOTS);
        }
        Action::InvalidateTag(tag) => run(engine, session, &[b"CACHE.INVALIDATE", &tag]),
        Action::MakeTagStale(tag) => run(engine, session, &[b"CACHE.INVALIDATE", &tag, b"SOFT"]),
        Action::Clear(prefix) => run(engine, session, &[b"CACHE.CLEAR", &prefix]),
        Action::MakeShapeStale(shape) => run(engine, session, &[b"CACHE.CLEAR", &shape, b"SOFT"]),
    }
    cost
}

/// Returns whether the exemption applies to a key. A load that has begun before the change is then outdated.
fn spare(engine: &Engine, session: &mut Session, name: &[u8], exemption: &Exemption) -> bool {
    let key = engine.store.key(name);
    let Some(source) = engine.origins().source_of(session.db, name) else { return false };
    let mut is_spared = false;
    if serves(engine, key) {
        with_key(engine, session, context_of(engine, session), key, |cx| {
            is_spared = source.is_spared(name, &cx.store.tags_of_any_entry(key), exemption);
            larder_operations::loads::outdate_key(engine, cx.store.db(), key);
        });
    }
    is_spared
}

fn queue_reload(engine: &Engine, session: &mut Session, position: LedgerPosition<'_>, name: &[u8]) {
    let key = engine.store.key(name);
    let mut is_cached = false;
    if serves(engine, key) {
        let db = session.db;
        write_key(engine, session, key, KeyOperation::Expiry, |cx| {
            is_cached = reads::prepare_reload(cx, key);
            let now_ms = engine.clock.steady_ms();
            let is_refused = is_cached
                && !engine
                    .accounts()
                    .with(position.origin, |it| it.reloads.add((db, name.into()), position.number, now_ms));
            if is_refused {
                reads::give_up_reload(cx, key);
            }
        });
    }
    if !is_cached {
        delete(engine, session, name);
    }
}

/// Whether a key belongs to another shard. Those of slots that are being imported do not.
fn is_elsewhere(engine: &Engine, name: &[u8]) -> bool {
    let cluster = &engine.cluster;
    cluster.is_on() && cluster.view().slot_state(engine.store.key(name).place.slot) == SlotState::Elsewhere
}

/// Does [`Action::Delete`] in the session's database.
pub fn delete(engine: &Engine, session: &mut Session, name: &[u8]) {
    if !is_elsewhere(engine, name) {
        run(engine, session, &[b"DEL", name]);
    }
}

/// Runs a command that cannot fail.
fn run(engine: &Engine, session: &mut Session, words: &[&[u8]]) {
    let words = OwnedWords::of(words.iter().copied());
    let (words, context) = (words.words(), context_of(engine, session));
    let info = command(words.get(0));
    let call = Call { engine, words, places: &Call::places(info, words, engine), context };
    let _ = call.lock_and_run(info, session, &mut Reply::default());
}
