//! The node as its origins see it: what their thread does with the results of loads and the events of listeners.
//!
//! The thread writes like a worker: inside the barrier, through admission, and under the lock of a stripe. While the node
//! may not write, changes stay in the ledger, and each tick tries again. Results wait out a handover likewise.

mod audit;
mod hottest;
mod outage;

use super::changes::{self, LedgerPosition};
use crate::HasOrigins;
use crate::background::{command, context_of, serves, with_key, write_key};
use crate::in_flight::OriginLoad;
use crate::ledger::LedgerWork;
use crate::{handover, in_flight, reads, restarts};
use larder_commands::prelude::Ctx;
use larder_engine::cluster::{CachedView, SlotAccess};
use larder_engine::row::KeyOperation;
use larder_engine::session::{Session, SessionKind, WriteCause};
use larder_engine::{Engine, key_watchers};
use larder_operations::tracking;
use larder_origin::{Change, Host, ListenerEvent, LoadError, LoadRequest, Loaded, Origin, Preload, Source};
use larder_pipeline::blocking::serve_blocked;
use larder_pipeline::dispatch::Call;
use larder_pipeline::dispatch::admission::Caller;
use larder_pipeline::dispatch::route::CommandRoute;
use larder_request::reply::Reply;
use larder_request::words::OwnedWords;
use larder_store::Key;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How long a result is fresh while its origin's notifications may not arrive.
pub const TTL_IN_DOUBT: Duration = Duration::from_secs(1);

/// The most changes that are planned together. Each plan visits all stripes once for its tags.
const PLANNED_CHANGES_MAX: usize = 2048;

/// The work in one pass through the barrier, in keys. It bounds the time for which clients may have to wait.
const STEP_COST_MAX: usize = 512;

/// The node as its origins see it. It belongs to the thread that runs them.
pub fn origin_host(engine: &Arc<Engine>) -> Rc<dyn Host> {
    Rc::new(OriginHost {
        engine: engine.clone(),
        session: RefCell::new(Session::internal(
            engine,
            SessionKind::Background(WriteCause::Origin),
            engine.thread_index_of::<crate::ReadThrough>(),
            None,
        )),
        audits: RefCell::default(),
        postponed: RefCell::default(),
        failed_reloads: RefCell::default(),
        repeats: RefCell::default(),
    })
}

type LoadResult = Result<Loaded, LoadError>;

struct OriginHost {
    engine: Arc<Engine>,
    session: RefCell<Session>,
    audits: RefCell<audit::Audits>,
    /// Results that wait until the node serves their key again, so that it need not be loaded twice.
    postponed: RefCell<Vec<(Arc<OriginLoad>, LoadResult)>>,
    /// Loads that have not replaced an outdated value, which ends once the node may write.
    failed_reloads: RefCell<Vec<Arc<OriginLoad>>>,
    repeats: RefCell<handover::RecordRepeats>,
}

/// Whether the node is the primary of a key in a cluster, even if it waits for its shard lease or for the end of a handover.
fn owns(engine: &Engine, key: Key<'_>) -> bool {
    let is_primary = |access: SlotAccess<'_>| access.view.is_primary && access.view.is_in_own_shard(key.place.slot);
    CachedView::default().current(&engine.cluster).is_some_and(is_primary)
}

/// Ends a value that a reload has not replaced. If only a client has asked for that, the value may well be right.
fn end_outdated_value(cx: &mut Ctx<'_>, key: Key<'_>, load: &OriginLoad) {
    if cx.engine.accounts().is_reload_of_change(load.token) {
        reads::give_up_reload(cx, key);
    } else {
        reads::make_stale(cx, key);
    }
}

impl OriginHost {
    /// Whether a key, or any key, may change now. The answer holds while the caller is inside the barrier.
    fn admits(&self, caller: Caller<'_>, key: Option<Key<'_>>, session: &mut Session) -> bool {
        let (engine, place) = (&*self.engine, key.map(|key| key.place));
        let words = OwnedWords::of([&b"CACHE.REFRESH"[..], key.map_or(b"", |key| key.bytes)].into_iter());
        let call =
            Call { engine, words: words.words(), places: place.as_slice(), context: context_of(engine, session) };
        matches!(call.admit(caller, command(call.words.get(0)), session), Ok(CommandRoute::Local))
    }

    /// Whether a change of a key, or of any key, can be applied now.
    fn may_write(&self, key: Option<Key<'_>>) -> bool {
        self.admits(Caller::Invalidation, key, &mut self.session.borrow_mut())
    }

