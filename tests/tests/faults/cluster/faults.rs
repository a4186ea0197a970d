//! Durability and read guarantees under random network, node and clock faults.

use crate::cluster::load::StopOnDrop;
use crate::cluster::{alone, under_load};
use larder_testing::{Random, seed, setting};
use larder_tests::cluster::{
    AckLevel, CheckTotals, Cluster, ClusterClient, ListReads, Network, NodeLine, Route, SHORT_NODE_TIMEOUT,
    WriteHistory, check_histories, check_losses, check_reads_and_writes, on_a_network, read,
};
use larder_tests::{WAIT_MAX, check_duration, runs, wait_long};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::{Duration, Instant};

const NODES: usize = 6;
const WRITERS: usize = 3;
const READERS: usize = 2;
/// Keys per writer and round. New keys in each round keep the lists short.
const KEYS: usize = 4;

/// The pause between two commands of one client, which leaves the nodes CPU time for cluster traffic.
const PAUSE: Duration = Duration::from_millis(2);

/// How long clients wait for a reply.
const WAIT: Duration = Duration::from_millis(700);

/// How long writes to a slot may fail when its primary is partitioned. It allows for a slow machine and split votes.
/// The measured gap is printed.
const GAP_MAX: Duration = Duration::from_secs(10);

/// The number of writes to wait for without faults.
const WRITES: usize = 100;

const ONE_REPLICA: &[(&str, &str)] = &[("--cluster-replicas", "1"), SHORT_NODE_TIMEOUT];

/// How long a fault lasts, in milliseconds. About half of them outlast the default `cluster-node-timeout`.
const FAULT_MS_MIN: usize = 100;
const FAULT_MS_MAX: usize = 6000;

