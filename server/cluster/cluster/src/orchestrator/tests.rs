//! Decisions of the orchestrator in single situations.

use super::*;
use crate::slot_ranges::SlotRanges;
use crate::topology::{NodeEndpoint, NodeFacts};

/// A cluster, its leader, and a clock.
struct Scenario {
    topology: Topology,
    orchestrator: Orchestrator,
    members: MemberNumbers,
    now: Duration,
    index: u64,
    /// What replicas report about their primary. At first they know it, and have not heard it for long.
    contact: PrimaryContact,
}

fn id(number: u8) -> Id {
    Id::new([number; 20])
}

/// The facts of a node. Nodes 1 and 11 have the same address, as do 2 and 12, and so on.
fn facts(node: u8, incarnation: u64) -> NodeFacts {
    let port = u16::from(node % 10);
    let address = NodeEndpoint { host: "h".into(), port, bus_port: 100 + port };
    NodeFacts { address, incarnation, is_witness: false, weight: 100, zone: String::new(), client_ports: None }
}

const SHARD: ShardId = ShardId(1);

fn settings() -> OrchestratorSettings {
    OrchestratorSettings { silence_max: Duration::from_millis(1500), ..OrchestratorSettings::default() }
}

impl Scenario {
    /// A cluster of one shard with this many nodes. All are in sync, node 1 is the
    /// primary, and no node has reported yet.
    fn of(nodes: u8, replicas_wanted: u8) -> Scenario {
        let now = Duration::from_secs(100);
        let members = MemberNumbers { voters: BTreeSet::from([1]), ..MemberNumbers::default() };
        let orchestrator = Orchestrator::new(now, settings());
        let contact = PrimaryContact { silence: Duration::from_secs(60), is_known: true };
        let mut scenario = Scenario { topology: Topology::default(), orchestrator, members, now, index: 0, contact };
        scenario.make(TopologyChange::FoundCluster { cluster: id(99), first: 0, replicas_wanted });
        (1..=nodes).for_each(|node| {
            scenario.make(TopologyChange::Join { node: id(node), number: None, facts: facts(node, 1) })
        });
        scenario.make(TopologyChange::NewShard { primary: id(1), replicas: (2..=nodes).map(id).collect() });
        let epoch = scenario.shard().epoch;
        (2..=nodes).for_each(|node| {
            let memory = scenario.topology.node(id(node)).expect("it has joined").data_epoch;
            scenario.make(TopologyChange::SetInSync {
                shard: SHARD,
                epoch,
                node: id(node),
                data_epoch: memory,
                is_in: true,
            })
        });
        assert_eq!(scenario.decide(), [], "no node has reported");
        scenario
    }

    fn shard(&self) -> &Shard {
        self.topology.shard(SHARD).expect("the shard exists")
    }

    fn make(&mut self, change: TopologyChange) {
        self.index += 1;
        self.topology.apply(self.index, &change).expect("it fits");
    }

    /// Applies a change, and checks that it is the only one proposed.
    fn apply_only(&mut self, change: TopologyChange) {
        assert_eq!(self.decide(), std::slice::from_ref(&change));
        self.make(change);
    }

    fn pass(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
    }

    fn report(&mut self, node: u8, incarnation: u64) {
        self.report_at(node, incarnation, Some(0));
    }

    /// Handles a report of a node with this stream offset; `None` if it is loading.
    fn report_at(&mut self, node: u8, incarnation: u64, offset: Option<u64>) {
        let position = CopyPosition { offset: offset.unwrap_or(0), ..CopyPosition::default() };
        self.report_state(
            node,
            incarnation,
            NodeState { position, is_loading: offset.is_none(), ..Default::default() },
        );
    }

    fn report_position(&mut self, node: u8, incarnation: u64, (epoch, is_final, offset): (u64, bool, u64)) {
        let position = CopyPosition { epoch, is_final, offset };
        self.report_state(node, incarnation, NodeState { position, ..NodeState::default() });
    }

    fn report_stop(&mut self, node: u8) -> Option<StopImpact> {
        self.report_state(node, 1, NodeState { intent: StopIntent::Stops, ..NodeState::default() }).impact
    }

    fn report_state(&mut self, node: u8, incarnation: u64, state: NodeState) -> ReportReply {
        let epoch = self.topology.epoch();
        let report = NodeReport { node: id(node), incarnation, epoch, contact: self.contact, state };
        self.orchestrator.handle_report(self.now, &self.topology, &self.members, report)
    }