    /// Runs a closure like a batch of requests.
    fn batch<R>(&self, db: usize, is_exclusive: bool, run: impl FnOnce(&mut Session) -> R) -> R {
        let (engine, thread) = (&self.engine, self.engine.thread_index_of::<crate::ReadThrough>());
        let batch = || {
            let mut session = self.session.borrow_mut();
            session.select(db);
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
            let may_store = is_served && self.admits(Caller::Fill, Some(key), session);
            let is_reload = load.is_reload.load(Relaxed);
            let may_write = is_reload && self.admits(Caller::Invalidation, Some(key), session);
            // Whatever has ended the lease has also replaced the value, or loads it again.
            let mut has_lease = false;
            let mut is_outdated = false;
            write_key(engine, session, key, KeyOperation::Fill, |cx| {
                let changes = cx.store.changes();
                has_lease =
                    is_reload && engine.key_watchers.is_lease(load.stripe, cx.store.db(), key.bytes, load.token);
                reads::finish_load(cx, key, load, result, may_store);
                let is_stored = cx.store.changes() != changes;
                is_outdated = has_lease && !is_stored;
                if is_outdated && may_write {
                    end_outdated_value(cx, key, load);
                }
            });
            if is_outdated && !may_write {
                self.failed_reloads.borrow_mut().push(load.clone());
            } else if is_reload {
                engine.accounts().end_reload(load.token, has_lease);
            }
        });
        load.wake_readers();
    }

    /// Ends the value that a load has not replaced. Returns whether that is done, or up to another node.
    fn end_failed_reload(&self, load: &OriginLoad) -> bool {
        let engine = &*self.engine;
        let key = engine.store.key(&load.key);
        self.batch(load.source.db, false, |session| {
            if !engine.store.is_replica() {
                if !self.admits(Caller::Invalidation, Some(key), session) {
                    return false;
                }
                write_key(engine, session, key, KeyOperation::Expiry, |cx| end_outdated_value(cx, key, load));
            }
            engine.accounts().end_reload(load.token, true);
            true
        })
    }

    /// Does the work of an origin's ledger, for as long as the node may write. Returns whether none is left.
    fn catch_up(&self, origin: &str) -> bool {
        let accounts = self.engine.accounts();
        if self.engine.store.is_replica() {
            return accounts.with(origin, |account| account.ledger.next_work(1).is_none());
        }
        if accounts.take_due_admissions(&self.engine.rules) && !self.repeat_admissions() {
            accounts.request_admissions();
            return false;
        }
        let is_done = self.apply_changes(origin);
        while self.begin_reload(origin) {}
        if accounts.with(origin, |account| account.needs_confirmation()) {
            self.batch(0, false, |session| {
                if self.admits(Caller::Invalidation, None, session) {
                    accounts.confirm(origin);
                    self.engine.feed_waiters().wake_polls(origin);
                }
            });
        }
        is_done
    }

    fn apply_changes(&self, origin: &str) -> bool {
        let engine = &*self.engine;
        loop {
            // During the handover of some slots, changes of keys in other slots go on one by one.
            let may_write_all = self.may_write(None);
            let changes_max = if may_write_all { PLANNED_CHANGES_MAX } else { 1 };
            let next = engine.accounts().with(origin, |account| account.ledger.next_work(changes_max));
            let Some((work, ticket)) = next else { return true };
            let key = match &work {
                LedgerWork::Apply(changes) if !may_write_all => changes.first().and_then(|(_, change)| change.key()),
                _ => None,
            };
            let key = key.map(|name| engine.store.key(name.as_bytes()));
            let may_begin = may_write_all || key.is_some() && self.may_write(key);
            if may_begin && work == LedgerWork::CloseGap {
                self.list_hottest_keys(origin);
            }
            if !may_begin || !self.apply(LedgerPosition { origin, number: ticket.number }, &work, key) {
                return false;
            }
            engine.accounts().with(origin, |account| account.ledger.complete(ticket));
        }
    }

    /// Does a piece of work in steps. `key` is its only key, if that is known. Returns whether the node could write until
    /// the end. If not, all of it has to be repeated.
    fn apply(&self, position: LedgerPosition<'_>, work: &LedgerWork, key: Option<Key<'_>>) -> bool {
        let engine = &*self.engine;
        let mut actions = changes::plan(engine, position.origin, work).into_iter().peekable();
        while let Some(is_exclusive) = actions.peek().map(|(_, action)| action.is_exclusive()) {
            let step = |session: &mut Session| {
                if !self.admits(Caller::Invalidation, key, session) {
                    return false;
                }
                let mut cost = 0;
                while cost < STEP_COST_MAX
                    && let Some((db, action)) = actions.next_if(|(_, action)| action.is_exclusive() == is_exclusive)
                {
                    cost += changes::perform(engine, session, position, db, action);
                }
                true
            };
            if !self.batch(0, is_exclusive, step) {
                return false;
            }
        }
        true
    }

    /// Gives new guards the keys that were inserted lately, which the list they are loaded from may lack. Returns whether
    /// the node could write.
    fn repeat_admissions(&self) -> bool {
        let accounts = self.engine.accounts();
        let repeat = |origin: &String| {
            let admissions = accounts.with(origin, |account| {
                account.ledger.logged().filter(|(_, change)| matches!(change, Change::Admit(_))).cloned().collect()
            });
            self.apply(LedgerPosition { origin, number: 0 }, &LedgerWork::Apply(admissions), None)
        };
        self.may_write(None) && accounts.origins().iter().all(repeat)
    }

    /// Begins the load of the next key that waits for one, if its origin has room. After the origin's timeout, the value
    /// is given up instead. Returns whether the key has left the queue.
    fn begin_reload(&self, origin: &str) -> bool {
        let engine = &*self.engine;
        let next = engine.accounts().with(origin, |it| Some((it.reloads.first_waiting()?, it.reloads.running())));
        let Some((((db, name), since_ms), running)) = next else { return false };
        let key = engine.store.key(&name);
        let source = engine.origins().source_of(db, &name);
        let is_in_time =
            |it: &Arc<Source>| engine.clock.steady_ms() < since_ms + it.origin.timeout().as_millis() as u64;
        let source = source.filter(is_in_time);
        if source.as_ref().is_some_and(|source| !source.origin.has_room_for_reload(running)) {
            return false;
        }
        self.batch(db, false, |session| {
            if !self.admits(Caller::Invalidation, Some(key), session) {
                return false;
            }
            let mut token = None;
            if serves(engine, key) {
                write_key(engine, session, key, KeyOperation::Expiry, |cx| match source {
                    Some(_) => token = reads::reload_if_cached(cx, key),
                    None => reads::give_up_reload(cx, key),
                });
            } else {
                changes::delete(engine, session, &name);
            }
            engine.accounts().with(origin, |account| account.reloads.begin(token));
            true
        })
    }

    /// Tells the replicas what the keys reflect. During a pause, the stream must not grow.
    fn publish_progress(&self) {
        let engine = &*self.engine;
        if engine.replication.records_writes() {
            self.batch(0, false, |_| {
                if engine.clients.paused().is_none() {
                    handover::publish_progress(engine);
                }
            });
        }
    }

    /// Keeps reads off their fast path while an origin's changes are overdue. Once they are lost, its keys are stale anyway.
    fn update_doubt(&self) {
        let engine = &*self.engine;
        let has_feed = engine.cluster.is_on() || !engine.store.is_replica();
        engine.rules.set_doubt(has_feed && engine.origins().all().iter().any(|origin| origin.is_only_overdue()));
    }

    /// Does what had to wait. Returns whether all changes are applied.
    fn do_pending_work(&self) -> bool {
        self.postponed.take().into_iter().for_each(|(load, result)| self.finish_load(&load, result));
        let mut failed_reloads = self.failed_reloads.take();
        failed_reloads.retain(|load| !self.end_failed_reload(load));
        self.failed_reloads.borrow_mut().extend(failed_reloads);
        let origins = self.engine.accounts().origins();
        let behind = origins.iter().filter(|origin| !self.catch_up(origin)).count();
        if !origins.is_empty() {
            self.publish_progress();
        }
        behind == 0
    }
}

