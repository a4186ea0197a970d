//! Read-through outside of a command: loads for requests that wait behind another one, and what the thread of the origins
//! does to the store.

use super::blocking::serve_blocked;
use super::dispatch::{Call, catch_panic};
use super::gate;
use larder_commands::cache::{add_written_keys, read_through};
use larder_commands::table;
use larder_engine::cache::OriginLoad;
use larder_engine::clients::Client;
use larder_engine::cluster::{CachedView, SlotAccess};
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{Ctx, REPLIED};
use larder_engine::row::{CommandGroup, Flags};
use larder_engine::session::Session;
use larder_engine::{Engine, key_watchers, replication};
use larder_operations::recording::Replicate;
use larder_operations::{loads, recording, saving};
use larder_origin::{Change, Host, LoadError, LoadRequest, Loaded, Source};
use larder_request::reply::Reply;
use larder_request::words::{OwnedWords, RequestWords};
use larder_store::{AccessContext, ExpiryMode, Key};
use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

/// For how long, and how many, changes are remembered in case this node takes over their keys from another one that has
/// not applied them.
const REMEMBERED_MS: u64 = 30_000;
const REMEMBERED_MAX: usize = 20_000;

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
    let is_query = info.row.group == CommandGroup::Cache && flags.contains(Flags::READS_THROUGH);
    let is_permitted = Call { engine, words, places: &[], context }.is_permitted(info, session);
    if !(info.is_key_only || is_query) || flags.contains(Flags::BLOCKING) || !is_permitted {
        return false;
    }
    let query = engine.read_through.origins().filter(|_| is_query).and_then(|all| all.named_query(words.get(1)));
    let query_key = query.and_then(|source| source.key_of(&words.iter().skip(2).collect::<Vec<_>>()));
    let named = info.key_positions(words).into_iter().filter(|_| !is_query).map(|at| words.get(at));
    named.chain(query_key.as_deref()).all(|key| {
        let Some(source) = engine.read_through.source_of(session.db, key) else { return true };
        let key = engine.store.key(key);
        if !flags.contains(Flags::READS_THROUGH) {
            return !info.is_write();
        }
        let has_joined = session.joined_loads.as_ref().is_some_and(|joined| joined.by_key.contains_key(key.bytes));
        // A limit may refuse the request, which then must not have reached the origin.
        let is_limited =
            engine.rules.with_rule(key.bytes, |rule| rule.policy.rate_max + rule.policy.connections_max > 0);
        if !serves(engine, key) || (is_limited == Some(true) || session.quota.is_some()) && !has_joined {
            return false;
        }
        let mut may_join = false;
        with_key(engine, session, context, key, |cx| may_join = read_through::load_ahead(cx, key, source, requests));
        may_join
    })
}

/// Whether the node is the primary of a key, and is not handing it over. The caller has entered the barrier.
fn serves(engine: &Engine, key: Key<'_>) -> bool {
    let slot = key.place.slot;
    !engine.store.is_replica()
        && CachedView::default()
            .current(&engine.cluster)
            .is_none_or(|it| it.serves(slot) && !engine.cluster.is_frozen(slot))
}

/// Whether the node is the primary of a key in a cluster, even if it waits for its lease or for the end of a handover.
fn owns(engine: &Engine, key: Key<'_>) -> bool {
    let is_primary = |access: SlotAccess<'_>| access.view.is_primary && access.view.is_in_own_shard(key.place.slot);
    CachedView::default().current(&engine.cluster).is_some_and(is_primary)
}

fn context_of(engine: &Engine, session: &Session) -> AccessContext {
    let context = AccessContext { client_id: session.client.id, ..engine.store.context(engine.clock.now_ms()) };
    // During a pause, expired keys stay.
    engine.clients.paused().map_or(context, |_| AccessContext { expiry_mode: ExpiryMode::ReplicaRead, ..context })
}

fn command(name: &[u8]) -> &'static CommandInfo {
    (table::CATALOG.find)(name).expect("the command has a row")
}