    /// Restarts a node.
    fn restart(&mut self, node: u8) {
        self.make(TopologyChange::Join { node: id(node), number: None, facts: facts(node, 2) });
    }

    /// Handles reports of nodes that have not restarted.
    fn report_all(&mut self, nodes: &[u8]) {
        for node in nodes {
            self.report(*node, 1);
        }
    }

    /// Returns the proposed changes to the topology.
    fn decide(&mut self) -> Vec<TopologyChange> {
        let proposed = self.orchestrator.decide(self.now, &self.topology, &self.members);
        let changes = proposed.into_iter().filter_map(|change| match change {
            ProposedChange::Change(TopologyChange::Assign { .. }) | ProposedChange::Voters(_) => None,
            ProposedChange::Change(change) => Some(change),
        });
        changes.collect()
    }

    fn promote(&self, node: u8) -> TopologyChange {
        TopologyChange::Promote { shard: SHARD, epoch: self.shard().epoch, node: id(node), forced: false }
    }
}

#[test]
fn a_silent_primary_is_replaced_once_its_replica_has_lost_it_too() {
    let mut scenario = Scenario::of(2, 1);
    scenario.pass(60_000);
    scenario.contact.silence = settings().silence_max;
    scenario.report(2, 1);
    assert!(!scenario.decide().contains(&scenario.promote(2)), "the replica still hears it");
    scenario.contact.silence += Duration::from_millis(1);
    scenario.report(2, 1);
    assert!(scenario.decide().contains(&scenario.promote(2)));
}

#[test]
fn a_new_primary_is_judged_by_reports_that_know_of_it() {
    let mut scenario = Scenario::of(3, 2);
    scenario.orchestrator.note_gone(id(1));
    scenario.pass(1131);
    scenario.report_all(&[2, 3]);
    scenario.apply_only(scenario.promote(2));
    scenario.orchestrator.note_gone(id(2));
    scenario.pass(1000);
    assert_eq!(scenario.decide(), [], "the last report is about the former primary");
    scenario.report(3, 1);
    assert_eq!(scenario.decide(), [scenario.promote(3)]);
}

#[test]
fn the_voters_stay_until_a_new_primary_can_have_its_lease() {
    let mut scenario = Scenario::of(4, 3);
    scenario.members.voters = BTreeSet::from([1, 2, 3]);
    scenario.members.learners = BTreeSet::from([4]);
    scenario.orchestrator.note_gone(id(1));
    scenario.pass(1131);
    scenario.report_all(&[2, 3, 4]);
    scenario.apply_only(scenario.promote(2));
    let promoted_at = scenario.now;
    let replaces_voter = |_| {
        scenario.pass(100);
        scenario.report_all(&[2, 3, 4]);
        let proposed = scenario.orchestrator.decide(scenario.now, &scenario.topology, &scenario.members);
        proposed.iter().any(|change| matches!(change, ProposedChange::Voters(change) if !change.promote.is_empty()))
    };
    assert!((0..600).any(replaces_voter));
    assert!(scenario.now - promoted_at > crate::shard_lease::LENGTH_MAX);
}

#[test]
fn a_node_that_joins_has_time_to_report() {
    let mut scenario = Scenario::of(2, 1);
    let silent = |scenario: &Scenario| scenario.orchestrator.health(scenario.now, &scenario.topology).0;
    scenario.pass(3_600_000);
    scenario.report_all(&[1, 2]);
    scenario.make(TopologyChange::Join { node: id(3), number: None, facts: facts(3, 1) });
    assert_eq!(silent(&scenario), BTreeSet::new());
    assert_eq!(scenario.decide(), [], "it is neither lost nor alive");
    scenario.pass(settings().silence_max.as_millis() as u64);
    scenario.report_all(&[1, 2]);
    assert_eq!(silent(&scenario), BTreeSet::new());
    scenario.pass(1);
    assert_eq!(silent(&scenario), BTreeSet::from([id(3)]));
}

