//! Examples of placements in a changing cluster, and properties that hold for random histories.

use super::quota::quotas;
use super::ring::{self, RingPoint};
use super::{BalanceReport, PlannedMove, SlotMap, Weights, moves, place, place_except};
use crate::id::ShardId;
use crate::slot_ranges::SlotRanges;
use larder_wire::slot::{SLOTS, Slot};
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::num::NonZeroU32;
use std::time::Instant;

/// A cluster that carries out each plan at once.
#[derive(Clone, Default)]
struct PlacedCluster {
    map: SlotMap,
    weights: Weights,
    /// The statistics of the last change.
    last: Option<BalanceReport>,
}

impl PlacedCluster {
    fn of(shards: &[u32]) -> PlacedCluster {
        PlacedCluster::weighing(shards.iter().map(|&shard| (shard, 1)))
    }

    fn weighing(shards: impl IntoIterator<Item = (u32, u32)>) -> PlacedCluster {
        let mut cluster = PlacedCluster { weights: weights(shards), ..PlacedCluster::default() };
        cluster.settle();
        cluster
    }

    fn join(&mut self, shard: u32) {
        self.weigh(shard, 1);
    }

    fn leave(&mut self, shard: u32) {
        self.weights.remove(&ShardId(shard));
        self.settle();
    }

    fn weigh(&mut self, shard: u32, units: u32) {
        self.weights.insert(ShardId(shard), weight(units));
        self.settle();
    }

    fn settle(&mut self) {
        let before = std::mem::take(&mut self.map);
        self.map = place(&before, &self.weights);
        self.last = Some(BalanceReport::of(&before, &self.map, &self.weights));
    }

    /// Checks the number of slots of each shard, and how many slots the last change has moved.
    #[track_caller]
    fn check(&self, owned: &str, moved: usize) {
        let mut found = String::new();
        for (shard, owned) in self.map.slot_counts() {
            let _ = write!(found, "{}{shard}: {owned}", if found.is_empty() { "" } else { ", " });
        }
        let last = self.last.as_ref().unwrap();
        assert_eq!((found.as_str(), last.moved, last.moved_min), (owned, moved, moved));
    }
}

fn weight(units: u32) -> NonZeroU32 {
    NonZeroU32::new(units).unwrap()
}

fn weights(shards: impl IntoIterator<Item = (u32, u32)>) -> Weights {
    shards.into_iter().map(|(shard, units)| (ShardId(shard), weight(units))).collect()
}

fn slot(number: u16) -> Slot {
    Slot::new(number).unwrap()
}

/// The number of slots with the same owner in both maps.
fn same_owners(a: &SlotMap, b: &SlotMap) -> usize {
    a.owners().iter().zip(b.owners()).filter(|(a, b)| a == b).count()
}

#[test]
fn three_shards_become_four_and_five_and_four_again() {
    let mut cluster = PlacedCluster::of(&[1, 2, 3]);
    cluster.check("1: 5462, 2: 5461, 3: 5461", 16384);
    cluster.join(4);
    cluster.check("1: 4096, 2: 4096, 3: 4096, 4: 4096", 4096);
    cluster.join(5);
    cluster.check("1: 3277, 2: 3277, 3: 3277, 4: 3277, 5: 3276", 3276);
    cluster.leave(2);
    cluster.check("1: 4096, 3: 4096, 4: 4096, 5: 4096", 3277);
    cluster.settle();
    cluster.check("1: 4096, 3: 4096, 4: 4096, 5: 4096", 0);
}

#[test]
fn a_shard_of_twice_the_weight_has_twice_the_slots() {
    let mut cluster = PlacedCluster::of(&[1, 2, 3]);
    cluster.weigh(3, 2);
    cluster.check("1: 4096, 2: 4096, 3: 8192", 2731);
    cluster.weigh(1, 5);
    cluster.check("1: 10240, 2: 2048, 3: 4096", 6144);
    cluster.weigh(2, 1000);
    cluster.check("1: 81, 2: 16270, 3: 33", 14222);
}

