//! The usage of each tenant in a stripe, and the set of its keys if the tenant has a quota.
//!
//! The counts are updated whenever a record is added, deleted or resized. After a change of the tenants, existing
//! records are counted again in steps, leaf by leaf in the order of their hashes. So the position of a record tells
//! whether it was counted. Without tenants, all this only tests one pointer.

use super::super::retention::Retention;
use super::super::tenants::{TenantQuota, Tenants};
use super::super::walk::{Stride, WalkCursor};
use super::*;
use larder_base::hash::ProcessHasher;
use larder_types::dict::Dict;
use larder_types::element::{Element, EncodedElement, IntWidths};
use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;

/// Records that are counted under one lock. The leaf of a table is always counted as a whole.
const COUNTED_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct TenantShares {
    tenants: Option<Arc<Tenants>>,
    /// The number of the stripe.
    number: usize,
    by_tenant: HashMap<u32, TenantShare, ProcessHasher>,
    /// Records before this position were counted; `None` if all were.
    next: Option<WalkCursor>,
    /// Tenants that exceed their quota, as noticed in this stripe.
    over: Vec<u32>,
    /// Whether those tenants are waiting for the end of a transaction or script that has pinned their keys.
    pub is_deferred: bool,
    /// Whether such a run has written here since those tenants were last within their quotas.
    pub is_overdrawing: bool,
    /// The bytes by which the stripe has grown meanwhile, and has not shrunk again.
    pub overdraft_bytes: i64,
    /// The size of all member sets.
    member_bytes: usize,
    /// The keys that are exempt from eviction.
    exempt_keys: usize,
}

/// The usage of one tenant in the stripe.
#[derive(Default)]
struct TenantShare {
    keys: usize,
    bytes: usize,
    /// The keys of the tenant by [`member_id`], if it has a quota.
    members: Option<Box<Dict<false>>>,
}

/// Hash bits that tables do not use. In a member id, they hold the slot and database.
const SPARE_SHIFT: u32 = 16;
const SPARE_MASK: u64 = 0xFFFF << SPARE_SHIFT;

const _: () = assert!(SLOTS_PER_STRIPE * DATABASES_MAX <= 1 << 16, "a member id has room for slot and database");

/// Identifies a key in the stripe: its hash, with slot and database in place of sixteen bits.
fn member_id(db: usize, place: KeyPlace) -> u64 {
    place.hash & !SPARE_MASK | ((place.local() * DATABASES_MAX + db) as u64) << SPARE_SHIFT
}

impl TenantShares {
    /// Whether there are any tenants.
    #[inline]
    pub(crate) fn is_any(&self) -> bool {
        self.tenants.is_some()
    }

    /// Whether records remain to be counted after a change of the tenants.
    pub(crate) fn is_counting(&self) -> bool {
        self.next.is_some()
    }

    /// Whether this stripe noticed a tenant that exceeds its quota.
    #[inline]
    pub(crate) fn is_over(&self) -> bool {
        !self.over.is_empty()
    }

    /// Follows a change of the stripe's size in the overdraft.
    #[inline]
    pub(crate) fn note_growth(&mut self, bytes: i64) {
        if self.is_overdrawing || bytes < 0 {
            self.overdraft_bytes = (self.overdraft_bytes + bytes).max(0);
        }
    }

    /// The retention that the tenant of a key demands.
    pub(crate) fn retention_of(&self, key: &[u8]) -> Option<Retention> {
        self.tenants.as_ref()?.retention(key)
    }

    /// The quota of a key's tenant.
    pub(crate) fn quota_of(&self, key: &[u8]) -> Option<&TenantQuota> {
        let tenants = self.tenants.as_ref()?;
        tenants.get(tenants.find(key)?).quota.as_ref()
    }

    /// The size of this index.
    pub(crate) fn bytes_used(&self) -> usize {
        self.by_tenant.capacity() * 8 / 7 * (size_of::<(u32, TenantShare)>() + 1) + self.member_bytes
    }

    /// Clears all counts, and subtracts them from the node's totals.
    fn clear(&mut self) {
        for (number, share) in self.by_tenant.drain() {
            if let Some(quota) = self.tenants.as_ref().and_then(|tenants| tenants.get(number).quota.as_ref()) {
                quota.add(-(share.keys as i64), -(share.bytes as i64));
                quota.note(self.number, false);
            }
        }
        *self = TenantShares { tenants: self.tenants.take(), number: self.number, ..TenantShares::default() };
    }

