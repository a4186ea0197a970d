//! Keeps the keys of a transaction or script from eviction while it runs.
//!
//! A write evicts to make room. Within one command that is harmless: a key that goes has gone just before the command, or just
//! after it. Between two commands of a transaction or script, a key that both use must stay.
//!
//! So each such run **pins** the keys that it uses. A stripe has a filter of 64 bits for the keys of the last run that has locked
//! it. Only evictions with that run's [`PinOwner`] in their context heed the filter, so nothing is unpinned afterwards.
//!
//! A run whose keys do not fit exceeds the memory limit, as in Redis. Room is made after its end.

use super::arena::BlockRef;
use super::hash::KeyPlace;
use super::locked_keys::LockedKeys;
use super::policy::lfu::random;
use super::stripe::{AccessContext, Key, Stripe};

/// The transaction or script whose keys an eviction must spare.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PinOwner(u16);

impl PinOwner {
    /// A command on its own, which pins nothing.
    pub const NONE: PinOwner = PinOwner(0);

    /// A run that evicts nothing, such as one that has seen the whole keyspace with `KEYS`.
    pub const OF_ALL_KEYS: PinOwner = PinOwner(u16::MAX);

    /// The owner for a new run. If it equals that of an earlier run, a few more keys are spared.
    pub fn for_new_run() -> PinOwner {
        PinOwner(((random() >> 48) as u16).clamp(1, u16::MAX - 1))
    }
}

/// The pinned keys of a stripe.
#[derive(Default)]
pub(super) struct PinnedKeys {
    owner: PinOwner,
    filter: u64,
}

fn filter_bit(place: KeyPlace) -> u64 {
    1 << (place.hash % u64::from(u64::BITS))
}

impl Stripe {
    /// Whether a run may have pinned a record.
    #[inline]
    pub(super) fn is_pinned(&self, found: BlockRef, owner: PinOwner) -> bool {
        match owner {
            PinOwner::NONE => false,
            PinOwner::OF_ALL_KEYS => true,
            _ => self.pinned.owner == owner && self.pinned.filter & filter_bit(self.key_place_of(found)) != 0,
        }
    }
}

impl LockedKeys<'_> {
    /// Keeps a locked key from eviction for the rest of the run in the context.
    pub fn pin(&mut self, place: KeyPlace) {
        let owner = self.context.pin_owner;
        let pinned = &mut self.held.stripe_mut(place.stripe()).pinned;
        if pinned.owner != owner {
            *pinned = PinnedKeys { owner, filter: 0 };
        }
        pinned.filter |= filter_bit(place);
    }

    /// The context for evictions that make room for a locked key. A run evicts nothing for a tenant with a quota, since that
    /// tenant's own keys may have to go at its end.
    #[inline]
    pub(super) fn eviction_context(&mut self, key: Key<'_>) -> AccessContext {
        if self.context.pin_owner != PinOwner::NONE && self.held.stripe_mut(key.place.stripe()).check_quota(key.bytes) {
            return AccessContext { pin_owner: PinOwner::OF_ALL_KEYS, ..self.context };
        }
        self.context
    }
}
