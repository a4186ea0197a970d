//! Probabilistic early refresh: reloads a value before it expires.

/// The largest beta. Higher ones would reload values all the time.
pub const BETA_MAX: f64 = 10.0;

/// Whether to reload a value that is still fresh for `left_ms`.
///
/// The probability increases as the expiry approaches, relative to the load time `cost_ms`. `random` must be greater
/// than 0 and less than 1. (XFetch: Vattani, Chierichetti and Lowenstein, "Optimal Probabilistic Cache Stampede
/// Prevention", VLDB 2015.)
pub fn should_refresh_early(left_ms: u64, cost_ms: u64, beta: f64, random: f64) -> bool {
    cost_ms as f64 * beta * -random.ln() >= left_ms as f64
}

/// Whether an early refresh is impossible for any beta and any random number. This check avoids looking up the rule.
#[inline]
pub fn is_too_early_to_refresh(left_ms: u64, cost_ms: u64) -> bool {
    // The smallest random number is 2^-53, and its logarithm is -36.7.
    left_ms > cost_ms.saturating_mul(37 * BETA_MAX as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refreshes_become_likelier_towards_the_expiry() {
        let share =
            |left_ms| (1..1000).filter(|n| should_refresh_early(left_ms, 100, 1.0, f64::from(*n) / 1000.0)).count();
        // The share is exp(-left / cost).
        assert!((360..376).contains(&share(100)), "{}", share(100));
        assert!((130..140).contains(&share(200)), "{}", share(200));
        assert!(share(2_000) == 0 && share(0) == 999);
        let least = 1.0 / (1u64 << 53) as f64;
        assert!(is_too_early_to_refresh(37_001, 100) && !should_refresh_early(37_001, 100, BETA_MAX, least));
        assert!(!is_too_early_to_refresh(36_000, 100) && should_refresh_early(36_000, 100, BETA_MAX, least));
        assert!(!should_refresh_early(1, 0, 1.0, 0.001), "the load time is unknown");
    }
}
