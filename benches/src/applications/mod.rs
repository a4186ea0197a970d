//! `compare --applications`: loads that need a server of their own, such as one that evicts or has a replica.
//!
//! Each measurement starts a new process. The servers take turns within a round, so the figures of a ratio are
//! only seconds apart.

mod cluster;
mod loads;
mod replica;
mod report;

use crate::compare::{self, CompareArgs, ServerProcess, ServerSpec};
use crate::error::BenchError;
use crate::generator::{LoadGenerator, LoadPace, LoadPlan, RunLimit};
use crate::query::query;
use crate::workload::WorkloadSpec;
use crate::{fill, os, proc};
use cluster::Nodes;
use larder_base::progress::ProgressLine;
use larder_client::slot;
use loads::{ApplicationLoad, Figure, ServerSetup};
use report::ApplicationsReport;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

/// Time for a server to finish its work after the last reply. Its CPU time is exact once its threads sleep.
const SETTLE: Duration = Duration::from_millis(20);

/// The same with `appendfsync everysec`. It includes the last fsync.
const SETTLE_FSYNC: Duration = Duration::from_millis(1100);

/// How long two empty nodes may take to share the slots.
const BALANCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Measures the chosen loads and prints the table.
pub fn run(options: &CompareArgs) -> Result<(), BenchError> {
    let chosen = compare::choose_by_name(&loads::ALL, |load| load.name, &options.scenarios)?;
    let (specs, mut notes) = compare::specs(options)?;
    let mut progress = ProgressLine::on_terminal();
    let mut rows = Vec::new();
    for load in chosen {
        // Memory does not depend on the speed of the machine.
        let rounds = if matches!(load.figure, Figure::Cpu | Figure::Forwarding) { options.rounds } else { 1 };
        let mut figures: Vec<Vec<f64>> = vec![Vec::new(); specs.len()];
        for round in 0..rounds {
            for (spec, own) in specs.iter().zip(&mut figures) {
                if own.len() < round || !takes_part(spec, &load) {
                    continue;
                }
                progress.set(&format!("{}, round {} of {rounds}: {}", load.name, round + 1, spec.name));
                match (LoadRun { options, spec, load }).measure() {
                    Ok(figure) => own.push(figure),
                    Err(_) if os::interrupted() => return Err(BenchError::Interrupted),
                    // Only an attempt shows which flags and commands a server from `--server` has.
                    Err(error) if options.extra.contains(spec) => {
                        let text = error.to_string();
                        let reason = text.split("; its last output").next().unwrap_or_default();
                        notes.push(format!("{}, {}: {reason}", load.name, spec.name));
                        own.clear();
                    }
                    Err(error) => return Err(BenchError::Server(format!("{}, {}: {error}", load.name, spec.name))),
                }
            }
        }
        rows.push((load, figures));
    }
    drop(progress);
    let report = ApplicationsReport { specs, rows, notes };
    match options.json {
        true => println!("{:#}", report.to_json()),
        false => print!("{}", report.to_markdown()),
    }
    Ok(())
}

fn takes_part(spec: &ServerSpec, load: &ApplicationLoad) -> bool {
    match load.figure {
        Figure::Forwarding => spec.name.starts_with("larder"),
        _ => spec.supports_all_commands || load.is_plain(),
    }
}

/// One load on one server, in one round.
struct LoadRun<'a> {
    options: &'a CompareArgs,
    spec: &'a ServerSpec,
    load: ApplicationLoad,
}

