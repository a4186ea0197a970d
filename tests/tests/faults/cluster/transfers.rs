//! `RENAME`, `RENAMENX` and `COPY` between shards lose no value and no concurrent write.

use crate::cluster::faces::Faces;
use crate::cluster::load::StopOnDrop;
use crate::cluster::moves::wait_until_even;
use crate::cluster::{side_by_side, under_load};
use larder_tests::{TestClient, render, wait_until};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

#[test]
fn a_value_of_any_type_arrives_with_its_expiry() {
    let _permit = side_by_side();
    let faces = Faces::start(3, &[("--cluster-replicas", "0")]);
    let mut client = faces.plain(faces.cluster.primary_of("c"));
    let long = format!("SET a {}", "x".repeat(3 << 20));
    for (write, read) in [
        ("SET a text", "GET KEY"),
        (&long, "STRLEN KEY"),
        ("HSETEX a EXAT 4000000000 FIELDS 1 field value", "HEXPIRETIME KEY FIELDS 1 field"),
        ("RPUSH a x y", "LRANGE KEY 0 -1"),
        ("ZADD a 1.5 x", "ZRANGE KEY 0 -1 WITHSCORES"),
        ("XGROUP CREATE a team 0 MKSTREAM", "XINFO GROUPS KEY"),
        ("JSON.SET a $ [1,2.5]", "JSON.GET KEY"),
    ] {
        client.check("FLUSHALL", "OK");
        assert!(!client.call(write).is_error(), "{write}");
        client.check("PEXPIREAT a 4100000000123", "1");
        let value = client.call(&read.replace("KEY", "a"));
        client.check("COPY a c", "1");
        client.check("RENAMENX a c", "0");
        client.check("RENAME a b", "OK");
        client.check("EXISTS a", "0");
        for key in ["b", "c"] {
            assert_eq!(client.call(&read.replace("KEY", key)), value, "{read}");
            client.check(&format!("PEXPIRETIME {key}"), "4100000000123");
        }
    }
    client.check("RENAME a b", "ERR no such key");
}

