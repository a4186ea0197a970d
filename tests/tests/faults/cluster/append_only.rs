//! Clusters with append-only files, all of whose nodes are killed.

use crate::cluster::load::{StopOnDrop, append_to_the_end};
use crate::cluster::{side_by_side, under_load};
use larder_client::slot;
use larder_tests::cluster::{Cluster, WAIT_MAX, check_histories};
use larder_tests::render;
use larder_tests::small_disk::{SmallDisk, with_small_disks};
use std::fs::{self, File};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::{Duration, SystemTime};

const ALWAYS: [(&str, &str); 2] = [("--appendonly", "yes"), ("--appendfsync", "always")];

/// The voter without data in [`pair_with_witness`].
const WITNESS: usize = 2;

/// Runs a command on the primary of its key, and repeats it until there is a reply.
#[track_caller]
fn run(cluster: &Cluster, line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    render(&cluster.cluster_client().call(WAIT_MAX, &words).0)
}

/// Waits until all writes so far to the shard of a key are in the files of its primary, and of this many replicas.
#[track_caller]
fn sync_files(cluster: &Cluster, key: &str, replicas: usize) {
    cluster.wait_until("the files are synced", |cluster| {
        let mut client = cluster.client(cluster.primary_of(key));
        client.text(&format!("SET {key} 1")) == "OK"
            && client.text(&format!("WAITAOF 1 {replicas} 2000")) == format!("[1, {replicas}]")
    });
}

/// Starts a shard whose primary can serve without its replica. Returns the cluster, the primary and the replica.
fn pair_with_witness() -> (Cluster, usize, usize) {
    // A pause of the machine must not change the roles.
    let flags = [("--cluster-replicas", "1"), ("--cluster-node-timeout", "30000")];
    let mut cluster = Cluster::prepare(3, &[&ALWAYS[..], &flags[..]].concat());
    cluster.set(WITNESS, "--cluster-witness", "yes");
    cluster.run_until_settled();
    // The first round waits for the base of the replica's files, and the second is a write after both bases.
    (0..2).for_each(|_| sync_files(&cluster, "synced", 1));
    let primary = cluster.primary_of("synced");
    (cluster, primary, 1 - primary)
}

#[test]
fn with_everysec_a_write_during_a_slow_sync_does_not_wait_for_it_and_survives_a_kill() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(1, &[("--appendonly", "yes"), ("--cluster-replicas", "0")]);
    cluster.give_slow_disks();
    cluster.run_until_settled();
    sync_files(&cluster, "kept", 0);
    cluster.delay_syncs(WAIT_MAX);
    let mut first = cluster.client(0);
    first.check("SET session ann", "OK");
    first.check("WAITAOF 1 0 100", "[0, 0]");
    cluster.client(0).check("DEL session", "1");
    first.check("WAITAOF 1 0 1", "[0, 0]");
    cluster.kill(0);
    cluster.delay_syncs(Duration::ZERO);
    cluster.run_until_settled();
    assert_eq!(run(&cluster, "EXISTS session"), "0");
    assert_eq!(run(&cluster, "EXISTS kept"), "1");
}

#[test]
fn with_always_no_acknowledged_write_is_lost() {
    let _permit = under_load();
    for replicas in ["0", "1"] {
        let flags = [("--cluster-replicas", replicas), ("--auto-aof-rewrite-min-size", "8kb")];
        let mut cluster = Cluster::start(2, &[&ALWAYS[..], &flags[..]].concat());
        let (stop, acknowledged) = (AtomicBool::new(false), AtomicUsize::new(0));
        let histories = thread::scope(|scope| {
            let _ending = StopOnDrop(&stop);
            // A pause of the machine may cause a failover before the kill, which can lose writes below `quorum`.
            let router = cluster.cluster_client().at_quorum();
            let keys: Vec<String> = (0..8).map(|key| format!("list:{key}")).collect();
            let writer = scope.spawn(|| append_to_the_end(router, keys, &stop, &acknowledged));
            cluster.wait_until("writes succeed", |_| acknowledged.load(Relaxed) >= 100);
            cluster.kill_all();
            stop.store(true, Relaxed);
            writer.join().expect("a writer does not fail")
        });
        cluster.run_all();
        check_histories(&mut cluster.cluster_client(), &histories);
    }
}

