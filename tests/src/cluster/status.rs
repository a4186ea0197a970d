//! The status of a cluster as reported by one of its nodes.

use larder_client::connection::{Connection, Options};
use larder_client::resp::Reply;
use std::net::SocketAddr;

/// The status of a cluster as reported by one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterStatus {
    /// Whether the cluster serves all slots.
    pub is_ok: bool,
    /// Whether the node has taken the role that its topology gives it, and as a replica has finished its resync.
    pub is_up_to_date: bool,
    /// The lines of `CLUSTER NODES`, sorted by id.
    pub nodes: Vec<NodeLine>,
    /// Ids of all nodes in sync, which have all writes acknowledged at `quorum`.
    pub in_sync: Vec<String>,
    /// Whether no slot is moving.
    pub is_settled: bool,
    /// The number of nodes that vote.
    pub voters: usize,
}

/// A line of `CLUSTER NODES`.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeLine {
    pub id: String,
    pub port: u16,
    /// The id of its primary, if it is a replica.
    pub primary: Option<String>,
    pub is_failed: bool,
    /// Ranges of slots, both ends included.
    pub slots: Vec<(u16, u16)>,
    /// The incarnation that the cluster knows. It changes at each start of the node.
    pub incarnation: String,
}

impl ClusterStatus {
    /// Queries the node at this address. `None` if it does not answer, or the reply is invalid.
    pub fn by(address: SocketAddr) -> Option<Self> {
        let wait = Some(super::reply_timeout());
        let options = Options { connect_timeout: wait, read_timeout: wait, ..Options::default() };
        let mut connection = Connection::open_with(address, options).ok()?;
        // This has to come first. Otherwise a node that is about to discard its data might still be listed as
        // in sync.
        let replication = text(connection.call(&["INFO", "replication"]).ok()?)?;
        let mut ask = |word: &str| text(connection.call(&["CLUSTER", word]).ok()?);
        let info = ask("INFO")?;
        let is_ok = info.contains("cluster_state:ok") && info.contains("cluster_slots_assigned:16384");
        let mut nodes: Vec<NodeLine> = ask("NODES")?.lines().map(NodeLine::parse).collect::<Option<_>>()?;
        nodes.sort_by(|one, other| one.id.cmp(&other.id));
        // Replication changes a moment after the topology, in which a former primary stays in sync.
        let own_id = ask("MYID")?;
        let line_of = |id: &str| nodes.iter().find(|line| line.id == id);
        let is_up_to_date = match line_of(&own_id).and_then(|own| line_of(own.primary.as_ref()?)) {
            Some(primary) => replication.contains(&format!("master_port:{}\r\nmaster_link_status:up", primary.port)),
            None => replication.contains("role:master"),
        };
        let topology = ask("TOPOLOGY")?;
        for line in &mut nodes {
            let (_, own) = topology.split_once(&format!("{{\"id\":\"{}\"", line.id))?;
            let (_, incarnation) = own.split_once("\"incarnation\":\"")?;
            line.incarnation = incarnation.split('"').next()?.to_owned();
        }
        // The lists only contain hexadecimal ids, so the next bracket ends the list.
        let lists = topology.split("\"in_sync\":[").skip(1).filter_map(|rest| rest.split(']').next());
        let in_sync = lists.flat_map(|list| list.split(',')).map(|id| id.trim_matches('"').to_owned()).collect();
        let is_settled = topology.contains("\"moves\":[]");
        let voters = info.lines().find_map(|line| line.strip_prefix("cluster_voters:"))?.parse().ok()?;
        Some(Self { is_ok, is_up_to_date, nodes, in_sync, is_settled, voters })
    }

    /// The node with this port.
    pub fn at(&self, port: u16) -> Option<&NodeLine> {
        self.nodes.iter().find(|line| line.port == port)
    }

    /// The nodes with slots.
    pub fn primaries(&self) -> Vec<&NodeLine> {
        self.nodes.iter().filter(|line| !line.slots.is_empty()).collect()
    }

    /// The replicas of the node with this id.
    pub fn replicas_of(&self, id: &str) -> Vec<&NodeLine> {
        self.nodes.iter().filter(|line| line.primary.as_deref() == Some(id)).collect()
    }

    /// Each node with its address, primary and slots. All nodes must agree on this.
    pub fn roles(&self) -> Vec<NodeLine> {
        let role = |line: &NodeLine| NodeLine { is_failed: false, incarnation: String::new(), ..line.clone() };
        self.nodes.iter().map(role).collect()
    }
}

impl NodeLine {
    fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split(' ').collect();
        let [id, address, flags, primary, _sent, _heard, _epoch, _link, runs @ ..] = &words[..] else { return None };
        let port = address.split('@').next()?.rsplit_once(':')?.1.parse().ok()?;
        let run = |run: &&str| {
            let (first, last) = run.split_once('-').unwrap_or((run, run));
            Some((first.parse().ok()?, last.parse().ok()?))
        };
        Some(Self {
            id: id.to_string(),
            port,
            primary: Some(*primary).filter(|primary| *primary != "-").map(str::to_owned),
            is_failed: flags.split(',').any(|flag| flag.starts_with("fail")),
            // Slots in brackets are moving.
            slots: runs.iter().filter(|run| !run.starts_with('[')).map(run).collect::<Option<_>>()?,
            incarnation: String::new(),
        })
    }

    pub fn has_slot(&self, slot: u16) -> bool {
        self.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot))
    }

    /// The number of its slots.
    pub fn slot_count(&self) -> usize {
        self.slots.iter().map(|(first, last)| usize::from(last - first) + 1).sum()
    }
}

impl std::fmt::Debug for NodeLine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { id, port, primary, is_failed, .. } = self;
        let role = primary.as_ref().map_or("primary".to_owned(), |primary| format!("follows {}", &primary[..8]));
        let failed = if *is_failed { ", failed" } else { "" };
        write!(f, "{} at {port}: {role}, {} slots{failed}", &id[..8], self.slot_count())
    }
}

fn text(reply: Reply) -> Option<String> {
    reply.as_bytes().map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}
