//! Access statistics of records, and look-ups by hash alone.

use super::super::header::PolicyBits;
use super::super::policy::{PolicyFamily, lfu};
use super::super::{hot_keys, record};
use super::{AccessContext, BlockRef, CacheEntry, KeyPlace, Stripe};

impl CacheEntry<'_> {
    /// The bits of the eviction policy in force.
    pub fn policy(self) -> PolicyBits {
        record::header(self.at).policy()
    }

    /// The number of uses, under a Larder policy. Other policies use the bits differently.
    pub fn uses(self) -> u32 {
        let policy = self.policy();
        u32::from(policy.uses()) + u32::from(policy.hits())
    }

    /// The size that the queues of the Larder policies go by: the footprint, scaled by the load time.
    pub(crate) fn scaled_size(self) -> u32 {
        self.policy().cost().scale(self.footprint())
    }

    /// How hot the record is, by its uses under the policy in force and the time of the last access.
    pub fn heat(self, context: AccessContext) -> u32 {
        let policy = self.policy();
        let uses = match context.eviction.family() {
            PolicyFamily::Larder => self.uses(),
            PolicyFamily::Lru => 1,
            PolicyFamily::Lfu => u32::from(lfu::decayed(policy, context).0),
        };
        hot_keys::heat(uses, self.idle_ms(context))
    }
}

impl Stripe {
    /// The record of a key by its slot and hash.
    pub(super) fn record_at(&self, db: usize, place: KeyPlace) -> Option<BlockRef> {
        let table = self.dbs.get(db)?.table(place.local());
        let is_it = |found| self.hasher.hash(record::key(self.arena.at(found))) == place.hash;
        Some(table.find(place.hash, is_it)?.1)
    }

    /// The entry of a key by its slot and hash, if clients that list keys may see it.
    pub(crate) fn entry_at(&self, db: usize, place: KeyPlace, context: AccessContext) -> Option<CacheEntry<'_>> {
        let entry = self.entry(self.record_at(db, place)?);
        (!self.is_unlisted(entry.at, context)).then_some(entry)
    }
}
