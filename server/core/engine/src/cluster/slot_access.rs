//! Checks whether this node serves the keys of a command, and redirects the client if not.
//!
//! The rules are those of Redis Cluster, except for moving slots. The owner of a slot has all of its keys and serves
//! them until one change of the topology hands the slot over. So keys are never split between two nodes, and no client
//! gets `ASK` or `TRYAGAIN`.

use super::view::{Cluster, ClusterView, SlotState};
use crate::row::Flags;
use larder_request::error_reply::ErrorReply;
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
    /// Whether such a member has to have the shard's data.
    pub needs_data: bool,
    /// Whether a redirection has to name a port with TLS.
    pub uses_tls: bool,
}

impl AccessNeeded {
    /// Derives the requirement from a command's flags. `is_of_channels` is set for commands on shard channels.
    ///
    /// After `READONLY` any member with the data may serve reads. Any member may serve subscriptions. Messages are forwarded to
    /// the primary.
    pub fn new(flags: Flags, takes_replica: bool, is_of_channels: bool, uses_tls: bool) -> AccessNeeded {
        let allows_replica = match is_of_channels {
            true => !flags.contains(Flags::MAY_REPLICATE),
            false => takes_replica && !flags.contains(Flags::WRITE),
        };
        AccessNeeded { allows_replica, needs_data: !is_of_channels, uses_tls }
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
            (true, _) if needed.allows_replica && (!needed.needs_data || self.view.is_promotable()) => Ok(()),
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
