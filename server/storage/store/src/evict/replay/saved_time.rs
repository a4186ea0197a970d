//! Compares the load time that hits save, and the hit ratio, between `allkeys-lru` and `allkeys-larder` with and without
//! load times.
//!
//! ```text
//! LARDER_TRACES=scarab-recs.txt.gz,adaptsize.txt.gz LARDER_SHARES=3,10,30 \
//!     cargo test --release -p larder-store evict::replay::saved_time -- --ignored --nocapture
//! ```
//! The traces have no load times. So each key gets one from a [`LoadTimeDistribution`], always the same one. Traces
//! without sizes get those of [`super::META_KV`].

use super::{KEY, ReplayNode, Trace, Victim, mix, read_trace, setting};
use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

/// How load times are distributed over the keys. All are between 1 ms and 1 s.
#[derive(Clone, Copy, Debug, PartialEq)]
enum LoadTimeDistribution {
    Uniform,
    /// Median 30 ms. The natural logarithm has a standard deviation of 1.2.
    LogNormal,
    /// Nine of ten keys take about 3 ms, the others about 500 ms.
    Bimodal,
}

const DISTRIBUTIONS: [LoadTimeDistribution; 3] =
    [LoadTimeDistribution::Uniform, LoadTimeDistribution::LogNormal, LoadTimeDistribution::Bimodal];

impl LoadTimeDistribution {
    /// The load time of a key in milliseconds.
    fn load_ms(self, key: u32) -> u32 {
        let draw = |number: u64| ((mix(u64::from(key) | number << 32) >> 11) as f64 + 0.5) / (1u64 << 53) as f64;
        // The Box-Muller transform.
        let normal = || (-2.0 * draw(1).ln()).sqrt() * (std::f64::consts::TAU * draw(2)).cos();
        let ms = match self {
            LoadTimeDistribution::Uniform => 1_000.0 * draw(3),
            LoadTimeDistribution::LogNormal => 30.0 * (1.2 * normal()).exp(),
            LoadTimeDistribution::Bimodal => (if draw(3) < 0.9 { 3.0 } else { 500.0 }) * (0.3 * normal()).exp(),
        };
        ms.round().clamp(1.0, 1_000.0) as u32
    }
}

/// `allkeys-lru` without sampling.
#[derive(Default)]
struct LruCache {
    used: u64,
    /// The size and the number of the last access of each key.
    records: HashMap<u32, (u32, usize)>,
    /// The keys of all accesses since number `first`.
    accesses: VecDeque<u32>,
    first: usize,
}

impl LruCache {
    /// Reads a key, and writes it after a miss. Returns whether it was a hit.
    fn get_or_set(&mut self, key: u32, bytes: u32, limit: u64) -> bool {
        let number = self.first + self.accesses.len();
        self.accesses.push_back(key);
        let is_hit = self.records.insert(key, (bytes, number)).is_some();
        self.used += if is_hit { 0 } else { u64::from(bytes) };
        while self.used > limit {
            let oldest = self.accesses.pop_front().expect("each record was accessed");
            if let Entry::Occupied(record) = self.records.entry(oldest)
                && record.get().1 == self.first
            {
                self.used -= u64::from(record.remove().0);
            }
            self.first += 1;
        }
        is_hit
    }
}

/// The hits of a policy, and the load time that they save with each distribution.
#[derive(Clone, Copy, Default)]
struct Savings {
    hits: u64,
    saved_ms: [u64; DISTRIBUTIONS.len()],
}

/// Runs a trace. `get_or_set` returns whether a request is a hit.
fn measure(trace: &Trace, mut get_or_set: impl FnMut(u32, u32) -> bool) -> Savings {
    let mut savings = Savings::default();
    for &(key, size) in &trace.requests {
        if get_or_set(key, size + KEY + 20) {
            savings.hits += 1;
            for (saved_ms, distribution) in savings.saved_ms.iter_mut().zip(DISTRIBUTIONS) {
                *saved_ms += u64::from(distribution.load_ms(key));
            }
        }
    }
    savings
}

/// With the 256 stripes of a node, these small caches would have too few records in each.
const STRIPES: usize = 16;

