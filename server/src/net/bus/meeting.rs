//! What an operator requests of this node's membership: `CLUSTER MEET` and `CLUSTER RESET`.

mod new_addresses;

use super::link::{LinkCloseReason, LinkDirection};
use super::{Bus, BusError, BusLink, DialTarget, MembershipState, random};
use larder_cluster::bus::{ChangeOutcome, Message, PeerIdentity};
use larder_cluster::consensus::MemberId;
use larder_cluster::control_plane::ControlRequest;
use larder_cluster::id::Id;
use larder_cluster::identity::NodeIdentity;
use larder_cluster::joining::JoinAttempt;
use larder_cluster::meeting::{Invitation, MeetingStep, Meetings, OwnPosition};
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::TopologyChange;
use larder_engine::cluster::ClusterRequest;
use larder_operations::member::Member;
use larder_operations::topology;
use new_addresses::NewAddresses;
use std::time::Duration;

/// How long a node that leaves its cluster waits until the others can do without its vote.
const LEAVE_MAX: Duration = Duration::from_secs(3);

/// How long `CLUSTER MEET` waits for the other node. Afterwards the nodes still try to meet.
const MEET_REPLY_MAX: Duration = Duration::from_secs(1);

/// How often it asks to be removed.
const LEAVE_RETRY: Duration = Duration::from_millis(500);

/// How often a node asks its own cluster to give its slots up.
const PLACE_MANUALLY_RETRY: Duration = Duration::from_millis(100);

/// What the operator has requested, and how far that is.
#[derive(Default)]
pub(super) struct OperatorRequests {
    pub meetings: Meetings,
    /// The hosts and bus ports of nodes to meet.
    pub addresses: Vec<(String, u16)>,
    pub new_addresses: NewAddresses,
    /// Whether the other nodes have left this node's cluster, or have removed this node.
    is_abandoned: bool,
    reset: Option<PendingReset>,
    /// `CLUSTER MEET` commands without a reply: their tickets and addresses, and until when they wait.
    awaited: Vec<(u64, String, u16, Duration)>,
    /// Requests that wait until the node is in its next cluster.
    deferred: Vec<(u64, ClusterRequest)>,
    /// Whether the node is about to join or found its next cluster.
    is_switching: bool,
    /// Whether to join without this node's slots, because the other cluster has some of them. They have no keys here.
    gives_slots_up: bool,
    /// When to request [`TopologyChange::PlaceManually`] again.
    place_manually_at: Duration,
}

impl OperatorRequests {
    /// `is_switching` is set for a node that founds a cluster alone, so that it takes requests at once.
    pub fn new(is_switching: bool) -> OperatorRequests {
        OperatorRequests { is_switching, ..OperatorRequests::default() }
    }
}

struct PendingReset {
    ticket: u64,
    is_hard: bool,
    until: Duration,
    ask_at: Duration,
    /// Whether the node has left its former cluster.
    has_left: bool,
}

impl Bus {
    /// Handles `MEET` and `RESET`, and defers others while the node changes its cluster.
    pub(super) fn take_operator_request(
        &mut self,
        now: Duration,
        ticket: u64,
        request: ClusterRequest,
    ) -> Option<ClusterRequest> {
        match request {
            request if self.operator.is_switching => {
                self.operator.deferred.push((ticket, request));
                None
            }
            ClusterRequest::Meet { host, bus_port } => {
                match &self.membership {
                    MembershipState::Joined(_) => {
                        self.operator.meetings.start(now, &host, bus_port);
                        self.operator.awaited.push((ticket, host, bus_port, now + MEET_REPLY_MAX));
                    }
                    MembershipState::Joining(_) => {
                        self.seeds.push((host, bus_port));
                        self.engine.cluster.complete_request(ticket, Ok(0));
                    }
                }
                None
            }
            ClusterRequest::Reset { is_hard } => {
                self.operator.reset =
                    Some(PendingReset { ticket, is_hard, until: now + LEAVE_MAX, ask_at: now, has_left: false });
                None
            }
            request @ ClusterRequest::Change(TopologyChange::PlaceSlots { may_move: false, .. })
                if self.place_manually(now) =>
            {
                self.operator.deferred.push((ticket, request));
                None
            }
            request if self.operator.meetings.is_asking() => {
                self.operator.deferred.push((ticket, request));
                None
            }
            request => Some(request),
        }
    }

