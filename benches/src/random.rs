//! Random numbers in a range, without a division that would slow the load generator.

pub use larder_testing::Random;

/// A number below `bound`, computed by multiplication. The bias is below `bound` / 2^64.
pub fn below(random: &mut Random, bound: u64) -> u64 {
    ((u128::from(random.next()) * u128::from(bound)) >> 64) as u64
}

/// A number from 0 (inclusive) to 1 (exclusive) with 53 random bits.
pub fn unit(random: &mut Random) -> f64 {
    (random.next() >> 11) as f64 / (1u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn below_is_uniform_within_its_bound() {
        let mut random = Random::new(7);
        let mut seen = [0u32; 10];
        for _ in 0..100_000 {
            seen[below(&mut random, 10) as usize] += 1;
        }
        assert!(seen.iter().all(|&count| (9_500..10_500).contains(&count)), "{seen:?}");
    }

    #[test]
    fn unit_stays_below_one() {
        let mut random = Random::new(1);
        assert!((0..100_000).map(|_| unit(&mut random)).all(|value| (0.0..1.0).contains(&value)));
    }
}