/// A shard that joins while another one leaves gets its slots, and nothing else moves.
#[test]
fn a_shard_is_replaced_by_another() {
    let mut cluster = PlacedCluster::of(&[1, 2, 3, 4]);
    let before = cluster.map.clone();
    cluster.weights = weights([(1, 1), (5, 1), (3, 1), (4, 1)]);
    cluster.settle();
    cluster.check("1: 4096, 3: 4096, 4: 4096, 5: 4096", 4096);
    for PlannedMove { from, to, .. } in moves(&before, &cluster.map) {
        assert_eq!((from, to), (Some(ShardId(2)), ShardId(5)));
    }
}

#[test]
fn the_first_shard_gets_all_slots_and_the_last_one_leaves_them_unowned() {
    let mut cluster = PlacedCluster::of(&[]);
    cluster.check("", 0);
    cluster.join(7);
    cluster.check("7: 16384", 16384);
    cluster.leave(7);
    assert_eq!(cluster.map, SlotMap::default());
}

#[test]
fn a_share_below_one_slot_gets_one_or_none() {
    let mut cluster = PlacedCluster::weighing([(1, 1000), (2, 1), (3, 1_000_000)]);
    cluster.check("1: 16, 3: 16368", 16384);
    cluster.leave(3);
    cluster.check("1: 16368, 2: 16", 16368);
}

#[test]
fn more_shards_than_slots_have_one_slot_each_or_none() {
    let all = weights((1..=20_000).map(|shard| (shard, 1)));
    let map = place(&SlotMap::default(), &all);
    assert_eq!(map.slot_counts().len(), 16384);
    assert_eq!(place(&map, &all), map);
}

#[test]
fn the_largest_weights_do_not_overflow() {
    let map = place(&SlotMap::default(), &weights((0..1000).map(|shard| (u32::MAX - shard, u32::MAX))));
    let owned: BTreeSet<usize> = map.slot_counts().into_values().collect();
    assert_eq!(owned, BTreeSet::from([16, 17]));
}

/// Nodes of different versions must agree on the plan, so these values must never change.
#[test]
fn placements_never_change_between_versions() {
    let mut cluster = PlacedCluster::of(&[1, 2, 3]);
    let mut seen = vec![format!("{:?}", cluster.map)];
    cluster.join(4);
    seen.push(format!("{:?}", cluster.map));
    cluster.weigh(2, 3);
    seen.push(format!("{:?}", cluster.map));
    cluster.leave(1);
    seen.push(format!("{:?}", cluster.map));
    let expected = [
        "0-5460: 2, 5461-10922: 1, 10923-16383: 3",
        "0-2730: 2, 2731-4095: 4, 4096-5460: 2, 5461-9556: 1, 9557-10922: 4, 10923-15018: 3, 15019-16383: 4",
        "0-2730: 2, 2731-4094: 4, 4095-5460: 2, 5461-8191: 1, 8192-10921: 2, 10922-10922: 4, 10923-13653: 3, \
         13654-15018: 2, 15019-16383: 4",
        "0-2730: 2, 2731-4094: 4, 4095-5460: 2, 5461-6007: 4, 6008-6553: 3, 6554-10921: 2, 10922-10922: 4, \
         10923-13653: 3, 13654-15018: 2, 15019-16383: 4",
    ];
    assert_eq!(seen, expected);
}

fn range_count(map: &SlotMap) -> usize {
    map.owners().chunk_by(|a, b| a == b).count()
}

/// The size of the slot table that clients fetch depends on the number of ranges.
#[test]
fn a_new_cluster_has_one_range_for_each_shard() {
    for count in 1..=12 {
        let cluster = PlacedCluster::of(&(1..=count).collect::<Vec<_>>());
        assert_eq!(range_count(&cluster.map), count as usize);
        let uneven = PlacedCluster::weighing((1..=count).map(|shard| (shard, 1 + shard % 3)));
        assert_eq!(range_count(&uneven.map), count as usize);
    }
}

