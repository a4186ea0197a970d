//! Union, intersection and difference of sorted sets and sets. Members of a set have the score 1.
//!
//! Floating-point sums depend on the order of their terms. So it is Redis's: from the smallest source to the largest,
//! sources of equal size in the order of the command.

use super::{Member, ZSet, order};
use crate::element::Element;
use crate::set::Set;
use larder_base::hash::ProcessHasher;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::ControlFlow;

/// Members with scores, ordered or not.
pub trait MemberSource {
    /// The number of members.
    fn len(&self) -> usize;

    /// Whether it is empty.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The score of a member, if it exists. It is 1 for members of a set.
    fn score(&self, member: &[u8]) -> Option<f64>;

    /// Visits each member once, until `show` returns `Break`.
    fn visit_members<'a>(&'a self, show: &mut dyn FnMut(Member<'a>, f64) -> ControlFlow<()>);
}

impl MemberSource for ZSet {
    fn len(&self) -> usize {
        ZSet::len(self)
    }

    fn score(&self, member: &[u8]) -> Option<f64> {
        ZSet::score(self, member)
    }

    fn visit_members<'a>(&'a self, show: &mut dyn FnMut(Member<'a>, f64) -> ControlFlow<()>) {
        let _ = self.iter().try_for_each(|(member, score)| show(member, score));
    }
}

impl MemberSource for Set {
    fn len(&self) -> usize {
        Set::len(self)
    }

    fn score(&self, member: &[u8]) -> Option<f64> {
        self.contains(member).then_some(1.0)
    }

    fn visit_members<'a>(&'a self, show: &mut dyn FnMut(Member<'a>, f64) -> ControlFlow<()>) {
        let _ = self.iter().try_for_each(|element| {
            let member = match element {
                Element::Int(number) => Member::from(number),
                Element::Text(text) => Member::from(text),
            };
            show(member, 1.0)
        });
    }
}

/// A source and the factor for its scores. A missing key is an empty source.
#[derive(Clone, Copy)]
pub struct WeightedSource<'a> {
    pub source: &'a dyn MemberSource,
    /// The factor, 1 by default and never NaN.
    pub weight: f64,
}

/// How to combine the scores of a member that is in several sources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Aggregate {
    #[default]
    Sum,
    Min,
    Max,
    /// The scores do not matter: the sum of the weights.
    Count,
}

impl Aggregate {
    /// What a source with this weight contributes. It can be NaN.
    fn weigh(self, score: f64, weight: f64) -> f64 {
        if self == Aggregate::Count { weight } else { score * weight }
    }

    /// Combines two scores. The sum of two opposite infinities is 0.
    pub fn combine(self, score: f64, other: f64) -> f64 {
        match self {
            Aggregate::Sum | Aggregate::Count => zero_if_nan(score + other),
            Aggregate::Min if other < score => other,
            Aggregate::Max if other > score => other,
            Aggregate::Min | Aggregate::Max => score,
        }
    }
}

/// Members with their scores, in the order of a sorted set.
pub type ScoredMembers<'a> = Vec<(Member<'a>, f64)>;

/// The members of all sources.
pub fn union<'a>(sources: &[WeightedSource<'a>], aggregate: Aggregate) -> ScoredMembers<'a> {
    let sources = by_len(sources);
    let members_max = sources.last().map_or(0, |largest| largest.source.len());
    let mut scores: HashMap<Member<'a>, f64, ProcessHasher> =
        HashMap::with_capacity_and_hasher(members_max, ProcessHasher);
    for WeightedSource { source, weight } in sources {
        source.visit_members(&mut |member, score| {
            let score = zero_if_nan(aggregate.weigh(score, weight));
            match scores.entry(member) {
                Entry::Occupied(mut entry) => *entry.get_mut() = aggregate.combine(*entry.get(), score),
                Entry::Vacant(entry) => _ = entry.insert(score),
            }
            ControlFlow::Continue(())
        });
    }
    sorted(scores.into_iter().collect())
}

