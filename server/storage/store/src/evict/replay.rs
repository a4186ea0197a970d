//! Replays a request trace through this module as a node would use it, with a plain map as the store.
//!
//! This is a measurement, so it only runs on request, and best with `--release`:
//!
//! ```text
//! LARDER_TRACE=scarab-recs.txt.gz cargo test --release -p larder-store evict::replay -- --ignored --nocapture
//! ```
//! A trace is a text file, gzipped or not, with one request in each line: `key [value_bytes]`. Each request is a GET,
//! and a miss is followed by a SET.
//!
//! * `LARDER_COPIES`: interleaves this many copies with distinct keys (default 1).
//! * `LARDER_SHARES`: the memory limits in percent of all key and value bytes (10).
//! * `LARDER_OVERHEAD`: the bytes of a record in addition to 16 bytes of key and the value (20).
//! * `LARDER_META_KV=1`: draws value sizes from [`META_KV`], as for traces without sizes.

mod saved_time;

use super::duel::Duel;
use super::ghost::Ghost;
use super::load_cost::LoadCost;
use super::queues::{EvictionCandidate, Queues};
use super::{
    CandidateDecision, EvictionPass, QueueEntry, QueuePosition, QueuedRecord, RecordHash, SecondChances, USES_MAX,
    queue_of, uses,
};
use crate::load_times::LoadTimes;
use crate::{NewValue, Store, StoreOptions};
use std::collections::HashMap;
use std::io::BufRead;
use std::process::Command;
use std::time::Instant;

/// Value sizes of a large key-value cache, as (ten-thousandths of the keys, bytes), to be interpolated. From the
/// distribution `kvcache_reg` of CacheLib's cachebench, cut off at 64 KiB.
const META_KV: [(u32, u32); 22] = [
    (0, 31),
    (300, 102),
    (1000, 119),
    (2000, 135),
    (3000, 149),
    (4000, 160),
    (5000, 167),
    (6000, 173),
    (7000, 180),
    (8000, 186),
    (9000, 218),
    (9400, 322),
    (9600, 472),
    (9700, 541),
    (9800, 694),
    (9850, 756),
    (9900, 969),
    (9950, 1680),
    (9980, 4626),
    (9990, 13_009),
    (9995, 65_536),
    (10_000, 65_536),
];
const KEY: u32 = 16;

/// The stripe to evict from when the node exceeds its limit.
#[derive(Clone, Copy, Debug)]
enum Victim {
    /// The stripe that is written to.
    Own,
    /// The stripe with the lowest age among that one and this many random ones.
    LowestAge(u32),
}

struct Trace {
    /// Key and value bytes.
    requests: Vec<(u32, u32)>,
    /// Key and value bytes of all distinct keys.
    payload: u64,
}

struct Record {
    position: QueuePosition,
    bytes: u32,
    cost: LoadCost,
    f: u8,
    p: u8,
}

#[derive(Default)]
struct ReplayStripe {
    bytes: u64,
    queues: Queues,
    ghost: Ghost,
    records: HashMap<u32, Record>,
    by_entry: HashMap<QueueEntry, Vec<u32>>,
}

struct ReplayNode {
    limit: u64,
    used: u64,
    stripes: Vec<ReplayStripe>,
    duel: Option<Duel>,
    load_times: LoadTimes,
    victim: Victim,
    random: u64,
    age: f64,
    looks: u64,
    evictions: u64,
    turnovers: f64,
}

