//! Information from `CLUSTER TOPOLOGY` that `CLUSTER NODES` lacks, and the reason why a node cannot be drained.

use super::NodeStatus;
use serde_json::Value;
use std::collections::BTreeSet;

/// Why the topology does not change while there is no leader.
pub const NO_LEADER: &str = "the cluster has no leader; see larder cluster status";

/// Sets of nodes with a certain property, by id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopologyDetails {
    /// The leader, which knows the nodes that are alive. `None` if there is none.
    pub leader: Option<String>,
    /// Nodes that vote.
    pub voters: BTreeSet<String>,
    /// Primaries that do not serve their slots.
    pub not_serving: BTreeSet<String>,
    /// Primaries that serve clients, although the cluster reports them as unreachable.
    pub cut_off: BTreeSet<String>,
    /// Nodes that run with another protocol version than the queried node.
    pub other_version: BTreeSet<String>,
    /// Nodes with all data of their shards.
    pub in_sync: BTreeSet<String>,
    /// Nodes with the only complete copy of their shard.
    pub only_copies: BTreeSet<String>,
    /// Nodes that are being drained.
    pub leaving: BTreeSet<String>,
    /// Nodes that vote but hold no data.
    pub witnesses: BTreeSet<String>,
    /// The number of slots that an operator has placed.
    pub manual_slots: u64,
    /// Whether an operator has placed nodes or slots.
    pub has_manual: bool,
    /// The address of each node that may not join, and the reason.
    pub refused: Vec<(String, String)>,
}

impl TopologyDetails {
    /// Extracts the data from the reply.
    pub fn of(topology: &Value) -> TopologyDetails {
        let leader = topology["leader"].as_str().map(str::to_owned);
        let manual_slots = topology["manual_slots"].as_u64().unwrap_or(0);
        let has_manual = manual_slots > 0 || items(&topology["nodes"]).any(|node| node["manual"] == true);
        let mut details = TopologyDetails { leader, manual_slots, has_manual, ..TopologyDetails::default() };
        details.voters = items(&topology["voters"]).filter_map(Value::as_str).map(str::to_owned).collect();
        details.other_version =
            items(&topology["other_version"]).filter_map(Value::as_str).map(str::to_owned).collect();
        for node in items(&topology["nodes"]) {
            let Some(id) = node["id"].as_str() else { continue };
            if node["leaving"] == true {
                details.leaving.insert(id.to_owned());
            }
            if node["role"] == "witness" {
                details.witnesses.insert(id.to_owned());
            }
        }
        for node in items(&topology["refused"]) {
            if let (Some(address), Some(reason)) = (node["address"].as_str(), node["reason"].as_str()) {
                details.refused.push((address.to_owned(), reason.to_owned()));
            }
        }
        for shard in items(&topology["shards"]) {
            let ids: Vec<String> = items(&shard["in_sync"]).filter_map(Value::as_str).map(str::to_owned).collect();
            if let [only] = &ids[..] {
                details.only_copies.insert(only.clone());
            }
            details.in_sync.extend(ids);
            if items(&topology["unserved_shards"]).any(|number| *number == shard["number"]) {
                details.not_serving.extend(shard["primary"].as_str().map(str::to_owned));
            }
        }
        details
    }

    /// A line that warns if two nodes are left once the drained ones are gone. It is empty otherwise.
    pub fn voter_warning(&self, nodes: &[NodeStatus]) -> &'static str {
        match nodes.iter().filter(|node| !self.leaving.contains(&node.id)).count() {
            2 => {
                "warning: with two nodes left, only one votes, and its loss stops the cluster. Keep a third node \
                 running, or add one with cluster-witness yes\n"
            }
            _ => "",
        }
    }

    /// The state of a node for the status table.
    pub fn state(&self, node: &NodeStatus) -> &'static str {
        if self.other_version.contains(&node.id) {
            return "other version";
        }
        match () {
            () if !node.is_up => "unreachable",
            () if self.not_serving.contains(&node.id) => "up, not serving",
            () if self.cut_off.contains(&node.id) => "up, cut off",
            () if self.witnesses.contains(&node.id) => "up, votes only",
            () if self.leaving.contains(&node.id) => "up, being drained",
            () if self.only_copies.contains(&node.id) && !node.slots.is_empty() => "up, only copy",
            () if node.follows.is_some() && !self.in_sync.contains(&node.id) => "up, not in sync",
            () => "up",
        }
    }
}

/// The items of an array. Other values have none.
pub fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The number of slots of a shard or of a move.
pub fn slot_count(holder: &Value) -> u64 {
    items(&holder["slots"]).filter_map(|run| (run[1].as_u64()? + 1).checked_sub(run[0].as_u64()?)).sum()
}

