//! The leases of the simulated nodes: their clocks, and the network that carries their messages.

use super::{SimulatedNode, World};
use crate::id::{Id, ShardId};
use crate::shard_lease::{LeaseMessage, LeaseView, ShardLeases};
use std::time::Duration;

/// One message in this many is lost, and one is late.
const FAULT_EVERY: usize = 50;

/// A late message takes up to this many steps, which is longer than any promise.
const DELAY_STEPS_MAX: u64 = 60;

pub(super) struct Envelope {
    from: Id,
    to: Id,
    message: LeaseMessage,
}

pub(super) fn clock_at(now: Duration, rate: u32) -> Duration {
    now * rate / 1000
}

impl SimulatedNode {
    pub(super) fn clock(&self, now: Duration) -> Duration {
        clock_at(now, self.clock_rate)
    }

    /// The shard for which the node accepts writes.
    pub(super) fn served_shard(&self, now: Duration) -> Option<ShardId> {
        let (shard, _) = self.leases.writable_shard(self.clock(now))?;
        self.is_alive.then_some(shard)
    }

    /// The node forgets its promises, and finds the topology in its log.
    pub(super) fn restart_leases(&mut self, id: Id, now: Duration) {
        let clock = self.clock(now);
        self.leases = ShardLeases::new(clock, (id, self.facts.incarnation), true);
        self.leases.set_view(clock, LeaseView::new(self.view.clone(), self.voters.clone()));
        self.relinquished_epoch = 0;
    }
}

impl World {
    /// Lets primaries ask for promises, and delivers the messages that are due, with their replies.
    pub(super) fn renew_leases(&mut self) {
        let mut sent = Vec::new();
        for (id, node) in self.nodes.iter_mut().filter(|(_, node)| node.is_alive) {
            node.leases.tick(node.clock(self.now));
            sent.extend(take_messages(*id, node));
        }
        for envelope in self.in_flight.remove(&self.stats.steps).unwrap_or_default() {
            sent.extend(self.deliver(envelope));
        }
        while let Some(envelope) = sent.pop() {
            match self.random.below(FAULT_EVERY) {
                0 => {}
                1 => {
                    let step = self.stats.steps + 1 + self.random.below_u64(DELAY_STEPS_MAX);
                    self.in_flight.entry(step).or_default().push(envelope);
                }
                _ => sent.extend(self.deliver(envelope)),
            }
        }
    }

    /// Returns the replies.
    fn deliver(&mut self, Envelope { from, to, message }: Envelope) -> Vec<Envelope> {
        // A message may arrive after its sender has died.
        let Some(group) = self.nodes.get(&from).map(|sender| sender.group) else { return Vec::new() };
        let Some(node) = self.nodes.get_mut(&to).filter(|node| node.is_alive && node.group == group) else {
            return Vec::new();
        };
        node.leases.receive(node.clock(self.now), from, message);
        take_messages(to, node).collect()
    }

    /// Plants a fault that leases cannot survive: a node is cut off, and its clock falls far behind.
    pub fn isolate_and_turn_clock_back(&mut self, id: Id) {
        let node = self.node(id);
        node.group = 1;
        node.clock_rate /= 10;
    }
}

fn take_messages(from: Id, node: &mut SimulatedNode) -> impl Iterator<Item = Envelope> + use<> {
    node.leases.take_messages().into_iter().map(move |(to, message)| Envelope { from, to, message })
}
