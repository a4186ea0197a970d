//! The nodes of a demo. They are child processes, so that one can really crash.

use super::harness::{DemoError, Harness};
use larder_base::files::FileIoError;
use larder_cli::cluster::{items, slot_count};
use larder_process::parent_death::end_with_parent;
use larder_wire::connection::Connection;
use larder_wire::resp::Reply;
use serde_json::Value;
use std::collections::BTreeSet;
use std::env;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{self, Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};

const LOG_FILE: &str = "larder.log";

/// The ports of all nodes. The system may offer one again until its node listens.
static PORTS: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// A node on loopback. Dropping it kills the process and removes its folder.
pub struct DemoNode<'a> {
    pub address: SocketAddr,
    /// Its `forward-port`, which serves all keys of its cluster.
    pub forward_address: SocketAddr,
    harness: &'a Harness,
    bus_port: u16,
    folder: PathBuf,
    child: Option<Child>,
}

impl<'a> DemoNode<'a> {
    /// Starts a node, and waits until it answers.
    pub fn start(harness: &'a Harness, flags: &[&str]) -> Result<Self, DemoError> {
        let mut node = DemoNode::prepare(harness)?;
        node.spawn(flags)?;
        node.wait_for_start()?;
        Ok(node)
    }

    /// Starts a cluster, and waits until each node knows that it is complete.
    pub fn start_cluster(
        harness: &'a Harness,
        shards: usize,
        replicas: usize,
        flags: &[&str],
    ) -> Result<Vec<Self>, DemoError> {
        let prepared = (0..shards * (1 + replicas)).map(|_| DemoNode::prepare(harness));
        let mut nodes = prepared.collect::<Result<Vec<Self>, DemoError>>()?;
        let founders = nodes.iter().map(DemoNode::cluster_address).collect::<Vec<String>>().join(",");
        let replicas_text = replicas.to_string();
        let mut all_flags = vec!["--cluster-nodes", founders.as_str(), "--cluster-replicas", replicas_text.as_str()];
        all_flags.extend_from_slice(flags);
        nodes.iter_mut().try_for_each(|node| node.spawn(&all_flags))?;
        nodes.iter_mut().try_for_each(DemoNode::wait_for_start)?;
        nodes.iter().try_for_each(|node| node.wait_for_shards(shards, replicas))?;
        Ok(nodes)
    }

    /// The value for `--join` on another node.
    pub fn cluster_address(&self) -> String {
        format!("{}@{}", self.address, self.bus_port)
    }

    /// Sends a command, whose words are separated by spaces, until it succeeds.
    pub fn call(&self, line: &str) -> Result<Reply, DemoError> {
        self.harness.retry(|| self.call_once(line))
    }

    /// Like [`DemoNode::call`], on `forward-port`.
    pub fn call_cluster(&self, line: &str) -> Result<Reply, DemoError> {
        self.harness.retry(|| call_at(self.forward_address, line))
    }

    /// The keys that this node holds itself.
    pub fn keys(&self) -> Result<BTreeSet<Vec<u8>>, DemoError> {
        let reply = self.call("KEYS *")?;
        Ok(reply.as_slice().unwrap_or_default().iter().filter_map(Reply::as_bytes).map(<[u8]>::to_vec).collect())
    }

    pub fn is_primary(&self) -> Result<bool, DemoError> {
        let reply = self.call("ROLE")?;
        Ok(reply.as_slice().unwrap_or_default().first().and_then(Reply::as_bytes) == Some(b"master".as_slice()))
    }

    /// Waits until the slots are spread evenly, the replicas are in sync, and the cluster can lose a voter.
    pub fn wait_for_shards(&self, shards: usize, replicas: usize) -> Result<(), DemoError> {
        let share = (usize::from(larder_wire::slot::SLOTS) / shards) as u64;
        let is_complete = |shard: &&Value| {
            let is_in_sync = |id: &&Value| items(&shard["in_sync"]).any(|member| member == *id);
            slot_count(shard) >= share && items(&shard["replicas"]).filter(is_in_sync).count() >= replicas
        };
        self.harness.retry(|| {
            let reply = self.call_once("CLUSTER TOPOLOGY")?;
            let topology: Value = serde_json::from_slice(reply.as_bytes().unwrap_or_default()).unwrap_or_default();
            let is_ready = items(&topology["shards"]).filter(is_complete).count() == shards
                && items(&topology["voters"]).count() >= 3;
            if is_ready { Ok(()) } else { Err(DemoError::Pending("the cluster is still forming its shards")) }
        })
    }