/// The members that all sources have in common.
pub fn intersection<'a>(sources: &[WeightedSource<'a>], aggregate: Aggregate) -> ScoredMembers<'a> {
    let mut found = Vec::new();
    let sources = by_len(sources);
    let Some((first, others)) = sources.split_first() else { return found };
    first.source.visit_members(&mut |member, score| {
        let start = zero_if_nan(aggregate.weigh(score, first.weight));
        let score = others.iter().try_fold(start, |sum, other| {
            let score = if is_same(first.source, other.source) { score } else { other.source.score(&member)? };
            Some(aggregate.combine(sum, aggregate.weigh(score, other.weight)))
        });
        found.extend(score.map(|score| (member, score)));
        ControlFlow::Continue(())
    });
    sorted(found)
}

/// The number of members that all sources have in common, counted up to `limit`.
pub fn intersection_len(sources: &[&dyn MemberSource], limit: usize) -> usize {
    let mut sources = sources.to_vec();
    sources.sort_by_key(|source| source.len());
    let mut count = 0;
    let Some((first, others)) = sources.split_first() else { return count };
    if limit == 0 {
        return count;
    }
    first.visit_members(&mut |member, _| {
        let is_common = |other: &&dyn MemberSource| is_same(*first, *other) || other.score(&member).is_some();
        count += usize::from(others.iter().all(is_common));
        if count < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    count
}

/// The members of the first source that no other source has, with their scores in the first.
pub fn difference<'a>(sources: &[&'a dyn MemberSource]) -> ScoredMembers<'a> {
    let Some((&first, others)) = sources.split_first() else { return Vec::new() };
    if others.iter().any(|other| is_same(first, *other)) {
        return Vec::new();
    }
    // There are two ways: look up each member of the first source in the others, until one has it, or remove the
    // members of the others from a copy of the first. As in Redis, the cost of the first way is halved because lookups
    // stop early.
    let lookup_cost = first.len() * sources.len() / 2;
    let removal_cost: usize = sources.iter().map(|source| source.len()).sum();
    if lookup_cost <= removal_cost { difference_by_lookup(first, others) } else { difference_by_removal(first, others) }
}

fn difference_by_lookup<'a>(first: &'a dyn MemberSource, others: &[&dyn MemberSource]) -> ScoredMembers<'a> {
    let mut found = Vec::new();
    let mut others = others.to_vec();
    // The largest source is the most likely to have a member.
    others.sort_by_key(|source| std::cmp::Reverse(source.len()));
    first.visit_members(&mut |member, score| {
        if others.iter().all(|other| other.score(&member).is_none()) {
            found.push((member, score));
        }
        ControlFlow::Continue(())
    });
    sorted(found)
}

fn difference_by_removal<'a>(first: &'a dyn MemberSource, others: &[&dyn MemberSource]) -> ScoredMembers<'a> {
    let mut left: HashMap<Member<'_>, f64, ProcessHasher> =
        HashMap::with_capacity_and_hasher(first.len(), ProcessHasher);
    first.visit_members(&mut |member, score| {
        left.insert(member, score);
        ControlFlow::Continue(())
    });
    for other in others {
        other.visit_members(&mut |member, _| {
            left.remove(&*member);
            if left.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
    }
    sorted(left.into_iter().collect())
}

fn by_len<'a>(sources: &[WeightedSource<'a>]) -> Vec<WeightedSource<'a>> {
    let mut sources = sources.to_vec();
    sources.sort_by_key(|weighted| weighted.source.len());
    sources
}

