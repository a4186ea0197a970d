//! The subcommand `snapshot`: the latency and memory use while a server saves, and the time to load the file.
//!
//! Each server is filled with strings. An open loop of GET and SET runs first without saving, and then for the
//! same time while the server saves repeatedly. For Redis, the memory includes the pages that its child process
//! has copied.

use crate::compare::{ServerProcess, ServerSpec, larder_program};
use crate::error::BenchError;
use crate::generator::{LoadGenerator, LoadPace, LoadPlan, LoadResult, RunLimit};
use crate::histogram::LatencyHistogram;
use crate::memory::MemoryBaseline;
use crate::query::query;
use crate::workload::{Operation, WorkloadSpec};
use crate::{fill, table};
use larder_base::progress::ProgressLine;
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The arguments of `snapshot`.
#[derive(Clone, Debug)]
pub struct SnapshotArgs {
    /// Larder's binary. `None` for the release binary of this workspace.
    pub larder: Option<PathBuf>,
    pub rounds: usize,
    pub base: WorkloadSpec,
    /// Requests per second.
    pub rate: f64,
    pub set_share: f64,
    /// The minimum length of each of the two periods.
    pub time: Duration,
    pub server_core: Option<usize>,
    pub client_cores: Vec<usize>,
    pub json: bool,
}

/// The results of one server over all rounds.
#[derive(Default)]
struct SnapshotResults {
    quiet: LatencyHistogram,
    saving: LatencyHistogram,
    /// The duration of each snapshot.
    seconds: Vec<f64>,
    load_seconds: Vec<f64>,
    file_bytes: u64,
    /// The maximum memory growth while saving, and the memory before.
    extra_bytes: u64,
    resident_bytes: u64,
}

const CONNECTIONS: usize = 50;

/// How long the load runs between checks of whether the snapshot is finished.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs the rounds and prints the report.
pub fn run(options: &SnapshotArgs) -> Result<(), BenchError> {
    let program = larder_program(options.larder.as_deref())?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let workers = if options.server_core.is_some() { 1 } else { cores };
    let specs = [ServerSpec::larder("larder", &program, workers), ServerSpec::redis()];
    if let Some(absent) = specs.iter().find(|spec| !spec.is_installed()) {
        return Err(BenchError::Usage(format!("{} is not on the PATH", absent.command[0])));
    }
    let mut results = [SnapshotResults::default(), SnapshotResults::default()];
    let mut progress = ProgressLine::on_terminal();
    for number in 1..=options.rounds {
        for (spec, results) in specs.iter().zip(&mut results) {
            progress.set(&format!("round {number} of {}: {}", options.rounds, spec.name));
            round(options, spec, results)?;
        }
    }
    drop(progress);
    let servers = specs.iter().zip(&results);
    match options.json {
        true => {
            println!("{:#}", Value::Array(servers.map(|(spec, results)| results.to_json(&spec.name)).collect()))
        }
        false => {
            let rows: Vec<_> = servers.map(|(spec, results)| results.row(&spec.name)).collect();
            println!("{}", title(options) + &table::render(&HEADER, &rows));
        }
    }
    Ok(())
}

fn round(options: &SnapshotArgs, spec: &ServerSpec, results: &mut SnapshotResults) -> Result<(), BenchError> {
    let cores = options.server_core.as_ref().map(std::slice::from_ref);
    let server = ServerProcess::start(spec, cores)?;
    let plan = |operation, pace, connections, depth| LoadPlan {
        address: server.address(),
        workload: WorkloadSpec { operation, ..options.base.clone() },
        connections,
        depth,
        pace,
        threads: 1,
        cores: options.client_cores.clone(),
        seed: 1,
    };
    fill::fill(&plan(Operation::Set, LoadPace::Closed, 8, 100), server.pid())?;
    let mix = Operation::Mix { set_share: options.set_share };
    let mut generator = LoadGenerator::connect(&plan(mix, LoadPace::Open { rate: options.rate }, CONNECTIONS, 1))?;
    generator.run(RunLimit::Time(Duration::from_secs(1)))?;
    results.quiet.merge(&generator.run(RunLimit::Time(options.time))?.latencies);
    let memory = MemoryBaseline::new(server.pid()).map_err(BenchError::io("cannot read a server's memory"))?;
    let ((), extra) = memory.watch(|| saving(options, &server, &mut generator, results))?;
    results.extra_bytes = results.extra_bytes.max(extra);
    results.resident_bytes = memory.before();
    drop(generator);
    load(options, spec, &server, results)
}

