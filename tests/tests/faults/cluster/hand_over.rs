//! Planned stops: what a node hands over before it ends, and what happens if it cannot.

use crate::cluster::load::{StopOnDrop, pause};
use crate::cluster::moves::wait_until_even;
use crate::cluster::{side_by_side, under_load};
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::{Launch, TestClient, wait_until};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const KEYS: usize = 600;

/// Longer than it takes to give up a shard of [`CACHE`] after a crash.
const BEYOND_ABANDONMENT: Duration = Duration::from_secs(6);

/// Shards without replicas, whose keys are given up after the shortest time.
const CACHE: [(&str, &str); 3] =
    [("--cluster-replicas", "0"), ("--cluster-abandon-after", "3"), ("--routing", "forward")];

fn start_cache(more: &[(&str, &str)]) -> Cluster {
    let cluster = Cluster::start(3, &[&CACHE, more].concat());
    fill(&mut cluster.client(0), "value");
    cluster
}

fn fill(client: &mut TestClient, value: &str) {
    for number in 0..KEYS {
        client.check(&format!("SET key:{number} {value}"), "OK");
    }
}

fn check_keys(client: &mut TestClient) {
    for number in 0..KEYS {
        client.check(&format!("GET key:{number}"), "value");
    }
}

fn slots_of(cluster: &Cluster, node: usize) -> usize {
    cluster.status().at(cluster.address(node).port()).map_or(0, |line| line.slot_count())
}

/// Increments counters of all shards through one node while `event` runs. Each reply must be the next number.
fn while_counting(cluster: &mut Cluster, through: usize, event: impl FnOnce(&mut Cluster)) {
    const COUNTERS: i64 = 30;
    let is_over = AtomicBool::new(false);
    let clients: Vec<TestClient> = (0..2).map(|_| cluster.client(through)).collect();
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        for (number, mut client) in clients.into_iter().enumerate() {
            client.int(&format!("DEL{}", (0..COUNTERS).map(|at| format!(" count:{number}:{at}")).collect::<String>()));
            let is_over = &is_over;
            scope.spawn(move || {
                for round in (1..).take_while(|_| !is_over.load(Relaxed)) {
                    for at in 0..COUNTERS {
                        client.send(&format!("INCR count:{number}:{at}"));
                    }
                    for _ in 0..COUNTERS {
                        client.expect(&round.to_string());
                    }
                    pause();
                }
            });
        }
        event(cluster);
    });
}

#[test]
fn a_node_without_a_replica_stops_without_an_error_or_a_miss_and_gets_its_share_back() {
    let _permit = under_load();
    let mut cluster = start_cache(&[("--shutdown-timeout", "25")]);
    while_counting(&mut cluster, 0, |cluster| cluster.stop(1));
    assert_eq!(slots_of(&cluster, 1), 0);
    check_keys(&mut cluster.client(2));
    cluster.client(0).check("SET key:0 value", "OK");
    cluster.run(1);
    wait_until_even(&cluster, 3);
    check_keys(&mut cluster.client(1));
}

#[test]
fn a_primary_with_a_replica_serves_until_no_node_forwards_to_it() {
    let _permit = under_load();
    let mut cluster = Cluster::start(4, &[("--cluster-replicas", "1"), ("--routing", "forward")]);
    for _ in 0..5 {
        let primary = cluster.primary_of("count:0:0");
        let shard = [primary, cluster.replicas_of(primary)[0]];
        let through = (0..4).find(|node| !shard.contains(node)).unwrap();
        while_counting(&mut cluster, through, |cluster| cluster.stop(primary));
        cluster.run(primary);
        cluster.wait_until_healthy();
    }
}

#[test]
fn flushes_of_another_database_do_not_hold_up_a_hand_over() {
    const MORE_KEYS: i64 = 30_000;
    let _permit = under_load();
    let mut cluster = start_cache(&[("--shutdown-timeout", "25")]);
    let mut client = cluster.client(0);
    for from in (0..MORE_KEYS).step_by(1000) {
        client.check(&format!("MSET{}", (from..from + 1000).map(|at| format!(" {at} v")).collect::<String>()), "OK");
    }
    let (mut flusher, is_over) = (cluster.client(0), AtomicBool::new(false));
    flusher.check("SELECT 1", "OK");
    let short_lived = format!("MSET{}", (0..10).map(|at| format!(" {at} v")).collect::<String>());
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                flusher.check(&short_lived, "OK");
                flusher.check("FLUSHDB", "OK");
                pause();
            }
        });
        cluster.stop(1);
    });
    wait_until("no key is lost", || client.int("DBSIZE") == MORE_KEYS + KEYS as i64);
    flusher.check("DBSIZE", "0");
}

