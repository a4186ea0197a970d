//! The subcommand `compare`: the same workloads on several servers, in rounds with new processes.
//!
//! The speed of a shared machine may change by half within minutes, so the result of a single server means
//! little. Each round therefore runs all servers. The report shows the median over the rounds of the ratio
//! *within* a round.

mod report;
mod scenario;
pub mod server;

use crate::error::BenchError;
use crate::generator::{LoadGenerator, LoadPace, LoadPlan, RunLimit};
use crate::query::query;
use crate::workload::WorkloadSpec;
use crate::{fill, load, os};
use larder_base::progress::ProgressLine;
use report::{CompareReport, ScenarioResult};
use scenario::Scenario;
pub use scenario::choose_by_name;
pub use server::{ServerProcess, ServerSpec, free_port};
use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The arguments of `compare`.
#[derive(Clone, Debug)]
pub struct CompareArgs {
    /// Larder's binary. `None` for the release binary of this workspace.
    pub larder: Option<PathBuf>,
    /// The built-in servers to compare.
    pub servers: Vec<String>,
    pub extra: Vec<ServerSpec>,
    /// Compares Larder with one worker to Larder with two, without pinning, instead of the servers.
    pub two_workers: bool,
    /// Measures the loads of [`crate::applications`] instead of the scenarios.
    pub applications: bool,
    /// Measures the loads of [`crate::commands`] instead of the scenarios.
    pub commands: bool,
    pub workers: usize,
    pub rounds: usize,
    /// The length of each measurement, and of the load before it.
    pub time: Duration,
    pub warmup: Duration,
    pub scenarios: Vec<String>,
    /// `None` leaves the placement to the system.
    pub server_core: Option<usize>,
    pub client_cores: Vec<usize>,
    pub client_threads: usize,
    /// Defines the keys and values. The scenarios define the rest.
    pub base: WorkloadSpec,
    /// The rate of the scenarios at equal load. `None` for half of what the slowest server can handle.
    pub rate: Option<f64>,
    pub seed: u64,
    pub json: bool,
}

/// The values of `--servers`.
pub const BUILT_IN: [&str; 4] = ["larder", "redis", "memcached", "constant"];

/// The servers that [`larder_and_redis`] supports.
pub const LARDER_AND_REDIS: [&str; 2] = ["larder", "redis"];

/// Runs the comparison and prints the report.
pub fn run(options: &CompareArgs) -> Result<(), BenchError> {
    let scenarios = chosen_scenarios(options)?;
    let (specs, notes) = specs(options)?;
    let reference = if options.two_workers { ONE_WORKER } else { "redis" };
    let mut report = CompareReport::new(&specs, &scenarios, reference, notes);
    let mut progress = ProgressLine::on_terminal();
    report.rate = equal_rate(options, &specs, &scenarios, &mut progress)?;
    for round in 1..=options.rounds {
        let mut report_progress = |spec: &ServerSpec, step: &str| {
            progress.set(&format!("round {round} of {}: {} {step}", options.rounds, spec.name));
        };
        // All servers of a round run at the same time, but all except one are stopped. So each scenario runs on
        // all servers within seconds, and a change in the machine's speed affects them equally.
        let mut server_rounds = Vec::new();
        for (index, spec) in specs.iter().enumerate() {
            report_progress(spec, "fill");
            let mut server_round = ServerRound::start(options, spec)?;
            report.add_memory(index, server_round.fill()?);
            server_round.server.pause(true)?;
            server_rounds.push(server_round);
        }
        for (row, scenario) in scenarios.iter().enumerate() {
            for (index, server_round) in server_rounds.iter_mut().enumerate() {
                report_progress(server_round.spec, scenario.name);
                server_round.server.pause(false)?;
                report.add(row, index, server_round.measure(scenario, report.rate)?);
                server_round.server.pause(true)?;
            }
        }
    }
    drop(progress);
    match options.json {
        true => println!("{:#}", report.to_json()),
        false => print!("{}", report.to_text()),
    }
    Ok(())
}

/// With `two_workers`, the servers share both cores with the generator. Only maximum throughput is meaningful
/// then, so the scenarios at equal load are removed.
fn chosen_scenarios(options: &CompareArgs) -> Result<Vec<Scenario>, BenchError> {
    let mut scenarios = scenario::choose(&options.scenarios)?;
    if options.two_workers {
        scenarios.retain(|scenario| !scenario.equal_load);
    }
    Ok(scenarios)
}

