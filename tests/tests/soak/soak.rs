//! Rounds of faults under load, and what is checked after each.

use crate::faults::{Fault, FaultKind, Slowdown};
use crate::load::{Connections, ReplyWait, WriterResult, read_all, write};
use crate::service::Service;
use larder_testing::{Random, seed};
use larder_tests::cluster::{AckLevel, WriteHistory, check_histories, check_reads_and_writes};
use larder_tests::load::SetOnDrop;
use larder_tests::{WAIT_MAX, wait_long};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::{Duration, Instant};

const WRITERS: usize = 3;

/// Keys per writer and round. New keys in each round keep the lists short.
const KEYS: usize = 4;

/// The number of writes to wait for without faults.
const WRITES: usize = 100;

/// How long any client may wait for a reply.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The clients' timeout. It exceeds `ANSWER_MAX`, so that a violation shows.
const TIMEOUT: Duration = Duration::from_secs(6);

/// How long a fault lasts, in milliseconds. A paused node replies to no client for that long.
const FAULT_MS_MIN: usize = 100;
const FAULT_MS_MAX: usize = 2500;

/// A service under faults and load.
pub struct Soak<S: Service> {
    seed: u64,
    random: Random,
    begin: Instant,
    /// A timestamped log of faults and results.
    events: Vec<String>,
    /// The active faults.
    faults: Vec<Fault>,
    /// The last healthy topology: each shard's nodes, the primary first.
    shards: Vec<Vec<usize>>,
    /// What was written in each round.
    rounds: Vec<Vec<WriteHistory>>,
    service: S,
}

impl<S: Service> Soak<S> {
    pub fn new(service: S) -> Self {
        let seed = seed();
        let (random, begin) = (Random::new(seed), Instant::now());
        let (events, faults, shards, rounds) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        Self { seed, random, begin, events, faults, shards, rounds, service }
    }

    /// Runs rounds for the given time.
    pub fn run(mut self, time: Duration) {
        self.recover();
        // The time that the nodes took to start does not count.
        self.begin = Instant::now();
        while self.rounds.is_empty() || self.begin.elapsed() < time {
            self.round();
        }
        let acknowledged: usize = (0..self.rounds.len()).map(|round| self.check(round)).sum();
        self.note(format!("{acknowledged} acknowledged writes in {} rounds are there", self.rounds.len()));
    }

    fn note(&mut self, event: String) {
        let event = format!("{:7.1} s: {event}", self.begin.elapsed().as_secs_f64());
        eprintln!("{event}");
        self.events.push(event);
    }

    /// Runs writers through some faults, and checks their histories after recovery.
    fn round(&mut self) {
        let round = self.rounds.len();
        let (is_over, acknowledged) = (AtomicBool::new(false), AtomicUsize::new(0));
        let keys_of = |writer: usize| (0..KEYS).map(move |key| format!("list {round} {writer} {key}"));
        let all_keys: &[String] =
            &Vec::from_iter((0..WRITERS).flat_map(keys_of).filter(|_| self.service.has_linearizable_reads()));
        let (written, reads): (Vec<WriterResult>, _) = thread::scope(|scope| {
            let _end = SetOnDrop(&is_over);
            let (is_over, acknowledged) = (&is_over, &acknowledged);
            let writer = |writer: usize| {
                let router = self.service.nodes().cluster_client().with_timeout(TIMEOUT).at_quorum();
                let keys = keys_of(writer).collect();
                let connections = if writer == 0 { Connections::New } else { Connections::Kept };
                scope.spawn(move || write(router, connections, keys, is_over, acknowledged))
            };
            let writers: Vec<_> = (0..WRITERS).map(writer).collect();
            let router = self.service.reader().with_timeout(TIMEOUT).at_quorum();
            let reader = scope.spawn(move || read_all(router, all_keys, is_over));
            wait_for_writes(acknowledged, "before the faults");
            for _ in 0..1 + self.random.below(3) {
                if self.random.percent(30) {
                    self.slow_down_all();
                } else {
                    self.fault();
                }
            }
            self.recover();
            wait_for_writes(acknowledged, "after recovery");
            is_over.store(true, Relaxed);
            let written = writers.into_iter().map(|writer| writer.join().expect("a writer does not fail")).collect();
            (written, reader.join().expect("a reader does not fail"))
        });
        let longest = written.iter().map(|written| written.longest.clone()).max().unwrap_or_default();
        self.rounds.push(written.into_iter().flat_map(|written| written.histories).collect());
        let totals = check_reads_and_writes(&mut self.service.reader(), AckLevel::Quorum, &self.rounds[round], &reads);
        self.note(format!("round {round}: {totals}; {}", self.describe(&longest)));
        assert!(longest.time <= ANSWER_MAX, "a client had no reply for more than {ANSWER_MAX:?}");
        let earlier = self.random.below(round + 1);
        self.check(earlier);
    }