#[test]
fn a_watched_key_of_a_node_that_stops_counts_as_changed() {
    let _permit = side_by_side();
    let mut cluster = start_cache(&[("--shutdown-timeout", "25")]);
    let key = (0..).map(|number| format!("key:{number}")).find(|key| cluster.primary_of(key) == 1).unwrap();
    let mut client = cluster.client(0);
    client.check(&format!("WATCH {key}"), "OK");
    cluster.stop(1);
    for expected in ["nil", "[OK]"] {
        client.check("MULTI", "OK");
        client.check(&format!("SET {key} new"), "QUEUED");
        client.check("EXEC", expected);
        client.check(&format!("WATCH {key}"), "OK");
    }
}

#[test]
fn a_watch_follows_its_slot() {
    let _permit = under_load();
    let cluster = start_cache(&[]);
    let is_over = AtomicBool::new(false);
    let clients: Vec<TestClient> = (0..16).map(|_| cluster.client(0)).collect();
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        for (number, mut client) in clients.into_iter().enumerate() {
            let is_over = &is_over;
            scope.spawn(move || {
                for round in (0..).take_while(|_| !is_over.load(Relaxed)) {
                    client.check(&format!("WATCH key:{number}:{round}"), "OK");
                    client.check("UNWATCH", "OK");
                    pause();
                }
            });
        }
        let id = cluster.id(1);
        cluster.client(0).call(&format!("CLUSTER CHANGE leave {id}"));
        cluster.wait_until("the node is drained", |cluster| slots_of(cluster, 1) == 0);
    });
}

#[test]
fn a_drain_that_is_repeated_waits_like_the_first() {
    let _permit = side_by_side();
    let cluster = start_cache(&[]);
    cluster.client(0).call(&format!("CLUSTER CHANGE leave {}", cluster.id(1)));
    let (node, at) = (cluster.address(1), cluster.address(0));
    let ended = Launch::new().args(&format!("cluster drain {node} --at {at}")).run();
    assert!(ended.status.success(), "{}", ended.stderr);
    assert_eq!(slots_of(&cluster, 1), 0);
}

#[test]
fn nodes_that_stop_together_move_no_slot_and_wait_for_one_that_starts_late() {
    let _permit = side_by_side();
    let mut cluster = start_cache(&[("--warm", "yes")]);
    let before = cluster.status().roles();
    cluster.stop_together(&[0, 1, 2]);
    cluster.run(0);
    cluster.run(1);
    std::thread::sleep(BEYOND_ABANDONMENT);
    cluster.run(2);
    cluster.wait_until_healthy();
    assert_eq!(cluster.status().roles(), before);
    for node in 0..3 {
        wait_until("the list is loaded", || cluster.client(node).text("INFO warm").contains("warm_state:on"));
    }
    check_keys(&mut cluster.client(0));
}

#[test]
fn a_node_that_stops_right_after_a_crash_loads_its_list_before_it_hands_over() {
    let _permit = under_load();
    let mut cluster =
        start_cache(&[("--warm", "yes"), ("--cluster-abandon-after", "30"), ("--shutdown-timeout", "60")]);
    let mut client = cluster.client(0);
    cluster.client(2).check_matches("CACHE.WARM NOW", "*\"list-status\", \"ok\"*");
    cluster.kill(2);
    cluster.run(2);
    // It begins to serve only after its former lease has ended.
    wait_until("the node is a member", || cluster.client(2).text("CLUSTER INFO").contains("cluster_my_state:ok"));
    cluster.stop(2);
    check_keys(&mut client);
}

#[test]
fn a_node_lists_the_keys_that_it_has_got_back_without_waiting_for_its_interval() {
    let _permit = under_load();
    let mut cluster = start_cache(&[("--warm", "yes"), ("--warm-every", "3600"), ("--cluster-abandon-after", "30")]);
    cluster.stop(2);
    cluster.run_until_settled();
    let mut direct = cluster.client(2);
    wait_until("the list has all its keys", || {
        let keyspace = direct.text("INFO keyspace");
        let keys = keyspace.split("keys=").nth(1).and_then(|rest| rest.split(',').next()).unwrap_or("none");
        direct.text("CACHE.WARM STATUS").contains(&format!("\"list-keys\", {keys},"))
    });
    cluster.kill(2);
    cluster.run_until_settled();
    wait_until("the list is loaded", || cluster.client(2).text("INFO warm").contains("warm_state:on"));
    check_keys(&mut cluster.client(0));
}

#[test]
fn a_shard_whose_members_stop_together_hands_its_slots_over() {
    let _permit = side_by_side();
    let flags = [
        ("--cluster-replicas", "1"),
        ("--cluster-hand-over", "yes"),
        ("--routing", "forward"),
        ("--shutdown-timeout", "25"),
    ];
    let mut cluster = Cluster::start(6, &flags);
    fill(&mut cluster.client(0), "value");
    let primary = cluster.primary_of("key:0");
    cluster.stop_together(&[primary, cluster.replicas_of(primary)[0]]);
    assert_eq!(cluster.status().primaries().len(), 2);
    check_keys(&mut cluster.client(cluster.running_nodes()[0]));
}