/// A 64-bit mix (SplitMix64).
fn mix(x: u64) -> u64 {
    let x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

fn name_of(key: u32, wide: bool) -> RecordHash {
    let hash = mix(u64::from(key));
    RecordHash { slot: (mix(hash) % 64) as u8, hash: (hash >> 32) as u32, wide }
}

fn drawn_size(key: u32) -> u32 {
    let drawn = (mix(u64::from(key) ^ 0x5151) >> 11) as f64 / (1u64 << 53) as f64 * 10_000.0;
    let above = META_KV.partition_point(|point| f64::from(point.0) <= drawn).min(META_KV.len() - 1);
    let ((p0, s0), (p1, s1)) = (META_KV[above - 1], META_KV[above]);
    (f64::from(s0) + (drawn - f64::from(p0)) / f64::from(p1 - p0) * (f64::from(s1) - f64::from(s0))) as u32
}

fn setting(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn read_trace(path: &str, copies: u32, meta_kv: bool) -> Trace {
    let text = if path.ends_with(".gz") {
        Command::new("gzip").args(["-dc", path]).output().expect("gzip runs").stdout
    } else {
        std::fs::read(path).expect("LARDER_TRACE names a readable file")
    };
    let mut keys = HashMap::new();
    let mut lines = Vec::new();
    for line in text.lines().map(|line| line.expect("the trace is text")) {
        let mut words = line.split_ascii_whitespace();
        let Some(key) = words.next().filter(|key| !key.starts_with('#')) else {
            continue;
        };
        let next = keys.len() as u32;
        let key = *keys.entry(key.to_owned()).or_insert(next);
        lines.push((key, words.next().and_then(|size| size.parse().ok()).filter(|_| !meta_kv)));
    }
    let distinct = keys.len() as u32;
    let copied = lines.iter().flat_map(|&(key, size)| (0..copies).map(move |copy| (key + copy * distinct, size)));
    let requests: Vec<(u32, u32)> = copied.map(|(key, size)| (key, size.unwrap_or_else(|| drawn_size(key)))).collect();
    let last: HashMap<u32, u32> = requests.iter().copied().collect();
    let payload = last.values().map(|&size| u64::from(size + KEY)).sum();
    Trace { requests, payload }
}

impl ReplayNode {
    fn new(limit: u64, stripes: usize, victim: Victim, duel: bool) -> ReplayNode {
        let duel = duel.then(|| Duel::new(limit));
        let stripes = (0..stripes).map(|_| ReplayStripe::default()).collect();
        ReplayNode {
            limit,
            used: 0,
            stripes,
            duel,
            load_times: LoadTimes::default(),
            victim,
            random: 1,
            age: 0.0,
            looks: 0,
            evictions: 0,
            turnovers: 0.0,
        }
    }

    /// Reads a key, and writes it after a miss. Returns whether it was a hit.
    fn get_or_set(&mut self, key: u32, bytes: u32, load_ms: Option<u32>) -> bool {
        let hash = mix(u64::from(key));
        let own = (mix(hash ^ 0xabcd) % self.stripes.len() as u64) as usize;
        let found = self.stripes[own].records.get_mut(&key);
        let found = found.map(|record| {
            record.p = (record.p + 1).min(USES_MAX);
            record.bytes
        });
        let mut duel = self.duel.as_mut().filter(|duel| duel.sampled(hash));
        if let Some(duel) = &mut duel {
            duel.read(hash, found);
        }
        if found.is_none() && u64::from(bytes) <= self.limit {
            if let Some(duel) = duel.filter(|duel| duel.sampled(hash)) {
                duel.write(hash, bytes);
            }
            let cost = load_ms.map_or(LoadCost::UNKNOWN, |ms| self.load_times.record(ms));
            self.insert(own, key, bytes, cost);
        }
        found.is_some()
    }

    fn insert(&mut self, own: usize, key: u32, bytes: u32, cost: LoadCost) {
        let f = uses(self.stripes[own].ghost.recall(mix(u64::from(key))));
        while self.used + u64::from(bytes) > self.limit {
            self.evict(own);
        }
        let wide = self.stripes.len() == 1;
        let stripe = &mut self.stripes[own];
        stripe.queues.catch_up(self.age);
        stripe.push(key, bytes, f, cost, wide);
        self.used += u64::from(bytes);
    }

    fn draw(&mut self) -> usize {
        self.random += 1;
        (mix(self.random) % self.stripes.len() as u64) as usize
    }

    fn victim(&mut self, own: usize) -> usize {
        let others = match self.victim {
            Victim::Own => 0,
            Victim::LowestAge(others) => others,
        };
        let mut best = own;
        for _ in 0..others {
            let other = self.draw();
            let (a, b) = (&self.stripes[best].queues, &self.stripes[other].queues);
            if !b.is_empty() && (a.is_empty() || b.age() < a.age()) {
                best = other;
            }
        }
        while self.stripes[best].queues.is_empty() {
            best = self.draw();
        }
        best
    }

    fn evict(&mut self, own: usize) {
        let victim = self.victim(own);
        let count = self.stripes.len();
        for chances in [SecondChances::Granted, SecondChances::Denied] {
            if (0..count).any(|step| self.evict_from((victim + step) % count, chances)) {
                return;
            }
        }
    }

    fn evict_from(&mut self, number: usize, chances: SecondChances) -> bool {
        let first = self.duel.as_ref().map_or(0.5, Duel::single_use_weight);
        let pass = EvictionPass { first, turnovers: self.turnovers, age_max: self.age, chances };
        let wide = self.stripes.len() == 1;
        let stripe = &mut self.stripes[number];
        while let Some(candidate) = stripe.lowest(pass, &mut self.looks) {
            let EvictionCandidate { record: seen, value, .. } = candidate;
            let key = seen.handle as u32;
            let Record { bytes, cost, .. } = stripe.take(key);
            match pass.decide(&candidate) {
                CandidateDecision::Requeue { f } => stripe.push(key, bytes, f, cost, wide),
                CandidateDecision::SecondChance(chance) => {
                    let name = name_of(key, wide);
                    let position = stripe.queues.push_second_chance(name, chance, pass.turnovers);
                    stripe.add(key, name, Record { position, bytes, cost, f: seen.uses, p: 0 });
                }
                CandidateDecision::Evict => {
                    stripe.queues.evicted(value);
                    stripe
                        .ghost
                        .resize((stripe.bytes as f64 * 0.9) as u64, (stripe.records.len() as f64 * 0.9) as usize);
                    stripe.ghost.remember(mix(u64::from(key)), seen.uses, bytes);
                    self.used -= u64::from(bytes);
                    self.turnovers += f64::from(bytes) / self.limit as f64;
                    self.age = stripe.queues.age();
                    self.evictions += 1;
                    return true;
                }
            }
        }
        stripe.queues.catch_up(self.age);
        false
    }
}

impl ReplayStripe {
    fn push(&mut self, key: u32, bytes: u32, f: u8, cost: LoadCost, wide: bool) {
        let name = name_of(key, wide);
        let position = self.queues.push(name, cost.scale(bytes), f);
        debug_assert_eq!(position.queue, queue_of(cost.scale(bytes), f));
        self.add(key, name, Record { position, bytes, cost, f, p: 0 });
    }

    /// Stores a record that has just been queued.
    fn add(&mut self, key: u32, name: RecordHash, record: Record) {
        self.bytes += u64::from(record.bytes);
        self.records.insert(key, record);
        self.by_entry.entry(name.into()).or_default().push(key);
        let ReplayStripe { queues, records, by_entry, .. } = self;
        queues.sweep(|entry, old, new| {
            let key = by_entry.get(&entry).and_then(|keys| keys.iter().find(|key| records[key].position == old));
            key.and_then(|key| records.get_mut(key)).map(|record| record.position = new).is_some()
        });
    }

    fn lowest(&mut self, pass: EvictionPass, looks: &mut u64) -> Option<EvictionCandidate> {
        let ReplayStripe { queues, records, by_entry, .. } = self;
        queues.pop_candidate(pass, |entry, position| {
            *looks += 1;
            let &key = by_entry.get(&entry)?.iter().find(|key| records[key].position == position)?;
            let record = &records[&key];
            let size = record.cost.scale(record.bytes);
            Some(QueuedRecord { size, uses: record.f, hits: record.p, handle: u64::from(key) })
        })
    }

    fn take(&mut self, key: u32) -> Record {
        let record = self.records.remove(&key).expect("the candidate is a record");
        self.bytes -= u64::from(record.bytes);
        for wide in [false, true] {
            if let Some(keys) = self.by_entry.get_mut(&QueueEntry::from(name_of(key, wide))) {
                keys.retain(|&other| other != key);
            }
        }
        record
    }
}

fn run(trace: &Trace, limit: u64, overhead: u32, stripes: usize, victim: Victim, duel: bool) {
    let mut node = ReplayNode::new(limit, stripes, victim, duel);
    let started = Instant::now();
    let (mut hits, mut hit_bytes, mut all_bytes) = (0u64, 0u64, 0u64);
    for &(key, size) in &trace.requests {
        let bytes = size + KEY + overhead;
        let hit = node.get_or_set(key, bytes, None);
        all_bytes += u64::from(bytes);
        hits += u64::from(hit);
        hit_bytes += u64::from(bytes) * u64::from(hit);
    }
    let records = node.stripes.iter().map(|stripe| stripe.queues.len()).sum::<usize>() as f64;
    let queues = node.stripes.iter().map(|stripe| stripe.queues.bytes_used()).sum::<usize>() as f64;
    let ghosts = node.stripes.iter().map(|stripe| stripe.ghost.bytes_used()).sum::<usize>() as f64;
    println!(
        "{stripes:3} stripes, {:13}, {}: {:.4}/{:.4}  {records} records, bytes each: queues {:.2}, ghost {:.2}, duel {:.2}; \
         looks an eviction {:.2}; first {}; {:.1} s",
        format!("{victim:?}"),
        if duel { "duel" } else { "0.5 " },
        hits as f64 / trace.requests.len() as f64,
        hit_bytes as f64 / all_bytes as f64,
        queues / records,
        ghosts / records,
        node.duel.as_ref().map_or(0, Duel::bytes_used) as f64 / records,
        node.looks as f64 / node.evictions as f64,
        node.duel.as_ref().map_or(0.5, Duel::single_use_weight),
        started.elapsed().as_secs_f64(),
    );
}

#[test]
#[ignore = "a measurement; needs LARDER_TRACE"]
fn measure_a_trace() {
    let path = setting("LARDER_TRACE").expect("LARDER_TRACE names a trace");
    let copies = setting("LARDER_COPIES").map_or(1, |n| n.parse().expect("LARDER_COPIES is a number"));
    let overhead = setting("LARDER_OVERHEAD").map_or(20, |n| n.parse().expect("LARDER_OVERHEAD is a number of bytes"));
    let trace = read_trace(&path, copies, setting("LARDER_META_KV").is_some());
    for share in setting("LARDER_SHARES").as_deref().unwrap_or("10").split(',') {
        let share: f64 = share.parse().expect("LARDER_SHARES are percentages");
        let limit = (trace.payload as f64 * share / 100.0) as u64;
        println!("{} requests, {share} % of {} bytes", trace.requests.len(), trace.payload);
        run(&trace, limit, overhead, 1, Victim::Own, true);
        run(&trace, limit, overhead, 256, Victim::Own, true);
        run(&trace, limit, overhead, 256, Victim::LowestAge(1), true);
        run(&trace, limit, overhead, 256, Victim::LowestAge(2), true);
        run(&trace, limit, overhead, 256, Victim::LowestAge(4), true);
        run(&trace, limit, overhead, 256, Victim::LowestAge(2), false);
    }
}

/// The hit ratio of a real store, with its holes and indexes, as the mean of three random hashers.
#[test]
#[ignore = "a measurement; needs LARDER_TRACE"]
fn measure_the_store() {
    const ROUNDS: usize = 3;
    let trace = read_trace(&setting("LARDER_TRACE").expect("LARDER_TRACE names a trace"), 1, false);
    let value = vec![b'v'; trace.requests.iter().map(|(_, len)| *len as usize).max().unwrap_or(0)];
    for share in setting("LARDER_SHARES").as_deref().unwrap_or("10").split(',') {
        let share: f64 = share.parse().expect("LARDER_SHARES are percentages");
        let memory_max = (trace.payload as f64 * share / 100.0) as u64;
        let mut hits = 0;
        for _ in 0..ROUNDS {
            let store = Store::new(StoreOptions { memory_max, ..StoreOptions::default() });
            let context = store.context(1);
            for &(number, len) in &trace.requests {
                if store.is_over() {
                    store.evict_excess(context, 1024);
                }
                let name = format!("key:{number:012}");
                let key = store.key(name.as_bytes());
                let mut keys = store.lock_one(key.place.stripe(), 0, context);
                if keys.get(key).is_some() {
                    hits += 1;
                } else {
                    keys.set(key, NewValue::Set(&value[..len as usize]), None);
                }
            }
        }
        println!("{memory_max} bytes: {:.4}", f64::from(hits) / (ROUNDS * trace.requests.len()) as f64);
    }
}

#[test]
fn striped_eviction_keeps_the_working_set_and_the_limit() {
    for victim in [Victim::Own, Victim::LowestAge(2)] {
        let mut node = ReplayNode::new(1 << 20, 16, victim, true);
        let mut hits = 0;
        for i in 0..200_000u64 {
            // Half of the requests are for a working set that fits, the rest are a scan.
            let key = if i % 2 == 0 { (mix(i) % 2_000) as u32 } else { 1_000_000 + i as u32 };
            hits += u32::from(node.get_or_set(key, 100 + key % 200, None));
            assert!(node.used <= node.limit);
        }
        assert!(hits > 90_000, "{victim:?}: {hits}");
        assert_eq!(node.used, node.stripes.iter().map(|stripe| stripe.bytes).sum::<u64>());
        assert!(node.stripes.iter().all(|stripe| stripe.queues.len() == stripe.records.len()));
    }
}