/// Each shard that joins or leaves adds at most two ranges for each other shard, and often none.
#[test]
fn ranges_remain_few_while_shards_join_and_leave() {
    let mut cluster = PlacedCluster::of(&[1]);
    let mut grown = Vec::new();
    for shard in 2..=12 {
        cluster.join(shard);
        grown.push(range_count(&cluster.map));
    }
    assert!(grown.is_sorted() && grown[1] <= 5 && grown[10] <= 80, "{grown:?}");
    let mut shrunk = Vec::new();
    for shard in 1..=11 {
        cluster.leave(shard);
        shrunk.push(range_count(&cluster.map));
    }
    assert!(shrunk.iter().all(|ranges| *ranges <= 130) && shrunk[10] == 1, "{shrunk:?}");
}

/// A map that an earlier version has made is kept, whatever its number of ranges.
#[test]
fn a_balanced_map_is_kept_even_if_it_has_many_ranges() {
    let mut scattered = SlotMap::default();
    for number in 0..SLOTS {
        scattered.set(slot(number), Some(ShardId(1 + u32::from(number / 64 % 4))));
    }
    let four = weights((1..=4).map(|shard| (shard, 1)));
    assert_eq!(place(&scattered, &four), scattered);
    let five = place(&scattered, &weights((1..=5).map(|shard| (shard, 1))));
    assert_eq!(same_owners(&scattered, &five), 16384 - 3276);
    assert!(range_count(&five) <= range_count(&scattered) + 5, "{}", range_count(&five));
}

#[test]
fn unowned_slots_are_assigned_first() {
    let mut torn = PlacedCluster::of(&[1, 2]).map;
    for number in 0..100 {
        torn.set(slot(number), None);
    }
    let target = place(&torn, &weights([(1, 1), (2, 1), (3, 1)]));
    let plan = moves(&torn, &target);
    let unowned = plan.iter().take_while(|step| step.from.is_none()).count();
    assert_eq!(unowned, 100);
    assert!(plan[100..].iter().all(|step| step.from.is_some()));
}

/// Two shards join four. At any time all four have given away about the same number, and
/// both have received about the same.
#[test]
fn moves_are_spread_over_sources_and_targets() {
    let before = PlacedCluster::of(&[1, 2, 3, 4]).map;
    let target = place(&before, &weights((1..=6).map(|shard| (shard, 1))));
    let plan = moves(&before, &target);
    assert_eq!(plan.len(), 5460);
    let first: Vec<String> = plan[..8].iter().map(|step| format!("{} to {}", step.from.unwrap(), step.to)).collect();
    assert_eq!(first.join(", "), "1 to 5, 2 to 6, 3 to 5, 4 to 6, 1 to 5, 4 to 6, 2 to 5, 3 to 6");
    for made in (0..plan.len()).step_by(60) {
        let mut count: BTreeMap<ShardId, usize> = BTreeMap::new();
        for step in &plan[..made] {
            *count.entry(step.from.unwrap()).or_default() += 1;
            *count.entry(step.to).or_default() += 1;
        }
        for (shard, count) in count {
            let part = if shard.0 <= 4 { 4 } else { 2 };
            assert!(count.abs_diff(made / part) <= 4, "after {made} moves shard {shard} has made {count}");
        }
    }
}

#[test]
fn the_report_names_shares_and_moves() {
    let before = PlacedCluster::of(&[1, 2, 3]).map;
    let wanted = weights([(1, 1), (2, 1), (4, 3)]);
    let now = BalanceReport::of(&before, &before, &wanted);
    assert_eq!(
        now.to_string(),
        "1: 5462 of 3276.8, 2: 5461 of 3276.8, 3: 5461 of 0.0, 4: 0 of 9830.4; moved 0 of at least 9830; 0 unowned"
    );
    assert_eq!(now.excess_max(), 5461.0);
    let report = BalanceReport::of(&before, &place(&before, &wanted), &wanted);
    assert_eq!(
        report.to_string(),
        "1: 3277 of 3276.8, 2: 3277 of 3276.8, 4: 9830 of 9830.4; moved 9830 of at least 9830; 0 unowned"
    );
    assert!(report.excess_max() < 1.0);
}

#[test]
fn a_map_is_printed_as_ranges() {
    let mut map = SlotMap::default();
    map.set(slot(0), Some(ShardId(2)));
    map.set(slot(1), Some(ShardId(2)));
    assert_eq!(format!("{map:?}"), "0-1: 2, 2-16383: none");
}