/// The savings of LRU, of the policy without load times, and of the policy with each distribution.
fn compare(trace: &Trace, limit: u64) -> [Savings; 2 + DISTRIBUTIONS.len()] {
    let node = || ReplayNode::new(limit, STRIPES, Victim::LowestAge(2), true);
    let mut lru = LruCache::default();
    let mut without_load_times = node();
    let with = DISTRIBUTIONS.map(|distribution| {
        let mut node = node();
        measure(trace, |key, bytes| node.get_or_set(key, bytes, Some(distribution.load_ms(key))))
    });
    let lru = measure(trace, |key, bytes| lru.get_or_set(key, bytes, limit));
    let without_load_times = measure(trace, |key, bytes| without_load_times.get_or_set(key, bytes, None));
    [lru, without_load_times, with[0], with[1], with[2]]
}

#[test]
#[ignore = "a measurement; needs LARDER_TRACES"]
fn measure_saved_time() {
    let (mut times, mut ratios) = (String::new(), String::new());
    for path in setting("LARDER_TRACES").expect("LARDER_TRACES names traces").split(',') {
        let trace = read_trace(path, 1, false);
        let name = path.rsplit('/').next().and_then(|name| name.split('.').next()).unwrap_or(path);
        let all = measure(&trace, |_, _| true);
        for share in setting("LARDER_SHARES").as_deref().unwrap_or("10").split(',') {
            let limit = trace.payload as f64 * share.parse::<f64>().expect("LARDER_SHARES are percentages") / 100.0;
            let found = compare(&trace, limit as u64);
            let [lru, without_load_times, ..] = found;
            let percent = |part: u64, all: u64| format!(" {:.1} |", 100.0 * part as f64 / all as f64);
            times += &format!("| {name}, {share} % |");
            ratios += &format!("| {name}, {share} % |");
            for (number, with) in found[2..].iter().enumerate() {
                let saved = [lru, without_load_times, *with]
                    .map(|savings| percent(savings.saved_ms[number], all.saved_ms[number]));
                times += &saved.concat();
            }
            ratios += &found.map(|savings| percent(savings.hits, all.hits)).concat();
            times.push('\n');
            ratios.push('\n');
        }
    }
    println!("Load time saved, in percent. For each of {DISTRIBUTIONS:?}: LRU, without load times, with them\n{times}");
    println!("Hit ratio, in percent. LRU, without load times, with those of {DISTRIBUTIONS:?}\n{ratios}");
}

/// The memory for half of the popular keys of [`mixed_trace`].
const MIXED_LIMIT: u64 = 400_000;

/// Half of the requests are for equally popular keys, the rest are for keys that are never read again.
fn mixed_trace() -> Trace {
    let key =
        |number: u64| if number.is_multiple_of(2) { (mix(number) % 6_000) as u32 } else { 1_000_000 + number as u32 };
    let requests = (0..60_000).map(|number| (key(number), 100)).collect();
    Trace { requests, payload: 0 }
}

#[test]
fn equal_load_times_change_no_decision() {
    let trace = mixed_trace();
    let node = || ReplayNode::new(MIXED_LIMIT, 16, Victim::LowestAge(2), true);
    let (mut without_load_times, mut aware) = (node(), node());
    for &(key, bytes) in &trace.requests {
        assert_eq!(without_load_times.get_or_set(key, bytes, None), aware.get_or_set(key, bytes, Some(30 + key % 20)));
    }
}

#[test]
fn a_wrong_load_time_keeps_an_unused_key_for_16_turnovers() {
    let mut node = ReplayNode::new(100_000, 1, Victim::Own, false);
    (0..1_000).for_each(|key| _ = node.get_or_set(key, 100, Some(10)));
    node.get_or_set(1_000, 100, Some(60_000));
    let turnovers = (2..).take_while(|turnover| {
        (0..1_000).for_each(|key| _ = node.get_or_set(turnover * 1_000 + key, 100, Some(10)));
        node.stripes[0].records.contains_key(&1_000)
    });
    let turnovers = turnovers.count();
    assert!((14..=17).contains(&turnovers), "{turnovers}");
}

#[test]
fn load_times_in_eviction_save_load_time() {
    let [lru, without_load_times, _, log_normal, bimodal] = compare(&mixed_trace(), MIXED_LIMIT);
    for (number, aware) in [(1, log_normal), (2, bimodal)] {
        let saved = [lru, without_load_times, aware].map(|savings| savings.saved_ms[number]);
        assert!(saved[2] > saved[1] + saved[1] / 10 && saved[1] > saved[0], "{number}: {saved:?}");
    }
}
