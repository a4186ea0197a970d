//! The filters of guards, and how keys get into them. `commands/cache/guard.rs` has the model.

use larder_engine::Engine;
use larder_engine::cache::{SLOT_TAGS, TAG_MAX};
use larder_engine::session::Session;
use larder_store::{AccessContext, Key, LockedKeys};
use larder_types::bloom::{Bloom, BloomError, ItemHashes};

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
    session: &Session,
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
    if !new.is_empty() && node.replication.records_writes() && !session.is_primary() {
        let head: [&[u8]; 4] = [b"BF.INSERT", filter.bytes, b"NOCREATE", b"ITEMS"];
        node.replication.record_extra(&node.store, &session.client, session.db, filter, &[&head[..], &new].concat());
    }
    result.map(|()| Some(new.len()))
}

/// Adds a key of the session's database to the guard of its rule, if it has one. The caller holds no stripe.
pub fn admit_key(engine: &Engine, session: &Session, key: Key<'_>, context: AccessContext) {
    let Some(rule) = engine.rules.find(key.bytes) else { return };
    let Some(guard) = &rule.policy.guard else { return };
    let mut name = FilterName::EMPTY;
    let filter = engine.store.key(name.write(guard.as_bytes(), key.place.slot));
    let mut keys = engine.store.lock_one(filter.place.stripe(), session.db, context);
    // A full filter denies nothing, so the error can be ignored.
    let _ = add_to_filter(engine, session, &mut keys, filter, &[key.bytes]);
}
