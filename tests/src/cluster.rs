//! A cluster of processes on the loopback interface. Tests can kill, pause and restart its nodes, also on other
//! ports.
//!
//! ```no_run
//! use larder_tests::cluster::Cluster;
//!
//! let mut cluster = Cluster::start(6, &[("--cluster-replicas", "1")]);
//! let primary = cluster.primary_of("greeting");
//! cluster.client(primary).check("SET greeting hello", "OK");
//! cluster.kill(primary);
//! cluster.wait_until("another node is the primary", |cluster| cluster.primary_of("greeting") != primary);
//! ```
//!
//! Nodes are identified by their index. Conditions are polled for up to [`WAIT_MAX`].

mod by_commands;
mod clock;
mod cluster_client;
mod history;
mod lost_writes;
mod node_process;
mod preload;
mod read_checks;
mod slow_disk;
mod slowness;
mod status;

use crate::client::TestClient;
use crate::launch::ProgramOutput;
use crate::long::is_long;
use crate::ports::free_address;
use crate::process::{self, new_folder};
use crate::programs;
pub use crate::wait::WAIT_MAX;
use crate::wait::wait_long;
pub use by_commands::found_by_commands;
use clock::SimulatedClock;
pub use cluster_client::{AttemptResult, ClusterClient};
pub use history::{WriteHistory, check_histories, check_losses};
use larder_client::slot;
use larder_test_network::namespace::{self, NamespaceKind};
pub use larder_test_network::{Network, Route};
use node_process::{JoinMethod, NodeProcess};
pub use read_checks::{AckLevel, CheckTotals, ListReads, check_reads_and_writes, read};
pub use status::{ClusterStatus, NodeLine};
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The server's default, for tests that wait until a silent node counts as failed.
pub const SHORT_NODE_TIMEOUT: (&str, &str) = ("--cluster-node-timeout", "3000");

/// Timeouts that a busy machine does not reach. A killed node is noticed without them, since its port is closed.
const LONG_TIMEOUTS: [(&str, &str); 2] = [("--cluster-node-timeout", "10000"), ("--durability-timeout", "10000")];

/// The time after which a client gives up on a node. A paused node accepts connections but does not reply.
fn reply_timeout() -> Duration {
    Duration::from_secs(if is_long() { 1 } else { 10 })
}

/// Runs a test on a thread in the clients' namespace of a new network with jumbo frames. The test has to start the nodes
/// on that thread. Panics if the system does not allow namespaces, or has no `ip`.
#[track_caller]
pub fn on_a_network(nodes: usize, test: impl FnOnce(&Network) + Send) {
    let run = || Network::new(nodes, 9000, &programs::IP.path()).map(|network| test(&network));
    if let Err(error) = namespace::within(NamespaceKind::Network, run) {
        panic!("the test cannot create a network: {error}; {}", namespace::ADVICE);
    }
}

/// The nodes of a cluster. Dropping it kills them and removes their folders. If the test has failed, it first
/// prints the ends of their logs.
#[derive(Debug)]
pub struct Cluster {
    folder: PathBuf,
    members: Vec<NodeProcess>,
    /// Flags for all nodes.
    flags: Vec<(String, String)>,
}

/// Adds flags that the test has not set. Shards with replicas get [`LONG_TIMEOUTS`] to keep their roles, except in
/// `tests/long`, which judges the server's defaults.
fn with_defaults<'a>(flags: impl Iterator<Item = &'a (&'a str, &'a str)>) -> Vec<(String, String)> {
    let mut flags: Vec<(String, String)> = flags.map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let has_replicas = flags.iter().any(|(name, value)| name == "--cluster-replicas" && value != "0");
    if has_replicas && !is_long() {
        for (name, value) in LONG_TIMEOUTS {
            if !flags.iter().any(|(other, _)| other == name) {
                flags.push((name.to_owned(), value.to_owned()));
            }
        }
    }
    flags
}

