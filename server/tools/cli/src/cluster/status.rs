//! `larder cluster status`: the nodes as one of them lists them, and whether each primary serves, by its own account.
//!
//! Only a primary knows whether it holds its lease, and other nodes notice a failure late. So all primaries are asked. If
//! no node answers at its announced address, as behind NAT or a tunnel, the queried node's view is used.

use super::details::{TopologyDetails, items};
use super::{AdminConnection, AdminError, ClusterCommand, NodeStatus, print, table};
use larder_base::info::Info;
use larder_cluster::bus::UPGRADE_ADVICE;
use larder_remote::{ConnectError, NodeError};
use larder_wire::slot::SLOTS;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::thread;

/// The number of nodes that are asked at a time.
const PROBES_MAX: usize = 64;

/// Why some slots are not served. It displays what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Outage {
    /// The cluster is starting or failing over, and needs no help.
    #[error("It is starting or failing over, so try again in a moment. If this lasts, see the logs of the nodes")]
    Passing,
    /// Some nodes have another protocol version.
    #[error("{UPGRADE_ADVICE}")]
    MixedVersions,
    /// Most voters are unreachable.
    #[error("Start its unreachable voters; if they are lost for good: larder cluster recover")]
    NoMajority,
    /// The primaries at these addresses are unreachable, and no replica can take over.
    #[error("Start {}; if a node is lost for good, with its data: larder cluster remove NODE --force", .0.join(", "))]
    PrimariesLost(Vec<String>),
    /// A primary is unreachable, and its replica is not known to have all writes. Both are addresses.
    #[error(
        "Start {primary}. Its replica has restarted or fallen behind, and may lack writes. To continue with \
         the replica's data: larder cluster failover {replica} --force"
    )]
    ReplicaNotInSync { primary: String, replica: String },
    /// An operator has left slots without an owner.
    #[error("Some have no owner; to assign them: larder cluster rebalance")]
    Unassigned,
}

/// What a node says about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeResult {
    Serving,
    NotServing,
    /// Nothing answers at its address, or another node does.
    Silent,
    /// It answers but does not tell, for example because it refuses the login.
    Unknown,
}

/// The state of a cluster.
struct StatusReport {
    nodes: Vec<NodeStatus>,
    details: TopologyDetails,
    /// The queried node's reply to `CLUSTER INFO`.
    info: Info,
}

/// Prints the state of the cluster.
///
/// # Errors
///
/// [`AdminError::SlotsNotServed`], or why the node cannot be queried.
pub(super) fn show(cluster: &mut AdminConnection, job: &ClusterCommand) -> Result<(), AdminError> {
    let info = Info::new(cluster.call(&["CLUSTER", "INFO"])?);
    let queried = cluster.call(&["CLUSTER", "MYID"])?;
    let (nodes, topology) = cluster.nodes_and_topology()?;
    let mut report = StatusReport { nodes, details: TopologyDetails::of(&topology), info };
    // The queried node is known to run, so it shows whether announced addresses work from here.
    let is_asked = |node: &&NodeStatus| !node.slots.is_empty() || node.id == queried;
    let has_same_version = |node: &&NodeStatus| !report.details.other_version.contains(&node.id);
    let asked: Vec<&NodeStatus> = report.nodes.iter().filter(is_asked).filter(has_same_version).collect();
    let results = probe_all(&asked, job);
    report.correct(&results);
    print(&if job.json { format!("{}\n", report.json(topology)) } else { report.text(&queried) });
    report.outage().map_or(Ok(()), |outage| Err(AdminError::SlotsNotServed(outage)))
}

fn probe_all(nodes: &[&NodeStatus], job: &ClusterCommand) -> BTreeMap<String, ProbeResult> {
    let mut results = BTreeMap::new();
    for batch in nodes.chunks(PROBES_MAX) {
        thread::scope(|scope| {
            let probes: Vec<_> = batch.iter().map(|&node| scope.spawn(move || probe(node, job))).collect();
            for (node, handle) in batch.iter().zip(probes) {
                results.insert(node.id.clone(), handle.join().unwrap_or(ProbeResult::Unknown));
            }
        });
    }
    results
}

fn probe(node: &NodeStatus, job: &ClusterCommand) -> ProbeResult {
    let ask = || -> Result<ProbeResult, AdminError> {
        let mut connection = AdminConnection::open(&node.address, job)?;
        if connection.call(&["CLUSTER", "MYID"])? != node.id {
            return Ok(ProbeResult::Silent);
        }
        let info = Info::new(connection.call(&["CLUSTER", "INFO"])?);
        Ok(match info.get("cluster_my_state") {
            Some("ok") => ProbeResult::Serving,
            Some(_) => ProbeResult::NotServing,
            None => ProbeResult::Unknown,
        })
    };
    match ask() {
        Ok(result) => result,
        // A node that has lost its folder waits to join at the member's address.
        Err(AdminError::Node(error)) if error.is_loading() => ProbeResult::Silent,
        Err(AdminError::Node(NodeError::Connect(ConnectError::Unreachable { .. }) | NodeError::Connection { .. })) => {
            ProbeResult::Silent
        }
        Err(_) => ProbeResult::Unknown,
    }
}

