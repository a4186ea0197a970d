//! The recent past of the node, so that the dashboard shows what happened before it was opened.

use larder_engine::Engine;
use larder_observe::histogram::Distribution;
use std::collections::VecDeque;
use std::time::Duration;

/// How often a sample is taken.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// The number of samples that are kept: those of the last 15 minutes.
const SAMPLES_MAX: usize = 450;

/// What is known of one interval. Rates are per second, and latencies in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// Increases by one with each sample.
    pub number: u64,
    pub time_ms: u64,
    pub requests: f64,
    pub hits: f64,
    pub misses: f64,
    pub evicted: f64,
    pub expired: f64,
    pub input_bytes: f64,
    pub output_bytes: f64,
    pub memory: u64,
    pub clients: u64,
    /// Percentiles of all commands together. `None` without any, or with `latency-tracking no`.
    pub median: Option<f64>,
    pub slowest_percent: Option<f64>,
}

/// The counters from which the next sample is computed.
#[derive(Clone, Default)]
struct Counters {
    steady_ms: u64,
    requests: u64,
    hits: u64,
    misses: u64,
    evicted: u64,
    expired: u64,
    input_bytes: u64,
    output_bytes: u64,
    latency: Distribution,
}

impl Counters {
    fn read(engine: &Engine) -> Counters {
        let (traffic, keys) = (engine.stats.traffic(), engine.store.totals().counters);
        Counters {
            steady_ms: engine.clock.steady_ms(),
            requests: traffic.commands,
            hits: keys.hits,
            misses: keys.misses,
            evicted: keys.evicted,
            expired: keys.expired,
            input_bytes: traffic.input_bytes,
            output_bytes: traffic.output_bytes,
            latency: engine.stats.total_latency(),
        }
    }
}

#[derive(Default)]
pub struct History {
    last: Option<Counters>,
    samples: VecDeque<Sample>,
    count: u64,
}

impl History {
    /// Takes a sample. The first call only notes where to count from.
    pub fn sample(&mut self, engine: &Engine) {
        let now = Counters::read(engine);
        if let Some(last) = &self.last {
            let seconds = (now.steady_ms.saturating_sub(last.steady_ms) as f64 / 1000.0).max(0.001);
            // CONFIG RESETSTAT resets the counters.
            let rate = |now: u64, then: u64| now.saturating_sub(then) as f64 / seconds;
            let latency = now.latency.since(&last.latency);
            let percentile = |percent| (latency.calls() > 0).then(|| latency.percentile_micros(percent));
            self.count += 1;
            self.samples.push_back(Sample {
                number: self.count,
                time_ms: engine.clock.now_ms(),
                requests: rate(now.requests, last.requests),
                hits: rate(now.hits, last.hits),
                misses: rate(now.misses, last.misses),
                evicted: rate(now.evicted, last.evicted),
                expired: rate(now.expired, last.expired),
                input_bytes: rate(now.input_bytes, last.input_bytes),
                output_bytes: rate(now.output_bytes, last.output_bytes),
                memory: engine.store.used_bytes(),
                clients: engine.clients.len() as u64,
                median: percentile(50.0),
                slowest_percent: percentile(99.0),
            });
            if self.samples.len() > SAMPLES_MAX {
                self.samples.pop_front();
            }
        }
        self.last = Some(now);
    }

    /// The samples after the one with this number, or all if that was in an earlier run of the node.
    pub fn after(&self, number: u64) -> impl Iterator<Item = &Sample> {
        let number = if number > self.count { 0 } else { number };
        self.samples.iter().filter(move |sample| sample.number > number)
    }
}