    /// The periodic work on meetings and resets.
    pub(super) fn serve_operator(&mut self, now: Duration) -> Result<(), BusError> {
        if self.operator.reset.is_some() {
            return self.continue_reset(now);
        }
        self.spread_addresses(now);
        let own = self.own_position();
        if self.operator.meetings.has_found(own.cluster) && self.place_manually(now) {
            return Ok(());
        }
        let MembershipState::Joined(control) = &self.membership else { return Ok(()) };
        let topology = control.topology();
        let is_member = topology.node(self.identity.node).is_some();
        let steps = self.operator.meetings.next(now, own, |id| is_member && topology.node(id).is_some());
        let (cluster, meetings) = (&self.engine.cluster, &self.operator.meetings);
        self.operator.awaited.retain(|(ticket, host, bus_port, until)| {
            let goes_on = now < *until && (meetings.is_pending(host, *bus_port) || !is_member);
            if !goes_on {
                cluster.complete_request(*ticket, Ok(0));
            }
            goes_on
        });
        steps.into_iter().for_each(|step| self.take_meeting_step(step));
        self.close_meeting_links();
        if !self.operator.meetings.is_asking() {
            self.submit_deferred();
        }
        Ok(())
    }

    /// Lets a node that has founded a cluster by itself give its slots up. Returns whether that is still to happen.
    fn place_manually(&mut self, now: Duration) -> bool {
        let MembershipState::Joined(control) = &mut self.membership else { return false };
        let has_slots = topology::gives_slots_up(&self.engine, control.topology());
        if has_slots && now >= self.operator.place_manually_at {
            self.operator.place_manually_at = now + PLACE_MANUALLY_RETRY;
            control.submit(now, 0, ControlRequest::Change(TopologyChange::PlaceManually));
        }
        // Right after it has founded the cluster, it is not a member yet.
        has_slots || control.topology().nodes().is_empty()
    }

    fn submit_deferred(&mut self) {
        for (ticket, request) in std::mem::take(&mut self.operator.deferred) {
            self.submit_request(ticket, request);
        }
    }

    fn own_position(&self) -> OwnPosition {
        let cluster = self.identity.membership.map_or(Id::new([0; 20]), |(cluster, _)| cluster);
        let MembershipState::Joined(control) = &self.membership else {
            return OwnPosition { cluster, is_free: false, may_merge: false, has_state: false };
        };
        let topology = control.topology();
        let is_alone = topology.nodes().keys().all(|id| *id == self.identity.node) && topology.cluster().is_some();
        let was_removed = !topology.nodes().is_empty() && topology.node(self.identity.node).is_none();
        let is_assembled = topology.nodes().values().all(|node| node.is_manual)
            && topology.shards().values().all(|shard| shard.replicas.is_empty());
        let shard = topology.node(self.identity.node).and_then(|node| node.shard);
        OwnPosition {
            cluster,
            is_free: is_alone || was_removed || self.operator.is_abandoned,
            may_merge: is_assembled,
            has_state: !topology::gives_slots_up(&self.engine, topology)
                && (shard.is_some_and(|shard| topology.has_slots(shard)) || !topology.rules().is_empty()),
        }
    }

    fn own_slots(&self) -> SlotRanges {
        let MembershipState::Joined(control) = &self.membership else { return SlotRanges::default() };
        let topology = control.topology();
        let shard = topology.node(self.identity.node).and_then(|node| node.shard);
        shard.map_or_else(SlotRanges::default, |shard| topology.slots_of(shard))
    }