#[test]
fn slots_that_have_not_moved_in_time_stay_with_their_node() {
    let _permit = side_by_side();
    let flags = [("--shutdown-timeout", "2"), ("--save", "3600 1"), ("--enable-debug-command", "yes")];
    let mut cluster = start_cache(&flags);
    let own = (0..KEYS).find(|number| cluster.primary_of(&format!("key:{number}")) == 1).unwrap();
    cluster.client(1).check("DEBUG MOVE-STOP cleared", "OK");
    cluster.stop(1);
    assert!(cluster.log(1).contains("slots have not moved within shutdown-timeout"));
    std::thread::sleep(BEYOND_ABANDONMENT);
    cluster.client(0).check_matches(&format!("GET key:{own}"), "CLUSTERDOWN*");
    cluster.run(1);
    let mut client = cluster.client(0);
    wait_until("the node serves again", || !client.call(&format!("GET key:{own}")).is_error());
    check_keys(&mut client);
}

#[test]
fn a_cluster_of_five_shrinks_to_three_with_all_keys_and_a_majority_to_spare() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(5, &[&CACHE[..], &[("--shutdown-timeout", "40")]].concat());
    fill(&mut cluster.client(0), "value");
    for node in [4, 3, 2] {
        cluster.stop(node);
        check_keys(&mut cluster.client(0));
    }
    assert_eq!(slots_of(&cluster, 0) + slots_of(&cluster, 1), 16_384);
}

#[test]
fn shards_that_lack_their_replicas_take_slots_and_no_old_snapshot_stays_behind() {
    let _permit = side_by_side();
    let mut cluster = start_cache(&[("--shutdown-timeout", "25"), ("--save", "3600 1")]);
    cluster.client(0).call("CLUSTER CHANGE REPLICAS 1");
    let mut stopping = cluster.client(1);
    stopping.check("SAVE", "OK");
    stopping.send("SHUTDOWN NOSAVE");
    wait_until("the node has stopped", || cluster.has_exited(1));
    assert_eq!(slots_of(&cluster, 1), 0);
    check_keys(&mut cluster.client(0));
    let snapshot = std::fs::read(cluster.data(1).join("dump.rdb")).unwrap();
    assert!(!snapshot.windows(4).any(|bytes| bytes == b"key:"));
}

#[test]
fn drained_replicas_take_a_shard_with_them() {
    let _permit = side_by_side();
    let cluster = Cluster::start(6, &[("--cluster-replicas", "1"), ("--routing", "forward")]);
    fill(&mut cluster.client(0), "value");
    let drain = |node| {
        Launch::new().args(&format!("cluster drain {} --at {}", cluster.address(node), cluster.address(0))).run()
    };
    let replica = |skipped| (0..6).flat_map(|node| cluster.replicas_of(node)).nth(skipped).unwrap();
    for node in [replica(0), replica(1)] {
        let ended = drain(node);
        assert!(ended.status.success(), "{}", ended.stderr);
    }
    cluster.wait_until("two shards have two copies each", |cluster| {
        let primaries: Vec<_> = (0..6).filter(|node| slots_of(cluster, *node) > 0).collect();
        primaries.len() == 2 && primaries.iter().all(|node| cluster.replicas_of(*node).len() == 1)
    });
    check_keys(&mut cluster.client(0));
}

/// Three shards that may not evict, and are too full for two to hold all keys.
fn start_full() -> Cluster {
    let limits = [("--maxmemory", "16mb"), ("--maxmemory-policy", "noeviction"), ("--compress-values", "no")];
    let mut cluster =
        Cluster::start(3, &[&CACHE[..], &limits, &[("--cluster-abandon-after", "600"), ("--save", "3600 1")]].concat());
    fill(&mut cluster.client(0), &"v".repeat(60_000));
    cluster.run_until_settled();
    cluster
}

#[test]
fn a_stopping_node_keeps_the_slots_that_do_not_fit_elsewhere() {
    let _permit = side_by_side();
    let mut cluster = start_full();
    cluster.stop(1);
    assert!(cluster.log(1).contains("this node keeps the rest of its slots, since slots cannot move"));
    cluster.run(1);
    wait_until_even(&cluster, 3);
    let mut client = cluster.cluster_client();
    for number in 0..KEYS {
        assert_eq!(client.call(WAIT_MAX, &["STRLEN", &format!("key:{number}")]).0.as_int(), Some(60_000));
    }
}

#[test]
fn a_drain_that_cannot_fit_ends_and_says_why() {
    let _permit = side_by_side();
    let cluster = start_full();
    let (node, at) = (cluster.address(1), cluster.address(0));
    let ended = Launch::new().args(&format!("cluster drain {node} --at {at}")).run();
    assert!(!ended.status.success());
    assert!(ended.stderr.contains("was cancelled") && ended.stderr.contains("has no room"), "{}", ended.stderr);
    wait_until_even(&cluster, 3);
    let mut client = cluster.client(0);
    wait_until("the other nodes have room again", || {
        (0..100).all(|number| client.text(&format!("SET new:{number} value")) == "OK")
    });
    for number in 0..KEYS {
        client.check(&format!("STRLEN key:{number}"), "60000");
    }
}