/// Why draining a node makes no progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrainObstacle {
    pub text: String,
    /// Whether it needs an action by the operator.
    pub is_permanent: bool,
}

/// Finds out why a node still holds data, as far as the replies of the cluster show it.
pub fn find_obstacle(nodes: &[NodeStatus], details: &TopologyDetails, node: &NodeStatus) -> DrainObstacle {
    let id = &node.id[..8.min(node.id.len())];
    let takes_data = |other: &&NodeStatus| {
        other.id != node.id && !details.leaving.contains(&other.id) && !details.witnesses.contains(&other.id)
    };
    let others: Vec<&NodeStatus> = nodes.iter().filter(takes_data).collect();
    let unreachable: Vec<&str> = others.iter().filter(|it| !it.is_up).map(|it| it.address.as_str()).collect();
    let permanent = |text: String| DrainObstacle { text, is_permanent: true };
    let temporary = |text: String| DrainObstacle { text, is_permanent: false };
    if others.is_empty() {
        return permanent(format!(
            "no other node can take it over. Add one, or cancel with: larder cluster drain {id} --cancel"
        ));
    }
    if !node.is_up {
        return permanent(format!(
            "it is unreachable, so its data cannot be moved. Restart it, or if its data is lost, run: larder cluster \
             remove {id} --force"
        ));
    }
    if details.leader.is_none() {
        return temporary(NO_LEADER.to_owned());
    }
    if !unreachable.is_empty() {
        return temporary(format!("the drain needs these unreachable nodes: {}", unreachable.join(", ")));
    }
    if details.only_copies.contains(&node.id) && nodes.iter().any(|it| it.follows.as_deref() == Some(&node.id)) {
        return temporary("its replica is not in sync yet".to_owned());
    }
    temporary(format!("for the reason, see the log of {}", node.address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A node in the format of the reply.
    fn node_json(id: &str, role: &str, leaving: bool) -> Value {
        json!({ "id": id, "host": "h", "role": role, "leaving": leaving, "offset": 0 })
    }

    fn node(id: &str, is_up: bool, follows: Option<&str>) -> NodeStatus {
        let slots = if follows.is_none() { vec![(0, 9)] } else { Vec::new() };
        let (id, address, follows) = (id.to_owned(), format!("{id}:1"), follows.map(str::to_owned));
        NodeStatus { id, address, is_primary: follows.is_none(), is_up, follows, slots, ..NodeStatus::default() }
    }

    fn details(leaving: &[&str]) -> TopologyDetails {
        let nodes = ["a", "b", "c"]
            .map(|id| node_json(id, if id == "c" { "witness" } else { "primary" }, leaving.contains(&id)));
        let shards = json!([{ "in_sync": ["a"] }, { "in_sync": ["b", "d"] }]);
        TopologyDetails::of(&json!({ "me": "a", "leader": "b", "nodes": nodes, "shards": shards }))
    }

    #[test]
    fn a_state_shows_the_only_copies() {
        let details = details(&["b"]);
        assert_eq!(details.leader.as_deref(), Some("b"));
        for (node, state) in [
            (node("a", true, None), "up, only copy"),
            (node("a", false, None), "unreachable"),
            (node("b", true, None), "up, being drained"),
            (node("c", true, None), "up, votes only"),
            (node("d", true, Some("b")), "up"),
            (node("e", true, Some("a")), "up, not in sync"),
        ] {
            assert_eq!(details.state(&node), state, "{node:?}");
        }
    }

    #[test]
    fn a_stuck_drain_has_a_reason() {
        let (a, b) = (node("a", true, None), node("b", true, None));
        let why = |nodes: &[NodeStatus], details: &TopologyDetails| find_obstacle(nodes, details, &nodes[0]);
        let all = [a.clone(), b.clone(), node("c", true, None)];
        let none = why(&all, &details(&["a", "b"]));
        assert!(
            none.is_permanent && none.text.starts_with("no other node can take"),
            "a witness holds nothing: {none:?}"
        );
        let dead = why(&[node("a", false, None), b.clone()], &details(&["a"]));
        assert!(dead.is_permanent && dead.text.ends_with("larder cluster remove a --force"), "{dead:?}");
        let waits = why(&[a.clone(), node("b", false, None)], &details(&["a"]));
        assert_eq!(waits.text, "the drain needs these unreachable nodes: b:1");
        let leaderless = TopologyDetails { leader: None, ..details(&["a"]) };
        assert!(why(&all, &leaderless).text.starts_with("the cluster has no leader"));
        let copies = why(&[a.clone(), b.clone(), node("e", true, Some("a"))], &details(&["a"]));
        assert_eq!(copies.text, "its replica is not in sync yet");
        assert_eq!(why(&all, &details(&["a"])).text, "for the reason, see the log of a:1");
    }
}
