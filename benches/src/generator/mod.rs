//! The load generator. It drives connections to one server in a closed or an open loop, with one or more
//! threads.
//!
//! Each thread owns its connections, its epoll and its requests, and shares nothing while it runs. The kernel
//! accounts for most of the cost, so the generator is about as cheap as an echo server.

mod closed;
mod connection;
mod open;

use crate::error::BenchError;
use crate::histogram::LatencyHistogram;
use crate::os::{self, Epoll};
use crate::proc;
use crate::random::Random;
use crate::reply::ReplyTally;
use crate::request::Requests;
use crate::workload::WorkloadSpec;
use connection::LoadConnection;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

/// How long the generator waits for outstanding replies before it gives up.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The parameters of a load.
#[derive(Clone, Debug)]
pub struct LoadPlan {
    pub address: SocketAddr,
    pub workload: WorkloadSpec,
    /// The number of connections, spread over the threads.
    pub connections: usize,
    /// Maximum number of requests in flight per connection.
    pub depth: usize,
    pub pace: LoadPace,
    pub threads: usize,
    /// The cores for the threads, used in turn. Empty to leave the placement to the system.
    pub cores: Vec<usize>,
    pub seed: u64,
}

/// When requests are sent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum LoadPace {
    /// In batches of the full depth. Each batch waits for the replies to the one before.
    Closed,
    /// Like `Closed`, with a new connection for each batch.
    Reconnecting,
    /// At this rate per second over all connections, evenly spaced, even if the server does not keep up.
    Open { rate: f64 },
}

/// When a run ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RunLimit {
    Requests(u64),
    Time(Duration),
}

/// The results of a run.
#[derive(Clone, Debug)]
pub struct LoadResult {
    pub tally: ReplyTally,
    /// Measured from when the batch was sent (closed loop), or from when the request was due (open loop).
    pub latencies: LatencyHistogram,
    /// From the first request to the last reply.
    pub elapsed: Duration,
    /// CPU time of the generator's threads.
    pub generator_cpu: Duration,
    /// Requests of an open loop that were due but not sent, because all connections were at their full depth.
    pub unsent: u64,
}

impl LoadResult {
    /// Replies per second.
    pub fn rate(&self) -> f64 {
        self.tally.replies as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    fn merge(&mut self, other: Self) {
        self.tally.merge(other.tally);
        self.latencies.merge(&other.latencies);
        self.elapsed = self.elapsed.max(other.elapsed);
        self.generator_cpu += other.generator_cpu;
        self.unsent += other.unsent;
    }
}

/// Open connections, for any number of runs.
pub struct LoadGenerator {
    workers: Vec<GeneratorThread>,
    pace: LoadPace,
}

/// The connections of one thread.
struct GeneratorThread {
    core: Option<usize>,
    epoll: Epoll,
    connections: Vec<LoadConnection>,
    requests: Requests,
    depth: usize,
    buffer: Box<[u8]>,
}

/// Bytes per read. This fits a hundred replies of 600 bytes.
const BUFFER_BYTES: usize = 64 << 10;

impl LoadGenerator {
    /// Opens the connections of a plan.
    ///
    /// # Errors
    ///
    /// [`BenchError::Usage`] for an invalid plan. [`BenchError::Io`] if a connection is refused.
    pub fn connect(plan: &LoadPlan) -> Result<Self, BenchError> {
        check(plan)?;
        let workers = (0..plan.threads).map(|index| GeneratorThread::connect(plan, index)).collect::<Result<_, _>>()?;
        Ok(Self { workers, pace: plan.pace })
    }

