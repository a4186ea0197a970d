//! Chooses the voters: an odd number of live nodes, spread evenly over the zones.

use super::{OrchestratorSettings, OrchestratorView};
use crate::topology::ClusterNode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The members of the Raft log, by their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberNumbers {
    pub voters: BTreeSet<u64>,
    /// Members that follow the log but do not vote.
    pub learners: BTreeSet<u64>,
    /// Whether a change of the voters is in progress.
    pub is_changing: bool,
}

/// A joint change of the Raft members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterChange {
    /// Learners that become voters.
    pub promote: BTreeSet<u64>,
    /// Voters that become learners.
    pub demote: BTreeSet<u64>,
    /// Nodes that become learners.
    pub add: BTreeSet<u64>,
    /// Learners that have left the cluster.
    pub remove: BTreeSet<u64>,
}

/// When a node has come back after a silence or a restart. One that keeps doing so would move a vote each time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReturnHistory {
    last_return: Option<Duration>,
    /// Until then the node only gets a vote that no other node can take.
    flapping_until: Duration,
}

impl ReturnHistory {
    /// The history after another return. Only a repeated one counts as flapping, so that a zone gets its votes back at
    /// once after an outage.
    pub(super) fn after_return(self, now: Duration, settings: &OrchestratorSettings) -> ReturnHistory {
        let is_repeated = self.last_return.is_some_and(|last| now.saturating_sub(last) < settings.lost_after);
        let flapping_until = if is_repeated { now + settings.grace_period } else { Duration::ZERO };
        ReturnHistory { last_return: Some(now), flapping_until }
    }
}

/// Returns the next change, if one is due.
pub(super) fn decide(view: &OrchestratorView<'_>, members: &MemberNumbers) -> Option<VoterChange> {
    if members.is_changing {
        return None;
    }
    let numbers: BTreeSet<u64> = view.topology.nodes().values().map(|node| node.number).collect();
    let known: BTreeSet<u64> = members.voters.union(&members.learners).copied().collect();
    let add: BTreeSet<u64> = numbers.difference(&known).copied().collect();
    let remove: BTreeSet<u64> =
        members.learners.difference(&numbers).copied().filter(|number| is_gone(view, *number)).collect();
    if !add.is_empty() || !remove.is_empty() {
        return Some(VoterChange { add, remove, ..VoterChange::default() });
    }
    if !has_settled(view, members) {
        return None;
    }
    let chosen = choose_voters(view, members, has_departed);
    if chosen.is_empty() {
        // All nodes are being drained. The voters must remain until the end.
        return None;
    }
    let change = VoterChange {
        promote: chosen.difference(&members.voters).copied().collect(),
        demote: members.voters.difference(&chosen).copied().collect(),
        ..VoterChange::default()
    };
    (change != VoterChange::default()).then_some(change)
}

/// Whether a node that has left the cluster may still have a vote, which is about to move.
pub(super) fn is_replacing_removed(view: &OrchestratorView<'_>, members: &MemberNumbers) -> bool {
    let has_removed_voter = members.voters.iter().any(|number| view.topology.node_by_number(*number).is_none());
    members.is_changing || has_removed_voter && (!has_settled(view, members) || decide(view, members).is_some())
}

/// Whether it is known which voters are alive: all have reported or been removed, or have had enough time to report.
fn has_settled(view: &OrchestratorView<'_>, members: &MemberNumbers) -> bool {
    let reports = |number: &u64| match view.topology.node_by_number(*number) {
        Some((id, _)) => view.report(id).is_some(),
        None => is_gone(view, *number),
    };
    let has_had_time = view.now.saturating_sub(view.orchestrator.leader_since) > view.settings().silence_max;
    has_had_time || members.voters.iter().all(reports)
}

/// Whether the node with this number has been removed. A founding node may not have registered yet.
fn is_gone(view: &OrchestratorView<'_>, number: u64) -> bool {
    number > view.topology.first_nodes()
        || view.now.saturating_sub(view.orchestrator.leader_since) > view.settings().lost_after
}

/// Whether a node that is silent or stopping has left no data behind.
pub(super) fn has_departed(node: &ClusterNode) -> bool {
    node.shard.is_none() && !node.facts.is_witness
}

