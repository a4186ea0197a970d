//! One simulated process. As in the server, its control plane waits for the disk while its leases go on.

use super::{ms, secs};
use crate::bus::{ChangeOutcome, Message};
use crate::consensus::journal::simulated::SimulatedDisk;
use crate::control_plane::{ControlError, ControlOutput, ControlPlane, ControlRequest, TICK};
use crate::id::{Id, ShardId};
use crate::life::LeaderAnswer;
use crate::node_state::{NodeState, StopIntent};
use crate::shard_lease::{LeaseMessage, ShardLeases};
use crate::topology::{Shard, Topology, TopologyChange};
use larder_wire::slot::Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time between two rounds of a primary's proposals.
const REVIEW_INTERVAL: Duration = ms(200);

/// What reaches a process from the network.
pub(super) enum HostInput {
    /// A message, with the id and the Raft number of its sender.
    Message((Id, u64), Message),
    /// Nothing listens at the address of this node.
    Refusal(Id),
}

#[derive(Default)]
pub(super) struct HostOutput {
    pub messages: Vec<(Id, Message)>,
    pub outcomes: Vec<(u64, ChangeOutcome)>,
    /// Whether the node has begun to accept writes, or accepts them by another topology.
    pub has_new_claim: bool,
    /// When the process has work without any input.
    pub due_at: Duration,
}

/// All times in its fields and parameters are those of the simulation, unless they are named `clock`.
pub(super) struct Host {
    pub control: ControlPlane<SimulatedDisk>,
    pub leases: ShardLeases,
    pub wake_at: Duration,
    /// Until then the process does not run, and its input waits.
    pub paused_until: Duration,
    pub sync_time: Duration,
    pub is_disk_full: bool,
    /// Whether the node keeps announcing that it is about to stop.
    pub is_stopping: bool,
    /// Whether the leader has told it that it need not wait.
    pub may_stop: bool,
    /// The last epoch in which the node has had a lease.
    pub served_epoch: u64,
    /// The speed of its clock, in thousandths.
    clock_rate: u32,
    inbox: Vec<HostInput>,
    lease_inbox: Vec<(Id, LeaseMessage)>,
    tick_at: Duration,
    review_at: Duration,
    /// The output of a step that waits for the disk, and until when.
    unsynced: Option<(ControlOutput, Duration)>,
    relinquished_epoch: u64,
}

fn clock_at(now: Duration, rate: u32) -> Duration {
    secs(10) + now * rate / 1000
}

impl Host {
    pub fn new(now: Duration, control: ControlPlane<SimulatedDisk>, clock_rate: u32, is_restart: bool) -> Host {
        let me = (control.me.node, control.me.facts.incarnation);
        Host {
            control,
            leases: ShardLeases::new(clock_at(now, clock_rate), me, is_restart),
            wake_at: Duration::ZERO,
            paused_until: now,
            sync_time: Duration::ZERO,
            is_disk_full: false,
            is_stopping: false,
            may_stop: false,
            served_epoch: 0,
            clock_rate,
            inbox: Vec::new(),
            lease_inbox: Vec::new(),
            tick_at: now,
            review_at: now,
            unsynced: None,
            relinquished_epoch: 0,
        }
    }

    pub fn clock(&self, now: Duration) -> Duration {
        clock_at(now, self.clock_rate)
    }

    /// Whether a topology knows this start of the node.
    pub fn is_registered_in(&self, topology: &Topology) -> bool {
        topology.node(self.control.me.node).is_some_and(|node| node.facts == self.control.me.facts)
    }

    /// The shard of which the node believes to be the primary.
    pub fn led_shard(&self) -> Option<(ShardId, &Shard)> {
        let topology = self.leases.topology();
        let id = topology.node(self.control.me.node)?.shard?;
        Some((id, topology.shard(id).filter(|shard| shard.primary == self.control.me.node)?))
    }

    pub fn served_shard(&self, now: Duration) -> Option<ShardId> {
        self.leases.writable_shard(self.clock(now)).map(|(shard, _)| shard)
    }

    /// Whether the node accepts writes for a slot while it serves this shard. It holds them while it tries to end a move.
    pub fn accepts_writes(&self, shard: ShardId, slot: Slot) -> bool {
        let topology = self.leases.topology();
        topology.owner(slot) == Some(shard) && !topology.moves().contains_key(&slot)
    }

    pub fn is_review_due(&self, now: Duration) -> bool {
        now >= self.review_at && now >= self.tick_at
    }

    pub fn enqueue(&mut self, input: HostInput) {
        match input {
            HostInput::Message((from, _), Message::Lease(message)) => self.lease_inbox.push((from, message)),
            input => self.inbox.push(input),
        }
    }