const ONE_WORKER: &str = "larder-1";
const TWO_WORKERS: &str = "larder-2";

/// The servers to compare, and notes on missing ones.
pub fn specs(options: &CompareArgs) -> Result<(Vec<ServerSpec>, Vec<String>), BenchError> {
    if options.two_workers {
        let program = larder_program(options.larder.as_deref())?;
        let both = [(ONE_WORKER, 1), (TWO_WORKERS, 2)];
        return Ok((both.map(|(name, workers)| ServerSpec::larder(name, &program, workers)).into(), Vec::new()));
    }
    let (mut present, mut notes) = (Vec::new(), Vec::new());
    for name in &options.servers {
        let spec = match name.as_str() {
            "larder" => ServerSpec::larder(name, &larder_program(options.larder.as_deref())?, options.workers),
            "redis" => ServerSpec::redis(),
            "constant" => ServerSpec::constant(options.base.value_length)?,
            _ => ServerSpec::memcached(),
        };
        match spec.is_installed() {
            true => present.push(spec),
            false => notes.push(format!("{name} is skipped: {} is not on the PATH.", spec.command[0])),
        }
    }
    for spec in &options.extra {
        if !spec.is_installed() {
            let ServerSpec { name, command, .. } = spec;
            return Err(BenchError::Usage(format!(
                "the server {name} cannot be run: program {:?} not found",
                command[0]
            )));
        }
        present.push(spec.clone());
    }
    match present.is_empty() {
        true => Err(BenchError::Usage(format!("there is no server to measure. {}", notes.join(" ")))),
        false => Ok((present, notes)),
    }
}

/// Selects from Larder and Redis, for subcommands that support no other server. All must be installed.
///
/// # Errors
///
/// [`BenchError::Usage`] with the name of a missing program.
pub fn larder_and_redis(
    names: &[String],
    larder: Option<&Path>,
    workers: usize,
) -> Result<Vec<ServerSpec>, BenchError> {
    let find = |name: &String| match name.as_str() {
        "larder" => Ok(ServerSpec::larder(name, &larder_program(larder)?, workers)),
        _ => Ok(ServerSpec::redis()),
    };
    let all: Vec<ServerSpec> = names.iter().map(find).collect::<Result<_, BenchError>>()?;
    match all.iter().find(|spec| !spec.is_installed()) {
        Some(absent) => {
            Err(BenchError::Usage(format!("{} is not on the PATH; exclude it with --servers", absent.command[0])))
        }
        None => Ok(all),
    }
}

/// The configured binary, or the release binary next to this program.
pub fn larder_program(configured: Option<&Path>) -> Result<PathBuf, BenchError> {
    let program = match configured {
        // The server runs in another folder, so the path must be absolute.
        Some(path) => std::path::absolute(path).map_err(BenchError::io("cannot determine the current directory"))?,
        None => built_larder()?,
    };
    match program.is_file() {
        true => Ok(program),
        false => Err(BenchError::Usage(format!(
            "no Larder binary at {}; build it with `cargo build --release`, pass --larder PATH, or exclude it with \
             --servers redis,memcached",
            program.display()
        ))),
    }
}

fn built_larder() -> Result<PathBuf, BenchError> {
    let own = env::current_exe().map_err(BenchError::io("cannot find the path of this program"))?;
    // This program is target/release/larder-benches, or target/debug/larder-benches if built without --release.
    let target = own.parent().and_then(Path::parent).unwrap_or(Path::new("target"));
    Ok(target.join("release").join("larder"))
}

/// Half of what the slowest server can handle, measured by a short run on each. `None` if no scenario needs it.
fn equal_rate(
    options: &CompareArgs,
    specs: &[ServerSpec],
    scenarios: &[Scenario],
    progress: &mut ProgressLine,
) -> Result<Option<f64>, BenchError> {
    if options.rate.is_some() || !scenarios.iter().any(|scenario| scenario.equal_load) {
        return Ok(options.rate);
    }
    let mut slowest = f64::INFINITY;
    for spec in specs {
        progress.set(&format!("calibration: {}", spec.name));
        let mut server_round = ServerRound::start(options, spec)?;
        server_round.fill()?;
        let cell = server_round.measure(&scenario::CALIBRATION, None)?;
        slowest = slowest.min(cell.map_or(f64::INFINITY, |cell| cell.ops));
    }
    Ok(Some(slowest * EQUAL_LOAD_SHARE))
}

