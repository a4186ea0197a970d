//! Tells the node's site what commands do to keys under `sites` rules.
//!
//! Handlers know nothing of this. Their rows have a [`KeyOperation`], and the keys are compared before and after they run.

use super::refusals::{self, originates_here};
use super::*;
use larder_base::digest;
use larder_base::stamp::{Stamp, Version};
use larder_engine::access_args::KeyPermissions;
use larder_engine::key_args::key_args;
use larder_engine::replication::{record_addition, record_also};
use larder_operations::recording::Replicate;
use larder_operations::sites::facts;
use larder_rules::SiteMode;
use larder_sites::{Filler, Group, GroupTarget, KeyName, KeyState, SiteRule};
use larder_store::{ExpiryPlan, Key, WriteTime};

/// Longer strings are not compared with their old value.
const COMPARED_LEN_MAX: usize = 1 << 20;

/// A key that a command may change, as it was before.
struct WrittenKey<'a> {
    db: usize,
    key: Key<'a>,
    rule: SiteRule,
    state: Option<KeyState>,
    /// That of a string with its labels, where writing the same again makes a difference.
    digest: Option<u64>,
    answers_lease: bool,
}

fn name_of(db: usize, name: &[u8]) -> KeyName<'_> {
    KeyName { db: db as u16, name }
}

/// Runs a handler on a node with `sites` rules.
///
/// # Errors
///
/// Those of the handler, or why the command cannot work across sites.
pub fn run_across_sites(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (info, words) = (cx.info, cx.words);
    cx.check_request_size()?;
    let site = cx
        .engine
        .sites
        .site()
        .filter(|_| info.has_keys && info.row.operation != KeyOperation::Bookkeeping && originates_here(cx));
    let Some(site) = site else { return (info.row.run)(cx, args) };
    if !info.is_write() {
        let outcome = (info.row.run)(cx, args);
        if outcome == REPLIED && cx.engine.sites.has_mode(SiteMode::Invalidate) {
            info.lock_keys.positions(words.len()).for_each(|at| note_miss(cx, words.get(at)));
        }
        return outcome;
    }
    let db = cx.session.db;
    if info.lock_keys.is_one() && info.row.databases == DatabaseArgs::OfKeys {
        let written = WrittenKey::before(cx, db, words.get(info.lock_keys.first))?;
        return run_write(cx, args, site, written.as_slice());
    }
    if info.key_positions(words).into_iter().all(|at| sites::rule_of(cx.engine, name_of(db, words.get(at))).is_none()) {
        return (info.row.run)(cx, args);
    }
    let other_db =
        info.row.databases.numbered(words).map(|(_, db)| db).last().filter(|db| *db < larder_store::DATABASES_MAX);
    let mut written = Vec::new();
    for (at, flags) in key_args(info, &Vec::from_iter(words.iter())) {
        if KeyPermissions::needed(flags).include(KeyPermissions::WRITE) {
            // With another database, `MOVE` changes its only key in both, and `COPY` its second key there.
            let own_db = (other_db.is_none() || info.lock_keys.is_one()).then_some(db);
            for db in own_db.into_iter().chain(other_db) {
                written.extend(WrittenKey::before(cx, db, words.get(at))?);
            }
        }
    }
    run_write(cx, args, site, &written)
}

