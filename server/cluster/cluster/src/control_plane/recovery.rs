//! Rebuilds the control plane on one survivor after a majority of the voters is lost for good.
//!
//! The cluster keeps its id, its nodes and their roles, so no node discards data. Lost nodes are merely silent to the
//! new leader, which fails their shards over and chooses new voters as usual. `consensus/generation` explains why
//! former voters cannot compete with it.

use super::{ControlError, ControlPlane};
use crate::consensus::journal::Disk;
use crate::consensus::{Index, MemberId, Term};
use crate::id::Id;
use crate::topology::{Topology, decode_change};
use std::collections::BTreeSet;
use std::time::Duration;

/// What a recovery on this node would start from.
#[derive(Clone, Debug)]
pub struct RecoveryPreview {
    /// The end of the log. The survivor with the greatest pair has every change that any survivor has applied.
    pub last_entry: (Term, Index),
    pub hears_leader: bool,
    /// The sets of voters, by their numbers, of which an election needs a majority each. There are two during a
    /// change, and none if an earlier recovery has ended their votes.
    pub electorates: Vec<BTreeSet<MemberId>>,
    /// The topology after all entries of the log, committed or not.
    pub topology: Topology,
}

/// Why a node does not recover its cluster.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("the cluster has a leader, so it needs no recovery")]
    HasLeader,
    #[error("a majority of the voters answers, so they can elect a leader. If they do not, see their logs")]
    HasMajority,
    /// The log of this node does not list it yet, or any more.
    #[error("this node is not a member of the cluster; recover on another one")]
    NotMember,
    #[error("{0}")]
    Control(ControlError),
}

impl<D: Disk> ControlPlane<D> {
    /// Whether a recovery has replaced the log, and this node has not received the new one yet. Its topology and its
    /// voters are obsolete then.
    pub fn is_superseded(&self) -> bool {
        self.consensus.is_superseded()
    }

    /// Whether this node leads, or has just heard from a leader.
    pub fn hears_leader(&self) -> bool {
        self.consensus.hears_leader()
    }

    /// What a recovery on this node would start from.
    ///
    /// # Errors
    ///
    /// [`RecoveryError::Control`], if an entry cannot be decoded.
    pub fn preview_recovery(&self) -> Result<RecoveryPreview, RecoveryError> {
        let mut topology = self.topology.clone();
        for (Index(index), bytes) in self.consensus.unapplied_proposals() {
            let change =
                decode_change(bytes).map_err(|error| RecoveryError::Control(ControlError::Entry { index, error }))?;
            // A rejected change has no effect, as in the log.
            let _ = topology.apply(index, &change);
        }
        let (last_entry, hears_leader) = (self.consensus.last_entry(), self.hears_leader());
        Ok(RecoveryPreview { last_entry, hears_leader, electorates: self.electorates(), topology })
    }

    fn electorates(&self) -> Vec<BTreeSet<MemberId>> {
        let members = self.consensus.members();
        let sets = [members.voters, members.voters_before];
        sets.into_iter().filter(|voters| !voters.is_empty() && !self.is_superseded()).collect()
    }

    /// Checks that the cluster cannot go on by itself.
    ///
    /// # Errors
    ///
    /// [`RecoveryError::HasLeader`] and [`RecoveryError::HasMajority`].
    pub fn check_majority_lost(&self, is_reachable: impl Fn(Id) -> bool) -> Result<(), RecoveryError> {
        if self.hears_leader() {
            return Err(RecoveryError::HasLeader);
        }
        let answers = |voter: &&MemberId| self.id_of(voter.0).is_some_and(|id| id == self.me.node || is_reachable(id));
        let has_majority = |voters: &BTreeSet<MemberId>| 2 * voters.iter().filter(answers).count() > voters.len();
        let electorates = self.electorates();
        if !electorates.is_empty() && electorates.iter().all(has_majority) {
            return Err(RecoveryError::HasMajority);
        }
        Ok(())
    }

    /// Makes this node the only voter. Returns the index at which the log continues. The caller has called
    /// [`ControlPlane::check_majority_lost`].
    ///
    /// # Errors
    ///
    /// [`RecoveryError::NotMember`] and [`RecoveryError::Control`]. Nothing has changed.
    pub fn recover(&mut self, unix_time: Duration) -> Result<Index, RecoveryError> {
        let topology = self.preview_recovery()?.topology;
        if topology.node(self.me.node).is_none_or(|node| node.number != self.me.number) {
            return Err(RecoveryError::NotMember);
        }
        let members: BTreeSet<MemberId> = topology.nodes().values().map(|node| MemberId(node.number)).collect();
        let started = self.consensus.start_generation(unix_time, &members, topology.encode());
        started.map_err(|error| RecoveryError::Control(ControlError::Log(error)))
    }
}