#[test]
fn all_nodes_have_time_to_report_to_a_leader_that_was_suspended() {
    let mut scenario = Scenario::of(3, 2);
    let silent = |scenario: &Scenario| scenario.orchestrator.health(scenario.now, &scenario.topology).0;
    scenario.pass(3_600_000);
    scenario.report_all(&[1, 2, 3]);
    scenario.pass(2000);
    scenario.orchestrator.resume_after_pause(scenario.now);
    assert_eq!(silent(&scenario), BTreeSet::new());
    scenario.report(1, 1);
    assert_eq!(scenario.decide(), []);
    scenario.pass(settings().silence_max.as_millis() as u64 + 1);
    scenario.report_all(&[1, 2]);
    assert_eq!(silent(&scenario), BTreeSet::from([id(3)]));
}

#[test]
fn a_primary_that_returns_before_its_replacement_is_committed_stays() {
    let mut scenario = Scenario::of(2, 1);
    scenario.orchestrator.note_gone(id(1));
    scenario.pass(1131);
    scenario.report(2, 1);
    assert_eq!(scenario.decide(), [scenario.promote(2)]);
    scenario.report(1, 1);
    assert_eq!(scenario.decide(), []);
}

#[test]
fn a_restarted_primary_has_a_new_epoch_and_is_replaced_by_the_replica_with_most_data() {
    let mut scenario = Scenario::of(3, 2);
    scenario.pass(100);
    scenario.restart(1);
    assert_eq!(scenario.shard().epoch, scenario.index, "its earlier proposals are stale");
    assert!(!scenario.shard().has_valid_primary(), "its data is lost");
    scenario.report_at(2, 1, Some(5));
    assert_eq!(scenario.decide(), [], "a new leader waits for the first reports");
    scenario.pass(501);
    scenario.report_at(3, 1, Some(6));
    scenario.apply_only(scenario.promote(3));
}

#[test]
fn a_drained_replica_stays_until_another_is_in_sync() {
    let mut scenario = Scenario::of(2, 1);
    scenario.make(TopologyChange::SetLeaving { node: id(2), is_leaving: true });
    scenario.make(TopologyChange::Join { node: id(3), number: None, facts: facts(3, 1) });
    scenario.pass(100);
    scenario.report_all(&[1, 2, 3]);
    scenario.apply_only(TopologyChange::Attach { shard: SHARD, node: id(3) });
    scenario.report_all(&[1, 2, 3]);
    assert_eq!(scenario.decide(), [], "it is alive but has no data yet");
    let epoch = scenario.shard().epoch;
    let memory = scenario.topology.node(id(3)).expect("it has joined").data_epoch;
    scenario.make(TopologyChange::SetInSync { shard: SHARD, epoch, node: id(3), data_epoch: memory, is_in: true });
    // The silent node had all data, but may have lost it since.
    for node in [1, 2].repeat(4) {
        scenario.pass(250);
        scenario.report(node, 1);
    }
    assert_eq!(scenario.decide(), []);
    scenario.report(3, 1);
    assert_eq!(scenario.decide(), [TopologyChange::Detach { shard: SHARD, node: id(2) }]);
}

#[test]
fn a_spare_is_kept_while_the_other_copies_are_silent() {
    // Three more nodes form a second shard together with the spare replica.
    let mut scenario = Scenario::of(3, 1);
    scenario.make(TopologyChange::Join { node: id(4), number: None, facts: facts(4, 1) });
    scenario.pass(100);
    scenario.report(1, 1);
    scenario.pass(1600);
    scenario.report_all(&[1, 3, 4]);
    let may_detach =
        |changes: Vec<TopologyChange>, node| changes.contains(&TopologyChange::Detach { shard: SHARD, node: id(node) });
    assert!(!may_detach(scenario.decide(), 3), "node 2 is silent");
    scenario.report(2, 1);
    assert!(may_detach(scenario.decide(), 2));
}

#[test]
fn without_a_complete_copy_the_node_with_most_data_is_promoted() {
    let mut scenario = Scenario::of(3, 2);
    scenario.pass(100);
    scenario.report_all(&[1, 2, 3]);
    [2, 3, 1].iter().for_each(|node| scenario.restart(*node));
    assert!(scenario.shard().lacks_complete_copy());
    scenario.report_at(1, 2, Some(0));
    scenario.report_at(2, 2, Some(70));
    assert_eq!(scenario.decide(), [], "the third node has not reported its offset");
    scenario.report_at(3, 2, None);
    assert_eq!(scenario.decide(), [], "it is loading and may have more data");
    scenario.pass(30_000);
    scenario.report_at(1, 2, Some(0));
    scenario.report_at(2, 2, Some(70));
    scenario.report_at(3, 2, None);
    assert_eq!(scenario.decide(), [], "loading nodes have no time limit");
    scenario.report_at(3, 2, Some(60));
    let epoch = scenario.shard().epoch;
    scenario.apply_only(TopologyChange::Promote { shard: SHARD, epoch, node: id(2), forced: false });
    assert!(scenario.shard().has_valid_primary());
}

