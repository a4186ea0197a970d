//! The two deployments under test: a primary with replicas, and a cluster.

use larder_testing::setting;
use larder_tests::cluster::{Cluster, ClusterClient, Network, NodeLine, SHORT_NODE_TIMEOUT};
use larder_tests::small_disk::SmallDisk;
use larder_tests::{TestClient, WAIT_MAX, wait_long};

/// KiB of a node's disk, of which its data takes little.
const DISK_KIB: usize = 8 << 10;

/// A replicated deployment in which one node per shard may lose its data.
pub trait Service {
    fn nodes(&self) -> &Cluster;

    fn nodes_mut(&mut self) -> &mut Cluster;

    /// Each node's disk, if they have their own.
    fn disks(&self) -> &[SmallDisk];

    /// The network between the nodes, if they have their own.
    fn network(&self) -> Option<&Network> {
        None
    }

    /// Whether a node that has lost its files can rejoin.
    fn takes_emptied_nodes(&self) -> bool;

    /// The nodes of each shard, the primary first.
    fn shards(&self) -> Vec<Vec<usize>>;

    /// Fails over after a node was killed, unless that is automatic.
    fn replace(&mut self, killed: usize);

    /// Starts a node that was killed.
    fn restart(&mut self, killed: usize);

    /// Waits until every slot has an owner and every shard all of its replicas.
    fn wait_until_healthy(&self);

    /// A client that reads only from nodes with all acknowledged writes.
    fn reader(&self) -> ClusterClient;

    /// Whether that client is right during faults, too. Outside a cluster, nothing stops a former primary from answering.
    fn has_linearizable_reads(&self) -> bool {
        false
    }
}

/// Gives each node a folder for its data beside its log, syncs that can be delayed, and if that is possible a disk.
fn mount(nodes: &mut Cluster, count: usize, has_disks: bool) -> Vec<SmallDisk> {
    nodes.give_slow_disks();
    let mut disks = Vec::new();
    for node in 0..count {
        let folder = data_folder(nodes, node);
        nodes.set(node, "--dir", folder.to_str().expect("temporary folders have plain names"));
        std::fs::create_dir_all(&folder).expect("a folder can be created");
        if has_disks {
            disks.push(SmallDisk::mount(&folder, DISK_KIB));
        }
    }
    disks
}

/// Where a node keeps its data.
pub fn data_folder(nodes: &Cluster, node: usize) -> std::path::PathBuf {
    nodes.data(node).join("data")
}

/// Nodes save constantly, so that a full disk matters.
const SAVES: (&str, &str) = ("--save", "1 1");

/// A primary and its replicas outside a cluster, with manual failover.
pub struct ReplicatedService {
    disks: Vec<SmallDisk>,
    nodes: Cluster,
    primary: usize,
}

const REPLICAS: usize = 2;

impl ReplicatedService {
    pub fn start(has_disks: bool) -> Self {
        let count = 1 + REPLICAS;
        let mut nodes = Cluster::prepare_alone(count, &[SAVES]);
        let disks = mount(&mut nodes, count, has_disks);
        let mut service = Self { disks, nodes, primary: 0 };
        service.nodes.run(0);
        (1..count).for_each(|replica| service.restart(replica));
        service
    }

    fn replicas(&self) -> impl Iterator<Item = usize> + use<> {
        let primary = self.primary;
        (0..=REPLICAS).filter(move |node| *node != primary)
    }

    fn address_of_primary(&self) -> String {
        let address = self.nodes.address(self.primary);
        format!("{} {}", address.ip(), address.port())
    }

    /// Describes a replication link that is not up yet, if there is one.
    fn missing_link(&self) -> Option<String> {
        let primary = Replication::of(&mut self.nodes.client(self.primary));
        let online = (0..REPLICAS).filter_map(|number| primary.field(&format!("slave{number}")));
        if online.filter(|line| line.contains("state=online")).count() < REPLICAS {
            return Some(format!("the primary lacks replicas: {}", primary.0));
        }
        self.replicas().find_map(|replica| {
            let info = Replication::of(&mut self.nodes.client(replica));
            (info.field("master_link_status") != Some("up")).then(|| format!("{replica} has no link: {}", info.0))
        })
    }
}

impl Service for ReplicatedService {
    fn nodes(&self) -> &Cluster {
        &self.nodes
    }

    fn nodes_mut(&mut self) -> &mut Cluster {
        &mut self.nodes
    }

    fn disks(&self) -> &[SmallDisk] {
        &self.disks
    }

