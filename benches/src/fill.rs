//! The subcommand `fill`: stores each key of the key space once, and reports the memory per key.

use crate::error::BenchError;
use crate::generator::{LoadGenerator, LoadPlan, LoadResult, RunLimit};
use crate::keys::KeyDistribution;
use crate::workload::WorkloadSpec;
use crate::{proc, table};
use larder_base::progress::ProgressLine;
use serde_json::{Value, json};
use std::thread;
use std::time::Duration;

/// The arguments of `fill`.
#[derive(Clone, Debug)]
pub struct FillArgs {
    /// `fill` ignores the plan's operation, distribution of keys, and number of threads.
    pub plan: LoadPlan,
    pub pid: Option<u32>,
    pub json: bool,
}

/// The result of filling the key space.
#[derive(Clone, Debug)]
pub struct FillResult {
    /// The number of keys, or of elements in collections.
    pub keys: u64,
    /// The size of a key and its value. `None` for elements of collections.
    pub payload_bytes: Option<usize>,
    pub outcome: LoadResult,
    pub memory: Option<MemoryGrowth>,
}

/// Resident memory of the server in bytes.
#[derive(Clone, Copy, Debug)]
pub struct MemoryGrowth {
    pub before: u64,
    pub after: u64,
}

/// Fills the key space, and prints the result.
pub fn run(options: &FillArgs) -> Result<(), BenchError> {
    let mut progress = ProgressLine::on_terminal();
    let filled = fill(&options.plan, options.pid, Some(&mut progress))?;
    drop(progress);
    let text = if options.json { format!("{:#}\n", filled.to_json()) } else { filled.to_text() };
    print!("{text}");
    Ok(())
}

/// Stores each key of the plan's key space once, or each member of its collections.
///
/// # Errors
///
/// See [`LoadGenerator::run`]. [`BenchError::Server`] if the server rejected some keys.
pub fn fill(plan: &LoadPlan, pid: Option<u32>, progress: Option<&mut ProgressLine>) -> Result<FillResult, BenchError> {
    // A single thread must count the keys. Two threads would both start at the first key.
    let mut plan = LoadPlan { threads: 1, ..plan.clone() };
    plan.workload.distribution = KeyDistribution::Sequential;
    let keys = plan.workload.draws();
    let resident = || match pid {
        Some(pid) => proc::resident_bytes(pid)
            .map(Some)
            .map_err(BenchError::io(format!("cannot read the memory of process {pid}"))),
        None => Ok(None),
    };
    let before = resident()?;
    let outcome = {
        let mut generator = LoadGenerator::connect(&plan)?;
        let mut report_progress = progress.map(|progress| {
            move |stored: u64| {
                progress.set(&format!(
                    "stored {} keys of {}",
                    table::grouped(stored as f64),
                    table::grouped(keys as f64)
                ))
            }
        });
        generator.run(
            RunLimit::Requests(keys),
            report_progress.as_mut().map(|report_progress| report_progress as &mut dyn FnMut(u64)),
        )?
    };
    check_errors(&outcome)?;
    // The connections are closed now, so their buffers do not count as memory of the keys.
    thread::sleep(SETTLE);
    let memory = before.zip(resident()?).map(|(before, after)| MemoryGrowth { before, after });
    let WorkloadSpec { key_length, value_length, operation, .. } = plan.workload;
    let payload_bytes = (!operation.is_on_collection()).then_some(key_length + value_length);
    Ok(FillResult { keys, payload_bytes, outcome, memory })
}

/// Time for work that servers postpone until they are idle, such as resizing tables and freeing buffers.
const SETTLE: Duration = Duration::from_millis(300);

fn check_errors(outcome: &LoadResult) -> Result<(), BenchError> {
    match &outcome.tally.first_error {
        None => Ok(()),
        Some(text) => Err(BenchError::Server(format!(
            "the server rejected {} keys; the first error was: {text}",
            outcome.tally.errors
        ))),
    }
}

impl FillResult {
    /// Growth of the resident memory per key, including the key and its value.
    pub fn bytes_per_key(&self) -> Option<f64> {
        self.memory.map(|MemoryGrowth { before, after }| (after as f64 - before as f64) / self.keys as f64)
    }

    fn overhead(&self) -> Option<f64> {
        self.bytes_per_key().zip(self.payload_bytes).map(|(bytes, payload)| bytes - payload as f64)
    }

    fn to_text(&self) -> String {
        let keys = table::grouped(self.keys as f64);
        let rate = table::grouped(self.outcome.rate());
        let unit = if self.payload_bytes.is_some() { "key" } else { "element" };
        let mut text = format!("stored {keys} {unit}s in {:.2} s ({rate}/s)\n", self.outcome.elapsed.as_secs_f64());
        if let (Some(memory), Some(bytes)) = (self.memory, self.bytes_per_key()) {
            let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
            let (before, after) = (mib(memory.before), mib(memory.after));
            text.push_str(&format!(
                "resident memory grew from {before:.1} to {after:.1} MiB: {bytes:.1} bytes per {unit}"
            ));
            text.push_str(&self.overhead().map_or(String::new(), |bytes| format!(", {bytes:.1} of them overhead")));
            text.push('\n');
        }
        text
    }

    fn to_json(&self) -> Value {
        json!({
            "keys": self.keys,
            "seconds": self.outcome.elapsed.as_secs_f64(),
            "keys_per_second": self.outcome.rate(),
            "resident_before": self.memory.map(|memory| memory.before),
            "resident_after": self.memory.map(|memory| memory.after),
            "bytes_per_key": self.bytes_per_key(),
            "overhead_per_key": self.overhead(),
        })
    }
}
