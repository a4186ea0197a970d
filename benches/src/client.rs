//! The subcommand `client`: compares Larder's Rust client with redis-rs and fred, against one server.
//!
//! All callers share one thread, as in a worker of a service, or several threads. Each caller repeats a GET,
//! and waits for each reply. The clients take turns, in a different order each round, so that
//! changes in the machine's speed affect all of them.

mod libraries;
mod near_cache;

use crate::compare::{self, ServerProcess};
use crate::error::BenchError;
use crate::histogram::LatencyHistogram;
use crate::table::{self, figure, grouped, median, ratio};
use crate::{os, proc};
use larder_base::progress::ProgressLine;
use libraries::ClientLibrary;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::runtime;

/// The arguments of `client`.
#[derive(Clone, Debug)]
pub struct ClientArgs {
    /// Larder's binary. `None` for the release binary of this workspace.
    pub larder: Option<PathBuf>,
    pub server: String,
    pub callers: Vec<usize>,
    /// Threads for the callers. Larder has the same number of workers.
    pub threads: usize,
    pub rounds: usize,
    pub time: Duration,
    pub server_core: Option<usize>,
    pub client_core: Option<usize>,
}

/// The results of one client in one round.
struct CallerRound {
    per_second: f64,
    /// CPU microseconds per reply, of this process and of the server.
    cpu: f64,
    server_cpu: f64,
    /// In microseconds.
    p99: f64,
}

/// Runs the rounds and prints a table.
pub fn run(options: &ClientArgs) -> Result<(), BenchError> {
    if let Some(core) = options.client_core {
        os::pin_thread(core).map_err(BenchError::io(format!("cannot run on core {core}")))?;
    }
    let servers = std::slice::from_ref(&options.server);
    let specs = compare::larder_and_redis(servers, options.larder.as_deref(), options.threads)?;
    let core = options.server_core.map(|core| vec![core]);
    let server = ServerProcess::start(&specs[0], core.as_deref())?;
    let runtime = match options.threads {
        1 => runtime::Builder::new_current_thread().enable_all().build(),
        threads => runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build(),
    };
    let runtime = runtime.map_err(BenchError::io("cannot start a runtime"))?;
    let mut libraries = runtime.block_on(ClientLibrary::connect_all(server.address()))?;
    if options.threads > 1 {
        libraries.push(runtime.block_on(ClientLibrary::connect_per_thread(server.address(), options.threads))?);
    }

    let mut rows = Vec::new();
    let mut progress = ProgressLine::on_terminal();
    for &callers in &options.callers {
        let mut results: Vec<Vec<CallerRound>> = libraries.iter().map(|_| Vec::new()).collect();
        for round in 0..options.rounds {
            progress.set(&format!("{callers} callers, round {} of {}", round + 1, options.rounds));
            for turn in 0..libraries.len() {
                let index = (round + turn) % libraries.len();
                // The short first run absorbs work that the previous client has left.
                runtime.block_on(measure(&libraries[index], server.pid(), callers, options.time / 10))?;
                results[index].push(runtime.block_on(measure(
                    &libraries[index],
                    server.pid(),
                    callers,
                    options.time,
                ))?);
            }
        }
        rows.extend(libraries.iter().zip(&results).map(|(library, rounds)| row(callers, library, rounds, &results[0])));
    }
    progress.set("the near cache");
    let near = runtime.block_on(near_cache::hit_nanos(server.address(), options.rounds))?;
    drop(progress);
    let header = ["client", "callers", "ops/s", "CPU us/op", "server us/op", "p99 us", "ops ratio", "CPU ratio"];
    print!("{}", table::render(&header, &rows));
    println!("\nA near cache hit takes {near:.0} ns.");
    Ok(())
}

/// The medians for one client, and the medians of its ratios within each round.
fn row(callers: usize, library: &ClientLibrary, rounds: &[CallerRound], ours: &[CallerRound]) -> Vec<String> {
    let median_of = |value: fn(&CallerRound) -> f64| median(rounds.iter().map(value).collect());
    let ratio_of = |value: fn(&CallerRound) -> f64| {
        median(ours.iter().zip(rounds).map(|(ours, theirs)| value(ours) / value(theirs)).collect())
    };
    vec![
        library.name().to_owned(),
        callers.to_string(),
        median_of(|round| round.per_second).map_or_else(|| "-".to_owned(), grouped),
        figure(median_of(|round| round.cpu)),
        figure(median_of(|round| round.server_cpu)),
        figure(median_of(|round| round.p99)),
        ratio(ratio_of(|round| round.per_second)),
        ratio(ratio_of(|round| round.cpu)),
    ]
}

/// Runs `callers` concurrent callers for `time`.
async fn measure(
    library: &ClientLibrary,
    server: u32,
    callers: usize,
    time: Duration,
) -> Result<CallerRound, BenchError> {
    let cpu_time = |pid| proc::cpu_time(pid).map_err(BenchError::io("cannot read the CPU time of a process"));
    let own = std::process::id();
    let (start, cpu_start, server_start) = (Instant::now(), cpu_time(own)?, cpu_time(server)?);
    let tasks: Vec<_> = (0..callers).map(|number| tokio::spawn(call(library.clone(), number, start + time))).collect();
    let mut latencies = LatencyHistogram::new();
    for task in tasks {
        for nanos in task.await.map_err(|error| BenchError::Server(error.to_string()))?? {
            latencies.record(nanos, 1);
        }
    }
    let (elapsed, cpu, server_cpu) = (start.elapsed(), cpu_time(own)? - cpu_start, cpu_time(server)? - server_start);
    let replies = latencies.len() as f64;
    Ok(CallerRound {
        per_second: replies / elapsed.as_secs_f64(),
        cpu: cpu.as_secs_f64() * 1e6 / replies,
        server_cpu: server_cpu.as_secs_f64() * 1e6 / replies,
        p99: latencies.quantile(0.99) as f64 / 1e3,
    })
}

/// Sends requests until the time is over. Returns the latencies in nanoseconds.
async fn call(mut library: ClientLibrary, number: usize, until: Instant) -> Result<Vec<u64>, BenchError> {
    let (key, value) = (format!("caller:{number}"), "v".repeat(100));
    library.set(&key, &value).await?;
    let mut latencies = Vec::new();
    let mut sent_at = Instant::now();
    while sent_at < until {
        if library.get(&key).await? != value.len() {
            return Err(BenchError::Server(format!("{} read a different value than it wrote", library.name())));
        }
        let now = Instant::now();
        latencies.push((now - sent_at).as_nanos() as u64);
        sent_at = now;
    }
    Ok(latencies)
}
