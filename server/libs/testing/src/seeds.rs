//! The seeds of random tests.
//!
//! | Variable | Effect |
//! |---|---|
//! | `LARDER_TEST_SEED` | the base from which all seeds are derived. The default is fixed, so a change is judged by what it changes |
//! | `LARDER_TEST_SEEDS` | how many seeds each test plays, instead of its own number |
//! | `LARDER_TEST_REPLAY` | the only seed to play, as a failure prints it |

use crate::Random;

const DEFAULT_BASE: u64 = 7;

/// Keeps seeds short enough to read.
const SEED_END: u64 = 1_000_000_000_000;

/// A number from an environment variable.
///
/// # Panics
///
/// If the value is not an integer.
pub fn setting(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is '{text}'; it has to be a whole number")))
}

/// The seed of a test that plays a single history. It is printed.
pub fn seed() -> u64 {
    let seed = choose(&[], 1, setting)[0];
    eprintln!("to replay this run: LARDER_TEST_REPLAY={seed}");
    seed
}

/// `count` seeds for a `for` loop. A panic in the loop prints the current one.
///
/// Nest the loop in one over scenarios. With `zip`, a replay would reach only the first scenario.
pub fn seeds(count: u64) -> Seeds {
    seeds_after(&[], count)
}

/// Like [`seeds`], but starts with seeds that once failed, whatever the base is.
pub fn seeds_after(regressions: &[u64], count: u64) -> Seeds {
    Seeds { remaining: choose(regressions, count, setting).into_iter(), current: None }
}

fn choose(regressions: &[u64], count: u64, setting: impl Fn(&str) -> Option<u64>) -> Vec<u64> {
    if let Some(seed) = setting("LARDER_TEST_REPLAY") {
        return vec![seed];
    }
    let count = setting("LARDER_TEST_SEEDS").unwrap_or(count);
    assert!(count > 0, "a test needs at least one seed");
    let mut random = Random::new(setting("LARDER_TEST_SEED").unwrap_or(DEFAULT_BASE));
    regressions.iter().copied().chain((0..count).map(|_| random.below_u64(SEED_END))).collect()
}

/// The iterator that [`seeds`] returns.
pub struct Seeds {
    remaining: std::vec::IntoIter<u64>,
    current: Option<u64>,
}

impl Iterator for Seeds {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        self.current = self.remaining.next();
        self.current
    }
}

impl Drop for Seeds {
    fn drop(&mut self) {
        if let Some(seed) = self.current.filter(|_| std::thread::panicking()) {
            eprintln!("to replay this failure: LARDER_TEST_REPLAY={seed}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn chosen_with(variable: &str, value: u64) -> Vec<u64> {
        choose(&[1397], 500, |name| (name == variable).then_some(value))
    }

    #[test]
    fn a_base_gives_all_seeds_and_shares_only_the_regressions_with_the_next() {
        let [first, next] = [7, 8].map(|base| BTreeSet::from_iter(chosen_with("LARDER_TEST_SEED", base)));
        assert_eq!(first.len(), 501);
        assert_eq!(Vec::from_iter(first.intersection(&next)), [&1397]);
    }

    #[test]
    fn a_larger_count_continues_the_same_seeds() {
        let more = chosen_with("LARDER_TEST_SEEDS", 600);
        assert_eq!(more.len(), 601);
        assert!(more.starts_with(&choose(&[1397], 500, |_| None)));
    }

    #[test]
    fn a_replay_has_only_its_seed() {
        assert_eq!(chosen_with("LARDER_TEST_REPLAY", 42), [42]);
    }
}
