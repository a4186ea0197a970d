//! How a node without a cluster joins one, or founds one.
//!
//! A node asks the members that it knows, one after the other, until one of them lets it join.
//!
//! The nodes that found a cluster together share a list of themselves (`cluster-nodes`). Only the first node of the
//! list founds the cluster, and all others join. Nodes with emptied folders cannot tell that they had a cluster, so the first
//! node asks all others. It founds one once each has said that it has none. If most have said so and the rest do not run, it
//! first gives those `ABSENT_FOUNDERS_WAIT` to start.

use super::bus::ChangeOutcome;
use super::id::Id;
use super::topology::{NodeFacts, TopologyChange};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the node waits for an answer before it asks another member.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);

/// How long the node waits after a rejection before it asks again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long most founders wait for the rest.
const ABSENT_FOUNDERS_WAIT: Duration = Duration::from_secs(10);

/// A node that is trying to join or found a cluster.
#[derive(Debug)]
pub struct JoinAttempt {
    me: Id,
    facts: NodeFacts,
    /// The position of this node in `cluster-nodes`, counted from 1, and the length of that list. `None` if the node
    /// joins by `join`.
    founder_position: Option<(u64, usize)>,
    /// The connected nodes and the cluster of each.
    peers: BTreeMap<Id, Option<Id>>,
    /// The other nodes of `cluster-nodes`, in its order.
    founders: Vec<FounderState>,
    /// Since when most founders have been free, and the rest absent.
    has_majority_since: Option<Duration>,
    /// The member that was asked, and the deadline for its answer.
    asked: Option<(Id, Duration)>,
    not_before: Duration,
    last: Option<Id>,
    joined: Option<(Id, u64)>,
    /// The reason of the last rejection.
    rejection: Option<String>,
}

/// What dialing another founder has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FounderState {
    /// It has not been dialed yet, or runs without answering: it hangs, or has another secret.
    Unknown,
    /// It runs, and has no cluster.
    Free,
    /// It belongs to a cluster. That holds while it is down.
    Member,
    /// It cannot be reached.
    Absent,
}

/// The next step of a node that is joining.
#[derive(Clone, Debug, PartialEq)]
pub enum JoinStep {
    Wait,
    /// Ask this member to commit a change.
    Ask {
        node: Id,
        change: TopologyChange,
    },
    /// Found a cluster, for this many running founders.
    Found {
        founders: usize,
    },
    /// The node is a member of this cluster, under this number.
    Joined {
        cluster: Id,
        number: u64,
    },
}

impl JoinAttempt {
    /// Starts joining. `founder_position` is the position of this node in `cluster-nodes`, counted from 1, and the length of
    /// that list.
    pub fn new(me: Id, facts: NodeFacts, founder_position: Option<(u64, usize)>) -> JoinAttempt {
        JoinAttempt {
            me,
            facts,
            founder_position,
            peers: BTreeMap::new(),
            founders: vec![FounderState::Unknown; founder_position.map_or(0, |(_, nodes)| nodes - 1)],
            has_majority_since: None,
            asked: None,
            not_before: Duration::ZERO,
            last: None,
            joined: None,
            rejection: None,
        }
    }

    /// Continues after a cluster has already accepted this node, under this number.
    pub fn accepted(me: Id, facts: NodeFacts, (cluster, number): (Id, u64)) -> JoinAttempt {
        JoinAttempt { joined: Some((cluster, number)), ..JoinAttempt::new(me, facts, None) }
    }

    /// A connection to a node has been established. `cluster` is the cluster of that node, if it has one.
    pub fn peer_seen(&mut self, node: Id, cluster: Option<Id>) {
        self.peers.insert(node, cluster);
    }

    /// A dial of a configured address has ended. The other founders are the first addresses.
    pub fn seed_dialed(&mut self, index: usize, found: FounderState) {
        if let Some(founder) = self.founders.get_mut(index)
            && (*founder != FounderState::Member || found == FounderState::Free)
        {
            *founder = found;
        }
    }

    /// The founders that run without a cluster, with this node.
    fn free_founders(&self) -> usize {
        1 + self.founders.iter().filter(|founder| **founder == FounderState::Free).count()
    }

    /// The connection to a node was closed.
    pub fn peer_gone(&mut self, node: Id) {
        self.peers.remove(&node);
        if self.asked.is_some_and(|(asked, _)| asked == node) {
            self.asked = None;
        }
    }

