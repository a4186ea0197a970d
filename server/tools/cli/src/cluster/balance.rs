//! Whether `larder cluster rebalance` has to wait: what the cluster will still change to give each shard its share.

use super::NodeStatus;
use super::details::{NO_LEADER, TopologyDetails, items, slot_count};
use larder_wire::slot::SLOTS;
use serde_json::Value;

/// The work that is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemainingWork {
    /// The number of slots that shards lack. It is 0 while new nodes have not formed their shard yet.
    pub slots: u64,
    /// Whether slots are moving now.
    pub is_moving: bool,
}

/// The work that is left according to a reply of `CLUSTER TOPOLOGY`; `None` if the cluster is balanced.
pub fn remaining(topology: &Value) -> Option<RemainingWork> {
    let shards: Vec<(u64, u64)> =
        items(&topology["shards"]).map(|shard| (weight(topology, shard), slot_count(shard))).collect();
    let total: u64 = shards.iter().map(|(weight, _)| weight).sum();
    let mut slots = 0;
    let mut is_uneven = false;
    // If all shards are being drained, they keep their slots.
    for (weight, held) in shards.into_iter().filter(|_| total > 0) {
        let exact = u64::from(SLOTS) * weight;
        slots += (exact / total).saturating_sub(held);
        is_uneven |= !(exact / total..=exact.div_ceil(total)).contains(&held);
    }
    let is_moving = items(&topology["moves"]).next().is_some();
    (is_moving || is_uneven || has_new_nodes(topology)).then_some(RemainingWork { slots, is_moving })
}

fn members<'a>(topology: &'a Value, shard: &'a Value) -> impl Iterator<Item = &'a Value> {
    items(&topology["nodes"]).filter(move |node| node["shard"] == shard["number"])
}

/// The lowest weight among the members of a shard; 0 if all of them are being drained.
fn weight(topology: &Value, shard: &Value) -> u64 {
    if members(topology, shard).all(|node| node["leaving"] == true) {
        return 0;
    }
    members(topology, shard).filter_map(|node| node["weight"].as_u64()).min().unwrap_or(1)
}

/// Whether a node waits for its role, or there are enough spare replicas for another shard.
fn has_new_nodes(topology: &Value) -> bool {
    let is_usable = |node: &&Value| node["alive"] == true && node["leaving"] != true && node["manual"] != true;
    let wanted = topology["replicas_wanted"].as_u64().unwrap_or(0);
    let spares = |shard: &Value| (members(topology, shard).filter(is_usable).count() as u64).saturating_sub(wanted + 1);
    items(&topology["nodes"]).filter(is_usable).any(|node| node["role"] == "spare")
        || items(&topology["shards"]).map(spares).sum::<u64>() > wanted
}

/// Why rebalancing makes no progress, as far as the replies of the cluster show it.
pub fn find_obstacle(nodes: &[NodeStatus], details: &TopologyDetails) -> String {
    let unreachable: Vec<&str> = nodes.iter().filter(|node| !node.is_up).map(|node| node.address.as_str()).collect();
    match nodes.iter().find(|node| details.leader.as_ref() == Some(&node.id)) {
        None => NO_LEADER.to_owned(),
        Some(_) if !unreachable.is_empty() => format!("these nodes are unreachable: {}", unreachable.join(", ")),
        Some(leader) => format!("for the reason, see the logs of the primaries and of the leader, {}", leader.address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A cluster with these shards: the number of members, their weight, and the number of slots.
    fn cluster(replicas_wanted: u64, shards: &[(usize, u64, u64)]) -> Value {
        let mut nodes = Vec::new();
        let mut listed = Vec::new();
        for (number, &(members, weight, slots)) in shards.iter().enumerate() {
            nodes.extend(vec![json!({ "shard": number, "weight": weight, "alive": true }); members]);
            let runs = if slots == 0 { json!([]) } else { json!([[1, slots]]) };
            listed.push(json!({ "number": number, "slots": runs }));
        }
        json!({ "replicas_wanted": replicas_wanted, "nodes": nodes, "shards": listed, "moves": [] })
    }

    fn slots_left(topology: &Value) -> Option<u64> {
        remaining(topology).map(|left| left.slots)
    }

    #[test]
    fn a_cluster_is_balanced_once_each_shard_has_its_share() {
        assert_eq!(slots_left(&cluster(0, &[(1, 100, 5461), (1, 100, 5462), (1, 100, 5461)])), None);
        assert_eq!(slots_left(&cluster(0, &[(1, 100, 8191), (1, 100, 8193)])), Some(1));
        assert_eq!(slots_left(&cluster(0, &[(1, 100, 16384), (1, 100, 0)])), Some(8192));
        assert_eq!(slots_left(&cluster(0, &[(1, 100, 4096), (1, 300, 12288)])), None);
        assert_eq!(slots_left(&cluster(0, &[(1, 100, 8192), (1, 300, 8192)])), Some(4096));
    }

    #[test]
    fn nodes_that_will_form_a_shard_are_awaited() {
        assert_eq!(slots_left(&cluster(1, &[(3, 100, 16384)])), None);
        assert_eq!(slots_left(&cluster(1, &[(4, 100, 16384)])), Some(0));
        let mut joined = cluster(0, &[(2, 100, 16384)]);
        joined["nodes"][1] = json!({ "role": "spare", "shard": null, "alive": true });
        assert_eq!(slots_left(&joined), Some(0));
        joined["nodes"][1]["alive"] = json!(false);
        assert_eq!(slots_left(&joined), None);
    }
}
