//! Decides which writes to keys under `sites invalidate` remove the key in the other sites.
//!
//! A change crosses, while a fill stays here. A write is a fill if it answers a lease or a recent miss, here or on a
//! replica. A transaction or script may delete a key in order to fill it, so such a deletion waits for the end of the run.

use crate::filler::{Filler, end_fill};
use crate::held::NO_KEY;
use crate::keyspace::{SiteKeys, state_of};
use crate::local_writes::{name_of, string_digest};
use crate::locks;
use crate::records;
use crate::state::Sites;
use larder_commands::cache::{answers_lease, miss_rule};
use larder_commands::prelude::*;
use larder_engine::replication::record_also;
use larder_engine::write::{Commit, KeyBefore, Write};
use larder_rules::{SiteMode, SiteRule};
use larder_sites::{KeyName, Keyspace};
use larder_store::{Key, LockedKeys, OpenLoad};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Whether each deleted key was missing, by database and name.
type Deletions = BTreeMap<(usize, Vec<u8>), bool>;

thread_local! {
    /// The waiting deletions of this thread's transaction or script.
    static DEFERRED: RefCell<Deletions> = const { RefCell::new(BTreeMap::new()) };
}

/// Identifies a connection, unless the clients of another node share it.
fn client_of(session: &Session) -> Option<u64> {
    session.is_of_client().then_some(session.client.id)
}

fn collection_len(keys: &LockedKeys<'_>, key: Key<'_>) -> Option<u64> {
    Some(keys.entry(key)?.object()?.len() as u64)
}

/// Whether the running write was discarded, and would have been a fill. `existed` says that it has removed a value.
fn is_discarded_fill(keys: &mut LockedKeys<'_>, key: Key<'_>, existed: bool) -> bool {
    let Some(miss) = keys.open_miss(key) else { return false };
    let Some(answer) = miss.last_answer.filter(|answer| answer.is_discarded) else { return false };
    // Loads that overlap take about the same time.
    if existed { answer.own_ms.is_some_and(|own_ms| own_ms < 2 * miss.fill_ms_max()) } else { answer.ends_load }
}

impl Sites {
    /// Looks at a key before a write. The length of a collection serves as its digest.
    pub fn admit_invalidating(&self, cx: &mut Ctx<'_>, write: &Write<'_>, rule: SiteRule) -> KeyBefore {
        let Write { db, key, operation, .. } = *write;
        let state = cx.store.peek(key).map(state_of);
        let is_write = operation == KeyOperation::Write;
        let digest = if cx.command.group.is_on_collections() {
            collection_len(&cx.store, key)
        } else if is_write {
            string_digest(&cx.store, key)
        } else {
            None
        };
        KeyBefore {
            state: state.map(|state| (state.version, state.expiry_ms)),
            digest,
            tags_digest: 0,
            answers_lease: is_write && !cx.engine.features.loads(db, key.bytes) && answers_lease(cx, key),
            rule,
        }
    }

    /// Follows a write, and queues an invalidation if it crosses. The caller wakes the links.
    pub fn invalidate(&self, commit: &mut Commit<'_, '_>, write: &Write<'_>, before: KeyBefore) {
        let Write { db, key, operation, .. } = *write;
        let existed = before.state.is_some();
        let exists = commit.keys.entry(key).is_some();
        let is_change = match operation {
            KeyOperation::Delete => {
                locks::is_release(commit, write, before) || !self.defer_deletion(commit, write, !existed)
            }
            KeyOperation::Expiry | KeyOperation::FieldExpiry if !existed => return self.note_lookup(commit, key.bytes),
            KeyOperation::Expiry | KeyOperation::FieldExpiry => {
                end_fill(commit.keys.open_miss(key), None);
                !exists
            }
            // If it crossed, the sites would outdate each other's loads forever.
            _ if !exists && is_discarded_fill(commit.keys, key, existed) => false,
            // It might have changed the value that another site has.
            _ if !exists => operation != KeyOperation::Fill,
            _ if !commit.is_changed => false,
            KeyOperation::Counter => true,
            _ => !(self.answers_miss(commit, write, before) || before.answers_lease || operation == KeyOperation::Fill),
        };
        let is_deletion = operation == KeyOperation::Delete || existed && !exists;
        let writes_cross =
            || commit.engine.rules.with_rule(key.bytes, |rule| rule.policy.only_deletions_cross) != Some(true);
        let crosses = is_change && (is_deletion || writes_cross());
        let is_of_lock = locks::follow(commit, write, before, is_change);
        if crosses {
            self.queue_invalidation(commit, name_of(db, key), key.place.slot, is_of_lock);
        }
    }

