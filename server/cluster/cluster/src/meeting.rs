//! How clusters that were started apart become one: `CLUSTER MEET`.
//!
//! A node that an operator has just started is the only node of a cluster of its own, which has all slots. If it has no
//! keys, it first gives them up. When two clusters meet, a node that is alone leaves its cluster and joins the other one, with
//! the slots that an operator has given it:
//!
//! 1. A node with slots first invites the other one, which joins if it is alone and has none.
//! 2. Otherwise the node asks the other cluster to register it ([`TopologyChange::Meet`]), if it is alone itself.
//!
//! While a node asks, it lets no other node join its own cluster. Otherwise two nodes could join each other, and both
//! clusters would be without a voter. If several nodes ask in a circle, they try again after different pauses.
//!
//! Nodes that meet in pairs first form several clusters. While these have no replicas, the nodes of the one with the
//! higher id move to the other. Each brings the former members of its cluster along.
//!
//! [`TopologyChange::Meet`]: crate::topology::TopologyChange::Meet

use crate::bus::ChangeOutcome;
use crate::id::Id;
use std::time::Duration;

/// How long a node tries to meet another one.
const MEETING_MAX: Duration = Duration::from_secs(15);

/// How long to wait for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);

/// How long a node that accepts an invitation may take to join.
const ARRIVAL_MAX: Duration = Duration::from_secs(1);

/// The unit of the pause before the next attempt.
const PAUSE: Duration = Duration::from_millis(50);

/// Addresses that a node may be meeting at a time.
const MEETINGS_MAX: usize = 1000;

/// What this node is in its own cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnPosition {
    pub cluster: Id,
    /// Whether it may leave at any time: it is the only node, has been removed, or the others have left.
    pub is_free: bool,
    /// Whether an operator is still assembling the cluster, so that it may be merged with another one.
    pub may_merge: bool,
    /// Whether it has slots or rules, so that other nodes should join it instead.
    pub has_state: bool,
}

impl OwnPosition {
    /// Whether the node may join this cluster. Of two clusters that may be merged, the one with the lower id remains.
    fn may_join(&self, cluster: Option<Id>) -> bool {
        self.is_free || self.may_merge && cluster.is_some_and(|cluster| cluster < self.cluster)
    }
}

/// An invitation to join the sender's cluster, through the sender's own address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invitation {
    pub cluster: Id,
    /// The cluster that the sender has left. Its other nodes have to follow.
    pub former: Option<Id>,
    /// Whether the sender cannot join the receiver's cluster instead.
    pub sender_stays: bool,
    pub host: String,
    pub bus_port: u16,
}

/// The next step of a meeting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MeetingStep {
    /// Connect to this address.
    Dial { host: String, bus_port: u16 },
    /// Invite this node to join. `stays` is set if this node cannot join the other cluster instead.
    Invite { node: Id, number: u64, stays: bool, former: Option<Id> },
    /// Ask this node's cluster to register this node.
    Ask { node: Id, number: u64 },
    /// Tell the operator that the meeting has failed.
    GiveUp { host: String, bus_port: u16, reason: String },
}

/// The meetings of a node.
#[derive(Debug, Default)]
pub struct Meetings {
    pending: Vec<Meeting>,
    /// The number of the last request. Outcomes repeat it.
    last_request: u64,
    attempts: u32,
}

#[derive(Debug)]
struct Meeting {
    host: String,
    bus_port: u16,
    /// The cluster that this node has left, if the other one is to follow it.
    former: Option<Id>,
    until: Duration,
    not_before: Duration,
    /// The node at the address and its cluster, once there is a connection.
    peer: Option<(Id, Option<Id>)>,
    stage: Stage,
    /// The reason why the last attempt failed.
    reason: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Start,
    Invited {
        number: u64,
        until: Duration,
    },
    /// The other node has accepted the invitation. It may have joined a third cluster just before, so it is invited
    /// again if it does not join.
    Awaited {
        until: Duration,
    },
    /// The other node does not join.
    Declined,
    Asked {
        number: u64,
        /// The cluster of the node that was asked.
        cluster: Option<Id>,
        until: Duration,
    },
}

