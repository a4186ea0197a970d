//! Tells the node's site about the writes to keys under `sites` rules that begin here.
//!
//! Under `replicate`, a write gets a new version, and a deletion leaves a tombstone. `fills.rs` handles `invalidate`.
//! Under `site-locks local`, a key that `NX` creates has a [local version](Version::local) until it is gone.

use crate::keyspace::{SiteKeys, digest_of, holds_string, rule_of, state_of};
use crate::state::Sites;
use crate::{records, rewrites};
use larder_base::digest;
use larder_base::stamp::{Stamp, Version};
use larder_commands::prelude::*;
use larder_engine::replication::{record_addition, record_also};
use larder_engine::row::ArgType;
use larder_engine::session::WriteCause;
use larder_engine::write::{Commit, KeyBefore, Write, WriteSubscriber};
use larder_operations::recording::record_version;
use larder_rules::{SiteLocks, SiteMode, SiteRule, SiteWinner};
use larder_sites::{Edit, Group, GroupTarget, KeyName, KeyState, KeyWrite, Keyspace, Metadata};
use larder_store::{ExpiryPlan, Key, LockedKeys, WriteTime};
use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;

/// What the handler of the running command has said beyond its row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum StatedIntent {
    /// The result depends on the old value.
    Partial,
    /// It writes only a missing key.
    Creation,
    Deletion,
}

thread_local! {
    pub static STATED: Cell<Option<StatedIntent>> = const { Cell::new(None) };
}

/// The most members that one message removes in other sites.
const MEMBERS_MAX: usize = 1000;

/// Longer strings are not compared with their old value.
const COMPARED_LEN_MAX: usize = 1 << 20;

pub fn name_of(db: usize, key: Key<'_>) -> KeyName<'_> {
    KeyName { db: db as u16, name: key.bytes }
}

/// Whether a command makes a change of this site, and does not repeat one that another node has made.
fn begins_here(cx: &Ctx<'_>) -> bool {
    !cx.session.kind.is_replay() && !cx.engine.store.is_replica()
}

fn tags_digest(tags: &[Box<[u8]>]) -> u64 {
    tags.iter().map(|tag| digest::of(tag)).fold(0, u64::wrapping_add)
}

pub fn string_digest(keys: &LockedKeys<'_>, key: Key<'_>) -> Option<u64> {
    let entry = keys.entry(key).filter(|entry| entry.object().is_none() && entry.value().len() <= COMPARED_LEN_MAX)?;
    let labels = keys.labels_of_existing(key);
    Some(digest_of(entry) ^ u64::from(labels.flags) ^ tags_digest(&labels.tags))
}

pub fn locks_of(engine: &Engine, key: Key<'_>) -> Option<SiteLocks> {
    engine.rules.with_rule(key.bytes, |rule| rule.policy.site_locks)?
}

/// Refuses what `sites replicate` would get wrong, because the later of two concurrent writes replaces the other.
fn check(engine: &Engine, key: Key<'_>, operation: KeyOperation) -> Result<(), ErrorReply> {
    let why = match operation {
        KeyOperation::Counter => "a counter would lose the updates of other sites",
        KeyOperation::Queue => "a queue would lose elements, or hand them out in each site",
        KeyOperation::Lock if locks_of(engine, key) == Some(SiteLocks::Refuse) => {
            "a lock could be taken in each site at once, and with 'site-locks refuse'"
        }
        _ => return Ok(()),
    };
    Err(ErrorReply::owned(format!(
        "ERR this key is under a rule with 'sites replicate', where {why}. Use a key outside that rule"
    )))
}

/// Whether a command builds on the value that it finds.
fn is_partial(command: &Command, existed: bool) -> bool {
    let updates =
        matches!(command.args.first().map(|arg| arg.kind), Some(ArgType::Key(KeyAccess::Update | KeyAccess::Delete)));
    match command.group {
        _ if STATED.get() == Some(StatedIntent::Deletion) => false,
        _ if command.operation == KeyOperation::Lock || STATED.get().is_some() => true,
        CommandGroup::Json => existed,
        group => updates && has_parts(group),
    }
}

fn has_parts(group: CommandGroup) -> bool {
    group.is_on_collections() || group == CommandGroup::Bitmap
}

/// Whether a command such as `SUNIONSTORE` has its destination among its sources.
fn reads_destination(cx: &Ctx<'_>, key: Key<'_>) -> bool {
    let uses = || cx.info.key_positions(cx.words).into_iter().filter(|at| cx.words.get(*at) == key.bytes).count();
    !cx.info.lock_keys.is_one() && has_parts(cx.command.group) && uses() > 1
}

/// The change of a TTL alone.
fn ttl_edit(old: KeyState, expiry_ms: u64) -> Edit {
    if expiry_ms < old.expiry_ms { Edit::Label } else { Edit::LongerTtl }
}

/// A whole write without tags.
#[inline]
fn key_write<'a>(
    keys: &LockedKeys<'_>,
    db: usize,
    key: Key<'a>,
    rule: SiteRule,
    old: Option<KeyState>,
) -> KeyWrite<'a> {
    let now_ms = keys.context().now_ms;
    KeyWrite {
        key: name_of(db, key),
        slot: key.place.slot,
        edit: Edit::Whole,
        old,
        tags: &[],
        adds_tags: false,
        rule,
        now_ms,
    }
}

