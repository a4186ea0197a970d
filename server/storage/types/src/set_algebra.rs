//! Union, intersection and difference of sets. Each element is visited once, in no particular order.

use super::dict::Dict;
use super::element::Element;
use super::set::Set;

/// Up to this many sets, looking an element up in the earlier sets is cheaper than recording what was visited.
const UNION_PROBED_MAX: usize = 3;

/// Visits every element that is in at least one of the sets.
pub fn union(sets: &[&Set], mut visit: impl FnMut(Element<'_>)) {
    if sets.len() > UNION_PROBED_MAX {
        let mut visited = Dict::<false>::new();
        for element in sets.iter().flat_map(|set| set.iter()) {
            if visited.add(element) {
                visit(element);
            }
        }
        return;
    }
    for (number, set) in sets.iter().enumerate() {
        set.iter()
            .filter(|&element| !sets[..number].iter().any(|earlier| earlier.contains_element(element)))
            .for_each(&mut visit);
    }
}

/// Visits the elements that all sets contain, at most `limit`. Without sets there are none.
///
/// Iterates over the smallest set and looks its elements up in the others, smallest first.
pub fn intersection(sets: &[&Set], limit: usize, visit: impl FnMut(Element<'_>)) {
    let mut sorted = sets.to_vec();
    sorted.sort_by_key(|set| set.len());
    let Some((smallest, others)) = sorted.split_first() else { return };
    smallest
        .iter()
        .filter(|&element| others.iter().all(|set| set.contains_element(element)))
        .take(limit)
        .for_each(visit);
}

/// Visits the elements of the first set that no other set contains.
///
/// There are two ways. Looking up each element in the other sets costs their number times the size of the first set.
/// Removing their elements from a copy of the first set costs the sum of all sizes. A lookup stops at the first set
/// that has the element, so its cost is halved, as in Redis.
pub fn difference(first: &Set, others: &[&Set], visit: impl FnMut(Element<'_>)) {
    let lookup_cost = first.len() * (others.len() + 1) / 2;
    let removal_cost = first.len() + others.iter().map(|set| set.len()).sum::<usize>();
    if lookup_cost <= removal_cost {
        // The largest set is the most likely to have an element.
        let mut sorted = others.to_vec();
        sorted.sort_by_key(|set| std::cmp::Reverse(set.len()));
        first.iter().filter(|&element| !sorted.iter().any(|set| set.contains_element(element))).for_each(visit);
    } else {
        let mut left = first.clone();
        others.iter().flat_map(|set| set.iter()).for_each(|element| _ = left.remove_element(element));
        left.iter().for_each(visit);
    }
}

#[cfg(test)]
mod tests {
    use super::super::set::SetLimits;
    use super::*;
    use larder_testing::{Random, random_text};
    use std::collections::BTreeSet;

    const LIMITS: SetLimits = SetLimits { ints_max: 512, entries_max: 128, value_max: 64 };

    /// The visited elements, sorted, so that duplicates show.
    fn visited(walk: impl FnOnce(&mut dyn FnMut(Element<'_>))) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        walk(&mut |element| all.push(element.to_vec()));
        all.sort();
        all
    }

    #[test]
    fn random_sets_agree_with_trees() {
        for seed in 100..160 {
            let mut random = Random::new(seed);
            let mut sets = vec![Set::new(); 1 + random.below(6)];
            let mut models = vec![BTreeSet::new(); sets.len()];
            for (set, model) in sets.iter_mut().zip(&mut models) {
                for _ in 0..[3, 30, 500][random.below(3)] {
                    let member = random_text(&mut random);
                    set.add(&member, &LIMITS);
                    model.insert(member);
                }
            }
            let sets: Vec<&Set> = sets.iter().collect();
            let any: BTreeSet<_> = models.iter().flatten().cloned().collect();
            let all = any.iter().filter(|text| models.iter().all(|model| model.contains(*text))).cloned();
            let rest = models[0].iter().filter(|text| !models[1..].iter().any(|model| model.contains(*text))).cloned();
            assert!(visited(|visit| union(&sets, visit)).into_iter().eq(any.iter().cloned()), "seed {seed}");
            assert!(visited(|visit| difference(sets[0], &sets[1..], visit)).into_iter().eq(rest), "seed {seed}");
            let all: Vec<_> = all.collect();
            assert_eq!(visited(|visit| intersection(&sets, usize::MAX, visit)), all, "seed {seed}");
            assert_eq!(visited(|visit| intersection(&sets, 2, visit)).len(), all.len().min(2), "seed {seed}");
        }
    }

    #[test]
    fn no_sets_have_no_elements() {
        union(&[], |_| unreachable!("there is nothing"));
        intersection(&[], 5, |_| unreachable!("there is nothing"));
        difference(&Set::new(), &[], |_| unreachable!("there is nothing"));
    }
}
