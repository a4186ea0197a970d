//! Tenants: key prefixes with their own usage counts. Some have a quota, or decide on the retention of their keys.
//!
//! Each stripe counts the usage of each tenant (`stripe/tenant_usage`). For tenants with a quota, the total of the node
//! is known too. If it exceeds the quota, keys of the tenant itself are evicted: the least valuable of samples from a
//! few stripes. This works with every eviction policy.
//!
//! A transaction or script keeps its keys, so it may take a tenant beyond its quota. Meanwhile the growth of its stripes is
//! an **overdraft**, which does not count towards the node's limit. So no other tenant loses keys to it.

use super::hash::STRIPES;
use super::lock::LockedStripes;
use super::pages::SEGMENT_BYTES;
use super::pinned_keys::PinOwner;
use super::policy::lfu::random;
use super::retention::Retention;
use super::store::Store;
use super::stripe::{AccessContext, Stripe};
use larder_base::prefix_match::PrefixMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

/// Keys of a tenant that are compared in one stripe for an eviction.
const SAMPLES: u32 = 6;

/// Further stripes that are sampled, since a small tenant has few keys in each.
const OTHERS: usize = 3;

/// The most evictions in one call, which bounds the caller's delay. The rest follows later.
const EVICTIONS_MAX: usize = 1024;

/// The overdraft that a stripe keeps until it shrinks. Memory is returned in whole segments, so some holes always remain, and
/// making up for them would evict the keys of others.
const LASTING_OVERDRAFT_MAX: i64 = 2 * SEGMENT_BYTES as i64;

/// The number of tenants in a page of [`Tenants`].
const PAGE_TENANTS: usize = 128;

/// The quota of a tenant on this node; 0 for no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantLimits {
    pub keys_max: u64,
    /// Bytes as reported by `MEMORY USAGE`.
    pub bytes_max: u64,
    /// That of all its keys. With `None`, it depends on the key. No policy evicts the keys of a tenant that says `Kept`.
    pub retention: Option<Retention>,
}

impl TenantLimits {
    fn is_any(self) -> bool {
        self.keys_max > 0 || self.bytes_max > 0
    }
}

/// Keys that a tenant has lost since the node started. These counters survive changes of its quota.
#[derive(Debug, Default)]
pub struct TenantCounters {
    /// To make room.
    pub evicted: AtomicU64,
    /// By a tag or a prefix.
    pub invalidated: AtomicU64,
}

/// The present usage of a tenant, and the keys that it has lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantUsage {
    pub keys: u64,
    pub bytes: u64,
    pub evicted: u64,
    pub invalidated: u64,
}

/// The usage of each tenant, by prefix.
pub type TenantUsages = BTreeMap<Box<[u8]>, TenantUsage>;

pub(super) struct Tenant {
    prefix: Box<[u8]>,
    pub counters: Arc<TenantCounters>,
    /// `None` if the tenant has no quota.
    pub quota: Option<TenantQuota>,
    pub retention: Option<Retention>,
}

/// The quota of a tenant, and its usage on the whole node. Negative entries do not count, as they have a limit of their
/// own.
pub(crate) struct TenantQuota {
    keys_max: AtomicU64,
    bytes_max: AtomicU64,
    keys: AtomicI64,
    bytes: AtomicI64,
    /// A bit for each stripe with keys of the tenant.
    filled: [AtomicU64; STRIPES / 64],
}

impl TenantQuota {
    fn new(limits: TenantLimits) -> TenantQuota {
        let quota = TenantQuota {
            keys_max: AtomicU64::new(0),
            bytes_max: AtomicU64::new(0),
            keys: AtomicI64::new(0),
            bytes: AtomicI64::new(0),
            filled: Default::default(),
        };
        quota.set(limits);
        quota
    }

    fn set(&self, limits: TenantLimits) {
        self.keys_max.store(limits.keys_max, Relaxed);
        self.bytes_max.store(limits.bytes_max, Relaxed);
    }

