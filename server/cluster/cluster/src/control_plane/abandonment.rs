//! What a node tells the leader for `cluster-abandon-after`: its own value, and the shards that it finds quiet.

use super::ControlPlane;
use super::requests::{ControlRequest, RequestOrigin};
use crate::bus::Message;
use crate::consensus::journal::Disk;
use crate::id::Id;
use crate::shard_lease::QuietShards;
use crate::topology::TopologyChange;
use std::time::Duration;

impl<D: Disk> ControlPlane<D> {
    /// Records the node's setting in the topology, unless it is there. The node's leases must already be limited by it.
    pub fn register_abandon_delay(&mut self, now: Duration, after: Duration) {
        let (node, incarnation) = (self.me.node, self.me.facts.incarnation);
        if self.topology.abandon_delay_of(node).is_none()
            && self.topology.node(node).is_some_and(|known| known.facts == self.me.facts)
            && !self.pending.has(&RequestOrigin::Registration)
        {
            let change = TopologyChange::SetAbandonDelay { node, incarnation, after };
            self.submit_as(now, RequestOrigin::Registration, ControlRequest::Change(change));
        }
    }

    /// Passes the result of [`ShardLeases::quiet_shards`](crate::shard_lease::ShardLeases::quiet_shards) to the leader.
    pub fn report_quiet_shards(&mut self, now: Duration, quiet: QuietShards) {
        if self.is_leader() {
            self.take_quiet_shards(now, self.me.node, quiet);
        } else if let Some(leader) = self.leader() {
            self.out.messages.push((leader, Message::QuietShards(quiet)));
        }
    }

    pub(super) fn take_quiet_shards(&mut self, now: Duration, voter: Id, quiet: QuietShards) {
        if let Some(leader) = &mut self.leader_state {
            leader.note_quiet_shards(now, voter, quiet);
        }
    }
}
