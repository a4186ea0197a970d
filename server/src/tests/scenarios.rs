//! Stops that have lost data, and random histories.

use super::network::Link;
use super::world::{SHUTDOWN_TIMEOUT, Shape, World, number_of};
use super::{ms, secs};
use larder_pipeline::testing::id;
use larder_testing::seeds;
use std::time::Duration;

const FIVE: Shape = Shape { nodes: 5, ..Shape::THREE };
const AWAITING: Shape = Shape { nodes: 4, abandons: false, ..Shape::THREE };
const PAIRS: Shape = Shape { nodes: 4, abandons: true, ..Shape::SIX };
const QUORUM: Shape = Shape { nodes: 6, replicas: 2, is_quorum: true, abandons: false };

/// What the log of a full disk has reserved.
const RESERVE_BYTES: usize = 64 << 10;

/// A large key takes longer on this link than a stop may.
const VERY_SLOW: Link = Link { delay: ms(5), time_per_kilobyte: ms(12), is_cut: false };

/// The primary and the first replica of the first shard.
fn first_pair(world: &World) -> (u8, u8) {
    let topology = world.topology().unwrap();
    let shard = topology.shards().values().next().unwrap();
    (number_of(shard.primary), number_of(*shard.replicas.iter().next().unwrap()))
}

fn pause(world: &mut World, node: u8, time: Duration) {
    let until = world.network.time() + time;
    if let Some(process) = world.process(node) {
        tracing::info!(node, "hangs for {time:?}");
        process.paused_until = until;
    }
}

fn restart(world: &mut World, node: u8) {
    world.stop(node);
    world.wait_for_exit(&[node]);
    world.start(node);
}

#[test]
fn a_node_that_starts_late_after_a_stop_of_all_keeps_its_keys() {
    for seed in seeds(2) {
        let mut world = World::new(Shape::THREE, seed);
        for node in 1..=3 {
            world.stop(node);
        }
        world.wait_for_exit(&[1, 2, 3]);
        let late = 1 + world.random.below(3) as u8;
        for node in (1..=3).filter(|node| *node != late) {
            world.start(node);
        }
        world.run_for(secs(25));
        world.start(late);
        world.check_all_keys();
    }
}

#[test]
fn any_four_of_six_nodes_are_a_majority_after_stops_in_quick_succession() {
    for away in [[1, 2], [3, 4], [5, 6]] {
        let mut world = World::new(Shape::SIX, larder_testing::seed());
        world.run_for(secs(3));
        for node in 1..=6 {
            world.stop(node);
            world.run_for(ms(200));
        }
        world.wait_for_exit(&world.nodes());
        let started_ms = world.network.time().as_millis() as u64;
        for node in (1..=6).filter(|node| !away.contains(node)) {
            world.start(node);
        }
        world.run_until("a start is in the log", secs(10), |world| {
            world.topology().unwrap().nodes().values().any(|node| node.facts.incarnation > started_ms)
        });
    }
}

#[test]
fn a_replica_that_hung_during_a_stop_does_not_replace_its_primary() {
    for seed in seeds(2) {
        let mut world = World::new(Shape::SIX, seed);
        let (primary, replica) = first_pair(&world);
        pause(&mut world, replica, secs(20));
        world.run_for(secs(1));
        world.stop(primary);
        world.wait_for_exit(&[primary]);
        world.run_for(secs(35));
        world.start(primary);
        world.check_all_keys();
    }
}

#[test]
fn slots_that_have_not_moved_in_time_stay_with_their_node() {
    for seed in seeds(2) {
        let mut world = World::new(Shape::THREE, seed);
        let topology = world.topology().unwrap();
        let shard = topology.owner(larder_wire::slot::of(b"key:0")).unwrap();
        let node = number_of(topology.shard(shard).unwrap().primary);
        world.network.set_link(node, Link { time_per_kilobyte: ms(20), ..VERY_SLOW });
        world.stop(node);
        world.wait_for_exit(&[node]);
        world.run_for(secs(15));
        assert!(world.topology().unwrap().has_slots(shard));
        world.network.set_link(node, Link::default());
        world.start(node);
        world.check_all_keys();
    }
}

