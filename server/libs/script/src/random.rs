//! `math.random`: the same numbers as POSIX's `lrand48`, on every machine.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

const MASK: u64 = (1 << 48) - 1;

/// The state of `lrand48` before it is seeded.
const INITIAL_STATE: u64 = 0x1234_ABCD_330E;

/// The number of interpreters so far. Each one starts with a different state, so that workers do not produce the same
/// numbers.
static INSTANCES: AtomicU64 = AtomicU64::new(0);

pub struct Rand48(u64);

impl Rand48 {
    pub fn new() -> Rand48 {
        Rand48(INITIAL_STATE ^ INSTANCES.fetch_add(1, Relaxed).wrapping_mul(0x9E37_79B9_7F4A) & MASK)
    }

    pub fn seed(&mut self, seed: i32) {
        self.0 = u64::from(seed as u32) << 16 | 0x330E;
    }

    /// A number from 0 to below 1, made of 31 bits like in Redis.
    pub fn draw(&mut self) -> f64 {
        self.0 = self.0.wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB) & MASK;
        const MAX: u64 = i32::MAX as u64;
        ((self.0 >> 17) % MAX) as f64 / MAX as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_match_lrand48() {
        let mut random = Rand48(INITIAL_STATE);
        assert!((random.draw() - 0.39646477363839).abs() < 1e-12);
        random.seed(7);
        assert_eq!((random.draw() * 1000.0).floor() + 1.0, 267.0);
    }
}
