//! The protocol on simulated nodes: single cases here, and random ones in [`simulation`].

mod node;
mod promise;
mod simulation;
mod world;

use crate::*;
use larder_testing::Random;
use node::{GROUPS, slot_of};
use std::sync::atomic::Ordering::Relaxed;
use world::{Shard, Start, World};

const EAST: Shard = (0, 0);
const WEST: Shard = (1, 0);
const KEY: &[u8] = b"s:key";
const HOUR_MS: u64 = 3_600_000;

/// Single nodes that all have the value 1 for [`KEY`].
fn logged_in(sites: usize, budget: usize) -> World {
    let mut world = World::new(&vec![1; sites], budget);
    world.nodes[&EAST].set(KEY, 1, false, HOUR_MS);
    world.settle();
    assert_eq!(world.values(KEY), vec![Some(1); sites]);
    world
}

fn names(prefix: &str, count: u64) -> impl Iterator<Item = (u64, Vec<u8>)> {
    (0..count).map(move |number| (number, format!("{prefix}{number}").into_bytes()))
}

#[test]
fn no_change_of_a_ttl_undoes_a_deletion() {
    for ttl_ms in [HOUR_MS / 2, 2 * HOUR_MS, u64::MAX] {
        let mut world = logged_in(2, 1 << 20);
        world.nodes[&EAST].delete(KEY);
        world.advance(1000);
        world.nodes[&WEST].expire(KEY, ttl_ms);
        world.settle();
        assert_eq!(world.values(KEY), [None, None]);
    }
}

#[test]
fn a_deletion_before_a_write_outdates_loads_once_and_leaves_no_gap() {
    let mut world = logged_in(3, 1 << 20);
    world.nodes[&EAST].delete(KEY);
    world.nodes[&EAST].set(KEY, 2, false, HOUR_MS);
    world.settle();
    assert_eq!(world.values(KEY), [Some(2); 3]);
    assert!(world.nodes[&EAST].outdated.borrow().is_empty());
    for site in [1, 2] {
        let node = world.owner(site, KEY);
        assert_eq!(*node.outdated.borrow(), [KEY]);
        assert!(!node.stream.borrow().iter().any(|record| matches!(record, node::Record::Key(_, None))));
    }
}

/// A key under a rule with leases.
const LOADED: &[u8] = b"s:13";

const PURGES: [fn(&node::Node); 4] = [
    |node| node.delete(LOADED),
    |node| node.invalidate(GROUPS[0]),
    |node| node.invalidate(GROUPS[1]),
    |node| node.invalidate(GROUPS[3]),
];

#[test]
fn a_purge_ends_a_value_that_an_older_load_may_have_brought_before_its_arrival() {
    for purge in PURGES {
        for (after_ms, expected) in [(1000, None), (11_000, Some(2))] {
            let mut world = logged_in(3, 1 << 20);
            world.isolate(0);
            purge(&world.nodes[&EAST]);
            world.nodes[&EAST].set(LOADED, 1, true, HOUR_MS);
            world.advance(after_ms);
            world.nodes[&WEST].set(LOADED, 2, true, HOUR_MS);
            world.advance(HOUR_MS / 2);
            world.restart(WEST, Start::Saved);
            world.heal();
            assert_eq!(world.values(LOADED), [expected; 3]);
        }
    }
}

#[test]
fn a_value_from_after_the_arrival_of_a_purge_stays_when_that_is_repeated() {
    for purge in PURGES {
        for is_released in [false, true] {
            let mut world = logged_in(2, 1 << 20);
            purge(&world.nodes[&EAST]);
            let file = world.snapshot(EAST);
            world.exchange();
            world.nodes[&WEST].set(LOADED, 2, true, HOUR_MS);
            if is_released {
                world.rest();
            }
            world.restart(EAST, Start::File(file));
            world.heal();
            assert_eq!(world.values(LOADED), [Some(2); 2]);
        }
    }
}

#[test]
fn a_session_that_was_extended_in_one_site_returns_to_the_other() {
    let mut world = logged_in(2, 1 << 20);
    world.isolate(0);
    world.nodes[&WEST].expire(KEY, 3 * HOUR_MS);
    world.advance(2 * HOUR_MS);
    assert_eq!(world.values(KEY), [None, Some(1)]);
    world.heal();
    assert_eq!(world.values(KEY), [Some(1), Some(1)]);
}

