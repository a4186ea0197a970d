//! The work of two workers on one node, against one worker, and against two nodes that share nothing.
//!
//! Each worker makes its own requests, so both cores serve. The three setups take turns, and ratios are medians over the rounds.
//! Arguments select cases by a part of their name.

#[expect(dead_code, reason = "criterion times one thread")]
mod common;
mod node;

use common::{KEY_BYTES, VALUE, key};
use larder::internals::Engine;
use larder_engine::replication::StreamPosition;
use larder_testing::Random;
use node::{DEPTH, Pipeline, Worker};
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::{Duration, Instant};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const KEYS: u64 = 1_000_000;
const WARM_UP_ROUNDS: usize = 10;
const ROUNDS: usize = 51;
const ROUND_TIME: Duration = Duration::from_millis(50);

const RULE: &str = "CACHE.RULE SET key: lease on ttl-jitter 10%";

/// A third of the keys fits.
const LIMIT: &str = "CONFIG SET maxmemory 32mb";

struct Case {
    name: &'static str,
    setup: &'static [&'static str],
    /// Whether writes go into the replication stream. No thread sends it, since that would need a third core.
    replicates: bool,
    /// Each gets a pipeline, with the same keys. `KEY` and `VALUE` are replaced.
    requests: &'static [&'static str],
}

const GET: Case = Case { name: "GET", setup: &[], replicates: false, requests: &["GET KEY"] };
const SET: Case = Case { name: "SET", requests: &["SET KEY VALUE EX 1000"], ..GET };

const CASES: &[Case] = &[
    GET,
    SET,
    Case { name: "GET with a replica", replicates: true, ..GET },
    Case { name: "SET with a replica", replicates: true, ..SET },
    Case { name: "GET under a rule", setup: &[RULE], ..GET },
    Case { name: "SET under a rule", setup: &[RULE], ..SET },
    Case { name: "GET while evicting", setup: &[LIMIT], ..GET },
    Case { name: "SET while evicting", setup: &[LIMIT], ..SET },
    Case { name: "SET while evicting by LRU", setup: &[LIMIT, "CONFIG SET maxmemory-policy allkeys-lru"], ..SET },
    Case { name: "DEL, lease and fill", setup: &[RULE], requests: &["DEL KEY", "GET KEY", SET.requests[0]], ..GET },
];

fn main() {
    let filters: Vec<String> = std::env::args().skip(1).filter(|arg| !arg.starts_with("--")).collect();
    // `cargo test --benches` runs this without the flag.
    if !std::env::args().any(|arg| arg == "--bench") {
        return;
    }
    println!("| Case | One worker | Two workers | Two nodes | Two workers / two nodes |\n|---|---|---|---|---|");
    for case in CASES.iter().filter(|case| filters.is_empty() || filters.iter().any(|part| case.name.contains(part))) {
        let nodes = [0, 1].map(|_| start(case));
        let round = |number: usize| {
            // The nodes take turns too, so that both get equally old.
            let [one, other] = [number, number + 1].map(|turn| &*nodes[turn % 2]);
            [&[one][..], &[one, one], &[one, other]].map(|nodes| rate(case, nodes))
        };
        let rounds: Vec<[f64; 3]> = (0..WARM_UP_ROUNDS + ROUNDS).map(round).skip(WARM_UP_ROUNDS).collect();
        let median = |of: fn(&[f64; 3]) -> f64| {
            let mut figures: Vec<f64> = rounds.iter().map(of).collect();
            figures.sort_by(f64::total_cmp);
            figures[ROUNDS / 2]
        };
        println!(
            "| {} | {:.0} ns | {:.2} | {:.2} | {:.2} |",
            case.name,
            median(|[one, _, _]| 1e9 / one),
            median(|[one, two, _]| two / one),
            median(|[one, _, apart]| apart / one),
            median(|[_, two, apart]| two / apart),
        );
    }
    if filters.is_empty() || filters.iter().any(|part| "the stream alone".contains(part)) {
        let node = start(&Case { replicates: true, ..SET });
        let mut nanos: Vec<f64> = (0..ROUNDS).map(|_| 1e9 / append_rate(&node)).collect();
        nanos.sort_by(f64::total_cmp);
        println!(
            "\nWith two threads that do nothing else, the stream takes a write every {:.0} ns.",
            nanos[ROUNDS / 2]
        );
    }
}

