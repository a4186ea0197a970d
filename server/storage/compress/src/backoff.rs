//! Skips the values of prefixes whose values do not shrink, with rare retries.

use larder_base::hash;

/// Prefixes share this many counters. A prefix whose values shrink keeps resetting its counter.
const SLOTS: usize = 1024;

/// After this many failures in a row, each further one doubles the number of skipped values.
const FAILURES_FREE: u8 = 8;

/// At least one of 2^n values is tried.
const DOUBLINGS_MAX: u8 = 8;

#[derive(Clone, Copy, Default)]
struct Slot {
    failures: u8,
    skips_left: u16,
}

/// Remembers for which prefixes compression has failed lately. Its checks take nanoseconds.
pub struct Backoff(Box<[Slot]>);

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff(vec![Slot::default(); SLOTS].into())
    }
}

impl Backoff {
    fn slot(&mut self, db: usize, prefix: &[u8]) -> &mut Slot {
        &mut self.0[(hash::of(prefix) as usize).wrapping_add(db) % SLOTS]
    }

    /// Whether the next value of a prefix should be left alone.
    pub fn skips(&mut self, db: usize, prefix: &[u8]) -> bool {
        let slot = self.slot(db, prefix);
        let skips = slot.skips_left > 0;
        slot.skips_left -= u16::from(skips);
        skips
    }

    /// Records whether a value of a prefix has shrunk.
    pub fn record(&mut self, db: usize, prefix: &[u8], has_shrunk: bool) {
        let slot = self.slot(db, prefix);
        slot.failures = if has_shrunk { 0 } else { (slot.failures + 1).min(FAILURES_FREE + DOUBLINGS_MAX) };
        slot.skips_left = (1 << slot.failures.saturating_sub(FAILURES_FREE)) - 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offers 10,000 values, and returns how many were tried.
    fn tried(backoff: &mut Backoff, db: usize, has_shrunk: bool) -> usize {
        let mut count = 0;
        for _ in 0..10_000 {
            if !backoff.skips(db, b"blob:") {
                backoff.record(db, b"blob:", has_shrunk);
                count += 1;
            }
        }
        count
    }

    #[test]
    fn a_prefix_that_fails_is_rarely_tried_until_it_succeeds() {
        let mut backoff = Backoff::default();
        assert!((40..70).contains(&tried(&mut backoff, 0, false)));
        assert_eq!(tried(&mut backoff, 1, true), 10_000);
        assert!(tried(&mut backoff, 0, true) > 9_700);
    }
}