/// Runs a closure like the handler of a `CACHE.REFRESH` of the key.
fn with_key(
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

/// The node as its origins see it. It belongs to the thread that runs them.
pub fn origin_host(engine: &Arc<Engine>) -> Rc<dyn Host> {
    let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let client =
        Client::new(engine.clients.next_id(), address, address, -1, engine.origin_thread_index(), engine.clock.clone());
    Rc::new(OriginHost {
        engine: engine.clone(),
        client: Arc::new(client),
        postponed: RefCell::default(),
        remembered: RefCell::default(),
        deferred: RefCell::default(),
        role: Cell::default(),
    })
}

type LoadResult = Result<Loaded, LoadError>;

struct OriginHost {
    engine: Arc<Engine>,
    client: Arc<Client>,
    /// Results that wait until the node serves their key again, so that it need not be loaded twice.
    postponed: RefCell<Vec<(Arc<OriginLoad>, LoadResult)>>,
    /// Changes that were up to other nodes, with their database, and their time in `Clock::steady_ms`.
    remembered: RefCell<HashMap<(usize, Change), u64>>,
    /// Changes that wait until the node may write.
    deferred: RefCell<HashSet<(usize, Change)>>,
    /// The version of the topology that was seen last, and whether the node was a replica.
    role: Cell<(u64, bool)>,
}

impl OriginHost {
    /// Whether keys may change now. The answer holds while the caller is inside the barrier.
    fn may_write(&self) -> bool {
        let engine = &self.engine;
        !engine.store.is_replica()
            && !engine.loading.is_on()
            && engine.clients.paused().is_none()
            && CachedView::default().current(&engine.cluster).is_none_or(|access| access.leads)
    }

    /// Runs a closure like a batch of requests.
    fn batch<R>(&self, db: usize, is_exclusive: bool, run: impl FnOnce(&mut Session) -> R) -> R {
        let (engine, thread) = (&self.engine, self.engine.origin_thread_index());
        let batch = || {
            let mut session = Session::proxy(self.client.clone(), db, thread);
            let result = run(&mut session);
            if key_watchers::has_ready_keys() {
                serve_blocked(engine, thread, context_of(engine, &session));
            }
            session.end_batch(&engine.replication, &Reply::default());
            result
        };
        if is_exclusive {
            return engine.barrier.run_exclusive(batch);
        }
        let _pass = engine.barrier.enter(thread);
        batch()
    }

    /// Stores a result if that is allowed, and passes it to the readers.
    fn finish_load(&self, load: &Arc<OriginLoad>, result: LoadResult) {
        let engine = &*self.engine;
        let key = engine.store.key(&load.key);
        self.batch(load.source.db, false, |session| {
            let deadline_ms = load.started_ms + load.source.origin.timeout().as_millis() as u64;
            let is_served = serves(engine, key);
            if !is_served && owns(engine, key) && engine.clock.steady_ms() < deadline_ms {
                return self.postponed.borrow_mut().push((load.clone(), result));
            }
            let context = context_of(engine, session);
            let may_store = is_served
                && !engine.loading.is_on()
                && engine.clients.paused().is_none()
                && !saving::refuses_writes(engine)
                && !engine.replication.is_aof_behind()
                && engine.replication.check_command(Flags::WRITE).is_ok()
                && (!engine.store.is_over() || engine.store.make_some_room(context, super::dispatch::EVICTIONS_MAX));
            with_key(engine, session, AccessContext { now_ms: context.now_ms - 1, ..context }, key, |cx| {
                let (is_recorded, changes) = (cx.is_recorded(), cx.store.changes());
                if is_recorded {
                    replication::begin_recording();
                    cx.replicate_nothing();
                }
                read_through::finish_load(cx, key, load, result, may_store);
                if engine.rules.has_guards() && cx.store.changes() != changes && !cx.store.is_absent(key) {
                    add_written_keys(cx, cx.info, &[key.place]);
                }
                if is_recorded {
                    recording::record_command(cx, changes, true);
                }
            });
        });
    }

    /// Runs a command that cannot fail.
    fn run(&self, session: &mut Session, words: &[&str]) {
        let (engine, words) = (&*self.engine, OwnedWords::of(words.iter().map(|word| word.as_bytes())));
        let (words, context) = (words.words(), context_of(engine, session));
        let info = command(words.get(0));
        let call = Call { engine, words, places: &Call::places(info, words, engine), context };
        let _ = call.lock_and_run(info, session, &mut Reply::default());
    }

    /// Applies a change to the keys that this node serves. Returns whether it concerns no other node.
    fn apply_here(&self, db: usize, change: &Change) -> bool {
        let engine = &*self.engine;
        let key = match change {
            Change::Invalidate(key) | Change::Refresh(key) => Some(engine.store.key(key.as_bytes())),
            _ => None,
        };
        !engine.store.is_replica()
            && self.batch(db, key.is_none(), |session| {
                let is_frozen =
                    key.map_or(engine.cluster.has_frozen_slots(), |key| engine.cluster.is_frozen(key.place.slot));
                if !self.may_write() || is_frozen {
                    self.defer(db, change);
                    return false;
                }
                let mut is_reloading = false;
                match (key, change) {
                    (Some(key), _) if !serves(engine, key) => return false,
                    (Some(key), Change::Refresh(_)) => {
                        with_key(engine, session, context_of(engine, session), key, |cx| {
                            is_reloading = read_through::reload_if_cached(cx, key);
                        })
                    }
                    _ => {}
                }
                match change {
                    _ if is_reloading => {}
                    Change::Invalidate(key) | Change::Refresh(key) => self.run(session, &["DEL", key]),
                    Change::InvalidateTag(tag) => self.run(session, &["CACHE.INVALIDATE", tag]),
                    Change::RefreshTag(tag) | Change::Missed(tag) => {
                        self.run(session, &["CACHE.INVALIDATE", tag, "SOFT"])
                    }
                }
                key.is_some() || matches!(change, Change::Missed(_)) || !engine.cluster.is_on()
            })
    }

    /// Applies the remembered changes again if the node may serve other keys than before.
    fn follow_role(&self) {
        let role = (self.engine.cluster.version(), self.engine.store.is_replica());
        if self.role.replace(role) != role {
            self.remembered.borrow().keys().for_each(|(db, change)| self.defer(*db, change));
        }
    }

    /// Keeps a change for later. If there are too many, all keys become stale instead.
    fn defer(&self, db: usize, change: &Change) {
        let mut deferred = self.deferred.borrow_mut();
        if deferred.len() < REMEMBERED_MAX {
            deferred.insert((db, change.clone()));
        } else {
            let tags = self.engine.read_through.all_origins().iter().filter_map(|origin| origin.tag());
            deferred.extend(tags.map(|tag| (db, Change::Missed(tag))));
        }
    }
}

impl Host for OriginHost {
    fn finish(&self, request: &LoadRequest, result: LoadResult) {
        if let Some(load) = self.engine.read_through.find(request.token) {
            self.finish_load(&load, result);
        }
    }

    fn apply(&self, db: usize, change: Change) {
        self.follow_role();
        if !self.apply_here(db, &change) && self.remembered.borrow().len() < REMEMBERED_MAX {
            self.remembered.borrow_mut().insert((db, change), self.engine.clock.steady_ms());
        }
    }

    fn is_ready(&self) -> bool {
        let cluster = &self.engine.cluster;
        let has_slots = !cluster.is_on() || !cluster.view().slot_ranges().is_empty();
        // Changes that are still to be applied would make preloaded keys stale.
        self.tick() && has_slots && self.may_write() && self.deferred.borrow().is_empty()
    }

    fn begin_preload(&self, source: &Arc<Source>, keys: &[Vec<u8>]) -> Vec<LoadRequest> {
        let (engine, mut requests) = (&*self.engine, Vec::new());
        // An earlier pattern may match some of them.
        let is_own =
            |key: &&Vec<u8>| engine.read_through.source_of(source.db, key).is_some_and(|it| Arc::ptr_eq(it, source));
        self.batch(source.db, false, |session| {
            let context = context_of(engine, session);
            for key in keys.iter().filter(is_own).map(|key| engine.store.key(key)).filter(|key| serves(engine, *key)) {
                with_key(engine, session, context, key, |cx| read_through::preload(cx, key, source, &mut requests));
            }
        });
        requests
    }

    fn tick(&self) -> bool {
        let (engine, now_ms) = (&self.engine, self.engine.clock.steady_ms());
        self.postponed.take().into_iter().for_each(|(load, result)| self.finish_load(&load, result));
        loads::remove_obsolete(engine);
        self.follow_role();
        let mut remembered = self.remembered.borrow_mut();
        remembered.retain(|_, since_ms| now_ms < *since_ms + REMEMBERED_MS);
        if self.may_write() || engine.store.is_replica() {
            for entry in self.deferred.take() {
                if self.apply_here(entry.0, &entry.1) {
                    remembered.remove(&entry);
                }
            }
        }
        !engine.is_stopping()
    }
}