#[test]
fn without_a_complete_copy_a_later_epoch_counts_more_than_a_higher_offset() {
    let mut scenario = Scenario::of(3, 2);
    scenario.pass(100);
    for (node, position) in [(2, (8, false, 70)), (3, (8, false, 60)), (1, (4, false, 900))] {
        scenario.restart(node);
        scenario.report_position(node, 2, position);
    }
    scenario.apply_only(scenario.promote(2));
}

#[test]
fn a_primary_that_has_stopped_in_order_is_replaced_only_by_a_replica_with_its_last_write() {
    for has_last_write in [false, true] {
        let mut scenario = Scenario::of(2, 1);
        let last = scenario.shard().epoch;
        scenario.report_position(1, 1, (last, true, 900));
        scenario.apply_only(TopologyChange::StopShard { shard: SHARD, epoch: last, last });
        scenario.pass(30_000);
        scenario.report_position(2, 1, (last, has_last_write, 900));
        let epoch = scenario.shard().epoch;
        let promotion = TopologyChange::Promote { shard: SHARD, epoch, node: id(2), forced: true };
        assert_eq!(scenario.decide(), Vec::from_iter(has_last_write.then_some(promotion)));
    }
}

#[test]
fn a_primary_whose_stop_was_not_recorded_keeps_its_shard_if_it_returns_in_time() {
    let mut scenario = Scenario::of(2, 1);
    let last = scenario.shard().epoch;
    scenario.pass(1000);
    let position = CopyPosition { epoch: last, is_final: true, offset: 0 };
    scenario.report_state(1, 2, NodeState { position, is_loading: true, ..NodeState::default() });
    scenario.restart(1);
    scenario.report_position(2, 1, (last, false, 70));
    scenario.apply_only(TopologyChange::StopShard { shard: SHARD, epoch: scenario.shard().epoch, last });
    assert_eq!(scenario.decide(), [], "the primary is loading");
    scenario.report_position(1, 2, (last, true, 900));
    let epoch = scenario.shard().epoch;
    scenario.apply_only(TopologyChange::Promote { shard: SHARD, epoch, node: id(1), forced: true });
}

#[test]
fn a_primary_that_cannot_write_yields_to_a_replica_that_can() {
    let refusing = NodeState { refuses_writes: true, ..NodeState::default() };
    for (replica, successor) in [(NodeState::default(), Some(id(2))), (refusing, None)] {
        let mut scenario = Scenario::of(2, 1);
        scenario.report_state(1, 1, refusing);
        scenario.report_state(2, 1, replica);
        scenario.decide();
        assert_eq!(scenario.report_state(1, 1, refusing).hand_over_to, successor);
    }
}

#[test]
fn a_drain_that_leaves_too_few_nodes_for_one_shard_is_refused() {
    let drain = TopologyChange::SetLeaving { node: id(2), is_leaving: true };
    let error = Scenario::of(2, 1).topology.rejection_of(&drain).expect("no node could be the replica");
    assert!(error.to_string().ends_with("larder cluster replicas 0"), "{error}");
    assert_eq!(Scenario::of(3, 1).topology.rejection_of(&drain), None);
}

#[test]
fn without_a_complete_copy_silent_nodes_delay_the_promotion() {
    let mut scenario = Scenario::of(2, 1);
    scenario.pass(100);
    scenario.report_all(&[1, 2]);
    [2, 1].iter().for_each(|node| scenario.restart(*node));
    scenario.report_at(1, 2, Some(5));
    assert_eq!(scenario.decide(), []);
    scenario.pass(settings().grace_period.as_millis() as u64 + 1);
    scenario.report_at(1, 2, Some(5));
    let epoch = scenario.shard().epoch;
    scenario.apply_only(TopologyChange::Promote { shard: SHARD, epoch, node: id(1), forced: false });
}