/// Chooses an odd number of voters, from live nodes if there are enough. A voter that is silent or about to stop is
/// replaced if possible, and otherwise keeps its vote, since with fewer voters the next failure would weigh more. The voters
/// become fewer only
///
/// * if the nodes that stay up would be no majority, and others have `departed`. Those with data keep their votes, so that the
///   cluster can start again without any of them.
/// * if silent voters are lost. Three remain.
/// * if a smaller set survives the loss of any zone, while the larger one does not.
pub(super) fn choose_voters(
    view: &OrchestratorView<'_>,
    members: &MemberNumbers,
    departed: impl Fn(&ClusterNode) -> bool,
) -> BTreeSet<u64> {
    let mut alive: Vec<VoterCandidate<'_>> = Vec::new();
    let mut silent: Vec<u64> = Vec::new();
    let mut drained: Option<u64> = None;
    let numbered: BTreeMap<u64, _> =
        view.topology.nodes().iter().map(|(id, node)| (node.number, (*id, node))).collect();
    for number in members.voters.union(&members.learners).copied() {
        let is_voter = members.voters.contains(&number);
        match numbered.get(&number).copied() {
            Some((id, node)) if !node.is_leaving && view.is_alive(id) && !view.is_stopping(id) => {
                // A voter that is far behind would slow down commits.
                let is_up_to_date =
                    view.report(id).is_some_and(|report| report.epoch + ENTRY_LAG_MAX >= view.topology.epoch());
                let last = view.orchestrator.reports.get(&id);
                let is_flapping = !is_voter && last.is_some_and(|last| view.now < last.returns.flapping_until);
                let (zone, is_witness) = (node.facts.zone.as_str(), node.facts.is_witness);
                let candidate = VoterCandidate { number, zone, is_witness, is_voter, is_flapping };
                alive.extend((is_voter || is_up_to_date).then_some(candidate));
            }
            Some((id, _)) if is_voter && view.is_alive(id) && !view.is_stopping(id) => drained = Some(number),
            Some((_, node)) => silent.extend((is_voter && !node.is_leaving).then_some(number)),
            // Founding nodes vote before they register.
            None => silent.extend((is_voter && !is_gone(view, number)).then_some(number)),
        }
    }
    if drained.is_some() && !alive.is_empty() && alive.len() + silent.len() == 2 {
        // Only one of two nodes would vote. With a drained node, the cluster survives the loss of any of the three.
        return alive.iter().map(|voter| voter.number).chain(silent).chain(drained).collect();
    }
    // Silent voters are replaced before they count as a reason for more votes.
    let justified = (alive.len() | 1).max(members.voters.len());
    let count = (alive.len() + silent.len()).min(justified).min(view.settings().voters_max);
    let silent_nodes = || silent.iter().map(|number| numbered.get(number));
    let lost = silent_nodes().flatten().filter(|(id, _)| view.is_lost(*id)).count();
    let awaited = silent_nodes().filter(|node| node.is_none_or(|(_, node)| !departed(node))).count();
    let count = match alive.len() {
        0 => count,
        staying => {
            count.min((2 * staying - 1).max((staying + awaited) | 1)).min((staying + silent.len() - lost).max(3))
        }
    };
    let count = count - usize::from(count.is_multiple_of(2) && count > 0);
    // A stopping node can still commit the change.
    silent.sort_by_key(|number| {
        numbered
            .get(number)
            .map_or((true, true, true), |(id, node)| (view.is_lost(*id), departed(node), !view.is_alive(*id)))
    });
    let missing = count.saturating_sub(alive.len());
    let mut chosen = spread_over_zones(alive, count);
    if missing == 0 {
        shrink_to_survive_any_zone(&mut chosen);
    }
    chosen.iter().map(|voter| voter.number).chain(silent.into_iter().take(missing)).collect()
}

/// The maximum number of entries that a new voter may be behind.
const ENTRY_LAG_MAX: u64 = 1000;

/// A live node that may vote.
#[derive(Clone, Copy, Debug)]
struct VoterCandidate<'a> {
    number: u64,
    zone: &'a str,
    is_witness: bool,
    is_voter: bool,
    is_flapping: bool,
}