    fn add(&mut self, tenant: u32, id: u64, keys: i64, bytes: i64) {
        let Some(tenants) = &self.tenants else { return };
        let share = self.by_tenant.entry(tenant).or_default();
        share.keys = share.keys.wrapping_add_signed(keys as isize);
        share.bytes = share.bytes.wrapping_add_signed(bytes as isize);
        if tenants.get(tenant).retention == Some(Retention::Kept) {
            self.exempt_keys = self.exempt_keys.wrapping_add_signed(keys as isize);
        }
        if let Some(quota) = &tenants.get(tenant).quota {
            let before = share.members.as_ref().map_or(0, |members| members.bytes());
            let members = share.members.get_or_insert_with(|| Box::new(Dict::new()));
            match keys {
                1 => drop(members.add(Element::Int(id as i64))),
                -1 => {
                    let found = members.find(EncodedElement::new(Element::Int(id as i64), IntWidths::All));
                    found.into_iter().for_each(|at| members.remove(at));
                }
                _ => {}
            }
            self.member_bytes = self.member_bytes + members.bytes() - before;
            if (keys, share.keys) == (1, 1) || (keys, share.keys) == (-1, 0) {
                quota.note(self.number, keys > 0);
            }
            quota.add(keys, bytes);
            if bytes > 0 && quota.is_over() {
                self.is_deferred = false;
                if !self.over.contains(&tenant) {
                    self.over.push(tenant);
                }
            }
        }
        if share.keys == 0 {
            self.member_bytes -= share.members.as_ref().map_or(0, |members| members.bytes());
            self.by_tenant.remove(&tenant);
        }
    }
}

impl Stripe {
    /// Sets the tenants, and starts to count the records that exist.
    pub(crate) fn set_tenants(&mut self, number: usize, tenants: Option<Arc<Tenants>>) {
        self.tenant_shares.clear();
        let next = (tenants.is_some() || self.queues.has_parked()).then(WalkCursor::default);
        self.tenant_shares = TenantShares { tenants, number, next, ..TenantShares::default() };
        self.count_next();
    }

    /// Whether the tenant of a record is exempt from eviction.
    #[inline]
    pub(super) fn is_exempt(&self, found: BlockRef) -> bool {
        self.tenant_shares.tenants.as_ref().is_some_and(|tenants| tenants.exempts(record::key(self.arena.at(found))))
    }

    /// Whether the stripe has keys, and all are exempt from eviction.
    pub(crate) fn is_all_exempt(&self) -> bool {
        self.tenant_shares.exempt_keys > 0 && self.tenant_shares.exempt_keys == self.all_keys()
    }

    /// Clears all counts after the records were deleted.
    pub(super) fn clear_tenant_usage(&mut self) {
        self.tenant_shares.clear();
    }

    /// The bytes of a record that count towards its tenant's usage; 0 without tenants.
    #[inline]
    pub(super) fn tenant_bytes(&self, found: BlockRef) -> usize {
        if self.tenant_shares.is_any() { self.entry(found).memory() } else { 0 }
    }

    /// Counts a new record.
    #[inline]
    pub(super) fn count_added(&mut self, place: KeyPlace, found: BlockRef) {
        if self.tenant_shares.is_any() {
            self.count(place, found, 1, self.tenant_bytes(found) as i64);
        }
    }

    /// Stops counting a record that is about to be deleted.
    #[inline]
    pub(super) fn count_removed(&mut self, place: KeyPlace, found: BlockRef) {
        if self.tenant_shares.is_any() {
            self.count(place, found, -1, -(self.tenant_bytes(found) as i64));
        }
    }

    /// Updates the usage after a record changed its size. `before` is its old size.
    #[inline]
    pub(super) fn update_tenant_bytes(&mut self, place: KeyPlace, found: BlockRef, before: usize) {
        let now = self.tenant_bytes(found);
        if now != before && !record::cache_meta(self.arena.at(found)).is_uncounted() {
            self.count(place, found, 0, now as i64 - before as i64);
        }
    }

    #[inline(never)]
    fn count(&mut self, place: KeyPlace, found: BlockRef, keys: i64, bytes: i64) {
        if let Some(tenant) = self.tenant_of(place, found) {
            let db = record::db(self.arena.at(found));
            self.tenant_shares.add(tenant, member_id(db, place), keys, bytes);
        }
    }

    /// The tenant of a record, if records at its position were counted already.
    fn tenant_of(&self, place: KeyPlace, found: BlockRef) -> Option<u32> {
        let at = self.arena.at(found);
        let is_counted = self.tenant_shares.next.is_none_or(|next| next.has_passed(record::db(at), place));
        self.tenant_shares.tenants.as_ref().filter(|_| is_counted)?.find(record::key(at))
    }

    /// Counts more of the records that existed before the tenants changed. Returns whether some are left.
    pub(crate) fn count_next(&mut self) -> bool {
        let mut seen = 0;
        while let Some(from) = self.tenant_shares.next
            && seen < COUNTED_MAX
        {
            let mut next = from;
            let mut leaf = Vec::new();
            self.walk_step(&mut next, Stride::Leaf, |found| leaf.push(found));
            self.tenant_shares.next = (!next.is_over()).then_some(next);
            seen += leaf.len();
            for found in leaf {
                let db = self.entry(found).db();
                let place = self.key_place_of(found);
                // Leaves may merge during the recount. Then a leaf also has keys that were counted before.
                let is_new = !from.has_passed(db, place);
                if is_new && !record::cache_meta(self.arena.at(found)).is_uncounted() {
                    self.count_added(place, found);
                }
                self.requeue(db, place, found);
            }
        }
        self.tenant_shares.next.is_some()
    }

