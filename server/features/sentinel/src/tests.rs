//! The choice of the primary, and the events. `faults/cluster/sentinel.rs` tests the port on running nodes.

use crate::answer::{Answer, ClusterState, NoAnswer};
use crate::events;
use larder_cluster::announced_ports::{AnnouncedPorts, PortDirectory, PortPair};
use larder_cluster::id::ShardId;
use larder_cluster::topology::TopologyChange;
use larder_engine::cluster::{Health, PeerStatus, PeerStatuses};
use larder_pipeline::testing::{TestClient, id};

/// What node 1 knows. The nodes 1 and 3 are primaries, 2 and 4 their replicas, and 5 is a witness.
struct Knowledge {
    node: TestClient,
    peers: PeerStatuses,
    ports: PortDirectory,
}

fn ports_of(number: u8) -> AnnouncedPorts {
    let pair = |base: u16| PortPair { plain: base + u16::from(number), tls: base + 10 + u16::from(number) };
    AnnouncedPorts { forward: pair(7100), sentinel: pair(7200), is_announced_as_replica: true, is_stopping: false }
}

impl Knowledge {
    fn new() -> Knowledge {
        let mut known =
            Knowledge { node: TestClient::in_cluster(), peers: PeerStatuses::new(), ports: PortDirectory::default() };
        for number in 1..=5 {
            known.announce(number, ports_of(number));
        }
        known
    }

    fn announce(&mut self, number: u8, ports: AnnouncedPorts) {
        let view = self.node.node.cluster.view();
        self.ports.insert(id(number), view.topology.node(id(number)).unwrap().facts.incarnation, ports);
    }

    fn fail(&mut self, number: u8) {
        self.peers.insert(id(number), PeerStatus { health: Health::Failed, offset: 0, last_seen_ms: 1 });
    }

    fn promote_replica(&self) {
        let epoch = self.node.node.cluster.view().own_shard().unwrap().epoch;
        self.node.change(&[TopologyChange::Promote { shard: ShardId(1), epoch, node: id(2), forced: false }]);
    }

    fn answer(&self) -> Result<Answer, NoAnswer> {
        ClusterState { view: &self.node.node.cluster.view(), peers: &self.peers, ports: &self.ports }.answer()
    }

    fn named_port(&self) -> Result<u16, NoAnswer> {
        self.answer().map(|answer| answer.primary.forward_port(false))
    }
}

#[test]
fn the_first_served_shard_has_the_primary() {
    let mut known = Knowledge::new();
    assert_eq!(known.named_port(), Ok(7101));
    known.fail(1);
    assert_eq!(known.named_port(), Ok(7103));
    known.fail(3);
    assert_eq!(known.named_port(), Ok(7101));
    assert!(known.answer().unwrap().primary.down_since_ms.is_some());
}

#[test]
fn a_stopping_primary_is_named_only_if_a_replica_will_take_over() {
    let mut known = Knowledge::new();
    known.announce(1, AnnouncedPorts { is_stopping: true, ..ports_of(1) });
    assert_eq!(known.named_port(), Ok(7103));
    known.node.set_in_sync(2);
    assert_eq!(known.named_port(), Ok(7101));
    known.promote_replica();
    assert_eq!(known.named_port(), Ok(7102));
    assert!(known.answer().unwrap().replicas.is_empty());
}

#[test]
fn a_restarted_node_keeps_its_ports_and_is_no_longer_stopping() {
    let mut known = Knowledge::new();
    known.announce(2, AnnouncedPorts { is_stopping: true, ..ports_of(2) });
    known.node.register(2, 2);
    assert_eq!(known.ports.missing(&known.node.node.cluster.view().topology), [id(2)]);
    assert_eq!(known.answer().unwrap().replicas[0].forward_port(false), 7102);
}

#[test]
fn another_node_stands_in_for_primaries_without_the_port() {
    let mut known = Knowledge::new();
    for (number, expected) in [(1, Ok(7103)), (3, Ok(7102)), (2, Ok(7104)), (4, Ok(7105))] {
        known.announce(number, AnnouncedPorts::default());
        assert_eq!(known.named_port(), expected);
    }
    known.fail(5);
    assert_eq!(known.named_port(), Err(NoAnswer::NoForwardPort));
}

#[test]
fn a_node_does_not_guess_while_it_lacks_the_ports_of_the_primary() {
    let mut known = Knowledge::new();
    known.ports = PortDirectory::default();
    known.announce(3, ports_of(3));
    assert_eq!(known.named_port(), Err(NoAnswer::Starting));
    known.fail(1);
    assert_eq!(known.named_port(), Ok(7103));
}

#[test]
fn a_primary_with_one_forward_port_is_named_by_it() {
    let mut known = Knowledge::new();
    assert_eq!(known.answer().unwrap().primary.forward_port(true), 7111);
    known.announce(1, AnnouncedPorts { forward: PortPair { plain: 0, tls: 7111 }, ..ports_of(1) });
    assert_eq!(known.named_port(), Ok(7111));
}

#[test]
fn events_have_the_formats_of_sentinel() {
    let mut known = Knowledge::new();
    known.node.set_in_sync(2);
    let before = known.answer().unwrap();
    assert_eq!(events::between(&before, &before, "cache", false), []);
    known.promote_replica();
    let promoted = known.answer().unwrap();
    known.fail(1);
    let failed = known.answer().unwrap();
    let lines = |before, after| {
        let events = events::between(before, after, "cache", true);
        events.iter().map(|event| format!("{} {}", event.channel, event.message)).collect::<Vec<_>>()
    };
    let switch = "+switch-master cache 10.0.0.1 7111 10.0.0.2 7112";
    let down = "+sdown slave 10.0.0.1:7111 10.0.0.1 7111 @ cache 10.0.0.2 7112";
    assert_eq!(lines(&before, &promoted), [switch, "+slave slave 10.0.0.1:7111 10.0.0.1 7111 @ cache 10.0.0.2 7112"]);
    assert_eq!(lines(&promoted, &failed), [down]);
    assert_eq!(lines(&before, &failed), [switch, down]);
}