impl Cluster {
    /// Starts nodes that found a cluster together, all with these flags (name and value). Waits until the
    /// cluster is complete.
    #[track_caller]
    pub fn start(nodes: usize, flags: &[(&str, &str)]) -> Self {
        let mut cluster = Self::prepare(nodes, flags);
        cluster.run_until_settled();
        cluster
    }

    /// Starts all stopped nodes. Waits until the cluster is complete, and its shards have equal shares of the slots.
    #[track_caller]
    pub fn run_until_settled(&mut self) {
        self.run_all();
        self.wait_until_healthy();
        // On a busy machine, nodes that join late get their slots from the others.
        self.wait_until("the shards share all slots", |cluster| {
            let seen = cluster.status();
            let counts: Vec<usize> = seen.nodes.iter().map(NodeLine::slot_count).filter(|count| *count > 0).collect();
            let range = counts.iter().min().zip(counts.iter().max());
            seen.is_settled && range.is_some_and(|(least, most)| most - least <= 1)
        });
        // Until then, the loss of the first node would be the loss of the only voter.
        self.wait_until("three nodes vote", |cluster| {
            let nodes = cluster.running_nodes();
            nodes.len() < 3 || nodes.iter().all(|node| cluster.status_of(*node).is_some_and(|seen| seen.voters >= 3))
        });
    }

    /// Prepares nodes that will found a cluster together, without starting them.
    pub fn prepare(nodes: usize, flags: &[(&str, &str)]) -> Self {
        let folder = new_folder();
        let flags = with_defaults(flags.iter());
        let members = (0..nodes).map(|number| NodeProcess::new(&folder, number, JoinMethod::Founder)).collect();
        Self { folder, members, flags }
    }

    /// Prepares nodes that wait for an operator, without starting them.
    pub fn prepare_manual(nodes: usize, flags: &[(&str, &str)]) -> Self {
        let folder = new_folder();
        let flags = with_defaults(flags.iter());
        let member = |number| {
            // Without a bus port, `redis-cli` expects it 10000 above the client port.
            let address = free_address();
            NodeProcess::at(address, address.port() + 10_000, &folder, number, JoinMethod::Manual)
        };
        let members = (0..nodes).map(member).collect();
        Self { folder, members, flags }
    }

    /// Prepares independent servers without starting them, for replication outside a cluster.
    pub fn prepare_alone(nodes: usize, flags: &[(&str, &str)]) -> Self {
        let folder = new_folder();
        let flags = flags.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let members = (0..nodes).map(|number| NodeProcess::new(&folder, number, JoinMethod::Alone)).collect();
        Self { folder, members, flags }
    }

    /// Prepares one node for each namespace of the network, with its own clock. They will found a cluster
    /// together.
    pub fn prepare_on(network: &Network, flags: &[(&str, &str)]) -> Self {
        // Nodes require these settings if they listen on more than loopback, or if clients connect from
        // elsewhere.
        const OPEN: &[(&str, &str)] = &[("--cluster-secret", "of these tests alone"), ("--protected-mode", "no")];
        let folder = new_folder();
        let flags = with_defaults(OPEN.iter().chain(flags));
        let library = clock::build(&folder).expect("a clock can be built");
        let member = |number| {
            let address = network.address(number);
            let mut member = NodeProcess::at(address, address.port() + 10_000, &folder, number, JoinMethod::Founder);
            member.network = Some(network.namespace(number));
            member.clock = Some(SimulatedClock::new(&library, &member.folder).expect("a file can be written"));
            member
        };
        let members = (0..network.nodes()).map(member).collect();
        Self { folder, members, flags }
    }

    /// Gives each stopped node its own clock.
    pub fn give_clocks(&mut self) {
        let library = clock::build(&self.folder).expect("a clock can be built");
        for member in &mut self.members {
            member.clock = Some(SimulatedClock::new(&library, &member.folder).expect("a file can be written"));
        }
    }