#[test]
fn with_everysec_a_forwarded_waitaof_covers_all_shards() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(2, &[("--routing", "forward")]);
    for node in 0..2 {
        cluster.client(node).check("CONFIG SET appendonly yes", "OK");
        cluster.set(node, "--appendonly", "yes");
    }
    let library = "#!lua name=lib\nredis.register_function('seven', function() return 7 end)";
    let lines = [
        "MSET a 1 b 2 c 3 d 4",
        "DEL c d",
        "CACHE.SET {a}tagged 1 TAGS 1 old",
        "CACHE.SET {b}tagged 1 TAGS 1 old",
        "CACHE.SET kept 1 TAGS 1 new",
        "CACHE.INVALIDATE old",
        "SELECT 3",
        "MSET a 5 b 6",
    ];
    cluster.wait_until("all writes are on disk", |cluster| {
        let mut client = cluster.client(0);
        !client.call_words(&["FUNCTION", "LOAD", "REPLACE", library]).is_error()
            && lines.iter().all(|line| !client.call(line).is_error())
            && client.text("WAITAOF 1 0 3000") == "[1, 0]"
    });
    cluster.kill_all();
    cluster.run_all();
    for (line, reply) in [
        ("EXISTS c", "0"),
        ("EXISTS d", "0"),
        ("EXISTS {a}tagged", "0"),
        ("EXISTS {b}tagged", "0"),
        ("GET a", r#""1""#),
        ("GET b", r#""2""#),
        ("CACHE.TAGS kept", r#"["new"]"#),
    ] {
        assert_eq!(run(&cluster, line), reply, "{line}");
    }
    cluster.wait_until("the other database and the function are back", |cluster| {
        let mut client = cluster.client(1);
        client.text("SELECT 3") == "OK"
            && client.text("MGET a b") == r#"["5", "6"]"#
            && ["a", "b"].iter().all(|key| client.text(&format!("FCALL seven 1 {key}")) == "7")
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_replica_that_is_behind_and_returns_first_continues_from_its_primary() {
    let _permit = side_by_side();
    let (mut cluster, primary, replica) = pair_with_witness();
    cluster.kill(replica);
    run(&cluster, "SET late 1");
    run(&cluster, "DEL synced");
    cluster.kill_all();
    let logged = cluster.log(replica).len();
    cluster.run(replica);
    cluster.run(WITNESS);
    cluster.wait_until("the replica has its role", |cluster| cluster.log(replica)[logged..].contains("now a replica"));
    cluster.run(primary);
    cluster.wait_until_healthy();
    assert_eq!(run(&cluster, "EXISTS late"), "1");
    assert_eq!(run(&cluster, "EXISTS synced"), "0");
    let log = cluster.log(replica).split_off(logged);
    assert!(log.contains("partial resync with the primary") && !log.contains("full resync"), "{log}");
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_replaced_primary_does_not_win_with_its_longer_file() {
    let _permit = side_by_side();
    let (mut cluster, primary, replica) = pair_with_witness();
    cluster.kill(replica);
    run(&cluster, &format!("SET ahead {}", "x".repeat(100_000)));
    cluster.kill(primary);
    cluster.run(replica);
    cluster.wait_until("the replica takes over", |cluster| {
        let mut client = cluster.client(replica);
        client.call("CLUSTER FAILOVER FORCE");
        client.text("DEL synced").parse::<u8>().is_ok()
    });
    cluster.kill_all();
    cluster.run_all();
    cluster.wait_until_healthy();
    assert_eq!(run(&cluster, "EXISTS synced"), "0");
    assert_eq!(run(&cluster, "EXISTS ahead"), "0");
}

#[test]
fn a_node_that_founds_a_cluster_keeps_the_keys_that_it_has_loaded() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(1, &ALWAYS);
    let commands: Vec<String> =
        (1000..3000).map(|key| format!("*3\r\n$3\r\nSET\r\n$4\r\n{key}\r\n$1\r\n1\r\n")).collect();
    fs::create_dir_all(cluster.data(0)).expect("a folder can be created");
    fs::write(cluster.data(0).join("appendonly.aof"), commands.concat()).expect("a file can be written");
    cluster.run_until_settled();
    cluster.wait_until("the node has all keys", |cluster| cluster.client(0).text("DBSIZE") == "2000");
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_node_that_starts_on_a_full_disk_accepts_writes_once_there_is_room() {
    let _permit = side_by_side();
    with_small_disks(|| {
        let mut cluster = Cluster::prepare(1, &ALWAYS);
        let folder = cluster.data(0).join("appendonlydir");
        let disk = SmallDisk::mount(&folder, 1024);
        cluster.run_all();
        run(&cluster, "SET before 1");
        cluster.kill_all();
        // The increment is padded to whole pages, so that not even a mark fits.
        let paths = fs::read_dir(&folder).expect("the folder exists").flatten().map(|entry| entry.path());
        for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == "aof")) {
            let mut bytes = fs::read(&path).expect("a file can be read");
            let set = |len: usize| format!("*3\r\n$3\r\nSET\r\n$3\r\npad\r\n${len}\r\n{}\r\n", "x".repeat(len));
            let frame_bytes = set(10_000).len() - 10_000;
            let padding = set(65_536 - bytes.len() - frame_bytes);
            bytes.extend_from_slice(padding.as_bytes());
            fs::write(&path, bytes).expect("a file can be written");
        }
        disk.fill();
        cluster.run_all();
        assert_eq!(run(&cluster, "EXISTS before"), "1");
        cluster.wait_until("a rewrite fails", |cluster| {
            cluster.client(0).call("BGREWRITEAOF");
            cluster.log(0).contains("the append-only file was not rewritten")
        });
        disk.make_room();
        run(&cluster, "SET after 1");
        cluster.kill_all();
        cluster.run_all();
        assert_eq!(run(&cluster, "EXISTS before"), "1");
        assert_eq!(run(&cluster, "EXISTS after"), "1");
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_newer_snapshot_wins_only_if_the_files_were_not_kept_meanwhile() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(1, &ALWAYS);
    let restart = |cluster: &mut Cluster, appendonly: &str| {
        cluster.kill_all();
        // Snapshots have their time in whole seconds.
        let earlier = SystemTime::now() - Duration::from_secs(3600);
        for entry in fs::read_dir(cluster.data(0).join("appendonlydir")).expect("the folder exists").flatten() {
            File::open(entry.path()).and_then(|file| file.set_modified(earlier)).expect("a file's time can be set");
        }
        cluster.set(0, "--appendonly", appendonly);
        cluster.run_all();
    };
    let save = |cluster: &Cluster| {
        cluster.wait_until("the snapshot is saved", |cluster| cluster.client(0).text("SAVE") == "OK");
    };
    run(&cluster, "SET key 1");
    save(&cluster);
    run(&cluster, "SET key 2");
    restart(&mut cluster, "yes");
    assert_eq!(run(&cluster, "GET key"), r#""2""#);

    // Earlier versions ignore the files in the same way.
    restart(&mut cluster, "no");
    run(&cluster, "SET key 3");
    save(&cluster);
    restart(&mut cluster, "yes");
    assert_eq!(run(&cluster, "GET key"), r#""3""#);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn slots_with_writes_move_to_a_target_whose_syncs_take_over_a_second() {
    let _permit = under_load();
    let mut cluster = Cluster::prepare(1, &[("--enable-debug-command", "local")]);
    let target = cluster.add();
    cluster.set(target, "--appendonly", "yes");
    cluster.give_slow_disks();
    cluster.run(0);
    run(&cluster, "SET key 1");
    cluster.client(0).check("DEBUG MOVE-STOP cleared", "OK");
    cluster.run(target);
    cluster.wait_for_log(0, "MOVE-STOP: the move to ");
    cluster.delay_syncs(Duration::from_millis(1200));
    let commands: Vec<String> = (0..2000).map(|key| format!("SET key:{key} 1\r\n")).collect();
    let write = |cluster: &Cluster| {
        let mut client = cluster.client(0);
        client.send_raw(commands.concat());
        commands.iter().all(|_| client.connection().receive().is_ok())
    };
    cluster.wait_until("the keys are written", write);
    cluster.client(0).check("DEBUG MOVE-STOP off", "OK");
    cluster.wait_until("slots have moved", |cluster| {
        write(cluster);
        cluster.log(0).contains("slots have moved")
    });
}

#[test]
fn a_slot_move_that_is_killed_loses_no_key_and_brings_none_back() {
    kill_slot_moves_after(&["handed-over"]);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_slot_move_that_is_killed_at_an_earlier_step_loses_no_key_and_brings_none_back() {
    kill_slot_moves_after(&["cleared", "copied", "confirmed", "held", "brought", "asked"]);
}

fn kill_slot_moves_after(steps: &[&str]) {
    let _permit = side_by_side();
    for step in steps {
        let mut cluster = Cluster::start(1, &[&ALWAYS[..], &[("--enable-debug-command", "local")]].concat());
        let keys: Vec<String> = (0..2000).map(|key| format!("key:{key}")).collect();
        let commands: Vec<String> = keys.iter().map(|key| format!("SET {key} 1\r\n")).collect();
        cluster.wait_until("the keys are written", |cluster| {
            let mut client = cluster.client(0);
            client.send_raw(commands.concat());
            keys.iter().filter(|_| client.connection().receive().is_ok_and(|reply| !reply.is_error())).count()
                == keys.len()
        });
        cluster.client(0).check(&format!("DEBUG MOVE-STOP {step}"), "OK");
        let target = cluster.add();
        // It gets one slot in a hundred.
        cluster.set(target, "--cluster-weight", "1");
        cluster.run(target);
        cluster.wait_for_log(0, "MOVE-STOP: the move to ");
        cluster.kill_all();
        cluster.run_all();
        cluster.wait_until_healthy();
        let mut router = cluster.cluster_client();
        let mut exists = |key: &str| render(&router.call(WAIT_MAX, &["EXISTS", key]).0) == "1";
        assert!(keys.iter().all(|key| exists(key)), "{step}");

        // The source's file still has the keys that were moved. They are deleted at the target, and their slots return.
        let mut seen = cluster.status();
        cluster.wait_until("the moves have ended", |cluster| {
            seen = cluster.status();
            seen.is_settled && seen.at(cluster.address(target).port()).is_some_and(|line| line.slot_count() > 150)
        });
        let is_moved = |key: &&String| {
            let slot = slot::of(key.as_bytes()).number();
            seen.at(cluster.address(target).port()).is_some_and(|line| line.has_slot(slot))
        };
        let moved: Vec<&String> = keys.iter().filter(is_moved).collect();
        assert!(!moved.is_empty());
        moved.iter().for_each(|key| drop(run(&cluster, &format!("DEL {key}"))));
        let leave = format!("CLUSTER CHANGE LEAVE {}", cluster.id(target));
        cluster.wait_until("the slots have returned", |cluster| {
            cluster.client(0).call(&leave);
            cluster.status().at(cluster.address(0).port()).is_some_and(|line| line.slot_count() == 16384)
        });
        cluster.kill_all();
        cluster.run_all();
        assert!(keys.iter().all(|key| exists(key) != moved.contains(&key)), "{step}");
    }
}
