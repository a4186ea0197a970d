//! The version of the topology follows the oldest member.

use super::cluster::{Node, SimulatedCluster, id};
use super::secs;
use crate::control_plane::AnnouncedVersion;
use crate::topology::Topology;
use crate::version::ProtocolVersion;

const NEXT: ProtocolVersion = ProtocolVersion(ProtocolVersion::CURRENT.0 + 1);

/// Lets a node greet all nodes.
fn announce(world: &mut SimulatedCluster, node: Node, announced: AnnouncedVersion) {
    for host in world.hosts.values_mut() {
        host.control.note_version(id(node), announced);
    }
}

fn announce_next(world: &mut SimulatedCluster, node: Node) {
    let incarnation = world.host(node).control.me.facts.incarnation;
    announce(world, node, AnnouncedVersion { incarnation, version: NEXT });
}

#[test]
fn the_version_rises_when_the_last_member_has_announced_it() {
    let mut world = SimulatedCluster::serving(1, 4, &[]);
    for node in 1..=3 {
        announce_next(&mut world, node);
    }
    let incarnation = world.host(4).control.me.facts.incarnation;
    let of_old_build = AnnouncedVersion { incarnation, version: ProtocolVersion::CURRENT };
    let of_earlier_start = AnnouncedVersion { incarnation: incarnation ^ 1, version: NEXT };
    for announced in [of_old_build, of_earlier_start] {
        announce(&mut world, 4, announced);
        world.run_for(secs(5));
        assert_eq!(world.topology().version(), ProtocolVersion::MARKED_MAX);
        assert_eq!(world.topology().encode()[0], 2, "earlier builds can read the topology");
    }
    announce_next(&mut world, 4);
    world.run_until("all know the version", |world| {
        world.hosts.values().all(|it| it.control.topology.version() == NEXT)
    });
    assert_eq!(Topology::decode(&world.topology().encode()).as_ref(), Ok(world.topology()));
}

#[test]
fn a_node_below_the_recorded_version_cannot_join() {
    let mut world = SimulatedCluster::serving(2, 2, &[]);
    for node in 1..=2 {
        announce_next(&mut world, node);
    }
    world.run_until("the version is recorded", |world| world.topology().version() == NEXT);
    world.join(3);
    world.run_for(secs(10));
    assert!(world.topology().node(id(3)).is_none());
    world.joiner_version = NEXT;
    world.run_until("the upgraded node joins", |world| world.topology().node(id(3)).is_some());
}

#[test]
fn all_nodes_learn_the_lowest_running_version_and_it_falls_with_a_rollback() {
    let mut world = SimulatedCluster::serving(3, 4, &[]);
    for version in [ProtocolVersion::CURRENT, ProtocolVersion::MARKED_MAX] {
        for node in 1..=4 {
            let incarnation = world.host(node).control.me.facts.incarnation;
            let version = if node == 4 { version } else { ProtocolVersion::CURRENT };
            announce(&mut world, node, AnnouncedVersion { incarnation, version });
        }
        world.run_until("all know the version", |world| {
            world.hosts.values().all(|it| it.control.health().version == Some(version))
        });
        assert_eq!(world.topology().encode()[0], 2, "earlier builds can read the topology");
    }
}