    /// Adds to the usage; negative numbers subtract.
    pub fn add(&self, keys: i64, bytes: i64) {
        self.keys.fetch_add(keys, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    /// The most bytes that the tenant may use; 0 for no limit.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max.load(Relaxed)
    }

    /// Whether the tenant exceeds its quota.
    pub fn is_over(&self) -> bool {
        let is_beyond = |held: &AtomicI64, max: &AtomicU64| {
            let max = max.load(Relaxed);
            max > 0 && held.load(Relaxed) > max as i64
        };
        is_beyond(&self.keys, &self.keys_max) || is_beyond(&self.bytes, &self.bytes_max)
    }

    /// Whether less than a part of the quota is free, such as a sixteenth.
    pub fn is_nearly_full(&self, part: u64) -> bool {
        [(&self.keys, &self.keys_max), (&self.bytes, &self.bytes_max)].into_iter().any(|(held, max)| {
            let max = max.load(Relaxed);
            max > 0 && held.load(Relaxed) >= (max - max / part) as i64
        })
    }

    /// Records whether a stripe has keys of the tenant.
    pub fn note(&self, stripe: usize, holds: bool) {
        let bit = 1 << (stripe % 64);
        match holds {
            true => self.filled[stripe / 64].fetch_or(bit, Relaxed),
            false => self.filled[stripe / 64].fetch_and(!bit, Relaxed),
        };
    }

    /// The first stripe with keys of the tenant from `from` on, wrapping around at the end.
    fn next_filled(&self, from: usize) -> Option<usize> {
        (0..=STRIPES / 64).find_map(|step| {
            let word = (from / 64 + step) % (STRIPES / 64);
            let bits = self.filled[word].load(Relaxed);
            let bits = if step == 0 { bits >> (from % 64) << (from % 64) } else { bits };
            (bits != 0).then(|| word * 64 + bits.trailing_zeros() as usize)
        })
    }
}

/// All tenants of a node. After a change, stripes may hold the previous version for a moment.
///
/// Versions share the tenants that they have in common, so a change copies little. A stripe subtracts its share from the
/// quotas before it counts for the next version. The numbers of tenants are only valid within one version.
#[derive(Clone, Default)]
pub(super) struct Tenants {
    numbers: PrefixMap<u32>,
    /// The tenants by number. All pages but the last are full.
    pages: Vec<Arc<Vec<Arc<Tenant>>>>,
    /// Whether any tenant has been exempt from eviction.
    has_exempt: bool,
}

impl Tenants {
    /// The tenant that a key belongs to.
    #[inline]
    pub fn find(&self, key: &[u8]) -> Option<u32> {
        self.numbers.longest_match(key).copied()
    }

    /// Whether a key is exempt from eviction.
    #[inline]
    pub fn exempts(&self, key: &[u8]) -> bool {
        self.has_exempt && self.retention(key) == Some(Retention::Kept)
    }

    /// The retention that the tenant of a key demands.
    pub fn retention(&self, key: &[u8]) -> Option<Retention> {
        self.get(self.find(key)?).retention
    }

    #[inline]
    pub fn get(&self, number: u32) -> &Tenant {
        &self.pages[number as usize / PAGE_TENANTS][number as usize % PAGE_TENANTS]
    }

    /// All tenants, in the order of their numbers.
    fn all(&self) -> impl Iterator<Item = &Arc<Tenant>> {
        self.pages.iter().flat_map(|page| page.iter())
    }

    /// Adds a tenant, or changes its quota. Returns whether keys have to be counted again.
    fn set(&mut self, prefix: &[u8], limits: TenantLimits) -> bool {
        let number = self.numbers.get(prefix).copied();
        let old = number.map(|number| self.get(number));
        if let Some(old) = old.filter(|old| old.quota.is_some() == limits.is_any() && old.retention == limits.retention)
        {
            if let Some(quota) = &old.quota {
                quota.set(limits);
            }
            return false;
        }
        let tenant = Tenant {
            prefix: prefix.into(),
            counters: old.map(|old| old.counters.clone()).unwrap_or_default(),
            quota: limits.is_any().then(|| TenantQuota::new(limits)),
            retention: limits.retention,
        };
        self.has_exempt |= limits.retention == Some(Retention::Kept);
        self.put(number.unwrap_or(self.numbers.len() as u32), Arc::new(tenant));
        true
    }