const EQUAL_LOAD_SHARE: f64 = 0.5;

/// A server in one round, as a new process.
struct ServerRound<'a> {
    options: &'a CompareArgs,
    spec: &'a ServerSpec,
    server: ServerProcess,
}

/// Connections and pipeline depth for filling the key space. Few connections need little memory for buffers.
const FILL: (usize, usize) = (8, 100);

impl<'a> ServerRound<'a> {
    fn start(options: &'a CompareArgs, spec: &'a ServerSpec) -> Result<Self, BenchError> {
        let core = options.server_core.filter(|_| !options.two_workers);
        let server = ServerProcess::start(spec, core.as_ref().map(std::slice::from_ref))?;
        Ok(Self { options, spec, server })
    }

    /// Fills the key space. Returns the resident memory per key.
    fn fill(&mut self) -> Result<Option<f64>, BenchError> {
        self.store_all(&Scenario { name: "fill", ..scenario::CALIBRATION })
    }

    /// Stores the data that a scenario needs.
    fn store_all(&mut self, scenario: &Scenario) -> Result<Option<f64>, BenchError> {
        let depth = scenario.value_length.map_or(FILL.1, |_| 1);
        let mut plan = LoadPlan { connections: FILL.0, depth, ..self.plan(scenario, LoadPace::Closed) };
        plan.workload.operation = scenario.operation.fill_operation();
        plan.workload.members = scenario.filled;
        let filled = fill::fill(&plan, self.server.pid()).map_err(|error| self.add_context(scenario.name, error))?;
        Ok(Some(filled.bytes_per_key))
    }

    /// Restores the initial data for scenarios on collections and long values, which other scenarios may have
    /// changed.
    fn reset_data(&mut self, scenario: &Scenario) -> Result<(), BenchError> {
        query(self.server.address(), "FLUSHALL").map_err(BenchError::io(format!("cannot flush {}", self.spec.name)))?;
        self.store_all(scenario).map(drop)
    }

    /// Runs a scenario. `None` if the server lacks the command.
    fn measure(&mut self, scenario: &Scenario, rate: Option<f64>) -> Result<Option<ScenarioResult>, BenchError> {
        if !scenario.is_plain() && !self.spec.supports_all_commands {
            return Ok(None);
        }
        if scenario.has_own_keys() {
            self.reset_data(scenario)?;
        } else if scenario.needs_counters() {
            self.store_all(scenario)?;
        }
        let pace = match rate.filter(|_| scenario.equal_load) {
            Some(rate) => LoadPace::Open { rate },
            None => LoadPace::Closed,
        };
        let plan = self.plan(scenario, pace);
        let run = || {
            let mut generator = LoadGenerator::connect(&plan)?;
            generator.run(RunLimit::Time(self.options.warmup))?;
            load::measure(&mut generator, RunLimit::Time(self.options.time), self.server.pid())
        };
        run()
            .map(|measured| Some(ScenarioResult::of(&measured, self.options.client_threads)))
            .map_err(|error| self.add_context(scenario.name, error))
    }

    fn plan(&self, scenario: &Scenario, pace: LoadPace) -> LoadPlan {
        let options = self.options;
        LoadPlan {
            address: self.server.address(),
            workload: scenario.workload(&options.base, self.spec.protocol),
            connections: scenario.connections,
            depth: scenario.depth,
            pace,
            threads: options.client_threads,
            cores: if options.two_workers { Vec::new() } else { options.client_cores.clone() },
            seed: options.seed,
        }
    }

    /// Adds the server's name and its last output to an error.
    fn add_context(&self, step: &str, error: BenchError) -> BenchError {
        match error {
            BenchError::Usage(_) | BenchError::Interrupted => error,
            _ if os::interrupted() => BenchError::Interrupted,
            other => BenchError::Server(format!("{}, {step}: {other}{}", self.spec.name, self.server.output_tail())),
        }
    }
}
