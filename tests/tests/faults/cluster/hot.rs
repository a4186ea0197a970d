//! Staleness bounds for hot keys that nodes other than the primary serve.

use crate::cluster::faces::Faces;
use crate::cluster::load::{StopOnDrop, pause};
use crate::cluster::{alone, under_load};
use larder_client::connection::{Connection, Options};
use larder_tests::cluster::{AttemptResult, Cluster, ClusterClient, WAIT_MAX};
use larder_tests::wait_long;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

const FORWARDS: (&str, &str) = ("--routing", "forward");

const AGE_MAX: Duration = Duration::from_millis(100);

/// Sets a field of the rule for keys that start with `hot`, and waits until all nodes have it.
fn set_rule(cluster: &Cluster, hot_copies: &str) {
    cluster.client(0).check(&format!("CACHE.RULE SET hot warm off hot-copies {hot_copies}"), "OK");
    let expected = if hot_copies == "0s" { "[\"warm\", \"off\"]".to_owned() } else { format!("\"{hot_copies}\"]") };
    cluster.wait_until("all nodes have the rule", |cluster| {
        let has_it = |node: &usize| cluster.client(*node).text("CACHE.RULE GET hot").ends_with(&expected);
        cluster.running_nodes().iter().all(has_it)
    });
}

/// A counter of `CACHE.STATS` on a node.
fn count(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let stats = cluster.client(node).text("CACHE.STATS hot");
    let rest = stats.split_once(&format!("\"{name}\", ")).map_or("", |(_, rest)| rest);
    rest.split([',', ']']).next().and_then(|number| number.parse().ok()).expect("CACHE.STATS has the counter")
}

/// Waits until a node has served `more` further reads without the primary.
fn wait_for_reads(cluster: &Cluster, node: usize, more: u64) {
    let total = || count(cluster, node, "copy_reads") + count(cluster, node, "replica_reads");
    let enough = total() + more;
    wait_long(WAIT_MAX, &format!("node {node} answers reads itself"), || (total() >= enough, format!("{}", total())));
}

/// The values of a key are ascending numbers. This has the time at which the write of each was acknowledged, if it was.
#[derive(Default)]
struct WriteTimes {
    acknowledged: Mutex<Vec<Option<Instant>>>,
    count: AtomicUsize,
}

impl WriteTimes {
    /// How long before `began` a write after that of `value` was acknowledged.
    fn age(&self, value: usize, began: Instant) -> Duration {
        let times = self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        let next = times.iter().skip(value + 1).flatten().next();
        next.map_or(Duration::ZERO, |next| began.saturating_duration_since(*next))
    }

    /// Writes until the test ends.
    fn write(&self, mut client: ClusterClient, key: &str, stop: &AtomicBool) {
        for number in 0.. {
            if stop.load(Relaxed) {
                return;
            }
            let result = client.attempt(&["SET", key, &number.to_string()]);
            let is_acknowledged = matches!(result, AttemptResult::Answered(_));
            self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).push(is_acknowledged.then(Instant::now));
            self.count.fetch_add(usize::from(is_acknowledged), Relaxed);
            pause();
        }
    }

    /// Waits until the key is written to again.
    fn wait_for_more(&self) {
        let enough = self.count.load(Relaxed) + 100;
        wait_long(WAIT_MAX, "writes succeed", || (self.count.load(Relaxed) >= enough, String::new()));
    }

    /// Reads through one node until the test ends. Returns the greatest age of a value.
    fn read(&self, address: SocketAddr, key: &str, stop: &AtomicBool) -> Duration {
        let (mut connection, mut oldest) = (None, Duration::ZERO);
        while !stop.load(Relaxed) {
            let options = Options { read_timeout: Some(Duration::from_secs(10)), ..Options::default() };
            let Some(mut opened) = connection.take().or_else(|| Connection::open_with(address, options).ok()) else {
                thread::sleep(Duration::from_millis(10));
                continue;
            };
            let began = Instant::now();
            let Ok(reply) = opened.call(&["GET", key]) else { continue };
            if let Some(value) = reply.as_bytes().and_then(|text| std::str::from_utf8(text).ok()?.parse().ok()) {
                oldest = oldest.max(self.age(value, began));
            }
            connection = Some(opened);
            // The nodes need the processor, too.
            thread::sleep(Duration::from_micros(500));
        }
        oldest
    }
}