#[test]
fn a_write_that_was_evicted_or_has_expired_still_ends_the_older_value() {
    let changes: [fn(&node::Node); 2] = [|node| node.set(KEY, 2, false, 1000), |node| node.expire(KEY, 1000)];
    for change in changes {
        let mut world = logged_in(2, 1 << 20);
        world.isolate(0);
        change(&world.nodes[&WEST]);
        world.advance(60_000);
        world.nodes[&WEST].evict(KEY);
        world.restart(WEST, Start::Saved);
        world.heal();
        assert_eq!(world.values(KEY), [None, None]);
    }
}

#[test]
fn two_sites_agree_after_the_writer_is_lost() {
    let mut world = logged_in(3, 1 << 20);
    world.cut(0, 2);
    world.cut(1, 2);
    world.nodes[&EAST].set(KEY, 2, false, HOUR_MS);
    world.settle();
    world.cuts.clear();
    world.isolate(0);
    world.settle();
    assert_eq!(world.values(KEY), [Some(2); 3]);
}

#[test]
fn an_emptied_site_gets_old_keys_hottest_first_despite_forgotten_tombstones() {
    let mut world = World::new(&[1, 1], 4000);
    for (number, name) in names("s:", 50) {
        world.nodes[&EAST].set(&name, number, false, HOUR_MS);
        world.settle();
    }
    names("s:gone", 200).for_each(|(_, name)| world.nodes[&EAST].delete(&name));
    world.settle();
    assert!(world.nodes[&EAST].site.tombstone_counts().1 > 100);
    world.restart(WEST, Start::Empty);
    world.settle();
    let stream = world.nodes[&WEST].stream.borrow();
    let arrived =
        stream.iter().filter_map(|record| if let node::Record::Key(_, entry) = record { *entry } else { None });
    assert_eq!(Vec::from_iter(arrived.map(|entry| entry.value)), Vec::from_iter((0..50).rev()));
    assert!(names("s:", 50).all(|(number, name)| world.values(&name) == [Some(number); 2]));
}

#[test]
fn values_from_before_the_rule_stay_and_agree() {
    let mut world = World::new(&[1, 1], 1 << 20);
    for (shard, name, value) in
        [(EAST, b"s:a", 1), (EAST, b"s:b", 2), (WEST, b"s:b", 2), (EAST, b"s:c", 3), (WEST, b"s:c", 4)]
    {
        world.nodes[&shard].fill(name, value, false);
    }
    world.restart(EAST, Start::Saved);
    world.settle();
    assert_eq!([b"s:a", b"s:b"].map(|name| world.values(name)), [[Some(1); 2], [Some(2); 2]]);
    assert!(matches!(world.values(b"s:c")[..], [Some(one), Some(other)] if one == other));
}

#[test]
fn cached_keys_survive_partitions_failovers_moves_and_orderly_restarts() {
    let faults: [fn(&mut World); 4] = [
        |world| world.isolate(0),
        |world| world.restart(WEST, Start::Replica),
        |world| world.restart(WEST, Start::Saved),
        |world| (0..4).for_each(|slot| world.move_slot(slot, (1, 1))),
    ];
    let mut world = World::new(&[1, 2], 1 << 20);
    for site in 0..2 {
        names("p:", 20).for_each(|(number, name)| world.owner(site, &name).fill(&name, number, false));
    }
    for fault in faults {
        names("p:west", 20).for_each(|(_, name)| world.owner(1, &name).delete(&name));
        world.settle();
        names("p:east", 20).for_each(|(_, name)| world.nodes[&EAST].delete(&name));
        world.send((EAST, WEST), 0);
        fault(&mut world);
        world.advance(60_000);
        world.heal();
        assert!(names("p:", 20).all(|(number, name)| world.values(&name) == [Some(number); 2]));
    }
}

#[test]
fn an_invalidation_that_only_another_site_has_seen_survives_a_failover() {
    let mut world = World::new(&[1, 1, 1], 1 << 20);
    let (_, other) = names("p:", 20).find(|(_, name)| slot_of(name) != slot_of(b"p:a")).unwrap();
    for node in world.nodes.values() {
        node.fill(b"p:a", 1, false);
        node.fill(&other, 1, false);
    }
    world.settle();
    world.nodes[&EAST].delete(b"p:a");
    world.send((EAST, WEST), 0);
    world.deliver((EAST, WEST), false);
    world.restart(EAST, Start::Replica);
    assert_eq!(world.values(b"p:a"), [Some(1), None, Some(1)]);
    world.settle();
    assert_eq!(world.values(b"p:a"), [None; 3]);
    assert_eq!(world.values(&other), [Some(1); 3]);
}