    /// The outcome of the request to join has arrived from `node`.
    pub fn handle_outcome(&mut self, now: Duration, node: Id, outcome: ChangeOutcome) {
        if self.asked.is_none_or(|(asked, _)| asked != node) {
            return;
        }
        self.asked = None;
        self.not_before = now + RETRY_DELAY;
        match outcome {
            ChangeOutcome::Joined { number } => {
                self.joined = self.peers.get(&node).copied().flatten().map(|cluster| (cluster, number));
            }
            ChangeOutcome::Refused(why) => self.rejection = Some(why),
            ChangeOutcome::NotLeader(_) | ChangeOutcome::Unknown | ChangeOutcome::Applied(_) => {}
        }
    }

    /// Returns the reason of the last rejection once.
    pub fn take_refusal(&mut self) -> Option<String> {
        self.rejection.take()
    }

    /// Describes for an operator what the node is waiting for.
    pub fn waiting_for(&self) -> String {
        if self.peers.values().any(Option::is_some) {
            return "the cluster has not let it join yet; run `larder cluster status` on one of its members".to_owned();
        }
        match self.founder_position {
            Some((1, _)) if self.has_majority_since.is_some() => format!(
                "it creates the cluster once all nodes in cluster-nodes are running, or without the rest after {} s",
                ABSENT_FOUNDERS_WAIT.as_secs()
            ),
            Some((1, nodes)) if 2 * self.free_founders() > nodes => {
                "a node in cluster-nodes may have a cluster already, and does not answer".to_owned()
            }
            Some((1, nodes)) => format!(
                "it creates the cluster once {} of the {nodes} nodes in cluster-nodes are connected; {} so far",
                nodes / 2 + 1,
                self.free_founders()
            ),
            Some(_) => "the first node in cluster-nodes has not created the cluster yet".to_owned(),
            None => "none of the nodes in `join` belongs to a cluster yet".to_owned(),
        }
    }

    /// Returns the next step.
    pub fn next(&mut self, now: Duration) -> JoinStep {
        if let Some((cluster, number)) = self.joined {
            return JoinStep::Joined { cluster, number };
        }
        if self.asked.is_some_and(|(_, until)| now < until) || now < self.not_before {
            return JoinStep::Wait;
        }
        let members: Vec<Id> = self.peers.iter().filter(|(_, cluster)| cluster.is_some()).map(|(id, _)| *id).collect();
        if members.is_empty() {
            return self.consider_founding(now);
        }
        self.has_majority_since = None;
        // Take turns: a member may be cut off from its leader.
        let node = members.iter().find(|id| Some(**id) > self.last).or(members.first()).copied();
        let Some(node) = node else { return JoinStep::Wait };
        self.last = Some(node);
        self.asked = Some((node, now + ANSWER_TIMEOUT));
        JoinStep::Ask { node, change: TopologyChange::Join { node: self.me, number: None, facts: self.facts.clone() } }
    }