    /// Prepares the nodes of a folder in `cluster-configs`, with free ports and their own folders instead of the
    /// configured ones.
    pub fn from_configs(name: &str) -> Self {
        let folder = new_folder();
        let configs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cluster-configs").join(name);
        let files = (1..).map(|number| configs.join(format!("node-{number}.toml"))).take_while(|file| file.exists());
        let mut texts: Vec<_> =
            files.map(|file| fs::read_to_string(file).expect("a configuration can be read")).collect();
        let addresses: Vec<_> = texts.iter().map(|_| free_address()).collect();
        // A free port may contain the digits of a configured one, so all configured ones are marked first.
        let mark = |at: usize| format!("<port {at}>");
        for at in 0..texts.len() {
            let theirs = format!("70{:02}", at + 1);
            assert!(texts.iter().all(|text| text.contains(&theirs)), "every file of {name} names port {theirs}");
            texts.iter_mut().for_each(|text| *text = text.replace(&theirs, &mark(at)));
        }
        for (at, address) in addresses.iter().enumerate() {
            let (theirs, ours) =
                (format!("forward-port = 71{:02}", at + 1), format!("forward-port = {}", free_address().port()));
            assert!(texts[at].contains(&theirs), "node {} of {name} has {theirs}", at + 1);
            texts[at] = texts[at].replace(&theirs, &ours);
            let ours = format!("sentinel-port = {}", free_address().port());
            texts[at] = texts[at].replace(&format!("sentinel-port = {}", 26379 + at), &ours);
            texts.iter_mut().for_each(|text| *text = text.replace(&mark(at), &address.port().to_string()));
        }
        let member = |(number, (text, address)): (usize, (&String, &SocketAddr))| {
            let file = folder.join(format!("node-{}.toml", number + 1));
            let text = text.replace(&format!("data/{name}/node-{}", number + 1), &format!("node-{number}"));
            fs::write(&file, text).expect("a file can be written");
            NodeProcess::at(*address, address.port() + 10_000, &folder, number, JoinMethod::File(file))
        };
        let members = texts.iter().zip(&addresses).enumerate().map(member).collect();
        Self { folder, members, flags: Vec::new() }
    }

    /// Prepares another node that will join the existing ones, without starting it. Returns its index.
    pub fn add(&mut self) -> usize {
        self.members.push(NodeProcess::new(&self.folder, self.members.len(), JoinMethod::Join));
        self.members.len() - 1
    }

    /// Sets a flag for one node, from its next start on. It overrides the common flag.
    pub fn set(&mut self, node: usize, name: &str, value: &str) {
        let flags = &mut self.members[node].flags;
        flags.retain(|(other, _)| other != name);
        flags.push((name.to_owned(), value.to_owned()));
    }

    /// Gives a stopped node new ports. Other nodes get them in their flags at their next start.
    pub fn assign_new_ports(&mut self, node: usize) {
        let member = &mut self.members[node];
        assert!(!member.is_running(), "a node can't be moved while it runs");
        (member.address, member.bus_port) = (free_address(), free_address().port());
    }

    /// Makes a node use `--join` instead of the list of founders from now on.
    pub fn use_join(&mut self, node: usize) {
        self.members[node].join_method = JoinMethod::Join;
    }

    /// Starts a node, and waits until it listens or has exited.
    #[track_caller]
    pub fn run(&mut self, node: usize) {
        let arguments = self.arguments(node);
        self.members[node].run(&arguments, &self.folder);
    }

    /// Starts all stopped nodes at the same time, and waits as [`Cluster::run`] does.
    #[track_caller]
    pub fn run_all(&mut self) {
        let stopped: Vec<usize> = (0..self.members.len()).filter(|node| !self.members[*node].is_running()).collect();
        for node in &stopped {
            let arguments = self.arguments(*node);
            self.members[*node].start(&arguments, &self.folder);
        }
        stopped.into_iter().for_each(|node| self.members[node].wait_until_reachable());
    }

    /// Starts a node that is expected to exit, and returns the result.
    #[track_caller]
    pub fn run_until_exit(&mut self, node: usize) -> ProgramOutput {
        let arguments = self.arguments(node);
        let folder = self.folder.clone();
        self.members[node].run_until_exit(&arguments, &folder)
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, node: usize) {
        self.note_incarnation(node);
        self.members[node].kill();
    }

