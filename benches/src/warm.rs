//! The subcommand `warm`: the effect of a restart on the hit ratio, with and without preloading the hottest
//! keys.
//!
//! A client uses the node as a cache, with a GET and, after a miss, a SET. The keys come from a trace or a Zipf
//! distribution, in an open loop. The node is then restarted, and the requests continue.

use crate::compare::{ServerProcess, ServerSpec, larder_program};
use crate::error::BenchError;
use crate::keys::{KeyDistribution, Keys};
use crate::query::query;
use crate::{os, table};
use larder_base::progress::ProgressLine;
use larder_client::connection::{self, Connection};
use larder_client::resp::Reply;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// The arguments of `warm`.
#[derive(Clone, Debug)]
pub struct WarmArgs {
    /// Larder's binary. `None` for the release binary of this workspace.
    pub larder: Option<PathBuf>,
    /// A trace with one request per line: a key, and optionally the size of its value. `None` for a Zipf
    /// distribution.
    pub trace: Option<PathBuf>,
    pub key_count: u64,
    pub theta: f64,
    /// The size of values if the trace does not have it.
    pub value_length: usize,
    /// Requests per second.
    pub rate: f64,
    /// How long the node runs under load before the measurement.
    pub fill: Duration,
    /// The length of each measurement, before and after the restart.
    pub window: Duration,
    /// Additional arguments for the node.
    pub flags: Vec<String>,
    pub server_core: Option<usize>,
    pub json: bool,
}

/// The interval at which batches of requests are sent.
const BATCH: Duration = Duration::from_millis(5);

/// How long a node may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The results of one node.
struct RestartResults {
    name: &'static str,
    before: HitCounts,
    first: HitCounts,
    after: HitCounts,
    /// The time from the start of the process to its first reply.
    ready: Duration,
    /// From `INFO warm` after the restart: the number of preloaded keys, and the duration in milliseconds.
    /// `None` without preloading.
    loaded: Option<(u64, u64)>,
}

#[derive(Clone, Copy, Default)]
struct HitCounts {
    hits: u64,
    requests: u64,
}

impl HitCounts {
    fn ratio(self) -> f64 {
        self.hits as f64 / self.requests.max(1) as f64
    }

    fn add(&mut self, other: HitCounts) {
        self.hits += other.hits;
        self.requests += other.requests;
    }
}

/// Measures both variants, and prints the report.
pub fn run(options: &WarmArgs) -> Result<(), BenchError> {
    let program = larder_program(options.larder.as_deref())?;
    let mut progress = ProgressLine::on_terminal();
    let mut results = Vec::new();
    for (name, preload) in [("warm", true), ("cold", false)] {
        progress.set(name);
        results.push(restart(options, &program, name, preload)?);
    }
    drop(progress);
    match options.json {
        true => println!("{:#}", Value::Array(results.iter().map(RestartResults::to_json).collect())),
        false => {
            let rows: Vec<_> = results.iter().map(RestartResults::row).collect();
            println!("{}", title(options) + &table::render(&HEADER, &rows));
        }
    }
    Ok(())
}

fn restart(
    options: &WarmArgs,
    program: &Path,
    name: &'static str,
    preload: bool,
) -> Result<RestartResults, BenchError> {
    let cores = options.server_core.as_ref().map(std::slice::from_ref);
    let mut spec = ServerSpec::larder(name, program, 1);
    spec.command.extend(["--warm".to_owned(), if preload { "yes" } else { "no" }.to_owned()]);
    spec.command.extend(options.flags.iter().cloned());
    let server = ServerProcess::start(&spec, cores)?;
    let mut requests = TraceRequests::open(options)?;
    let mut client = open(&server)?;
    requests.send(&mut client, options.rate, options.fill)?;
    let before = sum(&requests.send(&mut client, options.rate, options.window)?);
    stop(&server)?;
    spec.command.extend(["--dir".to_owned(), server.folder().display().to_string()]);
    let started_at = Instant::now();
    let restarted = ServerProcess::start(&spec, cores)?;
    let ready = started_at.elapsed();
    let mut client = open(&restarted)?;
    let seconds = requests.send(&mut client, options.rate, options.window)?;
    let loaded = preload.then(|| loaded(&restarted)).transpose()?;
    Ok(RestartResults {
        name,
        before,
        first: seconds.first().copied().unwrap_or_default(),
        after: sum(&seconds),
        ready,
        loaded,
    })
}

