//! Carries out a node's [attempt](larder_cluster::joining) to found or join a cluster, until it is a member.

use super::link::{DialTarget, LinkDirection};
use super::reachability::OutageTimer;
use super::{Bus, BusError, MembershipState, random};
use larder_cluster::consensus::MemberId;
use larder_cluster::consensus::journal::{self, Journal, JournalStart, LockedFolder};
use larder_cluster::control_plane::{ControlPlane, LocalNode};
use larder_cluster::id::Id;
use larder_cluster::identity::NodeIdentity;
use larder_cluster::joining::{FounderState, JoinStep};
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::{ChangeError, Topology, TopologyChange};
use larder_operations::users::shared;
use std::collections::BTreeSet;
use std::time::Duration;

impl Bus {
    pub(super) fn note_seed_dialed(&mut self, direction: LinkDirection, found: FounderState) {
        if let LinkDirection::To(DialTarget::Seed(index)) = direction
            && let MembershipState::Joining(attempt) = &mut self.membership
        {
            attempt.seed_dialed(index, found);
        }
    }

    pub(super) fn try_to_join(&mut self, now: Duration) -> Result<(), BusError> {
        self.dial_seeds();
        let MembershipState::Joining(attempt) = &mut self.membership else { return Ok(()) };
        let refusal = attempt.take_refusal();
        match attempt.next(now) {
            JoinStep::Wait => {}
            JoinStep::Ask { node, change } => self.ask_to_join(node, 1, change),
            JoinStep::Found { founders } => {
                self.settings.founding_nodes = founders as u64;
                let cluster = Id::new(random());
                let topology = self.first_topology(cluster).map_err(BusError::Topology)?;
                let voters = BTreeSet::from([MemberId(1)]);
                match self.become_member(cluster, 1, JournalStart::Found { voters, state: topology.encode() }) {
                    Ok(()) => tracing::info!(%cluster, "founded a cluster"),
                    Err(error) => self.warn_of_retry(&error),
                }
            }
            JoinStep::Joined { cluster, number } => match self.become_member(cluster, number, JournalStart::Join) {
                Ok(()) => tracing::info!(%cluster, number, "joined the cluster"),
                Err(error) => self.warn_of_retry(&error),
            },
        }
        if let Some(refusal) = refusal {
            self.warn(format!("the cluster does not let this node join: {refusal}"));
            self.engine.cluster.joining.set_own_refusal(refusal);
        }
        self.warn_while_joining(now);
        Ok(())
    }

    /// A node is no member while it cannot create its log, for lack of descriptors or disk space. It retries at
    /// the next tick.
    fn warn_of_retry(&mut self, error: &BusError) {
        self.warn(format!("cannot create the log of the cluster, retrying: {error}"));
    }

    /// Makes the node a member.
    ///
    /// The log is created before the membership is saved. A log without a membership is created again, but a
    /// membership without a log would look like a lost log.
    fn become_member(&mut self, cluster: Id, number: u64, journal_start: JournalStart) -> Result<(), BusError> {
        self.inherit_policies()?;
        let path = self.log_path.clone();
        let folder_error = |cause| BusError::LogFolder { path: path.clone(), cause };
        if path.is_dir() {
            std::fs::remove_dir_all(&path).map_err(folder_error)?;
        }
        let folder = LockedFolder::open(&path).map_err(folder_error)?;
        let owner = journal::JournalOwner { cluster, node: self.identity.node, member: MemberId(number) };
        let created = Journal::create(folder, owner, journal_start)
            .map_err(|cause| BusError::Log { path: path.clone(), cause })?;
        let identity = NodeIdentity { membership: Some((cluster, number)), ..self.identity };
        identity.save(&mut self.identity_folder).map_err(folder_error)?;
        self.identity = identity;
        let me = LocalNode { node: identity.node, number, facts: self.facts.clone() };
        let control = ControlPlane::new(me, self.settings.clone(), created).map_err(BusError::Control)?;
        self.membership = MembershipState::Joined(Box::new(control));
        self.close_links();
        self.outage = OutageTimer::default();
        self.finish_switch();
        Ok(())
    }

    /// The topology of a cluster that this node founds.
    fn first_topology(&self, cluster: Id) -> Result<Topology, ChangeError> {
        let mut topology = Topology::default();
        if self.waits_for_operator {
            let changes = [
                TopologyChange::FoundCluster { cluster, first: 0, replicas_wanted: self.replicas },
                TopologyChange::ReleaseSlots { slots: SlotRanges::all() },
                TopologyChange::Meet {
                    node: self.identity.node,
                    facts: self.facts.clone(),
                    slots: SlotRanges::default(),
                },
            ];
            changes.iter().try_for_each(|change| topology.apply(1, change))?;
        } else {
            let found = TopologyChange::FoundCluster { cluster, first: 1, replicas_wanted: self.replicas };
            topology.apply(1, &found)?;
        }
        // After a reset, the node keeps the users of its former cluster.
        let mut users = shared::own_edits(&self.engine, &topology);
        users.extend(shared::applied(&self.engine));
        for (name, rules) in users {
            topology.apply(1, &TopologyChange::SetUser { name, rules })?;
        }
        // The record is saved with the users, since the node's next start could not tell an edit without it.
        if !topology.users().is_empty() {
            topology.record_configured_users(self.identity.node, &shared::configured(&self.engine));
        }
        Ok(topology)
    }
}
