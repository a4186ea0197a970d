//! A cluster with its clients, and what operators and faults can do to it.

use super::clients::Clients;
use super::disk::{Files, Folder};
use super::network::Network;
use super::process::Process;
use super::{ms, secs};
use larder_cluster::id::Id;
use larder_cluster::topology::{Topology, TopologyChange};
use larder_engine::cluster::{ClusterRequest, SlotState};
use larder_engine::life::StopRequest;
use larder_pipeline::testing::id;
use larder_testing::Random;
use parking_lot::MutexGuard;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const STEP: Duration = ms(10);

/// The setting `shutdown-timeout`.
pub const SHUTDOWN_TIMEOUT: Duration = secs(5);

/// How long a stop may take beyond `shutdown-timeout`: for the cluster's decisions, for replies that wait, and for the disk.
const STOP_EXCESS_MAX: Duration = secs(25);

/// How long a cluster may take to serve all keys once nothing is wrong any more.
const RECOVERY_MAX: Duration = secs(30);

/// The nodes and settings that a cluster starts with.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub nodes: u8,
    pub replicas: u8,
    pub is_quorum: bool,
    pub abandons: bool,
}

impl Shape {
    /// As in `cluster-configs`.
    pub const THREE: Shape = Shape { nodes: 3, replicas: 0, is_quorum: false, abandons: true };
    pub const SIX: Shape = Shape { nodes: 6, replicas: 1, is_quorum: false, abandons: false };

    pub fn settings(self) -> [(&'static str, &'static str); 7] {
        [
            ("durability", if self.is_quorum { "quorum" } else { "async" }),
            ("cluster-abandon-after", if self.abandons { "10s" } else { "0" }),
            ("shutdown-timeout", "5s"),
            ("routing", "redirect"),
            ("rdbcompression", "no"),
            // With these two, nothing touches the machine's files.
            ("dbfilename", "simulated.rdb"),
            ("replica-serve-stale-data", "no"),
        ]
    }
}

/// The number of the node with this port.
pub fn number_at(port: u16) -> u8 {
    (port - 7000) as u8
}

pub fn number_of(node: Id) -> u8 {
    (1..).find(|number| id(*number) == node).unwrap()
}

#[derive(Default)]
struct Machine {
    folder: Folder,
    process: Option<Process>,
    /// When the stop in progress was requested.
    stopping_since: Option<Duration>,
}

pub struct World {
    pub shape: Shape,
    pub network: Arc<Network>,
    pub clients: Clients,
    pub random: Random,
    machines: BTreeMap<u8, Machine>,
}

impl World {
    /// Founds a cluster, and waits until all keys are written and all replicas are in sync.
    pub fn new(shape: Shape, seed: u64) -> World {
        let (network, machines) = Default::default();
        let mut world = World { shape, network, clients: Clients::new(), random: Random::new(seed), machines };
        log_if_replayed(&world.network);
        for node in 1..=shape.nodes {
            world.start(node);
        }
        world.run_until("the cluster has formed", RECOVERY_MAX, |world| {
            world.clients.have_filled() && world.is_settled()
        });
        world.clients.longest_outage = Duration::ZERO;
        world
    }

    pub fn step(&mut self) {
        self.network.advance(STEP);
        self.clients.step(&self.network, &mut self.random);
        let now = self.network.time();
        let mut machines: Vec<_> = self.machines.iter_mut().collect();
        let first = self.random.below(machines.len());
        machines.rotate_left(first);
        for (node, machine) in machines {
            let Some(process) = &mut machine.process else { continue };
            process.step();
            if process.has_exited() {
                tracing::info!(node, "has exited");
                (machine.process, machine.stopping_since) = (None, None);
            } else if let Some(since) = machine.stopping_since {
                let limit = since.max(process.paused_until) + SHUTDOWN_TIMEOUT + STOP_EXCESS_MAX;
                assert!(now < limit, "node {node} does not stop: {:?}", process.engine.life.lock());
                machine.stopping_since.take_if(|_| process.engine.life.lock().request.is_none());
            }
        }
    }