impl Host for OriginHost {
    fn finish(&self, request: &LoadRequest, mut result: LoadResult) {
        let source = &request.source;
        if let Ok(Loaded { value, lifetime }) = &mut result
            && (source.may_miss_changes() || value.is_none() && source.origin.is_overdue())
        {
            let ttl = lifetime.ttl.unwrap_or(if value.is_some() { source.ttl } else { source.negative_ttl });
            lifetime.ttl = Some(ttl.min(TTL_IN_DOUBT));
        }
        let accounts = self.engine.accounts();
        let load = self.engine.loads().find(request.token);
        if let Some(load) = &load {
            self.finish_load(load, result);
        }
        if source.origin.capture().is_some() {
            // A replica that has joined the feed since the last record cannot use that one.
            accounts.with(&source.origin.name, |account| account.ledger.request_record());
        }
        if load.is_some_and(|load| load.is_reload.load(Relaxed)) {
            for origin in accounts.origins() {
                self.catch_up(&origin);
            }
        }
    }

    fn follow(&self, origin: &Origin, event: ListenerEvent) {
        self.note_for_audit(origin, &event);
        if matches!(event, ListenerEvent::Resumed { .. }) {
            self.update_doubt();
        } else if event == ListenerEvent::Overdue {
            self.update_doubt();
            // The keys stay, so nothing else ends the copies of their values.
            self.engine.hot_reads.forget_all();
            self.batch(0, false, |_| tracking::invalidate_all(&self.engine));
            self.keep_values_for_outage(origin);
        }
        let is_change = matches!(event, ListenerEvent::Change(..) | ListenerEvent::Synced);
        let is_batch = matches!(event, ListenerEvent::Batch { .. });
        self.engine.accounts().with(&origin.name, |account| match event {
            ListenerEvent::Overdue => {}
            ListenerEvent::Synced => account.is_synced = true,
            ListenerEvent::Lost(problem) => {
                account.is_synced = false;
                // Later values have a short TTL, so further failures change nothing.
                if account.problem.replace(problem).is_none() {
                    account.ledger.interrupt();
                }
            }
            ListenerEvent::Proven { checkpoint, databases } => {
                account.problem = None;
                account.databases = databases;
                account.note_gap(self.engine.clock.now_ms());
                account.ledger.interrupt();
                account.ledger.add_checkpoint(checkpoint);
            }
            ListenerEvent::Resumed { databases } => {
                account.problem = None;
                account.databases = databases;
                // The stale values in the snapshot may be from an earlier gap.
                account.note_gap(self.engine.clock.now_ms());
                account.ledger.resume();
                account.is_resumed = true;
            }
            ListenerEvent::Checkpoint { checkpoint, is_first } => {
                account.ledger.add_checkpoint(checkpoint);
                if is_first {
                    account.ledger.request_record();
                }
            }
            ListenerEvent::Change(db, change) => account.ledger.add_change(db, change),
            ListenerEvent::Batch { changes, position } => {
                changes.into_iter().for_each(|(db, change)| account.ledger.add_change(db, change));
                account.ledger.add_checkpoint(position.checkpoint());
            }
        });
        // A feed is too fast for a plan after each change and a record after each checkpoint. The next tick does what is left.
        let is_feed = is_batch || origin.capture().is_some();
        if !(is_feed && is_change) {
            self.catch_up(&origin.name);
        }
        if !is_feed && !is_change {
            self.publish_progress();
        }
    }