impl Stage {
    /// Whether the outcome of the request with this number is missing.
    fn awaits(self, number: u64) -> bool {
        match self {
            Stage::Invited { number: sent, .. } | Stage::Asked { number: sent, .. } => sent == number,
            Stage::Start | Stage::Awaited { .. } | Stage::Declined => false,
        }
    }
}

impl Meetings {
    /// Starts to meet the node at this address.
    pub fn start(&mut self, now: Duration, host: &str, bus_port: u16) {
        self.add(now, host, bus_port, None);
    }

    /// Starts to bring along a node of the cluster that this node has left.
    pub fn bring_along(&mut self, now: Duration, host: &str, bus_port: u16, former: Id) {
        self.add(now, host, bus_port, Some(former));
    }

    fn add(&mut self, now: Duration, host: &str, bus_port: u16, former: Option<Id>) {
        let is_there = |it: &Meeting| it.host == host && it.bus_port == bus_port;
        if let Some(meeting) = self.pending.iter_mut().find(|meeting| is_there(meeting)) {
            meeting.until = now + MEETING_MAX;
            meeting.former = former.or(meeting.former);
        } else if self.pending.len() < MEETINGS_MAX {
            self.pending.push(Meeting {
                host: host.to_owned(),
                bus_port,
                former,
                until: now + MEETING_MAX,
                not_before: now,
                peer: None,
                stage: Stage::Start,
                reason: None,
            });
        }
    }

    /// Whether the meeting with the node at this address is still going on.
    pub fn is_pending(&self, host: &str, bus_port: u16) -> bool {
        self.pending.iter().any(|meeting| meeting.host == host && meeting.bus_port == bus_port)
    }

    /// Whether the node is connected to one that it is to meet, of another cluster than its own.
    pub fn has_found(&self, own: Id) -> bool {
        self.pending.iter().any(|meeting| meeting.peer.is_some_and(|(_, cluster)| cluster != Some(own)))
    }

    /// A connection to an address has been established.
    pub fn connected(&mut self, (host, bus_port): (&str, u16), node: Id, cluster: Option<Id>) {
        for meeting in self.pending.iter_mut().filter(|meeting| meeting.host == host && meeting.bus_port == bus_port) {
            let is_new = meeting.peer.replace((node, cluster)) != Some((node, cluster));
            match &mut meeting.stage {
                _ if !is_new => {}
                // The request or its outcome is lost, so the next step repeats it. Until then it keeps others out.
                Stage::Asked { until, .. } => *until = Duration::ZERO,
                stage => *stage = Stage::Start,
            }
        }
    }

    /// All connections to a node are closed.
    pub fn disconnected(&mut self, node: Id) {
        for meeting in self.pending.iter_mut().filter(|meeting| meeting.peer.is_some_and(|(peer, _)| peer == node)) {
            meeting.peer = None;
            // A request may have been granted although its outcome is lost. So it keeps others out until its timeout.
            if !matches!(meeting.stage, Stage::Asked { .. }) {
                meeting.stage = Stage::Start;
            }
        }
    }

    /// Handles an invitation. Returns whether this node will join.
    pub fn accept(&mut self, now: Duration, own: OwnPosition, invitation: &Invitation) -> bool {
        let prefers_to_stay = own.has_state && !invitation.sender_stays;
        let will_join = own.may_join(Some(invitation.cluster)) && !prefers_to_stay && !self.is_asking();
        if will_join {
            self.start(now, &invitation.host, invitation.bus_port);
        }
        will_join
    }

    /// Whether the node is asking another cluster to register it. Meanwhile no node may join its own cluster.
    pub fn is_asking(&self) -> bool {
        self.pending.iter().any(|meeting| matches!(meeting.stage, Stage::Asked { .. }))
    }

    /// Whether a node owes this node the outcome of a request with this number.
    pub fn is_awaited(&self, from: Id, number: u64) -> bool {
        let is_from = |meeting: &Meeting| meeting.peer.is_some_and(|(peer, _)| peer == from);
        self.pending.iter().any(|meeting| is_from(meeting) && meeting.stage.awaits(number))
    }

