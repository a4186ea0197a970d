//! The leases of the keys in each stripe. They are kept with the watchers, so that every change of a key reaches its lease
//! under the stripe's lock.
//!
//! A stripe with leases is always in the set `ended`, until [`KeyWatchers::remove_ended_leases`] finds none left.

use super::{KeyWatchers, PhysicalKey, StripeWatchers, WaitQueues, mark_ready};
use larder_rules::{LeaseRequest, LoadLease};
use larder_store::{ChangeKind, Store};
use std::sync::atomic::Ordering::Relaxed;

/// The number of leases in a stripe from which on some are dropped, at about 200 bytes each plus the key.
const LEASES_MAX: usize = 512;

/// How many are dropped at once, so that a flood of misses rarely has to look at all.
const DROPPED_LEASES: usize = 128;

impl StripeWatchers {
    /// Drops leases that nobody waits for, from the rules that have the most.
    #[cold]
    fn make_room_for_leases(&mut self, now_ms: u64) {
        let idle = self.leases.iter().filter(|(name, _)| !self.waiting.contains_key(name));
        let mut idle: Vec<_> = idle.filter_map(|(name, lease)| Some((lease.eviction_rank(now_ms)?, name))).collect();
        idle.sort_unstable_by_key(|(rank, _)| std::cmp::Reverse(*rank));
        // The best lease of each rule comes first, then the second best of each, and so on.
        let by_rule = idle.chunk_by(|((one, _), _), ((other, _), _)| one == other);
        let mut places: Vec<_> = by_rule.flat_map(|leases| leases.iter().map(|(_, name)| *name).enumerate()).collect();
        places.sort_by_key(|(place, _)| *place);
        let dropped: Vec<_> =
            places.into_iter().skip(LEASES_MAX - DROPPED_LEASES).map(|(_, name)| name.clone()).collect();
        dropped.iter().for_each(|name| _ = self.leases.remove(name));
        self.leases_kept = self.leases.len();
    }
}

impl KeyWatchers {
    /// Runs a closure on the lease of a key, which is created if there is none. The caller holds the stripe and makes it report
    /// changes.
    pub fn with_lease_or_new<R>(
        &self,
        stripe: usize,
        db: usize,
        key: &[u8],
        now_ms: u64,
        run: impl FnOnce(&mut LoadLease) -> R,
    ) -> R {
        let mut part = self.parts[stripe].lock();
        if part.leases.len() >= LEASES_MAX.max(part.leases_kept + DROPPED_LEASES) {
            part.make_room_for_leases(now_ms);
        }
        self.note_lease(stripe);
        run(part.leases.entry((db, key.into())).or_default())
    }

    /// Runs a closure on the lease of a key, if it has one. The caller holds the stripe.
    pub fn with_lease<R>(
        &self,
        stripe: usize,
        db: usize,
        key: &[u8],
        run: impl FnOnce(&mut LoadLease) -> R,
    ) -> Option<R> {
        let mut part = self.parts[stripe].lock();
        if part.leases.is_empty() {
            None
        } else {
            part.leases.get_mut(&(db, key.into()) as &PhysicalKey).map(|lease| run(lease))
        }
    }

    /// Gives the lease of a key to the node, in place of any other holder. The caller holds the stripe and makes it report
    /// changes.
    pub fn take_lease(&self, stripe: usize, db: usize, key: &[u8], token: u64, now_ms: u64, lease_ms: u64) {
        self.parts[stripe].lock().leases.entry((db, key.into())).or_default().grant_to_node(token, now_ms, lease_ms);
        self.note_lease(stripe);
    }

    fn note_lease(&self, stripe: usize) {
        larder_base::store_if_changed!(self.has_leases, true);
        self.ended.note(stripe);
    }

    /// Ends the node's lease of a key if it has this token.
    pub fn remove_lease(&self, stripe: usize, db: usize, key: &[u8], token: u64, now_ms: u64) {
        let mut part = self.parts[stripe].lock();
        let name: PhysicalKey = (db, key.into());
        let is_full = part.leases.len() > 2 * LEASES_MAX;
        let Some(lease) = part.leases.get_mut(&name).filter(|lease| lease.is_held_with(token)) else { return };
        lease.release_of_node(token);
        if is_full || lease.is_obsolete(now_ms) {
            part.leases.remove(&name);
        }
    }