fn run_write(cx: &mut Ctx<'_>, args: &mut Args<'_>, site: &Site, written: &[WrittenKey<'_>]) -> Outcome {
    if written.is_empty() {
        return (cx.command.run)(cx, args);
    }
    let changes = cx.store.changes();
    let outcome = (cx.command.run)(cx, args);
    let is_changed = cx.store.changes() != changes;
    if is_changed || outcome == REPLIED {
        for key in written {
            cx.store.select_db(key.db);
            match key.rule.mode {
                SiteMode::Replicate => key.replicate(cx, site, is_changed),
                SiteMode::Invalidate => key.invalidate(cx, site, is_changed),
            }
        }
        cx.store.select_db(cx.session.db);
        cx.engine.sites.wake_links();
    }
    outcome
}

/// Identifies a key among the misses of its stripe.
fn miss_id(db: usize, key: Key<'_>) -> u64 {
    key.place.hash.wrapping_add(db as u64)
}

/// Remembers that a client has found no value for a key, if that is so, and may load it.
fn note_miss(cx: &Ctx<'_>, name: &[u8]) {
    let (engine, db) = (cx.engine, cx.session.db);
    let rule = engine.rules.with_rule(name, |rule| (rule.policy.sites, rule.policy.lease));
    let Some((Some(SiteMode::Invalidate), has_leases)) = rule else { return };
    let key = engine.store.key(name);
    let reads_value = cx.command.group != CommandGroup::Generic && !cx.command.flags.contains(Flags::INSPECTS_KEY);
    if reads_value
        && cx.store.holds(key.place.stripe())
        && cx.store.entry(key).is_none()
        && !engine.features.loads(db, name)
    {
        // Under a lease, only one client loads.
        let client = (cx.session.is_of_client() && !has_leases).then_some(cx.session.client.id);
        engine.sites.misses(key.place.stripe()).missed(miss_id(db, key), client, cx.now_ms());
    }
}

fn string_digest(cx: &Ctx<'_>, key: Key<'_>) -> Option<u64> {
    let entry =
        cx.store.entry(key).filter(|entry| entry.object().is_none() && entry.value().len() <= COMPARED_LEN_MAX)?;
    let labels = cx.store.labels_of_existing(key);
    Some(
        labels
            .tags
            .iter()
            .fold(sites::digest_of(entry)? ^ u64::from(labels.flags), |all, tag| all.wrapping_add(digest::of(tag))),
    )
}

/// Whether setting the same string again, with a TTL, only changes that TTL. Many session stores extend a session that way,
/// which must not undo a logout in another site.
pub(super) fn is_touchable(old: KeyState) -> bool {
    old.expiry_ms != u64::MAX && old.version.stamp.site() != Stamp::NO_SITE
}

impl<'a> WrittenKey<'a> {
    /// `None` for a key that stays local.
    fn before(cx: &mut Ctx<'_>, db: usize, name: &'a [u8]) -> Result<Option<WrittenKey<'a>>, ErrorReply> {
        let Some(rule) = sites::rule_of(cx.engine, name_of(db, name)) else { return Ok(None) };
        let key = cx.engine.store.key(name);
        if !cx.store.holds(key.place.stripe()) {
            return Ok(None);
        }
        if rule.mode == SiteMode::Replicate {
            refusals::check(cx.command.operation)?;
        }
        cx.store.select_db(db);
        let state = cx.store.peek(key).map(sites::state_of);
        let may_fill = rule.mode == SiteMode::Invalidate && cx.command.operation == KeyOperation::Write;
        let may_touch = || {
            matches!(cx.command.group, CommandGroup::String | CommandGroup::Memcached) && cx.command.operation == KeyOperation::Write && state.is_some_and(is_touchable)
// A soft TTL counts from the stamp, so a reload needs a new one.
&& cx.engine.rules.with_rule(name, |rule| rule.policy.soft_ttl.is_none()) == Some(true)
        };
        let digest = (may_fill || may_touch()).then(|| string_digest(cx, key)).flatten();
        let answers_lease = may_fill && !cx.engine.features.loads(db, name) && answers_lease(cx, key);
        cx.store.select_db(cx.session.db);
        Ok(Some(WrittenKey { db, key, rule, state, digest, answers_lease }))
    }

    fn replicate(&self, cx: &mut Ctx<'_>, site: &Site, is_changed: bool) {
        let WrittenKey { db, key, rule, state: old, .. } = *self;
        let name = name_of(db, key.bytes);
        let effect = cx.command.operation;
        let Some(new) = cx.store.entry(key).map(sites::state_of) else {
            if old.is_some() || effect == KeyOperation::Delete {
                let fact = site.deleted(name, key.place.slot, rule, old, cx.now_ms());
                fact.iter().for_each(|fact| facts::with_command(cx.engine, fact, record_also));
            }
            return;
        };
        let is_touch = new.expiry_ms != u64::MAX && self.has_same_string(cx);
        let version = match (if is_touch { KeyOperation::Expiry } else { effect }, old) {
            _ if !is_changed && old == Some(new) => return,
            (KeyOperation::Expiry, Some(old)) => {
                site.expiry_changed(name, old, new.expiry_ms < old.expiry_ms, cx.now_ms())
            }
            (KeyOperation::FieldExpiry, Some(old)) => site.expiry_changed(name, old, true, cx.now_ms()),
            _ => site.written(name, key.place.slot, old, cx.now_ms()),
        };
        if version == new.version {
            return;
        }
        cx.store.set_write_time(key, WriteTime::of(version));
        let is_elsewhere = db != cx.session.db && cx.is_recorded();
        let select = |db: usize| is_elsewhere.then(|| record_also(&[b"SELECT", db.to_string().as_bytes()]));
        select(db);
        sites::record_version(cx.engine, key, version);
        select(cx.session.db);
    }

    fn invalidate(&self, cx: &Ctx<'_>, site: &Site, is_changed: bool) {
        let exists = cx.store.entry(self.key).is_some();
        let crosses = match cx.command.operation {
            KeyOperation::Delete => true,
            KeyOperation::Expiry | KeyOperation::FieldExpiry if self.state.is_none() => {
                return note_miss(cx, self.key.bytes);
            }
            KeyOperation::Expiry | KeyOperation::FieldExpiry => !exists,
            // It might have changed the value that another site has.
            _ if !exists => cx.command.operation != KeyOperation::Fill,
            _ if !is_changed => false,
            KeyOperation::Counter => true,
            effect => !(self.answers_miss(cx) || self.answers_lease || effect == KeyOperation::Fill),
        };
        if crosses {
            let fact = site.invalidated(name_of(self.db, self.key.bytes), self.key.place.slot, cx.now_ms());
            facts::with_command(cx.engine, &fact, record_also);
        }
    }

    fn has_same_string(&self, cx: &Ctx<'_>) -> bool {
        self.digest.is_some() && self.digest == string_digest(cx, self.key)
    }

    fn answers_miss(&self, cx: &Ctx<'_>) -> bool {
        let filler = Filler {
            client: cx.session.is_of_client().then_some(cx.session.client.id),
            was_missing: self.state.is_none(),
            is_same_value: self.has_same_string(cx),
            is_collection: cx.command.group.is_on_collections(),
            now_ms: cx.now_ms(),
        };
        let load_ms_max = cx.engine.rules.with_rule(self.key.bytes, |rule| rule.policy.lease_time.as_millis() as u64);
        cx.engine.sites.misses(self.key.place.stripe()).is_fill(
            miss_id(self.db, self.key),
            filler,
            load_ms_max.unwrap_or(0),
        )
    }
}