    fn describe(&self, longest: &ReplyWait) -> String {
        let begin = longest.begin.map_or(0.0, |begin| (begin - self.begin).as_secs_f64());
        format!("the longest wait for an answer was {:.1?}, from {begin:.1} s on, for {}", longest.time, longest.key)
    }

    /// Checks that all acknowledged writes of a round are present, and returns their number.
    fn check(&self, round: usize) -> usize {
        let [acknowledged, _, _] = check_histories(&mut self.service.reader(), &self.rounds[round]);
        acknowledged
    }

    /// Injects one fault for a random time. It sometimes stays active during the next ones.
    fn fault(&mut self) {
        let kind = FaultKind::any(&mut self.random, &self.service);
        if kind.loses_data() {
            self.recover();
        }
        let node = self.node_for(kind);
        let duration = self.any_duration();
        if self.faults.iter().any(|fault| fault.node == node) {
            return;
        }
        let is_primary = self.shards.iter().any(|shard| shard[0] == node);
        let part = if is_primary { "a primary" } else { "a replica" };
        self.note(format!("{kind:?} node {node}, {part}, for {duration:?}"));
        match Fault::begin(kind, node, &mut self.service) {
            Ok(fault) => self.faults.push(fault),
            Err(error) => return self.note(format!("that is not possible: {error}")),
        }
        thread::sleep(duration);
        let others_follow = self.random.percent(30);
        self.end_faults(|fault| fault.kind == FaultKind::Stop || !others_follow);
    }

    /// Slows down all nodes for a random time, on top of the active faults.
    fn slow_down_all(&mut self) {
        // The signals that slow down a single node would interfere.
        self.end_faults(|fault| fault.kind == FaultKind::SlowDown);
        let slowdown = Slowdown::any(&mut self.random, &self.service);
        let duration = self.any_duration();
        self.note(format!("{slowdown:?} on all nodes, for {duration:?}"));
        slowdown.run(duration, &self.service);
    }

    fn any_duration(&mut self) -> Duration {
        Duration::from_millis((FAULT_MS_MIN + self.random.below(FAULT_MS_MAX - FAULT_MS_MIN)) as u64)
    }

    /// Picks a node for a fault, biased towards primaries. Only replicas are slowed down.
    fn node_for(&mut self, kind: FaultKind) -> usize {
        let shard = self.random.below(self.shards.len());
        let replica = 1 + self.random.below(self.shards[shard].len() - 1);
        let is_replica = kind == FaultKind::SlowDown || self.random.percent(40);
        self.shards[shard][if is_replica { replica } else { 0 }]
    }

    fn end_faults(&mut self, is_over: impl Fn(&Fault) -> bool) {
        let (over, left) = std::mem::take(&mut self.faults).into_iter().partition(is_over);
        self.faults = left;
        let over: Vec<Fault> = over;
        over.into_iter().for_each(|fault| fault.end(&mut self.service));
    }

    /// Ends all faults and waits for recovery.
    fn recover(&mut self) {
        self.end_faults(|_| true);
        for node in self.shards.iter().flatten() {
            assert!(!self.service.nodes_mut().has_exited(*node), "node {node} exited unexpectedly");
        }
        self.service.wait_until_healthy();
        self.shards = self.service.shards();
    }
}

fn wait_for_writes(acknowledged: &AtomicUsize, when: &str) {
    let enough = acknowledged.load(Relaxed) + WRITES;
    wait_long(WAIT_MAX, &format!("writes succeed {when}"), || {
        let done = acknowledged.load(Relaxed);
        (done >= enough, format!("{done} of {enough} are acknowledged"))
    });
}

impl<S: Service> Drop for Soak<S> {
    /// The ends of the nodes' logs follow.
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("\nLARDER_TEST_REPLAY={} has failed after:\n{}\n", self.seed, self.events.join("\n"));
        }
    }
}