    fn shards(&self) -> Vec<Vec<usize>> {
        vec![std::iter::once(self.primary).chain(self.replicas()).collect()]
    }

    fn takes_emptied_nodes(&self) -> bool {
        true
    }

    /// The replica that is ahead becomes the primary, as one of them has everything that was acknowledged.
    fn replace(&mut self, killed: usize) {
        if killed != self.primary {
            return;
        }
        let offset = |replica: usize| {
            let mut client = self.nodes.client(replica);
            let mut offset = None;
            // Until then, writes may still be in flight.
            wait_long(WAIT_MAX, "a replica has read all that its primary has sent", || {
                let info = Replication::of(&mut client);
                offset = info.field("slave_repl_offset").and_then(|offset| offset.parse::<u64>().ok());
                (info.field("master_link_status") == Some("down"), info.0)
            });
            offset
        };
        let ahead = self.replicas().max_by_key(|replica| offset(*replica)).expect("there are replicas");
        self.nodes.client(ahead).check("REPLICAOF NO ONE", "OK");
        let others: Vec<_> = self.replicas().filter(|replica| *replica != ahead).collect();
        self.primary = ahead;
        let address = self.address_of_primary();
        others.into_iter().for_each(|other| self.nodes.client(other).check(&format!("REPLICAOF {address}"), "OK"));
    }

    /// It follows from its start, so that no client finds a primary there.
    fn restart(&mut self, killed: usize) {
        let address = self.address_of_primary();
        self.nodes.set(killed, "--replicaof", &address);
        self.nodes.run(killed);
    }

    fn wait_until_healthy(&self) {
        wait_long(WAIT_MAX, "the primary has its replicas", || {
            let missing_link = self.missing_link();
            (missing_link.is_none(), missing_link.unwrap_or_default())
        });
    }

    fn reader(&self) -> ClusterClient {
        ClusterClient::new(vec![self.nodes.address(self.primary)])
    }
}

/// A node's `INFO replication`.
struct Replication(String);

impl Replication {
    fn of(client: &mut TestClient) -> Self {
        let info = client.call("INFO replication");
        Self(String::from_utf8_lossy(info.as_bytes().unwrap_or_default()).into_owned())
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }
}

/// A cluster of three shards with one replica each, and automatic failover.
pub struct ClusterService<'a> {
    disks: Vec<SmallDisk>,
    nodes: Cluster,
    network: Option<&'a Network>,
}

/// The nodes of the cluster.
pub const NODES: usize = 6;

impl<'a> ClusterService<'a> {
    pub fn start(has_disks: bool, network: Option<&'a Network>) -> Self {
        // The limit on the wait for a reply holds with the server's default timeouts.
        let flags = [("--cluster-replicas", "1"), SHORT_NODE_TIMEOUT, ("--durability-timeout", "1000"), SAVES];
        let mut nodes = match network {
            Some(network) => Cluster::prepare_on(network, &flags),
            None => Cluster::prepare(NODES, &flags),
        };
        let disks = mount(&mut nodes, NODES, has_disks);
        nodes.run_all();
        Self { disks, nodes, network }
    }
}

impl Service for ClusterService<'_> {
    fn network(&self) -> Option<&Network> {
        self.network
    }

    fn nodes(&self) -> &Cluster {
        &self.nodes
    }

    fn nodes_mut(&mut self) -> &mut Cluster {
        &mut self.nodes
    }

    fn disks(&self) -> &[SmallDisk] {
        &self.disks
    }

    fn shards(&self) -> Vec<Vec<usize>> {
        let seen = self.nodes.status();
        let shard = |primary: &&NodeLine| {
            let replicas = seen.replicas_of(&primary.id);
            let ports = std::iter::once(primary.port).chain(replicas.iter().map(|line| line.port));
            ports.map(|port| self.nodes.at_port(port)).collect()
        };
        seen.primaries().iter().map(shard).collect()
    }

    fn takes_emptied_nodes(&self) -> bool {
        setting("LARDER_TEST_EMPTIED") != Some(0)
    }

    fn replace(&mut self, _: usize) {}

    fn restart(&mut self, killed: usize) {
        self.nodes.run(killed);
    }

    fn wait_until_healthy(&self) {
        self.nodes.wait_until_healthy();
        wait_long(WAIT_MAX, "each shard has its replica", || {
            let shards = self.shards();
            (shards.len() == NODES / 2 && shards.iter().all(|shard| shard.len() == 2), format!("{shards:?}"))
        });
    }

    fn reader(&self) -> ClusterClient {
        self.nodes.cluster_client()
    }

    fn has_linearizable_reads(&self) -> bool {
        true
    }
}