fn votes_in(zone: &str, voters: &[VoterCandidate<'_>]) -> usize {
    voters.iter().filter(|voter| voter.zone == zone).count()
}

/// Picks up to `count` candidates, each from a zone with the fewest votes so far. Among those, witnesses come first and
/// then current voters, so a vote only moves if that improves the spread.
fn spread_over_zones(mut candidates: Vec<VoterCandidate<'_>>, count: usize) -> Vec<VoterCandidate<'_>> {
    let mut chosen = Vec::new();
    while chosen.len() < count {
        let best = candidates.iter().enumerate().min_by_key(|(_, node)| {
            (node.is_flapping, votes_in(node.zone, &chosen), !node.is_witness, !node.is_voter, node.number)
        });
        let Some((at, _)) = best else { break };
        chosen.push(candidates.swap_remove(at));
    }
    chosen
}

/// Drops the last picks if that leaves no zone with a majority: 1-1-1 survives the loss of any zone, and 3-1-1 does not.
fn shrink_to_survive_any_zone(chosen: &mut Vec<VoterCandidate<'_>>) {
    let survives = |count: &usize| {
        let voters = &chosen[..*count];
        voters.iter().all(|voter| voter.zone.is_empty() || 2 * votes_in(voter.zone, voters) < *count)
    };
    if let Some(count) = (3..=chosen.len()).rev().step_by(2).find(survives) {
        chosen.truncate(count);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{NodeReport, Orchestrator};
    use super::*;
    use crate::id::Id;
    use crate::topology::{NodeEndpoint, NodeFacts, Topology, TopologyChange};

    /// A leader and its nodes, each in a zone that is named by a letter.
    struct ZonedCluster {
        topology: Topology,
        orchestrator: Orchestrator,
        members: MemberNumbers,
        now: Duration,
        /// How often the voters have changed.
        changes: usize,
    }

    impl ZonedCluster {
        /// Starts a node for each letter, one after the other. Capital letters are witnesses.
        fn start(zones: &str) -> ZonedCluster {
            let now = Duration::from_secs(100);
            let members = MemberNumbers { voters: BTreeSet::from([1]), ..MemberNumbers::default() };
            let orchestrator = Orchestrator::new(now, OrchestratorSettings::default());
            let mut cluster = ZonedCluster { topology: Topology::default(), orchestrator, members, now, changes: 0 };
            let found = TopologyChange::FoundCluster { cluster: Id::new([99; 20]), first: 0, replicas_wanted: 0 };
            cluster.topology.apply(1, &found).unwrap();
            for (number, zone) in (1..=u8::MAX).zip(zones.chars()) {
                let facts = NodeFacts {
                    address: NodeEndpoint { host: "h".into(), port: number.into(), bus_port: 0 },
                    incarnation: 1,
                    is_witness: zone.is_ascii_uppercase(),
                    weight: 100,
                    zone: zone.to_ascii_lowercase().to_string(),
                    client_ports: None,
                };
                let join = TopologyChange::Join { node: Id::new([number; 20]), number: None, facts };
                cluster.topology.apply(1 + u64::from(number), &join).unwrap();
                cluster.run(2, "");
            }
            cluster
        }

        /// Lets seconds pass in which the nodes of one zone are silent.
        fn run(&mut self, seconds: u32, silent_zone: &str) {
            for _ in 0..2 * seconds {
                self.now += Duration::from_millis(500);
                for (id, _) in self.topology.nodes().iter().filter(|(_, node)| node.facts.zone != silent_zone) {
                    let report = NodeReport {
                        node: *id,
                        incarnation: 1,
                        epoch: self.topology.epoch(),
                        contact: Default::default(),
                        state: Default::default(),
                    };
                    self.orchestrator.handle_report(self.now, &self.topology, &self.members, report);
                }
                let view =
                    OrchestratorView { orchestrator: &self.orchestrator, topology: &self.topology, now: self.now };
                let Some(change) = decide(&view, &self.members) else { continue };
                self.members.voters = &(&self.members.voters | &change.promote) - &change.demote;
                self.members.learners = &(&(&self.members.learners | &change.add) | &change.demote) - &change.promote;
                self.changes += 1;
            }
        }

        /// The votes of the zones that have any, the most first.
        fn spread(&self) -> Vec<usize> {
            let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
            for number in &self.members.voters {
                *votes.entry(self.topology.node_by_number(*number).unwrap().1.facts.zone.as_str()).or_default() += 1;
            }
            let mut votes: Vec<usize> = votes.into_values().collect();
            votes.sort_unstable_by(|one, other| other.cmp(one));
            votes
        }
    }

    #[test]
    fn votes_are_spread_evenly_in_any_order_of_starts_and_then_stay() {
        for (zones, spread) in [
            ("aaabbbccc", vec![3, 2, 2]),
            ("abcabcabc", vec![3, 2, 2]),
            ("aaaaabbc", vec![2, 2, 1]),
            ("CCCaabb", vec![3, 2, 2]),
            ("aaaabbbb", vec![4, 3]),
            ("aaaabc", vec![1, 1, 1]),
            ("aaabcdef", vec![2, 1, 1, 1, 1, 1]),
        ] {
            let mut cluster = ZonedCluster::start(zones);
            let changes = cluster.changes;
            cluster.run(30, "");
            assert_eq!((cluster.spread(), cluster.changes), (spread, changes), "{zones}");
        }
    }

    #[test]
    fn votes_leave_a_zone_with_its_nodes_and_return_with_them_unless_they_flap() {
        let mut cluster = ZonedCluster::start("aaaabbbbcccc");
        cluster.run(8, "c");
        assert_eq!(cluster.spread(), [4, 3]);
        cluster.run(1, "");
        assert_eq!(cluster.spread(), [3, 2, 2]);
        cluster.run(8, "c");
        let changes = cluster.changes;
        for _ in 0..10 {
            cluster.run(2, "");
            cluster.run(8, "c");
        }
        assert_eq!(cluster.changes, changes);
        cluster.run(11, "");
        assert_eq!(cluster.spread(), [3, 2, 2]);
    }

    #[test]
    fn a_drained_node_keeps_its_vote_only_beside_two_others() {
        let mut cluster = ZonedCluster::start("abcd");
        for (number, voters) in [(1_u8, vec![2, 3, 4]), (2, vec![2, 3, 4]), (3, vec![4])] {
            let drain = TopologyChange::SetLeaving { node: Id::new([number; 20]), is_leaving: true };
            cluster.topology.apply(10 + u64::from(number), &drain).unwrap();
            cluster.run(5, "");
            assert_eq!(cluster.members.voters, BTreeSet::from_iter(voters));
        }
    }
}
