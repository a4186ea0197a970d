//! `larder cluster`: shows and changes a cluster through any of its nodes, with commands that any client may
//! use.

mod balance;
mod details;
mod flags;
mod recovery;
mod status;

use clap::ArgMatches;
use details::{TopologyDetails, find_obstacle};
pub use details::{items, slot_count};
use flags::ClusterAction;
use larder_base::output::print;
use larder_base::progress::ProgressBar;
use larder_config::subcommand::{self, SettingsUse, Subcommand};
use larder_config::{Config, ConnectOptions};
use larder_remote::{Endpoint, NodeConnection, NodeError, NodeStatus, address_of_flags, without_code};
use serde_json::Value;
use status::Outage;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

pub const CLUSTER: Subcommand =
    Subcommand { flags: flags::command, settings: SettingsUse::Read, run: |matches, config| Ok(run(matches, config)?) };

/// How often to query the cluster while waiting for a change.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// Time without progress after which the reason is shown.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);

/// Time without any move after which `rebalance` fails. The cluster waits 10 s for nodes that may come back.
const STALLED_AFTER: Duration = Duration::from_secs(20);

/// The most attempts to read the nodes and the topology without a change between the two.
const READS_MAX: usize = 4;

/// What all subcommands of `larder cluster` have in common.
struct ClusterCommand {
    endpoint: Endpoint,
    /// Whether to print JSON.
    json: bool,
}

/// Why a subcommand of `larder cluster` failed.
#[derive(Debug, thiserror::Error)]
enum AdminError {
    #[error("{0}")]
    Node(#[from] NodeError),
    /// The error reply of a node without cluster support.
    #[error("{}. That node is not in a cluster; choose another with --at HOST:PORT", without_code(.0))]
    Standalone(String),
    #[error("the node sent an unexpected reply")]
    UnexpectedReply,
    #[error("the cluster has no node {0}; see larder cluster status")]
    NoNode(String),
    #[error("several nodes match {name}: {}", .ids.join(", "))]
    SeveralNodes { name: String, ids: Vec<String> },
    /// Why the node cannot give up its data.
    #[error("{0}")]
    CannotDrain(String),
    /// The node cannot be removed, since it is a primary with these slots, or a replica without any.
    #[error(
        "{address} {}. Drain it first: larder cluster drain {address} (--cancel stops that). If the node is lost: \
         larder cluster remove {address} --force",
        if *slots == 0 { "is still a replica".to_owned() } else { format!("still holds {slots} slots") }
    )]
    HoldsData { address: String, slots: u64 },
    #[error("the cluster does not serve all slots. {0}")]
    SlotsNotServed(Outage),
    /// Why the slots that should move do not.
    #[error("the cluster is not balanced, and no slots move: {0}")]
    CannotRebalance(String),
    /// A failover takes too long.
    #[error("the node is not the primary of its shard yet: see larder cluster status, and the node's log")]
    NotPrimaryYet,
    #[error("{0}")]
    Recover(recovery::RecoverError),
    /// The terminal cannot be used.
    #[error("cannot use the terminal: {0}")]
    Terminal(io::Error),
}

/// A connection to any node of a cluster.
struct AdminConnection(NodeConnection);