fn open(server: &ServerProcess) -> Result<Connection, BenchError> {
    Connection::open(server.address()).map_err(query_error)
}

fn query_error(error: connection::Error) -> BenchError {
    BenchError::Server(format!("cannot query the node: {error}"))
}

/// Stops the node and waits for its end. The node then writes the list of its hottest keys.
fn stop(server: &ServerProcess) -> Result<(), BenchError> {
    // The node closes the connection instead of replying.
    let _ = query(server.address(), "SHUTDOWN NOSAVE");
    let started_at = Instant::now();
    while server.is_alive() {
        if started_at.elapsed() > STOP_TIMEOUT {
            return Err(BenchError::Server(format!("the node did not stop{}", server.output_tail())));
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

fn loaded(server: &ServerProcess) -> Result<(u64, u64), BenchError> {
    let info = query(server.address(), "INFO warm").map_err(BenchError::io("cannot query the server"))?;
    let info = larder_base::info::Info::new(info);
    Ok((info.number("larder_warm_preload_loaded"), info.number("larder_warm_preload_ms")))
}

fn sum(seconds: &[HitCounts]) -> HitCounts {
    let mut all = HitCounts::default();
    seconds.iter().for_each(|hits| all.add(*hits));
    all
}

/// The source of requests.
enum TraceRequests {
    Trace { lines: BufReader<Box<dyn std::io::Read>>, _decompressor: Option<Decompressor>, length: usize },
    Zipf { keys: Keys, length: usize },
}

/// A process that decompresses a trace. Dropping this ends it.
struct Decompressor(Child);

impl Drop for Decompressor {
    fn drop(&mut self) {
        // These fail only if the process has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl TraceRequests {
    fn open(options: &WarmArgs) -> Result<TraceRequests, BenchError> {
        let length = options.value_length;
        let Some(path) = &options.trace else {
            let distribution = KeyDistribution::Zipf { theta: options.theta };
            return Ok(TraceRequests::Zipf { keys: Keys::new(options.key_count, distribution, 1), length });
        };
        let read_error = || BenchError::io(format!("cannot read the trace {}", path.display()));
        if path.extension().is_none_or(|extension| extension != "gz") {
            let file: Box<dyn std::io::Read> = Box::new(File::open(path).map_err(read_error())?);
            return Ok(TraceRequests::Trace { lines: BufReader::new(file), _decompressor: None, length });
        }
        File::open(path).map_err(read_error())?;
        let mut gzip = Command::new("gzip");
        let child = gzip.arg("-dc").arg(path).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(BenchError::io("cannot run gzip"))?;
        let decompressed: Box<dyn std::io::Read> = Box::new(child.stdout.take().expect("it is piped"));
        Ok(TraceRequests::Trace {
            lines: BufReader::new(decompressed),
            _decompressor: Some(Decompressor(child)),
            length,
        })
    }

    /// The next key, and the size of its value.
    fn next(&mut self) -> Result<(Vec<u8>, usize), BenchError> {
        match self {
            TraceRequests::Zipf { keys, length } => Ok((format!("k{}", keys.next()).into_bytes(), *length)),
            TraceRequests::Trace { lines, length, .. } => loop {
                let mut line = String::new();
                if lines.read_line(&mut line).map_err(BenchError::io("cannot read the trace"))? == 0 {
                    return Err(BenchError::Usage(
                        "the trace ends before the time is over; lower --rate or --fill".to_owned(),
                    ));
                }
                let mut words = line.split_whitespace();
                let Some(key) = words.next().filter(|key| !key.starts_with('#')) else { continue };
                let bytes = words.next().and_then(|bytes| bytes.parse().ok());
                return Ok((format!("k{key}").into_bytes(), bytes.unwrap_or(*length)));
            },
        }
    }

    /// Sends requests at a fixed rate. Returns the hits in each second.
    fn send(&mut self, client: &mut Connection, rate: f64, time: Duration) -> Result<Vec<HitCounts>, BenchError> {
        let started_at = Instant::now();
        let mut seconds: Vec<HitCounts> = Vec::new();
        let mut sent = 0u64;
        while started_at.elapsed() < time {
            if os::interrupted() {
                return Err(BenchError::Interrupted);
            }
            let due = (started_at.elapsed().as_secs_f64() * rate) as u64;
            let second = started_at.elapsed().as_secs() as usize;
            seconds.resize(seconds.len().max(second + 1), HitCounts::default());
            let batch = due.saturating_sub(sent).min((rate * BATCH.as_secs_f64() * 2.0).ceil() as u64);
            if batch > 0 {
                seconds[second].add(self.batch(client, batch)?);
                sent += batch;
            }
            if due <= sent {
                thread::sleep(BATCH);
            }
        }
        Ok(seconds)
    }

    fn batch(&mut self, client: &mut Connection, count: u64) -> Result<HitCounts, BenchError> {
        let wanted = (0..count).map(|_| self.next()).collect::<Result<Vec<_>, _>>()?;
        let gets: Vec<[&[u8]; 2]> = wanted.iter().map(|(key, _)| [&b"GET"[..], &key[..]]).collect();
        let replies = client.pipeline(&gets).map_err(query_error)?;
        let is_hit = |reply: &Reply| reply.as_bytes().is_some();
        let hits = replies.iter().filter(|reply| is_hit(reply)).count() as u64;
        let missing = wanted.iter().zip(&replies).filter(|(_, reply)| !is_hit(reply));
        let values: Vec<(&[u8], Vec<u8>)> = missing.map(|((key, bytes), _)| (&key[..], vec![b'v'; *bytes])).collect();
        let sets: Vec<[&[u8]; 3]> = values.iter().map(|(key, value)| [&b"SET"[..], key, value]).collect();
        client.pipeline(&sets).map_err(query_error)?;
        Ok(HitCounts { hits, requests: count })
    }
}

fn title(options: &WarmArgs) -> String {
    let load = match &options.trace {
        Some(trace) => trace.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned()),
        None => format!("{} keys, Zipf distribution ({})", table::grouped(options.key_count as f64), options.theta),
    };
    format!(
        "{load}; {} requests per second, {} s of warmup, {} s measured. Flags: {}\n\n",
        table::grouped(options.rate),
        options.fill.as_secs(),
        options.window.as_secs(),
        options.flags.join(" ")
    )
}

const HEADER: [&str; 8] =
    ["node", "hit ratio before", "first second", "after", "after/before", "ready ms", "keys loaded", "in ms"];

impl RestartResults {
    fn share(&self) -> f64 {
        self.after.ratio() / self.before.ratio().max(f64::MIN_POSITIVE)
    }

    fn row(&self) -> Vec<String> {
        let (keys, ms) = self.loaded.unzip();
        let whole = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |number| table::grouped(number as f64));
        vec![
            self.name.to_owned(),
            format!("{:.4}", self.before.ratio()),
            format!("{:.4}", self.first.ratio()),
            format!("{:.4}", self.after.ratio()),
            format!("{:.1} %", self.share() * 100.0),
            table::grouped(self.ready.as_secs_f64() * 1e3),
            whole(keys),
            whole(ms),
        ]
    }

    fn to_json(&self) -> Value {
        let (keys, ms) = self.loaded.unwrap_or_default();
        json!({
            "node": self.name,
            "before": self.before.ratio(),
            "first_second": self.first.ratio(),
            "after": self.after.ratio(),
            "share": self.share(),
            "ready_seconds": self.ready.as_secs_f64(),
            "keys_loaded": keys,
            "load_ms": ms,
        })
    }
}
