//! The record of a stripe's open misses: the reads that found no value, and that no write has answered yet.
//!
//! A client that misses a key usually loads it and writes it. Neither command says so, and a pool may send the write on another
//! connection. This is the one place that pairs them. Hits pass none of it.
//!
//! | Reader | Asks |
//! |---|---|
//! | eviction | how long the load of a value took |
//! | the advisor | how many clients have loaded the same value |
//! | leases | whether a value may have been loaded before a purge |
//! | sites | whether a write is a fill or a change |
//!
//! A key's first miss takes eight bytes. The key gets an [`OpenMiss`], with a list of its loads, when it is missed again or when
//! a rule follows it. Without a rule, every look-up counts as a load. A rule [opens](OpenMiss::open) the loads itself, because
//! it knows which reads get nil. Either way the store counts each write as the answer to one of them.

mod first_misses;
mod open_miss;
#[cfg(test)]
mod tests;

use crate::hash::KeyPlace;
use first_misses::FirstMisses;
pub(crate) use first_misses::fingerprint;
use larder_base::allocator;
use larder_base::hash::ProcessHasher;
pub(crate) use open_miss::MissRound;
pub use open_miss::{Answer, CollectionFill, MissReader, MissRule, NilKind, NilSource, OpenLoad, OpenMiss, OpenNils};
use std::cmp::Reverse;
use std::collections::HashMap;

/// Longer times are not loads: the client that missed the key went away, and another one wrote it later.
pub(crate) const LOAD_MS_MAX: u32 = 60_000;

/// How many keys stay when the record is pruned: of those without a rule, and of those with one.
const UNRULED_KEYS_KEPT: usize = 8;
const RULED_KEYS_KEPT: usize = 384;

/// Writes prune the record at most this often, so that they soon pass it quickly again.
const PRUNE_INTERVAL_MS: u64 = 1000;

#[derive(Default)]
#[repr(C)]
pub(crate) struct OpenMisses {
    /// The [`filter_bit`] of each of `keys`, so that other writes pass quickly.
    filter: u64,
    first: FirstMisses,
    /// Boxed, since most places of the table are empty, in each of the stripes.
    keys: HashMap<u64, Box<OpenMiss>, ProcessHasher>,
    /// The number of `keys` after the last pruning, and its time.
    kept: usize,
    pruned_ms: u64,
}

fn key_id(db: usize, place: KeyPlace) -> u64 {
    place.hash.wrapping_add(db as u64)
}

fn filter_bit(id: u64) -> u64 {
    1 << (id % 64)
}

impl OpenMisses {
    /// The bytes at its start that every write reads.
    pub const HOT_BYTES: usize = size_of::<u64>();

    #[inline(always)]
    pub fn may_have(&self, db: usize, place: KeyPlace) -> bool {
        self.filter != 0 && self.filter & filter_bit(key_id(db, place)) != 0
    }

    #[inline]
    pub fn prefetch(&self, db: usize, place: KeyPlace) {
        self.first.prefetch(db, place);
    }

    #[inline]
    pub fn get(&mut self, db: usize, place: KeyPlace) -> Option<&mut OpenMiss> {
        if self.may_have(db, place) { self.keys.get_mut(&key_id(db, place)).map(Box::as_mut) } else { None }
    }

    pub fn get_or_new(&mut self, db: usize, place: KeyPlace, now_ms: u64) -> &mut OpenMiss {
        let _pages = allocator::pinned();
        if self.keys.len() >= self.kept + UNRULED_KEYS_KEPT.max(self.kept / 3) {
            self.prune(now_ms);
        }
        let id = key_id(db, place);
        self.filter |= filter_bit(id);
        self.keys.entry(id).or_default()
    }

    /// Records a look-up that has found nothing. Returns whether the key was missed before, and has not been written since.
    #[inline]
    pub fn record_lookup(&mut self, db: usize, place: KeyPlace, load: OpenLoad) -> bool {
        let waited_ms = self.first.record(db, place, load.since_ms);
        if waited_ms.is_some() || self.may_have(db, place) {
            self.record_further_lookup(db, place, load, waited_ms);
        }
        waited_ms.is_some()
    }

