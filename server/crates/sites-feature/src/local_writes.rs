//! Tells the node's site about the writes to keys under `sites` rules that begin here.
//!
//! Under `replicate`, a write gets a new version, and a deletion leaves a tombstone. Under `invalidate`, a change removes the
//! key in the other sites, while a fill stays here. A write is a fill if it answers a lease or a recent miss.

use crate::keyspace::{SiteKeys, digest_of, holds_string, may_have_mode, rule_of, state_of};
use crate::state::Sites;
use crate::{records, refusals};
use larder_base::digest;
use larder_base::stamp::{Stamp, Version};
use larder_commands::cache::answers_lease;
use larder_commands::prelude::*;
use larder_engine::replication::{record_addition, record_also};
use larder_engine::write::{Commit, KeyBefore, Write, WriteSubscriber};
use larder_operations::recording::record_version;
use larder_rules::SiteMode;
use larder_sites::{Filler, Group, GroupTarget, KeyName, KeyState, SiteRule};
use larder_store::{ExpiryPlan, Key, LockedKeys, WriteTime};

/// Longer strings are not compared with their old value.
const COMPARED_LEN_MAX: usize = 1 << 20;

fn name_of(db: usize, key: Key<'_>) -> KeyName<'_> {
    KeyName { db: db as u16, name: key.bytes }
}

/// Whether a command makes a change of this site, and does not repeat one that another node has made.
fn begins_here(cx: &Ctx<'_>) -> bool {
    !cx.session.kind.is_replay() && !cx.engine.store.is_replica()
}

/// Identifies a key among the misses of its stripe.
fn miss_id(db: usize, key: Key<'_>) -> u64 {
    key.place.hash.wrapping_add(db as u64)
}

fn string_digest(keys: &LockedKeys<'_>, key: Key<'_>) -> Option<u64> {
    let entry = keys.entry(key).filter(|entry| entry.object().is_none() && entry.value().len() <= COMPARED_LEN_MAX)?;
    let labels = keys.labels_of_existing(key);
    let of_tags = labels.tags.iter().map(|tag| digest::of(tag));
    Some(of_tags.fold(digest_of(entry)? ^ u64::from(labels.flags), u64::wrapping_add))
}

fn has_same_string(keys: &LockedKeys<'_>, key: Key<'_>, before: KeyBefore) -> bool {
    before.digest.is_some() && before.digest == string_digest(keys, key)
}

/// Whether setting the same string again, with a TTL, only changes that TTL. Many session stores extend a session that way,
/// which must not undo a logout in another site.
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
        if rule.mode == SiteMode::Replicate {
            refusals::check(operation)?;
        }
        let state = cx.store.peek(key).map(state_of);
        let is_write = operation == KeyOperation::Write;
        let may_fill = is_write && rule.mode == SiteMode::Invalidate;
        let is_string_write = is_write && matches!(cx.command.group, CommandGroup::String | CommandGroup::Memcached);
        // A soft TTL counts from the stamp, so a reload needs a new one.
        let has_soft_ttl = || cx.engine.rules.with_rule(key.bytes, |rule| rule.policy.soft_ttl).flatten().is_some();
        let may_touch = is_string_write && state.is_some_and(is_touchable) && !has_soft_ttl();
        write.before = Some(KeyBefore {
            state: state.map(|state| (state.version, state.expiry_ms)),
            digest: (may_fill || may_touch).then(|| string_digest(&cx.store, key)).flatten(),
            answers_lease: may_fill && !cx.engine.features.loads(db, key.bytes) && answers_lease(cx, key),
            rule: (rule.mode == SiteMode::Replicate, rule.prefix_len),
        });
        Ok(())
    }

    fn admit_intent(&self, cx: &Ctx<'_>, intent: Intent<'_>) -> Result<(), ErrorReply> {
        let rule = |key| rule_of(cx.engine, name_of(cx.session.db, key));
        let is_replicated = |key| begins_here(cx) && rule(key).is_some_and(|rule| rule.mode == SiteMode::Replicate);
        match intent {
            Intent::Operation(key, operation) if is_replicated(key) => refusals::check(operation),
            Intent::Create(key, value, until) if is_replicated(key) && refusals::is_lock(value, until, cx.now_ms()) => {
                refusals::check(KeyOperation::Lock)
            }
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
    ) -> (Version, bool) {
        let Write { db, key, .. } = *write;
        let now_ms = keys.context().now_ms;
        let entry = keys.peek(key);
        let old = entry.map(state_of);
        let is_touch = expiry_ms.is_some()
            && old.is_some_and(is_touchable)
            && entry.is_some_and(|entry| holds_string(entry, value))
            && keys.labels_of_existing(key).is_empty();
        let version = match old.filter(|_| is_touch) {
            Some(old) => self.site.expiry_changed(name_of(db, key), old, expiry_ms < Some(old.expiry_ms), now_ms),
            None => self.site.written(name_of(db, key), key.place.slot, old, now_ms),
        };
        self.wake_links();
        (version, old.is_none())
    }

    fn admit_version(&self, cx: &Ctx<'_>, key: Key<'_>, version: Version) -> bool {
        !begins_here(cx) || self.site.restored(name_of(cx.session.db, key), key.place.slot, version)
    }

    fn committed(&self, commit: &mut Commit<'_, '_>, write: &Write<'_>) {
        let Some(before) = write.before else { return };
        match before.rule {
            (true, prefix_len) => {
                self.replicate(commit, write, before, SiteRule { mode: SiteMode::Replicate, prefix_len })
            }
            (false, _) => self.invalidate(commit, write, before),
        }
        self.wake_links();
    }

    fn removed(&self, engine: &Engine, write: &Write<'_>, version: Version) {
        let Write { db, key, .. } = *write;
        let name = name_of(db, key);
        let rule = rule_of(engine, name).filter(|rule| rule.mode == SiteMode::Replicate && !engine.store.is_replica());
        if let Some(metadata) = rule.and_then(|rule| self.site.lost(name, key.place.slot, rule, version)) {
            records::with_command(engine, &metadata, |words| {
                engine.replication.record_unsolicited(&engine.store, key.place.stripe(), db, words)
            });
            self.wake_links();
        }
    }

    fn invalidated(&self, cx: &Ctx<'_>, db: Option<usize>, group: KeyGroup<'_>, plan: ExpiryPlan) {
        let engine = cx.engine;
        let target = match group {
            KeyGroup::Tag(tag) => GroupTarget::Tag { tag },
            KeyGroup::Prefix(prefix) => GroupTarget::Prefix { prefix },
            KeyGroup::Strings => GroupTarget::Strings,
        };
        let may_have = |mode| may_have_mode(engine, target, Some(mode));
        if begins_here(cx) && (may_have(SiteMode::Replicate) || may_have(SiteMode::Invalidate)) {
            let stale_ms = if let ExpiryPlan::Stale { keep_ms, .. } = plan { Some(keep_ms) } else { None };
            let group = Group { db: db.map(|db| db as u16), target };
            self.site.group_invalidated(&SiteKeys::new(engine), group, stale_ms, |metadata| {
                records::with_command(engine, metadata, record_addition)
            });
            self.wake_links();
        }
    }

    fn read(&self, cx: &mut Ctx<'_>) {
        let Ctx { info, words, .. } = *cx;
        if self.has_mode(SiteMode::Invalidate) && info.row.operation != KeyOperation::Bookkeeping && begins_here(cx) {
            let commit = Commit::of(cx, false);
            info.lock_keys.positions(words.len()).for_each(|at| self.note_miss(&commit, words.get(at)));
        }
    }
}