fn sorted(mut members: ScoredMembers<'_>) -> ScoredMembers<'_> {
    members.sort_unstable_by(|a, b| order(a.1, &a.0, b.1, &b.0));
    members
}

/// Whether two sources are the same key, named twice.
fn is_same(a: &dyn MemberSource, b: &dyn MemberSource) -> bool {
    std::ptr::addr_eq(a, b)
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

#[cfg(test)]
mod tests {
    use super::super::ZSetLimits;
    use super::*;

    const LIMITS: ZSetLimits = ZSetLimits { entries_max: 128, value_max: 64 };

    fn set(members: &[(&str, f64)]) -> ZSet {
        let mut set = ZSet::new();
        for (member, score) in members {
            set.insert(member.as_bytes(), *score, &LIMITS);
        }
        set
    }

    fn text(combined: ScoredMembers<'_>) -> String {
        let words = combined.iter().map(|(member, score)| format!("{}={score}", member.escape_ascii()));
        words.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_union_has_the_members_of_all_sources() {
        let (a, b) = (set(&[("x", 1.0), ("y", 2.0)]), set(&[("y", 3.0), ("7", 10.0), ("w", 0.5)]));
        let sources = [WeightedSource { source: &a, weight: 2.0 }, WeightedSource { source: &b, weight: 1.0 }];
        assert_eq!(text(union(&sources, Aggregate::Sum)), "w=0.5 x=2 y=7 7=10");
        assert_eq!(text(union(&sources, Aggregate::Min)), "w=0.5 x=2 y=3 7=10");
        assert_eq!(text(union(&sources, Aggregate::Max)), "w=0.5 x=2 y=4 7=10");
        assert_eq!(text(union(&sources, Aggregate::Count)), "7=1 w=1 x=2 y=3");
        assert_eq!(text(intersection(&sources, Aggregate::Count)), "y=3");
        assert_eq!(text(union(&[], Aggregate::Sum)), "");
    }

    #[test]
    fn opposite_infinities_add_up_to_zero() {
        let (a, b) = (set(&[("x", f64::INFINITY), ("z", f64::INFINITY)]), set(&[("x", f64::NEG_INFINITY)]));
        let sources = [WeightedSource { source: &a, weight: 1.0 }, WeightedSource { source: &b, weight: 1.0 }];
        assert_eq!(text(union(&sources, Aggregate::Sum)), "x=0 z=inf");
        assert_eq!(text(intersection(&sources, Aggregate::Sum)), "x=0");
        let nothing = [WeightedSource { source: &a, weight: 0.0 }];
        assert_eq!(text(union(&nothing, Aggregate::Sum)), "x=0 z=0");
        assert_eq!(text(intersection(&nothing, Aggregate::Max)), "x=0 z=0");
    }

    #[test]
    fn scores_are_added_from_the_smallest_source_to_the_largest() {
        let a = set(&[("x", 0.1), ("p", 0.0), ("q", 0.0)]);
        let (b, c) = (set(&[("x", 0.2), ("p", 0.0)]), set(&[("x", 0.3)]));
        let sources = [&a, &b, &c].map(|source| WeightedSource { source, weight: 1.0 });
        assert_eq!(intersection(&sources, Aggregate::Sum)[0].1, 0.3 + 0.2 + 0.1);
        assert_eq!(union(&sources, Aggregate::Sum)[2].1, 0.3 + 0.2 + 0.1);
        assert_ne!(0.3 + 0.2 + 0.1, 0.1 + 0.2 + 0.3);
    }

    #[test]
    fn an_intersection_has_the_common_members() {
        let (a, b) = (set(&[("x", 1.0), ("y", 2.0)]), set(&[("y", 3.0), ("x", 10.0), ("w", 0.5)]));
        let sources = [&a, &b, &a].map(|source| WeightedSource { source, weight: 1.0 });
        assert_eq!(text(intersection(&sources, Aggregate::Sum)), "y=7 x=12");
        let empty = ZSet::new();
        assert_eq!(
            intersection(&[sources[0], WeightedSource { source: &empty, weight: 1.0 }], Aggregate::Sum).len(),
            0
        );
        let sources: [&dyn MemberSource; 2] = [&a, &b];
        let counts = [0, 1, 2, 9].map(|limit| intersection_len(&sources, limit));
        assert_eq!(counts, [0, 1, 2, 2]);
    }

    #[test]
    fn a_difference_has_the_members_that_only_the_first_source_has() {
        let many: Vec<String> = (0..100).map(|number| format!("m{number}")).collect();
        let many: Vec<(&str, f64)> = many.iter().map(|member| (member.as_str(), 0.0)).collect();
        let (few, many) = (set(&[("m1", 9.0), ("x", 1.0), ("y", 0.5)]), set(&many));
        assert_eq!(text(difference(&[&few, &many])), "y=0.5 x=1");
        assert_eq!(difference(&[&many, &few, &few, &few]).len(), 99);
        assert_eq!(difference(&[&few, &few]).len(), 0);
        assert_eq!(difference(&[&few]).len(), 3);
    }
}