    /// Removes a tenant, whose number goes to the last one. Returns whether it existed.
    fn remove(&mut self, prefix: &[u8]) -> bool {
        let Some(number) = self.numbers.remove(prefix) else { return false };
        let last = self.pages.last_mut().and_then(|page| Arc::make_mut(page).pop());
        self.pages.truncate(self.numbers.len().div_ceil(PAGE_TENANTS));
        if let Some(last) = last.filter(|last| *last.prefix != *prefix) {
            self.put(number, last);
        }
        true
    }

    /// Stores a tenant under a number that is in use, or under the next one.
    fn put(&mut self, number: u32, tenant: Arc<Tenant>) {
        self.numbers.insert(&tenant.prefix, number);
        self.pages.resize_with(self.numbers.len().div_ceil(PAGE_TENANTS), Arc::default);
        let page = Arc::make_mut(&mut self.pages[number as usize / PAGE_TENANTS]);
        match page.get_mut(number as usize % PAGE_TENANTS) {
            Some(old) => *old = tenant,
            None => page.push(tenant),
        }
    }
}

impl Store {
    /// Replaces all tenants and their quotas, as [`Store::change_tenants`] does for some.
    pub fn set_tenants(&self, wanted: &[(Box<[u8]>, TenantLimits)]) {
        let before = self.tenants.lock().clone().unwrap_or_default();
        let kept: BTreeSet<&[u8]> = wanted.iter().map(|(prefix, _)| &**prefix).collect();
        let removed = before.all().filter(|tenant| !kept.contains(&*tenant.prefix));
        let mut changes: Vec<_> = removed.map(|tenant| (tenant.prefix.clone(), None)).collect();
        changes.extend(wanted.iter().map(|(prefix, limits)| (prefix.clone(), Some(*limits))));
        self.change_tenants(&changes);
    }

    /// Adds tenants or changes their quotas; `None` removes one. A key belongs to the longest matching prefix.
    ///
    /// If there are many keys already, they are counted in the background.
    pub fn change_tenants(&self, changes: &[(Box<[u8]>, Option<TenantLimits>)]) {
        let mut tenants = self.tenants.lock();
        self.memory_limit.note_quotas(changes.iter().filter_map(|(_, limits)| Some(limits.as_ref()?.bytes_max)));
        let mut next: Tenants = tenants.as_deref().cloned().unwrap_or_default();
        let mut needs_recount = false;
        for (prefix, limits) in changes {
            needs_recount |= match limits {
                Some(limits) => next.set(prefix, *limits),
                None => next.remove(prefix),
            };
        }
        if needs_recount {
            *tenants = (!next.numbers.is_empty()).then(|| Arc::new(next));
            for number in self.stripes() {
                self.with_stripe(number, |stripe| {
                    stripe.set_tenants(number, tenants.clone());
                    self.set_reserve(stripe, stripe.reserved_bytes() as i64);
                });
            }
            return;
        }
        // Let one stripe notice each tenant that exceeds its new quota.
        for number in changes.iter().filter_map(|(prefix, _)| next.numbers.get(prefix).copied()) {
            if next.get(number).quota.as_ref().is_some_and(TenantQuota::is_over) {
                self.with_stripe(number as usize % STRIPES, |stripe| stripe.mark_over_quota(number));
            }
        }
    }

    /// The usage of each tenant.
    pub fn tenant_usage(&self) -> TenantUsages {
        let Some(tenants) = self.tenants.lock().clone() else { return TenantUsages::new() };
        let gone = |tenant: &Arc<Tenant>| {
            let TenantCounters { evicted, invalidated } = &*tenant.counters;
            TenantUsage {
                evicted: evicted.load(Relaxed),
                invalidated: invalidated.load(Relaxed),
                ..TenantUsage::default()
            }
        };
        let mut all: Vec<TenantUsage> = tenants.all().map(gone).collect();
        self.each_stripe(|stripe| {
            for (number, keys, bytes) in stripe.tenant_shares(&tenants) {
                let holding = &mut all[number as usize];
                (holding.keys, holding.bytes) = (holding.keys + keys as u64, holding.bytes + bytes as u64);
            }
        });
        tenants.all().map(|tenant| tenant.prefix.clone()).zip(all).collect()
    }