    fn is_ready(&self) -> bool {
        let cluster = &self.engine.cluster;
        let has_slots = !cluster.is_on() || !cluster.view().slot_ranges().is_empty();
        // Changes that are still to be applied would make preloaded keys stale.
        has_slots && self.may_write(None) && self.do_pending_work() && !self.engine.is_stopping()
    }

    fn take_listed_keys(&self, origin: &Origin) -> Vec<(usize, Vec<u8>)> {
        self.engine.accounts().with(&origin.name, |account| std::mem::take(&mut account.listed_keys))
    }

    fn has_source(&self, source: &Arc<Source>) -> bool {
        self.engine.origins().sources_of_rule(source.prefix().as_bytes()).iter().any(|other| Arc::ptr_eq(other, source))
    }

    fn begin_preload(&self, source: &Arc<Source>, keys: &[Vec<u8>]) -> Preload {
        let engine = &*self.engine;
        let mut preload = Preload::default();
        // An earlier pattern may match some of them.
        let is_own =
            |key: &&Vec<u8>| engine.origins().source_of(source.db, key).is_some_and(|it| Arc::ptr_eq(&it, source));
        self.batch(source.db, false, |session| {
            let context = context_of(engine, session);
            for key in keys.iter().filter(is_own).map(|key| engine.store.key(key)).filter(|key| serves(engine, *key)) {
                with_key(engine, session, context, key, |cx| reads::preload(cx, key, source, &mut preload));
            }
        });
        preload
    }

    fn tick(&self) -> bool {
        self.engine.accounts().retain(&changes::followed_origins(&self.engine));
        self.update_doubt();
        self.repeats.borrow_mut().tick(&self.engine);
        if self.do_pending_work() {
            restarts::note_marks(&self.engine);
        }
        self.run_audits();
        in_flight::remove_obsolete(&self.engine);
        !self.engine.is_stopping()
    }
}
