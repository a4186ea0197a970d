//! Leases under exact schedules. Node 1 is the primary, node 2 its replica, and nodes 3 to 5 vote.

use super::{LeaseView, ShardLeases};
use crate::id::{Id, ShardId};
use crate::topology::{NodeEndpoint, NodeFacts, Topology, TopologyChange};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const SHARD: ShardId = ShardId(1);
const ALL: &[u8] = &[1, 2, 3, 4, 5];

fn id(node: u8) -> Id {
    Id::new([node; 20])
}

fn join(node: u8, incarnation: u64) -> TopologyChange {
    let address = NodeEndpoint { host: format!("h{node}"), port: 1, bus_port: 2 };
    let facts =
        NodeFacts { address, incarnation, is_witness: false, weight: 100, zone: String::new(), client_ports: None };
    TopologyChange::Join { node: id(node), number: None, facts }
}

struct LeaseNetwork {
    now: Duration,
    topology: Topology,
    nodes: BTreeMap<u8, ShardLeases>,
}

impl LeaseNetwork {
    /// All nodes know the topology, and none has asked yet.
    fn new() -> LeaseNetwork {
        let now = Duration::from_secs(10);
        let incarnation = 1;
        let nodes = ALL.iter().map(|node| (*node, ShardLeases::new(now, (id(*node), incarnation), false))).collect();
        let mut network = LeaseNetwork { now, topology: Topology::default(), nodes };
        network.commit(TopologyChange::FoundCluster { cluster: id(9), first: 0, replicas_wanted: 1 }, &[]);
        ALL.iter().for_each(|node| network.commit(join(*node, incarnation), &[]));
        network.commit(TopologyChange::NewShard { primary: id(1), replicas: vec![id(2)] }, &[]);
        let data_epoch = network.topology.nodes()[&id(2)].data_epoch;
        let epoch = network.epoch();
        network.commit(TopologyChange::SetInSync { shard: SHARD, epoch, node: id(2), data_epoch, is_in: true }, ALL);
        network
    }

    /// Node 1 serves, and has not needed the voters for some time.
    fn serving() -> LeaseNetwork {
        let mut network = LeaseNetwork::new();
        network.run(3000, &[ALL]);
        assert_eq!(network.writer(), Some(1));
        network
    }

    fn node(&mut self, node: u8) -> &mut ShardLeases {
        self.nodes.get_mut(&node).expect("it exists")
    }

    fn epoch(&self) -> u64 {
        self.topology.shards()[&SHARD].epoch
    }

    fn view(&self) -> LeaseView {
        LeaseView::new(Arc::new(self.topology.clone()), [3, 4, 5].into())
    }

    fn show(&mut self, node: u8, view: LeaseView) {
        let now = self.now;
        self.node(node).set_view(now, view);
    }

    /// Applies a change, of which only these nodes learn.
    fn commit(&mut self, change: TopologyChange, informed: &[u8]) {
        self.topology.apply(self.topology.epoch() + 1, &change).expect("it fits");
        informed.iter().for_each(|node| self.show(*node, self.view()));
    }

    fn promote_replica(&mut self, informed: &[u8]) {
        self.commit(TopologyChange::Promote { shard: SHARD, epoch: self.epoch(), node: id(2), forced: true }, informed);
    }

    /// Returns the new incarnation.
    fn restart(&mut self, node: u8) -> u64 {
        let incarnation = 2;
        self.nodes.insert(node, ShardLeases::new(self.now, (id(node), incarnation), true));
        incarnation
    }

    /// Runs for some milliseconds. Messages arrive at once within each group, and are lost otherwise.
    fn run(&mut self, millis: u64, groups: &[&[u8]]) {
        for _ in 0..millis / 10 {
            self.now += Duration::from_millis(10);
            let now = self.now;
            for &from in ALL.iter().chain(ALL) {
                self.node(from).tick(now);
                for (to, message) in self.node(from).take_messages() {
                    let to = to.bytes()[0];
                    if groups.iter().any(|group| group.contains(&from) && group.contains(&to)) {
                        self.node(to).receive(now, id(from), message);
                    }
                }
                self.writer();
            }
        }
    }