    pub fn run_for(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            self.step();
        }
    }

    #[track_caller]
    pub fn run_until(&mut self, what: &str, time_max: Duration, is_done: impl Fn(&World) -> bool) {
        let until = self.network.time() + time_max;
        while !is_done(self) {
            assert!(self.network.time() < until, "timed out until {what}: {}", self.describe());
            self.run_for(5 * STEP);
        }
    }

    /// Waits until each key has been read once more, and thereby checked.
    #[track_caller]
    pub fn check_all_keys(&mut self) {
        let since = self.network.time();
        self.run_until("all keys are served", RECOVERY_MAX, |world| world.clients.unserved_since(since).is_empty());
    }

    fn describe(&self) -> String {
        let Some(topology) = self.topology() else { return "no node runs".to_owned() };
        let shards = topology
            .shards()
            .iter()
            .map(|(id, shard)| format!("{id}: {} slots, {shard:?}\n", topology.slots_of(*id).len()));
        format!("{:?} run, {} slots move\n{}", self.running(), topology.moves().len(), shards.collect::<String>())
    }

    /// The latest topology of any running node.
    pub fn topology(&self) -> Option<Topology> {
        let processes = self.machines.values().filter_map(|machine| machine.process.as_ref());
        let latest = processes.map(|process| process.engine.cluster.view()).max_by_key(|view| view.topology.epoch());
        latest.map(|view| view.topology.clone())
    }

    /// Whether no slots move, and each shard has its primary and all its replicas in sync.
    pub fn is_settled(&self) -> bool {
        self.topology().is_some_and(|topology| {
            let is_current = |node: Id| {
                let process = self.machines[&number_of(node)].process.as_ref();
                let incarnation = topology.node(node).map(|node| node.facts.incarnation);
                process.is_some_and(|it| {
                    Some(it.engine.cluster.incarnation()) == incarnation && !it.engine.cluster.is_leaving()
                })
            };
            topology.moves().is_empty()
                && topology.shards().values().all(|shard| {
                    shard.has_valid_primary()
                        && shard.members().all(is_current)
                        && shard.replicas.iter().all(|replica| shard.in_sync.contains(replica))
                })
        })
    }

    pub fn nodes(&self) -> Vec<u8> {
        self.machines.keys().copied().collect()
    }

    pub fn running(&self) -> Vec<u8> {
        self.machines.iter().filter(|(_, machine)| machine.process.is_some()).map(|(node, _)| *node).collect()
    }

    pub fn process(&mut self, node: u8) -> Option<&mut Process> {
        self.machines.get_mut(&node)?.process.as_mut()
    }

    pub fn files(&self, node: u8) -> MutexGuard<'_, Files> {
        self.machines[&node].folder.0.lock()
    }

    /// Starts a node that does not run. One that has never run joins the cluster.
    pub fn start(&mut self, node: u8) {
        let machine = self.machines.entry(node).or_default();
        if machine.process.is_none() {
            tracing::info!(node, "starts");
            machine.process = Some(Process::start(&self.network, self.shape, node, &machine.folder));
        }
    }

    /// Sends SIGTERM.
    pub fn stop(&mut self, node: u8) {
        if let Some(Machine { process: Some(process), stopping_since, .. }) = self.machines.get_mut(&node) {
            tracing::info!(node, "gets SIGTERM");
            process.engine.life.ensure_stop(StopRequest::default());
            stopping_since.get_or_insert(self.network.time());
        }
    }

    #[track_caller]
    pub fn wait_for_exit(&mut self, nodes: &[u8]) {
        let has_exited = |world: &World| world.running().iter().all(|node| !nodes.contains(node));
        self.run_until("the nodes have exited", SHUTDOWN_TIMEOUT + STOP_EXCESS_MAX, has_exited);
    }

    /// Sends SIGKILL. Below `quorum`, that may cost the writes of the node's shard.
    pub fn kill(&mut self, node: u8) {
        let machine = self.machines.get_mut(&node).unwrap();
        let Some(process) = machine.process.take() else { return };
        tracing::info!(node, "gets SIGKILL");
        machine.stopping_since = None;
        machine.folder.0.lock().last_stop = None;
        if !self.shape.is_quorum {
            let (view, latest) = (process.engine.cluster.view(), self.topology());
            self.clients.allow_loss(self.network.time(), |slot| {
                let shard = latest.as_ref().and_then(|topology| topology.node(view.me)?.shard);
                let owner = latest.as_ref().and_then(|topology| topology.owner(slot));
                view.slot_state(slot.number()) != SlotState::Elsewhere
                    || shard.is_some() && shard == owner
                    || view.topology.moves().get(&slot).is_some_and(|it| Some(it.to) == view.shard)
                    || view.shard.is_some() && view.topology.owner(slot) == view.shard
            });
        }
    }

    /// Asks the cluster to drain a node, as `larder cluster drain` does. Returns the reason of a refusal.
    pub fn drain(&mut self, node: u8) -> Result<(), String> {
        let engine = self.process(node).ok_or("it does not run")?.engine.clone();
        tracing::info!(node, "is drained");
        let request = ClusterRequest::Change(TopologyChange::SetLeaving { node: id(node), is_leaving: true });
        let ticket = engine.cluster.submit_request(request).ok_or("it takes no requests")?;
        self.run_for(secs(1));
        let result = engine.cluster.take_request_result(ticket).ok_or("the cluster does not answer")?;
        result.map(drop).map_err(|error| format!("{error:?}"))
    }
}

/// Prints the log of all nodes, with the time of the simulation, if a single seed is played.
fn log_if_replayed(network: &Arc<Network>) {
    struct Timer(Arc<Network>);

    impl tracing_subscriber::fmt::time::FormatTime for Timer {
        fn format_time(&self, out: &mut tracing_subscriber::fmt::format::Writer<'_>) -> std::fmt::Result {
            write!(out, "{:7.2}", self.0.time().as_secs_f64())
        }
    }

    if std::env::var_os("LARDER_TEST_REPLAY").is_some() {
        let log = tracing_subscriber::fmt()
            .with_timer(Timer(network.clone()))
            .with_target(false)
            .with_ansi(false)
            .with_test_writer();
        let _ = tracing::subscriber::set_global_default(log.finish());
    }
}