/// Whether setting the same string again, with a TTL, counts as a change of that TTL under a rule without `site-winner`.
fn is_touchable(old: KeyState) -> bool {
    old.expiry_ms != u64::MAX && old.version.stamp.site() != Stamp::NO_SITE
}

impl WriteSubscriber for Sites {
    fn is_active(&self) -> bool {
        self.has_mode(SiteMode::Replicate) || self.has_mode(SiteMode::Invalidate)
    }

    fn admit(&self, cx: &mut Ctx<'_>, write: &mut Write<'_>) -> Result<(), ErrorReply> {
        let Write { db, key, operation, .. } = *write;
        if operation == KeyOperation::Bookkeeping || !begins_here(cx) {
            return Ok(());
        }
        let Some(rule) = rule_of(cx.engine, name_of(db, key)) else { return Ok(()) };
        STATED.set(reads_destination(cx, key).then_some(StatedIntent::Partial));
        if let Some(miss) = cx.store.open_miss(key) {
            miss.last_answer = None;
        }
        if rule.mode == SiteMode::Invalidate {
            write.before = Some(self.admit_invalidating(cx, write, rule));
            return Ok(());
        }
        check(cx.engine, key, operation)?;
        let state = cx.store.peek(key).map(state_of);
        let sets_string = operation == KeyOperation::Write
            && matches!(cx.command.group, CommandGroup::String | CommandGroup::Memcached);
        // A soft TTL counts from the stamp, so a reload needs a new one.
        let has_touches = || {
            cx.engine
                .rules
                .with_rule(key.bytes, |rule| rule.policy.soft_ttl.is_none() && rule.policy.site_winner.is_none())
        };
        let may_touch = sets_string && state.is_some_and(is_touchable) && has_touches() == Some(true);
        write.before = Some(KeyBefore {
            state: state.map(|state| (state.version, state.expiry_ms)),
            digest: may_touch.then(|| string_digest(&cx.store, key)).flatten(),
            tags_digest: tags_digest(&cx.store.tags(key)),
            answers_lease: false,
            rule,
        });
        Ok(())
    }

    fn admit_intent(&self, cx: &Ctx<'_>, intent: Intent<'_>) -> Result<(), ErrorReply> {
        let rule = |key| rule_of(cx.engine, name_of(cx.session.db, key));
        let is_replicated = |key| begins_here(cx) && rule(key).is_some_and(|rule| rule.mode == SiteMode::Replicate);
        let shrunk = |key, members, expiry_ms| {
            let Some(rule) = rule(key) else { return };
            let write = key_write(&cx.store, cx.session.db, key, rule, cx.store.entry(key).map(state_of));
            if let Some(metadata) = self.site.shrunk(&write, members, expiry_ms) {
                self.record_apart(cx.engine, cx.session.db, key, &metadata);
            }
        };
        match intent {
            Intent::Create(_) => STATED.set(Some(StatedIntent::Creation)),
            Intent::Patch => STATED.set(Some(StatedIntent::Partial)),
            Intent::Operation(_, KeyOperation::Delete) => STATED.set(Some(StatedIntent::Deletion)),
            Intent::RemoveMembers(key) if is_replicated(key) => {
                for members in Vec::from_iter(cx.words.iter().skip(2)).chunks(MEMBERS_MAX) {
                    shrunk(key, members.to_vec(), u64::MAX);
                }
            }
            Intent::ExpireMissing(key, expiry_ms) if is_replicated(key) => shrunk(key, Vec::new(), expiry_ms),
            _ => {}
        }
        match intent {
            Intent::Operation(key, operation) if is_replicated(key) => check(cx.engine, key, operation),
            Intent::Create(key) if is_replicated(key) => check(cx.engine, key, KeyOperation::Lock),
            Intent::SwapDatabases if !cx.session.is_primary() => {
                Err(ErrorReply::text("ERR SWAPDB is not allowed while a rule has 'sites': other sites would not swap"))
            }
            _ => Ok(()),
        }
    }

