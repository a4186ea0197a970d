//! Counts hits for each rule without slowing hits down.
//!
//! Finding the rule of each hit would be too expensive. So each worker counts the first [`EXACT_HITS_MAX`] hits of a
//! time window exactly. Of the others it samples one in [`SAMPLE_INTERVAL`] at random. Counts are exact up to 15,000
//! hits a second and worker. The loader's lookup costs several times as much, so that count is sampled sooner.

use super::Rules;
use crate::feature::Features;
use larder_store::Key;
use std::cell::Cell;

/// Hits that are counted exactly in each window.
const EXACT_HITS_MAX: u32 = 1_000;

/// How many of them are also counted exactly for the loader.
const EXACT_READS_MAX: u32 = 32;

/// The length of a window in milliseconds, as a power of two.
const WINDOW_SHIFT: u32 = 6;

/// How many hits a sampled one stands for.
const SAMPLE_INTERVAL: u32 = 64;

/// How many hits one stands for at the loader, once those of rules are sampled.
const READ_SAMPLE_INTERVAL: u32 = 1_024;

#[derive(Clone, Copy, Default)]
struct SamplingWindow {
    number: u64,
    counted: u32,
}

impl SamplingWindow {
    /// Returns the weight of the next hit, and how many hits to skip after it.
    fn sample(&mut self, now_ms: u64, random: impl FnOnce() -> u64) -> (u32, u32) {
        if self.number != now_ms >> WINDOW_SHIFT {
            *self = SamplingWindow { number: now_ms >> WINDOW_SHIFT, counted: 0 };
        }
        if self.counted < EXACT_HITS_MAX {
            self.counted += 1;
            return (1, 0);
        }
        // The mean is one less than the interval.
        (SAMPLE_INTERVAL, (random() % u64::from(2 * SAMPLE_INTERVAL - 1)) as u32)
    }

    /// Returns the weight for the loader of the hit that has just got `weight`, or 0 to skip it.
    fn sample_read(&self, weight: u32, random: impl FnOnce() -> u64) -> u32 {
        let interval = match weight {
            1 if self.counted <= EXACT_READS_MAX => return 1,
            1 => SAMPLE_INTERVAL,
            _ => READ_SAMPLE_INTERVAL / SAMPLE_INTERVAL,
        };
        if random().is_multiple_of(interval.into()) { weight * interval } else { 0 }
    }
}

thread_local! {
    static WINDOW: Cell<SamplingWindow> = const { Cell::new(SamplingWindow { number: 0, counted: 0 }) };
    /// Hits to skip before the next one is counted.
    static SKIP: Cell<u32> = const { Cell::new(0) };
}

/// Counts a hit for the rule of a key, and for the loader.
#[inline(always)]
pub fn count_hit(rules: &Rules, features: &Features, db: usize, key: Key<'_>, now_ms: u64) {
    match SKIP.get() {
        0 => count_sampled(rules, features, db, key, now_ms),
        skip => SKIP.set(skip - 1),
    }
}

/// Counts this thread's next hit, whatever it was to skip. Called periodically, so that a few hits after a burst are
/// counted exactly.
pub fn reset_sampling() {
    SKIP.set(0);
}

#[inline(never)]
fn count_sampled(rules: &Rules, features: &Features, db: usize, key: Key<'_>, now_ms: u64) {
    let mut window = WINDOW.get();
    let (weight, skip) = window.sample(now_ms, larder_store::random);
    WINDOW.set(window);
    SKIP.set(skip);
    rules.with_rule(key.bytes, |rule| rule.counts.hits.add(weight.into()));
    match window.sample_read(weight, larder_store::random) {
        0 => {}
        weight => features.loader.iter().for_each(|loader| loader.count_hits(db, key.bytes, weight.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_hits_are_counted_exactly_and_many_are_sampled() {
        let mut seed = 7u64;
        let mut random = || {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            seed >> 33
        };
        let mut count = |hits: u32| {
            let (mut window, mut seen, mut counted) = (SamplingWindow::default(), 0, 0);
            while seen < hits {
                let (weight, skip) = window.sample(1_000, &mut random);
                (seen, counted) = (seen + 1 + skip, counted + weight);
            }
            counted
        };
        assert_eq!(count(EXACT_HITS_MAX), EXACT_HITS_MAX);
        let counted = count(1_000_000);
        assert!((980_000..1_020_000).contains(&counted), "{counted}");

        let mut window = SamplingWindow::default();
        let mut read = |now_ms| {
            let (weight, _) = window.sample(now_ms, &mut random);
            window.sample_read(weight, &mut random)
        };
        assert_eq!((0..EXACT_READS_MAX).map(|_| read(0)).sum::<u32>(), EXACT_READS_MAX);
        let reads: u32 = (0..1_000_000).map(|hit| read(hit / 10)).sum();
        assert!((970_000..1_030_000).contains(&reads), "{reads}");
        // Each of these stands for a full interval.
        let reads: u32 = (0..1_000_000).map(|_| read(1 << 30)).sum();
        assert!((62_000_000..66_000_000).contains(&reads), "{reads}");
    }
}