impl LoadRun<'_> {
    fn measure(&self) -> Result<f64, BenchError> {
        match self.load.figure {
            Figure::Cpu => self.cpu(&self.start()?),
            Figure::Forwarding => self.forwarding(),
            Figure::ResidentBytes => {
                let server = self.start()?;
                let filled = fill::fill(&self.fill_plan(server.address()), server.pid())?;
                Ok(filled.bytes_per_key)
            }
            Figure::KeysHeld => {
                let server = self.start()?;
                self.store(server.address())?;
                count_keys(&server).map(|keys| keys as f64)
            }
        }
    }

    fn start(&self) -> Result<ServerProcess, BenchError> {
        let mut spec = self.spec.clone();
        spec.command.extend(self.load.setup.flags().into_iter().map(str::to_owned));
        let server = ServerProcess::start(&spec, self.options.server_core.as_ref().map(std::slice::from_ref))?;
        let send = |command: &str| query(server.address(), command);
        // By default, Redis and Valkey do not evict, and wait five seconds for more replicas. Other servers keep
        // their own policy, and may lack these settings.
        match self.load.setup {
            // The default policy keeps hashes without a TTL.
            ServerSetup::MemoryLimit(_)
                if self.load.figure == Figure::KeysHeld
                    && send("INFO memory").is_ok_and(|info| info.contains("policy:larder")) =>
            {
                send("CONFIG SET maxmemory-policy allkeys-larder")
                    .map_err(BenchError::io("cannot turn on eviction"))?;
            }
            ServerSetup::MemoryLimit(_) if send("INFO memory").is_ok_and(|info| info.contains("policy:noeviction")) => {
                send("CONFIG SET maxmemory-policy allkeys-lru").map_err(BenchError::io("cannot turn on eviction"))?;
            }
            ServerSetup::Replica => {
                let _ = send("CONFIG SET repl-diskless-sync-delay 0");
            }
            _ => {}
        }
        Ok(server)
    }

    fn start_replica(&self, primary: &ServerProcess) -> Result<ServerProcess, BenchError> {
        let cores = Some(&self.options.client_cores[..]).filter(|cores| !cores.is_empty());
        let replica = ServerProcess::start(&replica::replica_of(self.spec, primary.address().port()), cores)?;
        replica::wait_until_online(primary, &replica)?;
        Ok(replica)
    }

    fn cpu(&self, server: &ServerProcess) -> Result<f64, BenchError> {
        let setup = self.load.setup;
        let replica = (setup == ServerSetup::Replica).then(|| self.start_replica(server)).transpose()?;
        self.store(server.address())?;
        let micros = self.cpu_per_request(server.address(), std::slice::from_ref(server), replica.as_ref())?;
        // A server that checks its limit only now and then may end the run without having evicted.
        if matches!(setup, ServerSetup::MemoryLimit(_) | ServerSetup::LruLimit(_))
            && count_keys(server)? > self.load.stored + self.load.requests / 2
        {
            return Err(BenchError::Server("it evicted for less than half of the requests".to_owned()));
        }
        Ok(micros)
    }

    /// All keys are in one slot. The same requests go to its owner, and then to the other node.
    fn forwarding(&self) -> Result<f64, BenchError> {
        let mut nodes = Nodes::new(PathBuf::from(&self.spec.command[0]), self.options.server_core.as_slice());
        nodes.add()?;
        nodes.add()?;
        nodes.wait_until_balanced(BALANCE_TIMEOUT)?;
        let tag = self.load.workload(&self.base()).key_start();
        let owner = nodes.slots()?.owner(slot::of(&tag).index());
        let mut addresses = nodes.addresses();
        addresses.sort_by_key(|address| address.port() != owner);
        self.store(addresses[0])?;
        let local = self.cpu_per_request(addresses[0], nodes.processes(), None)?;
        let forwarded = self.cpu_per_request(addresses[1], nodes.processes(), None)?;
        Ok(forwarded / local)
    }

    /// The CPU microseconds of `servers` per request. This includes the work to send all writes to a replica of
    /// the first one.
    fn cpu_per_request(
        &self,
        address: SocketAddr,
        servers: &[ServerProcess],
        replica: Option<&ServerProcess>,
    ) -> Result<f64, BenchError> {
        let cpu_after = |pause: Duration| -> Result<Duration, BenchError> {
            thread::sleep(pause);
            if let Some(replica) = replica {
                replica::wait_until_caught_up(&servers[0], replica)?;
            }
            let total: std::io::Result<Duration> = servers.iter().map(|server| proc::cpu_time(server.pid())).sum();
            total.map_err(BenchError::io("cannot read a server's CPU time"))
        };
        let mut generator = LoadGenerator::connect(&self.plan(address))?;
        send_requests(&mut generator, self.load.warmup_requests())?;
        let before = cpu_after(SETTLE)?;
        send_requests(&mut generator, self.load.requests)?;
        let after = cpu_after(if self.load.setup == ServerSetup::FsyncEverySecond { SETTLE_FSYNC } else { SETTLE })?;
        Ok(after.saturating_sub(before).as_secs_f64() * 1e6 / self.load.requests as f64)
    }

    /// Stores the keys that must exist before the measurement.
    fn store(&self, address: SocketAddr) -> Result<(), BenchError> {
        match self.load.stored {
            0 => Ok(()),
            keys => send_requests(&mut LoadGenerator::connect(&self.fill_plan(address))?, keys),
        }
    }

    fn base(&self) -> WorkloadSpec {
        WorkloadSpec { protocol: self.spec.protocol, ..self.options.base.clone() }
    }

    fn plan(&self, address: SocketAddr) -> LoadPlan {
        LoadPlan {
            address,
            workload: self.load.workload(&self.base()),
            connections: self.load.connections,
            depth: self.load.depth,
            pace: self.load.pace,
            threads: 1,
            cores: self.options.client_cores.clone(),
            seed: self.options.seed,
        }
    }

    /// Few connections need little memory for buffers.
    fn fill_plan(&self, address: SocketAddr) -> LoadPlan {
        let workload = self.load.fill_workload(&self.base());
        LoadPlan { workload, connections: 8, depth: 100, pace: LoadPace::Closed, ..self.plan(address) }
    }
}

/// Errors and misses are cheaper than the intended work, so both fail the measurement.
fn send_requests(generator: &mut LoadGenerator, count: u64) -> Result<(), BenchError> {
    let tally = generator.run(RunLimit::Requests(count))?.tally;
    match (tally.first_error, tally.misses) {
        (None, 0) => Ok(()),
        (None, misses) => Err(BenchError::Server(format!("{misses} reads of stored keys missed"))),
        (Some(text), _) => Err(BenchError::Server(format!("a request failed: {text}"))),
    }
}

fn count_keys(server: &ServerProcess) -> Result<u64, BenchError> {
    let reply = query(server.address(), "DBSIZE").map_err(BenchError::io("cannot count the keys"))?;
    reply.parse().map_err(|_| BenchError::Server(format!("the reply to DBSIZE is {reply:?} instead of a number")))
}