    /// Does all work that is due. `followers` are the replicas that follow this node; it matters if a review is due.
    pub fn run(&mut self, now: Duration, followers: &BTreeSet<Id>) -> HostOutput {
        let clock = self.clock(now);
        let claim_before = self.claim(now);
        let mut output = HostOutput::default();
        for (from, message) in self.lease_inbox.drain(..) {
            self.leases.receive(clock, from, message);
        }
        if let Some((out, _)) = self.unsynced.take_if(|(_, synced_at)| *synced_at <= now) {
            self.carry_out(clock, out, &mut output);
        }
        if self.unsynced.is_none() && (now >= self.tick_at || !self.inbox.is_empty()) {
            self.run_control(now, followers, &mut output);
        }
        let ask_at = self.leases.tick(clock).map(|due| now + self.real_time(due - clock));
        output.messages.extend(self.leases.take_messages().into_iter().map(|(to, it)| (to, Message::Lease(it))));
        let control_at = self.unsynced.as_ref().map_or(self.tick_at, |(_, synced_at)| *synced_at);
        output.due_at = ask_at.map_or(control_at, |ask_at| ask_at.min(control_at));
        let claim = self.claim(now);
        output.has_new_claim = claim.is_some() && claim != claim_before;
        if let Some((_, epoch)) = self.leases.writable_shard(clock) {
            self.served_epoch = epoch;
        }
        output
    }

    /// The served shard, and the epoch of the topology that says which slots it has.
    fn claim(&self, now: Duration) -> Option<(ShardId, u64)> {
        Some((self.served_shard(now)?, self.leases.topology().epoch()))
    }

    /// How long it takes until this much has passed on the node's clock, rounded up.
    fn real_time(&self, on_clock: Duration) -> Duration {
        on_clock * 1000 / self.clock_rate + Duration::from_micros(1)
    }

    fn run_control(&mut self, now: Duration, followers: &BTreeSet<Id>, output: &mut HostOutput) {
        let clock = self.clock(now);
        if self.is_review_due(now) {
            self.review_at = now + REVIEW_INTERVAL;
            self.review(clock, followers);
        }
        if now >= self.tick_at {
            self.tick_at = now + self.real_time(TICK);
            let intent = if self.is_stopping { StopIntent::Stops } else { StopIntent::Stays };
            self.control.tick(clock, NodeState { intent, ..NodeState::default() }, self.leases.primary_contact(clock));
            // A node may exit some time after the answer, and still report until then.
            self.may_stop |=
                matches!(self.control.stop_answer(clock), LeaderAnswer::Given(impact) if !impact.should_wait());
        }
        for input in self.inbox.drain(..) {
            match input {
                HostInput::Message(from, message) => {
                    self.control.receive(clock, from, message).expect("all messages are valid");
                }
                HostInput::Refusal(id) => {
                    self.control.peer_unreachable(id);
                    self.control.peer_gone(id);
                }
            }
        }
        self.control.journal.disk().room = self.is_disk_full.then_some(0);
        let used_before = (!self.sync_time.is_zero()).then(|| self.control.journal.disk().used());
        match self.control.step() {
            Ok(out) if used_before.is_some_and(|before| before != self.control.journal.disk().used()) => {
                self.unsynced = Some((out, now + self.sync_time));
            }
            Ok(out) => self.carry_out(clock, out, output),
            Err(ControlError::Journal(_)) if self.is_disk_full => {}
            Err(error) => panic!("{error}"),
        }
    }

    fn carry_out(&mut self, clock: Duration, out: ControlOutput, output: &mut HostOutput) {
        if let Some(view) = out.lease_view {
            self.leases.set_view(clock, view);
        }
        output.messages.extend(out.messages);
        output.outcomes.extend(out.outcomes);
    }

    /// Proposes what a primary does: followers are in sync, moves are complete, and a requested successor is promoted.
    fn review(&mut self, clock: Duration, followers: &BTreeSet<Id>) {
        let Some((id, shard)) = self.led_shard() else { return };
        let epoch = shard.epoch;
        let is_serving = self.leases.writable_shard(clock).is_some();
        let successor = self.control.hand_over_to().filter(|to| shard.in_sync.contains(to) && followers.contains(to));
        let mut changes = if is_serving { self.progress(id, shard, followers) } else { Vec::new() };
        if is_serving && successor.is_some() || self.relinquished_epoch == epoch {
            self.relinquished_epoch = epoch;
            self.leases.relinquish(epoch);
            let node = successor.unwrap_or(self.control.me.node);
            changes.push(TopologyChange::Promote { shard: id, epoch, node, forced: false });
        }
        for change in changes {
            self.control.submit(clock, 0, ControlRequest::Change(change));
        }
    }

    fn progress(&self, id: ShardId, shard: &Shard, followers: &BTreeSet<Id>) -> Vec<TopologyChange> {
        let topology = self.leases.topology();
        let mut changes = Vec::new();
        for &node in shard.replicas.iter().filter(|node| followers.contains(*node) != shard.in_sync.contains(*node)) {
            let data_epoch = topology.node(node).map_or(0, |node| node.data_epoch);
            let is_in = followers.contains(&node);
            changes.push(TopologyChange::SetInSync { shard: id, epoch: shard.epoch, node, data_epoch, is_in });
        }
        let mut batches: BTreeMap<(ShardId, u64), Vec<Slot>> = BTreeMap::new();
        for (slot, slot_move) in topology.moves().iter().filter(|(_, slot_move)| slot_move.from == id) {
            batches.entry((slot_move.to, slot_move.began)).or_default().push(*slot);
        }
        for ((to, began), slots) in batches {
            let to_epoch = topology.shard(to).map_or(0, |shard| shard.epoch);
            let slots = slots.into_iter().collect();
            changes.push(TopologyChange::EndMove { slots, began, from_epoch: shard.epoch, to_epoch });
        }
        changes
    }
}
