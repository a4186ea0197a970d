//! The zones of the shards, for different orders in which nodes join.

use crate::id::Id;
use crate::orchestrator::{MemberNumbers, NodeReport, Orchestrator, OrchestratorSettings, ProposedChange};
use crate::topology::{NodeEndpoint, NodeFacts, Topology, TopologyChange};
use std::collections::BTreeSet;
use std::time::Duration;

/// A cluster without slots, whose nodes never fail.
struct GrowingCluster {
    topology: Topology,
    orchestrator: Orchestrator,
    now: Duration,
}

impl GrowingCluster {
    fn new(replicas_wanted: u8) -> GrowingCluster {
        let orchestrator = Orchestrator::new(Duration::ZERO, OrchestratorSettings::default());
        let mut cluster = GrowingCluster { topology: Topology::default(), orchestrator, now: Duration::ZERO };
        cluster.apply(&TopologyChange::FoundCluster { cluster: Id::new([99; 20]), first: 0, replicas_wanted });
        cluster
    }

    fn apply(&mut self, change: &TopologyChange) {
        self.topology.apply(self.topology.epoch() + 1, change).expect("the change fits");
    }

    /// Adds a node for each letter, which names its zone.
    fn join(&mut self, zones: &str) -> Vec<Id> {
        let join = |zone: char| {
            let number = self.topology.nodes().len() as u8 + 1;
            let node = Id::new([number; 20]);
            let address = NodeEndpoint { host: format!("node{number}"), port: 1, bus_port: 2 };
            let zone = zone.to_string();
            let facts = NodeFacts { address, incarnation: 1, is_witness: false, weight: 100, zone, client_ports: None };
            self.apply(&TopologyChange::Join { node, number: None, facts });
            node
        };
        zones.chars().map(join).collect()
    }

    /// Applies the leader's changes of roles until there are no more. Replicas catch up only while it has none.
    fn settle(&mut self) {
        for _ in 0..200 {
            if !self.change_roles() && !self.sync_replicas() {
                return;
            }
        }
        panic!("the roles keep changing: {}", self.zones());
    }

    fn change_roles(&mut self) -> bool {
        self.now += Duration::from_millis(100);
        let epoch = self.topology.epoch();
        for node in self.topology.nodes().keys() {
            let report = NodeReport {
                node: *node,
                incarnation: 1,
                epoch,
                contact: Default::default(),
                state: Default::default(),
            };
            self.orchestrator.handle_report(self.now, &self.topology, &MemberNumbers::default(), report);
        }
        let members = MemberNumbers { voters: BTreeSet::from([1]), ..MemberNumbers::default() };
        for proposed in self.orchestrator.decide(self.now, &self.topology, &members) {
            let ProposedChange::Change(change) = proposed else { continue };
            match &change {
                TopologyChange::NewShard { .. } | TopologyChange::Attach { .. } => self.apply(&change),
                TopologyChange::Detach { shard, node } => {
                    let in_sync = &self.topology.shard(*shard).expect("the shard exists").in_sync;
                    let copies_wanted = usize::from(self.topology.replicas_wanted()) + 1;
                    assert!(!in_sync.contains(node) || in_sync.len() > copies_wanted, "a shard loses a copy");
                    self.apply(&change);
                }
                _ => {}
            }
        }
        self.topology.epoch() != epoch
    }

    fn sync_replicas(&mut self) -> bool {
        let before = self.topology.clone();
        for (id, shard) in before.shards() {
            for node in shard.replicas.difference(&shard.in_sync) {
                let data_epoch = before.node(*node).expect("it has joined").data_epoch;
                let epoch = shard.epoch;
                self.apply(&TopologyChange::SetInSync { shard: *id, epoch, node: *node, data_epoch, is_in: true });
            }
        }
        self.topology.epoch() != before.epoch()
    }

    /// The zones of each shard's members, sorted, such as `ab ac`.
    fn zones(&self) -> String {
        let zone = |id: Id| self.topology.node(id).expect("it has joined").facts.zone.as_str();
        let mut shards = Vec::new();
        for shard in self.topology.shards().values() {
            let mut zones: Vec<&str> = shard.members().map(zone).collect();
            zones.sort_unstable();
            shards.push(zones.concat());
        }
        shards.sort_unstable();
        shards.join(" ")
    }
}

#[test]
fn shards_span_the_zones_in_whatever_order_nodes_join() {
    // The nodes of one word join together.
    for (replicas, order, expected) in [
        (1, "aabbcc", "ab ac bc"),
        (1, "aa bb cc", "ab ac bc"),
        (1, "a a b b c c", "ab ac bc"),
        (1, "aaa bbb", "ab ab ab"),
        (2, "aaabbbccc", "abc abc abc"),
        (2, "aaa bbb ccc", "abc abc abc"),
        (2, "aaa bbbccc", "abc abc abc"),
        (2, "a a a b b b c c c", "abc abc abc"),
        (2, "aaaaaa bbbbbb cccccc", "abc abc abc abc abc abc"),
        (2, "abc aaa", "aab aac"),
    ] {
        let mut cluster = GrowingCluster::new(replicas);
        for zones in order.split(' ') {
            cluster.join(zones);
            cluster.settle();
        }
        assert_eq!(cluster.zones(), expected, "{order}");
    }
}

#[test]
fn one_spare_node_repairs_shards_that_are_confined_to_a_zone() {
    let mut cluster = GrowingCluster::new(1);
    for zones in ["aa", "bb", "cc"] {
        let mut replicas = cluster.join(zones);
        let primary = replicas.remove(0);
        cluster.apply(&TopologyChange::NewShard { primary, replicas });
    }
    cluster.settle();
    assert_eq!(cluster.zones(), "aa bb cc", "no shard gives up a copy");
    cluster.join("a");
    cluster.settle();
    let zones = cluster.zones();
    assert!(zones.split(' ').all(|shard| shard.chars().collect::<BTreeSet<char>>().len() > 1), "{zones}");
}
