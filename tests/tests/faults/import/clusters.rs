//! Moves between a Redis Cluster and a cluster of Larder, while the source changes its shape.
//!
//! With `LARDER_TEST_KEYS=1000000`, `--release` and `--nocapture`, the first test prints the figures of the manual.

use super::Importer;
use crate::cluster::moves::wait_until_even;
use larder_client::slot;
use larder_testing::Random;
use larder_tests::cluster::{Cluster, ClusterClient};
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::digest::Digest;
use larder_tests::load::{SetOnDrop, cpu_time, peak_bytes};
use larder_tests::{Launch, Node, TestClient, check_duration, free_address, wait_until};
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

/// Three primaries with a third of the slots each, and further nodes without slots.
fn redis_cluster(nodes: usize) -> Vec<Node> {
    let buses: Vec<String> = (0..nodes).map(|_| free_address().port().to_string()).collect();
    let start = |bus: &String| {
        Node::redis_8(&[("--cluster-enabled", "yes"), ("--cluster-port", bus), ("--repl-diskless-sync-delay", "0")])
    };
    let mut nodes: Vec<Node> = buses.iter().map(start).collect();
    let first = nodes[0].address().port();
    for (number, node) in nodes.iter_mut().enumerate() {
        node.check(&format!("CLUSTER SET-CONFIG-EPOCH {}", number + 1), "OK");
        if let Some(slots) = ["0 5460", "5461 10922", "10923 16383"].get(number) {
            node.check(&format!("CLUSTER ADDSLOTSRANGE {slots}"), "OK");
        }
        node.check(&format!("CLUSTER MEET 127.0.0.1 {first} {}", buses[0]), "OK");
    }
    let all = nodes.len();
    let is_ready = |node: &mut Node| {
        node.text("CLUSTER INFO").contains("cluster_state:ok")
            && node.text("CLUSTER NODES").matches("master").count() == all
    };
    wait_until("the cluster works", || nodes.iter_mut().all(is_ready));
    nodes
}

fn id(node: &mut Node) -> String {
    node.text("CLUSTER MYID").trim_matches('"').to_owned()
}

/// Marks a slot as moving, and moves its keys.
fn begin_migration(nodes: &mut [Node], slot: u16, from: usize, to: usize) {
    let ids = [from, to].map(|node| id(&mut nodes[node]));
    nodes[to].check(&format!("CLUSTER SETSLOT {slot} IMPORTING {}", ids[0]), "OK");
    nodes[from].check(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", ids[1]), "OK");
    let port = nodes[to].address().port().to_string();
    let keys = nodes[from].call(&format!("CLUSTER GETKEYSINSLOT {slot} 100000"));
    let mut words: Vec<&[u8]> = ["MIGRATE", "127.0.0.1", &port, "", "0", "60000", "KEYS"].map(str::as_bytes).into();
    words.extend(keys.as_slice().unwrap().iter().filter_map(|key| key.as_bytes()));
    assert!(words.len() == 7 || !nodes[from].call_words(&words).is_error());
}

fn end_migration(nodes: &mut [Node], slot: u16, from: usize, to: usize) {
    let command = format!("CLUSTER SETSLOT {slot} NODE {}", id(&mut nodes[to]));
    [to, from].into_iter().for_each(|node| nodes[node].check(&command, "OK"));
}

/// A write to the key with this number. Its type depends on the number.
fn write(number: usize, value: usize) -> Vec<String> {
    let line = match number % 20 {
        0 | 1 => format!("HSET user:{number} visits {value} name ada field{} x", value % 5),
        2 => format!("RPUSH list:{number} {value}"),
        3 => format!("SADD set:{number} {value} a"),
        4 => format!("ZADD scores:{number} {value} ada 0.1 bob"),
        5..=9 => format!("SET session:{number} {value:0100} EX {}", 100_000 + value % 1000),
        _ => format!("SET page:{number} {value:0100}"),
    };
    line.split(' ').map(str::to_owned).collect()
}

fn fill(nodes: &mut [Node], keys: usize) {
    for start in (0..keys).step_by(3000) {
        let mut writes = [Vec::new(), Vec::new(), Vec::new()];
        for words in (start..keys.min(start + 3000)).map(|number| write(number, number)) {
            let slot = slot::of(words[1].as_bytes()).number();
            writes[usize::from(slot > 5460) + usize::from(slot > 10922)].push(words);
        }
        for (node, writes) in nodes.iter_mut().zip(writes) {
            assert!(node.connection().pipeline(&writes).unwrap().iter().all(|reply| !reply.is_error()));
        }
    }
}

/// Runs `work` while a client writes and deletes keys, up to 5,000 a second. `work` gets a flag that stops the client.
fn under_writes<T>(nodes: Vec<SocketAddr>, keys: usize, work: impl FnOnce(&AtomicBool) -> T) -> T {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let (mut client, mut random) = (ClusterClient::new(nodes), Random::new(keys as u64));
            let started = Instant::now();
            for count in (0..5_000_000).take_while(|_| !is_over.load(Relaxed)) {
                let words = write(random.below(keys + keys / 10), count);
                let words: Vec<&str> = words.iter().map(String::as_str).collect();
                client.attempt(&if count % 10 == 0 { vec!["DEL", words[1]] } else { words });
                thread::sleep((Duration::from_micros(200) * count as u32).saturating_sub(started.elapsed()));
            }
        });
        let _end = SetOnDrop(&is_over);
        work(&is_over)
    })
}