/// Injects a fault and returns its description.
type InjectFault = fn(&mut FaultRun<'_>) -> String;

/// All faults, with their relative weights.
const FAULTS: &[(&str, usize, InjectFault)] = &[
    ("a node alone", 3, |faults| faults.cut_off()),
    ("halves", 3, |faults| faults.halve()),
    ("a bridge", 2, |faults| faults.bridge()),
    ("one direction", 3, |faults| faults.cut_one_direction()),
    ("one link", 1, |faults| faults.cut_link()),
    ("a node without clients", 1, |faults| faults.cut_from_clients()),
    ("slow links", 2, |faults| faults.slow_down()),
    ("all links between nodes are slow", 1, |faults| faults.slow_down_all()),
    ("slow syncs", 2, |faults| faults.delay_syncs()),
    ("all are throttled", 2, |faults| faults.throttle_all()),
    ("all are paused", 2, |faults| faults.pause_all()),
    ("lossy links", 2, |faults| faults.lose_some()),
    ("a primary is paused", 2, |faults| faults.pause_primary()),
    ("a replica is paused", 1, |faults| faults.pause_replica()),
    ("a node is killed", 3, |faults| faults.kill()),
    ("two are killed", 1, |faults| faults.kill_two()),
    ("a clock jumps", 3, |faults| faults.set_clock()),
];

/// The name of the fault that is injected between rounds.
const ALL_KILLED: &str = "all are killed";

#[test]
#[cfg_attr(any(missing = "namespaces", missing = "ip"), ignore = "needs namespaces and ip")]
fn a_primary_that_is_cut_off_is_replaced_and_becomes_a_replica() {
    cut_off_primaries(&[("reaches nobody", [Route::CUT, Route::CUT])]);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_primary_that_is_cut_off_in_one_direction_is_replaced_and_becomes_a_replica() {
    cut_off_primaries(&[("cannot send", [Route::CUT, Route::OPEN]), ("cannot receive", [Route::OPEN, Route::CUT])]);
}

/// Each cut has a name, and the outbound and inbound routes between the primary and each other node.
fn cut_off_primaries(cuts: &[(&str, [Route; 2])]) {
    let _permit = under_load();
    on_a_network(NODES, |network| {
        let mut cluster = Cluster::prepare_on(network, ONE_REPLICA);
        cluster.run_until_settled();
        for &(name, [there, back]) in cuts {
            cluster.wait_until_healthy();
            let old = cluster.primary_of("key");
            let new = cluster.replicas_of(old)[0];
            let mut router = cluster.cluster_client().with_timeout(WAIT);
            router.call(WAIT_MAX, &["SET", "key", "before"]);
            for other in (0..NODES).filter(|node| *node != old) {
                network.set(old, other, there);
                network.set(other, old, back);
            }
            let mut gap = Duration::ZERO;
            cluster.wait_until("the replica is promoted", |cluster| {
                gap = gap.max(router.call(WAIT_MAX, &["SET", "key", name]).1);
                let seen = cluster.status_of(new);
                seen.is_some_and(|seen| seen.at(cluster.address(new).port()).is_some_and(|line| !line.slots.is_empty()))
            });
            gap = gap.max(router.call(WAIT_MAX, &["SET", "key", "after"]).1);
            eprintln!("a primary {name}: no writes for {gap:?}");
            check_duration("the failover", gap, GAP_MAX);
            cluster.client(old).check_matches("GET key", "CLUSTERDOWN *");
            network.heal();
            cluster.wait_until_healthy();
            assert_eq!(cluster.replicas_of(new), [old]);
            cluster.client(new).check("GET key", "after");
        }
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_primary_that_reaches_its_replica_alone_keeps_serving() {
    let _permit = under_load();
    on_a_network(NODES, |network| {
        let mut cluster = Cluster::prepare_on(network, ONE_REPLICA);
        cluster.run_until_settled();
        let primary = cluster.primary_of("key");
        let replica = cluster.replicas_of(primary)[0];
        for other in (0..NODES).filter(|node| ![primary, replica].contains(node)) {
            network.set(primary, other, Route::CUT);
            network.set(other, primary, Route::CUT);
        }
        let mut client = cluster.client(primary);
        // Twice `cluster-node-timeout`.
        for _ in 0..60 {
            client.check("SET key value", "OK");
            thread::sleep(Duration::from_millis(100));
        }
        network.heal();
        cluster.wait_until_healthy();
        assert_eq!(cluster.replicas_of(primary), [replica]);
    });
}

#[test]
#[cfg_attr(any(missing = "namespaces", missing = "ip"), ignore = "needs namespaces and ip")]
fn quorum_writes_survive_packet_loss_and_jumps_of_clocks() {
    let _permit = under_load();
    on_a_network(3, |network| {
        let mut cluster = Cluster::prepare_on(network, &[("--cluster-replicas", "2")]);
        cluster.run_until_settled();
        let mut router = cluster.cluster_client().at_quorum();
        let mut history = WriteHistory::new("list".to_owned());
        network.set_between_nodes(Route::lossy(5));
        for (node, millis) in [(0, 3_600_000), (1, -3_600_000), (0, 0)] {
            cluster.set_clock(node, millis);
            for _ in 0..10 {
                cluster.wait_until("a write is acknowledged", |_| history.append(&mut router));
            }
        }
        network.heal();
        cluster.wait_until_healthy();
        cluster.kill(cluster.primary_of("list"));
        check_histories(&mut router, &[history]);
    });
}

/// How long a primary and its replica do not reach each other.
const CUTS_BETWEEN: &[u64] = &[300, 700, 1200, 2200, 4000, 7000];

/// How long `quorum` writes may still fail after the partition heals. The measured time is printed.
const RECOVERY_MAX: Duration = Duration::from_millis(1500);

#[test]
#[ignore = "timed; tests/long runs it"]
fn quorum_writes_resume_soon_after_the_replica_is_reachable() {
    let _permit = under_load();
    on_a_network(NODES, |network| {
        let mut cluster = Cluster::prepare_on(network, ONE_REPLICA);
        cluster.run_until_settled();
        let primary = cluster.primary_of("key");
        let replica = cluster.replicas_of(primary)[0];
        let full_resyncs = |cluster: &Cluster| {
            let info = cluster.client(primary).call("INFO stats");
            let info = String::from_utf8_lossy(info.as_bytes().expect("INFO returns a string")).into_owned();
            info.lines().find(|line| line.starts_with("sync_full:")).map(str::to_owned)
        };
        let before = full_resyncs(&cluster);
        let mut router = cluster.cluster_client().with_timeout(WAIT).at_quorum();
        let mut longest = Duration::ZERO;
        for duration in CUTS_BETWEEN.iter().copied().map(Duration::from_millis) {
            router.call(WAIT_MAX, &["SET", "key", "before"]);
            network.set_both(primary, replica, Route::CUT);
            let begin = Instant::now();
            while begin.elapsed() < duration {
                // Keep writing, so that TCP has something to retransmit.
                let left = duration.saturating_sub(begin.elapsed());
                cluster.client(primary).call("SET key meanwhile");
                thread::sleep(left.min(Duration::from_millis(20)));
            }
            network.set_both(primary, replica, Route::OPEN);
            let (_, beyond) = router.call(WAIT_MAX, &["SET", "key", "after"]);
            eprintln!("{duration:?} without the replica: no writes at quorum for {beyond:?} beyond");
            longest = longest.max(beyond);
            cluster.wait_until_healthy();
        }
        assert_eq!(cluster.primary_of("key"), primary);
        assert_eq!(full_resyncs(&cluster), before, "the replica needs no full resync");
        assert!(longest <= RECOVERY_MAX, "too slow: {longest:?}");
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn faults_lose_nothing_that_a_quorum_acknowledged_or_showed() {
    let _permit = under_load();
    on_a_network(NODES, |network| FaultRun::run(network, 1, AckLevel::Quorum, Duration::from_secs(runs(25))));
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn faults_lose_only_unreplicated_async_writes() {
    let _permit = under_load();
    on_a_network(NODES, |network| FaultRun::run(network, 1, AckLevel::Async, Duration::from_secs(runs(8))));
}

#[test]
#[ignore = "takes ten minutes, or LARDER_TEST_MINUTES; tests/long runs it"]
fn many_faults() {
    let _alone = alone();
    let minutes = setting("LARDER_TEST_MINUTES").unwrap_or(10);
    for (replicas, ack_level, tenths) in [(1, AckLevel::Quorum, 5), (2, AckLevel::Quorum, 4), (1, AckLevel::Async, 1)] {
        on_a_network(NODES, |network| {
            FaultRun::run(network, replicas, ack_level, Duration::from_secs(minutes * 6 * tenths))
        });
    }
}

/// A cluster, its network, and the active faults.
struct FaultRun<'a> {
    network: &'a Network,
    cluster: Cluster,
    ack_level: AckLevel,
    random: Random,
    begin: Instant,
    /// Replicas per shard.
    replicas: usize,
    /// The last healthy topology: each primary followed by its replicas.
    shards: Vec<Vec<usize>>,
    paused: Vec<usize>,
    is_throttled: bool,
    /// Whether a node was killed in this round. The loss of writes that only it had cannot be reported.
    has_killed: bool,
    /// Elements that nodes reported as lost, each with its key.
    reported_lost: BTreeSet<(String, String)>,
    counts: BTreeMap<&'static str, usize>,
}

impl<'a> FaultRun<'a> {
    /// Runs rounds for the given time and prints the totals.
    #[track_caller]
    fn run(network: &'a Network, replicas: usize, ack_level: AckLevel, time: Duration) {
        let seed = seed();
        let mut cluster =
            Cluster::prepare_on(network, &[("--cluster-replicas", &replicas.to_string()), SHORT_NODE_TIMEOUT]);
        cluster.give_slow_disks();
        cluster.run_all();
        let (random, begin) = (Random::new(seed), Instant::now());
        let (shards, paused, counts) = (Vec::new(), Vec::new(), BTreeMap::new());
        let (has_killed, reported_lost) = (false, BTreeSet::new());
        let mut faults = Self {
            network,
            cluster,
            ack_level,
            random,
            begin,
            replicas,
            shards,
            paused,
            is_throttled: false,
            has_killed,
            reported_lost,
            counts,
        };
        faults.recover();
        // The time that the nodes took to start does not count.
        faults.begin = Instant::now();
        let (mut sum, mut rounds) = (CheckTotals::default(), 0);
        while rounds == 0 || faults.begin.elapsed() < time {
            sum.add(faults.round(rounds));
            rounds += 1;
        }
        eprintln!(
            "{ack_level:?}, replicas: {replicas}, seed {seed}: {rounds} rounds in {:.0?}",
            faults.begin.elapsed()
        );
        eprintln!("{:?}", faults.counts);
        eprintln!("{sum}");
        assert!(sum.acknowledged >= rounds * 2 * WRITES, "{sum}");
    }

    /// Runs writers and readers through some faults, and checks their histories after recovery.
    fn round(&mut self, round: usize) -> CheckTotals {
        self.has_killed = false;
        let keys = |writer: usize| (0..KEYS).map(move |key| format!("list {round} {writer} {key}"));
        let (stop, acknowledged) = (AtomicBool::new(false), AtomicUsize::new(0));
        let (histories, reads) = thread::scope(|scope| {
            let _ending = StopOnDrop(&stop);
            let (stop, acknowledged) = (&stop, &acknowledged);
            let router = || match self.ack_level {
                AckLevel::Async => self.cluster.cluster_client().with_timeout(WAIT),
                AckLevel::Quorum => self.cluster.cluster_client().with_timeout(WAIT).at_quorum(),
            };
            let writer = |writer: usize| {
                let (router, keys) = (router(), keys(writer).collect());
                scope.spawn(move || write(router, keys, stop, acknowledged))
            };
            let writers: Vec<_> = (0..WRITERS).map(writer).collect();
            let reader = |reader: usize| {
                let (router, keys) = (router(), (0..WRITERS).flat_map(keys).collect());
                let random = Random::new(reader as u64);
                scope.spawn(move || read_to_the_end(router, keys, random, stop))
            };
            let readers: Vec<_> = (0..READERS).map(reader).collect();
            let wait_for_writes = |when: &str| {
                let enough = acknowledged.load(Relaxed) + WRITES;
                wait_long(WAIT_MAX, &format!("writes succeed {when}"), || {
                    let done = acknowledged.load(Relaxed);
                    (done >= enough, format!("{done} of {enough} are acknowledged"))
                });
            };
            wait_for_writes("before the faults");
            for _ in 0..1 + self.random.below(3) {
                self.fault();
                // Some faults come on top of others.
                if self.random.percent(70) {
                    self.end_faults();
                }
            }
            self.recover();
            wait_for_writes("after recovery");
            stop.store(true, Relaxed);
            let histories: Vec<WriteHistory> =
                writers.into_iter().flat_map(|writer| writer.join().expect("a writer does not fail")).collect();
            let mut reads = ListReads::new();
            for reader in readers {
                for (key, more) in reader.join().expect("a reader does not fail") {
                    reads.entry(key).or_default().extend(more);
                }
            }
            (histories, reads)
        });
        let gap = histories.iter().map(WriteHistory::gap).max().unwrap_or_default();
        let sum = check_reads_and_writes(&mut self.cluster.cluster_client(), self.ack_level, &histories, &reads);
        self.log_event(&format!("round {round}: {sum}; no writes to one key for {gap:.1?} at most"));
        if self.ack_level == AckLevel::Async {
            self.reported_lost.extend(self.cluster.reported_lost_writes());
            let is_all = !self.has_killed;
            let (gone, reported) =
                check_losses(&mut self.cluster.cluster_client(), &histories, &self.reported_lost, is_all);
            self.log_event(&format!("round {round}: {gone} writes lost, {reported} of them reported"));
        }
        if self.random.percent(20) {
            self.kill_all();
            let after = check_reads_and_writes(&mut self.cluster.cluster_client(), self.ack_level, &histories, &reads);
            assert_eq!(after.lost, sum.lost, "nothing that was saved is lost");
        }
        sum
    }

    fn log_event(&self, what: &str) {
        eprintln!("{:7.1} s: {what}", self.begin.elapsed().as_secs_f64());
    }

    /// Injects one fault and waits for a random time.
    fn fault(&mut self) {
        let total: usize = FAULTS.iter().map(|(_, share, _)| share).sum();
        let mut at = self.random.below(total);
        let kind = FAULTS.iter().find(|(_, share, _)| {
            let is_it = at < *share;
            at = at.saturating_sub(*share);
            is_it
        });
        let (name, _, inject) = kind.expect("shares add up");
        *self.counts.entry(name).or_default() += 1;
        let details = inject(self);
        let duration = Duration::from_millis((FAULT_MS_MIN + self.random.below(FAULT_MS_MAX - FAULT_MS_MIN)) as u64);
        self.log_event(&format!("{name}: {details}, for {duration:?}"));
        if self.is_throttled {
            self.cluster.throttle_all_for(duration);
        } else {
            thread::sleep(duration);
        }
    }

    /// Ends all faults and restarts the killed nodes.
    fn end_faults(&mut self) {
        self.network.heal();
        self.cluster.delay_syncs(Duration::ZERO);
        self.is_throttled = false;
        (0..NODES).for_each(|node| self.cluster.set_clock(node, 0));
        self.paused.drain(..).for_each(|node| self.cluster.resume(node));
        self.cluster.run_all();
    }

    /// Ends all faults, and waits until the cluster is healthy.
    fn recover(&mut self) {
        self.end_faults();
        self.cluster.wait_until_healthy();
        let mut shards = Vec::new();
        wait_long(WAIT_MAX, "each shard has its replicas", || {
            let seen = self.cluster.status();
            let members = |primary: &&NodeLine| {
                let replicas = seen.replicas_of(&primary.id);
                let ports = std::iter::once(primary.port).chain(replicas.iter().map(|line| line.port));
                (replicas.len() == self.replicas).then(|| ports.map(|port| self.cluster.at_port(port)).collect())
            };
            shards = seen.primaries().iter().filter_map(members).collect();
            (shards.len() * (1 + self.replicas) == NODES, format!("{seen:?}"))
        });
        self.shards = shards;
    }

    fn any_shard(&mut self) -> usize {
        self.random.below(self.shards.len())
    }

    fn any_replica_of(&mut self, shard: usize) -> usize {
        self.shards[shard][1 + self.random.below(self.replicas)]
    }

    /// A random node of a shard, biased towards the primary.
    fn any_of(&mut self, shard: usize) -> usize {
        if self.random.percent(65) { self.shards[shard][0] } else { self.any_replica_of(shard) }
    }

    fn any_node(&mut self) -> usize {
        let shard = self.any_shard();
        self.any_of(shard)
    }

    fn others(node: usize) -> impl Iterator<Item = usize> {
        (0..NODES).filter(move |other| *other != node)
    }

    /// Splits the nodes into two non-empty groups.
    fn sides(&mut self, nodes: Vec<usize>) -> [Vec<usize>; 2] {
        let mut nodes = nodes;
        (1..nodes.len()).rev().for_each(|at| nodes.swap(at, self.random.below(at + 1)));
        let other = nodes.split_off(1 + self.random.below(nodes.len() - 1));
        [nodes, other]
    }

    fn cut_apart(&self, [one, other]: &[Vec<usize>; 2]) {
        for node in one {
            other.iter().for_each(|other| self.network.set_both(*node, *other, Route::CUT));
        }
    }

    fn cut_off(&mut self) -> String {
        let node = self.any_node();
        let clients = self.random.percent(30).then(|| self.network.clients());
        Self::others(node).chain(clients).for_each(|other| self.network.set_both(node, other, Route::CUT));
        format!("{node}{}", if clients.is_some() { ", also from clients" } else { "" })
    }

    fn halve(&mut self) -> String {
        let sides = self.sides((0..NODES).collect());
        self.cut_apart(&sides);
        format!("{sides:?}")
    }

    /// Two sides that both reach one node between them.
    fn bridge(&mut self) -> String {
        let bridge = self.any_node();
        let sides = self.sides(Self::others(bridge).collect());
        self.cut_apart(&sides);
        format!("{bridge} between {sides:?}")
    }

    fn cut_one_direction(&mut self) -> String {
        let (node, can_receive) = (self.any_node(), self.random.percent(50));
        for other in Self::others(node) {
            let (from, to) = if can_receive { (node, other) } else { (other, node) };
            self.network.set(from, to, Route::CUT);
        }
        format!("{node} {}", if can_receive { "cannot send" } else { "cannot receive" })
    }

    /// Between a primary and its replica, or any two.
    fn cut_link(&mut self) -> String {
        let shard = self.any_shard();
        let (one, mut other) = (self.shards[shard][0], self.any_replica_of(shard));
        if self.random.percent(50) {
            other = (one + 1 + self.random.below(NODES - 1)) % NODES;
        }
        self.network.set(one, other, Route::CUT);
        let is_both = self.random.percent(50);
        if is_both {
            self.network.set(other, one, Route::CUT);
        }
        format!("from {one} to {other}{}", if is_both { " and back" } else { "" })
    }

    fn cut_from_clients(&mut self) -> String {
        let (node, clients) = (self.any_node(), self.network.clients());
        match self.random.below(3) {
            0 => self.network.set(clients, node, Route::CUT),
            1 => self.network.set(node, clients, Route::CUT),
            _ => self.network.set_both(clients, node, Route::CUT),
        }
        format!("{node}")
    }

    /// Sets all links, or those of one node, to clients as well.
    fn set_many(&mut self, route: Route) -> String {
        let node = self.any_node();
        let one = self.random.percent(60).then_some(node);
        for from in 0..=NODES {
            let is_concerned = |to: &usize| *to != from && one.is_none_or(|one| one == from || one == *to);
            (0..=NODES).filter(is_concerned).for_each(|to| self.network.set(from, to, route));
        }
        format!("{route:?} {}", one.map_or("everywhere".to_owned(), |one| format!("at {one}")))
    }

    fn slow_down(&mut self) -> String {
        let by = Duration::from_millis(5 + self.random.below(300) as u64);
        self.set_many(Route::slow(by))
    }

    fn slow_down_all(&mut self) -> String {
        let route = Route::slow(Duration::from_millis(75 + self.random.below(100) as u64));
        self.network.set_between_nodes(route);
        format!("{route:?}")
    }

    /// Slows down the disks of all nodes. Sometimes a node is killed too, so that the control plane has to write.
    fn delay_syncs(&mut self) -> String {
        let killed = if self.random.percent(50) { self.kill() } else { "none".to_owned() };
        let delay = Duration::from_millis(50 + self.random.below(1000) as u64);
        self.cluster.delay_syncs(delay);
        format!("by {delay:?}, killed: {killed}")
    }

    fn throttle_all(&mut self) -> String {
        self.is_throttled = true;
        format!("{:?}", self.cluster.running_nodes())
    }

    fn pause_all(&mut self) -> String {
        let nodes: Vec<String> = self.cluster.running_nodes().into_iter().map(|node| self.pause_node(node)).collect();
        nodes.join(", ")
    }

    fn lose_some(&mut self) -> String {
        let percent = 2 + self.random.below(30);
        self.set_many(Route::lossy(percent))
    }

    fn pause_node(&mut self, node: usize) -> String {
        if self.cluster.running_nodes().contains(&node) {
            self.cluster.pause(node);
            self.paused.push(node);
        }
        format!("{node}")
    }

    fn pause_primary(&mut self) -> String {
        let shard = self.any_shard();
        self.pause_node(self.shards[shard][0])
    }

    fn pause_replica(&mut self) -> String {
        let shard = self.any_shard();
        let replica = self.any_replica_of(shard);
        self.pause_node(replica)
    }

    /// Shifts the clock of one node, or of about half of them, in either direction by up to a month.
    fn set_clock(&mut self) -> String {
        const MILLIS: &[usize] = &[100, 5_000, 600_000, 2_600_000_000];
        let mut nodes = vec![self.any_node()];
        if self.random.percent(30) {
            nodes = (0..NODES).filter(|_| self.random.percent(50)).collect();
        }
        let most = MILLIS[self.random.below(MILLIS.len())];
        let mut details = Vec::new();
        for node in nodes {
            let millis = self.random.below(2 * most) as i64 - most as i64;
            self.cluster.set_clock(node, millis);
            details.push(format!("that of {node} by {millis} ms"));
        }
        details.join(", ")
    }

    /// Kills one node in each of `shards` shards, sometimes while a surviving copy is partitioned.
    fn kill_of(&mut self, shards: usize) -> String {
        self.has_killed = true;
        self.recover();
        let first = self.any_shard();
        let mut details = Vec::new();
        for next in 0..shards {
            let shard = (first + next) % self.shards.len();
            let node = self.any_of(shard);
            let left = *self.shards[shard].iter().find(|other| **other != node).expect("a shard has a replica");
            if self.random.percent(25) {
                Self::others(left).for_each(|other| self.network.set_both(left, other, Route::CUT));
                details.push(format!("{node} while {left} is alone"));
            } else {
                details.push(format!("{node}"));
            }
            self.cluster.kill(node);
        }
        details.join(" and ")
    }

    fn kill(&mut self) -> String {
        self.kill_of(1)
    }

    fn kill_two(&mut self) -> String {
        self.kill_of(2)
    }

    /// Saves a snapshot on all nodes, kills them, and restarts them.
    fn kill_all(&mut self) {
        *self.counts.entry(ALL_KILLED).or_default() += 1;
        self.log_event(ALL_KILLED);
        (0..NODES).for_each(|node| self.cluster.client(node).check("SAVE", "OK"));
        self.cluster.kill_all();
        self.recover();
    }
}

fn write(
    mut router: ClusterClient,
    keys: Vec<String>,
    stop: &AtomicBool,
    acknowledged: &AtomicUsize,
) -> Vec<WriteHistory> {
    let mut histories = WriteHistory::for_keys(keys);
    while !stop.load(Relaxed) {
        for history in &mut histories {
            acknowledged.fetch_add(usize::from(history.append(&mut router)), Relaxed);
            thread::sleep(PAUSE);
        }
    }
    histories
}

fn read_to_the_end(mut router: ClusterClient, keys: Vec<String>, mut random: Random, stop: &AtomicBool) -> ListReads {
    let mut reads = ListReads::new();
    while !stop.load(Relaxed) {
        read(&mut router, &keys[random.below(keys.len())], &mut reads);
        thread::sleep(PAUSE);
    }
    reads
}