#[test]
fn a_primary_with_a_full_disk_yields_to_its_replica() {
    for seed in seeds(2) {
        let mut world = World::new(Shape::SIX, seed);
        let (primary, replica) = first_pair(&world);
        world.files(primary).reserve = Some(RESERVE_BYTES);
        world.process(primary).unwrap().is_save_due = true;
        world.run_until("the replica has the shard", secs(10), |world| first_pair(world).0 == replica);
        world.stop(primary);
        world.wait_for_exit(&[primary]);
        world.check_all_keys();
        assert!(world.clients.longest_outage < secs(5), "{:?}", world.clients.longest_outage);
    }
}

#[test]
fn nodes_that_stop_one_after_the_other_leave_all_keys_and_a_majority_behind() {
    for seed in seeds(2) {
        let mut world = World::new(FIVE, seed);
        for node in [5, 4] {
            world.stop(node);
            world.wait_for_exit(&[node]);
        }
        world.check_all_keys();
        // This needs a majority of the voters among the other two.
        world.stop(3);
        world.wait_for_exit(&[3]);
        world.check_all_keys();
    }
}

#[test]
fn drained_replicas_leave_no_shard_with_one_copy() {
    for seed in seeds(2) {
        let mut world = World::new(Shape::SIX, seed);
        let replicas: Vec<_> = world.topology().unwrap().shards().values().flat_map(|it| it.replicas.clone()).collect();
        for replica in &replicas[..2] {
            world.drain(number_of(*replica)).unwrap();
        }
        world.run_until("two shards remain", secs(60), |world| {
            let topology = world.topology().unwrap();
            let is_free =
                replicas[..2].iter().all(|replica| topology.node(*replica).is_none_or(|it| it.shard.is_none()));
            is_free && world.is_settled() && topology.shards().values().all(|shard| shard.replicas.len() == 1)
        });
        world.check_all_keys();
    }
}

#[test]
fn a_rolling_restart_hardly_delays_a_request() {
    for shape in [Shape::THREE, Shape::SIX, QUORUM] {
        for seed in seeds(1) {
            let mut world = World::new(shape, seed);
            for node in world.nodes() {
                restart(&mut world, node);
                world.run_for(secs(3));
                world.run_until("the node is back", secs(30), World::is_settled);
            }
            world.check_all_keys();
            // A client of the simulation waits a second on average until it tries a key again.
            assert!(world.clients.longest_outage < SHUTDOWN_TIMEOUT, "{shape:?}: {:?}", world.clients.longest_outage);
        }
    }
}

/// Something that ends by itself.
#[derive(Clone, Copy)]
enum Repair {
    Start(u8),
    Link(u8),
    Disk(u8),
}

/// A history of random events.
struct History {
    world: World,
    /// With the times at which they are due.
    repairs: Vec<(Duration, Repair)>,
    has_crashes: bool,
}

impl History {
    fn play(seed: u64, has_crashes: bool) -> World {
        let shapes = [Shape::THREE, Shape::SIX, FIVE, AWAITING, PAIRS, QUORUM];
        let world = World::new(shapes[seed as usize % shapes.len()], seed);
        let mut history = History { world, repairs: Vec::new(), has_crashes };
        for _ in 0..10 {
            history.cause_event();
            let longest = *history.world.random.pick(&[&100, &2000, &8000]);
            for _ in 0..history.world.random.below(longest) / 10 {
                history.step();
            }
        }
        while !history.repairs.is_empty() {
            history.step();
        }
        let mut world = history.world;
        world.check_all_keys();
        world.run_until("the cluster has settled", secs(90), World::is_settled);
        world.check_all_keys();
        world
    }

    fn step(&mut self) {
        let world = &mut self.world;
        world.step();
        let (now, running) = (world.network.time(), world.running());
        let is_possible = |repair: &Repair, world: &mut World| match *repair {
            // A stop may still be in progress, or have been cancelled.
            Repair::Start(node) => {
                world.process(node).is_none_or(|process| process.engine.life.lock().request.is_none())
            }
            Repair::Link(_) | Repair::Disk(_) => true,
        };
        for (at, repair) in std::mem::take(&mut self.repairs) {
            match repair {
                _ if now < at || !is_possible(&repair, world) => self.repairs.push((at, repair)),
                Repair::Start(node) if running.contains(&node) => {}
                Repair::Start(node) => world.start(node),
                Repair::Link(node) => world.network.set_link(node, Link::default()),
                Repair::Disk(node) => world.files(node).reserve = None,
            }
        }
    }

