//! Redis's eviction policies: compare a few random records and evict the worst.

use super::arena::BlockRef;
use super::header::CLOCK_STEP_MS;
use super::policy::{Eviction, lfu};
use super::prefetch_hints::{address_of, prefetch_each};
use super::stripe::{AccessContext, CacheEntry, Stripe};
use super::table::{LINE_SAMPLES, prefetch};

/// The table lines of a stripe that are sampled at a time.
const LINES: usize = 2;

/// A volatile policy may draw this many keys for each sample, since keys without an expiry do not count.
const DRAWS_PER_SAMPLE: usize = 8;

/// The worst of about `samples` random records of each stripe that the policy may evict, with the index of its stripe.
///
/// Reaching a record takes three dependent cache misses: the table, its line and the record. So each step is prefetched for
/// all samples before the next one begins.
pub(super) fn worst_of<const N: usize>(
    stripes: [Option<&Stripe>; N],
    context: AccessContext,
    samples: usize,
) -> Option<(usize, BlockRef)> {
    let stripes = stripes.map(|stripe| stripe.filter(|stripe| !stripe.is_all_exempt()));
    let mut worst = None;
    // Records are drawn several at a time, so the last step exceeds this by about as much.
    let mut missing = [samples.saturating_sub(LINE_SAMPLES / 2).max(1); N];
    let mut draws_left = [samples * DRAWS_PER_SAMPLE; N];
    loop {
        let lines: [Option<_>; N] = std::array::from_fn(|index| {
            let stripe = stripes[index].filter(|_| missing[index] > 0 && draws_left[index] > 0)?;
            let line = || {
                let choice = lfu::random();
                let table = stripe.random_table(stripe.database_for(context.eviction, choice as u32)?, choice >> 32)?;
                prefetch_each([address_of(table)]);
                Some((table, lfu::random()))
            };
            let lines: [_; LINES] = [line()?, line()?];
            Some((stripe, lines))
        });
        if lines.iter().all(Option::is_none) {
            return worst.map(|(_, index, found)| (index, found));
        }
        lines.iter().flatten().flat_map(|(_, lines)| lines).for_each(|(table, random)| table.prefetch_line(*random));
        let mut records = [([0; LINES * LINE_SAMPLES], 0); N];
        for (index, (blocks, len)) in records.iter_mut().enumerate() {
            let Some((stripe, lines)) = lines[index] else { continue };
            for (table, random) in lines {
                table.sample_line(random, |found| {
                    if *len < samples {
                        prefetch(stripe.arena.at(found).as_ptr());
                        blocks[*len] = found;
                        *len += 1;
                    }
                });
            }
            draws_left[index] = draws_left[index].saturating_sub(1.max(*len));
        }
        for (index, (blocks, len)) in records.iter().enumerate() {
            let Some(stripe) = stripes[index] else { continue };
            for &found in &blocks[..*len] {
                let entry = stripe.entry(found);
                let is_spared =
                    stripe.is_protected(found, context.eviction) || stripe.is_pinned(found, context.pin_owner);
                if (entry.expiry().is_some() || !context.eviction.volatile_only()) && !is_spared {
                    missing[index] = missing[index].saturating_sub(1);
                    let rank = rank(entry, context);
                    if worst.is_none_or(|(most, ..)| rank > most) {
                        worst = Some((rank, index, found));
                    }
                }
            }
        }
    }
}

impl Stripe {
    /// Evicts the record that [`worst_of`] returned.
    pub(super) fn evict_sampled(&mut self, found: BlockRef) {
        self.prefetch_removal(found);
        self.evicted(found);
        self.remove_ref(found);
    }

    /// A random record. The databases with candidates take turns.
    pub(super) fn draw(&self, eviction: Eviction, turn: u32) -> Option<BlockRef> {
        self.sample(self.database_for(eviction, turn)?, lfu::random)
    }

    #[inline]
    fn database_for(&self, eviction: Eviction, turn: u32) -> Option<usize> {
        let candidates = || self.filled_databases().filter(|db| !eviction.volatile_only() || self.expiring(*db) > 0);
        match candidates().fold((0, None), |(count, _), db| (count + 1, Some(db))) {
            (0 | 1, only) => only,
            (count, _) => candidates().nth((turn % count) as usize),
        }
    }
}

impl CacheEntry<'_> {
    /// The rank of an entry among those of its tenant. The highest rank is evicted first.
    ///
    /// The Larder policies rank by value per byte, scaled by the load time, which falls with the idle time. `noeviction` ranks by idle time.
    pub(super) fn tenant_rank(self, context: AccessContext) -> u64 {
        match context.eviction {
            Eviction::Larder | Eviction::AllkeysLarder => {
                let uses = u64::from(self.uses().max(1));
                (self.idle_ms(context) + CLOCK_STEP_MS / 2) * u64::from(self.scaled_size()) / uses
            }
            Eviction::NoEviction => self.idle_ms(context),
            _ => rank(self, context),
        }
    }
}

/// The rank of an entry. The highest rank is evicted first.
fn rank(entry: CacheEntry<'_>, context: AccessContext) -> u64 {
    match context.eviction {
        Eviction::AllkeysLru | Eviction::VolatileLru | Eviction::AllkeysLrm | Eviction::VolatileLrm => {
            entry.idle_ms(context)
        }
        Eviction::AllkeysLfu | Eviction::VolatileLfu => 255 - u64::from(entry.frequency(context)),
        Eviction::VolatileTtl => u64::MAX - entry.expiry().unwrap_or(u64::MAX),
        _ => lfu::random(),
    }
}
