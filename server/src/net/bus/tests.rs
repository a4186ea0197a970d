//! Members ignore a link on which the other end has not named their cluster, so no such link may stay open.

use super::link::LinkSetup;
use super::*;
use larder_cluster::shard_lease::PrimaryContact;
use larder_cluster::topology::TopologyChange;
use larder_pipeline::testing::{TestClient, facts, id};
use std::path::Path;

pub(crate) fn founder_options(folder: &Path) -> BusOptions {
    BusOptions {
        listeners: Vec::new(),
        secret: Vec::new(),
        facts: facts(1),
        seeds: Vec::new(),
        founder_position: Some((1, 1)),
        replicas: 0,
        identity: NodeIdentity { node: id(1), membership: None },
        identity_folder: LockedFolder::open(folder).unwrap(),
        log_path: folder.join("log"),
        recovered_log: None,
        keeps_data: false,
    }
}

/// The bus of node 1, which founds a cluster at its first tick. Dropping it removes its folder.
struct Founder {
    bus: Bus,
    folder: PathBuf,
}

impl Founder {
    fn new(name: &str) -> Founder {
        let folder = std::env::temp_dir().join(format!("larder-bus-{}-{name}", std::process::id()));
        let options = founder_options(&folder);
        let engine = TestClient::in_empty_cluster().node.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let own = (peer_identity(&options.identity, &options.facts), Vec::new());
        let keeper = LeaseKeeper::new(engine.clone(), runtime.handle().clone(), own, channel(1).0);
        Founder { bus: Bus::new(engine, options, keeper).unwrap(), folder }
    }

    /// Completes a handshake with node 2, a member of the same cluster. Returns the other end of the link's outbox.
    fn connect(&mut self, setup: &LinkSetup) -> Receiver<Message> {
        let cluster = self.bus.identity.membership.map(|(cluster, _)| cluster);
        let peer = PeerIdentity { cluster, node: id(2), number: 2, incarnation: 1 };
        let (outbox, queue) = channel(64);
        self.bus.link_connected(setup.link, setup.direction, peer, outbox);
        queue
    }

    /// Runs the control plane alone, until its topology has this node.
    fn wait_for_member(&mut self, number: u8) {
        let now = self.bus.now();
        let MembershipState::Joined(control) = &mut self.bus.membership else { panic!("it has founded a cluster") };
        let has_joined = (0..1000).any(|ticks| {
            control.tick(now + TICK * ticks, Default::default(), PrimaryContact::default());
            control.step().unwrap();
            control.topology().node(id(number)).is_some()
        });
        assert!(has_joined);
    }
}

impl Drop for Founder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

#[test]
fn a_link_is_closed_if_the_node_has_joined_during_its_handshake() {
    let mut founder = Founder::new("joined");
    let early = founder.bus.keeper.next_link(LinkDirection::Incoming);
    founder.bus.tick().unwrap();
    let late = founder.bus.keeper.next_link(LinkDirection::Incoming);
    assert!(early.own.cluster.is_none() && late.own.cluster.is_some());
    assert!(founder.connect(&early).is_closed());
    assert!(!founder.connect(&late).is_closed());
}

#[test]
fn the_link_of_a_meeting_is_closed_once_both_nodes_are_members() {
    let mut founder = Founder::new("met");
    founder.bus.tick().unwrap();
    founder.wait_for_member(1);
    let setup = founder.bus.keeper.next_link(LinkDirection::To(DialTarget::Meeting(0)));
    let link = founder.connect(&setup);
    founder.bus.serve_operator(founder.bus.now()).unwrap();
    assert!(!link.is_closed());
    let join = TopologyChange::Join { node: id(2), number: None, facts: facts(2) };
    founder.bus.submit_request(1, ClusterRequest::Change(join));
    founder.wait_for_member(2);
    founder.bus.serve_operator(founder.bus.now()).unwrap();
    assert!(link.is_closed());
}
