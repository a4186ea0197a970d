//! Raises the [version](crate::version) of the topology once all members have announced a newer one.

use super::ControlPlane;
use super::requests::{ControlRequest, RequestOrigin};
use crate::consensus::journal::Disk;
use crate::id::Id;
use crate::topology::TopologyChange;
use crate::version::ProtocolVersion;
use std::time::Duration;

/// The version that one start of a node has announced in its greeting.
#[derive(Clone, Copy, Debug)]
pub struct AnnouncedVersion {
    pub incarnation: u64,
    pub version: ProtocolVersion,
}

impl<D: Disk> ControlPlane<D> {
    /// Notes the version of a node. Call it before passing on the node's messages.
    pub fn note_version(&mut self, node: Id, announced: AnnouncedVersion) {
        self.announced_versions.insert(node, announced);
    }

    /// On the leader, proposes the lowest version of all members if that is newer than the topology's.
    pub(super) fn raise_version(&mut self, now: Duration) {
        self.announced_versions.retain(|id, _| *id == self.me.node || self.topology.node(*id).is_some());
        let Some(version) = self.lowest_announced_version() else { return };
        let is_newer = version > self.topology.version().max(ProtocolVersion::UNRECORDED_MAX);
        if is_newer && self.is_leader() && !self.pending.has(&RequestOrigin::Registration) {
            let change = TopologyChange::RaiseVersion { version };
            self.submit_as(now, RequestOrigin::Registration, ControlRequest::Change(change));
        }
    }

    /// `None` until every member has announced a version since its registered start.
    pub(super) fn lowest_announced_version(&self) -> Option<ProtocolVersion> {
        let mut lowest = self.announced_versions.get(&self.me.node)?.version;
        for (id, node) in self.topology.nodes() {
            let announced = self.announced_versions.get(id)?;
            if announced.incarnation != node.facts.incarnation {
                return None;
            }
            lowest = lowest.min(announced.version);
        }
        Some(lowest)
    }

    /// Why a node cannot join: the topology has a recorded version that the node does not know.
    pub(super) fn outdated_joiner_error(&self, request: &ControlRequest) -> Option<String> {
        let ControlRequest::Change(TopologyChange::Join { node, .. } | TopologyChange::Meet { node, .. }) = request
        else {
            return None;
        };
        let needed = self.topology.version();
        let is_outdated = needed > ProtocolVersion::MARKED_MAX && self.announced_versions.get(node)?.version < needed;
        is_outdated.then(|| format!("node {node} runs an earlier version of Larder than the cluster: upgrade it first"))
    }
}
