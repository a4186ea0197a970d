//! A thousand tasks read changing rows through a cache while nodes are killed and added, and slots move.

use crate::client::{alone, options_for};
use larder_client::{Cache, Client};
use larder_testing::{Random, seed};
use larder_tests::cluster::Cluster;
use larder_tests::{FaultProxy, Node, check_duration, is_long, runtime, wait_until};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const ROWS: u64 = 60;
const TASKS: u64 = 1000;
const PROCESSES: usize = 2;
const TTL: Duration = Duration::from_secs(2);
const QUERY: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(5);
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The client tries the server at most twice before it loads a value directly.
const CALL_MAX: Duration = Duration::from_secs(5 + 2 * 2 + 1);

/// The maximum age of a value: the near cache's bound, plus allowances for a query and a busy machine.
const AGE_MAX: Duration = Duration::from_millis(1000 + 500);

/// The database: rows that have versions.
#[derive(Default)]
struct Row {
    version: AtomicU64,
    /// When the invalidation for each version completed.
    settled: Mutex<Vec<Instant>>,
    queries: AtomicU64,
    /// The loads in flight, by the latest invalidated version at their start.
    loading: Mutex<Vec<usize>>,
    /// Loads that began while another was under way since the same change.
    redundant: AtomicU64,
}

struct ChaosWorkload {
    rows: Vec<Row>,
    stop: AtomicBool,
    reads: AtomicU64,
}

/// A value encodes its row and version.
fn value(row: u64, version: u64) -> u64 {
    row * 1_000_000 + version
}

impl ChaosWorkload {
    fn new() -> Arc<Self> {
        let rows = (0..ROWS).map(|_| Row { settled: Mutex::new(vec![Instant::now()]), ..Row::default() }).collect();
        Arc::new(Self { rows, stop: AtomicBool::new(false), reads: AtomicU64::new(0) })
    }

    fn redundant(&self) -> u64 {
        self.rows.iter().map(|row| row.redundant.load(Relaxed)).sum()
    }

    fn print(&self) {
        let sum = |count: fn(&Row) -> &AtomicU64| self.rows.iter().map(|row| count(row).load(Relaxed)).sum::<u64>();
        println!(
            "{} reads, {} changes, {} queries, {} of them redundant",
            self.reads.load(Relaxed),
            sum(|row| &row.version),
            sum(|row| &row.queries),
            self.redundant()
        );
    }

    async fn query(self: Arc<Self>, number: u64) -> Result<u64, std::io::Error> {
        let row = &self.rows[number as usize];
        row.queries.fetch_add(1, Relaxed);
        let known = row.settled.lock().unwrap().len();
        let version = row.version.load(Relaxed);
        // While an invalidation is in flight, it may cancel one load and let another start.
        let is_settled = version as usize + 1 == known;
        let is_redundant = is_settled && row.loading.lock().unwrap().contains(&known);
        row.redundant.fetch_add(u64::from(is_redundant), Relaxed);
        if is_settled {
            row.loading.lock().unwrap().push(known);
        }
        tokio::time::sleep(QUERY).await;
        if is_settled {
            let mut loading = row.loading.lock().unwrap();
            let own = loading.iter().position(|other| *other == known).expect("it was inserted");
            loading.swap_remove(own);
        }
        Ok(value(number, version))
    }