/// Passes on the invalidation of a tag or prefix, or a flush. The command holds the barrier.
pub fn invalidate_group(cx: &Ctx<'_>, db: Option<usize>, target: GroupTarget<'_>, plan: ExpiryPlan) {
    let engine = cx.engine;
    let Some(site) = engine.sites.site().filter(|_| originates_here(cx)) else { return };
    if [SiteMode::Replicate, SiteMode::Invalidate]
        .into_iter()
        .any(|mode| sites::may_have_mode(engine, target, Some(mode)))
    {
        let stale_ms = if let ExpiryPlan::Stale { keep_ms, .. } = plan { Some(keep_ms) } else { None };
        let group = Group { db: db.map(|db| db as u16), target };
        site.group_invalidated(&SiteKeys::new(engine), group, stale_ms, |fact| {
            facts::with_command(engine, fact, record_addition)
        });
        engine.sites.wake_links();
    }
}

/// Gives an existing key the version that it had in a backup or on another node. It is removed if that version is deleted.
pub fn restore_version(cx: &mut Ctx<'_>, key: Key<'_>, version: Version) {
    let engine = cx.engine;
    let is_from_client = cx.session.is_of_client() || cx.session.is_forwarder();
    let ahead_ms = version.stamp.unix_ms().saturating_sub(cx.now_ms());
    if is_from_client && u128::from(ahead_ms) > engine.settings.site_clock_difference_max().as_millis() {
        // As with a write time in the future, the key counts as written now.
        return;
    }
    cx.store.set_write_time(key, WriteTime::of(version));
    let name = name_of(cx.session.db, key.bytes);
    let site = engine.sites.site().inspect(|site| site.observe(version.stamp));
    if site.filter(|_| originates_here(cx)).is_some_and(|site| !site.restored(name, key.place.slot, version)) {
        cx.store.remove(key);
        cx.replicate(&[b"DEL", key.bytes]);
    } else if cx.is_recorded() {
        sites::record_version(engine, key, version);
    }
}