    fn consider_founding(&mut self, now: Duration) -> JoinStep {
        let Some((1, listed)) = self.founder_position else { return JoinStep::Wait };
        let founders = self.free_founders();
        let are_all_known =
            self.founders.iter().all(|state| matches!(state, FounderState::Free | FounderState::Absent));
        if !are_all_known || 2 * founders <= listed {
            self.has_majority_since = None;
            return JoinStep::Wait;
        }
        let waited = now - *self.has_majority_since.get_or_insert(now);
        if founders == listed || waited >= ABSENT_FOUNDERS_WAIT { JoinStep::Found { founders } } else { JoinStep::Wait }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::NodeEndpoint;

    const CLUSTER: Id = Id::new([9; 20]);

    fn id(number: u8) -> Id {
        Id::new([number; 20])
    }

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn attempt(founder_position: Option<(u64, usize)>) -> JoinAttempt {
        let address = NodeEndpoint { host: "h".into(), port: 1, bus_port: 2 };
        JoinAttempt::new(
            id(1),
            NodeFacts {
                address,
                incarnation: 1,
                is_witness: false,
                weight: 100,
                zone: String::new(),
                client_ports: None,
            },
            founder_position,
        )
    }

    /// Connects to another founder, whose id is its index plus 2.
    fn reach(attempt: &mut JoinAttempt, index: u8, cluster: Option<Id>) {
        attempt.peer_seen(id(index + 2), cluster);
        attempt.seed_dialed(index.into(), if cluster.is_some() { FounderState::Member } else { FounderState::Free });
    }

    fn asked(next: JoinStep) -> Id {
        match next {
            JoinStep::Ask { node, .. } => node,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_first_node_founds_the_cluster_once_all_are_connected() {
        assert_eq!(attempt(Some((1, 1))).next(s(0)), JoinStep::Found { founders: 1 });
        for (position, expected) in [(1, JoinStep::Found { founders: 3 }), (2, JoinStep::Wait)] {
            let mut founder = attempt(Some((position, 3)));
            reach(&mut founder, 0, None);
            assert_eq!(founder.next(s(0)), JoinStep::Wait);
            reach(&mut founder, 1, None);
            assert_eq!(founder.next(s(0)), expected);
        }
    }

    #[test]
    fn most_founders_wait_for_an_absent_one_and_then_go_on() {
        let mut first = attempt(Some((1, 3)));
        reach(&mut first, 0, None);
        first.seed_dialed(1, FounderState::Absent);
        assert_eq!([0, 9].map(|now| first.next(s(now))), [JoinStep::Wait, JoinStep::Wait]);
        assert_eq!(first.next(s(10)), JoinStep::Found { founders: 2 });
        first.peer_gone(id(2));
        first.seed_dialed(0, FounderState::Absent);
        assert_eq!(first.next(s(10)), JoinStep::Wait);
    }

    #[test]
    fn emptied_founders_found_nothing_beside_one_that_may_have_a_cluster() {
        let mut first = attempt(Some((1, 3)));
        reach(&mut first, 0, None);
        assert_eq!([0, 60].map(|now| first.next(s(now))), [JoinStep::Wait, JoinStep::Wait], "the third hangs");
        first.seed_dialed(1, FounderState::Absent);
        assert_eq!(first.next(s(61)), JoinStep::Wait, "it is restarted");
        reach(&mut first, 1, Some(CLUSTER));
        assert_eq!(asked(first.next(s(62))), id(3));

        first.peer_gone(id(3));
        first.seed_dialed(1, FounderState::Absent);
        assert_eq!([63, 600].map(|now| first.next(s(now))), [JoinStep::Wait, JoinStep::Wait], "it is down");
        reach(&mut first, 1, None);
        assert_eq!(first.next(s(601)), JoinStep::Found { founders: 3 }, "it was emptied too");
    }

    #[test]
    fn nodes_that_want_to_join_are_no_majority_of_founders() {
        let mut first = attempt(Some((1, 3)));
        first.peer_seen(id(8), None);
        first.seed_dialed(2, FounderState::Free);
        first.seed_dialed(0, FounderState::Absent);
        first.seed_dialed(1, FounderState::Absent);
        assert_eq!([0, 60].map(|now| first.next(s(now))), [JoinStep::Wait, JoinStep::Wait]);
    }

    #[test]
    fn the_wait_reason_is_described() {
        let mut first = attempt(Some((1, 4)));
        reach(&mut first, 0, None);
        assert_eq!(
            first.waiting_for(),
            "it creates the cluster once 3 of the 4 nodes in cluster-nodes are connected; 2 so far"
        );
        assert_eq!(
            attempt(Some((2, 4))).waiting_for(),
            "the first node in cluster-nodes has not created the cluster yet"
        );
        let mut joining = attempt(None);
        assert_eq!(joining.waiting_for(), "none of the nodes in `join` belongs to a cluster yet");
        joining.peer_seen(id(2), Some(CLUSTER));
        assert_eq!(
            joining.waiting_for(),
            "the cluster has not let it join yet; run `larder cluster status` on one of its members"
        );
    }

    #[test]
    fn a_node_joins_an_existing_cluster() {
        for founder_position in [None, Some((1, 3)), Some((2, 3))] {
            let mut attempt = attempt(founder_position);
            attempt.peer_seen(id(2), None);
            attempt.peer_seen(id(3), Some(CLUSTER));
            assert_eq!(asked(attempt.next(s(0))), id(3));
            assert_eq!(attempt.next(s(1)), JoinStep::Wait);
            attempt.handle_outcome(s(1), id(2), ChangeOutcome::Joined { number: 8 });
            assert_eq!(attempt.next(s(1)), JoinStep::Wait, "the outcome is from another node");
            attempt.handle_outcome(s(1), id(3), ChangeOutcome::Joined { number: 4 });
            assert_eq!(attempt.next(s(1)), JoinStep::Joined { cluster: CLUSTER, number: 4 });
        }
    }

    #[test]
    fn a_rejected_or_unanswered_request_goes_to_the_next_member() {
        let mut attempt = attempt(None);
        attempt.peer_seen(id(2), Some(CLUSTER));
        attempt.peer_seen(id(3), Some(CLUSTER));
        assert_eq!(asked(attempt.next(s(0))), id(2));
        assert_eq!(asked(attempt.next(s(10))), id(3), "the first request has timed out");
        attempt.handle_outcome(s(10), id(3), ChangeOutcome::Refused("full".into()));
        assert_eq!(attempt.take_refusal().as_deref(), Some("full"));
        assert_eq!(attempt.next(s(10)), JoinStep::Wait);
        assert_eq!(asked(attempt.next(s(11))), id(2));
        attempt.peer_gone(id(2));
        assert_eq!(asked(attempt.next(s(11))), id(3));
    }
}