    fn take_meeting_step(&mut self, step: MeetingStep) {
        match step {
            MeetingStep::Dial { host, bus_port } => {
                let address = (host, bus_port);
                let known = self.operator.addresses.iter().position(|known| *known == address);
                let at = known.unwrap_or_else(|| {
                    self.operator.addresses.push(address);
                    self.operator.addresses.len() - 1
                });
                self.dial(DialTarget::Meeting(at), None);
            }
            MeetingStep::Invite { node, number, stays, former } => {
                let Some((cluster, _)) = self.identity.membership else { return };
                let address = &self.facts.address;
                let (host, bus_port) = (address.host.clone(), address.bus_port);
                let invitation = Invitation { cluster, former, sender_stays: stays, host, bus_port };
                self.send(node, Message::Invite { number, invitation });
            }
            MeetingStep::Ask { node, number } => {
                let slots = if self.operator.gives_slots_up { SlotRanges::default() } else { self.own_slots() };
                let change = TopologyChange::Meet { node: self.identity.node, facts: self.facts.clone(), slots };
                self.ask_to_join(node, number, change);
            }
            MeetingStep::GiveUp { host, bus_port, reason } => {
                tracing::warn!(
                    "CLUSTER MEET failed: this node and {host}:{bus_port} are not in the same cluster: {reason}"
                );
            }
        }
    }

    /// A link to a node that this node is to meet has been established. Returns whether it is of use.
    pub(super) fn meeting_connected(&mut self, at: usize, peer: PeerIdentity) -> bool {
        let MembershipState::Joined(_) = &self.membership else { return false };
        if let Some((host, bus_port)) = self.operator.addresses.get(at).cloned() {
            self.operator.meetings.connected((host.as_str(), bus_port), peer.node, peer.cluster);
            if self.has_met(peer) {
                self.learn_address((peer.node, peer.incarnation), host, bus_port);
            }
        }
        !self.has_met(peer)
    }

    /// Whether this node and the peer are members of the same cluster.
    fn has_met(&self, peer: PeerIdentity) -> bool {
        let MembershipState::Joined(control) = &self.membership else { return false };
        let topology = control.topology();
        peer.cluster == topology.cluster()
            && [self.identity.node, peer.node].iter().all(|id| topology.node(*id).is_some())
    }

    /// Closes the links of meetings that are over. This node has named no cluster on them, so a member would ignore it.
    fn close_meeting_links(&mut self) {
        let is_over = |link: &BusLink| {
            matches!(link.direction, LinkDirection::To(DialTarget::Meeting(_))) && self.has_met(link.peer)
        };
        let over: Vec<_> =
            self.links.iter().filter(|(_, link)| is_over(link)).map(|(at, link)| (*at, link.direction)).collect();
        over.into_iter().for_each(|(link, direction)| self.link_closed(link, direction, LinkCloseReason::Closed));
    }

    /// Handles what nodes of other clusters send. Returns the messages for the control plane.
    pub(super) fn handle_meeting_message(
        &mut self,
        now: Duration,
        peer: PeerIdentity,
        message: Message,
    ) -> Option<Message> {
        let is_joined = matches!(self.membership, MembershipState::Joined(_));
        if let Message::Propose { change, .. } = &message {
            self.note_registration(peer, change);
        }
        match message {
            Message::Invite { number, invitation } => {
                let comes = is_joined && self.accept_invitation(now, &invitation);
                let outcome = match comes {
                    true => ChangeOutcome::Applied(0),
                    false => ChangeOutcome::Refused("it stays in its cluster".to_owned()),
                };
                self.send(peer.node, Message::ChangeOutcome { number, outcome });
                None
            }
            Message::ChangeOutcome { number, outcome }
                if is_joined && self.operator.meetings.is_awaited(peer.node, number) =>
            {
                self.handle_meeting_outcome(now, number, outcome);
                None
            }
            Message::Propose {
                number,
                change: change @ (TopologyChange::Meet { .. } | TopologyChange::Join { .. }),
            } if is_joined
                && (self.operator.meetings.is_asking()
                    || matches!(change, TopologyChange::Meet { .. }) && self.place_manually(now)) =>
            {
                // This node is about to give its slots up, or may be about to leave its cluster.
                let outcome = ChangeOutcome::NotLeader(None);
                self.send(peer.node, Message::ChangeOutcome { number, outcome });
                None
            }
            // Nodes that are joining connect without a cluster.
            message @ (Message::Propose { .. } | Message::ChangeOutcome { .. }) => Some(message),
            // The other cluster counts this node as a member before this node knows that.
            message => {
                let own = self.identity.membership.map(|(cluster, _)| cluster);
                (!is_joined || peer.cluster == own).then_some(message)
            }
        }
    }

