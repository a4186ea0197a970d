//! The subcommand `load`: generates load on a running server, and reports the results.

use crate::error::BenchError;
use crate::generator::{LoadGenerator, LoadPace, LoadPlan, LoadResult, RunLimit};
use crate::{proc, table};
use larder_base::progress::ProgressLine;
use serde_json::{Value, json};
use std::time::Duration;

/// The arguments of `load`.
#[derive(Clone, Debug)]
pub struct LoadArgs {
    pub plan: LoadPlan,
    pub limit: RunLimit,
    /// How long to run the load before the measurement.
    pub warmup: Duration,
    /// The server's process id, to measure its CPU time.
    pub pid: Option<u32>,
    pub json: bool,
}

/// Runs the load and prints the result.
pub fn run(options: &LoadArgs) -> Result<(), BenchError> {
    let mut generator = LoadGenerator::connect(&options.plan)?;
    let mut progress = ProgressLine::on_terminal();
    if !options.warmup.is_zero() {
        progress.set("warming up");
        generator.run(RunLimit::Time(options.warmup), None)?;
    }
    let measured = measure(&mut generator, options.limit, options.pid, Some(&mut progress))?;
    drop(progress);
    let text = if options.json { format!("{:#}\n", measured.to_json()) } else { measured.to_text(&options.plan) };
    print!("{text}");
    Ok(())
}

/// The result of a run, with the server's CPU time.
#[derive(Clone, Debug)]
pub struct Measurement {
    pub outcome: LoadResult,
    pub server_cpu: Option<Duration>,
}

/// Runs the load once. Reads the server's CPU time before the first request and after the last reply.
pub fn measure(
    generator: &mut LoadGenerator,
    limit: RunLimit,
    pid: Option<u32>,
    progress: Option<&mut ProgressLine>,
) -> Result<Measurement, BenchError> {
    let cpu = || match pid {
        Some(pid) => {
            proc::cpu_time(pid).map(Some).map_err(BenchError::io(format!("cannot read the CPU time of process {pid}")))
        }
        None => Ok(None),
    };
    let before = cpu()?;
    let outcome = match progress.filter(|progress| progress.is_visible()) {
        Some(progress) => generator.run(limit, Some(&mut |replies| progress.set(&progress_text(limit, replies)))),
        None => generator.run(limit, None),
    }?;
    let server_cpu = cpu()?.zip(before).map(|(after, before)| after.saturating_sub(before));
    Ok(Measurement { outcome, server_cpu })
}

fn progress_text(limit: RunLimit, replies: u64) -> String {
    match limit {
        RunLimit::Requests(all) => {
            format!("{} of {} requests", table::grouped(replies as f64), table::grouped(all as f64))
        }
        RunLimit::Time(time) => {
            format!("{} requests, {} s in total", table::grouped(replies as f64), time.as_secs_f64())
        }
    }
}

impl Measurement {
    /// The server's CPU time per reply in microseconds.
    pub fn server_cpu_micros(&self) -> Option<f64> {
        self.server_cpu.map(|cpu| self.per_reply(cpu))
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

    fn hit_ratio(&self) -> Option<f64> {
        let tally = &self.outcome.tally;
        let reads = tally.hits + tally.misses;
        (reads > 0).then(|| tally.hits as f64 / reads as f64)
    }

    fn to_text(&self, plan: &LoadPlan) -> String {
        let LoadResult { tally, latencies, elapsed, unsent, .. } = &self.outcome;
        let mut rows = vec![
            ("requests".to_owned(), table::grouped(tally.replies as f64)),
            ("seconds".to_owned(), format!("{:.3}", elapsed.as_secs_f64())),
            ("requests/s".to_owned(), table::grouped(self.outcome.rate())),
        ];
        let mut add = |name: &str, value: String| rows.push((name.to_owned(), value));
        for (name, quantile) in QUANTILES {
            add(&format!("{name} us"), table::figure(Some(self.latency_micros(quantile))));
        }
        add("max us", table::figure(Some(latencies.max() as f64 / 1e3)));
        add("mean us", table::figure(Some(latencies.mean() / 1e3)));
        if let Some(micros) = self.server_cpu_micros() {
            add("server CPU us/op", table::figure(Some(micros)));
        }
        add("generator CPU us/op", table::figure(Some(self.generator_cpu_micros())));
        if let Some(ratio) = self.hit_ratio() {
            add("hit ratio", format!("{ratio:.4}"));
        }
        add("errors", table::grouped(tally.errors as f64));
        let mut text: String = rows.iter().map(|(name, value)| format!("{name:<20}  {value:>14}\n")).collect();
        if let Some(error) = &tally.first_error {
            text.push_str(&format!("the first error: {error}\n"));
        }
        if let (LoadPace::Open { rate }, 1..) = (plan.pace, *unsent) {
            text.push_str(&format!(
                "The server did not keep up with {rate} requests/s: {unsent} that were due were not sent, and the latencies \
                 leave them out.\n"
            ));
        }
        text
    }

    /// All results in the format of `--json`.
    pub fn to_json(&self) -> Value {
        let LoadResult { tally, latencies, elapsed, unsent, .. } = &self.outcome;
        json!({
            "requests": tally.replies,
            "seconds": elapsed.as_secs_f64(),
            "ops_per_second": self.outcome.rate(),
            "p50_us": self.latency_micros(0.5),
            "p99_us": self.latency_micros(0.99),
            "p999_us": self.latency_micros(0.999),
            "max_us": latencies.max() as f64 / 1e3,
            "mean_us": latencies.mean() / 1e3,
            "server_cpu_us_per_op": self.server_cpu_micros(),
            "generator_cpu_us_per_op": self.generator_cpu_micros(),
            "hits": tally.hits,
            "misses": tally.misses,
            "errors": tally.errors,
            "first_error": tally.first_error,
            "unsent": unsent,
        })
    }
}

const QUANTILES: [(&str, f64); 3] = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999)];
