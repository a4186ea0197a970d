//! The node's keys as the crate `sites` sees them.
//!
//! The protocol locks one key at a time, and a change is committed when that lock is released. A key's rule gives its
//! mode, except that keys which the node loads itself are only invalidated, never replicated.

mod locked_key;

use crate::records;
use crate::state::Sites;
use larder_base::key_shape;
use larder_engine::cache::InvalidationTarget;
use larder_engine::{Engine, databases};
use larder_rules::{Rule, SiteMode, SiteRule, SiteWinner};
use larder_sites::{Group, GroupTarget, KeyName, Keyspace, Metadata, OwnedKey};
use larder_store::{AccessContext, DATABASES_USUAL, ExpiryMode, ExpiryPlan};
use locked_key::SiteKey;
pub use locked_key::{digest_of, holds_string, state_of};
use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The `sites` rule of a key. Each site loads from its own origins, so their keys are never replicated.
#[inline]
pub fn rule_of(engine: &Engine, key: KeyName<'_>) -> Option<SiteRule> {
    let mut rule = engine.rules.with_rule(key.name, |rule| {
        let mode = rule.policy.sites?;
        let deletion_wins = rule.policy.site_winner == Some(SiteWinner::Deletion);
        let says_replicate = mode == SiteMode::Replicate;
        Some(SiteRule { mode, prefix_len: rule.prefix.len() as u16, says_replicate, deletion_wins })
    })??;
    if rule.says_replicate && engine.features.loads(key.db.into(), key.name) {
        rule.mode = SiteMode::Invalidate;
    }
    Some(rule)
}

/// Whether a group may have keys under a mode, where `None` stands for local keys.
fn may_have_mode(engine: &Engine, target: GroupTarget<'_>, mode: Option<SiteMode>) -> bool {
    let GroupTarget::Prefix { prefix } = target else {
        return mode.is_none_or(|mode| Sites::of(engine).has_mode(mode));
    };
    let rules = engine.rules.all();
    let prefix = key_shape::fixed_start(prefix);
    rules.find(prefix).and_then(|rule| rule.policy.sites) == mode
        || rules.iter().any(|rule| rule.prefix.starts_with(prefix) && rule.policy.sites == mode)
}

/// Access to the keys for a thread that is inside the barrier and holds no stripe.
pub struct SiteKeys<'a> {
    engine: &'a Engine,
    context: AccessContext,
    /// Whether the thread holds the whole barrier.
    pub is_exclusive: bool,
}