#[test]
fn while_clocks_differ_writes_cross_in_their_order() {
    let mut world = logged_in(2, 1 << 20);
    world.skews_ms[1] = 60_000;
    world.settle();
    let east = &world.nodes[&EAST];
    assert_eq!(east.links.borrow_mut().maintain(&east.site, east)[0].mismatch, Some(Mismatch::Clocks(60_000)));
    world.nodes[&WEST].set(KEY, 2, false, HOUR_MS);
    world.settle();
    assert_eq!(world.values(KEY), [Some(2), Some(2)]);
    world.nodes[&EAST].set(KEY, 3, false, HOUR_MS);
    world.heal();
    assert_eq!(world.values(KEY), [Some(3), Some(3)]);
}

#[test]
fn concurrent_writes_count_as_one_conflict() {
    for (earlier, later) in [(EAST, WEST), (WEST, EAST)] {
        let mut world = logged_in(2, 1 << 20);
        world.nodes[&earlier].set(KEY, 2, false, HOUR_MS);
        world.advance(1);
        world.nodes[&later].set(KEY, 3, false, HOUR_MS);
        world.settle();
        assert_eq!(world.values(KEY), [Some(3), Some(3)]);
        assert_eq!(world.nodes.values().map(|node| node.site.counters[1].conflicts.load(Relaxed)).sum::<u64>(), 1);
    }
}

#[test]
fn sites_get_different_numbers_whatever_their_names() {
    for first in 0..200 {
        let number_of =
            |own: usize| Site::new((0..4).map(|step| format!("dc{}", first + (own + step) % 4)).collect(), 0, 1).number;
        assert_eq!(std::collections::BTreeSet::from_iter((0..4).map(number_of)).len(), 4);
    }
}

#[test]
fn damaged_batches_cause_no_panic() {
    let mut world = logged_in(2, 1 << 20);
    world.restart(EAST, Start::Saved);
    world.greet((EAST, WEST));
    let east = &world.nodes[&EAST];
    east.invalidate(GROUPS[0]);
    east.set(KEY, 2, true, HOUR_MS);
    [b"s:a", b"p:a"].into_iter().for_each(|name| east.delete(name));
    world.send((EAST, WEST), 1000);
    let requests = &world.connections[&(EAST, WEST)].requests;
    let header = &requests[0].0;
    let changes = Vec::from_iter(requests.iter().flat_map(|(_, changes)| changes.clone()));
    let west = &world.nodes[&WEST];
    let mut random = Random::new(1);
    let mut refused = 0;
    for _ in 0..20_000 {
        let mut damaged = changes.clone();
        (0..2).for_each(|_| damaged[random.below(changes.len())] = [random.next() as u8, 7, 255][random.below(3)]);
        let result =
            std::iter::repeat_with(|| west.site.receive(west, header, &damaged)).find(|result| *result != Ok(None));
        refused += usize::from(result == Some(Err(ReceiveError::Malformed)));
    }
    assert!((1000..19_000).contains(&refused), "{refused}");
}

#[test]
fn members_that_are_added_while_a_fragment_is_completed_stay() {
    let mut world = World::new(&[1, 1], 1 << 20);
    world.nodes[&EAST].add(KEY, 0);
    world.rest();
    world.nodes[&WEST].evict(KEY);
    for member in 1..10 {
        world.nodes[&WEST].add(KEY, member);
        for pair in [(EAST, WEST), (WEST, EAST)] {
            world.send(pair, 0);
            while world.deliver(pair, false) || world.answer(pair) {}
        }
    }
    world.settle();
    assert!(world.nodes.values().all(|node| node.get(KEY).unwrap().members == 0x3ff));
}

#[test]
fn emptying_a_fragment_spares_the_whole_value() {
    let mut world = World::new(&[1, 1], 1 << 20);
    world.nodes[&EAST].add(KEY, 0);
    world.rest();
    let west = &world.nodes[&WEST];
    west.evict(KEY);
    west.add(KEY, 1);
    west.delete_by(KEY, Edit::Partial);
    world.settle();
    assert_eq!(world.nodes[&EAST].get(KEY).unwrap().members, 1);
}