    fn accept_invitation(&mut self, now: Duration, invitation: &Invitation) -> bool {
        let MembershipState::Joined(control) = &self.membership else { return false };
        let own = control.topology().cluster();
        // A member of this cluster that invites this node does not know it: it was removed. A new member may not know all
        // others yet, but then there is a leader.
        let was_removed = own == Some(invitation.cluster) && control.leader().is_none();
        self.operator.is_abandoned |= was_removed || own.is_some() && own == invitation.former;
        let position = self.own_position();
        self.operator.meetings.accept(now, position, invitation)
    }

    fn handle_meeting_outcome(&mut self, now: Duration, number: u64, outcome: ChangeOutcome) {
        let is_refused = matches!(outcome, ChangeOutcome::Refused(_));
        let is_asked = self.operator.meetings.is_asking();
        let joined = self.operator.meetings.handle_outcome(now, self.identity.node, number, outcome);
        self.operator.gives_slots_up |= is_refused && is_asked && self.engine.store.keys(0) == 0;
        let Some((cluster, number)) = joined else { return };
        if let (MembershipState::Joined(control), Some((former, _))) = (&self.membership, self.identity.membership) {
            // A node that was removed may come back to the same cluster.
            let others = control.topology().nodes().iter();
            let others = others.filter(|(id, _)| **id != self.identity.node && former != cluster);
            for address in others.map(|(_, node)| &node.facts.address) {
                self.operator.meetings.bring_along(now, &address.host, address.bus_port, former);
            }
        }
        let attempt = JoinAttempt::accepted(self.identity.node, self.facts.clone(), (cluster, number));
        self.leave_cluster(attempt, true);
    }

    /// Leaves the cluster. The next tick carries the attempt out.
    fn leave_cluster(&mut self, next: JoinAttempt, keeps_data: bool) {
        let identity = NodeIdentity { membership: None, ..self.identity };
        if let Err(error) = identity.save(&mut self.identity_folder) {
            // Without this, a restart would find the former membership without its log.
            return self.warn(format!("cannot leave the cluster, since its folder cannot be written: {error}"));
        }
        self.identity = identity;
        self.membership = MembershipState::Joining(Box::new(next));
        self.close_links();
        self.member = Member::new(keeps_data);
        self.engine.cluster.forget_manual_state();
        (self.operator.is_switching, self.operator.is_abandoned, self.operator.gives_slots_up) = (true, false, false);
    }

    /// The node is a member of its next cluster.
    pub(super) fn finish_switch(&mut self) {
        self.operator.is_switching = false;
        if let Some(reset) = self.operator.reset.take_if(|reset| reset.has_left) {
            self.engine.cluster.complete_request(reset.ticket, Ok(0));
        }
        self.submit_deferred();
    }

    /// Leaves the cluster once the others can do without this node, and founds an empty one.
    fn continue_reset(&mut self, now: Duration) -> Result<(), BusError> {
        let MembershipState::Joined(control) = &mut self.membership else { return Ok(()) };
        let Some(reset) = &mut self.operator.reset else { return Ok(()) };
        let (me, topology) = (self.identity.node, control.topology());
        let is_alone = topology.nodes().keys().all(|id| *id == me);
        let is_member = topology.node(me).is_some();
        let votes = control.members().voters.contains(&MemberId(control.me().number));
        if !is_alone && now < reset.until && (is_member || votes) {
            if is_member && now >= reset.ask_at {
                reset.ask_at = now + LEAVE_RETRY;
                control.submit(now, 0, ControlRequest::Change(TopologyChange::Forget { node: me, forced: true }));
            }
            return Ok(());
        }
        reset.has_left = true;
        if reset.is_hard {
            self.identity.node = Id::new(random());
            self.engine.cluster.set_me(self.identity.node);
        }
        self.waits_for_operator = true;
        self.operator.meetings = Meetings::default();
        let founder_position = Some((1, 1));
        let attempt = JoinAttempt::new(self.identity.node, self.facts.clone(), founder_position);
        self.leave_cluster(attempt, false);
        Ok(())
    }
}