fn run(matches: &ArgMatches, config: &Config) -> Result<(), AdminError> {
    let (name, matches) = subcommand::chosen(matches);
    let action = ClusterAction::of(name, matches);
    let options = ConnectOptions::of(matches);
    let at = address_of_flags(&options, config);
    if action == ClusterAction::Add {
        print(&format!(
            "Start the node with the address of a member, its own folder and port, and the cluster's secret:\n\n  \
                      larder --join {at} --port 7007 --dir data/7007 --cluster-secret ...\n\nIt becomes a replica where one is missing. Others become \
                      further replicas until there are enough for a shard of\ntheir own; then slots move to it. See how that goes: larder \
                      cluster rebalance --at {at}\n"
        ));
        return Ok(());
    }
    let job = &ClusterCommand { endpoint: Endpoint::of_flags(&options, config)?, json: matches.get_flag("json") };
    let mut cluster = AdminConnection::open(&at, job)?;
    match &action {
        ClusterAction::Status => status::show(&mut cluster, job)?,
        ClusterAction::Slots => {
            // Not every user may read the topology.
            let nodes = cluster.nodes_and_topology().map(|(nodes, _)| nodes).or_else(|_| cluster.nodes())?;
            print(&slots(&nodes));
        }
        ClusterAction::Add => {}
        ClusterAction::Drain { node, cancel: true } => {
            cluster.change("stay", node, false)?;
            print("The node is no longer being drained.\n");
        }
        ClusterAction::Drain { node, .. } => cluster.drain(node, job)?,
        ClusterAction::Remove { node, force } => {
            cluster.remove(node, *force)?;
            print(
                "The node is removed from the cluster. Stop it. If it starts again with its folder, it rejoins without keys.\n",
            );
        }
        ClusterAction::Recover { yes } => recovery::run(&at, job, *yes)?,
        ClusterAction::Rebalance => cluster.rebalance(job)?,
        ClusterAction::Failover { node, force } => cluster.fail_over(node, *force)?,
        ClusterAction::Replicas { count } => {
            cluster.call(&["CLUSTER", "CHANGE", "replicas", &count.to_string()])?;
            print(&format!("Each shard gets {count} replicas, if there are enough nodes.\n"));
        }
    }
    Ok(())
}

/// What a primary says if another one has just had no room for its slots.
fn move_refusal(nodes: &[NodeStatus], job: &ClusterCommand) -> Option<String> {
    nodes.iter().filter(|node| node.is_up && !node.slots.is_empty()).find_map(|node| {
        let info = job.endpoint.connect_to(&node.address).ok()?.info(&["CLUSTER", "INFO"]).ok()?;
        info.get("cluster_move_refused").map(str::to_owned)
    })
}

impl AdminConnection {
    fn open(at: &str, job: &ClusterCommand) -> Result<AdminConnection, AdminError> {
        Ok(AdminConnection(job.endpoint.connect_to(at)?))
    }

    /// Sends a command, and returns the reply as text.
    fn call(&mut self, words: &[&str]) -> Result<String, AdminError> {
        let reply = self.0.call(words).map_err(|error| self.explain(error))?;
        match (reply.as_int(), reply.as_bytes()) {
            (Some(number), _) => Ok(number.to_string()),
            (None, Some(bytes)) => Ok(String::from_utf8_lossy(bytes).into_owned()),
            (None, None) => Err(AdminError::UnexpectedReply),
        }
    }

    /// Finds out whether a command was refused because the node is in no cluster.
    fn explain(&mut self, error: NodeError) -> AdminError {
        match error {
            NodeError::Refused { reply, .. } if reply.starts_with("ERR ") && self.0.is_standalone() => {
                AdminError::Standalone(reply)
            }
            other => other.into(),
        }
    }

    fn nodes(&mut self) -> Result<Vec<NodeStatus>, AdminError> {
        self.0.cluster_nodes().map_err(|error| self.explain(error))
    }

    /// The nodes with the moves of all primaries, and the topology, which has those. `CLUSTER NODES` has only the moves
    /// of the queried node. Both are read again if slots have changed their owner in between.
    fn nodes_and_topology(&mut self) -> Result<(Vec<NodeStatus>, Value), AdminError> {
        let mut reads = 0;
        loop {
            let (mut nodes, topology) = (self.nodes()?, self.topology()?);
            let mut has_changed = false;
            for shard in items(&topology["shards"]) {
                let primary = nodes.iter_mut().find(|node| shard["primary"] == node.id.as_str());
                has_changed |= primary.as_deref().map_or(0, NodeStatus::slot_count) != slot_count(shard);
                let Some(primary) = primary else { continue };
                let moves = items(&topology["moves"]).filter(|slot_move| slot_move["from"] == shard["number"]);
                let count: u64 = moves.map(slot_count).sum();
                primary.leaving = primary.leaving.max(count as usize);
            }
            reads += 1;
            if !has_changed || reads == READS_MAX {
                return Ok((nodes, topology));
            }
        }
    }