impl StatusReport {
    /// Replaces the queried node's view of the primaries by their own.
    fn correct(&mut self, results: &BTreeMap<String, ProbeResult>) {
        if !results.values().any(|result| matches!(result, ProbeResult::Serving | ProbeResult::NotServing)) {
            // No shard explains the failure that the queried node reports, so none is known to be served.
            if self.info.get("cluster_state") != Some("ok") && self.down().next().is_none() {
                let primaries = self.nodes.iter().filter(|node| !node.slots.is_empty());
                self.details.not_serving.extend(primaries.map(|node| node.id.clone()));
            }
            return;
        }
        for node in self.nodes.iter_mut().filter(|node| !node.slots.is_empty()) {
            match results.get(&node.id) {
                Some(ProbeResult::Serving) => {
                    self.details.not_serving.remove(&node.id);
                    if !node.is_up {
                        self.details.cut_off.insert(node.id.clone());
                    }
                    node.is_up = true;
                }
                Some(ProbeResult::NotServing) => {
                    self.details.not_serving.insert(node.id.clone());
                    node.is_up = true;
                }
                Some(ProbeResult::Silent) => node.is_up = false,
                Some(ProbeResult::Unknown) | None => {}
            }
        }
    }

    /// The primaries whose slots are not served.
    fn down(&self) -> impl Iterator<Item = &NodeStatus> {
        let primaries = self.nodes.iter().filter(|node| !node.slots.is_empty());
        let TopologyDetails { not_serving, other_version, .. } = &self.details;
        primaries.filter(|node| !node.is_up || not_serving.contains(&node.id) || other_version.contains(&node.id))
    }

    fn voters(&self) -> impl Iterator<Item = &NodeStatus> {
        self.nodes.iter().filter(|node| self.details.voters.contains(&node.id))
    }

    /// Whether there is no leader, and too few voters are reachable to elect one.
    fn lacks_majority(&self) -> bool {
        let reachable = self.voters().filter(|node| node.is_up).count();
        let is_missing_nodes = self.nodes.iter().any(|node| !node.is_up);
        self.details.leader.is_none() && is_missing_nodes && 2 * reachable <= self.details.voters.len()
    }

    /// Why some slots are not served; `None` if all are.
    fn outage(&self) -> Option<Outage> {
        let is_assigned = self.nodes.iter().map(NodeStatus::slot_count).sum::<u64>() == u64::from(SLOTS);
        // Until it has rejoined, a node lists the topology from before its restart.
        let is_current = self.info.get("cluster_my_state") != Some("not_in_cluster");
        if is_assigned && is_current && self.down().next().is_none() {
            return None;
        }
        if !self.details.other_version.is_empty() {
            return Some(Outage::MixedVersions);
        }
        let has_successor = |primary: &NodeStatus| {
            let mut replicas = self.nodes.iter().filter(|node| node.follows.as_ref() == Some(&primary.id));
            replicas.any(|node| node.is_up && self.details.in_sync.contains(&node.id))
        };
        let lost: Vec<String> =
            self.down().filter(|node| !node.is_up && !has_successor(node)).map(|node| node.address.clone()).collect();
        Some(match () {
            () if self.lacks_majority() => Outage::NoMajority,
            () if self.details.leader.is_some() && !lost.is_empty() => self.outage_without(lost),
            () if !is_assigned && self.details.manual_slots > 0 => Outage::Unassigned,
            () => Outage::Passing,
        })
    }

    /// The outage if the primaries at these addresses have no successor.
    fn outage_without(&self, lost: Vec<String>) -> Outage {
        let with_replica = self.down().filter(|node| lost.contains(&node.address)).find_map(|primary| {
            let replica = self.nodes.iter().find(|node| node.is_up && node.follows.as_ref() == Some(&primary.id))?;
            Some(Outage::ReplicaNotInSync { primary: primary.address.clone(), replica: replica.address.clone() })
        });
        with_replica.unwrap_or(Outage::PrimariesLost(lost))
    }

    fn text(&self, queried: &str) -> String {
        let mut text = table(&self.nodes, &self.details, io::stdout().is_terminal());
        let state = if self.outage().is_none() { "all slots are served" } else { "some slots are not served" };
        let epoch = self.info.get("cluster_current_epoch").unwrap_or("?");
        text.push_str(&format!("\n{state}, epoch {epoch}"));
        let moving: usize = self.nodes.iter().map(|node| node.leaving).sum();
        if moving > 0 {
            text.push_str(&format!(", {moving} slots are moving"));
        }
        let manual = self.details.manual_slots;
        if manual > 0 {
            text.push_str(&format!("\n{manual} slots were placed by hand and stay until: larder cluster rebalance"));
        }
        let mut voters: Vec<String> = self.voters().map(|node| self.voter_text(node)).collect();
        voters.sort();
        if !voters.is_empty() {
            text.push_str(&format!("\nvoters: {}", voters.join(", ")));
        }
        text.push_str(&format!("\n{}\n", self.source(queried)));
        for (address, reason) in &self.details.refused {
            if !self.nodes.iter().any(|node| node.is_up && node.address == *address) {
                text.push_str(&format!("warning: the node at {address} may not join: {reason}\n"));
            }
        }
        if !self.details.other_version.is_empty() {
            text.push_str(&format!("warning: some nodes have another protocol version. {UPGRADE_ADVICE}\n"));
        } else if self.lacks_majority() {
            text.push_str("warning: most voters are unreachable. If they are lost for good: larder cluster recover\n");
        } else {
            text.push_str(self.details.voter_warning(&self.nodes));
        }
        text
    }

