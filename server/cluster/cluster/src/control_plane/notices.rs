//! Log messages for operators about changes that the cluster has made by itself.

use crate::id::{Id, ShardId};
use crate::topology::{ClusterNode, Topology, TopologyChange};
use larder_base::duration;

/// A message for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNotice {
    /// Whether data was lost.
    pub is_warning: bool,
    pub text: String,
}

impl ClusterNotice {
    /// The notice for a change that is about to be applied to this topology.
    pub(super) fn of(topology: &Topology, change: &TopologyChange) -> Option<ClusterNotice> {
        match change {
            TopologyChange::Forget { node, forced: true } => ClusterNotice::of_removal(topology, *node),
            TopologyChange::AbandonShard { shard, epoch } => ClusterNotice::of_abandonment(topology, *shard, *epoch),
            TopologyChange::SetAbandonDelay { node, after, .. } => {
                let text = format!(
                    "the node at {} has cluster-abandon-after {}",
                    address_of(topology, *node)?,
                    duration::format(*after)
                );
                Some(ClusterNotice { is_warning: false, text })
            }
            _ => None,
        }
    }

    fn of_abandonment(topology: &Topology, id: ShardId, epoch: u64) -> Option<ClusterNotice> {
        let shard = topology.shard(id).filter(|shard| shard.epoch == epoch)?;
        let members: Vec<String> = shard.data_holders().filter_map(|member| address_of(topology, member)).collect();
        let slots = topology.slots_of(id);
        let ranges: Vec<String> =
            slots.runs().iter().map(|(first, last)| format!("{}-{}", first.number(), last.number())).collect();
        let text = format!(
            "DATA LOST: shard {id} ({}) has had no live member for cluster-abandon-after. Other shards take over its {} \
             slots, without their keys: {}",
            members.join(", "),
            slots.len(),
            ranges.join(",")
        );
        (!slots.is_empty()).then_some(ClusterNotice { is_warning: true, text })
    }

    fn of_removal(topology: &Topology, id: Id) -> Option<ClusterNotice> {
        let node = topology.node(id)?;
        let (host, port) = (&node.facts.address.host, node.facts.address.port);
        let came_back = successor(topology, node).is_some();
        match lost_slots(topology, id, node) {
            0 if came_back => {
                let text = format!(
                    "the node at {host}:{port} came back with an empty data folder: it replaces its former id {id}"
                );
                Some(ClusterNotice { is_warning: false, text })
            }
            0 => None,
            slots => {
                let why =
                    if came_back { "came back with an empty data folder" } else { "was removed from the cluster" };
                let shard = topology.shard(node.shard?)?;
                if shard.quorum_members.iter().any(|member| *member != id) {
                    let text = format!(
                        "POSSIBLE DATA LOSS: the node at {host}:{port} {why}. Its {slots} slots are served again by a \
                         replica that has restarted or fallen behind, with the keys that this replica has"
                    );
                    return Some(ClusterNotice { is_warning: true, text });
                }
                let text = format!(
                    "DATA LOST: the node at {host}:{port} held the only complete copy of {slots} slots and {why}. \
                     These slots are served again, without the keys that no other node has"
                );
                Some(ClusterNotice { is_warning: true, text })
            }
        }
    }
}

fn address_of(topology: &Topology, id: Id) -> Option<String> {
    topology.node(id).map(|node| format!("{}:{}", node.facts.address.host, node.facts.address.port))
}

/// The newer node at the address of this one.
fn successor<'a>(topology: &'a Topology, old: &ClusterNode) -> Option<&'a ClusterNode> {
    let mut nodes = topology.nodes().values();
    nodes.find(|node| node.number > old.number && node.facts.address == old.facts.address)
}

/// The number of slots that lose data if this node is removed.
fn lost_slots(topology: &Topology, id: Id, node: &ClusterNode) -> usize {
    let Some((shard_id, shard)) = node.shard.and_then(|id| Some((id, topology.shard(id)?))) else { return 0 };
    let mut others = shard.members().filter(|other| *other != id).peekable();
    let is_last =
        others.peek().is_none() || shard.has_complete_copy(id) && !others.any(|other| shard.has_complete_copy(other));
    if is_last { topology.slots_of(shard_id).len() } else { 0 }
}