    fn record_further_lookup(&mut self, db: usize, place: KeyPlace, load: OpenLoad, waited_ms: Option<u32>) {
        let now_ms = load.since_ms;
        if let Some(miss) = self.get(db, place).filter(|miss| !miss.is_over(now_ms)) {
            if !miss.has_rule() {
                miss.open(MissRule::NONE, load);
            }
        } else if let Some(waited_ms) = waited_ms {
            self.expand(db, place, waited_ms, now_ms).open(MissRule::NONE, load);
        }
    }

    /// Replaces the compact form of a miss from `waited_ms` ago, whose client is unknown.
    fn expand(&mut self, db: usize, place: KeyPlace, waited_ms: u32, now_ms: u64) -> &mut OpenMiss {
        let miss = self.get_or_new(db, place, now_ms);
        *miss = OpenMiss::default();
        miss.open(MissRule::NONE, OpenLoad::new(0, now_ms.saturating_sub(waited_ms.into())));
        miss
    }

    /// The record of a key that a client has missed and may be loading, in whichever form it was kept.
    pub fn get_loading(&mut self, db: usize, place: KeyPlace, now_ms: u64) -> Option<&mut OpenMiss> {
        if self.get(db, place).is_some_and(|miss| !miss.is_over(now_ms)) {
            return self.get(db, place);
        }
        let waited_ms = self.load_ms(db, place, now_ms)?;
        Some(self.expand(db, place, waited_ms, now_ms))
    }

    pub fn was_missed(&mut self, db: usize, place: KeyPlace) -> bool {
        self.first.contains(db, place) || self.get(db, place).is_some()
    }

    /// The time since the first look-up of a key that is written now, in milliseconds, if that was a load.
    pub fn load_ms(&self, db: usize, place: KeyPlace, now_ms: u64) -> Option<u32> {
        self.first.load_ms(db, place, now_ms)
    }

    /// Like [`OpenMisses::load_ms`], for the write that creates the key.
    #[inline]
    pub fn take_load_ms(&mut self, db: usize, place: KeyPlace, now_ms: u64) -> Option<u32> {
        self.first.take(db, place, now_ms)
    }

    pub fn prune_if_due(&mut self, now_ms: u64) {
        if now_ms.abs_diff(self.pruned_ms) >= PRUNE_INTERVAL_MS {
            self.prune(now_ms);
        }
    }

    /// Drops the keys whose loads are over. If too many remain, the rules with the most lose those with the fewest misses.
    #[cold]
    fn prune(&mut self, now_ms: u64) {
        self.keys.retain(|_, miss| !miss.is_over(now_ms));
        let mut ranked: Vec<_> =
            self.keys.iter().map(|(id, miss)| (miss.rule_id(), Reverse(miss.worth(now_ms)), *id)).collect();
        ranked.sort_unstable();
        // The best key of each rule comes first, then the second best of each, and so on.
        let mut ruled = Vec::new();
        for keys in ranked.chunk_by(|one, other| one.0 == other.0) {
            for (place, &(rule_id, _, id)) in keys.iter().enumerate() {
                if rule_id != MissRule::NONE.id {
                    ruled.push((place, id));
                } else if place >= UNRULED_KEYS_KEPT {
                    self.keys.remove(&id);
                }
            }
        }
        ruled.sort_unstable();
        for (_, id) in ruled.iter().skip(RULED_KEYS_KEPT) {
            self.keys.remove(id);
        }
        let _pages = allocator::pinned();
        self.keys.shrink_to(2 * self.keys.len() + UNRULED_KEYS_KEPT);
        self.filter = self.keys.keys().fold(0, |filter, id| filter | filter_bit(*id));
        self.kept = self.keys.len();
        self.pruned_ms = now_ms;
    }
}
