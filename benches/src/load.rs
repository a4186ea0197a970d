//! Measures a run of the load generator, with the server's CPU time.

use crate::error::BenchError;
use crate::generator::{LoadGenerator, LoadResult, RunLimit};
use crate::proc;
use std::time::Duration;

/// The result of a run, with the server's CPU time.
#[derive(Clone, Debug)]
pub struct Measurement {
    pub outcome: LoadResult,
    pub server_cpu: Duration,
}

/// Runs the load once. Reads the server's CPU time before the first request and after the last reply.
pub fn measure(generator: &mut LoadGenerator, limit: RunLimit, pid: u32) -> Result<Measurement, BenchError> {
    let cpu = || proc::cpu_time(pid).map_err(BenchError::io(format!("cannot read the CPU time of process {pid}")));
    let before = cpu()?;
    let outcome = generator.run(limit)?;
    Ok(Measurement { outcome, server_cpu: cpu()?.saturating_sub(before) })
}

impl Measurement {
    /// The server's CPU time per reply in microseconds.
    pub fn server_cpu_micros(&self) -> f64 {
        self.per_reply(self.server_cpu)
    }

    /// The generator's CPU time per reply in microseconds.
    pub fn generator_cpu_micros(&self) -> f64 {
        self.per_reply(self.outcome.generator_cpu)
    }

    fn per_reply(&self, cpu: Duration) -> f64 {
        cpu.as_secs_f64() * 1e6 / self.outcome.tally.replies.max(1) as f64
    }

    /// A quantile of the latencies in microseconds.
    pub fn latency_micros(&self, quantile: f64) -> f64 {
        self.outcome.latencies.quantile(quantile) as f64 / 1e3
    }
}