    /// Reads row after row, and checks that each is that row and not too old.
    async fn read(self: Arc<Self>, cache: Cache<u64>, first: u64) {
        let mut number = first % ROWS;
        while !self.stop.load(Relaxed) {
            let asked_at = Instant::now();
            let workload = Arc::clone(&self);
            let seen =
                cache.get_or_load(number, move || workload.query(number)).await.unwrap().expect("there is a row");
            check_duration("a read", asked_at.elapsed(), CALL_MAX);
            self.check(number, seen, asked_at);
            self.reads.fetch_add(1, Relaxed);
            number = (number + 7) % ROWS;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Checks that a value belongs to the row and was at most `AGE_MAX` stale when the read began.
    fn check(&self, number: u64, seen: u64, asked_at: Instant) {
        let (row, version) = (seen / 1_000_000, seen % 1_000_000);
        assert_eq!(row, number, "the value belongs to another row");
        let settled = self.rows[number as usize].settled.lock().unwrap();
        if let Some(overtaken) = settled.get(version as usize + 1) {
            let age = asked_at.saturating_duration_since(*overtaken);
            check_duration("an invalidation", age, AGE_MAX);
        }
    }

    /// Updates rows, and retries each invalidation until it succeeds.
    async fn write(self: Arc<Self>, cache: Cache<u64>) {
        let mut number = 0;
        while !self.stop.load(Relaxed) {
            let row = &self.rows[number as usize];
            row.version.fetch_add(1, Relaxed);
            while cache.remove(number).await.is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            row.settled.lock().unwrap().push(Instant::now());
            number = (number + 1) % ROWS;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

async fn cache(server: SocketAddr, is_near: bool) -> Cache<u64> {
    let client = Client::connect_with(options_for(server)).await.unwrap();
    // A timeout causes an error or a duplicate load, so only runs that judge speed may come near one.
    let slack = if is_long() { 1 } else { 10 };
    let cache = client.cache("row:").ttl(TTL).timeout(slack * TIMEOUT).server_timeout(slack * SERVER_TIMEOUT);
    let cache = if is_near { cache.near(1 << 20).near_age_max(Duration::from_secs(1)) } else { cache };
    cache.build().await.unwrap()
}

/// Reads and writes until the workload is stopped.
async fn run_workload(workload: Arc<ChaosWorkload>, server: SocketAddr) {
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..PROCESSES {
        let cache = cache(server, true).await;
        (0..TASKS / PROCESSES as u64).for_each(|first| {
            tasks.spawn(Arc::clone(&workload).read(cache.clone(), first));
        });
    }
    tasks.spawn(Arc::clone(&workload).write(cache(server, false).await));
    while let Some(ended) = tasks.join_next().await {
        // The first task that fails stops the others.
        workload.stop.store(true, Relaxed);
        ended.unwrap();
    }
}

/// Begins to read and write through a server, in another thread.
fn begin(server: SocketAddr) -> (Arc<ChaosWorkload>, JoinHandle<()>) {
    let workload = ChaosWorkload::new();
    let runner = std::thread::spawn({
        let workload = Arc::clone(&workload);
        move || runtime::run_on_threads(run_workload(workload, server))
    });
    (workload, runner)
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn values_stay_correct_and_fresh_through_failover_and_resharding() {
    let _alone = alone();
    let mut cluster = Cluster::start(6, &[("--cluster-replicas", "2"), ("--durability", "quorum")]);
    let (workload, runner) = begin(cluster.address(0));
    let wait_for_reads = |cluster: &Cluster| {
        let so_far = workload.reads.load(Relaxed);
        let is_further = || workload.reads.load(Relaxed) > so_far + 50 * TASKS;
        cluster.wait_until("reading continues", |_| is_further() || workload.stop.load(Relaxed));
    };
    wait_for_reads(&cluster);
    assert_eq!(workload.redundant(), 0, "duplicate loads without any fault");
    let first = cluster.primary_of("row:1");
    cluster.kill(first);
    cluster.wait_until("another node is the primary", |cluster| cluster.primary_of("row:1") != first);
    wait_for_reads(&cluster);
    cluster.run(first);
    let node = cluster.add();
    cluster.run(node);
    cluster.wait_until_healthy();
    wait_for_reads(&cluster);
    workload.stop.store(true, Relaxed);
    runner.join().expect("no task has failed");
    workload.print();
}

#[test]
fn truncated_replies_never_reach_a_caller() {
    const CUTS: u64 = 40;
    let _alone = alone();
    let node = Node::start();
    let link = FaultProxy::to(node.address());
    let (workload, runner) = begin(link.address());
    let mut random = Random::new(seed());
    wait_until("all read", || workload.reads.load(Relaxed) > TASKS);
    for _ in 0..CUTS {
        let so_far = workload.reads.load(Relaxed);
        // A reply has about fifty bytes, and many requests are in flight.
        link.cut_after(1 + random.below(5000) as u64);
        wait_until("the connections are cut and reading continues", || {
            !link.is_waiting() && workload.reads.load(Relaxed) > so_far + TASKS || workload.stop.load(Relaxed)
        });
    }
    workload.stop.store(true, Relaxed);
    runner.join().expect("no task has failed");
    workload.print();
    // A cut can lose a lease, which causes one more load.
    let redundant = workload.redundant();
    assert!(redundant <= CUTS, "{redundant} duplicate loads");
}