#[test]
fn a_fragment_brings_back_no_expired_value() {
    let mut world = World::new(&[1, 1], 1 << 20);
    world.nodes[&EAST].add(KEY, 0);
    world.rest();
    world.nodes[&EAST].add(KEY, 1);
    world.rest();
    world.nodes[&WEST].expire(KEY, 5);
    world.advance(10);
    world.nodes[&WEST].add(KEY, 2);
    world.settle();
    assert!(world.nodes.values().all(|node| node.get(KEY).unwrap().members == 4));
}

#[test]
fn forgotten_expiries_end_only_the_values_that_they_had_replaced() {
    let mut world = World::new(&[1, 1], 4000);
    let write = |world: &World, shard, count, value, ttl_ms| {
        names("s:", count).for_each(|(_, name)| world.nodes[&shard].set(&name, value, false, ttl_ms));
    };
    write(&world, EAST, 20, 1, HOUR_MS);
    world.rest();
    world.isolate(0);
    write(&world, WEST, 20, 2, 1000);
    world.advance(60_000);
    write(&world, EAST, 10, 3, HOUR_MS);
    world.advance(60_000);
    names("s:", 20).for_each(|(_, name)| world.nodes[&WEST].evict(&name));
    names("s:gone", 30).for_each(|(_, name)| world.nodes[&WEST].delete(&name));
    world.heal();
    assert!(names("s:", 20).all(|(number, name)| world.values(&name) == [(number < 10).then_some(3); 2]));
    assert_eq!(world.nodes[&EAST].site.dropped.load(Relaxed), 10);
}

#[test]
fn an_old_file_brings_no_key_back_after_the_other_site_was_emptied() {
    let mut world = logged_in(2, 1 << 20);
    world.nodes[&EAST].set(b"s:1", 2, false, HOUR_MS);
    world.settle();
    let file = world.snapshot(WEST);
    world.nodes[&EAST].invalidate(GROUPS[1]);
    world.rest();
    for (shard, start) in [(EAST, Start::Empty), (WEST, Start::File(file))] {
        world.restart(shard, start);
        world.heal();
    }
    assert_eq!([KEY, b"s:1"].map(|name| world.values(name)), [[Some(1); 2], [None; 2]]);
}

#[test]
fn a_site_that_is_down_for_long_costs_the_others_no_key() {
    let mut world = logged_in(3, 4000);
    world.rest();
    world.isolate(2);
    for (_, name) in names("s:gone", 3000) {
        world.nodes[&WEST].delete(&name);
        world.advance(1000);
        world.exchange();
    }
    world.nodes[&WEST].evict(KEY);
    world.restart(EAST, Start::Saved);
    world.settle();
    assert_eq!(world.values(KEY)[0], Some(1));
}

#[test]
fn keys_that_came_and_went_in_a_partition_cost_the_other_site_none() {
    let mut world = World::new(&[1, 1], 4000);
    world.isolate(0);
    names("s:", 50).for_each(|(number, name)| world.nodes[&EAST].set(&name, number, false, HOUR_MS));
    for (_, name) in names("s:brief", 3000) {
        world.advance(1);
        let west = &world.nodes[&WEST];
        (0..3).for_each(|value| west.set(&name, value, false, 1000));
        west.evict(&name);
    }
    world.heal();
    world.rest();
    world.settle();
    assert!(names("s:", 50).all(|(number, name)| world.values(&name) == [Some(number); 2]));
}

#[test]
fn a_restore_undoes_a_flush_that_has_just_arrived() {
    let mut world = logged_in(2, 1 << 20);
    let backup = world.nodes[&EAST].get(KEY).unwrap();
    world.nodes[&WEST].invalidate(GROUPS[3]);
    world.send((WEST, EAST), 0);
    while world.deliver((WEST, EAST), false) {}
    world.advance(1);
    assert_eq!(world.values(KEY), [None, None]);
    world.nodes[&EAST].restore(KEY, backup);
    world.settle();
    assert_eq!(world.values(KEY), [Some(1); 2]);
}