/// Writes the key all the time and reads it through all nodes, while `events` happen. No value may be older than [`AGE_MAX`].
fn check_ages(faces: &mut Faces, key: &str, events: impl FnOnce(&mut Cluster, &WriteTimes)) {
    let (writes, stop) = (WriteTimes::default(), AtomicBool::new(false));
    let Faces { cluster, forward_addresses: addresses } = faces;
    let writer = cluster.cluster_client().at_quorum();
    let ages: Vec<Duration> = thread::scope(|scope| {
        let (writes, stop) = (&writes, &stop);
        let _ending = StopOnDrop(stop);
        scope.spawn(move || writes.write(writer, key, stop));
        writes.wait_for_more();
        let readers: Vec<_> = addresses
            .iter()
            .flat_map(|address| [*address; 2])
            .map(|address| scope.spawn(move || writes.read(address, key, stop)))
            .collect();
        events(cluster, writes);
        stop.store(true, Relaxed);
        readers.into_iter().map(|reader| reader.join().expect("a reader does not fail")).collect()
    });
    for node in cluster.running_nodes() {
        assert!(!cluster.log(node).contains("panicked"), "{}", cluster.log(node));
    }
    eprintln!("{} writes, and the greatest ages of values: {ages:?}", writes.count.load(Relaxed));
    assert!(ages.iter().all(|age| *age < AGE_MAX), "{ages:?}");
    assert!(ages.iter().any(|age| !age.is_zero()), "no read was answered by another node than the primary");
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn values_are_never_older_than_allowed_when_the_primary_hangs_or_dies() {
    let _permit = under_load();
    let mut faces = Faces::start(4, &[("--cluster-replicas", "1")]);
    set_rule(&faces.cluster, "100ms");
    let key = "hot";
    check_ages(&mut faces, key, |cluster, writes| {
        let primary = cluster.primary_of(key);
        let others: Vec<usize> = (0..4).filter(|node| *node != primary).collect();
        others.iter().for_each(|node| wait_for_reads(cluster, *node, 1000));
        let replica = cluster.replicas_of(primary)[0];
        assert!(count(cluster, replica, "replica_reads") > 0, "the replica answers from its own data");
        // Too short for a failover, and then long enough.
        cluster.pause(primary);
        thread::sleep(2 * AGE_MAX);
        cluster.resume(primary);
        writes.wait_for_more();
        cluster.pause(primary);
        cluster.wait_until("another node is the primary", |cluster| cluster.primary_of(key) != primary);
        cluster.resume(primary);
        writes.wait_for_more();
        cluster.wait_until_healthy();
        let primary = cluster.primary_of(key);
        cluster.kill(primary);
        cluster.wait_until("another node is the primary", |cluster| cluster.primary_of(key) != primary);
        cluster.run(primary);
        cluster.wait_until_healthy();
        writes.wait_for_more();
        others.iter().filter(|node| **node != cluster.primary_of(key)).for_each(|node| {
            wait_for_reads(cluster, *node, 100);
        });
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn values_are_never_older_than_allowed_when_their_slot_moves_or_the_rule_ends() {
    let _permit = under_load();
    let mut faces = Faces::start(3, &[("--cluster-replicas", "0")]);
    set_rule(&faces.cluster, "100ms");
    let key = "hot";
    check_ages(&mut faces, key, |cluster, writes| {
        let primary = cluster.primary_of(key);
        let others: Vec<usize> = (0..3).filter(|node| *node != primary).collect();
        others.iter().for_each(|node| wait_for_reads(cluster, *node, 1000));
        let id = cluster.id(primary);
        let reply = cluster.client(others[0]).text(&format!("CLUSTER CHANGE leave {id}"));
        assert!(!reply.starts_with("ERR"), "{reply}");
        cluster.wait_until("the slot moves", |cluster| cluster.primary_of(key) != primary);
        writes.wait_for_more();
        let now = cluster.primary_of(key);
        let third = others.iter().find(|node| **node != now).expect("there are two");
        wait_for_reads(cluster, *third, 1000);
        set_rule(cluster, "0s");
        let before = count(cluster, *third, "copy_reads");
        writes.wait_for_more();
        assert_eq!(count(cluster, *third, "copy_reads"), before);
    });
}

/// The processor time that a node has used, in seconds.
fn processor_time(cluster: &Cluster, node: usize) -> f64 {
    let info = cluster.client(node).call("INFO cpu");
    let info = String::from_utf8_lossy(info.as_bytes().expect("it is a text")).into_owned();
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
    field("used_cpu_sys:").zip(field("used_cpu_user:")).map(|(system, user)| system + user).expect("INFO has both")
}

#[test]
#[ignore = "a measurement; tests/long runs it"]
fn measure_one_hot_key() {
    const TIME: Duration = Duration::from_secs(5);
    const PIPELINE: usize = 16;
    let _alone = alone();
    let cluster = Cluster::start(3, &[("--cluster-replicas", "0"), FORWARDS]);
    let key = "hot";
    let primary = cluster.primary_of(key);
    cluster.client(primary).check(&format!("SET {key} {}", "x".repeat(100)), "OK");
    println!("| `hot-copies` | Reads a second | Primary: CPU time for a million reads | All nodes |");
    for hot_copies in ["0s", "10ms", "100ms", "1s"] {
        set_rule(&cluster, hot_copies);
        let copy_reads = || (0..3).map(|node| count(&cluster, node, "copy_reads")).sum::<u64>();
        let copy_reads_before = copy_reads();
        let times = || (0..3).map(|node| processor_time(&cluster, node)).collect::<Vec<f64>>();
        let (stop, reads, before, began) = (AtomicBool::new(false), AtomicUsize::new(0), times(), Instant::now());
        thread::scope(|scope| {
            let (reads, stop) = (&reads, &stop);
            for node in (0..3).flat_map(|node| [node; 4]) {
                let mut connection = Connection::open(cluster.address(node)).expect("the node listens");
                scope.spawn(move || {
                    while !stop.load(Relaxed) {
                        let replies = connection.pipeline(&[["GET", key]; PIPELINE]).expect("they are answered");
                        assert!(replies.iter().all(|reply| reply.as_bytes().is_some_and(|value| value.len() == 100)));
                        reads.fetch_add(PIPELINE, Relaxed);
                    }
                });
            }
            thread::sleep(TIME);
            stop.store(true, Relaxed);
        });
        let (reads, seconds) = (reads.load(Relaxed) as f64, began.elapsed().as_secs_f64());
        let used: Vec<f64> = times().iter().zip(&before).map(|(after, before)| after - before).collect();
        let (own, all) = (used[primary] / reads * 1e6, used.iter().sum::<f64>() / reads * 1e6);
        println!("| `{hot_copies}` | {:.0} | {own:.1} s | {all:.1} s |", reads / seconds);
        assert_eq!(copy_reads() > copy_reads_before, hot_copies != "0s", "reads of copies with {hot_copies}");
    }
}

#[test]
fn clients_of_one_node_read_their_own_writes() {
    let _permit = under_load();
    let cluster = Cluster::start(3, &[("--cluster-replicas", "1"), FORWARDS]);
    set_rule(&cluster, "10s");
    let (key, stop) = ("hot", AtomicBool::new(false));
    let primary = cluster.primary_of(key);
    thread::scope(|scope| {
        let (cluster, stop) = (&cluster, &stop);
        let _ending = StopOnDrop(stop);
        for node in (0..3).filter(|node| *node != primary) {
            let address = cluster.address(node);
            // They keep the key hot.
            scope.spawn(move || WriteTimes::default().read(address, key, stop));
            let [mut writer, mut reader] = [(); 2].map(|()| cluster.client(node));
            let key = format!("{key}{{{key}}}{node}");
            let mut numbers = 0..;
            cluster.wait_until("the node has answered many reads itself", |_| {
                for number in numbers.by_ref().take(100) {
                    writer.check(&format!("SET {key} {number}"), "OK");
                    for _ in 0..20 {
                        reader.check(&format!("GET {key}"), &format!("\"{number}\""));
                    }
                }
                count(cluster, node, "copy_reads") + count(cluster, node, "replica_reads") > 1000
            });
        }
    });
}

#[test]
fn a_copy_ages_while_its_machine_is_suspended() {
    let _permit = under_load();
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "0"), FORWARDS]);
    cluster.give_clocks();
    cluster.run_until_settled();
    set_rule(&cluster, "1s");
    let key = "hot";
    let primary = cluster.primary_of(key);
    let asked = (primary + 1) % 3;
    cluster.client(primary).check(&format!("SET {key} old"), "OK");
    let mut client = cluster.client(asked);
    cluster.wait_until("the node has a copy", |cluster| {
        (0..100).for_each(|_| client.check(&format!("GET {key}"), "old"));
        count(cluster, asked, "copy_reads") > 0
    });
    cluster.client(primary).check(&format!("SET {key} new"), "OK");
    cluster.pause(asked);
    let slept = Duration::from_secs(1);
    thread::sleep(slept);
    cluster.wake(asked, slept);
    client.check(&format!("GET {key}"), "new");
}