    /// Handles the outcome of a request. Returns the cluster that this node has joined, and its number there.
    pub fn handle_outcome(&mut self, now: Duration, me: Id, number: u64, outcome: ChangeOutcome) -> Option<(Id, u64)> {
        let pause = self.pause(me);
        let at = self.pending.iter().position(|meeting| meeting.stage.awaits(number))?;
        let meeting = &mut self.pending[at];
        let Stage::Asked { cluster, .. } = meeting.stage else {
            meeting.stage = match outcome {
                ChangeOutcome::Applied(_) => Stage::Awaited { until: now + ARRIVAL_MAX },
                _ => Stage::Declined,
            };
            return None;
        };
        (meeting.stage, meeting.not_before) = (Stage::Declined, now + pause);
        match outcome {
            ChangeOutcome::Joined { number } => {
                let cluster = cluster?;
                self.pending.remove(at);
                // From now on this node invites the others.
                self.pending.iter_mut().for_each(|meeting| (meeting.peer, meeting.stage) = (None, Stage::Start));
                return Some((cluster, number));
            }
            ChangeOutcome::Refused(reason) => meeting.reason = Some(reason),
            ChangeOutcome::NotLeader(_) | ChangeOutcome::Unknown | ChangeOutcome::Applied(_) => {}
        }
        None
    }

    /// A pause that differs from node to node and from attempt to attempt.
    fn pause(&mut self, me: Id) -> Duration {
        self.attempts = self.attempts.wrapping_add(1);
        let digit = me.bytes()[self.attempts as usize % me.bytes().len()];
        PAUSE * (1 + u32::from(digit) % 8)
    }