#[test]
fn a_primary_that_returns_late_has_time_to_report_its_offset() {
    let mut scenario = Scenario::of(2, 1);
    scenario.pass(100);
    scenario.report_all(&[1, 2]);
    scenario.restart(2);
    scenario.pass(settings().grace_period.as_millis() as u64 + 1);
    scenario.report_at(2, 2, Some(5));
    assert_eq!(scenario.decide(), [], "only the primary has all writes");
    scenario.restart(1);
    assert_eq!(scenario.decide(), [], "it has registered, but not reported yet");
    scenario.report_at(1, 2, Some(9));
    scenario.apply_only(scenario.promote(1));
}

/// Lets time pass while these nodes report, and applies all proposed changes.
fn run(scenario: &mut Scenario, ms: u64, nodes: &[u8]) -> Vec<TopologyChange> {
    let mut made = Vec::new();
    for _ in 0..ms / 100 {
        scenario.pass(100);
        scenario.report_all(nodes);
        for change in scenario.decide() {
            made.push(change.clone());
            scenario.make(change);
        }
    }
    made
}

#[test]
fn a_new_node_replaces_the_silent_node_with_its_address() {
    let mut scenario = Scenario::of(2, 1);
    run(&mut scenario, 2000, &[1, 2]);
    scenario.make(TopologyChange::Join { node: id(12), number: None, facts: facts(12, 1) });
    assert_eq!(run(&mut scenario, 1400, &[1, 12]), [], "node 2 may still be alive");
    let [attach, forget] =
        [TopologyChange::Attach { shard: SHARD, node: id(12) }, TopologyChange::Forget { node: id(2), forced: true }];
    assert_eq!(run(&mut scenario, 500, &[1, 12]), [forget, attach]);
}

#[test]
fn a_new_node_gets_its_role_once_its_predecessor_has_lost_its_vote() {
    let mut scenario = Scenario::of(3, 2);
    scenario.members.voters = BTreeSet::from([1, 2, 3]);
    run(&mut scenario, 2000, &[1, 2, 3]);
    scenario.make(TopologyChange::Join { node: id(12), number: None, facts: facts(12, 1) });
    scenario.members.learners = BTreeSet::from([4]);
    assert_eq!(run(&mut scenario, 5000, &[1, 3, 12]), [TopologyChange::Forget { node: id(2), forced: true }]);
    scenario.members = MemberNumbers { voters: BTreeSet::from([1, 3, 4]), is_changing: true, ..Default::default() };
    assert_eq!(run(&mut scenario, 500, &[1, 3, 12]), [], "the former voters still count");
    scenario.members.is_changing = false;
    assert_eq!(run(&mut scenario, 100, &[1, 3, 12]), [TopologyChange::Attach { shard: SHARD, node: id(12) }]);
}

#[test]
fn a_live_node_is_not_replaced_by_another_with_its_address() {
    let mut scenario = Scenario::of(2, 1);
    run(&mut scenario, 2000, &[1, 2]);
    scenario.make(TopologyChange::Join { node: id(12), number: None, facts: facts(12, 1) });
    let made = run(&mut scenario, 30_000, &[1, 2, 12]);
    assert_eq!(made, [TopologyChange::Attach { shard: SHARD, node: id(12) }], "it becomes a spare replica");
    // The node has moved and registered its new address. Its old address no longer matters.
    let mut scenario = Scenario::of(2, 1);
    scenario.make(TopologyChange::Join { node: id(2), number: None, facts: facts(3, 2) });
    scenario.make(TopologyChange::Join { node: id(12), number: None, facts: facts(12, 1) });
    assert!(!run(&mut scenario, 30_000, &[1, 12]).contains(&TopologyChange::Forget { node: id(2), forced: true }));
}

#[test]
fn the_only_copy_is_abandoned_late_and_only_if_no_other_node_may_have_data() {
    // Node 2 was never in sync, and node 1 comes back with an empty folder. So no node has the data any more.
    let mut scenario = Scenario::of(1, 1);
    scenario.make(TopologyChange::Join { node: id(2), number: None, facts: facts(2, 1) });
    run(&mut scenario, 2000, &[1, 2]);
    scenario.members.voters = BTreeSet::from([2]);
    scenario.make(TopologyChange::Join { node: id(11), number: None, facts: facts(11, 1) });
    assert_eq!(run(&mut scenario, 9900, &[2, 11]), []);
    let made = run(&mut scenario, 500, &[2, 11]);
    assert_eq!(made[0], TopologyChange::Forget { node: id(1), forced: true });
    assert!(matches!(made[1], TopologyChange::Promote { node, .. } if node == id(2)), "{made:?}");
    assert_eq!(made[2], TopologyChange::Attach { shard: SHARD, node: id(11) });

    // Node 1 has restarted and may have saved some data. Node 2 has none and must not become primary in its place.
    let mut scenario = Scenario::of(1, 1);
    scenario.make(TopologyChange::Join { node: id(2), number: None, facts: facts(2, 1) });
    run(&mut scenario, 2000, &[1, 2]);
    scenario.restart(1);
    assert_eq!(run(&mut scenario, 50_000, &[2]), []);
}

