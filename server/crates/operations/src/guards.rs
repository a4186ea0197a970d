//! The filters of guards, and how keys get into them. `commands/cache/guard.rs` has the model.

use larder_engine::Engine;
use larder_engine::cache::{SLOT_TAGS, TAG_MAX};
use larder_engine::session::{Session, WriteCause};
use larder_engine::value_view::{ValueBuffer, value_bytes};
use larder_engine::write::{Commit, Write};
use larder_rules::Rule;
use larder_store::{CacheEntry, Key, LockedKeys, ValueRef};
use larder_types::bloom::{Bloom, BloomError, ItemHashes};
use larder_types::object::Object;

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
