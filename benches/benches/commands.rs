//! Commands from parsed words to replies, without sockets, in batches of 16 on a node with a million keys.

mod common;
mod node;

use common::{VALUE, key, numbers};
use criterion::Throughput;
use larder::internals::{Engine, RequestWords, User};
use node::{DEPTH, Pipeline, Worker};
use std::collections::BTreeMap;
use std::hint::black_box;
use std::time::Instant;

const KEYS: u64 = 1_000_000;

/// Batches that are generated before the measurement.
const BATCHES: usize = 4_096;

fn main() {
    let node = node::start(1);
    node::fill(&node, KEYS);
    let mut criterion = common::criterion();
    let get = |number| vec![b"GET".to_vec(), key(number).to_vec()];
    let set = |number| vec![b"SET".to_vec(), key(number).to_vec(), VALUE.to_vec()];
    let incr = |number| vec![b"INCR".to_vec(), format!("counter:{}", number % 1000).into_bytes()];
    let mset = |number| {
        let pairs = (number..number + 10).flat_map(|number| [key(number % KEYS).to_vec(), VALUE.to_vec()]);
        std::iter::once(b"MSET".to_vec()).chain(pairs).collect()
    };
    let mut group = criterion.benchmark_group("commands");
    group.throughput(Throughput::Elements(DEPTH as u64));
    bench(&mut group, &node, "GET", get);
    bench(&mut group, &node, "SET", set);
    bench(&mut group, &node, "INCR", incr);
    bench(&mut group, &node, "MSET of 10", mset);
    group.finish();
    permissions(&mut criterion, &node);
    rules(&mut criterion, &node);
    criterion.final_summary();
}

/// The check of a user with ten key patterns, of which the last one matches.
fn permissions(criterion: &mut criterion::Criterion, node: &Engine) {
    let mut user = User::new(b"user", &node.users.commands, false).expect("the name is valid");
    let patterns: Vec<String> = (0..9).map(|number| format!("~key:app{number}:*")).collect();
    let rules: Vec<&[u8]> = ["+@all", "~key:*"]
        .iter()
        .copied()
        .chain(patterns.iter().map(String::as_str))
        .map(str::as_bytes)
        .rev()
        .collect();
    user.apply_all(&rules, &node.users.commands, false).expect("the rules are valid");
    let mut group = criterion.benchmark_group("permissions");
    for name in ["GET", "SET"] {
        let info = larder::internals::table::find(name.as_bytes()).expect("the command exists");
        let key = key(7);
        let pipeline = Pipeline::new(std::iter::once(vec![name.as_bytes().to_vec(), key.to_vec(), VALUE.to_vec()]));
        let words = RequestWords { buffer: &pipeline.buffer, spans: &pipeline.requests[0].0 };
        group.bench_function(format!("{name}, ten patterns"), |bencher| {
            bencher.iter(|| black_box(&user).check(info, black_box(words), 0).expect("the last pattern matches"));
        });
    }
    group.finish();
}

/// The cost of a thousand rules that do not apply to the keys, of one rule, and of finding a rule.
fn rules(criterion: &mut criterion::Criterion, node: &Engine) {
    let prefixes: Vec<_> = (0..1000).map(|number| format!("app{}:user{}:", number % 40, number / 40)).collect();
    let policy = "lease on ttl-jitter 20%";
    let mut all: BTreeMap<String, String> = prefixes.iter().map(|prefix| (prefix.clone(), policy.to_owned())).collect();
    cost_of_rules(node, &all, "GET", |number| vec![b"GET".to_vec(), key(number).to_vec()]);
    all.insert("key:".to_owned(), policy.to_owned());
    cost_of_rules(node, &all, "GET of keys that have a rule,", |number| vec![b"GET".to_vec(), key(number).to_vec()]);
    all.remove("key:");
    cost_of_rules(node, &all, "SET", |number| vec![b"SET".to_vec(), key(number).to_vec(), VALUE.to_vec()]);
    all.insert("key:none:".to_owned(), policy.to_owned());
    node.rules.set_cluster_rules(&all);
    let mut group = criterion.benchmark_group("rule of a key");
    group.bench_function("(empty loop)", |bencher| {
        bencher.iter(|| black_box(black_box("key").as_bytes()).first() == Some(&0))
    });
    for name in ["app17:user13:1234567", "app17:users", "key:0000000000", "other:1"] {
        group.bench_function(name, |bencher| {
            bencher.iter(|| node.rules.with_rule(black_box(name.as_bytes()), |rule| rule.policy.lease))
        });
    }
    group.finish();
}

/// Alternates between runs with and without rules, because results drift by more than the cost of the rules.
fn cost_of_rules(node: &Engine, rules: &BTreeMap<String, String>, name: &str, request: impl Fn(u64) -> Vec<Vec<u8>>) {
    const PAIRS: usize = 101;
    if std::env::args().any(|arg| arg == "--test" || arg == "--list") {
        return;
    }
    let mut runner = Runner::new(node, request);
    let mut time = |rules: &BTreeMap<String, String>| {
        node.rules.set_cluster_rules(rules);
        // The first commands after the change load the new rules.
        runner.run();
        let start = Instant::now();
        (0..BATCHES).for_each(|_| runner.run());
        start.elapsed().as_secs_f64()
    };
    let mut ratios: Vec<f64> = (0..PAIRS)
        .map(|pair| {
            // The order alternates.
            let (one, other) = if pair % 2 == 0 { (&BTreeMap::new(), rules) } else { (rules, &BTreeMap::new()) };
            let (one, other) = (time(one), time(other));
            if pair % 2 == 0 { other / one } else { one / other }
        })
        .collect();
    node.rules.set_cluster_rules(&BTreeMap::new());
    ratios.sort_by(f64::total_cmp);
    let [low, median, high] = [PAIRS / 4, PAIRS / 2, PAIRS * 3 / 4].map(|at| ratios[at]);
    println!(
        "{name} with {} rules takes {median:.3} times as long as without (interquartile range of {PAIRS} pairs: {low:.3} to {high:.3})",
        rules.len()
    );
}

fn bench(
    group: &mut criterion::BenchmarkGroup<'_, criterion::measurement::WallTime>,
    node: &Engine,
    name: &str,
    request: impl Fn(u64) -> Vec<Vec<u8>>,
) {
    let mut runner = Runner::new(node, request);
    group.bench_function(format!("16 times {name}"), |bench| bench.iter(|| runner.run()));
}

/// Runs one pipeline after another.
struct Runner<'a> {
    worker: Worker<'a>,
    pipelines: Vec<Pipeline>,
    next: usize,
}

impl<'a> Runner<'a> {
    fn new(node: &'a Engine, request: impl Fn(u64) -> Vec<Vec<u8>>) -> Runner<'a> {
        let mut key_numbers = numbers(KEYS);
        let pipelines = (0..BATCHES).map(|_| Pipeline::new(key_numbers.by_ref().take(DEPTH).map(&request))).collect();
        Runner { worker: Worker::new(node, 0), pipelines, next: 0 }
    }

    fn run(&mut self) {
        self.worker.run(&self.pipelines[self.next % BATCHES]);
        self.next += 1;
    }
}