// --- properties

/// A change to a cluster.
#[derive(Clone, Debug)]
enum Change {
    Join(u32),
    Leave(Index),
    Weigh(Index, u32),
    /// A slot becomes unowned, as after the loss of a shard.
    Lose(u16),
}

fn any_change() -> impl Strategy<Value = Change> {
    prop_oneof![
        3 => (1..=20u32).prop_map(Change::Join),
        2 => any::<Index>().prop_map(Change::Leave),
        2 => (any::<Index>(), 1..=20u32).prop_map(|(which, units)| Change::Weigh(which, units)),
        1 => (0..SLOTS).prop_map(Change::Lose),
    ]
}

/// Initial weights, and steps of one or more simultaneous changes.
fn any_history() -> impl Strategy<Value = (Vec<u32>, Vec<Vec<Change>>)> {
    let shards = prop_oneof![1..=6usize, 1..=200usize];
    let start = shards.prop_flat_map(|count| proptest::collection::vec(1..=20u32, count));
    let step = prop_oneof![proptest::collection::vec(any_change(), 1), proptest::collection::vec(any_change(), 1..12)];
    (start, proptest::collection::vec(step, 1..6))
}

/// Replays a history. Returns the map before each step is planned, and the weights at that time.
fn replay(start: &[u32], steps: &[Vec<Change>]) -> Vec<(SlotMap, Weights)> {
    let mut ids = 1..;
    let mut wanted = weights(ids.by_ref().zip(start.iter().copied()).take(start.len()));
    let mut map = SlotMap::default();
    let mut states = vec![(map.clone(), wanted.clone())];
    for step in steps {
        map = place(&map, &wanted);
        for change in step {
            let known: Vec<ShardId> = wanted.keys().copied().collect();
            match change {
                Change::Join(units) => {
                    wanted.insert(ShardId(ids.next().unwrap()), weight(*units));
                }
                Change::Leave(which) if !known.is_empty() => {
                    wanted.remove(which.get(&known));
                }
                Change::Weigh(which, units) if !known.is_empty() => {
                    wanted.insert(*which.get(&known), weight(*units));
                }
                Change::Lose(number) => map.set(slot(*number), None),
                _ => {}
            }
        }
        states.push((map.clone(), wanted.clone()));
    }
    states
}

/// The floor of each shard's share, and whether it has a fraction.
fn floors(wanted: &Weights) -> BTreeMap<ShardId, (usize, bool)> {
    let total: usize = wanted.values().map(|weight| weight.get() as usize).sum();
    let share = |weight: &NonZeroU32| usize::from(SLOTS) * weight.get() as usize;
    wanted.iter().map(|(&shard, weight)| (shard, (share(weight) / total, share(weight) % total > 0))).collect()
}

/// The minimum number of moves to any balanced map: what shards lack to reach their floors, and one for each ceiling
/// that no shard already has.
fn moves_min(map: &SlotMap, wanted: &Weights) -> usize {
    let owned = map.slot_counts();
    let mut ceils = usize::from(SLOTS);
    let mut missing = 0;
    let mut ready = 0;
    for (shard, (floor, is_cut)) in floors(wanted) {
        let owned = owned.get(&shard).copied().unwrap_or_default();
        ceils -= floor;
        missing += floor.saturating_sub(owned);
        ready += usize::from(is_cut && owned > floor);
    }
    missing + ceils.saturating_sub(ready)
}

