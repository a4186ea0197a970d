//! Refreshing values before they expire.

use crate::io::random_fraction;

/// Whether the caller should refresh a value that expires in `ttl_ms` and takes `cost_us` to load.
///
/// The probability grows as the expiry approaches, and with the cost of a load. So one of many callers refreshes in
/// time, without coordination. See Vattani, Chierichetti and Lowenstein, "Optimal Probabilistic Cache Stampede
/// Prevention", 2015. `weight` is their beta: 1 by default, greater for earlier refreshes, 0 for none.
#[inline]
pub(super) fn is_due(ttl_ms: u64, cost_us: u64, weight: f64) -> bool {
    /// The negative logarithm of the smallest random number. Beyond this distance no refresh is possible.
    const NEG_LN_MAX: f64 = 23.0;
    let (left, reach) = (ttl_ms as f64, cost_us as f64 * 1e-3 * weight);
    left < reach * NEG_LN_MAX && left < reach * -random_fraction().ln()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refresh_becomes_more_likely_towards_the_expiry() {
        const TRIES: u32 = 20_000;
        let share = |left, weight| {
            let due = |_: &u32| is_due(left, 100_000, weight);
            f64::from((0..TRIES).filter(due).count() as u32) / f64::from(TRIES)
        };
        // exp(-left / cost)
        for (left, expected) in [(0, 1.0), (100, 0.368), (300, 0.05)] {
            assert!((share(left, 1.0) - expected).abs() < 0.02, "{left} ms before the end: {}", share(left, 1.0));
        }
        assert_eq!([share(5000, 1.0), share(0, 0.0)], [0.0; 2]);
    }
}
