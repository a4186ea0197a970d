//! Seeds for the random tests of streams.

/// Returns `count` seeds and prints each one before its use. A failed test prints the failing one last.
///
/// `STREAM_SEED` in the environment selects a single seed.
pub(super) fn seeds(count: u64) -> impl Iterator<Item = u64> {
    let wanted = std::env::var("STREAM_SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds = match wanted {
        Some(seed) => seed..seed + 1,
        None => 1..count + 1,
    };
    seeds.inspect(|seed| println!("STREAM_SEED={seed}"))
}
