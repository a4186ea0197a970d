//! Fair random sampling of a collection's elements.
//!
//! The caller provides the random numbers as a function that returns 64 random bits. Tests pass a seeded generator.

/// A random number below `end`, which must not be 0. The bias is at most `end` / 2^64.
#[inline]
pub fn random_below(random: &mut impl FnMut() -> u64, end: usize) -> usize {
    ((u128::from(random()) * end as u128) >> 64) as usize
}

/// Calls `visit` with `count` of `len` items, in their order. Every selection is equally likely.
///
/// Selection sampling (Knuth, TAOCP volume 2, 3.4.2, algorithm S). Visits all items if there are fewer than `count`.
pub fn choose<T>(
    items: impl Iterator<Item = T>,
    len: usize,
    count: usize,
    random: &mut impl FnMut() -> u64,
    mut visit: impl FnMut(T),
) {
    let mut wanted = count.min(len);
    for (passed, item) in items.enumerate() {
        if wanted == 0 {
            return;
        }
        if random_below(random, len - passed) < wanted {
            wanted -= 1;
            visit(item);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::Random;

    #[test]
    fn every_selection_is_equally_likely() {
        let mut random = Random::new(3);
        let mut chosen = [0u32; 10];
        for _ in 0..10_000 {
            let mut count = 0;
            choose(0..10, 10, 3, &mut || random.next(), |item: usize| {
                chosen[item] += 1;
                count += 1;
            });
            assert_eq!(count, 3);
        }
        assert!(chosen.iter().all(|&times| (2800..3200).contains(&times)), "seed 3: {chosen:?}");
    }

    #[test]
    fn more_than_all_is_all() {
        let mut all = Vec::new();
        choose(0..4, 4, 9, &mut || 5, |item| all.push(item));
        assert_eq!(all, [0, 1, 2, 3]);
    }
}