#[test]
fn no_replica_is_promoted_while_all_nodes_stop() {
    for (stopping, is_promoted) in [(&[1, 2, 3][..], false), (&[1, 2], true), (&[1, 3], true)] {
        let mut scenario = Scenario::of(2, 1);
        scenario.make(TopologyChange::Join { node: id(3), number: None, facts: facts(3, 1) });
        scenario.report_all(&[1, 2, 3]);
        scenario.report_stop(1);
        scenario.orchestrator.note_gone(id(1));
        scenario.pass(5000);
        scenario.report_all(&[2, 3]);
        for node in &stopping[1..] {
            scenario.report_stop(*node);
        }
        assert_eq!(scenario.decide().contains(&scenario.promote(2)), is_promoted, "{stopping:?}");
    }
}

#[test]
fn a_stopping_node_learns_what_would_be_lost() {
    let stops = Scenario::report_stop;
    let impact = |is_last_copy, is_vote_needed, is_replacement_coming| {
        Some(StopImpact { is_last_copy, is_vote_needed, is_replacement_coming, is_vacating: false })
    };
    let mut scenario = Scenario::of(3, 2);
    scenario.members.voters = BTreeSet::from([1, 2, 3]);
    scenario.pass(100);
    scenario.report(1, 1);
    assert_eq!(stops(&mut scenario, 3), None, "it is not known yet which nodes are alive");
    scenario.report(2, 1);
    scenario
        .make(TopologyChange::Assign { shard: SHARD, slots: SlotRanges::checked(&[(0, 16383)]).expect("valid slots") });
    assert_eq!(stops(&mut scenario, 3), impact(false, false, false));
    assert_eq!(
        stops(&mut scenario, 2),
        impact(false, true, true),
        "one of three voters remains, and node 3 may come back"
    );
    assert_eq!(stops(&mut scenario, 1), impact(true, true, false), "all stop");
    scenario.make(TopologyChange::Join { node: id(4), number: None, facts: facts(4, 1) });
    scenario.report(4, 1);
    assert_eq!(stops(&mut scenario, 1), impact(true, true, true), "node 4 is about to get a copy and a vote");
}

/// The highest number of slots that move at a time while half of all slots move to a second shard, in groups that take
/// this many milliseconds.
fn most_moves_at_a_time(takes_ms: u64) -> usize {
    let mut scenario = Scenario::of(2, 0);
    let mut most = 0;
    for _ in 0..200 {
        scenario.report_all(&[1, 2]);
        let proposed = scenario.orchestrator.decide(scenario.now, &scenario.topology, &scenario.members);
        for change in proposed {
            if let ProposedChange::Change(change) = change {
                scenario.make(change);
            }
        }
        let moves: Vec<_> = scenario.topology.moves().iter().map(|(slot, slot_move)| (*slot, *slot_move)).collect();
        most = most.max(moves.len());
        (0..takes_ms / 100).for_each(|_| {
            scenario.pass(100);
            scenario.report_all(&[1, 2]);
        });
        if let Some((_, first)) = moves.first() {
            let epoch = |shard| scenario.topology.shard(shard).expect("it exists").epoch;
            let (began, from_epoch, to_epoch) = (first.began, epoch(first.from), epoch(first.to));
            let slots = moves.iter().map(|(slot, _)| *slot).collect();
            scenario.make(TopologyChange::EndMove { slots, began, from_epoch, to_epoch });
        }
    }
    most
}

#[test]
fn slots_that_move_quickly_move_in_larger_groups() {
    assert_eq!(most_moves_at_a_time(2000), settings().moves_min);
    assert_eq!(most_moves_at_a_time(200), settings().moves_max);
}