    fn admit_set(
        &self,
        keys: &mut LockedKeys<'_>,
        write: &Write<'_>,
        value: &[u8],
        expiry_ms: Option<u64>,
        winner: Option<SiteWinner>,
    ) -> (Version, bool) {
        let Write { db, key, .. } = *write;
        let entry = keys.peek(key);
        let old = entry.map(state_of);
        if let Some(old) = old.filter(|old| old.version.is_local()) {
            return (old.version, false);
        }
        let is_touch = expiry_ms.is_some()
            && winner.is_none()
            && old.is_some_and(is_touchable)
            && entry.is_some_and(|entry| holds_string(entry, value))
            && keys.labels_of_existing(key).is_empty();
        let edit =
            old.zip(expiry_ms).filter(|_| is_touch).map_or(Edit::Whole, |(old, expiry_ms)| ttl_edit(old, expiry_ms));
        let deletion_wins = winner == Some(SiteWinner::Deletion);
        let rule = SiteRule { mode: SiteMode::Replicate, prefix_len: 0, says_replicate: true, deletion_wins };
        let version = self.site.written(&KeyWrite { edit, ..key_write(keys, db, key, rule, old) });
        self.wake_links();
        (version, old.is_none())
    }

    fn admit_version(&self, cx: &Ctx<'_>, key: Key<'_>, version: Version) -> Option<Version> {
        let db = cx.session.db;
        let Some(rule) = rule_of(cx.engine, name_of(db, key)) else { return Some(version) };
        if !begins_here(cx) || version.is_local() || rule.mode != SiteMode::Replicate {
            return Some(version);
        }
        let tags = cx.store.tags(key);
        let tags = &Vec::from_iter(tags.iter().map(|tag| &tag[..]));
        self.site.restored(
            &KeyWrite { tags, ..key_write(&cx.store, db, key, rule, cx.store.entry(key).map(state_of)) },
            version,
        )
    }

    #[inline]
    fn committed(&self, commit: &mut Commit<'_, '_>, write: &Write<'_>) {
        if let Some(before) = &write.before {
            self.follow(commit, *write, before);
        }
    }

    fn removed(&self, engine: &Engine, write: &Write<'_>, version: Version) {
        let Write { db, key, .. } = *write;
        let name = name_of(db, key);
        let rule = rule_of(engine, name).filter(|rule| rule.mode == SiteMode::Replicate && !engine.store.is_replica());
        let Some(rule) = rule.filter(|_| !version.is_local()) else { return };
        if write.cause == WriteCause::Eviction && !self.has_lacked_room.load(Relaxed) {
            self.has_lacked_room.store(true, Relaxed);
        }
        if let Some(metadata) = self.site.lost(name, key.place.slot, rule.prefix_len, version) {
            self.record_apart(engine, db, key, &metadata);
        }
    }

    fn invalidating(&self, cx: &Ctx<'_>, db: Option<usize>, group: KeyGroup<'_>, plan: ExpiryPlan) {
        let engine = cx.engine;
        let target = match group {
            KeyGroup::Tag(tag) => GroupTarget::Tag { tag },
            KeyGroup::Prefix(prefix) => GroupTarget::Prefix { prefix },
            KeyGroup::Strings => GroupTarget::Strings,
        };
        let group = Group { db: db.map(|db| db as u16), target };
        let keys = SiteKeys::new(engine);
        if begins_here(cx) && (keys.may_have(group, SiteMode::Replicate) || keys.may_have(group, SiteMode::Invalidate))
        {
            // A write after the group's deletion is a new key.
            self.bury_removed_keys(engine);
            let stale_ms = if let ExpiryPlan::Stale { keep_ms, .. } = plan { Some(keep_ms) } else { None };
            self.site.invalidate_group(&keys, group, stale_ms, engine.settings.site_flushes_cross(), |metadata| {
                records::with_command(engine, metadata, record_addition)
            });
            self.wake_links();
        }
    }

    fn read(&self, cx: &mut Ctx<'_>) {
        self.note_read(cx);
    }
}

impl Sites {
    /// Records metadata about a locked key outside the commit of a command, and wakes the links.
    pub fn record_apart(&self, engine: &Engine, db: usize, key: Key<'_>, metadata: &Metadata<'_>) {
        records::with_command(engine, metadata, |words| {
            engine.replication.record_unsolicited(&engine.store, key.place.stripe(), db, words)
        });
        self.wake_links();
    }