    fn repair_later(&mut self, repair: Repair) {
        let longest = *self.world.random.pick(&[&1000, &10_000, &30_000]);
        self.repairs.push((self.world.network.time() + ms(self.world.random.below_u64(longest)), repair));
    }

    fn stop(&mut self, node: u8) {
        self.world.stop(node);
        self.repair_later(Repair::Start(node));
    }

    fn cause_event(&mut self) {
        let world = &mut self.world;
        let nodes = world.nodes();
        let node = nodes[world.random.below(nodes.len())];
        match world.random.below(if self.has_crashes { 16 } else { 12 }) {
            0..3 => self.stop(node),
            3 => nodes.into_iter().for_each(|node| self.stop(node)),
            4 => {
                let other = nodes[world.random.below(nodes.len())];
                self.stop(node);
                self.stop(other);
            }
            5 => {
                let slow = Link { delay: ms(world.random.below_u64(60)), time_per_kilobyte: ms(1), is_cut: false };
                let link = *world.random.pick(&[&slow, &VERY_SLOW]);
                tracing::info!(node, "has a slow link: {link:?}");
                world.network.set_link(node, link);
                self.repair_later(Repair::Link(node));
            }
            6 => {
                let reserve = *world.random.pick(&[&0, &RESERVE_BYTES, &RESERVE_BYTES]);
                tracing::info!(node, reserve, "has a full disk");
                world.files(node).reserve = Some(reserve);
                world.process(node).into_iter().for_each(|process| process.is_save_due = true);
                self.repair_later(Repair::Disk(node));
            }
            7 => {
                let time = ms(world.random.below_u64(4000));
                world.files(node).snapshot_time = time;
            }
            8 => world.process(node).into_iter().for_each(|process| process.is_save_due = true),
            9 if nodes.len() < 7 => world.start(nodes.len() as u8 + 1),
            9 | 10 => drop(world.drain(node)),
            11 => self.hang_replica(node),
            _ => self.crash(node),
        }
    }

    fn hang_replica(&mut self, node: u8) {
        let topology = self.world.topology().unwrap_or_default();
        let is_replica = topology.shards().values().any(|shard| shard.replicas.contains(&id(node)));
        // A replica that takes its shard now would hang as a primary.
        if is_replica && self.world.is_settled() {
            let time = ms(self.world.random.below_u64(20_000));
            pause(&mut self.world, node, time);
            self.repairs.push((self.world.network.time() + time, Repair::Link(node)));
        }
    }

    /// At `quorum`, only one node fails at a time, and nothing may be lost.
    fn crash(&mut self, node: u8) {
        let world = &mut self.world;
        if world.shape.is_quorum && (!self.repairs.is_empty() || !world.is_settled()) {
            return;
        }
        match world.random.below(if world.shape.is_quorum { 3 } else { 1 }) {
            0 => {
                world.kill(node);
                self.repair_later(Repair::Start(node));
            }
            1 => {
                tracing::info!(node, "is cut off");
                world.network.set_link(node, Link { is_cut: true, ..Link::default() });
                self.repair_later(Repair::Link(node));
            }
            _ => {
                let time = ms(world.random.below_u64(10_000));
                pause(world, node, time);
                self.repairs.push((world.network.time() + time, Repair::Link(node)));
            }
        }
    }
}

#[test]
fn random_stops_lose_nothing() {
    for seed in seeds(12) {
        History::play(seed, false);
    }
}

#[test]
fn random_crashes_lose_only_what_the_manual_says() {
    for seed in seeds(12) {
        History::play(seed, true);
    }
}

#[test]
fn a_seed_has_one_history() {
    let seed = larder_testing::seed();
    let [one, other] = [seed, seed].map(|seed| History::play(seed, true));
    assert_eq!((one.network.time(), one.clients.writes), (other.network.time(), other.clients.writes));
}
