//! The leases and the leader together, on three nodes that each vote and have a shard. Node 1 leads.

use crate::id::{Id, ShardId};
use crate::orchestrator::{MemberNumbers, NodeReport, Orchestrator, OrchestratorSettings, ProposedChange};
use crate::shard_lease::{LeaseView, PrimaryContact, ShardLeases};
use crate::slot_ranges::SlotRanges;
use crate::topology::{NodeEndpoint, NodeFacts, Topology, TopologyChange, decode_change, encode_change};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const DELAY: Duration = Duration::from_secs(10);
const STEP_MS: u64 = 100;

/// The shard of node 3.
const SHARD: ShardId = ShardId(3);

fn id(node: u8) -> Id {
    Id::new([node; 20])
}

struct ThreeShards {
    topology: Topology,
    orchestrator: Orchestrator,
    leases: BTreeMap<u8, ShardLeases>,
    /// The nodes that node 3 does not reach. It follows the log only while it reaches the leader.
    unreachable: BTreeSet<u8>,
    now: Duration,
}

impl ThreeShards {
    fn start(delay: Option<Duration>) -> ThreeShards {
        let now = Duration::from_secs(100);
        let mut cluster = ThreeShards {
            topology: Topology::default(),
            orchestrator: Orchestrator::new(now, OrchestratorSettings::default()),
            leases: BTreeMap::new(),
            unreachable: BTreeSet::new(),
            now,
        };
        cluster.apply(&TopologyChange::FoundCluster { cluster: id(99), first: 0, replicas_wanted: 0 });
        for node in 1..=3u8 {
            let facts = NodeFacts {
                address: NodeEndpoint { host: "h".into(), port: node.into(), bus_port: 0 },
                incarnation: 1,
                is_witness: false,
                weight: 100,
                zone: String::new(),
                client_ports: None,
            };
            cluster.apply(&TopologyChange::Join { node: id(node), number: None, facts });
            cluster.apply(&TopologyChange::NewShard { primary: id(node), replicas: Vec::new() });
            if let Some(after) = delay {
                cluster.apply(&TopologyChange::SetAbandonDelay { node: id(node), incarnation: 1, after });
            }
            let leases = ShardLeases::new(now, (id(node), 1), false).with_abandon_delay(delay);
            cluster.leases.insert(node, leases);
        }
        let slots = SlotRanges::checked(&[(0, 99)]).unwrap();
        cluster.apply(&TopologyChange::PlaceSlots { slots, primary: id(3), may_move: false });
        cluster.run(3000);
        assert!(cluster.is_serving());
        cluster
    }

    fn apply(&mut self, change: &TopologyChange) {
        assert_eq!(&decode_change(&encode_change(change)).unwrap(), change);
        self.topology.apply(self.topology.epoch() + 1, change).unwrap();
        assert_eq!(Topology::decode(&self.topology.encode()).unwrap(), self.topology);
    }

    fn is_serving(&self) -> bool {
        self.leases[&3].writable_shard(self.now).is_some_and(|(shard, _)| shard == SHARD)
    }

    fn is_suspended(&self) -> bool {
        self.topology.shard(SHARD).is_some_and(|shard| !shard.has_valid_primary())
    }

    fn is_linked(&self, one: u8, other: u8) -> bool {
        one.max(other) != 3 || !self.unreachable.contains(&one.min(other))
    }

    fn run(&mut self, ms: u64) {
        (0..ms / STEP_MS).for_each(|_| self.step());
    }

    fn run_until_suspended(&mut self) {
        for _ in 0..110 {
            self.step();
            if self.is_suspended() {
                return;
            }
        }
        panic!("the shard is not suspended");
    }

    fn step(&mut self) {
        self.now += Duration::from_millis(STEP_MS);
        let (now, voters) = (self.now, BTreeSet::from([1, 2, 3]));
        let following: Vec<u8> = (1..=3).filter(|node| self.is_linked(*node, 1)).collect();
        for (node, leases) in &mut self.leases {
            if following.contains(node) && leases.topology().epoch() != self.topology.epoch() {
                leases.set_view(now, LeaseView::new(Arc::new(self.topology.clone()), voters.clone()));
            }
            leases.tick(now);
        }
        // Requests, then replies.
        for from in [1, 2, 3, 1, 2, 3] {
            for (to, message) in self.leases.get_mut(&from).unwrap().take_messages() {
                let to = to.bytes()[0];
                if self.is_linked(from, to) {
                    self.leases.get_mut(&to).unwrap().receive(now, id(from), message);
                }
            }
        }
        for node in following {
            let epoch = self.topology.epoch();
            let report = NodeReport {
                node: id(node),
                incarnation: 1,
                epoch,
                contact: PrimaryContact::default(),
                state: Default::default(),
            };
            self.orchestrator.handle_report(now, &self.topology, &MemberNumbers::default(), report);
            if let Some(quiet) = self.leases[&node].quiet_shards(now) {
                self.orchestrator.note_quiet_shards(now, id(node), quiet);
            }
        }
        let members = MemberNumbers { voters, ..MemberNumbers::default() };
        for proposed in self.orchestrator.decide(now, &self.topology, &members) {
            match proposed {
                ProposedChange::Change(TopologyChange::BeginMove { .. }) | ProposedChange::Voters(_) => {}
                ProposedChange::Change(change) => self.apply(&change),
            }
        }
        assert!(self.topology.shard(SHARD).is_some() || !self.is_serving(), "two writers");
    }
}