/// A naive implementation of the specification: all offers in the order of distance, each
/// accepted while both sides want it.
fn place_naively(map: &SlotMap, wanted: &Weights) -> SlotMap {
    let quotas = quotas(map, wanted, &SlotRanges::default());
    let order = ring::order(&quotas, &SlotRanges::default());
    let mut surplus: BTreeMap<_, _> = quotas.iter().map(|quota| (quota.shard, quota.surplus())).collect();
    let mut shortage: BTreeMap<_, _> = quotas.iter().map(|quota| (quota.shard, quota.shortage())).collect();
    let mut offers = Vec::new();
    let shard_at = |(place, point): (usize, &RingPoint)| match *point {
        RingPoint::Shard(index) => Some((place, quotas[index].shard)),
        RingPoint::Slot(_) => None,
    };
    let shards: Vec<(usize, ShardId)> = order.iter().enumerate().filter_map(shard_at).collect();
    for (place, point) in order.iter().enumerate() {
        let RingPoint::Slot(slot) = *point else { continue };
        offers.extend(shards.iter().map(|(other, shard)| ((other + order.len() - place) % order.len(), slot, *shard)));
    }
    offers.sort();
    let mut target = map.clone();
    for (_, slot, receiver) in offers {
        let from = map.owner(slot);
        let source = from.filter(|shard| wanted.contains_key(shard));
        let is_wanted = source.is_none_or(|source| surplus[&source] > 0) && shortage[&receiver] > 0;
        if is_wanted && target.owner(slot) == from {
            target.set(slot, Some(receiver));
            *shortage.get_mut(&receiver).unwrap() -= 1;
            if let Some(left) = source.and_then(|source| surplus.get_mut(&source)) {
                *left -= 1;
            }
        }
    }
    target
}

/// `PROPTEST_CASES` can raise the number of cases.
fn cases(usual: u32) -> ProptestConfig {
    let asked = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok());
    ProptestConfig::with_cases(asked.unwrap_or(if cfg!(miri) { 1 } else { usual }))
}

proptest! {
    #![proptest_config(cases(24))]

    #[test]
    fn every_plan_is_balanced_with_the_fewest_moves((start, steps) in any_history()) {
        for (map, wanted) in replay(&start, &steps) {
            let target = place(&map, &wanted);
            if wanted.is_empty() {
                prop_assert_eq!(&target, &SlotMap::default());
                continue;
            }
            let balance = BalanceReport::of(&map, &target, &wanted);
            prop_assert_eq!(balance.unowned, 0);
            prop_assert!(balance.excess_max() < 1.0);
            prop_assert_eq!(balance.loads.len(), wanted.len(), "only shards with a weight own slots");
            let floors = floors(&wanted);
            for load in &balance.loads {
                let (floor, is_cut) = floors[&load.shard];
                prop_assert!((floor..=floor + usize::from(is_cut)).contains(&load.owned), "{:?}", load);
            }
            prop_assert_eq!(balance.moved, moves_min(&map, &wanted));
            prop_assert_eq!(balance.moved, balance.moved_min);
            prop_assert_eq!(place(&target, &wanted), target, "a balanced placement does not change");
        }
    }

    #[test]
    fn no_shard_both_gives_and_receives((start, steps) in any_history()) {
        for (map, wanted) in replay(&start, &steps) {
            let plan = moves(&map, &place(&map, &wanted));
            let sources: BTreeSet<ShardId> = plan.iter().filter_map(|step| step.from).collect();
            let receivers: BTreeSet<ShardId> = plan.iter().map(|step| step.to).collect();
            prop_assert!(sources.is_disjoint(&receivers));
        }
    }

    #[test]
    fn moves_lead_to_the_target((start, steps) in any_history()) {
        for (mut map, wanted) in replay(&start, &steps) {
            let target = place(&map, &wanted);
            if wanted.is_empty() {
                continue;
            }
            for PlannedMove { slot, from, to } in moves(&map, &target) {
                prop_assert_eq!(map.owner(slot), from);
                prop_assert_ne!(from, Some(to));
                map.set(slot, Some(to));
            }
            prop_assert_eq!(map, target);
        }
    }

    #[test]
    fn a_plan_recomputed_during_its_moves_is_the_same((start, steps) in any_history(), made in any::<[bool; 32]>()) {
        for (map, wanted) in replay(&start, &steps) {
            let target = place(&map, &wanted);
            if wanted.is_empty() {
                continue;
            }
            let mut partial = map.clone();
            for (step, _) in moves(&map, &target).into_iter().zip(made.iter().cycle()).filter(|(_, made)| **made) {
                partial.set(step.slot, Some(step.to));
            }
            prop_assert_eq!(place(&partial, &wanted), target);
        }
    }

    #[test]
    fn the_order_in_which_shards_are_listed_does_not_matter(
        listed in Just((1..=40u32).collect::<Vec<_>>()).prop_shuffle(),
        again in Just((1..=40u32).collect::<Vec<_>>()).prop_shuffle(),
    ) {
        let weigh = |shards: Vec<u32>| weights(shards.into_iter().map(|shard| (shard, 1 + shard % 7)));
        let map = PlacedCluster::of(&[3, 5, 50]).map;
        prop_assert_eq!(place(&map, &weigh(listed)), place(&map, &weigh(again)));
    }

    #[test]
    fn a_shard_that_returns_gets_its_quota_again(
        units in proptest::collection::vec(1..=20u32, 1..60),
        index in any::<Index>(),
    ) {
        let all = weights((1..).zip(units));
        let shards: Vec<ShardId> = all.keys().copied().collect();
        let mut rest = all.clone();
        rest.remove(index.get(&shards));
        let full = place(&SlotMap::default(), &all);
        let back = place(&place(&full, &rest), &all);
        let balance = BalanceReport::of(&full, &back, &all);
        prop_assert_eq!(balance.unowned, 0);
        prop_assert!(balance.excess_max() < 1.0);
    }
}