    fn queue_invalidation(&self, commit: &Commit<'_, '_>, key: KeyName<'_>, slot: u16, is_lock: bool) {
        let metadata = self.site.invalidated(key, slot, is_lock, commit.keys.context().now_ms);
        records::with_command(commit.engine, &metadata, record_also);
    }

    /// Holds back a deletion that may be the start of a fill. Returns whether it did.
    fn defer_deletion(&self, commit: &mut Commit<'_, '_>, write: &Write<'_>, was_missing: bool) -> bool {
        let Write { db, key, .. } = *write;
        let now_ms = commit.keys.context().now_ms;
        let Some((session, _)) = commit.command else { return false };
        let Some(miss) = commit.keys.open_miss(key).filter(|miss| miss.has_loads(now_ms)) else { return false };
        if session.in_transaction() {
            DEFERRED.with_borrow_mut(|deferred| {
                deferred.entry((db, key.bytes.to_vec())).or_insert(was_missing);
            });
            return true;
        }
        let Some(client) = client_of(session) else { return false };
        // A replica reports neither the client nor the command that has missed.
        let has_missed = miss.has_load_of(if miss.may_be_collection { client } else { 0 }, now_ms);
        let is_held = has_missed && self.held.hold(name_of(db, key), Some(client), was_missing, now_ms);
        if is_held {
            let metadata = self.site.announce_invalidation(key.place.slot, now_ms);
            records::with_command(commit.engine, &metadata, record_also);
        }
        is_held
    }

    /// Lets the deletions of a transaction or script cross that no fill has followed.
    pub fn send_deferred_deletions(&self, engine: &Engine) {
        locks::end_script();
        for (db, name) in DEFERRED.take().into_keys() {
            let key = engine.store.key(&name);
            let metadata = self.site.invalidated(name_of(db, key), key.place.slot, false, engine.clock.now_ms());
            self.record_apart(engine, db, key, &metadata);
        }
    }

    /// Lets the held deletions cross that no fill has followed. Called several times a second.
    pub fn send_held_deletions(&self, engine: &Engine, keys: &SiteKeys<'_>) {
        let now_ms = keys.now_ms();
        for key in self.held.take_due(now_ms, engine.is_stopping()) {
            if !engine.store.is_replica() {
                let slot = engine.store.key(&key.name).place.slot;
                keys.record(&self.site.invalidated(key.borrowed(), slot, false, now_ms));
            }
        }
    }