    /// Finds the node with this name: an id prefix, an address or a port.
    fn named(&mut self, name: &str) -> Result<NodeStatus, AdminError> {
        let nodes = self.nodes()?;
        let is_it = |node: &&NodeStatus| {
            node.id.starts_with(name) || node.address == name || node.address.ends_with(&format!(":{name}"))
        };
        let found: Vec<&NodeStatus> = nodes.iter().filter(is_it).collect();
        match found[..] {
            [node] => Ok(node.clone()),
            [] => Err(AdminError::NoNode(name.to_owned())),
            _ => Err(AdminError::SeveralNodes {
                name: name.to_owned(),
                ids: found.iter().map(|node| node.id.clone()).collect(),
            }),
        }
    }

    /// Asks the cluster for a change to a node. Returns the node's id.
    fn change(&mut self, verb: &str, node: &str, force: bool) -> Result<String, AdminError> {
        let id = self.named(node)?.id;
        let words: Vec<&str> = ["CLUSTER", "CHANGE", verb, &id].into_iter().chain(force.then_some("force")).collect();
        self.call(&words)?;
        Ok(id)
    }

    fn remove(&mut self, name: &str, force: bool) -> Result<(), AdminError> {
        let node = self.named(name)?;
        let has_other_version = self.details().is_ok_and(|details| !details.other_version.is_empty());
        let holds_data = node.slot_count() > 0 || !node.is_primary;
        // The leader decides. What this node knows may be out of date, so it only explains a refusal.
        self.change("forget", &node.id, force).map(drop).map_err(|error| match error {
            AdminError::Node(NodeError::Refused { .. }) if !force && holds_data && !has_other_version => {
                AdminError::HoldsData { slots: node.slot_count(), address: node.address }
            }
            other => other,
        })
    }

    /// The reply of `CLUSTER TOPOLOGY`.
    fn topology(&mut self) -> Result<Value, AdminError> {
        let topology: Value = serde_json::from_str(&self.call(&["CLUSTER", "TOPOLOGY"])?).unwrap_or_default();
        if topology.is_object() { Ok(topology) } else { Err(AdminError::UnexpectedReply) }
    }

    fn details(&mut self) -> Result<TopologyDetails, AdminError> {
        Ok(TopologyDetails::of(&self.topology()?))
    }

    fn drain(&mut self, node: &str, job: &ClusterCommand) -> Result<(), AdminError> {
        let id = self.named(node)?.id;
        // An earlier call may have been interrupted.
        if !self.details()?.leaving.contains(&id) {
            self.change("leave", node, false)?;
        }
        let mut bar = ProgressBar::of_things();
        let (mut most, mut last, mut since, mut last_shown) = (0, 0, Instant::now(), String::new());
        // The node that answers may learn of the drain a moment after the leader.
        let mut has_begun = false;
        loop {
            let nodes = self.nodes()?;
            let Some(node) = nodes.iter().find(|node| node.id == id) else { break };
            // A replica's shard may be dissolved, which moves its slots.
            let primary = nodes.iter().find(|other| node.follows.as_ref() == Some(&other.id)).unwrap_or(node);
            let left = primary.slot_count() + u64::from(!node.is_primary);
            if left == 0 {
                break;
            }
            let is_leaving = self.details().map_or(true, |details| details.leaving.contains(&id));
            has_begun |= is_leaving || since.elapsed() > EXPLAIN_AFTER;
            if has_begun && !is_leaving {
                let why = move_refusal(&nodes, job).map_or(String::new(), |why| format!(", since {why}"));
                return Err(AdminError::CannotDrain(format!("the drain of {} was cancelled{why}", node.address)));
            }
            most = most.max(left);
            bar.count(most - left, most, "slots");
            if left != last {
                (last, since) = (left, Instant::now());
            } else if since.elapsed() > EXPLAIN_AFTER {
                let why = find_obstacle(&nodes, &self.details()?, node);
                let text = format!("{} still holds data: {}", node.address, why.text);
                if why.is_permanent {
                    return Err(AdminError::CannotDrain(text));
                }
                if last_shown != text {
                    eprintln!("\n{text}");
                    last_shown = text;
                }
            }
            std::thread::sleep(CHECK_EVERY);
        }
        drop(bar);
        print(&format!(
            "The node holds no data any more. To remove it from the cluster: larder cluster remove {}\n",
            &id[..8]
        ));
        print(self.details()?.voter_warning(&self.nodes()?));
        Ok(())
    }