/// Writes a second that two threads add to the stream. No number of workers can exceed it.
fn append_rate(node: &Engine) -> f64 {
    let append = |name: u8| {
        // With this key, a `DEL` is about as long as the `SET`s.
        let name = [name; 120];
        let key = node.store.key(&name);
        let started = Instant::now();
        let mut writes = 0;
        while started.elapsed() < ROUND_TIME {
            for _ in 0..100 {
                node.replication.record_delete(&node.store, 0, key);
            }
            writes += 100;
        }
        f64::from(writes) / started.elapsed().as_secs_f64()
    };
    thread::scope(|threads| {
        let writers = b"ab".map(|name| threads.spawn(move || append(name)));
        writers.into_iter().map(|writer| writer.join().expect("a writer does not panic")).sum()
    })
}

fn start(case: &Case) -> Arc<Engine> {
    let node = node::start(2);
    let mut worker = Worker::new(&node, 0);
    // With compression, the node would not have to evict.
    for command in ["CONFIG SET compress-values no"].iter().chain(case.setup) {
        worker.run(&Pipeline::new(std::iter::once(words(command))));
    }
    if case.replicates {
        let position = StreamPosition { id: "0".repeat(40), offset: 0, db: None };
        node.replication.begin_replay(&node.store);
        node.replication.resume_stream(&position, false);
        node.replication.end_replay(&node.store, false);
    }
    node::fill(&node, KEYS);
    drop(worker);
    node
}

fn words(request: &str) -> Vec<Vec<u8>> {
    let word = |word: &str| match word {
        "KEY" => key(0).to_vec(),
        "VALUE" => VALUE.to_vec(),
        _ => word.into(),
    };
    request.split(' ').map(word).collect()
}

/// Requests a second, with a worker on each of these nodes.
fn rate(case: &Case, nodes: &[&Engine]) -> f64 {
    let barrier = &Barrier::new(nodes.len());
    thread::scope(|threads| {
        let spawn = |(number, &node)| threads.spawn(move || serve(case, node, number, barrier));
        let workers: Vec<_> = nodes.iter().enumerate().map(spawn).collect();
        workers.into_iter().map(|worker| worker.join().expect("a worker does not panic")).sum()
    })
}

fn serve(case: &Case, node: &Engine, number: usize, barrier: &Barrier) -> f64 {
    let mut worker = Worker::new(node, number);
    let mut pipelines: Vec<Pipeline> =
        case.requests.iter().map(|request| Pipeline::new((0..DEPTH).map(|_| words(request)))).collect();
    let mut random = Random::new(larder_store::random());
    barrier.wait();
    let started = Instant::now();
    let mut requests = 0;
    while started.elapsed() < ROUND_TIME {
        let numbers = [0; DEPTH].map(|_| random.below_u64(KEYS));
        // A worker without a socket cannot wait for the other's lease, so each gets its own keys.
        let numbers = if pipelines.len() > 1 { numbers.map(|key| key & !1 | number as u64) } else { numbers };
        for pipeline in &mut pipelines {
            for ((spans, start), number) in pipeline.requests.iter().zip(numbers) {
                let digits = &mut pipeline.buffer[start + spans[1].start as usize..][KEY_BYTES - 6..KEY_BYTES];
                digits.iter_mut().rev().fold(number, |rest, digit| {
                    *digit = b'0' + (rest % 10) as u8;
                    rest / 10
                });
            }
            worker.run(pipeline);
            requests += DEPTH;
        }
    }
    requests as f64 / started.elapsed().as_secs_f64()
}