    fn answers_miss(&self, commit: &mut Commit<'_, '_>, write: &Write<'_>, before: KeyBefore) -> bool {
        let Write { db, key, .. } = *write;
        let Some((session, command)) = commit.command else { return false };
        let name = session.in_transaction().then(|| (db, key.bytes.to_vec()));
        let is_collection = command.group.is_on_collections();
        let now_ms = commit.keys.context().now_ms;
        let may_be_held = is_collection && before.state.is_none();
        let held = if may_be_held { self.held.was_missing(name_of(db, key), client_of(session), now_ms) } else { None };
        let was_missing = DEFERRED.with_borrow(|deferred| deferred.get(name.as_ref()?).copied()).or(held);
        let filler = Filler {
            client: client_of(session),
            was_missing: before.state.is_none() && was_missing != Some(false),
            changes_nothing: before.digest.is_some() && before.digest == string_digest(commit.keys, key),
            is_collection,
            adds_elements: is_collection && before.digest.is_some() && before.digest < collection_len(commit.keys, key),
            is_atomic: session.in_transaction(),
            now_ms,
        };
        let load_ms_max = commit.engine.rules.with_rule(key.bytes, |rule| rule.policy.lease_time.as_millis() as u64);
        let is_fill = commit.keys.open_miss(key).is_some_and(|miss| filler.is_fill(miss, load_ms_max.unwrap_or(0)));
        if is_fill && let Some(name) = name {
            DEFERRED.with_borrow_mut(|deferred| deferred.remove(&name));
        }
        if is_fill && held.is_some() {
            self.held.cancel(name_of(db, key));
            self.queue_invalidation(commit, NO_KEY, key.place.slot, false);
        }
        is_fill
    }

    /// Follows a command that has read keys, on a primary or a replica.
    pub fn note_read(&self, cx: &mut Ctx<'_>) {
        let Ctx { info, words, .. } = *cx;
        let is_use = info.row.operation != KeyOperation::Bookkeeping && !info.row.flags.contains(Flags::INSPECTS_KEY);
        if is_use && self.has_mode(SiteMode::Invalidate) && !cx.session.kind.is_replay() {
            let mut commit = Commit::of(cx, false);
            for at in info.lock_keys.positions(words.len()) {
                self.note_lookup(&mut commit, words.get(at));
            }
        }
    }

    /// A client that finds no value may load it. One that reads its own fill is done with that.
    fn note_lookup(&self, commit: &mut Commit<'_, '_>, name: &[u8]) {
        let Commit { engine, ref mut keys, db, command: Some((session, command)), .. } = *commit else { return };
        let rule = engine.rules.with_rule(name, |rule| (rule.policy.sites, rule.policy.lease, miss_rule(rule)));
        let Some((Some(SiteMode::Invalidate), has_leases, rule)) = rule else { return };
        let key = engine.store.key(name);
        let stripe = key.place.stripe();
        // `EXPIRE` and its relatives are no reads, unlike `GETEX`.
        if !keys.holds(stripe) || command.group == CommandGroup::Generic && command.flags.contains(Flags::WRITE) {
            return;
        }
        if session.in_script() && command.group == CommandGroup::String {
            locks::note_script_read(key);
        }
        let client = client_of(session);
        match keys.entry(key).map(|entry| entry.object().is_some()) {
            Some(true) if client.is_some() => end_fill(keys.open_miss(key), client),
            Some(_) => {}
            None if engine.features.loads(db, name) => {}
            None if engine.store.is_replica() => engine.replication.read_misses.report(db, name),
            // The lease knows whether the client got nil, and has opened its load.
            None if has_leases && !command.group.is_on_collections() => {}
            None => {
                let miss = keys.open_load(key, rule, OpenLoad::new(client.unwrap_or(0), keys.context().now_ms));
                miss.fill = None;
                miss.may_be_collection = !matches!(command.group, CommandGroup::String | CommandGroup::Memcached);
                if miss.may_be_collection {
                    self.held.note_read(name_of(db, key), client);
                }
            }
        }
    }

    /// Takes the report of a replica, or passes it up a chain of replicas.
    pub fn note_replica_miss(&self, engine: &Engine, db: usize, name: &[u8]) {
        if engine.store.is_replica() {
            engine.replication.read_misses.report(db, name);
        } else if let Some(rule) = engine.rules.with_rule(name, |rule| miss_rule(rule)) {
            // The replica may lag, so a fill that has begun here goes on.
            engine.store.try_open_load(db, engine.store.key(name), rule, OpenLoad::new(0, engine.clock.now_ms()));
        }
    }
}
