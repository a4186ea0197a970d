//! The lease that a primary has from the [orchestrator](super::orchestrator), as its holder sees it. It replaces the
//! [shard's lease](super::shard_lease) while a node of an earlier version is in the cluster.

use super::id::{Id, ShardId};
use super::orchestrator::ReportReply;
use super::topology::Topology;
use std::time::Duration;

/// The lease of this node, if it has one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PrimaryLease {
    lease: Option<GrantedLease>,
    /// Leases of this epoch and of earlier ones are ignored.
    relinquished_epoch: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct GrantedLease {
    shard: ShardId,
    epoch: u64,
    until: Duration,
}

impl PrimaryLease {
    /// Renews the lease by the leader's reply to a report that was sent at `sent`.
    pub fn renew(&mut self, sent: Duration, reply: &ReportReply, duration: Duration) {
        let Some((shard, epoch)) = reply.lease.filter(|(_, epoch)| *epoch > self.relinquished_epoch) else { return };
        let until = sent + duration;
        // Replies may arrive out of order.
        if self.lease.is_none_or(|lease| lease.epoch < epoch || lease.epoch == epoch && lease.until < until) {
            self.lease = Some(GrantedLease { shard, epoch, until });
        }
    }

    /// The epoch and the end of the lease.
    pub fn lease(&self) -> Option<(u64, Duration)> {
        self.lease.map(|lease| (lease.epoch, lease.until))
    }

    /// Gives up the lease of this epoch for good, so that another node can be promoted at once.
    ///
    /// It cannot be taken back: the promotion may succeed although this node does not learn of it. Replies on their
    /// way, and a former leader, may still grant leases of this epoch. If the promotion fails, the node proposes its
    /// own promotion, which starts a new epoch.
    pub fn relinquish(&mut self, epoch: u64) {
        self.lease = self.lease.filter(|lease| lease.epoch > epoch);
        self.relinquished_epoch = self.relinquished_epoch.max(epoch);
    }

    /// Whether the node has given up the lease of this epoch.
    pub fn has_relinquished(&self, epoch: u64) -> bool {
        epoch <= self.relinquished_epoch
    }

    /// The shard for which this node may accept writes now, and its epoch. Both the lease
    /// and the topology must permit it.
    pub fn writable_shard(&self, now: Duration, topology: &Topology, me: Id) -> Option<(ShardId, u64)> {
        let lease = self.lease.filter(|lease| now < lease.until)?;
        let shard = topology.shard(lease.shard)?;
        (shard.primary == me && shard.epoch == lease.epoch).then_some((lease.shard, lease.epoch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::{NodeEndpoint, NodeFacts, TopologyChange};

    const ME: Id = Id::new([1; 20]);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn granted(epoch: u64) -> ReportReply {
        ReportReply { lease: Some((ShardId(1), epoch)), ..ReportReply::default() }
    }

    fn topology() -> Topology {
        let mut topology = Topology::default();
        let address = NodeEndpoint { host: "h".into(), port: 1, bus_port: 2 };
        let facts = NodeFacts {
            address,
            incarnation: 1,
            is_witness: false,
            weight: 1,
            zone: String::new(),
            client_ports: None,
        };
        let changes = [
            TopologyChange::FoundCluster { cluster: ME, first: 0, replicas_wanted: 0 },
            TopologyChange::Join { node: ME, number: None, facts },
            TopologyChange::NewShard { primary: ME, replicas: vec![] },
        ];
        changes.iter().zip(1..).for_each(|(change, index)| topology.apply(index, change).expect("it fits"));
        topology
    }

    #[test]
    fn a_lease_starts_when_the_report_was_sent() {
        let (topology, mut primary_lease) = (topology(), PrimaryLease::default());
        assert_eq!(primary_lease.writable_shard(ms(0), &topology, ME), None);
        primary_lease.renew(ms(100), &granted(3), ms(800));
        assert_eq!(primary_lease.writable_shard(ms(899), &topology, ME), Some((ShardId(1), 3)));
        assert_eq!(primary_lease.writable_shard(ms(900), &topology, ME), None);
        primary_lease.renew(ms(500), &granted(3), ms(800));
        primary_lease.renew(ms(300), &granted(3), ms(800));
        assert_eq!(
            primary_lease.writable_shard(ms(1299), &topology, ME),
            Some((ShardId(1), 3)),
            "the later report counts"
        );
    }

    #[test]
    fn a_relinquished_lease_cannot_be_renewed() {
        let (mut topology, mut primary_lease) = (topology(), PrimaryLease::default());
        primary_lease.renew(ms(0), &granted(3), ms(800));
        primary_lease.relinquish(3);
        assert_eq!(primary_lease.writable_shard(ms(1), &topology, ME), None);
        // This reply was on its way, or comes from a leader that has a successor.
        primary_lease.renew(ms(10), &granted(3), ms(800));
        assert_eq!(primary_lease.writable_shard(ms(11), &topology, ME), None);
        assert!(primary_lease.has_relinquished(3) && !primary_lease.has_relinquished(4));

        let renewal = TopologyChange::Promote { shard: ShardId(1), epoch: 3, node: ME, forced: false };
        topology.apply(4, &renewal).expect("the node has all data");
        primary_lease.renew(ms(20), &granted(4), ms(800));
        assert_eq!(primary_lease.writable_shard(ms(21), &topology, ME), Some((ShardId(1), 4)));
        primary_lease.relinquish(3);
        assert_eq!(
            primary_lease.writable_shard(ms(21), &topology, ME),
            Some((ShardId(1), 4)),
            "the lease of a later epoch remains"
        );
    }

    #[test]
    fn a_lease_of_another_epoch_is_invalid() {
        let (topology, mut primary_lease) = (topology(), PrimaryLease::default());
        primary_lease.renew(ms(0), &granted(2), ms(800));
        assert_eq!(primary_lease.writable_shard(ms(1), &topology, ME), None);
        primary_lease.renew(ms(0), &granted(3), ms(800));
        primary_lease.renew(ms(5), &granted(2), ms(800));
        assert_eq!(primary_lease.writable_shard(ms(1), &topology, ME), Some((ShardId(1), 3)));
        assert_eq!(primary_lease.writable_shard(ms(1), &topology, Id::new([2; 20])), None);
        assert_eq!(primary_lease.writable_shard(ms(1), &Topology::default(), ME), None);
    }
}