    /// Not inlined, so that the commit of a fast path returns at once.
    #[inline(never)]
    fn follow(&self, commit: &mut Commit<'_, '_>, mut write: Write<'_>, before: &KeyBefore) {
        if STATED.get() == Some(StatedIntent::Deletion) {
            write.operation = KeyOperation::Delete;
        }
        match before.rule.mode {
            SiteMode::Replicate => self.replicate(commit, &write, before),
            SiteMode::Invalidate => self.invalidate(commit, &write, *before),
        }
        self.wake_links();
    }

    fn replicate(&self, commit: &mut Commit<'_, '_>, write: &Write<'_>, before: &KeyBefore) {
        let Write { db, key, operation, .. } = *write;
        let old = before.state.map(|(version, expiry_ms)| KeyState { version, expiry_ms });
        let mut change = key_write(commit.keys, db, key, before.rule, old);
        let takes_lock = || {
            (operation == KeyOperation::Lock || STATED.get() == Some(StatedIntent::Creation))
                && locks_of(commit.engine, key) == Some(SiteLocks::Local)
        };
        if old.map_or_else(takes_lock, |old| old.version.is_local()) {
            return set_version(commit, write, old.map_or(Version::local(change.now_ms), |old| old.version));
        }
        if commit.command.is_some_and(|(_, command)| is_partial(command, old.is_some())) {
            change.edit = Edit::Partial;
        }
        let Some(new) = commit.keys.entry(key).map(state_of) else {
            if old.is_some() || operation == KeyOperation::Delete {
                self.delete(commit, key, change);
            }
            return;
        };
        let is_touch =
            new.expiry_ms != u64::MAX && before.digest.is_some() && before.digest == string_digest(commit.keys, key);
        let edit = match (if is_touch { KeyOperation::Expiry } else { operation }, old) {
            _ if !commit.is_changed && old == Some(new) => return,
            (KeyOperation::Expiry, Some(old)) => ttl_edit(old, new.expiry_ms),
            (KeyOperation::FieldExpiry, Some(_)) => Edit::Label,
            // It has only labelled the value.
            (KeyOperation::Fill, Some(old)) if old.version == new.version => Edit::Label,
            _ => change.edit,
        };
        change.edit = edit;
        if let Some(removal) = rewrites::take(&change) {
            change.old = removal.old;
            change.edit = removal.edit;
        }
        let tags = commit.keys.tags(key);
        change.adds_tags = !tags.is_empty() && tags_digest(&tags) != before.tags_digest;
        let tags = Vec::from_iter(tags.iter().map(|tag| &tag[..]));
        change.tags = &tags;
        let version = self.site.written(&change);
        set_version(commit, write, version);
        if let Some(metadata) = self.site.labeled(&change, version) {
            records::with_command(commit.engine, &metadata, record_also);
        }
    }

    /// Follows a command that has left a replicated key missing.
    fn delete(&self, commit: &mut Commit<'_, '_>, key: Key<'_>, mut change: KeyWrite<'_>) {
        if commit.keys.open_miss(key).and_then(|miss| miss.last_answer).is_some_and(|answer| answer.is_discarded) {
            change.edit = Edit::Discarded;
        } else if change.rule.deletion_wins
            && let Some((session, command)) = commit.command
        {
            // A deletion with a condition is a logout, too.
            if !command.group.is_on_collections() && change.old.is_none_or(|old| !old.version.is_fragment()) {
                change.edit = Edit::Whole;
            }
            if session.in_transaction() {
                return rewrites::defer(&change);
            }
        }
        if let Some(metadata) = self.site.deleted(&change) {
            records::with_command(commit.engine, &metadata, record_also);
        }
    }
}

/// Stores the version of a key if that exists, also on replicas.
pub fn set_version(commit: &mut Commit<'_, '_>, write: &Write<'_>, version: Version) {
    let Write { db, key, .. } = *write;
    if commit.keys.entry(key).is_none_or(|entry| state_of(entry).version == version) {
        return;
    }
    commit.keys.set_write_time(key, WriteTime::of(version));
    let is_elsewhere = db != commit.db && commit.engine.replication.records_writes();
    let select = |db: usize| is_elsewhere.then(|| record_also(&[b"SELECT", db.to_string().as_bytes()]));
    select(db);
    record_version(commit.engine, key, version);
    select(commit.db);
}