    /// The token of a key's lease, if it is held. The caller holds the stripe.
    pub fn lease_token(&self, stripe: usize, db: usize, key: &[u8]) -> Option<u64> {
        self.with_lease(stripe, db, key, |lease| lease.token())?
    }

    /// Whether this is the token of the key's lease. The caller holds the stripe.
    pub fn is_lease(&self, stripe: usize, db: usize, key: &[u8], token: u64) -> bool {
        self.lease_token(stripe, db, key) == Some(token)
    }

    /// Releases the lease of a closed connection, if it holds it. The next client that asks gets the lease, and waiting
    /// clients come first. Returns the lease's token.
    pub fn release_lease(&self, stripe: usize, db: usize, key: &[u8], client: u64) -> Option<u64> {
        let mut part = self.parts[stripe].lock();
        let name: PhysicalKey = (db, key.into());
        let lease = part.leases.get_mut(&name)?;
        let token = lease.token();
        let was_holder = lease.connection_closed(client);
        if was_holder && part.waiting.contains_key(&name) {
            mark_ready(stripe, db, key);
        }
        token.filter(|_| was_holder)
    }

    /// Ends the lease with this token after a failed load, as if it had timed out. Returns whether the key had this
    /// lease. The caller holds the stripe.
    pub fn fail_lease(
        &self,
        stripe: usize,
        db: usize,
        key: &[u8],
        token: u64,
        now_ms: u64,
        request: &LeaseRequest,
    ) -> bool {
        let mut part = self.parts[stripe].lock();
        let name: PhysicalKey = (db, key.into());
        let has_ended = part.leases.get_mut(&name).is_some_and(|lease| lease.fail(token, now_ms, request));
        if has_ended && part.waiting.contains_key(&name) {
            mark_ready(stripe, db, key);
        }
        has_ended
    }

    /// Revokes the lease of a key, as deleting the key would. Returns its token if a client held it. The caller holds the
    /// stripe.
    pub fn revoke_lease(&self, stripe: usize, db: usize, key: &[u8]) -> Option<u64> {
        self.changed(stripe, db, key, ChangeKind::RemovedMissing).1
    }

    /// Revokes the leases of all keys for which `concerns` returns true. Their data has been replaced, so the values
    /// that clients are loading may be wrong. Waiting clients ask again. Returns the keys and tokens of those that were held.
    pub fn revoke_leases(&self, concerns: impl Fn(usize, &[u8]) -> bool) -> Vec<(Box<[u8]>, u64)> {
        let mut held = Vec::new();
        for (stripe, part) in self.used_parts().iter().enumerate() {
            let mut part = part.lock();
            for ((_, key), lease) in part.leases.iter_mut().filter(|((db, key), _)| concerns(*db, key)) {
                held.extend(lease.token().map(|token| (key.clone(), token)));
                lease.end(Some(self.swept_ms.load(Relaxed)));
            }
            let waits =
                |((db, key), queue): &(&PhysicalKey, &WaitQueues)| concerns(*db, key) && !queue.values.is_empty();
            part.waiting.iter().filter(waits).for_each(|((db, key), _)| mark_ready(stripe, *db, key));
        }
        held
    }

    /// Removes ended leases, and stops unused change reports. The caller holds no stripe.
    pub fn remove_ended_leases(&self, store: &Store, now_ms: u64) {
        self.swept_ms.store(now_ms, Relaxed);
        for stripe in self.ended.take() {
            let (is_empty, has_leases) = {
                let mut part = self.parts[stripe].lock();
                part.leases.retain(|_, lease| !lease.is_obsolete(now_ms));
                (part.is_empty(), !part.leases.is_empty())
            };
            self.stop_unused_reports(store, stripe, is_empty);
            if has_leases {
                self.ended.note(stripe);
            }
        }
    }
}