    /// Sends requests until the limit is reached, waits for their replies, and returns the results.
    ///
    /// # Errors
    ///
    /// Why a connection failed. The generator cannot be used afterwards.
    pub fn run(&mut self, limit: RunLimit) -> Result<LoadResult, BenchError> {
        let (pace, threads) = (self.pace, self.workers.len());
        thread::scope(|scope| {
            let parts = self.workers.iter_mut().enumerate().map(|(index, worker)| {
                let part = ThreadShare::of(limit, pace, index, threads);
                scope.spawn(move || worker.run(&part))
            });
            let parts: Vec<_> = parts.collect();
            let outcomes = parts.into_iter().map(|part| part.join().expect("a generator thread does not panic"));
            outcomes.reduce(merge_results).expect("a plan has at least one thread")
        })
    }
}

fn merge_results(
    left: Result<LoadResult, BenchError>,
    right: Result<LoadResult, BenchError>,
) -> Result<LoadResult, BenchError> {
    let mut total = left?;
    total.merge(right?);
    Ok(total)
}

fn check(plan: &LoadPlan) -> Result<(), BenchError> {
    plan.workload.check()?;
    let usage_error = |text: String| Err(BenchError::Usage(text));
    if plan.depth == 0 {
        return usage_error("the depth of the pipeline is 0; it must be at least 1".into());
    }
    if plan.threads == 0 || plan.connections < plan.threads {
        let LoadPlan { threads, connections, .. } = plan;
        return usage_error(format!(
            "{threads} threads cannot share {connections} connections; each thread needs one or more"
        ));
    }
    match plan.pace {
        LoadPace::Open { rate } if !rate.is_finite() || rate <= 0.0 => {
            usage_error(format!("--rate is {rate}; it must be above 0 requests per second"))
        }
        _ => Ok(()),
    }
}

/// A thread's share of a run.
struct ThreadShare {
    pace: LoadPace,
    limit: RunLimit,
    /// The threads of an open loop take turns. This thread's first request is due after this fraction of its
    /// interval.
    phase: f64,
}

impl ThreadShare {
    fn of(limit: RunLimit, pace: LoadPace, index: usize, threads: usize) -> Self {
        let (index, threads) = (index as u64, threads as u64);
        let limit = match limit {
            RunLimit::Requests(all) => RunLimit::Requests(all / threads + u64::from(index < all % threads)),
            time => time,
        };
        let pace = match pace {
            LoadPace::Open { rate } => LoadPace::Open { rate: rate / threads as f64 },
            closed => closed,
        };
        Self { pace, limit, phase: index as f64 / threads as f64 }
    }
}

impl GeneratorThread {
    fn connect(plan: &LoadPlan, index: usize) -> Result<Self, BenchError> {
        let epoll = Epoll::new().map_err(BenchError::io("cannot create an epoll instance"))?;
        let share = plan.connections / plan.threads + usize::from(index < plan.connections % plan.threads);
        let mut connections = Vec::with_capacity(share);
        for token in 0..share {
            let connection = LoadConnection::open(plan.address, &plan.workload)?;
            epoll.add(connection.descriptor(), token).map_err(BenchError::io("cannot register a socket with epoll"))?;
            connections.push(connection);
        }
        // Each thread selects other keys.
        let mut seeds = Random::new(plan.seed.wrapping_add(index as u64));
        Ok(Self {
            core: (!plan.cores.is_empty()).then(|| plan.cores[index % plan.cores.len()]),
            epoll,
            connections,
            requests: Requests::new(&plan.workload, seeds.next()),
            depth: plan.depth,
            buffer: vec![0; BUFFER_BYTES].into_boxed_slice(),
        })
    }

    fn run(&mut self, part: &ThreadShare) -> Result<LoadResult, BenchError> {
        if let Some(core) = self.core {
            os::pin_thread(core).map_err(BenchError::io(format!("cannot run on core {core}")))?;
        }
        let cpu = || proc::own_cpu_time().map_err(BenchError::io("cannot read this thread's CPU time"));
        let cpu_before = cpu()?;
        let mut outcome = match part.pace {
            LoadPace::Closed | LoadPace::Reconnecting => closed::run(self, part.limit, part.pace)?,
            LoadPace::Open { rate } => open::run(self, part.limit, open::Schedule::new(rate, part.phase))?,
        };
        outcome.generator_cpu = cpu()?.saturating_sub(cpu_before);
        Ok(outcome)
    }
}

/// The state of a running loop: its clock, counts, and the time of the last reply.
struct RunStats {
    started: Instant,
    /// Nanoseconds since `started`. Updated at each iteration and each read.
    now: u64,
    last_reply_at: u64,
    tally: ReplyTally,
    latencies: LatencyHistogram,
}

impl RunStats {
    fn start() -> Self {
        Self {
            started: Instant::now(),
            now: 0,
            last_reply_at: 0,
            tally: ReplyTally::default(),
            latencies: LatencyHistogram::new(),
        }
    }

    fn update_clock(&mut self) -> u64 {
        self.now = self.started.elapsed().as_nanos() as u64;
        self.now
    }

    fn end_iteration(&mut self, expects_replies: bool, arrived: u64) -> Result<(), BenchError> {
        self.update_clock();
        if arrived > 0 {
            self.last_reply_at = self.now;
        }
        if os::interrupted() {
            return Err(BenchError::Interrupted);
        }
        if expects_replies && self.now - self.last_reply_at > REPLY_TIMEOUT.as_nanos() as u64 {
            return Err(BenchError::TimedOut);
        }
        Ok(())
    }

    fn outcome(self, unsent: u64) -> LoadResult {
        LoadResult {
            tally: self.tally,
            latencies: self.latencies,
            elapsed: self.started.elapsed(),
            generator_cpu: Duration::ZERO,
            unsent,
        }
    }
}

#[cfg(test)]
mod tests;
