//! Which node serves a slot, and which redirects.

use crate::testing::{TestClient, id};
use larder_cluster::id::ShardId;
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::TopologyChange;
use larder_engine::cluster::{AccessNeeded, ClusterView, KeySlots, SlotAccess};
use larder_engine::row::Flags;

const READS: AccessNeeded = AccessNeeded { allows_replica: true, needs_data: true, uses_tls: false };
const LEADS: AccessNeeded = AccessNeeded { allows_replica: false, needs_data: true, uses_tls: false };

fn slots(slots: &[u16]) -> Option<KeySlots> {
    KeySlots::of(slots.iter().copied())
}

/// The result for a node of [`TestClient::in_cluster`], by its number.
fn error_of(client: &TestClient, number: u8, leads: bool, at: &[u16], needed: AccessNeeded) -> String {
    let topology = client.node.cluster.view().topology.clone();
    let incarnation = topology.node(id(number)).map_or(0, |node| node.facts.incarnation);
    let view = ClusterView::new(1, (id(number), incarnation), topology);
    let result = SlotAccess { view: &view, leads }.admit(slots(at), needed);
    result.err().map_or_else(String::new, |error| error.to_string())
}

#[test]
fn slots_are_collected_in_the_order_of_keys() {
    assert_eq!(slots(&[]), None);
    assert_eq!(slots(&[7, 7]), Some(KeySlots { first: 7, crosses: false }));
    assert_eq!(slots(&[7, 7, 8]), Some(KeySlots { first: 7, crosses: true }));
    let merged = |one: &[u16], other: &[u16]| KeySlots::merged(slots(one), slots(other));
    for (one, other) in [(&[][..], &[7, 7][..]), (&[7], &[]), (&[7], &[7])] {
        assert_eq!(merged(one, other), slots(&[7]));
    }
    assert_eq!(merged(&[7], &[8]), slots(&[7, 8]));
    assert_eq!(merged(&[7], &[7, 8]), slots(&[7, 8]));
}

#[test]
fn flags_decide_which_members_may_serve() {
    let any = |flags: Flags, takes_replica, is_of_channels| {
        AccessNeeded::new(flags, takes_replica, is_of_channels, false).allows_replica
    };
    let (reads, sends) = (Flags::READONLY.union(Flags::FAST), Flags::PUBSUB.union(Flags::MAY_REPLICATE));
    assert!(any(reads, true, false) && !any(reads, false, false) && !any(Flags::WRITE, true, false));
    assert!(any(Flags::PUBSUB, false, true) && !any(sends, true, true));
}

#[test]
fn nodes_serve_or_redirect_by_slot() {
    let client = TestClient::in_cluster();
    let one = |slot| SlotRanges::checked(&[(slot, slot)]).expect("it is a slot");
    client.change(&[
        TopologyChange::BeginMove { slots: one(1), to: ShardId(2) },
        TopologyChange::BeginMove { slots: one(9001), to: ShardId(1) },
    ]);
    assert_eq!(error_of(&client, 2, false, &[0], READS), "MOVED 0 10.0.0.1:7001", "the replica lacks the data");
    client.set_in_sync(2);
    let down = "CLUSTERDOWN The cluster is down";
    let crosses = "CROSSSLOT Keys in request don't hash to the same slot";
    for (number, leads, at, needed, expected) in [
        (1, true, &[][..], LEADS, ""),
        (1, false, &[], LEADS, ""),
        (1, true, &[0, 0], LEADS, ""),
        (1, true, &[1], LEADS, ""),
        (1, true, &[9000], LEADS, "MOVED 9000 10.0.0.3:7003"),
        (1, true, &[9001], READS, "MOVED 9001 10.0.0.3:7003"),
        (1, true, &[0, 1], LEADS, crosses),
        (1, true, &[9000, 0], READS, crosses),
        (1, false, &[0], LEADS, down),
        (1, false, &[1], LEADS, down),
        (1, false, &[0], READS, ""),
        (1, false, &[9000], LEADS, "MOVED 9000 10.0.0.3:7003"),
        (2, false, &[0], LEADS, "MOVED 0 10.0.0.1:7001"),
        (2, false, &[0], READS, ""),
        (2, false, &[1], READS, ""),
        (2, false, &[9000], READS, "MOVED 9000 10.0.0.3:7003"),
        (5, false, &[0], READS, "MOVED 0 10.0.0.1:7001"),
    ] {
        assert_eq!(error_of(&client, number, leads, at, needed), expected, "{number} {leads} {at:?} {needed:?}");
    }
    client.change(&[
        TopologyChange::Forget { node: id(4), forced: true },
        TopologyChange::Forget { node: id(3), forced: true },
    ]);
    for at in [&[9000][..], &[9000, 0]] {
        assert_eq!(error_of(&client, 1, true, at, LEADS), "CLUSTERDOWN Hash slot not served");
    }
    assert_eq!(error_of(&client, 1, true, &[0, 9000], LEADS), crosses);
}