    /// Stops a node with SIGTERM, as a service manager does, and waits for its end.
    #[track_caller]
    pub fn stop(&mut self, node: usize) {
        self.note_incarnation(node);
        self.members[node].stop();
    }

    /// Stops several nodes at the same time, and waits for their ends.
    #[track_caller]
    pub fn stop_together(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.note_incarnation(*node);
        }
        for node in nodes {
            self.request_stop(*node);
        }
        for node in nodes {
            self.members[*node].wait_for_end();
        }
    }

    /// Sends SIGTERM to a node, and does not wait for its end.
    pub fn request_stop(&self, node: usize) {
        process::signal(self.process_id(node), "TERM");
    }

    /// Deletes the data of a stopped node, as when a container without a volume is replaced.
    pub fn empty(&mut self, node: usize) {
        self.members[node].empty();
    }

    /// Kills all nodes at the same time.
    pub fn kill_all(&mut self) {
        self.running_nodes().into_iter().for_each(|node| self.note_incarnation(node));
        self.kill_all_processes();
    }

    fn kill_all_processes(&mut self) {
        self.members.iter_mut().for_each(NodeProcess::send_kill);
        self.members.iter_mut().for_each(NodeProcess::kill);
    }

    /// Sets a node's clock to be this many milliseconds ahead of the machine's. The node must have its own
    /// clock.
    pub fn set_clock(&self, node: usize, millis: i64) {
        let clock = self.members[node].clock.as_ref().expect("nodes on a network have clocks");
        clock.set(millis).expect("a file can be written");
    }

    /// Resumes a paused node as if its machine had been suspended for this time. `CLOCK_MONOTONIC` does not
    /// count that time.
    pub fn wake(&mut self, node: usize, slept: Duration) {
        let clock = self.members[node].clock.as_ref().expect("it was given a clock");
        clock.suspend(slept).expect("a file can be written");
        self.resume(node);
    }

    /// The list elements (key and element) that nodes have saved in their files of lost writes.
    pub fn reported_lost_writes(&self) -> BTreeSet<(String, String)> {
        self.members.iter().flat_map(|member| lost_writes::appended(&member.folder)).collect()
    }

    /// Pauses all threads of a node with SIGSTOP.
    pub fn pause(&mut self, node: usize) {
        self.members[node].pause();
    }

    /// Resumes a paused node with SIGCONT.
    pub fn resume(&mut self, node: usize) {
        self.members[node].resume();
    }

    /// Connects to a node.
    #[track_caller]
    pub fn client(&self, node: usize) -> TestClient {
        TestClient::open(self.address(node), self.members[node].log_file())
    }

    /// Connects to another address of a node.
    #[track_caller]
    pub fn client_at(&self, node: usize, address: SocketAddr) -> TestClient {
        TestClient::open(address, self.members[node].log_file())
    }

    /// A client that knows all nodes and finds the right one for each key.
    pub fn cluster_client(&self) -> ClusterClient {
        self.cluster_client_of_first(self.members.len())
    }

    /// The same for the first nodes. Others may be clusters of their own.
    pub fn cluster_client_of_first(&self, nodes: usize) -> ClusterClient {
        ClusterClient::new(self.members[..nodes].iter().map(|member| member.address).collect())
    }

    pub fn address(&self, node: usize) -> SocketAddr {
        self.members[node].address
    }

    /// The port of a node for other nodes.
    pub fn bus_port(&self, node: usize) -> u16 {
        self.members[node].bus_port
    }

    /// The node's data directory.
    pub fn data(&self, node: usize) -> PathBuf {
        self.members[node].folder.clone()
    }

    /// The complete log of a node, from all its runs.
    pub fn log(&self, node: usize) -> String {
        self.members[node].log()
    }

    /// Whether a node has exited without being stopped.
    pub fn has_exited(&mut self, node: usize) -> bool {
        self.members[node].has_exited()
    }

    /// The process id of a running node.
    pub fn process_id(&self, node: usize) -> u32 {
        self.members[node].id()
    }

    /// The indexes of the running nodes that are not paused.
    pub fn running_nodes(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|node| self.members[*node].is_active()).collect()
    }

    /// The status of the cluster as reported by a node. `None` if the node does not answer.
    pub fn status_of(&self, node: usize) -> Option<ClusterStatus> {
        ClusterStatus::by(self.address(node))
    }

    /// The status of the cluster as reported by the first node that answers.
    #[track_caller]
    pub fn status(&self) -> ClusterStatus {
        let mut seen = None;
        self.wait_until("a node reports its cluster status", |cluster| {
            seen = cluster.running_nodes().into_iter().find_map(|node| cluster.status_of(node));
            seen.is_some()
        });
        seen.expect("it was just seen")
    }

    /// The index of the node with this port.
    #[track_caller]
    pub fn at_port(&self, port: u16) -> usize {
        let found = self.members.iter().position(|member| member.address.port() == port);
        found.unwrap_or_else(|| panic!("no node of this cluster has port {port}"))
    }

    /// The cluster id of a node.
    #[track_caller]
    pub fn id(&self, node: usize) -> String {
        let mut client = self.client(node);
        client.text("CLUSTER MYID")
    }

    /// The primary that serves a key.
    #[track_caller]
    pub fn primary_of(&self, key: &str) -> usize {
        let slot = slot::of(key.as_bytes()).number();
        let mut primary = None;
        self.wait_until("a node serves the key", |cluster| {
            let line = cluster.status().nodes.into_iter().find(|line| line.has_slot(slot));
            primary = line.map(|line| line.port);
            primary.is_some()
        });
        self.at_port(primary.expect("it was just found"))
    }

    /// The replicas of a node.
    #[track_caller]
    pub fn replicas_of(&self, node: usize) -> Vec<usize> {
        let seen = self.status();
        let id = seen.at(self.address(node).port()).map(|line| line.id.clone());
        let replicas = seen.nodes.iter().filter(|line| line.primary.is_some() && line.primary == id);
        replicas.map(|line| self.at_port(line.port)).collect()
    }

    /// Waits until a condition holds.
    #[track_caller]
    pub fn wait_until(&self, what: &str, mut condition: impl FnMut(&Self) -> bool) {
        wait_long(WAIT_MAX, what, || (condition(self), "it does not".to_owned()));
    }

    /// Waits until a node's log contains a text.
    #[track_caller]
    pub fn wait_for_log(&self, node: usize, text: &str) {
        wait_long(WAIT_MAX, &format!("node {node} logs {text:?}"), || {
            let log = self.log(node);
            (log.contains(text), log)
        });
    }

    /// Waits until the cluster is complete. All running nodes must agree that running nodes serve all slots.
    /// Each node must have a role: a primary with slots, a replica in sync, or a witness.
    #[track_caller]
    pub fn wait_until_healthy(&self) {
        wait_long(WAIT_MAX, "the cluster is whole", || match self.missing_condition() {
            None => (true, String::new()),
            Some(missing_condition) => (false, missing_condition),
        });
    }

    /// Returns why the cluster is not complete.
    fn missing_condition(&self) -> Option<String> {
        let running = self.running_nodes();
        let mut first: Option<ClusterStatus> = None;
        for node in &running {
            let Some(seen) = self.status_of(*node) else { return Some(format!("node {node} does not answer")) };
            if !seen.is_ok {
                return Some(format!("node {node} says that the cluster is down: {seen:?}"));
            }
            let port = self.address(*node).port();
            if seen.at(port).is_some_and(|line| line.primary.is_some() && !seen.in_sync.contains(&line.id)) {
                return Some(format!("node {node} says that it is not in sync: {seen:?}"));
            }
            if !seen.is_up_to_date {
                return Some(format!("node {node} has not taken its role, or has no link to its primary: {seen:?}"));
            }
            match &first {
                None => first = Some(seen),
                Some(first) if first.roles() != seen.roles() => {
                    return Some(format!("node {node} does not agree with node {}: {seen:?}", running[0]));
                }
                Some(_) => {}
            }
        }
        let seen = first?;
        let is_awake = |line: &NodeLine| running.iter().any(|node| self.address(*node).port() == line.port);
        if let Some(gone) = seen.nodes.iter().find(|line| !line.slots.is_empty() && !is_awake(line)) {
            return Some(format!("{gone:?} does not run and has slots"));
        }
        for node in running {
            let member = &self.members[node];
            let Some(line) = seen.at(member.address.port()) else { return Some(format!("node {node} is not known")) };
            if member.last_incarnation.as_ref() == Some(&line.incarnation) {
                // The cluster may still list the previous run of the node as in sync.
                return Some(format!("it is not known yet that node {node} was started again"));
            }
            let is_in_place = match &line.primary {
                None => !line.slots.is_empty() || self.is_witness(node),
                Some(_) => seen.in_sync.contains(&line.id),
            };
            if line.is_failed || !is_in_place {
                return Some(format!("node {node} has no part yet: {line:?}, in sync are {:?}", seen.in_sync));
            }
        }
        None
    }

    fn note_incarnation(&mut self, node: usize) {
        let port = self.address(node).port();
        let own = self.members[node].is_active().then_some(node);
        let seen = own.into_iter().chain(self.running_nodes()).find_map(|node| self.status_of(node));
        let known = seen.and_then(|seen| Some(seen.at(port)?.incarnation.clone()));
        let member = &mut self.members[node];
        member.last_incarnation = known.or(member.last_incarnation.take());
    }

    fn is_witness(&self, node: usize) -> bool {
        self.members[node].flags.iter().any(|(name, value)| name == "--cluster-witness" && value == "yes")
    }

    fn arguments(&self, node: usize) -> Vec<String> {
        let member = &self.members[node];
        let listed = |is_listed: &dyn Fn(&NodeProcess) -> bool| {
            let listed = self.members.iter().filter(|member| is_listed(member));
            listed.map(|member| format!("{}@{}", member.address, member.bus_port)).collect::<Vec<_>>().join(",")
        };
        let others = |other: &NodeProcess| other.address != member.address;
        let join_flags = match &member.join_method {
            JoinMethod::File(file) => {
                return vec![file.to_str().expect("temporary folders have plain names").to_owned()];
            }
            JoinMethod::Founder => {
                vec![("--cluster-nodes", listed(&|member| matches!(member.join_method, JoinMethod::Founder)))]
            }
            JoinMethod::Join => vec![("--join", listed(&others))],
            JoinMethod::Manual => vec![("--cluster-enabled", "yes".to_owned())],
            JoinMethod::Alone => Vec::new(),
        };
        let folder = member.folder.to_str().expect("temporary folders have plain names");
        let own = [
            ("--port", member.address.port().to_string()),
            ("--bind", member.address.ip().to_string()),
            ("--dir", folder.to_owned()),
            ("--save", String::new()),
            ("--workers", "2".to_owned()),
        ];
        let bus_port = (!join_flags.is_empty()).then(|| ("--bus-port", member.bus_port.to_string()));
        let own = own.into_iter().chain(bus_port).chain(join_flags);
        let mut flags: Vec<(String, String)> = own.map(|(name, value)| (name.to_owned(), value)).collect();
        for (name, value) in self.flags.iter().chain(&member.flags) {
            flags.retain(|(other, _)| other != name);
            flags.push((name.clone(), value.clone()));
        }
        flags.into_iter().flat_map(|(name, value)| [name, value]).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.members
                .iter()
                .enumerate()
                .for_each(|(node, member)| eprintln!("node {node}, {}\n", member.log_tail()));
        }
        self.kill_all_processes();
        // The folder may already be gone.
        let _ = fs::remove_dir_all(&self.folder);
    }
}
