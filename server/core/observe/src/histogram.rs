//! Latency histograms. The buckets are narrow enough to report percentiles with an error of at most 7 %.
//!
//! There are eight buckets per power of two of nanoseconds. A histogram has one writer and any number of readers.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Buckets per power of two.
const STEPS: usize = 1 << STEP_BITS;
const STEP_BITS: u32 = 3;

/// The number of powers of two. The last one starts at 34 seconds, and its last bucket includes everything longer.
const POWERS: usize = 36;

const BUCKETS: usize = POWERS * STEPS;

/// The calls of one command on one worker.
pub struct Histogram(Box<[AtomicU64]>);

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram((0..BUCKETS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Histogram {
    /// Records calls that took `nanos` each. Only one thread may call this, since the update is not atomic.
    #[inline]
    pub fn add(&self, nanos: u64, calls: u64) {
        let count = &self.0[bucket_of(nanos)];
        count.store(count.load(Relaxed).wrapping_add(calls), Relaxed);
    }

    /// Resets all buckets.
    pub fn clear(&self) {
        self.0.iter().for_each(|count| count.store(0, Relaxed));
    }
}

/// The bucket of a duration. Below [`STEPS`] nanoseconds, each value has its own bucket.
#[inline]
fn bucket_of(nanos: u64) -> usize {
    if nanos < STEPS as u64 {
        return nanos as usize;
    }
    let power = nanos.ilog2() - STEP_BITS;
    let step = (nanos >> power) as usize;
    (power as usize * STEPS + step).min(BUCKETS - 1)
}

/// The longest duration of a bucket, in nanoseconds.
fn end_of(bucket: usize) -> u64 {
    if bucket < 2 * STEPS {
        return bucket as u64;
    }
    let power = bucket / STEPS - 1;
    let step = bucket % STEPS + STEPS;
    ((step as u64 + 1) << power) - 1
}

/// The calls of one command on all workers.
#[derive(Clone, Debug, Default)]
pub struct Distribution {
    /// Empty until a histogram is added, as most commands are never called.
    counts: Vec<u64>,
    calls: u64,
}

impl Distribution {
    pub fn add(&mut self, histogram: &Histogram) {
        self.counts.resize(BUCKETS, 0);
        for (sum, count) in self.counts.iter_mut().zip(&histogram.0) {
            let count = count.load(Relaxed);
            *sum += count;
            self.calls += count;
        }
    }

    pub fn calls(&self) -> u64 {
        self.calls
    }

    /// The calls since an earlier state of the same histograms.
    pub fn since(&self, earlier: &Distribution) -> Distribution {
        let pairs = self.counts.iter().zip(earlier.counts.iter().chain(std::iter::repeat(&0)));
        let counts: Vec<u64> = pairs.map(|(now, then)| now.saturating_sub(*then)).collect();
        Distribution { calls: counts.iter().sum(), counts }
    }

    /// A percentile in microseconds.
    pub fn percentile_micros(&self, percent: f64) -> f64 {
        let wanted = ((percent / 100.0 * self.calls as f64).ceil() as u64).max(1);
        let mut seen = 0;
        let reached = |count: &u64| {
            seen += count;
            seen >= wanted
        };
        let bucket = self.counts.iter().position(reached).unwrap_or(0);
        end_of(bucket) as f64 / 1000.0
    }

    /// Cumulative counts: pairs of a duration in microseconds and the number of calls that took no longer. The
    /// durations are powers of two. Those at which the count does not grow are omitted.
    pub fn cumulative(&self) -> Vec<(u64, u64)> {
        let mut powers = Vec::new();
        let (mut seen, mut bucket) = (0, 0);
        for exponent in 0.. {
            let before = seen;
            let limit_ns = 1024u64 << exponent;
            while bucket < self.counts.len() && end_of(bucket) < limit_ns {
                seen += self.counts[bucket];
                bucket += 1;
            }
            if seen > before {
                // Redis reports the end of its own histogram's bucket, which is up to 1/128 wide: 33 instead of 32.
                powers.push(((limit_ns + limit_ns / 128) / 1000, seen));
            }
            if seen >= self.calls {
                return powers;
            }
        }
        powers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_narrow_and_contiguous() {
        let mut last = 0;
        for nanos in 1..100_000u64 {
            let bucket = bucket_of(nanos);
            assert!(bucket == last || bucket == last + 1, "{nanos}");
            assert!(nanos <= end_of(bucket), "{nanos}");
            assert!(bucket == 0 || end_of(bucket - 1) < nanos, "{nanos}");
            assert!(end_of(bucket) as f64 <= nanos as f64 * 1.125, "{nanos}");
            last = bucket;
        }
        assert_eq!(bucket_of(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn percentiles_include_all_workers() {
        let (one, other) = (Histogram::default(), Histogram::default());
        one.add(1_000, 90);
        other.add(1_000_000, 10);
        let mut both = Distribution::default();
        both.add(&one);
        both.add(&other);
        assert_eq!(both.calls(), 100);
        assert!((0.9..1.15).contains(&both.percentile_micros(50.0)));
        assert!((900.0..1130.0).contains(&both.percentile_micros(99.0)));
        assert_eq!(both.cumulative(), [(1, 90), (1056, 100)]);
        one.add(1_000_000, 100);
        let mut later = Distribution::default();
        later.add(&one);
        later.add(&other);
        let since = later.since(&both);
        assert_eq!(since.calls(), 100);
        assert!(since.percentile_micros(1.0) > 900.0, "only the calls since then count");
        one.clear();
        let mut rest = Distribution::default();
        rest.add(&one);
        assert_eq!((rest.calls(), rest.cumulative().len()), (0, 0));
    }

    #[test]
    fn an_empty_distribution_has_no_buckets() {
        let empty = Distribution::default();
        assert_eq!(empty.counts.capacity(), 0);
        assert!(empty.cumulative().is_empty());
        let histogram = Histogram::default();
        histogram.add(1000, 3);
        let mut filled = Distribution::default();
        filled.add(&histogram);
        assert_eq!(filled.since(&empty).cumulative(), [(1, 3)]);
        assert_eq!(empty.since(&filled).calls(), 0);
    }
}