    fn rebalance(&mut self, job: &ClusterCommand) -> Result<(), AdminError> {
        if self.details()?.has_manual {
            self.call(&["CLUSTER", "CHANGE", "rebalance"])?;
        }
        let mut bar = ProgressBar::of_things();
        let mut most = 0;
        let mut last = None;
        let mut since = Instant::now();
        let mut last_shown = String::new();
        while let Some(left) = balance::remaining(&self.topology()?) {
            most = most.max(left.slots);
            bar.count(most - left.slots, most, "slots");
            if last != Some(left) {
                last = Some(left);
                since = Instant::now();
            } else if since.elapsed() > EXPLAIN_AFTER {
                let nodes = self.nodes()?;
                if let Some(refusal) = move_refusal(&nodes, job) {
                    return Err(AdminError::CannotRebalance(refusal));
                }
                let reason = balance::find_obstacle(&nodes, &self.details()?);
                if !left.is_moving && since.elapsed() > STALLED_AFTER {
                    return Err(AdminError::CannotRebalance(reason));
                }
                if last_shown != reason {
                    eprintln!("\nstill waiting: {reason}");
                    last_shown = reason;
                }
            }
            std::thread::sleep(CHECK_EVERY);
        }
        drop(bar);
        let (nodes, details) = (self.nodes()?, self.details()?);
        print(&table(&nodes, &details, io::stdout().is_terminal()));
        Ok(())
    }

    fn fail_over(&mut self, node: &str, force: bool) -> Result<(), AdminError> {
        let id = self.change("failover", node, force)?;
        for _ in 0..75 {
            if self.nodes()?.iter().any(|node| node.id == id && node.is_primary) {
                print("The node is now the primary of its shard.\n");
                return Ok(());
            }
            std::thread::sleep(CHECK_EVERY);
        }
        Err(AdminError::NotPrimaryYet)
    }
}

/// A table of the primaries, each followed by its replicas.
fn table(nodes: &[NodeStatus], details: &TopologyDetails, is_coloured: bool) -> String {
    let mut rows: Vec<&NodeStatus> = Vec::new();
    let mut primaries: Vec<&NodeStatus> = nodes.iter().filter(|node| node.is_primary).collect();
    primaries.sort_by_key(|node| (node.slots.is_empty(), node.address.clone()));
    for primary in primaries {
        rows.push(primary);
        let mut replicas: Vec<&NodeStatus> =
            nodes.iter().filter(|node| node.follows.as_deref() == Some(&primary.id)).collect();
        replicas.sort_by(|a, b| a.address.cmp(&b.address));
        rows.extend(replicas);
    }
    let wide = rows.iter().map(|node| node.address.len()).max().unwrap_or(0).max(7);
    let mut text = format!("{:8}  {:wide$}  {:10}  {:>5}  {:>6}  state\n", "id", "address", "role", "slots", "moving");
    for node in rows {
        let role = if node.is_primary { node.role().to_owned() } else { format!("  {}", node.role()) };
        let number = |count: u64| if count == 0 { "-".to_owned() } else { count.to_string() };
        let (held, moving) = (number(node.slot_count()), number(node.leaving as u64));
        let state = details.state(node);
        let line = format!(
            "{:8}  {:wide$}  {role:10}  {held:>5}  {moving:>6}  {state}",
            &node.id[..8.min(node.id.len())],
            node.address
        );
        match is_coloured && (!node.is_up || details.not_serving.contains(&node.id)) {
            true => text.push_str(&format!("\x1b[31m{line}\x1b[0m\n")),
            false => text.push_str(&format!("{line}\n")),
        }
    }
    text
}