/// Saves repeatedly under load until the time is over.
fn saving(
    options: &SnapshotArgs,
    server: &ServerProcess,
    generator: &mut LoadGenerator,
    results: &mut SnapshotResults,
) -> Result<(), BenchError> {
    let query_error = || BenchError::io("cannot query the server");
    let started_at = Instant::now();
    while started_at.elapsed() < options.time {
        let started = Instant::now();
        query(server.address(), "BGSAVE").map_err(query_error())?;
        loop {
            let LoadResult { latencies, .. } = generator.run(RunLimit::Time(POLL_INTERVAL))?;
            let info = query(server.address(), "INFO persistence").map_err(query_error())?;
            if info.contains("rdb_bgsave_in_progress:0") {
                if !info.contains("rdb_last_bgsave_status:ok") {
                    return Err(BenchError::Server(format!("a snapshot failed{}", server.output_tail())));
                }
                break;
            }
            // The snapshot may have ended during this part, so it does not count.
            results.saving.merge(&latencies);
        }
        results.seconds.push(started.elapsed().as_secs_f64());
    }
    Ok(())
}

/// Loads the file with another server, and measures the time.
fn load(
    options: &SnapshotArgs,
    spec: &ServerSpec,
    server: &ServerProcess,
    results: &mut SnapshotResults,
) -> Result<(), BenchError> {
    let file = server.folder().join("dump.rdb");
    results.file_bytes = fs::metadata(&file).map_err(BenchError::io("cannot read the size of the snapshot"))?.len();
    let mut reload_spec = spec.clone();
    reload_spec.command.extend(["--dir".to_owned(), server.folder().display().to_string()]);
    server.pause(true)?;
    let started = Instant::now();
    let loaded = ServerProcess::start(&reload_spec, options.server_core.as_ref().map(std::slice::from_ref))?;
    results.load_seconds.push(started.elapsed().as_secs_f64());
    let keys = query(loaded.address(), "DBSIZE").map_err(BenchError::io("cannot query the server"))?;
    match keys.parse() == Ok(options.base.key_count) {
        true => Ok(()),
        false => Err(BenchError::Server(format!("{} has loaded {keys} keys", spec.name))),
    }
}

fn title(options: &SnapshotArgs) -> String {
    let WorkloadSpec { key_count, value_length, .. } = options.base;
    format!(
        "{} keys with values of {value_length} bytes; {} requests per second, {} % of them SET. {} rounds.\n\n",
        table::grouped(key_count as f64),
        table::grouped(options.rate),
        options.set_share * 100.0,
        options.rounds
    )
}

const HEADER: [&str; 11] = [
    "server",
    "quiet p50 us",
    "p99",
    "p99.9",
    "saving p50 us",
    "p99",
    "p99.9",
    "save s",
    "extra memory",
    "file MB",
    "load s",
];

impl SnapshotResults {
    fn row(&self, name: &str) -> Vec<String> {
        let micros =
            |latencies: &LatencyHistogram, quantile| table::figure(Some(latencies.quantile(quantile) as f64 / 1e3));
        let extra = self.extra_bytes as f64 / self.resident_bytes.max(1) as f64;
        let mut row = vec![name.to_owned()];
        for latencies in [&self.quiet, &self.saving] {
            row.extend([0.5, 0.99, 0.999].map(|quantile| micros(latencies, quantile)));
        }
        row.extend([
            table::figure(Some(mean(&self.seconds))),
            format!("{:.1} %", extra * 100.0),
            table::figure(Some(self.file_bytes as f64 / 1e6)),
            table::figure(Some(mean(&self.load_seconds))),
        ]);
        row
    }

    fn to_json(&self, name: &str) -> Value {
        let latencies = |latencies: &LatencyHistogram| {
            let micros = |quantile| latencies.quantile(quantile) as f64 / 1e3;
            json!({ "p50_us": micros(0.5), "p99_us": micros(0.99), "p999_us": micros(0.999) })
        };
        json!({
            "server": name,
            "quiet": latencies(&self.quiet),
            "saving": latencies(&self.saving),
            "save_seconds": mean(&self.seconds),
            "extra_bytes": self.extra_bytes,
            "resident_bytes": self.resident_bytes,
            "file_bytes": self.file_bytes,
            "load_seconds": mean(&self.load_seconds),
        })
    }
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len().max(1) as f64
}