#[test]
fn a_shard_that_is_cut_off_stops_and_then_loses_its_slots() {
    let mut cluster = ThreeShards::start(Some(DELAY));
    let slots = cluster.topology.slots_of(SHARD).len() as u64;
    cluster.unreachable = BTreeSet::from([1, 2]);
    cluster.run(6000);
    assert!(cluster.is_serving());
    cluster.run(3000);
    assert!(!cluster.is_serving() && !cluster.is_suspended());
    cluster.run(2000);
    assert_eq!((cluster.topology.shard(SHARD), cluster.topology.abandoned_slots_total()), (None, slots));
    assert!(cluster.topology.slots().owners().iter().all(Option::is_some));

    cluster.unreachable.clear();
    cluster.run(1000);
    assert!(!cluster.topology.is_primary(id(3)), "it still has the keys");
    let data_epoch = cluster.topology.node(id(3)).unwrap().data_epoch;
    cluster.apply(&TopologyChange::DiscardData { node: id(3), data_epoch });
    cluster.run(1000);
    assert!(cluster.topology.is_primary(id(3)));
}

#[test]
fn without_the_setting_a_shard_serves_alone() {
    let mut cluster = ThreeShards::start(None);
    cluster.unreachable = BTreeSet::from([1, 2]);
    cluster.run(15_000);
    assert!(cluster.is_serving() && !cluster.is_suspended());
}

#[test]
fn a_node_with_another_protocol_version_keeps_its_slots_while_it_runs() {
    let mut cluster = ThreeShards::start(Some(DELAY));
    cluster.unreachable = BTreeSet::from([1, 2]);
    for _ in 0..30 {
        cluster.orchestrator.note_other_version(cluster.now, id(3));
        cluster.run(1000);
    }
    assert_eq!(cluster.orchestrator.nodes_of_other_version(cluster.now), [id(3)].into());
    cluster.run(8000);
    assert!(cluster.orchestrator.nodes_of_other_version(cluster.now).is_empty(), "it may have lost power");
    assert!(!cluster.is_suspended() && cluster.topology.shard(SHARD).is_some(), "it has the time to restart");
    cluster.run(2000);
    assert_eq!(cluster.topology.shard(SHARD), None);
}

#[test]
fn a_shard_that_only_the_leader_misses_goes_on() {
    let mut cluster = ThreeShards::start(Some(DELAY));
    cluster.unreachable = BTreeSet::from([1]);
    cluster.run(15_000);
    assert!(cluster.is_serving() && cluster.topology.shard(SHARD).unwrap().has_valid_primary());
}

#[test]
fn a_primary_that_returns_after_the_suspension_keeps_its_slots() {
    let mut cluster = ThreeShards::start(Some(DELAY));
    cluster.unreachable = BTreeSet::from([1, 2]);
    cluster.run_until_suspended();
    let late = TopologyChange::AbandonShard { shard: SHARD, epoch: cluster.topology.shard(SHARD).unwrap().epoch };
    cluster.unreachable.clear();
    cluster.run(1000);
    assert!(cluster.is_serving());
    assert!(cluster.topology.apply(1000, &late).is_err());
}

#[test]
fn a_promise_just_before_the_suspension_delays_the_abandonment() {
    let mut cluster = ThreeShards::start(Some(DELAY));
    cluster.unreachable = BTreeSet::from([1]);
    cluster.run(11_000);
    let epoch = cluster.topology.shard(SHARD).unwrap().epoch;
    cluster.apply(&TopologyChange::SuspendShard { shard: SHARD, epoch });
    cluster.run(5000);
    assert!(cluster.is_serving() && cluster.is_suspended());
    cluster.run(5000);
    assert_eq!(cluster.topology.shard(SHARD), None);
}

#[test]
fn a_shard_is_awaited_unless_most_voters_have_seen_it_serve_since_their_start() {
    let mut cluster = ThreeShards::start(Some(DELAY));
    cluster.unreachable = BTreeSet::from([1]);
    cluster.run(11_000);
    cluster.unreachable.insert(2);
    cluster.leases.insert(2, ShardLeases::new(cluster.now, (id(2), 1), true).with_abandon_delay(Some(DELAY)));
    cluster.run(60_000);
    assert!(cluster.topology.shard(SHARD).unwrap().has_valid_primary());
}

#[test]
fn a_shard_that_has_stopped_in_order_is_awaited() {
    let mut cluster = ThreeShards::start(Some(DELAY));
    cluster.unreachable = BTreeSet::from([1, 2]);
    cluster.run(4000);
    let epoch = cluster.topology.shard(SHARD).unwrap().epoch;
    cluster.apply(&TopologyChange::StopShard { shard: SHARD, epoch, last: epoch });
    cluster.run(60_000);
    assert!(cluster.is_suspended());
}
