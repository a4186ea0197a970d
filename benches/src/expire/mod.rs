//! The subcommand `expire`: the latency while many keys expire at the same time.
//!
//! A server is filled with keys that expire within a short time. A client repeats a GET, first while nothing
//! expires, then while the keys expire. The machine itself also delays replies, so the first period is the
//! baseline. For each late reply, the report says whether the client or the server had lost its core.

mod expiring_keys;
mod probe;
mod report;

use crate::compare::{self, ServerProcess, ServerSpec};
use crate::error::BenchError;
use crate::{os, proc};
use larder_base::progress::ProgressLine;
use probe::{Probe, ProbePeriod};
use report::ExpiryReport;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The arguments of `expire`.
#[derive(Clone, Debug)]
pub struct ExpireArgs {
    /// Larder's binary. `None` for the release binary of this workspace.
    pub larder: Option<PathBuf>,
    pub servers: Vec<String>,
    pub workers: usize,
    pub rounds: usize,
    pub keys: u64,
    pub value_length: usize,
    /// Whether all keys share a hash tag, so that they are in one slot.
    pub one_slot: bool,
    /// The expiry times are spread evenly over this time.
    pub spread: Duration,
    /// The length of the period in which nothing expires.
    pub control: Duration,
    pub server_core: Option<usize>,
    pub client_core: Option<usize>,
    pub json: bool,
}

/// The results of one server in one round.
pub struct ExpiryRound {
    /// The period in which nothing expires.
    pub control: ProbePeriod,
    /// From the first expiry until the memory was freed, and a while longer.
    pub expiry: ProbePeriod,
    /// The time from the last expiry until the memory was freed. `None` if that took longer than [`FREE_TIMEOUT`].
    pub freed_after: Option<Duration>,
    pub resident_before: u64,
    pub resident_after: u64,
}

/// Maximum time from the last expiry until the memory is freed.
const FREE_TIMEOUT: Duration = Duration::from_secs(10);

/// Minimum time to continue after the last expiry.
const TAIL_TIME: Duration = Duration::from_secs(1);

/// The minimum speed of filling a server, in keys per second. Slower servers fail, because keys would expire
/// too early.
const FILL_RATE_MIN: u64 = 100_000;

/// The pause before and after the control period.
const PAUSE: Duration = Duration::from_millis(500);

/// Runs the rounds and prints the report.
pub fn run(options: &ExpireArgs) -> Result<(), BenchError> {
    if let Some(core) = options.client_core {
        // This does not affect the servers, whose cores are set separately.
        os::pin_thread(core).map_err(BenchError::io(format!("cannot run on core {core}")))?;
    }
    let specs = compare::larder_and_redis(&options.servers, options.larder.as_deref(), options.workers)?;
    let mut report = ExpiryReport::new(options, &specs);
    let mut progress = ProgressLine::on_terminal();
    for number in 1..=options.rounds {
        for (index, spec) in specs.iter().enumerate() {
            progress.set(&format!("round {number} of {}: {}", options.rounds, spec.name));
            report.add(index, round(options, spec)?);
        }
    }
    drop(progress);
    match options.json {
        true => println!("{:#}", report.to_json()),
        false => print!("{}", report.to_text()),
    }
    Ok(())
}

/// Runs a new server: fill, control period and expiry.
fn round(options: &ExpireArgs, spec: &ServerSpec) -> Result<ExpiryRound, BenchError> {
    let server = ServerProcess::start(spec, options.server_core.as_ref().map(std::slice::from_ref))?;
    let add_context = |error| match error {
        BenchError::Usage(_) | BenchError::Interrupted => error,
        other => BenchError::Server(format!("{}: {other}{}", spec.name, server.output_tail())),
    };
    watch(options, &server).map_err(add_context)
}

fn watch(options: &ExpireArgs, server: &ServerProcess) -> Result<ExpiryRound, BenchError> {
    let resident =
        || proc::approximate_resident_bytes(server.pid()).map_err(BenchError::io("cannot read a server's memory"));
    let mut probe = Probe::connect(server, options.value_length, options.server_core)?;
    let empty = resident()?;
    let fill = Duration::from_secs(1 + options.keys / FILL_RATE_MIN);
    let due = Instant::now() + fill + PAUSE + options.control + PAUSE;
    expiring_keys::store(server.address(), options, unix_millis(due))?;
    if due < Instant::now() + PAUSE + options.control {
        return Err(BenchError::Server(format!("the keys were not stored within {} s", fill.as_secs())));
    }
    let resident_before = resident()?;
    sleep_until(due - PAUSE - options.control)?;
    let control = probe.watch(|now, _| now + PAUSE >= due)?;
    sleep_until(due)?;
    let last = due + options.spread;
    // Servers may keep some buffers, so a tenth of the growth may remain.
    let freed_threshold = empty + resident_before.saturating_sub(empty) / 10;
    let mut freed = None;
    let expiry = probe.watch(|now, resident| {
        if freed.is_none() && now >= last && resident <= freed_threshold {
            freed = Some(now);
        }
        now >= last + FREE_TIMEOUT || freed.is_some() && now >= last + TAIL_TIME
    })?;
    let freed_after = freed.map(|freed| freed.saturating_duration_since(last));
    Ok(ExpiryRound { control, expiry, freed_after, resident_before, resident_after: resident()? })
}

/// A future time as milliseconds since 1970.
fn unix_millis(moment: Instant) -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (since + moment.saturating_duration_since(Instant::now())).as_millis() as u64
}

/// Sleeps until a time, or until Ctrl-C.
fn sleep_until(moment: Instant) -> Result<(), BenchError> {
    while Instant::now() < moment {
        if os::interrupted() {
            return Err(BenchError::Interrupted);
        }
        let left = moment.saturating_duration_since(Instant::now());
        thread::sleep(left.min(Duration::from_millis(50)));
    }
    Ok(())
}
