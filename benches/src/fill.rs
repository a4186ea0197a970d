//! Stores each key of a key space once, and measures the memory per key.

use crate::error::BenchError;
use crate::generator::{LoadGenerator, LoadPlan, LoadResult, RunLimit};
use crate::keys::KeyDistribution;
use crate::proc;
use std::thread;
use std::time::Duration;

/// The result of filling the key space.
#[derive(Clone, Debug)]
pub struct FillResult {
    /// The number of keys, or of elements in collections.
    pub keys: u64,
    /// Growth of the resident memory per key, including the key and its value.
    pub bytes_per_key: f64,
}

/// Stores each key of the plan's key space once, or each member of its collections.
///
/// # Errors
///
/// See [`LoadGenerator::run`]. [`BenchError::Server`] if the server rejected some keys.
pub fn fill(plan: &LoadPlan, pid: u32) -> Result<FillResult, BenchError> {
    // A single thread must count the keys. Two threads would both start at the first key.
    let mut plan = LoadPlan { threads: 1, ..plan.clone() };
    plan.workload.distribution = KeyDistribution::Sequential;
    let keys = plan.workload.draws();
    let resident =
        || proc::resident_bytes(pid).map_err(BenchError::io(format!("cannot read the memory of process {pid}")));
    let before = resident()?;
    let outcome = LoadGenerator::connect(&plan)?.run(RunLimit::Requests(keys))?;
    check_errors(&outcome)?;
    // The connections are closed now, so their buffers do not count as memory of the keys.
    thread::sleep(SETTLE);
    Ok(FillResult { keys, bytes_per_key: (resident()? as f64 - before as f64) / keys as f64 })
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