#[test]
fn a_consumer_that_has_read_nothing_stays_inactive() {
    let _permit = side_by_side();
    let faces = Faces::start(3, &[("--cluster-replicas", "0")]);
    let mut client = faces.plain(0);
    client.check("XGROUP CREATE a team 0 MKSTREAM", "OK");
    client.check("XGROUP CREATECONSUMER a team worker", "1");
    client.check("RENAME a b", "OK");
    client.check_matches("XINFO CONSUMERS b team", r#"*"inactive", -1*"#);
}

#[test]
fn a_rename_is_in_the_append_only_files_with_its_tags_and_flags() {
    let _permit = side_by_side();
    let flags = [("--cluster-replicas", "0"), ("--appendonly", "yes"), ("--appendfsync", "always")];
    let mut faces = Faces::start(3, &flags);
    let mut client = faces.plain(0);
    client.check("CACHE.SET a text TAGS 1 red", "OK");
    client.check("MEMCACHED.FLAGS a 77", "1");
    client.check("RENAME a b", "OK");
    faces.cluster.kill_all();
    faces.cluster.run_all();
    faces.cluster.wait_until_healthy();
    let mut client = faces.plain(0);
    client.check("MGET a b", r#"[nil, "text"]"#);
    client.check("CACHE.TAGS b", r#"["red"]"#);
    client.check_matches("MEMCACHED.GET b get", "VALUE b 77 4*");
}

#[test]
fn a_full_destination_evicts_or_leaves_the_source_alone() {
    let _permit = side_by_side();
    let faces = Faces::start(3, &[("--cluster-replicas", "0"), ("--compress-values", "no")]);
    let mut client = faces.plain(0);
    let mut destination = faces.cluster.client(faces.cluster.primary_of("b"));
    let value = "x".repeat(100_000);
    destination.check("CONFIG SET maxmemory 16mb maxmemory-policy noeviction", "OK");
    let is_full = (0..1000).any(|number| destination.call(&format!("SET {{b}}{number} {value}")).is_error());
    assert!(is_full);
    client.check(&format!("SET a {value}"), "OK");
    client.check_matches("RENAME a b", "OOM *");
    client.check("APPEND a y", "100001");
    client.check("EXISTS b", "0");

    destination.check("CONFIG SET maxmemory-policy allkeys-lru", "OK");
    client.check("RENAME a b", "OK");
    client.check("STRLEN b", "100001");
    client.check("EXISTS a", "0");
}

#[test]
fn a_user_cannot_reach_other_keys_through_the_steps() {
    let _permit = side_by_side();
    let faces = Faces::start(3, &[("--cluster-replicas", "0"), ("--user", "app on >hush ~a ~b +@all")]);
    let (mut admin, mut client) = (faces.plain(0), faces.plain(0));
    admin.check("MSET a 1 c secret", "OK");
    client.check("AUTH app hush", "OK");
    client.check("RENAME a b", "OK");
    for command in ["RENAME c a", "COPY b c", "SUNION a c"] {
        client.check_matches(command, "NOPERM *");
    }
    for command in ["CLUSTER EXPORT c", "CLUSTER HOLD c token", "CLUSTER REMOVE c token digest"] {
        assert!(client.call(command).is_error(), "{command}");
    }
    admin.check("MGET a b c", r#"[nil, "1", "secret"]"#);
}

/// Appends numbers to `inbox` until it is stopped. Returns how many.
fn append(mut client: TestClient, stop: &AtomicBool) -> usize {
    let mut count = 0;
    while !stop.load(Relaxed) && count < 100_000 {
        client.int(&format!("RPUSH inbox {count}"));
        count += 1;
        thread::sleep(Duration::from_millis(1));
    }
    count
}

/// Renames `inbox` to one batch after the other, until it is stopped. Returns how many there are.
fn take_batches(mut client: TestClient, stop: &AtomicBool) -> usize {
    let mut count = 0;
    while !stop.load(Relaxed) && count < 20_000 {
        match render(&client.call(&format!("RENAME inbox batch{count}"))).as_str() {
            "OK" => count += 1,
            other => assert_eq!(other, "ERR no such key"),
        }
        thread::sleep(Duration::from_millis(3));
    }
    count
}

fn numbers(client: &mut TestClient, key: &str) -> Vec<usize> {
    let list = client.call(&format!("LRANGE {key} 0 -1"));
    let elements = list.as_slice().unwrap_or_else(|| panic!("{list:?}"));
    elements.iter().map(|element| render(element).trim_matches('"').parse().unwrap()).collect()
}

#[test]
fn renames_lose_and_repeat_no_write_through_a_failover_and_a_join() {
    let _permit = under_load();
    let mut faces = Faces::start(4, &[("--cluster-replicas", "1"), ("--forward-timeout", "60000")]);
    let [(near, near_replica), (_, far_replica)] = faces.two_shards();
    let (writer, renamer, stop) = (faces.plain(near), faces.plain(near_replica), &AtomicBool::new(false));
    let (written, batches) = thread::scope(|scope| {
        let guard = StopOnDrop(stop);
        let threads = (scope.spawn(|| append(writer, stop)), scope.spawn(|| take_batches(renamer, stop)));
        faces.fail_over_to(far_replica);
        faces.fail_over_to(near_replica);
        faces.join();
        faces.join();
        wait_until_even(&faces.cluster, 3);
        drop(guard);
        (threads.0.join().unwrap(), threads.1.join().unwrap())
    });
    assert!(batches > 10, "{batches}");
    let mut client = faces.plain(near);
    let keys = (0..batches).map(|number| format!("batch{number}")).chain(["inbox".to_owned()]);
    let found: Vec<usize> = keys.flat_map(|key| numbers(&mut client, &key)).collect();
    assert_eq!(found, (0..written).collect::<Vec<_>>());
}

#[test]
fn a_value_survives_the_crash_of_a_primary_during_its_renames() {
    let _permit = under_load();
    let mut faces = Faces::start(4, &[("--cluster-replicas", "1"), ("--forward-timeout", "60000")]);
    let [(near, _), (far, far_replica)] = faces.two_shards();
    let mut client = faces.plain(near);
    for number in 0..20 {
        client.check(&format!("RPUSH {{a}}{number} {number}"), "1");
    }
    client.check("WAIT 1 0", "1");
    thread::scope(|scope| {
        for number in 0..20 {
            let mut client = faces.plain(near);
            scope.spawn(move || {
                let mut keys = [format!("{{a}}{number}"), format!("{{b}}{number}")];
                // The crash ends the connection, or leaves the value under the other name.
                for _ in 0..300 {
                    if !client.connection().call(&["RENAME", &keys[0], &keys[1]]).is_ok_and(|reply| !reply.is_error()) {
                        break;
                    }
                    keys.reverse();
                }
            });
        }
        thread::sleep(Duration::from_millis(200));
        faces.cluster.kill(far);
    });
    faces.cluster.wait_until("the replica has taken over", |cluster| cluster.primary_of("a") == far_replica);
    for number in 0..20 {
        let lists = ["a", "b"].map(|tag| numbers(&mut client, &format!("{{{tag}}}{number}")));
        assert_eq!(BTreeSet::from_iter(lists.concat()), BTreeSet::from([number]));
    }
}

#[test]
fn a_source_that_is_taken_during_a_slow_rename_leaves_no_copy() {
    let _permit = side_by_side();
    let faces = Faces::start(3, &[("--cluster-replicas", "0"), ("--forward-timeout", "60000")]);
    let [mut source, mut destination] = ["a", "b"].map(|key| faces.cluster.client(faces.cluster.primary_of(key)));
    let mut client = faces.plain(faces.cluster.primary_of("c"));
    // A pop waits until the hold has lapsed. A flush passes it, and may count as after the rename.
    for (taking, taken, replies) in
        [("LPOP a", "job", &["ERR no such key"][..]), ("FLUSHALL", "OK", &["OK", "ERR no such key"])]
    {
        client.check("RPUSH a job", "1");
        source.check("CONFIG RESETSTAT", "OK");
        destination.check("CLIENT PAUSE 60000 WRITE", "OK");
        client.send("RENAME a b");
        wait_until("the source is held", || source.text("INFO commandstats").contains("cmdstat_cluster|hold"));
        source.check(taking, taken);
        destination.check("CLIENT UNPAUSE", "OK");
        let reply = render(&client.connection().receive().unwrap());
        assert!(replies.contains(&reply.as_str()), "{taking}: {reply}");
        client.check("EXISTS a b", "0");
    }
}

#[test]
fn a_rename_to_a_key_that_is_being_loaded_is_no_deletion() {
    let _permit = side_by_side();
    let faces = Faces::start(3, &[("--cluster-replicas", "0"), ("--rule", "{b} lease on")]);
    let mut client = faces.plain(0);
    client.check("GET {b}1", "nil");
    client.check("SET a old", "OK");
    client.check("RENAME a {b}1", "OK");
    client.check("SET {b}1 new EX 1000", "OK");
    client.check_range("TTL {b}1", 900..=1000);
}

#[test]
fn a_stalled_rename_does_not_delete_a_value_that_has_moved_back() {
    let _permit = side_by_side();
    let (mut faces, [source, destination, third]) = patient_cluster();
    let (mut client, mut other) = (faces.plain(third), faces.plain(source));
    let mut destination = faces.cluster.client(destination);
    client.check("RPUSH a job", "1");
    destination.check("CLIENT PAUSE 60000 WRITE", "OK");
    client.send("RENAME a b");
    wait_until("the copy waits", || destination.text("CLIENT LIST").contains("cmd=cluster|place"));
    faces.cluster.pause(third);
    destination.check("CLIENT UNPAUSE", "OK");
    wait_until("the copy is placed", || destination.int("EXISTS b") == 1);
    other.check("RENAME b a", "OK");
    faces.cluster.resume(third);
    client.expect_matches("ERR * neither was deleted");
    other.check("LRANGE a 0 -1", r#"["job"]"#);
    other.check("EXISTS b", "0");
}

/// Three shards, and the primaries of the keys `a`, `b` and `c`. Nothing times out while a node is paused.
fn patient_cluster() -> (Faces, [usize; 3]) {
    let flags = [("--cluster-replicas", "0"), ("--forward-timeout", "60000"), ("--cluster-node-timeout", "60000")];
    let faces = Faces::start(3, &flags);
    let primaries = ["a", "b", "c"].map(|key| faces.cluster.primary_of(key));
    (faces, primaries)
}

#[test]
fn a_stalled_rename_does_not_take_back_the_equal_value_of_its_retry() {
    let _permit = side_by_side();
    let (mut faces, [source, destination, third]) = patient_cluster();
    let (mut client, mut other) = (faces.plain(third), faces.plain(source));
    let mut destination = faces.cluster.client(destination);
    client.check("SET a value", "OK");
    destination.check("CLIENT PAUSE 60000 WRITE", "OK");
    client.send("RENAME a b");
    wait_until("the copy waits", || destination.text("CLIENT LIST").contains("cmd=cluster|place"));
    faces.cluster.pause(third);
    destination.check("CLIENT UNPAUSE", "OK");
    wait_until("the copy is placed", || destination.int("EXISTS b") == 1);
    other.check("RENAME a b", "OK");
    faces.cluster.resume(third);
    client.expect_matches("ERR *");
    other.check("MGET a b", r#"[nil, "value"]"#);
}

#[test]
fn a_stalled_rename_does_not_overwrite_a_later_one() {
    let _permit = side_by_side();
    let (mut faces, [source, _, third]) = patient_cluster();
    let (mut client, mut other) = (faces.plain(third), faces.plain(source));
    let mut source = faces.cluster.client(source);
    client.check("SET a old", "OK");
    source.check("CLIENT PAUSE 60000 WRITE", "OK");
    client.send("RENAME a b");
    wait_until("the hold waits", || source.text("CLIENT LIST").contains("cmd=cluster|hold"));
    faces.cluster.pause(third);
    source.check("CLIENT UNPAUSE", "OK");
    wait_until("the source is read", || source.text("INFO commandstats").contains("cmdstat_cluster|hold"));
    other.check("SET a new", "OK");
    other.check("RENAME a b", "OK");
    faces.cluster.resume(third);
    client.expect_matches("ERR no such key");
    other.check("MGET a b", r#"[nil, "new"]"#);
}

/// Sends requests from one client each while the replica of the key `b` is paused. Each follows once the first has placed its copy.
/// Returns their replies, once a wait for the replica has timed out.
fn race_beside_paused_replica(faces: &mut Faces, requests: &[&str]) -> Vec<String> {
    let [(destination, replica), (source, _)] = faces.two_shards();
    let mut watcher = faces.cluster.client(destination);
    let mut clients: Vec<TestClient> = requests.iter().map(|_| faces.plain(source)).collect();
    watcher.check("CONFIG RESETSTAT", "OK");
    faces.cluster.pause(replica);
    for (client, request) in clients.iter_mut().zip(requests) {
        client.send(request);
        wait_until("the copy is placed", || watcher.text("INFO commandstats").contains("cmdstat_cluster|place"));
    }
    wait_until("the wait has timed out", || watcher.text("INFO commandstats").contains("cmdstat_cluster|confirm"));
    faces.cluster.resume(replica);
    clients.iter_mut().map(|client| render(&client.connection().receive().unwrap())).collect()
}

#[test]
fn a_slow_replica_of_the_destination_changes_no_result() {
    let _permit = side_by_side();
    let flags = [("--cluster-replicas", "1"), ("--forward-timeout", "60000"), ("--cluster-node-timeout", "60000")];
    let mut faces = Faces::start(4, &flags);
    let mut client = faces.plain(0);

    client.check("MSET a same {a}2 same", "OK");
    assert_eq!(race_beside_paused_replica(&mut faces, &["RENAMENX a b", "RENAMENX {a}2 b"]), ["1", "0"]);
    client.check("MGET a {a}2 b", r#"[nil, "same", "same"]"#);

    client.check("FLUSHALL", "OK");
    client.check("RPUSH a first", "1");
    let replies = race_beside_paused_replica(&mut faces, &["RENAME a b", "RENAME b {b}done", "RPUSH a second"]);
    assert_eq!(replies, ["OK", "OK", "1"]);
    client.check("LRANGE a 0 -1", r#"["second"]"#);
    client.check("LRANGE {b}done 0 -1", r#"["first"]"#);
    client.check("EXISTS b", "0");
}
