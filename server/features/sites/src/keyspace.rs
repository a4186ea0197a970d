//! The keys of a node, as this crate needs them.

use crate::messages::{Group, GroupTarget, KeyName, KeyState, Value};
use crate::metadata::Metadata;
use larder_base::key_shape;
use larder_rules::{SiteMode, SiteRule};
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

    /// Whether any rule has `site-winner deletion`.
    fn has_deletion_winner(&self) -> bool;

    /// Whether a slot has no keys at all.
    fn is_empty(&self, slot: u16) -> bool;

    /// Whether the node has evicted a replicated key since it started, or had no room for one.
    fn has_lacked_room(&self) -> bool;

    /// Whether a group may have keys under a mode.
    fn may_have(&self, group: Group<'_>, mode: SiteMode) -> bool;

    /// Some keys of a slot, each with its heat. They include stale values and negative entries. `is_selected` also learns
    /// whether the value is a string, and must not lock a key. Adds the number of examined keys to `work`.
    fn select(
        &self,
        slot: u16,
        work: &mut usize,
        is_selected: impl Fn(KeyName<'_>, bool) -> bool,
    ) -> Vec<(u32, OwnedKey)>;

    /// The keys with a tag in some slots of one stripe.
    fn tagged(&self, db: u16, tag: &[u8], slots: Range<u16>) -> Vec<OwnedKey>;

    /// The keys of a slot under a mode.
    fn keys_in_slot(&self, slot: u16, mode: SiteMode, work: &mut usize) -> Vec<(u32, OwnedKey)> {
        if !self.may_have(Group { db: None, target: GroupTarget::Strings }, mode) {
            return Vec::new();
        }
        self.select(slot, work, |key, _| self.rule(key).is_some_and(|rule| rule.mode == mode))
    }

    /// The keys of a group under a mode, in some slots of one stripe.
    fn members(&self, group: Group<'_>, mode: SiteMode, slots: Range<u16>, work: &mut usize) -> Vec<OwnedKey> {
        let is_member = |key: KeyName<'_>, is_string| {
            group.db.is_none_or(|db| db == key.db)
                && if let GroupTarget::Prefix { prefix } = group.target {
                    key_shape::covers(prefix, key.name)
                } else {
                    is_string
                }
        };
        let mut members = match group.target {
            GroupTarget::Tag { tag } => self.tagged(group.db.unwrap_or(0), tag, slots),
            _ => slots.flat_map(|slot| self.select(slot, work, is_member)).map(|(_, key)| key).collect(),
        };
        *work += members.len();
        members.retain(|key| self.rule(key.borrowed()).is_some_and(|rule| rule.mode == mode));
        members
    }

    /// Visits the parts of a group that lie under `sites replicate`. Keys that get such a rule later are no part of it.
    fn each_replicated_part(&self, group: Group<'_>, visit: impl FnMut(Group<'_>));

    /// Ends the leases of a group.
    fn end_leases_of(&self, group: Group<'_>);

    /// Invalidates the keys of a group under `sites invalidate` without a walk, if it can.
    fn invalidate_at_once(&self, group: Group<'_>, stale_ms: Option<u64>) -> bool;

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

    /// For how long after its start a purge outdates a load of the key. 0 if it outdates none.
    fn load_ms_max(&self) -> u64;

    /// Equal for equal values, whatever their encoding.
    fn digest(&self) -> u64;

    /// Passes the value without its bytes to `visit`.
    fn with_labels<R>(&self, visit: impl FnOnce(&Value<'_>) -> R) -> R;

    /// Passes the value to `visit`, and releases the key.
    fn read(self, visit: impl FnOnce(Value<'_>));

    /// Whether storing the key would most likely displace another one, or fail.
    fn is_nearly_full(&self) -> bool;

    /// Replaces the value. Returns `false` if the node cannot hold it.
    fn store(&mut self, state: KeyState, value: &Value<'_>) -> bool;

    /// Adds the members and tags of a value to the present one. Where both have a member, the later value decides. Returns
    /// `false` if the two are no collections of one type.
    fn extend(&mut self, state: KeyState, value: &Value<'_>, is_earlier: bool) -> bool;

    /// Removes members of a collection, which then has this state or is gone. Returns `false` if it has none of them.
    fn remove_members(&mut self, state: KeyState, members: &[&[u8]]) -> bool;

    /// Changes the expiry and the version.
    fn set_state(&mut self, state: KeyState);

    /// Removes the value, even a stale one, and ends the lease.
    fn remove(&mut self);

    /// Like [`LockedKey::remove`], but the values of running loads stay valid.
    fn withdraw(&mut self);

    /// Ends the lease as [`LockedKey::remove`] does, and keeps the value.
    fn outdate_loads(&mut self);

    /// Lets the value be served stale, for `stale_ms` if it has no TTL.
    fn make_stale(&mut self, stale_ms: u64);

    /// Like [`Keyspace::record`], atomically with the changes of the key. `None` is a tombstone that was no news.
    fn record(&mut self, metadata: Option<Metadata<'_>>);
}