    /// Returns the next steps. `is_member` says whether this node's cluster knows a node.
    pub fn next(&mut self, now: Duration, own: OwnPosition, is_member: impl Fn(Id) -> bool) -> Vec<MeetingStep> {
        // A member that has left for another cluster may still be known.
        let has_met = |(peer, cluster): (Id, Option<Id>)| cluster == Some(own.cluster) && is_member(peer);
        self.pending.retain(|meeting| !meeting.peer.is_some_and(has_met));
        let mut steps = Vec::new();
        let mut is_asking = false;
        for meeting in &mut self.pending {
            match meeting.stage {
                Stage::Invited { until, .. } | Stage::Asked { until, .. } if now >= until => {
                    meeting.stage = Stage::Declined
                }
                Stage::Awaited { until } if now >= until => meeting.stage = Stage::Start,
                _ => {}
            }
            is_asking |= matches!(meeting.stage, Stage::Asked { .. });
        }
        let is_overdue = |meeting: &Meeting| now >= meeting.until && !matches!(meeting.stage, Stage::Asked { .. });
        let (overdue, pending): (Vec<Meeting>, _) = std::mem::take(&mut self.pending).into_iter().partition(is_overdue);
        self.pending = pending;
        steps.extend(overdue.into_iter().map(|meeting| {
            let reason = match (meeting.peer, meeting.reason) {
                (_, Some(reason)) => reason,
                (None, None) => "no node answers there".to_owned(),
                (Some(_), None) => "both nodes are in clusters with other nodes".to_owned(),
            };
            MeetingStep::GiveUp { host: meeting.host, bus_port: meeting.bus_port, reason }
        }));
        for meeting in self.pending.iter_mut().filter(|meeting| now >= meeting.not_before) {
            let Some((node, cluster)) = meeting.peer else {
                steps.push(MeetingStep::Dial { host: meeting.host.clone(), bus_port: meeting.bus_port });
                continue;
            };
            let may_join = own.may_join(cluster);
            let invites = own.has_state || !may_join;
            let number = self.last_request + 1;
            let until = now + ANSWER_TIMEOUT;
            match meeting.stage {
                Stage::Start if invites => {
                    meeting.stage = Stage::Invited { number, until };
                    steps.push(MeetingStep::Invite { node, number, stays: !may_join, former: meeting.former });
                }
                Stage::Start | Stage::Declined if may_join && !is_asking => {
                    (meeting.stage, is_asking) = (Stage::Asked { number, cluster, until }, true);
                    steps.push(MeetingStep::Ask { node, number });
                }
                Stage::Declined if !may_join => {
                    // The other node may be alone later.
                    (meeting.stage, meeting.not_before) = (Stage::Start, now + 4 * PAUSE);
                    continue;
                }
                _ => continue,
            }
            self.last_request = number;
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::Random;
    use std::collections::{BTreeMap, VecDeque};

    fn id(number: usize) -> Id {
        Id::new(std::array::from_fn(|at| (number * 37 + at * 11) as u8))
    }

    fn cluster_id(number: usize) -> Id {
        Id::new([number as u8; 20])
    }

    enum Event {
        Invited { from: usize, number: u64, invitation: Invitation },
        Asked { from: usize, number: u64 },
        Outcome { number: u64, outcome: ChangeOutcome },
    }

    struct MeetingNode {
        meetings: Meetings,
        cluster: usize,
        is_abandoned: bool,
        has_state: bool,
        inbox: VecDeque<Event>,
    }

    /// Nodes that start alone. Node `n` is at port `n`, and alone in cluster `n`.
    struct MeetingSimulation {
        nodes: Vec<MeetingNode>,
        /// The members of each cluster, as its log says.
        members: BTreeMap<usize, Vec<usize>>,
        now: Duration,
    }

    impl MeetingSimulation {
        fn new(nodes: usize, has_state: impl Fn(usize) -> bool) -> MeetingSimulation {
            let node = |number| MeetingNode {
                meetings: Meetings::default(),
                cluster: number,
                is_abandoned: false,
                has_state: has_state(number),
                inbox: VecDeque::new(),
            };
            let members = (0..nodes).map(|number| (number, vec![number])).collect();
            MeetingSimulation { nodes: (0..nodes).map(node).collect(), members, now: Duration::ZERO }
        }

        fn own(&self, at: usize) -> OwnPosition {
            let node = &self.nodes[at];
            let is_free = self.members[&node.cluster] == [at] || node.is_abandoned;
            OwnPosition { cluster: cluster_id(node.cluster), is_free, may_merge: true, has_state: node.has_state }
        }

        fn step(&mut self, at: usize) {
            while let Some(event) = self.nodes[at].inbox.pop_front() {
                self.handle(at, event);
            }
            let (own, members) = (self.own(at), self.members[&self.nodes[at].cluster].clone());
            let is_member = |node: Id| members.iter().any(|member| id(*member) == node);
            for step in self.nodes[at].meetings.next(self.now, own, is_member) {
                let number_of = |node: Id| (0..self.nodes.len()).find(|other| id(*other) == node).unwrap();
                match step {
                    MeetingStep::Dial { host, bus_port } => {
                        let cluster = cluster_id(self.nodes[usize::from(bus_port)].cluster);
                        let peer = id(bus_port.into());
                        self.nodes[at].meetings.connected((&host, bus_port), peer, Some(cluster));
                    }
                    MeetingStep::Invite { node, number, stays, former } => {
                        let invitation = Invitation {
                            cluster: cluster_id(self.nodes[at].cluster),
                            former,
                            sender_stays: stays,
                            host: "h".to_owned(),
                            bus_port: at as u16,
                        };
                        let to = number_of(node);
                        self.nodes[to].inbox.push_back(Event::Invited { from: at, number, invitation });
                    }
                    MeetingStep::Ask { node, number } => {
                        let to = number_of(node);
                        self.nodes[to].inbox.push_back(Event::Asked { from: at, number });
                    }
                    MeetingStep::GiveUp { reason, .. } => panic!("node {at} gives up: {reason}"),
                }
            }
        }

        fn handle(&mut self, at: usize, event: Event) {
            let (now, is_asking) = (self.now, self.nodes[at].meetings.is_asking());
            match event {
                Event::Invited { from, number, invitation } => {
                    let cluster = cluster_id(self.nodes[at].cluster);
                    self.nodes[at].is_abandoned |= invitation.former == Some(cluster);
                    let own = self.own(at);
                    let will_join = self.nodes[at].meetings.accept(now, own, &invitation);
                    let outcome = match will_join {
                        true => ChangeOutcome::Applied(0),
                        false => ChangeOutcome::Refused("it does not come".into()),
                    };
                    self.nodes[from].inbox.push_back(Event::Outcome { number, outcome });
                }
                Event::Asked { from, number } => {
                    let cluster = self.nodes[at].cluster;
                    let outcome = match is_asking {
                        true => ChangeOutcome::NotLeader(None),
                        false => {
                            let members = self.members.get_mut(&cluster).unwrap();
                            members.push(from);
                            ChangeOutcome::Joined { number: members.len() as u64 }
                        }
                    };
                    self.nodes[from].inbox.push_back(Event::Outcome { number, outcome });
                }
                Event::Outcome { number, outcome } => {
                    let joined = self.nodes[at].meetings.handle_outcome(now, id(at), number, outcome);
                    if let Some((cluster, _)) = joined {
                        let former = self.nodes[at].cluster;
                        for member in self.members[&former].clone().into_iter().filter(|member| *member != at) {
                            self.nodes[at].meetings.bring_along(now, "h", member as u16, cluster_id(former));
                        }
                        self.nodes[at].cluster = (0..).find(|number| cluster_id(*number) == cluster).unwrap();
                        self.nodes[at].is_abandoned = false;
                        // All connections are closed, so requests to the former member are lost. Others see the new
                        // cluster when they connect again.
                        self.nodes[at].inbox.clear();
                        self.nodes.iter_mut().for_each(|node| node.meetings.disconnected(id(at)));
                    }
                }
            }
        }
    }

    #[test]
    fn nodes_that_meet_in_any_order_form_one_cluster() {
        for seed in larder_testing::seeds(1000) {
            let mut random = Random::new(seed);
            let count = 2 + random.below(6);
            let with_state = random.below(count + 1);
            let mut world = MeetingSimulation::new(count, |number| number < with_state);
            let is_centre = random.below(2) == 0;
            for number in 1..count {
                // All nodes meet the first, or the first meets all others, or they meet in a chain.
                let other = if random.below(3) == 0 { number - 1 } else { 0 };
                let (from, to) = if is_centre { (other, number) } else { (number, other) };
                world.nodes[from].meetings.start(Duration::ZERO, "h", to as u16);
            }
            if random.below(2) == 0 {
                world.nodes[0].meetings.start(Duration::ZERO, "h", count as u16 - 1);
            }
            for _ in 0..2000 {
                world.now += Duration::from_millis(5);
                let at = random.below(count);
                world.step(at);
            }
            let first = world.nodes[0].cluster;
            let clusters: Vec<usize> = world.nodes.iter().map(|node| node.cluster).collect();
            assert!(clusters.iter().all(|cluster| *cluster == first), "seed {seed}: {clusters:?}");
            let members: std::collections::BTreeSet<_> = world.members[&first].iter().collect();
            assert_eq!(members.len(), count, "seed {seed}");
        }
    }

    #[test]
    fn a_meeting_without_an_answer_ends_with_its_reason() {
        let mut meetings = Meetings::default();
        let own = OwnPosition { cluster: id(1), is_free: true, may_merge: true, has_state: false };
        meetings.start(Duration::ZERO, "h", 7);
        let dial = MeetingStep::Dial { host: "h".into(), bus_port: 7 };
        assert_eq!(meetings.next(Duration::from_secs(1), own, |_| false), [dial]);
        let end = meetings.next(Duration::from_secs(15), own, |_| false);
        let reason = "no node answers there".to_owned();
        assert_eq!(end, [MeetingStep::GiveUp { host: "h".into(), bus_port: 7, reason }]);
        assert_eq!(meetings.next(Duration::from_secs(16), own, |_| false), []);
    }
}