#[test]
fn a_tag_that_only_one_site_has_released_spares_a_key_that_gets_it_later() {
    let mut world = World::new(&[1, 1], 1 << 20);
    world.nodes[&EAST].set(SESSION, 1, false, HOUR_MS);
    world.rest();
    world.advance(1);
    world.nodes[&EAST].invalidate(GROUPS[0]);
    world.settle();
    let east = &world.nodes[&EAST];
    let before = east.site.horizons.mark.get().max(east.site.highest_group.get()).next(0, 0);
    east.site.apply_metadata(&Metadata::Release {
        release: metadata::Release { before, long_before: Default::default(), now_ms: east.now_ms() },
    });
    east.set(SESSION, 2, true, HOUR_MS);
    world.settle();
    assert_eq!(world.values(SESSION), [Some(2); 2]);
}

#[test]
fn a_deletion_does_not_vouch_for_a_key_that_was_created_and_evicted_since() {
    let mut world = World::new(&[1, 1], 1 << 20);
    world.nodes[&EAST].delete(KEY);
    world.advance(1);
    world.nodes[&WEST].add(KEY, 0);
    world.settle();
    world.nodes[&EAST].evict(KEY);
    world.nodes[&EAST].add(KEY, 1);
    world.settle();
    assert!(world.nodes.values().all(|node| node.get(KEY).unwrap().members == 3));
}

#[test]
fn a_crash_or_a_new_site_costs_the_others_no_cached_key() {
    let faults: [fn(&mut World); 3] = [
        |world| world.restart(WEST, Start::Empty),
        |world| world.restart(WEST, Start::File(Vec::new())),
        World::add_site,
    ];
    for (fault, deleter) in faults.into_iter().flat_map(|fault| [(fault, EAST), (fault, WEST)]) {
        let mut world = World::new(&[1, 1], 1 << 20);
        world.nodes[&deleter].delete(b"p:other");
        world.settle();
        world.advance(15_000);
        for (number, name) in names("p:", 20) {
            world.nodes[&EAST].fill(&name, number, false);
        }
        fault(&mut world);
        world.heal();
        world.advance(HOUR_MS);
        assert!(names("p:", 20).all(|(number, name)| world.values(&name)[0] == Some(number)));
    }
}

/// A key under `site-winner deletion`.
const SESSION: &[u8] = b"s:1";

#[test]
fn a_write_wins_against_a_later_ttl_or_tag_whatever_wins_against_deletions() {
    let changes: [fn(&node::Node, &[u8]); 2] = [|node, key| node.expire(key, HOUR_MS / 2), |node, key| node.tag(key)];
    for (change, key) in changes.into_iter().flat_map(|change| [(change, KEY), (change, SESSION)]) {
        let mut world = World::new(&[1, 1], 1 << 20);
        world.nodes[&EAST].set(key, 1, false, HOUR_MS);
        world.rest();
        world.nodes[&EAST].set(key, 2, false, HOUR_MS);
        world.advance(1000);
        change(&world.nodes[&WEST], key);
        world.settle();
        assert_eq!(world.values(key), [Some(2); 2]);
    }
}

#[test]
fn the_last_write_wins_against_an_earlier_creation_even_if_that_has_expired() {
    for (key, ttl_ms) in [(KEY, HOUR_MS), (SESSION, HOUR_MS), (KEY, 10), (SESSION, 10)] {
        let mut world = World::new(&[1, 1], 1 << 20);
        for (shard, value, ttl_ms) in [(EAST, 1, HOUR_MS), (WEST, 2, ttl_ms), (EAST, 3, HOUR_MS)] {
            world.nodes[&shard].set(key, value, false, ttl_ms);
            world.advance(1000);
        }
        world.settle();
        assert_eq!(world.values(key), [Some(3); 2]);
    }
}

#[test]
fn a_tag_that_an_old_file_repeats_spares_a_key_that_has_got_it_since() {
    let mut world = World::new(&[1, 1], 1 << 20);
    world.nodes[&EAST].set(SESSION, 1, false, HOUR_MS);
    world.advance(1);
    world.nodes[&WEST].invalidate(GROUPS[0]);
    let file = world.snapshot(WEST);
    world.rest();
    world.nodes[&EAST].set(SESSION, 2, true, HOUR_MS);
    world.restart(WEST, Start::File(file));
    world.heal();
    assert_eq!(world.values(SESSION), [Some(2); 2]);
}