/// Compares the primaries of both sides while the source is paused, and ends the cutover. Returns the number of keys.
fn switch(mut importer: Importer, sides: [Vec<TestClient>; 2], has_switched: &AtomicBool) -> usize {
    let pause_ms = importer.pause();
    has_switched.store(true, Relaxed);
    println!("pause: {pause_ms} ms; memory: {} MiB", peak_bytes(importer.child.id()).unwrap_or(0) >> 20);
    check_duration("the pause", Duration::from_millis(pause_ms), Duration::from_secs(1));
    let [source, target] = sides.map(|mut primaries| Digest::of_shards(&mut primaries));
    assert!(source == target, "{} keys against {}", source.len(), target.len());
    importer.press_enter();
    assert_eq!(importer.succeeds()["differences"], 0);
    source.len()
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn three_shards_move_to_two_and_back_through_a_failover_a_resharding_and_a_kill() {
    // On a slow machine, a paced importer never catches up with the writer.
    const REPLACING: &str = "--cutover --replace --pause-max 1m --source-load 100%";
    let keys = std::env::var("LARDER_TEST_KEYS").map_or(30_000, |keys| keys.parse().unwrap());
    let larder = Cluster::start(2, &[("--cluster-replicas", "0")]);
    let mut redis = redis_cluster(4);
    let first = id(&mut redis[0]);
    redis[3].check(&format!("CLUSTER REPLICATE {first}"), "OK");
    wait_until("the replica follows", || redis[3].info("master_link_status").as_deref() == Some("up"));
    fill(&mut redis, keys);
    let addresses: Vec<SocketAddr> = redis.iter().map(Node::address).collect();
    let shards = || vec![larder.client(0), larder.client(1)];
    let copied = || shards()[0].int("DBSIZE") as usize;

    let moved = under_writes(addresses.clone(), keys, |has_switched| {
        let importer = Importer::start(addresses[0], larder.address(0), "--cutover --source-load 100%");
        wait_until("a part is copied", || copied() > keys / 20);
        drop(importer);
        let mut importer = Importer::start(addresses[0], larder.address(0), REPLACING);
        wait_until("more is copied", || copied() > keys / 5);
        redis.swap(0, 3);
        drop(redis.pop());
        redis[0].check("CLUSTER FAILOVER TAKEOVER", "OK");
        importer.expect("following");
        for slot in 6000..6200 {
            begin_migration(&mut redis, slot, 1, 2);
            end_migration(&mut redis, slot, 1, 2);
        }
        switch(importer, [redis.iter().map(Node::connect).collect(), shards()], has_switched)
    });
    assert!(moved > keys * 4 / 5);

    let moved = under_writes(vec![larder.address(0), larder.address(1)], keys, |has_switched| {
        let importer = Importer::start(larder.address(1), addresses[1], REPLACING);
        switch(importer, [shards(), redis.iter().map(Node::connect).collect()], has_switched)
    });
    assert!(moved > keys * 4 / 5);
}

#[test]
#[ignore = "prints the speed of a copy, and what it costs the source"]
fn measure_a_copy() {
    let keys = std::env::var("LARDER_TEST_KEYS").map_or(1_000_000, |keys| keys.parse().unwrap());
    let mut redis = redis_cluster(3);
    fill(&mut redis, keys);
    let addresses: Vec<SocketAddr> = redis.iter().map(Node::address).collect();
    let cpu = || redis.iter().filter_map(|node| cpu_time(node.process_id())).sum::<Duration>().as_secs_f64();
    // The share of a core that each shard uses during some work.
    let share = |work: &mut dyn FnMut()| {
        let (before, started) = (cpu(), Instant::now());
        work();
        (100.0 * (cpu() - before) / 3.0 / started.elapsed().as_secs_f64(), started.elapsed().as_secs_f64())
    };
    let watch = &mut || thread::sleep(Duration::from_secs(10));
    for load in ["25%", "100%"] {
        let larder = Cluster::start(2, &[("--cluster-replicas", "0")]);
        under_writes(addresses.clone(), keys, |_| {
            let (alone, _) = share(watch);
            let mut importer =
                Importer::start(addresses[0], larder.address(0), &format!("--follow --source-load {load}"));
            let (copying, seconds) = share(&mut || _ = importer.expect("following"));
            let (following, _) = share(watch);
            println!(
                "--source-load {load}: {:.0} keys a second, {} MiB. CPU of a shard: {alone:.1} % alone, {copying:.1} % \
                 while copied, {following:.1} % while followed. Lag: {} ms",
                keys as f64 / seconds,
                peak_bytes(importer.child.id()).unwrap_or(0) >> 20,
                importer
                    .lines
                    .try_iter()
                    .last()
                    .and_then(|line| Some(line.split_once("lag_ms\":")?.1.replace('}', "")))
                    .unwrap(),
            );
        });
    }
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_half_moved_slot_and_the_flush_of_one_shard_lose_nothing_else() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let (mut redis, mut target) = (redis_cluster(4), Node::start());
    fill(&mut redis, 3000);
    // The last node has no slots yet.
    redis[2].check("MSET {a}1 moved {a}2 moved", "OK");
    begin_migration(&mut redis, slot::of(b"a").number(), 2, 3);
    let mut importer = Importer::between(&redis[0], &target, "--follow --verify");
    importer.expect("verified");
    target.check("MGET {a}1 {a}2", r#"["moved", "moved"]"#);
    redis[3].check_all(&["ASKING", "SET {a}1 asked"], "OK");
    redis[1].check("FLUSHALL", "OK");
    wait_until("the target follows", || target.text("GET {a}1") == "asked");
    end_migration(&mut redis, slot::of(b"a").number(), 2, 3);
    importer.signal("INT");
    importer.succeeds();
    let source = Digest::of_shards(&mut redis.iter().map(Node::connect).collect::<Vec<_>>());
    assert!(source == Digest::of(&mut target) && (1500..2500).contains(&source.len()));
}

#[test]
fn writes_that_a_failover_of_the_target_loses_are_copied_again() {
    let (mut source, mut larder) = (Node::start(), Cluster::start(3, &[("--cluster-replicas", "2")]));
    let primary = larder.primary_of("key");
    let mut importer = Importer::start(source.address(), larder.address(primary), "--follow");
    importer.expect("following");
    super::fill(&mut source, 50_000);
    wait_until("a part is copied", || larder.client(primary).int("DBSIZE") > 0);
    larder.kill(primary);
    source.check("SET key:1 changed", "OK");
    larder.wait_until("a replica has taken over", |cluster| {
        cluster.status().primaries().iter().any(|node| node.port != cluster.address(primary).port())
    });
    importer.signal("INT");
    importer.succeeds();
    assert!(Digest::of(&mut source) == Digest::of_shards(&mut [larder.client(larder.primary_of("key"))]));
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn slot_moves_and_libraries_of_the_target_are_no_foreign_writes() {
    let _permit = TestPermit::acquire(TestLoad::UnderLoad);
    let mut source = Node::start();
    let larder = Cluster::start(2, &[("--cluster-replicas", "0")]);
    super::fill(&mut source, 20_000);
    let library = "#!lua name=answers\nredis.register_function('answer', function() return 42 end)";
    assert!(!source.call_words(&["FUNCTION", "LOAD", library]).is_error());
    let mut importer = Importer::start(source.address(), larder.address(0), "--follow --source-load 100");
    importer.expect("following");
    let before = larder.client(1).int("DBSIZE");
    larder.client(1).check("FCALL answer 0", "42");
    let is_over = AtomicBool::new(false);
    let mut writer = source.connect();
    thread::scope(|scope| {
        scope.spawn(|| {
            for count in (0..1_000_000).take_while(|_| !is_over.load(Relaxed)) {
                assert!(!writer.call_words(&write(count % 5000, count)).is_error());
                writer.int(&format!("DEL key:{}", count % 5000));
            }
        });
        let _end = SetOnDrop(&is_over);
        // Slots move at a low priority. On a busy machine, that takes longer than a launched program may run.
        let reply = larder.client(0).text(&format!("CLUSTER CHANGE leave {}", larder.id(1)));
        assert!(!reply.starts_with("ERR"), "{reply}");
        wait_until_even(&larder, 1);
        let command = format!("cluster drain {} --at {}", larder.address(1), larder.address(0));
        let output = Launch::new().args(&command).run();
        assert!(output.status.success() && before > 0, "{output:?}");
    });
    importer.signal("INT");
    importer.succeeds();
    assert!(Digest::of(&mut source) == Digest::of_shards(&mut [larder.client(0)]));
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn nodes_are_reached_by_host_name_if_the_cluster_prefers_that() {
    let mut redis = redis_cluster(3);
    fill(&mut redis, 300);
    for node in &mut redis {
        node.check("CONFIG SET cluster-announce-hostname localhost cluster-preferred-endpoint-type hostname", "OK");
    }
    wait_until("all know the names", || redis[0].text("CLUSTER NODES").matches(",localhost").count() == 3);
    // The node does not listen on this address.
    redis[0].check("CONFIG SET cluster-announce-ip 127.0.0.2", "OK");
    let mut target = Node::start();
    Importer::between(&redis[0], &target, "").succeeds();
    target.check("DBSIZE", "300");
}

#[test]
fn a_drain_of_the_target_is_no_foreign_writer() {
    const KEYS: usize = 3000;
    // Slots move at a low priority, so the drain would starve beside other busy tests.
    let _permit = TestPermit::acquire(TestLoad::Measurement);
    let mut source = Node::start();
    let target = Cluster::start(3, &[("--cluster-replicas", "0")]);
    let mut importer = Importer::start(source.address(), target.address(0), "--follow --source-load 100%");
    importer.expect("following");
    target.client(0).call(&format!("CLUSTER CHANGE leave {}", target.id(1)));
    let mut round = 0;
    wait_until("the node is drained", || {
        round += 1;
        source.check(&format!("MSET{}", (0..KEYS).map(|at| format!(" {at} {round}")).collect::<String>()), "OK");
        target.client(0).text("CLUSTER INFO").contains("cluster_size:2")
    });
    importer.signal("TERM");
    importer.succeeds();
    assert!(Digest::of_shards(&mut [source.connect()]) == Digest::of_shards(&mut [target.client(0), target.client(2)]));
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_failover_of_the_source_just_after_the_switch_fails_the_cutover() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let (mut redis, target) = (redis_cluster(4), Node::start());
    let first = id(&mut redis[0]);
    redis[3].check(&format!("CLUSTER REPLICATE {first}"), "OK");
    wait_until("the replica follows", || redis[3].info("master_link_status").as_deref() == Some("up"));
    let mut importer = Importer::start(redis[0].address(), target.address(), "--cutover --pause-max 1m");
    importer.pause();
    importer.press_enter();
    redis[0].expect_closed();
    // The reply comes once the pause has ended. It changes nothing, and is not counted as a write.
    redis[0].connect().check("PUBLISH resumed 1", "0");
    redis[3].check("CLUSTER FAILOVER TAKEOVER", "OK");
    importer.fails("unknown whether clients still write");
}
