//! The filters of guards, and how keys get into them. `commands/cache/guard.rs` has the model.

use larder_engine::Engine;
use larder_engine::cache::{SLOT_TAGS, TAG_MAX};
use larder_engine::session::{Session, WriteCause};
use larder_engine::value_view::{ValueBuffer, value_bytes};
use larder_engine::write::{Commit, Write};
use larder_persist::rdb::INCOMPLETE_FILTER;
use larder_rules::Rule;
use larder_store::{CacheEntry, Key, LockedKeys, MemcachedMeta, ValueRef};
use larder_types::bloom::{Bloom, BloomError, ItemHashes};
use larder_types::object::Object;
use larder_wire::slot::SLOTS;
use std::collections::BTreeSet;

/// What the log says about incomplete filters.
pub const ADVICE: &str = "They may lack keys, and let all keys pass until CACHE.GUARD LOAD has added all names again";

/// The slots in which the names of guards are looked up. One may lack a filter, since filters can be evicted.
const NAMING_SLOTS: usize = 8;

/// The length of the longest filter name.
pub const NAME_MAX: usize = larder_rules::GUARD_MAX + 3 + TAG_MAX;

/// A buffer for the name of a filter.
pub struct FilterName([u8; NAME_MAX]);

impl FilterName {
    pub const EMPTY: FilterName = FilterName([0; NAME_MAX]);

    /// Writes the name of a guard's filter for a slot.
    pub fn write(&mut self, guard: &[u8], slot: u16) -> &[u8] {
        let tag = &SLOT_TAGS[usize::from(slot)];
        let tag = &tag[..tag.iter().position(|letter| *letter == 0).unwrap_or(TAG_MAX)];
        let mut len = 0;
        for part in [guard, b":{", tag, b"}"] {
            self.0[len..len + part.len()].copy_from_slice(part);
            len += part.len();
        }
        &self.0[..len]
    }
}

pub fn bloom_of<'k>(keys: &'k LockedKeys<'_>, filter: Key<'_>) -> Option<&'k Bloom> {
    keys.peek_collection::<Bloom>(filter).ok().flatten()
}

/// The name of the guard that a filter belongs to.
pub fn guard_of(filter: &[u8]) -> &[u8] {
    &filter[..filter.windows(2).rposition(|pair| pair == b":{").unwrap_or(filter.len())]
}

/// Whether a filter may lack keys, so that it must deny none.
pub fn is_incomplete(keys: &LockedKeys<'_>, filter: Key<'_>) -> bool {
    keys.memcached_meta(filter).flags == INCOMPLETE_FILTER
}

/// Sets whether a filter is incomplete, and replicates that. Returns whether it has changed. The caller holds its stripe.
pub fn set_incomplete(engine: &Engine, keys: &mut LockedKeys<'_>, filter: Key<'_>, is_on: bool) -> bool {
    if bloom_of(keys, filter).is_none() || is_incomplete(keys, filter) == is_on {
        return false;
    }
    let flags = if is_on { INCOMPLETE_FILTER } else { 0 };
    keys.set_memcached_meta(filter, MemcachedMeta { flags, cas: 0 });
    keys.count_change(filter);
    if engine.replication.records_writes() {
        let flags = flags.to_string();
        let words = [b"MEMCACHED.FLAGS", filter.bytes, flags.as_bytes()];
        engine.replication.record_extra(&engine.store, None, engine.store.logical(keys.db()), filter, &words);
    }
    true
}

/// Marks all filters as incomplete, since the node may have lost writes. Returns whether any has changed. The caller
/// holds the barrier.
pub(crate) fn mark_incomplete(engine: &Engine) -> bool {
    let mut has_changed = false;
    let context = engine.store.context(engine.clock.now_ms());
    for db in engine.store.databases_with_guards() {
        for guard in guard_names(engine, db) {
            let mut name = FilterName::EMPTY;
            let mut filters = 0;
            for slot in 0..SLOTS {
                let filter = engine.store.key(name.write(&guard, slot));
                let mut keys = engine.store.lock_one(filter.place.stripe(), db, context);
                filters += u64::from(set_incomplete(engine, &mut keys, filter, true));
            }
            if filters > 0 {
                has_changed = true;
                let guard = guard.escape_ascii();
                tracing::warn!(
                    db,
                    "this node may have lost writes to {filters} filters of the guard {guard}. {ADVICE}"
                );
            }
        }
    }
    has_changed
}

