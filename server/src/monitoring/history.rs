//! The recent past of the node, so that the dashboard shows what happened before it was opened.

use super::failures::{Failures, spared_reads, stat};
use larder_engine::Engine;
use larder_observe::histogram::Distribution;
use larder_observe::trouble::Trouble;
use larder_operations::room;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How often a sample is taken.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// The number of samples that are kept: those of the last 15 minutes.
const SAMPLES_MAX: usize = 450;

/// The number of samples over which the share of failures is taken: those of the last 20 seconds.
const RECENT_SAMPLES: usize = 10;

/// What is known of one interval. Rates are per second, and latencies in microseconds.
#[derive(Clone, Debug, Default, PartialEq)]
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
    /// Failed requests, and the most frequent error codes.
    pub errors: f64,
    pub error_kinds: Vec<String>,
    /// The values that were loaded after a miss, and those among them that another client had loaded too.
    pub loads: f64,
    pub duplicate_loads: f64,
    /// Requests to all origins, the keys that they loaded, and the reads that needed no load.
    pub origin_requests: f64,
    pub loaded_keys: f64,
    pub spared_reads: f64,
}

/// The numbers of an origin with their names.
type OriginStats = Vec<(String, u64)>;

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
    first_loads: u64,
    duplicate_loads: u64,
    replica_write_delays: u64,
    refused_writes: u64,
    latency: Distribution,
    failures: Failures,
    /// The statistics of each origin, by its name.
    origins: BTreeMap<String, OriginStats>,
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
            first_loads: engine.store.activity.first_loads.get(),
            duplicate_loads: engine.store.activity.duplicate_loads.get(),
            replica_write_delays: engine.stats.replica_write_delays.load(Relaxed),
            refused_writes: engine.stats.refused_writes.load(Relaxed),
            latency: engine.stats.total_latency(),
            failures: Failures::of_requests(engine),
            origins: engine.features.loader.iter().flat_map(|loader| loader.stats()).collect(),
        }
    }

    /// How the statistics of each origin have grown since an earlier state.
    fn origins_since(&self, earlier: &Counters) -> Vec<(&str, OriginStats)> {
        let mut grown = Vec::new();
        for (origin, stats) in &self.origins {
            let before = earlier.origins.get(origin).map(Vec::as_slice).unwrap_or_default();
            let added = stats.iter().map(|(name, count)| (name.clone(), count.saturating_sub(stat(before, name))));
            grown.push((origin.as_str(), added.collect()));
        }
        grown
    }
}

#[derive(Default)]
pub struct History {
    /// The counters at the latest samples, oldest first.
    recent: VecDeque<Counters>,
    samples: VecDeque<Sample>,
    count: u64,
}

impl History {
    /// Takes a sample. The first call only notes where to count from.
    pub fn sample(&mut self, engine: &Engine) {
        let now = Counters::read(engine);
        if let Some(last) = self.recent.back() {
            let seconds = (now.steady_ms.saturating_sub(last.steady_ms) as f64 / 1000.0).max(0.001);
            // CONFIG RESETSTAT resets the counters.
            let rate = |now: u64, then: u64| now.saturating_sub(then) as f64 / seconds;
            let latency = now.latency.since(&last.latency);
            let percentile = |percent| (latency.calls() > 0).then(|| latency.percentile_micros(percent));
            let failures = now.failures.since(&last.failures);
            let origins = now.origins_since(last);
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
                errors: failures.count() as f64 / seconds,
                error_kinds: failures.leading_kinds().into_iter().map(|(kind, _)| kind).collect(),
                loads: rate(now.first_loads + now.duplicate_loads, last.first_loads + last.duplicate_loads),
                duplicate_loads: rate(now.duplicate_loads, last.duplicate_loads),
                origin_requests: origins.iter().map(|(_, stats)| stat(stats, "requests") as f64 / seconds).sum(),
                loaded_keys: origins.iter().map(|(_, stats)| stat(stats, "loads") as f64 / seconds).sum(),
                spared_reads: origins.iter().map(|(_, stats)| spared_reads(stats) as f64 / seconds).sum(),
            });
            if self.samples.len() > SAMPLES_MAX {
                self.samples.pop_front();
            }
        }
        self.recent.push_back(now);
        if self.recent.len() > RECENT_SAMPLES {
            self.recent.pop_front();
        }
    }

    /// The trouble of recent requests, which failed or were delayed, and that of each origin whose recent loads failed.
    pub(super) fn recent_trouble(&self, engine: &Engine) -> (Vec<Trouble>, Vec<Trouble>) {
        let Some(earlier) = self.recent.front() else { return (Vec::new(), Vec::new()) };
        let now = Counters::read(engine);
        let seconds = now.steady_ms.saturating_sub(earlier.steady_ms).div_ceil(1000);
        let mut of_requests = Vec::from_iter(now.failures.since(&earlier.failures).trouble("requests", seconds));
        let delays = now.replica_write_delays.saturating_sub(earlier.replica_write_delays);
        if delays > 0 {
            let detail = format!("Delays in the last {seconds} s: {delays}. The log names the replica.");
            of_requests.push(Trouble::new("writes wait for a slow replica", detail));
        }
        if now.refused_writes > earlier.refused_writes {
            of_requests.push(Trouble::new("writes are refused", room::remedy(engine.store.eviction())));
        }
        let origins = now.origins_since(earlier);
        let of_loads = origins
            .iter()
            .filter_map(|(name, stats)| Failures::of_loads(stats).trouble(&format!("loads from {name}"), seconds));
        (of_requests, of_loads.collect())
    }

    /// The samples after the one with this number, or all if that was in an earlier run of the node.
    pub fn after(&self, number: u64) -> impl Iterator<Item = &Sample> {
        let number = if number > self.count { 0 } else { number };
        self.samples.iter().filter(move |sample| sample.number > number)
    }
}