    /// Counts an evicted or invalidated key for its tenant.
    pub(super) fn count_for_tenant(&self, found: BlockRef, was_invalidated: bool) {
        if let Some(tenants) = &self.tenant_shares.tenants
            && let Some(tenant) = tenants.find(record::key(self.arena.at(found)))
        {
            let counters = &tenants.get(tenant).counters;
            let count = if was_invalidated { &counters.invalidated } else { &counters.evicted };
            count.fetch_add(1, Relaxed);
        }
    }

    /// The keys and bytes of each tenant, if the stripe counts for this version of the tenants.
    pub(crate) fn tenant_shares(&self, tenants: &Arc<Tenants>) -> impl Iterator<Item = (u32, usize, usize)> {
        let is_theirs = self.tenant_shares.tenants.as_ref().is_some_and(|own| Arc::ptr_eq(own, tenants));
        let all = self.tenant_shares.by_tenant.iter().map(|(number, share)| (*number, share.keys, share.bytes));
        all.filter(move |_| is_theirs)
    }

    /// The tenant of a record and the bytes that must have been counted for it, if any.
    #[cfg(any(test, debug_assertions))]
    pub(super) fn counted_for(&self, found: BlockRef) -> Option<(u32, usize)> {
        let is_uncounted = record::cache_meta(self.arena.at(found)).is_uncounted();
        let tenant = self.tenant_of(self.key_place_of(found), found).filter(|_| !is_uncounted)?;
        Some((tenant, self.tenant_bytes(found)))
    }

    /// The keys and bytes of each tenant.
    #[cfg(any(test, debug_assertions))]
    pub(super) fn all_tenant_shares(&self) -> impl Iterator<Item = (u32, usize, usize)> {
        self.tenant_shares.by_tenant.iter().map(|(tenant, share)| (*tenant, share.keys, share.bytes))
    }

    /// Records that a tenant exceeds its quota.
    pub(crate) fn mark_over_quota(&mut self, tenant: u32) {
        if !self.tenant_shares.over.contains(&tenant) {
            self.tenant_shares.over.push(tenant);
        }
    }

    /// Whether the tenant of a key has a quota. Records it if that is exceeded, so that a write counts as an overdraft.
    pub(crate) fn check_quota(&mut self, key: &[u8]) -> bool {
        let Some(tenants) = &self.tenant_shares.tenants else { return false };
        let Some(tenant) = tenants.find(key) else { return false };
        let Some(quota) = &tenants.get(tenant).quota else { return false };
        if quota.is_over() {
            self.tenant_shares.is_overdrawing = true;
            self.mark_over_quota(tenant);
        }
        true
    }

    /// Takes the list of tenants that exceed their quota.
    pub(crate) fn take_over_quota(&mut self) -> Option<(Arc<Tenants>, Vec<u32>)> {
        let over = std::mem::take(&mut self.tenant_shares.over);
        self.tenant_shares.tenants.clone().filter(|_| !over.is_empty()).map(|tenants| (tenants, over))
    }

    /// The least valuable of some random records of a tenant, with its rank. The highest rank is evicted first.
    pub(crate) fn worst_of_tenant(
        &self,
        tenants: &Arc<Tenants>,
        tenant: u32,
        samples: u32,
        context: AccessContext,
    ) -> Option<(u64, BlockRef)> {
        let is_theirs = self.tenant_shares.tenants.as_ref().is_some_and(|own| Arc::ptr_eq(own, tenants));
        let members = self.tenant_shares.by_tenant.get(&tenant).filter(|_| is_theirs)?.members.as_ref()?;
        let draw = |_| {
            let Element::Int(id) = members.key(members.random(&mut lfu::random)?) else { return None };
            let found = self.member(id as u64)?;
            let entry = self.entry(found);
            let is_spared = self.is_protected(found, context.eviction) || self.is_pinned(found, context.pin_owner);
            (!is_spared).then(|| (entry.tenant_rank(context), found))
        };
        // With two members, both samples may hit the same key. With more, that is rare.
        (0..samples.min(2 * members.len() as u32)).filter_map(draw).max_by_key(|(rank, _)| *rank)
    }

    /// The record of a member by its id.
    fn member(&self, id: u64) -> Option<BlockRef> {
        let spare = (id & SPARE_MASK) >> SPARE_SHIFT;
        let table = self.dbs.get(spare as usize % DATABASES_MAX)?.table(spare as usize / DATABASES_MAX);
        let is_it = |found: BlockRef| (self.key_place_of(found).hash ^ id) & !SPARE_MASK == 0;
        table.find(id, is_it).map(|(_, found)| found)
    }

    /// Evicts a record to keep its tenant within the quota.
    pub(crate) fn evict_for_tenant(&mut self, found: BlockRef) {
        self.evicted(found);
        if self.family == PolicyFamily::Larder {
            let (hash, bytes) = (self.key_place_of(found).hash, self.footprint(found));
            self.add_to_ghost(hash, record::header(self.arena.at(found)).policy().uses(), bytes);
        }
        self.remove_ref(found);
    }
}