/// The guards that a database may have.
fn guard_names(engine: &Engine, db: usize) -> BTreeSet<Vec<u8>> {
    let mut names = BTreeSet::new();
    for rule in engine.rules.all().iter() {
        names.extend(rule.policy.guard.as_ref().map(|guard| guard.as_bytes().to_vec()));
    }
    let context = engine.store.context(engine.clock.now_ms());
    let view = engine.cluster.view();
    for slot in (0..SLOTS).filter(|slot| !engine.cluster.is_on() || view.is_in_own_shard(*slot)).take(NAMING_SLOTS) {
        let filters = engine.store.guard_filters_in_slot(db, slot, context);
        names.extend(filters.iter().map(|filter| guard_of(filter).to_vec()));
    }
    names.retain(|name| name.len() <= larder_rules::GUARD_MAX);
    names
}

/// Adds keys to the filter of their slot. Returns how many were new, or `None` if there is no filter. The caller holds
/// the filter's stripe.
///
/// # Errors
///
/// If the filter is full.
pub fn add_to_filter(
    node: &Engine,
    session: Option<&Session>,
    keys: &mut LockedKeys<'_>,
    filter: Key<'_>,
    names: &[&[u8]],
) -> Result<Option<usize>, BloomError> {
    let Ok(Some(bloom)) = keys.peek_collection::<Bloom>(filter) else { return Ok(None) };
    if names.iter().all(|name| bloom.contains(ItemHashes::of(name))) {
        return Ok(Some(0));
    }
    let Ok(Some(mut bloom)) = keys.open::<Bloom>(filter) else { return Ok(None) };
    let mut new = Vec::new();
    let mut result = Ok(());
    for name in names {
        let hashes = ItemHashes::of(name);
        if !bloom.contains(hashes) {
            result = bloom.add(hashes);
            if result.is_err() {
                break;
            }
            new.push(*name);
        }
    }
    drop(bloom);
    // Clients with client-side caching may have cached that the key does not exist.
    for key in new.iter().map(|name| node.store.key(name)) {
        if keys.entry(key).is_none() {
            keys.report_missing_as_removed(key);
        }
    }
    if !new.is_empty() && node.replication.records_writes() && !session.is_some_and(Session::is_primary) {
        let head: [&[u8]; 4] = [b"BF.INSERT", filter.bytes, b"NOCREATE", b"ITEMS"];
        let client = session.map(|session| &*session.client);
        node.replication.record_extra(
            &node.store,
            client,
            node.store.logical(keys.db()),
            filter,
            &[&head[..], &new].concat(),
        );
    }
    result.map(|()| Some(new.len()))
}

/// Whether a stored value means under its rule that the key does not exist.
pub fn is_marker(rule: &Rule, value: ValueRef<'_>) -> bool {
    let Some(marker) = &rule.policy.absent_value else { return false };
    let mut buffer = ValueBuffer::default();
    !matches!(value, ValueRef::Object(_))
        && value.len() <= marker.len_max()
        && marker.matches(value_bytes(value, &mut buffer))
}

/// Adds a written key to its guard, so that no later read is denied.
#[cold]
pub(crate) fn committed(commit: &mut Commit<'_, '_>, write: &Write<'_>) {
    // Rules apply only to strings and documents, and a negative entry stands for a key that does not exist.
    let is_real = |entry: CacheEntry<'_>| match entry.object() {
        None => commit.engine.rules.with_rule(write.key.bytes, |rule| is_marker(rule, entry.value())) == Some(false),
        Some(object) => matches!(object, Object::Json(_)),
    };
    let may_exist = match write.cause {
        // The primary sends its own additions.
        WriteCause::Primary => false,
        // Even an invalidation may stand for a new value there.
        WriteCause::Site => true,
        _ => commit.is_changed && commit.keys.entry(write.key).is_some_and(is_real),
    };
    if may_exist {
        admit_key(commit.engine, commit.keys, write.key);
    }
}

/// Adds a locked key to the guard of its rule, if it has one.
pub fn admit_key(engine: &Engine, keys: &mut LockedKeys<'_>, key: Key<'_>) {
    let Some(rule) = engine.rules.find(key.bytes) else { return };
    let Some(guard) = &rule.policy.guard else { return };
    let mut name = FilterName::EMPTY;
    let filter = engine.store.key(name.write(guard.as_bytes(), key.place.slot));
    // A full filter denies nothing, so the error can be ignored.
    let _ = add_to_filter(engine, None, keys, filter, &[key.bytes]);
}