    /// Stops the node cleanly, and starts it with the same port and folder.
    pub fn restart(&mut self, flags: &[&str]) -> Result<(), DemoError> {
        // A node that stops closes the connection instead of replying.
        let _ = self.call_once("SHUTDOWN");
        let harness = self.harness;
        harness.retry(|| if self.is_running() { Err(DemoError::Pending("a node does not stop")) } else { Ok(()) })?;
        self.spawn(flags)?;
        self.wait_for_start()
    }

    /// Ends the process with SIGKILL, so that it saves and hands over nothing.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // These fail only if the process is gone.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    fn prepare(harness: &'a Harness) -> Result<Self, DemoError> {
        let address = free_address()?;
        let forward_address = free_address()?;
        let bus_port = free_address()?.port();
        let folder = env::temp_dir().join(format!("larder-demo-{}-{}", process::id(), address.port()));
        fs::create_dir(&folder).map_err(FileIoError::new("cannot create", &folder)).map_err(DemoError::File)?;
        Ok(DemoNode { address, forward_address, harness, bus_port, folder, child: None })
    }

    fn spawn(&mut self, flags: &[&str]) -> Result<(), DemoError> {
        let program = env::current_exe().map_err(DemoError::system("cannot find the path of this program"))?;
        let path = self.folder.join(LOG_FILE);
        let log = File::create(&path).map_err(FileIoError::new("cannot create", &path)).map_err(DemoError::File)?;
        let mut command = Command::new(program);
        command.args(["--bind", "127.0.0.1", "--save", "", "--maxmemory", "64mb", "--workers", "1"]);
        command.arg("--port").arg(self.address.port().to_string()).arg("--bus-port").arg(self.bus_port.to_string());
        command.arg("--forward-port").arg(self.forward_address.port().to_string());
        command.args(flags).current_dir(&self.folder).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        // The user's settings are meant for another node, and may name its folder or its cluster.
        for (name, _) in env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"LARDER_")) {
            command.env_remove(name);
        }
        end_with_parent(&mut command);
        // A child that is forked during `free_address` would occupy that port until its `exec`.
        let _ports = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
        self.child = Some(command.spawn().map_err(DemoError::system("cannot start a node"))?);
        Ok(())
    }

    fn wait_for_start(&mut self) -> Result<(), DemoError> {
        let harness = self.harness;
        harness.retry(|| {
            if !self.is_running() {
                return Err(DemoError::NodeExited(fs::read_to_string(self.folder.join(LOG_FILE)).unwrap_or_default()));
            }
            self.call_once("PING").map(drop)
        })
    }

    fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    fn call_once(&self, line: &str) -> Result<Reply, DemoError> {
        call_at(self.address, line)
    }
}

impl Drop for DemoNode<'_> {
    fn drop(&mut self) {
        self.kill();
        // A leftover in the temporary folder is no reason to withhold the result.
        let _ = fs::remove_dir_all(&self.folder);
    }
}

fn call_at(address: SocketAddr, line: &str) -> Result<Reply, DemoError> {
    let words: Vec<&str> = line.split(' ').collect();
    accepted(Connection::open(address)?.call(&words)?)
}

/// Turns an error reply into an error.
pub fn accepted(reply: Reply) -> Result<Reply, DemoError> {
    match reply {
        Reply::Error(text) => Err(DemoError::Refused(String::from_utf8_lossy(&text).into_owned())),
        reply => Ok(reply),
    }
}

fn free_address() -> Result<SocketAddr, DemoError> {
    let mut ports = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
        let address = address.map_err(DemoError::system("there is no free port on this machine"))?;
        if ports.insert(address.port()) {
            return Ok(address);
        }
    }
}
