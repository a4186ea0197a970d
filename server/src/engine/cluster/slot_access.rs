//! Checks whether this node serves the keys of a command, and redirects the client if not.
//!
//! The rules are those of Redis Cluster, except for moving slots. The owner of a slot has all of its keys and serves
//! them until one change of the topology hands the slot over. So keys are never split between two nodes, and no client
//! gets `ASK` or `TRYAGAIN`.

use super::view::{Cluster, ClusterView, SlotState};
use crate::engine::row::Flags;
use crate::request::error_reply::ErrorReply;
use larder_wire::slot::Slot;
use std::sync::Arc;

/// The slots of the keys of a command, or of all commands in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySlots {
    /// The slot of the first key.
    pub first: u16,
    /// Whether another key has a different slot.
    pub crosses: bool,
}

impl KeySlots {
    /// Combines the slots of two commands, either of which may have none.
    pub fn merged(one: Option<KeySlots>, other: Option<KeySlots>) -> Option<KeySlots> {
        let (Some(a), Some(b)) = (one, other) else { return one.or(other) };
        Some(KeySlots { first: a.first, crosses: a.crosses || b.crosses || a.first != b.first })
    }

    /// Collects the slots of a command's keys, in their order; `None` if there are none.
    #[inline]
    pub fn of(mut slots: impl Iterator<Item = u16>) -> Option<KeySlots> {
        let first = slots.next()?;
        Some(KeySlots { first, crosses: slots.any(|slot| slot != first) })
    }
}

/// Which members of a shard may serve a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccessNeeded {
    /// Whether any member may, including a primary without its lease.
    pub allows_replica: bool,
    /// Whether a redirection has to name a port with TLS.
    pub uses_tls: bool,
}

impl AccessNeeded {
    /// Derives the requirement from a command's flags. `is_of_channels` is set for commands on shard channels.
    ///
    /// After `READONLY` any member may serve reads. Any member may also serve subscriptions. Messages are published by
    /// the primary, whose stream brings them to all members. In Redis the cluster bus does that, from any node.
    pub fn new(flags: Flags, takes_replica: bool, is_of_channels: bool, uses_tls: bool) -> AccessNeeded {
        let allows_replica = match is_of_channels {
            true => !flags.has(Flags::MAY_REPLICATE),
            false => takes_replica && !flags.has(Flags::WRITE),
        };
        AccessNeeded { allows_replica, uses_tls }
    }
}

/// What a batch of commands is checked against.
#[derive(Clone, Copy)]
pub struct SlotAccess<'a> {
    pub view: &'a ClusterView,
    /// Whether the node is the primary of its shard and holds the lease.
    pub leads: bool,
}

impl SlotAccess<'_> {
    /// Checks whether the node serves a command with keys in these slots.
    ///
    /// # Errors
    ///
    /// A redirection, or why no node can serve it.
    #[inline]
    pub fn admit(&self, slots: Option<KeySlots>, needed: AccessNeeded) -> Result<(), ErrorReply> {
        match slots {
            None => Ok(()),
            Some(KeySlots { first, crosses: false }) if self.serves(first) => Ok(()),
            Some(slots) => self.check(slots, needed),
        }
    }

    /// Like [`SlotAccess::admit`], for keys in any slots of this node.
    ///
    /// # Errors
    ///
    /// A redirection, or why no node can serve one of them.
    pub fn admit_each(&self, slots: impl IntoIterator<Item = u16>, needed: AccessNeeded) -> Result<(), ErrorReply> {
        slots.into_iter().try_for_each(|first| self.admit(Some(KeySlots { first, crosses: false }), needed))
    }

    /// Whether the node serves all commands for keys of a slot.
    #[inline]
    pub fn serves(&self, slot: u16) -> bool {
        self.leads && matches!(self.view.slot_state(slot), SlotState::Here | SlotState::Migrating)
    }

    #[cold]
    fn check(&self, slots: KeySlots, needed: AccessNeeded) -> Result<(), ErrorReply> {
        let state = self.view.slot_state(slots.first);
        if state == SlotState::Unassigned {
            return Err(ErrorReply::SlotUnserved);
        }
        if slots.crosses {
            return Err(ErrorReply::CrossSlot);
        }
        let is_here = matches!(state, SlotState::Here | SlotState::Migrating);
        match (is_here, self.view.is_primary) {
            (true, _) if needed.allows_replica => Ok(()),
            (true, true) if self.leads => Ok(()),
            (true, true) => Err(ErrorReply::ClusterDown),
            _ => Err(self.moved(slots.first, needed.uses_tls)),
        }
    }

    fn moved(&self, slot: u16, uses_tls: bool) -> ErrorReply {
        let primary = Slot::new(slot).and_then(|slot| self.view.primary_of(slot, uses_tls));
        primary.map_or(ErrorReply::SlotUnserved, |(host, port)| ErrorReply::Moved { slot, host: host.to_owned(), port })
    }
}

/// A worker's cached view of the cluster, so that it need not take the lock for each batch.
#[derive(Default)]
pub struct CachedView(Option<Arc<ClusterView>>);