fn slots(nodes: &[NodeStatus]) -> String {
    let mut runs: Vec<(u16, u16, &NodeStatus)> =
        nodes.iter().flat_map(|node| node.slots.iter().map(move |(first, last)| (*first, *last, node))).collect();
    runs.sort_by_key(|(first, ..)| *first);
    let line = |(first, last, node): &(u16, u16, &NodeStatus)| {
        format!("{first:>5} - {last:>5}  {}  {}\n", &node.id[..8], node.address)
    };
    let mut text: String = runs.iter().map(line).collect();
    let moving = nodes.iter().filter(|node| node.leaving > 0);
    moving.for_each(|node| text.push_str(&format!("{} slots are moving away from {}\n", node.leaving, node.address)));
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_wire::connection::Connection;
    use std::io::Write;

    const NODES: &str = "\
aaaaaaaaaaaaaaaa 127.0.0.1:7002@17002 master - 0 5 3 connected 8192-16383
bbbbbbbbbbbbbbbb 127.0.0.1:7001@17001 myself,master - 0 0 2 connected 0-8190 8191 [8191->-aaaaaaaaaaaaaaaa]
cccccccccccccccc cache-3:7003@17003,cache-3 slave,fail bbbbbbbbbbbbbbbb 0 5 2 disconnected
dddddddddddddddd 127.0.0.1:7004@17004 master - 0 5 0 connected";

    fn nodes() -> Vec<NodeStatus> {
        NODES.lines().map(|line| NodeStatus::parse(line).expect(line)).collect()
    }

    #[test]
    fn replicas_are_listed_below_their_primaries() {
        let expected = "\
id        address         role        slots  moving  state
bbbbbbbb  127.0.0.1:7001  primary      8192       1  up
cccccccc  cache-3:7003      replica       -       -  unreachable
aaaaaaaa  127.0.0.1:7002  primary      8192       -  up
dddddddd  127.0.0.1:7004  no slots        -       -  up
";
        assert_eq!(table(&nodes(), &TopologyDetails::default(), false), expected);
        assert!(table(&nodes(), &TopologyDetails::default(), true).contains("\x1b[31mcccccccc"));
    }

    #[test]
    fn slot_ranges_are_sorted() {
        let text = slots(&nodes());
        let firsts: Vec<&str> = text.lines().map(|line| line.split_whitespace().next().unwrap()).collect();
        assert_eq!(firsts, ["0", "8191", "8192", "1"], "{text}");
        assert!(text.ends_with("1 slots are moving away from 127.0.0.1:7001\n"));
    }

    /// The slots and moves that are shown if a node answers each read with these numbers of the first node's slots, in
    /// `CLUSTER NODES` and in `CLUSTER TOPOLOGY`. Those beyond 8192 are moving.
    fn shown_after(reads: &[(u16, u16)]) -> (u64, usize) {
        let texts = reads.iter().flat_map(|&(in_nodes, in_topology)| {
            let moves = if in_topology > 8192 { vec![[8192, in_topology - 1]] } else { Vec::new() };
            let topology = serde_json::json!({
                "shards": [{"number": 1, "primary": "a", "slots": [[0, in_topology - 1]]}],
                "moves": [{"from": 1, "slots": moves}],
            });
            [format!("a 127.0.0.1:7001@17001 master - 0 0 2 connected 0-{}", in_nodes - 1), topology.to_string()]
        });
        let replies: String = texts.map(|text| format!("${}\r\n{text}\r\n", text.len())).collect();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut cluster =
            AdminConnection(NodeConnection::new("", Connection::open(listener.local_addr().unwrap()).unwrap()));
        let (mut node, _) = listener.accept().unwrap();
        node.write_all(replies.as_bytes()).unwrap();
        node.shutdown(std::net::Shutdown::Write).unwrap();
        let (nodes, _) = cluster.nodes_and_topology().unwrap();
        (nodes[0].slot_count(), nodes[0].leaving)
    }

    #[test]
    fn slots_and_moves_are_those_of_one_moment() {
        assert_eq!(shown_after(&[(8960, 8960)]), (8960, 768));
        assert_eq!(shown_after(&[(8960, 8192), (8192, 8192)]), (8192, 0));
        assert_eq!(shown_after(&[(9000, 8960); READS_MAX]), (9000, 768), "a cluster that never rests is shown too");
    }
}