proptest! {
    #![proptest_config(cases(8))]

    #[test]
    fn slots_follow_the_specification(
        start in proptest::collection::vec(1..=20u32, 1..6),
        steps in proptest::collection::vec(proptest::collection::vec(any_change(), 1..4), 1..4),
    ) {
        for (map, wanted) in replay(&start, &steps) {
            if !wanted.is_empty() {
                prop_assert_eq!(place(&map, &wanted), place_naively(&map, &wanted));
            }
        }
    }
}

#[test]
#[ignore = "a measurement; run it alone with --release --nocapture"]
fn measure_planning_time() {
    for shards in [3, 16, 64, 256, 1000] {
        let all = weights((1..=shards).map(|shard| (shard, 1)));
        let mut more = all.clone();
        more.insert(ShardId(shards + 1), weight(1));
        let mut less = all.clone();
        less.remove(&ShardId(2));
        let uneven = weights((1..=shards).map(|shard| (shard, 1 + shard * shard % 1000)));
        let map = place(&SlotMap::default(), &all);
        let time = |map: &SlotMap, wanted: &Weights| {
            let mut times: Vec<_> = (0..15)
                .map(|_| {
                    let start = Instant::now();
                    let target = place(map, wanted);
                    let planned = start.elapsed();
                    let _ = moves(map, &target);
                    (planned, start.elapsed() - planned)
                })
                .collect();
            times.sort();
            let (plan, moves) = times[times.len() / 2];
            format!("{:.2} + {:.2}", plan.as_secs_f64() * 1e3, moves.as_secs_f64() * 1e3)
        };
        println!(
            "{shards} shards, ms of plan + moves: from nothing {}, a join {}, a leave {}, other weights {}",
            time(&SlotMap::default(), &all),
            time(&map, &more),
            time(&map, &less),
            time(&map, &uneven)
        );
    }
}

#[test]
fn fixed_slots_stay_and_the_others_are_shared() {
    let shards = [1, 2, 3].map(|shard| (ShardId(shard), NonZeroU32::MIN));
    let (two, three): (Weights, Weights) = (shards[..2].iter().copied().collect(), shards.into_iter().collect());
    let mut map = place(&SlotMap::default(), &two);
    let fixed: SlotRanges = Slot::all().skip(100).take(3001).collect();
    fixed.iter().for_each(|slot| map.set(slot, Some(ShardId(2))));
    let target = place_except(&map, &three, &fixed);
    assert!(fixed.iter().all(|slot| target.owner(slot) == Some(ShardId(2))));
    let mut counts = target.slot_counts();
    *counts.get_mut(&ShardId(2)).unwrap() -= 3001;
    assert_eq!(counts.into_values().collect::<BTreeSet<_>>(), [4461].into());
    assert!(place_except(&target, &three, &fixed) == target, "the plan is complete");
}
