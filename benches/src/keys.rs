//! Selects the key of each request: uniformly, by a Zipf distribution, or sequentially.

use crate::random::{self, Random};

/// The distribution of requests over the key space.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum KeyDistribution {
    /// All keys are equally likely.
    Uniform,
    /// The probability of the key with rank r is proportional to 1 / r^theta.
    Zipf {
        /// The skew, which must be above 0. YCSB uses 0.99, and larger values are more skewed.
        theta: f64,
    },
    /// All keys in order, repeatedly.
    Sequential,
}

/// An endless sequence of key numbers.
pub struct Keys {
    count: u64,
    source: KeySource,
}

enum KeySource {
    Uniform(Random),
    Sampled { sample: Vec<u32>, at: usize },
    Sequential { next: u64 },
}

/// Zipf keys are generated in advance. Each needs two logarithms, which would slow down the load generator.
/// Four million samples represent the tail well, and reading one takes about a nanosecond.
const SAMPLE: usize = 1 << 22;

/// The largest key space for [`KeyDistribution::Zipf`], because samples are stored as 32-bit numbers.
pub const ZIPF_KEYS_MAX: u64 = 1 << 32;

impl Keys {
    /// Creates numbers below `count`, which must be at least 1, and at most [`ZIPF_KEYS_MAX`] for Zipf. The
    /// same `seed` gives the same sequence.
    pub fn new(count: u64, distribution: KeyDistribution, seed: u64) -> Self {
        let mut random = Random::new(seed);
        let source = match distribution {
            KeyDistribution::Uniform => KeySource::Uniform(random),
            KeyDistribution::Zipf { theta } => KeySource::Sampled { sample: draw(count, theta, &mut random), at: 0 },
            KeyDistribution::Sequential => KeySource::Sequential { next: 0 },
        };
        Self { count, source }
    }

    /// The number of the next key.
    pub fn next(&mut self) -> u64 {
        match &mut self.source {
            KeySource::Uniform(random) => random::below(random, self.count),
            KeySource::Sampled { sample, at } => {
                let key = sample[*at];
                *at = (*at + 1) % SAMPLE;
                u64::from(key)
            }
            KeySource::Sequential { next } => {
                let key = *next;
                *next = if key + 1 == self.count { 0 } else { key + 1 };
                key
            }
        }
    }
}

fn draw(count: u64, theta: f64, random: &mut Random) -> Vec<u32> {
    let zipf = Zipf::new(count, theta);
    (0..SAMPLE).map(|_| (zipf.rank(random) - 1) as u32).collect()
}

/// The Zipf distribution by rejection-inversion (Hörmann and Derflinger, "Rejection-inversion to generate
/// variates from monotone discrete distributions", 1996). It is exact for any skew above 0, takes constant
/// time, and needs no table.
///
/// The density 1 / x^theta is inverted over \[0.5, n + 0.5\]. The sample is rounded to a rank, and accepted if
/// it is below the bar of that rank. Less than one sample in ten is rejected.
struct Zipf {
    count: f64,
    theta: f64,
    area_of_first: f64,
    area_of_all: f64,
    always_accept: f64,
}

impl Zipf {
    fn new(count: u64, theta: f64) -> Self {
        let count = count as f64;
        let mut zipf = Self { count, theta, area_of_first: 0.0, area_of_all: 0.0, always_accept: 0.0 };
        zipf.area_of_first = zipf.area(1.5) - 1.0;
        zipf.area_of_all = zipf.area(count + 0.5);
        zipf.always_accept = 2.0 - zipf.area_inverse(zipf.area(2.5) - zipf.density(2.0));
        zipf
    }

    /// A rank from 1 to the count.
    fn rank(&self, random: &mut Random) -> u64 {
        loop {
            let area = self.area_of_all + random::unit(random) * (self.area_of_first - self.area_of_all);
            let x = self.area_inverse(area);
            let rank = x.round().clamp(1.0, self.count);
            if rank - x <= self.always_accept || area >= self.area(rank + 0.5) - self.density(rank) {
                return rank as u64;
            }
        }
    }

    fn density(&self, x: f64) -> f64 {
        (-self.theta * x.ln()).exp()
    }

    /// The integral of the density from 1 to `x`, (x^(1 - theta) - 1) / (1 - theta). This form also works for
    /// theta = 1.
    fn area(&self, x: f64) -> f64 {
        let log = x.ln();
        expm1_over((1.0 - self.theta) * log) * log
    }

    fn area_inverse(&self, area: f64) -> f64 {
        // Rounding may take the logarithm's argument slightly below its limit of -1.
        let t = (area * (1.0 - self.theta)).max(-1.0);
        (ln1p_over(t) * area).exp()
    }
}

/// (e^x - 1) / x, and its limit near 0.
fn expm1_over(x: f64) -> f64 {
    if x.abs() > 1e-8 { x.exp_m1() / x } else { 1.0 + x / 2.0 }
}

/// ln(1 + x) / x, and its limit near 0.
fn ln1p_over(x: f64) -> f64 {
    if x.abs() > 1e-8 { x.ln_1p() / x } else { 1.0 - x / 2.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frequencies(count: u64, theta: f64, draws: u32) -> Vec<f64> {
        let zipf = Zipf::new(count, theta);
        let mut random = Random::new(42);
        let mut seen = vec![0.0; count as usize];
        for _ in 0..draws {
            seen[zipf.rank(&mut random) as usize - 1] += 1.0 / f64::from(draws);
        }
        seen
    }

    #[test]
    fn zipf_frequencies_match_the_distribution() {
        for theta in [0.5, 0.99, 1.0, 1.3] {
            let seen = frequencies(1000, theta, 1_000_000);
            let whole: f64 = (1..=1000).map(|rank| f64::from(rank).powf(-theta)).sum();
            for rank in [1usize, 2, 3, 10, 100] {
                let expected = (rank as f64).powf(-theta) / whole;
                let error = (seen[rank - 1] / expected - 1.0).abs();
                // Five standard deviations of a binomial count.
                assert!(error < 5.0 / (expected * 1e6).sqrt(), "theta {theta}, rank {rank}: {error}");
            }
            let tail: f64 = seen[500..].iter().sum();
            let expected: f64 = (501..=1000).map(|rank| f64::from(rank).powf(-theta)).sum::<f64>() / whole;
            assert!((tail / expected - 1.0).abs() < 0.02, "theta {theta}, second half: {tail} for {expected}");
        }
    }

    #[test]
    fn zipf_over_one_key_always_returns_it() {
        let mut keys = Keys::new(1, KeyDistribution::Zipf { theta: 0.99 }, 3);
        assert!((0..100).all(|_| keys.next() == 0));
    }

    #[test]
    fn zipf_keys_come_from_the_key_space() {
        let mut keys = Keys::new(50, KeyDistribution::Zipf { theta: 0.99 }, 3);
        assert!((0..10_000).map(|_| keys.next()).all(|key| key < 50));
    }

    #[test]
    fn sequential_keys_wrap_around() {
        let mut keys = Keys::new(3, KeyDistribution::Sequential, 0);
        assert_eq!((0..7).map(|_| keys.next()).collect::<Vec<_>>(), [0, 1, 2, 0, 1, 2, 0]);
    }

    #[test]
    fn the_same_seed_gives_the_same_keys() {
        let draw = |seed| {
            let mut keys = Keys::new(1 << 30, KeyDistribution::Uniform, seed);
            (0..10).map(|_| keys.next()).collect::<Vec<_>>()
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
    }
}