impl<'a> SiteKeys<'a> {
    pub fn new(engine: &'a Engine) -> SiteKeys<'a> {
        let mut context = engine.store.context(engine.clock.now_ms());
        if engine.clients.paused().is_some() {
            // During a pause, expired keys stay.
            context.expiry_mode = ExpiryMode::ReplicaRead;
        }
        SiteKeys { engine, context, is_exclusive: false }
    }

    fn has_database(&self, db: u16) -> bool {
        usize::from(db) < DATABASES_USUAL || usize::from(db) < databases::kept(&self.engine.settings)
    }

    fn revoke_leases(&self, is_selected: impl Fn(KeyName<'_>, SiteRule) -> bool) {
        self.engine.hot_reads.forget_all();
        self.engine.key_watchers.revoke_leases(|physical, name| {
            let key = KeyName { db: self.engine.store.logical(physical) as u16, name };
            self.rule(key).is_some_and(|rule| is_selected(key, rule))
        });
    }
}

impl Keyspace for SiteKeys<'_> {
    type Locked<'a>
        = SiteKey<'a>
    where
        Self: 'a;

    fn now_ms(&self) -> u64 {
        self.context.now_ms
    }

    #[inline]
    fn rule(&self, key: KeyName<'_>) -> Option<SiteRule> {
        rule_of(self.engine, key).filter(|_| self.has_database(key.db))
    }

    #[inline]
    fn lock<'a>(&'a self, name: KeyName<'a>, is_wanted: impl FnOnce(u16) -> bool) -> Option<SiteKey<'a>> {
        let key = self.engine.store.key(name.name);
        (self.has_database(name.db) && is_wanted(key.place.slot)).then(|| SiteKey::lock(self, name.db.into(), key))
    }

    fn has_deletion_winner(&self) -> bool {
        Sites::of(self.engine).has_deletion_winner.load(Relaxed)
    }

    fn is_empty(&self, slot: u16) -> bool {
        self.engine.store.databases_in_slot(slot).is_empty()
    }

    fn has_lacked_room(&self) -> bool {
        Sites::of(self.engine).has_lacked_room.load(Relaxed)
    }

    fn may_have(&self, group: Group<'_>, mode: SiteMode) -> bool {
        may_have_mode(self.engine, group.target, Some(mode))
    }

    fn select(
        &self,
        slot: u16,
        work: &mut usize,
        is_selected: impl Fn(KeyName<'_>, bool) -> bool,
    ) -> Vec<(u32, OwnedKey)> {
        let store = &self.engine.store;
        let with_hidden = AccessContext { expiry_mode: ExpiryMode::PrimaryStream, ..self.context };
        let work = Cell::from_mut(work);
        let of_database = |db: usize| {
            store.some_in_slot(db, slot, usize::MAX, with_hidden, |entry| {
                work.update(|work| work + 1);
                let key = KeyName { db: db as u16, name: entry.key() };
                let is_selected = !entry.cache_meta().is_guard_filter() && is_selected(key, entry.object().is_none());
                is_selected.then(|| (entry.heat(self.context), OwnedKey::of(key)))
            })
        };
        store.databases_in_slot(slot).into_iter().flat_map(of_database).collect()
    }

    fn tagged(&self, db: u16, tag: &[u8], slots: Range<u16>) -> Vec<OwnedKey> {
        let names = self.has_database(db).then(|| self.engine.store.tagged_in_slots(db.into(), tag, slots));
        names.into_iter().flatten().map(|name| OwnedKey { db, name: name.into() }).collect()
    }

    fn each_replicated_part(&self, group: Group<'_>, mut visit: impl FnMut(Group<'_>)) {
        let rules = self.engine.rules.all();
        let replicates = |rule: &Arc<Rule>| rule.policy.sites == Some(SiteMode::Replicate);
        match group.target {
            GroupTarget::Prefix { prefix } if key_shape::has_holes(prefix) => {
                let is_replicated = may_have_mode(self.engine, group.target, Some(SiteMode::Replicate));
                if is_replicated {
                    visit(group);
                }
            }
            GroupTarget::Prefix { prefix } if !rules.find(prefix).is_some_and(replicates) => {
                for rule in rules.iter().filter(|rule| replicates(rule) && rule.prefix.starts_with(prefix)) {
                    visit(Group { target: GroupTarget::Prefix { prefix: &rule.prefix }, ..group });
                }
            }
            _ if Sites::of(self.engine).has_mode(SiteMode::Replicate) => visit(group),
            _ => {}
        }
    }

    fn end_leases_of(&self, group: Group<'_>) {
        let engine = self.engine;
        engine.hot_reads.forget_all();
        match group.target {
            GroupTarget::Tag { tag } => engine.recent_invalidations.record(InvalidationTarget::Tag(tag.into())),
            GroupTarget::Prefix { prefix: prefix @ [_, ..] } => {
                engine.recent_invalidations.record(InvalidationTarget::Prefix(prefix.into()))
            }
            _ => self.revoke_leases(|key, _| group.db.is_none_or(|db| db == key.db)),
        }
    }

    /// That works where each part of the group under `sites invalidate` is a prefix with no other mode inside.
    fn invalidate_at_once(&self, group: Group<'_>, stale_ms: Option<u64>) -> bool {
        let engine = self.engine;
        let GroupTarget::Prefix { prefix } = group.target else { return false };
        let rules = engine.rules.all();
        let invalidates = |rule: &Arc<Rule>| rule.policy.sites == Some(SiteMode::Invalidate);
        let parts = match key_shape::has_holes(prefix) || rules.find(prefix).is_some_and(invalidates) {
            true => vec![prefix],
            false => rules
                .iter()
                .filter(|rule| invalidates(rule) && rule.prefix.starts_with(prefix))
                .map(|rule| &rule.prefix[..])
                .collect(),
        };
        let is_mixed = |prefix| {
            [None, Some(SiteMode::Replicate)]
                .into_iter()
                .any(|mode| may_have_mode(engine, GroupTarget::Prefix { prefix }, mode))
        };
        if !self.is_exclusive || parts.iter().any(|part| part.is_empty() || is_mixed(part)) {
            return false;
        }
        let plan = stale_ms.map_or(ExpiryPlan::Gone, |keep_ms| ExpiryPlan::Stale { at_ms: self.now_ms(), keep_ms });
        let databases = group.db.map_or_else(|| engine.store.totals().filled_databases(), |db| vec![db.into()]);
        for db in databases.into_iter().filter(|db| self.has_database(*db as u16)) {
            for part in &parts {
                engine.store.invalidate_prefix(db, part, plan, self.context);
                engine.replication.record_clear(db, part);
            }
        }
        true
    }

    fn end_leases(&self) {
        self.revoke_leases(|_, rule| rule.mode == SiteMode::Invalidate);
    }

    fn record(&self, metadata: &Metadata<'_>) {
        records::with_command(self.engine, metadata, |words| self.engine.replication.record_statement(words));
    }
}

impl Drop for SiteKeys<'_> {
    fn drop(&mut self) {
        self.engine.replication.wake_feed_if_needed();
    }
}