impl CachedView {
    /// What to check commands against; `None` outside a cluster. The caller has entered the barrier, and the result is
    /// valid until it leaves.
    #[inline]
    pub fn current(&mut self, cluster: &Cluster) -> Option<SlotAccess<'_>> {
        if cluster.is_on() { Some(self.refresh(cluster)) } else { None }
    }

    fn refresh(&mut self, cluster: &Cluster) -> SlotAccess<'_> {
        let version = cluster.version();
        if self.0.as_ref().is_some_and(|view| view.version != version) {
            self.0 = None;
        }
        let view = &**self.0.get_or_insert_with(|| cluster.view());
        SlotAccess { view, leads: cluster.holds_lease(view) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::testing::{TestClient, id};
    use larder_cluster::id::ShardId;
    use larder_cluster::slot_ranges::SlotRanges;
    use larder_cluster::topology::TopologyChange;

    const READS: AccessNeeded = AccessNeeded { allows_replica: true, uses_tls: false };
    const LEADS: AccessNeeded = AccessNeeded { allows_replica: false, uses_tls: false };

    fn slots(slots: &[u16]) -> Option<KeySlots> {
        KeySlots::of(slots.iter().copied())
    }

    /// The result for a node of [`TestClient::in_cluster`], by its number.
    fn error_of(client: &TestClient, number: u8, leads: bool, at: &[u16], needed: AccessNeeded) -> String {
        let topology = client.node.cluster.view().topology.clone();
        let incarnation = topology.node(id(number)).map_or(0, |node| node.facts.incarnation);
        let view = ClusterView::new(1, (id(number), incarnation), topology);
        let result = SlotAccess { view: &view, leads }.admit(slots(at), needed);
        result.err().map_or_else(String::new, |error| error.to_string())
    }

    #[test]
    fn slots_are_collected_in_the_order_of_keys() {
        assert_eq!(slots(&[]), None);
        assert_eq!(slots(&[7, 7]), Some(KeySlots { first: 7, crosses: false }));
        assert_eq!(slots(&[7, 7, 8]), Some(KeySlots { first: 7, crosses: true }));
        let merged = |one: &[u16], other: &[u16]| KeySlots::merged(slots(one), slots(other));
        for (one, other) in [(&[][..], &[7, 7][..]), (&[7], &[]), (&[7], &[7])] {
            assert_eq!(merged(one, other), slots(&[7]));
        }
        assert_eq!(merged(&[7], &[8]), slots(&[7, 8]));
        assert_eq!(merged(&[7], &[7, 8]), slots(&[7, 8]));
    }

    #[test]
    fn flags_decide_which_members_may_serve() {
        let any = |flags: Flags, takes_replica, is_of_channels| {
            AccessNeeded::new(flags, takes_replica, is_of_channels, false).allows_replica
        };
        let (reads, sends) = (Flags::READONLY.and(Flags::FAST), Flags::PUBSUB.and(Flags::MAY_REPLICATE));
        assert!(any(reads, true, false) && !any(reads, false, false) && !any(Flags::WRITE, true, false));
        assert!(any(Flags::PUBSUB, false, true) && !any(sends, true, true));
    }

    #[test]
    fn nodes_serve_or_redirect_by_slot() {
        let client = TestClient::in_cluster();
        let one = |slot| SlotRanges::checked(&[(slot, slot)]).expect("it is a slot");
        client.change(&[
            TopologyChange::BeginMove { slots: one(1), to: ShardId(2) },
            TopologyChange::BeginMove { slots: one(9001), to: ShardId(1) },
        ]);
        let down = "CLUSTERDOWN The cluster is down";
        let crosses = "CROSSSLOT Keys in request don't hash to the same slot";
        for (number, leads, at, needed, expected) in [
            (1, true, &[][..], LEADS, ""),
            (1, false, &[], LEADS, ""),
            (1, true, &[0, 0], LEADS, ""),
            (1, true, &[1], LEADS, ""),
            (1, true, &[9000], LEADS, "MOVED 9000 10.0.0.3:7003"),
            (1, true, &[9001], READS, "MOVED 9001 10.0.0.3:7003"),
            (1, true, &[0, 1], LEADS, crosses),
            (1, true, &[9000, 0], READS, crosses),
            (1, false, &[0], LEADS, down),
            (1, false, &[1], LEADS, down),
            (1, false, &[0], READS, ""),
            (1, false, &[9000], LEADS, "MOVED 9000 10.0.0.3:7003"),
            (2, false, &[0], LEADS, "MOVED 0 10.0.0.1:7001"),
            (2, false, &[0], READS, ""),
            (2, false, &[1], READS, ""),
            (2, false, &[9000], READS, "MOVED 9000 10.0.0.3:7003"),
            (5, false, &[0], READS, "MOVED 0 10.0.0.1:7001"),
        ] {
            assert_eq!(error_of(&client, number, leads, at, needed), expected, "{number} {leads} {at:?} {needed:?}");
        }
        client.change(&[
            TopologyChange::Forget { node: id(4), forced: true },
            TopologyChange::Forget { node: id(3), forced: true },
        ]);
        for at in [&[9000][..], &[9000, 0]] {
            assert_eq!(error_of(&client, 1, true, at, LEADS), "CLUSTERDOWN Hash slot not served");
        }
        assert_eq!(error_of(&client, 1, true, &[0, 9000], LEADS), crosses);
    }
}