    /// The node that may accept writes. Panics if there are two.
    fn writer(&self) -> Option<u8> {
        let serving = self.nodes.iter().filter(|(_, leases)| leases.writable_shard(self.now).is_some());
        let writers: Vec<u8> = serving.map(|(node, _)| *node).collect();
        assert!(writers.len() < 2, "nodes {writers:?} serve at {:?}", self.now);
        writers.first().copied()
    }

    #[track_caller]
    fn check(&mut self, millis: u64, groups: &[&[u8]], writer: Option<u8>) {
        self.run(millis, groups);
        assert_eq!(self.writer(), writer);
    }
}

#[test]
fn the_first_lease_needs_the_voters_and_later_ones_only_the_members() {
    let mut network = LeaseNetwork::new();
    network.check(3000, &[&[1, 2, 3]], None);
    network.check(300, &[&[1, 2, 3, 4]], Some(1));
    network.check(10_000, &[&[1, 2]], Some(1));
}

#[test]
fn a_majority_of_the_voters_stands_in_for_a_silent_member() {
    let mut network = LeaseNetwork::serving();
    (0..500).for_each(|_| network.check(10, &[&[1, 3, 4]], Some(1)));
    network.check(900, &[&[1, 3]], None);
}

#[test]
fn a_successor_waits_until_its_own_promise_has_expired() {
    let mut network = LeaseNetwork::serving();
    network.promote_replica(&[2, 3, 4, 5]);
    network.check(500, &[ALL], Some(1));
    network.check(700, &[ALL], Some(2));
}

#[test]
fn a_successor_waits_until_the_promises_of_the_voters_have_expired() {
    let mut network = LeaseNetwork::serving();
    network.check(3000, &[&[1, 3, 4, 5]], Some(1));
    network.promote_replica(&[2, 3, 4, 5]);
    network.check(500, &[ALL], Some(1));
    network.check(700, &[ALL], Some(2));
}

#[test]
fn a_successor_need_not_wait_for_a_relinquished_lease() {
    let mut network = LeaseNetwork::serving();
    let epoch = network.epoch();
    network.node(1).relinquish(epoch);
    network.check(10, &[ALL], None);
    network.promote_replica(ALL);
    network.check(20, &[ALL], Some(2));
}

#[test]
fn a_restarted_successor_waits_for_its_forgotten_promise_to_a_removed_primary() {
    let mut network = LeaseNetwork::serving();
    let others: &[u8] = &[2, 3, 4, 5];
    network.commit(TopologyChange::Forget { node: id(1), forced: true }, others);
    let incarnation = network.restart(2);
    network.commit(join(2, incarnation), others);
    network.promote_replica(others);
    network.check(500, &[others], Some(1));
    network.check(2500, &[others], Some(2));
}

#[test]
fn a_voter_that_restarts_with_an_earlier_topology_does_not_revive_a_removed_primary() {
    let mut network = LeaseNetwork::serving();
    let before = network.view();
    network.commit(TopologyChange::Forget { node: id(1), forced: true }, &[2, 3, 4]);
    network.check(3000, &[&[2, 3, 4], &[1, 5]], Some(2));
    // The last entry is in its log, but not the fact that it is committed.
    network.restart(4);
    network.show(4, before);
    network.check(5000, &[&[2, 3], &[1, 4, 5]], Some(2));
}

#[test]
fn an_epoch_that_may_go_on_after_a_recovery_is_not_released() {
    let mut network = LeaseNetwork::serving();
    network.show(1, LeaseView::default());
    assert_eq!(network.writer(), None);
    assert_eq!(network.node(1).take_messages(), []);
    network.show(1, network.view());
    network.check(300, &[ALL], Some(1));
}
