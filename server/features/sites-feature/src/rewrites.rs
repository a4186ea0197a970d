//! Under `site-winner deletion`, a transaction or script that deletes a key and writes it again has only replaced the value.
//!
//! That is how clients save a hash. As a deletion and a new key, it would undo a logout in another site. So a deletion in
//! such a run gets its tombstone at the end, if the key is still missing.

use crate::state::Sites;
use larder_engine::Engine;
use larder_rules::SiteRule;
use larder_sites::{Edit, KeyState, KeyWrite, OwnedKey};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// What is kept of a [`KeyWrite`] that has removed its key.
#[derive(Clone, Copy)]
pub struct Removal {
    pub old: Option<KeyState>,
    pub edit: Edit,
    rule: SiteRule,
}

thread_local! {
    /// The keys that this thread's transaction or script has removed.
    static REMOVED: RefCell<BTreeMap<OwnedKey, Removal>> = const { RefCell::new(BTreeMap::new()) };
}

pub fn defer(write: &KeyWrite<'_>) {
    let KeyWrite { old, edit, rule, .. } = *write;
    REMOVED.with_borrow_mut(|removed| {
        removed.entry(OwnedKey::of(write.key)).or_insert(Removal { old, edit, rule }).edit = edit;
    });
}

/// The removal that a write in the same run undoes.
pub fn take(write: &KeyWrite<'_>) -> Option<Removal> {
    REMOVED.with_borrow_mut(|removed| if removed.is_empty() { None } else { removed.remove(&OwnedKey::of(write.key)) })
}

impl Sites {
    /// Gives tombstones to the keys that the run has not written again.
    pub fn bury_removed_keys(&self, engine: &Engine) {
        for (key, Removal { old, edit, rule }) in REMOVED.take() {
            let place = engine.store.key(&key.name).place;
            let now_ms = engine.clock.now_ms();
            let write = KeyWrite {
                key: key.borrowed(),
                slot: place.slot,
                edit,
                old,
                tags: &[],
                adds_tags: false,
                rule,
                now_ms,
            };
            if let Some(metadata) = self.site.deleted(&write) {
                self.record_apart(engine, key.db.into(), engine.store.key(&key.name), &metadata);
            }
        }
    }
}
