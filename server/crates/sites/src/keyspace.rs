//! The keys of a node, as this crate needs them.

use crate::messages::{Group, KeyName, KeyState, Metadata, Value};
use larder_rules::SiteMode;
use std::ops::Range;

/// Neighbouring slots that share a lock, here and in the store.
pub const SLOTS_PER_STRIPE: u16 = 64;

/// A [`KeyName`] that owns its bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OwnedKey {
    pub db: u16,
    pub name: Vec<u8>,
}

impl OwnedKey {
    pub fn of(key: KeyName<'_>) -> OwnedKey {
        OwnedKey { db: key.db, name: key.name.to_vec() }
    }

    pub fn borrowed(&self) -> KeyName<'_> {
        KeyName { db: self.db, name: &self.name }
    }
}

/// The `sites` rule of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteRule {
    pub mode: SiteMode,
    pub prefix_len: u16,
}

/// The keys of a primary. Its slots and rules stay the same while a value of this type exists.
pub trait Keyspace {
    type Locked<'a>: LockedKey
    where
        Self: 'a;

    /// Unix time in milliseconds.
    fn now_ms(&self) -> u64;

    /// `None` for a key that stays local.
    fn rule(&self, key: KeyName<'_>) -> Option<SiteRule>;

    /// Locks a key if `is_wanted` accepts its slot. One key is locked at a time.
    fn lock<'a>(&'a self, key: KeyName<'a>, is_wanted: impl FnOnce(u16) -> bool) -> Option<Self::Locked<'a>>;

    /// The keys of a slot under rules of a mode, each with its heat. For invalidation, these include stale values and
    /// negative entries. Adds the number of examined keys to `work`.
    fn keys_in_slot(&self, slot: u16, mode: SiteMode, work: &mut usize) -> Vec<(u32, OwnedKey)>;

    /// The keys of a group in some slots of one stripe. Adds the number of examined keys to `work`.
    fn keys_in_group(&self, group: Group<'_>, slots: Range<u16>, work: &mut usize) -> Vec<OwnedKey>;

    /// Visits the parts of a group that lie under `sites replicate`. Keys that get such a rule later are no part of it.
    fn each_replicated_part(&self, group: Group<'_>, visit: impl FnMut(Group<'_>));

    /// Ends the leases of a group. Returns `true` if it has invalidated the keys as well, in one step.
    fn begin_invalidation(&self, group: Group<'_>, stale_ms: Option<u64>) -> bool;

    /// Ends the leases of all keys under `sites invalidate`.
    fn end_leases(&self);

    /// Passes metadata to replicas and the append-only file.
    fn record(&self, metadata: &Metadata<'_>);
}

/// A key that nothing else can change. Its changes go to replicas and the append-only file.
pub trait LockedKey {
    fn slot(&self) -> u16;

    /// `None` if the key is missing or has expired.
    fn state(&self) -> Option<KeyState>;

    /// About the bytes of the value.
    fn size(&self) -> usize;

    /// Equal for equal values, whatever their encoding. `None` if it would take long, or changes with time.
    fn digest(&self) -> Option<u64>;

    /// Passes the value to `visit`, and releases the key.
    fn read(self, visit: impl FnOnce(Value<'_>));

    /// Replaces the value. Returns `false` if the node cannot hold it.
    fn store(&mut self, state: KeyState, value: &Value<'_>) -> bool;

    /// Changes the expiry and the revision.
    fn set_state(&mut self, state: KeyState);

    /// Removes the value, even a stale one, and ends the lease.
    fn remove(&mut self);

    /// Lets the value be served stale, for `stale_ms` if it has no TTL.
    fn make_stale(&mut self, stale_ms: u64);

    /// Like [`Keyspace::record`], atomically with the changes of the key.
    fn record(&mut self, metadata: &Metadata<'_>);
}