    fn voter_text(&self, node: &NodeStatus) -> String {
        let note = match () {
            () if !node.is_up => " (unreachable)",
            () if self.details.leader.as_ref() == Some(&node.id) => " (leader)",
            () => "",
        };
        format!("{}{note}", node.address)
    }

    /// Says where the information about reachable nodes comes from.
    fn source(&self, queried: &str) -> String {
        let address = |id: &str| {
            self.nodes.iter().find(|node| node.id == id).map_or_else(|| id.to_owned(), |node| node.address.clone())
        };
        match &self.details.leader {
            Some(leader) => format!("states are those known to the cluster's leader, {}", address(leader)),
            None => format!(
                "the cluster has no leader, so it cannot fail over or change its topology; states are what {} can \
                 reach itself",
                address(queried)
            ),
        }
    }

    /// The reply of `CLUSTER TOPOLOGY`, corrected by what the primaries have said.
    fn json(&self, mut topology: Value) -> Value {
        let is_down = |shard: &&Value| self.down().any(|node| shard["primary"] == node.id.as_str());
        let unserved: Value = items(&topology["shards"]).filter(is_down).map(|shard| shard["number"].clone()).collect();
        topology["unserved_shards"] = unserved;
        for listed in topology["nodes"].as_array_mut().into_iter().flatten() {
            let Some(node) = self.nodes.iter().find(|node| listed["id"] == node.id.as_str()) else { continue };
            if listed["alive"] != node.is_up {
                listed["alive"] = json!(node.is_up);
                listed["health"] = json!(if node.is_up { "online" } else { "failed" });
            }
        }
        topology
    }
}

#[cfg(test)]
mod tests {
    use super::ProbeResult::{NotServing, Serving, Silent};
    use super::*;

    /// Primaries `a` and `b` that the queried node lists as up, after they have answered. `c` is the replica of `a`.
    fn report(leader: Option<&str>, a: ProbeResult, b: ProbeResult) -> StatusReport {
        let lines = [
            "a a:1@2 master - 0 0 1 connected 0-8191",
            "b b:1@2 master - 0 0 1 connected 8192-16383",
            "c c:1@2 myself,slave a 0 0 1 connected",
        ];
        let nodes = lines.into_iter().filter_map(NodeStatus::parse).collect();
        let topology = json!({ "leader": leader, "voters": ["a", "b", "c"], "shards": [{ "in_sync": ["a", "c"] }] });
        let mut report =
            StatusReport { nodes, details: TopologyDetails::of(&topology), info: Info::new("cluster_state:ok") };
        report.correct(&[("a".to_owned(), a), ("b".to_owned(), b)].into());
        report
    }

    #[test]
    fn only_the_loss_of_an_only_copy_suggests_a_forced_removal() {
        assert_eq!(report(Some("c"), Serving, Serving).outage(), None);
        assert_eq!(report(Some("c"), Serving, Silent).outage(), Some(Outage::PrimariesLost(vec!["b:1".to_owned()])));
        assert_eq!(report(Some("c"), Silent, Serving).outage(), Some(Outage::Passing), "its replica takes over");
        assert_eq!(report(None, NotServing, NotServing).outage(), Some(Outage::Passing), "it has just started");
    }

    #[test]
    fn a_node_of_another_version_is_named_and_not_given_up() {
        for (leader, a) in [(Some("c"), Serving), (None, Silent)] {
            let mut report = report(leader, a, Serving);
            report.details.other_version.insert("b".to_owned());
            assert_eq!(report.outage(), Some(Outage::MixedVersions));
            let text = report.text("c");
            assert!(text.lines().any(|line| line.contains("b:1") && line.ends_with("other version")), "{text}");
            assert!(text.contains(UPGRADE_ADVICE) && !text.contains("recover"), "{text}");
        }
    }

    #[test]
    fn the_queried_node_is_trusted_if_no_announced_address_works() {
        assert_eq!(report(Some("c"), Silent, Silent).outage(), None);
    }

    #[test]
    fn a_cluster_that_serves_without_most_voters_gets_a_warning() {
        let mut report = report(None, Serving, Serving);
        assert!(!report.text("c").contains("recover"));
        report.details.voters = ["c".to_owned()].into();
        report.nodes[2].is_up = false;
        let text = report.text("a");
        assert_eq!(report.outage(), None);
        assert!(text.contains("voters: c:1 (unreachable)\n") && text.ends_with("larder cluster recover\n"), "{text}");
    }
}