impl Sites {
    /// Remembers that a client has found no value for a key, if that is so, and may load it.
    fn note_miss(&self, commit: &Commit<'_, '_>, name: &[u8]) {
        let Commit { engine, ref keys, db, command: Some((session, command)), .. } = *commit else { return };
        let rule = engine.rules.with_rule(name, |rule| (rule.policy.sites, rule.policy.lease));
        let Some((Some(SiteMode::Invalidate), has_leases)) = rule else { return };
        let key = engine.store.key(name);
        let reads_value = command.group != CommandGroup::Generic && !command.flags.contains(Flags::INSPECTS_KEY);
        let is_miss = reads_value && keys.holds(key.place.stripe()) && keys.entry(key).is_none();
        if is_miss && !engine.features.loads(db, name) {
            // Under a lease, only one client loads.
            let client = (session.is_of_client() && !has_leases).then_some(session.client.id);
            self.misses(key.place.stripe()).missed(miss_id(db, key), client, keys.context().now_ms);
        }
    }

    fn replicate(&self, commit: &mut Commit<'_, '_>, write: &Write<'_>, before: KeyBefore, rule: SiteRule) {
        let Write { db, key, operation, .. } = *write;
        let Sites { site, .. } = self;
        let name = name_of(db, key);
        let now_ms = commit.keys.context().now_ms;
        let old = before.state.map(|(version, expiry_ms)| KeyState { version, expiry_ms });
        let Some(new) = commit.keys.entry(key).map(state_of) else {
            if old.is_some() || operation == KeyOperation::Delete {
                let metadata = site.deleted(name, key.place.slot, rule, old, now_ms);
                metadata.iter().for_each(|metadata| records::with_command(commit.engine, metadata, record_also));
            }
            return;
        };
        let is_touch = new.expiry_ms != u64::MAX && has_same_string(commit.keys, key, before);
        let version = match (if is_touch { KeyOperation::Expiry } else { operation }, old) {
            _ if !commit.is_changed && old == Some(new) => return,
            (KeyOperation::Expiry, Some(old)) => site.expiry_changed(name, old, new.expiry_ms < old.expiry_ms, now_ms),
            (KeyOperation::FieldExpiry, Some(old)) => site.expiry_changed(name, old, true, now_ms),
            _ => site.written(name, key.place.slot, old, now_ms),
        };
        if version == new.version {
            return;
        }
        commit.keys.set_write_time(key, WriteTime::of(version));
        let is_elsewhere = db != commit.db && commit.engine.replication.records_writes();
        let select = |db: usize| is_elsewhere.then(|| record_also(&[b"SELECT", db.to_string().as_bytes()]));
        select(db);
        record_version(commit.engine, key, version);
        select(commit.db);
    }