    /// Evicts keys of tenants that a stripe found to exceed their quota. Returns whether more is left to do.
    pub(super) fn enforce_quotas_of(&self, number: usize, context: AccessContext) -> bool {
        let mut held = LockedStripes::one(self.cells(), number);
        let has_more =
            held.stripe_mut(number).tenant_shares.is_over() && self.enforce_quotas(&mut held, number, context);
        self.update_accounting(held.stripe_mut(number));
        has_more
    }

    /// Like [`Store::enforce_quotas_of`], for a locked stripe.
    #[cold]
    pub(super) fn enforce_quotas(&self, held: &mut LockedStripes<'_>, own: usize, context: AccessContext) -> bool {
        let has_pins = context.pin_owner != PinOwner::NONE;
        // A transaction leaves all its stripes after each command.
        if has_pins && held.stripe(own).tenant_shares.is_deferred {
            return true;
        }
        if has_pins {
            // The write that has exceeded the quota belongs to the overdraft.
            held.stripe_mut(own).tenant_shares.is_overdrawing = true;
            self.update_accounting(held.stripe_mut(own));
        }
        let Some((tenants, over)) = held.stripe_mut(own).take_over_quota() else { return false };
        let mut left = if context.is_authoritative() { EVICTIONS_MAX } else { 0 };
        for number in over {
            let Some(quota) = &tenants.get(number).quota else { continue };
            while quota.is_over() && left > 0 && self.evict_of(held, own, &tenants, number, context) {
                left -= 1;
            }
            if (left == 0 || has_pins && quota.is_over()) && context.is_authoritative() {
                held.stripe_mut(own).mark_over_quota(number);
            }
        }
        let stripe = held.stripe_mut(own);
        stripe.tenant_shares.is_deferred = has_pins;
        if !stripe.tenant_shares.is_over() && stripe.tenant_shares.is_overdrawing {
            self.end_overdraft(stripe);
        }
        stripe.tenant_shares.is_over()
    }

    /// Returns the memory that the evicted keys of a tenant have left in a stripe.
    fn end_overdraft(&self, stripe: &mut Stripe) {
        self.update_accounting(stripe);
        while stripe.tenant_shares.overdraft_bytes > 0 && stripe.release_segment() {
            self.update_accounting(stripe);
        }
        let shares = &mut stripe.tenant_shares;
        shares.is_overdrawing = false;
        shares.overdraft_bytes = shares.overdraft_bytes.min(LASTING_OVERDRAFT_MAX);
        self.set_reserve(stripe, stripe.reserved_bytes() as i64);
    }

    /// Evicts one key of a tenant: the least valuable of samples from the locked stripe and a few others.
    fn evict_of(
        &self,
        held: &mut LockedStripes<'_>,
        own: usize,
        tenants: &Arc<Tenants>,
        tenant: u32,
        context: AccessContext,
    ) -> bool {
        let Some(quota) = &tenants.get(tenant).quota else { return false };
        let evict = |stripe: &mut Stripe, number: usize, found| {
            stripe.evict_for_tenant(found);
            self.update_accounting(stripe);
            self.notify_listener(stripe, number, 0);
            true
        };
        let best = held.stripe_mut(own).worst_of_tenant(tenants, tenant, SAMPLES, context);
        for _ in 0..OTHERS {
            let Some(other) = quota.next_filled(random() as usize % STRIPES) else { break };
            if !held.holds(other)
                && let Some(mut held) = LockedStripes::try_one(self.cells(), other)
                && let Some((rank, found)) = held.stripe_mut(other).worst_of_tenant(tenants, tenant, SAMPLES, context)
                && best.is_none_or(|(most, _)| rank > most)
            {
                return evict(held.stripe_mut(other), other, found);
            }
        }
        best.is_some_and(|(_, found)| evict(held.stripe_mut(own), own, found))
    }
}

#[cfg(test)]
mod tests;