    fn invalidate(&self, commit: &Commit<'_, '_>, write: &Write<'_>, before: KeyBefore) {
        let Write { db, key, operation, .. } = *write;
        let exists = commit.keys.entry(key).is_some();
        let crosses = match operation {
            KeyOperation::Delete => true,
            KeyOperation::Expiry | KeyOperation::FieldExpiry if before.state.is_none() => {
                return self.note_miss(commit, key.bytes);
            }
            KeyOperation::Expiry | KeyOperation::FieldExpiry => !exists,
            // It might have changed the value that another site has.
            _ if !exists => operation != KeyOperation::Fill,
            _ if !commit.is_changed => false,
            KeyOperation::Counter => true,
            _ => !(self.answers_miss(commit, write, before) || before.answers_lease || operation == KeyOperation::Fill),
        };
        if crosses {
            let metadata = self.site.invalidated(name_of(db, key), key.place.slot, commit.keys.context().now_ms);
            records::with_command(commit.engine, &metadata, record_also);
        }
    }

    fn answers_miss(&self, commit: &Commit<'_, '_>, write: &Write<'_>, before: KeyBefore) -> bool {
        let Write { db, key, .. } = *write;
        let Some((session, command)) = commit.command else { return false };
        let filler = Filler {
            client: session.is_of_client().then_some(session.client.id),
            was_missing: before.state.is_none(),
            is_same_value: has_same_string(commit.keys, key, before),
            is_collection: command.group.is_on_collections(),
            now_ms: commit.keys.context().now_ms,
        };
        let load_ms_max = commit.engine.rules.with_rule(key.bytes, |rule| rule.policy.lease_time.as_millis() as u64);
        self.misses(key.place.stripe()).is_fill(miss_id(db, key), filler, load_ms_max.unwrap_or(0))
    }
}
